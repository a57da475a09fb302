//! A change of the leader as one member has seen it, and its description for operators.

use super::reason::{AddressObstacle, Reason};
use crate::model::{CheckState, Moment, NodeName, Text};
use std::fmt::{self, Display};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub at: Moment,
    pub kind: ChangeKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The first leader that this member knows.
    First(NodeName),
    Takeover(NodeName, Departure),
    /// A new leader that this member discovered after a period without a known leader. The actual takeover may be
    /// earlier than the recorded time.
    LateTakeover(NodeName, Departure),
    /// A term has ended, and no successor is known.
    Vacancy(Departure),
    /// This member has won the votes, but has given up before it became active.
    FailedTakeover(Departure),
}

/// End of a leader's term: who the leader was, and why the term ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    pub former: NodeName,
    pub cause: Cause,
}

/// Cause of the end of a term, as far as this member knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Another member has stepped down, and its tags do not show why.
    HandedOver,
    Silent,
    /// Neither the leader nor a majority of the voters responded, so this member may be the one that was cut off.
    NoContact,
    /// A new process has appeared under the name of the leader.
    Restarted,
    Check(Text, CheckState),
    Drained(Text),
    Maintenance,
    Shutdown,
    /// A reload has removed the election, or has made the member a witness.
    Reconfigured,
    /// Either `Shutdown` or `Reconfigured`; which of the two is unknown.
    Withdrawn,
    Other(Reason),
}

impl Cause {
    /// Returns whether the term is known to have ended because of a fault, rather than through an operator's action or
    /// a member with a higher priority.
    pub(crate) fn is_unplanned(&self) -> bool {
        match self {
            Cause::Silent | Cause::NoContact | Cause::Restarted | Cause::Check(..) => true,
            Cause::HandedOver
            | Cause::Drained(_)
            | Cause::Maintenance
            | Cause::Shutdown
            | Cause::Reconfigured
            | Cause::Withdrawn => false,
            Cause::Other(reason) => !matches!(reason, Reason::HigherPriority | Reason::Excluded),
        }
    }
}

impl ChangeKind {
    /// Returns the leader after the change.
    pub fn leader(&self) -> Option<&NodeName> {
        match self {
            Self::First(leader) | Self::Takeover(leader, _) | Self::LateTakeover(leader, _) => Some(leader),
            Self::Vacancy(_) | Self::FailedTakeover(_) => None,
        }
    }

    pub fn departure(&self) -> Option<&Departure> {
        match self {
            Self::First(_) => None,
            Self::Takeover(_, it)
            | Self::LateTakeover(_, it)
            | Self::Vacancy(it)
            | Self::FailedTakeover(it) => Some(it),
        }
    }

    pub(super) fn departure_mut(&mut self) -> Option<&mut Departure> {
        match self {
            Self::First(_) => None,
            Self::Takeover(_, it)
            | Self::LateTakeover(_, it)
            | Self::Vacancy(it)
            | Self::FailedTakeover(it) => Some(it),
        }
    }
}

impl Display for ChangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::First(leader) => write!(f, "{leader} was the first leader that this agent saw"),
            Self::Takeover(leader, end) | Self::LateTakeover(leader, end) if *leader == end.former => {
                write!(f, "{leader} led again after a break: {end}")
            }
            Self::Takeover(leader, end) => write!(f, "{leader} took over from {}: {end}", end.former),
            Self::LateTakeover(leader, end) => {
                write!(f, "{leader} had taken over from {} by now: {end}", end.former)
            }
            Self::Vacancy(end) => write!(f, "no leader was known after {}: {end}", end.former),
            Self::FailedTakeover(end) => write!(f, "{} began to take over, and gave up: {end}", end.former),
        }
    }
}

impl Display for Departure {
    /// Writes why the term ended. In these texts, "it" refers to the former leader.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.cause {
            Cause::HandedOver => return write!(f, "it handed over; for the reason, look on {}", self.former),
            Cause::Silent => "it did not respond",
            Cause::NoContact => "this host reached neither it nor a majority of the voters",
            Cause::Restarted => "its agent restarted without a handover",
            Cause::Check(name, CheckState::Warning) => return write!(f, "its check '{name}' had a warning"),
            Cause::Check(name, state) => return write!(f, "its check '{name}' was {}", state.as_str()),
            Cause::Drained(name) => return write!(f, "a rollout drained its check '{name}'"),
            Cause::Maintenance => "it was put into maintenance",
            Cause::Shutdown => "its agent was shut down",
            Cause::Reconfigured => "a reload ended its candidacy",
            Cause::Withdrawn => "a shutdown or a reload ended its candidacy",
            Cause::Other(Reason::NoQuorum | Reason::LateVotes) => {
                "its votes expired, as after a network fault or a pause"
            }
            Cause::Other(Reason::HigherPriority) => "it had a lower priority",
            Cause::Other(Reason::AnotherLeader) => "it gave way when two leaders met",
            Cause::Other(Reason::StartFailed) => "its script 'start' failed",
            Cause::Other(Reason::StartNotLaunched) => "it could not launch its script 'start'",
            Cause::Other(Reason::Stalled) => "its thread for scripts and addresses stood still",
            Cause::Other(Reason::Unreachable) => "the other candidates did not reach it at the address",
            Cause::Other(Reason::Address(AddressObstacle::NoLink)) => "its interface lost the link",
            Cause::Other(Reason::Address(AddressObstacle::NoNetwork)) => {
                "it lost its own address in that network"
            }
            Cause::Other(reason) => return reason.fmt(f),
        })
    }
}
