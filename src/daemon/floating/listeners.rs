//! Rejects a configuration in which the agent listens on one of its own floating addresses. Such an agent could never
//! start, because the host gets the address only after the agent is running.

use crate::config::AgentConfig;
use crate::system::netlink::Netlink;
use crate::system::sockets::allows_nonlocal_bind;
use std::io;
use std::net::IpAddr;

pub(in crate::daemon) fn check_listeners(config: &AgentConfig) -> io::Result<()> {
    for (setting, addr) in config.listeners() {
        let ip = addr.ip();
        let owner = config.leader.iter().find(|election| {
            election.address.iter().flat_map(|floating| &floating.addresses).any(|address| address.ip == ip)
        });
        let Some(election) = owner.filter(|_| cannot_bind(ip)) else { continue };
        let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
        return Err(io::Error::other(format!(
            "{setting} is the floating address {ip} of the election '{}', which this host lacks when the agent \
             starts; use an address of this host, or set the sysctl net.{family}.ip_nonlocal_bind to 1",
            election.name
        )));
    }
    Ok(())
}

/// Returns whether a new agent would certainly fail to bind to the floating address `ip`. Binding would succeed if
/// `ip_nonlocal_bind` is set, or if another program has put the address on this host.
fn cannot_bind(ip: IpAddr) -> bool {
    let all = Netlink::open().and_then(|mut netlink| netlink.addresses());
    allows_nonlocal_bind(ip) == Some(false)
        && all.is_ok_and(|all| all.iter().all(|own| own.is_floating || own.network.ip != ip))
}
