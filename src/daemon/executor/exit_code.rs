//! Finds the likely cause of a failed script, because the shell and the programs only report "not found" or "permission
//! denied".

use crate::system::privileges::is_root;
use crate::tasks::{EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND};
use std::process::ExitStatus;

/// Errors that the C library, `sudo` and `systemctl` print if the user or the sandbox of the service forbids something.
const DENIALS: [&str; 6] = [
    "Permission denied",
    "Operation not permitted",
    "Read-only file system",
    "no new privileges",
    "Access denied",
    "Interactive authentication required",
];

/// Returns whether the output of a script shows that the script lacks a permission.
pub(super) fn shows_denial(output: &[u8]) -> bool {
    let output = String::from_utf8_lossy(output);
    DENIALS.iter().any(|denial| output.contains(denial))
}

/// Returns a hint at the likely causes of a failure, or an empty text. This function looks at no file, because its
/// thread has to be able to run the `stop` script of an election while a disk hangs.
pub(super) fn choose_hint(status: ExitStatus, output: &[u8]) -> &'static str {
    match status.code() {
        Some(0) => "",
        Some(EXIT_NOT_EXECUTABLE) if shows_denial(output) => "the agent may not run a file; try chmod +x",
        Some(EXIT_NOT_FOUND) => {
            "a command or its interpreter may be missing, or its lines may end with CR LF"
        }
        _ if !is_root() && shows_denial(output) => {
            "the user or the sandbox of the agent may forbid this; see 'serf help root'"
        }
        _ => "",
    }
}
