//! Decides what `serf init` does with a host, from the facts about that host. This module does no I/O.

#[cfg(test)]
mod tests;

use super::address::{AddressError, advertised_address, is_unset};
use super::host::{
    InitFacts, RunningAgent, StoredKeys, default_keyring_file, default_snapshot, default_tags_file,
};
use super::settings::{OWN_FILE, OwnSettings};
use super::token::Token;
use crate::config::KeySource;
use crate::model::{ResultTag, Text};
use crate::system::service::CONFIG_FOLDER;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;

/// What the user has passed to the command.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) bind: Option<SocketAddr>,
    pub(super) token: Option<&'a Token>,
}

/// What the command does with the host.
#[derive(Clone, Copy, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(super) enum Action {
    /// The host gets a new key, and becomes the first member of a cluster.
    Create,
    /// The host joins the cluster that the join token describes. It stores the token's keys unless it already has keys.
    Join,
    /// `serf init` runs again on a host that is already set up. The host keeps its keys and its cluster, and only
    /// missing settings are added. This also applies to a repeated `serf init -join`, if the agent has already joined
    /// and its address stays the same.
    Repeat,
    /// The host is already set up, and changes its address while staying in the same cluster.
    Move,
}

/// Planned changes for a host that has passed all local checks.
pub(super) struct Decision {
    pub(super) action: Action,
    pub(super) bind: SocketAddr,
    /// New content of `init.json` ([`OWN_FILE`]). When joining a cluster, a later step adds some members as seeds.
    pub(super) settings: OwnSettings,
    /// Whether `serf init` fails if the restarted agent finds no other member. If the host's address changes, finding a
    /// member shows that the new address works. Ignored with a join token, where finding a member is always required.
    pub(super) expects_members: bool,
}

/// Reason why the command leaves the host as it is.
#[derive(thiserror::Error, Debug)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) enum InitRefusal {
    #[error("The service would not get the key in SERF_ENCRYPT_KEY. Unset that variable.")]
    KeyInEnvironment,
    #[error("The service may run in another folder. Give 'keyring_file' an absolute path.")]
    RelativeKeyringFile,
    #[error(
        "The agent would work without the key. Remove the settings encrypt_verify_incoming and \
         encrypt_verify_outgoing."
    )]
    OptionalEncryption,
    #[error(
        "This host belongs to a cluster, but {0} is missing. Get the key with 'serf init -join'. To start a new \
         cluster instead, run 'serf init -reset' first."
    )]
    LostKeyring(PathBuf),
    #[error("The running agent has a key that is not in {CONFIG_FOLDER}. Move it to a keyring file first.")]
    KeyOnlyInAgent,
    #[error(
        "This host belongs to a cluster without encryption. 'serf help security' shows how to turn it on. To start \
         or join another cluster instead, run 'serf init -reset' first."
    )]
    UnencryptedCluster,
    #[error(
        "The agent has no tags_file yet, so its restart would end the maintenance of '{0}'. Finish the maintenance \
         first, or stop the agent."
    )]
    EndsMaintenance(Text),
    #[error(
        "This host already has another key, and 'serf init' never replaces a key. If the token is outdated, get a new \
         one. If this host moves to another cluster, or has missed a change of the key, run 'serf init -reset', which \
         deletes its key and what its agent has stored. Then repeat 'serf init -join'."
    )]
    OtherKey,
    #[error(
        "The running agent has other keys than those that are stored, and its restart could cut it off. If the stored \
         keys are outdated, copy them from another member. If they are right, stop the agent first. To change the keys \
         of a cluster, use 'serf keys'."
    )]
    KeysDifferFromAgent,
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(
        "The setting 'advertise' still announces {0}. Correct it first. If it is right, as behind NAT, change 'bind' \
         in {OWN_FILE} yourself."
    )]
    OutdatedAdvertise(SocketAddr),
    #[error("The setting 'label' of this host differs from that of the cluster.")]
    OtherLabel,
}

pub(super) fn decide(facts: &InitFacts, request: Request<'_>) -> Result<Decision, InitRefusal> {
    check_key_is_enforced(facts)?;
    check_host_is_not_cut_off(facts, request)?;
    check_maintenance_is_kept(facts)?;
    if let Some(token) = request.token {
        check_key_matches(facts, token)?;
    }
    check_agent_keeps_its_keys(facts)?;
    let bind = facts.network.choose_bind(&facts.config, request.bind)?;
    if let Some(advertise) = advertised_address(&facts.config)
        && advertise != bind
        && is_move(facts, bind)
    {
        return Err(InitRefusal::OutdatedAdvertise(advertise));
    }
    let mut settings = complete_settings(facts, bind);
    match request.token {
        Some(token) => adopt_cluster(&mut settings, facts, token)?,
        None => keep_peers(&mut settings, facts, bind),
    }
    let action = choose_action(facts, request, bind);
    let has_seeds = facts.config.has_seeds() || settings.has_seeds();
    let expects_members = has_other_members(facts) || (action == Action::Move && has_seeds);
    Ok(Decision { action, bind, settings, expects_members })
}

fn choose_action(facts: &InitFacts, request: Request<'_>, bind: SocketAddr) -> Action {
    let is_member = bind == facts.config.bind && is_agent_encrypted(facts) && has_other_members(facts);
    match (&facts.keys, request.token) {
        (StoredKeys::Missing(_), None) => Action::Create,
        (StoredKeys::Present(_), Some(_)) if is_member => Action::Repeat,
        (_, Some(_)) => Action::Join,
        (StoredKeys::Present(_), None) if is_move(facts, bind) => Action::Move,
        (StoredKeys::Present(_), None) => Action::Repeat,
    }
}

/// Returns the running agent if it already uses these settings and the stored keys, and so needs no restart. The
/// comparison uses checksums that the agent reports. Returns `None` if the agent does not report them.
pub(super) fn find_up_to_date_agent<'a>(
    facts: &'a InitFacts,
    settings: &OwnSettings,
    bind: SocketAddr,
) -> Option<&'a RunningAgent> {
    let StoredKeys::Present(keys) = &facts.keys else { return None };
    let config = &facts.config;
    // Comparing `init.json` is not enough, because another file may override its settings. So check the merged
    // configuration too. If it differs, return `None`, and a later step of `serf init` reports the conflict.
    let is_configured = *settings == facts.own_settings && config.bind == bind;
    facts.agent.as_ref().filter(|agent| {
        is_configured
            && agent.matches_config(config)
            && agent.info.settings_checksum == Some(facts.settings_checksum)
            && agent.info.keys_checksum == Some(keys.checksum())
    })
}

/// Returns whether `bind` changes the address of a host that is already set up for an encrypted cluster, whether by
/// `serf init` or by hand.
fn is_move(facts: &InitFacts, bind: SocketAddr) -> bool {
    let is_set_up_by_hand = facts.config.keys != KeySource::None && !is_unset(facts.config.bind);
    bind != facts.config.bind && (facts.own_file.is_some() || is_set_up_by_hand)
}

fn has_other_members(facts: &InitFacts) -> bool {
    facts.agent.as_ref().is_some_and(RunningAgent::has_other_members)
}

fn is_agent_encrypted(facts: &InitFacts) -> bool {
    facts.agent.as_ref().is_some_and(|agent| agent.info.is_encrypted == Some(true))
}

/// Checks that the service will be able to find the key, and that the agent will not allow unencrypted traffic.
fn check_key_is_enforced(facts: &InitFacts) -> Result<(), InitRefusal> {
    let config = &facts.config;
    if facts.has_key_variable {
        return Err(InitRefusal::KeyInEnvironment);
    }
    if matches!(&config.keys, KeySource::File(path) if path.is_relative()) {
        return Err(InitRefusal::RelativeKeyringFile);
    }
    if !config.encrypt_verify_incoming || !config.encrypt_verify_outgoing {
        return Err(InitRefusal::OptionalEncryption);
    }
    Ok(())
}

/// Checks that a new key would not cut this host off from a cluster.
fn check_host_is_not_cut_off(facts: &InitFacts, request: Request<'_>) -> Result<(), InitRefusal> {
    let config = &facts.config;
    let had_peers = config.has_seeds() || !facts.former_peers.is_empty();
    if config.keys != KeySource::None {
        if let StoredKeys::Missing(path) = &facts.keys
            && request.token.is_none()
            && (had_peers || is_agent_encrypted(facts))
        {
            return Err(InitRefusal::LostKeyring(path.clone()));
        }
        return Ok(());
    }
    if is_agent_encrypted(facts) {
        return Err(InitRefusal::KeyOnlyInAgent);
    }
    let would_lose_peers = had_peers && request.token.is_none() && !config.bind.ip().is_loopback();
    if has_other_members(facts) || would_lose_peers {
        return Err(InitRefusal::UnencryptedCluster);
    }
    Ok(())
}

/// Checks that a restart of the agent would not remove a `maintenance` tag, which would return the host to service.
fn check_maintenance_is_kept(facts: &InitFacts) -> Result<(), InitRefusal> {
    let Some(own) = facts.agent.as_ref().and_then(RunningAgent::own_member) else { return Ok(()) };
    for (name, value) in &own.tags {
        let is_kept = facts.config.tags_file.is_some() || facts.config.tags.0.get(name) == Some(value);
        if ResultTag::parse(value) == Some(ResultTag::Maintenance) && !is_kept {
            return Err(InitRefusal::EndsMaintenance(name.clone()));
        }
    }
    Ok(())
}

/// Checks that the stored keys match those in the running agent's memory. If they differ, a restart would discard the
/// in-memory keys, which may be the only ones that work.
fn check_agent_keeps_its_keys(facts: &InitFacts) -> Result<(), InitRefusal> {
    let in_memory = facts.agent.as_ref().and_then(|agent| agent.info.keys_checksum);
    match (&facts.keys, in_memory) {
        (StoredKeys::Present(keys), Some(checksum)) if keys.checksum() != checksum => {
            Err(InitRefusal::KeysDifferFromAgent)
        }
        _ => Ok(()),
    }
}

/// Checks that the keys of this host, if it has any, include the primary key of the token.
fn check_key_matches(facts: &InitFacts, token: &Token) -> Result<(), InitRefusal> {
    let StoredKeys::Present(keys) = &facts.keys else { return Ok(()) };
    if keys.keys().any(|key| key == token.keys.primary()) {
        return Ok(());
    }
    Err(InitRefusal::OtherKey)
}

/// Returns the new content of [`OWN_FILE`]: its current settings, plus any required settings that no configuration file
/// has.
fn complete_settings(facts: &InitFacts, bind: SocketAddr) -> OwnSettings {
    let config = &facts.config;
    let path_value = |path: PathBuf| Value::from(path.to_string_lossy());
    let mut settings = facts.own_settings.clone();
    if config.keys == KeySource::None {
        settings.set("keyring_file", path_value(default_keyring_file(facts.state_folder)));
    }
    if config.snapshot_path.is_none() {
        settings.set("snapshot_path", path_value(default_snapshot(facts.state_folder)));
    }
    if config.tags_file.is_none() {
        settings.set("tags_file", path_value(default_tags_file(facts.state_folder)));
    }
    if !config.rejoin_after_leave && !facts.has_rejoin_setting {
        settings.set("rejoin_after_leave", true.into());
    }
    // Always write `rpc_users`, even as an empty list, because the default checks users only at a loopback port without
    // `rpc_auth`. Another file may set it today, but could be deleted later. The lists of all files are merged, so the
    // empty list takes access away from nobody who is listed elsewhere.
    if !settings.contains("rpc_users") {
        settings.set("rpc_users", Value::Array(Vec::new()));
    }
    if bind != config.bind {
        settings.set("bind", bind.to_string().into());
    }
    settings
}

/// Copies the cluster label from the join token to `settings`. If the host has no keys yet, it is joining a different
/// cluster than before. The old label and seeds in `init.json` ([`OWN_FILE`]) are then discarded.
fn adopt_cluster(settings: &mut OwnSettings, facts: &InitFacts, token: &Token) -> Result<(), InitRefusal> {
    let gets_new_keys = matches!(facts.keys, StoredKeys::Missing(_));
    if facts.config.label != token.label {
        let is_replaceable = facts.config.label.is_empty() || (gets_new_keys && settings.contains("label"));
        if !is_replaceable {
            return Err(InitRefusal::OtherLabel);
        }
        settings.set("label", String::from_utf8_lossy(token.label.as_bytes()).into());
    }
    if gets_new_keys {
        settings.remove_seeds();
    }
    Ok(())
}

/// Adds the known members to the seeds, so that the agent finds its cluster again after the restart. This is needed in
/// two cases. Without a snapshot, the agent forgets its peers. After an address change, its peers try to reconnect to
/// the old address.
fn keep_peers(settings: &mut OwnSettings, facts: &InitFacts, bind: SocketAddr) {
    if bind == facts.config.bind && facts.config.snapshot_path.is_some() {
        return;
    }
    let mut peers = facts.agent.as_ref().map(RunningAgent::peers).unwrap_or_default();
    peers.extend(&facts.former_peers);
    settings.add_seeds(&peers);
}
