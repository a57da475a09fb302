//! Choice of the dialect, native or HashiCorp's, for each member.

use crate::harness::log_warnings::ExpectedWarning;
use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::peers::hashicorp_serf;
use crate::harness::rpc::counter;
use crate::harness::{Agent, check_exact_members, soon, wait_until};
use std::path::Path;

#[test]
fn rust_agents_use_the_native_dialect_after_the_first_contact() {
    let mixed = MixedCluster::start(Path::new("unused"), &["o1", "o2", "o3"], &[]);
    let agents = mixed.running_agents();
    let sent_hashicorp = |agent: &&Agent| {
        counter(agent, "datagrams_sent_hashicorp") + counter(agent, "streams_sent_hashicorp")
    };
    let before: Vec<u64> = agents.iter().map(sent_hashicorp).collect();
    let start: Vec<u64> = agents.iter().map(|agent| counter(agent, "datagrams_sent_native")).collect();
    agents[0].ctl(&["event", "test", "payload"]).expect_success();
    wait_until(soon(), "the agents have exchanged messages", || {
        let has_sent = |(agent, start): (&&Agent, &u64)| counter(agent, "datagrams_sent_native") >= start + 5;
        if agents.iter().zip(&start).all(has_sent) { Ok(()) } else { Err("not yet".into()) }
    });
    assert_eq!(
        agents.iter().map(sent_hashicorp).collect::<Vec<_>>(),
        before,
        "no message uses HashiCorp's dialect after the first contact"
    );
}

#[test]
fn native_only_rejects_hashicorps_dialect() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let mut mixed = MixedCluster::new(&hashicorp, &[]);
    for name in ["o1", "o2"] {
        mixed.start_and_join(name, |spec| spec.flag("-native-only"));
    }
    mixed.wait_for_agreement();
    let separate_agent = mixed.spec("h1");
    mixed.start_as(&separate_agent);
    let o1 = mixed.agent("o1").gossip();
    let h1 = mixed.agent("h1").gossip();
    mixed.expect_warnings([
        // The rejected join is logged by both agents.
        ExpectedWarning::new("h1", "[WARN] agent: error joining: *"),
        ExpectedWarning::new(
            "o1",
            "[WARN] memberlist: Ignoring a stream from *: it is in HashiCorp's dialect and native_only is set*",
        ),
        // HashiCorp's agent does not understand the join request in the native dialect.
        ExpectedWarning::new("h1", "[ERR] memberlist: Received invalid msgType (176) from=*"),
    ]);
    let refused = mixed.agent("h1").ctl(&["join", &o1.to_string()]);
    assert!(refused.expect_failure().contains("native_only"), "the error names the reason: {refused}");
    mixed.agent("o1").ctl(&["join", &h1.to_string()]).expect_failure();
    wait_until(soon(), "the refusal is counted", || {
        mixed.agent("o1").info("counters", "refused_dialect_total")
    });
    let both = [("o1", "alive"), ("o2", "alive")];
    assert_eq!(check_exact_members(&[mixed.agent("o1"), mixed.agent("o2")], &both), Ok(()));
}
