//! The thread `serf-probe`, which probes other members, responds to their pings, and applies the messages in received
//! datagrams. Other members consider this agent failed if the thread does not respond in time.
//!
//! Architecture invariant: the thread waits only for its socket, its messages and its deadlines.

use super::backlog::Backlog;
use super::datagrams::DatagramReceiver;
use crate::agent::channels::{ToLifecycle, ToProbe};
use crate::agent::hooks::Watchdog;
use crate::agent::shared_state::SharedState;
use crate::channel::Receiver;
use crate::messaging::Piggyback;
use crate::messaging::dissemination::ReceivedPacket;
use crate::model::Moment;
use crate::node::datagram_protocol::{DatagramContext, DatagramProtocol};
use crate::node::inputs::DatagramInput;
use crate::node::output::DatagramOutput;
use crate::system::thread::{Actor, StopFlag, wait_for_events};
use crate::telemetry::counters;
use crate::wire::MessageSelection;
use fastrand::Rng;
use mio::net::UdpSocket;
use mio::{Events, Interest, Poll, Token};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Token of the UDP socket in the thread's poll.
pub(crate) const SOCKET: Token = Token(0);
/// Token of the waker in the thread's poll.
pub(crate) const WAKER: Token = Token(1);

/// Maximum number of datagrams in a batch. A batch is applied while the membership table is locked, so the limit keeps
/// a flood of datagrams from blocking other threads.
const MAX_BATCH_DATAGRAMS: usize = 64;
/// Maximum number of received messages that are processed as one batch. A batch takes a fraction of a millisecond, so
/// new pings never wait long. The limit also saves memory, because decoded messages are many times larger than encoded
/// ones.
const MAX_BATCH_MESSAGES: usize = 64;
/// Maximum size of the datagrams in a batch, in bytes.
const MAX_BATCH_WIRE_BYTES: usize = 32 * 1024;
/// Approximate upper bound on the memory of a decoded batch of datagrams, in bytes. It takes into account that the last
/// datagram can push a batch over [`MAX_BATCH_WIRE_BYTES`].
#[cfg(test)]
pub(crate) const MAX_BATCH_MEMORY_BYTES: usize = 768 * 1024;
/// Maximum number of datagrams that are read from the socket in one pass. Pings among them are handled in the same
/// pass, while other messages may be deferred to the backlog.
const MAX_DATAGRAMS_PER_READ: usize = 512;

pub(crate) struct ProbeActor {
    /// Poll in which the socket and the waker are registered.
    pub poll: Poll,
    pub receiver: DatagramReceiver,
    pub shared: Arc<SharedState>,
    pub datagram_protocol: DatagramProtocol,
    /// Messages from other threads.
    pub messages: Receiver<ToProbe>,
    /// Broadcasts from `serf-gossip` to piggyback on probe messages.
    pub piggyback: Receiver<Piggyback>,
    pub on_election_results: Box<dyn Fn() + Send>,
    pub rng: Rng,
    /// Received datagrams that have not been processed yet.
    pub backlog: Backlog,
    pub watchdog: Option<Watchdog>,
}

/// Returns whether a batch has reached one of its limits. `bytes` is the size of its datagrams.
fn is_batch_full(packets: &[(SocketAddr, ReceivedPacket)], bytes: usize) -> bool {
    let messages: usize = packets.iter().map(|(_, packet)| packet.message_count()).sum();
    packets.len() >= MAX_BATCH_DATAGRAMS || messages >= MAX_BATCH_MESSAGES || bytes >= MAX_BATCH_WIRE_BYTES
}

impl Actor for ProbeActor {
    const NAME: &'static str = "serf-probe";

    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events = Events::with_capacity(4);
        // Whether the socket may have more datagrams. mio is edge-triggered, so the thread has to remember this itself.
        let mut readable = true;
        let mut watchdog_at = if self.watchdog.is_some() { Moment::ZERO } else { Moment::NEVER };
        loop {
            let deadline = self.schedule_tick().min(watchdog_at);
            let is_busy = readable || !self.backlog.is_empty() || !self.messages.is_empty();
            let timeout = if is_busy { Some(Duration::ZERO) } else { self.shared.clock.time_until(deadline) };
            if !wait_for_events(Self::NAME, &mut self.poll, &mut events, timeout) {
                return;
            }
            if let Some(watchdog) = &mut self.watchdog
                && self.shared.now() >= watchdog_at
            {
                watchdog_at = watchdog(self.shared.now());
            }
            let stopping = stop.is_raised();
            readable |= events.iter().any(|e| e.token() == SOCKET);
            let inputs = self.take_inputs();
            let mut packets = Vec::new();
            if readable && !stopping {
                readable = self.receive_datagrams(&mut packets);
            }
            self.process_batch(packets, inputs);
            if stopping {
                return;
            }
            if !self.backlog.is_empty() {
                let packets = self.next_backlog_batch();
                self.process_batch(packets, Vec::new());
            }
        }
    }
}

impl ProbeActor {
    /// Returns the time of this thread's next timer.
    ///
    /// Also updates the flag `delays_broadcasts`, which lets other threads queue broadcasts without waking this thread.
    /// If this call clears the flag, such broadcasts may already be waiting. The caller must therefore check the
    /// channel before it sleeps.
    fn schedule_tick(&mut self) -> Moment {
        let members = &self.shared.table.read().members;
        let delays_broadcasts = self.datagram_protocol.disseminator.delays_new_broadcasts(members);
        self.shared.gauges.delays_broadcasts.store(delays_broadcasts, Ordering::SeqCst);
        self.datagram_protocol.schedule_tick(members, self.shared.now())
    }

    /// Takes at most one batch of the inputs that other threads have sent to this thread.
    fn take_inputs(&mut self) -> Vec<DatagramInput> {
        let mut inputs = Vec::new();
        while inputs.len() < MAX_BATCH_MESSAGES
            && let Ok(message) = self.messages.try_recv()
        {
            match message {
                ToProbe::Input(input) => inputs.push(input),
                ToProbe::ReplaceSocket(socket) => self.replace_socket(socket),
            }
        }
        inputs
    }

    /// Replaces the socket for receiving and for sending.
    fn replace_socket(&mut self, mut socket: UdpSocket) {
        if let Err(e) = self.poll.registry().register(&mut socket, SOCKET, Interest::READABLE) {
            return log::error!(target: "memberlist", "Cannot read datagrams at the new address: {e}");
        }
        self.receiver.socket = Arc::new(socket);
        self.shared.sender.replace_socket(Some(Arc::clone(&self.receiver.socket)));
    }

    /// Receives datagrams and returns whether more may be available. Once the batch is full, only probe messages are
    /// added to it, and all other messages wait in the backlog.
    fn receive_datagrams(&mut self, packets: &mut Vec<(SocketAddr, ReceivedPacket)>) -> bool {
        let mut probes = 0;
        let mut bytes = 0;
        for _ in 0..MAX_DATAGRAMS_PER_READ {
            if probes >= MAX_BATCH_MESSAGES {
                return true;
            }
            let is_limited = is_batch_full(packets, bytes) || !self.backlog.is_empty();
            let selection = if is_limited { MessageSelection::Probes } else { MessageSelection::Whole };
            let backlog = &mut self.backlog;
            let disseminator = &self.datagram_protocol.disseminator;
            let may_be_more =
                self.receiver.receive(selection, disseminator, |from, packet, content, has_more| {
                    if is_limited {
                        probes += packet.message_count();
                    }
                    bytes += content.len();
                    packets.push((from, packet));
                    if has_more {
                        backlog.push(from, content);
                    }
                });
            if !may_be_more {
                return false;
            }
        }
        true
    }

    /// Takes datagrams from the backlog and decodes them, until the batch is full.
    fn next_backlog_batch(&mut self) -> Vec<(SocketAddr, ReceivedPacket)> {
        let mut packets = Vec::new();
        let mut bytes = 0;
        while !is_batch_full(&packets, bytes)
            && let Some((from, content)) = self.backlog.pop()
        {
            let disseminator = &self.datagram_protocol.disseminator;
            let packet = self.receiver.decode_packet(from, &content, MessageSelection::Rest, disseminator);
            bytes += content.len();
            packets.push((from, packet));
        }
        packets
    }

    /// Applies a batch of received messages and inputs. Most broadcasts do not change the membership table, so the
    /// table is first locked for reading only, and locked for writing only if the batch contains changes.
    fn process_batch(&mut self, packets: Vec<(SocketAddr, ReceivedPacket)>, inputs: Vec<DatagramInput>) {
        let reached_before = self.datagram_protocol.last_pinged_address();
        let mut output = DatagramOutput::default();
        let (rest, has_more) = {
            let table = self.shared.table.read();
            let now = self.shared.now();
            let mut context =
                DatagramContext { clocks: self.shared.lamport_times(), now, rng: &mut self.rng };
            let rest = self.datagram_protocol.handle_inputs(
                packets,
                inputs,
                &table.members,
                &mut context,
                &mut output,
            );
            let due = self.datagram_protocol.prober.next_deadline(&table.members) <= now;
            let has_more = !rest.is_empty() || due || !table.broadcasts.is_empty();
            (rest, has_more)
        };
        self.execute_output(std::mem::take(&mut output));
        if has_more {
            {
                let mut table = self.shared.table.write();
                let now = self.shared.now();
                let mut context =
                    DatagramContext { clocks: self.shared.lamport_times(), now, rng: &mut self.rng };
                self.datagram_protocol.apply_updates(rest, &mut table, &mut context, &mut output);
            }
            self.execute_output(output);
        }
        let unconfirmed = self.datagram_protocol.disseminator.num_unconfirmed();
        self.shared.gauges.unconfirmed.store(unconfirmed, Ordering::Relaxed);
        if let Some(addr) =
            self.datagram_protocol.last_pinged_address().filter(|addr| Some(*addr) != reached_before)
        {
            self.shared.gauges.has_been_reached.store(true, Ordering::Relaxed);
            self.shared.channels.lifecycle.force_send(ToLifecycle::Reached(addr));
        }
    }

    #[deny(unused_variables)]
    fn execute_output(&mut self, output: DatagramOutput) {
        let DatagramOutput {
            elections_changed,
            datagrams,
            event_inputs,
            gossip,
            gossip_delay,
            finished_broadcasts,
            outgoing,
        } = output;
        let shared = &*self.shared;
        if elections_changed {
            (self.on_election_results)();
        }
        shared.sender.send_all(&datagrams);
        shared.send_event_inputs(event_inputs);
        let count = gossip.len();
        if count > 0 && shared.channels.gossip.send_within(gossip, gossip_delay).is_err() {
            counters::BROADCASTS_DROPPED.add(count);
        }
        finished_broadcasts.into_iter().for_each(|id| shared.channels.report_broadcast_finished(id));
        shared.send_outgoing_with(outgoing, |transmit| {
            let broadcasts = if transmit.allow_piggyback
                && let Ok(piggyback) = self.piggyback.try_recv()
            {
                piggyback.into_current(&shared.table.read().members)
            } else {
                Vec::new()
            };
            if let (Err(_), Some(seq_no)) =
                (shared.sender.pack_and_send(transmit, &broadcasts), transmit.probe_seq_no)
            {
                self.datagram_protocol.prober.handle_send_error(seq_no, shared.now());
            }
        });
    }
}
