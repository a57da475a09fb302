//! A running agent: its process, its log and the commands that are sent to it.

use super::log_thread::await_logged_lines;
use super::program::{COMMAND_DEADLINE, CommandOutput, run_command, serf_ctl, wait_or_kill};
use super::scratch::Scratch;
use super::spec::AgentSpec;
use super::wait::{Deadline, forget_log, last_logs, remember_log, soon, wait_until};
use serde_json::Value;
use serf::rpc::{Client, ClientConfig, ClientError};
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// Signal that an operator sends to an agent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Signal {
    /// SIGINT: leaves the cluster, then exits.
    Interrupt,
    /// SIGTERM: exits.
    Terminate,
    /// SIGHUP: reloads the configuration.
    Hangup,
    /// SIGSTOP: pauses the process.
    Stop,
    /// SIGCONT: resumes the process.
    Continue,
    /// SIGUSR1: writes the metrics to standard error.
    User1,
}

/// Running agent process. Dropping the value kills the process.
pub(crate) struct Agent {
    spec: AgentSpec,
    child: Child,
    log: PathBuf,
    _scratch: Scratch,
}

impl AgentSpec {
    /// Starts the process without waiting until the agent is ready.
    pub(crate) fn spawn(&self) -> Agent {
        let scratch = Scratch::new(&self.name);
        let log = scratch.path().join("log");
        // Standard output and standard error share one file, which keeps their lines in order.
        let out = File::create(&log).unwrap_or_else(|e| panic!("cannot create {}: {e}", log.display()));
        let err = match &self.stderr {
            None => out.try_clone().expect("a file handle can be duplicated"),
            // If the path is a named pipe, opening it for writing only would block until it has a reader.
            Some(path) => File::options().read(true).write(true).open(path).expect("standard error opens"),
        };
        let mut command = self.command();
        let child = command
            .stdout(out)
            .stderr(err)
            .spawn()
            .unwrap_or_else(|e| panic!("cannot start {command:?}: {e}"));
        remember_log(&self.name, &log);
        Agent { spec: self.clone(), child, log, _scratch: scratch }
    }

    /// Starts the process and waits until the agent accepts commands and has completed its `-join`. Until then, a
    /// signal ends the agent without a leave, and `/healthz` fails.
    #[track_caller]
    pub(crate) fn start(&self) -> Agent {
        let mut agent = self.spawn();
        agent.wait_ready();
        wait_until(soon(), &format!("{} has completed its startup", self.name), || {
            let is_running = agent.is_running();
            let has_started = agent.logged("Log data will now stream in");
            assert!(
                is_running || has_started.is_ok(),
                "the agent exited during its startup:\n{}",
                agent.log()
            );
            has_started
        });
        agent
    }
}

impl Agent {
    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    pub(crate) fn spec(&self) -> &AgentSpec {
        &self.spec
    }

    /// Returns the process id of the agent, or of the wrapper command that started the agent.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn gossip(&self) -> SocketAddr {
        self.spec.gossip
    }

    pub(crate) fn rpc(&self) -> SocketAddr {
        self.spec.rpc
    }

    /// Returns all that the agent has logged so far. The log contains standard output and usually standard error.
    pub(crate) fn log(&self) -> String {
        await_logged_lines(self.pid());
        String::from_utf8_lossy_owned(fs::read(&self.log).unwrap_or_default())
    }

    /// Counts the lines of the log that contain `text`.
    pub(crate) fn log_count(&self, text: &str) -> usize {
        self.log().lines().filter(|line| line.contains(text)).count()
    }

    /// Returns an error with the whole log unless a line of the log contains `text`.
    pub(crate) fn logged(&self, text: &str) -> Result<(), String> {
        if self.log_count(text) > 0 { Ok(()) } else { Err(format!("no '{text}' in:\n{}", self.log())) }
    }

    /// Waits until exactly `times` lines of the log contain `text`.
    #[track_caller]
    pub(crate) fn wait_logged(&self, times: usize, text: &str) {
        let what = format!("{} logs '{text}' {times} times", self.name());
        wait_until(soon(), &what, || match self.log_count(text) {
            count if count == times => Ok(()),
            count => Err(format!("{count}\n{}", self.log())),
        });
    }

    /// Waits until more than `before` lines of the log contain `text`, and returns the number of the additional lines.
    #[track_caller]
    pub(crate) fn wait_logged_more(&self, before: usize, text: &str) -> usize {
        wait_until(soon(), &format!("{} logs '{text}'", self.name()), || match self.log_count(text) {
            count if count > before => Ok(count - before),
            _ => Err(self.log()),
        })
    }

    /// Counts how often this agent has reported that `member` failed.
    pub(crate) fn failures_reported(&self, member: &str) -> usize {
        self.log_count(&format!("EventMemberFailed: {member} "))
    }

    /// Waits until the agent accepts connections on its RPC address. Panics if the process exits first.
    #[track_caller]
    pub(crate) fn wait_ready(&mut self) {
        let what = format!("{} replies at its RPC address {}", self.name(), self.rpc());
        let rpc = self.rpc();
        let is_reachable = self.spec.command_prefix.is_empty();
        let mut info = self.spec.wrapped(&serf_ctl());
        info.arg("info").arg(format!("-rpc-addr={rpc}")).stdout(Stdio::null()).stderr(Stdio::null());
        let child = &mut self.child;
        let log = &self.log;
        wait_until(soon(), &what, || {
            if let Some(status) = child.try_wait().expect("a child can be waited for") {
                let log = fs::read_to_string(log).unwrap_or_default();
                panic!("the agent exited with {status} before it was ready:\n{log}");
            }
            if !is_reachable {
                let has_replied = info.status().expect("the commands can be run").success();
                return if has_replied { Ok(()) } else { Err("no reply".to_string()) };
            }
            match TcpStream::connect_timeout(&rpc, Duration::from_secs(1)) {
                Ok(_) => Ok(()),
                Err(e) => Err(e.to_string()),
            }
        });
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("a child can be waited for").is_none()
    }

    /// Sends a signal to the agent. For `Signal::Stop`, waits until all threads have stopped.
    #[track_caller]
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.send_signal(match signal {
            Signal::Interrupt => "INT",
            Signal::Terminate => "TERM",
            Signal::Hangup => "HUP",
            Signal::Stop => "STOP",
            Signal::Continue => "CONT",
            Signal::User1 => "USR1",
        });
        if signal == Signal::Stop {
            // The kernel stops the threads one after the other. On a busy machine, some still run for milliseconds.
            wait_until(soon(), &format!("{} is paused", self.name()), || {
                let states = self.read_thread_files("status").into_iter().filter_map(|text| {
                    text.lines()
                        .find_map(|line| line.strip_prefix("State:").map(|state| state.trim().to_string()))
                });
                let working: Vec<String> = states.filter(|state| !state.starts_with('T')).collect();
                if working.is_empty() { Ok(()) } else { Err(format!("threads that are {working:?}")) }
            });
        }
    }

    /// Sends a signal, given by a name or number that `kill -s` accepts.
    pub(crate) fn send_signal(&mut self, name: &str) {
        assert!(
            self.is_running(),
            "{} has exited, and its process id may belong to another process",
            self.name()
        );
        let sent = Command::new("sh")
            .args(["-c", "kill -s \"$0\" \"$1\"", name, &self.child.id().to_string()])
            .stdin(Stdio::null())
            .status()
            .expect("sh is available");
        assert!(sent.success(), "sending {name} to {} failed", self.name());
    }

    /// Kills the process with SIGKILL, which simulates a crash.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("a child process can be killed");
        self.child.wait().expect("a killed child can be waited for");
    }

    /// Stops the agent with a signal, and waits until the process has exited.
    #[track_caller]
    pub(crate) fn stop(&mut self, signal: Signal) {
        self.signal(signal);
        self.wait_exit(soon());
    }

    /// Waits until the process exits by itself, and returns its exit status.
    #[track_caller]
    pub(crate) fn wait_exit(&mut self, limit: Deadline) -> ExitStatus {
        let what = format!("the process of {} ends", self.name());
        let child = &mut self.child;
        wait_until(limit, &what, || {
            child.try_wait().expect("a child can be waited for").ok_or("it is still running".to_string())
        })
    }

    /// Runs `serf-ctl` with these arguments against this agent, for example `["join", "127.0.0.1"]`.
    pub(crate) fn ctl<S: AsRef<str>>(&self, args: &[S]) -> CommandOutput {
        self.ctl_with(&serf_ctl(), args)
    }

    /// Runs a client command against this agent with the given program: `serf`, `serf-ctl` or HashiCorp's `serf`.
    pub(crate) fn ctl_with<S: AsRef<str>>(&self, program: &Path, args: &[S]) -> CommandOutput {
        let (name, rest) = args.split_first().expect("a command has a name");
        // Go's flag parser stops at the first argument that is not a flag, so `-rpc-addr` has to precede the others.
        let mut all = vec![name.as_ref().to_string(), format!("-rpc-addr={}", self.rpc())];
        all.extend(rest.iter().map(|arg| arg.as_ref().to_string()));
        let mut command = self.spec.wrapped(program);
        command.args(&all);
        run_command(command, COMMAND_DEADLINE)
    }

    /// Makes an RPC call from this process, because polls that start a process for each agent would overload the
    /// machine. Returns `None` if the agent runs with a command prefix, which may put it into another network.
    pub(super) fn call_directly<T>(
        &self,
        call: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Option<Result<T, String>> {
        self.spec.command_prefix.is_empty().then(|| {
            let client = Client::connect(&ClientConfig::new(self.rpc().to_string()));
            client.and_then(|mut client| call(&mut client)).map_err(|e| format!("{}: {e}", self.name()))
        })
    }

    /// Returns a value from the output of `info`, by section and key.
    pub(crate) fn info(&self, section: &str, key: &str) -> Result<String, String> {
        if let Some(stats) = self.call_directly(Client::stats) {
            let value = stats?.get_mut(section).and_then(|values| values.remove(key.as_bytes()));
            let missing = || format!("info of {} has no {section}: {key}", self.name());
            return value.map(|value| value.to_lossy().into_owned()).ok_or_else(missing);
        }
        let output = self.ctl(&["info", "-format=json"]);
        let info: Value = serde_json::from_str(&output.stdout).map_err(|e| format!("{e}: {output}"))?;
        match &info[section][key] {
            Value::String(text) => Ok(text.clone()),
            _ => Err(format!("info of {} has no {section}: {key}; {output}", self.name())),
        }
    }

    /// Returns the resident memory of the process in KiB.
    pub(crate) fn rss_kib(&self) -> u64 {
        let path = format!("/proc/{}/status", self.child.id());
        let status = fs::read_to_string(&path).unwrap_or_else(|e| panic!("cannot read {path}: {e}"));
        let line = status.lines().find(|line| line.starts_with("VmRSS:"));
        line.and_then(|line| line.split_whitespace().nth(1)).and_then(|kib| kib.parse().ok()).unwrap_or_else(
            || panic!("{} has no resident memory; is it running?\n{}", self.name(), last_logs()),
        )
    }

    /// Returns how often the thread with this name has gone to sleep (voluntary context switches).
    pub(crate) fn sleeps(&self, thread: &str) -> u64 {
        let texts = self.read_thread_files("status");
        let text = texts.iter().find(|text| text.lines().next() == Some(&format!("Name:\t{thread}")));
        let count = text.and_then(|text| {
            text.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse().ok())
        });
        count.unwrap_or_else(|| panic!("{} has no thread {thread}\n{}", self.name(), last_logs()))
    }

    /// Returns the sorted names of the agent's threads, as `ps -T` shows them.
    pub(crate) fn thread_names(&self) -> Vec<String> {
        let mut names: Vec<String> =
            self.read_thread_files("comm").iter().map(|name| name.trim_end().to_string()).collect();
        names.sort();
        names
    }

    /// Reads this file from the `/proc` directory of each thread.
    fn read_thread_files(&self, file: &str) -> Vec<String> {
        let dir = format!("/proc/{}/task", self.child.id());
        let tasks = fs::read_dir(&dir).unwrap_or_else(|e| panic!("cannot read {dir}: {e}"));
        // A thread may exit after it was listed and before its file is read.
        tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join(file)).ok()).collect()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        wait_or_kill(&mut self.child, Duration::from_secs(5));
        forget_log(&self.log);
    }
}
