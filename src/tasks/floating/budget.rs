//! Rate limit for the ARP packets of floating addresses. A switch with ARP inspection disables a port that sends more
//! than 15 packets in a second. All elections and interfaces of an agent share one budget, because VLANs often share a
//! port.
//!
//! Announcements (gratuitous ARP) have priority, and are never delayed by a request. The rest of the budget is divided
//! equally between this member's requests and its replies to the other candidates.

use crate::model::Moment;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of ARP packets per second. Switches with ARP inspection allow 15, and one is left for the kernel's
/// own requests. The agent can keep to this limit for up to eight floating addresses.
const MAX_PACKETS: u32 = 14;

/// Priority of an ARP request within the rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// A periodic request, to which the leader is expected to reply.
    Regular,
    /// A fast retry, sent when the leader has just stopped replying, or before a takeover in a two-host election.
    Repetition,
}

#[derive(Debug, Default)]
pub(crate) struct ArpBudget {
    /// Number of floating addresses in all elections.
    pub(super) addresses: u32,
    next_request: Moment,
    next_regular_request: Moment,
}

impl ArpBudget {
    /// Returns the minimum interval between two gratuitous ARP announcements of the same address. The interval grows
    /// with the number of addresses, up to one second. This keeps the total within six announcements per second, unless
    /// there are more than six addresses.
    pub(crate) fn announcement_interval(&self) -> Duration {
        SECOND.min(SECOND * self.addresses / 4)
    }

    /// Returns the maximum number of ARP requests per second. The same number is reserved for replies.
    fn max_requests_per_second(&self) -> u32 {
        (MAX_PACKETS - self.addresses.clamp(6, 8)) / 2
    }

    /// Returns the interval between two periodic ARP requests of a candidate. It is long enough for the leader to reply
    /// to all candidates within its rate limit.
    fn regular_request_interval(&self, candidates: u32) -> Duration {
        SECOND.max(SECOND * candidates.saturating_sub(1) / self.max_requests_per_second())
    }

    /// Returns the time of a candidate's first ARP request to a new leader. All candidates learn of the new leader at
    /// the same time, so their requests are staggered over the interval by rank.
    pub(super) fn first_request_time(&self, rank: u32, candidates: u32, now: Moment) -> Moment {
        let interval = self.regular_request_interval(candidates);
        let turn = now + interval * rank / candidates;
        if turn < self.next_regular_request { turn + interval } else { turn }
    }

    /// Returns the earliest time at which the next ARP request may be sent.
    pub(super) fn next_request_time(&self, urgency: Urgency) -> Moment {
        match urgency {
            Urgency::Regular => self.next_request.max(self.next_regular_request),
            Urgency::Repetition => self.next_request,
        }
    }

    pub(super) fn record_request(&mut self, urgency: Urgency, candidates: u32, now: Moment) {
        self.next_request = now + SECOND / self.max_requests_per_second();
        if urgency == Urgency::Regular {
            self.next_regular_request = now + self.regular_request_interval(candidates);
        }
    }
}
