//! Tests of HashiCorp's `serf` program against the RPC thread: the commands event, monitor, query and reachability.
//! Skipped with a message if the program is not installed.

use super::*;
use crate::messaging::QueryProgress;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const HASHICORP_SERF: &str = "/usr/bin/serf";

/// Returns whether HashiCorp's program is installed. Our package uses the same path, but has no runtime of Go.
fn installed() -> bool {
    let search = Command::new("grep").args(["-qsF", "runtime.goexit", HASHICORP_SERF]).status();
    let is_installed = search.unwrap().success();
    if !is_installed {
        let required = std::env::var("CI").is_ok_and(|v| v == "true");
        assert!(!required, "required, but HashiCorp's {HASHICORP_SERF} is not installed");
        // `eprintln!` is not suitable, because the test runner hides its output if the test passes.
        let _ = writeln!(io::stderr(), "SKIPPED: HashiCorp's {HASHICORP_SERF} is not installed");
    }
    is_installed
}

impl Server {
    fn hashicorp_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(HASHICORP_SERF);
        command.args(arguments).env("SERF_RPC_ADDR", self.addr.to_string());
        command
    }

    /// Runs a command that starts one query, and sends these acks and responses to it.
    fn query_with_hashicorp_command(
        &self,
        arguments: &[&str],
        answers: &[QueryProgress],
    ) -> (QueryParams, i32, String) {
        let child = self.hashicorp_command(arguments).stdout(Stdio::piped()).spawn().unwrap();
        let (params, call_id) = self.queries.recv_timeout(TIMEOUT).unwrap();
        for answer in answers {
            self.handle.sender.send(RpcMessage::QueryProgress { call_id, progress: answer.clone() });
        }
        self.handle.sender.send(RpcMessage::QueryProgress { call_id, progress: QueryProgress::Done });
        let output = child.wait_with_output().unwrap();
        (params, output.status.code().unwrap_or(-1), String::from_utf8(output.stdout).unwrap())
    }
}

fn ack(from: &str) -> QueryProgress {
    QueryProgress::Ack { from: NodeName::new(from).unwrap() }
}

#[test]
fn hashicorp_event_and_monitor_commands_work() {
    if !installed() {
        return;
    }
    let mut server = serve("");
    let mut client = server.client();
    client.stream("user").unwrap();
    assert_eq!(server.filters.recv_timeout(TIMEOUT).unwrap(), [EventFilter::User(None)]);
    let mut monitor = server.hashicorp_command(&["monitor"]).stdout(Stdio::piped()).spawn().unwrap();
    assert_eq!(server.filters.recv_timeout(TIMEOUT).unwrap()[0], EventFilter::All);
    let output = server.hashicorp_command(&["event", "-coalesce=false", "deploy", "v2"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text, "Event 'deploy' dispatched! Coalescing enabled: false\n");
    let (_, Record::User(event)) = client.next_record(Some(TIMEOUT)).unwrap().unwrap() else { panic!() };
    assert_eq!(
        (&*event.name.to_lossy(), event.payload.as_slice(), event.coalesce),
        ("deploy", &b"v2"[..], false)
    );
    let query = crate::model::QueryEvent {
        sender: crate::model::NodeName::new("a").unwrap(),
        key: QueryKey { ltime: LamportTime(3), id: 9 },
        name: "load".into(),
        payload: Vec::new(),
        deadline: crate::model::Moment::NEVER,
    };
    assert!(server.handle.sender.send(RpcMessage::Event(Arc::new(Event::Query(query)))));
    // Wait for all lines before the connection is closed, because HashiCorp's program may not print the last records
    // after that.
    let wanted = [
        "\tEvent: \"user\"",
        "\tName: \"deploy\"",
        "\tPayload: []byte{0x76, 0x32}",
        "\tName: \"load\"",
        "\tID: 1",
    ];
    let (lines, printed) = std::sync::mpsc::channel::<String>();
    let stdout = BufReader::new(monitor.stdout.take().unwrap());
    std::thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| lines.send(line)));
    let mut shown: Vec<String> = Vec::new();
    while let Some(missing) = wanted.iter().find(|line| !shown.iter().any(|shown| shown == *line)) {
        let Ok(line) = printed.recv_timeout(TIMEOUT) else { panic!("{missing} is not in {shown:?}") };
        shown.push(line);
    }
    server.handle.thread.stop();
    monitor.wait().unwrap();
}

#[test]
fn hashicorp_query_command_prints_acks_and_responses() {
    if !installed() {
        return;
    }
    let server = serve("");
    let up = QueryProgress::Response { from: NodeName::new("a").unwrap(), payload: b"up\n".to_vec() };
    let answers = [ack("a"), up, ack("b")];
    let arguments =
        ["query", "-node=a", "-node=b", "-tag", "role=w.*", "-timeout=3s", "-relay-factor=2", "load", "now"];
    let (params, code, out) = server.query_with_hashicorp_command(&arguments, &answers);
    let expected = QueryParams {
        name: "load".into(),
        payload: b"now".to_vec(),
        nodes: Some(["a", "b"].map(|n| NodeName::new(n).unwrap()).to_vec()),
        tags: [("role".into(), "w.*".into())].into(),
        request_ack: true,
        relay_factor: 2,
        timeout: Some(Duration::from_secs(3)),
    };
    assert_eq!((params, code), (expected, 0));
    // HashiCorp's program prints acks and responses from separate channels, so their order varies.
    let mut lines: Vec<&str> = out.lines().collect();
    lines[1..4].sort_unstable();
    let all = ["Query 'load' dispatched", "Ack from 'a'", "Ack from 'b'", "Response from 'a': up"];
    assert_eq!(lines[..4], all);
    assert_eq!(lines[4..], ["Total Acks: 2", "Total Responses: 1"]);
    let refused = server.hashicorp_command(&["query", "-tag", "role=[", "load"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    let printed = String::from_utf8(refused.stdout).unwrap();
    assert!(printed.starts_with("Error sending query: Invalid filter for tag 'role': "), "{printed}");
}

#[test]
fn hashicorp_reachability_command_reports_missing_and_unexpected_members() {
    if !installed() {
        return;
    }
    let server = serve("");
    // Of the two members, only "a" is alive.
    for (answers, expected, line) in [
        (&[ack("a")][..], 0, "Successfully contacted all live nodes"),
        (&[], 1, "\ta"),
        (&[ack("a"), ack("b")], 1, "\tb"),
    ] {
        let (params, code, out) = server.query_with_hashicorp_command(&["reachability"], answers);
        assert_eq!(
            (&*params.name.to_lossy(), params.request_ack, code),
            ("_serf_ping", true, expected),
            "{out}"
        );
        assert!(out.lines().any(|l| l == line), "{out}");
    }
}
