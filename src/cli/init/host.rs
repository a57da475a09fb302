//! Reads the configuration of this host and the state of its agent, and checks how other members treat that agent.

use crate::agent::{KeyringStore, resolve_addr};
use crate::cli::connection::has_no_listener;
use crate::config::{AgentConfig, Flags, KeySource};
use crate::model::Status;
use crate::newcomer::{Newcomer, OTHER_KEYS_ADVICE};
use crate::rpc::record::{MemberInfo, MembersFilteredCall};
use crate::rpc::{Client, ClientConfig, ClientError, KeyAction};
use crate::system::service::CONFIG_FOLDER;
use crate::wire::message::Source;
use crate::wire::seal::Keyring;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Maximum number of known members that are asked why an agent is alone. Each can take seconds.
const MAX_ASKED_PEERS: usize = 4;

pub(super) fn load_config() -> Result<AgentConfig, String> {
    let flags = if Path::new(CONFIG_FOLDER).exists() {
        Flags::for_config_folder(CONFIG_FOLDER)
    } else {
        Flags::default()
    };
    AgentConfig::load(&flags, true).map(|(config, _)| config).map_err(String::from)
}

pub(super) fn load_keys(source: &KeySource) -> Result<Option<Keyring>, String> {
    let store = KeyringStore::load(source, drop).map_err(|why| why.to_string())?;
    Ok(store.map(|store| Keyring::clone(&store.keyring().load())))
}

/// State of the running agent.
pub(super) struct RunningAgent {
    pub(super) is_encrypted: bool,
    pub(super) has_rpc_users: bool,
    /// Time since the start, rounded down to seconds.
    pub(super) uptime: Duration,
    /// Members that are alive, beginning with the agent itself.
    pub(super) members: Vec<MemberInfo>,
}

fn connect(config: &AgentConfig) -> Result<Client, ClientError> {
    let auth_key = config.rpc_auth.clone().unwrap_or_default().into();
    Client::connect(&ClientConfig { auth_key, ..ClientConfig::new(config.rpc_addr.to_string()) })
}

/// Checks that an agent is not alone because its cluster refuses it, for example after it has missed a change of the
/// key. Hosts that join it would form a second cluster.
pub(super) fn check_is_not_excluded(config: &AgentConfig, agent: &RunningAgent) -> Result<(), String> {
    let ([own], Some(keys)) = (&agent.members[..], load_keys(&config.keys)?) else { return Ok(()) };
    let resolve = |seed: &String| resolve_addr(seed, config.bind.port()).unwrap_or_default();
    let seeds: Vec<SocketAddr> = config.retry_join.iter().flat_map(resolve).collect();
    // The seeds take precedence, because the snapshot still lists members of the previous cluster after a move.
    let known = if seeds.is_empty() { read_former_peers(config) } else { seeds };
    let mut peers = Vec::new();
    for peer in known {
        if peers.len() < MAX_ASKED_PEERS && !peers.contains(&peer) {
            peers.push(peer);
        }
    }
    let me = Source { node: config.node_name.clone(), addr: own.gossip_addr() };
    Newcomer::new(keys, config.label.clone(), me, config.bind).check_is_not_refused(&peers).map_err(|why| {
        format!(
            "This host is alone, because a member that it knows refuses it: {}.\nIf this host has missed a change of \
                 the key, join it again. If that member has left for good, stop the agent, and remove its seeds and its \
                 snapshot.",
                why.replace(OTHER_KEYS_ADVICE, "").trim_end_matches('.')
        )
    })
}

/// Checks that another member responds to a query, which proves that it reaches the address of the agent.
pub(super) fn check_is_reachable(config: &AgentConfig) -> Result<(), String> {
    // A datagram can be lost.
    for _ in 0..2 {
        let listed = connect(config).and_then(|mut client| client.manage_keys(KeyAction::List, ""));
        if listed.map_err(|why| format!("Error asking the members: {why}"))?.response.num_resp > 1 {
            return Ok(());
        }
    }
    Err("No other member reaches this host. Check that its name is unique, that the firewalls allow UDP, and the \
         setting 'advertise'.".into())
}

/// Returns `None` if no agent is running. An agent that cannot be asked is an error, because its state is unknown.
pub(super) fn find_agent(config: &AgentConfig) -> Result<Option<RunningAgent>, String> {
    if connect(config).is_err_and(|why| has_no_listener(&why)) {
        return Ok(None);
    }
    ask_agent(config)
        .map(Some)
        .map_err(|why| format!("Error asking the running agent: {why}. Restart or stop it first."))
}

pub(super) fn ask_agent(config: &AgentConfig) -> Result<RunningAgent, String> {
    let ask = || {
        let mut client = connect(config)?;
        let alive =
            MembersFilteredCall { status: Status::Alive.as_str().into(), ..MembersFilteredCall::default() };
        Ok((client.stats()?, client.members_filtered(&alive)?))
    };
    let (stats, mut members) = ask().map_err(|why: ClientError| why.to_string())?;
    let entry = |group: &str, key: &str| stats.get(group)?.get(key.as_bytes());
    let own = members.iter().position(|member| Some(&member.name) == entry("agent", "name"));
    members.rotate_left(own.unwrap_or(0));
    let is_set = |key| entry("serf", key).is_some_and(|it| *it == "true");
    let seconds = entry("serf", "uptime").and_then(|it| it.to_lossy().parse().ok());
    let uptime = seconds.map_or(Duration::MAX, Duration::from_secs);
    Ok(RunningAgent {
        is_encrypted: is_set("encrypted"),
        has_rpc_users: is_set("has_rpc_users"),
        uptime,
        members,
    })
}

/// Returns the addresses of the other members that the snapshot has ever listed as alive, the latest first.
pub(super) fn read_former_peers(config: &AgentConfig) -> Vec<SocketAddr> {
    let snapshot =
        config.snapshot_path.as_ref().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    let parse = |line: &str| {
        let (name, addr) = line.strip_prefix("alive: ")?.rsplit_once(' ')?;
        addr.parse().ok().filter(|_| name.as_bytes() != config.node_name.as_bytes())
    };
    String::from_utf8_lossy(&snapshot).lines().rev().filter_map(parse).collect()
}
