//! Decides which event handlers are a concern of `serf status`.
//!
//! **A handler is a concern while events have waited for it for a minute. So is a handler whose last run has failed for
//! a member event or a user event, or could not find its program.**

use crate::model::{Event, JobResult, Moment};
use crate::tasks::event_script::EventScript;
use crate::tasks::execution::ExecutionEnd;
use std::time::Duration;

/// Time for which an event may wait for a handler before that handler is a concern.
const MAX_WAIT: Duration = Duration::from_mins(1);

/// Time for which a failed run for a user event is a concern. Some user events are sent only once, so no later success
/// would end the concern.
const USER_EVENT_FAILURE_TIME: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandlerTrouble {
    /// The last run could not find or start a program.
    NoProgram,
    /// The last run for a member event or a user event has failed in another way.
    Failed,
    /// An event has waited for the handler for too long.
    Overdue,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TroubledHandler {
    pub trouble: HandlerTrouble,
    pub script: EventScript,
    /// Position among the configured handlers with equal filters, starting at 1.
    pub number: usize,
}

/// Troubles of one handler.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// Trouble with the last run, and the time at which it ceases to be a concern.
    failure: Option<(HandlerTrouble, Moment)>,
    is_overdue: bool,
}

impl Health {
    /// Records the end of a run. `event` is `None` for a job of `serf run`.
    pub(super) fn record_end(&mut self, event: Option<&Event>, end: &ExecutionEnd, now: Moment) {
        let outcome = &end.outcome;
        // Many working scripts end with `grep` or with `[ … ] && …`, and thus exit with 1 if they have nothing to do.
        let had_nothing_to_do = outcome.exit_status == Some(1) && outcome.output.is_empty();
        self.failure = match event {
            _ if end.has_not_started || outcome.result == JobResult::Lost => return,
            _ if end.lacks_program() => return self.record_missing_program(),
            // A query handler fails to decline a query, and `serf run` reports its failures itself. Their success does not
            // show that the script works for other events.
            Some(Event::Query(_)) | None => {
                self.failure.filter(|(trouble, _)| *trouble == HandlerTrouble::Failed)
            }
            _ if outcome.result == JobResult::Ok || had_nothing_to_do => None,
            Some(Event::Members(_)) => Some((HandlerTrouble::Failed, Moment::NEVER)),
            Some(Event::User(_)) => Some((HandlerTrouble::Failed, now + USER_EVENT_FAILURE_TIME)),
        };
    }

    pub(super) fn record_missing_program(&mut self) {
        self.failure = Some((HandlerTrouble::NoProgram, Moment::NEVER));
    }

    pub(super) fn forget_failure(&mut self) {
        self.failure = None;
    }

    /// Updates the troubles that depend on the time. `waiting_since` is the arrival time of the oldest event for which
    /// the handler has not started, or [`Moment::NEVER`] if there is none.
    pub(super) fn tick(&mut self, waiting_since: Moment, now: Moment) {
        self.failure.take_if(|(_, until)| *until <= now);
        self.is_overdue = waiting_since + MAX_WAIT <= now;
    }

    /// Returns when [`Health::tick`] has to be called next.
    pub(super) fn next_deadline(&self, waiting_since: Moment) -> Moment {
        let overdue_at = if self.is_overdue { Moment::NEVER } else { waiting_since + MAX_WAIT };
        self.failure.map_or(Moment::NEVER, |(_, until)| until).min(overdue_at)
    }

    pub(super) fn troubles(&self) -> impl Iterator<Item = HandlerTrouble> {
        let failure = self.failure.map(|(trouble, _)| trouble);
        failure.into_iter().chain(self.is_overdue.then_some(HandlerTrouble::Overdue))
    }
}
