//! Decides when a candidate asks for the floating addresses in their network, and sums up what arrives.
//! `election/watch.rs` draws the conclusions.
//!
//! The candidate asks for one address at a time, so that a long list does not exceed the rate limits of switches. It
//! repeats a question until it is answered. The leader asks as well, but expects no answer: any that it gets comes from
//! another host with the address.

use super::addresses::AddressConfig;
use crate::election::Observation;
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
    /// Discard earlier answers for the address, and ask for it.
    Ask,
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
    /// The address is on a link without hardware addresses, such as a tunnel.
    Unwatchable,
    /// The question could not be prepared, so nothing is known about the address.
    Failed,
}

/// Hardware addresses of this host.
#[derive(Clone, Debug, Default)]
pub struct Asker {
    /// Hardware address of the interface that has sent the question.
    pub hardware: HardwareAddress,
    /// Hardware addresses of all interfaces. Linux answers on each interface that receives a question.
    pub own_hardware: Vec<HardwareAddress>,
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

/// Questions for one configuration of addresses.
#[derive(Debug)]
pub(super) struct QuestionSchedule {
    pub(super) config: Arc<AddressConfig>,
    /// Index of the address for the current question.
    position: usize,
    /// Time of the question that waits for its answer.
    open_since: Option<Moment>,
    /// Time of the next step.
    pub(super) due: Moment,
    asker: Asker,
    /// For each address, the hardware address from which this host has last asked for it.
    senders: Vec<Option<HardwareAddress>>,
    /// Whether one of these hardware addresses has changed. The caller resets it.
    pub(super) has_new_hardware: bool,
    held_since: Option<Moment>,
    /// The last [`WINDOW_QUESTIONS`] rounds, beginning with the oldest.
    rounds: Vec<Round>,
    /// Number of questions in a row that have not been answered.
    misses: usize,
    /// For each address, the time of the last question that has been answered.
    answered: Vec<Option<Moment>>,
    /// Latest answer of each host, beginning with the newest.
    answers: Vec<Answer<Moment>>,
    /// Summary after the last round. `None` before the first one.
    pub(super) observation: Option<Arc<Observation>>,
}

impl QuestionSchedule {
    pub(super) fn new(config: Arc<AddressConfig>) -> QuestionSchedule {
        QuestionSchedule {
            answered: vec![None; config.addresses.len()],
            senders: vec![None; config.addresses.len()],
            has_new_hardware: false,
            config,
            position: 0,
            open_since: None,
            due: Moment::ZERO,
            asker: Asker::default(),
            held_since: None,
            rounds: Vec::new(),
            misses: 0,
            answers: Vec::new(),
            observation: None,
        }
    }

    /// Returns the next step, if one is due. `held_since` is set while this host has the addresses.
    pub(super) fn tick(
        &mut self,
        election: &Text,
        held_since: Option<Moment>,
        now: Moment,
    ) -> Option<WatchTask> {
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
        let address = *self.config.addresses.get(self.position).filter(|_| now >= self.due)?;
        self.due = now + QUESTION_INTERVAL;
        let step = if self.open_since.is_some() { WatchStep::Collect } else { WatchStep::Ask };
        Some(WatchTask { election: election.clone(), config: Arc::clone(&self.config), address, step })
    }

    /// Stops the questions while this host cannot use the interface. The next call of `tick` resumes them.
    pub(super) fn suspend(&mut self, now: Moment) {
        self.forget_rounds();
        self.due = self.due.min(now);
    }

    fn forget_rounds(&mut self) {
        self.rounds.clear();
        self.misses = 0;
        self.open_since = None;
    }

    pub(super) fn finish_step(&mut self, result: WatchResult, now: Moment) {
        match (result, self.open_since.take()) {
            (WatchResult::Asked(asker), _) => {
                self.record_sender(asker.hardware);
                self.asker = asker;
                self.open_since = Some(now);
                self.due = now + ANSWER_TIMEOUT;
            }
            (WatchResult::Collected(arrivals), Some(asked)) => self.finish_round(arrivals, asked, now),
            (WatchResult::Unwatchable, _) => self.record_answer(now),
            (WatchResult::Collected(_), None) | (WatchResult::Failed, _) => {}
        }
    }

    fn record_sender(&mut self, hardware: HardwareAddress) {
        let previous = self.senders.get_mut(self.position).and_then(|sender| sender.replace(hardware));
        if previous.is_some_and(|previous| previous != hardware) {
            self.has_new_hardware = true;
            // The other addresses of the interface must not report the same change again.
            self.senders.iter_mut().filter(|it| **it == previous).for_each(|it| *it = Some(hardware));
        }
    }

    /// Records that the current address needs no further question, and turns to the next address.
    fn record_answer(&mut self, asked: Moment) {
        if let Some(answered) = self.answered.get_mut(self.position) {
            *answered = Some(asked);
        }
        self.misses = 0;
        self.turn_to_next_address();
    }

    fn turn_to_next_address(&mut self) {
        self.position = (self.position + 1) % self.config.addresses.len().max(1);
    }

    fn finish_round(&mut self, Arrivals { answerers, askers }: Arrivals, asked: Moment, now: Moment) {
        let Some(address) = self.config.addresses.get(self.position).map(|address| address.ip) else {
            return;
        };
        for &hardware in &answerers {
            self.answers.retain(|answer| answer.claim.hardware != hardware);
            self.answers.insert(0, Answer { claim: Claim { address, hardware }, asked });
        }
        if self.held_since.is_some() {
            self.turn_to_next_address();
        } else if answerers.is_empty() {
            self.misses = self.misses.saturating_add(1);
        } else {
            self.record_answer(asked);
        }
        if self.rounds.len() == WINDOW_QUESTIONS {
            self.rounds.remove(0);
        }
        self.rounds.push(Round { asked, hardware: self.asker.hardware, askers });
        let is_in_doubt = (1..WINDOW_QUESTIONS).contains(&self.misses);
        self.due = if is_in_doubt { now } else { asked + QUESTION_INTERVAL };
        self.drop_old_answers(now);
        self.observation = Some(Arc::new(self.summarize(asked, now)));
    }

    /// Drops the answers from before the window, unless their address may not have had its next turn yet.
    fn drop_old_answers(&mut self, now: Moment) {
        let two_turns = QUESTION_INTERVAL * 2 * self.config.addresses.len() as u32;
        let oldest = self.rounds.first().map_or(now, |round| round.asked).min(now.minus(two_turns));
        self.answers.retain(|answer| answer.asked >= oldest);
        self.answers.truncate(MAX_SIGHTED_HOSTS);
    }

    fn summarize(&self, last_asked: Moment, now: Moment) -> Observation {
        let is_window_full = self.rounds.len() == WINDOW_QUESTIONS;
        let sighting = Sighting {
            hardware: self.asker.hardware,
            last_asked,
            window_start: self.rounds.first().filter(|_| is_window_full).map(|round| round.asked),
            held_since: self.held_since,
            all_answered: self.answered.iter().min().copied().flatten(),
            answers: self.answers.clone(),
            neighbours: self.neighbours(now),
        };
        Observation { sighting, own_hardware: self.asker.own_hardware.clone(), misses: self.misses }
    }

    /// Returns the neighbours with the lowest hardware addresses. In a large group, all candidates thereby list the same
    /// ones, and some of them list each other.
    fn neighbours(&self, now: Moment) -> Vec<Neighbour> {
        let rounds = self.rounds.iter().filter(|round| round.hardware == self.asker.hardware);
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
