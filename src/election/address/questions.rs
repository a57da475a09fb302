//! Decides when a candidate asks for the floating addresses of one segment (`segments.rs`), and sums up what arrives.
//! `election/address/watch.rs` draws the conclusions.
//!
//! The candidate asks for one address at a time, so that a long list does not exceed the rate limits of switches. It
//! repeats a question until the leader answers it. The leader asks as well, but expects no answer: any that it gets comes
//! from another host with the address.

use super::addresses::AddressConfig;
use crate::election::exchange::{Asking, LeaderHardware, Observation};
use crate::model::{HardwareAddress, Moment, Network, Text};
use crate::wire::sighting::{Answer, Claim, MAX_SIGHTED_HOSTS, Neighbour, Sighting};
use std::sync::Arc;
use std::time::Duration;

/// Usual interval between two questions.
const QUESTION_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the candidate waits for an answer. The first repetitions of a question follow at this interval.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// Number of questions of which at least one is answered in a network that works, even if it loses many frames.
const WINDOW_QUESTIONS: usize = 12;
/// Time after which a candidate whose questions no longer arrive is not a neighbour.
const NEIGHBOUR_LIFETIME: Duration = Duration::from_millis(2500);
/// Number of rounds in the window in which the questions of a steady neighbour have arrived.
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
    Asked(Asker),
    Collected(Arrivals),
    /// The interface cannot send the question: it does not use ARP, like a tunnel, or has no IPv6 address as a source.
    Unwatchable(Asker),
    /// The question could not be prepared, so nothing is known about the address.
    Failed,
}

/// Interfaces of this host at the time of a question.
#[derive(Clone, Debug, Default)]
pub struct Asker {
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
    /// Hardware address of the interface that has sent the question.
    hardware: HardwareAddress,
    askers: Vec<HardwareAddress>,
}

/// Result of the questions for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    /// The value is the time of the last question that the leader has answered.
    Answered(Option<Moment>),
    Unwatchable,
}

/// Questions for the addresses of one segment.
#[derive(Debug)]
pub(super) struct QuestionSchedule {
    pub(super) addresses: Vec<Network>,
    /// Index of the address for the current question.
    position: usize,
    /// Time of the question that waits for its answer.
    open_since: Option<Moment>,
    /// Time of the next step.
    pub(super) due: Moment,
    asker: Option<Asker>,
    held_since: Option<Moment>,
    /// The last [`WINDOW_QUESTIONS`] rounds, beginning with the oldest.
    rounds: Vec<Round>,
    /// Number of questions in a row that the leader has not answered.
    misses: usize,
    /// Findings in the order of `addresses`.
    findings: Vec<Finding>,
    /// Latest answer of each host, beginning with the newest.
    answers: Vec<Answer<Moment>>,
    /// Summary after the last round. `None` before the first one.
    pub(super) observation: Option<Arc<Observation>>,
}

impl QuestionSchedule {
    pub(super) fn new(addresses: Vec<Network>) -> QuestionSchedule {
        QuestionSchedule {
            findings: vec![Finding::Answered(None); addresses.len()],
            addresses,
            position: 0,
            open_since: None,
            due: Moment::ZERO,
            asker: None,
            held_since: None,
            rounds: Vec::new(),
            misses: 0,
            answers: Vec::new(),
            observation: None,
        }
    }

    /// Returns the next step and its address, if one is due. `held_since` is set while this host has the addresses.
    pub(super) fn tick(&mut self, held_since: Option<Moment>, now: Moment) -> Option<(Network, WatchStep)> {
        if self.held_since != held_since {
            // The holder's own questions have no answers, and must not count as misses afterwards.
            self.held_since = held_since;
            self.forget_rounds();
            if let Some(observation) = &mut self.observation {
                let observation = Arc::make_mut(observation);
                observation.sighting.held_since = held_since;
                observation.sighting.window_start = None;
            }
        }
        let address = *self.addresses.get(self.position).filter(|_| now >= self.due)?;
        self.due = now + QUESTION_INTERVAL;
        // An interface that was removed for a moment has lost its groups, and the socket does not show that. Switches see
        // each change of a group, so it happens only once per window, and only when the neighbours matter.
        let rejoins = self.misses % WINDOW_QUESTIONS == 2;
        Some((
            address,
            if self.open_since.is_some() { WatchStep::Collect } else { WatchStep::Ask { rejoins } },
        ))
    }

    pub(super) fn suspend(&mut self, now: Moment) {
        self.forget_rounds();
        self.due = self.due.min(now);
    }

    fn forget_rounds(&mut self) {
        self.rounds.clear();
        self.misses = 0;
        self.open_since = None;
    }

    /// Records the result of a step. Returns whether the hardware address of the interface has changed.
    pub(super) fn finish_step(&mut self, result: WatchResult, leader: &LeaderHardware, now: Moment) -> bool {
        let previous = self.asker.as_ref().map(|asker| asker.hardware);
        match (result, self.open_since.take()) {
            (WatchResult::Asked(asker), _) => {
                self.asker = Some(asker);
                if let Some(finding @ Finding::Unwatchable) = self.findings.get_mut(self.position) {
                    *finding = Finding::Answered(None);
                }
                self.open_since = Some(now);
                self.due = now + ANSWER_TIMEOUT;
            }
            (WatchResult::Collected(arrivals), Some(asked)) => {
                self.finish_round(arrivals, asked, leader, now)
            }
            (WatchResult::Unwatchable(asker), _) => {
                self.asker = Some(asker);
                self.finish_address(Finding::Unwatchable);
                if self.asking() == Asking::Impossible {
                    // The others may be able to ask, so this member still takes part in the inquiries.
                    self.forget_rounds();
                    self.summarize(now, now);
                }
            }
            (WatchResult::Collected(_), None) | (WatchResult::Failed, _) => {}
        }
        previous.is_some_and(|previous| previous != self.hardware())
    }

    fn hardware(&self) -> HardwareAddress {
        self.asker.as_ref().map(|asker| asker.hardware).unwrap_or_default()
    }

    fn asking(&self) -> Asking {
        if self.findings.iter().all(|finding| *finding == Finding::Unwatchable) {
            Asking::Impossible
        } else {
            Asking::Possible { misses: self.misses }
        }
    }

    /// Records that the current address needs no further question, and turns to the next address.
    fn finish_address(&mut self, new: Finding) {
        if let Some(finding) = self.findings.get_mut(self.position) {
            *finding = new;
        }
        self.misses = 0;
        self.turn_to_next_address();
    }

    fn turn_to_next_address(&mut self) {
        self.position = (self.position + 1) % self.addresses.len().max(1);
    }

    fn finish_round(&mut self, arrivals: Arrivals, asked: Moment, leader: &LeaderHardware, now: Moment) {
        let Arrivals { answerers, askers } = arrivals;
        let Some(address) = self.addresses.get(self.position).map(|address| address.ip) else {
            return;
        };
        for &hardware in &answerers {
            self.answers.retain(|answer| answer.claim.hardware != hardware);
            self.answers.insert(0, Answer { claim: Claim { address, hardware }, asked });
        }
        if self.held_since.is_some() {
            self.turn_to_next_address();
        } else if answerers.iter().any(|answerer| leader.accepts(*answerer)) {
            self.finish_address(Finding::Answered(Some(asked)));
        } else {
            self.misses = self.misses.saturating_add(1);
        }
        if self.rounds.len() == WINDOW_QUESTIONS {
            self.rounds.remove(0);
        }
        self.rounds.push(Round { asked, hardware: self.hardware(), askers });
        let is_in_doubt = (1..WINDOW_QUESTIONS).contains(&self.misses);
        self.due = if is_in_doubt { now } else { asked + QUESTION_INTERVAL };
        self.drop_old_answers(now);
        self.summarize(asked, now);
    }

    /// Drops the answers from before the window, unless their address may not have had its next turn yet.
    fn drop_old_answers(&mut self, now: Moment) {
        let two_turns = QUESTION_INTERVAL * 2 * self.addresses.len() as u32;
        let oldest = self.rounds.first().map_or(now, |round| round.asked).min(now.minus(two_turns));
        self.answers.retain(|answer| answer.asked >= oldest);
        self.answers.truncate(MAX_SIGHTED_HOSTS);
    }

    fn summarize(&mut self, last_asked: Moment, now: Moment) {
        let addresses: Vec<_> = self.addresses.iter().map(|address| address.ip).collect();
        let (Some(&segment), Some(asker)) = (addresses.first(), &self.asker) else { return };
        let answered = self.findings.iter().filter_map(|finding| match finding {
            Finding::Answered(at) => Some(*at),
            Finding::Unwatchable => None,
        });
        let is_window_full = self.rounds.len() == WINDOW_QUESTIONS;
        let sighting = Sighting {
            segment,
            hardware: asker.hardware,
            last_asked,
            window_start: self.rounds.first().filter(|_| is_window_full).map(|round| round.asked),
            held_since: self.held_since,
            last_answered: answered.clone().max().flatten(),
            all_answered: answered.min().flatten(),
            answers: self.answers.clone(),
            neighbours: self.neighbours(now),
        };
        let own_hardware = asker.own_hardware.clone();
        let observation = Observation { addresses, sighting, own_hardware, asking: self.asking() };
        self.observation = Some(Arc::new(observation));
    }

    /// Returns the neighbours with the lowest hardware addresses. In a large group, all candidates thereby list the same
    /// ones, and some of them list each other.
    fn neighbours(&self, now: Moment) -> Vec<Neighbour> {
        let rounds = self.rounds.iter().filter(|round| round.hardware == self.hardware());
        let recent = rounds.clone().filter(|round| now < round.asked + NEIGHBOUR_LIFETIME);
        let mut neighbours: Vec<Neighbour> = Vec::new();
        for &hardware in recent.flat_map(|round| &round.askers) {
            if let Err(at) = neighbours.binary_search_by_key(&hardware, |neighbour| neighbour.hardware) {
                let arrivals = rounds.clone().filter(|round| round.askers.contains(&hardware)).count();
                neighbours.insert(at, Neighbour { hardware, is_steady: arrivals >= STEADY_ROUNDS });
            }
        }
        neighbours.truncate(MAX_SIGHTED_HOSTS);
        neighbours
    }
}
