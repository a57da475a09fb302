//! Runs the scripts of an election. The `start` script runs while this member holds the lease and is healthy. The
//! `stop` script undoes its effects afterwards. Floating addresses are added before `start`, and removed after `stop`.

mod condition;
mod config;
mod effect;

use super::execution::{Action, ElectionScript, ExecutionEnd, ExecutionState, Launch, ScriptId};
use super::floating::{
    AddressConfig, AddressResult, AddressSchedule, AddressStep, AddressTask, ArpBudget, ArpResult, ArpTask,
    Segments, Tenure,
};
use crate::election::{
    Candidacy, CandidacyDetails, Cause, ElectionResult, Readiness, Reason, TermLimit, VotingRules,
};
use crate::model::{CheckState, JobResult, Moment, Role, Text, VoterState, format_duration};
use crate::telemetry::metrics::ADDRESS_LAPSES;
pub use config::{ElectionConfig, IfCheckFails};
use effect::{StartEffect, StopOutcome};
use std::time::Duration;

/// Minimum time between a failure as the leader and this member's next candidacy.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Time for which this member ranks behind all other candidates after a failure as the leader.
const FAILURE_PENALTY_TIME: Duration = Duration::from_secs(30);

/// Interval at which a due `start` script checks whether the lease has been renewed.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Interval between two attempts to launch the `stop` script.
const STOP_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// State of the health check of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequiredCheck {
    NotConfigured,
    NoResultYet,
    Passing,
    Failing(CheckState),
    InMaintenance,
    Drained,
}

/// Facts from outside an election that decide whether this member may lead.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostState {
    pub(super) check: RequiredCheck,
    /// Whether the tag of the election is `maintenance`.
    pub(super) in_maintenance: bool,
    pub(super) is_stopping: bool,
}

/// Role and readiness based on the configuration, the health check and recent failures. The role applies only in the
/// idle phase.
#[derive(Clone, Copy, Debug)]
struct Condition {
    role: Role,
    readiness: Readiness,
}

impl Condition {
    /// Returns the condition of a member that must not become the leader.
    fn excluded(role: Role, reason: Reason) -> Condition {
        Condition { role, readiness: Readiness::Excluded(reason) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TermPhase {
    /// This member does not lead, and has no script to run. [`StartEffect`] tells whether an effect may remain.
    Idle,
    /// This member has won the election, but the `start` script has not succeeded yet.
    Starting,
    Active,
    /// The `stop` script has to run, for the given reason.
    Stopping(Reason),
    /// The `stop` script has ended or has been postponed, and the addresses have to be removed.
    Clearing(Reason),
}

#[derive(Debug)]
pub(super) struct ElectionSchedule {
    config: ElectionConfig,
    /// Whether the election was removed from the configuration. It is dropped once its `stop` script has ended.
    is_removed: bool,
    phase: TermPhase,
    effect: StartEffect,
    execution: ExecutionState,
    address: AddressSchedule,
    tenure: Tenure,
    /// Schedule of the ARP requests that test the floating addresses. `None` in an election without an address.
    questions: Option<Segments>,
    /// Time at which the `start` script runs next.
    due: Moment,
    /// Time at which the `start` script next checks whether the votes are recent enough.
    poll_at: Moment,
    /// Time since which the `start` script or the address has been waiting for more recent votes.
    postponed_since: Option<Moment>,
    /// Whether the `start` script runs even if the votes are old, because no other member has taken over when this
    /// member stepped down for that reason.
    accepts_late_votes: bool,
    /// Time of the next attempt to launch the `stop` script, after one has failed.
    stop_retry: Option<Moment>,
    /// Time after which the running script is overdue, and the kind of that script.
    overdue: Option<(Moment, ElectionScript)>,
    /// Whether the log has a warning about a slow `start` script in this term.
    has_warned_of_start: bool,
    /// `stop` script from before a reload, with its times. It still has to undo the effects of the old `start` script.
    old_stop: Option<(Text, VotingRules)>,
    /// Time and reason of this member's last failure as the leader. Cleared after [`FAILURE_PENALTY_TIME`].
    failure: Option<(Moment, Reason)>,
    /// Whether the `start` script failed on its last execution with this configuration. If so, this member's priority
    /// is treated as 0. Otherwise it would repeatedly displace a working leader and then fail again.
    has_start_failed: bool,
    /// Whether the operator has to be told that the `start` script has failed. Unlike the lowered priority, this ends
    /// with any reload.
    pub(super) reports_failed_start: bool,
    /// Latest result of the votes.
    election_result: ElectionResult,
    /// Latest term that is completely over, which includes running the `stop` script.
    finished_term: u32,
    /// See [`Candidacy::retest_from`].
    pub(super) retest_from: Moment,
    condition: Condition,
    /// See [`CandidacyDetails::exclusion`].
    exclusion: Option<Cause>,
}

impl ElectionSchedule {
    pub(super) fn new(config: ElectionConfig) -> ElectionSchedule {
        ElectionSchedule {
            // Begin by running the `stop` script, because the previous process may have been killed while it was the
            // leader.
            phase: if config.is_witness {
                TermPhase::Idle
            } else {
                TermPhase::Stopping(Reason::AgentStarted)
            },
            effect: StartEffect::default(),
            address: AddressSchedule::new(config.address.clone()),
            tenure: Tenure::default(),
            questions: None,
            election_result: ElectionResult::initial(config.name.clone(), config.is_witness),
            config,
            is_removed: false,
            execution: ExecutionState::None,
            due: Moment::ZERO,
            old_stop: None,
            poll_at: Moment::ZERO,
            postponed_since: None,
            accepts_late_votes: false,
            stop_retry: None,
            overdue: None,
            has_warned_of_start: false,
            failure: None,
            has_start_failed: false,
            reports_failed_start: false,
            finished_term: 0,
            retest_from: Moment::ZERO,
            exclusion: None,
            condition: Condition::excluded(Role::Witness, Reason::Excluded),
        }
    }

    /// Applies a new configuration. If this member is the leader, its term continues.
    pub(super) fn configure(&mut self, config: Option<&ElectionConfig>, now: Moment) {
        self.is_removed = config.is_none();
        let Some(new) = config else { return };
        let old = std::mem::replace(&mut self.config, new.clone());
        self.has_start_failed &= old == *new;
        // If both scripts have changed, the new `stop` is unlikely to undo the old `start`.
        let is_other_task = new.is_witness || new.start != old.start && new.stop != old.stop;
        if !matches!(self.phase, TermPhase::Idle | TermPhase::Clearing(_)) && is_other_task && !old.is_witness
        {
            self.old_stop.get_or_insert((old.stop, old.rules));
        }
        if self.phase == TermPhase::Idle && old.is_witness && !new.is_witness {
            self.phase = TermPhase::Stopping(Reason::ConfigChanged);
        }
        self.due = if new.start == old.start { self.due.min(now + new.interval) } else { now };
    }

    pub(super) fn handle_reload(&mut self) {
        self.effect = self.effect.after_reload();
        self.reports_failed_start = false;
    }

    /// Returns whether the `stop` script has failed in a way that the operator has to know.
    pub(super) fn has_failed_stop(&self) -> bool {
        self.effect.needs_attention()
    }

    /// Returns whether a failure as the leader has turned the configured priority off.
    pub(super) fn has_lowered_priority(&self) -> bool {
        self.rules().priority < self.config.rules.priority
    }

    /// Returns whether the `stop` script is due, but cannot be launched.
    pub(super) fn is_stop_blocked(&self) -> bool {
        self.stop_retry.is_some() && self.execution == ExecutionState::None
    }

    /// Returns whether the `stop` script has failed to undo a `start`.
    pub(super) fn is_stuck(&self) -> bool {
        self.effect == StartEffect::Stuck
    }

    /// Records that a `stop` script had failed before this schedule began, so that any failure of the next one counts.
    pub(super) fn mark_stuck(&mut self) {
        self.effect = StartEffect::Stuck;
    }

    /// Returns the rules that apply now. A `stop` script from before a reload keeps its times.
    fn rules(&self) -> VotingRules {
        let new = self.config.rules;
        let old = self.old_stop.as_ref().map(|(_, rules)| rules);
        VotingRules {
            priority: if self.has_start_failed { 0 } else { new.priority },
            stop_time: old.map_or(new.stop_time, |old| old.stop_time.max(new.stop_time)),
            timeout: old.map_or(new.timeout, |old| old.timeout),
            ..new
        }
    }

    fn term_limit(&self) -> TermLimit {
        let has_old_stop = self.old_stop.as_ref().is_some_and(|(script, _)| !script.is_empty());
        let has_stop = has_old_stop || !self.config.stop.is_empty();
        if has_stop || self.config.address.is_none() { TermLimit::Lease } else { TermLimit::Address }
    }

    /// Returns the maximum time for which the `start` script or the address waits for more recent votes. The limit is
    /// long enough that the wait does not end a term during a pause that the term would otherwise survive.
    fn max_postponement(&self) -> Duration {
        match self.term_limit() {
            TermLimit::Lease => self.election_result.lease,
            TermLimit::Address => self.election_result.lease + self.config.rules.stop_time,
        }
    }

    /// Returns the name of the election's check.
    pub(super) fn required_check(&self) -> Option<&Text> {
        self.config.check.as_ref()
    }

    /// Advances the phase, and returns the next action, if any.
    pub(super) fn tick(
        &mut self,
        election_result: Option<&ElectionResult>,
        host: HostState,
        budget: &ArpBudget,
        now: Moment,
    ) -> Option<Action> {
        if let Some(result) = election_result {
            // The scripts of the other leader may have changed something that both hosts share, such as a route.
            if result.former_rivals != self.election_result.former_rivals {
                self.due = now;
            }
            self.election_result = result.clone();
        }
        self.failure.take_if(|(at, _)| now >= *at + FAILURE_PENALTY_TIME);
        self.warn_if_overdue(now);
        self.exclusion = self.find_exclusion(host);
        // A step without an action, such as an empty script, can lead to the next phase at once.
        loop {
            let before = self.phase;
            self.condition = self.current_condition(host, now);
            self.advance_phase(now);
            let task = self.next_disconnection().or_else(|| self.next_address_task(budget, now));
            let action = task.map(Action::Address).or_else(|| self.next_execution(now));
            if action.is_some() || self.phase == before {
                return action;
            }
        }
    }

    fn advance_phase(&mut self, now: Moment) {
        let votes = &self.election_result;
        let reason_to_stop = match self.condition.readiness {
            Readiness::Excluded(reason) => Some(reason),
            _ => (now >= votes.lease_until).then_some(votes.resignation.unwrap_or(Reason::NoQuorum)),
        };
        let is_taken = self.address.is_taken_by_other_program();
        match (self.phase, reason_to_stop) {
            // The first `stop` would end the service of a program such as keepalived, which still has the clients.
            (TermPhase::Stopping(reason @ (Reason::AgentStarted | Reason::ConfigChanged)), _)
                if is_taken && self.execution == ExecutionState::None && self.old_stop.is_none() =>
            {
                self.effect = StartEffect::Foreign;
                self.stop_retry = None;
                self.phase = TermPhase::Clearing(reason);
            }
            // The address has moved to another member, so the postponed `stop` is due.
            (TermPhase::Idle, _)
                if self.effect == StartEffect::Foreign && votes.has_other_leader && !is_taken =>
            {
                self.phase = TermPhase::Stopping(Reason::AnotherLeader);
            }
            (TermPhase::Idle, Some(_)) => self.finished_term = votes.term,
            (TermPhase::Idle, None) if votes.term > self.finished_term => {
                self.phase = TermPhase::Starting;
                self.due = now;
                self.postponed_since = None;
                self.accepts_late_votes = self.failure.is_some_and(|(_, reason)| reason == Reason::LateVotes);
                self.has_warned_of_start = false;
            }
            (TermPhase::Starting | TermPhase::Active, Some(reason)) => {
                self.phase = TermPhase::Stopping(reason)
            }
            (TermPhase::Starting | TermPhase::Active, None)
                if self.postponed_since.is_some_and(|at| now >= at + self.max_postponement()) =>
            {
                log::warn!(
                    target: "agent",
                    "Election '{}': stepping down, because {}; check this host's network, or raise detection_time \
                     (serf help several sites)",
                    self.config.name, Reason::LateVotes
                );
                self.phase = TermPhase::Stopping(Reason::LateVotes);
                self.failure = Some((now, Reason::LateVotes));
            }
            // The member keeps its votes while the other program reacts to the removal. Otherwise the other host of a
            // pair could find the address vacant.
            (TermPhase::Clearing(Reason::Address(_)), _) if self.address.awaits_other_program(now) => {}
            (TermPhase::Clearing(_), _) if self.address.has_no_addresses() => {
                self.phase = TermPhase::Idle;
                self.finished_term = votes.term;
            }
            _ => {}
        }
    }

    /// Returns the task that closes the local connections to removed addresses, once these are gone for good. After a
    /// lapse or a restart, the addresses may return to this host, and the connections would then go on.
    fn next_disconnection(&mut self) -> Option<AddressTask> {
        let has_withdrawn = matches!(
            self.condition.readiness,
            Readiness::Excluded(Reason::Excluded | Reason::CheckNotPassing)
        );
        let is_final = match self.phase {
            TermPhase::Idle => has_withdrawn || self.election_result.has_other_leader,
            // A reload may have dropped some of the addresses.
            TermPhase::Active => self.address.holds_addresses(self.config.address.as_ref()),
            TermPhase::Starting | TermPhase::Stopping(_) | TermPhase::Clearing(_) => false,
        };
        let config = self.address.removed.take_if(|_| is_final)?;
        Some(AddressTask { election: self.config.name.clone(), config, step: AddressStep::Disconnect })
    }

    fn next_address_task(&mut self, budget: &ArpBudget, now: Moment) -> Option<AddressTask> {
        let must_stop = matches!(self.phase, TermPhase::Stopping(_)) || self.old_stop.is_some();
        let (config, is_wanted) = match self.phase {
            // The addresses stay while `stop` runs, even if a reload has removed them.
            _ if must_stop && self.address.expires.is_some() => (self.address.present.clone(), true),
            // The old `start` script may have added the very address that a reload has configured.
            _ if self.old_stop.is_some() => (None, false),
            phase => (self.config.address.clone(), matches!(phase, TermPhase::Starting | TermPhase::Active)),
        };
        let task = self.address.tick(config.as_ref(), is_wanted, &self.election_result, budget, now);
        if self.address.expires.is_none() {
            let is_voluntary = match self.phase {
                TermPhase::Starting | TermPhase::Active => false,
                TermPhase::Stopping(reason) | TermPhase::Clearing(reason) => {
                    !matches!(reason, Reason::NoQuorum | Reason::LateVotes | Reason::AnotherLeader)
                }
                TermPhase::Idle => true,
            };
            self.tenure
                .record_loss(&self.config.name, self.config.address.as_ref().filter(|_| !is_voluntary));
        }
        task
    }

    /// Updates and returns the schedule of the ARP requests for the floating addresses. A member sends these requests
    /// even if it cannot lead, because the leader needs its results.
    pub(super) fn update_arp_requests(&mut self, budget: &ArpBudget, now: Moment) -> Option<&mut Segments> {
        if self.questions.as_ref().map(|questions| &questions.config) != self.config.address.as_ref() {
            self.questions =
                self.config.address.clone().map(|it| Segments::new(self.config.name.clone(), it));
            // Create the counter with the value 0, because Prometheus detects no increase in a counter that first
            // appears as 1.
            ADDRESS_LAPSES.add(&self.config.name.to_lossy(), 0);
        }
        let questions = self.questions.as_mut()?;
        let arp_plan = self.election_result.arp_plan.as_ref().filter(|_| self.address.obstacle.is_none());
        questions.update(arp_plan, self.tenure.held_since(&questions.config), budget, now);
        Some(questions)
    }

    pub(super) fn finish_arp_step(&mut self, task: &ArpTask, result: ArpResult, now: Moment) {
        let Some(questions) = &mut self.questions else { return };
        if questions.finish_step(task, result, now) {
            self.address.restart_announcements(now);
        }
    }

    /// Returns the script to start or to interrupt, if any.
    fn next_execution(&mut self, now: Moment) -> Option<Action> {
        let must_stop = matches!(self.phase, TermPhase::Stopping(_)) || self.old_stop.is_some();
        let may_start = !must_stop && self.may_start(now);
        let (script, command, warn_after) = match self.execution {
            // Interrupt `start`, because `stop` has to run soon, and the two scripts must not run at the same time.
            ExecutionState::Running(ScriptId::Election(_, ElectionScript::Start)) if must_stop => {
                return self.execution.interrupt();
            }
            ExecutionState::None if must_stop && self.stop_retry.is_none_or(|at| now >= at) => {
                let command = self.old_stop.as_ref().map_or(&self.config.stop, |(command, _)| command);
                (ElectionScript::Stop, command.clone(), Some(self.rules().stop_time))
            }
            _ if may_start => {
                self.due = now + self.config.interval;
                let is_repeated = self.phase == TermPhase::Active && !self.has_warned_of_start;
                let warn_after = is_repeated.then(|| self.config.interval * 3 / 2);
                (ElectionScript::Start, self.config.start.clone(), warn_after)
            }
            _ => return None,
        };
        if command.is_empty() {
            match script {
                ElectionScript::Start => self.finish_start(true, now),
                ElectionScript::Stop => self.finish_stop(StopOutcome::Succeeded, now),
            }
            return self.next_execution(now);
        }
        self.overdue = warn_after.map(|time| (now + time, script));
        let id = ScriptId::Election(self.config.name.clone(), script);
        let launch = self.execution.start(id, command, now + self.rules().timeout);
        Some(Action::Start(Launch { held_until: Some(self.election_result.held_until), ..launch }))
    }

    /// Returns whether the `start` script is due and may begin. Also records whether the script or the address waits
    /// for more recent votes.
    fn may_start(&mut self, now: Moment) -> bool {
        let votes = &self.election_result;
        let leads = matches!(self.phase, TermPhase::Starting | TermPhase::Active);
        let is_due = leads && self.execution == ExecutionState::None && now >= self.due;
        // If the agent is killed, the effects of the script must have this much time to expire before the next leader
        // begins.
        let has_time = votes.held_until.since(now) >= self.config.rules.stop_time + votes.lease * 3 / 4;
        let has_time = has_time || self.accepts_late_votes || self.config.start.is_empty();
        let has_address = self.address.holds_addresses(self.config.address.as_ref());
        let is_postponed = leads && !has_address || is_due && !has_time;
        self.postponed_since = is_postponed.then(|| self.postponed_since.unwrap_or(now));
        self.poll_at = now + RENEWAL_POLL_INTERVAL;
        is_due && !is_postponed
    }

    fn warn_if_overdue(&mut self, now: Moment) {
        let Some((_, script)) = self.overdue.take_if(|(at, _)| now >= *at) else { return };
        let (setting, time, risk) = match script {
            ElectionScript::Start => {
                ("interval", self.config.interval, "its effect may expire between two runs")
            }
            ElectionScript::Stop => {
                ("stop_time", self.rules().stop_time, "two members can act if the network fails")
            }
        };
        self.has_warned_of_start |= script == ElectionScript::Start;
        log::warn!(
            target: "agent", "Election '{}': the script '{}' takes longer than {setting} ({}), so {risk}",
            self.config.name, script.as_str(), format_duration(time)
        );
    }

    pub(super) fn finish_execution(&mut self, script: ElectionScript, end: ExecutionEnd, now: Moment) {
        self.overdue = None;
        if !self.execution.finish() {
            return;
        }
        let name = &self.config.name;
        // The member keeps its votes until `stop` has run, so that no other member acts beside this one.
        if script == ElectionScript::Stop && end.has_not_started {
            if self.stop_retry.replace(now + STOP_RETRY_INTERVAL).is_none() {
                log::error!(target: "agent", "Election '{name}': the script 'stop' cannot start, and is repeated until it can: {}", end.summary);
            }
            return;
        }
        let has_failed = end.check_state().is_some_and(|state| state != CheckState::Passing);
        if has_failed {
            let limit = match end.outcome.result {
                JobResult::Timeout => {
                    format!("; the election's \"timeout\" is {}", format_duration(self.rules().timeout))
                }
                _ => String::new(),
            };
            log::warn!(target: "agent", "Election '{name}': the script '{}' has failed: {}{limit}", script.as_str(), end.summary);
        }
        match script {
            ElectionScript::Start => self.finish_start(!has_failed, now),
            ElectionScript::Stop => self.finish_stop((&end).into(), now),
        }
    }

    /// Makes `start` due. This has no effect unless this member leads.
    pub(super) fn repeat_start(&mut self, now: Moment) {
        self.due = now;
    }

    fn finish_start(&mut self, has_succeeded: bool, now: Moment) {
        self.reports_failed_start = !has_succeeded;
        if !has_succeeded {
            return self.end_failed_term(Reason::StartFailed, now);
        }
        self.effect = StartEffect::Present;
        if matches!(self.phase, TermPhase::Starting | TermPhase::Active) {
            self.phase = TermPhase::Active;
            self.failure = None;
            self.has_start_failed = false;
        }
    }

    /// Records the end of `stop`. The other members wait until then, whether the script succeeds or not.
    fn finish_stop(&mut self, outcome: StopOutcome, now: Moment) {
        self.effect = self.effect.after_stop(outcome);
        self.old_stop = None;
        self.stop_retry = None;
        self.due = now;
        if let TermPhase::Stopping(reason) = self.phase {
            self.phase = TermPhase::Clearing(reason);
        }
    }

    /// Ends the term, because this member could not take up the leader's task.
    fn end_failed_term(&mut self, reason: Reason, now: Moment) {
        if matches!(self.phase, TermPhase::Starting | TermPhase::Active) {
            self.phase = TermPhase::Stopping(reason);
            self.failure = Some((now, reason));
            self.has_start_failed = true;
        }
    }

    pub(super) fn finish_address_step(&mut self, task: &AddressTask, result: AddressResult, now: Moment) {
        self.address.finish_step(task, result, now);
        if let AddressResult::Held { was_missing, .. } = result {
            self.tenure.record_hold(&task.election, &task.config, was_missing, now);
            // The kernel removes routes together with their source address, so `start` has to set them up again.
            if was_missing {
                self.due = now;
            }
        }
        if result == AddressResult::Refused && matches!(task.step, AddressStep::Hold { .. }) {
            self.end_failed_term(Reason::AddressRefused, now);
        }
    }

    pub(super) fn next_deadline(&self, budget: &ArpBudget) -> Moment {
        let is_idle = self.execution == ExecutionState::None;
        let by_phase = match (self.phase, self.failure) {
            (TermPhase::Starting | TermPhase::Active, _) => {
                let next = match self.postponed_since {
                    _ if self.old_stop.is_some() => Moment::NEVER,
                    Some(_) => self.poll_at,
                    None if is_idle => self.due,
                    None => Moment::NEVER,
                };
                next.min(self.election_result.lease_until)
            }
            (TermPhase::Idle, Some((at, reason)))
                if self.condition.readiness == Readiness::Excluded(reason) =>
            {
                at + RETRY_DELAY
            }
            (TermPhase::Idle, Some((at, _))) => at + FAILURE_PENALTY_TIME,
            (TermPhase::Idle | TermPhase::Stopping(_) | TermPhase::Clearing(_), _) => Moment::NEVER,
        };
        let question = self.questions.as_ref().and_then(|questions| questions.next_deadline(budget));
        let others = [self.stop_retry.filter(|_| is_idle), self.overdue.map(|(at, _)| at), question];
        others.into_iter().flatten().fold(by_phase.min(self.address.deadline), Moment::min)
    }

    /// Returns whether the election was removed, and its `stop` script has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.is_removed && self.phase == TermPhase::Idle
    }

    pub(super) fn candidacy(&self) -> Candidacy {
        let Condition { role, readiness } = match self.phase {
            TermPhase::Idle => self.condition,
            TermPhase::Starting => Condition { role: Role::Changing, ..self.condition },
            TermPhase::Active => Condition { role: Role::Active, ..self.condition },
            TermPhase::Stopping(reason) | TermPhase::Clearing(reason) => {
                Condition::excluded(Role::Changing, reason)
            }
        };
        let ElectionConfig { name, is_witness, address, .. } = &self.config;
        let expires = self.address.expires.filter(|_| self.address.holds_addresses(address.as_ref()));
        let has_address = address.is_some() || !self.address.has_no_addresses();
        Candidacy {
            name: name.clone(),
            rules: self.rules(),
            is_ending: self.is_removed,
            is_witness: *is_witness,
            address_digest: address.as_deref().map_or(0, AddressConfig::digest),
            address_expires: has_address.then(|| expires.unwrap_or(Moment::ZERO)),
            term_limit: self.term_limit(),
            readiness,
            role,
            finished_term: self.finished_term,
            retest_from: self.retest_from,
            details: CandidacyDetails {
                addresses: address.as_ref().map(|it| it.addresses.clone()).unwrap_or_default(),
                check: self.config.check.clone(),
                exclusion: self.exclusion.clone(),
            },
            arp_evidence: self.questions.as_ref().map(Segments::arp_evidence).unwrap_or_default(),
            observations: self.questions.as_ref().map(Segments::observations).unwrap_or_default(),
        }
    }

    /// Returns this member's state in the election for a rollout, or `None` if the election was removed. Unlike the
    /// tag, the result is `starting` or `isolated` whenever the member's votes are not known to get through, even in
    /// maintenance or after a failure.
    pub(super) fn voter_state(&self) -> Option<VoterState> {
        let result = &self.election_result;
        let role = match result.reach.filter(|reach| reach.since == self.retest_from && result.grants_votes) {
            None => Role::Starting,
            Some(reach) if reach.is_isolated && !result.role.claims_leadership() => Role::Isolated,
            Some(_) => result.role,
        };
        (!self.is_removed).then(|| VoterState {
            election: self.config.name.clone(),
            role,
            voters: self.config.rules.voters.count(),
        })
    }

    /// Returns the role to publish in the tag of the election.
    pub(super) fn published_role(&self) -> Role {
        self.election_result.role
    }
}
