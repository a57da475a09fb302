//! Elections between distant sites. One table crosses the ways in which a leader changes with the distances, and with
//! scripts or a floating address.

use super::config;
use super::contest::{Contest, MS, S, add_address, election};
use crate::host::Host;
use crate::network::NetworkFaults;
use crate::setup::lan;
use crate::sites::{MAX_ROUND_TRIP, Sites};
use serf::election::Reason;
use serf::membership::{Config, Profile};
use serf::tasks::IfCheckFails;
use std::time::Duration;

/// Sites of three hosts, of which the last one is far from the others.
const ONE_FAR: &[usize] = &[0, 0, 1];
const ALL_APART: &[usize] = &[0, 1, 2];

/// Something that happens while host 0 is the leader, and has to cause exactly one change.
struct Situation {
    name: &'static str,
    /// Site of each host.
    homes: &'static [usize],
    run: fn(&mut Contest),
    next_leader: usize,
    /// Maximum time without a leader: milliseconds, and round trips in addition.
    max_vacant: (u64, u32),
}

const SITUATIONS: &[Situation] = &[
    Situation {
        name: "the far host has a higher priority",
        homes: ONE_FAR,
        run: |contest| contest.reload(2, raise_priority),
        next_leader: 2,
        max_vacant: (100, 2),
    },
    Situation {
        name: "only the check of the far host passes",
        homes: ONE_FAR,
        run: |contest| {
            for at in [2, 1, 0] {
                contest.reload(at, |host| {
                    config(host).if_check_fails = IfCheckFails::LeadAsLastResort;
                    host.is_service_down = true;
                });
                contest.run_for(S(3));
            }
            contest.world.hosts[2].is_service_down = false;
        },
        next_leader: 2,
        max_vacant: (100, 2),
    },
    Situation {
        name: "maintenance",
        homes: &[0, 1, 0],
        run: |contest| contest.reload(0, begin_maintenance),
        next_leader: 1,
        max_vacant: (100, 2),
    },
    Situation {
        name: "maintenance of the next candidate, and then of the leader",
        homes: ONE_FAR,
        run: |contest| {
            contest.reload(1, begin_maintenance);
            contest.run_for(MS(20));
            contest.reload(0, begin_maintenance);
        },
        next_leader: 2,
        max_vacant: (100, 2),
    },
    Situation {
        name: "maintenance of the leader and of the next candidate at the same moment",
        homes: ONE_FAR,
        run: |contest| [0, 1].into_iter().for_each(|at| contest.reload(at, begin_maintenance)),
        next_leader: 2,
        max_vacant: (100, 2),
    },
    Situation {
        name: "the leader stops",
        homes: ALL_APART,
        run: |contest| contest.shut_down(0, false),
        next_leader: 1,
        max_vacant: (100, 2),
    },
    Situation {
        name: "the leader fails, and the votes are split",
        homes: &[0, 1, 2, 1, 2],
        run: |contest| contest.switch_off(0),
        next_leader: 1,
        max_vacant: (3200, 3),
    },
    Situation {
        name: "the successor dies during the handover",
        homes: ONE_FAR,
        run: |contest| {
            contest.reload(2, raise_priority);
            run_until(contest, |it| {
                it.status(0).is_some_and(|it| it.reason == Some(Reason::HigherPriority))
                    || it.leaders().is_empty()
            });
            contest.switch_off(2);
            contest.reload(0, begin_maintenance);
        },
        next_leader: 1,
        max_vacant: (800, 0),
    },
    Situation {
        name: "the first candidate can send, but not receive",
        homes: &[0, 1, 2, 1, 2],
        run: |contest| {
            contest.switch_off(0);
            contest.cut(&[2, 3, 4], &[1], S(1000));
        },
        next_leader: 2,
        max_vacant: (3700, 3),
    },
];

fn raise_priority(host: &mut Host) {
    config(host).rules.priority = 1;
}

fn begin_maintenance(host: &mut Host) {
    host.maintenance = Some("vip");
}

fn run_until(contest: &mut Contest, is_done: impl Fn(&Contest) -> bool) {
    let deadline = contest.world.now + S(60);
    while !is_done(contest) {
        assert!(contest.world.now < deadline, "{}", contest.describe());
        contest.step();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    Scripts,
    Address,
}

/// Creates a cluster in which host 0 is the first leader.
fn led_by_first_host(homes: &[usize], round_trip: Duration, task: Task, settings: Config) -> Contest {
    let mut contest = Contest::new(0, settings);
    contest.world.set_sites(Sites::equidistant(homes, round_trip));
    for at in 0..homes.len() {
        contest.add_host(&format!("m{at}"), Some(election(Some(homes.len()))), |host| {
            host.is_service_down = at > 0;
            if task == Task::Address {
                add_address(config(host), false);
            }
        });
    }
    run_until(&mut contest, |it| it.leaders() == [0]);
    contest.world.hosts.iter_mut().for_each(|host| host.is_service_down = false);
    contest.run_for(S(10));
    contest.vacant = Duration::ZERO;
    contest
}

#[test]
fn leader_changes_once_at_every_distance() {
    for situation in SITUATIONS {
        for round_trip in [Duration::ZERO, MS(120), MS(260), MAX_ROUND_TRIP] {
            for task in [Task::Scripts, Task::Address] {
                let mut contest = led_by_first_host(situation.homes, round_trip, task, lan());
                (situation.run)(&mut contest);
                contest.run_for(S(20));
                let case = format!("{}, {round_trip:?}, {task:?}", situation.name);
                assert_eq!(
                    (contest.leaders(), contest.takeovers),
                    (vec![situation.next_leader], 2),
                    "{case}"
                );
                let (millis, round_trips) = situation.max_vacant;
                assert!(
                    contest.vacant <= MS(millis) + round_trip * round_trips,
                    "{case}: {:?}",
                    contest.vacant
                );
            }
        }
    }
}

/// The leader repeats its requests while it waits for its quorum. It may then release its votes long after the last
/// request that the farthest host has answered, depending on the time that `stop` takes.
#[test]
fn farthest_host_succeeds_directly_however_long_stop_takes() {
    let positions = [0, 0, 300, 300, 400].map(MS);
    for causes_handover in [|_: &mut Host| (), begin_maintenance] {
        for stop_takes in (0..850).step_by(50).map(MS) {
            let mut contest = led_by_first_host(&[0; 5], Duration::ZERO, Task::Scripts, lan());
            contest.world.set_sites(Sites::in_line(&positions));
            contest.world.hosts[0].stop_takes = stop_takes;
            contest.reload(4, raise_priority);
            contest.run_for(S(2));
            contest.reload(0, causes_handover);
            contest.run_for(S(20));
            assert_eq!((contest.leaders(), contest.takeovers), (vec![4], 2), "{stop_takes:?}");
        }
    }
}

/// The leader names host 3 as its successor, and host 3 names host 4. Host 4 ignores host 3, because its own vote still
/// belongs to the leader. Host 4 then waits for host 3, so the same leader can win again (`serf help far apart`).
#[test]
fn handover_that_a_faster_detour_has_spoiled_is_repeated() {
    for (last_leg, may_fail) in [(8, true), (250, false)] {
        let mut has_failed = false;
        for phase in 0..5 {
            let mut contest = led_by_first_host(&[0; 5], Duration::ZERO, Task::Scripts, lan());
            contest.world.set_sites(Sites::triangle(&[0, 0, 0, 1, 2], [160, 400, last_leg].map(MS)));
            contest.run_for(S(10) + MS(100 * phase));
            contest.reload(3, raise_priority);
            contest.reload(4, |host| config(host).rules.priority = 2);
            run_until(&mut contest, |it| it.takeovers == 2 && !it.leaders().is_empty());
            has_failed |= contest.leaders() == [0];
            contest.run_for(S(35));
            assert_eq!(contest.leaders(), [4], "{last_leg} ms, {phase}");
            assert!(contest.vacant <= S(3), "{last_leg} ms, {phase}: {:?}", contest.vacant);
        }
        assert_eq!(has_failed, may_fail, "{last_leg} ms");
    }
}

/// Host 1 gets no release, so it does not wait for the successor, and can win first (`serf help far apart`).
#[test]
fn handover_that_a_candidate_without_contact_to_the_leader_has_spoiled_is_repeated() {
    let mut has_failed = false;
    for phase in 0..10 {
        let mut contest = led_by_first_host(&[0, 0, 0, 1, 0], MS(300), Task::Scripts, lan());
        contest.cut(&[0], &[1], S(1000));
        contest.run_for(S(10) + MS(100 * phase));
        contest.reload(3, raise_priority);
        run_until(&mut contest, |it| it.takeovers == 2 && !it.leaders().is_empty());
        has_failed |= contest.leaders() == [1];
        contest.run_for(S(35));
        assert_eq!(contest.leaders(), [3], "phase {phase}");
    }
    assert!(has_failed);
}

#[test]
fn witness_beyond_the_probe_timeout_elects_a_successor() {
    // `start` accepts votes that are so old only in the second term, after the first one has ended for that reason.
    for (task, max_vacant) in [(Task::Scripts, S(11)), (Task::Address, S(5))] {
        let mut contest = led_by_first_host(ONE_FAR, MS(600), task, lan());
        contest.reload(2, |host| {
            config(host).is_witness = true;
            config(host).address = None;
        });
        contest.run_for(S(5));
        contest.switch_off(0);
        contest.run_for(S(30));
        assert_eq!((contest.leaders(), contest.takeovers), (vec![1], 2), "{task:?}");
        assert!(contest.vacant <= max_vacant, "{task:?}: {:?}", contest.vacant);
    }
}

/// A leader must not step down for a host whose requests would arrive after the turns of the others.
#[test]
fn priority_counts_only_at_a_distance_that_fits_the_profile() {
    for (profile, millis, task, leader, takeovers) in [
        (Profile::Lan, 490, Task::Scripts, 2, 2),
        (Profile::Lan, 490, Task::Address, 2, 2),
        (Profile::Lan, 520, Task::Scripts, 0, 1),
        (Profile::Lan, 520, Task::Address, 0, 1),
        (Profile::Wan, 2000, Task::Scripts, 2, 2),
        // The wait for ARP replies is the same in all profiles.
        (Profile::Wan, 490, Task::Address, 2, 2),
        (Profile::Wan, 700, Task::Address, 0, 1),
    ] {
        let mut contest = led_by_first_host(ONE_FAR, MS(millis), task, Config::for_profile(profile));
        contest.reload(2, raise_priority);
        contest.run_for(S(60));
        assert_eq!(
            (contest.leaders(), contest.takeovers),
            (vec![leader], takeovers),
            "{millis} ms, {task:?}"
        );
    }
}

#[test]
fn leader_does_not_yield_to_a_host_that_only_sometimes_responds_in_time() {
    let mut contest = led_by_first_host(ONE_FAR, MS(460), Task::Scripts, lan());
    contest
        .world
        .inject_faults(NetworkFaults { late: 1.0, delay: MS(80), ..NetworkFaults::default() }, S(1000));
    contest.run_for(S(2));
    contest.reload(2, raise_priority);
    contest.run_for(S(120));
    assert_eq!((contest.takeovers, contest.vacant), (1, Duration::ZERO));
}

#[test]
fn host_that_is_too_far_does_not_delay_a_handover_between_near_ones() {
    for phase in 0..10 {
        let mut contest = led_by_first_host(&[0, 1, 0], MS(550), Task::Scripts, lan());
        contest.run_for(MS(50 * phase));
        contest.reload(0, begin_maintenance);
        contest.run_for(S(5));
        assert!(contest.leaders() == [2] && contest.vacant <= MS(100), "{phase}: {:?}", contest.vacant);
    }
}
