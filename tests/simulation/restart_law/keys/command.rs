//! A simulated call of `serf keys -rotate`: the part of `src/cli/keys/rotate.rs` that executes a [`Rotation`].

use crate::process::Pid;
use crate::world::World;
use serf::messaging::keys::KeyOperation;
use serf::messaging::keys::command::KeyCommand;
use serf::messaging::keys::rotation::{PAUSE, Rotation, RotationAction, RotationError, RotationSettings};
use serf::messaging::keys::rotation_query::RotationQuery;
use serf::model::Moment;
use serf::node::inputs::RequestId;
use serf::wire::key_text::KeyText;
use std::time::Duration;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Success,
    Error(RotationError),
    AgentUnavailable,
    Interrupted,
}

enum State {
    Ready(RotationAction),
    Asking { agent: Pid, request: RequestId, query: RotationQuery },
    Ended(Exit),
}

pub(super) struct Command {
    /// Number of the host on which the command runs.
    pub host: usize,
    /// Time until which the command pauses or is suspended.
    pub sleeps_until: Moment,
    pub num_queries: usize,
    pub has_removed: bool,
    /// Whether the steps are sent as single commands, which lack the known keys.
    pub omits_known_keys: bool,
    rotation: Rotation,
    state: State,
}

impl Command {
    pub(super) fn new(host: usize, now: Moment) -> Command {
        Command {
            host,
            sleeps_until: now,
            num_queries: 0,
            has_removed: false,
            omits_known_keys: false,
            rotation: Rotation::new(RotationSettings { timeout: TIMEOUT, assumes_keyring_files: false }, now),
            state: State::Ready(RotationAction::Survey),
        }
    }

    pub(super) fn exit(&self) -> Option<&Exit> {
        if let State::Ended(exit) = &self.state { Some(exit) } else { None }
    }

    /// Returns the operation of the step that the command is about to send.
    pub(super) fn next_operation(&self) -> Option<KeyOperation> {
        if let State::Ready(RotationAction::Step(step)) = &self.state { Some(step.operation) } else { None }
    }

    pub(super) fn interrupt(&mut self) {
        if self.exit().is_none() {
            self.state = State::Ended(Exit::Interrupted);
        }
    }

    /// Executes at most one action. `agent` is the latest process of the command's host.
    pub(super) fn advance(&mut self, world: &mut World, agent: Pid) {
        if world.now < self.sleeps_until {
            return;
        }
        self.state = match std::mem::replace(&mut self.state, State::Ended(Exit::Interrupted)) {
            State::Ready(action) => self.execute(action, world, agent),
            State::Asking { agent, request, query } => {
                let process = &mut world.processes[agent];
                match (process.listener.rotation_reports.remove(&request), query) {
                    (Some(report), RotationQuery::Survey) => {
                        follow(self.rotation.handle_survey(report, world.now))
                    }
                    (Some(report), RotationQuery::Step(_)) => State::Ready(self.rotation.handle_step(report)),
                    (None, _) if process.node.is_none() => self.handle_missing_agent(world.now),
                    (None, query) => State::Asking { agent, request, query },
                }
            }
            ended @ State::Ended(_) => ended,
        };
    }

    fn execute(&mut self, action: RotationAction, world: &mut World, agent: Pid) -> State {
        match action {
            RotationAction::Survey => self.send(RotationQuery::Survey, world, agent),
            RotationAction::Step(step) => self.send(RotationQuery::Step(step), world, agent),
            RotationAction::Pause(blockers) => {
                world.trace(|| format!("the command on host {} waits for {blockers:?}", self.host));
                self.sleeps_until = world.now + PAUSE;
                State::Ready(RotationAction::Survey)
            }
            RotationAction::CreateKey => {
                let key = KeyText::new(&world.rng.u128(..).to_le_bytes()).expect("16 bytes");
                follow(self.rotation.begin(key, world.now))
            }
            RotationAction::Finish => State::Ended(Exit::Success),
        }
    }

    fn send(&mut self, query: RotationQuery, world: &mut World, agent: Pid) -> State {
        if world.processes[agent].node.is_none() {
            return self.handle_missing_agent(world.now);
        }
        world.trace(|| format!("the command on host {} sends {}", self.host, query.name()));
        self.num_queries += 1;
        if let RotationQuery::Step(step) = &query {
            self.has_removed |= step.operation == KeyOperation::Remove;
            if self.omits_known_keys {
                world.start_key_query(
                    agent,
                    &KeyCommand::Change(step.operation, step.key.as_str().to_owned().into()),
                );
                return State::Ended(Exit::Interrupted);
            }
        }
        let request = world.start_key_query(agent, &KeyCommand::Rotation(query.clone()));
        State::Asking { agent, request, query }
    }

    fn handle_missing_agent(&self, now: Moment) -> State {
        if self.rotation.waits_for_agent(now) {
            State::Ready(RotationAction::Pause(Vec::new()))
        } else {
            State::Ended(Exit::AgentUnavailable)
        }
    }
}

fn follow(decision: Result<RotationAction, RotationError>) -> State {
    decision.map_or_else(|error| State::Ended(Exit::Error(error)), State::Ready)
}
