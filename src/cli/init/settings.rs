//! Content of the configuration file of `serf init`. This module does no I/O.

use serde_json::{Map, Value};
use std::net::SocketAddr;

/// Configuration file that `serf init` writes. It is read after the package's `agent.json`, so its `bind` takes
/// precedence.
pub(super) const OWN_FILE: &str = "/etc/serf/init.json";
/// Maximum number of addresses that one call adds to `retry_join`.
const MAX_NEW_SEEDS: usize = 8;

/// Settings in [`OWN_FILE`], including those that the user has added.
#[derive(Clone, Default, PartialEq)]
pub(super) struct OwnSettings(Map<String, Value>);

impl OwnSettings {
    pub(super) fn parse(content: &[u8]) -> serde_json::Result<OwnSettings> {
        serde_json::from_slice(content).map(OwnSettings)
    }

    pub(super) fn encode(&self) -> String {
        format!("{:#}\n", Value::Object(self.0.clone()))
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn set(&mut self, key: &str, value: Value) {
        self.0.insert(key.into(), value);
    }

    pub(super) fn has_seeds(&self) -> bool {
        self.contains("retry_join")
    }

    pub(super) fn remove_seeds(&mut self) {
        self.0.remove("retry_join");
    }

    /// Adds up to [`MAX_NEW_SEEDS`] addresses to `retry_join`.
    pub(super) fn add_seeds(&mut self, seeds: &[SocketAddr]) {
        let mut list = self.0.get("retry_join").and_then(Value::as_array).cloned().unwrap_or_default();
        let limit = list.len() + MAX_NEW_SEEDS;
        for seed in seeds.iter().map(|seed| Value::from(seed.to_string())) {
            if list.len() < limit && !list.contains(&seed) {
                list.push(seed);
            }
        }
        if !list.is_empty() {
            self.set("retry_join", list.into());
        }
    }
}
