//! Network coordinates and the `rtt` command, with Rust agents and HashiCorp's agents.

use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, CommandOutput, Network, check_exact_members, serf, serf_ctl, soon, wait_until, within,
};
use std::path::Path;

/// Returns the estimated round-trip time in milliseconds from the output of `serf rtt`, for example `Estimated n1 <->
/// n2 rtt: 0.420 ms`. Returns an error if the output contains anything else.
fn round_trip_ms(output: &CommandOutput, first: &str, second: &str) -> Result<f64, String> {
    let number = output
        .stdout
        .strip_prefix(&format!("Estimated {first} <-> {second} rtt: "))
        .and_then(|rest| rest.strip_suffix(" ms\n"))
        .filter(|number| number.split_once('.').is_some_and(|(_, decimals)| decimals.len() == 3));
    let parsed = number.and_then(|number| number.parse().ok());
    parsed.filter(|_| output.code() == Some(0)).ok_or_else(|| output.to_string())
}

/// Repeats `rtt` until the estimate is a plausible round-trip time for a loopback connection on a busy machine.
#[track_caller]
fn wait_for_estimate(agent: &Agent, program: &Path, first: &str, second: &str) {
    wait_until(within(60), &format!("{} estimates {first} to {second}", agent.name()), || {
        let ms = round_trip_ms(&agent.ctl_with(program, &["rtt", first, second]), first, second)?;
        if ms > 0.0 && ms < 500.0 { Ok(()) } else { Err(format!("{ms} ms on loopback")) }
    });
}

#[test]
fn agents_estimate_round_trip_times_between_any_two_members() {
    let net = Network::claim();
    let names = ["n1", "n2", "n3", "n4"];
    let agents = net.cluster(names);
    wait_until(soon(), "four agents agree", || {
        check_exact_members(&agents.each_ref(), &names.map(|name| (name, "alive")))
    });
    for program in [Some(serf()), Some(serf_ctl()), hashicorp_serf()].into_iter().flatten() {
        wait_for_estimate(&agents[0], &program, "n2", "n3");
        wait_for_estimate(&agents[3], &program, "n1", "n4");
        // If the second name is omitted, `rtt` uses the agent itself.
        wait_until(soon(), "a single name is sufficient", || {
            round_trip_ms(&agents[0].ctl_with(&program, &["rtt", "n2"]), "n2", "n1")
        });
    }
    for agent in &agents {
        assert_eq!(agent.info("serf", "coordinate_resets"), Ok("0".to_string()));
    }
}

#[test]
fn rtt_reports_unknown_members_and_wrong_arguments() {
    let net = Network::claim();
    let agent = net.agent("n1", 1).start();
    // Without measurements, each coordinate is at the origin with a height of 10 µs.
    for program in [Some(serf_ctl()), hashicorp_serf()].into_iter().flatten() {
        let estimate = agent.ctl_with(&program, &["rtt", "n1"]);
        assert_eq!(estimate.expect_success(), "Estimated n1 <-> n1 rtt: 0.020 ms\n");
        let unknown = agent.ctl_with(&program, &["rtt", "n1", "no\"body"]);
        assert!(
            unknown
                .expect_failure()
                .trim_end()
                .ends_with("Could not find a coordinate for node \"no\\\"body\""),
            "{unknown}"
        );
        for args in [&["rtt"][..], &["rtt", "a", "b", "c"]] {
            let misused = agent.ctl_with(&program, args).expect_failure();
            assert!(misused.contains("One or two node names must be specified"), "{misused}");
        }
    }
}

/// Compares our `rtt` command with HashiCorp's, using HashiCorp's agents.
#[test]
fn our_rtt_prints_the_same_as_hashicorps() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let h1 = net.agent("h1", 1).program(&hashicorp).start();
    let h2 = net.agent("h2", 2).program(&hashicorp).join(net.gossip(1)).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&h1, &h2], &[("h1", "alive"), ("h2", "alive")])
    });
    wait_for_estimate(&h1, &serf_ctl(), "h2", "h1");
    // Coordinates change with each probe, so both commands have to run between two probes to print the same value.
    wait_until(soon(), "both programs print the same", || {
        let ours = h1.ctl(&["rtt", "h2"]);
        let expected = h1.ctl_with(&hashicorp, &["rtt", "h2"]);
        if ours.expect_success() == expected.expect_success() {
            Ok(())
        } else {
            Err(format!("{ours}\n{expected}"))
        }
    });
    let nobody = h1.ctl(&["rtt", "nobody"]);
    assert!(
        nobody.expect_failure().trim_end().ends_with("Could not find a coordinate for node \"nobody\""),
        "{nobody}"
    );
}
