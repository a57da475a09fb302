//! `serf maintenance` with real agents. The drill `maintenance` shows what a client sees meanwhile.

use crate::harness::{Agent, Network, Scratch, run, serf_ctl, soon, wait_until};
use serde_json::{Value, json};
use std::fs;

/// Returns settings with two checks and the election `vip`. Its `start` fails while the file `NAME.broken` exists, and
/// otherwise creates the file `NAME.leads` after a moment.
fn settings(scratch: &Scratch, name: &str, voters: usize) -> String {
    let path = format!("{}/{name}", scratch.path().display());
    let start = format!("test ! -e {path}.broken && sleep 0.5 && touch {path}.leads");
    let election =
        json!({"voters": voters, "check": "web", "start": start, "stop": format!("rm -f {path}.leads")});
    let checks = json!({"web": {"script": "true"}, "api": {"script": "true"}});
    json!({"checks": checks, "leader": {"vip": election}, "event_handlers": ["query:deploy=false"]})
        .to_string()
}

fn read_state(agent: &Agent) -> Value {
    serde_json::from_str(agent.ctl(&["maintenance", "-format=json"]).expect_success()).unwrap()
}

/// Waits until an agent lists this many members with a value of `vip`.
#[track_caller]
fn wait_for_role(agent: &Agent, role: &str, count: usize) {
    wait_until(soon(), &format!("{count} members are {role}"), || {
        let listed = agent.ctl(&["members", "-status=alive", &format!("-tag=vip={role}")]).stdout;
        if listed.trim().lines().count() == count { Ok(()) } else { Err(listed) }
    });
}

/// Starts the two voters of `vip`, of which only `n1` has a tags file. Returns them once `n1` leads.
fn start_voters(net: &Network, scratch: &Scratch) -> [Agent; 2] {
    let tags_file = format!("-tags-file={}/tags", scratch.path().display());
    let n1 = net.agent("n1", 1).settings(scratch, &settings(scratch, "n1", 2)).flag(tags_file).start();
    let n2 = net.agent("n2", 2).settings(scratch, &settings(scratch, "n2", 2)).join(net.gossip(1)).start();
    n2.ctl(&["tags", "-set=vip=maintenance"]).expect_success();
    wait_until(soon(), "n1 leads", || match n1.ctl(&["leader", "-self", "vip"]) {
        output if output.code() == Some(0) => Ok(()),
        output => Err(output.to_string()),
    });
    wait_for_role(&n1, "active", 1);
    n2.ctl(&["tags", "-delete=vip"]).expect_success();
    wait_for_role(&n1, "standby", 1);
    [n1, n2]
}

#[test]
fn leader_hands_over_before_the_command_returns_and_the_last_candidate_refuses() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance");
    let [n1, n2] = start_voters(&net, &scratch);
    let leads = |name: &str| scratch.path().join(format!("{name}.leads")).exists();
    assert_eq!(n1.ctl(&["maintenance"]).expect_success(), "api, web: in service\nvip: this host leads\n");

    let output = n1.ctl(&["maintenance", "on"]);
    assert_eq!(output.expect_success(), "api, web: out of service\nvip: n2 has taken over\n");
    assert!(leads("n2") && !leads("n1"), "the scripts have ended");
    assert!(
        output.stderr.contains("keep the agent running") && !output.stderr.contains("restart"),
        "{output}"
    );
    let repeated = n1.ctl(&["maintenance", "on"]);
    assert_eq!(repeated.expect_success(), "api, web: out of service\nvip: out of service; n2 leads\n");
    let status = n1.ctl(&["status"]).stdout;
    let lines: Vec<&str> = status.lines().filter(|line| line.contains("in maintenance")).collect();
    assert_eq!(lines, ["  n1 is in maintenance. To end that, run there: sudo serf maintenance off"]);

    wait_for_role(&n2, "maintenance", 1);
    assert!(n2.ctl(&["maintenance", "on"]).expect_failure().contains("no other live member leads 'vip'"));
    assert_eq!(read_state(&n2)["maintenance"], "off");
    let forced = n2.ctl(&["maintenance", "on", "-force"]);
    assert!(forced.expect_success().contains("no member leads") && !leads("n2"), "{forced}");
    assert!(forced.stderr.contains("A restart of the agent would end the maintenance"), "{forced}");

    wait_for_role(&n1, "maintenance", 2);
    assert!(n1.ctl(&["maintenance", "on"]).expect_failure().contains("run 'serf maintenance off'"));
    for _ in 0..2 {
        assert!(n1.ctl(&["maintenance", "off"]).expect_success().starts_with("api, web: in service\n"));
    }
    wait_for_role(&n1, "active", 1);
}

#[test]
fn leader_returns_to_service_if_its_successor_cannot_start() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-undo");
    let [n1, _n2] = start_voters(&net, &scratch);
    fs::write(scratch.path().join("n2.broken"), "").unwrap();
    n1.ctl(&["tags", "-set=api=maintenance"]).expect_success();
    let error = n1.ctl(&["maintenance", "on", "-timeout=10s"]).expect_failure();
    assert!(error.contains("The change was undone"), "{error}");
    wait_until(soon(), "n1 leads again", || match read_state(&n1) {
        state if state["elections"]["vip"]["role"] == "active" => Ok(()),
        state => Err(state.to_string()),
    });
    assert_eq!(read_state(&n1)["checks"], json!({"api": "maintenance", "web": "passing"}));
    n1.ctl(&["maintenance", "on", "-timeout=10s"]).expect_failure();
}

#[test]
fn failed_handover_keeps_a_drain() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-undo-drain");
    let [n1, _n2] = start_voters(&net, &scratch);
    n1.ctl(&["run", "-node=n1", "-check=api", "-drain=10ms", "deploy"]).expect_failure();
    fs::write(scratch.path().join("n2.broken"), "").unwrap();
    assert!(
        n1.ctl(&["maintenance", "on", "-timeout=10s"]).expect_failure().contains("The change was undone")
    );
    wait_for_role(&n1, "active", 1);
    assert_eq!(read_state(&n1)["checks"], json!({"api": "drained", "web": "passing"}));
}

#[test]
fn names_come_from_the_settings_and_later_checks_start_in_maintenance() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-names");
    let file = scratch.file("first.json", &settings(&scratch, "n1", 1));
    let folder = scratch.path().display();
    let spec = || {
        let spec = net.agent("n1", 1).flag(format!("-config-file={file}"));
        spec.flag(format!("-tags-file={folder}/tags")).flag(format!("-snapshot={folder}/snapshot"))
    };
    let mut agent = spec().spawn();
    let state = wait_until(soon(), "the agent replies", || {
        let output = agent.ctl(&["maintenance", "on", "-force", "-format=json"]);
        serde_json::from_str::<Value>(&output.stdout).map_err(|_| output.to_string())
    });
    assert_eq!(state["checks"], json!({"api": "maintenance", "web": "maintenance"}));
    assert_eq!(state["elections"]["vip"]["role"], "maintenance");
    assert_eq!(agent.info("configured", "vip").unwrap(), "election");

    let rename_check = |name: &str| {
        scratch.file("first.json", &settings(&scratch, "n1", 1).replace("\"api\"", &format!("\"{name}\"")))
    };
    rename_check("db");
    agent.ctl(&["reload"]).expect_success();
    assert_eq!(read_state(&agent)["checks"]["db"], "maintenance");
    // The second restart finds only what the first one has stored.
    for name in ["mail", "cache"] {
        agent.kill();
        rename_check(name);
        agent = spec().start();
        assert_eq!(read_state(&agent)["checks"][name], "maintenance");
        assert!(fs::read_to_string(scratch.path().join("tags")).unwrap().contains(name));
    }

    agent.ctl(&["maintenance", "off"]).expect_success();
    agent.ctl(&["tags", "-set=web=maintenance"]).expect_success();
    agent.kill();
    rename_check("queue");
    let agent = spec().start();
    assert_eq!(read_state(&agent)["maintenance"], "partial");
}

#[test]
fn last_host_that_passes_a_check_refuses_while_another_one_is_out_of_service_or_down() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-last");
    let checks = r#"{"checks": {"web": {"script": "true"}}}"#;
    let n1 = net.agent("n1", 1).settings(&scratch, checks).start();
    let mut n2 = net.agent("n2", 2).settings(&scratch, checks).join(net.gossip(1)).start();
    let wait_for_members = |filter: &str, expected: &str| {
        wait_until(soon(), filter, || match n1.ctl(&["members", filter, "-format=names"]).stdout {
            names if names == expected => Ok(()),
            names => Err(names),
        })
    };
    wait_for_members("-tag=web=passing", "n1\nn2\n");
    n2.ctl(&["maintenance", "on"]).expect_success();
    wait_for_members("-tag=web=maintenance", "n2\n");
    let refusal = n1.ctl(&["maintenance", "on"]).expect_failure();
    assert!(refusal.contains("'web' passes on no other member, and n2 is in maintenance"), "{refusal}");
    assert_eq!(read_state(&n1)["maintenance"], "off");

    n2.kill();
    wait_for_members("-status=failed", "n2\n");
    assert!(n1.ctl(&["maintenance", "on"]).expect_failure().contains("n2 is down"));
    assert_eq!(n1.ctl(&["maintenance", "on", "-force"]).expect_success(), "web: out of service\n");
}

#[test]
fn command_on_both_candidates_at_once_leaves_one_of_them_in_service() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-both");
    let agents = start_voters(&net, &scratch);
    let codes = std::thread::scope(|scope| {
        let commands = agents.each_ref().map(|agent| {
            let rpc = format!("-rpc-addr={}", agent.rpc());
            scope.spawn(move || run(&serf_ctl(), ["maintenance", "on", &rpc]).code())
        });
        commands.map(|command| command.join().unwrap())
    });
    assert!(codes.contains(&Some(1)), "{codes:?}");
    wait_for_role(&agents[0], "active", 1);
}

#[test]
fn slow_handover_and_failed_stop_are_errors() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-errors");
    let [n1, n2] = start_voters(&net, &scratch);
    // `rm` fails on a folder.
    let marker = scratch.path().join("n1.leads");
    fs::remove_file(&marker).and_then(|()| fs::create_dir(&marker)).unwrap();
    assert!(n1.ctl(&["maintenance", "on"]).expect_failure().contains("'stop' of 'vip' has failed"));
    fs::remove_dir(&marker).unwrap();
    n1.wait_logged(1, "the repeated script 'stop' has succeeded");
    n1.ctl(&["maintenance", "on"]).expect_success();
    n1.ctl(&["maintenance", "off"]).expect_success();
    wait_for_role(&n2, "standby", 1);
    assert!(n2.ctl(&["maintenance", "on", "-timeout=1ms"]).expect_failure().contains("'vip' within 1ms"));
}

#[test]
fn stop_that_runs_on_after_a_takeover_is_awaited() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-late-stop");
    let folder = scratch.path().display();
    let spec = |name: &str, host| {
        let stop = format!("while test -e {folder}/{name}.broken; do sleep 0.1; done; rm -f");
        net.agent(name, host).settings(&scratch, &settings(&scratch, name, 2).replace("rm -f", &stop))
    };
    let agents = [spec("n1", 1).start(), spec("n2", 2).join(net.gossip(1)).start()];
    let name = agents[0].ctl(&["leader", "-wait=30s", "vip"]).expect_success().trim().to_string();
    let leader = agents.iter().find(|agent| agent.name() == name).unwrap();
    let broken = scratch.file(&format!("{}.broken", leader.name()), "");
    wait_for_role(leader, "failed", 1);
    wait_for_role(leader, "active", 1);
    let error = leader.ctl(&["maintenance", "on", "-timeout=2s"]).expect_failure();
    assert!(error.contains("'stop' of 'vip' is still running"), "{error}");
    fs::remove_file(broken).unwrap();
    leader.ctl(&["maintenance", "on"]).expect_success();
}

#[test]
fn drain_and_ordinary_tags_outlast_a_maintenance() {
    let net = Network::claim();
    let scratch = Scratch::new("maintenance-drain");
    let checks =
        r#"{"checks": {"web": {"script": "true"}, "slow": {"script": "sleep 600", "timeout": "600s"}}}"#;
    let spec = net.agent("n1", 1).settings(&scratch, checks).tag("backup", "excluded");
    let agent = spec.flag("-event-handler=query:deploy=grep -q good").start();
    let fail_deploy = || {
        wait_until(soon(), "the deploy has failed and left a drain", || {
            agent.ctl(&["run", "-batch=1", "-check=web", "-drain=10ms", "deploy"]).expect_failure();
            agent.info("drains", "web")
        })
    };
    fail_deploy();
    let output = agent.ctl(&["maintenance", "on"]);
    assert_eq!(output.expect_success(), "slow, web: out of service\n");
    assert!(output.stderr.contains("needs a successful rollout first, or -force"), "{output}");
    assert!(agent.ctl(&["maintenance", "off"]).expect_failure().contains("repair this host first"));
    agent.ctl(&["run", "-batch=1", "-check=web", "-drain=10ms", "deploy", "good"]).expect_success();
    assert_eq!(read_state(&agent)["maintenance"], "on");
    agent.ctl(&["maintenance", "off"]).expect_success();
    assert!(agent.ctl(&["members"]).expect_success().ends_with("backup=excluded,web=passing\n"));

    // The same holds if the maintenance comes first.
    agent.ctl(&["tags", "-set=web=maintenance"]).expect_success();
    fail_deploy();
    assert!(agent.ctl(&["maintenance", "off"]).expect_failure().contains("repair this host first"));
    assert_eq!(read_state(&agent)["checks"]["web"], "maintenance");
    assert!(agent.ctl(&["maintenance", "off", "-force"]).expect_success().contains("web: in service"));
}

#[test]
fn wrong_arguments_and_a_host_without_checks_are_explained() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).start();
    for arguments in [&["maintenance", "enable"][..], &["maintenance", "on", "n2"]] {
        assert!(agent.ctl(arguments).expect_failure().contains("Specify 'on', 'off' or nothing"));
    }
    assert!(agent.ctl(&["maintenance", "on", "-froce"]).expect_failure().contains("did you mean -force"));
    let output = agent.ctl(&["maintenance", "on"]);
    assert!(output.expect_success().is_empty() && output.stderr.contains("neither a check nor an election"));
}
