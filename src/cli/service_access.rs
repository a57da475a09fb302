//! Checks that the user of the service can read the files of a configuration. Root reads all files, so a configuration
//! that is valid for root can still keep the service from starting.

use crate::agent::is_snapshot_in_use;
use crate::config::{AgentConfig, ConfigSources, StoredFiles};
use crate::model::{Problem, problem};
use crate::system::accounts::Accounts;
use crate::system::privileges::is_root;
use crate::system::service::{self, CONFIG_FOLDER};
use crate::system::shell::SHELL;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Fails with the names of the files that the service cannot read. Only root can find that out.
pub(super) fn check_service_can_read(config: &AgentConfig, sources: &ConfigSources) -> Result<(), Problem> {
    // Files elsewhere are probably not meant for the service.
    let is_for_service = sources.files().iter().any(|file| file.starts_with(CONFIG_FOLDER));
    if !is_for_service || !is_root() || !service::exists() {
        return Ok(());
    }
    let accounts = Accounts::read();
    let Some(user) = ServiceUser::find(config, &accounts) else { return Ok(()) };
    let mut paths = vec![PathBuf::from(CONFIG_FOLDER)];
    paths.extend_from_slice(sources.files());
    paths.extend(StoredFiles::from_config(config).configured_paths());
    paths.retain(|path| path.exists() && user.is_refused(path));
    if paths.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = paths.iter().map(|path| format!("'{}'", path.display())).collect();
    let user = accounts.user_name(user.uid);
    Err(problem!(
        "The service runs as '{user}', who cannot read {}, so the agent would not start. Give that user access with \
         chown or chmod.",
        names.join(", ")
    ))
}

struct ServiceUser {
    uid: u32,
    groups: Vec<u32>,
}

impl ServiceUser {
    /// Returns `None` if the service runs as root, or as a user that is not in `/etc/passwd`.
    fn find(config: &AgentConfig, accounts: &Accounts) -> Option<ServiceUser> {
        let property =
            |name| service::systemctl(&["show", "--value", "--property", name, "serf.service"]).ok();
        let name;
        let group_names;
        if service::is_installed() {
            name = property("User")?;
            group_names = property("Group")? + &property("SupplementaryGroups")?;
        } else {
            name = find_user_by_files(config).map_or(service::USER.into(), |uid| uid.to_string());
            // The other service files of the packages set this group.
            group_names = service::USER.into();
        }
        let (uid, primary_group) = accounts.ids(name.trim()).filter(|(uid, _)| *uid != 0)?;
        let mut groups = vec![primary_group];
        groups.extend(group_names.split_whitespace().filter_map(|group| accounts.group_id(group)));
        groups.extend(accounts.supplementary_groups(uid));
        groups.dedup();
        Some(ServiceUser { uid, groups })
    }

    /// Returns whether a process of this user has found the file unreadable. Such a process also takes the folders and
    /// access control lists into account. `Command` can give it only one group, so each group gets its own attempt.
    fn is_refused(&self, path: &Path) -> bool {
        self.groups.iter().all(|gid| {
            let mut test = Command::new(SHELL);
            test.args(["-c", "test -r \"$0\""]).arg(path).uid(self.uid).gid(*gid);
            test.status().is_ok_and(|status| !status.success())
        })
    }
}

/// Returns the user of a service whose manager cannot be asked. A running agent owns its snapshot, and the service
/// files give the state folder to their user.
fn find_user_by_files(config: &AgentConfig) -> Option<u32> {
    let owner = |path: &Path| path.metadata().ok().map(|metadata| metadata.uid());
    let snapshot = config.snapshot_path.as_deref().filter(|path| is_snapshot_in_use(path));
    // The folder belongs to root until the service first starts.
    snapshot.and_then(owner).or_else(|| owner(service::state_folder()).filter(|uid| *uid != 0))
}
