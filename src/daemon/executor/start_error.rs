//! Classifies the errors that prevent a script from starting as temporary or permanent.

use crate::system::shell::explain_shell_error;
use crate::tasks::{StartError, StartErrorKind};
use rustix::io::Errno;
use std::io;

/// Converts an error from creating or registering a script's pipes to a `StartError`.
pub(super) fn setup_error(error: io::Error) -> StartError {
    StartError { kind: classify_error(&error), message: error.to_string() }
}

/// Converts an error from spawning a script's process to a `StartError`.
pub(super) fn spawn_error(error: io::Error) -> StartError {
    StartError { kind: classify_error(&error), message: explain_shell_error(error).to_string() }
}

/// Converts an error from starting the launcher thread to a `StartError`. Such errors are always temporary.
pub(super) fn thread_error(error: io::Error) -> StartError {
    StartError { kind: StartErrorKind::Temporary, message: error.to_string() }
}

fn classify_error(error: &io::Error) -> StartErrorKind {
    match Errno::from_io_error(error) {
        // `AGAIN` means that the process limit is reached, and `NOSPC` that the per-user limit on polled descriptors
        // is.
        Some(Errno::MFILE | Errno::NFILE | Errno::AGAIN | Errno::NOMEM | Errno::NOBUFS | Errno::NOSPC) => {
            StartErrorKind::Temporary
        }
        _ => StartErrorKind::Permanent,
    }
}
