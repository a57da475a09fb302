//! Output that programs write after the end of the script that has started them. A program dies of SIGPIPE if nobody
//! reads its output, so a `cat` process drops it. Unlike a thread, that process outlives the agent.

use super::kind::LateOutput;
use crate::model::{Moment, Text};
use crate::system::shell::shell_command;
use crate::tasks::ScriptId;
use crate::telemetry::RateLimit;
use mio::unix::pipe::Receiver;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Maximum number of readers for one script with [`LateOutput::DiscardedUpToLimit`].
const MAX_READERS: usize = 16;

/// Minimum interval between two warnings about one script.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Pipe to which a process of a script can still write.
pub(super) struct OpenOutput {
    pub(super) pipe: Receiver,
    pub(super) script: Text,
    pub(super) rule: LateOutput,
}

/// Starts a process that reads a pipe to its end, and drops the data.
pub(super) fn spawn_reader(pipe: Receiver) -> io::Result<Child> {
    pipe.set_nonblocking(false)?;
    let mut command = shell_command(&"exec cat".into());
    command.stdin(OwnedFd::from(pipe)).process_group(0);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// The agent's processes of [`spawn_reader`], until they have been reaped.
pub(super) struct OutputReaders {
    readers: Vec<(ScriptId, Child)>,
    warning_limit: RateLimit<Text>,
}

impl OutputReaders {
    pub(super) fn new() -> OutputReaders {
        OutputReaders { readers: Vec::new(), warning_limit: RateLimit::new(1, WARNING_INTERVAL) }
    }

    /// Passes the pipe to a new reader. If that is not possible, closes the pipe and logs a warning.
    pub(super) fn discard(&mut self, id: &ScriptId, output: OpenOutput, now: Moment) {
        let OpenOutput { pipe, script, rule } = output;
        let count = self.readers.iter().filter(|(other, _)| other == id).count();
        let why = if rule == LateOutput::DiscardedUpToLimit && count >= MAX_READERS {
            format!(
                "{MAX_READERS} earlier runs have left programs behind; start a program only if it does not run yet"
            )
        } else {
            match spawn_reader(pipe) {
                Ok(reader) => return self.readers.push((id.clone(), reader)),
                Err(why) => why.to_string(),
            }
        };
        if let Some(passed) = self.warning_limit.allow(script.clone(), "closed", now) {
            log::warn!(
                target: "agent", "A program of the script '{script}' may end when it next prints something: {why}{passed}"
            );
        }
    }

    pub(super) fn reap(&mut self) {
        self.readers.retain_mut(|(_, reader)| matches!(reader.try_wait(), Ok(None)));
    }
}
