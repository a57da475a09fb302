//! Checks of the member events and the membership table of a process.

use serf::membership::{Members, Row, State};
use serf::messaging::name_vote::NameLost;
use serf::model::{Incarnation, MemberEvent, MemberEventKind, MemberEvents, NodeName, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

/// State of a member in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Alive,
    Suspect,
    Failed,
    /// Left the cluster gracefully.
    Left,
}

impl Phase {
    fn is_present(self) -> bool {
        matches!(self, Phase::Alive | Phase::Suspect)
    }
}

/// State of a table row at the time of an inspection.
#[derive(Clone, Debug)]
pub(crate) struct ObservedRow {
    pub name: NodeName,
    /// Highest accepted incarnation.
    pub incarnation: Incarnation,
    pub phase: Phase,
}

impl From<&Row> for ObservedRow {
    fn from(row: &Row) -> ObservedRow {
        let phase = match row.state {
            State::Alive => Phase::Alive,
            State::Suspect(_) => Phase::Suspect,
            State::Failed => Phase::Failed,
            State::Left => Phase::Left,
        };
        ObservedRow { name: row.name.clone(), incarnation: row.incarnation, phase }
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipViolation {
    /// An event was reported that cannot follow the previous event of the same member.
    EventOutOfOrder { subject: NodeName, before: Option<MemberEventKind>, event: MemberEventKind },
    /// The status of the member in an event does not match the kind of the event.
    EventContradictsItself { subject: NodeName, event: MemberEventKind, status: Status },
    /// The state of a row does not match the last reported event.
    EventsContradictTable { subject: NodeName, reported: Option<MemberEventKind>, phase: Option<Phase> },
    /// The incarnation of a row decreased.
    IncarnationDecreased { subject: NodeName, from: Incarnation, to: Incarnation },
    /// A failed or left member became alive again without a higher incarnation.
    ReturnedWithoutRefutation { subject: NodeName, incarnation: Incarnation },
    /// A row has a higher incarnation than the member itself has ever used.
    UnknownIncarnation { subject: NodeName, known: Incarnation, highest: Incarnation },
    /// A running process does not list itself as alive, although it is not leaving.
    LocalMemberNotAlive,
    /// A datagram exceeds the maximum size.
    Oversized { len: usize, budget: usize },
    /// A message was sent to an address that belongs to no member and has sent no request.
    SentToOutsider { to: SocketAddr },
    /// A queue contains more messages than there are members.
    QueueTooLong { queued: usize, names: usize },
    /// The timer of a process expired repeatedly at the same time.
    BusyLoop,
    /// An event of the same kind was delivered twice in a row for a member.
    DeliveredTwice { subject: NodeName, kind: MemberEventKind },
    /// The last delivered event of a member differs from the last reported one.
    DeliveryDiffers {
        subject: NodeName,
        reported: Option<MemberEventKind>,
        delivered: Option<MemberEventKind>,
    },
    /// A reachable member was reported as failed.
    ReachableMemberFailed { subject: NodeName },
    /// A process gave up its name, but there is no conflicting process.
    NameLostWithoutConflict { theirs: SocketAddr },
}

impl fmt::Display for MembershipViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Number of state changes that an observer has seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    /// Changes from alive to suspect.
    pub suspicions: u64,
    /// Changes from suspect to alive.
    pub refutations: u64,
    /// Changes from failed or left to alive.
    pub returns: u64,
}

/// Checks the member events and the table of one process.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    /// Members with a row, sorted by name like the table.
    known: BTreeMap<NodeName, Known>,
    /// Last delivered event of each member, except updates. Removed members are not included.
    delivered: BTreeMap<NodeName, MemberEventKind>,
    /// Members whose state was requested from the member itself. The reply can change a failed member to alive without
    /// a higher incarnation.
    pub confirmed: BTreeSet<NodeName>,
    /// Members that have had a secondhand row. Until they join, events can report their leave and their removal.
    secondhand: BTreeSet<NodeName>,
    /// Members that a secondhand row has listed as failed. An operator can mark such a member as left, even if the
    /// handlers have received an earlier leave.
    secondhand_failures: BTreeSet<NodeName>,
    /// Members that the snapshot had as alive, and about which the process has reported nothing. The first event about
    /// such a member can be a departure that the process has missed.
    pub unreported: BTreeSet<NodeName>,
    /// Members whose join may be delivered once more, because another member has departed from their address.
    survivors: BTreeMap<NodeName, usize>,
    /// Members with a departure that the previous process has left to this one. It can precede a missed departure.
    pub unhandled: BTreeSet<NodeName>,
    /// Number of observed state changes.
    pub seen: Seen,
}

/// Last reported event of a member, except updates, and the last inspected state of its row.
#[derive(Debug)]
struct Known {
    reported: MemberEventKind,
    observed_row: Option<ObservedRow>,
}

impl Observer {
    /// Checks the order of member events. Joins alternate with leaves or failures, only present members are updated,
    /// and only failed or left ones are removed. A missed departure needs no join before it.
    pub(crate) fn event(&mut self, event: &MemberEvent) -> Result<(), MembershipViolation> {
        use MemberEventKind::{Failed, Join, Leave, Reap, Update};
        let subject = event.member.name.clone();
        let kind = event.kind;
        let status = event.member.status;
        let before = self.known.get(&subject).map(|k| k.reported);
        let is_missed = self.is_missed_departure(event);
        self.unreported.remove(&subject);
        if let Some(survivor) = event.address_sharer.clone().filter(|_| kind.is_departure()) {
            *self.survivors.entry(survivor).or_default() += 1;
        }
        if !is_missed && matches!(kind, Leave | Reap) && self.is_unannounced(&subject) {
            return Ok(());
        }
        let follows = match kind {
            _ if is_missed => true,
            Join => matches!(before, None | Some(Leave | Failed)),
            // An operator can mark a failed member as left.
            Leave => matches!(before, Some(Join | Failed)),
            Failed | Update => before == Some(Join),
            Reap => matches!(before, Some(Leave | Failed)),
        };
        if !follows {
            return Err(MembershipViolation::EventOutOfOrder { subject, before, event: kind });
        }
        let fits = match kind {
            Join | Update => matches!(status, Status::Alive | Status::Leaving),
            Leave => status == Status::Left,
            Failed => status == Status::Failed,
            Reap => matches!(status, Status::Left | Status::Failed),
        };
        if !fits {
            return Err(MembershipViolation::EventContradictsItself { subject, event: kind, status });
        }
        match (kind, self.known.get_mut(&subject)) {
            _ if is_missed => drop(self.secondhand.insert(subject)),
            (Update, _) => {}
            (Reap, _) => drop(self.known.remove(&subject)),
            (Join | Leave | Failed, Some(known)) => known.reported = kind,
            (Join | Leave | Failed, None) => {
                self.known.insert(subject, Known { reported: kind, observed_row: None });
            }
        }
        Ok(())
    }

    pub(crate) fn record_secondhand_row(&mut self, name: NodeName, status: Status) {
        if status == Status::Failed {
            self.secondhand_failures.insert(name.clone());
        }
        self.secondhand.insert(name);
    }

    pub(crate) fn is_missed_departure(&self, event: &MemberEvent) -> bool {
        matches!(event.kind, MemberEventKind::Leave | MemberEventKind::Failed)
            && self.unreported.contains(&event.member.name)
    }

    /// Returns whether the member has had a secondhand row, or a missed or unhandled departure, and has no other row now.
    pub(crate) fn is_unannounced(&self, name: &NodeName) -> bool {
        (self.secondhand.contains(name) || self.unhandled.contains(name)) && !self.known.contains_key(name)
    }

    /// Checks the events that are delivered to handlers after coalescing.
    pub(crate) fn check_delivery(&mut self, events: &MemberEvents) -> Result<(), MembershipViolation> {
        use MemberEventKind::{Join, Leave, Reap, Update};
        let kind = events.kind;
        for member in &events.members {
            let subject = member.name.clone();
            let before = match kind {
                Update => continue,
                Reap => self.delivered.remove(&subject),
                _ => self.delivered.insert(subject.clone(), kind),
            };
            if before != Some(kind) {
                continue;
            }
            let may_repeat = if kind == Join {
                self.survivors.get_mut(&subject).filter(|left| **left > 0).map(|left| *left -= 1).is_some()
            } else {
                self.unhandled.contains(&subject)
                    || kind == Leave && self.secondhand_failures.contains(&subject)
            };
            if !may_repeat {
                return Err(MembershipViolation::DeliveredTwice { subject, kind });
            }
        }
        Ok(())
    }

    /// Checks that handlers have received the last event of every member. This holds only when no events are waiting
    /// to be coalesced.
    pub(crate) fn check_last_deliveries(&self) -> Result<(), MembershipViolation> {
        for subject in self.known.keys().chain(self.delivered.keys()) {
            let reported = self.known.get(subject).map(|k| k.reported);
            let delivered = self.delivered.get(subject).copied();
            if reported != delivered && !self.is_unannounced(subject) {
                return Err(MembershipViolation::DeliveryDiffers {
                    subject: subject.clone(),
                    reported,
                    delivered,
                });
            }
        }
        Ok(())
    }

    /// Checks all rows of the table, in the order of their names. `own_incarnations` contains the highest incarnation
    /// that each member has given itself.
    pub(crate) fn table(
        &mut self,
        mut rows: impl Iterator<Item = ObservedRow>,
        own_incarnations: &BTreeMap<NodeName, Incarnation>,
    ) -> Result<(), MembershipViolation> {
        let mut known = self.known.iter_mut();
        loop {
            // The table and the reported events have to contain the same members. Both are sorted by name.
            let (now, (name, known)) = match (rows.next(), known.next()) {
                (None, None) => return Ok(()),
                (Some(now), Some(known)) if now.name == *known.0 => (now, known),
                (now, known) => {
                    let subject = now.as_ref().map(|n| &n.name).or(known.as_ref().map(|k| k.0)).cloned();
                    let subject = subject.expect("one of the two is there");
                    let reported = known.map(|k| k.1.reported);
                    let phase = now.map(|n| n.phase);
                    return Err(MembershipViolation::EventsContradictTable { subject, reported, phase });
                }
            };
            if !agree(known.reported, now.phase) {
                let subject = name.clone();
                let reported = Some(known.reported);
                let phase = Some(now.phase);
                return Err(MembershipViolation::EventsContradictTable { subject, reported, phase });
            }
            if known.observed_row.as_ref().is_none_or(|before| before.incarnation != now.incarnation) {
                let most = own_incarnations.get(name).copied().unwrap_or_default();
                if now.incarnation > most {
                    let subject = name.clone();
                    let known = now.incarnation;
                    return Err(MembershipViolation::UnknownIncarnation { subject, known, highest: most });
                }
            }
            // Members about which insiders send false information can reset their own state, also to a lower
            // incarnation.
            let is_unreliable = own_incarnations.get(name) == Some(&Incarnation::LAST);
            if let Some(before) = &known.observed_row
                && let Err(violation) = progress(before, &now, &mut self.seen)
                && !is_unreliable
                && !self.confirmed.remove(name)
            {
                return Err(violation);
            }
            known.observed_row = Some(now);
        }
    }
}

/// Returns whether the last reported event of a member matches the state of its row.
fn agree(reported: MemberEventKind, phase: Phase) -> bool {
    use MemberEventKind::{Failed, Join, Leave, Reap, Update};
    match reported {
        Join => phase.is_present(),
        Failed => phase == Phase::Failed,
        Leave => phase == Phase::Left,
        // Updates are not stored as the last event, and a removal deletes the entry.
        Update | Reap => false,
    }
}

fn progress(before: &ObservedRow, now: &ObservedRow, seen: &mut Seen) -> Result<(), MembershipViolation> {
    if now.incarnation < before.incarnation {
        let from = before.incarnation;
        let to = now.incarnation;
        return Err(MembershipViolation::IncarnationDecreased { subject: now.name.clone(), from, to });
    }
    match (before.phase, now.phase) {
        (Phase::Failed | Phase::Left, phase) if phase.is_present() => {
            seen.returns += 1;
            if now.incarnation == before.incarnation {
                let subject = now.name.clone();
                let incarnation = now.incarnation;
                return Err(MembershipViolation::ReturnedWithoutRefutation { subject, incarnation });
            }
        }
        (Phase::Alive, Phase::Suspect) => seen.suspicions += 1,
        (Phase::Suspect, Phase::Alive) => seen.refutations += 1,
        _ => {}
    }
    Ok(())
}

/// Checks that a running process lists itself as alive. This does not apply to leaving members.
pub(crate) fn check_local_member(me: &Row) -> Result<(), MembershipViolation> {
    if me.status() == Status::Alive { Ok(()) } else { Err(MembershipViolation::LocalMemberNotAlive) }
}

/// Checks that a queue has at most one message of its kind for each member.
pub(crate) fn check_queue_length(queued: usize, names: usize) -> Result<(), MembershipViolation> {
    if queued <= names { Ok(()) } else { Err(MembershipViolation::QueueTooLong { queued, names }) }
}

/// Checks that a datagram does not exceed the maximum size.
pub(crate) fn check_datagram_size(len: usize, members: &Members) -> Result<(), MembershipViolation> {
    let budget = members.config().datagram_budget;
    if len <= budget { Ok(()) } else { Err(MembershipViolation::Oversized { len, budget }) }
}

/// Checks that messages are sent only to members and to addresses from which a request was received. Addresses that
/// only occur in a message must not be used.
pub(crate) fn check_destination(
    to: SocketAddr,
    members: &BTreeSet<SocketAddr>,
    request_addrs: &[SocketAddr],
) -> Result<(), MembershipViolation> {
    if members.contains(&to) || request_addrs.contains(&to) {
        return Ok(());
    }
    Err(MembershipViolation::SentToOutsider { to })
}

/// Checks that the process that gives up its name conflicts with another one at the address that the vote determined.
/// `holders` is the number of such processes.
pub(crate) fn check_name_lost(holders: usize, lost: &NameLost) -> Result<(), MembershipViolation> {
    let is_held = holders > 0 && lost.theirs != lost.ours;
    if is_held { Ok(()) } else { Err(MembershipViolation::NameLostWithoutConflict { theirs: lost.theirs }) }
}

/// Checks that a process is not woken too often at the same time, which would be a busy loop.
pub(crate) fn check_wakeups(wakes_at_once: u32) -> Result<(), MembershipViolation> {
    const MOST: u32 = 64;
    if wakes_at_once < MOST { Ok(()) } else { Err(MembershipViolation::BusyLoop) }
}
