//! `serf status` with real agents. The rules have unit tests (`src/rpc/attention/tests.rs`).

use crate::harness::rpc::client;
use crate::harness::{Agent, Network, soon, wait_until, within};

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
    let healthy = "n1 is one of 2 members, all alive. The cluster is not encrypted.\n\
                   Checks:    web passes on 2 of 2 members\nNothing needs attention.\n";
    assert_eq!(wait_for_status(&n1, "2 of 2"), (Some(0), healthy.into()));

    n2.ctl(&["tags", "-set=web=critical"]).expect_success();
    assert_eq!(wait_for_status(&n1, "web is critical on n2").0, Some(1));
    n2.kill();
    let (_, text) = wait_for_status(&n1, "n2 failed");
    let json: serde_json::Value = serde_json::from_str(&n1.ctl(&["status", "-format=json"]).stdout).unwrap();
    assert_eq!((&json["alive"], &json["attention"][0]["kind"]), (&1.into(), &"failed-member".into()));
    let advice: Vec<_> = text.split_once("return: sudo serf ").unwrap().1.split_whitespace().collect();
    n1.ctl(&advice).expect_success();
    assert_eq!(wait_for_status(&n1, "n1 is the only member").0, Some(0));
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
