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

/// Builds the response to a `_serf_conflict` query, which asks which member holds `name`. The response is this agent's
/// vote in a name conflict. Returns `None` for this agent's own name.
///
/// If the listed member might be an impostor, this agent abstains by reporting the member as failed. (HashiCorp agents
/// ignore that status, and only compare the address.) The member might be an impostor in two cases:
///
/// * The member has not acked this agent's last ping. While a member is unreachable, any process can claim its name. A
///   successful push/pull is not enough, because a different member at the same address could have responded.
/// * The member was added shortly after the full table evicted another member. It may have taken the evicted member's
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
