//! The guard: a process that kills the process group of a script if the agent dies. Without it, the `start` script of a
//! dead agent could end after the `stop` script of the next one.

use super::script_command::{IfMultiline, script_command};
use crate::model::Text;
use crate::system::shell::{ShellProcess, shell_command};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// Beginning of a guarded script, which waits for [`Guard::READY`].
const AWAIT_GUARD: &str = "read -r _ || { echo 'the agent could not start a second process'; exit 1; }; ";

/// Shell script of the guard process. If the agent dies, `read` fails at the end of the input, and the guard kills its
/// process group.
const GUARD: &str = "trap '' TERM; read -r _ || kill -KILL 0";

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
    pub(super) fn spawn(script: &ShellProcess) -> io::Result<Guard> {
        let mut command = shell_command(&GUARD.into());
        command.process_group(script.pid().as_raw_nonzero().get());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(Guard)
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
