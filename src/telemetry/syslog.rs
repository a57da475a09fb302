//! Sends log lines to syslog (RFC 3164) through the Unix socket of this host.
//!
//! Sending never blocks. If the socket is missing or full, lines are dropped and counted.
#![allow(clippy::disallowed_methods, reason = "belongs to the log thread, which does its own I/O")]

use super::counters;
use super::timestamps::TimeFormatter;
use super::wall_clock;
use crate::model::{Problem, problem};
use log::Level;
use mio::net::UnixStream;
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// Path of the syslog socket on Linux.
pub(super) const SYSLOG_SOCKET: &str = "/dev/log";

/// Checks that a syslog daemon is listening. An agent with `enable_syslog` does not start without one.
#[cfg(feature = "programs")]
pub(crate) fn check_syslog() -> io::Result<()> {
    Socket::open(SYSLOG_SOCKET.as_ref()).map(drop)
}

/// Sends an error directly to syslog, as a single line. Bypasses the log thread, which may not have started yet. Does
/// nothing if no syslog daemon is listening.
#[cfg(feature = "programs")]
pub(crate) fn send_error_to_syslog(facility: Facility, message: &str) {
    if let Ok(mut syslog) = Syslog::connect(SYSLOG_SOCKET.as_ref(), facility) {
        let timestamp = TimeFormatter::from_environment().syslog_timestamp(wall_clock::now());
        syslog.write(&timestamp, Level::Error, &message.replace(char::is_control, " "));
    }
}

#[derive(Debug)]
pub(super) struct Syslog {
    path: PathBuf,
    facility: Facility,
    socket: Socket,
}

#[derive(Debug)]
enum Socket {
    Datagram(UnixDatagram),
    Stream(UnixStream),
}

impl Syslog {
    /// Connects to syslog. Returns an error if syslog is not running.
    pub(super) fn connect(path: &Path, facility: Facility) -> io::Result<Syslog> {
        Ok(Syslog { path: path.to_path_buf(), facility, socket: Socket::open(path)? })
    }

    /// Sends a line in the format of HashiCorp's Serf: priority, time, program and process id. If this fails, the line
    /// is counted as dropped.
    pub(super) fn write(&mut self, timestamp: &str, level: Level, message: &str) {
        // Map the level to a syslog severity. As in HashiCorp's Serf, INFO becomes NOTICE.
        let severity = 2 + level as usize;
        let priority = usize::from(self.facility.0) * 8 + severity;
        let line = format!("<{priority}>{timestamp} serf[{}]: {message}\n", std::process::id());
        let sent = self.socket.send(&line).or_else(|e| match e.kind() {
            io::ErrorKind::WouldBlock => Err(e),
            _ => {
                // Syslog has probably been restarted. Connect to its new socket.
                self.socket = Socket::open(&self.path)?;
                self.socket.send(&line)
            }
        });
        if sent.is_err() {
            counters::SYSLOG_LINES_DROPPED.inc();
        }
    }
}

impl Socket {
    fn open(path: &Path) -> io::Result<Socket> {
        let datagram = UnixDatagram::unbound()?;
        datagram.set_nonblocking(true)?;
        match datagram.connect(path) {
            Ok(()) => Ok(Socket::Datagram(datagram)),
            // The socket exists, but has the type SOCK_STREAM.
            Err(e) if e.raw_os_error() == Some(rustix::io::Errno::PROTOTYPE.raw_os_error()) => {
                // mio's `connect` does not block, unlike that of the standard library.
                UnixStream::connect(path).map(Socket::Stream)
            }
            Err(e) => Err(io::Error::new(e.kind(), format!("{}: {e}", path.display()))),
        }
    }

    fn send(&mut self, line: &str) -> io::Result<()> {
        let sent = match self {
            Socket::Datagram(socket) => socket.send(line.as_bytes())?,
            Socket::Stream(socket) => socket.write(line.as_bytes())?,
        };
        // After a partial write, the next line on this connection would be appended to the incomplete one. Return an
        // error, so that the caller reconnects.
        if sent == line.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }
}

/// Syslog facility, identified by its numeric code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facility(pub(super) u8);

/// Names of the syslog facilities, indexed by their codes. The codes 12 to 15 have no name.
const NAMES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP", "",
    "", "", "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

impl Facility {
    pub const LOCAL0: Facility = Facility(16);
}

impl FromStr for Facility {
    type Err = Problem;

    /// Parses the name of a facility in upper or lower case.
    fn from_str(text: &str) -> Result<Self, Problem> {
        let named = (0..).zip(NAMES).filter(|(_, name)| !name.is_empty());
        let found = named.clone().find(|(_, name)| name.eq_ignore_ascii_case(text));
        found.map(|(code, _)| Facility(code)).ok_or_else(|| {
            let names: Vec<&str> = named.map(|(_, name)| name).collect();
            problem!("Invalid syslog facility: {text}. Valid facilities are: [{}]", names.join(" "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::net::UnixListener;
    use std::time::{Duration, Instant};

    const TIMEOUT: Duration = Duration::from_secs(10);

    struct TestSocket(tempfile::TempDir);

    impl TestSocket {
        fn new() -> TestSocket {
            TestSocket(tempfile::tempdir().unwrap())
        }

        fn path(&self) -> PathBuf {
            self.0.path().join("log")
        }

        fn listen(&self) -> UnixDatagram {
            let _ = std::fs::remove_file(self.path());
            let listener = UnixDatagram::bind(self.path()).unwrap();
            listener.set_read_timeout(Some(TIMEOUT)).unwrap();
            listener
        }

        fn connect(&self) -> io::Result<Syslog> {
            let facility = "DAEMON".parse().unwrap();
            Syslog::connect(&self.path(), facility)
        }
    }

    const STAMP: &str = "Nov 22 15:41:34";

    fn receive(listener: &UnixDatagram) -> String {
        let mut buffer = [0; 8192];
        let n = listener.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..n].to_vec()).unwrap()
    }

    #[test]
    fn lines_have_format_of_hashicorp_serf() {
        let socket = TestSocket::new();
        assert!(socket.connect().is_err(), "connecting succeeds without a listener");
        let listener = socket.listen();
        let mut syslog = socket.connect().unwrap();
        let levels = [Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace];
        for (level, priority) in levels.into_iter().zip([27, 28, 29, 30, 31]) {
            syslog.write(STAMP, level, "agent: Serf agent starting");
            let line = receive(&listener);
            let process = std::process::id();
            assert_eq!(line, format!("<{priority}>{STAMP} serf[{process}]: agent: Serf agent starting\n"));
        }
    }

    #[test]
    fn sending_works_again_after_syslog_restart() {
        let socket = TestSocket::new();
        let first = socket.listen();
        let mut syslog = socket.connect().unwrap();
        drop(first);
        // Wait until the old socket is really closed. A child process forked by a parallel test can inherit the socket
        // and keep it open briefly.
        let started = Instant::now();
        while socket.connect().is_ok() {
            assert!(started.elapsed() < TIMEOUT);
        }
        let second = socket.listen();
        syslog.write(STAMP, Level::Info, "agent: still here");
        assert!(receive(&second).contains("still here"));
    }

    #[test]
    fn missing_or_blocked_syslog_drops_lines_without_delay() {
        let socket = TestSocket::new();
        let listener = socket.listen();
        let mut syslog = socket.connect().unwrap();
        let before = counters::SYSLOG_LINES_DROPPED.value();
        let started = Instant::now();
        // The listener does not read, so the kernel buffers only a few lines.
        for _ in 0..2000 {
            syslog.write(STAMP, Level::Info, "agent: into the void");
        }
        assert!(counters::SYSLOG_LINES_DROPPED.value() > before);
        let _ = std::fs::remove_file(socket.path());
        drop(listener);
        let before = counters::SYSLOG_LINES_DROPPED.value();
        for _ in 0..2000 {
            syslog.write(STAMP, Level::Info, "agent: into the void");
        }
        assert!(counters::SYSLOG_LINES_DROPPED.value() >= before + 2000);
        assert!(started.elapsed() < TIMEOUT);
    }

    #[test]
    fn stream_socket_is_used_if_syslog_requires_it() {
        let socket = TestSocket::new();
        let listener = UnixListener::bind(socket.path()).unwrap();
        let mut syslog = socket.connect().unwrap();
        syslog.write(STAMP, Level::Warn, "agent: over a stream");
        let (mut stream, _) = listener.accept().unwrap();
        drop(syslog);
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        assert!(text.starts_with("<28>") && text.ends_with(": agent: over a stream\n"), "{text}");
    }

    #[test]
    fn facilities_have_same_names_as_in_hashicorp_serf() {
        let code = |name: &str| name.parse::<Facility>().map(|facility| facility.0).ok();
        assert_eq!(["KERN", "daemon", "FTP", "LOCAL0", "local7"].map(code), [0, 3, 11, 16, 23].map(Some));
        assert_eq!(["LOCAL8", "LOCAL", "", "16"].map(code), [None; 4]);
        let why = "LOCAL8".parse::<Facility>().unwrap_err();
        assert!(
            why.starts_with("Invalid syslog facility: LOCAL8. Valid facilities are: [KERN USER"),
            "{why}"
        );
        assert!(why.ends_with("FTP LOCAL0 LOCAL1 LOCAL2 LOCAL3 LOCAL4 LOCAL5 LOCAL6 LOCAL7]"), "{why}");
    }
}
