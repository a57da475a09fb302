//! The environment of the processes that the agent starts: event handlers, checks, `-run` commands and their child
//! processes. Each process starts with an empty signal mask, default signal dispositions and only the three standard
//! streams open, regardless of the environment in which the agent was started.
//!
//! A child process inherits blocked signals, ignored signals, and each open file without the close-on-exec flag. It
//! does not inherit signal handlers: `exec` resets handled signals to their defaults. To survive a signal, this program
//! therefore installs a handler that does nothing, instead of blocking or ignoring the signal. If a script inherited a
//! blocked SIGPIPE, for example, `yes | head` would never end.

use nix::sys::signal::SigSet;
use signal_hook::consts::FORBIDDEN;
use std::ffi::c_int;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Highest signal number on Linux, except on MIPS, which has real-time signals up to 127.
const MAX_SIGNAL: c_int = 64;
/// Lowest file descriptor that is not a standard stream.
const FIRST_OTHER_FILE: c_int = 3;

/// Environment variables through which the agent reports its state to a service manager. Scripts must not inherit them.
/// For example, a container tool started by a script would use `NOTIFY_SOCKET`, and systemd would mistake its reports
/// for the agent's.
pub(crate) const SERVICE_MANAGER_VARIABLES: [&str; 5] =
    ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "SERF_READY_FD", "SERF_RELOAD_FILE"];

/// Ensures that child processes start with default signal handling and inherit only the standard streams, whichever
/// thread starts them. Also installs a no-op handler for the signals that must not terminate this process: those for
/// which `survives` returns true, and those that were ignored at startup.
///
/// Must run before other threads start, because a thread inherits the signal mask of the thread that starts it.
pub(crate) fn reset_inherited_files_and_signals(survives: impl Fn(c_int) -> bool) {
    // Do not pass inherited files on to scripts. If such a file holds a lock and a script starts a daemon, the daemon
    // would keep the lock after this process has ended.
    close_fds::set_fds_cloexec(FIRST_OTHER_FILE, &[]);
    let ignored = ignored_signals(&fs::read_to_string("/proc/self/status").unwrap_or_default());
    let received = Arc::new(AtomicBool::new(false));
    for signal in (1..=MAX_SIGNAL).filter(|signal| !FORBIDDEN.contains(signal)) {
        if survives(signal) || ignored >> (signal - 1) & 1 == 1 {
            // Registering a handler fails for signals that the C library reserves. The error is harmless, because these
            // signals do not end the process.
            let _ = signal_hook::flag::register(signal, received.clone());
        }
    }
    // Unblocking fails only if an argument is invalid.
    let _ = SigSet::all().thread_unblock();
}

/// Returns whether this process ignores a signal.
pub(crate) fn is_ignored(signal: c_int) -> bool {
    ignored_signals(&fs::read_to_string("/proc/self/status").unwrap_or_default()) >> (signal - 1) & 1 == 1
}

/// Parses the text of `/proc/self/status`, and returns the ignored signals as a bit mask. The lowest bit is signal 1.
fn ignored_signals(status: &str) -> u64 {
    let digits = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap_or_default().trim();
    // On MIPS, the kernel reports 128 signals. Only the lowest 64 are kept.
    u128::from_str_radix(digits, 16).unwrap_or_default() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_status_file() {
        assert_eq!(
            ignored_signals("SigBlk:\t0000000000000001\nSigIgn:\t0000000000001000\nSigCgt:\t0"),
            1 << 12
        );
        assert_eq!(ignored_signals("SigIgn:\t00000000000000000000000000000003\n"), 3);
        assert_eq!(ignored_signals(""), 0);
    }
}
