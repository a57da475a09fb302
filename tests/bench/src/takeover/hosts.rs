//! Three virtual hosts on a bridge, the programs on them, and a record of which hosts have the floating addresses.
//!
//! `scripts/bench` runs this in namespaces with an empty `/run`. The hosts, files and processes end with the
//! namespaces.

use crate::cluster::{Outcome, TIMEOUT, read_cpu_time};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

pub const HOSTS: [u8; 3] = [1, 2, 3];
pub const IPV4: &str = "10.99.0.100/32";
pub const IPV6: &str = "fd99::100/128";

/// Runs a shell script.
pub fn shell(script: &str) -> Outcome<()> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    if !output.status.success() {
        return Err(format!("'{script}' has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(())
}

pub fn all_but(host: u8) -> Vec<u8> {
    HOSTS.into_iter().filter(|other| *other != host).collect()
}

/// History of one address, from the notifications of the kernel. Polling the hosts would miss short overlaps and lapses.
pub struct History {
    holders: BTreeSet<u8>,
    /// Time of the last change of the holders.
    changed: Instant,
    /// Number of times that a host has lost the address.
    pub removals: u32,
    /// Total time for which several hosts have had the address, up to the last change.
    pub overlap: Duration,
}

impl History {
    fn new() -> History {
        History { holders: BTreeSet::new(), changed: Instant::now(), removals: 0, overlap: Duration::ZERO }
    }

    /// Records a line such as `[nsid 3]Deleted 2: eth0    inet 10.99.0.100/32 scope global eth0`.
    fn record(&mut self, line: &str) {
        let Some((host, change)) = line.strip_prefix("[nsid ").and_then(|rest| rest.split_once(']')) else {
            return;
        };
        let Ok(host) = host.parse() else { return };
        let had_overlap = self.holders.len() > 1;
        let is_removal = change.starts_with("Deleted");
        let has_changed = if is_removal { self.holders.remove(&host) } else { self.holders.insert(host) };
        if !has_changed {
            return;
        }
        if had_overlap {
            self.overlap += self.changed.elapsed();
        }
        self.removals += u32::from(is_removal);
        self.changed = Instant::now();
    }
}

/// Histories of the two floating addresses.
pub struct Histories {
    pub ipv4: History,
    pub ipv6: History,
}

pub struct Network {
    histories: Arc<Mutex<Histories>>,
}

impl Network {
    /// Creates the hosts `h1` to `h3`, whose ports on the bridge are `port1` to `port3`.
    pub fn build() -> Outcome<Network> {
        shell("ip link add switch up type bridge")?;
        for host in HOSTS {
            shell(&format!(
                "ip netns add h{host}; ip netns set h{host} {host}
                 ip link add port{host} up master switch type veth peer name eth0 netns h{host}
                 ip -n h{host} link set lo up; ip -n h{host} link set eth0 up
                 ip -n h{host} addr add 10.99.0.{host}/24 dev eth0
                 ip -n h{host} addr add fd99::{host}/64 dev eth0 nodad"
            ))?;
        }
        let mut monitor = Command::new("ip");
        monitor.args(["-oneline", "monitor", "address", "all-nsid"]).stdout(Stdio::piped());
        let output = monitor.spawn()?.stdout.ok_or("ip has no output")?;
        let histories = Arc::new(Mutex::new(Histories { ipv4: History::new(), ipv6: History::new() }));
        let network = Network { histories: Arc::clone(&histories) };
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let mut histories = histories.lock().unwrap_or_else(PoisonError::into_inner);
                if line.contains(IPV4) {
                    histories.ipv4.record(&line);
                } else if line.contains(IPV6) {
                    histories.ipv6.record(&line);
                }
            }
        });
        Ok(network)
    }

    pub fn histories(&self) -> MutexGuard<'_, Histories> {
        self.histories.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the holders of the IPv4 address meet a condition. Returns the time of their last change.
    pub fn wait_until(&self, condition: impl Fn(&BTreeSet<u8>) -> bool) -> Outcome<Instant> {
        self.poll(|history| condition(&history.holders).then_some(history.changed))
    }

    /// Waits until exactly one host has the IPv4 address, and returns that host.
    pub fn wait_for_holder(&self) -> Outcome<u8> {
        self.poll(|history| history.holders.first().copied().filter(|_| history.holders.len() == 1))
    }

    fn poll<T>(&self, find: impl Fn(&History) -> Option<T>) -> Outcome<T> {
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            if let Some(found) = find(&self.histories().ipv4) {
                return Ok(found);
            }
            thread::sleep(Duration::from_millis(5));
        }
        Err(format!("timeout; these hosts have the address: {:?}", self.histories().ipv4.holders).into())
    }
}

/// One process on each host. The processes end on drop.
pub struct Group {
    /// Command of each host.
    commands: Vec<Command>,
    processes: Vec<Child>,
}

impl Group {
    /// Starts the command that `command_for` returns for the number of each host.
    pub fn start(command_for: impl Fn(u8) -> Outcome<Vec<String>>) -> Outcome<Group> {
        let mut group = Group { commands: Vec::new(), processes: Vec::new() };
        for host in HOSTS {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", &format!("h{host}")]).args(command_for(host)?);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            group.processes.push(command.spawn()?);
            group.commands.push(command);
        }
        Ok(group)
    }

    pub fn signal(&self, name: &str, hosts: &[u8]) -> Outcome<()> {
        let pid = |host: &u8| self.processes[usize::from(host - 1)].id().to_string();
        shell(&format!("kill -{name} {}", hosts.iter().map(pid).collect::<Vec<_>>().join(" ")))
    }

    /// Returns the processor time of a host's program so far, in milliseconds. keepalived works in a child process, so
    /// children count too.
    pub fn cpu(&self, host: u8) -> Outcome<f64> {
        let id = self.processes[usize::from(host - 1)].id();
        let children = Command::new("pgrep").args(["-P", &id.to_string()]).output()?.stdout;
        let mut seconds = read_cpu_time(id)?;
        for child in String::from_utf8(children)?.lines() {
            seconds += read_cpu_time(child.parse()?)?;
        }
        Ok(seconds * 1000.0)
    }

    /// Replaces the process of a host, which has to have been killed.
    pub fn restart(&mut self, host: u8) -> Outcome<()> {
        let at = usize::from(host - 1);
        self.processes[at].wait()?;
        self.processes[at] = self.commands[at].spawn()?;
        Ok(())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for process in &self.processes {
            // Unlike SIGKILL, SIGTERM lets the programs remove the address.
            let _ = shell(&format!("kill -CONT {0}; kill -TERM {0}", process.id()));
        }
        for process in &mut self.processes {
            let _ = process.wait();
        }
    }
}
