//! Delivery of member events and user events to event handlers after coalescing, and graceful leaves.

use crate::delivery_checks::{DeliveredEvent, DeliveryLog};
use crate::network::NetworkFaults;
use crate::node::Node;
use crate::process::Pid;
use crate::setup::{cluster, lan, start_unjoined};
use crate::world::World;
use serf::messaging::coalesce::{COALESCE_PERIOD, QUIESCENT_PERIOD};
use serf::model::{LamportTime, Moment, Status, UserEvent};
use std::collections::BTreeMap;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;

/// After all faults have ended, the last event that handlers received about each member matches its state. The
/// simulation also checks after each delivery that no event is delivered twice in a row.
#[test]
fn handlers_receive_last_event_of_every_member() {
    for seed in 0..6 {
        let mut world = cluster(12, seed, lan());
        world.inject_faults(NetworkFaults { loss: 0.1, ..NetworkFaults::default() }, S(60));
        for pid in 1..7 {
            match pid % 3 {
                0 => world.crash(pid),
                1 => drop(world.with_node(pid, Node::leave)),
                _ => world.pause(pid, S(25)),
            }
            let pause = Duration::from_millis(world.rng.u64(0..4000));
            world.run_for(pause);
        }
        world.run_for(S(120));
        let before = world.tally.get("deliveries of member events");
        assert!(before > 0);
        for pid in world.pick(|p| p.is_active()) {
            let verdict = world.processes[pid].observer.check_last_deliveries();
            world.assert_valid(pid, verdict);
        }
    }
}

/// If fifty members join at the same time, the handlers receive a few combined events instead of fifty.
#[test]
fn simultaneous_joins_are_coalesced() {
    const N: usize = 50;
    let mut world = start_unjoined(N, 1, lan());
    for pid in 0..N {
        world.join_somewhere(pid);
    }
    world.run_for(COALESCE_PERIOD + QUIESCENT_PERIOD + S(5));
    let joins = world.tally.get("member-join");
    let deliveries = world.tally.get("deliveries of member events");
    println!("{joins} joins of {N} members in {deliveries} deliveries");
    assert_eq!(joins, (N * N) as u64);
    // The joins are delivered once per coalesce period, or at once after a quiet period.
    assert!(deliveries <= (N * 6) as u64, "{deliveries}");
}

/// Coalesced user events: only the latest event of each burst is delivered. Other events are all delivered.
#[test]
fn latest_coalesced_user_event_reaches_all_members() {
    const N: usize = 10;
    for seed in 0..5 {
        let mut world = cluster(N, seed, lan());
        world.delivery_log = Some(DeliveryLog::default());
        for number in 0u8..40 {
            world.send_user_event(usize::from(number) % N, "restart", &[number], true);
            world.send_user_event(3, "log", &[number], false);
            world.run_for(Duration::from_millis(60));
        }
        world.run_for(COALESCE_PERIOD + S(40));
        let received = events_by_process(&world);
        let latest = received.values().flatten().filter(|e| e.name == "restart").map(|e| e.ltime).max();
        for pid in 0..N {
            let named = |name: &str| received[&pid].iter().filter(|e| e.name == name).collect::<Vec<_>>();
            let restarts: Vec<LamportTime> = named("restart").iter().map(|e| e.ltime).collect();
            assert_eq!(named("log").len(), 40, "seed {seed}, process {pid}");
            // The events are sent over 2.4 s. Late ones can form one more burst.
            assert!((1..=8).contains(&restarts.len()), "seed {seed}, process {pid}: {restarts:?}");
            assert_eq!(restarts.iter().max().copied(), latest, "seed {seed}, process {pid}");
        }
    }
}

fn events_by_process(world: &World) -> BTreeMap<Pid, Vec<UserEvent>> {
    let mut received: BTreeMap<Pid, Vec<UserEvent>> = BTreeMap::new();
    for (_, pid, delivered) in &world.delivery_log.as_ref().expect("deliveries are logged").delivered {
        if let DeliveredEvent::Event(event, _) = delivered {
            received.entry(*pid).or_default().push(event.clone());
        }
    }
    received
}

/// The process of a leaving member exits as soon as all others have marked it as left, and no member reports it as
/// failed.
#[test]
fn leaving_process_exits_after_all_members_marked_it_as_left() {
    use serf::model::MemberEventKind::{Failed, Leave};
    for n in [2, 5, 30] {
        for seed in 0..5 {
            let mut world = cluster(n, seed, lan());
            let start: Moment = world.now;
            world.with_node(1, Node::leave);
            while world.processes[1].node.is_some() {
                world.run_for(Duration::from_millis(100));
                assert!(world.now.since(start) < S(12), "n {n}, seed {seed}: it never ends");
            }
            let others = n - 1;
            assert_eq!(crate::setup::logged_events(&world, Leave).len(), others + 1, "n {n}, seed {seed}");
            world.run_for(S(60));
            assert_eq!(crate::setup::logged_events(&world, Failed), [], "n {n}, seed {seed}");
        }
    }
}

/// Like a voter behind a firewall, one member is silent but still listed as alive. It must not delay a restart, because
/// the restarting member may be needed for a majority.
#[test]
fn silent_member_delays_a_leave_by_less_than_two_seconds() {
    for n in [3, 5, 30] {
        for seed in 0..10 {
            let mut world = cluster(n, seed, lan());
            world.pause(0, S(60));
            world.with_node(1, Node::leave);
            world.run_for(S(2));
            assert!(world.processes[1].node.is_none(), "n {n}, seed {seed}: the leave has not ended");
            for pid in 2..n {
                let status = world.node(pid).members().row(&world.processes[1].name).map(|row| row.status());
                assert_eq!(status, Some(Status::Left), "n {n}, seed {seed}, process {pid}");
            }
        }
    }
}

/// Two members leave while their site is cut off for a moment, together or one after the other. The second one may be
/// the only member that knows of the first leave, so it must not take that knowledge with it. After a longer cut, the
/// two would list the others as failed, and have nobody to wait for.
#[test]
fn leaves_in_a_site_that_is_cut_off_reach_the_other_members() {
    let cuts_and_gaps =
        [1200, 2500].into_iter().flat_map(|cut| (0..cut).step_by(500).map(move |gap| [cut, gap]));
    for [cut, gap] in cuts_and_gaps.map(|times| times.map(Duration::from_millis)) {
        for (n, seed) in [3, 5].into_iter().flat_map(|n| (0..10).map(move |seed| (n, seed))) {
            let mut world = cluster(n, seed, lan());
            world.isolate(&[0, 1].map(|pid| world.processes[pid].addr).into(), cut);
            world.with_node(0, Node::leave);
            world.run_for(gap);
            world.with_node(1, Node::leave);
            world.run_for(S(30));
            for (observer, gone) in (2..n).flat_map(|observer| [(observer, 0), (observer, 1)]) {
                let status =
                    world.node(observer).members().row(&world.processes[gone].name).map(|row| row.status());
                assert_eq!(
                    status,
                    Some(Status::Left),
                    "n {n}, cut {cut:?}, gap {gap:?}, seed {seed}, {gone} seen by {observer}"
                );
            }
        }
    }
}

/// Several silent members suggest a cut. The only other member of the site may crash, so it cannot take a leave over.
#[test]
fn leave_outlasts_a_short_cut_if_more_than_one_member_is_silent() {
    for n in [4, 5, 10] {
        for (mate, seed) in (1..n).flat_map(|mate| (0..5).map(move |seed| (mate, seed))) {
            let mut world = cluster(n, seed, lan());
            world
                .isolate(&[0, mate].map(|pid| world.processes[pid].addr).into(), Duration::from_millis(2500));
            world.with_node(0, Node::leave);
            world.run_for(S(2));
            world.crash(mate);
            world.run_for(S(30));
            for observer in (1..n).filter(|pid| *pid != mate) {
                let status =
                    world.node(observer).members().row(&world.processes[0].name).map(|row| row.status());
                assert_eq!(status, Some(Status::Left), "n {n}, mate {mate}, seed {seed}, seen by {observer}");
            }
        }
    }
}

/// A member without others has no broadcast to wait for.
#[test]
fn single_member_leaves_immediately() {
    let mut world = start_unjoined(1, 1, lan());
    world.with_node(0, Node::leave);
    world.run_for(Duration::ZERO);
    assert!(world.processes[0].node.is_none());
}

#[test]
fn join_during_a_leave_does_not_undo_it() {
    // The join begins just before the leave, or during it.
    for (seed, delay) in [None, Some(0), Some(100), Some(400)].into_iter().enumerate() {
        let mut world = cluster(5, seed as u64, lan());
        let name = world.processes[1].name.clone();
        let seed_addr = world.processes[0].addr;
        if delay.is_none() {
            world.join(1, seed_addr);
        }
        world.with_node(1, Node::leave);
        if let Some(delay) = delay {
            world.run_for(Duration::from_millis(delay));
            world.join(1, seed_addr);
        }
        world.run_for(Duration::from_secs(30));
        assert!(world.processes[1].node.is_none(), "the leave does not end");
        for pid in [0, 2, 3, 4] {
            assert_eq!(
                world.node(pid).members().row(&name).map(|row| row.status()),
                Some(Status::Left),
                "{delay:?}"
            );
        }
    }
}
