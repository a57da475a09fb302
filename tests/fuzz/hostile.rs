//! Creates all kinds of valid messages that an insider can send. Their values are near known values and near limits, or
//! the maximum of their type.
//!
//! The simulator makes the choices with a random number generator, the fuzzer with its input bytes.

// This file is included by its path, so the modules need explicit paths as well.
#[path = "hostile_clocks.rs"]
mod clocks;
#[path = "hostile_departures.rs"]
mod departures;
#[path = "hostile_jobs.rs"]
mod jobs;

use serf::model::{
    Ceilings, ClockReading, Coordinate, HardwareAddress, Incarnation, LamportTime, MAX_ERROR, MAX_EXTENT,
    Member, Moment, NodeName, QueryKey, Status, Tags, Text, UserEvent, Versions,
};
use serf::wire::arp_summary::{
    self, ArpSummary, Claim, LeaderNote, MAX_LEADER_HARDWARE, MAX_SUMMARY_HOSTS, Neighbour,
};
use serf::wire::ballot::{Ballot, BallotKind, Offer, Precedence, SharedSettings};
use serf::wire::coordinate;
use serf::wire::delta::{Compare, DeltaMessage, Hello, Ids, Rows};
use serf::wire::message::{
    Ack, Alive, BroadcastDigest, ClusterClock, Dead, Digests, EventHistory, Forward, IHave, IWant, IdRequest,
    IndirectPing, JoinIntent, LeaveIntent, Message, Nack, PeerIntent, PeerRow, PeerState, Ping, PushPull,
    Query, QueryAge, QueryFilter, QueryResponse, Relay, ResponseKind, Source, Suspect,
};
use serf::wire::payload::keys::{NodeKeyResponse, write_key_request, write_key_response};
use serf::wire::payload::write_conflict_response;
use serf::wire::stream::StreamMessage;
use std::net::SocketAddr;
use std::time::Duration;

/// Name of the election in most ballots.
pub(crate) const ELECTION: &str = "vip";

/// A source of choices.
pub(crate) trait Choices {
    /// Returns a number below `end`, which must not be 0.
    fn below(&mut self, end: usize) -> usize;
}

impl Choices for fastrand::Rng {
    fn below(&mut self, end: usize) -> usize {
        self.usize(0..end)
    }
}

/// Values that an insider knows and uses in its messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scene {
    /// Names of members, and invented ones.
    pub names: Vec<NodeName>,
    /// Addresses of members, and other addresses at which a process listens.
    pub addrs: Vec<SocketAddr>,
    /// Addresses that never belong to a member.
    pub outsiders: Vec<SocketAddr>,
    /// Current incarnations and limits of incarnations.
    pub incarnations: Vec<Incarnation>,
    /// Current Lamport times and their limits.
    pub times: Vec<LamportTime>,
    /// Current readings of the clocks of the cluster.
    pub clocks: Vec<ClockReading>,
    /// Sequence numbers of pings and ids of queries that wait for a response.
    pub numbers: Vec<u32>,
    /// Ids of broadcast messages.
    pub broadcast_ids: Vec<u64>,
    /// Queries that wait for a response.
    pub queries: Vec<QueryKey>,
    /// Ballots that members have sent.
    pub ballots: Vec<Ballot>,
    /// Ids of the processes that have issued a ticket for a job.
    pub processes: Vec<u64>,
    /// Members in the table of the receiver, with their addresses.
    pub members: Vec<Source>,
    /// Member that receives the messages, if it is always the same one.
    pub receiver: Option<NodeName>,
    /// Current time.
    pub now: Moment,
}

impl Scene {
    /// Sets the time, and adds the current limits of incarnations and Lamport times.
    pub(crate) fn limits(&mut self, now: Moment) {
        self.now = now;
        let ceilings = Ceilings::default();
        self.incarnations.extend([
            ceilings.max_incarnation(now),
            ceilings.max_accused_incarnation(now),
            Incarnation::LAST,
        ]);
        self.times.extend([ceilings.max_lamport_time(now), LamportTime(u64::MAX)]);
    }
}

/// Creates the messages of an insider.
pub(crate) struct Liar<'a, C> {
    /// Source of the choices.
    pub choices: &'a mut C,
    /// Values that the insider knows.
    pub scene: &'a Scene,
}

impl<C: Choices> Liar<'_, C> {
    // ---- messages ------------------------------------------------------------------------

    /// Returns a message for a datagram.
    pub(crate) fn message(&mut self) -> Message {
        match self.choices.below(30) {
            0..5 => self.alive().into(),
            5 | 6 => {
                let incarnation = self.incarnation();
                let node = self.name();
                let from = self.name();
                Suspect { incarnation, node, from }.into()
            }
            7 | 8 => {
                let incarnation = self.incarnation();
                let node = self.name();
                let from = self.name();
                let from = if self.coin() { node.clone() } else { from };
                Dead { incarnation, node, from }.into()
            }
            9 => JoinIntent { ltime: self.time(), node: self.name() }.into(),
            10 | 11 => LeaveIntent { ltime: self.time(), node: self.name(), prune: self.coin() }.into(),
            12 | 13 => self.event().into(),
            14 | 15 => self.query().into(),
            16 => self.response().into(),
            17 => Relay { to: self.source(), response: self.response() }.into(),
            18 => Ping { seq_no: self.number(), node: self.name(), source: self.source() }.into(),
            19 | 20 => {
                let seq_no = self.number();
                let target = self.any_addr();
                let node = self.name();
                let nack = self.coin();
                let source = self.source();
                IndirectPing { seq_no, target, node, nack, source }.into()
            }
            21 => self.ping_response(),
            22 => Forward { ring: self.choices.below(4) as u8, end: self.word() }.into(),
            23 => IHave { ids: self.ids(), wants_response: self.coin() }.into(),
            24 | 25 => self.ballot().into(),
            26 | 27 => self.job_query().into(),
            28 => QueryResponse {
                kind: ResponseKind::Payload,
                payload: self.job_state().encode(),
                ..self.response()
            }
            .into(),
            _ => match self.choices.below(5) {
                0 => IWant { ids: self.ids() }.into(),
                1 => IdRequest { max_ids: self.word() as u32 }.into(),
                2 => QueryAge { id: self.word(), age_ms: self.millis() }.into(),
                3 => ClusterClock::new(self.stamp()).into(),
                _ => Digests { events: self.digest(), queries: self.digest() }.into(),
            },
        }
    }

    /// Returns a response to a ping.
    fn ping_response(&mut self) -> Message {
        let seq_no = self.number();
        match self.choices.below(4) {
            0 | 1 => Nack { seq_no }.into(),
            _ => self.ack(seq_no).into(),
        }
    }

    /// Returns an ack for a ping, possibly with a digest and a payload.
    pub(crate) fn ack(&mut self, seq_no: u32) -> Ack {
        let digest = self.coin().then(|| self.word());
        let payload = if self.coin() { self.bytes(64) } else { coordinate::encode(&self.coordinate()) };
        Ack { seq_no, digest, payload }
    }

    fn coordinate(&mut self) -> Coordinate {
        let extents = [0.0, 0.001, MAX_EXTENT, -MAX_EXTENT];
        let position = self.pick(&extents);
        let error = self.pick(&[0.0, MAX_ERROR]);
        let adjustment = self.pick(&extents);
        let height = self.pick(&extents).abs();
        Coordinate::new(std::array::from_fn(|_| position), error, adjustment, height)
            .expect("all values are within the limits")
    }

    fn alive(&mut self) -> Alive {
        let incarnation = self.incarnation();
        let node = self.name();
        let addr = self.addr();
        Alive { incarnation, node, addr, meta: self.meta(), versions: self.versions() }
    }

    fn event(&mut self) -> UserEvent {
        let ltime = self.time();
        let name = ["deploy", "restart", "", "\0"][self.choices.below(4)].into();
        let stamp = self.coin().then(|| self.stamp());
        UserEvent { ltime, name, payload: self.bytes(40), coalesce: self.coin(), stamp }
    }

    fn query(&mut self) -> Query {
        const NAMES: [&str; 9] = [
            "load",
            "load",
            "_serf_conflict",
            "_serf_ping",
            "_serf_list-keys",
            "_serf_install-key",
            "_serf_use-key",
            "_serf_remove-key",
            "_serf_?",
        ];
        let ltime = self.time();
        let id = self.number();
        let source = self.source();
        let filters = match self.choices.below(6) {
            0 => vec![QueryFilter::Nodes(vec![self.name(), self.name()])],
            1 => vec![QueryFilter::Tag { tag: "version".into(), expression: "(".into() }],
            2 => vec![QueryFilter::Tag { tag: "version".into(), expression: ".*".into() }],
            _ => Vec::new(),
        };
        let timeout_ms = [0, 1, 15_000, 3_600_000, u64::MAX][self.choices.below(5)];
        let name = NAMES[self.choices.below(NAMES.len())].into();
        let payload = match self.choices.below(5) {
            0 | 1 => self.name().as_bytes().to_vec(),
            2 => write_key_request(&vec![self.choices.below(4) as u8; self.pick(&[0, 16, 17, 32])]),
            _ => self.bytes(40),
        };
        let ack = self.coin();
        let no_broadcast = self.coin();
        let relay_factor = self.choices.below(256) as u8;
        Query { ltime, id, source, filters, ack, no_broadcast, relay_factor, timeout_ms, name, payload }
    }

    fn response(&mut self) -> QueryResponse {
        let kind = [ResponseKind::Ack, ResponseKind::AckOnly, ResponseKind::Declined, ResponseKind::Payload]
            [self.choices.below(4)];
        let scene = self.scene;
        let known = self.one_of(&scene.queries).filter(|_| self.choices.below(4) > 0);
        let QueryKey { ltime, id } =
            known.unwrap_or_else(|| QueryKey { ltime: self.time(), id: self.number() });
        QueryResponse {
            ltime,
            id,
            from: self.name(),
            kind,
            payload: self.response_payload(),
            is_relayed: false,
        }
    }

    /// Returns the payload of a response to a name vote or to a key query, or arbitrary bytes.
    fn response_payload(&mut self) -> Vec<u8> {
        match self.choices.below(4) {
            0 => {
                let holder = self.coin().then(|| {
                    let Alive { incarnation, node, addr, meta, versions } = self.alive();
                    let status = self.pick(&[Status::Alive, Status::Leaving, Status::Left, Status::Failed]);
                    Member { name: node, addr, meta: meta.into(), status, versions, incarnation }
                });
                write_conflict_response(holder.as_ref())
            }
            1 => {
                let keys = ["", "?", "AQEBAQEBAQEBAQEBAQEBAQ=="];
                write_key_response(&NodeKeyResponse {
                    done: self.coin(),
                    message: self.pick(&["", "no"]).into(),
                    keys: (0..self.choices.below(3)).map(|_| self.pick(&keys).into()).collect(),
                    primary: self.pick(&keys).into(),
                    ..NodeKeyResponse::default()
                })
            }
            _ => self.bytes(40),
        }
    }

    fn digest(&mut self) -> Option<BroadcastDigest> {
        self.coin().then(|| BroadcastDigest { from: self.time(), to: self.time(), ids: self.word() })
    }

    // ---- elections -----------------------------------------------------------------------

    /// Returns a ballot. Most ballots repeat the process, round and time of a known one, as a valid response does.
    fn ballot(&mut self) -> Ballot {
        let scene = self.scene;
        let (process, round, sent) = match self.one_of(&scene.ballots).filter(|_| self.choices.below(4) > 0) {
            Some(Ballot { process, round, kind: BallotKind::Request { sent, .. }, .. }) => {
                (process, round, sent)
            }
            Some(Ballot { process, round, .. }) => (process, round, self.moment().as_nanos()),
            None => (self.word(), self.pick(&[0, 1, 2, u32::MAX]), self.moment().as_nanos()),
        };
        let kind = match self.choices.below(8) {
            0 | 1 => {
                let hold_ms = self.millis();
                let confirmed_ms = self.coin().then(|| self.millis());
                BallotKind::Request { sent, hold_ms, confirmed_ms }
            }
            2 | 3 => {
                let offer = self
                    .coin()
                    .then(|| Offer { priority: self.pick(&[0, 1, u32::MAX]), is_steady: self.coin() });
                BallotKind::Response { sent, is_granted: self.coin(), offer }
            }
            4 => {
                let settings = SharedSettings {
                    voters: self.millis(),
                    lease_ms: self.millis(),
                    stop_time_ms: self.millis(),
                    address_digest: self.millis(),
                };
                BallotKind::Settings { settings, wants_response: self.coin() }
            }
            5 => {
                let note = self.coin().then(|| LeaderNote {
                    hardware: vec![self.claim().hardware; self.pick(&[0, 1, MAX_LEADER_HARDWARE + 1])],
                    intruder: self.coin().then(|| self.claim()),
                });
                BallotKind::Inquiry { sent, address_digest: self.millis(), note }
            }
            6 => BallotKind::ArpSummary { sent, summary: Box::new(self.summary()) },
            _ => BallotKind::Release(self.pick(&[Precedence::ByName, Precedence::First, Precedence::Later])),
        };
        let election = self.pick(&[ELECTION, ELECTION, ELECTION, "version", ""]).into();
        Ballot { election, from: self.name(), process, round, kind }
    }

    fn claim(&mut self) -> Claim {
        Claim { address: self.addr().ip(), hardware: HardwareAddress([self.pick(&[0, 2, 255]); 6]) }
    }

    fn summary(&mut self) -> ArpSummary<u32> {
        let answer = arp_summary::Answer { claim: self.claim(), asked: self.millis() };
        let neighbour = Neighbour { hardware: self.claim().hardware, is_steady: self.coin() };
        ArpSummary {
            segment: self.claim().address,
            hardware: self.claim().hardware,
            last_asked: self.millis(),
            window_start: self.coin().then(|| self.millis()),
            held_since: self.coin().then(|| self.millis()),
            last_answered: self.coin().then(|| self.millis()),
            all_answered: self.coin().then(|| self.millis()),
            answers: vec![answer; self.pick(&[0, 1, MAX_SUMMARY_HOSTS + 1])],
            neighbours: vec![neighbour; self.pick(&[0, 1, MAX_SUMMARY_HOSTS + 1])],
        }
    }

    // ---- streams -------------------------------------------------------------------------

    /// Returns a message for a stream.
    pub(crate) fn stream_message(&mut self) -> StreamMessage {
        match self.choices.below(12) {
            0..5 => StreamMessage::PushPull(self.push_pull()),
            5 => {
                StreamMessage::Ping(Ping { seq_no: self.number(), node: self.name(), source: self.source() })
            }
            6 => {
                let seq_no = self.number();
                StreamMessage::Ack(self.ack(seq_no))
            }
            7 => StreamMessage::Error("no".into()),
            8 => StreamMessage::User(self.message()),
            9 => StreamMessage::Delta(self.difference()),
            10 => StreamMessage::DepartureRequest(self.departure_request()),
            _ => StreamMessage::DeparturePage(self.departure_page()),
        }
    }

    /// Returns a push/pull with random rows and events.
    pub(crate) fn push_pull(&mut self) -> PushPull {
        let join = self.coin();
        let ltime = self.time();
        PushPull {
            join,
            ltime,
            rows: self.rows(),
            intents: (0..self.choices.below(3))
                .map(|_| PeerIntent { node: self.name(), ltime: self.time(), left: self.coin() })
                .collect(),
            event_history: self.event_history(),
            ..PushPull::default()
        }
    }

    /// Returns a message of a delta sync.
    pub(crate) fn difference(&mut self) -> DeltaMessage {
        match self.choices.below(5) {
            0 => DeltaMessage::Hello(self.hello()),
            1 => {
                let sums =
                    (0..[0, 1, 2, 3, 256][self.choices.below(5)]).map(|_| self.word() as u32).collect();
                let hello = self.hello();
                let salt = [self.word() as u8; 16];
                let rows = self.rows();
                let event_history = self.coin().then(|| self.event_history());
                DeltaMessage::Compare(Compare { hello, salt, sums, rows, event_history })
            }
            2 => {
                let id = |liar: &mut Self| [liar.word() as u8; 5];
                let buckets =
                    (0..self.choices.below(4)).map(|_| (self.word() as u8, vec![id(self), id(self)]));
                let buckets = buckets.collect();
                let rows = self.rows();
                let event_history = self.coin().then(|| self.event_history());
                DeltaMessage::Ids(Ids { buckets, rows, event_history })
            }
            3 => {
                let requested = (0..self.choices.below(4)).map(|_| [self.word() as u8; 5]).collect();
                let rows = self.rows();
                let event_history = self.coin().then(|| self.event_history());
                DeltaMessage::Rows(Rows { rows, requested, event_history, last: self.coin() })
            }
            _ => DeltaMessage::Done,
        }
    }

    pub(crate) fn hello(&mut self) -> Hello {
        Hello {
            node: self.name(),
            full_digest: self.word(),
            digest: self.word(),
            force_compare: self.coin(),
            ltime: self.time(),
            event_ltime: self.time(),
            query_ltime: self.time(),
            events_hash: self.word(),
            failed_hashes: (0..self.choices.below(9)).map(|_| self.word() as u32).collect(),
            cluster: self.coin().then(|| self.cluster_view()),
        }
    }

    fn rows(&mut self) -> Vec<PeerRow> {
        (0..self.choices.below(12)).map(|_| self.row()).collect()
    }

    fn row(&mut self) -> PeerRow {
        let Alive { incarnation, node, addr, meta, versions } = self.alive();
        let state =
            [PeerState::Alive, PeerState::Suspect, PeerState::Dead, PeerState::Left][self.choices.below(4)];
        let leaving = self.coin();
        let status_ltime = self.time();
        PeerRow { node, addr, meta, incarnation, state, leaving, status_ltime, versions }
    }

    fn event_history(&mut self) -> EventHistory {
        let events = (0..self.choices.below(6)).map(|_| self.event().into()).collect();
        let cluster = self.coin().then(|| self.cluster_view());
        EventHistory { event_ltime: self.time(), query_ltime: self.time(), events, cluster }
    }

    // ---- values --------------------------------------------------------------------------

    fn coin(&mut self) -> bool {
        self.choices.below(2) == 0
    }

    fn one_of<T: Clone>(&mut self, known: &[T]) -> Option<T> {
        (!known.is_empty()).then(|| known[self.choices.below(known.len())].clone())
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.choices.below(values.len())]
    }

    fn text(&mut self) -> Text {
        self.pick(&["deploy", "deploy", "web", "", "\0"]).into()
    }

    /// Returns a duration in milliseconds. 150,000 is the longest time for which a voter holds its vote.
    fn millis(&mut self) -> u32 {
        self.pick(&[0, 1, 3_000, 150_000, 150_001, u32::MAX])
    }

    /// Returns the current time, a time in the near future, or a limit of the type.
    fn moment(&mut self) -> Moment {
        let now = self.scene.now;
        self.pick(&[now, now + Duration::from_secs(10), Moment::ZERO, Moment::NEVER])
    }

    fn name(&mut self) -> NodeName {
        let scene = self.scene;
        self.one_of(&scene.names).unwrap_or_else(Source::placeholder_name)
    }

    /// Returns an address for a member.
    fn addr(&mut self) -> SocketAddr {
        let scene = self.scene;
        match self.choices.below(30) {
            0 => SocketAddr::from(([0, 0, 0, 0], 7946)),
            1 => SocketAddr::from(([10, 0, 0, 1], 0)),
            _ => self.one_of(&scene.addrs).unwrap_or(SocketAddr::from(([10, 0, 0, 1], 7946))),
        }
    }

    fn any_addr(&mut self) -> SocketAddr {
        let scene = self.scene;
        let outsider = if self.coin() { self.one_of(&scene.outsiders) } else { None };
        outsider.unwrap_or_else(|| self.addr())
    }

    fn source(&mut self) -> Source {
        Source { node: self.name(), addr: self.any_addr() }
    }

    fn incarnation(&mut self) -> Incarnation {
        let known = self.scene.incarnations.iter().map(|i| u64::from(i.0)).collect::<Vec<_>>();
        Incarnation(u32::try_from(self.near(&known, 32)).unwrap_or(u32::MAX))
    }

    fn time(&mut self) -> LamportTime {
        let known = self.scene.times.iter().map(|t| t.0).collect::<Vec<_>>();
        LamportTime(self.near(&known, 64))
    }

    /// Returns a known number or a power of two, because many limits are powers of two. Sometimes adds or subtracts 1.
    fn near(&mut self, known: &[u64], bits: usize) -> u64 {
        let power = 1 << self.choices.below(bits);
        let base = if self.choices.below(5) == 0 { power } else { self.one_of(known).unwrap_or(power) };
        match self.choices.below(4) {
            0 => base.saturating_sub(1),
            1 => base.saturating_add(1),
            _ => base,
        }
    }

    fn number(&mut self) -> u32 {
        let scene = self.scene;
        self.one_of(&scene.numbers).unwrap_or_else(|| self.word() as u32)
    }

    fn word(&mut self) -> u64 {
        let scene = self.scene;
        match self.one_of(&scene.broadcast_ids).filter(|_| self.coin()) {
            Some(known) => known,
            None => (0..8).fold(0, |word, _| word << 8 | self.choices.below(256) as u64),
        }
    }

    fn ids(&mut self) -> Vec<u64> {
        (0..self.choices.below(6)).map(|_| self.word()).collect()
    }

    fn bytes(&mut self, max_length: usize) -> Vec<u8> {
        let byte = self.choices.below(256) as u8;
        vec![byte; self.choices.below(max_length)]
    }

    /// Returns encoded tags, no tags, or invalid bytes.
    fn meta(&mut self) -> Vec<u8> {
        match self.choices.below(4) {
            0 => self.bytes(600),
            1 => Vec::new(),
            _ => {
                let role = self.pick(&["standby", "active", "changing", "witness"]);
                let role = self.coin().then(|| format!("{ELECTION}={role}"));
                let version = format!("version={}", self.choices.below(4));
                let tags = Tags::from_pairs([version].into_iter().chain(role));
                tags.ok().and_then(|tags| tags.encode().ok()).unwrap_or_default()
            }
        }
    }

    fn versions(&mut self) -> Versions {
        match self.choices.below(8) {
            0 => Versions::default(),
            1 => Versions { protocol_max: self.choices.below(256) as u8, ..Versions::OURS },
            2 => Versions::WITHOUT_NATIVE_DIALECT,
            3 => Versions::STOPPED,
            _ => Versions::OURS,
        }
    }
}
