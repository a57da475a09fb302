//! Query responses, tag expressions and size limits, compared with HashiCorp's agents.

use crate::harness::peers::hashicorp_serf;
use crate::harness::raw_rpc::{RpcBody, rpc_request};
use crate::harness::rpc::client;
use crate::harness::{
    Agent, AgentSpec, Deadline, Network, check_exact_members, serf, soon, wait_until, within,
};
use serf::rpc::Client;
use serf::rpc::record::QueryCall;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Returns the programs to compare: `serf`, and HashiCorp's program if it is installed.
fn programs() -> Vec<PathBuf> {
    std::iter::once(serf()).chain(hashicorp_serf()).collect()
}

/// Returns the query timeout for a program. The Rust agent ends a query as soon as all members have responded, so its
/// timeout can be long. HashiCorp's agent always waits for the whole timeout, so its timeout is short and the query
/// may be repeated.
fn timeout(program: &Path) -> &'static str {
    if program == serf() { "-timeout=30s" } else { "-timeout=1s" }
}

fn retry_limit(program: &Path) -> Deadline {
    if program == serf() { within(0) } else { soon() }
}

// ---- Expressions ----

/// Tag value, expression, and whether the expression matches in a query and in `members`.
const EXPRESSIONS: &[(&str, &str, bool, bool)] = &[
    ("web", "web", true, true),
    ("webserver", "web", true, false),
    ("webserver", "web|x", true, true),
    ("a web b", "web|x", true, false),
    ("webserver", "^web$", false, false),
    ("größe", r"\pL+", true, true),
    ("größe7", r"[^\pN]+", true, false),
    ("Größe", r"^\p{Lu}\p{Ll}+$", true, true),
    ("GRÖẞE", "(?i)größe", true, true),
    ("a.b*", r"\Qa.b*\E", true, true),
    ("axb*", r"\Qa.b*\E", false, false),
    ("é1", r"\w\d", false, false),
    ("[", "[a[b]", true, true),
    ("a{,2}", "a{,2}", true, true),
];

#[test]
fn tag_expressions_match_the_same_members_in_both_programs() {
    for program in programs() {
        let net = Network::claim();
        let n1 = net.agent("n1", 1).program(&program).start();
        for &(role, expression, in_query, in_members) in EXPRESSIONS {
            n1.ctl(&["tags", "-set", &format!("role={role}")]).expect_success();
            let filter = format!("role={expression}");
            let listed = n1.ctl(&["members", "-tag", &filter]);
            let what = format!("{}: {expression} for {role}", program.display());
            assert_eq!(listed.expect_success().contains("n1"), in_members, "{what}: {listed}");
            // If no member matches, the query takes the whole timeout.
            let timeout = if in_query { timeout(&program) } else { "-timeout=200ms" };
            wait_until(retry_limit(&program), &what, || {
                let asked = n1.ctl(&["query", timeout, "-tag", &filter, "q"]);
                // The command and the agent have to agree on the matching members.
                let agreed =
                    asked.stderr.is_empty() && asked.expect_success().contains("Ack from 'n1'") == in_query;
                if agreed { Ok(()) } else { Err(asked.to_string()) }
            });
        }
        assert!(n1.ctl(&["members", "-name", "*"]).expect_success().contains("n1"), "`*` alone");
    }
}

#[test]
fn query_with_tag_filter_waits_for_all_matching_members() {
    let net = Network::claim();
    let [n1, n2] = net.cluster_with(["n1", "n2"], |spec| {
        spec.tag("role", "webserver").flag("-event-handler=query:q=sleep 0.3; echo here")
    });
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    let output = n1.ctl(&["query", "-timeout=30s", "-tag", "role=web", "q"]);
    assert!(output.expect_success().ends_with("Total Acks: 2\nTotal Responses: 2\n"), "{output}");
}

/// HashiCorp's agent forwards a query even if its filters are invalid.
#[test]
fn query_with_invalid_expression_is_logged_and_ignored() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let h1 = net.agent("h1", 1).program(&hashicorp).start();
    let o1 = net.agent("o1", 2).join(net.gossip(1)).flag("-event-handler=query=echo here").start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&h1, &o1], &[("h1", "alive"), ("o1", "alive")])
    });
    let logged = "[WARN] serf: failed to compile filter regex ((): ";
    wait_until(soon(), "both agents log the error", || {
        let output = h1.ctl_with(&hashicorp, &["query", "-timeout=300ms", "-tag", "role=(", "q"]);
        assert!(output.expect_success().ends_with("Total Acks: 0\nTotal Responses: 0\n"), "{output}");
        match [&h1, &o1].iter().find(|agent| agent.log_count(logged) == 0) {
            None => Ok(()),
            Some(agent) => Err(format!("{} does not log the error", agent.name())),
        }
    });
    for _ in 0..10 {
        h1.ctl_with(&hashicorp, &["query", "-timeout=10ms", "-tag", "role=(", "q"]).expect_success();
    }
    assert!(o1.log_count(logged) <= 5, "the warnings are rate-limited:\n{}", o1.log());
}

// ---- Handlers ----

fn with_handlers(spec: AgentSpec, handlers: &[&str]) -> AgentSpec {
    handlers.iter().fold(spec, |spec, handler| spec.flag("-event-handler").flag(*handler))
}

#[test]
fn first_configured_handler_with_a_valid_output_responds() {
    let large = "query:large=head -c 2000 /dev/zero";
    for program in programs() {
        let net = Network::claim();
        let handlers = [
            "query:order=sleep 0.5; echo first",
            "query:fails=sleep 0.2; echo first; exit 1",
            "query:silent=sleep 0.2",
            large,
            "query=echo second",
            "query=echo third",
        ];
        let n1 = with_handlers(net.agent("n1", 1).program(&program), &handlers).start();
        for (name, expected) in
            [("order", "first"), ("fails", "second"), ("silent", "second"), ("large", "second")]
        {
            let expected = format!("Response from 'n1': {expected}");
            wait_until(retry_limit(&program), &format!("{}: {name}", program.display()), || {
                let output = n1.ctl(&["query", timeout(&program), name]);
                let mut responses =
                    output.expect_success().lines().filter(|line| line.starts_with("Response from"));
                let right = responses.next() == Some(expected.as_str()) && responses.next().is_none();
                if right { Ok(()) } else { Err(output.to_string()) }
            });
        }
    }
}

#[test]
fn hanging_handler_does_not_block_the_response_of_another() {
    let net = Network::claim();
    let handlers = ["query:q=sleep 300", "query:q=echo here"];
    let n1 = with_handlers(net.agent("n1", 1), &handlers).start();
    // The agent waits for the first handler until shortly before the deadline and then sends the response of the
    // second one. If the machine stalls at that moment, the query has to be repeated.
    wait_until(soon(), "the second handler responds", || {
        let output = n1.ctl(&["query", "-timeout=3s", "q"]);
        let has_responded = output.expect_success().contains("Response from 'n1': here\n");
        if has_responded { Ok(()) } else { Err(output.to_string()) }
    });
}

#[test]
fn query_without_responses_causes_no_warning() {
    let net = Network::claim();
    let names = ["n1", "n2", "n3"];
    let handlers = ["query:late=sleep 1", "query:silent=true"];
    let agents = net.cluster_with(names, |spec| with_handlers(spec, &handlers));
    wait_until(soon(), "the three agents agree", || {
        check_exact_members(&agents.each_ref(), &names.map(|name| (name, "alive")))
    });
    for arguments in [
        &["query", "-no-ack", "-timeout=30s", "nothing"][..],
        &["query", "-timeout=30s", "nothing"],
        &["query", "-no-ack", "-timeout=30s", "silent"],
    ] {
        let start = Instant::now();
        let output = agents[0].ctl(arguments);
        assert!(output.expect_success().ends_with("Total Responses: 0\n"), "{output}");
        assert!(
            start.elapsed() < Duration::from_secs(25),
            "the query ends as soon as all members have responded: {output}"
        );
    }
    // The handlers finish the first query after its timeout, and only then begin the second.
    agents[0].ctl(&["query", "-no-ack", "-timeout=300ms", "late"]).expect_success();
    agents[0].ctl(&["query", "-timeout=30s", "late"]).expect_success();
    for agent in &agents {
        let warnings = agent.log_count("Failed to respond to a query");
        assert_eq!(warnings, 0, "{}:\n{}", agent.name(), agent.log());
    }
}

// ---- Sizes ----

/// Finds the largest size, starting at 400, that is accepted. Also returns the errors for the next larger size and
/// for 1100.
fn find_largest(mut refused: impl FnMut(usize) -> Option<String>) -> (usize, Vec<String>) {
    let mut fits = 400;
    let mut too_large = 1100;
    while too_large - fits > 1 {
        let middle = usize::midpoint(fits, too_large);
        if refused(middle).is_some() { too_large = middle } else { fits = middle }
    }
    (fits, [too_large, 1100].iter().filter_map(|n| refused(*n)).collect())
}

fn error_text<T>(result: Result<T, impl ToString>) -> Option<String> {
    result.err().map(|error| error.to_string())
}

fn query(name: &str, payload: &[u8]) -> QueryCall {
    let timeout = 20_000_000_000;
    QueryCall { name: name.into(), payload: Some(payload.to_vec()), timeout, ..QueryCall::default() }
}

/// Finds the largest response that an agent accepts, and the error for the next larger one. An agent accepts only one
/// response to a query, so the search begins with sizes that are too large.
fn largest_response(client: &mut Client) -> (usize, String) {
    let stream = client.stream("query:r").expect("queries can be streamed");
    client.query(&query("r", b"")).expect("the agent accepts the query");
    client.next_record_of(stream, Some(Duration::from_secs(20))).expect("the agent receives its own query");
    let mut last = String::new();
    for size in (900..1100).rev() {
        match client.respond(1, &vec![b'x'; size]) {
            Ok(()) => return (size, last),
            Err(error) => last = error.to_string(),
        }
    }
    panic!("no response is accepted: {last}");
}

#[test]
fn size_limits_and_errors_are_the_same_in_both_programs() {
    let mut all = Vec::new();
    for program in programs() {
        let net = Network::claim();
        // An encoded query contains the agent's name, so the name has to be the same for both programs.
        let n1 = net.agent("n1", 1).program(&program).start();
        let mut client = client(&n1);
        let event = find_largest(|n| error_text(client.event("big", &vec![b'x'; n], false)));
        let asked = find_largest(|n| error_text(client.query(&query("big", &vec![b'x'; n]))));
        all.push((event, asked, largest_response(&mut client)));
    }
    let encoded = "encoded user event exceeds configured limit of 512 bytes after encoding";
    let plain = "user event exceeds configured limit of 512 bytes before encoding";
    assert_eq!(all[0].0, (479, vec![encoded.to_string(), plain.to_string()]));
    assert_eq!(all[0].1.1, ["query exceeds limit of 1024 bytes"; 2]);
    for (_, _, (_, refused)) in &mut all {
        // HashiCorp's agent adds this prefix to all response errors, not only to those of key queries.
        *refused = refused.trim_start_matches("failed to respond to key query: ").to_string();
    }
    assert_eq!(all[0].2.1, "response exceeds limit of 1024 bytes");
    assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
}

// ---- Empty payloads ----

/// RPC connection that gives access to the received bytes.
struct RawConnection {
    stream: TcpStream,
    sequence: u64,
    received: Vec<u8>,
}

impl RawConnection {
    fn new(agent: &Agent) -> RawConnection {
        let stream = TcpStream::connect(agent.rpc()).expect("the agent listens");
        stream.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout can be set");
        let mut raw = RawConnection { stream, sequence: 0, received: Vec::new() };
        raw.send("handshake", RpcBody::Handshake { version: 1 });
        raw
    }

    fn send(&mut self, command: &str, body: RpcBody) {
        self.sequence += 1;
        self.received.clear();
        let request = rpc_request(self.sequence, command, Some(body));
        self.stream.write_all(&request).expect("the agent reads");
    }

    fn wait_for_bytes(&mut self, what: &str, bytes: &[u8]) {
        let RawConnection { stream, received, .. } = self;
        wait_until(soon(), what, || {
            let mut chunk = [0; 4096];
            if let Ok(length) = stream.read(&mut chunk) {
                received.extend_from_slice(&chunk[..length]);
            }
            let found = received.windows(bytes.len()).any(|window| window == bytes);
            if found { Ok(()) } else { Err(received.escape_ascii().to_string()) }
        });
    }
}

/// Go clients that expect a byte slice panic if the payload is nil.
#[test]
fn empty_payload_is_encoded_as_empty_bytes() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let mut raw = RawConnection::new(&n1);
    raw.send("stream", RpcBody::Stream { kind: "user,query".into() });
    raw.wait_for_bytes("the stream begins", b"\xa3Seq\x02");
    raw.send("event", RpcBody::Event { name: "none".into(), payload: None });
    raw.wait_for_bytes("the event", b"\xa4Name\xa4none\xa7Payload\xc4\x00");
    raw.send("query", RpcBody::Event { name: "q".into(), payload: None });
    raw.wait_for_bytes("the query", b"\xa4Name\xa1q\xa7Payload\xc4\x00");
    raw.send("respond", RpcBody::Respond { id: 1, payload: None });
    raw.wait_for_bytes("the response", b"\xa4From\xa2n1\xa7Payload\xc4\x00\xa4Type\xa8response");
    raw.wait_for_bytes(
        "the final record, which has no payload",
        b"\xa4From\xa0\xa7Payload\xc0\xa4Type\xa4done",
    );
}
