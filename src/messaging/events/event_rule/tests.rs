use super::*;

fn at(seconds: u64) -> Moment {
    Moment::ZERO + Duration::from_secs(seconds)
}

fn start(memory: EventMemory, seconds: u64) -> EventRule {
    EventRule::new(memory, &[], PastEvents::Skip, at(seconds), Rng::with_seed(seconds))
}

fn event(ltime: u64, stamp: Option<Stamp>) -> UserEvent {
    UserEvent { ltime: LamportTime(ltime), name: "e".into(), payload: Vec::new(), coalesce: false, stamp }
}

fn peer_clocks(cluster: Option<&ClusterView>, event_ltime: u64, sync_reason: SyncReason) -> PeerClocks<'_> {
    PeerClocks {
        cluster,
        event_ltime: LamportTime(event_ltime),
        known_for: Duration::ZERO,
        sync_reason,
        past_events: PastEvents::Skip,
    }
}

/// Returns a member of a cluster that was founded at time zero.
fn member() -> EventRule {
    let mut founder = start(EventMemory::default(), 0);
    let second = start(EventMemory::default(), 1).view(&[], at(1));
    founder.merge_cluster_clocks(peer_clocks(Some(&second), 1, SyncReason::Other), at(1));
    founder
}

/// Returns the state that is restored from the snapshot of an earlier release. The last event in that snapshot has the
/// Lamport time 9.
fn upgraded() -> EventMemory {
    let mut handled = HandledEvents::default();
    handled.raise_floor(LamportTime(10));
    EventMemory {
        cluster: ClusterRecord {
            belonging: Belonging::Undated,
            min_time: LamportTime(10),
            primary_key: None,
        },
        handled,
    }
}

#[test]
fn stamp_decides_whatever_the_lamport_time_is() {
    let mut member = member();
    let mut new = start(EventMemory::default(), 5);
    let foreign = start(EventMemory::default(), 6).clocks.stamp_event(at(30));
    new.merge_cluster_clocks(peer_clocks(Some(&member.view(&[], at(20))), 10, SyncReason::Other), at(20));
    let judge = |ltime, stamp| new.check_deliverable(&event(ltime, stamp), Arrival::Sync, at(30));
    assert_eq!(judge(99, member.clocks.stamp_event(at(19))), Err(SkipReason::BeforeJoin));
    assert_eq!(judge(1, member.clocks.stamp_event(at(21))), Ok(()));
    assert_eq!(judge(99, foreign), Err(SkipReason::OtherCluster));
    assert_eq!(judge(9, None), Err(SkipReason::BeforeJoinByLamportTime));
    assert_eq!(judge(10, None), Ok(()));
}

#[test]
fn handled_event_is_skipped_with_and_without_its_stamp() {
    let mut member = member();
    let stamp = member.clocks.stamp_event(at(10));
    let mut memory = EventMemory { cluster: member.take_record(at(20)).unwrap(), ..EventMemory::default() };
    memory.handled.raise_floor(LamportTime(3));
    memory.handled.insert(event(7, stamp).key());
    let restarted = start(memory, 30);
    for stamp in [stamp, None] {
        let verdicts = [2, 6, 7, 8]
            .map(|ltime| restarted.check_deliverable(&event(ltime, stamp), Arrival::Sync, at(30)));
        assert_eq!(verdicts, [Err(SkipReason::PossiblyHandled), Ok(()), Err(SkipReason::Handled), Ok(())]);
    }
}

#[test]
fn replay_runs_past_events_only_for_a_new_cluster() {
    let mut member = member();
    let past = event(1, member.clocks.stamp_event(at(10)));
    let view = member.view(&[], at(20));
    let skipping = peer_clocks(Some(&view), 10, SyncReason::Other);
    let replaying = PeerClocks { past_events: PastEvents::Replay, ..skipping };
    let mut new = start(EventMemory::default(), 15);
    new.merge_cluster_clocks(replaying, at(20));
    assert_eq!(
        [
            new.check_deliverable(&past, Arrival::Sync, at(20)),
            new.check_deliverable(&event(1, None), Arrival::Sync, at(20))
        ],
        [Ok(()), Ok(())]
    );
    let mut stranger = start(EventMemory::default(), 2);
    stranger.merge_cluster_clocks(
        peer_clocks(Some(&start(EventMemory::default(), 3).view(&[], at(3))), 1, SyncReason::Other),
        at(3),
    );
    let foreign = event(1, stranger.clocks.stamp_event(at(10)));
    new.merge_cluster_clocks(peer_clocks(Some(&stranger.view(&[], at(30))), 10, SyncReason::Other), at(30));
    assert_eq!(new.check_deliverable(&foreign, Arrival::Sync, at(30)), Err(SkipReason::BeforeJoin));

    let mut joined = start(EventMemory::default(), 15);
    joined.merge_cluster_clocks(skipping, at(20));
    joined.merge_cluster_clocks(replaying, at(21));
    assert_eq!(joined.check_deliverable(&past, Arrival::Sync, at(21)), Err(SkipReason::BeforeJoin));
}

#[test]
fn without_clocks_only_the_first_sync_and_a_join_of_a_stranger_exclude_events() {
    for (memory, sync_reason, first_due) in [
        (EventMemory::default(), SyncReason::Other, 20),
        (upgraded(), SyncReason::Other, 10),
        (upgraded(), SyncReason::JoinOfStranger, 20),
    ] {
        let mut rule = start(memory, 0);
        rule.merge_cluster_clocks(peer_clocks(None, 20, sync_reason), at(1));
        rule.merge_cluster_clocks(peer_clocks(None, 30, SyncReason::Other), at(2));
        assert_eq!(
            (0..40).find(|ltime| rule.check_deliverable(&event(*ltime, None), Arrival::Sync, at(3)).is_ok()),
            Some(first_due)
        );
        assert_eq!(rule.clocks.stamp_event(at(3)), None);
        let record = ClusterRecord {
            belonging: Belonging::Undated,
            min_time: LamportTime(first_due),
            primary_key: None,
        };
        assert_eq!(rule.take_record(at(3)), Some(record));
        assert_eq!(rule.take_record(at(3)), None);
    }
}

#[test]
fn upgraded_member_runs_the_stamped_events_that_it_has_missed_during_its_upgrade() {
    let mut member = member();
    let stamp = member.clocks.stamp_event(at(10));
    let mut rule = start(upgraded(), 20);
    rule.merge_cluster_clocks(peer_clocks(Some(&member.view(&[], at(20))), 15, SyncReason::Other), at(20));
    assert_eq!(
        rule.check_deliverable(&event(9, stamp), Arrival::Sync, at(20)),
        Err(SkipReason::PossiblyHandled)
    );
    assert_eq!(rule.check_deliverable(&event(10, stamp), Arrival::Sync, at(20)), Ok(()));
    assert_eq!(
        rule.check_deliverable(&event(10, stamp), Arrival::Sync, at(20) + SETTLING_TIME),
        Err(SkipReason::BeforeJoin)
    );
    assert_eq!(rule.clocks.stamp_event(at(21)), member.clocks.stamp_event(at(21)));
}

/// Returns the snapshot state of a member that stops at the time `seconds`.
fn memory_of(rule: &mut EventRule, seconds: u64) -> EventMemory {
    EventMemory { cluster: rule.take_record(at(seconds)).unwrap(), ..EventMemory::default() }
}

fn sync(from: &mut EventRule, to: &mut EventRule, seconds: u64) {
    to.merge_cluster_clocks(
        peer_clocks(Some(&from.view(&[], at(seconds))), 1, SyncReason::Other),
        at(seconds),
    );
    from.merge_cluster_clocks(
        peer_clocks(Some(&to.view(&[], at(seconds))), 1, SyncReason::Other),
        at(seconds),
    );
}

/// Returns the snapshot state of a member whose primary key has this fingerprint.
fn memory_with_key(fingerprint: u32) -> EventMemory {
    let mut member = member();
    member.set_primary_key(Some(fingerprint));
    memory_of(&mut member, 10)
}

#[test]
fn only_a_replaced_key_counts_as_a_move() {
    let attachment = |memory, keys: &[u32]| {
        EventRule::new(memory, keys, PastEvents::Skip, at(20), Rng::with_seed(20)).clocks.cluster_attachment()
    };
    for keys in [&[6, 7][..], &[7, 6], &[]] {
        assert_eq!(attachment(memory_with_key(6), keys), ClusterAttachment::Resumed, "{keys:?}");
    }
    assert_eq!(attachment(memory_of(&mut member(), 10), &[7]), ClusterAttachment::Resumed);
    assert_eq!(attachment(memory_with_key(6), &[7]), ClusterAttachment::Alone);
}

#[test]
fn hosts_with_other_keys_bring_no_clock_into_a_new_cluster() {
    let memory = memory_with_key(6);
    let start_moved = |seconds| {
        EventRule::new(memory.clone(), &[7], PastEvents::Skip, at(seconds), Rng::with_seed(seconds))
    };
    let mut seed = start(EventMemory::default(), 20);
    let mut first = start_moved(21);
    assert_eq!(first.take_record(at(21)), Some(memory.cluster.clone()), "the keys may be a mistake");
    sync(&mut first, &mut seed, 21);
    assert_eq!(first.take_record(at(21)).unwrap().primary_key, Some(7));
    let past = event(5, seed.clocks.stamp_event(at(30)));
    let mut second = start_moved(40);
    sync(&mut second, &mut first, 40);
    assert_eq!(second.check_deliverable(&past, Arrival::Sync, at(40)), Err(SkipReason::BeforeJoin));
}

#[test]
fn host_with_other_keys_runs_what_it_has_missed_if_its_cluster_has_them_too() {
    let memory = memory_with_key(6);
    let mut restarted = start(memory.clone(), 20);
    let missed = event(5, restarted.clocks.stamp_event(at(21)));
    let mut returned = EventRule::new(memory, &[7], PastEvents::Skip, at(30), Rng::with_seed(30));
    sync(&mut returned, &mut restarted, 30);
    assert_eq!(returned.check_deliverable(&missed, Arrival::Sync, at(30)), Ok(()));
}

#[test]
fn event_from_after_the_start_runs_although_its_lamport_time_is_below_the_floor() {
    let mut member = member();
    let mut memory = memory_of(&mut member, 10);
    memory.handled.raise_floor(LamportTime(2000));
    let mut restarted = start(memory, 20);
    sync(&mut restarted, &mut member, 20);
    let verdicts = [9, 30].map(|sent| {
        restarted.check_deliverable(&event(5, member.clocks.stamp_event(at(sent))), Arrival::Sync, at(40))
    });
    assert_eq!(verdicts, [Err(SkipReason::PossiblyHandled), Ok(())]);
}

#[test]
fn member_that_returns_through_a_new_seed_replays_nothing() {
    let mut member = member();
    let past = event(1, member.clocks.stamp_event(at(5)));
    let mut joined = start(EventMemory::default(), 9);
    sync(&mut joined, &mut member, 10);
    let mut restarted =
        EventRule::new(memory_of(&mut joined, 11), &[], PastEvents::Replay, at(20), Rng::with_seed(20));
    restarted.merge_cluster_clocks(
        peer_clocks(Some(&member.view(&[], at(20))), 5, SyncReason::JoinOfStranger),
        at(20),
    );
    assert_eq!(restarted.check_deliverable(&past, Arrival::Sync, at(20)), Err(SkipReason::BeforeJoin));
}

#[test]
fn lamport_time_decides_about_a_datagram_from_just_before_the_join() {
    let mut member = member();
    let mut new = start(EventMemory::default(), 5);
    new.merge_cluster_clocks(peer_clocks(Some(&member.view(&[], at(20))), 10, SyncReason::Other), at(20));
    let mut judge = |ltime, sent, arrival| {
        new.check_deliverable(&event(ltime, member.clocks.stamp_event(at(sent))), arrival, at(21))
    };
    assert_eq!(judge(10, 16, Arrival::Datagram), Ok(()));
    assert_eq!(judge(9, 16, Arrival::Datagram), Err(SkipReason::BeforeJoinByLamportTime));
    assert_eq!(judge(10, 15, Arrival::Datagram), Err(SkipReason::BeforeJoin));
    assert_eq!(judge(10, 16, Arrival::Sync), Err(SkipReason::BeforeJoin));
}
