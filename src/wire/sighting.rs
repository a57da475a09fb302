//! Reports about the questions for floating addresses, which candidates exchange (`election/address/watch.rs`).

use crate::model::HardwareAddress;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Maximum number of answers, and of neighbours, in a [`Sighting`].
pub const MAX_SIGHTED_HOSTS: usize = 8;

/// Maximum number of hardware addresses in a [`LeaderNote`]. Each of 64 floating addresses can have its own interface.
pub const MAX_LEADER_HARDWARE: usize = 64 + MAX_SIGHTED_HOSTS;

/// Information from the leader with which the candidates interpret their answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderNote {
    /// Hardware addresses whose answers show that the leader serves the addresses.
    pub hardware: Vec<HardwareAddress>,
    /// Answer of another host.
    pub intruder: Option<Claim>,
}

/// Result of a candidate's recent questions (ARP requests and neighbour solicitations) on one interface. `T` is a
/// `Moment` in memory, and an age in milliseconds in a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting<T> {
    /// First of the floating addresses that belong on the interface.
    pub segment: IpAddr,
    /// Hardware address from which the candidate has sent its last question.
    pub hardware: HardwareAddress,
    /// Time of the last question that has been evaluated.
    pub last_asked: T,
    /// Time since which the candidate has asked so often that lost frames do not explain a missing answer. `None` until
    /// it has asked that often.
    pub window_start: Option<T>,
    /// Time since which the candidate itself has held the addresses without an interruption.
    pub held_since: Option<T>,
    /// Time of the last question that the leader has answered.
    pub last_answered: Option<T>,
    /// Same time as `last_answered`. Only release 1.3.0 reads this field.
    pub all_answered: Option<T>,
    /// Latest answer of each host that has answered recently.
    pub answers: Vec<Answer<T>>,
    /// Other candidates whose questions have arrived at the interface since `window_start`.
    pub neighbours: Vec<Neighbour>,
}

/// Statement of a host that it has an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub address: IpAddr,
    pub hardware: HardwareAddress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer<T> {
    pub claim: Claim,
    /// Time of the question.
    pub asked: T,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbour {
    pub hardware: HardwareAddress,
    /// Whether several questions of the neighbour have arrived. A single one may only show that an outage of the whole
    /// network has just ended.
    pub is_steady: bool,
}

impl<T: Copy> Sighting<T> {
    /// Returns the same sighting with all times converted.
    pub fn convert_times<U>(&self, convert: impl Fn(T) -> U) -> Sighting<U> {
        let convert_answer =
            |answer: &Answer<T>| Answer { claim: answer.claim, asked: convert(answer.asked) };
        Sighting {
            segment: self.segment,
            hardware: self.hardware,
            last_asked: convert(self.last_asked),
            window_start: self.window_start.map(&convert),
            held_since: self.held_since.map(&convert),
            last_answered: self.last_answered.map(&convert),
            all_answered: self.all_answered.map(&convert),
            answers: self.answers.iter().take(MAX_SIGHTED_HOSTS).map(convert_answer).collect(),
            neighbours: self.neighbours.iter().take(MAX_SIGHTED_HOSTS).copied().collect(),
        }
    }

    /// Returns the time since which the leader has answered no question, if lost frames do not explain that.
    pub fn unanswered_since(&self) -> Option<T>
    where
        T: Ord,
    {
        self.window_start.filter(|start| self.last_answered < Some(*start))
    }

    /// Returns whether each of two candidates steadily receives the questions of the other.
    pub fn is_in_contact_with(&self, other: &Sighting<T>) -> bool {
        let steady = |hardware| Neighbour { hardware, is_steady: true };
        self.hardware != other.hardware
            && self.neighbours.contains(&steady(other.hardware))
            && other.neighbours.contains(&steady(self.hardware))
    }
}
