//! Discards the output of background processes that outlive their script. Such a process would die of SIGPIPE if the
//! pipe were closed, so the pipe is passed to a `cat` process that writes to `/dev/null`. Unlike a thread, `cat` keeps
//! reading after the agent has exited.

use super::kind::LateOutput;
use crate::daemon::launcher::{Launcher, Pending};
use crate::model::{Moment, Text};
use crate::system::shell::shell_command;
use crate::system::spawn::spawn;
use crate::tasks::ScriptId;
use crate::telemetry::RateLimit;
use mio::unix::pipe::Receiver;
use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Maximum number of `cat` processes per script that discard the output of its leftover background processes. Applies
/// only to scripts with [`LateOutput::DiscardedUpToLimit`].
const MAX_READERS: usize = 16;

/// Minimum interval between two warnings about one script.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Output pipe of a finished or detached script, which some of the script's processes still hold open.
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
    spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))
}

/// Reader process (see [`spawn_reader`]) whose launch is still in progress.
struct NewReader {
    id: ScriptId,
    script: Text,
    process: Pending<io::Result<Child>>,
}

/// Reader processes (see [`spawn_reader`]) that the agent has started and not reaped yet.
pub(super) struct OutputReaders {
    new_readers: Vec<NewReader>,
    readers: Vec<(ScriptId, Child)>,
    warning_limit: RateLimit<Text>,
}

impl OutputReaders {
    pub(super) fn new() -> OutputReaders {
        let warning_limit = RateLimit::new(1, WARNING_INTERVAL);
        OutputReaders { new_readers: Vec::new(), readers: Vec::new(), warning_limit }
    }

    /// Starts a process that reads the pipe and discards the data. If no process can be started, closes the pipe and
    /// logs a warning.
    pub(super) fn discard(
        &mut self,
        id: &ScriptId,
        output: OpenOutput,
        launcher: &mut Launcher,
        now: Moment,
    ) {
        let OpenOutput { pipe, script, rule } = output;
        let ids = self.readers.iter().map(|(id, _)| id).chain(self.new_readers.iter().map(|it| &it.id));
        if rule == LateOutput::DiscardedUpToLimit && ids.filter(|other| *other == id).count() >= MAX_READERS {
            let why = format!(
                "{MAX_READERS} earlier runs have left programs behind; start a program only if it does not run yet"
            );
            return self.warn_of_closed_pipe(&script, &why, now);
        }
        match launcher.submit(|| spawn_reader(pipe)) {
            Ok(process) => self.new_readers.push(NewReader { id: id.clone(), script, process }),
            Err(why) => self.warn_of_closed_pipe(&script, &why, now),
        }
    }

    /// Collects the results of pending launches of reader processes. Returns whether any new reader has started.
    pub(super) fn collect_launches(&mut self, now: Moment) -> bool {
        let num_readers = self.readers.len();
        for new in std::mem::take(&mut self.new_readers) {
            match new.process.take() {
                Some(Ok(reader)) => self.readers.push((new.id, reader)),
                Some(Err(why)) => self.warn_of_closed_pipe(&new.script, &why, now),
                None => self.new_readers.push(new),
            }
        }
        self.readers.len() > num_readers
    }

    fn warn_of_closed_pipe(&mut self, script: &Text, why: &dyn Display, now: Moment) {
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
