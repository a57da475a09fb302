//! Signal handling. Signals that the agent acts on reach the main thread through a socket. Other signals are caught, so
//! that they do not end the process.

use crate::system::children;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use signal_hook::consts::*;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Signals for which [`ignore_unused_signals`] keeps the default action: fault signals, job control signals, and
/// signals that do not terminate a process.
const KEPT_AT_DEFAULT: [i32; 14] = [
    SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV, SIGSYS, SIGCONT, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGWINCH, SIGCHLD,
];

/// Signal that other threads raise to wake the main thread. SIGURG is ignored by default, so it is free for this use. A
/// signal is used instead of a mio waker to save two file descriptors, which are scarce on small hosts.
const WAKE_UP: i32 = SIGURG;

/// Prevents signals that the agent does not use from ending it, as in HashiCorp's Serf. Such signals can come from an
/// inherited timer, a resource limit or a user's mistake. Also prepares the environment of child processes.
///
/// Because SIGXFSZ is caught, a write beyond the file size limit returns an error, as it would on a full disk.
pub(crate) fn ignore_unused_signals() {
    let is_handled = |number| Signal::ALL.iter().any(|(_, handled)| *handled == number);
    children::reset_inherited_files_and_signals(|number| {
        !is_handled(number) && !KEPT_AT_DEFAULT.contains(&number)
    });
}

/// Catches and ignores the signals that the agent normally handles. Call this in a helper process that must outlive the
/// agent. For example, a host shutdown sends SIGTERM to all processes, but the helper that supervises a `serf run`
/// script must survive to record the outcome.
pub(crate) fn survive_signals() {
    for (_, signal) in Signal::ALL {
        // Registering fails only for signals that cannot be caught.
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
}

/// Flag that records a SIGHUP (a reload request) received during startup, before [`Signals`] has been set up.
pub(crate) struct EarlyReload(Arc<AtomicBool>);

impl EarlyReload {
    /// Catches SIGHUP and SIGUSR1, so that they do not kill the agent during startup. The termination signals keep
    /// their default action, so that they can still abort a startup that is blocked.
    pub(crate) fn catch() -> EarlyReload {
        let is_requested = Arc::default();
        // Registering fails only for signals that cannot be caught.
        let _ = signal_hook::flag::register(SIGHUP, Arc::clone(&is_requested));
        let _ = signal_hook::flag::register(SIGUSR1, Arc::default());
        EarlyReload(is_requested)
    }

    pub(super) fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A signal that the agent acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Leave gracefully, unless configured otherwise.
    Interrupt,
    /// Stop without leaving, unless configured otherwise.
    Terminate,
    /// Stop without leaving, regardless of the configuration.
    Quit,
    Hangup,
    /// Write the metrics to standard error.
    User1,
}

impl Signal {
    const ALL: [(Signal, i32); 5] = [
        (Signal::Interrupt, SIGINT),
        (Signal::Terminate, SIGTERM),
        (Signal::Quit, SIGQUIT),
        (Signal::Hangup, SIGHUP),
        (Signal::User1, SIGUSR1),
    ];

    /// Returns the signal's name as HashiCorp's Serf prints it.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Signal::Interrupt => "interrupt",
            Signal::Terminate => "terminated",
            Signal::Quit => "quit",
            Signal::Hangup => "hangup",
            Signal::User1 => "user defined signal 1",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Signals(SignalDelivery<UnixStream, SignalOnly>);

impl Signals {
    /// Installs handlers for the signals in [`Signal`] and for [`WAKE_UP`].
    pub(crate) fn register() -> io::Result<Signals> {
        let (read, write) = UnixStream::pair()?;
        read.set_nonblocking(true)?;
        write.set_nonblocking(true)?;
        let numbers = Signal::ALL.map(|(_, number)| number).into_iter().chain([WAKE_UP]);
        SignalDelivery::with_pipe(read, write, SignalOnly, numbers).map(Signals)
    }

    /// Makes the current or the next call of [`Signals::wait`] return. Any thread may call this.
    pub(crate) fn wake() {
        // Raising a valid signal does not fail.
        let _ = signal_hook::low_level::raise(WAKE_UP);
    }

    /// Waits for a signal, a wake-up or the timeout, and returns the signals that have arrived, each once. If `poll`
    /// fails, returns [`Signal::Terminate`], because the agent could no longer react to signals.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> Vec<Signal> {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        match poll(&mut [PollFd::new(self.0.get_read(), PollFlags::IN)], timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => self.take_pending(),
            Err(e) => {
                log::error!(target: "agent", "the main thread cannot wait: {e}");
                vec![Signal::Terminate]
            }
        }
    }

    fn take_pending(&mut self) -> Vec<Signal> {
        let received: Vec<i32> = self.0.pending().collect();
        let if_received = |(signal, number): (Signal, i32)| received.contains(&number).then_some(signal);
        Signal::ALL.into_iter().filter_map(if_received).collect()
    }
}
