//! Tests of the running thread with real scripts.

pub(crate) mod samples;

use super::output::MAX_OUTPUT;
use super::*;
use crate::config::EventScript;
use crate::election::Elections;
use crate::model::{Event, Moment, QueryKey};
use crate::tasks::{Check, MAX_QUEUED_EVENTS, RESPONSE_MARGIN};
use crate::telemetry::counters;
use rustix::process::{Pid, Signal, kill_process};
use samples::{join, member, query, user};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Shell command that blocks until the executor thread starts reading the script's output, because it prints more than
/// a pipe can buffer. Tests use it to wait for the launch to complete: during the launch, a stop or a reload would kill
/// the script without sending SIGTERM.
const AWAIT_LAUNCH: &str = "seq 99999";

/// Test fixture with a running executor thread and a temporary directory. `$DIR` in a script expands to that directory.
struct Bench {
    sender: ExecutorSender,
    thread: Thread,
    responses: mpsc::Receiver<(QueryKey, Option<Vec<u8>>)>,
    clock: Clock,
    dir: Arc<tempfile::TempDir>,
}

impl Bench {
    fn start(scripts: &[&str]) -> Bench {
        Bench::start_with(scripts, None)
    }

    fn start_with(scripts: &[&str], timeout: Option<Duration>) -> Bench {
        let dir = Arc::new(tempfile::tempdir().unwrap());
        let clock = Clock::start();
        let (sender, responses) = mpsc::channel();
        let scripts = ScriptConfig { handlers: parse(dir.path(), scripts), ..ScriptConfig::default() };
        let settings = ExecutorSettings {
            stuck_elections: Vec::new(),
            timeout,
            response_limit: 1024,
            status: ScriptStatus::default(),
            on_results: Box::new(|| ()),
            elections: SharedElections::new(Elections::new(Duration::from_secs(1), clock.now())),
            on_candidacies: Box::new(|| ()),
            is_member_address: Box::new(|_| false),
            on_job_report: Box::new(drop),
            boot: None,
            job_files: None,
            event_store: None,
            local_member: Box::new(|| member("me", "10.0.0.1", &["role=web"])),
            // The receiver is gone if the test has already ended.
            on_response: Box::new(move |key, answer| drop(sender.send((key, answer)))),
        };
        let Service { sender, thread } = spawn(scripts, settings, clock).unwrap();
        Bench { sender, thread, responses, clock, dir }
    }

    fn send(&self, event: Event) {
        assert!(self.sender.send(&Arc::new(event)));
    }

    /// Sends an event that matches no script, and checks that the thread does not receive it.
    fn send_in_vain(&self, event: Event) {
        let before = self.dropped();
        assert!(!self.sender.send(&Arc::new(event)));
        assert_eq!(self.dropped(), before, "an event without a matching script is not a dropped event");
    }

    /// Sends a query with a timeout of 30 seconds.
    fn ask(&self, name: &str) {
        self.send(query(name, self.clock.now() + TIMEOUT));
    }

    fn next_response(&self) -> Option<Vec<u8>> {
        self.responses.recv_timeout(TIMEOUT).expect("the end of every query must be reported").1
    }

    fn reconfigure(&self, scripts: &[&str]) {
        self.sender
            .configure(ScriptConfig { handlers: parse(self.dir.path(), scripts), ..ScriptConfig::default() });
    }

    fn dropped(&self) -> usize {
        self.sender.num_dropped_events()
    }

    fn stop(&mut self) {
        self.thread.stop();
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the current content of a file, or an empty string if the file does not exist.
    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Waits until a script has written a process id to a file, and returns the id.
    fn pid(&self, name: &str) -> Pid {
        wait("a script writes down a process", || self.text(name).ends_with('\n'));
        Pid::from_raw(self.text(name).trim().parse().unwrap()).unwrap()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.thread.stop();
    }
}

fn parse(dir: &Path, scripts: &[&str]) -> Vec<EventScript> {
    let place = |text: &&str| EventScript::parse(text.replace("$DIR", dir.to_str().unwrap())).unwrap();
    scripts.iter().map(place).collect()
}

fn wait(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < TIMEOUT, "timeout while waiting: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns whether a process is running. Zombies do not count.
fn runs(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

fn payload(text: &str) -> Option<Vec<u8>> {
    Some(text.as_bytes().to_vec())
}

#[test]
fn script_handles_events_in_order_and_one_at_a_time() {
    // If two runs overlapped, the second one could not create the lock directory.
    let script = "user=mkdir $DIR/lock || echo overlap >> $DIR/log; cat >> $DIR/log; rmdir $DIR/lock";
    let bench = Bench::start(&[script]);
    let expected: String = (0..40).map(|n| format!("{n}\n")).collect();
    (0..40).for_each(|n| bench.send(user("x", &n.to_string())));
    wait("all have run", || bench.text("log").len() >= expected.len());
    assert_eq!(bench.text("log"), expected);
    assert_eq!(bench.dropped(), 0);
}

#[test]
fn scripts_of_different_user_events_do_not_wait_for_each_other() {
    let first = "user:x=while [ ! -e $DIR/second ]; do sleep 0.01; done; echo > $DIR/first";
    let bench = Bench::start(&[first, "user:y=echo > $DIR/second"]);
    bench.send(user("x", ""));
    bench.send(user("y", ""));
    wait("the first has seen the second", || bench.file("first").exists());
}

#[test]
fn script_receives_only_events_that_match_its_filter() {
    let bench = Bench::start(&["member-leave,user:b=cat >> $DIR/log; echo $SERF_EVENT >> $DIR/log"]);
    bench.send_in_vain(join(&["n"]));
    bench.send_in_vain(user("a", "no"));
    bench.send(user("b", "yes"));
    wait("it has run", || bench.text("log").ends_with("user\n"));
    assert_eq!(bench.text("log"), "yes\nuser\n");
    bench.reconfigure(&["user:a=cat >> $DIR/log"]);
    bench.send_in_vain(user("b", "no"));
    bench.send(user("a", "now"));
    wait("the new one has run", || bench.text("log") == "yes\nuser\nnow\n");
}

#[test]
fn background_process_survives_and_does_not_delay_next_event() {
    let bench = Bench::start(&["query=sleep 300 & echo $! > $DIR/pid; echo done"]);
    bench.ask("a");
    assert_eq!(bench.next_response(), payload("done\n"));
    let first = bench.pid("pid");
    bench.ask("b");
    assert_eq!(bench.next_response(), payload("done\n"));
    wait("the second has started another", || bench.pid("pid") != first);
    let second = bench.pid("pid");
    for pid in [first, second] {
        assert!(runs(pid));
        kill_process(pid, Signal::KILL).unwrap();
    }
}

#[test]
fn script_may_ignore_its_input() {
    let large = "p".repeat(1024 * 1024);
    // The second script keeps its full standard input open while it runs.
    for script in ["query=echo fine", "query=sleep 0.2; echo fine", "query=exec 0<&-; sleep 0.1; echo fine"] {
        let bench = Bench::start(&[script]);
        let mut event = query("x", bench.clock.now() + TIMEOUT);
        if let Event::Query(query) = &mut event {
            query.payload = large.clone().into_bytes();
        }
        bench.send(event);
        assert_eq!(bench.next_response(), payload("fine\n"), "{script}");
    }
    let bench = Bench::start(&["user=sleep 0.1; wc -c > $DIR/log"]);
    bench.send(user("x", &large));
    wait("all is read", || bench.text("log").trim() == "1048577");
}

#[test]
fn stdout_and_stderr_stay_in_order_and_long_output_keeps_its_end() {
    let bench =
        Bench::start(&["query:order=echo a; echo b >&2; echo c", "query:much=seq 1 9999; printf END"]);
    bench.ask("order");
    assert_eq!(bench.next_response(), payload("a\nb\nc\n"));
    bench.ask("much");
    let bytes = bench.next_response().expect("a response");
    assert_eq!(bytes.len(), MAX_OUTPUT);
    assert!(bytes.ends_with(b"9998\n9999\nEND"));
}

#[test]
fn first_configured_script_with_output_responds_to_query() {
    let bench = Bench::start(&[
        "query:a=echo no; exit 3",
        "query:a=exit 0",
        "query:a=echo no; kill -9 $$",
        "query:a=sleep 0.1; echo yes",
        "query:b=echo no; exit 1",
        "query:b=exit 0",
        "query:both=sleep 0.1; echo first",
        "query:both=echo second",
        "user=x",
    ]);
    bench.ask("a");
    assert_eq!(bench.next_response(), payload("yes\n"));
    bench.ask("b");
    assert_eq!(bench.next_response(), None);
    bench.send_in_vain(query("nobody's", bench.clock.now() + TIMEOUT));
    bench.ask("both");
    // Both responses are reported in order. The second is a fallback in case the first is too large to send.
    assert_eq!([bench.next_response(), bench.next_response()], [payload("first\n"), payload("second\n")]);
    assert!(bench.responses.try_recv().is_err(), "each query must be reported only once");
}

#[test]
fn response_is_sent_before_deadline_if_earlier_script_hangs() {
    let bench = Bench::start(&["query=echo > $DIR/stuck; sleep 300", "query=echo here"]);
    let deadline = bench.clock.now() + Duration::from_secs(3);
    bench.send(query("x", deadline));
    assert_eq!(bench.next_response(), payload("here\n"));
    let time_left = deadline.since(bench.clock.now());
    assert!(time_left <= RESPONSE_MARGIN, "the response was sent too early: {time_left:?}");
    // The response is also sent in time if the first script is busy with another event and has not started the query.
    let bench = Bench::start(&["user,query=echo > $DIR/stuck; sleep 20", "query=echo here"]);
    bench.send(user("x", ""));
    wait("the first one is busy", || bench.file("stuck").exists());
    bench.send(query("x", bench.clock.now() + Duration::from_secs(3)));
    assert_eq!(bench.next_response(), payload("here\n"));
}

#[test]
fn script_starts_with_default_signal_dispositions() {
    let bench = Bench::start(&["query=exec grep -E '^Sig(Blk|Ign)' /proc/self/status"]);
    bench.ask("x");
    let bytes = bench.next_response().expect("a response");
    let text = String::from_utf8(bytes).unwrap();
    let mask = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        u64::from_str_radix(line.trim(), 16).unwrap()
    };
    assert_eq!(mask("SigBlk:"), 0);
    for signal in [Signal::PIPE, Signal::CHILD, Signal::TERM] {
        assert_eq!(mask("SigIgn:") >> (signal.as_raw() - 1) & 1, 0, "{signal:?}");
    }
}

#[test]
fn event_that_cannot_start_script_does_not_block_next_event() {
    let bench = Bench::start(&["query=printf '%s\\n' \"$SERF_QUERY_NAME\""]);
    // The name is too long for an environment variable.
    bench.ask(&"x".repeat(200_000));
    assert_eq!(bench.next_response(), None);
    // An environment variable cannot contain a NUL.
    bench.ask("nul\0");
    assert_eq!(bench.next_response(), None);
    bench.ask("fine");
    assert_eq!(bench.next_response(), payload("fine\n"));
}

#[test]
fn user_event_that_can_never_start_its_script_does_not_block_next_event() {
    let bench = Bench::start(&["user=cat >> $DIR/log"]);
    // The name is too long for an environment variable.
    bench.send(user(&"x".repeat(200_000), "never"));
    bench.send(user("x", "fine"));
    wait("the next event has run", || bench.text("log") == "fine\n");
}

#[test]
fn script_is_terminated_with_its_children_after_timeout() {
    let script = "query=sleep 300 & echo $! > $DIR/child; echo $$ > $DIR/shell; echo partial; wait";
    let bench = Bench::start_with(
        &[
            script,
            "query=trap 'echo > $DIR/asked; exit 0' TERM; echo $$ > $DIR/ready; while :; do sleep 0.1; done",
        ],
        Some(Duration::from_millis(500)),
    );
    bench.ask("x");
    let child = bench.pid("child");
    let shell = bench.pid("shell");
    assert_eq!(bench.next_response(), None, "the output of a terminated script is not a response");
    wait("both are gone", || !runs(child) && !runs(shell));
    wait("scripts are asked to end before they are killed", || bench.file("asked").exists());
}

#[test]
fn script_that_ignores_sigterm_is_killed_with_its_children() {
    // Child processes inherit ignored signals.
    let script =
        "query=trap '' TERM; sleep 300 & echo $! > $DIR/child; echo $$ > $DIR/shell; wait; sleep 300";
    let bench = Bench::start_with(&[script], Some(Duration::from_millis(500)));
    bench.ask("x");
    let child = bench.pid("child");
    let shell = bench.pid("shell");
    assert_eq!(bench.next_response(), None);
    wait("both are gone", || !runs(child) && !runs(shell));
    bench.send(query("x", Moment::ZERO));
    assert_eq!(bench.next_response(), None);
}

#[test]
fn handler_outlasts_the_deadline_of_its_query() {
    let bench = Bench::start(&["query=until [ -e $DIR/go ]; do sleep 0.01; done; echo finished"]);
    let deadline = bench.clock.now() + Duration::from_secs(2);
    bench.send(query("x", deadline));
    wait("the query is long over", || bench.clock.now() > deadline + Duration::from_millis(500));
    fs::write(bench.file("go"), "").unwrap();
    assert_eq!(bench.next_response(), payload("finished\n"));
}

#[test]
fn scripts_with_time_limit_end_when_agent_stops() {
    let stubborn = "user:x=trap '' TERM; sleep 300 & echo $! > $DIR/child; echo $$ > $DIR/shell; while :; do sleep 1; done";
    let scripts = [stubborn, "user:y=echo $$ > $DIR/plain; exec sleep 300", "query=echo > $DIR/q; sleep 300"];
    let mut bench = Bench::start_with(&scripts, Some(Duration::from_secs(300)));
    for name in ["x", "y"] {
        bench.send(user(name, ""));
        bench.send(user(name, "waits"));
    }
    bench.ask("x");
    bench.ask("waits");
    let pids = ["child", "shell", "plain"].map(|name| bench.pid(name));
    wait("the query's script runs", || bench.file("q").exists());
    let sender = bench.sender.clone();
    bench.stop();
    // Processes that are not children of the agent may need a moment to end.
    wait("nothing is left", || pids.iter().all(|pid| !runs(*pid)));
    assert_eq!([bench.next_response(), bench.next_response()], [None, None]);
    assert_eq!(sender.num_dropped_events(), 3, "queued events count as dropped");
    assert!(!sender.send(&Arc::new(user("x", ""))), "the thread has ended");
    assert_eq!(sender.num_dropped_events(), 4);
}

#[test]
fn query_that_arrives_while_agent_stops_is_dropped_and_reported() {
    let handlers = ["user=echo > $DIR/began; until [ -e $DIR/go ]; do sleep 0.01; done", "query=echo ran"];
    let mut bench = Bench::start(&handlers);
    let dir = bench.dir.clone();
    // The check is interrupted as soon as the thread begins to stop.
    let script = format!(
        "trap 'echo > stopping; exit' TERM; {AWAIT_LAUNCH}; echo > checking; while :; do sleep 0.01; done"
    );
    let check = Check {
        name: "web".into(),
        instances: vec![crate::tasks::CheckInstance::from_script(
            format!("cd {}; {script}", dir.path().display()).into(),
        )],
        interval: TIMEOUT,
        timeout: TIMEOUT,
        failures: 1,
        successes: 1,
    };
    bench.sender.configure(ScriptConfig {
        handlers: parse(dir.path(), &handlers),
        checks: vec![check],
        ..ScriptConfig::default()
    });
    bench.send(user("x", ""));
    wait("both run", || dir.path().join("began").exists() && dir.path().join("checking").exists());
    let sender = bench.sender.clone();
    let late = Arc::new(query("late", Moment::NEVER));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait("the thread begins to stop", || dir.path().join("stopping").exists());
            assert!(sender.send(&late));
            fs::write(dir.path().join("go"), "").unwrap();
        });
        bench.stop();
    });
    assert_eq!(bench.next_response(), None);
    assert_eq!(bench.dropped(), 1);
}

#[test]
fn script_without_time_limit_continues_after_agent_has_stopped() {
    // The script prints more than a pipe can buffer, so it finishes only if some process still reads its output.
    let script = "user=while [ ! -e $DIR/go ]; do sleep 0.01; done; seq 1 99999; echo > $DIR/done";
    let dir = {
        let mut bench = Bench::start(&[script]);
        bench.send(user("x", ""));
        bench.stop();
        Arc::clone(&bench.dir)
    };
    fs::write(dir.path().join("go"), "").unwrap();
    wait("it has come to its end", || dir.path().join("done").exists());
}

#[test]
fn burst_fits_into_channel_while_thread_is_busy() {
    let poll = Poll::new().unwrap();
    let (sender, _events) = channel(Waker::new(poll.registry(), WAKER).unwrap(), ScriptStatus::default());
    sender.configure(ScriptConfig {
        handlers: parse(Path::new("/"), &["user=true"]),
        ..ScriptConfig::default()
    });
    let event = |number: usize| Arc::new(user("deploy", &format!("{number:0>256}")));
    assert!((0..MAX_QUEUED_EVENTS).all(|number| sender.send(&event(number))));
    assert!(
        !sender.send(&event(MAX_QUEUED_EVENTS)),
        "the channel has the same limit as the queue of a script"
    );
    assert!(!sender.take_refused_events().is_empty(), "the refused event is kept for the log");
}

#[test]
fn flood_of_events_for_hanging_script_does_not_affect_other_scripts() {
    let mut bench = Bench::start(&["user:last=cat > $DIR/other", "user=echo > $DIR/stuck; sleep 20"]);
    bench.send(user("first", ""));
    wait("the script is stuck", || bench.file("stuck").exists());
    let before = counters::HANDLER_EVENTS_DROPPED.value();
    let sender = bench.sender.clone();
    // Sends more events than the queue holds. Some probably do not fit into the channel.
    let mut sent = Vec::new();
    let mut accepted = 0;
    while accepted < 4 * MAX_QUEUED_EVENTS {
        let event = Arc::new(user(&sent.len().to_string(), &"p".repeat(512)));
        sent.push(Arc::downgrade(&event));
        if sender.send(&event) {
            accepted += 1;
        } else {
            std::thread::yield_now();
        }
    }
    let flood = sent.len();
    let kept = || sent.iter().filter(|event| event.strong_count() > 0).count();
    wait("the flood has settled", || {
        kept() == MAX_QUEUED_EVENTS && sender.num_dropped_events() == flood - MAX_QUEUED_EVENTS
    });
    assert!(counters::HANDLER_EVENTS_DROPPED.value() - before >= (flood - MAX_QUEUED_EVENTS) as u64);

    bench.send(user("last", "still here"));
    wait("other scripts do not notice", || bench.text("other") == "still here\n");
    assert_eq!(
        sender.num_dropped_events(),
        flood - MAX_QUEUED_EVENTS + 1,
        "the oldest event makes room for the last one"
    );
    bench.stop();
    assert_eq!(sender.num_dropped_events(), flood + 1, "all but the first were dropped in the end");
    assert_eq!(kept(), 0);
}

#[test]
fn unchanged_handlers_keep_their_queues_after_reload() {
    let stays = "user:x=[ -e $DIR/began ] || { echo > $DIR/began; while [ ! -e $DIR/go ]; do sleep 0.01; done; }; cat >> $DIR/stays";
    let goes = format!(
        "user:y={AWAIT_LAUNCH}; echo > $DIR/going; while [ ! -e $DIR/go ]; do sleep 0.01; done; cat >> $DIR/goes"
    );
    let sees = format!("user={AWAIT_LAUNCH}; cat >> $DIR/seen");
    let bench = Bench::start(&[&sees, stays, &goes]);
    for n in 1..=3 {
        bench.send(user("x", &n.to_string()));
        bench.send(user("y", &n.to_string()));
    }
    // Wait before the reload, because it could overtake events that the thread has not read yet.
    wait("all events are in the queues", || bench.text("seen") == "1\n1\n2\n2\n3\n3\n");
    wait("both run", || bench.file("began").exists() && bench.file("going").exists());
    bench.reconfigure(&["user=cat >> $DIR/comes", stays]);
    wait("the queue of the removed handler is dropped", || bench.dropped() == 2);
    bench.send(user("x", "4"));
    fs::write(bench.file("go"), "").unwrap();
    wait("the unchanged handler receives all events", || bench.text("stays") == "1\n2\n3\n4\n");
    wait("the removed handler finishes its run", || bench.text("goes") == "1\n");
    wait("the new handler receives the last event", || bench.text("comes") == "4\n");
    assert_eq!(bench.dropped(), 2);
}
