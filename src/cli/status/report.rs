//! The report of `serf status`, as text and as JSON.

use super::member_keys::complete_keys;
use crate::cli::connection::is_on_this_host;
use crate::cli::console::{Console, Failure};
use crate::cli::date::Date;
use crate::cli::format::OutputReader;
use crate::model::compact::{self, CollectMap};
use crate::model::{ResultTag, Status, TagKind, Text, shorten_list};
use crate::rpc::attention::{
    ClusterSummary, Concern, ConcernKind, Expectation, find_concerns, is_running, shorten,
};
use crate::rpc::record::{AgentInfo, ElectionEvent, MemberInfo};
use crate::rpc::{Client, ClientConfig, ClientError};
use crate::system::outdated_agent;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of checks or elections to list on one line of the text report.
const MAX_LISTED: usize = 10;
/// Maximum number of members with the status `left` to list in the text report.
const MAX_LISTED_LEFT: usize = 5;
/// Maximum age of the events that a report mentions: leader changes, and temporary losses of a floating address.
const MAX_EVENT_AGE: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The report goes to the user who has asked for it.
    Inquiry,
    /// The report may be sent to other people and services, so it must not contain the output of scripts.
    Alert,
}

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) name: Text,
    /// First line of the text, which names what has changed. Set only with `-watch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) headline: Option<String>,
    /// Time at which the report was created. Set only with `-watch`, where a host that is cut off may deliver the
    /// report much later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<String>,
    /// Summary of the cluster. `None` if the agent does not respond.
    #[serde(flatten)]
    overview: Option<Overview>,
    pub(super) attention: Vec<Concern>,
}

#[derive(Serialize)]
struct Overview {
    /// Number of members that have not left.
    members: usize,
    alive: usize,
    /// Names of the members that are alive or leaving.
    #[serde(skip)]
    running: Vec<Text>,
    failed: Vec<FailedMember>,
    /// Names of the members that have left, the latest first.
    left: Vec<Text>,
    encrypted: bool,
    /// Number of the agent's keys, if the agent reports it.
    keys: Option<u64>,
    checks: BTreeMap<Text, CheckCount>,
    /// Leader of each election, or `None` if the election has no leader or more than one.
    elections: BTreeMap<Text, Option<Text>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_change: Option<RecentEvent>,
    /// Most recent temporary loss of a floating address on this host.
    #[serde(skip_serializing_if = "Option::is_none")]
    lapse: Option<RecentEvent>,
    /// Elections in which this host's `start` script has failed. The agent then ignores the host's `priority` setting.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lowered_priorities: Vec<Text>,
    /// Changed settings that take effect only after a restart of the agent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    needs_restart: Vec<Text>,
}

#[derive(Serialize)]
struct FailedMember {
    name: Text,
    /// Time of the failure, if the agent reports it.
    since: Option<Date>,
}

#[derive(Serialize)]
struct RecentEvent {
    election: Text,
    #[serde(skip)]
    age: Duration,
    time: Date,
    message: Text,
}

impl RecentEvent {
    /// Converts an election event for the report. Returns `None` if the event is older than `MAX_EVENT_AGE`.
    fn new(ElectionEvent { age, election, message }: ElectionEvent<'_>) -> Option<RecentEvent> {
        (age < MAX_EVENT_AGE).then(|| RecentEvent {
            election: election.clone(),
            age,
            time: Date::from_age(age),
            message: message.clone(),
        })
    }
}

#[derive(Serialize)]
struct CheckCount {
    passing: usize,
    /// Number of alive members that have the check.
    members: usize,
}

impl Report {
    /// Requests the report from the agent, to which `client` is connected with the settings `config`.
    pub(super) fn fetch(
        client: &mut Client,
        config: &ClientConfig,
        expectation: &Expectation,
        purpose: Purpose,
    ) -> Result<Report, ClientError> {
        let members = client.members()?;
        let mut agent = client.agent_info()?;
        if purpose == Purpose::Alert {
            agent.hide_script_output();
        }
        let mut report = Report::new(&members, &agent, expectation);
        if outdated_agent::is_running() && is_on_this_host(config) {
            report.attention.push(Concern::new(
                ConcernKind::SkippedUpgrade,
                "An upgrade has left the old agent running, because the new one would not have started",
                "Correct the error that 'sudo serf agent -check-config' prints, and then restart the service",
            ));
        }
        Ok(report)
    }

    pub(super) fn new(members: &[MemberInfo], agent: &AgentInfo, expectation: &Expectation) -> Report {
        let cluster = ClusterSummary::with_expectation(&members, agent, expectation);
        let mut attention = find_concerns(&cluster, agent);
        for concern in &mut attention {
            complete_keys(concern, members, expectation);
        }
        Report {
            name: agent.name.clone().unwrap_or_default(),
            headline: None,
            time: None,
            overview: Some(Overview::new(members, &cluster, agent)),
            attention,
        }
    }

    /// Returns a report which says that the agent could not be queried, and why.
    pub(super) fn without_agent(name: Text, why: &ClientError) -> Report {
        let (summary, advice) = if why.is_agent_unavailable() {
            ("The agent does not respond", "See: systemctl status serf")
        } else {
            ("The agent gives no report", "Correct -rpc-addr or the auth key, and restart this command")
        };
        let concern = Concern::new(ConcernKind::NoAgent, format!("{summary}: {why}"), advice);
        Report {
            name,
            headline: None,
            time: None,
            overview: None,
            attention: vec![concern.with_key(summary)],
        }
    }

    /// Returns the length of the agent's list of members.
    pub(super) fn num_listed(&self) -> usize {
        self.overview.as_ref().map_or(0, |overview| overview.members + overview.left.len())
    }

    /// Returns the names of the members that are alive or leaving, or `None` if the agent does not respond.
    pub(super) fn running_members(&self) -> Option<&[Text]> {
        self.overview.as_ref().map(|overview| &overview.running[..])
    }

    /// Returns the elections that have exactly one leader, each with that leader.
    pub(super) fn leaders(&self) -> impl Iterator<Item = (&Text, &Text)> {
        let elections = self.overview.iter().flat_map(|overview| &overview.elections);
        elections.filter_map(|(name, leader)| Some((name, leader.as_ref()?)))
    }

    /// Returns the time since the most recent leader change. Returns `None` if the affected election has no new leader
    /// yet.
    pub(super) fn age_of_completed_change(&self) -> Option<Duration> {
        let change = self.overview.as_ref()?.leader_change.as_ref()?;
        self.leaders().any(|(election, _)| *election == change.election).then_some(change.age)
    }

    pub(super) fn print(&self, console: &mut Console<'_>) -> Result<(), Failure> {
        console.print_json(self)?;
        console.print_json_line(self)?;
        console.print_line(self.to_text(console.reader))
    }

    pub(super) fn to_text(&self, reader: OutputReader) -> Vec<u8> {
        self.lines().iter().map(|line| reader.escape(line)).collect::<Vec<_>>().join(&b'\n')
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.headline.clone());
        match &self.overview {
            Some(overview) => lines.extend(overview.lines(&self.name)),
            None => lines.push(format!("{} has no information about the cluster.", self.name)),
        }
        lines.extend(self.time.iter().map(|time| format!("Time:      {time}")));
        lines.extend((!self.attention.is_empty()).then(String::new));
        lines.push(
            if self.attention.is_empty() { "Nothing needs attention." } else { "Needs attention:" }.into(),
        );
        lines.extend(shorten(&self.attention).iter().map(|it| format!("  {}. {}", it.message, it.advice)));
        lines
    }
}

impl Overview {
    fn new(members: &[MemberInfo], cluster: &ClusterSummary, agent: &AgentInfo) -> Overview {
        let count = |tag| CheckCount {
            passing: cluster.members_with(tag, ResultTag::PASSING).count,
            members: cluster.num_with(tag),
        };
        let mut left: Vec<_> = members.iter().filter(|it| it.status == Status::Left.as_str()).collect();
        compact::sort_by_key(&mut left, |member| member.status_age);
        let failed =
            members.iter().filter(|it| it.status == Status::Failed.as_str()).map(|it| FailedMember {
                name: it.name.clone(),
                since: it.status_age.map(|seconds| Date::from_age(Duration::from_secs(seconds))),
            });
        let leaders = cluster.leaders(agent).into_iter();
        Overview {
            members: cluster.num_running + cluster.num_failed,
            alive: cluster.num_running,
            running: members.iter().filter(|it| is_running(it)).map(|it| it.name.clone()).collect(),
            failed: failed.collect(),
            left: left.into_iter().map(|member| member.name.clone()).collect(),
            encrypted: agent.is_encrypted == Some(true),
            keys: agent.keyring_size,
            lowered_priorities: agent.lowered_priorities().cloned().collect(),
            needs_restart: agent.settings_that_need_restart().cloned().collect(),
            checks: cluster.tags.names(TagKind::Check).map(|tag| (tag.clone(), count(tag))).collect_map(),
            leader_change: agent.leader_change().and_then(RecentEvent::new),
            lapse: agent.latest_lapse().and_then(RecentEvent::new),
            elections: leaders
                .map(|(name, mut it)| (name, it.names.pop().filter(|_| it.count == 1)))
                .collect_map(),
        }
    }

    fn lines(&self, name: &Text) -> Vec<String> {
        let Overview { members, alive, .. } = self;
        let place = match members {
            ..=1 => "the only member".to_string(),
            _ if alive == members => format!("one of {members} members, all alive"),
            _ => format!("one of {members} members, {alive} alive"),
        };
        let negation = if self.encrypted { "" } else { "not " };
        let mut lines = vec![format!("{name} is {place}. The cluster is {negation}encrypted.")];
        lines.extend(list_items(
            "Have left:",
            self.left.iter().map(Text::to_string).collect(),
            MAX_LISTED_LEFT,
        ));
        let checks = self.checks.iter().map(|(name, CheckCount { passing, members })| match members {
            0 => format!("{name} has no running member"),
            1 => format!("{name} passes on {passing} of 1 member"),
            _ => format!("{name} passes on {passing} of {members} members"),
        });
        lines.extend(list_items("Checks:   ", checks.collect(), MAX_LISTED));
        let elections = self.elections.iter().map(|(name, leader)| match leader {
            Some(leader) => format!("{name} is led by {leader}"),
            None => format!("{name} has no single leader"),
        });
        lines.extend(list_items("Elections:", elections.collect(), MAX_LISTED));
        for (label, event) in [("Changed:", &self.leader_change), ("Lapsed: ", &self.lapse)] {
            if let Some(RecentEvent { election, time, message, .. }) = event {
                lines.push(format!("{label}   {election} at {time}, {message}"));
            }
        }
        let lowered = self.lowered_priorities.iter().map(Text::to_string).collect();
        if let Some(line) = list_items("Priority:  off in", lowered, MAX_LISTED) {
            lines.push(format!("{line} since a failed start. To turn it on, restart this agent"));
        }
        let waiting = self.needs_restart.iter().map(Text::to_string).collect();
        lines.extend(list_items("Restart:   needed to apply", waiting, MAX_LISTED));
        if let Some(keys @ 2..) = self.keys {
            lines.push(format!(
                "Keys:      {keys} are installed, as during a key change. See: serf help security"
            ));
        }
        lines
    }
}

/// Formats `label` and up to `limit` items as one line. Returns `None` if `items` is empty.
fn list_items(label: &str, items: Vec<String>, limit: usize) -> Option<String> {
    (!items.is_empty()).then(|| format!("{label} {}", shorten_list(items.iter(), limit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_cluster_with_many_faults_fits_on_a_screen() {
        let member = |number: usize| MemberInfo {
            name: format!("m{number}").into(),
            status: if number.is_multiple_of(7) { "failed" } else { "alive" }.into(),
            tags: [(format!("check-{}", number % 50).into(), "critical".into())].into(),
            ..MemberInfo::default()
        };
        let members: Vec<_> = (0..10_000).map(member).collect();
        let lines =
            Report::new(&members, &AgentInfo::from_entries("agent.name=m1"), &Expectation::default()).lines();
        assert!(lines.len() < 24, "{lines:#?}");
        assert_eq!(
            lines[4],
            "  1429 members have failed: m0, m7, m14, and 1426 more, and no member provides check-0, check-1, \
             check-10, and 47 more. See: serf members -status=failed"
        );
        assert_eq!(lines.last().unwrap(), "  And 41 more. See: serf status -format=json");
    }

    #[test]
    fn change_of_a_leader_is_shown_for_a_day() {
        for (age, is_shown) in [("23h59m", true), ("24h1m", false)] {
            let entries =
                format!("leader_change.age={age} leader_change.election=vip leader_change.message=moved");
            let report = Report::new(&[], &AgentInfo::from_entries(&entries), &Expectation::default());
            assert_eq!(report.lines()[1].ends_with(" UTC, moved"), is_shown);
            assert_eq!(report.attention, []);
        }
    }

    #[test]
    fn lowered_priority_has_a_line_but_is_no_concern() {
        let report = Report::new(
            &[],
            &AgentInfo::from_entries("lowered_priorities.vip=true"),
            &Expectation::default(),
        );
        assert!(report.lines()[1].starts_with("Priority:  off in vip since a failed start"));
        assert_eq!(report.attention, []);
    }

    #[test]
    fn ten_elections_are_listed() {
        let entries: String =
            ('a'..='k').map(|name| format!("leader.{name}=any leader_names.{name}=m ")).collect();
        let lines = Report::new(&[], &AgentInfo::from_entries(&entries), &Expectation::default()).lines();
        assert!(lines[1].ends_with("j is led by m, and 1 more"), "{lines:?}");
    }

    #[test]
    fn refusal_after_an_absence_of_the_agent_is_a_new_concern() {
        let keys = |why| Report::without_agent("a".into(), &why).attention.remove(0).keys;
        assert_eq!(keys(ClientError::Closed), keys(ClientError::TimedOut(Duration::ZERO)));
        assert_ne!(keys(ClientError::Closed), keys(ClientError::Server("Authentication required".into())));
    }

    #[test]
    fn healthy_cluster_takes_six_lines_and_names_the_members_that_left_last() {
        let member = |number: u64| MemberInfo {
            name: format!("m{number}").into(),
            status: if number < 2 { "alive" } else { "left" }.into(),
            status_age: Some(100 - number),
            tags: [("web".into(), "passing".into())].into(),
            ..MemberInfo::default()
        };
        let members: Vec<_> = (0..9).map(member).collect();
        let agent = AgentInfo::from_entries(
            "agent.name=m1 serf.encrypted=true native.keyring_size=2 leader.vip=active leader_names.vip=m1",
        );
        assert_eq!(
            Report::new(&members, &agent, &Expectation { min_running: 2, ..Expectation::default() }).lines(),
            [
                "m1 is one of 2 members, all alive. The cluster is encrypted.",
                "Have left: m8, m7, m6, m5, m4, and 2 more",
                "Checks:    web passes on 2 of 2 members",
                "Elections: vip is led by m1",
                "Keys:      2 are installed, as during a key change. See: serf help security",
                "Nothing needs attention.",
            ]
        );
    }
}
