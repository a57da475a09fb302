//! Elections in single situations. Each step of a [`Contest`] checks that there is at most one leader.

mod cells;
pub(crate) mod contest;
mod distance;
mod failed_stops;
mod last_resort;
mod pair;
mod pauses;
mod ports;
mod random_faults;
mod shortages;
mod slow_scripts;

use crate::host::Host;
use crate::network::NetworkFaults;
use crate::setup::{by_effort, lan, percentiles};
use crate::shortage::Shortage;
use contest::{Contest, MS, S, add_address, election, set_stop_time};
use serf::election::{AddressObstacle, Reason, ScriptTimeout};
use serf::membership::Config;
use serf::model::{Moment, NodeName, Role, Versions};
use serf::tasks::{ElectionConfig, ScriptId};
use std::time::Duration;

/// Something that happens to a cluster.
struct Scenario {
    name: &'static str,
    sizes: &'static [usize],
    /// Whether the scenario has the same result without the setting `voters`.
    works_without_voters: bool,
    /// Maximum time without a leader, in milliseconds.
    max_vacant: u64,
    /// Receives the cluster, its leader and all other hosts.
    run: fn(&mut Contest, usize, &[usize]),
}

const fn scenario(
    name: &'static str,
    sizes: &'static [usize],
    max_vacant: u64,
    run: fn(&mut Contest, usize, &[usize]),
) -> Scenario {
    Scenario { name, sizes, works_without_voters: true, max_vacant, run }
}

const fn with_voters(scenario: Scenario) -> Scenario {
    Scenario { works_without_voters: false, ..scenario }
}

fn config(host: &mut Host) -> &mut ElectionConfig {
    host.election.as_mut().expect("the host takes part")
}

const FAILURES: &[Scenario] = &[
    scenario("nothing", &[2, 3], 0, |_, _, _| ()),
    scenario("the leader is switched off", &[3, 8], 3200, |contest, leader, _| contest.switch_off(leader)),
    scenario("the leader leaves", &[3, 8], 100, |contest, leader, _| contest.shut_down(leader, true)),
    scenario("the leader ends without a leave", &[3], 100, |contest, leader, _| {
        contest.shut_down(leader, false)
    }),
    scenario("the leader is killed and restarts", &[2, 3], 3600, |contest, leader, _| {
        contest.kill(leader);
        contest.boot(leader, true);
    }),
    scenario("short pause", &[2, 3], 1000, |contest, leader, _| contest.pause(leader, S(1))),
    scenario("long pause", &[3], 3200, |contest, leader, _| contest.pause(leader, S(10))),
    scenario("the leader is in the minority", &[3, 5, 8], 1800, |contest, leader, others| {
        contest.split(&[&[leader], &others[..others.len() / 2 - 1]].concat(), S(20));
        contest.run_for(S(30));
    }),
    scenario("the leader is in the majority or in one half", &[2, 3, 4, 5], 0, |contest, _, others| {
        contest.split(&others[..others.len().div_ceil(2)], S(20));
        contest.run_for(S(30));
    }),
    scenario("the leader cannot send", &[3, 5], 1300, |contest, leader, others| {
        contest.cut(&[leader], others, S(60))
    }),
    scenario("the leader cannot receive", &[3, 5], 300, |contest, leader, others| {
        contest.cut(others, &[leader], S(60))
    }),
    scenario("the minority can send but not receive", &[7], 1500, |contest, leader, others| {
        let deaf = [leader, others[0], others[1]];
        contest.cut(&others[2..], &deaf, S(60));
        contest.run_for(S(5));
        contest.reload(contest.leader(), |host| host.maintenance = Some("vip"));
    }),
    scenario("packet loss", &[3, 5], 0, |contest, _, _| {
        contest.world.inject_faults(NetworkFaults { loss: 0.2, ..NetworkFaults::default() }, S(60));
        contest.run_for(S(60));
    }),
    scenario("many new members", &[3], 0, |contest, leader, _| {
        for number in 0..6 {
            contest.add_host(&format!("a{number}"), contest.world.hosts[leader].election.clone(), |_| ());
        }
    }),
    scenario("a host returns under a new name", &[3], 3200, |contest, leader, others| {
        contest.switch_off(others[0]);
        contest.world.hosts[others[0]].name = NodeName::new("renamed").expect("a short name");
        contest.boot(others[0], false);
        contest.run_for(S(15));
        contest.switch_off(leader);
    }),
    with_voters(scenario("a new host replaces a failed one", &[3], 3200, |contest, leader, others| {
        contest.switch_off(others[0]);
        contest.run_for(S(15));
        contest.add_host("new", contest.world.hosts[leader].election.clone(), |_| ());
        contest.run_for(S(5));
        contest.switch_off(leader);
    })),
    with_voters(scenario(
        "a standby reboots while the leader is cut off",
        &[3],
        20_000,
        |contest, leader, others| {
            contest.shut_down(others[0], true);
            contest.run_for(S(10));
            contest.split(&[leader], S(100));
            contest.run_for(S(8));
            contest.boot(others[0], false);
            contest.world.join(contest.world.hosts[others[0]].pid, contest.world.hosts[others[1]].addr);
        },
    )),
    with_voters(scenario(
        "a voter restarts beside a member without the election",
        &[3],
        0,
        |contest, _, others| {
            contest.add_host("plain", None, |_| ());
            contest.run_for(S(2));
            contest.split(&[others[0], 3], S(100));
            contest.run_for(S(20));
            contest.kill(others[0]);
            contest.boot(others[0], false);
            contest.world.join(contest.world.hosts[others[0]].pid, contest.world.hosts[3].addr);
        },
    )),
    with_voters(scenario("a host misspells the election", &[3], 0, |contest, _, others| {
        contest.reload(others[0], |host| config(host).name = "vpi".into());
    })),
];

const OPERATIONS: &[Scenario] = &[
    scenario("reloads change the election", &[2, 3], 0, |contest, _, _| {
        for round in 0..20 {
            for at in contest.all_but(&[]) {
                contest.reload(at, |host| {
                    config(host).start = format!("start {}", round / 2).into();
                    config(host).interval = S(1 + round % 3);
                    config(host).rules.timeout = ScriptTimeout::Configured(S(5 + round));
                    config(host).rules.stop_time = S(1 + round % 2);
                });
            }
            contest.run_for(MS(round * 30));
        }
    }),
    scenario("the survivor of a pair reloads", &[2], 0, |contest, leader, others| {
        contest.switch_off(others[0]);
        contest.run_for(S(10));
        contest.reload(leader, |host| config(host).rules.timeout = ScriptTimeout::Configured(S(10)));
    }),
    scenario("a reload removes the election, and `stop` is slow", &[3], 100, |contest, leader, _| {
        contest.reload(leader, |host| (host.election, host.stop_takes) = (None, MS(4500)));
    }),
    scenario("a reload arrives while the leader leaves", &[3], 100, |contest, leader, _| {
        contest.shut_down(leader, true);
        while contest.world.has_agent(leader) {
            contest.reload(leader, |host| config(host).rules.priority += 1);
            contest.step();
            let host = &contest.world.hosts[leader];
            let is_leaving = !contest.world.processes[host.pid].is_active();
            let has_election_script = host.runs.iter().any(|run| matches!(run.id, ScriptId::Election(..)));
            assert!(!is_leaving || !has_election_script, "the election has returned");
            assert!(
                contest.terms() <= 2 && contest.world.now < Moment::ZERO + S(30),
                "the agent does not end"
            );
        }
    }),
    scenario("`stop` cannot be launched for a while", &[3], 100, |contest, leader, _| {
        contest.world.set_shortage(leader, Some(Shortage::NoProcess));
        contest.reload(leader, |host| host.maintenance = Some("vip"));
        contest.run_for(S(10));
        assert_eq!(contest.leaders(), [leader]);
        contest.world.set_shortage(leader, None);
        contest.run_for(MS(400));
        assert_ne!(contest.leader(), leader);
    }),
    scenario("the first releases are lost", &[3], 800, |contest, leader, others| {
        contest.reload(leader, |host| config(host).rules.stop_time = S(15));
        contest.run_for(S(20));
        contest.cut(&[leader], others, MS(400));
        contest.reload(leader, |host| host.maintenance = Some("vip"));
    }),
    scenario(
        "the first release of a leader that shuts down is lost",
        &[3],
        200,
        |contest, leader, others| {
            contest.cut(&[leader], others, MS(100));
            contest.shut_down(leader, false);
        },
    ),
    with_voters(scenario(
        "standbys restart as soon as the previous one shows `standby`",
        &[3],
        0,
        |contest, _, others| {
            for at in [others, others].concat() {
                contest.shut_down(at, false);
                while contest.world.is_running(at) {
                    contest.step();
                }
                contest.boot(at, true);
                while contest.status(at).is_none_or(|status| status.role != Role::Standby) {
                    contest.step();
                }
            }
        },
    )),
    scenario("the link of a higher priority comes and goes", &[3], 0, |contest, _, others| {
        contest.split(&[others[0]], S(8));
        contest.reload(others[0], |host| config(host).rules.priority = 1);
        for _ in 0..5 {
            contest.run_for(S(8) + S(4));
            contest.split(&[others[0]], S(8));
        }
        contest.reload(others[0], |host| config(host).rules.priority = 0);
    }),
    scenario("a higher priority reaches only the leader", &[5], 0, |contest, _, others| {
        contest.cut(&others[..1], &others[1..], S(100));
        contest.reload(others[0], |host| config(host).rules.priority = 1);
        contest.run_for(S(60));
    }),
    scenario("maintenance", &[2, 5], 100, |contest, leader, _| {
        contest.reload(leader, |host| host.maintenance = Some("vip"))
    }),
    scenario("the service dies", &[2, 5], 100, |contest, leader, _| {
        contest.world.hosts[leader].is_service_down = true;
        contest.run_for(S(2));
        assert_ne!(contest.leader(), leader);
        contest.world.hosts[leader].is_service_down = false;
        contest.run_for(S(10));
        assert_eq!(contest.terms(), 2, "with equal priorities, nobody takes over");
    }),
    scenario("`start` fails on all hosts but the last", &[5], 500, |contest, _, others| {
        contest.world.hosts.iter_mut().for_each(|host| host.start_fails = true);
        contest.world.hosts[others[3]].start_fails = false;
    }),
    scenario("`start` fails on all hosts for a while", &[3], 9000, |contest, _, _| {
        contest.world.hosts.iter_mut().for_each(|host| host.start_fails = true);
        contest.run_for(S(9));
        contest.world.hosts.iter_mut().for_each(|host| host.start_fails = false);
        contest.run_for(S(3));
        assert_eq!(contest.leaders().len(), 1);
    }),
    scenario(
        "a higher priority takes over when it has been healthy",
        &[3, 5],
        100,
        |contest, leader, others| {
            let best = others[others.len() - 1];
            contest.reload(best, |host| host.is_service_down = true);
            contest.run_for(S(2));
            contest.reload(best, |host| config(host).rules.priority = 1);
            for _ in 0..5 {
                contest.world.hosts[best].is_service_down ^= true;
                contest.run_for(S(3));
                assert_eq!(contest.leader(), leader, "a flapping host does not take over");
            }
            contest.run_for(S(4));
            assert_eq!((contest.leader(), contest.terms()), (best, 2));
        },
    ),
];

fn run_scenarios(scenarios: &[Scenario]) {
    for scenario in scenarios {
        for (n, seed) in scenario.sizes.iter().flat_map(|n| (0..2).map(|seed| (*n, seed))) {
            println!("{}, n {n}, seed {seed}", scenario.name);
            let voters = (seed == 0 || !scenario.works_without_voters).then_some(n);
            let mut contest = Contest::settled(n, voters, seed, lan());
            let leader = contest.leader();
            let others = contest.all_but(&[leader]);
            (scenario.run)(&mut contest, leader, &others);
            contest.run_for(S(20));
            assert!(contest.vacant <= MS(scenario.max_vacant), "vacant for {:?}", contest.vacant);
            assert!(scenario.max_vacant > 0 || contest.terms() == 1, "the leader has changed");
            assert!(
                contest.leaders().len() == 1 && contest.world.is_running(contest.leader()),
                "{}",
                contest.describe()
            );
        }
    }
}

#[test]
fn leader_is_replaced_after_failures() {
    run_scenarios(FAILURES);
}

#[test]
fn leader_follows_reloads_checks_and_priorities() {
    run_scenarios(OPERATIONS);
}

#[test]
fn hosts_that_boot_in_a_split_elect_one_leader() {
    let mut contest = Contest::new(0, lan());
    (0..5).for_each(|number| contest.add_host(&format!("m{number}"), Some(election(Some(5))), |_| ()));
    contest.split(&[3, 4], S(100));
    contest.world.join(contest.world.hosts[3].pid, contest.world.hosts[4].addr);
    contest.run_for(S(30));
    assert!(contest.leader() < 3 && contest.terms() == 1);
    assert!(
        contest.describe().contains("isolated: 2 of 5 voters respond: no quorum"),
        "{}",
        contest.describe()
    );
}

/// The others pass on the pings of such a member, so it stays alive.
#[test]
fn voter_whose_messages_reach_only_the_leader_is_isolated() {
    for (seed, role) in [(0, Role::Standby), (1, Role::Witness), (2, Role::Standby), (3, Role::Witness)] {
        let mut contest = Contest::settled(5, Some(5), seed, lan());
        let others = contest.all_but(&[contest.leader()]);
        let (voter, rest) = others.split_at(1);
        contest.reload(voter[0], |host| config(host).is_witness = role == Role::Witness);
        contest.run_for(S(1));
        let (from, to) = if seed < 2 { (voter, rest) } else { (rest, voter) };
        contest.cut(from, to, S(20));
        contest.run_for(S(8));
        let roles = |contest: &Contest, hosts: &[usize]| -> Vec<Role> {
            hosts.iter().map(|at| contest.status(*at).expect("the host takes part").role).collect()
        };
        assert_eq!(roles(&contest, voter), [Role::Isolated], "{}", contest.describe());
        assert_eq!(roles(&contest, rest), [Role::Standby; 3], "{}", contest.describe());
        contest.run_for(S(13));
        assert_eq!(roles(&contest, voter), [role], "{}", contest.describe());
    }
}

#[test]
fn lost_datagrams_do_not_isolate_a_voter() {
    for (size, seed) in [(2, 0), (3, 1), (5, 2)] {
        let mut contest = Contest::settled(size, Some(size), seed, lan());
        contest.world.inject_faults(NetworkFaults { loss: 0.1, ..NetworkFaults::default() }, S(120));
        for _ in 0..1200 {
            contest.run_for(MS(100));
            let is_isolated = |at| contest.status(at).is_some_and(|status| status.role == Role::Isolated);
            assert!(!(0..size).any(is_isolated), "{}", contest.describe());
        }
    }
}

#[test]
fn highest_priority_is_the_first_leader_and_the_first_successor() {
    for seed in 0..5 {
        let mut contest = Contest::new(seed, lan());
        for (number, priority) in [0, 1, 0, 9, 5].into_iter().enumerate() {
            contest.add_host(&format!("m{number}"), Some(election(Some(5))), |host| {
                config(host).rules.priority = priority
            });
        }
        contest.run_for(S(15));
        assert_eq!((contest.leader(), contest.terms()), (3, 1), "seed {seed}");
        contest.switch_off(3);
        contest.run_for(S(4));
        assert_eq!((contest.leader(), contest.terms()), (4, 2), "seed {seed}");
    }
}

#[test]
fn priority_does_not_count_after_start_has_failed() {
    let mut contest = Contest::settled(3, Some(3), 0, lan());
    let broken = contest.all_but(&[contest.leader()])[1];
    contest.reload(broken, |host| (host.start_fails, config(host).rules.priority) = (true, 1));
    contest.run_for(S(120));
    assert_eq!(contest.terms(), 3, "the host has replaced the leader only once");
    contest.reload(broken, |host| (host.start_fails, config(host).start) = (false, "corrected".into()));
    contest.run_for(S(10));
    assert_eq!((contest.leader(), contest.terms()), (broken, 4));
}

/// A restart lengthens the detection time of the cluster for a moment. The lease must not depend on it.
#[test]
fn leader_continues_while_the_detection_time_changes() {
    let mut contest = Contest::settled(3, Some(3), 0, lan().with_detection_time(MS(500)));
    contest.add_host("plain", None, |host| host.settings = lan());
    for _ in 0..5 {
        contest.run_for(S(3));
        contest.shut_down(3, true);
        contest.run_for(S(10));
        contest.boot(3, false);
    }
    assert_eq!((contest.vacant, contest.terms()), (Duration::ZERO, 1));
}

/// `detection_time` determines how soon another member takes over after the leader has become silent.
#[test]
fn silent_leader_is_replaced_soon() {
    for (config, limit) in [(lan(), 3150), (lan().with_detection_time(S(1)), 1500)] {
        let takeover = |seed| {
            let mut contest = Contest::settled(3, Some(3), seed, config.clone());
            contest.pause(contest.leader(), S(1000));
            contest.run_for(S(5));
            contest.vacant.as_millis()
        };
        let times: Vec<u128> = (0..by_effort(4, 10)).map(takeover).collect();
        println!("silent leader replaced after (ms) {}", percentiles(times.clone()));
        assert!(times.iter().all(|time| *time <= limit), "{times:?}");
    }
}

/// If a voter that was stopped with SIGTERM counted as an agent that cannot vote, each successor would have to announce
/// its claim and wait for objections.
#[test]
fn stopped_voter_does_not_slow_down_the_next_election() {
    for (seed, keeps_tag) in [(0, false), (1, true), (2, true)] {
        let mut contest = Contest::settled(5, Some(5), seed, lan());
        let leader = contest.leader();
        let stopped = contest.all_but(&[leader])[3];
        // An agent removes the tag of the election before it stops, unless it gives up waiting for its scripts.
        if keeps_tag {
            contest.world.terminate(contest.world.hosts[stopped].pid)
        } else {
            contest.shut_down(stopped, false)
        }
        contest.run_for(S(1));
        let world = &contest.world;
        let hosts = &contest.world.hosts;
        let row = world.node(hosts[leader].pid).members().row(&hosts[stopped].name);
        assert_eq!(row.map(|row| row.versions), Some(Versions::STOPPED));
        contest.run_for(S(10));
        contest.reload(leader, |host| host.maintenance = Some("vip"));
        contest.run_for(S(10));
        assert!(contest.vacant <= MS(100) && contest.terms() == 2, "vacant for {:?}", contest.vacant);
    }
}

/// A killed agent runs no `stop`, so the effect of the last `start` has to expire before the next leader begins.
#[test]
fn leader_that_is_cut_off_and_then_killed_does_not_overlap_with_the_next() {
    for seed in 0..10 {
        let mut contest = Contest::settled(3, Some(3), seed, lan());
        let leader = contest.leader();
        contest.reload(leader, |host| config(host).interval = S(1));
        contest.run_for(S(2) + MS(100 * seed));
        contest.split(&[leader], S(60));
        contest.run_for(MS(1450));
        contest.kill(leader);
        contest.run_for(S(10));
        assert!(contest.leader() != leader && contest.terms() == 2, "{}", contest.describe());
    }
}

/// Creates a cluster of three members whose election has an address and no scripts.
fn with_address(seed: u64, settings: Config) -> Contest {
    let mut contest = Contest::new(seed, settings);
    for number in 0..3 {
        contest.add_host(&format!("m{number}"), Some(election(Some(3))), |host| {
            add_address(config(host), false)
        });
    }
    while contest.leaders().is_empty() {
        contest.step();
    }
    contest.run_for(S(3) + MS(100 * seed));
    contest.vacant = Duration::ZERO;
    contest
}

#[test]
fn address_expires_before_the_next_leader_adds_it() {
    let detection = |millis| lan().with_detection_time(MS(millis));
    for (settings, stop_time, limit) in [
        (lan(), None, 3020),
        (lan(), Some(S(0)), 2250),
        (detection(1000), None, 2300),
        (detection(500), None, 2300),
        (detection(20_000), None, 9000),
    ] {
        let takeover = |seed| {
            let mut contest = with_address(seed, settings.clone());
            let leader = contest.leader();
            if let Some(stop_time) = stop_time {
                (0..3).for_each(|at| contest.reload(at, |host| set_stop_time(config(host), stop_time)));
            }
            contest.run_for(S(20));
            assert_eq!(contest.vacant, Duration::ZERO, "the address has lapsed");
            if seed % 2 == 0 {
                contest.kill(leader)
            } else {
                contest.pause(leader, S(1000))
            }
            contest.run_for(S(12));
            assert_ne!(contest.leader(), leader);
            contest.vacant.as_millis()
        };
        let times: Vec<u128> = (0..by_effort(4, 10)).map(takeover).collect();
        println!("address taken over after (ms) {}", percentiles(times.clone()));
        assert!(times.iter().all(|time| *time <= limit), "{times:?}");
    }
}

#[test]
fn address_is_announced_after_a_takeover_and_a_partition_and_moves_with_the_link() {
    let mut contest = with_address(0, lan());
    let leader = contest.leader();
    let other = contest.all_but(&[contest.leader()])[0];
    assert!(contest.world.hosts[leader].announcements >= 4);
    contest.split(&[other], S(70));
    contest.run_for(S(69));
    let before = contest.world.hosts[leader].announcements;
    contest.run_for(S(5));
    assert!(contest.world.hosts[leader].announcements >= before + 3);
    contest.world.hosts[leader].has_link = false;
    contest.run_for(MS(700));
    assert!(contest.leader() != leader && contest.vacant <= MS(100), "{}", contest.describe());
    assert_eq!(
        contest.status(leader).map(|status| (status.role, status.reason)),
        Some((Role::Failed, Some(Reason::Address(AddressObstacle::NoLink))))
    );
}

#[test]
fn address_does_not_outlast_a_lowered_stop_time() {
    let mut contest = with_address(0, lan());
    for (stop_time, wait) in [(S(20), S(25)), (S(0), S(1))] {
        (0..3).for_each(|at| contest.reload(at, |host| set_stop_time(config(host), stop_time)));
        contest.run_for(wait);
    }
    let leader = contest.leader();
    contest.kill(leader);
    for at in contest.all_but(&[leader]) {
        contest.kill(at);
        contest.boot(at, true);
    }
    contest.run_for(S(10));
    assert_ne!(contest.leader(), leader);
}

#[test]
fn voter_that_was_replaced_before_its_failure_was_detected_is_named_for_pruning() {
    for (num_new, advice) in [(1, "'sudo serf force-leave -prune NAME'"), (2, "raise it on all of them")] {
        let mut contest = Contest::settled(3, Some(3), 0, lan());
        let leader = contest.leader();
        let replaced = contest.all_but(&[leader])[0];
        for number in 0..num_new {
            contest.add_host(&format!("new{number}"), Some(election(Some(3))), |_| ());
        }
        contest.run_for(S(1));
        contest.switch_off(replaced);
        contest.run_for(S(20));
        let warning = contest.status(leader).unwrap().warnings.remove(0);
        assert!(warning.ends_with(advice), "{warning}");
        assert_eq!(warning.contains(&format!("'{}'", contest.world.hosts[replaced].name)), num_new == 1);
    }
}

#[test]
fn members_with_different_addresses_warn() {
    let mut contest = with_address(0, lan());
    let leader = contest.leader();
    let other = contest.all_but(&[contest.leader()])[0];
    assert_eq!(contest.status(leader).unwrap().warnings, [""; 0]);
    contest.reload(other, |host| config(host).address = None);
    contest.run_for(S(6));
    for at in [leader, other] {
        let warning = contest.status(at).unwrap().warnings.remove(0);
        assert!(warning.contains("has another \"address\"") && warning.contains("its own name"), "{warning}");
    }
}
