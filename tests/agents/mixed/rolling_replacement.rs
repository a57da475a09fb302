//! Rolling replacement: HashiCorp agents are replaced by Rust agents one by one, and then back, with the same
//! files and while events are sent. `scripts/test released` runs this test with the previous release instead of
//! HashiCorp's program.

use super::KEY;
use crate::harness::log_warnings::assert_compatible;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_exact_members, is_long_run, run, serf, serf_ctl, soon,
    wait_until, within,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::mem;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

/// Minimum time between two events.
const EVENT_INTERVAL: Duration = Duration::from_millis(50);
/// An agent may miss events that were sent less than this time before its shutdown or after its restart. The events
/// may still be in transit, or not all members may list the agent as alive yet.
const TRANSIT_TIME: Duration = Duration::from_secs(1);

struct Host {
    name: String,
    rpc: SocketAddr,
    spec: AgentSpec,
    record: PathBuf,
}

impl Host {
    /// Returns the events that this host's event handler has received, under both programs.
    fn received_events(&self) -> BTreeSet<usize> {
        self.record().into_iter().collect()
    }

    /// Returns the received events in order, including duplicates.
    fn record(&self) -> Vec<usize> {
        let received_events = fs::read_to_string(&self.record).unwrap_or_default();
        received_events.lines().filter_map(|line| line.strip_prefix("event-")?.parse().ok()).collect()
    }
}

/// Creates the configuration of all hosts. Both programs use the same files.
fn hosts(net: &Network, scratch: &Scratch) -> Vec<Host> {
    let host = |number: u8| {
        let name = format!("n{number}");
        let path = |what: &str| scratch.path().join(format!("{name}.{what}"));
        let record = path("events");
        let config = json!({
            "node_name": name,
            "bind": net.gossip(number).to_string(),
            "rpc_addr": net.rpc(number).to_string(),
            "log_level": "debug",
            "encrypt_key": KEY,
            "tags": {"rack": number.to_string()},
            "snapshot_path": path("snapshot"),
            "retry_join": [net.gossip(1).to_string(), net.gossip(2).to_string()],
            "retry_interval": "1s",
            "event_handlers": [format!("user=read -r payload; echo $SERF_USER_EVENT >> {}", record.display())],
        });
        fs::write(path("json"), config.to_string()).expect("the file can be written");
        let rpc = net.rpc(number);
        let spec = AgentSpec::new(&name, net.gossip(number), rpc).named_in_files();
        Host { spec: spec.flag(format!("-config-file={}", path("json").display())), name, rpc, record }
    };
    (1..=if is_long_run() { 10 } else { 5 }).map(host).collect()
}

/// Events that were sent, and the times at which each host was stopped.
#[derive(Default)]
struct EventLog {
    sent: Mutex<BTreeMap<usize, Instant>>,
    downtimes: Mutex<Vec<(usize, Instant, Instant)>>,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("no thread panics while it holds the lock")
}

impl EventLog {
    fn newest(&self) -> usize {
        lock(&self.sent).keys().last().copied().unwrap_or(0)
    }

    /// Waits until `events` more events have been sent.
    fn wait_for_events(&self, events: usize) {
        let later = self.newest() + events;
        wait_until(soon(), "events are sent", || match self.newest() {
            newest if newest >= later => Ok(()),
            newest => Err(format!("the newest is {newest}, not {later}")),
        });
    }

    fn record_downtime(&self, host: usize, since: Instant) {
        lock(&self.downtimes).push((host, since, Instant::now()));
    }

    /// Checks that a host has received all events that were sent while it was running, except the most recent ones.
    fn check_received_all(&self, at: usize, host: &Host) -> Result<(), String> {
        let received_events = host.received_events();
        let now = Instant::now();
        let downtimes = lock(&self.downtimes);
        let was_running = |sent: Instant| {
            let host_downtimes = downtimes.iter().filter(|(who, ..)| *who == at);
            sent + TRANSIT_TIME < now
                && host_downtimes
                    .clone()
                    .all(|(_, from, to)| sent + TRANSIT_TIME < *from || sent > *to + TRANSIT_TIME)
        };
        let sent = lock(&self.sent);
        let missed =
            sent.iter().filter(|(event, sent)| was_running(**sent) && !received_events.contains(event));
        let missed: Vec<usize> = missed.map(|(event, _)| *event).collect();
        if missed.is_empty() { Ok(()) } else { Err(format!("{} did not receive {missed:?}", host.name)) }
    }
}

/// Sends events in the background until [`StopOnDrop`] is dropped.
struct Load {
    event_log: EventLog,
    through: Mutex<SocketAddr>,
    done: AtomicBool,
}

impl Load {
    fn send(&self) {
        for event in 0.. {
            if self.done.load(Ordering::Relaxed) {
                return;
            }
            let address = format!("-rpc-addr={}", lock(&self.through));
            let name = format!("event-{event}");
            let start = Instant::now();
            if run(&serf_ctl(), ["event", &address, "-coalesce=false", &name, "x"]).code() == Some(0) {
                lock(&self.event_log.sent).insert(event, Instant::now());
            }
            // This pause sets the rate of the events. It grows with the time that a process needs on a busy machine,
            // because the event handlers would otherwise never catch up.
            thread::sleep(EVENT_INTERVAL.max(4 * start.elapsed()));
        }
    }
}

/// Stops the background load on drop, so that it also stops if the test fails.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.done.store(true, Ordering::Relaxed);
    }
}

fn all_alive(hosts: &[Host]) -> Vec<(&str, &str)> {
    hosts.iter().map(|host| (host.name.as_str(), "alive")).collect()
}

/// Returns how often each agent has reported each other member as failed. Ignores the agent at index `except`, both
/// as reporter and as member.
fn failures(agents: &[Agent], hosts: &[Host], except: usize) -> Vec<usize> {
    let reporters = agents.iter().enumerate().filter(|(at, _)| *at != except).map(|(_, agent)| agent);
    let others = || hosts.iter().enumerate().filter(move |(at, _)| *at != except).map(|(_, host)| host);
    reporters.flat_map(|agent| others().map(|host| agent.failures_reported(&host.name))).collect()
}

#[test]
fn agents_are_replaced_one_by_one_and_back_again() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let scratch = Scratch::new("replacement");
    let hosts = hosts(&net, &scratch);
    let mut agents: Vec<Agent> =
        hosts.iter().map(|host| host.spec.clone().program(&hashicorp).start()).collect();
    let all = all_alive(&hosts);
    let agree = |agents: &[Agent]| check_exact_members(&agents.iter().collect::<Vec<_>>(), &all);
    wait_until(within(60), "the HashiCorp agents agree", || agree(&agents));

    let load = Load {
        event_log: EventLog::default(),
        through: Mutex::new(hosts[1].rpc),
        done: AtomicBool::new(false),
    };
    let event_log = &load.event_log;
    let mut former = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| load.send());
        let _stop = StopOnDrop(&load);
        for program in [serf(), hashicorp] {
            for (at, host) in hosts.iter().enumerate() {
                // Events are sent through a member that is not being replaced. Waiting for ten events ensures that no
                // earlier event is lost with the replaced agent.
                *lock(&load.through) = hosts[usize::from(at == 0)].rpc;
                event_log.wait_for_events(10);
                let before = failures(&agents, &hosts, at);
                // The next push/pull delivers events that gossip missed. An agent that stops before the
                // push/pull would miss them for good.
                let stopped_at = wait_until(within(90), "the host has received all earlier events", || {
                    let now = Instant::now();
                    event_log.check_received_all(at, host).map(|()| now)
                });
                agents[at].signal(Signal::Terminate);
                agents[at].wait_exit(soon());
                let successor = host.spec.clone().program(&program).start();
                former.push(mem::replace(&mut agents[at], successor));
                wait_until(within(60), &format!("{} is back", host.name), || agree(&agents));
                event_log.record_downtime(at, stopped_at);
                let next = event_log.newest() + 5;
                wait_until(within(60), &format!("{} receives events again", host.name), || {
                    let last = host.received_events().last().copied();
                    if last >= Some(next) {
                        Ok(())
                    } else {
                        Err(format!("the last event is {last:?}, not {next}"))
                    }
                });
                assert_eq!(failures(&agents, &hosts, at), before, "while {} was away", host.name);
            }
        }
    });
    let sent = event_log.newest();
    assert!(sent > 10 * former.len(), "there was load: {sent} events");
    wait_until(
        within(90),
        "all hosts have received all events that were sent while they were running",
        || hosts.iter().enumerate().try_for_each(|(at, host)| event_log.check_received_all(at, host)),
    );
    for host in &hosts {
        // The record is read only once, because handlers may still be adding the last events.
        let record = host.record();
        let mut seen = BTreeSet::new();
        let repeated = record.iter().find(|event| !seen.insert(**event));
        assert_eq!(repeated, None, "{} received an event twice", host.name);
    }
    assert_compatible(agents.iter().chain(&former), &[]);
    println!("{sent} events were sent while {} agents were replaced", former.len());
}
