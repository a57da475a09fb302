//! Hostile input: random data, damaged packets, floods, and connections that never send or never read.
//!
//! After each attack, the agent must reply to commands, its memory must be within a limit, and no failure may have been
//! reported.

use crate::harness::hostile_packets::{Mutator, truncated_stream};
use crate::harness::kernel::{dropped_datagrams, unaccepted_connections, unread_bytes};
use crate::harness::notes::{note, seed};
use crate::harness::raw_rpc::{RpcBody, rpc_request};
use crate::harness::{
    Agent, Network, Relay, check_exact_members, check_statuses, check_throughout, is_long_run, poll_until,
    soon, wait_until, within,
};
use std::io::Write;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

/// Number of datagrams in the flood of a long run. Together with [`STREAMS`], 100,000 packets are sent.
const DATAGRAMS: usize = 80_000;
const STREAMS: usize = 20_000;

/// Number of damaged datagrams with corrected checksums.
const REPAIRED_DATAGRAMS: usize = 20_000;
const REPAIRED_STREAMS: usize = 5_000;

/// Number of connections on which a message begins but never ends. Their total size far exceeds the memory that the
/// agent may use for unfinished messages.
const UNFINISHED_MESSAGES: usize = 120;
const ANNOUNCED_LENGTH: u32 = 8 << 20;
const SENT_LENGTH: usize = 2 << 20;

/// Maximum growth of resident memory during the test with unfinished messages, in KiB.
const MAX_UNFINISHED_GROWTH_KIB: u64 = 96 * 1024;

/// Number of packets to send before waiting until the agent has read them. Larger batches would overflow the kernel's
/// buffers and never reach the agent.
const BATCH: usize = 100;

/// Maximum time to wait until the agent has read a batch.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum growth of resident memory during the other attacks, in KiB.
const MAX_GROWTH_KIB: u64 = 32 * 1024;

/// Default seed for the damaged packets.
const DEFAULT_SEED: u64 = 0x5e4f;

/// Two members of a cluster, and samples of valid packets that they exchanged.
struct Targets {
    n1: Agent,
    n2: Agent,
    datagrams: Vec<Vec<u8>>,
    streams: Vec<Vec<u8>>,
    // The agents have to be dropped before the relay. Otherwise, n1 would report n2 as failed.
    _relay: Relay,
}

impl Targets {
    /// Starts two agents. n2 advertises the address of a relay, which records what n1 sends to n2.
    fn start(net: &Network) -> Targets {
        Targets::start_with(net, &[])
    }

    /// Starts two agents with additional flags.
    fn start_with(net: &Network, flags: &[&str]) -> Targets {
        let relay = Relay::start(net.gossip(12), net.gossip(2));
        let agent =
            |name: &str, host| flags.iter().fold(net.agent(name, host), |spec, flag| spec.flag(*flag));
        let n1 = agent("n1", 1).start();
        let advertised = format!("-advertise={}", net.gossip(12));
        let n2 = agent("n2", 2).flag(advertised).tag("role", "web").join(net.gossip(1)).start();
        wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &BOTH_ALIVE));
        n1.ctl(&["join", &net.gossip(12).to_string()]).expect_success();
        wait_until(soon(), "the relay has recorded samples", || {
            match (relay.datagrams().len(), relay.streams().len()) {
                (8.., 1..) => Ok(()),
                (datagrams, streams) => Err(format!("{datagrams} datagrams, {streams} streams")),
            }
        });
        Targets { datagrams: relay.datagrams(), streams: relay.streams(), n1, n2, _relay: relay }
    }

    /// Returns an error if an agent has reported a failure.
    fn check_no_failures(&self) -> Result<(), String> {
        for agent in [&self.n1, &self.n2] {
            if agent.log_count("EventMemberFailed") > 0 {
                return Err(format!("{} reported a failure", agent.name()));
            }
        }
        Ok(())
    }
}

const BOTH_ALIVE: [(&str, &str); 2] = [("n1", "alive"), ("n2", "alive")];

/// Observes the resident memory of an agent.
struct Memory {
    before_kib: u64,
    peak_kib: u64,
    limit_kib: u64,
}

impl Memory {
    fn start(agent: &Agent) -> Memory {
        let now = agent.rss_kib();
        Memory { before_kib: now, peak_kib: now, limit_kib: now + MAX_GROWTH_KIB }
    }

    #[track_caller]
    fn check(&mut self, agent: &Agent) {
        self.peak_kib = self.peak_kib.max(agent.rss_kib());
        let before = self.before_kib;
        let peak = self.peak_kib;
        assert!(peak <= self.limit_kib, "memory grew from {before} KiB to {peak} KiB");
    }

    /// Prints the memory usage, even if the test passes.
    fn print(&self, attack: &str) {
        let before = self.before_kib;
        let peak = self.peak_kib;
        note(&format!("{attack}: memory {before} KiB before, {peak} KiB at most"));
    }
}

/// Returns the size of a flood: all packets in a long run, and a tenth of them otherwise.
fn scaled(count: usize) -> usize {
    if is_long_run() { count } else { count / 10 }
}

/// Checks that the agent replies to commands.
#[track_caller]
fn check_replies_to_commands(agent: &Agent) {
    assert_eq!(agent.info("agent", "name").as_deref(), Ok(agent.name()));
}

/// Sends hostile datagrams as fast as the agent reads them, and regularly checks its memory and its replies.
fn flood_datagrams(
    target: &Agent,
    from: SocketAddr,
    count: usize,
    packets: &mut Mutator,
    memory: &mut Memory,
) {
    let socket = UdpSocket::bind(from).expect("the attacker's address is free");
    for sent in 0..count {
        // The kernel may refuse to send a datagram, which has the same effect as a lost datagram.
        let _ = socket.send_to(&packets.next_packet(), target.gossip());
        if sent % BATCH == 0 {
            poll_until(UNREAD_TIMEOUT, || unread_bytes(target.gossip()) == 0);
        }
        if sent % 10_000 == 0 {
            memory.check(target);
            check_replies_to_commands(target);
        }
    }
    memory.check(target);
    let dropped = dropped_datagrams(target.gossip());
    assert!(dropped <= count as u64 / 10, "{dropped} of {count} datagrams never reached the agent");
}

/// Opens connections one after the other, sends a hostile packet on each and closes it.
fn flood_streams(target: &Agent, to: SocketAddr, count: usize, packets: &mut Mutator, memory: &mut Memory) {
    let mut refused = 0;
    for sent in 0..count {
        match TcpStream::connect_timeout(&to, Duration::from_secs(5)) {
            // The agent may close the connection first.
            Ok(mut stream) => drop(stream.write_all(&packets.next_packet())),
            Err(_) => refused += 1,
        }
        if sent % BATCH == 0 {
            poll_until(UNREAD_TIMEOUT, || unaccepted_connections(to) == 0);
        }
        if sent % 2_000 == 0 {
            memory.check(target);
            check_replies_to_commands(target);
        }
    }
    memory.check(target);
    assert!(refused <= count / 10, "{refused} of {count} connections were refused");
}

#[test]
fn agent_survives_a_flood_of_random_and_damaged_packets() {
    let net = Network::claim();
    // HashiCorp's dialect has no checksums, so a damaged packet could be a valid message with a different meaning.
    let targets = Targets::start_with(&net, &["-native-only"]);
    let n1 = &targets.n1;
    let mut memory = Memory::start(n1);

    let seed = seed(DEFAULT_SEED);
    let mut datagrams = Mutator::new(seed, targets.datagrams.clone());
    flood_datagrams(n1, net.gossip(15), scaled(DATAGRAMS), &mut datagrams, &mut memory);
    assert_eq!(targets.check_no_failures(), Ok(()), "after the flood of datagrams");

    let mut streams = Mutator::new(seed, targets.streams.clone());
    flood_streams(n1, n1.gossip(), scaled(STREAMS), &mut streams, &mut memory);
    assert_eq!(targets.check_no_failures(), Ok(()), "after the flood of streams");

    let requests = vec![rpc_request(1, "handshake", Some(RpcBody::Handshake { version: 1 }))];
    flood_streams(n1, n1.rpc(), scaled(STREAMS) / 10, &mut Mutator::new(seed, requests), &mut memory);

    wait_until(soon(), "both agents still agree", || check_exact_members(&[n1, &targets.n2], &BOTH_ALIVE));
    // By now, a probe that was lost during the flood would have led to a failure report.
    check_throughout(Duration::from_secs(6), "no failure is reported", || targets.check_no_failures());
    memory.check(n1);
    memory.print("flood");
}

/// Sends damaged packets with correct checksums, which reach all decoders. Some of them are valid messages, and an
/// unencrypted cluster accepts these, so members may be suspected or invented. The agent has to stay responsive and
/// small, and list the running members as alive in the end.
#[test]
fn agent_survives_damaged_packets_with_correct_checksums() {
    let net = Network::claim_isolated();
    // Only the native dialect has checksums.
    let targets = Targets::start_with(&net, &["-native-only"]);
    let n1 = &targets.n1;
    let mut memory = Memory::start(n1);
    let seed = seed(DEFAULT_SEED);
    let mut packets = Mutator::new(seed, targets.datagrams.clone()).repairing_checksums();
    flood_datagrams(n1, net.gossip(15), scaled(REPAIRED_DATAGRAMS), &mut packets, &mut memory);
    let mut packets = Mutator::new(seed, targets.streams.clone()).repairing_checksums();
    flood_streams(n1, n1.gossip(), scaled(REPAIRED_STREAMS), &mut packets, &mut memory);
    check_replies_to_commands(n1);
    wait_until(soon(), "the running members are listed as alive", || {
        check_statuses(&[n1, &targets.n2], &BOTH_ALIVE)
    });
    memory.check(n1);
    memory.print("repaired checksums");
}

/// Opens connections on both ports that send nothing or only a part of a message, and RPC connections that send many
/// requests without reading the replies.
#[test]
fn agent_survives_connections_that_never_send_or_never_read() {
    let net = Network::claim();
    let targets = Targets::start(&net);
    let n1 = &targets.n1;
    let mut memory = Memory::start(n1);

    let mut held = Vec::new();
    let half = &targets.streams[0][..targets.streams[0].len() / 2];
    for index in 0..200 {
        let mut stream = TcpStream::connect_timeout(&n1.gossip(), Duration::from_secs(5))
            .expect("the agent accepts connections");
        match index % 3 {
            0 => {}
            1 => drop(stream.write_all(&targets.streams[0][..1])),
            _ => drop(stream.write_all(half)),
        }
        held.push(stream);
    }
    memory.check(n1);

    for index in 0..15 {
        let stream = TcpStream::connect_timeout(&n1.rpc(), Duration::from_secs(5))
            .expect("the agent accepts connections");
        match index % 3 {
            0 => {}
            1 => drop((&stream).write_all(&[0x82])),
            _ => send_requests_without_reading(&stream),
        }
        held.push(stream);
    }
    memory.check(n1);

    check_replies_to_commands(n1);
    wait_until(soon(), "both agents still agree", || check_exact_members(&[n1, &targets.n2], &BOTH_ALIVE));
    let n3 = net.agent("n3", 3).join(net.gossip(1)).start();
    let three_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "a new agent can still join", || check_exact_members(&[n1, &n3], &three_alive));

    check_throughout(Duration::from_secs(6), "no failure is reported", || targets.check_no_failures());
    check_replies_to_commands(n1);
    memory.check(n1);
    memory.print("connections that never send or never read");
    drop(held);
}

/// Sends the beginning of long messages on many connections. The memory for unfinished messages has to be limited,
/// regardless of the number of connections.
#[test]
fn memory_for_unfinished_messages_is_limited() {
    let net = Network::claim();
    let targets = Targets::start(&net);
    let n1 = &targets.n1;
    let mut memory = Memory::start(n1);
    memory.limit_kib = memory.before_kib + MAX_UNFINISHED_GROWTH_KIB;

    let mut message = truncated_stream(targets.streams[0][0], ANNOUNCED_LENGTH);
    message.resize(SENT_LENGTH, 0x55);
    let mut held = Vec::new();
    for _ in 0..UNFINISHED_MESSAGES {
        let mut stream = TcpStream::connect_timeout(&n1.gossip(), Duration::from_secs(5))
            .expect("the agent accepts connections");
        stream.set_write_timeout(Some(Duration::from_millis(100))).expect("a timeout can be set");
        // The agent may stop reading or close the connection.
        let _ = stream.write_all(&message);
        held.push(stream);
        memory.check(n1);
    }

    check_replies_to_commands(n1);
    // While the limit is reached, the agent may refuse a join until the unfinished messages time out.
    let n3 = net.agent("n3", 3).start();
    wait_until(within(30), "a new agent joins despite the unfinished messages", || {
        let output = n3.ctl(&["join", &net.gossip(1).to_string()]);
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    });
    let three_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "the three agents agree", || check_exact_members(&[n1, &n3], &three_alive));
    assert_eq!(targets.check_no_failures(), Ok(()));
    memory.check(n1);
    memory.print("unfinished messages");
    drop(held);
}

/// Subscribes to all events and then sends requests without reading replies, until the agent stops reading.
fn send_requests_without_reading(stream: &TcpStream) {
    let mut requests = rpc_request(1, "handshake", Some(RpcBody::Handshake { version: 1 }));
    requests.extend(rpc_request(2, "monitor", Some(RpcBody::Monitor { log_level: "trace".into() })));
    requests.extend(rpc_request(3, "stream", Some(RpcBody::Stream { kind: "*".into() })));
    for sequence in 4..1000 {
        requests.extend(rpc_request(sequence, "members", None));
    }
    stream.set_write_timeout(Some(Duration::from_millis(100))).expect("a timeout can be set");
    for _ in 0..100 {
        // The write fails as soon as the agent has stopped reading or has closed the connection.
        if (&*stream).write_all(&requests).is_err() {
            break;
        }
    }
}
