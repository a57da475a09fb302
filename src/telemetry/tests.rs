//! Tests of the logger with its thread: the output of the terminal and the monitors, and logging without blocking.
#![allow(clippy::disallowed_methods, reason = "waits for a thread")]

use super::lines::{MAX_MESSAGE_LEN, RECENT_LINES};
use super::logger::QUEUE_LINES;
use super::writer::HELD_LINES;
use super::*;
use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use log::{Level, LevelFilter, Log, Record};
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Terminal that stores its output.
#[derive(Clone, Default)]
struct Screen(Arc<Mutex<Vec<u8>>>);

impl Write for Screen {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Screen {
    /// Returns the lines on the terminal, without timestamps.
    fn lines(&self) -> Vec<String> {
        let bytes = self.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap().lines().map(without_timestamp).collect()
    }
}

fn without_timestamp(line: &str) -> String {
    let timestamp = line.find(" [").filter(|at| (19..=23).contains(at));
    match timestamp {
        Some(at) => format!("{}{}", &line[..at - 19], &line[at + 1..]),
        None => line.to_string(),
    }
}

/// Fake terminal whose writes block until the test releases it. It notifies the test when a write starts.
struct StuckPipe {
    write_started: Sender<()>,
    released: Receiver<()>,
    screen: Screen,
}

impl Write for StuckPipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _ = self.write_started.send(());
        let _ = self.released.recv();
        self.screen.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn log_message(logger: &Logger, level: Level, target: &str, message: &str) {
    logger.log(&Record::builder().level(level).target(target).args(format_args!("{message}")).build());
}

fn options() -> LogOptions {
    LogOptions {
        level: LevelFilter::Info,
        directives: None,
        format: Format::Serf,
        syslog: None,
        is_journal: false,
    }
}

/// Starts a logger in its startup phase, in which it buffers lines instead of writing them.
fn start_with_held_lines() -> (Logger, Screen) {
    let screen = Screen::default();
    (Logger::start(options(), screen.clone(), None).unwrap(), screen)
}

fn start(options: LogOptions) -> (Logger, Screen) {
    let screen = Screen::default();
    (start_on(options, screen.clone()), screen)
}

fn start_on(options: LogOptions, terminal: impl Write + Send + 'static) -> Logger {
    let logger = Logger::start(options, terminal, None).unwrap();
    logger.release_held_lines();
    logger
}

/// Waits until a line has been logged.
fn wait_for(logger: &Logger, text: &str) {
    let start = Instant::now();
    while !texts(&logger.recent_lines()).iter().any(|line| line == text) {
        assert!(start.elapsed() < TIMEOUT, "never: {text}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn texts(lines: &[Arc<LogLine>]) -> Vec<String> {
    lines.iter().map(|line| without_timestamp(&line.text)).collect()
}

#[test]
fn held_lines_are_shown_after_banner_and_before_later_lines() {
    let (logger, screen) = start_with_held_lines();
    log_message(&logger, Level::Info, "agent", "Serf agent starting");
    logger.print("==> ", "Starting Serf agent...");
    log_message(&logger, Level::Info, "serf", "EventMemberJoin: a 127.8.3.1");
    logger.print("==> ", "Log data will now stream in as it occurs:\n");
    logger.release_held_lines();
    log_message(&logger, Level::Warn, "memberlist", "later");
    assert!(logger.stop(TIMEOUT));
    assert_eq!(
        screen.lines(),
        [
            "==> Starting Serf agent...",
            "==> Log data will now stream in as it occurs:",
            "",
            "    [INFO] agent: Serf agent starting",
            "    [INFO] serf: EventMemberJoin: a 127.8.3.1",
            "    [WARN] memberlist: later",
        ]
    );
}

#[test]
fn held_lines_are_shown_if_start_fails() {
    let (logger, screen) = start_with_held_lines();
    log_message(&logger, Level::Error, "agent", "why it failed");
    assert!(logger.stop(TIMEOUT));
    assert_eq!(screen.lines(), ["    [ERR] agent: why it failed"]);
    assert!(logger.stop(TIMEOUT), "the logger can be stopped twice");
    log_message(&logger, Level::Error, "agent", "lines after the end are ignored");
}

#[test]
fn number_of_held_lines_is_limited_and_dropped_ones_are_reported() {
    let (logger, screen) = start_with_held_lines();
    for i in 0..HELD_LINES + 7 {
        log_message(&logger, Level::Info, "serf", &i.to_string());
        // Let the log thread empty its queue after each line. The test must overflow the startup buffer, not the queue.
        while !logger.queue_is_empty() {
            std::thread::yield_now();
        }
    }
    assert!(logger.stop(TIMEOUT));
    let lines = screen.lines();
    assert_eq!(lines.len(), HELD_LINES + 1);
    assert_eq!(lines.last().unwrap(), "    [WARN] agent: 7 log lines were dropped");
}

#[test]
fn monitors_receive_debug_lines_that_terminal_does_not_show() {
    let (logger, screen) = start(options());
    log_message(&logger, Level::Debug, "serf", "one");
    log_message(&logger, Level::Trace, "serf", "two");
    logger.set_level(LevelFilter::Trace);
    log_message(&logger, Level::Trace, "serf", "three");
    logger.set_level(LevelFilter::Error);
    log_message(&logger, Level::Warn, "serf", "four");
    assert!(logger.stop(TIMEOUT));
    assert_eq!(
        texts(&logger.recent_lines()),
        ["[DEBUG] serf: one", "[TRACE] serf: three", "[WARN] serf: four"]
    );
    assert!(screen.lines().contains(&"    [TRACE] serf: three".to_string()));
    assert!(!screen.lines().contains(&"    [WARN] serf: four".to_string()));
}

#[test]
fn directives_set_level_of_components() {
    let directives = Some("memberlist=debug,serf=warn".to_string());
    let (logger, screen) = start(LogOptions { directives, ..options() });
    for target in ["agent", "memberlist", "serf"] {
        log_message(&logger, Level::Debug, target, "debug");
        log_message(&logger, Level::Info, target, "info");
    }
    assert!(logger.stop(TIMEOUT));
    assert_eq!(
        screen.lines(),
        ["    [INFO] agent: info", "    [DEBUG] memberlist: debug", "    [INFO] memberlist: info"]
    );
}

#[test]
fn monitor_receives_each_line_once() {
    let (logger, _) = start(options());
    for i in 0..RECENT_LINES + 10 {
        log_message(&logger, Level::Info, "serf", &i.to_string());
    }
    let (sender, received) = unbounded();
    logger.set_monitor(LevelFilter::Trace, move |line| drop(sender.send(line.clone())));
    log_message(&logger, Level::Info, "serf", "between");
    let recent = logger.recent_lines();
    log_message(&logger, Level::Info, "serf", "after");
    let lines = received.try_iter().collect::<Vec<_>>();
    assert_eq!(texts(&lines), ["[INFO] serf: between", "[INFO] serf: after"]);
    assert_eq!(
        (recent.len(), &recent[RECENT_LINES - 1]),
        (RECENT_LINES, &lines[0]),
        "the lines have the same number"
    );
    logger.set_monitor(LevelFilter::Off, |_| {});
    assert!(
        received.recv_timeout(TIMEOUT).is_err_and(|e| e.is_disconnected()),
        "the previous monitor is dropped"
    );
    logger.stop(TIMEOUT);
}

#[test]
fn blocked_terminal_drops_lines_without_delay() {
    let (write_started, waiting) = unbounded();
    let (release, released) = bounded(0);
    let screen = Screen::default();
    let pipe = StuckPipe { write_started, released, screen: screen.clone() };
    let logger = start_on(options(), pipe);

    log_message(&logger, Level::Info, "serf", "first");
    waiting.recv_timeout(TIMEOUT).unwrap();
    // The log thread is now blocked in its write. If one of the following calls waited for it, the test would never
    // end.
    let before = counters::LOG_LINES_DROPPED.value();
    logger.set_level(LevelFilter::Debug);
    for _ in 0..QUEUE_LINES {
        log_message(&logger, Level::Debug, "serf", "a flood");
    }
    for _ in 0..QUEUE_LINES {
        log_message(&logger, Level::Error, "serf", "important");
    }
    assert_eq!(
        texts(&logger.recent_lines()),
        vec!["[ERR] serf: important"; RECENT_LINES],
        "recent lines are stored"
    );
    assert!(counters::LOG_LINES_DROPPED.value() - before >= QUEUE_LINES as u64);
    assert!(!logger.stop(Duration::ZERO), "stopping does not wait for the terminal");
    let (seen, received) = unbounded();
    logger.set_monitor(LevelFilter::Info, move |line| drop(seen.send(line.text.clone())));
    log_message(&logger, Level::Info, "serf", "monitors");
    assert_eq!(
        received.try_iter().map(|line| without_timestamp(&line)).collect::<Vec<_>>(),
        ["[INFO] serf: monitors"]
    );

    // The terminal accepts output again: it shows the queued lines, then the number of dropped ones.
    drop(release);
    wait_for(&logger, &format!("[WARN] agent: {} log lines were dropped", QUEUE_LINES + 1));
    assert!(logger.stop(TIMEOUT));
    let lines = screen.lines();
    let count = |text: &str| lines.iter().filter(|line| line.contains(text)).count();
    assert_eq!(count("a flood"), QUEUE_LINES / 2, "half of the queue is reserved for important lines");
    assert_eq!(count("important"), QUEUE_LINES / 2);
}

#[test]
fn hidden_lines_are_stored_without_waking_thread() {
    let (write_started, waiting) = unbounded();
    let (release, released) = bounded(0);
    let pipe = StuckPipe { write_started, released, screen: Screen::default() };
    let logger = start_on(options(), pipe);
    log_message(&logger, Level::Info, "serf", "shown");
    waiting.recv_timeout(TIMEOUT).unwrap();
    // The thread is blocked, so all lines that are passed to it remain in its queue.
    let (seen, received) = unbounded();
    logger.set_monitor(LevelFilter::Info, move |line| drop(seen.send(line.clone())));
    for _ in 0..QUEUE_LINES {
        log_message(&logger, Level::Debug, "serf", "not shown");
    }
    assert!(logger.queue_is_empty());
    assert!(received.is_empty(), "the monitor receives only lines of its level");
    assert_eq!(texts(&logger.recent_lines()), vec!["[DEBUG] serf: not shown"; RECENT_LINES]);
    drop(release);
    assert!(logger.stop(TIMEOUT));
}

#[test]
fn logging_continues_if_terminal_is_closed() {
    struct Gone;
    impl Write for Gone {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let logger = start_on(options(), Gone);
    log_message(&logger, Level::Info, "serf", "into the void");
    wait_for(&logger, "[INFO] serf: into the void");
    log_message(&logger, Level::Info, "serf", "monitors still receive this");
    wait_for(&logger, "[INFO] serf: monitors still receive this");
    assert!(logger.stop(TIMEOUT));
}

#[test]
fn json_output_has_one_line_per_message() {
    let (logger, screen) = start(LogOptions { format: Format::Json, ..options() });
    log_message(&logger, Level::Info, "serf", "EventMemberJoin: \"a\"\nb");
    assert!(logger.stop(TIMEOUT));
    let bytes = screen.0.lock().unwrap().clone();
    let value: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    assert_eq!(value["target"], "serf");
    assert_eq!(value["message"], "EventMemberJoin: \"a\"\\nb");
    assert_eq!(bytes.iter().filter(|b| **b == b'\n').count(), 1);
}

#[test]
fn printed_text_is_json_in_json_format() {
    let (logger, screen) = start(LogOptions { format: Format::Json, ..options() });
    logger.print("==> ", "Serf agent running!");
    logger.print("    ", "              Node name: 'a'");
    logger.print("    ", "");
    logger.print("==> ", "Log data will now stream in as it occurs:\n");
    assert!(logger.stop(TIMEOUT));
    let bytes = screen.0.lock().unwrap().clone();
    let lines = String::from_utf8(bytes).unwrap();
    let messages: Vec<String> = lines
        .lines()
        .map(|line| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["message"].as_str().unwrap().to_string()
        })
        .collect();
    assert_eq!(
        messages,
        ["Serf agent running!", "Node name: 'a'", "Log data will now stream in as it occurs:"]
    );
}

#[test]
fn control_characters_in_messages_are_escaped() {
    let (logger, _) = start(options());
    log_message(
        &logger,
        Level::Info,
        "serf",
        "a\n2026/11/22 00:00:00 [ERR] serf: \x1b[2Jgone\u{9b}31m\t\u{202e}ü",
    );
    log_message(&logger, Level::Info, "serf::wire::native", "a module path stands for its crate");
    assert_eq!(
        texts(&logger.recent_lines()),
        [
            "[INFO] serf: a\\n2026/11/22 00:00:00 [ERR] serf: \\u{1b}[2Jgone\\u{9b}31m\t\\u{202e}ü",
            "[INFO] serf: a module path stands for its crate"
        ]
    );
}

#[test]
fn length_of_messages_is_limited() {
    let (logger, _) = start(options());
    // Escaping expands a control character to several bytes, so the last escape sequence can exceed the limit.
    for (text, max_length) in [("ü", MAX_MESSAGE_LEN + '…'.len_utf8()), ("\x01", MAX_MESSAGE_LEN + 16)] {
        log_message(&logger, Level::Info, "", &text.repeat(MAX_MESSAGE_LEN));
        let text = texts(&logger.recent_lines()).pop().unwrap();
        let message = text.strip_prefix("[INFO] : ").unwrap();
        assert!(message.ends_with('…') && (MAX_MESSAGE_LEN..=max_length).contains(&message.len()), "{text}");
    }
}
