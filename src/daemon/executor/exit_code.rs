//! Finds the likely cause of a failed script, because the shell and the programs only report "not found" or "permission
//! denied".

use crate::system::privileges::is_root;
use crate::tasks::{EXIT_NOT_EXECUTABLE, EXIT_NOT_FOUND, Lack};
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

/// Errors that shells and dynamic loaders print if the host has run out of files, processes or memory. The loader of
/// glibc prints only the numbers of the two errors about files.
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

/// Returns what a failed script has lacked, if its output shows that.
pub(super) fn find_lack(output: &[u8]) -> Option<Lack> {
    let output = String::from_utf8_lossy(output);
    let shows = |errors: &[&str]| errors.iter().any(|error| output.contains(error));
    if shows(&DENIALS) { Some(Lack::Permission) } else { shows(&SHORTAGES).then_some(Lack::Resources) }
}

/// Returns a hint at the likely causes of a failure, or an empty text. This function looks at no file, because its
/// thread has to be able to run the `stop` script of an election while a disk hangs.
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
