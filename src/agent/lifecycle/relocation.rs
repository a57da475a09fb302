//! Switches the agent to another address when the addresses of this host change. `net/home.rs` chooses the address.

use super::LifecycleActor;
use crate::agent::addresses;
use crate::agent::channels::{ToProbe, ToSync};
use crate::agent::hooks::panic_callback;
use crate::agent::net::address_watch::{AddressState, has_address};
use crate::agent::net::bind::Endpoints;
use crate::agent::net::home::Surroundings;
use crate::agent::net::host::Host;
use crate::agent::net::mdns;
use crate::agent::shared_state::SharedState;
use crate::membership::Row;
use crate::system::sockets::source_address;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Maximum time that this thread waits for room in the channel of another thread.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of members whose routes are looked up to find this host's source addresses.
const MAX_ROUTE_LOOKUPS: usize = 16;

impl LifecycleActor {
    /// Checks whether the agent still has the right address, if the check is due.
    pub(super) fn check_address(&mut self) {
        let now = self.shared.now();
        let Some(mut watch) = self.address.take_if(|watch| watch.is_due(now)) else { return };
        let old = watch.endpoints.host_address();
        let found = self.choose_again(&mut watch.endpoints);
        let state = match &found {
            Ok(state) => *state,
            Err(_) if has_address(old) => AddressState::Provisional,
            Err(_) => AddressState::Missing,
        };
        let before = watch.finish_check(state, now);
        let ip = watch.endpoints.advertise.ip();
        match found {
            Err(why) if state == AddressState::Missing && before != state => log::warn!(
                target: "agent", "This host has lost the address {ip}, at which others reach this agent: {why}"
            ),
            Err(why) => log::debug!(target: "agent", "The agent keeps the address {ip}: {why}"),
            Ok(_) if before == AddressState::Missing && watch.endpoints.host_address() == old => {
                log::info!(target: "agent", "This host has the address {ip} again");
            }
            Ok(_) => {}
        }
        self.address = Some(watch);
    }

    /// Repeats the address selection with the host's current addresses, and switches to the chosen address if it
    /// differs.
    fn choose_again(&mut self, endpoints: &mut Endpoints) -> io::Result<AddressState> {
        let is_present = has_address(endpoints.host_address());
        let (Some(home), Some(current)) = (&mut self.home, &endpoints.chosen) else {
            let why = "the configuration names it";
            return if is_present { Ok(AddressState::Settled) } else { Err(io::Error::other(why)) };
        };
        let has_new_ping = self.pinged_at == Some(endpoints.advertise) && !home.was_reached_at(current.ip);
        // Fast path for most notifications: nothing relevant has changed, so the routing table is not read.
        if is_present && home.is_final() && home.ip() == current.ip && !has_new_ping {
            return Ok(AddressState::Settled);
        }
        let around = Surroundings {
            host: &Host::detect()?,
            sources: &find_sources(&self.shared),
            wildcard: self.config.bind.ip(),
            interface: self.config.interface.as_deref().filter(|name| !name.is_empty()),
        };
        if has_new_ping && let Some(current) = around.host.addrs.iter().find(|addr| addr.ip == current.ip) {
            home.record_ping(current, &around);
        }
        let why = "it has no other one that leads to other hosts; if the change is final, restart the agent";
        let best = home.choose(current.ip, &around).ok_or_else(|| io::Error::other(why))?;
        let awaits_route = best.ip != home.ip() || !home.is_final() && !around.has_default_route(best);
        if best.ip != current.ip {
            self.change_address(endpoints, endpoints.moved_to(best))?;
        }
        Ok(if awaits_route { AddressState::Provisional } else { AddressState::Settled })
    }

    /// Binds new sockets if necessary, and announces the new address to the cluster.
    fn change_address(&mut self, endpoints: &mut Endpoints, mut new: Endpoints) -> io::Result<()> {
        let shared = &self.shared;
        if new.bind != endpoints.bind {
            let (tcp, udp) = addresses::bind_sockets(&mut new)?;
            let taken = shared.channels.sync.send_timeout(ToSync::ReplaceListener(tcp), SEND_TIMEOUT)
                && shared.channels.probe.send_timeout(ToProbe::ReplaceSocket(udp), SEND_TIMEOUT);
            if !taken {
                log::error!(target: "agent", "The threads did not take the sockets of the new address");
            }
        }
        let from = endpoints.advertise;
        let to = new.advertise;
        log::info!(target: "agent", "This host has another address: bound to {}, advertising {to}", new.bind);
        *endpoints = new;
        if to == from {
            return Ok(());
        }
        shared.change_members(|members, now, effects| members.change_advertise_addr(to, now, effects));
        // Restarts multicast DNS, if it is enabled, to announce the new address.
        if let Some(mut before) = self.mdns.take() {
            before.stop();
            match mdns::start_discovery(&self.config, to, shared, panic_callback(&self.on_end)) {
                Ok(thread) => self.mdns = thread,
                Err(why) => log::error!(target: "agent", "Error starting mDNS listener: {why}"),
            }
        }
        Ok(())
    }
}

/// Returns the local IP addresses from which the kernel sends to other members, based on a sample of live members.
///
/// If that yields no address, failed and left members are sampled instead. They may in fact be running, and only appear
/// to be down because this agent advertises an address that they cannot reach.
fn find_sources(shared: &SharedState) -> Vec<IpAddr> {
    let sources = find_sources_towards(shared, Row::is_active);
    if sources.is_empty() { find_sources_towards(shared, |row| !row.is_active()) } else { sources }
}

fn find_sources_towards(shared: &SharedState, is_selected: fn(&Row) -> bool) -> Vec<IpAddr> {
    let peers: Vec<SocketAddr> = {
        let members = &shared.table.read().members;
        let others = members.rows().filter(|row| row.name != *members.local_name() && is_selected(row));
        others.map(|row| row.addr).take(MAX_ROUTE_LOOKUPS).collect()
    };
    // Skip members whose IP address also exists on this host, such as the address of docker0. The route to such an
    // address is local, so it does not show how other hosts are reached.
    peers.into_iter().filter_map(|peer| source_address(peer).filter(|source| *source != peer.ip())).collect()
}
