//! Situations in which a member cannot date a new event, and has to run it nevertheless.

use super::everyday::Everyday;
use super::exception::Exception;
use super::fleet::{Coalescing, Fleet, Site, Stop};
use super::verdict::Verdict;
use crate::chronicle::Entry;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

/// Starts three hosts, of which the first has no seeds.
fn start_cluster(seed: u64, has_snapshots: bool) -> Everyday {
    let mut cluster = Everyday::new(seed);
    for seeds in [vec![], vec![0], vec![0]] {
        cluster.add_host(seeds, has_snapshots);
    }
    cluster.fleet.world.run_for(S(10));
    cluster
}

#[test]
fn restarted_first_host_without_a_snapshot_runs_new_events_and_is_found_at_once() {
    for (seed, how) in (0..6).zip([Stop::Terminate, Stop::Crash].into_iter().cycle()) {
        let mut cluster = start_cluster(seed, false);
        cluster.fleet.stop(0, how);
        cluster.start(0);
        assert_eq!(cluster.send(1), 1);
        cluster.owe_all_events(0);
        cluster.fleet.world.run_for(S(3));
        assert_eq!(cluster.send(0), 2, "seed {seed}");
        assert_eq!(cluster.settle(), Ok(()), "seed {seed}");
    }
}

#[test]
fn first_host_that_is_found_by_a_reconnect_runs_the_events_since_its_start() {
    for (seed, downtime) in (0..12).zip([2, 4, 6, 20].into_iter().cycle()) {
        let mut cluster = start_cluster(seed, false);
        cluster.fleet.stop(0, if seed < 8 { Stop::Terminate } else { Stop::Crash });
        cluster.fleet.world.run_for(S(downtime));
        cluster.start(0);
        for _ in 0..70 {
            cluster.fleet.world.run_for(S(1));
            cluster.send(1);
        }
        cluster.owe_all_events(0);
        assert_eq!(cluster.settle(), Ok(()), "seed {seed}");
    }
}

#[test]
fn first_event_after_a_restart_of_all_hosts_outlives_its_sender() {
    for seed in 0..3 {
        let mut cluster = start_cluster(seed, true);
        (0..3).for_each(|host| cluster.fleet.stop(host, Stop::Leave));
        (0..3).for_each(|host| cluster.start(host));
        cluster.fleet.world.run_for(S(10));
        assert_eq!(cluster.send(1), 2);
        cluster.fleet.stop(1, Stop::Terminate);
        cluster.fleet.world.run_for(S(3));
        cluster.start(1);
        assert_eq!(cluster.settle(), Ok(()), "seed {seed}");
    }
}

#[test]
fn event_of_a_host_that_has_stalled_during_its_join_runs_on_a_later_member() {
    for seed in 0..3 {
        let mut cluster = start_cluster(seed, true);
        let staller = cluster.add_host(vec![0], true);
        // The reply to the join then waits for four seconds, by which the clock of the host is behind.
        cluster.fleet.world.run_for(MS(1));
        cluster.fleet.world.pause(cluster.fleet.pid(staller).expect("the agent runs"), S(4));
        cluster.fleet.world.run_for(S(2));
        let new = cluster.add_host(vec![0], true);
        while !cluster.fleet.lists_as_alive(staller, 0) {
            cluster.fleet.world.run_for(Duration::from_micros(100));
        }
        cluster.send(staller);
        cluster.owe_all_events(new);
        assert_eq!(cluster.settle(), Ok(()), "seed {seed}");
    }
}

#[test]
fn event_that_crosses_a_slow_link_just_after_a_join_runs() {
    for seed in 0..3 {
        let mut cluster = start_cluster(seed, true);
        let far = Site::Home.addr(3);
        cluster.fleet.world.network.inner.places.insert(far, MS(400));
        let sender = cluster.add_host(vec![0], true);
        // The join takes two round trips.
        cluster.fleet.world.run_for(MS(2200));
        let new = cluster.add_host(vec![0], true);
        // The clock of the sender is behind by the delay of its link.
        cluster.fleet.world.run_for(MS(50));
        cluster.send(sender);
        cluster.owe_all_events(new);
        assert_eq!(cluster.settle(), Ok(()), "seed {seed}");
    }
}

/// The others still list host 2, so they send it the event. The stall makes its next process date its join back to
/// before that event (`serf help events are missed`).
#[test]
fn reinstalled_host_repeats_an_event_only_if_it_restarts_before_a_slow_first_sync() {
    for (stall, num_repeats) in [(MS(1), 0), (S(4), 1)] {
        let mut fleet = Fleet::new(0);
        for seeds in [vec![], vec![0], vec![0]] {
            let host = fleet.add_host(Site::Home, seeds);
            fleet.start(host);
        }
        fleet.world.run_for(S(10));
        fleet.stop(2, Stop::Terminate);
        fleet.erase(2);
        fleet.hosts[2].seeds.clear();
        fleet.start(2);
        fleet.send(0, Coalescing::OwnName);
        fleet.world.run_for(MS(20));
        fleet.stop(2, Stop::Terminate);
        fleet.world.run_for(S(3));
        fleet.start(2);
        // Another host reconnects. Its state is in transit when host 2 stalls.
        let pid = fleet.pid(2).expect("the agent runs");
        let has_sent_state = |fleet: &Fleet| {
            matches!(
                fleet.world.chronicle.as_deref(),
                Some([.., (_, _, Entry::Lists { other, .. }), (_, _, Entry::StateSent(_))]) if *other == pid
            )
        };
        let deadline = fleet.world.now + S(60);
        while !has_sent_state(&fleet) {
            assert!(fleet.world.now < deadline, "no host has reconnected");
            fleet.world.run_for(Duration::from_micros(100));
        }
        fleet.world.pause(pid, stall);
        let verdict = Verdict::after_syncs(&mut fleet);
        verdict.assert_lawful();
        let (repeats, _) = Exception::RestartBeforeSync.account().unmet;
        assert_eq!(verdict.tally.get(repeats), num_repeats, "stall of {stall:?}");
    }
}
