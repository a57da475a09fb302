//! Compatibility of RPC clients: HashiCorp's commands with Rust agents, our commands with HashiCorp's agents, and
//! Python RPC clients with both.

use crate::harness::peers::{hashicorp_serf, python_with_clients};
use crate::harness::raw_rpc::{RpcBody, rpc_request};
use crate::harness::{
    Agent, CommandOutput, Network, RunningCommand, check_exact_members, check_statuses, run, serf, soon,
    wait_until, within,
};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

/// Runs the most common operator commands with HashiCorp's program against Rust agents.
#[test]
fn hashicorps_commands_drive_our_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let n1 = net.agent("n1", 1).tag("role", "web").start();
    let n2 = net.agent("n2", 2).start();
    let mut n3 = net.agent("n3", 3).join(net.gossip(2)).start();

    let members = n1.ctl_with(&hashicorp, &["members"]);
    let columns: Vec<&str> = members.expect_success().split_whitespace().collect();
    assert_eq!(columns, ["n1", &net.gossip(1).to_string(), "alive", "role=web"]);

    let info = n1.ctl_with(&hashicorp, &["info"]);
    for line in ["agent:", "\tname = n1", "serf:", "\tmembers = 1", "\tfailed = 0", "tags:", "\trole = web"] {
        assert!(info.expect_success().lines().any(|l| l == line), "no line '{line}' in:\n{info}");
    }

    let joined = n1.ctl_with(&hashicorp, &["join", &net.gossip(2).to_string()]);
    assert_eq!(joined.expect_success().trim(), "Successfully joined cluster by contacting 1 nodes.");
    let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "three agents agree", || check_exact_members(&[&n1, &n2, &n3], &all_alive));
    let nobody = n1.ctl_with(&hashicorp, &["join", &net.gossip(9).to_string()]);
    assert!(
        nobody.expect_failure().contains(&net.ip(9).to_string()),
        "the error names the address: {nobody}"
    );

    n3.kill();
    wait_until(soon(), "n3 is seen as failed", || check_statuses(&[&n1, &n2], &[("n3", "failed")]));
    n1.ctl_with(&hashicorp, &["force-leave", "n3"]).expect_success();
    wait_until(soon(), "n3 is listed as left", || check_statuses(&[&n1, &n2], &[("n3", "left")]));
    n1.ctl_with(&hashicorp, &["force-leave", "-prune", "n3"]).expect_success();
    wait_until(soon(), "n3 is no longer listed", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });

    check_json_members(&n1, n1.ctl_with(&hashicorp, &["members", "-format=json"]).expect_success());
    check_monitor(&n1, &hashicorp);

    let mut n2 = n2;
    assert_eq!(n2.ctl_with(&hashicorp, &["leave"]).expect_success().trim(), "Graceful leave complete");
    assert_eq!(n2.wait_exit(soon()).code(), Some(0), "exit code after HashiCorp's leave");
    wait_until(soon(), "n2 left", || check_statuses(&[&n1], &[("n2", "left")]));
}

/// Checks the fields of `members -format=json` that scripts read.
fn check_json_members(agent: &Agent, json: &str) {
    let list: Value = serde_json::from_str(json).expect("members -format=json prints JSON");
    let members = list["members"].as_array().expect("the output contains a list of members");
    let member =
        members.iter().find(|member| member["name"] == agent.name()).expect("the agent lists itself");
    assert_eq!(member["name"], agent.name(), "{json}");
    assert_eq!(member["addr"], agent.gossip().to_string(), "{json}");
    assert_eq!(member["port"], agent.gossip().port(), "{json}");
    assert_eq!(member["tags"]["role"], "web", "{json}");
    assert_eq!(member["status"], "alive", "{json}");
    assert_eq!(member["protocol"]["version"], 5, "{json}");
    assert_eq!(member["protocol"]["max"], 5, "{json}");
    assert_eq!(member["protocol"]["min"], 2, "{json}");
}

/// Checks that `monitor` prints earlier log lines as well as new ones.
fn check_monitor(n1: &Agent, program: &Path) {
    let watcher =
        RunningCommand::watch(program, &["monitor", &format!("-rpc-addr={}", n1.rpc()), "-log-level=debug"]);
    wait_until(soon(), "monitor shows old lines", || watcher.shows("EventMemberJoin: n1 "));
    // A failed join produces a new log line.
    let nobody = std::net::SocketAddr::new(n1.gossip().ip(), 1);
    n1.ctl(&["join", &nobody.to_string()]).expect_failure();
    wait_until(soon(), "monitor shows new lines", || watcher.shows(&nobody.to_string()));
}

/// Opens as many RPC connections as an agent accepts.
fn open_all_connections(agent: &Agent) -> Vec<TcpStream> {
    let handshake = rpc_request(0, "handshake", Some(RpcBody::Handshake { version: 1 }));
    let connect = |_| {
        let mut socket = TcpStream::connect(agent.rpc()).expect("the agent accepts connections");
        socket.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout can be set");
        socket.write_all(&handshake).expect("the agent reads the handshake");
        socket.read_exact(&mut [0; 12]).expect("the agent replies");
        socket
    };
    (0..128).map(connect).collect()
}

/// If an agent has reached its connection limit, further clients receive an error that names the limit, and both
/// programs print it.
#[test]
fn client_above_the_connection_limit_gets_a_clear_error() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).start();
    let mut connections = open_all_connections(&agent);
    let why = "Too many clients (limit is 128)";
    for program in [Some(serf()), hashicorp_serf()].into_iter().flatten() {
        let refused = agent.ctl_with(&program, &["members"]).expect_failure();
        assert!(refused.contains(why), "{}: {refused}", program.display());
    }
    // Connections without a handshake do not count towards the limit.
    let silent: Vec<TcpStream> =
        (0..64).map(|_| TcpStream::connect(agent.rpc()).expect("the agent accepts connections")).collect();
    connections.drain(..10);
    wait_until(soon(), "a new client can connect again", || {
        let listed = agent.ctl(&["members"]);
        if listed.code() == Some(0) { Ok(()) } else { Err(listed.to_string()) }
    });
    drop(silent);
    let mut members = rpc_request(7, "members", None);
    members.extend(rpc_request(8, "stats", None));
    let connection = &mut connections[0];
    connection.write_all(&members).expect("the agent still reads requests");
    connection.read_exact(&mut [0; 100]).expect("the agent still replies");
}

/// Runs our commands against HashiCorp's agents.
#[test]
fn our_commands_drive_hashicorps_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let h1 = net.agent("h1", 1).program(&hashicorp).tag("role", "web").start();
    let mut h2 = net.agent("h2", 2).program(&hashicorp).start();

    let members = h1.ctl(&["members"]);
    let columns: Vec<&str> = members.expect_success().split_whitespace().collect();
    assert_eq!(columns, ["h1", &net.gossip(1).to_string(), "alive", "role=web"]);
    assert_eq!(h1.info("serf", "members").as_deref(), Ok("1"));
    assert!(h1.ctl(&["info"]).expect_success().contains("\tname = h1"));

    let joined = h1.ctl(&["join", &net.gossip(2).to_string()]);
    assert_eq!(joined.expect_success().trim(), "Successfully joined cluster by contacting 1 nodes.");
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&h1, &h2], &[("h1", "alive"), ("h2", "alive")])
    });
    check_json_members(&h1, h1.ctl(&["members", "-format=json"]).expect_success());

    assert_eq!(h2.ctl(&["leave"]).expect_success().trim(), "Graceful leave complete");
    h2.wait_exit(soon());
    wait_until(soon(), "h2 left", || check_statuses(&[&h1], &[("h2", "left")]));
    h1.ctl(&["join", &net.gossip(9).to_string()]).expect_failure();
}

/// Checks that our `event`, `query` and `reachability` print the same lines as HashiCorp's commands.
#[test]
fn our_event_and_query_commands_print_the_same_as_hashicorps() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let agent = |name: &str, host| {
        let script = "query:load=echo up $SERF_SELF_NAME";
        let raw = "query:raw=printf 'a\\377\\010\\001\\342<&>'";
        let spec = net.agent(name, host).program(&hashicorp).tag("role", name);
        spec.flag(format!("-event-handler={script}")).flag(format!("-event-handler={raw}"))
    };
    let h1 = agent("h1", 1).start();
    let mut h2 = agent("h2", 2).join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&h1, &h2], &[("h1", "alive"), ("h2", "alive")])
    });

    let watcher = RunningCommand::watch(&serf(), &["monitor", &format!("-rpc-addr={}", h1.rpc())]);
    wait_until(soon(), "the monitor is connected", || watcher.shows("Received event: member-join"));
    for args in [
        &["event", "-coalesce=false", "deploy", "v2"][..],
        &["event", "deploy"],
        &["query", "-timeout=1s", "-node=h2", "load"],
        &["query", "-timeout=1s", "-tag", "role=h1", "load", "now"],
        &["query", "-timeout=1s", "-no-ack", "-node=h1", "load"],
        &["query", "-timeout=1s", "-format=json", "load"],
        &["query", "-timeout=1s", "-format=json", "-node=h2", "raw"],
        &["query", "-timeout=1s", "-format=json", "-tag", "role=nobody", "load"],
        &["reachability"],
    ] {
        // The responses of two members can arrive in any order.
        let lines = |text: &str| {
            let mut lines: Vec<String> = text.lines().map(|l| l.trim_end_matches(',').to_string()).collect();
            lines.sort();
            lines
        };
        // HashiCorp's agent occasionally returns a response without a sender when a query ends.
        wait_until(soon(), &format!("both programs print the same for {args:?}"), || {
            let ours = h1.ctl(args);
            let expected = h1.ctl_with(&hashicorp, args);
            // The exit code of `reachability` shows whether all members responded, so it is compared as well.
            let seen = |result: &CommandOutput| (result.code(), lines(&result.stdout));
            let same = ours.stderr.is_empty() && ours.code() == Some(0) && seen(&ours) == seen(&expected);
            if same { Ok(()) } else { Err(format!("{ours}\n{expected}")) }
        });
    }
    for line in ["\tName: \"deploy\"", "\tPayload: []byte{0x76, 0x32}", "\tName: \"load\"", "\tID: "] {
        wait_until(soon(), "the monitor prints events and queries", || watcher.shows(line));
    }

    // A member that has just stopped is still listed as alive. The missing acknowledgement is reported on standard
    // error, and the rest of the output does not change.
    h2.kill();
    let silent = h1.ctl(&["query", "-timeout=2s", "load"]);
    assert!(silent.expect_success().ends_with("Total Acks: 1\nTotal Responses: 1\n"), "{silent}");
    assert_eq!(silent.stderr, "no ack from: h2\n");
    assert_eq!(h1.ctl(&["query", "-timeout=500ms", "-format=json", "load"]).stderr, "");
}

/// Tests `event`, `query` and `reachability` with the commands of one program and the agents of the other.
#[test]
fn commands_of_one_program_work_with_agents_of_the_other() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let ours = serf();
    for (agents, commands) in [(&ours, &hashicorp), (&hashicorp, &ours)] {
        let net = Network::claim();
        let names = ["n1", "n2", "n3"];
        let cluster = net.cluster_with(names, |spec| {
            let spec = spec.program(agents).flag("-event-handler=query:load=echo 0.5");
            spec.flag("-event-handler=user:deploy=cat").flag("-log-level=debug")
        });
        wait_until(soon(), "the three agents agree", || {
            check_exact_members(&cluster.each_ref(), &names.map(|name| (name, "alive")))
        });
        let ask = |arguments: &[&str]| cluster[0].ctl_with(commands, arguments);

        let sent = ask(&["event", "-coalesce=false", "deploy", "the payload"]);
        assert_eq!(sent.expect_success().trim(), "Event 'deploy' dispatched! Coalescing enabled: false");
        wait_until(soon(), "each handler printed the payload", || {
            match cluster.iter().find(|agent| agent.log_count("the payload") == 0) {
                None => Ok(()),
                Some(agent) => Err(format!("the handler of {} did not", agent.name())),
            }
        });

        let mut expected = vec!["Query 'load' dispatched".to_string()];
        expected.extend(names.map(|name| format!("Ack from '{name}'")));
        expected.extend(names.map(|name| format!("Response from '{name}': 0.5")));
        expected.extend(["Total Acks: 3".to_string(), "Total Responses: 3".to_string()]);
        expected.sort_unstable();
        // HashiCorp's gossip occasionally misses a member, and its queries always take the whole timeout, so the
        // timeout is short and the query may be repeated. Rust agents end a query as soon as all members have
        // responded, and have to succeed at the first attempt.
        let hashicorp = agents == &hashicorp;
        let timeout = if hashicorp { "-timeout=2s" } else { "-timeout=30s" };
        let retry_limit = if hashicorp { soon() } else { within(0) };
        wait_until(retry_limit, "all three respond", || {
            let result = ask(&["query", timeout, "load", "now"]);
            let mut lines: Vec<&str> = result.expect_success().lines().collect();
            lines.sort_unstable();
            if lines == expected { Ok(()) } else { Err(result.to_string()) }
        });
        wait_until(retry_limit, "the selected member responds", || {
            let json = ask(&["query", timeout, "-format=json", "-node=n2", "load"]);
            let json: Value =
                serde_json::from_str(json.expect_success()).expect("query -format=json prints JSON");
            let has_responded =
                json["Acks"] == serde_json::json!(["n2"]) && json["Responses"]["n2"] == "0.5\n";
            if has_responded { Ok(()) } else { Err(json.to_string()) }
        });
        wait_until(retry_limit, "all members are reachable", || {
            let reached = ask(&["reachability"]);
            let all_reached =
                reached.code() == Some(0) && reached.stdout.contains("Successfully contacted all live nodes");
            if all_reached { Ok(()) } else { Err(reached.to_string()) }
        });
    }
}

/// Checks that Python clients receive the same data from Rust agents as from HashiCorp's agents.
#[test]
fn python_clients_send_and_stream_events_and_queries() {
    let Some(python) = python_with_clients() else { return };
    let expected = [
        ("serfclient_events.py", "deploy "),
        (
            "serfio_events.py",
            "streamed: user deploy b'abc\\xff'\nstreamed: query load b'now?'\nresponded: n1 b'so\\xff'\n",
        ),
    ];
    for (script, beginning) in expected {
        let output = |program: &Path| {
            let net = Network::claim();
            let agent = net.agent("n1", 1).program(program).start();
            let path = format!("{}/tests/peers/{script}", env!("CARGO_MANIFEST_DIR"));
            // The script gives up after ten seconds if a message is lost, and is then started again.
            wait_until(soon(), "the script succeeds", || {
                let output =
                    run(&python, [path.clone(), net.ip(1).to_string(), agent.rpc().port().to_string()]);
                if output.code() == Some(0) { Ok(output.stdout) } else { Err(output.to_string()) }
            })
        };
        let ours = output(&serf());
        assert!(ours.starts_with(beginning), "{script}: {ours}");
        if let Some(hashicorp) = hashicorp_serf() {
            // HashiCorp's agent sometimes sends empty responses when a query ends.
            assert_eq!(ours, output(&hashicorp).replace("responded:  None\n", ""), "{script}");
        }
    }
}

#[test]
fn python_serfclient_lists_the_members() {
    check_python_client("serfclient_members.py");
}

#[test]
fn python_serfio_lists_the_members() {
    check_python_client("serfio_members.py");
}

fn check_python_client(script: &str) {
    let Some(python) = python_with_clients() else { return };
    let net = Network::claim();
    let [n1, n2] = net.cluster_with(["n1", "n2"], |spec| spec.tag("role", "web"));
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    let script = format!("{}/tests/peers/{script}", env!("CARGO_MANIFEST_DIR"));
    let listed = run(&python, [script, n1.rpc().ip().to_string(), n1.rpc().port().to_string()]);
    let mut lines: Vec<&str> = listed.expect_success().lines().collect();
    lines.sort_unstable();
    let expected =
        [format!("n1 {} alive", n1.gossip()), format!("n2 {} alive", n2.gossip()), "web: n1 n2".into()];
    // The order of the members is not part of the RPC protocol, so the names are sorted before the comparison.
    let mut last: Vec<&str> = lines[2].split_whitespace().collect();
    last[1..].sort_unstable();
    assert_eq!([lines[0], lines[1], &last.join(" ")], expected.each_ref().map(String::as_str));
}
