//! Locking: a snapshot can only be used by one agent at a time.

use super::Files;
use crate::harness::{Network, Signal, check_exact_members, soon, wait_until};
use std::fs;

#[test]
fn second_agent_with_the_same_snapshot_fails_and_names_the_first() {
    let net = Network::claim();
    let files = Files::new();
    let n1 = net.agent("n1", 1).start();
    let mut n2 = files.configure(net.agent("n2", 2)).join(net.gossip(1)).start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    let line = format!("alive: n1 {}", net.gossip(1));
    wait_until(soon(), "the snapshot contains the member", || files.check_line(&line));

    let second = files.configure(net.agent("n3", 3));
    let said = second.run().expect_failure();
    let expected =
        format!("{} is in use by the agent 'n2' (process {})", files.snapshot().display(), n2.pid());
    assert!(said.contains(&format!("==> Failed to setup snapshot: {expected}")), "{said}");
    assert_eq!(files.check_line(&line), Ok(()), "the snapshot has not changed");
    assert!(n2.is_running());

    // The lock is released even if the first agent is killed.
    n2.kill();
    let mut n3 = second.start();
    wait_until(soon(), "the next agent rejoins the cluster", || {
        check_exact_members(&[&n1, &n3], &[("n1", "alive"), ("n3", "alive"), ("n2", "failed")])
    });
    n3.signal(Signal::Interrupt);
    assert_eq!(n3.wait_exit(soon()).code(), Some(0));
    drop(files.configure(net.agent("n2", 2)).start());
}

/// A symbolic link to a snapshot uses the same lock as the file and is not replaced by a file. A named pipe in place
/// of the lock file must not block the agent.
#[test]
fn symbolic_link_to_a_snapshot_is_followed() {
    let net = Network::claim();
    let files = Files::new();
    let link = files.snapshot().with_file_name("link");
    std::os::unix::fs::symlink("serf.snapshot", &link).expect("the directory exists");
    let agent_with_link = |host| net.agent("n1", host).flag(format!("-snapshot={}", link.display()));
    let mut n1 = agent_with_link(1).start();
    let line = format!("alive: n1 {}", net.gossip(1));
    wait_until(soon(), "the snapshot contains the member", || files.check_line(&line));
    assert!(link.is_symlink());
    let said = files.configure(net.agent("n2", 2)).run().expect_failure();
    assert!(said.contains("is in use by the agent 'n1'"), "{said}");
    n1.kill();

    let lock = files.snapshot().with_file_name("serf.snapshot.lock");
    fs::remove_file(&lock).expect("the first agent created the lock file");
    let made = std::process::Command::new("mkfifo").arg(&lock).status().expect("mkfifo is available");
    assert!(made.success());
    let _first = agent_with_link(1).start();
    drop(agent_with_link(2).start());
}

/// `/dev/null` disables the snapshot, as with HashiCorp's program.
#[test]
fn dev_null_disables_the_snapshot() {
    let net = Network::claim();
    let device = fs::metadata("/dev/null").expect("/dev/null exists");
    let n1 = net.agent("n1", 1).flag("-snapshot=/dev/null").start();
    // `/dev/null` is not locked, so several agents can use it.
    let mut n2 = net.agent("n2", 2).flag("-snapshot=/dev/null").join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    n2.signal(Signal::Interrupt);
    assert_eq!(n2.wait_exit(soon()).code(), Some(0));
    let after = fs::metadata("/dev/null").expect("/dev/null still exists");
    assert_eq!((after.file_type(), after.permissions()), (device.file_type(), device.permissions()));
}
