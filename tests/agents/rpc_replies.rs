//! Replies of the RPC protocol, compared byte by byte with those of HashiCorp's agent.

use crate::harness::peers::hashicorp_serf;
use crate::harness::raw_rpc::RawClient;
use crate::harness::{Network, serf};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// Command, request body, and number of values in the reply.
type Row = (&'static str, Value, usize);

/// Returns the requests to which both agents have to send identical replies.
fn rows() -> Vec<Row> {
    let tags = |key: &str, value: &str| json!({"Tags": {key: value}, "DeleteTags": null});
    vec![
        ("join", json!({"Existing": [], "Replay": false}), 2),
        ("join", json!({"Existing": null}), 2),
        ("force-leave", json!({"Node": "", "Prune": false}), 1),
        ("force-leave", json!({"Node": "", "Prune": true}), 1),
        ("force-leave", json!({"Node": "x".repeat(600)}), 1),
        ("tags", tags("", "nameless"), 1),
        ("tags", tags("k", &"x".repeat(600)), 1),
        ("tags", json!({"Tags": {}, "DeleteTags": [""]}), 1),
        ("respond", json!({"ID": 99, "Payload": ""}), 1),
        // Bodies may also be encoded as arrays, in the order of the fields in Go.
        ("event", json!(["name", "payload", false]), 1),
        ("join", json!([[], false]), 2),
        ("force-leave", json!(["nobody", true]), 1),
        ("tags", json!([{"a": "b"}, ["c"]]), 1),
        ("stream", json!(["user:none"]), 1),
        ("stop", json!([1]), 1),
        ("get-coordinate", json!(["nobody"]), 2),
        ("respond", json!([99, "x"]), 1),
        ("members-filtered", json!([{"no": "such"}, "alive", "n1"]), 2),
        ("monitor", json!(["nonsense"]), 1),
    ]
}

#[test]
fn both_agents_send_identical_replies() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let replies = |program: &Path| {
        let net = Network::claim();
        let agent = net.agent("n1", 1).program(program).start();
        let mut client = RawClient::connect(&agent);
        let ask = |(command, body, values): &Row| {
            let mut reply = client.request(json!({"Command": command, "Seq": 300}), body);
            (1..*values).for_each(|_| reply.extend(client.next_value()));
            String::from_utf8_lossy(&reply).into_owned()
        };
        rows().iter().map(ask).collect::<Vec<_>>()
    };
    for ((row, rust), hashicorp) in rows().iter().zip(replies(&serf())).zip(replies(&hashicorp)) {
        assert_eq!(rust, hashicorp, "{row:?}");
    }
}

/// Checks whether a value contains a text.
fn contains(value: &[u8], text: &str) -> bool {
    value.windows(text.len()).any(|window| window == text.as_bytes())
}

/// The error texts of the two programs differ, but the structure around them has to be the same.
#[test]
fn errors_have_the_expected_structure() {
    for program in [Some(serf()), hashicorp_serf()].into_iter().flatten() {
        let net = Network::claim();
        let agent = net.agent("n1", 1).program(&program).start();
        let [one, two] = [8, 9].map(|host| net.gossip(host).to_string());
        let mut client = RawClient::connect(&agent);
        let mut ask = |command: &str, body: Value| {
            let header = client.request(json!({"Command": command, "Seq": 7}), &body);
            (header, client.next_value())
        };
        let join = |addrs: &[&str]| json!({"Existing": addrs, "Replay": false});
        let (failed, none) = ask("join", join(&[&one]));
        assert!(
            contains(&failed, "1 error occurred:\n\t* Failed to join 127.") && contains(&failed, "\n\n"),
            "{failed:x?}"
        );
        assert_eq!(none, b"\x81\xa3Num\x00");
        let (failed, _) = ask("join", join(&[&one, &two]));
        assert!(
            contains(&failed, "2 errors occurred:\n\t* ") && contains(&failed, "\n\t* Failed to join"),
            "{failed:x?}"
        );
        let (partly, joined) = ask("join", join(&[&one, &agent.gossip().to_string()]));
        assert_eq!((partly, joined), (b"\x82\xa5Error\xa0\xa3Seq\x07".to_vec(), b"\x81\xa3Num\x01".to_vec()));
        for (key, at) in [("abc", 0), ("QUJDRA==x", 8), ("QUJD!", 4)] {
            let (refused, keys) = ask("install-key", json!({"Key": key}));
            assert!(
                contains(&refused, &format!("illegal base64 data at input byte {at}")),
                "{key}: {refused:x?}"
            );
            assert_eq!(keys[1..7], *b"\xa4Keys\xc0", "{key}: {keys:x?}");
        }
    }
}

/// A query with an expired or negative timeout is sent nevertheless, and ends immediately.
#[test]
fn query_with_expired_timeout_ends_immediately() {
    for program in [Some(serf()), hashicorp_serf()].into_iter().flatten() {
        let net = Network::claim();
        let agent = net.agent("n1", 1).program(&program).start();
        for timeout in [-1, -1_000_000_000, 1] {
            let mut client = RawClient::connect(&agent);
            let query = json!({"Name": "q", "Payload": "", "Timeout": timeout, "RequestAck": false});
            let begun = client.request(json!({"Command": "query", "Seq": 9}), &query);
            assert_eq!(begun, b"\x82\xa5Error\xa0\xa3Seq\x09", "{timeout}");
            // HashiCorp's agent may send empty records until it detects the timeout.
            let begun = Instant::now();
            while !contains(&client.next_value(), "done") {
                assert!(begun.elapsed() < Duration::from_secs(30), "{timeout} does not end");
            }
        }
    }
}
