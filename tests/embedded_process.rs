//! What embedded members do to the process around them. This program has a single test, because it counts the threads
//! and files of the whole process.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "the test reads files and clocks")]

use serf::{Agent, Config, Error, QueryRequest, StopReason};
use std::assert_matches;
use std::fs;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Returns the numbers of threads and open files, and the dispositions of signals.
fn process_state() -> (usize, usize, Vec<String>) {
    let count = |folder| fs::read_dir(folder).unwrap().count();
    (count("/proc/self/task"), count("/proc/self/fd"), signal_dispositions())
}

fn signal_dispositions() -> Vec<String> {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status
        .lines()
        .filter(|line| line.starts_with("SigIgn") || line.starts_with("SigCgt"))
        .map(String::from)
        .collect()
}

/// Waits until the process is in this state. The kernel lists a thread for a moment after it was joined.
fn wait_for_state(expected: &(usize, usize, Vec<String>)) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while process_state() != *expected && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(process_state(), *expected);
}

fn assert_port_is_free(addr: SocketAddr) {
    TcpListener::bind(addr).unwrap();
    UdpSocket::bind(addr).unwrap();
}

/// Returns the settings of a member at a loopback address that depends on this process.
fn config(name: &str) -> Config {
    let [.., high, low] = std::process::id().to_be_bytes();
    Config::new(name).bind(format!("127.254.{high}.{}:0", low | 1))
}

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Checks the warnings of requests that reach fewer or more members than the program means.
fn check_warnings() {
    let count = |text| WARNINGS.lock().unwrap().iter().filter(|line| line.contains(text)).count();
    let send = |agent: &Agent| {
        agent.user_event("deploy", "").unwrap();
        agent.query(QueryRequest::new("load")).unwrap();
    };
    let alone = Agent::start(config("alone")).unwrap();
    alone.wait_until_joined(Duration::ZERO).unwrap();
    send(&alone);
    let joined = Agent::start(config("joined").seeds([alone.local_addr()])).unwrap();
    joined.wait_until_joined(Duration::from_secs(60)).unwrap();
    send(&joined);
    assert_eq!(count("has not joined"), 0);

    let silent = TcpListener::bind((alone.local_addr().ip(), 0)).unwrap();
    let unjoined = Agent::start(config("unjoined").seeds([silent.local_addr().unwrap()])).unwrap();
    assert_matches!(unjoined.wait_until_joined(Duration::from_millis(50)), Err(serf::Error::Join(_)));
    send(&unjoined);
    assert_eq!(count("has not joined"), 2);

    joined.query(QueryRequest::new("load").tag("role", "")).unwrap();
    assert_eq!(count("matches every member"), 1);
}

/// Logger that collects the warnings, and panics in the thread that delivers the user event `boom`.
struct PanickingLogger;

impl log::Log for PanickingLogger {
    fn enabled(&self, _: &log::Metadata) -> bool {
        true
    }

    fn log(&self, record: &log::Record) {
        assert!(!record.args().to_string().ends_with("user-event: boom"), "this panic is part of the test");
        if record.level() == log::Level::Warn {
            WARNINGS.lock().unwrap().push(record.args().to_string());
        }
    }

    fn flush(&self) {}
}

#[test]
fn members_leave_nothing_behind_even_after_a_panic() {
    let before = process_state();
    let scratch = tempfile::tempdir().unwrap();
    let snapshot = scratch.path().join("snapshot");
    let seed = Agent::start(config("seed")).unwrap();
    assert_eq!(signal_dispositions(), before.2);
    for i in 0..1000 {
        let config = config(&format!("member-{i}"));
        let agent = Agent::start(if i % 100 == 0 { config.snapshot(&snapshot) } else { config }).unwrap();
        let addr = agent.local_addr();
        let events = agent.subscribe();
        if i % 100 == 50 {
            agent.join([seed.local_addr()]).unwrap();
        }
        drop(agent);
        assert_port_is_free(addr);
        events.for_each(drop);
    }
    drop(seed);
    wait_for_state(&before);

    log::set_logger(&PanickingLogger).expect("the members have installed no logger");
    log::set_max_level(log::LevelFilter::Info);
    check_warnings();
    let (agent, events) = Agent::start_and_subscribe(config("broken")).unwrap();
    // The panic can come before or after the reply.
    let _ = agent.user_event("boom", "");
    events.for_each(drop);
    assert_eq!(agent.stop_reason(), Some(StopReason::Panicked));
    assert_matches!(agent.leave(), Err(Error::Stopped(StopReason::Panicked)));
    assert_port_is_free(agent.local_addr());
    drop(agent);
    wait_for_state(&before);
}
