//! Controls whether the service starts at boot. `serf init -reset` may disable the service, and the next successful
//! `serf init` enables it again.
//!
//! The reset leaves a marker file when it disables the service. If there is no marker, the administrator has disabled
//! the service on purpose, so it stays disabled.

use super::files::remove_if_present;
use crate::model::{Context, Problem, problem};
use crate::system::service::{self, BootSwitch};
use std::fs::File;
use std::path::PathBuf;

fn marker() -> PathBuf {
    service::state_folder().join("disabled-by-reset")
}

/// Disables the service. Returns a sentence about how to enable it again.
pub(super) fn disable() -> std::io::Result<String> {
    let switch = BootSwitch::detect();
    switch.disable()?;
    // Use `create_new`, which does not follow symbolic links. The agent's user owns the directory, and could have
    // planted a link there.
    let is_marked = File::create_new(marker()).is_ok() || marker().exists();
    let alternative = if is_marked { " 'serf init' also does that." } else { "" };
    Ok(format!("To enable it again, run '{}'.{alternative}", switch.enable))
}

/// Enables the service if a reset has disabled it. Returns whether it has done so.
pub(super) fn enable_after_reset() -> Result<bool, Problem> {
    if !marker().exists() || !service::exists() {
        return Ok(false);
    }
    BootSwitch::detect().run_enable().map_err(|why| {
        problem!(
            "The agent is running, but will not start at the next boot, because {why}. Enable the service yourself, and \
             delete {}.",
            marker().display()
        )
    })?;
    remove_if_present(&marker()).context(format_args!("Error deleting {}", marker().display()))?;
    Ok(true)
}
