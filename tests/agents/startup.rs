//! Start and end of an agent: the startup output, error messages, and signals.

use crate::harness::{
    AgentSpec, Network, Signal, check_exact_members, free_ipv6_addresses, run, serf, serf_ctl, soon,
    wait_until,
};
use std::net::{SocketAddr, TcpListener, UdpSocket};

/// Checks the documented startup output and its order. Log lines from the startup phase follow after it, and none of
/// them is lost.
#[test]
fn startup_output_precedes_the_log() {
    let net = Network::claim();
    let _n1 = net.agent("n1", 1).start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    let expected_lines = [
        "==> Starting Serf agent...".to_string(),
        "==> Starting Serf agent RPC...".to_string(),
        "==> Serf agent running!".to_string(),
        "Node name: 'n2'".to_string(),
        format!("Bind addr: '{}'", net.gossip(2)),
        format!("RPC addr: '{}'", net.rpc(2)),
        "Encrypted: false".to_string(),
        "Snapshot: false".to_string(),
        "Profile: lan".to_string(),
        "Message Compression Enabled: true".to_string(),
        "==> Joining cluster...".to_string(),
        "Join completed. Synced with 1 initial agents".to_string(),
        "==> Log data will now stream in as it occurs:".to_string(),
        // The following lines were logged before the line above was printed.
        "[INFO] agent: Serf agent starting".to_string(),
        "[INFO] serf: EventMemberJoin: n2 ".to_string(),
        "[INFO] serf: EventMemberJoin: n1 ".to_string(),
    ];
    wait_until(soon(), "the output contains all expected lines in order", || {
        let log = n2.log();
        let mut rest = log.as_str();
        for expected in &expected_lines {
            let at =
                rest.find(expected.as_str()).ok_or_else(|| format!("'{expected}' is not next in:\n{log}"))?;
            rest = &rest[at + expected.len()..];
        }
        Ok(())
    });

    let log = n2.log();
    let (banner, lines) = log.split_once("==> Log data will now stream in as it occurs:").unwrap();
    assert!(!banner.contains("[INFO]"), "the startup output contains no log lines:\n{banner}");
    for line in lines.lines().filter(|line| line.contains("[INFO]")) {
        assert!(is_timestamped(line), "a log line has four spaces, date and time: '{line}'");
    }
}

/// Checks whether a line begins like `    2013/10/22 10:35:33 [INFO] …`.
fn is_timestamped(line: &str) -> bool {
    let pattern = "    9999/99/99 99:99:99 [";
    let matches =
        |(seen, wanted): (char, char)| if wanted == '9' { seen.is_ascii_digit() } else { seen == wanted };
    line.len() > pattern.len() && line.chars().zip(pattern.chars()).all(matches)
}

/// Runs an agent that is expected to fail at startup. Returns the single line with the reason.
#[track_caller]
fn startup_error(spec: &AgentSpec) -> String {
    let output = spec.run();
    let said = output.expect_failure();
    // Progress messages and log lines may precede the reason, and the usage may follow it. A test
    // that overrides a flag of the harness also causes a warning.
    let said = said.split("\nUsage: ").next().unwrap_or_default();
    let is_other_output = |line: &&str| {
        line.ends_with("only the last value counts")
            || line.starts_with("==> Starting Serf agent")
            || is_timestamped(line)
            || line.trim().is_empty()
    };
    let reasons: Vec<&str> = said.lines().filter(|line| !is_other_output(line)).collect();
    assert_eq!(reasons.len(), 1, "the error is a single line; {output}");
    reasons[0].to_string()
}

#[test]
fn port_in_use_is_named() {
    let net = Network::claim();
    let _running = net.agent("n1", 1).start();

    let same_gossip_port = AgentSpec::new("n2", net.gossip(1), net.rpc(2));
    let reason = startup_error(&same_gossip_port).to_lowercase();
    assert!(reason.contains("in use"), "{reason}");
    assert!(reason.contains(&net.ip(1).to_string()), "the error names the address: {reason}");

    let same_rpc_port = AgentSpec::new("n2", net.gossip(2), net.rpc(1));
    let reason = startup_error(&same_rpc_port).to_lowercase();
    assert!(reason.contains("in use"), "{reason}");
    assert!(reason.contains(&net.rpc(1).to_string()), "the error names the address: {reason}");

    // The start also fails if only the UDP port or only the TCP port is in use.
    let _udp = UdpSocket::bind(net.gossip(3)).unwrap();
    let reason = startup_error(&net.agent("n3", 3)).to_lowercase();
    assert!(reason.contains("in use") && reason.contains(&net.ip(3).to_string()), "{reason}");
    let _tcp = TcpListener::bind(net.gossip(4)).unwrap();
    let reason = startup_error(&net.agent("n4", 4)).to_lowercase();
    assert!(reason.contains("in use") && reason.contains(&net.ip(4).to_string()), "{reason}");
}

#[test]
fn invalid_value_is_named() {
    let net = Network::claim();
    for (flag, named) in [
        ("-bind=999.1.1.1", "999.1.1.1"),
        ("-bind=127.0.0.1:99999", "99999"),
        ("-bind=192.0.2.1:7946", "192.0.2.1"),
        ("-rpc-addr=nonsense", "nonsense"),
        ("-config-file=/nonexistent/file.json", "file"),
        ("-config-dir=/nonexistent/dir", "dir"),
        ("-profile=fast", "fast"),
        ("-protocol=9", "9"),
        ("-log-level=loud", "loud"),
        ("-tag=novalue", "novalue"),
        ("-broadcast-timeout=x", "x"),
    ] {
        let reason = startup_error(&net.agent("n1", 1).flag(flag));
        assert!(reason.to_lowercase().contains(named), "the error for {flag} names the value: {reason}");
    }
}

#[test]
fn unknown_flag_is_named() {
    let output = run(&serf(), ["agent", "-bogus"]);
    let said = output.expect_failure();
    let naming: Vec<&str> = said.lines().filter(|line| line.contains("bogus")).collect();
    assert_eq!(naming.len(), 1, "one line names the unknown flag; {output}");
}

/// Empty addresses, for example from unset variables, do not prevent the start. The agent retries them and joins the
/// valid addresses.
#[test]
fn empty_join_address_does_not_prevent_the_start() {
    let net = Network::claim();
    let waiting = net.agent("alone", 1).flag("-retry-join=").flag("-retry-interval=1s").start();
    wait_until(soon(), "the agent retries the join", || {
        let tried = waiting.log_count("Join failed: Failed to resolve : address is empty, retrying in 1s");
        if tried >= 2 { Ok(()) } else { Err(waiting.log()) }
    });
    let joined = net.agent("joined", 2).flag("-join=").join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&waiting, &joined], &[("alone", "alive"), ("joined", "alive")])
    });
    // If all addresses of `-join` are empty, the start fails as with unreachable addresses.
    let output = net.agent("lost", 3).flag("-join=").run();
    assert!(output.expect_failure().contains("Failed to resolve : address is empty"), "{output}");
}

/// An RPC address without a host means all IPv4 and IPv6 addresses, as in Go. The commands interpret the same text in
/// the same way.
#[test]
fn rpc_address_without_host_means_all_addresses() {
    let net = Network::claim();
    let port = free_ipv6_addresses().1.port();
    let rpc = SocketAddr::from(([127, 0, 0, 1], port));
    let _n1 = AgentSpec::new("n1", net.gossip(1), rpc).flag(format!("-rpc-addr=:{port}")).start();
    for addr in [format!("127.0.0.1:{port}"), format!("[::1]:{port}"), format!(":{port}")] {
        let output = run(&serf_ctl(), ["members".to_string(), format!("-rpc-addr={addr}")]);
        assert!(output.expect_success().starts_with("n1 "), "{addr}: {output}");
    }
}

/// With `-join`, the agent does not start if no address can be reached.
#[test]
fn start_fails_if_no_join_address_is_reachable() {
    let net = Network::claim();
    let output = net.agent("n1", 1).join(net.gossip(8)).join(net.gossip(9)).run();
    let said = output.expect_failure();
    for host in [8, 9] {
        assert!(said.contains(&net.ip(host).to_string()), "the error names every address; {output}");
    }
    // A single reachable address is sufficient.
    let n2 = net.agent("n2", 2).start();
    let n3 = net.agent("n3", 3).join(net.gossip(9)).join(net.gossip(2)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n2, &n3], &[("n2", "alive"), ("n3", "alive")])
    });
}

#[test]
fn sigint_leaves_and_exits_with_0_and_sigterm_exits_with_1() {
    let net = Network::claim();
    let mut interrupted = net.agent("patient", 1).start();
    interrupted.signal(Signal::Interrupt);
    assert_eq!(interrupted.wait_exit(soon()).code(), Some(0), "exit code after SIGINT");
    assert!(
        interrupted.log().contains("Gracefully shutting down agent"),
        "the shutdown is logged:\n{}",
        interrupted.log()
    );

    let mut terminated = net.agent("terminated", 2).start();
    terminated.signal(Signal::Terminate);
    assert_eq!(terminated.wait_exit(soon()).code(), Some(1), "exit code after SIGTERM");

    // The ports of both agents are free again.
    let again = net.agent("again", 1).start();
    assert_eq!(check_exact_members(&[&again], &[("again", "alive")]), Ok(()));
}

/// A second signal ends the agent without waiting for the leave to finish.
#[test]
fn second_signal_forces_the_exit() {
    let net = Network::claim();
    let mut n1 = net.agent("n1", 1).start();
    let mut n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    // The only other member is paused and cannot confirm the leave, which therefore takes longer.
    n2.signal(Signal::Stop);
    n1.signal(Signal::Interrupt);
    wait_until(soon(), "the agent begins to leave", || {
        if n1.log().contains("Gracefully shutting down agent") { Ok(()) } else { Err(n1.log()) }
    });
    n1.signal(Signal::Interrupt);
    assert_eq!(n1.wait_exit(soon()).code(), Some(1), "exit code after a second signal");
}

/// The names of the threads are visible in `ps -T`.
#[test]
fn threads_have_names() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let expected = ["serf-events", "serf-gossip", "serf-probe", "serf-rpc", "serf-sync"];
    wait_until(soon(), "the threads have their names", || {
        let names = n1.thread_names();
        let missing: Vec<&&str> = expected.iter().filter(|e| !names.iter().any(|n| n == *e)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("no {missing:?} among {names:?}")) }
    });
    for name in n1.thread_names() {
        assert!(name.starts_with("serf"), "the name of thread '{name}' begins with the name of the program");
    }
}

/// Gossip uses the same port number for UDP and TCP, even if the system chooses the port.
#[test]
fn udp_and_tcp_share_a_port() {
    let net = Network::claim();
    let fixed = net.agent("fixed", 1).start();
    assert_port_in_use(fixed.gossip());

    let any_port = std::net::SocketAddr::new(net.ip(2).into(), 0);
    let chosen = AgentSpec::new("chosen", any_port, net.rpc(2)).start();
    let members = chosen.members().unwrap();
    let address: std::net::SocketAddr = members[0].addr.parse().unwrap();
    assert_ne!(address.port(), 0, "the list shows the real port");
    assert_port_in_use(address);
}

#[track_caller]
fn assert_port_in_use(address: std::net::SocketAddr) {
    assert!(UdpSocket::bind(address).is_err(), "the agent uses UDP port {address}");
    assert!(TcpListener::bind(address).is_err(), "the agent uses TCP port {address}");
}
