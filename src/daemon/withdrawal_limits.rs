//! Time limits for the withdrawal from elections (`leader.rs`).

use crate::election::VotingRules;
use std::time::Duration;

/// Maximum times for which a stopping agent waits for its elections. They also cover the elections that a reload has
/// removed, because their `stop` scripts may still be running.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WithdrawalLimits {
    /// Limit as long as no script is overdue. It ends the wait for a `stop` that cannot be launched, or for a blocked
    /// script thread.
    pub(super) usual: Duration,
    /// Limit once a script is overdue, which lets that script run until its own time limit.
    pub(super) with_overdue_script: Duration,
}

impl WithdrawalLimits {
    /// Raises the limits to what an election needs.
    pub(super) fn cover(&mut self, rules: &VotingRules) {
        // The launch of the script can take as long as the script then runs before it is overdue.
        let until_overdue = (rules.max_script_wait() * 2).min(rules.script_limit());
        self.usual = self.usual.max(until_overdue);
        self.with_overdue_script = self.with_overdue_script.max(rules.script_limit());
    }
}
