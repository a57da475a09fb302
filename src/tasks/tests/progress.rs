//! Tests of the reports about user events, and of the queues that are restored from them.

use super::*;
use crate::membership::tests::name;
use crate::model::{EventProgress, HandlerIdentity, HandlerKey, WaitingEvent};
use crate::tasks::event_script::identify;

fn handler(command: &str) -> EventScript {
    EventScript { filters: vec![EventFilter::User(None)], script: command.into() }
}

fn key(command: &str) -> HandlerKey {
    identify(&handler(command), 0).key
}

fn with_handlers(commands: &[&str]) -> Bench {
    let mut bench =
        Bench::new(|config| config.handlers = commands.iter().map(|command| handler(command)).collect());
    bench.scripts.take_progress(bench.now);
    bench
}

/// Restores events from a snapshot that does not list the handlers.
fn restore(bench: &mut Bench, events: Vec<WaitingEvent>) {
    bench.scripts.restore_events(name("me"), StoredEvents { events, handlers: Vec::new() }, bench.now);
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
    let configured = EventProgress::Configured(vec![identify(&handler("first"), 0)]);
    assert_eq!(tick(&mut bench).reports, [configured, EventProgress::Dequeued(waiting("b", &[]))]);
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
    assert!(bench.scripts.has_stored_events());
    bench.scripts.postpone_stored_events();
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
    assert!(bench.scripts.has_stored_events());
    bench.scripts.postpone_stored_events();
    assert_eq!(bench.tick(), "interrupt");
    finish_handler(&mut bench, 1);
    assert_eq!(tick(&mut bench), Tick::default());
}

#[test]
fn restored_events_run_first_and_only_for_their_handlers() {
    let mut bench = with_handlers(&["new", "old"]);
    restore(&mut bench, vec![waiting("a", &[key("old")]), waiting("b", &[key("gone"), key("old")])]);
    deliver(&mut bench, "c");
    let first = tick(&mut bench);
    assert_eq!(first.starts, ["new c", "old a"]);
    assert_eq!(first.reports[2], EventProgress::Dequeued(waiting("b", &[key("old")])));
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
    restore(&mut restarted, vec![stored]);
    deliver(&mut restarted, "c");
    assert_eq!(tick(&mut restarted).starts, ["twin c", "twin b"]);
}

#[test]
fn hashes_of_a_handler_are_stable_and_its_key_covers_the_filter() {
    let stored = HandlerIdentity {
        key: HandlerKey(0xeede_8830_3093_dbc5),
        filters: 0x9bb6_0a77_2f35_c42e,
        command: 0x7fed_202c_f3c2_c7a8,
    };
    assert_eq!(
        identify(&handler("deploy.sh"), 0),
        stored,
        "snapshots of earlier processes contain these hashes"
    );
    let named = EventScript { filters: vec![EventFilter::User(Some("x".into()))], ..handler("deploy.sh") };
    assert_ne!(identify(&named, 0).key, key("deploy.sh"));
}

/// In each row, the event `x` waits for all its handlers except `done` while the configuration changes.
#[test]
fn edited_handler_inherits_waiting_events_at_a_reload_and_at_a_restart() {
    for (before, after, expected) in [
        ("user:x=old", "user:x=new", "new x"),
        ("user:x=old", "user:y,user:x=old", "old x"),
        ("user:x=old", "user:y=old", ""),
        ("user:x=old", "*=new", ""),
        ("user:x=a; user:x=b", "user:x=c; user:x=d", "c x, d x"),
        ("user:x=a; user:y=b", "user:y=a; user:x=b", "b x"),
        // An unchanged handler that has run for the event does not run again.
        ("user:x=done; user:x=old", "user:x=new; user:x=done", "new x"),
        ("user:x=done; user:x=old", "user:x=done", ""),
    ] {
        let [old, new] = [before, after].map(super::turns::parse_handlers);
        let is_waiting =
            |it: &&EventScript| it.script != "done" && it.filters == [EventFilter::User(Some("x".into()))];
        let keys: Vec<HandlerKey> =
            old.iter().filter(is_waiting).map(|script| identify(script, 0).key).collect();
        let handlers = old.iter().map(|script| identify(script, 0)).collect();
        let stored = StoredEvents { events: vec![waiting("x", &keys)], handlers };
        for (is_restart, first_config) in [(true, &new), (false, &old)] {
            let mut bench = Bench::new(|config| config.handlers.clone_from(first_config));
            bench.scripts.restore_events(name("me"), stored.clone(), bench.now);
            bench.reload(|config| config.handlers.clone_from(&new));
            let mut starts = Vec::new();
            for _ in &new {
                starts.extend(tick(&mut bench).starts);
                (1..=4).for_each(|number| finish_handler(&mut bench, number));
            }
            assert_eq!(starts.join(", "), expected, "{before} to {after}, restart: {is_restart}");
        }
    }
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
