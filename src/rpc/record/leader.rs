//! Records for the history of an election.

use crate::election::{Change, Lapse, LeaderHistory};
use crate::model::{Moment, Text};
use crate::rpc::codec::{Item, record};

record! {
    /// Request of `leader-history`.
    pub(crate) LeaderHistoryCall {
        /// Name of an election in which the agent takes part.
        "Election" election: Text,
    }
}

record! {
    /// Body of the reply to `leader-history`.
    pub(crate) LeaderHistoryReply {
        /// Time since the agent began to take part in the election, in nanoseconds.
        "Age" age: u64,
        /// Leader changes, oldest first.
        "Changes" changes: Vec<LeaderChangeRecord>,
        /// Times when the agent's host temporarily lost the floating address, oldest first.
        "Lapses" lapses: Vec<LapseRecord>,
    }
}

record! {
    /// Change of a leader.
    pub(crate) LeaderChangeRecord {
        /// Time since the change, in nanoseconds.
        "Age" age: u64,
        /// Former leader, or empty if none is known.
        "Former" former: Text,
        /// Leader after the change, or empty if none is known.
        "Leader" leader: Text,
        /// Human-readable description of the change, including the reason.
        "Message" message: String,
        /// Human-readable reason for the change. Empty when the first leader is elected.
        "Reason" reason: String,
    }
}

impl Item for LeaderChangeRecord {}

record! {
    /// Temporary outage of a floating address: the address disappeared from a host, and was later restored on that
    /// host.
    pub(crate) LapseRecord {
        /// Time since the loss, in nanoseconds.
        "Age" age: u64,
        /// Cause of the outage: `stall` (the agent did not run in time), `late-votes`, or `other-program` (another
        /// program removed the address).
        "Cause" cause: String,
        /// Human-readable description of the outage, including its duration and cause.
        "Message" message: String,
    }
}

impl Item for LapseRecord {}

impl LeaderHistoryReply {
    pub(crate) fn new(history: &LeaderHistory, now: Moment) -> LeaderHistoryReply {
        let age = |at: Moment| u64::try_from(now.since(at).as_nanos()).unwrap_or(u64::MAX);
        let to_record = |Change { at, kind }: &Change| LeaderChangeRecord {
            age: age(*at),
            former: kind.departure().map(|it| Text::from(&it.former)).unwrap_or_default(),
            leader: kind.leader().map(Text::from).unwrap_or_default(),
            message: kind.to_string(),
            reason: kind.departure().map(ToString::to_string).unwrap_or_default(),
        };
        let to_lapse_record = |lapse: &Lapse| LapseRecord {
            age: age(lapse.at),
            cause: lapse.cause.as_str().into(),
            message: lapse.to_string(),
        };
        LeaderHistoryReply {
            age: age(history.since),
            changes: history.changes.iter().map(to_record).collect(),
            lapses: history.lapses.iter().map(to_lapse_record).collect(),
        }
    }
}
