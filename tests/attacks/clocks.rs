//! Incarnations and Lamport times that an attacker raises to their maximum in steps, each of which an agent accepts.
//! Afterwards, accusations, events and intents must still have an effect.

use super::cluster::Cluster;
use super::health;
use super::insider::{Insider, max_entries_per_push_pull, name, row};
use super::measurements::Watch;
use crate::harness::notes::note;
use crate::harness::{Agent, Network, soon, wait_until};
use serf::model::{Ceilings, Incarnation, LamportTime, Moment, UserEvent};
use serf::wire::Dialect;
use serf::wire::message::{EventHistory, PeerRow, PushPull, Suspect};
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

/// Largest increase of an incarnation in one message that any version of the agent has accepted.
const INCARNATION_STEP: u32 = 1 << 23;
/// Largest increase of a Lamport time in one message that any version of the agent has accepted.
const LAMPORT_STEP: u64 = 1 << 40;

/// Interval between two accusations, so that the refutation of the first one arrives before the second one is sent.
const SPACING: Duration = Duration::from_millis(10);

/// Maximum encoded size of a user event in a push/pull, in bytes.
const EVENT_BYTES: usize = 13;
/// Maximum encoded size of a member's row in a push/pull, in bytes.
const ROW_BYTES: usize = 36;

#[test]
fn crash_is_detected_after_the_incarnation_was_raised_to_its_maximum() {
    let mut cluster = Cluster::start(Network::claim(), 4);
    let watch = Watch::start("512 suspicions", &cluster, 4);
    let insider = cluster.insider();
    for step in 1..=512_u32 {
        let incarnation = Incarnation(step.saturating_mul(INCARNATION_STEP).min(u32::MAX - 1));
        for agent in &cluster.agents {
            let suspect = Suspect { incarnation, node: name("n2"), from: name("n3") };
            insider.send_message(agent.gossip(), Dialect::Native, suspect);
        }
        thread::sleep(SPACING);
    }
    // The steps miss the exact maximum, which rises with the wall clock.
    let ceilings = || Ceilings::new(SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let highest_accusation = ceilings().max_accused_incarnation(Moment::ZERO);
    wait_until(soon(), "n2 has refuted the highest accusation that agents accept", || {
        for agent in &cluster.agents {
            let suspect = Suspect { incarnation: highest_accusation, node: name("n2"), from: name("n3") };
            insider.send_message(agent.gossip(), Dialect::Native, suspect);
        }
        let row = insider.row_of("n2", cluster.agents[0].gossip());
        assert!(row.incarnation <= ceilings().max_incarnation(Moment::ZERO), "{row:?}");
        if row.incarnation > highest_accusation { Ok(()) } else { Err(format!("{row:?}")) }
    });
    watch.end();
    health::check(&mut cluster);
}

/// Returns Lamport times up to the maximum. The difference between two of them is small enough to be accepted.
fn rising_times() -> impl Iterator<Item = LamportTime> {
    (1..=u64::MAX / LAMPORT_STEP + 1).map(|step| LamportTime(step.saturating_mul(LAMPORT_STEP)))
}

fn lamport_ceiling() -> LamportTime {
    Ceilings::new(SystemTime::UNIX_EPOCH.elapsed().unwrap()).max_lamport_time(Moment::ZERO)
}

/// Sends push/pulls to an agent that together contain an entry for each of the Lamport times.
fn send_push_pulls(
    insider: &Insider,
    agent: SocketAddr,
    entries_per_push_pull: usize,
    state: impl Fn(&[LamportTime]) -> PushPull,
) {
    let (start, all_times) = (Instant::now(), rising_times().collect::<Vec<_>>());
    let mut count = 0;
    // An agent decodes only the first entries of a large push/pull, so the highest valid time is also sent alone.
    let ceiling = lamport_ceiling();
    let highest = [all_times[all_times.partition_point(|time| *time <= ceiling) - 1]];
    for chunk in all_times.chunks(entries_per_push_pull).chain([&highest[..]]) {
        let response = insider.push_pull(agent, Dialect::Native, state(chunk));
        // The agent may refuse a push/pull.
        if let Err(why) = response {
            note(&format!("push/pull {count}: {why}"));
        }
        count += 1;
    }
    note(&format!("{count} push/pulls took {:.1} s", start.elapsed().as_secs_f64()));
}

/// Waits until a clock in `serf info` has reached the last of the [`rising_times`] below the ceiling.
#[track_caller]
fn wait_for_maximum(agent: &Agent, clock: &str) {
    // The ceiling has risen since the attack began, by one step in 18 minutes.
    let ceiling = lamport_ceiling();
    wait_until(soon(), &format!("{clock} of {} is at its maximum", agent.name()), || {
        let time: u64 = agent.info("serf", clock)?.parse().expect("a Lamport time is a number");
        if time >= ceiling.0 - 2 * LAMPORT_STEP { Ok(()) } else { Err(format!("{time} of {}", ceiling.0)) }
    });
}

fn send_events(cluster: &Cluster, agent: usize) {
    // The agent does not log each coalesced event.
    let event =
        |ltime: &LamportTime| UserEvent { ltime: *ltime, name: "e".into(), payload: vec![], coalesce: true };
    send_push_pulls(
        &cluster.insider(),
        cluster.agents[agent].gossip(),
        max_entries_per_push_pull(EVENT_BYTES),
        |times| {
            let event_history = EventHistory {
                events: times.iter().map(event).map(Arc::new).collect(),
                ..EventHistory::default()
            };
            PushPull { event_history, ..PushPull::default() }
        },
    );
}

#[test]
fn events_are_delivered_once_after_the_event_clock_was_raised_to_its_maximum() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let watch = Watch::start("events with rising Lamport times", &cluster, 3);
    send_events(&cluster, 0);
    watch.end();
    wait_for_maximum(&cluster.agents[0], "event_time");
    health::check(&mut cluster);
}

#[test]
fn events_are_delivered_once_after_all_event_clocks_were_raised_to_their_maximum() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let watch = Watch::start("events with rising Lamport times, sent to all agents", &cluster, 3);
    thread::scope(|scope| {
        for agent in 0..3 {
            let cluster = &cluster;
            scope.spawn(move || send_events(cluster, agent));
        }
    });
    watch.end();
    for agent in &cluster.agents {
        wait_for_maximum(agent, "event_time");
    }
    health::check(&mut cluster);
}

#[test]
fn force_leave_works_after_the_intent_clock_was_raised_to_its_maximum() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let watch = Watch::start("intents with rising Lamport times", &cluster, 3);
    let target = row("n2", cluster.agents[1].gossip());
    send_push_pulls(
        &cluster.insider(),
        cluster.agents[0].gossip(),
        max_entries_per_push_pull(ROW_BYTES),
        |times| {
            let row = |time: &LamportTime| PeerRow { status_ltime: *time, ..target.clone() };
            PushPull { rows: times.iter().map(row).collect(), ..PushPull::default() }
        },
    );
    watch.end();
    wait_for_maximum(&cluster.agents[0], "member_time");
    health::check(&mut cluster);
}
