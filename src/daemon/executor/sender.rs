//! The handle through which other threads send events and configurations to `serf-handlers`.

use super::status::ScriptStatus;
use crate::channel::{Mailbox, Receiver, bounded_with_byte_limit};
use crate::messaging::event_filter::any_matches;
use crate::model::{Event, Footprint, Lock};
use crate::runs::JobQuery;
use crate::tasks::{EventSummary, MAX_QUEUED_EVENTS, ScriptConfig, ScriptInput};
use crate::telemetry::counters;
use mio::Waker;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum number of events in the channel to `serf-handlers`. The channel is as large as a script's queue, so that it
/// can absorb a whole burst of events while the thread is busy.
pub(super) const EVENTS_CAPACITY: usize = MAX_QUEUED_EVENTS;
/// Maximum total size of the events in the channel to `serf-handlers`, in bytes.
pub(in crate::daemon) const MAX_EVENT_BYTES: usize = 512 * 1024;
/// Maximum time that a stopping agent waits for scripts to finish. The wait is needed because, after a graceful leave,
/// the handlers for the agent's own leave event have only just started. (HashiCorp's agent exits immediately and leaves
/// its scripts running.)
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to wait for the thread in [`ExecutorSender::finish_stored_events`].
const FINISH_TIMEOUT: Duration = STOP_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Asks `serf-handlers` to start the handlers of all stored events. The thread drops this sender when it is done,
/// which wakes the waiting caller.
pub(super) type FinishRequest = crossbeam_channel::Sender<Infallible>;

/// Sends events to the thread. Clones are cheap, and only [`ExecutorSender::finish_stored_events`] blocks.
#[derive(Clone, Debug)]
pub(crate) struct ExecutorSender {
    pub(super) events: Mailbox<ScriptInput>,
    pub(super) shared: Arc<SharedState>,
}

#[derive(Debug, Default)]
pub(super) struct SharedState {
    status: ScriptStatus,
    /// Number of events that were not delivered to handlers.
    dropped_events: AtomicUsize,
    /// Number of events that were refused since the last warning, because the channel was full.
    pub(super) unreported_drops: AtomicUsize,
    /// Summary of the user events and member events that were refused because the channel was full.
    refused_events: Lock<EventSummary>,
    pub(super) has_member_started: AtomicBool,
    finish_request: Lock<Option<FinishRequest>>,
}

/// Creates the channel to `serf-handlers`. Sending a message wakes the thread's poll through `waker`.
pub(super) fn channel(waker: Waker, status: ScriptStatus) -> (ExecutorSender, Receiver<ScriptInput>) {
    let weigh = |input: &ScriptInput| match input {
        ScriptInput::Event(event) => event.memory_size(),
        ScriptInput::JobQuery(job_query) => job_query.query.memory_size(),
        ScriptInput::DrainsWritten(_) | ScriptInput::EndDrain(_) | ScriptInput::Reloaded => 0,
    };
    let (events, receiver) =
        Mailbox::with_poll_waker(bounded_with_byte_limit(EVENTS_CAPACITY, MAX_EVENT_BYTES, weigh), waker);
    (ExecutorSender { events, shared: Arc::new(SharedState { status, ..SharedState::default() }) }, receiver)
}

impl ExecutorSender {
    /// Queues an event for all scripts whose filter matches. Returns `false` if no filter matches or the channel is
    /// full. If the event is a query, `false` also means that the response callback will not be called for it.
    ///
    /// Events that do not fit into the channel are counted. Dropped user events and member events are also logged.
    pub(crate) fn send(&self, event: &Arc<Event>) -> bool {
        if !self.status().config().handlers.iter().any(|script| any_matches(&script.filters, event)) {
            return false;
        }
        let sent = match self.events.send(ScriptInput::Event(Arc::clone(event))) {
            Err(input) if matches!(**event, Event::Members(_)) => self.events.send_into_reserve(input),
            result => result.is_ok(),
        };
        if !sent {
            self.count_dropped(1);
            self.shared.refused_events.lock().add(event);
            if self.shared.unreported_drops.fetch_add(1, Ordering::Release) == 0 {
                // Wake `serf-handlers`, so that it logs the dropped event. The channel was full a moment ago, but the
                // thread may since have emptied it and gone to sleep.
                self.events.wake();
            }
        }
        sent
    }

    pub(super) fn take_refused_events(&self) -> EventSummary {
        std::mem::take(&mut self.shared.refused_events.lock())
    }

    /// Queues a query of `serf run`. It is dropped if the channel is full, because its sender repeats it.
    pub(crate) fn send_job_query(&self, query: JobQuery) {
        if self.events.send(ScriptInput::JobQuery(Box::new(query))).is_err() {
            counters::MESSAGES_DROPPED.inc();
        }
    }

    /// Sends a control message of the main thread. Such messages are rare and must not be lost, so they are queued even
    /// if the channel is full.
    pub(crate) fn send_input(&self, input: ScriptInput) {
        self.events.force_send(input);
    }

    pub(crate) fn status(&self) -> &ScriptStatus {
        &self.shared.status
    }

    /// Replaces all scripts, as [`Scripts::configure`](crate::tasks::Scripts::configure) describes.
    pub(crate) fn configure(&self, scripts: ScriptConfig) {
        if self.status().set_config(scripts) {
            self.events.wake();
        }
    }

    /// Wakes `serf-handlers` because this member's state in an election has changed.
    pub(crate) fn notify_standings_changed(&self) {
        self.events.wake();
    }

    /// Tells `serf-handlers` that the local member has started, so that it can replay the events stored in the
    /// snapshot. The replay has to wait for this, because the snapshot cannot record an event as delivered until the
    /// member is running.
    pub(crate) fn notify_member_started(&self) {
        self.shared.has_member_started.store(true, Ordering::Release);
        self.events.wake();
    }

    /// Blocks until the handlers of all queued user events and departures have started, or until [`STOP_TIMEOUT`]
    /// expires. Events that are still queued then stay in the snapshot. Call this after the last event has been sent.
    ///
    /// Unlike stopping the thread, this call does not wait for running scripts to finish.
    pub(crate) fn finish_stored_events(&self) {
        let (request, finished) = crossbeam_channel::bounded(0);
        *self.shared.finish_request.lock() = Some(request);
        self.events.wake();
        // The thread signals completion by dropping `request`, which disconnects this channel. A timeout is not logged
        // here, because a hanging thread is reported later, when the agent stops it.
        let _ = finished.recv_timeout(FINISH_TIMEOUT);
    }

    pub(super) fn take_finish_request(&self) -> Option<FinishRequest> {
        self.shared.finish_request.lock().take()
    }

    pub(super) fn count_dropped(&self, events: usize) {
        self.shared.dropped_events.fetch_add(events, Ordering::Relaxed);
        counters::HANDLER_EVENTS_DROPPED.add(events);
    }

    /// Returns the number of events that were dropped before reaching a handler. A drop from a script's queue is
    /// counted once per script. A drop because of a full channel is counted once in total.
    #[cfg(test)]
    pub(super) fn num_dropped_events(&self) -> usize {
        self.shared.dropped_events.load(Ordering::Relaxed)
    }
}
