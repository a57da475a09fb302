//! Tests of a connection in virtual time.

mod events;

use super::limits::*;
use super::streams::{MONITOR_ENDED, STREAM_ENDED};
use super::*;
use crate::messaging::event_filter::EventFilter;
use crate::model::{
    Event, Incarnation, Member, MemberEventKind, MemberEvents, Moment, NodeName, Status, Tags, Text, Versions,
};
use crate::rpc::codec::{Field, decode, encode};
use crate::rpc::commands::{Call, Command};
use crate::rpc::record::*;
use crate::rpc::server::call_id::CallId;
use crate::rpc::server::exchange::RpcReply;
use crate::rpc::server::exchange::{AgentRequest, Request};
use crate::telemetry::LogLine;
use crate::wire::frame::FrameScanner;
use log::Level;
use proptest::prelude::*;
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const START: Moment = Moment::ZERO;

/// Connection of a test client.
struct TestClient {
    connection: Connection,
    now: Moment,
}

fn connect(key: &str) -> TestClient {
    TestClient { connection: Connection::new(7, key.into(), START), now: START }
}

/// Returns a connection after the handshake.
fn open() -> TestClient {
    let mut t = connect("");
    t.ask(0, &HandshakeCall { version: 1 });
    assert_eq!(t.header(), (0, String::new()));
    t
}

/// Encodes a request with an optional body.
fn request(word: &str, seq: u64, body: &impl Field) -> Vec<u8> {
    let mut bytes = encode(&RequestHeader { command: word.into(), seq });
    body.write(&mut bytes);
    bytes
}

fn call<C: Call>(seq: u64, call: &C) -> Vec<u8> {
    request(C::COMMAND.protocol_name(), seq, call)
}

fn joined(num: i32, error: &str) -> RpcReply {
    RpcReply::from_body::<JoinCall>(&JoinReply { num }).with_error(Some(error))
}

/// Returns a reply of approximately this size.
fn large(bytes: usize) -> RpcReply {
    let member = MemberInfo { name: "x".repeat(bytes).into(), ..MemberInfo::default() };
    RpcReply::from_body::<MembersCall>(&MembersReply { members: vec![member] })
}

impl TestClient {
    fn feed(&mut self, bytes: &[u8]) -> Option<(CallId, Request)> {
        self.connection.receive(bytes);
        self.connection.next_request(self.now)
    }

    fn ask<C: Call>(&mut self, seq: u64, body: &C) -> Option<(CallId, Request)> {
        self.feed(&call(seq, body))
    }

    fn bare(&mut self, word: &str, seq: u64) -> Option<(CallId, Request)> {
        self.feed(&request(word, seq, &()))
    }

    fn deliver(&mut self, event: &Event) {
        self.connection.deliver_event(event, self.now);
    }

    fn value(&mut self) -> Vec<u8> {
        let output = self.connection.unsent_output();
        let len = FrameScanner::default().scan(output, MAX_REPLY).unwrap().expect("a whole value");
        let value = output[..len].to_vec();
        self.connection.handle_sent(len, self.now);
        value
    }

    fn header(&mut self) -> (u64, String) {
        let header: ReplyHeader = decode(&self.value()).unwrap();
        (header.seq, header.error)
    }

    fn body<T: Field>(&mut self) -> T {
        decode(&self.value()).unwrap()
    }

    fn is_quiet(&self) -> bool {
        self.connection.unsent_output().is_empty()
    }

    fn is_open(&self) -> bool {
        self.connection.phase == ConnectionPhase::Open
    }
}

fn members(count: usize) -> Vec<Member> {
    (0..count)
        .map(|i| Member {
            name: NodeName::new(format!("node-{i}")).unwrap(),
            addr: "10.0.0.1:7946".parse().unwrap(),
            meta: Tags::default().encode().unwrap().into(),
            status: Status::Alive,
            versions: Versions::OURS,
            incarnation: Incarnation(1),
        })
        .collect()
}

fn event(kind: MemberEventKind, count: usize) -> Event {
    Event::Members(MemberEvents { kind, members: members(count) })
}

#[test]
fn handshake_must_be_first_and_have_supported_version() {
    let mut t = connect("");
    t.ask(1, &HandshakeCall { version: 2 });
    assert_eq!(t.header(), (1, "Unsupported IPC version".into()));
    t.ask(2, &HandshakeCall { version: 0 });
    assert_eq!(t.header(), (2, "Unsupported IPC version".into()));
    t.ask(3, &HandshakeCall { version: 1 });
    assert_eq!(t.header(), (3, String::new()));
    t.ask(4, &HandshakeCall { version: 1 });
    assert_eq!(t.header(), (4, "Handshake already performed".into()));
    assert_matches!(
        t.bare("members", 5),
        Some((CallId { connection: 7, seq: 5 }, Request::Agent(AgentRequest::Members(_))))
    );

    for command in ["members", "auth", "no-such-command", ""] {
        let mut t = connect("");
        assert!(t.bare(command, 9).is_none());
        assert_eq!(t.header(), (9, "Handshake required".into()));
        assert_matches!(t.connection.phase, ConnectionPhase::Lingering(_), "{command}");
    }
}

#[test]
fn key_is_required_before_other_commands() {
    let mut t = connect("secret");
    t.ask(1, &HandshakeCall { version: 1 });
    assert_eq!(t.header(), (1, String::new()));
    // The request is rejected based on its header, and its body is skipped.
    assert!(t.ask(2, &JoinCall::default()).is_none());
    assert_eq!(t.header(), (2, "Authentication required".into()));
    assert!(t.is_quiet());
    assert!(t.bare("members", 3).is_none());
    assert_eq!(t.header(), (3, "Authentication required".into()));

    for seq in 4..6 {
        t.ask(seq, &AuthCall { auth_key: "secreT".into() });
        assert_eq!(t.header(), (seq, "Invalid authentication token".into()));
        assert!(t.is_open());
    }
    t.ask(6, &AuthCall { auth_key: "secret".into() });
    assert_eq!(t.header(), (6, String::new()));
    assert_matches!(t.bare("stats", 7), Some((_, Request::Agent(AgentRequest::Stats { .. }))));
}

#[test]
fn third_wrong_key_closes_connection_after_error_is_read() {
    let mut t = connect("secret");
    t.ask(1, &HandshakeCall { version: 1 });
    t.header();
    for seq in 2..5 {
        assert!(t.is_open());
        t.ask(seq, &AuthCall { auth_key: Text::default() });
        if seq < 4 {
            t.header();
        }
    }
    assert_eq!(t.connection.phase, ConnectionPhase::Draining(START + DRAIN_TIMEOUT));
    assert!(t.feed(&call(5, &AuthCall { auth_key: "secret".into() })).is_none());
    assert_eq!(t.header(), (4, "Invalid authentication token".into()));
    assert!(t.is_quiet());
    assert_eq!(t.connection.phase, ConnectionPhase::Lingering(START + LINGER_TIMEOUT));
    t.connection.handle_peer_closed();
    assert_eq!(t.connection.phase, ConnectionPhase::Closed);
    assert!(t.connection.warning.take().is_some());
    assert!(t.connection.warning.take().is_none());
}

#[test]
fn requests_wait_for_reply_to_previous_one() {
    let mut t = open();
    let mut both = call(1, &JoinCall { existing: vec!["a".into()], replay: true });
    both.extend(request("members", u64::MAX, &()));
    let (call_id, asked) = t.feed(&both).unwrap();
    let Request::Agent(AgentRequest::Join(join)) = asked else { panic!("{asked:?}") };
    assert_eq!(join, JoinCall { existing: vec!["a".into()], replay: true });
    assert!(t.connection.next_request(START).is_none());

    let stale = CallId { connection: 6, seq: 1 };
    assert!(!t.connection.reply(stale, &joined(9, "")));
    assert!(t.connection.reply(call_id, &joined(1, "partly")));
    assert!(!t.connection.reply(call_id, &joined(9, "")), "a second reply is rejected");
    assert_eq!(t.header(), (1, "partly".into()));
    assert_eq!(t.body::<JoinReply>().num, 1);

    let (call_id, asked) = t.connection.next_request(START).unwrap();
    assert!(matches!(asked, Request::Agent(AgentRequest::Members(_))) && call_id.seq == u64::MAX);
    assert!(t.connection.reply(call_id, &large(0)));
    assert_eq!(t.header(), (u64::MAX, String::new()));
}

#[test]
fn error_replies_have_the_body_that_clients_expect() {
    for command in Command::ALL {
        let mut t = open();
        let asked = if command.properties().has_request_body {
            t.feed(&request(command.protocol_name(), 5, &MonitorCall { log_level: "info".into() }))
        } else {
            t.bare(command.protocol_name(), 5)
        };
        let Some((call_id, _)) = asked else { continue };
        assert!(t.connection.reply_error(call_id, "no"));
        assert_eq!(t.header(), (5, "no".into()));
        if command.properties().has_reply_body {
            t.value();
        }
        assert!(t.is_quiet(), "{command:?}");
        assert!(t.is_open());
    }
}

#[test]
fn invalid_expression_does_not_close_connection() {
    let mut t = open();
    let filter = |status: &str| MembersFilteredCall { status: status.into(), ..Default::default() };
    assert!(t.ask(1, &filter("[")).is_none());
    let (seq, error) = t.header();
    assert!(seq == 1 && error.starts_with("Failed to compile regex: '['"), "{error}");
    assert!(t.body::<MembersReply>().members.is_empty());
    let asked = t.ask(2, &filter("alive"));
    assert_matches!(asked, Some((_, Request::Agent(AgentRequest::Members(_)))));
}

#[test]
fn unexpected_empty_body_is_skipped() {
    let mut t = open();
    for (seq, body) in [(1, b"\x80"), (2, b"\x90"), (3, b"\xc0")] {
        let (call_id, _) = t.feed(&[&call(seq, &LeaveCall)[..], body].concat()).unwrap();
        assert!(t.connection.reply(call_id, &RpcReply::from_body::<LeaveCall>(&())));
        assert_eq!(t.header(), (seq, String::new()));
        assert!(t.connection.next_request(START).is_none() && t.is_quiet() && t.is_open());
    }
}

#[test]
fn unknown_commands_and_invalid_input_close_connection_with_reason() {
    let mut huge = b"\xdb\x00\x20\x00\x00".to_vec();
    let mut body_too_large = request("event", 3, &());
    body_too_large.append(&mut huge.clone());
    let mut wrong_type = request("event", 4, &());
    wrong_type.extend_from_slice(b"\x81\xa4Name\x05");
    huge.push(0);
    for (bytes, seq, error) in [
        (request("foo", 8, &()), 8, "Unsupported command"),
        (b"\x81\xa7command\xa7members".to_vec(), 0, "Unsupported command"),
        (b"GET / HTTP/1.1\r\n".to_vec(), 0, "Invalid request header: "),
        (b"\xc1".to_vec(), 0, "Invalid request: message is not MessagePack"),
        (huge, 0, "Invalid request: message is larger than 1048576 bytes"),
        (body_too_large, 3, "Invalid request: message is larger than 1048576 bytes"),
        (wrong_type, 4, "Invalid event request: "),
    ] {
        let mut t = open();
        assert!(t.feed(&bytes).is_none());
        let reply = t.header();
        assert!(reply.0 == seq && reply.1.starts_with(error), "{reply:?}");
        assert!(t.is_quiet() && !t.is_open());
        assert!(t.connection.warning.take().is_some());
    }
}

#[test]
fn request_size_is_limited_more_before_handshake() {
    let mut t = connect("");
    let long = HandshakeCall { version: 1 };
    let mut bytes = call(0, &long);
    bytes.splice(0..0, encode(&"x".repeat(MAX_FRAME_BEFORE_AUTH)));
    assert!(t.feed(&bytes).is_none());
    assert_eq!(t.header(), (0, "Invalid request: message is larger than 4096 bytes".into()));

    let mut t = open();
    let event = EventCall { payload: vec![1; MAX_FRAME - 100], ..Default::default() };
    assert_matches!(t.ask(1, &event), Some((_, Request::Agent(AgentRequest::Event(e)))) if e == event);
}

#[test]
fn timeouts_close_connection() {
    // No handshake.
    let mut t = connect("");
    assert_eq!(t.connection.deadline(), START + HANDSHAKE_TIMEOUT);
    t.connection.handle_deadlines(START + HANDSHAKE_TIMEOUT / 2);
    assert!(t.is_open());
    t.connection.handle_deadlines(START + HANDSHAKE_TIMEOUT);
    assert_eq!(t.header(), (0, "No handshake within 10 seconds".into()));
    // No authentication.
    let mut t = connect("secret");
    t.ask(1, &HandshakeCall { version: 1 });
    t.header();
    t.connection.handle_deadlines(START + HANDSHAKE_TIMEOUT);
    assert_eq!(t.header(), (0, "No authentication within 10 seconds".into()));
    // Incomplete request.
    let mut t = open();
    assert_eq!(t.connection.deadline(), Moment::NEVER);
    t.now = START + Duration::from_secs(100);
    assert!(t.bare("event", 4).is_none());
    t.now += Duration::from_secs(20);
    assert!(t.feed(b"\x83\xa4Na").is_none());
    assert_eq!(t.connection.deadline(), START + Duration::from_secs(100) + REQUEST_TIMEOUT);
    t.connection.handle_deadlines(t.connection.deadline());
    assert_eq!(t.header(), (4, "Request was not complete within 30 seconds".into()));
    // The client does not read a large reply completely.
    let mut t = open();
    let (call_id, _) = t.bare("members", 1).unwrap();
    t.connection.reply(call_id, &large(3 * MAX_STREAM_BACKLOG));
    t.connection.handle_sent(1, t.now);
    t.now += Duration::from_secs(29);
    t.connection.handle_sent(0, t.now);
    assert_eq!(t.connection.deadline(), START + STALL_TIMEOUT);
    t.connection.handle_deadlines(START + STALL_TIMEOUT);
    assert_eq!(t.connection.phase, ConnectionPhase::Closed);
    // The client has closed its sending side and does not read either.
    let mut t = open();
    let (call_id, _) = t.bare("members", 1).unwrap();
    t.connection.reply(call_id, &large(OUTPUT_PAUSE));
    t.connection.handle_sent(0, t.now);
    assert_eq!(t.connection.deadline(), Moment::NEVER);
    t.connection.handle_peer_closed();
    t.connection.handle_deadlines(START + STALL_TIMEOUT);
    assert_eq!(t.connection.phase, ConnectionPhase::Closed);
    // The client does not read the last reply.
    let mut t = connect("");
    t.bare("members", 1);
    t.connection.handle_deadlines(START + DRAIN_TIMEOUT);
    assert_eq!(t.connection.phase, ConnectionPhase::Closed);
}

/// HashiCorp's clients only display errors that belong to a request.
#[test]
fn rejected_client_receives_reason_as_reply_to_first_request() {
    let rejected = || {
        let mut t = connect("key");
        t.connection.reject_with_error("full".into());
        assert!(t.is_open() && !t.connection.is_open_and_accepted() && t.is_quiet());
        t
    };
    let hello = call(300, &HandshakeCall { version: 1 });
    for cut in 0..hello.len() {
        let mut t = rejected();
        assert!(t.feed(&hello[..cut]).is_none());
        let answered = !t.is_quiet();
        t.feed(&hello[cut..]);
        assert_eq!(t.header(), (300, "full".into()));
        assert!(!t.is_open() && t.is_quiet());
        assert!(answered || cut < hello.len() - 10, "the header is sufficient for the reply");
    }
}

#[test]
fn input_is_paused_if_client_does_not_read_replies() {
    let mut t = open();
    let mut answered = 0;
    let refused = call(1, &StreamCall { kind: "nonsense".into() });
    for _ in 0..200_000 {
        if !t.connection.wants_input() {
            break;
        }
        assert!(t.feed(&refused).is_none());
        answered += 1;
    }
    assert!(!t.connection.wants_input(), "{answered}");
    assert!(t.connection.unsent_output().len() < 2 * OUTPUT_PAUSE);
    // The client reads the replies, and its requests are processed again.
    let len = t.connection.unsent_output().len();
    t.connection.handle_sent(len, START);
    t.connection.next_request(START);
    assert!(t.connection.wants_input() && !t.is_quiet());
}

#[test]
fn requests_get_replies_after_client_closes_sending_side() {
    let mut t = open();
    let (call_id, _) = t.bare("leave", 1).unwrap();
    t.connection.handle_peer_closed();
    assert!(t.connection.next_request(START).is_none() && t.is_open());
    t.connection.reply(call_id, &RpcReply::default());
    assert!(t.connection.next_request(START).is_none());
    assert_eq!(t.header(), (1, String::new()));
    assert_eq!(t.connection.phase, ConnectionPhase::Closed);
}

#[test]
fn streams_receive_events_that_match_their_filter() {
    let mut t = open();
    let stream = |kind: &str| StreamCall { kind: kind.into() };
    for (seq, filter, error) in [
        (1, "member-join,user:deploy", ""),
        (2, "*", ""),
        (3, "member-foo", "Invalid event filter"),
        (2, "user", "Stream with given sequence exists"),
        (2, "foo", "Invalid event filter"),
    ] {
        assert!(t.ask(seq, &stream(filter)).is_none());
        assert_eq!(t.header(), (seq, error.into()));
    }
    t.deliver(&event(MemberEventKind::Join, 2));
    for seq in [1, 2] {
        assert_eq!(t.header(), (seq, String::new()));
        let record: MemberEventRecord = t.body();
        assert_eq!((record.event.as_str(), record.members.len()), ("member-join", 2));
    }
    t.deliver(&event(MemberEventKind::Failed, 1));
    assert_eq!(t.header().0, 2);
    assert_eq!(t.body::<MemberEventRecord>().event, "member-failed");
    assert!(t.is_quiet());

    t.ask(9, &StopCall { stop: 2 });
    assert_eq!(t.header(), (9, String::new()));
    t.ask(10, &StopCall { stop: 77 });
    assert_eq!(t.header(), (10, String::new()));
    t.deliver(&event(MemberEventKind::Failed, 1));
    assert!(t.is_quiet());

    for seq in 100..99 + MAX_STREAMS as u64 {
        t.ask(seq, &stream("*"));
        assert_eq!(t.header(), (seq, String::new()));
    }
    t.ask(999, &stream("*"));
    assert_eq!(t.header(), (999, "Too many streams (limit is 64)".into()));
}

#[test]
fn unread_stream_ends_after_complete_record() {
    let mut t = open();
    t.ask(1, &StreamCall::default());
    t.header();
    let (call_id, _) = t.ask(2, &MonitorCall { log_level: "info".into() }).unwrap();
    t.connection.start_monitor(call_id, Level::Info, &[]);
    t.header();
    let record = event(MemberEventKind::Join, 20);
    for number in 0..10_000 {
        t.deliver(&record);
        t.connection.deliver_log_line(&LogLine::bare(number, Level::Info, "line"));
    }
    assert!(t.connection.unsent_output().len() < MAX_STREAM_BACKLOG + 8192);
    assert_eq!(t.connection.ended_streams, 2);
    assert_eq!(t.connection.stream_filters().count(), 0);
    assert!(t.connection.monitor_level().is_none());
    let mut last = BTreeMap::new();
    while !t.is_quiet() {
        let (seq, error) = t.header();
        t.value();
        assert!(
            last.insert(seq, error).is_none_or(|e| e.is_empty()),
            "a record follows the end of the stream"
        );
    }
    assert_eq!(last[&1], STREAM_ENDED);
    assert_eq!(last[&2], MONITOR_ENDED);
    // The connection is still usable.
    t.ask(1, &StreamCall::default());
    assert_eq!(t.header(), (1, String::new()));
}

#[test]
fn monitor_receives_recent_lines_and_each_new_line_once() {
    let line = |number, level, text: &str| Arc::new(LogLine::bare(number, level, text));
    let recent = [line(0, Level::Info, "one"), line(1, Level::Debug, "two"), line(2, Level::Error, "three")];
    let mut t = open();
    t.ask(1, &MonitorCall { log_level: "loud".into() });
    assert_eq!(t.header(), (1, "Unknown log level: LOUD".into()));
    let (call_id, asked) = t.ask(2, &MonitorCall { log_level: "Info".into() }).unwrap();
    assert_matches!(asked, Request::Monitor(Level::Info));
    assert!(t.connection.start_monitor(call_id, Level::Info, &recent));
    for number in 0..5 {
        t.connection.deliver_log_line(&line(number, Level::Warn, &number.to_string()));
        t.connection.deliver_log_line(&line(number, Level::Debug, "fine detail"));
    }
    assert_eq!(t.header(), (2, String::new()));
    for text in ["one", "three", "3", "4"] {
        assert_eq!(t.header(), (2, String::new()));
        assert_eq!(t.body::<LogRecord>().log, text);
    }
    assert!(t.is_quiet());
    t.ask(3, &MonitorCall { log_level: "info".into() });
    assert_eq!(t.header(), (3, "Monitor already exists".into()));
    t.ask(4, &StopCall { stop: 2 });
    t.header();
    t.connection.deliver_log_line(&line(9, Level::Error, "late"));
    assert!(t.is_quiet());
    // If the recent lines exceed the limit, the oldest lines are omitted and the newest are sent in full.
    let many: Vec<_> = (0..1000).map(|i| line(i, Level::Info, &format!("{i:01000}"))).collect();
    let (call_id, _) = t.ask(5, &MonitorCall { log_level: "info".into() }).unwrap();
    t.connection.start_monitor(call_id, Level::Info, &many);
    assert!(t.connection.unsent_output().len() < MAX_STREAM_BACKLOG);
    t.header();
    let mut newest = Text::default();
    while !t.is_quiet() {
        t.header();
        newest = t.body::<LogRecord>().log;
    }
    assert_eq!(newest, many[999].text.as_str());
}

#[test]
fn too_large_reply_is_replaced_by_error() {
    let mut t = open();
    let (call_id, _) = t.bare("members", 1).unwrap();
    t.connection.reply(call_id, &large(MAX_REPLY));
    assert_eq!(t.header(), (1, "Reply is larger than 16777216 bytes".into()));
    assert!(t.body::<MembersReply>().members.is_empty());
}

/// Feeds `pieces` to a new connection and replies to each request with an error. Returns the formatted requests and the
/// connection's output.
fn transcript(pieces: &[&[u8]]) -> (Vec<String>, Vec<u8>) {
    let mut connection = Connection::new(1, "k".into(), START);
    let mut requests = Vec::new();
    for piece in pieces {
        connection.receive(piece);
        while let Some((call_id, request)) = connection.next_request(START) {
            requests.push(format!("{call_id:?} {request:?}"));
            connection.reply_error(call_id, "no");
        }
    }
    (requests, connection.unsent_output().to_vec())
}

fn valid_requests() -> Vec<u8> {
    let mut bytes = call(0, &HandshakeCall { version: 1 });
    bytes.extend(call(1, &JoinCall::default()));
    bytes.extend(call(2, &AuthCall { auth_key: "k".into() }));
    bytes.extend(call(3, &JoinCall { existing: vec!["x:1".into()], replay: true }));
    bytes.extend(request("members", 4, &()));
    bytes.extend(call(5, &StreamCall { kind: "user:x".into() }));
    bytes.extend(call(6, &MonitorCall { log_level: "warn".into() }));
    bytes.extend(call(7, &EventCall { payload: vec![0; 300], ..Default::default() }));
    bytes.extend(request("leave", 8, &()));
    bytes
}

proptest! {
    #[test]
    fn input_in_parts_gives_same_result(cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..20)) {
        let bytes = valid_requests();
        let whole = transcript(&[&bytes]);
        prop_assert_eq!(whole.0.len(), 5);
        let mut cuts: Vec<usize> = cuts.iter().map(|i| i.index(bytes.len())).collect();
        cuts.push(0);
        cuts.push(bytes.len());
        cuts.sort_unstable();
        let pieces: Vec<&[u8]> = cuts.windows(2).map(|w| &bytes[w[0]..w[1]]).collect();
        prop_assert_eq!(transcript(&pieces), whole);
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in proptest::collection::vec(any::<u8>(), 0..400), after_handshake in any::<bool>(), flip in any::<(u16, u8)>()
    ) {
        let mut damaged = valid_requests();
        let at = usize::from(flip.0) % damaged.len();
        damaged[at] ^= flip.1;
        damaged.extend_from_slice(&bytes);
        let input = if after_handshake { damaged } else { bytes };
        transcript(&[&input]);
    }
}
