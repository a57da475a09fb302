//! Builds and parses the packets that election candidates use to probe a floating address: ARP requests and replies
//! (RFC 826) for IPv4, and neighbour solicitations and advertisements (RFC 4861) for IPv6.

use crate::model::HardwareAddress;
use crate::system::netlink::read_at;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Marker that distinguishes the requests of candidates from those of other hosts. It is sent as the padding of an ARP
/// request and as the nonce of a neighbour solicitation, where receivers ignore it.
const MARK: [u8; 6] = *b"serf\0\x01";

/// Start of an ARP packet: Ethernet, IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
pub(super) const ARP_PROTOCOL: [u8; 2] = [8, 6];
const ARP_REQUEST: [u8; 2] = [0, 1];
const ARP_REPLY: [u8; 2] = [0, 2];

const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Flag of an advertisement that answers a solicitation.
const SOLICITED: u8 = 0x40;
// Option types of neighbour discovery.
const SOURCE_HARDWARE: u8 = 1;
const TARGET_HARDWARE: u8 = 2;
const NONCE: u8 = 14;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketKind {
    /// A candidate's ARP request or neighbour solicitation for the address.
    Request,
    /// An ARP reply or neighbour advertisement from a host that has the address.
    Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) kind: PacketKind,
    pub(super) address: IpAddr,
    pub(super) sender: HardwareAddress,
}

/// Builds the Ethernet frame of an ARP request for `target`.
pub(super) fn build_arp_request(
    target: Ipv4Addr,
    source: Ipv4Addr,
    HardwareAddress(own): HardwareAddress,
) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &own, &ARP_PROTOCOL].concat();
    [&ethernet[..], &ARP_HEADER, &ARP_REQUEST, &own, &source.octets(), &[0; 6], &target.octets(), &MARK]
        .concat()
}

/// Parses an ARP packet without its Ethernet header.
pub(super) fn parse_arp(bytes: &[u8]) -> Option<Packet> {
    read_at(bytes, 0).filter(|header| *header == ARP_HEADER)?;
    let sender = HardwareAddress(read_at(bytes, 8)?);
    let address_at = |offset| read_at::<4>(bytes, offset).map(IpAddr::from);
    match read_at(bytes, 6)? {
        ARP_REQUEST if read_at(bytes, 28) == Some(MARK) => {
            Some(Packet { kind: PacketKind::Request, address: address_at(24)?, sender })
        }
        ARP_REPLY => Some(Packet { kind: PacketKind::Reply, address: address_at(14)?, sender }),
        _ => None,
    }
}

/// Returns the multicast group to which the solicitations for an address go.
pub(super) fn solicited_node_group(target: Ipv6Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(
        Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits() | target.to_bits() & 0xff_ffff,
    )
}

/// Builds the ICMPv6 neighbour solicitation for `target`. The kernel fills in the checksum.
pub(super) fn build_solicitation(target: Ipv6Addr, HardwareAddress(own): HardwareAddress) -> Vec<u8> {
    let header = [SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    [&header[..], &target.octets(), &[SOURCE_HARDWARE, 1], &own, &[NONCE, 1], &MARK].concat()
}

/// Parses an ICMPv6 message.
pub(super) fn parse_discovery(bytes: &[u8]) -> Option<Packet> {
    let [message_type, _, _, _, flags] = read_at(bytes, 0)?;
    let address = IpAddr::from(read_at::<16>(bytes, 8)?);
    let option = |wanted| find_option(bytes.get(24..)?, wanted);
    match message_type {
        SOLICITATION if option(NONCE) == Some(MARK) => Some(Packet {
            kind: PacketKind::Request,
            address,
            sender: HardwareAddress(option(SOURCE_HARDWARE)?),
        }),
        ADVERTISEMENT if flags & SOLICITED != 0 => Some(Packet {
            kind: PacketKind::Reply,
            address,
            sender: HardwareAddress(option(TARGET_HARDWARE)?),
        }),
        _ => None,
    }
}

/// Returns the first six bytes of the value of the neighbour discovery option with the type `wanted`.
fn find_option(mut options: &[u8], wanted: u8) -> Option<[u8; 6]> {
    loop {
        let [option_type, words] = read_at(options, 0).filter(|[_, words]| *words > 0)?;
        if option_type == wanted {
            return read_at(options, 2);
        }
        options = options.get(usize::from(words) * 8..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_questions_with_the_mark_come_from_candidates() {
        let sender = HardwareAddress([2, 0, 0, 0, 0, 7]);
        let ipv4 = Ipv4Addr::new(10, 0, 0, 100);
        let ipv6 = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
        let check = |parse: fn(&[u8]) -> Option<Packet>, bytes: &[u8], address| {
            assert_eq!(parse(bytes), Some(Packet { kind: PacketKind::Request, address, sender }));
            assert!((0..bytes.len()).all(|length| parse(&bytes[..length]).is_none()));
        };
        check(parse_arp, &build_arp_request(ipv4, Ipv4Addr::new(10, 0, 0, 1), sender)[14..], ipv4.into());
        let mut solicitation = build_solicitation(ipv6, sender);
        check(parse_discovery, &solicitation, ipv6.into());
        // An option of length zero must not cause an endless loop.
        solicitation[25] = 0;
        assert_eq!(parse_discovery(&solicitation), None);
    }
}
