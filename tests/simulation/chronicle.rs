//! Record of everything that decides which user events a member has to run. `event_law` evaluates it.

use crate::process::Pid;
use crate::world::World;
use serf::model::{Moment, UserEvent};
use serf::wire::delta::DeltaMessage;
use serf::wire::message::PeerState;
use serf::wire::stream::StreamMessage;
use std::net::SocketAddr;

/// Beginning of the line of a snapshot that has the clocks of the cluster and the times of the joins.
pub(crate) const CLUSTER_LINE: &str = "# cluster: ";

/// Relation of a process to the earlier processes on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The process is a new member.
    Installed,
    /// The process has the snapshot of this process.
    Restarted(Pid),
    /// The process has the snapshot of this process, but the host is now in another network.
    Moved(Pid),
}

#[derive(Clone, Debug)]
pub(crate) enum Entry {
    Started(Origin),
    /// The process has written its clocks to the snapshot, or has stopped cleanly.
    Saved,
    Ended,
    /// The table of the process lists the name and the address of another process as active, or reconnects to it.
    Lists {
        other: Pid,
        since: Moment,
    },
    /// The process has sent the user event with this payload.
    Sent(Vec<u8>),
    /// A client has received the event, or its handler has started.
    Ran(UserEvent),
    /// The process has sent its state on the stream with this id.
    StateSent(u64),
    /// The process has received the state that was last sent on the stream with this id.
    StateReceived(u64),
}

/// Entries in the order in which they have happened, each with its time and process.
pub(crate) type Chronicle = Vec<(Moment, Pid, Entry)>;

/// Returns whether the message is the first one of its sender in a sync.
fn has_state(message: &StreamMessage) -> bool {
    matches!(
        message,
        StreamMessage::PushPull(_) | StreamMessage::Delta(DeltaMessage::Hello(_) | DeltaMessage::Compare(_))
    )
}

impl World {
    /// Adds an entry to the chronicle, if it is enabled.
    pub(crate) fn chronicle(&mut self, pid: Pid, entry: Entry) {
        let Some(mut chronicle) = self.chronicle.take() else { return };
        self.trace(|| match &entry {
            Entry::Sent(payload) => format!("process {pid} sends {}", payload.escape_ascii()),
            Entry::Ran(event) => {
                format!("process {pid} runs {}, {:?}", event.payload.escape_ascii(), event.stamp)
            }
            _ => format!("process {pid}: {entry:?}"),
        });
        chronicle.push((self.now, pid, entry));
        self.chronicle = Some(chronicle);
    }

    pub(crate) fn chronicle_snapshot_lines(&mut self, pid: Pid, lines: &[u8]) {
        if self.chronicle.is_none() {
            return;
        }
        for line in String::from_utf8_lossy(lines).lines().filter(|line| line.starts_with(CLUSTER_LINE)) {
            self.trace(|| format!("process {pid} writes {line}"));
            self.chronicle(pid, Entry::Saved);
        }
    }

    /// Records whether the table of one process lists the process at an address as active.
    pub(crate) fn chronicle_listing(&mut self, pid: Pid, addr: SocketAddr) {
        let Some(other) = self.at(addr).filter(|other| self.chronicle.is_some() && *other != pid) else {
            return;
        };
        let row = self.node(pid).members().row_at(&self.processes[other].name, addr);
        if let Some(row) = row.filter(|row| row.is_active()) {
            let since = self.processes[pid].clock.global(row.state_since);
            self.chronicle(pid, Entry::Lists { other, since });
        }
    }

    /// Records whether a request lists the process to which it goes as suspected or failed.
    pub(crate) fn chronicle_reconnect(&mut self, pid: Pid, to: SocketAddr, request: &StreamMessage) {
        let (StreamMessage::PushPull(state), Some(other)) = (request, self.at(to)) else { return };
        let row = state.rows.iter().find(|row| row.node == self.processes[other].name);
        if row.is_some_and(|row| matches!(row.state, PeerState::Suspect | PeerState::Dead)) {
            self.chronicle(pid, Entry::Lists { other, since: Moment::ZERO });
        }
    }

    pub(crate) fn chronicle_sent_message(&mut self, pid: Pid, stream: u64, message: &StreamMessage) {
        if has_state(message) {
            self.chronicle(pid, Entry::StateSent(stream));
        }
    }

    pub(crate) fn chronicle_received_message(&mut self, pid: Pid, stream: u64, message: &StreamMessage) {
        if has_state(message) && self.processes[pid].node.is_some() {
            self.chronicle(pid, Entry::StateReceived(stream));
        }
    }
}
