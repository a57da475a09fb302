//! `serf-ctl`: all commands except `agent`, `as-root` and `init`, for hosts that only control agents on other hosts.

use serf::{SERF_CTL, run_program};
use std::process::ExitCode;

fn main() -> ExitCode {
    run_program(SERF_CTL)
}
