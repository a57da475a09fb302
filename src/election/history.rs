//! Records the recent leader changes of one election, for `serf leader -history` and for the log. The history is purely
//! informational: it affects no decision and causes no message.

use super::change::{Cause, Change, ChangeKind, Departure};
use super::exchange::Candidacy;
use super::lapse::Lapse;
use super::reason::Reason;
use super::step::StepContext;
use crate::membership::Row;
use crate::model::{CheckState, Moment, Network, NodeName, ResultTag, Status, Text};
use crate::wire::ballot::{Ballot, BallotKind};
use log::Level;
use std::time::Duration;

/// Maximum number of changes that are shown.
const MAX_CHANGES: usize = 16;

/// Minimum duration of a period without a leader for it to be listed separately in the history. If a new leader appears
/// sooner, the history shows only the takeover.
const MIN_VACANCY: Duration = Duration::from_secs(5);

/// Time after a former leader's last vote request during which its tags are read to find out why it stepped down.
const TAG_DELAY: Duration = Duration::from_secs(2);

/// Copy of a history for operators.
#[derive(Clone, Debug)]
pub struct LeaderHistory {
    /// Time since which this member has taken part in the election.
    pub since: Moment,
    /// Changes, the oldest first.
    pub changes: Vec<Change>,
    /// Occasions on which this host briefly lost the floating address, oldest first. This list has its own size limit,
    /// so its entries never evict leader changes.
    pub lapses: Vec<Lapse>,
}

/// State of an election after a step.
pub(super) struct Sighting {
    pub(super) leader: Option<NodeName>,
    /// Whether this member has won the votes, and waits for its address or its `start` script.
    pub(super) is_taking_over: bool,
    /// Time at which this member's own term as leader ended, and the cause. Used only if that term has just ended.
    pub(super) own_end: (Moment, Cause),
    /// Whether this member cannot reach a majority of the voters. Always false in a two-host election (`pair`), which
    /// needs no majority.
    pub(super) is_isolated: bool,
}

/// Identifies a term by the process id and the round number in the leader's vote requests.
type TermId = (u64, u32);

/// Latest term that this member has seen.
#[derive(Debug)]
struct Term {
    leader: NodeName,
    /// Id of the term. `None` if the leader is this member, or an agent that sends no vote requests.
    id: Option<TermId>,
    /// Reason why the term ended. While the term lasts, this is a provisional value based on the leader's latest
    /// message.
    cause: Cause,
    last_request: Moment,
    has_ended: bool,
}

/// Deadlines for logging the latest leader change. Logging is delayed to wait for two details: the successor, and the
/// former leader's updated tags, which show why it stepped down.
#[derive(Debug)]
struct Unsettled {
    tags_until: Moment,
    successor_until: Moment,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// `None` before the first step.
    since: Option<Moment>,
    /// Leader changes, oldest first. The list keeps one more entry than is displayed. A "no leader" entry is removed
    /// again if a new leader appears quickly, and such a temporary entry must not evict an older one for good.
    changes: Vec<Change>,
    term: Option<Term>,
    /// Sender of the latest request that claims the leadership.
    claim: Option<(NodeName, TermId)>,
    was_taking_over: bool,
    unsettled: Option<Unsettled>,
    /// Floating addresses that this member held in its latest term. They are copied here because a reload may remove
    /// them from the configuration before the change is logged.
    addresses: Vec<Network>,
    /// Successor that this member named at the end of its latest term.
    pub(super) proposed_successor: Option<NodeName>,
}

impl History {
    pub(super) fn to_copy(&self, candidacy: &Candidacy, now: Moment) -> LeaderHistory {
        let hidden = self.changes.len().saturating_sub(MAX_CHANGES);
        LeaderHistory {
            since: self.since.unwrap_or(now),
            changes: self.changes.iter().skip(hidden).cloned().collect(),
            lapses: candidacy.details.lapses.to_vec(),
        }
    }

    /// Returns the latest leader change. The entry for the first leader that this member saw is not a change, and is
    /// skipped.
    pub(super) fn latest_change(&self) -> Option<&Change> {
        self.changes.last().filter(|change| change.kind.departure().is_some())
    }

    /// Inspects an election message for hints about why the current leader's term ends, such as a voluntary handover or
    /// a restart.
    pub(super) fn record_ballot(&mut self, ballot: &Ballot, now: Moment) {
        let cause = match ballot.kind {
            BallotKind::Request { confirmed_ms: Some(_), .. } => {
                self.claim = Some((ballot.from.clone(), (ballot.process, ballot.round)));
                Cause::Silent
            }
            BallotKind::Request { .. } | BallotKind::Release(_) => Cause::HandedOver,
            _ => return,
        };
        let Some(term) = self.term.as_mut().filter(|term| term.leader == ballot.from) else { return };
        let Some((process, round)) = term.id else { return };
        let is_renewal = matches!(ballot.kind, BallotKind::Request { hold_ms: 1.., .. });
        if is_renewal && (ballot.process, ballot.round) == (process, round) {
            term.last_request = now;
        }
        if !term.has_ended && ballot.process != process {
            term.cause = Cause::Restarted;
        } else if !term.has_ended && ballot.round >= round {
            term.cause = cause;
        }
    }

    /// Records that a second leader has stepped down in favour of this member.
    pub(super) fn record_former_rival(
        &mut self,
        former: NodeName,
        candidacy: &Candidacy,
        ctx: &StepContext<'_>,
    ) {
        let departure = Departure { former, cause: Cause::Other(Reason::AnotherLeader) };
        self.add(ChangeKind::Takeover(ctx.members.local_name().clone(), departure), ctx.now, candidacy, ctx);
    }

    pub(super) fn update(&mut self, sighting: Sighting, candidacy: &Candidacy, ctx: &StepContext<'_>) {
        let Sighting { leader, is_taking_over, own_end, is_isolated } = sighting;
        let me = ctx.members.local_name();
        let leads = leader.as_ref() == Some(me);
        self.since.get_or_insert(ctx.now);
        if leads || is_taking_over {
            self.addresses.clone_from(&candidacy.details.addresses);
            self.proposed_successor = None;
        }
        if std::mem::replace(&mut self.was_taking_over, is_taking_over) && !is_taking_over && !leads {
            let kind = ChangeKind::FailedTakeover(Departure { former: me.clone(), cause: own_end.1.clone() });
            // Do not record the same failed takeover twice in a row. A broken script fails every few seconds, and the
            // repeats would soon push the original cause out of the history.
            if self.changes.last().is_none_or(|last| last.kind != kind) {
                self.add(kind, ctx.now, candidacy, ctx);
            }
        }
        if let Some(term) =
            self.term.as_mut().filter(|it| !it.has_ended && Some(&it.leader) != leader.as_ref())
        {
            let (at, cause) = if term.leader == *me { own_end } else { (ctx.now, term.cause.clone()) };
            term.has_ended = true;
            term.cause = cause.clone();
            let departure = Departure { former: term.leader.clone(), cause };
            self.add(ChangeKind::Vacancy(departure), at, candidacy, ctx);
        }
        self.refine_cause_of_vacancy(is_isolated, candidacy, ctx);
        if let Some(leader) = leader.filter(|_| self.term.as_ref().is_none_or(|term| term.has_ended)) {
            self.begin_term(leader, candidacy, ctx);
        }
        self.settle_if_due(candidacy, ctx);
    }

    fn refine_cause_of_vacancy(&mut self, is_isolated: bool, candidacy: &Candidacy, ctx: &StepContext<'_>) {
        let Some(term) = self.term.as_mut().filter(|term| term.has_ended) else { return };
        let refined = match term.cause {
            Cause::Silent if is_isolated => Some(Cause::NoContact),
            Cause::HandedOver if !ctx.check_due_or_schedule(term.last_request + TAG_DELAY) => {
                ctx.members.row(&term.leader).and_then(|row| read_cause_from_tags(row, candidacy))
            }
            _ => None,
        };
        let Some(cause) = refined else { return };
        if let Some(Change { kind: ChangeKind::Vacancy(departure), .. }) = self.changes.last_mut() {
            departure.cause = cause.clone();
        }
        term.cause = cause;
    }

    fn begin_term(&mut self, leader: NodeName, candidacy: &Candidacy, ctx: &StepContext<'_>) {
        let id = self.claim.as_ref().filter(|(name, _)| *name == leader).map(|(_, id)| *id);
        let new = Term {
            leader: leader.clone(),
            id,
            cause: Cause::Silent,
            last_request: ctx.now,
            has_ended: false,
        };
        let Some(old) = self.term.replace(new) else {
            return self.add(ChangeKind::First(leader), ctx.now, candidacy, ctx);
        };
        // The same term id means that the leader never changed. This member has only missed its vote requests for a
        // while.
        let is_resumed = id.is_some() && id == old.id;
        let is_withdrawn = |it: &mut Change| {
            matches!(it.kind, ChangeKind::Vacancy(_)) && (is_resumed || ctx.now < it.at + MIN_VACANCY)
        };
        let is_immediate = self.changes.pop_if(is_withdrawn).is_some();
        if is_immediate {
            self.unsettled = None;
        }
        if is_resumed {
            return;
        }
        let departure = Departure { former: old.leader, cause: old.cause };
        let kind = if is_immediate || leader == *ctx.members.local_name() {
            ChangeKind::Takeover(leader, departure)
        } else {
            ChangeKind::LateTakeover(leader, departure)
        };
        self.add(kind, ctx.now, candidacy, ctx);
        self.unsettled =
            Some(Unsettled { tags_until: old.last_request + TAG_DELAY, successor_until: Moment::ZERO });
    }

    fn add(&mut self, kind: ChangeKind, at: Moment, candidacy: &Candidacy, ctx: &StepContext<'_>) {
        self.settle(&candidacy.name, ctx);
        if self.changes.len() > MAX_CHANGES {
            self.changes.remove(0);
        }
        let successor_until = if let ChangeKind::Vacancy(_) = kind { at + MIN_VACANCY } else { Moment::ZERO };
        self.unsettled = Some(Unsettled { tags_until: Moment::ZERO, successor_until });
        self.changes.push(Change { at, kind });
    }

    fn settle_if_due(&mut self, candidacy: &Candidacy, ctx: &StepContext<'_>) {
        let Some(Unsettled { tags_until, successor_until }) = self.unsettled else { return };
        if let Some(departure) = self.changes.last_mut().and_then(|change| change.kind.departure_mut())
            && departure.cause == Cause::HandedOver
            && !ctx.check_due_or_schedule(tags_until)
        {
            match ctx.members.row(&departure.former).and_then(|row| read_cause_from_tags(row, candidacy)) {
                Some(cause) => departure.cause = cause,
                None => return,
            }
        }
        if ctx.check_due_or_schedule(successor_until) {
            self.settle(&candidacy.name, ctx);
        }
    }

    /// Makes the latest change final, and logs it if this member is the new or the former leader.
    pub(super) fn settle(&mut self, election: &Text, ctx: &StepContext<'_>) {
        let Some(Change { kind, .. }) = self.unsettled.take().and(self.changes.last()) else { return };
        let me = Some(ctx.members.local_name());
        if kind.leader() != me && kind.departure().map(|it| &it.former) != me {
            return;
        }
        let mut line = format!("Election '{election}'");
        if !self.addresses.is_empty() {
            let addresses: Vec<String> = self.addresses.iter().map(Network::to_string).collect();
            line += &format!(" ({})", addresses.join(", "));
        }
        line += &match (kind, &self.proposed_successor) {
            (ChangeKind::Vacancy(end), Some(successor)) => {
                format!(": {} asked {successor} to take over: {end}", end.former)
            }
            _ => format!(": {kind}"),
        };
        let is_unplanned = kind.departure().is_some_and(|it| it.cause.is_unplanned());
        log::log!(target: "agent", if is_unplanned { Level::Warn } else { Level::Info }, "{line}");
    }
}

/// Returns why the former leader stepped down, if its status or tags reveal the cause. Assumes that the former leader's
/// health check has the same name as this member's.
fn read_cause_from_tags(row: &Row, candidacy: &Candidacy) -> Option<Cause> {
    if matches!(row.status(), Status::Leaving | Status::Left) {
        return Some(Cause::Shutdown);
    }
    let tags = row.meta.tags();
    let read_tag = |name: &Text| tags.0.get(name).and_then(ResultTag::parse);
    if read_tag(&candidacy.name) == Some(ResultTag::Maintenance) {
        return Some(Cause::Maintenance);
    }
    let check = candidacy.details.check.clone()?;
    match read_tag(&check)? {
        ResultTag::Check(CheckState::Passing) | ResultTag::Role(_) => None,
        ResultTag::Check(state) => Some(Cause::Check(check, state)),
        ResultTag::Drained => Some(Cause::Drained(check)),
        ResultTag::Maintenance => Some(Cause::Maintenance),
    }
}
