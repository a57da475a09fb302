//! Limits the ARP packets for floating addresses, because a switch with ARP inspection disables a port that sends more
//! than 15 in a second. All elections and interfaces of an agent share one budget, because VLANs often share a port.
//!
//! The announcements come first, and never wait for a question. The rest is divided equally between this member's
//! questions and its replies to the other candidates.

use crate::model::Moment;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Maximum number of packets per second with up to eight addresses. It leaves one for the kernel.
const MAX_PACKETS: u32 = 14;

/// Reason for a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// The leader is expected to reply.
    Regular,
    /// The leader has just stopped answering.
    Repetition,
}

#[derive(Debug, Default)]
pub(crate) struct ArpBudget {
    /// Number of floating addresses in all elections.
    pub(super) addresses: u32,
    next_question: Moment,
    next_regular_question: Moment,
}

impl ArpBudget {
    /// Returns the minimum interval between two announcements of an address. The result is at most six announcements
    /// per second, or one for each address.
    pub(crate) fn announcement_interval(&self) -> Duration {
        SECOND.min(SECOND * self.addresses / 4)
    }

    /// Returns the maximum number of questions per second, which is also that of the replies.
    fn share(&self) -> u32 {
        (MAX_PACKETS - self.addresses.clamp(6, 8)) / 2
    }

    /// Returns the interval between two regular questions of a candidate, at which the leader can reply to all of them.
    fn regular_interval(&self, candidates: u32) -> Duration {
        SECOND.max(SECOND * candidates.saturating_sub(1) / self.share())
    }

    /// Returns the time of a candidate's first question to a new leader. All candidates see the new leader at the same
    /// time, so each one waits for a part of the interval that depends on its rank.
    pub(super) fn first_turn(&self, rank: u32, candidates: u32, now: Moment) -> Moment {
        let interval = self.regular_interval(candidates);
        let turn = now + interval * rank / candidates;
        if turn < self.next_regular_question { turn + interval } else { turn }
    }

    /// Returns the earliest time for a question.
    pub(super) fn next_turn(&self, urgency: Urgency) -> Moment {
        match urgency {
            Urgency::Regular => self.next_question.max(self.next_regular_question),
            Urgency::Repetition => self.next_question,
        }
    }

    pub(super) fn record_question(&mut self, urgency: Urgency, candidates: u32, now: Moment) {
        self.next_question = now + SECOND / self.share();
        if urgency == Urgency::Regular {
            self.next_regular_question = now + self.regular_interval(candidates);
        }
    }
}
