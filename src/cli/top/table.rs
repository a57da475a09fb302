//! Draws the table of members, and formats durations, sizes and sparklines for its narrow columns.

use super::cluster::{Cluster, Peer};
use super::screen::{Screen, Style, TerminalCaps, display_width};
use super::view::Order;
use crate::model::{Moment, Status};
use std::time::Duration;

/// Number of spaces between two columns of the table.
pub(super) const GAP: usize = 2;
/// Minimum widths of the sparkline column and the tags column. If they do not both fit, the sparkline is left out.
const MIN_LINE: usize = 8;
const MIN_TAGS: usize = 12;
/// Widest value expected in the column that shows how long a member has had its status.
const MAX_AGE: &str = "9999d";
/// Preferred width of the tags column. The address column appears, and the sparkline grows, only once the tags have
/// this much room.
const WIDE_TAGS: usize = 36;

pub(super) fn status_style(status: Status) -> Style {
    match status {
        Status::Alive => Style::Good,
        Status::Leaving => Style::Notice,
        Status::Left => Style::Quiet,
        Status::Failed => Style::Bad,
    }
}

/// Horizontal position at which each table column starts. A hidden column starts at the same position as the next one.
pub(super) struct Columns {
    status: usize,
    since: usize,
    trip: usize,
    line: usize,
    agent: usize,
    address: usize,
    tags: usize,
}

impl Columns {
    /// Calculates the columns of the table from the members of the cluster and the width of the screen. Names have
    /// priority: the addresses, the sparkline and the tags are left out before names are shortened.
    pub(super) fn new(cluster: &Cluster, screen: &Screen) -> Columns {
        let fixed = "leaving".len() + MAX_AGE.len() + "9.99 ms".len() + 3 * GAP;
        let longest =
            cluster.peers.keys().map(|name| display_width(&name.to_lossy(), screen.terminal_caps)).max();
        let most = screen.width.saturating_sub(fixed).max("MEMBER".len());
        let name = longest.unwrap_or(0).clamp("MEMBER".len(), most);
        let status = name + GAP;
        let since = status + "leaving".len() + GAP;
        let trip = since + MAX_AGE.len() + GAP;
        let line = trip + "9.99 ms".len() + 1;
        // Show the type of agent only in a cluster that has both HashiCorp's agents and agents of this program.
        let hashicorp = cluster.peers.values().filter(|peer| peer.is_hashicorp()).count();
        let is_mixed = hashicorp > 0 && hashicorp < cluster.peers.len();
        let agent_width = if is_mixed { "HashiCorp".len() + GAP } else { 0 };
        let room = screen.width.saturating_sub(line + GAP + agent_width + MIN_TAGS);
        let spare = room.saturating_sub(MIN_LINE + WIDE_TAGS - MIN_TAGS);
        let longest = cluster.peers.values().map(|peer| peer.info.addr.0.to_string().len()).max();
        let needed = longest.unwrap_or(0).max("ADDRESS".len()) + GAP;
        let address_width = if needed <= spare { needed } else { 0 };
        // Spare width goes to the address column first. What is left over widens the sparkline.
        let spare = spare.saturating_sub(needed);
        let line_width = if room < MIN_LINE { 0 } else { MIN_LINE + (spare / 2).min(2 * MIN_LINE) };
        let agent = line + line_width + if line_width > 0 { GAP } else { 1 };
        let address = agent + agent_width;
        Columns { status, since, trip, line, agent, address, tags: address + address_width }
    }

    /// Draws the headings, and highlights the one by which the members are sorted.
    pub(super) fn draw_headings(&self, screen: &mut Screen, row: usize, order: Order, reversed: bool) {
        for (start, end, text, sorted) in [
            (0, self.status, "MEMBER", Some(Order::Name)),
            (self.status, self.since, "STATUS", Some(Order::Status)),
            (self.since + 2, self.trip, "FOR", Some(Order::Since)),
            (self.trip + 4, self.agent, "RTT", Some(Order::Trip)),
            (self.agent, self.address, "AGENT", None),
            (self.address, self.tags, "ADDRESS", None),
            (self.tags, usize::MAX, "TAGS", None),
        ] {
            let is_order = sorted == Some(order);
            let text = if is_order && reversed { format!("{text}^") } else { text.to_string() };
            screen.draw_text(row, start, end, &text, if is_order { Style::Accent } else { Style::Quiet });
        }
    }

    pub(super) fn draw_member(&self, screen: &mut Screen, row: usize, peer: &Peer, is_me: bool, now: Moment) {
        let status = peer.status();
        let text = if status == Status::Left { Style::Quiet } else { Style::Plain };
        screen.draw_text(row, 0, self.status - GAP, &peer.info.name.to_lossy(), text);
        screen.draw_text(row, self.status, self.since, status.as_str(), status_style(status));
        if let Some(since) = peer.status_age(now) {
            screen.draw_text_right(row, self.since, self.trip - GAP, &format_age(since), text);
        }
        if is_me {
            screen.draw_text_right(row, self.trip, self.line - 1, "here", Style::Quiet);
        } else if let Some(latest) = peer.last_round_trip() {
            screen.draw_text_right(row, self.trip, self.line - 1, &format_rtt(latest), text);
            let fitting = peer.trips.len().saturating_sub((self.agent - self.line).saturating_sub(GAP));
            let line = sparkline(peer.trips.iter().skip(fitting), screen.terminal_caps);
            screen.draw_text(row, self.line, self.agent - 1, &line, Style::Accent);
        }
        if peer.is_hashicorp() {
            screen.draw_text(row, self.agent, self.address.saturating_sub(GAP), "HashiCorp", text);
        }
        screen.draw_text(row, self.address, self.tags, &peer.info.addr.0.to_string(), text);
        let mut at = self.tags;
        let tags = peer.styled_tags();
        for (index, (tag, style)) in tags.iter().enumerate() {
            let separator = if index + 1 < tags.len() { "," } else { "" };
            at = screen.draw_text(row, at, usize::MAX, &format!("{tag}{separator}"), style.unwrap_or(text));
        }
    }
}

/// Characters of a sparkline from low to high, for terminals with and without block characters.
const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const SPARKLINE_ASCII: [char; 5] = ['_', '.', '-', '\'', '"'];

/// Formats an age with a single unit: `12s`, `5m`, `26h` or `12d`. Ages of up to 100 years fit into 6 characters.
pub(super) fn format_age(age: Duration) -> String {
    let seconds = age.as_secs();
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Formats a round-trip time with up to three digits: `0.42 ms`, `12.3 ms` or `208 ms`.
pub(super) fn format_rtt(trip: Duration) -> String {
    let ms = trip.as_secs_f64() * 1000.0;
    let decimals = match ms {
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    format!("{ms:.decimals$} ms")
}

/// Formats a size in megabytes, such as `7.1 MB`.
pub(super) fn format_megabytes(bytes: u64) -> String {
    match bytes {
        ..10_000_000 => format!("{}.{} MB", bytes / 1_000_000, bytes % 1_000_000 / 100_000),
        _ => format!("{} MB", bytes / 1_000_000),
    }
}

/// Draws round-trip times as a sparkline. The lowest bar is the minimum time. The full height stands for at least twice
/// the minimum, so that small jitter does not look like a spike.
pub(super) fn sparkline<'a>(trips: impl Iterator<Item = &'a Duration> + Clone, caps: TerminalCaps) -> String {
    let levels: &[char] = if caps.blocks { &BLOCKS } else { &SPARKLINE_ASCII };
    let least = trips.clone().min().map_or(0.0, Duration::as_secs_f64);
    let most = trips.clone().max().map_or(0.0, Duration::as_secs_f64);
    let range = (most - least).max(least).max(f64::MIN_POSITIVE);
    let top = levels.len() - 1;
    trips
        .filter_map(|trip| {
            let height = (trip.as_secs_f64() - least) / range * top as f64;
            levels.get((height.round() as usize).min(top))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_are_short() {
        for (seconds, text) in [
            (0, "0s"),
            (59, "59s"),
            (60, "1m"),
            (3_599, "59m"),
            (3_600, "1h"),
            (172_799, "47h"),
            (172_800, "2d"),
            (3_155_760_000, "36525d"),
        ] {
            assert_eq!(format_age(Duration::from_secs(seconds)), text);
        }
        for (micros, text) in [
            (20, "0.02 ms"),
            (9_994, "9.99 ms"),
            (9_996, "10.0 ms"),
            (99_960, "100 ms"),
            (80_000_000, "80000 ms"),
        ] {
            assert_eq!(format_rtt(Duration::from_micros(micros)), text);
        }
        assert_eq!(
            (format_megabytes(7_149_999), format_megabytes(64_000_000)),
            ("7.1 MB".into(), "64 MB".into())
        );
    }

    #[test]
    fn small_differences_of_round_trip_times_stay_low() {
        let caps = |blocks| TerminalCaps { colour: true, unicode: true, blocks };
        let line = |ms: &[u64], blocks| {
            let trips: Vec<Duration> = ms.iter().map(|ms| Duration::from_millis(*ms)).collect();
            sparkline(trips.iter(), caps(blocks))
        };
        assert_eq!(line(&[10, 10, 11, 10], true), "▁▁▂▁");
        assert_eq!(line(&[10, 20, 10], true), "▁█▁");
        assert_eq!(line(&[10, 100, 60], true), "▁█▅");
        assert_eq!(line(&[10, 100, 55, 32], false), "_\"-.");
        assert_eq!(line(&[], true), "");
        assert_eq!(line(&[0, 0], true), "▁▁");
    }
}
