//! Tree broadcast: latency, number of datagrams, and behaviour with packet loss, outdated tables and forged messages.

use crate::network::{LinkFault, NetworkFaults};
use crate::process::Pid;
use crate::recorded_events::{check_all_delivered, delays, deliveries, start_recorded_cluster};
use crate::setup::{by_effort, lan, percentiles};
use crate::world::World;
use serf::membership::ring_position;
use serf::model::{LamportTime, NodeName, UserEvent};
use serf::wire::datagram::Packer;
use serf::wire::message::{DisseminationMessage, Forward, Message};
use serf::wire::{self, Dialect};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Runs the simulation for some time, and returns the number of sent datagrams.
fn datagrams(world: &mut World, length: Duration) -> u64 {
    let before = world.tally.get("datagrams sent");
    world.run_for(length);
    world.tally.get("datagrams sent") - before
}

/// Returns the number of datagrams per member that an event causes. The other traffic is measured in an identical
/// cluster without the event and subtracted.
fn datagrams_per_event(n: usize, seed: u64) -> f64 {
    const WHILE: Duration = Duration::from_secs(2);
    let quiet = datagrams(&mut start_recorded_cluster(n, seed, lan()), WHILE);
    let mut world = start_recorded_cluster(n, seed, lan());
    world.send_user_event(n / 2, "deploy", b"x", false);
    let spoken = datagrams(&mut world, WHILE);
    (spoken as f64 - quiet as f64) / n as f64
}

/// Sends events from random processes in `who`, with a pause after each. Returns the time in milliseconds until all
/// processes in `who` had delivered each event.
fn send_events_and_wait(
    world: &mut World,
    events: usize,
    pause: Duration,
    then: Duration,
    who: &[Pid],
) -> Vec<u128> {
    for number in 0..events {
        let pid = who[world.rng.usize(0..who.len())];
        world.send_user_event(pid, "deploy", &number.to_be_bytes(), false);
        world.run_for(pause);
    }
    world.run_for(then);
    let mut received = deliveries(world);
    for entries in received.values_mut() {
        entries.retain(|(_, pid, _)| who.contains(pid));
    }
    check_all_delivered(&received, events, who.len()).unwrap_or_else(|why| panic!("{why}"));
    delays(&received)
}

fn everyone(world: &World) -> Vec<Pid> {
    (0..world.processes.len()).collect()
}

fn addresses(world: &World, who: impl IntoIterator<Item = Pid>) -> BTreeSet<SocketAddr> {
    who.into_iter().map(|pid| world.processes[pid].addr).collect()
}

/// Every event reaches all members within milliseconds, because tree broadcast does not wait for gossip ticks. The
/// number of datagrams per member does not grow with the cluster size.
#[test]
fn events_reach_all_members_within_milliseconds_with_few_datagrams() {
    for n in [2, 3, 5, 16, 17, 18, 50].into_iter().chain(by_effort(vec![], vec![100, 300])) {
        let mut took = Vec::new();
        let mut cost = Vec::new();
        for seed in 0..if n >= 100 { 1 } else { by_effort(2, 4) } {
            let mut world = start_recorded_cluster(n, seed, lan());
            let who = everyone(&world);
            took.extend(send_events_and_wait(&mut world, 5, MS(300), S(1), &who));
            cost.push(datagrams_per_event(n, seed));
            let most = world.processes.iter().map(|p| p.forwards.most()).max().unwrap_or(0);
            let allowed = if n <= 17 { n - 1 } else { 8 };
            assert!(most > 0 && most <= allowed, "{n} members: one sent an event to {most} of them");
        }
        println!(
            "{n} members: delivered to all after (ms) {}; datagrams a member {cost:.1?}",
            percentiles(took.clone())
        );
        // A tree broadcast takes up to three hops of 1.5 ms. Otherwise repair completes it.
        assert!(took.iter().all(|ms| *ms <= 40), "{n} members: {took:?}");
        assert!(cost.iter().all(|cost| *cost <= 7.0), "{n} members: {cost:?} datagrams a member");
    }
}

#[test]
fn repair_delivers_events_lost_by_tree_broadcast() {
    for (loss, bound) in [(0.05, S(1)), (0.2, S(1)), (0.4, S(2))] {
        let mut took = Vec::new();
        for seed in 0..by_effort(1, 10) {
            let mut world = start_recorded_cluster(50, seed, lan());
            world.inject_faults(NetworkFaults { loss, ..NetworkFaults::default() }, S(60));
            let who = everyone(&world);
            took.extend(send_events_and_wait(&mut world, 10, MS(200), bound, &who));
        }
        println!("loss {loss}: delivered to all after (ms) {}", percentiles(took.clone()));
        assert!(took.iter().all(|ms| *ms <= bound.as_millis()), "loss {loss}: {took:?}");
    }
}

/// The origin takes part in repair, so it detects that all of its datagrams were lost.
#[test]
fn event_is_repaired_after_all_datagrams_were_lost() {
    for seed in 0..by_effort(2, 4) {
        let mut world = start_recorded_cluster(50, seed, lan());
        world.inject_faults(NetworkFaults { loss: 1.0, ..NetworkFaults::default() }, MS(300));
        let who = everyone(&world);
        let took = send_events_and_wait(&mut world, 1, MS(300), S(2), &who);
        println!("nothing arrives for 300 ms: delivered to all after {took:?} ms");
        assert!(took.iter().all(|ms| (300..1_000).contains(ms)), "{took:?}");
    }
}

#[test]
fn events_reach_both_sides_after_short_partition() {
    for seed in 0..by_effort(2, 4) {
        let mut world = start_recorded_cluster(40, seed, lan());
        let halves = [addresses(&world, 0..20), addresses(&world, 20..40)];
        for (from, to) in [(0, 1), (1, 0)] {
            world.cut(LinkFault { from: halves[from].clone(), to: halves[to].clone(), loss: 1.0 }, S(1));
        }
        let who = everyone(&world);
        let took = send_events_and_wait(&mut world, 4, MS(200), S(4), &who);
        println!("halves apart for 1 s: delivered to all after (ms) {}", percentiles(took.clone()));
        assert!(took.iter().all(|ms| *ms < 3_000), "{took:?}");
    }
}

/// The link between one in ten pairs of members is blocked in both directions, including some neighbours on the repair
/// ring.
#[test]
fn events_reach_all_members_despite_blocked_links() {
    const N: usize = 40;
    for seed in 0..by_effort(2, 4) {
        let mut world = start_recorded_cluster(N, seed, lan());
        for a in 0..N {
            for b in 0..N {
                if a != b && (a.min(b) * 7 + a.max(b) * 13 + seed as usize).is_multiple_of(10) {
                    let from = addresses(&world, [a]);
                    let to = addresses(&world, [b]);
                    world.cut(LinkFault { from, to, loss: 1.0 }, S(5));
                }
            }
        }
        let who = everyone(&world);
        let took = send_events_and_wait(&mut world, 10, MS(100), S(2), &who);
        println!("one pair in ten is apart: delivered to all after (ms) {}", percentiles(took.clone()));
        assert!(took.iter().all(|ms| *ms < 2_000), "{took:?}");
    }
}

/// 20 % of the members receive broadcasts, but do not forward them. A malicious insider could do the same.
#[test]
fn repair_delivers_events_that_members_do_not_forward() {
    const N: usize = 50;
    for seed in 0..by_effort(2, 4) {
        let mut world = start_recorded_cluster(N, seed, lan());
        let (droppers, honest): (Vec<Pid>, Vec<Pid>) = (0..N).partition(|pid| pid % 5 == 0);
        let from = addresses(&world, droppers);
        let to = addresses(&world, 0..N);
        // Short enough that the silent members are not declared failed.
        world.cut(LinkFault { from, to, loss: 1.0 }, S(2));
        let took = send_events_and_wait(&mut world, 5, MS(150), S(1), &honest);
        println!(
            "one in five passes nothing on: delivered to all others after (ms) {}",
            percentiles(took.clone())
        );
        assert!(took.iter().all(|ms| *ms < 500), "{took:?}");
    }
}

/// A third of the members crash after they have received the event, but before they could forward it. For several
/// seconds, the other tables still list them as alive.
#[test]
fn events_reach_all_members_although_forwarding_members_crash() {
    const N: usize = 50;
    for seed in 0..by_effort(2, 4) {
        let mut world = start_recorded_cluster(N, seed, lan());
        let (crashing, alive): (Vec<Pid>, Vec<Pid>) = (0..N).partition(|pid| pid % 3 == 1);
        world.send_user_event(0, "deploy", b"in their hands", false);
        world.run_for(Duration::from_micros(1_200));
        crashing.into_iter().for_each(|pid| world.crash(pid));
        world.run_for(S(2));
        let delivered: BTreeSet<Pid> =
            deliveries(&world).values().flatten().map(|(_, pid, _)| *pid).collect();
        let missing: Vec<&Pid> = alive.iter().filter(|pid| !delivered.contains(pid)).collect();
        assert!(missing.is_empty(), "seed {seed}: {missing:?} were not delivered");
    }
}

/// While many members join, the tables differ. Events sent during this time still reach all earlier members, and
/// events sent shortly after it reach the new members as well.
#[test]
fn events_reach_all_members_during_many_joins() {
    const THERE: usize = 40;
    for (share, newcomers) in [("one in forty", 1), ("a tenth", 4), ("three in ten", 16), ("half", 40)] {
        let mut took = Vec::new();
        for seed in 0..by_effort(1, 3) {
            let mut world = start_recorded_cluster(THERE, seed, lan());
            for i in 0..newcomers {
                let name = NodeName::new(format!("new{i:03}")).expect("a short name");
                let pid = world.start(&name, world.fresh_address(), Default::default());
                world.join_somewhere(pid);
            }
            let there: Vec<Pid> = (0..THERE).collect();
            took.extend(send_events_and_wait(&mut world, 20, MS(5), S(3), &there));
            let received = deliveries(&world).len();
            world.send_user_event(3, "deploy", b"to all", false);
            world.run_for(S(1));
            let delivered = deliveries(&world).remove(b"to all".as_slice()).unwrap_or_default();
            assert_eq!(
                (delivered.len(), received),
                (THERE + newcomers, 20),
                "seed {seed}: of the last event"
            );
        }
        println!("{share} come at once: delivered to those there after (ms) {}", percentiles(took));
    }
}

/// Returns a forged datagram that asks its receiver to forward an event to all members of a ring.
fn forged(world: &World, to: Pid, ring: u8, number: u64) -> Vec<u8> {
    let ltime = LamportTime(world.node(to).event_protocol.lamport_times().0.0 + number);
    let event = UserEvent { ltime, name: "forged".into(), payload: vec![1], coalesce: false, stamp: None };
    let end = ring_position(&world.processes[to].name, ring);
    let mut packer = Packer::new(1400);
    for message in [DisseminationMessage::from(Forward { ring, end }).into(), Message::from(event)] {
        assert!(packer.push(&wire::encode(Dialect::Native, &message)));
    }
    packer.finish()
}

/// A forged event costs as many datagrams as a valid one, and repeated copies cause no further datagrams. The
/// simulation also checks that no member forwards the event twice or to too many others.
#[test]
fn forged_or_repeated_broadcast_is_forwarded_once() {
    const N: usize = 50;
    let cost = |copies: usize, ring: u8| {
        let mut world = start_recorded_cluster(N, 5, lan());
        let bytes = forged(&world, 9, ring, 1);
        let from = world.processes[3].addr;
        let to = world.processes[9].addr;
        for _ in 0..copies {
            world.send(from, to, bytes.clone());
            world.run_for(MS(2));
        }
        let sent = datagrams(&mut world, S(2));
        let delivered: usize = deliveries(&world).values().map(Vec::len).sum();
        (sent, delivered)
    };
    // Agents send only on ring 0, but the message has room for other numbers.
    for ring in [0, 1, 2] {
        let (none, _) = cost(0, ring);
        let (one, delivered) = cost(1, ring);
        let (hundred, delivered_once) = cost(100, ring);
        println!("ring {ring}: {none} datagrams without, {one} with one forged, {hundred} after a hundred");
        assert_eq!((delivered, delivered_once), (N, N), "it is an event like another");
        assert!(one < none + 7 * N as u64, "{one} against {none}");
    }
}
