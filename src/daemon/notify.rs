//! Notifications to the service manager about the state of the agent.
//!
//! With systemd (`Type=notify`), the environment variable `NOTIFY_SOCKET` names a socket for the sd_notify protocol,
//! and `WATCHDOG_USEC` may enable a watchdog. With s6 or dinit, the agent reports readiness on the file descriptor in
//! `SERF_READY_FD`. It also writes the result of each reload to the file in `SERF_RELOAD_FILE`, so that the sender of a
//! SIGHUP can see whether the reload worked. If none of these variables is set, nothing is sent.

use crate::agent::Watchdog;
use rustix::time::{ClockId, clock_gettime};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Time that the agent asks the service manager to allow for leaving the cluster and exiting. It matches the stop
/// timeout in the systemd unit file.
const LEAVE_TIME: Duration = Duration::from_secs(20);

/// Connection to the service manager, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Notifier {
    socket: Option<(UnixDatagram, SocketAddr)>,
    /// File descriptor from `SERF_READY_FD`. The agent writes a newline to it to signal readiness.
    ready: Option<File>,
    reload_file: Option<OsString>,
}

impl Notifier {
    /// Opens the socket in `NOTIFY_SOCKET` and the file descriptor in `SERF_READY_FD`. A socket name that starts with
    /// `@` is an abstract name, all others are paths.
    pub(crate) fn from_environment() -> Notifier {
        let notifier = open_from_env("NOTIFY_SOCKET", Notifier::new).unwrap_or_default();
        let reload_file = std::env::var_os("SERF_RELOAD_FILE");
        Notifier { ready: open_from_env("SERF_READY_FD", open_inherited_fd), reload_file, ..notifier }
    }

    fn new(name: &OsStr) -> io::Result<Notifier> {
        let addr = match name.as_bytes().split_first() {
            Some((b'@', name)) => abstract_socket_addr(name)?,
            Some((b'/', _)) => SocketAddr::from_pathname(name)?,
            _ => return Err(io::Error::other("neither a path nor an abstract name")),
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Notifier { socket: Some((socket, addr)), ..Notifier::default() })
    }

    /// Notifies the service manager that the agent is ready, at the start or after a reload.
    pub(crate) fn notify_ready(&mut self) {
        self.send("READY=1\nSTATUS=Running");
        if let Some(mut ready) = self.ready.take()
            && let Err(e) = ready.write_all(b"\n")
        {
            log::warn!(target: "agent", "Failed to notify the service manager: {e}");
        }
    }

    /// Writes the result of a reload to `SERF_RELOAD_FILE`. The `ExecReload` command in `serf.service` waits for this
    /// file.
    pub(crate) fn report_reload(&self, is_applied: bool) {
        let Some(path) = &self.reload_file else { return };
        if let Err(e) = std::fs::write(path, if is_applied { "applied\n" } else { "refused\n" }) {
            log::warn!(target: "agent", "Failed to notify the service manager: {e}");
        }
    }

    /// Notifies the service manager that a reload has started. Call [`Notifier::notify_ready`] when the reload is done.
    pub(crate) fn notify_reloading(&self) {
        // systemd uses the timestamp to match this notification to its reload request.
        let micros = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default().as_micros();
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}\nSTATUS=Reloading the configuration"));
    }

    /// Extends the service manager's stop timeout, so that the agent can wait up to `wait` for a script and then leave
    /// the cluster.
    pub(crate) fn extend_stop_timeout(&self, wait: Duration) {
        self.send(&format!("EXTEND_TIMEOUT_USEC={}", wait.saturating_add(LEAVE_TIME).as_micros()));
    }

    /// Sends variables of the sd_notify protocol. `STATUS` is a text that `systemctl status` shows.
    pub(crate) fn send(&self, state: &str) {
        if let Some((socket, addr)) = &self.socket
            && let Err(e) = socket.send_to_addr(state.as_bytes(), addr)
        {
            log::warn!(target: "agent", "Failed to notify the service manager: {e}");
        }
    }
}

/// Returns a function that sends regular notifications, if the service manager has enabled its watchdog for this
/// process (`WatchdogSec` in systemd). The service manager then restarts an agent that hangs.
pub(crate) fn watchdog_from_environment() -> Option<Watchdog> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let timeout = number("WATCHDOG_USEC").filter(|micros| *micros > 0)?;
    if number("WATCHDOG_PID").is_some_and(|pid| pid != u64::from(std::process::id())) {
        return None;
    }
    let notifier = open_from_env("NOTIFY_SOCKET", Notifier::new)?;
    Some(Box::new(move |now| {
        notifier.send("WATCHDOG=1");
        // Notify at a tenth of the timeout rather than the usual half. The host can then pause for up to 90% of the
        // timeout without triggering the watchdog.
        now + Duration::from_micros(timeout) / 10
    }))
}

/// Opens the resource that an environment variable names. Returns `None` if the variable is not set or the resource
/// cannot be opened.
fn open_from_env<T>(variable: &str, open: impl FnOnce(&OsStr) -> io::Result<T>) -> Option<T> {
    let value = std::env::var_os(variable)?;
    let opened = open(&value);
    opened
        .inspect_err(|e| log::warn!(target: "agent", "Cannot notify the service manager at {value:?}: {e}"))
        .ok()
}

/// Returns a copy of a file descriptor that this process has inherited.
fn open_inherited_fd(number: &OsStr) -> io::Result<File> {
    let number = number.to_str().and_then(|text| text.parse::<i32>().ok());
    let number = number.ok_or_else(|| io::Error::other("not the number of a descriptor"))?;
    // Prefer duplicating the descriptor. Opening it through `/dev/fd` fails if the pipe belongs to another user, for
    // example if a service manager running as root has created it.
    #[cfg(target_os = "linux")]
    if let Ok(copy) = duplicate_fd(number) {
        return Ok(copy);
    }
    File::options().write(true).open(format!("/dev/fd/{number}"))
}

#[cfg(target_os = "linux")]
fn duplicate_fd(number: i32) -> io::Result<File> {
    use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
    let myself = pidfd_open(getpid(), PidfdFlags::empty())?;
    Ok(File::from(pidfd_getfd(myself, number, PidfdGetfdFlags::empty())?))
}

#[cfg(target_os = "linux")]
fn abstract_socket_addr(name: &[u8]) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
fn abstract_socket_addr(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::other("only Linux has abstract names"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn receive(listener: &UnixDatagram) -> String {
        let mut buffer = [0; 1024];
        let n = listener.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..n].to_vec()).unwrap()
    }

    #[test]
    fn notifications_reach_abstract_socket() {
        let name = format!("serf-notify-{}", std::process::id());
        let listener = UnixDatagram::bind_addr(&abstract_socket_addr(name.as_bytes()).unwrap()).unwrap();
        listener.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut notifier = Notifier::new(format!("@{name}").as_ref()).unwrap();
        notifier.send("STATUS=Joining");
        notifier.notify_ready();
        notifier.notify_reloading();
        assert_eq!(receive(&listener), "STATUS=Joining");
        assert_eq!(receive(&listener), "READY=1\nSTATUS=Running");
        let reloading = receive(&listener);
        let micros = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap();
        assert!(micros.split('\n').next().unwrap().parse::<u64>().unwrap() > 0, "{reloading}");
    }

    #[test]
    fn missing_service_manager_is_no_error() {
        Notifier::default().notify_ready();
        assert!(Notifier::new("vsock:2:1".as_ref()).is_err());
        assert!(Notifier::new("".as_ref()).is_err());
        Notifier::new("/nonexistent/notify".as_ref()).unwrap().notify_ready();
    }
}
