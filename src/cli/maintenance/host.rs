//! The checks and elections of the local host, and how `serf maintenance` prints them.

use crate::cli::console::{Console, Failure};
use crate::cli::leader::{find_leader, members_with_tag};
use crate::model::compact::{CollectMap, CollectSet};
use crate::model::{ResultTag, Role, Status, Text};
use crate::rpc::record::{AgentInfo, MemberInfo};
use crate::rpc::{Client, ClientError};
use crate::tasks::ElectionScript;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Clone)]
pub(super) struct Host {
    /// Tag of each check, or `None` if the check has no result yet.
    pub(super) checks: BTreeMap<Text, Option<ResultTag>>,
    pub(super) elections: BTreeMap<Text, Election>,
    agent: AgentInfo,
}

#[derive(Clone)]
pub(super) struct Election {
    /// This host's role in the election, according to its tag.
    role: Role,
    leader: Leader,
    pub(super) others: Others,
}

/// Whether another live member is ready to take over as leader. If there are several candidates, the best one
/// determines the value. The variants are ordered from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Others {
    Unable,
    /// Another member is either becoming the leader or stepping down. Its election tag has the same value in both
    /// cases.
    Changing,
    /// Another member is the leader, or is on standby.
    Ready,
}

#[derive(Clone, PartialEq, Eq)]
enum Leader {
    /// This host has won the election. Its `start` script may still be running.
    ThisHost,
    /// Another member has won the election, and its `start` script has succeeded.
    Other(Text),
    Nobody,
}

impl Election {
    /// Creates the state of an election from the members that have its tag.
    fn new(name: &Text, agent: &AgentInfo, members: &[MemberInfo]) -> Election {
        let others = members.iter().filter(|member| {
            member.status == Status::Alive.as_str() && Some(&member.name) != agent.name.as_ref()
        });
        let role = |member: &MemberInfo| member.tags.get(name).and_then(ResultTag::parse_role);
        let is_active =
            |leader: &Text| others.clone().any(|it| it.name == *leader && role(it) == Some(Role::Active));
        let leader = match find_leader(name, agent, members) {
            _ if agent.election(name).is_some_and(|election| election.is_leader) => Leader::ThisHost,
            Some(leader) if is_active(leader) => Leader::Other(leader.clone()),
            _ => Leader::Nobody,
        };
        let judge = |member| match role(member) {
            Some(Role::Standby) => Others::Ready,
            Some(Role::Active) if matches!(leader, Leader::Other(_)) => Others::Ready,
            Some(Role::Active | Role::Changing) => Others::Changing,
            _ => Others::Unable,
        };
        let others = others.clone().map(judge).max().unwrap_or(Others::Unable);
        Election { role: agent.role_in_tag(name).unwrap_or_default(), leader, others }
    }

    /// Returns whether this host is in maintenance for the election, and another member is the leader.
    pub(super) fn is_handed_over(&self) -> bool {
        self.is_in_maintenance() && matches!(self.leader, Leader::Other(_))
    }

    pub(super) fn is_in_maintenance(&self) -> bool {
        self.role == Role::Maintenance
    }

    fn describe(&self, has_led: bool) -> String {
        let role = if self.is_in_maintenance() { "out of service" } else { self.role.as_str() };
        match &self.leader {
            Leader::ThisHost => "this host leads".into(),
            Leader::Other(leader) if has_led => format!("{leader} has taken over"),
            Leader::Other(leader) => format!("{role}; {leader} leads"),
            Leader::Nobody => format!("{role}; no member leads at present"),
        }
    }
}

impl Host {
    pub(super) fn fetch(client: &mut Client) -> Result<Host, ClientError> {
        let agent = client.agent_info()?;
        // An agent that has just started reports its checks only as configured ones.
        let checks = agent.checks().map(|(name, _)| name).chain(agent.configured_checks());
        let checks = checks.map(|name| (name.clone(), agent.result_in_tag(name))).collect_map();
        let mut elections = BTreeMap::new();
        for name in &agent.election_names().chain(agent.configured_elections()).cloned().collect_set() {
            elections.insert(name.clone(), Election::new(name, &agent, &members_with_tag(client, name)?));
        }
        Ok(Host { checks, elections, agent })
    }

    pub(super) fn name(&self) -> Option<&Text> {
        self.agent.name.as_ref()
    }

    pub(super) fn names_in_maintenance(&self) -> impl Iterator<Item = &Text> {
        let names = self.checks.keys().chain(self.elections.keys());
        names.filter(|name| self.agent.result_in_tag(name) == Some(ResultTag::Maintenance))
    }

    pub(super) fn is_drained(&self, check: &Text) -> bool {
        self.agent.is_drained(check)
    }

    /// Returns the names of all elections, and of the checks whose tag is not `drained`.
    pub(super) fn undrained_names(&self) -> impl Iterator<Item = &Text> {
        let checks = self.checks.iter().filter(|(_, tag)| **tag != Some(ResultTag::Drained));
        checks.map(|(name, _)| name).chain(self.elections.keys())
    }

    /// Returns the health checks that a rollout has taken out of service (drained), as reported by the agent.
    pub(super) fn drained_checks(&self) -> impl Iterator<Item = &Text> {
        self.checks.keys().filter(|name| self.is_drained(name))
    }

    /// Returns an election whose `stop` script has failed.
    pub(super) fn failed_stop(&self) -> Option<&Text> {
        self.agent.failed_stops().next()
    }

    /// Returns an election whose `stop` script is overdue.
    pub(super) fn overdue_stop(&self) -> Option<&Text> {
        self.agent.overdue_scripts(ElectionScript::Stop).next()
    }

    /// Returns warnings for an operator who is about to restart or shut down this host during maintenance.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.names_in_maintenance().next().is_none() {
            return warnings;
        }
        for name in self.names_in_maintenance().filter(|name| self.is_drained(name)) {
            warnings.push(format!(
                "A rollout has drained '{name}', so 'serf maintenance off' needs a successful rollout first, or -force"
            ));
        }
        if self.agent.startup().is_some_and(|startup| startup.files.tags.is_none()) {
            warnings
                .push("A restart of the agent would end the maintenance. To keep it, set tags_file".into());
        }
        for name in
            self.elections.keys().filter(|name| self.agent.voters(name).is_some_and(|it| !it.has_spare()))
        {
            warnings.push(format!(
                "'{name}' has no majority without the vote of this host, so keep the agent running"
            ));
        }
        warnings
    }

    /// Prints the host's health checks and elections. `before` is the host's state when the command started.
    pub(super) fn print(&self, before: &Host, console: &mut Console<'_>) -> Result<(), Failure> {
        console.print_json(&self.to_json())?;
        let mut checks: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, tag) in &self.checks {
            checks.entry(describe_check(*tag)).or_default().push(name.to_string());
        }
        for (description, names) in checks {
            console.print_line(console.reader.escape(format!("{}: {description}", names.join(", "))))?;
        }
        for (name, election) in &self.elections {
            let has_led = before.elections.get(name).is_some_and(|it| it.leader == Leader::ThisHost);
            console.print_line(console.reader.escape(format!("{name}: {}", election.describe(has_led))))?;
        }
        Ok(())
    }

    fn to_json(&self) -> serde_json::Value {
        let maintenance = match self.names_in_maintenance().count() {
            0 => "off",
            count if count == self.checks.len() + self.elections.len() => "on",
            _ => "partial",
        };
        let checks = self.checks.iter().map(|(name, tag)| (name, tag.map(ResultTag::as_str))).collect_map();
        let elections = self.elections.iter().map(|(name, election)| {
            let leader = match &election.leader {
                Leader::ThisHost => self.agent.name.as_ref(),
                Leader::Other(leader) => Some(leader),
                Leader::Nobody => None,
            };
            (name, json!({ "role": election.role.as_str(), "leader": leader }))
        });
        json!({ "maintenance": maintenance, "checks": checks, "elections": elections.collect_map() })
    }
}

fn describe_check(tag: Option<ResultTag>) -> String {
    match tag {
        Some(ResultTag::Maintenance) => "out of service".into(),
        Some(ResultTag::PASSING) => "in service".into(),
        Some(ResultTag::Drained) => {
            "left as drained, not in maintenance; a rollout that succeeds returns it to service".into()
        }
        Some(other) => format!("not in maintenance; the result is {}", other.as_str()),
        None => "not in maintenance; no result yet".into(),
    }
}
