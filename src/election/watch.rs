//! Decides whether this member can be reached in the network of the floating addresses. The votes do not show that,
//! because they may travel through another network.
//!
//! Each candidate asks for the addresses in that network (`tasks/questions.rs`), and thereby also receives the questions
//! of the other candidates. A member judges only itself, from the [`Sighting`]s that it requests from the others. The
//! leader requests them all the time, and any other member only while its own questions go unanswered.
//!
//! A member is *unreachable* if the network works between two other hosts, but not for this member:
//!
//! * The leader answers no candidate, while two candidates receive each other's questions. It hands over only if one of
//!   these two can lead, because an address that nobody holds is no better.
//! * Any other member gets no answer, while another candidate gets answers.
//!
//! Between only two hosts, nobody can tell which side is broken, so both only warn.
//!
//! The verdict lasts only while it helps another member to serve the address. So it ends when the address is vacant,
//! when the leader answers nobody either, or when all addresses answer this member. Once the faults stop changing, the
//! candidates therefore try one after the other, until one is answered. After each term without answers, a member waits
//! twice as long for its next try, so that the address comes to rest in a network that filters all answers.
//!
//! A leader is *mute* if it is unreachable although its questions arrive. The answers that it gets later say nothing
//! about such a fault. So it waits for its next try in any case, and does not replace a leader because of its priority.
//!
//! Nothing here affects the guarantee of a single leader: the result only keeps a member from leading.

use super::exchange::{Candidacy, Observation};
use super::group::Electorate;
use super::step::StepContext;
use crate::model::{HardwareAddress, Moment, NodeName};
use crate::wire::ballot::{BallotKind, to_millis};
use crate::wire::sighting::{Claim, Sighting};
use std::time::Duration;

/// Interval at which a member requests the sightings of the other candidates.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time after its last question for which a sighting counts.
const SIGHTING_LIFETIME: Duration = Duration::from_secs(4);
/// Number of unanswered questions in a row after which a member doubts that it is in the network.
const DOUBT_MISSES: usize = 4;
/// Minimum time for which another candidate gets answers that this member does not get, before this one is unreachable.
const DOUBT_TIME: Duration = Duration::from_secs(3);
/// Time after a takeover in which a late answer can still come from the previous leader.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(1);
/// Time after the end of a leader's votes in which the other candidates can take over, before the address is vacant.
const VACANCY_TIME: Duration = Duration::from_secs(4);
/// Time between the first term without answers and the next try. It doubles with each further such term.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(30);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// Record of the terms without answers that this member has had since it was last answered as the leader.
#[derive(Debug, Default)]
struct FailedTerms {
    retry_delay: Duration,
    next_try: Moment,
    /// Whether this member was mute in the last term, and no broken port has explained that since.
    was_mute: bool,
}

/// Sighting of another candidate. Its times are converted to this member's clock, and are never too late.
#[derive(Debug)]
struct Report {
    from: NodeName,
    /// Time at which the sighting was requested.
    sent: Moment,
    sighting: Sighting<Moment>,
}

/// Pair of hosts between which the address does not answer.
#[derive(Debug)]
enum Silence {
    /// This member is the leader, and the named candidate gets no answer.
    At(NodeName),
    /// This member gets no answer from the named leader.
    From(NodeName),
}

#[derive(Debug, Default)]
pub(super) struct AddressWatch {
    unreachable_since: Option<Moment>,
    /// Time since which another candidate has had answers, but this member has not.
    doubted_since: Option<Moment>,
    failed_terms: FailedTerms,
    /// Hardware addresses of this host, including former ones whose answers are still reported.
    own_hardware: Vec<HardwareAddress>,
    reports: Vec<Report>,
    next_inquiry: Moment,
    /// Time of the latest question of another candidate that this host has answered.
    last_answer: Option<Moment>,
    /// Answer of a host that is not the leader, and the time at which the leader last reported it.
    intruder: Option<(Claim, Moment)>,
    silence: Option<Silence>,
}

/// Returns the observation of this member, unless it has stopped asking.
fn current_observation(candidacy: &Candidacy, now: Moment) -> Option<&Observation> {
    candidacy.observation.as_deref().filter(|own| now < own.sighting.last_asked + SIGHTING_LIFETIME)
}

/// Returns the time since which this member has held the addresses, if it still does.
fn held_since(candidacy: &Candidacy, now: Moment) -> Option<Moment> {
    // After a pause of the whole agent, the observation is outdated.
    let has_address = candidacy.address_expires.is_some_and(|expires| now < expires);
    candidacy.observation.as_ref()?.sighting.held_since.filter(|_| has_address)
}

/// Returns the time at which the address is vacant, if a leader last had a quorum at the time `confirmed`, and its votes
/// are held for the time `hold`.
pub(super) fn vacancy_start(confirmed: Option<Moment>, hold: Duration) -> Moment {
    confirmed.map_or(Moment::ZERO, |at| at + hold + VACANCY_TIME)
}

/// Returns the start of the window of this member's questions, if none of them has been answered.
fn silent_since(own: &Observation) -> Option<Moment> {
    own.sighting.window_start.filter(|start| own.sighting.answers.iter().all(|answer| answer.asked < *start))
}

impl AddressWatch {
    pub(super) fn is_unreachable(&self) -> bool {
        self.unreachable_since.is_some()
    }

    /// Returns whether this member can be expected to serve the addresses as well as a leader that it would replace
    /// because of its priority. Only answers since the time `ready_since` count.
    pub(super) fn is_proven(&self, candidacy: &Candidacy, ready_since: Moment) -> bool {
        let is_answered =
            |own: &Observation| own.misses < DOUBT_MISSES && own.sighting.all_answered >= Some(ready_since);
        !self.failed_terms.was_mute && candidacy.observation.as_deref().is_none_or(is_answered)
    }

    pub(super) fn intruder(&self) -> Option<Claim> {
        self.intruder.map(|(claim, _)| claim)
    }

    /// Returns the request for the sightings of the other candidates, if it is due.
    pub(super) fn next_inquiry(
        &mut self,
        candidacy: &Candidacy,
        vacancy_start: Moment,
        ctx: &StepContext<'_>,
    ) -> Option<BallotKind> {
        let own = current_observation(candidacy, ctx.now)?;
        let is_holder = held_since(candidacy, ctx.now).is_some();
        let has_doubts = own.misses >= DOUBT_MISSES && ctx.now < vacancy_start;
        if !(is_holder || has_doubts || self.is_unreachable()) || !ctx.has_passed(self.next_inquiry) {
            return None;
        }
        self.next_inquiry = ctx.now + INQUIRY_INTERVAL;
        Some(BallotKind::Inquiry {
            sent: ctx.now.as_nanos(),
            address_digest: candidacy.address_digest,
            intruder: self.intruder().filter(|_| is_holder),
        })
    }

    /// Handles the inquiry of a member with the same addresses. Returns this member's sighting, if it has one.
    pub(super) fn handle_inquiry(
        &mut self,
        candidacy: &Candidacy,
        intruder: Option<Claim>,
        now: Moment,
    ) -> Option<Sighting<u32>> {
        let own = current_observation(candidacy, now)?;
        if let Some(claim) = intruder {
            self.intruder = Some((claim, now));
        }
        Some(own.sighting.convert_times(|at| to_millis(now.since(at))))
    }

    /// Handles the response of a voter to the inquiry from the time `sent`.
    pub(super) fn handle_sighting(&mut self, from: &NodeName, sent: Moment, sighting: &Sighting<u32>) {
        self.reports.retain(|report| report.from != *from || report.sent > sent);
        // The order of the names keeps the warnings the same from one step to the next.
        if let Err(at) = self.reports.binary_search_by(|report| report.from.cmp(from)) {
            let sighting = sighting.convert_times(|age| sent.minus(Duration::from_millis(age.into())));
            self.reports.insert(at, Report { from: from.clone(), sent, sighting });
        }
    }

    /// Updates the verdict and the warnings.
    pub(super) fn update(
        &mut self,
        candidacy: &Candidacy,
        group: &Electorate,
        vacancy_start: Moment,
        now: Moment,
    ) {
        self.reports.retain(|report| now < report.sighting.last_asked + SIGHTING_LIFETIME);
        self.intruder.take_if(|(_, reported)| now >= *reported + SIGHTING_LIFETIME);
        self.silence = None;
        let is_vacant = now >= vacancy_start;
        match (current_observation(candidacy, now), held_since(candidacy, now)) {
            (Some(_), Some(_)) if self.is_unreachable() => {}
            (Some(own), Some(held_since)) => {
                self.evaluate_answers(own, held_since, now);
                if !is_vacant {
                    self.judge_holder(held_since, group, now);
                }
            }
            (Some(own), None) => self.judge_standby(own, now),
            (None, _) => {}
        }
        // Without an observation, the addresses are new, or nobody can ask for them.
        if is_vacant || candidacy.observation.is_none() {
            self.unreachable_since = None;
        }
    }

    /// Sorts the answers that all candidates have received into those of this host, and those of intruders.
    fn evaluate_answers(&mut self, own: &Observation, held_since: Moment, now: Moment) {
        let reported = self.reports.iter().flat_map(|report| &report.sighting.answers);
        self.own_hardware.retain(|known| {
            !own.own_hardware.contains(known) && reported.clone().any(|it| it.claim.hardware == *known)
        });
        self.own_hardware.extend_from_slice(&own.own_hardware);
        let is_own = |claim: &Claim| self.own_hardware.contains(&claim.hardware);
        let last_answer =
            reported.clone().filter(|answer| is_own(&answer.claim)).map(|answer| answer.asked).max();
        self.last_answer = self.last_answer.max(last_answer);
        let settled = held_since + TAKEOVER_MARGIN;
        let has_all_answers = |report: &Report| report.sighting.all_answered >= Some(settled);
        if last_answer >= Some(settled) && self.reports.iter().any(has_all_answers) {
            self.failed_terms = FailedTerms::default();
        }
        // This host lists its interfaces with each question, so a later answer can come from a new one.
        let period = settled..=own.sighting.last_asked;
        let foreign = reported
            .chain(&own.sighting.answers)
            .filter(|answer| !is_own(&answer.claim) && period.contains(&answer.asked))
            .map(|answer| answer.claim);
        // The warning keeps its text for as long as the same host answers.
        let known = self.intruder().filter(|known| foreign.clone().any(|it| it.hardware == known.hardware));
        if let Some(claim) = known.or_else(|| foreign.clone().next()) {
            self.intruder = Some((claim, now));
        }
    }

    fn judge_holder(&mut self, held_since: Moment, group: &Electorate, now: Moment) {
        self.doubted_since = None;
        let has_no_answer = |report: &&Report| {
            let is_answered = |start| {
                let mut answers = report.sighting.answers.iter();
                answers.any(|it| it.asked >= start && self.own_hardware.contains(&it.claim.hardware))
            };
            report.sighting.window_start.is_some_and(|start| start >= held_since && !is_answered(start))
        };
        let unanswered = self.reports.iter().filter(has_no_answer);
        self.silence = unanswered.clone().next().map(|report| Silence::At(report.from.clone()));
        let accusers = unanswered.filter(|report| self.last_answer < report.sighting.window_start);
        let has_successor = accusers.clone().any(|report| {
            let can_lead = group.peer(&report.from).is_some_and(|peer| peer.record.offer.is_some());
            can_lead && accusers.clone().any(|other| other.sighting.is_in_contact_with(&report.sighting))
        });
        if has_successor {
            let mut heard = accusers.flat_map(|report| &report.sighting.neighbours);
            let was_mute = heard.any(|neighbour| self.own_hardware.contains(&neighbour.hardware));
            let retry_delay = (self.failed_terms.retry_delay * 2).clamp(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
            self.failed_terms = FailedTerms { retry_delay, next_try: now + retry_delay, was_mute };
            self.unreachable_since = Some(now);
        }
    }

    fn judge_standby(&mut self, own: &Observation, now: Moment) {
        let may_try = now >= self.failed_terms.next_try;
        let Some(silent_since) = silent_since(own) else {
            self.doubted_since = None;
            if may_try || !self.failed_terms.was_mute {
                self.unreachable_since.take_if(|since| own.sighting.all_answered > Some(*since));
            }
            return;
        };
        let has_held =
            |report: &&Report| report.sighting.held_since.is_some_and(|since| since <= silent_since);
        self.silence = self.reports.iter().find(has_held).map(|report| Silence::From(report.from.clone()));
        let others = self.reports.iter().filter(|report| report.sighting.held_since.is_none());
        let answered = others.clone().filter_map(|report| report.sighting.all_answered).max();
        if let Some(answered) = answered.filter(|at| *at >= silent_since) {
            let doubted_since = *self.doubted_since.get_or_insert(now);
            if answered.min(own.sighting.last_asked) >= doubted_since + DOUBT_TIME {
                self.unreachable_since = Some(now);
                self.failed_terms.was_mute = false;
            }
        } else {
            self.doubted_since = None;
            let mut answers = others.flat_map(|report| &report.sighting.answers);
            if may_try && answers.all(|answer| answer.asked < silent_since) {
                self.unreachable_since = None;
            }
        }
    }

    pub(super) fn add_warnings(&self, warnings: &mut Vec<String>) {
        if let Some(Claim { address, hardware }) = self.intruder() {
            warnings.push(format!(
                "the host with the hardware address {hardware} answers for {address}, but is not the leader; remove \
                 the address there, or choose an unused one"
            ));
        }
        let advice = "in the network of the address; check the switch ports and the firewalls of both hosts";
        match &self.silence {
            Some(Silence::At(name)) => {
                warnings.push(format!("'{name}' gets no answer from this leader {advice}"))
            }
            Some(Silence::From(name)) => {
                warnings.push(format!("the leader '{name}' does not answer {advice}"))
            }
            None => {}
        }
    }
}
