//! The library's public RPC client. Calls must continue to work as in earlier releases.

use crate::harness::{Agent, Network, Scratch, run, serf, soon, wait_until};
use serf::rpc::record::{MembersFilteredCall, QueryCall};
use serf::rpc::{Client, ClientConfig, ClientError, KeyAction, QueryAnswer, Record};
use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));

#[test]
fn all_calls_of_the_rpc_client_work() {
    let net = Network::claim();
    let [key, other_key] = [(); 2].map(|()| run(&serf(), ["keygen"]).expect_success().trim().to_string());
    let start_secured = |name, host| {
        let scratch = Scratch::new(name);
        let spec = net.agent(name, host).flag(format!("-encrypt={key}"));
        (spec.settings(&scratch, r#"{"rpc_auth": "secret"}"#).start(), scratch)
    };
    let (one, _one) = start_secured("one", 1);
    let (mut two, _two) = start_secured("two", 2);
    let config = |agent: &Agent| {
        let mut config = ClientConfig::new(agent.rpc().to_string());
        config.auth_key = "secret".into();
        config.timeout = Duration::from_secs(20);
        config
    };
    let refused = Client::connect(&ClientConfig::new(one.rpc().to_string())).unwrap().members();
    assert_matches!(refused, Err(ClientError::Server(why)) if why == "Authentication required");

    let mut client = Client::connect(&config(&one)).unwrap();
    let mut other_client = Client::connect(&config(&two)).unwrap();
    assert_eq!(client.join(&[two.gossip().to_string()], false).unwrap(), 1);
    wait_until(soon(), "both are listed", || match client.members() {
        Ok(members) if members.len() == 2 => Ok(()),
        other => Err(format!("{other:?}")),
    });

    client.tags(BTreeMap::from([("role", "web"), ("x", "1")]), ["none"]).unwrap();
    client.tags([("role", "db")], ["x"]).unwrap();
    let databases =
        MembersFilteredCall { tags: BTreeMap::from([("role".into(), "db".into())]), ..Default::default() };
    let found = client.members_filtered(&databases).unwrap();
    assert_eq!(
        (found.len(), found[0].name.to_string(), found[0].status.as_str()),
        (1, "one".to_string(), "alive")
    );
    assert_eq!(client.stats().unwrap()["agent"][&b"name"[..]], "one");
    assert!(client.coordinate("one").unwrap().is_some() && client.coordinate("nobody").unwrap().is_none());

    let log = client.monitor("debug").unwrap();
    assert_matches!(client.next_record_of(log, TIMEOUT), Ok(Some(Record::Log(_))));
    client.stop(log).unwrap();
    let events = client.stream("user,query").unwrap();
    client.event("deploy", b"v1", false).unwrap();
    let Ok(Some((stream, Record::User(event)))) = client.next_record(TIMEOUT) else { panic!("no event") };
    assert_eq!(
        (stream, event.name.to_string(), event.payload.as_slice()),
        (events, "deploy".to_string(), &b"v1"[..])
    );

    let load = QueryCall { name: "load".into(), request_ack: true, ..QueryCall::default() };
    let asked = other_client.query(&load).unwrap();
    let Ok(Some(Record::Query(query))) = client.next_record_of(events, TIMEOUT) else { panic!("no query") };
    client.respond(query.id, b"0.5").unwrap();
    let mut answers = Vec::new();
    while answers.last() != Some(&QueryAnswer::Done) {
        match other_client.next_record_of(asked, TIMEOUT) {
            Ok(Some(Record::Answer(answer))) => answers.push(answer),
            other => panic!("{other:?}"),
        }
    }
    assert!(
        answers.contains(&QueryAnswer::Response { from: "one".into(), payload: b"0.5".to_vec() }),
        "{answers:?}"
    );
    let acks = other_client
        .ask(&load, TIMEOUT)
        .unwrap()
        .filter(|answer| matches!(answer, Ok(QueryAnswer::Ack { .. })));
    assert_eq!(acks.count(), 2);

    assert_eq!(client.install_key(&other_key).unwrap().num_resp, 2);
    assert_eq!(client.use_key(&other_key).unwrap().num_err, 0);
    assert_eq!(client.remove_key(&key).unwrap().num_nodes, 2);
    let refused = client.manage_keys(KeyAction::Remove, &other_key).unwrap();
    assert!(refused.error.is_some() && refused.response.num_err == 2, "{refused:?}");
    assert!(refused.response.messages[&b"two"[..]].to_string().contains("primary key"), "{refused:?}");
    assert_eq!(client.list_keys().unwrap().keys, Some(BTreeMap::from([(other_key, 2)])));

    two.kill();
    wait_until(soon(), "the failed member can be forced to leave", || {
        client.force_leave("two", false).unwrap();
        let members = client.members().unwrap();
        if members.iter().any(|member| member.status == "left") {
            Ok(())
        } else {
            Err(format!("{members:?}"))
        }
    });
    client.leave().unwrap();
}
