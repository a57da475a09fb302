//! Tests a whole member, which receives messages that depend on the input bytes. Its invariants must always hold. Some
//! time after the last message, only tombstones may be left of the invented data.

use super::hostile::{Choices, ELECTION, Liar, Scene};
use super::simulated::Node;
use super::simulated::NodeSettings;
use super::simulated::Outbox;
use serf::election::{Candidacy, IfStalled, Readiness, ScriptTimeout, TermLimit, Voters, VotingRules};
use serf::membership::{Config, Profile, SelfDescription};
use serf::messaging::event_filter::EventFilter;
use serf::messaging::events::user_events::{UserEventSettings, UserEvents};
use serf::messaging::queries::QueryLimits;
use serf::messaging::{BroadcastKind, QueryParams};
use serf::model::Role;
use serf::model::{Ceilings, HostFacts, JobId, Moment, NodeName, RunLabel, Status, Tags};
use serf::node::event_protocol::{EventReply, EventSettings};
use serf::node::inputs::{EventInput, EventRequest, RequestId};
use serf::node::snapshot::Clocks;
use serf::node::stream_protocol::{StreamFailure, StreamId, StreamPurpose};
use serf::runs::{BatchSize, JobNote, JobReport, RunParams, RunProgress};
use serf::tasks::{
    Action, Check, CheckInstance, DrainWrite, EventScript, ExecutionEnd, ScriptConfig, ScriptId, ScriptInput,
    Scripts,
};
use serf::wire::datagram::Packer;
use serf::wire::message::{DisseminationMessage, Message, ProbeMessage, SerfMessage, Source};
use serf::wire::{Dialect, decode_datagram, encode};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum number of wake-ups at the same moment. More of them mean that the member is in an endless loop.
const MAX_WAKES: usize = 64;
/// Maximum number of open outbound streams.
const MAX_STREAMS: usize = 32;
/// Time without messages after which the received data must have no effect any more.
const SETTLING_TIME: Duration = Duration::from_secs(400);
/// Id of the member's process in the tickets of `serf run`. The insider knows it, because any member can ask for it.
const PROCESS: u64 = 7;

/// Makes choices by the input bytes. When they are used up, each choice is 0.
struct Script<'a>(&'a [u8]);

impl Choices for Script<'_> {
    fn below(&mut self, end: usize) -> usize {
        match self.0.split_first() {
            Some((byte, rest)) if end > 1 => {
                self.0 = rest;
                usize::from(*byte) % end
            }
            _ => 0,
        }
    }
}

/// The member and its simulated environment.
struct Environment {
    node: Node,
    now: Moment,
    scene: Scene,
    /// Streams that the member has opened and that are not closed yet.
    opened: Vec<(StreamPurpose, SocketAddr)>,
    /// Number of streams that other members have opened.
    inbound_streams: usize,
    scripts: Scripts,
    /// Scripts of checks and jobs that have been launched, and have not ended.
    launched: Vec<ScriptId>,
    /// Runs that the member has started.
    runs: Vec<JobId>,
    has_ended: bool,
}

fn addr(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 7946))
}

/// Returns scripts with the handler `deploy` and the check `web`.
fn build_scripts() -> Scripts {
    let handler =
        EventScript { filters: vec![EventFilter::Query(Some("deploy".into()))], script: "true".into() };
    let check = Check {
        name: "web".into(),
        instances: vec![CheckInstance::from_script("true".into())],
        interval: Duration::from_secs(60),
        timeout: Duration::from_secs(5),
        failures: 1,
        successes: 1,
    };
    let mut scripts = Scripts::new(None, HostFacts::default(), PROCESS, Moment::ZERO);
    let config = ScriptConfig { handlers: vec![handler], checks: vec![check], ..ScriptConfig::default() };
    scripts.configure(&config, Moment::ZERO);
    scripts
}

/// Runs a member with an input.
pub(crate) fn node(bytes: &[u8]) {
    let mut script = Script(bytes);
    let mut environment = Environment::new();
    while !script.0.is_empty() && !environment.has_ended {
        environment.step(&mut script);
    }
    environment.check_settled_state();
}

impl Environment {
    fn new() -> Environment {
        let names = ["me", "a", "b", "c", "d"].map(|name| NodeName::new(name).expect("a short name"));
        let me = SelfDescription { name: names[0].clone(), addr: addr(1), tags: Tags::default() };
        let user_events = UserEventSettings::default();
        let settings = NodeSettings {
            rules: Config::for_profile(Profile::Lan),
            events: EventSettings {
                user_events: UserEvents::new(user_events, Moment::ZERO, &mut fastrand::Rng::with_seed(1)),
                query_limits: QueryLimits::default(),
                key_storage: Default::default(),
                resolve_names: true,
                keyring: None,
                restored_clocks: Clocks::default(),
                unhandled_departures: Vec::new(),
                ceilings: Ceilings::default(),
            },
            broadcast_timeout: Duration::from_secs(5),
            snapshot: None,
        };
        let now = Moment::ZERO;
        let mut out = Outbox::default();
        let node = Node::new(settings, me, now, fastrand::Rng::with_seed(1), &mut out).expect("no tags");
        let scene = Scene {
            names: names.to_vec(),
            addrs: (1..=4).map(addr).collect(),
            outsiders: vec![SocketAddr::from(([203, 0, 113, 1], 7946))],
            receiver: Some(names[0].clone()),
            processes: vec![PROCESS],
            ..Scene::default()
        };
        let mut environment = Environment {
            node,
            now,
            scene,
            opened: Vec::new(),
            inbound_streams: 0,
            scripts: build_scripts(),
            launched: Vec::new(),
            runs: Vec::new(),
            has_ended: false,
        };
        environment.tick_scripts(&mut out);
        environment.process_output(out);
        environment
    }

    /// Executes the next step of the input: time passes, a message arrives, or an operator runs a command.
    fn step(&mut self, script: &mut Script) {
        self.update_scene();
        let from = addr(2 + script.below(3) as u8);
        let mut out = Outbox::default();
        match script.below(16) {
            0 => return self.advance(Duration::from_millis([1, 100, 600, 5_000, 60_000][script.below(5)])),
            1 => {
                let length = script.below(256).min(script.0.len());
                let (bytes, rest) = script.0.split_at(length);
                script.0 = rest;
                self.node.datagrams(vec![(from, bytes.to_vec())], self.now, &mut out);
            }
            2 | 3 => {
                self.inbound_streams += 1;
                let message = Liar { choices: &mut *script, scene: &self.scene }.stream_message();
                self.node.handle_stream_request(
                    StreamId(self.inbound_streams),
                    from,
                    message,
                    self.now,
                    &mut out,
                );
            }
            4 => {
                let message = Liar { choices: &mut *script, scene: &self.scene }.stream_message();
                self.node.handle_stream_request(
                    StreamId(self.inbound_streams),
                    from,
                    message,
                    self.now,
                    &mut out,
                );
            }
            5 | 6 if !self.opened.is_empty() => {
                let (purpose, to) = self.opened.swap_remove(script.below(self.opened.len()));
                if let StreamPurpose::DeltaSync(_) = purpose {
                    self.opened.push((purpose.clone(), to));
                }
                let message = Liar { choices: &mut *script, scene: &self.scene }.stream_message();
                self.node.handle_stream_reply(purpose, to, message, self.now, &mut out);
            }
            7 => self.run_command(script, &mut out),
            _ => {
                let mut packer = Packer::new(1400);
                for _ in 0..=script.below(3) {
                    let dialect = [Dialect::Native, Dialect::Native, Dialect::Hashicorp][script.below(3)];
                    let message = Liar { choices: &mut *script, scene: &self.scene }.message();
                    // Messages that do not fit into the datagram are left out.
                    let _ = packer.push(&encode(dialect, &message));
                }
                self.node.datagrams(vec![(from, packer.finish())], self.now, &mut out);
            }
        }
        self.process_output(out);
        self.advance(Duration::ZERO);
        self.check();
    }

    /// Runs a command of an operator.
    fn run_command(&mut self, script: &mut Script, out: &mut Outbox) {
        let now = self.now;
        let request_id = RequestId(1);
        match script.below(10) {
            0 => self.node.send_user_event("deploy", b"x", script.below(2) == 0, request_id, now, out),
            1 => {
                let params = QueryParams { name: "load".into(), relay_factor: 2, ..QueryParams::default() };
                self.node.start_query(params, request_id, now, out);
            }
            2 => {
                let tags = Tags::from_pairs([format!("version={}", script.below(4))]).expect("a small tag");
                self.node.set_tags(tags, now, out).expect("a small tag");
            }
            3 => {
                let name = self.scene.names[script.below(self.scene.names.len())].clone();
                self.node.force_leave(&name, script.below(2) == 0, now, out);
            }
            4 => self.node.leave(now, out),
            5 => drop(self.node.join(vec![addr(2)], script.below(2) == 0, now, out)),
            6 => self.join_election(script, out),
            7 => self.start_run(script, out),
            8 => self.advance_job(script),
            _ => {
                if let Some(id) = self.runs.pop() {
                    self.node.handle_event_input(EventInput::CancelRun(id), now, out);
                }
            }
        }
    }

    /// Stores the drains, or lets the latest script start or end.
    fn advance_job(&mut self, script: &mut Script) {
        match (script.below(3), self.launched.last().cloned()) {
            (0, _) | (_, None) => {
                let write = DrainWrite { drains: self.scripts.drains().clone(), result: Ok(()) };
                self.scripts.handle_input(ScriptInput::DrainsWritten(write), self.now);
            }
            (1, Some(ScriptId::Job(job, _))) => self.scripts.confirm_start(job, self.now),
            (_, Some(id)) => {
                self.launched.pop();
                self.scripts.finish_execution(&id, ExecutionEnd::default(), self.now);
            }
        }
    }

    /// Executes the actions of the scripts.
    fn tick_scripts(&mut self, out: &mut Outbox) {
        for action in self.scripts.tick(&[], self.now, &mut fastrand::Rng::with_seed(1)) {
            match action {
                Action::Start(launch) => {
                    self.scripts.confirm_launch(&launch.id, Duration::ZERO);
                    self.launched.push(launch.id);
                }
                Action::Report(report) => {
                    // Withdrawals and repeated requests need the id of a known job.
                    if let JobReport::Note(
                        JobNote::ScriptAccepted { label: RunLabel { id, .. }, .. }
                        | JobNote::CheckAccepted(id),
                    ) = &report
                    {
                        remember(&mut self.scene.numbers, id.0);
                    }
                    self.node.handle_event_input(EventInput::JobReport(Box::new(report)), self.now, out);
                }
                _ => {}
            }
        }
    }

    /// Makes the member a candidate of the election that most ballots name.
    fn join_election(&mut self, script: &mut Script, out: &mut Outbox) {
        let stop_time = Duration::from_secs(1);
        let timeout = ScriptTimeout::Default;
        let rules = VotingRules {
            voters: [Voters::Unset, Voters::Count(2), Voters::Count(3), Voters::Pair][script.below(4)],
            priority: 0,
            stop_time,
            spare_time: Duration::ZERO,
            timeout,
        };
        let name = ELECTION.into();
        let readiness = Readiness::Ready;
        let role = Role::Standby;
        let candidacy = Candidacy {
            name,
            rules,
            is_witness: false,
            is_ending: false,
            details: Default::default(),
            address_digest: 0,
            address_expires: (script.below(2) == 0).then_some(Moment::ZERO),
            term_limit: [TermLimit::Lease, TermLimit::Address][script.below(2)],
            if_stalled: IfStalled::GiveUpVotes,
            readiness,
            role,
            finished_term: 0,
            retest_from: Moment::ZERO,
            observations: Vec::new(),
            arp_evidence: Default::default(),
        };
        self.node.datagram_protocol.elections.lock().set_candidacies(vec![candidacy]);
        let tags = Tags::from_pairs([format!("{ELECTION}=standby")]).expect("a small tag");
        self.node.set_tags(tags, self.now, out).expect("a small tag");
    }

    /// Starts `serf run` on the other members.
    fn start_run(&mut self, script: &mut Script, out: &mut Outbox) {
        let params = RunParams {
            name: "deploy".into(),
            targets: self.scene.names[1..].to_vec(),
            batch: (script.below(2) == 0).then_some(BatchSize::Members(2)),
            check: (script.below(2) == 0).then(|| "web".into()),
            reboot: script.below(2) == 0,
            timeout: Duration::from_secs(20),
            drain: Duration::from_secs([0, 0, 2][script.below(3)]),
            is_dry: script.below(4) == 1,
            ..RunParams::default()
        };
        let input = EventInput::Request(RequestId(2), EventRequest::StartRun(Box::new(params)));
        self.node.handle_event_input(input, self.now, out);
    }

    /// Updates the values that the insider knows.
    fn update_scene(&mut self) {
        let (events, queries) = self.node.event_protocol.lamport_times();
        self.scene.times = vec![self.node.members().lamport_time(), events, queries];
        self.scene.incarnations = self.node.members().rows().map(|row| row.incarnation).take(8).collect();
        let rows = self.node.members().rows();
        self.scene.members = rows.map(|row| Source { node: row.name.clone(), addr: row.addr }).collect();
        self.scene.clocks = self.node.cluster_clocks(self.now);
        self.scene.limits(self.now);
    }

    /// Advances the time, and wakes the member whenever it has work to do.
    fn advance(&mut self, length: Duration) {
        let end = self.now + length;
        let mut wakes = 0;
        while !self.has_ended {
            let due = self.node.deadline(self.now).min(self.scripts.next_deadline()).max(self.now);
            if due > end {
                break;
            }
            wakes = if due == self.now { wakes + 1 } else { 0 };
            assert!(wakes < MAX_WAKES, "the member is in an endless loop at {due}");
            self.now = due;
            let mut out = Outbox::default();
            self.node.tick(self.now, &mut out);
            self.tick_scripts(&mut out);
            self.process_output(out);
        }
        self.now = end;
    }

    /// Checks the datagrams that the member sends, remembers its streams, and passes the queries of `serf run`
    /// to the scripts.
    fn process_output(&mut self, out: Outbox) {
        let budget = self.node.members().config().datagram_budget;
        for datagram in &out.datagrams {
            assert!(datagram.bytes.len() <= budget, "a datagram of {} bytes", datagram.bytes.len());
            let _ = decode_datagram(&datagram.bytes, None, |message, _| match message {
                Message::Probe(ProbeMessage::Ping(ping)) => remember(&mut self.scene.numbers, ping.seq_no),
                Message::Serf(SerfMessage::Query(query)) => {
                    remember(&mut self.scene.numbers, query.id);
                    remember(&mut self.scene.queries, query.key());
                }
                Message::Probe(ProbeMessage::Ballot(ballot)) => remember(&mut self.scene.ballots, ballot),
                Message::Dissemination(DisseminationMessage::IHave(have)) => {
                    have.ids.into_iter().for_each(|id| remember(&mut self.scene.broadcast_ids, id));
                }
                _ => {}
            });
        }
        for query in out.job_queries {
            self.scripts.handle_input(ScriptInput::JobQuery(Box::new(query)), self.now);
        }
        for (_, reply) in &out.client_replies {
            if let EventReply::Run(RunProgress::Started(Ok((id, _)))) = reply {
                remember(&mut self.runs, *id);
            }
        }
        self.opened.extend(out.connects.into_iter().map(|(to, _, purpose)| (purpose, to.addr)));
        self.has_ended |= out.name_lost.is_some();
        while self.opened.len() > MAX_STREAMS {
            self.fail_oldest_stream();
        }
    }

    fn fail_oldest_stream(&mut self) {
        let (purpose, to) = self.opened.remove(0);
        let why = StreamFailure::Broken("timed out".into());
        let mut out = Outbox::default();
        self.node.handle_stream_failure(purpose, to, &why, self.now, &mut out);
        self.process_output(out);
    }

    fn check(&self) {
        let members = self.node.members();
        members.check_invariants();
        self.node.gossip.queue.check_invariants(members.num_active());
        assert!(
            self.node.is_leaving() || members.local_row().status() == Status::Alive,
            "the member does not list itself as alive"
        );
    }

    /// Lets time pass without messages, and checks that the member has removed all invented data except tombstones.
    fn check_settled_state(mut self) {
        (1..=self.inbound_streams)
            .for_each(|stream| self.node.stream_protocol.handle_stream_closed(StreamId(stream)));
        let end = self.now + SETTLING_TIME;
        while self.now < end && !self.has_ended {
            self.advance(Duration::from_secs(5));
            while !self.opened.is_empty() {
                self.fail_oldest_stream();
            }
        }
        if self.has_ended {
            return;
        }
        self.check();
        let members = self.node.members();
        // A member that has left does not probe others any more.
        assert!(self.node.has_left() || members.num_active() == 1, "other members are still active");
        assert_eq!(members.num_recent_intents(), 0, "intents about unknown members are left");
        assert_eq!(self.node.event_protocol.num_outbound_queries(), 0, "queries are still open");
        for kind in [BroadcastKind::Membership, BroadcastKind::Intent] {
            assert_eq!(self.node.gossip.queue.len(kind), 0, "broadcasts are still queued: {kind:?}");
        }
        let (events, queries) = self.node.event_protocol.lamport_times();
        let ceiling = Ceilings::default().max_lamport_time(self.now);
        assert!(
            [members.lamport_time(), events, queries].iter().all(|time| *time < ceiling),
            "a Lamport clock has reached its ceiling"
        );
    }
}

fn remember<T>(values: &mut Vec<T>, new: T) {
    if values.len() >= 16 {
        values.remove(0);
    }
    values.push(new);
}

/// Runs the member with random inputs, and checks that such inputs get past the checks of senders and tickets.
#[test]
fn random_inputs_reach_votes_and_jobs() {
    use serf::wire::ballot::BallotKind;
    let is_long = std::env::var_os("SERF_TEST_LONG").is_some_and(|value| value == "1");
    let mut has_voted = false;
    let mut has_started_job = false;
    for seed in 0..if is_long { 1000 } else { 40 } {
        println!("seed {seed}");
        let mut bytes = vec![0; 20_000];
        fastrand::Rng::with_seed(seed).fill(&mut bytes);
        let mut script = Script(&bytes);
        let mut environment = Environment::new();
        while !script.0.is_empty() && !environment.has_ended {
            environment.step(&mut script);
            let mut kinds = environment.scene.ballots.iter().map(|ballot| &ballot.kind);
            has_voted |= kinds.any(|kind| matches!(kind, BallotKind::Response { is_granted: true, .. }));
            has_started_job |= environment.launched.iter().any(|id| matches!(id, ScriptId::Job(..)));
        }
        environment.check_settled_state();
    }
    assert!(has_voted && has_started_job, "vote: {has_voted}, job: {has_started_job}");
}
