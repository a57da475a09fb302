//! A query of this agent and the responses to it.

use crate::messaging::query_params::QueryProgress;
use crate::model::compact::CollectMap;
use crate::model::{Footprint, Moment, NodeName};
use crate::telemetry::counters;
use crate::wire::message::{QueryResponse, ResponseKind};
use std::collections::BTreeMap;

/// Maximum number of responders in all active queries together. If there are more, the oldest query ends.
pub(crate) const MAX_NAMES: usize = 180_000;
/// Maximum memory for tracking the responders of all queries, in bytes. Their names take no extra memory, because they
/// are shared with the membership table.
#[cfg(any(test, feature = "internals"))]
pub const MAX_NAME_BYTES: usize = MAX_NAMES * 14;
/// Maximum memory that all active queries together use for responders that are not in the membership table, in bytes.
/// Most such responders have just joined, but an attacker can forge responses under any number of names.
pub const MAX_UNKNOWN_BYTES: usize = 256 * 1024;
/// Memory for a responder that is not in the membership table, excluding its name, in bytes.
const UNKNOWN_ENTRY_BYTES: usize = 32;

/// Truncated hash of a response's payload, used to check whether a relayed copy matches the direct response. Three
/// bytes almost always suffice to detect a forged copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PayloadHash([u8; 3]);

impl PayloadHash {
    /// Truncates a hash of the payload. The hash must be computed with a secret key, so that an attacker cannot produce
    /// collisions.
    pub(crate) fn new(hash: u64) -> PayloadHash {
        let [a, b, c, ..] = hash.to_le_bytes();
        PayloadHash([a, b, c])
    }
}

/// Progress of one member's response. The variants are ordered: a member only moves from earlier to later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ResponderState {
    Pending,
    /// The member has received the query and may still respond.
    Ack,
    /// Another member has relayed a response. It may be forged, so the query still waits for the response of the member
    /// itself.
    Relayed(PayloadHash),
    /// No response is expected: the member has declined, has left, or was not a target of the query.
    Declined,
    /// Only a relayed copy of the response has arrived, and the query no longer waits for the direct response.
    Late(PayloadHash),
    Responded,
}

/// A query of this agent that still collects responses.
#[derive(Debug)]
pub(crate) struct OutboundQuery {
    deadline: Moment,
    wants_acks: bool,
    /// Response state of each member that is expected to respond, and of any others that have responded anyway.
    responders: BTreeMap<NodeName, ResponderState>,
    /// Number of members that may still respond.
    undecided: usize,
    /// Memory for the names of responders that are not members, which counts towards [`MAX_UNKNOWN_BYTES`].
    unknown_bytes: usize,
}

impl OutboundQuery {
    /// Creates a query that waits for responses from the members in `expected`.
    pub(crate) fn new(
        expected: impl Iterator<Item = NodeName>,
        wants_acks: bool,
        deadline: Moment,
    ) -> OutboundQuery {
        let responders: BTreeMap<_, _> = expected.map(|name| (name, ResponderState::Pending)).collect_map();
        OutboundQuery { deadline, wants_acks, undecided: responders.len(), responders, unknown_bytes: 0 }
    }

    pub(crate) fn deadline(&self) -> Moment {
        self.deadline
    }

    /// Returns whether no more responses are expected.
    pub(crate) fn is_complete(&self) -> bool {
        self.undecided == 0
    }

    /// Returns the number of stored names, which is limited by [`MAX_NAMES`].
    pub(crate) fn num_responders(&self) -> usize {
        self.responders.len()
    }

    /// Returns the memory for names of unknown responders, which is limited by [`MAX_UNKNOWN_BYTES`].
    pub(crate) fn unknown_bytes(&self) -> usize {
        self.unknown_bytes
    }

    /// Returns whether the query expects a response from this member or has already received one.
    pub(crate) fn has_responder(&self, name: &NodeName) -> bool {
        self.responders.contains_key(name)
    }

    /// Admits a responder that is not a member, if its name fits into the remaining memory.
    pub(crate) fn admit_unknown_responder(&mut self, name: &NodeName, remaining: usize) -> bool {
        let size = name.memory_size() + UNKNOWN_ENTRY_BYTES;
        let fits = size <= remaining;
        self.unknown_bytes += if fits { size } else { 0 };
        fits
    }

    /// Stops waiting for the response of a member that has failed or left.
    pub(crate) fn handle_member_gone(&mut self, name: &NodeName) {
        match self.responders.get_mut(name) {
            // Forget a member that has not even acked the query. If it responds after all, it is handled like any
            // responder that the query did not expect.
            Some(ResponderState::Pending) => {
                self.responders.remove(name);
            }
            Some(state @ ResponderState::Ack) => *state = ResponderState::Declined,
            Some(ResponderState::Relayed(payload_hash)) => {
                let late = ResponderState::Late(*payload_hash);
                self.responders.insert(name.clone(), late);
            }
            Some(ResponderState::Declined | ResponderState::Late(_) | ResponderState::Responded) | None => {
                return;
            }
        }
        self.undecided -= 1;
    }

    /// Records a response and returns the progress to report to the client.
    pub(crate) fn handle_response(
        &mut self,
        msg: QueryResponse,
        payload_hash: PayloadHash,
    ) -> Vec<QueryProgress> {
        let from = msg.from;
        let mut progress = Vec::new();
        let previous = self.responders.get(&from).copied();
        let is_expected = previous.is_some_and(|state| state < ResponderState::Declined);
        let state = match msg.kind {
            ResponseKind::Payload
                if msg.is_relayed
                    && matches!(previous, Some(ResponderState::Relayed(_) | ResponderState::Late(_))) =>
            {
                counters::QUERY_DUPLICATE_RESPONSES.inc();
                return progress;
            }
            ResponseKind::Payload if msg.is_relayed && is_expected => ResponderState::Relayed(payload_hash),
            ResponseKind::Payload if msg.is_relayed && previous != Some(ResponderState::Responded) => {
                ResponderState::Late(payload_hash)
            }
            ResponseKind::AckOnly | ResponseKind::Declined if msg.is_relayed && previous.is_some() => {
                ResponderState::Ack
            }
            ResponseKind::Ack if previous.is_some() => ResponderState::Ack,
            ResponseKind::Ack | ResponseKind::AckOnly | ResponseKind::Declined => ResponderState::Declined,
            ResponseKind::Payload => ResponderState::Responded,
        };
        if is_expected && state >= ResponderState::Declined {
            self.undecided -= 1;
        }
        self.responders.insert(from.clone(), state.max(previous.unwrap_or(ResponderState::Pending)));

        // Treat a member's first message of any kind as its ack, in case the actual ack was lost.
        if previous.unwrap_or(ResponderState::Pending) > ResponderState::Pending {
            if matches!(msg.kind, ResponseKind::Ack | ResponseKind::AckOnly) {
                counters::QUERY_DUPLICATE_ACKS.inc();
            }
        } else if self.wants_acks {
            counters::QUERY_ACKS.inc();
            progress.push(QueryProgress::Ack { from: from.clone() });
        }
        if state > ResponderState::Ack && state != ResponderState::Declined {
            let known_states = [
                ResponderState::Responded,
                ResponderState::Relayed(payload_hash),
                ResponderState::Late(payload_hash),
            ];
            if previous.is_some_and(|previous| known_states.contains(&previous)) {
                counters::QUERY_DUPLICATE_RESPONSES.inc();
            } else {
                counters::QUERY_RESPONSES.inc();
                progress.push(QueryProgress::Response { from, payload: msg.payload });
            }
        }
        progress
    }
}
