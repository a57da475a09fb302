//! Hosts that stop for good, or that are away for some time. Each agent starts with a random wall clock, which covers
//! clocks that jump or stand still, because an agent reads that clock only at its start.

use super::{S, with_short_timeouts};
use crate::limits::QUIET_DATAGRAM_RATE;
use crate::network::LinkFault;
use crate::node::Node;
use crate::process::Pid;
use crate::world::{Start, World};
use serf::membership::{Completeness, Config, Members};
use serf::model::{Ceilings, Moment, NodeName, Status, Tags};
use serf::wire::seal::{Key, Keyring};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Number of hosts in the fixed scenarios and the random series.
pub(super) const HOSTS: usize = 6;
/// Time for which failed and left members stay listed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(100);
/// Interval at which hosts return, and at which the judge looks at the lists.
pub(super) const PACE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(super) enum Stop {
    Crash,
    Terminate,
    Leave,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Absence {
    Off(Stop),
    /// The process is paused, and its monotonic clock goes on.
    Frozen,
    /// The host is suspended, so that its monotonic clock stands still.
    Asleep,
    CutOff,
}

/// Snapshot with which an agent starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Files {
    Kept,
    /// The host was installed anew.
    New,
    /// The previous agent had a full disk.
    Minimum,
    /// The agent has no snapshot from now on.
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Present,
    AwayUntil(Moment),
    RetiredSince(Moment),
}

pub(super) struct Fleet {
    pub world: World,
    pub next_files: Vec<Files>,
    /// Whether the hosts keep changing their tags, as health checks do.
    pub has_changing_tags: bool,
    /// Latest process of each host.
    pub pids: Vec<Pid>,
    pub presence: Vec<Presence>,
    /// Hosts that an operator has pruned.
    pub pruned: BTreeSet<usize>,
    /// Description of the first moment at which a rotation would have locked out a host.
    pub lockout: Option<String>,
}

pub(super) fn name(host: usize) -> NodeName {
    NodeName::new(format!("m{host}")).expect("a short name")
}

fn addr(host: usize) -> SocketAddr {
    SocketAddr::from(([10, 1, 0, 1 + host as u8], 7946))
}

impl Fleet {
    /// Starts all hosts at the same time, and lets them form a cluster.
    pub(super) fn new(seed: u64, files: Files) -> Fleet {
        Fleet::with_config(seed, files, with_short_timeouts())
    }

    pub(super) fn with_config(seed: u64, files: Files, config: Config) -> Fleet {
        Fleet::in_world(World::new(seed, config), HOSTS, files)
    }

    pub(super) fn in_world(mut world: World, size: usize, files: Files) -> Fleet {
        world.log = Some(Vec::new());
        world.expects_false_failures = true;
        world.limits.datagrams_per_second = QUIET_DATAGRAM_RATE;
        let mut fleet = Fleet {
            world,
            next_files: vec![files; size],
            has_changing_tags: false,
            pids: Vec::new(),
            presence: vec![Presence::Present; size],
            pruned: BTreeSet::new(),
            lockout: None,
        };
        fleet.pids = (0..size).map(|host| fleet.start_agent(host)).collect();
        (0..size).for_each(|host| fleet.join_seeds(host));
        fleet.world.run_for(S(5));
        fleet
    }

    pub(super) fn add_host(&mut self) {
        let host = self.pids.len();
        self.next_files.push(Files::New);
        self.presence.push(Presence::Present);
        let pid = self.start_agent(host);
        self.pids.push(pid);
        self.join_seeds(host);
    }

    fn start_agent(&mut self, host: usize) -> Pid {
        let files = self.next_files[host];
        let previous = self.pids.get(host).map(|pid| &self.world.processes[*pid]);
        let snapshot = match (files, previous) {
            (Files::Kept, Some(process)) => process.snapshot.clone(),
            (Files::Minimum, Some(process)) => process.replay_snapshot().reduce_to_fit(usize::MAX).to_bytes(),
            _ => Vec::new(),
        };
        if files != Files::Kept {
            self.world.trace(|| format!("m{host} has lost its list: {files:?}"));
        }
        if files != Files::None {
            self.next_files[host] = Files::Kept;
        }
        let keyring = Some(Keyring::new(Key::new(&[1; 16]).expect("16 bytes")));
        let lacks_snapshot = files == Files::None;
        let start =
            Start { snapshot, lacks_snapshot, keyring, rejoins_after_leave: true, ..Start::default() };
        self.world.config.ceilings = Ceilings::new(S(self.world.rng.u64(..3_000_000_000)));
        self.world.start_with(&name(host), addr(host), start)
    }

    fn join_seeds(&mut self, host: usize) {
        self.world.start_retry_join(self.pids[host], self.addresses_of_all_but(&[host]).collect());
    }

    fn addresses_of_all_but(&self, hosts: &[usize]) -> impl Iterator<Item = SocketAddr> {
        (0..self.presence.len()).filter(|other| !hosts.contains(other)).map(addr)
    }

    /// Returns the hosts whose agents are running and reachable.
    pub(super) fn present(&self) -> Vec<usize> {
        (0..self.pids.len()).filter(|host| self.presence[*host] == Presence::Present).collect()
    }

    pub(super) fn retired(&self) -> Vec<usize> {
        (0..self.pids.len())
            .filter(|host| matches!(self.presence[*host], Presence::RetiredSince(_)))
            .collect()
    }

    pub(super) fn members(&self, host: usize) -> &Members {
        self.world.node(self.pids[host]).members()
    }

    pub(super) fn completeness(&self, host: usize) -> Completeness {
        self.members(host).completeness(self.world.processes[self.pids[host]].clock.local(self.world.now))
    }

    /// Returns the status of a host in the list of each present host.
    pub(super) fn statuses_of(&self, subject: usize) -> Vec<Option<Status>> {
        let status = |host| self.members(host).row(name(subject)).map(|row| row.status());
        self.present().into_iter().map(status).collect()
    }

    fn stop_agent(&mut self, host: usize, stop: Stop) {
        let pid = self.pids[host];
        match stop {
            Stop::Crash => self.world.crash(pid),
            Stop::Terminate => self.world.terminate(pid),
            Stop::Leave => drop(self.world.with_node(pid, Node::leave)),
        }
    }

    pub(super) fn retire(&mut self, host: usize, stop: Stop) {
        self.presence[host] = Presence::RetiredSince(self.world.now);
        self.stop_agent(host, stop);
    }

    /// Prunes a retired host that the agent of `operator` lists as failed or left, if there is one.
    pub(super) fn prune_a_retired_host(&mut self, operator: usize) {
        let members = self.members(operator);
        let is_gone = |host: &usize| members.row(name(*host)).is_some_and(|row| !row.is_active());
        if let Some(host) = self.retired().into_iter().rfind(is_gone) {
            self.prune(operator, host);
        }
    }

    pub(super) fn prune(&mut self, operator: usize, host: usize) {
        self.world.trace(|| format!("m{operator} prunes m{host}"));
        self.world.tally.count("prunes");
        self.pruned.insert(host);
        self.world
            .with_node(self.pids[operator], |node, now, out| node.force_leave(&name(host), true, now, out));
    }

    pub(super) fn take_away(&mut self, host: usize, absence: Absence, length: Duration) {
        self.world.trace(|| format!("m{host} is away for {length:?}: {absence:?}"));
        self.presence[host] = Presence::AwayUntil(self.world.now + length);
        let pid = self.pids[host];
        match absence {
            Absence::Off(stop) => return self.stop_agent(host, stop),
            Absence::Frozen => self.world.pause(pid, length),
            Absence::Asleep => self.world.suspend(pid, length),
            Absence::CutOff => {}
        }
        self.cut_off(&[host], length);
    }

    /// Separates these hosts from all others.
    pub(super) fn cut_off(&mut self, hosts: &[usize], length: Duration) {
        let group: BTreeSet<SocketAddr> = hosts.iter().copied().map(addr).collect();
        let others: BTreeSet<SocketAddr> = self.addresses_of_all_but(hosts).collect();
        self.world.cut(LinkFault { from: group.clone(), to: others.clone(), loss: 1.0 }, length);
        self.world.cut(LinkFault { from: others, to: group, loss: 1.0 }, length);
    }

    /// Drops everything that this host sends. It still receives datagrams, but cannot sync.
    pub(super) fn mute(&mut self, host: usize, length: Duration) {
        let others = self.addresses_of_all_but(&[host]).collect();
        self.world.cut(LinkFault { from: BTreeSet::from([addr(host)]), to: others, loss: 1.0 }, length);
    }

    /// Advances the time, brings hosts back, and looks for lockouts all the while.
    pub(super) fn run_for(&mut self, length: Duration) {
        let end = self.world.now + length;
        while self.world.now < end {
            self.world.run_for(PACE.min(end.since(self.world.now)));
            for host in 0..self.pids.len() {
                if matches!(self.presence[host], Presence::AwayUntil(at) if at < self.world.now) {
                    self.bring_back(host);
                }
            }
            if self.has_changing_tags {
                self.change_a_tag();
            }
            if self.lockout.is_none() {
                self.lockout = self.find_lockout();
            }
        }
    }

    /// Changes a tag of one host, with a probability of one half.
    fn change_a_tag(&mut self) {
        let present = self.present();
        let Some(host) = present.get(self.world.rng.usize(..=2 * present.len())) else { return };
        let tags =
            Tags::from_pairs([format!("load={}", self.world.rng.u8(..)).as_str()]).expect("a short tag");
        self.world.with_node(self.pids[*host], |node, now, out| node.set_tags(tags, now, out));
    }

    fn bring_back(&mut self, host: usize) {
        match &self.world.processes[self.pids[host]].node {
            Some(node) if node.is_leaving() => return,
            Some(_) => {}
            None => {
                self.pids[host] = self.start_agent(host);
                self.join_seeds(host);
            }
        }
        self.presence[host] = Presence::Present;
    }
}
