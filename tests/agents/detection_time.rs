//! The setting `detection_time` in real agents. The simulation asserts the times (`detection_times.rs`).

use crate::harness::peers::hashicorp_serf;
use crate::harness::{AgentSpec, Network, Signal, check_exact_members, soon, wait_until};

/// A short detection time applies until a member without one joins. The log names that member once.
#[test]
fn detection_time_applies_if_all_members_have_one() {
    let net = Network::claim();
    let set = |spec: AgentSpec| spec.flag("-detection-time=1s");
    let mut agents = net.cluster_with(["n1", "n2", "n3", "n4"], set);
    let all_alive = ["n1", "n2", "n3", "n4"].map(|name| (name, "alive"));
    wait_until(soon(), "four agents agree", || check_exact_members(&agents.each_ref(), &all_alive));
    agents[3].signal(Signal::Stop);
    wait_until(soon(), "a silent member is reported", || agents[0].logged("EventMemberFailed: n4 "));
    agents[3].signal(Signal::Continue);
    assert_eq!(agents[0].log_count("The detection time is"), 0);

    let limit = "The detection time is 5s instead of 1s, because";
    let _slower = net.agent("n5", 5).join(net.gossip(1)).start();
    agents[0].wait_logged(1, &format!("{limit} 'n5' has a longer one or none"));
    let Some(theirs) = hashicorp_serf() else { return };
    let ours = set(net.agent("n6", 6)).start();
    let _theirs = net.agent("h1", 7).program(&theirs).join(ours.gossip()).start();
    ours.wait_logged(1, &format!("{limit} 'h1' is a HashiCorp agent"));
    assert_eq!([&agents[0], &ours].map(|agent| agent.log_count(limit)), [1, 1]);
}
