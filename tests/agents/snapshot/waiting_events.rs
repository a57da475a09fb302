//! User events that are being coalesced or wait for a handler when the agent stops.

use super::{Files, check_rejoined};
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::{client, counter};
use crate::harness::{
    Agent, AgentSpec, Network, Signal, check_exact_members, serf, soon, wait_until, within,
};
use std::fs;

/// Two agents. `n1` sends the events, and `n2` has the snapshot and the handlers.
struct Pair {
    n1: Agent,
    n2: Agent,
    /// Configuration of `n2`, without a seed.
    spec: AgentSpec,
}

impl Pair {
    fn start(net: &Network, spec: AgentSpec) -> Pair {
        let n1 = net.agent("n1", 1).start();
        let n2 = spec.clone().join(net.gossip(1)).start();
        wait_until(soon(), "both agents agree", || {
            check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
        });
        Pair { n1, n2, spec }
    }

    fn send(&self, name: &str, payload: &str) {
        client(&self.n1).event(name, payload.as_bytes(), false).expect("the agent accepts the event");
    }

    /// Starts `n2` again after its exit, and waits until it has synced with `n1`.
    fn start_again(&mut self) {
        self.n2 = self.spec.start();
        wait_until(soon(), "the agent rejoins", || check_rejoined(&self.n2));
    }
}

impl Files {
    /// Returns the flag for a handler that records each payload, and then waits for [`Files::release_busy_handler`].
    fn busy_handler(&self) -> String {
        let dir = self.0.path().display();
        format!(
            "-event-handler=user=cat >> {dir}/busy; while [ -d {dir} ] && [ ! -e {dir}/go ]; do sleep 0.05; done"
        )
    }

    fn release_busy_handler(&self) {
        fs::write(self.0.path().join("go"), "").unwrap();
    }

    fn check_busy_handler_got(&self, payloads: &[&str]) -> Result<(), String> {
        let text = fs::read_to_string(self.0.path().join("busy")).unwrap_or_default();
        if text.lines().eq(payloads.iter().copied()) { Ok(()) } else { Err(text) }
    }

    fn check_num_lines(&self, prefix: &str, count: usize) -> Result<(), String> {
        let text = fs::read_to_string(self.snapshot()).map_err(|e| e.to_string())?;
        if text.lines().filter(|line| line.starts_with(prefix)).count() == count { Ok(()) } else { Err(text) }
    }
}

#[test]
fn event_that_is_being_coalesced_at_a_restart_runs_once() {
    let net = Network::claim();
    let files = Files::new();
    let mut pair = Pair::start(&net, files.configure(net.agent("n2", 2)).flag("-rejoin"));
    client(&pair.n1).event("note", b"once", true).expect("the agent accepts the event");
    wait_until(soon(), "the event has arrived", || {
        let time = pair.n2.info("serf", "event_time")?;
        if time == "2" { Ok(()) } else { Err(time) }
    });
    pair.n2.signal(Signal::Interrupt);
    pair.n2.wait_exit(soon());
    pair.start_again();
    pair.send("note", "later");
    wait_until(soon(), "the next event runs", || files.check_last_event("later"));
    assert_eq!(files.delivered_events(), ["1 note once", "2 note later"]);
    assert_eq!(pair.n2.log_count("Received event: user-event"), 1, "{}", pair.n2.log());
}

/// Stops an agent whose quick handler has run three events while its busy handler still runs the first, and checks that
/// each handler gets each event once. Returns the log of the stopped agent.
fn restart_with_busy_handler(stop: impl FnOnce(&mut Agent, &Files)) -> String {
    let net = Network::claim();
    let files = Files::new();
    let spec = files.configure(net.agent("n2", 2)).flag("-rejoin").flag(files.busy_handler());
    let mut pair = Pair::start(&net, spec);
    for payload in ["a", "b", "c"] {
        pair.send("note", payload);
        wait_until(soon(), "the quick handler runs", || files.check_last_event(payload));
    }
    stop(&mut pair.n2, &files);
    let log = pair.n2.log();
    assert_eq!(files.check_busy_handler_got(&["a"]), Ok(()));

    files.release_busy_handler();
    pair.start_again();
    pair.send("note", "d");
    wait_until(soon(), "the busy handler catches up", || files.check_busy_handler_got(&["a", "b", "c", "d"]));
    wait_until(soon(), "the quick handler runs", || files.check_last_event("d"));
    assert_eq!(files.delivered_events(), ["1 note a", "2 note b", "3 note c", "4 note d"]);
    pair.n2.wait_logged(1, "Restored 2 user events that waited for a handler before the restart: note");
    assert_eq!(counter(&pair.n2, "snapshot_lines_skipped"), 0);
    log
}

fn restart_by_signal(signal: Signal) {
    let log = restart_with_busy_handler(|agent, _| {
        agent.signal(signal);
        agent.wait_exit(within(30));
    });
    assert!(log.contains("Keeping 2 user events in the snapshot until the next start: note"), "{log}");
}

#[test]
fn waiting_events_run_once_after_a_graceful_leave() {
    restart_by_signal(Signal::Interrupt);
}

#[test]
fn waiting_events_run_once_after_sigterm() {
    restart_by_signal(Signal::Terminate);
}

#[test]
fn waiting_events_run_once_after_a_kill() {
    restart_with_busy_handler(|agent, files| {
        wait_until(soon(), "the snapshot has all events", || files.check_line("event-clock: 3"));
        // The quick handler may have been busy when an event was first recorded.
        wait_until(soon(), "the events wait only for the busy handler", || {
            let mut reader = serf::node::snapshot::SnapshotReader::new(true);
            reader.push(&fs::read(files.snapshot()).unwrap());
            let events = reader.finish().state.stored_events().events;
            let is_recorded = events.iter().all(|waiting| waiting.handlers.len() == 1);
            if is_recorded { Ok(()) } else { Err(format!("{events:?}")) }
        });
        agent.kill();
    });
}

#[test]
fn handler_that_is_edited_before_a_restart_inherits_the_waiting_events() {
    let net = Network::claim();
    let files = Files::new();
    let plain = net.agent("n1", 1).flag(format!("-snapshot={}", files.snapshot().display())).flag("-rejoin");
    let mut agent = plain.clone().flag(files.busy_handler()).start();
    for payload in ["a", "b", "c"] {
        client(&agent).event("note", payload.as_bytes(), false).expect("the agent accepts the event");
    }
    wait_until(soon(), "the handler runs", || files.check_busy_handler_got(&["a"]));
    agent.stop(Signal::Terminate);

    let edited = format!("-event-handler=user=sed s/^/new-/ >> {}/busy", files.0.path().display());
    let _agent = plain.flag(edited).start();
    wait_until(soon(), "the new command runs", || files.check_busy_handler_got(&["a", "new-b", "new-c"]));
}

/// The next event waits behind the handler, and the handler waits for the reply to `serf leave`.
#[test]
fn handler_that_stops_its_agent_gets_the_reply_and_does_not_run_again() {
    let net = Network::claim();
    let files = Files::new();
    let dir = files.0.path().display();
    let spec = net.agent("n2", 2).settings(&files.0, r#"{ "handler_timeout": "1m" }"#);
    let script = format!(
        "cat >> {dir}/busy; [ $SERF_USER_EVENT = stop ] || exit 0; {} leave -rpc-addr={} > {dir}/reply",
        serf().display(),
        net.rpc(2),
    );
    let spec = files.configure(spec).flag("-rejoin").flag(format!("-event-handler=user={script}"));
    let mut pair = Pair::start(&net, spec);
    let mut sender = client(&pair.n2);
    sender.event("stop", b"a", false).expect("the agent accepts the event");
    sender.event("note", b"b", false).expect("the agent accepts the event");
    pair.n2.wait_exit(within(30));
    assert_eq!(fs::read_to_string(files.0.path().join("reply")).unwrap(), "Graceful leave complete\n");
    assert_eq!(files.check_busy_handler_got(&["a"]), Ok(()));

    pair.start_again();
    pair.send("note", "c");
    wait_until(soon(), "the other events run", || files.check_busy_handler_got(&["a", "b", "c"]));
}

#[test]
fn snapshot_is_free_after_serf_leave_while_a_handler_still_runs() {
    let net = Network::claim();
    let files = Files::new();
    let spec = files.configure(net.agent("n2", 2)).flag(files.busy_handler());
    let mut first = spec.start();
    client(&first).event("note", b"a", false).expect("the agent accepts the event");
    wait_until(soon(), "the handler runs", || files.check_busy_handler_got(&["a"]));
    first.ctl(&["leave"]).expect_success();
    assert!(first.is_running(), "the reply has waited for the handler");
    spec.start();
    files.release_busy_handler();
    first.wait_exit(soon());
}

#[test]
fn large_waiting_event_is_ignored_by_older_programs_and_dropped_with_its_handler() {
    let net = Network::claim();
    let files = Files::new();
    let plain = net.agent("n1", 1).flag(format!("-snapshot={}", files.snapshot().display()));
    let spec = plain.clone().settings(&files.0, r#"{ "user_event_size_limit": 9216 }"#);
    let mut agent = spec.flag(files.busy_handler()).start();
    client(&agent).event("small", b"a", false).expect("the agent accepts the event");
    client(&agent).event("large", &[b'x'; 9000], false).expect("the agent accepts the event");
    wait_until(soon(), "the snapshot has both events", || files.check_line("event-clock: 2"));
    assert_eq!(files.check_num_lines("# waiting: 2 ", 1), Ok(()));
    agent.kill();
    files.release_busy_handler();

    if let Some(program) = hashicorp_serf() {
        let older = plain.clone().program(&program).start();
        assert_eq!(older.info("serf", "event_time").unwrap(), "3");
        older.wait_logged(1, "Received event: member-join");
        for warning in ["Unrecognized snapshot line", "Failed to parse", "torn or unknown lines"] {
            assert_eq!(older.log_count(warning), 0, "{}", older.log());
        }
    }

    let agent = plain.start();
    agent.wait_logged(1, "Dropped 1 user event that waited for a handler that was changed or removed: large");
    wait_until(soon(), "the snapshot records the drop", || files.check_num_lines("# dequeued: 2 ", 1));
}
