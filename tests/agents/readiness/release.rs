//! Starts and restarts of voters, each of which takes seconds.

use super::{agent_with_seeds, wait_for_reason, wait_until_ready};
use crate::harness::netns::Hosts;
use crate::harness::{Agent, Network, Scratch, Signal, run, serf_ctl, soon, wait_until};
use std::fs;
use std::net::TcpListener;

#[track_caller]
fn wait_for_warning(agent: &Agent, warning: &str) {
    wait_until(soon(), warning, || match agent.ctl(&["ready"]).all_output() {
        output if output.contains("The agent is ready") && output.contains(warning) => Ok(()),
        output => Err(output),
    });
}

#[test]
fn survivor_is_ready_with_a_warning() {
    let net = Network::claim();
    let mut other = agent_with_seeds(&net, 1, []).start();
    let survivor = agent_with_seeds(&net, 2, [1]).start();
    wait_until_ready(&survivor);
    other.kill();
    wait_for_warning(&survivor, "lists all other members as failed");
}

#[test]
fn agent_that_advertises_a_wrong_address_is_not_ready() {
    let net = Network::claim();
    let _seed = agent_with_seeds(&net, 1, []).start();
    let agent = agent_with_seeds(&net, 2, [1]).flag(format!("-advertise={}", net.gossip(3))).start();
    wait_for_reason(&agent, &format!("check that UDP gets through to {}", net.gossip(3)));
    agent.ctl(&["ready", "-wait=2s"]).expect_failure();
}

#[test]
fn agent_that_advertises_the_address_of_its_seed_is_not_ready() {
    let net = Network::claim();
    let _seed = agent_with_seeds(&net, 1, []).start();
    let agent = agent_with_seeds(&net, 2, [1]).flag(format!("-advertise={}", net.gossip(1))).start();
    wait_for_reason(&agent, "The member 'n1' has the same address");
}

#[test]
fn agent_with_a_malformed_seed_is_not_ready() {
    let net = Network::claim();
    let agent = agent_with_seeds(&net, 1, []).flag(format!("-retry-join={}:abc", net.ip(2))).start();
    agent.wait_logged(1, "Join failed");
    wait_for_reason(&agent, "knows no other live member");
}

#[test]
fn reload_that_removes_the_last_seed_makes_the_agent_ready() {
    let net = Network::claim();
    let scratch = Scratch::new("ready-reload");
    let file = scratch.file("seeds.json", &format!(r#"{{"retry_join": ["{}"]}}"#, net.gossip(2)));
    let mut agent = agent_with_seeds(&net, 1, []).flag(format!("-config-file={file}")).start();
    wait_for_reason(&agent, "knows no other live member");
    scratch.file("seeds.json", "{}");
    agent.signal(Signal::Hangup);
    wait_until_ready(&agent);
}

#[test]
fn wait_for_a_frozen_agent_ends_before_the_usual_timeout() {
    let net = Network::claim();
    // Like a frozen agent, this socket accepts connections and never replies.
    let _frozen = TcpListener::bind(net.rpc(1)).unwrap();
    let output = run(&serf_ctl(), ["ready", "-wait=1s", &format!("-rpc-addr={}", net.rpc(1))]);
    assert!(output.expect_failure().contains("did not reply within 1 second\n"), "{output}");
}

/// The seeds are the agents that exist so far, as with a headless service of Kubernetes.
#[test]
fn voters_that_start_one_by_one_become_ready_without_a_quorum() {
    let net = Network::claim();
    let scratch = Scratch::new("ready-one-by-one");
    let settings = r#"{"leader": {"job": {"voters": 5, "start": "", "stop": "", "stop_time": "5s"}}}"#;
    let mut agents = Vec::new();
    for host in 1..=3 {
        let agent = agent_with_seeds(&net, host, 1..=host).settings(&scratch, settings).start();
        wait_for_reason(&agent, "does not vote in the election 'job' yet");
        wait_until_ready(&agent);
        if host < 3 {
            assert!(agent.ctl(&["leader", "job"]).expect_failure().contains("has no leader"));
            wait_for_warning(&agent, "is isolated in the election 'job'");
        }
        agents.push(agent);
    }
    agents[0].ctl(&["leader", "-wait=30s", "job"]).expect_success();
}

#[test]
fn witness_by_tag_is_not_ready_at_first() {
    let net = Network::claim_exclusive();
    let witness = agent_with_seeds(&net, 1, []).tag("job", "witness").start();
    wait_for_reason(&witness, "does not vote in the election 'job' yet");
    wait_until_ready(&witness);
}

/// A restarted voter grants no vote for seven seconds, and a leader without a majority stops after two.
#[test]
fn rolling_restart_of_three_voters_keeps_the_majority() {
    let net = Network::claim_exclusive();
    let scratch = Scratch::new("ready-rolling");
    let terms = scratch.file("terms", "");
    // `start` is repeated during a term, and `stop` also runs when an agent starts.
    let settings = format!(
        r#"{{"leader": {{"job": {{"voters": 3, "stop_time": "5s",
            "start": "[ -e {terms}.$SERF_SELF_NAME ] || echo $SERF_SELF_NAME | tee {terms}.$SERF_SELF_NAME >> {terms}",
            "stop": "rm -f {terms}.$SERF_SELF_NAME"}}}}}}"#
    );
    let specs = [1, 2, 3].map(|host| agent_with_seeds(&net, host, 1..=3).settings(&scratch, &settings));
    let mut agents = specs.map(|spec| spec.start());
    agents.iter().for_each(wait_until_ready);
    let confirmed_leader =
        |agent: &Agent| agent.ctl(&["leader", "-wait=30s", "job"]).expect_success().to_string();

    for signal in [Signal::Interrupt, Signal::Terminate] {
        let leader = confirmed_leader(&agents[0]);
        let before = fs::read_to_string(&terms).unwrap();
        // The leader goes last, so that its term witnesses the majority during the other restarts.
        agents.sort_by_key(|agent| agent.name() == leader.trim());
        for agent in &mut agents {
            if agent.name() == leader.trim() {
                assert_eq!(confirmed_leader(agent), leader);
                assert_eq!(fs::read_to_string(&terms).unwrap(), before, "the term has had no interruption");
            }
            agent.stop(signal);
            *agent = agent.spec().start();
            wait_until_ready(agent);
        }
        let successor = confirmed_leader(&agents[0]);
        assert_ne!(successor, leader, "the two others had a majority while the leader restarted");
        assert_eq!(fs::read_to_string(&terms).unwrap(), before + &successor);
    }
}

#[test]
fn readiness_follows_the_address_of_a_seed() {
    let Some(lan) = Hosts::claim(2) else { return };
    let scratch = Scratch::new("ready-names");
    let point_seed_at = |host| scratch.file("hosts", &format!("{} seed.test\n", lan.ip(host)));
    let hosts_file = point_seed_at(1);
    let mount = ["sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\"", &hosts_file];
    let settings = r#"{"retry_join": ["seed.test"], "reconnect_interval": "1s"}"#;
    let agent = lan.agent("n1", 1).also_run_through(&mount).settings(&scratch, settings).start();
    for (host, expected) in [(1, "is ready"), (2, "no other live member"), (1, "is ready")] {
        point_seed_at(host);
        wait_until(soon(), expected, || match agent.ctl(&["ready"]).all_output() {
            output if output.contains(expected) => Ok(()),
            output => Err(output),
        });
    }
}
