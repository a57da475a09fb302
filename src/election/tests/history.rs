//! Tests of what one member records about the changes of the leader.

use super::*;

impl Candidate {
    /// Simulates one second of vote requests from `leader`, in which it claims to be the leader.
    pub(super) fn follow(&mut self, leader: &str, round: u32) {
        for _ in 0..2 {
            self.run(MS(500));
            self.receive(
                leader,
                round,
                BallotKind::Request { sent: 0, hold_ms: 3000, confirmed_ms: Some(0) },
            );
        }
        self.run(MS(5));
    }

    /// Returns the descriptions of the recorded leader changes, without the entry for the first leader.
    pub(super) fn story(&self) -> Vec<String> {
        let changes = self.elections.history(&"vip".into(), self.member.now).unwrap().changes;
        changes.iter().filter(|it| it.kind.departure().is_some()).map(|it| it.kind.to_string()).collect()
    }
}

fn witness_of_a() -> Candidate {
    let mut me = Candidate::with(Some(3), &[("a", "active"), ("b", "standby")]);
    me.candidacy.readiness = Readiness::Excluded(Reason::Excluded);
    me.follow("a", 1);
    me
}

#[test]
fn only_a_long_time_without_a_leader_keeps_its_entry() {
    let mut me = witness_of_a();
    me.run(S(4));
    assert_eq!(me.story(), ["no leader was known after a: it did not respond"]);
    me.follow("b", 1);
    me.run(S(20));
    me.follow("a", 2);
    let expected = [
        "b took over from a: it did not respond",
        "no leader was known after b: it did not respond",
        "a had taken over from b by now: it did not respond",
    ];
    assert_eq!(me.story(), expected);
}

#[test]
fn member_that_is_cut_off_does_not_blame_the_leader() {
    let mut me = witness_of_a();
    me.connected.clear();
    me.run(S(30));
    assert_eq!(
        me.story(),
        ["no leader was known after a: this host reached neither it nor a majority of the voters"]
    );
    me.follow("a", 1);
    assert!(me.story().is_empty());
}

#[test]
fn tags_explain_a_handover_only_shortly_afterwards() {
    for (rounds, cause) in
        [(1, "it was put into maintenance"), (3, "it handed over; for the reason, look on a")]
    {
        let mut me = witness_of_a();
        me.receive("a", 1, BallotKind::Release(Precedence::Later));
        (0..rounds).for_each(|_| me.follow("b", 1));
        me.see("a", "maintenance");
        me.follow("b", 1);
        assert_eq!(me.story(), [format!("b took over from a: {cause}")]);
    }
}

#[test]
fn quick_restart_of_a_killed_leader_is_no_handover() {
    let mut me = witness_of_a();
    let kind = BallotKind::Request { sent: 0, hold_ms: 0, confirmed_ms: None };
    let ballot = Ballot { election: "vip".into(), from: name("a"), process: 7, round: 0, kind };
    me.elections.handle_ballot(ballot, addr("a"), &me.member.members, me.member.now, &mut Effects::default());
    me.follow("b", 1);
    assert_eq!(me.story(), ["b took over from a: its agent restarted without a handover"]);
}

#[test]
fn last_sixteen_changes_are_kept() {
    let mut me = witness_of_a();
    for round in 2..20 {
        me.follow("b", round);
        me.follow("a", round);
    }
    assert_eq!(me.story().len(), 16);
    assert!(me.story()[15].starts_with("a took over from b"));
}
