//! Small packets that could cause large effects: compression bombs, and requests to send data to a third party.

use crate::harness::rpc::counter;
use crate::harness::{Network, check_exact_members, check_throughout, soon, wait_until};
use serf::model::{LamportTime, NodeName};
use serf::wire::message::*;
use serf::wire::{Dialect, compression, encode};
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

/// Maximum growth of resident memory in KiB. A single decompressed bomb would exceed it.
const MAX_GROWTH_KIB: u64 = 24 * 1024;
const BOMBS: usize = 500;
const STREAMED_BOMBS: usize = 20;

/// Compresses 60 MiB of zeros into less than a datagram.
fn bomb() -> Vec<u8> {
    let bomb = compression::compress(vec![0; 60 << 20]);
    assert!(bomb.len() < 60_000, "{} bytes do not fit a datagram", bomb.len());
    bomb
}

#[test]
fn compression_bombs_are_rejected_before_decompression() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    let before = n1.rss_kib();
    let bomb = bomb();
    // The streams come first, because datagrams can still be counted long after they were sent.
    for _ in 0..STREAMED_BOMBS {
        let mut stream = TcpStream::connect(n1.gossip()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        // The agent may close the connection before it has received everything.
        let _ = stream.write_all(&bomb);
        let _ = stream.read_to_end(&mut Vec::new());
        assert!(n1.rss_kib() < before + MAX_GROWTH_KIB, "{} KiB, {before} before", n1.rss_kib());
    }
    let streams = counter(&n1, "refused_oversize");
    assert_eq!(streams, STREAMED_BOMBS as u64, "each rejected stream is counted");
    let socket = UdpSocket::bind((net.ip(9), 0)).unwrap();
    // Small batches fit the kernel's receive buffer. Larger ones would mostly be dropped.
    while counter(&n1, "refused_oversize") < streams + BOMBS as u64 {
        for _ in 0..5 {
            socket.send_to(&bomb, n1.gossip()).unwrap();
        }
        assert!(n1.rss_kib() < before + MAX_GROWTH_KIB, "{} KiB, {before} before", n1.rss_kib());
    }
    let log_lines = n1.wait_logged_more(0, "Ignoring a");
    assert!(log_lines <= 20, "the rejections are logged with a rate limit: {log_lines} lines");
    assert_eq!(check_exact_members(&[&n1, &n2], &both), Ok(()));
    assert_eq!(n2.failures_reported("n1"), 0);
}

#[test]
fn agent_sends_nothing_to_addresses_that_are_not_members() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).flag("-event-handler=query=echo yes").start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    // The victim only listens. The attacker sends requests that name the victim as their source or target.
    let victim = UdpSocket::bind(net.gossip(12)).unwrap();
    victim.set_nonblocking(true).unwrap();
    let attacker = UdpSocket::bind((net.ip(13), 0)).unwrap();
    let name = |text: &str| NodeName::new(text).unwrap();
    let source = Source { node: name("stranger"), addr: net.gossip(12) };
    let response = |payload: &[u8]| QueryResponse {
        ltime: LamportTime(1),
        id: 1,
        from: name("n2"),
        kind: ResponseKind::Payload,
        payload: payload.to_vec(),
        is_relayed: false,
    };
    let query = |ltime| {
        Message::from(Query {
            ltime: LamportTime(ltime),
            id: 7,
            source: source.clone(),
            filters: vec![],
            ack: true,
            no_broadcast: true,
            relay_factor: 3,
            timeout_ms: 10_000,
            name: "load".into(),
            payload: vec![],
        })
    };
    for round in 1..50_u32 {
        let messages = [
            Message::from(Ping { seq_no: round, node: name("n1"), source: source.clone() }),
            Message::from(IndirectPing {
                seq_no: round,
                target: net.gossip(12),
                node: name("stranger"),
                nack: true,
                source: source.clone(),
            }),
            Message::from(Relay { to: source.clone(), response: response(&[b'x'; 500]) }),
            query(u64::from(round)),
        ];
        for message in &messages {
            for dialect in [Dialect::Native, Dialect::Hashicorp] {
                attacker.send_to(&encode(dialect, message), n1.gossip()).unwrap();
            }
        }
    }
    wait_until(soon(), "the agent has received the requests", || {
        match counter(&n1, "refused_unknown_sender") {
            50.. => Ok(()),
            seen => Err(format!("{seen} refused")),
        }
    });
    check_throughout(Duration::from_secs(2), "the third party receives nothing", || {
        match victim.recv_from(&mut [0; 2048]) {
            Ok((length, from)) => Err(format!("{length} bytes from {from}")),
            Err(_) => Ok(()),
        }
    });
}
