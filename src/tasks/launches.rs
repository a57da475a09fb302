//! Rules for the time between an [`Action::Start`](super::Action::Start) and the start of its process. That *launch*
//! usually takes a millisecond, but seconds on a busy disk.
//!
//! **A launch is abandoned if its script is interrupted, or if it outlasts a time limit for which somebody waits.** The
//! script then counts as not started at once, and its process is killed when it appears.

use super::execution::{ElectionScript, Launch, ScriptId, StartError, StartErrorKind};
use crate::model::{Moment, Text};
use std::time::Duration;

pub(super) const SLOW_LAUNCH: &str = "its launch takes too long; the disk may be busy, or the memory short";

/// Effect of a slow launch on the time limit of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeLimit {
    /// The limit is the end of a query, so the launch and the script share the time.
    Shared,
    /// The launch and the script each get the whole time.
    Separate,
    /// The launch has no limit, because nothing would repeat the script.
    OnlyForScript,
}

impl TimeLimit {
    fn for_launch(launch: &Launch) -> TimeLimit {
        match launch.id {
            ScriptId::Handler(_) if launch.ends_with_query() => TimeLimit::Shared,
            ScriptId::Job(..) | ScriptId::Check(_) | ScriptId::Election(_, ElectionScript::Start) => {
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
    time_limit: TimeLimit,
    /// Time from which the launch counts as hanging.
    deadline: Moment,
    is_abandoned: bool,
}

/// News about a launch, for the owner to act on.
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
        /// Time that the launch has taken.
        took: Duration,
        /// Time to add to [`Launch::deadline`].
        extension: Duration,
    },
    /// Call `Scripts::fail_start`.
    Failed(StartError),
    /// The process of an abandoned launch has appeared. Kill it.
    Unwanted(P),
}

/// Launches that have not ended. `T` is the handle from which the owner gets the process.
#[derive(Debug)]
pub struct Launches<T>(Vec<PendingLaunch<T>>);

impl<T> Default for Launches<T> {
    fn default() -> Launches<T> {
        Launches(Vec::new())
    }
}

impl<T> Launches<T> {
    /// Begins a launch with `begin`. Fails if an earlier launch of the script hangs, because processes would pile up.
    pub fn begin(
        &mut self,
        launch: &Launch,
        now: Moment,
        begin: impl FnOnce() -> Result<T, StartError>,
    ) -> Result<(), StartError> {
        if self.0.iter().any(|it| it.id == launch.id && it.command == launch.command && now >= it.deadline) {
            return Err(slow_launch_error());
        }
        let time_limit = TimeLimit::for_launch(launch);
        self.0.push(PendingLaunch {
            id: launch.id.clone(),
            command: launch.command.clone(),
            handle: begin()?,
            began: now,
            time_limit,
            deadline: if time_limit == TimeLimit::OnlyForScript { Moment::NEVER } else { launch.deadline },
            is_abandoned: false,
        });
        Ok(())
    }

    /// Abandons the launch of a script. Returns whether there was one; the owner then has to report the end of the
    /// execution.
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

    /// Returns the news since the last call. `take_result` returns `None` until a launch has ended.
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
            Some(Ok(process)) => {
                let took = now.since(self.began);
                let extension = if self.time_limit == TimeLimit::Shared { Duration::ZERO } else { took };
                Some(LaunchOutcome::Started { process, took, extension })
            }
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
