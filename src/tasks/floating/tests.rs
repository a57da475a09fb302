//! Tests of the conclusions from ARP requests. `tests/simulation/leader` runs them in whole networks.

use super::requests::{Purpose, QuestionSchedule};
use super::{Arrivals, Asker, WatchResult};
use crate::election::{Asking, Holder, LeaderHardware};
use crate::membership::tests::S;
use crate::model::{HardwareAddress, Moment, Network};
use crate::wire::sighting::Sighting;

const OWN: HardwareAddress = HardwareAddress([2; 6]);
const PARTNER: HardwareAddress = HardwareAddress([4; 6]);
const ROUTER: HardwareAddress = HardwareAddress([6; 6]);

/// Host of a pair that has never heard a leader, and asks who has the address.
struct Standby {
    schedule: QuestionSchedule,
    now: Moment,
}

impl Standby {
    fn new() -> Standby {
        let mut schedule = QuestionSchedule::new(vec![Network::parse("10.0.0.100/24").unwrap()]);
        schedule.restart(Purpose::Takeover, Moment::ZERO);
        Standby { schedule, now: Moment::ZERO }
    }

    fn ask(&mut self, asking: Asking) {
        self.now += S(1);
        let asker =
            Asker { asking, hardware: OWN, own_hardware: vec![OWN], interfaces: vec![1], stray: None };
        self.schedule.finish_step(WatchResult::Asked(asker), &LeaderHardware::default(), self.now);
    }

    fn play_round(&mut self, answerers: &[HardwareAddress], askers: &[HardwareAddress]) {
        self.ask(Asking::Possible);
        let arrivals = Arrivals { answerers: answerers.to_vec(), askers: askers.to_vec() };
        self.schedule.finish_step(WatchResult::Collected(arrivals), &LeaderHardware::default(), self.now);
    }

    fn sighting(&self) -> &Sighting<Moment> {
        &self.schedule.observation.as_ref().unwrap().sighting
    }
}

#[test]
fn router_with_proxy_arp_prevents_no_takeover_once_the_other_host_has_sent_a_request() {
    let mut standby = Standby::new();
    standby.play_round(&[ROUTER], &[]);
    assert_eq!(standby.schedule.trial().holder, Holder::Other(ROUTER));
    standby.play_round(&[ROUTER, PARTNER], &[PARTNER]);
    assert_eq!(standby.schedule.trial().holder, Holder::Other(PARTNER));
    for _ in 0..3 {
        standby.play_round(&[ROUTER], &[]);
    }
    assert_eq!(standby.schedule.trial().holder, Holder::Nobody(standby.now));
}

/// The leader would take twelve old requests without an answer for a sign that it has become unreachable.
#[test]
fn host_that_can_no_longer_ask_reports_no_old_results() {
    let mut standby = Standby::new();
    for _ in 0..12 {
        standby.play_round(&[ROUTER], &[PARTNER]);
    }
    let has_results =
        |it: &Sighting<_>| [it.window_start.is_some(), !it.answers.is_empty(), !it.neighbours.is_empty()];
    assert_eq!(has_results(standby.sighting()), [true; 3]);
    standby.ask(Asking::NoSource);
    assert_eq!(has_results(standby.sighting()), [false; 3]);
}
