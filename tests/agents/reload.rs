//! Reload of the configuration by SIGHUP: either all changes apply, or none.

use crate::harness::{
    Agent, Network, Scratch, Signal, check_statuses, is_long_run, soon, wait_until, within,
};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Configuration file that a test rewrites.
struct File(PathBuf);

impl File {
    fn write(&self, content: &Value) {
        // Replaces the file atomically, as editors and deployment tools do.
        let new = self.0.with_extension("new");
        fs::write(&new, content.to_string()).unwrap();
        fs::rename(&new, &self.0).unwrap();
    }
}

fn tag(viewer: &Agent, member: &str, key: &str) -> Result<Option<String>, String> {
    let members = viewer.members()?;
    let member = members.iter().find(|m| m.name == member).ok_or_else(|| format!("no {member}"))?;
    Ok(member.tags.iter().find(|(k, _)| k == key).map(|(_, value)| value.clone()))
}

#[track_caller]
fn wait_for_tag(viewer: &Agent, member: &str, key: &str, expected: Option<&str>) {
    wait_until(soon(), &format!("{} sees {member} with {key} {expected:?}", viewer.name()), || {
        match tag(viewer, member, key) {
            Ok(value) if value.as_deref() == expected => Ok(()),
            other => Err(format!("found {other:?}")),
        }
    });
}

/// Sends SIGHUP and waits until the agent logs `expected_line` once more.
#[track_caller]
fn reload(agent: &mut Agent, expected_line: &str) {
    let before = agent.log_count(expected_line);
    agent.signal(Signal::Hangup);
    wait_until(soon(), &format!("{} logs '{expected_line}'", agent.name()), || {
        if agent.log_count(expected_line) > before { Ok(()) } else { Err(agent.log()) }
    });
}

const RELOADED: &str = "Reloaded configuration; changed: ";
const REFUSED: &str = "Failed to reload configuration, nothing has changed: ";

#[test]
fn reload_applies_changes_and_names_those_that_need_a_restart() {
    let net = Network::claim();
    let scratch = Scratch::new("reload");
    let file = File(scratch.path().join("serf.json"));
    let first = scratch.path().join("first");
    let second = scratch.path().join("second");
    let handler = |path: &Path| format!("user=echo $SERF_USER_EVENT >> {}", path.display());
    file.write(&json!({ "tags": {"role": "web"}, "event_handlers": [handler(&first)] }));
    let mut one = net.agent("one", 1).flag(format!("-config-file={}", file.0.display())).start();
    let two = net.agent("two", 2).join(net.gossip(1)).start();

    reload(&mut one, "Reloaded configuration; changed: nothing");
    file.write(&json!({
        "tags": {"role": "db"}, "event_handlers": [handler(&second)], "log_level": "debug",
        "rpc_auth": "secret", "leave_on_terminate": true, "reconnect_timeout": "48h", "node_name": "flags win",
    }));
    reload(&mut one, "changed: rpc_auth, tags, log_level, leave_on_terminate, event_handlers");
    one.wait_logged(1, "take effect after a restart: reconnect_timeout");
    assert!(!one.log().contains("secret"));

    wait_for_tag(&two, "one", "role", Some("db"));
    two.ctl(&["event", "after", "x"]).expect_success();
    wait_until(soon(), "the new handler receives the event", || match fs::read_to_string(&second) {
        Ok(record_text) if record_text == "after\n" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert!(!first.exists(), "the old handler does not run");
    // The activity of the handler is logged shortly after it has finished.
    wait_until(soon(), "the log level changed", || one.logged("[DEBUG]"));
    let without_auth_key = one.ctl(&["members"]);
    assert!(
        without_auth_key.expect_failure().contains("Authentication required. Set SERF_RPC_AUTH"),
        "{without_auth_key}"
    );
    let info = one.ctl(&["info", "-rpc-auth=secret"]);
    assert!(info.expect_success().contains(&second.display().to_string()), "{info}");
    one.signal(Signal::Terminate);
    assert!(one.wait_exit(soon()).success(), "leave_on_terminate has been applied");
    wait_until(soon(), "the agent has left", || check_statuses(&[&two], &[("one", "left")]));
}

/// Invalid join addresses only cause warnings, and the other changes apply.
#[test]
fn invalid_join_address_causes_a_warning() {
    let net = Network::claim();
    let scratch = Scratch::new("reload-join");
    let file = File(scratch.path().join("serf.json"));
    file.write(&json!({}));
    let mut one = net.agent("one", 1).flag(format!("-config-file={}", file.0.display())).start();
    file.write(&json!({ "retry_join": ["", "127.0.0.1:http"], "log_level": "debug" }));
    reload(&mut one, "Reloaded configuration; changed: log_level, retry_join");
    for text in ["''", "'127.0.0.1:http'"] {
        assert_eq!(
            one.log_count(&format!("[WARN] agent: Warning: '{}", file.0.display())),
            2,
            "{}",
            one.log()
        );
        one.wait_logged(1, &format!("{text} cannot be joined: "));
    }
}

#[test]
fn no_event_is_lost_during_reloads() {
    let rounds = if is_long_run() { 100 } else { 20 };
    let net = Network::claim();
    let scratch = Scratch::new("reload-load");
    let file = File(scratch.path().join("serf.json"));
    let record = scratch.path().join("record");
    let handler = format!("user=echo $SERF_USER_EVENT >> {}", record.display());
    let config = |round: usize| {
        let extra = format!("user:other-{round}=true");
        let level = if round.is_multiple_of(2) { "debug" } else { "info" };
        json!({
            "tags": {"round": round.to_string(), "rack": "7"},
            "event_handlers": [handler, extra],
            "log_level": level,
        })
    };
    file.write(&config(0));
    let mut one = net.agent("one", 1).flag(format!("-config-file={}", file.0.display())).start();
    let two = net.agent("two", 2).join(net.gossip(1)).start();
    wait_for_tag(&two, "one", "round", Some("0"));
    one.ctl(&["tags", "-set=live=yes", "-delete=rack"]).expect_success();

    let done = AtomicBool::new(false);
    let sent = thread::scope(|scope| {
        let sender = scope.spawn(|| {
            let mut sent = 0;
            while !done.load(Ordering::Relaxed) {
                two.ctl(&["event", "-coalesce=false", &format!("event-{sent}"), "x"]).expect_success();
                sent += 1;
            }
            sent
        });
        for round in 1..=rounds {
            if round % 5 == 0 {
                fs::write(&file.0, "{\"tags\": {\"round\": \"broken\"}, \"log_level\": 3}").unwrap();
                reload(&mut one, REFUSED);
                assert_eq!(tag(&one, "one", "round"), Ok(Some((round - 1).to_string())));
            } else {
                file.write(&config(round));
                reload(&mut one, RELOADED);
                wait_for_tag(&two, "one", "round", Some(&round.to_string()));
            }
        }
        done.store(true, Ordering::Relaxed);
        sender.join().expect("the sender does not panic")
    });
    assert!(sent > 0, "events were sent during the reloads");
    for viewer in [&one, &two] {
        wait_for_tag(viewer, "one", "live", Some("yes"));
        wait_for_tag(viewer, "one", "rack", None);
    }
    let record_text = || fs::read_to_string(&record).unwrap_or_default();
    wait_until(within(60), &format!("the handler receives all {sent} events"), || {
        let count = record_text().lines().count();
        if count >= sent { Ok(()) } else { Err(format!("{count} events received")) }
    });
    let mut numbers: Vec<usize> =
        record_text().lines().map(|line| line.trim_start_matches("event-").parse().unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (0..sent).collect::<Vec<_>>(), "each event is received once");
    assert_eq!(two.failures_reported("one"), 0);
}
