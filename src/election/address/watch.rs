//! Decides whether the leader has become unreachable in the network of its floating addresses. The votes do not show
//! that, because they may travel through another network.
//!
//! **If an address has answered in this term, and then stops answering all other candidates while two of these still
//! reach each other, the leader hands over.** Everything else is a warning: many networks filter or rewrite ARP, so an
//! address that has never answered may well work for the clients. The former leader is `failed` until the new leader
//! answers it, or until the address is vacant.
//!
//! Each candidate asks for the addresses (`questions.rs`), and thereby also receives the questions of the other
//! candidates. The leader requests their [`Sighting`]s, and judges each of its interfaces separately. Only answers from
//! the leader's hardware addresses count, because a router with proxy ARP also answers in the wrong network.
//!
//! Nothing here affects the guarantee of a single leader: the result only keeps a member from leading.

use crate::election::exchange::{Asking, Candidacy, LeaderHardware, Observation, Questioning};
use crate::election::group::Electorate;
use crate::election::step::StepContext;
use crate::model::{HardwareAddress, Moment, NodeName};
use crate::wire::ballot::{BallotKind, to_millis};
use crate::wire::sighting::{Answer, Claim, LeaderNote, MAX_LEADER_HARDWARE, Sighting};
use std::net::IpAddr;
use std::time::Duration;

/// Interval at which the leader requests the sightings of the other candidates.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a sighting of a candidate, or the leader's report of an intruder, stays valid.
const REPORT_LIFETIME: Duration = Duration::from_secs(4);
/// Longest time between two sightings of a candidate that does not count as a pause. It allows for one lost message.
const MAX_REPORT_GAP: Duration = Duration::from_millis(2500);
/// Time after a takeover in which a late answer can still come from the previous leader.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(1);

/// Sighting of another candidate. Its times are converted to this member's clock, and are never too late.
#[derive(Debug)]
struct Report {
    from: NodeName,
    /// Time at which the sighting was requested.
    sent: Moment,
    /// Time since which the sightings of this candidate have arrived without a pause. Silence during a pause does not
    /// count, because `stop_time` decides which pauses the address outlasts.
    unbroken_since: Moment,
    sighting: Sighting<Moment>,
}

/// What the leader knows about the addresses that it holds on one interface.
#[derive(Debug)]
struct HeldSegment {
    addresses: Vec<IpAddr>,
    held_since: Moment,
    /// Reports in the order of the names, which keeps the warnings the same from one step to the next.
    reports: Vec<Report>,
    /// Time of the latest question of another candidate that this host has answered in this term.
    last_answer: Option<Moment>,
}

impl HeldSegment {
    fn is_for(&self, own: &Observation) -> bool {
        self.addresses == own.addresses && Some(self.held_since) == own.sighting.held_since
    }

    fn record_sighting(&mut self, from: &NodeName, sent: Moment, sighting: Sighting<Moment>) {
        let mut report = Report { from: from.clone(), sent, unbroken_since: sent, sighting };
        let at = self.reports.partition_point(|known| known.from < *from);
        match self.reports.get_mut(at).filter(|known| known.from == *from) {
            Some(known) if known.sent >= sent => {}
            Some(known) => {
                if sent <= known.sent + MAX_REPORT_GAP {
                    report.unbroken_since = known.unbroken_since;
                }
                *known = report;
            }
            None => self.reports.insert(at, report),
        }
    }

    /// Returns the answers of this host that the other candidates have received in this term.
    fn own_answers(&self, own: &Observation) -> impl Iterator<Item = &Answer<Moment>> {
        let reported = self.reports.iter().flat_map(|report| &report.sighting.answers);
        reported.filter(|it| it.asked >= self.held_since && own.own_hardware.contains(&it.claim.hardware))
    }

    /// Returns the candidates whose recent questions have all gone unanswered.
    fn unanswered(&self) -> impl Iterator<Item = &Report> + Clone {
        self.reports.iter().filter(|report| {
            report.sighting.unanswered_since().is_some_and(|since| since >= report.unbroken_since)
        })
    }

    /// Returns whether the leader has to hand over. It does so only to a candidate that can lead, because an address
    /// that nobody holds is no better.
    fn has_stopped_answering(&self, own: &Observation, group: &Electorate) -> bool {
        let Some(last_answer) = self.last_answer else { return false };
        // A hardware address can change, so the leader must have read its own ones since the answers have stopped.
        let accusers = self.unanswered().filter(|report| {
            report
                .sighting
                .window_start
                .is_some_and(|start| last_answer < start && start < own.sighting.last_asked)
        });
        accusers.clone().any(|report| {
            let can_lead = group.peer(&report.from).is_some_and(|peer| peer.record.offer.is_some());
            can_lead && accusers.clone().any(|other| other.sighting.is_in_contact_with(&report.sighting))
        })
    }

    fn warning(&self, address: IpAddr) -> Option<String> {
        let Report { from, .. } = self.unanswered().next()?;
        Some(match self.last_answer {
            Some(_) => format!(
                "'{from}' gets no answer from this leader in the network of the address; check the switch ports and the \
                 firewalls of both hosts"
            ),
            None => format!(
                "the candidates cannot verify {address}, because it has not answered them in this term; only a \
                 \"check\" that pings the gateway makes a broken switch port cost the leadership"
            ),
        })
    }
}

#[derive(Debug, Default)]
pub(in crate::election) struct AddressWatch {
    /// Empty unless this member holds the addresses.
    segments: Vec<HeldSegment>,
    next_inquiry: Moment,
    /// Whether this member has given up the addresses because they had stopped answering.
    pub(super) has_given_up: bool,
    /// Whether this member knows of no leader that has had a quorum recently.
    pub(super) is_vacant: bool,
    /// Senders whose answers count for this member.
    pub(super) leader_hardware: LeaderHardware,
    /// Instructions for this member's questions. `None` while there is no leader.
    pub(in crate::election) questioning: Option<Questioning>,
    /// Answer of a host that is not the leader, and the time at which the leader last reported it.
    intruder: Option<(Claim, Moment)>,
}

impl AddressWatch {
    /// Returns whether this member must not lead. A vacancy only suspends that, because this member may be cut off.
    pub(in crate::election) fn is_unreachable(&self) -> bool {
        self.has_given_up && !self.is_vacant
    }

    pub(in crate::election) fn intruder(&self) -> Option<Claim> {
        self.intruder.map(|(claim, _)| claim)
    }

    /// Returns the segments that this member holds, each with this member's own observation.
    fn held<'a>(
        &'a self,
        candidacy: &'a Candidacy,
    ) -> impl Iterator<Item = (&'a HeldSegment, &'a Observation)> {
        let observations = candidacy.observations.iter();
        observations.filter_map(|own| Some((self.segments.iter().find(|it| it.is_for(own))?, &**own)))
    }

    /// Returns the leader's request for the sightings of the other candidates, if it is due.
    pub(super) fn next_inquiry(
        &mut self,
        candidacy: &Candidacy,
        ctx: &StepContext<'_>,
    ) -> Option<BallotKind> {
        if self.segments.is_empty() || !ctx.has_passed(self.next_inquiry) {
            return None;
        }
        self.next_inquiry = ctx.now + INQUIRY_INTERVAL;
        // Linux answers on every interface that receives a question, and some bonds name one of their ports.
        let mut hardware: Vec<HardwareAddress> = Vec::new();
        for (segment, own) in self.held(candidacy) {
            hardware.push(own.sighting.hardware);
            hardware.extend(segment.own_answers(own).map(|answer| answer.claim.hardware));
        }
        hardware.sort();
        hardware.dedup();
        hardware.truncate(MAX_LEADER_HARDWARE);
        let note = Some(LeaderNote { hardware, intruder: self.intruder() });
        Some(BallotKind::Inquiry { sent: ctx.now.as_nanos(), address_digest: candidacy.address_digest, note })
    }

    /// Handles the inquiry of a member with the same addresses. Returns this member's sighting for each segment.
    pub(super) fn handle_inquiry(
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
        let sightings = candidacy.observations.iter().map(|own| &own.sighting);
        // A leader of release 1.3.0 ignores a candidate whose last question is a few seconds old.
        sightings
            .map(|it| Sighting { last_asked: 0, ..it.convert_times(|at| to_millis(now.since(at))) })
            .collect()
    }

    /// Handles the response of a voter to the inquiry from the time `sent`.
    pub(super) fn handle_sighting(&mut self, from: &NodeName, sent: Moment, sighting: &Sighting<u32>) {
        if let Some(segment) = self.segments.iter_mut().find(|it| it.addresses.contains(&sighting.segment)) {
            let sighting = sighting.convert_times(|age| sent.minus(Duration::from_millis(age.into())));
            segment.record_sighting(from, sent, sighting);
        }
    }

    /// Updates the verdict and the intruder.
    pub(super) fn update(&mut self, candidacy: &Candidacy, group: &Electorate, now: Moment) {
        self.intruder.take_if(|(_, reported)| now >= *reported + REPORT_LIFETIME);
        // After a pause of the whole agent, the observations are outdated.
        let has_address = candidacy.address_expires.is_some_and(|expires| now < expires);
        let mut previous = std::mem::take(&mut self.segments);
        let mut foreign = Vec::new();
        for own in &candidacy.observations {
            let Some(held_since) = own.sighting.held_since.filter(|_| has_address) else { continue };
            let mut segment = match previous.iter().position(|it| it.is_for(own)) {
                Some(at) => previous.swap_remove(at),
                None => HeldSegment {
                    addresses: own.addresses.clone(),
                    held_since,
                    reports: Vec::new(),
                    last_answer: None,
                },
            };
            segment.reports.retain(|report| now < report.sent + REPORT_LIFETIME);
            segment.last_answer =
                segment.own_answers(own).map(|it| it.asked).chain(segment.last_answer).max();
            self.has_given_up |= segment.has_stopped_answering(own, group);
            self.segments.push(segment);
            // The answers that other candidates receive do not count, because these may be in the wrong network.
            let settled = own.sighting.answers.iter().filter(|it| it.asked >= held_since + TAKEOVER_MARGIN);
            foreign.extend(settled.map(|it| it.claim).filter(|it| !own.own_hardware.contains(&it.hardware)));
        }
        let mut testable =
            candidacy.observations.iter().filter(|own| own.asking == Asking::Possible).peekable();
        let is_answered = testable.peek().is_some() && testable.all(|own| own.is_answered);
        // There are no observations after a reload has changed the addresses.
        self.has_given_up &= !(is_answered || candidacy.observations.is_empty());
        // The warning keeps its text for as long as the same host answers.
        let known = self.intruder().filter(|known| foreign.iter().any(|it| it.hardware == known.hardware));
        if let Some(claim) = known.or(foreign.first().copied()) {
            self.intruder = Some((claim, now));
        }
    }

    pub(in crate::election) fn add_warnings(&self, candidacy: &Candidacy, warnings: &mut Vec<String>) {
        if let Some(Claim { address, hardware }) = self.intruder() {
            warnings.push(format!(
                "the host with the hardware address {hardware} answers for {address}, but is not the leader; remove \
                 the address there, or choose an unused one, unless that host is a router with proxy ARP"
            ));
        }
        if let Some(own) = candidacy.observations.iter().find(|own| own.asking == Asking::NoSource) {
            warnings.push(format!(
                "this host cannot verify {}, because it has no address of its own in that network; give it one",
                own.sighting.segment
            ));
        }
        warnings
            .extend(self.held(candidacy).find_map(|(segment, own)| segment.warning(own.sighting.segment)));
    }
}
