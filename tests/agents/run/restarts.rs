//! Scripts that restart their agent or reboot their host.

use super::rollouts::assert_ends;
use super::{run, wait_for_all, with_handlers};
use crate::harness::notes::skip;
use crate::harness::{
    Agent, Network, Scratch, Signal, check_throughout, command, serf_ctl, soon, wait_until,
};
use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Sends the signal in its payload to the agent, waits for the file `go`, and runs the rest of the payload.
const UPGRADE: &str = "read signal rest; echo before; kill -$signal $PPID; \
                       until test -e go; do sleep 0.05; done; rm go; echo after; eval \"$rest\"";

/// Cluster of the caller `a` and the target `b`.
struct Pair {
    agents: [Agent; 2],
    directory: Scratch,
    _net: Network,
}

impl Pair {
    /// If `has_own_boot` is set, the file `boot` replaces the boot id of the kernel.
    fn start(has_snapshot: bool, has_own_boot: bool) -> Pair {
        let net = Network::claim();
        let directory = Scratch::new("upgrade");
        let at = directory.path().display().to_string();
        let mount = format!(
            "mount --bind {} /proc/sys/kernel/random/boot_id && exec \"$@\"",
            directory.file("boot", "1")
        );
        let agents = [("a", 1, 2), ("b", 2, 1)].map(|(name, host, other)| {
            let spec = with_handlers(net.agent(name, host), &[&format!("query:upgrade=cd {at}; {UPGRADE}")]);
            let spec = spec.flag("-check=web=true").flag(format!("-retry-join={}", net.gossip(other)));
            let spec = if has_snapshot { spec.flag(format!("-snapshot={at}/{name}")) } else { spec };
            if has_own_boot {
                spec.also_run_through(&["unshare", "-m", "sh", "-c", &mount, "sh"])
            } else {
                spec
            }
            .start()
        });
        wait_for_all(&agents);
        Pair { agents, directory, _net: net }
    }

    /// Starts a rollout on `a`, and waits until its script has ended the agent of the member `at`.
    fn upgrade(&mut self, at: usize, flags: &[&str], payload: &str) -> Child {
        let mut command = command(&serf_ctl());
        command.args(["run", &format!("-rpc-addr={}", self.agents[0].rpc()), "-batch=1", "-node"]);
        command.arg(self.agents[at].name()).args(flags).args(["upgrade", payload]);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        self.agents[at].wait_exit(soon());
        child
    }

    fn restart(&mut self, at: usize) {
        self.agents[at] = self.agents[at].spec().start();
        wait_for_all(&self.agents);
    }

    /// Lets the script go on, and waits until it has noticed that.
    fn continue_script(&self) {
        let go = self.directory.file("go", "");
        wait_until(soon(), "the script goes on", || {
            if Path::new(&go).exists() { Err(String::new()) } else { Ok(()) }
        });
    }

    fn check_tag(&self, expected: &str) -> Result<(), String> {
        let tags = self.agents[0].members()?.swap_remove(1).tags;
        if tags == [("web".into(), expected.into())] { Ok(()) } else { Err(format!("{tags:?}")) }
    }
}

#[test]
fn next_agent_reports_the_script_that_has_stopped_its_predecessor() {
    let mut pair = Pair::start(true, false);
    let child = pair.upgrade(1, &[], "INT true");
    pair.restart(1);
    pair.continue_script();
    assert_ends(child, 0, "b: ok\n    before\n    after\n");

    let child = pair.upgrade(1, &["-reboot"], "KILL seq 999; exit 7");
    pair.continue_script();
    pair.restart(1);
    assert_ends(child, 1, "b: failed with status 7\n    before\n    after\n    1\n");

    let child = pair.upgrade(0, &[], "TERM true");
    pair.restart(0);
    pair.continue_script();
    assert_ends(child, 0, "a: ok\n    before\n    after\n");

    // The script also keeps its handler busy. A rollout's members would refuse the second run, so that ends first.
    let mut child = pair.upgrade(1, &[], "INT true");
    child.kill().unwrap();
    child.wait().unwrap();
    pair.restart(1);
    let waiting = run(&pair.agents[0], "-node=b -timeout=1s upgrade 0").expect_failure();
    assert!(waiting.starts_with("b: timeout (the handler was busy"), "{waiting}");
    let refused = run(&pair.agents[0], "-node=b -batch=1 upgrade 0").expect_failure();
    assert!(refused.contains("it was started on 'a', and has not ended on 'b'"), "{refused}");
    pair.continue_script();
}

#[test]
fn result_is_logged_once_even_if_nobody_asks_the_next_agent() {
    const RESULT: &str = "Run 'upgrade' for a has ended: failed with status 7";
    let mut pair = Pair::start(true, false);
    let mut child = pair.upgrade(1, &[], "KILL exit 7");
    child.kill().unwrap();
    child.wait().unwrap();
    pair.continue_script();
    pair.restart(1);
    pair.agents[1].wait_logged(1, RESULT);

    pair.agents[1].stop(Signal::Terminate);
    pair.restart(1);
    // The results of earlier jobs would be in the log before that of a new one.
    run(&pair.agents[0], "-node=b unknown").expect_failure();
    pair.agents[1].wait_logged(1, "Run 'unknown' for a has ended");
    assert_eq!(pair.agents[1].log_count(RESULT), 0);
}

#[test]
fn rollout_continues_after_its_script_has_restarted_the_caller() {
    let mut pair = Pair::start(true, false);
    // Until its check passes, b is out of service too, and would go first.
    wait_until(soon(), "b is in service", || pair.check_tag("passing"));
    pair.agents[0].ctl(&["tags", "-set=web=maintenance"]).expect_success();
    let child = pair.upgrade(0, &["-node=b", "-check=web"], "INT true");
    pair.restart(0);
    pair.continue_script();
    pair.agents[1].wait_exit(soon());
    pair.restart(1);
    pair.continue_script();
    assert_ends(child, 0, "a, b: ok\n");
    // The members are free for the next rollout at once.
    run(&pair.agents[1], "-dry-run -batch=1 upgrade").expect_success();
}

#[test]
fn drain_of_a_failed_script_survives_restarts() {
    let mut pair = Pair::start(true, false);
    let drain = ["-check=web", "-drain=10ms"];
    let child = pair.upgrade(1, &drain, "INT false");
    pair.restart(1);
    pair.continue_script();
    assert_ends(child, 1, "b: failed with status 1\n");
    pair.agents[1].kill();
    pair.restart(1);
    pair.agents[1].wait_logged(1, "Check 'web' is passing");
    wait_until(soon(), "b is out", || pair.check_tag("drained"));
    check_throughout(Duration::from_secs(1), "b stays out", || pair.check_tag("drained"));

    let child = pair.upgrade(1, &drain, "TERM true");
    pair.continue_script();
    pair.restart(1);
    assert_ends(child, 0, "b: ok\n");
    wait_until(soon(), "b is back", || pair.check_tag("passing"));
}

#[test]
fn without_a_snapshot_the_script_goes_on_and_only_a_new_boot_is_a_success() {
    if !command(Path::new("unshare")).args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        return skip("mount namespaces need root").unwrap_or_default();
    }
    let mut pair = Pair::start(false, true);
    let child = pair.upgrade(1, &["-reboot", "-timeout=12s"], "TERM touch ended; exit 7");
    pair.restart(1);
    pair.continue_script();
    wait_until(soon(), "the script ends", || {
        fs::metadata(pair.directory.path().join("ended")).map_err(|e| e.to_string())
    });
    let output = child.wait_with_output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.starts_with("b: lost (") || report.starts_with("b: timeout ("), "{report}");

    pair.directory.file("go", "");
    let crashed =
        pair.agents[0].ctl(&["run", "-node=b", "-reboot", "upgrade", "0 kill -KILL $$"]).expect_failure();
    assert!(crashed.starts_with("b: failed with signal 9\n"), "{crashed}");

    // On a busy machine, the script can end the agent before it has reported the start. The result is then `lost`
    // (`serf help rollout results`), and the reboot is repeated.
    let mut reboots = (2..7).map(|boot| {
        let child = pair.upgrade(1, &["-reboot"], "TERM true");
        pair.continue_script();
        pair.directory.file("boot", &boot.to_string());
        pair.restart(1);
        child.wait_with_output().unwrap()
    });
    let output = reboots.find(|output| !output.stdout.starts_with(b"b: lost (the agent has restarted)"));
    let output = output.expect("the caller learns of the start in some attempt");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.starts_with("b: ok (the host has rebooted before the script ended)\n"), "{report}");
    assert!(output.status.success());
}

#[test]
fn server_that_a_script_starts_in_the_background_survives_its_output() {
    for has_snapshot in [false, true] {
        let pair = Pair::start(has_snapshot, false);
        let go = || pair.directory.file("go", "");
        let server = "0 (until test -e go; do sleep 0.05; done; echo log && touch alive) &";
        go();
        let mut command = command(&serf_ctl());
        command.args(["run", &format!("-rpc-addr={}", pair.agents[0].rpc()), "-node=b", "upgrade", server]);
        assert!(command.output().unwrap().status.success());
        go();
        wait_until(soon(), "the server has printed a line", || {
            fs::metadata(pair.directory.path().join("alive")).map_err(|why| why.to_string())
        });
    }
}
