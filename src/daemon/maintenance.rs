//! The file `SNAPSHOT.maintenance`, which lists all checks and elections while all of them are in maintenance.
//!
//! The tags file does not show whether the whole host or only a part of it is in maintenance. A restarted agent needs
//! to know that, because it may find further checks and elections in its configuration.

use crate::config::{AgentConfig, BesideSnapshot};
use crate::model::{Problem, Text, problem};
use crate::system::{atomic_file, links};
use std::io;
use std::path::{Path, PathBuf};

/// Returns the path of the file, or `None` if the agent lacks a snapshot or a tags file.
fn find_path(config: &AgentConfig) -> Option<PathBuf> {
    config.tags_file.as_ref()?;
    BesideSnapshot::MAINTENANCE.locate(config)
}

/// Returns the names in the file. Returns no names if the file is missing or unreadable.
pub(super) fn read_host_maintenance(config: &AgentConfig, mut warn: impl FnMut(String)) -> Vec<Text> {
    let Some(path) = find_path(config).filter(|path| path.exists()) else { return Vec::new() };
    links::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?)).unwrap_or_else(|why| {
        warn(format!("Ignoring {}: {why}", path.display()));
        Vec::new()
    })
}

/// Writes the file, or removes it if there are no names.
pub(super) fn write_host_maintenance(config: &AgentConfig, names: &[Text]) -> Result<(), Problem> {
    let Some(path) = find_path(config) else { return Ok(()) };
    write(&path, names).map_err(|why| problem!("{}: {why}", path.display()))
}

fn write(path: &Path, names: &[Text]) -> io::Result<()> {
    if !names.is_empty() {
        atomic_file::replace(path, &serde_json::to_vec(names)?)
    } else if path.exists() {
        links::remove_file(path)
    } else {
        Ok(())
    }
}
