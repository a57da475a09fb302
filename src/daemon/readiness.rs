//! Decides whether the agent is ready, for `/readyz` and `serf ready`. During a rolling restart, an orchestrator waits
//! for readiness before it restarts the next agent.
//!
//! Readiness requires neither a quorum nor a leader. Requiring them would deadlock a new cluster, because the
//! orchestrator starts the second agent only after the first is ready.
//!
//! An agent also stays ready when all other members disappear, as they may during a broken update. Kubernetes replaces
//! unready pods immediately, and would then replace the last working agent too.

use crate::agent::Handle;
use crate::election::ElectionResult;
use crate::membership::{LocalStatus, Members};
use crate::model::{Lock, Moment, NodeName, ResultTag, Role, Text};
use crate::runs::TAG_WITNESS_DELAY;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Part of the daemon's state that readiness depends on. The main thread publishes it.
#[derive(Clone)]
pub(super) enum Stage {
    /// The agent is starting its threads, or is still performing the initial join (`-join`).
    Starting,
    Serving {
        /// Names of the configured elections. The readiness check needs this list, because a newly configured election
        /// takes a moment to appear in the shared election state.
        elections: Vec<Text>,
    },
    Stopping,
}

/// Reason why the agent is not ready.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotReady {
    #[error("This agent has not finished its start")]
    Starting,
    #[error("This agent is leaving the cluster, or stopping")]
    Stopping,
    #[error("This agent knows no other live member, and is still looking for its cluster")]
    Alone,
    #[error("No other member has reached this agent yet. If this lasts, check that UDP gets through to {0}")]
    Unreached(SocketAddr),
    #[error("The member '{0}' has the same address as this agent")]
    AddressTaken(NodeName),
    #[error("Another agent claims the name of this agent, and the members have not voted on it yet")]
    NameContested,
    #[error("This agent does not vote in the election '{0}' yet")]
    NoVote(Text),
}

/// A condition that causes a warning but does not make the agent unready. For example, having no live peers is a fault
/// during a rolling restart, but is normal while a whole cluster starts. The agent cannot tell which of the two is
/// happening.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReadinessWarning {
    #[error("This agent lists all other members as failed")]
    AllOthersFailed,
    #[error("This agent is isolated in the election '{0}': it reaches no majority of the voters")]
    Isolated(Text),
}

/// Handle that lets any thread check whether the agent is ready.
#[derive(Clone)]
pub(crate) struct ReadinessCheck {
    handle: Handle,
    stage: Arc<Lock<Stage>>,
}

impl ReadinessCheck {
    pub(super) fn new(handle: Handle) -> ReadinessCheck {
        ReadinessCheck { handle, stage: Arc::new(Lock::new(Stage::Starting)) }
    }

    pub(super) fn set_stage(&self, stage: Stage) {
        *self.stage.lock() = stage;
    }

    pub(super) fn check(&self) -> Result<Option<ReadinessWarning>, NotReady> {
        let stage = self.stage.lock().clone();
        let results = self.handle.elections().lock().election_results();
        let facts = Facts {
            stage: &stage,
            members: &self.handle.members(),
            expects_members: self.handle.expects_members(),
            has_been_reached: self.handle.gauges().has_been_reached.load(Relaxed),
            is_name_contested: self.handle.gauges().is_name_contested.load(Relaxed),
            results: &results,
            now: self.handle.now(),
        };
        facts.check_ready().map(|()| facts.find_warning())
    }
}

struct Facts<'a> {
    stage: &'a Stage,
    members: &'a Members,
    expects_members: bool,
    has_been_reached: bool,
    is_name_contested: bool,
    results: &'a [ElectionResult],
    now: Moment,
}

impl Facts<'_> {
    fn check_ready(&self) -> Result<(), NotReady> {
        let elections = match self.stage {
            Stage::Starting => return Err(NotReady::Starting),
            Stage::Stopping => return Err(NotReady::Stopping),
            Stage::Serving { elections } => elections,
        };
        if self.members.local_status() != LocalStatus::Alive {
            return Err(NotReady::Stopping);
        }
        // A restarted agent is not ready while it is still reconnecting to the members listed in its snapshot. This
        // applies even if no join addresses are configured.
        if self.members.is_restoring() {
            return Err(NotReady::Starting);
        }
        let seeks_cluster = self.expects_members && !self.has_been_reached;
        if seeks_cluster && !self.members.has_alive_peers() {
            return Err(NotReady::Alone);
        }
        if self.is_name_contested {
            return Err(NotReady::NameContested);
        }
        let own = self.members.local_row();
        if let Some(other) =
            self.members.rows_at(own.addr).find(|row| row.is_active() && row.name != own.name)
        {
            return Err(NotReady::AddressTaken(other.name.clone()));
        }
        // The agent is not ready until another member has contacted it. A successful join does not prove that this is
        // possible: the join uses an outgoing connection, which works even if the advertised address is wrong or a
        // firewall blocks incoming traffic.
        if seeks_cluster {
            return Err(NotReady::Unreached(own.addr));
        }
        let waiting = elections.iter().find(|name| !self.votes_in(name)).cloned();
        match waiting.or_else(|| self.find_starting_witness_tag()) {
            Some(election) => Err(NotReady::NoVote(election)),
            None => Ok(()),
        }
    }

    fn find_warning(&self) -> Option<ReadinessWarning> {
        if self.members.num_failed() > 0 && !self.members.has_alive_peers() {
            return Some(ReadinessWarning::AllOthersFailed);
        }
        // Check the `is_isolated` flag, not the role. A member has only one role at a time, so the role of an isolated
        // member may be `failed` or `maintenance` rather than `isolated`.
        let is_isolated = |result: &&ElectionResult| {
            result.reach.is_some_and(|reach| reach.is_isolated) && !result.role.claims_leadership()
        };
        let isolated = self.results.iter().find(is_isolated);
        isolated.map(|result| ReadinessWarning::Isolated(result.name.clone()))
    }

    /// Returns whether the agent has begun to vote in the election. Checking for the role `starting` is not enough,
    /// because an agent that is still starting may have the role `failed` or `maintenance` instead.
    fn votes_in(&self, election: &Text) -> bool {
        let result = self.results.iter().find(|result| result.name == *election);
        result.is_some_and(|result| result.grants_votes && result.role != Role::Starting)
    }

    /// Returns an election in which this agent is a witness (a voter that never leads) but has not begun to vote yet.
    ///
    /// An agent can be made a witness by a tag alone. The election is then missing from its configuration, so this
    /// function searches the agent's tags.
    fn find_starting_witness_tag(&self) -> Option<Text> {
        let own = self.members.local_row();
        if self.now.since(own.known_since) >= TAG_WITNESS_DELAY {
            return None;
        }
        let is_witness = |(name, value): &(Text, Text)| {
            ResultTag::parse_role(value) == Some(Role::Witness) && !self.votes_in(name)
        };
        own.meta.tags().0.into_iter().find(is_witness).map(|(name, _)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::TestMember;

    fn judge_voter(results: &[ElectionResult]) -> Result<(), NotReady> {
        let stage = Stage::Serving { elections: vec!["vip".into()] };
        let members = &TestMember::with(&["a"]).members;
        Facts { results, expects_members: true, ..facts(&stage, members) }.check_ready()
    }

    fn facts<'a>(stage: &'a Stage, members: &'a Members) -> Facts<'a> {
        Facts {
            stage,
            members,
            expects_members: false,
            has_been_reached: true,
            is_name_contested: false,
            results: &[],
            now: Moment::ZERO,
        }
    }

    #[test]
    fn voter_is_ready_in_every_role_once_it_grants_votes() {
        let result = |role, grants_votes| ElectionResult {
            name: "vip".into(),
            role,
            grants_votes,
            ..ElectionResult::default()
        };
        let waits = Err(NotReady::NoVote("vip".into()));
        assert_eq!(judge_voter(&[]), waits, "the election has no state yet");
        assert_eq!(judge_voter(&[result(Role::Starting, true)]), waits);
        for role in [Role::Standby, Role::Changing, Role::Isolated, Role::Failed, Role::Maintenance] {
            assert_eq!(judge_voter(&[result(role, false)]), waits, "{role:?}");
            assert_eq!(judge_voter(&[result(role, true)]), Ok(()), "{role:?}");
        }
    }

    #[test]
    fn only_a_serving_agent_is_ready() {
        let members = &TestMember::with(&[]).members;
        let judge = |stage, expects_members| {
            Facts { expects_members, has_been_reached: false, ..facts(&stage, members) }.check_ready()
        };
        assert_eq!(judge(Stage::Starting, false), Err(NotReady::Starting));
        assert_eq!(judge(Stage::Stopping, false), Err(NotReady::Stopping));
        assert_eq!(judge(Stage::Serving { elections: Vec::new() }, true), Err(NotReady::Alone));
        assert_eq!(judge(Stage::Serving { elections: Vec::new() }, false), Ok(()));
    }
}
