//! Schedules the ARP and neighbour discovery requests with which a candidate tests the floating addresses
//! of one network segment (`segments.rs`), and summarizes the replies. `election/address_health.rs` evaluates the
//! summaries.
//!
//! A broken switch port affects all addresses of the segment, so a candidate tests only the first address that it can
//! test. The leader tests each address in rotation and expects no reply: a reply means that another host also has the
//! address. In a pair, the candidates also send requests while no leader is known, and `election/pair.rs` evaluates the
//! result.

use super::addresses::AddressConfig;
use super::budget::Urgency;
use crate::election::{ArpAbility, ArpEvidence, Holder, LeaderHardware, MisplacedAddress, Observation};
use crate::model::{HardwareAddress, Moment, Network, Text};
use crate::wire::arp_summary::{Answer, ArpSummary, Claim, MAX_SUMMARY_HOSTS, Neighbour};
use std::sync::Arc;
use std::time::Duration;

/// Minimum interval between two regular ARP requests for a floating address. `budget.rs` can make it longer.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a leader's reply to a regular ARP request. It is long, because the network can span distant sites.
///
/// A timeout that is too short does harm. The candidate would seem to have a broken network, and would be passed over
/// as the next leader. In a two-host election, it would take the address while the leader still has it, and two leaders
/// behind a firewall would never find each other.
const LEADER_REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the reply to an ARP request that a fast retry may follow. It is shorter than `LEADER_REPLY_TIMEOUT`,
/// because a takeover has to wait for several of these timeouts in a row.
const REPLY_TIMEOUT: Duration = Duration::from_millis(250);
/// Number of recent ARP requests that are evaluated. In a working network, at least one of them gets a reply, even if
/// many frames are lost.
const RECENT_REQUESTS: usize = 12;
/// Minimum number of rounds in which a host's ARP replies or requests must arrive before the link to that host is
/// considered working. A round is one ARP request and the wait for its replies.
const STEADY_ROUNDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArpStep {
    /// Send an ARP request for this address, after discarding any earlier replies. Also listen for the requests of the
    /// other candidates. If `rejoins` is set, first leave and rejoin the multicast groups on which their requests
    /// arrive.
    Request { rejoins: bool },
    /// Report the replies and the other candidates' requests that have arrived.
    Collect,
}

/// Network operation for the test of a floating address. The caller has to execute it immediately, and pass the result
/// to `Scripts::finish_arp_step`.
#[derive(Debug)]
pub struct ArpTask {
    pub election: Text,
    pub config: Arc<AddressConfig>,
    /// One of the addresses in `config`.
    pub address: Network,
    pub step: ArpStep,
}

/// Result of an [`ArpTask`].
#[derive(Debug)]
pub enum ArpResult {
    /// The ARP request has been sent, unless `ArpSender::ability` gives a reason why this host cannot send it.
    Requested(ArpSender),
    Collected(Arrivals),
    /// The ARP request could not be prepared, so the state of the address is unknown.
    Failed,
}

/// State of this host's network interfaces at the time of an ARP request.
#[derive(Clone, Debug)]
pub struct ArpSender {
    pub ability: ArpAbility,
    /// Hardware address of the interface that sends the request, or zeros if that interface does not use ARP.
    pub hardware: HardwareAddress,
    /// Hardware addresses of all interfaces of this host. Linux replies on every interface that receives an ARP
    /// request, so any of them can appear in a reply.
    pub own_hardware: Vec<HardwareAddress>,
    /// For each address of the election, the index of its interface.
    pub interfaces: Vec<u32>,
    pub misplaced: Option<MisplacedAddress>,
}

/// Senders of the frames that have arrived at the interface of an address.
#[derive(Clone, Debug, Default)]
pub struct Arrivals {
    /// Hosts that have replied to the last ARP request.
    pub repliers: Vec<HardwareAddress>,
    /// Other candidates that have sent an ARP request for an address of the election since the previous
    /// [`ArpStep::Collect`].
    pub requesters: Vec<HardwareAddress>,
}

/// Reason why this host sends ARP requests for the floating addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Find out whether the leader answers.
    #[default]
    TestLeader,
    /// In a two-host election (`pair`) without a known leader, verify that the peer does not have the addresses before
    /// taking them over.
    Takeover,
    /// Detect another host that also has the addresses. The field is the time since which this host has held them.
    DetectConflict(Moment),
}

impl Purpose {
    pub(super) fn held_since(self) -> Option<Moment> {
        match self {
            Purpose::DetectConflict(since) => Some(since),
            Purpose::TestLeader | Purpose::Takeover => None,
        }
    }
}

/// Result of one ARP request for a floating address.
#[derive(Debug)]
struct Round {
    asked: Moment,
    /// Hardware address of the host that replied. Only replies that are relevant to the current [`Purpose`] are
    /// recorded.
    replier: Option<HardwareAddress>,
    requesters: Vec<HardwareAddress>,
}

/// Schedule and results of the ARP requests for the floating addresses of one network segment.
#[derive(Debug, Default)]
pub(super) struct ArpSchedule {
    pub(super) addresses: Vec<Network>,
    /// Index in `addresses` of the address that is currently tested.
    position: usize,
    /// Time at which the pending ARP request was sent. `None` if no request is waiting for a reply.
    open_since: Option<Moment>,
    /// Time of the next step.
    pub(super) due: Moment,
    sender: Option<ArpSender>,
    /// Number of consecutive ARP requests that could not be sent.
    unsent: usize,
    /// Number of consecutive steps that have failed.
    failures: usize,
    pub(super) purpose: Purpose,
    /// Hardware addresses of the other candidates, from the latest round in which any of their ARP requests arrived.
    candidates: Vec<HardwareAddress>,
    /// Number of rounds since an ARP request from another candidate last arrived.
    rounds_without_requests: usize,
    /// The last [`RECENT_REQUESTS`] rounds, beginning with the oldest.
    rounds: Vec<Round>,
    /// Number of consecutive ARP requests to which the leader has not replied.
    misses: usize,
    /// Time of the last ARP request to which the leader has replied.
    last_answered: Option<Moment>,
    /// Latest ARP reply from each host, the newest first.
    answers: Vec<Answer<Moment>>,
    /// Summary of the results up to the latest round. `None` before the first round.
    pub(super) observation: Option<Arc<Observation>>,
}

impl ArpSchedule {
    pub(super) fn new(addresses: Vec<Network>) -> ArpSchedule {
        ArpSchedule { addresses, ..ArpSchedule::default() }
    }

    /// Discards all results, and schedules the next step for `due`.
    pub(super) fn restart(&mut self, purpose: Purpose, due: Moment) {
        let addresses = std::mem::take(&mut self.addresses);
        let last_asked = self.observation.as_ref().map_or(Moment::ZERO, |it| it.summary.last_asked);
        let (sender, unsent) = (self.sender.take(), self.unsent);
        let candidates = std::mem::take(&mut self.candidates);
        let rounds_without_requests = self.rounds_without_requests;
        *self = ArpSchedule {
            sender,
            unsent,
            purpose,
            candidates,
            rounds_without_requests,
            due,
            ..ArpSchedule::new(addresses)
        };
        self.summarize(last_asked);
    }

    /// Returns the urgency of the next ARP request, or `None` if the next step only collects replies. Requests are
    /// urgent before a takeover, and when the leader has just stopped replying. If the leader has never replied, they
    /// are not urgent, because the network may simply filter its replies.
    pub(super) fn urgency(&self) -> Option<Urgency> {
        let urgency = if self.is_in_doubt() { Urgency::Repetition } else { Urgency::Regular };
        self.open_since.is_none().then_some(urgency)
    }

    fn is_in_doubt(&self) -> bool {
        match self.last_answered {
            Some(_) => (1..RECENT_REQUESTS).contains(&self.misses),
            None => self.purpose == Purpose::Takeover && self.misses < RECENT_REQUESTS,
        }
    }

    /// Returns how long to wait for the reply to the current ARP request. Fast retries use a short timeout, because a
    /// late reply is still counted for the next retry. That reply is lost if the ARP rate limit delays the retry.
    fn reply_timeout(&self) -> Duration {
        match self.purpose {
            Purpose::TestLeader if !self.is_in_doubt() => LEADER_REPLY_TIMEOUT,
            Purpose::Takeover if self.misses >= RECENT_REQUESTS => LEADER_REPLY_TIMEOUT,
            Purpose::DetectConflict(_) => LEADER_REPLY_TIMEOUT,
            Purpose::TestLeader | Purpose::Takeover => REPLY_TIMEOUT,
        }
    }

    /// Returns the next step and its address.
    pub(super) fn begin_step(&mut self, now: Moment) -> Option<(Network, ArpStep)> {
        self.due = now + REQUEST_INTERVAL;
        // The other candidates' requests arrive by multicast. An interface that is briefly removed silently loses its
        // multicast groups, so rejoin them now and then. Each rejoin is work for the switches, so rejoin rarely, and
        // only while the leader does not reply. The requests matter only in that situation.
        let rejoins = self.misses % RECENT_REQUESTS == 2;
        let step = if self.open_since.is_some() { ArpStep::Collect } else { ArpStep::Request { rejoins } };
        Some((*self.addresses.get(self.position)?, step))
    }

    /// Records the result of a step. Returns whether the hardware address of the interface has changed.
    pub(super) fn finish_step(&mut self, result: ArpResult, leader: &LeaderHardware, now: Moment) -> bool {
        let previous = self.sender.as_ref().map(|sender| sender.hardware);
        let reply_timeout = self.reply_timeout();
        match (result, self.open_since.take()) {
            (ArpResult::Requested(sender), _) if sender.ability == ArpAbility::Possible => {
                self.sender = Some(sender);
                self.unsent = 0;
                self.open_since = Some(now);
                self.due = now + reply_timeout;
            }
            (ArpResult::Requested(sender), _) => {
                self.sender = Some(sender);
                self.unsent = self.unsent.saturating_add(1);
                self.select_next_address();
                if self.unsent >= self.addresses.len() {
                    self.rounds.clear();
                    self.answers.clear();
                }
                // This host cannot send ARP requests, but publish a summary of the results anyway. If this member is
                // the leader, it cannot evaluate the other candidates' summaries without one of its own.
                self.summarize(now);
            }
            (ArpResult::Collected(arrivals), Some(asked)) => {
                self.failures = 0;
                self.finish_round(arrivals, asked, leader);
            }
            (ArpResult::Collected(_), None) => {}
            (ArpResult::Failed, _) => self.failures = self.failures.saturating_add(1),
        }
        previous.is_some() && previous != self.sender.as_ref().map(|sender| sender.hardware)
    }

    fn select_next_address(&mut self) {
        self.position = (self.position + 1) % self.addresses.len().max(1);
    }

    fn finish_round(
        &mut self,
        Arrivals { repliers, mut requesters }: Arrivals,
        asked: Moment,
        leader: &LeaderHardware,
    ) {
        let Some(address) = self.addresses.get(self.position).map(|address| address.ip) else { return };
        requesters.retain(|it| self.sender.as_ref().is_none_or(|own| !own.own_hardware.contains(it)));
        self.rounds_without_requests = self.rounds_without_requests.saturating_add(1);
        if !requesters.is_empty() {
            self.candidates.clone_from(&requesters);
            self.rounds_without_requests = 0;
        }
        let replier = repliers.iter().copied().find(|it| self.counts_as_reply(*it, leader));
        if self.purpose.held_since().is_some() {
            // This host holds the address, so any reply indicates a conflict. Forget such replies once they are several
            // rounds old.
            let recent =
                self.rounds.iter().rev().nth(STEADY_ROUNDS).map_or(Moment::ZERO, |round| round.asked);
            self.answers.retain(|answer| answer.claim.address != address || answer.asked > recent);
            self.select_next_address();
        } else if replier.is_some() {
            self.last_answered = Some(asked);
            self.misses = 0;
        } else {
            self.misses = self.misses.saturating_add(1);
        }
        for hardware in repliers {
            self.answers.retain(|answer| answer.claim.hardware != hardware);
            self.answers.insert(0, Answer { claim: Claim { address, hardware }, asked });
        }
        self.answers.truncate(MAX_SUMMARY_HOSTS);
        if self.rounds.len() == RECENT_REQUESTS {
            self.rounds.remove(0);
        }
        self.rounds.push(Round { asked, replier, requesters });
        self.due = asked
            + if self.urgency() == Some(Urgency::Repetition) { REPLY_TIMEOUT } else { REQUEST_INTERVAL };
        self.summarize(asked);
    }

    /// Returns whether a reply from this hardware address is relevant to the current purpose of the requests.
    fn counts_as_reply(&self, hardware: HardwareAddress, leader: &LeaderHardware) -> bool {
        match self.purpose {
            Purpose::TestLeader => leader.accepts(hardware),
            // A reply means that the address is in use, and blocks the takeover. But a router with proxy ARP can also
            // reply. So once the peer's hardware address is known, count only replies from the peer.
            Purpose::Takeover => {
                let is_unknown = self.candidates.is_empty() && *leader == LeaderHardware::default();
                is_unknown || self.candidates.contains(&hardware) || leader.accepts(hardware)
            }
            // A reply suggests that another host also has the address. But a switch may reply on behalf of a host that
            // has failed. A switch does not send requests for that host, so count the reply only if the same hardware
            // address has recently sent ARP requests too.
            Purpose::DetectConflict(_) => self.recent_requesters().any(|it| it == hardware),
        }
    }

    /// Returns the senders of the recently received ARP requests. The first round is skipped, because the requests that
    /// it collected may have been in the socket's buffer for a long time.
    fn recent_requesters(&self) -> impl Iterator<Item = HardwareAddress> {
        self.rounds.iter().skip(1).flat_map(|round| round.requesters.iter().copied())
    }

    pub(super) fn can_ask(&self) -> bool {
        self.sender.is_some() && self.unsent < self.addresses.len()
    }

    pub(super) fn is_asked_by_others(&self) -> bool {
        self.can_ask() && !self.candidates.is_empty() && self.rounds_without_requests < RECENT_REQUESTS
    }

    /// Returns what the ARP requests show about the other host of a pair, in particular whether it has the addresses.
    pub(super) fn arp_evidence(&self) -> ArpEvidence {
        let recent = || self.rounds.iter().rev().take(STEADY_ROUNDS);
        let replier = recent().find_map(|round| round.replier);
        // Date the result from when the ARP request was sent, plus its timeout. The replies may have been collected
        // much later if the agent was frozen, and that time would make an old result look fresh.
        let tested = recent().next().map_or(Moment::ZERO, |round| round.asked + REPLY_TIMEOUT);
        let holder = match (self.purpose, replier) {
            _ if self.unsent >= self.addresses.len() || self.failures >= STEADY_ROUNDS => Holder::Untestable,
            (Purpose::Takeover, Some(hardware)) => Holder::Other(hardware),
            (Purpose::Takeover, None) if self.misses >= STEADY_ROUNDS => Holder::Nobody(tested),
            // Report a conflict only if the other host has replied in both of the last two rounds, so that the leader
            // does not step down because of a single reply.
            (Purpose::DetectConflict(_), Some(hardware))
                if recent().take(2).all(|it| it.replier.is_some()) =>
            {
                Holder::Other(hardware)
            }
            _ => Holder::Untested,
        };
        // `other_seen` is the time at which a packet from the other host last arrived. Packets are collected once per
        // round, so the exact time is unknown. Use the earliest possible time, which is the start of the previous
        // round.
        let previous = self.rounds.iter().rev().skip(1);
        let sign =
            recent().zip(previous).find(|(round, _)| round.replier.is_some() || !round.requesters.is_empty());
        let other_seen = sign.map(|(_, previous)| previous.asked);
        let other_goes_first =
            self.sender.as_ref().is_some_and(|own| self.recent_requesters().any(|it| it < own.hardware));
        ArpEvidence { holder, other_seen, other_goes_first }
    }

    fn summarize(&mut self, last_asked: Moment) {
        let addresses: Vec<_> = self.addresses.iter().map(|address| address.ip).collect();
        let (Some(&segment), Some(sender)) = (addresses.first(), &self.sender) else { return };
        let oldest = self.rounds.first().filter(|_| self.rounds.len() == RECENT_REQUESTS);
        let summary = ArpSummary {
            segment,
            hardware: sender.hardware,
            last_asked,
            window_start: oldest.map(|round| round.asked),
            held_since: self.purpose.held_since(),
            last_answered: self.last_answered,
            all_answered: self.last_answered,
            answers: self.answers.clone(),
            neighbours: self.neighbours(),
        };
        let answered = self.rounds.iter().rev().take_while(|round| round.replier.is_some());
        self.observation = Some(Arc::new(Observation {
            ability: if self.unsent < addresses.len() { ArpAbility::Possible } else { sender.ability },
            is_answered: self.purpose == Purpose::TestLeader && answered.count() >= STEADY_ROUNDS,
            own_hardware: sender.own_hardware.clone(),
            misplaced: sender.misplaced.clone(),
            addresses,
            summary,
        }));
    }

    /// Returns the other candidates from which ARP requests have arrived. If there are too many, only those with the
    /// lowest hardware addresses are kept. Every candidate applies this rule, so the hosts with the lowest addresses
    /// still list each other in a large group.
    fn neighbours(&self) -> Vec<Neighbour> {
        let mut neighbours: Vec<Neighbour> = Vec::new();
        for &hardware in self.rounds.iter().flat_map(|round| &round.requesters) {
            if let Err(at) = neighbours.binary_search_by_key(&hardware, |neighbour| neighbour.hardware) {
                let arrivals =
                    self.rounds.iter().filter(|round| round.requesters.contains(&hardware)).count();
                neighbours.insert(at, Neighbour { hardware, is_steady: arrivals >= STEADY_ROUNDS });
            }
        }
        neighbours.truncate(MAX_SUMMARY_HOSTS);
        neighbours
    }
}
