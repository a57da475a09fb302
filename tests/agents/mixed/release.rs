//! Laws about time in clusters with HashiCorp agents, which the simulation cannot run.

use super::{KEY, THREE_OF_EACH};
use crate::harness::log_warnings::parse_warning;
use crate::harness::machine::{STALL_EFFECTS, stall_since, start_stall_detector};
use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::notes::note;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Network, Signal, check_exact_members, check_throughout};
use std::time::{Duration, Instant};

/// Time for which the idle cluster is observed. `SERF_TEST_QUIET_SECONDS` overrides it.
const OBSERVATION_TIME: Duration = Duration::from_secs(60);

/// An idle cluster reports no failure. It logs no warning of any kind either, except after a stall of the machine.
#[test]
fn a_quiet_cluster_reports_nothing() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let seconds = std::env::var("SERF_TEST_QUIET_SECONDS").ok();
    let seconds = seconds.map(|text| text.parse().expect("SERF_TEST_QUIET_SECONDS is a number"));
    let time = seconds.map_or(OBSERVATION_TIME, Duration::from_secs);
    start_stall_detector();
    let mut last_check = Instant::now();
    let mixed = MixedCluster::start(&hashicorp, &THREE_OF_EACH, &[&format!("-encrypt={KEY}")]);
    let agents = mixed.running_agents();
    let mut warning_counts = vec![0; agents.len()];
    check_throughout(time, "the cluster reports nothing", || {
        mixed.check_no_failures()?;
        check_exact_members(&agents, &THREE_OF_EACH.map(|name| (name, "alive")))?;
        for (agent, count) in agents.iter().zip(&mut warning_counts) {
            for warning in agent.log().lines().filter_map(parse_warning).skip(*count) {
                let seen = format!("{} logged {warning}", agent.name());
                let stall = stall_since(last_check.checked_sub(STALL_EFFECTS).unwrap_or(last_check));
                note(&format!("{seen}, after {}", stall.ok_or(&seen)?));
                *count += 1;
            }
        }
        last_check = Instant::now();
        Ok(())
    });
}

#[test]
fn pause_of_three_seconds_is_not_reported_as_failure() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let mut mixed = MixedCluster::in_network(Network::claim_exclusive(), &hashicorp, &[]);
    THREE_OF_EACH.iter().for_each(|name| mixed.start_and_join(name, |spec| spec));
    mixed.wait_for_agreement();
    for name in ["h3", "o3"] {
        for (signal, seconds) in [(Signal::Stop, 3), (Signal::Continue, 6)] {
            mixed.signal(name, signal);
            let what = format!("no failure is reported after {signal:?} for {name}");
            check_throughout(Duration::from_secs(seconds), &what, || mixed.check_no_failures());
        }
        mixed.wait_for_agreement();
    }
}
