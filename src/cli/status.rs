//! `serf status`: sums up the cluster, and lists what needs attention.

use super::connection::{RPC_ADDR, RPC_AUTH, connect};
use super::console::{Console, Failure};
use super::format::FORMAT;
use crate::config::Flags;
use crate::config::options::{CommandSpec, Operands};
use crate::model::compact::CollectMap;
use crate::model::{ResultTag, TagKind, Text};
use crate::rpc::attention::{ClusterSummary, Concern, find_concerns, shorten};
use crate::rpc::record::AgentInfo;
use serde::Serialize;
use std::collections::BTreeMap;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "status",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Shows whether anything needs attention",
    about: "Sums up the members, the checks and the elections, as the local agent knows them. Lists everything that \
            needs attention, each with the next step. The exit status is 0 if nothing does, and 1 otherwise.",
    options: &[FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

/// Maximum number of checks, and of elections, in the text.
const MAX_LISTED: usize = 2;

#[derive(Serialize)]
struct Report {
    name: Text,
    /// Number of members that have not left.
    members: usize,
    alive: usize,
    encrypted: bool,
    checks: BTreeMap<Text, CheckCount>,
    /// Leader of each election, unless it has none or several.
    elections: BTreeMap<Text, Option<Text>>,
    attention: Vec<Concern>,
}

#[derive(Serialize)]
struct CheckCount {
    passing: usize,
    /// Number of alive members that have the check.
    members: usize,
}

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let failed = |why| Failure::from_request("Error querying agent", why);
    let mut client = connect(flags)?;
    let members = client.members().map_err(failed)?;
    let agent = client.agent_info().map_err(failed)?;
    let report = Report::new(&ClusterSummary::new(&|visit| members.iter().for_each(visit), &agent), &agent);
    let lines: Vec<_> =
        report.lines().iter().map(|line| console.reader.escape(line.as_bytes()).to_vec()).collect();
    let printed = console.print_json(&report).and_then(|()| console.print_line(lines.join(&b'\n')));
    match printed {
        // A reader such as `head` must not turn the result into a success.
        Ok(()) | Err(Failure::ReaderGone) if !report.attention.is_empty() => Err(Failure::Printed),
        printed => printed,
    }
}

impl Report {
    fn new(cluster: &ClusterSummary, agent: &AgentInfo) -> Report {
        let count = |tag| CheckCount {
            passing: cluster.members_with(tag, ResultTag::PASSING).count,
            members: cluster.num_with(tag),
        };
        let leaders = cluster.leaders(agent).into_iter();
        Report {
            name: agent.name.clone().unwrap_or_default(),
            members: cluster.num_running + cluster.num_failed,
            alive: cluster.num_running,
            encrypted: agent.is_encrypted == Some(true),
            checks: cluster.tags.names(TagKind::Check).map(|tag| (tag.clone(), count(tag))).collect_map(),
            elections: leaders
                .map(|(name, mut it)| (name, it.names.pop().filter(|_| it.count == 1)))
                .collect_map(),
            attention: find_concerns(cluster, agent),
        }
    }

    fn lines(&self) -> Vec<String> {
        let Report { name, members, alive, .. } = self;
        let place = match members {
            ..=1 => "the only member".to_string(),
            _ if alive == members => format!("one of {members} members, all alive"),
            _ => format!("one of {members} members, {alive} alive"),
        };
        let negation = if self.encrypted { "" } else { "not " };
        let mut lines = vec![format!("{name} is {place}. The cluster is {negation}encrypted.")];
        let checks = self.checks.iter().map(|(name, CheckCount { passing, members })| {
            format!(
                "{name} passes on {passing} of {members} {}",
                if *members == 1 { "member" } else { "members" }
            )
        });
        lines.extend(list_items("Checks:   ", checks.collect()));
        let elections = self.elections.iter().map(|(name, leader)| match leader {
            Some(leader) => format!("{name} is led by {leader}"),
            None => format!("{name} has no single leader"),
        });
        lines.extend(list_items("Elections:", elections.collect()));
        lines.extend((!self.attention.is_empty()).then(String::new));
        lines.push(
            if self.attention.is_empty() { "Nothing needs attention." } else { "Needs attention:" }.into(),
        );
        lines.extend(shorten(&self.attention).iter().map(|it| format!("  {}. {}", it.message, it.advice)));
        lines
    }
}

/// Returns a line with the first items, or `None` if there are none.
fn list_items(label: &str, mut items: Vec<String>) -> Option<String> {
    let others = items.len().saturating_sub(MAX_LISTED);
    items.truncate(MAX_LISTED);
    items.extend((others > 0).then(|| format!("and {others} more")));
    (!items.is_empty()).then(|| format!("{label} {}", items.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::record::MemberInfo;

    #[test]
    fn large_cluster_with_many_faults_fits_on_a_screen() {
        let member = |number: usize| MemberInfo {
            name: format!("m{number}").into(),
            status: if number.is_multiple_of(7) { "failed" } else { "alive" }.into(),
            tags: [(format!("check-{}", number % 50).into(), "critical".into())].into(),
            ..MemberInfo::default()
        };
        let members: Vec<_> = (0..10_000).map(member).collect();
        let agent = AgentInfo::from_entries("agent.name=m1");
        let cluster = ClusterSummary::new(&|visit| members.iter().for_each(visit), &agent);
        let lines = Report::new(&cluster, &agent).lines();
        assert!(lines.len() < 24, "{lines:#?}");
        assert_eq!(lines[4], "  1429 members have failed. See: serf members -status=failed");
        assert_eq!(lines.last().unwrap(), "  And 41 more. See: serf status -format=json");
    }
}
