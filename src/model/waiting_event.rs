//! User events that wait for event handlers. `tasks` reports them, and `node/snapshot` stores them for the next process.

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
    /// Whether the agent was protected when the event arrived. Only then may the handlers use `serf as-root`.
    pub protection: Protection,
}

/// Report about a user event on its way through the queues of the event handlers. If the report lists no handlers, the
/// event no longer waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventProgress {
    /// The member has delivered the event, and the event was queued. Idle handlers have already started.
    Queued(WaitingEvent),
    /// The event has left a queue, because the handler has started or the event was dropped.
    Dequeued(WaitingEvent),
}
