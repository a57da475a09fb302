//! Integration with the host: syslog, systemd, s6, init scripts, JSON logs and the keys of `info`.

use crate::harness::notes::{note_skipped, skip};
use crate::harness::{Network, Scratch, Signal, serf, soon, wait_until, within};
use serde_json::Value;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Checks each message that systemd receives between the start and the end of an agent.
#[test]
fn systemd_is_notified_of_each_state() {
    let net = Network::claim();
    let scratch = Scratch::new("notify");
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let next_message = || {
        let mut buffer = [0; 4096];
        let n = manager.recv(&mut buffer).expect("the service manager receives a message");
        String::from_utf8(buffer[..n].to_vec()).unwrap()
    };
    let _n1 = net.agent("n1", 1).start();
    let mut n2 = net.agent("n2", 2).join(net.gossip(1)).env("NOTIFY_SOCKET", path.to_str().unwrap()).spawn();
    assert_eq!(next_message(), "STATUS=Joining the cluster");
    assert!(next_message().starts_with("READY=1\nSTATUS="));
    n2.wait_ready();
    n2.signal(Signal::Hangup);
    assert!(next_message().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert!(next_message().starts_with("READY=1\n"));
    n2.signal(Signal::Interrupt);
    assert_eq!(next_message(), "STATUS=Leaving the cluster");
    assert!(next_message().starts_with("STOPPING=1\n"));
    assert_eq!(n2.wait_exit(within(20)).code(), Some(0));
}

/// Sends systemd's watchdog messages at the requested interval, and writes a line to the file descriptor on which s6
/// waits.
#[test]
fn watchdog_and_readiness_notifications_are_sent() {
    let net = Network::claim();
    let scratch = Scratch::new("watchdog");
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let ready = scratch.path().join("ready");
    let with_ready_file = format!("exec \"$0\" \"$@\" 7>> {}", ready.display());
    let n1 = net
        .agent("n1", 1)
        .run_through(["sh", "-c", &with_ready_file].map(str::to_string).to_vec())
        .env("SERF_READY_FD", "7")
        .env("NOTIFY_SOCKET", path.to_str().unwrap())
        .env("WATCHDOG_USEC", "200000")
        .start();
    let mut alive = 0;
    wait_until(soon(), "the watchdog messages are repeated", || {
        let mut buffer = [0; 4096];
        let n = manager.recv(&mut buffer).map_err(|e| e.to_string())?;
        alive += usize::from(&buffer[..n] == b"WATCHDOG=1");
        if alive > 3 { Ok(()) } else { Err(format!("{alive} times")) }
    });
    n1.ctl(&["info"]).expect_success();
    assert_eq!(std::fs::read_to_string(&ready).unwrap(), "\n");
}

/// A crashed agent leaves its pid file behind, and another process may get the same process id.
#[test]
fn service_scripts_signal_only_the_agent() {
    let scratch = Scratch::new("stale");
    let pid_file = scratch.path().join("pid");
    let mut other = Command::new("sleep").arg("60").spawn().unwrap();
    let script = |name: &str, text: &str| {
        scratch.file(name, &text.replace("/run/serf.pid", pid_file.to_str().unwrap()))
    };
    let init = script("init", include_str!("../../scripts/packaging/serf.init"));
    let openrc = script("openrc", include_str!("../../scripts/packaging/serf.openrc"));
    // Default stop function of OpenRC.
    let openrc = format!(
        "default_stop() {{ kill $(cat \"$pidfile\"); }}; ebegin() {{ :; }}; eend() {{ return $1; }}; . {openrc}"
    );
    for (command, code) in [
        (format!("sh {init} status"), 3),
        (format!("sh {init} reload"), 1),
        (format!("sh {init} force-reload"), 1),
        (format!("sh {init} stop"), 0),
        (format!("{openrc}; reload"), 1),
        (format!("{openrc}; stop"), 0),
    ] {
        std::fs::write(&pid_file, other.id().to_string()).unwrap();
        let status = Command::new("sh").args(["-c", &command]).status().unwrap();
        assert_eq!(status.code(), Some(code), "{command}");
    }
    assert!(other.try_wait().unwrap().is_none(), "the other process still runs");
    other.kill().unwrap();
    other.wait().unwrap();
}

#[test]
fn every_line_of_a_json_log_is_json() {
    let net = Network::claim();
    let scratch = Scratch::new("json");
    let mut n1 = net.agent("n1", 1).settings(&scratch, r#"{"log_format": "json"}"#).start();
    n1.ctl(&["event", "deploy", "payload"]).expect_success();
    n1.signal(Signal::Interrupt);
    assert_eq!(n1.wait_exit(within(20)).code(), Some(0));
    let log = n1.log();
    let mut messages = Vec::new();
    for line in log.lines() {
        let line: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: '{line}'"));
        let text = |key: &str| line[key].as_str().unwrap_or_else(|| panic!("no {key}: {line}")).to_string();
        let time = text("time");
        let level = text("level");
        assert!(time.len() == "2026-11-22T15:41:34.250Z".len() && time.ends_with('Z'), "{time}");
        assert!(["TRACE", "DEBUG", "INFO", "WARN", "ERR"].contains(&level.as_str()), "{level}");
        messages.push((text("target"), text("message")));
    }
    let has_message =
        |target: &str, message: &str| messages.iter().any(|(t, m)| t == target && m.starts_with(message));
    assert!(has_message("agent", "Serf agent running!"), "{log}");
    assert!(has_message("agent", "Node name: 'n1'"), "{log}");
    assert!(has_message("agent", "Received event: user-event: deploy"), "{log}");
    assert!(has_message("serf", "EventMemberJoin: n1 "), "{log}");
}

#[test]
fn unknown_syslog_facility_is_rejected_with_the_valid_ones() {
    let net = Network::claim();
    let scratch = Scratch::new("facility");
    let result = net
        .agent("n1", 1)
        .settings(&scratch, r#"{"enable_syslog": true, "syslog_facility": "local8"}"#)
        .run();
    assert!(result.expect_failure().contains("Valid facilities are: [KERN USER "), "{result}");
}

/// Checks all keys of HashiCorp's `info` that apply to this program.
#[test]
fn info_has_the_same_keys_as_hashicorps() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).tag("role", "x").flag("-event-handler=true").start();
    for key in ["arch", "cpu_count", "goroutines", "max_procs", "os", "version"] {
        assert!(!n1.info("runtime", key).unwrap().is_empty(), "{key}");
    }
    // A key must not appear twice, because scripts search the output for its line.
    let text = n1.ctl(&["info"]);
    let runtime = "arch cpu_count goroutines max_procs name os version";
    let serf_keys = "coordinate_resets encrypted event_queue event_time failed health_score intent_queue left member_time members \
                   query_queue query_time";
    for key in serf_keys.split_whitespace() {
        n1.info("serf", key).unwrap();
    }
    for key in serf_keys.split_whitespace().chain(runtime.split_whitespace()) {
        let found = text.expect_success().lines().filter(|line| line.contains(&format!("{key} = "))).count();
        assert_eq!(found, 1, "{key}: {text}");
    }
    assert_eq!(n1.info("agent", "name").unwrap(), "n1");
    assert_eq!(n1.info("tags", "role").unwrap(), "x");
    assert_eq!(n1.info("event_handlers", "*:").unwrap(), "true");
    let threads: usize = n1.info("native", "threads").unwrap().parse().unwrap();
    assert!(threads >= 7, "{threads}");
}

#[test]
fn agent_with_syslog_enabled_fails_without_syslog() {
    if Path::new("/dev/log").exists() {
        note_skipped("this host has a syslog");
        return;
    }
    let net = Network::claim();
    let result = net.agent("n1", 1).flag("-syslog").run();
    assert!(result.expect_failure().contains("Syslog setup failed: "), "{result}");
}

/// Runs an agent with its own `/dev/log` in a new mount namespace.
#[test]
fn log_is_sent_to_syslog() {
    let net = Network::claim();
    let scratch = Scratch::new("syslog");
    let devices = scratch.path().join("dev");
    std::fs::create_dir(&devices).unwrap();
    let namespace = |command: &str| {
        let script = format!("mount --bind \"$1\" /dev || exit 77; shift; {command}");
        (script, devices.to_str().unwrap().to_string())
    };
    let (script, dir) = namespace("exit 0");
    let is_permitted = Command::new("unshare")
        .args(["-m", "--propagation=private", "sh", "-c", &script, "sh", &dir])
        .output();
    if !is_permitted.is_ok_and(|output| output.status.success()) {
        return skip("a mount namespace needs root and unshare").unwrap_or_default();
    }
    let syslog = UnixDatagram::bind(devices.join("log")).unwrap();
    syslog.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    for device in ["null", "urandom"] {
        let target = devices.join(device);
        assert!(
            Command::new("cp")
                .args(["-a", &format!("/dev/{device}")])
                .arg(&target)
                .status()
                .unwrap()
                .success()
        );
    }
    let settings = scratch.file("serf.json", r#"{"enable_syslog": true, "syslog_facility": "daemon"}"#);
    let (script, dir) = namespace("exec \"$@\"");
    let wrapper = scratch.file(
        "serf-with-syslog",
        &format!(
            "#!/bin/sh\nexec unshare -m --propagation=private sh -c '{script}' sh '{dir}' '{}' \"$@\"\n",
            serf().display()
        ),
    );
    assert!(Command::new("chmod").args(["+x", &wrapper]).status().unwrap().success());
    let spec = net.agent("n1", 1).program(Path::new(&wrapper)).flag(format!("-config-file={settings}"));
    let mut n1 = spec.start();
    n1.signal(Signal::Interrupt);
    let mut lines = String::new();
    wait_until(soon(), "syslog receives the agent's log", || {
        let mut buffer = [0; 8192];
        let n = syslog.recv(&mut buffer).map_err(|e| format!("{e}; so far:\n{lines}"))?;
        lines += std::str::from_utf8(&buffer[..n]).unwrap();
        if lines.contains("agent: shutdown complete") { Ok(()) } else { Err(lines.clone()) }
    });
    // Priority 29 is facility 3 (daemon) with severity 5 (notice), which represents INFO.
    let started = lines.lines().find(|line| line.contains("agent: Serf agent starting")).expect(&lines);
    assert!(started.starts_with("<29>") && started.contains(" serf["), "{started}");
    assert!(lines.contains("serf: EventMemberJoin: n1 "), "{lines}");
    assert_eq!(n1.wait_exit(within(20)).code(), Some(0));

    // The broken file precedes the one that turns syslog on.
    scratch.file("broken.json", "{");
    let file = format!("-config-file={settings}");
    for (flags, cause) in [
        (vec![format!("-config-dir={}", scratch.path().display())], "broken.json"),
        (vec![file.clone(), "-keyring-file=/no/keyring".into()], "/no/keyring"),
        (vec![file, format!("-join={}", net.gossip(2))], "Failed to join"),
    ] {
        let spec = net.agent("n1", 1).program(Path::new(&wrapper));
        flags.into_iter().fold(spec, |spec, flag| spec.flag(flag)).run().expect_failure();
        wait_until(soon(), "syslog receives the fatal error", || {
            let mut buffer = [0; 8192];
            let n = syslog.recv(&mut buffer).map_err(|e| e.to_string())?;
            let line = String::from_utf8_lossy(&buffer[..n]);
            if line.starts_with("<27>") && line.contains(cause) { Ok(()) } else { Err(line.into()) }
        });
    }
}
