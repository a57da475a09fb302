//! Applies a new list of event handlers to the queues.

use super::HandlerQueues;
use super::queue::{Activity, Queue, QueuedEvent};
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::model::{EventProgress, HandlerIdentity, find_predecessors};
use crate::tasks::drop_log::DropReason;
use crate::tasks::event_names::EventNames;
use crate::tasks::event_script::{EventScript, identify};
use crate::tasks::execution::Action;
use log::Level;

impl HandlerQueues {
    /// Replaces the handlers after a reload. A handler takes over the queue of its predecessor ([`find_predecessors`]),
    /// and other removed handlers lose their events. A script that is running or being launched is allowed to finish.
    pub(in crate::tasks) fn configure(&mut self, scripts: &[EventScript], actions: &mut Vec<Action>) {
        let stored_before = self.stored_identities();
        let num_equal = |at: usize| scripts[..at].iter().filter(|other| **other == scripts[at]).count();
        let identities: Vec<_> =
            scripts.iter().enumerate().map(|(at, it)| identify(it, num_equal(at))).collect();
        let mut removed: Vec<Queue> = self.queues.extract_if(.., |queue| queue.is_removed).collect();
        let old_identities: Vec<_> = self.queues.iter().map(|queue| queue.identity).collect();
        let predecessors = find_predecessors(&old_identities, &identities);
        let mut before: Vec<Option<Queue>> = self.queues.drain(..).map(Some).collect();
        let mut names = EventNames::default();
        for ((script, identity), predecessor) in scripts.iter().zip(identities).zip(predecessors) {
            let inherited = predecessor.and_then(|at| before[at].take());
            let revived = || removed.extract_if(.., |queue| queue.script == *script).next();
            let mut queue = inherited
                .or_else(revived)
                .unwrap_or_else(|| Queue::new(self.next_id(), identity, script.clone()));
            if queue.script.script != script.script && matches!(queue.activity, Activity::Running { .. }) {
                removed.push(self.split_off_script(&mut queue));
            }
            queue.identity = identity;
            queue.script = script.clone();
            queue.is_removed = false;
            let is_unselected = |queued: &QueuedEvent| !any_matches(&script.filters, &queued.event);
            self.drop_events(&mut queue, &is_unselected, &mut names, actions);
            self.queues.push(queue);
        }
        for mut queue in before.into_iter().flatten().chain(removed) {
            self.drop_events(&mut queue, &|_| true, &mut names, actions);
            if queue.is_running() {
                queue.is_removed = true;
                self.queues.push(queue);
            }
        }
        names.log(Level::Warn, "Dropped", &DropReason::HandlerRemoved.to_string());
        if self.stored_identities() != stored_before {
            self.early_reports.push(EventProgress::Configured(self.stored_identities()));
        }
    }

    /// Moves the running script of an edited handler into a queue of its own, and returns that queue. The old command
    /// may hang, and must not block the corrected one for good.
    fn split_off_script(&mut self, queue: &mut Queue) -> Queue {
        let mut old = Queue::new(queue.id, queue.identity, queue.script.clone());
        old.activity = std::mem::replace(&mut queue.activity, Activity::Idle);
        queue.id = self.next_id();
        queue.waiting().iter().for_each(|queued| self.responses.reassign(queued.position, old.id, queue.id));
        old
    }

    fn next_id(&mut self) -> usize {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    /// Returns the identities of the configured handlers for which the snapshot can store user events.
    pub(super) fn stored_identities(&self) -> Vec<HandlerIdentity> {
        let selects_user_events = |queue: &&Queue| {
            !queue.is_removed && queue.script.filters.iter().any(EventFilter::may_match_user_events)
        };
        self.queues.iter().filter(selects_user_events).map(|queue| queue.identity).collect()
    }
}
