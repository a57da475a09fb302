//! Elections with `last_resort`, whose checks fail and recover at random. Without other faults, these laws have to hold:
//!
//! 1. Ten seconds after the last change of a check's result, a host leads, and its check passes if that of any eligible
//!    host does.
//! 2. While the checks of all eligible hosts fail, the leader stays.
//! 3. There are never two leaders, not even in a pair ([`Contest::step`]).
//!
//! `random_faults` and `pair/laws` add other faults. `SERF_SIM_RUNS=2000` runs 2,000 seeds.

use super::contest::{Contest, MS, S, add_address, election};
use super::random_faults::pick;
use crate::chaos::run;
use crate::host::CHECK;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::tally::Tally;
use fastrand::Rng;
use serf::election::Voters;
use serf::tasks::{ElectionConfig, IfCheckFails};
use std::time::Duration;

/// Maximum time from the last change of a service to the right leader. It includes the second that the check needs.
const MAX_SETTLING_TIME: Duration = Duration::from_secs(10);

fn last_resort(voters: Voters) -> ElectionConfig {
    let mut config = ElectionConfig { if_check_fails: IfCheckFails::LeadAsLastResort, ..election(None) };
    config.rules.voters = voters;
    config
}

/// Starts hosts with mixed settings. The first host is always eligible.
fn start_hosts(seed: u64, rng: &mut Rng) -> Contest {
    let voters =
        pick(rng, &[Voters::Pair, Voters::Pair, Voters::Count(3), Voters::Count(3), Voters::Count(5)]);
    let has_address = voters == Voters::Pair || rng.bool();
    let has_scripts = rng.bool();
    let mut contest = Contest::new(seed, lan());
    for number in 0..voters.count().expect("the size is set") {
        let mut config = last_resort(voters);
        config.rules.priority = pick(rng, &[0, 0, 1, 2]);
        config.is_witness = number > 1 && rng.u8(..4) == 0;
        if has_address && !config.is_witness {
            add_address(&mut config, has_scripts);
        }
        contest.add_host(&format!("m{number}"), Some(config), |host| {
            host.is_service_down = rng.bool();
            host.maintenance =
                pick(rng, &[Some("vip"), Some(CHECK)]).filter(|_| number > 0 && rng.u8(..8) == 0);
            host.drift = pick(rng, &[-0.01, 0.0, 0.01]);
            host.start_takes = MS(pick(rng, &[10, 100, 1500]));
            host.stop_takes = MS(pick(rng, &[10, 800]));
        });
    }
    contest
}

/// Returns whether the service of any eligible host works.
fn has_working_host(contest: &Contest) -> bool {
    contest.world.hosts.iter().any(|host| host.is_healthy() && !host.is_service_down)
}

fn has_right_leader(contest: &Contest) -> bool {
    contest.leaders().first().is_some_and(|at| {
        let leader = &contest.world.hosts[*at];
        leader.is_healthy() && leader.is_service_down != has_working_host(contest)
    })
}

/// Checks the first two laws, and returns the time until the right host has led for the first time.
fn check_laws(contest: &mut Contest) -> Duration {
    let start = contest.world.now;
    while !has_right_leader(contest) && contest.world.now < start + MAX_SETTLING_TIME {
        contest.step();
    }
    let needed = contest.world.now.since(start);
    contest.run_for(MAX_SETTLING_TIME - needed);
    // A handover for a higher priority may be under way. It lasts as long as the successor's candidacy.
    let grace = contest.world.now + MS(300);
    while contest.leaders().is_empty() && has_working_host(contest) && contest.world.now < grace {
        contest.step();
    }
    assert!(has_right_leader(contest), "law 1: at {}: {}", contest.world.now, contest.describe());
    if has_working_host(contest) {
        contest.world.tally.count("leaders that pass");
    } else {
        contest.world.tally.count("last resorts");
        let before = (contest.leader(), contest.vacant);
        contest.run_for(S(8));
        assert_eq!((contest.leader(), contest.vacant), before, "law 2: {}", contest.describe());
    }
    needed
}

fn run_one(seed: u64) -> (Tally, Duration) {
    let mut rng = Rng::with_seed(seed);
    let mut contest = start_hosts(seed, &mut rng);
    let mut slowest = check_laws(&mut contest);
    for _ in 0..4 {
        for _ in 0..rng.usize(1..8) {
            contest.run_for(MS(pick(&mut rng, &[0, 100, 500, 1000, 2000, 6000])));
            let hosts = &mut contest.world.hosts;
            if rng.u8(..4) == 0 {
                let is_down = rng.bool();
                hosts.iter_mut().for_each(|host| host.is_service_down = is_down);
            } else {
                let at = rng.usize(..hosts.len());
                hosts[at].is_service_down ^= true;
            }
        }
        slowest = slowest.max(check_laws(&mut contest));
    }
    (contest.world.tally, slowest)
}

#[test]
fn host_leads_and_its_check_passes_if_any_does() {
    run("leader::last_resort", 0..runs(by_effort(8, 2000)), &["leaders that pass", "last resorts"], run_one);
}

/// Returns an election with an address whose checks all fail.
fn failing_everywhere(size: usize) -> Contest {
    let mut contest = Contest::new(0, lan());
    for number in 0..size {
        let mut config = last_resort(Voters::Count(size));
        add_address(&mut config, true);
        contest.add_host(&format!("m{number}"), Some(config), |host| host.is_service_down = true);
    }
    contest.run_for(S(10));
    contest
}

#[test]
fn maintenance_and_a_missing_link_still_exclude_a_host() {
    let mut contest = failing_everywhere(3);
    contest.reload(contest.leader(), |host| host.maintenance = Some(CHECK));
    contest.run_for(S(3));
    contest.reload(contest.leader(), |host| host.maintenance = Some("vip"));
    contest.run_for(S(3));
    assert_eq!(contest.terms(), 3, "{}", contest.describe());
    contest.reload(contest.leader(), |host| host.has_link = false);
    contest.run_for(S(10));
    assert!(contest.leaders().is_empty() && contest.terms() == 3, "{}", contest.describe());
}

#[test]
fn address_returns_from_a_host_that_passes_but_cannot_win() {
    let mut contest = failing_everywhere(5);
    let others = contest.all_but(&[contest.leader()]);
    contest.cut(&others[..1], &others[1..], S(100));
    contest.world.hosts[others[0]].is_service_down = false;
    contest.vacant = Duration::ZERO;
    contest.run_for(S(60));
    // The former leader hands over again whenever it wins by chance, because it alone receives the offer
    // (`serf help unusual elections`).
    let limit = MS(1400) * (contest.terms() as u32 - 1).min(12);
    assert!(contest.vacant < limit, "vacant for {:?}: {}", contest.vacant, contest.describe());
}
