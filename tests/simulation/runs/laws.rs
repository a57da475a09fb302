//! The laws of `serf run`. They compare the journal of the hosts with the reports of the callers.
//!
//! 1. A script runs at most once on each target.
//! 2. A result is `ok` only if the script has ended with 0, or has started and the host has booted anew. Each target gets
//!    exactly one result, and the other results are true as well, as `serf help rollout results` defines them.
//!    `lost` needs an injected fault of the target, the caller or the network. So does a `timeout` that comes early, or
//!    although the host was ready in time.
//! 3. With `-batch`, never more targets are out by a rollout's doing than one batch, even if rollouts overlap. The
//!    failed targets that `-max-failures` allows do not count.
//! 4. No launch of a script begins after its withdrawal has arrived. A launch that has begun goes on.
//! 5. A script that has had to wait gets its whole time.
//! 6. A drained host is out for the drain time before its script starts, and stays out until a script succeeds.
//! 7. A host in maintenance stays out.
//! 8. No batch starts after more than `-max-failures` results `failed`, or after any other result than `ok`.
//!    A target that law 9 or 10 has spared does not count (`serf help rollout results`).
//! 9. With `-check`, after a candidate of an election has failed, no batch contains all its remaining healthy candidates.
//!    `failures.rs` checks this law, because its hosts have an election.
//! 10. With `-drain` or `-reboot`, or after a tolerated failure, no batch takes all hosts that pass the check, unless
//!     only one host has it or the batch size is 100%.
//!
//! `selection.rs` has the law about the choice of the targets, and `reserve.rs` the one about majorities.
//!
//! `World::start_script` checks that no two copies of a handler overlap.

use super::trial::{Effect, Run, STEP, Trial};
use crate::host::{CHECK, Execution, Fact, Host, HostId};
use crate::process::Pid;
use crate::releases::Release;
use serf::model::{JobId, JobOutcome, JobResult, Moment, NodeName, ResultTag, Tags};
use serf::runs::{BatchSize, CLAIM_TIME, RunProgress};
use serf::tasks::ScriptId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Time in which the caller has to learn that a target is ready, if no fault is in the way. It allows for a restart
/// that may be followed by a reboot.
const REPORT_TIME: Duration = Duration::from_secs(12);

pub(super) fn is_spared(outcome: &JobOutcome) -> bool {
    outcome.result == JobResult::Skipped && outcome.message.to_lossy().contains("to accept an outage")
}

/// Actual effects of a run on one host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Truth {
    /// End of the step in which the caller has started the host's batch.
    pub turn_began: Option<Moment>,
    pub queued: Moment,
    is_withdrawn: bool,
    /// Agent that has drained the host, and has neither started nor given up the job.
    pub draining: Option<Pid>,
    has_drained: bool,
    pub script: Option<Execution>,
    /// Agent that has started the script.
    starter: Pid,
    /// Whether the script has ended after its deadline, or while the agent stood still.
    is_end_noticed_late: bool,
    has_passed_check: bool,
    /// Number of times in a row that the check has passed after the script.
    num_passes: u32,
    /// Time since which the script has succeeded, and the host has rebooted and passed its check as the run demands.
    ready_since: Option<Moment>,
    /// Whether the run has taken the host out, and the host has not worked since.
    is_out: bool,
    /// Whether the caller has reported the host as `failed`, and `-max-failures` allows that.
    pub is_tolerated: bool,
}

impl Truth {
    /// Returns whether the script has succeeded or was ended by its reboot, and the check has passed afterwards.
    pub(super) fn has_succeeded(&self, run: &Run, host: &Host) -> bool {
        let Some(script) = self.script.as_ref().filter(|script| script.has_ended) else { return false };
        let is_ok = script.outcome.result == JobResult::Ok;
        let has_script_succeeded = is_ok || run.params.reboot && script.boot != host.boot;
        has_script_succeeded && (run.params.check.is_none() || self.has_passed_check)
    }

    fn is_waiting(&self) -> bool {
        self.queued > Moment::ZERO && self.script.is_none()
    }
}

/// State of the service of a host, as its tag shows it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Service {
    /// Time since which the tag has not been `passing`.
    out_since: Option<Moment>,
    /// Time at which the tag has last become `passing`.
    in_since: Moment,
    pub is_drained: bool,
    /// Agent that has started a script on the drained host, unless a script has succeeded since.
    kept_out_by: Option<Pid>,
    /// Whether the host has ever lacked the handler.
    pub has_lacked_handler: bool,
}

fn batch_size(run: &Run) -> Option<usize> {
    run.params.batch.map(|batch| match batch {
        BatchSize::Members(count) => count,
        BatchSize::Percent(percent) => (run.params.targets.len() * percent / 100).max(1),
    })
}

impl Trial {
    /// Returns whether a host has the job of a run, and has not started it.
    pub(super) fn has_waiting_job(&self, index: usize) -> bool {
        self.runs[index].truth.iter().any(Truth::is_waiting)
    }

    fn find_run(&self, id: Option<JobId>) -> Option<usize> {
        self.runs.iter().position(|run| id.is_some_and(|id| run.id == Ok(id)))
    }

    fn running_script(&self, run: &Run, at: HostId) -> Option<&Execution> {
        let is_own = |script: &&Execution| script.query.is_some_and(|id| run.id == Ok(id));
        self.world.hosts[at].runs.iter().filter(is_own).find(|script| !script.has_ended)
    }

    /// Returns whether both the caller and the target have the current job protocol.
    fn is_current(&self, run: &Run, at: HostId) -> bool {
        [run.caller, at].iter().all(|at| self.world.hosts[*at].release == Release::Current)
    }

    /// Records which hosts work again after their turns.
    pub(super) fn record_recoveries(&mut self) {
        for (index, at) in (0..self.runs.len())
            .flat_map(|index| (0..self.services.len()).map(move |at| (index, at)))
            .collect::<Vec<_>>()
        {
            let run = &self.runs[index];
            let host = &self.world.hosts[at];
            let is_back = run.truth[at].script.is_some()
                && self.running_script(run, at).is_none()
                && (!run.params.reboot || host.pid != run.truth[at].starter)
                && (run.params.check.is_none() || !host.is_service_down && host.drains.is_empty());
            let truth = &run.truth[at];
            let passes_needed =
                host.check.as_ref().filter(|_| run.params.check.is_some()).map_or(0, |it| it.successes);
            let is_ready = is_back
                && self.world.has_agent(at)
                && truth.num_passes >= passes_needed
                && truth.script.as_ref().is_some_and(|script| script.outcome.result == JobResult::Ok);
            let truth = &mut self.runs[index].truth[at];
            truth.is_out &= !is_back;
            truth.ready_since = truth.ready_since.or(Some(self.world.now)).filter(|_| is_ready);
        }
    }

    pub(super) fn check_fact(&mut self, time: Moment, at: HostId, fact: Fact) {
        let id = match &fact {
            Fact::Announced(tags) => return self.check_tags(time, at, tags),
            Fact::TagDeleted => return self.services[at].kept_out_by = None,
            Fact::Ended(Execution { id: ScriptId::Check(..), started, outcome, .. }) => {
                for truth in self.runs.iter_mut().map(|run| &mut run.truth[at]) {
                    let is_after_script =
                        truth.script.as_ref().is_some_and(|s| s.has_ended && s.ends <= *started);
                    let has_passed = is_after_script && outcome.result == JobResult::Ok;
                    truth.has_passed_check |= has_passed;
                    truth.num_passes = if has_passed { truth.num_passes + 1 } else { 0 };
                }
                return;
            }
            Fact::Started(script) | Fact::Ended(script) => script.query,
            Fact::Queued(id)
            | Fact::Withdrawn(id)
            | Fact::Launching(id)
            | Fact::Draining(id)
            | Fact::Closed(id)
            | Fact::AwaitsCheck(id) => Some(*id),
        };
        let Some(index) = self.find_run(id) else { return };
        let host = &self.world.hosts[at];
        let run = &mut self.runs[index];
        let truth = &mut run.truth[at];
        match fact {
            Fact::Queued(_) => truth.queued = time,
            Fact::Withdrawn(_) => {
                if truth.is_waiting() {
                    self.world.tally.count("withdrawals of waiting jobs");
                }
                truth.is_withdrawn = true;
            }
            Fact::Launching(_) => {
                assert!(!truth.is_withdrawn, "law 4: at {time}, m{at} launches a withdrawn script")
            }
            Fact::Closed(_) => truth.draining = None,
            Fact::Draining(_) => {
                truth.draining = Some(host.pid);
                truth.has_drained = true;
                truth.is_out = true;
                self.world.tally.count("drains");
                self.check_batch_size(index);
            }
            Fact::AwaitsCheck(_) => {
                let has_ended = truth.script.as_ref().is_some_and(|script| script.has_ended);
                assert!(has_ended, "m{at} checks before the end of its script");
                assert!(!run.params.reboot || truth.starter != host.pid, "m{at} checks before its reboot");
            }
            Fact::Started(script) => self.check_start(index, at, script),
            Fact::Ended(script) => {
                let outcome = &script.outcome;
                if outcome.result == JobResult::Ok
                    || run.params.reboot && outcome.may_be_cut_off_by_shutdown()
                {
                    self.services[at].kept_out_by = None;
                }
                truth.is_end_noticed_late =
                    time > script.deadline || host.is_stalled() || self.world.processes[host.pid].paused;
                truth.script = Some(script);
            }
            Fact::Announced(_) | Fact::TagDeleted => {}
        }
    }

    fn check_start(&mut self, index: usize, at: HostId, script: Execution) {
        self.begin_effects(at, script.started);
        let run = &self.runs[index];
        let host = &self.world.hosts[at];
        let truth = &run.truth[at];
        let started = script.started;
        let pid = host.pid;
        // An ordinary query is recognized only by the process that has received it.
        let may_repeat = !script.is_job() && truth.starter != pid;
        assert!(truth.script.is_none() || may_repeat, "law 1: at {started}, the script runs twice on m{at}");
        let result = run.results.get(&host.name);
        assert!(
            result.is_none_or(may_have_run),
            "law 2: at {started}, m{at} starts the script after {result:?}"
        );
        let transit = truth.queued.since(truth.turn_began.expect("the host is in a batch")) + STEP;
        let time = script.deadline.since(started);
        assert!(
            !script.is_job() || time + transit >= run.params.timeout,
            "law 5: the script of m{at} gets {time:?}"
        );
        let out_since = self.services[at].out_since;
        let is_drained = out_since.is_some_and(|since| since + run.params.drain <= started);
        assert!(
            run.params.drain.is_zero() || is_drained,
            "law 6: at {started}, m{at} is out since {out_since:?}"
        );

        let has_waited = script.is_job() && !truth.has_drained && started > truth.queued;
        if has_waited {
            self.world.tally.count("scripts that waited");
        }
        self.world.tally.count(if script.is_job() { "jobs" } else { "ordinary queries" });
        let truth = &mut self.runs[index].truth[at];
        truth.script = Some(script);
        truth.starter = pid;
        truth.draining = None;
        truth.is_out = true;
        if truth.has_drained {
            self.services[at].kept_out_by = Some(pid);
        }
        self.check_batch_size(index);
    }

    /// Checks law 3 after a run has taken a host out.
    fn check_batch_size(&self, index: usize) {
        let now = self.world.now;
        let hosts = 0..self.services.len();
        let Some(size) = batch_size(&self.runs[index]) else { return };
        let run = &self.runs[index];
        let out: Vec<HostId> =
            hosts.clone().filter(|at| run.truth[*at].is_out && !run.truth[*at].is_tolerated).collect();
        assert!(out.len() <= size, "law 3: at {now}, one rollout has taken {out:?} out");
        // HashiCorp's agent does not detect overlapping rollouts.
        if self.world.hosts.iter().all(|host| host.release == Release::Current) {
            let rollouts = || self.runs.iter().filter(|run| batch_size(run) == Some(size));
            let busy: Vec<HostId> = hosts.filter(|at| rollouts().any(|run| self.is_busy(run, *at))).collect();
            assert!(busy.len() <= size, "law 3: at {now}, overlapping rollouts have taken {busy:?} out");
        }
    }

    /// Returns whether a host drains, runs the script or reboots for a run. A script that has outlived an agent without
    /// a snapshot does not count, because no agent knows of it.
    fn is_busy(&self, run: &Run, at: HostId) -> bool {
        let truth = &run.truth[at];
        let host = &self.world.hosts[at];
        let will_stop =
            self.agenda.iter().any(|(_, host, effect)| *host == at && *effect != Effect::ServiceStarts);
        let has_succeeded =
            truth.script.as_ref().is_some_and(|s| s.has_ended && s.outcome.result == JobResult::Ok);
        truth.draining == Some(host.pid) && self.world.has_agent(at)
            || self
                .running_script(run, at)
                .is_some_and(|script| script.owner.is_some() || script.record.is_some())
            || run.params.reboot && has_succeeded && truth.starter == host.pid && will_stop
    }

    fn check_tags(&mut self, time: Moment, at: HostId, tags: &Tags) {
        let host = &self.world.hosts[at];
        let service = &mut self.services[at];
        let has_value = |wanted: &str| tags.value(CHECK).is_some_and(|value| *value == wanted);
        service.is_drained = has_value(ResultTag::Drained.as_str());
        if !has_value("passing") {
            service.out_since.get_or_insert(time);
            return;
        }
        if service.out_since.take().is_some() {
            service.in_since = time;
        }
        let must_stay_out = service.kept_out_by.is_some_and(|pid| pid == host.pid || host.keeps_jobs());
        assert!(!must_stay_out, "law 6: at {time}, m{at} returns although no script has succeeded");
        assert!(host.maintenance != Some(CHECK), "law 7: at {time}, m{at} returns despite its maintenance");
    }

    pub(super) fn check_progress(&mut self, index: usize, progress: RunProgress) {
        self.world.trace(|| format!("run {index}: {:.300}", format!("{progress:?}")));
        let run = &mut self.runs[index];
        match progress {
            RunProgress::Started(_) => panic!("a second start"),
            RunProgress::Stopping(_) => {}
            RunProgress::Waiting(description) => run.waits.extend(description.map(|text| text.to_string())),
            RunProgress::Batch(names) => {
                let failures: Vec<_> = run
                    .results
                    .values()
                    .filter(|it| !is_spared(it))
                    .map(|it| it.result)
                    .filter(|it| *it != JobResult::Ok)
                    .collect();
                let may_start = failures.len() <= run.params.max_failures
                    && failures.iter().all(|it| *it == JobResult::Failed);
                assert!(
                    may_start || run.params.batch.is_none(),
                    "law 8: a batch starts after {:?}",
                    run.results
                );
                if may_start && !failures.is_empty() {
                    self.world.tally.count("batches after a failure");
                }
                let has_failure = !failures.is_empty();
                run.batches.push(names.clone());
                self.check_reserve(&self.runs[index], &names, has_failure);
            }
            RunProgress::Output { from, output, .. } => assert!(run.outputs.insert(from, output).is_none()),
            RunProgress::Result(names, outcome) => {
                for name in names {
                    self.check_result(&self.runs[index], &name, &outcome);
                    self.world.tally.count(outcome.result.as_str());
                    assert_eq!(
                        self.runs[index].results.insert(name, outcome.clone()),
                        None,
                        "a second result"
                    );
                }
            }
            RunProgress::Done(error) => {
                let targets: BTreeSet<_> = run.params.targets.iter().collect();
                assert!(run.results.keys().eq(targets), "{:?}", run.results);
                let error = error.map(|why| why.to_string());
                let has_met_rival = error.as_ref().is_some_and(|why| why.contains("another run"));
                if has_met_rival {
                    self.world.tally.count("rollouts that met another");
                }
                run.end = Some(error.map_or(Ok(()), Err));
            }
        }
    }

    /// Checks law 10 for a batch that starts. The caller's knowledge of the other hosts may be as old as its
    /// reservations.
    fn check_reserve(&self, run: &Run, batch: &[NodeName], has_failure: bool) {
        let params = &run.params;
        let interrupts_service = !params.drain.is_zero() || params.reboot || has_failure;
        let hosts = || self.world.hosts.iter().zip(&self.services).filter(|(host, _)| host.check.is_some());
        if params.check.is_none()
            || params.is_dry
            || !interrupts_service
            || params.batch == Some(BatchSize::Percent(100))
            || hosts().count() < 2
            || self.world.hosts.iter().any(|host| host.release != Release::Current)
        {
            return;
        }
        let now = self.world.now;
        let is_recent = |time: Moment| now <= time + CLAIM_TIME;
        let was_serving = |(host, service): (&Host, &Service)| {
            let was_running = host.daemon.is_some() || host.last_signal.is_some_and(is_recent);
            was_running && service.out_since.is_none_or(is_recent)
        };
        let is_serving =
            |(_, service): (&Host, &Service)| service.out_since.is_none() && !is_recent(service.in_since);
        let is_taken = |(host, _): &(&Host, &Service)| batch.contains(&host.name);
        assert!(
            !hosts().filter(is_taken).any(is_serving) || hosts().filter(|it| !is_taken(it)).any(was_serving),
            "law 10: at {now}, {batch:?} are the last hosts in service"
        );
    }

    /// Returns whether a fault was injected that can keep the reports of a running target from the caller.
    fn is_contact_disturbed(&self, run: &Run, at: HostId) -> bool {
        let is_hampered = |host: &Host| host.has_been_paused || host.has_had_shortage;
        let caller = &self.world.hosts[run.caller];
        self.has_harsh_network
            || self.world.tally.get("cuts") > 0
            || is_hampered(&self.world.hosts[at])
            || is_hampered(caller)
            || caller.last_signal.is_some()
    }

    /// Returns whether the caller has waited for its whole timeout, and the host was not ready in time.
    fn has_waited_in_vain(&self, run: &Run, at: HostId) -> bool {
        let now = self.world.now;
        let truth = &run.truth[at];
        let host = &self.world.hosts[at];
        let has_waited = truth.turn_began.is_some_and(|began| now + 2 * STEP >= began + run.params.timeout);
        let was_ready = truth.ready_since.is_some_and(|since| since + REPORT_TIME < now);
        // `turns.rs` tests the wait for the votes of a host.
        has_waited && (!was_ready || host.election.is_some())
    }

    /// Checks law 2 for a result.
    fn check_result(&self, run: &Run, name: &NodeName, outcome: &JobOutcome) {
        let at = self.host_of(name);
        let params = &run.params;
        let output = run.outputs.get(name);
        let truth = &run.truth[at];
        let host = &self.world.hosts[at];
        let ended = truth.script.as_ref().filter(|script| script.has_ended).map(|script| &script.outcome);
        let has_ended_with = |result| ended.is_some_and(|ended| ended.result == result);
        // An ordinary query may run again after a restart, so that the report belongs to the earlier script.
        let is_plain = host.release == Release::Hashicorp;
        let is_cut =
            self.world.network.blocks_tcp && outcome.message.to_lossy().contains("the output is cut");
        let matches = |all: &[u8], output: &[u8]| all == output || is_cut && all.ends_with(output);
        assert!(
            is_plain || output.is_none_or(|output| ended.is_some_and(|ended| matches(&ended.output, output))),
            "{name}"
        );
        // If the result or the output of the script has not arrived, the report has to mention that.
        let is_complete = ended.is_some_and(|ended| ended.output.is_empty() || output.is_some());
        // Assumption: a caller that wakes up after the deadline takes a waiting report of a running script for a
        // new one.
        let caller_woke_at = self.world.processes[self.world.hosts[run.caller].pid].runs_since;
        let has_caller_stood_still =
            truth.script.as_ref().is_some_and(|script| caller_woke_at > script.deadline);
        let is_true = match outcome.result {
            JobResult::Ok if params.check.is_some() && !truth.has_passed_check => false,
            JobResult::Ok if !is_complete && outcome.message.is_empty() => false,
            JobResult::Ok if has_ended_with(JobResult::Ok) => !params.reboot || truth.starter != host.pid,
            JobResult::Ok => {
                // If the host keeps the outcome, a reboot does not make up for a failure.
                let is_known = host.keeps_jobs() && self.is_current(run, at);
                params.reboot
                    && truth.script.as_ref().is_some_and(|script| script.boot != host.boot)
                    && ended.is_some_and(|ended| !is_known || ended.may_be_cut_off_by_shutdown())
            }
            JobResult::Failed if outcome.exit_status > Some(0) || outcome.signal.is_some() => ended
                .is_some_and(|ended| {
                    (ended.exit_status, ended.signal) == (outcome.exit_status, outcome.signal)
                }),
            JobResult::Failed => params.check.is_some() || host.has_had_shortage && truth.script.is_none(),
            JobResult::Timeout
                if !self.has_waited_in_vain(run, at) && !self.is_contact_disturbed(run, at) =>
            {
                false
            }
            JobResult::Timeout => {
                params.reboot
                    || params.check.is_some()
                    || host.election.is_some()
                    || ended.is_none()
                    || has_ended_with(JobResult::Timeout)
                    || truth.is_end_noticed_late && host.has_had_shortage
                    || has_caller_stood_still
            }
            JobResult::NoHandler => self.services[at].has_lacked_handler && truth.script.is_none(),
            JobResult::Down | JobResult::Skipped => truth.script.is_none(),
            JobResult::Lost => {
                host.last_signal.is_some()
                    || is_plain
                    || run.is_cancelled
                    || self.is_contact_disturbed(run, at)
            }
        };
        assert!(
            is_true,
            "law 2: at {}, {name} is reported as {outcome}, but: {:.900}",
            self.world.now,
            format!("{truth:?}")
        );
    }
}

fn may_have_run(outcome: &JobOutcome) -> bool {
    !matches!(outcome.result, JobResult::Skipped | JobResult::Down | JobResult::NoHandler)
}
