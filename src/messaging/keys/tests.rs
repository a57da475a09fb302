//! Tests of key changes, from the operator's command to the summary of the responses.

use super::command::KeyCommand;
use super::*;
use crate::wire::base64_text::{NotBase64, decode};
use crate::wire::payload::keys::{write_key_request, write_key_response};
use crate::wire::seal::MAX_KEYS;
use proptest::prelude::*;
use zeroize::Zeroizing;

const OLD: &str = "enjTwAFRe4IE71bOFhirzQ==";
const NEW: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";

fn command(step: KeyOperation, key: &str) -> KeyCommand {
    KeyCommand::Change(step, Zeroizing::new(key.to_string()))
}

/// Encodes a command and decodes it as a member does.
fn change(step: KeyOperation, key: &str) -> KeyChange {
    let params = command(step, key).query_params().unwrap();
    KeyChange::parse(&params.name.to_lossy(), &params.payload).unwrap().unwrap()
}

fn ring(keys: &[&str]) -> Keyring {
    Keyring::from_keys(keys.iter().map(|key| Key::from_base64(key).unwrap())).unwrap()
}

/// The expected positions are those that Go's decoder reports.
#[test]
fn invalid_base64_is_rejected_at_the_same_position_as_in_go() {
    for (text, expected) in [
        ("", Ok(&b""[..])),
        ("QUJDRA==", Ok(b"ABCD")),
        ("QUJD\nRA=\r\n=\n", Ok(b"ABCD")),
        ("QUJDREU=", Ok(b"ABCDE")),
        ("QR==", Ok(b"A")),
        ("!!!", Err(0)),
        ("A", Err(0)),
        ("abc", Err(0)),
        ("====", Err(0)),
        ("é", Err(0)),
        ("QQ=", Err(3)),
        ("QQ=x", Err(2)),
        ("QUJD!", Err(4)),
        ("QUJD=RA=", Err(4)),
        ("QUJDRA", Err(4)),
        ("QUJDRA==x", Err(8)),
        ("QUI=QUI=", Err(4)),
    ] {
        let decoded = decode(text);
        let decoded = decoded.as_ref().map(|bytes| bytes.as_slice()).map_err(|NotBase64(at)| *at);
        assert_eq!(decoded, expected, "{text:?}");
    }
}

#[test]
fn key_change_updates_the_keyring_or_returns_an_error() {
    use KeyOperation::*;
    let numbered = |n: u128| Key::new(&n.to_le_bytes()).unwrap().to_base64().to_string();
    let full: Vec<String> = (0..MAX_KEYS as u128).map(numbered).collect();
    let full: Vec<&str> = full.iter().map(String::as_str).collect();
    // Keyring, operation, key, and the expected keyring or error.
    type Case<'a> = (&'a [&'a str], KeyOperation, &'a str, Result<&'a [&'a str], &'a str>);
    let cases: [Case<'_>; 12] = [
        (&[OLD], Install, NEW, Ok(&[OLD, NEW])),
        (&[OLD, NEW], Install, NEW, Ok(&[OLD, NEW])),
        (&[OLD], Install, "aHVzaA==", Err("key size must be 16, 24 or 32 bytes")),
        (&[OLD], Install, "", Err("key size must be 16, 24 or 32 bytes")),
        (&full, Install, NEW, Err("the keyring is full: at most 1024 keys")),
        (&[OLD, NEW], Use, NEW, Ok(&[NEW, OLD])),
        (&[NEW, OLD], Use, NEW, Ok(&[NEW, OLD])),
        (&[OLD], Use, NEW, Err("requested key is not in the keyring")),
        (&[OLD], Use, "aHVzaA==", Err("requested key is not in the keyring")),
        (&[NEW, OLD], Remove, OLD, Ok(&[NEW])),
        (&[NEW], Remove, OLD, Ok(&[NEW])),
        (&[NEW, OLD], Remove, NEW, Err("removing the primary key is not allowed")),
    ];
    for (before, step, key, after) in cases {
        let mut changed = ring(before);
        let result = change(step, key).apply(&mut changed).map_err(|e| e.to_string());
        match after {
            Ok(after) => assert_eq!((result, changed), (Ok(()), ring(after)), "{step:?} {key}"),
            Err(why) => assert_eq!((result, changed), (Err(why.to_string()), ring(before)), "{step:?} {key}"),
        }
    }
}

#[test]
fn only_queries_for_key_changes_are_parsed() {
    for (name, expected) in [
        ("_serf_install-key", Some(KeyOperation::Install)),
        ("_serf_use-key", Some(KeyOperation::Use)),
        ("_serf_remove-key", Some(KeyOperation::Remove)),
        ("_serf_list-keys", None),
        ("_serf_ping", None),
        ("install-key", None),
    ] {
        let read = KeyChange::parse(name, &write_key_request(&[1; 16]));
        assert_eq!(read.map(|change| change.unwrap().step), expected, "{name}");
    }
    assert!(KeyChange::parse("_serf_use-key", b"").unwrap().is_err());
    assert!(command(KeyOperation::Use, "no key!").query_params().is_err());
    assert_eq!(KeyCommand::List.query_params().unwrap().name, "_serf_list-keys");
}

#[test]
fn key_list_is_truncated_with_a_message() {
    let ring = ring(&[OLD, NEW]);
    let whole = list_keys(Some(&ring), KeyStorage::File, 2);
    assert_eq!(whole.keys, [OLD, NEW]);
    assert_eq!((whole.done, whole.message.as_str(), whole.primary.as_str()), (true, "", OLD));
    let cut = list_keys(Some(&ring), KeyStorage::File, 1);
    assert_eq!(cut.keys, [OLD]);
    assert_eq!(cut.message, "truncated key list response, showing first 1 of 2 keys");
    assert_eq!((cut.done, cut.primary.as_str()), (true, OLD));
    assert!(list_keys(Some(&ring), KeyStorage::File, 0).keys.is_empty());
    let none = list_keys(None, KeyStorage::File, 2);
    assert_eq!((none.done, none.message.as_str()), (false, "Keyring is empty (encryption not enabled)"));
}

#[test]
fn key_report_counts_responses_like_serf() {
    let one = write_key_response(&list_keys(Some(&ring(&[OLD, NEW])), KeyStorage::File, 2));
    let other = write_key_response(&list_keys(Some(&ring(&[NEW])), KeyStorage::File, 1));
    let mut report = KeyReport::new(3);
    report.add_response(&NodeName::new("a").unwrap(), &one);
    report.add_response(&NodeName::new("b").unwrap(), &other);
    assert_eq!(report.error_message().unwrap(), "2/3 nodes reported success", "one member has not responded");
    report.add_response(&NodeName::new("c").unwrap(), &other);
    assert_eq!(report.error_message(), None);
    assert_eq!(report.keys, BTreeMap::from([(OLD.to_string(), 1), (NEW.to_string(), 3)]));
    assert_eq!(report.primary_keys, BTreeMap::from([(OLD.to_string(), 1), (NEW.to_string(), 2)]));
    assert!(report.messages.is_empty());

    let mut report = KeyReport::new(4);
    report.add_response(&NodeName::new("a").unwrap(), &one);
    report.add_response(
        &NodeName::new("b").unwrap(),
        &write_key_response(&NodeKeyResponse::failed(NOTHING_TO_MODIFY)),
    );
    report.add_response(&NodeName::new("c").unwrap(), b"\x01");
    report.add_response(&NodeName::new("d").unwrap(), b"\x08\x01");
    assert_eq!((report.responses, report.errors), (4, 3));
    assert_eq!(report.error_message().unwrap(), "3/4 nodes reported failure");
    assert_eq!(report.messages[&b"b"[..]], NOTHING_TO_MODIFY);
    assert_eq!(report.messages[&b"c"[..]], "Failed to decode key query response: it is of type 1");
    assert_eq!(
        report.messages[&b"d"[..]],
        "Failed to decode key query response: there is no map where one belongs"
    );
    assert!(!report.messages.contains_key(&b"a"[..]));

    // A successful response may contain a message.
    let mut report = KeyReport::new(1);
    report.add_response(
        &NodeName::new("a").unwrap(),
        &write_key_response(&list_keys(Some(&ring(&[OLD, NEW])), KeyStorage::File, 1)),
    );
    assert_eq!(report.error_message(), None);
    assert_eq!(report.messages[&b"a"[..]], "truncated key list response, showing first 1 of 2 keys");
}

/// A very late key change must be refused, because it could undo a newer change that was already evicted from
/// `KeyOrder`.
#[test]
fn change_that_is_older_than_all_remembered_ones_is_refused() {
    let query = |ltime| QueryKey { ltime: crate::model::LamportTime(ltime), id: 0 };
    let install = change(KeyOperation::Install, NEW);
    let mut order = KeyOrder::default();
    let newest = 10 + MAX_ORDERED_CHANGES as u64;
    assert!((10..=newest).all(|ltime| order.admit_change(query(ltime), &install)));
    assert!(!order.admit_change(query(9), &install));
    assert!(order.admit_change(query(11), &install));
}

#[test]
fn debug_output_contains_no_key() {
    let shown = format!("{:?} {:?}", command(KeyOperation::Install, NEW), change(KeyOperation::Install, NEW));
    assert_eq!(shown, "Install KeyChange(Install)");
}

proptest! {
    #[test]
    fn key_report_accepts_any_response(
        payloads in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..100), 0..20),
    ) {
        let mut report = KeyReport::new(3);
        for payload in &payloads {
            report.add_response(&NodeName::new("a").unwrap(), payload);
        }
        prop_assert_eq!(report.responses, payloads.len());
        prop_assert!(report.errors <= report.responses);
    }

    #[test]
    fn primary_key_is_only_replaced_by_the_use_operation(
        steps in proptest::collection::vec((0..3usize, 0u8..24), 0..60),
    ) {
        let mut ring = ring(&[OLD]);
        for (step, seed) in steps {
            let key = Zeroizing::new(vec![seed; 16]);
            let change = KeyChange { step: KeyOperation::ALL[step], request: KeyRequest { key, known_keys: None } };
            let primary = ring.primary().to_base64();
            let done = change.apply(&mut ring).is_ok();
            if !(done && change.step == KeyOperation::Use) {
                prop_assert_eq!(ring.primary().to_base64(), primary);
            }
            prop_assert!((1..=MAX_KEYS).contains(&ring.len()));
        }
    }
}
