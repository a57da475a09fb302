//! Decides when an event handler waits for another one.
//!
//! **Handlers of member events run one at a time, in the order of the events, and the handlers of one event run in the
//! order of the configuration. No script holds up other handlers for more than [`MAX_HOLD`].**
//!
//! HashiCorp's agent runs all scripts one after the other, and its users rely on that. If the script for joins could
//! overtake the script for departures, a late removal would take a running host out of a load balancer's pool.
//!
//! Three limits keep a backlog in one handler from delaying an alert, or from overflowing another queue:
//!
//! * An event waits at most [`MAX_HOLD`] in total while another handler is occupied with user events, queries and jobs.
//! * A departure waits at most [`MAX_HOLD`] for updates about other members. It does not overlap with their scripts, so
//!   it takes the last turn that is expected to begin in time.
//! * A handler whose queue is half full holds up no user event, because the other queues would overflow with its own.
//!
//! Waits cannot form a cycle: a handler waits only for a running script, for an earlier event, or for the same event in
//! a handler that is listed before it.

use super::queue::{Activity, Queue, QueuedEvent};
use crate::model::{MemberEventKind, MemberEvents, Moment};
use std::fmt;
use std::time::Duration;

/// Maximum time for which one script, or one kind of backlog, may hold up other handlers.
pub(super) const MAX_HOLD: Duration = Duration::from_secs(30);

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
    /// A handler holds up the event until this time, unless its state changes. Others may hold it up for longer.
    NotBefore(Moment),
}

/// Reason why a handler stops waiting for another handler that has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Release {
    SlowScript,
    Updates,
    Backlog,
    Exit,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Release::SlowScript => write!(f, "it has been busy for more than {} s", MAX_HOLD.as_secs()),
            Release::Updates => f.write_str("its backlog of updates would delay a departure"),
            Release::Backlog => f.write_str("its queue is half full"),
            Release::Exit => f.write_str("the agent stops"),
        }
    }
}

#[derive(Debug)]
pub(in crate::tasks) struct Turns {
    /// Time from which no handler waits for another one, because the agent exits.
    end: Moment,
    /// Earliest time at which a current wait can expire. [`Moment::NEVER`] if there is no such wait.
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

    /// Returns whether the handlers no longer wait for each other, because the agent exits.
    pub(super) fn have_ended(&self, now: Moment) -> bool {
        now >= self.end
    }

    pub(in crate::tasks) fn next_release(&self) -> Moment {
        self.next_release
    }

    /// Decides whether the idle handler at `index` may start the first event in its queue.
    pub(super) fn judge<'a>(&self, queues: &'a [Queue], index: usize, now: Moment) -> Turn<'a> {
        let Some(next) = queues[index].waiting().front().filter(|next| !next.is_query()) else {
            return Turn::Now;
        };
        let mut expired: Option<(&Queue, Hold)> = None;
        // The nearest handler before this one is the most likely to hold it up. If each handler were compared with all
        // others, the work for each script would grow with the square of their number.
        for at in (0..index).rev().chain((index + 1..queues.len()).rev()) {
            let Some(hold) = find_hold(&queues[at], next, at < index) else { continue };
            if now < hold.until.min(self.end) {
                return Turn::NotBefore(hold.until.min(self.end));
            } else if expired.is_none_or(|(_, longest)| hold > longest) {
                expired = Some((&queues[at], hold));
            }
        }
        let Some((holder, hold)) = expired else { return Turn::Now };
        Turn::Overtakes(holder, hold.min(Hold { until: self.end, release: Release::Exit }).release)
    }

    /// Calculates [`Turns::next_release`]. Call this after all handlers have had the chance to start.
    pub(super) fn plan_release(&mut self, queues: &[Queue], now: Moment) {
        let idle = (0..queues.len()).filter(|index| matches!(queues[*index].activity, Activity::Idle));
        let release = |index| match self.judge(queues, index, now) {
            Turn::NotBefore(until) => until,
            Turn::Now | Turn::Overtakes(..) => Moment::NEVER,
        };
        self.next_release = idle.map(release).fold(Moment::NEVER, Moment::min);
    }
}

/// Wait of an event for another handler, the *holder*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hold {
    /// Time at which the event stops waiting, unless the state of the holder changes before.
    until: Moment,
    release: Release,
}

impl Hold {
    fn by_slow_script(until: Moment) -> Hold {
        Hold { until, release: Release::SlowScript }
    }
}

/// Returns how long the event `next` has to wait for the handler `holder`, or `None` if it need not wait.
/// `is_listed_first` is true if `holder` comes before the handler of `next` in the configuration.
fn find_hold(holder: &Queue, next: &QueuedEvent, is_listed_first: bool) -> Option<Hold> {
    let by_queue = match next.member_events() {
        Some(events) => hold_of_member_event(holder, next, events, is_listed_first),
        None if is_listed_first => hold_of_user_event(holder, next),
        None => None,
    };
    let hold = hold_by_script(holder, next).max(by_queue)?;
    if next.is_user_event() && holder.is_half_full() {
        return Some(Hold { until: Moment::ZERO, release: Release::Backlog });
    }
    Some(hold)
}

/// Returns the wait for the script that `holder` is running, if that script must not overlap with the one for `next`.
fn hold_by_script(holder: &Queue, next: &QueuedEvent) -> Option<Hold> {
    let (queued, since) = holder.current_event()?;
    let must_not_overlap =
        queued.position == next.position || queued.is_member_event() && next.is_member_event();
    must_not_overlap.then(|| Hold::by_slow_script(since + MAX_HOLD))
}

/// Returns the wait until `holder` starts the event `awaited` from its queue.
///
/// The wait has no end while the holder waits for its own turn at a member event, or for resources. In the first case,
/// the holder's wait will end. In the second case, no handler can start anyway.
fn hold_by_queue(holder: &Queue, awaited: &QueuedEvent) -> Hold {
    let script_hangs_at = holder.current_event().map_or(Moment::NEVER, |(_, since)| since + MAX_HOLD);
    Hold::by_slow_script(script_hangs_at.min(holder.detour.time_at(awaited.detour_at_arrival + MAX_HOLD)))
}

/// Returns the wait for `holder` to run the user event `next` first, if the event is in its queue.
fn hold_of_user_event(holder: &Queue, next: &QueuedEvent) -> Option<Hold> {
    let num_ahead = holder.index_of(next.position)?;
    // The holder waits for a third handler at an earlier event. That handler has nothing to do with the user event.
    if num_ahead > 0 && matches!(holder.activity, Activity::Idle) && !holder.is_held_by_job {
        return None;
    }
    Some(hold_by_queue(holder, &holder.waiting()[num_ahead]))
}

/// Returns the wait for the member events in the queue of `holder` that come before `next`. `events` is the content of
/// `next`.
fn hold_of_member_event(
    holder: &Queue,
    next: &QueuedEvent,
    events: &MemberEvents,
    is_listed_first: bool,
) -> Option<Hold> {
    let end = holder.waiting().partition_point(|it| it.position < next.position + u64::from(is_listed_first));
    let earlier = holder.waiting().range(..end);
    let hold = hold_by_queue(holder, earlier.clone().rfind(|queued| queued.is_member_event())?);
    let may_overtake = events.kind.is_departure()
        && holder.next_member_events().is_some_and(|first| first.kind == MemberEventKind::Update)
        && earlier.filter_map(QueuedEvent::member_events).all(|it| is_independent(it, events));
    let until = (next.arrived + MAX_HOLD).minus(holder.last_run_time);
    Some(if may_overtake { hold.min(Hold { until, release: Release::Updates }) } else { hold })
}

/// Returns whether a pool ends in the same state if `departure` runs before the `earlier` event. That is not certain
/// for a join, because the new member may have the address or the role of the departed one.
fn is_independent(earlier: &MemberEvents, departure: &MemberEvents) -> bool {
    earlier.kind != MemberEventKind::Join && earlier.members.iter().all(|it| !departure.contains(&it.name))
}
