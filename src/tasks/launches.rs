//! Rules for the *launch* of a script: the time between an [`Action::Start`](super::Action::Start) and the creation of
//! the process. A launch usually takes a millisecond, but can take seconds on a busy disk.
//!
//! **A launch is abandoned if its script is interrupted, or if the launch times out.** The script is then immediately
//! reported as not started, and its process is killed as soon as it appears.

use super::execution::{ElectionScript, Launch, ScriptId, StartError, StartErrorKind};
use crate::model::{Moment, Text};
use std::time::Duration;

pub(super) const SLOW_LAUNCH: &str = "its launch takes too long; the disk may be busy, or the memory short";

/// Effect of a slow launch on the time limit of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeLimit {
    /// Creating the process and running the script each have a time limit of their own.
    Separate,
    /// The time limit applies only to running the script. Creating the process may take any time, because giving up
    /// would mean that the script never runs.
    OnlyForScript,
}

impl TimeLimit {
    fn for_launch(launch: &Launch) -> TimeLimit {
        match launch.id {
            ScriptId::Job(..) | ScriptId::Check(..) | ScriptId::Election(_, ElectionScript::Start) => {
                TimeLimit::Separate
            }
            ScriptId::Handler(_) | ScriptId::Election(_, ElectionScript::Stop) => TimeLimit::OnlyForScript,
        }
    }
}

#[derive(Debug)]
struct PendingLaunch<T> {
    id: ScriptId,
    command: Text,
    handle: T,
    began: Moment,
    /// Time at which the launch times out.
    deadline: Moment,
    is_abandoned: bool,
}

/// Result of a launch, which the caller has to handle.
#[derive(Debug)]
pub struct LaunchReport<P> {
    pub id: ScriptId,
    pub command: Text,
    pub outcome: LaunchOutcome<P>,
}

#[derive(Debug)]
pub enum LaunchOutcome<P> {
    /// The process runs. Call `Scripts::confirm_launch`.
    Started {
        process: P,
        /// Time that the launch has taken. Add it to [`Launch::deadline`].
        took: Duration,
    },
    /// The launch has failed or timed out. Call `Scripts::fail_start`.
    Failed(StartError),
    /// The process of an abandoned launch has appeared. Kill it.
    Unwanted(P),
}

/// Pending launches. `T` is the handle from which the caller obtains the process once it has been created.
#[derive(Debug)]
pub struct Launches<T>(Vec<PendingLaunch<T>>);

impl<T> Default for Launches<T> {
    fn default() -> Launches<T> {
        Launches(Vec::new())
    }
}

impl<T> Launches<T> {
    /// Starts to create the process of a script, by calling `begin`. Fails if an earlier attempt for the same script
    /// has timed out and is still hanging. This keeps hanging attempts from piling up.
    pub fn begin(
        &mut self,
        launch: &Launch,
        now: Moment,
        begin: impl FnOnce() -> Result<T, StartError>,
    ) -> Result<(), StartError> {
        if self.0.iter().any(|it| it.id == launch.id && it.command == launch.command && now >= it.deadline) {
            return Err(slow_launch_error());
        }
        let deadline = match TimeLimit::for_launch(launch) {
            TimeLimit::Separate => launch.launch_deadline.unwrap_or(launch.deadline),
            TimeLimit::OnlyForScript => Moment::NEVER,
        };
        self.0.push(PendingLaunch {
            id: launch.id.clone(),
            command: launch.command.clone(),
            handle: begin()?,
            began: now,
            deadline,
            is_abandoned: false,
        });
        Ok(())
    }

    /// Abandons the pending launch of a script. Returns whether the script had such a launch. If so, the caller has to
    /// report the execution as finished.
    pub fn abandon(&mut self, id: &ScriptId) -> bool {
        let launch = self.0.iter_mut().find(|it| it.id == *id && !it.is_abandoned);
        launch.map(|it| it.is_abandoned = true).is_some()
    }

    /// Returns the scripts whose launches have not been abandoned.
    pub fn wanted(&self) -> impl Iterator<Item = &ScriptId> {
        self.0.iter().filter(|it| !it.is_abandoned).map(|it| &it.id)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the time at which [`Launches::poll`] has to be called even if no launch ends.
    pub fn next_deadline(&self) -> Moment {
        self.0.iter().filter(|it| !it.is_abandoned).map(|it| it.deadline).fold(Moment::NEVER, Moment::min)
    }

    /// Returns a report for each launch that has finished or timed out since the last call. `take_result` has to return
    /// `None` while a launch is pending.
    pub fn poll<P>(
        &mut self,
        now: Moment,
        mut take_result: impl FnMut(&T) -> Option<Result<P, StartError>>,
    ) -> Vec<LaunchReport<P>> {
        let mut reports = Vec::new();
        self.0.retain_mut(|launch| {
            let result = take_result(&launch.handle);
            let goes_on = result.is_none();
            let outcome = launch.judge(result, now);
            reports.extend(outcome.map(|outcome| LaunchReport {
                id: launch.id.clone(),
                command: launch.command.clone(),
                outcome,
            }));
            goes_on
        });
        reports
    }
}

impl<T> PendingLaunch<T> {
    fn judge<P>(&mut self, result: Option<Result<P, StartError>>, now: Moment) -> Option<LaunchOutcome<P>> {
        match result {
            _ if self.is_abandoned => result?.ok().map(LaunchOutcome::Unwanted),
            Some(Ok(process)) => Some(LaunchOutcome::Started { process, took: now.since(self.began) }),
            Some(Err(error)) => Some(LaunchOutcome::Failed(error)),
            None if now >= self.deadline => {
                self.is_abandoned = true;
                Some(LaunchOutcome::Failed(slow_launch_error()))
            }
            None => None,
        }
    }
}

fn slow_launch_error() -> StartError {
    StartError { kind: StartErrorKind::Temporary, message: SLOW_LAUNCH.into() }
}
