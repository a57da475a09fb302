//! Resolves join and seed addresses to sync targets, and detects seeds that point to this agent itself.

use super::SyncActor;
use crate::agent::channels::JoinRequest;
use crate::agent::net::host::Host;
use crate::agent::net::resolve;
use crate::node::stream_protocol::{JoinTarget, OwnPorts};
use crate::system::sockets::check_is_reachable_from;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

impl SyncActor {
    fn own_ports(&self) -> OwnPorts {
        let advertised = self.shared.table.read().members.local_row().addr.port();
        let bound = self.listener.local_addr().map_or(advertised, |addr| addr.port());
        OwnPorts { bound, advertised }
    }

    pub(super) fn handle_join_request(&mut self, request: JoinRequest) {
        let ports = self.own_ports();
        match resolve::parse_literal_targets(&request.addrs, ports) {
            Some(addrs) => self.start_join(request, addrs, Vec::new()),
            None => resolve::resolve_join(request, ports, self.shared.channels.sync.clone()),
        }
    }

    pub(super) fn look_up_seed(&mut self, seed: String) {
        let ports = self.own_ports();
        match resolve::parse_literal_targets(std::slice::from_ref(&seed), ports) {
            Some(addrs) => self.handle_seed_resolved(&seed, addrs),
            None => resolve::resolve_seed(seed, ports, self.shared.channels.sync.clone()),
        }
    }

    fn are_own_targets(&self, targets: &[JoinTarget]) -> bool {
        let advertised = self.shared.table.read().members.local_row().addr;
        let bound = self.listener.local_addr().unwrap_or(advertised);
        let needs_host_ips = targets.iter().any(|target| target.may_be_other_address_of(bound));
        let host = if needs_host_ips { Host::detect().unwrap_or_default() } else { Host::default() };
        let host_ips: Vec<IpAddr> = host.addrs.iter().map(|addr| addr.ip).collect();
        targets.iter().all(|target| target.is_own(bound, advertised, &host_ips))
    }

    pub(super) fn publish_seeds(&self) {
        self.shared.has_other_seeds.store(self.stream_protocol.seeds.may_include_other_agents(), Relaxed);
    }

    pub(super) fn handle_seed_resolved(&mut self, seed: &str, targets: Vec<JoinTarget>) {
        if !targets.is_empty() {
            let is_own = self.are_own_targets(&targets);
            self.stream_protocol.seeds.set_is_own(seed, is_own);
            self.publish_seeds();
        }
        self.run_protocol_read_only(|protocol, members, rng, effects| {
            let addrs = targets.iter().flat_map(|target| target.seed_addrs(members)).collect();
            protocol.handle_seed_lookup(seed, addrs, members, rng, effects)
        });
    }

    pub(super) fn start_join(
        &mut self,
        request: JoinRequest,
        mut targets: Vec<JoinTarget>,
        mut errors: Vec<String>,
    ) {
        // All addresses in the request point to this agent itself, as on a cluster's only seed host. Record that now,
        // so that the agent does not expect to find other members there. The periodic DNS lookup of the seeds would
        // take up to 30 seconds to notice.
        if errors.is_empty() && self.are_own_targets(&targets) {
            request.addrs.iter().for_each(|seed| self.stream_protocol.seeds.set_is_own(seed, true));
            self.publish_seeds();
        }
        let me = self.shared.table.read().members.local_row().addr;
        targets.retain(|target| {
            check_is_reachable_from(me, target.addr).map_err(|why| errors.push(why.to_string())).is_ok()
        });
        let id = self.stream_protocol.next_join_id();
        let JoinRequest { replay, origin, .. } = request;
        self.joins.insert(id, request);
        self.run_protocol(|protocol, ctx| protocol.join(id, targets, errors, replay, origin, ctx));
    }
}
