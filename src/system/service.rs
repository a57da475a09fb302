//! The agent's service under systemd, for the commands that set it up.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

/// Folder for files that change the settings of the service.
pub(crate) const DROP_IN_FOLDER: &str = "/etc/systemd/system/serf.service.d";

/// Returns whether this host runs systemd, and has the agent's service.
pub(crate) fn is_installed() -> bool {
    Path::new("/run/systemd/system").exists() && systemctl(&["cat", "serf.service"]).is_ok()
}

/// Runs `systemctl`, and returns its output. The error contains the command and its message.
pub(crate) fn systemctl(arguments: &[&str]) -> io::Result<String> {
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output()?;
    let why = || {
        format!(
            "'systemctl {}' has failed: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        )
    };
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(io::Error::other(why()))
    }
}
