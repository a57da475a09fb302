//! Rules for the retries of a broadcast that a neighbour on the repair ring has not confirmed.
//!
//! Under overload, confirmations arrive late and look like lost datagrams. Overload also causes membership messages, so
//! most of these get few retries, and under a heavy load none. Gossip and the digests of the table deliver them too.

use super::pacing::MembershipLoad;
use super::store::StoredBroadcast;
use crate::membership::{AliveCause, Members};
use crate::model::Moment;
use crate::wire::message::{MembershipMessage, Message};
use std::time::Duration;

/// Delay before each retry, in milliseconds. The last delay is the wait for a confirmation of the last retry. From then
/// on, only the digests in pings and acks can reveal that the neighbour lacks the broadcast.
const DELAYS_MS: [u64; 8] = [50, 50, 100, 200, 400, 800, 1600, 3200];
/// Maximum delay before the first retry, which also waits for the neighbour's last round trip.
const MAX_FIRST_DELAY: Duration = Duration::from_millis(500);
/// Number of retries that any membership message gets, unless the load is heavy. With fewer, a lossy network would
/// delay some of these messages by many seconds.
const EARLY_RETRIES: u8 = 2;
/// Number of the first of the two late retries, which are due 1.6 and 3.2 seconds after the broadcast.
const FIRST_LATE_RETRY: u8 = 6;
/// Maximum number of members on the ring with which refutations keep all their retries. A small cluster accepts more
/// traffic under overload to prevent false failures. With more members, packet loss soon causes a heavy load, which ends
/// the retries anyway.
const MAX_MEMBERS_FOR_REFUTATION_RETRIES: usize = 100;
/// Maximum number of neighbours on each side to which a broadcast is resent.
pub(super) const MAX_NEIGHBOURS_PER_SIDE: usize = 4;

/// Kind of a broadcast, as far as it matters for its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryClass {
    /// An event, a query, or a message whose confirmation a local caller is waiting for.
    Essential,
    /// A leave, which overload does not cause.
    Leave,
    /// An alive message that contradicts an accusation. Its loss causes a false failure.
    Refutation,
    /// Any other alive message about this agent, such as new tags. If a short outage swallows the early retries, no
    /// other member can repeat the message.
    OwnChange,
    /// Any other membership message.
    Ordinary,
}

impl RetryClass {
    pub(super) fn from_broadcast(item: &StoredBroadcast, members: &Members) -> RetryClass {
        let Message::Membership(message) = item.message.message() else { return RetryClass::Essential };
        // The member's row describes an alive message, because a newer one would have replaced it in the store.
        let is_refutation =
            |node| members.row(node).is_some_and(|row| row.alive_cause == AliveCause::Refutation);
        match message {
            _ if item.notify_id.is_some() => RetryClass::Essential,
            MembershipMessage::LeaveIntent(_) => RetryClass::Leave,
            MembershipMessage::Dead(dead) if dead.node == dead.from => RetryClass::Leave,
            MembershipMessage::Alive(alive) if is_refutation(&alive.node) => RetryClass::Refutation,
            MembershipMessage::Alive(alive) if alive.node == *members.local_name() => RetryClass::OwnChange,
            _ => RetryClass::Ordinary,
        }
    }
}

/// Retry of a broadcast on one side of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Retry {
    /// Number of neighbours that get the broadcast, beginning with the nearest. Zero if this retry is left out.
    pub(super) num_targets: usize,
    /// Time until the next retry.
    pub(super) delay: Duration,
}

/// Returns the time between the announcement of a broadcast and its first retry.
pub(super) fn first_retry_delay(round_trip: Duration) -> Duration {
    MAX_FIRST_DELAY.min(Duration::from_millis(DELAYS_MS[0]) + round_trip)
}

/// Returns the retry with this number, counted from 1, in a ring with `members` members. Returns `None` if repair ends.
pub(super) fn permitted_retry(
    class: RetryClass,
    number: u8,
    members: usize,
    load: &MembershipLoad,
    now: Moment,
) -> Option<Retry> {
    let delay = Duration::from_millis(*DELAYS_MS.get(usize::from(number))?);
    let all_targets = usize::from(number).min(MAX_NEIGHBOURS_PER_SIDE);
    let num_targets = match class {
        RetryClass::Essential => all_targets,
        _ if load.is_heavy(now) => return None,
        RetryClass::Leave => all_targets,
        RetryClass::Refutation if members <= MAX_MEMBERS_FOR_REFUTATION_RETRIES => all_targets,
        _ if number <= EARLY_RETRIES => all_targets,
        RetryClass::OwnChange => usize::from(number >= FIRST_LATE_RETRY),
        RetryClass::Refutation | RetryClass::Ordinary => return None,
    };
    Some(Retry { num_targets, delay })
}
