//! Messages, and their encoding and decoding. This module does no I/O.
//!
//! * [`message`]: types of all messages; [`ballot`]: election messages.
//! * `native`: the native dialect; `hashicorp`: the dialect of HashiCorp agents. The dialect is chosen for each
//!   receiver separately, see [`Dialect`].
//! * `bounded`: limits for the memory of decoded lists.
//! * [`datagram`]: encoding and decoding of datagrams with one or more messages, with a checksum and a size limit. An
//!   [`EncodedMessage`] is encoded once for all receivers.
//! * [`compression`]: memberlist's compression.
//! * [`stream`]: messages over TCP; [`delta`]: messages of a delta sync; [`call_back`]: the connectivity check
//!   of `serf init -join`.
//! * [`coordinate`]: network coordinates in acks.
//! * [`envelope`]: cluster label and encryption of datagrams and streams; [`seal`]: encryption and keyrings.
//! * [`key_text`]: encryption keys as base64 text, for code that does not encrypt.
//! * `msgpack`: MessagePack, for HashiCorp's messages, tags and RPC; [`frame`]: finds where a value ends in a stream.
//! * `stamps`: the timestamps of user events in a state sync, and the cluster-wide clocks that they refer to.
//! * `tags`: tags in alive messages.
//! * [`base64_text`]: keys in base64.
//! * [`payload`]: payloads of internal queries, which are the same in both dialects.
//!
//! All received bytes are untrusted. Decoders check lengths before they allocate memory, refuse nested compound and
//! compressed messages, and never panic.

pub mod arp_summary;
pub mod ballot;
pub mod base64_text;
mod bounded;
pub mod call_back;
pub mod compression;
pub mod coordinate;
pub mod datagram;
pub mod delta;
pub mod departures;
pub mod envelope;
mod error;
pub mod frame;
mod hashicorp;
pub mod key_text;
pub mod message;
pub(crate) mod msgpack;
mod native;
pub mod payload;
pub mod seal;
mod stamps;
pub mod stream;
mod stream_message;
mod tags;

pub use bounded::MAX_EVENT_BYTES;
#[cfg(any(test, feature = "internals"))]
pub use bounded::MAX_ROW_BYTES;
pub use datagram::{
    Dialect, EncodedMessage, MessageSelection, broadcast_id, decode, decode_datagram, encode,
    for_each_encoded_message, may_be_broadcast,
};
pub use error::WireError;
pub use hashicorp::serf_encoded_size;
#[cfg(any(test, feature = "internals"))]
pub use stream_message::MAX_DECOMPRESSED;
