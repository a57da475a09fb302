//! The UDP socket of the DNS server.
//!
//! A client accepts a reply only from the address to which it sent the query. On a socket bound to the wildcard
//! address, the system picks the source address from its routing table, and may pick a different one. On Linux, the
//! source address of each reply is therefore set explicitly.

use crate::system::sockets::bind_udp;
use crate::telemetry::counters;
use mio::net::UdpSocket;
use std::io;
use std::net::SocketAddr;

pub(super) struct Socket {
    pub udp: UdpSocket,
    /// Whether the socket listens at all addresses of the host.
    #[cfg(target_os = "linux")]
    is_wildcard: bool,
}

impl Socket {
    pub(super) fn bind(addr: SocketAddr) -> io::Result<Socket> {
        let udp = bind_udp(addr)?;
        Ok(Socket {
            #[cfg(target_os = "linux")]
            is_wildcard: addr.ip().is_unspecified() && wildcard::enable_packet_info(&udp).is_ok(),
            udp,
        })
    }

    /// Receives one datagram, and sends the reply that `build_reply` returns for it.
    pub(super) fn receive_and_reply<'a>(
        &self,
        buffer: &mut [u8],
        build_reply: impl FnOnce(&[u8]) -> Option<&'a [u8]>,
    ) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if self.is_wildcard {
            return wildcard::receive_and_reply(&self.udp, buffer, build_reply);
        }
        let (length, client) = self.udp.recv_from(buffer)?;
        if build_reply(&buffer[..length]).is_some_and(|reply| self.udp.send_to(reply, client).is_err()) {
            counters::DNS_UNSENT.inc();
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
mod wildcard {
    use crate::telemetry::counters;
    use mio::net::UdpSocket;
    use nix::sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
    };
    use std::io::{self, IoSlice, IoSliceMut};
    use std::os::fd::AsRawFd;

    /// Aligned buffer for the control message (`cmsg`) that contains the destination address of a datagram.
    #[repr(align(8))]
    struct ControlBuffer([u8; 64]);

    /// Makes the system report the destination address of each datagram. On an IPv6 socket, this covers IPv4 datagrams
    /// too.
    pub(super) fn enable_packet_info(udp: &UdpSocket) -> io::Result<()> {
        if udp.local_addr()?.is_ipv4() {
            Ok(setsockopt(udp, sockopt::Ipv4PacketInfo, &true)?)
        } else {
            Ok(setsockopt(udp, sockopt::Ipv6RecvPacketInfo, &true)?)
        }
    }

    pub(super) fn receive_and_reply<'a>(
        udp: &UdpSocket,
        buffer: &mut [u8],
        build_reply: impl FnOnce(&[u8]) -> Option<&'a [u8]>,
    ) -> io::Result<()> {
        let fd = udp.as_raw_fd();
        let flags = MsgFlags::empty();
        let mut control = ControlBuffer([0; 64]);
        let mut buffers = [IoSliceMut::new(buffer)];
        let received = recvmsg::<SockaddrStorage>(fd, &mut buffers, Some(&mut control.0), flags)?;
        let length = received.bytes;
        let client = received.address;
        let mut destination = received.cmsgs().ok().and_then(|mut messages| messages.next());
        // Clear the interface index, so that the routing table selects the outgoing interface as usual.
        let source = match &mut destination {
            Some(ControlMessageOwned::Ipv4PacketInfo(info)) => {
                info.ipi_ifindex = 0;
                Some(ControlMessage::Ipv4PacketInfo(info))
            }
            Some(ControlMessageOwned::Ipv6PacketInfo(info)) => {
                info.ipi6_ifindex = 0;
                Some(ControlMessage::Ipv6PacketInfo(info))
            }
            _ => None,
        };
        if let Some(reply) = build_reply(&buffer[..length])
            && sendmsg(fd, &[IoSlice::new(reply)], source.as_slice(), flags, client.as_ref()).is_err()
        {
            counters::DNS_UNSENT.inc();
        }
        Ok(())
    }
}
