//! Messages in which the candidates of an election report the results of their ARP requests for floating addresses
//! (`election/address_health.rs`).

use crate::model::HardwareAddress;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Maximum length of the lists `answers` and `neighbours` in a [`ArpSummary`].
pub const MAX_SUMMARY_HOSTS: usize = 8;

/// Maximum number of hardware addresses in a [`LeaderNote`]. Each of 64 floating addresses can have its own interface.
pub const MAX_LEADER_HARDWARE: usize = 64 + MAX_SUMMARY_HOSTS;

/// Information from the leader that the candidates need to interpret ARP replies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderNote {
    /// Hardware addresses from which the leader replies for the floating addresses.
    pub hardware: Vec<HardwareAddress>,
    /// ARP reply for a floating address that the leader has received from another host.
    pub intruder: Option<Claim>,
}

/// Result of a candidate's recent ARP requests or neighbour solicitations on one interface. `T` is a
/// `Moment` in memory, and an age in milliseconds in a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArpSummary<T> {
    /// First floating address of the interface, which identifies the network segment.
    pub segment: IpAddr,
    /// Hardware address from which the candidate has sent its last ARP request.
    pub hardware: HardwareAddress,
    /// Time of the last ARP request whose result is known.
    pub last_asked: T,
    /// Time of the oldest of the recent ARP requests. `None` until the candidate has sent several requests, because a
    /// single one can get lost.
    pub window_start: Option<T>,
    /// Time since which the candidate itself has held the addresses without an interruption.
    pub held_since: Option<T>,
    /// Time of the last ARP request to which the leader has replied.
    pub last_answered: Option<T>,
    /// Same time as `last_answered`. Only release 1.3.0 reads this field.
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
    /// Whether several ARP requests from the neighbour have arrived. A single request may only show that an outage of
    /// the whole network has just ended.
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

    /// Returns the time since which the leader has replied to no ARP request. Returns `None` if it has replied
    /// recently, or if too few requests were sent to rule out frame loss.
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
