//! `serf status` with real agents. The rules have unit tests (`src/rpc/attention/tests.rs`).

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::rpc::client;
use crate::harness::virtual_host::{Machine, boot, examples};
use crate::harness::{
    Agent, Network, RunningCommand, Scratch, check_throughout, poll_until, run, serf, soon, wait_until,
    within,
};
use std::fs;
use std::time::Duration;

const ALL_CLEAR: &str = "Nothing needs attention";

/// Waits until the output contains a text, and returns the exit status and the output.
#[track_caller]
fn wait_for_status(agent: &Agent, expected: &str) -> (Option<i32>, String) {
    wait_until(within(60), expected, || {
        let output = agent.ctl(&["status"]);
        if output.stdout.contains(expected) { Ok((output.code(), output.stdout)) } else { Err(output.stdout) }
    })
}

#[test]
fn status_follows_a_failure_until_its_advice_has_been_followed() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).flag("-check=web=true").start();
    let mut n2 = net.agent("n2", 2).tag("web", "passing").join(net.gossip(1)).start();
    let _n3 = net.agent("n3", 3).tag("web", "passing").join(net.gossip(1)).start();
    let healthy = "n1 is one of 3 members, all alive. The cluster is not encrypted.\n\
                   Checks:    web passes on 3 of 3 members\nNothing needs attention.\n";
    assert_eq!(wait_for_status(&n1, "3 of 3"), (Some(0), healthy.into()));

    n2.ctl(&["tags", "-set=web=critical"]).expect_success();
    assert_eq!(wait_for_status(&n1, "web is critical on n2").0, Some(1));
    n2.kill();
    let (_, text) = wait_for_status(&n1, "n2 failed");
    let json: serde_json::Value = serde_json::from_str(&n1.ctl(&["status", "-format=json"]).stdout).unwrap();
    assert_eq!((&json["alive"], &json["attention"][0]["kind"]), (&2.into(), &"failed-member".into()));
    let advice: Vec<_> = text.split_once("return: sudo serf ").unwrap().1.split_whitespace().collect();
    n1.ctl(&advice).expect_success();
    assert_eq!(wait_for_status(&n1, "n1 is one of 2 members, all alive").0, Some(0));
}

#[test]
fn tag_is_an_election_only_if_its_member_declares_that() {
    let net = Network::claim();
    let scratch = Scratch::new("status-declared");
    let viewer = net.agent("n1", 1).tag("job", "client").start();
    let plain = net.agent("n2", 2).tag("role", "standby").tag("disk", "failed").join(net.gossip(1)).start();
    let voter = net.agent("n3", 3).settings(&scratch, r#"{"leader": {"job": {"voters": 1}}}"#);
    let voter = voter.join(net.gossip(1)).start();
    voter.ctl(&["tags", "-set=role=standby"]).expect_success();
    wait_until(soon(), "both tags have arrived", || {
        let members = viewer.ctl(&["members", "-tag=role=standby"]).stdout;
        if members.lines().count() == 2 { Ok(()) } else { Err(members) }
    });
    wait_for_status(&viewer, &format!("encrypted.\nElections: job is led by n3\n{ALL_CLEAR}"));

    plain.ctl(&["tags", "-set=job=critical"]).expect_success();
    wait_for_status(&viewer, "job is critical on n2");
}

#[test]
fn status_names_a_missing_cluster_and_events_that_a_handler_has_missed() {
    let net = Network::claim();
    let lone = net.agent("lone", 1).flag(format!("-retry-join={}", net.gossip(9)));
    let lone = lone.flag("-event-handler=user=sleep 600").start();
    wait_for_status(&lone, "has not found its cluster");
    let mut sender = client(&lone);
    wait_until(soon(), "the queue of the handler has overflowed", || {
        for _ in 0..200 {
            sender.event("slow", b"", false).expect("the agent accepts the event");
        }
        let text = lone.ctl(&["status"]).stdout;
        if text.contains("An event handler missed events") { Ok(()) } else { Err(text) }
    });
}

#[test]
fn stopped_witness_is_named_and_leaves_no_spare_voter_even_after_a_prune() {
    let net = Network::claim();
    let scratch = Scratch::new("status-voters");
    let [n1, _n2, mut n3] = [1, 2, 3].map(|host| {
        let settings = format!(r#"{{"leader": {{"job": {{"voters": 3, "witness": {}}}}}}}"#, host == 3);
        let spec = net.agent(&format!("n{host}"), host).settings(&scratch, &settings);
        if host == 1 { spec } else { spec.join(net.gossip(1)) }.start()
    });
    wait_for_status(&n1, "job is led by");
    wait_for_status(&n1, ALL_CLEAR);
    n3.ctl(&["leave"]).expect_success();
    n3.wait_exit(soon());
    let concern = "job cannot lose another voter: 2 of 3 voters respond";
    wait_for_status(&n1, "Have left: n3\n");
    assert_eq!(wait_for_status(&n1, concern).0, Some(1));
    n1.ctl(&["force-leave", "-prune", "n3"]).expect_success();
    wait_for_status(&n1, "encrypted.\nElections:");
    assert_eq!(wait_for_status(&n1, concern).0, Some(1));
}

#[test]
fn member_that_has_left_is_a_concern_only_with_expect() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    wait_for_status(&n1, "one of 2");
    n1.ctl(&["status", "-expect=2"]).expect_success();
    n2.ctl(&["leave"]).expect_success();
    assert_eq!(wait_for_status(&n1, "Have left: n2\n").0, Some(0));
    let output = n1.ctl(&["status", "-expect=2"]);
    assert!(
        output.code() == Some(1) && output.stdout.contains("Only 1 of 2 expected members is"),
        "{output}"
    );
    for (flag, error) in
        [("-expect=0", "greater than 0"), ("-for=1s", "needs -watch"), ("-run=cat", "needs -watch")]
    {
        assert!(n1.ctl(&["status", flag]).expect_failure().contains(error), "{flag}");
    }
}

#[test]
fn laptop_neither_causes_nor_ends_a_concern_about_the_selected_servers() {
    let net = Network::claim();
    let server = net.agent("server", 1).tag("kind", "server").start();
    let mut laptop = net.agent("laptop", 2).join(net.gossip(1)).start();
    wait_for_status(&server, "one of 2");
    let status = |flags: &[&str]| server.ctl(&[&["status"], flags].concat());
    assert!(status(&["-tag=kind=server", "-expect=2"]).stdout.contains("Only 1 of 2 expected members"));
    laptop.kill();
    wait_for_status(&server, "laptop failed");
    status(&["-tag=kind=server", "-expect=1"]).expect_success();
    assert!(status(&["-tag=knid=.*"]).stdout.contains("No member matches -tag"));
    for (flag, error) in [("-tag=kind=", "is empty"), ("-tag=kind=a)|(b", "a)|(b"), ("-tag=kind", "kind")] {
        assert!(status(&[flag]).expect_failure().contains(error), "{flag}");
    }
}

#[test]
fn failed_reload_is_a_concern_until_a_reload_succeeds() {
    let net = Network::claim();
    let scratch = Scratch::new("status-reload");
    let config = scratch.file("serf.json", "{}");
    let http = format!("{}:7374", net.gossip(1).ip());
    let mut agent =
        net.agent("n1", 1).flag(format!("-config-file={config}")).flag(format!("-http-addr={http}")).start();
    fs::write(&config, "{").unwrap();
    agent.send_signal("HUP");
    assert_eq!(wait_for_status(&agent, "The last reload of this agent has failed").0, Some(1));
    if let Some(curl) = tool("curl") {
        let page = run(&curl, ["-s", "--noproxy", "*", &format!("http://{http}/status")]);
        assert!(page.expect_success().contains(r#""kind":"failed-reload""#), "{page}");
    }
    fs::write(&config, "{}").unwrap();
    agent.send_signal("HUP");
    wait_for_status(&agent, ALL_CLEAR);
}

#[test]
fn failed_stop_is_a_concern_until_the_agent_reloads() {
    let net = Network::claim();
    let scratch = Scratch::new("status-stop");
    let config = r#"{"leader": {"db": {"voters": 1, "start": "true", "stop": "false"}}}"#;
    let mut agent = net.agent("n1", 1).settings(&scratch, config).start();
    wait_for_status(&agent, ALL_CLEAR);
    agent.ctl(&["tags", "-set=db=maintenance"]).expect_success();
    let concern = "The script 'stop' of db has failed";
    assert!(wait_for_status(&agent, concern).1.contains("|| true"));
    agent.send_signal("HUP");
    wait_until(soon(), "the concern has ended", || match agent.ctl(&["status"]).stdout {
        report if report.contains("n1 is in maintenance") && !report.contains(concern) => Ok(()),
        report => Err(report),
    });
}

#[test]
fn stop_that_fails_at_a_shutdown_is_a_concern_of_the_next_agents() {
    let net = Network::claim();
    for remedy in ["script", "reload", "boot"] {
        let scratch = Scratch::new("status-restart");
        let at = scratch.path().display();
        let marker = scratch.path().join("snapshot.failed-stops");
        // With three voters, the agent does not lead again.
        let start = |voters: u8| {
            let election =
                format!(r#"{{"voters": {voters}, "start": "true", "stop": "test -e {at}/repaired"}}"#);
            let config = format!(r#"{{"snapshot_path": "{at}/snapshot", "leader": {{"db": {election}}}}}"#);
            net.agent("n1", 1).settings(&scratch, &config).start()
        };
        let stop = |mut agent: Agent, signal| {
            agent.send_signal(signal);
            agent.wait_exit(soon());
        };
        let concern = "The script 'stop' of db has failed";
        let mut agent = start(1);
        wait_for_status(&agent, ALL_CLEAR);
        for signal in ["INT", "TERM"] {
            stop(agent, signal);
            agent = start(3);
            agent.wait_logged(1, "the script 'stop' has failed");
            wait_for_status(&agent, concern);
        }
        if remedy == "reload" {
            agent.send_signal("HUP");
        } else {
            stop(agent, "INT");
            match remedy {
                "script" => fs::write(scratch.path().join("repaired"), "").unwrap(),
                _ => fs::write(&marker, r#"{"boot": 1, "elections": ["db"]}"#).unwrap(),
            }
            agent = start(3);
        }
        wait_until(soon(), remedy, || match agent.ctl(&["status"]).stdout {
            report
                if report.contains("db has no leader") && !report.contains(concern) && !marker.exists() =>
            {
                Ok(())
            }
            report => Err(report),
        });
    }
}

#[test]
fn failed_start_is_a_concern_and_turns_the_priority_off() {
    let net = Network::claim();
    let scratch = Scratch::new("status-start");
    let config = r#"{"leader": {"db": {"voters": 1, "priority": 7, "start": "false", "stop": "true"}}}"#;
    let agent = net.agent("n1", 1).settings(&scratch, config).start();
    wait_for_status(&agent, "The script 'start' of db has failed");
    wait_for_status(&agent, "Priority:  off in db since a failed start");
}

#[test]
fn check_of_the_own_floating_address_is_a_concern_unless_the_election_has_a_last_resort() {
    const WARNING: &str = "its check 'web' names the floating address 10.99.0.100";
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = boot(&hosts);
    let configure = |check: &str, last_resort: bool| {
        let election = format!(
            r#""voters": 1, "check": "web", "address": "10.99.0.100/24", "last_resort": {last_resort}"#
        );
        let config = format!(r#"{{"checks": {{"web": {{{check}}}}}, "leader": {{"vip": {{{election}}}}}}}"#);
        machine.write("etc/serf/vip.json", &config);
    };
    configure(r#""script": "true""#, false);
    let agent = machine.agent(&hosts, 1, &["-config-dir=/etc/serf"]);
    for (check, last_resort, has_warning, has_concern) in [
        (r#""tcp": "10.99.0.100:80""#, false, true, true),
        (r#""script": "true 10.99.0.10""#, false, false, false),
        (r#""script": "true http://10.99.0.100/""#, false, true, true),
        (r#""http": "http://10.99.0.100/""#, true, true, false),
    ] {
        configure(check, last_resort);
        let verdict = machine.run("serf agent -check-config -config-dir=/etc/serf 2>&1");
        assert_eq!(verdict.contains(WARNING), has_warning, "{verdict}");
        machine.run("kill -HUP $(pidof serf)");
        wait_until(soon(), check, || {
            let status = agent.ctl(&["status"]).stdout;
            if status.contains(WARNING) == has_concern { Ok(()) } else { Err(status) }
        });
    }
}

/// The previous agent may have been the leader, so such a failure must not pass for a `stop` with nothing to undo.
#[test]
fn first_stop_is_a_concern_if_it_lacks_a_permission_or_times_out() {
    let net = Network::claim();
    let scratch = Scratch::new("status-first-stop");
    let config = r#"{"leader": {
        "denied": {"voters": 3, "start": "true", "stop": "echo Failed to stop db: Access denied; exit 1"},
        "slow": {"voters": 3, "start": "true", "stop": "sleep 60", "timeout": "1s"},
        "idle": {"voters": 3, "start": "true", "stop": "echo no such process; exit 1"}}}"#;
    let agent = net.agent("n1", 1).settings(&scratch, config).start();
    agent.wait_logged(1, "Election 'idle': the script 'stop' has failed");
    wait_for_status(&agent, "'stop' of denied has failed");
    assert!(!wait_for_status(&agent, "'stop' of slow has failed").1.contains("'stop' of idle"));
}

#[test]
fn missing_program_of_a_handler_is_a_concern_until_it_runs_or_the_agent_reloads() {
    let net = Network::claim();
    let scratch = Scratch::new("status-handler");
    let program = scratch.path().join("program");
    let handler = format!("-event-handler=user:go,query:go={}", program.display());
    let mut agent = net.agent("n1", 1).flag(handler).start();
    let concern = "The handler for user:go,query:go could not find or start a program";
    agent.ctl(&["event", "go"]).expect_success();
    assert_eq!(wait_for_status(&agent, concern).0, Some(1));
    agent.send_signal("HUP");
    wait_for_status(&agent, ALL_CLEAR);

    agent.ctl(&["run", "go"]).expect_failure();
    wait_for_status(&agent, concern);
    std::os::unix::fs::symlink("/bin/false", &program).unwrap();
    agent.ctl(&["run", "go"]).expect_failure();
    wait_for_status(&agent, ALL_CLEAR);
}

#[test]
fn each_broken_handler_is_a_concern_even_if_their_filters_are_the_same() {
    let net = Network::claim();
    let spec = net.agent("n1", 1).flag("-event-handler=user:go=/missing/first");
    let agent = spec.flag("-event-handler=user:go=/missing/second").start();
    agent.ctl(&["event", "go"]).expect_success();
    assert!(wait_for_status(&agent, "for user:go (2) could not").1.contains("for user:go could not"));
    let info = agent.ctl(&["info"]).stdout;
    assert!(
        info.contains("user:go = /missing/first") && info.contains("user:go,#2 = /missing/second"),
        "{info}"
    );
}

#[test]
fn failed_handler_is_a_concern_until_a_success_or_a_reload() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).flag("-event-handler=user:go=sh -e").start();
    let send = |script| {
        agent.ctl(&["event", "-coalesce=false", "go", script]).expect_success();
    };
    let concern = "The last run of the handler for user:go has failed";
    for repair in [&["event", "-coalesce=false", "go", "false"][..], &["reload"]] {
        send("sh /missing");
        assert_eq!(wait_for_status(&agent, concern).0, Some(1));
        agent.ctl(repair).expect_success();
        wait_for_status(&agent, ALL_CLEAR);
    }
}

#[test]
fn hanging_handler_is_a_concern_while_events_wait_for_it() {
    let net = Network::claim();
    let files = Scratch::new("hang");
    let busy = files.file("busy", "");
    let handler = format!("-event-handler=query,user=while [ -e {busy} ]; do sleep 0.2; done");
    let agent = net.agent("n1", 1).flag(handler).start();
    agent.ctl(&["query", "hang"]).expect_success();
    agent.ctl(&["event", "waits"]).expect_success();
    wait_until(within(90), "the handler is reported", || {
        let report = agent.ctl(&["status"]).stdout;
        if report.contains("The handler for query,user has kept events waiting") {
            Ok(())
        } else {
            Err(report)
        }
    });
    std::fs::remove_file(busy).unwrap();
    wait_for_status(&agent, ALL_CLEAR);
}

#[test]
fn second_key_is_a_line_of_the_summary() {
    let net = Network::claim();
    let [first, second] = [(); 2].map(|()| run(&serf(), ["keygen"]).expect_success().trim().to_string());
    let agent = net.agent("n1", 1).flag(format!("-encrypt={first}")).start();
    assert!(!wait_for_status(&agent, ALL_CLEAR).1.contains("Keys"));
    agent.ctl(&["keys", &format!("-install={second}")]).expect_success();
    assert_eq!(wait_for_status(&agent, "Keys:      2 are installed").0, Some(0));
}

#[test]
fn tcp_that_stops_working_is_a_concern_until_a_sync_succeeds() {
    let (Some(hosts), Some(_)) = (Hosts::claim(2), tool("nft")) else { return };
    let [first, second]: [Machine; 2] = boot(&hosts);
    let _agents = [first.agent(&hosts, 1, &["-profile=local"]), second.agent(&hosts, 2, &["-profile=local"])];
    wait_until(soon(), "the agents have synced", || first.try_run(&format!("serf join {}", hosts.ip(2))));
    second.run(
        "nft 'add table inet f; add chain inet f in { type filter hook input priority 0; }
        add rule inet f in tcp dport 7946 drop'",
    );
    let concern = "serf status | grep 'does not reach n2 directly over TCP'";
    wait_until(within(60), "the firewall is reported", || first.try_run(concern));
    second.run("nft delete table inet f");
    wait_until(within(60), "the concern has ended", || first.try_run(&format!("! {concern}")));
}

#[test]
fn recipe_asks_all_hosts_for_their_status() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second]: [Machine; 2] = boot(&hosts);
    let [config, command] = examples("monitoring", "Ask all hosts for their status").try_into().unwrap();
    let key = format!("-encrypt={}", first.run("serf keygen").trim());
    let flags = [key.as_str(), "-config-dir=/etc/serf"];
    [&first, &second].iter().for_each(|machine| machine.write("etc/serf/status.json", &config));
    let _n1 = first.agent(&hosts, 1, &flags);
    let _n2 = second.agent(&hosts, 2, &flags);
    wait_until(soon(), "both hosts are well", || {
        first.try_run(&format!("{} | grep '2 of 2'", command.trim()))
    });
    first.run(&command);
    second.write("etc/serf/broken.json", "{");
    second.run("kill -HUP $(pidof serf)");
    wait_until(soon(), "the trouble of n2 shows on n1", || match first.try_run(&command) {
        Err(output) if output.contains("n2: failed") && output.contains("last reload") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn watch_prints_one_line_for_each_change_and_outlasts_the_agent() {
    let net = Network::claim();
    let spec = net.agent("n1", 1).tag("web", "passing");
    let mut agent = spec.start();
    let arguments = ["status", "-watch", "-for=0s", "-format=json", &format!("-rpc-addr={}", agent.rpc())];
    let watch = RunningCommand::watch(&serf(), &arguments);
    let wait_for_kinds = |expected: &str| {
        wait_until(soon(), expected, || {
            let kind = |(_, line): &(_, String)| {
                let report: serde_json::Value = serde_json::from_str(line).unwrap();
                assert_eq!(report["name"], "n1");
                assert!(report["time"].as_str().is_some_and(|time| time.ends_with('Z')), "{line}");
                assert!(report["headline"].as_str().is_some_and(|it| it.starts_with("n1: ")), "{line}");
                report["attention"][0]["kind"].as_str().unwrap_or("-").to_string()
            };
            let kinds = watch.timed_lines().iter().map(kind).collect::<Vec<_>>().join(" ");
            if kinds == expected { Ok(()) } else { Err(kinds) }
        })
    };
    wait_for_kinds("-");
    agent.ctl(&["tags", "-set=web=critical"]).expect_success();
    wait_for_kinds("- critical-check");
    agent.kill();
    wait_for_kinds("- critical-check no-agent");
    let _agent = spec.start();
    wait_for_kinds("- critical-check no-agent -");
}

#[test]
fn watch_runs_its_command_only_for_changes_and_repeats_it_after_a_failure() {
    let net = Network::claim();
    let scratch = Scratch::new("status-watch");
    let agent = net.agent("n1", 1).tag("web", "passing").start();
    let run = format!("-run=mkdir {}/tried 2> /dev/null && exit 1; tail -n 1", scratch.path().display());
    let watch = RunningCommand::watch(
        &serf(),
        &["status", "-watch", "-for=0s", &run, &format!("-rpc-addr={}", agent.rpc())],
    );
    let has_printed = |expected: &str| if watch.text() == expected { Ok(()) } else { Err(watch.text()) };
    let is_untried = || if scratch.path().join("tried").exists() { Err("it has run".into()) } else { Ok(()) };
    check_throughout(Duration::from_secs(2), "a healthy cluster sends nothing", is_untried);
    agent.ctl(&["tags", "-set=web=critical"]).expect_success();
    let alarm = "  web is critical on n1. For the reason, run there: sudo serf status\n";
    wait_until(soon(), "the second attempt has the report", || has_printed(alarm));
    agent.ctl(&["tags", "-set=web=passing"]).expect_success();
    wait_until(soon(), "the all-clear follows", || has_printed(&format!("{alarm}{ALL_CLEAR}.\n")));
}

#[test]
fn first_line_of_an_alert_names_what_has_changed_since_the_last_delivery() {
    let net = Network::claim();
    let scratch = Scratch::new("status-headline");
    let agent = net.agent("n1", 1).tag("a", "critical").start();
    let run =
        format!("-run=cd {}; test -e down && cat > lost && exit 1; head -n 1", scratch.path().display());
    let watch = RunningCommand::watch(
        &serf(),
        &["status", "-watch", "-for=0s", &run, &format!("-rpc-addr={}", agent.rpc())],
    );
    let wait_for_alert = |line: &str| wait_until(soon(), line, || watch.shows(&format!("n1: {line}\n")));
    wait_for_alert("a is critical on n1");
    agent.ctl(&["tags", "-set=b=warning"]).expect_success();
    wait_for_alert("b has a warning on n1 (and 1 older)");

    let down = scratch.file("down", "");
    for check in ["c", "d"] {
        agent.ctl(&["tags", &format!("-set={check}=critical")]).expect_success();
        wait_until(soon(), "the alert is lost", || {
            let lost = fs::read_to_string(scratch.path().join("lost")).unwrap_or_default();
            if lost.contains(&format!("{check} is critical")) { Ok(()) } else { Err(lost) }
        });
    }
    fs::remove_file(down).unwrap();
    wait_for_alert("c is critical on n1 (and 1 more, and 2 older)");
    agent.ctl(&["tags", "-set=c=passing"]).expect_success();
    wait_for_alert("No longer c=critical: n1. Still: a is critical on n1 (and 2 more)");
}

#[test]
fn status_shows_the_output_of_an_own_check_but_not_in_an_alert_or_a_handler() {
    let net = Network::claim();
    let scratch = Scratch::new("status-reason");
    let status = format!("{} status -rpc-addr={}", serf().display(), net.rpc(1));
    let config = format!(
        r#"{{"checks": {{"db": {{"script": "echo hunter2; exit 2"}}, "web": {{"tcp": "{}:81"}}}},
            "event_handlers": ["query:status={status}", "query:wrapped=env -i {status}; exit"]}}"#,
        net.ip(1)
    );
    let agent = net.agent("n1", 1).settings(&scratch, &config).start();
    wait_for_status(&agent, "hunter2");
    wait_for_status(&agent, "web is critical on n1. Reason: connection refused");
    let watch = RunningCommand::watch(
        &serf(),
        &["status", "-watch", "-for=0s", "-run=cat", &format!("-rpc-addr={}", agent.rpc())],
    );
    let alert = wait_until(soon(), "the alert has the reason of the TCP check", || {
        if watch.text().contains("connection refused") { Ok(watch.text()) } else { Err(watch.text()) }
    });
    assert!(
        alert.starts_with("n1: db is critical on n1 (and 1 more)\nn1 is the only")
            && !alert.contains("hunter2"),
        "{alert}"
    );
    let expect_no_output = |handler| {
        let response = agent.ctl(&["run", handler]).to_string();
        assert!(response.contains("db is critical") && !response.contains("hunter2"), "{response}");
    };
    expect_no_output("status");
    expect_no_output("wrapped");

    // The first result of the new method takes until its timeout.
    let silent = std::net::TcpListener::bind(net.gossip(2)).unwrap();
    let http = format!(r#""http": "http://{}/""#, silent.local_addr().unwrap());
    scratch.file("serf.json", &config.replace(r#""script": "echo hunter2; exit 2""#, &http));
    agent.ctl(&["reload"]).expect_success();
    expect_no_output("status");
}

#[test]
fn status_gives_the_reason_of_the_last_failed_join() {
    let net = Network::claim();
    let seed = net.agent("n1", 1).flag("-label=prod").start();
    // If all hosts have the same list of seeds, a seed joins itself, which counts as a success.
    for (host, seeds, reason) in [
        (2, vec![seed.gossip()], "label"),
        (3, vec![net.gossip(9)], "refused"),
        (4, vec![seed.gossip(), net.gossip(4)], "label"),
    ] {
        let spec = net.agent(&format!("n{host}"), host);
        let agent = seeds.iter().fold(spec, |spec, seed| spec.flag(format!("-retry-join={seed}"))).start();
        let seed = seeds[0];
        let (_, status) =
            wait_for_status(&agent, &format!("has not found its cluster. Failed to join {seed}: "));
        assert!(status.contains(reason), "{status}");
    }
}

#[test]
fn seed_with_the_same_name_is_the_reason_of_the_failed_join() {
    let net = Network::claim();
    let seed = net.agent("router", 1).start();
    let agent = net.agent("router", 2).flag(format!("-retry-join={}", seed.gossip())).start();
    wait_for_status(&agent, "has not found its cluster. Another agent also has the name 'router'");
}

#[test]
fn loopback_address_in_bind_is_named_instead_of_a_firewall() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second]: [Machine; 2] = boot(&hosts);
    let _seed = first.agent(&hosts, 1, &[]);
    let flags = format!("-bind=127.0.0.1 -advertise={} -retry-join={}", hosts.ip(2), hosts.ip(1));
    second.run(&format!(
        "serf agent -check-config {flags} | grep \"'bind' is 127.0.0.1:7946, which other hosts\""
    ));
    second.run(&format!("serf agent {flags} > /run/log 2>&1 &"));
    let advice = "! serf status > /run/status; grep 'Set \"bind\" .* cannot reach 127.0.0.1' /run/status";
    wait_until(within(60), "the advice names the setting", || second.try_run(advice));
    second.run("! grep -i -e firewall -e 'open the' /run/status");
}

#[test]
fn arguments_of_a_join_and_tokens_are_not_shown_to_readers() {
    const TOKEN: &str = "serf1:c2VjcmV0IGtleSBvZiB0aGUgY2x1c3Rlcg==";
    let net = Network::claim();
    let seeds = [TOKEN.to_string(), net.gossip(9).to_string()].map(|seed| format!("-retry-join={seed}"));
    let agent = seeds.into_iter().fold(net.agent("n1", 1), |spec, flag| spec.flag(flag)).start();
    wait_for_status(&agent, "(a token for serf init -join)");
    assert!(agent.ctl(&["join", TOKEN]).expect_failure().contains("sudo serf init -join"));
    assert!(client(&agent).join(&[TOKEN], false).is_err());
    assert!(agent.ctl(&["join", "10.0.0.1:password"]).expect_failure().contains("password"));
    let shown = [agent.ctl(&["info"]).all_output(), agent.ctl(&["status"]).all_output()].concat();
    assert!(shown.contains("refused") && !shown.contains("password"), "{shown}");
    assert!(!(shown + &agent.log()).contains(&TOKEN[6..]), "{}", agent.log());
}

#[test]
fn watch_reports_a_check_that_fails_for_the_third_time() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).tag("web", "passing").start();
    let rpc = format!("-rpc-addr={}", agent.rpc());
    let watch = RunningCommand::watch(&serf(), &["status", "-watch", "-for=1h", &rpc]);
    wait_until(soon(), "the watch has started", || watch.shows(ALL_CLEAR));
    // The watch polls once per second, so each value has to last longer.
    let hold = |value: &str| {
        agent.ctl(&["tags", &format!("-set=web={value}")]).expect_success();
        poll_until(Duration::from_millis(1200), || watch.shows("web is critical on n1").is_ok())
    };
    let failures = (1..20).find(|_| hold("critical") || hold("passing"));
    assert!(failures >= Some(3), "reported at failure {failures:?}");
    let text = watch.text();
    let times: Vec<&str> = text.lines().filter(|line| line.starts_with("Time: ")).collect();
    assert!(times.len() == 2 && times[0] < times[1], "each report has its own time:\n{text}");
}

#[test]
fn search_of_the_manual_finds_the_recipe_for_alerts() {
    for word in ["alert", "alerts", "notify"] {
        assert!(run(&serf(), ["help", word]).expect_success().contains("serf status -watch \\"), "{word}");
    }
}
