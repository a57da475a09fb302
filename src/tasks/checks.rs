//! Health checks. Each instance of a check has a schedule of its own, and their states together give the state of the
//! check. Jobs, drains and elections see only that state.

mod config;
mod instance;

use super::execution::{Action, ExecutionEnd};
use crate::model::{CheckState, Instance, Instances, Moment};
pub use config::{Check, CheckInstance, CheckMethod};
use fastrand::Rng;
use instance::InstanceSchedule;
pub(super) use instance::RecentResult;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct CheckSchedule {
    /// Configured instances, and removed ones whose last execution has not ended yet.
    instances: Vec<InstanceSchedule>,
    /// State that is announced to the cluster. See [`CheckSchedule::update_state`].
    state: Option<CheckState>,
    /// Number of times that `state` has changed from passing to failing.
    lapses: u32,
}

impl CheckSchedule {
    /// Applies a new configuration, or removes the check. Instances keep their states if their ports stay the same.
    pub(super) fn configure(&mut self, config: Option<&Check>) {
        let wanted = config.map_or(&[][..], |check| &check.instances);
        let state_without_ports = self
            .configured_instances()
            .find(|instance| instance.port.is_none())
            .and_then(|instance| instance.state);
        for CheckInstance { port, .. } in wanted {
            if self.find_instance(*port).is_none() {
                self.instances.push(InstanceSchedule::new(*port));
            }
        }
        self.instances.iter_mut().for_each(|instance| instance.configure(config));
        // A check that gets `ports` has tested one of them so far, and that instance must not leave its pool.
        if let Some(first) = wanted.first().and_then(|first| self.find_instance(first.port)) {
            first.state = first.state.or(state_without_ports);
        }
        self.update_state();
    }

    /// Derives the state of the check from those of its instances.
    ///
    /// The check has no state until all instances have one. A port that a reload adds later is ignored until it has a
    /// state, so that the other instances stay in service. If all ports are new, the check keeps its state until then,
    /// or a leader would lose its role.
    fn update_state(&mut self) {
        let num_untested = self.configured_instances().filter(|instance| instance.state.is_none()).count();
        if num_untested > 0 && (self.state.is_none() || num_untested == self.configured_instances().count()) {
            return;
        }
        let instances = self.instances_with_state();
        let state = if instances.is_empty() {
            // A check without `ports` has the state of its only instance, and a removed check has none.
            self.configured_instances().find_map(|instance| instance.state)
        } else if instances.failing_ports().is_empty() {
            Some(CheckState::Passing)
        } else if instances.unmarked_ports().is_empty() {
            Some(CheckState::Critical)
        } else {
            Some(CheckState::Warning)
        };
        if self.state == Some(CheckState::Passing) && state.is_some_and(|state| state != CheckState::Passing)
        {
            self.lapses = self.lapses.saturating_add(1);
        }
        self.state = state;
    }

    fn find_instance(&mut self, port: Option<u16>) -> Option<&mut InstanceSchedule> {
        self.instances.iter_mut().find(|instance| instance.port == port)
    }

    fn configured_instances(&self) -> impl Iterator<Item = &InstanceSchedule> {
        self.instances.iter().filter(|instance| instance.is_configured())
    }

    /// Returns the instances that have a port and a state.
    fn instances_with_state(&self) -> Instances {
        let convert = |schedule: &InstanceSchedule| {
            Some(Instance { port: schedule.port?, is_failing: schedule.state? != CheckState::Passing })
        };
        self.configured_instances().filter_map(convert).collect()
    }

    /// Starts the executions that are due, and interrupts those that are outdated.
    pub(super) fn tick(&mut self, now: Moment, rng: &mut Rng, actions: &mut Vec<Action>) {
        self.instances.retain_mut(|instance| {
            actions.extend(instance.tick(now, rng));
            !instance.has_ended()
        });
    }

    pub(super) fn finish_execution(&mut self, port: Option<u16>, end: ExecutionEnd, now: Moment) {
        if let Some(instance) = self.find_instance(port) {
            instance.finish_execution(end, now);
            self.update_state();
        }
    }

    /// Returns the worst result among the instances, counting the executions that began at or after `since`. Each
    /// instance that has not passed yet runs again soon.
    pub(super) fn poll_result_since(&mut self, since: Moment) -> RecentResult {
        let mut worst: Option<RecentResult> = None;
        for instance in self.instances.iter_mut().filter(|instance| instance.is_configured()) {
            let result = instance.poll_result_since(since);
            if worst.as_ref().is_none_or(|worst| result.severity() > worst.severity()) {
                worst = Some(result);
            }
        }
        worst.unwrap_or(RecentResult::Pending)
    }

    /// Returns the maximum time that an instance needs after its first pass to reach the number of `successes`.
    pub(super) fn time_for_successes(&self) -> Duration {
        self.instances.iter().map(InstanceSchedule::time_for_successes).max().unwrap_or_default()
    }

    /// Shortens the check's interval for a few seconds, so that a rollout notices quickly if the check starts to fail.
    pub(super) fn run_more_often(&mut self, now: Moment) {
        self.instances.iter_mut().for_each(|instance| instance.run_more_often(now));
    }

    pub(super) fn is_configured(&self) -> bool {
        self.configured_instances().next().is_some()
    }

    pub(super) fn next_deadline(&self) -> Moment {
        self.instances.iter().map(InstanceSchedule::next_deadline).fold(Moment::NEVER, Moment::min)
    }

    pub(super) fn state(&self) -> Option<CheckState> {
        self.state
    }

    /// Returns the instances for the tag `NAME_port`, or `None` if the check has no state or no `ports`. A port has
    /// a mark until it has passed.
    pub(super) fn published_instances(&self) -> Option<Instances> {
        let convert = |schedule: &InstanceSchedule| {
            Some(Instance { port: schedule.port?, is_failing: schedule.state != Some(CheckState::Passing) })
        };
        let instances: Instances = self.configured_instances().filter_map(convert).collect();
        (self.state.is_some() && !instances.is_empty()).then_some(instances)
    }

    pub(super) fn lapses(&self) -> u32 {
        self.lapses
    }

    /// Returns whether the check was removed from the configuration and its scripts are no longer running.
    pub(super) fn has_ended(&self) -> bool {
        self.instances.iter().all(InstanceSchedule::has_ended)
    }

    /// Returns the state and the last outputs, or `None` if the check was removed. While some instances are not
    /// healthy, only their outputs are included, because `serf status` quotes the beginning of the text as the reason.
    pub(super) fn describe(&self) -> Option<String> {
        let are_all_healthy = self.configured_instances().all(InstanceSchedule::is_healthy);
        let shown = self.configured_instances().filter(|instance| are_all_healthy || !instance.is_healthy());
        let outputs: Vec<String> = shown.map(InstanceSchedule::describe_last_run).collect();
        let state = self.state.map_or("no result counts yet", CheckState::as_str);
        self.is_configured().then(|| format!("{state}: {}", outputs.join("; ")))
    }
}
