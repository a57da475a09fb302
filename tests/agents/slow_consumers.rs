//! Event handlers that never end and clients that never read. They only lose their own events, each lost event is
//! counted, and other consumers are not affected.

use crate::harness::netns::Hosts;
use crate::harness::notes::note;
use crate::harness::peers::tool;
use crate::harness::rpc::{Listener, client, counter};
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{
    Agent, Network, Scratch, Signal, check_exact_members, is_long_run, poll_until, soon, wait_until, within,
};
use serf::rpc::{Client, ClientError, Record};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const EVENTS_PER_SECOND: usize = 200;

/// Number of events that can wait for one event handler, in addition to the event that it is handling.
const HANDLER_QUEUE_LENGTH: usize = 1024;

/// Maximum number of events by which the working handler may fall behind. The test slows down at this limit, so that
/// a slow machine does not cause lost events.
const MAX_BACKLOG: usize = 700;

/// Number of streams of the client that does not read. Together they exceed the socket buffers of any system.
const UNREAD_STREAMS: usize = 64;

/// Maximum growth of the agent's resident memory in KiB.
const MAX_GROWTH_KIB: u64 = 24 * 1024;

/// Maximum duration of a command on a busy machine.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(2);

fn duration() -> usize {
    if is_long_run() { 30 } else { 8 }
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_string).collect()
}

/// Reads all records that were waiting for a client, grouped by stream. Also returns how many streams ended with an
/// error.
fn read_waiting_records(client: &mut Client) -> (BTreeMap<u64, Vec<Vec<u8>>>, usize) {
    let mut read = BTreeMap::<u64, Vec<Vec<u8>>>::new();
    let mut ended = 0;
    loop {
        match client.next_record(Some(Duration::from_secs(2))) {
            Ok(Some((stream, Record::User(event)))) => read.entry(stream).or_default().push(event.payload),
            Err(ClientError::StreamEnded(why)) => {
                assert!(why.contains("client does not read fast enough"), "{why}");
                ended += 1;
                if ended == UNREAD_STREAMS {
                    return (read, ended);
                }
            }
            Err(ClientError::TimedOut(_)) => return (read, ended),
            other => panic!("not a user event: {other:?}"),
        }
    }
}

/// Returns a numbered payload of 300 bytes.
fn payload(n: usize) -> Vec<u8> {
    format!("{n:0>300}").into_bytes()
}

#[test]
fn connection_of_a_vanished_client_is_closed() {
    let (Some(hosts), Some(_)) = (Hosts::claim(2), tool("ss")) else { return };
    let [server, remote]: [Machine; 2] = boot(&hosts);
    server.write("etc/serf/auth.json", r#"{"rpc_auth": "secret"}"#);
    server.run(
        "for setting in time intvl probes; do echo 2 > /proc/sys/net/ipv4/tcp_keepalive_$setting; done
         serf agent -rpc-addr=0.0.0.0:7373 -config-dir=/etc/serf > /run/log 2>&1 &",
    );
    let flags = format!("-rpc-addr={}:7373 -rpc-auth=secret", hosts.ip(1));
    wait_until(soon(), "the agent replies", || remote.try_run(&format!("serf members {flags}")));
    // After the handshake and the auth key, the agent has nothing to send, and the connection has no deadline.
    let requests = r"\x82\xa7Command\xa9handshake\xa3Seq\x01\x81\xa7Version\x01".to_string()
        + r"\x82\xa7Command\xa4auth\xa3Seq\x02\x81\xa7AuthKey\xa6secret";
    let client = format!("exec 3<> /dev/tcp/{}/7373; printf \"{requests}\" >&3; cat <&3", hosts.ip(1));
    remote.run(&format!("bash -c '{client}' > /run/replies 2>&1 &"));
    wait_until(soon(), "the client has both replies", || {
        remote.try_run("test $(grep -ao Seq /run/replies | wc -l) = 2")
    });
    let is_connected = "ss -Ht state established 'sport = 7373' | grep .";
    // A connection with unacknowledged data would end without keep-alive probes too.
    wait_until(soon(), "the connection is idle", || {
        server.try_run(&format!("{is_connected} | grep '^0 *0 '"))
    });
    remote.run("ip link set eth0 down");
    wait_until(within(60), "the connection is closed", || server.try_run(&format!("! {is_connected}")));
}

#[test]
fn stuck_consumers_do_not_affect_others() {
    let net = Network::claim();
    let scratch = Scratch::new("consumers");
    let [good, child] = ["good", "child"].map(|name| scratch.path().join(name));
    let n1 = net
        .agent("n1", 1)
        .flag("-profile=local")
        // The background process keeps the handler's output open.
        .flag("-event-handler")
        .flag(format!("user:child=sleep 30 & echo $SERF_USER_LTIME >> {}", child.display()))
        .flag("-event-handler")
        .flag(format!("user:tick=echo $SERF_USER_LTIME >> {}", good.display()))
        // Listed last, or the working handler would first wait for it (see `handler_turns`).
        .flag("-event-handler=user:tick=exec sleep 300")
        .start();
    let other = |name, host| net.agent(name, host).flag("-profile=local").join(net.gossip(1)).start();
    let n2 = other("n2", 2);
    let n3 = other("n3", 3);
    let mut agents = [n1, n2, n3];
    let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "the three agents agree", || check_exact_members(&agents.each_ref(), &all_alive));

    let n1 = &agents[0];
    let mut unread_client = client(n1);
    for _ in 0..UNREAD_STREAMS {
        unread_client.stream("user:tick").expect("the agent accepts the subscription");
    }
    let listener = Listener::new(n1, "user:tick");
    let before = n1.rss_kib();
    let total = duration() * EVENTS_PER_SECOND;
    let children = 10;
    let slowest = send_events(&agents, total, children, &good);

    let n1 = &agents[0];
    listener.wait_for(total, soon());
    wait_until(within(60), "the working handler has received all events", || {
        let so_far = lines(&good).len();
        if so_far >= total { Ok(()) } else { Err(so_far.to_string()) }
    });
    wait_until(soon(), "the handler with background processes has received all events", || {
        let so_far = lines(&child).len();
        if so_far >= children { Ok(()) } else { Err(so_far.to_string()) }
    });
    let after = n1.rss_kib();

    // The working consumers have received all events in order.
    let received: Vec<Vec<u8>> = listener.user_events().into_iter().map(|event| event.payload).collect();
    assert!(
        received == (0..total).map(payload).collect::<Vec<_>>(),
        "the reading client receives all events in order"
    );
    let times: Vec<String> = listener.user_events().iter().map(|event| event.ltime.to_string()).collect();
    assert_eq!(lines(&good), times, "the working handler runs for all events");
    assert_eq!(lines(&child).len(), children);

    // The counters contain every missing event.
    let dropped = counter(n1, "handler_events_dropped");
    assert_eq!(
        dropped as usize,
        total - HANDLER_QUEUE_LENGTH - 1,
        "one event is being handled, the newest wait, and the others are dropped"
    );
    assert_eq!(counter(n1, "handlers_run") as usize, total + children + 1);
    let unread = counter(n1, "rpc_records_dropped");
    let (read, ended) = read_waiting_records(&mut unread_client);
    assert_eq!(ended, UNREAD_STREAMS, "each stream of a client that does not read ends");
    assert_eq!(
        unread as usize, UNREAD_STREAMS,
        "each stream ends with the first record that exceeds the buffer"
    );
    assert_eq!(counter(n1, "rpc_records_dropped"), unread);
    assert_eq!(read.len(), UNREAD_STREAMS);
    for payloads in read.values() {
        assert!(
            *payloads == (0..payloads.len()).map(payload).collect::<Vec<_>>(),
            "no record is missing before the end of the stream"
        );
    }
    let delivered: usize = read.values().map(Vec::len).sum();
    note(&format!(
        "{total} events in {} s: {before} KiB before, {after} KiB after; slowest command {} ms; \
         {dropped} events of the stuck handler dropped; {delivered} records read late and {unread} dropped on {UNREAD_STREAMS} unread streams",
        duration(),
        slowest.as_millis(),
    ));
    assert!(after <= before + MAX_GROWTH_KIB, "{before} KiB before, {after} KiB after");

    // Stopping the agent also ends its event handlers.
    agents[0].signal(Signal::Terminate);
    agents[0].wait_exit(soon());
}

/// Sends an event, and tries again if the agent asks for that. On a busy machine, the agent's queue can be full for a
/// moment.
fn send_event(sender: &mut Client, name: &str, payload: &[u8]) {
    wait_until(soon(), "the agent accepts the event", || match sender.event(name, payload, false) {
        Ok(()) => Ok(()),
        Err(ClientError::Server(why)) if why.ends_with("try again") => Err(why),
        Err(error) => panic!("the agent refuses the event: {error}"),
    });
}

/// Sends the events at a constant rate and observes the cluster. Returns the duration of the slowest command.
fn send_events(agents: &[Agent; 3], total: usize, children: usize, good: &Path) -> Duration {
    let n1 = &agents[0];
    let mut sender = client(n1);
    let mut slowest = Duration::ZERO;
    thread::scope(|scope| {
        let sending = scope.spawn(|| {
            let start = Instant::now();
            for n in 0..total {
                let due = Duration::from_secs(1) * u32::try_from(n).expect("the number of events is small")
                    / EVENTS_PER_SECOND as u32;
                poll_until(Duration::from_secs(1), || start.elapsed() >= due);
                if n % 50 == 0 {
                    let keeps_up = || n - lines(good).len().min(n) < MAX_BACKLOG;
                    assert!(
                        poll_until(Duration::from_secs(30), keeps_up),
                        "the working handler does not keep up"
                    );
                }
                if n % (total / children) == 0 {
                    send_event(&mut sender, "child", b"");
                }
                send_event(&mut sender, "tick", &payload(n));
            }
        });
        while !sending.is_finished() {
            let start = Instant::now();
            let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
            check_exact_members(&[n1], &all_alive).expect("all members are alive");
            slowest = slowest.max(start.elapsed());
            for agent in agents {
                assert_eq!(agent.log_count("EventMemberFailed"), 0, "{} reports a failure", agent.name());
            }
            poll_until(Duration::from_millis(200), || sending.is_finished());
        }
    });
    assert!(slowest < MAX_RESPONSE_TIME, "the slowest command took {slowest:?}");
    slowest
}
