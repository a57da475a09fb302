//! Laws about what messages cause on a member: a script runs when it should, and only then. They are checked in all
//! scenarios, except after an attack by insiders (`serf help malicious member`).
//!
//! 1. No query is delivered after its timeout, or twice to one member. Agents cannot count the time that a datagram
//!    spends in the network, or the beginning of their own pause, so the law permits this margin
//!    (`serf help unusual events`). A frozen agent may also run a query again after a restart without a current
//!    snapshot.
//! 2. A member delivers every user event that was sent since it became a member, whatever joins happen. `event_law`
//!    checks the first seconds after a join, and restarts.
//! 3. Members that run during successful key commands have the same keyring.
//! 4. The member events that a handler receives add up to the membership table, with addresses and tags.

use crate::process::Pid;
use crate::world::World;
use serf::messaging::coalesce::COALESCE_PERIOD;
use serf::model::{
    EventKey, LamportTime, MemberEventKind, MemberEvents, Moment, NodeName, QueryKey, Status, UserEvent,
};
use serf::wire::decode_datagram;
use serf::wire::delta::DeltaMessage;
use serf::wire::message::{Message, SerfMessage};
use serf::wire::seal::Keyring;
use serf::wire::stream::StreamMessage;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Margin for the way of a query through a network without faults.
const TRANSIT: Duration = Duration::from_millis(100);
/// Minimum delay of a datagram that is added to the margin of the queries in it.
const MIN_DELAY: Duration = Duration::from_millis(10);
/// Maximum delay of a message on a stream. The clock of a new member can be behind by this much.
const MAX_STREAM_DELAY: Duration = Duration::from_secs(3);

/// Facts about the whole cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterRecord {
    queries: BTreeMap<QueryKey, SentQuery>,
    /// Time that copies of each query have spent where agents cannot count it.
    delays: BTreeMap<QueryKey, Duration>,
    /// Processes that have to deliver each user event, in ascending order.
    event_receivers: BTreeMap<EventKey, Vec<Pid>>,
    /// Keyrings that a running member may have. Empty if no operator manages the keys.
    pub keyrings: Vec<Keyring>,
    /// Time at which each key command was sent, and the fingerprint of its sender's primary key.
    key_commands: BTreeMap<QueryKey, (Moment, u32)>,
}

#[derive(Debug)]
struct SentQuery {
    sent: Moment,
    deadline: Moment,
    receivers: BTreeSet<NodeName>,
}

/// Facts about one process.
#[derive(Debug, Default)]
pub(crate) struct ProcessRecord {
    started: Moment,
    /// Lamport time of the last query that the process's snapshot had recorded at the start.
    pub restored_query_time: LamportTime,
    /// Query clock of the first member from which the process has received a state.
    pub first_query_clock: Option<LamportTime>,
    /// Whether the process has received no state before the reply to its current join.
    pub joins_as_newcomer: bool,
    /// Time at which the process has become a member.
    pub member_from: Option<Moment>,
    /// List of members that results from the delivered member events.
    list: BTreeMap<NodeName, (Status, SocketAddr, Vec<u8>)>,
    pub last_member_event: Moment,
    /// Time until which a join may wait for the departure of another member at its address.
    pub joins_wait_until: Moment,
}

impl ProcessRecord {
    pub(crate) fn new(started: Moment) -> ProcessRecord {
        ProcessRecord { started, ..ProcessRecord::default() }
    }

    /// Returns whether the process had been a member for so long that a delayed reply to its join no longer mattered.
    fn is_settled_at(&self, time: Moment) -> bool {
        self.member_from.is_some_and(|from| from + MAX_STREAM_DELAY <= time)
    }

    /// Returns whether the first member that the process has met did not know this query.
    fn is_unknown_to_first_peer(&self, query: QueryKey) -> bool {
        self.first_query_clock.is_some_and(|clock| clock <= query.ltime)
    }

    /// Applies member events to the list, as an event handler would.
    pub(crate) fn apply(&mut self, events: &MemberEvents) {
        for member in &events.members {
            let status = match events.kind {
                MemberEventKind::Join | MemberEventKind::Update => Status::Alive,
                MemberEventKind::Leave => Status::Left,
                MemberEventKind::Failed => Status::Failed,
                MemberEventKind::Reap => {
                    self.list.remove(&member.name);
                    continue;
                }
            };
            self.list.insert(member.name.clone(), (status, member.addr, member.meta.as_bytes().to_vec()));
        }
    }
}

impl World {
    fn assert_law(&self, pid: Pid, holds: bool, violation: impl FnOnce() -> String) {
        if !holds && !self.insiders.have_attacked() {
            self.assert_valid(pid, Err(violation()));
        }
    }

    // ---- queries ----

    pub(crate) fn record_sent_query(&mut self, key: QueryKey, deadline: Moment) {
        self.trace(|| format!("{key:?} is sent, and ends at {deadline}"));
        let query = SentQuery { sent: self.now, deadline, receivers: BTreeSet::new() };
        self.record.queries.insert(key, query);
    }

    /// Adds the delay of a datagram to the margin of the queries in it.
    pub(crate) fn record_delay(&mut self, datagram: &[u8], delay: Duration) {
        if delay < MIN_DELAY {
            return;
        }
        // Messages before an invalid one are handled as well.
        let _ = decode_datagram(datagram, None, |message, _| {
            if let Message::Serf(SerfMessage::Query(query)) = message {
                *self.record.delays.entry(query.key()).or_default() += delay;
            }
        });
    }

    /// Checks law 1 for the delivery of a query.
    pub(crate) fn check_query_delivery(&mut self, pid: Pid, key: QueryKey) {
        self.trace(|| format!("process {pid} delivers {key:?}"));
        let name = &self.processes[pid].name;
        let process = &self.processes[pid].record;
        let Some(query) = self.record.queries.get_mut(&key) else { return };
        let is_first = query.receivers.insert(name.clone());
        let SentQuery { sent, deadline, .. } = *query;
        let margin = TRANSIT + self.record.delays.get(&key).copied().unwrap_or_default();
        // A new process cannot recognize a query that is unknown to the first member that it meets, if the query has
        // been in the network since before the start of the process.
        let seems_new = process.is_unknown_to_first_peer(key) && process.started <= sent + margin;
        // A process also drops a query whose stated age exceeds the process's uptime. But if the query waits during a
        // pause, only the uptime grows, and then only the snapshot can show that the query is old.
        let is_forgotten = process.is_unknown_to_first_peer(key)
            && (sent..self.processes[pid].runs_since).contains(&process.started)
            && process.restored_query_time < key.ltime;
        self.assert_law(pid, is_first || seems_new || is_forgotten, || {
            format!("law 1: {key:?} is delivered twice to one member")
        });
        self.assert_law(pid, process.started <= deadline || seems_new, || {
            format!("law 1: {key:?} ended at {deadline}, before the start of the process")
        });
        self.assert_law(pid, self.now <= deadline + margin, || {
            format!("law 1: {key:?} ended at {deadline}, with a margin of {margin:?}")
        });
    }

    /// Records a message that a process receives on a stream.
    pub(crate) fn record_stream_message(&mut self, pid: Pid, message: &StreamMessage) {
        let process = &mut self.processes[pid];
        let clock = match message {
            StreamMessage::PushPull(state) if state.rows.iter().any(|row| row.node != process.name) => {
                state.event_history.query_ltime
            }
            StreamMessage::Delta(DeltaMessage::Hello(hello)) => hello.query_ltime,
            StreamMessage::Delta(DeltaMessage::Compare(compare)) => compare.hello.query_ltime,
            _ => return,
        };
        process.record.first_query_clock.get_or_insert(clock);
    }

    // ---- user events ----

    /// Records after a step whether the process has become a member.
    pub(crate) fn record_step(&mut self, pid: Pid) {
        let process = &mut self.processes[pid];
        if process.joined && process.joining.is_none() && process.record.first_query_clock.is_some() {
            process.record.member_from.get_or_insert(self.now);
        }
    }

    /// Records which processes have to deliver an event, if this is its first delivery. That is the one to its sender.
    pub(crate) fn record_event_receivers(&mut self, pid: Pid, event: &UserEvent) {
        let key = event.key();
        if event.coalesce || self.record.event_receivers.contains_key(&key) {
            return;
        }
        let sender = &self.processes[pid].record;
        // A sender that was frozen during its join can date its first events back to that time
        // (`serf help events are missed`).
        let sent_from = if sender.is_settled_at(self.now) { self.now } else { sender.started };
        let table = self.node(pid).members();
        let receivers = self.pick(|process| {
            sender.member_from.is_some()
                && process.record.is_settled_at(sent_from)
                && !process.listener.may_have_had(event)
                && table.row(&process.name).is_some()
        });
        // A copy can lose its stamp on the way. Its first delivery must not count as the sending of another event.
        let unstamped = UserEvent { stamp: None, ..event.clone() }.key();
        self.record.event_receivers.entry(unstamped).or_insert_with(|| receivers.clone());
        self.record.event_receivers.insert(key, receivers);
    }

    /// Returns one of the events that the process has to deliver, but has not delivered.
    fn undelivered<'a>(&self, pid: Pid, events: &'a [Arc<UserEvent>]) -> Option<&'a Arc<UserEvent>> {
        let is_due = |event: &UserEvent| {
            let receivers = self.record.event_receivers.get(&event.key());
            receivers.is_some_and(|receivers| receivers.binary_search(&pid).is_ok())
        };
        events.iter().find(|event| !self.processes[pid].listener.has_delivered(event) && is_due(event))
    }

    /// Checks law 2 for the events that a process stores. It would never accept them again.
    pub(crate) fn check_stored_events(&mut self, pid: Pid) {
        let events = self.stored_history(pid).events;
        let missing = self.undelivered(pid, &events);
        self.assert_law(pid, missing.is_none(), || format!("law 2: {missing:?} was discarded"));
    }

    /// Checks law 2 for the events that any running process stores, after up to `bound` without faults.
    pub(crate) fn wait_for_all_events(&mut self, bound: Duration) {
        let end = self.now + bound;
        loop {
            let running = self.pick(|process| process.is_active());
            let mut held: Vec<_> = running.iter().flat_map(|pid| self.stored_history(*pid).events).collect();
            held.sort_by(|a, b| (a.ltime, &a.name, &a.payload).cmp(&(b.ltime, &b.name, &b.payload)));
            held.dedup();
            let missing = running.iter().find_map(|pid| Some((*pid, self.undelivered(*pid, &held)?)));
            let Some((pid, event)) = missing else { return };
            if self.now >= end {
                return self.assert_law(pid, false, || format!("law 2: {event:?} does not arrive"));
            }
            self.run_for(Duration::from_secs(1));
        }
    }

    // ---- keys and members ----

    /// Returns whether a new process mistakes an old key command for a new one, and lacks the sender's key in `ring`.
    /// The simulated network does not encrypt, so it delivers delayed datagrams that a real agent could not read. Only
    /// a copy with a newer key would get through (`serf help attacker in the network`).
    pub(crate) fn is_unreadable_key_command(&mut self, pid: Pid, query: QueryKey, ring: &Keyring) -> bool {
        // The first delivery is the one to the sender.
        let first = (self.now, ring.primary().fingerprint());
        let (sent, key) = *self.record.key_commands.entry(query).or_insert(first);
        let process = &self.processes[pid].record;
        process.started > sent
            && process.is_unknown_to_first_peer(query)
            && !ring.fingerprints().contains(&key)
    }

    /// Checks law 3 for a running process.
    pub(crate) fn check_keyring(&self, pid: Pid) {
        let (Some(ring), permitted) = (&self.processes[pid].keyring, &self.record.keyrings) else { return };
        self.assert_law(pid, permitted.is_empty() || permitted.contains(&ring.load()), || {
            "law 3: the keyring is not the result of the successful commands".to_string()
        });
    }

    /// Checks law 4, unless member events may be waiting for their delivery.
    pub(crate) fn check_member_list(&self, pid: Pid) {
        let process = &self.processes[pid];
        let last_event = process.record.last_member_event.max(process.record.joins_wait_until);
        if process.paused || self.now <= last_event.max(process.runs_since) + COALESCE_PERIOD {
            return;
        }
        let members = self.node(pid).members();
        let list: Vec<_> =
            process.record.list.iter().filter(|(name, _)| !process.observer.is_unannounced(name)).collect();
        let rows = || members.rows().filter(|row| !row.is_secondhand);
        self.assert_law(pid, rows().count() == list.len(), || {
            "law 4: the number of members differs".to_string()
        });
        for (row, (name, (status, addr, meta))) in rows().zip(list) {
            // No event reports that a member has begun to leave.
            let actual = if row.is_active() { Status::Alive } else { row.status() };
            // A member that has left does not announce its new tags until it joins again.
            let hides_tags = row.name == *members.local_name() && actual == Status::Left;
            let is_equal = (&row.name, actual, row.addr) == (name, *status, *addr)
                && (hides_tags || row.meta.as_bytes() == meta);
            self.assert_law(pid, is_equal, || {
                format!("law 4: handlers have {name} {status:?} {addr} {meta:?}, not {row:?}")
            });
        }
    }
}
