//! `serf event` on an agent that is alone: when the command waits, when it warns or fails, and whether the warning
//! comes true.

use crate::harness::event_records::EventRecords;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, CommandOutput, Network, Signal, check_statuses, soon, wait_until};
use serde_json::Value;
use std::{slice, thread};

/// Sends an event with `serf-ctl`, checks the exit status and the standard output, and returns standard error.
#[track_caller]
fn send(agent: &Agent, name: &str) -> String {
    let output = agent.ctl(&["event", "-coalesce=false", name, "p"]);
    assert_eq!(output.expect_success(), format!("Event '{name}' dispatched! Coalescing enabled: false\n"));
    output.stderr
}

#[track_caller]
fn wait_for_last_event(records: &EventRecords, agent: &Agent, event: &str) {
    wait_until(soon(), event, || records.check_last_event(slice::from_ref(agent), event));
}

#[test]
fn event_of_an_agent_that_has_never_joined_stays_on_its_host() {
    let net = Network::claim();
    let records = EventRecords::new();
    let cluster = records.configure(net.agent("cluster", 1)).start();
    assert!(send(&cluster, "without-seeds").contains("only this host"));
    let lone = records.configure(net.agent("lone", 2)).flag(format!("-retry-join={}", net.gossip(9))).start();

    // Both commands wait for the join, so they run at the same time.
    let as_json: CommandOutput = thread::scope(|scope| {
        let as_json = scope.spawn(|| lone.ctl(&["event", "-format=json", "-coalesce=false", "early", "p"]));
        let error = lone.ctl(&["event", "-coalesce=false", "early", "p"]).expect_failure();
        assert!(error.contains("only this host"), "{error}");
        as_json.join().unwrap()
    });
    assert_eq!(as_json.code(), Some(1));
    let report: Value = serde_json::from_str(&as_json.stderr).unwrap();
    assert!(report["error"].as_str().unwrap().contains("only this host"), "{report}");
    let own_seed = net.agent("own-seed", 3).flag(format!("-retry-join={}", net.gossip(3))).start();
    assert!(send(&own_seed, "first").contains("only this host"));

    lone.ctl(&["join", &cluster.gossip().to_string()]).expect_success();
    assert_eq!(send(&lone, "late"), "");
    wait_for_last_event(&records, &cluster, "late p");
    assert_eq!(records.events("cluster"), ["without-seeds p", "late p"]);
    wait_for_last_event(&records, &lone, "late p");
    assert_eq!(records.events("lone"), ["early p", "early p", "late p"]);
}

#[test]
fn event_of_a_member_that_is_cut_off_arrives_later() {
    let net = Network::claim();
    let records = EventRecords::new();
    let mut peer = records.configure_with_snapshot(net.agent("peer", 1)).start();
    let seed = format!("-retry-join={}", peer.gossip());
    let mut member = records.configure_with_snapshot(net.agent("member", 2)).flag(seed).start();
    assert_eq!(send(&member, "connected"), "");
    wait_for_last_event(&records, &peer, "connected p");
    peer.stop(Signal::Interrupt);
    wait_until(soon(), "the peer has left", || check_statuses(&[&member], &[("peer", "left")]));
    let warning = send(&member, "lost");
    assert!(warning.contains("only if this agent keeps running"), "{warning}");

    // The restarted agent knows its cluster only from its snapshot.
    member.stop(Signal::Terminate);
    let member = member.spec().start();
    assert_eq!(send(&member, "delayed"), warning);
    let peer = peer.spec().start();
    wait_for_last_event(&records, &peer, "delayed p");
    assert_eq!(records.events("peer"), ["connected p", "delayed p"]);
}

#[test]
fn event_waits_for_a_join_in_progress() {
    let net = Network::claim();
    let records = EventRecords::new();
    let mut seed = records.configure(net.agent("seed", 1)).start();
    // The kernel accepts the connection of the join, but the seed responds only after its pause.
    seed.signal(Signal::Stop);
    let joining = net.agent("joining", 2).flag(format!("-retry-join={}", seed.gossip())).start();
    let clients_before = joining.log_count("Accepted client");
    thread::scope(|scope| {
        let command = scope.spawn(|| send(&joining, "first"));
        wait_until(soon(), "the command has connected", || {
            let clients = joining.log_count("Accepted client");
            if clients > clients_before { Ok(()) } else { Err(joining.log()) }
        });
        seed.signal(Signal::Continue);
        assert_eq!(command.join().unwrap(), "");
    });
    wait_for_last_event(&records, &seed, "first p");
}

#[test]
fn agent_that_does_not_report_its_seeds_causes_no_warning() {
    let Some(program) = hashicorp_serf() else { return };
    let net = Network::claim();
    assert_eq!(send(&net.agent("other", 1).program(&program).start(), "alone"), "");
}
