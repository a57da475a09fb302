//! Delivery of user events and queries with and without packet loss, and correctness of the query results.

use crate::delivery_checks::DeliveredEvent;
use crate::network::{LinkFault, NetworkFaults};
use crate::process::{Pid, QueryBehaviour};
use crate::recorded_events::{
    Deliveries, check_all_delivered, delays, deliveries, delivery_log, num_by_push_pull,
    start_recorded_cluster,
};
use crate::setup::{by_effort, lan, percentiles};
use crate::world::{Start, Via, World};
use serf::membership::Config;
use serf::messaging::{QueryParams, QueryProgress};
use serf::model::{Moment, NodeName, QueryKey};
use serf::wire::message::ResponseKind;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

// ---- events --------------------------------------------------------------------------------

/// Sends a user event from a random member.
fn send_random_event(world: &mut World, number: usize) {
    let pid = world.rng.usize(0..world.processes.len());
    world.send_user_event(pid, "deploy", &number.to_be_bytes(), false);
}

/// Returns the maximum time until all members have received an event. Gossip needs its transmissions (limit ÷ fan-out
/// ticks). A member that gossip has missed starts a push/pull within one period. Its peer may lack the event as well,
/// but after a second push/pull this is very unlikely. Each push/pull takes at most the TCP timeout.
fn delivery_bound(config: &Config, n: usize) -> Duration {
    let ticks = config.retransmit_limit(n) / config.gossip_nodes as u32 + 1;
    config.gossip_interval * ticks + config.scaled_push_pull_interval(n) * 2 + config.tcp_timeout
}

#[test]
fn events_are_delivered_once_to_all_members_without_faults() {
    const EVENTS: usize = 20;
    for n in [3, 10, 30, 100] {
        let mut took = Vec::new();
        let mut by_push_pull = 0;
        for seed in 0..by_effort(1, 4) {
            let mut world = start_recorded_cluster(n, seed, lan());
            for number in 0..EVENTS {
                send_random_event(&mut world, number);
                let pause = MS(world.rng.u64(0..400));
                world.run_for(pause);
            }
            world.run_for(S(5));
            if check_all_delivered(&deliveries(&world), EVENTS, n).is_err() {
                world.run_for(delivery_bound(&lan(), n));
            }
            let received = deliveries(&world);
            check_all_delivered(&received, EVENTS, n)
                .unwrap_or_else(|why| panic!("n {n}, seed {seed}: {why}"));
            took.extend(delays(&received));
            by_push_pull += num_by_push_pull(&received);
        }
        println!(
            "{n} members, events delivered to all after (ms) {}; by push/pull: {by_push_pull}",
            percentiles(took)
        );
    }
}

/// A member that is disconnected for longer than the others keep broadcasts for repair receives the events by
/// push/pull.
#[test]
fn events_missed_by_gossip_arrive_by_push_pull() {
    const N: usize = 20;
    const EVENTS: usize = 20;
    for (what, cut_off) in [("as it is", false), ("with one member cut off", true)] {
        let mut took = Vec::new();
        let mut by_push_pull = 0;
        for seed in 0..by_effort(1, 5) {
            let mut world = start_recorded_cluster(N, seed, lan());
            let bound = delivery_bound(&lan(), N);
            world.inject_faults(NetworkFaults { loss: 0.2, ..NetworkFaults::default() }, S(3600));
            if cut_off {
                world.isolate(&BTreeSet::from([world.processes[7].addr]), S(100));
            }
            for number in 0..EVENTS {
                send_random_event(&mut world, number);
                world.run_for(MS(100));
            }
            world.run_for(if cut_off { S(100) + bound } else { bound });
            let received = deliveries(&world);
            check_all_delivered(&received, EVENTS, N)
                .unwrap_or_else(|why| panic!("{what}, seed {seed}: {why}"));
            took.extend(delays(&received));
            by_push_pull += num_by_push_pull(&received);
        }
        println!(
            "20 % loss, {what}: delivered to all after (ms) {}; {by_push_pull} of {} deliveries by push/pull",
            percentiles(took),
            5 * EVENTS * N
        );
        assert!(by_push_pull > 0 || !cut_off, "all events arrived without push/pull");
    }
}

#[test]
fn burst_of_2000_events_is_delivered_completely() {
    const N: usize = 20;
    const EVENTS: usize = 2_000;
    let mut world = start_recorded_cluster(N, 1, lan());
    let before = world.tally.get("bytes sent in datagrams");
    world.send_user_events(7, "burst", (0..EVENTS).map(|number| number.to_be_bytes()));
    world.run_for(S(15));
    let gossip = deliveries(&world);
    let sent = world.tally.get("bytes sent in datagrams") - before;
    let delivered: usize = gossip.values().map(Vec::len).sum();
    println!(
        "burst of {EVENTS} to {N}: delivered to all after (ms) {}; {} lost, {sent} bytes, {} by push/pull",
        percentiles(delays(&gossip)),
        EVENTS * N - delivered,
        num_by_push_pull(&gossip)
    );
    world.run_for(delivery_bound(&lan(), N));
    check_all_delivered(&deliveries(&world), EVENTS, N).unwrap();
}

// ---- queries -------------------------------------------------------------------------------

/// Result of a query, as reported to the RPC client.
#[derive(Clone, Debug, PartialEq, Eq)]
struct QueryResult {
    asked: Moment,
    deadline: Moment,
    done: Option<Moment>,
    acks: Vec<NodeName>,
    responses: Vec<NodeName>,
}

/// Returns the results of all queries that a process has started.
fn query_results(world: &World, origin: Pid) -> BTreeMap<QueryKey, QueryResult> {
    let mut results = BTreeMap::new();
    for (at, _, delivered) in delivery_log(world).delivered.iter().filter(|(_, pid, _)| *pid == origin) {
        match delivered {
            DeliveredEvent::QueryStarted { key, deadline, .. } => {
                let result = QueryResult {
                    asked: *at,
                    deadline: *deadline,
                    done: None,
                    acks: Default::default(),
                    responses: Default::default(),
                };
                results.insert(*key, result);
            }
            DeliveredEvent::Progress(key, progress) => {
                let Some(result) = results.get_mut(key) else { continue };
                match progress {
                    QueryProgress::Ack { from } => result.acks.push(from.clone()),
                    QueryProgress::Response { from, .. } => result.responses.push(from.clone()),
                    QueryProgress::Done => result.done = Some(*at),
                }
            }
            DeliveredEvent::Event(..) | DeliveredEvent::Query(_) => {}
        }
    }
    results
}

/// Checks that a query ended in time, and that the client received every ack and response that arrived until then
/// exactly once. `arrived` contains the responses that reached the process.
fn check_result(
    result: &QueryResult,
    arrived: &[(Moment, NodeName, ResponseKind)],
    me: &NodeName,
) -> Result<(), String> {
    let Some(done) = result.done.filter(|done| *done <= result.deadline) else {
        return Err(format!("it ends at {:?}, due by {}", result.done, result.deadline));
    };
    let in_time = arrived.iter().filter(|(at, ..)| *at <= done);
    let from = |(_, from, _): &(Moment, NodeName, ResponseKind)| from.clone();
    let acks: BTreeSet<NodeName> = in_time.clone().map(from).collect();
    let responses: BTreeSet<NodeName> =
        in_time.filter(|(_, _, kind)| *kind == ResponseKind::Payload).map(from).collect();
    for (what, delivered, arrived) in
        [("acks", &result.acks, acks), ("responses", &result.responses, responses)]
    {
        // The process does not send its own response over the network.
        let others: BTreeSet<NodeName> = delivered.iter().filter(|from| *from != me).cloned().collect();
        let once: BTreeSet<&NodeName> = delivered.iter().collect();
        if once.len() != delivered.len() {
            return Err(format!("{what} delivered more than once: {delivered:?}"));
        }
        if others != arrived {
            return Err(format!("{what} delivered: {others:?}, arrived: {arrived:?}"));
        }
    }
    Ok(())
}

/// Checks the results of all queries of a process, and returns them.
fn checked_results(world: &World, origin: Pid) -> BTreeMap<QueryKey, QueryResult> {
    let results = query_results(world, origin);
    for (key, result) in &results {
        let arrived: Vec<(Moment, NodeName, ResponseKind)> = delivery_log(world)
            .arrived
            .iter()
            .filter(|(_, pid, r)| *pid == origin && (r.ltime, r.id) == (key.ltime, key.id))
            .map(|(at, _, r)| (*at, r.from.clone(), r.kind))
            .collect();
        check_result(result, &arrived, &world.processes[origin].name)
            .unwrap_or_else(|why| panic!("{key:?}: {why}"));
    }
    results
}

/// Configures the event handlers: one third of the members respond, one third finish without a response, and one third
/// have no handler. Returns the number of members that respond.
fn set_query_behaviours(world: &mut World) -> usize {
    let n = world.processes.len();
    for pid in 0..n {
        let behaviour =
            [QueryBehaviour::Responds(MS(20)), QueryBehaviour::Declines(MS(30)), QueryBehaviour::Silent]
                [pid % 3];
        world.set_query_behaviour(pid, behaviour);
    }
    n.div_ceil(3)
}

fn query_params(relay_factor: u8, timeout: Option<Duration>) -> QueryParams {
    QueryParams { name: "load".into(), request_ack: true, relay_factor, timeout, ..QueryParams::default() }
}

fn start_query(world: &mut World, origin: Pid, params: QueryParams) {
    world.start_query(origin, params);
}

#[test]
fn query_ends_early_after_all_members_responded() {
    for n in [3, 10, 30, 100] {
        let mut took = Vec::new();
        for seed in 0..by_effort(1, 3) {
            let mut world = start_recorded_cluster(n, seed, lan());
            let responders = set_query_behaviours(&mut world);
            let origin = world.rng.usize(0..n);
            for _ in 0..4 {
                start_query(&mut world, origin, query_params(0, None));
                world.run_for(S(10));
            }
            let results = checked_results(&world, origin);
            assert_eq!(results.len(), 4);
            for result in results.values() {
                assert_eq!(
                    (result.acks.len(), result.responses.len()),
                    (n, responders),
                    "n {n}, seed {seed}"
                );
                let done = result.done.filter(|done| *done < result.deadline).expect("it ends early");
                took.push(done.since(result.asked).as_millis());
            }
        }
        println!("{n} members, a query is over after (ms) {}", percentiles(took));
    }
}

#[test]
fn query_results_are_exact_with_packet_loss_and_relays_help() {
    const N: usize = 20;
    let queries: usize = by_effort(20, 60);
    let mut shares = Vec::new();
    for relay_factor in 0..4 {
        let mut world = start_recorded_cluster(N, 3, lan());
        set_query_behaviours(&mut world);
        world.inject_faults(NetworkFaults { loss: 0.2, ..NetworkFaults::default() }, S(3600));
        for _ in 0..queries {
            start_query(&mut world, 1, query_params(relay_factor, None));
            world.run_for(S(7));
        }
        let results = checked_results(&world, 1);
        assert_eq!(results.len(), queries);
        let sum = |f: fn(&QueryResult) -> usize| results.values().map(f).sum::<usize>();
        let early = results.values().filter(|a| a.done < Some(a.deadline)).count();
        let share = |n: usize, of: usize| 100.0 * n as f64 / (queries * of) as f64;
        let acks = share(sum(|a| a.acks.len()), N);
        let responses = share(sum(|a| a.responses.len()), N.div_ceil(3));
        println!(
            "20 % loss, relay factor {relay_factor}: {acks:.1} % acks, {responses:.1} % responses, {early} of \
             {queries} end early"
        );
        shares.push(responses);
    }
    assert!(shares[2] > shares[0] && shares[3] > shares[0], "relays do not help: {shares:?}");
    assert!(shares[0] < 100.0, "nothing was lost");
}

#[test]
fn query_does_not_wait_for_failed_member() {
    const N: usize = 20;
    let mut took = Vec::new();
    for seed in 0..by_effort(2, 5) {
        let mut world = start_recorded_cluster(N, seed, lan());
        let responders = set_query_behaviours(&mut world);
        world.crash(19);
        start_query(&mut world, 1, query_params(0, Some(S(600))));
        world.run_for(S(120));
        let results = checked_results(&world, 1);
        let result = results.values().next().expect("a query was asked");
        // The handler of member 19 would have finished without a response.
        assert_eq!((result.acks.len(), result.responses.len()), (N - 1, responders), "seed {seed}");
        took.push(result.done.expect("checked").since(result.asked).as_millis());
    }
    println!("a member of {N} fails: a query is over after (ms) {}", percentiles(took));
}

/// `serf help unusual events` states this limit. The restarted member joins through a member that has missed the
/// query. The sender is paused meanwhile, and repeats the query afterwards.
#[test]
fn restarted_member_repeats_a_query_only_if_it_lacks_its_snapshot_and_is_paused() {
    for (keeps_snapshot, is_paused) in [(true, true), (false, false), (false, true)] {
        let mut world = start_recorded_cluster(3, 0, lan());
        let [sender, late, restarted] = [0, 1, 2].map(|pid| world.processes[pid].addr);
        world.isolate(&BTreeSet::from([late]), MS(100));
        world.cut(LinkFault { from: [restarted].into(), to: [sender].into(), loss: 1.0 }, MS(100));
        start_query(&mut world, 0, query_params(0, Some(S(60))));
        world.run_for(MS(50));
        world.crash(2);
        world.pause(0, S(2));
        world.run_for(MS(200));
        let name = world.processes[2].name.clone();
        let snapshot = if keeps_snapshot { world.processes[2].snapshot.clone() } else { Vec::new() };
        let successor = world.start_with(&name, restarted, Start { snapshot, ..Start::default() });
        world.join(successor, late);
        world.run_for(MS(1500));
        if is_paused {
            world.pause(successor, S(2));
        }
        world.run_for(S(30));
        let queries =
            delivery_log(&world).delivered.iter().filter(|it| matches!(it.2, DeliveredEvent::Query(_)));
        let receivers = BTreeSet::from_iter(queries.map(|(_, pid, _)| *pid));
        assert!(receivers.is_superset(&BTreeSet::from([1, 2])), "{receivers:?}");
        assert_eq!(receivers.contains(&successor), is_paused && !keeps_snapshot);
    }
}

// ---- tests of the checks above ---------------------------------------------------------------

#[test]
fn missing_and_duplicate_deliveries_are_detected() {
    let at = Moment::ZERO;
    let deliveries_to =
        |pids: &[Pid]| Deliveries::from([(vec![1], pids.iter().map(|p| (at, *p, Via::Gossip)).collect())]);
    assert_eq!(check_all_delivered(&deliveries_to(&[0, 1, 2]), 1, 3), Ok(()));
    for (bad, events) in [(&[0, 1][..], 1), (&[0, 1, 1], 1), (&[0, 1, 2, 2], 1), (&[0, 1, 2], 2)] {
        assert!(check_all_delivered(&deliveries_to(bad), events, 3).is_err(), "{bad:?} of {events}");
    }
}

#[test]
fn wrong_query_results_are_detected() {
    let name = |s: &str| NodeName::new(s).expect("a short name");
    let at = |ms| Moment::ZERO + MS(ms);
    let arrived = [
        (at(2), name("a"), ResponseKind::Ack),
        (at(3), name("a"), ResponseKind::Payload),
        (at(3), name("a"), ResponseKind::Payload),
        (at(4), name("b"), ResponseKind::AckOnly),
        (at(8), name("c"), ResponseKind::Payload),
    ];
    let good = QueryResult {
        asked: at(1),
        deadline: at(6),
        done: Some(at(5)),
        acks: vec![name("me"), name("a"), name("b")],
        responses: vec![name("a")],
    };
    assert_eq!(check_result(&good, &arrived, &name("me")), Ok(()));
    for bad in [
        QueryResult { done: None, ..good.clone() },
        QueryResult { done: Some(at(7)), ..good.clone() },
        QueryResult { acks: vec![name("a")], ..good.clone() },
        QueryResult { acks: vec![name("a"), name("b"), name("b")], ..good.clone() },
        QueryResult { acks: vec![name("a"), name("b"), name("c")], ..good.clone() },
        QueryResult { responses: vec![], ..good.clone() },
        QueryResult { responses: vec![name("a"), name("a")], ..good.clone() },
        QueryResult { responses: vec![name("a"), name("b")], ..good.clone() },
    ] {
        assert!(check_result(&bad, &arrived, &name("me")).is_err(), "{bad:?}");
    }
}
