//! Resolves a name conflict between two agents by a vote among the members.
//!
//! If another process appears to claim this agent's name, it may be an earlier process of this agent that other members
//! still list as alive. The vote therefore starts only after the other members have had time to detect that the earlier
//! process is gone. This agent then asks a few members which process holds the name (`_serf_conflict`, as in Serf). A
//! response with this agent's address is a vote for this agent, and a response with another address is a vote against
//! it. A response is undecided if the name is unknown, or if its holder has failed or left. Members that have not
//! received an ack from the holder themselves report the holder as failed.
//!
//! This agent loses its name and exits if more than half of all voters vote against it. Undecided voters and voters
//! that do not respond are included in the total. If the voters are split exactly in half and each agent has more than
//! one vote, the agent with the lower address keeps the name.
//!
//! In Serf, all members vote, and any process can respond in the names of others. Here each voter gets a direct query
//! with a random id, which identifies its response. Only members that have responded to a probe are asked; the others
//! are counted as undecided. Each host has one voter, and members that have been in the table longest are selected
//! first. A single voter can decide only if this agent has known no other member for over a minute, and if the voter
//! joined at most a minute after this agent.
//!
//! If a vote is inconclusive, both agents keep running, and the vote is repeated with backoff. Only one vote takes
//! place at a time. Conflicts that are reported during a vote are only logged.

use super::internal_queries::CONFLICT_QUERY;
use super::query_params::QueryParams;
use crate::membership::{LocalStatus, Members, Row};
use crate::model::compact;
use crate::model::{Moment, NodeName, QueryKey, Status};
use crate::wire::payload::read_conflict_response;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

const ON_ITS_WAY: &str = "Resolution enabled: true; a vote is on its way";
/// Maximum delay before an inconclusive vote is repeated.
const MAX_REPETITION_DELAY: Duration = Duration::from_secs(300);

/// State of the vote on the name of this agent.
#[derive(Debug)]
pub struct NameVote {
    enabled: bool,
    stage: VoteStage,
    /// Time of the first inconclusive vote on the current name conflict.
    undecided_since: Option<Moment>,
}

#[derive(Debug)]
enum VoteStage {
    /// No other process claims the name.
    Idle,
    /// The vote starts at the time `at`. `voters` is the number of members that may vote.
    Scheduled { at: Moment, claimant: SocketAddr, voters: u32 },
    /// Responses are being collected. `asked` maps each outstanding query to the member that it was sent to.
    Collecting { asked: BTreeMap<QueryKey, NodeName>, claimant: SocketAddr, tally: VoteTally },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoteTally {
    /// Number of votes for each address. Each member has at most one vote.
    votes: BTreeMap<SocketAddr, u32>,
    /// Number of members that may vote, including undecided and unresponsive members.
    voters: u32,
}

/// Error returned when this agent loses the vote on its name. It has to exit, because another agent keeps the name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Name conflict for '{name}': this agent at {ours} is in the minority [{matching} / {responses}] against the one at \
     {theirs} and quits. Names must be unique: start it under another name"
)]
pub struct NameLost {
    pub name: NodeName,
    /// Address of this agent.
    pub ours: SocketAddr,
    /// Address of the agent that keeps the name.
    pub theirs: SocketAddr,
    /// Number of votes for this agent.
    pub matching: u32,
    /// Total number of votes.
    pub responses: u32,
}

impl VoteTally {
    fn add_response(&mut self, payload: &[u8], from: &NodeName) {
        match read_conflict_response(payload) {
            Ok(Some(holder)) if !matches!(holder.status, Some(Status::Failed | Status::Left)) => {
                *self.votes.entry(holder.addr).or_default() += 1;
            }
            Ok(_) => {}
            Err(why) => {
                log::error!(target: "serf", "Failed to decode a conflict query response of {from}: {why}");
            }
        }
    }

    /// Returns the number of votes for `ours`, and the total number of votes.
    fn count_votes(&self, ours: SocketAddr) -> (u32, u32) {
        (self.votes.get(&ours).copied().unwrap_or(0), self.votes.values().sum())
    }

    /// Returns whether the agent at the address `ours` loses its name. Losing takes a majority of all voters, including
    /// those that abstain. With a majority of only the votes cast, an attacker could forge messages that make all other
    /// voters abstain, and then win with a single vote.
    fn is_lost_by(&self, ours: SocketAddr) -> bool {
        let (matching, responses) = self.count_votes(ours);
        let against = responses - matching;
        let lowest = self.votes.keys().next() == Some(&ours);
        // On a tie, the agent with the lower address keeps the name (in Serf, both agents exit). A 1:1 tie is the
        // exception: both agents keep running. Otherwise, in a small cluster, the vote of one malicious member would be
        // enough to shut down an agent.
        let is_lost_tie = against == matching && against > 1 && !lowest;
        2 * against > self.voters || 2 * against == self.voters && is_lost_tie
    }
}

impl NameVote {
    /// Creates the state with no vote in progress. If `enabled` is false, name conflicts are only logged.
    pub fn new(enabled: bool) -> Self {
        NameVote { enabled, stage: VoteStage::Idle, undecided_since: None }
    }

    /// Logs that another process claims the name of this agent, and schedules a vote.
    pub fn handle_conflict(&mut self, claimant: SocketAddr, members: &Members, now: Moment) {
        let wait = members.conflict_grace_period();
        let name = members.local_name();
        let ours = members.local_row().addr;
        let what_follows = match (self.enabled, &self.stage) {
            (false, _) => "Resolution enabled: false; both stay".to_string(),
            (true, VoteStage::Scheduled { at, .. }) if *at <= now + wait => ON_ITS_WAY.to_string(),
            (true, VoteStage::Idle | VoteStage::Scheduled { .. }) => {
                self.undecided_since = None;
                self.stage = VoteStage::Scheduled { at: now + wait, claimant, voters: 0 };
                format!("Resolution enabled: true; a vote begins in {:.0} s", wait.as_secs_f64())
            }
            (true, VoteStage::Collecting { .. }) => ON_ITS_WAY.to_string(),
        };
        let is_new = now.since(members.local_row().known_since) < MAX_VOTER_JOIN_DELAY;
        let restart_hint = if is_new {
            "If this agent ran there before, other members list its new address once the old one is declared \
             failed. "
        } else {
            ""
        };
        log::error!(
            target: "serf",
            "Node name conflicts with another node: '{name}' is claimed by this agent at {ours} and by \
             another at {claimant}. {restart_hint}Names must be unique! ({what_follows})"
        );
    }

    /// Returns whether the first vote on a name conflict is scheduled or in progress. Returns false during the
    /// repetitions of an inconclusive vote, because they can continue indefinitely.
    pub fn is_pending(&self) -> bool {
        !matches!(self.stage, VoteStage::Idle) && self.undecided_since.is_none()
    }

    /// Returns when [`NameVote::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        match self.stage {
            VoteStage::Scheduled { at, .. } => at,
            _ => Moment::NEVER,
        }
    }

    /// If a scheduled vote is due, returns the members to ask and the query parameters. The caller sends the queries
    /// and passes them to [`NameVote::record_queries`].
    pub fn tick(&mut self, members: &Members, now: Moment) -> Option<(Vec<NodeName>, QueryParams)> {
        let VoteStage::Scheduled { at, claimant, .. } = self.stage else { return None };
        if at > now {
            return None;
        }
        if members.local_status() != LocalStatus::Alive {
            self.stage = VoteStage::Idle;
            return None;
        }
        let (asked, voters) = select_voters(members, now);
        self.stage = VoteStage::Scheduled { at, claimant, voters };
        let payload = members.local_name().as_bytes().to_vec();
        Some((asked, QueryParams { name: CONFLICT_QUERY.into(), payload, ..QueryParams::default() }))
    }

    /// Records the queries that were sent to the voters.
    pub fn record_queries(&mut self, asked: BTreeMap<QueryKey, NodeName>, members: &Members, now: Moment) {
        let VoteStage::Scheduled { claimant, voters, .. } = self.stage else { return };
        if asked.is_empty() {
            return self.repeat_vote(claimant, members, now);
        }
        self.stage =
            VoteStage::Collecting { asked, claimant, tally: VoteTally { voters, votes: BTreeMap::new() } };
    }

    /// Schedules another vote after an inconclusive one.
    fn repeat_vote(&mut self, claimant: SocketAddr, members: &Members, now: Moment) {
        if self.undecided_since.is_none() {
            log_undecided(members, claimant);
        }
        let undecided_for = now.since(*self.undecided_since.get_or_insert(now));
        let delay = (members.conflict_grace_period() / 3).max(MAX_REPETITION_DELAY.min(undecided_for / 4));
        self.stage = VoteStage::Scheduled { at: now + delay, claimant, voters: 0 };
    }

    /// Counts a member's response as its vote. The response is ignored unless the query was sent to that member.
    pub fn handle_response(&mut self, key: QueryKey, from: &NodeName, payload: &[u8]) {
        if let VoteStage::Collecting { asked, tally, .. } = &mut self.stage
            && asked.get(&key) == Some(from)
        {
            tally.add_response(payload, from);
        }
    }

    /// Handles the end of a query. Returns an error if this was the last query and the vote is lost.
    pub fn handle_query_end(&mut self, over: QueryKey, members: &Members, now: Moment) -> Option<NameLost> {
        let VoteStage::Collecting { asked, claimant, tally } = &mut self.stage else { return None };
        if asked.remove(&over).is_none() || !asked.is_empty() {
            return None;
        }
        let claimant = *claimant;
        let tally = std::mem::take(tally);
        self.stage = VoteStage::Idle;
        let name = members.local_name();
        let ours = members.local_row().addr;
        let (matching, responses) = tally.count_votes(ours);
        let is_lost = responses > 0 && tally.is_lost_by(ours);
        let has_won = matching * 2 > tally.voters
            || matching * 2 == responses && matching > 1 && responses == tally.voters;
        if !is_lost && !has_won {
            self.repeat_vote(claimant, members, now);
        } else if !is_lost {
            log::info!(
                target: "serf",
                "majority in name conflict resolution [{matching} / {responses}]: '{name}' stays with this \
                 agent at {ours}"
            );
        } else if members.local_status() == LocalStatus::Alive {
            // Report the competing address with the most votes as the winner. If several processes claim the name, the
            // winner may differ from `claimant`, which triggered the vote.
            let others = tally.votes.iter().filter(|(addr, _)| **addr != ours);
            let theirs = others.max_by_key(|(_, votes)| **votes).map_or(claimant, |(addr, _)| *addr);
            return Some(NameLost { name: name.clone(), ours, theirs, matching, responses });
        }
        None
    }
}

fn log_undecided(members: &Members, claimant: SocketAddr) {
    let name = members.local_name();
    let ours = members.local_row().addr;
    log::warn!(
        target: "serf",
        "The vote on the name '{name}' decided nothing: too few members know an alive holder. This agent at \
         {ours} continues, and another one at {claimant} may be using the name as well. The vote is repeated"
    );
}

/// Maximum number of members that are asked which process holds the name.
pub const MAX_VOTERS: usize = 16;
/// Limit for name conflicts with only one voter. If that voter joined more than this long after this agent, its vote is
/// not enough, because the voter cannot know which process had the name first.
const MAX_VOTER_JOIN_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of voters if all members are on one host.
const MAX_VOTERS_ON_ONE_HOST: usize = 3;

/// Selects the voters for a name conflict. Returns the members to ask, and the total number of voters.
///
/// Each host gets one vote, so that an attacker gains nothing by running many members on one host. If all members are
/// on one host, up to three of them vote. Long-standing members are preferred.
///
/// A member that has never responded to a probe may be forged, so it is not asked. It may also be a real member that
/// this agent has not probed yet, so it is still included in the total.
fn select_voters(members: &Members, now: Moment) -> (Vec<NodeName>, u32) {
    // Include members that have recently failed or left. Otherwise an attacker could report all other members as
    // failed, and become the only voter.
    let recent = members.config().gossip_to_failed_time;
    let is_recent = |row: &&Row| row.is_active() || now.since(row.state_since) <= recent;
    let mut others: Vec<&Row> =
        members.rows().filter(|row| row.name != *members.local_name()).filter(is_recent).collect();
    compact::sort_by_key(&mut others, |row| (!row.probes.has_responded(), row.known_since));
    let mut hosts = BTreeSet::new();
    let (mut voters, same_host): (Vec<&Row>, Vec<&Row>) =
        others.into_iter().partition(|row| hosts.insert(row.addr.ip()));
    if hosts.len() == 1 {
        voters.extend(same_host.into_iter().take(MAX_VOTERS_ON_ONE_HOST - 1));
    }
    voters.truncate(MAX_VOTERS);
    let mut count = voters.len();
    if let [voter] = voters[..] {
        // The only voter could be an attacker. It may have joined while this agent was alone, or waited until all other
        // members were down. If either is possible, add one to the number of voters, so that its vote is not a
        // majority.
        let came_later = voter.known_since > members.local_row().known_since + MAX_VOTER_JOIN_DELAY;
        let was_known =
            |row: &Row| is_recent(&row) || row.state_since > row.known_since + MAX_VOTER_JOIN_DELAY;
        let knew_others =
            members.rows().any(|row| row.name != voter.name && row.probes.has_responded() && was_known(row));
        if came_later || knew_others {
            count += 1;
        }
    }
    let asked = voters.into_iter().filter(|row| row.probes.has_responded());
    (asked.map(|row| row.name.clone()).collect(), count as u32)
}

#[cfg(test)]
mod tests;
