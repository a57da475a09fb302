//! Rollouts in single situations.

use super::trial::{Effect, MS, S, Script, Trial};
use crate::daemon::Signal;
use crate::host::{CHECK, exit_with};
use crate::shortage::Shortage;
use crate::sites::Sites;
use serf::model::JobResult::{Failed, Ok, Skipped, Timeout};
use serf::runs::{BatchSize, CLAIM_TIME, RunParams, RunProgress};
use std::time::Duration;

/// Host that starts the runs. It is not one of their targets, and neither is the next host.
const CALLER: usize = 3;
const OTHER_CALLER: usize = 4;

fn cluster(script_takes: Duration) -> Trial {
    Trial::new(5, 0, |_, _| (), move |_, _| Script::succeeding(script_takes))
}

/// Returns the parameters of a rollout on the first three hosts, one after the other.
fn rollout(trial: &Trial) -> RunParams {
    let mut params = RunParams { batch: Some(BatchSize::Members(1)), ..trial.params() };
    params.targets.truncate(CALLER);
    params
}

fn with_check(trial: &Trial, drain: Duration) -> RunParams {
    RunParams { check: Some(CHECK.into()), drain, ..rollout(trial) }
}

fn error(trial: &mut Trial, index: usize) -> String {
    trial.finish(index).end.clone().and_then(Result::err).unwrap_or_default()
}

#[test]
fn vanished_caller_blocks_another_rollout_only_until_its_claims_expire() {
    let mut trial = cluster(S(1));
    trial.start_run(CALLER, rollout(&trial));
    trial.run_for(MS(500));
    trial.world.signal(CALLER, Signal::Kill);
    let killed = trial.world.now;
    trial.run_for(CLAIM_TIME - S(1));
    let early = trial.start_run(OTHER_CALLER, rollout(&trial));
    assert!(error(&mut trial, early).contains("it was started on 'm3'"));
    assert_eq!(trial.runs[early].results(), [Skipped; 3]);

    trial.run_for((killed + CLAIM_TIME + MS(100)).since(trial.world.now));
    let late = trial.start_run(OTHER_CALLER, rollout(&trial));
    assert!(trial.finish(late).has_succeeded());
}

#[test]
fn caller_that_was_cut_off_during_another_rollout_does_not_continue() {
    let mut trial = cluster(S(1));
    let first = trial.start_run(CALLER, RunParams { timeout: S(60), ..rollout(&trial) });
    trial.run_for(MS(500));
    // A paused caller does not mark the targets as failed, which would end its rollout as well.
    trial.world.pause(trial.world.hosts[CALLER].pid, CLAIM_TIME + S(10));
    trial.run_for(CLAIM_TIME + S(1));
    let second = trial.start_run(OTHER_CALLER, rollout(&trial));
    assert!(trial.finish(second).has_succeeded() && !trial.world.is_running(CALLER));
    assert!(error(&mut trial, first).contains("it was started on 'm4'"));
    assert_eq!(trial.runs[first].results(), [Ok, Skipped, Skipped]);
}

#[test]
fn members_of_a_rollout_refuse_a_plain_run_of_its_handler() {
    let mut trial = cluster(S(5));
    let first = trial.start_run(CALLER, rollout(&trial));
    trial.run_for(S(7));
    let plain = trial.start_run(OTHER_CALLER, RunParams { batch: None, ..rollout(&trial) });
    assert_eq!(trial.finish(plain).results(), [Skipped; 3]);
    assert!(trial.finish(first).has_succeeded());
    let later = trial.start_run(OTHER_CALLER, RunParams { batch: None, ..rollout(&trial) });
    assert!(trial.finish(later).has_succeeded());
}

/// The other rollout has only reserved the host on which the first one is about to start, and then loses its caller.
#[test]
fn caller_that_was_cut_off_at_the_start_of_a_batch_does_not_overlap_with_another_rollout() {
    let mut trial = cluster(S(15));
    let first = trial.start_run(CALLER, RunParams { timeout: S(60), ..rollout(&trial) });
    trial.run_for(S(14));
    let pid = trial.world.hosts[CALLER].pid;
    while !matches!(trial.world.processes[pid].run_progress.last(), Some((_, RunProgress::Batch(_)))) {
        trial.world.run_for(Duration::from_micros(50));
    }
    trial.world.pause(pid, 2 * CLAIM_TIME + S(3));
    trial.run_for(CLAIM_TIME + S(1));
    trial.start_run(OTHER_CALLER, rollout(&trial));
    trial.run_for(MS(500));
    trial.world.signal(OTHER_CALLER, Signal::Kill);
    assert_eq!(trial.finish(first).results(), [Ok, Skipped, Skipped]);
}

/// During the pause, the target reports that the script is running. A split then blocks the result.
#[test]
fn caller_that_stood_still_beyond_the_timeout_does_not_continue_without_a_result() {
    let mut trial = cluster(S(2));
    trial.world.set_sites(Sites::equidistant(&[1, 0, 0, 0, 0], MS(400)));
    let index = trial.start_run(CALLER, RunParams { timeout: S(5), ..rollout(&trial) });
    while trial.runs[index].truth[0].script.is_none() {
        trial.step();
    }
    trial.world.pause(trial.world.hosts[CALLER].pid, S(20));
    trial.run_for(S(1));
    trial.split(&[0], S(60));
    assert_eq!(trial.finish(index).results(), [Timeout, Skipped, Skipped]);
}

#[test]
fn finished_target_that_turns_unhealthy_ends_the_rollout_and_the_drain_of_the_next() {
    let mut trial = cluster(S(1));
    let index = trial.start_run(CALLER, with_check(&trial, S(5)));
    while trial.runs[index].truth[1].draining.is_none() {
        trial.step();
    }
    trial.world.hosts[0].is_service_down = true;
    assert_eq!(error(&mut trial, index), "check 'web' no longer passes on 'm0' after its turn");
    assert_eq!(trial.runs[index].results(), [Ok, Skipped, Skipped]);
    trial.run_for(S(10));
    assert!(trial.runs[index].truth[1].script.is_none() && !trial.services[1].is_drained);
}

/// The rollout has to stop, but waits for the running script. Meanwhile, each response of host 0 repeats the reason.
#[test]
fn target_that_returns_unhealthy_causes_no_flood_of_queries() {
    let mut trial = cluster(S(18));
    trial.max_downtime = S(1 << 20);
    let index = trial.start_run(CALLER, with_check(&trial, S(0)));
    while trial.runs[index].truth[1].script.is_none() {
        trial.step();
    }
    let count_datagrams = |trial: &mut Trial| {
        let before = trial.world.tally.get("datagrams sent");
        trial.run_for(S(5));
        trial.world.tally.get("datagrams sent") - before
    };
    let usual = count_datagrams(&mut trial);
    trial.world.hosts[0].is_service_down = true;
    trial.apply(0, Effect::Signal(Signal::Kill));
    trial.run_for(S(5));
    trial.world.start_agent(0);
    let after_return = count_datagrams(&mut trial);
    assert!(after_return < 3 * usual, "{after_return} instead of {usual}");
    assert!(error(&mut trial, index).contains("'m0'"));
    assert_eq!(trial.runs[index].results(), [Ok, Ok, Skipped]);
}

#[test]
fn unhealthy_targets_go_first_and_not_together_with_healthy_ones() {
    let mut trial = cluster(S(1));
    trial.world.hosts[2].is_service_down = true;
    trial.run_for(S(6));
    let params = RunParams { batch: Some(BatchSize::Members(2)), ..with_check(&trial, Duration::ZERO) };
    let index = trial.start_run(CALLER, params.clone());
    let run = trial.finish(index);
    assert_eq!(run.batches, [&params.targets[2..], &params.targets[..2]]);
    assert!(run.has_succeeded());
}

/// The caller has missed the failure, so the next agent has to know it from its first response on.
#[test]
fn failed_script_is_not_taken_for_a_reboot_if_the_next_agent_is_stalled() {
    let power_fails = (S(3), Effect::Reboot { is_orderly: false });
    let script = Script { takes: S(2), outcome: exit_with(1), effects: vec![power_fails] };
    let mut trial = Trial::new(5, 0, |_, _| (), move |_, _| script.clone());
    let index = trial.start_run(CALLER, RunParams { reboot: true, ..rollout(&trial) });
    trial.run_for(S(1));
    trial.world.pause(trial.world.hosts[CALLER].pid, S(12));
    trial.split(&[CALLER], S(3));
    trial.run_for(MS(1500));
    trial.world.set_shortage(0, Some(Shortage::Stall));
    trial.run_for(S(15));
    trial.world.set_shortage(0, None);
    assert_eq!(trial.finish(index).results(), [Failed, Skipped, Skipped]);
}

/// The stall begins at each step of the first two turns: ticket, drain, script, check and status queries.
#[test]
fn rollout_outlasts_a_stall_of_the_scripts_on_a_target() {
    for begins in (0..8_000).step_by(500) {
        let mut trial = cluster(S(1));
        let index = trial.start_run(CALLER, with_check(&trial, S(1)));
        trial.run_for(MS(begins));
        trial.world.set_shortage(1, Some(Shortage::Stall));
        trial.run_for(MS(2_900));
        trial.world.set_shortage(1, None);
        assert!(trial.finish(index).has_succeeded(), "stall after {begins} ms");
    }
}

#[test]
fn finished_target_whose_scripts_stay_stalled_stops_the_rollout() {
    let mut trial = cluster(S(1));
    let index = trial.start_run(CALLER, with_check(&trial, S(1)));
    while trial.runs[index].truth[1].draining.is_none() {
        trial.step();
    }
    trial.world.set_shortage(0, Some(Shortage::Stall));
    assert_eq!(error(&mut trial, index), "'m0' does not respond after its turn");
    assert_eq!(trial.runs[index].results(), [Ok, Ok, Skipped]);
}

#[test]
fn maintenance_outlasts_a_successful_rollout() {
    let mut trial = cluster(S(1));
    trial.world.reload(1, |host| host.maintenance = Some(CHECK));
    let index = trial.start_run(CALLER, with_check(&trial, S(1)));
    assert!(trial.finish(index).has_succeeded());
    let tags = trial.world.node(trial.world.hosts[1].pid).members().local_row().meta.tags().to_string();
    assert_eq!(tags, "web=maintenance");
}

/// Starts a run whose scripts print more than fits into a datagram, while all TCP connections time out.
fn start_without_tcp() -> (Trial, usize) {
    let script = |_: &mut _, _: &_| {
        let mut script = Script::succeeding(S(1));
        script.outcome.output = vec![b'x'; 10_000];
        script
    };
    let mut trial = Trial::new(5, 0, |_, _| (), script);
    trial.world.network.blocks_tcp = true;
    let index = trial.start_run(CALLER, with_check(&trial, Duration::ZERO));
    (trial, index)
}

#[test]
fn one_failed_connection_does_not_cut_the_output() {
    let (mut trial, index) = start_without_tcp();
    trial.run_for(S(15));
    trial.world.network.blocks_tcp = false;
    let run = trial.finish(index);
    assert!(run.has_succeeded(), "{:?}: {:?}", run.end, run.results);
    assert!(run.results.keys().all(|name| run.outputs[name].len() == 10_000));
}

#[test]
fn output_that_cannot_be_delivered_does_not_fail_a_healthy_host() {
    let (mut trial, index) = start_without_tcp();
    let run = trial.finish(index);
    assert!(run.has_succeeded(), "{:?}: {:?}", run.end, run.results);
    for (name, outcome) in &run.results {
        assert!(outcome.message.to_lossy().contains("firewall allows TCP"), "{outcome:?}");
        assert!((300..480).contains(&run.outputs[name].len()), "{name}");
    }
}
