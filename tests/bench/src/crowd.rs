//! Simulates thousands of members around one real agent. Each simulated member has its own address, responds to pings,
//! confirms broadcasts and takes part in push/pulls. All of them share one membership table.

use crate::cluster::{Agent, Outcome, Program, TIMEOUT};
use crate::scenarios::Figure;
use fastrand::Rng;
use mio::net::UdpSocket;
use mio::{Events, Interest, Poll, Token};
use serf::membership::{
    Config, Effects, Members, Profile, SelfDescription, TREE_RING, members_between, ring_position,
};
use serf::messaging::events::user_events::{UserEventSettings, UserEvents};
use serf::model::{Incarnation, LamportTime, Moment, NodeName, Tags, UserEvent, Versions};
use serf::node::output::StreamOutput;
use serf::node::stream_protocol::{StreamContext, StreamEffect, StreamId, StreamProtocol};
use serf::node::table::Table;
use serf::runs::JOBS_QUERY;
use serf::wire::datagram::Packer;
use serf::wire::message::{
    Ack, Alive, Dead, DisseminationMessage, EventHistory, Forward, IHave, Message, Ping, ProbeMessage,
    QueryResponse, ResponseKind, SerfMessage, Source,
};
use serf::wire::stream::{self, StreamMessage};
use serf::wire::{self, Dialect};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

const AGENT: &str = "agent";
pub const HOST: &str = "127.77.0.1";
/// Port of the simulated members.
pub const PORT: u16 = 7946;
/// Duration of each measurement, first with an idle agent, then under load.
const MEASURED: Duration = Duration::from_secs(30);
/// Events per second under load.
const EVENTS: u32 = 20;
/// Pings per second that measure the response time under load. In an idle cluster, each member is pinged about once per
/// second.
const PINGS: u32 = 50;

/// Returns the address of the simulated member with this number.
pub fn ip(number: u32) -> Ipv4Addr {
    let [_, a, b, c] = number.to_be_bytes();
    Ipv4Addr::new(127, 78 + a, b, c)
}

fn addr(number: u32, port: u16) -> SocketAddr {
    (ip(number), port).into()
}

pub fn name(number: u32) -> NodeName {
    NodeName::new(format!("member-{number:05}")).expect("a short name")
}

/// Returns the membership table that all simulated members share.
fn table(members: u32, port: u16, tags: fn(u32) -> Vec<String>) -> Table {
    let now = Moment::ZERO;
    let config = Config::for_profile(Profile::Lan);
    let tags = |number| Tags::from_pairs(tags(number)).expect("valid tags");
    let me = SelfDescription { name: name(1), addr: addr(1, port), tags: tags(1) };
    let mut table = Members::new(config, me, now, &mut Effects::default()).expect("small tags");
    for number in 2..members {
        let node = name(number);
        let addr = addr(number, port);
        let versions = Versions::OURS;
        let alive = Alive {
            incarnation: Incarnation(1),
            node,
            addr,
            meta: tags(number).encode().expect("small tags"),
            versions,
        };
        table.handle_alive(&alive, now, &mut Effects::default());
    }
    Table::new(table)
}

/// Serves streams one after the other.
fn serve_streams(listener: TcpListener, table: Arc<Mutex<Table>>) {
    let mut rng = Rng::with_seed(1);
    let now = Moment::ZERO + Duration::from_secs(10);
    let user_events = UserEventSettings::default();
    let user_events = UserEvents::new(user_events, now, &mut rng);
    let mut protocol =
        StreamProtocol::new(&table.lock().expect("no panic").members, user_events, now, &mut rng);
    for (id, stream) in listener.incoming().flatten().enumerate() {
        // The agent may close a stream at any time.
        let _ = serve_stream(stream, StreamId(id), &table, &mut protocol, now, &mut rng);
        protocol.handle_stream_closed(StreamId(id));
    }
}

fn serve_stream(
    mut stream: TcpStream,
    id: StreamId,
    table: &Mutex<Table>,
    protocol: &mut StreamProtocol,
    now: Moment,
    rng: &mut Rng,
) -> Outcome<()> {
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.set_nodelay(true)?;
    let peer = stream.peer_addr()?;
    loop {
        let Some((dialect, message)) = read(&mut stream)? else { return Ok(()) };
        let mut table = table.lock().map_err(|_| "a thread has panicked")?;
        let mut effects = Vec::new();
        // The simulated members only respond to the agent, so that their other messages have no receiver.
        let output = &mut StreamOutput::default();
        let ctx = &mut StreamContext { table: &mut &mut *table, now, rng, output, effects: &mut effects };
        protocol.handle_request(id, peer, message, ctx);
        loop {
            let mut more = Vec::new();
            for effect in effects {
                let (message, last) = match effect {
                    StreamEffect::StartSync(pending) => {
                        protocol.start_sync(pending, EventHistory::default(), &table.members, rng, &mut more);
                        continue;
                    }
                    StreamEffect::Response(_, message) => (message, true),
                    StreamEffect::SendDelta { message, last, .. } => (StreamMessage::Delta(message), last),
                    StreamEffect::EndSession(_) | StreamEffect::Close(_) => return Ok(()),
                    _ => continue,
                };
                stream.write_all(&stream::encode(dialect, &message))?;
                if last {
                    return Ok(());
                }
            }
            if protocol.has_work() {
                protocol.process_sessions(&table.members, rng, &mut more);
            } else if more.is_empty() {
                break;
            }
            effects = more;
        }
    }
}

/// Reads the next message and its dialect. Returns `None` at the end of the stream.
fn read(stream: &mut TcpStream) -> Outcome<Option<(Dialect, StreamMessage)>> {
    let mut buffer = Vec::new();
    let mut chunk = [0; 16 * 1024];
    loop {
        let len = stream.read(&mut chunk)?;
        if len == 0 {
            return Ok(None);
        }
        buffer.extend_from_slice(&chunk[..len]);
        if let Some(message) = stream::decode(&buffer)? {
            return Ok(Some((Dialect::from_first_byte(buffer[0]), message)));
        }
    }
}

/// Sends a response over TCP, with the retries of an agent.
fn send_large_response(to: SocketAddr, response: QueryResponse) {
    let request = stream::encode(Dialect::Native, &StreamMessage::User(response.into()));
    let send = || -> Outcome<bool> {
        let mut stream = TcpStream::connect(to)?;
        stream.write_all(&request)?;
        Ok(matches!(read(&mut stream)?, Some((_, StreamMessage::Ack(_)))))
    };
    for attempt in 0..6 {
        if send().unwrap_or(false) {
            return;
        }
        thread::sleep(Duration::from_millis(50 << attempt));
    }
}

/// The load on the agent, and the measured response times.
#[derive(Default)]
struct Load {
    /// Number of pings per second.
    pings: u32,
    /// Number of events per second.
    events: u32,
    /// Response of each simulated member to `serf jobs`.
    histories: Vec<Vec<u8>>,
    round_trips: Vec<Duration>,
    lost: usize,
}

struct Datagrams {
    sockets: Vec<UdpSocket>,
    poll: Poll,
    table: Arc<Mutex<Table>>,
    load: Arc<Mutex<Load>>,
    agent: SocketAddr,
    rng: Rng,
    sent: BTreeMap<u32, Instant>,
    ltime: u64,
}

impl Datagrams {
    fn serve(mut self, stop: &AtomicBool) -> Outcome<()> {
        let mut events = Events::with_capacity(1024);
        let mut buffer = vec![0; 65_536];
        let mut ping_at = Instant::now();
        let mut event_at = Instant::now();
        while !stop.load(Ordering::Relaxed) {
            self.poll.poll(&mut events, Some(Duration::from_millis(2)))?;
            for Token(at) in events.iter().map(|event| event.token()) {
                while let Ok((len, from)) = self.sockets[at].recv_from(&mut buffer) {
                    self.handle_datagram(at, from, &buffer[..len])?;
                }
            }
            let (pings, rate) = self.load.lock().map(|load| (load.pings, load.events)).expect("no panic");
            if pings > 0 && Instant::now() >= ping_at {
                ping_at = Instant::now() + Duration::from_secs(1) / pings;
                self.ping()?;
            }
            if rate > 0 && Instant::now() >= event_at {
                event_at = Instant::now() + Duration::from_secs(1) / rate;
                self.send_event()?;
            }
        }
        Ok(())
    }

    fn has_failed(&self, at: usize) -> bool {
        let table = self.table.lock().expect("no panic");
        table.members.row(name(at as u32 + 1)).is_some_and(|row| !row.is_active())
    }

    fn handle_datagram(&mut self, at: usize, from: SocketAddr, bytes: &[u8]) -> Outcome<()> {
        if self.has_failed(at) {
            return Ok(());
        }
        let mut messages = Vec::new();
        // The agent sends only valid messages.
        wire::decode_datagram(bytes, None, |message, _| messages.push(message))?;
        for message in messages {
            let response = match message {
                Message::Probe(ProbeMessage::Ping(ping)) => {
                    let digest = Some(self.table.lock().expect("no panic").members.digest());
                    Message::from(Ack { seq_no: ping.seq_no, digest, payload: Vec::new() })
                }
                Message::Probe(ProbeMessage::Ack(ack)) => {
                    if let Some(sent) = self.sent.remove(&ack.seq_no) {
                        self.load.lock().expect("no panic").round_trips.push(sent.elapsed());
                    }
                    continue;
                }
                Message::Dissemination(DisseminationMessage::IHave(have)) if have.wants_response => {
                    Message::from(DisseminationMessage::from(IHave { ids: have.ids, wants_response: false }))
                }
                Message::Serf(SerfMessage::Query(query)) if query.name == JOBS_QUERY => {
                    let response = QueryResponse {
                        ltime: query.ltime,
                        id: query.id,
                        from: name(at as u32 + 1),
                        kind: ResponseKind::Payload,
                        payload: self
                            .load
                            .lock()
                            .expect("no panic")
                            .histories
                            .get(at)
                            .ok_or("no history")?
                            .clone(),
                        is_relayed: false,
                    };
                    thread::spawn(move || send_large_response(query.source.addr, response));
                    continue;
                }
                _ => continue,
            };
            self.send(at, from, &[response])?;
        }
        Ok(())
    }

    fn send(&self, at: usize, to: SocketAddr, messages: &[Message]) -> Outcome<()> {
        let mut packer = Packer::new(1400);
        for message in messages {
            if !packer.push(&wire::encode(Dialect::Native, message)) {
                return Err("the messages do not fit into one datagram".into());
            }
        }
        self.sockets[at].send_to(&packer.finish(), to)?;
        Ok(())
    }

    fn ping(&mut self) -> Outcome<()> {
        let at = self.rng.usize(0..self.sockets.len());
        if self.has_failed(at) {
            return self.ping();
        }
        let seq_no = self.rng.u32(..);
        let node = name(at as u32 + 1);
        let source = Source { node, addr: self.sockets[at].local_addr()? };
        let ping = Ping { seq_no, node: NodeName::new(AGENT)?, source };
        self.sent.insert(seq_no, Instant::now());
        let before = self.sent.len();
        self.sent.retain(|_, sent| sent.elapsed() < Duration::from_secs(1));
        self.load.lock().expect("no panic").lost += before - self.sent.len();
        self.send(at, self.agent, &[ping.into()])
    }

    /// Sends the agent an event with a range of the broadcast tree, as another member would. In seven of eight cases,
    /// the agent is the last member of the range; otherwise, it has to forward the event to seven others.
    fn send_event(&mut self) -> Outcome<()> {
        self.ltime += 1;
        let ltime = LamportTime(self.ltime);
        let name = "deploy".into();
        let payload = vec![7; 32];
        let event = Message::from(UserEvent { ltime, name, payload, coalesce: false, stamp: None });
        let mut end = ring_position(&NodeName::new(AGENT)?, TREE_RING);
        let steps = if self.ltime.is_multiple_of(8) { 8 } else { 1 };
        for _ in 0..steps {
            let table = self.table.lock().expect("no panic");
            end = members_between(table.members.rings().tree_ring(), end, end)
                .next()
                .map_or(end, |(at, _)| *at);
        }
        let forward = Message::from(DisseminationMessage::from(Forward { ring: TREE_RING, end }));
        let at = self.rng.usize(0..self.sockets.len());
        self.send(at, self.agent, &[forward, event])
    }
}

/// A real agent among simulated members.
pub struct Crowd {
    pub agent: Agent,
    /// Time from the start of the agent until it listed all members.
    joined: Duration,
    table: Arc<Mutex<Table>>,
    load: Arc<Mutex<Load>>,
    stop: Arc<AtomicBool>,
    serving: thread::JoinHandle<Result<(), String>>,
}

impl Crowd {
    /// Starts the simulated members at `port` and the agent at the next port, and waits until the agent lists all of
    /// them. `tags` returns the tags of the member with a number.
    pub fn start(
        program: &Program,
        host: &str,
        members: u32,
        port: u16,
        tags: fn(u32) -> Vec<String>,
    ) -> Outcome<Crowd> {
        let table = Arc::new(Mutex::new(table(members, port, tags)));
        let poll = Poll::new()?;
        let mut sockets = Vec::new();
        for number in 1..members {
            let mut socket = UdpSocket::bind(addr(number, port))?;
            poll.registry().register(&mut socket, Token(sockets.len()), Interest::READABLE)?;
            sockets.push(socket);
        }
        // One listener accepts the streams for all simulated members. The agent uses another port.
        let listeners = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
        let load = Arc::new(Mutex::new(Load::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let datagrams = Datagrams {
            sockets,
            poll,
            table: Arc::clone(&table),
            load: Arc::clone(&load),
            agent: format!("{host}:{}", port + 1).parse()?,
            rng: Rng::with_seed(2),
            sent: BTreeMap::new(),
            ltime: 1,
        };
        thread::spawn({
            let table = Arc::clone(&table);
            move || serve_streams(listeners, table)
        });
        let serving = thread::spawn({
            let stop = Arc::clone(&stop);
            move || datagrams.serve(&stop).map_err(|why| why.to_string())
        });
        let start = Instant::now();
        let agent = Agent::start_at(program, AGENT, host.into(), port + 1, Some(&addr(1, port).to_string()))?;
        let mut client = agent.client()?;
        let mut known = 0;
        while known < members as usize {
            if start.elapsed() > TIMEOUT {
                return Err(
                    format!("the agent lists only {known} of {members} members after {TIMEOUT:?}").into()
                );
            }
            thread::sleep(Duration::from_millis(5));
            let stats = client.stats()?;
            let count = stats.get("serf").and_then(|serf| serf.get(&b"members"[..]));
            known = count.and_then(|count| count.to_lossy().parse().ok()).unwrap_or(0);
        }
        Ok(Crowd { agent, joined: start.elapsed(), table, load, stop, serving })
    }

    /// Pings the agent once per second, as the members of an idle cluster do.
    pub fn start_pinging(&self) {
        self.load.lock().expect("no panic").pings = 1;
    }

    /// Lets the simulated members respond to `serf jobs`. `history` returns the response of the member with a number.
    pub fn set_histories(&self, history: fn(u32) -> Vec<u8>) {
        let members = self.table.lock().expect("no panic").members.num_active() as u32;
        self.load.lock().expect("no panic").histories = (1..=members).map(history).collect();
    }

    /// Makes a member fail: it responds no more, and the others declare it dead. `agent` is the address of the agent.
    pub fn fail(&self, number: u32, agent: SocketAddr) -> Outcome<()> {
        let dead = Dead { incarnation: Incarnation(1), node: name(number), from: name(1) };
        let mut table = self.table.lock().expect("no panic");
        table.members.mark_failed_or_left(&dead, Moment::ZERO, &mut Effects::default());
        let socket = std::net::UdpSocket::bind((ip(1), 0))?;
        socket.send_to(&wire::encode(Dialect::Native, &dead.into()), agent)?;
        Ok(())
    }
}

/// Measures one agent in a cluster of this size.
pub fn measure(program: &Program, members: u32) -> Outcome<Vec<Figure>> {
    let Crowd { mut agent, joined, load, stop, serving, .. } =
        Crowd::start(program, HOST, members, PORT, |_| vec!["role=web".into()])?;
    let mut client = agent.client()?;
    load.lock().expect("no panic").pings = 1;
    thread::sleep(Duration::from_secs(10));

    let before = agent.cpu()?;
    thread::sleep(MEASURED);
    let idle = (agent.cpu()? - before) / MEASURED.as_secs_f64() * 60.0;
    let resident = agent.resident()?;

    let start = Instant::now();
    for _ in 0..10 {
        client.members()?;
    }
    let listing = start.elapsed() / 10;

    *load.lock().expect("no panic") = Load { pings: PINGS, events: EVENTS, ..Load::default() };
    let before = agent.cpu()?;
    thread::sleep(MEASURED);
    let busy = (agent.cpu()? - before) / MEASURED.as_secs_f64() * 60.0;
    let under_events = std::mem::take(&mut load.lock().expect("no panic").round_trips);

    let end = Instant::now() + MEASURED;
    let mut lists = 0;
    while Instant::now() < end {
        client.members()?;
        lists += 1;
    }
    let load = std::mem::take(&mut *load.lock().expect("no panic"));
    let failed = client
        .stats()?
        .get("serf")
        .and_then(|serf| serf.get(&b"failed"[..]))
        .map(|n| n.to_lossy().into_owned());
    let after = agent.resident()?;
    stop.store(true, Ordering::Relaxed);
    serving.join().map_err(|_| "the thread of the simulated members panicked")??;
    agent.kill()?;
    eprintln!("{lists} lists, {} pings without an ack, {failed:?} failed", load.lost);
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    Ok(vec![
        ("lists all members after its start in (ms)", ms(joined)),
        ("memory (MB)", resident / 1e6),
        ("memory after events and lists (MB)", after / 1e6),
        ("idle CPU time per minute (s)", idle),
        ("20 events and 50 pings a second: CPU a minute (s)", busy),
        ("time to list all members (ms)", ms(listing)),
        ("a ping is acknowledged under 20 events a second, 99 % (ms)", ms(percentile(under_events, 99))),
        (
            "the same while someone lists members all the time, 99 % (ms)",
            ms(percentile(load.round_trips, 99)),
        ),
        ("pings without an ack", load.lost as f64),
    ])
}

/// Measures the scrapes of Prometheus in a cluster of this size, in which each member has two checks.
pub fn measure_scrapes(program: &Program, members: u32) -> Outcome<Vec<Figure>> {
    let host = "127.77.0.2";
    let program = Program { path: program.path.clone(), flags: vec![format!("-http-addr={host}")] };
    let tags = |_| ["role=web", "dc=east", "web=passing", "disk=passing"].map(String::from).into();
    let crowd = Crowd::start(&program, host, members, PORT + 4, tags)?;
    crowd.load.lock().expect("no panic").pings = PINGS;
    let mut scrapes = Vec::new();
    let end = Instant::now() + MEASURED;
    while Instant::now() < end {
        let start = Instant::now();
        let mut stream = TcpStream::connect((host, 7374))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        if !std::io::read_to_string(stream)?.contains(&format!("serf_members_alive {members}\n")) {
            return Err("a scrape does not count all members as alive".into());
        }
        scrapes.push(start.elapsed());
    }
    let load = std::mem::take(&mut *crowd.load.lock().expect("no panic"));
    let ms = |times| percentile(times, 99).as_secs_f64() * 1e3;
    Ok(vec![
        ("a scrape of Prometheus, 99 % (ms)", ms(scrapes)),
        ("a ping is acknowledged during constant scrapes, 99 % (ms)", ms(load.round_trips)),
        ("pings without an ack during these scrapes", load.lost as f64),
    ])
}

/// Returns the time that this percentage of the values does not exceed.
fn percentile(mut times: Vec<Duration>, percent: usize) -> Duration {
    times.sort();
    let at = (times.len() * percent).div_ceil(100).saturating_sub(1);
    times.get(at).copied().unwrap_or(Duration::MAX)
}
