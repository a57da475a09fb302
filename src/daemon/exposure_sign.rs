//! Shows the exposure of the agent to `serf as-root`, as the name of an idle thread.
//!
//! RPC cannot do that: root may not know its address or its auth key, and it ends before the last scripts. A name in
//! `/proc` needs no writable folder, can be read while the agent hangs, and cannot outlive the agent.

use crate::config::Exposure;
use crate::system::thread::spawn_named;
use crossbeam_channel::{Sender, bounded};

pub(super) struct ExposureSign {
    exposure: Exposure,
    /// The thread ends when this is dropped. `None` if it could not start.
    thread: Option<Sender<()>>,
}

impl ExposureSign {
    /// Returns when the name is visible. If the thread cannot start, only `serf as-root` is refused.
    pub(super) fn show(exposure: Exposure) -> ExposureSign {
        let (sender, receiver) = bounded(0);
        if let Err(why) = spawn_named(exposure.thread_name(), move || receiver.iter().for_each(drop)) {
            log::warn!(target: "agent", "Scripts cannot use 'serf as-root' until the next reload: {why}");
        }
        // The channel has no buffer, so sending waits until the thread runs.
        ExposureSign { exposure, thread: sender.send(()).ok().map(|()| sender) }
    }

    pub(super) fn update(&mut self, exposure: Exposure) {
        if exposure != self.exposure || self.thread.is_none() {
            *self = ExposureSign::show(exposure);
        }
    }
}
