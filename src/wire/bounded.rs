//! Memory limits for the lists in received messages. Once a list has reached its limit, the decoder skips and counts
//! the remaining entries, and continues with the rest of the message.
//!
//! The limit on the message size is not enough: a message over TCP can be 8 MiB long, and an entry of a few bytes can
//! take a hundred bytes once it is decoded. Legitimate messages stay far below the limits.

use super::message::PeerRow;
use crate::model::{Footprint, UserEvent};
use crate::telemetry::counters;
use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};
use std::fmt;
use std::sync::Arc;

/// Maximum memory of the user events in a message, in bytes. Equal to the maximum size of a member's event history.
pub const MAX_EVENT_BYTES: usize = 1536 * 1024;
/// Maximum memory of the decoded member rows in a message, in bytes. Sufficient for the full state that this agent
/// sends, even with tags of maximum length, or for almost 40,000 rows with short tags.
pub const MAX_ROW_BYTES: usize = 7 << 20;
/// Maximum memory of the row ids in a message, in bytes. Sufficient for the largest possible membership table.
const MAX_ID_BYTES: usize = 1 << 20;

/// List that drops further items once its memory limit is reached.
#[derive(Debug)]
pub(super) struct BoundedList<T> {
    items: Vec<T>,
    remaining: usize,
    cost: fn(&T) -> usize,
}

impl<T> BoundedList<T> {
    pub(super) fn new(budget: usize, cost: fn(&T) -> usize) -> BoundedList<T> {
        BoundedList { items: Vec::new(), remaining: budget, cost }
    }

    /// Adds an item if it fits into the memory limit. Otherwise drops the item, and increments a counter.
    pub(super) fn push(&mut self, item: T) {
        match self.remaining.checked_sub((self.cost)(&item)) {
            Some(remaining) => {
                self.remaining = remaining;
                self.items.push(item);
            }
            None => {
                // Drop all later items too, even smaller ones that would fit, so that the list has no gaps.
                self.remaining = 0;
                counters::ENTRIES_LEFT_OUT.inc();
            }
        }
    }

    pub(super) fn into_items(self) -> Vec<T> {
        self.items
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedList<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut sequence: A) -> Result<Vec<T>, A::Error> {
        while let Some(item) = sequence.next_element()? {
            self.push(item);
        }
        Ok(self.items)
    }
}

/// Deserializes a list of user events, up to [`MAX_EVENT_BYTES`].
pub(super) fn deserialize_events<'de, D: Deserializer<'de>>(
    sequence: D,
) -> Result<Vec<Arc<UserEvent>>, D::Error> {
    sequence.deserialize_seq(BoundedList::new(MAX_EVENT_BYTES, Arc::memory_size))
}

/// Deserializes a list of rows, up to [`MAX_ROW_BYTES`].
pub(super) fn deserialize_rows<'de, D: Deserializer<'de>>(sequence: D) -> Result<Vec<PeerRow>, D::Error> {
    sequence.deserialize_seq(BoundedList::new(MAX_ROW_BYTES, PeerRow::memory_size))
}

/// Deserializes lists of row ids, up to [`MAX_ID_BYTES`].
pub(super) fn deserialize_ids<'de, D: Deserializer<'de>, I: Deserialize<'de>>(
    lists: D,
) -> Result<Vec<(u8, Vec<I>)>, D::Error> {
    let cost = |(_, ids): &(u8, Vec<I>)| size_of::<(u8, Vec<I>)>() + size_of::<I>() * ids.len();
    lists.deserialize_seq(BoundedList::new(MAX_ID_BYTES, cost))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Incarnation, LamportTime, NodeName, Versions};
    use crate::wire::Dialect;
    use crate::wire::delta::{DeltaMessage, Ids};
    use crate::wire::message::{EventHistory, PeerState, PushPull};
    use crate::wire::stream::{StreamMessage, decode, encode};

    fn event(i: u32) -> UserEvent {
        let name = i.to_le_bytes().as_slice().into();
        UserEvent {
            ltime: LamportTime(100 + u64::from(i % 200)),
            name,
            payload: Vec::new(),
            coalesce: false,
            stamp: None,
        }
    }

    fn row(i: u32) -> PeerRow {
        PeerRow {
            node: NodeName::new(format!("m{i}")).unwrap(),
            addr: "10.1.2.3:7946".parse().unwrap(),
            meta: Vec::new(),
            incarnation: Incarnation(1),
            state: PeerState::Alive,
            leaving: false,
            status_ltime: LamportTime(1),
            versions: Versions::OURS,
        }
    }

    fn footprint<T: Footprint>(items: &[T]) -> usize {
        items.iter().map(Footprint::memory_size).sum()
    }

    #[test]
    fn only_the_first_entries_within_the_memory_limit_are_decoded() {
        let sent = PushPull {
            rows: (0..45_000).map(row).collect(),
            event_history: EventHistory {
                event_ltime: LamportTime(301),
                query_ltime: LamportTime(1),
                events: (0..40_000).map(event).map(Arc::new).collect(),
                cluster: None,
            },
            ..PushPull::default()
        };
        for dialect in [Dialect::Native, Dialect::Hashicorp] {
            let before = counters::ENTRIES_LEFT_OUT.value();
            let frame = encode(dialect, &StreamMessage::PushPull(sent.clone()));
            let Ok(Some(StreamMessage::PushPull(read))) = decode(&frame) else { panic!("{dialect:?}") };
            assert_eq!(read.rows[..], sent.rows[..read.rows.len()]);
            assert!(
                read.rows.len() > 30_000 && footprint(&read.rows) <= MAX_ROW_BYTES,
                "{}",
                read.rows.len()
            );
            let events = &read.event_history.events;
            assert!(events.len() > 9_000 && footprint(events) <= MAX_EVENT_BYTES, "{}", events.len());
            let num_skipped =
                sent.rows.len() - read.rows.len() + sent.event_history.events.len() - events.len();
            assert!(num_skipped > 0 && counters::ENTRIES_LEFT_OUT.value() - before >= num_skipped as u64);
        }
    }

    #[test]
    fn ids_are_decoded_up_to_the_memory_limit() {
        for (count, all) in [(150_000, true), (700_000, false)] {
            let buckets = (0..250u8).map(|bucket| (bucket, vec![[bucket; 5]; count / 250])).collect();
            let ids = Ids { buckets, rows: Vec::new(), event_history: None };
            let frame = encode(Dialect::Native, &StreamMessage::Delta(DeltaMessage::Ids(ids)));
            let Ok(Some(StreamMessage::Delta(DeltaMessage::Ids(read)))) = decode(&frame) else {
                panic!("{count}")
            };
            let num_decoded: usize = read.buckets.iter().map(|(_, ids)| ids.len()).sum();
            assert_eq!(num_decoded == count, all, "{num_decoded} of {count}");
            assert!(num_decoded <= MAX_ID_BYTES / 5);
        }
    }
}
