//! Sends valid messages in both dialects, encrypted with the key of the cluster, from an address of its own.
//!
//! An [`Insider`] is not a member of the cluster. To simulate a member that responds to pings, use [`member`], which
//! returns a [`FakeMember`].

use crate::harness::fake_member::{self, FakeMember, read_message};
use rustix::net::sockopt::set_socket_recv_buffer_size;
use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
use serf::model::{Incarnation, LamportTime, NodeName, Tags, Versions};
use serf::wire::datagram::Packer;
use serf::wire::envelope::{Envelope, Side};
use serf::wire::message::{Alive, Message, PeerRow, PushPull};
use serf::wire::seal::{Key, Keyring, SharedKeyring};
use serf::wire::stream::{self, MAX_FRAME, StreamMessage};
use serf::wire::{Dialect, encode};
use std::assert_matches;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

/// Both dialects.
pub(super) const DIALECTS: [Dialect; 2] = [Dialect::Native, Dialect::Hashicorp];

/// Maximum size of a datagram that an agent sends, in bytes.
const MAX_DATAGRAM_BYTES: usize = 1400;

/// Read and write timeout of a stream, long enough for a table with many members.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Key of the attacked clusters.
pub(super) const KEY: &str = "enjTwAFRe4IE71bOFhirzQ==";

/// Returns the envelope that encrypts messages with this key.
pub(super) fn envelope(key: &str) -> Envelope {
    let key = Key::from_base64(key).expect("a valid key");
    Envelope { keyring: Some(SharedKeyring::new(Keyring::new(key))), ..Envelope::default() }
}

/// Starts a simulated member that supports the same protocol versions as an agent.
pub(super) fn member(name: &str, addr: SocketAddr) -> FakeMember {
    FakeMember::start_with(envelope(KEY), name, addr, Versions::OURS.to_bytes())
}

/// A process that has the key of the cluster, but is not a member.
pub(super) struct Insider {
    ip: Ipv4Addr,
    socket: UdpSocket,
    envelope: Envelope,
}

impl Insider {
    pub(super) fn at(ip: Ipv4Addr) -> Insider {
        let socket = UdpSocket::bind((ip, 0)).expect("there are free ports");
        Insider { ip, socket, envelope: envelope(KEY) }
    }

    /// Encrypts a datagram.
    fn seal(&self, datagram: &[u8]) -> Vec<u8> {
        self.envelope.wrap_datagram(datagram).expect("the kernel has random bytes").into_owned()
    }

    /// Encodes and encrypts the first message of a stream.
    pub(super) fn request(&self, dialect: Dialect, message: &StreamMessage) -> Vec<u8> {
        self.envelope.wrap_request(stream::encode(dialect, message)).expect("the kernel has random bytes")
    }

    /// Sends a datagram. Errors are ignored like a lost datagram.
    pub(super) fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let _ = self.socket.send_to(&self.seal(datagram), to);
    }

    /// Sends a datagram with one message.
    pub(super) fn send_message(&self, to: SocketAddr, dialect: Dialect, message: impl Into<Message>) {
        self.send(to, &encode(dialect, &message.into()));
    }

    /// Sends datagrams to each of the addresses, at this rate per second, for this time. Returns the number of
    /// datagrams for each address.
    pub(super) fn send_at_rate(
        &self,
        to: &[SocketAddr],
        rate: u32,
        time: Duration,
        mut next: impl FnMut(u32) -> Vec<u8>,
    ) -> u32 {
        repeat_at_rate(rate, time, |number| {
            let datagram = next(number);
            to.iter().for_each(|to| self.send(*to, &datagram));
        })
    }

    /// Connects from the address of the insider.
    pub(super) fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        self.connect_with(to, None)
    }

    /// Connects with a receive buffer of 4 KiB, for clients that do not read the response.
    pub(super) fn connect_with_small_buffer(&self, to: SocketAddr) -> io::Result<TcpStream> {
        self.connect_with(to, Some(4096))
    }

    fn connect_with(&self, to: SocketAddr, buffer: Option<usize>) -> io::Result<TcpStream> {
        loop {
            match self.try_to_connect(to, buffer) {
                // A signal interrupted the call, because a child process of another test has exited.
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    fn try_to_connect(&self, to: SocketAddr, buffer: Option<usize>) -> io::Result<TcpStream> {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None)?;
        if let Some(bytes) = buffer {
            set_socket_recv_buffer_size(&socket, bytes)?;
        }
        bind(&socket, &SocketAddr::from((self.ip, 0)))?;
        connect(&socket, &to)?;
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    /// Sends a push/pull, and returns the agent's response.
    pub(super) fn push_pull(
        &self,
        to: SocketAddr,
        dialect: Dialect,
        state: PushPull,
    ) -> io::Result<StreamMessage> {
        self.send_request(to, &self.request(dialect, &StreamMessage::PushPull(state)))
    }

    /// Sends a request on a new stream, and returns the agent's response.
    pub(super) fn send_request(&self, to: SocketAddr, request: &[u8]) -> io::Result<StreamMessage> {
        let mut stream = self.connect(to)?;
        stream.write_all(request)?;
        self.read(&mut stream)
    }

    /// Reads the agent's response from a stream.
    pub(super) fn read(&self, stream: &mut TcpStream) -> io::Result<StreamMessage> {
        read_message(stream, &self.envelope, Side::Acceptor).map(|(_, message)| message)
    }

    /// Returns the row of a member in an agent's table.
    pub(super) fn row_of(&self, member: &str, agent: SocketAddr) -> PeerRow {
        let response = self.push_pull(agent, Dialect::Native, PushPull::default());
        let Ok(StreamMessage::PushPull(state)) = response else {
            panic!("the agent responded with {response:?} instead of its state")
        };
        let mut rows = state.rows.into_iter();
        rows.find(|row| row.node == name(member))
            .unwrap_or_else(|| panic!("the agent does not list {member}"))
    }

    /// Sends rows to an agent, in as many push/pulls as necessary.
    pub(super) fn push_rows(&self, agent: SocketAddr, rows: &[PeerRow]) {
        for rows in rows.chunks(10_000) {
            let state = PushPull { ltime: LamportTime(1), rows: rows.to_vec(), ..PushPull::default() };
            let response = self.push_pull(agent, Dialect::Native, state);
            assert_matches!(response, Ok(StreamMessage::PushPull(_)));
        }
    }
}

/// Calls `each` at this rate per second, for this time. Returns the number of calls.
pub(super) fn repeat_at_rate(rate: u32, time: Duration, mut each: impl FnMut(u32)) -> u32 {
    let start = Instant::now();
    let mut calls = 0;
    while start.elapsed() < time {
        let due = (start.elapsed().as_secs_f64() * f64::from(rate)) as u32;
        // Skips calls that are late by more than a tenth of a second, so that they do not follow in one burst.
        calls = calls.max(due.saturating_sub(rate / 10));
        while calls < due {
            each(calls);
            calls += 1;
        }
        thread::sleep(Duration::from_millis(1));
    }
    calls
}

pub(super) fn name(text: &str) -> NodeName {
    NodeName::new(text).expect("a valid name")
}

/// Returns the row of an alive member, for a push/pull.
pub(super) fn row(node: &str, addr: SocketAddr) -> PeerRow {
    fake_member::row(node, addr, Versions::OURS)
}

/// Returns an alive message in which a member claims this name for an address.
pub(super) fn claim(node: &str, addr: SocketAddr, incarnation: Incarnation) -> Alive {
    let PeerRow { node, meta, versions, .. } = row(node, addr);
    Alive { incarnation, node, addr, meta, versions }
}

/// Returns the name of an invented member.
pub(super) fn invented_name(number: u32) -> String {
    format!("invented-{number}")
}

/// Returns rows of members that do not exist, with this number of bytes of tags. Nothing listens at their addresses,
/// which are outside the networks of all tests.
pub(super) fn invented_rows(count: u32, tag_bytes: usize) -> Vec<PeerRow> {
    // Random values, so that compression does not make them smaller.
    let mut rng = fastrand::Rng::with_seed(1);
    let row_of_number = |number: u32| {
        let [_, a, b, c] = number.to_be_bytes();
        let value: String = (0..tag_bytes).map(|_| rng.alphanumeric()).collect();
        let tags = Tags::from_pairs([format!("n={value}")]).expect("a pair");
        let addr = SocketAddr::from((Ipv4Addr::new(127, 224 + a, b, c), 7946));
        let meta = tags.encode().expect("the tags fit");
        PeerRow { meta, ..row(&invented_name(number), addr) }
    };
    (0..count).map(row_of_number).collect()
}

/// Packs messages into datagrams of the size that agents use.
pub(super) fn pack_datagrams(dialect: Dialect, messages: impl IntoIterator<Item = Message>) -> Vec<Vec<u8>> {
    let mut datagrams = Vec::new();
    let mut packer = Packer::new(MAX_DATAGRAM_BYTES);
    for message in messages {
        let bytes = encode(dialect, &message);
        if !packer.push(&bytes) {
            datagrams.push(std::mem::replace(&mut packer, Packer::new(MAX_DATAGRAM_BYTES)).finish());
            assert!(packer.push(&bytes), "a message fits a datagram");
        }
    }
    if !packer.is_empty() {
        datagrams.push(packer.finish());
    }
    datagrams
}

/// Returns the maximum number of entries of this size in one push/pull.
pub(super) fn max_entries_per_push_pull(bytes_per_entry: usize) -> usize {
    (MAX_FRAME - 1024) / bytes_per_entry
}
