//! Signal handling of the caller: a signal terminates the program first, and the caller exits only after the program
//! has ended.
//!
//! The agent treats the exit of the caller as the end of the script, and may then start another script that must not
//! overlap with the program. An early exit would also close the program's input, which would look like the regular end
//! of the input.

use super::supervision::STOP_SIGNALS;
use crate::cli::interrupt::call_on_signal;
use crate::model::Lock;
use crate::system::children::is_ignored;
use crate::system::shell::{REAP_TIMEOUT, TERM_GRACE};
use nix::sys::signal::SigSet;
use signal_hook::low_level::emulate_default_handler;
use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Clone, Default)]
pub(super) struct StopSignals {
    /// Connection to the runner, which is asked to end the program.
    socket: Arc<Lock<Option<UnixStream>>>,
    /// Number of the signal that has arrived, or 0.
    arrived: Arc<AtomicUsize>,
}

impl StopSignals {
    pub(super) fn catch() -> io::Result<StopSignals> {
        let signals = StopSignals::default();
        let numbers: Vec<_> = STOP_SIGNALS.into_iter().filter(|signal| !is_ignored(*signal)).collect();
        for number in &numbers {
            signal_hook::flag::register_usize(*number, Arc::clone(&signals.arrived), *number as usize)?;
        }
        let socket = Arc::clone(&signals.socket);
        call_on_signal(&numbers, move |signal| {
            if let Some(socket) = &*socket.lock() {
                let _ = socket.shutdown(Shutdown::Write);
            }
            // Normally the main thread exits during this sleep. If its output or the runner is blocked, exit with the
            // signal instead.
            std::thread::sleep(TERM_GRACE + REAP_TIMEOUT);
            let _ = emulate_default_handler(signal);
        })?;
        Ok(signals)
    }

    /// Forwards the signals from now on. Fails if one has already arrived.
    pub(super) fn forward_to(&self, socket: &UnixStream) -> io::Result<()> {
        *self.socket.lock() = Some(socket.try_clone()?);
        if self.have_arrived() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    /// Returns whether a signal has arrived. The result is up to date only on the one thread that has not called
    /// [`block_signals_in_thread`], because the kernel runs a pending handler on that thread before its next system call returns.
    pub(super) fn have_arrived(&self) -> bool {
        self.arrived.load(Ordering::SeqCst) != 0
    }

    /// Ends this process by the signal that has arrived, if any, so that a loop in the shell ends as well.
    pub(super) fn die_if_arrived(&self) {
        if self.have_arrived() {
            let _ = emulate_default_handler(self.arrived.load(Ordering::SeqCst) as i32);
        }
    }
}

/// Blocks all signals in the calling thread, so that other threads receive them.
pub(super) fn block_signals_in_thread() {
    let _ = SigSet::all().thread_block();
}
