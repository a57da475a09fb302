//! Key rotation in a cluster of Rust and HashiCorp agents, started from either implementation.

use crate::harness::log_warnings::ExpectedWarning;
use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::{Listener, client};
use crate::harness::{Agent, Scratch, serf_ctl, wait_until, within};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const OLD: &str = "enjTwAFRe4IE71bOFhirzQ==";
const NEW: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";
const NEWER: &str = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";

/// Runs one step of a key rotation until it succeeds on all members. On a busy machine, responses can be lost; each
/// step may be repeated.
fn run_key_command(agent: &Agent, program: &Path, what: &str) {
    wait_until(within(60), &format!("keys {what} at {}", agent.name()), || {
        let output = agent.ctl_with(program, &["keys", what]);
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    });
}

/// Waits until all four members report exactly these keys.
fn wait_for_keys(agent: &Agent, program: &Path, expected: &[&str]) {
    wait_until(within(60), "all keys are listed", || {
        let output = agent.ctl_with(program, &["keys", "-list"]);
        let lines = output.stdout.lines().filter(|line| line.contains("[4/4]"));
        let mut keys: Vec<&str> = lines.filter_map(|line| line.split_whitespace().next()).collect();
        keys.sort_unstable();
        // The Rust agent lists the primary key a second time.
        keys.dedup();
        if keys == expected { Ok(()) } else { Err(output.to_string()) }
    });
}

/// Sends events from both agents, 20 per second each, while `action` runs. Returns the names of the events.
fn send_events_during(senders: [&Agent; 2], action: impl FnOnce()) -> Vec<String> {
    const PAUSE: Duration = Duration::from_millis(50);
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let sending = senders.map(|sender| {
            let over = &over;
            scope.spawn(move || {
                let mut client = client(sender);
                let start = Instant::now();
                let mut sent = Vec::new();
                while !over.load(Ordering::Relaxed) {
                    let name = format!("{}-{}", sender.name(), sent.len());
                    // A busy agent may refuse an event. The next attempt uses the same name.
                    if client.event(&name, b"payload", false).is_ok() {
                        sent.push(name);
                    }
                    thread::sleep((PAUSE * sent.len() as u32).saturating_sub(start.elapsed()));
                }
                sent
            })
        });
        action();
        over.store(true, Ordering::Relaxed);
        sending.into_iter().flat_map(|s| s.join().expect("events are sent")).collect()
    })
}

/// Rotates the keys first from a Rust agent with `serf-ctl`, then from a HashiCorp agent with its own command.
#[test]
fn keys_can_be_rotated_from_either_implementation() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let scratch = Scratch::new("keys");
    let ring = |name: &str| scratch.path().join(name);
    let mut mixed = MixedCluster::new(&hashicorp, &[]);
    for name in ["h1", "o1", "h2", "o2"] {
        let ring = scratch.file(name, &format!("[\"{OLD}\"]"));
        fs::set_permissions(&ring, fs::Permissions::from_mode(0o600)).unwrap();
        mixed.start_and_join(name, |spec| spec.flag(format!("-keyring-file={ring}")));
    }
    mixed.wait_for_agreement();

    let listeners: Vec<Listener> =
        mixed.running_agents().into_iter().map(|agent| Listener::new(agent, "user")).collect();
    let sent = send_events_during([mixed.agent("h2"), mixed.agent("o2")], || {
        for (at, program, old, new) in [("o1", &serf_ctl(), OLD, NEW), ("h1", &hashicorp, NEW, NEWER)] {
            let at = mixed.agent(at);
            run_key_command(at, program, &format!("-install={new}"));
            let mut both = [old, new];
            both.sort_unstable();
            wait_for_keys(mixed.agent("h2"), &hashicorp, &both);
            run_key_command(at, program, &format!("-use={new}"));
            run_key_command(at, program, &format!("-remove={old}"));
            for name in ["h2", "o2"] {
                wait_for_keys(mixed.agent(name), &serf_ctl(), &[new]);
            }
        }
    });
    for listener in &listeners {
        listener.wait_for(sent.len(), within(30));
        let mut received: Vec<String> =
            listener.user_events().into_iter().map(|event| event.name.to_string()).collect();
        let mut sent = sent.clone();
        received.sort();
        sent.sort();
        assert_eq!(received, sent, "each event is delivered once");
    }
    assert!(sent.iter().any(|e| e.starts_with('h')) && sent.iter().any(|e| e.starts_with('o')));
    for name in ["h1", "o1", "h2", "o2"] {
        let kept: Vec<String> = serde_json::from_slice(&fs::read(ring(name)).unwrap()).unwrap();
        assert_eq!(kept, [NEWER], "the keyring of {name}");
    }
    mixed.wait_for_agreement();

    // HashiCorp's agents take part in `-rotate` if the operator confirms their keyring files.
    let refusal = mixed.agent("o1").ctl(&["keys", "-rotate", "-expect=4"]).expect_failure();
    assert!(refusal.contains("h1, h2 (keyring file unknown)"), "{refusal}");
    mixed.agent("o1").ctl(&["keys", "-rotate", "-expect=4", "-assume-keyring-files"]).expect_success();
    let read_keys = |name| serde_json::from_slice::<Vec<String>>(&fs::read(ring(name)).unwrap()).unwrap();
    let kept = ["h1", "o1", "h2", "o2"].map(read_keys);
    assert!(kept.iter().all(|keys| keys.len() == 1 && keys[0] != NEWER && *keys == kept[0]));

    // New agents with an old key must be rejected.
    for (name, through, old) in [("o3", "h1", OLD), ("h3", "o1", NEW), ("o4", "o1", NEW), ("h4", "h1", OLD)] {
        let through = mixed.agent(through).gossip();
        let newcomer = mixed.spec(name).flag(format!("-encrypt={old}")).join(through);
        // The seed cannot decrypt the join request. Its log contains 127.0.0.1 because the kernel uses this source
        // address for all streams.
        mixed.expect_warnings([
            ExpectedWarning::new("h1", "[ERR] memberlist: failed to receive: *decrypt* from=127.0.0.1:*"),
            ExpectedWarning::new("o1", "[WARN] memberlist: Ignoring a stream from 127.0.0.1:*: *decrypt*"),
        ]);
        let refused = newcomer.run();
        assert_eq!(refused.code(), Some(1), "{refused}");
    }
    mixed.wait_for_agreement();
    assert_eq!(mixed.check_no_failures(), Ok(()));
}
