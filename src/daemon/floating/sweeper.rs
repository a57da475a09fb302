//! The sweeper: a process of this program that removes expired floating IPv6 addresses if the agent is killed or
//! frozen.
//!
//! Linux checks the lifetimes of IPv6 addresses with a deferrable timer, which does not wake an idle processor. On a
//! quiet host, such an address can stay for two seconds after its lifetime, and so outlast the votes. IPv4 has no such
//! delay.
//!
//! The sweeper removes only what the kernel itself reports as expired, so it needs no configuration. Its input is a
//! socket, on which the agent sends a byte before each check of the addresses that it holds.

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

/// First argument of the program when it runs as the sweeper. It is internal, and may change with each release.
pub(in crate::daemon) const SWEEPER_FLAG: &str = "--sweep-addresses";

/// Interval between two sweeps. It is well below [`ADDRESS_EXPIRY_DELAY`](crate::election::ADDRESS_EXPIRY_DELAY).
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which the sweeper keeps removing expired addresses after the agent last sent it a byte.
const SWEEP_TIME: Duration = MAX_ADDRESS_LIFETIME.saturating_mul(2);

/// Handle of the agent's sweeper, which starts on first use and ends after the agent.
#[derive(Default)]
pub(super) struct Sweeper {
    /// Process, and the socket of its input.
    process: Option<(Process, UnixStream)>,
    /// Error of the last launch, until another launch has succeeded.
    failure: Option<Problem>,
}

enum Process {
    Launching(Pending<io::Result<Child>>),
    Running(Child),
}

impl Sweeper {
    /// Launches the sweeper, unless it is running. Returns the socket of its input, which can be used during the launch.
    pub(super) fn start(&mut self, launcher: &mut Launcher) -> io::Result<&UnixStream> {
        self.update_process();
        let process = self.process.take().map_or_else(|| launch(launcher), Ok)?;
        let (_, socket) = self.process.insert(process);
        self.failure.as_ref().map_or(Ok(socket), |why| Err(io::Error::other(why.to_string())))
    }

    /// Takes over the result of a launch, and forgets a process that has ended.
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
            // This fails if the agent is process 1, and has reaped the sweeper as an orphan.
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
        // The agent must not wait for a process that hangs. These calls fail only if the sweeper has been reaped.
        let _ = child.kill().and_then(|()| child.try_wait());
        self.process = None;
        self.start(launcher)?.write_all(&[0])
    }
}

/// Returns whether the sweeper process is running. The sweeper never writes to the socket, so a read returns
/// `WouldBlock` while it runs. After it has exited, the read returns the end of the file, or another error if input was
/// left unread.
fn is_connected(mut socket: &UnixStream) -> bool {
    socket.read(&mut [0]).is_err_and(|why| why.kind() == io::ErrorKind::WouldBlock)
}

fn launch(launcher: &mut Launcher) -> io::Result<(Process, UnixStream)> {
    let (socket, input) = UnixStream::pair()?;
    socket.set_nonblocking(true)?;
    // With a name and a process group of its own, the sweeper does not get the signals that are meant for the agent.
    let mut command = own_program("serf-sweeper");
    command.arg(SWEEPER_FLAG).process_group(0);
    command.stdin(OwnedFd::from(input)).stdout(Stdio::null()).stderr(Stdio::null());
    Ok((Process::Launching(launcher.submit(move || spawn(&mut command))?), socket))
}

/// Runs the sweeper until the agent has ended and its addresses are gone.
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
