//! Jobs of `serf run -check`, which wait until a new run of a check has passed.

use super::checks::CheckSchedule;
use crate::model::{JobOutcome, JobResult, Moment, QueryKey, Text};

#[derive(Debug)]
pub(super) struct CheckJob {
    pub(super) key: QueryKey,
    pub(super) check: Text,
    /// Start of the job. Runs of the check that began earlier do not count.
    pub(super) since: Moment,
    pub(super) deadline: Moment,
}

impl CheckJob {
    /// Returns the outcome if the job has ended. Otherwise schedules a run of the health check. `check` may be `None`,
    /// because an agent that has just started may not have configured its checks yet.
    pub(super) fn poll_outcome(&self, check: Option<&mut CheckSchedule>, now: Moment) -> Option<JobOutcome> {
        let name = &self.check;
        Some(match check.and_then(|check| check.poll_result_since(self.since)) {
            Some(Ok(())) => JobResult::Ok.with_message(""),
            _ if now < self.deadline => return None,
            Some(Err(why)) => JobResult::Failed.with_message(format!("check '{name}' does not pass: {why}")),
            None => JobResult::Timeout.with_message(format!("check '{name}' has no result")),
        })
    }
}
