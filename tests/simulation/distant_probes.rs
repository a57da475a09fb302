//! Failure detection between distant sites.

use crate::leader::contest::{MS, S};
use crate::network::NetworkFaults;
use crate::setup::{cluster_at_sites, lan, logged_events};
use crate::sites::{MAX_ROUND_TRIP, Sites};
use crate::world::World;
use serf::model::MemberEventKind::Failed;
use std::time::Duration;

const ROUND_TRIPS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(120), Duration::from_millis(300), MAX_ROUND_TRIP];
const TCP_PINGS: &str = "pings over TCP acknowledged";

/// Returns six members at three sites, which have all probed each other.
fn three_sites(round_trip: Duration) -> World {
    let mut world = cluster_at_sites(6, 0, lan(), Sites::equidistant(&[0, 1, 2], round_trip));
    world.run_for(S(30));
    world
}

#[test]
fn distance_alone_causes_no_tcp_pings() {
    for round_trip in ROUND_TRIPS {
        let mut world = three_sites(round_trip);
        let before = world.tally.get(TCP_PINGS);
        world.run_for(S(60));
        assert_eq!(world.tally.get(TCP_PINGS), before, "{round_trip:?}");
    }
}

#[test]
fn tcp_pings_keep_distant_members_alive_without_udp() {
    for round_trip in ROUND_TRIPS {
        let mut world = three_sites(round_trip);
        world.inject_faults(NetworkFaults { damage: 1.0, ..NetworkFaults::default() }, S(60));
        let before = world.tally.get(TCP_PINGS);
        world.run_for(S(60));
        assert!(world.tally.get(TCP_PINGS) > before + 100, "{round_trip:?}");
        assert!(world.processes.iter().all(|it| it.observer.seen.suspicions == 0), "{round_trip:?}");
    }
}

#[test]
fn killed_and_silent_members_are_reported_at_every_distance() {
    for round_trip in ROUND_TRIPS {
        for is_killed in [true, false] {
            let mut world = three_sites(round_trip);
            if is_killed {
                world.crash(0)
            } else {
                world.pause(0, S(1000))
            }
            world.run_for(MS(5500) + round_trip * 3);
            assert_eq!(logged_events(&world, Failed).len(), 5, "{round_trip:?}, killed: {is_killed}");
        }
    }
}

#[test]
fn member_beyond_the_probe_timeout_is_steadily_reported_as_unreached() {
    for (millis, is_unreached) in [(400, false), (600, true), (1200, true), (2000, true)] {
        let mut world = cluster_at_sites(3, 0, lan(), Sites::default());
        world.set_sites(Sites::equidistant(&[0, 0, 1], MS(millis)));
        world.run_for(S(60));
        for _ in 0..100 {
            world.run_for(MS(200));
            let far = world.node(0).members().row(&world.processes[2].name).expect("the member is listed");
            assert_eq!(far.is_unreached(), is_unreached, "{millis} ms, at {}", world.now);
        }
    }
}

#[test]
fn member_within_its_crash_patience_is_not_reported_as_unreached() {
    let mut config = lan();
    config.crash_patience = S(30);
    let mut world = cluster_at_sites(2, 0, config, Sites::default());
    world.run_for(S(5));
    world.crash(1);
    world.run_for(S(3));
    for _ in 0..100 {
        world.run_for(MS(200));
        let other = world.node(0).members().row(&world.processes[1].name).expect("the member is listed");
        assert!(other.is_active() && !other.is_unreached(), "at {}", world.now);
    }
}
