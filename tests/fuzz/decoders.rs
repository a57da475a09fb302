//! One test function for each decoder. No input may cause a panic. If there is also an encoder, a decoded message must
//! be the same after it was encoded and decoded again. `node` tests a whole member.
//!
//! The fuzz targets and the replay of the corpus (`tests/corpus`) use this file.

mod hostile;
pub(crate) mod node;
#[path = "../simulation/node.rs"]
#[allow(dead_code, reason = "only the simulator uses all functions")]
mod simulated;

use serf::config::raw::RawConfig;
use serf::dns::{Responder, Transport, ZoneConfig};
use serf::membership::{Config, Effects, Members, Profile, SelfDescription};
use serf::model::{Label, Moment, NodeName, Tags};
use serf::node::snapshot::SnapshotReader;
use serf::rpc::frame::FrameScanner;
use serf::rpc::server::Connection;
use serf::runs;
use serf::wire::envelope::{Envelope, Side};
use serf::wire::seal::{self, Key, Keyring, SharedKeyring};
use serf::wire::stream::{self, StreamMessage};
use serf::wire::{
    Dialect, WireError, compression, coordinate, datagram, decode, decode_datagram, encode, payload,
};
use std::path::Path;

/// Passes an input to a decoder, and panics if the result is wrong.
pub(crate) type Decoder = fn(&[u8]);

/// All test functions with their names. The inputs for each are in the folder `corpus/NAME`.
pub(crate) const DECODERS: &[(&str, Decoder)] = &[
    ("datagram", datagram),
    ("message", message),
    ("stream", stream),
    ("tags", tags),
    ("rpc_request", rpc_request),
    ("rpc_frame", rpc_frame),
    ("event_filter", event_filter),
    ("snapshot", snapshot),
    ("config", config),
    ("coordinate", coordinate),
    ("conflict_response", conflict_response),
    ("hashicorp_message", hashicorp_message),
    ("hashicorp_stream", hashicorp_stream),
    ("sealed", sealed),
    ("keyring", keyring),
    ("key_payloads", key_payloads),
    ("dns_query", dns_query),
    ("node", node::node),
];

/// A datagram from the gossip socket, possibly compressed, with its messages.
pub(crate) fn datagram(bytes: &[u8]) {
    if let Ok(parts) = datagram::split_datagram(bytes) {
        assert!(parts.iter().map(|part| part.len()).sum::<usize>() <= bytes.len());
    }
    let mut total = 0;
    let _ = decode_datagram(bytes, None, |_, part| total += part.len());
    assert!(total <= bytes.len().max(compression::MAX_DECOMPRESSED_DATAGRAM));
}

/// A gossip message in the native dialect.
pub(crate) fn message(bytes: &[u8]) {
    if bytes.first().map(|b| Dialect::from_first_byte(*b)) != Some(Dialect::Native) {
        return;
    }
    if let Ok(message) = decode(bytes) {
        assert_eq!(decode(&encode(Dialect::Native, &message)).as_ref(), Ok(&message));
    }
}

/// A gossip message in HashiCorp's dialect. A decoded message must still be valid after it was encoded again.
pub(crate) fn hashicorp_message(bytes: &[u8]) {
    if let Some((first, rest)) = bytes.split_first() {
        let bytes = [&[first % 16], rest].concat();
        if let Ok(message) = decode(&bytes) {
            let written = encode(Dialect::Hashicorp, &message);
            assert!(decode(&written).is_ok(), "{message:?}");
        }
    }
}

/// Data from a gossip stream in HashiCorp's dialect, received at once and in pieces.
pub(crate) fn hashicorp_stream(bytes: &[u8]) {
    if let Some((first, rest)) = bytes.split_first() {
        let bytes = [&[first % 16], rest].concat();
        let _ = stream::decode(&bytes);
        let mut reader = stream::StreamReader::new(None);
        for length in (0..=bytes.len()).step_by(bytes.len() / 16 + 1) {
            if reader.read_message(&bytes[..length]).is_err() {
                break;
            }
        }
    }
}

/// Encrypted datagrams and streams: the input as received data, and as the content that a member encrypts.
pub(crate) fn sealed(bytes: &[u8]) {
    let key = Key::new(&[7; 16]).expect("16 bytes are a key");
    let label = bytes.first().map_or("", |b| if b % 2 == 0 { "" } else { "blue" });
    let envelope = Envelope {
        label: Label::new(label).expect("the label is short"),
        keyring: Some(SharedKeyring::new(Keyring::new(key))),
        ..Envelope::default()
    };
    let _ = envelope.unwrap_datagram(&mut bytes.to_vec());
    let _ = Envelope::default().unwrap_datagram(&mut bytes.to_vec());
    for side in [Side::Opener, Side::Acceptor] {
        let _ = envelope.read_stream_message(side, &mut stream::StreamReader::new(None), &mut bytes.to_vec());
    }
    if bytes.is_empty() {
        return;
    }
    let request = envelope.wrap_request(bytes.to_vec()).expect("there is entropy");
    sealed_stream(&envelope, Side::Opener, &request, bytes);
    let reply = envelope.wrap_response(bytes.to_vec()).expect("there is entropy");
    sealed_stream(&envelope, Side::Acceptor, &reply, bytes);
    let mut wrapped = envelope.wrap_datagram(bytes).expect("there is entropy").into_owned();
    match envelope.unwrap_datagram(&mut wrapped) {
        Ok(content) => assert_eq!(content, bytes),
        // The content begins like an envelope of its own.
        Err(WireError::Header(_)) => {}
        Err(other) => panic!("{other}"),
    }
}

/// An encrypted message must decode like the unencrypted one once it is complete, and must be refused if a single bit
/// was changed.
fn sealed_stream(envelope: &Envelope, side: Side, sealed: &[u8], content: &[u8]) {
    let read = |reader: &mut stream::StreamReader, bytes: &[u8]| {
        envelope.read_stream_message(side, reader, &mut bytes.to_vec())
    };
    let mut reader = stream::StreamReader::new(None);
    for length in (0..sealed.len()).step_by(sealed.len() / 8 + 1).chain([sealed.len() - 1]) {
        assert_eq!(read(&mut reader, &sealed[..length]), Ok(None));
    }
    let opened = read(&mut reader, sealed);
    match stream::StreamReader::new(None).read_message(content) {
        Ok(Some(message)) => assert_eq!(opened, Ok(Some(message))),
        // The content is incomplete or invalid.
        Ok(None) | Err(_) => assert!(opened.is_err(), "{opened:?}"),
    }
    let at = content.iter().fold(7_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add((*byte).into()));
    let mut damaged = sealed.to_vec();
    damaged[at / 8 % sealed.len()] ^= 1 << (at % 8);
    // memberlist does not authenticate the version byte. In the older version, the end of the content may look like
    // padding, and would be removed.
    let version = sealed.len() - content.len() - seal::OVERHEAD;
    if damaged[version] == sealed[version] {
        let opened = read(&mut stream::StreamReader::new(None), &damaged);
        assert!(!matches!(opened, Ok(Some(_))), "{opened:?}");
    }
}

/// The contents of a keyring file.
pub(crate) fn keyring(bytes: &[u8]) {
    let _ = serf::agent::keys::parse_keyring(bytes);
}

/// The payloads of internal queries about keys, and of those of `serf jobs`.
pub(crate) fn key_payloads(bytes: &[u8]) {
    let _ = payload::keys::read_key_request(bytes);
    let _ = payload::keys::read_key_response(bytes);
    let _ = runs::history::payload::decode_request(bytes);
    let _ = runs::history::payload::decode_response(bytes);
}

/// Data from a gossip stream in the native dialect. The input is also tested with a valid checksum, because the fuzzer
/// hardly finds one by chance.
pub(crate) fn stream(bytes: &[u8]) {
    check_stream(bytes);
    if let [tag, _, _, _, _, _, _, _, _, body @ ..] = bytes {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&[*tag]);
        hasher.update(body);
        let mut with_valid_checksum = bytes.to_vec();
        with_valid_checksum[5..9].copy_from_slice(&hasher.finalize().to_le_bytes());
        check_stream(&with_valid_checksum);
    }
}

fn check_stream(bytes: &[u8]) {
    if bytes.first().map(|b| Dialect::from_first_byte(*b)) != Some(Dialect::Native) {
        return;
    }
    if let Ok(Some(message)) = stream::decode(bytes) {
        let decoded_again: Option<StreamMessage> =
            stream::decode(&stream::encode(Dialect::Native, &message)).unwrap();
        assert_eq!(decoded_again, Some(message));
    }
}

/// The tags in an alive message.
pub(crate) fn tags(bytes: &[u8]) {
    if let Ok(tags) = Tags::decode(bytes)
        && let Ok(encoded) = tags.encode()
    {
        assert_eq!(Tags::decode(&encoded), Ok(tags));
    }
}

/// An RPC connection that receives the input in two pieces.
pub(crate) fn rpc_request(bytes: &[u8]) {
    let now = Moment::ZERO;
    for key in ["", "secret"] {
        let mut connection = Connection::new(1, key.into(), now);
        let (first, second) = bytes.split_at(bytes.len() / 2);
        for part in [first, second] {
            connection.receive(part);
            while let Some((request_id, _)) = connection.next_request(now) {
                connection.reply_error(request_id, "fuzzed");
            }
            let written = connection.unsent_output().len();
            connection.handle_sent(written, now);
        }
        connection.handle_peer_closed();
        connection.handle_deadlines(Moment::NEVER);
    }
}

/// The scanner that finds the end of an RPC record. The result must not depend on whether the bytes arrive at once or
/// one by one.
pub(crate) fn rpc_frame(bytes: &[u8]) {
    const LIMIT: usize = 1 << 16;
    let whole = FrameScanner::default().scan(bytes, LIMIT);
    let mut scanner = FrameScanner::default();
    let in_pieces = (0..=bytes.len()).map(|len| scanner.scan(&bytes[..len], LIMIT)).find(|r| *r != Ok(None));
    assert_eq!(in_pieces.unwrap_or(Ok(None)), whole);
}

/// The filter of an event stream, and a regular expression.
pub(crate) fn event_filter(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = serf::messaging::event_filter::EventFilter::parse(text);
        let _ = serf::model::expression::Expression::unanchored_for_query(text, 1);
    }
}

/// A snapshot, read at once and in two pieces. Both must have the same result.
pub(crate) fn snapshot(bytes: &[u8]) {
    let (first, second) = bytes.split_at(bytes.len() / 3);
    let read = |pieces: &[&[u8]]| {
        let mut reader = SnapshotReader::new(false);
        pieces.iter().for_each(|piece| reader.push(piece));
        reader.finish()
    };
    let whole = read(&[bytes]);
    let pieces = read(&[first, second]);
    assert_eq!((whole.length, whole.skipped), (pieces.length, pieces.skipped));
    assert!(whole.state.alive_members().eq(pieces.state.alive_members()));
}

/// A configuration file.
pub(crate) fn config(bytes: &[u8]) {
    if let Err(problem) =
        serf::config::json::read_settings(Path::new("fuzz.json"), bytes, &mut RawConfig::default())
    {
        assert!(!problem.what.is_empty());
    }
}

/// The coordinate in an ack.
pub(crate) fn coordinate(bytes: &[u8]) {
    if let Ok(Some(decoded)) = coordinate::decode(bytes) {
        assert_eq!(coordinate::decode(&coordinate::encode(&decoded)), Ok(Some(decoded)));
    }
}

/// The response to a query for the holder of a name.
pub(crate) fn conflict_response(bytes: &[u8]) {
    let _ = payload::read_conflict_response(bytes);
}

/// A message to the DNS server. A reply has the id of the query, fits into the size that the query allows, and gets no
/// reply itself.
pub(crate) fn dns_query(bytes: &[u8]) {
    thread_local!(static RESPONDER: Responder = dns_responder());
    RESPONDER.with(|responder| {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut buffer = Vec::new();
        for transport in [Transport::Udp, Transport::Tcp] {
            let Some(reply) = responder.handle_query(bytes, transport, &Vec::new, &mut rng, &mut buffer)
            else {
                return assert!(bytes.len() < 12 || bytes[2] & 0x80 != 0, "every query gets a reply");
            };
            let may_be_large = transport == Transport::Tcp || bytes[10..12] != [0, 0];
            assert!(reply[..2] == bytes[..2] && (reply.len() <= 512 || may_be_large));
            assert_eq!(responder.handle_query(reply, transport, &Vec::new, &mut rng, &mut Vec::new()), None);
        }
    });
}

/// Returns a DNS server that knows more members than fit into a small reply.
fn dns_responder() -> Responder {
    let tags = Tags::from_pairs(["web=passing", "port=80", "role=db", "v=1.2", "primary=active"]).unwrap();
    let me =
        SelfDescription { name: NodeName::new("me").unwrap(), addr: "[fd00::1]:7946".parse().unwrap(), tags };
    let now = Moment::ZERO;
    let effects = &mut Effects::default();
    let mut members = Members::new(Config::for_profile(Profile::Lan), me, now, effects).unwrap();
    for number in 1..50 {
        let mut alive = members.local_row().alive_message();
        alive.node = NodeName::new(format!("web-{number}.east")).unwrap();
        alive.addr = ([10, 0, 0, number], 7946).into();
        members.handle_alive(&alive, now, effects);
    }
    members.enable_change_log();
    let mut responder = Responder::new(ZoneConfig {
        domain: "serf".parse().unwrap(),
        ttl: 0,
        own_name: NodeName::new("me").unwrap(),
        has_seeds: true,
        services: Vec::new(),
    });
    responder.apply_changes(members.take_changes());
    responder
}
