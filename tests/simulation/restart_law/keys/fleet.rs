//! Hosts with keyring files and snapshots, whose agents restart while commands replace the key.

use super::command::{Command, Exit, TIMEOUT};
use crate::node::Node;
use crate::process::Pid;
use crate::setup::lan;
use crate::world::{Start, World};
use serf::model::{Moment, NodeName};
use serf::wire::seal::{Key, Keyring};
use std::sync::Arc;
use std::time::Duration;

/// Interval at which busy commands act. It is shorter than a round trip, so that agents also stop during queries.
const BUSY_PACE: Duration = Duration::from_micros(300);
/// Interval at which the fleet acts if no command has sent a query recently.
const IDLE_PACE: Duration = Duration::from_millis(50);
/// Time after a query for which the fleet acts at the faster pace.
const BUSY_TIME: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub(super) enum Stop {
    /// The agent leaves, as after SIGINT.
    Leave,
    /// The agent announces its shutdown, as after SIGTERM.
    Terminate,
}

struct Host {
    /// Latest process of the host. Its keyring stands for the keyring file.
    agent: Pid,
    /// Time from the end of the agent to its next start.
    downtime: Duration,
    starts_at: Option<Moment>,
}

pub(super) struct Fleet {
    pub world: World,
    pub commands: Vec<Command>,
    /// Whether agents start with the first key again, as without a keyring file.
    pub forgets_keyrings: bool,
    hosts: Vec<Host>,
    busy_until: Moment,
}

fn first_keyring() -> Keyring {
    Keyring::new(Key::new(&[1; 16]).expect("16 bytes"))
}

impl Fleet {
    pub(super) fn new(seed: u64, size: usize) -> Fleet {
        let mut world = World::new(seed, lan());
        let mut hosts = Vec::new();
        for number in 0..size {
            let name = NodeName::new(format!("m{number}")).expect("a short name");
            let start =
                Start { keyring: Some(first_keyring()), rejoins_after_leave: true, ..Start::default() };
            let agent = world.start_with(&name, world.fresh_address(), start);
            world.join_somewhere(agent);
            world.run_for(Duration::from_millis(20));
            hosts.push(Host { agent, downtime: Duration::ZERO, starts_at: None });
        }
        world.settle_within(Duration::from_secs(30));
        let pause = Duration::from_millis(world.rng.u64(1000..2000));
        world.run_for(pause);
        Fleet { busy_until: world.now, world, commands: Vec::new(), forgets_keyrings: false, hosts }
    }

    /// Starts `serf keys -rotate` on a host. Returns the index of the command.
    pub(super) fn start_command(&mut self, host: usize) -> usize {
        self.commands.push(Command::new(host, self.world.now));
        self.commands.len() - 1
    }

    /// Stops the agent of a host, unless it is stopping already, and starts it again after `downtime`.
    pub(super) fn restart(&mut self, host: usize, stop: Stop, downtime: Duration) {
        let agent = self.hosts[host].agent;
        if !self.world.processes[agent].is_active() {
            return;
        }
        self.hosts[host].downtime = downtime;
        self.world.tally.count("restarts");
        match stop {
            Stop::Leave => {
                self.world.with_node(agent, Node::leave);
            }
            Stop::Terminate => {
                self.world.with_node(agent, Node::announce_shutdown);
                self.world.finish_snapshot(agent);
                self.world.crash(agent);
            }
        }
    }

    /// Advances the time until the condition holds, and checks all the while that no member is locked out.
    pub(super) fn run_until(&mut self, holds: impl Fn(&Fleet) -> bool) {
        let end = self.world.now + 5 * TIMEOUT;
        while !holds(self) {
            assert!(self.world.now < end, "the condition never holds");
            self.advance();
        }
    }

    pub(super) fn run_for(&mut self, length: Duration) {
        let end = self.world.now + length;
        self.run_until(|fleet| fleet.world.now >= end);
    }

    pub(super) fn await_exit(&mut self, command: usize) -> Exit {
        self.run_until(|fleet| fleet.commands[command].exit().is_some());
        self.commands[command].exit().cloned().expect("the command has ended")
    }

    /// Waits until all agents are running, and list each other as alive.
    pub(super) fn await_all_members(&mut self) {
        self.run_until(|fleet| {
            let is_active = |host: &Host| fleet.world.processes[host.agent].is_active();
            fleet.hosts.iter().all(is_active) && fleet.world.agreement().is_ok()
        });
    }

    pub(super) fn keyrings(&self) -> Vec<Arc<Keyring>> {
        let keyring = |host: &Host| self.world.processes[host.agent].keyring.as_ref().expect("keys").load();
        self.hosts.iter().map(keyring).collect()
    }

    pub(super) fn assert_one_new_key(&self) {
        let rings = self.keyrings();
        let is_replaced =
            rings.iter().all(|ring| ring.len() == 1 && *ring == rings[0] && **ring != first_keyring());
        assert!(is_replaced, "the hosts do not have exactly one new key");
    }

    fn advance(&mut self) {
        let world = &mut self.world;
        for command in &mut self.commands {
            let num_queries = command.num_queries;
            command.advance(world, self.hosts[command.host].agent);
            if command.num_queries > num_queries {
                self.busy_until = world.now + BUSY_TIME;
            }
        }
        world.run_for(if world.now < self.busy_until { BUSY_PACE } else { IDLE_PACE });
        (0..self.hosts.len()).for_each(|host| self.start_agent_if_due(host));
        // The simulated network does not encrypt, so the keyrings show who could read whom.
        let rings = self.keyrings();
        for sender in &rings {
            let can_decrypt = |ring: &Arc<Keyring>| ring.keys().any(|key| key == sender.primary());
            assert!(rings.iter().all(can_decrypt), "at {}, a member is locked out", self.world.now);
        }
    }

    fn start_agent_if_due(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        let process = &self.world.processes[host.agent];
        if process.node.is_some()
            || self.world.now < *host.starts_at.get_or_insert(self.world.now + host.downtime)
        {
            return;
        }
        let saved = process.keyring.as_ref().map(|keyring| Keyring::clone(&keyring.load()));
        let keyring = if self.forgets_keyrings { Some(first_keyring()) } else { saved };
        let start = Start {
            snapshot: process.snapshot.clone(),
            keyring,
            rejoins_after_leave: true,
            ..Start::default()
        };
        let name = process.name.clone();
        let addr = process.addr;
        host.starts_at = None;
        host.agent = self.world.start_with(&name, addr, start);
        self.world.processes[host.agent].joined = true;
    }
}
