//! Attacks that fill the memory of an agent: messages with many tiny parts, messages that never end, and responses that
//! are not read. The agent may use up to 74 MiB for all of them together, see `serf help limits`.

use super::attack_time;
use super::cluster::{ACCEPT_UNENCRYPTED, Cluster};
use super::health;
use super::insider::{DIALECTS, Insider, envelope, invented_rows, max_entries_per_push_pull};
use super::measurements::Watch;
use crate::harness::notes::note;
use crate::harness::raw_rpc::{RpcBody, rpc_request};
use crate::harness::{Agent, Network, Scratch, wait_until, within};
use serf::model::{LamportTime, UserEvent};
use serf::wire::datagram::Packer;
use serf::wire::message::{EventHistory, Message, PushPull};
use serf::wire::stream::{self, MAX_FRAME, MAX_SEALED_FRAME, StreamMessage};
use serf::wire::{Dialect, encode};
use std::io::{self, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// Number of streams that an agent serves at once.
const STREAMS: usize = 128;
/// Number of invented members, so that lists of members and push/pulls are large.
const INVENTED: u32 = 28_000;
/// Size of the tags of each invented member, in bytes.
const TAG_BYTES: usize = 500;
/// Maximum duration of a command during an attack, on a busy machine.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(30);

/// Returns an event without payload, whose short name contains its number.
fn tiny_event(number: u32, ltime: u32) -> UserEvent {
    let name = format!("{number:x}").into();
    let ltime = LamportTime(u64::from(ltime));
    UserEvent { ltime, name, payload: vec![], coalesce: false, stamp: None }
}

/// Returns a push/pull of the maximum size that contains tiny events.
fn push_pull_of_tiny_events(insider: &Insider, dialect: Dialect, round: u32) -> Vec<u8> {
    let bytes_per_event = if dialect == Dialect::Native { 12 } else { 24 };
    let count = max_entries_per_push_pull(bytes_per_event) as u32;
    // HashiCorp's agents send the events of the last 512 Lamport times.
    let time = |number| 1 + 400 * round + 400 * number / count;
    let events = (0..count).map(|number| tiny_event(round * count + number, time(number)).into()).collect();
    let event_ltime = LamportTime(u64::from(time(count)));
    let event_history = EventHistory { event_ltime, query_ltime: LamportTime(1), events, cluster: None };
    let state = PushPull { ltime: LamportTime(1), event_history, ..PushPull::default() };
    let state = StreamMessage::PushPull(state);
    // An agent decrypts an encrypted message once it is complete, and parses other messages while they arrive. The test
    // covers both.
    let frame =
        if round % 4 < 2 { insider.request(dialect, &state) } else { stream::encode(dialect, &state) };
    assert!(frame.len() > MAX_FRAME / 2 && frame.len() <= MAX_SEALED_FRAME, "{} bytes", frame.len());
    frame
}

#[test]
fn push_pulls_of_tiny_events_use_limited_memory() {
    const PUSH_PULLS: u32 = 20;
    let scratch = Scratch::new("plain");
    let mut cluster =
        Cluster::with(Network::claim_exclusive(), 3, |spec, _| spec.settings(&scratch, ACCEPT_UNENCRYPTED));
    let insider = cluster.insider();
    let victim = cluster.agents[0].gossip();
    let watch = Watch::start("20 push/pulls of tiny events", &cluster, 1);
    let mut bytes = 0;
    let mut slowest = Duration::ZERO;
    for round in 0..PUSH_PULLS {
        let frame = push_pull_of_tiny_events(&insider, DIALECTS[round as usize % 2], round);
        bytes += frame.len();
        // The agent may close the stream because of the limits.
        let _ = insider.send_request(victim, &frame);
        let start = Instant::now();
        cluster.agents[0].ctl(&["event", "tiny"]).expect_success();
        slowest = slowest.max(start.elapsed());
    }
    note(&format!("{bytes} bytes; the slowest `event` command took {:.2} s", slowest.as_secs_f64()));
    assert!(slowest < MAX_RESPONSE_TIME, "{slowest:?}");
    watch.end_bounded();
    health::check(&mut cluster);
}

#[test]
fn datagrams_of_tiny_events_use_limited_memory() {
    /// Datagrams per second.
    const RATE: u32 = 400;
    /// Events in each datagram.
    const EVENTS: u32 = 250;
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let insider = cluster.insider();
    let victim = cluster.agents[0].gossip();
    let watch = Watch::start("datagrams of tiny events", &cluster, 1);
    let mut number = 0;
    insider.send_at_rate(&[victim], RATE, attack_time().max(Duration::from_secs(10)), |_| {
        let mut packer = Packer::new(10_000);
        for _ in 0..EVENTS {
            assert!(
                packer.push(&encode(Dialect::Native, &Message::from(tiny_event(number, 1 + number / 64))))
            );
            number += 1;
        }
        packer.finish()
    });
    note(&format!("{number} events"));
    watch.end_bounded();
    health::check(&mut cluster);
}

/// Starts three agents. The first one lists many members that do not exist.
fn start_with_invented_members() -> (Cluster, Insider) {
    let cluster = Cluster::start(Network::claim_isolated_exclusive(), 3);
    let insider = cluster.insider();
    insider.push_rows(cluster.agents[0].gossip(), &invented_rows(INVENTED, TAG_BYTES));
    wait_until(within(60), "the first agent lists the invented members", || {
        let members = cluster.agents[0].info("serf", "members")?;
        if members == (INVENTED + 3).to_string() { Ok(()) } else { Err(members) }
    });
    (cluster, insider)
}

/// Keeps as many connections open as an agent serves, sends a request on each of them, and does not read the response.
/// Replaces the connections that the agent closes. Returns the number of connections.
fn request_without_reading(
    connect: impl Fn() -> io::Result<TcpStream>,
    request: &[u8],
    mut meanwhile: impl FnMut(),
) -> usize {
    let start = Instant::now();
    let mut open = Vec::new();
    let mut opened = 0;
    while start.elapsed() < attack_time().max(Duration::from_secs(10)) {
        open.retain(|stream| !is_broken(stream));
        while open.len() < STREAMS {
            let Ok(mut stream) = connect() else { break };
            if stream.write_all(request).is_err() {
                break;
            }
            opened += 1;
            open.push(stream);
        }
        meanwhile();
    }
    opened
}

/// Returns whether the agent has reset the connection. Does not consume received data.
fn is_broken(stream: &TcpStream) -> bool {
    !matches!(stream.take_error(), Ok(None))
}

/// Checks that the `members` command succeeds, and records its maximum duration.
#[track_caller]
fn assert_members_command_works(agent: &Agent, slowest: &mut Duration) {
    let start = Instant::now();
    agent.ctl(&["members", "-name=n1"]).expect_success();
    *slowest = (*slowest).max(start.elapsed());
}

fn check_unread_push_pulls(dialect: Dialect) {
    let (mut cluster, insider) = start_with_invented_members();
    let victim = cluster.agents[0].gossip();
    let request = insider.request(dialect, &StreamMessage::PushPull(PushPull::default()));
    let attack = format!(
        "{STREAMS} push/pulls whose responses are not read, with requests of {} bytes",
        request.len()
    );
    let watch = Watch::start(&attack, &cluster, 1);
    let mut slowest = Duration::ZERO;
    let opened = request_without_reading(
        || insider.connect_with_small_buffer(victim),
        &request,
        || assert_members_command_works(&cluster.agents[0], &mut slowest),
    );
    note(&format!(
        "{opened} streams in total; the slowest `members` command took {:.2} s",
        slowest.as_secs_f64()
    ));
    watch.end_bounded();
    health::check_with_invented_members(&mut cluster);
}

#[test]
fn unread_push_pulls_use_limited_memory() {
    check_unread_push_pulls(Dialect::Native);
}

#[test]
fn unread_push_pulls_in_hashicorps_dialect_use_limited_memory() {
    check_unread_push_pulls(Dialect::Hashicorp);
}

#[test]
fn unread_rpc_replies_use_limited_memory() {
    let (mut cluster, insider) = start_with_invented_members();
    let to = cluster.agents[0].rpc();
    let mut request = rpc_request(0, "handshake", Some(RpcBody::Handshake { version: 1 }));
    request.extend(rpc_request(1, "members", None));
    let watch = Watch::start("100 RPC clients that do not read", &cluster, 1);
    let mut clients: Vec<TcpStream> = Vec::new();
    for _ in 0..100 {
        let mut client = insider.connect_with_small_buffer(to).expect("the agent accepts connections");
        client.write_all(&request).expect("the agent reads the request");
        clients.push(client);
    }
    let start = Instant::now();
    let mut slowest = Duration::ZERO;
    while start.elapsed() < attack_time() {
        assert_members_command_works(&cluster.agents[0], &mut slowest);
    }
    note(&format!("the slowest `members` command took {:.2} s", slowest.as_secs_f64()));
    drop(clients);
    watch.end_bounded();
    health::check_with_invented_members(&mut cluster);
}

/// A process without the key can send incomplete encrypted messages.
#[test]
fn incomplete_encrypted_messages_use_limited_memory() {
    const ANOTHER_KEY: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let state = StreamMessage::PushPull(PushPull::default());
    let mut frame = stream::encode(Dialect::Native, &state);
    frame.resize(MAX_FRAME / 2, 0);
    let sealed = envelope(ANOTHER_KEY).wrap_request(frame).expect("the kernel has random bytes");
    let incomplete = &sealed[..sealed.len() - 1];

    let insider = cluster.insider();
    let victim = cluster.agents[0].gossip();
    let watch = Watch::start("incomplete encrypted messages", &cluster, 1);
    let start = Instant::now();
    let mut written = 0;
    let mut open: Vec<(TcpStream, usize)> = Vec::new();
    while start.elapsed() < attack_time().max(Duration::from_secs(10)) {
        while open.len() < STREAMS {
            let Ok(stream) = insider.connect(victim) else { break };
            stream.set_nonblocking(true).expect("a stream can be non-blocking");
            open.push((stream, 0));
        }
        open.retain_mut(|(stream, sent)| match stream.write(&incomplete[*sent..]) {
            Ok(count) => {
                *sent += count;
                written += count;
                true
            }
            Err(e) => e.kind() == io::ErrorKind::WouldBlock,
        });
        thread::sleep(Duration::from_millis(1));
    }
    note(&format!("the agent received {written} bytes"));
    drop(open);
    watch.end_released();
    health::check(&mut cluster);
}
