//! Events whose names cannot be passed to an event handler.

use super::cluster::Cluster;
use super::health;
use super::measurements::Watch;
use crate::harness::notes::note;
use crate::harness::rpc::client;
use crate::harness::{Agent, AgentSpec, Network, wait_until, within};

/// The environment of a process cannot contain a NUL byte, so that the handler cannot be started for these events.
#[test]
fn events_with_nul_in_their_names_do_not_fill_the_log() {
    const EVENTS: usize = 1_000;
    const MAX_LOG_LINES: usize = 50;
    let with_handler = |spec: AgentSpec, _| spec.flag("-event-handler=user=cat > /dev/null");
    let mut cluster = Cluster::with(Network::claim(), 3, with_handler);
    let warnings_and_errors = |cluster: &Cluster| {
        let count = |agent: &Agent| agent.log_count("[ERR]") + agent.log_count("[WARN]");
        cluster.agents.iter().map(count).collect::<Vec<_>>()
    };
    let before = warnings_and_errors(&cluster);
    let watch = Watch::start("events with NUL in their names", &cluster, 3);
    let mut client = client(&cluster.agents[0]);
    for number in 0..EVENTS {
        client.event(format!("nul\0{number}"), b"", false).expect("an event is sent");
    }
    for agent in &cluster.agents {
        wait_until(within(90), &format!("{} has received all events", agent.name()), || {
            let count = agent.log_count("Received event: user-event: nul");
            if count >= EVENTS { Ok(()) } else { Err(count.to_string()) }
        });
    }
    watch.end();
    let after = warnings_and_errors(&cluster);
    note(&format!("warnings and errors in the log: {before:?} before, {after:?} after {EVENTS} events"));
    health::check(&mut cluster);
    assert!(
        after.iter().zip(&before).all(|(after, before)| after - before <= MAX_LOG_LINES),
        "warnings and errors in the log: {before:?} before, {after:?} after; last error: {}",
        cluster.agents[0].log().lines().rfind(|line| line.contains("[ERR]")).unwrap_or_default()
    );
}
