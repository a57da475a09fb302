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
//! Between only two hosts, nobody can tell which side is broken, so both only warn. An unreachable member is reached
//! again when all addresses answer it. Without a leader, it is enough that it exchanges questions with a candidate.
//!
//! Nothing here affects the guarantee of a single leader: the result only keeps a member from leading.

use super::exchange::{Candidacy, Observation};
use super::group::Electorate;
use super::step::StepContext;
use crate::model::{Moment, NodeName};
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
/// Time after the last sign of a leader from which no answers can be expected. It is longer than a usual takeover.
const VACANCY_TIME: Duration = Duration::from_secs(6);
/// Minimum time for which a leader is unreachable if its link works, but its kernel does not answer. Nothing shows the
/// end of such a fault, so the member can only try again.
const MUTE_LEADER_PENALTY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Verdict {
    /// Nothing shows that this member is unreachable.
    #[default]
    Trusted,
    /// Another candidate has had answers since this time, but this member has not.
    Doubted(Moment),
    /// Only contact after this time ends the verdict.
    Unreachable(Moment),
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
    verdict: Verdict,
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

/// Returns whether the recent questions of this member have gone unanswered. Such a member does not replace a leader,
/// whatever its priority is.
pub(super) fn lacks_answers(candidacy: &Candidacy) -> bool {
    candidacy.observation.as_ref().is_some_and(|own| own.misses >= DOUBT_MISSES)
}

impl AddressWatch {
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(self.verdict, Verdict::Unreachable(_))
    }

    pub(super) fn intruder(&self) -> Option<Claim> {
        self.intruder.map(|(claim, _)| claim)
    }

    /// Returns the request for the sightings of the other candidates, if it is due.
    pub(super) fn next_inquiry(
        &mut self,
        candidacy: &Candidacy,
        leader_confirmed: Option<Moment>,
        ctx: &StepContext<'_>,
    ) -> Option<BallotKind> {
        current_observation(candidacy, ctx.now)?;
        let is_holder = held_since(candidacy, ctx.now).is_some();
        let has_doubts = lacks_answers(candidacy) && !is_vacant(leader_confirmed, ctx.now);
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

    /// Updates the verdict and the warnings. `leader_confirmed` is the latest time at which a leader had a quorum.
    pub(super) fn update(
        &mut self,
        candidacy: &Candidacy,
        group: &Electorate,
        leader_confirmed: Option<Moment>,
        now: Moment,
    ) {
        self.reports.retain(|report| now < report.sighting.last_asked + SIGHTING_LIFETIME);
        self.intruder.take_if(|(_, reported)| now >= *reported + SIGHTING_LIFETIME);
        self.silence = None;
        if candidacy.observation.is_none() {
            // The addresses are new, or nobody can ask for them.
            self.verdict = Verdict::Trusted;
        }
        let Some(own) = current_observation(candidacy, now) else { return };
        self.verdict = match (self.verdict, held_since(candidacy, now)) {
            (Verdict::Unreachable(since), _) => {
                let has_contact = is_vacant(leader_confirmed, now)
                    && now >= since
                    && self.reports.iter().any(|report| report.sighting.is_in_contact_with(&own.sighting));
                let is_reached = has_contact || own.sighting.all_answered > Some(since);
                if is_reached { Verdict::Trusted } else { self.verdict }
            }
            (Verdict::Trusted | Verdict::Doubted(_), Some(held_since)) => {
                self.evaluate_answers(own, held_since, now);
                self.judge_holder(own, held_since, group, now)
            }
            (Verdict::Trusted | Verdict::Doubted(_), None) => self.judge_standby(own, now),
        };
    }

    /// Sorts the answers that all candidates have received into those of this host, and those of intruders.
    fn evaluate_answers(&mut self, own: &Observation, held_since: Moment, now: Moment) {
        let is_own = |claim: &Claim| own.own_hardware.contains(&claim.hardware);
        let reported = self.reports.iter().flat_map(|report| &report.sighting.answers);
        let last_answer =
            reported.clone().filter(|answer| is_own(&answer.claim)).map(|answer| answer.asked).max();
        self.last_answer = self.last_answer.max(last_answer);
        let foreign = reported
            .chain(&own.sighting.answers)
            .filter(|answer| !is_own(&answer.claim) && answer.asked >= held_since + TAKEOVER_MARGIN)
            .map(|answer| answer.claim);
        // The warning keeps its text for as long as the same host answers.
        let known = self.intruder().filter(|known| foreign.clone().any(|it| it.hardware == known.hardware));
        if let Some(claim) = known.or_else(|| foreign.clone().next()) {
            self.intruder = Some((claim, now));
        }
    }

    fn judge_holder(
        &mut self,
        own: &Observation,
        held_since: Moment,
        group: &Electorate,
        now: Moment,
    ) -> Verdict {
        let has_no_answer = |report: &&Report| {
            let is_answered = |start| {
                let mut answers = report.sighting.answers.iter();
                answers.any(|it| it.asked >= start && own.own_hardware.contains(&it.claim.hardware))
            };
            report.sighting.window_start.is_some_and(|start| start >= held_since && !is_answered(start))
        };
        let unanswered = self.reports.iter().filter(has_no_answer);
        self.silence = unanswered.clone().next().map(|report| Silence::At(report.from.clone()));
        let receives_own_questions = |report: &Report| {
            report.sighting.neighbours.iter().any(|neighbour| own.own_hardware.contains(&neighbour.hardware))
        };
        let accusers = unanswered.filter(|report| {
            // A network that passes questions, but has never passed an answer, may do the same to the next leader.
            let may_be_filtered = receives_own_questions(report) && report.sighting.all_answered.is_none();
            self.last_answer < report.sighting.window_start && !may_be_filtered
        });
        let successor = accusers.clone().find(|report| {
            let can_lead = group.peer(&report.from).is_some_and(|peer| peer.record.offer.is_some());
            can_lead && accusers.clone().any(|other| other.sighting.is_in_contact_with(&report.sighting))
        });
        match successor {
            Some(report) if receives_own_questions(report) => Verdict::Unreachable(now + MUTE_LEADER_PENALTY),
            Some(_) => Verdict::Unreachable(now),
            None => Verdict::Trusted,
        }
    }

    fn judge_standby(&mut self, own: &Observation, now: Moment) -> Verdict {
        let is_silent = |start: &Moment| own.sighting.answers.iter().all(|answer| answer.asked < *start);
        let Some(silent_since) = own.sighting.window_start.filter(is_silent) else { return Verdict::Trusted };
        let has_held =
            |report: &&Report| report.sighting.held_since.is_some_and(|since| since <= silent_since);
        self.silence = self.reports.iter().find(has_held).map(|report| Silence::From(report.from.clone()));
        let others = self.reports.iter().filter(|report| report.sighting.held_since.is_none());
        let answered = others.filter_map(|report| report.sighting.all_answered).max();
        match (self.verdict, answered.filter(|at| *at >= silent_since)) {
            (_, None) => Verdict::Trusted,
            (Verdict::Doubted(since), Some(at)) if at.min(own.sighting.last_asked) >= since + DOUBT_TIME => {
                Verdict::Unreachable(now)
            }
            (Verdict::Doubted(_), Some(_)) => self.verdict,
            (Verdict::Trusted | Verdict::Unreachable(_), Some(_)) => Verdict::Doubted(now),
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

fn is_vacant(leader_confirmed: Option<Moment>, now: Moment) -> bool {
    leader_confirmed.is_none_or(|at| now >= at + VACANCY_TIME)
}
