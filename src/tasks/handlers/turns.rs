//! Decides when an event handler waits for another one.
//!
//! **Handlers of member events run one at a time, in the order of the events, and the handlers of one event run in the
//! order of the configuration. No script holds up other handlers for more than [`MAX_HOLD`].**
//!
//! HashiCorp's agent runs all scripts one after the other, and its users rely on that. If the script for joins could
//! overtake the script for departures, a late removal would take a running host out of a load balancer's pool.
//!
//! Waits cannot form a cycle: a handler waits only for a running script, for an earlier event, or for the same event in
//! a handler that is listed before it.

use super::queue::{Activity, Queue, QueuedEvent};
use crate::model::Moment;
use std::fmt;
use std::time::Duration;

/// Maximum time for which a handler may block other handlers. If the handler runs several user events, queries or jobs
/// back to back, they share this limit. A long backlog in one handler thus cannot delay an alert about a failed member.
const MAX_HOLD: Duration = Duration::from_secs(30);

/// Limit that replaces `MAX_HOLD` when a rollout is about to stop a member, and the event that announces this is still
/// queued. Handlers have to see that event soon. The limit is long enough for quick scripts, such as those that edit a
/// load balancer's pool, to run in order.
const MAX_HOLD_BEFORE_DRAIN: Duration = Duration::from_millis(500);

/// Maximum total time that a drain event waits for other handlers. A drain event announces that a rollout is taking a
/// member out of service. Events that are queued ahead of it stop waiting at the same time.
const MAX_DRAIN_DELAY: Duration = Duration::from_secs(1);

/// Maximum time for which handlers wait for each other once the agent begins to exit. This is half of the time that
/// handlers get at shutdown, which leaves the other half for handling this member's own leave event.
const MAX_HOLD_AT_EXIT: Duration = Duration::from_millis(2500);

/// Decision about the first event in the queue of an idle handler.
#[derive(Debug)]
pub(super) enum Turn<'a> {
    Now,
    /// The event starts out of order, because the wait for another handler has timed out. The fields are the queue of
    /// that handler and the reason for the timeout.
    Overtakes(&'a Queue, Release),
    NotYet,
}

/// Reason why a handler stops waiting for another handler that has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Release {
    SlowScript,
    Drain,
    Exit,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Release::SlowScript => write!(f, "it has been busy for more than {} s", MAX_HOLD.as_secs()),
            Release::Drain => f.write_str("a rollout has drained a member"),
            Release::Exit => f.write_str("the agent stops"),
        }
    }
}

#[derive(Debug)]
pub(in crate::tasks) struct Turns {
    /// Time from which no handler waits for another one, because the agent exits.
    end: Moment,
    /// Earliest time at which a current wait expires. [`Moment::NEVER`] if there is no such wait.
    next_release: Moment,
}

impl Default for Turns {
    fn default() -> Turns {
        Turns { end: Moment::NEVER, next_release: Moment::NEVER }
    }
}

impl Turns {
    pub(in crate::tasks) fn begin_exit(&mut self, now: Moment) {
        self.end = self.end.min(now + MAX_HOLD_AT_EXIT);
    }

    pub(in crate::tasks) fn next_release(&self) -> Moment {
        self.next_release
    }

    /// Decides whether the idle handler at `index` may start the first event in its queue.
    pub(super) fn judge<'a>(&self, queues: &'a [Queue], index: usize, now: Moment) -> Turn<'a> {
        let Some(hold) = longest_hold(queues, index) else { return Turn::Now };
        let (at, release) = self.first_release(queues, &hold);
        if now >= at { Turn::Overtakes(hold.holder, release) } else { Turn::NotYet }
    }

    /// Calculates [`Turns::next_release`]. Call this after all handlers have had the chance to start.
    pub(super) fn plan_release(&mut self, queues: &[Queue], now: Moment) {
        let idle = (0..queues.len()).filter(|index| matches!(queues[*index].activity, Activity::Idle));
        let releases =
            idle.filter_map(|index| Some(self.first_release(queues, &longest_hold(queues, index)?).0));
        self.next_release = releases.filter(|at| now < *at).fold(Moment::NEVER, Moment::min);
    }

    /// Returns the time at which a wait for another handler times out, and the reason.
    ///
    /// A rollout announces in an event that it is draining a host, and stops that host after a fixed delay. Handlers
    /// must see the event before then, so the timeout is shorter while the event is queued.
    ///
    /// The events ahead of it also get the shorter timeout, so that they still run first. For example, a handler must
    /// put the previous host back into a load balancer's pool before it removes the next host.
    fn first_release(&self, queues: &[Queue], hold: &Hold<'_>) -> (Moment, Release) {
        let later = queues.iter().flat_map(Queue::waiting).filter(|queued| queued.position >= hold.position);
        let release = match later.filter_map(|queued| queued.drained_at).min() {
            Some(drained_at) => {
                ((hold.since + MAX_HOLD_BEFORE_DRAIN).min(drained_at + MAX_DRAIN_DELAY), Release::Drain)
            }
            None => (hold.since + MAX_HOLD, Release::SlowScript),
        };
        release.min((self.end, Release::Exit))
    }
}

/// Describes a queued event that is blocked by another handler, the `holder`.
#[derive(Debug)]
struct Hold<'a> {
    /// Position of the event that waits.
    position: u64,
    holder: &'a Queue,
    /// Time from which the timeout for this wait is measured. [`Moment::NEVER`] if the blocking handler is itself
    /// blocked, in which case the wait has no timeout.
    since: Moment,
}

/// Returns what blocks the first event in the queue at `index`, or `None` if nothing does. If several handlers block
/// the event, returns the wait that times out last. That timeout may already have passed.
fn longest_hold(queues: &[Queue], index: usize) -> Option<Hold<'_>> {
    let next = queues[index].waiting().front().filter(|next| !next.is_query())?;
    let others = queues.iter().enumerate().filter(|(at, _)| *at != index);
    let holds = others.filter_map(|(at, holder)| {
        let since = hold_by_script(holder, next).max(hold_by_queue(holder, next, at < index))?;
        Some(Hold { position: next.position, holder, since })
    });
    holds.max_by_key(|hold| hold.since)
}

/// Checks whether the event `next` must wait for the script that the handler `other` is running. If so, returns the
/// start time of that script, from which the timeout is measured ([`Hold::since`]).
fn hold_by_script(other: &Queue, next: &QueuedEvent) -> Option<Moment> {
    let (Activity::Launching { queued, since } | Activity::Running { queued, since }) = &other.activity
    else {
        return None;
    };
    let must_not_overlap =
        queued.position == next.position || queued.is_member_event() && next.is_member_event();
    must_not_overlap.then_some(*since)
}

/// Checks whether the event `next` must wait for an event that is still queued for the handler `other`. If so, returns
/// the time from which the timeout is measured ([`Hold::since`]). `is_listed_first` is true if `other` comes before the
/// handler of `next` in the configuration.
fn hold_by_queue(other: &Queue, next: &QueuedEvent, is_listed_first: bool) -> Option<Moment> {
    let comes_first = |queued: &QueuedEvent| {
        if queued.position == next.position {
            is_listed_first
        } else {
            queued.is_member_event() && next.is_member_event()
        }
    };
    let mut earlier = other.waiting().iter().take_while(|queued| queued.position <= next.position);
    let num_ahead = earlier.position(comes_first)?;
    match (other.busy_since, &other.activity) {
        (Some(since), _) => Some(since),
        // The handler `other` would normally run this user event first. But `other` has an earlier event in its queue,
        // which is waiting for a third handler. That handler has nothing to do with the user event, so do not wait.
        (None, Activity::Idle) if num_ahead > 0 && next.is_user_event() => None,
        // The handler `other` cannot start yet, so wait for it without a timeout. If it is waiting for a third handler,
        // that wait will time out. If the host is out of resources, no handler can start anyway.
        (None, _) => Some(Moment::NEVER),
    }
}
