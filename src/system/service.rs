//! Detects and controls the system service that runs the agent. Used by the setup commands.

use super::accounts::Accounts;
use super::shell::SHELL;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// User that the packages create for the service.
pub(crate) const USER: &str = "serf";
/// User that the official Debian package creates. The init script prefers this user if it exists.
const DEBIAN_USER: &str = "_serf";
pub(crate) const CONFIG_FOLDER: &str = "/etc/serf";
/// Folder in which the service runs, except on OpenWrt.
pub(crate) const WORKING_FOLDER: &str = "/var/lib/serf";

/// Shell commands for a service manager other than systemd.
struct OtherManager {
    /// Path that exists if the service is installed under this manager.
    marker: &'static str,
    restart: &'static str,
    stop: &'static str,
}

/// The commands wait for up to two minutes, because the agent may have to run the `stop` script of an election.
const OTHER_MANAGERS: [OtherManager; 3] = [
    OtherManager {
        marker: RUNIT_MARKER,
        restart: "sv -w 120 restart /etc/sv/serf",
        stop: "sv -w 120 stop /etc/sv/serf",
    },
    OtherManager {
        marker: S6_MARKER,
        restart: "s6-svc -ru /etc/s6/serf",
        stop: "s6-svc -wD -T 120000 -d /etc/s6/serf",
    },
    OtherManager {
        marker: "/etc/init.d/serf",
        restart: "/etc/init.d/serf restart",
        stop: "/etc/init.d/serf stop",
    },
];
const RUNIT_MARKER: &str = "/etc/sv/serf/supervise";
const S6_MARKER: &str = "/etc/s6/serf/supervise";

/// Shell commands that enable or disable starting the service at boot.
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
            // `rc-update` fails for runlevels that do not contain the service, so ignore its exit status and check that
            // no runlevel link remains.
            let disable =
                "rc-update --all delete serf 2> /dev/null; ! ls /etc/runlevels/*/serf > /dev/null 2>&1";
            BootSwitch { disable, enable: "rc-update add serf" }
        } else {
            // Prefer `disable` to `remove`, because a package upgrade restores removed rc links but leaves disabled
            // ones alone. Fall back to `remove`, because `disable` fails if there are no links.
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

/// Returns whether the service might run as `uid`. The candidates are the users that the packages create, and the owner
/// of [`WORKING_FOLDER`]. The owner reveals a custom service user, because the service chowns that folder to its user
/// at startup.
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

/// Returns whether the agent's service is installed under any service manager.
pub(crate) fn exists() -> bool {
    find_other_manager().is_some() || is_installed()
}

fn find_other_manager() -> Option<&'static OtherManager> {
    OTHER_MANAGERS.iter().find(|manager| Path::new(manager.marker).exists())
}

fn run_shell_command(command: &str) -> io::Result<()> {
    // Do not capture the output. An agent started by an init script may inherit the pipe and keep it open, so reading
    // it would never finish.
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
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
