//! The queue of one event handler, and the state of its script.

use super::health::Health;
use super::stopwatch::Stopwatch;
use crate::model::{Event, Footprint, HandlerIdentity, MemberEvents, Moment, Text};
use crate::tasks::drop_log::{DropLog, DropReason};
use crate::tasks::event_script::EventScript;
use crate::tasks::execution::{Action, Launch, ScriptId};
use crate::tasks::progress::UnreportedEvents;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of events in the queue of a script.
pub const MAX_QUEUED_EVENTS: usize = 1024;

/// Maximum total memory size of the events in the queue of a script, in bytes. A larger event is kept if it is
/// the only one.
pub const MAX_QUEUED_BYTES: usize = 1024 * 1024;

/// Maximum delay before a new user event is written to the snapshot as pending. The handlers of an event
/// usually start within milliseconds, so the delay avoids recording each event as pending and then as started.
const MAX_REPORT_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(super) struct QueuedEvent {
    /// Sequence number that orders all events and jobs by their arrival.
    pub(super) position: u64,
    pub(super) event: Arc<Event>,
    pub(super) arrived: Moment,
    /// Reading of [`Queue::detour`] when the event arrived.
    pub(super) detour_at_arrival: Duration,
}

impl QueuedEvent {
    pub(super) fn member_events(&self) -> Option<&MemberEvents> {
        if let Event::Members(events) = &*self.event { Some(events) } else { None }
    }

    pub(super) fn is_member_event(&self) -> bool {
        matches!(*self.event, Event::Members(_))
    }

    pub(super) fn is_user_event(&self) -> bool {
        matches!(*self.event, Event::User(_))
    }

    pub(super) fn is_query(&self) -> bool {
        matches!(*self.event, Event::Query(_))
    }
}

/// State of the script of one event handler. `since` is the time at which the launch of the script began.
#[derive(Debug)]
pub(super) enum Activity {
    Idle,
    /// The script's process is being created. The event is still treated as queued, and goes back into the queue if the
    /// launch fails.
    Launching {
        queued: QueuedEvent,
        since: Moment,
    },
    Running {
        queued: QueuedEvent,
        since: Moment,
    },
    /// The launch is being abandoned.
    Interrupted,
    /// The script could not start, and the next attempt is due at this time.
    AwaitingRetry(Moment),
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) id: usize,
    pub(super) identity: HandlerIdentity,
    pub(super) script: EventScript,
    /// Queued events, the oldest first.
    waiting: VecDeque<QueuedEvent>,
    /// Memory size of the queued events in bytes. If several scripts share an event, it counts for each of them.
    bytes: usize,
    pub(super) activity: Activity,
    /// Command of the current script, if a reload has given the handler another one since.
    pub(super) replaced_command: Option<Text>,
    /// Whether a job of `serf run` has to end before the handler can start its next event.
    pub(super) is_held_by_job: bool,
    /// Total time in which the handler has been occupied with user events, queries and jobs, including the waits for
    /// their turns. The stopwatch stands still while the script cannot be launched.
    pub(super) detour: Stopwatch,
    /// Run time of the latest script that has ended for a member event.
    pub(super) last_run_time: Duration,
    /// Sequence number of the latest event for which the script could not start. It is kept so that the failure is
    /// counted only once, however often the launch is retried.
    pub(super) last_failed: Option<u64>,
    pub(super) health: Health,
    /// Whether the script was removed from the configuration. The queue is kept until the current run has ended.
    pub(super) is_removed: bool,
}

impl Queue {
    pub(super) fn new(id: usize, identity: HandlerIdentity, script: EventScript) -> Queue {
        Queue {
            id,
            identity,
            script,
            waiting: VecDeque::new(),
            bytes: 0,
            activity: Activity::Idle,
            replaced_command: None,
            is_held_by_job: false,
            detour: Stopwatch::default(),
            last_run_time: Duration::ZERO,
            last_failed: None,
            health: Health::default(),
            is_removed: false,
        }
    }

    // ---- queued events -----------------------------------------------------------------

    /// Adds an event to the queue. Returns the positions of the events that were dropped to make room.
    ///
    /// A full queue drops queries first, because their senders notice the missing response. It drops member events last,
    /// because a pool would keep a member that is gone. Within a kind, the oldest event is dropped.
    pub(super) fn push(
        &mut self,
        position: u64,
        event: &Arc<Event>,
        now: Moment,
        unreported: &mut UnreportedEvents,
        drop_log: &mut DropLog,
    ) -> Vec<u64> {
        let detour_at_arrival = self.detour.reading(now);
        let queued = QueuedEvent { position, event: Arc::clone(event), arrived: now, detour_at_arrival };
        self.bytes += event.memory_size();
        self.waiting.push_back(queued);
        let mut dropped = Vec::new();
        while (self.waiting.len() > MAX_QUEUED_EVENTS
            || self.bytes > MAX_QUEUED_BYTES && self.waiting.len() > 1)
            && let Some(victim) = self.remove_least_needed()
        {
            unreported.record_dequeued(victim.position, &victim.event);
            drop_log.add(DropReason::QueueFull(self.script.script.clone()), &victim.event);
            dropped.push(victim.position);
        }
        dropped
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.waiting.len() >= MAX_QUEUED_EVENTS / 2 || self.bytes >= MAX_QUEUED_BYTES / 2
    }

    fn remove_least_needed(&mut self) -> Option<QueuedEvent> {
        self.remove_first_query()
            .or_else(|| self.remove(self.waiting.iter().position(QueuedEvent::is_user_event).unwrap_or(0)))
    }

    /// Returns an event to its place in the queue, after its launch has failed or was abandoned.
    pub(super) fn put_back(&mut self, queued: QueuedEvent) {
        self.bytes += queued.event.memory_size();
        self.waiting.insert(self.waiting.partition_point(|it| it.position < queued.position), queued);
    }

    /// Removes the event at this index of the queue.
    pub(super) fn remove(&mut self, at: usize) -> Option<QueuedEvent> {
        let queued = self.waiting.remove(at)?;
        self.bytes -= queued.event.memory_size();
        Some(queued)
    }

    pub(super) fn remove_first_query(&mut self) -> Option<QueuedEvent> {
        self.remove(self.waiting.iter().position(QueuedEvent::is_query)?)
    }

    /// Removes and returns all queued events for which `is_removed` returns true.
    pub(super) fn remove_all(&mut self, is_removed: &dyn Fn(&QueuedEvent) -> bool) -> VecDeque<QueuedEvent> {
        let (removed, kept): (VecDeque<_>, _) = self.waiting.drain(..).partition(is_removed);
        self.waiting = kept;
        self.bytes -= removed.iter().map(|queued| queued.event.memory_size()).sum::<usize>();
        removed
    }

    pub(super) fn waiting(&self) -> &VecDeque<QueuedEvent> {
        &self.waiting
    }

    /// Returns the event whose script is being launched, and the queued events.
    pub(super) fn unstarted_events(&self) -> impl Iterator<Item = &QueuedEvent> {
        let launching =
            if let Activity::Launching { queued, .. } = &self.activity { Some(queued) } else { None };
        launching.into_iter().chain(&self.waiting)
    }

    /// Returns the arrival time of the oldest event for which the script has not started, or [`Moment::NEVER`].
    fn waiting_since(&self) -> Moment {
        // A query can be launched ahead of the first event in the queue.
        self.unstarted_events().take(2).map(|queued| queued.arrived).fold(Moment::NEVER, Moment::min)
    }

    /// Returns the first event in the queue, if it is a member event.
    pub(super) fn next_member_events(&self) -> Option<&MemberEvents> {
        self.waiting.front()?.member_events()
    }

    /// Returns the index in the queue of the event with this sequence number.
    pub(super) fn index_of(&self, position: u64) -> Option<usize> {
        self.waiting.binary_search_by_key(&position, |queued| queued.position).ok()
    }

    /// Returns the event with this sequence number, if it is queued or its script is still being launched.
    pub(super) fn unstarted_event(&self, position: u64) -> Option<&QueuedEvent> {
        match &self.activity {
            Activity::Launching { queued, .. } if queued.position == position => Some(queued),
            _ => self.waiting.get(self.index_of(position)?),
        }
    }

    /// Returns whether the event with this sequence number is queued, or its script has not ended.
    pub(super) fn has_unfinished(&self, position: u64) -> bool {
        self.current_event().is_some_and(|(queued, _)| queued.position == position)
            || self.index_of(position).is_some()
    }

    pub(super) fn has_event_before(&self, limit: u64) -> bool {
        self.waiting.front().is_some_and(|queued| queued.position < limit)
    }

    // ---- the script --------------------------------------------------------------------

    pub(super) fn is_running(&self) -> bool {
        !matches!(self.activity, Activity::Idle | Activity::AwaitingRetry(_))
    }

    /// Returns the event whose script is being launched or runs, and the time at which the launch began.
    pub(super) fn current_event(&self) -> Option<(&QueuedEvent, Moment)> {
        match &self.activity {
            Activity::Launching { queued, since } | Activity::Running { queued, since } => {
                Some((queued, *since))
            }
            Activity::Idle | Activity::Interrupted | Activity::AwaitingRetry(_) => None,
        }
    }

    /// Begins the launch of the script for an event. `timeout` is the setting `handler_timeout`.
    pub(super) fn launch(
        &mut self,
        queued: QueuedEvent,
        timeout: Option<Duration>,
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let deadline = timeout.map_or(Moment::NEVER, |timeout| now + timeout);
        let launch = Launch::new(ScriptId::Handler(self.id), self.script.script.clone(), deadline);
        actions.push(Action::Start(Launch { event: Some(Arc::clone(&queued.event)), ..launch }));
        self.activity = Activity::Launching { queued, since: now };
        self.replaced_command = None;
    }

    /// Abandons the launch of the script, if there is one, and returns its event to the queue.
    pub(super) fn abandon_launch(&mut self, actions: &mut Vec<Action>) {
        if let Activity::Launching { queued, .. } = &self.activity {
            self.put_back(queued.clone());
            self.activity = Activity::Interrupted;
            actions.push(Action::Interrupt(ScriptId::Handler(self.id)));
        }
    }

    /// Makes the handler idle, and returns its previous activity.
    pub(super) fn end_activity(&mut self, now: Moment) -> Activity {
        if let Activity::Running { queued, since } = &self.activity
            && queued.is_member_event()
        {
            self.last_run_time = now.since(*since);
        }
        std::mem::replace(&mut self.activity, Activity::Idle)
    }

    /// Updates [`Queue::is_held_by_job`], [`Queue::detour`] and [`Queue::health`] after the handler has had the chance
    /// to start. `first_job` is the position of its first job, or `u64::MAX` if it has none.
    pub(super) fn update_occupation(&mut self, first_job: u64, now: Moment) {
        self.is_held_by_job = first_job < u64::MAX && !self.has_event_before(first_job);
        let is_on_detour = match &self.activity {
            Activity::Launching { queued, .. } | Activity::Running { queued, .. } => {
                !queued.is_member_event()
            }
            Activity::Idle => {
                self.is_held_by_job || self.waiting.front().is_some_and(|next| !next.is_member_event())
            }
            Activity::Interrupted | Activity::AwaitingRetry(_) => false,
        };
        self.detour.set_running(is_on_detour, now);
        self.health.tick(self.waiting_since(), now);
    }

    /// Returns the earliest time at which the event at `position` should be written to the snapshot as pending. That is
    /// `Moment::ZERO` if the event no longer waits for this handler.
    pub(super) fn report_time(&self, position: u64) -> Moment {
        self.unstarted_event(position).map_or(Moment::ZERO, |queued| queued.arrived + MAX_REPORT_DELAY)
    }

    /// Returns the time at which the health changes, or a failed launch is retried.
    pub(super) fn next_deadline(&self) -> Moment {
        let retry_at = if let Activity::AwaitingRetry(at) = self.activity { at } else { Moment::NEVER };
        self.health.next_deadline(self.waiting_since()).min(retry_at)
    }
}
