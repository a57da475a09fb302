//! Checks whether the systemd service would start successfully after a restart. The check runs in a child process,
//! because it must enter the agent's sandbox and switch to the agent's user, which cannot be undone.

use super::privileges::is_root;
use super::service;
use crate::model::Problem;
use std::process::Command;

/// Command-line flag that makes `serf` check whether the service would start (see `cli/service_check.rs`).
pub(crate) const CHECK_FLAG: &str = "--check-service";
/// Exit status of the check if the service would fail to start: `EX_CONFIG` from sysexits(3).
pub(crate) const REFUSAL_STATUS: u8 = 78;

/// Returns an error if the systemd service is running but would fail to start after a restart. On success, returns any
/// warnings. The check is skipped unless this process is root.
pub(crate) fn check_restart() -> Result<Vec<String>, Problem> {
    if !is_root() || !service::is_installed() || service::systemctl(&["is-active", "serf.service"]).is_err() {
        return Ok(Vec::new());
    }
    let own_program = std::env::current_exe().unwrap_or_default();
    // `serf-ctl` does not contain the agent's code and cannot run the check, so fall back to the `serf` binary in the
    // same directory.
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
