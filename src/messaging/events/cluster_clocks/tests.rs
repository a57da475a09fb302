use super::*;
use std::assert_matches;

const S: fn(u64) -> Duration = Duration::from_secs;

fn at(seconds: u64) -> Moment {
    Moment::ZERO + S(seconds)
}

/// Creates the clocks of an agent that starts at `seconds` without a snapshot. `seconds` also seeds the random clock
/// id.
fn found(seconds: u64) -> ClusterClocks {
    ClusterClocks::new(&Belonging::Alone, at(seconds), Rng::with_seed(seconds))
}

fn restart(clocks: &ClusterClocks, stopped: u64, started: u64) -> ClusterClocks {
    ClusterClocks::new(&clocks.belonging(at(stopped)), at(started), Rng::with_seed(started))
}

/// Runs a sync between two members that have listed each other for `known_for` seconds.
fn sync_known(from: &mut ClusterClocks, to: &mut ClusterClocks, known_for: u64, seconds: u64) {
    let now = at(seconds);
    to.merge_cluster_clocks(&from.view(std::iter::empty(), now), S(known_for), now);
    from.merge_cluster_clocks(&to.view(std::iter::empty(), now), S(known_for), now);
}

fn sync(from: &mut ClusterClocks, to: &mut ClusterClocks, seconds: u64) {
    sync_known(from, to, 0, seconds);
}

/// Returns two members that have formed a cluster at this time.
fn pair(seconds: u64) -> [ClusterClocks; 2] {
    let mut first = found(seconds);
    let mut second = found(seconds + 1);
    sync(&mut second, &mut first, seconds + 1);
    [first, second]
}

fn stamp(clocks: &mut ClusterClocks, seconds: u64) -> Stamp {
    clocks.stamp_event(at(seconds)).unwrap()
}

fn is_due(clocks: &ClusterClocks, stamp: Stamp) -> bool {
    matches!(clocks.date(stamp), Dating::AfterJoin | Dating::AfterJoinOfThisProcess)
}

#[test]
fn new_host_takes_the_clock_of_the_cluster_whoever_starts_the_sync() {
    for is_added in [false, true] {
        // The new host started before the cluster was founded, so its clock is older than the cluster's.
        let mut new = found(0);
        let [mut member, _] = pair(10);
        let lone = stamp(&mut new, 20);
        let past = stamp(&mut member, 20);
        if is_added {
            sync(&mut member, &mut new, 30);
        } else {
            sync(&mut new, &mut member, 30);
        }
        assert_matches!(new.date(past), Dating::BeforeJoin(_));
        assert_eq!(member.date(lone), Dating::OtherCluster);
        assert_eq!(stamp(&mut new, 31), stamp(&mut member, 31));
        assert!(is_due(&new, stamp(&mut member, 31)));
    }
}

#[test]
fn restarted_member_keeps_its_join_time_unless_it_has_moved() {
    let [mut member, stopped] = pair(0);
    let [mut stranger, _] = pair(50);
    let missed = stamp(&mut member, 150);
    let foreign = stamp(&mut stranger, 150);
    let mut returned = restart(&stopped, 100, 200);
    sync(&mut member, &mut returned, 200);
    assert_eq!(returned.date(missed), Dating::AfterJoin);
    assert_eq!(stamp(&mut returned, 201), stamp(&mut member, 201));

    let mut moved = restart(&stopped, 100, 200);
    sync(&mut moved, &mut stranger, 200);
    assert_matches!(moved.date(foreign), Dating::BeforeJoin(_));
    assert_eq!(stranger.date(missed), Dating::OtherCluster);
    assert_eq!(restart(&moved, 300, 300).date(missed), Dating::OtherCluster);
}

#[test]
fn restarted_member_that_meets_new_hosts_first_still_runs_what_it_has_missed() {
    let [mut member, stopped] = pair(0);
    let missed = stamp(&mut member, 150);
    let [mut new, _] = pair(190);
    let mut returned = restart(&stopped, 100, 200);
    sync(&mut returned, &mut new, 200);
    sync(&mut returned, &mut member, 210);
    sync(&mut new, &mut returned, 211);
    assert!(is_due(&returned, missed) && !is_due(&new, missed));
}

#[test]
fn members_that_learn_of_a_merge_later_date_their_join_back_to_it() {
    let [mut old, mut other_old] = pair(0);
    let [mut young, mut other_young] = pair(50);
    let before = [stamp(&mut other_old, 99), stamp(&mut other_young, 99)];
    sync(&mut young, &mut old, 100);
    let after = [stamp(&mut other_old, 101), stamp(&mut other_young, 101)];
    // Two members learn of the merge late. `returned` was down during the merge, and has only the clock of its own
    // cluster. `other_young` has listed `other_old` as a member since the merge, but syncs with it only now.
    let mut returned = restart(&other_young, 90, 300);
    sync(&mut returned, &mut young, 300);
    sync_known(&mut other_old, &mut other_young, 205, 305);
    for (clocks, foreign) in [(&returned, 0), (&other_young, 0), (&other_old, 1)] {
        assert_matches!(clocks.date(before[foreign]), Dating::BeforeJoin(_));
        assert!(after.iter().all(|stamp| is_due(clocks, *stamp)));
    }
    assert_eq!(stamp(&mut returned, 400), stamp(&mut old, 400), "all stamp with the older clock");
}

#[test]
fn member_that_was_off_learns_the_time_of_a_merge_from_a_later_member() {
    let [mut old, _] = pair(0);
    let [mut young, stopped] = pair(50);
    let before = stamp(&mut old, 99);
    sync(&mut young, &mut old, 100);
    let after = stamp(&mut old, 120);
    for seed in [&mut old, &mut young] {
        let mut new = found(200);
        sync(&mut new, seed, 200);
        let mut returned = restart(&stopped, 90, 300);
        sync(&mut returned, &mut new, 300);
        assert!(is_due(&returned, after) && !is_due(&returned, before) && !is_due(&new, after));
    }
}

#[test]
fn host_that_joins_a_cut_off_restarted_member_dates_the_events_of_both_sides() {
    for restarts in [false, true] {
        let [mut member, stopped] = pair(0);
        let past = stamp(&mut member, 500);
        let mut cut_off = restart(&stopped, 100, 1000);
        let mut new = found(1000);
        sync(&mut new, &mut cut_off, 1001);
        let due = [stamp(&mut member, 1010), stamp(&mut cut_off, 1002)];
        assert!(!new.has_running_clock_for(past));
        if restarts {
            new = restart(&new, 1020, 1021);
        }
        sync(&mut new, &mut member, 9000);
        assert!(new.has_running_clock_for(past) && !is_due(&new, past));
        assert!(due.iter().all(|stamp| is_due(&new, *stamp)));
    }
}

#[test]
fn event_of_a_cut_off_restarted_member_is_due_for_hosts_that_joined_before_it() {
    let [mut member, stopped] = pair(0);
    let [mut early, mut late] = [found(500), found(1100)];
    sync(&mut early, &mut member, 500);
    let mut cut_off = restart(&stopped, 100, 1000);
    let event = stamp(&mut cut_off, 1050);
    sync(&mut late, &mut member, 1100);
    sync(&mut cut_off, &mut member, 1200);
    sync(&mut early, &mut member, 1201);
    sync(&mut late, &mut member, 1201);
    assert!(is_due(&member, event) && is_due(&early, event) && !is_due(&late, event));
    assert_eq!(stamp(&mut cut_off, 1300), stamp(&mut member, 1300));
}

#[test]
fn clock_that_was_first_learned_from_a_restarted_member_keeps_the_right_join_time() {
    let [mut member, stopped] = pair(0);
    let mut relay = restart(&stopped, 10, 20);
    let mut sender = restart(&stopped, 10, 20);
    let event = stamp(&mut sender, 21);
    sync(&mut relay, &mut sender, 22);
    relay = restart(&relay, 23, 60);
    sync(&mut relay, &mut member, 60);
    sync(&mut sender, &mut member, 70);
    assert!(is_due(&member, event));
}

#[test]
fn members_return_after_any_number_of_restarts_of_all_others() {
    let [mut member, stopped] = pair(0);
    let mut new = found(20);
    for start in (100..2000).step_by(100) {
        member = restart(&member, start - 50, start);
        assert_eq!(member.present(at(start)), None, "a resumed clock dates nothing");
        let missed = stamp(&mut member, start + 1);
        let mut returned = restart(&stopped, 10, start + 2);
        sync(&mut returned, &mut member, start + 2);
        sync(&mut new, &mut member, start + 3);
        assert!(is_due(&returned, missed));
        assert_eq!(is_due(&new, missed), start > 100);
        new = restart(&new, start + 4, start + 99);
    }
}

#[test]
fn suspended_host_runs_the_events_that_it_has_missed() {
    let [mut member, mut suspended] = pair(0);
    let missed = stamp(&mut member, 500);
    suspended.witness(stamp(&mut member, 90_000), at(10));
    assert!(is_due(&suspended, missed));
}

#[test]
fn clock_that_a_liar_has_advanced_is_replaced_before_it_stops() {
    let [mut first, mut second] = pair(0);
    let honest = stamp(&mut first, 10);
    first.witness(Stamp { time: ClusterTime::MAX, ..honest }, at(10));
    assert_eq!(stamp(&mut first, 10), honest);
    first.witness(Stamp { time: MAX_AGE.minus(S(5)), ..honest }, at(10));
    sync(&mut first, &mut second, 11);
    sync_known(&mut first, &mut second, 20, 21);
    let past = stamp(&mut first, 30);
    assert!(past.time < ClusterTime::ZERO.plus(S(30)) && is_due(&second, past));
    let mut new = found(40);
    sync(&mut new, &mut second, 40);
    assert!(!is_due(&new, past) && is_due(&new, stamp(&mut first, 41)));
}

#[test]
fn number_of_clocks_is_limited_and_the_oldest_stays() {
    let [mut member, _] = pair(0);
    let own = stamp(&mut member, 5).cluster;
    for group in 1..600 {
        let [mut new, _] = pair(10 * group);
        let due = stamp(&mut new, 10 * group + 6);
        sync(&mut new, &mut member, 10 * group + 5);
        assert!(is_due(&member, due));
        assert_eq!(stamp(&mut new, 10 * group + 7).cluster, own);
    }
    assert_eq!(member.current.len(), MAX_CLUSTER_CLOCKS);
    assert_eq!(member.view(std::iter::empty(), at(6000)).clocks.len(), MAX_MAIN_CLOCKS);
    assert_eq!(restart(&member, 6000, 6001).current.len(), MAX_MAIN_CLOCKS);
}

#[test]
fn clocks_of_many_restarted_members_travel_with_their_events() {
    let [mut seed, mut other] = pair(0);
    let mut hosts: Vec<ClusterClocks> = (0..100).map(|host| restart(&other, 10, 20 + host)).collect();
    let stamps: Vec<Stamp> = hosts.iter_mut().map(|host| stamp(host, 200)).collect();
    hosts.iter_mut().for_each(|host| sync(host, &mut seed, 300));
    other.merge_cluster_clocks(&seed.view(stamps.iter().copied(), at(310)), S(300), at(310));
    assert!(stamps.iter().all(|stamp| is_due(&seed, *stamp) && is_due(&other, *stamp)));

    let mut new = found(400);
    new.merge_cluster_clocks(&other.view(stamps.iter().copied(), at(400)), S(0), at(400));
    assert!(stamps.iter().all(|stamp| matches!(new.date(*stamp), Dating::BeforeJoin(_))));
}

#[test]
fn only_a_new_clock_or_a_jump_changes_the_snapshot() {
    let [mut first, mut second] = pair(0);
    assert!(first.take_change() && second.take_change());
    sync(&mut first, &mut second, 50);
    assert!(!first.take_change() && !second.take_change());
    let mut returned = restart(&second, 60, 70);
    sync(&mut first, &mut returned, 70);
    assert!(!first.take_change() && returned.take_change());
}

/// An absence that is too long would remove failed members early, and a key rotation could then lock them out.
#[test]
fn absence_is_measured_once_and_only_by_the_oldest_clock() {
    // The younger clock overtakes the older one by its jump, or jumps further because it was copied too low.
    for (founded, young_jump) in [(5, 90), (900, 300)] {
        let [mut old, _] = pair(0);
        let [mut young, _] = pair(founded);
        let mut young_stamp = stamp(&mut young, 1000);
        sync(&mut young, &mut old, 1000);
        let mut returned = restart(&young, 1000, 1090);
        young_stamp.time = young_stamp.time.plus(S(young_jump));
        returned.witness(young_stamp, at(1090));
        returned.witness(stamp(&mut old, 1090), at(1090));
        assert_eq!(returned.lag, S(90), "founded at {founded}");
    }
}
