//! Makes the agent leave its cluster for good, and stops the service.

use super::judgement::Membership;
use crate::agent::open_if_locked;
use crate::cli::connection::has_no_listener;
use crate::cli::init::exclusion::find_refusal;
use crate::cli::init::host::{AgentState, RunningAgent, connect, holds_snapshot, stop_service_and_wait};
use crate::config::{AgentConfig, BesideSnapshot};
use crate::membership::Contact;
use crate::model::{Problem, Text};
use crate::newcomer::RefusalReason;
use crate::rpc::record::{MemberInfo, RetireCall};
use crate::system::links;
use crate::system::service::WORKING_FOLDER;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

/// Whether the other members were told that this host leaves permanently.
#[derive(Clone, Copy)]
pub(super) enum Departure {
    /// The agent was connected to other members, and asked them to remove it from their member lists.
    Announced,
    /// The members may not have been told, because the agent was cut off, is HashiCorp's, or has not replied.
    /// The agent also leaves without this request if it lists a HashiCorp agent.
    Unannounced,
    NotRunning,
    /// No leave was announced, because another running member, at this address, has the same name as this host.
    NameOfOther(SocketAddr),
}

/// Maximum number of members that are asked whether another member has this host's name. Each member that is down
/// delays the command by seconds.
const MAX_ASKED_PEERS: usize = 2;

/// Returns the address of another running member that has the name of this host, for example if this host is its clone.
pub(super) fn find_namesake(membership: &Membership<'_>) -> Option<SocketAddr> {
    let mut peers = membership.agent.map(RunningAgent::peers).unwrap_or_default();
    for peer in membership.former_peers.iter().chain(&membership.seeds) {
        if peers.len() < MAX_ASKED_PEERS && !peers.contains(peer) {
            peers.push(*peer);
        }
    }
    peers.truncate(MAX_ASKED_PEERS);
    match find_refusal(membership.config, membership.addr(), &peers).ok()??.reason {
        RefusalReason::NameTaken { name, at, is_active: true } if Text::from(&name) == membership.name() => {
            Some(at)
        }
        _ => None,
    }
}

/// Tells the agent to hand over any leadership, leave the cluster and exit. `namesake` is the address of another member
/// with the same name, if there is one.
pub(super) fn retire(
    membership: &Membership<'_>,
    state: &AgentState,
    namesake: Option<SocketAddr>,
) -> Departure {
    let config = membership.config;
    let call = |skip_leave| connect(config).and_then(|mut client| client.call(&RetireCall { skip_leave }));
    if let Some(addr) = namesake {
        // Another member has the same name as this host. A leave message contains only the name, so it would remove
        // that member from the cluster. Therefore tell the agent to exit without leaving. This requires RPC, because an
        // agent that is stopped by the service manager would send a leave message.
        let _ = call(true);
        return Departure::NameOfOther(addr);
    }
    let agent = match state {
        AgentState::Answering(agent) => agent,
        AgentState::Absent => return Departure::NotRunning,
        AgentState::Silent(_) => return Departure::Unannounced,
    };
    if call(false).is_err() {
        // Fall back to a plain leave, because HashiCorp's agent does not support `retire`. If the leave fails too, the
        // service manager stops the agent later.
        let _ = connect(config).and_then(|mut client| client.leave());
        return Departure::Unannounced;
    }
    let is_connected = agent.has_other_members() && agent.info.contact == Some(Contact::Connected);
    let are_all_native = agent.members.iter().all(|member| member.dialect() == MemberInfo::NATIVE);
    if is_connected && are_all_native { Departure::Announced } else { Departure::Unannounced }
}

/// Returns the ids of `serf run` jobs whose scripts are still running after the agent has exited. While a script runs,
/// the process that supervises it holds a lock on a file whose name starts with the id.
pub(super) fn find_running_jobs(config: &AgentConfig) -> Vec<String> {
    let Some(snapshot) = &config.snapshot_path else { return Vec::new() };
    let folder = Path::new(WORKING_FOLDER).join(BesideSnapshot::JOBS.path(snapshot));
    let mut ids = Vec::new();
    for file in links::resolve(&folder).and_then(fs::read_dir).into_iter().flatten().flatten() {
        let id: String =
            file.file_name().to_string_lossy().chars().take_while(char::is_ascii_hexdigit).collect();
        if open_if_locked(&file.path()).is_some() && !ids.contains(&id) {
            ids.push(id);
        }
    }
    ids
}

/// Stops the service, and waits for the agent to exit, so that it cannot recreate the files that the reset deletes.
pub(super) fn stop_service(config: &AgentConfig) -> Result<(), Problem> {
    let is_running = || holds_snapshot(config) || !connect(config).is_err_and(|why| has_no_listener(&why));
    if !stop_service_and_wait(&is_running) {
        return Err("An agent is still running. Stop it, and repeat this command.".into());
    }
    Ok(())
}
