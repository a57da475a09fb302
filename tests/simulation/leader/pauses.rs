//! The pauses that a floating address outlasts, and the limits that keep the longer times safe.
//!
//! `SERF_SIM_RUNS=2000` runs 2,000 seeds.

use super::config;
use super::contest::{Contest, MS, S, STEP, add_address, election, set_stop_time};
use super::random_faults::pick;
use crate::chaos::run;
use crate::host::Host;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::switch::PortState;
use crate::tally::Tally;
use fastrand::Rng;
use serf::election::ADDRESS_EXPIRY_DELAY;
use serf::membership::Config;
use serf::model::Moment;
use std::time::Duration;

/// Longest pause in which an address with a `stop_time` of 8 s is still renewed rarely. In a longer pause, the lease can
/// end, and the leader renews the address once more before that.
const QUIET_PAUSE: Duration = Duration::from_millis(4500);

/// A configuration of the address, and the pauses that it outlasts (`serf help performance`, `serf help busy hosts`).
#[derive(Clone, Copy)]
struct Setting {
    name: &'static str,
    stop_time: Option<Duration>,
    start: &'static str,
    stop: &'static str,
    /// Pause of the other voters.
    pause: Duration,
    /// Pause of the leader.
    stall: Duration,
}

const DEFAULT: Setting = Setting {
    name: "default",
    stop_time: None,
    start: "",
    stop: "",
    pause: Duration::from_millis(1400),
    stall: Duration::from_millis(700),
};
const FAST: Setting =
    Setting { name: "fast", stop_time: Some(Duration::ZERO), pause: Duration::from_millis(700), ..DEFAULT };
const CALM: Setting = Setting {
    name: "calm",
    stop_time: Some(Duration::from_secs(8)),
    pause: Duration::from_secs(7),
    stall: Duration::from_millis(4500),
    ..DEFAULT
};
const SETTINGS: [Setting; 6] = [
    DEFAULT,
    FAST,
    CALM,
    Setting { name: "default with `start`", start: "start", ..DEFAULT },
    Setting { name: "default with both scripts", start: "start", stop: "stop", ..DEFAULT },
    Setting { name: "calm with `start`", start: "start", ..CALM },
];

fn configure(host: &mut Host, setting: Setting) {
    let config = config(host);
    add_address(config, !setting.stop.is_empty());
    config.start = setting.start.into();
    config.stop = setting.stop.into();
    if let Some(stop_time) = setting.stop_time {
        set_stop_time(config, stop_time);
    }
}

/// Creates a cluster whose address has been on one host for a random time.
fn settle(size: usize, setting: Setting, timings: Config, rng: &mut Rng) -> Contest {
    let mut contest = Contest::new(rng.u64(..), timings);
    for number in 0..size {
        contest.add_host(&format!("m{number}"), Some(election(Some(size))), |host| {
            configure(host, setting);
            host.drift = pick(rng, &[-0.01, 0.0, 0.01]);
        });
    }
    while contest.leaders().is_empty() {
        assert!(contest.world.now < Moment::ZERO + S(60), "no leader: {}", contest.describe());
        contest.step();
    }
    contest.run_for(S(2) + MS(rng.u64(..6000)));
    contest
}

/// Advances the time, and checks that the lifetime of the leader's address never ends. Returns the times of renewals.
fn expect_no_lapse(contest: &mut Contest, leader: usize, length: Duration) -> Vec<Moment> {
    let mut renewals = Vec::new();
    let end = contest.world.now + length;
    while contest.world.now < end {
        let before = contest.world.hosts[leader].address_until;
        contest.step();
        let now = contest.world.now;
        let until = contest.world.hosts[leader].address_until;
        // The simulated kernel removes the address as late as it may, but a real one usually does so at once.
        assert!(now + ADDRESS_EXPIRY_DELAY < until, "a lapse at {now}: {}", contest.describe());
        renewals.extend((until != before).then_some(now));
    }
    renewals
}

fn set_ports(contest: &mut Contest, state: PortState) {
    contest.world.hosts.iter_mut().for_each(|host| host.port.state = state);
}

fn run_pause(seed: u64) -> (Tally, Duration) {
    let mut rng = Rng::with_seed(seed);
    let setting = SETTINGS[seed as usize % SETTINGS.len()];
    let mut contest = settle(pick(&mut rng, &[3, 3, 4, 5]), setting, lan(), &mut rng);
    let leader = contest.leader();
    let others = contest.all_but(&[leader]);
    let shorter = MS(rng.u64(1..setting.pause.as_millis() as u64));
    let length = pick(&mut rng, &[setting.pause, setting.pause, setting.pause.min(QUIET_PAUSE), shorter]);
    let mut renewals = expect_no_lapse(&mut contest, leader, S(4));
    if rng.bool() {
        contest.world.tally.count("pauses");
        others.iter().for_each(|at| contest.pause(*at, length));
    } else {
        contest.world.tally.count("losses of all packets");
        let all = contest.all_but(&[]);
        contest.cut(&all, &all, length);
        set_ports(&mut contest, PortState::Dead);
    }
    renewals.extend(expect_no_lapse(&mut contest, leader, length));
    set_ports(&mut contest, PortState::Working);
    renewals.extend(expect_no_lapse(&mut contest, leader, S(12)));
    if setting.stop_time == CALM.stop_time && length <= QUIET_PAUSE {
        // The clock of the leader can be 1 % fast.
        let is_rare = |pair: &[Moment]| pair[1].since(pair[0]) >= MS(2970) - STEP;
        assert!(renewals.windows(2).all(is_rare), "renewals at {renewals:?}");
    }
    contest.world.tally.count(setting.name);
    (contest.world.tally, length)
}

#[test]
fn healthy_leader_keeps_its_address_through_one_pause_or_one_loss_of_all_packets() {
    let expected = [&SETTINGS.map(|setting| setting.name)[..], &["pauses", "losses of all packets"]].concat();
    run("leader::pauses::healthy", 0..runs(by_effort(12, 120)), &expected, run_pause);
}

#[test]
fn leader_keeps_its_address_through_a_stall_of_its_own() {
    run(
        "leader::pauses::leader_keeps",
        0..runs(by_effort(12, 600)),
        &SETTINGS.map(|setting| setting.name),
        |seed| {
            let mut rng = Rng::with_seed(seed);
            let setting = SETTINGS[seed as usize % SETTINGS.len()];
            let mut contest = settle(pick(&mut rng, &[3, 3, 4, 5]), setting, lan(), &mut rng);
            let leader = contest.leader();
            contest.pause(leader, setting.stall);
            expect_no_lapse(&mut contest, leader, setting.stall + S(12));
            contest.world.tally.count(setting.name);
            (contest.world.tally, setting.stall)
        },
    );
}

#[test]
fn stop_script_keeps_its_whole_stop_time_even_if_a_reload_has_added_it() {
    let mut contest = settle(3, CALM, lan(), &mut Rng::with_seed(0));
    let leader = contest.leader();
    contest.reload(leader, |host| {
        configure(host, Setting { start: "start", stop: "stop", ..CALM });
        host.stop_takes = MS(7950);
    });
    contest.run_for(S(1));
    assert!(contest.world.hosts[leader].has_effect);
    contest.split(&[leader], S(100));
    contest.run_for(S(12));
    assert_ne!(contest.leader(), leader);
}

#[test]
fn lost_link_is_noticed_between_two_rare_renewals() {
    for seed in 0..4 {
        let mut contest = settle(3, CALM, lan(), &mut Rng::with_seed(seed));
        let leader = contest.leader();
        contest.world.hosts[leader].has_link = false;
        contest.run_for(MS(400));
        assert!(contest.leaders().iter().any(|at| *at != leader), "{}", contest.describe());
    }
}

#[test]
fn unreachable_leader_hands_over_without_waiting_for_a_long_stop_time() {
    let mut contest = settle(3, CALM, lan(), &mut Rng::with_seed(0));
    let leader = contest.leader();
    contest.world.hosts[leader].port.state = PortState::Dead;
    contest.run_for(MS(5500));
    assert_ne!(contest.leader(), leader);
}

#[test]
fn silence_in_a_tolerated_pause_of_the_leader_causes_no_handover_afterwards() {
    for seed in 0..8 {
        let mut rng = Rng::with_seed(seed);
        let mut contest = settle(3, CALM, lan(), &mut rng);
        let leader = contest.leader();
        let terms = contest.terms();
        let length = MS(rng.u64(2500..4500));
        if seed % 2 == 0 {
            contest.pause(leader, length);
        } else {
            contest.split(&[leader], length);
        }
        contest.world.hosts[leader].port.state = PortState::Dead;
        contest.run_for(length);
        contest.world.hosts[leader].port.state = PortState::Working;
        contest.run_for(S(10));
        assert_eq!(contest.terms(), terms, "seed {seed}{}", contest.describe());
    }
}
