//! Notices that keep a rollout from stopping a service that this host may still use.
//!
//! **While the handlers have not finished with the event about a drain, the drained member gets a notice every
//! [`NOTICE_INTERVAL`].** Each notice restarts the time of its drain (`tasks/drains/delay.rs`).

use super::queue::Queue;
use crate::model::{Event, Moment, NodeName, compact};
use crate::runs::JobReport;
use crate::tasks::drains::MAX_EXTRA_DELAY;
use crate::tasks::execution::Action;
use std::time::Duration;

/// Interval between two notices, and the delay before the first one. Quick handlers thus cause no notice.
const NOTICE_INTERVAL: Duration = Duration::from_millis(400);

/// Maximum time for which notices are sent about one event. The drained member needs a notice from beyond its limit to
/// report that the handlers were too slow, and later ones change nothing.
const MAX_NOTICE_TIME: Duration = MAX_EXTRA_DELAY.saturating_add(Duration::from_secs(5));

/// Event about drained members.
#[derive(Debug)]
struct DrainEvent {
    position: u64,
    arrived: Moment,
    members: Vec<NodeName>,
}

#[derive(Debug, Default)]
pub(super) struct DrainNotices {
    /// Events with which a handler may still be busy.
    events: Vec<DrainEvent>,
    /// Time of the next notices. It has no meaning while `events` is empty.
    due: Moment,
}

impl DrainNotices {
    /// Records an event that has been queued, if it reports a drain.
    pub(super) fn record_event(&mut self, position: u64, event: &Event, now: Moment) {
        let Event::Members(events) = event else { return };
        let members: Vec<NodeName> = events.drained_members().map(|member| member.name.clone()).collect();
        if !members.is_empty() {
            self.due = self.next_deadline().min(now + NOTICE_INTERVAL);
            self.events.push(DrainEvent { position, arrived: now, members });
        }
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.events.is_empty() { Moment::NEVER } else { self.due }
    }

    /// Requests the notices that are due. `is_drained` is true while a job that has drained the local host has not
    /// ended.
    pub(super) fn tick(
        &mut self,
        queues: &[Queue],
        is_drained: bool,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        if now < self.next_deadline() {
            return;
        }
        self.due = now + NOTICE_INTERVAL;
        self.events.retain(|event| {
            now < event.arrived + MAX_NOTICE_TIME
                && queues.iter().any(|queue| queue.has_unfinished(event.position))
        });
        // On a drained host, a job that is ahead of the event belongs to the rollout. Notices would hold up that job.
        let is_behind_job = |event: &DrainEvent| {
            queues.iter().any(|queue| queue.is_held_by_job && queue.index_of(event.position).is_some())
        };
        let events = self.events.iter().filter(|event| !(is_drained && is_behind_job(event)));
        let mut members: Vec<NodeName> = events.flat_map(|event| event.members.iter().cloned()).collect();
        compact::sort_by(&mut members, NodeName::cmp);
        members.dedup();
        if !members.is_empty() {
            actions.push(Action::Report(JobReport::UnhandledDrains(members)));
        }
    }
}
