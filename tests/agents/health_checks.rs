//! Checks: what their scripts do wrong, and what operators do with their tags. `servers` tests `http` and `tcp` with
//! real and with bad servers, and `kinds` that all kinds of checks have the same effects.

mod kinds;
mod servers;

use crate::harness::hanging_disk::HangingDisk;
use crate::harness::peers::tool;
use crate::harness::{Agent, Network, Scratch, check_throughout, has_tags, soon, wait_until};
use std::fs;
use std::time::Duration;

/// Waits until the state and the reason of a check begin with this text.
#[track_caller]
fn wait_for_reason(agent: &Agent, check: &str, expected: &str) {
    wait_until(soon(), &format!("{check} is '{expected}'"), || {
        let reason = agent.info("checks", check)?;
        if reason.starts_with(expected) { Ok(()) } else { Err(reason) }
    });
}

#[test]
fn a_check_that_hangs_in_the_kernel_is_critical_and_not_started_again() {
    let net = Network::claim();
    let directory = Scratch::new("hanging-check");
    let Some(disk) = HangingDisk::mount(directory.path().join("disk")) else { return };
    let at = disk.path().display();
    let starts = directory.path().join("starts");
    // The shell itself hangs in one of them, and a program that it has started in the other.
    let check = |script: &str| {
        let script = format!("echo >> {}; {script}", starts.display());
        format!(r#"{{"script": "{script}", "interval": "1s", "timeout": "1s", "failures": 1}}"#)
    };
    let checks = [check(&format!("test -d {at}")), check(&format!("stat {at}; exit $?"))];
    let config = format!(r#"{{"checks": {{"builtin": {}, "program": {}}}}}"#, checks[0], checks[1]);
    let agent = net.agent("n1", 1).settings(&directory, &config).start();
    wait_until(soon(), "both pass", || has_tags(&agent, "builtin=passing,program=passing"));
    disk.hang();
    wait_until(soon(), "both are critical", || has_tags(&agent, "builtin=critical,program=critical"));
    let count = || fs::read_to_string(&starts).unwrap_or_default().len();
    let before = count();
    check_throughout(Duration::from_secs(4), "neither is started again", || match count() {
        now if now == before => Ok(()),
        now => Err(format!("{} more", now - before)),
    });
    // Without the mounted disk, the checks read the directory of the mount point.
    drop(disk);
    wait_until(soon(), "both pass again", || has_tags(&agent, "builtin=passing,program=passing"));
}

#[test]
fn a_plugin_of_nagios_is_shown_by_its_summary() {
    let net = Network::claim();
    let directory = Scratch::new("plugin");
    let output = "DISK OK - free: / 3326 MB (56%); | /=2643MB;5948;5958;0;5968\n/ 15272 MB (77%);\n/boot 68 MB (69%); | \
                  /boot=68MB;88;93;0;98\n";
    let output = directory.file("output", output);
    let agent = net.agent("n1", 1).flag(format!("-check=disk=cat {output}")).start();
    wait_until(soon(), "it passes", || has_tags(&agent, "disk=passing"));
    assert_eq!(agent.info("checks", "disk").unwrap(), "passing: DISK OK - free: / 3326 MB (56%);");
}

/// The `;` keeps the shell in memory, also if it would replace itself with its last command.
#[test]
fn scripts_that_search_the_processes_do_not_find_their_own_shell() {
    let Some(_) = tool("pgrep") else { return };
    let net = Network::claim();
    let directory = Scratch::new("own-shell");
    let at = directory.path().display();
    // The scripts can run at the same time, and would find each other's `pgrep` by a shared pattern.
    let search = |name: &str| {
        format!("pgrep -f {at}/no-server-{name}; echo $? $(env | grep -c no-server) > {at}/{name}")
    };
    let config = serde_json::json!({
        "checks": {"web": {"script": search("check")}},
        "leader": {"job": {"voters": 1, "start": search("start"), "stop": search("stop")}},
    });
    let _agent = net.agent("n1", 1).settings(&directory, &config.to_string()).start();
    for name in ["check", "stop", "start"] {
        let result = wait_until(soon(), name, || {
            let text = fs::read_to_string(directory.path().join(name)).unwrap_or_default();
            if text.ends_with('\n') { Ok(text) } else { Err(text) }
        });
        assert_eq!(result, "1 0\n", "{name} finds no process and no variable with its text");
    }
}
