//! Checks whose tags `serf run -drain` has set to [`DRAINED`](crate::model::DRAINED). A drain ends when its job has
//! succeeded and the check passes. After a failure, it lasts until a later job succeeds or an operator ends it.

use super::checks::CheckSchedule;
use crate::model::{JobId, Moment, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Reason why a host is out of the tag of a check. It is stored as JSON, beside the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Name of the handlers that have run last.
    pub(super) handler: Text,
    /// Job whose success ends the drain.
    pub(super) job: JobId,
    /// Whether the job has succeeded, so that the drain only waits for the check.
    pub(super) has_succeeded: bool,
    /// Time of that success. Runs of the check that began earlier do not count.
    #[serde(skip)]
    pub(super) succeeded_at: Moment,
}

impl Drain {
    pub(super) fn new(handler: Text, job: JobId) -> Drain {
        Drain { handler, job, has_succeeded: false, succeeded_at: Moment::ZERO }
    }
}

/// Drains by the name of their check.
pub type DrainMap = BTreeMap<Text, Drain>;

/// Records that a job has succeeded, including its reboot.
pub(super) fn record_success(drains: &mut DrainMap, job: JobId, now: Moment) {
    for drain in drains.values_mut().filter(|drain| drain.job == job && !drain.has_succeeded) {
        (drain.has_succeeded, drain.succeeded_at) = (true, now);
    }
}

/// Ends the drains whose checks have passed since their jobs succeeded.
pub(super) fn end_passing(drains: &mut DrainMap, checks: &mut BTreeMap<Text, CheckSchedule>) {
    drains.retain(|name, drain| {
        let check = checks.get_mut(name).filter(|_| drain.has_succeeded);
        let has_passed =
            check.is_some_and(|check| check.poll_result_since(drain.succeeded_at) == Some(Ok(())));
        if has_passed {
            log::info!(target: "agent", "Check '{name}' passes, and is no longer drained");
        }
        !has_passed
    });
}
