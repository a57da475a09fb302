//! The law of restarts for changes of the key. At all times, every host can decrypt the messages of all others, even if
//! its agent is not running. A rotation succeeds in spite of restarts, and can be interrupted, repeated and run twice.

mod command;
mod fleet;

use crate::chaos::run;
use crate::network::NetworkFaults;
use crate::seeds::runs;
use crate::tally::Tally;
use command::{Exit, TIMEOUT};
use fleet::{Fleet, Stop};
use serf::messaging::keys::KeyOperation;
use serf::messaging::keys::rotation::{Blocker, Obstacle, RotationError};
use serf::model::Moment;
use std::time::Duration;

const HOSTS: usize = 4;
/// Number of queries of an undisturbed rotation: three steps, and the surveys before and after them.
const QUERIES: usize = 7;
const S: fn(u64) -> Duration = Duration::from_secs;

fn restart_randomly(fleet: &mut Fleet, host: usize) {
    let rng = &mut fleet.world.rng;
    let stop = if rng.bool() { Stop::Leave } else { Stop::Terminate };
    // Only the longer times are enough for the other members to detect a failure.
    let limit = if rng.u8(..4) == 0 { 20_000 } else { 1000 };
    let downtime = Duration::from_millis(rng.u64(..limit));
    fleet.restart(host, stop, downtime);
}

/// Waits until a command has sent this number of queries or has ended, and then for a random part of a round trip.
fn await_query(fleet: &mut Fleet, command: usize, number: usize) {
    fleet.run_until(|fleet| {
        fleet.commands[command].num_queries >= number || fleet.commands[command].exit().is_some()
    });
    let delay = Duration::from_micros(fleet.world.rng.u64(..3) * 300);
    fleet.run_for(delay);
}

/// Waits until the first survey of a command is over. Before that, a missing member is a reason to refuse.
fn await_start(fleet: &mut Fleet, command: usize) {
    fleet.run_until(|fleet| fleet.commands[command].next_operation().is_some());
}

/// Checks that one more call succeeds when all members are back.
fn repeat_rotation(mut fleet: Fleet) -> (Tally, Duration) {
    let start = fleet.world.now;
    fleet.world.calm();
    fleet.await_all_members();
    // Steps of the earlier commands may still be on their way.
    fleet.run_for(S(5));
    let host = fleet.world.rng.usize(..HOSTS);
    let command = fleet.start_command(host);
    assert_eq!(fleet.await_exit(command), Exit::Success);
    fleet.assert_one_new_key();
    let took = fleet.world.now.since(start);
    (fleet.world.tally, took)
}

/// The seeds go through all queries, and for each through all hosts and a restart of all at once. The command runs on
/// host 0.
#[test]
fn rotation_succeeds_with_a_restart_at_any_step() {
    let test = "rotation_succeeds_with_a_restart_at_any_step";
    run(test, 0..runs((QUERIES * (HOSTS + 1)) as u64), &["restarts"], |seed| {
        let mut fleet = Fleet::new(seed, HOSTS);
        let start = fleet.world.now;
        let command = fleet.start_command(0);
        await_start(&mut fleet, command);
        await_query(&mut fleet, command, 1 + seed as usize % QUERIES);
        match seed as usize / QUERIES % (HOSTS + 1) {
            HOSTS => (0..HOSTS).for_each(|host| restart_randomly(&mut fleet, host)),
            host => restart_randomly(&mut fleet, host),
        }
        assert_eq!(fleet.await_exit(command), Exit::Success);
        fleet.await_all_members();
        fleet.assert_one_new_key();
        let took = fleet.world.now.since(start);
        (fleet.world.tally, took)
    });
}

#[test]
#[should_panic = "a member is locked out"]
fn law_fails_if_a_host_forgets_its_keyring() {
    let mut fleet = Fleet::new(0, HOSTS);
    fleet.forgets_keyrings = true;
    let command = fleet.start_command(0);
    fleet.run_until(|fleet| fleet.commands[command].next_operation() == Some(KeyOperation::Remove));
    fleet.restart(1, Stop::Terminate, S(1));
    fleet.await_exit(command);
}

#[test]
fn interrupted_rotations_can_be_repeated() {
    // Each seed runs three commands, so the test takes only a share of the seeds.
    run("interrupted_rotations_can_be_repeated", 0..runs(112).div_ceil(8), &["restarts"], |seed| {
        let mut fleet = Fleet::new(seed, HOSTS);
        let loss = if fleet.world.rng.bool() { 0.1 } else { 0.0 };
        fleet.world.inject_faults(NetworkFaults { loss, ..NetworkFaults::default() }, TIMEOUT);
        for query in [1 + seed as usize % QUERIES, fleet.world.rng.usize(1..=QUERIES)] {
            let host = fleet.world.rng.usize(..HOSTS);
            let command = fleet.start_command(host);
            await_query(&mut fleet, command, query);
            fleet.commands[command].interrupt();
        }
        let host = fleet.world.rng.usize(..HOSTS);
        restart_randomly(&mut fleet, host);
        repeat_rotation(fleet)
    });
}

/// The second command starts at any step of the first one, which may be suspended meanwhile.
#[test]
fn one_of_two_rotations_gives_way_before_it_removes_a_key() {
    let test = "one_of_two_rotations_gives_way_before_it_removes_a_key";
    // Each seed runs two commands, so the test takes only a share of the seeds.
    run(test, 0..runs(128).div_ceil(4), &["rotations that gave way", "restarts"], |seed| {
        let mut fleet = Fleet::new(seed, HOSTS);
        let first = fleet.start_command(0);
        await_query(&mut fleet, first, seed as usize % (QUERIES + 1));
        if fleet.world.rng.u8(..3) == 0 {
            fleet.commands[first].sleeps_until =
                fleet.world.now + Duration::from_millis(fleet.world.rng.u64(..2000));
        }
        let host = fleet.world.rng.usize(..HOSTS);
        let second = fleet.start_command(host);
        if fleet.world.rng.u8(..3) == 0 {
            let query = fleet.world.rng.usize(2..=QUERIES);
            await_query(&mut fleet, second, query);
            let host = fleet.world.rng.usize(..HOSTS);
            restart_randomly(&mut fleet, host);
        }
        let exits = [first, second].map(|command| fleet.await_exit(command));
        for (command, exit) in fleet.commands.iter().zip(&exits) {
            assert!(*exit == Exit::Success || !command.has_removed, "{exits:?}");
            if *exit == Exit::Error(RotationError::GaveWay) {
                fleet.world.tally.count("rotations that gave way");
            }
        }
        assert!(exits.contains(&Exit::Success), "{exits:?}");
        fleet.assert_one_new_key();
        (fleet.world.tally, Duration::ZERO)
    });
}

/// Suspends a command just before it makes its key the primary one, and resumes it at the moment at which a later
/// command removes that key.
fn resume_overtaken_rotation(omits_known_keys: bool) {
    let mut fleet = Fleet::new(0, HOSTS);
    let first = fleet.start_command(0);
    fleet.run_until(|fleet| fleet.commands[first].next_operation() == Some(KeyOperation::Use));
    fleet.commands[first].sleeps_until = Moment::NEVER;
    fleet.commands[first].omits_known_keys = omits_known_keys;
    let second = fleet.start_command(1);
    fleet.run_until(|fleet| {
        let is_removing = fleet.commands[second].next_operation() == Some(KeyOperation::Remove);
        is_removing && fleet.keyrings()[0].len() == 2
    });
    fleet.commands[first].sleeps_until = fleet.world.now;
    assert_eq!(fleet.await_exit(second), Exit::Success);
    assert_eq!(fleet.await_exit(first), Exit::Error(RotationError::GaveWay));
    fleet.assert_one_new_key();
}

#[test]
fn members_refuse_the_late_step_of_an_overtaken_rotation() {
    resume_overtaken_rotation(false);
}

#[test]
#[should_panic = "a member is locked out"]
fn law_fails_if_steps_do_not_list_the_known_keys() {
    resume_overtaken_rotation(true);
}

#[test]
fn member_that_stays_away_is_awaited_and_then_refused() {
    let mut fleet = Fleet::new(0, HOSTS);
    let absent = vec![Blocker { name: "m3".into(), obstacle: Obstacle::Failed }];
    let command = fleet.start_command(0);
    fleet.run_until(|fleet| fleet.commands[command].next_operation() == Some(KeyOperation::Use));
    fleet.restart(3, Stop::Terminate, TIMEOUT + S(20));
    assert_eq!(fleet.await_exit(command), Exit::Error(RotationError::TimedOut(absent.clone())));
    assert!(fleet.keyrings().iter().all(|ring| ring.len() == 2));

    let before = fleet.keyrings();
    let command = fleet.start_command(0);
    assert_eq!(fleet.await_exit(command), Exit::Error(RotationError::Refused(absent)));
    assert_eq!(fleet.keyrings(), before);
    repeat_rotation(fleet);
}
