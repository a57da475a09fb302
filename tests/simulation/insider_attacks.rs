//! Attacks by malicious insiders. For some time, insiders send arbitrary valid messages to random members of a cluster
//! with random faults. After they have stopped, the cluster has to recover completely.

use crate::agreement::settling_bound;
use crate::chaos::run;
use crate::health_checks;
use crate::insiders::Insiders;
use crate::scenario::Scenario;
use crate::seeds::runs;
use crate::setup::by_effort;
use crate::tally::Tally;
use crate::world::World;
use std::time::Duration;

/// Maximum duration of an attack, in probe intervals.
const MAX_ATTACK: u32 = 60;

fn run_attack(seed: u64) -> (Tally, Duration) {
    let mut scenario = Scenario::from_seed(seed, 3..=8);
    scenario.length = scenario.length.min(scenario.config.probe_interval * MAX_ATTACK);
    let mut world = World::new(seed, scenario.config.clone());
    world.trace(|| format!("{scenario:?}"));
    scenario.start_members(&mut world);
    let mut insiders = Insiders::new(2, seed, &mut world);
    scenario.run_with(&mut world, |world, length| insiders.attack_for(world, length));
    insiders.stop(&mut world);
    world.calm();
    world.trace(|| "silence".to_string());
    let bound = settling_bound(&scenario.config, world.names());
    let took = health_checks::check(&mut world, bound);
    world.trace(|| format!("agreement after {took:?}, bound {bound:?}"));
    (world.tally, took)
}

#[test]
fn cluster_recovers_after_attack_by_insiders() {
    const EXPECTED: &[&str] = &["forged datagrams", "repeated datagrams", "streams of insiders"];
    run(
        "cluster_recovers_after_attack_by_insiders",
        50_000..50_000 + runs(by_effort(3, 12)),
        EXPECTED,
        run_attack,
    );
}
