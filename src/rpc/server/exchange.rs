//! The requests that a connection passes to the agent, and the replies of the agent.

use super::filter::MemberFilter;
use super::member_list::MemberList;
use super::run_request::RunRequest;
use super::selection::Selection;
use crate::messaging::QueryParams;
use crate::messaging::keys::command::KeyCommand;
use crate::model::{HistoryRequest, QueryKey, Text};
use crate::rpc::codec::{Field, encode};
use crate::rpc::commands::Call;
use crate::rpc::record::*;
use log::Level;
use std::fmt::Display;

/// Request that the connection cannot execute itself, and therefore returns to the calling code.
#[derive(Clone, Debug)]
pub enum Request {
    Agent(AgentRequest),
    /// Start streaming log lines of this severity or higher. The RPC thread supplies the recent log lines; see
    /// `Connection::start_monitor`.
    Monitor(Level),
}

/// Validated request to the agent.
#[derive(Clone, Debug)]
pub enum AgentRequest {
    /// List the members that match the filter.
    Members(MemberFilter),
    Stats {
        /// Whether the client has full rather than read-only access.
        may_command: bool,
    },
    /// Return whether the agent is ready.
    Ready,
    /// Return the history of the election with this name.
    LeaderHistory(Text),
    Timeline(TimelineCall),
    /// Return the coordinate of the member with this name.
    Coordinate(Text),
    ForceLeave(ForceLeaveCall),
    Join(JoinCall),
    Leave,
    /// Leave the cluster, and ask the other members to remove this member from their lists.
    Retire {
        skip_leave: bool,
    },
    Reload,
    Tags(TagsCall),
    Event(EventCall),
    Query(QueryParams),
    /// Respond to this query.
    Respond(QueryKey, Vec<u8>),
    Keys(KeyCommand),
    Run(Box<RunRequest>),
    /// Ask the members for their run histories.
    Jobs(Box<JobsRequest>),
}

/// Validated `jobs` or `versions` request.
#[derive(Clone, Debug)]
pub struct JobsRequest {
    pub(crate) selection: Selection,
    /// Members to exclude from the request.
    pub(crate) skipped: Vec<Text>,
    pub(crate) request: HistoryRequest,
}

/// Reply to a request: the error, if any, and the encoded body.
#[derive(Clone, Debug, Default)]
pub(crate) struct RpcReply {
    /// Error message for the client, or empty if the request was successful.
    pub(super) error: String,
    /// Encoded body, or `None` if the reply has none. After an error, the connection adds an empty body if the command
    /// needs one.
    pub(super) body: Option<Vec<u8>>,
    /// Member list to send as the body. It is encoded incrementally, as the client reads it.
    pub(super) list: Option<MemberList>,
}

impl RpcReply {
    pub(crate) fn from_result<C: Call>(result: Result<C::ReplyBody, impl Display>) -> RpcReply {
        result.map_or_else(RpcReply::from_error, |reply_body| RpcReply::from_body::<C>(&reply_body))
    }

    /// Creates a successful reply.
    pub(crate) fn from_body<C: Call>(reply_body: &C::ReplyBody) -> RpcReply {
        RpcReply { body: C::ReplyBody::PRESENT.then(|| encode(reply_body)), ..RpcReply::default() }
    }

    /// Creates a reply with a member list, or an error reply if the list could not be produced.
    pub(crate) fn from_member_list(list: Result<MemberList, impl Display>) -> RpcReply {
        list.map_or_else(RpcReply::from_error, |list| RpcReply { list: Some(list), ..RpcReply::default() })
    }

    /// Adds an error to a reply that has a body. This is used for requests that were partly successful.
    pub(crate) fn with_error(mut self, error: Option<impl Display>) -> RpcReply {
        self.error = error.map(|why| why.to_string()).unwrap_or_default();
        self
    }

    pub(crate) fn from_error(why: impl Display) -> RpcReply {
        RpcReply { error: why.to_string(), body: None, list: None }
    }
}
