//! The setting `rpc_users`, and its default. A thread of the test changes its user, so these tests need root.

use crate::harness::notes::skip;
use crate::harness::{
    Agent, Network, Scratch, Signal, command, run, run_command, serf, serf_ctl, soon, wait_until,
};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Duration;

const OTHER: u32 = 64_990;
const NAMED: u32 = 64_991;
const KEY_FLAG: &str = "-encrypt=enjTwAFRe4IE71bOFhirzQ==";

fn is_root() -> bool {
    rustix::process::geteuid().is_root() || skip::<()>("changing the user needs root").is_some()
}

/// Calls `open` on a thread whose sockets belong to this user.
fn as_user<T: Send>(uid: u32, open: impl FnOnce() -> T + Send) -> T {
    let change_and_open = || {
        rustix::thread::set_thread_res_uid(None, rustix::process::Uid::from_raw(uid), None).unwrap();
        open()
    };
    std::thread::scope(|scope| scope.spawn(change_and_open).join().unwrap())
}

fn request(command: &str, body: Option<Value>) -> Vec<u8> {
    let values = [json!({"Command": command, "Seq": 1})].into_iter().chain(body);
    values.flat_map(|value| rmp_serde::to_vec(&value).unwrap()).collect()
}

fn handshake() -> Vec<u8> {
    request("handshake", Some(json!({"Version": 1})))
}

/// Sends a request, and returns the error in the header of the reply.
fn call(stream: &mut (impl std::io::Read + Write), request: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    struct Header {
        #[serde(rename = "Error")]
        error: String,
    }
    let _ = stream.write_all(request);
    rmp_serde::from_read(stream).map_or_else(|why| format!("closed: {why}"), |header: Header| header.error)
}

fn connect(agent: &Agent, uid: u32) -> TcpStream {
    let rpc = agent.rpc();
    let mut stream = as_user(uid, || TcpStream::connect(rpc).unwrap());
    assert_eq!(call(&mut stream, &handshake()), "");
    stream
}

fn event() -> Vec<u8> {
    request("event", Some(json!({"Name": "go"})))
}

#[test]
fn other_users_may_send_only_the_commands_that_read() {
    if !is_root() {
        return;
    }
    let net = Network::claim();
    let scratch = Scratch::new("rpc-users");
    let settings = r#"{"rpc_users": ["64991"], "event_handlers": ["query:go=true hunter2"], "checks": {"web": {"script": "echo hunter2"}}}"#;
    let agent = net.agent("n1", 1).settings(&scratch, settings).start();
    let target = net.agent("n2", 2).flag("-event-handler=query:go=cat").join(agent.gossip()).start();
    // The table in the manual is generated from the list of all commands.
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/manual/rpc.md")).unwrap();
    let rows = manual
        .lines()
        .skip_while(|line| !line.starts_with("| `auth`"))
        .take_while(|line| line.starts_with('|'));
    let mut allowed = Vec::new();
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let body = (!cells[2].is_empty()).then(|| json!({}));
        let error = call(&mut connect(&agent, OTHER), &request(cells[1], body));
        if !error.contains(
            r#"the user '64990' may only read from this agent. Use sudo, or add "rpc_users": ["64990"]"#,
        ) {
            allowed.push(cells[1]);
        }
    }
    assert_eq!(
        allowed,
        [
            "auth",
            "get-coordinate",
            "handshake",
            "history",
            "jobs",
            "leader-history",
            "members-filtered",
            "members",
            "ready",
            "stats",
            "stop",
            "versions"
        ]
    );
    let mut reader = connect(&agent, OTHER);
    assert_eq!(call(&mut reader, &request("auth", Some(json!({"AuthKey": ""})))), "");
    assert_eq!(call(&mut reader, &request("stream", Some(json!({"Type": "member-join"})))), "");
    assert!(call(&mut reader, &event()).starts_with("Permission denied"));

    wait_until(soon(), "the check has output", || {
        agent.info("checks", "web").and_then(|it| if it.contains("hunter2") { Ok(()) } else { Err(it) })
    });
    let rpc = agent.rpc().to_string();
    let stats = as_user(OTHER, || {
        serf::rpc::Client::connect(&serf::rpc::ClientConfig::new(rpc)).unwrap().stats().unwrap()
    });
    assert!(stats.contains_key("checks") && !format!("{stats:?}").contains("hunter2"), "{stats:?}");

    assert_eq!(call(&mut connect(&agent, NAMED), &event()), "");
    agent.wait_logged(1, "Command 'event' from the user '64991'");
    agent.ctl(&["run", "go", "hunter2"]).expect_success();
    target.wait_logged(1, "begins for the user 'root', with a payload of 7 bytes");
    assert_eq!(target.log_count("hunter2"), 0);
    assert_reader_gets_only_results(&agent);

    let _readers: Vec<TcpStream> = (0..200).map(|_| connect(&agent, OTHER)).collect();
    assert_eq!(call(&mut connect(&agent, NAMED), &event()), "");
}

/// Checks that `serf jobs` shows the payload and the output `hunter2` to root, but not to another user.
fn assert_reader_gets_only_results(agent: &Agent) {
    let listing = agent.ctl(&["jobs"]).expect_success().to_string();
    assert!(listing.contains("go \"hunter2\"  started by root on n1"), "{listing}");
    let id = &listing[..8];
    assert!(agent.ctl(&["jobs", id]).expect_success().contains("  n2: ok\n      hunter2\n"));
    let scratch = Scratch::for_all_users("serf-reader");
    let program = scratch.path().join("serf-ctl");
    assert!(run(Path::new("cp"), [&serf_ctl(), &program]).code() == Some(0));
    for arguments in [&[][..], &[id], &["-format=json", id]] {
        let mut reader = command(&program);
        reader.uid(OTHER).args(["jobs", &format!("-rpc-addr={}", agent.rpc())]).args(arguments);
        let printed = run_command(reader, Duration::from_secs(60));
        let text = printed.expect_success();
        assert!(text.contains("n2") && text.contains("ok") && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn client_that_has_closed_its_socket_is_not_root_and_a_reload_ends_old_rights() {
    if !is_root() {
        return;
    }
    let net = Network::claim();
    let scratch = Scratch::new("rpc-users-reload");
    let file = scratch.file("users.json", r#"{"rpc_users": ["64991"]}"#);
    let mut agent = net.agent("n1", 1).flag(format!("-config-file={file}")).start();
    let rpc = agent.rpc();
    agent.signal(Signal::Stop);
    as_user(OTHER, || TcpStream::connect(rpc).unwrap().write_all(&[handshake(), event()].concat()).unwrap());
    let mut half_closed = as_user(NAMED, || TcpStream::connect(rpc).unwrap());
    half_closed.write_all(&[handshake(), event()].concat()).unwrap();
    half_closed.shutdown(std::net::Shutdown::Write).unwrap();
    agent.signal(Signal::Continue);
    assert_eq!([call(&mut half_closed, &[]), call(&mut half_closed, &[])], ["", ""]);
    agent.wait_logged(1, "Command 'event' from the user '64991'");
    assert_eq!(agent.log_count("Command 'event'"), 1);

    let mut named = connect(&agent, NAMED);
    let mut other = connect(&agent, OTHER);
    std::fs::write(&file, r#"{"rpc_users": ["64990"]}"#).unwrap();
    agent.signal(Signal::Hangup);
    agent.wait_logged(1, "rpc_users no longer allows it");
    assert!(call(&mut named, &event()).starts_with("closed"));
    assert_eq!(call(&mut other, &event()), "");

    let mut reader = connect(&agent, NAMED);
    std::fs::write(&file, r#"{"rpc_auth": "secret"}"#).unwrap();
    agent.signal(Signal::Hangup);
    agent.wait_logged(3, "rpc_users no longer allows it");
    assert!(call(&mut reader, &event()).starts_with("closed"));
}

#[test]
fn named_users_need_no_auth_key_also_on_a_unix_socket() {
    if !is_root() {
        return;
    }
    let net = Network::claim();
    let scratch = Scratch::new("rpc-users-socket");
    let path = std::env::temp_dir().join(format!("serf-users-{}", std::process::id()));
    let settings = r#"{"rpc_users": ["64991"], "rpc_auth": "secret", "rpc_socket_mode": "0666"}"#;
    // The clients are outside the agent's PID namespace.
    let spec = net
        .agent("n1", 1)
        .also_run_through(&["unshare", "--pid", "--kill-child"])
        .settings(&scratch, settings);
    let _agent = spec.flag(format!("-rpc-addr=unix:{}", path.display())).spawn();
    let [mut named, mut other] = [NAMED, OTHER].map(|uid| {
        let open =
            || as_user(uid, || std::os::unix::net::UnixStream::connect(&path).map_err(|why| why.to_string()));
        let mut stream = wait_until(soon(), "the agent listens", open);
        assert_eq!(call(&mut stream, &handshake()), "");
        stream
    });
    std::fs::remove_file(&path).unwrap();
    assert_eq!(call(&mut named, &event()), "");
    assert_eq!(call(&mut other, &request("members", None)), "Authentication required");
    assert_eq!(call(&mut other, &request("auth", Some(json!({"AuthKey": "secret"})))), "");
    assert_eq!(call(&mut other, &event()), "");
}

#[test]
fn agent_with_a_key_lets_other_users_only_read_by_default() {
    if !is_root() {
        return;
    }
    let net = Network::claim();
    let scratch = Scratch::new("default-users");
    let bare = net.agent("bare", 1).start();
    assert_eq!(call(&mut connect(&bare, OTHER), &event()), "");

    let agent = net.agent("n2", 2).flag(KEY_FLAG).settings(&scratch, "{}").start();
    let stream = request("stream", Some(json!({"Type": "*"})));
    for (name, request) in [("event", event()), ("list-keys", request("list-keys", None)), ("stream", stream)]
    {
        assert!(call(&mut connect(&agent, OTHER), &request).starts_with("Permission denied"), "{name}");
        agent.wait_logged(1, &format!("'{name}': Permission denied: the user '64990'"));
    }
    assert_eq!(call(&mut connect(&agent, OTHER), &request("members", None)), "");
    assert_eq!(call(&mut connect(&agent, 0), &event()), "");

    for (settings, expected) in [
        (r#"{"rpc_users": ["*"]}"#, ""),
        ("{}", "Permission denied"),
        (r#"{"rpc_users": ["*"], "rpc_auth": "key"}"#, "Authentication required"),
    ] {
        scratch.file("serf.json", settings);
        agent.ctl(&["reload"]).expect_success();
        wait_until(soon(), settings, || {
            let error = call(&mut connect(&agent, OTHER), &event());
            if error.split(':').next() == Some(expected) { Ok(()) } else { Err(error) }
        });
    }
}

/// In a user namespace without a map, all users have the same number.
#[test]
fn agent_that_cannot_name_its_clients_stays_open_and_warns() {
    if !is_root() {
        return;
    }
    let net = Network::claim();
    let agent = net.agent("n1", 1).flag(KEY_FLAG).also_run_through(&["unshare", "--user"]).start();
    agent.wait_logged(1, "every user of this host can command the cluster; set rpc_auth");
    assert_eq!(call(&mut connect(&agent, OTHER), &event()), "");
}

#[test]
fn open_agents_and_unknown_names_cause_warnings() {
    let scratch = Scratch::new("open");
    let users = "every user of this host";
    let hosts = "every host that reaches";
    let handlers = r#""event_handlers": ["true"]"#;
    let key = r#""encrypt_key": "enjTwAFRe4IE71bOFhirzQ==""#;
    for (settings, expected) in [
        (String::new(), vec![]),
        (handlers.into(), vec![users, hosts]),
        (key.into(), vec![]),
        (format!(r#"{key}, "rpc_addr": "0.0.0.0""#), vec![users]),
        (format!(r#"{key}, "rpc_users": ["*"]"#), vec![]),
        (format!(r#"{handlers}, "rpc_auth": "x""#), vec![hosts]),
        (format!(r#"{handlers}, "rpc_addr": "unix:x", "bind": "127.0.0.1""#), vec![]),
        (format!(r#"{handlers}, {key}, "rpc_users": []"#), vec![]),
        (format!(r#"{key}, "rpc_addr": "unix:x", "rpc_socket_mode": "0666""#), vec![users]),
        (format!(r#"{handlers}, {key}, "rpc_users": [], "encrypt_verify_incoming": false"#), vec![hosts]),
        (r#""rpc_users": ["root", "@no-such-group"]"#.into(), vec!["is not in /etc/"]),
    ] {
        let file = scratch.file("c.json", &format!("{{{settings}}}"));
        let output = run(&serf(), ["agent", "-check-config", "-config-file", &file]);
        let found = [users, hosts, "is not in /etc/"]
            .into_iter()
            .filter(|text| output.expect_success().contains(text));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{settings}");
    }
}

#[test]
fn user_of_the_daemon_set_may_command_its_agent_in_a_user_namespace() {
    if !is_root() {
        return;
    }
    let daemon_set = include_str!("../../scripts/deploy/kubernetes.yaml");
    let user = daemon_set.lines().find_map(|line| line.trim().strip_prefix("runAsUser: ")).unwrap();
    let net = Network::claim();
    let scratch = Scratch::new("user-namespace");
    // The agent and this test are the same user, whom the agent sees under the id from the file.
    let spec = net.agent("n1", 1).also_run_through(&["unshare", &format!("--map-user={user}")]);
    let agent = spec.settings(&scratch, r#"{"rpc_users": []}"#).start();
    assert_eq!(call(&mut connect(&agent, 0), &event()), "");
    assert!(call(&mut connect(&agent, OTHER), &event()).starts_with("Permission denied"));
}

#[test]
fn client_whose_reload_ends_its_rights_gets_the_reply_and_nothing_more() {
    if !is_root() {
        return;
    }
    let net = Network::claim();
    let scratch = Scratch::new("rpc-users-own-reload");
    let agent = net.agent("n1", 1).settings(&scratch, r#"{"rpc_users": ["64991"]}"#).start();
    let mut stream = connect(&agent, NAMED);
    scratch.file("serf.json", r#"{"rpc_users": []}"#);
    assert_eq!(call(&mut stream, &[request("reload", None), event()].concat()), "");
    let reply: Value = rmp_serde::from_read(&mut stream).unwrap();
    assert_eq!(reply["Changed"], json!(["rpc_users"]));
    assert!(call(&mut stream, &[]).starts_with("closed"));
    assert!(call(&mut connect(&agent, NAMED), &request("reload", None)).starts_with("Permission denied"));
}
