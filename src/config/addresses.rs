//! Parses the addresses in settings, and resolves host names that are needed when the agent starts.
#![allow(clippy::disallowed_methods)] // Reads the host name.

use super::options::SettingKind;
use crate::model::{HostPort, Problem, canonical_addr, invalid_host_error, is_valid_host, problem};
use crate::system::getent;
use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

/// Address at which the agent accepts RPC clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RpcAddress {
    /// TCP address. With port 0, the system chooses a port.
    Tcp(SocketAddr),
    /// Unix domain socket.
    Unix {
        /// Path of the socket, at most about 80 bytes.
        path: PathBuf,
        /// Permissions of the socket (`rpc_socket_mode`, by default 0600). A process that can write to the socket
        /// controls the agent.
        mode: u32,
    },
}

impl fmt::Display for RpcAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RpcAddress::Tcp(addr) => addr.fmt(f),
            RpcAddress::Unix { path, .. } => write!(f, "unix:{}", path.display()),
        }
    }
}

/// Parses an address to listen at. `:port` means all addresses of the host, as in Go. If the port is missing, the
/// default port of the setting is used. If the setting has no default port, a missing port is an error.
pub(crate) fn parse_listen_address(
    option: &str,
    text: &str,
    kind: SettingKind,
) -> Result<SocketAddr, Problem> {
    let text = match text.strip_prefix(':') {
        Some(port) if !port.starts_with(':') => format!("0.0.0.0:{port}"),
        _ => text.to_string(),
    };
    if let SettingKind::Listen(Some(port)) = kind {
        return resolve_address(option, &text, port);
    }
    let parsed = |port| HostPort::parse(&text, port).map_err(|e| format!("Invalid {option} address: {e}"));
    if parsed(0)? != parsed(1)? {
        return Err(problem!("Invalid {option} address: '{text}' has no port (expected host:port)"));
    }
    resolve_address(option, &text, 0)
}

/// Parses the address that other members use to reach this agent.
pub(super) fn parse_advertise_address(text: &str, default_port: u16) -> Result<SocketAddr, Problem> {
    let addr = resolve_address("advertise", text, default_port)?;
    if addr.ip().is_unspecified() {
        return Err(problem!(
            "Invalid advertise address: nobody can reach {addr}; remove the setting, and the agent chooses an address"
        ));
    }
    Ok(addr)
}

/// Parses an address and resolves a host name. Prefers IPv4 addresses, as Go does.
fn resolve_address(option: &str, text: &str, default_port: u16) -> Result<SocketAddr, Problem> {
    let invalid = |why: Problem| problem!("Invalid {option} address: {why}");
    let HostPort { host, port } = HostPort::parse(text, default_port).map_err(invalid)?;
    let unresolved = |reason: String| invalid(problem!("cannot resolve '{host}': {reason}"));
    // If the C library cannot resolve a name, the agent normally tries `getent`. Skip that fallback for this host's own
    // name. During a DNS outage, `getent` would return an arbitrary local address for it (from the NSS module
    // `myhostname`). The agent would keep using that address, which may be a public one.
    let found = if is_own_host_name(&host) {
        let advice = "If no name server has this name, add it to /etc/hosts, or use an IP address";
        ask_c_library(&host, port).map_err(|e| unresolved(format!("{e}. {advice}")))?
    } else {
        resolve_host(&host, port).map_err(|e| unresolved(e.to_string()))?
    };
    let first = found.iter().find(|a| a.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| unresolved("it has no address".to_string()))
}

/// Returns the host name from `uname`, which needs neither /proc nor other files. Returns `None` if no host name is
/// set, which Linux reports as `(none)`.
pub(crate) fn host_name() -> Option<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    Some(name).filter(|name| !name.is_empty() && name != "(none)")
}

fn is_own_host_name(host: &str) -> bool {
    host_name().is_some_and(|own| own.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.')))
}

/// Error kind for a lookup that failed because no name server replied. The name may still exist.
pub(crate) const NO_ANSWER: io::ErrorKind = io::ErrorKind::TimedOut;

/// Returns all addresses of a host. Blocks until the system's resolver has replied.
pub(crate) fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match ask_c_library(host, port) {
        Err(why) if is_valid_host(host) => getent::look_up_host(host, port).ok_or(why),
        found => found,
    }
}

/// Resolves a host name with the C library's resolver. Unusual numeric forms are rejected first, because the resolver
/// would read `010` as 8, or `2130706433` as 127.0.0.1.
fn ask_c_library(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if !is_valid_host(host) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, invalid_host_error(host)));
    }
    // Detect EAI_AGAIN by its glibc or musl message, because the standard library does not expose the error code.
    let is_temporary =
        |text: String| text.ends_with("Temporary failure in name resolution") || text.ends_with("Try again");
    match (host, port).to_socket_addrs() {
        Ok(addrs) => Ok(addrs.map(canonical_addr).collect()),
        Err(why) if is_temporary(why.to_string()) => Err(io::Error::new(NO_ANSWER, why)),
        Err(why) => Err(why),
    }
}
