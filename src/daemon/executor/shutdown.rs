//! Shutdown of the `serf-handlers` thread: what happens to running scripts and queued events when the agent stops.

use super::{ExecutorActor, STOP_GRACE, STOP_TIMEOUT};
use crate::model::Moment;
use crate::system::shell::REAP_TIMEOUT;
use crate::tasks::Scripts;
use mio::Events;
use std::time::Duration;

/// Minimum time that scripts get to finish after the agent has replied to `serf leave`.
///
/// A handler may itself run `serf leave`, and is then blocked until the reply arrives. The agent may spend all of
/// [`STOP_TIMEOUT`] before it replies, which would leave that handler no time to finish.
const LEAVE_REPLY_GRACE: Duration = Duration::from_millis(500);

/// Maximum time to wait at shutdown for launches that are in progress. Abandoning them immediately could kill a script
/// that has just started.
const LAUNCH_GRACE: Duration = Duration::from_millis(500);

impl ExecutorActor {
    /// Waits up to [`STOP_TIMEOUT`] until the event handlers have started for all events that the snapshot stores. The
    /// remaining ones are kept for the next process.
    pub(super) fn finish_stored_events(&mut self, polled: &mut Events) {
        let give_up = self.clock.now() + STOP_TIMEOUT;
        self.wait_for_handlers(polled, give_up, Scripts::has_stored_events);
        self.wait_for_launches(polled);
        self.postpone_stored_events();
        self.advance_scripts();
        self.stop_deadline = Some(give_up.max(self.clock.now() + LEAVE_REPLY_GRACE));
    }

    fn postpone_stored_events(&mut self) {
        if self.settings.event_store.is_some() {
            self.scripts.postpone_stored_events();
        }
    }

    /// Shuts down the executor. When this returns, every script has finished or has been detached, and every
    /// undelivered event is either stored in the snapshot or counted as dropped.
    pub(super) fn stop(&mut self, polled: &mut Events) {
        self.scripts.shut_down();
        self.has_elections = false;
        self.running.begin_exit(self.clock.now(), STOP_GRACE);
        let give_up = self.stop_deadline.unwrap_or(self.clock.now() + STOP_TIMEOUT);
        self.wait_for_handlers(polled, give_up, |_| true);
        self.wait_for_launches(polled);
        self.drop_pending_work();
        for id in self.running.launching().cloned().collect::<Vec<_>>() {
            self.running.interrupt(&id, &mut self.scripts, self.clock.now(), STOP_GRACE);
        }
        self.running.detach_or_interrupt(
            &mut self.launcher,
            self.poll.registry(),
            self.clock.now(),
            STOP_GRACE,
        );
        self.reap_interrupted_scripts(polled);
        // Drop pending work a second time. More events may have arrived while the scripts were being terminated, and
        // the queries of the interrupted scripts must still be reported as unanswered.
        self.drop_pending_work();
    }

    /// Waits for the running event handlers, and starts the handlers of queued events. Returns when `has_work` returns
    /// false, or at the time `give_up`.
    fn wait_for_handlers(&mut self, polled: &mut Events, give_up: Moment, has_work: fn(&Scripts) -> bool) {
        self.scripts.begin_exit(self.clock.now());
        let mut busy = self.advance_scripts();
        while (busy || self.running.delays_exit() || self.scripts.has_handler_waiting_for_turn())
            && has_work(&self.scripts)
            && self.clock.now() < give_up
            && self.wait_for_work(polled, busy, give_up)
        {
            self.finish_launches();
            busy = self.poll_executions();
            busy |= self.advance_scripts();
        }
    }

    /// Waits up to [`LAUNCH_GRACE`] for the launches that are in progress, without starting new ones.
    fn wait_for_launches(&mut self, polled: &mut Events) {
        let give_up = self.clock.now() + LAUNCH_GRACE;
        while self.running.launching().next().is_some()
            && self.clock.now() < give_up
            && self.wait_for_work(polled, false, give_up)
        {
            self.finish_launches();
        }
    }

    /// Drops all events and jobs that have not started yet, and reports the dropped queries as unanswered. If the agent
    /// has a snapshot, user events and departures are kept there for delivery after a restart.
    fn drop_pending_work(&mut self) {
        self.enqueue_events();
        // `enqueue_events` may have applied a new configuration or queued a job, either of which could start a script.
        // Call `shut_down` again to prevent that.
        self.scripts.shut_down();
        self.postpone_stored_events();
        self.scripts.drop_queued_events();
        self.advance_scripts();
    }

    fn reap_interrupted_scripts(&mut self, polled: &mut Events) {
        let give_up = self.clock.now() + STOP_GRACE + REAP_TIMEOUT;
        let mut busy = true;
        while !self.running.is_empty() || !self.launcher.is_idle() {
            if self.clock.now() >= give_up || !self.wait_for_work(polled, busy, give_up) {
                // Kill the scripts that are still blocked in `execve`. Their events count as undelivered, so the next
                // agent replays them from the snapshot. If a blocked script started later, its event would be handled
                // twice.
                self.launcher.kill_unlaunched_scripts();
                self.finish_launches();
                return log::error!(target: "agent", "Scripts could not be ended; leaving them behind");
            }
            self.finish_launches();
            busy = self.poll_executions();
        }
    }
}
