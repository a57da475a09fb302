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

/// Shows the page in a pager if standard output is a terminal and the page does not fit on the screen. In all other
/// cases, or if the pager is missing or fails, prints the page directly.
pub(super) fn print_page(page: &str, console: &mut Console<'_>) -> Result<(), Failure> {
    let fits = || tcgetwinsize(io::stdout()).is_ok_and(|size| page.lines().count() < size.ws_row.into());
    let needs_pager = console.reader == OutputReader::Person && !fits();
    if needs_pager && run_pager(page).is_some() {
        return Ok(());
    }
    console.print_line(page)
}

/// Pipes the page to the pager, and waits for the pager to exit. Returns `None` if the user may not have seen the page,
/// because `PAGER` is empty, or the pager could not start or failed.
fn run_pager(page: &str) -> Option<()> {
    let mut command = match env::var_os("PAGER") {
        Some(pager) if pager.is_empty() => return None,
        Some(pager) => shell_command(&pager.into_encoded_bytes().into()),
        // Run `less` directly. Going through a shell would print an error on hosts where `less` is not installed.
        None => Command::new("less"),
    };
    command.env("LESS", env::var_os("LESS").unwrap_or("FRX".into())).stdin(Stdio::piped());
    // Catch SIGINT, because `less` keeps running after Ctrl-C. If this process exited, the shell and the pager would
    // both read from the terminal.
    let is_interrupted = Arc::default();
    signal_hook::flag::register(SIGINT, Arc::clone(&is_interrupted)).ok()?;
    let mut pager = command.spawn().ok()?;
    // Ignore write errors, which occur if the user quits the pager early.
    let _ = writeln!(pager.stdin.take()?, "{page}");
    // Treat Ctrl-C as success, because some pagers exit with an error status when the user quits that way.
    (pager.wait().ok()?.success() || is_interrupted.load(Ordering::Relaxed)).then_some(())
}
