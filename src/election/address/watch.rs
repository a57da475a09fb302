//! Decides whether this member can be reached in the networks of the floating addresses. The votes do not show that,
//! because they may travel through another network.
//!
//! Each candidate asks for the addresses (`questions.rs`), and thereby also receives the questions of the other
//! candidates. A member judges only itself, from the [`Sighting`]s that it requests from the others. The leader requests
//! them all the time, and any other member only while its own questions go unanswered.
//!
//! All evidence belongs to one *segment*: the addresses that a host has on the same interface. What happens in one
//! segment says nothing about another, so each has its own questions and its own verdict (`segment.rs`).
//!
//! Only the leader's answers count, and the leader tells the others from which hardware addresses these come. Any other
//! answer can come from a router with proxy ARP in the wrong network, or from an interface that does not carry the
//! traffic of the address.
//!
//! Nothing here affects the guarantee of a single leader: the result only keeps a member from leading.

mod segment;

use crate::election::exchange::{Candidacy, LeaderHardware, Observation};
use crate::election::group::Electorate;
use crate::election::step::StepContext;
use crate::model::{Moment, NodeName};
use crate::wire::ballot::{BallotKind, to_millis};
use crate::wire::sighting::{Claim, LeaderNote, MAX_LEADER_HARDWARE, Sighting};
use segment::{SIGHTING_LIFETIME, SegmentWatch, foreign_claims, has_doubts};
use std::time::Duration;

/// Interval at which a member requests the sightings of the other candidates.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time after the end of a leader's votes in which the other candidates can take over, before the address is vacant.
const VACANCY_TIME: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub(in crate::election) struct AddressWatch {
    segments: Vec<SegmentWatch>,
    next_inquiry: Moment,
    /// Senders whose answers count for this member.
    pub(in crate::election) leader_hardware: LeaderHardware,
    /// Answer of a host that is not the leader, and the time at which the leader last reported it.
    intruder: Option<(Claim, Moment)>,
}

/// Returns the observations of this member, except for segments in which it has stopped asking.
fn current_observations(candidacy: &Candidacy, now: Moment) -> impl Iterator<Item = &Observation> {
    let all = candidacy.observations.iter().map(|own| &**own);
    all.filter(move |own| now < own.sighting.last_asked + SIGHTING_LIFETIME)
}

/// Returns the time since which this member has held the addresses, if it still does.
fn held_since(candidacy: &Candidacy, own: &Observation, now: Moment) -> Option<Moment> {
    // After a pause of the whole agent, the observation is outdated.
    let has_address = candidacy.address_expires.is_some_and(|expires| now < expires);
    own.sighting.held_since.filter(|_| has_address)
}

/// Returns the time at which the address is vacant, if a leader last had a quorum at the time `confirmed`, and its votes
/// are held for the time `hold`.
pub(in crate::election) fn vacancy_start(confirmed: Option<Moment>, hold: Duration) -> Moment {
    confirmed.map_or(Moment::ZERO, |at| at + hold + VACANCY_TIME)
}

impl AddressWatch {
    pub(in crate::election) fn is_unreachable(&self) -> bool {
        self.segments.iter().any(SegmentWatch::is_unreachable)
    }

    /// Returns whether this member can be expected to serve the addresses as well as a leader that it would replace
    /// because of its priority. Only answers since the time `ready_since` count.
    pub(in crate::election) fn is_proven(&self, candidacy: &Candidacy, ready_since: Moment) -> bool {
        candidacy.observations.iter().all(|own| {
            self.segments.iter().any(|segment| segment.is_for(own) && segment.is_proven(own, ready_since))
        })
    }

    pub(in crate::election) fn intruder(&self) -> Option<Claim> {
        self.intruder.map(|(claim, _)| claim)
    }

    /// Returns the request for the sightings of the other candidates, if it is due.
    pub(in crate::election) fn next_inquiry(
        &mut self,
        candidacy: &Candidacy,
        vacancy_start: Moment,
        ctx: &StepContext<'_>,
    ) -> Option<BallotKind> {
        let mut is_holder = false;
        let mut is_needed = false;
        for own in current_observations(candidacy, ctx.now) {
            is_holder |= held_since(candidacy, own, ctx.now).is_some();
            is_needed |= is_holder || self.is_unreachable() || has_doubts(own) && ctx.now < vacancy_start;
        }
        if !is_needed || !ctx.has_passed(self.next_inquiry) {
            return None;
        }
        self.next_inquiry = ctx.now + INQUIRY_INTERVAL;
        Some(BallotKind::Inquiry {
            sent: ctx.now.as_nanos(),
            address_digest: candidacy.address_digest,
            note: is_holder.then(|| self.leader_note()),
        })
    }

    fn leader_note(&self) -> LeaderNote {
        let mut hardware = Vec::new();
        for serving in self.segments.iter().flat_map(|segment| &segment.serving_hardware) {
            if hardware.len() < MAX_LEADER_HARDWARE && !hardware.contains(serving) {
                hardware.push(*serving);
            }
        }
        LeaderNote { hardware, intruder: self.intruder() }
    }

    /// Handles the inquiry of a member with the same addresses. Returns this member's sighting for each segment.
    pub(in crate::election) fn handle_inquiry(
        &mut self,
        candidacy: &Candidacy,
        note: Option<LeaderNote>,
        now: Moment,
    ) -> Vec<Sighting<u32>> {
        if let Some(LeaderNote { mut hardware, intruder }) = note {
            hardware.truncate(MAX_LEADER_HARDWARE);
            self.leader_hardware = LeaderHardware::Reported(hardware);
            self.intruder = intruder.map(|claim| (claim, now)).or(self.intruder);
        }
        let with_ages = |own: &Observation| own.sighting.convert_times(|at| to_millis(now.since(at)));
        current_observations(candidacy, now).map(with_ages).collect()
    }

    /// Handles the response of a voter to the inquiry from the time `sent`.
    pub(in crate::election) fn handle_sighting(
        &mut self,
        from: &NodeName,
        sent: Moment,
        sighting: &Sighting<u32>,
    ) {
        if let Some(segment) = self.segments.iter_mut().find(|it| it.contains(sighting.segment)) {
            let sighting = sighting.convert_times(|age| sent.minus(Duration::from_millis(age.into())));
            segment.record_sighting(from, sent, sighting);
        }
    }

    /// Updates the verdicts and the warnings.
    pub(in crate::election) fn update(
        &mut self,
        candidacy: &Candidacy,
        group: &Electorate,
        vacancy_start: Moment,
        now: Moment,
    ) {
        self.intruder.take_if(|(_, reported)| now >= *reported + SIGHTING_LIFETIME);
        // A verdict does not outlive its segment, whose addresses have changed or have moved to other interfaces.
        self.segments.retain(|segment| candidacy.observations.iter().any(|own| segment.is_for(own)));
        for own in &candidacy.observations {
            if !self.segments.iter().any(|segment| segment.is_for(own)) {
                self.segments.push(SegmentWatch::new(own));
            }
        }
        let is_vacant = now >= vacancy_start;
        let mut foreign = Vec::new();
        for segment in &mut self.segments {
            segment.forget_old_reports(now);
            if let Some(own) = current_observations(candidacy, now).find(|own| segment.is_for(own)) {
                match held_since(candidacy, own, now) {
                    Some(_) if segment.is_unreachable() => {}
                    Some(held_since) => {
                        foreign.extend(foreign_claims(own, held_since));
                        segment.evaluate_answers(own, held_since);
                        if !is_vacant {
                            segment.judge_holder(own, held_since, group, now);
                        }
                    }
                    None => segment.judge_standby(own, now),
                }
            }
            if is_vacant {
                segment.end_verdict();
            }
        }
        // The warning keeps its text for as long as the same host answers.
        let known = self.intruder().filter(|known| foreign.iter().any(|it| it.hardware == known.hardware));
        if let Some(claim) = known.or(foreign.first().copied()) {
            self.intruder = Some((claim, now));
        }
    }

    pub(in crate::election) fn add_warnings(&self, warnings: &mut Vec<String>) {
        if let Some(Claim { address, hardware }) = self.intruder() {
            warnings.push(format!(
                "the host with the hardware address {hardware} answers for {address}, but is not the leader; remove \
                 the address there, or choose an unused one"
            ));
        }
        warnings.extend(self.segments.iter().find_map(SegmentWatch::warning));
    }
}
