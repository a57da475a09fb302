//! Runs the scripts of an election. The `start` script runs while this member holds the lease and is healthy. The
//! `stop` script undoes its effects afterwards.

use super::run::{Action, CheckState, ElectionScript, Run, RunResult, ScriptId};
use crate::model::{Moment, Text};
use crate::node::leader::{Candidacy, ElectionResult, NO_QUORUM, Readiness, Role, VotingRules};
use std::time::Duration;

/// Minimum time between a failure of the `start` script and this member's next candidacy.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Time for which this member ranks behind all other candidates after its `start` script has failed.
const FAILURE_PENALTY_TIME: Duration = Duration::from_secs(30);

/// Interval at which a due `start` script checks whether the lease has been renewed.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(10);

const START_FAILED: &str = "the script 'start' has failed";

/// Configuration of an election on this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionConfig {
    /// Name of the election and of its tag.
    pub name: Text,
    /// Script that runs when this member becomes the leader, and then once per `interval` while it leads.
    pub start: Text,
    /// Script that undoes `start`.
    pub stop: Text,
    pub interval: Duration,
    /// Name of a health check that has to pass for this member to be the leader.
    pub check: Option<Text>,
    /// Whether this member only votes, and never becomes the leader.
    pub is_witness: bool,
    pub rules: VotingRules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The `start` script has not run, or the `stop` script has undone its effects.
    Idle,
    /// This member has won the election, but the `start` script has not succeeded yet.
    Starting,
    Active,
    /// The `stop` script has to run, for the given reason.
    Stopping(&'static str),
}

#[derive(Debug)]
pub(super) struct ElectionSchedule {
    config: ElectionConfig,
    /// Whether the election was removed from the configuration. It is dropped once its `stop` script has ended.
    is_removed: bool,
    phase: Phase,
    run: Run,
    /// Time at which the `start` script runs next.
    due: Moment,
    /// `stop` script from before a reload. It still has to run to undo the effects of the old `start` script.
    old_stop: Option<Text>,
    /// Time at which the `start` script last failed. Cleared after [`FAILURE_PENALTY_TIME`].
    failed_at: Option<Moment>,
    /// Whether the `start` script failed on its last run with this configuration. If so, this member's priority is
    /// treated as 0. Otherwise it would repeatedly displace a working leader and then fail again.
    has_start_failed: bool,
    /// Latest result of the votes.
    election_result: ElectionResult,
    /// Latest term that is completely over, which includes running the `stop` script.
    finished_term: u32,
    /// Role and readiness based on the configuration, the health check and recent failures. They apply in the idle
    /// phase.
    condition: (Role, Readiness),
}

impl ElectionSchedule {
    pub(super) fn new(config: ElectionConfig) -> ElectionSchedule {
        ElectionSchedule {
            // Begin by running the `stop` script, because the previous process may have been killed while it was the
            // leader.
            phase: if config.is_witness { Phase::Idle } else { Phase::Stopping("the agent has started") },
            config,
            is_removed: false,
            run: Run::None,
            due: Moment::ZERO,
            old_stop: None,
            failed_at: None,
            has_start_failed: false,
            election_result: ElectionResult::default(),
            finished_term: 0,
            condition: (Role::Witness, Readiness::Excluded("excluded")),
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
        if self.phase != Phase::Idle && is_other_task && !old.is_witness {
            self.old_stop.get_or_insert(old.stop);
        }
        if self.phase == Phase::Idle && old.is_witness && !new.is_witness {
            self.phase = Phase::Stopping("the configuration has changed");
        }
        self.due = if new.start == old.start { self.due.min(now + new.interval) } else { now };
    }

    /// Returns the name of the check that has to be passing.
    pub(super) fn required_check(&self) -> Option<&Text> {
        self.config.check.as_ref()
    }

    /// Advances the phase, and returns the script to start or to interrupt, if any. If the election has a check,
    /// `check` contains its state, which is `None` before the first result.
    pub(super) fn tick(
        &mut self,
        election_result: Option<&ElectionResult>,
        check: Option<Option<CheckState>>,
        in_maintenance: bool,
        now: Moment,
    ) -> Option<Action> {
        self.election_result = election_result.cloned().unwrap_or_default();
        self.failed_at.take_if(|at| now >= *at + FAILURE_PENALTY_TIME);
        self.condition = match (check, self.failed_at) {
            _ if in_maintenance => (Role::Maintenance, Readiness::Excluded("excluded")),
            _ if self.config.is_witness || self.is_removed => {
                (Role::Witness, Readiness::Excluded("excluded"))
            }
            (Some(Some(CheckState::Warning | CheckState::Critical)), _) => {
                (Role::Failed, Readiness::Excluded("the check is not passing"))
            }
            // Wait for the first result of the health check only if this member is not the leader. That way, a reload
            // that adds a check does not make the leader step down.
            (Some(None), _) if self.phase == Phase::Idle => {
                (Role::Standby, Readiness::Excluded("waits for the check"))
            }
            (_, Some(at)) if now < at + RETRY_DELAY => (Role::Failed, Readiness::Excluded(START_FAILED)),
            (_, Some(_)) => (Role::Failed, Readiness::LastResort),
            (_, None) => (Role::Standby, Readiness::Ready),
        };
        let reason_to_stop = match self.condition.1 {
            Readiness::Excluded(reason) => Some(reason),
            _ => (now >= self.election_result.lease_until).then_some(NO_QUORUM),
        };
        match (self.phase, reason_to_stop) {
            (Phase::Idle, Some(_)) => self.finished_term = self.election_result.term,
            (Phase::Idle, None) if self.election_result.term > self.finished_term => {
                (self.phase, self.due) = (Phase::Starting, now)
            }
            (Phase::Starting | Phase::Active, Some(reason)) => self.phase = Phase::Stopping(reason),
            _ => {}
        }
        self.next_action(now)
    }

    fn next_action(&mut self, now: Moment) -> Option<Action> {
        let must_stop = matches!(self.phase, Phase::Stopping(_)) || self.old_stop.is_some();
        let (script, command) = match self.run {
            // Interrupt `start`, because `stop` has to run soon, and the two scripts must not run at the same time.
            Run::Running(ScriptId::Election(_, ElectionScript::Start)) if must_stop => {
                return self.run.interrupt();
            }
            Run::None if must_stop => {
                (ElectionScript::Stop, self.old_stop.take().unwrap_or_else(|| self.config.stop.clone()))
            }
            Run::None if self.phase != Phase::Idle && now >= self.due => {
                if now > self.election_result.start_until {
                    self.due = now + RENEWAL_POLL_INTERVAL;
                    return None;
                }
                self.due = now + self.config.interval;
                (ElectionScript::Start, self.config.start.clone())
            }
            _ => return None,
        };
        let id = ScriptId::Election(self.config.name.clone(), script);
        Some(self.run.start(id, command, now + self.config.rules.timeout))
    }

    pub(super) fn finish_run(&mut self, script: ElectionScript, result: Option<RunResult>, now: Moment) {
        if !self.run.finish() {
            return;
        }
        let failure = result.filter(|result| result.state != CheckState::Passing);
        if let Some(RunResult { output, .. }) = &failure {
            let script = format!("{script:?}").to_lowercase();
            log::warn!(target: "agent", "Election '{}': the script '{script}' has failed: {output}", self.config.name);
        }
        match (script, self.phase) {
            // The other members wait until `stop` has ended, whether it succeeds or not.
            (ElectionScript::Stop, Phase::Stopping(_)) => {
                (self.phase, self.old_stop, self.finished_term) =
                    (Phase::Idle, None, self.election_result.term);
            }
            (ElectionScript::Stop, _) => self.due = now,
            (ElectionScript::Start, Phase::Idle | Phase::Stopping(_)) => {}
            (ElectionScript::Start, _) if failure.is_some() => {
                (self.phase, self.failed_at, self.has_start_failed) =
                    (Phase::Stopping(START_FAILED), Some(now), true);
            }
            (ElectionScript::Start, _) => {
                (self.phase, self.failed_at, self.has_start_failed) = (Phase::Active, None, false)
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Moment {
        match (self.phase, self.failed_at) {
            (Phase::Starting | Phase::Active, _) if self.run == Run::None => {
                self.due.min(self.election_result.lease_until)
            }
            (Phase::Starting | Phase::Active, _) => self.election_result.lease_until,
            (Phase::Idle, Some(at)) if self.condition.1 == Readiness::Excluded(START_FAILED) => {
                at + RETRY_DELAY
            }
            (Phase::Idle, Some(at)) => at + FAILURE_PENALTY_TIME,
            (Phase::Idle | Phase::Stopping(_), _) => Moment::NEVER,
        }
    }

    /// Returns whether the election was removed, and its `stop` script has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.is_removed && self.phase == Phase::Idle
    }

    /// Returns this member's role and readiness based on the state of the scripts, without regard to the votes.
    fn role_and_readiness(&self) -> (Role, Readiness) {
        match self.phase {
            Phase::Idle => self.condition,
            Phase::Starting => (Role::Changing, self.condition.1),
            Phase::Active => (Role::Active, self.condition.1),
            Phase::Stopping(reason) => (Role::Changing, Readiness::Excluded(reason)),
        }
    }

    pub(super) fn candidacy(&self) -> Candidacy {
        let (ElectionConfig { name, rules, .. }, (role, readiness)) =
            (&self.config, self.role_and_readiness());
        let rules =
            VotingRules { priority: if self.has_start_failed { 0 } else { rules.priority }, ..*rules };
        Candidacy { name: name.clone(), rules, readiness, role, finished_term: self.finished_term }
    }

    /// Returns the role to publish in the tag of the election.
    pub(super) fn published_role(&self) -> Role {
        self.role_and_readiness().0.combine_with_votes(self.election_result.role)
    }
}
