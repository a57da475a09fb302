//! Applies a new list of event handlers to the queues.

use super::HandlerQueues;
use super::queue::{Activity, Queue, QueuedEvent};
use super::turns::MAX_HOLD;
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::model::{EventProgress, HandlerIdentity, Moment, find_predecessors};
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
            if queue.current_event().is_some() {
                let running = queue.replaced_command.take().unwrap_or_else(|| queue.script.script.clone());
                queue.replaced_command = Some(running).filter(|running| *running != script.script);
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

    /// Returns the time at which [`HandlerQueues::pass_replaced_scripts`] has to be called next.
    pub(super) fn next_pass_time(&self) -> Moment {
        self.queues.iter().map(pass_time).fold(Moment::NEVER, Moment::min)
    }

    /// Lets each edited handler go on whose old command has run for [`MAX_HOLD`]. That command may hang, and must not
    /// block the corrected one for good. Its script moves into a queue of its own, which selects nothing.
    pub(in crate::tasks) fn pass_replaced_scripts(&mut self, now: Moment) {
        while let Some(at) = self.queues.iter().position(|queue| pass_time(queue) <= now) {
            let new_id = self.next_id();
            let queue = &mut self.queues[at];
            let script = queue.replaced_command.take().unwrap_or_default();
            log::warn!(target: "agent", "An edited handler no longer waits for its old script '{script}'");
            let mut old = Queue::new(queue.id, queue.identity, EventScript { filters: Vec::new(), script });
            old.activity = std::mem::replace(&mut queue.activity, Activity::Idle);
            old.is_removed = true;
            queue.id = new_id;
            queue
                .waiting()
                .iter()
                .for_each(|queued| self.responses.reassign(queued.position, old.id, new_id));
            self.queues.push(old);
        }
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

/// Returns the time from which a handler no longer waits for a script that a reload has replaced.
fn pass_time(queue: &Queue) -> Moment {
    match queue.activity {
        Activity::Running { since, .. } if queue.replaced_command.is_some() => since + MAX_HOLD,
        _ => Moment::NEVER,
    }
}
