//! The voters of an election, and their responses to this member.

use super::roles::Role;
use crate::membership::Members;
use crate::model::{Moment, NodeName, Status, Text};
use crate::wire::ballot::Offer;

/// Another member with the tag of the election.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) name: NodeName,
    pub(super) role: Role,
    pub(super) has_failed: bool,
    /// Whether the member supports votes. HashiCorp's agents and earlier releases only respond to pings.
    pub(super) can_vote: bool,
    pub(super) record: PeerRecord,
}

/// Election state that is tracked for each peer, in addition to what the membership table stores.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerRecord {
    /// Time at which the member was first seen in this election.
    pub(super) since: Moment,
    /// Time since which the member has had its role.
    pub(super) role_since: Moment,
    /// Whether the member has failed, and another member has taken its place in the group.
    is_replaced: bool,
    /// Time at which the last request was sent to the member.
    pub(super) asked: Option<Moment>,
    /// Send time of the latest request to which the member has responded.
    pub(super) responded: Option<Moment>,
    /// Send time of the latest request that the member has granted in this round.
    pub(super) granted: Option<Moment>,
    /// The member's offer to become the leader, from its latest response.
    pub(super) offer: Option<Offer>,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    /// Other members that take part and have not left, ordered by name.
    peers: Vec<Peer>,
    /// Role of this member according to its tag in the membership table.
    pub(super) published: Option<Role>,
    /// Time at which this member last voted for itself in this round.
    pub(super) own_vote: Option<Moment>,
}

impl Group {
    /// Updates the list of peers from the membership table.
    pub(super) fn update_from_table(
        &mut self,
        election: &Text,
        voters: Option<usize>,
        members: &Members,
        now: Moment,
    ) {
        self.published = Role::from_member_tags(members.local_row(), election);
        let others =
            members.rows().filter(|row| row.name != *members.local_name() && row.status() != Status::Left);
        let peers = others.filter_map(|row| {
            let role = Role::from_member_tags(row, election)?;
            let new = PeerRecord { since: now, role_since: now, ..PeerRecord::default() };
            let mut record = self.peer(&row.name).map_or(new, |known| match known.role == role {
                true => known.record,
                false => PeerRecord { role_since: now, ..known.record },
            });
            let has_failed = row.status() == Status::Failed;
            // A failed member is considered replaced if another member is active at its address. Otherwise a host that
            // returns under a new name would count twice.
            record.is_replaced = has_failed && (record.is_replaced || members.has_active_member_at(row.addr));
            Some(Peer {
                name: row.name.clone(),
                role,
                has_failed,
                can_vote: row.versions.supports_votes(),
                record,
            })
        });
        self.peers = peers.collect();
        // A replacement can also have a different address. If the configured number of voters is alive, a voter that
        // joined after another one failed is considered its replacement.
        if voters.is_some_and(|voters| self.num_alive() >= voters) {
            let newest = self.voters().filter(|peer| !peer.has_failed).map(|peer| peer.record.since).max();
            for peer in self.peers.iter_mut().filter(|peer| peer.has_failed) {
                let failed_at = members.row(&peer.name).map_or(Moment::NEVER, |row| row.state_since);
                peer.record.is_replaced |= newest > Some(failed_at.max(peer.record.since));
            }
        }
    }

    pub(super) fn peer(&self, name: &NodeName) -> Option<&Peer> {
        self.peers.get(self.peers.binary_search_by(|peer| peer.name.cmp(name)).ok()?)
    }

    /// Returns the other members that vote.
    pub(super) fn voters(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| !peer.record.is_replaced)
    }

    pub(super) fn voters_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.peers.iter_mut().filter(|peer| !peer.record.is_replaced)
    }

    /// Returns the other members that have not failed, and whose role is `active` or `changing`.
    pub(super) fn leadership_claimants(&self) -> impl Iterator<Item = &Peer> {
        self.voters().filter(|peer| !peer.has_failed && matches!(peer.role, Role::Changing | Role::Active))
    }

    /// Returns the number of voters that have not failed, including this member.
    pub(super) fn num_alive(&self) -> usize {
        1 + self.voters().filter(|peer| !peer.has_failed).count()
    }

    /// Returns whether the group contains an agent of an earlier release that can become the leader without votes.
    pub(super) fn has_legacy_candidate(&self) -> bool {
        self.voters().any(|peer| !peer.can_vote && peer.role != Role::Witness)
    }

    /// Returns the latest time T such that `needed` voters have each granted a request sent at T or later. Only this
    /// member and the peers for which `counts` returns true are counted.
    pub(super) fn quorum_time(&self, needed: usize, counts: impl Fn(&Peer) -> bool) -> Option<Moment> {
        let others = self.voters().filter(|peer| counts(peer)).filter_map(|peer| peer.record.granted);
        let mut times: Vec<Moment> = others.chain(self.own_vote).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(needed.saturating_sub(1)).copied()
    }

    /// Records the response of a member to a request that was sent at the time `sent`.
    pub(super) fn record_response(
        &mut self,
        name: &NodeName,
        sent: Moment,
        is_granted: bool,
        offer: Option<Offer>,
    ) {
        let at = self.peers.binary_search_by(|peer| peer.name.cmp(name));
        let Some(Peer { record, .. }) = at.ok().and_then(|at| self.peers.get_mut(at)) else { return };
        record.granted = record.granted.max(is_granted.then_some(sent));
        if record.responded <= Some(sent) {
            (record.responded, record.offer) = (Some(sent), offer);
        }
    }

    /// Forgets the votes of the previous round.
    pub(super) fn begin_round(&mut self) {
        self.own_vote = None;
        self.peers.iter_mut().for_each(|peer| (peer.record.granted, peer.record.offer) = (None, None));
    }

    /// Returns the peer that offers to lead with the highest priority, together with that priority. Only responses to
    /// requests sent at or after `since` count.
    pub(super) fn highest_priority_offer(&self, since: Moment, must_be_steady: bool) -> Option<(&Peer, u32)> {
        let offers = self.voters().filter(|peer| peer.record.responded >= Some(since)).filter_map(|peer| {
            let offer = peer.record.offer.filter(|offer| offer.is_steady || !must_be_steady)?;
            Some((peer, offer.priority))
        });
        offers.min_by_key(|(_, priority)| std::cmp::Reverse(*priority))
    }
}
