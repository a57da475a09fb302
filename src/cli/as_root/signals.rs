//! Forwards the signals that the caller receives, so that they end the program and not the caller.
//!
//! The agent takes the exit of the caller for the end of the script, and may then start another script that must not
//! overlap with the program. The exit would also close the input of the program, which would look like its regular end.

use super::supervision::STOP_SIGNALS;
use crate::cli::interrupt::call_on_signal;
use crate::system::children::is_ignored;
use crate::system::shell::{REAP_TIMEOUT, TERM_GRACE};
use nix::sys::signal::SigSet;
use signal_hook::low_level::emulate_default_handler;
use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Clone, Default)]
pub(super) struct StopSignals {
    /// Connection to the runner, which is asked to end the program.
    socket: Arc<Mutex<Option<UnixStream>>>,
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
            if let Some(socket) = &*socket.lock().unwrap_or_else(PoisonError::into_inner) {
                let _ = socket.shutdown(Shutdown::Write);
            }
            // The main thread exits meanwhile, unless its output or the runner is blocked.
            std::thread::sleep(TERM_GRACE + REAP_TIMEOUT);
            let _ = emulate_default_handler(signal);
        })?;
        Ok(signals)
    }

    /// Forwards the signals from now on. Fails if one has already arrived.
    pub(super) fn forward_to(&self, socket: &UnixStream) -> io::Result<()> {
        *self.socket.lock().unwrap_or_else(PoisonError::into_inner) = Some(socket.try_clone()?);
        if self.have_arrived() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    /// Returns whether a signal has arrived. That is exact only on the one thread that has not called [`leave_signals`]:
    /// the kernel runs the handler of a pending signal there before the next system call returns.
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

/// Leaves all signals to other threads.
pub(super) fn leave_signals() {
    let _ = SigSet::all().thread_block();
}
