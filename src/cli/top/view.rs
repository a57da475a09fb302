//! State of the display, and the effect of each key.

use super::cluster::{Cluster, Peer};
use super::keys::Key;
use crate::model::{Moment, Status, Tags, Text, compact};
use std::cmp::Reverse;
use std::time::Duration;

/// Order of the members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Order {
    /// Sorts by status in the order failed, leaving, alive, left. Among members with the same status, leaders and
    /// members with a failing check come first.
    #[default]
    Status,
    Name,
    /// Members whose status changed most recently come first.
    Since,
    /// Longest round-trip time first.
    Trip,
}

impl Order {
    fn next(self) -> Order {
        match self {
            Order::Status => Order::Name,
            Order::Name => Order::Since,
            Order::Since => Order::Trip,
            Order::Trip => Order::Status,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Page {
    #[default]
    Members,
    /// The list of members while the user types a filter.
    Filter,
    Member,
    Help,
}

/// State of the display.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) cluster: Cluster,
    /// Frozen copy of the cluster data, which is shown while the display is paused.
    pub(super) frozen: Option<Box<Cluster>>,
    pub(super) page: Page,
    pub(super) order: Order,
    pub(super) reversed: bool,
    pub(super) filter: String,
    selected: Option<Text>,
    /// Scroll position and number of visible rows of the member list when it was last drawn.
    pub(super) scroll_offset: usize,
    pub(super) rows: usize,
}

impl View {
    /// Returns the data to display: the paused copy, or the current data.
    pub(super) fn displayed_cluster(&self) -> &Cluster {
        self.frozen.as_deref().unwrap_or(&self.cluster)
    }

    /// Handles a key. Returns false if the key ends the program.
    pub(super) fn handle_key(&mut self, key: Key) -> bool {
        match (self.page, key) {
            (Page::Filter, Key::Char(c)) => self.filter.push(c),
            (Page::Filter, Key::Backspace) => drop(self.filter.pop()),
            (Page::Filter, Key::Enter) => self.page = Page::Members,
            (Page::Filter, Key::Escape) => {
                self.filter.clear();
                self.page = Page::Members;
            }
            (_, Key::Char('q')) => return false,
            (Page::Help, _) => self.page = Page::Members,
            (_, Key::Char('?' | 'h')) => self.page = Page::Help,
            (_, Key::Char(' ' | 'f')) => {
                self.frozen = self.frozen.is_none().then(|| Box::new(self.cluster.clone()));
            }
            (Page::Member, Key::Escape | Key::Enter | Key::Backspace) => self.page = Page::Members,
            (Page::Members, Key::Escape) => {
                self.filter.clear();
                self.selected = None;
            }
            (Page::Members, Key::Enter) => {
                let members = self.filtered_members();
                if let Some(peer) = members.get(self.selected_index(&members).unwrap_or(0)) {
                    self.selected = Some(peer.info.name.clone());
                    self.page = Page::Member;
                }
            }
            (Page::Members, Key::Char('/')) => self.page = Page::Filter,
            (Page::Members, Key::Char('s')) => self.order = self.order.next(),
            (Page::Members, Key::Char('r')) => self.reversed = !self.reversed,
            (_, key) => self.move_selection(key),
        }
        true
    }

    fn move_selection(&mut self, key: Key) {
        let members = self.filtered_members();
        let at = self.selected_index(&members);
        let page = self.rows.max(2) - 1;
        let to = match key {
            Key::Up | Key::Char('k') => at.map_or(0, |at| at.saturating_sub(1)),
            Key::Down | Key::Char('j') => at.map_or(0, |at| at + 1),
            Key::PageUp => at.map_or(0, |at| at.saturating_sub(page)),
            // Without a selection, act as if the last visible row were selected, so that the first PageDown scrolls.
            Key::PageDown => at.unwrap_or(page) + page,
            Key::End => usize::MAX,
            Key::Home => 0,
            _ => return,
        };
        let to = to.min(members.len().saturating_sub(1));
        self.selected = members.get(to).map(|peer| peer.info.name.clone());
    }

    /// Returns the members that match the filter, in the selected order.
    pub(super) fn filtered_members(&self) -> Vec<&Peer> {
        let words: Vec<String> = self.filter.split_whitespace().map(str::to_lowercase).collect();
        let members = self.displayed_cluster().peers.values();
        let mut members: Vec<&Peer> = members.filter(|peer| matches_filter(peer, &words)).collect();
        // The input is sorted by name and the sort is stable, so ties stay in name order. Members whose status age or
        // round-trip time is unknown come last.
        match self.order {
            Order::Name => {}
            Order::Status => compact::sort_by_key(&mut members, |peer| {
                let rank = match peer.status() {
                    Status::Failed => 0,
                    Status::Leaving => 1,
                    Status::Alive => 2,
                    Status::Left => 3,
                };
                (rank, peer.highlights.is_empty(), peer.highlights.values().min().copied())
            }),
            Order::Since => compact::sort_by_key(&mut members, |peer| {
                peer.status_age(Moment::NEVER).unwrap_or(Duration::MAX)
            }),
            Order::Trip => compact::sort_by_key(&mut members, |peer| Reverse(peer.last_round_trip())),
        }
        if self.reversed {
            members.reverse();
        }
        members
    }

    pub(super) fn selected_index(&self, members: &[&Peer]) -> Option<usize> {
        let selected = self.selected.as_ref()?;
        members.iter().position(|peer| peer.info.name == *selected)
    }
}

/// Returns whether each word of the filter occurs in the member's displayed data.
fn matches_filter(peer: &Peer, words: &[String]) -> bool {
    if words.is_empty() {
        return true;
    }
    let info = &peer.info;
    let tags = Tags(peer.info.tags.clone());
    let shown = format!("{} {} {tags} {} {}", info.name, info.status, info.addr.0, info.dialect());
    let shown = shown.to_lowercase();
    words.iter().all(|word| shown.contains(word))
}
