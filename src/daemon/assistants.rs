//! Helper processes that run this same program. The agent starts them for work that has to continue after it has
//! exited.

use super::executor::{KEEPER_FLAG, KILLER_FLAG, run_keeper, run_killer};
use super::floating::{SWEEPER_FLAG, run_sweeper};
use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the helper process that the first argument selects. Returns `None` if the arguments are those of an ordinary
/// command.
pub(crate) fn run_assistant(arguments: &[OsString]) -> Option<ExitCode> {
    let (flag, rest) = arguments.split_first()?;
    match flag.to_str()? {
        KEEPER_FLAG => Some(run_keeper(rest)),
        KILLER_FLAG => Some(run_killer()),
        SWEEPER_FLAG => Some(run_sweeper().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)),
        _ => None,
    }
}
