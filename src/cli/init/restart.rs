//! Restarts the service, and confirms that the agent works with the new files.

use super::address::announced_address;
use super::exclusion::check_is_not_excluded;
use super::host::{POLL_INTERVAL, RunningAgent, ask_agent, connect, load_keys};
use super::plan::ExpectedMembers;
use super::token::Token;
use crate::config::AgentConfig;
use crate::model::{Context, NodeName, Problem, problem};
use crate::newcomer::{AskUntil, Newcomer};
use crate::rpc::KeyAction;
use crate::rpc::attention::SLOW_LINK_ADVICE;
use crate::system::service::{self, CONFIG_FOLDER};
use crate::wire::message::Source;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Maximum time for the restarted agent to respond, and to join.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(45);
pub(super) const SEE_LOG: &str =
    "The log of the agent shows the reason; under systemd, run 'journalctl -u serf'.";

/// Restart of the service, with the conditions that the agent has to meet afterwards.
pub(super) struct Restart<'a> {
    /// Configuration loaded from the newly written files.
    pub(super) config: &'a AgentConfig,
    pub(super) expected_members: &'a ExpectedMembers,
    pub(super) token: Option<&'a Token>,
    /// Flag that is set by a signal. It cancels the wait for the agent.
    pub(super) is_interrupted: &'a AtomicBool,
}

impl Restart<'_> {
    /// Restarts the service, and returns its agent. Returns `None` if this host has no service.
    pub(super) fn run(&self) -> Result<Option<RunningAgent>, Problem> {
        // After the restart, the new agent is told apart from the old one by its lower uptime. Uptime is reported in
        // whole seconds, so wait until the old agent's uptime is at least 1 s.
        if ask_agent(self.config).is_ok_and(|agent| agent.info.uptime == Some(Duration::ZERO)) {
            std::thread::sleep(Duration::from_secs(1));
        }
        let restarted_at = Instant::now();
        match service::restart() {
            None => Ok(None),
            Some(Ok(())) => self.confirm(restarted_at).map(Some),
            Some(Err(why)) if self.is_interrupted.load(Relaxed) => Err(problem!("{why}\nInterrupted.")),
            Some(Err(why)) => Err(problem!("{why}\n{SEE_LOG}")),
        }
    }

    /// Checks that the restarted agent works, and that other members reach it under its name and address.
    fn confirm(&self, restarted_at: Instant) -> Result<RunningAgent, Problem> {
        let agent = self.wait_for_agent(restarted_at).map_err(|why| problem!("{why}\n{SEE_LOG}"));
        // Use the name that the agent reports, because the service's flags can override the configured name.
        let name =
            agent.as_ref().ok().and_then(|agent| NodeName::new(agent.own_member()?.name.as_bytes()).ok());
        let agent = agent.and_then(|agent| {
            if agent.has_other_members() {
                check_is_reachable(self.config)?;
            } else {
                check_is_not_excluded(self.config, &agent)?;
            }
            Ok(agent)
        });
        // Ask the seeds once more whether they accept this host. Since the check before the restart, another host may
        // have taken this host's name, or the cluster's keys may have changed. A refusal takes precedence over any
        // error above, because it is probably the root cause.
        if let Some(token) = self.token
            && let Some(keys) = load_keys(&self.config.keys)?
        {
            let node = name.unwrap_or(self.config.node_name.clone());
            let source = Source { node, addr: announced_address(self.config) };
            let newcomer = Newcomer::new(keys, token.label.clone(), source, self.config.bind);
            let seeds = agent.as_ref().map_or(token.seeds.clone(), |agent| agent.choose_seeds(&token.seeds));
            newcomer.ask_seeds(&seeds, AskUntil::LastSeed).map_err(Problem::new)?;
        }
        agent
    }

    /// Waits until the agent runs with the new configuration, and has found the expected members. Also checks that the
    /// agent started after `restarted_at`, because an init script can report success while the old agent is still
    /// running.
    fn wait_for_agent(&self, restarted_at: Instant) -> Result<RunningAgent, Problem> {
        let start = Instant::now();
        loop {
            let problem = match ask_agent(self.config) {
                Ok(agent) if agent.info.uptime.is_none_or(|uptime| uptime > restarted_at.elapsed()) => {
                    "An agent is running that the service has not restarted. Stop it first.".into()
                }
                Ok(agent) if !agent.matches_config(self.config) => {
                    return Err(problem!("The agent does not use the settings in {CONFIG_FOLDER}."));
                }
                Ok(agent) => match self.expected_members.check(&agent) {
                    Ok(()) => return Ok(agent),
                    Err(problem) => problem,
                },
                Err(why) => problem!("The agent has not started: {why}"),
            };
            if self.is_interrupted.load(Relaxed) {
                return Err(problem!("Interrupted. {problem}"));
            }
            if start.elapsed() > START_TIMEOUT {
                return Err(problem);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Checks that at least one other member responds to a query. A response proves that the agent is reachable at its
/// announced address.
fn check_is_reachable(config: &AgentConfig) -> Result<(), Problem> {
    // Try twice, because a datagram can be lost.
    for _ in 0..2 {
        let listed = connect(config).and_then(|mut client| client.manage_keys(KeyAction::List, ""));
        if listed.context("Error asking the members")?.response.num_resp > 1 {
            return Ok(());
        }
    }
    Err(problem!(
        "No other member reaches this host. Check that its name is unique, that the firewalls allow UDP, and the \
         setting 'advertise'.\n{SLOW_LINK_ADVICE}"
    ))
}
