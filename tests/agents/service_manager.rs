//! The agent under systemd: its variables, the commands of the unit file, and the time to stop.

use crate::harness::{Network, Scratch, Signal, serf, soon, wait_until};
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

#[test]
fn scripts_do_not_inherit_the_variables_of_the_service_manager() {
    let (net, scratch) = (Network::claim(), Scratch::new("variables"));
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
fn unit_reloads_the_agent_with_nothing_but_a_shell() {
    let unit = include_str!("../../scripts/packaging/serf.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecReload=")).unwrap();
    let script =
        line.strip_prefix("/bin/sh -c ").expect("only the shell is on every host").trim_matches('\'');
    let net = Network::claim();
    let agent = net.agent("n1", 1).start();
    let script = script.replace("${MAINPID}", &agent.pid().to_string());
    assert!(
        Command::new("/bin/sh").args(["-c", &script]).env("PATH", "/nonexistent").status().unwrap().success()
    );
    agent.wait_logged(1, "Reloading configuration");
}

#[test]
fn agent_requests_time_for_the_stop_script_of_an_election() {
    let (net, scratch) = (Network::claim(), Scratch::new("stopping"));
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
    let (net, scratch) = (Network::claim(), Scratch::new("no-elections"));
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
    let (net, scratch) = (Network::claim(), Scratch::new("tags-at-stop"));
    let (done, tags) =
        (scratch.path().join("done"), format!("{} tags -rpc-addr={}", serf().display(), net.rpc(1)));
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
