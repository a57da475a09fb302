//! Defines `Concern`: a problem that needs an operator's attention.

use crate::model::Text;
use serde::{Serialize, Serializer};
use std::time::Duration;

/// Time for which it stays a concern that an event handler has missed an event.
pub(crate) const DROP_NOTICE_TIME: Duration = Duration::from_secs(600);

/// Declares the kinds of concerns, each with its name in JSON and in the metrics.
macro_rules! concern_kinds {
    ($($variant:ident = $name:literal,)+) => {
        /// Kind of a [`Concern`]. The variants are sorted by urgency, and causes are listed before their symptoms.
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
    StoppedMember = "stopped-member",
    TooFewMembers = "too-few-members",
    CriticalCheck = "critical-check",
    FailedStart = "failed-start",
    OverdueScript = "overdue-script",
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
    OverdueHandler = "overdue-handler",
    UnwrittenFile = "unwritten-file",
    DroppedEvents = "dropped-events",
    NoKey = "no-key",
    SkippedUpgrade = "skipped-upgrade",
}

impl Serialize for ConcernKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl ConcernKind {
    /// Returns whether concerns of this kind are exported as a metric. `NoAgent`, `TooFewMembers` and
    /// `SkippedUpgrade` are not, because only the CLI detects them. `NoKey` is not, because metrics can be public and
    /// must not reveal that the cluster has no encryption key.
    pub(crate) fn has_metric(self) -> bool {
        use ConcernKind::*;
        !matches!(self, NoAgent | TooFewMembers | SkippedUpgrade | NoKey)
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
            | StartObstacle | IgnoredSettings | BrokenHandler | OverdueHandler | UnwrittenFile
            | DroppedEvents | NoKey | OverdueScript | SkippedUpgrade => true,
            Leader | FailedMember | StoppedMember | TooFewMembers | CriticalCheck | Election
            | NoSpareVoter | WarningCheck | Drain | Maintenance | Unreached => false,
        }
    }
}

/// Stable identifier that lets `serf status -watch` match a concern across reports. The message is unsuitable for this,
/// because it can contain a changing time such as "5 minutes ago".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConcernKey {
    /// Key of a problem of the local agent.
    Agent(String),
    /// Key of a problem of one member. The cause is a state such as `failed` or `web=critical`.
    Member { cause: String, name: Text },
    /// Placeholder for the keys of the members that have this cause too, but do not fit into the message.
    MoreMembers(String),
    /// Key of a problem that is not tied to one host. Such a problem is never reported as flapping, because it is
    /// normal for it to appear and disappear repeatedly while the hosts are restarted one by one.
    Shared(String),
}

impl ConcernKey {
    pub(crate) fn cause(&self) -> &str {
        use ConcernKey::*;
        let (Agent(cause) | Member { cause, .. } | MoreMembers(cause) | Shared(cause)) = self;
        cause
    }

    pub(crate) fn member(&self) -> Option<&Text> {
        if let ConcernKey::Member { name, .. } = self { Some(name) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Concern {
    pub(crate) kind: ConcernKind,
    /// One-sentence description of the problem, without a final full stop.
    pub(crate) message: String,
    /// Next step for the operator.
    pub(crate) advice: String,
    /// Tag of the affected members, as `name=value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tag: Option<String>,
    /// Keys by which this concern is recognised in later reports. Most concerns have one key per affected member. If
    /// member A stays down while member B keeps failing and recovering, A's key thus stays the same, and A's failure is
    /// still seen as a lasting problem.
    #[serde(skip)]
    pub(crate) keys: Vec<ConcernKey>,
}

impl Concern {
    /// Creates a concern that uses its message as its key.
    pub(crate) fn new(kind: ConcernKind, message: impl Into<String>, advice: impl Into<String>) -> Concern {
        let message: String = message.into();
        Concern { kind, keys: Vec::new(), message: message.clone(), advice: advice.into(), tag: None }
            .with_key(message)
    }

    /// Replaces the concern's keys with a single key made from `text`.
    pub(crate) fn with_key(self, text: impl Into<String>) -> Concern {
        let key = if self.kind.is_about_agent() { ConcernKey::Agent } else { ConcernKey::Shared };
        self.with_keys(vec![key(text.into())])
    }

    pub(crate) fn with_keys(self, keys: Vec<ConcernKey>) -> Concern {
        Concern { keys, ..self }
    }
}

pub(crate) fn describe_age(seconds: u64) -> String {
    match seconds {
        0..2 => "a moment".into(),
        2..120 => format!("{seconds} seconds"),
        120..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}
