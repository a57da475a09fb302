//! Network configuration of this host: the addresses of its interfaces, and its default routes.

use crate::model::compact;
use crate::system::netlink::Netlink;
use std::io;
use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InterfaceAddr {
    pub(crate) interface: String,
    pub(crate) ip: IpAddr,
    pub(crate) up: bool,
    /// Whether this is a temporary IPv6 privacy address, which the kernel rotates regularly.
    pub(crate) is_temporary: bool,
    /// Whether the interface is point-to-point, like those of WireGuard and OpenVPN.
    pub(crate) is_tunnel: bool,
}

/// Network configuration of a host, as far as it matters for the choice of addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    /// All addresses, in the kernel's order.
    pub(crate) addrs: Vec<InterfaceAddr>,
    /// Names of all interfaces, including those without addresses.
    pub(crate) interfaces: Vec<String>,
    /// Interfaces of the default routes, in order of preference.
    pub(crate) default_routes: Vec<String>,
}

impl Host {
    /// Reads the network configuration of the host that this process runs on.
    pub(crate) fn detect() -> io::Result<Host> {
        // Exclude floating (virtual) IP addresses. They fail over to other hosts, so the agent must not advertise one
        // as its own.
        let all = Netlink::open().and_then(|mut netlink| netlink.addresses()).unwrap_or_default();
        let is_floating = |ip| all.iter().any(|address| address.is_floating && address.network.ip == ip);
        let is_temporary = |ip| all.iter().any(|address| address.is_temporary && address.network.ip == ip);
        let addrs: Vec<InterfaceAddr> = if_addrs::get_if_addrs()?
            .into_iter()
            .filter(|i| !is_floating(i.ip()))
            .map(|i| InterfaceAddr {
                ip: i.ip().to_canonical(),
                up: i.is_oper_up(),
                is_temporary: is_temporary(i.ip()),
                is_tunnel: i.is_p2p(),
                interface: i.name,
            })
            .collect();
        // These files in `/sys` and `/proc` exist only on Linux. Elsewhere, both lists stay empty. The address is then
        // chosen without regard to default routes, and an interface that has no address appears not to exist.
        let interfaces = std::fs::read_dir("/sys/class/net")
            .map(|entries| entries.flatten().map(|e| e.file_name().to_string_lossy().into_owned()).collect())
            .unwrap_or_default();
        let routes_v4 = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
        let routes_v6 = std::fs::read_to_string("/proc/net/ipv6_route").unwrap_or_default();
        let default_routes = parse_default_routes(&routes_v4, &routes_v6);
        Ok(Host { addrs, interfaces, default_routes })
    }
}

/// Returns the interfaces of the default routes in the kernel's routing tables: first IPv4, then IPv6, each by
/// ascending metric.
fn parse_default_routes(v4: &str, v6: &str) -> Vec<String> {
    const UP: u32 = 1;
    const REJECT: u32 = 0x200;
    let row_v4 = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let &[name, to, _, flags, _, _, metric, mask, ..] = columns.as_slice() else { return None };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        let default = to == "00000000" && mask == "00000000" && flags & UP != 0 && flags & REJECT == 0;
        default.then_some((metric.parse::<u32>().ok()?, name.to_string()))
    };
    let row_v6 = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let &[to, length, _, _, _, metric, _, _, flags, name] = columns.as_slice() else { return None };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        let any = length == "00" && to.bytes().all(|b| b == b'0');
        let default = any && name != "lo" && flags & UP != 0 && flags & REJECT == 0;
        default.then_some((u32::from_str_radix(metric, 16).ok()?, name.to_string()))
    };
    let mut found_v4: Vec<_> = v4.lines().filter_map(row_v4).collect();
    let mut found_v6: Vec<_> = v6.lines().filter_map(row_v6).collect();
    compact::sort(&mut found_v4);
    compact::sort(&mut found_v6);
    let mut names = Vec::new();
    for (_, name) in found_v4.into_iter().chain(found_v6) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routes_are_parsed_and_sorted_by_metric() {
        let v4 = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                  wlan0\t00000000\t010200C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                  eth0\t00000000\t010200C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                  eth1\t000200C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
                  tun0\t00000000\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0\n";
        let zeros = "0".repeat(32);
        let v6 = format!(
            "{zeros} 00 {zeros} 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003 eth2\n\
             {zeros} 00 {zeros} 00 {zeros} ffffffff 00000001 00000000 00200200 lo\n\
             fd{} 40 {zeros} 00 {zeros} 00000100 00000001 00000000 00000001 eth3\n",
            "0".repeat(30)
        );
        assert_eq!(parse_default_routes(v4, &v6), ["eth0", "wlan0", "eth2"]);
        assert_eq!(parse_default_routes("", "rubbish\n"), Vec::<String>::new());
    }
}
