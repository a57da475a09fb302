//! Turns a `Decision` into a `Plan` by performing the steps that need I/O: generating a new key, and asking the cluster
//! in the join token whether it accepts this host.

use super::address::advertised_address;
use super::decision::{Action, Decision, find_up_to_date_agent};
use super::host::{InitFacts, RunningAgent, StoredKeys};
use super::settings::{OWN_FILE, OwnSettings};
use super::token::Token;
use crate::cli::keygen::random_key;
use crate::model::{Problem, problem};
use crate::newcomer::{AskUntil, Newcomer, RefusalReason, SeedsError};
use crate::wire::message::Source;
use crate::wire::seal::{Key, Keyring};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Changes that have passed all checks.
pub(super) struct Plan {
    pub(super) action: Action,
    pub(super) bind: SocketAddr,
    /// New content of `/etc/serf/init.json`.
    pub(super) settings: OwnSettings,
    pub(super) new_keyring: Option<NewKeyring>,
    pub(super) expected_members: ExpectedMembers,
}

/// Keyring file to create.
pub(super) struct NewKeyring {
    pub(super) path: PathBuf,
    pub(super) keys: Keyring,
}

/// Other members that the restarted agent has to find.
pub(super) enum ExpectedMembers {
    /// The agent may be alone.
    None,
    Any,
    /// The agent has to find one of these members of the token's cluster.
    OneOf(Vec<SocketAddr>),
}

impl ExpectedMembers {
    /// Checks that the agent lists the expected members.
    pub(super) fn check(&self, agent: &RunningAgent) -> Result<(), Problem> {
        match self {
            ExpectedMembers::OneOf(addrs) if !agent.lists_one_of(addrs) => {
                Err("The agent is running, but has not joined the cluster.".into())
            }
            ExpectedMembers::Any if !agent.has_other_members() => Err(problem!(
                "The agent finds no other member. Check that one is running. To change its address while none is, edit \
                 {OWN_FILE} yourself."
            )),
            ExpectedMembers::None | ExpectedMembers::Any | ExpectedMembers::OneOf(_) => Ok(()),
        }
    }

    /// Returns whether the currently running agent already lists the expected members.
    fn are_all_listed(&self, facts: &InitFacts) -> bool {
        facts.agent.as_ref().is_some_and(|agent| self.check(agent).is_ok())
    }
}

impl Plan {
    /// Returns the running agent if it already matches the plan, and therefore needs no restart.
    pub(super) fn find_unaffected_agent<'a>(&self, facts: &'a InitFacts) -> Option<&'a RunningAgent> {
        find_up_to_date_agent(facts, &self.settings, self.bind)
            .filter(|_| self.expected_members.are_all_listed(facts))
    }

    pub(super) fn new(facts: &InitFacts, decision: Decision, token: Option<&Token>) -> Result<Plan, Problem> {
        let new_keyring = match (&facts.keys, token) {
            (StoredKeys::Present(_), _) => None,
            (StoredKeys::Missing(path), Some(token)) => {
                Some(NewKeyring { path: path.clone(), keys: token.keys.clone() })
            }
            (StoredKeys::Missing(path), None) => {
                let key = Key::from_base64(random_key()?.as_str()).map_err(Problem::new)?;
                Some(NewKeyring { path: path.clone(), keys: Keyring::new(key) })
            }
        };
        let expected_members = match token {
            Some(token) => ExpectedMembers::OneOf(ask_cluster(facts, &decision, token)?),
            None if decision.expects_members => ExpectedMembers::Any,
            None => ExpectedMembers::None,
        };
        let mut settings = decision.settings;
        // The cluster has replied with a random sample of its members. Save them as seeds, unless this host has already
        // joined and has seeds. Otherwise every repeated `serf init` would add a new sample to the configuration file.
        if let ExpectedMembers::OneOf(members) = &expected_members
            && !(decision.action == Action::Repeat
                && facts.config.has_seeds()
                && expected_members.are_all_listed(facts))
        {
            settings.add_seeds(members);
        }
        Ok(Plan { action: decision.action, bind: decision.bind, settings, new_keyring, expected_members })
    }
}

/// Checks that the cluster of the token accepts this host. Returns the addresses of some members.
fn ask_cluster(facts: &InitFacts, decision: &Decision, token: &Token) -> Result<Vec<SocketAddr>, Problem> {
    let config = &facts.config;
    let keys = match &facts.keys {
        StoredKeys::Present(keys) => keys,
        StoredKeys::Missing(_) => &token.keys,
    };
    let addr = advertised_address(config).unwrap_or(decision.bind);
    let source = Source { node: config.node_name.clone(), addr };
    let newcomer = Newcomer::new(keys.clone(), token.label.clone(), source, decision.bind);
    let explain = |error| match error {
        SeedsError::Refused { reason: RefusalReason::NameTaken { at, .. }, .. } if at == config.bind => {
            problem!("The cluster lists this host at {at}. To change its address, leave out -join.")
        }
        other => Problem::new(other),
    };
    if decision.action == Action::Repeat {
        // This host has already joined. Only ask the seeds, and skip the firewall test. That test would have to bind
        // the gossip ports, which the running agent holds.
        let seeds =
            facts.agent.as_ref().map_or(token.seeds.clone(), |agent| agent.choose_seeds(&token.seeds));
        let acceptance = newcomer.ask_seeds(&seeds, AskUntil::LastSeed).map_err(explain)?;
        return Ok(acceptance.members);
    }
    let ports = newcomer.listen()?;
    let acceptance = newcomer.ask_seeds(&token.seeds, AskUntil::FirstAcceptance).map_err(explain)?;
    newcomer.check_firewalls(acceptance.seed, &ports)?;
    Ok(acceptance.members)
}
