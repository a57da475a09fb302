//! Asks a separate process whether the service would start again under systemd. That process enters the sandbox of the
//! agent and becomes its user, which a command cannot undo.

use super::privileges::is_root;
use super::service;
use crate::model::Problem;
use std::process::Command;

/// First argument with which `serf` checks whether the service would start (`cli/service_check.rs`).
pub(crate) const CHECK_FLAG: &str = "--check-service";
/// Exit status with which that check refuses: `EX_CONFIG` of sysexits(3).
pub(crate) const REFUSAL_STATUS: u8 = 78;

/// Fails if the service is active under systemd, and its agent would not start again. Otherwise returns lines with
/// warnings. Only root can check.
pub(crate) fn check_restart() -> Result<Vec<String>, Problem> {
    if !is_root() || !service::is_installed() || service::systemctl(&["is-active", "serf.service"]).is_err() {
        return Ok(Vec::new());
    }
    let own_program = std::env::current_exe().unwrap_or_default();
    // `serf-ctl` lacks the code of the agent, so it needs the `serf` beside it.
    for program in [&own_program, &own_program.with_file_name("serf")] {
        let Ok(output) = Command::new(program).arg(CHECK_FLAG).env_remove("SERF_ENCRYPT_KEY").output() else {
            continue;
        };
        let mut lines: Vec<String> =
            String::from_utf8_lossy(&output.stderr).lines().map(String::from).collect();
        if output.status.code() == Some(REFUSAL_STATUS.into()) {
            return Err(lines.pop().unwrap_or_default().into());
        }
        if output.status.success() {
            return Ok(lines);
        }
    }
    Ok(vec![
        "Warning: the configuration has not been checked: that needs the program 'serf' of this release"
            .into(),
    ])
}
