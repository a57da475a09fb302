//! Tests of the events about members that have failed, left or moved while the agent was stopped.

use crate::membership::tests::{S, TestMember, addr, name, no_tags, peer_row};
use crate::membership::{
    DatedDeparture, Effects, Members, RESTORATION_TIMEOUT, SelfDescription, SnapshotEntry,
};
use crate::model::{ClusterAttachment, Incarnation, LamportTime, MemberEvent, Moment, Tags, Versions};
use crate::node::snapshot::line::Description;
use crate::node::snapshot::{Line, SnapshotState};
use crate::wire::departures::{Departure, Fate, LastKnown};
use crate::wire::message::{PeerRow, PeerState};
use std::time::Duration;

/// Lamport time at which the members in the snapshot have joined.
const JOINED: u64 = 5;

/// Returns a snapshot in which `members` are active. Each entry is a member name and the label of its test address.
fn snapshot(members: &[(&str, &str)]) -> SnapshotState {
    let mut state = SnapshotState::new(true);
    let description =
        Description { meta: no_tags().into(), versions: Versions::OURS, ltime: LamportTime(JOINED) };
    for (node, at) in members {
        state.record_change(&Line::Active(name(node), addr(at), description.clone()));
    }
    state
}

fn restart(snapshot: &SnapshotState) -> TestMember {
    let mut me = TestMember::alone();
    me.apply_rule(|members, now, effects| {
        members.restore(snapshot.previous_members(), ClusterAttachment::Resumed, now, effects)
    });
    me
}

/// Returns a record that `a` has failed or left, as reported by a member that last saw `a` at a different address.
fn departure(fate: fn(LastKnown) -> Fate, ltime: u64, incarnation: u32) -> Departure {
    let incarnation = Incarnation(incarnation);
    let member =
        LastKnown { addr: addr("new"), meta: no_tags().into(), versions: Versions::OURS, incarnation };
    Departure { node: name("a"), ltime: LamportTime(ltime), fate: fate(member) }
}

impl TestMember {
    fn learn(&mut self, fate: fn(LastKnown) -> Fate, ltime: u64, incarnation: u32) {
        let departure = departure(fate, ltime, incarnation);
        self.apply_rule(|members, now, effects| members.merge_departure(departure, S(1), now, effects));
    }

    fn sync_row(&mut self, state: PeerState, ltime: u64) {
        self.merge(vec![PeerRow { status_ltime: LamportTime(ltime), ..peer_row("a", 3, state) }]);
    }

    /// Returns the events except reaps, as in `leave a@old`.
    fn events_with_addresses(&self) -> String {
        let describe = |MemberEvent { kind, member, .. }: &MemberEvent| {
            let at = ["old", "other", "new", "me"].into_iter().find(|at| addr(at) == member.addr).unwrap();
            format!("{} {}@{at}", kind.as_str().replace("member-", ""), member.name)
        };
        let events = self.effects.events.iter().map(describe).filter(|event| !event.starts_with("reap"));
        events.collect::<Vec<_>>().join(", ")
    }
}

/// Each case is tested at three points in time: while the restarted agent is still waiting for `a` to appear, after it
/// has assumed that `a` failed, and after another restart.
#[test]
fn missed_departure_is_reported_once_and_only_with_evidence() {
    type News = fn(&mut TestMember);
    let rows: [(News, &str); 15] = [
        (|_| (), ""),
        (|me| me.alive_at("a", 1, addr("old")), "join a@old"),
        (|me| me.learn(Fate::Failed, JOINED, 3), "failed a@old"),
        (|me| me.learn(Fate::Left, JOINED + 1, 3), "leave a@old"),
        (|me| me.learn(|_| Fate::Pruned, JOINED + 1, 0), "leave a@old"),
        (|me| me.prune("a", JOINED + 1), "leave a@old"),
        (|me| me.sync_row(PeerState::Dead, JOINED), "failed a@old"),
        (|me| me.sync_row(PeerState::Left, JOINED + 1), "leave a@old"),
        // No event is expected for a failure that another member has merely assumed, or for a departure that predates
        // the last join of `a`.
        (|me| me.learn(Fate::Failed, JOINED + 1, 0), ""),
        (|me| me.learn(Fate::Left, JOINED - 1, 3), ""),
        (|me| me.sync_row(PeerState::Dead, JOINED - 1), ""),
        // A name or an address is reused.
        (|me| me.alive_at("a", 1, addr("new")), "leave a@old, join a@new"),
        (|me| me.alive_at("a", 1, addr("other")), "leave a@old, leave b@other, join a@other"),
        (
            |me| {
                me.alive_at("c", 1, addr("old"));
                me.sync_row(PeerState::Left, JOINED + 1);
                me.learn(Fate::Left, JOINED + 1, 3);
            },
            "leave a@old, join c@old",
        ),
        (
            |me| {
                me.sync_row(PeerState::Dead, JOINED);
                me.learn(Fate::Failed, JOINED, 3);
                me.alive_at("a", 4, addr("new"));
            },
            "failed a@old, join a@new",
        ),
    ];
    let first = snapshot(&[("a", "old"), ("b", "other")]);
    let assumed = || {
        let mut me = restart(&first);
        me.advance_table(RESTORATION_TIMEOUT);
        me
    };
    let mut second = first.clone();
    let me = assumed();
    let Some(SnapshotEntry::Departed(failure)) = me.members.snapshot_entry(&name("a"), me.now) else {
        panic!()
    };
    second.record_change(&Line::Departed(Box::new(failure)));
    for (row, (news, expected)) in rows.into_iter().enumerate() {
        for (when, mut me) in [("early", restart(&first)), ("late", assumed()), ("again", restart(&second))] {
            for _ in 0..2 {
                news(&mut me);
                me.advance_table(RESTORATION_TIMEOUT);
            }
            assert_eq!(me.events_with_addresses(), expected, "row {row}, {when}");
        }
    }
}

#[test]
fn failure_that_was_reported_or_never_concerned_this_agent_causes_no_event() {
    let mut reported = snapshot(&[("a", "old")]);
    reported.record_change(&Line::NotAlive(name("a")));
    let copy = DatedDeparture { departure: departure(Fate::Failed, JOINED, 0), date: Duration::ZERO };
    reported.record_change(&Line::Departed(Box::new(copy)));
    reported.record_change(&Line::Date(Duration::ZERO));
    for state in [reported, snapshot(&[])] {
        let mut me = restart(&state);
        me.learn(Fate::Failed, JOINED, 0);
        me.learn(Fate::Failed, JOINED, 3);
        me.alive_at("a", 4, addr("other"));
        assert_eq!(me.events_with_addresses(), "join a@other");
    }
}

#[test]
fn nothing_is_reported_after_a_long_absence_or_in_another_cluster() {
    let causes: [fn(&mut Members, Moment, &mut Effects); 2] = [
        |members, now, effects| {
            members.age_restored_members(members.config().tombstone_timeout, now, effects)
        },
        Members::forget_previous_cluster,
    ];
    for cause in causes {
        let mut me = restart(&snapshot(&[("a", "old")]));
        me.apply_rule(cause);
        me.learn(Fate::Left, JOINED + 1, 3);
        assert_eq!(me.events_with_addresses(), "");
    }
}

#[test]
fn leave_of_the_previous_holder_of_the_own_address_precedes_the_own_join() {
    let mut me = TestMember::alone();
    let description = SelfDescription { name: name("me"), addr: addr("me"), tags: Tags::default() };
    me.members = Members::new(me.members.config().clone(), description, me.now, &mut me.effects).unwrap();
    let previous = snapshot(&[("a", "me")]).previous_members();
    me.members.restore(previous, ClusterAttachment::Resumed, me.now, &mut me.effects);
    assert_eq!(me.events_with_addresses(), "leave a@me, join me@me");
}

#[test]
fn member_that_was_removed_while_it_was_active_is_reported_at_the_start() {
    for (has_departed, expected) in [(false, "leave a@old"), (true, "")] {
        let mut state = snapshot(&[("a", "old")]);
        let prune =
            DatedDeparture { departure: departure(|_| Fate::Pruned, JOINED + 1, 0), date: Duration::ZERO };
        state.record_change(&Line::Departed(Box::new(prune)));
        if has_departed {
            state.record_change(&Line::NotAlive(name("a")));
        }
        let mut me = restart(&super::read(&state.to_bytes(), true).state);
        me.advance_table(RESTORATION_TIMEOUT);
        assert_eq!(me.events_with_addresses(), expected);
        assert!(me.members.row(name("a")).is_none());
    }
}

#[test]
fn member_that_joins_during_the_own_leave_is_reported_when_it_has_gone() {
    let mut state = snapshot(&[]);
    state.record_change(&Line::Leave);
    let description =
        Description { meta: no_tags().into(), versions: Versions::OURS, ltime: LamportTime(JOINED) };
    state.record_change(&Line::Active(name("a"), addr("old"), description));
    let mut me = restart(&state);
    me.learn(Fate::Left, JOINED + 1, 3);
    assert_eq!(me.events_with_addresses(), "leave a@old");
}
