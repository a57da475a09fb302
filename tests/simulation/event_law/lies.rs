//! An insider sends invented clocks, false times and false standings. Afterwards the law has to hold again.

use super::fleet::{Coalescing, Fleet, HostNumber, Site, Stop};
use super::verdict::{Breach, Verdict};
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

/// Sends lies to some of the members, one of which may restart in between.
fn attack(fleet: &mut Fleet, rng: &mut Rng) {
    let num_victims = rng.usize(1..=NUM_HOSTS);
    let num_lies = [1, 3, 10, 50][rng.usize(..4)];
    for _ in 0..num_lies {
        let victim = rng.usize(..num_victims);
        let pid = fleet.pid(victim).expect("all agents run");
        forge_clocks(&mut fleet.world, pid, rng);
        if rng.u8(..10) == 0 {
            fleet.stop(victim, Stop::Terminate);
            fleet.start(victim);
        }
        fleet.world.run_for(Duration::from_millis(rng.u64(..300)));
    }
}

/// Returns whether a stored forged event pushes a clock in use to its limit. Each restarted agent receives that event
/// again, so the lie has not ended (`serf help malicious member`).
fn is_lie_still_stored(fleet: &Fleet) -> bool {
    let pids = fleet.running().into_iter().filter_map(|host| fleet.pid(host));
    let events: Vec<_> = pids.flat_map(|pid| fleet.world.stored_history(pid).events).collect();
    let stamps = |is_forged: bool| {
        events
            .iter()
            .filter(move |event| (event.name == "forged") == is_forged)
            .filter_map(|event| event.stamp)
    };
    let is_near_limit = |stamp: &Stamp| stamp.time <= MAX_AGE && MAX_AGE.since(stamp.time) < RECOVERY_TIME;
    stamps(true).filter(is_near_limit).any(|forged| stamps(false).any(|real| real.cluster == forged.cluster))
}

#[test]
fn law_holds_again_after_lies_about_clocks() {
    let expected = ["forged clocks", "obligations to run", "obligations to skip"];
    run("event_law::lies", 0..runs(by_effort(12, 500)), &expected, |seed| {
        let mut rng = Rng::with_seed(!seed);
        let mut fleet = Fleet::new(seed);
        (0..NUM_HOSTS).for_each(|_| add_member(&mut fleet, &mut rng));
        send_from_all(&mut fleet);
        attack(&mut fleet, &mut rng);
        fleet.world.run_for(RECOVERY_TIME);

        send_from_all(&mut fleet);
        add_member(&mut fleet, &mut rng);
        send_from_all(&mut fleet);
        for host in fleet.running() {
            restart(&mut fleet, host);
        }
        let end = fleet.world.now;
        let verdict = Verdict::after_syncs(&mut fleet);
        if is_lie_still_stored(&fleet) {
            fleet.world.tally.count("lasting lies");
            assert!(!verdict.has(Breach::Twice) && !verdict.has(Breach::Early));
        } else {
            verdict.assert_flawless();
            fleet.world.tally.absorb(&verdict.tally);
        }
        (fleet.world.tally, fleet.world.now.since(end))
    });
}
