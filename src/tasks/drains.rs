//! Checks whose tags `serf run -drain` has set to `drained`. A drain ends when its job has
//! succeeded and the check passes. After a failure, it lasts until a later job succeeds or an operator ends it.

use super::checks::CheckSchedule;
use crate::model::{JobId, Moment, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Reason why a host is out of the tag of a check. It is stored as JSON, beside the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Name of the handlers for which the host was drained.
    pub(super) handler: Text,
    /// Job whose success ends the drain.
    pub(super) job: JobId,
    pub(super) awaits: Awaits,
}

/// Next event that a drain waits for before it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Awaits {
    /// The job has to succeed, including its reboot.
    Job,
    /// An execution of the check has to pass that began after the success of the job.
    Check,
    /// The check has not passed in time. The caller has reported a failure, so only a later job counts.
    Repair,
}

/// Drains by the name of their check.
pub type DrainMap = BTreeMap<Text, Drain>;

/// For each check, the last job that has succeeded while the check was drained, and the time of its success.
#[derive(Debug, Default)]
pub(super) struct Successes(BTreeMap<Text, (JobId, Moment)>);

impl Successes {
    /// Records that a job has succeeded, including its reboot.
    pub(super) fn record(&mut self, drains: &mut DrainMap, job: JobId, now: Moment) {
        for (check, drain) in drains.iter_mut().filter(|(_, it)| it.job == job && it.awaits == Awaits::Job) {
            drain.awaits = Awaits::Check;
            self.0.insert(check.clone(), (job, now));
        }
    }

    /// Returns the time at which a job that has drained this check has succeeded, if that was in this process.
    pub(super) fn time_of(&self, check: &Text, job: JobId) -> Option<Moment> {
        self.0.get(check).filter(|(last, _)| *last == job).map(|(_, at)| *at)
    }

    /// Ends the drains whose checks have passed since their jobs succeeded.
    pub(super) fn end_passing(&self, drains: &mut DrainMap, checks: &mut BTreeMap<Text, CheckSchedule>) {
        drains.retain(|name, drain| {
            let since = self.time_of(name, drain.job).unwrap_or(Moment::ZERO);
            let check = checks.get_mut(name).filter(|_| drain.awaits == Awaits::Check);
            let has_passed = check.is_some_and(|check| check.poll_result_since(since) == Some(Ok(())));
            if has_passed {
                log::info!(target: "agent", "Check '{name}' passes, and is no longer drained");
            }
            !has_passed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_drains_keep_their_released_form() {
        for (awaits, stored) in [
            (Awaits::Job, r#"{"web":{"handler":"deploy","job":4,"awaits":"job"}}"#),
            (Awaits::Check, r#"{"web":{"handler":"deploy","job":4,"awaits":"check"}}"#),
            (Awaits::Repair, r#"{"web":{"handler":"deploy","job":4,"awaits":"repair"}}"#),
        ] {
            let drain = Drain { handler: "deploy".into(), job: JobId(4), awaits };
            let drains = DrainMap::from([("web".into(), drain)]);
            assert_eq!(serde_json::to_string(&drains).unwrap(), stored);
            assert_eq!(serde_json::from_str::<DrainMap>(stored).unwrap(), drains);
        }
    }
}
