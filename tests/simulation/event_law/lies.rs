//! An insider sends invented clocks, false times and false standings. Afterwards the law has to hold again.

use super::fleet::{Coalescing, Fleet, HostNumber, Site, Stop};
use super::judge::{Breach, OBLIGATIONS};
use crate::chaos::run;
use crate::forger::forge_clocks;
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use serf::messaging::events::cluster_clocks::MAX_AGE;
use serf::model::Stamp;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;

const NUM_HOSTS: usize = 4;
/// Time after the last lie in which the members agree on their clocks again. For 45 seconds, repair can still
/// deliver a forged event to a new member.
const RECOVERY_TIME: Duration = Duration::from_secs(70);

fn send_from_all(fleet: &mut Fleet) {
    for host in fleet.running() {
        fleet.send(host, Coalescing::Off);
        fleet.world.run_for(Duration::from_millis(100));
    }
}

fn add_member(fleet: &mut Fleet, rng: &mut Rng) {
    let seeds = rng.choice(fleet.running()).into_iter().collect();
    let host = fleet.add_host(Site::Home, seeds);
    fleet.start(host);
    fleet.world.run_for(S(1));
}

/// Restarts an agent, which misses some events.
fn restart(fleet: &mut Fleet, host: HostNumber) {
    fleet.stop(host, Stop::Terminate);
    send_from_all(fleet);
    fleet.start(host);
    fleet.world.run_for(S(1));
}

/// Sends lies to some of the members, one of which may restart in between. Returns the forged stamps.
fn attack(fleet: &mut Fleet, rng: &mut Rng) -> Vec<Stamp> {
    let mut stamps = Vec::new();
    let num_victims = rng.usize(1..=NUM_HOSTS);
    let num_lies = [1, 3, 10, 50][rng.usize(..4)];
    for _ in 0..num_lies {
        let victim = rng.usize(..num_victims);
        let pid = fleet.pid(victim).expect("all agents run");
        stamps.push(forge_clocks(&mut fleet.world, pid, rng));
        if rng.u8(..10) == 0 {
            fleet.stop(victim, Stop::Terminate);
            fleet.start(victim);
        }
        fleet.world.run_for(Duration::from_millis(rng.u64(..300)));
    }
    stamps
}

/// Assumption: a forged event that pushes a clock in use to its limit is a lie that does not end, because each
/// restarted agent receives that event again (`serf help malicious member`).
fn is_lasting_lie(fleet: &Fleet, forged: &Stamp) -> bool {
    let runs = fleet.world.user_event_runs.iter().flatten();
    let mut real_stamps =
        runs.filter(|(_, event)| event.name != "forged").filter_map(|(_, event)| event.stamp);
    (MAX_AGE.minus(RECOVERY_TIME)..=MAX_AGE).contains(&forged.time)
        && real_stamps.any(|real| real.cluster == forged.cluster)
}

#[test]
fn law_holds_again_after_lies_about_clocks() {
    let expected = ["forged clocks", OBLIGATIONS];
    run("event_law::lies", 0..runs(by_effort(12, 500)), &expected, |seed| {
        let mut rng = Rng::with_seed(!seed);
        let mut fleet = Fleet::new(seed);
        (0..NUM_HOSTS).for_each(|_| add_member(&mut fleet, &mut rng));
        send_from_all(&mut fleet);
        let forged = attack(&mut fleet, &mut rng);
        fleet.world.run_for(RECOVERY_TIME);

        send_from_all(&mut fleet);
        add_member(&mut fleet, &mut rng);
        send_from_all(&mut fleet);
        for host in fleet.running() {
            restart(&mut fleet, host);
        }
        let end = fleet.world.now;
        let verdict = fleet.judge_after_syncs();
        if forged.iter().any(|stamp| is_lasting_lie(&fleet, stamp)) {
            fleet.world.tally.count("lasting lies");
            assert_eq!(verdict.find(&[Breach::Twice, Breach::Early]), Ok(()));
        } else {
            assert_eq!(verdict.find_any(), Ok(()));
            fleet.world.tally.absorb(&verdict.tally);
        }
        (fleet.world.tally, fleet.world.now.since(end))
    });
}
