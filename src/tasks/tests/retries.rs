//! Tests of event handlers whose processes cannot be created.

use super::*;
use crate::model::{NodeName, QueryEvent, QueryKey};
use StartErrorKind::{Permanent, Temporary};

impl Bench {
    /// Returns a test bench whose handler has failed to start for the event `a`, and is waiting for a retry.
    fn awaiting_retry() -> Bench {
        let mut bench = Bench::new(add_handler);
        bench.send("a", 0);
        assert_eq!(bench.tick(), "a");
        bench.fail_start(Temporary);
        bench
    }

    fn ask(&mut self, timeout: Duration) {
        let query = QueryEvent {
            key: QueryKey { ltime: LamportTime(1), id: 1 },
            sender: NodeName::new("a").unwrap(),
            name: "load".into(),
            payload: Vec::new(),
            deadline: self.now + timeout,
        };
        self.scripts.handle_input(ScriptInput::Event(Arc::new(Event::Query(query))), self.now);
    }

    /// Advances the time to the next deadline, and returns whether the only action is to decline a query.
    fn declines_query_next(&mut self) -> bool {
        self.now = self.now.max(self.scripts.next_deadline());
        matches!(self.scripts.tick(&[], self.now, &mut Rng::with_seed(1))[..], [Action::Respond(_, None)])
    }
}

#[test]
fn event_stays_at_the_front_and_is_tried_every_second() {
    let mut bench = Bench::awaiting_retry();
    bench.send("b", 0);
    for seconds in 1..=3 {
        assert_eq!(bench.tick(), "");
        assert_eq!(bench.wait(), "a");
        assert_eq!(bench.now, Moment::ZERO + S(seconds));
        bench.fail_start(Temporary);
    }
    assert_eq!(bench.wait(), "a");
    assert_eq!(bench.finish(Passing), "b");
    assert_eq!(bench.finish(Passing), "");
    assert_eq!(bench.scripts.take_dropped_count(), 0);
    assert_eq!(bench.scripts.next_deadline(), Moment::NEVER);
}

#[test]
fn permanent_error_does_not_delay_the_next_event() {
    let mut bench = Bench::awaiting_retry();
    bench.send("b", 0);
    assert_eq!(bench.tick(), "");
    assert_eq!(bench.wait(), "a");
    bench.fail_start(Permanent);
    assert_eq!(bench.tick(), "b");
}

#[test]
fn query_is_not_tried_again() {
    let mut bench = Bench::new(add_handler);
    bench.ask(S(60));
    assert_eq!(bench.tick(), "true");
    bench.fail_start(Temporary);
    assert!(bench.declines_query_next());
    assert_eq!(bench.scripts.next_deadline(), Moment::NEVER);
}

#[test]
fn query_behind_a_waiting_event_runs_after_its_deadline() {
    let mut bench = Bench::awaiting_retry();
    bench.ask(MS(600));
    assert_eq!(bench.wait(), "", "only the margin for responses has begun");
    assert_eq!(bench.wait(), "a");
    assert_eq!(bench.finish(Passing), "true");
}

#[test]
fn waiting_event_is_postponed_at_a_stop() {
    let mut bench = Bench::awaiting_retry();
    assert!(bench.scripts.has_stored_events());
    bench.scripts.postpone_stored_events();
    bench.scripts.drop_queued_events();
    assert_eq!(bench.scripts.take_progress(bench.now), []);
    assert_eq!(bench.scripts.take_dropped_count(), 0);
    assert_eq!(bench.wait(), "");
}

#[test]
fn waiting_event_is_dropped_with_its_handler() {
    let mut bench = Bench::awaiting_retry();
    bench.reload(|config| config.handlers.clear());
    assert_eq!(bench.scripts.take_dropped_count(), 1);
    assert_eq!(bench.tick(), "");
    assert_eq!(bench.scripts.next_deadline(), Moment::NEVER);
}
