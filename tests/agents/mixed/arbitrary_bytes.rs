//! Names, tags, events and queries with invalid UTF-8, control characters, emoji and maximum lengths. Go strings may
//! contain any bytes, so both implementations have to pass them on unchanged.

use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::{Listener, client};
use crate::harness::{Agent, is_long_run, run, serf_ctl, soon, wait_until, within};
use serf::model::Text;
use serf::rpc::QueryAnswer;
use serf::rpc::record::QueryCall;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

/// Returns a short label for each agent and the agent's name in the cluster.
fn names() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("h1", b"h1-\xe9t\xe9".to_vec()),
        ("o1", b"o1-\xff\xfe".to_vec()),
        ("h2", "h2-\u{1f600} =,".into()),
        ("o2", b"o2 \x01\x1b[2J|\"'\\".to_vec()),
        ("h3", [b"h3-".to_vec(), vec![b'x'; 297]].concat()),
        ("o3", [b"o3-".to_vec(), vec![0xfc; 297]].concat()),
    ]
}

/// Tags of all agents, sorted by key.
const TAGS: [&[u8]; 5] =
    [b"latin=\xe9t\xe9", b"m=", b"n=a=b,c", "o=\u{1f600}".as_bytes(), b"p\xff=\xfe\x1b\xfd"];

/// Event handler that prints the name and payload of each event or query in hexadecimal and, for queries, returns
/// both.
const HANDLER: &str = "both() { printf '%s %s' \"$SERF_USER_EVENT$SERF_QUERY_NAME\" \"$payload\"; }; \
    payload=$(cat); both; echo; echo \"$SERF_EVENT:$(both | od -An -v -tx1 | tr -d ' \\n'):\"";

/// Names and payloads of the events and queries.
const MESSAGES: [(&[u8], &[u8]); 5] = [
    (b"latin-\xe9t\xe9", b"caf\xe9"),
    (b"\xff\xfe", b"\xff\x01\x80"),
    ("emoji \u{1f600}".as_bytes(), "\u{1f600}=,".as_bytes()),
    (b"\x01\x1b[2J\t", b"\x1b]0;x\x07"),
    (b"=,=", b""),
];

fn flag(text: &[u8]) -> OsString {
    OsString::from_vec(text.to_vec())
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Checks that an agent lists all names and tags without changing a byte.
fn check_names_and_tags(agent: &Agent) -> Result<(), String> {
    let listed = agent.ctl(&["members"]);
    let alive = listed.stdout.matches("  alive  ").count();
    for (label, name) in names() {
        if !contains(&listed.bytes, &name) {
            return Err(format!("{} does not list {label}: {listed}", agent.name()));
        }
    }
    let tags = TAGS.join(&b',');
    let tagged = (0..listed.bytes.len()).filter(|at| listed.bytes[*at..].starts_with(&tags)).count();
    if (alive, tagged) == (6, 6) { Ok(()) } else { Err(format!("{alive} alive, {tagged} tagged: {listed}")) }
}

#[test]
fn arbitrary_bytes_pass_unchanged_between_both_implementations() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let mut mixed = MixedCluster::new(&hashicorp, &[]);
    for (label, name) in names() {
        mixed.start_and_join(label, |spec| {
            let handler = format!("-event-handler=user,query={HANDLER}");
            let spec = spec.flag(flag(&[b"-node=", &*name].concat())).flag(handler);
            TAGS.iter().fold(spec, |spec, tag| spec.flag(flag(&[b"-tag=", *tag].concat())))
        });
        if label == "h1" {
            // This event precedes all joins, so the other agents receive it when they join.
            client(mixed.agent("h1"))
                .event(b"early-\xff", b"\xfe", false)
                .expect("the agent accepts the event");
        }
    }
    for agent in mixed.running_agents() {
        wait_until(within(30), "all members list all names and tags", || check_names_and_tags(agent));
    }
    // In two rounds, both implementations send each message.
    for round in 0..if is_long_run() { 6 } else { 2 } {
        send_all(&mixed, round);
    }
    for agent in mixed.running_agents() {
        check_names_and_tags(agent).expect("names and tags have not changed");
    }
    assert_eq!(mixed.check_no_failures(), Ok(()));
    force_leave_by_printed_name(&mut mixed, "o3", "h1");
    force_leave_by_printed_name(&mut mixed, "h3", "o1");
}

/// Force-leaves a failed member the way a script does: the script reads the member's name from the output of one
/// command and passes it to the next.
fn force_leave_by_printed_name(mixed: &mut MixedCluster, label: &str, through: &str) {
    mixed.kill(label);
    let agent = mixed.agent(through);
    let names_of = |status: &str| {
        let listed = agent.ctl(&["members", &format!("-status={status}")]).bytes;
        let lines = listed.split(|byte| *byte == b'\n').filter(|line| line.starts_with(label.as_bytes()));
        lines.filter_map(|line| Some(line.split(|byte| *byte == b' ').next()?.to_vec())).next()
    };
    let failed_name = || names_of("failed").ok_or("the member is not listed as failed".to_string());
    let name = wait_until(soon(), "the crash is detected", failed_name);
    let rpc = format!("-rpc-addr={}", agent.rpc());
    let arguments = ["force-leave".into(), rpc.into(), OsString::from_vec(name.clone())];
    run(&serf_ctl(), arguments).expect_success();
    wait_until(soon(), "the member is listed as left", || match names_of("left") {
        Some(left) if left == name => Ok(()),
        other => Err(format!("{other:x?}")),
    });
}

/// Sends each event and query once, alternating between the implementations.
fn send_all(mixed: &MixedCluster, round: usize) {
    let listeners: Vec<Listener> =
        mixed.running_agents().iter().map(|agent| Listener::new(agent, "user")).collect();
    for (at, (name, payload)) in MESSAGES.into_iter().enumerate() {
        let payload = [payload, format!("-{round}").as_bytes()].concat();
        let from = mixed.agent(if (at + round).is_multiple_of(2) { "h1" } else { "o1" });
        client(from).event(name, &payload, false).expect("the agent accepts the event");
        for listener in &listeners {
            wait_until(soon(), "the event stream contains the unchanged event", || {
                let events = listener.user_events();
                let it =
                    events.iter().filter(|event| event.name == Text::from(name) && event.payload == payload);
                if it.count() == 1 { Ok(()) } else { Err(format!("{name:?}: {events:?}")) }
            });
        }
        check_handlers(mixed, name, &payload);
        check_queries(from, name, &payload);
    }
}

fn check_handlers(mixed: &MixedCluster, name: &[u8], payload: &[u8]) {
    let said = [name, b" ", payload].concat();
    let hex: String = said.iter().map(|byte| format!("{byte:02x}")).collect();
    for agent in mixed.running_agents() {
        wait_until(soon(), "the event handler receives the unchanged event", || {
            let count = agent.log_count(&format!("user:{hex}:"));
            if count == 1 { Ok(()) } else { Err(format!("{} of {}: {hex}", count, agent.name())) }
        });
    }
}

/// Sends queries by tag and by name and checks that exactly the selected members return the unchanged bytes.
/// HashiCorp's gossip occasionally misses a member, so one attempt may not be sufficient.
fn check_queries(from: &Agent, name: &[u8], payload: &[u8]) {
    let all: Vec<Text> = names().into_iter().map(|(_, name)| name.into()).collect();
    let some = [all[0].clone(), all[1].clone(), all[5].clone()];
    let tags = [(Text::from(&b"p\xff"[..]), ".+".into()), ("latin".into(), ".t.".into())];
    let query = QueryCall {
        name: name.into(),
        payload: Some(payload.to_vec()),
        timeout: 2_000_000_000,
        ..Default::default()
    };
    let by_tag = QueryCall { filter_tags: tags.into(), ..query.clone() };
    let by_name = QueryCall { filter_nodes: some.to_vec(), ..query };
    for (query, expected) in [(by_tag, &all[..]), (by_name, &some)] {
        wait_until(within(30), "all selected members respond", || {
            let mut client = client(from);
            let answers = client.ask(&query, Some(Duration::from_secs(20))).map_err(|e| e.to_string())?;
            let answers: Result<Vec<QueryAnswer>, _> = answers.collect();
            let mut responders = BTreeSet::new();
            for answer in answers.map_err(|e| e.to_string())? {
                // HashiCorp's agent may send empty responses without a sender when the query times out.
                let QueryAnswer::Response { from, payload: answer } = answer else { continue };
                if !from.is_empty() {
                    let said = [name, b" ", payload].concat();
                    assert!(answer.starts_with(&said), "{from} responded with {answer:x?}, not {said:x?}");
                    responders.insert(from);
                }
            }
            let expected: BTreeSet<Text> = expected.iter().cloned().collect();
            if responders == expected { Ok(()) } else { Err(format!("{responders:?}")) }
        });
    }
}
