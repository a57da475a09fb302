//! Tests of events, queries and responses through the running RPC thread.

use super::*;
use crate::messaging::QueryProgress;
use crate::model::{Moment, QueryEvent};
use crate::rpc::QueryAnswer;
use crate::rpc::server::connection::limits::MAX_STREAM_BACKLOG;
use std::assert_matches;

fn query(id: u32, deadline: Moment) -> Event {
    let key = QueryKey { ltime: LamportTime(3), id };
    Event::Query(QueryEvent {
        key,
        sender: crate::model::NodeName::new("a").unwrap(),
        name: "load".into(),
        payload: b"now".to_vec(),
        deadline,
    })
}

fn user(name: &str, payload: &[u8]) -> Event {
    let name = name.to_string();
    let payload = payload.to_vec();
    Event::User(UserEvent { ltime: LamportTime(7), name: name.into(), payload, coalesce: true, stamp: None })
}

fn request(name: &str) -> QueryCall {
    QueryCall { name: name.into(), request_ack: true, ..QueryCall::default() }
}

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

impl Server {
    fn deliver(&self, event: Event) -> bool {
        self.handle.sender.send(RpcMessage::Event(Arc::new(event)))
    }

    fn progress(&self, call_id: CallId, progress: QueryProgress) -> bool {
        self.handle.sender.send(RpcMessage::QueryProgress { call_id, progress })
    }

    fn next_filters(&self) -> Vec<EventFilter> {
        self.filters.recv_timeout(TIMEOUT).unwrap()
    }
}

fn next(client: &mut Client) -> (u64, Record) {
    client.next_record(Some(TIMEOUT)).unwrap().expect("the connection is open")
}

#[test]
fn streams_deliver_all_matching_events_in_order() {
    let server = serve("");
    let mut all = server.client();
    let mut some = server.client();
    let everything = all.stream("*").unwrap();
    let picked = some.stream("user:deploy,query,member-leave").unwrap();
    assert!(server.event(1));
    all.event("deploy", b"v2", true).unwrap();
    all.event("other", b"", false).unwrap();
    assert_eq!(server_error(all.event("deploy", &[0; 513], true)), "too large");
    assert!(server.deliver(query(1, Moment::NEVER)));
    let (seq, first) = next(&mut all);
    assert!(seq == everything && matches!(first, Record::Members(_)), "{first:?}");
    let mut kinds = Vec::new();
    for client in [&mut all, &mut some] {
        while kinds.last() != Some(&"load".to_string()) {
            kinds.push(match next(client).1 {
                Record::User(e) => e.name.to_string(),
                Record::Query(q) => q.name.to_string(),
                other => panic!("{other:?}"),
            });
        }
        kinds.push(String::new());
    }
    assert_eq!(kinds.join(" "), "deploy other load  deploy load ");
    all.event("deploy", b"v3", true).unwrap();
    let (seq, Record::User(event)) = next(&mut some) else { panic!("another record") };
    assert_eq!(
        (seq, event.event.as_str(), event.ltime, event.payload.as_slice(), event.coalesce),
        (picked, "user", 7, &b"v3"[..], true)
    );
}

#[test]
fn client_responds_to_queries_by_its_own_id_until_deadline() {
    let server = serve("");
    let mut one = server.client();
    let mut two = server.client();
    one.stream("query").unwrap();
    assert!(server.deliver(query(1, Moment::NEVER)));
    assert!(server.deliver(query(2, Moment::ZERO)));
    let ids = [next(&mut one), next(&mut one)].map(|(_, record)| match record {
        Record::Query(q) => (q.id, q.ltime, q.payload),
        other => panic!("{other:?}"),
    });
    assert_eq!(ids, [(1, 3, b"now".to_vec()), (2, 3, b"now".to_vec())]);
    one.respond(1, b"up").unwrap();
    let key = QueryKey { ltime: LamportTime(3), id: 1 };
    assert_eq!(server.responses.recv_timeout(TIMEOUT).unwrap(), (key, b"up".to_vec()));
    assert_eq!(server_error(one.respond(1, b"twice")), "response already sent");
    server.responses.recv_timeout(TIMEOUT).unwrap();
    for (client, id) in [(&mut one, 2), (&mut two, 1)] {
        assert_eq!(server_error(client.respond(id, b"up")), "No pending queries matching ID");
    }
    assert!(server.responses.try_recv().is_err());
}

#[test]
fn query_progress_is_sent_to_client_that_started_query() {
    let server = serve("");
    let mut one = server.client();
    let mut two = server.client();
    assert_eq!(server_error(one.query(&request("refused"))), "query refused");
    server.queries.recv_timeout(TIMEOUT).unwrap();
    let bad = QueryCall { filter_tags: [("role".into(), "[".into())].into(), ..request("x") };
    let refused = server_error(one.query(&bad));
    assert!(refused.starts_with("Invalid filter for tag 'role': Failed to compile regex: '['"), "{refused}");
    let first = one.query(&request("load")).unwrap();
    let second = one.query(&request("load")).unwrap();
    let other = two.query(&QueryCall { timeout: 1_000_000, ..request("load") }).unwrap();
    let call_ids: Vec<CallId> = (0..3).map(|_| server.queries.recv_timeout(TIMEOUT).unwrap().1).collect();
    assert_eq!(call_ids.iter().map(|t| t.seq).collect::<Vec<_>>(), [first, second, other]);
    server.progress(call_ids[1], QueryProgress::Ack { from: name("b") });
    server.progress(call_ids[0], QueryProgress::Response { from: name("a"), payload: b"up".to_vec() });
    server.progress(call_ids[2], QueryProgress::Done);
    server.progress(call_ids[0], QueryProgress::Done);
    server.progress(call_ids[0], QueryProgress::Ack { from: name("late") });
    server.progress(call_ids[1], QueryProgress::Done);
    let mut records: Vec<(u64, Record)> = (0..4).map(|_| next(&mut one)).collect();
    // The queries are independent, so only the order of the records of each query is defined.
    records.sort_by_key(|(seq, _)| *seq);
    let expected = [
        (first, QueryAnswer::Response { from: "a".into(), payload: b"up".to_vec() }),
        (first, QueryAnswer::Done),
        (second, QueryAnswer::Ack { from: "b".into() }),
        (second, QueryAnswer::Done),
    ];
    assert_eq!(records, expected.map(|(seq, answer)| (seq, Record::Answer(answer))));
    assert_eq!(next(&mut two), (other, Record::Answer(QueryAnswer::Done)));
    assert_eq!(server.handle.sender.dropped_records(), 1, "the record after the end of the query is dropped");
}

#[test]
fn query_responses_can_be_iterated() {
    let mut server = serve("");
    let mut client = server.client();
    let stream = client.stream("user").unwrap();
    let answers = client.ask(&request("load"), Some(TIMEOUT)).unwrap();
    let (_, call_id) = server.queries.recv_timeout(TIMEOUT).unwrap();
    server.progress(call_id, QueryProgress::Ack { from: name("a") });
    assert!(server.deliver(user("between", b"")));
    server.progress(call_id, QueryProgress::Response { from: name("a"), payload: b"up".to_vec() });
    server.progress(call_id, QueryProgress::Done);
    let all: Vec<QueryAnswer> = answers.map(Result::unwrap).collect();
    let expected = [
        QueryAnswer::Ack { from: "a".into() },
        QueryAnswer::Response { from: "a".into(), payload: b"up".to_vec() },
    ];
    assert_eq!(all, expected);
    let (seq, record) = next(&mut client);
    assert!(seq == stream && matches!(record, Record::User(e) if e.name == "between"));
    // If the iterator is dropped early, its remaining records are discarded.
    let mut answers = client.ask(&request("load"), Some(TIMEOUT)).unwrap();
    let (_, call_id) = server.queries.recv_timeout(TIMEOUT).unwrap();
    server.progress(call_id, QueryProgress::Ack { from: name("a") });
    assert_matches!(answers.next(), Some(Ok(QueryAnswer::Ack { .. })));
    drop(answers);
    server.progress(call_id, QueryProgress::Ack { from: name("b") });
    server.progress(call_id, QueryProgress::Done);
    assert!(server.deliver(user("after", b"")));
    assert_matches!(next(&mut client), (_, Record::User(e)) if e.name == "after");
    // If the agent stops, the iterator returns an error and ends.
    let mut answers = client.ask(&request("load"), Some(TIMEOUT)).unwrap();
    server.handle.thread.stop();
    assert_matches!(answers.next(), Some(Err(ClientError::Closed)));
    assert!(answers.next().is_none());
}

/// The first progress message can overtake the reply to `query`.
#[test]
fn query_succeeds_if_progress_arrives_before_reply() {
    let server = serve("");
    let config = server.config("");
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut client = Client::connect(&config).unwrap();
            let seq = client.query(&request("late")).unwrap();
            (seq, next(&mut client), client.members().unwrap().len())
        });
        let (_, call_id) = server.queries.recv_timeout(TIMEOUT).unwrap();
        server.progress(call_id, QueryProgress::Done);
        server.handle.sender.reply(call_id, RpcReply::default());
        let (seq, done, members) = client.join().unwrap();
        assert_eq!((done.0, members), (seq, 2));
        assert_eq!(done.1, Record::Answer(QueryAnswer::Done));
    });
}

#[test]
fn agent_receives_combined_filters_of_all_streams() {
    let server = serve("");
    let mut one = server.client();
    let mut two = server.client();
    let [deploy, load] = [EventFilter::User(Some("deploy".into())), EventFilter::Query(Some("load".into()))];
    let first = one.stream("user:deploy").unwrap();
    assert_eq!(server.next_filters(), std::slice::from_ref(&deploy));
    two.stream("user:deploy").unwrap();
    two.stream("query:load").unwrap();
    let mut both = server.next_filters();
    both.sort();
    assert_eq!(both, [deploy.clone(), load.clone()]);
    one.call(&StopCall { stop: first }).unwrap();
    two.stream("user:deploy").unwrap();
    assert!(server.filters.try_recv().is_err(), "the combined filters have not changed");
    one.stream("query:load").unwrap();
    drop(two);
    assert_eq!(server.next_filters(), [load]);
    drop(one);
    assert_eq!(server.next_filters(), []);
    let many = format!("user:{}", ["x"; 200].join(",user:"));
    let mut greedy = server.client();
    greedy.stream(&many).unwrap();
    let refused = server_error(greedy.stream(&many));
    assert_eq!(refused, "Too many event filters: 400 in all streams (limit is 256)");
}

/// Each record for a client that has stopped reading is either delivered later or counted as dropped. Other clients
/// receive all records.
#[test]
fn each_record_lost_by_stalled_client_is_counted_once() {
    const EVENTS: u64 = 3000;
    let server = serve("");
    let sender = server.handle.sender.clone();
    let mut stalled = server.client();
    let mut active = server.client();
    let stream = stalled.stream("user").unwrap();
    let query = stalled.query(&request("load")).unwrap();
    let (_, call_id) = server.queries.recv_timeout(TIMEOUT).unwrap();
    active.stream("user").unwrap();
    let payload = vec![b'x'; 4096];
    let mut sent = 0;
    for i in 0..EVENTS {
        assert!(
            server.deliver(user("flood", &payload)),
            "the queue is full although the active client reads"
        );
        assert!(
            server.progress(call_id, QueryProgress::Response { from: name("a"), payload: payload.clone() })
        );
        sent += 1;
        let (_, record) = next(&mut active);
        assert_matches!(record, Record::User(_), "{i}: {record:?}");
    }
    assert!(server.progress(call_id, QueryProgress::Done));
    assert_eq!(active.members().unwrap().len(), 2);
    // When the client reads again, it receives complete records, then the reasons why its streams ended.
    let mut events = 0;
    let mut answers = 0;
    let mut ends = Vec::new();
    while ends.len() < 2 {
        match stalled.next_record(Some(TIMEOUT)) {
            Ok(Some((seq, Record::User(_)))) if seq == stream => events += 1,
            Ok(Some((seq, Record::Answer(_)))) if seq == query => answers += 1,
            Err(ClientError::StreamEnded(text)) => ends.push(text),
            other => panic!("{other:?}"),
        }
    }
    ends.sort();
    assert!(ends[0].starts_with("Query ended: ") && ends[1].starts_with("Stream ended: "), "{ends:?}");
    assert!(events > 0 && answers > 0 && events < sent && answers < sent);
    // For the event stream, only the record that overflowed it counts as dropped, because the stream ended at that
    // point. For the query, every missing record counts, because the client had requested all of them.
    assert_eq!(sender.dropped_records(), 1 + (sent + 1 - answers));
    assert_eq!(stalled.members().unwrap().len(), 2);
    stalled.stream("user").unwrap();
}

/// When a client disconnects, its unread records are counted as dropped, except those that the kernel has already
/// accepted.
#[test]
fn unread_records_are_counted_when_client_disconnects() {
    let server = serve("");
    let sender = server.handle.sender.clone();
    let mut active = server.client();
    active.stream("user").unwrap();
    let disconnected = server.raw();
    send_handshake(&disconnected);
    (&disconnected).write_all(&super::request(1, &request("load"))).unwrap();
    let (_, call_id) = server.queries.recv_timeout(TIMEOUT).unwrap();
    // Shut the socket down explicitly. A script that another test is launching may hold a copy of the descriptor, which
    // would keep the connection open after `drop`.
    disconnected.shutdown(std::net::Shutdown::Both).unwrap();
    drop(disconnected);
    let sent: u64 = 500;
    for _ in 0..sent {
        assert!(
            server.progress(call_id, QueryProgress::Response { from: name("a"), payload: vec![0; 1200] })
        );
    }
    assert!(server.progress(call_id, QueryProgress::Done));
    let deadline = clock() + TIMEOUT;
    // The kernel has accepted some records before the agent detected that the client had disconnected.
    let backlog = MAX_STREAM_BACKLOG as u64 / 1200;
    while sender.dropped_records() < sent - 2 * backlog {
        assert!(clock() < deadline, "{}", sender.dropped_records());
        std::thread::yield_now();
    }
    assert!(server.deliver(user("x", b"")));
    next(&mut active);
    assert!(sender.dropped_records() <= sent + 1);
}
