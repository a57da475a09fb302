//! The agent's service, for the commands that set it up.

use super::accounts::Accounts;
use super::shell::SHELL;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// User that the packages create for the service.
pub(crate) const USER: &str = "serf";
/// User of Debian's own package, whom the init script prefers.
const DEBIAN_USER: &str = "_serf";
pub(crate) const CONFIG_FOLDER: &str = "/etc/serf";
/// Folder in which the service runs, except on OpenWrt.
pub(crate) const WORKING_FOLDER: &str = "/var/lib/serf";

/// Shell commands of a service manager besides systemd.
struct OtherManager {
    /// Path that exists if this manager has the service.
    marker: &'static str,
    restart: &'static str,
    stop: &'static str,
}

const OTHER_MANAGERS: [OtherManager; 3] = [
    OtherManager {
        marker: RUNIT_MARKER,
        restart: "sv -w 30 restart /etc/sv/serf",
        stop: "sv -w 30 stop /etc/sv/serf",
    },
    OtherManager {
        marker: S6_MARKER,
        restart: "s6-svc -ru /etc/s6/serf",
        stop: "s6-svc -wD -T 30000 -d /etc/s6/serf",
    },
    OtherManager {
        marker: "/etc/init.d/serf",
        restart: "/etc/init.d/serf restart",
        stop: "/etc/init.d/serf stop",
    },
];
const RUNIT_MARKER: &str = "/etc/sv/serf/supervise";
const S6_MARKER: &str = "/etc/s6/serf/supervise";

/// Shell commands that decide whether the service starts when the host boots.
#[derive(Clone, Copy)]
pub(crate) struct BootSwitch {
    disable: &'static str,
    pub(crate) enable: &'static str,
}

impl BootSwitch {
    /// Returns the commands for the manager of the service.
    pub(crate) fn detect() -> BootSwitch {
        let exists = |path| Path::new(path).exists();
        if is_installed() {
            BootSwitch { disable: "systemctl disable --quiet serf.service", enable: "systemctl enable serf" }
        } else if exists(RUNIT_MARKER) {
            BootSwitch { disable: "touch /etc/sv/serf/down", enable: "rm -f /etc/sv/serf/down" }
        } else if exists(S6_MARKER) {
            BootSwitch { disable: "touch /etc/s6/serf/down", enable: "rm -f /etc/s6/serf/down" }
        } else if exists("/etc/rc.common") {
            BootSwitch { disable: "/etc/init.d/serf disable", enable: "/etc/init.d/serf enable" }
        } else if exists("/run/openrc") {
            // `rc-update` fails for each runlevel that lacks the service, so only the result counts.
            let disable =
                "rc-update --all delete serf 2> /dev/null; ! ls /etc/runlevels/*/serf > /dev/null 2>&1";
            BootSwitch { disable, enable: "rc-update add serf" }
        } else {
            // Prefer `disable`, because a package upgrade restores removed links but not disabled ones. `disable` fails
            // if there are no links.
            BootSwitch {
                disable: "update-rc.d serf disable 2> /dev/null || update-rc.d -f serf remove",
                enable: "update-rc.d serf defaults && update-rc.d serf enable",
            }
        }
    }

    /// Keeps the service from starting when the host boots.
    pub(crate) fn disable(self) -> io::Result<()> {
        run_shell_command(self.disable)
    }

    /// Makes the service start when the host boots.
    pub(crate) fn run_enable(self) -> io::Result<()> {
        run_shell_command(self.enable)
    }
}

/// Folder for files that change the settings of the service under systemd.
pub(crate) const DROP_IN_FOLDER: &str = "/etc/systemd/system/serf.service.d";

/// Returns whether this host runs systemd, and has the agent's service.
pub(crate) fn is_installed() -> bool {
    Path::new("/run/systemd/system").exists() && systemctl(&["cat", "serf.service"]).is_ok()
}

/// Returns a setting of the service, if systemd manages it.
pub(crate) fn read_property(name: &str) -> Option<String> {
    let show = || systemctl(&["show", "--value", "--property", name, "serf.service"]).ok();
    is_installed().then(show)?
}

/// Returns the folder for files that the agent changes, and that have to survive a reboot.
pub(crate) fn state_folder() -> &'static Path {
    // OpenWrt keeps `/var` in memory.
    Path::new(if Path::new("/etc/openwrt_release").exists() { CONFIG_FOLDER } else { WORKING_FOLDER })
}

/// Returns whether the service may run as this user: a user of the packages, or the owner of [`WORKING_FOLDER`]. The
/// services of the packages give that folder to their configured user when they start the agent.
pub(super) fn may_run_as(uid: u32) -> bool {
    if Path::new(WORKING_FOLDER).metadata().is_ok_and(|folder| folder.uid() == uid) {
        return true;
    }
    let accounts = Accounts::read();
    [USER, DEBIAN_USER].iter().any(|name| accounts.includes(name, uid) == Some(true))
}

/// Restarts the service, or starts it if it is stopped. Returns `None` if no service is installed.
pub(crate) fn restart() -> Option<io::Result<()>> {
    control("restart", |manager| manager.restart)
}

/// Stops the service. Returns `None` if no service is installed.
pub(crate) fn stop() -> Option<io::Result<()>> {
    control("stop", |manager| manager.stop)
}

fn control(systemctl_verb: &str, other_command: fn(&OtherManager) -> &str) -> Option<io::Result<()>> {
    if is_installed() {
        return Some(systemctl(&[systemctl_verb, "serf.service"]).map(drop));
    }
    Some(run_shell_command(other_command(find_other_manager()?)))
}

/// Returns whether any service manager has the agent's service.
pub(crate) fn exists() -> bool {
    find_other_manager().is_some() || is_installed()
}

fn find_other_manager() -> Option<&'static OtherManager> {
    OTHER_MANAGERS.iter().find(|manager| Path::new(manager.marker).exists())
}

fn run_shell_command(command: &str) -> io::Result<()> {
    // Do not capture the output. The agent may inherit it from an init script, so the pipe might never be closed.
    let status = Command::new(SHELL).args(["-c", command]).stdin(Stdio::null()).status()?;
    status.success().then_some(()).ok_or_else(|| io::Error::other(format!("'{command}' has failed")))
}

/// Runs `systemctl`, and returns its output. The error contains the command and its message.
pub(crate) fn systemctl(arguments: &[&str]) -> io::Result<String> {
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output()?;
    if !output.status.success() {
        let command = arguments.join(" ");
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("'systemctl {command}' has failed: {}", why.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
