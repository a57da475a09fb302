//! Listeners and connections of the RPC protocol, over TCP or Unix sockets.

use crate::config::RpcAddress;
use crate::model::canonical_addr;
use crate::system::atomic_file::append_to_file_name;
use crate::system::links;
use crate::system::socket_owner::{TcpOwners, unix_peer};
use crate::system::sockets::listen;
use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use mio::{Interest, Registry, Token};
use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Listener for RPC clients. The file of a Unix socket is removed on drop.
#[derive(Debug)]
pub(super) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

impl Listener {
    pub(super) fn bind(address: &RpcAddress) -> io::Result<Listener> {
        match address {
            RpcAddress::Tcp(addr) => listen(*addr).map(Listener::Tcp),
            RpcAddress::Unix { path, mode } => {
                links::resolve(path).and_then(|_| remove_stale_socket(path))?;
                bind_with_mode(path, *mode).map(|listener| Listener::Unix(listener, path.clone()))
            }
        }
    }

    /// Returns the address that clients connect to. For TCP, it contains the port that the system has chosen.
    pub(super) fn address(&self, configured: &RpcAddress) -> io::Result<RpcAddress> {
        match self {
            Listener::Tcp(listener) => listener.local_addr().map(RpcAddress::Tcp),
            Listener::Unix(..) => Ok(configured.clone()),
        }
    }

    /// Accepts the next client. Also returns its address for the log.
    pub(super) fn accept(&self) -> io::Result<(Box<dyn SessionSocket>, String)> {
        match self {
            Listener::Tcp(listener) => {
                let (socket, peer) = listener.accept()?;
                // Disable Nagle's algorithm, because clients wait for the small replies. If this fails, replies are
                // only slower.
                let _ = socket.set_nodelay(true);
                // Enable TCP keep-alive, because RPC connections have no idle timeout. Without it, dead connections
                // from vanished hosts would eventually use up all client slots.
                let _ = rustix::net::sockopt::set_socket_keepalive(&socket, true);
                Ok((Box::new(socket), canonical_addr(peer).to_string()))
            }
            Listener::Unix(listener, path) => {
                let (socket, _) = listener.accept()?;
                Ok((Box::new(socket), format!("unix:{}", path.display())))
            }
        }
    }

    pub(super) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        let source: &mut dyn Source = match self {
            Listener::Tcp(listener) => listener,
            Listener::Unix(listener, _) => listener,
        };
        source.register(registry, token, Interest::READABLE)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Listener::Unix(_, path) = self {
            // Errors are ignored, because the file may already have been removed.
            let _ = fs::remove_file(path);
        }
    }
}

/// Removes a Unix socket that a killed agent has left behind. Returns an error if the file is not a socket, or if
/// another agent is still listening on it.
fn remove_stale_socket(path: &Path) -> io::Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    if !metadata.file_type().is_socket() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file exists and is not a socket"));
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(e) => Err(e),
        Ok(_) => Err(io::ErrorKind::AddrInUse.into()),
    }
}

/// Binds a Unix socket in a private directory, sets its permissions to `mode`, and then moves it to `path`. This way,
/// the socket is never accessible with other permissions, regardless of the umask.
fn bind_with_mode(path: &Path, mode: u32) -> io::Result<UnixListener> {
    let directory = append_to_file_name(path, &format!(".{}", std::process::id()));
    DirBuilder::new().mode(0o700).create(&directory)?;
    let inside = directory.join("s");
    let listener = UnixListener::bind(&inside).and_then(|listener| {
        fs::set_permissions(&inside, Permissions::from_mode(mode))?;
        fs::rename(&inside, path)?;
        Ok(listener)
    });
    if listener.is_err() {
        let _ = fs::remove_file(&inside);
    }
    let _ = fs::remove_dir(&directory);
    listener
}

/// Connection to a client, over TCP or a Unix socket.
pub(super) trait SessionSocket: Source + Read + Write + Send {
    /// Returns the user id of the client process, or `None` if it is unknown.
    fn owner(&self, owners: &mut TcpOwners) -> Option<u32>;
}

impl SessionSocket for TcpStream {
    fn owner(&self, owners: &mut TcpOwners) -> Option<u32> {
        // The kernel finds the owner by the connection's source and destination address. If the client has reset the
        // connection, another user may already have reused these addresses. So check after the lookup that the socket
        // is still connected.
        owners.find(self.peer_addr().ok()?, self.local_addr().ok()?).filter(|_| self.peer_addr().is_ok())
    }
}

impl SessionSocket for UnixStream {
    fn owner(&self, _: &mut TcpOwners) -> Option<u32> {
        unix_peer(self)
    }
}
