//! State machine that decides when scripts run, and which tags result from them. There are three kinds of scripts:
//!
//! | file | kind | runs |
//! | --- | --- | --- |
//! | `handlers` | [`EventScript`] | for each matching event, in the order of the events |
//! | `checks` | [`Check`] | at an interval; the result is a tag |
//! | `elections` | [`ElectionConfig`] | `start` while this member has the lease, and `stop` afterwards; the role is a tag |
//!
//! The owner executes the [`Action`]s of [`Scripts::tick`], and reports the end of each run to [`Scripts::finish_run`].
//! Each handler, check and election has at most one run at a time, even if a reload changes its configuration.

mod check_jobs;
mod checks;
mod elections;
mod handlers;
mod run;

use super::leader::{Candidacy, ElectionResult, Role};
use crate::model::{Event, JobOutcome, Moment, QueryEvent, QueryKey, Text};
use check_jobs::CheckJob;
pub use checks::Check;
use checks::CheckSchedule;
pub use elections::ElectionConfig;
use elections::ElectionSchedule;
use fastrand::Rng;
use handlers::HandlerQueues;
pub use handlers::{EventScript, MAX_QUEUED_BYTES, MAX_QUEUED_EVENTS};
pub use run::{Action, CheckState, ElectionScript, Launch, RunResult, ScriptId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// All scripts of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptConfig {
    pub handlers: Vec<EventScript>,
    pub checks: Vec<Check>,
    pub elections: Vec<ElectionConfig>,
    /// Names of the checks and elections whose tags an operator has set to `maintenance`.
    pub maintenance: BTreeSet<Text>,
}

/// State of all scripts. `S` is the handle with which an event handler responds to a query.
#[derive(Debug)]
pub struct Scripts<S> {
    handlers: HandlerQueues<S>,
    checks: BTreeMap<Text, CheckSchedule>,
    check_jobs: Vec<CheckJob>,
    elections: BTreeMap<Text, ElectionSchedule>,
    maintenance: BTreeSet<Text>,
}

impl<S> Scripts<S> {
    /// Creates the state with no scripts configured. `handler_timeout` is the maximum run time of event handlers. If it
    /// is `None`, a query handler may run until the query's deadline, and other handlers have no limit.
    pub fn new(handler_timeout: Option<Duration>) -> Scripts<S> {
        let (checks, check_jobs, elections, maintenance) = Default::default();
        Scripts { handlers: HandlerQueues::new(handler_timeout), checks, check_jobs, elections, maintenance }
    }

    /// Applies a configuration. Checks and elections keep their state if their names stay the same.
    pub fn configure(&mut self, config: &ScriptConfig, now: Moment) {
        self.handlers.configure(&config.handlers);
        self.maintenance = config.maintenance.clone();
        for (name, check) in &mut self.checks {
            check.configure(config.checks.iter().find(|new| new.name == *name));
        }
        for (name, election) in &mut self.elections {
            election.configure(config.elections.iter().find(|new| new.name == *name), now);
        }
        for new in &config.checks {
            self.checks.entry(new.name.clone()).or_insert_with(|| CheckSchedule::new(new.clone()));
        }
        for new in &config.elections {
            self.elections.entry(new.name.clone()).or_insert_with(|| ElectionSchedule::new(new.clone()));
        }
    }

    /// Removes all checks and elections when the agent shuts down. Event handlers keep running.
    pub fn remove_checks_and_elections(&mut self) {
        self.checks.clear();
        self.check_jobs.clear();
        self.elections.clear();
    }

    /// Queues an event for each handler whose filter matches. `response_slot` is called once for each of these
    /// handlers, in the order of the configuration.
    pub fn enqueue_event(
        &mut self,
        event: &Arc<Event>,
        response_slot: impl FnMut() -> Option<S>,
        now: Moment,
    ) {
        self.handlers.enqueue_event(event, response_slot, now);
    }

    pub fn has_check(&self, name: &Text) -> bool {
        self.checks.contains_key(name)
    }

    /// Starts a job for `serf run -check`. The job waits until a new run of the named health check has passed.
    pub fn start_waiting_for_check(&mut self, job: &QueryEvent, now: Moment) {
        self.check_jobs.push(CheckJob {
            key: job.key,
            check: job.name.clone(),
            since: now,
            deadline: job.deadline,
        });
    }

    /// Removes the jobs of `serf run -check` that have ended, and returns their outcomes. Call this function before
    /// [`Scripts::tick`].
    pub fn advance_check_jobs(&mut self, now: Moment) -> Vec<(QueryKey, JobOutcome)> {
        let mut ended = Vec::new();
        self.check_jobs.retain(|job| {
            let outcome = job.poll_outcome(self.checks.get_mut(&job.check), now);
            outcome.map(|outcome| ended.push((job.key, outcome))).is_none()
        });
        ended
    }

    /// Returns the number of events that were dropped from the handlers' queues since the last call.
    pub fn take_dropped_count(&mut self) -> usize {
        std::mem::take(&mut self.handlers.dropped)
    }

    /// Records that a script has ended or could not be started. `result` is ignored for event handlers.
    pub fn finish_run(&mut self, id: &ScriptId, result: Option<RunResult>, now: Moment) {
        match id {
            ScriptId::Handler(queue) => self.handlers.finish_run(*queue),
            ScriptId::Check(name) => {
                if let Some(check) = self.checks.get_mut(name) {
                    check.finish_run(result, now);
                }
            }
            ScriptId::Election(name, script) => {
                if let Some(election) = self.elections.get_mut(name) {
                    election.finish_run(*script, result, now);
                }
            }
        }
    }

    /// Returns which scripts have to be started or interrupted now, given the current election results. Afterwards,
    /// pass the result of [`Scripts::candidacies`] to `Elections::set_candidacies`.
    pub fn tick(
        &mut self,
        election_results: &[ElectionResult],
        now: Moment,
        rng: &mut Rng,
    ) -> Vec<Action<S>> {
        let mut actions = Vec::new();
        self.elections.retain(|name, election| {
            let election_result =
                election_results.iter().find(|election_result| election_result.name == *name);
            let check = election.required_check().map(|check| match self.maintenance.contains(check) {
                true => Some(CheckState::Critical),
                false => self.checks.get(check).and_then(CheckSchedule::state),
            });
            actions.extend(election.tick(election_result, check, self.maintenance.contains(name), now));
            !election.has_ended()
        });
        self.checks.retain(|_, check| {
            actions.extend(check.tick(now, rng));
            !check.has_ended()
        });
        self.handlers.tick(now, &mut actions);
        actions
    }

    /// Returns the time at which [`Scripts::tick`] has to be called, even without another input.
    pub fn next_deadline(&self) -> Moment {
        let checks = self.checks.values().map(CheckSchedule::next_deadline);
        checks
            .chain(self.check_jobs.iter().map(|job| job.deadline))
            .chain(self.elections.values().map(ElectionSchedule::next_deadline))
            .fold(Moment::NEVER, Moment::min)
    }

    /// Returns the elections in which this member takes part. An election that was removed from the configuration is
    /// included until its `stop` script has ended.
    pub fn candidacies(&self) -> Vec<Candidacy> {
        self.elections.values().map(ElectionSchedule::candidacy).collect()
    }

    /// Returns the tags that publish the state of each health check and this member's role in each election.
    pub fn tags(&self) -> BTreeMap<Text, Text> {
        let checks = self.checks.iter().filter_map(|(name, check)| Some((name, check.state()?.as_str())));
        let roles = self.elections.iter().map(|(name, election)| (name, election.published_role().as_str()));
        checks.chain(roles).map(|(name, value)| (name.clone(), value.into())).collect()
    }

    /// Returns the state and the last output of each check, as text.
    pub fn check_descriptions(&self) -> BTreeMap<Text, Text> {
        self.checks
            .iter()
            .filter_map(|(name, check)| Some((name.clone(), check.describe()?.into())))
            .collect()
    }
}

/// Returns the election tags with which an agent starts. The initial role is `changing`, so that no other member takes
/// over until the `stop` script has cleaned up after the agent's previous process.
pub fn initial_tags(elections: &[ElectionConfig]) -> BTreeMap<Text, Text> {
    let role = |config: &ElectionConfig| if config.is_witness { Role::Witness } else { Role::Changing };
    elections.iter().map(|config| (config.name.clone(), role(config).as_str().into())).collect()
}

#[cfg(test)]
mod tests;
