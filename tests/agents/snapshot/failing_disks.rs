//! Snapshots on disks that are temporarily full or read-only.

use super::check_snapshot;
use crate::harness::disk::Disk;
use crate::harness::is_long_run;
use crate::harness::rpc::{client, counter};
use crate::harness::{Agent, Network, Scratch, check_exact_members, soon, wait_until, within};
use std::fs;
use std::io::Write;

#[test]
fn full_disk_is_reported_and_agent_continues() {
    let net = Network::claim();
    let scratch = Scratch::new("disk");
    let Some(disk) = Disk::mount(scratch.path(), "256k") else { return };
    let path = scratch.path().join("serf.snapshot");
    let n1 = net.agent("n1", 1).start();
    let spec = net.agent("n2", 2).flag(format!("-snapshot={}", path.display()));
    let mut n2 = spec.clone().join(net.gossip(1)).start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    let check_delivered = |agent: &Agent, n: u64| {
        let delivered = counter(agent, "events_delivered");
        if delivered >= n { Ok(()) } else { Err(format!("{delivered} of {n}")) }
    };

    disk.fill();
    // The unused part of the snapshot's last page can still be written on a full disk, so the test fills it too.
    let mut file = fs::File::options().append(true).open(&path).expect("the file opens");
    while file.write_all(b"\n").is_ok() {}
    drop(file);
    let mut sender = client(&n2);
    for n in 0..600 {
        sender.event("burst", n.to_string().as_bytes(), false).expect("the agent accepts the event");
    }
    wait_until(soon(), "the agent receives all events", || check_delivered(&n2, 600));
    let warning =
        format!("Failed to write the snapshot {}: No space left on device (os error 28)", path.display());
    wait_until(soon(), "the agent reports the full disk", || n2.logged(&warning));
    wait_until(within(30), "the agent retries the write", || match counter(&n2, "snapshot_writes_failed") {
        0..3 => Err("not yet".to_string()),
        _ => Ok(()),
    });
    n2.wait_logged(1, &warning);
    let needs_attention = || n2.ctl(&["status"]).stdout.contains("This agent cannot store the snapshot");
    assert!(needs_attention());
    if is_long_run() {
        wait_until(within(60), "the agent repeats the warning after a while", || {
            match n2.log_count(&warning) {
                1 => Err("not yet".to_string()),
                _ => Ok(()),
            }
        });
        n2.wait_logged(2, &warning);
    }
    // While the disk is full, the agent keeps membership changes in memory and the cluster works normally.
    let n3 = net.agent("n3", 3).join(net.gossip(1)).start();
    let three = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "a third agent can join", || check_exact_members(&[&n1, &n2, &n3], &three));

    disk.free_space();
    wait_until(within(30), "the agent completes the snapshot", || n2.logged("is complete again"));
    assert!(!needs_attention());
    let text = fs::read_to_string(&path).unwrap();
    for line in [format!("alive: n3 {}", net.gossip(3)), "event-clock: 600".to_string()] {
        assert!(text.lines().any(|l| l == line), "no '{line}' in\n{text}");
    }
    assert_eq!(check_snapshot(&path), Ok(()));
    n2.kill();
    let n2 = spec.start();
    wait_until(soon(), "the agent rejoins after a crash", || check_exact_members(&[&n1, &n2, &n3], &three));
    drop((n1, n2, n3, disk));
}

#[test]
fn events_are_recorded_on_a_full_disk() {
    let net = Network::claim();
    let scratch = Scratch::new("overwritten");
    let Some(disk) = Disk::mount(scratch.path(), "256k") else { return };
    let path = scratch.path().join("serf.snapshot");
    let spec = net.agent("n1", 1).flag(format!("-snapshot={}", path.display()));
    let check_recorded = |line: &str| {
        let text = fs::read_to_string(&path).expect("the file exists");
        if text.lines().any(|found| found == line) { Ok(()) } else { Err(text) }
    };
    let mut n1 = spec.clone().start();
    wait_until(soon(), "the file has a block", || check_recorded(&format!("alive: n1 {}", net.gossip(1))));
    disk.fill();
    let mut file = fs::File::options().append(true).open(&path).expect("the file opens");
    while file.write_all(b"\n").is_ok() {}

    // The second process starts with the padded file, and continues at the Lamport time of the first.
    for last_time in [300, 600] {
        let mut sender = client(&n1);
        for n in 0..300 {
            sender.event("burst", n.to_string().as_bytes(), false).expect("the agent accepts the event");
        }
        wait_until(soon(), "the last event is recorded", || {
            check_recorded(&format!("event-clock: {last_time}"))
        });
        assert_eq!(n1.log_count("torn or unknown lines"), 0);
        n1.kill();
        n1 = spec.clone().start();
    }
}

#[test]
fn snapshot_that_fills_the_disk_gives_the_space_back() {
    let net = Network::claim();
    let scratch = Scratch::new("flash");
    let Some(_disk) = Disk::mount(scratch.path(), "256k") else { return };
    let path = scratch.path().join("serf.snapshot");
    let mut file = fs::File::create(&path).expect("the file can be created");
    while file.write_all(b"query-clock: 0\n# unlisted: bjI=\n").is_ok() {}
    let _n1 = net.agent("n1", 1).flag(format!("-snapshot={}", path.display())).start();
    wait_until(soon(), "other programs have room", || {
        fs::write(scratch.path().join("settings"), vec![0; 128 * 1024]).map_err(|why| why.to_string())
    });
}

#[test]
fn risk_of_repeated_events_is_reported_if_the_snapshot_has_no_block() {
    let net = Network::claim();
    let scratch = Scratch::new("blockless");
    let Some(disk) = Disk::mount(scratch.path(), "256k") else { return };
    disk.fill();
    let path = scratch.path().join("serf.snapshot");
    let n1 = net.agent("n1", 1).flag(format!("-snapshot={}", path.display())).start();
    wait_until(soon(), "the agent reports the risk", || {
        n1.logged("User events may run again after a restart")
    });
}

/// Makes the disk read-only shortly before the snapshot reaches the size at which the agent compacts it.
#[test]
fn read_only_disk_is_reported_and_agent_continues() {
    let net = Network::claim();
    let scratch = Scratch::new("readonly");
    let path = scratch.file("serf.snapshot", &"event-clock: 1\n".repeat((60 * 1024 - 300) / 15));
    let n1 = net.agent("n1", 1).start();
    let spec = net.agent("n2", 2).flag(format!("-snapshot={path}"));
    let mut n2 = spec.clone().join(net.gossip(1)).start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    let Some(disk) = Disk::read_only(scratch.path()) else { return };
    let mut events = 0;
    let warning = format!("Failed to write the snapshot {path}: Read-only file system (os error 30)");
    wait_until(soon(), "the agent reports the read-only disk", || {
        events += 1;
        n1.ctl(&["event", &format!("e{events}")]).expect_success();
        if n2.log_count(&warning) > 0 { Ok(()) } else { Err(n2.log()) }
    });
    n1.ctl(&["event", "last"]).expect_success();
    wait_until(soon(), "the agent receives further events", || n2.logged("user-event: last"));
    drop(disk);
    wait_until(within(30), "the agent completes the snapshot", || n2.logged("is complete again"));
    let last = format!("event-clock: {}\n", events + 2);
    wait_until(soon(), "the snapshot contains the last event", || match fs::read_to_string(&path) {
        Ok(text) if text.len() < 1024 && text.contains(&last) => Ok(()),
        other => Err(format!("no {last} in {other:?}")),
    });
    n2.kill();
    let n2 = spec.start();
    wait_until(soon(), "the agent rejoins after a crash", || check_exact_members(&[&n1, &n2], &both));
}
