//! Parameters of a query, and reports on its progress.

use crate::model::{Footprint, NodeName, Text};
use crate::wire::message::QueryFilter;
use std::collections::BTreeMap;
use std::time::Duration;

/// Parameters of a query that a client sends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryParams {
    pub name: Text,
    pub payload: Vec<u8>,
    /// Names of the members that handle the query, or `None` for all. With an empty list, no member handles it.
    pub nodes: Option<Vec<NodeName>>,
    /// Regular expressions for the values of tags. Only members that match all of them handle the query.
    pub tags: BTreeMap<Text, Text>,
    /// Whether each receiver acknowledges the query.
    pub request_ack: bool,
    /// Number of other members that forward a copy of each response, in case the original is lost.
    pub relay_factor: u8,
    /// Time for which responses are collected. `None` selects the default timeout, which grows with the cluster.
    pub timeout: Option<Duration>,
}

impl Footprint for QueryParams {
    fn heap_size(&self) -> usize {
        let nodes: usize = self.nodes.iter().flatten().map(Footprint::memory_size).sum();
        let tags: usize = self.tags.iter().map(|(tag, value)| tag.memory_size() + value.memory_size()).sum();
        self.name.len() + self.payload.len() + nodes + tags
    }
}

impl QueryParams {
    /// Returns the node and tag filters in the form used in the query message.
    pub fn filters(&self) -> Vec<QueryFilter> {
        let nodes = self.nodes.iter().map(|nodes| QueryFilter::Nodes(nodes.clone()));
        let of_tag = |(tag, expression): (&Text, &Text)| QueryFilter::Tag {
            tag: tag.clone(),
            expression: expression.clone(),
        };
        nodes.chain(self.tags.iter().map(of_tag)).collect()
    }
}

/// Minimum payload size at which a response counts towards the memory limits for large responses, in bytes.
const LARGE_RESPONSE_BYTES: usize = 2048;

impl QueryProgress {
    /// Returns the payload size if this is a response of at least [`LARGE_RESPONSE_BYTES`]. Otherwise returns 0.
    pub(crate) fn large_response_size(&self) -> usize {
        match self {
            QueryProgress::Response { payload, .. } if payload.len() >= LARGE_RESPONSE_BYTES => payload.len(),
            QueryProgress::Response { .. } | QueryProgress::Ack { .. } | QueryProgress::Done => 0,
        }
    }
}

/// Progress of a query, as reported to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryProgress {
    /// The member has acknowledged the query.
    Ack {
        from: NodeName,
    },
    Response {
        from: NodeName,
        payload: Vec<u8>,
    },
    /// The query has ended: its timeout has expired, or all members have responded.
    Done,
}
