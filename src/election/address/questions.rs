//! Decides when a candidate asks for the floating addresses of one segment (`segments.rs`), and sums up what arrives.
//! `election/address/watch.rs` draws the conclusions.
//!
//! A broken port affects all addresses of the segment, so a candidate asks only for the first one that it can ask for.
//! The leader asks for each address in turn, but expects no answer: any that it gets comes from another host with the
//! address.

use super::addresses::AddressConfig;
use super::budget::Urgency;
use crate::election::exchange::{Asking, LeaderHardware, Observation};
use crate::model::{HardwareAddress, Moment, Network, Text};
use crate::wire::sighting::{Answer, Claim, MAX_SIGHTED_HOSTS, Neighbour, Sighting};
use std::sync::Arc;
use std::time::Duration;

/// Minimum interval between two regular questions. `budget.rs` can make it longer.
const QUESTION_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the candidate waits for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// Number of recent questions that are evaluated. In a network that works, at least one of them is answered, even if
/// many frames are lost.
const RECENT_QUESTIONS: usize = 12;
/// Number of answers, or of questions from another candidate, that show a working connection.
const STEADY_ROUNDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchStep {
    /// Listen for the questions for all addresses of the segment, discard earlier answers for this address, and ask for
    /// it. If `rejoins` is set, leave and join the multicast groups of the questions first.
    Ask { rejoins: bool },
    /// Report what has arrived.
    Collect,
}

/// Request to the owner, who has to execute it at once and pass the result to `Scripts::finish_watch_step`.
#[derive(Debug)]
pub struct WatchTask {
    pub election: Text,
    pub config: Arc<AddressConfig>,
    /// One of the addresses in `config`.
    pub address: Network,
    pub step: WatchStep,
}

/// Result of a [`WatchTask`].
#[derive(Debug)]
pub enum WatchResult {
    /// The question has been sent, if `Asker::asking` says that this is possible.
    Asked(Asker),
    Collected(Arrivals),
    /// The question could not be prepared, so nothing is known about the address.
    Failed,
}

/// Interfaces of this host at the time of a question.
#[derive(Clone, Debug)]
pub struct Asker {
    pub asking: Asking,
    /// Hardware address of the interface of the question, or zeros if it does not use ARP.
    pub hardware: HardwareAddress,
    /// Hardware addresses of all interfaces. Linux answers on each interface that receives a question.
    pub own_hardware: Vec<HardwareAddress>,
    /// For each address of the election, the index of its interface.
    pub interfaces: Vec<u32>,
}

/// Senders of the frames that have arrived at the interface of an address.
#[derive(Clone, Debug, Default)]
pub struct Arrivals {
    /// Hosts that have answered the last question.
    pub answerers: Vec<HardwareAddress>,
    /// Candidates that have asked for an address of the election since the previous collection.
    pub askers: Vec<HardwareAddress>,
}

/// A question that has been evaluated.
#[derive(Debug)]
struct Round {
    asked: Moment,
    is_answered: bool,
    askers: Vec<HardwareAddress>,
}

/// Questions for the addresses of one segment.
#[derive(Debug, Default)]
pub(super) struct QuestionSchedule {
    pub(super) addresses: Vec<Network>,
    /// Index of the address for the current question.
    position: usize,
    /// Time of the question that waits for its answer.
    open_since: Option<Moment>,
    /// Time of the next step.
    pub(super) due: Moment,
    asker: Option<Asker>,
    /// Number of questions in a row that could not be sent.
    unsent: usize,
    held_since: Option<Moment>,
    /// The last [`RECENT_QUESTIONS`] rounds, beginning with the oldest.
    rounds: Vec<Round>,
    /// Number of questions in a row that the leader has not answered.
    misses: usize,
    /// Time of the last question that the leader has answered.
    last_answered: Option<Moment>,
    /// Latest answer of each host, beginning with the newest.
    answers: Vec<Answer<Moment>>,
    /// Summary after the last round. `None` before the first one.
    pub(super) observation: Option<Arc<Observation>>,
}

impl QuestionSchedule {
    pub(super) fn new(addresses: Vec<Network>) -> QuestionSchedule {
        QuestionSchedule { addresses, ..QuestionSchedule::default() }
    }

    /// Forgets all results, and continues at the time `due`. `held_since` is set while this host has the addresses.
    pub(super) fn restart(&mut self, held_since: Option<Moment>, due: Moment) {
        let addresses = std::mem::take(&mut self.addresses);
        let last_asked = self.observation.as_ref().map_or(Moment::ZERO, |it| it.sighting.last_asked);
        let (asker, unsent) = (self.asker.take(), self.unsent);
        *self = QuestionSchedule { asker, unsent, held_since, due, ..QuestionSchedule::new(addresses) };
        self.summarize(last_asked);
    }

    /// Returns the urgency of the next step, or `None` if the step sends no question. Questions are repeated quickly
    /// only if answers have stopped, because the leader may still be replying if they never arrive.
    pub(super) fn urgency(&self) -> Option<Urgency> {
        let is_in_doubt = self.last_answered.is_some() && (1..RECENT_QUESTIONS).contains(&self.misses);
        self.open_since.is_none().then_some(if is_in_doubt { Urgency::Repetition } else { Urgency::Regular })
    }

    /// Returns the next step and its address.
    pub(super) fn begin_step(&mut self, now: Moment) -> Option<(Network, WatchStep)> {
        self.due = now + QUESTION_INTERVAL;
        // An interface that was removed for a moment has lost its groups, and the socket does not show that. Switches see
        // each change of a group, so it happens rarely, and only when the questions of the other candidates matter.
        let rejoins = self.misses % RECENT_QUESTIONS == 2;
        let step = if self.open_since.is_some() { WatchStep::Collect } else { WatchStep::Ask { rejoins } };
        Some((*self.addresses.get(self.position)?, step))
    }

    /// Records the result of a step. Returns whether the hardware address of the interface has changed.
    pub(super) fn finish_step(&mut self, result: WatchResult, leader: &LeaderHardware, now: Moment) -> bool {
        let previous = self.asker.as_ref().map(|asker| asker.hardware);
        match (result, self.open_since.take()) {
            (WatchResult::Asked(asker), _) if asker.asking == Asking::Possible => {
                self.asker = Some(asker);
                self.unsent = 0;
                self.open_since = Some(now);
                self.due = now + ANSWER_TIMEOUT;
            }
            (WatchResult::Asked(asker), _) => {
                self.asker = Some(asker);
                self.unsent = self.unsent.saturating_add(1);
                self.turn_to_next_address();
                if self.unsent >= self.addresses.len() {
                    self.rounds.clear();
                    self.answers.clear();
                }
                // The others may be able to ask, so a leader still needs an observation.
                self.summarize(now);
            }
            (WatchResult::Collected(arrivals), Some(asked)) => self.finish_round(arrivals, asked, leader),
            (WatchResult::Collected(_), None) | (WatchResult::Failed, _) => {}
        }
        previous.is_some() && previous != self.asker.as_ref().map(|asker| asker.hardware)
    }

    fn turn_to_next_address(&mut self) {
        self.position = (self.position + 1) % self.addresses.len().max(1);
    }

    fn finish_round(
        &mut self,
        Arrivals { answerers, askers }: Arrivals,
        asked: Moment,
        leader: &LeaderHardware,
    ) {
        let Some(address) = self.addresses.get(self.position).map(|address| address.ip) else { return };
        let is_answered = self.held_since.is_none() && answerers.iter().any(|it| leader.accepts(*it));
        if self.held_since.is_some() {
            // The answer of another host counts until that host has missed the questions of several rounds.
            let recent =
                self.rounds.iter().rev().nth(STEADY_ROUNDS).map_or(Moment::ZERO, |round| round.asked);
            self.answers.retain(|answer| answer.claim.address != address || answer.asked > recent);
            self.turn_to_next_address();
        } else if is_answered {
            self.last_answered = Some(asked);
            self.misses = 0;
        } else {
            self.misses = self.misses.saturating_add(1);
        }
        for hardware in answerers {
            self.answers.retain(|answer| answer.claim.hardware != hardware);
            self.answers.insert(0, Answer { claim: Claim { address, hardware }, asked });
        }
        self.answers.truncate(MAX_SIGHTED_HOSTS);
        if self.rounds.len() == RECENT_QUESTIONS {
            self.rounds.remove(0);
        }
        self.rounds.push(Round { asked, is_answered, askers });
        self.due = asked
            + if self.urgency() == Some(Urgency::Repetition) { ANSWER_TIMEOUT } else { QUESTION_INTERVAL };
        self.summarize(asked);
    }

    fn summarize(&mut self, last_asked: Moment) {
        let addresses: Vec<_> = self.addresses.iter().map(|address| address.ip).collect();
        let (Some(&segment), Some(asker)) = (addresses.first(), &self.asker) else { return };
        let oldest = self.rounds.first().filter(|_| self.rounds.len() == RECENT_QUESTIONS);
        let sighting = Sighting {
            segment,
            hardware: asker.hardware,
            last_asked,
            window_start: oldest.map(|round| round.asked),
            held_since: self.held_since,
            last_answered: self.last_answered,
            all_answered: self.last_answered,
            answers: self.answers.clone(),
            neighbours: self.neighbours(),
        };
        self.observation = Some(Arc::new(Observation {
            asking: if self.unsent < addresses.len() { Asking::Possible } else { asker.asking },
            is_answered: self.rounds.iter().rev().take_while(|it| it.is_answered).count() >= STEADY_ROUNDS,
            own_hardware: asker.own_hardware.clone(),
            addresses,
            sighting,
        }));
    }

    /// Returns the neighbours with the lowest hardware addresses. In a large group, all candidates thereby list the same
    /// ones, and some of them list each other.
    fn neighbours(&self) -> Vec<Neighbour> {
        let mut neighbours: Vec<Neighbour> = Vec::new();
        for &hardware in self.rounds.iter().flat_map(|round| &round.askers) {
            if let Err(at) = neighbours.binary_search_by_key(&hardware, |neighbour| neighbour.hardware) {
                let arrivals = self.rounds.iter().filter(|round| round.askers.contains(&hardware)).count();
                neighbours.insert(at, Neighbour { hardware, is_steady: arrivals >= STEADY_ROUNDS });
            }
        }
        neighbours.truncate(MAX_SIGHTED_HOSTS);
        neighbours
    }
}
