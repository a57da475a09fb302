//! Claims to a member's name by a process at a different address.
//!
//! A member keeps its name as long as it is active. A restarted container may come back with a new address before other
//! members have detected that its previous process is gone. The claim of the new process then stays pending until the
//! previous process is declared failed.
//!
//! An attacker could forge a leave or a failure to take over a name. The previous holder is therefore notified, and the
//! name is reassigned only if the holder does not refute in time.
//!
//! Claims are stored for some minutes, because a process whose name was refused may ask other members which process
//! holds the name.
//!
//! This module also rate-limits the requests with which this agent verifies implausible information about a member.

use super::effects::Rebroadcast;
use super::row_store::Rows;
use crate::model::{Moment, NodeName, Versions};
use crate::wire::message::Alive;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of stored claims to names. If there are more, the oldest is removed.
pub(super) const MAX_CLAIMS: usize = 256;
/// Time for which this agent remembers that a second process has claimed a member's name. That process may later ask
/// who holds the name. It is not a member, so it gets a response only while its claim is stored.
const RECLAIM_RETENTION: Duration = Duration::from_secs(300);
/// Time that the previous holder of a name gets to refute its failure or leave, as a multiple of the probe timeout.
const REFUTE_PROBE_TIMEOUTS: u32 = 3;

/// Minimum time between two requests for the state of the same member.
const MEMBER_VERIFY_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between any two state requests, even to different members.
const MIN_VERIFY_SPACING: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct NameReclaims {
    /// Claims by name and claimed address.
    names: BTreeMap<(NodeName, SocketAddr), NameReclaim>,
    /// Recent state requests, each with its time and the name of the member.
    asked: VecDeque<(Moment, NodeName)>,
    /// Whether another process may be using this agent's name. Set when an alive message shows the name at another
    /// address, and cleared when a member pings this agent.
    pub(super) is_own_name_contested: bool,
}

#[derive(Debug)]
struct NameReclaim {
    alive: Alive,
    rebroadcast: Rebroadcast,
    received_at: Moment,
    /// Time at which to check again whether the holder of the name has failed or left. `Moment::NEVER` if the claim was
    /// refused.
    due: Moment,
}

impl NameReclaims {
    /// Stores a claim to a name. If `is_refused` is set, the claim is never checked again.
    pub(super) fn add_claim(
        &mut self,
        alive: &Alive,
        addr: SocketAddr,
        rebroadcast: Rebroadcast,
        is_refused: bool,
        now: Moment,
    ) {
        self.names.retain(|_, claim| now.since(claim.received_at) <= RECLAIM_RETENTION);
        let key = (alive.node.clone(), addr);
        if let Some(claim) = self.names.get_mut(&key).filter(|claim| claim.due < Moment::NEVER) {
            if alive.incarnation > claim.alive.incarnation {
                claim.alive = alive.clone();
                claim.rebroadcast = rebroadcast;
            }
            return;
        }
        if self.names.len() >= MAX_CLAIMS && !self.names.contains_key(&key) {
            let oldest =
                self.names.iter().min_by_key(|(_, claim)| claim.received_at).map(|(key, _)| key.clone());
            self.names.retain(|key, _| Some(key) != oldest.as_ref());
        }
        let due = if is_refused { Moment::NEVER } else { now };
        self.names.insert(key, NameReclaim { alive: alive.clone(), rebroadcast, received_at: now, due });
    }

    /// Returns whether the rate limit permits a request for the state of a member now. If it does, records the request.
    pub(super) fn try_start_verification(&mut self, node: &NodeName, now: Moment) -> bool {
        while self.asked.front().is_some_and(|(at, _)| now.since(*at) >= MEMBER_VERIFY_INTERVAL) {
            self.asked.pop_front();
        }
        let is_early = self.asked.back().is_some_and(|(at, _)| now.since(*at) < MIN_VERIFY_SPACING);
        let passes = !is_early && self.asked.iter().all(|(_, asked)| asked != node);
        if passes {
            self.asked.push_back((now, node.clone()));
        }
        passes
    }

    /// Returns the protocol versions of the process that has claimed this name at this address.
    pub(super) fn claimant_versions(&self, name: &NodeName, addr: SocketAddr) -> Option<Versions> {
        self.names.get(&(name.clone(), addr)).map(|claim| claim.alive.versions)
    }

    #[cfg(any(test, feature = "internals"))]
    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns the time at which [`NameReclaims::tick`] has to be called next.
    pub(super) fn next_deadline(&self) -> Moment {
        self.names.values().map(|claim| claim.due).min().unwrap_or(Moment::NEVER)
    }

    /// Decides the pending claims of processes that want to take over another member's name. A claim is refused if the
    /// name's holder is still alive after `suspicion_window`. It is granted if the holder has failed or left, and does
    /// not refute that in time.
    ///
    /// Returns the holders to notify so that they can refute, and the claims that were granted.
    pub(super) fn tick(
        &mut self,
        rows: &Rows,
        probe_timeout: Duration,
        suspicion_window: Duration,
        now: Moment,
    ) -> (Vec<NodeName>, Vec<(Alive, Rebroadcast)>) {
        let mut holders_to_notify = Vec::new();
        let mut granted = Vec::new();
        for ((name, addr), claim) in self.names.iter_mut().filter(|(_, claim)| claim.due <= now) {
            claim.due = Moment::NEVER;
            let Some(row) = rows.get(name).filter(|row| row.addr != *addr) else { continue };
            let silent_since = row.state_since.max(claim.received_at);
            if row.is_active() {
                if !row.is_alive() || now.since(claim.received_at) < suspicion_window {
                    claim.due = now + probe_timeout;
                }
            } else if now.since(silent_since) < probe_timeout * REFUTE_PROBE_TIMEOUTS {
                holders_to_notify.push(name.clone());
                claim.due = now + probe_timeout;
            } else if claim.alive.incarnation > row.incarnation {
                granted.push((claim.alive.clone(), claim.rebroadcast));
            }
        }
        (holders_to_notify, granted)
    }
}
