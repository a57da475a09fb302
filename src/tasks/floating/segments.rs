//! Divides the floating addresses of an election into *segments*: the addresses that belong on the same interface of
//! this host. Each segment is tested with its own ARP requests, so that a broken network does not hide the state of
//! another network.

use super::addresses::AddressConfig;
use super::budget::{ArpBudget, Urgency};
use super::requests::{ArpResult, ArpSchedule, ArpSender, ArpTask, Purpose};
use super::window::Window;
use crate::election::{ArpEvidence, ArpPlan, Holder, Observation};
use crate::model::{Moment, Network, Text};
use std::sync::Arc;
use std::time::Duration;

/// Time by which the leader may advance or delay an ARP step, so that the step shares a thread wake-up with the
/// periodic check of the addresses.
const HOLDER_LEEWAY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Segments {
    election: Text,
    pub(crate) config: Arc<AddressConfig>,
    /// Parameters for the ARP requests. `None` while this member sends no requests.
    arp_plan: Option<ArpPlan>,
    purpose: Purpose,
    schedules: Vec<ArpSchedule>,
}

/// Returns the ARP requests and reply collections that are due in all elections. If the rate limit does not allow all
/// requests, the one that has waited longest goes first.
pub(crate) fn next_arp_tasks(all: &mut [&mut Segments], budget: &mut ArpBudget, now: Moment) -> Vec<ArpTask> {
    budget.addresses = all.iter().map(|it| it.config.addresses.len() as u32).sum();
    let candidates = all.iter().filter_map(|it| Some(it.arp_plan.as_ref()?.candidates)).max().unwrap_or(0);
    let mut waiting = Vec::new();
    for Segments { election, config, schedules, .. } in
        all.iter_mut().map(|it| &mut **it).filter(|it| it.arp_plan.is_some())
    {
        waiting.extend(schedules.iter_mut().map(|schedule| (&*election, &*config, schedule)));
    }
    waiting.sort_by_key(|(.., schedule)| schedule.due);
    let mut tasks = Vec::new();
    for (election, config, schedule) in waiting {
        if !next_step_window(schedule, budget).is_open(now) {
            continue;
        }
        if let Some(urgency) = schedule.urgency() {
            budget.record_request(urgency, candidates, now);
        }
        let task = |(address, step)| ArpTask {
            election: election.clone(),
            config: Arc::clone(config),
            address,
            step,
        };
        tasks.extend(schedule.begin_step(now).map(task));
    }
    tasks
}

fn next_step_window(schedule: &ArpSchedule, budget: &ArpBudget) -> Window {
    let allowed = |urgency: Option<Urgency>| urgency.map_or(Moment::ZERO, |it| budget.next_request_time(it));
    let due = schedule.due.max(allowed(schedule.urgency()));
    let leeway = if schedule.purpose.held_since().is_some() { HOLDER_LEEWAY } else { Duration::ZERO };
    // A step may run early by `leeway`, but never earlier than the ARP rate limit allows. A switch may disable a port
    // that exceeds the limit.
    let limit = allowed(schedule.urgency().map(|_| Urgency::Repetition));
    Window { start: due.minus(leeway).max(limit), end: due + leeway }
}

impl Segments {
    /// Starts with all addresses in one group. They are regrouped by network interface once the first ARP request has
    /// shown which interface each address belongs on.
    pub(crate) fn new(election: Text, config: Arc<AddressConfig>) -> Segments {
        let schedules = vec![ArpSchedule::new(config.addresses.clone())];
        Segments { election, config, arp_plan: None, purpose: Purpose::TestLeader, schedules }
    }

    /// Starts, continues or stops the ARP requests. `held_since` is `Some` while this host holds the addresses.
    pub(crate) fn update(
        &mut self,
        arp_plan: Option<&ArpPlan>,
        held_since: Option<Moment>,
        budget: &ArpBudget,
        now: Moment,
    ) {
        if self.arp_plan.as_ref().map(|it| &it.leader) != arp_plan.map(|it| &it.leader)
            || self.purpose.held_since() != held_since
        {
            self.purpose = match (held_since, arp_plan.map(|it| &it.leader)) {
                (Some(since), _) => Purpose::DetectConflict(since),
                (None, Some(None)) => Purpose::Takeover,
                (None, _) => Purpose::TestLeader,
            };
            let standby = arp_plan.filter(|_| self.purpose == Purpose::TestLeader);
            let due = standby.map_or(now, |it| budget.first_request_time(it.rank, it.candidates, now));
            self.schedules.iter_mut().for_each(|schedule| schedule.restart(self.purpose, due));
        }
        self.arp_plan = arp_plan.cloned();
    }

    /// Combines the ARP results of all segments for a two-host election (`pair`). The other host has the addresses if
    /// it replies in any segment. The addresses are free only if no reply arrives in any segment that this host can
    /// test.
    pub(crate) fn arp_evidence(&self) -> ArpEvidence {
        let evidence = self.schedules.iter().map(ArpSchedule::arp_evidence);
        let combine = |first: ArpEvidence, next: ArpEvidence| ArpEvidence {
            holder: match (first.holder, next.holder) {
                (Holder::Other(hardware), _) | (_, Holder::Other(hardware)) => Holder::Other(hardware),
                (Holder::Nobody(first), Holder::Nobody(next)) => Holder::Nobody(first.max(next)),
                _ => Holder::Untested,
            },
            other_seen: first.other_seen.max(next.other_seen),
            // Take `other_goes_first` from the first interface. This tie-breaker compares the hardware addresses of the
            // two hosts, so each interface could give a different result.
            ..first
        };
        let testable = evidence.filter(|arp_evidence| arp_evidence.holder != Holder::Untestable);
        testable
            .reduce(combine)
            .unwrap_or(ArpEvidence { holder: Holder::Untestable, ..ArpEvidence::default() })
    }

    /// Returns whether this host can send ARP requests in any segment.
    pub(crate) fn can_ask(&self) -> bool {
        self.schedules.iter().any(ArpSchedule::can_ask)
    }

    /// Returns whether the ARP requests of another candidate have recently arrived in any segment.
    pub(crate) fn is_asked_by_others(&self) -> bool {
        self.schedules.iter().any(ArpSchedule::is_asked_by_others)
    }

    pub(crate) fn next_deadline(&self, budget: &ArpBudget) -> Option<Moment> {
        self.arp_plan.as_ref()?;
        self.schedules.iter().map(|schedule| next_step_window(schedule, budget).end).min()
    }

    pub(crate) fn observations(&self) -> Vec<Arc<Observation>> {
        self.schedules.iter().filter_map(|schedule| schedule.observation.clone()).collect()
    }

    /// Records the result of a step. Returns whether the hardware address of the interface has changed.
    pub(crate) fn finish_step(&mut self, task: &ArpTask, result: ArpResult, now: Moment) -> bool {
        if let ArpResult::Requested(sender) = &result {
            self.regroup_by_interface(sender, now);
        }
        let schedule = self.schedules.iter_mut().find(|it| it.addresses.contains(&task.address));
        let (Some(schedule), Some(arp_plan)) = (schedule, &self.arp_plan) else { return false };
        schedule.finish_step(result, &arp_plan.leader_hardware, now)
    }

    /// Rebuilds the segments if the assignment of the addresses to interfaces has changed.
    fn regroup_by_interface(&mut self, sender: &ArpSender, now: Moment) {
        let placed = || self.config.addresses.iter().zip(&sender.interfaces);
        let mut segments: Vec<Vec<Network>> = Vec::new();
        for (address, interface) in placed() {
            if !segments.iter().any(|segment| segment.contains(address)) {
                segments.push(placed().filter(|(_, it)| *it == interface).map(|(it, _)| *it).collect());
            }
        }
        if !segments.iter().eq(self.schedules.iter().map(|schedule| &schedule.addresses)) {
            self.schedules = segments.into_iter().map(ArpSchedule::new).collect();
            self.schedules.iter_mut().for_each(|schedule| schedule.restart(self.purpose, now));
        }
    }
}
