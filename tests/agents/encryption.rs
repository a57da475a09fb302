//! Encryption: normal operation, rejection of agents with other keys or labels, confidentiality, and enabling
//! encryption in a running cluster.

use crate::harness::{
    Agent, AgentSpec, Network, Relay, Scratch, Signal, check_exact_members, check_statuses, poll_until, serf,
    soon, wait_until,
};
use std::net::UdpSocket;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const KEY: &str = "enjTwAFRe4IE71bOFhirzQ==";
const OTHER_KEY: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";

/// Number of datagrams that a rejected agent sends in one test.
const DATAGRAM_COUNT: usize = 300;
/// Maximum number of log lines for one sender and one cause: three per minute, and three more in case a new minute
/// begins during the test.
const MAX_LOG_LINES: usize = 2 * 3;

fn encrypted(spec: AgentSpec) -> AgentSpec {
    spec.flag(format!("-encrypt={KEY}")).flag("-label=blue")
}

fn counter_value(agent: &Agent, counter: &str) -> u64 {
    // Counters that are zero are not listed.
    agent
        .info("counters", &format!("{counter}_total"))
        .map_or(0, |count| count.parse().expect("a counter is a number"))
}

#[test]
fn encrypted_cluster_works_like_an_unencrypted_one() {
    let net = Network::claim();
    let [n1, n2, mut n3] = net.cluster_with(["n1", "n2", "n3"], encrypted);
    let alive = ["n1", "n2", "n3"].map(|name| (name, "alive"));
    wait_until(soon(), "the three agents agree", || check_exact_members(&[&n1, &n2, &n3], &alive));
    assert_eq!(n1.info("serf", "encrypted").unwrap(), "true");
    n1.wait_logged(1, "Encrypted: true");

    n1.ctl(&["event", "deploy", "v1"]).expect_success();
    wait_until(soon(), "all agents receive the event", || {
        match [&n1, &n2, &n3].map(|agent| agent.log_count("Received event: user-event: deploy")) {
            [1, 1, 1] => Ok(()),
            counts => Err(format!("{counts:?}")),
        }
    });
    let output = n2.ctl(&["query", "load"]);
    assert!(output.expect_success().contains("Total Acks: 3"), "{output}");

    n3.kill();
    wait_until(soon(), "the other agents detect the crash", || {
        check_statuses(&[&n1, &n2], &[("n3", "failed")])
    });
    let n3 = n3.spec().start();
    wait_until(soon(), "the restarted agent is a member again", || {
        check_exact_members(&[&n1, &n2, &n3], &alive)
    });
    for agent in [&n1, &n2, &n3] {
        let section = agent.ctl(&["info"]);
        assert!(
            !section.expect_success().contains("refused_"),
            "no message between members is refused: {section}"
        );
        assert_eq!(agent.log().matches(KEY).count(), 0, "a key was logged");
    }
}

#[test]
fn key_can_come_from_flag_environment_or_files() {
    let net = Network::claim();
    let scratch = Scratch::new("keys");
    let key_file = scratch.file("key", &format!("{KEY}\n"));
    let ring = scratch.file("ring", &format!("[\"{OTHER_KEY}\", \"{KEY}\"]"));
    let both = scratch.file("both", &format!("[\"{KEY}\", \"{OTHER_KEY}\"]"));
    let by_file = scratch.file("file.json", &format!("{{\"encrypt_key_file\": \"{key_file}\"}}"));
    let n1 = net.agent("n1", 1).flag(format!("-encrypt={KEY}")).start();
    let n2 = net.agent("n2", 2).env("SERF_ENCRYPT_KEY", KEY).join(net.gossip(1)).start();
    let n3 = net.agent("n3", 3).flag(format!("-config-file={by_file}")).join(net.gossip(1)).start();
    let n4 = net.agent("n4", 4).flag(format!("-keyring-file={both}")).join(net.gossip(1)).start();
    let alive = ["n1", "n2", "n3", "n4"].map(|name| (name, "alive"));
    wait_until(soon(), "all four agents agree", || check_exact_members(&[&n1, &n2, &n3, &n4], &alive));
    for agent in [&n3, &n4] {
        wait_until(soon(), "the agent warns that other users can read the file", || {
            agent.logged("chmod 600")
        });
    }
    n4.wait_logged(1, "Restored keyring with 2 keys from ");

    // The other members do not have this agent's primary key. The agent can decrypt their messages, but they cannot
    // decrypt its own.
    let n5 = net.agent("n5", 5).flag(format!("-keyring-file={ring}")).join(net.gossip(1)).run();
    assert!(n5.expect_failure().contains("no installed keys could decrypt the message"), "{n5}");

    for (flags, why) in [
        (vec!["-encrypt=hush".to_string()], "Invalid encryption key: "),
        (
            vec![format!("-encrypt={KEY}"), format!("-keyring-file={both}")],
            "Encryption key not allowed while",
        ),
        (vec!["-keyring-file=/no/such/file".to_string()], "No such file"),
        (vec![format!("-keyring-file={}", scratch.file("none", "[]"))], "line 1: no keys"),
        (
            vec![format!("-label={}", "x".repeat(256))],
            "Invalid label: 256 bytes (expected at most 255 bytes)",
        ),
    ] {
        let spec = flags.iter().fold(net.agent("n5", 5), |spec, flag| spec.flag(flag));
        let said = spec.run();
        assert!(said.expect_failure().contains(why) && !said.expect_failure().contains("hush"), "{said}");
    }
}

/// Sends a datagram repeatedly and waits until the agent has counted all copies.
fn send_repeatedly(net: &Network, sample: &[u8], target: &Agent, counter: &str) {
    // A new source address is needed for each call, because log lines are rate-limited for each address.
    static COUNT: AtomicU8 = AtomicU8::new(0);
    let host = 20 + COUNT.fetch_add(1, Ordering::Relaxed);
    let socket = UdpSocket::bind((net.ip(host), 0)).expect("a socket can be bound");
    let before = counter_value(target, counter);
    for sent in 1..=DATAGRAM_COUNT {
        socket.send_to(sample, target.gossip()).expect("a datagram can be sent");
        // Small batches prevent the loss of datagrams.
        if sent % 50 == 0 {
            poll_until(Duration::from_secs(5), || counter_value(target, counter) >= before + sent as u64);
        }
    }
    wait_until(soon(), &format!("{counter} counts every datagram"), || {
        match counter_value(target, counter) - before {
            count if count >= DATAGRAM_COUNT as u64 => Ok(()),
            count => Err(format!("{count} of {DATAGRAM_COUNT}")),
        }
    });
}

#[test]
fn script_gets_no_key_and_cannot_start_an_unencrypted_agent_by_mistake() {
    let net = Network::claim();
    let script = format!(
        "true\necho \"[${{SERF_ENCRYPT_KEY-unset}}]\"; grep -c hunter2 /proc/$$/cmdline\n\
         {} agent -check-config -node=other 2>&1; true",
        serf().display()
    );
    let spec = net.agent("n1", 1).flag(format!("-event-handler=query:show={script}"));
    let agent = spec.env("SERF_ENCRYPT_KEY", KEY).start();
    let output = agent.ctl(&["query", "-timeout=30s", "show"]);
    assert!(output.expect_success().contains("[]\n0\n"), "{output}");
    assert!(output.stdout.contains("SERF_ENCRYPT_KEY: it is empty"), "{output}");
}

#[test]
fn agents_with_another_key_or_label_are_rejected_with_a_reason() {
    let net = Network::claim();
    let sealed = encrypted(net.agent("sealed", 1)).start();
    let plain = net.agent("plain", 2).start();
    let key = |text: &str| format!("-encrypt={text}");
    // Flags of the rejected agent, agent that it contacts, error that the rejected agent prints, warning that the
    // contacted agent logs, and counter.
    let cases: [(&[String], &Agent, &str, &str, &str); 5] = [
        (
            &[key(OTHER_KEY), "-label=blue".into()],
            &sealed,
            "no installed keys could decrypt the message",
            "no installed keys could decrypt the message",
            "refused_undecryptable",
        ),
        (
            &[key(KEY), "-label=green".into()],
            &sealed,
            "the other side refused the request: its label 'green' is not the label of this cluster",
            "its label 'green' is not the label of this cluster",
            "refused_label",
        ),
        (
            &["-label=blue".into()],
            &sealed,
            "it is encrypted and encryption is not configured",
            "encryption is configured but it is not encrypted",
            "refused_plaintext",
        ),
        (
            &[key(KEY)],
            &plain,
            "encryption is configured but it is not encrypted",
            "it is encrypted and encryption is not configured",
            "refused_encrypted",
        ),
        (
            &["-label=green".into()],
            &plain,
            "the other side refused the request: its label 'green' is not the label of this cluster",
            "its label 'green' is not the label of this cluster",
            "refused_label",
        ),
    ];
    for (host, (flags, target, printed, logged, counter)) in (11..).zip(cases) {
        let spec = flags.iter().fold(net.agent("stranger", 3), |spec, flag| spec.flag(flag));
        let before = (counter_value(target, counter), target.log_count(logged));
        let output = spec.clone().join(target.gossip()).run();
        assert!(output.expect_failure().contains(printed), "{flags:?}: {output}");
        assert!(counter_value(target, counter) > before.0, "{counter} for {flags:?}");
        target.wait_logged_more(before.1, logged);

        // Tests datagrams as well: the rejected agent exchanges messages with another agent through a relay, and a
        // recorded datagram is then sent to the contacted agent.
        let relay = Relay::start(net.gossip(host), net.gossip(4));
        let peer = flags.iter().fold(net.agent("friend", 4), |spec, flag| spec.flag(flag));
        let peer = peer.flag(format!("-advertise={}", net.gossip(host))).start();
        let rejected = spec.join(net.gossip(host)).start();
        let sample = wait_until(soon(), "the rejected agent sends datagrams to its peer", || {
            let mut datagrams = relay.datagrams();
            // An agent without a key mistakes an encrypted datagram for a plain memberlist ping if the nonce begins
            // with one of these bytes, which happens in one of sixteen datagrams.
            datagrams.retain(|datagram| !matches!(datagram.get(1), Some(0x80..=0x8f)));
            datagrams.pop().ok_or("no datagram yet".to_string())
        });
        let lines = target.log_count(logged);
        send_repeatedly(&net, &sample, target, counter);
        let lines = target.wait_logged_more(lines, logged);
        assert!(lines <= MAX_LOG_LINES, "{lines} lines about {DATAGRAM_COUNT} datagrams with {flags:?}");
        drop((rejected, peer, relay));
    }
    for (agent, name) in [(&sealed, "sealed"), (&plain, "plain")] {
        assert_eq!(check_exact_members(&[agent], &[(name, "alive")]), Ok(()), "no rejected agent has joined");
    }
}

#[test]
fn damaged_and_repeated_packets_have_no_effect() {
    let net = Network::claim();
    let relay = Relay::start(net.gossip(12), net.gossip(2));
    let n1 = encrypted(net.agent("n1", 1)).start();
    let n2 = encrypted(net.agent("n2", 2)).flag(format!("-advertise={}", net.gossip(12))).join(net.gossip(1));
    let n2 = n2.start();
    let alive = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &alive));
    let sample = wait_until(soon(), "n1 sends a datagram to n2", || {
        relay.datagrams().pop().ok_or("not yet".to_string())
    });
    let label = b"\xf4\x04blue";
    assert!(sample.starts_with(label), "{sample:?}");

    let mut flipped = sample.clone();
    flipped[40] ^= 1;
    send_repeatedly(&net, &flipped, &n2, "refused_undecryptable");
    send_repeatedly(&net, &sample[..sample.len() - 1], &n2, "refused_undecryptable");
    send_repeatedly(&net, &sample[..label.len() + 20], &n2, "refused_malformed");
    send_repeatedly(&net, &sample[..4], &n2, "refused_header");
    send_repeatedly(&net, &[label, &sample[..]].concat(), &n2, "refused_header");
    send_repeatedly(&net, &sample[label.len()..], &n2, "refused_label");
    // Like memberlist, agents accept repeated packets. Their content is outdated, so it has no effect.
    send_repeatedly(&net, &sample, &n2, "datagrams_received");

    assert_eq!(check_exact_members(&[&n1, &n2], &alive), Ok(()));
    for agent in [&n1, &n2] {
        assert_eq!(agent.log_count("EventMemberFailed"), 0, "{}", agent.log());
        assert_eq!(agent.info("native", "incarnation").unwrap(), "1", "no agent had to refute a message");
    }
    let unreadable = n2.wait_logged_more(0, "no installed keys could decrypt the message");
    assert!(unreadable <= 2 * MAX_LOG_LINES, "{unreadable} lines about {} datagrams", 2 * DATAGRAM_COUNT);
}

/// Runs two agents behind recording relays and returns all data that they exchange.
fn record_traffic(adjust: impl Fn(AgentSpec) -> AgentSpec) -> String {
    let net = Network::claim();
    let relays = [1, 2].map(|host| Relay::start(net.gossip(10 + host), net.gossip(host)));
    let agent = |name, host: u8| {
        let spec = net.agent(name, host).tag("colour", "tag-crimson");
        adjust(spec.flag(format!("-advertise={}", net.gossip(10 + host)))).flag("-profile=local")
    };
    let n1 = agent("name-first", 1).start();
    let n2 =
        agent("name-second", 2).flag("-event-handler=query:question=echo answer-words").join(net.gossip(11));
    let n2 = n2.start();
    let alive = [("name-first", "alive"), ("name-second", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&n1, &n2], &alive));
    n1.ctl(&["event", "event-deploy", "payload-words"]).expect_success();
    let output = n1.ctl(&["query", "question", "asked-words"]);
    assert!(output.expect_success().contains("answer-words"), "{output}");
    wait_until(soon(), "the event arrives", || n2.logged("user-event: event-deploy"));
    wait_until(soon(), "the relays have recorded enough data", || {
        match relays.each_ref().map(|relay| (relay.datagrams().len(), relay.all_data().len())) {
            [(3.., 1000..), (3.., 1000..)] => Ok(()),
            seen => Err(format!("{seen:?}")),
        }
    });
    relays.iter().map(|relay| String::from_utf8_lossy(&relay.all_data()).into_owned()).collect()
}

const SECRETS: [&str; 8] = [
    "name-first",
    "name-second",
    "tag-crimson",
    "event-deploy",
    "payload-words",
    "question",
    "asked-words",
    "answer-words",
];

#[test]
fn encrypted_traffic_is_not_readable() {
    let traffic = record_traffic(encrypted);
    for secret in SECRETS {
        assert!(!traffic.contains(secret), "{secret} can be read");
    }
    assert!(traffic.contains("blue"), "the label is no secret");
    // Without encryption, the same data is readable. This shows that the recording works.
    let traffic = record_traffic(|spec| spec);
    for secret in SECRETS {
        assert!(traffic.contains(secret), "{secret} is not in the recorded data");
    }
}

/// Follows the documented migration: in each of three steps, all members are restarted one by one with the settings
/// of the step.
#[test]
fn encryption_can_be_enabled_in_a_running_cluster() {
    const TEN: u8 = 10;
    let net = Network::claim();
    let scratch = Scratch::new("migration");
    let key = format!("\"encrypt_key\": \"{KEY}\"");
    let steps = [
        format!("{{{key}, \"encrypt_verify_incoming\": false, \"encrypt_verify_outgoing\": false}}"),
        format!("{{{key}, \"encrypt_verify_incoming\": false}}"),
        format!("{{{key}}}"),
    ];
    let name = |host: u8| format!("n{host:02}");
    let plain = |host: u8| net.agent(&name(host), host).flag("-profile=local");
    let joining = |host: u8| plain(host).join(net.gossip(if host == 1 { 2 } else { 1 }));
    let mut agents: Vec<Agent> =
        (1..=TEN).map(|host| if host == 1 { plain(1).start() } else { joining(host).start() }).collect();
    let names: Vec<String> = (1..=TEN).map(name).collect();
    let alive: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "alive")).collect();
    let check_all_alive = |agents: &[Agent]| check_exact_members(&agents.iter().collect::<Vec<_>>(), &alive);
    wait_until(soon(), "the ten agents agree", || check_all_alive(&agents));

    for (step, settings) in steps.iter().enumerate() {
        let config = scratch.file(&format!("step{step}.json"), settings);
        for host in 1..=TEN {
            let at = usize::from(host) - 1;
            agents[at].signal(Signal::Interrupt);
            assert_eq!(agents[at].wait_exit(soon()).code(), Some(0), "a graceful leave");
            assert_no_failures(&agents[at]);
            agents[at] = joining(host).flag(format!("-config-file={config}")).start();
            let what = format!("{} is a member again after step {}", name(host), step + 1);
            wait_until(soon(), &what, || {
                check_statuses(&[&agents[(at + 5) % 10]], &[(&name(host), "alive")])
            });
        }
        wait_until(soon(), "all ten agents agree", || check_all_alive(&agents));
        agents[3].ctl(&["event", &format!("step{step}")]).expect_success();
        wait_until(soon(), "an event reaches all", || {
            let event = format!("user-event: step{step}");
            match agents.iter().filter(|agent| agent.log_count(&event) == 1).count() {
                10 => Ok(()),
                count => Err(format!("{count} agents received the event")),
            }
        });
    }
    agents.iter().for_each(assert_no_failures);
    for agent in &agents {
        let info = agent.ctl(&["info"]);
        assert!(
            !info.expect_success().contains("refused_"),
            "no message was refused during the migration: {info}"
        );
    }
    let rejected = net.agent("stranger", 11).join(net.gossip(1)).run();
    assert!(
        rejected.expect_failure().contains("it is encrypted and encryption is not configured"),
        "{rejected}"
    );
}

fn assert_no_failures(agent: &Agent) {
    let failures = agent.log_count("EventMemberFailed");
    assert_eq!(failures, 0, "{} reports failures:\n{}", agent.name(), agent.log());
}
