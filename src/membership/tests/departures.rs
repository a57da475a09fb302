//! Tests of secondhand rows, and of their restoration from a snapshot.

use super::*;
use crate::membership::restoration::RESTORATION_TIMEOUT;
use crate::membership::table::MAX_TOMBSTONES;
use crate::membership::{ActiveMember, ListLoss};
use crate::model::{Standing, Status};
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

/// Merges a departure of this age. Returns whether it was news.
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
fn departure_changes_nothing_that_was_witnessed() {
    let mut me = TestMember::with(&["a", "b"]);
    me.dead("b", 1, "me");
    for node in ["a", "b", "me"] {
        assert!(!learn(&mut me, departure(node, 9, |_| Fate::Pruned), S(0)), "{node}");
    }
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

/// Returns a member whose snapshot lists `a` as active and `b` as failed a minute before the stop.
fn restored(standing: Standing, stopped_at: impl FnOnce(Duration) -> Duration) -> TestMember {
    let mut me = TestMember::alone();
    let date = stopped_at(me.members.date(me.now));
    let departed = vec![DatedDeparture { departure: departure("b", 1, Fate::Failed), date: date - S(60) }];
    let active = ActiveMember { member: last_known("a"), ltime: LamportTime(5) };
    let previous = PreviousMembers { active: [(name("a"), active)].into(), departed, date, loss: None };
    let mut effects = Effects::default();
    me.members.restore(previous, standing, me.now, &mut effects);
    me.members.tick(me.now, &mut effects);
    assert_eq!(effects.events, []);
    me
}

#[test]
fn ages_continue_across_a_restart_even_if_the_wall_clock_is_behind() {
    let ages = |mut me: TestMember| {
        assert_eq!((me.members.is_restoring(), status(&me, "a")), (true, None));
        me.advance_table(RESTORATION_TIMEOUT);
        assert!(!me.members.is_restoring());
        me.members.failed_rows().map(|row| me.now.since(row.state_since).as_secs()).collect::<Vec<_>>()
    };
    assert_eq!(ages(restored(Standing::Resumed, |today| today - S(3600))), [3662, 3602]);
    assert_eq!(ages(restored(Standing::Resumed, |today| today + DAY)), [62, 2]);
}

#[test]
fn nothing_is_restored_after_a_move_or_after_the_timeouts_but_commands_wait_for_the_rejoin() {
    let moved = restored(Standing::Alone, |today| today);
    let expired = restored(Standing::Resumed, |today| today - DAY);
    for (me, is_loss) in [(moved, true), (expired, false)] {
        assert_eq!((me.members.len(), me.members.is_restoring()), (1, true));
        assert_eq!(me.members.recent_loss(me.now).is_some(), is_loss);
    }
}

/// Returns the response to a member that knows no departures.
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
fn only_an_agent_without_a_list_takes_over_the_loss_of_another_one() {
    let age = first_page(&restored(Standing::Alone, |today| today)).loss_age_ms.map(Duration::from_millis);
    for (mut me, expected) in
        [(TestMember::alone(), true), (restored(Standing::Resumed, |today| today), false)]
    {
        me.members.inherit_loss(age, me.now, &mut Effects::default());
        assert_eq!(me.members.recent_loss(me.now).is_some(), expected);
    }
}

#[test]
fn prune_does_not_hide_the_failure_of_a_member_that_was_reconnected_after_it() {
    let prune = departure("a", 9, |_| Fate::Pruned);
    let mut witness = TestMember::alone();
    learn(&mut witness, prune.clone(), S(60));
    witness.members.handle_alive(&alive("a", 2), witness.now, &mut Effects::default());
    witness.dead("a", 2, "me");
    let failure = first_page(&witness).departures.remove(0).departure;
    let mut restarted = TestMember::alone();
    learn(&mut restarted, failure, S(1));
    learn(&mut restarted, prune, S(60));
    assert_eq!(status(&restarted, "a"), Some(Status::Failed));
}

#[test]
fn row_of_an_earlier_release_shows_that_an_awaited_member_has_left() {
    let mut me = restored(Standing::Undated, |today| today);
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
        let mut me = restored(Standing::Resumed, |today| today);
        me.advance_table(delay);
        me.members.merge_departure(departure.clone(), S(1), me.now, &mut Effects::default());
        me.advance_table(RESTORATION_TIMEOUT);
        assert_eq!(status(&me, "a"), Some(Status::Failed), "{departure:?} after {delay:?}");
    }
}

#[test]
fn loss_of_the_list_counts_for_as_long_as_members_stay_listed() {
    let mut me = TestMember::alone();
    let previous = PreviousMembers { loss: Some(ListLoss::Undated), ..PreviousMembers::default() };
    me.members.restore(previous, Standing::Alone, me.now, &mut Effects::default());
    assert_eq!(me.members.recent_loss(me.now + DAY / 2), Some(ListLoss::At(me.members.date(me.now))));
    assert_eq!(me.members.recent_loss(me.now + DAY), None);
}
