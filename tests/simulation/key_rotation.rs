//! Rotation of the encryption keys of a cluster through internal queries.

use crate::network::NetworkFaults;
use crate::process::Pid;
use crate::setup::lan;
use crate::world::{Start, World};
use serf::messaging::keys::KeyOperation;
use serf::messaging::keys::command::KeyCommand;
use serf::model::NodeName;
use serf::wire::seal::{Key, Keyring};
use std::time::Duration;
use zeroize::Zeroizing;

const N: usize = 12;
const S: fn(u64) -> Duration = Duration::from_secs;

fn key(byte: u8) -> Key {
    Key::new(&[byte; 16]).expect("16 bytes")
}

fn base64(byte: u8) -> Zeroizing<String> {
    Zeroizing::new(key(byte).to_base64().to_string())
}

/// Starts a cluster in which all members have the same key.
fn start_encrypted_cluster(seed: u64) -> World {
    let mut world = World::new(seed, lan());
    for i in 0..N {
        let name = NodeName::new(format!("m{i:03}")).expect("a short name");
        let keyring = Keyring::from_keys([key(1)]).expect("a key");
        let start = Start { keyring: Some(keyring), ..Start::default() };
        let pid = world.start_with(&name, world.fresh_address(), start);
        world.join_somewhere(pid);
        world.run_for(Duration::from_millis(20));
    }
    world.settle_within(S(30));
    world
}

/// Repeats a key command until all members report success. Returns the number of attempts.
fn repeat_until_all_succeed(world: &mut World, origin: Pid, command: &KeyCommand) -> usize {
    for times in 1.. {
        world.start_key_query(origin, command);
        world.run_for(S(15));
        let report = world.processes[origin].listener.key_reports.last().expect("it ended").clone();
        if report.error_message().is_none() {
            assert_eq!((report.responses, report.errors), (report.nodes, 0));
            return times;
        }
        assert!(times < 20, "{command:?} never works: {report:?}");
    }
    unreachable!("the loop ends")
}

fn rings(world: &World) -> Vec<Keyring> {
    let live = world.processes.iter().filter(|p| p.node.is_some());
    live.map(|p| (*p.keyring.as_ref().expect("keys").load()).clone()).collect()
}

/// Checks that every member can decrypt the messages of all others.
fn check(world: &World) {
    let rings = rings(world);
    for sender in &rings {
        let reads = |ring: &Keyring| ring.keys().any(|key| key == sender.primary());
        assert!(rings.iter().all(reads), "a member cannot read another");
    }
}

#[test]
fn key_rotation_reaches_all_members_without_interruption() {
    for (loss, seed) in [(0.0, 1), (0.05, 2), (0.1, 3)] {
        let mut world = start_encrypted_cluster(seed);
        world.inject_faults(NetworkFaults { loss, ..NetworkFaults::default() }, S(3600));
        let mut asked = Vec::new();
        for command in [
            KeyCommand::Change(KeyOperation::Install, base64(2)),
            KeyCommand::Change(KeyOperation::Use, base64(2)),
            KeyCommand::Change(KeyOperation::Remove, base64(1)),
        ] {
            asked.push(repeat_until_all_succeed(&mut world, 4, &command));
            check(&world);
        }
        println!("rotation at {:.0} % loss: asked {asked:?} times", loss * 100.0);
        for ring in rings(&world) {
            assert_eq!((ring.len(), ring.primary() == &key(2)), (1, true));
        }
        world.start_key_query(7, &KeyCommand::List);
        world.run_for(S(15));
        let report = world.processes[7].listener.key_reports.last().expect("it ended").clone();
        assert!(report.keys.keys().all(|listed| *listed == *base64(2)), "{report:?}");
    }
}

/// All members reject the removal of their only key.
#[test]
fn primary_key_cannot_be_removed() {
    let mut world = start_encrypted_cluster(5);
    world.start_key_query(0, &KeyCommand::Change(KeyOperation::Remove, base64(1)));
    world.run_for(S(15));
    let report = world.processes[0].listener.key_reports.last().expect("it ended").clone();
    assert_eq!(report.errors, N, "{report:?}");
    assert!(report.error_message().is_some());
    check(&world);
}

#[test]
#[should_panic = "a member cannot read another"]
fn member_with_wrong_key_is_detected() {
    let world = start_encrypted_cluster(6);
    let stranger = Keyring::from_keys([key(9)]).expect("a key");
    world.processes[3].keyring.as_ref().expect("keys").replace(stranger);
    check(&world);
}
