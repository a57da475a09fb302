//! Withdraws this member from its elections before the agent stops.
//!
//! Elections involve three threads: `serf-probe` counts the votes, `serf-handlers` runs the scripts, and the main
//! thread publishes this member's role as a tag. The main thread may block on disk I/O, so the other two never wait for
//! it.

use super::main_loop::Daemon;
use super::messages::ToMain;
use std::time::Duration;

/// Extra time that a stopping agent waits, to end a `stop` script that has timed out and to release its votes.
const STOP_SCRIPT_MARGIN: Duration = Duration::from_secs(3);

impl Daemon {
    /// Withdraws from all elections before this agent leaves or stops, and cancels the jobs that have not started yet.
    /// Waits for the `stop` scripts to finish, so that a new leader does not start the service while it is still
    /// running here. Only the first call has an effect.
    pub(super) fn withdraw_from_elections(&mut self) {
        if std::mem::replace(&mut self.is_stopping, true) {
            return;
        }
        let status = self.services.executor.sender.status().clone();
        let have_ended = || status.results().is_some_and(|results| !results.has_elections);
        let clock = self.handle.clock();
        let limits = self.withdrawal_limits;
        let began = clock.now();
        let mut give_up = began + limits.usual + STOP_SCRIPT_MARGIN;
        self.request_time_to_stop();
        self.configure_scripts();
        let mut postponed = Vec::new();
        while !have_ended() && clock.now() < give_up {
            for signal in self.signals.wait(clock.time_until(give_up)) {
                // If `serf leave` has begun the withdrawal, the service manager may have started its timeout only now.
                self.request_time_to_stop();
                postponed.push(ToMain::Signal(signal));
            }
            if status.results().is_some_and(|results| results.has_overdue_script) {
                give_up = began + limits.with_overdue_script + STOP_SCRIPT_MARGIN;
            }
            self.announce_result_tags();
            while let Ok(message) = self.messages.try_recv() {
                match message {
                    // Do not postpone tag changes. The `stop` script that this loop waits for may itself run
                    // `serf tags`, and would then be blocked until it gets the reply.
                    ToMain::ChangeTags(call, call_id) => self.change_tags(call, call_id),
                    message => postponed.push(message),
                }
            }
        }
        if !have_ended() {
            log::error!(target: "agent", "Stopping although the script 'stop' of an election has not run to its end");
        }
        self.announce_result_tags();
        postponed.into_iter().for_each(|message| self.mailbox.force_send(message));
    }

    /// Asks the service manager to wait for the `stop` scripts, if this agent has had an election.
    fn request_time_to_stop(&self) {
        let limit = self.withdrawal_limits.with_overdue_script;
        if !limit.is_zero() {
            self.notifier.extend_stop_timeout(limit + STOP_SCRIPT_MARGIN);
        }
    }
}
