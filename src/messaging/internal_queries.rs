//! Internal queries, which agents send to each other. Their names begin with [`INTERNAL_PREFIX`]. They are not passed
//! to event handlers or RPC streams. The only internal query that a client may send is `_serf_ping`, which `serf
//! reachability` uses.

use crate::membership::Members;
use crate::model::{Member, Status, Text};
use crate::wire::payload::write_conflict_response;

/// Prefix of the names of internal queries.
pub const INTERNAL_PREFIX: &str = "_serf_";
/// Name of the query that asks which member holds a name.
pub const CONFLICT_QUERY: &str = "_serf_conflict";
/// Name of the query that asks all members for an ack.
pub const PING_QUERY: &str = "_serf_ping";

/// Builds the response to `_serf_conflict`, which tells the sender who holds `name`. Returns `None` for this agent's
/// own name.
///
/// If the holder might be an impostor, it is reported as failed, so that the response does not count as a vote for it.
/// (HashiCorp agents ignore the status and only compare the address.) There are two such cases:
///
/// * The holder has not acked this agent's last ping. Any process can claim the name of an unreachable member. A
///   push/pull is no substitute for the ack, because any member at the same address could have responded to it.
/// * The holder was added shortly after a member was evicted from the full table, and may have taken that member's
///   name.
pub fn conflict_response(name: &Text, members: &Members) -> Option<Vec<u8>> {
    if name.as_bytes() == members.local_name().as_bytes() {
        return None;
    }
    let member = members.row(name).map(|row| {
        let is_certain = row.probes.last_ping_acked && !row.may_have_taken_name;
        let status = if is_certain { row.status() } else { Status::Failed };
        Member { status, ..row.to_member() }
    });
    Some(write_conflict_response(member.as_ref()))
}
