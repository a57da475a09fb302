//! Actions of the operator, and faults. Each fault ends by itself.

use super::cluster::{Cluster, Host, Report, SIZE, SentEvent};
use crate::harness::{poll_until, soon, wait_until};
use fastrand::Rng;
use serde_json::Value;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Incident {
    Deploy,
    Event,
    ToggleMaintenance,
    RotateKeys,
    Reload,
    Restart,
    RestartAll,
    Kill,
    Freeze,
    FullDisk,
    Partition,
}

/// The incidents of a round, and how often each occurs in it.
const INCIDENTS: [(Incident, usize); 11] = [
    (Incident::Deploy, 3),
    (Incident::Event, 8),
    (Incident::ToggleMaintenance, 2),
    (Incident::RotateKeys, 2),
    (Incident::Reload, 1),
    (Incident::Restart, 3),
    (Incident::RestartAll, 1),
    (Incident::Kill, 1),
    (Incident::Freeze, 1),
    (Incident::FullDisk, 1),
    (Incident::Partition, 1),
];

/// Starts the incidents in a random order on random hosts, and waits until all have ended. The seed fixes these
/// choices, but not the timing.
pub(super) fn run_round(cluster: &Cluster, rng: &mut Rng) {
    let mut incidents: Vec<Incident> =
        INCIDENTS.iter().flat_map(|(kind, count)| vec![*kind; *count]).collect();
    rng.shuffle(&mut incidents);
    thread::scope(|scope| {
        for incident in incidents {
            let host = &cluster.hosts[rng.usize(..SIZE)];
            let own_rng = rng.fork();
            println!("{incident:?} on {}", host.name());
            scope.spawn(move || perform(incident, cluster, host, own_rng));
            let_pass(rng.u64(100..2500));
        }
    });
}

fn let_pass(milliseconds: u64) {
    poll_until(Duration::from_millis(milliseconds), || false);
}

fn perform(incident: Incident, cluster: &Cluster, host: &Host, mut rng: Rng) {
    let machine = &host.machine;
    let length = rng.u64(1000..12_000);
    match incident {
        Incident::Deploy => deploy(cluster, host, &mut rng),
        Incident::Event => {
            let name = cluster.new_name("event");
            let exits = cluster.hosts.each_ref().map(|host| host.lines("exits").len());
            let was_partitioned = cluster.is_partitioned.load(Ordering::Relaxed);
            if machine.try_run(&format!("serf event {name}")).is_ok() {
                let is_partitioned = was_partitioned || cluster.is_partitioned.load(Ordering::Relaxed);
                let exits_before = is_partitioned.then_some(exits);
                cluster.events.lock().unwrap().push(SentEvent { name, exits_before });
            }
        }
        Incident::ToggleMaintenance => toggle_maintenance(host),
        // The command may fail or be refused, but must lock no host out. An impatient operator interrupts it.
        Incident::RotateKeys => {
            println!("{:?}", machine.try_run("timeout -s INT 30 serf keys -rotate"));
        }
        Incident::Reload => disturb(host, || drop(machine.run("kill -HUP $(cat /run/agent)"))),
        Incident::Restart => restart(host),
        Incident::RestartAll => thread::scope(|scope| {
            for host in &cluster.hosts {
                scope.spawn(|| restart(host));
            }
        }),
        Incident::Kill => disturb(host, || {
            host.may_have_forgotten.store(true, Ordering::Relaxed);
            machine.run("kill -KILL $(cat /run/agent)");
        }),
        Incident::Freeze => disturb(host, || {
            machine.run("cp /run/agent /run/frozen; kill -STOP $(cat /run/frozen)");
            let_pass(length);
            machine.run("kill -CONT $(cat /run/frozen)");
        }),
        Incident::FullDisk => {
            host.may_have_forgotten.store(true, Ordering::Relaxed);
            machine.run("! cat /dev/zero > /var/lib/serf/filler");
            let_pass(length);
            machine.run("rm /var/lib/serf/filler");
        }
        Incident::Partition => {
            cluster.is_partitioned.store(true, Ordering::Relaxed);
            cluster.network.disconnect_switches();
            let_pass(length);
            cluster.network.reconnect_switches();
            cluster.is_partitioned.store(false, Ordering::Relaxed);
        }
    }
}

pub(super) fn toggle_maintenance(host: &Host) {
    let mut is_in_maintenance = host.is_in_maintenance.lock().unwrap();
    let change = if *is_in_maintenance { "-delete vip" } else { "-set vip=maintenance" };
    wait_until(soon(), "the tag is stored", || host.machine.try_run(&format!("serf tags {change}")));
    *is_in_maintenance ^= true;
}

/// Applies a signal or a restart to an agent that has started completely.
fn disturb(host: &Host, action: impl FnOnce()) {
    let _exclusive = host.disturbance.lock().unwrap();
    host.wait_for_agent();
    action();
}

fn restart(host: &Host) {
    disturb(host, || drop(host.machine.try_run("/etc/init.d/serf restart")));
}

/// Rolls out a version that may fail on one host, and that may restart the agents, as an upgrade does.
fn deploy(cluster: &Cluster, host: &Host, rng: &mut Rng) {
    let broken_on = if rng.u8(..3) == 0 { cluster.hosts[rng.usize(..SIZE)].name() } else { "none" };
    let unit = if rng.u8(..3) == 0 { "agent" } else { "web" };
    roll_out(cluster, host, broken_on, unit);
}

/// Runs the deploy on all hosts, and records and returns its report.
pub(super) fn roll_out(cluster: &Cluster, host: &Host, broken_on: &str, unit: &str) -> Report {
    let run = cluster.new_name("v");
    let flags = format!("-format=json -expect={SIZE} -batch=1 -check=web -drain=500ms -timeout=15s");
    let output = host.machine.run(&format!("serf run {flags} deploy '{run} {broken_on} {unit}' || true"));
    let printed: Value = serde_json::from_str(&output).unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap().to_string();
    let members = printed["members"].as_array().into_iter().flatten();
    let report: Report = members.map(|member| (text(&member["name"]), text(&member["result"]))).collect();
    println!("{run} from {}: {report:?}", host.name());
    cluster.runs.lock().unwrap().insert(run, report.clone());
    report
}
