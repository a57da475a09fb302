//! The sweeper is a helper process that removes expired floating IPv6 addresses, even if the agent is killed or frozen.
//!
//! Linux expires IPv6 addresses with a deferrable timer, which does not wake an idle CPU. On a quiet host, an address
//! can therefore linger for two seconds past its lifetime, by which time another leader may have been elected. IPv4 has
//! no such delay.
//!
//! The sweeper removes only addresses that the kernel reports as expired, so it needs no configuration. Its standard
//! input is a socket. The agent activates the sweeper by writing a byte to it each time it checks the addresses that it
//! holds.

use crate::daemon::launcher::{Launcher, Pending};
use crate::daemon::signals::{ignore_unused_signals, survive_signals};
use crate::model::{Moment, Problem};
use crate::system::clock::Clock;
use crate::system::netlink::Netlink;
use crate::system::shell::own_program;
use crate::system::spawn::spawn;
use crate::tasks::floating::MAX_ADDRESS_LIFETIME;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Internal flag that makes this program run as the sweeper process. It may change between releases.
pub(in crate::daemon) const SWEEPER_FLAG: &str = "--sweep-addresses";

/// Interval at which the sweeper looks for expired addresses. It is well below
/// [`ADDRESS_EXPIRY_DELAY`](crate::election::ADDRESS_EXPIRY_DELAY), the time that elections allow for an expired
/// address to disappear.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which the sweeper process stays active after each activation by the agent (one byte on its standard input).
const SWEEP_TIME: Duration = MAX_ADDRESS_LIFETIME.saturating_mul(2);

/// Handle to the sweeper process, which is started on first use and outlives the agent.
#[derive(Default)]
pub(super) struct Sweeper {
    /// The sweeper process, and the socket that is connected to its standard input.
    process: Option<(Process, UnixStream)>,
    /// Error from the last failed launch. Cleared when a launch succeeds.
    failure: Option<Problem>,
}

enum Process {
    Launching(Pending<io::Result<Child>>),
    Running(Child),
}

impl Sweeper {
    /// Launches the sweeper process if it is not running. Returns the socket that is connected to its standard input.
    /// The socket accepts writes even before the launch has completed.
    pub(super) fn start(&mut self, launcher: &mut Launcher) -> io::Result<&UnixStream> {
        self.update_process();
        let process = self.process.take().map_or_else(|| launch(launcher), Ok)?;
        let (_, socket) = self.process.insert(process);
        self.failure.as_ref().map_or(Ok(socket), |why| Err(io::Error::other(why.to_string())))
    }

    /// Collects the result of a pending launch, and clears `process` if the sweeper has exited.
    fn update_process(&mut self) {
        let Some((process, socket)) = &mut self.process else { return };
        if let Process::Launching(launch) = process {
            match launch.take() {
                Some(Ok(child)) => {
                    *process = Process::Running(child);
                    self.failure = None;
                }
                Some(Err(why)) => {
                    self.process = None;
                    self.failure = Some(Problem::new(why));
                    return;
                }
                None => return,
            }
        }
        if let Process::Running(child) = process
            && !is_connected(socket)
        {
            // Reap the sweeper. This fails only if the agent is PID 1 and has already reaped it along with the orphans.
            let _ = child.try_wait();
            self.process = None;
        }
    }

    /// Makes the sweeper process remove expired addresses for the next [`SWEEP_TIME`]. Restarts the process if the
    /// write fails, as when the process has stopped reading its input.
    pub(super) fn activate(&mut self, launcher: &mut Launcher) -> io::Result<()> {
        let written = self.start(launcher)?.write_all(&[0]);
        let (Err(_), Some((Process::Running(child), _))) = (&written, &mut self.process) else {
            return written;
        };
        // Kill the sweeper, but do not block on it, because it may be hanging. An error means that it was already
        // reaped.
        let _ = child.kill().and_then(|()| child.try_wait());
        self.process = None;
        self.start(launcher)?.write_all(&[0])
    }
}

/// Returns whether the sweeper process is running, by reading from its socket. The sweeper never writes to the socket,
/// so the read returns `WouldBlock` as long as the process is alive. End of file or any other error means that it has
/// exited.
fn is_connected(mut socket: &UnixStream) -> bool {
    socket.read(&mut [0]).is_err_and(|why| why.kind() == io::ErrorKind::WouldBlock)
}

fn launch(launcher: &mut Launcher) -> io::Result<(Process, UnixStream)> {
    let (socket, input) = UnixStream::pair()?;
    socket.set_nonblocking(true)?;
    // Give the sweeper its own process name and process group, so that it does not receive signals meant for the agent.
    let mut command = own_program("serf-sweeper");
    command.arg(SWEEPER_FLAG).process_group(0);
    command.stdin(OwnedFd::from(input)).stdout(Stdio::null()).stderr(Stdio::null());
    Ok((Process::Launching(launcher.submit(move || spawn(&mut command))?), socket))
}

/// Entry point of the sweeper process. Runs until the agent has exited and its floating addresses have been removed.
pub(in crate::daemon) fn run_sweeper() -> io::Result<()> {
    ignore_unused_signals();
    survive_signals();
    let clock = Clock::start();
    let mut netlink = Netlink::open()?;
    let mut agent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut until = Moment::ZERO;
    loop {
        agent.set_read_timeout((clock.now() < until).then_some(SWEEP_INTERVAL))?;
        match agent.read(&mut [0; 64]) {
            Ok(0) => break,
            Ok(_) => until = clock.now() + SWEEP_TIME,
            // The read has timed out, or a signal has arrived. A failed sweep is ignored, because the next sweep tries
            // again.
            Err(_) => drop(sweep(&mut netlink)),
        }
    }
    while clock.now() < until && !matches!(sweep(&mut netlink), Ok(0)) {
        std::thread::sleep(SWEEP_INTERVAL);
    }
    Ok(())
}

/// Removes the floating IPv6 addresses that have expired. Returns the number of remaining addresses.
fn sweep(netlink: &mut Netlink) -> io::Result<usize> {
    let mut remaining = 0;
    for address in netlink.addresses()?.iter().filter(|it| it.is_floating && it.network.ip.is_ipv6()) {
        if address.has_expired {
            netlink.remove(address.interface, address.network)?;
        } else {
            remaining += 1;
        }
    }
    Ok(remaining)
}
