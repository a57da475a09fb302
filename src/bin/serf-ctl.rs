//! `serf-ctl`: all commands except `agent` and `init`, for hosts that only send RPC commands to agents on other hosts.

use serf::{SERF_CTL, run_program};
use std::process::ExitCode;

fn main() -> ExitCode {
    run_program(SERF_CTL)
}
