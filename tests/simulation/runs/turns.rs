//! Tests of the beginning and the end of a turn: elections, the `successes` of checks, and `-pause`.

use super::trial::{Effect, MS, S, Script, Trial};
use crate::daemon::Signal;
use crate::host::{CHECK, Execution, Host, HostId};
use crate::network::LinkFault;
use fastrand::Rng;
use serf::election::{ScriptTimeout, Voters, VotingRules};
use serf::model::JobResult::{Failed, Ok, Skipped, Timeout};
use serf::runs::{BatchSize, RunParams};
use serf::tasks::{ElectionConfig, IfCheckFails};
use std::time::Duration;

/// Host that starts the runs. The hosts before it are the possible targets.
pub(super) const CALLER: HostId = 3;
/// Host with the highest priority.
pub(super) const LEADER: HostId = 0;
const ELECTION: &str = "vip";

type Fault = fn(&mut Trial);

/// Returns an election of three voters, whose leader has to pass the check.
pub(crate) fn election() -> ElectionConfig {
    ElectionConfig {
        name: ELECTION.into(),
        start: "start".into(),
        stop: "stop".into(),
        interval: S(5),
        address: None,
        check: Some(CHECK.into()),
        if_check_fails: IfCheckFails::Withdraw,
        is_witness: false,
        rules: VotingRules {
            voters: Voters::Count(3),
            priority: 0,
            stop_time: S(1),
            spare_time: S(0),
            timeout: ScriptTimeout::Default,
        },
    }
}

fn election_of(host: &mut Host) -> &mut ElectionConfig {
    host.election.as_mut().expect("the host is a voter")
}

pub(super) fn make_last_a_witness(at: HostId, host: &mut Host) {
    if at == 2 {
        election_of(host).is_witness = true;
    }
}

pub(crate) fn set_successes(host: &mut Host, successes: u32) {
    let check = host.check.as_mut().expect("the host has a check");
    check.successes = successes;
    check.interval = S(1);
}

fn deploy(_: &mut Rng, _: &Host) -> Script {
    Script::succeeding(S(1))
}

pub(super) fn restart_agent(_: &mut Rng, _: &Host) -> Script {
    let mut script = Script::succeeding(S(1));
    script.effects.push((MS(100), Effect::Signal(Signal::Terminate)));
    script
}

/// Returns a cluster in which the three targets have elected [`LEADER`]. The votes last for seven seconds.
pub(super) fn voters(
    script: fn(&mut Rng, &Host) -> Script,
    mut prepare: impl FnMut(HostId, &mut Host),
) -> Trial {
    let prepare = |at, host: &mut Host| {
        if at != CALLER {
            let mut election = election();
            election.rules.stop_time = S(5);
            election.rules.priority = u32::from(at == LEADER);
            host.election = Some(election);
        }
        prepare(at, host);
    };
    let mut trial = Trial::new(4, 0, prepare, script);
    trial.max_downtime = MS(200);
    trial.run_for(S(20));
    assert!(trial.world.hosts[LEADER].has_effect);
    trial
}

/// Returns the parameters of a rollout on these hosts, one after the other.
pub(super) fn rollout(trial: &Trial, targets: &[HostId]) -> RunParams {
    let targets = targets.iter().map(|at| trial.world.hosts[*at].name.clone()).collect();
    RunParams { batch: Some(BatchSize::Members(1)), targets, ..trial.params() }
}

pub(super) fn draining(trial: &Trial, targets: &[HostId]) -> RunParams {
    RunParams { check: Some(CHECK.into()), drain: S(1), ..rollout(trial, targets) }
}

fn first_message(trial: &Trial, index: usize) -> String {
    trial.runs[index].results.values().next().expect("a result").message.to_string()
}

#[test]
fn leader_keeps_its_majority_while_the_other_voters_restart() {
    let first_voters: [fn(&mut Host); 4] = [
        |_| (),
        |host| host.maintenance = Some(ELECTION),
        |host| host.is_service_down = true,
        // The witness shows its role long before it votes for a leader with a longer `stop_time`.
        |host| {
            election_of(host).is_witness = true;
            election_of(host).rules.stop_time = S(1);
        },
    ];
    for (case, prepare) in first_voters.into_iter().enumerate() {
        let mut trial = voters(restart_agent, |at, host| {
            if at == 1 {
                prepare(host);
            }
        });
        let index = trial.start_run(CALLER, rollout(&trial, &[1, 2]));
        while trial.is_open(index) {
            trial.step();
            assert!(trial.world.hosts[LEADER].has_effect, "case {case}: the leader has stepped down");
        }
        let run = &trial.runs[index];
        assert!(run.has_succeeded(), "case {case}: {:?}", run.results);
        assert!(run.waits.contains(&"waiting for 'm2' to vote in election 'vip'".into()), "{:?}", run.waits);
    }
}

#[test]
fn no_batch_starts_while_a_selected_voter_is_starting() {
    let mut trial = voters(restart_agent, |_, _| ());
    trial.apply(2, Effect::Signal(Signal::Terminate));
    trial.run_for(S(2));
    let index = trial.start_run(CALLER, rollout(&trial, &[1, 2]));
    trial.run_for(S(4));
    assert!(trial.runs[index].batches.is_empty());
    assert!(trial.finish(index).has_succeeded());
}

#[test]
fn wait_for_a_vote_ends_with_the_timeout() {
    let mut trial = voters(restart_agent, |_, _| ());
    let index = trial.start_run(CALLER, RunParams { timeout: S(2), ..rollout(&trial, &[1, 2]) });
    assert_eq!(trial.finish(index).results(), [Timeout, Skipped]);
    assert_eq!(first_message(&trial, index), "the member does not vote in election 'vip'");
}

#[test]
fn isolated_member_is_back_only_if_it_was_isolated_before() {
    let mut trial = voters(restart_agent, |_, _| ());
    // The next agent of the host expects more voters than there are.
    election_of(&mut trial.world.hosts[1]).rules.voters = Voters::Count(7);
    trial.world.reload(LEADER, |host| host.election = None);
    trial.world.reload(2, |host| host.election = None);
    let index = trial.start_run(CALLER, rollout(&trial, &[1]));
    assert_eq!(trial.finish(index).results(), [Timeout]);
    let index = trial.start_run(CALLER, rollout(&trial, &[1]));
    assert_eq!(trial.finish(index).results(), [Ok]);
}

/// Cuts the links between a voter and the other voters, but not those to the caller.
pub(super) fn isolate(trial: &mut Trial, voter: HostId) {
    let addr_of = |at: HostId| trial.world.hosts[at].addr;
    let from = (0..CALLER).filter(|at| *at != voter).map(addr_of).collect();
    let fault = LinkFault { from, to: [addr_of(voter)].into(), loss: 1.0 };
    trial.world.cut(fault, S(600));
}

#[test]
fn script_that_isolates_its_voter_stops_the_rollout() {
    for (voter, maintenance) in [(LEADER, None), (1, None), (1, Some(ELECTION))] {
        for params in [rollout, draining] {
            let mut trial = voters(deploy, |at, host| host.maintenance = maintenance.filter(|_| at == voter));
            let index = trial.start_run(CALLER, params(&trial, &[voter, 2]));
            while !trial.world.hosts[voter].runs.iter().any(Execution::is_job) {
                trial.step();
            }
            trial.run_for(MS(800));
            isolate(&mut trial, voter);
            assert_eq!(trial.finish(index).results(), [Timeout, Skipped], "voter {voter}");
        }
    }
}

#[test]
fn own_host_has_to_vote_again_after_the_run_was_resumed() {
    let mut trial = voters(restart_agent, |_, _| ());
    election_of(&mut trial.world.hosts[1]).rules.voters = Voters::Count(7);
    trial.world.reload(LEADER, |host| host.election = None);
    trial.world.reload(2, |host| host.election = None);
    let index = trial.start_run(1, rollout(&trial, &[1]));
    trial.run_for(S(2));
    assert_eq!(trial.finish(index).results(), [Timeout]);
}

#[test]
fn isolated_voter_has_the_first_turn() {
    let mut trial = voters(deploy, |_, _| ());
    isolate(&mut trial, 2);
    trial.run_for(S(10));
    let params = rollout(&trial, &[1, 2]);
    let index = trial.start_run(CALLER, params.clone());
    assert_eq!(trial.finish(index).batches, [&params.targets[1..], &params.targets[..1]]);
}

#[test]
fn leader_does_not_share_a_batch_with_the_only_standby_member() {
    let mut trial = voters(deploy, make_last_a_witness);
    let params = RunParams { batch: Some(BatchSize::Members(2)), ..draining(&trial, &[LEADER, 1]) };
    let index = trial.start_run(CALLER, params.clone());
    let run = trial.finish(index);
    assert!(run.has_succeeded(), "{:?}", run.results);
    assert_eq!(run.batches, [&params.targets[1..], &params.targets[..1]]);
}

#[test]
fn script_of_a_drained_leader_never_starts_before_its_stop_has_ended() {
    for (stop_takes, has_default_timeout, expected) in
        [(S(30), false, Ok), (S(75), true, Ok), (S(600), true, Ok), (S(75), false, Timeout)]
    {
        let mut trial = voters(deploy, |_, _| ());
        trial.world.hosts[LEADER].stop_takes = stop_takes;
        let params = RunParams { timeout: S(60), has_default_timeout, ..draining(&trial, &[LEADER]) };
        let index = trial.start_run(CALLER, params);
        while trial.is_open(index) && trial.runs[index].truth[LEADER].script.is_none() {
            trial.step();
        }
        let has_started = trial.runs[index].truth[LEADER].script.is_some();
        assert!(!has_started || !trial.world.hosts[LEADER].has_effect, "{stop_takes:?}");
        assert_eq!(trial.finish(index).results(), [expected], "{stop_takes:?}");
        assert_eq!(has_started, expected == Ok);
    }
}

#[test]
fn leader_waits_for_a_standby_member() {
    let obstacles: [Fault; 3] = [
        |trial| trial.world.hosts[1].is_service_down = true,
        |trial| trial.world.reload(1, |host| host.maintenance = Some(ELECTION)),
        // An agent that stops removes its tag.
        |trial| {
            trial.max_downtime = S(1 << 20);
            trial.apply(1, Effect::Signal(Signal::Terminate));
        },
    ];
    for (case, obstruct) in obstacles.into_iter().enumerate() {
        let mut trial = voters(deploy, make_last_a_witness);
        obstruct(&mut trial);
        trial.run_for(S(7));
        let index = trial.start_run(CALLER, draining(&trial, &[LEADER]));
        assert_eq!(trial.finish(index).results(), [Skipped], "case {case}");
        assert_eq!(
            trial.runs[index].waits,
            ["waiting for a standby member to replace 'm0' in election 'vip'"]
        );
        assert!(trial.runs[index].batches.is_empty() && trial.world.hosts[LEADER].has_effect);

        let index = trial.start_run(CALLER, draining(&trial, &[LEADER]));
        trial.run_for(S(3));
        trial.world.hosts[1].is_service_down = false;
        trial.world.reload(1, |host| host.maintenance = None);
        if !trial.world.has_agent(1) {
            trial.world.start_agent(1);
        }
        assert!(trial.finish(index).has_succeeded(), "case {case}");
    }
}

#[test]
fn leader_does_not_wait_if_all_other_voters_are_witnesses() {
    let mut trial =
        voters(deploy, |at, host| host.election.iter_mut().for_each(|it| it.is_witness = at != LEADER));
    let index = trial.start_run(CALLER, draining(&trial, &[LEADER]));
    assert!(trial.finish(index).has_succeeded());
}

#[test]
fn leader_of_last_resort_is_repaired_after_the_other_candidate() {
    for caller in [CALLER, LEADER, 1] {
        let mut trial = voters(deploy, |at, host| {
            make_last_a_witness(at, host);
            host.election.iter_mut().for_each(|it| it.if_check_fails = IfCheckFails::LeadAsLastResort);
        });
        for at in [1, LEADER] {
            trial.world.hosts[at].is_service_down = true;
            trial.run_for(S(20));
        }
        assert!(trial.world.hosts[LEADER].has_effect);
        let index = trial.start_run(caller, draining(&trial, &[LEADER, 1]));
        let run = trial.finish(index);
        assert!(run.has_succeeded(), "caller {caller}: {:?}", run.results);
    }
}

/// Returns a cluster without elections, whose checks pass.
fn servers(successes: u32) -> Trial {
    let mut trial = Trial::new(4, 0, |_, host| set_successes(host, successes), deploy);
    trial.run_for(S(successes.into()));
    trial
}

#[test]
fn version_that_passes_too_few_times_stays_drained() {
    let mut trial = servers(5);
    let index = trial.start_run(CALLER, draining(&trial, &[0, 1]));
    trial.run_for(S(5));
    trial.world.hosts[0].is_service_down = true;
    assert_eq!(trial.finish(index).results(), [Failed, Skipped]);
    assert!(trial.services[0].is_drained);
}

#[test]
fn only_the_default_timeout_allows_for_the_successes() {
    let mut trial = servers(30);
    let index = trial.start_run(CALLER, draining(&trial, &[0]));
    assert_eq!(trial.finish(index).results(), [Timeout]);
    assert!(first_message(&trial, index).ends_with(" of 30 times in a row"));
    let index = trial.start_run(CALLER, RunParams { has_default_timeout: true, ..draining(&trial, &[0]) });
    assert!(trial.finish(index).has_succeeded());
    assert_eq!(trial.runs[index].waits, ["waiting for check 'web' to pass on 'm0'"]);
}

const PAUSE: Duration = Duration::from_secs(60);

/// Starts a rollout on two hosts, and returns twenty seconds after the turn of the first.
fn in_pause(check: Option<&str>) -> Trial {
    let mut trial = Trial::new(4, 0, |_, _| (), deploy);
    trial.start_run(
        CALLER,
        RunParams { check: check.map(Into::into), pause: PAUSE, ..rollout(&trial, &[0, 1]) },
    );
    while trial.runs[0].results.is_empty() {
        trial.step();
    }
    trial.run_for(S(20));
    trial
}

#[test]
fn pause_comes_between_batches_and_not_after_the_last() {
    for check in [None, Some(CHECK)] {
        let mut trial = in_pause(check);
        trial.run_for(S(39));
        assert_eq!(trial.runs[0].batches.len(), 1);
        trial.run_for(S(4));
        assert!(trial.runs[0].has_succeeded());
        assert!(trial.runs[0].waits.iter().any(|wait| wait.starts_with("pausing for 1m")));
    }
}

#[test]
fn pause_ends_the_rollout_unless_the_finished_member_stays_healthy() {
    let sick = "check 'web' no longer passes on 'm0' after its turn";
    let faults: [(Fault, &str); 4] = [
        (|trial| trial.world.hosts[0].is_service_down = true, sick),
        // No question arrives while the check fails.
        (
            |trial| {
                trial.world.pause(trial.world.hosts[CALLER].pid, S(8));
                trial.world.hosts[0].is_service_down = true;
                trial.run_for(S(1));
                trial.world.hosts[0].is_service_down = false;
            },
            sick,
        ),
        (|trial| trial.apply(0, Effect::Signal(Signal::Kill)), "'m0' has failed after its turn"),
        (|trial| trial.apply(0, Effect::Signal(Signal::Interrupt)), "'m0' has left after its turn"),
    ];
    for (fault, expected) in faults {
        let mut trial = in_pause(Some(CHECK));
        trial.max_downtime = S(1 << 20);
        fault(&mut trial);
        trial.run_for(S(25));
        assert_eq!(trial.runs[0].end, Some(Err(expected.into())));
        assert_eq!(trial.runs[0].results(), [Ok, Skipped]);
    }
}

#[test]
fn pause_ends_the_rollout_if_the_agent_keeps_crashing() {
    let mut trial = in_pause(Some(CHECK));
    trial.max_downtime = MS(200);
    for _ in 0..5 {
        trial.apply(0, Effect::Signal(Signal::Kill));
        trial.run_for(S(4));
    }
    assert_eq!(trial.runs[0].end, Some(Err("the agent of 'm0' keeps restarting after its turn".into())));
}
