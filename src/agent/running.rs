//! The threads of a running member, and the order in which they stop.

use super::shared_state::SharedState;
use crate::system::thread::Thread;
use fastrand::Rng;
use std::sync::Arc;

/// Threads of a running member. Stopping waits only a limited time for each thread.
pub(crate) struct RunningMember {
    pub(super) shared: Arc<SharedState>,
    pub(super) rng: Rng,
    /// `serf-lifecycle`, which also stops `serf-mdns`.
    pub(super) lifecycle: Thread,
    pub(super) probe: Thread,
    pub(super) sync: Thread,
    pub(super) gossip: Thread,
    pub(super) events: Thread,
    pub(super) snapshot: Option<Thread>,
}

impl RunningMember {
    /// Delivers the remaining events, including those that are being coalesced. The member delivers no further events,
    /// but still responds to pings, so that it is not declared failed while the daemon waits for its scripts.
    pub(crate) fn stop_event_delivery(&mut self) {
        self.shared.is_stopping.raise();
        self.lifecycle.stop();
        self.events.stop();
    }

    pub(crate) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Sends a final alive message before this member stops without leaving. The agent may be downgraded to HashiCorp's
    /// Serf, which cannot read the native wire format. The message therefore tells other members to switch back to
    /// HashiCorp's format for this address.
    pub(crate) fn announce_shutdown(&mut self) {
        let rng = &mut self.rng;
        self.shared.change_members(|members, now, effects| members.announce_shutdown(now, rng, effects));
    }

    /// Announces that this member will rejoin after the leave that follows.
    #[cfg(feature = "programs")]
    pub(crate) fn announce_return(&mut self) {
        let rng = &mut self.rng;
        self.shared.change_members(|members, now, effects| members.announce_return(now, rng, effects));
    }

    /// Stops all threads but `serf-snapshot`, and frees the ports. The network threads stop before `serf-events`, so that
    /// no received message is lost.
    pub(crate) fn stop_protocols(&mut self) {
        self.shared.is_stopping.raise();
        self.lifecycle.stop();
        self.probe.stop();
        self.sync.stop();
        self.gossip.stop();
        self.stop_event_delivery();
        self.shared.sender.replace_socket(None);
    }

    /// Stops all threads, and frees the ports and the snapshot. The snapshot is written last, so that it has all events.
    pub(crate) fn stop(mut self) {
        self.stop_protocols();
        if self.snapshot.as_mut().is_some_and(|snapshot| !snapshot.stop()) {
            log::error!(target: "serf", "The disk of the snapshot does not respond: its last lines may be missing");
        }
    }
}
