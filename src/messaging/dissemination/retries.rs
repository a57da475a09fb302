//! Rules for the retries of a broadcast that a neighbour on the repair ring has not confirmed.
//!
//! Under overload, confirmations arrive late, which looks like packet loss and triggers retries. Overload also produces
//! many membership messages. To avoid adding to the load, most membership messages get only a few retries, and none
//! while the load is heavy. Gossip and the membership digests still deliver them.

use super::pacing::MembershipLoad;
use super::store::StoredBroadcast;
use crate::membership::{AliveCause, Members};
use crate::model::Moment;
use crate::wire::message::{MembershipMessage, Message};
use std::time::Duration;

/// Delay before each retry, in milliseconds. The last entry is how long the agent waits for a confirmation after the
/// final retry. After that, only the digests in pings and acks can reveal that the neighbour lacks the broadcast.
const DELAYS_MS: [u64; 8] = [50, 50, 100, 200, 400, 800, 1600, 3200];
/// Maximum delay before the first retry. The delay grows with the last measured round-trip time to the neighbour, up to
/// this limit.
const MAX_FIRST_DELAY: Duration = Duration::from_millis(500);
/// Number of retries that every membership message gets, unless the load is heavy. With fewer retries, packet loss
/// would delay some membership messages by many seconds.
const EARLY_RETRIES: u8 = 2;
/// Retry number (counted from 1) at which the late retries begin. The two late retries come 1.6 and 3.2 seconds after
/// the broadcast. They let a change of this agent, such as new tags, survive a short network outage.
const FIRST_LATE_RETRY: u8 = 6;
/// Maximum cluster size at which a refutation is retried as often as possible. A lost refutation gets a healthy member
/// declared failed, so the extra traffic is worthwhile. In larger clusters, the retries would not help: packet loss
/// there causes a flood of membership messages, which suspends retries anyway.
const MAX_MEMBERS_FOR_REFUTATION_RETRIES: usize = 100;
/// Maximum number of neighbours on each side to which a broadcast is resent.
pub(super) const MAX_NEIGHBOURS_PER_SIDE: usize = 4;

/// Category of a broadcast, which determines how many retries the broadcast gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryClass {
    /// An event, a query, or a message whose confirmation a local caller is waiting for.
    Essential,
    /// A leave message. Most membership messages get few retries, because overload multiplies them and retries would
    /// add to the load. Overload does not make members leave, so leave messages can safely get more retries.
    Leave,
    /// An alive message that refutes a suspect or dead message. If it is lost, a healthy member is declared failed.
    Refutation,
    /// An alive message about this agent that is not a refutation, for example after a change of tags. If a short
    /// outage drops the first copies, no other member has the message and can resend it. It therefore gets extra
    /// retries a few seconds later.
    OwnChange,
    /// Any other membership message.
    Ordinary,
}

impl RetryClass {
    pub(super) fn from_broadcast(item: &StoredBroadcast, members: &Members) -> RetryClass {
        let Message::Membership(message) = item.message.message() else { return RetryClass::Essential };
        // An alive message has no flag for refutations, but the member's row records why it was last marked alive. That
        // record refers to this message: if a newer alive message had arrived, this one would no longer be stored.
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
    /// Number of neighbours to which the broadcast is resent, starting with the nearest. Zero if this retry is skipped.
    pub(super) num_targets: usize,
    /// Time until the next retry.
    pub(super) delay: Duration,
}

/// Returns the time between the announcement of a broadcast and its first retry.
pub(super) fn first_retry_delay(round_trip: Duration) -> Duration {
    MAX_FIRST_DELAY.min(Duration::from_millis(DELAYS_MS[0]) + round_trip)
}

/// Returns the targets and the delay for retry `number` (counted from 1) on a ring of `members` members. Returns `None`
/// if the broadcast gets no more retries.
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
