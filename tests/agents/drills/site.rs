//! The hosts of a drill: two or three servers, each with the agent as a service, and the switches between them.

use crate::harness::netns::Hosts;
use crate::harness::virtual_host::Machine;
use crate::harness::{soon, wait_until};
use std::fs::{self, File};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

pub(super) const SERVERS: [u8; 3] = [1, 2, 3];
pub(super) const PAIR: [u8; 2] = [1, 2];
pub(super) const CLIENT: u8 = 4;
pub(super) const METRICS_ADDR: &str = "127.0.0.1:9102";

/// Init script that stops the agent with the same signal as the unit for systemd. Process 1 of a host reaps no
/// children, so the script looks for the program of the process, which a zombie no longer has.
const INIT_SCRIPT: &str = r#"#!/bin/sh
if [ -e /run/serf.pid ] && read pid < /run/serf.pid && [ -e /proc/$pid/exe ]; then
    kill -INT $pid
    while [ -e /proc/$pid/exe ]; do sleep 0.05; done
fi
[ "$1" = stop ] || exec setsid -f sh -c 'echo $$ > /run/serf.pid; exec serf agent -config-dir=/etc/serf' >> /var/log/serf 2>&1
"#;

/// Adds the user of the package, makes the program reachable for it, and starts the listener of `serf as-root`.
const ADD_USER: &str = r#"touch /usr/local/bin/serf; mount --bind "$(command -v serf)" /usr/local/bin/serf
[ ! -S /dev/log ] || mount --bind /dev/null /dev/log
chmod 755 /etc /run /etc/serf; mkdir -m 755 /etc/serf/root
echo serf:x:64990:64990::/: >> /etc/passwd; chown serf /var/lib/serf
serf as-root -listen -user=serf > /dev/null 2>&1 &"#;

/// Command prefix with the user and the capabilities that the service has after `serf leader -allow-addresses`.
const AS_USER: &str = "setpriv --reuid=serf --regid=64990 --clear-groups --no-new-privs \
    --inh-caps=+net_admin,+net_raw --ambient-caps=+net_admin,+net_raw env PATH=/usr/local/bin:/usr/bin:/bin";

/// Network that has the floating address. The agents always talk through the first one.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Lan {
    First,
    /// The first network, with a floating IPv6 address.
    FirstWithIpv6,
    Second,
    /// A second network whose switch lets the servers reach the client, but not each other.
    Filtered,
}

impl Lan {
    pub(super) fn interface(self) -> &'static str {
        match self {
            Lan::First | Lan::FirstWithIpv6 => "eth0",
            Lan::Second | Lan::Filtered => "eth1",
        }
    }

    /// Returns the address of a host in this network.
    pub(super) fn ip(self, host: u8) -> IpAddr {
        match self {
            Lan::First => Ipv4Addr::new(10, 99, 0, host).into(),
            Lan::FirstWithIpv6 => Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, host.into()).into(),
            Lan::Second | Lan::Filtered => Ipv4Addr::new(10, 50, 0, host).into(),
        }
    }

    pub(super) fn prefix_len(self) -> u8 {
        if self == Lan::FirstWithIpv6 { 64 } else { 24 }
    }

    /// Returns the flag of `ip` for the address family.
    pub(super) fn family(self) -> &'static str {
        if self == Lan::FirstWithIpv6 { "-6" } else { "-4" }
    }

    pub(super) fn floating_address(self) -> IpAddr {
        self.ip(100)
    }
}

pub(super) struct Site {
    machines: Vec<Machine>,
    servers: &'static [u8],
    pub(super) hosts: Hosts,
    pub(super) lan: Lan,
    /// Folder with the log of each agent, and with the steps of the drill.
    logs: PathBuf,
}

impl Site {
    /// Builds the network, and installs `program` as a service that is not running yet. Returns `None` if this machine
    /// does not permit network namespaces.
    pub(super) fn build(servers: &'static [u8], lan: Lan, program: &Path, logs: PathBuf) -> Option<Site> {
        let hosts = Hosts::claim(CLIENT)?;
        // The folder is missing before the first run of a drill.
        let _ = fs::remove_dir_all(&logs);
        fs::create_dir_all(&logs).unwrap();
        if lan.interface() == "eth1" {
            hosts.add_second_network();
        }
        if lan != Lan::First {
            for host in 1..=CLIENT {
                let address = format!("{}/{}", lan.ip(host), lan.prefix_len());
                let added = hosts
                    .command("ip", host)
                    .args(["addr", "add", &address, "dev", lan.interface()])
                    .status();
                assert!(added.is_ok_and(|status| status.success()));
            }
        }
        let machines = servers.iter().map(|host| Machine::boot(&hosts, *host)).collect();
        let site = Site { machines, servers, hosts, lan, logs };
        for host in site.servers() {
            let log = site.logs.join(format!("n{host}.log"));
            site.run(
                host,
                &format!("rm -rf /etc/serf/*; mkdir -p /etc/init.d; ln -s '{}' /var/log/serf", log.display()),
            );
            site.configure(host, "metrics.json", &format!(r#"{{"metrics_addr": "{METRICS_ADDR}"}}"#));
            site.server(host).write("etc/init.d/serf", INIT_SCRIPT);
            site.run(host, "chmod +x /etc/init.d/serf");
            site.install(host, program);
            site.connect(host);
        }
        Some(site)
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = u8> + Clone + use<> {
        self.servers.iter().copied()
    }

    pub(super) fn server(&self, host: u8) -> &Machine {
        &self.machines[usize::from(host) - 1]
    }

    /// Runs a shell script on a server, and returns its output.
    #[track_caller]
    pub(super) fn run(&self, host: u8, script: &str) -> String {
        self.server(host).run(script)
    }

    /// Replaces the program of a server. A running agent is not affected.
    pub(super) fn install(&self, host: u8, program: &Path) {
        let link = self.server(host).files.path().join("bin/serf");
        fs::remove_file(&link).and_then(|()| std::os::unix::fs::symlink(program, link)).unwrap();
    }

    /// Makes the service of a server run without root, as the package does. Call this before the agent starts.
    pub(super) fn drop_root(&self, host: u8) {
        self.run(host, ADD_USER);
        let script = INIT_SCRIPT.replace("exec serf agent", &format!("exec {AS_USER} serf agent"));
        self.server(host).write("etc/init.d/serf", &script);
    }

    pub(super) fn configure(&self, host: u8, file: &str, json: &str) {
        self.server(host).write(&format!("etc/serf/{file}"), json);
    }

    /// Starts the agents of the package, and connects them with `serf init`.
    pub(super) fn init_cluster(&self) {
        for host in self.servers() {
            self.configure(host, "agent.json", include_str!("../../../scripts/packaging/agent.json"));
            self.service(host, "start");
            wait_until(soon(), "the agent of the package runs", || self.server(host).try_run("serf members"));
        }
        self.run(1, "serf init");
        let token = self.run(1, "serf init -token");
        for host in self.servers().skip(1) {
            self.run(host, &format!("echo {} | serf init -join", token.trim()));
        }
    }

    /// Runs the init script with `start`, `stop` or `restart`.
    pub(super) fn service(&self, host: u8, verb: &str) {
        self.run(host, &format!("/etc/init.d/serf {verb}"));
    }

    pub(super) fn signal(&self, host: u8, signal: &str) {
        self.run(host, &format!("kill -{signal} $(cat /run/serf.pid)"));
    }

    /// Sets the limit on processes of an agent without root.
    pub(super) fn limit_processes(&self, host: u8, max: u32) {
        self.run(host, &format!("{AS_USER} prlimit --pid=$(cat /run/serf.pid) --nproc={max}:"));
    }

    /// Changes the switch port of a server in the network of the floating address, with arguments of `ip link set`.
    pub(super) fn set_port(&self, host: u8, change: &str) {
        match self.lan {
            Lan::First | Lan::FirstWithIpv6 => self.hosts.set_port(host, change),
            Lan::Second | Lan::Filtered => self.hosts.set_second_port(host, change),
        }
    }

    /// Moves the switch port of a server into an empty VLAN. The server keeps its link.
    pub(super) fn disconnect(&self, host: u8) {
        self.set_port(host, "nomaster");
    }

    /// Puts the switch port of a server into the right VLAN.
    pub(super) fn connect(&self, host: u8) {
        let change = match self.lan {
            Lan::First | Lan::FirstWithIpv6 if self.hosts.is_left(host) => "master left",
            Lan::First | Lan::FirstWithIpv6 => "master right",
            Lan::Second | Lan::Filtered => "master second",
        };
        self.set_port(host, change);
        if self.lan == Lan::Filtered {
            self.set_port(host, "type bridge_slave isolated on");
        }
    }

    /// Adds a line with the time of day to `drill.log`, so that a reader can match it with the logs of the agents.
    pub(super) fn log(&self, line: &str) {
        let time = self.run(1, "date +%T.%3N");
        let mut file = File::options().create(true).append(true).open(self.logs.join("drill.log")).unwrap();
        writeln!(file, "{} {line}", time.trim()).unwrap();
    }

    pub(super) fn logs(&self) -> &Path {
        &self.logs
    }
}
