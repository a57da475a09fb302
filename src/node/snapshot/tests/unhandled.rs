//! Tests of the departures that the snapshot keeps for the event handlers.

use super::*;
use crate::model::{Incarnation, MAX_META_LEN, Member, MemberEventKind, MemberEvents, Status};
use crate::node::snapshot::unhandled::MAX_UNHANDLED;
use MemberEventKind::{Failed, Leave, Reap};

fn departure(kind: MemberEventKind, name: impl AsRef<[u8]>, incarnation: u32) -> DepartureEvent {
    let member = Member {
        name: NodeName::new(name).unwrap(),
        addr: ([10, 0, 0, 7], 7946).into(),
        meta: b"tags".into(),
        status: if kind == Failed { Status::Failed } else { Status::Left },
        versions: Versions::OURS,
        incarnation: Incarnation(incarnation),
    };
    DepartureEvent { kind, member }
}

impl Process {
    fn store(&mut self, departure: DepartureEvent) {
        self.record(Line::Unhandled(Box::new(departure)));
    }

    fn settle(&mut self, DepartureEvent { kind, member }: DepartureEvent) {
        self.buffer
            .record_progress(EventProgress::Settled(MemberEvents { kind, members: vec![member] }), self.now);
    }

    fn meet(&mut self, name: &str, host: u8) {
        self.record(Line::Alive(NodeName::new(name).unwrap(), ([10, 0, 0, host], 7946).into()));
    }
}

#[test]
fn departure_is_kept_until_it_is_handled_or_its_member_returns_to_the_address() {
    let failure = || departure(Failed, "a", 1);
    type Steps<'a> = &'a dyn Fn(&mut Process);
    let rows: [(Steps, Vec<DepartureEvent>); 9] = [
        (&|_| (), vec![failure()]),
        (&|process| process.settle(failure()), vec![]),
        (&|process| process.meet("a", 7), vec![]),
        (&|process| process.meet("a", 8), vec![failure()]),
        (&|process| process.meet("b", 7), vec![failure()]),
        (&|process| process.record(Line::Leave), vec![failure()]),
        (
            &|process| {
                process.record(Line::Leave);
                process.settle(failure());
                process.store(departure(Leave, "b", 1));
            },
            vec![departure(Leave, "b", 1)],
        ),
        (
            &|process| [Reap, Leave].into_iter().for_each(|kind| process.store(departure(kind, "a", 1))),
            vec![failure(), departure(Leave, "a", 1), departure(Reap, "a", 1)],
        ),
        // The handlers start for the first failure while the second one is still on its way to them.
        (
            &|process| {
                process.meet("a", 7);
                process.store(departure(Failed, "a", 2));
                process.settle(failure());
            },
            vec![departure(Failed, "a", 2)],
        ),
    ];
    for (row, (step, expected)) in rows.iter().enumerate() {
        for rejoin in [false, true] {
            let mut process = Process::start(b"", rejoin);
            process.store(failure());
            step(&mut process);
            process.write();
            assert_eq!(process.stored(rejoin).unhandled_departures(), *expected, "row {row}");
            process.compact();
            assert_eq!(process.stored(rejoin).unhandled_departures(), *expected, "row {row}, compacted");
        }
    }
}

#[test]
fn lines_are_short_and_stable_and_a_torn_departure_is_ignored() {
    let stored = "# unhandled: member-failed YQ== 1 10.0.0.7:7946\n# last-seen: failed AUgCAgUF dGFncw==\n";
    assert_eq!(read(stored.as_bytes(), false).state.unhandled_departures(), [departure(Failed, "a", 1)]);
    for cut in 0..stored.len() {
        let replayed = read(&stored.as_bytes()[..cut], false);
        assert!(replayed.is_snapshot && replayed.state.unhandled_departures().is_empty(), "{cut}");
    }
    for meta in [&[][..], &[0xff; MAX_META_LEN]] {
        let mut longest = departure(Failed, [b'\n'; 512], u32::MAX);
        longest.member.meta = meta.into();
        let mut process = Process::start(b"", false);
        process.store(longest.clone());
        assert!(process.write().lines().all(|line| line.len() <= MAX_LINE_BYTES));
        assert_eq!(process.stored(false).unhandled_departures(), [longest]);
    }
}

#[test]
fn number_of_departures_is_limited() {
    let mut process = Process::start(b"", false);
    (0..=MAX_UNHANDLED).for_each(|number| process.store(departure(Leave, number.to_string(), 1)));
    process.compact();
    assert_eq!(process.stored(false).unhandled_departures().len(), MAX_UNHANDLED);
}
