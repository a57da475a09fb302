//! Event handlers. Each has a queue of its own, so that a slow script delays only its own events.

use super::run::{Action, Launch, ScriptId};
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::model::{Event, Footprint, Moment, Text};
use crate::telemetry::RateLimit;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of events in the queue of a script.
pub const MAX_QUEUED_EVENTS: usize = 1024;

/// Maximum total memory size of the events in the queue of a script, in bytes. A larger event is accepted if the
/// queue is empty.
pub const MAX_QUEUED_BYTES: usize = 1024 * 1024;

/// Minimum interval between two warnings of the same type about a script.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Script that handles events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventScript {
    /// Filters for the events that the script handles.
    pub filters: Vec<EventFilter>,
    /// Command that is passed to `/bin/sh -c`.
    pub script: Text,
}

#[derive(Debug)]
struct Queue<S> {
    id: usize,
    script: EventScript,
    /// Queued events, the oldest first. Queries come with the handle for the response.
    waiting: VecDeque<(Arc<Event>, Option<S>)>,
    /// Memory size of the queued events in bytes. If several scripts share an event, it counts for each of them.
    bytes: usize,
    is_running: bool,
    /// Whether the script was removed from the configuration. The queue is kept until the current run has ended.
    is_removed: bool,
}

impl<S> Queue<S> {
    /// Adds an event to the queue. Returns the number of events that were dropped.
    ///
    /// If the queue is full, the oldest events are dropped, because the newest ones matter most. Most event handlers
    /// keep a configuration file in sync with the member list, and need only the latest event for each member. If they
    /// missed that event, they would keep using members that have left. Likewise, the oldest query is the least likely
    /// to get a response before its deadline.
    fn push(&mut self, event: Arc<Event>, slot: Option<S>) -> usize {
        let (size, mut dropped) = (event.memory_size(), 0);
        while (self.waiting.len() >= MAX_QUEUED_EVENTS || self.bytes + size > MAX_QUEUED_BYTES)
            && self.pop().is_some()
        {
            dropped += 1;
        }
        self.bytes += size;
        self.waiting.push_back((event, slot));
        dropped
    }

    /// Removes the oldest event from the queue.
    fn pop(&mut self) -> Option<(Arc<Event>, Option<S>)> {
        let (event, slot) = self.waiting.pop_front()?;
        self.bytes -= event.memory_size();
        Some((event, slot))
    }
}

#[derive(Debug)]
pub(super) struct HandlerQueues<S> {
    queues: Vec<Queue<S>>,
    last_id: usize,
    timeout: Option<Duration>,
    /// Number of events that handlers have missed. An event counts once for each script that has missed it.
    pub(super) dropped: usize,
    /// Limits warnings per queue.
    warning_limit: RateLimit<usize>,
}

impl<S> HandlerQueues<S> {
    pub(super) fn new(timeout: Option<Duration>) -> HandlerQueues<S> {
        let warning_limit = RateLimit::new(1, WARNING_INTERVAL);
        HandlerQueues { queues: Vec::new(), last_id: 0, timeout, dropped: 0, warning_limit }
    }

    /// Replaces the handlers. Unchanged handlers keep their queued events. The events of removed handlers are dropped,
    /// and their running scripts may finish.
    pub(super) fn configure(&mut self, scripts: &[EventScript]) {
        let mut before = std::mem::take(&mut self.queues);
        for script in scripts {
            let known = before.iter().position(|queue| queue.script == *script).map(|at| before.remove(at));
            let queue = known.unwrap_or_else(|| {
                self.last_id = self.last_id.wrapping_add(1);
                let (id, script) = (self.last_id, script.clone());
                Queue { id, script, waiting: VecDeque::new(), bytes: 0, is_running: false, is_removed: false }
            });
            self.queues.push(Queue { is_removed: false, ..queue });
        }
        for queue in before {
            self.dropped += queue.waiting.len();
            if queue.is_running {
                self.queues.push(Queue { waiting: VecDeque::new(), bytes: 0, is_removed: true, ..queue });
            }
        }
    }

    pub(super) fn enqueue_event(
        &mut self,
        event: &Arc<Event>,
        mut response_slot: impl FnMut() -> Option<S>,
        now: Moment,
    ) {
        let matches = |queue: &&mut Queue<S>| !queue.is_removed && any_matches(&queue.script.filters, event);
        for queue in self.queues.iter_mut().filter(matches) {
            let dropped = queue.push(Arc::clone(event), response_slot());
            self.dropped += dropped;
            if dropped > 0
                && let Some(passed) = self.warning_limit.allow(queue.id, "backlog", now)
            {
                log::warn!(
                    target: "agent",
                    "Script '{}' does not keep up: the oldest events that wait for it are dropped{passed}",
                    queue.script.script
                );
            }
        }
    }

    /// Starts each handler that has a queued event and no running script.
    pub(super) fn tick(&mut self, now: Moment, actions: &mut Vec<Action<S>>) {
        for queue in &mut self.queues {
            while !queue.is_running
                && let Some((event, response_slot)) = queue.pop()
            {
                let command = queue.script.script.clone();
                let query_ends =
                    if let Event::Query(query) = &*event { query.deadline } else { Moment::NEVER };
                if query_ends > now {
                    let mut deadline = self.timeout.map_or(query_ends, |timeout| now + timeout);
                    if matches!(&*event, Event::Query(query) if query.job.is_some()) {
                        deadline = deadline.min(query_ends);
                    }
                    let id = ScriptId::Handler(queue.id);
                    actions.push(Action::Start(Launch {
                        id,
                        command,
                        deadline,
                        event: Some(event),
                        response_slot,
                    }));
                    queue.is_running = true;
                    break;
                }
                self.dropped += 1;
                if let Some(passed) = self.warning_limit.allow(queue.id, "late", now) {
                    log::warn!(
                        target: "agent",
                        "Script '{command}' does not get a query: it waited until after the deadline{passed}"
                    );
                }
            }
        }
    }

    pub(super) fn finish_run(&mut self, id: usize) {
        self.queues.retain_mut(|queue| {
            queue.is_running &= queue.id != id;
            queue.is_running || !queue.is_removed
        });
    }
}
