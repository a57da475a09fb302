//! Orders the events about members that have the same address, as after a container was killed and replaced under a new
//! name. A script that removes the address for the late failure of the old member would remove the new one.
//!
//! **A join at the address of an active member waits for that member's departure, for at most [`MAX_WAIT`]. If the
//! departure comes after the join has been delivered, the join is repeated.**
//!
//! The second rule is needed because the new member can become known first, for example in an agent's first sync. A
//! repeated join makes a script that only appends write a second line. So it is kept rare: it follows neither the
//! broadcast of `serf force-leave` for a failed member nor a reap, and the agent's own join is never repeated. It does
//! follow a leave that a sync brings, because a sync does not show whether that leave was forced.

use crate::membership::Members;
use crate::model::{MemberEvent, MemberEventKind, Moment, NodeName};
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum time for which a join waits. A member that has not failed by then evidently still answers.
pub const MAX_WAIT: Duration = Duration::from_secs(30);

/// Maximum number of waiting joins. Further joins are delivered at once.
const MAX_WAITING_JOINS: usize = 1_000;

#[derive(Debug)]
struct WaitingJoin {
    join: MemberEvent,
    /// Latest update of the member, which must not overtake the join.
    update: Option<MemberEvent>,
    until: Moment,
}

impl WaitingJoin {
    fn into_events(self) -> impl Iterator<Item = MemberEvent> {
        [self.join].into_iter().chain(self.update)
    }
}

/// Joins that wait for the departure of another member, the oldest first.
#[derive(Debug, Default)]
pub struct WaitingJoins(VecDeque<WaitingJoin>);

impl WaitingJoins {
    /// Adds an event. Returns the events that have to be delivered now.
    pub fn admit(&mut self, event: MemberEvent, members: &Members, now: Moment) -> Vec<MemberEvent> {
        let waiting_at = self.position(&event.member.name);
        match (event.kind, waiting_at) {
            (MemberEventKind::Join, _)
                if event.address_sharer.is_some() && self.0.len() < MAX_WAITING_JOINS =>
            {
                self.0.push_back(WaitingJoin { join: event, update: None, until: now + MAX_WAIT });
                Vec::new()
            }
            (MemberEventKind::Update, Some(at)) => {
                self.0[at].update = Some(event);
                Vec::new()
            }
            (MemberEventKind::Leave | MemberEventKind::Failed, _) => {
                let mut events = waiting_at.map(|at| self.release(at)).unwrap_or_default();
                let successor = self.announce_sharer(&event, members);
                events.push(event);
                events.extend(successor);
                events
            }
            _ => vec![event],
        }
    }

    /// Returns the join of the member that stays at the address of a departed one.
    fn announce_sharer(&mut self, departure: &MemberEvent, members: &Members) -> Vec<MemberEvent> {
        let Some(name) = &departure.address_sharer else { return Vec::new() };
        if let Some(at) = self.position(name) {
            return self.release(at);
        }
        let row = members.row(name).filter(|row| row.is_active() && row.addr == departure.member.addr);
        let row = row.filter(|row| row.name != *members.local_name());
        Vec::from_iter(row.map(|row| MemberEvent::new(MemberEventKind::Join, row.to_member())))
    }

    fn position(&self, name: &NodeName) -> Option<usize> {
        self.0.iter().position(|waiting| waiting.join.member.name == *name)
    }

    fn release(&mut self, at: usize) -> Vec<MemberEvent> {
        self.0.remove(at).into_iter().flat_map(WaitingJoin::into_events).collect()
    }

    /// Returns when [`WaitingJoins::take_due`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.0.front().map_or(Moment::NEVER, |waiting| waiting.until)
    }

    /// Removes and returns the events whose wait has ended by `now`.
    pub fn take_due(&mut self, now: Moment) -> Vec<MemberEvent> {
        let num_due = self.0.partition_point(|waiting| waiting.until <= now);
        self.0.drain(..num_due).flat_map(WaitingJoin::into_events).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{TestMember, addr, name, peer_row};
    use crate::model::Incarnation;
    use crate::wire::message::{Dead, PeerState};

    /// Applies steps to a table in which `old` is alive, and returns the events that each step delivers. All members
    /// except `other` and `predecessor` have the address of `old`.
    fn play(steps: &str) -> String {
        let mut me = TestMember::with(&["old"]);
        me.effects.events.clear();
        let mut joins = WaitingJoins::default();
        let mut log = Vec::new();
        for (step, who) in steps.split(", ").map(|step| step.split_once(' ').unwrap()) {
            match step {
                "join" if who == "other" => me.alive_at(who, 1, addr(who)),
                "join" if who == "predecessor" => me.alive_at(who, 1, me.members.local_row().addr),
                "join" => me.alive_at(who, 1, addr("old")),
                "update" => me.apply_rule(|members, now, effects| {
                    let mut alive = members.row(name(who)).unwrap().alive_message();
                    alive.incarnation = alive.incarnation.next();
                    alive.meta = b"role".to_vec();
                    members.handle_alive(&alive, now, effects);
                }),
                "fail" => me.apply_rule(|members, now, effects| {
                    let dead = Dead { incarnation: Incarnation(9), node: name(who), from: name("me") };
                    members.mark_failed_or_left(&dead, now, effects);
                }),
                "prune" => me.prune(who, 9),
                "force" => me.leave(who, 9),
                "sync-left" => me.merge(vec![peer_row(who, 9, PeerState::Left)]),
                _ => me.now += Duration::from_secs(who.parse().unwrap()),
            }
            let mut events = joins.take_due(me.now);
            for event in std::mem::take(&mut me.effects.events) {
                events.extend(joins.admit(event, &me.members, me.now));
            }
            let describe =
                |it: &MemberEvent| format!("{} {}", &it.kind.as_str()["member-".len()..], it.member.name);
            log.push(events.iter().map(describe).collect::<Vec<_>>().join(", "));
        }
        log.join("|")
    }

    #[test]
    fn join_follows_the_departure_of_the_previous_member_at_its_address() {
        for (steps, expected) in [
            ("fail old, join new", "failed old|join new"),
            ("join new, join other, fail old", "|join other|failed old, join new"),
            ("join new, update new, fail old", "||failed old, join new, update new"),
            // The old member still answers, or its failure is detected late.
            ("join new, wait 29, wait 1, fail old", "||join new|failed old, join new"),
            // The member that this agent has learned of last is the one that is gone.
            ("join stale, fail stale", "|join stale, failed stale, join old"),
            ("join a, join b, fail old, fail a", "||failed old, join a|failed a, join b"),
            // An operator removes the old member later.
            ("fail old, join new, prune old", "failed old|join new|leave old"),
            ("fail old, join new, force old", "failed old|join new|leave old"),
            // This agent was cut off while the old member left, and a later sync corrects the failure.
            ("join new, fail old, sync-left old", "|failed old, join new|leave old, join new"),
            // This agent has itself taken the address of a member that others still list as alive.
            ("join predecessor, fail predecessor", "|join predecessor, failed predecessor"),
        ] {
            assert_eq!(play(steps), expected, "{steps}");
        }
    }
}
