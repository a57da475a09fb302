//! Hosts with snapshots, and the things that operators and faults do to them.

use crate::chronicle::{Chronicle, Entry, Origin};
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
/// Time from which the monotonic clock of a process may count.
const MAX_CLOCK_ORIGIN: Duration = Duration::from_secs(10);
/// Numbers that hosts can have.
const HOST_NUMBERS: Range<HostNumber> = 0..64;

/// Index of a host in [`Fleet::hosts`].
pub(crate) type HostNumber = usize;

/// One of two networks that have no connection with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Site {
    Home = 1,
    Away = 2,
}

impl Site {
    pub(crate) fn other(self) -> Site {
        match self {
            Site::Home => Site::Away,
            Site::Away => Site::Home,
        }
    }

    pub(crate) fn addr(self, host: HostNumber) -> SocketAddr {
        SocketAddr::from(([10, self as u8, 0, u8::try_from(host + 1).expect("few hosts")], 7946))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Leave,
    /// A clean stop without a leave.
    Terminate,
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coalescing {
    Off,
    /// The event may be coalesced, but no other event has its name.
    OwnName,
    /// The event may be coalesced with all others of this kind.
    SharedName,
}

/// Receiver of the user events on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    Client,
    Handler { takes: Duration },
}

#[derive(Debug)]
pub(crate) struct FleetHost {
    pub name: NodeName,
    pub site: Site,
    /// Hosts in the setting `retry_join`.
    pub seeds: Vec<HostNumber>,
    pub rejoins_after_leave: bool,
    pub receiver: Receiver,
    /// Latest process, if there has been one.
    pub pid: Option<Pid>,
    /// Origin of the next process.
    pub origin: Origin,
    /// Whether the host will never be started again.
    pub is_retired: bool,
}

pub(crate) struct Fleet {
    pub world: World,
    pub hosts: Vec<FleetHost>,
    /// Prefixes of the lines that are removed from a snapshot before an agent reads it.
    pub dropped_lines: &'static [&'static str],
    /// Release that new hosts get.
    pub release: Release,
    num_events: usize,
}

impl Fleet {
    pub(crate) fn new(seed: u64) -> Fleet {
        let mut world = World::new(seed, lan());
        world.chronicle = Some(Chronicle::new());
        // Addresses are reused, and members join while the network is split.
        world.expects_false_failures = true;
        let addrs = |site: Site| HOST_NUMBERS.map(|host| site.addr(host)).collect();
        for site in [Site::Home, Site::Away] {
            let fault = LinkFault { from: addrs(site), to: addrs(site.other()), loss: 1.0 };
            world.next_id += 1;
            world.network.cuts.insert(world.next_id, fault);
        }
        Fleet { world, hosts: Vec::new(), dropped_lines: &[], release: Release::Current, num_events: 0 }
    }

    /// Adds a host whose agent has never run.
    pub(crate) fn add_host(&mut self, site: Site, seeds: Vec<HostNumber>) -> HostNumber {
        let host = self.hosts.len();
        let name = NodeName::new(format!("h{host:02}")).expect("a short name");
        // Seeds may name the host before its agent has started.
        self.world.mark_unreliable(&[], &[site.addr(host), site.other().addr(host)]);
        self.world.set_release(&name, self.release);
        let origin = Origin::Installed;
        self.hosts.push(FleetHost {
            name,
            site,
            seeds,
            rejoins_after_leave: true,
            receiver: Receiver::Client,
            pid: None,
            origin,
            is_retired: false,
        });
        host
    }

    pub(crate) fn addr(&self, host: HostNumber) -> SocketAddr {
        self.hosts[host].site.addr(host)
    }

    /// Returns the process of a host, if it is running.
    pub(crate) fn pid(&self, host: HostNumber) -> Option<Pid> {
        self.hosts[host].pid.filter(|pid| self.world.processes[*pid].node.is_some())
    }

    /// Returns the hosts whose agents run, and are not leaving.
    pub(crate) fn running(&self) -> Vec<HostNumber> {
        let is_active =
            |host: &HostNumber| self.pid(*host).is_some_and(|pid| self.world.processes[pid].is_active());
        (0..self.hosts.len()).filter(is_active).collect()
    }

    /// Returns the hosts that can be started.
    pub(crate) fn stopped(&self) -> Vec<HostNumber> {
        (0..self.hosts.len())
            .filter(|host| self.pid(*host).is_none() && !self.hosts[*host].is_retired)
            .collect()
    }

    /// Returns whether the agent of one host lists the other host as alive.
    pub(crate) fn lists_as_alive(&self, host: HostNumber, other: HostNumber) -> bool {
        let row = self.pid(host).and_then(|pid| self.world.node(pid).members().row(&self.hosts[other].name));
        row.is_some_and(|row| row.is_alive() && row.addr == self.addr(other))
    }

    /// Starts the agent of a host.
    pub(crate) fn start(&mut self, host: HostNumber) {
        let addr = self.addr(host);
        let snapshot = self.read_snapshot(host);
        let FleetHost { name, site, seeds, rejoins_after_leave, origin, .. } = &self.hosts[host];
        let seeds = seeds.iter().map(|seed| site.addr(*seed)).collect();
        let clock_origin = Some(Moment::ZERO + MAX_CLOCK_ORIGIN.mul_f64(self.world.rng.f64()));
        let start =
            Start { snapshot, rejoins_after_leave: *rejoins_after_leave, clock_origin, ..Start::default() };
        self.world.chronicle(self.world.processes.len(), Entry::Started(*origin));
        let pid = self.world.start_with(name, addr, start);
        for other in self.world.pick(|process| process.node.is_some()) {
            self.world.chronicle_listing(other, addr);
        }
        match self.hosts[host].receiver {
            Receiver::Client => {
                let filters = EventInput::SetStreamFilters(vec![EventFilter::User(None)]);
                self.world.with_node(pid, |node, now, out| node.handle_event_input(filters, now, out));
            }
            Receiver::Handler { takes } => self.world.add_user_event_handler(pid, takes),
        }
        self.world.start_retry_join(pid, seeds);
        self.hosts[host].pid = Some(pid);
        self.hosts[host].origin = Origin::Restarted(pid);
    }

    fn read_snapshot(&self, host: HostNumber) -> Vec<u8> {
        let Some(pid) = self.hosts[host].pid else { return Vec::new() };
        let snapshot = &self.world.processes[pid].snapshot;
        without_lines(snapshot, self.dropped_lines)
    }

    /// Ends the agent of a host, and waits until it has exited.
    pub(crate) fn stop(&mut self, host: HostNumber, how: Stop) {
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
    pub(crate) fn begin_leave(&mut self, host: HostNumber) {
        let Some(pid) = self.pid(host) else { return };
        if !self.hosts[host].rejoins_after_leave {
            self.hosts[host].origin = Origin::Installed;
        }
        self.world.with_node(pid, Node::leave);
    }

    /// Deletes the snapshot of a stopped host.
    pub(crate) fn erase(&mut self, host: HostNumber) {
        self.hosts[host].pid = None;
        self.hosts[host].origin = Origin::Installed;
    }

    /// Installs the current release on a stopped host. The snapshot of an earlier release has no comment lines.
    pub(crate) fn upgrade(&mut self, host: HostNumber) {
        let FleetHost { name, pid: Some(pid), .. } = &self.hosts[host] else { return };
        if self.world.release_of(name) != Release::Current {
            self.world.set_release(name, Release::Current);
            let snapshot = &mut self.world.processes[*pid].snapshot;
            *snapshot = without_lines(snapshot, &["#"]);
        }
    }

    /// Takes a stopped host to the other site.
    pub(crate) fn relocate(&mut self, host: HostNumber) {
        let host = &mut self.hosts[host];
        host.site = host.site.other();
        host.seeds.clear();
        if let Origin::Restarted(pid) = host.origin {
            host.origin = Origin::Moved(pid);
        }
    }

    /// Cuts the links between these hosts and all others, including those that will be added.
    pub(crate) fn isolate(&mut self, hosts: &[HostNumber], length: Duration) {
        let addrs = |host: HostNumber| [Site::Home.addr(host), Site::Away.addr(host)];
        let inside: BTreeSet<_> = hosts.iter().copied().flat_map(addrs).collect();
        let outside: BTreeSet<_> =
            HOST_NUMBERS.filter(|host| !hosts.contains(host)).flat_map(addrs).collect();
        self.world.cut(LinkFault { from: inside.clone(), to: outside.clone(), loss: 1.0 }, length);
        self.world.cut(LinkFault { from: outside, to: inside, loss: 1.0 }, length);
    }

    /// Runs `serf join` on a host, and waits until the command has ended.
    pub(crate) fn join(&mut self, host: HostNumber, other: HostNumber) {
        let Some(pid) = self.pid(host) else { return };
        let addr = self.addr(other);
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
    pub(crate) fn send(&mut self, host: HostNumber, coalescing: Coalescing) -> Vec<u8> {
        let Some(pid) = self.pid(host) else { return Vec::new() };
        self.num_events += 1;
        let payload = format!("e{}", self.num_events);
        let name = if coalescing == Coalescing::SharedName { "deploy" } else { &payload };
        self.world.chronicle(pid, Entry::Sent(payload.clone().into_bytes()));
        self.world.send_user_event(pid, name, payload.as_bytes(), coalescing != Coalescing::Off);
        payload.into_bytes()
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
