//! Simulated processes, the network between them, and virtual time.

mod inspection;

use crate::calendar::Calendar;
use crate::delivery_checks::{DeliveryLog, SentEvent};
use crate::host::{Fact, Host, HostId};
use crate::insiders::{InsiderAddresses, InterceptedPacket};
use crate::limits::Limits;
use crate::links::{Link, Transit};
use crate::membership_checks;
use crate::network::{Faulty, Lan, LinkFault, Network, NetworkFaults};
use crate::node::Node;
use crate::node::NodeSettings;
use crate::node::{Outbox, OutgoingDatagram};
use crate::process::{Pid, Process};
use crate::releases::Release;
use crate::script_checks::ClusterRecord;
use crate::sites::Sites;
use crate::streams::{Stream, StreamEvent};
use crate::tally::Tally;
use fastrand::Rng;
use serf::membership::{Completeness, Config, SelfDescription};
use serf::messaging::events::event_rule::PastEvents;
use serf::messaging::events::user_events::{UserEventSettings, UserEvents};
use serf::messaging::queries::QueryLimits;
use serf::model::{Ceilings, Incarnation, MemberEventKind, Moment, NodeName, Tags, UserEvent};
use serf::node::event_protocol::EventSettings;
use serf::node::inputs::RequestId;
use serf::node::snapshot::{Clocks, Line, SnapshotState};
use serf::tasks::ScriptInput;
use serf::wire::message::EventHistory;
use serf::wire::payload::keys::KeyStorage;
use serf::wire::seal::{Keyring, SharedKeyring};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Tables are inspected after every step if the cluster has fewer members than this. In larger clusters, the interval
/// grows with the number of members. Otherwise the cost of inspections would grow quadratically.
const INSPECT_EACH_STEP: usize = 10;

/// Maximum size of an encoded user event, in bytes (Serf's default).
const EVENT_SIZE_LIMIT: usize = 512;
/// Maximum time for which a leaving member waits for its broadcast (Serf's `BroadcastTimeout`).
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);

/// The way by which an event reached a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    /// Sent by a client of this process.
    Local,
    /// Received in a datagram.
    Gossip,
    /// Received in a push/pull.
    PushPull,
}

/// Initial state of a process.
#[derive(Debug, Default)]
pub(crate) struct Start {
    pub tags: Tags,
    /// Content of the snapshot file.
    pub snapshot: Vec<u8>,
    /// Whether the agent is configured without a snapshot. Otherwise an empty `snapshot` stands for a new file.
    pub lacks_snapshot: bool,
    /// Keys for encryption, if enabled.
    pub keyring: Option<Keyring>,
    /// The setting `rejoin_after_leave`.
    pub rejoins_after_leave: bool,
    /// The setting `replay_on_join`, which also applies if a member finds the process before its join has succeeded.
    pub replay: bool,
    /// Time that the clock of the process shows at its start. `None` for the time of the world.
    pub clock_origin: Option<Moment>,
}

/// Replaces a datagram of a member that sends false information.
pub(crate) type DatagramRewriter = fn(Vec<u8>, &mut Rng) -> Vec<u8>;

/// A scheduled event of the simulation.
#[derive(Debug)]
pub(crate) enum Event {
    /// A datagram arrives at an address.
    Arrives { from: SocketAddr, to: SocketAddr, bytes: Vec<u8> },
    /// A packet reaches the queue of a link.
    Hop(Box<Transit>),
    /// A timer of a process expires.
    Wakes(Pid),
    /// A script of a host ends, or a timer of its scripts expires.
    Host(HostId),
    /// The shortage of a host ends.
    ShortageEnds(HostId),
    /// A paused process resumes.
    Resumes(Pid),
    /// A process retries its join.
    Joins(Pid),
    /// The next attempt of the `retry_join` of a process is due.
    RetriesJoin(Pid),
    /// An event on a TCP connection.
    Stream(StreamEvent),
    /// A link fault ends.
    Heals(u64),
    /// The network faults end.
    Clears,
}

/// A simulated cluster with its network and clock.
pub(crate) struct World {
    /// Current virtual time.
    pub now: Moment,
    /// All processes that have ever been started, including the ones that have ended.
    pub processes: Vec<Process>,
    /// Hosts of the processes that have scripts.
    pub hosts: Vec<Host>,
    /// Journal of the hosts, if enabled.
    pub journal: Option<Vec<(Moment, HostId, Fact)>>,
    pub network: Faulty<Lan>,
    /// Links with a limited rate. Their delays add to those of the network.
    pub links: Vec<Link>,
    /// Number of occurrences of each kind of event in this run.
    pub tally: Tally,
    /// Random number generator of the simulation. Each node has a generator of its own, seeded from this one.
    pub rng: Rng,
    /// Log of member events, if enabled: the time, the process that reported the event, its kind, and the affected
    /// member.
    pub log: Option<Vec<(Moment, Pid, MemberEventKind, NodeName)>>,
    /// Log of delivered events and query responses, if enabled.
    pub delivery_log: Option<DeliveryLog>,
    /// The calls of [`World::send_user_event`].
    pub sent_events: BTreeMap<(Pid, RequestId), SentEvent>,
    /// User events that clients have received, or whose handlers have started, if enabled.
    pub user_event_runs: Option<Vec<(Pid, UserEvent)>>,
    pub limits: Limits,
    /// Members without a host that run another release than the current one.
    pub releases: BTreeMap<NodeName, Release>,
    /// Facts for the laws about scripts.
    pub record: ClusterRecord,
    /// The way by which the events of the current step were received.
    pub via: Via,
    /// Address of a member whose datagrams are rewritten, with the function that rewrites them.
    pub rewriter: Option<(SocketAddr, DatagramRewriter)>,
    /// Whether members may be reported as failed although they are reachable. This can happen in random scenarios,
    /// where accusations are forged and addresses are reused.
    pub expects_false_failures: bool,
    /// Addresses of malicious insiders, and the packets that they have received.
    pub insiders: InsiderAddresses,
    pub(crate) calendar: Calendar<Event>,
    pub(crate) streams: BTreeMap<u64, Stream>,
    pub(crate) config: Config,
    listeners: BTreeMap<SocketAddr, Pid>,
    addresses: BTreeSet<SocketAddr>,
    own_incarnations: BTreeMap<NodeName, Incarnation>,
    pub(crate) next_id: u64,
    trace: bool,
}

impl World {
    /// Creates a simulation without processes.
    pub(crate) fn new(seed: u64, config: Config) -> World {
        World {
            now: Moment::ZERO + Duration::from_secs(1),
            processes: Vec::new(),
            hosts: Vec::new(),
            journal: None,
            network: Faulty::new(Lan::default()),
            links: Vec::new(),
            tally: Tally::default(),
            rng: Rng::with_seed(seed),
            log: None,
            delivery_log: None,
            sent_events: BTreeMap::new(),
            user_event_runs: None,
            limits: Limits::new(seed),
            releases: BTreeMap::new(),
            record: ClusterRecord::default(),
            via: Via::Gossip,
            rewriter: None,
            expects_false_failures: false,
            insiders: InsiderAddresses::default(),
            calendar: Calendar::new(),
            streams: BTreeMap::new(),
            config,
            listeners: BTreeMap::new(),
            addresses: BTreeSet::new(),
            own_incarnations: BTreeMap::new(),
            next_id: 0,
            trace: ["SERF_SIM_SEED", "SERF_SIM_CELL"].iter().any(|name| std::env::var_os(name).is_some()),
        }
    }

    pub(crate) fn set_sites(&mut self, sites: Sites) {
        self.trace(|| format!("{sites:?}"));
        self.tally.add("setups with several sites", u64::from(!sites.longest_round_trip().is_zero()));
        self.network.inner.sites = sites;
    }

    /// Returns the round trip between the two sites that are farthest apart.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.network.inner.sites.longest_round_trip()
    }

    /// Prints a line of the trace. The trace is enabled when a single seed or cell is replayed.
    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.trace {
            eprintln!("{} {}", self.now, line());
        }
    }

    /// Returns an address that no process has used yet.
    pub(crate) fn fresh_address(&self) -> SocketAddr {
        let n = self.addresses.len() as u32 + 1;
        SocketAddr::from(([10, (n >> 16) as u8, (n >> 8) as u8, n as u8], 7946))
    }

    /// Starts a process that has not joined a cluster. The address must not be in use.
    pub(crate) fn start(&mut self, name: &NodeName, addr: SocketAddr, tags: Tags) -> Pid {
        self.start_with(name, addr, Start { tags, ..Start::default() })
    }

    /// Starts a process with the given initial state. It tries to rejoin the members of its snapshot.
    pub(crate) fn start_with(&mut self, name: &NodeName, addr: SocketAddr, start: Start) -> Pid {
        assert!(self.at(addr).is_none(), "the address {addr} is in use");
        let pid = self.processes.len();
        self.trace(|| format!("{name} starts at {addr} as process {pid}"));
        let mut process = Process::new(name.clone(), addr, self.now);
        process.snapshot = start.snapshot;
        process.keyring = start.keyring.map(SharedKeyring::new);
        process.replay = start.replay;
        process.rejoins_after_leave = start.rejoins_after_leave;
        process.clock.origin = start.clock_origin.unwrap_or(self.now);
        if process.snapshot.is_empty() && !start.lacks_snapshot {
            process.snapshot = Line::Completeness(Completeness::Complete).to_bytes();
        }
        let known = process.replay_snapshot();
        process.listener.resume(known.clocks());
        process.record.restored_query_time = known.clocks().query;
        process.observer.unhandled =
            known.unhandled_departures().into_iter().map(|it| it.member.name).collect();
        process.observer.unreported = known.alive_members().map(|(name, _)| name.clone()).collect();
        let settings = self.settings(&process, known);
        let me = SelfDescription { name: name.clone(), addr, tags: start.tags };
        let mut out = Outbox::default();
        let node = Node::new(settings, me, process.clock.origin, self.rng.fork(), &mut out);
        process.node = Some(node.expect("tags of the simulator are small"));
        self.addresses.insert(addr);
        self.listeners.insert(addr, pid);
        self.processes.push(process);
        self.tally.count("processes started");
        self.execute_outbox(pid, out);
        pid
    }

    fn settings(&self, process: &Process, known: SnapshotState) -> NodeSettings {
        let user_events = UserEventSettings {
            size_limit: EVENT_SIZE_LIMIT,
            ceilings: Ceilings::default(),
            past_events: PastEvents::from_replay_flag(process.replay),
            memory: known.event_memory(),
            keys: process.keyring.as_ref().map(|keyring| keyring.load().fingerprints()).unwrap_or_default(),
        };
        NodeSettings {
            rules: self.config.clone(),
            events: EventSettings {
                user_events: UserEvents::new(user_events, process.clock.origin, &mut self.rng.clone()),
                query_limits: QueryLimits::default(),
                resolve_names: true,
                keyring: process.keyring.clone(),
                key_storage: KeyStorage::File,
                restored_clocks: Clocks::default(),
                unhandled_departures: Vec::new(),
                ceilings: Ceilings::default(),
            },
            broadcast_timeout: BROADCAST_TIMEOUT,
            snapshot: Some(known),
        }
    }

    /// Returns the running process at an address.
    pub(crate) fn at(&self, addr: SocketAddr) -> Option<Pid> {
        self.listeners.get(&addr).copied()
    }

    /// Returns the number of member names that have been used so far.
    pub(crate) fn names(&self) -> usize {
        self.own_incarnations.len()
    }

    /// Records the names and addresses about which insiders send false information. Members may accept any of it, so
    /// most checks skip these names.
    pub(crate) fn mark_unreliable(&mut self, names: &[NodeName], addrs: &[SocketAddr]) {
        self.own_incarnations.extend(names.iter().map(|name| (name.clone(), Incarnation::LAST)));
        self.addresses.extend(addrs);
    }

    /// Returns whether insiders send false information about a member.
    pub(crate) fn is_unreliable(&self, name: &NodeName) -> bool {
        self.own_incarnations.get(name) == Some(&Incarnation::LAST)
    }

    /// Returns all processes that satisfy a condition.
    pub(crate) fn pick(&self, suits: impl Fn(&Process) -> bool) -> Vec<Pid> {
        (0..self.processes.len()).filter(|pid| suits(&self.processes[*pid])).collect()
    }

    /// Returns the node of a running process.
    pub(crate) fn node(&self, pid: Pid) -> &Node {
        self.processes[pid].node.as_ref().expect("the process has not ended")
    }

    /// Returns the recent user events and the clocks of a running process.
    pub(crate) fn stored_history(&self, pid: Pid) -> EventHistory {
        self.node(pid).event_history(self.processes[pid].clock.local(self.now))
    }

    /// Ends a process without a graceful leave.
    pub(crate) fn crash(&mut self, pid: Pid) {
        let process = &mut self.processes[pid];
        process.node = None;
        process.take_stalled();
        if let Some(at) = process.host {
            self.hosts[at].end_agent();
        }
        let name = process.name.clone();
        let addr = process.addr;
        let seen = process.observer.seen;
        self.listeners.remove(&addr);
        self.tally.add_seen(&seen);
        self.trace(|| format!("{name} (process {pid}) ends"));
    }

    /// Pauses a process for some time, as SIGSTOP does.
    pub(crate) fn pause(&mut self, pid: Pid, length: Duration) {
        self.trace(|| format!("process {pid} is paused for {length:?}"));
        self.processes[pid].paused = true;
        if let Some(at) = self.processes[pid].host {
            self.hosts[at].has_been_paused = true;
        }
        self.processes[pid].listener.is_paused(length);
        self.calendar.enter(self.now + length, Event::Resumes(pid));
        self.tally.count("pauses");
    }

    /// Suspends the host of a process for some time. In contrast to a pause, its monotonic clock stands still.
    pub(crate) fn suspend(&mut self, pid: Pid, length: Duration) {
        self.pause(pid, length);
        let clock = &mut self.processes[pid].clock;
        *clock = clock.stopped_between(self.now, self.now + length);
    }

    /// Adds a fault on the links between some members for some time.
    pub(crate) fn cut(&mut self, cut: LinkFault, length: Duration) {
        self.next_id += 1;
        self.trace(|| format!("cut for {length:?}: {cut:?}"));
        self.network.cuts.insert(self.next_id, cut);
        self.calendar.enter(self.now + length, Event::Heals(self.next_id));
        self.tally.count("cuts");
    }

    /// Separates some addresses from all others for some time, in both directions.
    pub(crate) fn isolate(&mut self, group: &BTreeSet<SocketAddr>, length: Duration) {
        let others = &self.addresses - group;
        self.cut(LinkFault { from: group.clone(), to: others.clone(), loss: 1.0 }, length);
        self.cut(LinkFault { from: others, to: group.clone(), loss: 1.0 }, length);
    }

    /// Applies network faults to all datagrams for some time.
    pub(crate) fn inject_faults(&mut self, faults: NetworkFaults, length: Duration) {
        self.trace(|| format!("faults for {length:?}: {faults:?}"));
        self.network.set_faults(faults, self.now);
        self.calendar.enter(self.now + length, Event::Clears);
        self.tally.count("periods with network faults");
    }

    /// Ends all network faults, and resumes all paused processes.
    pub(crate) fn calm(&mut self) {
        self.trace(|| "calm".to_string());
        self.network.set_faults(NetworkFaults::default(), self.now);
        for id in self.network.cuts.keys().copied().collect::<Vec<u64>>() {
            self.network.heal(id, self.now);
        }
        for pid in self.pick(|p| p.paused) {
            self.resume(pid);
        }
    }

    /// Calls a function with the node of a process, if the process is running, and carries out the results.
    pub(crate) fn with_node<T>(
        &mut self,
        pid: Pid,
        f: impl FnOnce(&mut Node, Moment, &mut Outbox) -> T,
    ) -> Option<T> {
        let mut out = Outbox::default();
        let Process { node, clock, .. } = &mut self.processes[pid];
        let result = f(node.as_mut()?, clock.local(self.now), &mut out);
        self.execute_outbox(pid, out);
        Some(result)
    }

    /// Sends a datagram through the simulated network.
    pub(crate) fn send(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>) {
        self.tally.count("datagrams sent");
        self.tally.add("bytes sent in datagrams", bytes.len() as u64);
        for copy in self.network.transmit(from, to, bytes, &mut self.rng) {
            self.record_delay(&copy.bytes, copy.after);
            let len = copy.bytes.len();
            let arrival = Event::Arrives { from, to, bytes: copy.bytes };
            self.route_datagram((from, to), len, self.now + copy.after, arrival);
        }
    }

    /// Advances the virtual time by `length`.
    pub(crate) fn run_for(&mut self, length: Duration) {
        self.run_until(self.now + length);
    }

    /// Handles all scheduled events up to and including `until`.
    pub(crate) fn run_until(&mut self, until: Moment) {
        while let Some((at, event)) = self.calendar.next_by(until) {
            assert!(at >= self.now, "time runs backwards");
            self.step_to(at);
            self.happen(event);
        }
        self.step_to(until);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Arrives { from, to, bytes } => self.arrive(from, to, bytes),
            Event::Hop(transit) => self.take_hop(*transit),
            Event::Wakes(pid) => {
                let process = &mut self.processes[pid];
                if process.node.is_some() && !process.paused && process.wakes_at == self.now {
                    process.wakes_at = Moment::NEVER;
                    process.wakes_at_once += 1;
                    let wakes = process.wakes_at_once;
                    self.assert_valid(pid, membership_checks::check_wakeups(wakes));
                    self.with_node(pid, Node::tick);
                }
            }
            Event::Host(at) => self.tick_host(at),
            Event::ShortageEnds(at) => self.set_shortage(at, None),
            Event::Resumes(pid) => self.resume(pid),
            Event::Joins(pid) => self.join_somewhere(pid),
            Event::RetriesJoin(pid) => self.advance_retry_join(pid),
            Event::Stream(event) => self.stream(event),
            Event::Heals(id) => self.network.heal(id, self.now),
            Event::Clears => self.network.set_faults(NetworkFaults::default(), self.now),
        }
    }

    fn arrive(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>) {
        let Some(pid) = self.at(to) else {
            if self.insiders.is_listening(to) {
                return self.insiders.received.push(InterceptedPacket::Datagram { from, to, bytes });
            }
            return self.tally.count("datagrams to unused addresses");
        };
        let bytes = self.translate_datagram(pid, from, bytes);
        let process = &mut self.processes[pid];
        if process.paused {
            if !process.keep(from, bytes) {
                self.tally.count("datagrams beyond the socket buffer");
            }
            return;
        }
        self.record_datagram(pid, &bytes);
        self.note_withdrawals(pid, &bytes);
        self.with_node(pid, |node, now, out| {
            node.datagrams(vec![(from, bytes)], now, out);
            node.tick(now, out);
        });
    }

    fn resume(&mut self, pid: Pid) {
        let process = &mut self.processes[pid];
        if !std::mem::take(&mut process.paused) || process.node.is_none() {
            return;
        }
        process.runs_since = self.now;
        let (inbox, stalled) = process.take_stalled();
        self.trace(|| format!("process {pid} runs again, {} datagrams wait", inbox.len()));
        // An agent notices a pause only from its next timer on, and only if that timer is a quarter of a second late.
        let unnoticed = self.config.probe_interval + Duration::from_millis(250);
        for (_, bytes) in &inbox {
            self.record_delay(bytes, unnoticed);
            self.note_withdrawals(pid, bytes);
        }
        self.with_node(pid, |node, now, out| {
            node.datagrams(inbox, now, out);
            node.tick(now, out);
        });
        for event in stalled {
            self.stream(event);
        }
        if let Some(at) = self.processes[pid].host {
            self.advance_scripts(at);
        }
    }

    /// Carries out the output of a node, and checks all invariants.
    fn execute_outbox(&mut self, pid: Pid, out: Outbox) {
        self.tally.add("datagrams refused", out.undecodable);
        self.append_to_snapshot(pid, &out.snapshot);
        // Direct responses to unknown addresses are allowed only if a datagram was received from there.
        self.send_all(pid, out.datagrams, &out.request_addrs);
        for (to, message, purpose) in out.connects {
            self.assert_valid(pid, membership_checks::check_destination(to.addr, &self.addresses, &[]));
            self.open(pid, to.addr, &message, purpose);
        }
        for (stream, message) in out.replies {
            self.reply(stream, &message);
        }
        for (session_id, message, last) in out.delta_messages {
            self.send_delta_message(pid, session_id, message, last);
        }
        for session_id in out.ended_sessions {
            self.end_session(pid, session_id);
        }
        for stream in out.closes {
            self.time_out(stream.0 as u64);
        }
        for (name, status) in out.secondhand_members {
            self.processes[pid].observer.record_secondhand_row(name, status);
        }
        out.member_events.iter().for_each(|event| self.observe(pid, event));
        for event in out.delivered {
            self.deliver(pid, event);
        }
        for (request_id, reply) in out.client_replies {
            self.reply_to_client(pid, request_id, reply);
        }
        self.check_deliveries(pid);
        for (id, result) in out.joins {
            self.handle_join_result(pid, id, result.is_ok());
        }
        self.record_incarnation(pid);
        let process = &mut self.processes[pid];
        process.steps += 1;
        if process.steps.is_multiple_of(1 + self.own_incarnations.len() / INSPECT_EACH_STEP) {
            self.inspect(pid);
        }
        self.plan(pid);
        for (change, query) in out.key_changes {
            self.change_key(pid, &change, query);
        }
        for seed in out.lookups {
            // Seeds in the simulation are IP addresses, so they need no DNS lookup.
            self.processes[pid].lookups += 1;
            let addrs = seed.parse().into_iter().collect();
            self.with_node(pid, |node, now, out| node.handle_seed_resolved(&seed, addrs, now, out));
        }
        if let Some(lost) = out.name_lost {
            self.trace(|| lost.to_string());
            self.tally.count("names lost");
            // The conflicting process can also be an earlier run of the same member, if network faults kept the others
            // from detecting its end.
            let holders = self.pick(|p| p.name == lost.name && p.addr == lost.theirs).len();
            // Insiders can take over the name of a member that is not running (see `serf help security`).
            let holders = holders + usize::from(self.insiders.includes(lost.theirs));
            self.assert_valid(pid, membership_checks::check_name_lost(holders, &lost));
            self.crash(pid);
        }
        let Process { host: Some(at), script_inputs, .. } = &mut self.processes[pid] else { return };
        if let Some(content) = out.history_file.filter(|_| !self.hosts[*at].is_disk_full) {
            self.hosts[*at].history_file = Some(content);
        }
        script_inputs.extend(out.job_queries.into_iter().map(Box::new).map(ScriptInput::JobQuery));
        if out.elections_changed || !script_inputs.is_empty() {
            self.calendar.enter(self.now, Event::Host(*at));
        }
    }

    pub(crate) fn append_to_snapshot(&mut self, pid: Pid, lines: &[u8]) {
        self.processes[pid].snapshot.extend_from_slice(lines);
    }

    fn send_all(&mut self, pid: Pid, datagrams: Vec<OutgoingDatagram>, request_addrs: &[SocketAddr]) {
        let addr = self.processes[pid].addr;
        for OutgoingDatagram { to, bytes, probe } in datagrams {
            self.count_datagram(pid);
            let node = self.node(pid);
            self.assert_valid(pid, membership_checks::check_datagram_size(bytes.len(), node.members()));
            self.assert_valid(pid, membership_checks::check_destination(to, &self.addresses, request_addrs));
            let mut forwards = std::mem::take(&mut self.processes[pid].forwards);
            let verdict = forwards.note(&bytes, to, || self.names_at(to));
            self.processes[pid].forwards = forwards;
            self.assert_valid(pid, verdict);
            if self.rng.f64() < self.network.faults.refusal {
                self.tally.count("sends refused");
                if let (Some(seq_no), Some(node)) = (probe, &mut self.processes[pid].node) {
                    node.datagram_protocol.prober.handle_send_error(seq_no, self.now);
                }
                continue;
            }
            let bytes = match self.rewriter {
                Some((sender, rewrite)) if sender == addr => rewrite(bytes, &mut self.rng),
                _ => bytes,
            };
            self.send(addr, to, bytes);
        }
    }

    fn plan(&mut self, pid: Pid) {
        let now = self.now;
        let process = &mut self.processes[pid];
        let Some(node) = &mut process.node else { return };
        if node.has_left() {
            return self.end_leave(pid);
        }
        let at = process.clock.global(node.deadline(process.clock.local(now))).max(now);
        if at > now {
            process.wakes_at_once = 0;
        }
        if process.wakes_at != at && at != Moment::NEVER {
            process.wakes_at = at;
            self.calendar.enter(at, Event::Wakes(pid));
        }
    }

    fn end_leave(&mut self, pid: Pid) {
        self.tally.count("members that left");
        if !self.processes[pid].returns {
            self.finish_snapshot(pid);
            return self.crash(pid);
        }
        let seeds = self.pick(|p| p.joined && p.is_active());
        let Some(seed) = self.rng.choice(seeds) else { return self.crash(pid) };
        self.trace(|| format!("process {pid} comes back"));
        self.tally.count("members that came back");
        self.processes[pid].joined = false;
        self.join(pid, self.processes[seed].addr);
    }

    /// Returns the number of member names that have been used at an address.
    fn names_at(&self, addr: SocketAddr) -> usize {
        let names = self.processes.iter().filter(|p| p.addr == addr).map(|p| &p.name);
        let claimed = self.own_incarnations.iter().filter(|(_, most)| **most == Incarnation::LAST);
        names.chain(claimed.map(|(name, _)| name)).collect::<BTreeSet<_>>().len()
    }

    /// Panics if an invariant is violated.
    pub(crate) fn assert_valid(&self, pid: Pid, verdict: Result<(), impl std::fmt::Display>) {
        if let Err(violation) = verdict {
            let name = &self.processes[pid].name;
            panic!("at {}, process {pid} ({name}): {violation}", self.now);
        }
    }
}
