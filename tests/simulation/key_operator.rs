//! An operator who rotates the encryption key as the manual describes: each command is repeated until it succeeds.

use crate::process::Pid;
use crate::world::World;
use serf::messaging::keys::command::KeyCommand;
use serf::messaging::keys::{KeyChange, KeyOperation};
use serf::wire::seal::{Key, Keyring};
use std::collections::VecDeque;
use std::time::Duration;

/// Interval at which the operator looks for the result of a command.
const PACE: Duration = Duration::from_millis(20);
/// Minimum time for which the agent that gets a command has been running. After a pause, it delays commands.
const MIN_UPTIME: Duration = Duration::from_secs(2);

fn key(number: u8) -> Key {
    Key::new(&[number; 16]).expect("16 bytes")
}

#[derive(Debug)]
pub(crate) struct KeyOperator {
    /// Result of the successful commands. Members that start get this keyring.
    pub keyring: Keyring,
    /// Number of the latest key.
    latest: u8,
    commands: VecDeque<KeyCommand>,
    attempt: Option<Attempt>,
}

/// A command that has been sent.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    origin: Pid,
    /// Number of earlier reports at the origin.
    reports: usize,
    /// Number of processes that had been started before the command.
    processes: usize,
}

impl KeyOperator {
    pub(crate) fn new() -> KeyOperator {
        let keyring = Keyring::from_keys([key(0)]).expect("a key");
        KeyOperator { keyring, latest: 0, commands: VecDeque::new(), attempt: None }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.commands.is_empty()
    }

    /// Plans two rotations in a row.
    pub(crate) fn rotate_twice(&mut self) {
        for _ in 0..2 {
            let old = self.latest;
            let new = self.latest.wrapping_add(1);
            let steps = [(KeyOperation::Install, new), (KeyOperation::Use, new), (KeyOperation::Remove, old)];
            self.commands
                .extend(steps.map(|(step, number)| KeyCommand::Change(step, key(number).to_base64())));
            self.latest = new;
        }
    }

    /// Works for `length`, and calls `pass` to advance the virtual time.
    pub(crate) fn work_for(
        &mut self,
        world: &mut World,
        length: Duration,
        mut pass: impl FnMut(&mut World, Duration),
    ) {
        let end = world.now + length;
        // Insiders can change the keys themselves.
        while world.now < end && !self.is_idle() && !world.insiders.have_attacked() {
            self.act(world);
            pass(world, PACE.min(end.since(world.now)));
        }
        pass(world, end.since(world.now));
    }

    /// Returns the keyring after the current command.
    fn next_keyring(&self) -> Keyring {
        let mut ring = self.keyring.clone();
        let params = self.commands[0].query_params().expect("base64");
        let change = KeyChange::parse(&params.name.to_lossy(), &params.payload).expect("a change");
        change.expect("a valid change").apply(&mut ring).expect("the commands are in order");
        ring
    }

    fn act(&mut self, world: &mut World) {
        let running = world.pick(|process| process.node.is_some());
        let Some(Attempt { origin, reports, processes }) = self.attempt else {
            return self.send_command(world, &running);
        };
        let report = world.processes[origin].listener.key_reports.get(reports);
        if report.is_some() || world.processes[origin].node.is_none() {
            self.attempt = None;
        }
        // A member that has started meanwhile needs the command as well.
        if report.is_some_and(|report| report.error_message().is_none()) && world.processes.len() == processes
        {
            self.keyring = self.next_keyring();
            self.commands.pop_front();
            world.record.keyrings = vec![self.keyring.clone()];
            running.iter().for_each(|pid| world.check_keyring(*pid));
            world.tally.count("successful key commands");
        }
    }

    /// Sends the current command from a member that lists all running members as active, if there is one.
    fn send_command(&mut self, world: &mut World, running: &[Pid]) {
        let is_suitable = |pid: &&Pid| {
            let process = &world.processes[**pid];
            let members = world.node(**pid).members();
            let is_listed =
                |other: &Pid| members.row(&world.processes[*other].name).is_some_and(|row| row.is_active());
            process.is_active()
                && !process.paused
                && world.now.since(process.runs_since) > MIN_UPTIME
                && running.iter().all(is_listed)
        };
        let Some(&origin) = running.iter().find(is_suitable) else { return };
        let reports = world.processes[origin].listener.key_reports.len();
        let processes = world.processes.len();
        self.attempt = Some(Attempt { origin, reports, processes });
        world.record.keyrings = vec![self.keyring.clone(), self.next_keyring()];
        world.trace(|| format!("process {origin} sends the key command {:?}", self.commands[0]));
        world.start_key_query(origin, &self.commands[0]);
    }
}
