//! Records for `serf history`: the changes of members that an agent has seen.

use crate::rpc::codec::record;

record! {
    /// Request of `history`.
    pub TimelineCall {
        /// Maximum age of the entries, in nanoseconds. Nil for all entries.
        "Since" max_age: Option<u64>,
    }
}

record! {
    /// Body of the reply to `history`.
    pub(crate) TimelineReply {
        /// Time at which the history begins, if the request reaches back further and entries are missing there.
        "Begins" begins: Option<u64>,
        /// Entries, the oldest first, as the lines that the agent stores. So the agent need not decode them.
        "Lines" lines: Vec<u8>,
        /// Whether the agent stores the history, so that it outlasts a restart.
        "Stored" is_stored: bool,
    }
}

/// Change of a member's status or of one of its tags. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimelineEntry {
    pub(crate) time: u64,
    pub(crate) node: String,
    pub(crate) kind: EntryKind,
    /// Name of the tag. `None` for other kinds.
    pub(crate) name: Option<String>,
    /// Value before the change. `None` for a new tag.
    pub(crate) from: Option<String>,
    /// Value after the change. `None` for a deleted tag.
    pub(crate) to: Option<String>,
    /// Number of earlier changes of the same status or tag whose entries were dropped.
    pub(crate) earlier: u64,
    /// Time of the first of these changes.
    pub(crate) earlier_since: Option<u64>,
}

/// Fields of a [`TimelineEntry`] in their order. They are stored as a JSON array, which is half as long as an object.
type Line<Text> = (u64, Text, Text, Option<Text>, Option<Text>, Option<Text>, u64, Option<u64>);

impl TimelineEntry {
    pub(crate) fn to_line(&self) -> Box<[u8]> {
        let TimelineEntry { time, node, kind, name, from, to, earlier, earlier_since } = self;
        let [name, from, to] = [name, from, to].map(Option::as_deref);
        let line: Line<&str> = (*time, node, kind.as_str(), name, from, to, *earlier, *earlier_since);
        // Texts and numbers can always be encoded.
        let mut bytes = serde_json::to_vec(&line).unwrap_or_default();
        bytes.push(b'\n');
        bytes.as_slice().into()
    }

    /// Returns `None` if the line is damaged, or has a kind that this release does not know.
    pub(crate) fn from_line(line: &[u8]) -> Option<TimelineEntry> {
        let (time, node, kind, name, from, to, earlier, earlier_since): Line<String> =
            serde_json::from_slice(line).ok()?;
        let kind = EntryKind::from_name(&kind)?;
        Some(TimelineEntry { time, node, kind, name, from, to, earlier, earlier_since })
    }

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

    fn from_name(name: &str) -> Option<EntryKind> {
        use EntryKind::*;
        [Join, Failed, Leave, Reap, Tag, Start, Stop].into_iter().find(|kind| kind.as_str() == name)
    }
}
