//! Settings of an embedded member. They are validated like those of `serf agent`, and have the same defaults.

use super::error::Error;
use crate::config::{AgentConfig, KeySource, text_file};
use crate::model::{Problem, Tags, Text, format_duration};
use crate::wire::seal::Keyring;
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;
use zeroize::Zeroizing;

/// Settings for [`Agent::start`](crate::Agent::start), which also validates them. `Debug` does not show the keys.
///
/// ```
/// let config = serf::Config::new("web-1")
///     .bind("0.0.0.0:7946")
///     .tag("role", "web")
///     .encryption_keys(["HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o="])
///     .seeds(["db-1.example.com", "db-2.example.com"]);
/// ```
#[derive(Clone)]
#[must_use]
pub struct Config {
    /// Values of the settings, indexed by their names in configuration files.
    settings: BTreeMap<&'static str, Vec<Text>>,
    tags: Tags,
    keys: Option<Vec<Zeroizing<String>>>,
}

/// Timings for a type of network. All members of a cluster should have the same profile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// Network within a data centre or an office.
    #[default]
    Lan,
    /// Network between sites, with longer timeouts.
    Wan,
    /// Loopback interface or a single rack, with shorter timeouts.
    Local,
}

impl Config {
    /// Creates the default settings for a member with this name. The name must be unique in the cluster.
    pub fn new(name: impl Into<String>) -> Config {
        Config { settings: BTreeMap::new(), tags: Tags::default(), keys: None }
            .with_setting("node_name", name.into())
    }

    /// Sets the address for gossip over UDP and TCP, as `host` or `host:port`. The default is `0.0.0.0:7946`. With port
    /// 0, the system chooses a port, which [`Agent::local_addr`](crate::Agent::local_addr) returns.
    pub fn bind(self, addr: impl ToString) -> Config {
        self.with_setting("bind", addr.to_string())
    }

    /// Sets the address at which other members reach this one, for example behind NAT. The default is the bound
    /// address, or a private address of this host if the bound address is `0.0.0.0`.
    pub fn advertise(self, addr: impl ToString) -> Config {
        self.with_setting("advertise", addr.to_string())
    }

    /// Adds a tag, which all members can see. All tags together can have up to 512 bytes.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Config {
        self.tags.0.insert(key.into().into(), value.into().into());
        self
    }

    /// Sets the encryption keys. The first key encrypts gossip, and all keys are accepted for decryption. Each key is
    /// encoded in base64, as printed by `serf keygen`. An empty list is an error.
    ///
    /// Use [`Config::keyring_file`] to persist key changes made with `serf keys`. Without that file, a restarted member
    /// goes back to the keys given here, and is locked out if the cluster no longer uses them.
    pub fn encryption_keys(mut self, keys: impl IntoIterator<Item = impl Into<String>>) -> Config {
        self.keys = Some(keys.into_iter().map(|key| Zeroizing::new(key.into())).collect());
        self
    }

    /// Sets the file from which the member loads its keys and in which it saves key changes. The format is the same as
    /// for `serf agent`. A missing file is created with the keys from [`Config::encryption_keys`]. If the file exists,
    /// those keys are validated but not used.
    pub fn keyring_file(self, path: impl AsRef<Path>) -> Config {
        self.with_path("keyring_file", path.as_ref())
    }

    /// Sets the timings. The default is [`Profile::Lan`].
    pub fn profile(self, profile: Profile) -> Config {
        let name = match profile {
            Profile::Lan => "lan",
            Profile::Wan => "wan",
            Profile::Local => "local",
        };
        self.with_setting("profile", name)
    }

    /// Sets the time within which an unresponsive host is usually reported as failed, from 0.5 seconds to 10 minutes.
    /// The default depends on the profile.
    pub fn detection_time(self, time: Duration) -> Config {
        self.with_setting("detection_time", format_duration(time))
    }

    /// Sets the label of the cluster. Members with different labels refuse each other.
    pub fn label(self, label: impl Into<String>) -> Config {
        self.with_setting("label", label.into())
    }

    /// Sets the file in which the member stores the other members and its Lamport clocks. After a restart with the same
    /// file, the member rejoins the cluster automatically unless it has left, and does not deliver old events again.
    pub fn snapshot(self, path: impl AsRef<Path>) -> Config {
        self.with_path("snapshot_path", path.as_ref())
    }

    /// Sets addresses of other members, in the formats accepted by [`Agent::join`](crate::Agent::join). The member
    /// retries joining them in the background until one responds. It also rejoins them after a network partition.
    pub fn seeds(mut self, addrs: impl IntoIterator<Item = impl ToString>) -> Config {
        self.settings.insert("retry_join", addrs.into_iter().map(|addr| addr.to_string().into()).collect());
        self
    }

    fn with_setting(mut self, key: &'static str, value: impl Into<Text>) -> Config {
        self.settings.insert(key, vec![value.into()]);
        self
    }

    /// Makes the path absolute, because the program may change its working directory while the member runs.
    fn with_path(self, key: &'static str, path: &Path) -> Config {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        self.with_setting(key, path.as_os_str().as_bytes())
    }

    /// Returns the configuration of the member, and the keys from [`Config::encryption_keys`].
    pub(super) fn validate(self) -> Result<(AgentConfig, Option<Keyring>), Error> {
        let settings = self.settings.into_iter().map(|(key, values)| (key, method_for(key), values));
        let mut config =
            AgentConfig::from_settings(settings).map_err(|why| Error::Invalid(why.to_string()))?;
        self.tags.encode().map_err(Error::from_tags)?;
        config.tags = self.tags;
        let Some(keys) = self.keys else { return Ok((config, None)) };
        let invalid = |why: Problem| Error::Invalid(format!("Config::encryption_keys: {why}"));
        let keys: Result<Vec<_>, _> = keys.iter().map(|key| text_file::parse_key(key)).collect();
        let ring = Keyring::from_keys(keys.map_err(invalid)?).map_err(|why| invalid(Problem::new(why)))?;
        if config.keys == KeySource::None {
            config.keys = KeySource::Key(ring.clone());
        }
        Ok((config, Some(ring)))
    }
}

/// Returns the name of the [`Config`] method that corresponds to a configuration key, for error messages.
fn method_for(key: &'static str) -> &'static str {
    match key {
        "node_name" => "new",
        "retry_join" => "seeds",
        "snapshot_path" => "snapshot",
        _ => key,
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Config");
        for (key, values) in &self.settings {
            shown.field(key, values);
        }
        let is_encrypted = self.keys.is_some() || self.settings.contains_key("keyring_file");
        shown.field("tags", &self.tags.0).field("encrypted", &is_encrypted).finish()
    }
}
