//! Types that all election rules share: the stages of an election, and the context of one step (current time and
//! membership table).

use super::group::Peer;
use super::reason::Reason;
use crate::membership::{Members, Row};
use crate::model::Moment;
use std::cell::Cell;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContestStage {
    /// The member requests no votes.
    Standby,
    Candidate,
    /// This member has a majority, but that does not rule out a second leader, because some members run agents that
    /// cannot vote. So it announces the takeover in its tag (role `changing`), and waits for the tag to spread. The
    /// value is the time of the announcement.
    Claiming(Option<Moment>),
    Leader,
    /// The leader's term has ended for the given reason. It keeps renewing its votes until its `stop` script has ended.
    Resigning(Reason),
}

/// Context of one step of the elections.
pub(super) struct StepContext<'a> {
    pub(super) members: &'a Members,
    /// Time for which a vote counts after its request was sent.
    pub(super) lease: Duration,
    pub(super) now: Moment,
    /// Time of the next step: the earliest one that a rule has scheduled.
    pub(super) next: Cell<Moment>,
}

impl StepContext<'_> {
    /// Returns whether a time has passed. If not, schedules the next step for this time.
    pub(super) fn check_due_or_schedule(&self, time: Moment) -> bool {
        self.check_due_or_await_step(time, Duration::ZERO)
    }

    /// Returns whether `time` has passed. If not, schedules a wake-up, which may be up to `patience` late. This slack
    /// lets routine messages go out together with the next vote renewal, which saves wake-ups on both ends.
    pub(super) fn check_due_or_await_step(&self, time: Moment, patience: Duration) -> bool {
        if self.now < time {
            self.next.set(self.next.get().min(time + patience));
        }
        self.now >= time
    }

    /// Returns whether a request was sent less than one lease ago, so that its response still counts.
    pub(super) fn is_within_lease(&self, sent: Option<Moment>) -> bool {
        sent.is_some_and(|sent| !self.check_due_or_schedule(sent + self.lease))
    }

    pub(super) fn is_suspected(&self, peer: &Peer) -> bool {
        !self.members.row(&peer.name).is_some_and(Row::is_alive)
    }
}
