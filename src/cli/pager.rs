//! Shows long pages of `help` in the user's pager, with the same variables and defaults as git.

use super::console::{Console, Failure};
use super::format::OutputReader;
use crate::system::shell::shell_command;
use rustix::termios::tcgetwinsize;
use signal_hook::consts::SIGINT;
use std::env;
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Shows the page in a pager if standard output is a terminal that is too small for it. Prints the page otherwise, and
/// if the pager is missing or fails.
pub(super) fn print_page(page: &str, console: &mut Console<'_>) -> Result<(), Failure> {
    let fits = || tcgetwinsize(io::stdout()).is_ok_and(|size| page.lines().count() < size.ws_row.into());
    let needs_pager = console.reader == OutputReader::Person && !fits();
    if needs_pager && run_pager(page).is_some() {
        return Ok(());
    }
    console.print_line(page)
}

/// Passes the page to the pager, and waits for its exit. Returns `None` if the reader may not have seen the page:
/// `PAGER` is empty, or the pager has not started or has failed.
fn run_pager(page: &str) -> Option<()> {
    let mut command = match env::var_os("PAGER") {
        Some(pager) if pager.is_empty() => return None,
        Some(pager) => shell_command(&pager.into_encoded_bytes().into()),
        // A shell would print an error on hosts without `less`.
        None => Command::new("less"),
    };
    command.env("LESS", env::var_os("LESS").unwrap_or("FRX".into())).stdin(Stdio::piped());
    // `less` survives Ctrl-C. If this process did not, the user's shell and the pager would share the keyboard.
    let is_interrupted = Arc::default();
    signal_hook::flag::register(SIGINT, Arc::clone(&is_interrupted)).ok()?;
    let mut pager = command.spawn().ok()?;
    // The write fails if the reader quits early, which is no error.
    let _ = writeln!(pager.stdin.take()?, "{page}");
    // Some pagers exit with an error when the reader quits with Ctrl-C.
    (pager.wait().ok()?.success() || is_interrupted.load(Ordering::Relaxed)).then_some(())
}
