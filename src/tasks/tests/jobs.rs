//! Tests of the order of jobs and events, and of drains.

use super::*;
use crate::model::{JobOptions, JobRecord, Problem};
use crate::runs::payload::{JobKind, JobRequest, JobState, RunMessage};
use std::assert_matches;

impl Bench {
    pub(super) fn with_deploy() -> Bench {
        let filters = vec![EventFilter::Query(Some("deploy".into())), EventFilter::User(None)];
        Bench::new(|config| config.handlers.push(EventScript { filters, script: "old".into() }))
    }

    /// Passes a job with a timeout of a minute to the scripts, and returns the actions.
    pub(super) fn request(&mut self, id: u32, options: JobOptions) -> String {
        self.submit(
            id,
            JobRequest { options, ..self.build_request(JobKind::Script("deploy".into()), S(60)) },
        );
        self.tick()
    }

    fn withdraw(&mut self, id: u32) -> String {
        self.submit(id, JobRequest { is_withdrawal: true, ..JobRequest::default() });
        self.tick()
    }

    /// Reports this result for a write of the current drains, and returns the actions.
    pub(super) fn write_drains(&mut self, result: Result<(), Problem>) -> String {
        self.input(ScriptInput::DrainsWritten(DrainWrite { drains: self.scripts.drains().clone(), result }))
    }

    fn input(&mut self, input: ScriptInput) -> String {
        self.scripts.handle_input(input, self.now);
        self.tick()
    }
}

#[test]
fn job_keeps_its_place_among_events_and_does_not_overlap_after_a_reload() {
    let mut bench = Bench::with_deploy();
    bench.send("first", 0);
    bench.send("second", 0);
    assert_eq!(bench.request(4, JobOptions::default()), "first");
    bench.send("third", 0);
    assert_eq!([(); 3].map(|()| bench.finish(Passing)), ["second", "old", "4 ok,third"]);
    bench.confirm_launch();
    assert_eq!(bench.request(8, JobOptions::default()), "");
    bench.reload(|config| config.handlers[0].script = "new".into());
    assert_eq!(bench.tick(), "");
    assert_eq!(bench.finish(Passing), "new");
    bench.reload(|config| config.handlers[0].script = "newer".into());
    assert_eq!(bench.request(12, JobOptions::default()), "");
    assert_eq!(bench.finish(Critical), "8 failed,newer");
}

#[test]
fn job_behind_an_event_that_cannot_start_gives_up_at_its_deadline() {
    let mut bench = Bench::with_deploy();
    bench.send("first", 0);
    assert_eq!(bench.request(4, JobOptions::default()), "first");
    bench.now += MS(59_500);
    bench.fail_start(StartErrorKind::Temporary);
    assert_eq!(bench.wait(), "4 timeout");
    assert_eq!(bench.now, Moment::ZERO + S(60));
    assert_eq!(bench.wait(), "first");
}

#[test]
fn job_that_cannot_start_fails_at_once() {
    let mut bench = Bench::with_deploy();
    assert_eq!(bench.request(4, JobOptions::default()), "old");
    bench.fail_start(StartErrorKind::Temporary);
    assert_eq!(bench.tick(), "4 failed");
    assert_eq!(bench.scripts.next_deadline(), Moment::NEVER);
}

#[test]
fn job_that_has_waited_gets_its_whole_time_or_does_not_start() {
    let mut bench = Bench::with_deploy();
    assert_eq!([4, 8, 12, 16].map(|id| bench.request(id, JobOptions::default())), ["old", "", "", ""]);
    assert_eq!(bench.withdraw(8), "8 skipped");
    bench.confirm_launch();
    assert_eq!(bench.withdraw(4), "", "the job has started");
    bench.now += S(59);
    bench.scripts.finish_execution(&bench.running.remove(0), ExecutionEnd::default(), bench.now);
    let actions = bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1));
    assert!(
        matches!(&actions[..], [.., Action::Start(launch)] if launch.deadline == bench.now + S(60)),
        "{actions:?}"
    );
    assert_eq!(bench.wait(), "16 timeout");
    bench.reload(|config| config.is_stopping = true);
    assert_eq!(bench.request(20, JobOptions::default()), "20 down");
}

#[test]
fn drain_counts_from_its_announcement_and_a_withdrawal_undoes_it() {
    let mut bench = Bench::with_deploy();
    bench.reload(|config| {
        add_check(config);
        config.checks[0].interval = S(1 << 30);
        config.checks[0].successes = 1;
    });
    assert_eq!(bench.tick(), "check");
    assert_eq!(bench.finish(Passing), "");
    assert_eq!(bench.tags(), "web=passing");
    let drain = || JobOptions { check: Some("web".into()), drain: S(5), ..JobOptions::default() };
    assert_eq!(bench.request(2, drain()), "");
    assert_eq!(bench.tags(), "web=passing", "the drain is not stored yet");
    assert_eq!(bench.write_drains(Err("no space".into())), "2 failed");
    assert!(bench.scripts.drains().is_empty());

    assert_eq!(bench.request(4, drain()), "");
    bench.write_drains(Ok(()));
    assert_eq!(bench.write_drains(Err("no space".into())), "", "an earlier write has stored the drain");
    assert_eq!(bench.tags(), "web=drained");
    bench.withdraw(4);
    assert_eq!(bench.tags(), "web=passing");

    bench.request(6, drain());
    bench.write_drains(Ok(()));
    bench.now += S(9);
    assert_eq!(bench.tick(), "6 timeout", "the agent was frozen");
    assert_eq!(bench.tags(), "web=passing", "the agent was frozen");

    bench.request(8, drain());
    bench.now += S(10);
    assert_eq!(bench.write_drains(Ok(())), "");
    let announced = bench.now;
    assert_eq!(bench.wait(), "old");
    assert_eq!(bench.now, announced + S(5));
    bench.input(ScriptInput::EndDrain("web".into()));
    assert_eq!(bench.finish(Critical), "8 failed");
    assert_eq!(bench.tags(), "web=drained");

    bench.request(12, drain());
    bench.withdraw(12);
    assert_eq!(bench.tags(), "web=drained", "the drain of the failed job stays");
    assert_eq!(bench.request(16, JobOptions::default()), "old");
    assert_eq!(bench.finish(Passing), "16 ok,check");
    assert_eq!(bench.tags(), "web=drained");
    assert_eq!(bench.finish(Passing), "");
    assert_eq!(bench.tags(), "web=passing");
}

/// Each row has the drain time, the seconds for which the job has waited in its queue, and the time of the last notice.
/// The last column has the script's start, and the member that the job names then. Other times are in milliseconds.
#[test]
fn notices_restart_the_drain_time_up_to_a_limit() {
    for (drain, queued, last_notice, expected) in [
        (5_000, 0, 0, (5_000, None)),
        (5_000, 0, 8_000, (13_000, None)),
        (500, 0, 8_000, (10_000, None)),
        (5_000, 0, 60_000, (65_000, None)),
        (5_000, 0, 60_400, (65_000, Some("lb"))),
        (5_000, 50, 100_000, (15_000, Some("lb"))),
    ] {
        let mut bench = Bench::with_deploy();
        bench.send("first", 0);
        bench.tick();
        bench.reload(add_check);
        bench.request(4, JobOptions { check: Some("web".into()), drain: MS(drain), ..JobOptions::default() });
        bench.now += S(queued);
        bench.exit(0);
        bench.write_drains(Ok(()));
        let announced = bench.now;
        let started = (100..).step_by(100).find(|millis| {
            bench.now = announced + MS(*millis);
            if millis % 400 == 0 && *millis <= last_notice {
                bench.relay("lb", 0, &RunMessage::DrainNotice, bench.now);
            }
            let actions = bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1));
            actions.iter().any(|action| matches!(action, Action::Start(Launch { id: ScriptId::Job(..), .. })))
        });
        let repetition = RunMessage::Job(JobRequest::default());
        let (Some(JobState::Running { busy_member: named, .. }), _) = bench.exchange(4, &repetition) else {
            panic!("the job has ended")
        };
        assert_eq!((started, named), (Some(expected.0), expected.1.map(Text::from)), "{drain} {last_notice}");
    }
}

impl Bench {
    /// Returns a host whose job 4 has drained the check `web`, and has succeeded. The check is running.
    fn after_drained_job() -> Bench {
        let mut bench = Bench::with_deploy();
        bench.reload(|config| {
            add_check(config);
            config.checks[0].interval = S(1 << 30);
            config.checks[0].successes = 1;
        });
        bench.tick();
        bench.finish(Passing);
        bench.request(4, JobOptions { check: Some("web".into()), drain: S(5), ..JobOptions::default() });
        bench.write_drains(Ok(()));
        assert_eq!(bench.wait(), "old");
        assert_eq!(bench.finish(Passing), "4 ok,check");
        bench
    }

    pub(super) fn await_check(&mut self, time: Duration) -> String {
        self.submit(5, self.build_request(JobKind::Check("web".into()), time));
        self.tick()
    }
}

#[test]
fn drain_stays_if_the_check_has_not_passed_in_time_even_after_a_restart() {
    let mut bench = Bench::after_drained_job();
    assert_eq!(bench.await_check(MS(1)), "");
    assert_eq!(bench.wait(), "5 timeout");
    assert_eq!(bench.finish(Passing), "");
    assert_eq!(bench.tags(), "web=drained");

    let stored = serde_json::to_string(bench.scripts.drains()).unwrap();
    assert_eq!(stored, r#"{"web":{"handler":"deploy","job":4,"awaits":"repair"}}"#);
    let mut next = Bench::new(|config| *config = bench.config.clone());
    let record = JobRecord { id: JobId(4), parts: 1, ..JobRecord::default() };
    next.scripts
        .recover(serde_json::from_str(&stored).unwrap(), vec![RecoveredJob { record, is_logged: true }]);
    next.scripts.finish_execution(&ScriptId::Job(JobId(4), 0), ExecutionEnd::default(), next.now);
    next.tick();
    assert_eq!((next.finish(Passing), next.tags()), (String::new(), "web=drained".into()));
}

#[test]
fn run_of_the_check_that_ends_a_drain_also_counts_for_the_caller() {
    let mut bench = Bench::after_drained_job();
    assert_eq!(bench.finish(Passing), "");
    assert_eq!(bench.tags(), "web=passing");
    bench.now += S(1);
    assert_eq!(bench.await_check(S(60)), "5 ok");
}

#[test]
fn rollback_ends_the_drain_although_the_earlier_run_still_waits_for_the_check() {
    let mut bench = Bench::after_drained_job();
    bench.await_check(S(1));
    assert_eq!(bench.finish(Critical), "");
    assert_eq!(bench.request(8, JobOptions::default()), "old");
    bench.now += S(1);
    assert_eq!(bench.tick(), "5 failed,check");
    assert_eq!(bench.finish(Passing), "8 ok");
    assert_eq!(bench.finish(Passing), "");
    assert_eq!(bench.tags(), "web=passing");
}

#[test]
fn history_learns_of_a_changed_drain_before_it_is_written() {
    let mut bench = Bench::after_drained_job();
    bench.scripts.handle_input(ScriptInput::EndDrain("web".into()), bench.now);
    let actions = bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1));
    assert_matches!(&actions[..], [Action::Report(JobReport::Note(JobNote::Drains(jobs))), ..] if jobs.is_empty());
}
