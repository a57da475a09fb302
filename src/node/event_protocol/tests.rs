//! Tests of `EventProtocol`: each input results in the expected actions, in order.

use super::*;
use crate::membership::Transmit;
use crate::membership::tests::{TestMember, addr, name};
use crate::messaging::dissemination::ReceivedPacket;
use crate::messaging::keys::KeyOperation;
use crate::messaging::keys::command::KeyCommand;
use crate::messaging::{QueryParams, QueryProgress};
use crate::model::{HistoryStorage, MemberHistory};
use crate::model::{MemberEvent, MemberEventKind};
use crate::node::datagram_protocol::{DatagramContext, DatagramProtocol};
use crate::runs::RunParams;
use crate::runs::history::file::decode_file;
use crate::wire::message::SerfMessage;
use crate::wire::message::{Query, QueryFilter, QueryResponse, ResponseKind, Source};
use crate::wire::seal::{Key, Keyring};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use zeroize::Zeroizing;

const CLIENT: RequestId = RequestId(7);

struct TestEventProtocol {
    member: TestMember,
    protocol: EventProtocol,
    date: Duration,
}

impl TestEventProtocol {
    /// Creates a member of a cluster with these other members.
    fn with(others: &[&str], keyring: Option<SharedKeyring>) -> TestEventProtocol {
        let mut agent = TestEventProtocol::before_first_sync(others, keyring);
        agent.sync(0, HistorySource::Response);
        agent
    }

    /// Handles a sync with a member that has this query clock.
    fn sync(&mut self, query_ltime: u64, source: HistorySource) -> EventOutput {
        let theirs = EventHistory { query_ltime: LamportTime(query_ltime), ..EventHistory::default() };
        self.handle(EventInput::RemoteEventHistory { theirs, source })
    }

    fn before_first_sync(others: &[&str], keyring: Option<SharedKeyring>) -> TestEventProtocol {
        let settings = EventSettings {
            user_events: UserEvents::for_new_agent(512, &mut Rng::with_seed(1)),
            query_limits: QueryLimits::default(),
            resolve_names: true,
            keyring,
            key_storage: KeyStorage::File,
            restored_clocks: Clocks::default(),
            unhandled_departures: Vec::new(),
            ceilings: Ceilings::default(),
        };
        TestEventProtocol {
            member: TestMember::with(others),
            protocol: EventProtocol::new(settings, Moment::ZERO),
            date: Duration::ZERO,
        }
    }

    fn run(&mut self, input: impl FnOnce(&mut EventProtocol, &mut EventContext)) -> EventOutput {
        let mut output = EventOutput::default();
        let TestMember { members, now, rng, .. } = &mut self.member;
        input(
            &mut self.protocol,
            &mut EventContext { members, now: *now, date: self.date, rng, output: &mut output },
        );
        output
    }

    /// Handles a message in the same way as a message from a datagram.
    fn receive(&mut self, message: impl Into<SerfMessage>) -> EventOutput {
        match message.into() {
            SerfMessage::UserEvent(event) => {
                let verdict =
                    self.protocol.events.check_deliverable(&event, Arrival::Datagram, self.member.now);
                match self.protocol.events.store_received(Cow::Owned(event), self.member.now) {
                    Some(event) => self.handle(EventInput::UserEvent(event, verdict)),
                    None => EventOutput::default(),
                }
            }
            SerfMessage::Query(query) => self.handle(EventInput::Query(query)),
            SerfMessage::QueryResponse(response) => self.handle(EventInput::QueryResponse(response)),
            SerfMessage::Relay(relay) => self.handle(EventInput::Relay(relay)),
        }
    }

    fn handle(&mut self, input: EventInput) -> EventOutput {
        self.run(|c, ctx| c.handle_input(input, ctx))
    }

    fn send_event(&mut self, name: &str, payload: Vec<u8>) -> EventOutput {
        let request = EventRequest::SendUserEvent { name: name.into(), payload, coalesce: false };
        self.handle(EventInput::Request(CLIENT, request))
    }

    fn start_query(&mut self, params: QueryParams) -> EventOutput {
        self.handle(EventInput::Request(CLIENT, EventRequest::StartQuery(Box::new(params))))
    }

    fn start_key_query(&mut self, command: &KeyCommand) -> EventOutput {
        self.handle(EventInput::Request(CLIENT, EventRequest::StartKeyQuery(command.clone())))
    }
}

/// Describes each part of the output in a few words.
fn describe(output: &EventOutput) -> Vec<String> {
    let lines = output
        .snapshot_lines
        .iter()
        .filter(|line| !matches!(line, Line::Date(_) | Line::Completeness(_)))
        .map(|line| format!("keep {}", String::from_utf8_lossy(&line.to_bytes()).trim_end()));
    let inputs = output.datagram_inputs.iter().map(|input| match input {
        DatagramInput::Broadcast(Message::Serf(SerfMessage::UserEvent(event))) => {
            format!("broadcast {}", event.name)
        }
        DatagramInput::Broadcast(Message::Serf(SerfMessage::Query(query))) => {
            format!("broadcast {}", query.name)
        }
        DatagramInput::MergedEvents(found) => format!("merged {}", found.len()),
        other => format!("{other:?}"),
    });
    let sent = output.outgoing.transmits.iter().map(|transmit| format!("send {}", transmit.messages.len()));
    let replies = output.replies.iter().map(|(_, reply)| match reply {
        EventReply::Progress(QueryProgress::Ack { from }) => format!("ack {from}"),
        EventReply::Progress(QueryProgress::Response { from, .. }) => format!("response {from}"),
        EventReply::Progress(QueryProgress::Done) => "done".to_string(),
        EventReply::EventSent(result) => format!("fired {}", result.is_ok()),
        EventReply::QueryStarted(result) => format!("started {}", result.is_ok()),
        EventReply::Responded(result) => format!("responded {}", result.is_ok()),
        EventReply::Keys(Ok(report)) => {
            let failed = report.error_message().unwrap_or("all".to_string());
            format!("keys {}/{}: {failed}", report.responses, report.nodes)
        }
        EventReply::Run(progress) => format!("{progress:?}"),
        EventReply::SurveyStarted(result) => format!("survey {}", result.is_ok()),
        EventReply::Rotation(report) => format!("rotation: {} members", report.members.len()),
        EventReply::Keys(Err(why)) => format!("no keys: {why}"),
    });
    let events = output.events.iter().map(|event| match event {
        Event::Members(events) => format!("deliver {}", events.kind),
        Event::User(event) => format!("deliver {}", event.name),
        Event::Query(query) => format!("deliver {}", query.name),
    });
    let changes = output.key_changes.iter().map(|(change, _)| format!("change {change:?}"));
    lines.chain(inputs).chain(sent).chain(replies).chain(events).chain(changes).collect()
}

fn event(ltime: u64, name: &str) -> UserEvent {
    UserEvent {
        ltime: LamportTime(ltime),
        name: name.into(),
        payload: Vec::new(),
        coalesce: false,
        stamp: None,
    }
}

fn find_query(output: &EventOutput) -> Query {
    let query = |input: &DatagramInput| match input {
        DatagramInput::Broadcast(Message::Serf(SerfMessage::Query(query))) => Some(query.clone()),
        _ => None,
    };
    output.datagram_inputs.iter().find_map(query).expect("a query is broadcast")
}

fn client_response(query: QueryKey, payload: &[u8]) -> EventInput {
    EventInput::Respond { query, payload: payload.to_vec(), request_id: CLIENT }
}

#[test]
fn event_is_recorded_before_delivery_and_broadcast_by_its_sender() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let sent = agent.send_event("deploy", vec![1]);
    assert_eq!(
        describe(&sent),
        ["keep # handled-before: 2", "broadcast deploy", "fired true", "deliver deploy"]
    );
    let received = agent.receive(event(5, "x"));
    assert_eq!(describe(&received), ["keep # handled-before: 6", "deliver x"]);
    let again = agent.receive(event(5, "x"));
    assert!(describe(&again).is_empty(), "{:?}", describe(&again));
    let large = agent.send_event("x", vec![0; 600]);
    assert_eq!(describe(&large), ["fired false"]);
}

#[test]
fn merged_events_are_delivered_in_order_and_not_broadcast() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let state = |events: Vec<UserEvent>| EventHistory {
        event_ltime: LamportTime(10),
        query_ltime: LamportTime(3),
        events: events.into_iter().map(Arc::new).collect(),
        cluster: None,
    };
    let theirs = state(vec![event(9, "late"), event(4, "early")]);
    let merged = agent.run(|c, ctx| c.merge_event_history(theirs, HistorySource::Response, ctx));
    assert_eq!(
        describe(&merged),
        [
            "keep # handled-before: 5",
            "keep # handled-before: 10",
            "merged 2",
            "deliver early",
            "deliver late",
        ]
    );
    assert_eq!(agent.protocol.events.history(LamportTime::ZERO, Moment::ZERO).events.len(), 2);
    assert!(agent.protocol.lamport_times().0 >= LamportTime(10));
}

#[test]
fn too_old_event_of_a_sync_is_logged_once() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    for ltime in 1..=600 {
        agent.receive(event(ltime, "tick"));
    }
    agent.member.now += Duration::from_secs(60);
    agent.run(EventProtocol::tick);
    let mut is_logged = |name| {
        let theirs = EventHistory { events: vec![Arc::new(event(1, name))], ..EventHistory::default() };
        let output = agent.handle(EventInput::RemoteEventHistory { theirs, source: HistorySource::Request });
        assert_eq!(output.events, []);
        std::mem::take(&mut agent.protocol.skipped).next_deadline() != Moment::NEVER
    };
    assert_eq!(["tick", "urgent", "urgent"].map(&mut is_logged), [false, true, false]);
}

#[test]
fn event_is_recorded_at_delivery_unless_a_script_will_do_so() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    agent.protocol.set_handler_filters(vec![EventFilter::User(Some("deploy".into()))]);
    let handled = |event: UserEvent| vec![Line::Handled(event.key())];
    assert_eq!(agent.receive(event(1, "deploy")).snapshot_lines, handled(event(1, "deploy")));
    agent.protocol.let_scripts_record_events();
    assert_eq!(agent.receive(event(2, "deploy")).snapshot_lines, []);
    assert_eq!(agent.receive(event(3, "other")).snapshot_lines, handled(event(3, "other")));
    let coalesced = |ltime| UserEvent { coalesce: true, ..event(ltime, "deploy") };
    assert_eq!(agent.receive(coalesced(5)).snapshot_lines, []);
    assert_eq!(agent.receive(coalesced(6)).snapshot_lines, handled(coalesced(5)));
    assert_eq!(agent.receive(coalesced(4)).snapshot_lines, handled(coalesced(4)));
}

#[test]
fn query_ends_early_when_all_members_have_responded_or_declined() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let params = QueryParams { name: "load".into(), request_ack: true, ..QueryParams::default() };
    let started = agent.start_query(params.clone());
    assert_eq!(
        describe(&started),
        ["keep query-clock: 1", "broadcast load", "started true", "ack me", "deliver load"]
    );
    let query = find_query(&started);
    let response = |kind| QueryResponse {
        ltime: query.ltime,
        id: query.id,
        from: name("a"),
        kind,
        payload: Vec::new(),
        is_relayed: false,
    };
    let finished = agent.receive(response(ResponseKind::AckOnly));
    assert_eq!(describe(&finished), ["ack a", "done"]);
    assert_eq!(agent.protocol.num_outbound_queries(), 0);

    // If an event handler matches the query, it ends only after the response of this member.
    agent.protocol.set_handler_filters(vec![EventFilter::Query(Some("load".into()))]);
    let query = find_query(&agent.start_query(params));
    let key = query.key();
    let a = QueryResponse {
        ltime: query.ltime,
        id: query.id,
        from: name("a"),
        kind: ResponseKind::AckOnly,
        payload: Vec::new(),
        is_relayed: false,
    };
    assert_eq!(describe(&agent.receive(a)), ["ack a"]);
    let handled = agent.run(|c, ctx| c.send_handler_response(key, b"1".to_vec(), ctx));
    assert_eq!(describe(&handled), ["response me", "done"]);
}

#[test]
fn decline_is_sent_once_and_a_late_response_is_still_sent() {
    for request_ack in [false, true] {
        let mut agent = TestEventProtocol::with(&["a"], None);
        let query = Query { ack: request_ack, ..query_from_a(&agent, vec![]) };
        let key = query.key();
        let received = agent.receive(query);
        assert_eq!(describe(&received), ["keep query-clock: 5", "send 1", "deliver load"]);
        assert!(describe(&agent.run(|c, ctx| c.decline_query(key, ctx))).is_empty(), "ack: {request_ack}");
        // The client has started its stream after the query was declined.
        let late = agent.run(|c, ctx| c.handle_input(client_response(key, b"1"), ctx));
        assert_eq!(describe(&late), ["send 1", "responded true"]);
        let second = agent.run(|c, ctx| c.send_handler_response(key, b"2".to_vec(), ctx));
        assert!(describe(&second).is_empty(), "{:?}", describe(&second));
    }
}

/// Ordering needs a test because the two take different paths: user events are stored while the datagram is handled,
/// and queries only later.
#[test]
fn events_and_queries_of_a_datagram_are_delivered_in_their_order() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let query = query_from_a(&agent, vec![]);
    let mut packet = ReceivedPacket::default();
    for message in [event(6, "first").into(), SerfMessage::from(query), event(7, "last").into()] {
        packet.push(message.into(), &[]);
    }
    let user_events = agent.protocol.events.clone();
    let mut output = crate::node::output::DatagramOutput::default();
    let TestMember { members, now, rng, .. } = &mut agent.member;
    let mut datagrams = DatagramProtocol::new(members, user_events, *now, rng);
    let mut context = DatagramContext { clocks: [LamportTime(1); 2], now: *now, rng };
    datagrams.handle_inputs(vec![(addr("a"), packet)], Vec::new(), members, &mut context, &mut output);
    let delivered = output.event_inputs.into_iter().flat_map(|input| describe(&agent.handle(input)));
    let delivered: Vec<String> = delivered.filter(|line| line.starts_with("deliver")).collect();
    assert_eq!(delivered, ["deliver first", "deliver load", "deliver last"]);
}

#[test]
fn query_with_invalid_filter_is_not_delivered() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let bad = QueryFilter::Tag { tag: "role".into(), expression: "(".into() };
    let query = query_from_a(&agent, vec![bad]);
    let received = agent.receive(query);
    assert!(describe(&received).is_empty(), "{:?}", describe(&received));
}

/// Returns a query that member `a` broadcasts to all members.
fn query_from_a(agent: &TestEventProtocol, filters: Vec<QueryFilter>) -> Query {
    Query {
        ltime: LamportTime(5),
        id: 1,
        source: Source { node: name("a"), addr: agent.member.members.row("a").unwrap().addr },
        filters,
        ack: true,
        no_broadcast: false,
        relay_factor: 0,
        timeout_ms: 60_000,
        name: "load".into(),
        payload: Vec::new(),
    }
}

#[test]
fn rpc_stream_can_respond_after_handlers_declined() {
    let mut agent = TestEventProtocol::with(&[], None);
    agent.protocol.streams = vec![EventFilter::All];
    let query = find_query(&agent.start_query(QueryParams { name: "load".into(), ..QueryParams::default() }));
    let key = query.key();
    assert!(
        describe(&agent.run(|c, ctx| c.decline_query(key, ctx))).is_empty(),
        "the stream may still respond"
    );
    let responded = agent.run(|c, ctx| c.handle_input(client_response(key, b"2"), ctx));
    assert_eq!(describe(&responded), ["response me", "done", "responded true"]);
    let second = agent.run(|c, ctx| c.handle_input(client_response(key, b"2"), ctx));
    assert_eq!(describe(&second), ["responded false"]);
}

#[test]
fn key_change_is_acknowledged_after_its_execution() {
    let ring = Keyring::from_keys([Key::new(&[1; 16]).unwrap()]).unwrap();
    let fingerprint = ring.primary().fingerprint();
    let mut agent = TestEventProtocol::with(&[], Some(SharedKeyring::new(ring)));
    let text = Zeroizing::new(Key::new(&[2; 16]).unwrap().to_base64().to_string());
    let command = KeyCommand::Change(KeyOperation::Install, text);
    let started = agent.start_key_query(&command);
    assert_eq!(describe(&started).last().unwrap(), "change KeyChange(Install)");
    let query = find_query(&started);
    let key = query.key();
    let done = agent.run(|c, ctx| c.handle_key_change_result(key, KeyOperation::Install, Ok(()), ctx));
    assert_eq!(describe(&done), [&format!("keep # cluster: alone 0 key={fingerprint:x}"), "keys 1/1: all"]);

    let started = agent.start_key_query(&command);
    let query = find_query(&started);
    let key = query.key();
    let failed =
        agent.run(|c, ctx| c.handle_key_change_result(key, KeyOperation::Install, Err("busy".into()), ctx));
    assert_eq!(describe(&failed), ["keys 1/1: 1/1 nodes reported failure"]);

    let bad = KeyCommand::Change(KeyOperation::Use, Zeroizing::new("?".to_string()));
    let refused = agent.start_key_query(&bad);
    assert_eq!(describe(&refused), ["no keys: illegal base64 data at input byte 0"]);
}

/// A key change on only some members is rejected, because members with different keys could no longer communicate.
#[test]
fn key_changes_for_some_members_are_rejected() {
    let ring = Keyring::from_keys([Key::new(&[1; 16]).unwrap()]).unwrap();
    let mut agent = TestEventProtocol::with(&["a"], Some(SharedKeyring::new(ring)));
    let text = Zeroizing::new(Key::new(&[2; 16]).unwrap().to_base64().to_string());
    let params = KeyCommand::Change(KeyOperation::Use, text).query_params().unwrap();
    let query_name = params.name;
    let payload = params.payload;
    let for_all = Query { name: query_name, payload, ..query_from_a(&agent, Vec::new()) };
    let for_one = Query { id: 2, filters: vec![QueryFilter::Nodes(vec![name("me")])], ..for_all.clone() };
    let to_one = Query { id: 3, no_broadcast: true, ..for_all.clone() };
    for few in [for_one, to_one] {
        let received = describe(&agent.receive(few));
        assert!(!received.iter().any(|description| description.starts_with("change")), "{received:?}");
        assert_eq!(received.last().unwrap(), "send 1", "the response contains the reason");
    }
    assert_eq!(describe(&agent.receive(for_all)).last().unwrap(), "change KeyChange(Use)");
}

#[test]
fn key_commands_fail_without_encryption() {
    let mut agent = TestEventProtocol::with(&[], None);
    let listed = agent.start_key_query(&KeyCommand::List);
    assert_eq!(describe(&listed).last().unwrap(), "keys 1/1: 1/1 nodes reported failure");
}

#[test]
fn internal_queries_are_not_delivered_to_handlers() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    agent.protocol.set_handler_filters(vec![EventFilter::All]);
    let started = agent.start_query(QueryParams {
        name: "_serf_ping".into(),
        request_ack: true,
        ..QueryParams::default()
    });
    assert_eq!(describe(&started), ["keep query-clock: 1", "broadcast _serf_ping", "started true", "ack me"]);
    let unknown = QueryParams { name: "_serf_nonsense".into(), ..QueryParams::default() };
    let started = agent.start_query(unknown);
    assert!(
        !describe(&started).iter().any(|description| description.starts_with("deliver")),
        "{:?}",
        describe(&started)
    );
}

#[test]
fn query_does_not_wait_for_failed_member() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let started =
        agent.start_query(QueryParams { name: "load".into(), request_ack: true, ..QueryParams::default() });
    assert!(describe(&started).contains(&"started true".to_string()));
    let member = agent.member.members.row("a").unwrap().to_member();
    let failed = MemberEvent::new(MemberEventKind::Failed, member);
    let finished = agent.run(|c, ctx| c.handle_member_events([failed], None, ctx));
    assert!(describe(&finished).ends_with(&["done".into()]));
}

#[test]
fn name_conflict_starts_a_vote_after_a_delay() {
    let mut agent = TestEventProtocol::with(&["a", "b"], None);
    let claimant = "10.9.9.9:7946".parse().unwrap();
    assert!(describe(&agent.run(|c, ctx| c.handle_member_events([], Some(claimant), ctx))).is_empty());
    let at = agent.protocol.next_deadline();
    assert!(at > agent.member.now && at < Moment::NEVER);
    agent.member.now = at;
    for member in ["a", "b"] {
        agent.member.members.update_probe_record(&name(member), |probes| probes.udp_ok = 1);
    }
    let vote = agent.run(EventProtocol::tick);
    let query = |transmit: &'_ Transmit| match &transmit.messages[0] {
        Message::Serf(SerfMessage::Query(query)) => Some((transmit.to.addr, query.clone())),
        _ => None,
    };
    let started: Vec<(SocketAddr, Query)> = vote.outgoing.transmits.iter().filter_map(query).collect();
    let to: BTreeSet<SocketAddr> = started.iter().map(|(to, _)| *to).collect();
    assert_eq!(to, BTreeSet::from([addr("a"), addr("b")]));
    assert!(started.iter().all(|(_, query)| query.name == "_serf_conflict" && query.no_broadcast));
    assert_ne!(started[0].1.id, started[1].1.id);
}

#[test]
fn requests_after_a_stall_wait_for_current_clocks_up_to_a_limit() {
    let mut agent = TestEventProtocol::with(&["a"], None);
    let pause = |agent: &mut TestEventProtocol| {
        let planned = agent.member.prober.schedule_tick(&agent.member.members, agent.member.now);
        agent.member.wake_at(planned + Duration::from_secs(60));
    };
    let fire = |agent: &mut TestEventProtocol, name: &str| describe(&agent.send_event(name, Vec::new()));
    pause(&mut agent);
    assert!(fire(&mut agent, "x").is_empty());
    let query = agent.start_query(QueryParams { name: "load".into(), ..QueryParams::default() });
    assert!(describe(&query).is_empty());
    let theirs = EventHistory {
        event_ltime: LamportTime(90),
        query_ltime: LamportTime(50),
        events: Vec::new(),
        cluster: None,
    };
    let sent = describe(&agent.run(|c, ctx| c.merge_event_history(theirs, HistorySource::Response, ctx)));
    assert_eq!(sent[..2], ["keep # handled-before: 91", "keep query-clock: 50"]);
    assert_eq!(sent[2..4], ["broadcast x", "broadcast load"]);
    assert_eq!(fire(&mut agent, "y")[0], "keep # handled-before: 92");

    pause(&mut agent);
    assert!(fire(&mut agent, "z").is_empty());
    agent.member.now += Duration::from_secs(1);
    let late = describe(&agent.run(EventProtocol::tick));
    assert!(late.contains(&"keep # handled-before: 93".to_string()), "no member has responded: {late:?}");
    assert_eq!(fire(&mut agent, "z")[0], "keep # handled-before: 94");
}

fn remote_query(ltime: u64, params: QueryParams, timeout_ms: u64) -> Query {
    Query {
        ltime: LamportTime(ltime),
        id: 1,
        source: Source { node: name("a"), addr: addr("a") },
        filters: Vec::new(),
        ack: false,
        no_broadcast: false,
        relay_factor: 0,
        timeout_ms,
        name: params.name,
        payload: params.payload,
    }
}

#[test]
fn only_current_queries_from_after_the_first_sync_are_delivered() {
    let job = |ltime, timeout_ms| {
        remote_query(ltime, QueryParams { name: "job".into(), ..QueryParams::default() }, timeout_ms)
    };
    let mut agent = TestEventProtocol::before_first_sync(&["a"], None);
    for early in [job(4, 9000), job(5, 9000), job(6, 1000)] {
        assert!(agent.receive(early).events.is_empty());
    }
    agent.member.now += Duration::from_secs(2);
    let [Event::Query(delivered)] = &agent.sync(5, HistorySource::Request).events[..] else { panic!() };
    assert_eq!(delivered.key.ltime, LamportTime(5));
    assert_eq!(delivered.deadline.since(agent.member.now), Duration::from_secs(7));
    assert!(agent.receive(job(3, 9000)).events.is_empty(), "the query is from before the sync");
    assert!(agent.receive(job(7, 0)).events.is_empty(), "the query has expired");
    agent.sync(20, HistorySource::Response);
    assert_eq!(agent.receive(job(8, 9000)).events.len(), 1, "later syncs exclude nothing");
}

#[test]
fn late_key_change_is_applied_unless_it_undoes_a_later_one() {
    use KeyOperation::{Install, Remove, Use};
    let change = |ltime, (step, byte): (KeyOperation, u8)| {
        let command = KeyCommand::Change(step, Key::new(&[byte; 16]).unwrap().to_base64());
        remote_query(ltime, command.query_params().unwrap(), 0)
    };
    for (earlier, later, is_applied) in [
        ((Use, 1), (Use, 2), false),
        ((Use, 1), (Remove, 1), false),
        ((Install, 1), (Remove, 1), false),
        ((Remove, 1), (Install, 1), false),
        ((Install, 1), (Use, 1), true),
        ((Install, 1), (Install, 2), true),
        ((Remove, 1), (Use, 2), true),
    ] {
        let keyring = SharedKeyring::new(Keyring::from_keys([Key::new(&[9; 16]).unwrap()]).unwrap());
        let mut agent = TestEventProtocol::with(&["a"], Some(keyring));
        assert_eq!(agent.receive(change(6, later)).key_changes.len(), 1);
        let applied = agent.receive(change(5, earlier)).key_changes.len();
        assert_eq!(applied, usize::from(is_applied), "{earlier:?} after {later:?}");
    }
}

#[test]
fn response_of_a_new_member_does_not_replace_a_missing_one() {
    let keyring = SharedKeyring::new(Keyring::from_keys([Key::new(&[9; 16]).unwrap()]).unwrap());
    let mut agent = TestEventProtocol::with(&["a"], Some(keyring.clone()));
    let query = find_query(&agent.start_key_query(&KeyCommand::List));
    let payload = crate::wire::payload::keys::write_key_response(&crate::messaging::keys::list_keys(
        Some(&keyring.load()),
        KeyStorage::File,
        1,
    ));
    let ltime = query.ltime;
    let id = query.id;
    let kind = ResponseKind::Payload;
    agent.receive(QueryResponse { ltime, id, from: name("new"), kind, payload, is_relayed: false });
    agent.member.now += Duration::from_secs(60);
    assert_eq!(describe(&agent.run(EventProtocol::tick)), ["keys 2/3: 2/3 nodes reported success"]);
}

#[test]
fn run_gets_the_date_to_which_the_clock_was_set_after_the_start() {
    let mut agent = TestEventProtocol::with(&[], None);
    agent
        .protocol
        .runs
        .history
        .restore(MemberHistory { storage: HistoryStorage::File, ..MemberHistory::default() }, &[]);
    agent.date = Duration::from_secs(2_000_000_000);
    let targets = vec![agent.member.members.local_name().clone()];
    let params = RunParams {
        name: "deploy".into(),
        targets,
        timeout: Duration::from_secs(60),
        ..RunParams::default()
    };
    agent.handle(EventInput::Request(CLIENT, EventRequest::StartRun(Box::new(params))));
    let file = agent.run(EventProtocol::flush_events).history_file.expect("the run is recorded");
    let dates: Vec<_> = decode_file(&file).unwrap().entries.iter().map(|entry| entry.label.date).collect();
    assert!(!dates.is_empty() && dates.iter().all(|date| *date == agent.date), "{dates:?}");
}
