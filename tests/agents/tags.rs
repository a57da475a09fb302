//! Tag changes while the agent runs, the tags file, and the RPC socket in the file system.

use crate::harness::{Agent, Network, Scratch, Signal, run, run_with_env, serf_ctl, soon, wait_until};
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// Returns the tags of a member as another agent lists them, for example `a=b,c=d`.
fn tags_of(member: &str, viewer: &Agent) -> Result<String, String> {
    let members = viewer.members()?;
    let member = members.iter().find(|m| m.name == member).ok_or_else(|| format!("no {member}"))?;
    Ok(member.tags.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","))
}

#[track_caller]
fn wait_for_tags(member: &str, viewer: &Agent, expected: &str) {
    wait_until(soon(), &format!("{} sees {member} with {expected}", viewer.name()), || {
        match tags_of(member, viewer) {
            Ok(tags) if tags == expected => Ok(()),
            Ok(tags) => Err(format!("found {tags}")),
            Err(why) => Err(why),
        }
    });
}

#[test]
fn tags_can_be_changed_while_the_agent_runs() {
    let net = Network::claim();
    let one = net.agent("one", 1).tag("role", "web").tag("rack", "7").start();
    let events = Scratch::new("updates");
    let record = events.path().join("record");
    let two = net.agent("two", 2).flag(format!("-event-handler=member-update=cat >> {}", record.display()));
    let two = two.join(net.gossip(1)).start();
    wait_for_tags("one", &two, "rack=7,role=web");

    let output = one.ctl(&["tags", "-set", "role=db", "-set=odd= a=b ", "-delete", "rack", "-delete=none"]);
    assert_eq!(output.expect_success(), "Successfully updated agent tags\n");
    wait_for_tags("one", &one, "odd= a=b ,role=db");
    wait_for_tags("one", &two, "odd= a=b ,role=db");
    wait_until(soon(), "the handler receives the update", || {
        let received = fs::read_to_string(&record).unwrap_or_default();
        if received.contains("one\t") && received.contains("role=db") {
            Ok(())
        } else {
            Err(format!("{received:?}"))
        }
    });

    let long = format!("long={}", "x".repeat(600));
    for (args, error) in [
        (vec!["tags"], "At least one tag"),
        (vec!["tags", "-set=novalue"], "Invalid tag: 'novalue' (expected key=value)"),
        (vec!["tags", "-delete=role", "-set", &long], "Encoded length of tags exceeds limit of 512 bytes"),
    ] {
        assert!(one.ctl(&args).expect_failure().contains(error), "{args:?}");
    }
    wait_for_tags("one", &two, "odd= a=b ,role=db");
}

#[test]
fn tags_file_preserves_tags_across_restarts() {
    let net = Network::claim();
    let scratch = Scratch::new("tags-file");
    let file = scratch.path().join("tags.json");
    let spec = net.agent("one", 1).flag(format!("-tags-file={}", file.display()));
    let mut one = spec.start();
    assert!(!file.exists(), "the file is not created before there is a tag");
    one.ctl(&["tags", "-set=role=web", "-set=rack=7"]).expect_success();
    one.ctl(&["tags", "-delete=rack"]).expect_success();
    assert_eq!(fs::read_to_string(&file).unwrap(), "{\n  \"role\": \"web\"\n}");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    one.kill();

    let one = spec.start();
    wait_for_tags("one", &one, "role=web");
    one.wait_logged(1, "Restored 1 tag(s) from ");

    // If the tags file cannot be written, the tags change nevertheless, and the command reports the error.
    drop(one);
    fs::remove_dir_all(scratch.path()).unwrap();
    fs::create_dir(scratch.path()).unwrap();
    fs::write(&file, "{\"role\": \"db\"}").unwrap();
    let one = spec.start();
    fs::remove_dir_all(scratch.path()).unwrap();
    let output = one.ctl(&["tags", "-set=role=web"]);
    assert!(output.expect_failure().contains("Error setting tags: Failed to write tags file: "), "{output}");
    wait_for_tags("one", &one, "role=web");
}

#[test]
fn invalid_tags_file_prevents_the_start() {
    let net = Network::claim();
    let scratch = Scratch::new("bad-tags");
    let file = scratch.path().join("tags.json");
    let spec = net.agent("one", 1).flag(format!("-tags-file={}", file.display()));
    fs::write(&file, "{\"role\": 3}").unwrap();
    let refused = spec.run();
    let error = format!(
        "Error in tags file '{}', line 1, column 10: expected a text, found integer `3`",
        file.display()
    );
    assert!(refused.expect_failure().contains(&error), "{refused}");
    // The file overrides configured tags, and does not store them.
    fs::write(&file, r#"{"rack": "2"}"#).unwrap();
    let both = spec.tag("role", "web").tag("rack", "1").start();
    both.ctl(&["tags", "-set=new=1"]).expect_success();
    assert!(both.ctl(&["members"]).expect_success().contains("new=1,rack=2,role=web"));
    assert!(!fs::read_to_string(&file).unwrap().contains("role"));
}

#[test]
fn commands_can_use_a_unix_socket() {
    let net = Network::claim();
    let scratch = Scratch::new("socket");
    let socket = scratch.path().join("serf.sock");
    let address = format!("unix:{}", socket.display());
    let spec = net.agent("one", 1).flag(format!("-rpc-addr={address}"));
    let mut one = spec.spawn();
    let members = || run(&serf_ctl(), ["members", &format!("-rpc-addr={address}")]);
    wait_until(soon(), "the agent replies at the socket", || {
        let output = members();
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    });
    assert!(members().expect_success().starts_with("one "));
    assert_eq!(fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    one.wait_logged(1, &format!("RPC addr: '{address}'"));

    // The socket path can also be set in the environment. A socket file that a killed agent left behind is replaced.
    one.kill();
    assert!(socket.exists());
    let mut one = spec.spawn();
    wait_until(soon(), "the agent replies at the socket again", || {
        let output = run_with_env(&serf_ctl(), ["members"], &[("SERF_RPC_ADDR", &address)]);
        if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
    });
    one.signal(Signal::Terminate);
    one.wait_exit(soon());
    assert!(!socket.exists(), "the agent removes the socket when it exits");
}

#[test]
fn member_that_returns_with_other_tags_during_other_events_causes_an_event() {
    let net = Network::claim();
    let scratch = Scratch::new("returning");
    let seen = scratch.path().join("seen");
    let handler = format!("-event-handler=member-join,member-update=cat >> {}", seen.display());
    let n1 = net.agent("n1", 1).flag(handler).start();
    let start = |port| net.agent("n2", 2).tag("port", port).join(net.gossip(1)).start();
    let has_seen = |tag: &str| {
        let text = std::fs::read_to_string(&seen).unwrap_or_default();
        if text.contains(tag) { Ok(()) } else { Err(text) }
    };
    let mut n2 = start("80");
    wait_until(soon(), "the handler receives the join", || has_seen("port=80\n"));
    // This event begins a burst, in which the leave and the return are coalesced.
    n1.ctl(&["tags", "-set", "x=1"]).expect_success();
    n2.signal(Signal::Interrupt);
    n2.wait_exit(soon());
    let _n2 = start("8080");
    wait_until(soon(), "the handler receives the new tag", || has_seen("port=8080\n"));
}

#[test]
fn command_for_the_own_member_refuses_the_name_of_another_one() {
    let net = Network::claim();
    let agents = [("a", 1), ("b", 2)].map(|(name, host)| net.agent(name, host).start());
    agents[1].ctl(&["join", &net.gossip(1).to_string()]).expect_success();
    for command in [&["leave"][..], &["tags", "-set", "a=b"]] {
        for other in [agents[0].name(), "A.example.com", &net.ip(1).to_string()] {
            let output = agents[1].ctl(&[command, &[other]].concat());
            assert!(output.expect_failure().contains("Run it on that host"), "{output}");
        }
    }
    assert!(agents[1].ctl(&["tags", "-delete", "a=b"]).stderr.contains("only the key"));
    let output = agents[1].ctl(&["tags", "-format=json", "-set", "a=b", agents[1].name()]);
    assert!(
        output.expect_success().contains("\"a\"") && output.stderr.starts_with("{\"warning\":"),
        "{output}"
    );
}
