//! A program that names every public item of the embedded member, with its type. If this file no longer compiles, programs
//! of users do not compile either: undo the change, and add a new item instead.

use serf::rpc::KeyAction;
use serf::rpc::record::KeyResponse;
use serf::*;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

type Result<T> = std::result::Result<T, Error>;
type Text = &'static str;
type Tag = (Text, String);

/// Checks the type of each function, and lists the functions in `PINNED`.
macro_rules! functions {
    ($($owner:ident::$name:ident: $type:ty;)*) => {
        $(const _: $type = $owner::$name;)*
        const PINNED: &[(&str, &str)] = &[$((stringify!($owner), stringify!($name))),*];
    };
}

functions! {
    Agent::start: fn(Config) -> Result<Agent>;
    Agent::start_and_subscribe: fn(Config) -> Result<(Agent, Subscription)>;
    Agent::join: fn(&Agent, [SocketAddr; 1]) -> Result<usize>;
    Agent::wait_until_joined: fn(&Agent, Duration) -> Result<()>;
    Agent::subscribe: fn(&Agent) -> Subscription;
    Agent::members: fn(&Agent) -> Vec<Member>;
    Agent::local_member: fn(&Agent) -> Member;
    Agent::round_trip_time: fn(&Agent, &str) -> Option<Duration>;
    Agent::local_addr: fn(&Agent) -> SocketAddr;
    Agent::set_tags: fn(&Agent, [Tag; 1]) -> Result<()>;
    Agent::user_event: fn(&Agent, Text, Vec<u8>) -> Result<()>;
    Agent::query: fn(&Agent, QueryRequest) -> Result<Responses>;
    Agent::leave: fn(&Agent) -> Result<()>;
    Agent::force_leave: fn(&Agent, &str, bool) -> Result<()>;
    Agent::manage_keys: fn(&Agent, KeyAction, &str) -> Result<KeyResponse>;
    Agent::stop_reason: fn(&Agent) -> Option<StopReason>;
    Config::new: fn(Text) -> Config;
    Config::bind: fn(Config, SocketAddr) -> Config;
    Config::advertise: fn(Config, SocketAddr) -> Config;
    Config::tag: fn(Config, Text, String) -> Config;
    Config::encryption_keys: fn(Config, [Text; 1]) -> Config;
    Config::keyring_file: fn(Config, Text) -> Config;
    Config::profile: fn(Config, Profile) -> Config;
    Config::detection_time: fn(Config, Duration) -> Config;
    Config::label: fn(Config, Text) -> Config;
    Config::snapshot: fn(Config, Text) -> Config;
    Config::seeds: fn(Config, [SocketAddr; 1]) -> Config;
    QueryRequest::new: fn(Text) -> QueryRequest;
    QueryRequest::payload: fn(QueryRequest, Text) -> QueryRequest;
    QueryRequest::member: fn(QueryRequest, Text) -> QueryRequest;
    QueryRequest::tag: fn(QueryRequest, Text, String) -> QueryRequest;
    QueryRequest::timeout: fn(QueryRequest, Duration) -> QueryRequest;
    Query::sender: fn(&Query) -> &str;
    Query::name: fn(&Query) -> &str;
    Query::payload: fn(&Query) -> &[u8];
    Query::time_left: fn(&Query) -> Duration;
    Query::respond: fn(&Query, Text) -> Result<()>;
    Subscription::next_timeout: fn(&mut Subscription, Duration) -> std::result::Result<Event, RecvTimeoutError>;
}

const _: fn(&mut Subscription) -> Option<Event> = Iterator::next;
const _: fn(&mut Responses) -> Option<Response> = Iterator::next;

const _: fn(Member, Response, MemberEvent, UserEvent) = |member, response, members, user| {
    let _: (String, SocketAddr, BTreeMap<String, String>) = (member.name, member.addr, member.tags);
    let _: (MemberStatus, String, Vec<u8>) = (member.status, response.from, response.payload);
    let _: (MemberEventKind, Vec<Member>) = (members.kind, members.members);
    let _: (String, Vec<u8>, u64) = (user.name, user.payload, user.lamport_time);
};

const _: fn(MemberEvent, UserEvent, Query, SocketAddr, std::io::Error) =
    |members, user, query, addr, error| {
        let _ = [Event::Members(members), Event::User(user), Event::Query(query), Event::Lagged(0_u64)];
        let _ = [MemberStatus::Alive, MemberStatus::Leaving, MemberStatus::Left, MemberStatus::Failed];
        let _ = [MemberEventKind::Join, MemberEventKind::Leave, MemberEventKind::Failed];
        let _ = [MemberEventKind::Update, MemberEventKind::Reap];
        let _ = [Profile::Lan, Profile::Wan, Profile::Local, Profile::default()];
        let _ = [StopReason::Left, StopReason::NameTaken(addr), StopReason::Panicked].map(Error::Stopped);
        let _ = [Error::Invalid(String::new()), Error::Start(error), Error::Join(vec![String::new()])];
        let _ = [Error::QueryClosed, Error::Busy, Error::Keys(String::new())];
    };

const _: fn(Error) -> usize = |error| if let Error::TooLarge { limit, .. } = error { limit } else { 0 };

const _: fn() = || {
    fn is_shareable<T: Debug + Send + Sync + 'static>() {}
    fn can_be_cloned<T: Clone>() {}
    fn is_value<T: Clone + Eq>() {}
    fn is_key<T: Copy + Eq + Hash>() {}
    fn is_error<T: std::error::Error + Display>() {}
    is_shareable::<(Agent, Config, Error, Event, Subscription, Responses, QueryRequest, Response)>();
    can_be_cloned::<(Config, Event, QueryRequest)>();
    is_value::<(Member, Response, MemberEvent, UserEvent, StopReason, Profile)>();
    is_key::<(MemberStatus, MemberEventKind)>();
    is_error::<Error>();
    is_error::<StopReason>();
};

#[test]
fn every_public_function_is_pinned() {
    let mut found = Vec::new();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/embed")).unwrap() {
        let source = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let mut owner = "";
        for line in source.lines() {
            owner = line.strip_prefix("impl ").map_or(owner, |rest| rest.trim_end_matches(" {"));
            let name = line.strip_prefix("    pub fn ").and_then(|rest| rest.split(['(', '<']).next());
            found.extend(name.map(|name| format!("{owner}::{name}")));
        }
    }
    let mut pinned: Vec<String> = PINNED.iter().map(|(owner, name)| format!("{owner}::{name}")).collect();
    [&mut found, &mut pinned].into_iter().for_each(|names| names.sort());
    assert_eq!(found, pinned);
}
