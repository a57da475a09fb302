//! Key rotation in an encrypted cluster: each step, the error messages, and the delivery of events during the
//! rotation.

use crate::harness::netns::Hosts;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::{Listener, client};
use crate::harness::{
    Agent, AgentSpec, CommandOutput, Network, Scratch, Signal, check_exact_members, serf_ctl, soon,
    wait_until, within,
};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const OLD: &str = "enjTwAFRe4IE71bOFhirzQ==";
const NEW: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";
/// Key that no agent has installed.
const UNKNOWN: &str = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";

/// Starts agents on the hosts .1, .2, … Each has its own keyring file with the old key.
fn start_with_keyrings(net: &Network, scratch: &Scratch, count: u8) -> Vec<Agent> {
    (1..=count)
        .map(|host| {
            let ring = scratch.file(&format!("ring{host}"), &format!("[\"{OLD}\"]"));
            let spec = net.agent(&format!("n{host}"), host).flag(format!("-keyring-file={ring}"));
            if host == 1 { spec.start() } else { spec.join(net.gossip(1)).start() }
        })
        .collect()
}

fn wait_for_all(agents: &[Agent]) {
    let alive: Vec<_> = agents.iter().map(|agent| (agent.name().to_string(), "alive")).collect();
    let alive: Vec<_> = alive.iter().map(|(name, status)| (name.as_str(), *status)).collect();
    wait_until(within(60), "all agents list all as alive", || {
        check_exact_members(&agents.iter().collect::<Vec<_>>(), &alive)
    });
}

/// Runs one step of a key rotation until it succeeds on all members. On a busy machine, responses can be lost; each
/// step may be repeated.
fn run_key_command(agent: &Agent, what: &str, key: &str) -> CommandOutput {
    wait_until(within(60), &format!("keys {what}"), || {
        let output = agent.ctl(&["keys", &format!("-{what}={key}")]);
        if output.code() == Some(0) { Ok(output) } else { Err(output.to_string()) }
    })
}

/// Returns the lines of `keys -list` that describe keys.
fn list_keys(agent: &Agent) -> Vec<String> {
    let output = wait_until(within(60), "all keys are listed", || {
        let output = agent.ctl(&["keys", "-list"]);
        if output.code() == Some(0) { Ok(output) } else { Err(output.to_string()) }
    });
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    output.expect_success().lines().filter(|line| line.contains('[')).map(words).collect()
}

#[test]
fn keys_can_be_rotated_and_survive_a_restart() {
    let net = Network::claim();
    let scratch = Scratch::new("rotation");
    let agents = start_with_keyrings(&net, &scratch, 5);
    wait_for_all(&agents);
    let check_keyrings = |expected: &[&str]| {
        for host in 1..=5 {
            let path = scratch.path().join(format!("ring{host}"));
            let lines: Vec<String> = expected.iter().map(|key| format!("  \"{key}\"")).collect();
            assert_eq!(fs::read_to_string(&path).unwrap(), format!("[\n{}\n]", lines.join(",\n")));
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }
    };

    assert_eq!(list_keys(&agents[2]), [format!("{OLD} [5/5] primary [5/5]")]);
    let output = run_key_command(&agents[0], "install", NEW);
    assert_eq!(
        output.expect_success(),
        "==> Installing key on all members...\n==> Successfully installed key!\n",
        "the output is the same as that of HashiCorp's program"
    );
    check_keyrings(&[OLD, NEW]);
    run_key_command(&agents[0], "install", NEW);
    assert_eq!(list_keys(&agents[1]), [format!("{NEW} [5/5]"), format!("{OLD} [5/5] primary [5/5]")]);

    let output = run_key_command(&agents[1], "use", NEW);
    assert_eq!(
        output.expect_success(),
        "==> Changing primary key on all members...\n==> Successfully changed primary key!\n"
    );
    check_keyrings(&[NEW, OLD]);
    assert_eq!(list_keys(&agents[1]), [format!("{NEW} [5/5] primary [5/5]"), format!("{OLD} [5/5]")]);

    let refused = agents[3].ctl(&["keys", &format!("-remove={NEW}")]);
    let said = refused.expect_failure();
    for name in ["n1", "n2", "n3", "n4", "n5"] {
        let line = format!("failed:  {name}  removing the primary key is not allowed");
        assert!(refused.stderr.lines().any(|l| l == line), "{said}");
    }
    assert!(refused.stderr.ends_with("Error removing key: 5/5 nodes reported failure\n"), "{said}");
    let unknown = agents[3].ctl(&["keys", &format!("-use={UNKNOWN}")]).expect_failure();
    assert!(
        unknown.contains("n3      requested key is not in the keyring")
            || unknown.contains("n3  requested key is not in the keyring"),
        "{unknown}"
    );
    let short = agents[3].ctl(&["keys", "-install=aHVzaA=="]).expect_failure();
    assert!(short.contains("key size must be 16, 24 or 32 bytes"), "{short}");
    let garbled = agents[3].ctl(&["keys", "-install=no key!"]).expect_failure();
    assert!(garbled.contains("Error installing key: illegal base64 data at input byte 2"), "{garbled}");
    for flags in [&["keys", "-list", "-use=x"][..], &["keys", "-install=x", "-remove=x"]] {
        let refused = agents[0].ctl(flags).expect_failure();
        assert_eq!(refused, "Only one of -install, -use, -remove, or -list allowed\n");
    }
    assert!(agents[0].ctl(&["keys"]).expect_failure().contains("Usage: serf-ctl keys [options]"));
    check_keyrings(&[NEW, OLD]);

    let output = run_key_command(&agents[4], "remove", OLD);
    assert_eq!(
        output.expect_success(),
        "==> Removing key on all members...\n==> Successfully removed key!\n"
    );
    check_keyrings(&[NEW]);
    let repeated = run_key_command(&agents[4], "remove", OLD);
    assert!(!repeated.expect_success().contains("Successfully"), "{repeated}");
    assert!(repeated.stderr.contains("no member that has responded had this key"), "{repeated}");
    assert_eq!(list_keys(&agents[0]), [format!("{NEW} [5/5] primary [5/5]")]);

    // After a restart, the agent uses the keys in its keyring file.
    let mut agents = agents;
    let mut last = agents.pop().unwrap();
    last.signal(Signal::Interrupt);
    last.wait_exit(soon());
    agents.push(last.spec().start());
    wait_for_all(&agents);
    for agent in &agents {
        let log = agent.log();
        assert!([OLD, NEW].iter().all(|key| !log.contains(key)), "a key was logged by {}", agent.name());
        assert_eq!(agent.log_count("EventMemberFailed"), 0, "{log}");
    }
}

#[test]
fn key_change_fails_if_the_keyring_cannot_be_written() {
    let net = Network::claim();
    let scratch = Scratch::new("unwritable");
    let agents = start_with_keyrings(&net, &scratch, 1);
    let directory = scratch.path().join("gone");
    fs::create_dir(&directory).unwrap();
    let ring = directory.join("ring");
    fs::write(&ring, format!("[\"{OLD}\"]")).unwrap();
    let n2 = net.agent("n2", 2).flag(format!("-keyring-file={}", ring.display())).join(net.gossip(1)).start();
    let alive = [("n1", "alive"), ("n2", "alive")];
    wait_until(soon(), "both agents agree", || check_exact_members(&[&agents[0], &n2], &alive));
    fs::remove_dir_all(&directory).unwrap();
    let refused = n2.ctl(&["keys", &format!("-install={NEW}")]);
    assert!(refused.expect_failure().contains("failed:  n2  Failed to write keyring file: "), "{refused}");
    assert!(refused.stderr.contains("Error installing key: 1/2 nodes reported failure"), "{refused}");
    assert_eq!(list_keys(&agents[0]), [format!("{NEW} [1/2]"), format!("{OLD} [2/2] primary [2/2]")]);
}

#[test]
fn key_commands_fail_without_encryption() {
    let net = Network::claim();
    let n1 = net.agent("n1", 1).start();
    let refused = n1.ctl(&["keys", "-list"]);
    assert_eq!(refused.code(), Some(1), "{refused}");
    assert_eq!(
        refused.stderr,
        "failed:  n1  Keyring is empty (encryption not enabled)\n\n\
         Failed to gather member keys: 1/1 nodes reported failure\n"
    );
    for change in ["install", "use", "remove"] {
        let refused = n1.ctl(&["keys", &format!("-{change}={NEW}")]);
        let line = "failed:  n1  No keyring to modify (encryption not enabled)\n\n";
        assert!(refused.expect_failure().contains(line), "{refused}");
    }
}

#[test]
fn truncated_key_list_is_reported() {
    let net = Network::claim();
    let scratch = Scratch::new("truncated");
    let config = scratch.file("small.json", "{\"query_response_size_limit\": 256}");
    let n1 =
        net.agent("n1", 1).flag(format!("-encrypt={OLD}")).flag(format!("-config-file={config}")).start();
    for key in [NEW, UNKNOWN, "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=", "AQEBAQEBAQEBAQEBAQEBAQ=="] {
        run_key_command(&n1, "install", key);
    }
    wait_until(soon(), "it warns that no file keeps them", || {
        n1.logged("The keys have changed in memory only")
    });
    let output = n1.ctl(&["keys", "-list"]);
    let shown = output.expect_success().lines().filter(|line| line.contains("[1/1]")).count();
    assert!((1..5).contains(&shown), "{output}");
    let warning = format!("truncated key list response, showing first {shown} of 5 keys");
    assert!(output.stderr.contains(&warning), "{output}");
    // A separate thread writes the log, so the line may appear later.
    wait_until(soon(), "the warning is logged once", || match n1.log_count(&warning) {
        1 => Ok(()),
        count => Err(format!("{count} lines")),
    });
}

#[test]
fn hashicorps_command_can_rotate_keys() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let scratch = Scratch::new("theirs");
    let agents = start_with_keyrings(&net, &scratch, 3);
    wait_for_all(&agents);
    let keys = |flag: &str| agents[0].ctl_with(&hashicorp, &["keys", flag]);
    for (flag, said) in [
        (format!("-install={NEW}"), "Successfully installed key!"),
        (format!("-use={NEW}"), "Successfully changed primary key!"),
        (format!("-remove={OLD}"), "Successfully removed key!"),
    ] {
        let output = keys(&flag);
        assert!(output.expect_success().contains(said), "{output}");
    }
    let output = keys("-list");
    let line = format!("{NEW}  [3/3]");
    assert!(
        output.expect_success().lines().any(|l| l == line) && !output.expect_success().contains(OLD),
        "{output}"
    );
    assert!(keys(&format!("-remove={}", &OLD[..20])).expect_failure().contains("key size must be"));
    let refused = keys(&format!("-remove={NEW}"));
    assert!(refused.expect_failure().contains("removing the primary key is not allowed"), "{refused}");
    assert!(refused.all_output().contains("Error removing key: 3/3 nodes reported failure"), "{refused}");
    assert_eq!(list_keys(&agents[2]), [format!("{NEW} [3/3] primary [3/3]")]);
}

/// Sends 50 events per second while `action` runs, and at least 250 events in total. Returns the result of `action`
/// and the number of events.
fn send_events_during<T>(sender: &Agent, action: impl FnOnce() -> T) -> (T, usize) {
    const PAUSE: Duration = Duration::from_millis(20);
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let events = scope.spawn(|| {
            let mut client = client(sender);
            let start = Instant::now();
            let mut sent = 0;
            while !over.load(Ordering::Relaxed) || sent < 250 {
                // A busy agent may refuse an event. The next attempt uses the same name.
                if client.event(format!("event{sent}"), b"payload", false).is_ok() {
                    sent += 1;
                }
                thread::sleep((PAUSE * sent as u32).saturating_sub(start.elapsed()));
            }
            sent
        });
        let result = action();
        over.store(true, Ordering::Relaxed);
        (result, events.join().expect("events are sent"))
    })
}

#[test]
fn no_event_is_lost_during_a_key_rotation() {
    const TWENTY: u8 = 20;
    let net = Network::claim();
    let scratch = Scratch::new("twenty");
    let mut agents = start_with_keyrings(&net, &scratch, TWENTY);
    // This agent is not running during the rotation.
    let ring = scratch.file("ring-away", &format!("[\"{OLD}\"]"));
    let snapshot = scratch.path().join("snapshot");
    let spec = net.agent("away", TWENTY + 1).flag(format!("-keyring-file={ring}"));
    let returning = spec.clone().flag(format!("-snapshot={}", snapshot.display())).flag("-rejoin");
    let mut absent = returning.clone().join(net.gossip(1)).start();
    wait_until(within(60), "all agents have joined", || match agents[7].members()?.len() {
        21 => Ok(()),
        count => Err(format!("{count} members")),
    });
    // A leave ends the snapshot, even if joins of the last milliseconds have not reached it yet.
    wait_until(soon(), "the snapshot contains the seed", || match fs::read_to_string(&snapshot) {
        Ok(text) if text.contains("alive: n1 ") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    absent.signal(Signal::Interrupt);
    absent.wait_exit(soon());
    agents[0].ctl(&["force-leave", "-prune", "away"]).expect_success();
    wait_for_all(&agents);

    let listeners: Vec<Listener> = agents.iter().map(|agent| Listener::new(agent, "user")).collect();
    let ((), sent) = send_events_during(&agents[5], || {
        run_key_command(&agents[0], "install", NEW);
        run_key_command(&agents[9], "use", NEW);
        run_key_command(&agents[19], "remove", OLD);
    });
    for listener in &listeners {
        listener.wait_for(sent, within(30));
        let mut received = BTreeMap::<String, usize>::new();
        listener
            .user_events()
            .into_iter()
            .for_each(|event| *received.entry(event.name.to_string()).or_default() += 1);
        let lost: Vec<String> =
            (0..sent).map(|n| format!("event{n}")).filter(|e| !received.contains_key(e)).collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
        assert!(received.values().all(|count| *count == 1), "an event was delivered twice: {received:?}");
    }
    wait_for_all(&agents);
    assert_eq!(list_keys(&agents[12]), [format!("{NEW} [20/20] primary [20/20]")]);
    for agent in &agents {
        assert_eq!(agent.log_count("EventMemberFailed"), 0, "{} reports a failure", agent.name());
    }

    // An agent with the old key cannot join any more, and its error message explains the reason.
    let reason = "no installed keys could decrypt the message \
                  (one of the two agents has a wrong key, or has missed a change of keys)";
    let rejected = spec.clone().join(net.gossip(1)).run();
    assert!(rejected.expect_failure().contains(reason), "{rejected}");
    wait_until(soon(), "the other members log the reason", || {
        agents[0].logged("no installed keys could decrypt the message")
    });
    let mut absent = returning.start();
    wait_until(soon(), "an agent that rejoins by itself logs the reason of its failure", || {
        let line = "Failed to re-join any previously known node; the last one: ";
        if absent.log().lines().any(|l| l.contains(line) && l.contains(reason)) {
            Ok(())
        } else {
            Err(absent.log())
        }
    });
    absent.signal(Signal::Terminate);
    absent.wait_exit(soon());
    fs::write(&ring, format!("[\"{NEW}\"]")).unwrap();
    agents.push(returning.start());
    wait_for_all(&agents);
}

/// Follows the steps of `serf help lock out`.
#[test]
fn member_is_excluded_by_new_keyring_files() {
    let net = Network::claim();
    let scratch = Scratch::new("exclusion");
    let mut agents = start_with_keyrings(&net, &scratch, 3);
    wait_for_all(&agents);
    let excluded = agents.pop().unwrap();
    for (host, agent) in (1..).zip(&mut agents) {
        agent.signal(Signal::Interrupt);
        agent.wait_exit(soon());
        scratch.file(&format!("ring{host}"), &format!("[\"{NEW}\"]"));
        *agent = agent.spec().start();
    }
    wait_for_all(&agents);
    excluded.ctl(&["join", &net.gossip(1).to_string(), &net.gossip(2).to_string()]).expect_failure();
    run_key_command(&agents[0], "install", UNKNOWN);
    wait_for_all(&agents);
    assert_eq!(fs::read_to_string(scratch.path().join("ring3")).unwrap(), format!("[\"{OLD}\"]"));
}

#[test]
fn key_command_reports_what_it_has_not_changed() {
    let net = Network::claim();
    let scratch = Scratch::new("unchanged");
    let start = |name, host| {
        let snapshot = format!("-snapshot={}/{name}", scratch.path().display());
        net.agent(name, host).flag(format!("-encrypt={OLD}")).flag(snapshot)
    };
    let a = start("a", 1).tag("failed", "0").flag(format!("-retry-join={}", net.gossip(2))).start();
    let warning = |flag: &str| {
        let output = a.ctl(&["keys", &format!("{flag}={NEW}")]);
        output.expect_success();
        output.stderr
    };
    assert!(warning("-install").contains("has not joined its cluster"));
    let mut b = start("b", 2).join(net.gossip(1)).start();
    wait_until(soon(), "b has joined", || {
        Some(warning("-install")).filter(String::is_empty).ok_or("a warning".into())
    });
    let twice = a.ctl(&["keys", "-remove", OLD, "-remove", NEW]);
    assert!(twice.expect_failure().contains("-remove has two different values"), "{twice}");
    a.ctl(&["keys", "-install", NEW, "-install", NEW]).expect_success();
    assert_eq!(warning("-remove"), "");
    b.kill();
    wait_until(soon(), "the command warns about b", || {
        let output = a.ctl(&["keys", "-install", NEW]);
        if output.stderr.contains("b may have missed this change") { Ok(()) } else { Err(output.to_string()) }
    });
}

#[test]
fn changes_refuse_to_lock_out_a_member_that_has_left_and_can_be_undone() {
    let net = Network::claim();
    let scratch = Scratch::new("left");
    let mut agents = start_with_keyrings(&net, &scratch, 2);
    wait_for_all(&agents);
    agents[1].stop(Signal::Interrupt);
    let output = agents[0].ctl(&["keys", "-install", NEW]);
    output.expect_success();
    assert!(output.stderr.starts_with("Warning: n2 may have missed this change"), "{output}");
    for (step, key) in [("-use", NEW), ("-remove", NEW)] {
        let refusal = agents[0].ctl(&["keys", step, key]).expect_failure();
        assert!(refusal.contains("n2 would miss") && refusal.contains("add -expect=1"), "{refusal}");
        agents[0].ctl(&["keys", "-expect=2", step, key]).expect_failure();
    }
    let refusal = agents[0].ctl(&["keys", "-rotate", "-expect=2"]).expect_failure();
    assert!(refusal.contains("n2 (left)") && refusal.contains("force-leave -prune"), "{refusal}");
    assert_eq!(read_keyring(&scratch, 1), [OLD, NEW]);

    for key in [NEW, OLD] {
        agents[0].ctl(&["keys", "-expect=1", "-use", key]).expect_success();
        assert_eq!(read_keyring(&scratch, 1)[0], key);
    }
    agents[1] = agents[1].spec().start();
    wait_for_all(&agents);
}

#[test]
fn step_waits_for_a_member_that_has_missed_the_previous_one() {
    let net = Network::claim();
    let scratch = Scratch::new("missed-step");
    let mut agents = start_with_keyrings(&net, &scratch, 2);
    for (missed, next, expected) in [
        (&["-install", NEW][..], ["-use", NEW], "only 1 of 2 members report this key"),
        (&["-expect=1", "-use", NEW], ["-remove", OLD], "1 of 2 members still encrypt with this key"),
    ] {
        wait_for_all(&agents);
        agents[1].stop(Signal::Interrupt);
        let run = |agent: &Agent, flags: &[&str]| agent.ctl(&[&["keys"], flags].concat());
        run(&agents[0], missed).expect_success();
        agents[1] = agents[1].spec().start();
        wait_for_all(&agents);
        let before = read_keyring(&scratch, 1);
        let refusal = run(&agents[0], &next).expect_failure();
        assert!(refusal.contains(expected), "{refusal}");
        assert_eq!(read_keyring(&scratch, 1), before);
        run(&agents[0], missed).expect_success();
    }
    agents[0].ctl(&["keys", "-remove", OLD]).expect_success();
    assert_eq!(read_keyring(&scratch, 2), [NEW]);
}

#[test]
fn changes_name_a_reaped_host_until_it_is_pruned() {
    let net = Network::claim();
    let scratch = Scratch::new("reaped");
    let settings = scratch.file("settings.json", r#"{"tombstone_timeout": "1s"}"#);
    let configure = |spec: AgentSpec| {
        let name = spec.gossip().ip();
        let ring = scratch.file(&format!("ring-{name}"), &format!("[\"{OLD}\"]"));
        let snapshot = format!("-snapshot={}/{name}", scratch.path().display());
        spec.flag(format!("-keyring-file={ring}")).flag(snapshot).flag(format!("-config-file={settings}"))
    };
    let [n1, n2, mut n3, mut n4] = net.cluster_with(["n1", "n2", "n3", "n4"], configure);
    let all_alive = ["n1", "n2", "n3", "n4"].map(|name| (name, "alive"));
    wait_until(soon(), "all agents agree", || check_exact_members(&[&n1, &n2, &n3], &all_alive));
    n3.stop(Signal::Interrupt);
    n4.stop(Signal::Interrupt);
    wait_until(soon(), "both are reaped", || check_exact_members(&[&n1, &n2], &all_alive[..2]));
    // A new host has no record of the reaps.
    let new = configure(net.agent("new", 5)).join(net.gossip(1)).start();
    let alive = ["n1", "n2", "new"].map(|name| (name, "alive"));
    wait_until(soon(), "the new host has joined", || check_exact_members(&[&n1, &n2, &new], &alive));
    for (agent, hosts) in [(&n1, &["n3", "n4"][..]), (&new, &["n3"])] {
        for flag in ["-rotate".into(), format!("-use={OLD}"), format!("-remove={NEW}")] {
            let refusal = agent.ctl(&["keys", &flag]).expect_failure();
            assert!(
                refusal.contains("locked out, such as") && refusal.contains("add -expect=3"),
                "{refusal}"
            );
            assert!(hosts.iter().all(|host| refusal.contains(host)), "{refusal}");
        }
    }
    let pruned = n1.ctl(&["force-leave", "-prune", "n3"]);
    assert_eq!((pruned.code(), pruned.stderr.as_str()), (Some(0), ""));
    assert!(n1.info("reaped", "n3").is_err());
}

#[test]
fn change_fails_if_a_host_has_just_fallen_silent() {
    let net = Network::claim();
    let scratch = Scratch::new("silent");
    let mut agents = start_with_keyrings(&net, &scratch, 3);
    wait_for_all(&agents);
    agents[2].signal(Signal::Stop);
    agents[0].ctl(&["keys", &format!("-use={OLD}")]).expect_failure();
    agents[2].signal(Signal::Continue);
}

fn read_keyring(scratch: &Scratch, host: u8) -> Vec<String> {
    serde_json::from_slice(&fs::read(scratch.path().join(format!("ring{host}"))).unwrap()).unwrap()
}

#[test]
fn rotation_needs_keyring_files_and_outlasts_a_restart_of_its_agent() {
    let net = Network::claim();
    let scratch = Scratch::new("rotate");
    let mut agents = start_with_keyrings(&net, &scratch, 2);
    let mut fileless = net.agent("n3", 3).flag(format!("-encrypt={OLD}")).join(net.gossip(1)).start();
    wait_until(soon(), "the command names the member without a file", || {
        if agents[1].members()?.len() < 3 {
            return Err("n3 is not listed".into());
        }
        let refusal =
            agents[1].ctl(&["keys", "-rotate", "-expect=3", "-assume-keyring-files"]).expect_failure();
        if refusal.contains("n3 (no keyring file)") { Ok(()) } else { Err(refusal) }
    });
    assert_eq!(read_keyring(&scratch, 1), [OLD]);
    fileless.signal(Signal::Terminate);
    fileless.wait_exit(soon());
    let ring = scratch.file("ring3", &format!("[\"{OLD}\"]"));
    agents.push(net.agent("n3", 3).flag(format!("-keyring-file={ring}")).join(net.gossip(1)).start());
    wait_for_all(&agents);

    let rpc_addr = format!("-rpc-addr={}", net.rpc(2));
    let output = thread::scope(|scope| {
        let command = scope.spawn(|| {
            Command::new(serf_ctl()).args(["keys", "-rotate", "-expect=3", &rpc_addr]).output().unwrap()
        });
        // The command pauses after this step.
        wait_until(soon(), "the primary key has changed", || {
            if read_keyring(&scratch, 2)[0] == OLD { Err("the old key".into()) } else { Ok(()) }
        });
        agents[1].signal(Signal::Terminate);
        agents[1].wait_exit(soon());
        agents[1] = agents[1].spec().start();
        command.join().unwrap()
    });
    assert!(output.status.success(), "{output:?}");
    let ring = read_keyring(&scratch, 1);
    assert!(ring.len() == 1 && ring[0] != OLD);
    assert!((2..=3).all(|host| read_keyring(&scratch, host) == ring));
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!printed.contains(&ring[0]) && !printed.contains(OLD), "{printed}");
}

#[test]
fn rotation_needs_the_number_of_members_if_the_list_may_be_incomplete() {
    let net = Network::claim();
    let scratch = Scratch::new("forgotten");
    let spec = |name: &str, host| {
        let ring = scratch.file(&format!("ring{host}"), &format!("[\"{OLD}\"]"));
        let snapshot = scratch.path().join(name);
        net.agent(name, host)
            .flag(format!("-keyring-file={ring}"))
            .flag(format!("-snapshot={}", snapshot.display()))
    };
    let refusal = |agent: &Agent, flag: &str| agent.ctl(&["keys", "-rotate", flag]).expect_failure();
    let mut agents = vec![spec("n1", 1).start()];
    assert!(refusal(&agents[0], "-timeout=1m").contains("lists no other member"));
    agents.push(spec("n2", 2).join(net.gossip(1)).start());
    wait_for_all(&agents);
    wait_until(soon(), "the snapshot lists the member", || {
        match fs::read_to_string(scratch.path().join("n1")) {
            Ok(text) if text.contains("# date") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });

    let rotate = |agent: &Agent| {
        let output = agent.ctl(&["keys", "-rotate"]);
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    };
    wait_until(soon(), "the new host has copied the list of the founder", || rotate(&agents[1]));

    // Without -rejoin, the leave erases the lists. Another restart must not erase the doubt.
    let specs = [agents[0].spec().clone(), agents[1].spec().clone()];
    for signal in [Signal::Interrupt, Signal::Terminate] {
        agents.iter_mut().for_each(|agent| agent.stop(signal));
        agents = specs.iter().map(|spec| spec.start()).collect();
        wait_for_all(&agents);
        assert!(refusal(&agents[0], "-timeout=1m").contains("add -expect=2"));
    }
    assert!(refusal(&agents[0], "-expect=3").contains("only 2 of the 3 expected members"));
    agents[0].ctl(&["keys", "-rotate", "-expect=2"]).expect_success();
}

/// The paused agent gets no packets, and afterwards no connections, so that it learns nothing by chance.
#[test]
fn rotation_after_a_pause_waits_for_a_host_that_has_joined_and_failed_meanwhile() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let scratch = Scratch::new("paused");
    let spec = |name: &str, host| {
        let ring = scratch.file(&format!("ring{host}"), &format!("[\"{OLD}\"]"));
        let snapshot = format!("-snapshot={}", scratch.path().join(name).display());
        hosts.agent(name, host).flag(format!("-keyring-file={ring}")).flag(snapshot)
    };
    let filter = |rule: &str| {
        let chain = "add chain ip t in { type filter hook input priority 0; }";
        let rules = format!("flush ruleset; add table ip t; {chain}; add rule ip t in {rule}");
        assert!(hosts.command("nft", 1).arg(rules).status().unwrap().success());
    };
    let n2 = spec("n2", 2).start();
    let mut n1 = spec("n1", 1).join(hosts.gossip(2)).start();
    let wait_for_complete_list = |agent: &Agent| {
        wait_until(soon(), "the agent trusts its list", || match agent.info("serf", "has_lost_list")? {
            text if text == "false" => Ok(()),
            text => Err(text),
        });
    };
    wait_for_complete_list(&n1);
    n1.signal(Signal::Stop);
    filter("drop");
    let mut n3 = spec("n3", 3).join(hosts.gossip(2)).start();
    n3.kill();
    wait_until(soon(), "both hosts have failed", || {
        check_exact_members(&[&n2], &[("n1", "failed"), ("n2", "alive"), ("n3", "failed")])
    });

    filter("tcp dport 7946 drop; add rule ip t in tcp sport 7946 drop");
    n1.signal(Signal::Continue);
    n1.wait_logged(1, "This process did not run");
    let refusal = n1.ctl(&["keys", "-rotate", "-timeout=2s"]).expect_failure();
    assert!(refusal.contains("add -expect="), "{refusal}");
    filter("tcp dport 7946 drop");
    wait_for_complete_list(&n1);
    let refusal = n1.ctl(&["keys", "-rotate"]).expect_failure();
    assert!(refusal.contains("n3 (failed)"), "{refusal}");
    assert_eq!(read_keyring(&scratch, 2), [OLD]);
}

#[test]
fn rotation_needs_the_number_of_members_if_no_agent_has_a_snapshot() {
    let net = Network::claim();
    let scratch = Scratch::new("snapshotless");
    let agents = start_with_keyrings(&net, &scratch, 2);
    wait_for_all(&agents);
    assert!(agents[0].ctl(&["keys", "-rotate"]).expect_failure().contains("add -expect=2"));
}

#[test]
fn rotation_is_refused_while_the_agent_sends_unencrypted_messages() {
    let net = Network::claim();
    let scratch = Scratch::new("unencrypted");
    let ring = scratch.file("ring", &format!("[\"{OLD}\"]"));
    let settings = scratch.file("settings.json", r#"{"encrypt_verify_outgoing": false}"#);
    let spec =
        net.agent("n1", 1).flag(format!("-keyring-file={ring}")).flag(format!("-config-file={settings}"));
    let refusal = spec.start().ctl(&["keys", "-rotate", "-expect=1"]).expect_failure();
    assert!(refusal.contains("would send the keys unencrypted"), "{refusal}");
}
