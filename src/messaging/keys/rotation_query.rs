//! The queries that a key rotation sends, and the reports of their results. Unlike an individual key command, a
//! rotation needs to know how each member has responded, and which members have not responded.

use super::{KeyOperation, LIST_KEYS_QUERY, MAX_LISTED, decode_response};
use crate::membership::Members;
use crate::messaging::QueryParams;
use crate::model::{NodeName, Problem, Status, Text};
use crate::wire::base64_text::decode;
use crate::wire::key_text::KeyText;
use crate::wire::payload::keys::{KeyStorage, write_key_request, write_rotation_request};
use std::collections::BTreeMap;

/// Maximum number of reaped hosts in a report.
const MAX_REAPED: usize = 10;

/// A query that a rotation sends to all members.
#[derive(Clone, PartialEq, Eq)]
pub enum RotationQuery {
    /// Asks each member for its keys, and whether it stores them in a keyring file.
    Survey,
    Step(RotationStep),
}

/// A change of the keyring as part of a rotation.
#[derive(Clone, PartialEq, Eq)]
pub struct RotationStep {
    pub operation: KeyOperation,
    pub key: KeyText,
    /// Checksums of the old keys and the new key. A member with any other key refuses the step.
    pub known_keys: Vec<u32>,
}

impl RotationQuery {
    /// Returns the name of the internal query. The names are the same as for the individual key commands, so that all
    /// releases respond.
    pub fn name(&self) -> &'static str {
        match self {
            RotationQuery::Survey => LIST_KEYS_QUERY,
            RotationQuery::Step(step) => step.operation.query_name(),
        }
    }

    pub(super) fn query_params(&self) -> Result<QueryParams, Problem> {
        let payload = match self {
            RotationQuery::Survey => write_key_request(&[]),
            RotationQuery::Step(step) => {
                let key = decode(step.key.as_str()).map_err(Problem::new)?;
                write_rotation_request(&key, &step.known_keys)
            }
        };
        Ok(QueryParams { name: self.name().into(), payload, ..QueryParams::default() })
    }
}

/// Result of a [`RotationQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotationReport {
    /// All members in the agent's list, and all others that have responded, sorted by name.
    pub members: Vec<MemberReport>,
    /// All keys that members have listed in their responses, in base64.
    pub keys: Vec<Text>,
    /// Some hosts that members have reaped. Reaps are not sent to other members, so a new member knows none of them.
    pub reaped: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    pub name: Text,
    /// Status of the member when the query ended.
    pub status: Status,
    pub response: MemberResponse,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberResponse {
    Missing,
    /// The member has not made the change, or has not listed all of its keys. The field is the reason.
    Refused(Text),
    /// The member has made the change.
    Confirmed,
    /// The member has listed its keys.
    Keys {
        /// Checksums of the member's keys, beginning with the primary key.
        checksums: Vec<u32>,
        storage: KeyStorage,
    },
}

/// Responses that the agent has received so far for a [`RotationQuery`].
#[derive(Debug)]
pub struct RotationResponses {
    is_survey: bool,
    responses: BTreeMap<NodeName, MemberResponse>,
    keys: Vec<Text>,
    reaped: Vec<Text>,
}

impl RotationResponses {
    pub fn new(query: &RotationQuery) -> RotationResponses {
        let is_survey = *query == RotationQuery::Survey;
        RotationResponses { is_survey, responses: BTreeMap::new(), keys: Vec::new(), reaped: Vec::new() }
    }

    pub fn add(&mut self, from: NodeName, payload: &[u8]) {
        let response = decode_response(payload);
        if !response.reaped.is_empty()
            && self.reaped.len() < MAX_REAPED
            && !self.reaped.contains(&response.reaped)
        {
            self.reaped.push(response.reaped);
        }
        // A successful response has a message only if its key list was truncated. A rotation needs the complete list,
        // so treat that case as a refusal too.
        let response = if !response.done || !response.message.is_empty() {
            MemberResponse::Refused(response.message.into())
        } else if self.is_survey {
            let checksums = response.keys.iter().filter_map(|key| self.add_key(key)).collect();
            MemberResponse::Keys { checksums, storage: response.storage }
        } else {
            MemberResponse::Confirmed
        };
        self.responses.insert(from, response);
    }

    /// Adds a key to the report, and returns its checksum. Returns `None` if the text is not a key.
    fn add_key(&mut self, text: &str) -> Option<u32> {
        let checksum = KeyText::parse(text).ok()?.checksum();
        if self.keys.len() < MAX_LISTED && !self.keys.iter().any(|key| *key == text) {
            self.keys.push(text.into());
        }
        Some(checksum)
    }

    pub fn into_report(mut self, members: &Members) -> RotationReport {
        for row in members.rows() {
            if !self.responses.contains_key(&row.name) {
                self.responses.insert(row.name.clone(), MemberResponse::Missing);
            }
        }
        let report = |(name, response): (NodeName, MemberResponse)| {
            // A member that has just joined can respond before it is in the table.
            let status = members.row(&name).map_or(Status::Alive, |row| row.status());
            MemberReport { name: (&name).into(), status, response }
        };
        RotationReport {
            members: self.responses.into_iter().map(report).collect(),
            keys: self.keys,
            reaped: self.reaped,
        }
    }
}
