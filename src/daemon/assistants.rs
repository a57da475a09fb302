//! Processes of this program that the agent starts, because their work has to outlive it.

use super::executor::{KEEPER_FLAG, run_keeper};
use super::floating::{SWEEPER_FLAG, run_sweeper};
use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the assistant that the first argument names. Returns `None` if the arguments are those of a command.
pub(crate) fn run_assistant(arguments: &[OsString]) -> Option<ExitCode> {
    let (flag, rest) = arguments.split_first()?;
    match flag.to_str()? {
        KEEPER_FLAG => Some(run_keeper(rest)),
        SWEEPER_FLAG => Some(run_sweeper().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)),
        _ => None,
    }
}
