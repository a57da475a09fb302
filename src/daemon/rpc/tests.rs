//! Tests of the running RPC thread over loopback. They poll with a deadline instead of sleeping.

mod events;

use super::actor::MAX_CLIENTS;
use super::*;
use crate::config::RpcAddress;
use crate::messaging::QueryParams;
use crate::messaging::event_filter::EventFilter;
use crate::messaging::keys::command::KeyCommand;
use crate::model::{
    Coordinate, Event, Incarnation, LamportTime, Member, MemberEventKind, MemberEvents, NodeName, QueryKey,
    Status, Tags, Text, UserEvent, Versions,
};
use crate::rpc::codec::encode;
use crate::rpc::record::*;
use crate::rpc::server::connection::limits::LINGER_TIMEOUT;
use crate::rpc::server::{AgentRequest, CallId, RpcReply};
use crate::rpc::{Call, Client, ClientConfig, ClientError, Record};
use crate::system::clock::Clock;
use crate::system::thread::Service;
use crate::telemetry::LogLine;
use log::{Level, LevelFilter};
use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(20);

fn clock() -> Instant {
    Instant::now()
}

/// Fake agent with two members. Replies at once, except that joins wait while `held_joins` is set.
struct FakeAgent {
    sender: RpcSender,
    held_joins: Arc<Mutex<Option<Vec<CallId>>>>,
    monitor_levels: mpsc::Sender<LevelFilter>,
    queries: mpsc::Sender<(QueryParams, CallId)>,
    responses: mpsc::Sender<(QueryKey, Vec<u8>)>,
    filters: mpsc::Sender<Vec<EventFilter>>,
    leave_requests: mpsc::Sender<CallId>,
}

fn member(name: &str, status: Status) -> Member {
    Member {
        name: NodeName::new(name).unwrap(),
        addr: "10.0.0.1:7946".parse().unwrap(),
        meta: Tags::from_pairs(["role=web"]).unwrap().encode().unwrap().into(),
        status,
        versions: Versions::OURS,
        incarnation: Incarnation(1),
    }
}

impl FakeAgent {
    fn join(&mut self, addrs: &[Text], call_id: CallId) {
        if let Some(held_joins) = &mut *self.held_joins.lock().unwrap() {
            held_joins.push(call_id);
            return;
        }
        let joined = JoinReply { num: i32::try_from(addrs.len()).unwrap() };
        let error = addrs.iter().any(|a| a == "bad").then_some("1 error occurred");
        self.sender.reply(call_id, RpcReply::from_body::<JoinCall>(&joined).with_error(error));
    }

    fn event(&mut self, call: EventCall, call_id: CallId) {
        let EventCall { name, payload, coalesce } = call;
        let result = if payload.len() > 512 { Err("too large") } else { Ok(()) };
        self.sender.reply(call_id, RpcReply::from_result::<EventCall>(result));
        if result.is_ok() {
            let event = UserEvent { ltime: LamportTime(7), name, payload, coalesce, stamp: None };
            self.sender.send(RpcMessage::Event(Arc::new(Event::User(event))));
        }
    }

    fn query(&mut self, params: QueryParams, call_id: CallId) {
        let result = if params.name == "refused" { Err("query refused") } else { Ok(()) };
        // The reply to the query "late" is sent after the first progress message.
        if params.name != "late" {
            self.sender.reply(call_id, RpcReply::from_result::<QueryCall>(result));
        }
        let _ = self.queries.send((params, call_id));
    }

    fn change_key(&mut self, call_id: CallId) {
        let messages = BTreeMap::from([("b".into(), "no".into())]);
        let response = KeyResponse { messages, num_nodes: 2, ..KeyResponse::default() };
        let reply =
            RpcReply::from_body::<UseKeyCall>(&response).with_error(Some("1/2 nodes reported failure"));
        self.sender.reply(call_id, reply);
    }
}

impl RequestExecutor for FakeAgent {
    fn handle_request(&mut self, request: AgentRequest, call_id: CallId) -> Option<RpcReply> {
        match request {
            AgentRequest::Members(filter) => {
                let everyone = [member("a", Status::Alive), member("b", Status::Failed)];
                let passing = everyone.iter().filter(|member| filter.matches(member));
                let members = passing.map(MemberInfo::from).collect();
                return Some(RpcReply::from_body::<MembersCall>(&MembersReply { members }));
            }
            AgentRequest::Stats { .. } => {
                let name = [("name".into(), "a".into())];
                return Some(RpcReply::from_body::<StatsCall>(&[("agent".to_string(), name.into())].into()));
            }
            AgentRequest::LeaderHistory(_) | AgentRequest::Timeline(_) => {
                return Some(RpcReply::from_error("no history"));
            }
            AgentRequest::Ready => return Some(RpcReply::from_error("no readiness")),
            AgentRequest::Coordinate(node) => {
                let known = (node == "a").then(Coordinate::origin);
                return Some(RpcReply::from_body::<CoordinateCall>(&known.as_ref().into()));
            }
            AgentRequest::ForceLeave(ForceLeaveCall { node, prune }) => {
                let result = if prune { Ok(()) } else { Err(format!("no {node}")) };
                return Some(RpcReply::from_result::<ForceLeaveCall>(result));
            }
            AgentRequest::Join(call) if call.existing == ["busy"] => {
                return Some(RpcReply::from_error("busy"));
            }
            AgentRequest::Join(call) => self.join(&call.existing, call_id),
            AgentRequest::Leave | AgentRequest::Retire { .. } | AgentRequest::Reload => {
                let _ = self.leave_requests.send(call_id);
            }
            AgentRequest::Tags(call) => {
                let delete = call.delete_tags;
                let result =
                    if call.tags.is_empty() { Err(format!("cannot delete {delete:?}")) } else { Ok(()) };
                self.sender.reply(call_id, RpcReply::from_result::<TagsCall>(result));
            }
            AgentRequest::Event(call) => self.event(call, call_id),
            AgentRequest::Run(_) | AgentRequest::Jobs(..) => return Some(RpcReply::from_error("no runs")),
            AgentRequest::Query(params) => self.query(params, call_id),
            AgentRequest::Respond(query, payload) => {
                let result = if payload == b"twice" { Err("response already sent") } else { Ok(()) };
                let _ = self.responses.send((query, payload));
                self.sender.reply(call_id, RpcReply::from_result::<RespondCall>(result));
            }
            AgentRequest::Keys(KeyCommand::Change(..) | KeyCommand::Rotation(_)) => self.change_key(call_id),
            AgentRequest::Keys(KeyCommand::List) => {
                let response = KeyResponse { num_nodes: 2, ..KeyResponse::default() };
                self.sender.reply(call_id, RpcReply::from_body::<ListKeysCall>(&response));
            }
        }
        None
    }

    fn cancel_run(&mut self, _: crate::model::JobId) {}

    fn set_stream_filters(&mut self, filters: Vec<EventFilter>) {
        let _ = self.filters.send(filters);
    }

    fn report_settings(&mut self, _: crate::daemon::stats::ReportedSettings) {}

    fn set_monitor_level(&mut self, up_to: LevelFilter) {
        let _ = self.monitor_levels.send(up_to);
    }

    fn recent_log_lines(&self) -> Vec<Arc<LogLine>> {
        let line = |number, level, text: &str| Arc::new(LogLine::bare(number, level, text));
        vec![line(0, Level::Info, "old"), line(1, Level::Debug, "fine")]
    }
}

struct Server {
    handle: Service<RpcSender>,
    addr: RpcAddress,
    held_joins: Arc<Mutex<Option<Vec<CallId>>>>,
    monitor_levels: mpsc::Receiver<LevelFilter>,
    queries: mpsc::Receiver<(QueryParams, CallId)>,
    responses: mpsc::Receiver<(QueryKey, Vec<u8>)>,
    filters: mpsc::Receiver<Vec<EventFilter>>,
    leave_requests: mpsc::Receiver<CallId>,
}

fn serve(auth_key: &str) -> Server {
    serve_on(&RpcAddress::Tcp("127.0.0.1:0".parse().unwrap()), auth_key)
}

fn serve_on(address: &RpcAddress, auth_key: &str) -> Server {
    let server = RpcServer::bind(address, auth_key.into()).unwrap();
    let addr = server.listener.address(address).unwrap();
    let held_joins = Arc::new(Mutex::new(None));
    let (monitor_levels_in, monitor_levels) = mpsc::channel();
    let (queries_in, queries) = mpsc::channel();
    let (responses_in, responses) = mpsc::channel();
    let (filters_in, filters) = mpsc::channel();
    let (leave_requests_in, leave_requests) = mpsc::channel();
    let fake_agent = FakeAgent {
        sender: server.sender(),
        held_joins: Arc::clone(&held_joins),
        monitor_levels: monitor_levels_in,
        queries: queries_in,
        responses: responses_in,
        filters: filters_in,
        leave_requests: leave_requests_in,
    };
    let handle = server.spawn(Box::new(fake_agent), Clock::start()).unwrap();
    Server { handle, addr, held_joins, monitor_levels, queries, responses, filters, leave_requests }
}

impl Server {
    fn config(&self, key: &str) -> ClientConfig {
        ClientConfig { auth_key: key.into(), timeout: TIMEOUT, ..ClientConfig::new(self.addr.to_string()) }
    }

    fn client(&self) -> Client {
        Client::connect(&self.config("")).unwrap()
    }

    fn raw(&self) -> TcpStream {
        let RpcAddress::Tcp(addr) = &self.addr else { panic!("no port") };
        let socket = TcpStream::connect_timeout(addr, TIMEOUT).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    }

    fn event(&self, names: usize) -> bool {
        let members = (0..names).map(|i| member(&format!("node-{i}"), Status::Alive)).collect();
        let event = MemberEvents { kind: MemberEventKind::Join, members };
        self.handle.sender.send(RpcMessage::Event(Arc::new(Event::Members(event))))
    }
}

/// Returns everything that the server sends until it closes the connection.
fn read_all(mut socket: &TcpStream) -> Vec<u8> {
    let mut all = Vec::new();
    let _ = socket.read_to_end(&mut all);
    all
}

fn request<C: Call>(seq: u64, call: &C) -> Vec<u8> {
    let mut bytes = encode(&RequestHeader { command: C::COMMAND.protocol_name().into(), seq });
    call.write(&mut bytes);
    bytes
}

fn send_handshake(mut socket: &TcpStream) {
    socket.write_all(&request(0, &HandshakeCall { version: 1 })).unwrap();
}

fn server_error<T: std::fmt::Debug>(result: Result<T, ClientError>) -> String {
    match result.unwrap_err() {
        ClientError::Server(text) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn all_commands_return_results_or_errors() {
    let server = serve("");
    let mut client = server.client();
    let members = client.members().unwrap();
    assert_eq!(members.iter().map(|m| m.name.to_string()).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(members[0].addr.0.to_string(), "10.0.0.1");
    let failed = MembersFilteredCall { status: "failed".into(), ..Default::default() };
    assert_eq!(client.call(&failed).unwrap().members.len(), 1);
    let bad = MembersFilteredCall { name: "(".into(), ..Default::default() };
    assert!(server_error(client.call(&bad)).starts_with("Failed to compile regex: '('"));
    assert_eq!(client.stats().unwrap()["agent"][&b"name"[..]], "a");
    let known = client.call(&CoordinateCall { node: "a".into() }).unwrap();
    assert!(known.ok && Coordinate::try_from(known.coord) == Ok(Coordinate::origin()));
    assert!(!client.call(&CoordinateCall { node: "b".into() }).unwrap().ok);
    let join =
        |addrs: &[&str]| JoinCall { existing: addrs.iter().map(|a| Text::from(*a)).collect(), replay: false };
    assert_eq!(client.call(&join(&["x", "y"])).unwrap().num, 2);
    assert_eq!(server_error(client.call(&join(&["bad"]))), "1 error occurred");
    assert_eq!(server_error(client.call(&join(&["busy"]))), "busy");
    client.call(&ForceLeaveCall { node: "b".into(), prune: true }).unwrap();
    assert_eq!(server_error(client.call(&ForceLeaveCall { node: "b".into(), prune: false })), "no b");
    client.call(&TagsCall { tags: [("a".into(), "b".into())].into(), delete_tags: vec![] }).unwrap();
    let error = server_error(client.call(&TagsCall { tags: [].into(), delete_tags: vec!["a".into()] }));
    assert_eq!(error, "cannot delete [\"a\"]");
    assert_eq!(client.call(&ListKeysCall).unwrap().num_nodes, 2);
    assert_eq!(server_error(client.call(&UseKeyCall { key: "a=".into() })), "1/2 nodes reported failure");
    let (report, error) = client.call_with_partial_result(&InstallKeyCall { key: "a=".into() }).unwrap();
    assert_eq!(
        (&*report.messages[&b"b"[..]].to_lossy(), error.as_str()),
        ("no", "1/2 nodes reported failure")
    );
    assert_eq!(client.members().unwrap().len(), 2);
}

#[test]
fn reply_to_leave_is_delivered_before_thread_ends() {
    let mut server = serve("");
    let mut idle = server.client();
    let mut monitor = server.client();
    monitor.monitor("info").unwrap();
    let mut leaver = server.client();
    let left = std::thread::spawn(move || leaver.call(&LeaveCall));
    let call_id = server.leave_requests.recv_timeout(TIMEOUT).unwrap();
    server.handle.sender.reply(call_id, RpcReply::from_body::<LeaveCall>(&()));
    server.handle.thread.stop();
    left.join().unwrap().unwrap();
    assert_matches!(idle.next_record(Some(TIMEOUT)), Ok(None));
    assert_matches!(monitor.next_record(Some(TIMEOUT)), Ok(Some((_, Record::Log(_)))));
    assert_matches!(monitor.next_record(Some(TIMEOUT)), Ok(None));
}

#[test]
fn wrong_keys_are_rejected_and_third_attempt_closes_connection() {
    let server = serve("secret");
    assert_eq!(Client::connect(&server.config("secret")).unwrap().members().unwrap().len(), 2);
    assert_eq!(server_error(Client::connect(&server.config("guess"))), "Invalid authentication token");
    let mut client = server.client();
    assert_eq!(server_error(client.members()), "Authentication required");
    for _ in 0..3 {
        let result = client.call(&AuthCall { auth_key: "guess".into() });
        assert_eq!(server_error(result), "Invalid authentication token");
    }
    assert_matches!(client.next_record(Some(TIMEOUT)), Ok(None), "the third attempt closes the connection");
    // A changed key applies to new clients.
    server.handle.sender.send(RpcMessage::Access { auth_key: "other".into(), users: None });
    let deadline = clock() + TIMEOUT;
    while Client::connect(&server.config("other")).is_err() {
        assert!(clock() < deadline);
    }
}

#[test]
fn monitor_receives_recent_and_new_log_lines() {
    let server = serve("");
    let mut client = server.client();
    let stream = client.monitor("info").unwrap();
    assert_eq!(server.monitor_levels.recv_timeout(TIMEOUT).unwrap(), LevelFilter::Info);
    for number in 1..4 {
        let line = Arc::new(LogLine::bare(number, Level::Info, &number.to_string()));
        server.handle.sender.send(RpcMessage::Log(line));
    }
    for text in ["old", "2", "3"] {
        let record = client.next_record(Some(TIMEOUT)).unwrap().unwrap();
        assert_eq!(record, (stream, Record::Log(text.into())));
    }
    client.call(&StopCall { stop: stream }).unwrap();
    assert_eq!(server.monitor_levels.recv_timeout(TIMEOUT).unwrap(), LevelFilter::Off);
    client.monitor("debug").unwrap();
    assert_eq!(server.monitor_levels.recv_timeout(TIMEOUT).unwrap(), LevelFilter::Debug);
    drop(client);
    assert_eq!(server.monitor_levels.recv_timeout(TIMEOUT).unwrap(), LevelFilter::Off);
}

#[test]
fn client_that_does_not_read_does_not_affect_others() {
    let server = serve("");
    let mut stalled = server.client();
    let mut active = server.client();
    stalled.stream("*").unwrap();
    active.stream("member-join").unwrap();
    // 400 records of 30 kB are much more than the buffers of the sockets and of the agent can hold.
    for _ in 0..400 {
        assert!(server.event(200));
        let (_, record) = active.next_record(Some(TIMEOUT)).unwrap().unwrap();
        assert_matches!(record, Record::Members(e) if e.members.len() == 200);
    }
    assert_eq!(active.members().unwrap().len(), 2);
    // When the client reads again, it receives complete records, then the reason why the stream ended. After that,
    // requests work again.
    let ended = loop {
        match stalled.next_record(Some(TIMEOUT)) {
            Ok(Some((_, Record::Members(_)))) => {}
            other => break other,
        }
    };
    let Err(ClientError::StreamEnded(text)) = ended else { panic!("{ended:?}") };
    assert!(text.contains("does not read"), "{text}");
    assert_eq!(stalled.members().unwrap().len(), 2);
}

#[test]
fn invalid_requests_get_error_reply_and_connection_is_closed() {
    let server = serve("");
    for (bytes, error) in [
        (&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], "Invalid request header"),
        (&[0xc1; 100_000], "not MessagePack"),
        (b"\xdb\xff\xff\xff\xffxx", "larger than 4096 bytes"),
        (b"\x82\xa7Command\xa7members\xa3Seq\x05", "Handshake required"),
    ] {
        let mut socket = server.raw();
        socket.write_all(bytes).unwrap();
        let reply = String::from_utf8_lossy_owned(read_all(&socket));
        assert!(reply.contains(error), "{reply}");
    }
    let mut socket = server.raw();
    send_handshake(&socket);
    socket.write_all(b"\x82\xa7Command\xa5event\xa3Seq\x05\xc6\x00\x20\x00\x00").unwrap();
    let reply = String::from_utf8_lossy_owned(read_all(&socket));
    assert!(reply.contains("larger than 1048576 bytes"), "{reply}");
    assert_eq!(server.client().members().unwrap().len(), 2);
}

#[test]
fn clients_without_handshake_are_closed_after_timeout() {
    let server = serve("");
    let begun = clock();
    let silent = server.raw();
    let mut halfway = server.raw();
    halfway.write_all(b"\x82\xa7Comm").unwrap();
    for socket in [silent, halfway] {
        let reply = String::from_utf8_lossy_owned(read_all(&socket));
        assert!(reply.contains("No handshake within 10 seconds"), "{reply}");
    }
    assert!(begun.elapsed() >= crate::rpc::server::connection::limits::HANDSHAKE_TIMEOUT);
}

#[test]
fn client_above_limit_is_rejected_until_another_disconnects() {
    let server = serve("");
    let mut clients: Vec<Client> = (0..MAX_CLIENTS).map(|_| server.client()).collect();
    assert_eq!(server_error(Client::connect(&server.config(""))), "Too many clients (limit is 128)");
    assert_eq!(clients[0].members().unwrap().len(), 2);
    // The connection stays open for a moment after the error message.
    let mut refused = server.raw();
    refused.write_all(&request(0, &HandshakeCall { version: 1 })).unwrap();
    // Use `read_exact` and `read_to_end`, which retry if a SIGCHLD from another test's script interrupts them.
    refused.read_exact(&mut [0; 40]).unwrap();
    refused.set_read_timeout(Some(LINGER_TIMEOUT / 4)).unwrap();
    assert_eq!(refused.read_to_end(&mut Vec::new()).unwrap_err().kind(), ErrorKind::WouldBlock);
    // When a client disconnects, another one is accepted.
    clients.pop();
    let deadline = clock() + TIMEOUT;
    while Client::connect(&server.config("")).is_err() {
        assert!(clock() < deadline);
    }
}

#[test]
fn unauthenticated_clients_do_not_keep_out_authenticated_ones() {
    let server = serve("secret");
    let mut first = Client::connect(&server.config("secret")).unwrap();
    let mut idle = Vec::new();
    for number in 0..200 {
        idle.push(server.raw());
        if number % 20 == 0 {
            let mut client = Client::connect(&server.config("secret")).unwrap();
            assert_eq!(client.members().unwrap().len(), 2);
        }
    }
    assert_eq!(first.members().unwrap().len(), 2, "the authenticated client stays connected");
}

#[test]
fn reply_to_disconnected_client_is_ignored() {
    let server = serve("");
    *server.held_joins.lock().unwrap() = Some(Vec::new());
    let mut gone = server.raw();
    send_handshake(&gone);
    gone.write_all(&request(7, &JoinCall::default())).unwrap();
    let deadline = clock() + TIMEOUT;
    let call_id = loop {
        if let Some(call_id) =
            server.held_joins.lock().unwrap().as_ref().and_then(|held_joins| held_joins.first().copied())
        {
            break call_id;
        }
        assert!(clock() < deadline);
        std::thread::yield_now();
    };
    assert_eq!(call_id.seq, 7);
    drop(gone);
    let mut other = server.client();
    server.handle.sender.reply(call_id, RpcReply::from_body::<JoinCall>(&JoinReply { num: 9 }));
    assert_eq!(other.members().unwrap().len(), 2);
}

#[test]
fn error_names_address_in_use() {
    let mut server = serve("");
    let addr = server.addr.clone();
    let error = RpcServer::bind(&addr, String::new()).unwrap_err();
    assert!(
        error.starts_with(&format!("cannot listen for RPC on {addr}: the address is in use already")),
        "{error}"
    );
    server.handle.thread.stop();
    // Retry, because a child process of another test can briefly keep the listener's socket open.
    let deadline = clock() + TIMEOUT;
    loop {
        let error = Client::connect(&server.config("")).unwrap_err();
        if error.to_string().starts_with(&format!("cannot connect to {addr}: ")) {
            break;
        }
        assert!(clock() < deadline, "{error}");
    }
}

#[test]
fn unix_socket_is_private_and_replaces_only_stale_sockets() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("rpc");
    let address = RpcAddress::Unix { path: path.clone(), mode: 0o600 };
    // A killed agent leaves its socket file behind.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    // Wait until the socket is really closed. A child process of another test can briefly keep it open.
    let deadline = clock() + TIMEOUT;
    while std::os::unix::net::UnixStream::connect(&path).is_ok() {
        assert!(clock() < deadline);
    }
    let mut server = serve_on(&address, "");
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(server.addr.to_string(), format!("unix:{}", path.display()));
    assert_eq!(server.client().members().unwrap().len(), 2);
    let error = RpcServer::bind(&address, String::new()).unwrap_err();
    assert!(error.starts_with(&format!("cannot listen for RPC on {address}: ")), "{error}");
    assert_eq!(server.client().members().unwrap().len(), 2);
    server.handle.thread.stop();
    assert!(!path.exists());

    std::fs::create_dir(&path).unwrap();
    let error = RpcServer::bind(&address, String::new()).unwrap_err();
    assert!(error.contains("is not a socket"), "{error}");
    std::fs::remove_dir(&path).unwrap();
}
