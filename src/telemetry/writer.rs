//! The thread `serf-log`, the only one that writes to the terminal and to syslog.
//!
//! Writing can block for a long time, for example if the terminal is a pipe that is not read. Other threads never wait
//! for the log thread. Lines that do not fit into its queue are dropped, and the log thread reports their number once
//! it can write again.
#![allow(clippy::disallowed_methods, reason = "the time of a line is a fact for people to read")]

use super::counters;
use super::lines::{LogBuffer, LogLine, level_name};
use super::syslog::Syslog;
use super::timestamps::format_rfc3339;
use super::wall_clock;
use crate::channel::ParkedReceiver;
use crate::model::Moment;
use log::{Level, Record};
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

/// Maximum number of lines that are held back while the agent starts. Further lines are dropped and counted.
pub(super) const HELD_LINES: usize = 4096;
/// Number of buffered bytes at which the output is flushed to the terminal.
const WRITE_SIZE: usize = 16 * 1024;

/// Format of the lines on the terminal. Monitors always receive the format of HashiCorp's Serf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Format of HashiCorp's Serf, indented by four spaces.
    #[default]
    Serf,
    /// One JSON object per line, not indented.
    Json,
}

/// Returns whether standard output is connected to the systemd journal. It is not enough that `JOURNAL_STREAM` is set,
/// because child processes of a service inherit the variable even if their output is redirected. The variable must
/// match the device and inode of standard output.
pub(crate) fn is_journal() -> bool {
    let stream = rustix::fs::fstat(std::io::stdout()).map(|file| format!("{}:{}", file.st_dev, file.st_ino));
    stream.is_ok_and(|stream| std::env::var("JOURNAL_STREAM") == Ok(stream))
}

/// Returns the line prefix that sets the priority of the line in the systemd journal. The journal strips the prefix.
pub(crate) fn journal_prefix(level: Level) -> &'static str {
    match level {
        Level::Error => "<3>",
        Level::Warn => "<4>",
        Level::Info => "",
        Level::Debug | Level::Trace => "<7>",
    }
}

/// Command for the log thread.
pub(super) enum Command {
    /// Write a log line to the terminal and to syslog.
    Line(SystemTime, Arc<LogLine>),
    /// Write text to the terminal only. The prefix is left out in the JSON format.
    Print { prefix: &'static str, text: String },
    /// Write the lines that were held back during startup, and stop holding lines back.
    ReleaseHeldLines,
    /// Write all lines and end the thread.
    Stop,
}

impl Command {
    /// Returns the approximate memory that the command uses, in bytes.
    pub(super) fn memory_size(&self) -> usize {
        match self {
            Command::Line(_, line) => size_of::<LogLine>() + 64 + line.text.len(),
            Command::Print { text, .. } => text.len(),
            Command::ReleaseHeldLines | Command::Stop => 0,
        }
    }
}

pub(super) struct Writer {
    pub(super) commands: ParkedReceiver<Command>,
    pub(super) lines: Arc<LogBuffer>,
    pub(super) terminal: Box<dyn Write + Send>,
    pub(super) format: Format,
    pub(super) is_journal: bool,
    pub(super) syslog: Option<Syslog>,
    /// Lines that are held back while the agent starts. `None` after they have been released.
    pub(super) held: Option<Vec<(SystemTime, Arc<LogLine>)>>,
    /// Output that has not been written to the terminal yet.
    pub(super) pending: Vec<u8>,
}

impl Writer {
    /// Processes commands until the thread is stopped.
    pub(super) fn run(mut self) {
        let mut is_stopping = false;
        while !is_stopping {
            self.commands.wait(Moment::NEVER, |_| None);
            // Process all waiting commands first, so that many lines need only one write.
            while !is_stopping && let Some(command) = self.commands.next() {
                match command {
                    Command::Line(at, line) => match &mut self.held {
                        None => self.write_log_line(at, &line),
                        Some(held) if held.len() < HELD_LINES => held.push((at, line)),
                        Some(_) => self.lines.count_dropped_line(),
                    },
                    Command::Print { prefix, text } => self.print_text(prefix, &text),
                    Command::ReleaseHeldLines => self.release_held_lines(),
                    Command::Stop => {
                        // If the agent stops during startup, some lines are still held back. Write them now.
                        self.release_held_lines();
                        is_stopping = true;
                    }
                }
                if self.pending.len() >= WRITE_SIZE {
                    self.write_pending_output();
                }
            }
            self.report_dropped_lines();
            self.write_pending_output();
        }
    }

    fn release_held_lines(&mut self) {
        let held = self.held.take().unwrap_or_default();
        held.iter().for_each(|(at, line)| self.write_log_line(*at, line));
    }

    /// Prints text that is not a log line. In the JSON format, the text is converted to a JSON object, without the
    /// prefix.
    fn print_text(&mut self, prefix: &str, text: &str) {
        let trimmed = text.trim();
        match self.format {
            Format::Serf => self.buffer_output(prefix, text),
            Format::Json if trimmed.is_empty() => {}
            Format::Json => {
                self.buffer_output("", &format_json_line(wall_clock::now(), Level::Info, "agent", trimmed));
            }
        }
    }

    fn write_log_line(&mut self, at: SystemTime, line: &LogLine) {
        if let Some(syslog) = &mut self.syslog {
            syslog.write(&self.lines.zone.syslog_timestamp(at), line.level, line.target_and_message());
        }
        if self.is_journal {
            self.pending.extend(journal_prefix(line.level).as_bytes());
        }
        match self.format {
            Format::Serf => self.buffer_output("    ", &line.text),
            Format::Json => {
                self.buffer_output("", &format_json_line(at, line.level, line.target(), line.message()));
            }
        }
    }

    fn buffer_output(&mut self, prefix: &str, text: &str) {
        self.pending.extend([prefix, text, "\n"].concat().into_bytes());
    }

    fn report_dropped_lines(&mut self) {
        if self.held.is_some() {
            return;
        }
        let dropped = self.lines.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let at = wall_clock::now();
            let mut record = Record::builder();
            record.level(Level::Warn).target("agent");
            match self
                .lines
                .store_line(&record.args(format_args!("{dropped} log lines were dropped")).build(), at)
            {
                Some(line) => self.write_log_line(at, &line),
                // The warning about dropped lines was itself suppressed, by the log level or the rate limit. Put the
                // count back, so that a later warning reports these lines.
                None => drop(self.lines.dropped.fetch_add(dropped, Ordering::Relaxed)),
            }
        }
    }

    /// Writes the pending output to the terminal. If this fails, for example because the terminal has been closed, the
    /// lines are lost.
    fn write_pending_output(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let result = self.terminal.write_all(&self.pending).and_then(|()| self.terminal.flush());
        if result.is_err() {
            counters::LOG_WRITES_FAILED.inc();
        }
        self.pending.clear();
        // Release the memory of the buffer after a burst of log lines.
        self.pending.shrink_to(2 * WRITE_SIZE);
    }
}

fn format_json_line(at: SystemTime, level: Level, target: &str, message: &str) -> String {
    let level = level_name(level);
    serde_json::json!({ "time": format_rfc3339(at), "level": level, "target": target, "message": message })
        .to_string()
}
