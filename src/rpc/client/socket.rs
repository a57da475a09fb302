//! Socket of the RPC client: TCP or Unix, with timeouts.

use super::error::ClientError;
use crate::config::options::RPC_PORT;
use crate::config::resolve_host;
use crate::model::HostPort;
use crate::system::links;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Connects to an agent. `timeout` applies to connecting and to each write.
///
/// A Unix socket is also wrapped in a `TcpStream`. This works because both socket types use the same system calls for
/// reads, writes and timeouts.
pub(super) fn dial(addr: &str, timeout: Duration) -> Result<TcpStream, ClientError> {
    let connect = |error| ClientError::Connect { addr: addr.to_string(), error };
    if let Some(path) = addr.strip_prefix("unix:") {
        // Check the path for unsafe symlinks first. This client may run as root, while the agent's unprivileged user
        // owns the socket's directory. That user could plant a symlink there, and make root connect to another service.
        let socket =
            links::resolve(Path::new(path)).and_then(|_| UnixStream::connect(path)).map_err(connect)?;
        socket.set_write_timeout(Some(timeout)).map_err(ClientError::Io)?;
        return Ok(OwnedFd::from(socket).into());
    }
    let resolve = |error| ClientError::Resolve { addr: addr.to_string(), error };
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for candidate in resolve_agent_address(addr).map_err(resolve)? {
        match TcpStream::connect_timeout(&candidate, timeout) {
            Ok(socket) => {
                // Disable Nagle's algorithm, because the client waits for replies to small requests. If this fails,
                // requests are only slower.
                let _ = socket.set_nodelay(true);
                socket.set_write_timeout(Some(timeout)).map_err(ClientError::Io)?;
                return Ok(socket);
            }
            Err(e) => last_error = e,
        }
    }
    Err(connect(last_error))
}

/// Resolves an address by the same rules as the agent's `rpc_addr` setting. The port defaults to Serf's RPC port, and
/// the host to the local host.
fn resolve_agent_address(text: &str) -> io::Result<Vec<SocketAddr>> {
    let invalid = |e| io::Error::new(io::ErrorKind::InvalidInput, e);
    let HostPort { host, port } = HostPort::parse_destination(text, RPC_PORT).map_err(invalid)?;
    if text.trim().strip_prefix(':').is_some_and(|port| !port.contains(':')) {
        let localhost: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        return Ok(localhost.map(|ip| SocketAddr::new(ip, port)).to_vec());
    }
    resolve_host(&host, port)
}

pub(super) fn is_timeout(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_like_rpc_address_of_agent() {
        for (text, expected) in [
            ("127.0.0.1", &["127.0.0.1:7373"][..]),
            ("127.0.0.1:1", &["127.0.0.1:1"]),
            ("::1", &["[::1]:7373"]),
            ("[::1]:2", &["[::1]:2"]),
            (":3", &["127.0.0.1:3", "[::1]:3"]),
        ] {
            let expected: Vec<SocketAddr> = expected.iter().map(|addr| addr.parse().unwrap()).collect();
            assert_eq!(resolve_agent_address(text).unwrap(), expected, "{text}");
        }
        for text in ["", ":", "127.0.0.1:", "127.0.0.1:x", "127.0.0.1:99999", "[::1", "127.1"] {
            assert!(resolve_agent_address(text).is_err(), "{text}");
        }
    }
}
