//! Promises of the manual that have to hold after a round.

use super::cluster::{Cluster, Host, SIZE, SentEvent};
use crate::harness::netns::AddressHolders;
use crate::harness::{Deadline, wait_until, within};
use std::sync::atomic::Ordering;

/// Returns the time for the cluster to settle, which allows for a reconnect and two syncs.
pub(super) fn settling_time() -> Deadline {
    within(120)
}

/// All hosts list each other as alive and with the same tags. A maintenance lasts until its tag is deleted. A host that
/// can lead has the address, and no two hosts have ever had it together.
pub(super) fn check_agreement(cluster: &Cluster, address: &AddressHolders) {
    wait_until(settling_time(), "the hosts agree", || {
        let members = cluster.hosts[0].members()?;
        for host in &cluster.hosts {
            let own_view = host.members()?;
            let own = &own_view[host.name()];
            let roles: &[&str] = if *host.is_in_maintenance.lock().unwrap() {
                &["maintenance"]
            } else if own.web == "drained" {
                &["failed"]
            } else {
                &["active", "standby"]
            };
            let is_settled =
                own.status == "alive" && !own.web.is_empty() && roles.contains(&own.vip.as_str());
            if own_view != members || members.len() != SIZE || !is_settled {
                return Err(format!("{} lists {own_view:?}, and n1 {members:?}", host.name()));
            }
        }
        let has_candidate = members.values().any(|member| member.vip == "standby");
        let leaders = members.iter().filter(|(_, member)| member.vip == "active");
        let leaders: Vec<String> = leaders.map(|(name, _)| name.clone()).collect();
        let holders = address.history().pop().unwrap_or_default();
        let holders: Vec<String> = holders.iter().map(|number| format!("n{number}")).collect();
        if holders != leaders || has_candidate && holders.is_empty() {
            return Err(format!("{holders:?} have the address: {members:?}"));
        }
        Ok(())
    });
    let history = address.history();
    assert!(history.iter().all(|holders| holders.len() <= 1), "two hosts had the address: {history:?}");
}

/// An event that has reached any host runs once on all of them. A sender that crashes can lose it entirely, and
/// the other side of a partition can miss it if all hosts that have it restart.
pub(super) fn check_events(cluster: &Cluster) {
    let has_remembered = |host: &&Host| !host.may_have_forgotten.swap(false, Ordering::Relaxed);
    let hosts: Vec<&Host> = cluster.hosts.iter().filter(has_remembered).collect();
    for SentEvent { name, exits_before } in cluster.events.lock().unwrap().drain(..) {
        wait_until(settling_time(), &format!("{name} runs once"), || {
            let count = |host: &&Host| host.lines("events").iter().filter(|line| **line == name).count();
            let counts: Vec<usize> = hosts.iter().map(count).collect();
            let is_lost = hosts.len() < SIZE && counts.iter().all(|count| *count == 0);
            let is_forgotten = exits_before.is_some_and(|exits| {
                let mut holders = cluster.hosts.iter().zip(exits).filter(|(host, _)| count(host) > 0);
                counts.contains(&1) && holders.all(|(host, before)| host.lines("exits").len() > before)
            });
            if is_lost || counts.iter().all(|count| *count == 1 || *count == 0 && is_forgotten) {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        });
    }
}

/// One execution of the deploy script.
#[derive(Debug)]
struct Execution {
    run: String,
    /// Value of the check's tag at the start.
    tag: String,
    /// Times in nanoseconds.
    start: u128,
    end: u128,
    has_succeeded: bool,
}

fn executions(host: &Host) -> Vec<Execution> {
    wait_until(settling_time(), "all scripts have ended", || {
        let lines = host.lines("deploys");
        let records: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
        let starts = records.iter().filter(|record| record[1] == "start");
        let execution = |start: &Vec<&str>| {
            let end = records.iter().find(|record| record[..2] == [start[0], "end"])?;
            Some(Execution {
                run: start[0].to_string(),
                tag: start[3].to_string(),
                start: start[2].parse().unwrap(),
                end: end[2].parse().unwrap(),
                has_succeeded: end[3] == "0",
            })
        };
        starts.map(execution).collect::<Option<_>>().ok_or(format!("{lines:?}"))
    })
}

/// A script runs at most once, on one host at a time, and only while that host is drained. The reports are true, and a
/// host stays drained after a failure.
pub(super) fn check_rollouts(cluster: &Cluster) {
    let mut all = Vec::new();
    for host in &cluster.hosts {
        let name = host.name();
        let executions = executions(host);
        for (run, report) in cluster.runs.lock().unwrap().iter() {
            let of_run: Vec<&Execution> = executions.iter().filter(|it| it.run == *run).collect();
            let result = report.get(name).map(String::as_str);
            let is_true = match result {
                Some("ok") => of_run.iter().any(|it| it.has_succeeded),
                Some("skipped" | "down") => of_run.is_empty(),
                _ => true,
            };
            assert!(is_true && of_run.len() <= 1, "{run} on {name}: {result:?}, but {of_run:?}");
        }
        assert!(executions.iter().all(|it| it.tag == "drained"), "{name} was in service: {executions:?}");
        if executions.last().is_some_and(|last| !last.has_succeeded) {
            assert_eq!(host.members().unwrap()[name].web, "drained", "{name} serves after {executions:?}");
        }
        all.extend(executions);
    }
    all.sort_by_key(|execution| execution.start);
    for pair in all.windows(2) {
        assert!(pair[0].end < pair[1].start, "two scripts ran at the same time: {pair:?}");
    }
}

/// After a rotation, all hosts have stored exactly one key, which is new.
pub(super) fn check_rotation(cluster: &Cluster) {
    let keyring = |host: &Host| -> Vec<String> {
        serde_json::from_str(&host.machine.run("cat /var/lib/serf/keyring")).unwrap()
    };
    let before: Vec<String> = cluster.hosts.iter().flat_map(keyring).collect();
    wait_until(settling_time(), "a rotation succeeds", || {
        cluster.hosts[0].machine.try_run(&format!("serf keys -rotate -expect={SIZE}"))
    });
    let after = keyring(&cluster.hosts[0]);
    assert!(after.len() == 1 && !before.contains(&after[0]), "{before:?} became {after:?}");
    cluster.hosts.iter().for_each(|host| assert_eq!(keyring(host), after));
}

/// An agent ends only after a signal, and then with status 0 unless it was killed.
pub(super) fn check_exits(cluster: &Cluster) {
    // SIGINT ends a process that has not set up its signals yet. A deploy script can send it that early.
    const INTERRUPTED: &str = "130";
    const KILLED: &str = "137";
    for host in &cluster.hosts {
        let exits = host.lines("exits");
        let is_expected = |status: &String| ["0", INTERRUPTED, KILLED].contains(&status.as_str());
        assert!(exits.iter().all(is_expected), "{} has ended with {exits:?}", host.name());
    }
}
