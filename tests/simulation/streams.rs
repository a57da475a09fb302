//! Simulated TCP connections, which can be refused, slow or broken. Requests and replies are encoded as in the agent.

use crate::insiders::InterceptedPacket;
use crate::links::StreamPhase;
use crate::process::Pid;
use crate::world::{Event, Via, World};
use serf::node::stream_protocol::{DeltaSessionId, JoinId, StreamFailure, StreamId, StreamPurpose};
use serf::wire::Dialect;
use serf::wire::delta::DeltaMessage;
use serf::wire::stream::{self, StreamMessage};
use std::net::SocketAddr;
use std::time::Duration;

/// Bandwidth of a connection, in bytes per second.
const BANDWIDTH: f64 = 10e6;
/// Delay before a failed join is retried.
const JOIN_RETRY: Duration = Duration::from_secs(2);

/// A connection whose opener is waiting for a reply.
#[derive(Debug)]
pub(crate) struct Stream {
    opener: Pid,
    pub to: SocketAddr,
    from: SocketAddr,
    pub purpose: StreamPurpose,
    /// Number of messages so far. Each message restarts the timeout.
    messages: u32,
}

/// An event on a connection.
#[derive(Debug)]
pub(crate) enum StreamEvent {
    /// A request arrives at the address `at`.
    Request { id: u64, at: SocketAddr, from: SocketAddr, bytes: Vec<u8> },
    /// A reply arrives at the opener.
    Reply { id: u64, bytes: Vec<u8> },
    /// The connection was refused, closed or broken while its opener was paused.
    Breaks { id: u64, why: StreamFailure },
    /// The timeout after the given number of messages expires.
    Fails { id: u64, after: u32 },
}

impl World {
    /// Starts a join through an address.
    pub(crate) fn join(&mut self, pid: Pid, to: SocketAddr) {
        let rejoins = self.has_former_members(pid);
        let process = &mut self.processes[pid];
        process.record.joins_as_newcomer = process.record.first_query_clock.is_none() && !rejoins;
        let replay = process.replay;
        let id = self.with_node(pid, |node, now, out| node.join(vec![to], replay, now, out));
        self.processes[pid].joining = id;
    }

    /// Returns whether the process has started with a snapshot that lists other members.
    fn has_former_members(&self, pid: Pid) -> bool {
        let node = self.processes[pid].node.as_ref();
        node.is_some_and(|node| !node.stream_protocol.former_addrs.is_empty())
    }

    /// Joins through a random member. Failed joins are retried.
    pub(crate) fn join_somewhere(&mut self, pid: Pid) {
        if self.processes[pid].joined || !self.processes[pid].is_active() {
            return;
        }
        if self.processes[pid].paused {
            return self.calendar.enter(self.now + JOIN_RETRY, Event::Joins(pid));
        }
        let seeds = self.pick(|p| p.joined && p.is_active());
        match self.rng.choice(seeds) {
            Some(seed) => self.join(pid, self.processes[seed].addr),
            // Without other members, this process forms a new cluster.
            None => self.processes[pid].joined = true,
        }
    }

    /// Handles the result of any join other than a rejoin from the snapshot.
    pub(crate) fn handle_join_result(&mut self, pid: Pid, id: JoinId, worked: bool) {
        self.handle_retry_join_result(pid, id, worked);
        let process = &mut self.processes[pid];
        process.last_finished_join = process.last_finished_join.max(Some(id));
        if worked {
            process.first_join = process.first_join.min(self.now);
        }
        if process.joining.take_if(|joining| *joining == id).is_none() {
            return;
        }
        if worked {
            self.tally.count("joins done");
            self.processes[pid].joined = true;
        } else {
            self.calendar.enter(self.now + JOIN_RETRY, Event::Joins(pid));
        }
    }

    /// Opens a connection and sends the request.
    pub(crate) fn open(
        &mut self,
        opener: Pid,
        to: SocketAddr,
        request: &StreamMessage,
        purpose: StreamPurpose,
    ) {
        self.tally.count("streams opened");
        if let StreamPurpose::JoinAddress(_) | StreamPurpose::Reconnect { .. } = purpose {
            self.tally.count("reconnect attempts");
        }
        self.next_id += 1;
        let id = self.next_id;
        let from = self.processes[opener].addr;
        let bytes = stream::encode(Dialect::Native, request);
        self.trace(|| {
            format!("process {opener} opens stream {id} to {to}: {purpose:?}, {} bytes", bytes.len())
        });
        self.streams.insert(id, Stream { opener, to, from, purpose, messages: 0 });
        let patience = self.now + self.config.tcp_timeout;
        self.calendar.enter(patience, Event::Stream(StreamEvent::Fails { id, after: 0 }));
        self.travel((from, to), StreamPhase::Opening, StreamEvent::Request { id, at: to, from, bytes });
    }

    /// Schedules the arrival of a request or a reply, unless the connection breaks.
    fn travel(&mut self, (from, to): (SocketAddr, SocketAddr), phase: StreamPhase, message: StreamEvent) {
        let (StreamEvent::Request { id, bytes, .. } | StreamEvent::Reply { id, bytes }) = &message else {
            unreachable!("{message:?} is no message");
        };
        // The handshake of TCP takes two one-way trips.
        let crossings = if phase == StreamPhase::Opening { 3 } else { 1 };
        let mut time = Duration::from_secs_f64(bytes.len() as f64 / BANDWIDTH);
        for _ in 0..crossings {
            let Some(wait) = self.network.segment(from, to, &mut self.rng) else { return };
            time += wait + self.network.inner.distance(from, to);
        }
        self.route_stream_message(
            (*id, phase),
            (from, to),
            bytes.len(),
            self.now + time,
            Event::Stream(message),
        );
    }

    pub(crate) fn stream(&mut self, event: StreamEvent) {
        match event {
            StreamEvent::Request { id, at, from, bytes } => match self.at(at) {
                None if self.insiders.is_listening(at) => {
                    self.insiders.received.push(InterceptedPacket::Request { id, at, bytes })
                }
                None => self.fail(id, StreamFailure::ConnectionRefused),
                Some(pid) if self.processes[pid].paused => {
                    self.processes[pid].stalled.push(StreamEvent::Request { id, at, from, bytes });
                }
                Some(pid) => self.deliver_request(id, pid, from, &bytes),
            },
            StreamEvent::Reply { id, bytes } => match self.streams.get(&id).map(|s| s.opener) {
                Some(pid) if self.processes[pid].paused => {
                    self.processes[pid].stalled.push(StreamEvent::Reply { id, bytes });
                }
                Some(_) => self.deliver_reply(id, &bytes),
                None => {}
            },
            StreamEvent::Breaks { id, why } => self.fail(id, why),
            StreamEvent::Fails { id, after } => match self.streams.get(&id) {
                Some(stream) if stream.messages != after => {}
                Some(stream) if self.processes[stream.opener].paused => {
                    let pid = stream.opener;
                    self.processes[pid].stalled.push(StreamEvent::Fails { id, after });
                }
                Some(_) => self.time_out(id),
                None => {}
            },
        }
    }

    /// Passes a request to the process that received it.
    fn deliver_request(&mut self, id: u64, pid: Pid, from: SocketAddr, bytes: &[u8]) {
        let stream = StreamId(id as usize);
        let mut message = decode(bytes);
        self.translate_stream_message(pid, from, &mut message);
        self.record_stream_message(pid, &message);
        self.via = Via::PushPull;
        self.with_node(pid, |node, now, out| {
            node.handle_stream_request(stream, from, message, now, out);
            node.tick(now, out);
        });
        self.via = Via::Gossip;
    }

    /// Sends the reply on an inbound stream.
    pub(crate) fn reply(&mut self, StreamId(id): StreamId, message: &StreamMessage) {
        let id = id as u64;
        let Some(Stream { to, from, .. }) = self.streams.get(&id) else { return };
        let to = *to;
        let from = *from;
        let bytes = stream::encode(Dialect::Native, message);
        self.travel((to, from), StreamPhase::Established, StreamEvent::Reply { id, bytes });
    }

    /// Sends a message of a delta sync.
    pub(crate) fn send_delta_message(
        &mut self,
        sender: Pid,
        session_id: DeltaSessionId,
        message: DeltaMessage,
        last: bool,
    ) {
        let Some(id) = self.stream_of_session(sender, session_id) else { return };
        self.tally.count("delta sync messages");
        let message = StreamMessage::Delta(message);
        let bytes = stream::encode(Dialect::Native, &message);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.messages += 1;
        let opener = stream.opener;
        let to = stream.to;
        let from = stream.from;
        let messages = stream.messages;
        let (here, there) = if opener == sender { (from, to) } else { (to, from) };
        self.tally.add("bytes in delta syncs", bytes.len() as u64);
        if last {
            self.tally.count("push/pulls done");
        }
        if opener == sender && last {
            // The opener has finished and does not wait for a reply.
            self.streams.remove(&id);
        } else {
            let patience = self.now + self.config.tcp_timeout;
            self.calendar.enter(patience, Event::Stream(StreamEvent::Fails { id, after: messages }));
        }
        let event = if opener == sender {
            StreamEvent::Request { id, at: to, from, bytes }
        } else {
            StreamEvent::Reply { id, bytes }
        };
        self.travel((here, there), StreamPhase::Established, event);
    }

    /// Closes the stream of a delta sync.
    pub(crate) fn end_session(&mut self, sender: Pid, session_id: DeltaSessionId) {
        let Some(id) = self.stream_of_session(sender, session_id) else { return };
        let Some(stream) = self.streams.remove(&id) else { return };
        if stream.opener == sender {
            self.notify_closed(id, stream.to);
        } else {
            self.streams.insert(id, stream);
            self.fail(id, StreamFailure::Closed);
        }
    }

    /// Notifies the process that accepted a stream that the stream was closed.
    pub(crate) fn notify_closed(&mut self, id: u64, acceptor: SocketAddr) {
        if let Some(pid) = self.at(acceptor)
            && let Some(node) = &mut self.processes[pid].node
        {
            node.stream_protocol.handle_stream_closed(StreamId(id as usize));
        }
    }

    fn stream_of_session(&self, sender: Pid, session_id: DeltaSessionId) -> Option<u64> {
        match session_id {
            DeltaSessionId::Inbound(StreamId(id)) => Some(id as u64),
            DeltaSessionId::Outbound(ours) => {
                let is_it = |stream: &&Stream| {
                    stream.opener == sender
                        && matches!(stream.purpose, StreamPurpose::DeltaSync(id) if id == ours)
                };
                self.streams.iter().find(|(_, stream)| is_it(stream)).map(|(id, _)| *id)
            }
        }
    }

    fn deliver_reply(&mut self, id: u64, bytes: &[u8]) {
        let mut message = decode(bytes);
        if let Some(&Stream { opener, to, .. }) = self.streams.get(&id) {
            self.translate_stream_message(opener, to, &mut message);
            // If another sync has overtaken the join, that sync decides which events are past.
            let record = &mut self.processes[opener].record;
            record.joins_as_newcomer &= record.first_query_clock.is_none();
            self.record_stream_message(opener, &message);
        }
        if let Some(stream) = self.streams.get_mut(&id)
            && let StreamPurpose::DeltaSync(_) = stream.purpose
            && let StreamMessage::Delta(_) = message
        {
            stream.messages += 1;
            let opener = stream.opener;
            let to = stream.to;
            let purpose = stream.purpose.clone();
            self.via = Via::PushPull;
            self.with_node(opener, |node, now, out| {
                node.handle_stream_reply(purpose, to, message, now, out);
                node.tick(now, out);
            });
            self.via = Via::Gossip;
            return;
        }
        let Some(Stream { opener, to, purpose, .. }) = self.streams.remove(&id) else { return };
        match (&purpose, &message) {
            (StreamPurpose::Ping(_), StreamMessage::Ack(_)) => {
                self.tally.count("pings over TCP acknowledged")
            }
            (StreamPurpose::Ping(_), _) => self.tally.count("pings over TCP failed"),
            (StreamPurpose::Join(join), StreamMessage::PushPull(theirs)) => {
                let process = &mut self.processes[opener];
                // A forged sync can overtake the join, and then decides which events are past
                // (`serf help what a malicious member can do`).
                let is_first_sync = process.record.joins_as_newcomer && !self.insiders.have_attacked();
                if !process.replay && process.joining == Some(*join) && is_first_sync {
                    self.tally.count("joins without replay");
                    process.listener.set_min_time(theirs.event_history.event_ltime, self.now);
                }
            }
            (StreamPurpose::QueryResponse(_), StreamMessage::Ack(_)) => {
                self.tally.count("responses over TCP")
            }
            (StreamPurpose::Reconnect { .. }, StreamMessage::Ack(_) | StreamMessage::Error(_)) => {}
            (StreamPurpose::VerifyState { node, .. }, StreamMessage::PushPull(_)) => {
                self.processes[opener].observer.confirmed.insert(node.clone());
            }
            (StreamPurpose::Departures(_), StreamMessage::DeparturePage(_)) => {
                self.tally.count("pages of departures")
            }
            (_, StreamMessage::PushPull(_)) => self.tally.count("push/pulls done"),
            _ if self.insiders.includes(to) => {}
            (_, other) => panic!("{to} responds to a push/pull with {other:?}"),
        }
        self.via = Via::PushPull;
        self.with_node(opener, |node, now, out| {
            node.handle_stream_reply(purpose, to, message, now, out);
            node.tick(now, out);
        });
        self.via = Via::Gossip;
    }

    /// Fails a connection with a timeout.
    pub(crate) fn time_out(&mut self, id: u64) {
        let failure =
            if self.network.blocks_tcp { StreamFailure::NotConnected } else { StreamFailure::Broken };
        self.fail(id, failure("timed out".into()));
    }

    /// Tells the opener that its connection has failed. A paused opener learns of that when it resumes.
    fn fail(&mut self, id: u64, why: StreamFailure) {
        if let Some(stream) = self.streams.get(&id).filter(|stream| self.processes[stream.opener].paused) {
            return self.processes[stream.opener].stalled.push(StreamEvent::Breaks { id, why });
        }
        let Some(Stream { opener, to, purpose, .. }) = self.streams.remove(&id) else { return };
        self.tally.count("streams failed");
        if let StreamPurpose::DeltaSync(_) = purpose {
            self.notify_closed(id, to);
        }
        if let StreamPurpose::Ping(_) = purpose {
            self.tally.count("pings over TCP failed");
        }
        if let StreamFailure::ConnectionRefused = why {
            self.tally.count("connections refused");
        }
        self.with_node(opener, |node, now, out| node.handle_stream_failure(purpose, to, &why, now, out));
    }
}

fn decode(bytes: &[u8]) -> StreamMessage {
    stream::decode(bytes).expect("streams arrive undamaged").expect("streams arrive whole")
}
