//! Tests of how ARP replies are evaluated, and of how losses of a floating address are counted.
//! `tests/simulation/leader` tests whole networks.

use super::requests::{ArpSchedule, Purpose};
use super::tenure::Tenure;
use super::{ArpResult, ArpSender, Arrivals, Loss};
use crate::election::{ArpAbility, Holder, LapseCause, LeaderHardware};
use crate::membership::tests::S;
use crate::model::{HardwareAddress, Moment, Network};
use crate::telemetry::report::format_prometheus;
use crate::wire::arp_summary::ArpSummary;
use std::sync::Arc;

const OWN: HardwareAddress = HardwareAddress([2; 6]);
const PARTNER: HardwareAddress = HardwareAddress([4; 6]);
const ROUTER: HardwareAddress = HardwareAddress([6; 6]);

/// Test fixture: a host in a two-host election that knows of no leader, and sends ARP requests to find out who has the
/// address.
struct Standby {
    schedule: ArpSchedule,
    now: Moment,
}

impl Standby {
    fn new() -> Standby {
        let mut schedule = ArpSchedule::new(vec![Network::parse("10.0.0.100/24").unwrap()]);
        schedule.restart(Purpose::Takeover, Moment::ZERO);
        Standby { schedule, now: Moment::ZERO }
    }

    fn ask(&mut self, ability: ArpAbility) {
        self.now += S(1);
        let sender = ArpSender {
            ability,
            hardware: OWN,
            own_hardware: vec![OWN],
            interfaces: vec![1],
            misplaced: None,
        };
        self.schedule.finish_step(ArpResult::Requested(sender), &LeaderHardware::default(), self.now);
    }

    fn play_round(&mut self, repliers: &[HardwareAddress], requesters: &[HardwareAddress]) {
        self.ask(ArpAbility::Possible);
        let arrivals = Arrivals { repliers: repliers.to_vec(), requesters: requesters.to_vec() };
        self.schedule.finish_step(ArpResult::Collected(arrivals), &LeaderHardware::default(), self.now);
    }

    fn summary(&self) -> &ArpSummary<Moment> {
        &self.schedule.observation.as_ref().unwrap().summary
    }
}

#[test]
fn router_with_proxy_arp_prevents_no_takeover_once_the_other_host_has_sent_a_request() {
    let mut standby = Standby::new();
    standby.play_round(&[ROUTER], &[]);
    assert_eq!(standby.schedule.arp_evidence().holder, Holder::Other(ROUTER));
    standby.play_round(&[ROUTER, PARTNER], &[PARTNER]);
    assert_eq!(standby.schedule.arp_evidence().holder, Holder::Other(PARTNER));
    for _ in 0..3 {
        standby.play_round(&[ROUTER], &[]);
    }
    assert_eq!(standby.schedule.arp_evidence().holder, Holder::Nobody(standby.now + S(1) / 4));
}

/// If the host kept reporting its twelve old unanswered requests, the leader would wrongly conclude that it has become
/// unreachable.
#[test]
fn host_that_can_no_longer_ask_reports_no_old_results() {
    let mut standby = Standby::new();
    for _ in 0..12 {
        standby.play_round(&[ROUTER], &[PARTNER]);
    }
    let has_results =
        |it: &ArpSummary<_>| [it.window_start.is_some(), !it.answers.is_empty(), !it.neighbours.is_empty()];
    assert_eq!(has_results(standby.summary()), [true; 3]);
    standby.ask(ArpAbility::NoSource);
    assert_eq!(has_results(standby.summary()), [false; 3]);
}

#[test]
fn only_the_loss_of_a_wanted_address_counts_as_a_lapse() {
    let (election, config) = ("lapsing".into(), Arc::default());
    let mut tenure = Tenure::default();
    for wanted in [None, Some(&config), None] {
        tenure.record_hold(&election, &config, Moment::ZERO);
        tenure.record_loss(&election, wanted, Loss { at: Moment::ZERO, cause: LapseCause::Stall });
    }
    assert!(format_prometheus().contains("serf_election_address_lapses_total{name=\"lapsing\"} 1\n"));
    assert_eq!(tenure.lapses.len(), 1);
}
