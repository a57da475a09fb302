//! Random user events and queries during a random scenario.

use crate::process::{Pid, QueryBehaviour};
use crate::world::World;
use fastrand::Rng;
use serf::messaging::QueryParams;
use std::time::Duration;

/// Sets random reactions to queries, and whether joins replay earlier events.
pub(crate) fn set_random_behaviour(world: &mut World, pid: Pid, rng: &mut Rng) {
    let after = Duration::from_millis(rng.u64(0..3000));
    let behaviour =
        [QueryBehaviour::Silent, QueryBehaviour::Responds(after), QueryBehaviour::Declines(after)]
            [rng.usize(0..3)];
    world.set_query_behaviour(pid, behaviour);
    world.processes[pid].replay = rng.bool();
}

/// Sends a few user events or a query from a random member, or does nothing.
pub(crate) fn send_random_messages(world: &mut World, rng: &mut Rng) {
    let Some(pid) = rng.choice(world.pick(|p| p.is_active() && !p.paused)) else { return };
    match rng.u32(0..8) {
        0 => {
            // Only a few different names and payloads are used, so that some events are equal except for their Lamport
            // time.
            let events: Vec<[u8; 1]> = (0..rng.usize(1..6)).map(|_| [rng.u8(0..4)]).collect();
            let (name, coalesce) = if rng.bool() { ("deploy", false) } else { ("restart", true) };
            for payload in &events {
                world.send_user_event(pid, name, payload, coalesce);
            }
        }
        1 => {
            let timeout = rng.bool().then(|| Duration::from_millis(rng.u64(1..30_000)));
            let request_ack = rng.bool();
            let relay_factor = rng.u8(0..4);
            let nodes = match rng.u32(0..4) {
                0 => rng.choice(&world.processes).map(|p| vec![p.name.clone()]),
                _ => None,
            };
            let name = "load".into();
            let params = QueryParams::default();
            let params = QueryParams { name, request_ack, relay_factor, timeout, nodes, ..params };
            world.start_query(pid, params);
        }
        _ => {}
    }
}
