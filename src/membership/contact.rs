//! Decides whether this agent may be cut off from its cluster. DNS, `/healthz` and `serf members -output` depend on it.
//!
//! An agent that is cut off declares all other members failed, although they are healthy. The only evidence for that is
//! silence: probes to which nobody responds. Any ack, nack or sync ends the silence, and so does a refused connection,
//! because it comes from the other host. Failures from before the silence are no evidence.

use crate::model::{Moment, NodeName};
use std::collections::BTreeSet;

/// Connectivity between this agent and the other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    #[default]
    Connected,
    /// The last other member has fallen silent. Either it or this agent may be cut off.
    LostOnlyPeer,
    /// Several members have fallen silent, and none responds.
    Isolated,
}

impl Contact {
    pub const ALL: [Contact; 3] = [Contact::Connected, Contact::LostOnlyPeer, Contact::Isolated];

    /// Returns the word in `serf info`.
    pub fn as_str(self) -> &'static str {
        match self {
            Contact::Connected => "connected",
            Contact::LostOnlyPeer => "lost-only-peer",
            Contact::Isolated => "isolated",
        }
    }

    /// Returns the state of an agent that has lost all its peers in silence, given their number.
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
    /// Members that have failed since then, and have already been reaped.
    pub(super) reaped: BTreeSet<NodeName>,
}
