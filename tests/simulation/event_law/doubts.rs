//! Situations in which a member cannot date a new event, and has to run it nevertheless.

use super::fleet::{Coalescing, Fleet, HostNumber, Site, Stop};
use super::judge::Breach;
use serf::node::stream_protocol::StreamPurpose;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

fn add_host(fleet: &mut Fleet, seeds: Vec<HostNumber>) -> HostNumber {
    let host = fleet.add_host(Site::Home, seeds);
    fleet.start(host);
    host
}

/// Starts three hosts, of which the first has no seeds.
fn start_cluster(seed: u64) -> Fleet {
    let mut fleet = Fleet::new(seed);
    for seeds in [vec![], vec![0], vec![0]] {
        add_host(&mut fleet, seeds);
    }
    fleet.world.run_for(S(10));
    fleet
}

#[test]
fn restarted_first_host_without_a_snapshot_runs_new_events_and_is_found_at_once() {
    for (seed, how) in (0..6).zip([Stop::Terminate, Stop::Crash].into_iter().cycle()) {
        let mut fleet = start_cluster(seed);
        fleet.stop(0, how);
        fleet.erase(0);
        fleet.start(0);
        fleet.send(1, Coalescing::Off);
        fleet.owe_all_events(0);
        fleet.world.run_for(S(3));
        assert!(fleet.has_reunited(), "seed {seed}");
        fleet.send(0, Coalescing::Off);
        assert_eq!(fleet.judge_after_syncs().find_any(), Ok(()), "seed {seed}");
    }
}

#[test]
fn first_host_that_is_found_by_a_reconnect_runs_the_events_since_its_start() {
    for (seed, downtime) in (0..12).zip([2, 4, 6, 20].into_iter().cycle()) {
        let mut fleet = start_cluster(seed);
        fleet.stop(0, if seed < 8 { Stop::Terminate } else { Stop::Crash });
        fleet.world.run_for(S(downtime));
        fleet.erase(0);
        fleet.start(0);
        for _ in 0..70 {
            fleet.world.run_for(S(1));
            fleet.send(1, Coalescing::Off);
        }
        fleet.owe_all_events(0);
        assert_eq!(fleet.judge_after_syncs().find_any(), Ok(()), "seed {seed}");
    }
}

#[test]
fn first_event_after_a_restart_of_all_hosts_outlives_its_sender() {
    for seed in 0..3 {
        let mut fleet = start_cluster(seed);
        (0..3).for_each(|host| fleet.stop(host, Stop::Leave));
        (0..3).for_each(|host| fleet.start(host));
        fleet.world.run_for(S(10));
        fleet.send(1, Coalescing::Off);
        fleet.stop(1, Stop::Terminate);
        fleet.world.run_for(S(3));
        fleet.start(1);
        assert_eq!(fleet.judge_after_syncs().find_any(), Ok(()), "seed {seed}");
    }
}

#[test]
fn event_of_a_host_that_has_stalled_during_its_join_runs_on_a_later_member() {
    for seed in 0..3 {
        let mut fleet = start_cluster(seed);
        let staller = add_host(&mut fleet, vec![0]);
        // The reply to the join then waits for four seconds, by which the clock of the host is behind.
        fleet.world.run_for(MS(1));
        fleet.world.pause(fleet.pid(staller).expect("the agent runs"), S(4));
        fleet.world.run_for(S(2));
        let new = add_host(&mut fleet, vec![0]);
        while !fleet.lists_as_alive(staller, 0) {
            fleet.world.run_for(Duration::from_micros(100));
        }
        fleet.send(staller, Coalescing::Off);
        fleet.owe_all_events(new);
        assert_eq!(fleet.judge_after_syncs().find_any(), Ok(()), "seed {seed}");
    }
}

#[test]
fn event_that_crosses_a_slow_link_just_after_a_join_runs() {
    for seed in 0..3 {
        let mut fleet = start_cluster(seed);
        let far = Site::Home.addr(3);
        fleet.world.network.inner.places.insert(far, MS(400));
        let sender = add_host(&mut fleet, vec![0]);
        // The join takes two round trips.
        fleet.world.run_for(MS(2200));
        let new = add_host(&mut fleet, vec![0]);
        // The clock of the sender is behind by the delay of its link.
        fleet.world.run_for(MS(50));
        fleet.send(sender, Coalescing::Off);
        fleet.owe_all_events(new);
        assert_eq!(fleet.judge_after_syncs().find_any(), Ok(()), "seed {seed}");
    }
}

/// The others still list host 2, so they send it the event. The stall makes its next process date its join back to
/// before that event (`serf help unusual events`).
#[test]
fn reinstalled_host_repeats_an_event_only_if_it_restarts_before_a_slow_first_sync() {
    for (stall, num_repeats) in [(MS(1), 0), (S(4), 1)] {
        let mut fleet = start_cluster(0);
        fleet.stop(2, Stop::Terminate);
        fleet.erase(2);
        fleet.hosts[2].seeds.clear();
        fleet.start(2);
        let payload = fleet.send(0, Coalescing::OwnName);
        fleet.world.run_for(MS(20));
        fleet.stop(2, Stop::Terminate);
        fleet.world.run_for(S(3));
        fleet.start(2);
        // Another host reconnects. Its state is in transit when host 2 stalls.
        let pid = fleet.pid(2).expect("the agent runs");
        let is_reconnecting = |fleet: &Fleet| {
            let mut streams = fleet.world.streams.values();
            streams.any(|it| it.to == fleet.addr(2) && matches!(it.purpose, StreamPurpose::JoinAddress(_)))
        };
        while !is_reconnecting(&fleet) {
            fleet.world.run_for(Duration::from_micros(100));
        }
        fleet.world.pause(pid, stall);
        assert_eq!(fleet.judge_after_syncs().find_any(), Ok(()));
        assert_eq!(fleet.count_runs(2, &payload), 1 + num_repeats, "stall of {stall:?}");
    }
}

/// A new host asks for past events, as with `-replay`.
#[test]
fn judge_finds_a_past_event() {
    for replay in [false, true] {
        let mut fleet = start_cluster(0);
        fleet.send(0, Coalescing::Off);
        fleet.world.run_for(S(10));
        let new = add_host(&mut fleet, Vec::new());
        let (pid, addr) = (fleet.pid(new).expect("the agent runs"), fleet.addr(0));
        fleet.world.with_node(pid, |node, now, out| node.join(vec![addr], replay, now, out));
        assert_eq!(fleet.judge_after_syncs().find(&[Breach::Early]).is_err(), replay);
    }
}
