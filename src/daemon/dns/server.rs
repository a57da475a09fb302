//! Replies to DNS queries through a [`Responder`], and keeps the responder up to date with membership changes.

use crate::agent::Handle;
use crate::dns::{Responder, Transport, ZoneConfig};
use crate::membership::ChangeFlag;
use fastrand::Rng;

pub(super) struct Server {
    responder: Responder,
    handle: Handle,
    has_changes: ChangeFlag,
    rng: Rng,
    /// Buffer that is reused for each reply.
    buffer: Vec<u8>,
}

impl Server {
    pub(super) fn new(zone: ZoneConfig, handle: Handle, rng: Rng) -> Server {
        let has_changes = handle.start_recording_changes();
        Server { responder: Responder::new(zone), handle, has_changes, rng, buffer: Vec::new() }
    }

    /// Returns the reply to a DNS message, or `None` if the message is ignored.
    pub(super) fn reply_to(&mut self, message: &[u8], transport: Transport) -> Option<&[u8]> {
        if self.has_changes.is_raised() {
            let changes = self.handle.take_member_changes();
            self.responder.apply_changes(changes);
        }
        let elections = || self.handle.elections().lock().statuses(self.handle.clock().now());
        self.responder.handle_query(message, transport, &elections, &mut self.rng, &mut self.buffer)
    }
}
