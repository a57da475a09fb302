//! Runs agents of a program, each on its own loopback address, and measures their processor time and memory.

use serf::rpc::{Client, ClientConfig, ClientError};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// Result of a measurement. An error ends the measurement.
pub type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// Timeout of an operation on one agent.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two queries of an agent's state.
const POLL: Duration = Duration::from_millis(10);
/// Timeout until all agents agree. If HashiCorp's agents miss a join, they may need several syncs, 30 seconds apart.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(240);

/// Text in a flag that stands for the name of each agent.
pub const NAME_PLACEHOLDER: &str = "{name}";

/// A program to measure, and additional flags for its agents.
pub struct Program {
    pub path: PathBuf,
    pub flags: Vec<String>,
}

/// A running agent, which is killed on drop.
pub struct Agent {
    child: Child,
    host: String,
}

impl Agent {
    /// Starts an agent. All agents except the first one join through the first one.
    fn start(program: &Program, number: usize) -> io::Result<Agent> {
        let host = format!("127.77.{}.{}", number / 250, 1 + number % 250);
        let join = (number > 0).then_some("127.77.0.1:7946");
        Agent::start_at(program, &format!("m{number:03}"), host, 7946, join)
    }

    /// Starts an agent at an address, which joins through another one if `join` is set.
    pub fn start_at(
        program: &Program,
        name: &str,
        host: String,
        port: u16,
        join: Option<&str>,
    ) -> io::Result<Agent> {
        let mut command = Command::new(&program.path);
        command.args(["agent", "-log-level=err", &format!("-node={name}")]);
        command.args([format!("-bind={host}:{port}"), format!("-rpc-addr={host}:7373")]);
        command.args(program.flags.iter().map(|flag| flag.replace(NAME_PLACEHOLDER, name)));
        command.args(join.map(|join| format!("-join={join}")));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Agent { child: command.spawn()?, host })
    }

    /// Returns the RPC address of the agent.
    pub fn rpc(&self) -> String {
        format!("{}:7373", self.host)
    }

    /// Connects to the RPC port, and retries until the agent has started.
    pub fn client(&self) -> Result<Client, ClientError> {
        let config = ClientConfig::new(self.rpc());
        let start = Instant::now();
        loop {
            match Client::connect(&config) {
                Err(_) if start.elapsed() < TIMEOUT => thread::sleep(Duration::from_micros(500)),
                result => return result,
            }
        }
    }

    /// Kills the agent, like a crash.
    pub fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    /// Pauses the process. Like a host without power, the agent neither responds nor refuses connections.
    pub fn pause(&mut self) -> io::Result<()> {
        Command::new("kill").args(["-STOP", &self.child.id().to_string()]).status().map(drop)
    }

    /// Returns the processor time of the agent's current threads so far, in seconds.
    pub fn cpu(&self) -> Outcome<f64> {
        read_cpu_time(self.child.id())
    }

    /// Returns the processor time of the scripts that have ended so far, in seconds.
    pub fn cpu_of_scripts(&self) -> Outcome<f64> {
        const TICKS_PER_SECOND: f64 = 100.0;
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id()))?;
        // These are the fields `cutime` and `cstime`.
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(13).take(2);
        Ok(fields.map(str::parse::<f64>).sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
    }

    pub fn num_threads_and_descriptors(&self) -> Outcome<usize> {
        let count = |folder| fs::read_dir(format!("/proc/{}/{folder}", self.child.id())).map(Iterator::count);
        Ok(count("task")? + count("fd")?)
    }

    /// Returns the resident memory of the agent, in bytes.
    pub fn resident(&self) -> Outcome<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes = line.and_then(|line| line.split_whitespace().next()).ok_or("no VmRSS in /proc")?;
        Ok(kibibytes.parse::<f64>()? * 1024.0)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        // The agent may have exited already.
        let _ = self.kill();
    }
}

/// A cluster of agents.
pub struct Cluster {
    /// The agents.
    pub agents: Vec<Agent>,
    /// An RPC connection to each agent.
    pub clients: Vec<Client>,
    /// Time from the last start until all agents listed all others.
    pub joined: Duration,
}

impl Cluster {
    /// Starts agents at once, and waits until all of them list all others.
    pub fn start(program: &Program, members: usize) -> Outcome<Cluster> {
        let mut agents = Vec::with_capacity(members);
        for number in 0..members {
            agents.push(Agent::start(program, number)?);
            if number == 0 {
                agents[0].client()?;
            }
        }
        let start = Instant::now();
        let clients = agents.iter().map(Agent::client).collect::<Result<Vec<_>, _>>()?;
        let mut cluster = Cluster { agents, clients, joined: Duration::ZERO };
        cluster.wait("all agents list all others", |count_of| count_of("members") == Some(members), &[])?;
        cluster.joined = start.elapsed();
        Ok(cluster)
    }

    /// Waits until a condition is true for all agents except those in `without`. The condition gets a function that
    /// returns a counter of the agent.
    pub fn wait(
        &mut self,
        what: &str,
        condition: impl Fn(&dyn Fn(&str) -> Option<usize>) -> bool,
        without: &[usize],
    ) -> Outcome<()> {
        let start = Instant::now();
        let all = self.clients.iter_mut().enumerate();
        let mut remaining: Vec<&mut Client> =
            all.filter(|(number, _)| !without.contains(number)).map(|(_, client)| client).collect();
        while !remaining.is_empty() {
            let mut unfinished = Vec::new();
            for client in remaining {
                let stats = client.stats()?;
                let count = |key: &str| {
                    let value = stats.get("serf")?.get(key.as_bytes())?;
                    value.to_lossy().parse::<usize>().ok()
                };
                if !condition(&count) {
                    unfinished.push(client);
                }
            }
            remaining = unfinished;
            if start.elapsed() > AGREEMENT_TIMEOUT {
                return Err(format!("timeout after {AGREEMENT_TIMEOUT:?}: {what}").into());
            }
            if !remaining.is_empty() {
                thread::sleep(POLL);
            }
        }
        Ok(())
    }

    /// Returns the processor time of all agents so far, in seconds.
    pub fn cpu(&self) -> Outcome<f64> {
        self.agents.iter().map(Agent::cpu).sum()
    }
}

/// Passes a new folder to `run`, and removes the folder afterwards.
pub fn with_folder<T>(run: impl FnOnce(&Path) -> Outcome<T>) -> Outcome<T> {
    let folder = std::env::temp_dir().join(format!("serf-bench-{}", fastrand::u64(..)));
    fs::create_dir(&folder)?;
    let result = run(&folder);
    fs::remove_dir_all(folder)?;
    result
}

/// Returns the time from the start of an agent until it accepts RPC connections.
pub fn time_to_start(program: &Program) -> Outcome<Duration> {
    let start = Instant::now();
    let agent = Agent::start(program, 0)?;
    agent.client()?;
    Ok(start.elapsed())
}

/// Returns the bytes that the loopback interface has carried, with their headers. In a network namespace of its own,
/// all of them are from or to the agents.
pub fn loopback_bytes() -> Outcome<f64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let counters = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    Ok(counters
        .and_then(|counters| counters.split_whitespace().next())
        .ok_or("no loopback interface")?
        .parse()?)
}

/// Returns the processor time of the current threads of a process so far, in seconds.
///
/// `schedstat` counts nanoseconds. `stat` counts in steps of 10 ms, which an idle agent uses in half a minute.
pub fn read_cpu_time(process: u32) -> Outcome<f64> {
    let mut nanoseconds = 0.0;
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        let times = fs::read_to_string(thread?.path().join("schedstat"))?;
        nanoseconds += times.split(' ').next().unwrap_or_default().parse::<f64>()?;
    }
    Ok(nanoseconds / 1e9)
}
