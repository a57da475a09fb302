//! Decides what needs the attention of an operator, for `serf status`, `serf top` and the status page.
//!
//! The only sources are the list of members and the statistics of one agent. What HashiCorp's agent or an earlier release
//! does not report is left out.

mod highlights;
mod summary;
#[cfg(test)]
mod tests;

use super::record::{AgentInfo, MemberInfo};
use crate::membership::Contact;
use crate::model::{CheckState, ResultTag, Role, TagKind, Text, compact};
#[cfg(test)]
pub(crate) use highlights::MAX_CLASSIFIED_BYTES;
pub(crate) use highlights::{Highlight, is_running};
use serde::Serialize;
use std::time::Duration;
pub(crate) use summary::ClusterSummary;
use summary::{MAX_NAMES, MemberGroup};

/// Maximum number of concerns that are shown to a person. With the summary, they fit on one screen.
const MAX_CONCERNS: usize = 10;
/// Time for which dropped events are reported.
const DROP_NOTICE_TIME: Duration = Duration::from_secs(600);

/// Values of a check that does not pass, each with its description.
const CHECK_CONCERNS: [(ConcernKind, ResultTag, &str); 4] = [
    (ConcernKind::CriticalCheck, ResultTag::Check(CheckState::Critical), "is critical"),
    (ConcernKind::WarningCheck, ResultTag::Check(CheckState::Warning), "has a warning"),
    (ConcernKind::Drain, ResultTag::Drained, "is drained"),
    (ConcernKind::Maintenance, ResultTag::Maintenance, "is in maintenance"),
];

/// Subject of a [`Concern`]. The variants are ordered by urgency, so that a cause comes before its effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ConcernKind {
    Isolated,
    ContestedName,
    Leader,
    FailedMember,
    CriticalCheck,
    Election,
    WarningCheck,
    Drain,
    Maintenance,
    Unreached,
    UnwrittenFile,
    DroppedEvents,
    NoKey,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Concern {
    pub(crate) kind: ConcernKind,
    /// Sentence without its full stop.
    pub(crate) message: String,
    /// Next step for the operator.
    pub(crate) advice: String,
    /// Tag of the affected members, as `name=value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tag: Option<String>,
}

/// Returns all concerns, the most urgent first.
pub(crate) fn find_concerns(cluster: &ClusterSummary, agent: &AgentInfo) -> Vec<Concern> {
    let mut concerns = Concerns::default();
    concerns.add_failed_members(cluster);
    concerns.add_checks(cluster);
    concerns.add_elections(cluster, agent);
    concerns.add_connections(cluster, agent);
    concerns.add_losses(agent);
    compact::sort_by_key(&mut concerns.0, |concern| concern.kind);
    concerns.0
}

/// Returns the first concerns, and then a note with the number of the others.
pub(crate) fn shorten(concerns: &[Concern]) -> Vec<Concern> {
    let mut shown = Concerns(concerns.iter().take(MAX_CONCERNS).cloned().collect());
    if let Some(next) = concerns.get(MAX_CONCERNS) {
        let message = format!("And {} more", concerns.len() - MAX_CONCERNS);
        shown.add(next.kind, message, "See: serf status -format=json");
    }
    shown.0
}

#[derive(Default)]
struct Concerns(Vec<Concern>);

impl Concerns {
    fn add(&mut self, kind: ConcernKind, message: impl Into<String>, advice: impl Into<String>) {
        self.0.push(Concern { kind, message: message.into(), advice: advice.into(), tag: None });
    }

    fn add_failed_members(&mut self, cluster: &ClusterSummary) {
        if cluster.num_failed > MAX_NAMES {
            let message = format!("{} members have failed", cluster.num_failed);
            return self.add(ConcernKind::FailedMember, message, "See: serf members -status=failed");
        }
        for MemberInfo { name, status_age, .. } in &cluster.failed {
            let when =
                status_age.map_or("has failed".into(), |age| format!("failed {} ago", describe_age(age)));
            // Without `--`, a name could be taken for a flag.
            let separator = if name.starts_with("-") { "-- " } else { "" };
            let advice =
                format!("If it will not return: sudo serf force-leave -prune {separator}{}", quote(name));
            self.add(ConcernKind::FailedMember, format!("{name} {when}"), advice);
        }
    }

    /// Adds a concern if any running member has this value of a tag. `state` is its description before the names.
    fn add_tag(
        &mut self,
        kind: ConcernKind,
        cluster: &ClusterSummary,
        tag: &Text,
        value: ResultTag,
        state: &str,
    ) {
        let members = cluster.members_with(tag, value);
        let filter = format!("{tag}={}", value.as_str());
        let undo = format!("run there: sudo serf tags -delete={}", quote(tag));
        let advice = match members.count {
            0 => return,
            _ if kind == ConcernKind::Drain => format!("If serf jobs shows no running job, {undo}"),
            _ if kind == ConcernKind::Maintenance => format!("To end that, {undo}"),
            1 | 2 => "For the reason, run there: sudo serf info".into(),
            _ => format!("See: serf members -tag {}", quote(&filter.as_str().into())),
        };
        self.0.push(Concern {
            kind,
            message: format!("{tag} {state} on {members}"),
            advice,
            tag: Some(filter),
        });
    }

    fn add_checks(&mut self, cluster: &ClusterSummary) {
        for tag in cluster.tags.names(TagKind::Check) {
            for (kind, value, state) in CHECK_CONCERNS {
                self.add_tag(kind, cluster, tag, value, state);
            }
        }
    }

    fn add_elections(&mut self, cluster: &ClusterSummary, agent: &AgentInfo) {
        for (name, leaders) in cluster.leaders(agent) {
            if leaders.count == 0 {
                let advice = "For the reason, run on each voter: sudo serf info";
                self.add(ConcernKind::Leader, format!("{name} has no leader"), advice);
            } else if leaders.count > 1 {
                let advice =
                    "If this lasts, check that \"voters\" counts all voters. See: serf help elections";
                self.add(ConcernKind::Leader, format!("{name} has {} leaders", leaders.count), advice);
            }
            self.add_tag(ConcernKind::Election, cluster, &name, Role::Failed.into(), "cannot be led");
            self.add_tag(ConcernKind::Election, cluster, &name, Role::Isolated.into(), "reaches no majority");
            self.add_tag(
                ConcernKind::Maintenance,
                cluster,
                &name,
                ResultTag::Maintenance,
                "is in maintenance",
            );
        }
        for (name, warnings) in agent.group("leader_warnings") {
            self.add(ConcernKind::Election, format!("{name}: {warnings}"), "See: serf help elections");
        }
    }

    fn add_connections(&mut self, cluster: &ClusterSummary, agent: &AgentInfo) {
        if agent.contact == Some(Contact::Isolated) {
            let advice = "Check the network and the firewall of this host";
            self.add(ConcernKind::Isolated, "This agent reaches no other member", advice);
        } else if agent.awaits_first_join() && agent.expects_peers != Some(false) {
            self.add(ConcernKind::Isolated, "This agent has not found its cluster", "See: serf help missing");
        }
        if agent.is_name_contested == Some(true) {
            let advice = "Give one of the two hosts another node_name";
            self.add(ConcernKind::ContestedName, "Another agent claims the name of this one", advice);
        }
        for protocol in ["UDP", "TCP"] {
            let mut members = MemberGroup::default();
            agent
                .group("unreached")
                .filter(|(_, it)| **it == protocol)
                .for_each(|(name, _)| members.add(name));
            if members.count > 0 {
                let message = format!("This agent does not reach {members} directly over {protocol}");
                let advice = format!("Open the gossip port for {protocol} in both directions");
                self.add(ConcernKind::Unreached, message, advice);
            }
        }
        if cluster.is_in_network && agent.requires_key == Some(false) {
            self.add(ConcernKind::NoKey, "Other hosts can join without a key", "See: serf help security");
        }
    }

    fn add_losses(&mut self, agent: &AgentInfo) {
        for (content, _) in agent.group("unwritten") {
            let advice = "Check the free space and the log of the agent";
            self.add(ConcernKind::UnwrittenFile, format!("This agent cannot store the {content}"), advice);
        }
        if let Some(age) = agent.last_drop.filter(|age| *age < DROP_NOTICE_TIME) {
            let message = format!("An event handler missed events {} ago", describe_age(age.as_secs()));
            self.add(ConcernKind::DroppedEvents, message, "The log of the agent names them");
        }
    }
}

fn describe_age(seconds: u64) -> String {
    match seconds {
        0..2 => "a moment".into(),
        2..120 => format!("{seconds} seconds"),
        120..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Returns a text as one word for the shell. Other hosts choose their names, and the operator may paste the advice.
fn quote(text: &Text) -> String {
    let text = text.to_lossy();
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.=:".contains(&byte));
    if is_plain { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
