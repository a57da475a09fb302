//! Incarnations and Lamport times that an insider raises to their ceiling, in steps that continue up to the maximum of
//! their type. Afterwards, accusations, events and intents must still have an effect.

use crate::forger::{deliver, forger_addr, push_state, row};
use crate::process::Pid;
use crate::recovery_checks::{RECOVERY_TIME, TARGET, check_recovery, wait_until};
use crate::setup::{cluster, lan};
use crate::world::World;
use serf::model::{Incarnation, LamportTime, UserEvent};
use serf::wire::message::{EventHistory, PeerRow, PushPull, Suspect};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const SEEDS: Range<u64> = 0..2;
/// Number of equal steps from zero to the maximum of a counter.
const STEPS: u32 = 512;

#[test]
fn crash_is_detected_after_the_incarnation_was_raised_to_its_ceiling() {
    const N: usize = 4;
    for seed in SEEDS {
        println!("seed {seed}");
        let mut world = cluster(N, seed, lan());
        let node = world.processes[TARGET].name.clone();
        let from = world.processes[2].name.clone();
        world.mark_unreliable(std::slice::from_ref(&node), &[]);
        let accuse = |world: &mut World, incarnation| {
            let suspect = Suspect { incarnation, node: node.clone(), from: from.clone() };
            (0..N).for_each(|pid| deliver(world, pid, forger_addr(1), [suspect.clone().into()]));
            // The refutation arrives before the next accusation.
            world.run_for(Duration::from_millis(10));
        };
        (1..=STEPS).for_each(|step| accuse(&mut world, Incarnation(u32::MAX / STEPS * step)));
        // The steps miss the highest accusation that members accept.
        let ceilings = world.config.ceilings;
        let highest = ceilings.max_accused_incarnation(world.now);
        accuse(&mut world, highest);
        let stored = |world: &World, pid| world.node(pid).members().row(&node).expect("a member").incarnation;
        wait_until(&mut world, Duration::from_secs(2), "the highest accusation is refuted", |world| {
            (0..N).all(|pid| stored(world, pid) > highest)
        });
        assert!((0..N).all(|pid| stored(&world, pid) <= ceilings.max_incarnation(world.now)));
        check_recovery(&mut world);
    }
}

/// Returns Lamport times that rise to the maximum, and then the ceiling itself.
fn rising_times(ceiling: LamportTime) -> impl Iterator<Item = LamportTime> {
    let step_size = u64::MAX / u64::from(STEPS) + 1;
    (1..=STEPS).map(move |step| LamportTime(step_size.saturating_mul(step.into()))).chain([ceiling])
}

/// Checks that a clock has accepted the time at the ceiling, and no later time.
#[track_caller]
fn assert_at_ceiling(clock: LamportTime, ceiling: LamportTime) {
    // A member that refutes an intent uses a further time.
    assert!(
        clock > ceiling && clock <= ceiling.next().next(),
        "the clock is at {clock}, the ceiling at {ceiling}"
    );
}

/// Raises the event clocks of some members of a cluster of three.
fn raise_event_clocks(attacked: Range<Pid>) {
    for seed in SEEDS {
        println!("seed {seed}");
        let mut world = cluster(3, seed, lan());
        let ceiling = world.config.ceilings.max_lamport_time(world.now);
        let event = |ltime| {
            Arc::new(UserEvent { ltime, name: "e".into(), payload: vec![], coalesce: true, stamp: None })
        };
        for pid in attacked.clone() {
            let events = rising_times(ceiling).map(event).collect();
            let event_history = EventHistory { events, ..EventHistory::default() };
            push_state(&mut world, pid, PushPull { event_history, ..PushPull::default() });
            assert_at_ceiling(world.node(pid).event_protocol.lamport_times().0, ceiling);
        }
        // The first event of an attacked member has a time above the ceiling of this moment.
        world.send_user_event(attacked.start, "first", &[], false);
        wait_until(&mut world, RECOVERY_TIME, "all members deliver the next event", |world| {
            world.processes.iter().all(|process| process.listener.num_delivered("first") == 1)
        });
        check_recovery(&mut world);
    }
}

#[test]
fn events_are_delivered_once_after_one_event_clock_was_raised_to_its_ceiling() {
    raise_event_clocks(0..1);
}

#[test]
fn events_are_delivered_once_after_all_event_clocks_were_raised_to_their_ceiling() {
    raise_event_clocks(0..3);
}

#[test]
fn force_leave_works_after_the_intent_clock_was_raised_to_its_ceiling() {
    for seed in SEEDS {
        println!("seed {seed}");
        let mut world = cluster(3, seed, lan());
        let ceiling = world.config.ceilings.max_lamport_time(world.now);
        let target = row(world.processes[TARGET].name.clone(), world.processes[TARGET].addr);
        let rows = rising_times(ceiling).map(|status_ltime| PeerRow { status_ltime, ..target.clone() });
        push_state(&mut world, 0, PushPull { rows: rows.collect(), ..PushPull::default() });
        let members = world.node(0).members();
        assert_at_ceiling(members.lamport_time(), ceiling);
        assert_eq!(members.row(&target.node).map(|row| row.status_ltime), Some(ceiling));
        check_recovery(&mut world);
    }
}
