//! Tells the other hosts on a link that an address is now on this host: by gratuitous ARP for IPv4 (RFC 5227), and by an
//! unsolicited neighbour advertisement for IPv6 (RFC 4861). Otherwise they would keep sending to the previous holder.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::OwnedFd;

type HardwareAddress = [u8; 6];

/// Packet socket that receives nothing. It stays open, because closing one takes the kernel many milliseconds.
#[derive(Debug)]
pub(super) struct Announcer(OwnedFd);

#[cfg(target_os = "linux")]
impl Announcer {
    pub(super) fn open() -> io::Result<Announcer> {
        use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(Announcer(socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?))
    }

    /// Returns the index of the interface with this name, if there is one.
    pub(super) fn interface_index(&self, name: &str) -> Option<u32> {
        rustix::net::netdevice::name_to_index(&self.0, name).ok()
    }

    /// Announces addresses, each on the interface with the given index. Links without Ethernet addresses, such as
    /// tunnels, need no announcement.
    pub(super) fn announce(&self, addresses: &[(u32, IpAddr)]) -> io::Result<()> {
        use nix::sys::socket::{MsgFlags, sendto};
        use std::os::fd::AsRawFd;
        // This list is the only source of a socket address for a link that needs no unsafe code.
        for entry in nix::ifaddrs::getifaddrs()? {
            let link = entry.address.as_ref().and_then(|address| address.as_link_addr());
            let Some(link) = link.filter(|link| link.hatype() == nix::libc::ARPHRD_ETHER) else { continue };
            for (_, ip) in addresses.iter().filter(|(interface, _)| *interface as usize == link.ifindex()) {
                sendto(
                    self.0.as_raw_fd(),
                    &build_frame(*ip, link.addr().unwrap_or_default()),
                    link,
                    MsgFlags::empty(),
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
impl Announcer {
    pub(super) fn open() -> io::Result<Announcer> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn interface_index(&self, _: &str) -> Option<u32> {
        None
    }

    pub(super) fn announce(&self, _: &[(u32, IpAddr)]) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the Ethernet frame that announces an address.
fn build_frame(ip: IpAddr, own: HardwareAddress) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => {
            // The type of the frame, then: Ethernet, IPv4, the lengths of their addresses, and "request".
            const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
            [&[0xff; 6][..], &own, &ARP_REQUEST, &own, &ip.octets(), &[0; 6], &ip.octets()].concat()
        }
        IpAddr::V6(ip) => {
            const ALL_NODES: [u8; 16] = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1).octets();
            const LENGTH: u8 = 32;
            const ICMP: u8 = 58;
            // The type of the frame, then the IPv6 header without its addresses.
            const HEADER: [u8; 10] = [0x86, 0xdd, 0x60, 0, 0, 0, 0, LENGTH, ICMP, 255];
            // An advertisement with the flag "override", and the option "target link-layer address".
            let packet = |checksum: [u8; 2]| {
                [
                    &ip.octets()[..],
                    &ALL_NODES,
                    &[136, 0],
                    &checksum,
                    &[0x20, 0, 0, 0],
                    &ip.octets(),
                    &[2, 1],
                    &own,
                ]
                .concat()
            };
            // The checksum covers the addresses, the length and the protocol.
            let words = packet([0; 2]);
            let words =
                words.chunks(2).map(|word| word.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)));
            let checksum = 0xffff - (words.sum::<u32>() + u32::from(LENGTH + ICMP)) % 0xffff;
            [&[0x33, 0x33, 0, 0, 0, 1][..], &own, &HEADER, &packet((checksum as u16).to_be_bytes())].concat()
        }
    }
}
