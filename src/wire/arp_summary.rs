//! Messages in which the candidates of an election report the results of their ARP requests for floating addresses
//! (`election/address_health.rs`).

use crate::model::HardwareAddress;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Maximum length of the lists `answers` and `neighbours` in a [`ArpSummary`].
pub const MAX_SUMMARY_HOSTS: usize = 8;

/// Maximum number of hardware addresses in a [`LeaderNote`]. An election can have up to 64 floating addresses, and each
/// may be on an interface with its own hardware address.
pub const MAX_LEADER_HARDWARE: usize = 64 + MAX_SUMMARY_HOSTS;

/// Information from the leader that the candidates need to interpret ARP replies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderNote {
    /// Hardware addresses that the leader uses when it answers ARP requests for the floating addresses.
    pub hardware: Vec<HardwareAddress>,
    /// Address conflict that the leader has detected: an ARP reply in which another host claims a floating address.
    pub intruder: Option<Claim>,
}

/// Results of a candidate's recent ARP requests (or IPv6 neighbour solicitations) on one interface. `T` is the type of
/// the timestamps: a `Moment` in memory, or an age in milliseconds on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArpSummary<T> {
    /// First floating address of the interface, which identifies the network segment.
    pub segment: IpAddr,
    /// Hardware address from which the candidate has sent its last ARP request.
    pub hardware: HardwareAddress,
    /// Time of the last ARP request whose result is known.
    pub last_asked: T,
    /// Time of the oldest ARP request that this summary covers. `None` until the candidate has sent several requests,
    /// because a single unanswered request may just be packet loss.
    pub window_start: Option<T>,
    /// Time since which the candidate itself has held the floating addresses. `None` if it does not hold them.
    pub held_since: Option<T>,
    /// Time of the last ARP request to which the leader has replied.
    pub last_answered: Option<T>,
    /// Copy of `last_answered` that nothing reads. It stays, because a native message cannot lose a field.
    pub all_answered: Option<T>,
    /// Latest ARP reply from each host that has replied recently.
    pub answers: Vec<Answer<T>>,
    /// Other candidates whose ARP requests have arrived at the interface since `window_start`.
    pub neighbours: Vec<Neighbour>,
}

/// Content of an ARP reply: an IP address, and the hardware address of the host that claims it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub address: IpAddr,
    pub hardware: HardwareAddress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer<T> {
    pub claim: Claim,
    /// Time of the ARP request that caused this reply.
    pub asked: T,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbour {
    pub hardware: HardwareAddress,
    /// Whether this neighbour's ARP requests have arrived repeatedly. One request is not enough to call the link
    /// stable: the network may have just recovered from an outage.
    pub is_steady: bool,
}

impl<T: Copy> ArpSummary<T> {
    /// Returns the same summary with all times converted.
    pub fn convert_times<U>(&self, convert: impl Fn(T) -> U) -> ArpSummary<U> {
        let convert_answer =
            |answer: &Answer<T>| Answer { claim: answer.claim, asked: convert(answer.asked) };
        ArpSummary {
            segment: self.segment,
            hardware: self.hardware,
            last_asked: convert(self.last_asked),
            window_start: self.window_start.map(&convert),
            held_since: self.held_since.map(&convert),
            last_answered: self.last_answered.map(&convert),
            all_answered: self.all_answered.map(&convert),
            answers: self.answers.iter().take(MAX_SUMMARY_HOSTS).map(convert_answer).collect(),
            neighbours: self.neighbours.iter().take(MAX_SUMMARY_HOSTS).copied().collect(),
        }
    }

    /// Returns since when the leader has left this candidate's ARP requests unanswered. Returns `None` if the leader
    /// has answered a recent request. Also returns `None` after only a few requests, which may simply have been lost.
    pub fn unanswered_since(&self) -> Option<T>
    where
        T: Ord,
    {
        self.window_start.filter(|start| self.last_answered < Some(*start))
    }

    /// Returns whether the two candidates regularly receive each other's ARP requests.
    pub fn is_in_contact_with(&self, other: &ArpSummary<T>) -> bool {
        let steady = |hardware| Neighbour { hardware, is_steady: true };
        self.hardware != other.hardware
            && self.neighbours.contains(&steady(other.hardware))
            && other.neighbours.contains(&steady(self.hardware))
    }
}
