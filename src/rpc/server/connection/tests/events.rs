//! Tests of event streams and queries in virtual time: encoding, limits, and the number of lost records.

use super::super::streams::QUERY_ENDED;
use super::*;
use crate::messaging::QueryProgress;
use crate::model::{LamportTime, QueryEvent, QueryKey, UserEvent};

fn user(payload: &[u8]) -> Event {
    let ltime = LamportTime(1);
    let name = "n".to_string();
    Event::User(UserEvent {
        ltime,
        name: name.into(),
        payload: payload.to_vec(),
        coalesce: false,
        stamp: None,
    })
}

fn query(id: u32, deadline: Moment) -> Event {
    let key = QueryKey { ltime: LamportTime(2), id };
    Event::Query(QueryEvent {
        key,
        sender: crate::model::NodeName::new("a").unwrap(),
        name: "n".into(),
        payload: b"xyz".to_vec(),
        deadline,
    })
}

fn ack() -> QueryProgress {
    QueryProgress::Ack { from: NodeName::new("a").unwrap() }
}

impl TestClient {
    fn stream(&mut self, seq: u64, filter: &str) {
        assert!(self.ask(seq, &StreamCall { kind: filter.into() }).is_none());
        assert_eq!(self.header(), (seq, String::new()));
    }

    fn start_query(&mut self, seq: u64) {
        let (call_id, _) = self.ask(seq, &QueryCall::default()).unwrap();
        assert!(self.connection.reply(call_id, &RpcReply::default()));
        assert_eq!(self.header(), (seq, String::new()));
    }

    /// Reads all output. Returns the number of error-free records of the stream `seq`, and the errors of the other
    /// records.
    fn records(&mut self, seq: u64) -> (u64, Vec<String>) {
        let mut records = 0;
        let mut errors = Vec::new();
        while !self.is_quiet() {
            let (record_seq, error) = self.header();
            self.value();
            if record_seq == seq && error.is_empty() {
                records += 1;
            } else if record_seq == seq {
                errors.push(error);
            }
        }
        (records, errors)
    }
}

/// The expected bytes were captured from HashiCorp's agent 0.8.2, as packaged by Debian.
#[test]
fn records_are_encoded_like_hashicorp_agent() {
    let mut t = open();
    t.stream(5, "user");
    t.stream(6, "query:n");
    t.deliver(&user(b"xyz"));
    let header = t.header();
    assert_eq!(header, (5, String::new()));
    assert_eq!(
        t.value(),
        b"\x85\xa8Coalesce\xc2\xa5Event\xa4user\xa5LTime\x01\xa4Name\xa1n\xa7Payload\xc4\x03xyz"
    );
    t.deliver(&query(77, Moment::NEVER));
    assert_eq!(t.header(), (6, String::new()));
    assert_eq!(
        t.value(),
        b"\x85\xa5Event\xa5query\xa2ID\x01\xa5LTime\x02\xa4Name\xa1n\xa7Payload\xc4\x03xyz"
    );
    t.start_query(7);
    for (progress, bytes) in [
        (ack(), &b"\x83\xa4From\xa1a\xa7Payload\xc0\xa4Type\xa3ack"[..]),
        (
            QueryProgress::Response { from: NodeName::new("a").unwrap(), payload: b"up\n".to_vec() },
            b"\x83\xa4From\xa1a\xa7Payload\xc4\x03up\n\xa4Type\xa8response",
        ),
        (QueryProgress::Done, b"\x83\xa4From\xa0\xa7Payload\xc0\xa4Type\xa4done"),
    ] {
        t.connection.deliver_query_progress(7, &progress, START);
        t.connection.handle_deadlines(START + QUERY_END_DELAY);
        assert_eq!(t.header(), (7, String::new()));
        assert_eq!(t.value(), bytes);
    }
}

#[test]
fn queries_have_a_different_number_for_each_client() {
    let [mut one, mut two] = [open(), open()];
    for t in [&mut one, &mut two] {
        t.stream(1, "*");
        t.stream(2, "user,query");
    }
    // Deliver two extra queries to the first client, so that the two clients assign different ids to the next query.
    one.deliver(&query(1, Moment::NEVER));
    one.deliver(&query(2, Moment::NEVER));
    one.records(0);
    let event = user(b"x");
    let query = query(3, Moment::NEVER);
    for t in [&mut one, &mut two] {
        t.connection.deliver_event(&event, START);
        t.connection.deliver_event(&query, START);
    }
    let ids: Vec<Vec<u64>> = [&mut one, &mut two]
        .map(|t| {
            for seq in [1, 2] {
                assert_eq!(t.header(), (seq, String::new()));
                assert_eq!(t.body::<UserEventRecord>().payload, b"x");
            }
            [1, 2]
                .map(|seq| {
                    assert_eq!(t.header(), (seq, String::new()));
                    t.body::<QueryEventRecord>().id
                })
                .to_vec()
        })
        .to_vec();
    assert_eq!(ids, [[3, 3], [1, 1]]);
}

#[test]
fn client_cannot_respond_to_expired_or_unknown_queries() {
    let mut t = open();
    t.stream(1, "query");
    let deadline = START + Duration::from_secs(5);
    t.deliver(&query(8, deadline));
    t.records(1);
    let answer = RespondCall { id: 1, payload: b"up".to_vec() };
    let (call_id, asked) = t.ask(2, &answer).unwrap();
    let Request::Agent(AgentRequest::Respond(query, payload)) = asked else { panic!("{asked:?}") };
    assert_eq!((query.id, payload.as_slice()), (8, &b"up"[..]));
    t.connection.reply(call_id, &RpcReply::default());
    t.header();
    for (id, now) in [(2, START), (0, START), (1, deadline)] {
        t.now = now;
        assert!(t.ask(3, &RespondCall { id, payload: vec![] }).is_none());
        assert_eq!(t.header(), (3, "No pending queries matching ID".into()));
    }
}

#[test]
fn end_of_a_query_is_delayed_unless_the_client_handles_records_in_order() {
    for in_order in [false, true] {
        let mut t = connect("");
        t.ask(0, &ExtendedHandshakeCall { in_order, version: 1 });
        t.header();
        t.start_query(1);
        t.connection.deliver_query_progress(1, &QueryProgress::Done, START);
        t.connection.handle_deadlines(START);
        assert_eq!(t.connection.unsent_output().is_empty(), !in_order);
    }
}

#[test]
fn number_of_queries_is_limited_and_sequence_must_be_unused() {
    let mut t = open();
    for seq in 0..MAX_QUERIES as u64 {
        t.start_query(seq);
    }
    for (seq, error) in
        [(3, "Query with given sequence exists"), (999, "Too many queries at a time (limit is 256)")]
    {
        assert!(t.ask(seq, &QueryCall::default()).is_none());
        assert_eq!(t.header(), (seq, error.into()));
    }
    t.connection.deliver_query_progress(3, &QueryProgress::Done, START);
    t.connection.handle_deadlines(START + QUERY_END_DELAY);
    t.header();
    t.value();
    t.start_query(3);
    // An invalid relay factor causes an error that names the value. The connection remains open.
    let far = QueryCall { relay_factor: 300, ..QueryCall::default() };
    t.connection.deliver_query_progress(3, &QueryProgress::Done, START);
    t.connection.handle_deadlines(START + QUERY_END_DELAY);
    t.header();
    t.value();
    assert!(t.ask(3, &far).is_none());
    assert_eq!(t.header(), (3, "Relay factor must be between 0 and 255, not 300".into()));
    assert!(t.is_open());
}

#[test]
fn end_of_query_is_delayed() {
    let mut t = open();
    let end = START + QUERY_END_DELAY;
    t.start_query(1);
    t.connection.deliver_query_progress(1, &ack(), START);
    assert_eq!(t.records(1), (1, vec![]));
    t.connection.deliver_query_progress(1, &QueryProgress::Done, START);
    assert!(t.is_quiet());
    assert_eq!(t.connection.deadline(), end);
    t.connection.deliver_query_progress(1, &ack(), START);
    assert_eq!(t.connection.dropped_records, 1, "an ack after the end is dropped");
    t.connection.handle_deadlines(end);
    assert_eq!(t.header(), (1, String::new()));
    assert_eq!(t.body::<QueryRecord>().kind, "done");
    assert_eq!(t.connection.deadline(), Moment::NEVER);
    // Closing the connection sends the query's final record without the usual delay.
    t.start_query(2);
    t.connection.deliver_query_progress(2, &QueryProgress::Done, end);
    t.connection.close(end);
    assert_eq!(t.records(2), (1, vec![]));
}

/// Each record is either read or counted as dropped.
#[test]
fn each_lost_record_is_counted_once() {
    let mut t = open();
    t.stream(1, "user");
    t.start_query(2);
    let event = user(&[0; 1000]);
    let mut events = 0;
    let mut responses = 0;
    let response = QueryProgress::Response { from: NodeName::new("a").unwrap(), payload: vec![0; 1000] };
    while t.connection.ended_streams < 2 {
        events += u64::from(t.connection.streams.contains_key(&1));
        t.deliver(&event);
        t.connection.deliver_query_progress(2, &response, START);
        responses += 1;
    }
    for _ in 0..10 {
        t.deliver(&event);
        t.connection.deliver_query_progress(2, &ack(), START);
    }
    t.connection.deliver_query_progress(2, &QueryProgress::Done, START);
    responses += 11;
    assert!(t.connection.unsent_output().len() < MAX_STREAM_BACKLOG + 4096);
    let dropped = t.connection.dropped_records;
    let output = t.connection.unsent_output().to_vec();
    let mut at = 0;
    let mut read = 0;
    while at < output.len() {
        let mut next = || {
            let len = FrameScanner::default().scan(&output[at..], MAX_REPLY).unwrap().unwrap();
            at += len;
            output[at - len..at].to_vec()
        };
        let header: ReplyHeader = decode(&next()).unwrap();
        next();
        assert!(["", STREAM_ENDED, QUERY_ENDED].contains(&header.error.as_str()));
        read += u64::from(header.error.is_empty());
    }
    assert_eq!(read + dropped, events + responses);
}

#[test]
fn stream_filters_are_those_of_open_streams() {
    let mut t = open();
    t.stream(1, "user:x,query");
    t.stream(2, "member-join");
    let filters = |t: &TestClient| t.connection.stream_filters().cloned().collect::<Vec<_>>();
    let join = EventFilter::Member(MemberEventKind::Join);
    assert_eq!(filters(&t), [EventFilter::User(Some("x".into())), EventFilter::Query(None), join.clone()]);
    t.ask(9, &StopCall { stop: 7 });
    t.header();
    assert_eq!(filters(&t).len(), 3);
    t.ask(9, &StopCall { stop: 1 });
    t.header();
    assert_eq!(filters(&t), [join]);
    t.connection.close(START);
    assert_eq!(filters(&t), []);
}
