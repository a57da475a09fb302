//! Client commands, as used by people and scripts.

use crate::harness::{
    Agent, Network, RunningCommand, Scratch, check_exact_members, run, serf, serf_ctl, soon, wait_or_kill,
    wait_until, within,
};
use serde_json::Value;
use std::assert_matches;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Commands that every release has to provide.
const COMMANDS: [&str; 11] = [
    "event",
    "force-leave",
    "info",
    "join",
    "leave",
    "members",
    "monitor",
    "query",
    "reachability",
    "rtt",
    "tags",
];

#[test]
fn every_command_has_help() {
    let programs = [(serf(), "serf"), (serf_ctl(), "serf-ctl")];
    for (program, name) in programs {
        let overview = run(&program, ["-h"]);
        assert_eq!(overview.code(), Some(0), "{overview}");
        let overview = overview.all_output();
        let (_, list) =
            overview.split_once("Available commands are:").expect("the overview lists the commands");
        let listed: Vec<&str> = list.lines().filter_map(|line| line.split_whitespace().next()).collect();
        for command in COMMANDS {
            assert!(listed.contains(&command), "{name} -h lists {command}: {listed:?}");
        }
        assert_eq!(listed.contains(&"agent"), name == "serf", "only serf can be an agent: {listed:?}");
        for command in listed.into_iter().filter(|command| *command != "version") {
            for flag in ["-h", "--help"] {
                let help = run(&program, [command, flag]);
                assert_eq!(help.code(), Some(0), "{help}");
                let said = help.all_output();
                let usage = format!("Usage: {name} {command}");
                assert!(said.starts_with(&usage), "{name} {command} {flag} starts with '{usage}': {said}");
            }
        }
    }
}

#[test]
fn unknown_commands_and_flags_are_rejected_with_the_usage() {
    for program in [serf(), serf_ctl()] {
        for args in [vec!["bogus"], vec![]] {
            let result = run(&program, &args);
            assert_eq!(result.code(), Some(127), "exit code for an unknown command; {result}");
            assert!(result.stderr.contains("Usage: serf"), "{result}");
        }
        let result = run(&program, ["members", "-bogus"]);
        assert!(result.expect_failure().contains("bogus"), "{result}");
    }
    assert!(run(&serf(), ["version"]).expect_success().lines().count() >= 1);
    assert!(run(&serf(), ["--version"]).expect_success().lines().count() >= 1);
}

/// Starts two members with tags. Their names are not in the order in which they start.
fn start_zoe_and_adam(net: &Network) -> [Agent; 2] {
    let zoe = net.agent("zoe", 1).tag("role", "web").start();
    let adam = net.agent("adam", 2).tag("role", "db").join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&zoe, &adam], &[("adam", "alive"), ("zoe", "alive")])
    });
    [zoe, adam]
}

#[test]
fn members_prints_serfs_columns() {
    let net = Network::claim();
    let [zoe, _adam] = start_zoe_and_adam(&net);
    let address1 = net.gossip(1).to_string();
    let address2 = net.gossip(2).to_string();
    for program in [serf(), serf_ctl()] {
        let text = zoe.ctl_with(&program, &["members"]);
        let mut lines: Vec<&str> = text.expect_success().lines().collect();
        lines.sort_unstable();
        // Columns are padded to the widest entry and separated by two spaces.
        assert_eq!(lines[0], format!("adam  {address2}  alive  role=db"));
        assert_eq!(lines[1], format!("zoe   {address1}  alive  role=web"));
        assert_eq!(lines.len(), 2, "{text}");

        let detailed = zoe.ctl_with(&program, &["members", "-detailed", "-name=adam"]);
        let expected =
            "alive  role=db  Protocol Version: 5  Available Protocol Range: [2, 5]  Dialect: native";
        assert_eq!(detailed.expect_success().trim_end(), format!("adam  {address2}  {expected}"));
    }
}

#[test]
fn members_prints_serfs_json() {
    let net = Network::claim();
    let [zoe, _adam] = start_zoe_and_adam(&net);
    for program in [serf(), serf_ctl()] {
        let result = zoe.ctl_with(&program, &["members", "-format=json", "-name=zoe"]);
        let expected = serde_json::json!({
            "members": [{
                "name": "zoe",
                "addr": net.gossip(1).to_string(),
                "port": net.gossip(1).port(),
                "tags": { "role": "web" },
                "status": "alive",
                "protocol": { "max": 5, "min": 2, "version": 5 },
            }]
        });
        let seen: Value = serde_json::from_str(result.expect_success()).expect("the output is JSON");
        assert_eq!(seen, expected);
    }
}

/// HashiCorp's program prints the members in no particular order.
#[test]
fn members_are_sorted_by_name() {
    let net = Network::claim();
    let names = ["m", "zz", "a", "k", "b", "y", "c"];
    let agents = net.cluster(names);
    wait_until(soon(), "seven agents agree", || {
        check_exact_members(&agents.each_ref(), &names.map(|n| (n, "alive")))
    });
    let mut sorted = names;
    sorted.sort_unstable();
    for agent in &agents {
        let text = agent.ctl(&["members"]);
        let seen: Vec<&str> =
            text.expect_success().lines().filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(seen, sorted, "the table of {}", agent.name());
        let seen: Vec<String> = agent.members().unwrap().into_iter().map(|m| m.name).collect();
        assert_eq!(seen, sorted, "the JSON of {}", agent.name());
    }
}

#[test]
fn tags_are_sorted_by_key() {
    let net = Network::claim();
    let tags = ["q", "d", "x", "a"];
    let spec = tags.iter().fold(net.agent("zoe", 1), |spec, tag| spec.tag(tag, "1"));
    let zoe = spec.start();
    let text = zoe.ctl(&["members"]);
    assert!(text.expect_success().trim_end().ends_with("  a=1,d=1,q=1,x=1"), "{text}");
}

#[test]
fn members_filters_by_anchored_expressions() {
    let net = Network::claim();
    let [zoe, _adam] = start_zoe_and_adam(&net);
    let names = |args: &[&str]| {
        let mut all = vec!["members"];
        all.extend(args);
        let result = zoe.ctl(&all);
        let mut names: Vec<String> = result
            .expect_success()
            .lines()
            .filter_map(|l| l.split_whitespace().next())
            .map(str::to_string)
            .collect();
        names.sort_unstable();
        names.join(" ")
    };
    assert_eq!(names(&["-name=z.*"]), "zoe");
    assert_eq!(names(&["-name=z"]), "", "an expression must match the whole name");
    assert_eq!(names(&["-status=alive"]), "adam zoe");
    assert_eq!(names(&["-status=failed|left"]), "");
    // This flag is deprecated, so a warning may precede the output.
    assert!(names(&["-role=web"]).ends_with("zoe"));
    assert_eq!(names(&["-tag", "role=d."]), "adam");
    assert_eq!(names(&["-name=.*", "-tag", "role=w.*"]), "zoe");
    zoe.ctl(&["members", "-name=("]).expect_failure();
    let unknown = zoe.ctl(&["members", "-format=xml"]).expect_failure();
    assert!(unknown.contains("xml"), "{unknown}");
}

#[test]
fn info_prints_sections_and_json() {
    let net = Network::claim();
    let [zoe, _adam] = start_zoe_and_adam(&net);
    let text = zoe.ctl(&["info"]);
    for line in ["agent:", "\tname = zoe", "serf:", "\tmembers = 2", "\tfailed = 0", "\tleft = 0", "tags:"] {
        assert!(text.expect_success().lines().any(|l| l == line), "info has the line '{line}': {text}");
    }
    for (section, key, value) in [
        ("agent", "name", "zoe"),
        ("serf", "members", "2"),
        ("serf", "encrypted", "false"),
        ("serf", "health_score", "0"),
        ("tags", "role", "web"),
    ] {
        assert_eq!(zoe.info(section, key).as_deref(), Ok(value), "{section}: {key}");
    }
}

/// A reader that closes the pipe early, such as `head -1`, must not cause an error.
#[test]
fn closed_pipe_is_not_an_error() {
    let net = Network::claim();
    let [zoe, _adam] = start_zoe_and_adam(&net);
    let rpc = format!("-rpc-addr={}", zoe.rpc());
    for args in [vec!["members", &rpc], vec!["info", &rpc], vec!["members", &rpc, "-format=json"], vec!["-h"]]
    {
        let mut child = Command::new(serf_ctl())
            .args(&args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The test closes the pipe before the command connects to the agent.
        drop(child.stdout.take());
        let ended = child.wait_with_output().unwrap();
        let errors = String::from_utf8_lossy(&ended.stderr);
        assert!(!errors.contains("panicked"), "{args:?}: {errors}");
        // A command that SIGPIPE ended has no exit code, which is acceptable here.
        assert_matches!(ended.status.code(), Some(0) | None, "{args:?} ended with {}", ended.status);
    }

    let piped = Command::new("sh")
        .args(["-c", "\"$0\" members \"$1\" | head -n 1", serf_ctl().to_str().unwrap(), &rpc])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&piped.stdout).lines().count(), 1);
    assert_eq!(String::from_utf8_lossy(&piped.stderr), "");
}

#[test]
fn closed_pipe_changes_neither_work_nor_status_and_ends_endless_commands() {
    let net = Network::claim();
    let scratch = Scratch::new("closed-pipe");
    let [old, new] = ["enjTwAFRe4IE71bOFhirzQ==", "cg8StVXbQJ0gPvMd9o7yrg=="];
    let ring = scratch.file("ring", &format!("[\"{old}\"]"));
    let agent = net.agent("n1", 1).flag(format!("-keyring-file={ring}")).start();
    let marker = scratch.path().join("ran");
    for (line, code) in [
        (format!("keys -install={new}"), 0),
        (format!("members -format=names -output=/dev/fd/1 -run=>{}", marker.display()), 0),
        ("query -node=n22 -timeout=100ms load".into(), 1),
        ("status -expect=2".into(), 1),
        ("monitor".into(), 0),
        ("members -watch".into(), 0),
        ("members -watch -format=names -output=/dev/stdout".into(), 0),
        ("status -watch".into(), 0),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(serf_ctl());
        command.args(line.split(' ')).env("SERF_RPC_ADDR", agent.rpc().to_string());
        let mut child = command.stdout(writer).stderr(Stdio::null()).spawn().unwrap();
        assert_eq!(wait_or_kill(&mut child, Duration::from_secs(60)).code(), Some(code), "{line}");
    }
    assert!(std::fs::read_to_string(ring).unwrap().contains(new));
    assert!(marker.exists());
}

/// `monitor` prints earlier and new log lines of the requested level until the command is stopped.
#[test]
fn monitor_streams_the_log() {
    let net = Network::claim();
    let zoe = net.agent("zoe", 1).start();
    let rpc = format!("-rpc-addr={}", zoe.rpc());
    let watcher = RunningCommand::watch(&serf(), &["monitor", &rpc]);
    wait_until(soon(), "old lines are shown", || watcher.shows("[INFO] serf: EventMemberJoin: zoe "));
    let _adam = net.agent("adam", 2).join(net.gossip(1)).start();
    wait_until(soon(), "new lines are shown", || watcher.shows("[INFO] serf: EventMemberJoin: adam "));
    let refused = run(&serf_ctl(), ["monitor", &rpc, "-log-level=loud"]).all_output();
    assert!(refused.to_lowercase().contains("level"), "an unknown level is refused: {refused}");
}

/// The RPC address can be set in the environment, and a flag overrides it.
#[test]
fn rpc_address_can_be_set_in_the_environment() {
    let net = Network::claim();
    let zoe = net.agent("zoe", 1).start();
    let members = |variable: String, flags: &[String]| {
        let mut command = Command::new(serf_ctl());
        let output = command.arg("members").args(flags).env("SERF_RPC_ADDR", variable).output().unwrap();
        (output.status.code(), String::from_utf8_lossy_owned(output.stdout))
    };
    let (code, listed) = members(zoe.rpc().to_string(), &[]);
    assert_eq!(code, Some(0));
    assert!(listed.starts_with("zoe"), "{listed}");
    let (code, listed) = members(net.rpc(9).to_string(), &[format!("-rpc-addr={}", zoe.rpc())]);
    assert_eq!(code, Some(0));
    assert!(listed.starts_with("zoe"), "{listed}");
    assert_eq!(members(net.rpc(9).to_string(), &[]).0, Some(1));
}

/// The agent confirms `leave` before it exits.
#[test]
fn leave_is_confirmed() {
    let net = Network::claim();
    let mut zoe = net.agent("zoe", 1).start();
    assert_eq!(zoe.ctl(&["leave"]).expect_success().trim(), "Graceful leave complete");
    assert_eq!(zoe.wait_exit(within(10)).code(), Some(0));
}

#[test]
fn commands_log_their_requests_and_report_a_wrong_port() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).start();
    let ask = |addr: String| {
        let mut command = Command::new(serf());
        command.env("SERF_LOG", "debug").args(["members", "-rpc-addr", &addr]);
        String::from_utf8(command.output().expect("the command starts").stderr).expect("text")
    };
    let said = ask(agent.rpc().to_string());
    assert!(said.contains("Request 2: members-filtered"), "{said}");
    let said = ask(agent.gossip().to_string());
    let expected = format!("the program at {} is not the RPC port of an agent", agent.gossip());
    assert!(said.contains(&expected), "{said}");
}

/// `released_agents` has the same with other programs.
#[test]
fn version_names_the_members_whose_release_is_unknown() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let [_n2, n3, mut n4] =
        [2, 3, 4].map(|host| net.agent(&format!("n{host}"), host).join(net.gossip(1)).start());
    let wait_for_list = |code: i32, unknown: &[&str]| {
        wait_until(soon(), "the list is complete", || {
            let output = n1.ctl(&["version", "-all"]);
            let is_listed = |end: &&str| output.stdout.ends_with(end);
            if output.code() == Some(code) && unknown.iter().any(is_listed) {
                Ok(())
            } else {
                Err(output.to_string())
            }
        })
    };
    wait_for_list(0, &[&format!("n1, n2, n3, n4: {}\n", env!("CARGO_PKG_VERSION"))]);
    n3.ctl(&["leave"]).expect_success();
    wait_for_list(0, &["n3: unknown (left)\n"]);
    n4.kill();
    wait_for_list(1, &["n4: unknown (no response)\n", "n4: unknown (down)\n"]);
}

#[test]
fn every_command_explains_a_missing_auth_key() {
    let net = Network::claim();
    let scratch = Scratch::new("missing-auth-key");
    let agent = net.agent("n1", 1).settings(&scratch, r#"{"rpc_auth": "secret"}"#).start();
    let join = format!("join {}", net.gossip(2));
    for line in [
        "event deploy",
        "force-leave n2",
        "info",
        "jobs",
        &join,
        "keys -list",
        "leader",
        "leader vip",
        "leave",
        "leave n2",
        "maintenance on",
        "members",
        "members -watch",
        "monitor",
        "query load",
        "reload",
        "reachability",
        "rtt n1",
        "rtt n1 n2",
        "run deploy",
        "run -batch=1 deploy",
        "tags -set a=b",
        "version -all",
    ] {
        let said = agent.ctl(&line.split(' ').collect::<Vec<_>>()).expect_failure();
        assert!(said.contains("Authentication required. Set SERF_RPC_AUTH"), "{line}: {said}");
    }
    let said = agent.ctl(&["info", "-format=json"]).expect_failure();
    assert_eq!(said.trim(), r#"{"error":"Error querying agent: Authentication required"}"#);
}
