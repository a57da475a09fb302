//! Paths of the programs under test, and functions that run commands.

use super::wait::poll_until;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1};
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, Once};
use std::thread;
use std::time::{Duration, Instant};

/// Maximum run time of a command. A command that takes longer is considered hung and killed.
pub(crate) const COMMAND_DEADLINE: Duration = Duration::from_secs(30);

/// Returns the path of the `serf` program: `SERF_TEST_BIN_DIR/serf`, or else the program that was built with the
/// tests.
///
/// The variable allows the tests to run against a release build, or another program with Serf's command line.
pub(crate) fn serf() -> PathBuf {
    program("serf", env!("CARGO_BIN_EXE_serf"))
}

/// Returns the path of `serf-ctl`, which has only the client commands: `SERF_TEST_BIN_DIR/serf-ctl`, or else the
/// program that was built with the tests.
pub(crate) fn serf_ctl() -> PathBuf {
    program("serf-ctl", env!("CARGO_BIN_EXE_serf-ctl"))
}

fn program(name: &str, built: &str) -> PathBuf {
    match std::env::var_os("SERF_TEST_BIN_DIR") {
        Some(dir) => Path::new(&dir).join(name),
        None => PathBuf::from(built),
    }
}

/// Exit status and output of a finished command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    command: String,
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    /// Standard output as bytes, for output that is not valid UTF-8.
    pub(crate) bytes: Vec<u8>,
    pub(crate) stderr: String,
}

impl CommandOutput {
    /// Returns the exit code, or `None` if a signal ended the command.
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Returns the standard output. Fails if the command did not succeed.
    #[track_caller]
    pub(crate) fn expect_success(&self) -> &str {
        assert_eq!(self.code(), Some(0), "{self}");
        &self.stdout
    }

    /// Returns all output of a command that is expected to fail. Fails unless the exit code is 1 and the command
    /// printed a message without panicking.
    #[track_caller]
    pub(crate) fn expect_failure(&self) -> String {
        let output = self.all_output();
        assert_eq!(self.code(), Some(1), "exit code of a failed command; {self}");
        assert!(!output.trim().is_empty(), "a failed command has to print the reason; {self}");
        assert!(!output.contains("panicked"), "{self}");
        output
    }

    /// Returns standard output followed by standard error.
    pub(crate) fn all_output(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

impl std::fmt::Display for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "`{}` ended with {}\n--- stdout\n{}\n--- stderr\n{}",
            self.command, self.status, self.stdout, self.stderr
        )
    }
}

/// Creates a command whose environment contains none of the caller's Serf settings.
pub(crate) fn command(program: &Path) -> Command {
    static SIGNALS: Once = Once::new();
    SIGNALS.call_once(catch_ignored_signals);
    let mut command = Command::new(program);
    for variable in ["SERF_RPC_ADDR", "SERF_RPC_AUTH", "SERF_ENCRYPT_KEY", "SERF_LOG", "NOTIFY_SOCKET"] {
        command.env_remove(variable);
    }
    // Cargo adds its folders to this variable, and each of the many short processes would search them for libraries.
    command.env_remove("LD_LIBRARY_PATH");
    command.stdin(Stdio::null());
    command
}

/// Catches the signals that the caller of the tests ignores, for example with `nohup`. They still have no effect on the
/// tests, but child processes begin with the default actions. A shell cannot trap a signal that it inherits as ignored.
fn catch_ignored_signals() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    let ignored = u128::from_str_radix(mask.trim(), 16).unwrap();
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1] {
        if ignored & (1 << (signal - 1)) != 0 {
            signal_hook::flag::register(signal, Arc::default()).unwrap();
        }
    }
}

/// Runs a program and waits for its end. Kills the program after [`COMMAND_DEADLINE`].
pub(crate) fn run<S: AsRef<OsStr>>(program: &Path, args: impl IntoIterator<Item = S>) -> CommandOutput {
    let mut command = command(program);
    command.args(args);
    run_command(command, COMMAND_DEADLINE)
}

/// Runs a program like [`run`], with additional environment variables.
pub(crate) fn run_with_env<S: AsRef<OsStr>>(
    program: &Path,
    args: impl IntoIterator<Item = S>,
    variables: &[(&str, &str)],
) -> CommandOutput {
    let mut command = command(program);
    command.args(args).envs(variables.iter().copied());
    run_command(command, COMMAND_DEADLINE)
}

/// Runs a command and waits for its end. Kills the command after `deadline`.
pub(crate) fn run_command(mut command: Command, deadline: Duration) -> CommandOutput {
    let description = format!("{command:?}");
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|e| panic!("cannot run {description}: {e}"));
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    thread::scope(|scope| {
        let stdout = scope.spawn(|| read_all(stdout));
        let stderr = scope.spawn(|| read_all(stderr));
        let status = wait_or_kill(&mut child, deadline);
        let [stdout, stderr] = [stdout, stderr].map(|reader| reader.join().expect("reading does not panic"));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        CommandOutput {
            command: description,
            status,
            stdout: text(&stdout),
            bytes: stdout,
            stderr: text(&stderr),
        }
    })
}

/// Waits until a child process exits, and kills it after `deadline`. Returns the exit status.
pub(crate) fn wait_or_kill(child: &mut Child, deadline: Duration) -> ExitStatus {
    if !poll_until(deadline, || child.try_wait().expect("a child can be waited for").is_some()) {
        let _ = child.kill();
    }
    child.wait().expect("a child can be waited for")
}

/// Command that runs in the background while its standard output is collected. The process is killed on drop.
pub(crate) struct RunningCommand {
    child: Child,
    printed: Arc<Mutex<Vec<Chunk>>>,
}

/// Output that one read has returned.
struct Chunk {
    arrived: Instant,
    bytes: Vec<u8>,
}

impl RunningCommand {
    /// Starts a command in the background.
    pub(crate) fn watch<S: AsRef<OsStr>>(program: &Path, args: &[S]) -> RunningCommand {
        let mut child = command(program)
            .args(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("cannot run {}: {e}", program.display()));
        show_stderr_after_failure(&mut child);
        let printed = Arc::<Mutex<Vec<Chunk>>>::default();
        let mut stdout = child.stdout.take().expect("standard output is piped");
        let collected = printed.clone();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = stdout.read(&mut buffer) {
                let chunk = Chunk { arrived: Instant::now(), bytes: buffer[..length].to_vec() };
                collected.lock().expect("no thread panics while it holds the lock").push(chunk);
            }
        });
        RunningCommand { child, printed }
    }

    /// Returns the standard output so far.
    pub(crate) fn text(&self) -> String {
        let printed = self.printed.lock().expect("no thread panics while it holds the lock");
        let bytes: Vec<u8> = printed.iter().flat_map(|chunk| &chunk.bytes).copied().collect();
        String::from_utf8_lossy_owned(bytes)
    }

    /// Returns the complete lines of the standard output so far, each with the time at which it has arrived.
    pub(crate) fn timed_lines(&self) -> Vec<(Instant, String)> {
        let mut lines = Vec::new();
        let mut line = Vec::new();
        for chunk in self.printed.lock().expect("no thread panics while it holds the lock").iter() {
            for part in chunk.bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if part.ends_with(b"\n") {
                    lines.push((chunk.arrived, String::from_utf8_lossy(&line).into_owned()));
                    line.clear();
                }
            }
        }
        lines
    }

    /// Returns an error unless the command has printed `text`.
    pub(crate) fn shows(&self, text: &str) -> Result<(), String> {
        let printed = self.text();
        if printed.contains(text) { Ok(()) } else { Err(format!("printed so far:\n{printed}")) }
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        wait_or_kill(&mut self.child, Duration::from_secs(5));
    }
}

fn read_all(source: Option<impl Read>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(mut source) = source {
        // A read error ends the output in the same way as the end of the file.
        let _ = source.read_to_end(&mut bytes);
    }
    bytes
}

/// Passes the piped standard error of a program to the test runner, which shows it only if the test fails.
pub(crate) fn show_stderr_after_failure(child: &mut Child) {
    let stderr = BufReader::new(child.stderr.take().expect("standard error is piped"));
    thread::spawn(move || {
        for line in stderr.split(b'\n').map_while(Result::ok) {
            eprintln!("{}", String::from_utf8_lossy(&line));
        }
    });
}
