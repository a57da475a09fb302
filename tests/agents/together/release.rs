//! The rounds, which take some minutes.

use super::cluster::{ADDRESS, Cluster, SIZE};
use super::disorder::{roll_out, run_round, toggle_maintenance};
use super::laws;
use crate::harness::netns::Hosts;
use crate::harness::wait_until;
use fastrand::Rng;

const ROUNDS: u64 = 3;

#[test]
fn all_features_keep_their_promises_under_restarts_and_faults() {
    let Some(network) = Hosts::claim_exclusive(SIZE as u8) else { return };
    let address = network.watch_address(ADDRESS);
    let cluster = Cluster::form(network);
    laws::check_agreement(&cluster, &address);
    for round in 0..ROUNDS {
        run_round(&cluster, &mut Rng::with_seed(round));
        laws::check_agreement(&cluster, &address);
        laws::check_events(&cluster);
        laws::check_rollouts(&cluster);
        laws::check_rotation(&cluster);
        laws::check_exits(&cluster);
        // The leader's turn in a deploy begins only when another member can take over.
        let excluded = cluster.hosts.iter().filter(|host| *host.is_in_maintenance.lock().unwrap());
        excluded.for_each(toggle_maintenance);
        // Most deploys of a round are stopped or refused. This one has to work, and to return all hosts to service.
        wait_until(laws::settling_time(), "a deploy succeeds", || {
            let report = roll_out(&cluster, &cluster.hosts[0], "none", "web");
            let succeeded = report.values().filter(|result| *result == "ok").count();
            if succeeded == SIZE { Ok(()) } else { Err(format!("{report:?}")) }
        });
        laws::check_rollouts(&cluster);
        for host in &cluster.hosts {
            wait_until(laws::settling_time(), "the drain ends", || {
                let members = host.members()?;
                if members[host.name()].web == "passing" { Ok(()) } else { Err(format!("{members:?}")) }
            });
        }
    }
}
