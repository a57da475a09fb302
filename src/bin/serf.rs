//! `serf`: the agent, and the commands that send RPC requests to a running agent.

use serf::{SERF, run_program};
use std::process::ExitCode;

fn main() -> ExitCode {
    run_program(SERF)
}
