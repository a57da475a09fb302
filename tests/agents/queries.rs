//! Queries in clusters of agents: responses, duration, and missing acknowledgements.

use crate::harness::rpc::{Listener, client, counter};
use crate::harness::{Agent, Network, Scratch, Signal, check_exact_members, soon, wait_until};
use serf::rpc::record::QueryCall;
use serf::rpc::{Client, QueryAnswer, Record};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const TEN: [&str; 10] = ["n01", "n02", "n03", "n04", "n05", "n06", "n07", "n08", "n09", "n10"];

/// Default timeout of a query with ten members: 16 gossip intervals of 200 ms for each decimal digit of the number of
/// members.
const DEFAULT_TIMEOUT: Duration = Duration::from_millis(6400);

fn start_ten_agents(net: &Network) -> [Agent; 10] {
    // A paused agent has to remain a member for the duration of a query.
    let agents = net
        .cluster_with(TEN, |spec| spec.flag("-event-handler=query:load=uptime").flag("-detection-time=30s"));
    let all_alive = TEN.map(|name| (name, "alive"));
    wait_until(soon(), "the ten agents agree", || check_exact_members(&agents.each_ref(), &all_alive));
    agents
}

/// Returns the names in lines that begin with `start` and a name in quotes. Fails if a name appears twice.
fn quoted_names<'a>(output: &'a str, start: &str) -> BTreeSet<&'a str> {
    let lines = output.lines().filter_map(|line| line.strip_prefix(start)?.strip_prefix('\''));
    let names: Vec<&str> = lines.filter_map(|line| line.split_once('\'')).map(|(name, _)| name).collect();
    let set: BTreeSet<&str> = names.iter().copied().collect();
    assert_eq!(set.len(), names.len(), "each name appears once: {output}");
    set
}

#[test]
fn query_ends_when_the_last_member_has_responded() {
    let net = Network::claim();
    let mut agents = start_ten_agents(&net);
    let start = Instant::now();
    let result = agents[2].ctl(&["query", "load"]);
    let took = start.elapsed();
    let output = result.expect_success();
    assert!(output.starts_with("Query 'load' dispatched\n"), "{output}");
    let all = BTreeSet::from(TEN);
    assert_eq!(quoted_names(output, "Ack from "), all, "{output}");
    assert_eq!(quoted_names(output, "Response from "), all, "{output}");
    let loads =
        output.lines().filter(|line| line.starts_with("Response from ") && line.contains("load average"));
    assert_eq!(loads.count(), 10, "{output}");
    assert!(output.ends_with("Total Acks: 10\nTotal Responses: 10\n"), "{output}");
    assert_eq!(result.stderr, "");
    eprintln!("ten responded after {:.2} s of {:.2} s", took.as_secs_f64(), DEFAULT_TIMEOUT.as_secs_f64());
    assert!(took < DEFAULT_TIMEOUT, "{took:?}");

    // If a member does not respond, the query ends after the requested timeout.
    agents[6].signal(Signal::Stop);
    let start = Instant::now();
    let result = agents[2].ctl(&["query", "-timeout=3s", "load"]);
    let took = start.elapsed();
    agents[6].signal(Signal::Continue);
    let others: BTreeSet<&str> = TEN.into_iter().filter(|name| *name != "n07").collect();
    assert_eq!(quoted_names(result.expect_success(), "Ack from "), others, "{result}");
    assert_eq!(quoted_names(result.expect_success(), "Response from "), others, "{result}");
    assert_eq!(result.stderr, "no ack from: n07\n");
    assert!(took >= Duration::from_secs(3) && took < DEFAULT_TIMEOUT, "{took:?}");
}

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);

fn query(name: &str) -> QueryCall {
    QueryCall {
        name: name.into(),
        request_ack: true,
        timeout: i64::try_from(QUERY_TIMEOUT.as_nanos()).expect("the timeout fits 64 bits"),
        ..QueryCall::default()
    }
}

/// Sends a query. Returns the members that acknowledged it, and the responses.
fn send_query(client: &mut Client, query: &QueryCall) -> (BTreeSet<String>, BTreeSet<(String, String)>) {
    let mut acks = BTreeSet::new();
    let mut responses = BTreeSet::new();
    for result in client.ask(query, Some(2 * QUERY_TIMEOUT)).expect("the agent accepts the query") {
        let new = match result.expect("the query continues") {
            QueryAnswer::Ack { from } => acks.insert(from.to_string()),
            QueryAnswer::Response { from, payload } => {
                responses.insert((from.to_string(), String::from_utf8_lossy(&payload).into_owned()))
            }
            QueryAnswer::Done => true,
        };
        assert!(new, "no member responds twice");
    }
    (acks, responses)
}

#[test]
fn output_of_successful_handlers_is_the_response() {
    let net = Network::claim();
    let handlers = ["query:q=echo a", "query:q=echo b; exit 3", "query:q=exit 0", "query:other=echo d"];
    let mut host = 0;
    let agents = handlers.map(|handler| {
        host += 1;
        let spec = net.agent(&format!("n{host}"), host).flag("-event-handler").flag(handler);
        if host == 1 { spec.start() } else { spec.join(net.gossip(1)).start() }
    });
    let names = ["n1", "n2", "n3", "n4"];
    wait_until(soon(), "the four agents agree", || {
        check_exact_members(&agents.each_ref(), &names.map(|name| (name, "alive")))
    });

    let start = Instant::now();
    let (acks, responses) = send_query(&mut client(&agents[3]), &query("q"));
    assert!(acks.iter().eq(names.iter()), "all members acknowledge the query: {acks:?}");
    assert_eq!(responses, BTreeSet::from([("n1".to_string(), "a\n".to_string())]));
    assert!(start.elapsed() < QUERY_TIMEOUT, "the query does not wait for members without a response");
    agents[1].wait_logged(1, "exit status");

    let to = |nodes: &[&str]| QueryCall {
        filter_nodes: nodes.iter().map(|n| (*n).into()).collect(),
        ..query("q")
    };
    let (acks, responses) = send_query(&mut client(&agents[3]), &to(&["n1", "n2"]));
    assert!(acks.iter().eq(["n1", "n2"].iter()), "{acks:?}");
    assert_eq!(responses.len(), 1);
}

#[test]
fn clients_can_respond_once_to_a_received_query() {
    let net = Network::claim();
    let [asker, responding_agent] = net.cluster(["asker", "responder"]);
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&asker, &responding_agent], &[("asker", "alive"), ("responder", "alive")])
    });
    let mut responder = client(&responding_agent);
    let stream = responder.stream("query:q").expect("queries can be streamed");
    let error = responder.respond(17, b"x").expect_err("there is no such query");
    assert_eq!(error.to_string(), "No pending queries matching ID");

    let other_listener = Listener::new(&asker, "query:other");
    let mut sender = client(&asker);
    let running = sender
        .query(&QueryCall { payload: Some(b"how?".into()), ..query("q") })
        .expect("the agent accepts the query");
    let received = responder.next_record_of(stream, Some(Duration::from_secs(10)));
    let Ok(Some(Record::Query(received))) = received else { panic!("not a query: {received:?}") };
    assert_eq!((&*received.name.to_lossy(), received.payload.as_slice()), ("q", b"how?".as_slice()));
    let error = responder.respond(received.id, &[b'x'; 1024]).expect_err("the response is too large");
    assert_eq!(error.to_string(), "failed to respond to key query: response exceeds limit of 1024 bytes");
    responder.respond(received.id, b"so").expect("the response is accepted");
    let error = responder.respond(received.id, b"again").expect_err("the query already has a response");
    assert_eq!(error.to_string(), "failed to respond to key query: response already sent");

    let mut responses = Vec::new();
    loop {
        match sender.next_record_of(running, Some(Duration::from_secs(10))) {
            Ok(Some(Record::Answer(QueryAnswer::Response { from, payload }))) => {
                responses.push((from, payload))
            }
            Ok(Some(Record::Answer(QueryAnswer::Ack { .. }))) => {}
            Ok(Some(Record::Answer(QueryAnswer::Done))) => break,
            other => panic!("not a record of the query: {other:?}"),
        }
    }
    assert_eq!(responses, [("responder".into(), b"so".to_vec())]);
    assert_eq!(other_listener.count(), 0, "the filter selects a different query");
}

#[test]
fn invalid_filters_are_rejected() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).tag("role", "web").start();
    let refused = n1.ctl(&["query", "-tag", "role=(", "q"]).expect_failure();
    assert!(refused.contains("role") && refused.contains("Failed to compile regex: '('"), "{refused}");
    let internal = n1.ctl(&["query", "_serf_conflict"]).expect_failure();
    assert!(internal.contains("Queries cannot contain the '_serf_' prefix"), "{internal}");
    let send_query =
        |timeout, tag| n1.ctl(&["query", timeout, "-tag", tag, "q"]).expect_success().to_string();
    assert!(send_query("-timeout=30s", "role=w.b").contains("Ack from 'n1'"));
    assert!(
        send_query("-timeout=30s", "role=w").contains("Ack from 'n1'"),
        "the expression may match a part of the value"
    );
    // If no member matches, the query takes the whole timeout.
    assert!(send_query("-timeout=200ms", "role=^w$").ends_with("Total Acks: 0\nTotal Responses: 0\n"));
}

/// Sends responses of nearly the maximum size, which together exceed the agent's buffer for one client. The client
/// does not read at first.
#[test]
fn large_responses_reach_a_slow_client_completely() {
    const SIZE: usize = 1_000_000;
    const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
    let net = Network::claim();
    let directory = Scratch::new("large-responses");
    let settings = directory.file("serf.json", r#"{"query_response_size_limit": 1048576}"#);
    let agents = net.cluster_with(NAMES, |spec| {
        let handler = format!("-event-handler=query:large=head -c {SIZE} /dev/zero | tr '\\0' x");
        spec.flag(format!("-config-file={settings}")).flag(handler)
    });
    wait_until(soon(), "all agents agree", || {
        check_exact_members(&agents.each_ref(), &NAMES.map(|name| (name, "alive")))
    });
    let call = QueryCall { name: "large".into(), timeout: 60_000_000_000, ..QueryCall::default() };
    let mut client = client(&agents[0]);
    let mut answers = client.ask(&call, Some(Duration::from_secs(90))).unwrap();
    // The client only starts to read when responses have arrived at the agent.
    wait_until(soon(), "some responses have arrived", || match counter(&agents[0], "query_responses") {
        0 => Err("none".to_string()),
        _ => Ok(()),
    });
    let mut from = BTreeSet::new();
    for result in &mut answers {
        match result.unwrap() {
            QueryAnswer::Response { from: name, payload } => {
                assert!(
                    payload.len() == SIZE && payload.iter().all(|byte| *byte == b'x'),
                    "{}",
                    payload.len()
                );
                assert!(from.insert(name.to_string()), "{name} twice");
            }
            QueryAnswer::Ack { .. } | QueryAnswer::Done => {}
        }
    }
    assert!(from.iter().eq(NAMES), "{from:?}");
}

/// A local handler responds only once, so its response has to arrive even while other responses fill the agent's queues.
#[test]
fn large_responses_of_local_handlers_arrive_even_if_they_end_together() {
    const SIZE: usize = 1_000_000;
    let net = Network::claim();
    let directory = Scratch::new("own-responses");
    let response = directory.file("response", &"x".repeat(SIZE));
    // With more than three unread responses, the agent would close a client's connection.
    let names: Vec<String> = (0..3).map(|number| format!("large{number}")).collect();
    let handlers: Vec<String> = names.iter().map(|name| format!("query:{name}=cat {response}")).collect();
    let settings = serde_json::json!({"query_response_size_limit": 1 << 20, "event_handlers": handlers});
    let agent = net.agent("n1", 1).settings(&directory, &settings.to_string()).start();
    let ask_repeatedly = |name: &str| {
        let call = QueryCall { name: name.into(), timeout: 60_000_000_000, ..QueryCall::default() };
        let mut client = client(&agent);
        for _ in 0..10 {
            let answers = client.ask(&call, Some(Duration::from_secs(90))).unwrap();
            let sizes = answers.filter_map(|answer| match answer.unwrap() {
                QueryAnswer::Response { payload, .. } => Some(payload.len()),
                QueryAnswer::Ack { .. } | QueryAnswer::Done => None,
            });
            assert_eq!(sizes.collect::<Vec<_>>(), [SIZE], "{name}");
        }
    };
    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| ask_repeatedly(name));
        }
    });
}

#[test]
fn query_fails_only_if_it_reaches_none_of_the_named_members() {
    let net = Network::claim();
    let [n1, _n2, mut n3] = net.cluster_with(["n1", "n2", "n3"], |spec| spec.flag("-detection-time=30s"));
    let all_alive = ["n1", "n2", "n3"].map(|name| (name, "alive"));
    wait_until(soon(), "n1 lists all agents", || check_exact_members(&[&n1], &all_alive));
    n3.signal(Signal::Stop);
    for (flags, expected) in [
        ("-node=n22", "no live member matches -node"),
        ("-node=n22 -no-ack", "no live member matches -node"),
        ("-node=n22 -format=json", "no live member matches -node"),
        ("-node=n3", "no member of -node has confirmed it"),
        ("-node=n1 -node=n22 -node=n3", ""),
        ("-node=n2 -no-ack", ""),
        ("-tag=role=none", ""),
    ] {
        let words: Vec<&str> =
            ["query", "-timeout=1s"].into_iter().chain(flags.split(' ')).chain(["load"]).collect();
        let output = n1.ctl(&words);
        assert_eq!(output.code(), Some(i32::from(!expected.is_empty())), "{flags}: {output}");
        assert!(output.stderr.contains(expected), "{flags}: {output}");
    }
}
