//! The keeper: a process of this program that runs one script of `serf run`, enforces its time limit, and records its
//! outcome. The script therefore outlives the agent, however the agent ends, and the agent never waits for the disk.
//!
//! The keeper prints [`JobFiles::STARTED`] when the script has started, and then the encoded outcome. An agent that has
//! restarted meanwhile starts a second process, which waits for the keeper's file and prints the same.

use super::execution::{Children, Execution, ExecutionProgress};
use super::invocation::Invocation;
use super::job_files::{JobFiles, create_job_file, wait_for_keeper};
use super::kind::Kind;
use super::orphans::register_sigchld;
use super::running::SIGCHLD_TOKEN;
use crate::daemon::signals::ignore_unused_signals;
use crate::model::{JobOutcome, Text};
use crate::system::clock::Clock;
use crate::system::shell::shell_command;
use crate::system::thread::{spawn_named, wait_for_events};
use crate::tasks::ExecutionEnd;
use crate::wire::payload::job::JobState;
use mio::{Events, Poll};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time to wait for the disk. After that, the job goes on without a record, because it may be the reboot that
/// repairs the disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the keeper with the arguments after `--keep-job`: the file, the record, the time limit in milliseconds, and
/// the script. With only the file, waits for the outcome of another keeper.
pub(crate) fn run_keeper(arguments: &[OsString]) -> ExitCode {
    ignore_unused_signals();
    let output = match arguments {
        [path] => wait_for_keeper(Path::new(path)).unwrap_or_else(|_| JobFiles::STARTED.to_vec()),
        [path, record, millis, script] => {
            survive_signals();
            let time = Duration::from_millis(millis.to_string_lossy().parse().unwrap_or_default());
            keep_job(path.into(), record.as_encoded_bytes().to_vec(), time, script.as_encoded_bytes().into())
        }
        _ => return ExitCode::FAILURE,
    };
    print(&output);
    ExitCode::SUCCESS
}

/// Catches the signals that the agent acts on. A shutdown sends SIGTERM to all processes, and the keeper then has to
/// record how the script has ended.
fn survive_signals() {
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1] {
        // Registering fails only for signals that cannot be caught.
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
}

/// Writes to the agent. An error only means that the agent has ended.
fn print(bytes: &[u8]) {
    let _ = io::stdout().write_all(bytes).and_then(|()| io::stdout().flush());
}

/// Runs a script, and returns its encoded outcome.
fn keep_job(path: PathBuf, record: Vec<u8>, time: Duration, script: Text) -> Vec<u8> {
    let agent = std::os::unix::process::parent_id();
    let (outcomes, to_store) = crossbeam_channel::bounded::<Vec<u8>>(1);
    let (report, stored) = crossbeam_channel::bounded(2);
    let store = move || {
        let mut file = create_job_file(&path, &record).ok()?;
        report.send(()).ok()?;
        file.write_all(&to_store.recv().ok()?).and_then(|()| file.sync_data()).ok()
    };
    let writer = spawn_named("serf-job-file", move || store().unwrap_or_default());
    // The wait also ends when the thread has ended, or could not start.
    let wait_for_disk = || stored.recv_timeout(DISK_TIMEOUT).ok();
    wait_for_disk();
    let outcome = run_script(script, time, agent)
        .unwrap_or_else(|why| ExecutionEnd::not_started(why.to_string()).outcome);
    let encoded = JobState::ended(outcome).encode();
    if writer.is_ok() && outcomes.send(encoded.clone()).is_ok() {
        while wait_for_disk().is_some() {}
    }
    encoded
}

/// Returns the shell commands that make `kill $PPID` in a script reach the agent, as it does without a keeper.
///
/// Most shells let the script change `PPID`. In bash it is read-only, and `command` keeps the shell going. A function
/// then replaces the keeper with the agent in the arguments of `kill`. It names the agent only once, because a second
/// signal would cut a graceful leave short, and `kill $(pidof /usr/bin/serf)` names both processes.
///
/// The keeper cannot forward signals instead: it cannot catch SIGKILL, and cannot tell whether the agent has received
/// the same signal.
fn ppid_prefix(agent: u32) -> String {
    // The commands are on one line, so that the shell's error messages have the line numbers of the script.
    format!(
        "command eval PPID={agent} 2>/dev/null || kill() {{ \
             serf_has_agent=; \
             for serf_word do \
                 shift; \
                 case $serf_word in \
                     \"$PPID\" | {agent}) [ -n \"$serf_has_agent\" ] || set -- \"$@\" {agent}; serf_has_agent=1;; \
                     *) set -- \"$@\" \"$serf_word\";; \
                 esac; \
             done; \
             command kill \"$@\"; \
         }}; "
    )
}

fn run_script(script: Text, time: Duration, agent: u32) -> io::Result<JobOutcome> {
    let clock = Clock::start();
    let mut poll = Poll::new()?;
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let mut sigchld = register_sigchld(poll.registry(), SIGCHLD_TOKEN)?;
    let prefix = ppid_prefix(agent);
    let command = shell_command(&[prefix.as_bytes(), script.as_bytes()].concat().into());
    let now = clock.now();
    let invocation = Invocation {
        kind: Kind::KeptJob,
        script,
        command,
        input,
        deadline: now + time,
        response_limit: None,
    };
    let mut execution =
        Execution::start(invocation, poll.registry(), now).map_err(|e| io::Error::other(e.message))?;
    print(JobFiles::STARTED);
    let mut events = Events::with_capacity(4);
    loop {
        sigchld.pending().count();
        match execution.poll(clock.now(), Children::MayHaveEnded) {
            ExecutionProgress::Finished => return Ok(execution.finish(clock.now()).outcome),
            ExecutionProgress::Waiting => {
                wait_for_events("serf-job", &mut poll, &mut events, clock.time_until(execution.deadline()));
            }
            ExecutionProgress::Busy => {}
        }
    }
}
