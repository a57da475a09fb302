//! Repetitions of a `stop` script that has failed (`serf help failed stop`).

use super::config;
use super::contest::{Contest, MS, S};
use crate::host::{Fact, Host};
use crate::setup::lan;
use serf::model::{Moment, Role};
use std::time::Duration;

/// Lets the leader of a new group hand over with a `stop` that fails, after `prepare` has changed its host. Returns the
/// group and the former leader, on which `start` still has an effect.
fn fail_stop(prepare: fn(&mut Host)) -> (Contest, usize) {
    let mut contest = Contest::settled(3, Some(3), 0, lan());
    let old = contest.leader();
    contest.world.journal = Some(Vec::new());
    contest.reload(old, |host| (host.maintenance, host.stop_fails) = (Some("vip"), true));
    contest.world.run_for(S(1));
    assert_eq!(contest.leaders().len(), 2);
    contest.reload(old, |host| host.maintenance = None);
    contest.reload(old, prepare);
    (contest, old)
}

/// Returns the times at which `stop` has begun on a host.
fn stops(contest: &Contest, host: usize) -> Vec<Moment> {
    let is_stop = |fact: &Fact| matches!(fact, Fact::Started(run) if run.is_stop());
    let journal = contest.world.journal.iter().flatten();
    journal.filter(|(_, at, fact)| *at == host && is_stop(fact)).map(|(time, ..)| *time).collect()
}

fn is_reported(contest: &Contest, at: usize) -> bool {
    contest.world.hosts[at].daemon.as_ref().expect("the agent runs").scripts.failed_stops() == ["vip"]
}

#[test]
fn stop_is_repeated_every_five_seconds_without_a_change_of_the_role_until_it_succeeds() {
    let (mut contest, old) = fail_stop(|host| config(host).interval = S(3600));
    contest.world.run_for(S(1));
    contest.world.journal = Some(Vec::new());
    contest.world.run_for(S(60));
    let times = stops(&contest, old);
    assert!(times.len() >= 11 && times.windows(2).all(|pair| pair[1].since(pair[0]) >= S(5)), "{times:?}");
    assert!(!contest.world.journal.iter().flatten().any(|(.., fact)| matches!(fact, Fact::Announced(_))));
    assert!(contest.status(old).unwrap().role == Role::Standby && is_reported(&contest, old));

    contest.world.hosts[old].stop_fails = false;
    contest.world.run_for(MS(5200));
    assert!(!contest.world.hosts[old].has_effect && !is_reported(&contest, old));
    let count = stops(&contest, old).len();
    contest.run_for(S(30));
    assert_eq!(stops(&contest, old).len(), count);
}

#[test]
fn repetitions_end_when_the_check_has_passed_for_five_minutes() {
    type Preparation = fn(&mut Host);
    // The time for which the service is down, and the time after which the repetitions end.
    let situations: [(&str, Preparation, Duration, Duration); 5] = [
        ("passing check", |_| (), S(0), S(300)),
        ("no check", |host| config(host).check = None, S(400), S(300)),
        ("late service", |_| (), S(400), S(700)),
        ("check in maintenance", |host| host.maintenance = Some("web"), S(0), S(300)),
        ("late service in maintenance", |host| host.maintenance = Some("web"), S(400), S(700)),
    ];
    for (name, prepare, outage, expected) in situations {
        let (mut contest, old) = fail_stop(prepare);
        contest.world.hosts[old].is_service_down = true;
        contest.world.run_for(outage);
        contest.world.hosts[old].is_service_down = false;
        contest.world.run_for(S(360));
        let times = stops(&contest, old);
        let length = times[times.len() - 1].since(times[0]);
        assert!((expected - S(1)..expected + S(12)).contains(&length), "{name}: {length:?}");
        assert!(is_reported(&contest, old), "{name}");
    }
}

#[test]
fn repetition_neither_delays_nor_disturbs_the_next_term_of_its_host() {
    for stop_takes in [MS(50), S(1000)] {
        let (mut contest, old) = fail_stop(|_| ());
        contest.world.hosts[old].stop_takes = stop_takes;
        contest.world.run_for(S(6));
        for at in contest.all_but(&[old]) {
            contest.reload(at, |host| host.maintenance = Some("vip"));
        }
        contest.world.run_for(S(1));
        assert_eq!(contest.status(old).unwrap().role, Role::Active, "{stop_takes:?}");
        contest.run_for(S(120));
        assert_eq!((contest.leaders(), stops(&contest, old).len()), (vec![old], 2), "{stop_takes:?}");
        assert!(!is_reported(&contest, old));
    }
}

#[test]
fn stopping_agent_neither_waits_for_a_repetition_nor_begins_one() {
    for (wait, num_stops) in [(S(1), 1), (S(6), 2)] {
        let (mut contest, old) = fail_stop(|host| host.stop_takes = S(1000));
        contest.world.run_for(wait);
        contest.shut_down(old, false);
        contest.world.run_for(S(2));
        assert!(!contest.world.has_agent(old));
        assert_eq!(stops(&contest, old).len(), num_stops);
    }
}

#[test]
fn repetitions_end_even_if_the_check_keeps_failing_in_between() {
    let (mut contest, old) = fail_stop(|_| ());
    for round in 0..14 {
        contest.world.hosts[old].is_service_down = round % 2 == 0;
        contest.world.run_for(S(100));
    }
    let times = stops(&contest, old);
    let length = times[times.len() - 1].since(times[0]);
    assert!((S(550)..S(800)).contains(&length), "{length:?}");
}

/// The check may pass only on a primary, and `stop` may demote it.
#[test]
fn host_whose_check_passes_after_a_long_time_is_elected_before_the_next_repetition() {
    let (mut contest, old) = fail_stop(|_| ());
    contest.world.hosts[old].is_service_down = true;
    contest.world.run_for(S(310));
    let count = stops(&contest, old).len();
    contest.world.hosts[old].is_service_down = false;
    // The check of the previous primary needs some time to fail.
    contest.world.run_for(S(30));
    for at in contest.all_but(&[old]) {
        contest.world.hosts[at].is_service_down = true;
    }
    contest.world.run_for(S(60));
    assert_eq!((contest.status(old).unwrap().role, stops(&contest, old).len()), (Role::Active, count));
}
