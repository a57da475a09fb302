//! Clusters with the maximum number of members: new agents can join, and all members can be listed.

use crate::harness::fake_member::FakeMember;
use crate::harness::notes::note;
use crate::harness::{Agent, Network, Scratch, soon, wait_until, within};
use serf::model::{Incarnation, LamportTime, NodeName, Tags, Versions};
use serf::wire::Dialect;
use serf::wire::message::{PeerRow, PeerState};
use serf::wire::stream::StreamMessage;
use std::assert_matches;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

/// Number of invented members, and number of members in one push/pull.
const INVENTED_MEMBERS: u32 = 50_000;
const MEMBERS_PER_PUSH_PULL: usize = 10_000;
/// Maximum resident memory in KiB: 27 MB for names and tags, and 400 bytes per member.
const MAX_RESIDENT_KIB: u64 = 112 * 1024;

/// Creates members that do not exist. Their addresses have no listeners and are outside the networks of all tests.
fn invented() -> Vec<PeerRow> {
    let row = |number: u32| {
        let [_, a, b, c] = number.to_be_bytes();
        let tags = Tags::from_pairs([format!("n={number:0500}")]).expect("the tag is valid");
        PeerRow {
            node: NodeName::new(format!("invented-{number}")).expect("the name is valid"),
            addr: SocketAddr::from((Ipv4Addr::new(127, 224 + a, b, c), 7946)),
            meta: tags.encode().expect("the tags have the maximum size"),
            incarnation: Incarnation(1),
            state: PeerState::Alive,
            leaving: false,
            status_ltime: LamportTime(1),
            versions: Versions::OURS,
        }
    };
    (0..INVENTED_MEMBERS).map(row).collect()
}

fn number_in_info(agent: &Agent, key: &str) -> Result<u32, String> {
    agent.info("serf", key)?.parse().map_err(|error| format!("{key}: {error}"))
}

fn check_member_count(agent: &Agent, expected: RangeInclusive<u32>) -> Result<(), String> {
    let members = number_in_info(agent, "members")?;
    if expected.contains(&members) { Ok(()) } else { Err(format!("{} has {members} members", agent.name())) }
}

#[test]
fn agents_can_join_and_list_fifty_thousand_members_with_full_tags() {
    // Each join transfers up to 27 MB and has to end within ten seconds, which needs most of a processor core.
    let net = Network::claim_isolated_exclusive();
    let scratch = Scratch::new("large");
    // New agents do not receive failed members. Setting `crash_patience` to 0 delays the detection of failures, so
    // that no invented member fails before the second agent has joined.
    let config = scratch.file("patient.json", r#"{ "crash_patience": "0s" }"#);
    let agent = |name: &str, host| net.agent(name, host).flag(format!("-config-file={config}"));
    let first = agent("first", 1).start();
    let member = FakeMember::start("s", net.gossip(9), Versions::OURS.to_bytes());
    for rows in invented().chunks(MEMBERS_PER_PUSH_PULL) {
        let response = member.join(first.gossip(), Dialect::Native, rows.to_vec());
        assert_matches!(response, StreamMessage::PushPull(_));
    }
    wait_until(soon(), "the first agent has all members", || {
        check_member_count(&first, INVENTED_MEMBERS + 2..=INVENTED_MEMBERS + 2)
    });

    let second = agent("second", 2).join(first.gossip()).start();
    wait_until(within(120), "the second agent has all members", || {
        check_member_count(&second, INVENTED_MEMBERS + 3..=INVENTED_MEMBERS + 3)
    });
    let listed = second.members().expect("the agent lists the members");
    assert_eq!(listed.len(), INVENTED_MEMBERS as usize + 3);
    assert!(listed.iter().all(|m| !m.name.starts_with("invented") || m.tags[0].1.len() == 500));
    let response = second.ctl(&["members", "-name=invented-4.*7", "-status=alive|failed"]);
    let count = response.stdout.lines().count();
    assert!(response.stdout.contains("invented-49997"), "{count} lines");

    let third = agent("third", 3).join(second.gossip()).start();
    wait_until(within(120), "the third agent has all members", || {
        // On a busy machine, the first invented members have failed by now.
        let all = INVENTED_MEMBERS + 4;
        check_member_count(&third, all - number_in_info(&second, "failed")?..=all)
    });
    for agent in [&first, &second, &third] {
        let resident = agent.rss_kib();
        note(&format!("{}: {resident} KiB resident with {INVENTED_MEMBERS} members", agent.name()));
        assert!(resident < MAX_RESIDENT_KIB, "{}: {resident} KiB", agent.name());
    }
}
