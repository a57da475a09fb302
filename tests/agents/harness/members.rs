//! Member lists of agents, and checks that several agents agree.

use super::agent::Agent;
use super::program::CommandOutput;
use serde_json::Value;
use serf::rpc::Client;
use serf::rpc::Text;
use serf::rpc::record::MemberInfo;
use std::net::SocketAddr;

/// Member as printed by `members -format=json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) addr: String,
    pub(crate) status: String,
    pub(crate) tags: Vec<(String, String)>,
}

impl Agent {
    /// Returns the members that this agent lists, sorted by name.
    pub(crate) fn members(&self) -> Result<Vec<Member>, String> {
        if let Some(records) = self.call_directly(Client::members) {
            let mut members: Vec<Member> = records?.iter().map(convert_record).collect();
            members.sort_by(|a, b| a.name.cmp(&b.name));
            return Ok(members);
        }
        let output = self.ctl(&["members", "-format=json"]);
        parse_members(&output).ok_or_else(|| format!("{} gave no list of members: {output}", self.name()))
    }
}

fn convert_record(record: &MemberInfo) -> Member {
    let text = |text: &Text| text.to_lossy().into_owned();
    Member {
        name: text(&record.name),
        addr: SocketAddr::new(record.addr.0, record.port).to_string(),
        status: record.status.clone(),
        tags: record.tags.iter().map(|(key, value)| (text(key), text(value))).collect(),
    }
}

fn parse_members(output: &CommandOutput) -> Option<Vec<Member>> {
    if output.code() != Some(0) {
        return None;
    }
    let list: Value = serde_json::from_str(&output.stdout).ok()?;
    list["members"].as_array()?.iter().map(parse_member).collect()
}

fn parse_member(member: &Value) -> Option<Member> {
    let text = |key: &str| member[key].as_str().map(str::to_string);
    let tag = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_string()));
    Some(Member {
        name: text("name")?,
        addr: text("addr")?,
        status: text("status")?,
        tags: member["tags"].as_object()?.iter().map(tag).collect::<Option<_>>()?,
    })
}

/// Checks that each viewer lists the expected members with these statuses. Other members are ignored.
pub(crate) fn check_statuses(viewers: &[&Agent], expected: &[(&str, &str)]) -> Result<(), String> {
    for viewer in viewers {
        let members = viewer.members()?;
        for (name, status) in expected {
            let seen = members.iter().find(|m| m.name == *name).map_or("unlisted", |m| &m.status);
            if seen != *status {
                return Err(format!("{} has {name} as {seen}, not {status}", viewer.name()));
            }
        }
    }
    Ok(())
}

/// Checks that each viewer lists this member as alive at this address.
pub(crate) fn check_alive_at(viewers: &[&Agent], name: &str, addr: &str) -> Result<(), String> {
    for viewer in viewers {
        let members = viewer.members()?;
        let seen = members.iter().find(|m| m.name == name).map(|m| (m.addr.as_str(), m.status.as_str()));
        if seen != Some((addr, "alive")) {
            return Err(format!("{} has {name} as {seen:?}", viewer.gossip()));
        }
    }
    Ok(())
}

/// Checks that each viewer lists exactly the expected members with these statuses.
pub(crate) fn check_exact_members(viewers: &[&Agent], expected: &[(&str, &str)]) -> Result<(), String> {
    let mut expected: Vec<(&str, &str)> = expected.to_vec();
    expected.sort_unstable();
    for viewer in viewers {
        let members = viewer.members()?;
        let mut seen: Vec<(&str, &str)> = members.iter().map(|m| (&*m.name, &*m.status)).collect();
        seen.sort_unstable();
        if seen != expected {
            return Err(format!("{} lists {seen:?}", viewer.name()));
        }
    }
    Ok(())
}

/// Compares the agent's own tags.
pub(crate) fn has_tags(agent: &Agent, expected: &str) -> Result<(), String> {
    let tags = agent.members()?.remove(0).tags;
    let tags = tags.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
    if tags == expected { Ok(()) } else { Err(tags) }
}
