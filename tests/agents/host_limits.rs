//! Signals and resource limits of the host. The agent handles each of them or reports the reason before it exits.

use crate::harness::event_records::EventRecords;
use crate::harness::netns::Hosts;
use crate::harness::notes::skip;
use crate::harness::rpc::{client, counter};
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_exact_members, serf_ctl, soon, wait_until,
};
use crate::http::start_with_http;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// Signals that end a process by default, but not HashiCorp's program. Real-time signals are given by number.
const IGNORED_SIGNALS: &[&str] =
    &["USR2", "ALRM", "VTALRM", "PROF", "XCPU", "XFSZ", "IO", "PWR", "35", "36", "50", "64"];

/// Runs an agent, and the commands that control it, with a `ulimit` such as `-f 0`.
fn with_ulimit(spec: AgentSpec, limit: &str) -> AgentSpec {
    let shell = format!("ulimit {limit} && exec \"$0\" \"$@\"");
    spec.run_through(["sh", "-c", &shell].map(str::to_string).to_vec())
}

/// Sets the soft limit on the file descriptors of a running agent, and returns the previous limit.
pub(crate) fn set_file_limit(agent: &Agent, current: Option<u64>) -> Option<u64> {
    let limit = Rlimit { current, maximum: getrlimit(Resource::Nofile).maximum };
    prlimit(Pid::from_raw(agent.pid() as i32), Resource::Nofile, limit).unwrap().current
}

#[test]
fn ignored_signals_do_not_end_the_agent_and_are_reset_for_handlers() {
    let net = Network::claim();
    let scratch = Scratch::new("signals");
    let seen = scratch.path().join("seen");
    let handler = format!("user:look=grep -E '^Sig(Blk|Ign|Cgt)' /proc/self/status >> {}", seen.display());
    let mut n1 = net.agent("n1", 1).flag(format!("-event-handler={handler}")).start();
    wait_until(soon(), "the agent is ready", || n1.logged("==> Log data will now stream"));
    for name in IGNORED_SIGNALS {
        n1.send_signal(name);
    }
    n1.ctl(&["event", "look"]).expect_success();
    let status = wait_until(soon(), "the handler records its signal masks", || {
        let text = fs::read_to_string(&seen).unwrap_or_default();
        if text.contains("SigCgt") { Ok(text) } else { Err(format!("'{text}'\n{}", n1.log())) }
    });
    for (line, numbers) in status.lines().zip([&[10, 12, 14, 24, 25, 26, 27, 29, 30, 35, 64][..]; 3]) {
        let mask = line.split_whitespace().nth(1).and_then(|hex| u64::from_str_radix(hex, 16).ok());
        let mask = mask.unwrap_or_else(|| panic!("no mask in '{line}'"));
        for number in numbers {
            assert_eq!(mask >> (number - 1) & 1, 0, "signal {number} has its default action: {line}");
        }
    }
    assert!(n1.is_running());
}

#[test]
fn quit_signal_ends_the_agent_with_a_message() {
    let net = Network::claim();
    let mut n1 = net.agent("n1", 1).start();
    n1.send_signal("QUIT");
    assert_eq!(n1.wait_exit(soon()).code(), Some(1));
    n1.logged("==> Caught signal: quit").unwrap();
    n1.logged("shutdown complete").unwrap();
}

/// The snapshot at the start is nearly as large as the maximum file size.
#[test]
fn file_size_limit_is_handled_like_a_disk_error() {
    let net = Network::claim();
    let scratch = Scratch::new("fsize");
    let path = scratch.file("serf.snapshot", &"event-clock: 1\n".repeat(32 * 1024 / 15));
    // The unit of the limit is 512 or 1,024 bytes, depending on the shell.
    let spec = net.agent("n1", 1).flag(format!("-snapshot={path}"));
    let mut n1 = with_ulimit(spec, "-f 32").start();
    let mut events = 0;
    let warning = format!("Failed to write the snapshot {path}: File too large (os error 27)");
    wait_until(soon(), "the file has reached the limit", || {
        n1.ctl(&["event", &format!("e{events}")]).expect_success();
        events += 1;
        n1.logged(&warning)
    });
    wait_until(soon(), "the agent replaces the snapshot by a shorter one", || n1.logged("is complete again"));
    let short = fs::metadata(&path).expect("the snapshot exists").len();
    assert!(short < 16 * 1024, "{short} bytes");
    assert!(n1.is_running());
}

/// The agent cannot write to any file, including its log.
#[test]
fn agent_that_cannot_write_files_continues() {
    let net = Network::claim();
    let scratch = Scratch::new("nowrite");
    let file = |name: &str| scratch.path().join(name).display().to_string();
    let spec = net.agent("n1", 1).flag(format!("-snapshot={}", file("snapshot")));
    let spec = spec.flag(format!("-tags-file={}", file("tags")));
    let mut n1 = with_ulimit(spec, "-f 0").spawn();
    n1.wait_ready();
    let refused = n1.ctl(&["tags", "-set", "role=web"]).expect_failure();
    assert!(refused.contains("Failed to write tags file") && refused.contains("File too large"), "{refused}");
    n1.ctl(&["event", "deploy"]).expect_success();
    wait_until(soon(), "the snapshot fails", || match counter(&n1, "snapshot_writes_failed") {
        0 => Err("not yet".to_string()),
        _ => Ok(()),
    });
    n1.ctl(&["leave"]).expect_success();
    assert_eq!(n1.wait_exit(soon()).code(), Some(0));
}

/// With very few file descriptors, the agent reports the error and exits. If the limit is just sufficient, the agent
/// starts and logs a warning.
#[test]
fn too_few_file_descriptors_are_reported() {
    let net = Network::claim();
    let scratch = Scratch::new("nofile");
    let snapshot = format!("-snapshot={}", scratch.path().join("snapshot").display());
    for files in [6, 9, 12, 15, 18] {
        let spec = with_ulimit(net.agent("n1", 1).flag(&snapshot), &format!("-n {files}"));
        let said = spec.run().expect_failure();
        // The error text depends on the C library, so only the error number is compared.
        assert!(said.contains("(os error 24)"), "with {files}: {said}");
    }
    let mut n1 = with_ulimit(net.agent("n1", 1).flag(&snapshot), "-n 40").start();
    wait_until(soon(), "the low limit is logged", || {
        n1.logged("[WARN] agent: Limited to 40 open files (ulimit -n)")
    });
    assert!(n1.is_running());
}

/// Connections that arrive while no file descriptor is free must be accepted as soon as there is one, even if no
/// further connection arrives.
#[test]
fn connections_are_accepted_when_file_descriptors_are_free_again() {
    let net = Network::claim();
    let (n1, http) = start_with_http(&net, "n1", 1);
    let before = set_file_limit(&n1, Some(3));
    let mut client = TcpStream::connect(http).unwrap();
    client.write_all(b"GET /health HTTP/1.0\r\n\r\n").unwrap();
    let mut n2 = net.agent("n2", 2).join(net.gossip(1)).spawn();
    wait_until(soon(), "the agent has no free descriptor", || n1.logged("Failed to accept a stream: "));
    set_file_limit(&n1, before);
    n2.wait_ready();
    client.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    client.read_exact(&mut [0; 4]).expect("the agent replies to the request");
}

#[test]
fn user_event_waits_until_its_handler_can_start_even_across_a_restart() {
    let net = Network::claim();
    let records = EventRecords::new();
    let spec = records.configure_with_snapshot(net.agent("n1", 1));
    let wait_for_events = |expected: &[&str]| {
        wait_until(soon(), "the handler has run", || {
            let events = records.events("n1");
            if events == expected { Ok(()) } else { Err(format!("{events:?}")) }
        })
    };
    // Sends an event while no descriptor is free, and returns the previous limit.
    let send_without_descriptors = |agent: &Agent, name: &str| {
        let mut sender = client(agent);
        let before = set_file_limit(agent, Some(3));
        sender.event(name, b"x", false).expect("the agent accepts the event");
        agent.wait_logged(1, "(os error 24); its events wait until it can start");
        before
    };
    let mut n1 = spec.start();
    send_without_descriptors(&n1, "first");
    n1.signal(Signal::Terminate);
    n1.wait_exit(soon());
    n1.logged("Keeping 1 user event in the snapshot until the next start: first").unwrap();

    let n1 = spec.start();
    wait_for_events(&["first x"]);
    let before = send_without_descriptors(&n1, "second");
    set_file_limit(&n1, before);
    wait_for_events(&["first x", "second x"]);
    assert_eq!(counter(&n1, "handlers_failed"), 1);
}

#[test]
fn cpu_time_limit_is_reported() {
    let net = Network::claim();
    let n1 = with_ulimit(net.agent("n1", 1), "-t 3600").start();
    let warning = "[WARN] agent: Limited to 3600 s of CPU time (ulimit -t)";
    wait_until(soon(), "the limit is logged", || n1.logged(warning));
}

/// Starts agents on a minimal host: one processor core, a read-only root file system, no `/proc`, and no programs,
/// not even a shell. The agent without event handlers is limited to 20 file descriptors.
#[test]
fn agent_runs_on_a_minimal_host() {
    // The process inherits open descriptors from the test runner. `ls` itself uses four, so the limit is raised by
    // the remaining ones.
    const HOST: &str = "ulimit -n $((FILES - 4 + $(ls /proc/self/fd | wc -l))) && umount -l /proc \
                        && mount -o remount,bind,ro / && mount -t tmpfs none /usr/bin && exec \"$0\" \"$@\"";
    let host = |files: &str| {
        let script = HOST.replace("FILES", files);
        ["taskset", "-c", "0", "unshare", "-m", "sh", "-c", &script].map(str::to_string).to_vec()
    };
    let inside = host("20");
    let [program, options @ ..] = &inside[..] else { panic!("the prefix contains a program") };
    let tried = Command::new(program).args(options).arg(serf_ctl()).arg("version").output();
    if !tried.as_ref().is_ok_and(|output| output.status.success()) {
        skip::<()>(&format!("mount namespaces need root, unshare and taskset: {tried:?}"));
        return;
    }
    let net = Network::claim();
    let n1 = net.agent("n1", 1).run_through(inside).start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).flag("-event-handler=user:deploy=true");
    let n2 = n2.run_through(host("64")).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    n2.wait_logged(1, "Warning: event handlers and checks need /bin/sh, which does not exist");
    for event in ["deploy", "again"] {
        n1.ctl(&["event", event]).expect_success();
        wait_until(soon(), "the other agent receives the event", || {
            n2.logged(&format!("user-event: {event}"))
        });
    }
    let error = "Error invoking script 'true': /bin/sh: No such file or directory";
    wait_until(soon(), "the reason of the handler's failure is logged", || n2.logged(error));
    n2.wait_logged(1, "Dropped 1 user event because script 'true' could not start: deploy");
}

/// If the kernel does not support IPv6, binding to all addresses means all IPv4 addresses.
#[test]
fn agent_runs_on_a_host_without_ipv6() {
    let Some(hosts) = Hosts::claim(2) else { return };
    hosts.disable_ipv6(1);
    let _n1 = hosts.agent("n1", 1).flag("-bind=0.0.0.0").flag("-rpc-addr=:7373").start();
    let n2 = hosts.agent("n2", 2).join(hosts.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n2], &[("n1", "alive"), ("n2", "alive")])
    });
}

/// Returns a command prefix that runs a program as another user. Limits on the number of processes do not apply to
/// root.
fn as_user(user: u32) -> Vec<String> {
    let user = |flag: &str| format!("{flag}={user}");
    vec!["setpriv".to_string(), user("--reuid"), user("--regid"), "--clear-groups".to_string()]
}

/// Returns the id of a user without any processes, or `None` if the test may not change its user.
fn unused_user() -> Option<u32> {
    let user = 1_000_000 + std::process::id();
    let prefix = as_user(user);
    match Command::new(&prefix[0]).args(&prefix[1..]).arg("true").output() {
        Ok(output) if output.status.success() => Some(user),
        Ok(output) => skip(&format!("another user needs root: {}", String::from_utf8_lossy(&output.stderr))),
        Err(e) => skip(&format!("another user needs setpriv: {e}")),
    }
}

/// With too few threads, the agent reports the error and exits. A running agent continues if it cannot start
/// processes, and runs event handlers again when it can.
#[test]
fn process_limit_is_reported_and_agent_continues() {
    let Some(user) = unused_user() else { return };
    let net = Network::claim();
    let spec = net.agent("n1", 1).flag("-event-handler=user=echo seen by a handler").flag("-log-level=debug");
    // The limit counts threads as processes.
    let with_max_processes = |max_processes: u32| {
        let limit = ["prlimit".to_string(), format!("--nproc={max_processes}")];
        spec.clone().run_through(limit.into_iter().chain(as_user(user)).collect())
    };
    let warning = "Resource temporarily unavailable (os error 11) (too many processes and threads?";
    for max_processes in 1..8 {
        let said = with_max_processes(max_processes).run().expect_failure();
        assert!(said.contains(warning), "with {max_processes}: {said}");
    }
    let mut n1 = with_max_processes(100).start();
    let pid = n1.pid();
    let prefix = as_user(user);
    let set_limit = |max_processes: u32| {
        let limit = [format!("--pid={pid}"), format!("--nproc={max_processes}:100")];
        let set = Command::new(&prefix[0]).args(&prefix[1..]).arg("prlimit").args(limit).status();
        assert!(set.expect("prlimit is available").success());
    };
    set_limit(1);
    client(&n1).event("first", b"", false).expect("the agent accepts the event");
    wait_until(soon(), "no handler can be started", || {
        n1.logged(&format!("Error invoking script 'echo seen by a handler': /bin/sh: {warning}"))
    });
    set_limit(100);
    client(&n1).event("second", b"", false).expect("the agent accepts the event");
    n1.wait_logged(2, "script output: seen by a handler");
    assert!(n1.is_running());
}
