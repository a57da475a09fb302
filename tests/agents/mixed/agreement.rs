//! Clusters of Rust and HashiCorp agents in various proportions: agreement on the members, no reports without a
//! cause, and round-trip time estimates.

use super::{KEY, THREE_OF_EACH};
use crate::harness::machine::{STALL_EFFECTS, stall_since};
use crate::harness::mixed_cluster::{MixedCluster, run_in_parallel};
use crate::harness::notes::print_notice;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, check_exact_members, serf_ctl, wait_until, within};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

#[test]
fn agents_agree_in_all_proportions_with_all_settings() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let one_rust_agent = ["h1", "h2", "h3", "h4", "o1", "h5", "h6", "h7", "h8", "h9"];
    let one_hashicorp_agent = ["o1", "o2", "o3", "o4", "h1", "o5", "o6", "o7", "o8", "o9"];
    let encrypted = format!("-encrypt={KEY}");
    let mut rows: Vec<(&[&str], Vec<&str>)> = Vec::new();
    for names in [&THREE_OF_EACH[..], &one_rust_agent, &one_hashicorp_agent] {
        for encryption in [None, Some(encrypted.as_str())] {
            for compression in [None, Some("-disable-compression")] {
                for profile in ["-profile=lan", "-profile=local"] {
                    let flags = [encryption, compression, Some(profile)];
                    rows.push((names, flags.into_iter().flatten().collect()));
                }
            }
        }
    }
    assert_eq!(rows.len(), 24);
    // More clusters at once would overload a small machine, and a join in the profile `local` has only one second.
    run_in_parallel(&rows, 2, |(names, flags)| {
        let mut mixed = MixedCluster::start(&hashicorp, names, flags);
        for agent in mixed.running_agents() {
            let is_encrypted = flags.contains(&encrypted.as_str()).to_string();
            assert_eq!(agent.info("serf", "encrypted"), Ok(is_encrypted), "{}", agent.name());
        }
        mixed.assert_no_warnings();
    });
}

/// Time for which the idle cluster is observed. `SERF_TEST_QUIET_SECONDS` overrides it.
const OBSERVATION_TIME: Duration = Duration::from_secs(60);

/// Observes an idle cluster, which must not report failures or log warnings. If the machine stalled before a reported
/// failure, the observation starts again. The last attempt has to begin within the planned time of the first.
#[test]
fn a_quiet_cluster_reports_nothing() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let seconds = std::env::var("SERF_TEST_QUIET_SECONDS").ok();
    let seconds = seconds.map(|text| text.parse().expect("SERF_TEST_QUIET_SECONDS is a number"));
    let quiet = seconds.map_or(OBSERVATION_TIME, Duration::from_secs);
    let encrypted = format!("-encrypt={KEY}");
    let mut mixed = MixedCluster::start(&hashicorp, &THREE_OF_EACH, &[&encrypted]);
    let alive = THREE_OF_EACH.map(|name| (name, "alive"));
    let (mut start, mut last_check) = (Instant::now(), Instant::now());
    let last_start = start + quiet;
    let (mut checks, mut failures) = (0, 0);
    while start.elapsed() < quiet {
        thread::sleep(Duration::from_millis(500));
        checks += 1;
        mixed.assert_no_warnings();
        let reported = mixed.failures_reported();
        let disagreement = check_exact_members(&mixed.running_agents(), &alive).err();
        if reported > failures || disagreement.is_some() {
            let seen = format!("{} reported failures; {disagreement:?}", reported - failures);
            let stall = stall_since(last_check.checked_sub(STALL_EFFECTS).unwrap_or(last_check));
            let Some(stall) = stall else { panic!("after {:?}: {seen}", start.elapsed()) };
            assert!(Instant::now() < last_start, "the machine stalled again ({stall}): {seen}");
            print_notice(&format!("{stall}; restarting the observation after: {seen}"));
            start = Instant::now();
        }
        failures = reported;
        last_check = Instant::now();
    }
    print_notice(&format!("no reports for {:.0} s, {checks} checks", start.elapsed().as_secs_f64()));
}

/// Returns the estimated round-trip time in milliseconds from the output of `serf rtt`, for example `Estimated h1 <->
/// o1 rtt: 0.420 ms`. Returns an error if the value is impossible for a loopback connection on a busy machine.
fn round_trip_ms(agent: &Agent, program: &Path, pair: [&str; 2]) -> Result<f64, String> {
    let output = agent.ctl_with(program, &["rtt", pair[0], pair[1]]);
    let number = output
        .stdout
        .strip_prefix(&format!("Estimated {} <-> {} rtt: ", pair[0], pair[1]))
        .and_then(|rest| rest.strip_suffix(" ms\n"));
    let ms: Option<f64> = number.and_then(|number| number.parse().ok());
    ms.filter(|ms| *ms > 0.0 && *ms < 1000.0).ok_or_else(|| output.to_string())
}

#[test]
fn both_implementations_estimate_round_trip_times() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let mixed = MixedCluster::start(&hashicorp, &["h1", "o1", "h2", "o2"], &["-profile=local"]);
    for at in ["h1", "o1"] {
        for program in [&hashicorp, &serf_ctl()] {
            for pair in [["h1", "o1"], ["o1", "h1"], ["h2", "o2"], ["o1", "o2"], ["h1", "h2"]] {
                wait_until(within(60), &format!("{at} estimates {pair:?}"), || {
                    round_trip_ms(mixed.agent(at), program, pair)
                });
            }
        }
    }
    for name in ["o1", "o2"] {
        // A reset means that the agent received an invalid coordinate from a HashiCorp agent.
        assert_eq!(mixed.agent(name).info("serf", "coordinate_resets").as_deref(), Ok("0"));
    }
}
