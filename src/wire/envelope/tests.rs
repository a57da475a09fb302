//! Tests of labels and encryption between agents with different settings.

use super::super::datagram::Packer;
use super::super::message::{Ack, PushPull};
use super::super::seal::Key;
use super::super::seal::Keyring;
use super::super::seal::tests::key;
use super::super::{Dialect, WireError};
use super::*;
use proptest::prelude::*;
use std::assert_matches;

/// Content of the test datagrams, with a type byte of the native dialect.
const CONTENT: &[u8] = b"\x80 what is said";

fn plain() -> Envelope {
    Envelope::default()
}

fn labelled(label: &str) -> Envelope {
    Envelope { label: Label::new(label).unwrap(), ..Envelope::default() }
}

fn with_keys(keys: impl IntoIterator<Item = Key>) -> Envelope {
    let ring = Keyring::from_keys(keys).unwrap();
    Envelope { keyring: Some(SharedKeyring::new(ring)), ..Envelope::default() }
}

fn sealing() -> Envelope {
    with_keys([key(16, 1)])
}

fn both(label: &str) -> Envelope {
    Envelope { label: Label::new(label).unwrap(), ..sealing() }
}

fn all() -> [Envelope; 5] {
    let plain_sender = Envelope { verify_outgoing: false, ..both("blue") };
    [plain(), labelled("blue"), sealing(), both("blue"), plain_sender]
}

fn datagram(from: &Envelope, to: &Envelope) -> Result<Vec<u8>, WireError> {
    let label = label_header_len(&from.label);
    loop {
        let wrapped = from.wrap_datagram(CONTENT).unwrap();
        // One in sixteen nonces makes the datagram look like an unencrypted ping to a receiver without a key.
        if !is_plain_ping(&wrapped[label..]) {
            return unwrap(to, &wrapped);
        }
    }
}

fn unwrap(to: &Envelope, bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    to.unwrap_datagram(&mut bytes.to_vec()).map(<[u8]>::to_vec)
}

fn message() -> StreamMessage {
    StreamMessage::PushPull(PushPull {
        join: true,
        ltime: crate::model::LamportTime(9),
        rows: Vec::new(),
        intents: vec![],
        event_history: Default::default(),
        ..PushPull::default()
    })
}

fn frame(message: &StreamMessage) -> Vec<u8> {
    stream::encode(Dialect::Native, message)
}

fn read(to: &Envelope, from: Side, bytes: &[u8]) -> Result<Option<StreamMessage>, WireError> {
    to.read_stream_message(from, &mut Default::default(), &mut bytes.to_vec())
}

fn request(from: &Envelope, to: &Envelope) -> Result<Option<StreamMessage>, WireError> {
    read(to, Side::Opener, &from.wrap_request(frame(&message())).unwrap())
}

/// Sends a request from `from` that `to` rejects. Returns the error on the side of `to`, and the result of decoding the
/// error reply on the side of `from`.
fn refusal(from: &Envelope, to: &Envelope) -> (WireError, Result<Option<StreamMessage>, WireError>) {
    let error = request(from, to).unwrap_err();
    let response = to.wrap_error(frame(&StreamMessage::Error(error.to_string())), &error).unwrap();
    (error, read(from, Side::Acceptor, &response))
}

fn wrong_label(label: &str) -> WireError {
    WireError::Label(Label::new(label).unwrap())
}

#[test]
fn members_with_equal_settings_decode_each_others_messages() {
    for envelope in all() {
        let reader = Envelope { verify_incoming: envelope.verify_outgoing, ..envelope.clone() };
        assert_eq!(datagram(&envelope, &reader), Ok(CONTENT.to_vec()));
        assert_eq!(request(&envelope, &reader), Ok(Some(message())));
        let response = envelope.wrap_response(frame(&message())).unwrap();
        assert_eq!(read(&reader, Side::Acceptor, &response), Ok(Some(message())));
    }
}

#[test]
fn size_limit_includes_label_and_encryption() {
    let longest = "x".repeat(Label::MAX_LEN);
    let overheads: Vec<_> = [plain(), labelled("blue"), sealing(), both("blue"), both(&longest)]
        .iter()
        .map(|envelope| {
            let mut packer = Packer::new(1400 - envelope.datagram_overhead());
            while packer.push(&[0x80; 37]) {}
            let _ = packer.push(&vec![0x80; packer.remaining_bytes()]);
            let content = packer.finish();
            let wrapped = envelope.wrap_datagram(&content).unwrap();
            assert_eq!(wrapped.len(), content.len() + envelope.datagram_overhead());
            assert!(wrapped.len() <= 1400, "{} bytes", wrapped.len());
            envelope.datagram_overhead()
        })
        .collect();
    assert_eq!(overheads, [0, 6, 29, 35, 257 + 29]);
    assert_eq!(all()[4].datagram_overhead(), 6, "disabled encryption adds no bytes");
}

#[test]
fn layout_is_that_of_memberlist() {
    let wrapped = both("blue").wrap_datagram(CONTENT).unwrap().into_owned();
    assert_eq!(wrapped[..7], *b"\xf4\x04blue\x01");
    let wrapped = both("blue").wrap_request(frame(&message())).unwrap();
    let len = (wrapped.len() - 11) as u32;
    assert_eq!(wrapped[..11], [b"\xf4\x04blue\x0a", &len.to_be_bytes()[..]].concat());
    assert_eq!(wrapped[11], 1);
    let response = both("blue").wrap_response(frame(&message())).unwrap();
    assert_eq!(response[0], 10, "responses have no label");
}

#[test]
fn messages_of_other_clusters_are_rejected() {
    let other = with_keys([key(16, 2)]);
    let cases = [
        (plain(), sealing(), WireError::NotEncrypted),
        (sealing(), plain(), WireError::NoKey),
        (sealing(), other.clone(), WireError::Undecryptable),
        (plain(), labelled("blue"), wrong_label("")),
        (labelled("green"), labelled("blue"), wrong_label("green")),
        (labelled("green"), plain(), wrong_label("green")),
        (both("green"), both("blue"), wrong_label("green")),
        (sealing(), both("blue"), wrong_label("")),
    ];
    for (from, to, error) in cases {
        assert_eq!(datagram(&from, &to), Err(error.clone()));
        assert_eq!(request(&from, &to), Err(error));
    }
}

#[test]
fn rejected_initiator_receives_the_reason() {
    // With the same key, or without encryption, the error message can be decoded even if the labels differ.
    for (from, to) in
        [(both("green"), both("blue")), (labelled("green"), plain()), (plain(), labelled("blue"))]
    {
        let (error, response) = refusal(&from, &to);
        assert_eq!(response, Ok(Some(StreamMessage::Error(error.to_string()))));
    }
    // With different keys, the initiator cannot decrypt the error reply, but its own decryption error reveals the
    // cause.
    let (error, response) = refusal(&sealing(), &with_keys([key(32, 2)]));
    assert_eq!((error, response), (WireError::Undecryptable, Err(WireError::Undecryptable)));
    let (error, response) = refusal(&sealing(), &plain());
    assert_eq!((error, response), (WireError::NoKey, Err(WireError::NotEncrypted)));
    let (error, response) = refusal(&plain(), &sealing());
    assert_eq!((error, response), (WireError::NotEncrypted, Err(WireError::NoKey)));
}

#[test]
fn label_is_authenticated() {
    let mut stolen = both("green").wrap_datagram(CONTENT).unwrap().into_owned();
    stolen.splice(..7, *b"\xf4\x04blue");
    assert_eq!(unwrap(&both("blue"), &stolen), Err(WireError::Undecryptable));
}

#[test]
fn all_keys_decrypt_and_the_first_encrypts() {
    let old = with_keys([key(16, 1)]);
    let new = with_keys([key(32, 2)]);
    let between = with_keys([key(32, 2), key(16, 1)]);
    assert!(datagram(&old, &between).is_ok() && datagram(&new, &between).is_ok());
    assert!(datagram(&between, &new).is_ok());
    assert_eq!(datagram(&between, &old), Err(WireError::Undecryptable));
    // A change of the keyring affects all envelopes that share it.
    let Some(ring) = &between.keyring else { unreachable!() };
    ring.replace(Keyring::new(key(16, 1)));
    assert!(datagram(&between, &old).is_ok());
}

#[test]
fn encryption_can_be_enabled_step_by_step() {
    let readable = Envelope { verify_incoming: false, verify_outgoing: false, ..sealing() };
    let sealed = Envelope { verify_incoming: false, ..sealing() };
    for pair in [plain(), readable, sealed, sealing()].windows(2) {
        let [one, two] = pair else { unreachable!() };
        assert_eq!(datagram(one, two), Ok(CONTENT.to_vec()));
        assert_eq!(datagram(two, one), Ok(CONTENT.to_vec()));
        assert_eq!(request(one, two), Ok(Some(message())));
        assert_eq!(request(two, one), Ok(Some(message())));
    }
}

#[test]
fn unencrypted_pings_are_distinguished_from_encrypted_messages() {
    let lenient = Envelope { verify_incoming: false, ..sealing() };
    for ping in [[0, 0x83, 0xa5], [1, 0x86, 0xa5]] {
        assert_eq!(unwrap(&plain(), &ping), Ok(ping.to_vec()));
        assert_eq!(unwrap(&lenient, &ping), Ok(ping.to_vec()));
        let longer = [&ping[..], &[7; 100]].concat();
        assert_eq!(unwrap(&lenient, &longer), Ok(longer));
        assert!(unwrap(&sealing(), &ping).is_err());
    }
}

#[test]
fn nested_labels_and_encryption_are_rejected() {
    let assert_rejected = |envelope: &Envelope, bytes: &[u8]| {
        let datagram = unwrap(envelope, bytes).unwrap_err();
        assert_matches!(datagram, WireError::Header(_));
    };
    let label = labelled("blue");
    let seal = sealing();
    let inner = label.wrap_datagram(CONTENT).unwrap();
    assert_rejected(&label, &label.wrap_datagram(&inner).unwrap());
    assert_rejected(&seal, &seal.wrap_datagram(&inner).unwrap());
    assert_rejected(&seal, &seal.wrap_datagram(&[10, 0, 0, 0, 1, 1]).unwrap());

    let assert_rejected = |envelope: &Envelope, bytes: &[u8]| {
        let stream = read(envelope, Side::Opener, bytes).unwrap_err();
        assert_matches!(stream, WireError::Header(_));
    };
    let request = label.wrap_request(frame(&message())).unwrap();
    assert_rejected(&label, &label.wrap_request(request.clone()).unwrap());
    assert_rejected(&seal, &seal.wrap_request(request).unwrap());
    assert_rejected(&seal, &seal.wrap_request(seal.wrap_response(frame(&message())).unwrap()).unwrap());
}

#[test]
fn malformed_headers_cause_errors() {
    for bad in [&[LABEL][..], &[LABEL, 0], &[LABEL, 0, 9], &[LABEL, 5, b'b', b'l'], &[LABEL, 255]] {
        for envelope in all() {
            assert_matches!(unwrap(&envelope, bad), Err(WireError::Header(_)), "{bad:?}");
        }
    }
    assert_eq!(unwrap(&plain(), &[]), Err(WireError::Empty));
    assert_eq!(unwrap(&sealing(), &[]), Err(WireError::Empty));
    assert_eq!(unwrap(&labelled("a"), &[LABEL, 1, b'a']), Ok(Vec::new()), "the next layer rejects it");
    assert_eq!(unwrap(&sealing(), &[1; 20]), Err(WireError::Truncated));
    assert_matches!(unwrap(&sealing(), &[77; 200]), Err(WireError::Header(_)));
    assert_eq!(unwrap(&sealing(), &[12; 200]), Err(WireError::NotEncrypted));
    assert_eq!(read(&plain(), Side::Opener, &[LABEL, 0]), Err(WireError::Header("the label is empty")));
}

#[test]
fn incomplete_streams_wait_and_trailing_bytes_are_rejected() {
    for envelope in all() {
        let reader = Envelope { verify_incoming: envelope.verify_outgoing, ..envelope.clone() };
        let bytes = envelope.wrap_request(frame(&message())).unwrap();
        for cut in 0..bytes.len() {
            assert_eq!(read(&reader, Side::Opener, &bytes[..cut]), Ok(None), "{cut}");
        }
        assert_eq!(read(&reader, Side::Opener, &bytes), Ok(Some(message())));
        assert_eq!(read(&reader, Side::Opener, &[&bytes[..], &[0]].concat()), Err(WireError::Truncated));
    }
}

#[test]
fn excessive_length_is_rejected_by_the_header() {
    let len = (MAX_SEALED_FRAME + 1) as u32;
    let header = [&[SEALED][..], &len.to_be_bytes()].concat();
    let refused = Err(WireError::TooLong { len: len as usize, limit: MAX_SEALED_FRAME });
    assert_eq!(read(&sealing(), Side::Opener, &header), refused);
}

#[test]
fn labels_are_limited_and_escaped_in_errors() {
    assert_eq!(Label::new(&"x".repeat(256)), None);
    assert!(Label::new("").unwrap().is_empty());
    let hostile = unwrap(&plain(), b"\xf4\x04a\n\xff'").unwrap_err();
    assert_eq!(hostile.to_string(), "its label 'a\\n\u{fffd}\\'' is not the label of this cluster");
    let error = unwrap(&labelled("blue"), CONTENT).unwrap_err();
    assert_eq!(error.to_string(), "it has no label, but this cluster has one");
}

fn any_envelope() -> impl Strategy<Value = Envelope> {
    proptest::sample::select(all().to_vec())
}

proptest! {
    #[test]
    fn unwrap_reverses_wrap(envelope in any_envelope(), content in proptest::collection::vec(0x80u8..0xf0, 1..400)) {
        let reader = Envelope { verify_incoming: envelope.verify_outgoing, ..envelope.clone() };
        let wrapped = envelope.wrap_datagram(&content).unwrap();
        prop_assert_eq!(unwrap(&reader, &wrapped), Ok(content));
    }

    #[test]
    fn damaged_encrypted_messages_are_rejected(at in any::<prop::sample::Index>(), bit in 0u8..8, cut in any::<prop::sample::Index>()) {
        let envelope = both("blue");
        for (stream, wrapped) in [
            (false, envelope.wrap_datagram(CONTENT).unwrap().into_owned()),
            (true, envelope.wrap_request(frame(&message())).unwrap()),
        ] {
            let is_open = |bytes: &[u8]| if stream {
                matches!(read(&envelope, Side::Opener, bytes), Ok(Some(_)))
            } else {
                unwrap(&envelope, bytes).is_ok()
            };
            let mut damaged = wrapped.clone();
            let i = at.index(wrapped.len());
            damaged[i] ^= 1 << bit;
            prop_assert!(!is_open(&damaged));
            prop_assert!(!is_open(&wrapped[..cut.index(wrapped.len())]));
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), first in proptest::sample::select(vec![0u8, 1, 10, 12, LABEL, 0xa0])) {
        let started = [&[first][..], &bytes].concat();
        let behind_a_label = [b"\xf4\x04blue", &started[..]].concat();
        for envelope in all() {
            for bytes in [&bytes, &started, &behind_a_label] {
                let _ = unwrap(&envelope, bytes);
                let _ = read(&envelope, Side::Opener, bytes);
                let _ = read(&envelope, Side::Acceptor, bytes);
            }
        }
    }

    #[test]
    fn responses_of_any_size_are_decoded(payload in proptest::collection::vec(any::<u8>(), 0..3000)) {
        let message = StreamMessage::Ack(Ack { seq_no: 1, digest: None, payload });
        let bytes = both("blue").wrap_response(frame(&message)).unwrap();
        prop_assert_eq!(read(&both("blue"), Side::Acceptor, &bytes), Ok(Some(message)));
    }
}
