//! Members of other releases. They run the current code, and their messages are translated on arrival, so that both
//! sides see only what the other release would send and understand.

use crate::host::Fact;
use crate::process::Pid;
use crate::world::World;
use serf::model::{JobId, NodeName, Versions};
use serf::runs::payload::{JobRequest, RunMessage};
use serf::wire::datagram::Packer;
use serf::wire::delta::{Compare, DeltaMessage, Ids, Rows};
use serf::wire::message::{DisseminationMessage, MembershipMessage, Message, PushPull, SerfMessage};
use serf::wire::stream::StreamMessage;
use serf::wire::{Dialect, decode_datagram, encode};
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Release {
    Current,
    /// User events lose their stamps, and syncs lose the clocks of the cluster, as with HashiCorp's agent.
    WithoutStamps,
    /// HashiCorp's agent, which gets an ordinary query instead of a job.
    Hashicorp,
}

impl World {
    pub(crate) fn release_of(&self, name: &NodeName) -> Release {
        let on_host = self.hosts.iter().find(|host| host.name == *name).map(|host| host.release);
        self.releases.get(name).copied().or(on_host).unwrap_or(Release::Current)
    }

    /// Sets the release of a member that has no host.
    pub(crate) fn set_release(&mut self, name: &NodeName, release: Release) {
        if release == Release::Current {
            self.releases.remove(name);
        } else {
            self.releases.insert(name.clone(), release);
        }
    }

    /// Returns whether a process, or the latest process at the address of its peer, has no stamps.
    fn drops_stamps(&self, pid: Pid, peer: SocketAddr) -> bool {
        let peer = self.processes.iter().rfind(|process| process.addr == peer);
        let mut ends = peer.into_iter().chain([&self.processes[pid]]);
        ends.any(|process| self.release_of(&process.name) == Release::WithoutStamps)
    }

    /// Returns whether messages have to be translated. Only tests with a journal have hosts of other releases.
    fn has_other_releases(&self) -> bool {
        !self.releases.is_empty()
            || self.journal.is_some() && self.hosts.iter().any(|host| host.release != Release::Current)
    }

    /// Returns the datagram as this process has to see it.
    pub(crate) fn translate_datagram(&mut self, pid: Pid, from: SocketAddr, bytes: Vec<u8>) -> Vec<u8> {
        if !self.has_other_releases() {
            return bytes;
        }
        let mut packer = Packer::new(2 * self.config.datagram_budget);
        let drops_stamps = self.drops_stamps(pid, from);
        let mut has_changed = false;
        let decoded = decode_datagram(&bytes, None, |original, part| {
            let mut message = original.clone();
            self.translate_message(pid, &mut message);
            match &mut message {
                _ if !drops_stamps => {}
                Message::Serf(SerfMessage::UserEvent(event)) => event.stamp = None,
                Message::Dissemination(DisseminationMessage::ClusterClock(_)) => {
                    has_changed = true;
                    return;
                }
                _ => {}
            }
            has_changed |= message != original;
            let part =
                if message == original { part } else { &encode(Dialect::from_first_byte(part[0]), &message) };
            let _ = packer.push(part);
        });
        if has_changed && decoded.is_ok() { packer.finish() } else { bytes }
    }

    /// Adds the withdrawals in a datagram that a process is about to handle to the journal.
    pub(crate) fn note_withdrawals(&mut self, pid: Pid, bytes: &[u8]) {
        let Some(at) = self.processes[pid].host.filter(|_| self.journal.is_some()) else { return };
        let _ = decode_datagram(bytes, None, |message, _| {
            if let Message::Serf(SerfMessage::Query(query)) = message
                && let Some(RunMessage::Job(JobRequest { is_withdrawal: true, .. })) =
                    RunMessage::decode(&query.payload)
            {
                self.note(at, || Fact::Withdrawn(JobId(query.id)));
            }
        });
    }

    /// Changes a message on a stream to what this process has to see.
    pub(crate) fn translate_stream_message(&self, pid: Pid, peer: SocketAddr, message: &mut StreamMessage) {
        if self.has_other_releases() && self.drops_stamps(pid, peer) {
            strip_stamps(message);
        }
        match message {
            _ if !self.has_other_releases() => {}
            StreamMessage::PushPull(PushPull { rows, .. })
            | StreamMessage::Delta(
                DeltaMessage::Compare(Compare { rows, .. })
                | DeltaMessage::Ids(Ids { rows, .. })
                | DeltaMessage::Rows(Rows { rows, .. }),
            ) => rows.iter_mut().for_each(|row| self.translate_versions(pid, &row.node, &mut row.versions)),
            StreamMessage::User(message) => self.translate_message(pid, message),
            _ => {}
        }
    }

    fn translate_versions(&self, pid: Pid, name: &NodeName, versions: &mut Versions) {
        if self.release_of(name) == Release::Hashicorp {
            // A member would refute other versions than those in its own row.
            let is_own_row = *name == self.processes[pid].name;
            *versions = if is_own_row { Versions::OURS } else { Versions::WITHOUT_NATIVE_DIALECT };
        }
    }

    fn translate_message(&self, pid: Pid, message: &mut Message) {
        if let Message::Membership(MembershipMessage::Alive(alive)) = message {
            self.translate_versions(pid, &alive.node, &mut alive.versions);
        }
    }
}

/// Removes the stamps and the clocks of the cluster from a message of a sync.
fn strip_stamps(message: &mut StreamMessage) {
    if let StreamMessage::Delta(DeltaMessage::Hello(hello) | DeltaMessage::Compare(Compare { hello, .. })) =
        message
    {
        hello.cluster = None;
    }
    let history = match message {
        StreamMessage::PushPull(state) => Some(&mut state.event_history),
        StreamMessage::Delta(
            DeltaMessage::Compare(Compare { event_history, .. })
            | DeltaMessage::Ids(Ids { event_history, .. })
            | DeltaMessage::Rows(Rows { event_history, .. }),
        ) => event_history.as_mut(),
        _ => None,
    };
    if let Some(history) = history {
        history.cluster = None;
        history.events.iter_mut().for_each(|event| Arc::make_mut(event).stamp = None);
    }
}
