//! The schedule of one instance of a health check, and the state that results from its runs.

use super::config::{Check, CheckMethod};
use crate::model::{CheckState, Moment, Text};
use crate::tasks::execution::{Action, ExecutionEnd, ExecutionState, Launch, NetworkAttempt, ScriptId};
use fastrand::Rng;
use std::collections::VecDeque;
use std::time::Duration;

/// Minimum pause between a check that has timed out and its next execution. The killed processes need some time to
/// exit. Without the pause, the next execution would find them and report them as hanging.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum interval between two runs of a health check while `serf run -check` waits for the check or monitors it.
const MAX_INTERVAL_DURING_JOB: Duration = Duration::from_secs(1);

/// Time for which a health check keeps running at the shorter interval after a rollout has asked to monitor it.
const WATCH_TIME: Duration = Duration::from_secs(3);

/// Result of a check, counting only the executions that began after a given time.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::tasks) enum RecentResult {
    /// No execution that began after the given time has produced a result yet.
    Pending,
    /// The check has passed as many times in a row as the setting `successes` requires.
    Passing,
    /// The last execution has passed, but the check has not yet passed often enough in a row.
    Unconfirmed {
        passed: usize,
        needed: u32,
    },
    NotPassing {
        output: String,
    },
}

impl RecentResult {
    /// Returns a number that is higher the further the result is from `Passing`.
    pub(super) fn severity(&self) -> u8 {
        match self {
            RecentResult::Passing => 0,
            RecentResult::Unconfirmed { .. } => 1,
            RecentResult::Pending => 2,
            RecentResult::NotPassing { .. } => 3,
        }
    }
}

/// Settings of a [`Check`] that concern one instance. A change of the other ports does not affect them.
#[derive(Debug, PartialEq, Eq)]
struct InstanceConfig {
    name: Text,
    method: CheckMethod,
    interval: Duration,
    timeout: Duration,
    failures: u32,
    successes: u32,
}

impl InstanceConfig {
    /// Returns `None` if the check has no instance with this port.
    fn for_port(check: &Check, port: Option<u16>) -> Option<InstanceConfig> {
        let Check { name, instances, interval, timeout, failures, successes } = check;
        Some(InstanceConfig {
            name: name.clone(),
            method: instances.iter().find(|instance| instance.port == port)?.method.clone(),
            interval: *interval,
            timeout: *timeout,
            failures: *failures,
            successes: *successes,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct InstanceSchedule {
    /// Port of the instance, or `None` for a check without `ports`.
    pub(super) port: Option<u16>,
    /// Configuration, or `None` if the instance was removed and its last execution has not ended yet.
    config: Option<InstanceConfig>,
    execution: ExecutionState,
    /// Time of the next execution, or `None` if the check has not run with its current configuration.
    due: Option<Moment>,
    /// Time at which the last execution reaches its timeout.
    timeout_at: Moment,
    /// Start of the current or last execution.
    started: Moment,
    /// Start and end time of the last execution that produced a result. Interrupted executions are ignored.
    last_result: Option<(Moment, Moment)>,
    /// State of the instance. `None` until enough results in a row agree.
    pub(super) state: Option<CheckState>,
    /// Output of the last execution.
    output: String,
    /// Whether the last result was `passing`.
    is_good: bool,
    /// Number of consecutive good results or consecutive bad results, including the last result.
    streak: u32,
    /// Start times of the latest consecutive executions that have passed. At most `successes` times are kept.
    good_starts: VecDeque<Moment>,
    /// Time until which the check runs at a shorter interval, because a rollout is monitoring it.
    watched_until: Moment,
}

impl InstanceSchedule {
    /// Creates the schedule of an instance, which runs once it is configured.
    pub(super) fn new(port: Option<u16>) -> InstanceSchedule {
        InstanceSchedule { port, ..InstanceSchedule::default() }
    }

    /// Applies a new configuration of the check. A changed instance runs at once, and keeps its state until enough new
    /// results agree.
    pub(super) fn configure(&mut self, check: Option<&Check>) {
        let config = check.and_then(|check| InstanceConfig::for_port(check, self.port));
        // Discard the old output when the check's method changes. Read-only clients may see the output of an HTTP or
        // TCP check, but not that of a script. If a script check became an HTTP check, they could read the script's
        // last output.
        if self.config.as_ref().map(|it| &it.method) != config.as_ref().map(|it| &it.method) {
            self.output.clear();
        }
        if self.config != config {
            self.state = self.state.filter(|_| config.is_some());
            self.config = config;
            self.due = None;
            self.streak = 0;
            self.good_starts.clear();
        }
    }

    /// Starts an execution if it is due. The first execution starts immediately, and the second after a random part of
    /// the interval. This distributes the checks of all hosts over the interval.
    pub(super) fn tick(&mut self, now: Moment, rng: &mut Rng) -> Option<Action> {
        if self.execution != ExecutionState::None {
            return if self.due.is_none() { self.execution.interrupt() } else { None };
        }
        let check = self.config.as_ref().filter(|_| self.due <= Some(now))?;
        let part = if self.due.is_none() { rng.f64() } else { 1.0 };
        self.due = Some(now + check.interval.mul_f64(part));
        self.timeout_at = now + check.timeout;
        self.started = now;
        if now < self.watched_until {
            self.due = self.due.min(Some(now + MAX_INTERVAL_DURING_JOB));
        }
        let id = ScriptId::Check(check.name.clone(), self.port);
        self.execution = ExecutionState::Running(id.clone());
        Some(match check.method.clone() {
            CheckMethod::Script(script) => Action::Start(Launch::new(id, script, self.timeout_at)),
            CheckMethod::Network(endpoint) => {
                Action::Connect(NetworkAttempt { id, endpoint, timeout: check.timeout })
            }
        })
    }

    pub(super) fn finish_execution(&mut self, end: ExecutionEnd, now: Moment) {
        if !self.execution.finish() {
            return;
        }
        let Some(check) = &self.config else { return };
        let Some(due) = &mut self.due else { return };
        let Some(state) = end.check_state() else { return };
        if now >= self.timeout_at {
            *due = (now + PAUSE_AFTER_TIMEOUT).max(*due);
        }
        let is_good = state == CheckState::Passing;
        self.streak = if is_good == self.is_good { self.streak.saturating_add(1) } else { 1 };
        self.is_good = is_good;
        if is_good {
            self.good_starts.push_back(self.started);
            if self.good_starts.len() > check.successes as usize {
                self.good_starts.pop_front();
            }
        } else {
            self.good_starts.clear();
        }
        self.output = end.summary;
        self.last_result = Some((self.started, now));
        let needed = if is_good { check.successes } else { check.failures };
        if self.streak >= needed && self.state != Some(state) {
            self.state = Some(state);
            let level = if is_good { log::Level::Info } else { log::Level::Warn };
            let place = self.port.map(|port| format!(" on port {port}")).unwrap_or_default();
            log::log!(target: "agent", level, "Check '{}' is {}{place}: {}", check.name, state.as_str(), self.output);
        }
    }

    /// Returns the result of the executions that began at or after `since`. If the check has not passed yet, also moves
    /// its next execution forward, so that the result is available sooner.
    pub(super) fn poll_result_since(&mut self, since: Moment) -> RecentResult {
        let ended = self.last_result.filter(|(started, _)| *started >= since).map(|(_, ended)| ended);
        let passed = self.good_starts.len() - self.good_starts.partition_point(|started| *started < since);
        let needed = self.config.as_ref().map_or(1, |check| check.successes);
        if passed >= needed as usize {
            return RecentResult::Passing;
        }
        if self.execution == ExecutionState::None {
            self.due = self.due.min(Some(ended.map_or(since, |ended| ended + MAX_INTERVAL_DURING_JOB)));
        }
        if passed > 0 {
            RecentResult::Unconfirmed { passed, needed }
        } else if ended.is_some() && !self.is_good {
            RecentResult::NotPassing { output: self.describe_last_run() }
        } else {
            RecentResult::Pending
        }
    }

    /// Returns the maximum time that the check needs after its first pass to reach the number of `successes`.
    pub(super) fn time_for_successes(&self) -> Duration {
        let Some(check) = &self.config else { return Duration::ZERO };
        check
            .timeout
            .saturating_add(MAX_INTERVAL_DURING_JOB)
            .saturating_mul(check.successes.saturating_sub(1))
    }

    /// Shortens the check's interval for a few seconds, so that a rollout notices quickly if the check starts to fail.
    pub(super) fn run_more_often(&mut self, now: Moment) {
        if now >= self.watched_until {
            self.due = self.due.min(Some(self.started + MAX_INTERVAL_DURING_JOB));
        }
        self.watched_until = now + WATCH_TIME;
    }

    pub(super) fn is_configured(&self) -> bool {
        self.config.is_some()
    }

    pub(super) fn next_deadline(&self) -> Moment {
        self.due.filter(|_| self.execution == ExecutionState::None).unwrap_or(Moment::NEVER)
    }

    /// Returns whether the instance was removed from the configuration and its script is no longer running.
    pub(super) fn has_ended(&self) -> bool {
        self.config.is_none() && self.execution == ExecutionState::None
    }

    /// Returns whether the state is `passing`, and the last run has passed too.
    pub(super) fn is_healthy(&self) -> bool {
        self.state == Some(CheckState::Passing) && self.is_good
    }

    /// Returns the output of the last run, after the port if the instance has one.
    pub(super) fn describe_last_run(&self) -> String {
        match self.port {
            None => self.output.clone(),
            Some(port) if self.output.is_empty() => format!("port {port}: no result yet"),
            Some(port) => format!("port {port}: {}", self.output),
        }
    }
}
