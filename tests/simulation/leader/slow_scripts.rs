//! Elections whose `start` or `stop` script is slow or hangs (`serf help slow start`).

use super::config;
use super::contest::{Contest, MS, S, STEP, add_address, election};
use crate::host::Fact;
use crate::setup::lan;
use serf::election::{Reason, ScriptTimeout, Voters};
use serf::model::{JobResult, Role};
use serf::tasks::{ElectionScript, ScriptId};
use std::time::Duration;

const SLOW_STOP: Duration = Duration::from_secs(25);
const GROUPS: [Voters; 2] = [Voters::Count(3), Voters::Pair];

type Cause = fn(&mut Contest);

/// Returns a group with an address and both scripts, in which the first host leads and has the highest priority.
fn start_group(voters: Voters, timeout: ScriptTimeout) -> Contest {
    let mut contest = Contest::new(0, lan());
    for at in 0..voters.count().expect("the size is configured") {
        let mut config = election(None);
        add_address(&mut config, true);
        config.rules.voters = voters;
        config.rules.timeout = timeout;
        config.rules.priority = u32::from(at == 0);
        contest.add_host(&format!("m{at}"), Some(config), |_| ());
    }
    contest.run_for(S(15));
    assert_eq!(contest.leaders(), [0]);
    contest.world.journal = Some(Vec::new());
    contest
}

/// Advances the time until `start` has an effect on another host than the first. Returns how long that has taken.
fn wait_for_successor(contest: &mut Contest) -> Duration {
    let began = contest.world.now;
    while !contest.world.hosts[1..].iter().any(|host| host.has_effect) {
        contest.world.run_for(STEP);
        let holders = contest.world.hosts.iter().filter(|host| contest.world.now < host.address_until);
        assert!(holders.count() < 2 && contest.world.now < began + S(200), "{}", contest.describe());
    }
    contest.world.now.since(began)
}

/// Returns the results of the runs of a script that have ended on the first host.
fn results(contest: &Contest, script: ElectionScript) -> Vec<JobResult> {
    let id = ScriptId::Election("vip".into(), script);
    let journal = contest.world.journal.iter().flatten();
    let ended = journal.filter_map(|(_, at, fact)| match fact {
        Fact::Ended(run) if *at == 0 && run.id == id => Some(run.outcome.result),
        _ => None,
    });
    ended.collect()
}

fn overdue_script(contest: &Contest) -> Option<ElectionScript> {
    let daemon = contest.world.hosts[0].daemon.as_ref().expect("the agent runs");
    daemon.scripts.overdue_scripts().pop().map(|(_, script)| script)
}

#[test]
fn planned_handover_waits_for_a_slow_stop() {
    let causes: [(&str, Cause); 7] = [
        ("maintenance", |contest| contest.reload(0, |host| host.maintenance = Some("vip"))),
        ("maintenance of the check", |contest| contest.reload(0, |host| host.maintenance = Some("web"))),
        ("maintenance that ends at once", |contest| {
            contest.reload(0, |host| host.maintenance = Some("vip"));
            contest.reload(0, |host| host.maintenance = None);
        }),
        ("leave", |contest| contest.shut_down(0, true)),
        ("shutdown", |contest| contest.shut_down(0, false)),
        ("removal", |contest| contest.reload(0, |host| host.election = None)),
        ("higher priority", |contest| {
            contest.reload(1, |host| config(host).rules.priority = 2);
            while contest.status(0).is_some_and(|status| status.role == Role::Active) {
                contest.step();
            }
        }),
    ];
    for (voters, (name, cause)) in GROUPS.into_iter().flat_map(|voters| causes.map(|cause| (voters, cause))) {
        let mut contest = start_group(voters, ScriptTimeout::Default);
        contest.world.hosts[0].stop_takes = SLOW_STOP;
        cause(&mut contest);
        // The script stops the service, so the check fails while the script runs.
        contest.world.hosts[0].is_service_down = true;
        let took = wait_for_successor(&mut contest);
        assert_eq!(results(&contest, ElectionScript::Stop), [JobResult::Ok], "{name}, {voters:?}");
        assert!(took <= SLOW_STOP + MS(200), "{name}, {voters:?}: {took:?}");
    }
}

#[test]
fn takeover_after_a_failure_waits_five_seconds_while_stop_runs_on() {
    // The failure, and the time until `stop` begins.
    let causes: [(&str, Cause, Duration); 3] = [
        ("check", |contest| contest.world.hosts[0].is_service_down = true, MS(1200)),
        ("start", |contest| contest.world.hosts[0].start_fails = true, MS(5100)),
        (
            "restart after a crash",
            |contest| {
                contest.kill(0);
                contest.boot(0, true);
            },
            Duration::ZERO,
        ),
    ];
    for voters in GROUPS {
        for (name, cause, delay) in causes {
            let case = format!("{name}, {voters:?}");
            let mut contest = start_group(voters, ScriptTimeout::Default);
            contest.world.hosts[0].stop_takes = SLOW_STOP;
            cause(&mut contest);
            let took = wait_for_successor(&mut contest);
            assert!((S(5)..=delay + MS(5500)).contains(&took), "{case}: {took:?}");
            contest.world.hosts[0].is_service_down = false;
            contest.world.run_for(S(10));
            assert_eq!(contest.status(0).unwrap().role, Role::Failed, "{case}");
            assert_eq!(overdue_script(&contest), Some(ElectionScript::Stop), "{case}");

            contest.world.run_for(S(11));
            assert_eq!(results(&contest, ElectionScript::Stop), [JobResult::Ok], "{case}");
            assert_eq!(overdue_script(&contest), None, "{case}");
        }
    }
}

#[test]
fn host_whose_first_stop_hangs_takes_over_if_no_other_can() {
    for voters in GROUPS {
        let mut contest = start_group(voters, ScriptTimeout::Default);
        for at in 1..contest.world.hosts.len() {
            contest.world.hosts[at].stop_takes = S(1000);
            contest.kill(at);
            contest.boot(at, true);
            contest.world.run_for(S(12));
            assert_eq!(contest.status(at).unwrap().reason, Some(Reason::StopOverdue));
        }
        contest.reload(0, |host| host.maintenance = Some("vip"));
        let took = wait_for_successor(&mut contest);
        assert!(took < S(5), "{voters:?}: {took:?}");
    }
}

#[test]
fn configured_timeout_limits_both_the_stop_and_the_takeover_after_a_failure() {
    for (timeout, wait, result) in [(S(90), SLOW_STOP, JobResult::Ok), (S(8), S(8), JobResult::Timeout)] {
        let mut contest = start_group(Voters::Count(3), ScriptTimeout::Configured(timeout));
        contest.world.hosts[0].stop_takes = SLOW_STOP;
        contest.world.hosts[0].is_service_down = true;
        contest.run_for(S(7));
        assert_eq!(overdue_script(&contest), None);
        let took = S(7) + wait_for_successor(&mut contest);
        assert!((wait..wait + MS(1500)).contains(&took), "{timeout:?}: {took:?}");
        assert_eq!(results(&contest, ElectionScript::Stop), [result]);
    }
}

#[test]
fn hanging_stop_delays_a_planned_handover_by_ninety_seconds() {
    let mut contest = start_group(Voters::Count(3), ScriptTimeout::Default);
    contest.reload(0, |host| (host.maintenance, host.stop_takes) = (Some("vip"), S(1000)));
    let took = wait_for_successor(&mut contest);
    assert!((S(90)..S(91)).contains(&took), "{took:?}");
}

#[test]
fn slow_start_is_overdue_after_five_seconds_and_is_ended_after_ninety() {
    for (takes, result) in [(S(89), JobResult::Ok), (S(91), JobResult::Timeout)] {
        let mut contest = start_group(Voters::Count(3), ScriptTimeout::Default);
        // An edit of the script makes the leader run it at once.
        contest.reload(0, |host| (host.start_takes, config(host).start) = (takes, "slow".into()));
        contest.world.hosts[0].start_takes = STEP;
        contest.run_for(MS(4900));
        assert_eq!(overdue_script(&contest), None);
        contest.run_for(MS(200));
        assert_eq!(overdue_script(&contest), Some(ElectionScript::Start));
        contest.run_for(S(86));
        assert_eq!(results(&contest, ElectionScript::Start).first(), Some(&result));
        assert_eq!((contest.leader() == 0, overdue_script(&contest)), (result == JobResult::Ok, None));
    }
}
