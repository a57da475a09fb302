//! Divides the floating addresses of an election into *segments*: the addresses that this host has on the same
//! interface. Each segment has its own questions, so that a broken network does not hide what happens in another one.

use super::addresses::AddressConfig;
use super::questions::{Asker, QuestionSchedule, WatchResult, WatchTask};
use crate::election::exchange::{LeaderHardware, Observation};
use crate::model::{Moment, Network, Text};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Segments {
    pub(crate) config: Arc<AddressConfig>,
    schedules: Vec<QuestionSchedule>,
}

impl Segments {
    /// Begins with a single segment. The first question shows where the addresses belong.
    pub(crate) fn new(config: Arc<AddressConfig>) -> Segments {
        Segments { schedules: vec![QuestionSchedule::new(config.addresses.clone())], config }
    }

    /// Returns the steps that are due. `held_since` is set while this host has the addresses.
    pub(crate) fn tick(
        &mut self,
        election: &Text,
        held_since: Option<Moment>,
        now: Moment,
    ) -> Vec<WatchTask> {
        let steps = self.schedules.iter_mut().filter_map(|schedule| schedule.tick(held_since, now));
        let config = &self.config;
        steps
            .map(|(address, step)| WatchTask {
                election: election.clone(),
                config: Arc::clone(config),
                address,
                step,
            })
            .collect()
    }

    /// Stops the questions while this host cannot use its interfaces. The next call of `tick` resumes them.
    pub(crate) fn suspend(&mut self, now: Moment) {
        self.schedules.iter_mut().for_each(|schedule| schedule.suspend(now));
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.schedules.iter().map(|schedule| schedule.due).min()
    }

    pub(crate) fn observations(&self) -> Vec<Arc<Observation>> {
        self.schedules.iter().filter_map(|schedule| schedule.observation.clone()).collect()
    }

    /// Records the result of a step. Returns whether the hardware address of the interface has changed.
    pub(crate) fn finish_step(
        &mut self,
        task: &WatchTask,
        result: WatchResult,
        leader: &LeaderHardware,
        now: Moment,
    ) -> bool {
        if let WatchResult::Asked(asker) | WatchResult::Unwatchable(asker) = &result
            && self.divide(asker)
        {
            return false;
        }
        let schedule = self.schedules.iter_mut().find(|it| it.addresses.contains(&task.address));
        schedule.is_some_and(|schedule| schedule.finish_step(result, leader, now))
    }

    /// Replaces the schedules if the addresses are spread over the interfaces in another way. Returns whether they are.
    fn divide(&mut self, asker: &Asker) -> bool {
        let placed = || self.config.addresses.iter().zip(&asker.interfaces);
        let mut segments: Vec<Vec<Network>> = Vec::new();
        for (address, interface) in placed() {
            if !segments.iter().any(|segment| segment.contains(address)) {
                segments.push(placed().filter(|(_, it)| *it == interface).map(|(it, _)| *it).collect());
            }
        }
        let has_changed = !segments.iter().eq(self.schedules.iter().map(|schedule| &schedule.addresses));
        if has_changed {
            self.schedules = segments.into_iter().map(QuestionSchedule::new).collect();
        }
        has_changed
    }
}
