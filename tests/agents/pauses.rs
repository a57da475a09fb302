//! Members whose process pauses briefly, for example on a busy host, during a live migration or when a laptop is
//! closed. Such pauses are a common cause of false failure reports.

use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, AgentSpec, Network, Signal, check_exact_members, check_throughout, soon, wait_until,
};
use std::time::Duration;

/// Duration of the pause that the cluster has to tolerate.
const PAUSE: Duration = Duration::from_secs(3);

/// Time for which the other members are observed after the pause. A probe can fail up to one second after the pause
/// began, and the shortest suspicion timeout is 2.5 seconds, so a false report would appear within this time.
const OBSERVATION_TIME: Duration = Duration::from_secs(8);

#[test]
fn member_that_pauses_for_three_seconds_is_not_reported_as_failed() {
    let net = Network::claim_quiet();
    let names = ["n01", "n02", "n03", "n04", "n05", "n06", "n07", "n08", "n09", "n10"];
    let mut agents = net.cluster(names);
    let all_alive = names.map(|name| (name, "alive"));
    wait_until(soon(), "ten agents all list ten members alive", || {
        check_exact_members(&agents.each_ref(), &all_alive)
    });

    agents[6].signal(Signal::Stop);
    check_throughout(PAUSE, "no failure is reported during the pause", || check_no_failures(&agents));
    agents[6].signal(Signal::Continue);
    check_throughout(OBSERVATION_TIME, "no failure is reported after the pause", || {
        check_no_failures(&agents)
    });

    wait_until(soon(), "all ten list all ten alive", || check_exact_members(&agents.each_ref(), &all_alive));
    assert_eq!(check_no_failures(&agents), Ok(()));
}

/// Returns an error if any agent has reported a failed member. The log of a paused agent can be read as well.
fn check_no_failures(agents: &[Agent]) -> Result<(), String> {
    for agent in agents {
        let log = agent.log();
        if let Some(line) = log.lines().find(|line| line.contains("EventMemberFailed")) {
            return Err(format!("{} logged: {line}", agent.name()));
        }
    }
    Ok(())
}

/// Shows that the check of the logs works: a member that remains paused is reported.
#[test]
fn member_that_remains_paused_is_reported_as_failed() {
    let net = Network::claim();
    let mut agents = net.cluster_with(["n1", "n2", "n3"], |spec| spec.flag("-profile=local"));
    let all_alive = [("n1", "alive"), ("n2", "alive"), ("n3", "alive")];
    wait_until(soon(), "three agents agree", || check_exact_members(&agents.each_ref(), &all_alive));
    agents[2].signal(Signal::Stop);
    wait_until(soon(), "a member that stays paused is reported", || match check_no_failures(&agents) {
        Ok(()) => Err("no failure is reported yet".to_string()),
        Err(_) => Ok(()),
    });
    agents[2].signal(Signal::Continue);
    wait_until(soon(), "all three list all three alive again", || {
        check_exact_members(&agents.each_ref(), &all_alive)
    });
}

/// A short detection time applies until a member without one joins. The log names that member once.
#[test]
fn detection_time_applies_if_all_members_have_one() {
    let net = Network::claim();
    let set = |spec: AgentSpec| spec.flag("-detection-time=1s");
    let mut agents = net.cluster_with(["n1", "n2", "n3", "n4"], set);
    let all_alive = ["n1", "n2", "n3", "n4"].map(|name| (name, "alive"));
    wait_until(soon(), "four agents agree", || check_exact_members(&agents.each_ref(), &all_alive));
    agents[3].signal(Signal::Stop);
    wait_until(soon(), "a silent member is reported", || match check_no_failures(&agents) {
        Ok(()) => Err("nobody was reported".to_string()),
        Err(_) => Ok(()),
    });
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
