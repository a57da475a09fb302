//! Tests whether the messages of an election get through between this member and a majority of the voters.
//!
//! The status in the membership table is no evidence, because pings also travel through other members and over TCP,
//! and votes do not. The leader's requests prove only one direction. So each member sends requests of its own and counts
//! the responses. Unless the member is a candidate, these requests tie up no vote.

use super::group::Electorate;
use super::step::StepContext;
use crate::model::Moment;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reach {
    /// The first requests are younger than a lease, and no majority has responded yet.
    #[default]
    Untested,
    Majority,
    /// No majority has responded for a lease.
    Minority,
}

#[derive(Debug, Default)]
pub(super) struct ReachTest {
    pub(super) result: Reach,
    /// Time of the first request since a majority has last responded.
    open_since: Option<Moment>,
    /// The result rests on requests from this time on.
    pub(super) valid_from: Moment,
}

/// Returns the time between two tests that succeed. It grows with the group, so that the tests of all members together
/// cause about half of the traffic of the leader.
pub(super) fn test_interval(lease: Duration, group_size: usize) -> Duration {
    lease.saturating_mul(u32::try_from(group_size.max(2)).unwrap_or(u32::MAX)) / 2
}

impl ReachTest {
    pub(super) fn record_request(&mut self, now: Moment) {
        self.open_since.get_or_insert(now);
    }

    /// Evaluates the responses to the open requests.
    pub(super) fn update(&mut self, group: &Electorate, majority: usize, ctx: &StepContext<'_>) {
        let Some(open_since) = self.open_since else { return };
        let is_recent = |sent: Moment| sent >= open_since && ctx.now < sent + ctx.lease;
        if 1 + group.voters().filter(|peer| peer.record.responded.is_some_and(is_recent)).count() >= majority
        {
            self.result = Reach::Majority;
            self.valid_from = open_since;
            self.open_since = None;
        } else if ctx.has_passed(open_since + ctx.lease) {
            self.result = Reach::Minority;
            self.valid_from = ctx.now.minus(ctx.lease);
        }
    }

    /// Returns the time between the last requests of a member that is not a candidate, and its next ones. A result
    /// from before `retest_from` is tested again at once.
    pub(super) fn interval(&self, retest_from: Moment, lease: Duration, group_size: usize) -> Duration {
        match (self.result, self.open_since) {
            (Reach::Majority, None) if self.valid_from >= retest_from => test_interval(lease, group_size),
            (Reach::Minority, _) => lease / 3,
            // Many attempts within one lease, so that lost datagrams do not change the role.
            (Reach::Untested | Reach::Majority, _) => lease / 8,
        }
    }
}
