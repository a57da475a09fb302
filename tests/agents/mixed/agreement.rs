//! Clusters of Rust and HashiCorp agents in various proportions: agreement on the members, and round-trip time
//! estimates.

use super::{KEY, THREE_OF_EACH};
use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{Agent, serf_ctl, wait_until, within};
use std::path::Path;

/// The six clusters contain every pair of proportion, encryption, compression and profile.
#[test]
fn agents_agree_with_all_pairs_of_settings() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let one_rust_agent = ["h1", "h2", "h3", "h4", "o1", "h5", "h6", "h7", "h8", "h9"];
    let one_hashicorp_agent = ["o1", "o2", "o3", "o4", "h1", "o5", "o6", "o7", "o8", "o9"];
    let encrypted = format!("-encrypt={KEY}");
    let uncompressed = "-disable-compression";
    let local = "-profile=local";
    let rows: [(&[&str], &[&str]); 6] = [
        (&THREE_OF_EACH, &[]),
        (&THREE_OF_EACH, &[&encrypted, uncompressed, local]),
        (&one_rust_agent, &[&encrypted]),
        (&one_rust_agent, &[uncompressed, local]),
        (&one_hashicorp_agent, &[uncompressed]),
        (&one_hashicorp_agent, &[&encrypted, local]),
    ];
    for (names, flags) in rows {
        let mixed = MixedCluster::start(&hashicorp, names, flags);
        for agent in mixed.running_agents() {
            let is_encrypted = flags.contains(&encrypted.as_str()).to_string();
            assert_eq!(agent.info("serf", "encrypted"), Ok(is_encrypted), "{}", agent.name());
        }
    }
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
