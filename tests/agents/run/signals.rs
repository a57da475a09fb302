//! Scripts that send signals to their agent, although a keeper is their parent.

use super::with_handlers;
use crate::harness::notes::skip;
use crate::harness::peers::tool;
use crate::harness::{Agent, AgentSpec, Network, Scratch, command, serf_ctl, soon};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;

/// Returns an agent whose handler `do` runs its payload.
fn agent(net: &Network) -> AgentSpec {
    with_handlers(net.agent("a", 1), &["query:do=eval \"$(cat)\""])
}

fn with_snapshot(spec: AgentSpec, directory: &Scratch) -> AgentSpec {
    spec.flag(format!("-snapshot={}/snapshot", directory.path().display()))
}

/// Gives the agent a mount namespace in which `/bin/sh` is `shell`.
fn with_shell(spec: AgentSpec, shell: &str) -> Option<AgentSpec> {
    if !command(Path::new("unshare")).args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        return skip("mount namespaces need root");
    }
    let mount = format!("mount --bind {} /bin/sh && exec \"$@\"", tool(shell)?.display());
    Some(spec.also_run_through(&["unshare", "-m", "sh", "-c", &mount, "sh"]))
}

/// Runs a script as a job, and returns the lines that it has printed.
fn run_job(agent: &Agent, script: &str) -> Vec<String> {
    let output = agent.ctl(&["run", "do", script]);
    let lines = output.expect_success().lines().filter_map(|line| line.strip_prefix("    "));
    lines.map(str::to_string).collect()
}

#[test]
fn kill_of_the_parent_reaches_the_agent_with_each_shell() {
    for shell in ["dash", "bash"] {
        let net = Network::claim();
        let directory = Scratch::new("signals");
        let Some(spec) = with_shell(with_snapshot(agent(&net), &directory), shell) else { continue };
        let mut agent = spec.start();
        assert_eq!(run_job(&agent, "echo ${BASH_VERSION:+b}${BASH_VERSION:-d} | cut -c1"), [&shell[..1]]);

        let scripts = ["kill -HUP $PPID", "set -eu; IFS=,; (kill -s HUP \"$PPID\")"];
        for (earlier, script) in scripts.into_iter().enumerate() {
            run_job(&agent, script);
            agent.wait_logged(earlier + 1, "Caught signal: hangup");
        }
        let other_process =
            "sleep 60 & kill -KILL $!; wait $! 2> /dev/null; echo $?; kill -0 $! 2> /dev/null || echo gone";
        assert!(run_job(&agent, other_process).ends_with(&["137".into(), "gone".into()]), "{shell}");

        let mut caller = command(&serf_ctl());
        caller.args(["run", &format!("-rpc-addr={}", agent.rpc()), "do", "kill -KILL $PPID"]);
        let mut caller = caller.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        assert_eq!(agent.wait_exit(soon()).signal(), Some(9), "{shell}");
        caller.kill().unwrap();
        caller.wait().unwrap();
    }
}

/// A second signal would cut a graceful leave short.
#[test]
fn kill_of_both_the_keeper_and_the_agent_sends_one_signal() {
    let net = Network::claim();
    let directory = Scratch::new("signals");
    let Some(spec) = with_shell(with_snapshot(agent(&net), &directory), "bash") else { return };
    let agent = spec.start();
    // The trace shows the arguments that the shell's own `kill` receives.
    let trace = run_job(&agent, "set -x; kill -0 $PPID $SERF_AGENT_PID");
    let last_kill = trace.iter().rev().find_map(|line| line.split_once(" kill "));
    assert_eq!(last_kill.map(|(_, arguments)| arguments), Some(format!("-0 {}", agent.pid()).as_str()));
}

#[test]
fn only_jobs_get_the_process_id_of_their_agent() {
    for has_snapshot in [false, true] {
        let net = Network::claim();
        let directory = Scratch::new("signals");
        let spec = agent(&net).env("SERF_AGENT_PID", "stale");
        let agent = if has_snapshot { with_snapshot(spec, &directory) } else { spec }.start();
        assert_eq!(run_job(&agent, "printenv SERF_AGENT_PID"), [agent.pid().to_string()]);
        let query = agent.ctl(&["query", "-timeout=2s", "do", "echo ${SERF_AGENT_PID-unset}"]);
        assert!(query.expect_success().contains("unset"), "{query}");
    }
}
