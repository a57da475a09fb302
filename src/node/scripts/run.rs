//! A run of a script: the request to start or to interrupt it, and its result.

use crate::model::{Event, Moment, Text};
use std::sync::Arc;

/// Script of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionScript {
    Start,
    Stop,
}

/// Result of a check. The exit statuses are the same as for Nagios plugins and Consul checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckState {
    Passing,
    Warning,
    Critical,
}

impl CheckState {
    /// Longest value that a check's tag can have. Used to verify that the tags stay within their size limit.
    pub const LONGEST: &'static str = CheckState::Critical.as_str();

    pub const fn as_str(self) -> &'static str {
        match self {
            CheckState::Passing => "passing",
            CheckState::Warning => "warning",
            CheckState::Critical => "critical",
        }
    }
}

/// Script that a run belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptId {
    /// Event handler, identified by the number of its queue. Numbers are not reused after a reload.
    Handler(usize),
    Check(Text),
    Election(Text, ElectionScript),
}

/// Request to start a script. `S` is the handle with which an event handler responds to a query.
#[derive(Debug)]
pub struct Launch<S> {
    pub id: ScriptId,
    /// Command that is passed to the shell.
    pub command: Text,
    /// Time at which the script is killed if it is still running.
    pub deadline: Moment,
    /// Event to pass to the script. `None` for checks and elections.
    pub event: Option<Arc<Event>>,
    pub response_slot: Option<S>,
}

/// Action that the caller of the state machine has to execute.
#[derive(Debug)]
pub enum Action<S> {
    Start(Launch<S>),
    /// Ends a running script, because another script has to take its place.
    Interrupt(ScriptId),
}

/// Result of running a health check or an election script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunResult {
    pub state: CheckState,
    /// Summary of the script's output, including the reason if the script failed.
    pub output: String,
}

/// Whether the script of a health check or election is running. Each check or election runs one script at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Run {
    #[default]
    None,
    Running(ScriptId),
    /// The run is being ended, and its result does not count.
    Interrupted,
}

impl Run {
    pub(super) fn start<S>(&mut self, id: ScriptId, command: Text, deadline: Moment) -> Action<S> {
        *self = Run::Running(id.clone());
        Action::Start(Launch { id, command, deadline, event: None, response_slot: None })
    }

    pub(super) fn interrupt<S>(&mut self) -> Option<Action<S>> {
        let Run::Running(id) = self.clone() else { return None };
        *self = Run::Interrupted;
        Some(Action::Interrupt(id))
    }

    /// Records the end of the run. Returns false if the run was interrupted, so that its result has to be ignored.
    pub(super) fn finish(&mut self) -> bool {
        matches!(std::mem::take(self), Run::Running(_))
    }
}
