//! Concerns, each of which describes a trouble that needs the attention of an operator.

use serde::Serialize;

/// Kind of a [`Concern`]. The variants are ordered by urgency, so that a cause comes before its effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ConcernKind {
    NoAgent,
    Isolated,
    ContestedName,
    Leader,
    FailedStop,
    FailedMember,
    TooFewMembers,
    CriticalCheck,
    Election,
    NoSpareVoter,
    WarningCheck,
    Drain,
    Maintenance,
    Unreached,
    FailedReload,
    BrokenHandler,
    UnwrittenFile,
    DroppedEvents,
    NoKey,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Concern {
    pub(crate) kind: ConcernKind,
    /// Sentence without its full stop.
    pub(crate) message: String,
    /// Next step for the operator.
    pub(crate) advice: String,
    /// Tag of the affected members, as `name=value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tag: Option<String>,
    /// Keys by which `serf status -watch` recognises the troubles of this concern in a later report. Unlike the
    /// message, a key contains no age. Most concerns have a key for each member, so that a flapping member cannot hide
    /// a lasting trouble of another one.
    #[serde(skip)]
    pub(crate) keys: Vec<String>,
}

impl Concern {
    /// Returns a concern that is recognised by its message.
    pub(crate) fn new(kind: ConcernKind, message: impl Into<String>, advice: impl Into<String>) -> Concern {
        let message = message.into();
        Concern { kind, keys: vec![message.clone()], message, advice: advice.into(), tag: None }
    }

    pub(crate) fn with_keys(self, keys: Vec<String>) -> Concern {
        Concern { keys, ..self }
    }
}
