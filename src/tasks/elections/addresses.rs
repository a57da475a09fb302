//! Decides in which phases of a term this host holds the floating addresses, and drives the ARP requests that test
//! them.

use super::{ElectionSchedule, TermPhase};
use crate::election::{LapseCause, Readiness, Reason, Voters};
use crate::model::Moment;
use crate::tasks::floating::{
    AddressResult, AddressStep, AddressTask, ArpBudget, ArpResult, ArpTask, Loss, Safeguard, Segments,
};
use crate::telemetry::metrics::ADDRESS_LAPSES;

impl ElectionSchedule {
    /// Returns a task that closes local connections to floating addresses that this host has given up for good. The
    /// connections stay open as long as the addresses may come back, for example after a brief loss or a restart.
    pub(super) fn next_disconnection(&mut self) -> Option<AddressTask> {
        let has_withdrawn = matches!(
            self.condition.readiness,
            Readiness::Excluded(Reason::Excluded | Reason::CheckNotPassing)
        );
        let is_final = match self.phase {
            TermPhase::Idle | TermPhase::LateStop => has_withdrawn || self.election_result.has_other_leader,
            // This member still leads, but a reload may have removed some of its addresses. Close their connections
            // once the member holds exactly the addresses in the new configuration.
            TermPhase::Active => self.address.holds_addresses(self.config.address.as_ref()),
            TermPhase::Starting | TermPhase::Stopping(_) | TermPhase::Clearing(_) => false,
        };
        let config = self.address.removed.take_if(|_| is_final)?;
        Some(AddressTask { election: self.config.name.clone(), config, step: AddressStep::Disconnect })
    }

    pub(super) fn next_address_task(&mut self, budget: &ArpBudget, now: Moment) -> Option<AddressTask> {
        let (config, is_wanted) = match self.phase {
            // Keep the current addresses until the `stop` script has ended, even if they are no longer configured.
            TermPhase::Starting | TermPhase::Active | TermPhase::Stopping(_)
                if self.must_stop() && self.address.expires.is_some() =>
            {
                (self.address.present.clone(), true)
            }
            // A reload has replaced the scripts, and the old `stop` script still has to run. That script may remove the
            // very address that the agent is about to add, so add no addresses until it has run.
            _ if self.old_stop.is_some() => (None, false),
            phase => (self.config.address.clone(), matches!(phase, TermPhase::Starting | TermPhase::Active)),
        };
        self.address.record_run(now);
        let loss = self.explain_expiry(now);
        let safeguard = is_wanted.then(|| self.safeguard());
        let task = self.address.tick(config.as_ref(), safeguard, &self.election_result, budget, now);
        if self.address.expires.is_none() {
            let is_voluntary = match self.phase {
                TermPhase::Starting | TermPhase::Active => false,
                TermPhase::Stopping(reason) | TermPhase::Clearing(reason) => {
                    !matches!(reason, Reason::NoQuorum | Reason::LateVotes | Reason::AnotherLeader)
                }
                TermPhase::Idle | TermPhase::LateStop => true,
            };
            let wanted = self.config.address.as_ref().filter(|_| !is_voluntary);
            self.tenure.record_loss(&self.config.name, wanted, loss);
            if self.election_result.has_other_leader || self.exclusion.is_some() && self.is_excluded() {
                self.tenure.close_loss();
            }
        }
        task
    }

    fn is_excluded(&self) -> bool {
        matches!(self.condition.readiness, Readiness::Excluded(_))
    }

    /// Returns the mechanism that prevents another member from taking the addresses while this host has them.
    fn safeguard(&self) -> Safeguard {
        let is_alone = self.election_result.reach.is_some_and(|reach| reach.is_isolated);
        let is_tested = |it: &Segments| it.is_asked_by_others() || is_alone && it.can_ask();
        if self.config.rules.voters == Voters::Pair && self.questions.as_ref().is_some_and(is_tested) {
            Safeguard::VotesAndArp
        } else {
            Safeguard::Votes
        }
    }

    /// Returns the time and the cause to record if the addresses are lost now, because their lifetime or the term has
    /// ended.
    fn explain_expiry(&self, now: Moment) -> Loss {
        // In a two-host election (`pair`), the leader needs only its own vote, so the network cannot delay its lease
        // renewal. The only possible cause of the loss is that the agent stalled.
        let is_stall = self.address.has_just_stalled(now) || self.config.rules.voters == Voters::Pair;
        let cause = if is_stall { LapseCause::Stall } else { LapseCause::LateVotes };
        Loss { at: self.address.expires.map_or(now, |at| at.min(now)), cause }
    }

    /// Updates and returns the schedule of the ARP requests that test the floating addresses. Even a member that cannot
    /// lead sends these requests, because the leader uses the results of all candidates.
    pub(in crate::tasks) fn update_arp_requests(
        &mut self,
        budget: &ArpBudget,
        now: Moment,
    ) -> Option<&mut Segments> {
        if self.questions.as_ref().map(|questions| &questions.config) != self.config.address.as_ref() {
            self.questions =
                self.config.address.clone().map(|it| Segments::new(self.config.name.clone(), it));
            // Create the counter with the value 0, because Prometheus detects no increase in a counter that first
            // appears as 1.
            ADDRESS_LAPSES.add(&self.config.name.to_lossy(), 0);
        }
        let questions = self.questions.as_mut()?;
        let arp_plan = self.election_result.arp_plan.as_ref().filter(|_| self.address.obstacle.is_none());
        questions.update(arp_plan, self.tenure.held_since(&questions.config), budget, now);
        Some(questions)
    }

    pub(in crate::tasks) fn finish_arp_step(&mut self, task: &ArpTask, result: ArpResult, now: Moment) {
        let Some(questions) = &mut self.questions else { return };
        if questions.finish_step(task, result, now) {
            self.address.restart_announcements(now);
        }
    }

    pub(in crate::tasks) fn finish_address_step(
        &mut self,
        task: &AddressTask,
        result: AddressResult,
        now: Moment,
    ) {
        self.address.record_run(now);
        if let AddressResult::Held { was_missing, .. } = result {
            if was_missing {
                let loss = self.address.explain_missing_address(now);
                self.tenure.record_loss(&task.election, Some(&task.config), loss);
                // When the address disappeared, the kernel also removed the routes that used it as their source. Run
                // `start` again to restore them.
                self.due = now;
            }
            self.tenure.record_hold(&task.election, &task.config, now);
        }
        self.address.finish_step(task, result, now);
        if result == AddressResult::Refused && matches!(task.step, AddressStep::Hold { .. }) {
            self.end_failed_term(Reason::AddressRefused, now);
        }
    }
}
