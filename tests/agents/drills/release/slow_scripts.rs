//! The recipes whose `start` is slow, followed as printed on two hosts and a witness.

use crate::drills::site::{Lan, PAIR, SERVERS, Site};
use crate::drills::web;
use crate::harness::peers::tool;
use crate::harness::virtual_host::examples;
use crate::harness::{check_throughout, serf, wait_until, within};
use std::path::Path;
use std::time::Duration;

const WITNESS: u8 = 3;

/// API of a provider. It records the route and the calls in `/run`, where files also select its troubles.
const API: &str = r#"
import http.server, pathlib, time
route, calls, slow, down, limited = (pathlib.Path("/run", it) for it in "route calls slow down limited".split())
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        server = self.rfile.read(int(self.headers["Content-Length"])).decode()
        calls.write_text(calls.read_text() + "x")
        time.sleep(20 if slow.exists() else 0)
        status, body = 200, b"routed"
        if self.headers["Authorization"] != "secret":
            status, body = 401, b"unauthorized"
        elif down.exists() or limited.exists() and len(calls.read_text()) > 4:
            status, body = 503, b"not now"
        elif route.read_text() == server:
            status, body = 409, b"ALREADY_ROUTED"
        else:
            route.write_text(server)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)
server = http.server.ThreadingHTTPServer(("10.99.0.3", 8000), Handler)
route.touch()
calls.touch()
server.serve_forever()
"#;

/// Stand-in for systemd with a service that needs 12 seconds until it answers.
const SYSTEMCTL: &str = r#"case $1 in
    start) touch /run/health; setsid -f flock -nF /run/app.lock sh -c 'echo $$ > /run/app.pid; sleep 12
        exec python3 -m http.server 8080 -b 127.0.0.1 -d /run' > /dev/null 2>&1 ;;
    stop) flock -n /run/app.lock true || { sleep 3; kill $(cat /run/app.pid); } ;;
esac"#;

fn start_site(name: &str) -> Option<Site> {
    web::require_programs().and(tool("python3"))?;
    let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drills").join(name);
    let site = Site::build(&SERVERS, Lan::First, &serf(), logs)?;
    web::start_hosts(&site);
    Some(site)
}

fn configure(site: &Site, config: &str) {
    for host in SERVERS {
        let witness = r#"{"leader": {"vip": {"voters": 3, "witness": true}}}"#;
        site.configure(
            host,
            "vip.json",
            &if host == WITNESS { witness } else { config }.replace("10.0.0.", "10.99.0."),
        );
        site.signal(host, "HUP");
    }
}

fn await_success(site: &Site, host: u8, script: &str) -> String {
    wait_until(within(180), script, || site.server(host).try_run(script))
}

/// Returns the leader and the standby.
fn await_roles(site: &Site) -> (u8, u8) {
    if await_success(site, WITNESS, "serf leader vip") == "n1\n" { (1, 2) } else { (2, 1) }
}

fn assert_leader_stays(site: &Site, leader: u8) {
    check_throughout(Duration::from_secs(30), "the leader stays", || {
        site.server(leader).try_run("serf leader -self vip").map(drop)
    });
}

fn check_provider(trouble: &str) {
    let Some(site) = start_site(&format!("provider-{trouble}")) else { return };
    let [script, config] =
        examples("addresses", "In a cloud: call the API of the provider").try_into().unwrap();
    site.server(WITNESS).write("etc/api.py", API);
    site.run(WITNESS, "python3 /etc/api.py > /dev/null 2>&1 &");
    await_success(&site, WITNESS, "test -e /run/calls");
    for host in PAIR {
        let script = script.replace("https://api.example.com", "--noproxy '*' http://10.99.0.3:8000");
        web::install_script(&site, host, "/usr/local/bin/route-here", &script);
        site.configure(host, "api-header", "Authorization: secret\n");
    }
    configure(&site, &config);
    let (leader, standby) = await_roles(&site);

    // A changed text makes the leader repeat `start` now, instead of after the interval.
    site.run(WITNESS, &format!("grep -x server=n{leader} /run/route; touch /run/{trouble}"));
    configure(&site, &config.replace("route-here", "route-here again"));
    await_success(&site, WITNESS, "grep xx /run/calls");
    assert_leader_stays(&site, leader);
    site.run(WITNESS, "rm -f /run/down");
    if trouble == "slow" {
        // An interrupted call of the other host takes effect only after the reply "already routed".
        site.run(WITNESS, &format!("printf server=n{standby} > /run/route"));
    }
    await_success(&site, leader, "! pgrep -r R,S route-here && serf leader -self vip");
    site.run(WITNESS, &format!("grep -x server=n{leader} /run/route"));

    let calls = site.run(WITNESS, &format!("touch /run/{trouble}; cat /run/calls"));
    site.set_port(leader, "down");
    await_success(&site, WITNESS, &format!("grep {calls}x /run/calls"));
    site.run(WITNESS, "rm -f /run/down");
    await_success(&site, standby, "serf leader -self vip");
    site.run(WITNESS, &format!("grep -x server=n{standby} /run/route"));
    site.run(standby, "! grep \"'start' has failed\" /var/log/serf");
}

#[test]
fn api_takes_twenty_seconds() {
    check_provider("slow");
}

#[test]
fn api_is_down_for_a_while() {
    check_provider("down");
}

#[test]
fn api_allows_four_calls() {
    check_provider("limited");
}

#[test]
fn slow_service_runs_only_on_the_leader() {
    const ANSWERS: &str = "curl -fs --noproxy '*' 127.0.0.1:8080/health";
    let Some(site) = start_site("leader-service") else { return };
    let [start, stop, config] =
        examples("addresses", "A service that runs only on the leader").try_into().unwrap();
    for host in PAIR {
        web::install_script(&site, host, "/usr/local/bin/systemctl", SYSTEMCTL);
        web::install_script(&site, host, "/etc/serf/root/start-app", &start);
        web::install_script(&site, host, "/etc/serf/root/stop-app", &stop);
    }
    configure(&site, &config);
    let (leader, standby) = await_roles(&site);
    site.run(leader, &format!("{ANSWERS}; kill $(cat /run/app.pid)"));
    assert_leader_stays(&site, leader);
    await_success(&site, leader, ANSWERS);
    site.run(standby, "test ! -e /run/app.pid");

    site.set_port(leader, "down");
    await_success(&site, standby, "test -e /run/app.pid");
    site.run(leader, &format!("! {ANSWERS}"));
    await_success(&site, standby, "serf leader -self vip");
    site.run(standby, &format!("{ANSWERS}; ! grep \"'start' has failed\" /var/log/serf"));
}
