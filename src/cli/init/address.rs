//! Chooses the address of this host.

use crate::agent::Host;
use std::net::{IpAddr, SocketAddr, UdpSocket};

/// Returns the address from which this host would reach a seed. Otherwise the host, or the configured interface, must
/// have only one address.
pub(super) fn choose_address(seeds: &[SocketAddr], interface: Option<&str>) -> Result<IpAddr, String> {
    if let Some(first) = seeds.first().filter(|_| interface.is_none()) {
        let source_for = |seed: &SocketAddr| {
            let socket = UdpSocket::bind((if seed.is_ipv4() { "0.0.0.0" } else { "::" }, 0)).ok()?;
            socket.connect(seed).and_then(|()| socket.local_addr()).ok()
        };
        let source =
            seeds.iter().find_map(source_for).ok_or(format!("This host has no route to {first}."))?;
        return Ok(source.ip());
    }
    let host = Host::detect().map_err(|why| format!("Error reading the addresses of this host: {why}"))?;
    let mut usable: Vec<_> = host.addrs.iter().filter(|addr| addr.is_reachable()).collect();
    usable.retain(|addr| interface.is_none_or(|name| name == addr.interface));
    if usable.iter().any(|addr| addr.ip.is_ipv4()) {
        usable.retain(|addr| addr.ip.is_ipv4());
    }
    let join = if seeds.is_empty() { "" } else { " -join" };
    let choices: String = usable
        .iter()
        .map(|addr| format!("\n    serf init{join} -bind={}    ({})", addr.ip, addr.interface))
        .collect();
    match usable[..] {
        [] => Err("This host has no network address. Configure one, or pass -bind.".into()),
        [only] => Ok(only.ip),
        _ => Err(format!(
            "This host has several addresses. Choose the one that the other hosts reach:{choices}"
        )),
    }
}

pub(super) fn is_reachable_address(ip: IpAddr) -> bool {
    Host::detect().is_ok_and(|host| host.addrs.iter().any(|addr| addr.ip == ip && addr.is_reachable()))
}
