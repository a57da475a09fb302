//! The laws of removals. They hold with any wall clocks.
//!
//! * Recovery: after random faults, the hosts find each other, and a new host joins without reporting a stopped one.
//!   A prune then removes each stopped host from all lists, and all hosts permit a rotation of the key.
//! * Exact promises, in the `cells` and in the fixed scenarios: no agent lists a stopped member again after it has
//!   removed it, a prune reaches all hosts, and a rotation without `-expect` overlooks no host that was not pruned.
//!
//! `fleet` performs the faults, and `judge` checks the laws.

mod cells;
mod fleet;
mod judge;

use crate::chaos::run;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use fleet::{Absence, Files, Fleet, HOSTS, Stop, TIMEOUT};
use serf::membership::{Completeness, Config};
use serf::model::Status;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;
/// Time within which all members list a crashed one as failed, and may remove it.
const DETECTION_TIME: Duration = Duration::from_secs(15);
const ABSENCES: [Absence; 4] =
    [Absence::Off(Stop::Terminate), Absence::Frozen, Absence::Asleep, Absence::CutOff];

fn perform_random_step(fleet: &mut Fleet) {
    let present = fleet.present();
    let may_retire = fleet.retired().len() < HOSTS - 1;
    let rng = &mut fleet.world.rng;
    let stop = [Stop::Crash, Stop::Terminate, Stop::Leave][rng.usize(..3)];
    let length = if rng.bool() { S(rng.u64(1..30)) } else { S(rng.u64(30..3 * TIMEOUT.as_secs())) };
    let Some(host) = rng.choice(present.iter().copied()) else { return };
    match rng.u8(..12) {
        0..3 if may_retire => fleet.retire(host, stop),
        0..5 => fleet.prune_a_retired_host(host),
        5 => fleet.take_away(host, Absence::Off(stop), length),
        6..9 => {
            let absence = ABSENCES[rng.usize(1..ABSENCES.len())];
            fleet.take_away(host, absence, length);
        }
        9 => {
            // The hosts do not return at the same time.
            for host in present {
                let delay = Duration::from_millis(fleet.world.rng.u64(..4000));
                fleet.take_away(host, Absence::Off(stop), length + delay);
            }
        }
        _ => {
            fleet.next_files[host] = [Files::Kept, Files::New, Files::Minimum, Files::None][rng.usize(..4)];
            fleet.take_away(host, Absence::Off(stop), S(1));
        }
    }
}

#[test]
fn stopped_hosts_can_be_removed_after_random_faults() {
    run("removal_laws::stopped_hosts", 0..runs(by_effort(8, 1000)), &["prunes", "pauses", "cuts"], |seed| {
        let mut fleet = Fleet::new(seed, Files::New);
        fleet.has_changing_tags = true;
        for _ in 0..10 {
            perform_random_step(&mut fleet);
            let pause = Duration::from_millis(fleet.world.rng.u64(100..25_000));
            fleet.run_for(pause);
        }
        let took = fleet.settle();
        fleet.check_recovery();
        (fleet.world.tally, took)
    });
}

/// Without the removal, each absent host would bring the member back or keep it.
#[test]
fn absent_host_neither_keeps_nor_revives_a_pruned_member() {
    for (seed, absence) in (0..).zip(ABSENCES) {
        for has_seen_failure in [false, true] {
            let mut fleet = Fleet::new(seed, Files::New);
            if has_seen_failure {
                fleet.retire(5, Stop::Crash);
                fleet.run_for(DETECTION_TIME);
            }
            fleet.take_away(4, absence, S(60));
            if !has_seen_failure {
                fleet.retire(5, Stop::Crash);
            }
            fleet.run_for(DETECTION_TIME);
            fleet.prune_a_retired_host(0);
            fleet.settle_and_judge();
            assert_eq!(fleet.statuses_of(5), [None; 5], "{absence:?}");
        }
    }
}

/// Host 2 prunes a member and freezes. Host 1 restarts with a snapshot that lacks the prune, because its disk was full.
/// The returning host 0 therefore still lists the member.
#[test]
fn prune_that_only_its_operator_stores_is_late() {
    let mut fleet = Fleet::new(0, Files::New);
    (3..HOSTS).for_each(|host| fleet.retire(host, Stop::Crash));
    fleet.run_for(DETECTION_TIME);
    fleet.take_away(0, Absence::Asleep, S(20));
    fleet.run_for(S(5));
    fleet.prune_a_retired_host(2);
    fleet.run_for(S(1));
    fleet.take_away(2, Absence::Frozen, S(35));
    fleet.next_files[1] = Files::Minimum;
    fleet.take_away(1, Absence::Off(Stop::Leave), S(1));
    fleet.run_for(S(30));
    assert_eq!(fleet.statuses_of(5)[0], Some(Status::Failed));
    fleet.settle();
    fleet.check_recovery();
}

/// Hosts 1 and 2 have no snapshots, and found a new cluster after a blackout. Host 3 joins it, and drops its stored
/// list. Nobody then remembers the prune when host 0 wakes up with the old list.
#[test]
fn host_that_joins_a_new_cluster_forgets_its_prunes() {
    let mut fleet = Fleet::new(0, Files::New);
    (4..HOSTS).for_each(|host| fleet.retire(host, Stop::Crash));
    fleet.run_for(DETECTION_TIME);
    fleet.take_away(0, Absence::Asleep, S(60));
    fleet.run_for(S(5));
    fleet.prune_a_retired_host(3);
    fleet.run_for(S(5));
    assert_eq!(fleet.statuses_of(5), [None; 3]);
    fleet.next_files[1..3].fill(Files::None);
    for (host, absence) in [(1, 15), (2, 17), (3, 18)] {
        fleet.take_away(host, Absence::Off(Stop::Leave), S(absence));
    }
    fleet.run_for(S(30));
    assert_eq!(fleet.statuses_of(4), [None; 3], "host 3 has kept its list");
    fleet.settle();
    assert_eq!(fleet.statuses_of(5), [Some(Status::Failed); 4]);
    fleet.check_recovery();
}

#[test]
fn returning_host_drops_an_expired_member_although_all_have_restarted() {
    let mut fleet = Fleet::new(0, Files::New);
    fleet.retire(5, Stop::Leave);
    fleet.run_for(TIMEOUT / 2);
    fleet.take_away(4, Absence::Off(Stop::Terminate), 5 * TIMEOUT);
    fleet.run_for(TIMEOUT / 2 + S(5));
    for host in fleet.present() {
        fleet.take_away(host, Absence::Off(Stop::Terminate), 4 * TIMEOUT);
    }
    fleet.run_for(4 * TIMEOUT + TIMEOUT / 2);
    assert_eq!(fleet.statuses_of(5), [None; 5]);
}

/// Takes hosts away while host 5 stops, if it still runs, and is reaped. Host 0 is then installed anew, so that it has
/// no record of the removal. The hosts return, and reach the others after `delay`. Returns the statuses of host 5 a
/// minute later.
fn return_after_a_reap(
    fleet: &mut Fleet,
    hosts: &[usize],
    stop: Stop,
    delay: Duration,
) -> Vec<Option<Status>> {
    let absence = 2 * TIMEOUT;
    hosts.iter().for_each(|host| fleet.take_away(*host, Absence::Off(Stop::Terminate), absence));
    fleet.cut_off(hosts, absence + delay);
    if fleet.retired().is_empty() {
        fleet.retire(5, stop);
    }
    fleet.run_for(TIMEOUT + 2 * DETECTION_TIME);
    fleet.next_files[0] = Files::New;
    fleet.take_away(0, Absence::Off(Stop::Terminate), S(1));
    fleet.settle_and_judge();
    fleet.statuses_of(5)
}

#[test]
fn returning_host_revives_no_member_if_only_one_timeout_is_short() {
    let configs = [
        (Stop::Crash, Config { reconnect_timeout: TIMEOUT, ..lan() }),
        (Stop::Leave, Config { tombstone_timeout: TIMEOUT, ..lan() }),
    ];
    for (stop, config) in configs {
        for (seed, delay) in (0..).zip([S(0), S(10)]) {
            let mut fleet = Fleet::with_config(seed, Files::New, config.clone());
            assert_eq!(return_after_a_reap(&mut fleet, &[4], stop, delay), [None; 5], "{stop:?}, {delay:?}");
        }
    }
}

#[test]
fn returning_hosts_that_meet_each_other_first_revive_no_member() {
    for seed in 0..by_effort(10, 300) {
        let mut fleet = Fleet::new(seed, Files::New);
        if seed % 3 == 0 {
            // The snapshots of the absent hosts then list the member as failed instead of alive.
            fleet.retire(5, Stop::Crash);
            fleet.run_for(DETECTION_TIME);
        }
        let hosts = &[4, 3, 2][..2 + seed as usize % 2];
        assert_eq!(return_after_a_reap(&mut fleet, hosts, Stop::Crash, S(20)), [None; 5], "seed {seed}");
    }
}

/// During its absence, host 4 lists all members as failed. It must not use that early date for the later crash of
/// host 5.
#[test]
fn long_absence_of_one_host_hides_no_recent_failure() {
    for absence in [Absence::CutOff, Absence::Off(Stop::Terminate)] {
        let mut fleet = Fleet::new(0, Files::New);
        fleet.take_away(4, absence, 2 * TIMEOUT);
        fleet.run_for(2 * TIMEOUT - DETECTION_TIME);
        fleet.retire(5, Stop::Crash);
        fleet.run_for(DETECTION_TIME - S(2));
        for host in fleet.present() {
            fleet.take_away(host, Absence::Off(Stop::Terminate), S(1));
        }
        fleet.run_for(S(70));
        assert_eq!(fleet.statuses_of(5), [Some(Status::Failed); 5], "{absence:?}");
    }
}

#[test]
fn host_that_stays_off_after_a_power_failure_is_listed_whatever_the_date() {
    for seed in 0..4 {
        let mut fleet = Fleet::new(seed, Files::New);
        fleet.retire(5, Stop::Crash);
        for host in fleet.present() {
            fleet.take_away(host, Absence::Off(Stop::Crash), 2 * TIMEOUT);
        }
        fleet.run_for(2 * TIMEOUT + DETECTION_TIME);
        assert_eq!(fleet.statuses_of(5), [Some(Status::Failed); 5], "seed {seed}");
    }
}

/// Host 4 has reaped host 5, which returns and stops again while host 4 is frozen.
#[test]
fn frozen_host_learns_of_a_member_that_has_come_and_gone() {
    for seed in 0..8 {
        let mut fleet = Fleet::new(seed, Files::New);
        fleet.take_away(5, Absence::Off(Stop::Terminate), 2 * TIMEOUT);
        fleet.run_for(2 * TIMEOUT - S(1));
        fleet.take_away(4, Absence::Frozen, S(30));
        fleet.run_for(S(10));
        fleet.retire(5, Stop::Crash);
        fleet.run_for(S(23));
        assert_eq!(fleet.lockout, None, "seed {seed}");
        assert_eq!(fleet.statuses_of(5), [Some(Status::Failed); 5], "seed {seed}");
    }
}

#[test]
fn host_learns_of_a_failure_at_the_end_of_a_long_cut() {
    for seed in 0..8 {
        let mut fleet = Fleet::new(seed, Files::New);
        let length = TIMEOUT + 4 * DETECTION_TIME;
        fleet.take_away(4, Absence::CutOff, length);
        fleet.run_for(length - S(1));
        fleet.retire(5, Stop::Crash);
        fleet.settle_and_judge();
        assert_eq!(fleet.statuses_of(5), [Some(Status::Failed); 5], "seed {seed}");
    }
}

/// Host 2 is alone when it reaps the sleeping host 0, so it keeps no record, and does not report the return of
/// host 0. Host 1 is off meanwhile, and keeps its own record. It therefore does not list host 0.
#[test]
fn host_keeps_a_reap_if_only_a_lone_host_has_seen_the_member_again() {
    for was_alone in [false, true] {
        let mut fleet = Fleet::new(0, Files::New);
        (4..HOSTS).for_each(|host| fleet.retire(host, Stop::Leave));
        fleet.run_for(S(10));
        fleet.take_away(0, Absence::Asleep, TIMEOUT + S(40));
        fleet.run_for(TIMEOUT - S(20));
        if was_alone {
            fleet.take_away(2, Absence::CutOff, S(40));
        }
        fleet.run_for(S(35));
        fleet.take_away(1, Absence::Off(Stop::Terminate), S(70));
        fleet.retire(3, Stop::Crash);
        fleet.run_for(S(50));
        assert_eq!(fleet.statuses_of(0), [Some(Status::Alive); 2]);
        fleet.retire(0, Stop::Crash);
        fleet.run_for(S(25));
        fleet.prune_a_retired_host(2);
        fleet.run_for(S(60));
        let on_host_1 = (!was_alone).then_some(Status::Failed);
        assert_eq!(fleet.statuses_of(0), [on_host_1, Some(Status::Failed)]);
    }
}

/// Host 1 has reaped host 0, and sleeps while host 0 returns and leaves. It does not list host 0 until another
/// host compares its list with that of host 1.
#[test]
fn host_that_has_slept_through_a_return_learns_of_it_from_a_later_sync() {
    let is_outdated_after_sleep = |seed| {
        let mut fleet = Fleet::new(seed, Files::New);
        fleet.run_for(S(10));
        fleet.take_away(0, Absence::Off(Stop::Crash), TIMEOUT + S(30));
        fleet.run_for(TIMEOUT + S(20));
        fleet.take_away(1, Absence::Asleep, S(60));
        fleet.run_for(S(30));
        fleet.retire(0, Stop::Leave);
        fleet.run_for(S(31));
        let is_outdated = fleet.statuses_of(0)[0].is_none();
        fleet.run_for(S(60));
        assert_eq!(fleet.statuses_of(0), [Some(Status::Left); HOSTS - 1], "seed {seed}");
        is_outdated
    };
    // In some runs, a stream that has waited for host 1 updates its list at once.
    assert_ne!((0..6).filter(|seed| is_outdated_after_sleep(*seed)).count(), 0);
}

/// Host 1 has lost its list to a full disk, and never meets host 0. After a timeout, it trusts its new list, although
/// host 0 fell asleep less than a timeout ago. Host 2 was off for too long to help. A rotation would overlook host 0
/// (`serf help rotate the encryption key`), but without one, the hosts find each other again.
#[test]
fn host_that_was_alone_for_a_timeout_finds_a_host_that_it_has_never_met() {
    let mut fleet = Fleet::new(0, Files::New);
    (3..HOSTS).for_each(|host| fleet.retire(host, Stop::Leave));
    fleet.run_for(S(5));
    fleet.take_away(2, Absence::Off(Stop::Crash), TIMEOUT + S(10));
    fleet.take_away(0, Absence::CutOff, S(30));
    fleet.next_files[1] = Files::Minimum;
    fleet.take_away(1, Absence::Off(Stop::Leave), S(5));
    fleet.cut_off(&[0], S(35));
    fleet.run_for(S(35));
    fleet.take_away(0, Absence::Asleep, 2 * TIMEOUT);
    fleet.run_for(TIMEOUT - S(10));
    assert_eq!((fleet.completeness(1), fleet.statuses_of(0)), (Completeness::Complete, vec![None; 2]));
    fleet.settle();
    fleet.check_recovery();
}

/// After a blackout, two reinstalled hosts start first, and found a new cluster. They trust their new lists at first,
/// so a rotation could overlook host 5 (`serf help rotate the encryption key`).
#[test]
fn hosts_reunite_in_a_cluster_that_reinstalled_hosts_have_founded() {
    for stop in [Stop::Terminate, Stop::Leave] {
        let mut fleet = Fleet::new(0, Files::New);
        fleet.run_for(S(30));
        fleet.next_files[..2].fill(Files::New);
        for (host, absence) in [10, 10, 20, 20, 20, 60].into_iter().enumerate() {
            fleet.take_away(host, Absence::Off(stop), S(absence));
        }
        fleet.settle();
        assert_eq!(fleet.statuses_of(5), [Some(Status::Alive); HOSTS], "{stop:?}");
    }
}

/// Host 0 resumes with an outdated list, so host 1 lists the stopped members as alive. At that moment, the reinstalled
/// host 2 is copying the list of host 1, and can miss these members.
#[test]
fn reinstalled_host_learns_of_members_that_an_outdated_list_has_revived() {
    for seed in 0..16 {
        let mut fleet = Fleet::new(seed, Files::New);
        fleet.take_away(0, Absence::Frozen, S(30));
        fleet.run_for(S(10));
        (3..HOSTS).for_each(|host| fleet.retire(host, Stop::Leave));
        fleet.run_for(S(5));
        fleet.next_files[2] = Files::New;
        fleet.take_away(1, Absence::Off(Stop::Leave), S(15));
        fleet.take_away(2, Absence::Off(Stop::Terminate), S(5));
        fleet.run_for(S(75));
        assert!(fleet.statuses_of(5).iter().all(Option::is_some), "seed {seed}");
    }
}

#[test]
fn reinstalled_host_that_has_only_heard_gossip_does_not_trust_its_list() {
    for seed in 0..4 {
        let mut fleet = Fleet::new(seed, Files::New);
        fleet.run_for(S(5));
        fleet.retire(5, Stop::Crash);
        fleet.run_for(DETECTION_TIME);
        fleet.mute(4, S(20));
        fleet.next_files[4] = Files::New;
        fleet.take_away(4, Absence::Off(Stop::Terminate), S(1));
        fleet.take_away(0, Absence::Off(Stop::Terminate), S(2));
        fleet.run_for(S(10));
        assert!(!fleet.permits_rotation(4), "seed {seed}");
        fleet.settle_and_judge();
        assert_eq!(fleet.completeness(4), Completeness::Complete, "seed {seed}");
    }
}

#[test]
fn list_without_a_snapshot_is_complete_once_it_is_copied_or_old_enough() {
    let count_complete = |fleet: &Fleet| {
        fleet.present().into_iter().filter(|host| fleet.completeness(*host) == Completeness::Complete).count()
    };
    let mut fleet = Fleet::new(0, Files::None);
    assert_eq!(count_complete(&fleet), 0);
    fleet.run_for(TIMEOUT);
    assert_eq!(count_complete(&fleet), HOSTS);
    fleet.take_away(1, Absence::Off(Stop::Terminate), S(1));
    fleet.run_for(S(5));
    assert_eq!(count_complete(&fleet), HOSTS);

    fleet.retire(5, Stop::Terminate);
    // The new snapshot of one host proves nothing if that host enters the cluster of the others.
    fleet.next_files[4] = Files::New;
    for host in fleet.present() {
        fleet.take_away(host, Absence::Off(Stop::Terminate), S(if host == 4 { 10 } else { 1 }));
    }
    fleet.run_for(TIMEOUT / 2);
    assert_eq!(count_complete(&fleet), 0);
}

#[test]
fn hosts_that_found_a_cluster_together_have_complete_lists() {
    for seed in 0..8 {
        let fleet = Fleet::new(seed, Files::New);
        assert!((0..HOSTS).all(|host| fleet.completeness(host) == Completeness::Complete), "seed {seed}");
    }
}

fn with_short_timeouts() -> Config {
    Config { reconnect_timeout: TIMEOUT, tombstone_timeout: TIMEOUT, ..lan() }
}
