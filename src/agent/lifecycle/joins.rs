//! Joins that the member starts by itself: the attempts of `retry_join`, and joins of members from the snapshot.

use super::LifecycleActor;
use crate::agent::channels::{JoinResult, ToLifecycle, ToSync};
use crate::agent::hooks::EndReason;
use crate::membership::{RetryJoin, SeedOrigin};
use crate::model::format_duration;
use crate::node::rejoin::NextAttempt;
use crate::node::stream_protocol::JoinOrigin;
use std::net::SocketAddr;
use std::time::Duration;

impl LifecycleActor {
    pub(super) fn start_retry_join(&mut self) {
        let interval = self.config.retry_interval;
        let max = self.config.retry_max_attempts;
        let is_wanted = !self.config.retry_join.is_empty() && self.leave.is_none();
        self.retry_join = is_wanted.then(|| RetryJoin::new(interval, max, self.shared.now()));
    }

    /// Replaces the `retry_join` addresses after a configuration reload. If the agent is alone or is still retrying, it
    /// tries the new addresses immediately.
    pub(super) fn set_retry_join(&mut self, addrs: Vec<String>) {
        let is_removed = |old: &&String| !addrs.contains(old) && !self.config.start_join.contains(old);
        let removed = self.config.retry_join.iter().filter(is_removed).cloned().collect();
        self.shared.channels.add_seeds(addrs.clone(), SeedOrigin::Configured);
        self.shared.channels.sync.force_send(ToSync::RemoveSeeds(removed));
        let is_alone = self.shared.table.read().members.num_active() <= 1;
        if addrs.is_empty() {
            self.retry_join = None;
        } else if (is_alone || self.retry_join.is_some()) && self.leave.is_none() {
            // The agent exits when it runs out of attempts, and a reload must not cause an exit. So retries that the
            // reload starts are unlimited (0). Retries that were already running keep their limit.
            let max = self.retry_join.as_ref().map_or(0, |join| join.max);
            self.retry_join = Some(RetryJoin::new(self.config.retry_interval, max, self.shared.now()));
        }
        self.config.retry_join = addrs;
    }

    /// Starts the next attempt of `retry_join` if it is due.
    pub(super) fn advance_retry_join(&mut self) {
        if self.retry_join.as_mut().is_some_and(|join| join.tick(self.shared.now())) {
            let addrs = self.config.retry_join.clone();
            let replay = self.config.replay_on_join;
            log::info!(target: "agent", "Joining cluster...(replay: {replay})");
            self.start_join(addrs.clone(), replay, |result| ToLifecycle::RetryJoinFinished(addrs, result));
        }
    }

    pub(super) fn handle_retry_join_result(&mut self, addrs: &[String], result: JoinResult) {
        // Ignore the result if a reload has changed the `retry_join` addresses during the attempt.
        let Some(mut join) = self.retry_join.take_if(|_| addrs == self.config.retry_join) else { return };
        let why = match result {
            Ok(n) => return log::info!(target: "agent", "Join completed. Synced with {n} initial agents"),
            Err(why) => why,
        };
        let Some(after) = join.handle_failure(self.shared.now()) else {
            log::warn!(target: "agent", "Join failed: {why}");
            return (self.on_end)(EndReason::JoinAttemptsExhausted);
        };
        // Rounds the delay up to tenths of a second.
        let after = format_duration(Duration::from_millis(100 * (after.as_millis() as u64).div_ceil(100)));
        log::warn!(target: "agent", "Join failed: {why}, retrying in {after}");
        self.retry_join = Some(join);
    }

    /// Starts the next rejoin attempt, which joins the next batch of members from the snapshot.
    pub(super) fn continue_rejoin(&self) {
        if let Some(rejoin) = &self.rejoin {
            let addrs = rejoin.addresses_to_join().iter().map(SocketAddr::to_string).collect();
            self.start_join(addrs, false, ToLifecycle::RejoinFinished);
        }
    }

    pub(super) fn handle_rejoin_result(&mut self, result: JoinResult) {
        match self.rejoin.take().map(|rejoin| rejoin.handle_join_result(result.map(|_| ()))) {
            None | Some(NextAttempt::Rejoined) => {}
            Some(NextAttempt::Join(rejoin)) => {
                self.rejoin = Some(rejoin);
                self.continue_rejoin();
            }
            Some(NextAttempt::KeepSeeds(seeds)) => {
                self.shared.channels.add_seeds(seeds, SeedOrigin::FromSnapshot)
            }
        }
    }

    /// Starts a join. The `report` function converts the result into the message that is sent back to this thread.
    fn start_join(
        &self,
        addrs: Vec<String>,
        replay: bool,
        report: impl FnOnce(JoinResult) -> ToLifecycle + Send + 'static,
    ) {
        let mailbox = self.shared.channels.lifecycle.clone();
        let reply = Box::new(move |result| mailbox.force_send(report(result)));
        self.shared.channels.send_join(addrs, replay, JoinOrigin::Agent, reply);
    }
}
