//! Reload of the configuration by SIGHUP and by `serf reload`: either all changes apply, or none.

use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, Network, Scratch, Signal, check_statuses, check_throughout, is_long_run, run, serf, serf_ctl,
    soon, wait_until, within,
};
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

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

#[test]
fn command_returns_when_the_files_are_in_effect_and_prints_the_result() {
    let net = Network::claim();
    let scratch = Scratch::new("reload-command");
    let agent = net.agent("n1", 1).settings(&scratch, "{}").start();
    let dns = format!(r#"{{"dns_addr": "{}"}}"#, net.ip(1));
    for (settings, code, printed, role, status) in [
        (r#"{"tags": {"role": "web"}}"#, 0, "Applied: tags", Some("web"), "Nothing needs attention"),
        (
            r#"{"tags": {"role": "db"}, "node_nmae": "x"}"#,
            1,
            "serf.json', line 1: unknown key 'node_nmae'",
            Some("web"),
            "The last reload of this agent has failed",
        ),
        (
            r#"{"tags": {"role": "a"}, "tags": {"role": "b"}}"#,
            0,
            "is set again",
            Some("b"),
            "Nothing needs attention",
        ),
        (
            &dns,
            0,
            "Restart the agent to apply: dns_addr",
            None,
            "Restart:   needed to apply dns_addr\nNothing needs attention",
        ),
        (
            r#"{"advertise": "192.0.2.1"}"#,
            0,
            "which other hosts cannot reach",
            None,
            "needed to apply advertise",
        ),
        ("{}", 0, "Applied: nothing\nIf you expected a change", None, "encrypted.\nNothing needs attention"),
    ] {
        scratch.file("serf.json", settings);
        let output = agent.ctl_with(&serf_ctl(), &["reload"]);
        assert!(output.code() == Some(code) && output.to_string().contains(printed), "{settings}: {output}");
        assert!(
            output.stderr.matches("Warning").count() <= 1 && !output.stderr.contains("SIGHUP"),
            "{output}"
        );
        assert_eq!(tag(&agent, "n1", "role").unwrap().as_deref(), role, "{settings}");
        let output = agent.ctl(&["status"]);
        assert!(output.stdout.contains(status), "{settings}: {output}");
    }
}

#[test]
fn edit_of_a_file_that_the_agent_writes_needs_a_restart() {
    let net = Network::claim();
    let scratch = Scratch::new("reload-edits");
    let keys = [(); 3].map(|()| run(&serf(), ["keygen"]).expect_success().trim().to_string());
    let keyring = scratch.file("keyring", &json!([keys[0]]).to_string());
    let tags = scratch.file("tags", "{}");
    let agent = net
        .agent("n1", 1)
        .flag(format!("-keyring-file={keyring}"))
        .flag(format!("-tags-file={tags}"))
        .start();
    let install = format!("-install={}", keys[1]);
    for (key, path, command, edit) in [
        ("keyring_file", &keyring, ["keys", &install], json!([keys[2]])),
        ("tags_file", &tags, ["tags", "-set=role=web"], json!({"role": "db"})),
    ] {
        agent.ctl(&command).expect_success();
        let own = fs::read_to_string(path).unwrap();
        for (content, is_edited) in [(own.clone(), false), (edit.to_string(), true), (own + "\n", false)] {
            fs::write(path, &content).unwrap();
            let output = agent.ctl(&["reload"]).all_output();
            let signs = [&format!("Restart the agent to apply: {key}"), "would overwrite the edit"];
            assert_eq!(signs.map(|sign| output.contains(sign)), [is_edited; 2], "{content}: {output}");
        }
    }
}

#[test]
fn reply_arrives_although_the_reload_changes_the_auth_key() {
    let net = Network::claim();
    let scratch = Scratch::new("reload-rights");
    let agent = net.agent("n1", 1).settings(&scratch, "{}").start();
    for (settings, key) in [(r#"{"rpc_auth": "one"}"#, ""), (r#"{"rpc_auth": "two"}"#, "one"), ("{}", "two")]
    {
        scratch.file("serf.json", settings);
        let output = agent.ctl(&["reload", &format!("-rpc-auth={key}")]);
        assert!(output.expect_success().contains("Applied: rpc_auth"), "{output}");
    }
}

#[test]
fn command_without_the_right_auth_key_advises_a_signal() {
    let net = Network::claim();
    let scratch = Scratch::new("reload-key");
    let agent = net.agent("n1", 1).settings(&scratch, "{}").start();
    scratch.file("serf.json", r#"{"rpc_auth": "one"}"#);
    agent.ctl(&["reload"]).expect_success();
    let no_agent = format!("-rpc-addr={}", net.rpc(2));
    for (flag, is_advised) in [("-rpc-auth=", true), ("-rpc-auth=two", true), (&no_agent, false)] {
        let output = agent.ctl(&["reload", flag]);
        assert!(output.code() == Some(1) && output.stderr.contains("send SIGHUP") == is_advised, "{output}");
    }
}

#[test]
fn command_waits_for_an_agent_that_is_still_joining() {
    let net = Network::claim();
    let scratch = Scratch::new("reload-joining");
    let seed = net.agent("n2", 2).start();
    let silent = TcpListener::bind(net.gossip(3)).unwrap();
    let mut agent =
        net.agent("n1", 1).settings(&scratch, "{}").join(seed.gossip()).join(net.gossip(3)).spawn();
    let connection = silent.accept().unwrap();
    scratch.file("serf.json", r#"{"tags": {"role": "web"}}"#);
    thread::scope(|scope| {
        let command = scope.spawn(|| agent.ctl(&["reload"]));
        check_throughout(Duration::from_secs(1), "the command waits", || {
            if command.is_finished() { Err("it has returned".into()) } else { Ok(()) }
        });
        drop((connection, silent));
        assert!(command.join().unwrap().expect_success().contains("Applied: tags"));
    });
    assert!(agent.is_running());
}

#[test]
fn agent_without_the_command_gets_the_advice_to_send_a_signal() {
    let Some(program) = hashicorp_serf() else { return };
    let net = Network::claim();
    let agent = net.agent("n1", 1).program(&program).start();
    let output = agent.ctl_with(&serf_ctl(), &["reload"]);
    assert!(output.code() == Some(1) && output.stderr.contains("send SIGHUP"), "{output}");
}
