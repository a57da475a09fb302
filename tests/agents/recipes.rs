//! Runs the recipes of the manual (`serf help recipes` and `serf help hosts`) with the shells and programs for which
//! they are written.

mod release;

use crate::harness::netns::Hosts;
use crate::harness::notes::skip;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, boot, examples, responding_hosts};
use crate::harness::{
    Agent, Scratch, check_throughout, command, run, run_command, serf, soon, wait_until, within,
};
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// Heading of the recipe for deploys.
pub(crate) const DEPLOY: &str = "A deploy, one host after the other";
/// Heading of the recipe for patches, in the topic `hosts`.
const PATCH: &str = "Patch and reboot: upgrade the packages of all hosts";

/// Returns the examples below a heading: the preparation, then the script.
pub(crate) fn steps<const N: usize>(heading: &str) -> [String; N] {
    // The virtual hosts have no systemd.
    let without_systemd = |example: String| {
        example
            .replace("systemctl reload haproxy", "service haproxy reload")
            .replace("systemctl kill -s HUP dnsmasq", "kill -HUP $(cat /run/dnsmasq/dnsmasq.pid)")
    };
    let steps: Vec<String> = examples("recipes", heading).into_iter().map(without_systemd).collect();
    steps.try_into().unwrap_or_else(|found| panic!("{heading}: {found:?}"))
}

#[track_caller]
fn wait_for(balancer: &Machine, port: u16, expected: &str) {
    wait_until(soon(), &format!("{expected} respond at port {port}"), || {
        match responding_hosts(balancer, port)? {
            names if names == expected => Ok(()),
            names => Err(names),
        }
    });
}

#[test]
fn load_balancers_and_name_server_follow_healthy_members() {
    if ["haproxy", "nginx", "dnsmasq", "curl", "python3"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    let Some(hosts) = Hosts::claim(3) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    let [balancer, second, third] = &machines;
    let [check, prepare, script] = steps("haproxy");
    let directory = Scratch::new("checks");
    let config = directory.file("serf.json", &check);
    [second, third].iter().for_each(|machine| machine.serve_pages());
    let _n1 = balancer.agent(&hosts, 1, &[]);
    let n2 = second.agent(&hosts, 2, &[&format!("-config-file={config}")]);
    // The port of n3 is in a tag, as with agents that have no `ports`.
    let mut n3 = third.agent(&hosts, 3, &["-check=web=true", "-tag=web_port=80"]);

    balancer.run(&format!("chmod 640 /etc/haproxy/haproxy.cfg\n{prepare}\nservice haproxy start"));
    // Without `exec`, dropping the recipe would end only its shell.
    let script = format!("exec {script}");
    let haproxy_recipe = balancer.start_recipe(&script);
    let [config, prepare, script] = steps("nginx");
    balancer.write("etc/nginx/conf.d/web.conf", &config);
    balancer.run(&format!("{prepare}\nservice nginx start"));
    let _nginx = balancer.start_recipe(&script);
    wait_for(balancer, 8080, "n2 n3");
    wait_for(balancer, 8008, "n2 n3");

    let [prepare, script] = steps("A name server: dnsmasq");
    let start = "dnsmasq -C /dev/null -7 /etc/dnsmasq.d -x /run/dnsmasq/dnsmasq.pid --no-resolv";
    balancer.run(&prepare.replace("systemctl restart dnsmasq", start));
    let _dnsmasq = balancer.start_recipe(&script);
    let address = |name: &str| balancer.try_run(&format!("getent ahostsv4 {name}"));
    wait_until(soon(), "n3 has an address", || address("n3"));

    // The health check of n2 fails for a while.
    let health = second.files.path().join("pages/health");
    fs::remove_file(&health).unwrap();
    wait_for(balancer, 8080, "n3");
    assert!(second.run("serf info").contains("web = critical: port 80: 404 "));
    fs::write(&health, "well").unwrap();
    wait_for(balancer, 8080, "n2 n3");

    n2.ctl(&["maintenance", "on"]).expect_success();
    wait_for(balancer, 8080, "n3");
    wait_for(balancer, 8008, "n3");
    n2.ctl(&["maintenance", "off"]).expect_success();

    // A member whose port is not a number is left out, and does not stop the updates.
    n3.ctl(&["tags", "-set", "web_port=eighty"]).expect_success();
    wait_for(balancer, 8080, "n2");
    wait_for(balancer, 8008, "n2");
    n3.ctl(&["tags", "-set", "web_port=80"]).expect_success();
    wait_for(balancer, 8080, "n2 n3");
    wait_for(balancer, 8008, "n2 n3");

    // No request fails while haproxy still lists a server that has died.
    balancer
        .run("ip route add unreachable 10.99.0.3; for _ in 1 2 3 4; do curl -f localhost:8080/name; done");

    n3.kill();
    wait_for(balancer, 8080, "n2");
    wait_for(balancer, 8008, "n2");
    wait_until(soon(), "the name server no longer returns the address of n3", || match address("n3") {
        Err(_) => Ok(()),
        Ok(found) => Err(found),
    });

    // The last web server stays in the pools when its agent stops, also after a restart of the load balancers.
    n2.ctl(&["leave"]).expect_success();
    wait_until(soon(), "the recipes have handled the empty list", || {
        balancer.try_run(
            "cd /etc; [ -z \"$(grep 10.99 haproxy/next.cfg nginx/web.next; find haproxy nginx -name '*.serf-run')\" ]",
        )
    });
    // `service nginx restart` would wait in vain, because process 1 of a virtual host does not reap the old nginx.
    balancer.run("service haproxy restart; nginx -s stop");
    wait_until(soon(), "nginx starts again", || {
        balancer.try_run("test ! -e /run/nginx.pid; service nginx start")
    });
    wait_for(balancer, 8080, "n2");
    wait_for(balancer, 8008, "n2");

    // A mistake in the head is explained, and does not reach the file with which haproxy starts.
    drop(haproxy_recipe);
    balancer.run("echo balanse >> /etc/haproxy/head.cfg");
    let [_, _, script] = steps("haproxy");
    let printed = balancer.run(&format!("exec 2>&1; ! {}", script.replace("-watch ", "")));
    assert!(printed.contains("unknown keyword 'balanse'"), "{printed}");
    balancer.run("haproxy -c -f /etc/haproxy/haproxy.cfg");
    assert_eq!(balancer.run("stat -c %a /etc/haproxy/*.cfg | sort -u").trim(), "640");
}

#[test]
fn a_proxy_serves_the_status_page_and_checks_the_agent() {
    if ["haproxy", "nginx", "curl", "openssl"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    let Some(hosts) = Hosts::claim(1) else { return };
    let machine = Machine::boot(&hosts, 1);
    let _agent = machine.agent(&hosts, 1, &["-http-addr=127.0.0.1"]);
    let [password, config] = steps("The status page behind a proxy");
    machine.write("etc/nginx/conf.d/serf.conf", &config);
    machine.run(&format!(
        "echo secret | {{ {}; }}; service nginx start",
        password.trim().replace("passwd -6", "passwd -6 -stdin")
    ));
    let anonymous = "curl -s -o /dev/null -w '%{http_code}' localhost:8009/members";
    assert_eq!(wait_until(soon(), "nginx responds", || machine.try_run(anonymous)), "401");
    let printed = run(&serf(), ["help", "recipes"]);
    let set_host = "http-request set-header Host localhost";
    assert!(printed.expect_success().contains(set_host));
    let balancer = format!(
        "defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n timeout check 5s\n\
         listen status\n bind :8008\n {set_host}\n option httpchk\n server n1 127.0.0.1:7374 check inter 100\n"
    );
    machine.write("etc/haproxy/haproxy.cfg", &balancer);
    machine.run("service haproxy start");
    for port in [8009, 8008] {
        let get = |path: &str| {
            machine
                .try_run(&format!("curl -fsS -u admin:secret -H 'Host: example.com' localhost:{port}{path}"))
        };
        wait_until(soon(), "the proxy responds", || get("/healthz"));
        // The proxy runs several health checks in this time. If they failed, it would no longer respond.
        check_throughout(Duration::from_secs(1), "the proxy responds", || get("/healthz").map(drop));
        assert!(get("/members").unwrap().contains("\"n1\""));
    }
}

#[test]
fn members_become_wireguard_peers() {
    if ["wg", "wireguard-go", "curl", "python3"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    if !Path::new("/dev/net/tun").exists() {
        return skip("/dev/net/tun does not exist").unwrap_or_default();
    }
    let Some(hosts) = Hosts::claim(3) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    let [prepare, start, script] = steps("WireGuard");
    assert!(start.contains("wg-quick@wg0"));
    // A member without an address, and with a key that is none, is not to stop the updates of the others.
    let _n3 = machines[2].agent(&hosts, 3, &["-tag=wg=key"]);
    let mut running = Vec::new();
    for (number, machine) in (1..).zip(&machines[..2]) {
        machine.run(&prepare.replace("10.9.0.1", &format!("10.9.0.{number}")));
        machine.run("wg-quick up wg0");
        running
            .push((machine.agent(&hosts, number, &["-config-dir=/etc/serf"]), machine.start_recipe(&script)));
    }
    machines[1].serve_pages();
    wait_until(soon(), "the second host is reachable through the tunnel", || {
        machines[0].try_run("curl -fs -m 2 10.9.0.2/name && wg show wg0 latest-handshakes")
    });
}

#[test]
fn deploy_behind_haproxy_stops_at_a_bad_version() {
    with_web_servers(Hosts::claim, deploy_good_and_bad_version);
}

/// Starts five web servers with the version `v1` and the recipe for deploys, and calls `act` with their load balancer.
fn with_web_servers(claim: fn(u8) -> Option<Hosts>, act: impl FnOnce(&Machine)) {
    if ["haproxy", "curl", "python3"].iter().any(|program| tool(program).is_none()) {
        return;
    }
    let Some(hosts) = claim(6) else { return };
    let machines: [Machine; 6] = boot(&hosts);
    let [balancer, servers @ ..] = &machines;
    let [script, install_script, handler, _] = steps(DEPLOY);
    let [check, prepare, watch] = steps("haproxy");
    let mut agents = vec![balancer.agent(&hosts, 1, &[])];
    for (number, server) in (2..).zip(servers) {
        server.write("etc/serf/deploy.json", &handler);
        server.write("etc/deploy", &script);
        server.run(&format!("cd /etc; mkdir -m 755 serf/root\n{install_script}"));
        server.write("etc/serf/check.json", &check);
        // The server is gone for a moment, and the version `bad` has no pages. The script waits for the new server,
        // which starts slowly on a busy machine.
        let install = "#!/bin/sh\n[ ! -e /run/pid ] || kill $(cat /run/pid)\nmkdir -p /run/$1; cd /run/$1\n\
                       [ $1 = bad ] || { printf $1 > name; echo well > health; }\n\
                       setsid sh -c 'sleep 0.3; exec python3 -m http.server 80' > /dev/null 2>&1 &\necho $! > /run/pid\n\
                       until curl -s localhost > /dev/null; do sleep 0.2; done";
        server.write("etc/install", install);
        server.run("install /etc/install /usr/local/bin/install-version; /usr/local/bin/install-version v1");
        wait_until(soon(), "the pages are served", || server.try_run("curl -fs localhost/health"));
        agents.push(server.agent(&hosts, number, &["-config-dir=/etc/serf"]));
    }
    balancer.run(&format!("{prepare}\nservice haproxy start"));
    let _haproxy = balancer.start_recipe(&watch);
    wait_until(soon(), "haproxy has five servers", || {
        balancer.try_run("[ $(grep -c 10.99 /etc/haproxy/haproxy.cfg) = 5 ]")
    });
    wait_for(balancer, 8080, "v1");
    act(balancer);
}

fn deploy_good_and_bad_version(balancer: &Machine) {
    let [_, _, _, deploy] = steps(DEPLOY);
    let report = |arguments: &str| {
        let command =
            balancer.start_recipe(&format!("{} || true", deploy.trim().replace("deploy v1.2", arguments)));
        wait_until(within(200), "the deploy ends", || command.shows("members succeeded"));
        command.text()
    };
    let good = report("deploy v2");
    assert!(good.starts_with("n2, n3, n4, n5, n6: ok\n"), "{good}");
    wait_for(balancer, 8080, "v2");
    let bad = report("-timeout=8s deploy bad");
    assert!(bad.starts_with("n4, n5, n6: skipped\n") && bad.contains("0 of 5 members succeeded"), "{bad}");
    wait_until(soon(), "two hosts stay out", || {
        balancer.try_run("[ $(serf members -tag=web=drained | wc -l) = 2 ]")
    });
}

#[test]
fn leader_reboots_one_host_after_the_other_and_itself_last() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let machines: [Machine; 3] = boot(&hosts);
    let directory = Scratch::new("reboots");
    let reboots = directory.file("reboots", "");
    let [upgrade, prepare, handlers, patch] = examples("hosts", PATCH).try_into().unwrap();
    let [tag, job] = examples("hosts", "Nightly reboots").try_into().unwrap();
    let election = examples("elections", "Run a cron job on one host").remove(0);
    let seeds = [2, 3].map(|host| format!("-retry-join={}", hosts.ip(host)));
    let start = |at: usize| {
        machines[at].agent(&hosts, at as u8 + 1, &["-config-dir=/etc/serf", &seeds[0], &seeds[1]])
    };
    for machine in &machines {
        machine.write("etc/serf/patch.json", &handlers);
        machine.write("etc/serf/reboot.json", &tag);
        machine.write("etc/upgrade", &upgrade);
        machine.write("etc/serf/cron.json", &election);
        // The fakes come first in the search path of the programs.
        machine.write("etc/apt-get", "#!/bin/sh\necho \"$*\" | grep -o '[a-z]*$'");
        machine.write("etc/reboot", &format!("#!/bin/sh\nhostname >> {reboots}"));
        machine.run("mount -t tmpfs -o mode=755 none /usr/local/sbin; install /etc/reboot /etc/apt-get /usr/local/sbin");
        machine.run(&format!("mkdir -m 755 /etc/serf/root; cd /etc\n{prepare}"));
    }
    // With cron's search path, the script finds the program and reports that no agent is running.
    machines[0].run("ln -s $(command -v serf) /usr/local/bin/");
    assert!(machines[0].try_run(&format!("PATH=/nowhere\n{job}")).unwrap_err().contains("No agent listens"));
    let mut agents = [0, 1, 2].map(start);
    let leader = wait_until(soon(), "all have the same leader", || {
        let leaders = machines.each_ref().map(|machine| machine.try_run("serf leader cron"));
        if leaders.iter().all(|leader| *leader == leaders[0]) {
            leaders[0].clone()
        } else {
            Err(format!("{leaders:?}"))
        }
    });
    let (upgrade_all, _) = patch.trim().trim_start_matches("sudo ").split_once("&&").unwrap();
    let report = machines[0].run(upgrade_all);
    assert!(report.starts_with("n1, n2, n3: ok\n    update\n    upgrade\n"), "{report}");
    let jobs = machines.each_ref().map(|machine| machine.start_recipe(&job));
    let mut order = [0, 1, 2];
    order.sort_by_key(|at| machines[*at].name == leader.trim());
    let mut expected = String::new();
    for at in order {
        expected += &format!("{}\n", machines[at].name);
        let check = || {
            Some(fs::read_to_string(&reboots).unwrap()).filter(|done| *done != expected).map_or(Ok(()), Err)
        };
        wait_until(soon(), &format!("these have rebooted: {expected}"), check);
        check_throughout(Duration::from_secs(1), "the next host waits", check);
        agents[at].kill();
        agents[at] = start(at);
    }
    // The fake reboot has left `serf run` alive, which therefore asks the new agent. That one has no snapshot.
    wait_until(soon(), "the leader reports", || jobs[order[2]].shows("2 of 3 members succeeded"));

    // In the next night, a host is missing that has left at its shutdown.
    let at = order[0];
    agents[at].kill();
    let flags = ["-config-dir=/etc/serf", "-snapshot=/etc/snapshot", "-rejoin", &seeds[0], &seeds[1]];
    agents[at] = machines[at].agent(&hosts, at as u8 + 1, &flags);
    machines[at].run("serf ready -wait=1m");
    machines[at].run("kill -INT $(sed 's/.*process //; s/)//' /etc/snapshot.lock)");
    let leader = &machines[order[2]];
    wait_until(soon(), "the host has left", || leader.try_run("serf members -status=left | grep left"));
    let refusal = leader.try_run(job.lines().last().unwrap()).unwrap_err();
    assert!(refusal.contains(&format!("{}: down", machines[at].name)), "{refusal}");
    assert_eq!(fs::read_to_string(&reboots).unwrap(), expected);
}

#[test]
fn prometheus_discovers_all_agents() {
    if tool("curl").is_none() {
        return;
    }
    let Some(hosts) = Hosts::claim(2) else { return };
    let machines: [Machine; 2] = boot(&hosts);
    let _agents: Vec<Agent> = (1..)
        .zip(&machines)
        .map(|(number, machine)| machine.agent(&hosts, number, &["-http-addr=0.0.0.0"]))
        .collect();
    let config = examples("monitoring", "Prometheus").remove(0);
    let url = config.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let found = wait_until(soon(), "both agents are discovered", || {
        let found = machines[0].try_run(&format!("curl -fs '{url}'"))?;
        if found.contains("10.99.0.2:7374") { Ok(found) } else { Err(found) }
    });
    assert!(found.contains("10.99.0.1:7374"), "{found}");
    assert!(machines[0].run("curl -fs 10.99.0.2:7374/metrics").contains("\nserf_"));
    let file = machines[0].files.path().join("prometheus.yml");
    fs::write(&file, config).unwrap();
    if let Some(promtool) = tool("promtool") {
        machines[0].run(&format!("{} check config {}", promtool.display(), file.display()));
    }
}

#[test]
fn systemd_unit_for_recipes_is_valid() {
    let unit = include_str!("../../scripts/packaging/serf-recipe@.service");
    // By default, systemd refuses to start a service more than five times within ten seconds.
    let pause = unit.lines().find_map(|line| line.trim().strip_prefix("RestartSec=")?.parse::<u32>().ok());
    assert!(
        pause.is_some_and(|pause| 5 * pause > 10),
        "the service stays stopped if the agent is late: {unit}"
    );
    let Some(verify) = tool("systemd-analyze") else { return };
    let directory = Scratch::new("unit");
    let unit = directory.file("serf-recipe@.service", unit);
    let mut command = command(&verify);
    command.args(["verify", "--man=no", "--recursive-errors=no", &unit]).stdin(Stdio::null());
    let result = run_command(command, Duration::from_secs(30));
    assert!(result.code() == Some(0) && result.stderr.is_empty(), "{result}");
}

#[test]
fn service_from_consul_is_in_dns_and_in_the_list_of_all_services() {
    let Some(hosts) = tool("busybox").and(tool("dig")).and(tool("jq")).and_then(|_| Hosts::claim(1)) else {
        return;
    };
    let [machine] = boot(&hosts);
    let definitions = examples("checks", "Switch from Consul: service discovery without servers");
    machine.write("etc/serf/web.json", &definitions[1]);
    machine.write("etc/serf/dns.json", r#"{"dns_domain": "consul", "dns_addr": "127.0.0.1:8600"}"#);
    machine.run("touch /run/health; busybox httpd -h /run -p 8080 > /dev/null 2>&1");
    let _agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    let dig = "dig @127.0.0.1 -p 8600 +short";
    wait_until(soon(), "the port", || machine.try_run(&format!("{dig} web.service.consul SRV | grep 8080")));
    assert_eq!(machine.run(&format!("{dig} passing.web.v2.web_version.tag.consul")), "10.99.0.1\n");
    let _recipe = machine.start_recipe(&examples("recipes", "Write your own recipe")[0]);
    wait_until(soon(), "the list", || machine.try_run("grep -x 'web 10.99.0.1' /run/services"));
}
