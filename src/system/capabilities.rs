//! Capabilities of the agent's service under systemd.

use super::privileges::{Capability, describe_what_root_lacks, explain_file_error, is_root};
use super::restart_check::check_restart;
use super::service::{self, DROP_IN_FOLDER};
use crate::model::{Context, Problem, problem};
use std::fs;

const DROP_IN: &str = "# Lets the agent add and announce floating addresses. To undo this, delete the file.
[Service]
AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW
";
const BOUNDING_SET: &str = "CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW\n";

/// Gives the service the capabilities for floating addresses, and restarts it if it is running. Returns the path of the
/// file that grants them. `warn` receives lines with warnings about the configuration.
pub(crate) fn allow_addresses(warn: impl FnMut(String)) -> Result<String, Problem> {
    if !service::is_installed() {
        let finding = describe_what_root_lacks(&[Capability::NET_ADMIN, Capability::NET_RAW]);
        return Err(problem!(
            "This host has no systemd service 'serf'. {}",
            finding.as_deref().unwrap_or(
                "The agent needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW, which root normally has."
            )
        ));
    }
    // Reload the unit files first, so that `check_restart` validates the same unit that the restart below will use.
    if is_root() {
        service::systemctl(&["daemon-reload"]).context("Error")?;
    }
    let warnings = check_restart().map_err(|why| {
        problem!(
            "{why}\nThe agent would not start again, so nothing has been changed. Correct that, and repeat this \
             command. If you have corrected it in the unit, first run 'systemctl restart serf'."
        )
    })?;
    warnings.into_iter().for_each(warn);
    let path = format!("{DROP_IN_FOLDER}/addresses.conf");
    // `CapabilityBoundingSet=` in a drop-in extends a restricted set, but restricts an unrestricted one. So check
    // whether the service's set is unrestricted, and omit the line in that case. `cap_mac_override` serves as the test,
    // because nobody would grant it explicitly.
    let is_unlimited = service::systemctl(&["show", "--property=CapabilityBoundingSet", "serf.service"])
        .context("Error")?
        .split([' ', '='])
        .filter(|name| ["cap_net_admin", "cap_net_raw", "cap_mac_override"].contains(&name.trim()))
        .count()
        == 3;
    fs::create_dir_all(DROP_IN_FOLDER)
        .and_then(|()| fs::write(&path, [DROP_IN, if is_unlimited { "" } else { BOUNDING_SET }].concat()))
        .map_err(|why| problem!("Error writing {path}: {}", explain_file_error(why)))?;
    service::systemctl(&["daemon-reload"])
        .and_then(|_| service::systemctl(&["try-restart", "serf.service"]))
        .context("Error")?;
    Ok(path)
}
