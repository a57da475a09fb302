//! Changes of encryption keys in the whole cluster.
//!
//! A key is rotated in three steps, each of which is an internal query to all members: install the new key, use it, and
//! remove the old one. Each step can be repeated. It must succeed on all members before the next one starts. Otherwise
//! the next step would cut off the members that lack the new key.
//!
//! An operator can send the steps one by one. [`rotation`] decides when `serf keys -rotate` sends them.

pub mod command;
pub mod rotation;
pub mod rotation_query;

use crate::model::{NodeName, Problem, QueryKey, Text};
use crate::wire::key_text::KeyText;
use crate::wire::payload::keys::{
    KeyRequest, KeyStorage, NodeKeyResponse, read_key_request, read_key_response,
};
use crate::wire::seal::{Key, KeyError, Keyring};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};

/// Response to a key change if encryption is not enabled on this agent.
pub const NOTHING_TO_MODIFY: &str = "No keyring to modify (encryption not enabled)";
/// Response to `list-keys` if encryption is not enabled on this agent.
pub const NOTHING_TO_LIST: &str = "Keyring is empty (encryption not enabled)";

/// Operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// Adds the key, so that it can decrypt messages.
    Install,
    /// Encrypts all messages with the key from now on.
    Use,
    Remove,
}

impl KeyOperation {
    pub const ALL: [KeyOperation; 3] = [KeyOperation::Install, KeyOperation::Use, KeyOperation::Remove];

    /// Returns the operation that a query with this name requests.
    pub fn from_query_name(name: &str) -> Option<KeyOperation> {
        KeyOperation::ALL.into_iter().find(|step| step.query_name() == name)
    }

    pub fn query_name(self) -> &'static str {
        match self {
            KeyOperation::Install => "_serf_install-key",
            KeyOperation::Use => "_serf_use-key",
            KeyOperation::Remove => "_serf_remove-key",
        }
    }

    /// Returns a description for log messages that begin with "Failed to".
    pub fn description(self) -> &'static str {
        match self {
            KeyOperation::Install => "install key",
            KeyOperation::Use => "change primary key",
            KeyOperation::Remove => "remove key",
        }
    }
}

/// Name of the internal query that lists the keys.
pub const LIST_KEYS_QUERY: &str = "_serf_list-keys";

/// A change of the keyring that a query requests from this agent.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyChange {
    pub step: KeyOperation,
    request: KeyRequest,
}

impl fmt::Debug for KeyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyChange({:?})", self.step)
    }
}

impl KeyChange {
    /// Decodes the key change that a query requests. Returns `None` if the query is not a key change.
    pub fn parse(name: &str, payload: &[u8]) -> Option<Result<KeyChange, Problem>> {
        let step = KeyOperation::from_query_name(name)?;
        Some(read_key_request(payload).map(|request| KeyChange { step, request }))
    }

    /// Applies the change to the keyring.
    ///
    /// A step of a key rotation lists all keys that the rotation knows. If the keyring contains any other key, a newer
    /// rotation may be running, and may be about to remove this rotation's key. The step is refused in that case.
    pub fn apply(&self, ring: &mut Keyring) -> Result<(), KeyError> {
        if let Some(known_keys) = &self.request.known_keys {
            for key in ring.keys() {
                if !known_keys.contains(&KeyText::parse(&key.to_base64())?.checksum()) {
                    return Err(KeyError::OtherChange);
                }
            }
        }
        let key = Key::new(&self.request.key);
        match (self.step, key) {
            (KeyOperation::Install, key) => ring.add(key?),
            (KeyOperation::Use, Ok(key)) => ring.make_primary(&key),
            (KeyOperation::Remove, Ok(key)) => ring.remove(&key),
            // An invalid key cannot be on the keyring.
            (KeyOperation::Use, Err(_)) => Err(KeyError::Unknown),
            (KeyOperation::Remove, Err(_)) => Ok(()),
        }
    }
}

/// Maximum number of changes that [`KeyOrder`] stores.
const MAX_ORDERED_CHANGES: usize = 64;

/// Recent key changes, sorted in the same order on all members, even if they were sent at the same time. Used to reject
/// a change that arrives late and would undo a newer one. For example, a late `use-key` could switch this member back
/// to a key that the other members have removed.
///
/// The list is not persisted. A restarted agent drops all queries that were sent before its first sync, so old changes
/// cannot reach it.
#[derive(Debug, Default)]
pub struct KeyOrder {
    /// For each change, its operation and a hash of its key. Only a hash is kept, so that a key does not stay in memory
    /// after it is removed from the keyring.
    changes: BTreeMap<QueryKey, (KeyOperation, u64)>,
    hashes: RandomState,
    /// Identifies the newest change that was evicted from `changes`. Older changes are refused, because they might undo
    /// an evicted change.
    evicted: Option<QueryKey>,
}

impl KeyOrder {
    /// Records a change and returns `true`. Returns `false` instead if the change would undo a later one.
    pub fn admit_change(&mut self, query: QueryKey, change: &KeyChange) -> bool {
        use KeyOperation::{Install, Remove, Use};
        let key = self.hashes.hash_one(change.request.key.as_slice());
        let contradicts = |(later, later_key): &(KeyOperation, u64)| match (change.step, later) {
            (Use, Use) => key != *later_key,
            (Install | Use, Remove) | (Remove, Install | Use) => key == *later_key,
            (Install, Install | Use) | (Use, Install) | (Remove, Remove) => false,
        };
        if Some(query) < self.evicted || self.changes.range(query..).any(|(_, later)| contradicts(later)) {
            return false;
        }
        self.changes.insert(query, (change.step, key));
        if self.changes.len() > MAX_ORDERED_CHANGES {
            self.evicted = self.changes.pop_first().map(|(query, _)| query);
        }
        true
    }
}

/// Returns the response to `list-keys`, with at most `count` keys. If the keyring has more, the response's message
/// states how many there are.
pub fn list_keys(ring: Option<&Keyring>, storage: KeyStorage, count: usize) -> NodeKeyResponse {
    let Some(ring) = ring else { return NodeKeyResponse::failed(NOTHING_TO_LIST) };
    let total = ring.len();
    let message = if count < total {
        format!("truncated key list response, showing first {count} of {total} keys")
    } else {
        String::new()
    };
    NodeKeyResponse {
        done: true,
        message,
        keys: ring.keys().take(count).map(|key| key.to_base64().to_string()).collect(),
        primary: ring.primary().to_base64().to_string(),
        storage,
        ..NodeKeyResponse::default()
    }
}

/// Summary of the responses of all members to a key command (Serf's `KeyResponse`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyReport {
    /// Whether the command was to list the keys rather than to change them.
    pub listing: bool,
    /// The message in each member's response, by member name.
    pub messages: BTreeMap<Text, Text>,
    /// Number of members when the query was sent.
    pub nodes: usize,
    pub responses: usize,
    /// Number of members that reported a failure.
    pub errors: usize,
    /// Number of members that have each key. The keys are in base64.
    pub keys: BTreeMap<String, usize>,
    /// Number of members for which each key is the primary one.
    pub primary_keys: BTreeMap<String, usize>,
}

/// Maximum number of different keys in a report. Malicious members can respond with any number of keys.
const MAX_LISTED: usize = 1024;

impl KeyReport {
    /// Creates an empty report for a cluster of `nodes` members.
    pub fn new(nodes: usize) -> KeyReport {
        KeyReport { nodes, ..KeyReport::default() }
    }

    pub fn add_response(&mut self, from: &NodeName, payload: &[u8]) {
        self.responses += 1;
        let response = decode_response(payload);
        if !response.done {
            self.errors += 1;
        }
        if !response.done || !response.message.is_empty() {
            self.messages.insert(from.into(), response.message.into());
        }
        response.keys.into_iter().for_each(|key| count_key(&mut self.keys, key));
        if !response.primary.is_empty() {
            count_key(&mut self.primary_keys, response.primary);
        }
    }

    /// Returns an error message unless all members have reported success. The messages are the same as in Serf.
    pub fn error_message(&self) -> Option<String> {
        let KeyReport { nodes, responses, errors, .. } = self;
        match errors {
            0 if responses >= nodes => None,
            0 => Some(format!("{responses}/{nodes} nodes reported success")),
            _ => Some(format!("{errors}/{nodes} nodes reported failure")),
        }
    }
}

/// Decodes the response of a member. An invalid response counts as a failure of that member.
fn decode_response(payload: &[u8]) -> NodeKeyResponse {
    read_key_response(payload)
        .unwrap_or_else(|why| NodeKeyResponse::failed(format!("Failed to decode key query response: {why}")))
}

fn count_key(counts: &mut BTreeMap<String, usize>, key: String) {
    if counts.len() < MAX_LISTED || counts.contains_key(&key) {
        *counts.entry(key).or_default() += 1;
    }
}

#[cfg(test)]
mod tests;
