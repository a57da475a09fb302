//! Tests of the log lines about dropped events.

use super::*;
use crate::model::{Incarnation, Member, MemberEventKind, MemberEvents, Status, Versions};

impl Bench {
    fn take_drop_lines(&mut self) -> Vec<String> {
        self.scripts.handlers.drop_log.take_due_lines(self.now)
    }
}

#[test]
fn each_reason_has_a_line_with_the_names() {
    let mut bench = Bench::new(add_handler);
    bench.send("huge", 0);
    bench.tick();
    bench.fail_start(StartErrorKind::Permanent);
    bench.send("nul\0", 0);
    for name in ["a", "b", "a", "kept"] {
        bench.send(name, MAX_QUEUED_BYTES);
    }
    bench.reload(|config| config.handlers.clear());
    bench.send("overtaken", 0);
    let mut refused = EventSummary::default();
    refused.add(&user_event("burst", 0));
    bench.scripts.record_refused_events(refused);
    assert_eq!(
        bench.take_drop_lines(),
        [
            "Dropped 1 user event because script 'true' could not start: huge",
            "Dropped 1 user event with a NUL in the name: nul\0",
            "Dropped 3 user events because the queue of script 'true' was full: a, b",
            "Dropped 1 user event that waited for a handler that was changed or removed: overtaken",
            "Dropped 1 user event because too many events arrived at once: burst",
        ]
    );
}

#[test]
fn dropped_member_event_has_its_own_line_with_the_members() {
    let mut bench = Bench::new(add_handler);
    let member = |name| Member {
        name: crate::membership::tests::name(name),
        addr: ([10, 0, 0, 9], 7946).into(),
        meta: crate::membership::tests::no_tags().into(),
        status: Status::Failed,
        versions: Versions::OURS,
        incarnation: Incarnation(1),
    };
    let failed =
        MemberEvents { kind: MemberEventKind::Failed, members: vec![member("web-3"), member("web-4")] };
    bench.send("a", 0);
    bench.scripts.handle_input(ScriptInput::Event(Arc::new(Event::Members(failed))), bench.now);
    let mut huge = member("kept");
    huge.meta = vec![0; MAX_QUEUED_BYTES].into();
    let join = MemberEvents { kind: MemberEventKind::Join, members: vec![huge] };
    bench.scripts.handle_input(ScriptInput::Event(Arc::new(Event::Members(join))), bench.now);
    assert_eq!(
        bench.take_drop_lines(),
        [
            "Dropped 1 member-failed event because the queue of script 'true' was full: web-3, web-4",
            "Dropped 1 user event because the queue of script 'true' was full: a",
        ]
    );
}

#[test]
fn later_drops_are_collected_for_one_line_without_another_input() {
    let mut bench = Bench::new(add_handler);
    bench.send("running", 0);
    bench.tick();
    for number in 0..=20 {
        bench.send(&number.to_string(), MAX_QUEUED_BYTES);
        bench.tick();
    }
    bench.now = bench.scripts.next_deadline();
    assert_eq!(bench.now, Moment::ZERO + S(10));
    assert_eq!(
        bench.take_drop_lines(),
        [
            "Dropped 19 user events because the queue of script 'true' was full: 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, …"
        ]
    );
    assert_eq!(bench.scripts.next_deadline(), Moment::ZERO + S(60), "the handler becomes overdue");
}

#[test]
fn collected_drops_do_not_wait_at_a_stop() {
    let mut bench = Bench::new(add_handler);
    for name in ["a\0", "b\0"] {
        bench.send(name, 0);
        bench.tick();
    }
    assert_eq!(bench.scripts.next_deadline(), Moment::ZERO + S(10));
    bench.scripts.drop_queued_events();
    assert_eq!(bench.scripts.next_deadline(), Moment::NEVER);
}
