//! Fake members with newer protocol versions than any current agent, and members whose versions change while they are
//! running.

use super::{FOUR, HASHICORP_VERSIONS, assert_compatible, check_protocol, start_three_agents};
use crate::harness::fake_member::{FakeMember, RecordedPacket};
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, Network, check_exact_members, soon, wait_until, within};
use serf::model::Versions;
use serf::wire::Dialect;
use serf::wire::stream::StreamMessage;
use std::collections::BTreeSet;

const RUST_VERSIONS: [u8; 6] = [1, Versions::OURS.protocol_max, 2, 2, 5, 5];
/// Version vector of a future agent that supports newer protocols than any current one.
const FUTURE_VERSIONS: [u8; 6] = [1, 9, 2, 2, 9, 5];

/// Waits until both Rust agents have sent the fake member a message in this dialect. Ignores the first `seen`
/// messages.
fn wait_for_dialect(member: &FakeMember, rust_agents: [&Agent; 2], dialect: Dialect, seen: usize) {
    for agent in rust_agents {
        wait_until(
            within(90),
            &format!("{} sends {dialect:?} messages to the fake member", agent.name()),
            || {
                let received = member.received().split_off(seen);
                let here = |h: &&RecordedPacket| h.from.ip() == agent.gossip().ip() && h.dialect == dialect;
                if received.iter().any(|h| here(&h)) { Ok(()) } else { Err(format!("{received:?}")) }
            },
        );
    }
}

#[test]
fn member_with_newer_versions_is_accepted_and_may_change_its_versions() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let agents = start_three_agents(&hashicorp, &net);
    let all = agents.each_ref();
    let [o1, o2, _] = all;
    let member = FakeMember::start("s", net.gossip(9), FUTURE_VERSIONS);
    let response = member.join(o1.gossip(), Dialect::Hashicorp, vec![]);
    let StreamMessage::PushPull(state) = response else { panic!("refused: {response:?}") };
    let listed: BTreeSet<String> = state.rows.iter().map(|row| row.node.to_string()).collect();
    assert_eq!(listed, ["h1", "o1", "o2", "s"].map(String::from).into(), "the response lists all members");
    wait_until(soon(), "all agents list the fake member", || check_exact_members(&all, &FOUR));
    wait_until(soon(), "all agents list the versions of the fake member", || {
        check_protocol(&all, "s", [2, 9, 5])
    });
    wait_for_dialect(&member, [o1, o2], Dialect::Hashicorp, 0);
    let native = member.received().iter().filter(|received| received.dialect == Dialect::Native).count();
    assert_eq!(native, 0, "no agent sends native messages to the fake member");

    // The member changes its versions without leaving: to those of a Rust agent, of a current HashiCorp agent, of a
    // Rust agent again, and of an agent with an older Serf protocol. Each change is announced to one Rust agent, in
    // either dialect.
    for (versions, announced_in, dialect) in [
        (RUST_VERSIONS, Dialect::Hashicorp, Dialect::Native),
        (HASHICORP_VERSIONS, Dialect::Native, Dialect::Hashicorp),
        (RUST_VERSIONS, Dialect::Native, Dialect::Native),
        ([1, 4, 2, 2, 5, 3], Dialect::Hashicorp, Dialect::Hashicorp),
    ] {
        member.announce_versions(versions, o1.gossip(), announced_in);
        let expected = [3, 4, 5].map(|at: usize| u64::from(versions[at]));
        wait_until(soon(), "the Rust agents list the new versions", || {
            check_protocol(&[o1, o2], "s", expected)?;
            check_dialect(&[o1, o2], "s", dialect)
        });
        // Messages in the old dialect may still be in transit, so the check starts with the second message.
        wait_for_dialect(&member, [o1, o2], dialect, member.received().len());
        let seen = member.received().len();
        wait_for_dialect(&member, [o1, o2], dialect, seen);
        if dialect == Dialect::Hashicorp {
            let native = member.received().split_off(seen).iter().filter(|h| h.dialect != dialect).count();
            assert_eq!(native, 0, "no agent sends native messages to a member with {versions:?}");
        }
    }
    assert_eq!(check_exact_members(&all, &FOUR), Ok(()));
    for agent in [o1, o2] {
        assert_eq!(agent.failures_reported("s"), 0);
        assert_eq!(
            agent.log_count("EventMemberUpdate: s"),
            0,
            "a change of versions is no member-update event"
        );
    }
    assert_compatible(&all, &[]);
}

/// Checks that each viewer lists this dialect for the member.
fn check_dialect(viewers: &[&Agent], member: &str, dialect: Dialect) -> Result<(), String> {
    let word = if dialect == Dialect::Native { "native" } else { "hashicorp" };
    for viewer in viewers {
        let detailed = viewer.ctl(&["members", "-detailed"]);
        let mut lines = detailed.stdout.lines();
        if !lines.any(|line| line.starts_with(&format!("{member} ")) && line.ends_with(word)) {
            return Err(format!("{detailed}"));
        }
    }
    Ok(())
}
