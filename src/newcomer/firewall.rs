//! Checks that this host and a member reach each other over TCP and UDP.

use super::Newcomer;
use super::answer::{SLOW_LINK_HINT, firewall_commands};
use crate::model::{NodeName, Problem, problem};
use crate::wire::message::{Message, Ping, ProbeMessage, Source};
use crate::wire::{Dialect, decode_datagram, encode};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

/// Maximum number of attempts for each direction, because datagrams can be lost.
const MAX_ATTEMPTS: usize = 4;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Sockets that receive a seed's test pings. They are bound to the address that the agent will use later.
pub(crate) struct GossipPorts {
    udp: UdpSocket,
    tcp: TcpListener,
}

impl GossipPorts {
    fn open(bind: SocketAddr) -> io::Result<GossipPorts> {
        let udp = UdpSocket::bind(bind)?;
        let tcp = TcpListener::bind(bind)?;
        udp.set_read_timeout(Some(POLL_INTERVAL))?;
        tcp.set_nonblocking(true)?;
        Ok(GossipPorts { udp, tcp })
    }
}

impl Newcomer {
    /// Opens the gossip ports that the agent will use later. Call this before [`Newcomer::ask_seeds`], because a seed
    /// sends its pings as soon as it is asked.
    pub(crate) fn listen(&self) -> Result<GossipPorts, Problem> {
        GossipPorts::open(self.bind).map_err(|why| match why.kind() {
            ErrorKind::AddrInUse => {
                problem!("{} is in use. If an agent is running there, stop it first.", self.bind)
            }
            _ => problem!("Cannot listen on {}: {why}", self.bind),
        })
    }

    /// Waits for the pings from a seed that has accepted this host, and then pings the seed. The order matters: if this
    /// host sent first, a stateful firewall would let the seed's ping through as a reply, and hide a blocked port.
    pub(crate) fn check_firewalls(&self, seed: SocketAddr, ports: &GossipPorts) -> Result<(), Problem> {
        let seed_name =
            self.wait_for_pings(seed, ports).map_err(|why| problem!("{why}\n{SLOW_LINK_HINT}"))?;
        if self.responds_to_ping(seed, seed_name).map_err(Problem::new)? {
            return Ok(());
        }
        Err(problem!(
            "This host does not reach {seed} by UDP. Allow it on that host, for example with {}.\n{SLOW_LINK_HINT}",
            firewall_commands(self.source.addr.ip(), seed, "udp")
        ))
    }

    /// Waits until the seed's TCP connection and its UDP ping have both arrived. Returns the name of the seed.
    fn wait_for_pings(&self, seed: SocketAddr, ports: &GossipPorts) -> Result<NodeName, Problem> {
        let mut has_connection = false;
        let mut seed_name = None;
        retry(&|| drop(self.ask(seed)), &mut || {
            has_connection |= ports.tcp.accept().is_ok();
            if let Some(ProbeMessage::Ping(ping)) = self.receive(&ports.udp) {
                seed_name = Some(ping.source.node);
            }
            has_connection && seed_name.is_some()
        });
        let explain = |protocol: &str| {
            problem!(
                "{seed} does not reach this host by {}. Allow it on this host, for example with {}.",
                protocol.to_uppercase(),
                firewall_commands(seed.ip(), self.source.addr, protocol)
            )
        };
        match seed_name {
            Some(name) if has_connection => Ok(name),
            Some(_) => Err(explain("tcp")),
            None if has_connection => Err(explain("udp")),
            None => Err(problem!("{}\n{}", explain("tcp"), explain("udp"))),
        }
    }

    /// Pings the seed over UDP. Returns whether an ack has arrived.
    fn responds_to_ping(&self, seed: SocketAddr, seed_name: NodeName) -> io::Result<bool> {
        // Send the ping from a new port instead of the gossip port. The seed has just pinged the gossip port. Its
        // stateful firewall would let a packet from there through as a reply, even if the seed's port is blocked.
        //
        // Also put the new port into the ping's source field. Otherwise a seed that still lists this host as a member
        // would send its ack to the gossip port.
        let udp = UdpSocket::bind((self.bind.ip(), 0))?;
        udp.set_read_timeout(Some(POLL_INTERVAL))?;
        let source = Source { addr: udp.local_addr()?, ..self.source.clone() };
        let ping = encode(Dialect::Native, &Message::from(Ping { seq_no: 2, node: seed_name, source }));
        let ping = self.envelope.wrap_datagram(&ping).map_err(|why| io::Error::other(why.to_string()))?;
        let send = || drop(udp.send_to(&ping, seed));
        send();
        Ok(retry(&send, &mut || matches!(self.receive(&udp), Some(ProbeMessage::Ack(_)))))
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
}

/// Waits for a packet by polling `has_arrived`. After a timeout, calls `repeat` to retransmit, and waits again. Returns
/// false if all attempts time out.
fn retry(repeat: &dyn Fn(), has_arrived: &mut dyn FnMut() -> bool) -> bool {
    for attempt in 0..MAX_ATTEMPTS {
        if attempt > 0 {
            repeat();
        }
        let start = Instant::now();
        while start.elapsed() < ATTEMPT_TIMEOUT {
            if has_arrived() {
                return true;
            }
        }
    }
    false
}
