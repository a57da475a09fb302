//! Each kind of check, crossed with each use of a check.

use super::{has_tags, wait_for_reason};
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::Machine;
use crate::harness::{Agent, soon, wait_until};
use serde_json::json;

/// Key and value of a check, and its reason after a timeout.
type Kind = (&'static str, &'static str, &'static str);

const USES: [fn(&Bench); 5] = [election, timeout, reload, maintenance, rollout];

/// Host with a web server, and an election that depends on the check. Each use leaves it healthy.
struct Bench {
    kind: Kind,
    agent: Agent,
    machine: Machine,
}

const HEALTHY: &str = "job=active,web=passing";
const BROKEN: &str = "job=failed,web=critical";
const START_SERVER: &str = "busybox httpd -h /run > /dev/null 2>&1";
/// Waits for the port to close, because the kernel accepts connections until the signalled server has exited.
const STOP_SERVER: &str = "pkill -x busybox; while ss -ltn | grep -q ':80 '; do sleep 0.05; done";

fn write_config(machine: &Machine, (key, value, _): Kind, port: &str, timeout: &str) {
    let config = json!({
        "checks": {"web": {key: value.replace("PORT", port), "interval": "1s", "timeout": timeout}},
        "leader": {"job": {"voters": 1, "check": "web"}},
        "event_handlers": ["query:do=sh"],
    });
    machine.write("etc/serf/web.json", &config.to_string());
}

impl Bench {
    fn reload(&self, port: &str, timeout: &str) {
        write_config(&self.machine, self.kind, port, timeout);
        self.machine.run("pkill -HUP -o -x serf");
    }

    #[track_caller]
    fn wait_for(&self, tags: &str) {
        wait_until(soon(), tags, || has_tags(&self.agent, tags));
    }
}

fn election(bench: &Bench) {
    bench.machine.run(STOP_SERVER);
    bench.wait_for(BROKEN);
    bench.machine.run(START_SERVER);
}

fn timeout(bench: &Bench) {
    bench.reload("81", "100ms");
    wait_for_reason(&bench.agent, "web", &format!("critical: {}", bench.kind.2));
    bench.wait_for(BROKEN);
    bench.reload("80", "5s");
}

/// A reload ends an attempt that hangs, and its result does not count.
fn reload(bench: &Bench) {
    bench.reload("81", "1h");
    wait_until(soon(), "an attempt hangs", || bench.machine.try_run("ss -tn | grep 'SYN-SENT.*:81'"));
    bench.reload("80", "5s");
    wait_until(soon(), "it has ended", || bench.machine.try_run("! ss -tn | grep 'SYN-SENT.*:81'"));
    has_tags(&bench.agent, HEALTHY).unwrap();
}

fn maintenance(bench: &Bench) {
    bench.agent.ctl(&["tags", "-set=web=maintenance"]).expect_success();
    bench.wait_for("job=failed,web=maintenance");
    wait_for_reason(&bench.agent, "web", "passing");
    bench.agent.ctl(&["tags", "-delete=web"]).expect_success();
}

fn rollout(bench: &Bench) {
    let deploy =
        |timeout, script| bench.agent.ctl(&["run", "-check=web", "-drain=10ms", timeout, "do", script]);
    deploy("-timeout=3s", STOP_SERVER).expect_failure();
    bench.wait_for("job=failed,web=drained");
    deploy("-timeout=30s", START_SERVER).expect_success();
}

fn check_uses(kind: Kind) {
    let programs = ["busybox", "curl", "nft", "pkill"].into_iter().try_for_each(|name| tool(name).map(drop));
    let Some(hosts) = programs.and_then(|()| Hosts::claim(1)) else { return };
    let machine = Machine::boot(&hosts, 1);
    machine.run("nft 'table inet t { chain c { type filter hook input priority 0; tcp dport 81 drop; }; }'");
    machine.run(&format!("echo well > /run/health; {START_SERVER}"));
    write_config(&machine, kind, "80", "5s");
    let bench = Bench { kind, agent: machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]), machine };
    bench.wait_for(HEALTHY);
    for try_use in USES {
        try_use(&bench);
        bench.wait_for(HEALTHY);
    }
}

#[test]
fn script_serves_each_use() {
    check_uses(("script", "curl -fs --noproxy '*' localhost:PORT/health", "it takes too long"));
}

#[test]
fn http_serves_each_use() {
    check_uses(("http", "http://localhost:PORT/health", "cannot connect: no response within 100ms"));
}

#[test]
fn tcp_serves_each_use() {
    check_uses(("tcp", "localhost:PORT", "cannot connect: no response within 100ms"));
}
