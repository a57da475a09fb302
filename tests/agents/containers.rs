//! Agents that run as process 1 of a container. Process 1 has to reap orphaned processes, and the kernel does not
//! deliver signals to process 1 for which it has no handler.

use crate::harness::notes::skip;
use crate::harness::{Agent, AgentSpec, Network, Scratch, soon, wait_until};
use std::fs;
use std::process::{Command, Stdio};

/// Command prefix that starts a program as process 1 of a new process namespace.
const CONTAINER: [&str; 5] = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"];

/// Runs an agent in a container. Returns `None` if this machine does not permit process namespaces.
fn in_container(spec: AgentSpec) -> Option<AgentSpec> {
    let [program, options @ ..] = CONTAINER;
    let tried = Command::new(program).args(options).arg("true").stdin(Stdio::null()).output();
    match tried {
        Ok(output) if output.status.success() => {
            Some(spec.run_through(CONTAINER.map(str::to_string).to_vec()))
        }
        Ok(output) => {
            let why = String::from_utf8_lossy_owned(output.stderr);
            skip(&format!("process namespaces need root: {why}"))
        }
        Err(e) => skip(&format!("process namespaces need unshare: {e}")),
    }
}

/// Returns the process ids and states of the children of a process.
fn children(parent: u32) -> Vec<(u32, char)> {
    let processes = fs::read_dir("/proc").expect("/proc can be read").flatten();
    let stats = processes.filter_map(|process| fs::read_to_string(process.path().join("stat")).ok());
    let child = |stat: String| {
        // The line has the format `42 (name) S 1 …`.
        let (before, after) = stat.rsplit_once(") ")?;
        let mut fields = after.split(' ');
        let state = fields.next()?.chars().next()?;
        let parent_id = fields.next()?.parse::<u32>().ok()?;
        (parent_id == parent).then_some((before.split(' ').next()?.parse().ok()?, state))
    };
    stats.filter_map(child).collect()
}

/// Returns the process id of the agent in the container, as seen from the host.
fn contained_pid(agent: &Agent) -> u32 {
    let [(pid, _)] = children(agent.pid())[..] else { panic!("the container has exactly one process") };
    pid
}

#[test]
fn process_1_reaps_orphans_and_reports_exit_codes_of_scripts() {
    const ROUNDS: usize = 20;
    let net = Network::claim();
    let scratch = Scratch::new("orphans");
    let done = scratch.path().join("done");
    // The script leaves orphans in its own process group and in a new session.
    let script = format!(
        "for i in 1 2; do (sleep 0.$i; echo end >> {0}) & done; setsid sh -c 'sleep 0.1; echo end >> {0}' &",
        done.display()
    );
    let script = format!("exec >/dev/null 2>&1; {script}");
    let spec = net
        .agent("n1", 1)
        .flag(format!("-event-handler=user:fail={script} exit 3"))
        .flag(format!("-event-handler=query:ask=({script}); echo answer"));
    let Some(spec) = in_container(spec) else { return };
    let n1 = spec.start();
    let pid = contained_pid(&n1);
    for round in 0..ROUNDS {
        n1.ctl(&["event", "-coalesce=false", "fail", &round.to_string()]).expect_success();
        let result = n1.ctl(&["query", "-timeout=20s", "ask"]);
        assert!(result.expect_success().contains("Response from 'n1': answer"), "{result}");
    }
    wait_until(soon(), "the exit codes of all scripts are logged", || {
        match n1.log_count("exit 3': exit status 3") {
            ROUNDS => Ok(()),
            n => Err(format!("{n}\n{}", n1.log())),
        }
    });
    wait_until(soon(), "all orphans have ended", || {
        let ended = fs::read_to_string(&done).unwrap_or_default().lines().count();
        if ended == 2 * 3 * ROUNDS { Ok(()) } else { Err(format!("{ended}")) }
    });
    wait_until(soon(), "all children have been reaped", || match &children(pid)[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

/// The agent must not mistake the orphans of a hanging script for the script itself.
#[test]
fn process_1_terminates_hanging_scripts_with_their_children() {
    let net = Network::claim();
    let scratch = Scratch::new("late");
    let script = "user:hang=trap '' TERM; sleep 60 & sleep 0.1 & while :; do sleep 0.05; done";
    let spec = net.agent("n1", 1).flag(format!("-event-handler={script}"));
    let spec = spec.settings(&scratch, r#"{ "handler_timeout": "500ms" }"#);
    let Some(spec) = in_container(spec) else { return };
    let n1 = spec.start();
    let pid = contained_pid(&n1);
    n1.ctl(&["event", "hang"]).expect_success();
    wait_until(soon(), "the script is terminated", || n1.logged("still running after"));
    wait_until(soon(), "all children have been reaped", || match &children(pid)[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

#[test]
fn process_1_exits_on_signals() {
    let net = Network::claim();
    for (name, flag, code) in
        [("TERM", None, 1), ("INT", None, 0), ("TERM", Some(r#"{ "leave_on_terminate": true }"#), 0)]
    {
        let scratch = Scratch::new("pid1");
        let spec = net.agent("n1", 1);
        let spec = match flag {
            Some(json) => spec.settings(&scratch, json),
            None => spec,
        };
        let Some(spec) = in_container(spec) else { return };
        let mut n1 = spec.start();
        let pid = contained_pid(&n1).to_string();
        for signal in ["USR2", name] {
            let sent = Command::new("sh").args(["-c", "kill -s \"$0\" \"$1\"", signal, &pid]).status();
            assert!(sent.is_ok_and(|status| status.success()), "{signal} is sent");
        }
        assert_eq!(n1.wait_exit(soon()).code(), Some(code), "{name}: {}", n1.log());
    }
}
