//! Explains why a script has failed, because the shell and the programs only report "not found" or "permission denied".

use crate::model::{Moment, Text};
use crate::system::privileges::is_root;
use crate::system::thread::spawn_named;
use crossbeam_channel::{Receiver, TryRecvError};
use rustix::fs::{Access, access};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Characters that separate the words of a shell command.
const WORD_SEPARATORS: [char; 13] = [' ', '\t', '\n', ';', '&', '|', '(', ')', '<', '>', '\'', '"', '='];

/// Exit code of a shell if it has no permission to run a command.
const EXIT_NOT_EXECUTABLE: i32 = 126;
/// Exit code of a shell if it does not find a command.
const EXIT_NOT_FOUND: i32 = 127;

/// Errors that the C library, `sudo` and `systemctl` print if the user or the sandbox of the service forbids something.
const DENIALS: [&str; 6] = [
    "Permission denied",
    "Operation not permitted",
    "Read-only file system",
    "no new privileges",
    "Access denied",
    "Interactive authentication required",
];

/// Maximum time for which the end of a script waits for the explanation.
const MAX_WAIT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number of threads that look for an explanation. On a disk that hangs, they never end.
const MAX_THREADS: usize = 8;

static THREADS: AtomicUsize = AtomicUsize::new(0);

/// Search for an explanation. It runs in a thread of its own, because it reads files, and `serf-handlers` has to be
/// able to run the `stop` script of an election while a disk hangs.
#[derive(Debug)]
pub(super) struct Diagnosis {
    result: Receiver<Vec<u8>>,
    next_poll: Moment,
    give_up: Moment,
    pub(super) reason: Option<String>,
}

impl Diagnosis {
    /// Starts the search if the exit code is 126 or 127.
    pub(super) fn start(script: &Text, code: i32, now: Moment) -> Option<Diagnosis> {
        if code != EXIT_NOT_EXECUTABLE && code != EXIT_NOT_FOUND
            || THREADS.load(Ordering::Relaxed) >= MAX_THREADS
        {
            return None;
        }
        let script = script.clone();
        let (sender, result) = crossbeam_channel::bounded(1);
        let search = move || {
            THREADS.fetch_add(1, Ordering::Relaxed);
            // Sending fails if the wait has ended.
            let _ = sender.send(explain_exit_code(&script.to_lossy(), code).unwrap_or_default().into_bytes());
            THREADS.fetch_sub(1, Ordering::Relaxed);
        };
        spawn_named("serf-diagnosis", search).ok()?;
        Some(Diagnosis { result, next_poll: now + POLL_INTERVAL, give_up: now + MAX_WAIT, reason: None })
    }

    pub(super) fn deadline(&self) -> Moment {
        self.next_poll
    }

    /// Returns whether the search has ended, or has taken too long.
    pub(super) fn poll(&mut self, now: Moment) -> bool {
        self.next_poll = now + POLL_INTERVAL;
        let result = self.result.try_recv();
        let has_ended = result != Err(TryRecvError::Empty) || now >= self.give_up;
        self.reason =
            result.ok().and_then(|text| String::from_utf8(text).ok()).filter(|text| !text.is_empty());
        has_ended
    }
}

/// Returns a hint if the output of a failed script shows that the script lacks a right, and the agent is not root.
pub(super) fn explain_denial(output: &[u8]) -> Option<String> {
    let output = String::from_utf8_lossy(output);
    (!is_root() && DENIALS.iter().any(|denial| output.contains(denial)))
        .then(|| "the user or the sandbox of the agent may forbid this; see 'serf help root'".into())
}

/// Explains why the shell could not run a file named in `command`, if a cause is found.
fn explain_exit_code(command: &str, code: i32) -> Option<String> {
    let files = command.split(WORD_SEPARATORS).filter(|word| word.contains('/') && Path::new(word).is_file());
    files.into_iter().find_map(|file| {
        if code == EXIT_NOT_EXECUTABLE && access(file, Access::EXEC_OK).is_err() {
            return Some(format!("{file} is there, but may not be run: chmod +x"));
        }
        let mut head = Vec::new();
        File::open(file).and_then(|file| file.take(256).read_to_end(&mut head)).ok()?;
        let line = head.split(|byte| *byte == b'\n').next()?;
        if line.ends_with(b"\r") {
            return Some(format!(
                "{file} is there, but its lines end with CR LF, which no shell understands"
            ));
        }
        let interpreter = str::from_utf8(line.strip_prefix(b"#!")?).ok()?.split_whitespace().next()?;
        (!Path::new(interpreter).exists())
            .then(|| format!("{file} is there, but {interpreter}, which is to run it, is not"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::shell::SHELL;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::process::{Command, Stdio};

    #[test]
    fn reason_is_found_for_scripts_that_shell_cannot_run() {
        let dir = std::env::temp_dir().join(format!("serf-fault-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let fault = |name: &str, text: &str, mode: u32, command: &str| {
            let path = dir.join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let command = command.replace("FILE", path.to_str().unwrap());
            let ended = Command::new(SHELL).args(["-c", &command]).stderr(Stdio::null()).status().unwrap();
            let said = explain_exit_code(&command, ended.code().unwrap()).unwrap_or_default();
            said.replace(dir.to_str().unwrap(), "")
        };
        assert_eq!(
            fault("a", "#!/bin/sh\r\ntrue\r\n", 0o755, "A=1 FILE x"),
            "/a is there, but its lines end with CR LF, which no shell understands"
        );
        assert_eq!(
            fault("b", "#!/bin/sh\n", 0o644, "cd / && 'FILE'"),
            "/b is there, but may not be run: chmod +x"
        );
        assert_eq!(
            fault("c", "#!/no/such -x\n", 0o755, "FILE"),
            "/c is there, but /no/such, which is to run it, is not"
        );
        assert_eq!(fault("d", "#!/bin/sh\nexit 127\n", 0o755, "FILE"), "");
        assert!(Diagnosis::start(&"false".into(), 1, Moment::ZERO).is_none());
        fs::remove_dir_all(&dir).unwrap();
    }
}
