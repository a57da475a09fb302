//! Checks of the member events, the table and the queues of a process after its steps.

use super::World;
use crate::delivery_checks::check_event_history;
use crate::membership_checks;
use crate::process::Pid;
use serf::messaging::{BroadcastKind, reused_addresses};
use serf::model::{MemberEvent, MemberEventKind};

/// Number of inspections between two full checks, which recompute the table indexes and the size of the event history.
/// Errors in them persist, so later checks find them as well.
const RECOMPUTE_EACH: usize = 4;

impl World {
    pub(super) fn observe(&mut self, pid: Pid, event: &MemberEvent) {
        self.trace(|| {
            let me = &self.processes[pid].name;
            let member = &event.member;
            format!("{me} ({pid}): {} {} incarnation {}", event.kind, member.name, member.incarnation)
        });
        self.tally.count(event.kind.as_str());
        if let Some(log) = &mut self.log {
            log.push((self.now, pid, event.kind, event.member.name.clone()));
        }
        let process = &mut self.processes[pid];
        process.record.last_member_event = self.now;
        if event.kind == MemberEventKind::Join && event.address_sharer.is_some() {
            process.record.joins_wait_until = self.now + reused_addresses::MAX_WAIT;
            self.tally.count("joins at the address of an active member");
        }
        if event.member.name != process.name {
            process.meets_others_at = process.meets_others_at.min(self.now);
        }
        self.tally.add("missed departures", process.observer.is_missed_departure(event).into());
        let verdict = process.observer.event(event);
        self.assert_valid(pid, verdict);
        let verdict = self.check_failure(pid, event);
        self.assert_valid(pid, verdict);
    }

    /// Records the incarnation that a process has given itself. No other process may increase it.
    pub(super) fn record_incarnation(&mut self, pid: Pid) {
        let row = self.node(pid).members().local_row();
        let name = &self.processes[pid].name;
        let incarnation = row.incarnation;
        match self.own_incarnations.get_mut(name) {
            Some(known) => *known = incarnation.max(*known),
            None => drop(self.own_incarnations.insert(name.clone(), incarnation)),
        }
    }

    /// Checks the membership table and the broadcast queue of a process.
    pub(super) fn inspect(&mut self, pid: Pid) {
        let process = &mut self.processes[pid];
        let Some(node) = &process.node else { return };
        let members = node.members();
        let queue = &node.gossip.queue;
        process.inspections += 1;
        let recomputes = process.inspections.is_multiple_of(RECOMPUTE_EACH);
        if recomputes {
            members.check_invariants();
        }
        queue.check_invariants(members.num_active());
        let names = self.own_incarnations.len();
        let announced = members.rows().filter(|row| !row.is_secondhand);
        let mut verdict = process.observer.table(announced.map(Into::into), &self.own_incarnations);
        if !node.is_leaving() {
            verdict = verdict.and(membership_checks::check_local_member(members.local_row()));
        }
        for queued in [
            queue.len(BroadcastKind::Membership),
            queue.len(BroadcastKind::Intent),
            members.num_recent_intents(),
        ] {
            verdict = verdict.and(membership_checks::check_queue_length(queued, names));
        }
        self.assert_valid(pid, verdict);
        if recomputes {
            let events = self.stored_history(pid).events;
            self.assert_valid(pid, check_event_history(events.iter().map(AsRef::as_ref)));
            self.check_stored_events(pid);
            self.check_member_list(pid);
        }
    }

    /// Checks the tables and queues of all processes.
    pub(crate) fn inspect_all(&mut self) {
        (0..self.processes.len()).for_each(|pid| self.inspect(pid));
    }
}
