//! Derives the role of this member in one election, and describes it for operators.

use super::Election;
use crate::election::change::Cause;
use crate::election::exchange::{ElectionStatus, Readiness};
use crate::election::history::Sighting;
use crate::election::reach::{Reach, connectivity_test_interval};
use crate::election::reason::Reason;
use crate::election::step::{ContestStage, StepContext};
use crate::model::{Moment, Role};
use std::sync::Arc;
use std::time::Duration;

impl Election {
    /// Returns the role of this member, and the reason why it is not the leader.
    pub(super) fn role_and_reason(&self, now: Moment) -> (Role, Option<Reason>) {
        if self.is_active(now) {
            return (Role::Active, None);
        }
        let own_reason = match self.candidacy.readiness {
            Readiness::Excluded(reason) => Some(reason),
            Readiness::LastResort => Some(Reason::CheckNotPassing),
            Readiness::Ready | Readiness::Penalized(_) => None,
        };
        let (role, reason) = match (self.stage, self.candidacy.role) {
            (ContestStage::Resigning(reason), _) => (Role::Changing, reason),
            (ContestStage::Leader, _) if now >= self.term_end() => (Role::Changing, Reason::NoQuorum),
            (ContestStage::Claiming(_) | ContestStage::Leader, _) => {
                (Role::Changing, own_reason.unwrap_or(Reason::TakesOver))
            }
            (_, Role::Active) => (Role::Changing, Reason::NoQuorum),
            (_, Role::Standby | Role::Witness) if !self.can_vote => (Role::Starting, Reason::CannotVoteYet),
            (_, Role::Standby | Role::Witness)
                if self.reason == Reason::NoQuorum || self.reach.result == Reach::Minority =>
            {
                (Role::Isolated, if self.is_pair() { Reason::NoPartner } else { Reason::NoQuorum })
            }
            (_, Role::Standby | Role::Witness) if self.reach.result == Reach::Untested => {
                (Role::Starting, Reason::WaitsForVotes)
            }
            (_, Role::Failed) if let Readiness::Penalized(reason) = self.candidacy.readiness => {
                (Role::Failed, reason)
            }
            (_, Role::Failed) => (Role::Failed, own_reason.unwrap_or(Reason::FailedEarlier)),
            (_, role) => (role, own_reason.unwrap_or(self.reason)),
        };
        (role, Some(reason))
    }

    pub(in crate::election) fn status(&self, lease: Duration, now: Moment) -> ElectionStatus {
        let voters = self.group_size(|_| true);
        let reachable = if self.stage == ContestStage::Standby && self.reach.result == Reach::Majority {
            // A standby tests its connectivity rarely, and each test ends as soon as a majority has responded. One test
            // can therefore miss reachable voters, so count the responses to the last two tests.
            self.num_responding(connectivity_test_interval(lease, voters) * 2 + lease, now)
                .min(self.group.num_alive())
        } else {
            self.num_responding(lease, now)
        };
        let (role, reason) = self.role_and_reason(now);
        ElectionStatus {
            name: self.candidacy.name.clone(),
            role,
            reason,
            reachable,
            voters,
            configured_voters: self.candidacy.rules.voters,
            leader: self.leader(now).cloned(),
            confirmed: self.confirmed,
            warnings: self.warnings.clone(),
            has_intruder: self.address_health.intruder().is_some(),
            lapses: Arc::clone(&self.candidacy.details.lapses),
        }
    }

    /// Records the election's current state in the history of leader changes. Called after each step.
    pub(in crate::election) fn update_history(&mut self, ctx: &StepContext<'_>) {
        let leads = self.is_active(ctx.now);
        let exclusion = &self.candidacy.details.exclusion;
        let reason = match (self.stage, self.candidacy.readiness) {
            (ContestStage::Resigning(reason), _) => reason,
            // If the script thread is blocked, this member lets its votes expire. Report the blocked thread as the
            // cause, rather than the lost quorum.
            (_, Readiness::Excluded(Reason::Stalled)) => Reason::Stalled,
            _ if ctx.now >= self.term_end() => Reason::NoQuorum,
            (_, Readiness::Excluded(reason)) => reason,
            _ => Reason::Excluded,
        };
        let cause = match (reason, exclusion) {
            (Reason::Excluded | Reason::CheckNotPassing, Some(cause)) => cause.clone(),
            // A shutdown or a config reload has removed the election. The script thread normally reports which of the
            // two it was. An election without an address or a script is removed at once, before that report can arrive.
            (Reason::Excluded, None) if self.is_removed => Cause::Withdrawn,
            _ => Cause::Other(reason),
        };
        let has_won =
            self.stage == ContestStage::Leader && !matches!(self.candidacy.readiness, Readiness::Excluded(_));
        let other = self.leader.as_ref().filter(|(_, until)| !has_won && !ctx.check_due_or_schedule(*until));
        let sighting = Sighting {
            leader: if leads { Some(ctx.members.local_name()) } else { other.map(|(name, _)| name) }.cloned(),
            is_taking_over: has_won && !leads,
            own_end: (ctx.now.min(self.term_end()), cause),
            is_isolated: !self.is_pair() && self.reach.result == Reach::Minority,
        };
        self.history.update(sighting, &self.candidacy, ctx);
    }

    /// Logs the role and its reason if they have changed.
    pub(in crate::election) fn log_status(&mut self, lease: Duration, now: Moment) {
        let (role, reason) = self.role_and_reason(now);
        if self.logged != Some((role, reason)) {
            self.logged = Some((role, reason));
            let level = if matches!(
                reason,
                Some(Reason::NoQuorum | Reason::NoPartner | Reason::Unreachable | Reason::Stalled)
            ) {
                log::Level::Warn
            } else {
                log::Level::Info
            };
            log::log!(target: "agent", level, "Election '{}': {}", self.candidacy.name, self.status(lease, now));
        }
    }
}
