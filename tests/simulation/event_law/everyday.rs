//! The law of user events for everyday schedules. Its judge does not use the clocks of the cluster.
//!
//! * A member that keeps running runs an event if it had joined the sender's cluster before: the two have listed each
//!   other as alive. A sender that was alone is an excuse, because `serf event` then warns
//!   (`serf help events are missed`).
//! * No member runs an event that was sent more than five seconds before it first joined.
//! * No member runs an event twice.
//!
//! The other excuses are in `serf help events are missed`. A restarted host can miss an event that is sent while it
//! joins as a new member. After a restart of all hosts, it can also run an older event.
//!
//! A schedule is a series of disturbances, with events during each of them. The events are not coalesced, and stay below
//! all limits. Before the next disturbance, the hosts find each other again, so that no event ends with its last holder.

use super::fleet::{Coalescing, Fleet, HostNumber, Site, Stop};
use crate::chaos::run;
use crate::chronicle::{Entry, Origin};
use crate::process::Pid;
use crate::releases::Release;
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use serf::messaging::events::event_rule::CLOCK_TOLERANCE;
use serf::model::{ClusterAttachment, Moment};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

const NUM_DISTURBANCES: usize = 8;
const MAX_HOSTS: usize = 6;
/// Time in which the syncs deliver an event to a member that has missed its broadcast.
const DELIVERY_TIME: Duration = Duration::from_secs(120);
/// Maximum time by which the clock of a sender is behind, after it was copied over two of the slowest links.
const MAX_CLOCK_LAG: Duration = Duration::from_millis(160);
/// Time in which a restarted host syncs with the members that it lists, over the slowest links.
const MAX_SYNC_TIME: Duration = Duration::from_secs(1);

/// A host from the loss of its snapshot until the next one, identified by its first process.
type Member = Pid;

struct SentEvent {
    at: Moment,
    /// Processes that have to run the event, and the sender.
    due: BTreeSet<Pid>,
    /// Whether the event was sent while the hosts were finding each other after a restart of all of them.
    is_during_restart: bool,
}

pub(super) struct Everyday {
    pub fleet: Fleet,
    rng: Rng,
    has_snapshot: Vec<bool>,
    members: BTreeMap<Pid, Member>,
    /// Pairs of members that have listed each other as alive.
    fellows: BTreeSet<(Member, Member)>,
    /// Start of each member on a host that had been in the cluster before. The others may still send events to it.
    returns: BTreeMap<Member, Moment>,
    /// Members that have started without a snapshot during a restart of all hosts.
    reset_members: BTreeSet<Member>,
    /// Whether the current disturbance is a restart of all hosts.
    is_restarting: bool,
    events: BTreeMap<Vec<u8>, SentEvent>,
}

impl Everyday {
    pub(super) fn new(seed: u64) -> Everyday {
        Everyday {
            fleet: Fleet::new(seed),
            rng: Rng::with_seed(!seed),
            has_snapshot: Vec::new(),
            members: BTreeMap::new(),
            fellows: BTreeSet::new(),
            returns: BTreeMap::new(),
            reset_members: BTreeSet::new(),
            is_restarting: false,
            events: BTreeMap::new(),
        }
    }

    // ---- operations ----

    pub(super) fn add_host(&mut self, seeds: Vec<HostNumber>, has_snapshot: bool) -> HostNumber {
        let host = self.fleet.add_host(Site::Home, seeds);
        self.has_snapshot.push(has_snapshot);
        self.start(host);
        host
    }

    pub(super) fn start(&mut self, host: HostNumber) {
        if !self.has_snapshot[host] {
            self.fleet.erase(host);
        }
        let pid = self.fleet.world.processes.len();
        let member = match self.fleet.hosts[host].origin {
            Origin::Installed => pid,
            Origin::Restarted(earlier) | Origin::Moved(earlier) => self.members[&earlier],
        };
        self.members.insert(pid, member);
        if member == pid && self.is_restarting {
            self.reset_members.insert(member);
        }
        let name = &self.fleet.hosts[host].name;
        let processes = &self.fleet.world.processes;
        if member == pid
            && processes.iter().any(|other| other.name == *name && other.meets_others_at < Moment::NEVER)
        {
            self.returns.insert(member, self.fleet.world.now);
        }
        self.fleet.start(host);
    }

    /// Sends an event, and returns the number of other processes for which it is due.
    pub(super) fn send(&mut self, host: HostNumber) -> usize {
        let Some(sender) = self.fleet.pid(host).filter(|pid| !self.fleet.world.processes[*pid].paused) else {
            return 0;
        };
        self.note_fellows();
        let node = self.fleet.world.node(sender);
        let is_alone =
            node.members().num_active() == 1 || node.cluster_attachment() == ClusterAttachment::Alone;
        let mut due = BTreeSet::from([sender]);
        if !is_alone {
            let running = self.fleet.running().into_iter().filter_map(|other| self.fleet.pid(other));
            due.extend(
                running.filter(|pid| self.fellows.contains(&(self.members[&sender], self.members[pid]))),
            );
        }
        let others = due.len() - 1;
        self.fleet.world.tally.count(if is_alone { "events of lone senders" } else { "events with duties" });
        let payload = self.fleet.send(host, Coalescing::Off);
        let is_during_restart = self.is_restarting;
        self.events.insert(payload, SentEvent { at: self.fleet.world.now, due, is_during_restart });
        others
    }

    /// Makes all events so far due for a host, even if their senders have listed it as failed.
    pub(super) fn owe_all_events(&mut self, host: HostNumber) {
        self.events.values_mut().for_each(|event| event.due.extend(self.fleet.pid(host)));
    }

    fn note_fellows(&mut self) {
        let hosts = self.fleet.running();
        for (one, other) in hosts.iter().flat_map(|one| hosts.iter().map(move |other| (*one, *other))) {
            if self.fleet.lists_as_alive(one, other) && self.fleet.lists_as_alive(other, one) {
                let member = |host| self.members[&self.fleet.pid(host).expect("the agent runs")];
                self.fellows.insert((member(one), member(other)));
            }
        }
    }

    // ---- schedule ----

    fn random_host(&mut self) -> HostNumber {
        self.rng.choice(self.fleet.running()).unwrap_or(0)
    }

    /// Lets some time pass, and sends an event at its beginning with a probability of two thirds.
    fn work(&mut self) {
        if self.rng.u8(..3) > 0 {
            let host = self.random_host();
            self.send(host);
        }
        let limit = [MS(5), MS(200), S(1), S(4), S(12)][self.rng.usize(..5)];
        self.fleet.world.run_for(limit.mul_f64(self.rng.f64()));
    }

    fn stop(&mut self, host: HostNumber) {
        let how = if self.rng.bool() { Stop::Leave } else { Stop::Terminate };
        self.fleet.stop(host, how);
    }

    /// Adds a host that joins `member`: as its seed, or by `serf join` on either side.
    fn add_random_host(&mut self, member: HostNumber) {
        let has_seed = self.rng.bool();
        let has_snapshot = self.rng.bool();
        let new = self.add_host(if has_seed { vec![member] } else { Vec::new() }, has_snapshot);
        let latency = [0, 0, 40, 80][self.rng.usize(..4)];
        let addr = self.fleet.addr(new);
        self.fleet.world.network.inner.places.insert(addr, MS(latency));
        if !has_seed {
            self.work();
            let (from, to) = if self.rng.bool() { (new, member) } else { (member, new) };
            self.fleet.join(from, to);
        }
    }

    fn restart(&mut self, mut hosts: Vec<HostNumber>) {
        self.rng.shuffle(&mut hosts);
        hosts.iter().for_each(|host| self.stop(*host));
        self.rng.shuffle(&mut hosts);
        for host in hosts {
            self.work();
            self.start(host);
        }
    }

    fn disturb(&mut self) {
        let host = self.random_host();
        let kind = self.rng.u8(..6);
        self.fleet.world.trace(|| format!("step: disturbance {kind}, host {host}"));
        self.is_restarting = kind == 3;
        match kind {
            0 | 1 if self.fleet.hosts.len() < MAX_HOSTS => {
                self.work();
                self.add_random_host(host);
            }
            0..=2 => {
                // The event has to leave the host before the agent stops.
                self.send(host);
                self.fleet.world.run_for(MS(60));
                self.restart(vec![host]);
            }
            3 => {
                if self.has_snapshot.contains(&false) {
                    self.fellows.clear();
                }
                self.restart(self.fleet.running());
            }
            4 => {
                let length = MS(self.rng.u64(100..10_000));
                self.fleet.world.pause(self.fleet.pid(host).expect("the agent runs"), length);
            }
            _ => return self.split_network(host),
        }
        (0..4).for_each(|_| self.work());
    }

    fn split_network(&mut self, host: HostNumber) {
        let side = vec![host, self.random_host()];
        let end = self.fleet.world.now + S(self.rng.u64(1..30));
        self.fleet.isolate(&side, end.since(self.fleet.world.now));
        while self.fleet.world.now < end {
            self.work();
        }
    }

    /// Joins the hosts that have not found each other, and lets the events arrive. Returns the breach of the law, if any.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        self.fleet.world.run_for(S(11));
        for host in self.fleet.running() {
            if !self.fleet.lists_as_alive(host, 0) || !self.fleet.lists_as_alive(0, host) {
                self.fleet.join(host, 0);
                self.work();
            }
        }
        let end = self.fleet.world.now + DELIVERY_TIME;
        loop {
            self.fleet.world.run_for(S(2));
            let verdict = self.judge();
            if verdict.is_ok() || self.fleet.world.now >= end {
                self.note_fellows();
                return verdict;
            }
        }
    }

    fn run_schedule(&mut self) -> Result<(), String> {
        let has_snapshot = self.rng.bool();
        self.add_host(Vec::new(), has_snapshot);
        for _ in 0..2 {
            self.work();
            self.add_random_host(0);
        }
        self.settle()?;
        for _ in 0..NUM_DISTURBANCES {
            self.disturb();
            self.settle()?;
        }
        // A past event can arrive with any later sync.
        self.fleet.world.run_for(S(35));
        self.judge()
    }

    // ---- judge ----

    /// Returns whether a restarted host has joined as a new member just before the event, which then seems to precede
    /// the join. A host is new if it has no snapshot, or if the others have lost theirs in a restart of all hosts.
    /// After such a restart, a datagram of a stopped agent can make two hosts list each other before they have synced.
    fn is_rejoining(&self, pid: Pid, sent: &SentEvent) -> bool {
        let joined = self.fleet.world.processes[pid].meets_others_at;
        let has_joined_within = |time| (sent.at.minus(time)..=sent.at).contains(&joined);
        if sent.is_during_restart && self.has_snapshot.contains(&false) {
            return has_joined_within(MAX_SYNC_TIME);
        }
        self.returns.contains_key(&pid) && has_joined_within(MAX_CLOCK_LAG)
    }

    fn judge(&self) -> Result<(), String> {
        let world = &self.fleet.world;
        let mut runs = BTreeSet::new();
        for (_, pid, entry) in world.chronicle.iter().flatten() {
            let Entry::Ran(event) = entry else { continue };
            let member = self.members[pid];
            let name = event.payload.escape_ascii();
            if !runs.insert((member, &event.payload)) {
                return Err(format!("twice: process {pid} runs {name} again"));
            }
            let processes = self.members.iter().filter(|(_, other)| **other == member);
            let joins = processes.map(|(pid, _)| world.processes[*pid].meets_others_at);
            let joined = joins.chain(self.returns.get(&member).copied()).min();
            let sent = &self.events[&event.payload];
            let is_past = !sent.due.contains(pid) && Some(sent.at + CLOCK_TOLERANCE) < joined;
            // A datagram of a stopped agent can still bring older events to a host that has lost its clocks.
            let may_lack_date = sent.is_during_restart || self.reset_members.contains(&member);
            if is_past && !(event.stamp.is_none() && may_lack_date) {
                return Err(format!("past: process {pid} runs {name}, which was sent at {}", sent.at));
            }
        }
        for (payload, sent) in &self.events {
            let has_missed = |pid: &&Pid| {
                let process = &world.processes[**pid];
                process.is_active()
                    && !runs.contains(&(self.members[*pid], payload))
                    && !self.is_rejoining(**pid, sent)
            };
            if let Some(pid) = sent.due.iter().find(has_missed) {
                return Err(format!(
                    "lost: process {pid} lacks {}, which was sent at {}",
                    payload.escape_ascii(),
                    sent.at
                ));
            }
        }
        Ok(())
    }
}

#[test]
fn members_run_each_new_event_once_and_no_past_one() {
    let expected = ["events with duties", "events of lone senders"];
    run("event_law::everyday::members_run", 0..runs(by_effort(12, 2000)), &expected, |seed| {
        let mut everyday = Everyday::new(seed);
        assert_eq!(everyday.run_schedule(), Ok(()));
        (everyday.fleet.world.tally, Duration::ZERO)
    });
}

#[test]
fn judge_finds_lost_and_repeated_events() {
    type Damage = fn(&mut Fleet);
    let damages: [(&str, Damage); 2] = [
        ("lost", |fleet| fleet.release = Release::WithoutStamps),
        ("twice", |fleet| fleet.dropped_lines = super::HANDLED_LINES),
    ];
    for (breach, damage) in damages {
        let has_breach = |seed| {
            let mut everyday = Everyday::new(seed);
            damage(&mut everyday.fleet);
            everyday.run_schedule().is_err_and(|found| found.starts_with(breach))
        };
        // Only one or two schedules in a hundred show a breach, and each change of the protocol selects other ones.
        assert!((0..2000).any(has_breach), "{breach}");
    }
}

/// Hardly any schedule shows a past event, even without stamps. So a new host asks for one, as with `-replay`.
#[test]
fn judge_finds_a_past_event() {
    for replay in [false, true] {
        let mut everyday = Everyday::new(0);
        let first = everyday.add_host(Vec::new(), true);
        everyday.add_host(vec![first], true);
        assert_eq!(everyday.settle(), Ok(()));
        everyday.send(first);
        assert_eq!(everyday.settle(), Ok(()));
        let new = everyday.add_host(Vec::new(), true);
        let (pid, addr) = (everyday.fleet.pid(new).unwrap(), everyday.fleet.addr(first));
        everyday.fleet.world.with_node(pid, |node, now, out| node.join(vec![addr], replay, now, out));
        let verdict = everyday.settle();
        assert_eq!(verdict.as_ref().is_err_and(|found| found.starts_with("past")), replay, "{verdict:?}");
    }
}
