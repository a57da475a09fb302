//! Measures the processor time that a floating address costs while nothing happens.

use super::hosts::{Group, HOSTS, IPV4, Network, shell};
use super::{keepalived_command, settle, start_agents, start_pair};
use crate::cluster::{Outcome, Program};
use crate::scenarios::Figure;
use std::thread;
use std::time::Duration;

const CONTAINERS: u8 = 200;

/// Processor times in a minute, in milliseconds.
struct Upkeep {
    leader: f64,
    standby: f64,
}

pub(super) fn measure(program: &Program, network: &Network) -> Outcome<Vec<Figure>> {
    let pair = measure_group(network, start_pair(program)?)?;
    let voters = measure_group(network, start_agents(program, &format!(r#""address": "{IPV4}""#), "")?)?;
    let keepalived = measure_group(network, Group::start(keepalived_command)?)?;
    run_for_each_container("link add c$i type veth peer name d$i\\naddr add 172.20.0.$i dev c$i")?;
    let crowded = measure_group(network, start_pair(program)?)?;
    run_for_each_container("link del c$i")?;
    Ok(vec![
        ("idle leader of a pair: CPU time per minute (ms)", pair.leader),
        ("the same with 200 containers on its host (ms)", crowded.leader),
        ("idle standby of a pair: CPU time per minute (ms)", pair.standby),
        ("idle leader of 3 voters: CPU time per minute (ms)", voters.leader),
        ("for comparison: keepalived with the address, CPU time per minute (ms)", keepalived.leader),
    ])
}

/// Runs commands of `ip` on all hosts, with the number of each container as `$i`.
fn run_for_each_container(commands: &str) -> Outcome<()> {
    HOSTS.into_iter().try_for_each(|host| {
        shell(&format!(
            "for i in $(seq {CONTAINERS}); do printf \"{commands}\\n\"; done | ip -n h{host} -batch -"
        ))
    })
}

fn measure_group(network: &Network, group: Group) -> Outcome<Upkeep> {
    let leader = settle(network, 0)?;
    let standby = if leader == 1 { 2 } else { 1 };
    let before = Upkeep { leader: group.cpu(leader)?, standby: group.cpu(standby)? };
    thread::sleep(Duration::from_secs(60));
    let upkeep =
        Upkeep { leader: group.cpu(leader)? - before.leader, standby: group.cpu(standby)? - before.standby };
    if network.wait_for_holder()? != leader {
        return Err("the address has moved during the measurement".into());
    }
    drop(group);
    network.wait_until(|holders| holders.is_empty())?;
    Ok(upkeep)
}
