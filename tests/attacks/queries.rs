//! Queries with a timeout of an hour. They must not fill the store of queries that an agent may still respond to.

use super::cluster::Cluster;
use super::health;
use super::insider::{name, pack_datagrams};
use super::measurements::Watch;
use crate::harness::Network;
use crate::harness::notes::note;
use crate::harness::rpc::client;
use serf::model::LamportTime;
use serf::rpc::record::QueryCall;
use serf::rpc::{QueryAnswer, Record};
use serf::wire::Dialect;
use serf::wire::message::{Message, Query, Source};
use std::time::{Duration, Instant};

const HOUR: Duration = Duration::from_hours(1);

/// Number of queries. The store has room for 4,096.
const QUERIES: u32 = 4_700;
/// Number of queries that the client sends before it waits for responses.
const BATCH: u32 = 100;
/// Time without a response after which the client disconnects.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn rpc_queries_with_long_timeouts_do_not_block_other_queries() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let watch = Watch::start("4,700 queries over RPC", &cluster, 3);
    let start = Instant::now();
    let mut client_connection = client(&cluster.agents[0]);
    let timeout = i64::try_from(HOUR.as_nanos()).expect("an hour fits into 64 bits");
    let call = QueryCall { name: "load".into(), timeout, ..QueryCall::default() };
    for _ in 0..QUERIES / BATCH {
        for _ in 0..BATCH {
            client_connection.query(&call).expect("the agent accepts the query");
        }
        let mut open = BATCH;
        while open > 0 {
            match client_connection.next_record(Some(RESPONSE_TIMEOUT)) {
                Ok(Some((_, Record::Answer(QueryAnswer::Done)))) => open -= 1,
                Ok(Some(_)) => {}
                // Some members do not respond, so that the client disconnects.
                other => {
                    note(&format!("{open} of {BATCH} queries do not end: {other:?}"));
                    client_connection = client(&cluster.agents[0]);
                    open = 0;
                }
            }
        }
    }
    note(&format!("the client sent {QUERIES} queries within {:.1} s", start.elapsed().as_secs_f64()));
    watch.end();
    health::check(&mut cluster);
}

#[test]
fn forged_queries_with_long_timeouts_do_not_block_other_queries() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let watch = Watch::start("4,700 queries in datagrams", &cluster, 3);
    let insider = cluster.insider();
    let source = Source { node: name("n2"), addr: cluster.agents[1].gossip() };
    let query = |number: u32| {
        Message::from(Query {
            ltime: LamportTime(u64::from(1 + number / 40)),
            id: number,
            source: source.clone(),
            filters: vec![],
            ack: false,
            no_broadcast: false,
            relay_factor: 0,
            timeout_ms: HOUR.as_millis() as u64,
            name: "l".into(),
            payload: vec![],
        })
    };
    let datagrams = pack_datagrams(Dialect::Native, (0..QUERIES).map(query));
    for datagram in &datagrams {
        insider.send(cluster.agents[0].gossip(), datagram);
    }
    let bytes: usize = datagrams.iter().map(Vec::len).sum();
    note(&format!("{} datagrams of {} bytes", datagrams.len(), bytes / datagrams.len()));
    watch.end();
    health::check(&mut cluster);
}
