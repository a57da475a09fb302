//! Draws the pages of `serf top`: the list of members with the latest events, the details of one member, and the help.

use super::cluster::Cluster;
use super::screen::{Screen, Style, TerminalCaps, display_width};
use super::table::{Columns, GAP, format_age, format_megabytes, format_rtt, sparkline, status_style};
use super::view::{Page, View};
use crate::model::{Moment, Status, Text};
use crate::rpc::record::AgentInfo;

/// Number of header rows at the top of the screen: one for the cluster, and one for the agent.
const HEADER_ROWS: usize = 2;
/// Number of columns between two notices in one row.
const NOTICE_GAP: usize = 3;
/// Number of queued messages above which the screen shows a warning. Shorter queues are normal for a busy agent.
const MANY_QUEUED: u64 = 100;
/// Width of the column that shows the kind of event. The longest entries are "updated" and "warning".
const EVENT_WIDTH: usize = "warning".len();
/// Text of the help page: a list of the keys, followed by a glossary.
const GUIDE: &str = "\
Up, Down    select a member; PageUp, PageDown, Home and End scroll faster
Enter       show the details of the selected member; Escape goes back
/           list only members with these words in name, status, address, tags
Escape      list all members again
s           sort by status, name, duration of the status, or round trip
r           reverse the order
Space       pause the display, and continue it
Ctrl-L      draw the screen again
Ctrl-Z      return to the shell; the command 'fg' continues this program
q, Ctrl-C   quit; the agent continues to run

FOR         how long the member has had its status
RTT         estimated round-trip time between this agent and the member
TAGS        Failing checks and the leaders of elections come first, in colour.
unhealthy   This agent receives responses late or not at all: its host is
            overloaded, the network loses packets, or many members failed.
dropped     The agent discarded messages in the last minute because a queue
            was full. 'serf info' shows which.";

impl View {
    /// Draws the current page on a screen of the given width and height.
    pub(super) fn draw(
        &mut self,
        (width, height): (usize, usize),
        caps: TerminalCaps,
        now: Moment,
    ) -> Screen {
        let mut screen = Screen::new(width, height, caps);
        match self.page {
            Page::Members | Page::Filter => self.draw_members(&mut screen, now),
            Page::Member => self.draw_member(&mut screen, now),
            Page::Help => {
                screen.draw_text(0, 0, usize::MAX, "Keys and terms", Style::Strong);
                for (row, line) in GUIDE.lines().enumerate() {
                    let (key, what) = line.split_at_checked(12).unwrap_or_default();
                    screen.draw_text(row + 2, 0, 12, key.trim_end(), Style::Accent);
                    screen.draw_text(row + 2, 12, usize::MAX, what, Style::Plain);
                }
            }
        }
        self.draw_footer(&mut screen);
        screen
    }

    fn draw_members(&mut self, screen: &mut Screen, now: Moment) {
        self.draw_header(screen, now);
        let cluster = self.displayed_cluster();
        let members = self.filtered_members();
        let mut notices = cluster.notices();
        if !self.filter.is_empty() {
            let text = format!("{} of {} shown: {}", members.len(), cluster.peers.len(), self.filter);
            notices.insert(0, (text, Style::Notice));
        }
        let headings_row = draw_notices(screen, &notices);
        let first_row = headings_row + 1;
        // Events get a quarter of the screen, plus any rows that the member list does not need.
        let room = screen.height().saturating_sub(first_row + screen.height() / 4 + 2);
        let is_cut = members.len() > room;
        // If the list does not fit on the screen, one row is reserved for a hint about scrolling.
        let hint_rows = if is_cut { 1 } else { 0 };
        let rows = members.len().clamp(1, room.saturating_sub(hint_rows).max(1));
        let selected = self.selected_index(&members);
        // The selected member is always visible, and the list scrolls no further than necessary.
        let above = selected.map_or(0, |selected| {
            let above = self.scroll_offset.min(members.len().saturating_sub(rows));
            above.clamp((selected + 1).saturating_sub(rows), selected)
        });
        let columns = Columns::new(cluster, screen);
        columns.draw_headings(screen, headings_row, self.order, self.reversed);
        if members.is_empty() {
            let why =
                if self.filter.is_empty() { "Loading the members." } else { "No member matches the filter." };
            screen.draw_text(first_row, 0, usize::MAX, why, Style::Quiet);
        }
        for (i, peer) in members.iter().enumerate().skip(above).take(rows) {
            let row = first_row + i - above;
            columns.draw_member(screen, row, peer, Some(&peer.info.name) == cluster.agent_name(), now);
            if Some(i) == selected {
                screen.highlight_row(row);
            }
        }
        if is_cut {
            let first = above + 1;
            let last = above + rows;
            let all = members.len();
            let text = format!("Members {first} to {last} of {all}. PageDown and PageUp scroll.");
            screen.draw_text(first_row + rows, 0, usize::MAX, &text, Style::Notice);
        }
        // Events are drawn from oldest to newest, and old events that do not fit are skipped.
        let top = first_row + rows + hint_rows + 1;
        let fitting = screen.height().saturating_sub(top + 2);
        let skipped = cluster.events.len().saturating_sub(fitting);
        for (row, event) in (top..).zip(cluster.events.iter().skip(skipped)) {
            let at = screen.draw_text(row, 0, usize::MAX, &event.clock, Style::Quiet) + GAP;
            screen.draw_text(row, at, usize::MAX, event.what, event.style);
            screen.draw_text(row, at + EVENT_WIDTH + GAP, usize::MAX, &event.text, Style::Plain);
        }
        self.scroll_offset = above;
        self.rows = rows;
    }

    /// Draws a row with the number of members, and a row about the agent.
    fn draw_header(&self, screen: &mut Screen, now: Moment) {
        let cluster = self.displayed_cluster();
        let end = screen.width;
        let members = match cluster.peers.len() {
            1 => "1 member".to_string(),
            count => format!("{count} members"),
        };
        let mut counts = vec![(members, Style::Plain)];
        for status in [Status::Failed, Status::Leaving, Status::Alive, Status::Left] {
            let count = cluster.peers.values().filter(|peer| peer.status() == status).count();
            if count > 0 {
                counts.push((format!("{count} {status}"), status_style(status)));
            }
        }
        if self.frozen.is_some() {
            counts.push(("PAUSED".to_string(), Style::Notice));
        }
        // A long agent name is truncated, because the member counts matter more.
        let taken: usize = counts.iter().map(|(text, _)| text.len() + 3).sum();
        let name = cluster.agent_name().map(Text::to_lossy).unwrap_or_default();
        let mut at = screen.draw_text(0, 0, end.saturating_sub(taken), &name, Style::Strong);
        for (text, style) in counts {
            at = screen.draw_text(0, at + 3, end, &text, style);
        }
        // A lost connection is shown even if the display is paused.
        if let Some(why) = &self.cluster.connection_error {
            let text = format!("No connection to the agent, trying again: {why}");
            screen.draw_text(1, 0, end, &text, Style::Bad);
        } else if let Some(agent) = &cluster.agent {
            draw_agent_stats(screen, agent, cluster, now);
        }
    }

    fn draw_member(&self, screen: &mut Screen, now: Moment) {
        self.draw_header(screen, now);
        let members = self.filtered_members();
        let Some(peer) = self.selected_index(&members).and_then(|at| members.get(at)) else {
            screen.draw_text(3, 0, usize::MAX, "This member is no longer in the list.", Style::Quiet);
            return;
        };
        let info = &peer.info;
        let status = peer.status();
        // The name is truncated to leave room for the longest status text, "leaving for 36525d".
        let at =
            screen.draw_text(3, 0, screen.width.saturating_sub(21), &info.name.to_lossy(), Style::Strong);
        let at = screen.draw_text(3, at + 3, usize::MAX, status.as_str(), status_style(status));
        if let Some(since) = peer.status_age(now) {
            screen.draw_text(3, at + 1, usize::MAX, &format!("for {}", format_age(since)), Style::Plain);
        }
        let program = if peer.is_hashicorp() { ", HashiCorp's agent" } else { "" };
        let mut lines = vec![
            ("address", info.gossip_addr().to_string()),
            ("protocol", format!("Serf protocol {}{program}", info.delegate_cur)),
        ];
        if let (Some(latest), Some(least), Some(most)) =
            (peer.last_round_trip(), peer.trips.iter().min(), peer.trips.iter().max())
        {
            let text =
                format!("{}, recently {} to {}", format_rtt(latest), format_rtt(*least), format_rtt(*most));
            lines.push(("round trip", text));
            lines.push(("", sparkline(peer.trips.iter(), screen.terminal_caps)));
        }
        let trouble =
            self.displayed_cluster().agent.as_ref().and_then(|agent| agent.probe_trouble(&info.name));
        lines.extend(trouble.map(|trouble| ("probes", trouble.to_string())));
        let tags = peer.styled_tags().into_iter().enumerate();
        let tags = tags.map(|(i, (tag, style))| (if i == 0 { "tags" } else { "" }, tag, style));
        let lines = lines.into_iter().map(|(name, text)| (name, text, None)).chain(tags);
        for (row, (name, text, style)) in lines.enumerate() {
            screen.draw_text(row + 5, 0, 12, name, Style::Quiet);
            screen.draw_text(row + 5, 13, usize::MAX, &text, style.unwrap_or(Style::Plain));
        }
    }

    fn draw_footer(&self, screen: &mut Screen) {
        let Some(row) = screen.height().checked_sub(1) else { return };
        let keys = match self.page {
            Page::Filter => {
                let at = screen.draw_text(row, 0, usize::MAX, &format!("/{}_", self.filter), Style::Strong);
                let keys = "Enter apply   Escape cancel";
                return screen.draw_text_right(row, at + 2, usize::MAX, keys, Style::Quiet);
            }
            Page::Members => "? help   / filter   s sort   Enter details   Space pause   q quit",
            Page::Member => "? help   Up/Down others   Escape back   q quit",
            Page::Help => "any key back   q quit",
        };
        let mut at = 0;
        for (key, what) in keys.split("   ").filter_map(|key| key.rsplit_once(' ')) {
            at = screen.draw_text(row, at, usize::MAX, key, Style::Strong);
            at = screen.draw_text(row, at + 1, usize::MAX, what, Style::Quiet) + 3;
        }
    }
}

/// Draws the notices side by side, wrapping to new rows as needed, but not beyond the upper half of the screen. Returns
/// the index of the first row below the notices.
fn draw_notices(screen: &mut Screen, notices: &[(String, Style)]) -> usize {
    let last_row = (screen.height() / 2).max(HEADER_ROWS + 1);
    let mut row = HEADER_ROWS;
    let mut at = 0;
    for (num_drawn, (text, style)) in notices.iter().enumerate() {
        if at > 0 && at + display_width(text, screen.terminal_caps) > screen.width {
            row += 1;
            at = 0;
        }
        if row == last_row {
            let text = format!("And {} more: serf status", notices.len() - num_drawn);
            screen.draw_text(row, 0, usize::MAX, &text, Style::Notice);
            break;
        }
        at = screen.draw_text(row, at, usize::MAX, text, *style) + NOTICE_GAP;
    }
    row + 1
}

/// Draws the row with the agent's statistics, omitting any that the agent does not report. The health score, the queue
/// length and dropped messages are shown only if they indicate a problem.
fn draw_agent_stats(screen: &mut Screen, agent: &AgentInfo, cluster: &Cluster, now: Moment) {
    let mut facts = Vec::new();
    if agent.health_score.is_some_and(|score| score > 0) {
        facts.push(("this agent is unhealthy".to_string(), Style::Notice));
    }
    if let Some(queued) = agent.queued_messages.filter(|queued| *queued > MANY_QUEUED) {
        facts.push((format!("{queued} messages queued"), Style::Notice));
    }
    if let Some(dropped) = agent.dropped_messages.filter(|_| cluster.has_recent_drops(now)) {
        facts.push((format!("{dropped} messages dropped"), Style::Notice));
    }
    if let Some(is_encrypted) = agent.is_encrypted {
        facts.push(((if is_encrypted { "encrypted" } else { "not encrypted" }).to_string(), Style::Quiet));
    }
    if let Some(bytes) = agent.resident_bytes {
        facts.push((format!("{} of memory", format_megabytes(bytes)), Style::Quiet));
    }
    if let Some(version) = &agent.version {
        facts.push((format!("Serf {version}"), Style::Quiet));
    }
    let mut at = 0;
    for (text, style) in facts {
        at = screen.draw_text(1, at, usize::MAX, &text, style) + 3;
    }
}
