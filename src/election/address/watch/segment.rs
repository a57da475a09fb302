//! The verdict for one segment.
//!
//! A member is *unreachable* if the network works between two other hosts, but not for this member:
//!
//! * The leader answers no candidate, while two candidates receive each other's questions. It hands over only if one of
//!   these two can lead, because an address that nobody holds is no better.
//! * Any other member gets no answer, while another candidate gets answers.
//!
//! Between only two hosts, nobody can tell which side is broken, so both only warn. Silence during a pause of the leader
//! or of its gossip does not count, because `stop_time` decides which pauses the address outlasts.
//!
//! The verdict lasts only while it helps another member to serve the address. So it ends when the address is vacant,
//! when the leader answers nobody either, or when all addresses answer this member. Once the faults stop changing, the
//! candidates therefore try one after the other, until one is answered. After each term without answers, a member waits
//! twice as long for its next try, so that the address comes to rest in a network that filters all answers.
//!
//! A leader is *mute* if it is unreachable although its questions arrive. The answers that it gets later say nothing
//! about such a fault. So it waits for its next try in any case, and does not replace a leader because of its priority.
//! The same holds for a former leader that cannot ask.

use crate::election::exchange::{Asking, Observation};
use crate::election::group::Electorate;
use crate::model::{HardwareAddress, Moment, NodeName};
use crate::wire::sighting::{Claim, Sighting};
use std::net::IpAddr;
use std::time::Duration;

/// Time after its last question for which a sighting counts.
pub(super) const SIGHTING_LIFETIME: Duration = Duration::from_secs(4);
/// Longest time between two sightings of a candidate that does not count as a pause. It allows for one lost message, and
/// is shorter than any window of questions.
const MAX_REPORT_GAP: Duration = Duration::from_millis(2500);
/// Number of unanswered questions in a row after which a member doubts that it is in the network.
const DOUBT_MISSES: usize = 4;
/// Minimum time for which another candidate gets answers that this member does not get, before this one is unreachable.
const DOUBT_TIME: Duration = Duration::from_secs(3);
/// Time after a takeover in which a late answer can still come from the previous leader.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(1);
/// Time for which the answer of another host counts, for each address of the segment. The holder asks twice in this time.
const CLAIM_LIFETIME: Duration = Duration::from_secs(2);
/// Time between the first term without answers and the next try. It doubles with each further such term.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(30);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// Record of the terms without answers that this member has had since it was last answered as the leader.
#[derive(Clone, Copy, Debug)]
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
    /// Time since which the sightings of this candidate have arrived without a pause.
    unbroken_since: Moment,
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
pub(super) struct SegmentWatch {
    addresses: Vec<IpAddr>,
    unreachable_since: Option<Moment>,
    /// Time since which another candidate has had answers, but this member has not.
    doubted_since: Option<Moment>,
    failed_terms: Option<FailedTerms>,
    /// Hardware addresses of this host whose answers show that it serves the floating addresses.
    pub(super) serving_hardware: Vec<HardwareAddress>,
    reports: Vec<Report>,
    /// Time of the latest question of another candidate that this host has answered.
    last_answer: Option<Moment>,
    silence: Option<Silence>,
}

/// Returns whether this member's last questions have gone unanswered.
pub(super) fn has_doubts(own: &Observation) -> bool {
    matches!(own.asking, Asking::Possible { misses } if misses >= DOUBT_MISSES)
}

/// Returns the answers of other hosts to the questions of the holder. What the other candidates receive does not count,
/// because they may be in the wrong network.
pub(super) fn foreign_claims(own: &Observation, held_since: Moment) -> impl Iterator<Item = Claim> {
    let lifetime = CLAIM_LIFETIME * own.addresses.len() as u32;
    let earliest = own.sighting.last_asked.minus(lifetime).max(held_since + TAKEOVER_MARGIN);
    let recent = own.sighting.answers.iter().filter(move |answer| answer.asked >= earliest);
    recent.map(|answer| answer.claim).filter(|claim| !own.own_hardware.contains(&claim.hardware))
}

impl SegmentWatch {
    pub(super) fn new(own: &Observation) -> SegmentWatch {
        SegmentWatch { addresses: own.addresses.clone(), ..SegmentWatch::default() }
    }

    pub(super) fn is_for(&self, own: &Observation) -> bool {
        self.addresses == own.addresses
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.addresses.contains(&address)
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.unreachable_since.is_some()
    }

    pub(super) fn end_verdict(&mut self) {
        self.unreachable_since = None;
    }

    /// Returns whether the answers that this member gets can show that the fault of its last term has ended.
    fn can_test_repair(&self, own: &Observation) -> bool {
        self.failed_terms.is_none_or(|terms| !terms.was_mute && own.asking != Asking::Impossible)
    }

    pub(super) fn is_proven(&self, own: &Observation, ready_since: Moment) -> bool {
        let is_answered = !has_doubts(own) && own.sighting.all_answered >= Some(ready_since);
        self.can_test_repair(own) && (is_answered || own.asking == Asking::Impossible)
    }

    pub(super) fn record_sighting(&mut self, from: &NodeName, sent: Moment, sighting: Sighting<Moment>) {
        let mut report = Report { from: from.clone(), sent, unbroken_since: sent, sighting };
        // The order of the names keeps the warnings the same from one step to the next.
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

    pub(super) fn forget_old_reports(&mut self, now: Moment) {
        self.reports.retain(|report| now < report.sighting.last_asked + SIGHTING_LIFETIME);
        self.silence = None;
    }

    /// Evaluates the answers that the other candidates have received while this host holds the addresses.
    pub(super) fn evaluate_answers(&mut self, own: &Observation, held_since: Moment) {
        let reported = self.reports.iter().flat_map(|report| &report.sighting.answers);
        // Linux answers on every interface that receives a question, and some bonds name one of their ports in an
        // answer. Such answers show nothing about the interface of the addresses, unless that works in both directions.
        let has_contact = self.reports.iter().any(|report| {
            own.sighting.hears(report.sighting.hardware) && report.sighting.hears(own.sighting.hardware)
        });
        let has_answered = |hardware| reported.clone().any(|answer| answer.claim.hardware == hardware);
        let others = own.own_hardware.iter().filter(|it| has_contact && has_answered(**it));
        self.serving_hardware = [own.sighting.hardware].iter().chain(others).copied().collect();
        let served = reported.filter(|answer| self.serving_hardware.contains(&answer.claim.hardware));
        let last_answer = served.map(|answer| answer.asked).max();
        self.last_answer = self.last_answer.max(last_answer);
        let settled = Some(held_since + TAKEOVER_MARGIN);
        if last_answer >= settled && self.reports.iter().any(|it| it.sighting.all_answered >= settled) {
            self.failed_terms = None;
        }
    }

    pub(super) fn judge_holder(
        &mut self,
        own: &Observation,
        held_since: Moment,
        group: &Electorate,
        now: Moment,
    ) {
        self.doubted_since = None;
        let has_no_answer = |report: &&Report| {
            let is_answered = |start| {
                let mut answers = report.sighting.answers.iter();
                answers.any(|it| it.asked >= start && self.serving_hardware.contains(&it.claim.hardware))
            };
            let earliest = held_since.max(report.unbroken_since);
            report.sighting.window_start.is_some_and(|start| start >= earliest && !is_answered(start))
        };
        let unanswered = self.reports.iter().filter(has_no_answer);
        // After a change of this host's hardware address, only the candidate knows that the earlier answers counted.
        let agrees = |report: &&Report| report.sighting.last_answered < report.sighting.window_start;
        self.silence = unanswered.clone().find(agrees).map(|report| Silence::At(report.from.clone()));
        let accusers = unanswered.filter(|report| self.last_answer < report.sighting.window_start);
        let has_successor = accusers.clone().any(|report| {
            let can_lead = group.peer(&report.from).is_some_and(|peer| peer.record.offer.is_some());
            can_lead && accusers.clone().any(|other| other.sighting.is_in_contact_with(&report.sighting))
        });
        if has_successor {
            let was_mute = accusers.clone().any(|report| report.sighting.hears(own.sighting.hardware));
            let retry_delay = self
                .failed_terms
                .map_or(FIRST_RETRY_DELAY, |terms| MAX_RETRY_DELAY.min(terms.retry_delay * 2));
            self.failed_terms = Some(FailedTerms { retry_delay, next_try: now + retry_delay, was_mute });
            self.unreachable_since = Some(now);
        }
    }

    pub(super) fn judge_standby(&mut self, own: &Observation, now: Moment) {
        let may_try = self.failed_terms.is_none_or(|terms| now >= terms.next_try);
        let silent_since =
            own.sighting.window_start.filter(|start| own.sighting.last_answered < Some(*start));
        let Some(silent_since) = silent_since else {
            self.doubted_since = None;
            if may_try || self.can_test_repair(own) {
                let cannot_ask = own.asking == Asking::Impossible;
                self.unreachable_since
                    .take_if(|since| cannot_ask || own.sighting.all_answered > Some(*since));
            }
            return;
        };
        let has_held = |report: &&Report| {
            report.sighting.held_since.is_some_and(|since| since.max(report.unbroken_since) <= silent_since)
        };
        self.silence = self.reports.iter().find(has_held).map(|report| Silence::From(report.from.clone()));
        let mut others = self.reports.iter().filter(|report| report.sighting.held_since.is_none());
        let answered = others.clone().filter_map(|report| report.sighting.all_answered).max();
        if let Some(answered) = answered.filter(|at| *at >= silent_since) {
            let doubted_since = *self.doubted_since.get_or_insert(now);
            if answered.min(own.sighting.last_asked) >= doubted_since + DOUBT_TIME {
                self.unreachable_since = Some(now);
                if let Some(terms) = &mut self.failed_terms {
                    terms.was_mute = false;
                }
            }
        } else {
            self.doubted_since = None;
            if may_try && others.all(|report| report.sighting.last_answered < Some(silent_since)) {
                self.unreachable_since = None;
            }
        }
    }

    pub(super) fn warning(&self) -> Option<String> {
        let advice = "in the network of the address; check the switch ports and the firewalls of both hosts";
        Some(match self.silence.as_ref()? {
            Silence::At(name) => format!("'{name}' gets no answer from this leader {advice}"),
            Silence::From(name) => format!("the leader '{name}' does not answer {advice}"),
        })
    }
}
