//! A cluster member that the test itself plays, to imitate versions that do not exist yet or that should be rejected.
//!
//! The fake member responds to pings and push/pulls in the dialect of the request. It also refutes suspicions,
//! because a busy machine can delay its responses. Everything else is sent by the test.

use serf::model::{Incarnation, LamportTime, NodeName, Tags, Versions};
use serf::wire::envelope::{Envelope, Side};
use serf::wire::message::{
    Ack, Alive, Dead, MembershipMessage, Message, PeerRow, PeerState, ProbeMessage, PushPull, Suspect,
};
use serf::wire::stream::{self, StreamMessage};
use serf::wire::{Dialect, decode_datagram, encode};
use std::borrow::Cow;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Interval at which the threads check whether to stop.
const TICK: Duration = Duration::from_millis(50);

/// Maximum time to wait for an agent's response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Panic message for encryption, which only fails without random bytes.
const RANDOM_BYTES: &str = "the kernel has random bytes";

/// Sender and dialect of a datagram or stream that the fake member received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordedPacket {
    pub(crate) from: SocketAddr,
    pub(crate) dialect: Dialect,
}

/// Handler for messages that arrive in datagrams. Returns additional messages to send, with their destinations; they
/// are sent in the native dialect.
pub(crate) type MessageHandler = Box<dyn FnMut(SocketAddr, &Message) -> Vec<(SocketAddr, Message)> + Send>;

struct State {
    received: Vec<RecordedPacket>,
    handler: Option<MessageHandler>,
    /// State of this member, as sent in push/pulls.
    row: PeerRow,
}

/// Fake member. Its threads run until the value is dropped.
pub(crate) struct FakeMember {
    envelope: Envelope,
    /// Socket bound to the member's own address.
    member_socket: UdpSocket,
    /// Socket on another port, for messages that have to appear to come from a different member.
    other_socket: UdpSocket,
    state: Arc<Mutex<State>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl FakeMember {
    /// Starts a member without encryption. `versions` is the version vector of its first incarnation.
    pub(crate) fn start(name: &str, addr: SocketAddr, versions: [u8; 6]) -> FakeMember {
        FakeMember::start_with(Envelope::default(), name, addr, versions)
    }

    /// Starts a member that encrypts its messages and labels them as `envelope` specifies.
    pub(crate) fn start_with(
        envelope: Envelope,
        name: &str,
        addr: SocketAddr,
        versions: [u8; 6],
    ) -> FakeMember {
        let row = row(name, addr, Versions::from_bytes(versions));
        let state = Arc::new(Mutex::new(State { received: Vec::new(), handler: None, row }));
        let stop = Arc::<AtomicBool>::default();
        let udp = UdpSocket::bind(addr).unwrap_or_else(|e| panic!("fake member: cannot bind {addr}: {e}"));
        udp.set_read_timeout(Some(TICK)).expect("a timeout can be set");
        let tcp = TcpListener::bind(addr).unwrap_or_else(|e| panic!("fake member: cannot bind {addr}: {e}"));
        tcp.set_nonblocking(true).expect("a listener can be non-blocking");
        let other_socket = UdpSocket::bind((addr.ip(), 0)).expect("there are free ports");
        let member_socket = udp.try_clone().expect("there are free descriptors");
        let threads = vec![
            thread::spawn({
                let state = state.clone();
                let stop = stop.clone();
                let envelope = envelope.clone();
                move || respond_to_datagrams(&udp, &envelope, &state, &stop)
            }),
            thread::spawn({
                let state = state.clone();
                let stop = stop.clone();
                let envelope = envelope.clone();
                move || respond_to_streams(&tcp, &envelope, &state, &stop)
            }),
        ];
        FakeMember { envelope, member_socket, other_socket, state, stop, threads }
    }

    /// Builds an alive message for this member with another incarnation and version vector. The member's own state
    /// does not change.
    pub(crate) fn alive(&self, incarnation: u32, versions: [u8; 6]) -> Alive {
        let incarnation = Incarnation(incarnation);
        let versions = Versions::from_bytes(versions);
        Alive { incarnation, versions, ..alive(&self.row()) }
    }

    /// Changes the member's version vector and sends an alive message with the next incarnation to one agent.
    pub(crate) fn announce_versions(&self, versions: [u8; 6], to: SocketAddr, dialect: Dialect) {
        let mut state = lock(&self.state);
        state.row.incarnation = state.row.incarnation.next();
        state.row.versions = Versions::from_bytes(versions);
        self.send(to, &encode(dialect, &Message::from(alive(&state.row))));
    }

    /// Sets the handler for messages that arrive in datagrams.
    pub(crate) fn set_handler(&self, handler: MessageHandler) {
        lock(&self.state).handler = Some(handler);
    }

    /// Sends a datagram from the member's own address. Errors are ignored, as UDP may lose datagrams anyway.
    pub(crate) fn send_as_member(&self, to: SocketAddr, datagram: &[u8]) {
        let _ = self.member_socket.send_to(&wrap(&self.envelope, datagram), to);
    }

    /// Sends a datagram from a different port, as if another member had sent it.
    pub(crate) fn send(&self, to: SocketAddr, datagram: &[u8]) {
        self.other_socket.send_to(&wrap(&self.envelope, datagram), to).expect("loopback takes datagrams");
    }

    /// Joins the cluster with a push/pull that contains this member and `others`. Returns the agent's response.
    pub(crate) fn join(&self, through: SocketAddr, dialect: Dialect, others: Vec<PeerRow>) -> StreamMessage {
        let mut rows = vec![self.row()];
        rows.extend(others);
        let mut stream = TcpStream::connect_timeout(&through, TIMEOUT).expect("the agent listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout can be set");
        let request = StreamMessage::PushPull(push_pull(true, rows));
        let request = self.envelope.wrap_request(stream::encode(dialect, &request)).expect(RANDOM_BYTES);
        stream.write_all(&request).expect("the agent reads");
        read_message(&mut stream, &self.envelope, Side::Acceptor).expect("the agent responds").1
    }

    /// Returns this member's state as sent in push/pulls.
    pub(crate) fn row(&self) -> PeerRow {
        lock(&self.state).row.clone()
    }

    /// Returns all datagrams and streams received so far, in order.
    pub(crate) fn received(&self) -> Vec<RecordedPacket> {
        lock(&self.state).received.clone()
    }
}

impl Drop for FakeMember {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            assert!(
                ended.is_ok() || thread::panicking(),
                "a fake member received a message that it cannot decode"
            );
        }
    }
}

fn lock(state: &Mutex<State>) -> std::sync::MutexGuard<'_, State> {
    state.lock().expect("no thread panics while it holds the lock")
}

/// Builds the alive message that announces this state.
fn alive(row: &PeerRow) -> Alive {
    let PeerRow { node, addr, meta, incarnation, versions, .. } = row.clone();
    Alive { incarnation, node, addr, meta, versions }
}

fn push_pull(join: bool, rows: Vec<PeerRow>) -> PushPull {
    PushPull { join, ltime: LamportTime(1), rows, ..PushPull::default() }
}

fn wrap<'a>(envelope: &Envelope, datagram: &'a [u8]) -> Cow<'a, [u8]> {
    envelope.wrap_datagram(datagram).expect(RANDOM_BYTES)
}

fn respond_to_datagrams(udp: &UdpSocket, envelope: &Envelope, state: &Mutex<State>, stop: &AtomicBool) {
    let mut buffer = vec![0; 65_536];
    while !stop.load(Ordering::Relaxed) {
        // The receive timed out, or the destination of an earlier datagram has no listener.
        let Ok((length, from)) = udp.recv_from(&mut buffer) else { continue };
        // Datagrams that cannot be decrypted are skipped, because agents may have changed their key.
        let Ok(content) = envelope.unwrap_datagram(&mut buffer[..length]) else { continue };
        let mut messages = Vec::new();
        let read = decode_datagram(content, None, |message, _| messages.push(message));
        read.expect("agents send valid messages");
        let dialect = dialect_of(content);
        let mut state = lock(state);
        state.received.push(RecordedPacket { from, dialect });
        for message in messages {
            for (to, response) in
                state.handler.as_mut().map(|handle| handle(from, &message)).unwrap_or_default()
            {
                let _ = udp.send_to(&wrap(envelope, &encode(Dialect::Native, &response)), to);
            }
            if let Some(response) = response(&mut state.row, message) {
                // The sender may have exited, so errors are ignored.
                let _ = udp.send_to(&wrap(envelope, &encode(dialect, &response)), from);
            }
        }
    }
}

fn response(row: &mut PeerRow, message: Message) -> Option<Message> {
    match message {
        Message::Probe(ProbeMessage::Ping(ping)) if ping.node == row.node => {
            Some(Message::from(Ack { seq_no: ping.seq_no, digest: None, payload: Vec::new() }))
        }
        Message::Membership(MembershipMessage::Suspect(Suspect { node, incarnation, .. }))
        | Message::Membership(MembershipMessage::Dead(Dead { node, incarnation, .. }))
            if node == row.node && incarnation >= row.incarnation =>
        {
            row.incarnation = incarnation.next();
            Some(Message::from(alive(row)))
        }
        _ => None,
    }
}

/// Returns the dialect of the first message in a datagram, inside its checksum and compound headers.
fn dialect_of(datagram: &[u8]) -> Dialect {
    let parts = serf::wire::datagram::split_datagram(datagram).expect("agents send valid messages");
    Dialect::from_first_byte(parts[0][0])
}

fn respond_to_streams(tcp: &TcpListener, envelope: &Envelope, state: &Mutex<State>, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        let Ok((mut stream, from)) = tcp.accept() else {
            thread::sleep(TICK);
            continue;
        };
        stream.set_nonblocking(false).expect("a stream can block");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout can be set");
        // A peer that closes the connection early gets no response.
        let Ok((dialect, message)) = read_message(&mut stream, envelope, Side::Opener) else { continue };
        lock(state).received.push(RecordedPacket { from, dialect });
        let row = lock(state).row.clone();
        let response = match message {
            StreamMessage::PushPull(theirs) => StreamMessage::PushPull(push_pull(theirs.join, vec![row])),
            StreamMessage::Ping(ping) => {
                StreamMessage::Ack(Ack { seq_no: ping.seq_no, digest: None, payload: Vec::new() })
            }
            _ => continue,
        };
        let response = envelope.wrap_response(stream::encode(dialect, &response)).expect(RANDOM_BYTES);
        let _ = stream.write_all(&response);
    }
}

/// Builds the push/pull state of an alive member without tags, in its first incarnation.
pub(crate) fn row(name: &str, addr: SocketAddr, versions: Versions) -> PeerRow {
    PeerRow {
        node: NodeName::new(name).expect("the name is valid"),
        addr,
        meta: Tags::default().encode().expect("an empty set of tags can be encoded"),
        incarnation: Incarnation(1),
        state: PeerState::Alive,
        leaving: false,
        status_ltime: LamportTime(1),
        versions,
    }
}

/// Reads one message from a stream and returns it with its dialect. `from` is the side that sent the message.
pub(crate) fn read_message(
    stream: &mut TcpStream,
    envelope: &Envelope,
    from: Side,
) -> std::io::Result<(Dialect, StreamMessage)> {
    let mut buffer = Vec::new();
    let mut chunk = [0; 4096];
    let mut reader = stream::StreamReader::new(None);
    loop {
        let length = match stream.read(&mut chunk) {
            // A signal interrupted the read, for example because a child process of another test exited.
            Err(e) if e.kind() == ErrorKind::Interrupted => continue,
            result => result?,
        };
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        buffer.extend_from_slice(&chunk[..length]);
        let invalid = |e| std::io::Error::new(ErrorKind::InvalidData, format!("{e}"));
        if let Some(message) =
            envelope.read_stream_message(from, &mut reader, &mut buffer).map_err(invalid)?
        {
            return Ok((reader.dialect().expect("a complete message has been read"), message));
        }
    }
}
