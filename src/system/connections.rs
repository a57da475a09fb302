//! Closes TCP connections of other programs on this host, as `ss -K` does (sock_diag(7)).

use super::netlink::{Netlink, read_at};
use rustix::io::Errno;
use std::io;
use std::net::IpAddr;

pub(super) const NETLINK_SOCK_DIAG: u32 = 4;
pub(super) const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
pub(super) const IPPROTO_TCP: u8 = 6;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

/// Bit mask of the TCP states in which a program may be blocked waiting for its peer: ESTABLISHED, SYN_SENT, FIN_WAIT1,
/// FIN_WAIT2 and CLOSE_WAIT.
const WAITING_STATES: u32 = 1 << 1 | 1 << 2 | 1 << 4 | 1 << 5 | 1 << 8;

/// Identity of a socket (`struct inet_diag_sockid`): its two ports, its two addresses, an interface and a cookie.
type SocketId = [u8; 48];

/// Closes the TCP connections whose local and remote addresses are both in `addresses`. Returns the number of closed
/// sockets.
///
/// Requires CAP_NET_ADMIN and a kernel with CONFIG_INET_DIAG_DESTROY. Some kernels, such as OpenWrt's, cannot even list
/// connections. The function then returns 0 rather than an error, because such connections rarely exist.
pub(crate) fn close_local_connections(addresses: &[IpAddr]) -> io::Result<usize> {
    let mut netlink = match Netlink::open_protocol(NETLINK_SOCK_DIAG) {
        Err(why) if is_unsupported(&why) => return Ok(0),
        opened => opened?,
    };
    let mut closed = 0;
    // An IPv6 socket can also have IPv4 addresses.
    for family in [AF_INET, AF_INET6] {
        let is_local = |id: &SocketId| {
            [4, 20]
                .into_iter()
                .all(|at| read_address(id, at, family).is_some_and(|ip| addresses.contains(&ip)))
        };
        let mut found = Vec::new();
        let listed = netlink.dump(SOCK_DIAG_BY_FAMILY, &build_request(family, &[0; 48]), &mut |body| {
            found.extend(read_at(body, 4).filter(is_local));
        });
        if !listed.as_ref().is_err_and(is_unsupported) {
            listed?;
        }
        for id in found {
            match netlink.get(SOCK_DESTROY, &build_request(family, &id), &mut |_| ()) {
                Ok(()) => closed += 1,
                // Ignore a socket that was closed after it was listed. The kernel reports this as ENOENT, or as ESTALE
                // if a listening socket uses the same port.
                Err(why)
                    if matches!(
                        why.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle
                    ) => {}
                Err(why) => return Err(why),
            }
        }
    }
    Ok(closed)
}

/// Returns whether the error means that the kernel does not support sock_diag, or does not support it for TCP.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::PROTONOSUPPORT | Errno::NOENT))
}

fn build_request(family: u8, id: &SocketId) -> Vec<u8> {
    [&[family, IPPROTO_TCP, 0, 0][..], &WAITING_STATES.to_ne_bytes(), id].concat()
}

fn read_address(id: &SocketId, at: usize, family: u8) -> Option<IpAddr> {
    if family == AF_INET {
        read_at::<4>(id, at).map(IpAddr::from)
    } else {
        read_at::<16>(id, at).map(|octets| IpAddr::from(octets).to_canonical())
    }
}
