//! Shows long pages of `help` in the user's pager, with the same variables and defaults as git.

use super::console::{Console, Failure};
use super::format::OutputReader;
use crate::system::shell::shell_command;
use rustix::termios::tcgetwinsize;
use signal_hook::consts::SIGINT;
use std::env;
use std::io::{self, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;

/// Exit statuses of a shell that cannot run or cannot find a command.
const NOT_STARTED: [Option<i32>; 2] = [Some(126), Some(127)];

/// Shows the page in a pager if standard output is a terminal that is too small for it. Prints the page otherwise, and
/// if there is no pager.
pub(super) fn print_page(page: &str, console: &mut Console<'_>) -> Result<(), Failure> {
    let fits = || tcgetwinsize(io::stdout()).is_ok_and(|size| page.lines().count() < size.ws_row.into());
    let needs_pager = console.reader == OutputReader::Person && !fits();
    if needs_pager && run_pager(page).is_some_and(|status| !NOT_STARTED.contains(&status.code())) {
        return Ok(());
    }
    console.print_line(page)
}

/// Passes the page to the pager, and waits for its exit. Returns `None` if `PAGER` is empty or no process starts.
fn run_pager(page: &str) -> Option<ExitStatus> {
    let mut command = match env::var_os("PAGER") {
        Some(pager) if pager.is_empty() => return None,
        Some(pager) => shell_command(&pager.into_encoded_bytes().into()),
        // A shell would print an error on hosts without `less`.
        None => Command::new("less"),
    };
    command.env("LESS", env::var_os("LESS").unwrap_or("FRX".into())).stdin(Stdio::piped());
    // `less` survives Ctrl-C. If this process did not, the user's shell and the pager would share the keyboard.
    signal_hook::flag::register(SIGINT, Arc::default()).ok()?;
    let mut pager = command.spawn().ok()?;
    // The write fails if the reader quits early, which is no error.
    let _ = writeln!(pager.stdin.take()?, "{page}");
    pager.wait().ok()
}
