//! Checks that a running agent would work again after its restart. The files that the user has changed since its start
//! cannot be restored, so a fault in them has to be found while the agent still runs.

use super::address::announced_address;
use super::decision::Action;
use super::exclusion::{Refusal, find_refusal};
use super::host::{InitFacts, RunningAgent};
use super::plan::Plan;
use crate::cli::service_access::is_port_denied;
use crate::config::AgentConfig;
use crate::model::{Problem, problem};
use crate::newcomer::RefusalReason;
use crate::system::sockets::is_local_address;
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};

pub(super) fn check_agent_would_return(facts: &InitFacts, plan: &Plan) -> Result<(), Problem> {
    let Some(agent) = &facts.agent else { return Ok(()) };
    if plan.new_keyring.is_none() {
        crate::daemon::check_config(&facts.config, drop).map_err(Problem::new)?;
    }
    check_listeners(&facts.config, agent)?;
    check_new_ports_are_allowed(&facts.config, plan, agent)?;
    if plan.action == Action::Repeat { check_members_accept(&facts.config, agent) } else { Ok(()) }
}

/// Checks that the addresses of the listeners exist, and that no other program holds their ports.
fn check_listeners(config: &AgentConfig, agent: &RunningAgent) -> Result<(), Problem> {
    let own_ports = agent.info.startup().map(|startup| startup.ports);
    for (key, addr) in config.listeners() {
        let refuse = |why| {
            problem!("The agent would not start again: '{key}' is {addr}, {why}. Correct that setting.")
        };
        if !is_local_address(addr) {
            return Err(refuse("and this host has no such address"));
        }
        if own_ports.as_ref().is_none_or(|ports| ports.contains(&addr.port())) {
            continue;
        }
        let udp_error = UdpSocket::bind(addr).err().filter(|_| Some(addr) == config.dns_addr);
        if TcpListener::bind(addr).err().or(udp_error).is_some_and(|why| why.kind() == ErrorKind::AddrInUse) {
            return Err(refuse("which another program uses"));
        }
    }
    Ok(())
}

/// Checks that the user of the service may listen on the ports that the running agent does not have.
fn check_new_ports_are_allowed(
    config: &AgentConfig,
    plan: &Plan,
    agent: &RunningAgent,
) -> Result<(), Problem> {
    let Some(startup) = agent.info.startup() else { return Ok(()) };
    for (key, addr) in config.listeners().into_iter().chain([("bind", plan.bind)]) {
        let port = addr.port();
        if !startup.ports.contains(&port) && is_port_denied(port, config, startup.files.snapshot.as_deref()) {
            return Err(problem!(
                "The agent would not start again: '{key}' is {addr}, and that port needs CAP_NET_BIND_SERVICE. Choose \
                 another port, or give the service that capability ('serf help dns') and restart it yourself."
            ));
        }
    }
    Ok(())
}

/// Checks that the other members accept the name, the label and the keys in the files.
fn check_members_accept(config: &AgentConfig, agent: &RunningAgent) -> Result<(), Problem> {
    let own_addr = agent.own_member().map(|own| own.gossip_addr());
    match find_refusal(config, announced_address(config), &agent.peers())? {
        // The agent gives up its name when it stops.
        Some(Refusal { reason: RefusalReason::NameTaken { at, .. }, .. }) if Some(at) == own_addr => Ok(()),
        // Behind address translation, a working agent connects from another address than the one that it announces.
        None | Some(Refusal { reason: RefusalReason::WrongSource { .. }, .. }) => Ok(()),
        Some(Refusal { member, reason }) => {
            Err(problem!("With the current files, the agent could not join again: {member} {reason}."))
        }
    }
}
