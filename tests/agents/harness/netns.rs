//! Virtual hosts: network namespaces that are connected to one of two switches. The link between the switches can be
//! interrupted, which partitions the network. The machine's own network is not affected.
//!
//! The hosts need root privileges and `ip` (Debian package `iproute2`). Without these, the tests are skipped with a
//! notice, or fail if `CI=true` is set.

use super::machine::{MachineLease, lock_file};
use super::notes::skip;
use super::program::RunningCommand;
use super::scratch::Scratch;
use super::spec::AgentSpec;
use super::wait::{soon, wait_until};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

/// Gossip port. Each host has its own network namespace, so all hosts use the same ports.
const GOSSIP_PORT: u16 = 7946;
const RPC_PORT: u16 = 7373;
const NAMESPACE_PREFIX: &str = "serf-test";

/// Virtual hosts with the addresses 10.99.0.1, 10.99.0.2, … The first half is connected to the left switch, the
/// second half to the right one.
pub(crate) struct Hosts {
    prefix: String,
    count: u8,
    _lease: MachineLease,
}

/// Name of the lock file that serializes the creation of networks. `ip` initializes the machine for its first
/// namespace, which fails if two processes do it at the same time.
const BUILD_LOCK_FILE: &str = "serf-tests-namespaces.lock";

impl Hosts {
    /// Creates the hosts. Returns `None` if this machine does not permit network namespaces.
    pub(crate) fn claim(count: u8) -> Option<Hosts> {
        Hosts::with_lease(count, MachineLease::shared())
    }

    /// Creates the hosts like [`Hosts::claim`], and no other test runs at the same time.
    pub(crate) fn claim_exclusive(count: u8) -> Option<Hosts> {
        Hosts::with_lease(count, MachineLease::exclusive())
    }

    fn with_lease(count: u8, lease: MachineLease) -> Option<Hosts> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let _building = lock_file(&std::env::temp_dir().join(BUILD_LOCK_FILE), std::fs::File::lock);
        remove_stale_namespaces();
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        // From here on, dropping `hosts` removes the namespaces that exist.
        let hosts = Hosts {
            prefix: format!("{NAMESPACE_PREFIX}-{}-{number}", std::process::id()),
            count,
            _lease: lease,
        };
        if let Err(why) = ip(&["netns", "add", &hosts.switches()]) {
            return skip(&format!("network namespaces need root and iproute2: {why}"));
        }
        hosts.build().unwrap_or_else(|why| panic!("cannot build a network: {why}"));
        Some(hosts)
    }

    fn build(&self) -> Result<(), String> {
        // Without duplicate address detection, IPv6 addresses are usable immediately instead of after a second.
        const SET_UP_HOST: &str = r#"echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad
            echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad
            echo "$1" | ip -batch -"#;
        let mut namespaces = String::new();
        let mut switches = "link add left up type bridge
            link add right up type bridge
            link add cable up master left type veth peer name plug
            link set plug master right up\n"
            .to_string();
        for host in 1..=self.count {
            let namespace = self.namespace(host);
            let switch = if self.is_left(host) { "left" } else { "right" };
            namespaces += &format!("netns add {namespace}\n");
            // `AddressHolders` recognizes the host by this id.
            switches += &format!("netns set {namespace} {host}\n");
            switches += &format!(
                "link add port{host} up master {switch} type veth peer name eth0 netns {namespace}\n"
            );
        }
        run_batch(&[], &namespaces)?;
        run_batch(&["-n", &self.switches()], &switches)?;
        for host in 1..=self.count {
            // Programs that do not choose an interface for multicast need a default route.
            let lines = format!(
                "addr add {}/24 dev eth0
                link set eth0 up
                link set lo up
                route add default dev eth0
                route add ::/0 dev eth0",
                self.ip(host)
            );
            ip(&["netns", "exec", &self.namespace(host), "sh", "-ec", SET_UP_HOST, "sh", &lines])?;
        }
        Ok(())
    }

    /// Connects all hosts to the switch `second` by an interface `eth1`, which has no IPv4 address.
    pub(crate) fn add_second_network(&self) {
        let run = |namespace: &str, line: &str| {
            in_namespace(namespace, line).unwrap_or_else(|why| panic!("no second network: {why}"));
        };
        run(&self.switches(), "link add second up type bridge");
        for host in 1..=self.count {
            let namespace = self.namespace(host);
            run(
                &self.switches(),
                &format!("link add second{host} up master second type veth peer name eth1 netns {namespace}"),
            );
            run(&namespace, "link set eth1 up");
        }
    }

    /// Changes the switch port of a host's `eth0` with these arguments of `ip link set`.
    pub(crate) fn set_port(&self, host: u8, change: &str) {
        let done = in_namespace(&self.switches(), &format!("link set port{host} {change}"));
        done.unwrap_or_else(|why| panic!("the port of {host} does not change: {why}"));
    }

    /// Changes the switch port of a host's `eth1` with these arguments of `ip link set`.
    pub(crate) fn set_second_port(&self, host: u8, change: &str) {
        let done = in_namespace(&self.switches(), &format!("link set second{host} {change}"));
        done.unwrap_or_else(|why| panic!("the second port of {host} does not change: {why}"));
    }

    /// Checks whether a host is connected to the left switch.
    pub(crate) fn is_left(&self, host: u8) -> bool {
        host <= self.count / 2
    }

    pub(crate) fn ip(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, 0, host)
    }

    /// Returns the gossip address of an agent on this host.
    pub(crate) fn gossip(&self, host: u8) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.ip(host)), GOSSIP_PORT)
    }

    /// Creates the specification of an agent on this host, without starting the agent.
    pub(crate) fn agent(&self, name: &str, host: u8) -> AgentSpec {
        let rpc = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), RPC_PORT);
        AgentSpec::new(name, self.gossip(host), rpc).run_through(self.command_prefix(host).to_vec())
    }

    /// Builds a command that runs another program on this host.
    pub(crate) fn command(&self, program: &str, host: u8) -> Command {
        let [ip, rest @ ..] = self.command_prefix(host);
        let mut command = Command::new(ip);
        command.args(rest).arg(program).stdin(Stdio::null());
        command
    }

    /// Returns the command prefix that runs a program on this host.
    pub(crate) fn command_prefix(&self, host: u8) -> [String; 4] {
        ["ip", "netns", "exec", &self.namespace(host)].map(str::to_string)
    }

    /// Starts to record which hosts have this address. No host may have it yet.
    pub(crate) fn watch_address(&self, address: impl Into<IpAddr>) -> AddressHolders {
        let switches = self.switches();
        let arguments = ["-n", &switches, "-oneline", "monitor", "address", "all-nsid"];
        let monitor = RunningCommand::watch(Path::new("ip"), &arguments);
        wait_until(soon(), "ip reports changes of addresses", || {
            in_namespace(&self.namespace(1), "addr replace 127.0.0.2/32 dev lo")?;
            monitor.shows("127.0.0.2/32")
        });
        let address = address.into();
        let family = if address.is_ipv4() { "inet" } else { "inet6" };
        AddressHolders { monitor, marker: format!(" {family} {address}/") }
    }

    /// Disables IPv6 on a host.
    pub(crate) fn disable_ipv6(&self, host: u8) {
        let off = "for of in all default lo eth0; do echo 1 > /proc/sys/net/ipv6/conf/$of/disable_ipv6; done";
        let done = ip(&["netns", "exec", &self.namespace(host), "sh", "-c", off]);
        done.unwrap_or_else(|why| panic!("host {host} keeps IPv6: {why}"));
    }

    /// Adds an IPv6 address to a host and returns the address.
    pub(crate) fn add_ipv6(&self, host: u8) -> IpAddr {
        let ip = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, host.into());
        let done = in_namespace(&self.namespace(host), &format!("addr add {ip}/64 dev eth0"));
        done.unwrap_or_else(|why| panic!("host {host} does not get {ip}: {why}"));
        ip.into()
    }

    /// Removes a host's IPv4 address and the routes that depend on it.
    pub(crate) fn remove_address(&self, host: u8) {
        let done = in_namespace(&self.namespace(host), "-4 addr flush dev eth0");
        done.unwrap_or_else(|why| panic!("host {host} keeps its address: {why}"));
    }

    /// Adds an IPv4 address and the default route to a host without an address.
    pub(crate) fn add_address(&self, host: u8, ip: Ipv4Addr) {
        let namespace = self.namespace(host);
        let done = in_namespace(&namespace, &format!("addr add {ip}/24 dev eth0"))
            .and_then(|_| in_namespace(&namespace, "route replace default dev eth0"));
        done.unwrap_or_else(|why| panic!("host {host} does not get {ip}: {why}"));
    }

    /// Limits the size of packets on all links to `mtu` bytes.
    pub(crate) fn set_mtu(&self, mtu: u16) {
        for host in 1..=self.count {
            let done = in_namespace(&self.switches(), &format!("link set port{host} mtu {mtu}"))
                .and_then(|_| in_namespace(&self.namespace(host), &format!("link set eth0 mtu {mtu}")));
            done.unwrap_or_else(|why| panic!("the link of {host} cannot carry {mtu}: {why}"));
        }
    }

    /// Interrupts the link between the switches, which partitions the network.
    pub(crate) fn disconnect_switches(&self) {
        self.set_link("down");
    }

    /// Restores the link between the switches.
    pub(crate) fn reconnect_switches(&self) {
        self.set_link("up");
    }

    /// Limits the link between the switches to a rate in each direction, with a queue of 1.5 seconds.
    pub(crate) fn limit_link(&self, kbit: u64) {
        for end in ["cable", "plug"] {
            self.control_traffic(&format!(
                "qdisc add dev {end} root tbf rate {kbit}kbit burst 3000 latency 1.5s"
            ));
        }
    }

    /// Returns the number of bytes that have passed from left to right since [`Hosts::limit_link`].
    pub(crate) fn bytes_on_limited_link(&self) -> u64 {
        let statistics = self.control_traffic("-s qdisc show dev cable");
        let sent = statistics.split_whitespace().skip_while(|word| *word != "Sent").nth(1);
        sent.and_then(|bytes| bytes.parse().ok()).unwrap_or_else(|| panic!("no statistics in: {statistics}"))
    }

    /// Runs `tc` with these arguments beside the switches, and returns its output.
    fn control_traffic(&self, line: &str) -> String {
        let switches = self.switches();
        let words: Vec<&str> =
            ["netns", "exec", &switches, "tc"].into_iter().chain(line.split(' ')).collect();
        ip(&words).unwrap_or_else(|why| panic!("{why}"))
    }

    fn set_link(&self, state: &str) {
        let done = in_namespace(&self.switches(), &format!("link set cable {state}"));
        done.unwrap_or_else(|why| panic!("the link between the switches cannot be set {state}: {why}"));
    }

    fn namespace(&self, host: u8) -> String {
        format!("{}-{host}", self.prefix)
    }

    fn switches(&self) -> String {
        format!("{}-switches", self.prefix)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        remove(&format!("{}-", self.prefix));
    }
}

/// Record of the hosts that have had an address, in the order in which the kernel has added and removed it.
///
/// Asking one host after the other is no substitute: it misses short overlaps, and finds two holders if the address
/// moves between two of the requests.
pub(crate) struct AddressHolders {
    monitor: RunningCommand,
    /// Text by which the lines about the address are recognized.
    marker: String,
}

impl AddressHolders {
    /// Returns how often the address has been added, renewed or removed.
    pub(crate) fn num_changes(&self) -> usize {
        self.monitor.text().matches(&self.marker).count()
    }

    /// Returns the holders at the start, and after each change. The last entry is the current state.
    pub(crate) fn history(&self) -> Vec<BTreeSet<u8>> {
        let changed = self.changes().into_iter().map(|(_, holders)| holders);
        [BTreeSet::new()].into_iter().chain(changed).collect()
    }

    /// Returns the time of each change, and the holders after it.
    pub(crate) fn changes(&self) -> Vec<(Instant, BTreeSet<u8>)> {
        // A host can have the address twice, with different prefixes.
        let mut entries = BTreeSet::new();
        let mut holders = BTreeSet::new();
        let mut changes = Vec::new();
        // A line looks like `[nsid 3]Deleted 2: eth0    inet 10.99.0.100/32 scope global eth0`.
        for (at, line) in self.monitor.timed_lines().iter().filter(|(_, line)| line.contains(&self.marker)) {
            let parts = line.strip_prefix("[nsid ").and_then(|rest| rest.split_once(']'));
            let (host, change) = parts.unwrap_or_else(|| panic!("unexpected output of ip: {line}"));
            let host: u8 = host.parse().expect("the id of a namespace is the number of its host");
            let prefix = change.split_once(&self.marker).and_then(|(_, rest)| rest.split(' ').next());
            let entry = (host, prefix.map(String::from));
            if change.starts_with("Deleted") {
                entries.remove(&entry);
            } else {
                entries.insert(entry);
            }
            let current: BTreeSet<u8> = entries.iter().map(|(host, _)| *host).collect();
            if current != holders {
                holders = current;
                changes.push((*at, holders.clone()));
            }
        }
        changes
    }
}

/// Removes the namespaces of earlier test processes that were killed.
fn remove_stale_namespaces() {
    for name in namespaces() {
        let pid = name.strip_prefix(&format!("{NAMESPACE_PREFIX}-")).and_then(|rest| rest.split('-').next());
        if let Some(pid) = pid
            && !Path::new("/proc").join(pid).exists()
        {
            let _ = ip(&["netns", "del", &name]);
        }
    }
}

fn remove(prefix: &str) {
    for name in namespaces().iter().filter(|name| name.starts_with(prefix)) {
        let _ = ip(&["netns", "del", name]);
    }
}

fn namespaces() -> Vec<String> {
    let list = ip(&["netns", "list"]).unwrap_or_default();
    list.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_string).collect()
}

/// Runs several lines with one process of `ip`, which stops at the first error.
fn run_batch(options: &[&str], lines: &str) -> Result<String, String> {
    let scratch = Scratch::new("ip");
    ip(&[options, &["-batch", &scratch.file("lines", lines)]].concat())
}

fn in_namespace(namespace: &str, line: &str) -> Result<String, String> {
    let words: Vec<&str> = ["-n", namespace].into_iter().chain(line.split_whitespace()).collect();
    ip(&words)
}

fn ip(words: &[&str]) -> Result<String, String> {
    let output =
        Command::new("ip").args(words).stdin(Stdio::null()).output().map_err(|e| format!("ip: {e}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy_owned(output.stdout));
    }
    Err(format!("ip {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}
