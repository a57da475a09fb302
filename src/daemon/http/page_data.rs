//! The response to `/status`, which has all data that the status page shows.

use super::lists::{stream_members, to_json};
use super::response::BodyStream;
use super::state::RecentEvent;
use crate::agent::Handle;
use crate::daemon::timeline::Timeline;
use crate::model::{Instances, Member, Moment, Status, TagKind, Text};
use crate::rpc::attention::{ClusterSummary, Concern, Highlight, TableCopy, find_concerns, shorten};
use crate::rpc::record::{AgentInfo, MemberInfo, TimelineEntry};
use crate::rpc::server::MemberList;
use crate::tasks::ElectionConfig;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of entries of the timeline on the status page, which loads all its data every two seconds.
const MAX_TIMELINE_ROWS: usize = 256;

/// Data for the status page, without the list of members.
#[derive(Serialize)]
pub(super) struct Overview {
    pub(super) me: String,
    /// Version of this program.
    pub(super) version: &'static str,
    /// Reason why this agent is unhealthy, or `None` if it is healthy.
    pub(super) trouble: Option<String>,
    /// Health score of this agent. It is 0 for a healthy agent.
    pub(super) score: u32,
    /// Whether the agent has no `rpc_auth`. If so, the output of checks is hidden, and `events` is empty.
    pub(super) is_restricted: bool,
    /// State and last output of each health check.
    pub(super) checks: BTreeMap<Text, Text>,
    /// Recent user events and queries, the newest first.
    pub(super) events: Vec<RecentEvent>,
}

/// Data for the status page that is derived from the members.
#[derive(Serialize)]
struct Services<'a> {
    attention: Vec<Concern>,
    /// Number of urgent entries in `attention`. They come first in the list.
    num_urgent: usize,
    check_names: Vec<&'a Text>,
    leadership: Vec<ElectionRow>,
    /// Latest entries of the timeline, the newest first.
    timeline: Vec<TimelineRow>,
    has_older_entries: bool,
}

#[derive(Serialize)]
struct TimelineRow {
    /// Milliseconds since 1970.
    time: u64,
    node: String,
    kind: &'static str,
    text: String,
    /// Changed tag with its new value, as `name=value`.
    tag: Option<String>,
    /// Number of earlier changes that the timeline has dropped.
    earlier: u64,
}

impl From<TimelineEntry> for TimelineRow {
    fn from(entry: TimelineEntry) -> TimelineRow {
        let text = entry.describe();
        let tag = entry.name.zip(entry.to).map(|(name, value)| format!("{name}={value}"));
        let TimelineEntry { time, node, kind, earlier, .. } = entry;
        TimelineRow { time, node, kind: kind.as_str(), text, tag, earlier }
    }
}

#[derive(Serialize)]
struct ElectionRow {
    name: Text,
    /// Names of the first few leaders.
    leaders: Vec<Text>,
    num_leaders: usize,
    /// Floating addresses of the election. Empty unless this agent is a candidate.
    addresses: Vec<String>,
    /// Most recent leader change. Available only if this agent is a voter.
    change: Option<LeaderChange>,
}

#[derive(Serialize)]
struct LeaderChange {
    /// Seconds since the change.
    age: u64,
    message: String,
}

fn list_elections(
    summary: &ClusterSummary,
    agent: &AgentInfo,
    configs: &[ElectionConfig],
    handle: &Handle,
) -> Vec<ElectionRow> {
    let now = handle.now();
    let mut rows = Vec::new();
    for (name, leaders) in summary.leaders(agent) {
        let floating =
            configs.iter().find(|config| config.name == name).and_then(|config| config.address.as_ref());
        let addresses = floating.iter().flat_map(|it| &it.addresses).map(|it| it.ip.to_string()).collect();
        let change =
            handle.elections().lock().history(&name, now).and_then(|mut history| history.changes.pop());
        let change =
            change.map(|it| LeaderChange { age: now.since(it.at).as_secs(), message: it.kind.to_string() });
        rows.push(ElectionRow {
            name,
            num_leaders: leaders.count,
            leaders: leaders.names,
            addresses,
            change,
        });
    }
    rows
}

#[derive(Serialize)]
struct StatusRow<'a> {
    name: &'a str,
    addr: SocketAddr,
    tags: BTreeMap<Text, Text>,
    /// Tags to highlight, because they show that a check is failing or that the member is a leader.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    highlights: BTreeMap<Text, Highlight>,
    /// Ports of the failing instances, for each check that has any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failing_ports: Vec<(Text, Vec<u16>)>,
    /// Names of the tags that the page hides as stale. For example, the last tags of a failed or left member may still
    /// say that a check passes or that the member is the leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outdated: Vec<Text>,
    status: &'a str,
    /// Seconds since the member's status last changed. `None` if the member was already alive when this agent joined.
    since: Option<u64>,
    /// Estimated round-trip time in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt: Option<u64>,
    /// Network coordinate in microseconds: the position, followed by the height.
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<Vec<i32>>,
}

/// Returns all data that the status page shows.
pub(super) fn status_page_json(
    overview: Overview,
    agent: &AgentInfo,
    elections: &[ElectionConfig],
    list: MemberList,
    handle: Handle,
    timeline: Timeline,
    now: Moment,
) -> BodyStream {
    // Iterate over a clone, so that `list` can still be streamed from its first member below.
    let summary =
        ClusterSummary::new(&TableCopy { members: list.clone().next_members(usize::MAX), now }, agent);
    let attention = shorten(&find_concerns(&summary, agent));
    let entries = timeline.list_latest(MAX_TIMELINE_ROWS + 1);
    let services = Services {
        num_urgent: attention.iter().filter(|concern| concern.kind.is_urgent()).count(),
        attention,
        check_names: summary.tags.names(TagKind::Check).collect(),
        leadership: list_elections(&summary, agent, elections, &handle),
        has_older_entries: entries.len() > MAX_TIMELINE_ROWS,
        timeline: entries.into_iter().take(MAX_TIMELINE_ROWS).map(TimelineRow::from).collect(),
    };
    // Merge the fields of `overview` and `services` into one JSON object, and leave it open for the `members` array.
    let before = format!(
        "{},{},\"members\":[",
        to_json(&overview).strip_suffix('}').unwrap_or_default(),
        to_json(&services).strip_circumfix('{', '}').unwrap_or_default(),
    );
    let classified = summary.tags;
    let row = move |member: &Member, since| {
        let (here, there) = {
            let members = handle.members();
            (members.coordinate(members.local_name()).copied(), members.coordinate(&member.name).copied())
        };
        let is_other = member.status == Status::Alive && member.name.to_lossy() != overview.me;
        let rtt = here.zip(there).filter(|_| is_other);
        let is_time_unknown = is_other && timeline.is_in_first_join(since);
        let micros = |seconds: &f64| (seconds * 1e6) as i32;
        let info = MemberInfo::from(member);
        let highlights = classified.highlights(&info);
        let with_ports =
            |check: &Text| (check.clone(), Instances::from_tags(&info.tags, check).failing_ports());
        to_json(&StatusRow {
            name: &member.name.to_lossy(),
            addr: member.addr,
            failing_ports: highlights.keys().map(with_ports).filter(|(_, ports)| !ports.is_empty()).collect(),
            highlights,
            outdated: classified.stale_tag_names(&info),
            tags: info.tags,
            status: member.status.as_str(),
            since: (!is_time_unknown).then(|| now.since(since).as_secs()),
            rtt: rtt.map(|(here, there)| here.distance_to(&there).as_micros() as u64),
            at: there.map(|there| there.position.iter().chain([&there.height]).map(micros).collect()),
        })
    };
    stream_members(before, "\n]}\n", list, row)
}
