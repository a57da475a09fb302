//! Specification of an agent: program, command line, environment and network namespace.

use super::program::{CommandOutput, command, run_command, serf};
use super::scratch::Scratch;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Specification of an agent. Starting it again restarts the same member.
#[derive(Clone)]
pub(crate) struct AgentSpec {
    program: PathBuf,
    /// Command prefix, for example `ip netns exec NAME`.
    pub(super) command_prefix: Vec<String>,
    pub(super) name: String,
    pub(super) gossip: SocketAddr,
    pub(super) rpc: SocketAddr,
    flags: Vec<OsString>,
    named_in_files: bool,
    env: Vec<(String, String)>,
    pub(super) stderr: Option<PathBuf>,
}

impl AgentSpec {
    pub(crate) fn new(name: &str, gossip: SocketAddr, rpc: SocketAddr) -> AgentSpec {
        let name = name.to_string();
        let flags = Vec::new();
        AgentSpec {
            program: serf(),
            command_prefix: Vec::new(),
            name,
            gossip,
            rpc,
            flags,
            named_in_files: false,
            env: Vec::new(),
            stderr: None,
        }
    }

    /// Omits the flags for name and addresses, because a configuration file contains these settings.
    pub(crate) fn named_in_files(mut self) -> AgentSpec {
        self.named_in_files = true;
        self
    }

    /// Writes these settings to a configuration file in `directory` and passes the file to the agent.
    pub(crate) fn settings(self, directory: &Scratch, json: &str) -> AgentSpec {
        let file = directory.file("serf.json", json);
        self.flag(format!("-config-file={file}"))
    }

    /// Returns the gossip address.
    pub(crate) fn gossip(&self) -> SocketAddr {
        self.gossip
    }

    /// Uses another program with the same command line.
    pub(crate) fn program(mut self, program: &Path) -> AgentSpec {
        self.program = program.to_path_buf();
        self
    }

    /// Runs the agent, and the commands that control it, with this command prefix.
    pub(crate) fn run_through(mut self, command: Vec<String>) -> AgentSpec {
        self.command_prefix = command;
        self
    }

    /// Appends another command to the prefix.
    pub(crate) fn also_run_through(mut self, command: &[&str]) -> AgentSpec {
        self.command_prefix.extend(command.iter().map(ToString::to_string));
        self
    }

    pub(crate) fn flag(mut self, flag: impl Into<OsString>) -> AgentSpec {
        self.flags.push(flag.into());
        self
    }

    pub(crate) fn tag(self, key: &str, value: &str) -> AgentSpec {
        self.flag("-tag").flag(format!("{key}={value}"))
    }

    pub(crate) fn join(self, seed: SocketAddr) -> AgentSpec {
        self.flag(format!("-join={seed}"))
    }

    /// Sets an environment variable.
    pub(crate) fn env(mut self, name: &str, value: &str) -> AgentSpec {
        self.env.push((name.to_string(), value.to_string()));
        self
    }

    /// Writes standard error to this file or pipe instead of the log.
    pub(crate) fn stderr_to(mut self, path: &Path) -> AgentSpec {
        self.stderr = Some(path.to_path_buf());
        self
    }

    pub(super) fn command(&self) -> Command {
        let mut command = self.wrapped(&self.program);
        command.arg("agent");
        if !self.named_in_files {
            command
                .arg(format!("-node={}", self.name))
                .arg(format!("-bind={}", self.gossip))
                .arg(format!("-rpc-addr={}", self.rpc));
        }
        command.args(&self.flags).envs(self.env.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Builds a command that runs a program with the same prefix as the agent.
    pub(super) fn wrapped(&self, program: &Path) -> Command {
        let Some((outer, rest)) = self.command_prefix.split_first() else { return command(program) };
        let mut command = command(Path::new(outer));
        command.args(rest).arg(program);
        command
    }

    /// Runs an agent that is expected to exit by itself, for example because it cannot start. Returns its output.
    pub(crate) fn run(&self) -> CommandOutput {
        run_command(self.command(), Duration::from_secs(30))
    }
}
