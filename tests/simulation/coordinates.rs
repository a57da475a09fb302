//! Accuracy of network coordinates in a cluster with three sites, also if a member sends false coordinates.

use crate::process::Pid;
use crate::setup::{by_effort, lan, start_unjoined};
use crate::world::World;
use fastrand::Rng;
use serf::model::Coordinate;
use serf::wire::coordinate;
use serf::wire::datagram::Packer;
use serf::wire::message::{Message, ProbeMessage};
use serf::wire::{self, Dialect};
use std::net::SocketAddr;
use std::time::Duration;

/// Number of members.
const N: usize = 20;
/// Average one-way latency within a site.
const WITHIN: Duration = Duration::from_micros(800);
/// Time for the coordinates to converge. Each member measures one round-trip time per second.
const TIME: Duration = Duration::from_secs(600);

/// Starts a cluster with three sites, at distances of 0, 10 and 40 ms from the first one.
fn three_sites(seed: u64) -> World {
    let mut world = start_unjoined(N, seed, lan());
    for (pid, process) in world.processes.iter().enumerate() {
        let site = Duration::from_millis([0, 10, 40][pid % 3]);
        world.network.inner.places.insert(process.addr, site);
    }
    for pid in 0..N {
        world.join_somewhere(pid);
        world.run_for(Duration::from_millis(20));
    }
    world.run_for(Duration::from_secs(20));
    assert_eq!(world.node(0).members().num_active(), N, "all have joined");
    world
}

fn addr(world: &World, pid: Pid) -> SocketAddr {
    world.processes[pid].addr
}

/// Returns the coordinate that a process has calculated for itself.
fn place(world: &World, pid: Pid) -> Coordinate {
    let members = world.node(pid).members();
    *members.coordinate(members.local_name()).expect("it takes part")
}

/// Returns the mean and the maximum relative error of the estimated round-trip times between members of different
/// sites.
fn errors(world: &World, except: Option<Pid>) -> (f64, f64) {
    let mut errors = Vec::new();
    for a in (0..N).filter(|pid| Some(*pid) != except) {
        for b in (a + 1..N).filter(|pid| Some(*pid) != except && (a + pid) % 3 != (2 * a) % 3) {
            let way = world.network.inner.distance(addr(world, a), addr(world, b));
            let truth = (2 * (way + WITHIN)).as_secs_f64();
            let estimate = place(world, a).distance_to(&place(world, b)).as_secs_f64();
            errors.push((estimate - truth).abs() / truth);
        }
    }
    (errors.iter().sum::<f64>() / errors.len() as f64, errors.iter().copied().fold(0.0, f64::max))
}

#[test]
fn estimated_round_trip_times_converge() {
    for seed in 0..by_effort(2, 5) {
        let mut world = three_sites(seed);
        let before = errors(&world, None);
        world.run_for(TIME);
        let (mean, worst) = errors(&world, None);
        println!("three sites, seed {seed}: mean error {before:.3?} -> {mean:.3}, worst {worst:.3}");
        assert!(mean < 0.05 && worst < 0.25, "seed {seed}: mean {mean:.3}, worst {worst:.3}");
        // Each member stores the coordinates that the others sent with their last acks.
        for pid in 1..N {
            let name = &world.processes[pid].name;
            let known = world.node(0).members().coordinate(name).expect("it has been probed");
            assert!(known.distance_to(&place(&world, pid)) < Duration::from_millis(20), "{name}");
        }
    }
}

/// Replaces the payloads of all acks in a datagram.
fn replace_ack_payloads(bytes: Vec<u8>, payload: impl Fn() -> Vec<u8>) -> Vec<u8> {
    let mut messages = Vec::new();
    if wire::decode_datagram(&bytes, None, |message, _| messages.push(message)).is_err() {
        return bytes;
    }
    let mut packer = Packer::new(1400);
    for message in &mut messages {
        if let Message::Probe(ProbeMessage::Ack(ack)) = message {
            ack.payload = payload();
        }
        if !packer.push(&wire::encode(Dialect::Native, message)) {
            return bytes;
        }
    }
    packer.finish()
}

/// Replaces coordinates with invalid ones: not finite, out of range, with the wrong number of dimensions, or random
/// bytes.
fn send_invalid_coordinates(bytes: Vec<u8>, rng: &mut Rng) -> Vec<u8> {
    let wild = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e300, -1e6, 11.0];
    let kind = rng.u32(0..3);
    let wild = wild[rng.usize(0..wild.len())];
    let noise = rng.u64(..);
    replace_ack_payloads(bytes, || match kind {
        0 => noise.to_be_bytes().repeat(20),
        1 => vec![1, 0x84],
        // The encoding ends with the last component of the position.
        _ => {
            let mut payload = coordinate::encode(&Coordinate::origin());
            let last = payload.len() - 8;
            payload[last..].copy_from_slice(&wild.to_be_bytes());
            payload
        }
    })
}

#[test]
fn invalid_coordinates_have_no_effect() {
    for seed in 0..by_effort(1, 3) {
        let mut world = three_sites(seed);
        world.rewriter = Some((addr(&world, 7), send_invalid_coordinates));
        let liar = world.processes[7].name.clone();
        world.run_for(TIME);
        let (mean, worst) = errors(&world, Some(7));
        assert!(mean < 0.05 && worst < 0.25, "seed {seed}: mean {mean:.3}, worst {worst:.3}");
        for pid in (0..N).filter(|pid| *pid != 7) {
            let members = world.node(pid).members();
            assert_eq!((members.num_active(), members.coordinate_resets()), (N, Some(0)));
            let probes = members.row(&liar).expect("it is a member").probes;
            assert!(probes.udp_ok > 0, "the member was probed successfully");
        }
    }
}

/// Replaces coordinates with a valid position at the maximum distance and a minimal error estimate.
fn send_distant_coordinates(bytes: Vec<u8>, rng: &mut Rng) -> Vec<u8> {
    let sides: [f64; 8] = std::array::from_fn(|_| if rng.bool() { 10.0 } else { -10.0 });
    let place = Coordinate::new(sides, 0.0, 10.0, 10.0).expect("within the range");
    replace_ack_payloads(bytes, || coordinate::encode(&place))
}

/// Members cannot detect a false coordinate that is valid. While it is sent, it increases the errors of the estimates
/// only by a limited factor. Afterwards the coordinates converge again.
#[test]
fn false_valid_coordinates_have_limited_effect() {
    for seed in 0..by_effort(1, 3) {
        let mut world = three_sites(seed);
        world.rewriter = Some((addr(&world, 7), send_distant_coordinates));
        world.run_for(TIME);
        let misled = errors(&world, Some(7));
        println!(
            "false coordinates, seed {seed}: mean error {:.3}, worst {:.3} while it is sent",
            misled.0, misled.1
        );
        assert!(misled.0 > 0.05, "seed {seed}: the false coordinates had no effect");
        // The maximum relative error in sixty runs was 9.
        assert!(misled.0 < 2.0 && misled.1 < 12.0, "seed {seed}: {misled:.3?}");
        assert_eq!(world.node(0).members().num_active(), N, "membership is another matter");
        world.rewriter = None;
        world.run_for(TIME);
        let (mean, worst) = errors(&world, None);
        assert!(mean < 0.05 && worst < 0.25, "seed {seed}: mean {mean:.3}, worst {worst:.3}");
    }
}
