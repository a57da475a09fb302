//! Records where a configuration came from: the file paths, the line of each value, and a checksum of the values.

use super::addresses::host_name;
use super::ignored_text::IgnoredText;
use super::raw::{RawConfig, ValueSource};
use crate::model::{FNV_START, Problem, Text, fnv1a, problem};
use std::fmt::Display;
use std::path::PathBuf;

/// Checksum of the settings in the configuration files. `serf init` compares it with the running agent's checksum, and
/// skips the restart if nothing has changed. Flags are left out, because `serf init` cannot see the flags with which
/// the service was started. Note that secret settings are included, and that the hash is not cryptographic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SettingsChecksum(pub(crate) u64);

impl SettingsChecksum {
    /// Computes the checksum. Call this before the flags are added to `raw`.
    pub(super) fn of_files(raw: &RawConfig) -> SettingsChecksum {
        let mut hash = FNV_START;
        // Hash the length before each text, so that different lists of texts never produce the same input.
        let mut add = |text: &[u8]| hash = fnv1a(fnv1a(hash, &(text.len() as u64).to_le_bytes()), text);
        for (key, values) in &raw.settings {
            add(key.as_bytes());
            for value in values {
                add(value.name.as_ref().map(|name| name.as_bytes()).unwrap_or_default());
                add(value.text.as_bytes());
            }
        }
        if raw.all_values("node_name").is_empty() {
            add(host_name().unwrap_or_default().as_bytes());
        }
        SettingsChecksum(hash)
    }
}

/// Origin of a configuration.
pub(crate) struct ConfigSources {
    pub(super) raw: RawConfig,
    pub(crate) checksum: SettingsChecksum,
}

impl ConfigSources {
    /// Returns the paths of all files that were read, including the key file named by `encrypt_key_file`.
    pub(crate) fn files(&self) -> &[PathBuf] {
        &self.raw.files
    }

    pub(crate) fn skipped_files(&self) -> &[PathBuf] {
        &self.raw.skipped_files
    }

    pub(crate) fn ignored_texts(&self) -> &[IgnoredText] {
        &self.raw.ignored_texts
    }

    /// Returns a readable description (file, line and key) of each place in the configuration files that sets `key`.
    /// Unless the setting is a list, only the last place has an effect.
    pub(crate) fn places(&self, key: &str) -> Vec<String> {
        let sources = self.raw.all_values(key).iter().map(|value| &value.source);
        let in_files = sources.filter(|source| matches!(source, ValueSource::File { .. }));
        let mut places: Vec<String> = in_files.map(ValueSource::to_string).collect();
        places.dedup();
        places
    }

    /// Returns a readable description of the place that defines an election.
    pub(crate) fn place_of_election(&self, name: &Text) -> Option<String> {
        let value = self.raw.all_values("leader").iter().rfind(|value| value.name.as_ref() == Some(name))?;
        Some(value.source.to_string())
    }

    /// Formats an error about the setting `key`. If the value came from a file, the message starts with the file and
    /// line.
    pub(crate) fn locate_problem(&self, key: &str, problem: &dyn Display) -> Problem {
        match self.raw.value_source(key) {
            ValueSource::File { path, line, .. } => problem!("'{}', line {line}: {problem}", path.display()),
            _ => Problem::new(problem),
        }
    }
}
