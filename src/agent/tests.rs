//! Memory limits of the member's threads. `daemon/tests.rs` includes them in the total for the whole agent.

use super::{channels, net};
use crate::{membership, messaging, wire};

/// Purpose and size of each limit, in bytes.
pub(crate) const BUDGETS: &[(&str, usize)] = &[
    ("messages of streams that are not complete", net::sync::memory_limits::MAX_UNREAD_BYTES),
    ("unread output on streams", net::sync::memory_limits::MAX_UNSENT_BYTES),
    ("one batch of datagrams, decoded", net::probe::MAX_BATCH_MEMORY_BYTES),
    ("datagrams with broadcasts that wait to be handled", net::backlog::MAX_BYTES),
    ("messages on their way to serf-probe", channels::MAX_PROBE_QUEUE_BYTES),
    ("messages on their way to serf-gossip", channels::MAX_GOSSIP_QUEUE_BYTES),
    ("messages on their way to serf-events", channels::MAX_EVENTS_QUEUE_BYTES),
];

#[test]
fn memory_limits_are_consistent() {
    // A member must be able to receive and store the largest message of another member.
    const { assert!(membership::push_pull::MAX_PUSH_PULL_BYTES + wire::MAX_EVENT_BYTES <= wire::stream::MAX_FRAME) }
    const {
        assert!(
            membership::push_pull::MAX_PUSH_PULL_BYTES + wire::MAX_EVENT_BYTES
                <= net::sync::memory_limits::MAX_UNSENT_BYTES
        )
    }
    const { assert!(wire::stream::MAX_FRAME + 64 * 1024 <= net::sync::memory_limits::MAX_UNREAD_BYTES) }
    const { assert!(messaging::events::user_events::MAX_BYTES <= wire::MAX_EVENT_BYTES) }
    const { assert!(wire::MAX_EVENT_BYTES <= channels::MAX_EVENTS_QUEUE_BYTES) }
}
