//! Event handlers. Each has a queue of its own, so that a slow script delays only its own events.

use super::drop_log::{DropLog, DropReason};
use super::event_names::EventNames;
use super::execution::{Action, Launch, ScriptId, StartError, StartErrorKind};
use super::progress::UnreportedEvents;
use super::responses::Responses;
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::model::{
    Event, EventProgress, FNV_START, Footprint, HandlerKey, JobOutcome, JobResult, Moment, Protection, Text,
    WaitingEvent, fnv1a,
};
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

/// Time between two attempts to start a handler while the system lacks the resources for its process.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time for which the first report about a user event waits for the launches of its handlers. Without the
/// wait, the snapshot would get a copy of each event, only to mark it as started a millisecond later.
const MAX_REPORT_DELAY: Duration = Duration::from_millis(100);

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

/// Returns the hash that identifies a handler in the snapshot. `num_equal` is the number of identical handlers that
/// precede it in the configuration.
///
/// The hash must not change between releases, because a release reads the snapshots of earlier ones.
pub(super) fn handler_key(script: &EventScript, num_equal: usize) -> HandlerKey {
    let mut hash = fnv1a(FNV_START, &(num_equal as u64).to_le_bytes());
    let mut add_field = |field: &[u8]| {
        hash = fnv1a(hash, &(field.len() as u64).to_le_bytes());
        hash = fnv1a(hash, field);
    };
    for filter in &script.filters {
        let (kind, name) = match filter {
            EventFilter::All => ("*", None),
            EventFilter::Member(kind) => (kind.as_str(), None),
            EventFilter::User(name) => ("user", name.as_ref()),
            EventFilter::Query(name) => ("query", name.as_ref()),
        };
        add_field(kind.as_bytes());
        add_field(name.map_or(&[], Text::as_bytes));
    }
    add_field(script.script.as_bytes());
    HandlerKey(hash)
}

/// State of the event handler that a queue feeds.
#[derive(Debug)]
enum Activity {
    Idle,
    /// The script is being launched. The event still counts as waiting, and returns to the queue if the launch fails.
    Launching {
        position: u64,
        event: Arc<Event>,
        since: Moment,
    },
    Running {
        position: u64,
    },
    /// The launch is being abandoned.
    Interrupted,
    /// The script could not start, and the next attempt is due at this time.
    AwaitingRetry(Moment),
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
    activity: Activity,
    /// Position of the latest event for which the script could not start. Further attempts for this event do not count
    /// as failures.
    last_failed: Option<u64>,
    /// Whether the script was removed from the configuration. The queue is kept until the current run has ended.
    is_removed: bool,
}

impl Queue {
    /// Adds an event to the queue. Returns the positions of the events that were dropped to make room.
    ///
    /// If the queue is full, the oldest events are dropped, because the newest ones matter most. Most event handlers
    /// keep a configuration file in sync with the member list, and need only the latest event for each member. If they
    /// missed that event, they would keep using members that have left. Likewise, the oldest query is the least likely
    /// to get a response before its deadline.
    fn push(
        &mut self,
        position: u64,
        event: Arc<Event>,
        unreported: &mut UnreportedEvents,
        drop_log: &mut DropLog,
    ) -> Vec<u64> {
        let size = event.memory_size();
        let mut dropped = Vec::new();
        while (self.waiting.len() >= MAX_QUEUED_EVENTS || self.bytes + size > MAX_QUEUED_BYTES)
            && let Some((oldest, oldest_event)) = self.pop_before(u64::MAX)
        {
            unreported.record_dequeued(oldest, &oldest_event);
            drop_log.add(DropReason::QueueFull(self.script.script.clone()), &oldest_event);
            dropped.push(oldest);
        }
        self.bytes += size;
        self.waiting.push_back((position, event));
        dropped
    }

    fn is_running(&self) -> bool {
        !matches!(self.activity, Activity::Idle | Activity::AwaitingRetry(_))
    }

    /// Returns the event whose script is being launched, and the queued events.
    fn unstarted_events(&self) -> impl Iterator<Item = &Arc<Event>> {
        let launching =
            if let Activity::Launching { event, .. } = &self.activity { Some(event) } else { None };
        launching.into_iter().chain(self.waiting.iter().map(|(_, event)| event))
    }

    fn put_back(&mut self, position: u64, event: Arc<Event>) {
        self.bytes += event.memory_size();
        self.waiting.push_front((position, event));
    }

    /// Abandons the launch of the script, if there is one, and returns its event to the queue.
    fn abandon_launch(&mut self, actions: &mut Vec<Action>) {
        if let Activity::Launching { position, event, .. } = &self.activity {
            self.put_back(*position, Arc::clone(event));
            self.activity = Activity::Interrupted;
            actions.push(Action::Interrupt(ScriptId::Handler(self.id)));
        }
    }

    /// Returns the time until which the first report about the event at this position waits for this handler.
    fn report_time(&self, wanted: u64) -> Moment {
        match self.activity {
            Activity::Launching { position, since, .. } if position == wanted => since + MAX_REPORT_DELAY,
            _ => Moment::ZERO,
        }
    }

    /// Returns the time of the next attempt to start the script, or the earlier deadline of a query that waits for it.
    fn next_deadline(&self) -> Moment {
        let Activity::AwaitingRetry(retry_at) = self.activity else { return Moment::NEVER };
        self.waiting.iter().map(|(_, event)| event_deadline(event)).fold(retry_at, Moment::min)
    }

    /// Removes a query whose deadline has passed from any place in the queue, and returns its position.
    fn remove_late_query(&mut self, now: Moment) -> Option<u64> {
        let at = self.waiting.iter().position(|(_, event)| event_deadline(event) <= now)?;
        let (position, event) = self.waiting.remove(at)?;
        self.bytes -= event.memory_size();
        Some(position)
    }

    /// Returns whether the event at this position waits for the script.
    fn contains(&self, wanted: u64) -> bool {
        matches!(self.activity, Activity::Launching { position, .. } if position == wanted)
            || self.waiting.binary_search_by_key(&wanted, |(position, _)| *position).is_ok()
    }

    fn has_event_before(&self, limit: u64) -> bool {
        self.waiting.front().is_some_and(|(position, _)| *position < limit)
    }

    /// Removes the oldest event from the queue if its position is less than `limit`.
    fn pop_before(&mut self, limit: u64) -> Option<(u64, Arc<Event>)> {
        let (position, event) = self.has_event_before(limit).then(|| self.waiting.pop_front())??;
        self.bytes -= event.memory_size();
        Some((position, event))
    }
}

/// Returns the deadline after which no handler is started for the event. Only queries have a deadline.
fn event_deadline(event: &Event) -> Moment {
    if let Event::Query(query) = event { query.deadline } else { Moment::NEVER }
}

fn protection_at(position: u64, last_unprotected: u64) -> Protection {
    if position > last_unprotected { Protection::Protected } else { Protection::Unprotected }
}

#[derive(Debug)]
pub(super) struct HandlerQueues {
    queues: Vec<Queue>,
    responses: Responses,
    unreported: UnreportedEvents,
    /// Progress reports that `postpone_user_events` has collected before it removed the user events from the queues.
    /// `take_progress` returns them first.
    early_reports: Vec<EventProgress>,
    pub(super) drop_log: DropLog,
    /// Number of the latest queue. The numbers start at 1.
    last_id: usize,
    last_position: u64,
    /// Position of the last event that arrived while the agent was [`Protection::Unprotected`]. It is `u64::MAX` once
    /// the current process has been unprotected, because events from that time may still be in transit.
    pub(super) last_unprotected: u64,
    timeout: Option<Duration>,
    /// Number of events that handlers have missed. An event counts once for each script that has missed it.
    pub(super) dropped: usize,
    /// Limits warnings per queue. The key 0 stands for all queues.
    warning_limit: RateLimit<usize>,
}

impl HandlerQueues {
    pub(super) fn new(timeout: Option<Duration>) -> HandlerQueues {
        HandlerQueues {
            queues: Vec::new(),
            responses: Responses::default(),
            unreported: UnreportedEvents::default(),
            early_reports: Vec::new(),
            drop_log: DropLog::default(),
            last_id: 0,
            last_position: 0,
            last_unprotected: 0,
            timeout,
            dropped: 0,
            warning_limit: RateLimit::new(1, WARNING_INTERVAL),
        }
    }

    /// Replaces the handlers. Unchanged handlers keep their queued events. The events of removed handlers are dropped,
    /// and their launches are abandoned. Their running scripts may finish.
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
                    activity: Activity::Idle,
                    last_failed: None,
                    is_removed: false,
                }
            });
            self.queues.push(Queue { key, is_removed: false, ..queue });
        }
        let mut names = EventNames::default();
        for mut queue in before {
            self.clear_queue(&mut queue, &mut names, actions);
            if queue.is_running() {
                self.queues.push(Queue { is_removed: true, ..queue });
            }
        }
        names.log(Level::Warn, "Dropped", &DropReason::HandlerRemoved.to_string());
    }

    /// Drops all events of a queue, and records that its script does not respond to them.
    fn clear_queue(&mut self, queue: &mut Queue, names: &mut EventNames, actions: &mut Vec<Action>) {
        queue.abandon_launch(actions);
        while let Some((position, event)) = queue.pop_before(u64::MAX) {
            self.unreported.record_dequeued(position, &event);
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
        self.drop_log.flush();
        names.log(
            Level::Warn,
            "Dropped",
            "that waited for a handler, because the agent stops without a snapshot",
        );
    }

    /// Queues the user events that the previous process left in the snapshot. Each event is queued only for the
    /// handlers that had not started for it.
    pub(super) fn restore_user_events(&mut self, events: Vec<WaitingEvent>) {
        let mut restored = EventNames::default();
        let mut orphaned = EventNames::default();
        for WaitingEvent { event, handlers, protection } in events {
            let position = self.next_position();
            if protection == Protection::Unprotected {
                self.last_unprotected = self.last_unprotected.max(position);
            }
            let event = Arc::new(Event::User(event));
            for key in handlers {
                if let Some(queue) =
                    self.queues.iter_mut().find(|queue| queue.key == key && !queue.is_removed)
                {
                    self.dropped += queue
                        .push(position, Arc::clone(&event), &mut self.unreported, &mut self.drop_log)
                        .len();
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

    pub(super) fn has_queued_user_events(&self) -> bool {
        self.queues.iter().flat_map(Queue::unstarted_events).any(|event| matches!(**event, Event::User(_)))
    }

    /// Removes the user events from the queues without reporting this, so that the snapshot keeps them.
    pub(super) fn postpone_user_events(&mut self, actions: &mut Vec<Action>) {
        self.early_reports = self.take_progress(Moment::NEVER);
        let mut names = EventNames::default();
        for queue in &mut self.queues {
            if matches!(&queue.activity, Activity::Launching { event, .. } if matches!(**event, Event::User(_)))
            {
                queue.abandon_launch(actions);
            }
            queue.waiting.iter().for_each(|(position, event)| names.add(*position, event));
            queue.waiting.retain(|(_, event)| !matches!(**event, Event::User(_)));
            queue.bytes = queue.waiting.iter().map(|(_, event)| event.memory_size()).sum();
        }
        names.log(Level::Info, "Keeping", "in the snapshot until the next start");
    }

    /// Returns a report for each user event that has entered or left a queue since the last call.
    pub(super) fn take_progress(&mut self, now: Moment) -> Vec<EventProgress> {
        let mut reports = std::mem::take(&mut self.early_reports);
        let handlers_at = |position| {
            self.queues.iter().filter(|queue| queue.contains(position)).map(|queue| queue.key).collect()
        };
        let protection = |position| protection_at(position, self.last_unprotected);
        while now >= self.next_report_time()
            && let Some(progress) = self.unreported.pop_report(handlers_at, protection)
        {
            reports.push(progress);
        }
        reports
    }

    fn next_report_time(&self) -> Moment {
        match self.unreported.next_new_event() {
            Some(position) => {
                self.queues.iter().map(|queue| queue.report_time(position)).fold(Moment::ZERO, Moment::max)
            }
            None if self.unreported.is_empty() => Moment::NEVER,
            None => Moment::ZERO,
        }
    }

    /// Returns whether the script that is about to start is protected, which allows it to use `serf as-root`.
    pub(super) fn protection(&self, id: &ScriptId) -> Protection {
        let queue = self.queues.iter().find(|queue| ScriptId::Handler(queue.id) == *id);
        match queue.map(|queue| &queue.activity) {
            Some(Activity::Launching { position, .. }) => protection_at(*position, self.last_unprotected),
            _ => protection_at(u64::MAX, self.last_unprotected),
        }
    }

    /// Returns the next position: a sequence number that orders all events and jobs by their arrival.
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
        if is_valid && !self.queues.iter().any(matches) {
            // The event matched a handler when it was sent to this thread, but a reload has removed that handler since.
            self.drop_log.add(DropReason::HandlerRemoved, event);
        }
        if let Event::Query(query) = &**event {
            let queues: Vec<usize> =
                self.queues.iter().filter(|queue| matches(queue)).map(|queue| queue.id).collect();
            self.responses.begin_collecting(position, query, &queues, now, actions);
        }
        for queue in self.queues.iter_mut().filter(|queue| matches(queue)) {
            let dropped = queue.push(position, Arc::clone(event), &mut self.unreported, &mut self.drop_log);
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
            self.drop_log.add(DropReason::NulInName, event);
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

    /// Returns whether the job at `position` can start: all handlers for `name` are idle, and none has an earlier event
    /// or job queued. Handlers that a reload has replaced count too. `first_job` returns the position of a handler's
    /// first job.
    pub(super) fn is_free_for_job(
        &self,
        name: &Text,
        position: u64,
        first_job: impl Fn(&EventScript) -> u64,
    ) -> bool {
        self.queues.iter().filter(|queue| queue.script.has_job(name)).all(|queue| {
            !queue.is_running() && !queue.has_event_before(position) && first_job(&queue.script) == position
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
            let mut late_queries = Vec::new();
            if let Activity::AwaitingRetry(retry_at) = queue.activity {
                // The first event can block the queue indefinitely, so also remove the expired queries behind it.
                late_queries.extend(std::iter::from_fn(|| queue.remove_late_query(now)));
                if now >= retry_at {
                    queue.activity = Activity::Idle;
                }
            }
            while matches!(queue.activity, Activity::Idle)
                && let Some((position, event)) = queue.pop_before(first_job(&queue.script))
            {
                let query_ends = event_deadline(&event);
                if query_ends <= now {
                    late_queries.push(position);
                    continue;
                }
                let deadline = self.timeout.map_or(query_ends, |timeout| now + timeout);
                let launch = Launch::new(ScriptId::Handler(queue.id), queue.script.script.clone(), deadline);
                actions.push(Action::Start(Launch { event: Some(Arc::clone(&event)), ..launch }));
                queue.activity = Activity::Launching { position, event, since: now };
            }
            for position in late_queries {
                self.dropped += 1;
                self.responses.record(position, queue.id, None, actions);
                if let Some(passed) = self.warning_limit.allow(queue.id, "late", now) {
                    log::warn!(
                        target: "agent",
                        "Script '{}' does not get a query: it waited until after the deadline{passed}",
                        queue.script.script
                    );
                }
            }
        }
        self.responses.tick(now, actions);
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if !self.early_reports.is_empty() {
            return Moment::ZERO;
        }
        let earliest =
            self.responses.next_deadline().min(self.drop_log.next_deadline()).min(self.next_report_time());
        self.queues.iter().map(Queue::next_deadline).fold(earliest, Moment::min)
    }

    /// Records that the process of a handler has started, so that its event no longer waits.
    pub(super) fn confirm_launch(&mut self, id: usize) {
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id)
            && let Activity::Launching { position, event, .. } = &queue.activity
        {
            self.unreported.record_dequeued(*position, event);
            queue.activity = Activity::Running { position: *position };
        }
    }

    /// Records that the process of a handler could not be created. If the error is temporary, the event is put back at
    /// the front of the queue. A query is not put back, because its sender notices the missing response and can repeat
    /// it.
    pub(super) fn fail_start(
        &mut self,
        id: usize,
        error: &StartError,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id) else { return };
        let Activity::Launching { position, event, .. } =
            std::mem::replace(&mut queue.activity, Activity::Idle)
        else {
            return;
        };
        if queue.last_failed != Some(position) {
            queue.last_failed = Some(position);
            counters::HANDLERS_FAILED.inc();
        }
        let script = &queue.script.script;
        let why = &error.message;
        if error.kind == StartErrorKind::Temporary && !matches!(*event, Event::Query(_)) {
            if let Some(passed) = self.warning_limit.allow(id, "retry", now) {
                log::error!(
                    target: "agent",
                    "Error invoking script '{script}': {why}; its events wait until it can start{passed}"
                );
            }
            queue.put_back(position, event);
            queue.activity = Activity::AwaitingRetry(now + RETRY_INTERVAL);
        } else {
            if let Some(passed) = self.warning_limit.allow(id, "start", now) {
                log::error!(target: "agent", "Error invoking script '{script}': {why}{passed}");
            }
            self.unreported.record_dequeued(position, &event);
            self.drop_log.add(DropReason::CannotStart(script.clone()), &event);
            self.responses.record(position, id, None, actions);
        }
    }

    /// Records that a handler has ended. If the event is a query and the handler has succeeded, its output is the
    /// response, unless the output is empty.
    pub(super) fn finish_execution(&mut self, id: usize, outcome: JobOutcome, actions: &mut Vec<Action>) {
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id)
            && let Activity::Running { position } = std::mem::replace(&mut queue.activity, Activity::Idle)
        {
            let response =
                Some(outcome.output).filter(|output| outcome.result == JobResult::Ok && !output.is_empty());
            self.responses.record(position, id, response, actions);
        }
        self.queues.retain(|queue| queue.is_running() || !queue.is_removed);
    }
}
