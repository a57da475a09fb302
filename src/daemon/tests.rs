//! Tests that the agent's memory limits for messages and clients add up to no more than the total in
//! `manual/limits.md`. The membership table is not included. The definition of each limit explains what happens when it
//! is reached.

use super::{executor, http, rpc, timeline};
use crate::rpc::server::member_list;
use crate::{agent, messaging, model, node, telemetry, wire};

/// Maximum sum of all limits, in bytes.
const TOTAL: usize = 76 << 20;

/// Purpose and size of each limit, in bytes.
const BUDGETS: &[(&str, usize)] = &[
    ("one message of a stream, decompressed", wire::MAX_DECOMPRESSED),
    ("the members in one message of a stream, decoded", wire::MAX_ROW_BYTES),
    ("the user events in one message of a stream, decoded", wire::MAX_EVENT_BYTES),
    ("delta syncs that other members have started", node::stream_protocol::MAX_SESSION_BYTES),
    ("large responses that are not acknowledged yet", node::stream_protocol::MAX_WAITING_BYTES),
    ("user events that are remembered", messaging::events::user_events::MAX_BYTES),
    ("user events that are being coalesced", messaging::coalesce::MAX_PENDING_BYTES),
    ("messages of tree broadcasts", messaging::dissemination::MAX_BYTES),
    ("ids of events and queries from tree broadcasts", 2 * messaging::dissemination::MAX_SEEN_BYTES),
    ("queries that are remembered", messaging::queries::MAX_SEEN_BYTES),
    ("queries that still wait for a response", messaging::queries::MAX_INBOUND_BYTES),
    ("members in the results of this agent's queries", messaging::queries::MAX_NAME_BYTES),
    ("unknown names in responses to these queries", messaging::queries::MAX_UNKNOWN_BYTES),
    ("broadcasts that are gossiped", messaging::queue::MAX_BYTES),
    ("broadcasts on their way from the table", node::table::MAX_BROADCAST_BYTES),
    ("member events on their way from the table", MEMBER_EVENTS),
    ("events on their way to handlers, with the reserve", 2 * executor::MAX_EVENT_BYTES),
    ("events that wait for one handler", crate::tasks::MAX_QUEUED_BYTES),
    ("waiting events in the snapshot", node::snapshot::waiting::MAX_STORED_BYTES),
    ("requests and unread output of RPC clients", rpc::actor::MAX_BUFFERED_BYTES),
    ("lists of members that RPC and HTTP clients read", member_list::MAX_LIST_BYTES),
    ("requests and responses of HTTP clients", http::MAX_BUFFERED_BYTES),
    ("entries for `serf history`", timeline::MAX_MEMORY_BYTES),
    ("records and log lines that wait", RECORDS_AND_LINES),
];

const MEMBER_EVENTS: usize = node::table::MAX_WAITING_EVENTS * size_of::<model::MemberEvent>();
const RECORDS_AND_LINES: usize =
    2 * rpc::channels::MAX_QUEUED_BYTES + telemetry::MAX_QUEUE_BYTES + telemetry::MAX_RECENT_BYTES;

#[test]
fn sum_of_memory_limits_matches_manual() {
    let sum: usize = BUDGETS.iter().chain(agent::tests::BUDGETS).map(|(_, bytes)| bytes).sum();
    assert!(sum <= TOTAL, "{sum} bytes are {} too many", sum - TOTAL);
    assert!(include_str!("../manual/limits.md").contains(&format!("at most {} MiB", TOTAL >> 20)));
}
