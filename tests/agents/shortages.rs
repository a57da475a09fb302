//! Launches that hang or fail for a while, and the lapses of a floating address. The drills judge such troubles by a
//! client, and `tests/simulation/leader/shortages.rs` has the limits of the times.

use crate::harness::Network;
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::rpc::client;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{check_throughout, soon, wait_until};
use crate::host_limits::set_file_limit;
use serf::rpc::record::QueryCall;
use std::time::Duration;

/// Returns the command that makes each `execve` of this program by the agent hang, as a busy disk does. The agent's id
/// is in `/run/serf.pid`, and [`END_DELAY`] releases the calls.
pub(crate) fn delay_launches(program: &str, delay: &str) -> String {
    attach_strace(&format!(
        "-f -P {program} -e trace=execve -e inject=execve:delay_enter={delay} -p $(cat /run/serf.pid)"
    ))
}

/// Returns the command that makes only the thread `serf-handlers` stand still, until [`END_DELAY`].
pub(crate) fn stop_scripts_thread() -> String {
    let thread = "$(grep -lx serf-handlers /proc/$(cat /run/serf.pid)/task/*/comm | cut -d/ -f5)";
    attach_strace(&format!(
        "-e 'trace=/^epoll_p?wait' -e 'inject=/^epoll_p?wait:delay_enter=1000s' -p {thread}"
    ))
}

pub(crate) fn attach_strace(arguments: &str) -> String {
    format!(
        ": > /run/attached; strace -o /run/trace {arguments} > /run/attached 2>&1 & echo $! > /run/strace.pid
        until grep -q attached /run/attached; do kill -0 $!; sleep 0.05; done"
    )
}

pub(crate) const END_DELAY: &str = "kill -KILL $(cat /run/strace.pid)";

fn await_success(machine: &Machine, script: &str) -> String {
    wait_until(soon(), script, || machine.try_run(script))
}

/// Starts an agent alone on a host. `prefix` is put before its command.
fn start_agent(prefix: &str, config: &str) -> Option<(Machine, Hosts)> {
    tool("strace").and(tool("pgrep"))?;
    let hosts = Hosts::claim(1)?;
    let [machine]: [Machine; 1] = boot(&hosts);
    machine.write("etc/serf/scripts.json", config);
    machine
        .run(&format!("{prefix} serf agent -config-dir=/etc/serf -snapshot=/run/snapshot > /run/log 2>&1 &"));
    await_success(&machine, "serf members; pgrep -ox serf > /run/serf.pid");
    Some((machine, hosts))
}

/// Command that succeeds while a launch hangs. Until its `execve`, a process has the name of the thread.
const LAUNCH_HANGS: &str = "pgrep -x serf-script";

#[test]
fn launch_that_hangs_delays_no_other_script() {
    let config = r#"{"event_handlers": ["query:job=echo done", "query:ask=cat"],
        "leader": {"db": {"voters": 1, "start": "touch /run/primary", "stop": "rm -f /run/primary"}}}"#;
    let Some((n1, _hosts)) = start_agent("", config) else { return };
    await_success(&n1, "serf leader -self db");
    // Only the keeper of a job is this program.
    n1.run(&delay_launches("/proc/self/exe", "1000s"));
    n1.run("serf run -timeout=10m job > /run/result 2>&1 &");
    await_success(&n1, "grep execve /run/trace");
    n1.run("serf query -timeout=30s ask hello | grep \"Response from 'n1': hello\"");
    n1.run("serf tags -set db=maintenance");
    await_success(&n1, "! test -e /run/primary");
    n1.run(LAUNCH_HANGS);
    n1.run(END_DELAY);
    await_success(&n1, "grep '1 of 1 member' /run/result | grep succeeded");
}

#[test]
fn reload_and_ctrl_c_end_the_launch_of_a_check_but_not_of_a_handler_or_job() {
    const SCRIPT: &str = "sleep 2; touch /run/finished";
    const REMOVE: &str = "echo {} > /etc/serf/scripts.json; kill -HUP $(cat /run/serf.pid)";
    const RELOADED: &str = "grep 'Reloaded configuration' /run/log && ! serf info | grep ^checks:";
    let handler = r#"{"event_handlers": ["user,query:job=SCRIPT"]}"#;
    let check = r#"{"checks": {"web": {"script": "test -e /run/go || exit 0; SCRIPT", "interval": "1s", "timeout": "10m"}}}"#;
    let run = "serf run -timeout=10m job > /run/result 2>&1 & echo $! > /run/run.pid";
    // The configuration, the program that hangs, the step that launches it, the interruption, the sign of its effect,
    // and whether the script finishes.
    for (config, program, launch, interrupt, sign, finishes) in [
        (handler, "/bin/sh", "serf event -coalesce=false x", REMOVE, RELOADED, true),
        (check, "/bin/sh", "touch /run/go", REMOVE, RELOADED, false),
        (
            handler,
            "/proc/self/exe",
            run,
            "kill -TERM $(cat /run/run.pid)",
            "grep 'n1: lost' /run/result",
            true,
        ),
    ] {
        let Some((n1, _hosts)) = start_agent("", &config.replace("SCRIPT", SCRIPT)) else { return };
        n1.run(&delay_launches(program, "1000s"));
        n1.run(launch);
        await_success(&n1, "grep execve /run/trace");
        n1.run(interrupt);
        await_success(&n1, sign);
        n1.run(LAUNCH_HANGS);
        n1.run(END_DELAY);
        await_success(&n1, "! pgrep -P $(cat /run/serf.pid) && ! pgrep -xf 'sleep [2]'");
        assert_eq!(n1.try_run("test -e /run/finished").is_ok(), finishes, "{launch}");
        n1.run("! grep -e skipped -e 'Dropped 1' /run/log");
    }
}

/// Linux sends a script its parent-death signal when the thread ends that has launched it.
#[test]
fn further_launch_thread_ends_only_after_its_scripts() {
    let config = r#"{"event_handlers": ["query:job=sleep 600",
        "user=exec setpriv --pdeathsig KILL sh -c 'touch /run/began; sleep 7; touch /run/finished'"]}"#;
    let (Some(_), Some((n1, _hosts))) = (tool("setpriv"), start_agent("", config)) else { return };
    // The launch of the job's keeper blocks the first thread.
    n1.run(&delay_launches("/proc/self/exe", "1000s"));
    n1.run("serf run -timeout=10m job > /run/result 2>&1 &");
    await_success(&n1, "grep execve /run/trace");
    n1.run("serf event -coalesce=false x");
    await_success(&n1, "ls /run/began");
    let threads = "$(grep -lx -e serf-launch -e serf-script /proc/$(cat /run/serf.pid)/task/*/comm | wc -l)";
    n1.run(&format!("test {threads} -gt 1 || test -e /run/finished"));
    await_success(&n1, "ls /run/finished");
    await_success(&n1, &format!("test {threads} = 1"));
    n1.run(END_DELAY);
}

#[test]
fn start_whose_term_ends_during_its_launch_never_runs_and_stop_follows() {
    let config = r#"{"leader": {"db": {"voters": 1, "interval": "1s", "timeout": "10m",
                                       "start": "echo start >> /run/scripts", "stop": "echo stop >> /run/scripts"}}}"#;
    let Some((n1, _hosts)) = start_agent("", config) else { return };
    await_success(&n1, "serf leader -self db");
    n1.run(&delay_launches("/bin/sh", "1000s"));
    await_success(&n1, "grep execve /run/trace");
    n1.run("rm /run/scripts; serf tags -set db=maintenance");
    await_success(&n1, &format!("test $({LAUNCH_HANGS} -c) = 2"));
    n1.run(END_DELAY);
    await_success(&n1, "! pgrep -P $(cat /run/serf.pid)");
    assert_eq!(n1.run("cat /run/scripts"), "stop\n");
}

#[test]
fn agent_that_exits_kills_the_launch_of_an_event_that_its_snapshot_keeps() {
    let Some((n1, _hosts)) = start_agent("", r#"{"event_handlers": ["user=echo ran >> /run/ran"]}"#) else {
        return;
    };
    n1.run(&delay_launches("/bin/sh", "1000s"));
    n1.run("serf event -coalesce=false x");
    await_success(&n1, "grep execve /run/trace");
    n1.run("kill -TERM $(cat /run/serf.pid)");
    await_success(&n1, "grep 'Scripts could not be ended' /run/log");
    n1.run(END_DELAY);
    await_success(&n1, "! pgrep -r D,R,S,t '^(serf|serf-script)$'");
    n1.run("test ! -e /run/ran");
    n1.run("serf agent -config-dir=/etc/serf -snapshot=/run/snapshot > /run/log 2>&1 &");
    await_success(&n1, "grep ran /run/ran");
}

#[test]
fn handler_outlives_the_agent_although_the_launch_of_its_reader_hangs() {
    let script = "touch /run/began; until [ -e /run/go ]; do sleep 0.1; done; echo output; touch /run/ended";
    let Some((n1, _hosts)) = start_agent("", &format!(r#"{{"event_handlers": ["user={script}"]}}"#)) else {
        return;
    };
    n1.run("serf event -coalesce=false x");
    await_success(&n1, "ls /run/began");
    n1.run(&delay_launches("/bin/sh", "1000s"));
    n1.run("kill -TERM $(cat /run/serf.pid)");
    await_success(&n1, "grep 'Scripts could not be ended' /run/log");
    n1.run(END_DELAY);
    await_success(&n1, "! pgrep -r D,R,S,t -x serf");
    n1.run("touch /run/go");
    await_success(&n1, "ls /run/ended");
}

/// Sandboxes can also forbid `setgid`, so a launch must not need it.
#[test]
fn scripts_start_in_a_user_namespace_without_the_group_of_the_agent() {
    let config = r#"{"event_handlers": ["query=echo launched"]}"#;
    let Some((n1, _hosts)) = start_agent("unshare --user --map-user=0", config) else { return };
    n1.run("serf query -timeout=30s x | grep launched");
}

#[test]
fn process_1_gets_the_status_of_a_script_that_ends_before_its_launch_is_reported() {
    let config = r#"{"event_handlers": ["user=sleep 0.1 > /dev/null 2>&1 & exit 3"]}"#;
    let Some((n1, _hosts)) = start_agent("unshare --pid --fork --mount-proc", config) else { return };
    // The C library creates the process with one of these calls.
    let calls = "?clone,?clone3,?fork,?vfork";
    let thread = "$(grep -lx serf-launch /proc/$(cat /run/serf.pid)/task/*/comm | cut -d/ -f5)";
    n1.run(&attach_strace(&format!("-e 'trace={calls}' -e 'inject={calls}:delay_exit=1s' -p {thread}")));
    n1.run("serf event -coalesce=false x");
    await_success(&n1, "grep \"exit 3': exit status 3\" /run/log");
    await_success(&n1, "! pgrep -P $(cat /run/serf.pid)");
}

#[test]
fn shortage_is_no_missing_program() {
    let net = Network::claim();
    let loader = "echo 'curl: error while loading shared libraries: libz.so.1: cannot open shared object file: Error 23'";
    let n1 = net
        .agent("n1", 1)
        .flag("-event-handler=query:plain=true")
        .flag(format!("-event-handler=query:loader={loader}; exit 127"))
        .flag("-event-handler=query:missing=no-such-program")
        .start();
    let mut sender = client(&n1);
    let before = set_file_limit(&n1, Some(3));
    let query = QueryCall { name: "plain".into(), ..Default::default() };
    sender.query(&query).expect("the agent accepts the query");
    n1.wait_logged(1, "(os error 24)");
    set_file_limit(&n1, before);
    for name in ["loader", "missing"] {
        n1.ctl(&["query", name]);
    }
    n1.wait_logged(2, "exit status 127");
    let status = n1.ctl(&["status"]).all_output();
    assert_eq!(status.matches("could not find or start").count(), 1, "{status}");
    assert!(status.contains("query:missing could not"), "{status}");
}

#[test]
fn lapses_are_reported_with_their_cause_and_are_no_changes() {
    let config = r#"{"leader": {"vip": {"voters": 1, "address": "10.99.0.100/24", "stop_time": "5s"}}}"#;
    let Some((n1, _hosts)) = start_agent("", config) else { return };
    await_success(&n1, "serf leader -self vip");
    n1.run("serf status -watch -leaders -for=1h > /run/reports 2>&1 &");
    await_success(&n1, "grep 'led by n1' /run/reports");
    for count in 1..=18 {
        n1.run("ip address del 10.99.0.100/32 dev eth0");
        await_success(&n1, &format!("test $(grep -c 'another program removed it' /run/log) = {count}"));
        if count <= 3 {
            await_success(&n1, "serf status | grep '^Lapsed:    vip at .*, the address was gone for up to'");
            let concern = "serf status | grep 'vip has lapsed three or more times.* network manager'";
            assert_eq!(n1.try_run(concern).is_ok(), count == 3);
        }
    }
    let history = n1.run("serf leader -history -format=json vip");
    crate::json_output::assert_matches_example("leader -history -format=json vip", &history);
    let history: serde_json::Value = serde_json::from_str(&history).unwrap();
    assert_eq!(["changes", "lapses"].map(|list| history[list].as_array().unwrap().len()), [1, 16]);
    assert_eq!(history["lapses"][0]["cause"], "other-program");
    check_throughout(Duration::from_secs(3), "the watch reports no change", || {
        n1.try_run("test $(grep -c 'led by n1' /run/reports) = 1").map(drop)
    });

    n1.run(&stop_scripts_thread());
    await_success(&n1, "serf status | grep 'vip has no leader'; serf members -tag vip=failed | grep n1");
    n1.run(END_DELAY);
    await_success(&n1, "serf leader -history vip | grep 'because the agent stood still'");
    await_success(&n1, "serf status | grep 'last because the agent stood still. Raise \"stop_time\"'");
}
