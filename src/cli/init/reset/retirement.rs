//! Makes the agent leave its cluster for good, and stops the service.

use crate::agent::is_snapshot_in_use;
use crate::cli::connection::has_no_listener;
use crate::cli::init::host::{RunningAgent, connect};
use crate::cli::init::restart::POLL_INTERVAL;
use crate::cli::init::snapshot_backup::STOP_TIMEOUT;
use crate::config::AgentConfig;
use crate::membership::Contact;
use crate::model::Problem;
use crate::rpc::record::RetireCall;
use crate::system::service;
use std::time::Instant;

/// What the other members have been sent.
#[derive(Clone, Copy)]
pub(super) enum Departure {
    /// The agent had other members, and has sent them the request to forget it.
    Announced,
    /// The agent was stopped, cut off or of an earlier release, or has not replied.
    Unannounced,
}

/// Makes the agent hand over its elections, leave and exit. `agent` is its state, if it could be asked.
pub(super) fn retire(config: &AgentConfig, agent: Option<&RunningAgent>) -> Departure {
    let Some(agent) = agent else { return Departure::Unannounced };
    if connect(config).and_then(|mut client| client.call(&RetireCall)).is_err() {
        // Agents before 1.3.0 can only leave. If that fails as well, the service manager ends the agent.
        let _ = connect(config).and_then(|mut client| client.leave());
        return Departure::Unannounced;
    }
    let is_connected = agent.has_other_members() && agent.info.contact == Some(Contact::Connected);
    if is_connected { Departure::Announced } else { Departure::Unannounced }
}

/// Stops the service, and waits until no agent is left that could write its files again.
pub(super) fn stop_service(config: &AgentConfig) -> Result<(), Problem> {
    // The result proves nothing: stopping can fail because the agent has already exited.
    drop(service::stop());
    let is_running = || {
        config.snapshot_path.as_deref().is_some_and(is_snapshot_in_use)
            || !connect(config).is_err_and(|why| has_no_listener(&why))
    };
    let start = Instant::now();
    while is_running() {
        if start.elapsed() > STOP_TIMEOUT {
            return Err("An agent is still running. Stop it, and repeat this command.".into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
