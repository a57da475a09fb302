//! Checks that a running agent would work again after a restart. `serf init` cannot undo the changes that the user has
//! made to the files since the agent started, so mistakes in them have to be found while the agent still runs.

use super::address::announced_address;
use super::decision::Action;
use super::exclusion::{Refusal, find_refusal};
use super::host::{InitFacts, RunningAgent, default_files};
use super::plan::Plan;
use crate::cli::service_access::is_port_denied;
use crate::config::{AgentConfig, StoredFiles};
use crate::model::{Problem, problem};
use crate::newcomer::RefusalReason;
use crate::rpc::record::Startup;
use crate::system::service::WORKING_FOLDER;
use crate::system::sockets::is_local_address;
use crate::telemetry::check_syslog;
use nix::net::if_::if_nametoindex;
use std::fmt::Display;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

pub(super) fn check_agent_would_return(facts: &InitFacts, plan: &Plan) -> Result<(), Problem> {
    let Some(agent) = &facts.agent else { return Ok(()) };
    if plan.new_keyring.is_none() {
        crate::daemon::check_config(&facts.config, drop).map_err(Problem::new)?;
    }
    if facts.own_file.is_some() {
        check_files_stay(facts, agent)?;
    }
    if facts.config.enable_syslog {
        check_syslog().map_err(|why| {
            problem!("The agent would not start again: 'enable_syslog' is set, but no syslog daemon listens ({why}).")
        })?;
    }
    check_listeners(&facts.config, plan, agent)?;
    check_new_ports_are_allowed(&facts.config, plan, agent)?;
    if plan.action == Action::Repeat { check_members_accept(&facts.config, agent) } else { Ok(()) }
}

/// Checks that the paths of the snapshot and the tags file have not changed. Otherwise the restarted agent would lose
/// its members, its drains and its `maintenance` tags.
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

/// Returns whether two sockets cannot listen at these addresses at the same time.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() != 0
        && a.port() == b.port()
        && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}

/// Checks that the agent can listen at all addresses that are new.
fn check_listeners(config: &AgentConfig, plan: &Plan, agent: &RunningAgent) -> Result<(), Problem> {
    let refuse = |key: &str, value: &dyn Display, why: &str| {
        Err(problem!("The agent would not start again: '{key}' is {value}, {why}. Correct that setting."))
    };
    if let Some(name) = config.interface.as_deref().filter(|name| if_nametoindex(*name).is_err()) {
        return refuse("interface", &name, "and this host has no such interface");
    }
    let mut wanted = config.listeners();
    if let Some((key, addr)) = wanted.iter().find(|(_, addr)| !is_local_address(*addr)) {
        return refuse(key, addr, "and this host has no such address");
    }
    let Some(Startup { addresses: own, .. }) = agent.info.startup() else { return Ok(()) };
    wanted.push(("bind", plan.bind));
    for &(key, addr) in wanted.iter() {
        let mut others = wanted.iter().filter(|(other, at)| *other != key && overlap(addr, *at));
        // Overlapping addresses are no conflict if the agent already listens on this one, because `interface` can
        // narrow a wildcard address.
        if let Some((other, _)) = others.find(|(_, at)| *at == addr || !own.contains(&addr)) {
            return refuse(key, &addr, &format!("which '{other}' uses too"));
        }
        if own.iter().any(|own| overlap(addr, *own)) {
            continue;
        }
        let udp_error =
            UdpSocket::bind(addr).err().filter(|_| key == "bind" || Some(addr) == config.dns_addr);
        if TcpListener::bind(addr).err().or(udp_error).is_some_and(|why| why.kind() == ErrorKind::AddrInUse) {
            return refuse(key, &addr, "which another program uses");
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
        if startup.addresses.iter().all(|own| own.port() != port)
            && is_port_denied(port, config, startup.files.snapshot.as_deref())
        {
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
    let announced = announced_address(config);
    let has_moved = config.advertise.is_some() && own_addr != Some(announced);
    match find_refusal(config, announced, &agent.peers())? {
        // The name is taken by the running agent itself, which releases it when it stops.
        Some(Refusal { reason: RefusalReason::NameTaken { at, .. }, .. }) if Some(at) == own_addr => Ok(()),
        // Behind address translation, a working agent connects from another address than the one that it announces.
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
