//! Announces to the other hosts on a link that an address has moved to this host, so that they stop sending to the
//! previous holder. IPv4 uses gratuitous ARP (RFC 5227), and IPv6 an unsolicited neighbour advertisement (RFC 4861).

#[cfg(target_os = "linux")]
use crate::model::HardwareAddress;
use crate::model::Moment;
use std::io;
use std::net::IpAddr;

/// Send-only packet socket for announcements. It is kept open, because closing a packet socket takes the kernel many
/// milliseconds.
#[derive(Debug)]
pub(super) struct Announcer {
    #[cfg(target_os = "linux")]
    socket: std::os::fd::OwnedFd,
    /// Link-layer socket addresses of the interfaces. Reading them needs a file descriptor, so they are cached. This
    /// keeps announcements working if the process runs out of descriptors.
    #[cfg(target_os = "linux")]
    links: Vec<nix::sys::socket::LinkAddr>,
    /// Value of `Listing::listed` when `links` was last read. That value changes whenever an interface changes, so a
    /// different value means that `links` is stale.
    #[cfg(target_os = "linux")]
    links_read: Option<Moment>,
    /// Interfaces for which `links` has been read.
    #[cfg(target_os = "linux")]
    prepared: Vec<u32>,
    /// Interfaces in `prepared` on which this host forwards IPv6 packets, and therefore announces itself as a router.
    #[cfg(target_os = "linux")]
    routing: Vec<u32>,
}

#[cfg(target_os = "linux")]
impl Announcer {
    pub(super) fn open() -> io::Result<Announcer> {
        use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(Announcer {
            socket: socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?,
            links: Vec::new(),
            links_read: None,
            prepared: Vec::new(),
            routing: Vec::new(),
        })
    }

    /// Reads the hardware address and the IPv6 forwarding setting of an interface, unless they are already cached.
    pub(super) fn prepare(&mut self, interface: u32, listed: Moment) -> io::Result<()> {
        if !self.prepared.contains(&interface) {
            self.read_links(listed)?;
            self.prepared.push(interface);
            self.read_forwarding(interface);
        }
        Ok(())
    }

    /// Refreshes the cached hardware addresses of all interfaces. On error, the cached values are kept.
    ///
    /// `listed` acts as a version number that changes whenever an interface changes. If it is the same as at the last
    /// refresh, nothing is read.
    pub(super) fn read_links(&mut self, listed: Moment) -> io::Result<()> {
        if self.links_read == Some(listed) {
            return Ok(());
        }
        // `getifaddrs` is the only way to obtain a `LinkAddr` without unsafe code.
        let links = nix::ifaddrs::getifaddrs()?.filter_map(|entry| entry.address?.as_link_addr().copied());
        self.links = links.filter(|link| link.hatype() == nix::libc::ARPHRD_ETHER).collect();
        self.links_read = Some(listed);
        Ok(())
    }

    /// Reads whether this host forwards IPv6 packets on an interface. If that fails, the previous value is kept.
    fn read_forwarding(&mut self, interface: u32) {
        let Ok(name) = rustix::net::netdevice::index_to_name(&self.socket, interface) else { return };
        let Ok(setting) = std::fs::read(format!("/proc/sys/net/ipv6/conf/{name}/forwarding")) else { return };
        self.routing.retain(|known| *known != interface);
        if setting != b"0\n" {
            self.routing.push(interface);
        }
    }

    /// Returns the hardware addresses that the interfaces of this host had when they were last read.
    pub(super) fn hardware_addresses(&self) -> impl Iterator<Item = HardwareAddress> {
        self.links.iter().filter_map(|link| link.addr().map(HardwareAddress))
    }

    /// Sends an Ethernet frame on an interface for which `prepare` has been called. Does nothing if the interface has
    /// no Ethernet address.
    pub(super) fn send_frame(&self, interface: u32, frame: &[u8]) -> io::Result<()> {
        use nix::sys::socket::{MsgFlags, sendto};
        use std::os::fd::AsRawFd;
        if let Some(link) = self.link(interface) {
            sendto(self.socket.as_raw_fd(), frame, link, MsgFlags::empty())?;
        }
        Ok(())
    }

    fn link(&self, interface: u32) -> Option<&nix::sys::socket::LinkAddr> {
        self.links.iter().find(|link| link.ifindex() == interface as usize)
    }

    /// Announces addresses, each on the interface with the given index, and returns the first error. Links without
    /// Ethernet addresses, such as tunnels, need no announcement.
    pub(super) fn announce(&mut self, addresses: &[(u32, IpAddr)], listed: Moment) -> io::Result<()> {
        // Refresh the hardware addresses first, because they can change, for example on a bonded interface.
        let mut result = self.read_links(listed);
        for &(interface, ip) in addresses {
            let Some(own) = self.link(interface).and_then(|link| link.addr()) else { continue };
            if ip.is_ipv6() {
                self.read_forwarding(interface);
            }
            let frame = build_frame(ip, own, self.routing.contains(&interface));
            result = result.and(self.send_frame(interface, &frame));
        }
        result
    }
}

#[cfg(not(target_os = "linux"))]
impl Announcer {
    pub(super) fn open() -> io::Result<Announcer> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn prepare(&mut self, _: u32, _: Moment) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn announce(&mut self, _: &[(u32, IpAddr)], _: Moment) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the Ethernet frame that announces an address.
#[cfg(target_os = "linux")]
fn build_frame(ip: IpAddr, own: [u8; 6], is_router: bool) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => {
            // EtherType (ARP), hardware type (Ethernet), protocol type (IPv4), the two address lengths, and the opcode
            // (request).
            const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
            [&[0xff; 6][..], &own, &ARP_REQUEST, &own, &ip.octets(), &[0; 6], &ip.octets()].concat()
        }
        IpAddr::V6(ip) => {
            const ALL_NODES: [u8; 16] = std::net::Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1).octets();
            const LENGTH: u8 = 32;
            const ICMP: u8 = 58;
            // EtherType (IPv6), followed by the IPv6 header up to the source address.
            const HEADER: [u8; 10] = [0x86, 0xdd, 0x60, 0, 0, 0, 0, LENGTH, ICMP, 255];
            const OVERRIDE: u8 = 0x20;
            const ROUTER: u8 = 0x80;
            // Set the router flag if this host forwards packets. Hosts stop using a gateway whose advertisement lacks
            // the flag.
            let flags = if is_router { OVERRIDE | ROUTER } else { OVERRIDE };
            // Neighbour advertisement (ICMPv6 type 136) with a "target link-layer address" option.
            let packet = |checksum: [u8; 2]| {
                [
                    &ip.octets()[..],
                    &ALL_NODES,
                    &[136, 0],
                    &checksum,
                    &[flags, 0, 0, 0],
                    &ip.octets(),
                    &[2, 1],
                    &own,
                ]
                .concat()
            };
            // The ICMPv6 checksum also covers the pseudo-header: both addresses, the length and the protocol number.
            let words = packet([0; 2]);
            let words =
                words.chunks(2).map(|word| word.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)));
            let checksum = 0xffff - (words.sum::<u32>() + u32::from(LENGTH + ICMP)) % 0xffff;
            [&[0x33, 0x33, 0, 0, 0, 1][..], &own, &HEADER, &packet((checksum as u16).to_be_bytes())].concat()
        }
    }
}
