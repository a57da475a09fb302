//! The agent's log: receives the lines from the `log` crate, and contains the functions that control the log.
//!
//! A line is stored for `serf monitor` and passed to running monitors. If the terminal shows the line, it is also
//! passed to the thread `serf-log` (`writer.rs`). Logging never blocks, because threads also log while the membership
//! table is locked.
#![allow(
    clippy::disallowed_methods,
    reason = "a line has its time, for people to read; no rule ever sees it"
)]

use super::lines::{LogBuffer, LogLine, build_filter};
use super::syslog::{Facility, SYSLOG_SOCKET, Syslog};
use super::wall_clock;
use super::writer::{Command, Format, Writer};
use crate::channel::{Mailbox, bounded_with_byte_limit};
use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use log::{Level, LevelFilter, Log, Metadata, Record};
use std::io::{self, Write};
use std::sync::Arc;
use std::thread::Builder;
use std::time::{Duration, Instant};

/// Maximum number of lines that wait for the log thread. Further lines are dropped and counted.
pub(super) const QUEUE_LINES: usize = 1024;
/// Maximum total size of the lines that wait for the log thread, in bytes.
pub(crate) const MAX_QUEUE_BYTES: usize = 512 * 1024;
/// Queue length at which the logger starts to drop DEBUG and TRACE lines for the terminal. The rest of the queue is
/// reserved for more important lines.
const QUEUE_LINES_FOR_DEBUG: usize = QUEUE_LINES / 2;
/// Stack size of the log thread, in bytes.
const STACK: usize = 256 * 1024;
/// Maximum time that [`Logger::print`] waits for free space in the queue.
const PRINT_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Whether the output goes to the systemd journal. If so, lines start with a priority prefix such as `<3>`.
    pub is_journal: bool,
    /// Log level for the terminal. It can be changed later with [`Logger::set_level`].
    pub level: LevelFilter,
    /// Directives in the syntax of `env_logger`, normally the value of `SERF_LOG`.
    pub directives: Option<String>,
    pub format: Format,
    /// Syslog facility, or `None` if the log is not sent to syslog.
    pub syslog: Option<Facility>,
}

/// Logger of this process. All clones refer to the same log.
#[derive(Clone)]
pub struct Logger {
    lines: Arc<LogBuffer>,
    directives: Option<String>,
    /// Queue of the log thread.
    queue: Mailbox<Command>,
    /// Channel that carries no messages and disconnects when the log thread has ended.
    ended: Receiver<()>,
}

impl Logger {
    /// Starts logging to standard output, as HashiCorp's Serf does, and registers the logger with the `log` crate. From
    /// then on, all other text for standard output has to go through [`Logger::print`].
    pub fn install(options: LogOptions) -> io::Result<Logger> {
        let syslog =
            options.syslog.map(|facility| Syslog::connect(SYSLOG_SOCKET.as_ref(), facility)).transpose();
        let syslog = syslog.map_err(|e| io::Error::new(e.kind(), format!("Syslog setup failed: {e}")))?;
        let logger = Logger::start(options, io::stdout(), syslog)?;
        log::set_boxed_logger(Box::new(logger.clone())).map_err(io::Error::other)?;
        Ok(logger)
    }

    /// Starts the log thread. The terminal shows no lines until [`Logger::release_held_lines`] is called.
    pub(super) fn start(
        options: LogOptions,
        terminal: impl Write + Send + 'static,
        syslog: Option<Syslog>,
    ) -> io::Result<Logger> {
        let channel = bounded_with_byte_limit(QUEUE_LINES, MAX_QUEUE_BYTES, Command::memory_size);
        let (queue, commands) = Mailbox::with_parking(channel);
        let (ended_sender, ended) = bounded(0);
        let LogOptions { level, directives, format, is_journal, .. } = options;
        let lines = Arc::new(LogBuffer::new(level, directives.as_deref()));
        let writer = Writer {
            commands,
            lines: Arc::clone(&lines),
            terminal: Box::new(terminal),
            format,
            is_journal,
            syslog,
            held: Some(Vec::new()),
            pending: Vec::new(),
        };
        let thread = Builder::new().name("serf-log".into()).stack_size(STACK).spawn(move || {
            writer.run();
            drop(ended_sender);
        });
        thread.map_err(|why| {
            let why = explain_spawn_error(why);
            io::Error::new(why.kind(), format!("Failed to start the log thread: {why}"))
        })?;
        Ok(Logger { lines, directives, queue, ended })
    }

    /// Writes `text` to the terminal without a timestamp. The text goes through the same queue as log lines, but is not
    /// held back during startup. The `prefix`, such as an arrow or an indentation, is left out in the JSON format.
    ///
    /// Used for the lines that the agent prints when it starts. Only the log thread may write to the terminal, because
    /// the terminal can be a pipe that nobody reads. Waits for up to a quarter of a second if the queue is full.
    pub fn print(&self, prefix: &'static str, text: impl Into<String>) {
        if !self.queue.send_timeout(Command::Print { prefix, text: text.into() }, PRINT_TIMEOUT) {
            self.lines.count_dropped_line();
        }
    }

    /// Writes the lines that were held back during startup, and stops holding lines back.
    pub fn release_held_lines(&self) {
        self.queue.send_timeout(Command::ReleaseHeldLines, PRINT_TIMEOUT);
    }

    /// Changes the log level for the terminal. The directives from `SERF_LOG` still override it.
    pub fn set_level(&self, level: LevelFilter) {
        self.lines.state.lock().filter = build_filter(level, self.directives.as_deref());
    }

    /// Sets the callback that receives all log lines that are at least as severe as `up_to`. The callback runs in the
    /// thread that logs the line.
    ///
    /// The callback must not block, log, or call this logger.
    pub fn set_monitor(&self, up_to: LevelFilter, monitor: impl Fn(&Arc<LogLine>) + Send + 'static) {
        self.lines.state.lock().monitor = Some((up_to, Box::new(monitor)));
    }

    /// Returns the most recent log lines, including DEBUG lines, oldest first.
    pub fn recent_lines(&self) -> Vec<Arc<LogLine>> {
        self.lines.state.lock().recent.iter().cloned().collect()
    }

    /// Writes all lines that were logged before this call, including those that were held back, and stops the thread.
    ///
    /// Returns whether the thread has ended within `timeout`. The timeout lets the process exit even if the terminal
    /// blocks. Lines that are logged later are dropped.
    pub fn stop(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        // If the logger has already been stopped, sending fails. This is not an error.
        self.queue.send_timeout(Command::Stop, timeout);
        self.ended.recv_deadline(deadline) == Err(RecvTimeoutError::Disconnected)
    }

    /// Returns whether the log thread has taken all lines from its queue.
    #[cfg(test)]
    pub(super) fn queue_is_empty(&self) -> bool {
        self.queue.len() == 0
    }
}

impl Log for Logger {
    /// Always returns true, because the `log` crate has already checked the maximum level.
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let at = wall_clock::now();
        let Some(line) = self.lines.store_line(record, at) else { return };
        let has_room = record.level() < Level::Debug || self.queue.len() < QUEUE_LINES_FOR_DEBUG;
        if !has_room || !self.queue.send_timeout(Command::Line(at, line), Duration::ZERO) {
            self.lines.count_dropped_line();
        }
    }

    /// Does nothing, because threads must not wait when they log. [`Logger::stop`] writes the remaining lines.
    fn flush(&self) {}
}

/// Adds a hint to the error if the system refuses to start another thread or process.
pub(crate) fn explain_spawn_error(why: io::Error) -> io::Error {
    if why.kind() != io::ErrorKind::WouldBlock {
        return why;
    }
    let hint = "too many processes and threads? see ulimit -u, and pids.max of the control group";
    io::Error::new(why.kind(), format!("{why} ({hint})"))
}
