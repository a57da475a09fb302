//! State and result of a join.

use super::join_target::JoinTarget;
use crate::model::Moment;
use crate::model::compact::CollectMap;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Id of a join. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JoinId(pub u64);

/// Source of the addresses of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinOrigin {
    /// The agent has the addresses from its configuration, its snapshot or mDNS.
    Agent,
    /// An RPC client has supplied the addresses. Errors from such a join are not stored for `serf status`, because they
    /// quote whatever the operator typed, and read-only users could see that text.
    Client,
}

/// Reason for which a join has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// No address was given.
    #[error("no address to join was given")]
    NoAddress,
    /// All addresses have failed, with one error message for each.
    #[error("{}", .0.join("; "))]
    All(Vec<String>),
    /// The maximum number of parallel joins is reached.
    #[error("too many joins at once; try again")]
    TooMany,
    /// The agent is leaving, or has stopped before the end of the join.
    #[error("the join was cancelled because the agent is stopping")]
    Cancelled,
}

impl JoinError {
    /// Returns the errors as a list in HashiCorp's format, for RPC clients.
    pub fn format_as_list(&self) -> String {
        let JoinError::All(errors) = self else { return self.to_string() };
        let noun = if errors.len() == 1 { "error" } else { "errors" };
        let items: String = errors.iter().map(|error| format!("\n\t* {error}")).collect();
        format!("{} {noun} occurred:{items}\n\n", errors.len())
    }
}

/// State of a join: how many addresses are still pending, and the results so far.
#[derive(Debug)]
pub(super) struct Join {
    pub began: Moment,
    pending: usize,
    /// Fallback addresses that have not been tried yet, keyed by the address that has to fail first.
    fallbacks: BTreeMap<SocketAddr, SocketAddr>,
    joined: usize,
    errors: Vec<String>,
    /// Whether to deliver user events that were sent before the join.
    pub replay: bool,
    pub origin: JoinOrigin,
    /// Whether this agent had no other active member when the join began.
    pub began_alone: bool,
}

impl Join {
    /// Creates the state of a join. `errors` contains one message for each host name that could not be resolved.
    pub(crate) fn new(
        targets: &[JoinTarget],
        errors: Vec<String>,
        replay: bool,
        origin: JoinOrigin,
        began_alone: bool,
        began: Moment,
    ) -> Join {
        let fallbacks =
            targets.iter().filter_map(|target| Some((target.addr, target.fallback?))).collect_map();
        Join { began, pending: targets.len(), fallbacks, joined: 0, errors, replay, origin, began_alone }
    }

    /// Records that an address was joined. Returns whether this is the first joined address.
    pub(crate) fn record_success(&mut self) -> bool {
        self.pending -= 1;
        self.joined += 1;
        self.joined == 1
    }

    /// Records that an address has failed. Returns the address to try in its place, if there is one.
    pub(crate) fn record_failure(&mut self, addr: SocketAddr, error: String) -> Option<SocketAddr> {
        self.errors.push(error);
        let fallback = self.fallbacks.remove(&addr);
        if fallback.is_none() {
            self.pending -= 1;
        }
        fallback
    }

    /// Returns whether there is a result for each address.
    pub(crate) fn is_complete(&self) -> bool {
        self.pending == 0
    }

    /// Returns the error messages if some addresses were joined and others have failed.
    pub(super) fn errors_despite_success(&self) -> Option<String> {
        (self.joined > 0 && !self.errors.is_empty()).then(|| self.errors.join("; "))
    }

    /// Returns a summary with up to three errors that have distinct causes. A cluster can have many seeds, most of
    /// which fail in the same way.
    pub(super) fn summarise_errors(&self) -> Option<String> {
        const MAX_CAUSES: usize = 3;
        let mut shown: Vec<&str> = Vec::new();
        for error in &self.errors {
            let cause = error.split_once(": ").map_or(error.as_str(), |(_, cause)| cause);
            if shown.len() < MAX_CAUSES && !shown.iter().any(|known| known.ends_with(cause)) {
                shown.push(error);
            }
        }
        (!shown.is_empty()).then(|| shown.join("; "))
    }

    pub(crate) fn into_result(self) -> Result<usize, JoinError> {
        match self.joined {
            0 if self.errors.is_empty() => Err(JoinError::NoAddress),
            0 => Err(JoinError::All(self.errors)),
            n => Ok(n),
        }
    }
}
