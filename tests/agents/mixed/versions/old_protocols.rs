//! HashiCorp agents that use an old Serf protocol version.

use super::{assert_compatible, check_protocol, spec};
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Network, check_exact_members, soon, wait_until};
use crate::mixed::{check_handled_once, check_query_responses};
use std::path::Path;

#[test]
fn hashicorp_agents_with_protocol_2_work_with_rust_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    check_old_protocol(&hashicorp, 2);
}

#[test]
fn hashicorp_agents_with_protocol_3_work_with_rust_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    check_old_protocol(&hashicorp, 3);
}

#[test]
fn hashicorp_agents_with_protocol_4_work_with_rust_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    check_old_protocol(&hashicorp, 4);
}

/// Tests joins, events, queries, tag changes and leaves between Rust agents and HashiCorp agents with an old protocol
/// version.
fn check_old_protocol(hashicorp: &Path, protocol: u64) {
    let net = Network::claim();
    let old = |name, host| spec(&net, name, host).program(hashicorp).flag(format!("-protocol={protocol}"));
    let o1 = spec(&net, "o1", 1).start();
    let h1 = old("h1", 2).join(o1.gossip()).start();
    let mut o2 = spec(&net, "o2", 3).join(h1.gossip()).start();
    let mut h2 = old("h2", 4).join(o2.gossip()).start();
    let new = spec(&net, "h3", 5).program(hashicorp).join(h2.gossip()).start();
    {
        let all = [&o1, &h1, &o2, &h2, &new];
        let names = ["h1", "h2", "h3", "o1", "o2"];
        wait_until(soon(), "all agents agree on the members", || {
            check_exact_members(&all, &names.map(|name| (name, "alive")))
        });
        for name in names {
            let expected = if ["h1", "h2"].contains(&name) { protocol } else { 5 };
            wait_until(soon(), "all agents list the protocol version", || {
                check_protocol(&all, name, [2, 5, expected])
            });
        }
        for (from, payload, coalesce) in [
            (&h1, "theirs", "-coalesce=true"),
            (&o1, "ours", "-coalesce=true"),
            (&h2, "theirs at once", "-coalesce=false"),
            (&o2, "ours at once", "-coalesce=false"),
        ] {
            from.ctl(&["event", coalesce, "deploy", payload]).expect_success();
            wait_until(soon(), "each handler runs once", || check_handled_once(&all, payload));
        }
        check_query_responses(&o1, &["load"], &names);
        check_query_responses(&new, &["load"], &names);
        if protocol >= 4 {
            check_query_responses(&h1, &["load"], &names);
        } else {
            // Agents with a protocol version below 4 cannot send queries.
            h1.ctl(&["query", "load"]).expect_failure();
        }
        for from in [&o1, &h1] {
            from.ctl(&["tags", "-set", "role=changed"]).expect_success();
            wait_until(soon(), "all members list the changed tag", || {
                let changed = ("role".to_string(), "changed".to_string());
                for agent in all {
                    let members = agent.members()?;
                    if !members.iter().any(|m| m.name == from.name() && m.tags.contains(&changed)) {
                        return Err(format!("{} does not list the tag", agent.name()));
                    }
                }
                Ok(())
            });
        }
        assert_compatible(&all, &["Feature not supported"]);
    }
    for leaver in [&mut h2, &mut o2] {
        leaver.ctl(&["leave"]).expect_success();
        leaver.wait_exit(soon());
    }
    let rest = [&o1, &h1, &new];
    let expected = [("h1", "alive"), ("h2", "left"), ("h3", "alive"), ("o1", "alive"), ("o2", "left")];
    wait_until(soon(), "all members list the members that left", || check_exact_members(&rest, &expected));
    assert_compatible(&rest, &["Feature not supported"]);
}
