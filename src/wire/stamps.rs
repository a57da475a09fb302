//! Encoding of the timestamps (*stamps*) of user events in a state sync, and of the cluster-wide clocks that these
//! timestamps refer to.
//!
//! A [`ClusterView`] is encoded as one byte for its [`ClusterAttachment`], followed by the clock readings. In the
//! native dialect, each sync message has a variant with a different type byte, which is sent to receivers that support
//! timestamps. The body of that variant begins with this prefix:
//!
//! ```text
//! length of view, u16   view   number of stamps, u32   one stamp for each event, or zeros
//! ```
//!
//! The numbers are little-endian.

use super::delta::{Compare, DeltaMessage, Ids, Rows};
use super::error::WireError;
use super::message::EventHistory;
use super::stream_message::StreamMessage;
use crate::model::{ClockReading, ClusterAttachment, ClusterView, MAX_CLUSTER_CLOCKS, Stamp};
use std::sync::Arc;

/// Maximum total size of the encoded clock readings in a `ClusterView`, in bytes.
pub(super) const MAX_READINGS_BYTES: usize = MAX_CLUSTER_CLOCKS * ClockReading::BYTES;
/// All values of [`ClusterAttachment`], indexed by their encoding.
const STANDINGS: [ClusterAttachment; 4] = [
    ClusterAttachment::Alone,
    ClusterAttachment::Undated,
    ClusterAttachment::Resumed,
    ClusterAttachment::Connected,
];

pub(super) fn encode_view(view: &ClusterView) -> Vec<u8> {
    let attachment =
        STANDINGS.iter().position(|attachment| *attachment == view.attachment).unwrap_or_default();
    let mut bytes = vec![attachment as u8];
    view.clocks.iter().take(MAX_CLUSTER_CLOCKS).for_each(|clock| clock.append_to(&mut bytes));
    bytes
}

/// Decodes a member's readings of the cluster clocks. Returns `None` if the bytes are invalid.
pub(super) fn decode_view(bytes: &[u8]) -> Option<ClusterView> {
    let (attachment, readings) = bytes.split_first()?;
    let attachment = *STANDINGS.get(usize::from(*attachment))?;
    if readings.len() > MAX_READINGS_BYTES {
        return None;
    }
    let clocks = readings.chunks(ClockReading::BYTES).map(ClockReading::from_bytes).collect::<Option<_>>()?;
    Some(ClusterView { attachment, clocks })
}

/// Appends the timestamp prefix of a state sync message. The prefix holds the sender's readings of the cluster-wide
/// clocks, and the timestamp of each user event. Returns `false` and writes nothing if `message` has no clock readings.
pub(super) fn write_prefix(out: &mut Vec<u8>, message: &StreamMessage) -> bool {
    let history = match message {
        StreamMessage::PushPull(state) => Some(&state.event_history),
        StreamMessage::Delta(
            DeltaMessage::Compare(Compare { event_history, .. })
            | DeltaMessage::Ids(Ids { event_history, .. })
            | DeltaMessage::Rows(Rows { event_history, .. }),
        ) => event_history.as_ref(),
        _ => None,
    };
    let view = match message {
        StreamMessage::Delta(DeltaMessage::Hello(hello) | DeltaMessage::Compare(Compare { hello, .. })) => {
            hello.cluster.as_ref()
        }
        _ => history.and_then(|history| history.cluster.as_ref()),
    };
    let Some(view) = view.map(encode_view) else { return false };
    let events = history.map_or(&[][..], |history| &history.events);
    // The casts cannot truncate, because the numbers of clocks and of stored events are limited.
    out.extend((view.len() as u16).to_le_bytes());
    out.extend(view);
    out.extend((events.len() as u32).to_le_bytes());
    for event in events {
        out.extend(event.stamp.map_or([0; Stamp::BYTES], Stamp::to_bytes));
    }
    true
}

/// Cluster clocks and event timestamps, decoded from the beginning of a sync message.
pub(super) struct Prefix<'a> {
    view: ClusterView,
    stamps: &'a [u8],
}

impl<'a> Prefix<'a> {
    /// Decodes the prefix of a body, and returns it with the rest of the body.
    pub(super) fn split_off(body: &'a [u8]) -> Result<(Prefix<'a>, &'a [u8]), WireError> {
        let split = || {
            let (view_len, rest) = body.split_first_chunk()?;
            let (view, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*view_len)))?;
            let (count, rest) = rest.split_first_chunk()?;
            let count = usize::try_from(u32::from_le_bytes(*count)).ok()?;
            let (stamps, rest) = rest.split_at_checked(count.checked_mul(Stamp::BYTES)?)?;
            Some((Prefix { view: decode_view(view)?, stamps }, rest))
        };
        split().ok_or_else(|| WireError::Malformed { what: "sync", why: "its clocks are invalid".into() })
    }

    /// Copies the cluster clocks and event timestamps from this prefix into the decoded message.
    pub(super) fn apply_to(&self, message: &mut StreamMessage) {
        match message {
            StreamMessage::PushPull(state) => self.apply_to_history(Some(&mut state.event_history)),
            StreamMessage::Delta(DeltaMessage::Hello(hello)) => hello.cluster = Some(self.view.clone()),
            StreamMessage::Delta(DeltaMessage::Compare(compare)) => {
                compare.hello.cluster = Some(self.view.clone());
                self.apply_to_history(compare.event_history.as_mut());
            }
            StreamMessage::Delta(
                DeltaMessage::Ids(Ids { event_history, .. }) | DeltaMessage::Rows(Rows { event_history, .. }),
            ) => self.apply_to_history(event_history.as_mut()),
            _ => {}
        }
    }

    fn apply_to_history(&self, history: Option<&mut EventHistory>) {
        let Some(history) = history else { return };
        history.cluster = Some(self.view.clone());
        // The decoder may have dropped events to stay within its memory limit. `zip` ignores their timestamps.
        for (event, stamp) in history.events.iter_mut().zip(self.stamps.chunks(Stamp::BYTES)) {
            Arc::make_mut(event).stamp = Stamp::from_bytes(stamp);
        }
    }
}
