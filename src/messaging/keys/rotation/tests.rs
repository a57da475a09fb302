//! Tests of the individual decisions of a key rotation. Complete rotations with restarts are tested in the simulator.

use super::*;
use KeyOperation::{Install, Remove, Use};

const TIMEOUT: Duration = Duration::from_secs(60);
const START: Moment = Moment::ZERO;
const OLD: u8 = 1;
const NEW: u8 = 2;
const FOREIGN: u8 = 3;

fn key(number: u8) -> KeyText {
    KeyText::new(&[number; 16]).unwrap()
}

fn member(name: &str, status: Status, response: MemberResponse) -> MemberReport {
    MemberReport { name: name.into(), status, response }
}

fn keys(ring: &[u8], storage: KeyStorage) -> MemberResponse {
    MemberResponse::Keys { checksums: ring.iter().map(|number| key(*number).checksum()).collect(), storage }
}

/// Returns the report of the alive members a, b, … with these responses.
fn report(responses: impl IntoIterator<Item = MemberResponse>) -> RotationReport {
    let members = ["a", "b", "c"].into_iter().zip(responses);
    let members = members.map(|(name, response)| member(name, Status::Alive, response)).collect();
    RotationReport { members, ..RotationReport::default() }
}

fn survey(rings: &[&[u8]]) -> RotationReport {
    let texts = rings.concat().into_iter().map(|number| key(number).as_str().into()).collect();
    RotationReport { keys: texts, ..report(rings.iter().map(|ring| keys(ring, KeyStorage::File))) }
}

fn blocker(name: &str, obstacle: Obstacle) -> Blocker {
    Blocker { name: name.into(), obstacle }
}

fn new_rotation() -> Rotation {
    Rotation::new(RotationSettings { timeout: TIMEOUT, assumes_keyring_files: false }, START)
}

#[track_caller]
fn assert_step(decision: Decision, operation: KeyOperation, number: u8) {
    let Ok(RotationAction::Step(step)) = decision else { panic!("no step: {:?}", decision.err()) };
    assert_eq!(step.operation, operation);
    assert_eq!(step.key.as_str(), key(number).as_str());
}

/// Returns a rotation with two members that has just sent the step `operation`.
fn rotation_at(operation: KeyOperation, new: u8) -> Rotation {
    let mut rotation = new_rotation();
    assert!(matches!(
        rotation.handle_survey(survey(&[&[OLD], &[OLD]]), START),
        Ok(RotationAction::CreateKey)
    ));
    assert_step(rotation.begin(key(new), START), Install, new);
    for (done, ring, next, next_key) in [(Install, [OLD, new], Use, new), (Use, [new, OLD], Remove, OLD)] {
        if done == operation {
            break;
        }
        rotation.handle_step(report([MemberResponse::Confirmed, MemberResponse::Confirmed]));
        assert_step(rotation.handle_survey(survey(&[&ring, &ring]), START), next, next_key);
    }
    rotation
}

#[test]
fn members_that_could_be_locked_out_are_named_at_the_start() {
    let members = vec![
        member("a", Status::Alive, keys(&[OLD], KeyStorage::File)),
        member("b", Status::Failed, MemberResponse::Missing),
        member("c", Status::Left, MemberResponse::Missing),
        member("d", Status::Alive, keys(&[OLD], KeyStorage::Memory)),
        member("e", Status::Alive, MemberResponse::Refused("truncated".into())),
        member("f", Status::Alive, keys(&[OLD], KeyStorage::Unreported)),
    ];
    let mut expected = vec![
        blocker("b", Obstacle::Failed),
        blocker("c", Obstacle::Left),
        blocker("d", Obstacle::NoKeyringFile),
        blocker("e", Obstacle::UnlistedKeys("truncated".into())),
        blocker("f", Obstacle::UnreportedStorage),
    ];
    for assumes_keyring_files in [false, true] {
        let mut rotation = Rotation::new(RotationSettings { timeout: TIMEOUT, assumes_keyring_files }, START);
        let decision = rotation
            .handle_survey(RotationReport { members: members.clone(), ..RotationReport::default() }, START);
        assert_eq!(decision.err(), Some(RotationError::Refused(expected.clone())));
        expected.pop();
    }
}

/// A HashiCorp agent lists a new key even if it has failed to write the key to its keyring file.
#[test]
fn listed_key_does_not_replace_the_confirmation() {
    let mut rotation = rotation_at(Install, NEW);
    let responses = || report([MemberResponse::Confirmed, MemberResponse::Refused("disk full".into())]);
    let lists = || survey(&[&[OLD, NEW], &[OLD, NEW]]);
    rotation.handle_step(responses());
    assert_step(rotation.handle_survey(lists(), START), Install, NEW);
    rotation.handle_step(responses());
    let expected = RotationError::TimedOut(vec![blocker("b", Obstacle::Refused("disk full".into()))]);
    assert_eq!(rotation.handle_survey(lists(), START + TIMEOUT).err(), Some(expected));
}

#[test]
fn steps_are_repeated_for_a_member_that_joins_or_loses_a_key() {
    for rings in [&[&[NEW, OLD][..], &[OLD]][..], &[&[NEW, OLD], &[NEW, OLD], &[OLD, NEW]]] {
        let mut rotation = rotation_at(Use, NEW);
        rotation.handle_step(report([MemberResponse::Confirmed, MemberResponse::Confirmed]));
        assert_step(rotation.handle_survey(survey(rings), START), Install, NEW);
    }
}

#[test]
fn member_is_awaited_even_if_the_agent_no_longer_lists_it() {
    let mut rotation = rotation_at(Use, NEW);
    rotation.handle_step(report([MemberResponse::Confirmed, MemberResponse::Confirmed]));
    assert!(matches!(rotation.handle_survey(survey(&[&[NEW, OLD]]), START), Ok(RotationAction::Pause(_))));
    let expected = RotationError::TimedOut(vec![blocker("b", Obstacle::NoResponse)]);
    assert_eq!(rotation.handle_survey(survey(&[&[NEW, OLD]]), START + TIMEOUT).err(), Some(expected));
}

#[test]
fn silent_member_that_has_joined_at_the_switch_is_named_as_cut_off() {
    let mut rotation = rotation_at(Use, NEW);
    rotation.handle_step(report([
        MemberResponse::Confirmed,
        MemberResponse::Confirmed,
        MemberResponse::Missing,
    ]));
    let expected = RotationError::TimedOut(vec![blocker("c", Obstacle::MissedKey)]);
    let lists = survey(&[&[NEW, OLD], &[NEW, OLD]]);
    assert_eq!(rotation.handle_survey(lists, START + TIMEOUT).err(), Some(expected));
}

#[test]
fn exactly_one_of_two_rotations_that_start_together_continues() {
    let continues =
        |own| match rotation_at(Install, own).handle_survey(survey(&[&[OLD, NEW], &[OLD, FOREIGN]]), START) {
            Ok(RotationAction::CreateKey) => true,
            other => {
                assert_eq!(other.err(), Some(RotationError::GaveWay));
                false
            }
        };
    assert_ne!(continues(NEW), continues(FOREIGN));
}

#[test]
fn later_rotation_ends_an_earlier_one_or_takes_over_its_removals() {
    let overtaken = || survey(&[&[NEW, OLD, FOREIGN], &[NEW, OLD, FOREIGN]]);
    assert_eq!(rotation_at(Use, NEW).handle_survey(overtaken(), START).err(), Some(RotationError::GaveWay));
    let mut rotation = rotation_at(Remove, NEW);
    assert!(matches!(rotation.handle_survey(overtaken(), START), Ok(RotationAction::Pause(_))));
    assert!(matches!(
        rotation.handle_survey(survey(&[&[FOREIGN], &[FOREIGN]]), START),
        Ok(RotationAction::Finish)
    ));
}

/// Messages that were encrypted with the old key can still be on their way after the step `Use`.
#[test]
fn confirmed_step_is_followed_by_a_pause_only_if_it_has_changed_the_primary_key() {
    for operation in [Install, Use, Remove] {
        let confirmations = report([MemberResponse::Confirmed, MemberResponse::Confirmed]);
        let action = rotation_at(operation, NEW).handle_step(confirmations);
        assert_eq!(matches!(action, RotationAction::Pause(_)), operation == Use, "{operation:?}");
    }
}
