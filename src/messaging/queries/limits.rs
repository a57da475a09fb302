//! Limits and errors of queries.

use crate::model::expression::BadExpression;

/// Maximum number of this agent's queries that can collect responses at the same time. At the limit, a new query ends
/// the oldest one.
pub const MAX_OUTBOUND_QUERIES: usize = 4096;

/// Maximum sizes of encoded queries and responses, in bytes. The defaults are the same as in Serf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryLimits {
    pub query: usize,
    pub response: usize,
}

impl Default for QueryLimits {
    fn default() -> Self {
        QueryLimits { query: 1024, response: 1024 }
    }
}

/// Reason why a query or a response cannot be sent. Errors that also exist in Serf have the same message as in Serf.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The query exceeds the size limit. The field is the limit in bytes.
    #[error("query exceeds limit of {0} bytes")]
    TooLarge(usize),
    /// The query has to be sent to other members, but does not fit into a datagram. The field is the available space in
    /// bytes.
    #[error("query exceeds the {0} bytes that fit into a datagram, whatever query_size_limit is")]
    TooLargeToSend(usize),
    /// The response exceeds the size limit. The field is the limit in bytes.
    #[error("response exceeds limit of {0} bytes")]
    ResponseTooLarge(usize),
    /// The filter is not a valid regular expression.
    #[error("{0}")]
    Filter(BadExpression),
    /// The query has expired or does not exist.
    #[error("response is past the deadline")]
    Unknown,
    /// This agent has already responded.
    #[error("response already sent")]
    AlreadyResponded,
    /// The response does not fit into a datagram, and the query's sender does not accept responses over TCP. The field
    /// is the datagram size in bytes.
    #[error(
        "response does not fit into a datagram of {0} bytes, and the sender of the query does not support larger ones"
    )]
    ExceedsDatagram(usize),
    #[error("the sender of the query is no longer a member")]
    SourceGone,
}

/// Reasons to ignore a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IgnoredResponse {
    /// The query has ended or does not exist.
    NoQuery,
    /// The query did not expect this responder, and the memory limit for responder names has been reached.
    TooManyUnknown,
}
