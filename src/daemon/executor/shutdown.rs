//! Ends the work of `serf-handlers` when the agent stops.

use super::{ExecutorActor, STOP_GRACE, STOP_TIMEOUT};
use crate::model::Moment;
use crate::system::shell::REAP_TIMEOUT;
use crate::tasks::Scripts;
use mio::Events;
use std::time::Duration;

/// Minimum time for scripts to finish after the reply to `serf leave`. A handler that has run this command may have
/// used up [`STOP_TIMEOUT`] while it waited for the reply.
const LEAVE_REPLY_GRACE: Duration = Duration::from_millis(500);

/// Time for the last launches to end before they are abandoned, which could cut off a script that has just begun.
const LAUNCH_GRACE: Duration = Duration::from_millis(500);

impl ExecutorActor {
    /// Waits up to [`STOP_TIMEOUT`] until the event handlers have started for all queued user events. With a snapshot,
    /// the remaining events are kept for the next process.
    pub(super) fn finish_user_events(&mut self, polled: &mut Events) {
        let give_up = self.clock.now() + STOP_TIMEOUT;
        self.wait_for_handlers(polled, give_up, Scripts::has_queued_user_events);
        self.wait_for_launches(polled);
        self.postpone_user_events();
        self.advance_scripts();
        self.stop_deadline = Some(give_up.max(self.clock.now() + LEAVE_REPLY_GRACE));
    }

    fn postpone_user_events(&mut self) {
        if self.settings.event_store.is_some() {
            self.scripts.postpone_user_events();
        }
    }

    /// Ends the work of the thread. Afterwards, each script has ended or continues without the agent, and each event
    /// that no handler has received is in the snapshot or is counted as dropped.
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
        // Events may have arrived while the scripts were being ended, and the queries of the interrupted scripts still
        // have to be reported as having no response.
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

    /// Waits up to [`LAUNCH_GRACE`] for the current launches, and begins no further ones.
    fn wait_for_launches(&mut self, polled: &mut Events) {
        let give_up = self.clock.now() + LAUNCH_GRACE;
        while self.running.launching().next().is_some()
            && self.clock.now() < give_up
            && self.wait_for_work(polled, false, give_up)
        {
            self.finish_launches();
        }
    }

    /// Drops the events and the jobs that wait in the channel or in a queue, and reports that they get no response.
    /// With a snapshot, user events are kept there instead.
    fn drop_pending_work(&mut self) {
        self.enqueue_events();
        // The events from the channel may have applied a new configuration or queued a job. Shut down again, so that
        // neither starts a script.
        self.scripts.shut_down();
        self.postpone_user_events();
        self.scripts.drop_queued_events();
        self.advance_scripts();
    }

    fn reap_interrupted_scripts(&mut self, polled: &mut Events) {
        let give_up = self.clock.now() + STOP_GRACE + REAP_TIMEOUT;
        let mut busy = true;
        while !self.running.is_empty() || !self.launcher.is_idle() {
            if self.clock.now() >= give_up || !self.wait_for_work(polled, busy, give_up) {
                // The snapshot has kept the events of unfinished launches, so their scripts would run twice.
                self.launcher.kill_unlaunched_scripts();
                self.finish_launches();
                return log::error!(target: "agent", "Scripts could not be ended; leaving them behind");
            }
            self.finish_launches();
            busy = self.poll_executions();
        }
    }
}
