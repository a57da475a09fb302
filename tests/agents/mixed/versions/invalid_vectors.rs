//! Fake members with invalid protocol version vectors.

use super::{FOUR, HASHICORP_VERSIONS, THREE, assert_compatible, check_protocol, spec, start_three_agents};
use crate::harness::fake_member::FakeMember;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::counter;
use crate::harness::{Agent, Network, check_exact_members, check_statuses, soon, wait_until};
use crate::mixed::check_handled_once;
use serf::model::{Incarnation, Versions};
use serf::wire::message::{Message, PeerRow, PeerState};
use serf::wire::stream::StreamMessage;
use serf::wire::{Dialect, encode};
use std::assert_matches;
use std::time::Instant;

const BOTH: [Dialect; 2] = [Dialect::Native, Dialect::Hashicorp];
/// Vectors that every agent has to reject, for example because a minimum exceeds its maximum.
const INVALID_VERSIONS: [[u8; 6]; 5] =
    [[0; 6], [5, 1, 2, 2, 5, 5], [3, 9, 3, 2, 5, 5], [1, 4, 2, 2, 4, 4], [1, 5, 2, 2, 5, 9]];
const REFUSAL: &str = "Ignoring what is said of";

/// Checks that an agent has logged its refusal of a member, and at most once per minute since `start`.
fn check_logged_rarely(agent: &Agent, about: &str, start: Instant) {
    let count = || agent.log_count(&format!("{REFUSAL} '{about}'"));
    wait_until(soon(), "the refusal is logged", || {
        if count() > 0 { Ok(()) } else { Err("no refusal is logged".into()) }
    });
    let logged = count();
    let maximum = 1 + start.elapsed().as_secs() / 60;
    assert!(logged as u64 <= maximum, "refusals of {about}: {logged}, at most {maximum}");
}

/// Encodes an alive message in HashiCorp's dialect with a version vector of only `length` bytes.
fn with_short_vector(member: &FakeMember, incarnation: u32, length: u8) -> Vec<u8> {
    let mut bytes = encode(Dialect::Hashicorp, &Message::from(member.alive(incarnation, HASHICORP_VERSIONS)));
    let at =
        bytes.windows(4).position(|w| w == b"Vsn\xa6").expect("the message contains a version vector") + 3;
    bytes[at] = 0xa0 | length;
    bytes.drain(at + 1 + usize::from(length)..at + 7);
    bytes
}

#[test]
fn invalid_version_vector_is_rejected_without_side_effects() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let agents = start_three_agents(&hashicorp, &net);
    let all = agents.each_ref();
    let [o1, o2, h1] = all;

    let start = Instant::now();
    // Sends the invalid vectors by gossip in both dialects. Each message has a new incarnation, because agents ignore
    // repeated messages without checking them.
    let invalid_member = FakeMember::start("unfit", net.gossip(9), INVALID_VERSIONS[0]);
    let mut sent = 0;
    while counter(o1, "refused_malformed") < 200 {
        for versions in INVALID_VERSIONS {
            for dialect in BOTH {
                let alive = Message::from(invalid_member.alive(1 + sent, versions));
                invalid_member.send(o1.gossip(), &encode(dialect, &alive));
            }
        }
        for length in 0..6 {
            invalid_member.send(o1.gossip(), &with_short_vector(&invalid_member, 1 + sent, length));
        }
        sent += 1;
        assert!(sent < 10_000, "the refused messages are counted");
    }
    // A join in either direction is refused with the reason.
    let why = invalid_member.join(o1.gossip(), Dialect::Hashicorp, vec![]);
    let expected = "cannot be a member: its protocol versions make no sense";
    assert_matches!(&why, StreamMessage::Error(why) if why.contains(expected));
    let refused = o1.ctl(&["join", &net.gossip(9).to_string()]);
    assert!(refused.expect_failure().contains(expected), "{refused}");
    // A push/pull that contains invalid members also contains a valid member.
    let valid_member = FakeMember::start("s", net.gossip(10), HASHICORP_VERSIONS);
    let invalid_row = |state, versions| PeerRow {
        state,
        versions: Versions::from_bytes(versions),
        incarnation: Incarnation(3),
        ..invalid_member.row()
    };
    let known_row = |of: &str, versions| {
        let host = if of == "o2" { o2 } else { h1 };
        PeerRow {
            node: serf::model::NodeName::new(of).unwrap(),
            addr: host.gossip(),
            ..invalid_row(PeerState::Dead, versions)
        }
    };
    let mut other_rows = Vec::new();
    for versions in INVALID_VERSIONS {
        other_rows.extend(
            [PeerState::Alive, PeerState::Suspect, PeerState::Dead, PeerState::Left]
                .map(|s| invalid_row(s, versions)),
        );
        other_rows.extend(["o2", "h1"].map(|of| known_row(of, versions)));
    }
    let response = valid_member.join(o1.gossip(), Dialect::Hashicorp, other_rows);
    assert_matches!(
        response,
        StreamMessage::PushPull(_),
        "an invalid entry must not block the join: {response:?}"
    );

    wait_until(soon(), "all agents list the valid member", || check_exact_members(&all, &FOUR));
    // Joins and push/pulls still work with both implementations.
    let o3 = spec(&net, "o3", 4).join(o1.gossip()).start();
    let h2 = spec(&net, "h2", 5).program(&hashicorp).join(o1.gossip()).start();
    h2.ctl(&["join", &h1.gossip().to_string()]).expect_success();
    o3.ctl(&["join", &h1.gossip().to_string()]).expect_success();
    let six = [&FOUR[..], &[("h2", "alive"), ("o3", "alive")]].concat();
    let all_agents = [o1, o2, h1, &o3, &h2];
    wait_until(soon(), "all agents list the new members", || check_exact_members(&all_agents, &six));

    // Only the agent that received the invalid vectors logs them, once for each name. It does not forward them.
    for about in ["unfit", "o2", "h1"] {
        check_logged_rarely(o1, about, start);
    }
    assert_eq!(o2.log_count(REFUSAL) + o3.log_count(REFUSAL), 0, "the invalid vector is not forwarded");
    for agent in all_agents {
        assert_eq!(agent.log_count("EventMemberFailed") + agent.log_count("EventMemberLeave"), 0);
    }
    assert_compatible(&all_agents, &[REFUSAL, "Refusing a push/pull from"]);
}

#[test]
fn member_keeps_its_versions_when_it_announces_invalid_ones() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let agents = start_three_agents(&hashicorp, &net);
    let all = agents.each_ref();
    let [o1, o2, h1] = all;
    let member = FakeMember::start("s", net.gossip(9), HASHICORP_VERSIONS);
    member.join(o1.gossip(), Dialect::Hashicorp, vec![]);
    wait_until(soon(), "all agents list the fake member", || check_exact_members(&all, &FOUR));

    let before = counter(o1, "refused_malformed");
    let start = Instant::now();
    let mut incarnation = 1;
    while counter(o1, "refused_malformed") < before + 50 {
        for versions in INVALID_VERSIONS {
            incarnation += 1;
            for dialect in BOTH {
                let alive = Message::from(member.alive(incarnation, versions));
                member.send(o1.gossip(), &encode(dialect, &alive));
            }
        }
        assert!(incarnation < 10_000, "the refused messages are counted");
    }
    assert_eq!(check_protocol(&all, "s", [2, 5, 5]), Ok(()), "the member's versions have not changed");
    check_logged_rarely(o1, "s", start);
    assert_eq!(o2.log_count(REFUSAL), 0, "the invalid vector is not forwarded");

    // The member still responds to probes and therefore remains alive. The agents accept its next valid vector,
    // even though they ignored the incarnations in between.
    member.announce_versions([1, 5, 2, 2, 5, 4], o1.gossip(), Dialect::Hashicorp);
    wait_until(soon(), "the Rust agents accept the next valid vector", || {
        check_protocol(&[o1, o2], "s", [2, 5, 4])
    });
    for agent in [o1, o2, h1] {
        assert_eq!(agent.failures_reported("s"), 0, "{}", agent.name());
    }
    assert_compatible(&all, &[REFUSAL]);
    // The failure of the member is detected as usual.
    drop(member);
    wait_until(soon(), "the failure of the member is detected", || check_statuses(&all, &[("s", "failed")]));
}

/// Sends an invalid vector to a HashiCorp agent. memberlist accepts the vector from gossip and afterwards rejects all
/// push/pulls. Rust agents must not be affected.
#[test]
fn vector_that_blocks_hashicorps_push_pulls_does_not_affect_rust_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let agents = start_three_agents(&hashicorp, &net);
    let [o1, o2, h1] = agents.each_ref();
    let too_old = [1, 4, 2, 2, 4, 4];
    let member = FakeMember::start("unfit", net.gossip(9), too_old);
    member.announce_versions(too_old, h1.gossip(), Dialect::Hashicorp);
    wait_until(soon(), "HashiCorp's agent accepts the member", || {
        check_statuses(&[h1], &[("unfit", "alive")])
    });
    for agent in [o1, o2] {
        wait_until(soon(), "the Rust agent refuses the forwarded vector", || {
            // Only HashiCorp's agent forwards the vector, and its gossip can miss a member.
            let announce_again =
                |_: &String| member.announce_versions(too_old, h1.gossip(), Dialect::Hashicorp);
            agent.logged(REFUSAL).inspect_err(announce_again)
        });
    }
    let refused = h1.ctl(&["join", &o1.gossip().to_string()]);
    assert!(
        refused.expect_failure().contains("incompatible"),
        "HashiCorp's agent rejects the join: {refused}"
    );

    let o3 = spec(&net, "o3", 4).join(h1.gossip()).start();
    o1.ctl(&["join", &h1.gossip().to_string()]).expect_success();
    let ours = [o1, o2, &o3];
    let four = [&THREE[..], &[("o3", "alive")]].concat();
    wait_until(soon(), "Rust agents can still join in both directions", || check_exact_members(&ours, &four));
    wait_until(soon(), "HashiCorp's agent lists the new member", || check_statuses(&[h1], &four));
    o3.ctl(&["event", "deploy", "after the refusal"]).expect_success();
    wait_until(soon(), "each handler runs once", || {
        check_handled_once(&[o1, o2, h1, &o3], "after the refusal")
    });
    assert_compatible(&ours, &[REFUSAL]);
    assert_compatible(&[h1], &["is incompatible", "agent: error joining"]);
}
