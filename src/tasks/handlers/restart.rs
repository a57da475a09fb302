//! Carries waiting events across a restart of the agent: reports them to the snapshot, leaves them there when the agent
//! stops, and queues them again.
//!
//! User events are stored for each handler. A departure is stored until all handlers have started for it, and the next
//! process delivers it like a new one (`node/snapshot/unhandled.rs`).

use super::queue::{Activity, Queue, QueuedEvent};
use super::{HandlerQueues, protection_at};
use crate::messaging::event_filter::any_matches;
use crate::model::{
    Event, EventProgress, Moment, NodeName, Protection, StoredEvents, WaitingEvent, pass_to_successors,
};
use crate::tasks::drop_log::DropReason;
use crate::tasks::event_names::EventNames;
use crate::tasks::execution::Action;
use log::Level;
use std::sync::Arc;

/// Returns whether the snapshot of the member `owner` has the event. It never has that member's own leave.
fn is_stored_departure(queued: &QueuedEvent, owner: Option<&NodeName>) -> bool {
    let events = queued.member_events().filter(|events| events.kind.is_departure());
    events.zip(owner).is_some_and(|(events, owner)| !events.contains(owner))
}

fn is_stored(queued: &QueuedEvent, owner: Option<&NodeName>) -> bool {
    queued.is_user_event() || is_stored_departure(queued, owner)
}

impl HandlerQueues {
    /// Drops the queued events of all handlers when the agent stops. Running scripts may finish.
    pub(in crate::tasks) fn drop_queued_events(&mut self, actions: &mut Vec<Action>) {
        let mut names = EventNames::default();
        let mut queues = std::mem::take(&mut self.queues);
        for queue in &mut queues {
            queue.abandon_launch(actions);
            self.drop_events(queue, &|_| true, &mut names, actions);
        }
        self.queues = queues;
        self.drop_log.flush();
        names.log(Level::Warn, "Dropped", "that waited for a handler, because the agent stops");
    }

    /// Queues the user events that the previous process left in the snapshot. Each event is queued only for the
    /// handlers that had not started for it, or for their successors. `owner` is the name of the local member.
    pub(in crate::tasks) fn restore_events(&mut self, owner: NodeName, stored: StoredEvents, now: Moment) {
        self.snapshot_owner = Some(owner);
        let StoredEvents { mut events, handlers: old_identities } = stored;
        let identities = self.stored_identities();
        pass_to_successors(&mut events, &old_identities, &identities);
        // The snapshot was not running yet when the handlers were configured.
        self.early_reports.push(EventProgress::Configured(identities));
        let mut restored = EventNames::default();
        let mut orphaned = EventNames::default();
        for WaitingEvent { event, handlers, protection } in events {
            let position = self.next_position();
            if protection == Protection::Unprotected {
                self.last_unprotected = self.last_unprotected.max(position);
            }
            let event = Arc::new(Event::User(event));
            for key in handlers {
                let is_receiver = |queue: &&mut Queue| {
                    queue.identity.key == key
                        && !queue.is_removed
                        && any_matches(&queue.script.filters, &event)
                };
                if let Some(queue) = self.queues.iter_mut().find(is_receiver) {
                    self.dropped +=
                        queue.push(position, &event, now, &mut self.unreported, &mut self.drop_log).len();
                    restored.add(position, &event);
                } else {
                    self.dropped += 1;
                    self.unreported.record_dequeued(position, &event);
                    orphaned.add(position, &event);
                }
            }
        }
        restored.log(Level::Info, "Restored", "that waited for a handler before the restart");
        orphaned.log(Level::Warn, "Dropped", &DropReason::HandlerRemoved.to_string());
    }

    /// Returns whether a handler has yet to start for an event that a snapshot stores.
    pub(in crate::tasks) fn has_stored_events(&self) -> bool {
        let mut unstarted = self.queues.iter().flat_map(Queue::unstarted_events);
        unstarted.any(|queued| is_stored(queued, self.snapshot_owner.as_ref()))
    }

    /// Removes the user events and the departures of other members from the queues when the agent stops. The snapshot
    /// still lists these events as pending, so the next agent process will run their handlers.
    pub(in crate::tasks) fn postpone_stored_events(&mut self, actions: &mut Vec<Action>) {
        self.early_reports = self.take_progress(Moment::NEVER);
        let owner = self.snapshot_owner.as_ref();
        for queue in &mut self.queues {
            if matches!(&queue.activity, Activity::Launching { queued, .. } if is_stored(queued, owner)) {
                queue.abandon_launch(actions);
            }
        }
        self.postpone(is_stored);
    }

    /// Leaves the queued departures to the next agent process once the handlers of a stopping agent no longer wait for
    /// each other. A departure that overlapped with another script could be undone by it, and would not be repeated.
    pub(super) fn postpone_departures_if_due(&mut self, now: Moment) {
        if self.turns.have_ended(now) {
            self.postpone(is_stored_departure);
        }
    }

    fn postpone(&mut self, is_postponed: fn(&QueuedEvent, Option<&NodeName>) -> bool) {
        let mut names = EventNames::default();
        for queue in &mut self.queues {
            for queued in queue.remove_all(&|queued| is_postponed(queued, self.snapshot_owner.as_ref())) {
                self.unreported.keep_stored(queued.position);
                names.add(queued.position, &queued.event);
            }
        }
        names.log(Level::Info, "Keeping", "in the snapshot until the next start");
    }

    /// Returns a report for each stored event that has entered or left a queue since the last call.
    pub(in crate::tasks) fn take_progress(&mut self, now: Moment) -> Vec<EventProgress> {
        let mut reports = std::mem::take(&mut self.early_reports);
        let handlers_at = |position| {
            let waiting = self.queues.iter().filter(|queue| queue.unstarted_event(position).is_some());
            waiting.map(|queue| queue.identity.key).collect()
        };
        let protection = |position| protection_at(position, self.last_unprotected);
        while !self.unreported.is_empty() && now >= self.next_report_time() {
            reports.extend(self.unreported.pop_report(handlers_at, protection));
        }
        reports
    }

    pub(super) fn next_report_time(&self) -> Moment {
        match self.unreported.next_new_event() {
            Some(position) => {
                self.queues.iter().map(|queue| queue.report_time(position)).fold(Moment::ZERO, Moment::max)
            }
            None if self.unreported.is_empty() => Moment::NEVER,
            None => Moment::ZERO,
        }
    }
}
