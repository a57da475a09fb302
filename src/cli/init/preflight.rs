//! Checks that a running agent would come up again after a restart. The user may have edited the configuration since
//! the agent started, and `serf init` cannot roll those edits back. So any mistake in them must be found before the
//! agent is stopped.

use super::address::announced_address;
use super::decision::Action;
use super::exclusion::{Refusal, find_refusal};
use super::host::{InitFacts, RunningAgent, default_files};
use super::plan::Plan;
use crate::config::{AgentConfig, ConfigSources, KeySource, StoredFiles};
use crate::daemon::findings::{Entrance, Findings, Ports, examine, lowest_service_port};
use crate::model::{Problem, problem};
use crate::newcomer::RefusalReason;
use crate::rpc::record::Startup;
use crate::system::restart_check::check_restart;
use crate::system::service::WORKING_FOLDER;
use std::path::Path;

/// Examines the configuration that the service will have after the plan has been carried out.
pub(super) fn examine_plan(facts: &InitFacts, sources: &ConfigSources, plan: &Plan) -> Findings<'static> {
    let mut config = AgentConfig { bind: plan.bind, ..facts.config.clone() };
    for path in [&mut config.snapshot_path, &mut config.tags_file].into_iter().flatten() {
        *path = Path::new(WORKING_FOLDER).join(&path);
    }
    // Exclude the keyring and the state directory from the check if they do not exist yet. This command is about to
    // create them.
    if plan.new_keyring.is_some() {
        config.keys = KeySource::None;
    }
    if !facts.state_folder.exists() {
        for file in [&mut config.snapshot_path, &mut config.tags_file] {
            file.take_if(|path| path.parent() == Some(facts.state_folder));
        }
    }
    let startup = facts.agent.as_ref().and_then(|agent| agent.info.startup());
    let ports = startup.map_or_else(Ports::default, |startup| Ports {
        held: Some(startup.addresses),
        starting_agent: None,
        lowest_allowed: lowest_service_port(&config, startup.files.snapshot.as_deref()),
    });
    let stops_agent = facts.agent.is_some() && plan.find_unaffected_agent(facts).is_none();
    examine(&config, sources, if stops_agent { Entrance::InitWithRestart } else { Entrance::Init }, &ports)
}

/// Checks that the restarted agent would keep its stored state, and its place in the cluster.
pub(super) fn check_agent_can_restart(facts: &InitFacts, plan: &Plan) -> Result<(), Problem> {
    let Some(agent) = &facts.agent else { return Ok(()) };
    if facts.own_file.is_some() {
        check_files_stay(facts, agent)?;
    }
    if plan.action == Action::Repeat { check_members_accept(&facts.config, agent) } else { Ok(()) }
}

/// Checks that an agent could start with the current files inside the service's sandbox.
pub(super) fn check_sandbox() -> Result<(), Problem> {
    check_restart().map(drop).map_err(|why| {
        problem!(
            "In the sandbox of the service: {why}\nIf you have changed the unit or replaced its folders, first run \
             'systemctl restart serf'."
        )
    })
}

/// Checks that `snapshot_path` and `tags_file` have not changed since the agent started. With new paths, the restarted
/// agent would lose its state: its known members, and the fact that it has been taken out of service.
fn check_files_stay(facts: &InitFacts, agent: &RunningAgent) -> Result<(), Problem> {
    let Some(Startup { files: running, flags, .. }) = agent.info.startup() else { return Ok(()) };
    let configured = StoredFiles::from_config(&facts.config);
    let defaults = default_files(facts.state_folder);
    for (key, flag, old, new) in [
        ("snapshot_path", "snapshot", running.snapshot, configured.snapshot.or(defaults.snapshot)),
        ("tags_file", "tags-file", running.tags, configured.tags.or(defaults.tags)),
    ] {
        let new = new.map(|path| Path::new(WORKING_FOLDER).join(path));
        let has_flag = flags.iter().any(|name| name == flag);
        if let Some(old) = old.filter(|old| !has_flag && new.as_ref() != Some(old)) {
            return Err(problem!(
                "'{key}' has changed, so the agent would forget what it has stored in {}. Stop the service, move the \
                 files whose names begin like that, and start it again.",
                old.display()
            ));
        }
    }
    Ok(())
}

/// Checks that the other members would accept an agent with the name, label and keys from the current configuration
/// files.
fn check_members_accept(config: &AgentConfig, agent: &RunningAgent) -> Result<(), Problem> {
    let own_addr = agent.own_member().map(|own| own.gossip_addr());
    let announced = announced_address(config);
    let has_moved = config.advertise.is_some() && own_addr != Some(announced);
    match find_refusal(config, announced, &agent.peers())? {
        // The name is taken by the running agent itself, which releases it when it stops.
        Some(Refusal { reason: RefusalReason::NameTaken { at, .. }, .. }) if Some(at) == own_addr => Ok(()),
        // The member saw the connection come from an address other than the advertised one, which is normal behind NAT.
        // Accept this if the running agent already advertises the same address.
        Some(Refusal { reason: RefusalReason::WrongSource { .. }, .. }) if !has_moved => Ok(()),
        Some(Refusal { member, reason: reason @ RefusalReason::WrongSource { .. } }) => Err(problem!(
            "The new 'advertise' cannot be confirmed: {member} {reason}. If it is right, restart the service yourself."
        )),
        None => Ok(()),
        Some(Refusal { member, reason }) => {
            Err(problem!("With the current files, the agent could not join again: {member} {reason}."))
        }
    }
}
