//! Checks that the service's user account can access the files and ports in a configuration. Root can access any file
//! and port, so a configuration that works for root may still prevent the service from starting.

use crate::agent::find_snapshot_holder;
use crate::config::{AgentConfig, BesideSnapshot, ConfigSources, StoredFiles};
use crate::model::{Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::links;
use crate::system::privileges::{Capability, ProcessRights, is_root, lowest_unprivileged_port};
use crate::system::service::{self, CONFIG_FOLDER, WORKING_FOLDER, read_property};
use crate::system::shell::SHELL;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Fails if the service's user cannot read a required file or cannot write the snapshot. The error lists the files. The
/// check is skipped unless this process runs as root.
pub(super) fn check_service_access(config: &AgentConfig, sources: &ConfigSources) -> Result<(), Problem> {
    if !is_for_service(sources) || !is_root() || !service::exists() {
        return Ok(());
    }
    let accounts = Accounts::read();
    let Some(user) = ServiceUser::find(config, &accounts) else { return Ok(()) };
    let mut stored = StoredFiles::from_config(config).configured_paths();
    let snapshot = config.snapshot_path.as_ref().map(|path| Path::new(WORKING_FOLDER).join(path));
    if let Some(snapshot) = &snapshot {
        stored.extend([BesideSnapshot::HISTORY, BesideSnapshot::TIMELINE].map(|file| file.path(snapshot)));
    }
    // Reject symbolic links that the agent's user could have planted. The error message below tells the administrator
    // to run `chown` on these files. `chown` follows links, so that user could gain ownership of any file.
    stored.iter().try_for_each(|path| links::resolve(path).map(drop)).map_err(Problem::new)?;
    let mut paths = [&[PathBuf::from(CONFIG_FOLDER)], sources.files(), &stored].concat();
    let name = accounts.user_name(user.uid);
    paths.retain(|path| path.exists() && user.is_refused("-r", path));
    if !paths.is_empty() {
        let names: Vec<String> = paths.iter().map(|path| format!("'{}'", path.display())).collect();
        return Err(problem!(
            "The service runs as '{name}', who cannot read {}, so the agent would not start, or would lose what it has \
             stored. Give that user access with chown or chmod.",
            names.join(", ")
        ));
    }
    // Only the snapshot has to be writable. The agent also works with a read-only keyring file and tags file.
    match snapshot.and_then(|path| user.find_write_obstacle(&path)) {
        Some(path) => Err(problem!(
            "The service runs as '{name}', who cannot write to '{}', so the agent would not start. Give that user \
             access with chown or chmod.",
            path.display()
        )),
        None => Ok(()),
    }
}

/// Returns the lowest port that the service is allowed to bind, or 0 if no restriction can be detected.
/// `running_snapshot` is the snapshot path of the running agent, which is used to find its process.
pub(crate) fn lowest_service_port(config: &AgentConfig, running_snapshot: Option<&Path>) -> u16 {
    let is_granted = || {
        running_snapshot
            .and_then(read_agent_rights)
            .is_some_and(|rights| rights.has(&Capability::NET_BIND_SERVICE))
            || read_property("AmbientCapabilities")
                .is_some_and(|names| Capability::NET_BIND_SERVICE.is_in(&names))
    };
    let is_restricted =
        service::exists() && !is_granted() && ServiceUser::find(config, &Accounts::read()).is_some();
    if is_restricted { lowest_unprivileged_port() } else { 0 }
}

/// Returns whether the configuration belongs to the system service, that is, whether any of its files is in
/// `CONFIG_FOLDER`.
pub(crate) fn is_for_service(sources: &ConfigSources) -> bool {
    sources.files().iter().any(|file| file.starts_with(CONFIG_FOLDER))
}

fn read_agent_rights(snapshot: &Path) -> Option<ProcessRights> {
    ProcessRights::read(&find_snapshot_holder(snapshot)?.to_string())
}

fn read_owner(path: &Path) -> Option<u32> {
    path.metadata().ok().map(|metadata| metadata.uid())
}

struct ServiceUser {
    uid: u32,
    groups: Vec<u32>,
}

impl ServiceUser {
    /// Finds the user and the groups that the service runs as. Returns `None` for root, and for a user that is not in
    /// `/etc/passwd`.
    fn find(config: &AgentConfig, accounts: &Accounts) -> Option<ServiceUser> {
        let (name, group_names) = if service::is_installed() {
            (read_property("User")?, read_property("Group")? + &read_property("SupplementaryGroups")?)
        } else {
            let name = find_user_by_files(config).map_or(service::USER.into(), |uid| uid.to_string());
            // Without systemd, the service's group has the same name as the default service user.
            (name, service::USER.into())
        };
        let (uid, primary_group) = accounts.ids(name.trim()).filter(|(uid, _)| *uid != 0)?;
        let mut groups = vec![primary_group];
        groups.extend(group_names.split_whitespace().filter_map(|group| accounts.group_id(group)));
        groups.extend(accounts.supplementary_groups(uid));
        groups.dedup();
        Some(ServiceUser { uid, groups })
    }

    /// Returns the path that prevents this user from writing `file`: the file itself, or its folder if the file does
    /// not exist. A missing folder is not reported, because the service may create it.
    fn find_write_obstacle(&self, file: &Path) -> Option<PathBuf> {
        let file = links::resolve(file).ok()?;
        let path = if file.exists() { &file } else { file.parent()? };
        let is_obstacle = path.exists() && self.is_refused("-w", path) && !self.will_own_after_start(path);
        is_obstacle.then(|| path.to_path_buf())
    }

    /// Returns whether `path` is in a state folder that this user does not own yet. The service changes the owner of
    /// such a folder when it starts.
    fn will_own_after_start(&self, path: &Path) -> bool {
        let names = read_property("StateDirectory").unwrap_or_default();
        let folders = names.split_whitespace().map(|name| Path::new("/var/lib").join(name));
        folders
            .chain([service::state_folder().to_path_buf()])
            .any(|folder| path.starts_with(&folder) && read_owner(&folder) != Some(self.uid))
    }

    /// Returns whether this user is denied access to `path`, by running `test OPTION PATH` (for example `test -r`) as
    /// that user. This also covers the permissions of parent folders and access control lists. `Command` can set only
    /// one group, so the test is repeated for each of the user's groups.
    fn is_refused(&self, option: &str, path: &Path) -> bool {
        self.groups.iter().all(|gid| {
            let mut test = Command::new(SHELL);
            test.args(["-c", "test \"$@\"", "test", option]).arg(path).uid(self.uid).gid(*gid);
            test.status().is_ok_and(|status| !status.success())
        })
    }
}

/// Infers the service's user id when the service manager cannot be queried. Returns the user of the process that holds
/// the snapshot lock, or else the owner of the state folder.
fn find_user_by_files(config: &AgentConfig) -> Option<u32> {
    let agent = config.snapshot_path.as_deref().and_then(read_agent_rights);
    // Also try the default snapshot, because `snapshot_path` may have been changed since the agent started.
    let agent = agent.or_else(|| read_agent_rights(&service::state_folder().join("snapshot")));
    // If no agent is running, assume that the service's user is the owner of the state folder. Ignore root as the
    // owner, because the folder always belongs to root until the service has started for the first time.
    agent.map(|rights| rights.uid).or_else(|| read_owner(service::state_folder()).filter(|uid| *uid != 0))
}
