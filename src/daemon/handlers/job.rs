//! Combines the outcomes of all event handlers that were started for one `serf run` job.

use super::response::ResponseSlot;
use crate::model::{JobOutcome, JobResult, MAX_JOB_OUTPUT, Moment, QueryEvent, QueryKey};
use crate::system::clock::Clock;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Callback that receives the outcome of a job. It runs on the `serf-handlers` thread and must not block.
pub(crate) type JobOutcomeFn = Arc<dyn Fn(QueryKey, JobOutcome) + Send + Sync>;

/// Destination of the result of an event handler: a query or a job of `serf run`.
#[derive(Debug)]
pub(super) enum ResultSlot {
    Query(ResponseSlot),
    Job(JobSlot),
}

/// Job of `serf run` that waits for its handlers. The outcome is reported when the last [`JobSlot`] is dropped.
pub(super) struct PendingJob {
    key: QueryKey,
    deadline: Moment,
    clock: Clock,
    /// Outcome of each handler in the order of the configuration, or `None` if the handler has not run.
    outcomes: Mutex<Vec<Option<JobOutcome>>>,
    report: JobOutcomeFn,
}

impl PendingJob {
    pub(super) fn new(job: &QueryEvent, report: JobOutcomeFn, clock: Clock) -> Arc<PendingJob> {
        Arc::new(PendingJob {
            key: job.key,
            deadline: job.deadline,
            clock,
            outcomes: Mutex::default(),
            report,
        })
    }

    fn lock_outcomes(&self) -> MutexGuard<'_, Vec<Option<JobOutcome>>> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PendingJob {
    /// Reports the job's outcome: the result of the first handler that failed, if any, and the output of all handlers.
    fn drop(&mut self) {
        let not_started = match self.clock.now() >= self.deadline {
            true => JobResult::Timeout.with_message("the script was still busy with an earlier event"),
            false => JobResult::Failed
                .with_message("the script could not start, or a reload has replaced it while it waited"),
        };
        let outcomes = std::mem::take(&mut *self.lock_outcomes());
        let outcomes = outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(|| not_started.clone()));
        let combined = outcomes.reduce(|first, second| {
            let mut output = [first.output.as_slice(), &second.output].concat();
            let excess = output.drain(..output.len().saturating_sub(MAX_JOB_OUTPUT)).len();
            let is_truncated = first.is_truncated || second.is_truncated || excess > 0;
            JobOutcome { output, is_truncated, ..if first.result == JobResult::Ok { second } else { first } }
        });
        (self.report)(self.key, combined.unwrap_or(JobResult::NoHandler.with_message("")));
    }
}

/// Entry of a [`PendingJob`] in which one handler stores its outcome.
pub(super) struct JobSlot(Arc<PendingJob>, usize);

impl JobSlot {
    pub(super) fn new(job: &Arc<PendingJob>) -> JobSlot {
        let mut outcomes = job.lock_outcomes();
        outcomes.push(None);
        JobSlot(Arc::clone(job), outcomes.len() - 1)
    }

    pub(super) fn set_outcome(self, outcome: JobOutcome) {
        if let Some(place) = self.0.lock_outcomes().get_mut(self.1) {
            *place = Some(outcome);
        }
    }
}

impl fmt::Debug for JobSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JobSlot").field(&self.0.key).finish()
    }
}
