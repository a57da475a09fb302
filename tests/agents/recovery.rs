//! Recovery: retried joins, and reconnection to lost members.

use crate::harness::netns::Hosts;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, AgentSpec, Network, Relay, Scratch, Signal, check_exact_members, check_statuses, check_throughout,
    soon, wait_until, within,
};
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

/// The seed starts after the agent, which joins without further action.
#[test]
fn retry_join_succeeds_when_the_seed_starts_later() {
    let net = Network::claim();
    let early = net
        .agent("early", 2)
        .flag(format!("-retry-join={}", net.gossip(1)))
        .flag("-retry-interval=1s")
        .flag("-replay")
        .start();
    wait_until(soon(), "the first attempts fail", || match early.log_count(", retrying in 1s") {
        0 | 1 => Err(early.log()),
        _ => Ok(()),
    });
    early.logged("[INFO] agent: Joining cluster...(replay: true)").unwrap();
    early.logged("[WARN] agent: Join failed: Failed to join ").unwrap();
    assert_eq!(
        check_exact_members(&[&early], &[("early", "alive")]),
        Ok(()),
        "the agent runs while it retries"
    );

    let late = net.agent("late", 1).start();
    let both = [("early", "alive"), ("late", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&early, &late], &both));
    wait_until(soon(), "the successful join is logged", || {
        early.logged("[INFO] agent: Join completed. Synced with 1 initial agents")
    });
    let attempts = early.log_count("Joining cluster...");
    check_throughout(Duration::from_secs(3), "the agent makes no further attempts after the join", || {
        match early.log_count("Joining cluster...") {
            n if n == attempts => Ok(()),
            n => Err(format!("{n} attempts")),
        }
    });
}

/// After `-retry-max` failed retries, the next failure ends the agent.
#[test]
fn agent_exits_after_the_maximum_number_of_retries() {
    let net = Network::claim();
    let spec = net.agent("n1", 1).flag(format!("-retry-join={}", net.gossip(9)));
    let mut agent = spec.flag("-retry-interval=1s").flag("-retry-max=2").start();
    assert_eq!(agent.wait_exit(soon()).code(), Some(1));
    agent.wait_logged(3, "Joining cluster...(replay: false)");
    agent.wait_logged(2, ", retrying in 1s");
    agent.wait_logged(1, "[ERR] agent: maximum retry join attempts made, exiting");
    let log = agent.log();
    assert!(log.contains(&net.gossip(9).to_string()), "the log contains the address:\n{log}");
    assert!(log.contains("shutdown complete"), "the agent shuts down cleanly:\n{log}");
}

#[test]
fn reloads_end_and_start_the_retries() {
    let net = Network::claim();
    let folder = Scratch::new("retries");
    let file = folder.file("serf.json", &format!(r#"{{"retry_join": ["{}"]}}"#, net.gossip(9)));
    let mut agent =
        net.agent("n1", 1).flag(format!("-config-file={file}")).flag("-retry-interval=1s").start();
    agent.wait_logged(1, ", retrying in 1s");
    folder.file("serf.json", "{}");
    agent.signal(Signal::Hangup);
    agent.wait_logged(1, "Reloading configuration");
    // One attempt can begin while the reload is in progress. With the retries, three more would follow.
    let most_attempts = agent.log_count("Joining cluster...(") + 1;
    check_throughout(Duration::from_secs(3), "the agent makes no attempt without an address", || {
        let has_retried = agent.log_count("Joining cluster...(") > most_attempts;
        if has_retried || agent.logged("no address to join").is_ok() { Err(agent.log()) } else { Ok(()) }
    });
    folder.file("serf.json", &format!(r#"{{"retry_join": ["{}"]}}"#, net.gossip(8)));
    agent.signal(Signal::Hangup);
    agent.wait_logged(1, &format!("[WARN] agent: Join failed: Failed to join {}: ", net.gossip(8)));
}

/// The first attempt waits for a silent seed, and succeeds through the agent's own address only after the reload.
#[test]
fn attempt_from_before_a_reload_does_not_end_the_retries() {
    let net = Network::claim();
    let folder = Scratch::new("retries");
    let silent = TcpListener::bind(net.gossip(9)).unwrap();
    let write = |seeds: &[SocketAddr]| {
        let settings = serde_json::json!({ "retry_join": seeds, "reconnect_interval": "1h" });
        folder.file("serf.json", &settings.to_string())
    };
    let file = write(&[net.gossip(2), net.gossip(9)]);
    let mut agent =
        net.agent("n2", 2).flag(format!("-config-file={file}")).flag("-retry-interval=1s").start();
    agent.wait_logged(1, "Joining cluster...");
    write(&[net.gossip(1)]);
    agent.signal(Signal::Hangup);
    agent.wait_logged(1, &format!("Join failed: Failed to join {}: ", net.gossip(1)));
    drop(silent);
    agent.wait_logged(1, "still alone after its join");
    let seed = net.agent("seed", 1).start();
    let both = [("seed", "alive"), ("n2", "alive")];
    wait_until(soon(), "the agent has joined", || check_exact_members(&[&seed, &agent], &both));
}

#[test]
fn retry_interval_below_the_minimum_is_raised() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).flag("-retry-interval=1ms").start();
    agent.logged("==> Warning: 'RetryInterval' is too low. Setting to 1s").unwrap();
}

/// Combines `-join` with `-retry-join`. The agent only starts if the first succeeds, and retries the second in the
/// background.
#[test]
fn agent_that_is_its_own_seed_warns_if_another_seed_refuses_it() {
    let net = Network::claim();
    let seed = net.agent("seed", 1).flag("-label=blue").start();
    let stranger = net.agent("stranger", 2).join(net.gossip(2)).join(seed.gossip()).start();
    stranger.wait_logged(1, &format!("still alone after its join: Failed to join {}: ", seed.gossip()));
}

#[test]
fn join_that_reaches_only_the_agent_itself_warns() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).start();
    let join = || agent.ctl(&["join".into(), net.gossip(1).to_string(), net.gossip(2).to_string()]);
    let alone = join();
    alone.expect_success();
    assert!(alone.to_string().contains("the agent is still alone"), "{alone}");
    agent.wait_logged(1, &format!("still alone after its join: Failed to join {}: ", net.gossip(2)));

    let mut other = net.agent("n2", 2).start();
    let joined = join();
    assert!(joined.expect_success().contains("contacting 2 nodes"), "{joined}");
    assert!(!joined.to_string().contains("still alone"), "{joined}");

    other.ctl(&["leave"]).expect_success();
    other.wait_exit(soon());
    wait_until(soon(), "the other member has left", || check_statuses(&[&agent], &[("n2", "left")]));
    let alone = join();
    assert!(alone.to_string().contains("the agent is still alone"), "{alone}");
    agent.wait_logged(2, "still alone after its join");
}

#[test]
fn join_and_retry_join_can_be_combined() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let n2 = net
        .agent("n2", 2)
        .join(net.gossip(1))
        .flag(format!("-retry-join={}", net.gossip(3)))
        .flag("-retry-interval=1s")
        .start();
    wait_until(soon(), "the first seed has been joined", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    let n3 = net.agent("n3", 3).start();
    let all = ["n1", "n2", "n3"].map(|name| (name, "alive"));
    wait_until(soon(), "the second seed has been joined", || check_exact_members(&[&n1, &n2, &n3], &all));

    let nobody = net.agent("n4", 4).join(net.gossip(9)).flag(format!("-retry-join={}", net.gossip(1))).run();
    assert!(
        nobody.expect_failure().contains(&net.ip(9).to_string()),
        "the agent exits if -join fails; {nobody}"
    );
}

/// An agent that is still retrying its join can leave.
#[test]
fn agent_can_leave_while_it_retries_to_join() {
    let net = Network::claim();
    let mut agent = net.agent("n1", 1).flag(format!("-retry-join={}", net.gossip(9))).start();
    wait_until(soon(), "the agent retries", || agent.logged(", retrying in 1s"));
    agent.signal(Signal::Interrupt);
    assert_eq!(agent.wait_exit(soon()).code(), Some(0));
}

/// Splits a cluster of twelve members until both halves have removed each other. When the network is restored, the
/// halves have to merge automatically.
#[test]
fn cluster_heals_after_a_partition_longer_than_the_reconnect_timeout() {
    const N: u8 = 12;
    let Some(hosts) = Hosts::claim(N) else { return };
    let scratch = Scratch::new("split");
    let settings = r#"{ "reconnect_timeout": "5s", "tombstone_timeout": "5s", "reconnect_interval": "2s" }"#;
    let config = scratch.file("agent.json", settings);
    let name = |host: u8| format!("host-{host:02}");
    let agents: Vec<Agent> = (1..=N)
        .map(|host| {
            let spec = hosts.agent(&name(host), host).flag("-profile=local");
            let spec = spec.flag(format!("-config-file={config}"));
            // All members use the first one as their seed, and the first one has no seed.
            if host == 1 { spec.start() } else { spec.join(hosts.gossip(1)).start() }
        })
        .collect();
    let names: Vec<String> = (1..=N).map(name).collect();
    let all_alive = |of: &[String]| of.iter().map(|n| (n.clone(), "alive")).collect::<Vec<_>>();
    let list = |agents: &[Agent], of: &[String]| {
        let expected = all_alive(of);
        let expected: Vec<(&str, &str)> = expected.iter().map(|(n, s)| (n.as_str(), *s)).collect();
        check_exact_members(&agents.iter().collect::<Vec<_>>(), &expected)
    };
    wait_until(within(60), "twelve agents list twelve members", || list(&agents, &names));

    hosts.disconnect_switches();
    let (left, right) = agents.split_at(usize::from(N) / 2);
    let (left_names, right_names) = names.split_at(usize::from(N) / 2);
    let split = || list(left, left_names).and_then(|()| list(right, right_names));
    wait_until(within(120), "the halves have removed each other", split);
    check_throughout(Duration::from_secs(6), "the halves remain separate", split);
    wait_until(within(60), "the half without the seed tries to reach it", || {
        let attempt = format!("attempting reconnect to {0} {0}", hosts.gossip(1));
        if right.iter().any(|agent| agent.log_count(&attempt) > 0) { Ok(()) } else { Err(right[0].log()) }
    });

    hosts.reconnect_switches();
    wait_until(within(90), "the halves have merged", || list(&agents, &names));
}

/// Two halves of a cluster cannot reach each other for a few seconds. The members of each half reach each other all the
/// time, and are never reported as failed to each other.
#[test]
fn a_split_fails_nobody_within_a_half() {
    const N: u8 = 8;
    let Some(hosts) = Hosts::claim(N) else { return };
    let names: Vec<String> = (1..=N).map(|host| format!("n{host}")).collect();
    let agents: Vec<Agent> = (1..=N)
        .map(|host| {
            let spec = hosts.agent(&names[usize::from(host) - 1], host);
            if host == 1 { spec.start() } else { spec.join(hosts.gossip(1)).start() }
        })
        .collect();
    let see = |agents: &[Agent], names: &[String], status: &'static str| {
        let expected: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), status)).collect();
        check_statuses(&agents.iter().collect::<Vec<_>>(), &expected)
    };
    wait_until(within(60), "all members are alive", || see(&agents, &names, "alive"));
    let (left, right) = agents.split_at(4);
    let (left_names, right_names) = names.split_at(4);

    hosts.disconnect_switches();
    // The network recovers while both sides still broadcast who has failed.
    wait_until(within(60), "members have failed on both sides", || {
        let has_failures = |half: &[Agent]| half.iter().any(|agent| agent.log_count("EventMemberFailed") > 0);
        if has_failures(left) && has_failures(right) {
            Ok(())
        } else {
            Err("no member has failed".to_string())
        }
    });
    hosts.reconnect_switches();
    // A suspicion about the other half can still expire just after the split has ended.
    let mut last_failure = Instant::now();
    wait_until(within(60), "all members are alive again, and stay so", || {
        see(&agents, &names, "alive").inspect_err(|_| last_failure = Instant::now())?;
        if last_failure.elapsed() > Duration::from_secs(3) { Ok(()) } else { Err("not for long".into()) }
    });
    for (half, names) in [(left, left_names), (right, right_names)] {
        for (agent, name) in half.iter().flat_map(|agent| names.iter().map(move |name| (agent, name))) {
            let failures = agent.log_count(&format!("EventMemberFailed: {name} "));
            assert_eq!(failures, 0, "{name} was reported as failed to {}:\n{}", agent.name(), agent.log());
        }
    }
}

/// A failed member whose host comes back is found without a seed.
#[test]
fn agent_reconnects_to_a_failed_member() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let scratch = Scratch::new("failed");
    let config = scratch.file("agent.json", r#"{ "reconnect_interval": "1s" }"#);
    let agent = |name: &str, host| {
        hosts.agent(name, host).flag("-profile=local").flag(format!("-config-file={config}"))
    };
    let n1 = agent("n1", 1).start();
    let n2 = agent("n2", 2).start();
    n1.ctl(&["join", &hosts.gossip(2).to_string()]).expect_success();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    hosts.disconnect_switches();
    wait_until(within(60), "the agents list each other as failed", || {
        check_statuses(&[&n1], &[("n2", "failed")]).and_then(|()| check_statuses(&[&n2], &[("n1", "failed")]))
    });
    wait_until(soon(), "the agent tries to reconnect", || n1.logged("attempting reconnect to n2 "));
    hosts.reconnect_switches();
    wait_until(within(60), "both agents agree again", || check_exact_members(&[&n1, &n2], &both));
}

/// Starts an agent of another cluster at the address of a failed member. The two clusters must not merge, and the
/// failed member must be able to return later.
fn check_clusters_stay_separate(adjust: impl Fn(AgentSpec) -> AgentSpec, expected_log: &str) {
    let net = Network::claim();
    let scratch = Scratch::new("reused");
    let config = scratch.file("agent.json", r#"{ "reconnect_interval": "1s" }"#);
    let ours = |name: &str, host| {
        net.agent(name, host).flag("-profile=local").flag(format!("-config-file={config}"))
    };
    let n1 = ours("n1", 1).start();
    let mut n2 = ours("n2", 2).join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
    n2.kill();
    let failed = [("n1", "alive"), ("n2", "failed")];
    wait_until(soon(), "the killed agent is listed as failed", || check_exact_members(&[&n1], &failed));

    let other = adjust(net.agent("other", 2)).start();
    let line =
        format!("Not reconnecting to n2: what is at {} now does not respond to that name", net.gossip(2));
    wait_until(soon(), "the agent detects the different name", || {
        n1.logged(&line).and_then(|()| n1.logged(expected_log))
    });
    let attempts = n1.log_count("attempting reconnect to n2");
    wait_until(soon(), "some more attempts", || {
        check_exact_members(&[&other], &[("other", "alive")])?;
        check_exact_members(&[&n1], &failed)?;
        let more = n1.log_count("attempting reconnect to n2") - attempts;
        if more >= 5 { Ok(()) } else { Err(format!("{more}")) }
    });
    assert!(n1.log_count(&line) <= 3, "the warning is rate-limited:\n{}", n1.log());
    drop(other);

    let n2 = adjust(ours("n2", 2)).start();
    wait_until(soon(), "the returned member is found", || {
        check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
    });
}

#[test]
fn reconnect_to_a_reused_address_does_not_merge_clusters() {
    check_clusters_stay_separate(|spec| spec, "this is 'other', not 'n2'");
}

#[test]
fn reconnect_to_a_reused_address_of_hashicorps_agent_does_not_merge_clusters() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    check_clusters_stay_separate(|spec| spec.program(&hashicorp), "closed by the other side");
}

/// If a member is only reachable by UDP, it remains alive, and the failed TCP connections are reported.
#[test]
fn blocked_tcp_connections_to_a_member_are_reported() {
    let net = Network::claim();
    let _relay = Relay::start_without_streams(net.gossip(12), net.gossip(2));
    let local = |name: &str, host| net.agent(name, host).flag("-profile=local");
    let n1 = local("n1", 1).start();
    let n2 = local("n2", 2).flag(format!("-advertise={}", net.gossip(12))).join(net.gossip(1)).start();
    let both = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &both));
    // Late acks on a busy machine count as failures of UDP, so their number is not checked.
    let is_tcp_blocked = |shown: &str| shown.contains("tcp 0 ok, ") && !shown.ends_with(" 0 failed");
    wait_until(soon(), "push/pulls fail while UDP works", || match n1.info("probe_trouble", "n2")? {
        shown if is_tcp_blocked(&shown) && !shown.starts_with("udp 0 ok") => Ok(()),
        shown => Err(shown),
    });
    let line = format!("Push/Pull with n2 ({}) failed: connection refused", net.gossip(12));
    wait_until(soon(), "the failed push/pull is logged", || {
        n1.logged(&line).and_then(|()| n1.logged("It responds over UDP: is TCP blocked?"))
    });
    assert_eq!(check_exact_members(&[&n1, &n2], &both), Ok(()));
    let shown = n2.info("probe_trouble", "n1").unwrap_or_default();
    assert!(!is_tcp_blocked(&shown), "connections in the other direction work: {shown}");
}

/// With `validate_node_names`, an agent rejects names with special characters, which could break scripts: its own
/// name at the start, and the names of other members at any time.
#[test]
fn name_validation_rejects_special_characters() {
    let net = Network::claim();
    let scratch = Scratch::new("names");
    let config = scratch.file("agent.json", r#"{ "validate_node_names": true }"#);
    let strict = |name: &str, host| net.agent(name, host).flag(format!("-config-file={config}"));
    let said = strict("web_1", 1).run().expect_failure();
    assert!(said.contains("validate_node_names") && said.contains("'web_1'"), "{said}");

    let n1 = strict("n1", 1).start();
    let _odd = net.agent("web_1", 2).join(net.gossip(1)).start();
    let n3 = net.agent("n3", 3).join(net.gossip(1)).start();
    let all = ["n1", "n3"].map(|name| (name, "alive"));
    wait_until(soon(), "the validating agent lists the members with valid names", || {
        check_exact_members(&[&n1], &all)
    });
    wait_until(soon(), "the rejected name is logged", || n1.logged("Ignoring an alive message for 'web_1'"));
    assert_ne!(n1.info("counters", "refused_name_total").unwrap(), "0");
    assert_eq!(check_exact_members(&[&n1], &all), Ok(()));
    assert_eq!(check_statuses(&[&n3], &all), Ok(()));
}

/// Behind address translation, an agent advertises another port than it binds. Its seed can listen on either of them.
#[test]
fn address_without_a_port_is_tried_with_the_bound_and_then_the_advertised_port() {
    let net = Network::claim();
    let published = |host| SocketAddr::from((net.ip(host), 21000));
    let at_bound_port = net.agent("bound", 1).start();
    let at_advertised_port = AgentSpec::new("advertised", published(2), net.rpc(2)).start();
    let unrelated = AgentSpec::new("unrelated", published(1), net.rpc(4)).start();
    let agent = net.agent("n3", 3).flag(format!("-advertise={}", published(3))).start();
    for (host, seed) in [(1, &at_bound_port), (2, &at_advertised_port)] {
        agent.ctl(&["join", &net.ip(host).to_string()]);
        wait_until(soon(), "the agent has joined the seed", || seed.logged("EventMemberJoin: n3"));
    }
    assert!(
        unrelated.logged("EventMemberJoin: n3").is_err(),
        "the second port is tried only after a failure"
    );
}
