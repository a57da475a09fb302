//! A program that was written for the released RPC client, and names every field and variant of its public types. If
//! this file no longer compiles, programs of users do not compile either: undo the change, and add a new type instead.

use serf::rpc::frame::FrameError;
use serf::rpc::record::*;
use serf::rpc::{Client, ClientConfig, ClientError, QueryAnswer, Record, RpcCommand, Text};
use std::collections::BTreeMap;
use std::time::Duration;

/// Builds each struct from all of its fields, which fails if a field was added, removed or changed, or if the struct
/// became `non_exhaustive`.
macro_rules! build_from_fields {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {
        $(const _: fn($($type),*) -> $name = |$($field),*| $name { $($field),* };)*
    };
}

build_from_fields! {
    ClientConfig { addr: String, auth_key: Text, timeout: Duration }
    CoordinateCall { node: Text }
    CoordinateRecord { adjustment: f64, error: f64, height: f64, vec: Position }
    InstallKeyCall { key: String }
    UseKeyCall { key: String }
    RemoveKeyCall { key: String }
    ListKeysCall {}
    KeyResponse { keys: Option<BTreeMap<String, i64>>, messages: BTreeMap<Text, Text>, num_err: i64, num_nodes: i64, num_resp: i64, primary_keys: Option<BTreeMap<String, i64>> }
    MembersCall {}
    MembersFilteredCall { name: Text, status: Text, tags: BTreeMap<Text, Text> }
    MemberInfo { addr: WireAddr, delegate_cur: u8, delegate_max: u8, delegate_min: u8, dialect: String, name: Text, port: u16, protocol_cur: u8, protocol_max: u8, protocol_min: u8, status: String, status_age: Option<u64>, tags: BTreeMap<Text, Text> }
    MemberEventRecord { event: String, members: Vec<MemberInfo> }
    JoinCall { existing: Vec<Text>, replay: bool }
    LeaveCall {}
    ForceLeaveCall { node: Text, prune: bool }
    TagsCall { delete_tags: Vec<Text>, tags: BTreeMap<Text, Text> }
    StatsCall {}
    EventCall { coalesce: bool, name: Text, payload: Vec<u8> }
    UserEventRecord { coalesce: bool, event: String, ltime: u64, name: Text, payload: Vec<u8> }
    QueryCall { filter_nodes: Vec<Text>, filter_tags: BTreeMap<Text, Text>, name: Text, payload: Option<Vec<u8>>, relay_factor: i64, request_ack: bool, timeout: i64 }
    QueryEventRecord { event: String, id: u64, ltime: u64, name: Text, payload: Vec<u8> }
    RespondCall { id: u64, payload: Vec<u8> }
    HandshakeCall { version: i32 }
    AuthCall { auth_key: Text }
    StreamCall { kind: Text }
    MonitorCall { log_level: String }
    StopCall { stop: u64 }
}

const _: fn(Position, WireAddr) -> (Vec<f64>, std::net::IpAddr) =
    |Position(position), WireAddr(ip)| (position, ip);

const _: fn(RpcCommand) = |command| {
    use RpcCommand::*;
    let (Handshake | Auth | Stream | Monitor | Stop | Members | MembersFiltered | Stats | GetCoordinate
    | ForceLeave | Join | Leave | Tags | Event | Query | Respond | InstallKey | UseKey | RemoveKey
    | ListKeys) = command;
};

const _: fn(Record) -> Option<Text> = |record| match record {
    Record::Members(MemberEventRecord { .. })
    | Record::User(UserEventRecord { .. })
    | Record::Query(QueryEventRecord { .. }) => None,
    Record::Log(line) => Some(line),
    Record::Answer(QueryAnswer::Ack { from } | QueryAnswer::Response { from, payload: _ }) => Some(from),
    Record::Answer(QueryAnswer::Done) => None,
};

fn subject(error: ClientError) -> String {
    match error {
        ClientError::Resolve { addr, error: _ }
        | ClientError::Connect { addr, error: _ }
        | ClientError::NoAgent { addr } => addr,
        ClientError::Server(text) | ClientError::StreamEnded(text) => text,
        ClientError::Header(error) | ClientError::Reply { command: _, error } => error.0,
        ClientError::Closed
        | ClientError::TimedOut(_)
        | ClientError::Io(_)
        | ClientError::Frame(FrameError::TooLarge(_) | FrameError::Reserved) => String::new(),
    }
}

#[test]
fn error_names_the_address_and_debug_hides_the_auth_key() {
    let config = ClientConfig { auth_key: "hush".into(), ..ClientConfig::new("unix:/no/such/socket") };
    assert_eq!(subject(Client::connect(&config).unwrap_err()), config.addr);
    let shown = format!("{config:?}");
    assert!(shown.contains("/no/such/socket") && !shown.contains("hush"), "{shown}");
}
