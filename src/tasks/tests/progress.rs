//! Tests of the reports about user events, and of the queues that are restored from them.

use super::*;
use crate::model::{EventProgress, HandlerKey};
use crate::tasks::event_script::handler_key;

fn handler(command: &str) -> EventScript {
    EventScript { filters: vec![EventFilter::User(None)], script: command.into() }
}

fn key(command: &str) -> HandlerKey {
    handler_key(&handler(command), 0)
}

fn with_handlers(commands: &[&str]) -> Bench {
    Bench::new(|config| config.handlers = commands.iter().map(|command| handler(command)).collect())
}

fn waiting(name: &str, handlers: &[HandlerKey]) -> WaitingEvent {
    let event = UserEvent {
        ltime: LamportTime(1),
        name: name.into(),
        payload: Vec::new(),
        coalesce: false,
        stamp: None,
    };
    WaitingEvent { event, handlers: handlers.to_vec(), protection: Default::default() }
}

fn deliver(bench: &mut Bench, name: &str) {
    bench
        .scripts
        .handle_input(ScriptInput::Event(Arc::new(Event::User(waiting(name, &[]).event))), bench.now);
}

/// Handlers that were started, and progress reports that were produced, in one tick.
#[derive(Debug, Default, PartialEq)]
struct Tick {
    /// Command and event name of each started handler.
    starts: Vec<String>,
    reports: Vec<EventProgress>,
}

/// Starts the handlers that are due, and returns the reports that follow within the delay for new events.
fn tick(bench: &mut Bench) -> Tick {
    let mut tick = Tick::default();
    for action in bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1)) {
        if let Action::Start(launch) = action {
            let Some(Event::User(event)) = launch.event.as_deref() else { panic!("no user event") };
            bench.scripts.confirm_launch(&launch.id, Duration::ZERO);
            tick.starts.push(format!("{} {}", launch.command, event.name));
        }
    }
    bench.now += MS(100);
    tick.reports = bench.scripts.take_progress(bench.now);
    tick
}

fn finish_handler(bench: &mut Bench, number: usize) {
    bench.scripts.finish_execution(&ScriptId::Handler(number), ExecutionEnd::default(), bench.now);
}

#[test]
fn reports_list_the_handlers_that_have_not_started() {
    let mut bench = with_handlers(&["first", "second"]);
    deliver(&mut bench, "a");
    deliver(&mut bench, "b");
    let both = [key("first"), key("second")];
    assert_eq!(
        tick(&mut bench).reports,
        [EventProgress::Queued(waiting("a", &[key("second")])), EventProgress::Queued(waiting("b", &both))]
    );
    assert_eq!(tick(&mut bench), Tick::default());
    finish_handler(&mut bench, 1);
    assert_eq!(
        tick(&mut bench).reports,
        [EventProgress::Dequeued(waiting("a", &[])), EventProgress::Dequeued(waiting("b", &[key("second")]))]
    );
    bench.reload(|config| drop(config.handlers.remove(1)));
    assert_eq!(bench.scripts.next_deadline(), Moment::ZERO);
    assert_eq!(tick(&mut bench).reports, [EventProgress::Dequeued(waiting("b", &[]))]);
}

#[test]
fn event_that_is_dropped_from_a_full_queue_is_reported() {
    let mut bench = with_handlers(&["slow"]);
    deliver(&mut bench, "running");
    tick(&mut bench);
    (0..MAX_QUEUED_EVENTS).for_each(|number| deliver(&mut bench, &number.to_string()));
    tick(&mut bench);
    deliver(&mut bench, "last");
    assert_eq!(
        tick(&mut bench).reports,
        [EventProgress::Dequeued(waiting("0", &[])), EventProgress::Queued(waiting("last", &[key("slow")]))]
    );
}

#[test]
fn postponed_events_are_reported_as_waiting_and_do_not_start() {
    let mut bench = with_handlers(&["idle"]);
    deliver(&mut bench, "a");
    assert!(bench.scripts.has_queued_user_events());
    bench.scripts.postpone_user_events();
    bench.scripts.drop_queued_events();
    let reports = vec![EventProgress::Queued(waiting("a", &[key("idle")]))];
    assert_eq!(tick(&mut bench), Tick { starts: Vec::new(), reports });
    assert_eq!(bench.scripts.take_dropped_count(), 0);
}

#[test]
fn event_waits_in_the_reports_until_its_handler_has_really_started() {
    let mut bench = with_handlers(&["starts", "fails"]);
    let fail_attempt = |bench: &mut Bench| {
        bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1));
        bench.running.push(ScriptId::Handler(2));
        bench.fail_start(StartErrorKind::Temporary);
        bench.now += S(1);
        bench.scripts.take_progress(bench.now)
    };
    deliver(&mut bench, "a");
    assert_eq!(tick(&mut bench).reports, [EventProgress::Queued(waiting("a", &[key("fails")]))]);
    finish_handler(&mut bench, 1);
    assert_eq!(fail_attempt(&mut bench), []);
    assert_eq!(fail_attempt(&mut bench), []);
    let reports = vec![EventProgress::Dequeued(waiting("a", &[]))];
    assert_eq!(tick(&mut bench), Tick { starts: vec!["fails a".into()], reports });
}

#[test]
fn event_is_stored_only_if_its_launch_is_slow_and_stays_stored_if_the_agent_stops() {
    let mut bench = with_handlers(&["slow"]);
    deliver(&mut bench, "a");
    bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1));
    assert_eq!(bench.scripts.take_progress(bench.now), []);
    bench.now = bench.scripts.next_deadline();
    assert_eq!(bench.now, Moment::ZERO + MS(100));
    assert_eq!(tick(&mut bench).reports, [EventProgress::Queued(waiting("a", &[key("slow")]))]);
    assert!(bench.scripts.has_queued_user_events());
    bench.scripts.postpone_user_events();
    assert_eq!(bench.tick(), "interrupt");
    finish_handler(&mut bench, 1);
    assert_eq!(tick(&mut bench), Tick::default());
}

#[test]
fn restored_events_run_first_and_only_for_their_handlers() {
    let mut bench = with_handlers(&["new", "old"]);
    bench.scripts.restore_user_events(
        vec![waiting("a", &[key("old")]), waiting("b", &[key("gone"), key("old")])],
        bench.now,
    );
    deliver(&mut bench, "c");
    let first = tick(&mut bench);
    assert_eq!(first.starts, ["new c", "old a"]);
    assert_eq!(first.reports[1], EventProgress::Dequeued(waiting("b", &[key("old")])));
    assert_eq!(bench.scripts.take_dropped_count(), 1);
    finish_handler(&mut bench, 1);
    for start in ["old b", "old c"] {
        finish_handler(&mut bench, 2);
        assert_eq!(tick(&mut bench).starts, [start]);
    }
}

#[test]
fn equal_handlers_keep_separate_queues_across_a_restart() {
    let mut bench = with_handlers(&["twin", "twin"]);
    deliver(&mut bench, "a");
    deliver(&mut bench, "b");
    tick(&mut bench);
    finish_handler(&mut bench, 1);
    let Some(EventProgress::Dequeued(stored)) = tick(&mut bench).reports.pop() else { panic!("no report") };
    let mut restarted = with_handlers(&["twin", "twin"]);
    restarted.scripts.restore_user_events(vec![stored], restarted.now);
    deliver(&mut restarted, "c");
    assert_eq!(tick(&mut restarted).starts, ["twin c", "twin b"]);
}

#[test]
fn key_of_a_handler_is_stable_and_covers_the_filter() {
    assert_eq!(
        key("deploy.sh"),
        HandlerKey(0xeede_8830_3093_dbc5),
        "snapshots of earlier processes contain this key"
    );
    let named = EventScript { filters: vec![EventFilter::User(Some("x".into()))], ..handler("deploy.sh") };
    assert_ne!(handler_key(&named, 0), key("deploy.sh"));
}

#[test]
fn event_of_two_quick_handlers_is_never_stored() {
    let mut bench = with_handlers(&["first", "second"]);
    deliver(&mut bench, "a");
    bench.scripts.tick(&[], bench.now, &mut Rng::with_seed(1));
    bench.scripts.confirm_launch(&ScriptId::Handler(1), Duration::ZERO);
    assert_eq!(bench.scripts.take_progress(bench.now + MS(99)), []);
    finish_handler(&mut bench, 1);
    assert_eq!(tick(&mut bench).reports, [EventProgress::Queued(waiting("a", &[]))]);
}
