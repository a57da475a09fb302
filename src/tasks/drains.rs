//! Tracks the *drains* of this host. `serf run -drain` takes the host out of service by setting the tag of a health
//! check to `drained`. The drain ends when its job has succeeded and the check passes. If the job fails, the host stays
//! drained until a later job succeeds or an operator ends the drain.

mod delay;

use crate::model::{JobId, Moment, NodeName, Text};
pub(super) use delay::{DrainDelay, MAX_EXTRA_DELAY};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Record that `serf run -drain` has taken this host out of service, by setting the tag of a check to `drained`. It is
/// stored as JSON beside the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Name of the handlers for which the host was drained.
    handler: Text,
    /// Job whose success ends the drain.
    job: JobId,
    awaits: Awaits,
    /// Timeout for the health check to pass, as requested by the member that started the job. After a restart of this
    /// agent, the timeout starts over, or is replaced if that member repeats its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    check_time: Option<Duration>,
}

/// Condition that has to be met next before a drain can end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Awaits {
    /// The job has to succeed, including its reboot.
    Job,
    /// The job has succeeded. The check now has to pass as often as its setting `successes` requires.
    Check,
    /// The health check has not passed in time, so the job was reported as failed. The host stays out of service until
    /// a later job succeeds or an operator ends the drain.
    Repair,
}

/// Drains by the name of their check.
pub type DrainMap = BTreeMap<Text, Drain>;

/// Drains of earlier jobs that a new job has taken over. They are kept so that they can be restored if the new job's
/// script cannot start.
#[derive(Debug)]
pub(super) struct ReplacedDrains(DrainMap);

/// Request of a job to drain a check before its script starts.
#[derive(Debug)]
pub(super) struct DrainRequest {
    pub(super) job: JobId,
    pub(super) handler: Text,
    pub(super) check: Text,
    /// Time between the announcement of the drain and the start of the script.
    pub(super) time: Duration,
    /// Time that the job can spare for members whose handlers are slow with the drain.
    pub(super) spare_time: Duration,
    /// Time that the job can spare for the `stop` script of an election on this host.
    pub(super) handover_time: Duration,
}

/// Progress of the drain of a job whose script has not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DrainProgress {
    NotBegun,
    /// The agent has not stored and announced the drain yet. The drain has no effect, and the delay before the script
    /// has not begun.
    Unpublished,
    /// The script may start at this time.
    Until(Moment),
    /// A reload has removed the check, and with it the drain.
    CheckRemoved,
}

/// Drain for a job whose script has not started yet. The drain is undone if the job is withdrawn.
#[derive(Debug)]
struct Preparation {
    request: DrainRequest,
    /// Delay before the script. `None` until the drain has been published.
    delay: Option<DrainDelay>,
    /// Drain of an earlier job, which applies again if this job is withdrawn.
    previous: Option<Drain>,
}

/// Latest successful job for which a check was drained, and the time of its success.
#[derive(Clone, Copy, Debug)]
struct Success {
    job: JobId,
    at: Moment,
}

/// All drains of this host.
///
/// While a job is waiting or running, its drain must not end or be taken over by another job, because the host would
/// receive traffic while the script runs. Methods that can end or reassign a drain therefore take the ids of the
/// waiting and running jobs in the parameter `unfinished`.
#[derive(Debug, Default)]
pub(super) struct Drains {
    /// Current drains. The agent announces them as tags, and stores them for the next agent process.
    current: DrainMap,
    preparations: Vec<Preparation>,
    /// Latest successful job for each drained check, by check name. After the job, its caller asks this member to wait
    /// for the check. That request may arrive when the drain has already ended, so entries outlive their drains.
    successes: BTreeMap<Text, Success>,
    /// Jobs that drained this host before the agent restarted. A job is removed from the list when the member that
    /// started it asks the restarted agent to wait for the health check.
    inherited: Vec<JobId>,
    /// Time of the first call of `fail_inherited_checks`. The check timeouts of the `inherited` jobs count from this
    /// time.
    resumed_at: Option<Moment>,
}

impl Drains {
    /// Takes over the drains that an earlier agent has stored.
    pub(super) fn recover(&mut self, stored: DrainMap) {
        self.inherited = stored.values().map(|drain| drain.job).collect();
        self.current = stored;
    }

    pub(super) fn current(&self) -> &DrainMap {
        &self.current
    }

    /// Returns whether a check is drained, which takes the host out of service. A new drain takes effect only after it
    /// has been written to disk. If the write fails, the job is refused, and the host stays in service throughout.
    pub(super) fn is_in_effect(&self, check: &Text) -> bool {
        let is_new =
            |it: &Preparation| it.request.check == *check && it.delay.is_none() && it.previous.is_none();
        self.current.contains_key(check) && !self.preparations.iter().any(is_new)
    }

    /// Returns the jobs whose drains are in effect.
    pub(super) fn jobs_in_effect(&self) -> Vec<JobId> {
        self.current
            .iter()
            .filter(|(check, _)| self.is_in_effect(check))
            .map(|(_, drain)| drain.job)
            .collect()
    }

    /// Returns whether a check is drained for one of the unfinished jobs.
    pub(super) fn is_drained_by_unfinished_job(&self, check: &Text, unfinished: &[JobId]) -> bool {
        self.current.get(check).is_some_and(|drain| unfinished.contains(&drain.job))
    }

    pub(super) fn progress(&self, job: JobId) -> DrainProgress {
        let Some(preparation) = self.preparations.iter().find(|it| it.request.job == job) else {
            return DrainProgress::NotBegun;
        };
        if !self.current.contains_key(&preparation.request.check) {
            return DrainProgress::CheckRemoved;
        }
        preparation.delay.as_ref().map_or(DrainProgress::Unpublished, |it| DrainProgress::Until(it.end()))
    }

    /// Returns the time at which `job` succeeded, if the job has drained `check` and has succeeded in the current
    /// process.
    pub(super) fn time_of_success(&self, check: &Text, job: JobId) -> Option<Moment> {
        self.successes.get(check).filter(|success| success.job == job).map(|success| success.at)
    }

    /// Begins to drain a check for a job. The check must not be drained for another unfinished job.
    pub(super) fn begin(&mut self, request: DrainRequest) {
        log::info!(target: "agent", "Check '{}' is drained for the run of '{:.128}'", request.check, request.handler);
        let drain = Drain {
            handler: request.handler.clone(),
            job: request.job,
            awaits: Awaits::Job,
            check_time: None,
        };
        let previous = self.current.insert(request.check.clone(), drain);
        self.preparations.push(Preparation { request, delay: None, previous });
    }

    /// Starts the drain delay, which precedes the script, for each new drain in `published`. These are the drains that
    /// the agent has stored and announced.
    pub(super) fn confirm_published(&mut self, published: &DrainMap, now: Moment) {
        for Preparation { request, delay, .. } in &mut self.preparations {
            if delay.is_none() && published.values().any(|drain| drain.job == request.job) {
                *delay =
                    Some(DrainDelay::begin(request.time, request.spare_time, request.handover_time, now));
            }
        }
    }

    /// Returns the delay of a job whose drain is published, and whose script has not started.
    pub(super) fn delay(&self, job: JobId) -> Option<&DrainDelay> {
        self.preparations.iter().find(|it| it.request.job == job)?.delay.as_ref()
    }

    pub(super) fn delay_mut(&mut self, job: JobId) -> Option<&mut DrainDelay> {
        self.preparations.iter_mut().find(|it| it.request.job == job)?.delay.as_mut()
    }

    /// Records that the handlers of `sender` are still busy with a drain of this host.
    pub(super) fn record_notice(&mut self, sender: &NodeName, now: Moment) {
        for delay in self.preparations.iter_mut().filter_map(|it| it.delay.as_mut()) {
            delay.record_notice(sender, now);
        }
    }

    /// Returns whether `drains` contains a drain of this job that has not been published yet.
    pub(super) fn has_unpublished_drain(&self, drains: &DrainMap, job: JobId) -> bool {
        self.progress(job) == DrainProgress::Unpublished && drains.values().any(|drain| drain.job == job)
    }

    /// Undoes [`Drains::begin`] for a job whose script will not start.
    pub(super) fn withdraw(&mut self, job: JobId) {
        let Some(Preparation { request, previous, .. }) = self.take_preparation(job) else { return };
        // Restore the previous drain, unless a reload has removed the check in the meantime.
        if self.current.remove(&request.check).is_some()
            && let Some(previous) = previous
        {
            self.current.insert(request.check, previous);
        }
    }

    /// Records that a job's script starts. A failed run may have left the host out of service (drained) for the same
    /// handler or check. This job takes over such drains, so that a successful rollback returns the host to service.
    /// Returns the previous state of those drains.
    pub(super) fn record_script_start(
        &mut self,
        job: JobId,
        handler: &Text,
        check: Option<&Text>,
        unfinished: &[JobId],
    ) -> ReplacedDrains {
        let mut replaced = DrainMap::new();
        if let Some(Preparation { request, previous: Some(previous), .. }) = self.take_preparation(job) {
            replaced.insert(request.check, previous);
        }
        for (name, drain) in &mut self.current {
            let is_related = drain.handler == *handler || check == Some(name);
            if is_related && drain.job != job && !unfinished.contains(&drain.job) {
                replaced.insert(name.clone(), drain.clone());
                drain.job = job;
                drain.awaits = Awaits::Job;
                drain.check_time = None;
            }
        }
        ReplacedDrains(replaced)
    }

    /// Undoes [`Drains::begin`] and [`Drains::record_script_start`] for a job whose script could not start.
    pub(super) fn undo_after_failed_start(&mut self, job: JobId, ReplacedDrains(replaced): &ReplacedDrains) {
        self.current.retain(|check, drain| {
            if drain.job == job
                && let Some(earlier) = replaced.get(check)
            {
                drain.clone_from(earlier);
            }
            drain.job != job
        });
    }

    /// Records that a job has succeeded, including its reboot. Its drains then wait for their checks.
    pub(super) fn record_success(&mut self, job: JobId, now: Moment) {
        for (check, drain) in &mut self.current {
            if drain.job == job && drain.awaits == Awaits::Job {
                drain.awaits = Awaits::Check;
                self.successes.insert(check.clone(), Success { job, at: now });
            }
        }
    }

    /// Records the timeout within which the check has to pass, as requested by the caller of `job`.
    pub(super) fn set_check_timeout(&mut self, job: JobId, time: Duration) {
        self.inherited.retain(|inherited| *inherited != job);
        for drain in self.current.values_mut().filter(|drain| drain.job == job) {
            drain.check_time = Some(time);
        }
    }

    /// Enforces the health check timeout for drains that date from before the agent restarted. When the timeout
    /// expires, the job's caller has reported a failure. The host therefore stays out of service even if the check
    /// passes later.
    pub(super) fn fail_inherited_checks(&mut self, now: Moment) {
        let waited = now.since(*self.resumed_at.get_or_insert(now));
        for drain in self.current.values_mut().filter(|drain| self.inherited.contains(&drain.job)) {
            if drain.check_time.take_if(|time| waited >= *time).is_some() {
                drain.awaits = Awaits::Repair;
            }
        }
    }

    /// Records that the check did not pass in time after `job`. The host stays drained even if the check passes later.
    pub(super) fn record_check_timeout(&mut self, job: JobId) {
        for drain in self.current.values_mut().filter(|drain| drain.job == job) {
            drain.awaits = Awaits::Repair;
            drain.check_time = None;
        }
    }

    /// Ends each drain whose check has passed since its job succeeded. `has_passed_since(check, time)` has to return
    /// whether the check passes, considering only executions that started at or after `time`.
    pub(super) fn end_drains_of_passing_checks(
        &mut self,
        mut has_passed_since: impl FnMut(&Text, Moment) -> bool,
    ) {
        let mut passing = Vec::new();
        for (check, drain) in self.current.iter().filter(|(_, drain)| drain.awaits == Awaits::Check) {
            // If the job succeeded before the agent restarted, accept any execution of the check since the restart.
            let since = self.time_of_success(check, drain.job).unwrap_or(Moment::ZERO);
            if has_passed_since(check, since) {
                passing.push(check.clone());
            }
        }
        for check in passing {
            self.current.remove(&check);
            log::info!(target: "agent", "Check '{check}' passes, and is no longer drained");
        }
    }

    /// Ends a drain whose tag an operator has deleted, unless its job is unfinished.
    pub(super) fn end_for_operator(&mut self, check: &Text, unfinished: &[JobId]) {
        if !self.is_drained_by_unfinished_job(check, unfinished) && self.current.remove(check).is_some() {
            log::info!(target: "agent", "Check '{check}' is no longer drained, because its tag was deleted");
        }
    }

    /// Ends the drains of the checks that a reload has removed.
    pub(super) fn retain_checks(&mut self, is_configured: impl Fn(&Text) -> bool) {
        self.current.retain(|check, _| is_configured(check));
    }

    fn take_preparation(&mut self, job: JobId) -> Option<Preparation> {
        let at = self.preparations.iter().position(|it| it.request.job == job)?;
        Some(self.preparations.remove(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::S;

    const FIRST: JobId = JobId(4);
    const SECOND: JobId = JobId(8);

    fn at(second: u64) -> Moment {
        Moment::ZERO + S(second)
    }

    fn web() -> Text {
        "web".into()
    }

    /// Returns a request to drain the check `web` for five seconds, for a job of the handler `deploy`.
    fn request(job: JobId) -> DrainRequest {
        DrainRequest {
            job,
            handler: "deploy".into(),
            check: web(),
            time: S(5),
            spare_time: S(60),
            handover_time: S(60),
        }
    }

    /// Returns the drains after the job `FIRST` has drained `web`, and has started its script.
    fn after_start() -> Drains {
        let mut drains = Drains::default();
        drains.begin(request(FIRST));
        drains.record_script_start(FIRST, &"deploy".into(), Some(&web()), &[]);
        drains
    }

    /// Returns the job to which the drain of `web` belongs, and what the drain waits for.
    fn state(drains: &Drains) -> Option<(JobId, Awaits)> {
        drains.current().get(&web()).map(|drain| (drain.job, drain.awaits))
    }

    /// Simulates that all checks have passed, in executions that started at `began`.
    fn pass_check(drains: &mut Drains, began: Moment) {
        drains.end_drains_of_passing_checks(|_, since| began >= since);
    }

    #[test]
    fn time_of_a_drain_counts_from_its_first_publication() {
        let mut drains = after_start();
        let outdated = drains.current().clone();
        assert_eq!(drains.progress(SECOND), DrainProgress::NotBegun);
        drains.begin(request(SECOND));
        drains.confirm_published(&outdated, at(1));
        assert_eq!(drains.progress(SECOND), DrainProgress::Unpublished);
        let published = drains.current().clone();
        drains.confirm_published(&published, at(2));
        drains.confirm_published(&published, at(3));
        assert_eq!(drains.progress(SECOND), DrainProgress::Until(at(7)));
    }

    #[test]
    fn withdrawal_puts_the_host_back_as_it_was() {
        let mut drains = Drains::default();
        drains.begin(request(FIRST));
        drains.withdraw(SECOND);
        assert_eq!(state(&drains), Some((FIRST, Awaits::Job)));
        drains.withdraw(FIRST);
        assert_eq!(state(&drains), None);
        assert_eq!(drains.progress(FIRST), DrainProgress::NotBegun);

        let mut drains = after_start();
        drains.record_check_timeout(FIRST);
        drains.begin(request(SECOND));
        assert_eq!(state(&drains), Some((SECOND, Awaits::Job)));
        drains.withdraw(SECOND);
        assert_eq!(state(&drains), Some((FIRST, Awaits::Repair)));
    }

    #[test]
    fn drain_cannot_be_withdrawn_after_its_script_has_started() {
        let mut drains = after_start();
        drains.withdraw(FIRST);
        assert_eq!(state(&drains), Some((FIRST, Awaits::Job)));
    }

    #[test]
    fn script_that_could_not_start_puts_the_host_back_as_it_was() {
        let mut drains = Drains::default();
        drains.begin(request(FIRST));
        let replaced = drains.record_script_start(FIRST, &"deploy".into(), Some(&web()), &[]);
        drains.undo_after_failed_start(FIRST, &replaced);
        assert_eq!(state(&drains), None);

        for has_own_drain in [false, true] {
            let mut drains = after_start();
            drains.record_check_timeout(FIRST);
            if has_own_drain {
                drains.begin(request(SECOND));
            }
            let replaced = drains.record_script_start(SECOND, &"deploy".into(), Some(&web()), &[]);
            assert!(drains.is_in_effect(&web()));
            drains.undo_after_failed_start(SECOND, &replaced);
            assert_eq!(state(&drains), Some((FIRST, Awaits::Repair)));
        }
    }

    #[test]
    fn removed_check_has_no_drain_even_after_a_withdrawal() {
        let mut drains = after_start();
        drains.begin(request(SECOND));
        drains.retain_checks(|check| *check == "db");
        assert_eq!(drains.progress(SECOND), DrainProgress::CheckRemoved);
        drains.withdraw(SECOND);
        assert_eq!(state(&drains), None);
    }

    #[test]
    fn drain_ends_only_if_its_check_passes_after_the_success_of_its_job() {
        let mut drains = after_start();
        drains.record_success(SECOND, at(1));
        pass_check(&mut drains, at(2));
        assert_eq!(state(&drains), Some((FIRST, Awaits::Job)));
        drains.record_success(FIRST, at(10));
        drains.record_success(FIRST, at(20));
        pass_check(&mut drains, at(9));
        assert_eq!(state(&drains), Some((FIRST, Awaits::Check)));
        pass_check(&mut drains, at(10));
        assert_eq!(state(&drains), None);
        assert_eq!(drains.time_of_success(&web(), FIRST), Some(at(10)));
        assert_eq!(drains.time_of_success(&web(), SECOND), None);
    }

    #[test]
    fn after_a_restart_the_first_passing_execution_ends_the_drain_of_a_successful_job() {
        let mut earlier = after_start();
        earlier.record_success(FIRST, at(10));
        let mut drains = Drains::default();
        drains.recover(earlier.current().clone());
        assert_eq!(state(&drains), Some((FIRST, Awaits::Check)));
        pass_check(&mut drains, at(0));
        assert_eq!(state(&drains), None);
    }

    #[test]
    fn time_for_the_check_is_limited_across_a_restart_unless_the_caller_asks_again() {
        let mut earlier = after_start();
        earlier.record_success(FIRST, at(10));
        earlier.set_check_timeout(FIRST, Duration::from_secs(5));
        for (is_asked_again, expected) in [(false, Awaits::Repair), (true, Awaits::Check)] {
            let mut drains = Drains::default();
            drains.recover(serde_json::from_str(&serde_json::to_string(earlier.current()).unwrap()).unwrap());
            drains.fail_inherited_checks(at(20));
            drains.fail_inherited_checks(at(24));
            assert_eq!(state(&drains), Some((FIRST, Awaits::Check)));
            if is_asked_again {
                drains.set_check_timeout(FIRST, Duration::from_secs(3));
            }
            drains.fail_inherited_checks(at(25));
            assert_eq!(state(&drains), Some((FIRST, expected)));
        }
    }

    #[test]
    fn after_a_failure_only_a_later_job_ends_the_drain() {
        let mut drains = after_start();
        drains.record_success(FIRST, at(1));
        drains.record_check_timeout(FIRST);
        drains.record_success(FIRST, at(2));
        pass_check(&mut drains, at(3));
        assert_eq!(state(&drains), Some((FIRST, Awaits::Repair)));
        drains.record_script_start(SECOND, &"deploy".into(), None, &[]);
        drains.record_check_timeout(FIRST);
        drains.record_success(SECOND, at(4));
        pass_check(&mut drains, at(5));
        assert_eq!(state(&drains), None);
    }

    #[test]
    fn job_adopts_the_drains_of_finished_jobs_with_its_handler_or_its_check() {
        for (handler, check, unfinished, owner) in [
            ("deploy", None, &[][..], SECOND),
            ("repair", Some("web"), &[], SECOND),
            ("repair", Some("db"), &[], FIRST),
            ("repair", None, &[], FIRST),
            ("deploy", Some("web"), &[FIRST], FIRST),
        ] {
            let mut drains = after_start();
            drains.record_script_start(SECOND, &handler.into(), check.map(Text::from).as_ref(), unfinished);
            assert_eq!(state(&drains), Some((owner, Awaits::Job)), "{handler}, {check:?}, {unfinished:?}");
        }
    }

    #[test]
    fn operator_cannot_end_the_drain_of_an_unfinished_job() {
        let mut drains = after_start();
        drains.end_for_operator(&web(), &[FIRST]);
        assert_eq!(state(&drains), Some((FIRST, Awaits::Job)));
        drains.end_for_operator(&web(), &[SECOND]);
        assert_eq!(state(&drains), None);
    }

    #[test]
    fn stored_drains_keep_their_released_form() {
        for (awaits, stored) in [
            (Awaits::Job, r#"{"web":{"handler":"deploy","job":4,"awaits":"job"}}"#),
            (Awaits::Check, r#"{"web":{"handler":"deploy","job":4,"awaits":"check"}}"#),
            (Awaits::Repair, r#"{"web":{"handler":"deploy","job":4,"awaits":"repair"}}"#),
        ] {
            let drain = Drain { handler: "deploy".into(), job: JobId(4), awaits, check_time: None };
            let drains = DrainMap::from([("web".into(), drain)]);
            assert_eq!(serde_json::to_string(&drains).unwrap(), stored);
            assert_eq!(serde_json::from_str::<DrainMap>(stored).unwrap(), drains);
        }
    }
}
