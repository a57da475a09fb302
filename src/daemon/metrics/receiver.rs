//! Resolves the addresses of statsd and statsite.

use crate::agent::look_up_host;
use crate::model::HostPort;
use std::io;
use std::net::SocketAddr;

/// Default port of statsd and statsite. HashiCorp's Serf has no default, and sends nothing if the port is missing.
const DEFAULT_PORT: u16 = 8125;

/// Resolves the address of a statsd or statsite server. May block in the system's resolver.
pub(super) fn resolve(receiver: &str) -> io::Result<SocketAddr> {
    let host = HostPort::parse_destination(receiver, DEFAULT_PORT).map_err(io::Error::other)?;
    let found = look_up_host(&host.host, host.port)?.into_iter().next();
    found.ok_or_else(|| io::Error::other(format!("'{receiver}' has no address")))
}
