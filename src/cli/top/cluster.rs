//! Data about the cluster that `serf top` has received from the agent: members, statistics and recent events.

use super::screen::Style;
use crate::model::{Moment, Status, Text, compact};
use crate::rpc::attention::{ClusterSummary, Concern, Highlight, find_concerns, is_running};
use crate::rpc::record::{AgentInfo, MemberInfo};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Maximum number of round-trip times that are stored for each member.
const MAX_TRIPS: usize = 32;
/// Maximum number of stored events. No terminal shows more.
const MAX_EVENTS: usize = 200;
/// Prefixes of log messages that report events, with the label and the style of each event. HashiCorp's agents write
/// the same messages.
const LOG_PREFIXES: [(&str, &str, Style); 7] = [
    ("serf: EventMemberJoin: ", "joined", Style::Good),
    ("serf: EventMemberFailed: ", "failed", Style::Bad),
    ("serf: EventMemberLeave: ", "left", Style::Quiet),
    ("serf: EventMemberUpdate: ", "updated", Style::Plain),
    ("serf: EventMemberReap: ", "removed", Style::Quiet),
    ("agent: Received event: user-event: ", "event", Style::Accent),
    ("agent: Received event: query: ", "query", Style::Accent),
];
/// Time during which the screen shows that messages were dropped.
const DROP_NOTICE_DURATION: Duration = Duration::from_secs(60);

/// Data from the agent, or a change of the connection.
#[derive(Debug)]
pub(super) enum AgentUpdate {
    /// The connection to the agent was established.
    Connected,
    /// The connection was lost or could not be established, for this reason.
    Lost(String),
    Members(Vec<MemberInfo>),
    /// Statistics of the agent, as in `serf info`.
    Stats(Box<AgentInfo>),
    /// Estimated round-trip times from the agent to each member.
    RoundTrips(Vec<(Text, Duration)>),
    /// A line of the agent's log.
    Log(Text),
}

#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) info: MemberInfo,
    /// Age of the member's status, with the time at which it was measured. HashiCorp's agents do not report the
    /// age. With such an agent, the field is `None` until `serf top` sees the status change.
    status_age_at: Option<(Duration, Moment)>,
    /// Estimated round-trip times, from oldest to newest.
    pub(super) trips: VecDeque<Duration>,
    /// Tags that mark a failing health check or an election leader.
    pub(super) highlights: BTreeMap<Text, Highlight>,
}

impl Peer {
    pub(super) fn status(&self) -> Status {
        Status::from_name(&self.info.status).unwrap_or(Status::Failed)
    }

    /// Returns how long the member has had its status.
    pub(super) fn status_age(&self, now: Moment) -> Option<Duration> {
        self.status_age_at.map(|(age, at)| age.saturating_add(now.since(at)))
    }

    /// Returns the latest estimated round-trip time, if the member is alive or leaving.
    pub(super) fn last_round_trip(&self) -> Option<Duration> {
        self.trips.back().copied().filter(|_| is_running(&self.info))
    }

    /// Returns whether the member runs HashiCorp's Serf. Returns false for members that have left or failed, because
    /// the agent labels all of them as HashiCorp's, even if they were not.
    pub(super) fn is_hashicorp(&self) -> bool {
        is_running(&self.info) && self.info.dialect() != MemberInfo::NATIVE
    }

    /// Returns each tag as `name=value` with its style if it is highlighted. Highlighted tags come first, so that they
    /// are visible on a narrow screen.
    pub(super) fn styled_tags(&self) -> Vec<(String, Option<Style>)> {
        let highlight = |tag: &Text| self.highlights.get(tag).copied();
        let mut tags: Vec<_> =
            self.info.tags.iter().map(|(tag, value)| (highlight(tag), tag, value)).collect();
        compact::sort_by_key(&mut tags, |(highlight, ..)| (highlight.is_none(), *highlight));
        let shaded = tags.into_iter();
        shaded.map(|(kind, tag, value)| (format!("{tag}={value}"), kind.map(highlight_style))).collect()
    }
}

fn highlight_style(highlight: Highlight) -> Style {
    match highlight {
        Highlight::Critical => Style::Bad,
        Highlight::Warning => Style::Notice,
        Highlight::Leader => Style::Accent,
    }
}

/// An event parsed from the agent's log. The log is used instead of an event stream, because the log also contains
/// events from before `serf top` started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterEvent {
    /// Time of day on the host of the agent.
    pub(super) clock: String,
    pub(super) what: &'static str,
    pub(super) style: Style,
    /// Names of the members, name of the event, or text of the log message.
    pub(super) text: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Cluster {
    pub(super) peers: BTreeMap<Text, Peer>,
    summary: ClusterSummary,
    /// Statistics of the connected agent. `None` until its first reply.
    pub(super) agent: Option<AgentInfo>,
    dropped_at: Option<Moment>,
    /// Recent events, from oldest to newest.
    pub(super) events: VecDeque<ClusterEvent>,
    /// Reason why the connection to the agent is down, if it is.
    pub(super) connection_error: Option<String>,
}

impl Cluster {
    /// Returns the notices to show above the member list: first the problems, most urgent first, and then the leader of
    /// each election.
    pub(super) fn notices(&self) -> Vec<(String, Style)> {
        let unknown = AgentInfo::default();
        let agent = self.agent.as_ref().unwrap_or(&unknown);
        let notice = |it: Concern| (it.message, if it.kind.is_urgent() { Style::Bad } else { Style::Notice });
        let led = self.summary.leaders(agent).into_iter().filter(|(_, leaders)| leaders.count == 1);
        let leaders = led.map(|(election, leader)| (format!("{leader} leads {election}"), Style::Accent));
        find_concerns(&self.summary, agent).into_iter().map(notice).chain(leaders).collect()
    }

    pub(super) fn handle_update(&mut self, update: AgentUpdate, now: Moment) {
        match update {
            AgentUpdate::Connected => {
                self.connection_error = None;
                // The agent resends its recent log lines on every new connection, so old events would appear twice.
                self.events.clear();
            }
            AgentUpdate::Lost(why) => self.connection_error = Some(why),
            AgentUpdate::Members(members) => {
                let mut old = std::mem::take(&mut self.peers);
                let since_now = (!old.is_empty()).then_some((Duration::ZERO, now));
                let unknown = AgentInfo::default();
                let agent = self.agent.as_ref().unwrap_or(&unknown);
                self.summary = ClusterSummary::new(&members.as_slice(), agent);
                for mut info in members {
                    for tag in self.summary.tags.stale_tag_names(&info) {
                        info.tags.remove(&tag);
                    }
                    let highlights = self.summary.tags.highlights(&info);
                    let reported_age = info.status_age.map(|age| (Duration::from_secs(age), now));
                    let previous = old.remove(&info.name);
                    let known_age = match &previous {
                        Some(previous) if previous.info.status == info.status => previous.status_age_at,
                        _ => since_now,
                    };
                    let trips = previous.map(|previous| previous.trips).unwrap_or_default();
                    let status_age_at = reported_age.or(known_age);
                    self.peers.insert(info.name.clone(), Peer { info, status_age_at, trips, highlights });
                }
            }
            AgentUpdate::Stats(agent) => {
                if let Some(before) = self.dropped_message_count()
                    && agent.dropped_messages.is_some_and(|count| count > before)
                {
                    self.dropped_at = Some(now);
                }
                self.agent = Some(*agent);
            }
            AgentUpdate::RoundTrips(trips) => {
                for (name, trip) in trips {
                    let Some(peer) = self.peers.get_mut(&name) else { continue };
                    peer.trips.push_back(trip);
                    if peer.trips.len() > MAX_TRIPS {
                        peer.trips.pop_front();
                    }
                }
            }
            AgentUpdate::Log(line) => self.events.extend(parse_log_line(&line.to_lossy())),
        }
        if self.events.len() > MAX_EVENTS {
            self.events.pop_front();
        }
    }

    pub(super) fn agent_name(&self) -> Option<&Text> {
        self.agent.as_ref()?.name.as_ref()
    }

    fn dropped_message_count(&self) -> Option<u64> {
        self.agent.as_ref()?.dropped_messages
    }

    /// Returns whether the agent has dropped messages within the last minute.
    pub(super) fn has_recent_drops(&self, now: Moment) -> bool {
        self.dropped_at.is_some_and(|at| now.since(at) < DROP_NOTICE_DURATION)
    }
}

/// Parses a line of the agent's log, such as `2026/11/22 15:41:34 [WARN] memberlist: …`. Returns `None` if the line
/// reports neither an event nor a problem.
fn parse_log_line(line: &str) -> Option<ClusterEvent> {
    let mut parts = line.splitn(4, ' ').skip(1);
    let clock = parts.next()?;
    let level = parts.next()?;
    let text = parts.next()?;
    let (what, style, text) = match level {
        "[WARN]" => ("warning", Style::Notice, text),
        "[ERR]" => ("error", Style::Bad, text),
        _ => LOG_PREFIXES
            .iter()
            .find_map(|(start, what, style)| Some((*what, *style, text.strip_prefix(start)?)))?,
    };
    Some(ClusterEvent { clock: clock.to_string(), what, style, text: text.to_string() })
}
