//! The agent's service, for the commands that set it up.

use super::accounts::Accounts;
use super::shell::SHELL;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// User that the packages create for the service.
pub(crate) const USER: &str = "serf";
pub(crate) const CONFIG_FOLDER: &str = "/etc/serf";
/// Service manager besides systemd.
struct OtherManager {
    /// Path that exists if this manager has the service.
    marker: &'static str,
    restart: &'static str,
    stop: &'static str,
}

const OTHER_MANAGERS: [OtherManager; 3] = [
    OtherManager {
        marker: "/etc/sv/serf/supervise",
        restart: "sv -w 30 restart /etc/sv/serf",
        stop: "sv -w 30 stop /etc/sv/serf",
    },
    OtherManager {
        marker: "/etc/s6/serf/supervise",
        restart: "s6-svc -ru /etc/s6/serf",
        stop: "s6-svc -wD -T 30000 -d /etc/s6/serf",
    },
    OtherManager {
        marker: "/etc/init.d/serf",
        restart: "/etc/init.d/serf restart",
        stop: "/etc/init.d/serf stop",
    },
];
/// Folder for files that change the settings of the service under systemd.
pub(crate) const DROP_IN_FOLDER: &str = "/etc/systemd/system/serf.service.d";

/// Returns whether this host runs systemd, and has the agent's service.
pub(crate) fn is_installed() -> bool {
    Path::new("/run/systemd/system").exists() && systemctl(&["cat", "serf.service"]).is_ok()
}

/// Returns the folder for files that the agent changes, and that have to survive a reboot.
pub(crate) fn state_folder() -> &'static Path {
    // OpenWrt keeps `/var` in memory.
    Path::new(if Path::new("/etc/openwrt_release").exists() { CONFIG_FOLDER } else { "/var/lib/serf" })
}

/// Restarts the service, or starts it if it is stopped. Returns `None` if there is none.
pub(crate) fn restart() -> Option<io::Result<()>> {
    control("restart", |manager| manager.restart)
}

/// Stops the service. Returns `None` if there is none.
pub(crate) fn stop() -> Option<io::Result<()>> {
    control("stop", |manager| manager.stop)
}

fn control(systemctl_verb: &str, other_command: fn(&OtherManager) -> &str) -> Option<io::Result<()>> {
    if is_installed() {
        return Some(systemctl(&[systemctl_verb, "serf.service"]).map(drop));
    }
    let command = other_command(OTHER_MANAGERS.iter().find(|manager| Path::new(manager.marker).exists())?);
    // An init script may pass its output on to the agent, so nothing must wait for the end of that output.
    let status = Command::new(SHELL).args(["-c", command]).stdin(Stdio::null()).status();
    let failure = || io::Error::other(format!("'{command}' has failed"));
    Some(status.and_then(|status| status.success().then_some(()).ok_or_else(failure)))
}

/// Returns a warning for each of these files that the service could not read. Only root can find out.
pub(crate) fn unreadable_file_warnings(files: &[PathBuf]) -> Vec<String> {
    if !rustix::process::geteuid().is_root() {
        return Vec::new();
    }
    let user =
        systemctl(&["show", "--value", "--property=User", "serf.service"]).ok().filter(|_| is_installed());
    // The other service managers give the state folder to the user that runs the agent.
    let accounts = Accounts::read();
    let owner = state_folder().metadata().ok().map(|folder| folder.uid()).filter(|uid| *uid != 0);
    let user = user.or(owner.map(|uid| accounts.user_name(uid)));
    let user = user.as_deref().map_or(USER, str::trim);
    let Some((uid, gid)) = accounts.ids(user) else { return Vec::new() };
    // A process of that user also takes the folders and access control lists into account.
    let is_unreadable = |file: &&PathBuf| {
        let test = Command::new(SHELL).args(["-c", "test -r \"$0\""]).arg(file).uid(uid).gid(gid).status();
        file.exists() && test.is_ok_and(|status| !status.success())
    };
    let warn = |file: &PathBuf| format!("the service runs as '{user}', who cannot read '{}'", file.display());
    files.iter().filter(is_unreadable).map(warn).collect()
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
