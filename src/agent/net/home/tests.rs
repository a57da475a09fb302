use super::*;

const ETH: &str = "eth0=10.0.0.5";
const IPV6: &str = "eth0=fd00::5";
const DOCKER: &str = "docker0=172.17.0.1";
const VPN: &str = "tun0=10.8.0.2";
const WIFI: &str = "wlan0=10.0.0.7";
const GUEST_WIFI: &str = "wlan0=192.168.77.9";
const BACKUP: &str = "wwan0=10.64.0.2";
const BEHIND_NAT: &str = "usb0=192.168.8.2";
const UNREACHABLE: [&str; 2] = [GUEST_WIFI, BEHIND_NAT];

/// Test step: the network state of a host and the address that the agent must choose. The fields are a description, the
/// host's addresses, the interfaces with default routes, the source addresses for traffic to members, and the expected
/// address.
type Step<'a> = (&'a str, &'a [&'a str], &'a [&'a str], &'a [&'a str], Option<&'a str>);

/// Parses an address such as `eth0=10.0.0.5`. The interface `dead0` has no link.
fn addr(text: &str) -> InterfaceAddr {
    let (name, ip) = text.split_once('=').unwrap();
    InterfaceAddr {
        interface: name.into(),
        ip: ip.parse().unwrap(),
        up: name != "dead0",
        is_temporary: false,
        is_tunnel: name.starts_with("tun"),
    }
}

struct Agent {
    home: Home,
    current: InterfaceAddr,
    /// Whether pings arrive while the agent has an address other than those in `UNREACHABLE`.
    is_pinged: bool,
    sources: Vec<IpAddr>,
}

impl Agent {
    fn alone_at(text: &str) -> Agent {
        Agent { home: Home::new(addr(text)), current: addr(text), is_pinged: false, sources: Vec::new() }
    }

    fn reached_at(text: &str) -> Agent {
        let mut agent = Agent { is_pinged: true, sources: vec![addr(text).ip], ..Agent::alone_at(text) };
        agent.expect(&[text], &[], Some(text));
        agent
    }

    /// Gives the host these addresses and default routes, and checks the choice of the agent.
    #[track_caller]
    fn expect(&mut self, addrs: &[&str], routes: &[&str], expected: Option<&str>) {
        assert_eq!(self.choose(addrs, routes), expected.map(addr));
    }

    #[track_caller]
    fn follow(&mut self, steps: &[Step]) {
        for (what, addrs, routes, sources, expected) in steps {
            self.sources = sources.iter().map(|text| addr(text).ip).collect();
            assert_eq!(self.choose(addrs, routes), expected.map(addr), "{what}");
        }
    }

    fn choose(&mut self, addrs: &[&str], routes: &[&str]) -> Option<InterfaceAddr> {
        let addrs = addrs.iter().map(|text| addr(text)).collect();
        let default_routes = routes.iter().map(|name| name.to_string()).collect();
        let host = &Host { addrs, default_routes, ..Host::default() };
        let around = Surroundings { host, sources: &self.sources, wildcard: [0; 4].into(), interface: None };
        if self.is_pinged
            && !UNREACHABLE.map(addr).contains(&self.current)
            && host.addrs.contains(&self.current)
        {
            self.home.record_ping(&self.current, &around);
        }
        let chosen = self.home.choose(self.current.ip, &around);
        self.current = chosen.unwrap_or(&self.current).clone();
        chosen.cloned()
    }
}

#[test]
fn reached_agent_stays_beside_better_addresses() {
    Agent::reached_at(ETH).expect(&[ETH, DOCKER, "eth1=10.1.0.5"], &["eth1"], Some(ETH));
    Agent::reached_at(IPV6).expect(&[IPV6, ETH], &["eth0"], Some(IPV6));
}

#[test]
fn agent_waits_rather_than_take_a_container_bridge_a_dead_link_or_ipv6() {
    for mut agent in [Agent::reached_at(ETH), Agent::alone_at(ETH)] {
        agent.expect(&[DOCKER, IPV6, "dead0=10.1.0.5"], &["eth0", "dead0"], None);
        agent.expect(&[DOCKER, IPV6, ETH], &[], Some(ETH));
    }
}

#[test]
fn reached_agent_takes_an_address_that_leads_to_other_hosts_and_returns() {
    let lease = "eth0=10.0.0.6";
    let bridge = "br0=10.0.0.8";
    Agent::reached_at(ETH).follow(&[
        ("the cable is pulled", &[DOCKER, WIFI], &["wlan0"], &[WIFI], Some(WIFI)),
        ("a VPN takes all routes", &[WIFI, VPN], &["tun0"], &[VPN], Some(WIFI)),
        ("the cable gets a new lease", &[WIFI, lease], &["wlan0"], &[lease], Some(lease)),
        ("the old address is back", &[lease, ETH], &[], &[ETH], Some(ETH)),
        ("the cable becomes a part of a bridge", &[DOCKER, bridge], &[], &[bridge], Some(bridge)),
    ]);
}

#[test]
fn laptop_follows_its_members_through_wifi_a_cable_and_a_vpn() {
    let hotspot = "wlan0=10.42.0.1";
    let both: &[&str] = &["eth0", "wlan0"];
    Agent::reached_at(WIFI).follow(&[
        ("a cable is plugged in", &[WIFI, ETH], both, &[ETH], Some(WIFI)),
        ("the Wi-Fi is switched off", &[ETH], &["eth0"], &[ETH], Some(ETH)),
        ("the Wi-Fi joins a guest network", &[ETH, GUEST_WIFI], both, &[ETH], Some(ETH)),
        ("no member is listed", &[ETH, GUEST_WIFI], both, &[], Some(ETH)),
        ("the Wi-Fi becomes an access point", &[ETH, hotspot], &["eth0"], &[ETH], Some(ETH)),
        ("a VPN takes all routes", &[ETH, GUEST_WIFI, VPN], &["tun0"], &[VPN], Some(ETH)),
        ("the cable is pulled, and the Wi-Fi is off", &[], &[], &[], None),
        ("only the guest network is there", &[GUEST_WIFI], &["wlan0"], &[GUEST_WIFI], Some(GUEST_WIFI)),
        ("the cable is back", &[GUEST_WIFI, ETH], both, &[ETH], Some(ETH)),
        ("the Wi-Fi has its first address, but no route", &[WIFI, ETH], &["eth0"], &[ETH], Some(ETH)),
        ("the Wi-Fi gets its default route", &[WIFI, ETH], both, &[ETH], Some(WIFI)),
        ("the Wi-Fi changes its network beside the cable", &[GUEST_WIFI, ETH], both, &[ETH], Some(ETH)),
    ]);
}

#[test]
fn reached_agent_returns_from_a_backup_link_with_the_route_to_its_members() {
    for returned in [ETH, "eth0=10.0.0.6"] {
        Agent::reached_at(ETH).follow(&[
            ("the cable is pulled", &[BACKUP], &["wwan0"], &[BACKUP], Some(BACKUP)),
            ("DHCP adds the address", &[returned, BACKUP], &["wwan0"], &[BACKUP], Some(BACKUP)),
            ("DHCP adds the route", &[returned, BACKUP], &["eth0", "wwan0"], &[returned], Some(returned)),
        ]);
    }
}

#[test]
fn agent_returns_home_although_its_members_have_moved_to_the_backup_network() {
    Agent::reached_at(ETH).follow(&[
        ("all leases expire", &[BACKUP], &["wwan0"], &[BACKUP], Some(BACKUP)),
        ("the address is back", &[ETH, BACKUP], &["eth0", "wwan0"], &[BACKUP], Some(ETH)),
    ]);
}

#[test]
fn source_behind_nat_neither_takes_nor_keeps_the_agent() {
    let lease = "wlan0=10.0.0.8";
    let both: &[&str] = &["usb0", "wlan0"];
    Agent::reached_at(WIFI).follow(&[
        ("the Wi-Fi drops", &[BEHIND_NAT], &["usb0"], &[BEHIND_NAT], Some(BEHIND_NAT)),
        ("the Wi-Fi is back", &[BEHIND_NAT, WIFI], both, &[BEHIND_NAT], Some(WIFI)),
        ("the Wi-Fi alone gets a new lease", &[lease], &["wlan0"], &[lease], Some(lease)),
        ("the other link is back", &[BEHIND_NAT, lease], both, &[BEHIND_NAT], Some(lease)),
        ("the Wi-Fi drops again", &[BEHIND_NAT], &["usb0"], &[BEHIND_NAT], Some(BEHIND_NAT)),
        ("the new lease is back", &[BEHIND_NAT, lease], both, &[BEHIND_NAT], Some(lease)),
    ]);
}

#[test]
fn agent_does_not_return_to_an_uplink_at_which_it_was_never_reached() {
    let mut agent = Agent { is_pinged: true, ..Agent::alone_at(BEHIND_NAT) };
    agent.follow(&[
        ("the uplink has the default route", &[BEHIND_NAT, ETH], &["usb0"], &[ETH], Some(BEHIND_NAT)),
        ("the uplink is unplugged", &[ETH], &[], &[ETH], Some(ETH)),
        ("the uplink is plugged in again", &[BEHIND_NAT, ETH], &["usb0"], &[ETH], Some(ETH)),
        ("the members are behind a router", &[BEHIND_NAT, ETH], &["usb0"], &[BEHIND_NAT], Some(ETH)),
    ]);
}

#[test]
fn ping_for_the_previous_address_does_not_prove_the_current_one() {
    let other = "wlan0=192.168.1.9";
    Agent::reached_at(WIFI).follow(&[
        ("the Wi-Fi is switched off", &[ETH], &["eth0"], &[ETH], Some(ETH)),
        ("the Wi-Fi joins another network", &[ETH, other], &["eth0", "wlan0"], &[ETH], Some(ETH)),
        ("the cable drops", &[other], &["wlan0"], &[other], Some(other)),
        ("a ping arrives at the cable before its route", &[ETH, other], &["wlan0"], &[other], Some(other)),
        ("the route is back", &[ETH, other], &["eth0", "wlan0"], &[ETH], Some(ETH)),
    ]);
}

#[test]
fn tunnel_replaces_a_lost_address_only_if_no_other_one_is_a_source() {
    Agent::reached_at(ETH).follow(&[
        ("the cable is pulled", &[VPN, WIFI], &["tun0", "wlan0"], &[VPN, WIFI], Some(WIFI)),
        ("only a modem is left", &[VPN], &["tun0"], &[VPN], Some(VPN)),
        ("the cable is back", &[VPN, ETH], &["tun0", "eth0"], &[VPN], Some(ETH)),
    ]);
}

#[test]
fn agent_returns_to_a_tunnel_only_if_it_was_reached_there() {
    let reconnected = "tun0=10.8.0.6";
    let renamed = "tun1=10.8.0.2";
    Agent::reached_at(VPN).follow(&[
        ("the VPN ends", &[ETH], &["eth0"], &[ETH], Some(ETH)),
        ("the VPN leads to no member", &[ETH, VPN], &["tun0"], &[ETH], Some(ETH)),
        ("the VPN leads to the members", &[ETH, reconnected], &["tun0"], &[reconnected], Some(reconnected)),
        ("the VPN ends again", &[ETH], &["eth0"], &[ETH], Some(ETH)),
        ("the VPN returns under another name", &[ETH, renamed], &["eth0"], &[renamed], Some(renamed)),
    ]);

    let mut agent = Agent::alone_at(VPN);
    agent.expect(&[ETH, VPN], &["tun0"], Some(VPN));
    agent.expect(&[ETH], &["eth0"], Some(ETH));
    agent.is_pinged = true;
    agent.follow(&[("the VPN takes all routes again", &[ETH, VPN], &["tun0", "eth0"], &[VPN], Some(ETH))]);
}

#[test]
fn unreached_agent_moves_to_a_default_route_or_to_its_family() {
    let mut agent = Agent::alone_at(DOCKER);
    agent.expect(&[DOCKER, IPV6], &["eth0"], Some(DOCKER));
    agent.expect(&[DOCKER, IPV6, ETH], &["eth0"], Some(ETH));
    agent.expect(&[DOCKER, ETH], &[], Some(ETH));
    Agent::alone_at(IPV6).expect(&[IPV6, ETH], &[], Some(ETH));
}

#[test]
fn unreached_agent_stays_beside_docker_a_vpn_and_a_dead_link() {
    Agent::alone_at(IPV6).expect(&[IPV6, DOCKER], &["eth0"], Some(IPV6));
    Agent::alone_at(ETH).expect(&[ETH, VPN], &["tun0"], Some(ETH));
    Agent::alone_at(ETH).expect(&[ETH, "dead0=10.1.0.5"], &["dead0"], Some(ETH));
}

#[test]
fn unreached_agent_returns_from_a_backup_link() {
    let mut agent = Agent::alone_at(ETH);
    agent.expect(&[ETH, BACKUP], &["eth0", "wwan0"], Some(ETH));
    agent.expect(&[BACKUP], &["wwan0"], Some(BACKUP));
    agent.expect(&[ETH, BACKUP], &["eth0", "wwan0"], Some(ETH));
}

#[test]
fn ping_for_the_address_from_before_a_reboot_does_not_prove_the_bridge() {
    let mut agent = Agent { is_pinged: true, sources: vec![addr(ETH).ip], ..Agent::alone_at(DOCKER) };
    agent.expect(&[DOCKER, ETH], &[], Some(DOCKER));
    agent.expect(&[DOCKER, ETH], &["eth0"], Some(ETH));
}
