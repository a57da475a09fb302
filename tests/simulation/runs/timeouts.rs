//! Runs with the default timeout, which limits each wait but not the script.

use super::trial::{Effect, HANDLER, S, Script, TIMEOUT, Trial};
use super::turns::{CALLER, draining, rollout};
use crate::daemon::Signal;
use serf::model::JobResult::{Lost, Ok, Skipped, Timeout};
use serf::runs::RunParams;
use std::time::Duration;

fn cluster(script: Script) -> Trial {
    Trial::new(4, 0, |_, _| (), move |_, _| script.clone())
}

#[test]
fn only_a_timeout_that_the_user_has_set_ends_a_long_script() {
    let script_time = Duration::from_mins(10);
    for (has_default_timeout, expected) in [(true, [Ok, Ok]), (false, [Timeout, Skipped])] {
        let mut trial = cluster(Script::succeeding(script_time));
        let index = trial.start_run(CALLER, RunParams { has_default_timeout, ..draining(&trial, &[0, 1]) });
        trial.extend_deadline(index, 2 * script_time);
        let run = trial.finish(index);
        assert_eq!(run.results(), expected);
        // The client gives up on an agent that is silent for some minutes.
        let reports = run.waits.iter().filter(|wait| *wait == "waiting for the script on 'm0' to end");
        assert!(!has_default_timeout || reports.count() >= 9, "{:?}", run.waits);
    }
}

#[test]
fn killed_target_ends_the_wait_for_its_long_script() {
    let mut trial = cluster(Script::succeeding(Duration::from_hours(5)));
    trial.max_downtime = S(1 << 20);
    let index = trial.start_run(CALLER, RunParams { has_default_timeout: true, ..rollout(&trial, &[0, 1]) });
    trial.run_for(3 * TIMEOUT);
    trial.apply(0, Effect::Signal(Signal::Kill));
    trial.run_for(TIMEOUT + S(7));
    assert_eq!(trial.runs[index].results(), [Lost, Skipped]);
}

#[test]
fn script_without_a_timeout_is_overdue_after_an_hour() {
    for (has_default_timeout, timeout) in [(true, TIMEOUT), (false, Duration::from_hours(2))] {
        let mut trial = cluster(Script::succeeding(Duration::from_mins(70)));
        let index =
            trial.start_run(CALLER, RunParams { has_default_timeout, timeout, ..rollout(&trial, &[0]) });
        trial.run_for(S(1));
        trial.cancel(index);
        trial.finish(index);
        for (minutes, is_overdue) in [(59, false), (2, has_default_timeout), (10, false)] {
            trial.world.run_for(Duration::from_mins(minutes));
            let scripts = &trial.world.hosts[0].daemon.as_ref().expect("the agent runs").scripts;
            assert_eq!(scripts.overdue_runs() == [HANDLER], is_overdue, "after {minutes} more minutes");
        }
    }
}

#[test]
fn script_reboot_and_check_each_get_the_whole_default_timeout() {
    let step = TIMEOUT * 3 / 4;
    let effects = vec![(2 * step, Effect::Reboot { is_orderly: true }), (3 * step, Effect::ServiceStarts)];
    let mut trial = cluster(Script { effects, ..Script::succeeding(step) });
    trial.max_downtime = S(1);
    let params = RunParams { has_default_timeout: true, reboot: true, ..draining(&trial, &[0]) };
    let index = trial.start_run(CALLER, params);
    let run = trial.finish(index);
    assert!(run.has_succeeded(), "{:?}", run.results);
}
