//! Decides which queries of other members are handled. Expired queries are dropped. So are queries that were sent
//! before this process joined the cluster: the agent may have handled them before a restart, or an attacker may be
//! replaying them.
//!
//! A new process cannot recognize old queries by itself. At its first sync with another member, it takes that member's
//! query clock as the minimum Lamport time to accept. Queries that arrive before this sync are held back.

use super::{EventContext, EventProtocol};
use crate::messaging::internal_queries::CONFLICT_QUERY;
use crate::messaging::keys::KeyOperation;
use crate::model::{Footprint, LamportTime};
use crate::telemetry::counters;
use crate::wire::message::Query;

/// Maximum memory for queries that are held back until the first sync with another member, in bytes. Beyond this limit,
/// the oldest queries are dropped.
const MAX_EARLY_QUERY_BYTES: usize = 64 * 1024;
/// Minimum time that this agent has to respond to a key change, even if the query has expired, in milliseconds.
const MIN_KEY_TIMEOUT_MS: u64 = 1000;

impl EventProtocol {
    /// Handles a query of another member unless it is outdated. The query's `timeout_ms` is its remaining time.
    pub(super) fn admit_query(&mut self, mut query: Query, ctx: &mut EventContext) {
        // Name conflict queries are always handled: they change nothing, and their sender may be unable to sync with
        // any member.
        if query.name == CONFLICT_QUERY {
            return self.handle_query(&query, ctx);
        }
        let Some(min_time) = self.admission.min_time else {
            let early = &mut self.admission.early;
            early.push((ctx.now, query));
            while early.iter().map(|(_, query)| query.memory_size()).sum::<usize>() > MAX_EARLY_QUERY_BYTES {
                early.remove(0);
                counters::MESSAGES_DROPPED.inc();
            }
            return;
        };
        // Apply a key change even if its query has expired. Otherwise this member would be cut off from the cluster
        // when the other members move on to the next step of the key rotation.
        if KeyOperation::from_query_name(&query.name.to_lossy()).is_some() {
            query.timeout_ms = query.timeout_ms.max(MIN_KEY_TIMEOUT_MS);
        }
        if query.ltime < min_time || query.timeout_ms == 0 {
            self.queries.witness_clock(query.ltime.next(), ctx.now);
            return counters::EVENTS_TOO_OLD.inc();
        }
        self.handle_query(&query, ctx);
    }

    /// Sets the minimum Lamport time of accepted queries to `theirs`, the query clock of another member. Then handles
    /// the queries that were held back while no minimum was known.
    ///
    /// The minimum is set in the first sync. Only a join (`is_joining`) can raise it later. That is needed because the
    /// first sync may have been with an agent that was not yet part of the cluster.
    pub(super) fn exclude_earlier_queries(
        &mut self,
        theirs: LamportTime,
        is_joining: bool,
        ctx: &mut EventContext,
    ) {
        if self.admission.min_time.is_some() && !is_joining {
            return;
        }
        // A forged, huge clock value would make this agent reject all queries, so cap the value at the local clock. A
        // plausible value is not affected, because the local clock has already been advanced to it.
        let min_time = theirs.min(self.queries.lamport_time());
        self.admission.min_time = self.admission.min_time.max(Some(min_time));
        for (arrived, mut query) in std::mem::take(&mut self.admission.early) {
            query.shorten_timeout(ctx.now.since(arrived));
            self.admit_query(query, ctx);
        }
    }
}
