//! Checks whether a floating address is in use, by sending ARP requests (IPv4) or neighbour solicitations (IPv6). This
//! module receives the replies, and also the requests that other election candidates send. `tasks/floating/requests.rs`
//! evaluates both.
//!
//! The sockets are not registered with the poll, so unrelated traffic never wakes the thread. In a busy network, that
//! traffic can fill a socket's buffer and leave no room for a reply. The sockets are therefore emptied before each
//! request.

use super::address_list::Listing;
use super::announcer::Announcer;
use super::frames::{self, Packet, PacketKind};
use super::placement::{Placement, find_misplaced_address, place_addresses, shares_subnet};
use crate::election::ArpAbility;
use crate::model::HardwareAddress;
use crate::system::netlink::Netlink;
use crate::tasks::floating::{AddressConfig, ArpResult, ArpSender, ArpStep, ArpTask, Arrivals};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrIn6, SockaddrStorage, recvmsg, sendto, setsockopt, sockopt,
};
use rustix::io::Errno;
use rustix::net::sockopt::{set_ipv6_add_membership, set_ipv6_drop_membership};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, ipproto, socket_with};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::num::NonZero;
use std::os::fd::{AsRawFd, OwnedFd};

/// Maximum number of packets that are read from a socket in one step.
const MAX_READS: usize = 1024;
/// Maximum number of received packets that are buffered until an election collects them. Beyond this limit, the oldest
/// packets are dropped.
const MAX_ARRIVED: usize = 256;
/// Linux packet type (`sll_pkttype`) of a frame that is addressed to another host or another VLAN.
const PACKET_OTHERHOST: u8 = 3;
const FLAGS: SocketFlags = SocketFlags::CLOEXEC.union(SocketFlags::NONBLOCK);

#[derive(Default)]
pub(super) struct ArpRequester {
    /// Socket that receives ARP packets.
    arp: Option<OwnedFd>,
    icmpv6: Option<OwnedFd>,
    /// Addresses for which this host has sent requests, each with the index of its interface.
    watched: Vec<(u32, IpAddr)>,
    /// Received packets that no election has collected yet, each with the index of its interface.
    arrived: Vec<(u32, Packet)>,
}

impl ArpRequester {
    pub(super) fn execute(
        &mut self,
        ArpTask { config, address, step, .. }: &ArpTask,
        Listing { addresses: all, listed }: &Listing,
        netlink: &mut Netlink,
        announcer: &mut Announcer,
    ) -> io::Result<ArpResult> {
        let Ok(placements) = place_addresses(config, all, netlink) else { return Ok(ArpResult::Failed) };
        let Some(interface) = placements.iter().find(|it| it.address == *address).map(|it| it.interface)
        else {
            return Ok(ArpResult::Failed);
        };
        let ArpStep::Request { rejoins } = *step else {
            return Ok(ArpResult::Collected(self.collect(config, address.ip, interface)));
        };
        if all.iter().any(|own| own.is_floating && own.network.ip == address.ip) {
            // This host holds the address, so any of its own interfaces may answer the request. Refresh the list of
            // local hardware addresses, so that such a reply is not mistaken for another host's. If the refresh fails,
            // send the request anyway.
            let _ = announcer.read_links(*listed);
        }
        let hardware = netlink.ethernet_address(interface)?;
        // Listen for all floating addresses on this interface, because the other candidates may probe any of them.
        for placement in placements.iter().filter(|it| it.interface == interface && hardware.is_some()) {
            self.listen(placement, rejoins)?;
        }
        self.expect_reply(interface, address.ip);
        let mut near = all
            .iter()
            .filter(|own| own.interface == interface && !own.is_floating && shares_subnet(own, address));
        let ability = match (hardware, address.ip, near.next().map(|own| own.network.ip)) {
            (None, ..) => ArpAbility::NoArp,
            (Some(hardware), IpAddr::V4(target), Some(IpAddr::V4(source))) => {
                // A send error is ignored, and has the same effect as a lost packet.
                let _ = announcer.send_frame(interface, &frames::build_arp_request(target, source, hardware));
                ArpAbility::Possible
            }
            (Some(_), IpAddr::V4(_), _) if config.own_interface(address.ip).is_some() => ArpAbility::Waived,
            (Some(_), IpAddr::V4(_), _) => ArpAbility::NoSource,
            (Some(hardware), IpAddr::V6(target), _) => {
                solicit(self.icmpv6.as_ref().ok_or(io::ErrorKind::NotConnected)?, target, interface, hardware)
            }
        };
        Ok(ArpResult::Requested(ArpSender {
            ability,
            hardware: hardware.unwrap_or_default(),
            own_hardware: announcer.hardware_addresses().chain(hardware).collect(),
            interfaces: placements.iter().map(|placement| placement.interface).collect(),
            misplaced: find_misplaced_address(config, &placements, all, netlink),
        }))
    }

    /// Opens the socket for the address family, and for IPv6 joins the multicast group, so that requests and replies
    /// for the address are received.
    fn listen(&mut self, Placement { address, interface, .. }: &Placement, rejoins: bool) -> io::Result<()> {
        let IpAddr::V6(ip) = address.ip else {
            self.arp = Some(self.arp.take().map_or_else(open_arp_socket, Ok)?);
            return Ok(());
        };
        let socket = self.icmpv6.take().map_or_else(open_icmpv6_socket, Ok)?;
        let socket = &*self.icmpv6.insert(socket);
        let group = frames::solicited_node_group(ip);
        if rejoins {
            // This fails only if the socket is not in the group.
            let _ = set_ipv6_drop_membership(socket, &group, *interface);
        }
        match set_ipv6_add_membership(socket, &group, *interface) {
            Ok(()) | Err(Errno::ADDRINUSE) => Ok(()),
            Err(why) => Err(why.into()),
        }
    }

    /// Starts collecting the replies for an address, and discards the replies to earlier requests.
    fn expect_reply(&mut self, interface: u32, address: IpAddr) {
        if !self.watched.contains(&(interface, address)) {
            self.watched.push((interface, address));
        }
        self.receive();
        self.arrived.retain(|(at, packet)| {
            (*at, packet.address, packet.kind) != (interface, address, PacketKind::Reply)
        });
    }

    /// Returns the hosts that have replied to the last request for `address`, and the candidates that have sent a
    /// request for any address in `config`. Only packets that arrived at `interface` count.
    fn collect(&mut self, config: &AddressConfig, address: IpAddr, interface: u32) -> Arrivals {
        self.receive();
        let mut arrivals = Arrivals::default();
        self.arrived.retain(|(at, packet)| {
            if *at != interface || config.addresses.iter().all(|it| it.ip != packet.address) {
                return true;
            }
            match packet.kind {
                PacketKind::Request => arrivals.requesters.push(packet.sender),
                PacketKind::Reply if packet.address == address => arrivals.repliers.push(packet.sender),
                PacketKind::Reply => {}
            }
            false
        });
        arrivals
    }

    /// Reads the sockets, and stores the requests of other candidates and the replies for watched addresses in
    /// `arrived`.
    fn receive(&mut self) {
        for socket in self.arp.iter().chain(&self.icmpv6) {
            let packets =
                std::iter::repeat_with(|| read_packet(socket)).take(MAX_READS).map_while(Result::ok);
            for (interface, packet) in packets.flatten() {
                // Keep a reply only if this host has asked for that address. Keep every request: the parser passes on
                // only the requests of other election candidates, and those are rare.
                let matters =
                    packet.kind == PacketKind::Request || self.watched.contains(&(interface, packet.address));
                if matters && !self.arrived.contains(&(interface, packet)) {
                    self.arrived.push((interface, packet));
                }
            }
        }
        self.arrived.drain(..self.arrived.len().saturating_sub(MAX_ARRIVED));
    }
}

/// Reads a packet from the ARP or the ICMPv6 socket. Returns it with the index of its interface, or `None` if it is
/// neither a candidate's request nor a reply.
fn read_packet(socket: &OwnedFd) -> nix::Result<Option<(u32, Packet)>> {
    let mut buffer = [0; 128];
    let mut control = nix::cmsg_space!(nix::libc::in6_pktinfo);
    let mut slices = [IoSliceMut::new(&mut buffer)];
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut slices, Some(&mut control), MsgFlags::empty())?;
    let link = message.address.and_then(|from| from.as_link_addr().copied());
    let ipv6_interface = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(info.ipi6_ifindex),
        _ => None,
    });
    let length = message.bytes;
    let bytes = buffer.get(..length).unwrap_or_default();
    Ok(match link {
        Some(link) if link.pkttype() == PACKET_OTHERHOST => None,
        Some(link) => u32::try_from(link.ifindex()).ok().zip(frames::parse_arp(bytes)),
        None => ipv6_interface.zip(frames::parse_discovery(bytes)),
    })
}

fn open_arp_socket() -> io::Result<OwnedFd> {
    let protocol = NonZero::new(u16::from_ne_bytes(frames::ARP_PROTOCOL).into()).map(Protocol::from_raw);
    Ok(socket_with(AddressFamily::PACKET, SocketType::DGRAM, FLAGS, protocol)?)
}

fn open_icmpv6_socket() -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::INET6, SocketType::RAW, FLAGS, Some(ipproto::ICMPV6))?;
    // Receivers ignore a neighbour solicitation unless its hop limit is 255 (RFC 4861).
    setsockopt(&socket, sockopt::Ipv6MulticastHops, &255)?;
    setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    rustix::net::sockopt::set_ipv6_multicast_loop(&socket, false)?;
    Ok(socket)
}

fn solicit(socket: &OwnedFd, target: Ipv6Addr, interface: u32, hardware: HardwareAddress) -> ArpAbility {
    let group = frames::solicited_node_group(target);
    let to = SockaddrIn6::from(SocketAddrV6::new(group, 0, 0, interface));
    match sendto(socket.as_raw_fd(), &frames::build_solicitation(target, hardware), &to, MsgFlags::empty()) {
        Err(nix::Error::EADDRNOTAVAIL) => ArpAbility::NoSource,
        Ok(_) | Err(_) => ArpAbility::Possible,
    }
}
