//! The guard: a process that kills the processes of a script if the agent dies. Without it, the `start` script of a
//! dead agent could end after the `stop` script of the next one.

use super::script_command::{IfMultiline, script_command};
use crate::model::Text;
use crate::system::process_groups::ProcessGroups;
use crate::system::shell::{OWN_PROGRAM, ShellProcess};
use crate::system::spawn::spawn;
use rustix::process::{Pid, Signal, getpgrp, setpgid};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};

/// Beginning of a guarded script, which waits for [`Guard::READY`].
const AWAIT_GUARD: &str = "read -r _ || exit 1; ";

/// First argument of the program when a guard runs it. It is internal, and may change with each release.
pub(in crate::daemon) const KILLER_FLAG: &str = "--kill-script";

#[derive(Debug)]
pub(super) struct Guard(Child);

impl Guard {
    /// Input that lets a guarded script begin. If its input ends without this line, the script fails.
    pub(super) const READY: &[u8] = b"\n";

    /// Returns the command that runs `script` as soon as it has read [`Guard::READY`].
    pub(super) fn guarded_command(script: &Text) -> Command {
        script_command(AWAIT_GUARD, script, IfMultiline::Evaluate)
    }

    /// Starts a guard in the process group of a script.
    ///
    /// If the agent dies, `read` fails at the end of the input. The guard then runs this program, which it holds open as
    /// its standard output, because an upgrade can replace the file. If that fails, the guard kills only its own group.
    pub(super) fn spawn(script: &mut ShellProcess) -> io::Result<Guard> {
        let text = format!("trap '' TERM; read -r _ || {{ /proc/self/fd/1 {KILLER_FLAG}; kill -KILL 0; }}");
        let mut command = script_command("", &text.into(), IfMultiline::Evaluate);
        command.process_group(script.pid().as_raw_nonzero().get());
        command.stdout(File::open(OWN_PROGRAM).map_or(Stdio::null(), Stdio::from));
        let guard = spawn(command.stdin(Stdio::piped()).stderr(Stdio::null()))?;
        script.guard = Some(Pid::from_child(&guard));
        Ok(Guard(guard))
    }

    /// Makes the guard end without killing anything. Returns its process, which the caller has to reap.
    pub(super) fn dismiss(mut self) -> Child {
        if let Some(mut input) = self.0.stdin.take() {
            // Writing fails if the guard was killed together with the script.
            let _ = input.write_all(b"\n");
        }
        self.0
    }
}

/// Kills the script in whose process group a guard has started this process.
pub(in crate::daemon) fn run_killer() -> ExitCode {
    let mut groups = ProcessGroups::below(getpgrp());
    // This process leaves the group, because it would otherwise die of its first signal.
    if setpgid(None, None).is_err() {
        return ExitCode::FAILURE;
    }
    groups.send(Signal::KILL);
    ExitCode::SUCCESS
}
