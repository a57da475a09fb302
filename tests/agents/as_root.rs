//! `serf as-root`, called by root, by the agent's user and by another user. Each test has a virtual host with its own
//! `/etc`, `/run` and processes.

mod guards;
mod protection;
mod services;

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, examples};
use crate::harness::{command, run_command, soon, wait_until};
use std::path::Path;
use std::time::Duration;

/// Prepares the users and the program, which the users may be unable to reach where it was built.
const SETUP: &str = r#"
    touch /usr/local/bin/serf; mount --bind "$(command -v serf)" /usr/local/bin/serf
    [ ! -S /dev/log ] || mount --bind /dev/null /dev/log
    chmod 755 /etc /run; rm -r /etc/serf; mkdir -m 755 /etc/serf /etc/serf/root
    printf 'serf:x:64990:64990::/:\nother:x:64991:64991::/:\n' >> /etc/passwd
    chown serf /var/lib/serf"#;

const UNPROTECTED: &str = r#"{"bind": "127.0.0.1", "snapshot_path": "/var/lib/serf/snapshot"}"#;
const KEY: &str = r#"{"encrypt_key": "cg8StVXbQJ0gPvMd9o7yrg=="}"#;

/// Script that runs with a child until it is ended, and notes a SIGTERM only after a moment.
const WAITING: &str =
    "trap 'sleep 0.2; touch /run/cleaned; exit 7' TERM; sleep 600 & touch /run/started; wait";

/// Virtual host with a protected configuration and without a running agent.
struct Host {
    machine: Machine,
    _hosts: Hosts,
}

impl Host {
    fn boot() -> Option<Host> {
        tool("pgrep")?;
        let hosts = Hosts::claim(1)?;
        let machine = Machine::boot(&hosts, 1);
        machine.run(SETUP);
        let host = Host { machine, _hosts: hosts };
        host.configure("agent", UNPROTECTED);
        host.configure("key", KEY);
        Some(host)
    }

    /// Boots a host on which `serf as-root -listen` runs, and logs to `/run/calls`.
    fn listening() -> Option<Host> {
        let host = Host::boot()?;
        host.start_listener();
        Some(host)
    }

    fn start_listener(&self) {
        self.run(
            "rm -f /run/serf-root.sock; serf as-root -listen >> /run/calls 2>&1 & echo $! > /run/listener",
        );
        self.wait_for("[ $(stat -c %U /run/serf-root.sock) = serf ]");
    }

    fn start_agent(&self, flags: &str) {
        self.start_agent_with("", flags);
    }

    fn start_agent_with(&self, variables: &str, flags: &str) {
        let agent = as_user("serf", &format!("serf agent -config-dir=/etc/serf {flags}"));
        self.run(&format!(
            "env --default-signal {variables} {agent} >> /run/agent.log 2>&1 & echo $! > /run/agent"
        ));
        self.wait_for("serf members");
    }

    fn stop_agent(&self) {
        self.run("kill -INT $(cat /run/agent)");
        self.wait_for("! grep -qs agent /proc/$(cat /run/agent)/cmdline");
    }

    fn configure(&self, name: &str, json: &str) {
        self.machine.write(&format!("etc/serf/{name}.json"), json);
        self.run(&format!("chmod 644 /etc/serf/{name}.json"));
    }

    fn install(&self, name: &str, script: &str) {
        self.machine.write("etc/script", &format!("#!/bin/sh\n{script}\n"));
        self.run(&format!("install -m 755 /etc/script /etc/serf/root/{name}"));
    }

    /// Runs a script, and returns its exit status, its output and its errors as `STATUS|OUTPUT|ERRORS`.
    fn outcome(&self, script: &str) -> String {
        let prefix = self.machine.command_prefix();
        let mut command = command(Path::new(&prefix[0]));
        command.args(&prefix[1..]).args(["sh", "-c", &format!("PATH=/usr/local/bin:$PATH\n{script}")]);
        let output = run_command(command, Duration::from_secs(90));
        format!("{}|{}|{}", output.code().unwrap_or(-1), output.stdout.trim(), output.stderr.trim())
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.machine.run(&format!("PATH=/usr/local/bin:$PATH\n{script}"))
    }

    #[track_caller]
    fn wait_for(&self, script: &str) {
        wait_until(soon(), script, || self.machine.try_run(script));
    }

    /// Asserts that a call fails with a message that contains `reason`, and that no program prints anything.
    #[track_caller]
    fn expect_error(&self, call: &str, status: u8, reason: &str) {
        let outcome = self.outcome(call);
        assert!(outcome.starts_with(&format!("{status}||")) && outcome.contains(reason), "{call}: {outcome}");
    }

    /// Asserts that a call cannot start its program.
    #[track_caller]
    fn expect_refusal(&self, call: &str, reason: &str) {
        self.expect_error(call, 126, reason);
    }
}

/// Returns the command line that runs a command as a user.
fn as_user(user: &str, command: &str) -> String {
    format!("setpriv --reuid={user} --regid=64990 --clear-groups --no-new-privs {command}")
}

fn call_as(user: &str, name: &str) -> String {
    as_user(user, &format!("serf as-root {name}"))
}

#[test]
fn streams_and_status_pass_through() {
    let Some(host) = Host::listening() else { return };
    host.install("echo", "id -u; echo error >&2; cat; exit 3");
    host.install("copy", "cat");
    host.install("killed", "kill -KILL $$");
    // A script that is pasted from the manual is indented, so it does not begin with `#!`.
    host.run("printf '    #!/bin/sh\\n    echo pasted\\n' | install /dev/stdin /etc/serf/root/pasted");
    host.run("head -c 3000000 /dev/urandom > /run/large");
    for user in ["root", "serf"] {
        let call = |name| call_as(user, name);
        assert_eq!(host.outcome(&format!("echo v1 | {}", call("echo"))), "3|0\nv1|error");
        assert_eq!(host.outcome(&format!("echo v1 | {} 2>&1", call("echo"))), "3|0\nerror\nv1|");
        host.run(&format!("{} < /run/large | cmp - /run/large", call("copy")));
        host.expect_error(&format!("echo v1 | {} > /dev/full", call("copy")), 1, "Error writing output");
        assert!(host.outcome(&format!("{}; echo $?", call("killed"))).starts_with("0|137|"));
        assert_eq!(host.outcome(&call("pasted")), "0|pasted|");
    }
    let log = host.run("cat /run/calls");
    assert!(log.contains("Running /etc/serf/root/echo for serf") && log.contains("with status 3"), "{log}");
}

#[test]
fn program_never_takes_an_error_for_the_end_of_its_input() {
    let Some(host) = tool("python3").and_then(|_| Host::boot()) else { return };
    host.install("save", "touch /run/started; cat > /run/part && mv /run/part /run/saved");
    host.expect_error("serf as-root save < /etc", 1, "has not run. Error reading standard input");
    // The first page of a process is not mapped, so only a read of at least one byte fails.
    host.expect_error(
        "exec 3< /proc/$$/mem; serf as-root save <&3; exit $?",
        1,
        "has been ended. Error reading",
    );
    host.run("[ ! -e /run/saved ]; rm -f /run/started");
    host.run(
        "(echo one; until [ -s /run/part ]; do sleep 0.05; done; echo two) |
         python3 -c \"import os; os.set_blocking(0, False); os.execvp('serf', ['serf', 'as-root', 'save'])\"",
    );
    assert_eq!(host.run("cat /run/saved"), "one\ntwo\n");
}

#[test]
fn program_sees_no_end_of_its_input_after_ctrl_c() {
    let Some(host) = Host::listening() else { return };
    host.install(
        "store",
        "read -r line; touch /run/started; while read -r line; do :; done; touch /run/stored",
    );
    // The signal and the end of the input race with each other. The input can win in about one try of 15.
    host.machine.write(
        "etc/tries",
        &format!(
            "set -m; for i in $(seq 60); do
                rm -f /run/started; bash -c '(echo half; exec sleep 99) | {}' &
                until [ -e /run/started ]; do kill -0 $! || exit; sleep 0.01; done
                (kill -INT -$!); wait $!
            done; [ ! -e /run/stored ]",
            call_as("serf", "store")
        ),
    );
    host.run("env --default-signal bash /etc/tries 2> /dev/null");
}

#[test]
fn program_does_not_get_the_terminal_of_root() {
    let Some(host) = tool("script").and_then(|_| Host::boot()) else { return };
    host.install("terminal", "ps -o tty= -p $$");
    assert_eq!(host.outcome("script -qec 'serf as-root terminal' /dev/null"), "0|?|");
}

#[test]
fn program_and_its_children_end_with_the_caller() {
    let Some(host) = Host::listening() else { return };
    host.install("wait", WAITING);
    host.install("leave", "sleep 600 & setsid sleep 601 &");
    for user in ["root", "serf"] {
        let signal = |name: &str| {
            host.outcome(&format!(
                "rm -f /run/started /run/cleaned; {} &
                 until [ -e /run/started ]; do kill -0 $! || exit; sleep 0.05; done
                 kill -{name} $!; wait $! 2> /dev/null; echo $?; ls /run/cleaned 2> /dev/null; true",
                call_as(user, "wait")
            ))
        };
        assert_eq!(signal("TERM"), "0|7\n/run/cleaned|", "the caller waits for the program");
        host.wait_for("! pgrep -xf 'sleep 600'");
        assert_eq!(signal("KILL"), "0|137|");
        host.wait_for("! pgrep -xf 'sleep 600'");
    }
    let runner_killed = host.outcome(&format!(
        "rm /run/started; {} &
         until [ -e /run/started ]; do kill -0 $! || exit; sleep 0.05; done
         kill -KILL $(pgrep -P $(cat /run/listener)); wait $!",
        call_as("serf", "wait")
    ));
    assert!(runner_killed.starts_with("1||") && runner_killed.contains("unknown"), "{runner_killed}");
    host.wait_for("! pgrep -xf 'sleep 600'");
    host.run(&call_as("serf", "leave"));
    host.wait_for("! pgrep -xf 'sleep 600' && pgrep -xf 'sleep 601'");
    // Like the supervisor of OpenRC, this daemon stays in the process group.
    host.install("daemon", "sleep 602 > /dev/null 2>&1 &");
    host.run(&call_as("serf", "daemon"));
    host.run("pgrep -xf 'sleep 602'");
}

#[test]
fn scripts_of_an_unprivileged_agent_run_programs_as_root() {
    let Some(host) = Host::boot() else { return };
    let [script, install, handler, _] = &examples("recipes", "A deploy, one host after the other")[..] else {
        panic!("the recipe has changed");
    };
    host.machine.write("etc/deploy", script);
    host.run(&format!("cd /etc\n{install}"));
    host.configure("deploy", handler);
    host.install("version", "touch /run/$1; until [ -e /run/go ]; do sleep 0.05; done; echo $1 $(id -u)");
    host.run("cp /etc/serf/root/version /usr/local/bin/install-version");
    host.install("note", "touch /run/$SERF_EVENT${SERF_LEASE_MS:+-leader}");
    host.install("stop", "rm -f /run/check-leader");
    host.install("wait", WAITING);
    host.configure(
        "scripts",
        r#"{"event_handlers": ["query:wait=serf as-root wait"], "checks": {"web": {"script": "serf as-root note"}},
            "leader": {"one": {"voters": 1, "start": "serf as-root note", "stop": "serf as-root stop"}}}"#,
    );
    host.start_listener();
    host.start_agent("");
    host.wait_for("ls /run/check /run/check-leader");

    let timed_out = host.outcome("serf run -timeout=2s wait");
    assert!(timed_out.contains("n1: timeout"), "{timed_out}");
    host.wait_for("[ -e /run/started ] && ! pgrep -xf 'sleep 600'");
    assert!(host.outcome("serf run deploy '../x'").contains("invalid version"));

    let deploy = host.machine.start_recipe("serf run -batch=1 deploy v2 2>&1");
    host.wait_for("ls /run/v2");
    assert_eq!(host.outcome("echo v3 | serf as-root deploy"), "1|another deploy is running|");
    // Files that have only been saved do not keep the `stop` script from running.
    host.configure("open", r#"{"rpc_addr": "0.0.0.0:7373"}"#);
    host.stop_agent();
    host.run("[ ! -e /run/check-leader ]; rm /etc/serf/open.json; kill $(cat /run/listener)");
    host.start_listener();
    host.start_agent("");
    host.run("touch /run/go");
    wait_until(soon(), "the job has survived", || deploy.shows("n1: ok\n    v2 0\n"));
}

#[test]
fn recipe_keeps_the_hosts_file_current() {
    let Some(host) = Host::listening() else { return };
    let [copy, script, install, handler] = &examples("recipes", "Keep the hosts file /etc/hosts current")[..]
    else {
        panic!("the recipe has changed");
    };
    host.machine.write("etc/update-hosts", script);
    host.configure("hosts", handler);
    host.run(&format!("echo '10.1.2.3 printer' > /etc/hosts; {copy}"));
    host.start_agent("");
    host.run(&format!("cd /etc\n{install}"));
    host.run("serf agent -config-file=/etc/serf/key.json -node=n2 -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373 -join=127.0.0.1 > /dev/null 2>&1 &");
    host.wait_for("grep n2 /etc/hosts");
    host.run("serf leave -rpc-addr=127.0.0.2:7373");
    host.wait_for("! grep n2 /etc/hosts");
    assert_eq!(host.run("grep -c 'printer\\|n1' /etc/hosts"), "2\n");
}
