//! The votes that this member grants: at most one in each election at any time.

use super::exchange::MAX_STOP_TIME;
use crate::model::{Moment, NodeName, Text};
use crate::wire::ballot::{Ballot, BallotKind, Precedence};
use std::collections::BTreeMap;
use std::time::Duration;

/// Minimum time after startup during which the agent does not vote. A restarted agent has forgotten its last vote, so
/// it waits until that vote must have expired.
///
/// The value is the default lease plus the default `stop_time`. Shorter local settings do not reduce it, because the
/// candidate that got the vote may use the defaults.
pub(super) const MIN_STARTUP_VOTING_DELAY: Duration = Duration::from_secs(3);

/// The most recent vote that this member has cast in an election.
#[derive(Debug)]
pub(super) struct Vote {
    pub(super) holder: NodeName,
    process: u64,
    round: u32,
    pub(super) until: Moment,
    /// Whether the candidate may count the vote. If false, the vote is only reserved, so no other candidate can get it.
    is_granted: bool,
    /// Set once the candidate has released the vote. The value determines how soon this member may become a candidate.
    pub(super) released: Option<Precedence>,
    /// Expiry time that this vote had when a config reload removed its election. Later renewals do not change the
    /// value. `None` while the election is configured.
    retired: Option<Moment>,
}

/// Votes of this member in all elections. They are kept when an election is removed from the configuration, so that a
/// reload cannot make this member vote twice.
#[derive(Debug)]
pub(super) struct Voter {
    started: Moment,
    votes: BTreeMap<Text, Vote>,
}

/// Extends a time by 3 %, because the clock of the candidate may be slower than that of the voter.
fn add_drift_margin(time: Duration) -> Duration {
    time * 103 / 100
}

/// Returns how long an agent waits after its start before it grants a vote with the duration `hold`.
pub(super) fn startup_voting_delay(hold: Duration) -> Duration {
    add_drift_margin(hold.max(MIN_STARTUP_VOTING_DELAY))
}

impl Voter {
    pub(super) fn new(now: Moment) -> Voter {
        Voter { started: now, votes: BTreeMap::new() }
    }

    pub(super) fn latest_vote(&self, election: &Text) -> Option<&Vote> {
        self.votes.get(election)
    }

    /// Returns the earliest time at which this process may grant a vote with the duration `hold`. By then, any such
    /// vote from before a restart has expired.
    pub(super) fn startup_delay_end(&self, hold: Duration) -> Moment {
        self.started + startup_voting_delay(hold)
    }

    /// Returns the expiry time of this member's vote if the vote is only reserved for the leader, and not granted.
    ///
    /// After a restart, a member grants no vote until its uptime exceeds the requested duration of the vote. Until
    /// then, it only reserves the vote. The leader may request a longer duration than this member would, so this state
    /// can outlast the member's own startup delay.
    pub(super) fn reserved_until(&self, election: &Text) -> Option<Moment> {
        self.latest_vote(election).filter(|vote| !vote.is_granted).map(|vote| vote.until)
    }

    /// Returns the earliest time at which this member is free to grant any candidate a vote with the duration `hold`.
    pub(super) fn next_vote_time(&self, election: &Text, hold: Duration) -> Moment {
        self.last_vote_end(election).max(self.startup_delay_end(hold))
    }

    /// Records whether a reload has removed an election.
    pub(super) fn set_election_removed(&mut self, election: &Text, is_retired: bool) {
        if let Some(vote) = self.votes.get_mut(election) {
            vote.retired = vote.retired.or(Some(vote.until)).filter(|_| is_retired);
        }
    }

    /// Returns when this member's last vote in `election` expires.
    ///
    /// A config reload may have renamed the election, so this member may have voted in it under the old name. If there
    /// is no vote under the current name, this function therefore returns the latest expiry of the votes in all removed
    /// elections.
    fn last_vote_end(&self, election: &Text) -> Moment {
        // This member keeps renewing its vote in a removed election for as long as it has that election's tag. Cap the
        // extra wait at `MAX_STOP_TIME`, because the vote might otherwise never expire.
        let retired = || {
            self.votes.values().filter_map(|vote| Some(vote.until.min(vote.retired? + MAX_STOP_TIME))).max()
        };
        self.latest_vote(election).map(|vote| vote.until).or_else(retired).unwrap_or(Moment::ZERO)
    }

    /// Handles a vote request, and returns whether the vote is granted. `hold` is the requested duration of the vote,
    /// and `own_hold` the duration that this member would request as a candidate.
    pub(super) fn try_grant_vote(
        &mut self,
        request: &Ballot,
        hold: Duration,
        own_hold: Duration,
        now: Moment,
    ) -> bool {
        let last = self.latest_vote(&request.election);
        let own = last.filter(|vote| vote.process == request.process);
        // Ignore a delayed request from a round that has ended, because it would tie up the vote for nothing.
        let is_outdated = own.is_some_and(|vote| {
            request.round < vote.round || request.round == vote.round && vote.released.is_some()
        });
        let renewed = own.filter(|vote| now < vote.until);
        let is_bound = renewed.is_none() && now < self.last_vote_end(&request.election);
        let is_granted =
            renewed.is_some_and(|vote| vote.is_granted) || now >= self.startup_delay_end(hold.max(own_hold));
        // An agent that has just started may not vote yet. If the request comes from the current leader, the agent
        // still reserves its vote for that leader. Otherwise several new members could form a majority as soon as they
        // may vote, and elect a second leader.
        let is_from_leader = matches!(request.kind, BallotKind::Request { confirmed_ms: Some(_), .. });
        if hold.is_zero() || is_outdated || is_bound || !is_granted && !is_from_leader {
            return false;
        }
        let until = last.map_or(Moment::ZERO, |vote| vote.until).max(now + add_drift_margin(hold));
        let retired = last.and_then(|vote| vote.retired);
        if last.is_none() {
            self.votes.retain(|_, vote| now < vote.until);
        }
        let Ballot { election, from: holder, process, round, .. } = request.clone();
        self.votes
            .insert(election, Vote { holder, process, round, until, is_granted, released: None, retired });
        is_granted
    }

    /// Frees this member's vote at the request of the candidate that holds it. Ignores a release from an earlier round.
    pub(super) fn release_vote(&mut self, release: &Ballot, precedence: Precedence, now: Moment) {
        if let Some(vote) = self.votes.get_mut(&release.election)
            && vote.process == release.process
            && vote.round <= release.round
        {
            vote.round = release.round;
            vote.until = vote.until.min(now);
            vote.released = Some(precedence);
        }
    }
}
