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
    /// This member has a majority, but a second leader is possible because some members do not support voting. This
    /// member publishes the role `changing` in its tag, and waits for the tag to reach the others. The value is the
    /// time of publication.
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

    /// Returns whether `time` has passed. If not, schedules a wake-up no later than `time + patience`. The slack lets
    /// routine messages be sent together with the next vote renewal, so that sender and receiver wake up less often.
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
