//! Tests of the invariant checks. Each check has to report a violation, and has to accept a similar valid history.

use crate::agreement::{Disagreement, Fact, Facts, compare};
use crate::health_checks;
use crate::membership_checks::{
    MembershipViolation, ObservedRow, Observer, Phase, check_datagram_size, check_destination,
    check_local_member, check_queue_length, check_wakeups,
};
use crate::network::LinkFault;
use crate::setup::{cluster, lan};
use crate::world::{DatagramRewriter, World};
use serf::membership::{Config, Effects, Members, Profile, SelfDescription};
use serf::model::{
    Incarnation, LamportTime, Member, MemberEvent, MemberEventKind, MemberEvents, Meta, Moment, NodeName,
    Status, Tags, Versions,
};
use serf::wire::decode_datagram;
use serf::wire::message::{LeaveIntent, Message, SerfMessage};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use MemberEventKind::{Failed, Join, Leave, Reap, Update};

fn name(s: &str) -> NodeName {
    NodeName::new(s).expect("a short name")
}

fn addr(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 7946))
}

fn event(kind: MemberEventKind, status: Status) -> MemberEvent {
    let name = name("a");
    let addr = addr(1);
    let meta = Meta::from(&b"\xff\x80"[..]);
    let member = Member { name, addr, meta, status, versions: Versions::OURS, incarnation: Incarnation(1) };
    MemberEvent::new(kind, member)
}

/// Returns an event whose member has the matching status.
fn valid_event(kind: MemberEventKind) -> MemberEvent {
    event(
        kind,
        match kind {
            Join | Update => Status::Alive,
            Leave => Status::Left,
            Failed | Reap => Status::Failed,
        },
    )
}

fn observe_events(kinds: &[MemberEventKind]) -> Result<Observer, MembershipViolation> {
    let mut observer = Observer::default();
    kinds.iter().try_for_each(|kind| observer.event(&valid_event(*kind)))?;
    Ok(observer)
}

#[test]
fn member_events_in_wrong_order_are_detected() {
    for good in [
        &[Join][..],
        &[Join, Update, Leave, Join],
        &[Join, Failed, Leave, Reap, Join, Failed, Reap],
        &[Join, Failed, Join],
    ] {
        assert!(observe_events(good).is_ok(), "{good:?}");
    }
    for bad in [
        &[Join, Join][..],
        &[Join, Update, Join],
        &[Leave],
        &[Failed],
        &[Update],
        &[Reap],
        &[Join, Reap],
        &[Join, Leave, Leave],
        &[Join, Leave, Failed],
        &[Join, Failed, Failed],
        &[Join, Failed, Update],
        &[Join, Leave, Reap, Leave],
    ] {
        assert!(matches!(observe_events(bad), Err(MembershipViolation::EventOutOfOrder { .. })), "{bad:?}");
    }
}

#[test]
fn event_with_wrong_status_is_detected() {
    for (before, kind, status) in [
        (&[][..], Join, Status::Left),
        (&[Join], Leave, Status::Alive),
        (&[Join], Leave, Status::Failed),
        (&[Join], Failed, Status::Left),
        (&[Join], Update, Status::Failed),
        (&[Join, Failed], Reap, Status::Alive),
    ] {
        let mut observer = observe_events(before).expect("a valid history");
        let verdict = observer.event(&event(kind, status));
        assert!(
            matches!(verdict, Err(MembershipViolation::EventContradictsItself { .. })),
            "{kind} {status}"
        );
    }
}

#[test]
fn missed_departure_is_allowed_once_and_only_for_a_member_of_the_snapshot() {
    let is_valid = |in_snapshot: &str, kinds: &[MemberEventKind]| {
        let mut observer = Observer::default();
        observer.unreported.insert(name(in_snapshot));
        kinds.iter().all(|kind| {
            let event = valid_event(*kind);
            let delivered = MemberEvents { kind: *kind, members: vec![event.member.clone()] };
            observer.event(&event).and(observer.check_delivery(&delivered)).is_ok()
        })
    };
    for kind in [Leave, Failed] {
        assert!(is_valid("a", &[kind, Join, kind]), "{kind}");
        assert!(!is_valid("b", &[kind]), "{kind}");
        assert!(!is_valid("a", &[kind, kind]), "{kind}");
        assert!(!is_valid("a", &[Join, Leave, Reap, kind]), "{kind}");
    }
}

fn observed_row(incarnation: u32, phase: Phase) -> ObservedRow {
    ObservedRow { name: name("a"), incarnation: Incarnation(incarnation), phase }
}

/// Passes events of the given kinds to an observer, and then several states of the same row. The events in `then` are
/// passed before the last state.
fn observe_rows(
    kinds: &[MemberEventKind],
    then: &[MemberEventKind],
    rows: &[ObservedRow],
) -> Result<(), MembershipViolation> {
    let own_incarnations = BTreeMap::from([(name("a"), Incarnation(9))]);
    let mut observer = observe_events(kinds)?;
    for (i, observed_row) in rows.iter().enumerate() {
        if i + 1 == rows.len() {
            then.iter().try_for_each(|kind| observer.event(&valid_event(*kind)))?;
        }
        observer.table([observed_row.clone()].into_iter(), &own_incarnations)?;
    }
    Ok(())
}

#[test]
fn decreasing_and_unknown_incarnations_are_detected() {
    use Phase::{Alive, Suspect};
    assert_eq!(
        observe_rows(
            &[Join],
            &[],
            &[observed_row(2, Alive), observed_row(3, Suspect), observed_row(3, Alive)]
        ),
        Ok(())
    );
    let decreased = observe_rows(&[Join], &[], &[observed_row(3, Alive), observed_row(2, Alive)]);
    assert_matches!(decreased, Err(MembershipViolation::IncarnationDecreased { .. }));
    // A removed member may start again with a lower incarnation.
    assert_eq!(
        observe_rows(&[Join], &[Failed, Reap, Join], &[observed_row(3, Alive), observed_row(1, Alive)]),
        Ok(())
    );
    let unknown = observe_rows(&[Join], &[], &[observed_row(10, Alive)]);
    assert_matches!(unknown, Err(MembershipViolation::UnknownIncarnation { .. }));
}

#[test]
fn return_without_refutation_is_detected() {
    use Phase::{Alive, Left, Suspect};
    for (kinds, gone) in [(&[Join, Failed][..], Phase::Failed), (&[Join, Leave], Left)] {
        assert_eq!(observe_rows(kinds, &[Join], &[observed_row(3, gone), observed_row(4, Alive)]), Ok(()));
        for back in [Alive, Suspect] {
            let returned = observe_rows(kinds, &[Join], &[observed_row(3, gone), observed_row(3, back)]);
            assert!(
                matches!(returned, Err(MembershipViolation::ReturnedWithoutRefutation { .. })),
                "{gone:?} {back:?}"
            );
        }
    }
}

#[test]
fn difference_between_events_and_table_is_detected() {
    use Phase::{Alive, Left, Suspect};
    let good =
        [(&[Join][..], Alive), (&[Join], Suspect), (&[Join, Failed], Phase::Failed), (&[Join, Leave], Left)];
    for (kinds, phase) in good {
        assert_eq!(observe_rows(kinds, &[], &[observed_row(1, phase)]), Ok(()), "{kinds:?} {phase:?}");
    }
    let bad = [
        (&[][..], Alive),
        (&[Join], Left),
        (&[Join], Phase::Failed),
        (&[Join, Failed], Left),
        (&[Join, Leave], Alive),
        (&[Join, Failed, Reap], Phase::Failed),
    ];
    for (kinds, phase) in bad {
        let verdict = observe_rows(kinds, &[], &[observed_row(1, phase)]);
        assert!(
            matches!(verdict, Err(MembershipViolation::EventsContradictTable { .. })),
            "{kinds:?} {phase:?}"
        );
    }
    // A member is missing from the table, but no event was reported.
    let vanished = observe_events(&[Join]).and_then(|mut o| o.table([].into_iter(), &BTreeMap::new()));
    assert_matches!(vanished, Err(MembershipViolation::EventsContradictTable { .. }));
}

fn single_member() -> Members {
    let me = SelfDescription { name: name("me"), addr: addr(1), tags: Tags::default() };
    let config = Config::for_profile(Profile::Lan);
    Members::new(config, me, Moment::ZERO, &mut Effects::default()).expect("small tags")
}

#[test]
fn local_member_that_is_not_alive_is_detected() {
    let mut members = single_member();
    let mut effects = Effects::default();
    let accusation = LeaveIntent { ltime: LamportTime(5), node: name("me"), prune: false };
    members.handle_leave_intent(&accusation, Moment::ZERO, &mut effects);
    assert_eq!(check_local_member(members.local_row()), Ok(()));
    members.begin_leave(&mut effects);
    assert_eq!(check_local_member(members.local_row()), Err(MembershipViolation::LocalMemberNotAlive));
    members.finish_leave(Moment::ZERO, &mut effects);
    assert_eq!(check_local_member(members.local_row()), Err(MembershipViolation::LocalMemberNotAlive));
}

#[test]
fn oversized_datagrams_queues_and_unknown_destinations_are_detected() {
    assert_eq!(check_datagram_size(1400, &single_member()), Ok(()));
    assert_matches!(check_datagram_size(1401, &single_member()), Err(MembershipViolation::Oversized { .. }));
    assert_eq!(check_queue_length(3, 3), Ok(()));
    assert_matches!(check_queue_length(4, 3), Err(MembershipViolation::QueueTooLong { .. }));
    assert_eq!(check_wakeups(2), Ok(()));
    assert_eq!(check_wakeups(64), Err(MembershipViolation::BusyLoop));
    let members = BTreeSet::from([addr(1)]);
    assert_eq!(check_destination(addr(1), &members, &[]), Ok(()));
    assert_eq!(check_destination(addr(2), &members, &[addr(2)]), Ok(()));
    assert_matches!(
        check_destination(addr(2), &members, &[]),
        Err(MembershipViolation::SentToOutsider { .. })
    );
}

#[test]
fn differences_between_table_and_cluster_are_detected() {
    let fact = Fact { addr: addr(1), meta: vec![1], incarnation: Incarnation(1) };
    let truth = Facts::from([(name("a"), fact.clone()), (name("b"), fact.clone())]);
    assert_eq!(compare(&truth, &truth.clone()), Ok(()));
    let mut view = truth.clone();
    view.remove(&b"a"[..]);
    assert_eq!(compare(&truth, &view), Err(Disagreement::Missing(name("a"))));
    assert_eq!(compare(&view, &truth), Err(Disagreement::NotRunning(name("a"))));
    for wrong in [
        Fact { addr: addr(2), ..fact.clone() },
        Fact { meta: vec![2], ..fact.clone() },
        Fact { incarnation: Incarnation(2), ..fact.clone() },
    ] {
        let view = Facts::from([(name("a"), wrong), (name("b"), fact.clone())]);
        assert_eq!(compare(&truth, &view), Err(Disagreement::Outdated(name("a"))));
    }
}

/// Starts a cluster of two members.
fn pair() -> World {
    let mut world = World::new(1, Config::for_profile(Profile::Lan));
    for n in ["a", "b"] {
        let pid = world.start(&name(n), world.fresh_address(), Tags::default());
        world.join_somewhere(pid);
    }
    world.settle_within(Duration::from_secs(5));
    world
}

/// The simulation itself runs the checks: it panics if a table is changed without an event.
#[test]
#[should_panic = "EventsContradictTable"]
fn simulation_detects_table_change_without_event() {
    let mut world = pair();
    let mut swallowed = Effects::default();
    let now = world.now;
    world.with_node(0, |node, _, _| {
        let dead =
            serf::wire::message::Dead { incarnation: Incarnation(1), node: name("b"), from: name("x") };
        node.table.members.mark_failed_or_left(&dead, now, &mut swallowed);
    });
    world.inspect_all();
}

#[test]
#[should_panic = "no agreement"]
fn simulation_detects_missing_agreement() {
    let mut world = pair();
    let tags = Tags::from_pairs(["swallowed=yes"]).expect("a small tag");
    let now = world.now;
    world.with_node(0, |node, _, _| drop(node.table.members.set_tags(tags, now, &mut Effects::default())));
    world.settle_within(Duration::ZERO);
}

#[test]
#[should_panic = "SentToOutsider"]
fn simulation_detects_datagram_to_unknown_address() {
    let outsider = SocketAddr::from(([203, 0, 113, 1], 7946));
    let stray = crate::node::OutgoingDatagram { to: outsider, bytes: vec![0], probe: None };
    pair().with_node(0, |_, _, out| out.datagrams.push(stray));
}

/// Makes the first of two members report the other one as failed.
fn report_failure(world: &mut World) {
    world.with_node(0, |node, _, out| {
        let member = node.members().row("b").expect("the two know each other").to_member();
        out.member_events.push(MemberEvent::new(Failed, Member { status: Status::Failed, ..member }));
    });
}

#[test]
#[should_panic = "ReachableMemberFailed"]
fn simulation_detects_failure_of_reachable_member() {
    let mut world = pair();
    world.run_for(Duration::from_secs(10));
    report_failure(&mut world);
}

/// The failure itself is accepted, because the member is not reachable. The simulation still panics, because the table
/// lists the member as alive.
#[test]
#[should_panic = "EventsContradictTable"]
fn unreachable_member_may_be_reported_as_failed() {
    let mut world = pair();
    world.run_for(Duration::from_secs(10));
    let [from, to] = [0, 1].map(|pid| BTreeSet::from([world.processes[pid].addr]));
    world.cut(LinkFault { from, to, loss: 1.0 }, Duration::from_secs(1));
    report_failure(&mut world);
}

/// Checks the health of a cluster of three members in which the datagrams of the first one are changed by `rewrite`.
fn check_health_with_rewriter(rewrite: DatagramRewriter) {
    let mut world = cluster(3, 1, lan());
    world.rewriter = Some((world.processes[0].addr, rewrite));
    health_checks::check(&mut world, Duration::from_secs(60));
}

#[test]
fn cluster_without_faults_is_healthy() {
    check_health_with_rewriter(|bytes, _| bytes);
}

/// Drops a datagram if it contains a matching message.
fn without(bytes: Vec<u8>, is_lost: fn(&SerfMessage) -> bool) -> Vec<u8> {
    let mut lost = false;
    let _ = decode_datagram(&bytes, None, |message, _| {
        lost |= matches!(message, Message::Serf(message) if is_lost(&message));
    });
    if lost { Vec::new() } else { bytes }
}

#[test]
#[should_panic = "delivered 1 times to 1 of 3"]
fn health_check_detects_lost_events() {
    check_health_with_rewriter(|bytes, _| {
        without(bytes, |message| matches!(message, SerfMessage::UserEvent(_)))
    });
}

#[test]
#[should_panic = "acks and responses to"]
fn health_check_detects_lost_query_responses() {
    check_health_with_rewriter(|bytes, _| {
        without(bytes, |message| matches!(message, SerfMessage::QueryResponse(_)))
    });
}

#[test]
fn same_seed_produces_same_run() {
    let run = |seed| {
        let mut scenario = crate::scenario::Scenario::from_seed(seed, 5..=8);
        scenario.length =
            scenario.length.min(crate::setup::by_effort(Duration::from_secs(30), Duration::MAX));
        let mut world = World::new(seed, scenario.config.clone());
        world.log = Some(Vec::new());
        scenario.start_members(&mut world);
        scenario.run(&mut world);
        world.log.take()
    };
    let first = run(7);
    assert_eq!(first, run(7));
    assert_ne!(first, run(8));
}
