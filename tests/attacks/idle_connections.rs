//! Idle connections: to the RPC port by clients without the auth key, and to the gossip port.

use super::attack_time;
use super::cluster::{ACCEPT_UNENCRYPTED, Cluster};
use super::health;
use super::insider::{Insider, name};
use super::measurements::Watch;
use crate::harness::notes::note;
use crate::harness::{AgentSpec, Network, Scratch, Signal, wait_until, within};
use serf::model::LamportTime;
use serf::wire::Dialect;
use serf::wire::delta::{DeltaMessage, Hello, Rows};
use serf::wire::message::PushPull;
use serf::wire::stream::{self, StreamMessage};
use std::assert_matches;
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Number of idle RPC connections, more than an agent serves at once.
const IDLE: usize = 140;
/// Time after which another member cancels a push/pull.
const PUSH_PULL_TIMEOUT: Duration = Duration::from_secs(10);

#[test]
fn idle_rpc_connections_without_the_auth_key_do_not_block_other_clients() {
    const AUTH_KEY_FLAG: &str = "-rpc-auth=token";
    let scratch = Scratch::new("token");
    let with_auth_key = |spec: AgentSpec, _| spec.settings(&scratch, r#"{"rpc_auth": "token"}"#);
    let mut cluster = Cluster::start_unjoined(Network::claim(), 3, with_auth_key);
    let members = |index: usize| cluster.agents[index].ctl(&["members", "-status=alive", AUTH_KEY_FLAG]);
    wait_until(within(90), "all agents list each other", || {
        match (0..3).map(members).find(|result| result.stdout.lines().count() < 3) {
            None => Ok(()),
            Some(result) => Err(result.to_string()),
        }
    });

    let watch = Watch::start("140 idle RPC connections", &cluster, 1);
    let insider = cluster.insider();
    let start = Instant::now();
    let mut idle = Vec::new();
    let mut requests = 0;
    let mut failures = Vec::new();
    while start.elapsed() < attack_time() {
        // Replaces the connections that the agent has closed.
        idle.retain(|stream: &TcpStream| !is_closed(stream));
        while idle.len() < IDLE {
            let Ok(stream) = insider.connect(cluster.agents[0].rpc()) else { break };
            stream.set_nonblocking(true).expect("a stream can be non-blocking");
            idle.push(stream);
        }
        let result = members(0);
        requests += 1;
        if result.code() != Some(0) || result.stdout.lines().count() < 3 {
            failures.push(result);
        }
    }
    watch.end();
    note(&format!("{} of {requests} requests for the list of members failed", failures.len()));
    assert!(
        failures.is_empty(),
        "{} of {requests} requests failed; the first failure: {}",
        failures.len(),
        failures[0]
    );
    drop(idle);
    // The health checks connect without an auth key.
    scratch.file("serf.json", "{}");
    cluster.agents.iter_mut().for_each(|agent| agent.signal(Signal::Hangup));
    wait_until(within(90), "clients without the auth key get the list of members from all agents", || {
        cluster.all_alive()
    });
    health::check(&mut cluster);
}

/// The test opens more streams than an agent serves and queues. Half of them stay silent, the others send a request
/// byte by byte.
#[test]
fn idle_gossip_streams_do_not_prevent_a_push_pull() {
    let scratch = Scratch::new("plain");
    let mut cluster =
        Cluster::with(Network::claim(), 3, |spec, _| spec.settings(&scratch, ACCEPT_UNENCRYPTED));
    let agent = cluster.agents[0].gossip();
    let insider = cluster.insider();
    let request = PushPull::default();
    let state = StreamMessage::PushPull(request.clone());
    let slow_requests = [insider.request(Dialect::Native, &state), stream::encode(Dialect::Native, &state)];
    let watch = Watch::start("300 idle streams", &cluster, 1);
    let start = Instant::now();
    let mut idle = Vec::new();
    let mut requests = 0;
    let mut longest = Duration::ZERO;
    while start.elapsed() < attack_time() {
        idle.retain(|(stream, _): &(TcpStream, usize)| !is_closed(stream));
        while idle.len() < 300 {
            let Ok(stream) = insider.connect(agent) else { break };
            stream.set_nonblocking(true).expect("a stream can be non-blocking");
            idle.push((stream, 0));
        }
        for ((stream, sent), request_bytes) in idle.iter_mut().step_by(2).zip(slow_requests.iter().cycle()) {
            let next = *sent..(*sent + 1).min(request_bytes.len() - 1);
            // The agent may have closed the stream.
            *sent += stream.write(&request_bytes[next]).unwrap_or_default();
        }
        let request_start = Instant::now();
        let result = insider.push_pull(agent, Dialect::Native, request.clone());
        assert_matches!(result, Ok(StreamMessage::PushPull(_)), "{requests}: {result:?}");
        requests += 1;
        longest = longest.max(request_start.elapsed());
    }
    watch.end();
    note(&format!("{requests} push/pulls succeeded, the slowest after {longest:.1?}"));
    drop(idle);
    health::check(&mut cluster);
}

/// The test opens as many streams as an agent serves, and sends delta sync messages that never complete the sync.
#[test]
fn endless_delta_syncs_do_not_prevent_a_push_pull() {
    let mut cluster = Cluster::start(Network::claim(), 3);
    let agent = cluster.agents[0].gossip();
    let insider = cluster.insider();
    let delta_message = |message| insider.request(Dialect::Native, &StreamMessage::Delta(message));
    let hello = delta_message(DeltaMessage::Hello(Hello {
        node: name("insider"),
        full_digest: 1,
        digest: 1,
        force_compare: true,
        ltime: LamportTime(1),
        event_ltime: LamportTime(1),
        query_ltime: LamportTime(1),
        events_hash: 0,
        failed_hashes: vec![],
        cluster: None,
    }));
    let empty_rows = delta_message(DeltaMessage::Rows(Rows::default()));
    let stop = AtomicBool::new(false);
    let honest_ip = cluster.pinger_ip();
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut open: Vec<TcpStream> = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                open.retain_mut(|stream| !is_broken(stream) && stream.write_all(&empty_rows).is_ok());
                while open.len() < 128 {
                    let Ok(mut stream) = insider.connect(agent) else { break };
                    let _ = stream.write_all(&hello);
                    open.push(stream);
                }
                thread::sleep(Duration::from_millis(300));
            }
        });
        let start = Instant::now();
        let honest_peer = Insider::at(honest_ip);
        let mut requests = 0;
        let mut longest = Duration::ZERO;
        let mut failure = None;
        while start.elapsed() < attack_time().max(Duration::from_secs(10)) && failure.is_none() {
            let request_start = Instant::now();
            let result = honest_peer.push_pull(agent, Dialect::Native, PushPull::default());
            if !matches!(result, Ok(StreamMessage::PushPull(_))) {
                failure = Some(result);
            }
            requests += 1;
            longest = longest.max(request_start.elapsed());
        }
        stop.store(true, Ordering::Relaxed);
        note(&format!("{requests} push/pulls succeeded, the slowest after {longest:.1?}"));
        assert!(failure.is_none() && longest < PUSH_PULL_TIMEOUT, "{longest:?}, {failure:?}");
    });
    health::check(&mut cluster);
}

/// Returns whether the agent has reset the connection.
fn is_broken(stream: &TcpStream) -> bool {
    !matches!(stream.take_error(), Ok(None))
}

/// Returns whether the agent has closed the connection. Does not consume received data.
fn is_closed(stream: &TcpStream) -> bool {
    match stream.peek(&mut [0]) {
        Ok(count) => count == 0,
        Err(e) => e.kind() != std::io::ErrorKind::WouldBlock,
    }
}
