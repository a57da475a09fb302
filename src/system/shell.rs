//! Runs a shell command and enforces its time limit by sending SIGTERM and then SIGKILL. Starting the command is the
//! only blocking operation.
//!
//! A command usually leads its own process group, so that it can be ended together with the processes that it has
//! started (`process_groups.rs`). After SIGTERM, the shell process is not reaped until the group has also received
//! SIGKILL. This keeps the group id reserved, so that SIGKILL cannot hit an unrelated process group.

use super::process_groups::{ProcessGroups, TimeoutGroups};
use super::spawn::spawn;
use crate::model::{Moment, Text};
use crate::telemetry::explain_spawn_error;
use rustix::process::{self, Pid, Signal, WaitId, WaitIdOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

pub(crate) const SHELL: &str = "/bin/sh";

/// Path of this program, even after an upgrade has replaced its file.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";

/// Time between SIGTERM and SIGKILL for a command that has run for too long.
pub(crate) const TERM_GRACE: Duration = Duration::from_secs(2);

/// Interval for polling whether a command's processes have exited after SIGTERM. Polling is necessary because there is
/// no SIGCHLD for grandchildren.
const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum time to wait until a killed command has ended. Only a process that hangs in the kernel takes longer.
pub(crate) const REAP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the command that runs `script` in the shell.
pub(crate) fn shell_command(script: &Text) -> Command {
    let mut command = Command::new(SHELL);
    command.arg("-c").arg(script.as_os_str());
    command
}

/// Returns the command that runs this program, with `name` as its name in the list of processes.
pub(crate) fn own_program(name: &str) -> Command {
    let mut command = Command::new(OWN_PROGRAM);
    command.arg0(name);
    command
}

/// Adds the shell's path and a hint to an error from [`ShellProcess::spawn`]. The returned error keeps its kind, but
/// loses the OS error code.
pub(crate) fn explain_shell_error(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{SHELL}: {}", explain_spawn_error(error)))
}

/// Process group in which a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessGroup {
    /// The command leads a new group, and signals reach all its [`ProcessGroups`].
    Own,
    /// The command stays in the group of this process, and signals reach only the shell.
    Inherited,
}

/// State of the pipe from which the caller reads the output of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Open,
    /// The output has ended, or the caller does not read it.
    Closed,
}

#[derive(Debug)]
pub(crate) struct ShellProcess {
    child: Child,
    /// `None` with [`ProcessGroup::Inherited`].
    groups: Option<ProcessGroups>,
    /// Helper process that the caller has placed in the command's process group. It is ignored when checking whether
    /// all of the command's processes have exited.
    pub(crate) guard: Option<Pid>,
    /// What happens to `timeout` commands started by the script when the script's time limit expires. An earlier call
    /// of [`ShellProcess::terminate`] ignores this setting, and always terminates them.
    pub(crate) at_time_limit: TimeoutGroups,
    /// PIDs of the `timeout` commands that were left running when the time limit expired.
    pub(crate) spared: Vec<Pid>,
    stage: ProcessStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessStage {
    Running {
        until: Moment,
    },
    /// The process has received SIGTERM.
    Ending {
        kill_at: Moment,
        poll_at: Moment,
    },
    /// The process has received SIGKILL.
    Killed {
        give_up_at: Moment,
    },
    /// The time limit has expired, but the process is left running. The shell has replaced itself with the `timeout`
    /// command, which enforces a limit of its own.
    Spared,
    /// The process has been reaped. The status is `None` if the system did not report it.
    Reaped(Option<ExitStatus>),
}

/// Result of [`ShellProcess::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Running,
    /// The time limit has expired, and SIGTERM was sent. Depending on `at_time_limit`, processes that run under the
    /// `timeout` command are left running. This state is returned only once.
    TimedOut,
    /// The process has not ended although it was killed. Reported once.
    Hanging,
    Ended,
}

impl ShellProcess {
    /// Starts a command that was created by [`shell_command`]. The command may run until `deadline`.
    pub(crate) fn spawn(
        command: &mut Command,
        group: ProcessGroup,
        deadline: Moment,
    ) -> io::Result<ShellProcess> {
        if group == ProcessGroup::Own {
            command.process_group(0);
        }
        let child = spawn(command)?;
        let groups = (group == ProcessGroup::Own).then(|| ProcessGroups::below(Pid::from_child(&child)));
        Ok(ShellProcess {
            child,
            groups,
            guard: None,
            at_time_limit: TimeoutGroups::Ended,
            spared: Vec::new(),
            stage: ProcessStage::Running { until: deadline },
        })
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Returns the time at which [`ShellProcess::poll`] has to be called even if the process has not ended.
    pub(crate) fn deadline(&self) -> Moment {
        match self.stage {
            ProcessStage::Running { until: at } | ProcessStage::Killed { give_up_at: at } => at,
            ProcessStage::Ending { kill_at, poll_at } => kill_at.min(poll_at),
            ProcessStage::Spared | ProcessStage::Reaped(_) => Moment::ZERO,
        }
    }

    /// Checks whether the process has ended, and sends the signals that are due.
    pub(crate) fn poll(&mut self, now: Moment, output: Output) -> Progress {
        if let ProcessStage::Ending { kill_at, .. } = self.stage {
            // Wait until the grace period ends or all processes have exited. Without `/proc`, assume that processes are
            // still running as long as the output pipe is open.
            if now < kill_at
                && (!self.has_exited() || self.has_running_process().unwrap_or(output == Output::Open))
            {
                self.stage = ProcessStage::Ending { kill_at, poll_at: now + GROUP_POLL_INTERVAL };
                return Progress::Running;
            }
            // Send SIGKILL even if the process group looks empty, in case the check has missed a process. This is the
            // last safe moment: once the shell is reaped, its group id can be reused by unrelated processes.
            self.send_signal(Signal::KILL);
            self.stage = ProcessStage::Killed { give_up_at: now + REAP_TIMEOUT };
        }
        if self.try_reap() {
            return Progress::Ended;
        }
        match self.stage {
            ProcessStage::Running { until } if now >= until => {
                self.enforce_time_limit(now);
                Progress::TimedOut
            }
            ProcessStage::Spared => Progress::Ended,
            ProcessStage::Killed { give_up_at } if now >= give_up_at => {
                self.stage = ProcessStage::Killed { give_up_at: Moment::NEVER };
                Progress::Hanging
            }
            _ => Progress::Running,
        }
    }

    fn enforce_time_limit(&mut self, now: Moment) {
        if self.at_time_limit == TimeoutGroups::Spared
            && let Some(groups) = &mut self.groups
        {
            self.spared = groups.spare_timeout_groups();
        }
        if self.spared.contains(&self.pid()) {
            self.stage = ProcessStage::Spared;
        } else {
            self.terminate(now, TERM_GRACE);
        }
    }

    /// Returns whether the process was left running after its time limit because it is a `timeout` command. The caller
    /// must reap it later.
    pub(crate) fn is_spared(&self) -> bool {
        self.stage == ProcessStage::Spared
    }

    pub(crate) fn into_child(self) -> Child {
        self.child
    }

    /// Sends SIGKILL at once. Returns the process, which the caller has to reap.
    pub(crate) fn kill(mut self) -> Child {
        self.send_signal(Signal::KILL);
        self.child
    }

    pub(crate) fn extend_time_limit(&mut self, extension: Duration) {
        if let ProcessStage::Running { until } = &mut self.stage {
            *until += extension;
        }
    }

    /// Sends SIGTERM unless it was already sent, and schedules SIGKILL for no later than `grace` from now. Returns
    /// whether this call sent SIGTERM.
    pub(crate) fn terminate(&mut self, now: Moment, grace: Duration) -> bool {
        let is_running = matches!(self.stage, ProcessStage::Running { .. });
        if is_running {
            self.send_signal(Signal::TERM);
            self.stage = ProcessStage::Ending { kill_at: now + grace, poll_at: now };
        } else if let ProcessStage::Ending { kill_at, .. } = &mut self.stage {
            *kill_at = (now + grace).min(*kill_at);
        }
        is_running
    }

    /// Reaps the process if it has exited, and returns whether it has been reaped. Between SIGTERM and SIGKILL, reaping
    /// is postponed to keep the process group id reserved.
    pub(crate) fn try_reap(&mut self) -> bool {
        if let ProcessStage::Running { .. } | ProcessStage::Killed { .. } = self.stage {
            match self.child.try_wait() {
                Ok(None) => {}
                ended => self.stage = ProcessStage::Reaped(ended.ok().flatten()),
            }
        }
        matches!(self.stage, ProcessStage::Reaped(_))
    }

    /// Returns the exit status, once the process has been reaped.
    pub(crate) fn exit_status(&self) -> Option<ExitStatus> {
        if let ProcessStage::Reaped(status) = self.stage { status } else { None }
    }

    pub(crate) fn has_no_time_limit(&self) -> bool {
        self.stage == ProcessStage::Running { until: Moment::NEVER }
    }

    /// Returns whether the process has received SIGTERM but not yet SIGKILL. It must not be reaped in this state,
    /// because its group id could be reused before SIGKILL is sent.
    pub(crate) fn is_terminating(&self) -> bool {
        matches!(self.stage, ProcessStage::Ending { .. })
    }

    /// Records that the caller has reaped the process.
    pub(crate) fn record_exit(&mut self, status: ExitStatus) {
        self.stage = ProcessStage::Reaped(Some(status));
    }

    fn has_exited(&self) -> bool {
        // `NOWAIT` leaves the process unreaped.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        !matches!(process::waitid(WaitId::Pid(self.pid()), options), Ok(None))
    }

    /// Returns whether any process of the command runs, or `None` if that is unknown.
    pub(crate) fn has_running_process(&mut self) -> Option<bool> {
        self.groups.as_mut()?.has_running_process(self.guard)
    }

    fn send_signal(&mut self, signal: Signal) {
        match &mut self.groups {
            Some(groups) => groups.send(signal),
            // The error is ignored, because it only means that no process is left to signal.
            None => process::kill_process(self.pid(), signal).unwrap_or_default(),
        }
    }
}
