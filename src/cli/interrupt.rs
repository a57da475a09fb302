//! Signal handling of commands that wait for an agent.

use nix::sys::signal::{SigSet, Signal, raise};
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;
use std::ffi::c_int;
use std::io::Write;

/// Makes SIGINT end the process with the exit status `code`. Before that, `message` is printed to standard error.
pub(super) fn exit_on_interrupt(code: i32, message: Option<&'static str>) -> std::io::Result<()> {
    call_on_signal(&[SIGINT], move |_| {
        if let Some(message) = message {
            eprintln!("{message}");
        }
        std::process::exit(code);
    })
}

/// Makes Ctrl-Z print a warning before it suspends the process. Call this function before starting any other thread.
///
/// SIGTSTP is blocked, and a thread waits for it, prints the warning, and raises it again with its default action. This
/// is safer than a signal handler that raises SIGSTOP. SIGSTOP suspends the process even if there is no shell to resume
/// it, as under `ssh -t`.
pub(super) fn warn_before_suspension(warning: &'static str) -> std::io::Result<()> {
    let signals = SigSet::from(Signal::SIGTSTP);
    signals.thread_block()?;
    let watch = move || -> nix::Result<()> {
        loop {
            let signal = signals.wait()?;
            let _ = writeln!(std::io::stderr(), "\n{warning}");
            raise(signal)?;
            signals.thread_unblock()?;
            signals.thread_block()?;
        }
    };
    std::thread::Builder::new().name("serf-suspend".into()).spawn(watch).map(drop)
}

/// Calls `end` when the process receives one of these signals.
///
/// `end` runs in a separate thread, so that it can end the process even if the main thread is blocked by a slow agent
/// or a full pipe.
pub(super) fn call_on_signal(
    signals: &[c_int],
    end: impl FnOnce(c_int) + Send + 'static,
) -> std::io::Result<()> {
    let mut signals = Signals::new(signals)?;
    let wait = move || {
        // Block all signals in this thread, so that the kernel delivers them to another one. `serf as-root` relies on
        // that: its thread that copies standard input must see a signal first, or it could mistake an interrupted input
        // for a complete one.
        let _ = SigSet::all().thread_block();
        if let Some(signal) = signals.forever().next() {
            end(signal);
        }
    };
    std::thread::Builder::new().name("serf-interrupt".into()).spawn(wait).map(drop)
}
