//! User events that are waiting for their event handlers to start. `tasks` reports them, and `node/snapshot` persists
//! them so that the handlers can still run after a restart.

use super::event::UserEvent;
use super::protection::Protection;

/// Identifies an event handler across restarts, as long as its filter and its command stay the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandlerKey(pub u64);

/// User event, and the event handlers that have not started for it yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingEvent {
    pub event: UserEvent,
    pub handlers: Vec<HandlerKey>,
    /// Whether the agent was protected against events from outside the cluster when this event arrived. If it was not,
    /// the event's handlers must not use `serf as-root`.
    pub protection: Protection,
}

/// Progress of a user event through the queues of the event handlers. An empty list of handlers means that no handler
/// is still waiting to run for the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventProgress {
    /// The event was added to the queues of its handlers. Handlers that were idle have already started.
    Queued(WaitingEvent),
    /// The event has left a queue, because the handler has started or the event was dropped.
    Dequeued(WaitingEvent),
}
