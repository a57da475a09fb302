//! Estimates of the memory that values occupy. Limits on stored data from other members are based on these estimates,
//! because a decoded message can occupy many times its encoded size.

use super::event::{Event, MemberEvent, QueryEvent, UserEvent};
use super::member::Member;
use super::name::NodeName;
use super::text::Text;
use std::sync::Arc;

/// Approximate overhead of the allocator for each allocation, in bytes.
pub const ALLOC_OVERHEAD: usize = 24;

/// A type that can estimate how much memory its values occupy.
pub trait Footprint: Sized {
    /// Returns the approximate heap memory that belongs to the value, in bytes.
    fn heap_size(&self) -> usize;

    /// Returns the approximate total memory of the value, in bytes.
    fn memory_size(&self) -> usize {
        size_of::<Self>() + self.heap_size()
    }
}

impl Footprint for Text {
    fn heap_size(&self) -> usize {
        ALLOC_OVERHEAD + self.len()
    }
}

/// All clones of a name share their memory, but the full size is counted for each clone.
impl Footprint for NodeName {
    fn heap_size(&self) -> usize {
        // The `usize` is the reference count in the shared allocation.
        size_of::<usize>() + ALLOC_OVERHEAD + self.as_bytes().len()
    }
}

impl<T: Footprint> Footprint for Arc<T> {
    fn heap_size(&self) -> usize {
        // An `Arc` allocation also holds the strong and the weak reference count.
        2 * size_of::<usize>() + ALLOC_OVERHEAD + T::memory_size(self)
    }
}

impl Footprint for Member {
    fn heap_size(&self) -> usize {
        self.name.heap_size() + ALLOC_OVERHEAD + self.meta.as_bytes().len()
    }
}

impl Footprint for MemberEvent {
    fn heap_size(&self) -> usize {
        self.member.heap_size()
    }
}

impl Footprint for UserEvent {
    fn heap_size(&self) -> usize {
        self.name.heap_size() + ALLOC_OVERHEAD + self.payload.len()
    }
}

impl Footprint for QueryEvent {
    fn heap_size(&self) -> usize {
        self.name.heap_size() + ALLOC_OVERHEAD + self.payload.len()
    }
}

impl Footprint for Event {
    fn heap_size(&self) -> usize {
        match self {
            Event::Members(events) => events.members.iter().map(Member::memory_size).sum(),
            Event::User(event) => event.heap_size(),
            Event::Query(query) => query.heap_size(),
        }
    }
}
