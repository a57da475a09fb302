//! Requests that would reach fewer or more members than the user means: each command on an agent that has not joined,
//! and with empty values. `embedded_process.rs` has the same cases for the library.

use crate::harness::{Agent, Network, soon, wait_until};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Silent,
    Warns,
    Refuses,
}
use Reaction::{Refuses, Silent, Warns};

fn react(agent: &Agent, line: &str) -> Reaction {
    let output = agent.ctl(&line.split(' ').collect::<Vec<_>>());
    match output.code() {
        Some(0) if output.stderr.to_lowercase().contains("warning") => Warns,
        Some(0) => Silent,
        _ => Refuses,
    }
}

#[test]
fn commands_agree_on_a_missing_join_and_on_empty_values() {
    let net = Network::claim();
    let key = "-encrypt=JY34uTPZyfUE+6tinMSEIjsdDPSMXzOtjmAsLIU9bgE=";
    let spec = |name, host| net.agent(name, host).flag(key).flag("-event-handler=query:hello=echo hello");
    let seed = |host| format!("-retry-join={}", net.gossip(host));
    let unjoined = spec("unjoined", 1).flag(seed(9)).start();
    let seedless = spec("seedless", 2).start();
    let own_seed = spec("own-seed", 3).flag(seed(3)).start();
    let _peer = spec("peer", 4).start();
    let joined = spec("joined", 5).flag(seed(4)).start();
    for (agent, key, expected) in [(&own_seed, "expects_peers", "false"), (&joined, "has_cluster", "true")] {
        wait_until(soon(), key, || {
            agent.info("serf", key).and_then(|it| (it == expected).then_some(()).ok_or(it))
        });
    }
    let only_before_the_join = [Warns, Silent, Silent, Silent];
    for (line, expected) in [
        ("event hello", [Refuses, Warns, Warns, Silent]),
        ("run hello", [Refuses, Silent, Silent, Silent]),
        ("run -format=json hello", [Refuses, Silent, Silent, Silent]),
        ("query hello", only_before_the_join),
        ("query -format=jsonl hello", only_before_the_join),
        ("version -all", only_before_the_join),
        ("reachability", only_before_the_join),
        ("keys -list", only_before_the_join),
        ("jobs", only_before_the_join),
        ("query -tag=role= hello", [Warns; 4]),
        ("run -tag=role= hello", [Refuses; 4]),
        ("jobs -tag=role=", [Refuses; 4]),
        ("run -node= hello", [Refuses; 4]),
        ("jobs -node=", [Refuses; 4]),
        ("run -status= hello", [Refuses; 4]),
        ("run -batch= hello", [Refuses; 4]),
        ("run -retry= hello", [Refuses; 4]),
        ("run -batch=1 -max-failures= hello", [Refuses; 4]),
    ] {
        assert_eq!(
            [&unjoined, &seedless, &own_seed, &joined].map(|agent| react(agent, line)),
            expected,
            "{line}"
        );
    }
    assert!(!joined.ctl(&["query", "-timeout=1s", "-node=", "hello"]).stdout.contains("Response from"));
}
