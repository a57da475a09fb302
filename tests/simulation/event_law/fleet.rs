//! Hosts with snapshots, and the things that operators and faults do to them.

use super::judge::{Breach, Member, MemberId, Record, SYNC_TIME, SentEvent, Verdict};
use crate::limits::QUIET_DATAGRAM_RATE;
use crate::network::LinkFault;
use crate::node::Node;
use crate::process::Pid;
use crate::releases::Release;
use crate::setup::lan;
use crate::world::{Start, World};
use serf::messaging::event_filter::EventFilter;
use serf::model::{Moment, NodeName};
use serf::node::inputs::EventInput;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

/// Maximum time for which an operator waits until a join or a leave has ended.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which an operator notices that a command has ended.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_micros(500);
/// Interval at which [`Fleet::wait_until`] checks its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time from which the monotonic clock of a process may count.
const MAX_CLOCK_ORIGIN: Duration = Duration::from_secs(10);
/// Numbers that hosts can have.
const HOST_NUMBERS: Range<HostNumber> = 0..64;

/// Index of a host in [`Fleet::hosts`].
pub(super) type HostNumber = usize;

/// One of two networks that have no connection with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Site {
    Home = 1,
    Away = 2,
}

impl Site {
    pub(super) fn other(self) -> Site {
        match self {
            Site::Home => Site::Away,
            Site::Away => Site::Home,
        }
    }

    pub(super) fn addr(self, host: HostNumber) -> SocketAddr {
        SocketAddr::from(([10, self as u8, 0, u8::try_from(host + 1).expect("few hosts")], 7946))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Leave,
    /// A clean stop without a leave.
    Terminate,
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coalescing {
    Off,
    /// The event may be coalesced, but no other event has its name.
    OwnName,
    /// The event may be coalesced with all others of this kind.
    SharedName,
}

/// Receiver of the user events on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receiver {
    Client,
    Handler { takes: Duration },
}

#[derive(Debug)]
pub(super) struct FleetHost {
    pub name: NodeName,
    pub site: Site,
    /// Hosts in the setting `retry_join`.
    pub seeds: Vec<HostNumber>,
    pub rejoins_after_leave: bool,
    pub receiver: Receiver,
    /// Latest process, if there has been one.
    pub pid: Option<Pid>,
    /// Member to which the latest process belongs.
    member: Option<MemberId>,
    /// Whether the next process begins a new member, because the host has lost its place in the cluster.
    is_new: bool,
    /// Whether the host will never be started again.
    pub is_retired: bool,
}

pub(super) struct Fleet {
    pub world: World,
    pub hosts: Vec<FleetHost>,
    /// Prefixes of the lines that are removed from a snapshot before an agent reads it.
    pub dropped_lines: &'static [&'static str],
    /// Release that new hosts get.
    pub release: Release,
    pub record: Record,
}

impl Fleet {
    pub(super) fn new(seed: u64) -> Fleet {
        let mut world = World::new(seed, lan());
        world.user_event_runs = Some(Vec::new());
        world.limits.datagrams_per_second = QUIET_DATAGRAM_RATE;
        // Addresses are reused, and members join while the network is split.
        world.expects_false_failures = true;
        let addrs = |site: Site| HOST_NUMBERS.map(|host| site.addr(host)).collect();
        for site in [Site::Home, Site::Away] {
            let fault = LinkFault { from: addrs(site), to: addrs(site.other()), loss: 1.0 };
            world.next_id += 1;
            world.network.cuts.insert(world.next_id, fault);
        }
        Fleet {
            world,
            hosts: Vec::new(),
            dropped_lines: &[],
            release: Release::Current,
            record: Record::default(),
        }
    }

    /// Adds a host whose agent has never run.
    pub(super) fn add_host(&mut self, site: Site, seeds: Vec<HostNumber>) -> HostNumber {
        let host = self.hosts.len();
        let name = NodeName::new(format!("h{host:02}")).expect("a short name");
        // Seeds may name the host before its agent has started.
        self.world.mark_unreliable(&[], &[site.addr(host), site.other().addr(host)]);
        self.world.set_release(&name, self.release);
        self.hosts.push(FleetHost {
            name,
            site,
            seeds,
            rejoins_after_leave: true,
            receiver: Receiver::Client,
            pid: None,
            member: None,
            is_new: true,
            is_retired: false,
        });
        host
    }

    pub(super) fn addr(&self, host: HostNumber) -> SocketAddr {
        self.hosts[host].site.addr(host)
    }

    /// Returns the process of a host, if it is running.
    pub(super) fn pid(&self, host: HostNumber) -> Option<Pid> {
        self.hosts[host].pid.filter(|pid| self.world.processes[*pid].node.is_some())
    }

    /// Returns the hosts whose agents run, and are not leaving.
    pub(super) fn running(&self) -> Vec<HostNumber> {
        let is_active =
            |host: &HostNumber| self.pid(*host).is_some_and(|pid| self.world.processes[pid].is_active());
        (0..self.hosts.len()).filter(is_active).collect()
    }

    /// Returns the hosts that can be started.
    pub(super) fn stopped(&self) -> Vec<HostNumber> {
        (0..self.hosts.len())
            .filter(|host| self.pid(*host).is_none() && !self.hosts[*host].is_retired)
            .collect()
    }

    /// Returns whether the agent of one host lists the other host as alive.
    pub(super) fn lists_as_alive(&self, host: HostNumber, other: HostNumber) -> bool {
        let row = self.pid(host).and_then(|pid| self.world.node(pid).members().row(&self.hosts[other].name));
        row.is_some_and(|row| row.is_alive() && row.addr == self.addr(other))
    }

    /// Returns whether the running hosts of each site list each other as alive.
    pub(super) fn has_reunited(&self) -> bool {
        let hosts = self.running();
        let lists = |one: usize, other: usize| {
            self.hosts[one].site != self.hosts[other].site || self.lists_as_alive(one, other)
        };
        hosts.iter().all(|one| hosts.iter().all(|other| lists(*one, *other)))
    }

    /// Starts the agent of a host.
    pub(super) fn start(&mut self, host: HostNumber) {
        let addr = self.addr(host);
        let snapshot = self.read_snapshot(host);
        let FleetHost { name, site, seeds, rejoins_after_leave, .. } = &self.hosts[host];
        let seeds = seeds.iter().map(|seed| site.addr(*seed)).collect();
        let clock_origin = Some(Moment::ZERO + MAX_CLOCK_ORIGIN.mul_f64(self.world.rng.f64()));
        let start =
            Start { snapshot, rejoins_after_leave: *rejoins_after_leave, clock_origin, ..Start::default() };
        let pid = self.world.start_with(name, addr, start);
        self.record_start(host, pid);
        match self.hosts[host].receiver {
            Receiver::Client => {
                let filters = EventInput::SetStreamFilters(vec![EventFilter::User(None)]);
                self.world.with_node(pid, |node, now, out| node.handle_event_input(filters, now, out));
            }
            Receiver::Handler { takes } => self.world.add_user_event_handler(pid, takes),
        }
        self.world.start_retry_join(pid, seeds);
        self.hosts[host].pid = Some(pid);
    }

    fn record_start(&mut self, host: HostNumber, pid: Pid) {
        if !std::mem::take(&mut self.hosts[host].is_new) {
            let member = self.member(host);
            return self.record.members[member].pids.push(pid);
        }
        let FleetHost { member: earlier, seeds, site, .. } = &self.hosts[host];
        let member =
            Member { pids: vec![pid], has_seeds: !seeds.is_empty(), is_reinstalled: earlier.is_some() };
        let member = self.record.add_member(member);
        let seeds = seeds.iter().map(|seed| &self.hosts[*seed]).filter(|seed| seed.site == *site);
        for other in seeds.filter_map(|seed| seed.member).chain(*earlier) {
            self.record.unite(member, other, self.world.now);
        }
        self.hosts[host].member = Some(member);
    }

    fn member(&self, host: HostNumber) -> MemberId {
        self.hosts[host].member.expect("the host has been started")
    }

    fn read_snapshot(&self, host: HostNumber) -> Vec<u8> {
        let Some(pid) = self.hosts[host].pid else { return Vec::new() };
        let snapshot = &self.world.processes[pid].snapshot;
        without_lines(snapshot, self.dropped_lines)
    }

    /// Ends the agent of a host, and waits until it has exited.
    pub(super) fn stop(&mut self, host: HostNumber, how: Stop) {
        let Some(pid) = self.pid(host) else { return };
        match how {
            Stop::Leave => {
                self.begin_leave(host);
                self.wait_for_command(|world| world.processes[pid].node.is_none());
            }
            Stop::Terminate => self.world.terminate(pid),
            Stop::Crash => self.world.crash(pid),
        }
    }

    /// Lets the agent of a host leave, and does not wait for its exit.
    pub(super) fn begin_leave(&mut self, host: HostNumber) {
        let Some(pid) = self.pid(host) else { return };
        self.hosts[host].is_new = !self.hosts[host].rejoins_after_leave;
        self.world.with_node(pid, Node::leave);
    }

    /// Deletes the snapshot of a stopped host.
    pub(super) fn erase(&mut self, host: HostNumber) {
        self.hosts[host].pid = None;
        self.hosts[host].is_new = true;
    }

    /// Installs the current release on a stopped host. The snapshot of an earlier release has no comment lines.
    pub(super) fn upgrade(&mut self, host: HostNumber) {
        let FleetHost { name, pid: Some(pid), .. } = &self.hosts[host] else { return };
        if self.world.release_of(name) != Release::Current {
            self.world.set_release(name, Release::Current);
            let snapshot = &mut self.world.processes[*pid].snapshot;
            *snapshot = without_lines(snapshot, &["#"]);
        }
    }

    /// Takes a stopped host to the other site.
    pub(super) fn relocate(&mut self, host: HostNumber) {
        let host = &mut self.hosts[host];
        host.site = host.site.other();
        host.seeds.clear();
        host.member = None;
        host.is_new = true;
    }

    /// Cuts the links between these hosts and all others, including those that will be added.
    pub(super) fn isolate(&mut self, hosts: &[HostNumber], length: Duration) {
        let addrs = |host: HostNumber| [Site::Home.addr(host), Site::Away.addr(host)];
        let inside: BTreeSet<_> = hosts.iter().copied().flat_map(addrs).collect();
        let outside: BTreeSet<_> =
            HOST_NUMBERS.filter(|host| !hosts.contains(host)).flat_map(addrs).collect();
        self.world.cut(LinkFault { from: inside.clone(), to: outside.clone(), loss: 1.0 }, length);
        self.world.cut(LinkFault { from: outside, to: inside, loss: 1.0 }, length);
    }

    /// Runs `serf join` on a host, and waits until the command has ended.
    pub(super) fn join(&mut self, host: HostNumber, other: HostNumber) {
        let Some(pid) = self.pid(host) else { return };
        let addr = self.addr(other);
        self.record.unite(self.member(host), self.member(other), self.world.now);
        let id = self.world.with_node(pid, |node, now, out| node.join(vec![addr], false, now, out));
        self.wait_for_command(|world| world.processes[pid].last_finished_join >= id);
    }

    fn wait_for_command(&mut self, has_ended: impl Fn(&World) -> bool) {
        let end = self.world.now + COMMAND_TIMEOUT;
        while !has_ended(&self.world) {
            assert!(self.world.now < end, "at {end}, a command has not ended");
            self.world.run_for(COMMAND_POLL_INTERVAL);
        }
    }

    /// Sends a user event whose payload no other event has, if the agent runs. Returns the payload.
    pub(super) fn send(&mut self, host: HostNumber, coalescing: Coalescing) -> Vec<u8> {
        let Some(pid) = self.pid(host) else { return Vec::new() };
        let text = format!("e{}", self.record.events.len() + 1);
        let is_replaceable = coalescing == Coalescing::SharedName;
        let name = if is_replaceable { "deploy" } else { &text };
        self.world.trace(|| format!("process {pid} sends {text}"));
        self.world.send_user_event(pid, name, text.as_bytes(), coalescing != Coalescing::Off);
        self.record.events.push(SentEvent {
            payload: text.clone().into_bytes(),
            at: self.world.now,
            sender: self.member(host),
            pid,
            is_replaceable,
            also_due: Vec::new(),
        });
        text.into_bytes()
    }

    /// Makes all events so far due for a host, even if it has only just joined.
    pub(super) fn owe_all_events(&mut self, host: HostNumber) {
        let member = self.member(host);
        self.record.events.iter_mut().for_each(|event| event.also_due.push(member));
    }

    /// Returns how often a host has run an event since its installation.
    pub(super) fn count_runs(&self, host: HostNumber, payload: &[u8]) -> usize {
        let pids = &self.record.members[self.member(host)].pids;
        let runs = self.world.user_event_runs.iter().flatten();
        runs.filter(|(pid, event)| pids.contains(pid) && event.payload == payload).count()
    }

    /// Returns the time that passes until a condition holds. Panics if that is more than `limit`.
    #[track_caller]
    pub(super) fn wait_until(
        &mut self,
        limit: Duration,
        what: &str,
        holds: impl Fn(&Fleet) -> bool,
    ) -> Duration {
        let start = self.world.now;
        while !holds(self) {
            assert!(self.world.now < start + limit, "not within {limit:?} after {start}: {what}");
            self.world.run_for(POLL_INTERVAL);
        }
        self.world.now.since(start)
    }

    pub(super) fn judge(&self) -> Verdict {
        self.record.judge(&self.world)
    }

    /// Lets the members sync until no event is missing, but at most four times, and judges the result.
    pub(super) fn judge_after_syncs(&mut self) -> Verdict {
        for _ in 0..4 {
            self.world.run_for(SYNC_TIME);
            if self.has_reunited() && self.judge().find(&[Breach::Lost]).is_ok() {
                break;
            }
        }
        self.judge()
    }
}

fn without_lines(snapshot: &[u8], prefixes: &[&str]) -> Vec<u8> {
    let lines = snapshot.split_inclusive(|byte| *byte == b'\n');
    lines
        .filter(|line| !prefixes.iter().any(|prefix| line.starts_with(prefix.as_bytes())))
        .flatten()
        .copied()
        .collect()
}
