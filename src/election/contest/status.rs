//! Derives the role of this member in one election, and describes it for operators.

use super::Election;
use crate::election::exchange::{ElectionStatus, Readiness};
use crate::election::reach::{Reach, connectivity_test_interval};
use crate::election::reason::Reason;
use crate::election::step::ContestStage;
use crate::model::{Moment, Role};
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
            Readiness::Ready | Readiness::Penalized => None,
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
            (_, role) => (role, own_reason.unwrap_or(self.reason)),
        };
        (role, Some(reason))
    }

    pub(in crate::election) fn status(&self, lease: Duration, now: Moment) -> ElectionStatus {
        let voters = self.group_size(|_| true);
        let reachable = if self.stage == ContestStage::Standby && self.reach.result == Reach::Majority {
            // Tests are rare, and each one ends as soon as a majority has responded. So count the responses of the last
            // two tests.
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
        }
    }

    /// Logs the role and its reason if they have changed.
    pub(in crate::election) fn log_status(&mut self, lease: Duration, now: Moment) {
        let (role, reason) = self.role_and_reason(now);
        if self.logged != Some((role, reason)) {
            self.logged = Some((role, reason));
            let level = if matches!(reason, Some(Reason::NoQuorum | Reason::NoPartner | Reason::Unreachable))
            {
                log::Level::Warn
            } else {
                log::Level::Info
            };
            log::log!(target: "agent", level, "Election '{}': {}", self.candidacy.name, self.status(lease, now));
        }
    }
}
