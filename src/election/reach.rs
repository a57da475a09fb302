//! Tests whether election messages get through between this member and a majority of the voters.
//!
//! The status in the membership table does not show this, because pings can also travel through other members and over
//! TCP, whereas votes cannot. The leader's requests prove only one direction. So each member sends requests of its own
//! and counts the responses. Unless the member is a candidate, these requests do not reserve any vote.

use super::group::Electorate;
use super::step::StepContext;
use crate::model::Moment;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reach {
    /// No majority has responded yet, but the first requests were sent less than a lease ago.
    #[default]
    Untested,
    Majority,
    /// No majority has responded for a lease.
    Minority,
}

#[derive(Debug, Default)]
pub(super) struct ReachTest {
    pub(super) result: Reach,
    /// Time at which the current connectivity test sent its first request. `None` if no test is in progress. A test
    /// ends when a majority has responded.
    open_since: Option<Moment>,
    /// Send time of the earliest request on which `result` is based.
    pub(super) valid_from: Moment,
}

/// Returns the interval between two connectivity tests while the tests succeed. The interval grows with the group size,
/// so that the tests of all members together cause about half as much traffic as the leader's vote requests.
pub(super) fn connectivity_test_interval(lease: Duration, group_size: usize) -> Duration {
    lease.saturating_mul(u32::try_from(group_size.max(2)).unwrap_or(u32::MAX)) / 2
}

impl ReachTest {
    pub(super) fn record_request(&mut self, now: Moment) {
        self.open_since.get_or_insert(now);
    }

    /// Updates the result of the connectivity test, based on the responses to the requests that are outstanding.
    pub(super) fn update(&mut self, group: &Electorate, majority: usize, ctx: &StepContext<'_>) {
        let Some(open_since) = self.open_since else { return };
        let is_recent = |sent: Moment| sent >= open_since && ctx.now < sent + ctx.lease;
        if 1 + group.voters().filter(|peer| peer.record.responded.is_some_and(is_recent)).count() >= majority
        {
            self.result = Reach::Majority;
            self.valid_from = open_since;
            self.open_since = None;
        } else if ctx.check_due_or_schedule(open_since + ctx.lease) {
            self.result = Reach::Minority;
            self.valid_from = ctx.now.minus(ctx.lease);
        }
    }

    /// Returns whether the last connectivity test has succeeded and is recent enough. A test that began before
    /// `retest_from` does not count.
    pub(super) fn is_settled(&self, retest_from: Moment) -> bool {
        self.result == Reach::Majority && self.open_since.is_none() && self.valid_from >= retest_from
    }

    /// Returns the interval between two connectivity tests of a member that is not a candidate.
    pub(super) fn interval(&self, retest_from: Moment, lease: Duration, group_size: usize) -> Duration {
        match self.result {
            _ if self.is_settled(retest_from) => connectivity_test_interval(lease, group_size),
            Reach::Minority => lease / 3,
            // Make many attempts within one lease, so that lost datagrams do not make the member `isolated`.
            Reach::Untested | Reach::Majority => lease / 8,
        }
    }
}
