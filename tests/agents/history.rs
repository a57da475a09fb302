//! `serf history`, its file, and the lines of the log about other members.

use crate::harness::disk::Disk;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, Network, Scratch, Signal, check_statuses, soon, wait_until};
use serde_json::Value;
use std::fs;

/// Returns the lines of `serf history` without their times, and with single spaces.
fn story(agent: &Agent, flags: &[&str]) -> Vec<String> {
    let printed = agent.ctl(&[&["history"], flags].concat());
    let shorten = |line: &str| line.split_whitespace().skip(3).collect::<Vec<_>>().join(" ");
    printed.expect_success().lines().map(shorten).collect()
}

fn wait_for_story(agent: &Agent, flags: &[&str], expected: &[&str]) {
    wait_until(soon(), &format!("the history is {expected:?}"), || match story(agent, flags) {
        lines if lines == expected => Ok(()),
        lines => Err(lines.join("\n")),
    });
}

fn set_tag(agent: &Agent, pair: &str) {
    agent.ctl(&["tags", &format!("-set={pair}")]).expect_success();
}

fn wait_for_file(directory: &Scratch, text: &str) {
    wait_until(soon(), "the entry is written", || {
        let content = fs::read_to_string(directory.path().join("snapshot.timeline")).unwrap_or_default();
        if content.contains(text) { Ok(()) } else { Err(content) }
    });
}

fn snapshot_flag(directory: &Scratch) -> String {
    format!("-snapshot={}/snapshot", directory.path().display())
}

#[test]
fn failed_check_and_failed_host_outlast_a_flapping_tag_and_a_kill_of_the_observer() {
    let net = Network::claim();
    let directory = Scratch::new("history-night");
    let mut observer = net.agent("a", 1).flag(snapshot_flag(&directory)).start();
    let survivor = net.agent("b", 2).join(net.gossip(1)).start();
    wait_for_story(&observer, &[], &["a agent started", "b joined"]);
    let mut dying = net.agent("c", 3).tag("disk", "passing").join(net.gossip(1)).start();
    wait_for_story(&observer, &["-node=c"], &["c joined"]);
    assert_eq!(story(&dying, &[]), ["c agent started"], "the first join has entries");

    set_tag(&dying, "disk=critical");
    observer.wait_logged(1, "[WARN] agent: Check 'disk' on c has changed to critical");
    dying.kill();
    observer.wait_logged(1, &format!("[WARN] agent: Member c at {} has failed", net.gossip(3).ip()));
    observer.logged("[INFO] serf: EventMemberFailed: c ").unwrap();
    for number in 1..=40 {
        set_tag(&observer, &format!("noise={number}"));
    }
    wait_for_file(&directory, r#""39","40""#);
    let before = story(&observer, &[]);
    assert_eq!(before[2..5], ["c joined", "c disk passing -> critical", "c failed"]);
    assert!(before[5].starts_with("a noise 8 -> 9 (and 8 earlier changes since 20"), "{before:?}");
    assert_eq!(before.len(), 5 + 32);

    observer.kill();
    let observer = observer.spec().start();
    wait_until(soon(), "the observer has rejoined", || check_statuses(&[&observer], &[("b", "alive")]));
    set_tag(&survivor, "role=db");
    let after = ["a agent started", "b role (none) -> db"];
    wait_for_story(&observer, &[], &before.iter().map(String::as_str).chain(after).collect::<Vec<_>>());

    let status: Value = serde_json::from_str(&observer.ctl(&["status", "-format=json"]).stdout).unwrap();
    assert_eq!(status["failed"][0]["name"], "c", "{status}");
    assert!(status["failed"][0]["since"].as_str().unwrap().ends_with('Z'), "{status}");
    let advice = status["attention"][0]["advice"].as_str().unwrap();
    assert!(advice.starts_with("Check the host and its agent. If it will not return: "), "{advice}");
}

#[test]
fn stop_of_the_agent_and_return_of_a_member_in_the_meantime_are_listed() {
    let net = Network::claim();
    let directory = Scratch::new("history-return");
    let other = net.agent("b", 2).start();
    let mut returning = net.agent("c", 3).join(net.gossip(2)).start();
    let spec = net.agent("a", 1).flag(snapshot_flag(&directory)).flag("-rejoin").join(net.gossip(2));
    let mut observer = spec.start();
    returning.stop(Signal::Interrupt);
    wait_for_story(&observer, &[], &["a agent started", "c left"]);
    observer.stop(Signal::Interrupt);
    let _returned = returning.spec().start();
    wait_until(soon(), "c is back", || check_statuses(&[&other], &[("c", "alive")]));
    let expected = ["a agent started", "c left", "a left", "a agent stopped", "a agent started", "c joined"];
    wait_for_story(&spec.start(), &[], &expected);
}

#[test]
fn flags_select_entries_and_texts_of_members_cannot_forge_lines() {
    let net = Network::claim();
    let agent = net.agent("a", 1).start();
    set_tag(&agent, "note=one\ntwo\x1b[2J");
    wait_for_story(
        &agent,
        &["-node=a", "-node=b"],
        &["a agent started", r"a note (none) -> one\ntwo\u{1b}[2J"],
    );
    for flag in ["-node=unknown", "-since=1ns"] {
        wait_until(soon(), "the list is empty", || {
            let printed = agent.ctl(&["history", "-format=json", flag]);
            let is_empty = serde_json::from_str::<Value>(printed.expect_success()).unwrap()["entries"]
                == Value::Array(vec![]);
            if is_empty && printed.stderr.is_empty() { Ok(()) } else { Err(printed.to_string()) }
        });
    }
    let printed = agent.ctl(&["history", "-since=12h"]);
    assert_eq!(printed.expect_success().lines().count(), 2);
    assert!(printed.stderr.contains("the history begins only at 20"), "{printed}");
    for duration in ["yesterday", "12", "-1h", ""] {
        let printed = agent.ctl(&["history", &format!("-since={duration}")]).expect_failure();
        assert!(printed.contains("for flag -since: expected a duration"), "{printed}");
    }
}

#[test]
fn cut_file_and_full_disk_lose_nothing_else() {
    let net = Network::claim();
    let directory = Scratch::new("history-file");
    let Some(disk) = Disk::mount(directory.path(), "256k") else { return };
    let failure = r#"[1000,"b","failed",null,null,null,0,null]"#;
    directory.file("snapshot.timeline", &format!("900\n{failure}\n{}", &failure[..20]));
    let mut agent = net.agent("a", 1).flag(snapshot_flag(&directory)).start();
    wait_for_file(&directory, "start");
    let printed = agent.ctl(&["history", "-node=unknown"]);
    assert!(
        printed.stderr.contains("1970-01-01 00:00:00 UTC, because older entries were dropped"),
        "{printed}"
    );

    disk.fill();
    set_tag(&agent, "x=1");
    agent.wait_logged(1, "Failed to store the entries for 'serf history'");
    disk.free_space();
    agent.stop(Signal::Terminate);
    let expected = ["b failed", "a agent started", "a x (none) -> 1", "a agent stopped", "a agent started"];
    wait_for_story(&agent.spec().start(), &[], &expected);
}

#[test]
fn agent_without_a_history_is_named_as_the_cause() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let printed = net.agent("a", 1).program(&hashicorp).start().ctl(&["history"]).expect_failure();
    assert!(printed.contains("This agent keeps no history"), "{printed}");
}
