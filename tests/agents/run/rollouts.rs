//! Batches, checks, drains and reboots, and runs that are interrupted.

use super::{run, wait_for_all, with_handlers};
use crate::harness::rpc::client;
use crate::harness::{
    Agent, Network, Scratch, check_statuses, check_throughout, command, serf_ctl, soon, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};
use serf::rpc::record::{RunCall, RunRecord};
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Cluster of the members `a` to `d`, whose scripts are controlled by files.
pub(super) struct Site {
    pub(super) agents: [Agent; 4],
    directory: Scratch,
    _net: Network,
}

impl Site {
    /// The handler `step` notes its member, waits while `hold-NAME` exists, and fails if `fail-NAME` exists. The check
    /// `web` fails if `sick-NAME` exists.
    pub(super) fn start() -> Site {
        let net = Network::claim();
        let directory = Scratch::new("rollout");
        let at = directory.path().display().to_string();
        let step = format!(
            "query:step=cd {at}; n=$SERF_SELF_NAME; echo $n >> steps; \
             while test -e hold-$n; do sleep 0.05; done; test ! -e fail-$n"
        );
        let check = format!("cd {at}; test ! -e sick-$SERF_SELF_NAME");
        let settings = format!(r#"{{"checks": {{"web": {{"script": "{check}", "interval": "1h"}}}}}}"#);
        let settings = format!("-config-file={}", directory.file("settings.json", &settings));
        let agents = net.cluster_with(["a", "b", "c", "d"], |spec| {
            with_handlers(spec, &[&step]).flag(&settings).flag("-detection-time=5s")
        });
        wait_for_all(&agents);
        Site { agents, directory, _net: net }
    }

    pub(super) fn create(&self, name: &str) {
        self.directory.file(name, "");
    }

    pub(super) fn remove(&self, name: &str) {
        fs::remove_file(self.directory.path().join(name)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    /// Compares the members that have begun the script, in alphabetical order.
    pub(super) fn has_begun(&self, expected: &str) -> Result<(), String> {
        let mut names: Vec<char> = self.read("steps").replace('\n', "").chars().collect();
        names.sort_unstable();
        if names.iter().copied().eq(expected.chars()) { Ok(()) } else { Err(format!("{names:?}")) }
    }

    #[track_caller]
    pub(super) fn stops_at(&self, expected: &str) {
        wait_until(soon(), &format!("{expected} have begun"), || self.has_begun(expected));
        check_throughout(Duration::from_millis(700), "no other member begins", || self.has_begun(expected));
    }

    /// Compares the tag of the check on a member, as `b` sees it.
    fn check_tag(&self, name: &str, expected: &str) -> Result<(), String> {
        let members = self.agents[1].members()?;
        let tags = members.iter().find(|member| member.name == name).map(|member| &member.tags);
        if tags.is_some_and(|tags| *tags == [("web".into(), expected.into())]) {
            Ok(())
        } else {
            Err(format!("{tags:?}"))
        }
    }

    #[track_caller]
    pub(super) fn wait_for_tag(&self, name: &str, expected: &str) {
        wait_until(soon(), &format!("{name} is {expected}"), || self.check_tag(name, expected));
    }

    /// Starts `serf run` on `b`.
    pub(super) fn spawn(&self, arguments: &str) -> Child {
        self.create("steps");
        let mut command = command(&serf_ctl());
        command.args(["run", &format!("-rpc-addr={}", self.agents[1].rpc())]).args(arguments.split(' '));
        // As under a shell, the command has a group of its own, so that SIGTSTP can stop it.
        command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    pub(super) fn restart(&mut self, index: usize) {
        self.agents[index].kill();
        self.agents[index] = self.agents[index].spec().clone().join(self.agents[1].gossip()).start();
    }
}

#[track_caller]
pub(super) fn assert_ends(mut child: Child, code: i32, expected: &str) {
    wait_until(soon(), "the command ends", || child.try_wait().unwrap().ok_or(String::new()));
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    assert!(
        output.status.code() == Some(code) && printed.starts_with(expected),
        "{}\n{printed}",
        output.status
    );
}

#[test]
fn suspended_command_warns_that_the_rollout_goes_on() {
    let site = Site::start();
    site.create("hold-a");
    let child = site.spawn("-batch=1 step");
    site.stops_at("a");
    kill_process(Pid::from_child(&child), Signal::TSTP).unwrap();
    wait_until(soon(), "the command is stopped", || {
        let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();
        if stat.contains(") T ") { Ok(()) } else { Err(stat) }
    });
    site.remove("hold-a");
    site.stops_at("abcd");
    kill_process(Pid::from_child(&child), Signal::CONT).unwrap();
    assert_ends(child, 0, "a, b, c, d: ok\n4 of 4 members succeeded\n\nWarning: the run goes on");
}

#[test]
fn batches_go_by_name_with_the_own_host_last_and_stop_at_a_failure() {
    let mut site = Site::start();
    assert_ends(site.spawn("-batch=1 step"), 0, "a, b, c, d: ok\n");
    assert_eq!(site.read("steps"), "a\nc\nd\nb\n");

    site.create("hold-c");
    let child = site.spawn("-batch=50% step");
    site.stops_at("ac");
    site.create("fail-c");
    site.remove("hold-c");
    assert_ends(child, 1, "a: ok\nb, d: skipped\nc: failed with status 1\n1 of 4 members succeeded\n");
    site.remove("fail-c");

    site.create("hold-d");
    let child = site.spawn("step");
    site.stops_at("abcd");
    site.agents[3].kill();
    assert_ends(child, 1, "a, b, c: ok\nd: lost (the member has failed or left)\n");
    site.remove("hold-d");
    wait_until(soon(), "d has failed", || check_statuses(&[&site.agents[1]], &[("d", "failed")]));
    assert_ends(site.spawn("-batch=1 step"), 1, "a, b, c: skipped\nd: down\n0 of 4 members succeeded\n");
    site.has_begun("").unwrap();
}

#[test]
fn rollout_stops_if_a_member_fails_or_leaves_after_its_turn() {
    for (signal, status) in [("KILL", "failed"), ("INT", "left")] {
        let mut site = Site::start();
        site.create("hold-c");
        let child = site.spawn("-batch=1 step");
        site.stops_at("ac");
        site.agents[0].send_signal(signal);
        wait_until(soon(), "a is down", || check_statuses(&[&site.agents[1]], &[("a", status)]));
        site.remove("hold-c");
        assert_ends(child, 1, &format!("a, c: ok\nb, d: skipped ('a' has {status} after its turn)\n"));
    }
}

#[test]
fn interrupt_stops_the_rollout_while_the_output_is_blocked() {
    let net = Network::claim();
    let directory = Scratch::new("blocked");
    let at = directory.path().display();
    let step = format!(
        "query:step=cd {at}; touch $SERF_SELF_NAME; while test -e hold-$SERF_SELF_NAME; do sleep 0.05; done; seq 30000"
    );
    let agents = net.cluster_with(["a", "b", "c"], |spec| with_handlers(spec, &[&step]));
    wait_for_all(&agents);
    let hold = directory.file("hold-b", "");
    let mut command = command(&serf_ctl());
    command.args(["run", &format!("-rpc-addr={}", agents[2].rpc()), "-format=jsonl", "-batch=1", "step"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let has_begun = |name| directory.path().join(name).exists();
    wait_until(soon(), "b has begun", || has_begun("b").then_some(()).ok_or(String::new()));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let check_c = || if has_begun("c") { Err("c has begun".into()) } else { Ok(()) };
    check_throughout(Duration::from_secs(3), "c waits for b", check_c);
    fs::remove_file(hold).unwrap();
    check_throughout(Duration::from_secs(2), "c is skipped", check_c);
    assert_eq!(child.wait_with_output().unwrap().status.code(), Some(1));
}

#[test]
fn timeout_applies_to_each_batch() {
    let net = Network::claim();
    let agents = net.cluster_with(["a", "b", "c"], |spec| with_handlers(spec, &["query:slow=sleep 5"]));
    wait_for_all(&agents);
    // The three batches together take longer than the timeout.
    run(&agents[0], "-batch=1 -timeout=14s slow").expect_success();
}

#[test]
fn only_a_check_that_begins_after_the_script_counts() {
    let site = Site::start();
    wait_until(soon(), "a passes", || {
        site.agents[0].members()?[0].tags.first().cloned().ok_or(String::new())
    });
    site.create("sick-a");
    let failed = "b, c, d: skipped\na: failed (check 'web' does not pass: exit status 1)\n";
    assert_ends(site.spawn("-batch=1 -check=web -timeout=4s step"), 1, failed);

    let child = site.spawn("-batch=1 -check=web step");
    site.stops_at("a");
    site.remove("sick-a");
    assert_ends(child, 0, "a, b, c, d: ok\n");
}

#[test]
fn reboot_waits_for_a_new_agent_and_its_check() {
    let mut site = Site::start();
    let child = site.spawn("-batch=3 -reboot -check=web -node=a -node=b -node=c step");
    for index in [0, 2] {
        site.agents[index].wait_logged(1, "Run 'step' for b has ended: ok");
    }
    site.stops_at("ac");
    site.restart(2);
    site.create("sick-a");
    site.restart(0);
    wait_until(soon(), "the rollout waits for the check", || site.agents[0].logged("Wait for check 'web'"));
    site.stops_at("ac");
    site.remove("sick-a");
    site.stops_at("abc");
    // Without a snapshot, the next agent of the caller knows nothing about the script.
    site.agents[1].kill();
    site.agents[1] = site.agents[1].spec().clone().join(site.agents[0].gossip()).start();
    assert_ends(child, 1, "a, c: ok\nb: lost (the agent has restarted)\n2 of 3 members succeeded\n");
}

#[test]
fn host_that_does_not_return_stops_the_rollout() {
    let mut site = Site::start();
    let child = site.spawn("-batch=1 -reboot -timeout=4s step");
    site.stops_at("a");
    site.agents[0].kill();
    assert_ends(child, 1, "b, c, d: skipped\na: timeout (the agent has not re");
    site.has_begun("a").unwrap();
}

#[test]
fn interrupt_and_restarts_start_nothing_further() {
    let mut site = Site::start();
    site.create("hold-c");
    let child = site.spawn("-batch=1 step");
    site.stops_at("ac");
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_ends(child, 1, "a: ok\nb, d: skipped\nc: lost (interrupted: the script is still running)\n");
    site.remove("hold-c");
    site.agents[2].wait_logged(1, "Run 'step' for b has ended: ok");
    site.stops_at("ac");

    site.create("hold-a");
    let mut child = site.spawn("-batch=1 step");
    site.stops_at("a");
    child.kill().unwrap();
    child.wait().unwrap();
    // The agent handles the closed connection before it replies to a later client.
    site.agents[1].members().unwrap();
    site.stops_at("a");
    site.remove("hold-a");
    site.stops_at("a");

    site.create("hold-c");
    let child = site.spawn("-batch=1 step");
    site.stops_at("ac");
    site.restart(2);
    assert_ends(child, 1, "a: ok\nb, d: skipped\nc: lost (");
    site.stops_at("ac");

    wait_for_all(&site.agents);
    let child = site.spawn("-batch=1 step");
    site.stops_at("ac");
    site.agents[1].kill();
    assert_ends(child, 1, "a: ok\nb, d: skipped\nc: lost (the local agent is gone)\n");
    site.remove("hold-c");
}

#[test]
fn rollout_asks_first_and_does_not_overlap_with_another() {
    let mut site = Site::start();
    site.create("sick-d");
    run(&site.agents[0], "-node=d -check=web -timeout=1s step").expect_failure();
    site.wait_for_tag("d", "warning");
    site.create("steps");
    let planned = "batch 1: d\nbatch 2: a, c\nbatch 3: b\nNothing has run";
    assert_ends(site.spawn("-dry-run -batch=2 -check=web step"), 0, planned);
    assert_ends(site.spawn("-dry-run -batch=2 setp"), 1, "a, b, c, d: no-handler\n");
    site.has_begun("").unwrap();

    site.create("hold-a");
    let child = site.spawn("-batch=1 step");
    site.stops_at("a");
    let refused = run(&site.agents[2], "-batch=1 -node=c -node=d step").expect_failure();
    assert!(refused.contains("another run is in the way; it was started on 'b'"), "{refused}");
    let plain = run(&site.agents[2], "step").expect_failure();
    assert!(plain.starts_with("a, b, c, d: skipped (another run is in the way"), "{plain}");
    site.has_begun("a").unwrap();
    site.remove("hold-a");
    assert_ends(child, 0, "a, b, c, d: ok\n");
    for line in ["of 'step' begins on a, b, c, d", "of 'step': batch 2 is c", "of 'step' has ended: 4 ok"] {
        site.agents[1].wait_logged(1, line);
    }
    run(&site.agents[2], "-batch=1 -node=c -node=d step").expect_success();

    site.agents[3].send_signal("TERM");
    wait_until(soon(), "d has failed", || check_statuses(&[&site.agents[1]], &[("d", "failed")]));
    assert_ends(site.spawn("-check=web step"), 1, "a, b, c: skipped\nd: down\n");
    assert_ends(site.spawn("step"), 1, "a, b, c: ok\nd: down\n");
}

#[test]
fn drained_host_returns_after_a_success_and_maintenance_stays() {
    let site = Site::start();
    site.agents[2].ctl(&["tags", "-set=web=maintenance"]).expect_success();
    site.wait_for_tag("a", "passing");
    site.create("hold-a");
    site.create("fail-a");
    let child = site.spawn("-node=a -node=c -batch=1 -check=web -drain=100ms step");
    site.stops_at("ac");
    assert_eq!(site.read("steps"), "c\na\n");
    site.wait_for_tag("a", "drained");
    site.remove("hold-a");
    assert_ends(child, 1, "c: ok\na: failed with status 1\n");
    check_throughout(Duration::from_secs(2), "a stays out", || site.check_tag("a", "drained"));
    site.agents[0].ctl(&["tags", "-delete=web"]).expect_success();
    site.wait_for_tag("a", "passing");

    assert_ends(site.spawn("-node=a -check=web -drain=100ms step"), 1, "a: failed");
    site.wait_for_tag("a", "drained");
    site.remove("fail-a");
    assert_ends(site.spawn("-node=a -node=c -check=web -drain=100ms step"), 0, "a, c: ok\n");
    site.wait_for_tag("a", "passing");
    site.check_tag("c", "maintenance").unwrap();
}

#[test]
fn check_drain_and_reboot_go_host_by_host_also_through_rpc() {
    let site = Site::start();
    ["a", "b", "c", "d"].iter().for_each(|name| site.wait_for_tag(name, "passing"));
    for flags in ["-check=web", "-check=web -drain=1s", "-reboot", "-check=web -pause=1s -max-failures=1"] {
        let planned = "batch 1: a\nbatch 2: c\nbatch 3: d\nbatch 4: b\nNothing has run";
        assert_ends(site.spawn(&format!("-dry-run {flags} step")), 0, planned);
    }
    let mut call = RunCall::default();
    call.name = "step".into();
    call.check = "web".into();
    let mut run = client(&site.agents[1]).run(&call).unwrap();
    let first = run.next_timeout(Duration::from_secs(60)).unwrap();
    assert_eq!((first.kind.as_str(), first.members), (RunRecord::BATCH, vec!["a".into()]));
}

#[test]
fn last_host_in_service_is_skipped_until_the_operator_accepts_an_outage() {
    let site = Site::start();
    for (agent, name) in site.agents.iter().zip(["a", "b", "c", "d"]).skip(1) {
        agent.ctl(&["tags", "-set=web=maintenance"]).expect_success();
        site.wait_for_tag(name, "maintenance");
    }
    site.wait_for_tag("a", "passing");
    let flags = "-node=a -node=c -check=web -drain=10ms -timeout=6s";
    let skipped = "skipped (it is the last member that passes check 'web'; bring another member back first, or \
                   select it with -node and add -batch=100% to accept an outage)";
    let planned = format!(
        "batch 1: c\nNothing has run, because this is a dry run.\nThe rollout would not succeed: 'a' would be {skipped}"
    );
    assert_ends(site.spawn(&format!("{flags} -dry-run step")), 1, &planned);
    assert_ends(site.spawn(&format!("{flags} step")), 1, &format!("c: ok\na: {skipped}\n"));
    site.has_begun("c").unwrap();
    assert_ends(site.spawn("-node=a -check=web -drain=10ms -batch=100% step"), 0, "a: ok\n");
}

#[test]
fn check_that_stops_passing_ends_the_rollout() {
    let site = Site::start();
    site.wait_for_tag("c", "passing");
    site.wait_for_tag("a", "passing");
    site.create("hold-c");
    let child = site.spawn("-node=a -node=c -batch=1 -check=web step");
    site.stops_at("ac");
    site.create("sick-a");
    site.wait_for_tag("a", "warning");
    site.remove("hold-c");
    let report =
        "a, c: ok\n2 of 2 members succeeded\nThe rollout has stopped: check 'web' no longer passes on 'a'";
    assert_ends(child, 1, report);
}

#[test]
fn each_signal_withdraws_a_script_that_has_not_started() {
    // Under `nohup`, the commands would inherit that SIGHUP is ignored. They do not inherit a handler.
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap().trim();
    if u128::from_str_radix(ignored, 16).unwrap() & 1 == 1 {
        signal_hook::flag::register(signal_hook::consts::SIGHUP, std::sync::Arc::default()).unwrap();
    }
    let site = Site::start();
    site.create("hold-a");
    let first = site.spawn("-node=a step");
    site.stops_at("a");
    for (times, signal) in (2..).zip([Signal::INT, Signal::TERM, Signal::HUP]) {
        let waiting = site.spawn("-node=a step");
        site.agents[0].wait_logged(times, "Run 'step' for b (");
        kill_process(Pid::from_child(&waiting), signal).unwrap();
        site.agents[0].wait_logged(times - 1, "has ended: skipped (withdrawn before the script started)");
        // On a busy machine, the confirmation can come too late, and the result is then `lost`.
        assert_ends(waiting, 1, "a: ");
    }
    site.remove("hold-a");
    assert_ends(first, 0, "a: ok\n");
    check_throughout(Duration::from_secs(1), "no script starts", || site.has_begun(""));
}
