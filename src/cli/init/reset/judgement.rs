//! Decides how the reset of this host affects its cluster, and whether the service may run afterwards. This module does
//! no I/O.

use crate::cli::init::address::announced_address;
use crate::cli::init::host::RunningAgent;
use crate::cli::init::settings::OWN_FILE;
use crate::config::{AgentConfig, ConfigSources, KeySource};
use crate::election::Voters;
use crate::model::{ResultTag, Role, Text};
use crate::rpc::record::{MemberInfo, Startup};
use crate::system::service::CONFIG_FOLDER;
use std::net::SocketAddr;
use std::path::Path;

/// Service flags that are safe to keep after a reset, because they set no address, seed, key or event handler. The
/// content of the configuration files is checked separately.
const HARMLESS_FLAGS: [&str; 9] = [
    "config-dir",
    "config-file",
    "log-level",
    "node",
    "profile",
    "role",
    "syslog",
    "tag",
    "wait-for-address",
];

/// Configuration and cluster membership of this host before the reset.
pub(super) struct Membership<'a> {
    pub(super) config: &'a AgentConfig,
    pub(super) agent: Option<&'a RunningAgent>,
    /// Addresses of the seeds of this host, as far as they can be resolved.
    pub(super) seeds: Vec<SocketAddr>,
    /// Other members that the snapshot has ever listed as alive.
    pub(super) former_peers: Vec<SocketAddr>,
    /// Whether `serf init` has set up this host.
    pub(super) has_own_file: bool,
}

impl Membership<'_> {
    fn own_member(&self) -> Option<&MemberInfo> {
        self.agent.and_then(RunningAgent::own_member)
    }

    pub(super) fn name(&self) -> Text {
        self.own_member().map_or_else(|| Text::from(&self.config.node_name), |own| own.name.clone())
    }

    pub(super) fn addr(&self) -> SocketAddr {
        self.own_member().map_or_else(|| announced_address(self.config), MemberInfo::gossip_addr)
    }

    /// Returns whether this host may belong to a cluster: it has seeds, or it has or once had peers.
    pub(super) fn has_cluster(&self) -> bool {
        !self.former_peers.is_empty()
            || self.config.has_seeds()
            || self.agent.is_some_and(RunningAgent::has_other_members)
    }

    /// Returns warnings about settings that the administrator has to change on the other hosts.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for election in self.elections() {
            let is_pair =
                self.config.leader.iter().any(|it| it.name == *election && it.rules.voters == Voters::Pair);
            warnings.push(if is_pair {
                format!(
                    "this host belongs to the pair '{election}'. The other host holds the address alone, and has no \
                     reserve until you replace this one."
                )
            } else {
                format!(
                    "this host is a voter in the election '{election}'. Replace it, or lower 'voters' on the other \
                     voters afterwards. Otherwise the election may lose its majority."
                )
            });
        }
        let addr = self.addr();
        if self.may_be_seed(addr) {
            warnings.push(format!(
                "other hosts may have this host as a seed. Replace {addr} in their 'retry_join', which 'serf init' \
                 writes to {OWN_FILE}."
            ));
        }
        warnings
    }

    /// Returns the elections in which this host votes. Besides the configured elections, these include any in which a
    /// tag marks the host as a witness (a voter that never leads).
    fn elections(&self) -> Vec<&Text> {
        let mut names: Vec<&Text> = self.config.leader.iter().map(|election| &election.name).collect();
        for (name, value) in self.own_member().map_or(&self.config.tags.0, |own| &own.tags) {
            if ResultTag::parse_role(value) == Some(Role::Witness) && !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// Returns whether other hosts probably use this host's address, `addr`, as a seed.
    ///
    /// Hosts usually share one seed list, so the answer is yes if `addr` is among this host's own seeds. It is also yes
    /// in a cluster that was set up with `serf init`, because that command can pick any member as a seed.
    fn may_be_seed(&self, addr: SocketAddr) -> bool {
        let has_peers =
            self.agent.is_some_and(RunningAgent::has_other_members) || !self.former_peers.is_empty();
        self.seeds.contains(&addr) || (self.has_own_file && has_peers)
    }
}

/// Returns a message for each setting that makes it unsafe to run the agent after the reset. A setting is unsafe if it
/// lets others connect to the agent, makes the agent rejoin a cluster, lets the agent win an election alone, or
/// requires the deleted keyring.
pub(super) fn find_opening_settings(config: &AgentConfig, sources: &ConfigSources) -> Vec<String> {
    const OPEN: &str = "Other hosts could connect to the agent";
    let mut findings = Vec::new();
    let mut report = |effect: &str, places: &[String]| {
        findings.extend(places.iter().map(|place| format!("{effect}, because of {place}.")));
    };
    let last_place = |key| sources.places(key).pop();
    if !config.is_gossip_local() {
        let default = format!("the default of 'bind', which no file in {CONFIG_FOLDER} sets to 127.0.0.1");
        report(OPEN, &[last_place("bind").or(last_place("interface")).unwrap_or(default)]);
    }
    for key in config.public_listeners() {
        report(OPEN, last_place(key).as_slice());
    }
    for (key, effect) in [
        ("retry_join", "The agent would try to join again"),
        ("start_join", "The agent would try to join again"),
        ("discover", "The agent would try to join again"),
        ("encrypt_key", "This host still has a key"),
        ("encrypt_key_file", "This host still has a key"),
        ("keyring_file", "The agent would not start without its keyring"),
    ] {
        report(effect, &sources.places(key));
    }
    for election in config.leader.iter().filter(|election| !election.is_witness) {
        if matches!(election.rules.voters, Voters::Unset | Voters::Count(1) | Voters::Pair) {
            let effect = format!("This host could lead the election '{}' alone", election.name);
            report(&effect, sources.place_of_election(&election.name).as_slice());
        }
    }
    // The reset deletes `init.json`, which may be the only file that sets `rpc_users`. Without that setting, any local
    // user can send events, and thereby run the event handlers.
    if config.has_handlers_for_local_users() {
        report(
            "Without 'rpc_users', every user of this host could run scripts",
            &sources.places("event_handlers"),
        );
    }
    findings
}

/// Checks the service's command-line flags, which the reset cannot change. Returns a message if they are unknown, or
/// could let other hosts connect to the agent. `startup` holds the flags as the agent reported them before the reset.
pub(super) fn find_opening_flags(startup: Option<Startup>) -> Option<String> {
    let Some(startup) = startup else {
        return Some(
            "The flags of the service are unknown, because no agent of this release has answered. They could open the \
             agent. If they name a key or a snapshot, delete it yourself."
                .into(),
        );
    };
    if Path::new(&startup.config_paths) != Path::new(CONFIG_FOLDER) {
        return Some(format!(
            "The agent has not read its settings only from {CONFIG_FOLDER}, so it could be open."
        ));
    }
    let flag = startup.flags.iter().find(|flag| !HARMLESS_FLAGS.contains(&flag.as_str()))?;
    Some(format!("The agent could be open or join again, because the service passes the flag -{flag}."))
}

/// Returns whether the agent has a key that is neither in a keyring file nor in the configuration files.
pub(super) fn has_key_outside_files(config: &AgentConfig, agent: &RunningAgent) -> bool {
    let has_keyring = match agent.info.startup() {
        Some(startup) => startup.files.keyring.is_some(),
        None => matches!(config.keys, KeySource::File(_)),
    };
    agent.info.is_encrypted != Some(false) && !has_keyring && !matches!(config.keys, KeySource::Key(_))
}

/// Returns whether the agent is in the state of a fresh installation: bound to a loopback address, with no key and no
/// seeds.
pub(super) fn is_closed(agent: &RunningAgent) -> bool {
    agent.own_member().is_some_and(|own| own.gossip_addr().ip().is_loopback())
        && agent.info.is_encrypted == Some(false)
        && agent.info.has_seeds == Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;

    #[test]
    fn each_opening_setting_is_named_with_its_file() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("settings.json");
        let place = |key| format!("because of '{}', line 1, key '{key}'.", path.display());
        let closed = |setting| format!(r#"{{"bind": "127.0.0.1", {setting}}}"#);
        for (settings, expected) in [
            (closed(r#""http_addr": "127.0.0.1:80", "retry_join": [], "rpc_users": []"#), None),
            (r#"{"interface": "lo"}"#.into(), None),
            ("{}".into(), Some("sets to 127.0.0.1.".to_string())),
            (r#"{"bind": "10.0.0.1"}"#.into(), Some(place("bind"))),
            (r#"{"interface": "eth0"}"#.into(), Some(place("interface"))),
            (closed(r#""rpc_addr": "0.0.0.0:7373""#), Some(place("rpc_addr"))),
            (closed(r#""retry_join": ["a", "b"]"#), Some(place("retry_join"))),
            (closed(r#""event_handlers": ["true"]"#), Some(place("event_handlers"))),
            (closed(r#""event_handlers": ["true"], "rpc_users": []"#), None),
            (closed(r#""leader": {"db": {"voters": 3, "start": "true", "stop": "true"}}"#), None),
            (closed(r#""leader": {"db": {"witness": true}}"#), None),
            (closed(r#""leader": {"db": {}}"#), Some(place("leader"))),
            (closed(r#""leader": {"db": {"voters": 1}}"#), Some(place("leader"))),
            (closed(r#""leader": {"vip": {"pair": true, "address": "10.0.0.9"}}"#), Some(place("leader"))),
            (closed(r#""discover": "home""#), Some(place("discover"))),
            (closed(r#""encrypt_key": "enjTwAFRe4IE71bOFhirzQ==""#), Some(place("encrypt_key"))),
            (closed(r#""keyring_file": "/keyring""#), Some(place("keyring_file"))),
        ] {
            std::fs::write(&path, &settings).unwrap();
            let flags = Flags::for_config_path(path.to_str().unwrap());
            let loaded = AgentConfig::load_with_sources(&flags, true).unwrap();
            let findings = find_opening_settings(&loaded.config, &loaded.sources);
            assert_eq!(findings.len(), usize::from(expected.is_some()), "{settings}: {findings:?}");
            assert!(expected.is_none_or(|end| findings[0].ends_with(&end)), "{settings}: {findings:?}");
        }
    }

    #[test]
    fn only_known_and_harmless_flags_let_the_service_start() {
        assert!(find_opening_flags(None).is_some());
        for (config_paths, flag, is_harmless) in [
            ("/etc/serf", "syslog", true),
            ("/etc/serf/", "tag", true),
            ("/etc/serf", "retry-join", false),
            ("/etc/serf", "event-handler", false),
            ("/etc/serf /srv/serf.json", "config-file", false),
            ("", "syslog", false),
        ] {
            let flags = vec![flag.into()];
            let startup = Startup {
                flags,
                config_paths: config_paths.into(),
                files: Default::default(),
                addresses: vec![],
            };
            assert_eq!(find_opening_flags(Some(startup)).is_none(), is_harmless, "{config_paths} {flag}");
        }
    }

    #[test]
    fn host_may_be_a_seed_if_it_shares_its_seeds_or_was_set_up_by_init() {
        let hosts = |numbers: &[u8]| -> Vec<SocketAddr> {
            numbers.iter().map(|number| SocketAddr::from(([10, 0, 0, *number], 7946))).collect()
        };
        let config = AgentConfig::from_settings([("bind", "bind", vec!["10.0.0.2:7946".into()])]).unwrap();
        for (case, has_own_file, seeds, former_peers, expected) in [
            ("lone host", true, hosts(&[]), hosts(&[]), false),
            ("first host", true, hosts(&[]), hosts(&[3]), true),
            ("second of three", true, hosts(&[1]), hosts(&[1, 3]), true),
            ("last host", true, hosts(&[1, 3]), hosts(&[1, 3]), true),
            ("among the shared seeds", false, hosts(&[1, 2]), hosts(&[1, 3]), true),
            ("not among the shared seeds", false, hosts(&[1]), hosts(&[1, 3]), false),
        ] {
            let membership = Membership { config: &config, agent: None, seeds, former_peers, has_own_file };
            assert_eq!(membership.warnings().len(), usize::from(expected), "{case}");
        }
    }
}
