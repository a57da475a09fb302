//! Opens sockets, and checks whether addresses belong to this host.

use crate::model::{Problem, problem};
use mio::net::{TcpListener, UdpSocket};
use rustix::net::{AddressFamily, SocketType, sockopt};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::thread;
use std::time::Duration;

/// Maximum number of attempts to bind an address that is in use.
const MAX_BIND_RETRIES: usize = 20;
/// Time between two attempts to bind an address that is in use.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Binds an address. If the address is in use, tries again for about a second, because a previous agent may be about to
/// close its socket.
pub(crate) fn bind_with_retry<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..MAX_BIND_RETRIES {
        match bind() {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse => thread::sleep(BIND_RETRY_INTERVAL),
            bound => return bound.map_err(explain_bind_error),
        }
    }
    bind().map_err(explain_bind_error)
}

/// Replaces the system's message for the two most frequent bind errors by a clearer one.
fn explain_bind_error(why: io::Error) -> io::Error {
    match why.kind() {
        kind @ io::ErrorKind::AddrInUse => {
            io::Error::new(kind, "the address is in use already (is another agent running?)")
        }
        kind @ io::ErrorKind::AddrNotAvailable => io::Error::new(kind, "this host has no such address"),
        _ => why,
    }
}

/// Maximum number of connections that wait to be accepted. The kernel caps the value at `net.core.somaxconn`. If the
/// queue is full, the kernel drops connection requests, and the affected clients retry only after a second.
const BACKLOG: i32 = 4096;

/// Creates a TCP listener.
pub(crate) fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = bind(addr, SocketType::STREAM)?;
    rustix::net::listen(&socket, BACKLOG)?;
    let socket = std::net::TcpListener::from(socket);
    socket.set_nonblocking(true)?;
    Ok(TcpListener::from_std(socket))
}

/// Creates a UDP socket.
pub(crate) fn bind_udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    bind_with_retry(|| bind(addr, SocketType::DGRAM)).and_then(into_udp_socket)
}

/// Converts a bound socket to a non-blocking socket for mio.
pub(crate) fn into_udp_socket(socket: OwnedFd) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::from(socket);
    socket.set_nonblocking(true)?;
    Ok(UdpSocket::from_std(socket))
}

/// Creates a socket that is bound to an address. As in Go, a wildcard address stands for all IPv4 and IPv6 addresses of
/// the host. The socket is then an IPv6 socket that also receives IPv4 packets, or an IPv4 socket if the host does not
/// support IPv6.
fn bind(addr: SocketAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let at = |addr: SocketAddr| {
        let socket = create_socket(addr.ip(), kind)?;
        if addr.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, !addr.ip().is_unspecified())?;
        }
        if kind == SocketType::STREAM {
            // Allow binding the port even if connections of a previous agent are still in TIME_WAIT.
            sockopt::set_socket_reuseaddr(&socket, true)?;
        }
        rustix::net::bind(&socket, &addr)?;
        Ok(socket)
    };
    if !addr.ip().is_unspecified() {
        return at(addr);
    }
    match at((Ipv6Addr::UNSPECIFIED, addr.port()).into()) {
        Err(e) if e.kind() != io::ErrorKind::AddrInUse => at((Ipv4Addr::UNSPECIFIED, addr.port()).into()),
        bound => bound,
    }
}

/// Returns an error if this agent advertises a loopback address and `other` is an address of another host, because that
/// host could never reach the agent.
pub(crate) fn check_is_reachable_from(advertised: SocketAddr, other: SocketAddr) -> Result<(), Problem> {
    if !advertised.ip().is_loopback() || other.ip().is_loopback() || is_local_address(other) {
        return Ok(());
    }
    Err(problem!(
        "{other} cannot reach this agent at the loopback address {}: if the cluster was set up with 'serf init', run \
         'serf init -join'; otherwise set 'bind' to an address of this host that others reach, or to 0.0.0.0 to have \
         one chosen",
        advertised.ip()
    ))
}

/// Returns whether this host has the address. The check binds a socket, which is possible only for addresses of this
/// host.
pub(crate) fn is_local_address(mut addr: SocketAddr) -> bool {
    addr.set_port(0);
    !bind(addr, SocketType::DGRAM).is_err_and(|why| why.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Returns whether the sysctl `ip_nonlocal_bind` is enabled for the address family of `ip`, or `None` if it cannot be
/// read. With this sysctl, binding to any address succeeds, so [`is_local_address`] gives false positives.
pub(crate) fn allows_nonlocal_bind(ip: IpAddr) -> Option<bool> {
    let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
    std::fs::read(format!("/proc/sys/net/{family}/ip_nonlocal_bind")).ok().map(|value| value != b"0\n")
}

/// Returns the address from which this host sends to `peer`, or `None` if it has no route there.
pub(crate) fn source_address(peer: SocketAddr) -> Option<IpAddr> {
    // Connecting a UDP socket sends nothing, but makes the kernel choose the source address.
    let socket = std::net::UdpSocket::from(create_socket(peer.ip(), SocketType::DGRAM).ok()?);
    socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|source| source.ip())
}

/// Creates a socket for the address family of `ip`. Scripts that the agent starts do not inherit the socket.
pub(crate) fn create_socket(ip: IpAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let family = if ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    // On Linux, set the close-on-exec flag atomically with the creation of the socket. With two separate calls, an
    // event handler that started between them would inherit the socket.
    cfg_select! {
        target_os = "linux" => Ok(rustix::net::socket_with(family, kind, rustix::net::SocketFlags::CLOEXEC, None)?),
        _ => {
            let socket = rustix::net::socket(family, kind, None)?;
            rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
            Ok(socket)
        }
    }
}

/// Size in bytes that is requested for each of the UDP socket's two buffers. memberlist uses the same size for its
/// receive buffer. The kernel caps the sizes at `net.core.rmem_max` and `net.core.wmem_max`.
const BUFFER_BYTES: usize = 2 << 20;

/// Enlarges the buffers of the UDP socket, which by default hold only about a hundred datagrams. A larger receive
/// buffer prevents packet loss while this process is paused. A larger send buffer keeps datagrams that are queued for a
/// dead host from blocking all others. Empty buffers use no memory.
pub(crate) fn enlarge_buffers(socket: &impl AsFd) {
    let receiving = sockopt::set_socket_recv_buffer_size(socket, BUFFER_BYTES);
    if let Err(e) = receiving.and(sockopt::set_socket_send_buffer_size(socket, BUFFER_BYTES)) {
        log::debug!(target: "agent", "keeping a small buffer for datagrams: {e}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn binding_succeeds_when_port_becomes_free_shortly_after() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = holder.local_addr().unwrap();
        let tries = std::cell::Cell::new(0);
        let holder = std::cell::Cell::new(Some(holder));
        let bound = bind_with_retry(|| {
            tries.set(tries.get() + 1);
            if tries.get() == 3 {
                holder.take();
            }
            TcpListener::bind(addr)
        });
        assert_eq!(bind_with_retry(|| TcpListener::bind(addr)).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        // The number of attempts can exceed 3, because a child process forked by another test may briefly keep the
        // socket open.
        assert!(bound.is_ok() && tries.get() >= 3);
    }
}
