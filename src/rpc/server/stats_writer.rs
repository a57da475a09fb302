//! Encodes the `stats` reply on the fly as the values are collected. Monitoring tools poll this command often, and
//! building the [`Stats`](crate::rpc::record::Stats) maps first would dominate the cost of each request.

use crate::rpc::codec::{write_map_head, write_str};
use crate::rpc::server::exchange::RpcReply;
use std::fmt::{Display, Write};

/// Encoder for named groups of key/value pairs. Keys must not repeat within a group.
#[derive(Debug, Default)]
pub(crate) struct StatsWriter {
    groups: EncodedMap,
    /// Entries of the group that is being written.
    entries: EncodedMap,
    /// Buffer that is reused for formatting values.
    value: String,
}

#[derive(Debug, Default)]
struct EncodedMap {
    len: usize,
    bytes: Vec<u8>,
}

impl EncodedMap {
    fn drain_into(&mut self, out: &mut Vec<u8>) {
        write_map_head(out, std::mem::take(&mut self.len));
        out.append(&mut self.bytes);
    }
}

impl StatsWriter {
    /// Adds an entry to the current group.
    pub(crate) fn add_text(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.entries.len += 1;
        write_str(&mut self.entries.bytes, key.as_ref());
        write_str(&mut self.entries.bytes, value.as_ref());
    }

    /// Adds an entry with a formatted value to the current group.
    pub(crate) fn add_formatted(&mut self, key: impl AsRef<[u8]>, value: impl Display) {
        let mut text = std::mem::take(&mut self.value);
        text.clear();
        // Writing to a string does not fail.
        let _ = write!(text, "{value}");
        self.add_text(key, &text);
        self.value = text;
    }

    /// Ends the current group, and adds it to the reply under `name`.
    pub(crate) fn end_group(&mut self, name: &str) {
        self.groups.len += 1;
        write_str(&mut self.groups.bytes, name.as_bytes());
        self.entries.drain_into(&mut self.groups.bytes);
    }

    /// Like [`StatsWriter::end_group`], but leaves out an empty group.
    pub(crate) fn end_group_unless_empty(&mut self, name: &str) {
        if self.entries.len > 0 {
            self.end_group(name);
        }
    }

    /// Returns the encoded body of the reply.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.groups.bytes.len() + 5);
        self.groups.drain_into(&mut body);
        body
    }
}

impl From<StatsWriter> for RpcReply {
    fn from(stats: StatsWriter) -> RpcReply {
        RpcReply { body: Some(stats.finish()), ..RpcReply::default() }
    }
}
