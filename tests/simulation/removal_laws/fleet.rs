//! Hosts that stop for good, or that are away for some time. Each agent starts with a random wall clock, which covers
//! clocks that jump or stand still, because an agent reads that clock only at its start.

use super::judge::{Judge, Prune};
use super::{S, with_short_timeouts};
use crate::network::LinkFault;
use crate::node::Node;
use crate::process::Pid;
use crate::world::{Start, World};
use serf::membership::{Completeness, Config, Members};
use serf::model::{Ceilings, Moment, NodeName, Status};
use serf::wire::seal::{Key, Keyring};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const HOSTS: usize = 6;
/// Time for which failed and left members stay listed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(100);
/// Interval at which hosts return, and at which the judge looks at the lists.
const PACE: Duration = Duration::from_millis(500);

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
enum Presence {
    Present,
    AwayUntil(Moment),
    Retired,
}

pub(super) struct Fleet {
    pub world: World,
    pub next_files: [Files; HOSTS],
    /// Latest process of each host.
    pids: Vec<Pid>,
    presence: [Presence; HOSTS],
    /// Start of the absence of each host that runs, but is cut off.
    cut_off_at: [Option<Moment>; HOSTS],
    judge: Judge,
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
        let mut world = World::new(seed, config);
        world.log = Some(Vec::new());
        world.expects_false_failures = true;
        let presence = [Presence::Present; HOSTS];
        let mut fleet = Fleet {
            world,
            next_files: [files; HOSTS],
            pids: Vec::new(),
            presence,
            cut_off_at: [None; HOSTS],
            judge: Judge::default(),
        };
        fleet.pids = (0..HOSTS).map(|host| fleet.start_agent(host)).collect();
        (0..HOSTS).for_each(|host| fleet.join_seeds(host));
        fleet.world.run_for(S(5));
        fleet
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
            self.judge.note_lost_list(host, self.world.now);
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
        let others = (0..HOSTS).filter(|other| *other != host).map(addr).collect();
        self.world.start_retry_join(self.pids[host], others);
    }

    /// Returns the hosts whose agents are running and reachable.
    pub(super) fn present(&self) -> Vec<usize> {
        (0..HOSTS).filter(|host| self.presence[*host] == Presence::Present).collect()
    }

    pub(super) fn num_retired(&self) -> usize {
        self.presence.iter().filter(|presence| **presence == Presence::Retired).count()
    }

    fn members(&self, host: usize) -> &Members {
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
        self.presence[host] = Presence::Retired;
        let members = self.members(host);
        let last_intent = match stop {
            Stop::Crash | Stop::Terminate => members.local_row().status_ltime,
            Stop::Leave => members.lamport_time(),
        };
        self.judge.note_intents(&self.world);
        self.judge.note_retirement(host, last_intent);
        self.stop_agent(host, stop);
    }

    /// Prunes a retired host that the agent of `operator` lists as failed or left, if there is one.
    pub(super) fn prune_a_retired_host(&mut self, operator: usize) {
        let members = self.members(operator);
        let is_gone = |host: &usize| members.row(name(*host)).is_some_and(|row| !row.is_active());
        let retired = (0..HOSTS).filter(|host| self.presence[*host] == Presence::Retired);
        let Some(host) = retired.rev().find(is_gone) else { return };
        let ltime = members.lamport_time();
        self.world.trace(|| format!("m{operator} prunes m{host} at the Lamport time {ltime}"));
        let prune = Prune { operator, subject: host, at: self.world.now, witnesses: self.present() };
        self.judge.note_prune(prune, ltime);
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
            Absence::Asleep => {
                self.judge.note_sleep(host, self.world.now + length);
                self.world.suspend(pid, length);
            }
            Absence::CutOff => self.cut_off_at[host] = Some(self.world.now),
        }
        self.cut_off(&[host], length);
    }

    /// Separates these hosts from all others.
    pub(super) fn cut_off(&mut self, hosts: &[usize], length: Duration) {
        let group: BTreeSet<SocketAddr> = hosts.iter().copied().map(addr).collect();
        let others: BTreeSet<SocketAddr> =
            (0..HOSTS).filter(|other| !hosts.contains(other)).map(addr).collect();
        self.world.cut(LinkFault { from: group.clone(), to: others.clone(), loss: 1.0 }, length);
        self.world.cut(LinkFault { from: others, to: group, loss: 1.0 }, length);
    }

    /// Drops everything that this host sends. It still receives datagrams, but cannot sync.
    pub(super) fn mute(&mut self, host: usize, length: Duration) {
        let others = (0..HOSTS).filter(|other| *other != host).map(addr).collect();
        self.world.cut(LinkFault { from: BTreeSet::from([addr(host)]), to: others, loss: 1.0 }, length);
    }

    /// Advances the time, brings hosts back, and checks the law about rotations all the while.
    pub(super) fn run_for(&mut self, length: Duration) {
        let end = self.world.now + length;
        while self.world.now < end {
            self.world.run_for(PACE.min(end.since(self.world.now)));
            self.judge.note_absences(&self.present());
            for host in 0..HOSTS {
                if matches!(self.presence[host], Presence::AwayUntil(at) if at < self.world.now) {
                    self.bring_back(host);
                }
            }
            let present = self.present();
            self.judge.note_intents(&self.world);
            self.judge.note_lists(&self.world, &self.pids, &present);
            self.judge.check_rotations(&mut self.world, &self.pids, &present);
        }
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
        if let Some(since) = self.cut_off_at[host].take() {
            self.judge.note_end_of_cut(&self.world, host, since);
        }
        self.presence[host] = Presence::Present;
    }

    fn has_reunited(&self) -> bool {
        let is_everywhere = |host| self.statuses_of(host).iter().all(|status| *status == Some(Status::Alive));
        self.present().len() + self.num_retired() == HOSTS && self.present().into_iter().all(is_everywhere)
    }

    /// Waits until the hosts have found each other, and checks all laws a minute later. Returns the length of the wait.
    pub(super) fn settle_and_judge(&mut self) -> Duration {
        let start = self.world.now;
        while !self.has_reunited() {
            assert!(self.world.now < start + S(1800), "the hosts do not find each other");
            self.run_for(PACE);
        }
        let took = self.world.now.since(start);
        self.run_for(S(60));
        let present = self.present();
        self.judge.check_removals(&mut self.world, &self.pids, &present);
        took
    }
}
