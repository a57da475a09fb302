//! Tests of a target's responses to the query `_serf_run`.

use super::*;
use crate::membership::tests::{addr, name};
use crate::runs::payload::{Answer, JobKind, JobRequest, JobState, Purpose, Question, RunMessage, Ticket};
use crate::runs::{CLAIM_TIME, JobResponse, RUN_QUERY, Subject};
use crate::wire::message::{Query, Source};

fn build_query(sender: &str, id: u32, message: &RunMessage) -> Query {
    Query {
        ltime: LamportTime(1),
        id,
        source: Source { node: name(sender), addr: addr("a") },
        filters: Vec::new(),
        ack: false,
        no_broadcast: true,
        relay_factor: 0,
        timeout_ms: 1,
        name: RUN_QUERY.into(),
        payload: message.encode(),
    }
}

/// Returns the status query of a rollout with the check `web`.
fn question(purpose: Purpose, handler: &str, drains: bool) -> RunMessage {
    let check = Some("web".into());
    RunMessage::Question(Question { purpose, sent: Moment::ZERO, name: handler.into(), check, drains })
}

fn result_in(state: Option<JobState>) -> Option<JobResult> {
    if let JobState::Ended { outcome, .. } = state? { Some(outcome.result) } else { None }
}

impl Bench {
    /// Returns a target with the handlers `x` and `y`.
    fn target() -> Bench {
        let filters = ["x", "y"].map(|name| EventFilter::Query(Some(name.into()))).to_vec();
        Bench::new(|config| config.handlers.push(EventScript { filters, script: "script".into() }))
    }

    /// Passes a message to the scripts, which has arrived at the time `received`.
    pub(super) fn relay(&mut self, sender: &str, id: u32, message: &RunMessage, received: Moment) {
        let query = JobQuery { query: build_query(sender, id, message), received };
        self.scripts.handle_input(ScriptInput::JobQuery(Box::new(query)), self.now);
    }

    /// Returns a request with a ticket that has just been issued, and is valid for `time`.
    pub(super) fn build_request(&self, kind: JobKind, time: Duration) -> JobRequest {
        let ticket = Ticket { process: PROCESS, issued: self.now, deadline: self.now + time };
        JobRequest { ticket, kind, ..JobRequest::default() }
    }

    /// Requests a job for a caller that keeps asking. One repetition from the end of time stands for all others.
    pub(super) fn submit(&mut self, id: u32, request: JobRequest) {
        let message = RunMessage::Job(request);
        self.relay("a", id, &message, self.now);
        self.relay("a", id, &message, Moment::NEVER);
    }

    /// Delivers a message without a tick. Returns the response, and whether a new job was recorded.
    pub(super) fn exchange(&mut self, id: u32, message: &RunMessage) -> (Option<JobState>, bool) {
        self.scripts.actions.clear();
        self.relay("a", id, message, self.now);
        let mut state = None;
        let mut is_new = false;
        for action in self.scripts.actions.drain(..) {
            match action {
                Action::Report(JobReport::Response(response)) => state = JobState::decode(&response.payload),
                Action::Report(JobReport::Note(JobNote::ScriptAccepted { .. })) => is_new = true,
                _ => {}
            }
        }
        (state, is_new)
    }

    /// Returns a request for the handler `x`, whose ticket was issued `id` seconds after the start, and is valid for an
    /// hour.
    fn request_of(id: u32) -> JobRequest {
        let issued = Moment::ZERO + S(id.into());
        let ticket = Ticket { process: PROCESS, issued, deadline: issued + S(3600) };
        JobRequest { ticket, kind: JobKind::Script("x".into()), ..JobRequest::default() }
    }

    fn send_request(&mut self, id: u32, second: u64) -> (Option<JobState>, bool) {
        self.now = Moment::ZERO + S(second);
        self.exchange(id, &RunMessage::Job(Bench::request_of(id)))
    }

    /// Reserves a handler for a rollout, and returns the response.
    fn claim(&mut self, id: u32, handler: &str, drains: bool) -> Answer {
        let (Some(JobState::Answer(answer)), _) =
            self.exchange(id, &question(Purpose::Claim, handler, drains))
        else {
            panic!("no answer")
        };
        answer
    }
}

#[test]
fn copies_of_a_request_start_nothing_even_after_the_job_is_forgotten() {
    let mut target = Bench::target();
    for id in 0..256 {
        assert!(target.send_request(id, 1000).1);
        assert!(matches!(target.send_request(id, 1000), (Some(JobState::Running { .. }), false)));
    }
    assert_eq!(target.send_request(256, 1000), (None, false), "unfinished jobs are never forgotten");
    target.exchange(5, &RunMessage::Job(JobRequest { is_withdrawal: true, ..Bench::request_of(5) }));
    assert!(target.send_request(256, 1000).1);
    assert_eq!(target.send_request(5, 1000), (Some(JobState::Expired), false));
    assert_eq!(target.send_request(900, 4500), (Some(JobState::Expired), false));
    let foreign = JobRequest { kind: JobKind::Script("x".into()), ..JobRequest::default() };
    assert_eq!(target.exchange(900, &RunMessage::Job(foreign)), (Some(JobState::Restarted), false));
}

#[test]
fn host_with_a_scheduled_shutdown_does_not_count_as_rebooted() {
    let mut target = Bench::target();
    target.scripts.set_shutdown_scheduled(true);
    let responses = [Subject::Reboot, Subject::Script]
        .map(|subject| target.exchange(subject as u32, &RunMessage::TicketRequest).0);
    assert!(matches!(responses, [None, Some(JobState::Ready { .. })]), "{responses:?}");
}

#[test]
fn request_starts_nothing_if_its_withdrawal_has_overtaken_it() {
    let mut target = Bench::target();
    target.exchange(4, &RunMessage::Job(JobRequest { is_withdrawal: true, ..Bench::request_of(4) }));
    assert_eq!(result_in(target.send_request(4, 6).0), Some(JobResult::Skipped));
    assert_eq!(target.tick(), "");
}

#[test]
fn rollouts_of_two_handlers_overlap_unless_both_drain_one_check() {
    for (first_drains, second_drains) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut target = Bench::target();
        assert_eq!(target.claim(11, "x", first_drains).rival, None);
        assert_eq!(target.claim(15, "y", second_drains).rival.is_some(), first_drains && second_drains);
    }
}

#[test]
fn run_without_batches_is_refused_during_a_reservation_and_ends_the_rollout_after_it() {
    let mut target = Bench::target();
    assert_eq!(target.claim(11, "x", false).rival, None);
    assert_eq!(result_in(target.send_request(4, 4).0), Some(JobResult::Skipped));
    assert_eq!(target.claim(11, "x", false).rival, None);
    assert_eq!(target.send_request(16, 2 * CLAIM_TIME.as_secs()), (None, true));
    assert!(target.claim(11, "x", false).rival.is_some());
}

#[test]
fn released_reservation_is_not_renewed() {
    let mut target = Bench::target();
    assert!(!target.claim(11, "x", false).is_released);
    target.exchange(11, &question(Purpose::Release, "x", false));
    assert!(target.claim(11, "x", false).is_released);
}

#[test]
fn after_a_stall_a_job_starts_only_if_its_caller_has_kept_asking() {
    for (last_request, expected) in [(1, "4 skipped"), (9, "script")] {
        let mut target = Bench::target();
        let request = RunMessage::Job(target.build_request(JobKind::Script("x".into()), S(60)));
        target.now += S(10);
        for second in 0..=last_request {
            target.relay("a", 4, &request, Moment::ZERO + S(second));
        }
        assert_eq!(target.tick(), expected);
    }
}

#[test]
fn answer_counts_each_time_that_the_check_has_stopped_passing() {
    let mut target = Bench::target();
    target.reload(|config| {
        add_check(config);
        config.checks[0].failures = 1;
        config.checks[0].successes = 1;
    });
    target.tick();
    for (state, lapses) in
        [(Critical, 0), (Passing, 0), (Warning, 1), (Critical, 1), (Passing, 1), (Critical, 2)]
    {
        target.finish(state);
        let answer = target.claim(11, "x", false);
        assert_eq!(answer.check.unwrap().is_passing, Some(state == Passing));
        assert_eq!(answer.facts.unwrap().check_lapses, lapses);
        target.wait();
    }
}

#[test]
fn member_without_scripts_responds_like_one_without_the_handler() {
    let respond = |message: RunMessage| {
        let response = JobResponse::without_scripts(&build_query("a", 4, &message), Moment::ZERO)?;
        JobState::decode(&response.payload)
    };
    assert!(matches!(respond(RunMessage::TicketRequest), Some(JobState::Ready { .. })));
    assert_eq!(result_in(respond(RunMessage::Job(Bench::request_of(4)))), Some(JobResult::NoHandler));
    assert_eq!(respond(RunMessage::DrainNotice), None);
    for purpose in [Purpose::Claim, Purpose::Release] {
        let message = question(purpose, "z", false);
        let (Some(JobState::Answer(usual)), _) = Bench::target().exchange(4, &message) else {
            panic!("no answer")
        };
        assert_eq!(respond(message), Some(JobState::Answer(Answer { facts: None, ..usual })));
    }
}
