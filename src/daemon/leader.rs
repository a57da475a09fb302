//! Withdraws this member from its elections before the agent stops.
//!
//! Elections involve three threads: `serf-probe` counts the votes, `serf-handlers` runs the scripts, and the main
//! thread publishes this member's role as a tag. The main thread may block on disk I/O, so the other two never wait for
//! it.

use super::main_loop::Daemon;
use super::messages::ToMain;
use std::time::Duration;

/// Extra time to wait for an election's `stop` script after the script's own timeout.
const STOP_SCRIPT_MARGIN: Duration = Duration::from_secs(3);

impl Daemon {
    /// Withdraws from all elections before this agent leaves or stops, and cancels the jobs that have not started yet.
    /// Waits for the `stop` scripts to finish, so that a new leader does not start the service while it is still
    /// running here.
    pub(super) fn withdraw_from_elections(&mut self) {
        let status = self.services.executor.sender.status().clone();
        let have_ended = || status.results().is_some_and(|results| !results.has_elections);
        let clock = self.handle.clock();
        let timeout = self.election_timeout;
        let give_up = clock.now() + timeout + STOP_SCRIPT_MARGIN;
        if !std::mem::replace(&mut self.is_stopping, true) && !timeout.is_zero() {
            self.notifier.extend_stop_timeout(timeout + STOP_SCRIPT_MARGIN);
        }
        self.configure_scripts();
        let mut postponed = Vec::new();
        while !have_ended() && clock.now() < give_up {
            postponed.extend(self.signals.wait(clock.time_until(give_up)).into_iter().map(ToMain::Signal));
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
}
