//! Decides whether this member may lead, and in which order among the candidates.

use super::{Condition, ElectionSchedule, IfCheckFails, RETRY_DELAY, RequiredCheck, TermPhase};
use crate::election::{Readiness, Reason};
use crate::model::{Moment, Role};

impl ElectionSchedule {
    pub(super) fn current_condition(
        &self,
        check: RequiredCheck,
        in_maintenance: bool,
        now: Moment,
    ) -> Condition {
        let is_excluded_by_check = check == RequiredCheck::OutOfService
            || check == RequiredCheck::Failing && self.config.if_check_fails == IfCheckFails::Withdraw;
        match (check, self.address.obstacle, self.failure) {
            _ if in_maintenance => Condition::excluded(Role::Maintenance, Reason::Excluded),
            _ if self.config.is_witness || self.is_removed => {
                Condition::excluded(Role::Witness, Reason::Excluded)
            }
            (_, Some(obstacle), _) => Condition::excluded(Role::Failed, Reason::Address(obstacle)),
            _ if self.election_result.is_unreachable => {
                Condition::excluded(Role::Failed, Reason::Unreachable)
            }
            _ if is_excluded_by_check => Condition::excluded(Role::Failed, Reason::CheckNotPassing),
            // Wait for the first result of the health check only if this member is not the leader. That way, a reload
            // that adds a check does not make the leader step down.
            (RequiredCheck::NoResultYet, ..) if self.phase == TermPhase::Idle => {
                Condition::excluded(Role::Standby, Reason::WaitsForCheck)
            }
            (.., Some((at, reason))) if now < at + RETRY_DELAY => Condition::excluded(Role::Failed, reason),
            (RequiredCheck::Failing, ..) => {
                Condition { role: Role::Failed, readiness: Readiness::LastResort }
            }
            (.., Some(_)) => Condition { role: Role::Failed, readiness: Readiness::Penalized },
            (.., None) => Condition { role: Role::Standby, readiness: Readiness::Ready },
        }
    }
}
