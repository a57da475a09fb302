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

/// Maximum time for which a script may block other handlers. Back-to-back user events, queries and jobs share one such
/// limit, so that a handler with a long backlog of them does not delay alerts about failed members.
const MAX_HOLD: Duration = Duration::from_secs(30);

/// Maximum time for which a script may block other handlers while an event about a drained member is queued. It is long
/// enough for quick scripts, such as those that edit a load balancer's pool, to run in order.
const MAX_HOLD_BEFORE_DRAIN: Duration = Duration::from_millis(500);

/// Maximum total time for which an event about a drained member, and the events before it, wait for other handlers.
const MAX_DRAIN_DELAY: Duration = Duration::from_secs(1);

/// Maximum time for which handlers wait for each other once the agent begins to exit. This is half of the daemon's
/// grace period for handlers. The other half is left for the handlers of this member's own leave event.
const MAX_HOLD_AT_EXIT: Duration = Duration::from_millis(2500);

/// Decision about the first event in the queue of an idle handler.
#[derive(Debug)]
pub(super) enum Turn<'a> {
    Now,
    /// The event starts now, out of order: the handler of the given queue has not finished an event that should come
    /// first, but the wait for it has timed out.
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
    /// The timeout is shorter while an event about a drained member is queued, because the rollout stops that host
    /// after a fixed delay. The shorter timeout also applies to all earlier events of all handlers, so that they stay
    /// in order. For example, the previous host of the rollout has to be back in a load balancer's pool before the
    /// drained host is removed, and the previous host's leave has to be handled before its return.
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
    /// Start of the timeout for this wait. [`Moment::NEVER`] if the blocking handler is itself waiting.
    since: Moment,
}

/// Returns the wait that blocks the first event of the queue at `index` the longest, or `None` if no other handler
/// blocks that event. The returned wait may already have timed out.
fn longest_hold(queues: &[Queue], index: usize) -> Option<Hold<'_>> {
    let next = queues[index].waiting().front().filter(|next| !next.is_query())?;
    let others = queues.iter().enumerate().filter(|(at, _)| *at != index);
    let holds = others.filter_map(|(at, holder)| {
        let since = hold_by_script(holder, next).max(hold_by_queue(holder, next, at < index))?;
        Some(Hold { position: next.position, holder, since })
    });
    holds.max_by_key(|hold| hold.since)
}

/// Returns the start time of the running script of `other`, if that script blocks the event `next` of another handler.
/// The result becomes [`Hold::since`].
fn hold_by_script(other: &Queue, next: &QueuedEvent) -> Option<Moment> {
    let (Activity::Launching { queued, since } | Activity::Running { queued, since }) = &other.activity
    else {
        return None;
    };
    let must_not_overlap =
        queued.position == next.position || queued.is_member_event() && next.is_member_event();
    must_not_overlap.then_some(*since)
}

/// Returns the start of the timeout ([`Hold::since`]) if an event in the queue of `other` blocks the event `next` of
/// another handler. `is_listed_first` is true if `other` precedes that handler in the configuration.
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
        // `other` is idle because an earlier, unrelated event in its queue is blocked. Do not let a user event wait for
        // `other`, because it would be delayed by a script that has nothing to do with it.
        (None, Activity::Idle) if num_ahead > 0 && next.is_user_event() => None,
        // Wait without a timeout. Either `other` is waiting for a third handler, and that wait has its own timeout, or
        // the host lacks the resources to start any handler.
        (None, _) => Some(Moment::NEVER),
    }
}
