//! Guesses the cause of a script failure from its exit status and output. The errors of shells and programs, such as
//! "not found" or "permission denied", rarely tell the operator what to fix.

use crate::system::privileges::is_root;
use crate::tasks::{EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND, Lack};
use std::process::ExitStatus;

/// Error messages that the C library, `sudo` and `systemctl` print when the service's user account or sandbox does not
/// permit an operation.
const DENIALS: [&str; 6] = [
    "Permission denied",
    "Operation not permitted",
    "Read-only file system",
    "no new privileges",
    "Access denied",
    "Interactive authentication required",
];

/// Error messages that shells and dynamic loaders print when the host has run out of file descriptors, processes or
/// memory. The glibc loader prints `ENFILE` and `EMFILE` only as the numbers 23 and 24.
const SHORTAGES: [&str; 8] = [
    "Too many open files",
    "No file descriptors available",
    "shared object file: Error 23",
    "shared object file: Error 24",
    "Resource temporarily unavailable",
    "Cannot allocate memory",
    "Out of memory",
    "failed to map segment",
];

/// Returns whether the output of a failed script points to missing permissions or to exhausted resources. Returns
/// `None` if it shows neither.
pub(super) fn find_lack(output: &[u8]) -> Option<Lack> {
    let output = String::from_utf8_lossy(output);
    let shows = |errors: &[&str]| errors.iter().any(|error| output.contains(error));
    if shows(&DENIALS) { Some(Lack::Permission) } else { shows(&SHORTAGES).then_some(Lack::Resources) }
}

/// Returns a hint about the likely cause of a failure, or an empty string. Do not access files here. A hanging disk
/// would block `serf-handlers`, and the `stop` script of an election could then not be run.
pub(super) fn choose_hint(status: ExitStatus, output: &[u8]) -> &'static str {
    if status.success() {
        return "";
    }
    match (status.code(), find_lack(output)) {
        (Some(EXIT_NOT_EXECUTABLE), Some(Lack::Permission)) => "the agent may not run a file; try chmod +x",
        (Some(EXIT_NOT_FOUND), None | Some(Lack::Permission)) => {
            "a command or its interpreter may be missing, or its lines may end with CR LF"
        }
        (_, Some(Lack::Permission)) if !is_root() => {
            "the user or the sandbox of the agent may forbid this; see 'serf help root'"
        }
        _ => "",
    }
}
