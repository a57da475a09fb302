//! Parser for `/etc/resolv.conf`, which lists the name servers and search domains of this host. It follows the rules of
//! glibc (resolv.conf(5)), so that the agent finds the same names as other programs.

use crate::model::is_dns_name;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// Port of DNS servers.
const PORT: u16 = 53;
/// Maximum number of name servers.
const MAX_SERVERS: usize = 3;
/// Maximum time to wait for a reply, in seconds.
const MAX_TIMEOUT: u64 = 30;
/// Maximum number of attempts per name server.
const MAX_ATTEMPTS: u64 = 5;
/// Maximum value of the option `ndots`.
const MAX_NDOTS: u64 = 15;

/// Content of `/etc/resolv.conf`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvConf {
    /// Name servers, in the order in which they are queried.
    pub(super) servers: Vec<SocketAddr>,
    search: Vec<String>,
    /// Minimum number of dots that a name needs to be tried as an absolute name first. A name with fewer dots is first
    /// tried with the search domains appended.
    ndots: u64,
    /// Time to wait for the reply of a name server.
    pub(super) timeout: Duration,
    /// Number of attempts per name server.
    pub(super) attempts: u64,
    /// Whether to send queries over TCP only.
    pub(super) use_tcp: bool,
}

impl ResolvConf {
    /// Reads `/etc/resolv.conf` and the environment variables that override it.
    pub(super) fn load() -> ResolvConf {
        let mut text = std::fs::read("/etc/resolv.conf").unwrap_or_default();
        for (variable, keyword) in [("LOCALDOMAIN", "search"), ("RES_OPTIONS", "options")] {
            if let Some(value) = std::env::var_os(variable) {
                text.extend(format!("\n{keyword} {}", value.to_string_lossy()).into_bytes());
            }
        }
        let host = rustix::system::uname();
        ResolvConf::parse(&String::from_utf8_lossy(&text), &host.nodename().to_string_lossy())
    }

    /// Parses the text of the file. `host` is the name of this host. Invalid entries are ignored, as in the system's
    /// resolver.
    pub(super) fn parse(text: &str, host: &str) -> ResolvConf {
        // By default, the domain of this host is searched.
        let mut search: Vec<String> =
            host.split_once('.').map(|(_, domain)| domain.into()).into_iter().collect();
        let mut servers = Vec::new();
        let mut use_tcp = false;
        let mut ndots = 1;
        let mut timeout = 5;
        let mut attempts = 2;
        // Lines with leading spaces are ignored, because a keyword has to be at the start of its line.
        for (keyword, values) in text.lines().filter_map(|line| line.split_once([' ', '\t'])) {
            let mut words = values.split_whitespace().peekable();
            match keyword {
                "nameserver" => servers.extend(words.next().and_then(parse_server)),
                "domain" if words.peek().is_some() => search = words.take(1).map(str::to_string).collect(),
                "search" if words.peek().is_some() => search = words.map(str::to_string).collect(),
                "options" => {
                    for word in words {
                        let (name, value) = word.split_once(':').unwrap_or((word, ""));
                        match (name, value.parse::<u64>()) {
                            ("ndots", Ok(n)) => ndots = n.min(MAX_NDOTS),
                            ("timeout", Ok(n)) => timeout = n.clamp(1, MAX_TIMEOUT),
                            ("attempts", Ok(n)) => attempts = n.clamp(1, MAX_ATTEMPTS),
                            ("use-vc", _) => use_tcp = true,
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        if servers.is_empty() {
            servers.push((Ipv4Addr::LOCALHOST, PORT).into());
        }
        servers.truncate(MAX_SERVERS);
        ResolvConf { servers, search, ndots, timeout: Duration::from_secs(timeout), attempts, use_tcp }
    }

    /// Returns the names to query for `name`: the name in each search domain, and the unchanged name. The unchanged
    /// name comes first if it has at least `ndots` dots, and otherwise last. A name that ends with a dot is not
    /// searched in any domain.
    pub(super) fn candidate_names(&self, name: &str) -> Vec<String> {
        if let Some(whole) = name.strip_suffix('.') {
            return vec![whole.to_string()];
        }
        let within = |domain: &String| match domain.trim_matches('.') {
            // The root domain.
            "" => name.to_string(),
            domain => format!("{name}.{domain}"),
        };
        let mut names: Vec<String> = self.search.iter().map(within).collect();
        let dots = name.bytes().filter(|byte| *byte == b'.').count() as u64;
        names.insert(if dots >= self.ndots { 0 } else { names.len() }, name.to_string());
        names.retain(|name| is_dns_name(name));
        names.dedup();
        names
    }
}

/// Parses the address of a name server. The system resolves the interface name in a link-local address such as
/// `fe80::1%eth0`.
fn parse_server(text: &str) -> Option<SocketAddr> {
    match text.split_once('%') {
        Some((ip, _)) => {
            ip.parse::<Ipv6Addr>().ok()?;
            (text, PORT).to_socket_addrs().ok()?.next()
        }
        None => text.parse::<IpAddr>().ok().map(|ip| (ip, PORT).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> ResolvConf {
        ResolvConf::parse(text, "web")
    }

    #[test]
    fn file_is_parsed_by_the_rules_of_glibc() {
        let conf = read(
            "# nameserver 9.9.9.9\n nameserver 9.9.9.9\nnameserver\t10.96.0.10 # x\nnameserver fe80::1%lo\n\
             nameserver x%lo\nnameserver ::1\nnameserver ::2\nsearch old.example\n\
             search default.svc.cluster.local svc.cluster.local\nsearch \n\
             options edns0 ndots:5 timeout:0 attempts:99 timeout:x use-vc\n",
        );
        // The loopback interface has index 1 on all systems.
        assert_eq!(conf.servers, ["10.96.0.10:53", "[fe80::1%1]:53", "[::1]:53"].map(|a| a.parse().unwrap()));
        assert_eq!((conf.timeout, conf.attempts, conf.use_tcp), (Duration::from_secs(1), 5, true));
        assert_eq!(
            conf.candidate_names("_g._tcp.serf"),
            ["_g._tcp.serf.default.svc.cluster.local", "_g._tcp.serf.svc.cluster.local", "_g._tcp.serf"]
        );
        assert_eq!(conf.candidate_names("a.b."), ["a.b"]);
        assert_eq!(read("").servers, ["127.0.0.1:53".parse().unwrap()]);
    }

    #[test]
    fn names_are_queried_in_search_domains() {
        let in_domains = |text: &str, name: &str| read(text).candidate_names(name).join(" ");
        assert_eq!(in_domains("domain example.com example.org", "a.b"), "a.b a.b.example.com");
        assert_eq!(in_domains("domain example.com", "a"), "a.example.com a");
        assert_eq!(in_domains("search example.com. .example.org", "a"), "a.example.com a.example.org a");
        assert_eq!(in_domains("search 1 2 3 4 5 6 7", "a"), "a.1 a.2 a.3 a.4 a.5 a.6 a.7 a");
        assert_eq!(in_domains("search .", "a"), "a");
        assert_eq!(in_domains("search a..b", "a"), "a");
        assert_eq!(ResolvConf::parse("", "web.example.com").candidate_names("a"), ["a.example.com", "a"]);
    }
}
