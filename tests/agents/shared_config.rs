//! Starts HashiCorp's agent and this one with the same configuration directory, and compares their behaviour.

use crate::harness::machine::MachineLease;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_statuses, free_ipv6_addresses, serf, soon, wait_until,
    within,
};
use serde_json::{Map, Value, json};
use serf::config::options::settings;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;

const KEY: &str = "HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=";
const AUTH_KEY_FLAG: &str = "-rpc-auth=token";
/// Settings that HashiCorp's agent in Debian supports.
const HASHICORP_SETTINGS: &str = "advertise bind broadcast_timeout disable_coordinates disable_name_resolution discover \
                       enable_compression enable_syslog encrypt_key event_handlers interface keyring_file \
                       leave_on_terminate log_level node_name profile protocol query_response_size_limit \
                       query_size_limit reconnect_interval reconnect_timeout rejoin_after_leave replay_on_join \
                       retry_interval retry_join retry_max_attempts role rpc_addr rpc_auth \
                       skip_leave_on_interrupt snapshot_path start_join statsd_addr statsite_addr \
                       syslog_facility tags tags_file tombstone_timeout user_event_size_limit";

fn file(scratch: &Scratch, name: &str, settings: Map<String, Value>) {
    scratch.file(name, &Value::Object(settings).to_string());
}

fn spec(program: &Path, spec: AgentSpec, scratch: &Scratch) -> AgentSpec {
    spec.program(program).named_in_files().flag(format!("-config-dir={}", scratch.path().display()))
}

fn object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        other => panic!("{other} is not an object"),
    }
}

/// Observations about one program, by subject.
type Observations = BTreeMap<&'static str, String>;

/// Returns the settings of an agent on host 1 that joins a seed on host 2. Its event handlers write to `out`, and its
/// metrics are sent to host 3. The settings are split into two files to test merging.
fn all_settings(net: &Network, out: &Path) -> [Map<String, Value>; 2] {
    let file = |name: &str| out.join(name).display().to_string();
    // Only our agent sets `SERF_PROTECTED`.
    let variables = "env -u SERF_PROTECTED | grep ^SERF_ | sort";
    let first = json!({
        "node_name": "n1",
        "role": "web",
        "tags": {"dc": "east", "rack": "7"},
        "bind": net.gossip(1).to_string(),
        "advertise": net.gossip(1).to_string(),
        "rpc_addr": net.rpc(1).to_string(),
        "rpc_auth": "token",
        "encrypt_key": KEY,
        "log_level": "debug",
        "profile": "local",
        "protocol": 4,
        "event_handlers": [format!("user:deploy={variables} > {}", file("first"))],
        "start_join": [net.gossip(2).to_string()],
        "replay_on_join": true,
        "retry_join": [net.gossip(2).to_string()],
        "retry_interval": "5s",
        "retry_max_attempts": 3,
        "snapshot_path": file("snapshot"),
        "rejoin_after_leave": true,
        "discover": format!("configured-{}", std::process::id()),
        "leave_on_terminate": true,
        "skip_leave_on_interrupt": true,
        "reconnect_interval": "10s",
        "reconnect_timeout": "1h",
        "tombstone_timeout": "2h",
        "disable_coordinates": true,
        "disable_name_resolution": true,
        "enable_syslog": false,
        "syslog_facility": "LOCAL1",
        "statsd_addr": format!("{}:8126", net.ip(3)),
        "statsite_addr": format!("{}:8125", net.ip(3)),
        "broadcast_timeout": "2s",
        "enable_compression": false,
    });
    let second = json!({
        "tags": {"dc": "west"},
        "event_handlers": [
            format!("user:deploy=cat > {}", file("second")),
            "query:small=echo hi",
            "query:large=head -c 400 /dev/zero | tr '\\0' x",
        ],
        "query_size_limit": 300,
        "query_response_size_limit": 200,
        "user_event_size_limit": 100,
    });
    [object(first), object(second)]
}

/// Returns settings that cannot be combined with some of the others.
fn alternatives(bind: SocketAddr, rpc: SocketAddr, out: &Path) -> Map<String, Value> {
    let file = |name: &str| out.join(name).display().to_string();
    object(json!({
        "node_name": "n1",
        "bind": bind.to_string(),
        "interface": "lo",
        "rpc_addr": rpc.to_string(),
        "keyring_file": file("keyring"),
        "tags_file": file("tags"),
    }))
}

#[test]
fn both_programs_behave_alike_with_the_same_settings() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    // The addresses for metrics need listeners.
    let _statsd = UdpSocket::bind((net.ip(3), 8126)).unwrap();
    let _statsite = TcpListener::bind((net.ip(3), 8125)).unwrap();
    let [expected, observed] = [hashicorp, serf()].map(|program| observe_all_settings(&program, &net));
    for (what, expected) in &expected {
        assert_eq!(observed.get(what), Some(expected), "{what}");
    }
    assert_eq!(observed.len(), expected.len());
}

fn observe_all_settings(program: &Path, net: &Network) -> Observations {
    let scratch = Scratch::new("everything");
    let out = Scratch::new("out");
    let [first, second] = all_settings(net, out.path());
    file(&scratch, "10-first.json", first);
    file(&scratch, "20-second.json", second);
    scratch.file("ignored.conf", "not read");

    let seed =
        net.agent("seed", 2).program(program).flag("-profile=local").flag(format!("-encrypt={KEY}")).start();
    let spec = spec(program, net.agent("n1", 1), &scratch);
    let mut n1 = spec.start();
    let members = || members(&n1);
    wait_until(soon(), "n1 has joined the seed", || check_statuses(&[&seed], &[("n1", "alive")]));
    wait_until(soon(), "n1 lists both", || if members().len() == 2 { Ok(()) } else { Err(n1.log()) });

    let mut observed = Observations::new();
    observed.insert("members", format!("{:?}", members()));
    observe_info(&n1, &mut observed);
    observe_events_and_queries(&n1, out.path(), &mut observed);
    observe_authentication(&n1, &mut observed);
    for line in ["Node name: 'n1'", "Profile: local", "Joining cluster...(replay: true)", "[DEBUG]"] {
        wait_until(soon(), "the log shows the configured values", || n1.logged(line));
    }
    assert!(out.path().join("snapshot").exists());

    n1.signal(Signal::Interrupt);
    observed.insert("exit after SIGINT", format!("{:?}", n1.wait_exit(within(20)).code()));
    wait_until(soon(), "n1 is listed as failed, because it did not leave", || {
        check_statuses(&[&seed], &[("n1", "failed")])
    });
    let mut n1 = spec.start();
    wait_until(soon(), "n1 has rejoined", || check_statuses(&[&seed], &[("n1", "alive")]));
    // HashiCorp's agent installs its signal handlers after the last line of its startup. This line follows a second later.
    wait_until(soon(), "n1 has completed its startup", || n1.logged("Received event: member-join"));
    n1.signal(Signal::Terminate);
    observed.insert("exit after SIGTERM", format!("{:?}", n1.wait_exit(within(20)).code()));
    n1.wait_logged(1, "Gracefully shutting down agent");
    // HashiCorp's agent may still join in the background while it leaves, and is then listed as failed.
    if program == serf() {
        wait_until(soon(), "n1 left", || check_statuses(&[&seed], &[("n1", "left")]));
    }
    // The temporary directory differs between the programs, so its path is replaced.
    let directory = out.path().display().to_string();
    observed.values_mut().for_each(|text| *text = text.replace(&directory, "out"));
    observed
}

/// Returns name, address, status and tags of each member. The protocol version is omitted, because the Rust agent
/// always uses version 5.
fn members(agent: &Agent) -> Vec<String> {
    let output = agent.ctl(&["members", AUTH_KEY_FLAG, "-format=json"]);
    let list: Value = serde_json::from_str(output.expect_success()).expect("members prints JSON");
    let shown = |m: &Value| format!("{} {} {} {}", m["name"], m["addr"], m["status"], m["tags"]);
    let mut members: Vec<String> = list["members"].as_array().expect("a list").iter().map(shown).collect();
    members.sort();
    members
}

fn observe_info(agent: &Agent, observed: &mut Observations) {
    let output = agent.ctl(&["info", AUTH_KEY_FLAG, "-format=json"]);
    let info: Value = serde_json::from_str(output.expect_success()).expect("info prints JSON");
    observed.insert("info: name", info["agent"]["name"].to_string());
    observed.insert("info: tags", info["tags"].to_string());
    observed.insert("info: handlers", info["event_handlers"].to_string());
    for key in ["members", "failed", "left"] {
        observed.insert(key, info["serf"][key].to_string());
    }
    assert_eq!(info["serf"]["encrypted"], "true");
}

/// Records the results of events and queries, their size limits, and the input of event handlers.
fn observe_events_and_queries(agent: &Agent, out: &Path, observed: &mut Observations) {
    let long = "x".repeat(400);
    let event = agent.ctl(&["event", AUTH_KEY_FLAG, "deploy", &long]);
    observed.insert("an event that is too long", event.expect_failure());
    let query = agent.ctl(&["query", AUTH_KEY_FLAG, "small", &long]);
    observed.insert("a query that is too long", query.expect_failure());

    agent.ctl(&["event", AUTH_KEY_FLAG, "-coalesce=false", "deploy", "v1"]).expect_success();
    for (what, name) in [("the first handler", "first"), ("the second handler", "second")] {
        let path = out.join(name);
        let text = wait_until(soon(), what, || match fs::read_to_string(&path) {
            // The shell creates the file before the script writes to it.
            Ok(text) if !text.is_empty() => Ok(text),
            other => Err(format!("{other:?}")),
        });
        observed.insert(what, text);
    }
    for (what, name) in [("a short response", "small"), ("a response that is too long", "large")] {
        // HashiCorp's gossip occasionally misses a member, so the query may have to be repeated.
        let output = wait_until(soon(), what, || {
            let output =
                agent.ctl(&["query", AUTH_KEY_FLAG, "-timeout=2s", "-format=json", "-node=n1", name]);
            let output: Value = serde_json::from_str(output.expect_success()).map_err(|e| e.to_string())?;
            if output["Acks"] == json!(["n1"]) { Ok(output) } else { Err(output.to_string()) }
        });
        observed.insert(what, output["Responses"].to_string());
    }
}

fn observe_authentication(agent: &Agent, observed: &mut Observations) {
    observed.insert("no auth key", agent.ctl(&["members"]).expect_failure());
    observed.insert("a wrong auth key", agent.ctl(&["members", "-rpc-auth=guess"]).expect_failure());
}

#[test]
fn both_programs_support_the_alternative_settings() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    // The loopback interface has only this address, so the test uses free ports instead of its own address.
    let on_loopback = |addr: SocketAddr| SocketAddr::from((Ipv4Addr::LOCALHOST, addr.port()));
    let _lease = MachineLease::shared();
    let (bind, rpc) = free_ipv6_addresses();
    let bind = on_loopback(bind);
    let rpc = on_loopback(rpc);
    let [expected, observed] = [hashicorp, serf()].map(|program| observe_alternatives(&program, bind, rpc));
    assert_eq!(expected["name"], observed["name"]);
    assert_eq!(expected["bind"], observed["bind"]);
    for (what, key) in [("tags", "tags_file"), ("encrypted", "keyring_file")] {
        assert_eq!(expected[what], observed[what], "{key}");
    }
    assert_eq!(expected["tags"], "{\"kept\":\"yes\"}");
    assert_eq!(expected["encrypted"], "\"true\"");
}

fn observe_alternatives(program: &Path, bind: SocketAddr, rpc: SocketAddr) -> Observations {
    let scratch = Scratch::new("alternatives");
    let out = Scratch::new("out");
    out.file("keyring", &json!([KEY]).to_string());
    out.file("tags", &json!({"kept": "yes"}).to_string());
    file(&scratch, "all.json", alternatives(bind, rpc, out.path()));
    let agent = spec(program, AgentSpec::new("n1", bind, rpc), &scratch).start();
    let info: Value =
        serde_json::from_str(agent.ctl(&["info", "-format=json"]).expect_success()).expect("JSON");
    let addr = agent.members().expect("a list")[0].addr.clone();
    Observations::from([
        ("name", info["agent"]["name"].to_string()),
        ("tags", info["tags"].to_string()),
        ("encrypted", info["serf"]["encrypted"].to_string()),
        ("bind", addr),
    ])
}

/// Checks that the tests above use all settings that both programs support.
#[test]
fn all_settings_of_hashicorps_agent_are_tested() {
    let net = Network::claim();
    let any_addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let [first, second] = all_settings(&net, Path::new("/"));
    let used = first.into_iter().chain(second).chain(alternatives(any_addr, any_addr, Path::new("/")));
    let used: BTreeSet<String> = used.map(|(key, _)| key).collect();
    assert_eq!(used, HASHICORP_SETTINGS.split_whitespace().map(str::to_string).collect());
    let supported: Vec<&str> = settings().filter_map(|option| option.key).collect();
    assert!(used.iter().all(|key| supported.contains(&key.as_str())), "{used:?} of {supported:?}");
}
