//! Tests of the SRV lookup with local name servers that send valid and invalid replies.

use super::*;
use simple_dns::rdata::{A, AAAA, SRV};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

const NAME: &str = "_serf._tcp.example.com";

fn record(name: &'static str, data: RData<'static>) -> ResourceRecord<'static> {
    ResourceRecord::new(Name::new_unchecked(name), CLASS::IN, 60, data)
}

fn srv(priority: u16, weight: u16, port: u16, target: &'static str) -> RData<'static> {
    RData::SRV(SRV { priority, weight, port, target: Name::new_unchecked(target) })
}

/// Returns a reply to a query, with the given SRV records and additional records.
fn build_reply(
    query: &[u8],
    records: &[RData<'static>],
    additional: &[(&'static str, RData<'static>)],
) -> Vec<u8> {
    let mut packet = Packet::parse(query).unwrap().into_reply();
    packet.answers = records.iter().map(|data| record(NAME, data.clone())).collect();
    packet.set_flags(PacketFlag::RECURSION_AVAILABLE);
    packet.additional_records = additional.iter().map(|(name, data)| record(name, data.clone())).collect();
    packet.build_bytes_vec_compressed().unwrap()
}

fn target(priority: u16, weight: u16, host: &str, port: u16, addrs: &[&str]) -> SrvTarget {
    let addrs = addrs.iter().map(|addr| addr.parse().unwrap()).collect();
    SrvTarget { priority, weight, host: host.into(), port, addrs }
}

/// Queries a local server that replies with `datagrams` over UDP and with `stream` over TCP. Returns the result of the
/// lookup.
fn query_test_server(
    datagrams: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + 'static,
    stream: impl Fn(&[u8]) -> Vec<u8> + Send + 'static,
) -> Result<Vec<SrvTarget>, Problem> {
    // A port that is free for UDP may be in use for TCP.
    let (udp, tcp) = loop {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
            break (udp, tcp);
        }
    };
    let server = udp.local_addr().unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((len, from)) = udp.recv_from(&mut query) {
            for datagram in datagrams(&query[..len]) {
                udp.send_to(&datagram, from).unwrap();
            }
        }
    });
    thread::spawn(move || {
        while let Ok((mut client, _)) = tcp.accept() {
            let mut query = [0; 512];
            let len = client.read(&mut query).unwrap();
            let _ = client.write_all(&stream(&query[2..len]));
        }
    });
    let mut conf = ResolvConf::parse("options timeout:2", "");
    conf.servers = vec![server];
    query_candidate_names(conf, NAME, &[TYPE::SRV], Instant::now() + TOTAL_TIMEOUT, &mut Rng::with_seed(1))
}

fn no_reply(_: &[u8]) -> Vec<u8> {
    Vec::new()
}

#[test]
fn srv_records_are_returned_with_their_addresses() {
    let found = query_test_server(
        |query| {
            let a = RData::A(A { address: u32::from(Ipv4Addr::new(10, 0, 0, 1)) });
            let records =
                [srv(10, 5, 7946, "a.example.com"), srv(20, 0, 1, "b.example.com"), srv(0, 0, 0, "")];
            vec![build_reply(query, &records, &[("A.example.com", a.clone()), ("c.example.com", a)])]
        },
        no_reply,
    );
    let expected =
        [target(10, 5, "a.example.com", 7946, &["10.0.0.1"]), target(20, 0, "b.example.com", 1, &[])];
    assert_eq!(found.unwrap(), expected);
    assert_eq!(query_test_server(|query| vec![build_reply(query, &[], &[])], no_reply).unwrap(), []);
}

/// A server that replies with a referral cannot answer the query, but the next server might. The system resolver also
/// moves on to the next server in this case.
#[test]
fn next_server_is_queried_after_referral() {
    let referral = |query: &[u8]| Packet::parse(query).unwrap().into_reply().build_bytes_vec().unwrap();
    let why = query_test_server(move |query| vec![referral(query)], no_reply).unwrap_err();
    assert!(why.ends_with("it refers to others"), "{why}");
    let count = std::sync::atomic::AtomicU32::new(0);
    let second_time = move |query: &[u8]| match count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) {
        0 => vec![referral(query)],
        _ => vec![build_reply(query, &[srv(1, 1, 1, "a.example.com")], &[])],
    };
    assert_eq!(query_test_server(second_time, no_reply).unwrap(), [target(1, 1, "a.example.com", 1, &[])]);
}

#[test]
fn next_server_is_queried_after_a_timeout_over_tcp() {
    let servers = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let mut conf = ResolvConf::parse("options timeout:1 attempts:1 use-vc", "");
    conf.servers = servers.iter().map(|server| server.local_addr().unwrap()).collect();
    let second = conf.servers[1].to_string();
    let why =
        query_servers(&mut conf, NAME, TYPE::SRV, Instant::now() + TOTAL_TIMEOUT, &mut Rng::with_seed(1));
    assert!(why.as_ref().is_err_and(|why| why.contains(&second)), "{why:?}");
}

#[test]
fn truncated_reply_is_requested_again_over_tcp() {
    let truncated = |query: &[u8]| {
        let mut packet = Packet::parse(query).unwrap().into_reply();
        packet.set_flags(PacketFlag::TRUNCATION);
        vec![packet.build_bytes_vec().unwrap()]
    };
    let framed = |bytes: Vec<u8>| [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat();
    let many = move |query: &[u8]| framed(build_reply(query, &vec![srv(1, 1, 1, "a.example.com"); 200], &[]));
    assert_eq!(query_test_server(truncated, many).unwrap().len(), 200);
    for (stream, why) in [
        (&b"\xff\xff"[..], "its reply is too long"),
        (b"\x00\x02x", "unexpected end of file"),
        (b"", "unexpected end of file"),
        (b"\x00\x02xx", "it replies to another query"),
    ] {
        let failed = query_test_server(truncated, |_| stream.to_vec()).unwrap_err();
        assert!(failed.starts_with("name server 127.0.0.1:") && failed.ends_with(why), "{failed}");
    }
}

#[test]
fn replies_to_other_queries_are_ignored() {
    let found = query_test_server(
        |query| {
            let good = build_reply(query, &[srv(1, 1, 1, "good.example.com")], &[]);
            let mut other_id = build_reply(query, &[srv(1, 1, 1, "bad.example.com")], &[]);
            other_id[0] ^= 1;
            let mut other = Query::new("other", TYPE::SRV, &mut Rng::with_seed(1)).bytes;
            other[..2].copy_from_slice(&query[..2]);
            let other = build_reply(&other, &[srv(1, 1, 1, "bad.example.com")], &[]);
            vec![query.to_vec(), b"x".to_vec(), other_id, other, good]
        },
        no_reply,
    );
    assert_eq!(found.unwrap(), [target(1, 1, "good.example.com", 1, &[])]);
    let broken = query_test_server(
        |query| {
            let mut bytes = build_reply(query, &[srv(1, 1, 1, "a.example.com")], &[]);
            bytes.truncate(bytes.len() - 3);
            vec![bytes]
        },
        no_reply,
    );
    assert!(broken.unwrap_err().ends_with("its reply cannot be read"));
}

#[test]
fn reply_may_change_the_case_of_the_question_and_a_refusal_may_lack_it() {
    let query = Query::new(NAME, TYPE::SRV, &mut Rng::with_seed(1));
    let found = || Some(Reply::Targets(vec![target(1, 1, "a.example.net", 1, &[])]));
    let upper_case = NAME.to_uppercase();
    for (id, question, code, expected) in [
        (query.id, Some((upper_case.as_str(), TYPE::SRV)), RCODE::NoError, found()),
        (query.id, Some((upper_case.as_str(), TYPE::A)), RCODE::NoError, None),
        (query.id, Some(("_serf._udp.example.com", TYPE::SRV)), RCODE::Refused, None),
        (query.id, None, RCODE::Refused, Some(Reply::ErrorCode(5))),
        (query.id, None, RCODE::ServerFailure, Some(Reply::ErrorCode(2))),
        (query.id, None, RCODE::NameError, None),
        (query.id, None, RCODE::NoError, None),
        (query.id ^ 1, None, RCODE::Refused, None),
    ] {
        let mut reply = match question {
            Some((name, kind)) => new_query(id, Name::new_unchecked(name), kind).into_reply(),
            None => Packet::new_reply(id),
        };
        *reply.rcode_mut() = code;
        if code == RCODE::NoError {
            reply.answers.push(record(NAME, srv(1, 1, 1, "a.example.net")));
        }
        assert_eq!(query.parse_reply(&reply.build_bytes_vec().unwrap()), expected, "{reply:?}");
    }
}

#[test]
fn targets_are_ordered_by_priority_and_weight() {
    let all = [
        target(2, 9, "backup", 1, &[]),
        target(1, 1, "rare", 1, &[]),
        target(1, 9, "often", 1, &[]),
        target(1, 0, "never", 1, &[]),
    ];
    let mut rng = Rng::with_seed(7);
    let mut first = [0, 0];
    for _ in 0..1000 {
        let order = order_by_priority(all.to_vec(), &mut rng);
        assert_eq!(order[3].host, "backup");
        first[0] += u32::from(order[0].host == "often");
        first[1] += u32::from(order[0].host == "rare");
    }
    assert!((850..950).contains(&first[0]) && (50..150).contains(&first[1]), "{first:?}");
}

#[test]
fn number_of_resolved_addresses_is_limited() {
    let mut rng = Rng::with_seed(1);
    let many: Vec<SrvTarget> = (0..1000).map(|port| target(1, 1, "a", port, &["::ffff:10.0.0.1"])).collect();
    let found = resolve_targets(order_by_priority(many, &mut rng), Instant::now() + TOTAL_TIMEOUT, |_, _| {
        panic!("the address is known")
    });
    assert_eq!((found.len(), found[0].ip()), (MAX_ADDRESSES, IpAddr::from([10, 0, 0, 1])));
    let few = vec![target(1, 1, "gone", 1, &[]), target(1, 1, "here", 5, &[])];
    let look_up = |host: &str, port| match host {
        "here" => Ok(vec![SocketAddr::from(([10, 0, 0, 2], port))]),
        _ => Err(ErrorKind::NotFound.into()),
    };
    let here = super::resolve_targets(few, Instant::now() + TOTAL_TIMEOUT, look_up);
    assert_eq!(here, ["10.0.0.2:5".parse().unwrap()]);
}

/// Starts a name server that counts its queries. It resolves `web.example.com` if `knows_web` is set, and no other
/// name.
fn host_server(knows_web: bool, delay: Duration) -> (SocketAddr, Arc<AtomicU32>) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let count = Arc::<AtomicU32>::default();
    let server = socket.local_addr().unwrap();
    let counted = count.clone();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((len, from)) = socket.recv_from(&mut query) {
            counted.fetch_add(1, Ordering::Relaxed);
            let mut reply = Packet::parse(&query[..len]).unwrap().into_reply();
            reply.set_flags(PacketFlag::RECURSION_AVAILABLE);
            // After the header come the name, two bytes for the type, and two for the class.
            let asked = &query[HEADER_BYTES..len];
            let data = match asked[asked.len() - 3] {
                1 => RData::A(A { address: 0x0a00_0001 }),
                _ => RData::AAAA(AAAA { address: 0xfd00 << 112 | 1 }),
            };
            if knows_web && asked.starts_with(b"\x03web\x07example\x03com\0") {
                reply.answers.push(record("web.example.com", data))
            } else {
                *reply.rcode_mut() = RCODE::NameError
            }
            thread::sleep(delay);
            socket.send_to(&reply.build_bytes_vec().unwrap(), from).unwrap();
        }
    });
    (server, count)
}

#[test]
fn the_first_name_server_counts_even_if_another_one_is_faster() {
    let (internal, _) = host_server(true, Duration::from_millis(50));
    let (public, public_queries) = host_server(false, Duration::ZERO);
    let conf = || {
        let mut conf = ResolvConf::parse("search example.org example.com", "");
        conf.servers = vec![internal, public];
        conf
    };
    let expected = ["10.0.0.1:7946", "[fd00::1]:7946"].map(|addr| addr.parse().unwrap());
    assert_eq!(query_host_addresses(conf(), "web", 7946).unwrap(), expected);
    assert_eq!(query_host_addresses(conf(), "nobody", 7946).unwrap(), []);
    assert_eq!(public_queries.load(Ordering::Relaxed), 0, "the first server has replied");
}

#[test]
fn a_lookup_waits_once_for_a_name_server_that_is_down() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut conf = ResolvConf::parse("options timeout:1", "");
    conf.servers = vec![silent.local_addr().unwrap(), host_server(true, Duration::ZERO).0];
    assert_eq!(query_host_addresses(conf, "web.example.com", 1).unwrap().len(), 2);
    silent.set_nonblocking(true).unwrap();
    let queries = std::iter::from_fn(|| silent.recv(&mut [0; 512]).ok()).count();
    assert_eq!(queries, 1);
}

#[test]
fn error_code_for_a_name_without_a_dot_is_a_denial_only_if_its_search_domains_are_denied() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let failing = socket.local_addr().unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((len, from)) = socket.recv_from(&mut query) {
            let mut reply = Packet::parse(&query[..len]).unwrap().into_reply();
            let is_denied = query[HEADER_BYTES..].starts_with(b"\x02db\x04corp");
            *reply.rcode_mut() = if is_denied { RCODE::NameError } else { RCODE::ServerFailure };
            socket.send_to(&reply.build_bytes_vec().unwrap(), from).unwrap();
        }
    });
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    for (name, search, servers, is_denied) in [
        ("db", "search corp", vec![failing], true),
        ("db", "", vec![failing], false),
        ("db.example.com", "", vec![failing], false),
        ("db", "search example.com", vec![failing], false),
        ("db", "search corp\noptions ndots:0", vec![silent.local_addr().unwrap(), failing], false),
    ] {
        let mut conf = ResolvConf::parse(&format!("options timeout:1 attempts:1\n{search}"), "");
        conf.servers = servers;
        let found = query_host_addresses(conf, name, 1);
        assert_eq!(found.as_ref().is_ok_and(Vec::is_empty), is_denied, "{name}, {search}: {found:?}");
    }
}
