//! Runs the event handlers.
//!
//! | file | content |
//! | --- | --- |
//! | `queue`, `stopwatch` | the waiting events of one handler, and the state of its script |
//! | `turns` | when a handler has to wait for another handler |
//! | `drain_notices` | how a rollout learns that the handlers are still busy with its drain |
//! | `health` | which handlers are a concern of `serf status` |
//! | `reload`, `restart` | what happens to the waiting events at a reload, and at a restart |

mod drain_notices;
mod health;
mod queue;
mod reload;
mod restart;
mod stopwatch;
mod turns;

use super::drop_log::{DropLog, DropReason};
use super::event_names::EventNames;
use super::event_script::EventScript;
use super::execution::{Action, ExecutionEnd, ScriptId, StartError, StartErrorKind};
use super::progress::UnreportedEvents;
use super::responses::Responses;
use crate::messaging::event_filter::any_matches;
use crate::model::{Event, EventProgress, JobResult, Moment, NodeName, Protection, Text};
use crate::telemetry::{RateLimit, counters};
use drain_notices::DrainNotices;
pub use health::{HandlerTrouble, TroubledHandler};
#[cfg(any(test, feature = "internals"))]
pub use queue::MAX_QUEUED_BYTES;
pub use queue::MAX_QUEUED_EVENTS;
use queue::{Activity, Queue, QueuedEvent};
use std::sync::Arc;
use std::time::Duration;
use turns::{Turn, Turns};

/// Minimum interval between two warnings of the same type about a script.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two attempts to start a handler while the system lacks the resources for its process.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

fn protection_at(position: u64, last_unprotected: u64) -> Protection {
    if position > last_unprotected { Protection::Protected } else { Protection::Unprotected }
}

#[derive(Debug)]
pub(super) struct HandlerQueues {
    /// Queues in the order of the configuration, followed by those of removed handlers whose scripts still run.
    queues: Vec<Queue>,
    pub(super) turns: Turns,
    drain_notices: DrainNotices,
    responses: Responses,
    unreported: UnreportedEvents,
    /// Reports that `take_progress` returns before those of `unreported`: changes of the configuration, and the last
    /// reports about the events that a stopping agent has removed from the queues.
    early_reports: Vec<EventProgress>,
    /// Name of the local member, if it has a snapshot.
    snapshot_owner: Option<NodeName>,
    pub(super) drop_log: DropLog,
    /// Number of the latest queue. The numbers start at 1.
    last_id: usize,
    last_position: u64,
    /// Sequence number of the last event that an outsider could have sent. Handlers may use `serf as-root` only for
    /// later events.
    ///
    /// Once the agent has been [`Protection::Unprotected`], the value stays `u64::MAX` until a restart. Events from the
    /// unprotected period may still be in transit, so no event can be trusted.
    pub(super) last_unprotected: u64,
    timeout: Option<Duration>,
    /// Number of events that handlers have missed. An event counts once for each script that has missed it.
    pub(super) dropped: usize,
    /// Rate limit for warnings, keyed by the id of the queue. The key 0 is used for warnings that concern all queues.
    warning_limit: RateLimit<usize>,
}

impl HandlerQueues {
    pub(super) fn new(timeout: Option<Duration>) -> HandlerQueues {
        HandlerQueues {
            queues: Vec::new(),
            turns: Turns::default(),
            drain_notices: DrainNotices::default(),
            responses: Responses::default(),
            unreported: UnreportedEvents::default(),
            early_reports: Vec::new(),
            snapshot_owner: None,
            drop_log: DropLog::default(),
            last_id: 0,
            last_position: 0,
            last_unprotected: 0,
            timeout,
            dropped: 0,
            warning_limit: RateLimit::new(1, WARNING_INTERVAL),
        }
    }

    /// Drops the events in a queue that `is_dropped` selects. For each dropped query, records that this handler will
    /// not respond.
    fn drop_events(
        &mut self,
        queue: &mut Queue,
        is_dropped: &dyn Fn(&QueuedEvent) -> bool,
        names: &mut EventNames,
        actions: &mut Vec<Action>,
    ) {
        for QueuedEvent { position, event, .. } in queue.remove_all(is_dropped) {
            self.unreported.record_dequeued(position, &event);
            self.dropped += 1;
            names.add(position, &event);
            self.responses.record(position, queue.id, None, actions);
        }
    }

    /// Returns whether the script that is about to start may use `serf as-root`. This is forbidden if the script's
    /// event may have come from a host outside the cluster.
    pub(super) fn protection(&self, id: &ScriptId) -> Protection {
        let queue = self.queues.iter().find(|queue| ScriptId::Handler(queue.id) == *id);
        match queue.map(|queue| &queue.activity) {
            Some(Activity::Launching { queued, .. }) => protection_at(queued.position, self.last_unprotected),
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
        self.drain_notices.record_event(position, event, now);
        let is_valid = self.check_name(event, now);
        let matches =
            |queue: &Queue| is_valid && !queue.is_removed && any_matches(&queue.script.filters, event);
        if is_valid && !self.queues.iter().any(matches) {
            // The event matched a handler when it was sent to this thread, but a reload has removed that handler since.
            self.drop_log.add(DropReason::HandlerRemoved, event);
            self.unreported.record_dequeued(position, event);
        }
        if let Event::Query(query) = &**event {
            let queues: Vec<usize> =
                self.queues.iter().filter(|queue| matches(queue)).map(|queue| queue.id).collect();
            self.responses.begin_collecting(position, query, &queues, now, actions);
        }
        for queue in self.queues.iter_mut().filter(|queue| matches(queue)) {
            let dropped = queue.push(position, event, now, &mut self.unreported, &mut self.drop_log);
            self.dropped += dropped.len();
            dropped.iter().for_each(|position| self.responses.record(*position, queue.id, None, actions));
            if !dropped.is_empty()
                && let Some(passed) = self.warning_limit.allow(queue.id, "backlog", now)
            {
                log::warn!(
                    target: "agent",
                    "Script '{}' does not keep up: events that wait for it are dropped{passed}",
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

    /// Returns whether a job of `serf run` can start. All handlers for `name` must be idle, and must have nothing
    /// queued ahead of the job. A handler that a reload has replaced also blocks the job while its script runs.
    ///
    /// `position` is the job's sequence number. `first_job` returns the sequence number of a handler's oldest job.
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

    /// Starts each idle handler that has a queued event and is not blocked by another handler. `first_job` returns the
    /// sequence number of a handler's oldest `serf run` job, which blocks all events that arrived after it.
    pub(super) fn tick(
        &mut self,
        first_job: impl Fn(&EventScript) -> u64,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        self.postpone_departures_if_due(now);
        // Departures get the first chance. An update that started before them would hold them up again.
        for index in 0..self.queues.len() {
            if self.queues[index].next_member_events().is_some_and(|events| events.kind.is_departure()) {
                self.start_if_due(index, first_job(&self.queues[index].script), now, actions);
            }
        }
        for index in 0..self.queues.len() {
            self.start_if_due(index, first_job(&self.queues[index].script), now, actions);
        }
        self.turns.plan_release(&self.queues, now);
        self.responses.tick(now, actions);
    }

    /// Requests the drain notices that are due. Call this after [`HandlerQueues::tick`].
    pub(super) fn tick_drain_notices(&mut self, is_drained: bool, now: Moment, actions: &mut Vec<Action>) {
        self.drain_notices.tick(&self.queues, is_drained, now, actions);
    }

    /// Starts the handler at `index`, if it may run its next event now.
    fn start_if_due(&mut self, index: usize, first_job: u64, now: Moment, actions: &mut Vec<Action>) {
        if matches!(self.queues[index].activity, Activity::AwaitingRetry(retry_at) if now >= retry_at) {
            self.queues[index].activity = Activity::Idle;
        }
        if let Some(queued) = self.take_due_event(index, first_job, now) {
            self.queues[index].launch(queued, self.timeout, now, actions);
        }
        self.queues[index].update_occupation(first_job, now);
    }

    /// Removes and returns the next event for the handler at `index`, if the handler may start now.
    fn take_due_event(&mut self, index: usize, first_job: u64, now: Moment) -> Option<QueuedEvent> {
        let queue = &self.queues[index];
        if !matches!(queue.activity, Activity::Idle) || !queue.has_event_before(first_job) {
            return None;
        }
        match self.turns.judge(&self.queues, index, now) {
            Turn::NotBefore(_) => return self.queues[index].remove_first_query(),
            Turn::Now => {}
            Turn::Overtakes(slow, release) => {
                if let Some(passed) = self.warning_limit.allow(slow.id, "overtaken", now) {
                    log::warn!(
                        target: "agent",
                        "Other handlers no longer wait for the script '{}', because {release}. Events can take \
                         effect out of order; use one handler for events that depend on each other{passed}",
                        slow.script.script
                    );
                }
            }
        }
        self.queues[index].remove(0)
    }

    pub(super) fn next_deadline(&self) -> Moment {
        if !self.early_reports.is_empty() {
            return Moment::ZERO;
        }
        let deadlines = [
            self.responses.next_deadline(),
            self.drop_log.next_deadline(),
            self.next_report_time(),
            self.turns.next_release(),
            self.next_pass_time(),
            self.drain_notices.next_deadline(),
        ];
        self.queues.iter().map(Queue::next_deadline).chain(deadlines).fold(Moment::NEVER, Moment::min)
    }

    /// Records that the process of a handler has started. Its event is then reported to the snapshot as dequeued.
    pub(super) fn confirm_launch(&mut self, id: usize) {
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id)
            && let Activity::Launching { queued, since } = &queue.activity
        {
            self.unreported.record_dequeued(queued.position, &queued.event);
            queue.activity = Activity::Running { queued: queued.clone(), since: *since };
        }
    }

    /// Records that the process of a handler could not be created. If the error is temporary, the event is put back at
    /// the front of the queue. A query is not put back, because its sender notices the missing response and can repeat
    /// it. A handler that a reload has removed is not tried again.
    pub(super) fn fail_start(
        &mut self,
        id: usize,
        error: &StartError,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id) else { return };
        let Activity::Launching { queued, .. } = queue.end_activity(now) else { return };
        let position = queued.position;
        if queue.last_failed != Some(position) {
            queue.last_failed = Some(position);
            counters::HANDLERS_FAILED.inc();
        }
        if error.kind == StartErrorKind::Permanent {
            queue.health.record_missing_program();
        }
        let script = &queue.script.script;
        let why = &error.message;
        if error.kind == StartErrorKind::Temporary && !queued.is_query() && !queue.is_removed {
            if let Some(passed) = self.warning_limit.allow(id, "retry", now) {
                log::error!(
                    target: "agent",
                    "Error invoking script '{script}': {why}; its events wait until it can start{passed}"
                );
            }
            queue.put_back(queued);
            queue.activity = Activity::AwaitingRetry(now + RETRY_INTERVAL);
        } else {
            if let Some(passed) = self.warning_limit.allow(id, "start", now) {
                log::error!(target: "agent", "Error invoking script '{script}': {why}{passed}");
            }
            self.unreported.record_dequeued(position, &queued.event);
            self.drop_log.add(DropReason::CannotStart(script.clone()), &queued.event);
            self.responses.record(position, id, None, actions);
        }
        self.forget_removed_handlers();
    }

    /// Records that a handler has ended. If the event is a query and the handler has succeeded, its output is the
    /// response, unless the output is empty.
    pub(super) fn finish_execution(
        &mut self,
        id: usize,
        end: ExecutionEnd,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.id == id)
            && let Activity::Running { queued, .. } = queue.end_activity(now)
        {
            if queue.replaced_command.is_none() {
                queue.health.record_end(Some(&queued.event), &end, now);
            }
            let outcome = end.outcome;
            let response =
                Some(outcome.output).filter(|output| outcome.result == JobResult::Ok && !output.is_empty());
            self.responses.record(queued.position, id, response, actions);
        }
        self.forget_removed_handlers();
    }

    /// Records the end of a job's script. `part` is the position of its handler among those for the job `name`.
    pub(super) fn finish_job_script(&mut self, name: &Text, part: usize, end: &ExecutionEnd, now: Moment) {
        if let Some(queue) = self.queue_of_job(name, part) {
            queue.health.record_end(None, end, now);
        }
    }

    /// Records that the process for a job's script could not be created, and that another attempt would not help.
    pub(super) fn record_unstartable_job(&mut self, name: &Text, part: usize) {
        if let Some(queue) = self.queue_of_job(name, part) {
            queue.health.record_missing_program();
        }
    }

    fn queue_of_job(&mut self, name: &Text, part: usize) -> Option<&mut Queue> {
        self.queues.iter_mut().filter(|queue| !queue.is_removed && queue.script.has_job(name)).nth(part)
    }

    /// Ends the concerns about failed runs, because the operator may have repaired the scripts.
    pub(super) fn forget_failures(&mut self) {
        self.queues.iter_mut().for_each(|queue| queue.health.forget_failure());
    }

    pub(super) fn troubled_handlers(&self) -> Vec<TroubledHandler> {
        let mut troubled = Vec::new();
        for (at, queue) in self.queues.iter().enumerate().filter(|(_, queue)| !queue.is_removed) {
            for trouble in queue.health.troubles() {
                let equal =
                    self.queues[..=at].iter().filter(|other| other.script.filters == queue.script.filters);
                troubled.push(TroubledHandler {
                    trouble,
                    script: queue.script.clone(),
                    number: equal.count(),
                });
            }
        }
        troubled
    }

    /// Deletes the queues of removed handlers whose scripts have ended.
    fn forget_removed_handlers(&mut self) {
        self.queues.retain(|queue| queue.is_running() || !queue.is_removed);
    }
}
