//! The agent under systemd: its variables, the commands of the unit file, and the time to stop.

use crate::harness::{Network, Scratch, Signal, serf, soon, wait_until};
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

#[test]
fn scripts_do_not_inherit_the_variables_of_the_service_manager() {
    let net = Network::claim();
    let scratch = Scratch::new("variables");
    let directory = scratch.path().display();
    let report = |file| format!("env > {directory}/{file}.new; mv {directory}/{file}.new {directory}/{file}");
    let _agent = net
        .agent("n1", 1)
        .env("NOTIFY_SOCKET", &format!("{directory}/notify"))
        .env("WATCHDOG_USEC", "30000000")
        .env("WATCHDOG_PID", "1")
        .flag(format!("-event-handler=member-join={}", report("handler")))
        .flag(format!("-check=web={}", report("check")))
        .start();
    for file in ["handler", "check"] {
        let read = || fs::read_to_string(scratch.path().join(file)).map_err(|e| e.to_string());
        let variables = wait_until(soon(), "the script runs", read);
        assert!(!variables.contains("NOTIFY_SOCKET=") && !variables.contains("WATCHDOG_"), "{file}");
    }
}

#[test]
fn reload_command_of_the_unit_reports_the_result_and_needs_no_kill_program() {
    let unit = include_str!("../../scripts/packaging/serf.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecReload=/bin/sh -ec ")).unwrap();
    let net = Network::claim();
    let scratch = Scratch::new("unit-reload");
    let config = scratch.file("agent.json", "{}");
    let result = scratch.file("result", "");
    std::os::unix::fs::symlink("/bin/sleep", scratch.path().join("sleep")).unwrap();
    let agent =
        net.agent("n1", 1).flag(format!("-config-file={config}")).env("SERF_RELOAD_FILE", &result).start();
    for (content, is_valid) in [("{", false), (r#"{"tags": {"a": "b"}}"#, true), ("[", false)] {
        fs::write(&config, content).unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", &line.trim_matches('\'').replace("$$", "$")]).env("PATH", scratch.path());
        shell.env("MAINPID", agent.pid().to_string()).env("SERF_RELOAD_FILE", &result);
        assert_eq!(shell.status().unwrap().success(), is_valid, "{content}");
    }
    assert!(agent.ctl(&["members"]).expect_success().contains("a=b"));
}

#[test]
fn agent_requests_time_for_the_stop_script_of_an_election() {
    let net = Network::claim();
    let scratch = Scratch::new("stopping");
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_nonblocking(true).unwrap();
    let election = r#"{"leader": {"job": {"start": "true", "stop": "true", "timeout": "60s"}}}"#;
    let spec = net.agent("n1", 1).settings(&scratch, election).env("NOTIFY_SOCKET", path.to_str().unwrap());
    let mut agent = spec.start();
    agent.signal(Signal::Interrupt);
    let micros: u64 = wait_until(soon(), "the agent requests more time", || {
        let mut buffer = [0; 1024];
        let len = manager.recv(&mut buffer).map_err(|e| e.to_string())?;
        let text = String::from_utf8_lossy(&buffer[..len]);
        text.strip_prefix("EXTEND_TIMEOUT_USEC=").and_then(|n| n.parse().ok()).ok_or(text.to_string())
    });
    assert!(micros > 60_000_000, "{micros}");
}

#[test]
fn agent_without_elections_does_not_wait_for_them() {
    let net = Network::claim();
    let scratch = Scratch::new("no-elections");
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_nonblocking(true).unwrap();
    let mut agent = net.agent("n1", 1).env("NOTIFY_SOCKET", path.to_str().unwrap()).start();
    agent.signal(Signal::Interrupt);
    agent.wait_exit(soon());
    let mut buffer = [0; 1024];
    let received = std::iter::from_fn(|| manager.recv(&mut buffer).ok().map(|len| buffer[..len].to_vec()));
    let text = String::from_utf8(received.flatten().collect()).unwrap();
    assert!(text.contains("STOPPING=1") && !text.contains("EXTEND_TIMEOUT_USEC"), "{text}");
}

#[test]
fn stop_script_can_change_tags_while_the_agent_ends() {
    let net = Network::claim();
    let scratch = Scratch::new("tags-at-stop");
    let done = scratch.path().join("done");
    let tags = format!("{} tags -rpc-addr={}", serf().display(), net.rpc(1));
    let stop = format!("{tags} -set x=y && touch {}", done.display());
    let election = format!(
        r#"{{"leader": {{"job": {{"start": "true", "stop": "{stop}", "voters": 1, "timeout": "30s"}}}}}}"#
    );
    let mut agent = net.agent("n1", 1).settings(&scratch, &election).start();
    wait_until(soon(), "the agent leads", || {
        let output = agent.ctl(&["leader", "-self", "job"]);
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    });
    // `stop` has also run at the start.
    let _ = fs::remove_file(&done);
    agent.signal(Signal::Terminate);
    agent.wait_exit(soon());
    assert!(done.exists());
}

#[test]
fn warnings_have_their_priority_only_in_the_journal() {
    let net = Network::claim();
    let [journal, other] = [(1, "/proc/$$/fd/1"), (2, "/")].map(|(host, stream)| {
        let script = format!(r#"JOURNAL_STREAM=$(stat -Lc %d:%i {stream}) exec "$@""#);
        let spec = net.agent("n1", host).also_run_through(&["sh", "-c", &script, "sh"]);
        spec.flag("-role=web").flag(format!("-retry-join={}", net.gossip(9))).start()
    });
    for agent in [&journal, &other] {
        agent.wait_logged_more(0, "[WARN]");
    }
    let log = journal.log();
    assert!(log.starts_with("<4>==> Deprecation") && log.contains("\n<4>    2"), "{log}");
    assert_eq!(other.log_count("<4>"), 0);
}
