//! Checks that a cluster works completely after faults or attacks.

use crate::agreement::REJOIN_EVERY;
use crate::delivery_checks::{DeliveredEvent, DeliveryLog};
use crate::process::{Pid, QueryBehaviour};
use crate::recorded_events::{check_all_delivered, deliveries};
use crate::scenario::bridge;
use crate::world::World;
use serf::messaging::{BroadcastKind, QueryParams, QueryProgress};
use serf::model::{NodeName, Status, Tags};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum time for a broadcast to reach all members when their tables agree.
const BROADCAST_TIME: Duration = Duration::from_secs(10);

/// Waits until all tables agree, and checks events, queries, tag changes, failure detection and joins. Returns the
/// time until the tables agreed.
pub(crate) fn check(world: &mut World, bound: Duration) -> Duration {
    let took = world.settle_with(bound, bridge);
    // Other state may also need the remaining time to recover.
    world.run_for(bound - took);
    check_events_and_queries(world);
    check_tag_changes(world, bound);
    check_failure_detection(world, bound);
    let newcomer = check_join(world, bound);
    check_events_and_queries(world);
    assert!(world.processes[newcomer].node.is_some(), "the new member must not stop");
    check_idle(world);
    took
}

fn living(world: &World) -> Vec<Pid> {
    world.pick(|p| p.is_active())
}

/// Checks that every event of each member is delivered exactly once to all others, and that every query receives one
/// response from each member.
fn check_events_and_queries(world: &mut World) {
    let living = living(world);
    world.delivery_log = Some(DeliveryLog::default());
    for &pid in &living {
        world.set_query_behaviour(pid, QueryBehaviour::Responds(Duration::ZERO));
    }
    let mut payloads = Vec::new();
    for &pid in &living {
        let payload = format!("{pid} at {}", world.now).into_bytes();
        world.send_user_event(pid, "health", &payload, false);
        payloads.push(payload);
        let name = "health".into();
        let params = QueryParams::default();
        let timeout = Some(BROADCAST_TIME);
        world.start_query(pid, QueryParams { name, request_ack: true, timeout, ..params });
        world.run_for(Duration::from_millis(20));
    }
    world.run_for(BROADCAST_TIME + Duration::from_secs(1));
    let mut received = deliveries(world);
    // An insider can date an event in the future, so that each new member runs it (`serf help malicious member`).
    received.retain(|payload, _| payloads.contains(payload) || !world.insiders.have_attacked());
    if let Err(why) = check_all_delivered(&received, living.len(), living.len()) {
        panic!("at {}: {why}", world.now);
    }
    let delivery_log = world.delivery_log.take().expect("deliveries are logged");
    let mut counts: BTreeMap<Pid, (usize, usize)> = BTreeMap::new();
    for (_, pid, delivered) in &delivery_log.delivered {
        let (acks, responses) = counts.entry(*pid).or_default();
        match delivered {
            DeliveredEvent::Progress(_, QueryProgress::Ack { .. }) => *acks += 1,
            DeliveredEvent::Progress(_, QueryProgress::Response { .. }) => *responses += 1,
            _ => {}
        }
    }
    for pid in &living {
        let n = living.len();
        assert_eq!(counts.get(pid), Some(&(n, n)), "acks and responses to {pid} at {}", world.now);
    }
}

fn check_tag_changes(world: &mut World, bound: Duration) {
    for pid in living(world) {
        let tags = Tags::from_pairs([format!("health={pid}")]).expect("a small tag");
        world.with_node(pid, |node, now, out| node.set_tags(tags, now, out));
    }
    world.settle_within(bound.min(BROADCAST_TIME));
}

/// Checks that a killed member is reported as failed, and that `force-leave` removes it.
fn check_failure_detection(world: &mut World, bound: Duration) {
    let [remover, .., victim] = living(world)[..] else { return };
    let name = world.processes[victim].name.clone();
    world.crash(victim);
    world.settle_within(bound);
    assert_status(world, &name, Status::Failed);
    world.with_node(remover, |node, now, out| node.force_leave(&name, false, now, out));
    world.run_for(BROADCAST_TIME);
    // In some scenarios, failed members are removed immediately.
    for pid in living(world) {
        let seen = world.node(pid).members().row(&name).map(|row| row.status());
        assert!(
            matches!(seen, None | Some(Status::Left)),
            "process {pid} sees {name} as {seen:?} at {}",
            world.now
        );
    }
}

fn assert_status(world: &World, name: &NodeName, status: Status) {
    for pid in living(world) {
        let seen = world.node(pid).members().row(name).map(|row| row.status());
        assert_eq!(seen, Some(status), "process {pid} sees {name} at {}", world.now);
    }
}

/// Starts a new member and checks that it can join.
fn check_join(world: &mut World, bound: Duration) -> Pid {
    let name = NodeName::new("newcomer").expect("a short name");
    let pid = world.start(&name, world.fresh_address(), Tags::default());
    world.join_somewhere(pid);
    world.settle_within(bound.min(REJOIN_EVERY * 4));
    pid
}

/// Checks that queues, queries and stored intents are empty again after their timeouts.
fn check_idle(world: &mut World) {
    world.run_for(world.config.recent_intent_timeout);
    for pid in living(world) {
        let node = world.node(pid);
        let queue = &node.gossip.queue;
        let queued: usize =
            [BroadcastKind::Membership, BroadcastKind::Intent].iter().map(|kind| queue.len(*kind)).sum();
        assert_eq!(queued, 0, "process {pid} still has queued broadcasts at {}", world.now);
        assert_eq!(node.event_protocol.num_outbound_queries(), 0, "process {pid} waits for nothing");
        assert_eq!(node.members().num_recent_intents(), 0, "process {pid} has no early intents");
    }
}
