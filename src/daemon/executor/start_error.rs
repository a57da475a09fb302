//! Classifies the errors that prevent a script from starting as temporary or permanent.

use crate::system::shell::explain_shell_error;
use crate::tasks::{StartError, StartErrorKind};
use rustix::io::Errno;
use std::io;

/// Returns the error for a failure to create the pipes of a script, or to register them.
pub(super) fn setup_error(error: io::Error) -> StartError {
    StartError { kind: classify_error(&error), message: error.to_string() }
}

/// Returns the error for a failure to create the process of a script.
pub(super) fn spawn_error(error: io::Error) -> StartError {
    StartError { kind: classify_error(&error), message: explain_shell_error(error).to_string() }
}

/// Returns the error for a failure to start the thread that launches scripts.
pub(super) fn thread_error(error: io::Error) -> StartError {
    StartError { kind: StartErrorKind::Temporary, message: error.to_string() }
}

fn classify_error(error: &io::Error) -> StartErrorKind {
    match Errno::from_io_error(error) {
        // `AGAIN` stands for the limit on processes, and `NOSPC` for the limit on descriptors that a user may poll.
        Some(Errno::MFILE | Errno::NFILE | Errno::AGAIN | Errno::NOMEM | Errno::NOBUFS | Errno::NOSPC) => {
            StartErrorKind::Temporary
        }
        _ => StartErrorKind::Permanent,
    }
}
