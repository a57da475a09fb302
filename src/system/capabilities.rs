//! Capabilities of the agent's service under systemd.

use super::privileges::{Capability, describe_what_root_lacks, explain_file_error};
use super::service::{self, DROP_IN_FOLDER};
use crate::model::{Context, Problem, problem};
use std::fs;

const DROP_IN: &str = "# Lets the agent add and announce floating addresses. To undo this, delete the file.
[Service]
AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW
";
const BOUNDING_SET: &str = "CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW\n";

/// Gives the service the capabilities for floating addresses, and restarts it if it is running. Returns the path of the
/// file that grants them.
pub(crate) fn allow_addresses() -> Result<String, Problem> {
    if !service::is_installed() {
        let finding = describe_what_root_lacks(&[Capability::NET_ADMIN, Capability::NET_RAW]);
        return Err(problem!(
            "This host has no systemd service 'serf'. {}",
            finding.as_deref().unwrap_or(
                "The agent needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW, which root normally has."
            )
        ));
    }
    let path = format!("{DROP_IN_FOLDER}/addresses.conf");
    // `CapabilityBoundingSet=` extends a restricted set, but would restrict an unrestricted one. An unrestricted set is
    // recognized by `cap_mac_override`, which nobody would grant on purpose.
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
