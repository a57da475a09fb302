//! The files from which a configuration was read: their paths, the line of each value, and a checksum of the values.

use super::addresses::host_name;
use super::raw::{RawConfig, ValueSource};
use crate::model::{FNV_START, fnv1a};
use std::path::PathBuf;

/// Checksum of the settings in the configuration files. `serf init` uses it to detect that the running agent needs no
/// restart. It omits the command-line flags, which only the service manager has. The checksum covers secret settings,
/// and is not a cryptographic hash.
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
    /// Returns the files that have been read, including that of `encrypt_key_file`.
    pub(crate) fn files(&self) -> &[PathBuf] {
        &self.raw.files
    }

    /// Returns a readable description (file, line and key) of each place in the configuration files that sets `key`.
    /// Unless the setting is a list, only the last place has an effect.
    pub(crate) fn places(&self, key: &str) -> Vec<&str> {
        let mut places = Vec::new();
        for value in self.raw.all_values(key) {
            if let ValueSource::File(place) = &value.source
                && !places.contains(&place.as_str())
            {
                places.push(place.as_str());
            }
        }
        places
    }
}
