//! A host that is not a member yet. It checks that it and a member reach each other over TCP and UDP. The member's side
//! is `node/stream_protocol/call_back.rs`.
#![allow(clippy::disallowed_methods, reason = "this layer does I/O")]

use crate::model::{Label, NodeName};
use crate::wire::call_back::CALL_BACK;
use crate::wire::envelope::{Envelope, Side};
use crate::wire::message::{Ack, Message, Ping, ProbeMessage, Source};
use crate::wire::seal::{Keyring, SharedKeyring};
use crate::wire::stream::{self, StreamMessage, StreamReader};
use crate::wire::{Dialect, decode_datagram, encode};
use rustix::net::{AddressFamily, SocketType};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

/// Maximum time for a connection or a response.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Number of attempts for each check, because datagrams can be lost, and the time for each.
const ATTEMPTS: (usize, Duration) = (4, Duration::from_secs(1));
/// End of the message about a member with other keys, for a host that joins.
pub(crate) const OTHER_KEYS_ADVICE: &str = " than the token, or than the keyring of this host. Finish any change of the key \
                                            (see 'serf keys -list'), and get a new token.";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn parse_addresses(text: &str) -> Option<Vec<SocketAddr>> {
    text.split(' ').map(|word| word.parse().ok()).collect()
}

/// This host as a future member.
pub(crate) struct Newcomer {
    envelope: Envelope,
    keys_checksum: u32,
    source: Source,
    bind: SocketAddr,
}

impl Newcomer {
    /// Takes the keys that the agent of this host will have.
    pub(crate) fn new(keys: Keyring, label: Label, source: Source, bind: SocketAddr) -> Newcomer {
        let keys_checksum = keys.checksum();
        let envelope = Envelope { label, keyring: Some(SharedKeyring::new(keys)), ..Envelope::default() };
        Newcomer { envelope, keys_checksum, source, bind }
    }

    /// Checks the name and the keys, and then the network with the first seed that responds. Returns the addresses of
    /// some members.
    pub(crate) fn check(&self, seeds: &[SocketAddr]) -> Result<Vec<SocketAddr>, String> {
        let listen = || io::Result::Ok((UdpSocket::bind(self.bind)?, TcpListener::bind(self.bind)?));
        let (udp, tcp) = listen().map_err(|why| match why.kind() {
            ErrorKind::AddrInUse => {
                format!("{} is in use. If an agent is running there, stop it first.", self.bind)
            }
            _ => format!("Cannot listen on {}: {why}", self.bind),
        })?;
        let (seed, members) = self.ask_seeds(seeds, 1)??;
        self.check_both_directions(seed, &udp, &tcp).map_err(|why| why.to_string())?;
        Ok(members)
    }

    /// Checks only the name and the keys, with all seeds, for a host whose agent already occupies the ports.
    pub(crate) fn check_as_member(&self, seeds: &[SocketAddr]) -> Result<Vec<SocketAddr>, String> {
        self.ask_seeds(seeds, seeds.len())?.map(|(_, members)| members)
    }

    /// Like [`Newcomer::check_as_member`], but succeeds if no seed responds.
    pub(crate) fn check_is_not_refused(&self, seeds: &[SocketAddr]) -> Result<(), String> {
        self.ask_seeds(seeds, 1).map(drop)
    }

    /// Asks the seeds until `enough` of them have accepted this host. Returns the first of them, and the members
    /// that it has named. The outer error is a refusal, and the inner one means that no seed has responded.
    fn ask_seeds(
        &self,
        seeds: &[SocketAddr],
        enough: usize,
    ) -> Result<Result<(SocketAddr, Vec<SocketAddr>), String>, String> {
        let mut accepted = Vec::new();
        let mut problems = Vec::new();
        for seed in seeds.iter().filter(|seed| **seed != self.source.addr) {
            let other_keys = format!("{seed} has other keys{OTHER_KEYS_ADVICE}");
            match self.request_call(*seed) {
                Ok(StreamMessage::Ack(Ack { payload, .. })) => {
                    let payload = String::from_utf8_lossy(&payload);
                    let members =
                        payload.strip_prefix(&format!("{} ", self.keys_checksum)).ok_or(other_keys)?;
                    accepted.push((*seed, parse_addresses(members).unwrap_or(vec![*seed])));
                }
                Ok(StreamMessage::Error(why)) if why.contains("decrypt") => return Err(other_keys),
                Ok(StreamMessage::Error(why)) if !why.contains(CALL_BACK) => {
                    return Err(format!("{seed} refuses this host: {why}."));
                }
                Ok(_) => problems.push(format!("{seed} runs an agent that is too old for 'serf init'.")),
                Err(why) => problems.push(why),
            }
            if accepted.len() == enough {
                break;
            }
        }
        let why =
            if problems.is_empty() { "The token names no other host.".into() } else { problems.join("\n") };
        Ok(accepted.into_iter().next().ok_or(why))
    }

    /// Asks a member to ping this host, and returns its response.
    fn request_call(&self, seed: SocketAddr) -> Result<StreamMessage, String> {
        let stream = self.connect(seed).map_err(|why| {
            let cause =
                if why.kind() == ErrorKind::ConnectionRefused { "is refused" } else { "gets no response" };
            format!(
                "A connection to {seed} {cause}. Check that its agent is running. {}",
                self.rule_at(seed, "tcp")
            )
        })?;
        self.exchange(stream).or_else(|why| match why.kind() {
            // The member has encrypted its response with a key that this host lacks.
            ErrorKind::InvalidData => Ok(StreamMessage::Error("cannot decrypt".into())),
            ErrorKind::WouldBlock => {
                Err(format!("The agent at {seed} accepts a connection, but does not respond."))
            }
            _ => Err(format!(
                "{seed} does not accept the key or the label of the token ({why}). Get a new token."
            )),
        })
    }

    fn connect(&self, seed: SocketAddr) -> io::Result<TcpStream> {
        let family = if seed.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let stream = TcpStream::from(rustix::net::socket(family, SocketType::STREAM, None)?);
        // The timeout for writing also limits `connect`.
        stream.set_write_timeout(Some(TIMEOUT)).and(stream.set_read_timeout(Some(TIMEOUT)))?;
        rustix::net::bind(&stream, &SocketAddr::new(self.bind.ip(), 0))?;
        rustix::net::connect(&stream, &seed)?;
        Ok(stream)
    }

    fn exchange(&self, mut stream: TcpStream) -> io::Result<StreamMessage> {
        let node = NodeName::new(CALL_BACK).map_err(io::Error::other)?;
        let ping = StreamMessage::Ping(Ping { seq_no: 1, node, source: self.source.clone() });
        let request = self.envelope.wrap_request(stream::encode(Dialect::Native, &ping));
        stream.write_all(&request.map_err(|why| io::Error::other(why.to_string()))?)?;
        let mut reader = StreamReader::new(None);
        let mut received = Vec::new();
        let mut chunk = [0; 4096];
        loop {
            let length = stream.read(&mut chunk)?;
            received.extend_from_slice(&chunk[..length]);
            let message = self.envelope.read_stream_message(Side::Acceptor, &mut reader, &mut received);
            match message.map_err(|why| io::Error::new(ErrorKind::InvalidData, why))? {
                Some(response) => return Ok(response),
                None if length == 0 => return Err(io::Error::other("no response")),
                None => {}
            }
        }
    }

    /// Waits for the member's pings, and then pings the member. In the opposite order, a firewall would let the
    /// datagram of the member pass as a response.
    fn check_both_directions(&self, seed: SocketAddr, udp: &UdpSocket, tcp: &TcpListener) -> io::Result<()> {
        tcp.set_nonblocking(true).and(udp.set_read_timeout(Some(POLL_INTERVAL)))?;
        let mut has_connection = false;
        let mut caller = None;
        retry(&|| drop(self.request_call(seed)), &mut || {
            has_connection |= tcp.accept().is_ok();
            if let Some(ProbeMessage::Ping(ping)) = self.receive(udp) {
                caller = Some(ping.source.node);
            }
            has_connection && caller.is_some()
        });
        let (Some(node), true) = (caller.clone(), has_connection) else {
            let blocked =
                [("tcp", has_connection), ("udp", caller.is_some())].into_iter().filter(|(_, works)| !works);
            let explain = |(protocol, _): (&str, bool)| {
                let rule = firewall_rule(seed.ip(), self.source.addr, protocol);
                format!(
                    "{seed} does not reach this host by {}. Allow it on this host, for example with {rule}",
                    protocol.to_uppercase()
                )
            };
            return Err(io::Error::other(blocked.map(explain).collect::<Vec<_>>().join("\n")));
        };
        // This socket has another port, for which the member's firewall has seen no traffic yet. With the gossip
        // address as the source, a member that still lists this host would send its ack there.
        let udp = UdpSocket::bind((self.bind.ip(), 0))?;
        let source = Source { addr: udp.local_addr()?, ..self.source.clone() };
        let ping = encode(Dialect::Native, &Message::from(Ping { seq_no: 2, node, source }));
        let ping = self.envelope.wrap_datagram(&ping).map_err(|why| io::Error::other(why.to_string()))?;
        udp.set_read_timeout(Some(POLL_INTERVAL))?;
        let send = || drop(udp.send_to(&ping, seed));
        send();
        if retry(&send, &mut || matches!(self.receive(&udp), Some(ProbeMessage::Ack(_)))) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "This host does not reach {seed} by UDP. {}",
            self.rule_at(seed, "udp")
        )))
    }

    /// Waits briefly for a ping or an ack.
    fn receive(&self, udp: &UdpSocket) -> Option<ProbeMessage> {
        let mut datagram = vec![0; 65_536];
        let mut found = None;
        let length = udp.recv(&mut datagram).ok()?;
        let content = self.envelope.unwrap_datagram(&mut datagram[..length]).ok()?;
        let keep_probe = |message, _: &[u8]| {
            if let Message::Probe(probe) = message {
                found = Some(probe);
            }
        };
        decode_datagram(content, None, keep_probe).ok().and(found)
    }

    fn rule_at(&self, seed: SocketAddr, protocol: &str) -> String {
        format!(
            "Allow it on that host, for example with {}",
            firewall_rule(self.source.addr.ip(), seed, protocol)
        )
    }
}

fn firewall_rule(from: IpAddr, to: SocketAddr, protocol: &str) -> String {
    format!("'ufw allow from {from} to any port {} proto {protocol}'.", to.port())
}

/// Polls until `has_arrived` returns true, and calls `repeat` after each attempt but the last.
fn retry(repeat: &dyn Fn(), has_arrived: &mut dyn FnMut() -> bool) -> bool {
    (0..ATTEMPTS.0).any(|attempt| {
        if attempt > 0 {
            repeat();
        }
        let start = Instant::now();
        std::iter::repeat_with(&mut *has_arrived)
            .take_while(|found| *found || start.elapsed() < ATTEMPTS.1)
            .any(|found| found)
    })
}
