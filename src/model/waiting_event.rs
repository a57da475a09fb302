//! User events that are waiting for their event handlers to start. `tasks` reports them, and `node/snapshot` persists
//! them so that the handlers can still run after a restart.

use super::event::{MemberEvents, UserEvent};
use super::protection::Protection;

/// Identifies an event handler across restarts, as long as its filter and its command stay the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandlerKey(pub u64);

/// Hashes by which an event handler is recognized after its configuration has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandlerIdentity {
    pub key: HandlerKey,
    pub filters: u64,
    pub command: u64,
}

/// Returns for each handler in `new` the index of the handler in `old` whose waiting events it takes over.
///
/// An unchanged handler keeps its events. A new handler inherits those of a removed one with equal filters, or else
/// with an equal command.
pub fn find_predecessors(old: &[HandlerIdentity], new: &[HandlerIdentity]) -> Vec<Option<usize>> {
    let criteria: [fn(&HandlerIdentity) -> u64; 3] = [|it| it.key.0, |it| it.filters, |it| it.command];
    let mut predecessors = vec![None; new.len()];
    let mut unclaimed: Vec<usize> = (0..old.len()).collect();
    for criterion in criteria {
        for (handler, predecessor) in new.iter().zip(&mut predecessors).filter(|(_, found)| found.is_none()) {
            let found = unclaimed.iter().position(|at| criterion(&old[*at]) == criterion(handler));
            *predecessor = found.map(|at| unclaimed.remove(at));
        }
    }
    predecessors
}

/// Makes `events`, which wait for the handlers `old`, wait for their successors among the handlers `new`.
pub fn pass_to_successors<'a>(
    events: impl IntoIterator<Item = &'a mut WaitingEvent>,
    old: &[HandlerIdentity],
    new: &[HandlerIdentity],
) {
    let predecessors = find_predecessors(old, new);
    for key in events.into_iter().flat_map(|event| &mut event.handlers) {
        if let Some(at) = predecessors.iter().position(|it| it.is_some_and(|at| old[at].key == *key)) {
            *key = new[at].key;
        }
    }
}

/// User events that a snapshot has kept for the event handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredEvents {
    /// Events in the order in which they were queued.
    pub events: Vec<WaitingEvent>,
    /// Handlers of user events that were configured when the snapshot was written. Release 1.10.0 has stored none.
    pub handlers: Vec<HandlerIdentity>,
}

/// User event, and the event handlers that have not started for it yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingEvent {
    pub event: UserEvent,
    pub handlers: Vec<HandlerKey>,
    /// Whether the agent was protected against events from outside the cluster when this event arrived. If it was not,
    /// the event's handlers must not use `serf as-root`.
    pub protection: Protection,
}

/// Report of the event handlers to the snapshot. An empty list of handlers in a [`WaitingEvent`] means that no handler
/// is still waiting to run for the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventProgress {
    /// The event was added to the queues of its handlers. Handlers that were idle have already started.
    Queued(WaitingEvent),
    /// The event has left a queue, because the handler has started or the event was dropped.
    Dequeued(WaitingEvent),
    /// Departures that have left the queues of all handlers.
    Settled(MemberEvents),
    /// The handlers of user events, after a start or a reload.
    Configured(Vec<HandlerIdentity>),
}
