//! Reports this member's state in an election to the voting protocol, to rollouts, and in the election's tag.

use super::{Condition, ElectionConfig, ElectionSchedule, TermPhase};
use crate::election::{Candidacy, CandidacyDetails, IfStalled, Voters};
use crate::model::{Moment, Role, VoterState};
use crate::tasks::floating::{AddressConfig, Segments};
use std::sync::Arc;

impl ElectionSchedule {
    pub(in crate::tasks) fn candidacy(&self) -> Candidacy {
        let Condition { role, readiness } = match self.phase {
            TermPhase::Idle | TermPhase::LateStop => self.condition,
            TermPhase::Starting => Condition { role: Role::Changing, ..self.condition },
            TermPhase::Active => Condition { role: Role::Active, ..self.condition },
            TermPhase::Stopping(reason) | TermPhase::Clearing(reason) => {
                Condition::excluded(Role::Changing, reason)
            }
        };
        let ElectionConfig { name, is_witness, address, .. } = &self.config;
        let expires = self.address.expires.filter(|_| self.address.holds_addresses(address.as_ref()));
        let has_address = address.is_some() || !self.address.has_no_addresses();
        let mut rules = self.rules();
        // Displacing a working leader would interrupt the overdue `stop` script.
        if self.phase == TermPhase::LateStop {
            rules.priority = 0;
        }
        Candidacy {
            name: name.clone(),
            rules,
            is_ending: self.is_removed,
            is_witness: *is_witness,
            address_digest: address.as_deref().map_or(0, AddressConfig::digest),
            address_expires: has_address.then(|| expires.unwrap_or(Moment::ZERO)),
            term_limit: self.term_limit(),
            if_stalled: self.if_stalled(),
            readiness,
            role,
            finished_term: self.finished_term,
            retest_from: self.retest_from,
            details: CandidacyDetails {
                addresses: address.as_ref().map(|it| it.addresses.clone()).unwrap_or_default(),
                check: self.config.check.clone(),
                exclusion: self.exclusion.clone(),
                lapses: Arc::clone(&self.tenure.lapses),
            },
            arp_evidence: self.questions.as_ref().map(Segments::arp_evidence).unwrap_or_default(),
            observations: self.questions.as_ref().map(Segments::observations).unwrap_or_default(),
        }
    }

    fn if_stalled(&self) -> IfStalled {
        let may_act =
            self.has_stop_script() && !matches!(self.phase, TermPhase::Idle | TermPhase::Clearing(_));
        if may_act && self.config.rules.voters != Voters::Pair {
            IfStalled::KeepVotes
        } else {
            IfStalled::GiveUpVotes
        }
    }

    /// Returns this member's state in the election for a rollout's status query, or `None` if the election was removed.
    /// A rollout needs to know whether this member can vote. The role is therefore `starting` or `isolated` until the
    /// member has reached the other voters, even if its tag shows `maintenance` or `failed`.
    pub(in crate::tasks) fn voter_state(&self) -> Option<VoterState> {
        let result = &self.election_result;
        let role = match result.reach.filter(|reach| reach.since == self.retest_from && result.grants_votes) {
            None => Role::Starting,
            Some(reach) if reach.is_isolated && !result.role.claims_leadership() => Role::Isolated,
            Some(_) => result.role,
        };
        (!self.is_removed).then(|| VoterState {
            election: self.config.name.clone(),
            role,
            voters: self.config.rules.voters.count(),
        })
    }

    /// Returns the role to publish in the tag of the election.
    pub(in crate::tasks) fn published_role(&self) -> Role {
        self.election_result.role
    }
}
