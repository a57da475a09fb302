//! Tests of failed and left members that this agent gets from other members or restores from its snapshot.

use super::*;
use crate::membership::restoration::RESTORATION_TIMEOUT;
use crate::membership::table::MAX_TOMBSTONES;
use crate::membership::{ActiveMember, Completeness, UnreportedMembers};
use crate::model::{ClusterAttachment, Status};
use crate::wire::departures::{Departure, DeparturePage, DepartureRequest, Fate, LastKnown};

const DAY: Duration = Duration::from_secs(86_400);

fn last_known(node: &str) -> LastKnown {
    LastKnown {
        addr: addr(node),
        meta: no_tags().into(),
        versions: Versions::OURS,
        incarnation: Incarnation(5),
    }
}

fn departure(node: &str, ltime: u64, fate: fn(LastKnown) -> Fate) -> Departure {
    Departure { node: name(node), ltime: LamportTime(ltime), fate: fate(last_known(node)) }
}

/// Merges a departure that happened `age` ago. Returns whether the table has changed.
fn learn(me: &mut TestMember, departure: Departure, age: Duration) -> bool {
    let is_news = me.members.merge_departure(departure, age, me.now, &mut Effects::default());
    if me.members.len() < 10 {
        me.members.check_invariants();
    }
    is_news
}

fn status(me: &TestMember, node: &str) -> Option<Status> {
    me.members.row(name(node)).map(Row::status)
}

#[test]
fn secondhand_row_is_not_sent_and_yields_to_any_alive_message() {
    let mut me = TestMember::alone();
    assert!(learn(&mut me, departure("a", 3, Fate::Failed), S(60)));
    assert!(!me.members.has_joined);
    assert_eq!(me.members.build_push_pull(false, EventHistory::default()).rows.len(), 1);
    me.members.handle_alive(
        &Alive { addr: addr("elsewhere"), ..alive("a", 1) },
        me.now,
        &mut Effects::default(),
    );
    assert_eq!(status(&me, "a"), Some(Status::Alive));
}

#[test]
fn only_a_prune_changes_what_was_witnessed() {
    let mut me = TestMember::with(&["a", "b"]);
    me.dead("b", 1, "me");
    for node in ["a", "b", "me"] {
        assert!(!learn(&mut me, departure(node, 9, |_| Fate::Reaped), DAY), "{node}");
        assert!(!learn(&mut me, departure(node, 9, Fate::Left), S(0)), "{node}");
        assert_eq!(learn(&mut me, departure(node, 9, |_| Fate::Pruned), DAY * 100), node != "me");
    }
    assert_eq!(status(&me, "b"), Some(Status::Left), "the prune may be forged");
    me.advance_table(S(6));
    assert_eq!([status(&me, "a"), status(&me, "b")], [Some(Status::Alive), None]);
}

#[test]
fn missed_prune_is_broadcast_only_for_a_member_that_has_stopped() {
    let mut me = TestMember::with(&["a", "b"]);
    me.dead("b", 1, "me");
    me.clear_effects();
    for node in ["a", "b", "unknown"] {
        me.members.merge_departure(departure(node, 9, |_| Fate::Pruned), S(60), me.now, &mut me.effects);
    }
    assert_eq!(me.take_broadcasts(), ["prune b 9"]);
}

#[test]
fn reap_is_remembered_for_good_unless_the_agent_is_alone_and_is_never_passed_on() {
    for (others, is_remembered) in [(&["b"][..], true), (&[], false)] {
        let mut me = TestMember::with(others);
        learn(&mut me, departure("a", 3, Fate::Failed), DAY - S(1));
        me.advance_table(DAY * 100);
        assert_eq!((status(&me, "a"), first_page(&me).departures), (None, Vec::new()));
        assert_eq!(learn(&mut me, departure("a", 3, Fate::Left), S(1)), !is_remembered);
        assert!(learn(&mut me, departure("a", 4, Fate::Failed), S(1)), "the member has joined again");
    }
}

#[test]
fn oldest_removal_is_displaced_and_does_not_return() {
    let mut me = TestMember::alone();
    let mut prune = |number: usize| {
        let departure = departure(&format!("m{number}"), 1, |_| Fate::Pruned);
        me.members.merge_departure(departure, DAY - S(number as u64), me.now, &mut Effects::default())
    };
    assert!((0..=MAX_REMOVALS).all(&mut prune));
    assert!(!prune(0));
    assert!(learn(&mut me, departure("m0", 1, Fate::Failed), S(0)));
    assert!(!learn(&mut me, departure("m1", 1, Fate::Failed), S(0)));
}

#[test]
fn departure_with_a_high_incarnation_is_news_at_most_once() {
    let mut me = TestMember::alone();
    let ceiling = me.members.config().ceilings.max_incarnation(me.now);
    let failure = |incarnation| Departure {
        fate: Fate::Failed(LastKnown { incarnation, ..last_known("a") }),
        ..departure("a", 3, Fate::Failed)
    };
    assert!(learn(&mut me, failure(ceiling), S(0)));
    me.advance_table(S(5));
    assert!(!learn(&mut me, failure(ceiling), S(5)));
    assert!(!learn(&mut me, failure(Incarnation::LAST), S(5)));
}

#[test]
fn prune_outranks_earlier_departures_whatever_their_age() {
    let mut me = TestMember::alone();
    assert!(learn(&mut me, departure("a", 3, Fate::Failed), S(1)));
    assert!(learn(&mut me, departure("a", 7, |_| Fate::Pruned), S(3600)));
    assert!(!learn(&mut me, departure("a", 3, Fate::Failed), S(0)));
    assert_eq!(status(&me, "a"), None);
    assert!(learn(&mut me, departure("a", 8, Fate::Failed), S(0)), "the member has joined again since");
}

#[test]
fn reaped_member_returns_neither_by_a_sync_nor_by_a_younger_departure() {
    let mut me = TestMember::alone();
    merge(
        &mut me.members,
        &push_pull(vec![peer_row("a", 5, PeerState::Dead)]),
        me.now,
        &mut Effects::default(),
    );
    assert!(!learn(&mut me, departure("a", 3, Fate::Failed), DAY));
    assert_eq!(status(&me, "a"), None);
    assert!(learn(&mut me, departure("a", 3, Fate::Failed), DAY - S(5)));
    me.alive("b", 1);
    me.advance_table(S(6));
    assert!(!learn(&mut me, departure("a", 3, Fate::Failed), S(60)));
    assert_eq!(status(&me, "a"), None);
}

#[test]
fn pages_transfer_a_full_table_and_keep_its_limit() {
    let mut sender = TestMember::alone();
    let accepted = (0..MAX_TOMBSTONES + 5)
        .filter(|number| learn(&mut sender, departure(&format!("m{number}"), 1, Fate::Left), S(1)))
        .count();
    assert_eq!(accepted, MAX_TOMBSTONES);
    let compare = |me: &TestMember, after: Option<NodeName>| {
        let salt = [7; 16];
        let sums = me.members.departure_sums(after.as_ref(), &salt);
        let request = DepartureRequest { node: name("me"), after, salt, sums, invites_request: false };
        sender.members.compare_departures(&request, sender.now).page
    };
    let mut me = TestMember::alone();
    let mut page = compare(&me, None);
    assert!(page.has_more);
    while let Some(last) = page.departures.last().map(|last| last.departure.node.clone()) {
        page.departures.into_iter().for_each(|aged| assert!(learn(&mut me, aged.departure, S(1))));
        page = compare(&me, Some(last));
    }
    assert_eq!((me.members.num_left(), compare(&me, None).departures.len()), (MAX_TOMBSTONES, 0));
}

/// Returns a member restored from a snapshot in which `a` is active and `b` failed one minute before the agent stopped.
fn restored(attachment: ClusterAttachment, stopped_at: impl FnOnce(Duration) -> Duration) -> TestMember {
    let mut me = TestMember::alone();
    let date = stopped_at(me.members.system_time(me.now));
    let departed = vec![DatedDeparture { departure: departure("b", 1, Fate::Failed), date: date - S(60) }];
    let member = LastKnown { incarnation: Incarnation::default(), ..last_known("a") };
    let active = ActiveMember { member, ltime: LamportTime(5) };
    let mut unreported = UnreportedMembers::default();
    unreported.insert(name("a"), active.clone());
    let active = [(name("a"), active)].into();
    let previous = PreviousMembers {
        active,
        departed,
        unreported,
        date: Some(date),
        completeness: Completeness::Complete,
    };
    let mut effects = Effects::default();
    me.members.restore(previous, attachment, me.now, &mut effects);
    me.members.tick(me.now, &mut effects);
    assert_eq!(effects.events, []);
    me
}

/// The agent has stopped while it listed both members at one address, and the join of `new` was waiting.
#[test]
fn missed_departure_names_the_member_that_stays_at_its_address() {
    let mut me = TestMember::alone();
    let active = ActiveMember { member: last_known("old"), ltime: LamportTime(5) };
    for who in ["old", "new"] {
        me.members.restoration.unreported.insert(name(who), active.clone());
    }
    me.alive_at("new", 1, addr("old"));
    me.members.merge_departure(departure("old", 5, Fate::Failed), S(1), me.now, &mut me.effects);
    let event = me.effects.events.last().unwrap();
    assert_eq!((&event.member.name, &event.address_sharer), (&name("old"), &Some(name("new"))));
}

#[test]
fn ages_continue_across_a_restart_whatever_the_wall_clock_shows() {
    let ages = |mut me: TestMember| {
        assert_eq!((me.members.is_restoring(), status(&me, "a")), (true, None));
        me.advance_table(RESTORATION_TIMEOUT);
        assert!(!me.members.is_restoring());
        me.members.failed_rows().map(|row| me.now.since(row.state_since).as_secs()).collect::<Vec<_>>()
    };
    assert_eq!(ages(restored(ClusterAttachment::Resumed, |today| today - DAY * 3)), [62, 2]);
    assert_eq!(ages(restored(ClusterAttachment::Resumed, |today| today + DAY)), [62, 2]);
}

#[test]
fn restored_members_age_by_the_absence_and_expire_without_a_removal() {
    for (absence, age) in [(S(100), Some(S(160))), (DAY - S(60), None), (DAY, None)] {
        let mut me = restored(ClusterAttachment::Resumed, |today| today);
        me.members.age_restored_members(absence, me.now, &mut Effects::default());
        assert_eq!(me.members.row(name("b")).map(|row| me.now.since(row.state_since)), age);
        assert_eq!(me.members.completeness(me.now) == Completeness::Complete, absence < DAY);
        assert_eq!(learn(&mut me, departure("b", 1, Fate::Failed), S(1)), age.is_none());
    }
}

#[test]
fn absence_does_not_complete_an_incomplete_list() {
    let mut me = restored(ClusterAttachment::Resumed, |today| today);
    me.members.mark_incomplete(me.now, &mut Effects::default());
    me.members.age_restored_members(DAY - S(60), me.now, &mut Effects::default());
    assert_ne!(me.members.completeness(me.now + (DAY - S(1))), Completeness::Complete);
    assert_eq!(me.members.completeness(me.now + DAY), Completeness::Complete);
}

#[test]
fn assumed_failure_does_not_age_by_the_absence() {
    let mut me = restored(ClusterAttachment::Resumed, |today| today);
    me.advance_table(RESTORATION_TIMEOUT);
    me.members.age_restored_members(DAY - S(1), me.now, &mut Effects::default());
    assert_eq!(me.members.row(name("a")).map(|row| me.now.since(row.state_since)), Some(RESTORATION_TIMEOUT));
}

#[test]
fn nothing_is_restored_after_a_move_but_commands_wait_for_the_rejoin() {
    let me = restored(ClusterAttachment::Alone, |today| today);
    assert_eq!((me.members.len(), me.members.is_restoring()), (1, true));
    assert_ne!(me.members.completeness(me.now), Completeness::Complete);
}

/// Returns the first page of departures that `me` sends to a member that has none yet.
fn first_page(me: &TestMember) -> DeparturePage {
    let request = DepartureRequest {
        node: name("new"),
        after: None,
        salt: [0; 16],
        sums: vec![0],
        invites_request: false,
    };
    me.members.compare_departures(&request, me.now).page
}

#[test]
fn copy_of_a_list_is_incomplete_while_members_are_awaited() {
    let mut me = restored(ClusterAttachment::Resumed, |today| today);
    assert!(first_page(&me).loss_age_ms.is_some());
    me.advance_table(RESTORATION_TIMEOUT);
    assert_eq!(first_page(&me).loss_age_ms, None);
}

#[test]
fn only_an_ack_or_a_newer_join_ends_a_removal() {
    let proofs: [(fn(&mut TestMember), _); 4] = [
        (|_| (), None),
        (|me| me.join("a", 9), None),
        (|me| me.join("a", 10), Some(Status::Failed)),
        (|me| me.members.confirm_return(&name("a"), me.now, &mut me.effects), Some(Status::Failed)),
    ];
    for (prove, expected) in proofs {
        let prune = departure("a", 9, |_| Fate::Pruned);
        let mut witness = TestMember::alone();
        learn(&mut witness, prune.clone(), S(60));
        witness.alive("a", 2);
        prove(&mut witness);
        witness.dead("a", 2, "me");
        witness.advance_table(S(6));
        assert_eq!(status(&witness, "a"), expected);

        let mut restarted = TestMember::alone();
        learn(&mut restarted, first_page(&witness).departures.remove(0).departure, S(1));
        learn(&mut restarted, prune, S(60));
        assert_eq!(status(&restarted, "a"), expected);
    }
}

#[test]
fn row_of_an_earlier_release_shows_that_an_awaited_member_has_left() {
    let mut me = restored(ClusterAttachment::Undated, |today| today);
    for (ltime, expected) in [(4, None), (6, Some(Status::Left))] {
        let row = PeerRow { status_ltime: LamportTime(ltime), ..peer_row("a", 5, PeerState::Left) };
        merge(&mut me.members, &push_pull(vec![row]), me.now, &mut Effects::default());
        assert_eq!(status(&me, "a"), expected, "{ltime}");
    }
}

#[test]
fn leave_or_prune_before_the_last_return_does_not_hide_a_failure() {
    let outdated = [departure("a", 4, Fate::Left), departure("a", 4, |_| Fate::Pruned)];
    for (departure, delay) in outdated.iter().flat_map(|it| [(it, Duration::ZERO), (it, RESTORATION_TIMEOUT)])
    {
        let mut me = restored(ClusterAttachment::Resumed, |today| today);
        me.advance_table(delay);
        me.members.merge_departure(departure.clone(), S(1), me.now, &mut Effects::default());
        me.advance_table(RESTORATION_TIMEOUT);
        assert_eq!(status(&me, "a"), Some(Status::Failed), "{departure:?} after {delay:?}");
    }
}

#[test]
fn list_is_complete_once_it_was_kept_for_as_long_as_members_stay_listed() {
    let mut first = TestMember::alone();
    first.members.restore(
        PreviousMembers::default(),
        ClusterAttachment::Alone,
        first.now,
        &mut Effects::default(),
    );
    first.now += DAY / 2;
    let date = Some(first.members.snapshot_time(first.now));
    let previous = PreviousMembers {
        date,
        completeness: first.members.completeness(first.now),
        ..PreviousMembers::default()
    };
    let mut me = TestMember::alone();
    me.members.restore(previous, ClusterAttachment::Resumed, me.now, &mut Effects::default());
    assert_ne!(me.members.completeness(me.now + (DAY / 2 - S(1))), Completeness::Complete);
    assert_eq!(me.members.completeness(me.now + DAY / 2), Completeness::Complete);
}
