//! `/readyz` and `serf ready`, as an orchestrator uses them.

mod release;

use crate::harness::{
    Agent, AgentSpec, Network, RunningCommand, Scratch, Signal, serf_ctl, soon, wait_until,
};
use crate::http::send;

const HTTP_PORT: u16 = 7374;

/// Returns an agent that serves HTTP, and has the agents with these host numbers as seeds.
fn agent_with_seeds(net: &Network, host: u8, seeds: impl IntoIterator<Item = u8>) -> AgentSpec {
    let spec = net.agent(&format!("n{host}"), host).flag(format!("-http-addr={}", net.ip(host)));
    seeds.into_iter().fold(spec, |spec, seed| spec.flag(format!("-retry-join={}", net.gossip(seed))))
}

/// Requests a path. Returns the response as an error unless its status is 200.
fn probe(agent: &Agent, method: &str, path: &str) -> Result<(), String> {
    let response =
        send((agent.gossip().ip(), HTTP_PORT).into(), &format!("{method} {path} HTTP/1.0\r\n\r\n"));
    if response.starts_with("HTTP/1.1 200 ") { Ok(()) } else { Err(response) }
}

#[track_caller]
fn wait_until_ready(agent: &Agent) {
    wait_until(soon(), &format!("{} is ready", agent.name()), || probe(agent, "GET", "/readyz"));
}

#[track_caller]
fn wait_for_reason(agent: &Agent, reason: &str) {
    wait_until(soon(), &format!("{} is not ready: {reason}", agent.name()), || {
        match probe(agent, "GET", "/readyz") {
            Err(response) if response.starts_with("HTTP/1.1 503 ") && response.contains(reason) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn agent_with_seeds_is_ready_once_it_has_met_another_member() {
    let net = Network::claim();
    let scratch = Scratch::new("ready");
    let arguments = ["ready".to_string(), "-wait=2m".into(), format!("-rpc-addr={}", net.rpc(1))];
    let waiting = RunningCommand::watch(&serf_ctl(), &arguments);
    let n1 = agent_with_seeds(&net, 1, [1, 2]).settings(&scratch, r#"{"rpc_auth": "secret"}"#).start();
    n1.wait_logged(1, "Join completed");
    wait_for_reason(&n1, "knows no other live member");
    assert!(probe(&n1, "OPTIONS", "/readyz").is_err(), "haproxy sends this method");
    assert_eq!(probe(&n1, "GET", "/healthz"), Ok(()));
    assert!(n1.ctl(&["ready"]).expect_failure().contains("knows no other live member"));
    assert!(n1.ctl(&["ready", "-wait=300ms"]).expect_failure().contains("knows no other live member"));
    assert_eq!(waiting.text(), "");

    let mut n2 = agent_with_seeds(&net, 2, [1, 2]).start();
    wait_until_ready(&n1);
    wait_until(soon(), "the command has waited", || waiting.shows("The agent is ready"));
    n1.ctl(&["ready"]).expect_success();

    n2.stop(Signal::Interrupt);
    n1.wait_logged(1, "EventMemberLeave: n2");
    assert_eq!(probe(&n1, "GET", "/readyz"), Ok(()), "Kubernetes would replace the last agent");
}

#[test]
fn agent_without_other_seeds_is_ready_alone() {
    let net = Network::claim();
    wait_until_ready(&agent_with_seeds(&net, 1, []).start());
    wait_until_ready(&agent_with_seeds(&net, 2, [2]).start());
}

#[test]
fn voters_that_start_together_become_ready() {
    let net = Network::claim();
    let scratch = Scratch::new("ready-together");
    let settings = r#"{"leader": {"job": {"voters": 3, "start": "", "stop": ""}}}"#;
    let specs = [1, 2, 3].map(|host| agent_with_seeds(&net, host, 1..=3).settings(&scratch, settings));
    let mut agents = specs.map(|spec| spec.spawn());
    for agent in &mut agents {
        agent.wait_ready();
        wait_until_ready(agent);
        let state = agent.info("leader", "job").unwrap();
        assert!(!state.starts_with("starting"), "{state}");
    }
}
