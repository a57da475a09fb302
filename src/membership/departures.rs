//! Departures that this process has not witnessed. It reads them from its snapshot (`restoration`), or receives them from
//! other members (`wire/departures.rs`), so that all agents list the same failed and left members.
//!
//! Such a member gets a *secondhand* row. Users see it like any other row, and the agent tries to reconnect to it if it
//! has failed. But the member may be running by now, so the protocol treats the row as absent: syncs do not send it, and
//! any alive message replaces it. Adding the row causes no member event, because the handlers have either run already,
//! or belong to a host that was not there.
//!
//! A departure never changes what this process has witnessed. Among secondhand departures of one member, the later one
//! wins. A prune is a departure too, and is remembered for as long as the member could have stayed listed. Otherwise a
//! host that was off during the prune would bring the member back.

use super::delta::{bucket_index, num_buckets};
use super::effects::Effects;
use super::row::{Row, State};
use super::table::{MAX_TOMBSTONES, Members};
use super::unlisted::{ListOrigin, Removal, RemovalCause};
use crate::model::{Incarnation, LamportTime, MemberEventKind, Moment, NodeName, canonical_addr, compact};
use crate::wire::delta::Salt;
use crate::wire::departures::{
    AgedDeparture, Departure, DeparturePage, DepartureRequest, Fate, LastKnown, PAGE_BYTES,
};
use crate::wire::message::Alive;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;
use std::time::Duration;

/// Maximum number of departures: the failed and left members, and as many removed ones.
pub const MAX_DEPARTURES: usize = 2 * MAX_TOMBSTONES;

/// Returns the values by which two departures of one member are ordered. They are Lamport times and incarnations rather
/// than ages, because a host without a battery for its clock does not know for how long it was off.
fn precedence(departure: &Departure) -> (LamportTime, u8, Incarnation) {
    let incarnation = departure.fate.last_known().map(|member| member.incarnation);
    (departure.ltime, departure.fate.rank(), incarnation.unwrap_or_default())
}

/// Returns the keyed hash of a departure. It omits the Lamport time, which HashiCorp's agents keep raising.
fn keyed_hash(departure: &Departure, salt: &Salt) -> u64 {
    let (_, rank, incarnation) = precedence(departure);
    let mut hasher = SipHasher13::new_with_key(salt);
    hasher.write(&[rank]);
    hasher.write(&incarnation.0.to_le_bytes());
    hasher.write(departure.node.as_bytes());
    hasher.finish()
}

fn to_millis(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}

impl Members {
    /// Returns the departure of another member and its time, if the member has failed, has left or was pruned.
    pub(super) fn departure(&self, name: &NodeName) -> Option<(Departure, Moment)> {
        let node = name.clone();
        let Some(row) = self.row(name) else {
            let removal = self.removals.get(name).filter(|removal| removal.cause == RemovalCause::Pruned)?;
            let departure = Departure { node, ltime: removal.ltime, fate: Fate::Pruned };
            return Some((departure, self.removals.entry_time(name)?));
        };
        let Row { addr, versions, incarnation, .. } = *row;
        let member = LastKnown { addr, meta: row.meta.clone(), versions, incarnation };
        let fate = match row.state {
            State::Alive | State::Suspect(_) => return None,
            _ if *name == self.me => return None,
            // The delay before the removal must not make a restart forget the prune.
            _ if self.prunes.get(name).is_some() => Fate::Pruned,
            State::Failed => Fate::Failed(member),
            State::Left => Fate::Left(member),
        };
        Some((Departure { node, ltime: row.status_ltime, fate }, row.state_since))
    }

    /// Returns the names that may have a departure and that follow `after`, in no particular order.
    fn departed_names(&self, after: Option<&NodeName>) -> Vec<&NodeName> {
        let listed = self.failed_rows().chain(self.rows_of_left_members()).map(|row| &row.name);
        let removed = self.removals.iter().map(|(name, _)| name);
        listed.chain(removed).filter(|name| Some(*name) > after).collect()
    }

    fn sum_departures(&self, names: &[&NodeName], salt: &Salt, buckets: usize) -> Vec<u32> {
        let mut sums = vec![0; buckets];
        for (departure, _) in names.iter().filter_map(|name| self.departure(name)) {
            let hash = keyed_hash(&departure, salt);
            sums[bucket_index(hash, buckets)] ^= hash as u32;
        }
        sums
    }

    /// Returns the checksums of the departures whose names follow `after`.
    pub(crate) fn departure_sums(&self, after: Option<&NodeName>, salt: &Salt) -> Vec<u32> {
        let names = self.departed_names(after);
        self.sum_departures(&names, salt, num_buckets(names.len()))
    }

    /// Compares the departures with those of a request, whose number of checksums has to be a power of two.
    pub(crate) fn compare_departures(&self, request: &DepartureRequest, now: Moment) -> Comparison {
        let theirs = &request.sums;
        let mut names = self.departed_names(request.after.as_ref());
        let own = self.sum_departures(&names, &request.salt, theirs.len());
        let loss_age_ms = self.age_of_loss(now).map(to_millis);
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

    /// Merges a departure that has taken place `age` ago. Returns whether it has changed anything.
    pub(crate) fn merge_departure(
        &mut self,
        mut departure: Departure,
        age: Duration,
        now: Moment,
        effects: &mut Effects,
    ) -> bool {
        let node = departure.node.clone();
        let is_outdated =
            self.witnessed_row(&node).is_some() || self.has_returned_since(&node, departure.ltime);
        if is_outdated || !self.admit_departure(&mut departure, now) {
            return false;
        }
        if self.stop_awaiting(&node) {
            effects.relisted.push(node.clone());
        }
        if age >= self.retention(&departure.fate) || !self.is_news(&departure) {
            return false;
        }
        let since = now.minus(age);
        let (state, member) = match departure.fate {
            Fate::Failed(member) => (State::Failed, member),
            Fate::Left(member) => (State::Left, member),
            Fate::Pruned => {
                self.remove_member(&node, effects);
                self.record_removal(&node, departure.ltime, RemovalCause::Pruned, since, effects);
                return true;
            }
        };
        let mut row = Row::new(node, member.addr, member.meta.as_bytes(), member.versions, now);
        row.incarnation = member.incarnation;
        row.state = state;
        row.state_since = since;
        row.status_ltime = departure.ltime;
        row.native_only = self.config.native_only;
        row.is_secondhand = true;
        self.store_secondhand_row(row, effects)
    }

    /// Applies the checks for alive messages and intents to a departure. Returns whether the departure is valid.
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
            // An incarnation that was lowered to the rising ceiling would make the departure news again and again.
            let is_plausible = incarnation <= self.config.ceilings.max_incarnation(now);
            if !is_plausible || !self.is_valid_alive(&alive, addr, now) {
                return false;
            }
        }
        self.witness_intent_time("departure", node, departure.ltime, now)
    }

    /// Returns for how long a departure is kept.
    pub(super) fn retention(&self, fate: &Fate) -> Duration {
        match fate {
            Fate::Failed(_) => self.config.reconnect_timeout,
            Fate::Left(_) => self.config.tombstone_timeout,
            Fate::Pruned => self.config.reconnect_timeout.max(self.config.tombstone_timeout),
        }
    }

    fn is_news(&self, departure: &Departure) -> bool {
        if let Some((known, _)) = self.departure(&departure.node) {
            return precedence(departure) > precedence(&known);
        }
        // Members that have noticed a failure later still list the member after this agent has reaped it.
        let reaped = self.removals.get(&departure.node);
        departure.fate == Fate::Pruned || reaped.is_none_or(|reaped| departure.ltime > reaped.ltime)
    }

    /// Adds a secondhand row, or replaces an earlier one. Returns false if the table has no room. Nothing is evicted for
    /// such a row, because members with full tables would keep replacing each other's tombstones.
    fn store_secondhand_row(&mut self, row: Row, effects: &mut Effects) -> bool {
        let name = row.name.clone();
        if !self.has_room_for_tombstone(&row) {
            return false;
        }
        if self.row(&name).is_some() {
            self.change_row_and_emit(&name, effects, |listed| {
                let has_left = matches!((&listed.state, &row.state), (State::Failed, State::Left));
                *listed = row;
                has_left.then_some(MemberEventKind::Leave)
            });
        } else {
            self.reaped_members.forget_reaped(&name);
            self.insert_silently(row);
        }
        effects.relisted.push(name);
        true
    }

    /// Returns the earliest Lamport time for a member that returns. A member that is reconnected sends no join intent,
    /// so an earlier prune would otherwise take precedence over its next failure.
    pub(super) fn supersede_prune(&mut self, name: &NodeName, now: Moment) -> LamportTime {
        let prune = self.removals.get(name).filter(|removal| removal.cause == RemovalCause::Pruned);
        let ltime = prune.map(|prune| prune.ltime.next());
        ltime.filter(|ltime| self.clock.witness(*ltime, now)).unwrap_or_default()
    }

    /// Records that a member was removed from the table at the time `at`.
    pub(super) fn record_removal(
        &mut self,
        name: &NodeName,
        ltime: LamportTime,
        cause: RemovalCause,
        at: Moment,
        effects: &mut Effects,
    ) {
        self.removals.insert(name.clone(), at, Removal { ltime, cause });
        if cause == RemovalCause::Pruned {
            effects.relisted.push(name.clone());
        }
        if self.removals.len() > MAX_TOMBSTONES {
            self.forget_oldest_removal(effects);
        }
    }

    /// Forgets up to `limit` removals of members that would no longer be listed anywhere.
    pub(super) fn forget_old_removals(&mut self, limit: usize, now: Moment, effects: &mut Effects) {
        for _ in 0..limit {
            if self.removals.earliest_time() + self.retention(&Fate::Pruned) > now {
                break;
            }
            self.forget_oldest_removal(effects);
        }
    }

    fn forget_oldest_removal(&mut self, effects: &mut Effects) {
        if let Some((name, Removal { cause: RemovalCause::Pruned, .. })) = self.removals.pop_earliest() {
            effects.relisted.push(name);
        }
    }

    /// Drops everything that this process has not witnessed, because the host seems to have moved to another cluster.
    pub(crate) fn forget_previous_cluster(&mut self, now: Moment, effects: &mut Effects) {
        if self.restoration.origin == ListOrigin::Own {
            self.record_loss(Duration::ZERO, now, effects);
        }
        effects.relisted.extend(self.take_awaited_names());
        let names: Vec<NodeName> = self.departed_names(None).into_iter().cloned().collect();
        for name in names {
            if self.witnessed_row(&name).is_none() {
                self.remove_silently(&name);
                self.removals.remove(&name);
                effects.relisted.push(name);
            }
        }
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
