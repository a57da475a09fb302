//! Signal handling in the calling process of `serf as-root`. On a signal, the caller asks the root process to terminate
//! the program, and waits until the program has ended.
//!
//! Exiting earlier would cause two problems. The agent would consider the calling script finished, and could start the
//! next script while the program is still running. Also, the program's input would be closed, so the program would
//! mistake truncated input for complete input.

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
    /// Connection to the root process that runs the program. On a signal, the write half is shut down, which tells that
    /// process to terminate the program.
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

    /// Registers the connection to the root process, so that a later signal terminates the program. Fails if a signal
    /// has already arrived.
    pub(super) fn forward_to(&self, socket: &UnixStream) -> io::Result<()> {
        *self.socket.lock() = Some(socket.try_clone()?);
        if self.have_arrived() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    /// Returns whether a signal has arrived.
    ///
    /// The result is up to date only on the thread that receives signals, because the kernel runs the signal handler
    /// before that thread continues. Threads that have called [`block_signals_in_thread`] may see the signal late.
    pub(super) fn have_arrived(&self) -> bool {
        self.arrived.load(Ordering::SeqCst) != 0
    }

    /// If a signal has arrived, kills this process with the same signal. A calling shell then sees the signal and
    /// aborts its loop, which it would not do after a normal exit.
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
