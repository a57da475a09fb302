//! Delivery of events to the program. Each subscription has a queue of its own, so that a slow reader loses only its
//! own events and never delays the member.

use super::event::{Event, MemberEvent, UserEvent};
use super::query::Query;
use crate::agent::Handle;
use crate::channel::{Receiver, Sender, bounded_with_byte_limit};
use crate::messaging::event_filter::EventFilter;
use crate::model::{self, Footprint, Lock};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

/// Maximum number of unread events of a subscription.
const MAX_UNREAD_EVENTS: usize = 4096;
/// Maximum total size of the unread events of a subscription, in bytes.
const MAX_UNREAD_BYTES: usize = 4 << 20;

/// An unread event in its internal form. It is converted to the public type only when it is read, because decoded tags
/// take much more memory than encoded ones.
#[derive(Debug)]
struct UnreadEvent {
    event: Arc<model::Event>,
    /// Set if the event is a query. All subscriptions share one `Query`. When the last of them drops it without
    /// responding, the member tells the sender not to wait for a response.
    query: Option<Query>,
    /// Number of events that were dropped before this one.
    dropped_before: usize,
}

/// Iterator that waits for the events of a member. It ends when the member has stopped; see
/// [`Agent::stop_reason`](crate::Agent::stop_reason).
///
/// The subscription buffers up to 4,096 events or 4 MiB. Further events are dropped, and [`Event::Lagged`] takes their
/// place.
#[derive(Debug)]
pub struct Subscription {
    queue: Receiver<UnreadEvent>,
    /// Number of events that were dropped after the last one in the queue.
    dropped: Arc<AtomicUsize>,
    /// Event that was taken from the queue but not returned yet, because [`Event::Lagged`] had to be returned first.
    next: Option<UnreadEvent>,
}

impl Subscription {
    /// Waits for the next event, for at most `timeout`. Returns [`RecvTimeoutError::Disconnected`] if the member has
    /// stopped and all of its events have been read.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Event, RecvTimeoutError> {
        self.wait_for_event(Some(timeout))
    }

    fn wait_for_event(&mut self, timeout: Option<Duration>) -> Result<Event, RecvTimeoutError> {
        if self.next.is_none() && self.queue.is_empty() {
            // Dropped events are normally reported together with the next queued event. The queue is empty, and another
            // event may never arrive, so report them now.
            if let dropped @ 1.. = self.dropped.swap(0, Ordering::SeqCst) {
                return Ok(Event::Lagged(dropped as u64));
            }
        }
        let unread = self.next.take().map_or_else(|| self.queue.recv(timeout), Ok);
        let unread = unread.map_err(|error| {
            if error.is_timeout() { RecvTimeoutError::Timeout } else { RecvTimeoutError::Disconnected }
        })?;
        if let dropped @ 1.. = unread.dropped_before {
            self.next = Some(UnreadEvent { dropped_before: 0, ..unread });
            return Ok(Event::Lagged(dropped as u64));
        }
        Ok(match (&*unread.event, unread.query) {
            (model::Event::Members(event), _) => Event::Members(MemberEvent::new(event)),
            (model::Event::User(event), _) => Event::User(UserEvent::new(event)),
            (model::Event::Query(_), query) => Event::Query(query.expect("`deliver` adds the query")),
        })
    }
}

impl Iterator for Subscription {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.wait_for_event(None).ok()
    }
}

/// Sending side of a subscription: its queue, and its counter of dropped events.
type Queue = (Sender<UnreadEvent>, Arc<AtomicUsize>);

pub(super) struct Subscriptions {
    /// Queues of all subscriptions, or `None` after the member has stopped.
    queues: Lock<Option<Vec<Queue>>>,
    handle: Handle,
}

impl Subscriptions {
    pub(super) fn new(handle: Handle) -> Subscriptions {
        Subscriptions { queues: Lock::new(Some(Vec::new())), handle }
    }

    pub(super) fn subscribe(&self) -> Subscription {
        let size = |unread: &UnreadEvent| unread.event.memory_size();
        let (sender, queue) = bounded_with_byte_limit(MAX_UNREAD_EVENTS, MAX_UNREAD_BYTES, size);
        let dropped = Arc::<AtomicUsize>::default();
        if let Some(queues) = &mut *self.queues.lock() {
            // Remove the queues whose `Subscription` no longer exists. In that case, this list holds the only reference
            // to the queue's `dropped` counter.
            queues.retain(|(_, dropped)| Arc::strong_count(dropped) > 1);
            if queues.is_empty() {
                self.handle.set_handler_filters(vec![EventFilter::All]);
            }
            queues.push((sender, Arc::clone(&dropped)));
        }
        Subscription { queue, dropped, next: None }
    }

    /// Adds an event to all subscriptions. Does not block.
    pub(super) fn deliver(&self, event: &Arc<model::Event>) {
        let query = match &**event {
            model::Event::Query(query) => Some(Query::new(query, self.handle.clone())),
            model::Event::Members(_) | model::Event::User(_) => None,
        };
        for (sender, dropped) in self.queues.lock().iter().flatten() {
            let dropped_before = dropped.swap(0, Ordering::SeqCst);
            let unread = UnreadEvent { event: Arc::clone(event), query: query.clone(), dropped_before };
            if sender.try_send(unread).is_err() {
                dropped.fetch_add(dropped_before + 1, Ordering::SeqCst);
            }
        }
    }

    /// Ends all subscriptions. Subscriptions that are created afterwards end immediately.
    pub(super) fn close_all(&self) {
        *self.queues.lock() = None;
    }
}
