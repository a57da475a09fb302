//! Concerns, each of which describes something that needs the attention of an operator.

use serde::{Serialize, Serializer};

/// Declares the kinds of concerns, each with its name in JSON and in the metrics.
macro_rules! concern_kinds {
    ($($variant:ident = $name:literal,)+) => {
        /// Kind of a [`Concern`]. The variants are ordered by urgency, so that a cause comes before its effects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum ConcernKind { $($variant,)+ }

        impl ConcernKind {
            pub(crate) const ALL: &[ConcernKind] = &[$(ConcernKind::$variant,)+];

            pub(crate) fn as_str(self) -> &'static str {
                match self { $(ConcernKind::$variant => $name,)+ }
            }
        }
    };
}

concern_kinds! {
    NoAgent = "no-agent",
    Isolated = "isolated",
    ContestedName = "contested-name",
    Leader = "leader",
    FailedStop = "failed-stop",
    FailedMember = "failed-member",
    TooFewMembers = "too-few-members",
    CriticalCheck = "critical-check",
    FailedStart = "failed-start",
    Lapses = "lapses",
    Election = "election",
    NoSpareVoter = "no-spare-voter",
    WarningCheck = "warning-check",
    Drain = "drain",
    Maintenance = "maintenance",
    Unreached = "unreached",
    FailedReload = "failed-reload",
    StartObstacle = "start-obstacle",
    IgnoredSettings = "ignored-settings",
    BrokenHandler = "broken-handler",
    UnwrittenFile = "unwritten-file",
    DroppedEvents = "dropped-events",
    NoKey = "no-key",
}

impl Serialize for ConcernKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl ConcernKind {
    /// Returns whether the metrics count this kind. The first two exceptions arise only in the command. The metrics
    /// can be public, so they must not reveal that the cluster has no key.
    pub(crate) fn has_metric(self) -> bool {
        !matches!(self, ConcernKind::NoAgent | ConcernKind::TooFewMembers | ConcernKind::NoKey)
    }

    /// Returns whether a concern of this kind can mean that a service is down.
    pub(crate) fn is_urgent(self) -> bool {
        self <= ConcernKind::CriticalCheck
    }

    /// Returns whether a concern of this kind is about the local agent alone.
    fn is_about_agent(self) -> bool {
        use ConcernKind::*;
        match self {
            NoAgent | Isolated | ContestedName | FailedStop | FailedStart | Lapses | FailedReload
            | StartObstacle | IgnoredSettings | BrokenHandler | UnwrittenFile | DroppedEvents | NoKey => true,
            Leader | FailedMember | TooFewMembers | CriticalCheck | Election | NoSpareVoter
            | WarningCheck | Drain | Maintenance | Unreached => false,
        }
    }
}

/// Key by which `serf status -watch` recognises a concern in a later report. Unlike a message, it contains no age.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConcernKey {
    /// Concern of one member, or of the local agent.
    OneHost(String),
    /// Concern that any of several members can cause. In a rolling restart, it can begin once for each host.
    Shared(String),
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
    /// Keys that identify this concern across reports. Most concerns have a key for each member, so that a flapping
    /// member cannot hide the lasting failure of another one.
    #[serde(skip)]
    pub(crate) keys: Vec<ConcernKey>,
}

impl Concern {
    /// Returns a concern that is recognised by its message.
    pub(crate) fn new(kind: ConcernKind, message: impl Into<String>, advice: impl Into<String>) -> Concern {
        let message: String = message.into();
        Concern { kind, keys: Vec::new(), message: message.clone(), advice: advice.into(), tag: None }
            .with_key(message)
    }

    /// Returns the concern with this text as its only key.
    pub(crate) fn with_key(self, text: impl Into<String>) -> Concern {
        let key = if self.kind.is_about_agent() { ConcernKey::OneHost } else { ConcernKey::Shared };
        self.with_keys(vec![key(text.into())])
    }

    pub(crate) fn with_keys(self, keys: Vec<ConcernKey>) -> Concern {
        Concern { keys, ..self }
    }
}
