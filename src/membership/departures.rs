//! Merges the failures, leaves and removals (*departures*) that this process has not observed itself. They come from
//! the snapshot (`restoration`) or from other members (`wire/departures.rs`), so that all agents list the same failed
//! and left members.
//!
//! Such a member gets a *secondhand* row. Users see it like any other row, and the agent tries to reconnect to the
//! member if it has failed. But the member may be running again, so the protocol treats the row as absent: syncs do not
//! send it, and any alive message replaces it.
//!
//! Adding a secondhand row emits a member event only if the departure happened while this agent was restarting
//! (`missed_departures`). In all other cases, the event handlers have already run for the departure, or this host was
//! not in the cluster at the time.
//!
//! If there are two departures of the same member, the later one wins. Removals (`removal`) are departures too, but
//! **only prunes are sent to other members**, not reaps. An agent that was cut off may have reaped members that are
//! still running. A receiver of such a reap would delete the member on its next failure, instead of listing it as
//! failed.

use super::delta::{bucket_index, num_buckets};
use super::effects::Effects;
use super::removed_members::{MAX_REMOVALS, Removal, RemovalCause};
use super::row::{Row, State};
use super::table::{MAX_TOMBSTONES, Members};
use crate::model::{
    Incarnation, LamportTime, LeaveKind, MemberEventKind, Moment, NodeName, canonical_addr, compact,
};
use crate::wire::delta::Salt;
use crate::wire::departures::{
    AgedDeparture, Departure, DeparturePage, DepartureRequest, Fate, LastKnown, PAGE_BYTES,
};
use crate::wire::message::{Alive, LeaveIntent};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;
use std::time::Duration;

/// Maximum number of departures: the failed and left members, and the removed ones.
pub const MAX_DEPARTURES: usize = MAX_TOMBSTONES + MAX_REMOVALS;

/// Returns a key that orders reports of a member's failure, leave or removal: the greater key is the more recent
/// report. Reports also carry an age, but it is unreliable, because it does not advance while an agent is stopped.
fn precedence(departure: &Departure) -> (LamportTime, u8, Incarnation) {
    let (rank, incarnation) = match &departure.fate {
        Fate::Failed(member) => (0, member.incarnation),
        Fate::Left(member) => (1, member.incarnation),
        Fate::Reaped => (1, Incarnation::LAST),
        Fate::Pruned => (2, Incarnation::default()),
    };
    (departure.ltime, rank, incarnation)
}

/// Returns the keyed hash of a member's failure, leave or removal. The Lamport time is left out. HashiCorp agents raise
/// the time of a leave with each push/pull, so two members would get different hashes for the same leave. The
/// announcement of a return changes the hash, so that members that have missed it get it with the next sync.
fn keyed_hash(departure: &Departure, salt: &Salt) -> u64 {
    let (_, rank, incarnation) = precedence(departure);
    let mut hasher = SipHasher13::new_with_key(salt);
    hasher.write(&[rank]);
    hasher.write(&incarnation.0.to_le_bytes());
    if matches!(&departure.fate, Fate::Left(member) if member.versions.leave_kind() == LeaveKind::Temporary) {
        hasher.write(&[rank]);
    }
    hasher.write(departure.node.as_bytes());
    hasher.finish()
}

fn to_millis(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}

impl Members {
    /// Returns the departure of another member and its time, if the member has failed, has left or was removed.
    pub(super) fn departure(&self, name: &NodeName) -> Option<(Departure, Moment)> {
        let node = name.clone();
        if let Some(Removal { ltime, cause }) = self.removed.removals.get(name) {
            let fate = match cause {
                RemovalCause::Reaped => Fate::Reaped,
                RemovalCause::Pruned => Fate::Pruned,
            };
            return Some((Departure { node, ltime: *ltime, fate }, self.removed.removals.entry_time(name)?));
        }
        let row = self.row(name).filter(|_| *name != self.me)?;
        let Row { addr, versions, incarnation, .. } = *row;
        let member = LastKnown { addr, meta: row.meta.clone(), versions, incarnation };
        let fate = match row.state {
            State::Alive | State::Suspect(_) => return None,
            State::Failed => Fate::Failed(member),
            State::Left => Fate::Left(member),
        };
        Some((Departure { node, ltime: row.status_ltime, fate }, row.state_since))
    }

    /// Returns the names of the failed, left and pruned members, unsorted. If `after` is given, only greater names are
    /// included. Reaped members are omitted, because reaps are not sent to other members.
    fn departed_names(&self, after: Option<&NodeName>) -> Vec<&NodeName> {
        let removals = &self.removed.removals;
        let removed = removals.iter().filter(|(_, removal)| removal.cause == RemovalCause::Pruned);
        let listed = self.failed_rows().chain(self.rows_of_left_members()).map(|row| &row.name);
        let listed = listed.filter(|name| removals.get(name).is_none());
        listed.chain(removed.map(|(name, _)| name)).filter(|name| Some(*name) > after).collect()
    }

    fn sum_departures(&self, names: &[&NodeName], salt: &Salt, buckets: usize) -> Vec<u32> {
        let mut sums = vec![0; buckets];
        for (departure, _) in names.iter().filter_map(|name| self.departure(name)) {
            let hash = keyed_hash(&departure, salt);
            sums[bucket_index(hash, buckets)] ^= hash as u32;
        }
        sums
    }

    /// Returns checksums of the failed, left and pruned members, one for each hash bucket. If `after` is given, only
    /// members with a greater name are included.
    pub(crate) fn departure_sums(&self, after: Option<&NodeName>, salt: &Salt) -> Vec<u32> {
        let names = self.departed_names(after);
        self.sum_departures(&names, salt, num_buckets(names.len()))
    }

    /// Compares this agent's list of failed, left and pruned members with another member's checksums in `request`.
    /// Returns the entries of the hash buckets that differ. The number of checksums must be a power of two.
    pub(crate) fn compare_departures(&self, request: &DepartureRequest, now: Moment) -> Comparison {
        let theirs = &request.sums;
        let mut names = self.departed_names(request.after.as_ref());
        let own = self.sum_departures(&names, &request.salt, theirs.len());
        let loss_age_ms = self.age_of_incomplete_list(now).map(to_millis);
        let mut page = DeparturePage { loss_age_ms, ..DeparturePage::default() };
        if own == *theirs {
            return Comparison { page, may_lack_departures: false };
        }
        compact::sort_by_key(&mut names, |name| *name);
        let mut bytes = 0;
        for (departure, since) in names.into_iter().filter_map(|name| self.departure(name)) {
            let bucket = bucket_index(keyed_hash(&departure, &request.salt), own.len());
            if own[bucket] == theirs[bucket] {
                continue;
            }
            bytes += departure.max_encoded_size();
            let age_ms = to_millis(now.since(since));
            page.departures.push(AgedDeparture { departure, age_ms });
            if bytes >= PAGE_BYTES {
                page.has_more = true;
                break;
            }
        }
        let may_lack_departures = theirs.iter().zip(own).any(|(theirs, own)| *theirs != 0 && *theirs != own);
        Comparison { page, may_lack_departures }
    }

    /// Merges a departure that happened `age` ago. Returns whether the table has changed.
    pub(crate) fn merge_departure(
        &mut self,
        mut departure: Departure,
        age: Duration,
        now: Moment,
        effects: &mut Effects,
    ) -> bool {
        let node = departure.node.clone();
        let is_outdated = node == self.me || self.has_returned_since(&node, departure.ltime);
        if let Fate::Left(member) = &departure.fate
            && self.rows.get(&node).is_some_and(|row| !row.is_active())
        {
            self.merge_leave_kind(&node, member.incarnation, member.versions, effects);
        }
        if is_outdated || !self.is_news(&departure) || !self.admit_departure(&mut departure, now) {
            return false;
        }
        if self.stop_awaiting(&node) {
            effects.relisted.push(node.clone());
        }
        let Departure { ltime, fate, .. } = departure;
        let confirmed = match fate {
            Fate::Failed(_) if !fate.is_assumed_failure() => Some(MemberEventKind::Failed),
            Fate::Left(_) => Some(MemberEventKind::Leave),
            // The event for a pruned member is emitted by `record_removal` below.
            Fate::Failed(_) | Fate::Reaped | Fate::Pruned => None,
        };
        if let Some(kind) = confirmed {
            self.confirm_missed_departure(&node, kind, ltime, effects);
        }
        let since = now.minus(age);
        let (state, member) = match fate {
            Fate::Failed(member) if age < self.config.reconnect_timeout => (State::Failed, member),
            Fate::Left(member) if age < self.config.tombstone_timeout => (State::Left, member),
            Fate::Failed(_) | Fate::Left(_) => return false,
            Fate::Reaped | Fate::Pruned => {
                if self.witnessed_row(&node).is_some_and(|row| !row.is_active()) {
                    // Apply the prune as a leave intent, which also broadcasts it again. This agent has missed the
                    // original broadcast, possibly in a partition. The other members on its side of the partition have
                    // then missed it too.
                    self.handle_leave_intent(
                        &LeaveIntent { ltime, node: node.clone(), prune: true },
                        now,
                        effects,
                    );
                }
                let cause = if fate == Fate::Pruned { RemovalCause::Pruned } else { RemovalCause::Reaped };
                self.record_removal(&node, Removal { ltime, cause }, since, now, effects);
                // The list of removals is bounded and evicts its oldest entry. If the new entry was the oldest, it is
                // already gone again, and nothing has changed.
                return self.removed.removals.get(&node).is_some();
            }
        };
        let mut row = Row::new(node, member.addr, member.meta.as_bytes(), member.versions, now);
        row.incarnation = member.incarnation;
        row.state = state;
        row.state_since = since;
        row.status_ltime = ltime;
        row.native_only = self.config.native_only;
        row.is_secondhand = true;
        self.store_secondhand_row(row, effects)
    }

    /// Validates a departure with the same checks as alive messages and intents. Returns whether it is valid.
    fn admit_departure(&mut self, departure: &mut Departure, now: Moment) -> bool {
        let node = &departure.node;
        if self.config.validate_names && node.validate_strictly().is_err() {
            return false;
        }
        if let Fate::Failed(member) | Fate::Left(member) = &mut departure.fate {
            member.addr = canonical_addr(member.addr);
            let LastKnown { addr, versions, incarnation, .. } = *member;
            let meta = member.meta.as_bytes().to_vec();
            let alive = Alive { incarnation, node: node.clone(), addr, meta, versions };
            // Reject an excessive incarnation instead of clamping it to the limit. The limit rises every second. Each
            // sync would therefore clamp the same record to a higher value, and treat it as new.
            let is_plausible = incarnation <= self.config.ceilings.max_incarnation(now);
            if !is_plausible || !self.is_valid_alive(&alive, addr, now) {
                return false;
            }
        }
        self.witness_intent_time("departure", node, departure.ltime, now)
    }

    fn is_news(&self, departure: &Departure) -> bool {
        let witnessed = self.witnessed_row(&departure.node);
        let is_applicable = match departure.fate {
            Fate::Pruned => witnessed.is_none_or(|row| row.status_ltime <= departure.ltime),
            Fate::Reaped | Fate::Failed(_) | Fate::Left(_) => witnessed.is_none(),
        };
        let known = self.departure(&departure.node);
        is_applicable && known.is_none_or(|(known, _)| precedence(departure) > precedence(&known))
    }

    /// Stores the row of a failed or left member that another member or the snapshot has reported. Returns false if the
    /// table is full.
    ///
    /// No row is evicted to make room. The evicted row would come back with the next sync and evict another one, so
    /// members with full tables would never converge.
    fn store_secondhand_row(&mut self, row: Row, effects: &mut Effects) -> bool {
        let name = row.name.clone();
        if !self.has_room_for_tombstone(&row) {
            return false;
        }
        if self.row(&name).is_some() {
            self.change_row_and_emit(&name, effects, |listed| {
                let has_left = matches!((&listed.state, &row.state), (State::Failed, State::Left));
                let was_assumed = listed.is_assumed();
                *listed = row;
                (has_left && !was_assumed).then_some(MemberEventKind::Leave)
            });
        } else {
            self.removed.forget(&name);
            self.insert_silently(row);
        }
        effects.relisted.push(name);
        true
    }
}

/// Result of comparing the departures with those of another member.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// Departures that the other member may lack.
    pub page: DeparturePage,
    /// Whether the other member may have departures that this agent lacks.
    pub may_lack_departures: bool,
}
