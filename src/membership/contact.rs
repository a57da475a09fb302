//! Decides whether this agent may be cut off from its cluster. DNS, `/healthz` and `serf members -output` depend on it.
//!
//! An agent that is cut off declares all other members failed, although they are healthy. The only sign of being cut
//! off is *silence*: a series of probes that get no response from any host. Any ack, nack or sync ends the silence. So
//! does a refused connection, because the refusal comes from the other host. Members that failed before the silence
//! began are not taken into account.

use crate::model::{Moment, NodeName};
use std::collections::BTreeSet;

/// Connectivity between this agent and the other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    #[default]
    Connected,
    /// The only remaining peer has stopped responding. It is unclear whether the peer or this agent is cut off.
    LostOnlyPeer,
    /// Several members have stopped responding, and no other member responds.
    Isolated,
}

impl Contact {
    pub const ALL: [Contact; 3] = [Contact::Connected, Contact::LostOnlyPeer, Contact::Isolated];

    /// Returns the name of the state as shown by `serf info`.
    pub fn as_str(self) -> &'static str {
        match self {
            Contact::Connected => "connected",
            Contact::LostOnlyPeer => "lost-only-peer",
            Contact::Isolated => "isolated",
        }
    }

    /// Returns the connectivity of an agent that gets no response from any peer. `members` is the number of peers that
    /// have stopped responding.
    pub fn from_lost_peer_count(members: usize) -> Contact {
        Contact::ALL[members.min(2)]
    }
}

/// Series of probes to which nobody has responded.
#[derive(Debug)]
pub(super) struct Silence {
    /// Time at which the first of the probes was sent.
    pub(super) since: Moment,
    pub(super) probes: u32,
    /// Members that have failed during this series of probes and have already been reaped.
    pub(super) reaped: BTreeSet<NodeName>,
}
