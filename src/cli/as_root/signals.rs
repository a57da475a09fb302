//! Signal handling in the calling process of `serf as-root`. On a signal, the caller has the program terminated, and
//! exits only after the program has ended.
//!
//! The caller must not exit first, for two reasons. The agent would consider the script finished, and could start the
//! next script while the program is still running. And the program's input would be closed, so truncated input would
//! look complete.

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
    /// Connection to the runner process. The signal thread shuts down its write half to have the program terminated.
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
            // Give the main thread time to exit once the program has ended. If that thread is stuck writing output or
            // waiting for the runner, terminate this process with the signal.
            std::thread::sleep(TERM_GRACE + REAP_TIMEOUT);
            let _ = emulate_default_handler(signal);
        })?;
        Ok(signals)
    }

    /// Registers the socket on which a future signal requests termination of the program. Fails if a signal has already
    /// arrived.
    pub(super) fn forward_to(&self, socket: &UnixStream) -> io::Result<()> {
        *self.socket.lock() = Some(socket.try_clone()?);
        if self.have_arrived() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    /// Returns whether a signal has arrived.
    ///
    /// The result is guaranteed to be current only on the thread that receives signals, that is, the one that has not
    /// called [`block_signals_in_thread`]. On that thread, the kernel runs a pending signal handler before a system
    /// call returns.
    pub(super) fn have_arrived(&self) -> bool {
        self.arrived.load(Ordering::SeqCst) != 0
    }

    /// If a signal has arrived, terminates this process with that signal. Unlike a normal exit, this also aborts a
    /// shell loop that runs the command.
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
