//! Event handlers. Each has a queue of its own, so that a slow script delays only its own events.

use super::execution::{Action, Launch, ScriptId};
use super::progress::{EventNames, UnreportedEvents, handler_key};
use super::responses::Responses;
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::model::{Event, Footprint, HandlerKey, JobOutcome, JobResult, Moment, Text, WaitingEvent};
use crate::telemetry::{RateLimit, counters};
use log::Level;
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

/// End of the log line about the events of a handler that is no longer configured.
const HANDLER_REMOVED: &str = "that waited for a handler that was changed or removed";

/// Script that handles events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventScript {
    /// Filters for the events that the script handles.
    pub filters: Vec<EventFilter>,
    /// Command that is passed to `/bin/sh -c`.
    pub script: Text,
}

impl EventScript {
    /// Returns whether the script runs for the jobs of `serf run` with this name.
    pub(super) fn has_job(&self, name: &Text) -> bool {
        self.filters.iter().any(|filter| filter.matches_job(name))
    }
}

#[derive(Debug)]
struct Queue {
    id: usize,
    key: HandlerKey,
    script: EventScript,
    /// Queued events, the oldest first, each with its position among all events and jobs.
    waiting: VecDeque<(u64, Arc<Event>)>,
    /// Memory size of the queued events in bytes. If several scripts share an event, it counts for each of them.
    bytes: usize,
    /// Position of the event for which the script is running.
    running: Option<u64>,
    /// Whether the script was removed from the configuration. The queue is kept until the current run has ended.
    is_removed: bool,
}

impl Queue {
    /// Adds an event to the queue. Returns the positions of the events that were dropped.
    ///
    /// If the queue is full, the oldest events are dropped, because the newest ones matter most. Most event handlers
    /// keep a configuration file in sync with the member list, and need only the latest event for each member. If they
    /// missed that event, they would keep using members that have left. Likewise, the oldest query is the least likely
    /// to get a response before its deadline.
    fn push(&mut self, position: u64, event: Arc<Event>, unreported: &mut UnreportedEvents) -> Vec<u64> {
        let size = event.memory_size();
        let mut dropped = Vec::new();
        while (self.waiting.len() >= MAX_QUEUED_EVENTS || self.bytes + size > MAX_QUEUED_BYTES)
            && let Some((oldest, _)) = self.pop_before(u64::MAX, unreported)
        {
            dropped.push(oldest);
        }
        self.bytes += size;
        self.waiting.push_back((position, event));
        dropped
    }

    fn contains(&self, position: u64) -> bool {
        self.waiting.binary_search_by_key(&position, |(position, _)| *position).is_ok()
    }

    fn has_event_before(&self, limit: u64) -> bool {
        self.waiting.front().is_some_and(|(position, _)| *position < limit)
    }

    /// Removes the oldest event from the queue if its position is less than `limit`.
    fn pop_before(&mut self, limit: u64, unreported: &mut UnreportedEvents) -> Option<(u64, Arc<Event>)> {
        let (position, event) = self.has_event_before(limit).then(|| self.waiting.pop_front())??;
        self.bytes -= event.memory_size();
        unreported.record_dequeued(position, &event);
        Some((position, event))
    }
}

#[derive(Debug)]
pub(super) struct HandlerQueues {
    queues: Vec<Queue>,
    responses: Responses,
    unreported: UnreportedEvents,
    /// Number of the latest queue. The numbers start at 1.
    last_id: usize,
    last_position: u64,
    timeout: Option<Duration>,
    /// Number of events that handlers have missed. An event counts once for each script that has missed it.
    pub(super) dropped: usize,
    /// Limits warnings per queue. The key 0 stands for all queues.
    warning_limit: RateLimit<usize>,
}

impl HandlerQueues {
    pub(super) fn new(timeout: Option<Duration>) -> HandlerQueues {
        let warning_limit = RateLimit::new(1, WARNING_INTERVAL);
        let responses = Responses::default();
        HandlerQueues {
            queues: Vec::new(),
            responses,
            unreported: UnreportedEvents::default(),
            last_id: 0,
            last_position: 0,
            timeout,
            dropped: 0,
            warning_limit,
        }
    }

    /// Replaces the handlers. Unchanged handlers keep their queued events. The events of removed handlers are dropped,
    /// and their running scripts may finish.
    pub(super) fn configure(&mut self, scripts: &[EventScript], actions: &mut Vec<Action>) {
        let mut before = std::mem::take(&mut self.queues);
        for script in scripts {
            let key = handler_key(script, self.queues.iter().filter(|queue| queue.script == *script).count());
            let known = before.iter().position(|queue| queue.script == *script).map(|at| before.remove(at));
            let queue = known.unwrap_or_else(|| {
                self.last_id = self.last_id.wrapping_add(1);
                let id = self.last_id;
                let script = script.clone();
                Queue {
                    id,
                    key,
                    script,
                    waiting: VecDeque::new(),
                    bytes: 0,
                    running: None,
                    is_removed: false,
                }
            });
            self.queues.push(Queue { key, is_removed: false, ..queue });
        }
        let mut names = EventNames::default();
        for mut queue in before {
            self.clear_queue(&mut queue, &mut names, actions);
            self.queues.extend(queue.running.map(|_| Queue { is_removed: true, ..queue }));
        }
        names.log(Level::Warn, "Dropped", HANDLER_REMOVED);
    }

    /// Drops all events of a queue, and records that its script does not respond to them.
    fn clear_queue(&mut self, queue: &mut Queue, names: &mut EventNames, actions: &mut Vec<Action>) {
        while let Some((position, event)) = queue.pop_before(u64::MAX, &mut self.unreported) {
            self.dropped += 1;
            names.add(position, &event);
            self.responses.record(position, queue.id, None, actions);
        }
    }

    /// Drops the queued events of all handlers when the agent stops. Running scripts may finish.
    pub(super) fn drop_queued_events(&mut self, actions: &mut Vec<Action>) {
        let mut names = EventNames::default();
        let mut queues = std::mem::take(&mut self.queues);
        queues.iter_mut().for_each(|queue| self.clear_queue(queue, &mut names, actions));
        self.queues = queues;
        names.log(
            Level::Warn,
            "Dropped",
            "that waited for a handler, because the agent stops without a snapshot",
        );
    }

    /// Queues events of the previous process for the handlers that had not started for them.
    pub(super) fn restore_user_events(&mut self, events: Vec<WaitingEvent>) {
        let mut restored = EventNames::default();
        let mut orphaned = EventNames::default();
        for WaitingEvent { event, handlers } in events {
            let position = self.next_position();
            let event = Arc::new(Event::User(event));
            for key in handlers {
                if let Some(queue) =
                    self.queues.iter_mut().find(|queue| queue.key == key && !queue.is_removed)
                {
                    self.dropped += queue.push(position, Arc::clone(&event), &mut self.unreported).len();
                    restored.add(position, &event);
                } else {
                    self.dropped += 1;
                    self.unreported.record_dequeued(position, &event);
                    orphaned.add(position, &event);
                }
            }
        }
        restored.log(Level::Info, "Restored", "that waited for a handler before the restart");
        orphaned.log(Level::Warn, "Dropped", HANDLER_REMOVED);
    }

    pub(super) fn has_queued_user_events(&self) -> bool {
        self.queues
            .iter()
            .flat_map(|queue| &queue.waiting)
            .any(|(_, event)| matches!(**event, Event::User(_)))
    }

    /// Removes the user events from the queues without reporting this, so that the snapshot keeps them.
    pub(super) fn postpone_user_events(&mut self, actions: &mut Vec<Action>) {
        self.report_progress(actions);
        let mut names = EventNames::default();
        for queue in &mut self.queues {
            queue.waiting.iter().for_each(|(position, event)| names.add(*position, event));
            queue.waiting.retain(|(_, event)| !matches!(**event, Event::User(_)));
            queue.bytes = queue.waiting.iter().map(|(_, event)| event.memory_size()).sum();
        }
        names.log(Level::Info, "Keeping", "in the snapshot until the next start");
    }

    /// Reports each user event that has entered or left a queue since the last call.
    pub(super) fn report_progress(&mut self, actions: &mut Vec<Action>) {
        let handlers_at = |position| {
            self.queues.iter().filter(|queue| queue.contains(position)).map(|queue| queue.key).collect()
        };
        while let Some(progress) = self.unreported.pop_report(handlers_at) {
            actions.push(Action::Progress(progress));
        }
    }

    /// Returns the position of a new event or job.
    pub(super) fn next_position(&mut self) -> u64 {
        self.last_position += 1;
        self.last_position
    }

    /// Queues an event for each handler whose filter matches.
    pub(super) fn enqueue_event(&mut self, event: &Arc<Event>, now: Moment, actions: &mut Vec<Action>) {
        let position = self.next_position();
        self.unreported.record_queued(position, event);
        let is_valid = self.check_name(event, now);
        let matches =
            |queue: &Queue| is_valid && !queue.is_removed && any_matches(&queue.script.filters, event);
        if let Event::Query(query) = &**event {
            let queues: Vec<usize> =
                self.queues.iter().filter(|queue| matches(queue)).map(|queue| queue.id).collect();
            self.responses.expect(position, query, &queues, now, actions);
        }
        for queue in self.queues.iter_mut().filter(|queue| matches(queue)) {
            let dropped = queue.push(position, Arc::clone(event), &mut self.unreported);
            self.dropped += dropped.len();
            dropped.iter().for_each(|position| self.responses.record(*position, queue.id, None, actions));
            if !dropped.is_empty()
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

    /// Returns whether the event's name can be passed in an environment variable, and logs a warning if not.
    fn check_name(&mut self, event: &Event, now: Moment) -> bool {
        let is_valid = match event {
            Event::Members(_) => true,
            Event::User(event) => !event.name.as_bytes().contains(&0),
            Event::Query(query) => !query.name.as_bytes().contains(&0),
        };
        if !is_valid {
            counters::HANDLER_EVENTS_INVALID.inc();
            if let Some(passed) = self.warning_limit.allow(0, "unfit", now) {
                log::warn!(
                    target: "agent",
                    "An event with a NUL in its name was not given to handlers: no process can have it in its \
                     environment{passed}"
                );
            }
        }
        is_valid
    }

    /// Returns the commands that a job with this name runs.
    pub(super) fn commands_of_job(&self, name: &Text) -> Vec<Text> {
        let queues = self.queues.iter().filter(|queue| !queue.is_removed && queue.script.has_job(name));
        queues.map(|queue| queue.script.script.clone()).collect()
    }

    /// Returns whether nothing runs or waits before the job at `position` in the handlers of this name, including those
    /// that a reload has replaced. `first_job` returns the position of the first job of a handler.
    pub(super) fn is_free_for_job(
        &self,
        name: &Text,
        position: u64,
        first_job: impl Fn(&EventScript) -> u64,
    ) -> bool {
        self.queues.iter().filter(|queue| queue.script.has_job(name)).all(|queue| {
            queue.running.is_none()
                && !queue.has_event_before(position)
                && first_job(&queue.script) == position
        })
    }

    /// Starts each handler that has a queued event and no running script. `first_job` returns the position of the first
    /// job of a handler, for which later events have to wait.
    pub(super) fn tick(
        &mut self,
        first_job: impl Fn(&EventScript) -> u64,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        for queue in &mut self.queues {
            while queue.running.is_none()
                && let Some((position, event)) =
                    queue.pop_before(first_job(&queue.script), &mut self.unreported)
            {
                let command = queue.script.script.clone();
                let query_ends =
                    if let Event::Query(query) = &*event { query.deadline } else { Moment::NEVER };
                if query_ends > now {
                    let deadline = self.timeout.map_or(query_ends, |timeout| now + timeout);
                    let launch = Launch::new(ScriptId::Handler(queue.id), command, deadline);
                    actions.push(Action::Start(Launch { event: Some(event), ..launch }));
                    queue.running = Some(position);
                    break;
                }
                self.dropped += 1;
                self.responses.record(position, queue.id, None, actions);
                if let Some(passed) = self.warning_limit.allow(queue.id, "late", now) {
                    log::warn!(
                        target: "agent",
                        "Script '{command}' does not get a query: it waited until after the deadline{passed}"
                    );
                }
            }
        }
        self.responses.tick(now, actions);
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if self.unreported.is_empty() { self.responses.next_deadline() } else { Moment::ZERO }
    }

    /// Records the end of a handler. If it has succeeded and has printed something, that is its response to a query.
    pub(super) fn finish_execution(&mut self, id: usize, outcome: JobOutcome, actions: &mut Vec<Action>) {
        let queue = self.queues.iter_mut().find(|queue| queue.id == id);
        if let Some(position) = queue.and_then(|queue| queue.running.take()) {
            let response =
                Some(outcome.output).filter(|output| outcome.result == JobResult::Ok && !output.is_empty());
            self.responses.record(position, id, response, actions);
        }
        self.queues.retain(|queue| queue.running.is_some() || !queue.is_removed);
    }
}
