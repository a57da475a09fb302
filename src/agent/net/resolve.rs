//! Resolves the addresses of a join or of a seed. The system's resolver blocks, so each lookup runs in a temporary
//! thread, `serf-resolve`.

use super::srv_lookup;
use crate::agent::channels::{JoinRequest, ToSync};
use crate::channel::Mailbox;
use crate::config;
use crate::model::{HostPort, Problem, SeedAddress, canonical_addr, is_valid_host};
use crate::node::stream_protocol::{JoinError, JoinTarget, OwnPorts};
use crate::system::{getent, thread};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// Returns the parsed addresses if all of them are IP addresses, and `None` if any of them must be resolved.
pub(crate) fn parse_literal_targets(addrs: &[String], ports: OwnPorts) -> Option<Vec<JoinTarget>> {
    let parse = |text: &String| {
        let addr = SeedAddress::parse(text, ports.bound).ok()?.socket_addr()?;
        Some(ports.target(text, addr))
    };
    addrs.iter().map(parse).collect()
}

/// Resolves the addresses of a join request and sends them to `serf-sync`. A host name can have several addresses.
pub(crate) fn resolve_join(request: JoinRequest, ports: OwnPorts, sync: Mailbox<ToSync>) {
    // The caller of the join always gets a result. If the channel to `serf-sync` is full, the join fails with an error.
    // If the agent stops, the request is dropped, which reports the join as cancelled.
    spawn_resolver(move || {
        let mut resolved = Vec::new();
        let mut errors = Vec::new();
        for text in &request.addrs {
            match resolve_targets(text, ports) {
                Ok(addrs) => resolved.extend(addrs),
                Err(why) => errors.push(format!("Failed to resolve {text}: {why}")),
            }
        }
        resolved.dedup();
        if let Err(ToSync::JoinAddressesResolved(request, ..)) =
            sync.send(ToSync::JoinAddressesResolved(request, resolved, errors))
        {
            request.report_result(Err(JoinError::TooMany));
        }
    });
}

/// Resolves a seed and sends the addresses to `serf-sync`. If the lookup fails, the list of addresses is empty.
pub(crate) fn resolve_seed(seed: String, ports: OwnPorts, sync: Mailbox<ToSync>) {
    /// Maximum time to wait for space in the channel. `serf-sync` empties the channel continuously, so a longer wait
    /// means that the thread has stopped.
    const SEND_TIMEOUT: Duration = Duration::from_secs(10);
    spawn_resolver(move || {
        let addrs = resolve_targets(&seed, ports).unwrap_or_else(|why| {
            log::debug!(target: "serf", "cannot look up {seed}: {why}");
            Vec::new()
        });
        sync.send_timeout(ToSync::SeedResolved(seed, addrs), SEND_TIMEOUT);
    });
}

/// Runs a lookup in a thread of its own.
fn spawn_resolver(look_up: impl FnOnce() + Send + 'static) {
    if let Err(e) = thread::spawn_named("serf-resolve", look_up) {
        log::error!(target: "agent", "cannot start a thread to look up addresses: {e}");
    }
}

fn resolve_targets(text: &str, ports: OwnPorts) -> Result<Vec<JoinTarget>, Problem> {
    let addrs = resolve_addr(text, ports.bound)?;
    Ok(addrs.into_iter().map(|addr| ports.target(text, addr)).collect())
}

/// Returns all addresses of a seed, which is an IP address, a host name or the name of SRV records.
pub(crate) fn resolve_addr(text: &str, default_port: u16) -> Result<Vec<SocketAddr>, Problem> {
    match SeedAddress::parse(text, default_port)? {
        SeedAddress::Host(HostPort { host, port }) => look_up_host(&host, port).map_err(Problem::new),
        SeedAddress::Service(name) => srv_lookup::resolve_service(&name, look_up_host),
    }
}

/// Returns all addresses of a host.
///
/// The release packages use musl, whose resolver queries all name servers in parallel and takes the first reply, even a
/// negative one. If a host has both an internal and a public name server, internal names would resolve only
/// intermittently. In musl builds, the agent therefore queries the name servers itself, in sequence, like glibc. It
/// also parses `/etc/hosts` itself, because musl matches names case-sensitively and misses a name at the very end of
/// the file.
pub(crate) fn look_up_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let is_name = is_valid_host(host) && host.parse::<IpAddr>().is_err() && !host.contains(':');
    if !cfg!(target_env = "musl") || !is_name {
        return config::resolve_host(host, port);
    }
    let listed = find_in_hosts_file(&read_hosts_file(), host, port);
    if !listed.is_empty() {
        return Ok(listed);
    }
    srv_lookup::look_up_host(host, port).or_else(|why| getent::look_up_host(host, port).ok_or(why))
}

pub(crate) fn is_in_hosts_file(host: &str) -> bool {
    !find_in_hosts_file(&read_hosts_file(), host, 0).is_empty()
}

fn read_hosts_file() -> String {
    String::from_utf8_lossy_owned(std::fs::read("/etc/hosts").unwrap_or_default())
}

/// Returns the addresses that `text`, the content of a hosts file, lists for `host`.
fn find_in_hosts_file(text: &str, host: &str, port: u16) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(ip) = words.next().filter(|_| words.any(|name| name.eq_ignore_ascii_case(host))) else {
            continue;
        };
        // Use `to_socket_addrs`, because only the C library can parse the zone of a link-local address
        // (`fe80::1%eth0`). Check first that the text is an IP address, so that the call cannot trigger a DNS query.
        let is_address = ip.split('%').next().is_some_and(|ip| ip.parse::<IpAddr>().is_ok());
        let addrs = is_address.then(|| (ip, port).to_socket_addrs().ok()).flatten();
        for addr in addrs.into_iter().flatten().map(canonical_addr) {
            if !found.contains(&addr) {
                found.push(addr);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_addresses_need_no_lookup() {
        let all = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|s| s.to_string()).collect();
            let targets = parse_literal_targets(&texts, OwnPorts { bound: 7946, advertised: 7946 })?;
            assert!(targets.iter().all(|target| target.fallback.is_none()));
            Some(targets.iter().map(|target| target.addr.to_string()).collect::<Vec<_>>())
        };
        let expected = ["10.0.0.1:7946", "[::1]:80", "10.0.0.2:1"].map(String::from).to_vec();
        assert_eq!(all(&["10.0.0.1", "[::1]:80", "web-1/10.0.0.2:1"]), Some(expected));
        assert_eq!(all(&["10.0.0.1", "localhost"]), None);
    }

    #[test]
    fn only_addresses_without_a_port_fall_back_to_the_advertised_one() {
        let ports = OwnPorts { bound: 7946, advertised: 41000 };
        for (text, port, fallback) in [
            ("10.0.0.1", 7946, Some(41000)),
            ("::1", 7946, Some(41000)),
            ("localhost", 7946, Some(41000)),
            ("10.0.0.1:7946", 7946, None),
            ("localhost:5", 5, None),
        ] {
            let target = resolve_targets(text, ports).unwrap()[0];
            assert_eq!(
                (target.addr.port(), target.fallback.map(|addr| addr.port())),
                (port, fallback),
                "{text}"
            );
        }
    }

    #[test]
    fn hosts_file_gives_the_addresses_of_all_matching_lines() {
        for (text, expected) in [
            ("10.0.0.1 DB\n", "10.0.0.1:5"),
            ("10.0.0.2 web\n10.0.0.1 db", "10.0.0.1:5"),
            ("10.0.0.1\tweb db # old\r\n::1 db\r\n10.0.0.1 db\r\n", "10.0.0.1:5 [::1]:5"),
            ("fe80::1%1 db\n", "[fe80::1%1]:5"),
            ("10.0.0.1 web # db\n10.0.0.2 db-1\ndb\nlocalhost db\n", ""),
        ] {
            let found: Vec<_> = find_in_hosts_file(text, "db", 5).iter().map(SocketAddr::to_string).collect();
            assert_eq!(found.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn host_names_are_resolved_and_unknown_hosts_cause_errors() {
        assert!(resolve_addr("localhost:5", 1).unwrap().iter().all(|a| a.port() == 5));
        assert!(resolve_addr("no such host.invalid", 1).is_err());
    }
}
