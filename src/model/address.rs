//! Network addresses as users write them: `host`, `host:port`, `[v6]:port`.

use super::problem::{Problem, problem};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// A host and a port, before the host name is resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// IP address or host name, without brackets.
    pub host: String,
    pub port: u16,
}

/// Returns the error for a text that is neither an address nor a host name.
pub(crate) fn invalid_host_error(text: &str) -> Problem {
    let suggestion = suggest_address(text).map(|ip| format!(" (did you mean {ip}?)")).unwrap_or_default();
    problem!("'{text}' is neither an address nor a host name{suggestion}")
}

impl HostPort {
    /// Parses `host`, `host:port`, `v6`, `[v6]` or `[v6]:port`.
    pub fn parse(text: &str, default_port: u16) -> Result<HostPort, Problem> {
        HostPort::parse_substring(text.trim(), text.trim(), default_port)
    }

    /// Parses `text`, which is a substring of the user's input `whole`. If the host is invalid, the error message and
    /// its suggested correction refer to the whole input, such as `10.0.0.5/24`.
    fn parse_substring(whole: &str, text: &str, default_port: u16) -> Result<HostPort, Problem> {
        let bad_brackets = || problem!("'{text}' has unbalanced brackets (expected [v6]:port)");
        if text.is_empty() {
            return Err("address is empty".into());
        }
        let (host, port) = if let Some(rest) = text.strip_prefix('[') {
            let (host, after) = rest.split_once(']').ok_or_else(bad_brackets)?;
            match after.strip_prefix(':') {
                Some(port) => (host, Some(port)),
                None if after.is_empty() => (host, None),
                None => return Err(bad_brackets()),
            }
        } else {
            split_port(text)
        };
        let port = match port {
            Some(p) => p.parse().map_err(|_| format!("'{text}' has no valid port (expected 0 to 65535)"))?,
            None => default_port,
        };
        if host.is_empty() {
            return Err(problem!("'{text}' has no host"));
        }
        if !is_valid_host(host) {
            return Err(invalid_host_error(whole));
        }
        Ok(HostPort { host: host.to_string(), port })
    }

    /// Parses the address of a server. As in Go, `:port` refers to this host.
    pub fn parse_destination(text: &str, default_port: u16) -> Result<HostPort, Problem> {
        match text.trim().strip_prefix(':') {
            Some(port) if !port.contains(':') => HostPort::parse(&format!("127.0.0.1:{port}"), default_port),
            _ => HostPort::parse(text, default_port),
        }
    }

    /// Returns the socket address if the host is an IP address.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        self.host.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip.to_canonical(), self.port))
    }
}

/// Splits an address without brackets into its host and its port. An IPv6 address without brackets has no port.
fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.split_once(':') {
        Some((host, port)) if !port.contains(':') => (host, Some(port)),
        _ => (text, None),
    }
}

/// Returns whether a text is a valid host name or IP address. The C resolver also accepts other numeric forms, in which
/// `010` means 8 and `2130706433` means 127.0.0.1. These forms are rejected, because the user probably meant a
/// different host.
pub(crate) fn is_valid_host(host: &str) -> bool {
    // Link-local addresses may have a zone, as in fe80::1%eth0.
    let (ip, zone) = host.split_once('%').unwrap_or((host, "-"));
    if host.parse::<Ipv4Addr>().is_ok() || ip.parse::<Ipv6Addr>().is_ok() {
        return !zone.is_empty() && !zone.contains(char::is_whitespace);
    }
    let is_decimal = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let is_numbers =
        host.contains('.') && host.split('.').all(is_decimal) || parse_numeric_host(host).is_some();
    !is_numbers && host.chars().all(|c| c.is_alphanumeric() || "-._".contains(c))
}

/// Parses an address in the numeric format of C's resolver: up to four numbers, octal after `0` and hexadecimal after
/// `0x`. The last number fills the remaining bytes.
fn parse_numeric_host(host: &str) -> Option<Ipv4Addr> {
    let number = |part: &str| {
        let (digits, radix) = match part.strip_prefix("0x").or(part.strip_prefix("0X")) {
            Some(digits) => (digits, 16),
            None => (part, if part.starts_with('0') { 8 } else { 10 }),
        };
        u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
    };
    let numbers: Vec<u32> = host.split('.').map(number).collect::<Option<_>>()?;
    let (last, first) = numbers.split_last()?;
    let bits = 32_usize.checked_sub(8 * first.len()).filter(|bits| *bits > 0)?;
    if u64::from(*last) >> bits > 0 || first.iter().any(|byte| *byte > 255) {
        return None;
    }
    Some(first.iter().zip([24, 16, 8]).fold(*last, |ip, (byte, shift)| ip | byte << shift).into())
}

/// Returns the IP address that the user probably meant, for an error message. Recognizes an address inside a URL or a
/// CIDR range, and an address written with leading zeros.
fn suggest_address(text: &str) -> Option<IpAddr> {
    let parse_decimal = |host: &str| {
        let bytes: Option<Vec<u8>> = host.split('.').map(|part| part.parse().ok()).collect();
        Some(IpAddr::from(<[u8; 4]>::try_from(bytes?).ok()?))
    };
    let hosts = || text.split('/').map(|part| split_port(part).0);
    // A bare number is a valid address for C's resolver: `7946` means 0.0.31.10. The user more likely meant a port, so
    // never suggest an address that begins with 0.
    let numeric_host = || hosts().find_map(|host| parse_numeric_host(host).filter(|ip| ip.octets()[0] != 0));
    hosts()
        .find_map(|host| host.parse().ok().or_else(|| parse_decimal(host)))
        .or_else(|| numeric_host().map(IpAddr::V4))
}

/// Returns whether `name` is a valid DNS name. The caller has to remove a trailing dot first.
pub(crate) fn is_dns_name(name: &str) -> bool {
    let is_label =
        |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_graphic());
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Address through which the agent finds members to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeedAddress {
    /// A host on which a member runs.
    Host(HostPort),
    /// A DNS name whose SRV records list the members.
    Service(String),
}

impl SeedAddress {
    /// Parses a seed in one of three forms: `host:port`, `member-name/host:port` or `srv:service-name`.
    pub fn parse(text: &str, default_port: u16) -> Result<SeedAddress, Problem> {
        match text.trim().strip_prefix("srv:") {
            // If only digits follow `srv:`, parse the text as the host name `srv` with a port.
            Some(name) if !name.bytes().all(|byte| byte.is_ascii_digit()) => {
                if is_dns_name(name.trim_suffix('.')) {
                    Ok(SeedAddress::Service(name.to_string()))
                } else {
                    Err(problem!("'{text}' names no service (expected srv:_serf._tcp.example.com)"))
                }
            }
            _ => {
                let address = text.rsplit_once('/').map_or(text, |(_, address)| address);
                HostPort::parse_substring(text, address.trim(), default_port).map(SeedAddress::Host)
            }
        }
    }

    /// Returns the socket address if no name has to be resolved.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match self {
            SeedAddress::Host(host) => host.socket_addr(),
            SeedAddress::Service(_) => None,
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Returns the canonical form of a socket address: an IPv4 address mapped into IPv6 (`::ffff:a.b.c.d`) becomes the IPv4
/// address. Without this, the two forms of one address would be taken for different hosts. IPv6 addresses keep their
/// scope id.
pub fn canonical_addr(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), addr.port()),
        IpAddr::V6(_) => addr,
    }
}

/// Returns whether an address can belong to a single host. Unspecified, multicast and broadcast addresses cannot.
///
/// Members must have a unicast address. Pings to a multicast or broadcast address would also reach an attacker, who
/// could then keep any number of fake members alive by answering them.
pub fn is_unicast(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    !(ip.is_unspecified() || ip.is_multicast() || ip == IpAddr::V4(Ipv4Addr::BROADCAST))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hp(host: &str, port: u16) -> HostPort {
        HostPort { host: host.into(), port }
    }

    #[test]
    fn unspecified_and_multicast_addresses_are_not_unicast() {
        let is_of_one = |ip: &str| is_unicast(ip.parse().unwrap());
        assert!(["10.0.0.1", "127.0.0.1", "fe80::1", "::ffff:10.0.0.1"].into_iter().all(is_of_one));
        let none = ["0.0.0.0", "::", "::ffff:0.0.0.0", "224.0.0.1", "ff02::1", "::ffff:224.0.0.1"];
        assert!(!none.into_iter().chain(["255.255.255.255"]).any(is_of_one));
    }

    #[test]
    fn addresses_are_parsed_in_all_formats() {
        let p = |s| HostPort::parse(s, 7946);
        assert_eq!(p("10.0.0.1").unwrap(), hp("10.0.0.1", 7946));
        assert_eq!(p("10.0.0.1:80").unwrap(), hp("10.0.0.1", 80));
        assert_eq!(p("web.local:80").unwrap(), hp("web.local", 80));
        assert_eq!(p("::1").unwrap(), hp("::1", 7946));
        assert_eq!(p("[::1]").unwrap(), hp("::1", 7946));
        assert_eq!(p("[::1]:9").unwrap(), hp("::1", 9));
        assert_eq!(p("[::1]:9").unwrap().to_string(), "[::1]:9");
        assert_eq!(p(""), Err("address is empty".into()));
        assert_eq!(p("h:99999"), Err("'h:99999' has no valid port (expected 0 to 65535)".into()));
        assert_eq!(p("h:"), Err("'h:' has no valid port (expected 0 to 65535)".into()));
        assert_eq!(p("[::1"), Err("'[::1' has unbalanced brackets (expected [v6]:port)".into()));
        assert_eq!(p("[::1]x"), Err("'[::1]x' has unbalanced brackets (expected [v6]:port)".into()));
        assert_eq!(p("fe80::1%eth0").unwrap(), hp("fe80::1%eth0", 7946));
        assert_eq!(p(":80"), Err("':80' has no host".into()));
        for bad in ["a:b:c", "a b", "[a:b]:80"] {
            assert_eq!(p(bad), Err(problem!("'{bad}' is neither an address nor a host name")));
        }
    }

    #[test]
    fn ambiguous_numeric_addresses_are_rejected_with_a_suggestion() {
        for (text, ip) in [
            ("192.168.001.010", "192.168.1.10"),
            ("192.168.1.08:7946", "192.168.1.8"),
            ("2130706433", "127.0.0.1"),
            ("0x7f2cd201", "127.44.210.1"),
            ("0x7f.1", "127.0.0.1"),
            ("127.1:80", "127.0.0.1"),
            ("10.0.0.5/24", "10.0.0.5"),
            ("n1/192.168.001.010", "192.168.1.10"),
            ("fd00::5/64", "fd00::5"),
            ("http://10.0.0.5:7946", "10.0.0.5"),
        ] {
            let expected = problem!("'{text}' is neither an address nor a host name (did you mean {ip}?)");
            assert_eq!(HostPort::parse(text, 1).unwrap_err(), expected);
        }
        let port_alone = HostPort::parse("7373", 1).unwrap_err();
        assert_eq!(port_alone, "'7373' is neither an address nor a host name");
        let seed = |text: &str| SeedAddress::parse(text, 1);
        for text in ["10.0.0.5/24", "n1/192.168.001.010", "2130706433"] {
            assert!(seed(text).unwrap_err().starts_with(&format!("'{text}' is neither")));
        }
        for bad in ["999.1.1.1", "1.2.3.4.5", "fe80::1%", "a@b", "::ffff:10.0.0.010", "1.2.3."] {
            assert_eq!(
                HostPort::parse(bad, 1),
                Err(problem!("'{bad}' is neither an address nor a host name")),
                "{bad}"
            );
        }
        // Container names consist of twelve hexadecimal digits, which may all be decimal.
        for name in ["482946110927", "0x", "0xg", "1a", "db.1a", "node_1", "münchen", "a.b."] {
            assert_eq!(HostPort::parse(name, 1), Ok(hp(name, 1)), "{name}");
        }
    }

    #[test]
    fn seed_may_begin_with_the_name_of_a_member() {
        let p = |s| match SeedAddress::parse(s, 7946) {
            Ok(SeedAddress::Host(host)) => Ok(host),
            Ok(SeedAddress::Service(name)) => panic!("{name}"),
            Err(why) => Err(why),
        };
        assert_eq!(p("10.0.0.1:80").unwrap(), hp("10.0.0.1", 80));
        assert_eq!(HostPort::parse_destination(":80", 1).unwrap(), hp("127.0.0.1", 80));
        assert_eq!(HostPort::parse_destination("::1", 1).unwrap(), hp("::1", 1));
        assert_eq!(HostPort::parse_destination("[]:80", 1), Err("'[]:80' has no host".into()));
        assert_eq!(p("a/b/[::1]").unwrap(), hp("::1", 7946));
        assert_eq!((p("a/"), p("")), (Err("address is empty".into()), Err("address is empty".into())));
        assert_eq!(p("10.0.0.1:http"), Err("'10.0.0.1:http' has no valid port (expected 0 to 65535)".into()));
    }

    #[test]
    fn seed_may_be_a_dns_service() {
        let p = |s: &str| SeedAddress::parse(s, 7946);
        for name in ["_serf._tcp.example.com", "_serf._tcp.example.com.", "serf", "serf.service.consul"] {
            assert_eq!(p(&format!("srv:{name}")), Ok(SeedAddress::Service(name.into())));
        }
        assert_eq!(p("srv:80"), Ok(SeedAddress::Host(hp("srv", 80))), "`srv` is a host name here");
        for name in ["a..b", ".", "a b", "é", &"a".repeat(64), &"a.".repeat(128)] {
            let text = format!("srv:{name}");
            assert_eq!(
                p(&text),
                Err(problem!("'{text}' names no service (expected srv:_serf._tcp.example.com)"))
            );
        }
    }

    #[test]
    fn mapped_ipv4_address_equals_the_plain_one() {
        let same = |text: &str| canonical_addr(text.parse().unwrap()).to_string();
        assert_eq!(same("[::ffff:10.0.0.1]:80"), "10.0.0.1:80");
        assert_eq!(same("[fe80::1%3]:80"), "[fe80::1%3]:80");
    }
}
