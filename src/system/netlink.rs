//! Reads and changes the addresses of this host's network interfaces (rtnetlink(7)). On systems other than Linux,
//! [`Netlink::open`] fails.
//!
//! No function blocks waiting for a reply, because the kernel queues the reply before the write of the request returns.

use crate::model::{HardwareAddress, Network};
use crate::tasks::floating::MAX_ADDRESS_LIFETIME;
use rustix::io::Errno;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

const NETLINK_ROUTE: u32 = 0;
// Types of messages.
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTM_GETLINK: u16 = 18;
const RTM_SETLINK: u16 = 19;
pub(super) const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
// Flags of messages.
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_REPLACE: u16 = 0x100;
const NLM_F_EXCL: u16 = 0x200;
const NLM_F_DUMP: u16 = 0x300;
const NLM_F_CREATE: u16 = 0x400;
// Attributes and flags of addresses.
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
pub(super) const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
const IFA_RT_PRIORITY: u16 = 9;
/// Flag of a temporary IPv6 address. For IPv4, the same bit marks a secondary address.
const IFA_F_TEMPORARY: u8 = 0x1;
const IFA_F_NODAD: u32 = 0x2;
pub(super) const IFA_F_DEPRECATED: u8 = 0x20;
pub(super) const IFA_F_PERMANENT: u8 = 0x80;
const IFA_F_NOPREFIXROUTE: u32 = 0x200;
// Attributes, type and flag of interfaces.
const IFLA_ADDRESS: u16 = 1;
const IFLA_EXT_MASK: u16 = 29;
const RTEXT_FILTER_SKIP_STATS: u32 = 0x8;
/// Path of nested netlink attributes under which an interface's IPv4 sysctls are found: IFLA_AF_SPEC, then AF_INET,
/// then IFLA_INET_CONF.
const IPV4_SYSCTLS: [u16; 3] = [26, 2, 1];
const IPV4_DEVCONF_PROMOTE_SECONDARIES: u16 = 20;
const ARPHRD_ETHER: u16 = 1;
const IFF_NOARP: u32 = 0x80;
// Type, origins and attributes of routes.
const RTN_UNICAST: u8 = 1;
const RTPROT_KERNEL: u8 = 2;
const RTPROT_STATIC: u8 = 4;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;
/// Flag of an interface that is up and has a link.
const IFF_LOWER_UP: u32 = 0x1_0000;

pub(super) const HEADER_LEN: usize = 16;
/// Maximum size of a datagram from the kernel, in bytes.
const MAX_REPLY_LEN: usize = 32 * 1024;
/// Metric of added routes. It is high, so that the administrator's routes take precedence.
const ROUTE_METRIC: u32 = 4096;

/// Address of a network interface.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InterfaceAddress {
    /// Index of the interface.
    pub(crate) interface: u32,
    pub(crate) network: Network,
    /// Whether the address looks like a floating (virtual) IP added by [`Netlink::add_floating`]. Such addresses are
    /// marked as deprecated and have a finite lifetime. An old DHCP lease has both properties too. An IPv4 address with
    /// a prefix shorter than /32 therefore only qualifies if it expires within [`MAX_ADDRESS_LIFETIME`].
    pub(crate) is_floating: bool,
    /// Whether the lifetime of the address has ended, although the kernel has not removed the address yet.
    pub(crate) has_expired: bool,
    /// Whether this is an IPv6 address that the kernel replaces regularly, for privacy (RFC 8981).
    pub(crate) is_temporary: bool,
}

#[derive(Debug)]
pub(crate) struct Netlink {
    socket: OwnedFd,
    sequence: u32,
    /// Reusable buffer for replies. Allocating a buffer per request could block under memory pressure, and delay the
    /// renewal of a floating IP address.
    buffer: Vec<u8>,
}

impl Netlink {
    pub(crate) fn open() -> io::Result<Netlink> {
        Netlink::open_protocol(NETLINK_ROUTE)
    }

    #[cfg(target_os = "linux")]
    pub(super) fn open_protocol(protocol: u32) -> io::Result<Netlink> {
        use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, socket_with};
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = std::num::NonZero::new(protocol);
        let socket =
            socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol.map(Protocol::from_raw))?;
        Ok(Netlink { socket, sequence: 0, buffer: vec![0; MAX_REPLY_LEN] })
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn open_protocol(_: u32) -> io::Result<Netlink> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Requests a single object, and passes it to `handle`.
    pub(super) fn get(&mut self, kind: u16, body: &[u8], handle: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        self.request(kind, NLM_F_ACK, body, handle)
    }

    /// Requests all objects of a kind, and passes each of them to `handle`.
    pub(super) fn dump(&mut self, kind: u16, body: &[u8], handle: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        self.request(kind, NLM_F_DUMP, body, handle)
    }

    pub(crate) fn addresses(&mut self) -> io::Result<Vec<InterfaceAddress>> {
        let mut addresses = Vec::new();
        self.dump(RTM_GETADDR, &[0; 8], &mut |body| addresses.extend(parse_address(body)))?;
        Ok(addresses)
    }

    /// Returns whether an interface exists, is up and has a link.
    pub(crate) fn has_link(&mut self, interface: u32) -> io::Result<bool> {
        let mut flags = 0;
        let mut read_flags = |body: &[u8]| flags = read_at(body, 8).map_or(0, u32::from_ne_bytes);
        match self.get(RTM_GETLINK, &link_request(interface), &mut read_flags) {
            // Treat a deleted interface as having no link. A caller may still know the interface, because the kernel
            // deletes it before reporting that its addresses are gone.
            Err(why) if why.raw_os_error() == Some(nix::libc::ENODEV) => Ok(false),
            result => result.map(|()| flags & IFF_LOWER_UP != 0),
        }
    }

    /// Returns the hardware address of an interface, or `None` unless it uses Ethernet with ARP.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has floating addresses"))]
    pub(crate) fn ethernet_address(&mut self, interface: u32) -> io::Result<Option<HardwareAddress>> {
        let mut found = None;
        self.get(RTM_GETLINK, &link_request(interface), &mut |body| found = parse_ethernet_address(body))?;
        Ok(found)
    }

    /// Returns the interface through which the kernel sends packets to an address, or `None` if that is an address of
    /// this host or a broadcast address.
    pub(crate) fn unicast_interface(&mut self, ip: IpAddr) -> io::Result<Option<u32>> {
        let mut found = None;
        let mut request = [[family(ip), Network::single(ip).prefix_len, 0, 0], [0; 4], [0; 4]].concat();
        push_attribute(&mut request, RTA_DST, &octets(ip));
        self.get(RTM_GETROUTE, &request, &mut |body| {
            let attributes = body.get(12..).filter(|_| body.get(7) == Some(&RTN_UNICAST));
            found =
                attributes.and_then(|it| read_at(find_attribute(it, RTA_OIF)?, 0)).map(u32::from_ne_bytes);
        })?;
        Ok(found)
    }

    /// Returns the index of the interface with this name, if there is one.
    #[cfg(target_os = "linux")]
    pub(crate) fn interface_index(&self, name: &str) -> Option<u32> {
        rustix::net::netdevice::name_to_index(&self.socket, name).ok()
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn interface_index(&self, _: &str) -> Option<u32> {
        None
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn interface_name(&self, index: u32) -> Option<String> {
        rustix::net::netdevice::index_to_name(&self.socket, index).ok()
    }

    /// Returns whether this process has permission to change addresses. Tests this by removing an address from a
    /// nonexistent interface, which works because the kernel checks permissions before it looks up the interface.
    pub(crate) fn may_change_addresses(&mut self) -> bool {
        let tried = self.remove(0, Network::single([0; 4].into()));
        !tried.is_err_and(|why| why.kind() == io::ErrorKind::PermissionDenied)
    }

    /// Adds or renews a floating (virtual) IP address that expires after `seconds`.
    ///
    /// The address is marked as deprecated, so that the kernel avoids it as a source address. A /32 or /128 address
    /// ([`Network::single`]) therefore affects no other address or route.
    ///
    /// An IPv4 address with a shorter prefix gets a subnet route, and does become the source address for that subnet.
    /// Call [`Netlink::enable_promote_secondaries`] before adding such an address.
    pub(crate) fn add_floating(&mut self, interface: u32, address: Network, seconds: u32) -> io::Result<()> {
        let mut request = address_request(interface, address);
        if !address.is_single() {
            push_attribute(&mut request, IFA_RT_PRIORITY, &ROUTE_METRIC.to_ne_bytes());
        }
        push_attribute(&mut request, IFA_CACHEINFO, [0, seconds, 0, 0].map(u32::to_ne_bytes).as_flattened());
        // Duplicate address detection would make an IPv6 address unusable for a second.
        let flags = if address.ip.is_ipv6() { IFA_F_NODAD | IFA_F_NOPREFIXROUTE } else { 0 };
        push_attribute(&mut request, IFA_FLAGS, &flags.to_ne_bytes());
        self.request(RTM_NEWADDR, NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE, &request, &mut |_| ())
    }

    /// Turns on the sysctl `promote_secondaries` of an interface. Returns whether it was off.
    ///
    /// If the sysctl is off and the primary IPv4 address of a subnet is removed or expires, the kernel also deletes all
    /// secondary addresses in that subnet. The sysctl is set through netlink, because writing to `/proc/sys` requires
    /// root.
    pub(crate) fn enable_promote_secondaries(&mut self, interface: u32) -> io::Result<bool> {
        let link = [0, interface, 0, 0].map(u32::to_ne_bytes).concat();
        let mut value = None;
        self.get(RTM_GETLINK, &link, &mut |body| value = parse_promote_secondaries(body))?;
        // Skip the write if the sysctl is already on, because even a write of the same value wakes all programs that
        // watch the interfaces.
        if value.is_some_and(|value| value != 0) {
            return Ok(false);
        }
        let mut nested = 1u32.to_ne_bytes().to_vec();
        for kind in [IPV4_DEVCONF_PROMOTE_SECONDARIES].into_iter().chain(IPV4_SYSCTLS.into_iter().rev()) {
            let value = std::mem::take(&mut nested);
            push_attribute(&mut nested, kind, &value);
        }
        self.request(RTM_SETLINK, NLM_F_ACK, &[link, nested].concat(), &mut |_| ()).map(|()| true)
    }

    /// Removes an address. It is no error if the address has just expired.
    pub(crate) fn remove(&mut self, interface: u32, address: Network) -> io::Result<()> {
        let removed = self.request(RTM_DELADDR, NLM_F_ACK, &address_request(interface, address), &mut |_| ());
        ignore(io::ErrorKind::AddrNotAvailable, removed).map(drop)
    }

    /// Adds an on-link route to `network` through an interface, unless the route exists. Returns whether the route is
    /// new.
    pub(crate) fn add_route(&mut self, interface: u32, network: Network) -> io::Result<bool> {
        let request = route_request(interface, network, RTPROT_STATIC);
        let added = self.request(RTM_NEWROUTE, NLM_F_ACK | NLM_F_CREATE, &request, &mut |_| ());
        ignore(io::ErrorKind::AlreadyExists, added)
    }

    /// Re-adds the subnet route of a floating IP address. Returns whether the route was missing. The route is tagged
    /// `RTPROT_KERNEL` like the original, so that the kernel deletes it when the address is removed.
    pub(crate) fn restore_prefix_route(&mut self, interface: u32, address: Network) -> io::Result<bool> {
        let mut request = route_request(interface, address, RTPROT_KERNEL);
        push_attribute(&mut request, RTA_PREFSRC, &octets(address.ip));
        let added = self.request(RTM_NEWROUTE, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, &request, &mut |_| ());
        ignore(io::ErrorKind::AlreadyExists, added)
    }

    /// Removes a route that [`Netlink::add_route`] added. Other routes to the same network are kept, because they have
    /// a different metric.
    pub(crate) fn remove_route(&mut self, interface: u32, network: Network) -> io::Result<()> {
        self.request(RTM_DELROUTE, NLM_F_ACK, &route_request(interface, network, RTPROT_STATIC), &mut |_| ())
    }

    /// Sends a request, and passes the body of each reply to `handle`.
    fn request(
        &mut self,
        kind: u16,
        flags: u16,
        body: &[u8],
        handle: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let length = ((HEADER_LEN + body.len()) as u32).to_ne_bytes();
        let sequence = self.sequence.to_ne_bytes();
        let flags = (NLM_F_REQUEST | flags).to_ne_bytes();
        let request = [&length[..], &kind.to_ne_bytes(), &flags, &sequence, &[0; 4], body].concat();
        rustix::io::write(&self.socket, &request)?;
        loop {
            let received = rustix::io::read(&self.socket, &mut self.buffer[..])?;
            let mut rest = self.buffer.get(..received).unwrap_or_default();
            while let Some(message) =
                read_at(rest, 0).and_then(|length| rest.get(..u32::from_ne_bytes(length) as usize))
                && let Some(body) = message.get(HEADER_LEN..)
            {
                rest = rest.get(message.len().next_multiple_of(4)..).unwrap_or_default();
                match (read_at(message, 4).map(u16::from_ne_bytes), read_at(body, 0).map(i32::from_ne_bytes))
                {
                    // Skip messages with another sequence number. They are left over from an earlier request that
                    // failed.
                    _ if read_at(message, 8) != Some(sequence) => {}
                    (Some(NLMSG_ERROR | NLMSG_DONE), Some(code @ -4095..0)) => {
                        return Err(Errno::from_raw_os_error(-code).into());
                    }
                    (Some(NLMSG_ERROR | NLMSG_DONE), _) => return Ok(()),
                    _ => handle(body),
                }
            }
        }
    }
}

/// Builds a request for the state of an interface. The request excludes the statistics, because the kernel would have
/// to sum them over all CPUs.
fn link_request(interface: u32) -> Vec<u8> {
    let mut request = [0, interface, 0, 0].map(u32::to_ne_bytes).concat();
    push_attribute(&mut request, IFLA_EXT_MASK, &RTEXT_FILTER_SKIP_STATS.to_ne_bytes());
    request
}

/// Maps success to `Ok(true)` and an error of the given kind to `Ok(false)`. Other errors are returned unchanged.
fn ignore(kind: io::ErrorKind, result: io::Result<()>) -> io::Result<bool> {
    result.map(|()| true).or_else(|why| if why.kind() == kind { Ok(false) } else { Err(why) })
}

pub(crate) fn read_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Returns AF_INET or AF_INET6.
pub(super) fn family(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 2 } else { 10 }
}

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// Appends an attribute whose length is a multiple of four bytes.
fn push_attribute(request: &mut Vec<u8>, kind: u16, value: &[u8]) {
    request.extend_from_slice([4 + value.len() as u16, kind].map(u16::to_ne_bytes).as_flattened());
    request.extend_from_slice(value);
}

fn address_request(interface: u32, Network { ip, prefix_len }: Network) -> Vec<u8> {
    let mut request = [[family(ip), prefix_len, 0, 0], interface.to_ne_bytes()].concat();
    push_attribute(&mut request, IFA_LOCAL, &octets(ip));
    push_attribute(&mut request, IFA_ADDRESS, &octets(ip));
    request
}

fn route_request(interface: u32, network: Network, origin: u8) -> Vec<u8> {
    let main_table = 254;
    let link_scope = 253;
    let kind = [main_table, origin, link_scope, RTN_UNICAST];
    let mut request = [[family(network.ip), network.prefix_len, 0, 0], kind, [0; 4]].concat();
    push_attribute(&mut request, RTA_DST, &octets(network.first()));
    push_attribute(&mut request, RTA_OIF, &interface.to_ne_bytes());
    push_attribute(&mut request, RTA_PRIORITY, &ROUTE_METRIC.to_ne_bytes());
    request
}

fn parse_ethernet_address(body: &[u8]) -> Option<HardwareAddress> {
    let link_type = u16::from_ne_bytes(read_at(body, 2)?);
    let flags = u32::from_ne_bytes(read_at(body, 8)?);
    let attributes = body.get(16..).filter(|_| link_type == ARPHRD_ETHER && flags & IFF_NOARP == 0)?;
    read_at(find_attribute(attributes, IFLA_ADDRESS)?, 0).map(HardwareAddress)
}

fn parse_promote_secondaries(body: &[u8]) -> Option<u32> {
    // In a reply, the sysctls are an array of 32-bit values. Sysctl ids start at 1, so the index is the id minus 1.
    let sysctls = IPV4_SYSCTLS.into_iter().try_fold(body.get(16..)?, find_attribute)?;
    read_at(sysctls, 4 * usize::from(IPV4_DEVCONF_PROMOTE_SECONDARIES - 1)).map(u32::from_ne_bytes)
}

/// Returns the value of an attribute.
fn find_attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(read_at(attributes, 0)?));
        if u16::from_ne_bytes(read_at(attributes, 2)?) == kind {
            return attributes.get(4..length);
        }
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
}

fn parse_address(body: &[u8]) -> Option<InterfaceAddress> {
    let [_, prefix_len, flags, _] = read_at(body, 0)?;
    let attributes = body.get(8..)?;
    // Prefer IFA_LOCAL, because on a point-to-point interface, IFA_ADDRESS holds the address of the peer.
    let octets = find_attribute(attributes, IFA_LOCAL).or_else(|| find_attribute(attributes, IFA_ADDRESS))?;
    let ip = read_at::<16>(octets, 0).map(IpAddr::from).or(read_at::<4>(octets, 0).map(IpAddr::from))?;
    let valid_seconds =
        find_attribute(attributes, IFA_CACHEINFO).and_then(|times| read_at(times, 4)).map(u32::from_ne_bytes);
    let has_expired = valid_seconds == Some(0);
    let expires_soon =
        valid_seconds.is_some_and(|seconds| u64::from(seconds) <= MAX_ADDRESS_LIFETIME.as_secs());
    let network = Network { ip, prefix_len };
    let is_floating = flags & (IFA_F_DEPRECATED | IFA_F_PERMANENT) == IFA_F_DEPRECATED
        && (network.is_single() || ip.is_ipv4() && expires_soon);
    let interface = u32::from_ne_bytes(read_at(body, 4)?);
    let is_temporary = network.ip.is_ipv6() && flags & IFA_F_TEMPORARY != 0;
    Some(InterfaceAddress { interface, network, is_floating, has_expired, is_temporary })
}
