//! The environment of the processes that the programs start: signals, open files and limits.

use crate::harness::{Network, Scratch, run_command, serf, soon, wait_until};
use nix::sys::signal::SigSet;
use std::fs;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

/// Starts a program as a careless parent does: with ignored signals and an open file. `SIGKILL` and `SIGSTOP` cannot be
/// ignored.
const CARELESS: [&str; 3] = [
    "sh",
    "-c",
    "trap '' HUP INT QUIT USR1 USR2 PIPE ALRM TERM TSTP TTIN TTOU URG XCPU; exec 7< /dev/null; exec \"$0\" \"$@\"",
];

/// Real-time signals that glibc uses itself, and ignores in each process that it starts.
const OF_GLIBC: u64 = 0b11 << 31;

/// Runs `start` in a thread that blocks all signals. A process that this thread starts inherits them as blocked.
fn with_blocked_signals<T: Send>(start: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let blocked = scope.spawn(|| {
            SigSet::all().thread_block().expect("signals can be blocked");
            start()
        });
        blocked.join().expect("the start does not panic")
    })
}

/// Returns a command that writes what it has inherited to `file`, and then shows that a broken pipe ends a loop.
fn report(file: &str) -> String {
    format!(
        "{{ cat /proc/self/status /proc/self/limits; [ ! -e /proc/$$/fd/7 ] || echo file 7; }} > {file}.part; \
         while :; do echo x; done | head -n 1 > /dev/null; mv {file}.part {file}"
    )
}

/// Checks a file that [`report`] has written.
fn has_default_environment(file: &str) -> Result<(), String> {
    let text = fs::read_to_string(file).map_err(|e| format!("{file}: {e}"))?;
    let signals = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        u64::from_str_radix(line.trim(), 16).unwrap()
    };
    assert_eq!(signals("SigBlk:"), 0, "blocked signals in {file}");
    assert_eq!(signals("SigIgn:") & !OF_GLIBC, 0, "ignored signals in {file}");
    assert!(!text.contains("file 7"), "{file} has inherited an open file");
    for limit in
        fs::read_to_string("/proc/self/limits").unwrap().lines().filter(|line| line.starts_with("Max"))
    {
        assert!(text.contains(limit), "{file} lacks the limit of the parent: {limit}");
    }
    Ok(())
}

/// A process in which SIGPIPE is blocked or ignored does not end when nobody reads its output.
#[test]
fn handlers_checks_and_commands_start_with_the_default_environment() {
    let net = Network::claim();
    let scratch = Scratch::new("children");
    let [handler, check, command, list] =
        ["handler", "check", "command", "list"].map(|name| format!("{}/{name}", scratch.path().display()));
    let agent = net
        .agent("n1", 1)
        .run_through(CARELESS.map(String::from).to_vec())
        .flag(format!("-event-handler=member-join={}", report(&handler)))
        .flag(format!("-check=web={}", report(&check)));
    let agent = with_blocked_signals(|| agent.start());
    wait_until(soon(), "the handler has a default environment", || has_default_environment(&handler));
    wait_until(soon(), "the check has a default environment", || has_default_environment(&check));

    let mut members = Command::new(CARELESS[0]);
    members.args(&CARELESS[1..]).arg(serf()).stdin(Stdio::null()).args([
        "members",
        &format!("-rpc-addr={}", agent.rpc()),
        "-line={name}",
        &format!("-output={list}"),
        &format!("-run={}", report(&command)),
    ]);
    let ended = with_blocked_signals(|| run_command(members, Duration::from_secs(10)));
    assert_eq!(ended.code(), Some(0), "{ended}");
    assert_eq!(has_default_environment(&command), Ok(()));
}
