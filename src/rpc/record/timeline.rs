//! Records for `serf history`: the changes of members that an agent has seen.

use crate::model::Text;
use crate::rpc::codec::{Field, Item, record, write_str};
use crate::wire::msgpack::{DecodeError, Reader};

record! {
    /// Request of `history`.
    pub TimelineCall {
        /// Names of the members to list. Empty for all members.
        "Nodes" nodes: Vec<Text>,
        /// Maximum age of the entries, in nanoseconds. Nil for all entries.
        "Since" max_age: Option<u64>,
    }
}

record! {
    /// Body of the reply to `history`.
    pub(crate) TimelineReply {
        /// Time at which the history begins, if that is later than `Since` asks for.
        "Begins" begins: Option<u64>,
        /// Entries, the oldest first.
        "Entries" entries: Vec<TimelineEntry>,
        /// Whether the agent stores the history, so that it outlasts a restart.
        "Stored" is_stored: bool,
    }
}

record! {
    /// Change of a member's status or of one of its tags. Times are in milliseconds since 1970.
    pub(crate) TimelineEntry {
        /// Number of earlier changes of the same status or tag whose entries were dropped.
        "Earlier" earlier: u64,
        /// Time of the first of these changes.
        "EarlierSince" earlier_since: Option<u64>,
        /// Value before the change. Nil for a new tag.
        "From" from: Option<String>,
        "Kind" kind: EntryKind,
        /// Name of the tag. Nil for other kinds.
        "Name" name: Option<String>,
        "Node" node: String,
        "Time" time: u64,
        /// Value after the change. Nil for a deleted tag.
        "To" to: Option<String>,
    }
}

impl Item for TimelineEntry {}

impl TimelineEntry {
    /// Describes the change for people, without its time and its member.
    pub(crate) fn describe(&self) -> String {
        match self.kind {
            EntryKind::Join => "joined".into(),
            EntryKind::Failed => "failed".into(),
            EntryKind::Leave => "left".into(),
            EntryKind::Reap => "removed from the list".into(),
            EntryKind::Start => "agent started".into(),
            EntryKind::Stop => "agent stopped".into(),
            EntryKind::Tag => {
                let [name, from, to] = [&self.name, &self.from, &self.to].map(|text| match text.as_deref() {
                    None => "(none)",
                    Some("") => "(empty)",
                    Some(text) => text,
                });
                format!("{name} {from} -> {to}")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum EntryKind {
    Join,
    Failed,
    Leave,
    Reap,
    /// A tag has changed. Checks, leaders, drains and maintenance are all tags.
    #[default]
    Tag,
    /// The agent that keeps the history has started. It has seen nothing since the previous entry.
    Start,
    Stop,
}

impl EntryKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            EntryKind::Join => "join",
            EntryKind::Failed => "failed",
            EntryKind::Leave => "leave",
            EntryKind::Reap => "reap",
            EntryKind::Tag => "tag",
            EntryKind::Start => "start",
            EntryKind::Stop => "stop",
        }
    }

    pub(crate) fn from_name(name: &[u8]) -> Option<EntryKind> {
        use EntryKind::*;
        [Join, Failed, Leave, Reap, Tag, Start, Stop]
            .into_iter()
            .find(|kind| kind.as_str().as_bytes() == name)
    }
}

impl Field for EntryKind {
    #[cfg(test)]
    const KIND: &str = "str";

    fn read(r: &mut Reader) -> Result<EntryKind, DecodeError> {
        EntryKind::from_name(r.read_bytes()?).ok_or(DecodeError::UnexpectedType("known kind"))
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_str(out, self.as_str().as_bytes());
    }
}
