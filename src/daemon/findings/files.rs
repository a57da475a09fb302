//! Validates the files in which an agent stores its state: the tags file, the keyring and the snapshot.

use super::verdict::{Entrance, FindingKind, Findings};
use crate::agent::{KeyringStore, Snapshot};
use crate::config::text_file::is_stream;
use crate::config::{AgentConfig, StoredFiles};
use crate::daemon::tags::{check_tags_folder, restore_tags};
use crate::model::{Problem, problem};
use crate::system::links;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use std::path::Path;

pub(super) fn examine_files(config: &AgentConfig, findings: &mut Findings<'_>) {
    let entrance = findings.entrance;
    let running = entrance.running_config();
    let StoredFiles { keyring, snapshot, tags } = StoredFiles::from_config(config);
    // A configured path may be a pipe. Reading it could block, and would consume data that the agent needs. Pipes are
    // therefore read only for `-check-config`.
    let may_read = |path: &Path| matches!(entrance, Entrance::CheckConfig) || !is_stream(path);
    let mut remarks = Vec::new();
    if tags.as_deref().is_none_or(may_read) {
        findings.add_error(FindingKind::Invalid, restore_tags(config, |text| remarks.push(text)));
    }
    findings.add_error(FindingKind::Remark, check_tags_folder(config));
    if let Some(path) = keyring.filter(|path| may_read(path)) {
        findings
            .add_error(kind_of_failure(&path), KeyringStore::read(&config.keys, |text| remarks.push(text)));
    }
    // During a reload, do not check the snapshot file that this agent already has open. All access to that file is left
    // to the snapshot thread, so that a slow disk cannot block other threads.
    let open_snapshot = running.and_then(|running| running.config.snapshot_path.as_ref());
    if let Some(path) = snapshot.filter(|path| Some(path) != open_snapshot) {
        findings.add_error(kind_of_failure(&path), Snapshot::check_path(&path));
        if entrance.has_rights_of_agent() {
            findings.add_error(FindingKind::NoAccess, check_snapshot_is_writable(&path));
        }
    }
    // Omit the warnings about file contents during a reload, because the running agent has already logged them.
    if running.is_none() {
        remarks.into_iter().for_each(|text| findings.add(FindingKind::Remark, text.into()));
    }
}

fn kind_of_failure(path: &Path) -> FindingKind {
    if matches!(path.try_exists(), Ok(false)) { FindingKind::MissingInput } else { FindingKind::Invalid }
}

fn check_snapshot_is_writable(snapshot: &Path) -> Result<(), Problem> {
    let file = links::resolve(snapshot).and_then(std::path::absolute).map_err(Problem::new)?;
    check_is_writable(file.parent().filter(|_| !file.exists()).unwrap_or(&file), "snapshot_path")
}

/// Fails if this process has no write access to `path`. `key` is the setting to name in the error message.
pub(super) fn check_is_writable(path: &Path, key: &str) -> Result<(), Problem> {
    match access(path, Access::WRITE_OK) {
        Err(why @ (Errno::ACCESS | Errno::ROFS)) => {
            Err(problem!("The agent cannot write to '{}', which '{key}' needs: {why}", path.display()))
        }
        _ => Ok(()),
    }
}
