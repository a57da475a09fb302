//! The `startup` group of the `stats` reply. `serf init` can read the configuration files itself, but needs this group
//! to learn the running agent's command-line flags and listening ports.

use crate::config::{AgentConfig, Flags, StoredFiles};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Facts about an agent that do not change while it runs.
pub(crate) struct Startup {
    /// Names of the command-line flags. The values are omitted, because they can be secret.
    pub(crate) flags: Vec<String>,
    /// Configuration files and folders that the flags name, separated by spaces.
    pub(crate) config_paths: String,
    pub(crate) files: StoredFiles,
    /// Configured addresses at which the agent listens.
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Startup {
    /// Returns the key/value pairs of the `startup` group in the `stats` reply.
    pub(crate) fn describe(config: &AgentConfig, flags: &Flags) -> Vec<(&'static str, String)> {
        let paths: Vec<String> =
            flags.config_paths().iter().map(|path| path.to_lossy().to_string()).collect();
        let addresses: Vec<String> = config.listen_addresses().iter().map(SocketAddr::to_string).collect();
        let mut entries = vec![
            ("addresses", addresses.join(" ")),
            ("config_paths", paths.join(" ")),
            ("flags", flags.names().join(" ")),
        ];
        let StoredFiles { keyring, snapshot, tags } = StoredFiles::from_config(config);
        for (key, path) in [("keyring_file", keyring), ("snapshot_path", snapshot), ("tags_file", tags)] {
            if let Some(path) = path {
                entries.push((key, std::path::absolute(&path).unwrap_or(path).display().to_string()));
            }
        }
        entries
    }

    /// Parses the `startup` group, using `entry` to look up each key. Returns `None` if the agent did not send the
    /// group.
    pub(super) fn parse(entry: impl Fn(&str) -> Option<String>) -> Option<Startup> {
        let path = |key| entry(key).map(PathBuf::from);
        Some(Startup {
            flags: entry("flags")?.split_whitespace().map(String::from).collect(),
            config_paths: entry("config_paths")?,
            files: StoredFiles {
                keyring: path("keyring_file"),
                snapshot: path("snapshot_path"),
                tags: path("tags_file"),
            },
            addresses: entry("addresses")?.split_whitespace().filter_map(|addr| addr.parse().ok()).collect(),
        })
    }
}
