//! Members that run in this process, through the public API, beside each other and beside daemons.

use crate::harness::peers::hashicorp_serf;
use crate::harness::{Network, Scratch, check_statuses, soon, wait_until};
use serf::rpc::KeyAction;
use serf::{
    Agent, Config, Error, Event, MemberEventKind, MemberStatus, Profile, QueryRequest, StopReason,
    Subscription,
};
use std::assert_matches;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::thread;
use std::time::{Duration, Instant};

const KEY: &str = "HvY8ubRZMgafUOWvrOadwckVa1wN3QWAo46FVKbVN8o=";
const OTHER_KEY: &str = "enjTwAFRe4IE71bOFhirzQ==";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Skips events until `pick` returns a value.
#[track_caller]
fn next<T>(events: &mut Subscription, mut pick: impl FnMut(Event) -> Option<T>) -> T {
    loop {
        if let Some(value) = pick(events.next_timeout(TIMEOUT).expect("the event arrives")) {
            return value;
        }
    }
}

fn next_user_event(events: &mut Subscription) -> String {
    next(events, |event| if let Event::User(event) = event { Some(event.name) } else { None })
}

fn wait_for_member_event(events: &mut Subscription, kind: MemberEventKind, name: &str) {
    let is_wanted = |event: serf::MemberEvent| {
        event.kind == kind && event.members.iter().any(|member| member.name == name)
    };
    next(
        events,
        |event| if let Event::Members(event) = event { is_wanted(event).then_some(()) } else { None },
    );
}

#[test]
fn member_exchanges_events_and_queries_with_daemons_of_both_programs() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let spec = |name, host| {
        net.agent(name, host)
            .flag(format!("-encrypt={KEY}"))
            .flag("-event-handler=query:who=printf $SERF_SELF_NAME")
    };
    let ours = spec("ours", 1).start();
    let theirs = spec("theirs", 2).program(&hashicorp).join(ours.gossip()).start();
    let config = Config::new("app").bind(net.gossip(3)).tag("role", "app").encryption_keys([KEY, OTHER_KEY]);
    let (app, mut events) = Agent::start_and_subscribe(config).unwrap();
    assert_eq!(app.join([ours.gossip(), theirs.gossip()]).unwrap(), 2);
    wait_until(soon(), "the daemons list the member", || {
        check_statuses(&[&ours, &theirs], &[("app", "alive")])
    });
    wait_for_member_event(&mut events, MemberEventKind::Join, "theirs");

    for daemon in [&ours, &theirs] {
        daemon.ctl(&["event", "-coalesce=false", daemon.name()]).expect_success();
        assert_eq!(next_user_event(&mut events), daemon.name());
        thread::scope(|scope| {
            let asked = scope.spawn(|| daemon.ctl(&["query", "-node=app", "-timeout=10s", "load", "now"]));
            let query =
                next(&mut events, |event| if let Event::Query(query) = event { Some(query) } else { None });
            assert_eq!((query.sender(), query.name(), query.payload()), (daemon.name(), "load", &b"now"[..]));
            assert_matches!(query.respond(vec![0; 2000]), Err(Error::TooLarge { limit: 1024, .. }));
            query.respond("0.42").unwrap();
            assert_matches!(query.respond("again"), Err(Error::QueryClosed));
            assert!(asked.join().unwrap().expect_success().contains("Response from 'app': 0.42"));
        });
    }
    app.user_event("deploy", "v1").unwrap();
    [&ours, &theirs].iter().for_each(|daemon| daemon.wait_logged(1, "user-event: deploy"));
    let responses =
        app.query(QueryRequest::new("who").member("ours").member("theirs").timeout(TIMEOUT)).unwrap();
    let responses: BTreeMap<_, _> = responses.map(|response| (response.from, response.payload)).collect();
    assert_eq!(responses, ["ours", "theirs"].map(|name| (name.to_string(), name.as_bytes().to_vec())).into());

    app.set_tags([("role", "db")]).unwrap();
    wait_until(soon(), "the new tag is visible", || {
        let listed = theirs.ctl(&["members", "-tag", "role=db"]).expect_success().to_string();
        if listed.contains("app") { Ok(()) } else { Err(listed) }
    });
    app.leave().unwrap();
    wait_until(soon(), "the member has left", || check_statuses(&[&ours, &theirs], &[("app", "left")]));
    assert_matches!(app.user_event("late", ""), Err(Error::Stopped(StopReason::Left)));
    assert!(app.leave().is_ok() && app.subscribe().next().is_none());
}

#[test]
fn slow_reader_is_told_how_many_events_it_has_missed() {
    let net = Network::claim();
    let agent = Agent::start(Config::new("a").bind(net.gossip(1))).unwrap();
    let mut fast = agent.subscribe();
    // The member's own join would be counted too. The change of the tags is delivered after it.
    agent.set_tags([("role", "web")]).unwrap();
    wait_for_member_event(&mut fast, MemberEventKind::Update, "a");
    let slow = agent.subscribe();
    for batch in (0..5000).step_by(50).map(|first| first..first + 50) {
        batch.clone().for_each(|i| agent.user_event(i.to_string(), "").unwrap());
        batch.for_each(|i| assert_eq!(next_user_event(&mut fast), i.to_string()));
    }
    drop(agent);
    let events: Vec<Event> = slow.collect();
    let delivered = events.iter().filter(|event| matches!(event, Event::User(_))).count() as u64;
    assert_matches!(events.last(), Some(Event::Lagged(missed)) if delivered + missed == 5000,
        "{:?}",
        events.last());
}

#[test]
fn burst_of_a_member_without_subscriptions_arrives_completely() {
    let net = Network::claim();
    let (a, mut events) = Agent::start_and_subscribe(Config::new("a").bind(net.gossip(1))).unwrap();
    let b = Agent::start(Config::new("b").bind(net.gossip(2))).unwrap();
    b.join([a.local_addr()]).unwrap();
    (0..100).for_each(|i| b.user_event(i.to_string(), "").unwrap());
    assert_matches!(b.user_event("long", [0; 600]), Err(Error::TooLarge { .. }));
    let mut received: Vec<u32> = (0..100).map(|_| next_user_event(&mut events).parse().unwrap()).collect();
    received.sort_unstable();
    assert!(received.into_iter().eq(0..100));
}

#[test]
fn dropped_query_does_not_make_its_sender_wait() {
    let net = Network::claim();
    let (a, events) = Agent::start_and_subscribe(Config::new("a").bind(net.gossip(1))).unwrap();
    let b = Agent::start(Config::new("b").bind(net.gossip(2))).unwrap();
    b.join([a.local_addr()]).unwrap();
    let reader = thread::spawn(|| events.filter(|event| matches!(event, Event::Query(_))).count());
    let start = Instant::now();
    assert_eq!(b.query(QueryRequest::new("ignored").timeout(TIMEOUT * 2)).unwrap().count(), 0);
    assert!(start.elapsed() < TIMEOUT * 2);
    drop(a);
    assert_eq!(reader.join().unwrap(), 1);
}

#[test]
fn member_finds_a_late_seed_and_rejoins_from_its_snapshot() {
    let net = Network::claim();
    let scratch = Scratch::new("embedded");
    let config = |name, host| Config::new(name).bind(net.gossip(host)).label("shop").profile(Profile::Local);
    let with_snapshot = || config("a", 1).snapshot(scratch.path().join("snapshot"));
    let (a, mut events) = Agent::start_and_subscribe(with_snapshot().seeds([net.gossip(2)])).unwrap();
    let (b, mut seen_by_b) =
        Agent::start_and_subscribe(config("b", 2).detection_time(Duration::from_secs(3))).unwrap();
    wait_for_member_event(&mut events, MemberEventKind::Join, "b");
    a.user_event("before", "").unwrap();
    assert_eq!(next_user_event(&mut seen_by_b), "before");
    drop(a);
    wait_for_member_event(&mut seen_by_b, MemberEventKind::Failed, "a");
    assert_eq!(b.members()[0].status, MemberStatus::Failed);
    b.user_event("meanwhile", "").unwrap();
    let (_a, mut events) = Agent::start_and_subscribe(with_snapshot()).unwrap();
    assert_eq!(next_user_event(&mut events), "meanwhile");
}

#[test]
fn member_with_a_keyring_file_returns_after_the_key_was_replaced() {
    let net = Network::claim();
    let scratch = Scratch::new("embedded-keys");
    let config = |name, host| Config::new(name).bind(net.gossip(host)).encryption_keys([KEY]);
    let with_file = || config("a", 1).keyring_file(scratch.path().join("keyring"));
    let a = Agent::start(with_file()).unwrap();
    let b = Agent::start(config("b", 2)).unwrap();
    b.join([a.local_addr()]).unwrap();
    let refused = b.manage_keys(KeyAction::Use, OTHER_KEY).unwrap_err();
    assert_matches!(&refused, Error::Keys(why) if why.contains("; a: "), "{refused}");
    assert_matches!(b.manage_keys(KeyAction::Install, "!"), Err(Error::Invalid(_)));
    for (action, key) in
        [(KeyAction::Install, OTHER_KEY), (KeyAction::Use, OTHER_KEY), (KeyAction::Remove, KEY)]
    {
        b.manage_keys(action, key).unwrap();
    }
    assert_eq!(a.manage_keys(KeyAction::List, "").unwrap().keys, Some([(OTHER_KEY.into(), 2)].into()));
    let alone = Agent::start(config("c", 3)).unwrap();
    assert!(alone.manage_keys(KeyAction::Install, OTHER_KEY).unwrap_err().to_string().contains("is alone"));
    let folder = std::env::current_dir().unwrap();
    assert!(format!("{:?}", config("c", 3).keyring_file("k")).contains(folder.join("k").to_str().unwrap()));
    drop(a);
    Agent::start(with_file()).unwrap().join([b.local_addr()]).unwrap();
}

#[test]
fn member_knows_itself_and_round_trip_times_and_removes_a_failed_member() {
    let net = Network::claim();
    let config =
        |name, host| Config::new(name).bind(net.gossip(host)).tag("role", name).profile(Profile::Local);
    let (a, mut events) = Agent::start_and_subscribe(config("a", 1)).unwrap();
    let b = Agent::start(config("b", 2)).unwrap();
    b.join([a.local_addr()]).unwrap();
    assert_eq!((b.local_member(), &*b.local_member().tags["role"]), (b.members().remove(1), "b"));
    let time = wait_until(soon(), "a has probed b", || a.round_trip_time("b").ok_or("no estimate".into()));
    assert!(time > Duration::ZERO && a.round_trip_time("c").is_none());
    drop(b);
    wait_for_member_event(&mut events, MemberEventKind::Failed, "b");
    assert_eq!((a.round_trip_time("a"), a.round_trip_time("b")), (None, None));
    assert!(a.manage_keys(KeyAction::Use, KEY).unwrap_err().to_string().contains("'b' has failed"));
    assert_matches!(a.force_leave("c", false), Err(Error::Invalid(_)));
    a.force_leave("b", false).unwrap();
    assert_eq!(a.members()[1].status, MemberStatus::Left);
    a.force_leave("b", true).unwrap();
    wait_for_member_event(&mut events, MemberEventKind::Reap, "b");
}

#[test]
fn member_with_a_used_name_stops_and_reports_the_holder() {
    let net = Network::claim();
    let start =
        |name, host| Agent::start(Config::new(name).bind(net.gossip(host)).profile(Profile::Local)).unwrap();
    let [a, b, c, second_a] = [("a", 1), ("b", 2), ("c", 3), ("a", 4)].map(|(name, host)| start(name, host));
    b.join([a.local_addr(), c.local_addr()]).unwrap();
    // Otherwise `c` could receive the second address first, and vote for it.
    wait_until(soon(), "c lists a", || {
        if c.members().len() == 3 { Ok(()) } else { Err(format!("{:?}", c.members())) }
    });
    second_a.join([b.local_addr()]).unwrap();
    let reason = wait_until(soon(), "the member stops", || second_a.stop_reason().ok_or("it runs".into()));
    assert_eq!((reason, a.stop_reason()), (StopReason::NameTaken(a.local_addr()), None));
    second_a.subscribe().for_each(drop);
    drop(start("d", 4));
}

#[test]
fn errors_are_typed_and_name_their_cause_without_keys() {
    let net = Network::claim();
    let config = || Config::new("a").bind(net.gossip(1));
    for (invalid, cause) in [
        (Config::new(""), "Config::new: "),
        (Config::new("x".repeat(5000)), "Config::new: "),
        (config().bind(""), "Config::bind: "),
        (config().bind("a b"), "Config::bind: "),
        (config().advertise("0.0.0.0"), "Config::advertise: "),
        (config().detection_time(Duration::from_millis(1)), "Config::detection_time: "),
        (config().label("x".repeat(300)), "Config::label: "),
        (config().snapshot(""), "Config::snapshot: "),
        (config().seeds(["a b"]), "Config::seeds: 'a b'"),
        (config().encryption_keys([&KEY[1..]]), "Config::encryption_keys: "),
        (config().encryption_keys([""; 0]), "Config::encryption_keys: "),
    ] {
        assert!(!format!("{invalid:?}").contains(&KEY[1..]));
        let error = Agent::start(invalid).unwrap_err();
        assert_matches!(&error, Error::Invalid(text) if text.contains(cause) && !text.contains(&KEY[1..]),
            "{error}");
    }
    let link_local = Agent::start(config().bind("fe80::1")).unwrap_err().to_string();
    assert!(link_local.contains("with Config::advertise another address"), "{link_local}");
    assert_matches!(Agent::start(config().keyring_file("/nonexistent")), Err(Error::Start(_)));
    let agent = Agent::start(config().encryption_keys([KEY])).unwrap();
    assert!(!format!("{agent:?}").contains(KEY));
    assert_matches!(Agent::start(config()), Err(Error::Start(why)) if why.kind() == ErrorKind::AddrInUse);
    assert_matches!(agent.join([net.gossip(2)]), Err(Error::Join(reasons)) if reasons.len() == 1);
    assert_matches!(agent.set_tags([("a", "x".repeat(600))]), Err(Error::TooLarge { limit: 512, .. }));
    assert_matches!(agent.user_event("a", [0; 600]), Err(Error::TooLarge { limit: 512, .. }));
    for request in [QueryRequest::new("_serf_list-keys"), QueryRequest::new("a").tag("role", "(")] {
        assert_matches!(agent.query(request), Err(Error::Invalid(_)));
    }
}

#[test]
fn first_event_after_the_join_arrives_and_the_documented_response_fits() {
    let net = Network::claim();
    let name = "n".repeat(100);
    let (seed, mut events) = Agent::start_and_subscribe(Config::new(&name).bind(net.gossip(1))).unwrap();
    let member = Agent::start(Config::new("member").bind(net.gossip(2)).seeds([seed.local_addr()])).unwrap();
    member.wait_until_joined(TIMEOUT).unwrap();
    member.user_event("first", "").unwrap();
    assert_eq!(next_user_event(&mut events), "first");

    let mut responses = member.query(QueryRequest::new("large").timeout(TIMEOUT)).unwrap();
    let query = next(&mut events, |event| if let Event::Query(query) = event { Some(query) } else { None });
    assert_matches!(query.respond(vec![0; 1000 - name.len()]), Err(Error::TooLarge { .. }));
    query.respond(vec![0; 970 - name.len()]).unwrap();
    assert_eq!(responses.next().unwrap().payload.len(), 970 - name.len());
}
