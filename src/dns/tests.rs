//! Tests of the replies, with a real membership table. `simple-dns` decodes the replies, independently of the encoder.

mod agent;

use super::*;
use crate::election::ElectionStatus;
use crate::membership::tests::{MS, S, TestMember, alive, name};
use crate::model::{Role, Tags};
use crate::wire::message::{Ack, Alive, Message, ProbeMessage};
use agent::Agent;
use fastrand::Rng;
use proptest::prelude::*;
use simple_dns::rdata::RData;
use simple_dns::{Packet, ResourceRecord};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const A: u16 = 1;
const NS: u16 = 2;
const SOA: u16 = 6;
const PTR: u16 = 12;
const AAAA: u16 = 28;
const SRV: u16 = 33;
const HTTPS: u16 = 65;
const ANY: u16 = 255;

const EMPTY: &str = "empty, SOA serf";
const NXDOMAIN: &str = "NXDOMAIN, SOA serf";

fn query(name: &str, record_type: u16) -> Vec<u8> {
    let mut bytes = b"\x12\x34\x01\x00\x00\x01\0\0\0\0\0\0".to_vec();
    for label in name.split('.').filter(|label| !label.is_empty()) {
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    [&bytes, &[0][..], &record_type.to_be_bytes(), &[0, 1]].concat()
}

fn with_edns(mut query: Vec<u8>, size: u16) -> Vec<u8> {
    query[11] += 1;
    [&query, &b"\0\0\x29"[..], &size.to_be_bytes(), &[0; 6]].concat()
}

fn is_truncated(reply: &[u8]) -> bool {
    reply[2] & 2 != 0
}

fn data(record: &ResourceRecord<'_>) -> String {
    match &record.rdata {
        RData::A(a) => Ipv4Addr::from(a.address).to_string(),
        RData::AAAA(a) => Ipv6Addr::from(a.address).to_string(),
        RData::SRV(srv) => format!("{}:{}", srv.target, srv.port),
        RData::PTR(ptr) => ptr.0.to_string(),
        RData::NS(server) => server.0.to_string(),
        RData::SOA(_) => format!("SOA {}", record.name),
        other => panic!("{other:?}"),
    }
}

/// Returns the data of the answers in their order.
fn answers(reply: &[u8]) -> Vec<String> {
    Packet::parse(reply).unwrap().answers.iter().map(data).collect()
}

fn cluster() -> Agent {
    Agent::with(&[
        "web-1 10.0.0.1 web=passing web_port=8080 port=81 dc=east role=web",
        "web-2 10.0.0.2 web=passing port=82 dc=west role=web",
        "web-3 10.0.0.3 web=warning mail=critical port=83",
        "db-1 10.0.0.4 role=db dc=east primary=active primary_port=5432 version=1.2.3",
        "db-2.example.com fd00::5 role=db dc=west primary=standby version=1.2",
    ])
}

#[test]
fn members_services_tags_and_leaders_have_names() {
    let ipv6 = format!("5.{}0.0.d.f.ip6.arpa", "0.".repeat(27));
    cluster().check(&[
        ("web-1.node.serf", A, "10.0.0.1"),
        ("db-2.example.com.node.serf", AAAA, "fd00::5"),
        ("web.service.serf", A, "10.0.0.1 10.0.0.2"),
        ("db.role.tag.serf", A, "10.0.0.4"),
        ("db.role.tag.serf", AAAA, "fd00::5"),
        ("db.role.tag.serf", ANY, "10.0.0.4"),
        ("east.dc.web.role.tag.serf", A, "10.0.0.1"),
        ("web.role.east.dc.tag.serf", A, "10.0.0.1"),
        ("1.2.3.version.tag.serf", A, "10.0.0.4"),
        ("db.role.1.2.version.west.dc.tag.serf", AAAA, "fd00::5"),
        ("primary.leader.serf", A, "10.0.0.4"),
        ("web.service.serf", SRV, "web-1.node.serf:8080 web-2.node.serf:82"),
        ("_web._tcp.service.serf", SRV, "web-1.node.serf:8080 web-2.node.serf:82"),
        ("west.dc.web.role.tag.serf", SRV, "web-2.node.serf:82"),
        ("web-1.node.serf", SRV, "web-1.node.serf:81"),
        ("_primary._udp.leader.serf", SRV, "db-1.node.serf:5432"),
        ("2.0.0.10.in-addr.arpa", PTR, "web-2.node.serf"),
        (&ipv6, PTR, "db-2.example.com.node.serf"),
        ("serf", SOA, "SOA serf"),
        ("serf", NS, "localhost"),
    ]);
}

#[test]
fn tags_with_one_passing_check_have_the_port_of_its_service() {
    Agent::with(&[
        "a 10.0.0.1 web=passing web_port=8080 db=passing db_port=5432 port=81 dc=east",
        "b 10.0.0.2 web=passing port=82 dc=east",
        "c 10.0.0.3 web=passing web_port=8083 dc=west",
        "d 10.0.0.4 web=critical web_port=8084 port=84 dc=west",
    ])
    .check(&[
        ("passing.web.tag.serf", SRV, "a.node.serf:8080 b.node.serf:82 c.node.serf:8083"),
        ("passing.web.east.dc.tag.serf", SRV, "a.node.serf:8080 b.node.serf:82"),
        ("west.dc.passing.web.tag.serf", SRV, "c.node.serf:8083"),
        ("west.dc.passing.web.tag.serf", A, "10.0.0.3"),
        ("passing.db.east.dc.tag.serf", SRV, "a.node.serf:5432"),
        ("passing.db.passing.web.tag.serf", SRV, "a.node.serf:81"),
        ("critical.web.tag.serf", SRV, "d.node.serf:84"),
    ]);
}

#[test]
fn service_has_a_record_for_each_instance_in_service_and_addresses_only_where_all_pass() {
    let mut agent = Agent::with(&[
        "a 10.0.0.1 web=passing web_port=81,82",
        "b fd00::2 web=warning web_port=!81,82,83 port=22",
        "c 10.0.0.3 web=warning web_port=81",
        "d 10.0.0.4 web=drained web_port=81,!82",
    ]);
    agent.check(&[
        ("web.service.serf", SRV, "a.node.serf:81 a.node.serf:82 b.node.serf:82 b.node.serf:83"),
        ("passing.web.tag.serf", SRV, "a.node.serf:81 a.node.serf:82"),
        ("web.service.serf", A, "10.0.0.1"),
        ("web.service.serf", AAAA, EMPTY),
    ]);
    let reply = agent.udp(&query("web.service.serf", SRV));
    let addresses: Vec<_> = Packet::parse(&reply).unwrap().additional_records.iter().map(data).collect();
    assert_eq!(addresses, ["10.0.0.1", "fd00::2"]);
    agent.announce("a 10.0.0.1 web=warning web_port=81,!82");
    agent.fail("b");
    agent.check(&[("_web._tcp.service.serf", SRV, "a.node.serf:81"), ("web.service.serf", A, EMPTY)]);
}

#[test]
fn names_that_exist_get_an_empty_reply_and_only_others_nxdomain() {
    let mut agent = cluster();
    for record_type in [AAAA, HTTPS, PTR, NS, SOA] {
        agent.check(&[("web-1.node.serf", record_type, EMPTY), ("web.service.serf", record_type, EMPTY)]);
    }
    let without_addresses = "serf node.serf service.serf tag.serf leader.serf _tcp.service.serf role.tag.serf \
        com.node.serf example.com.node.serf dc.db.role.tag.serf 3.version.tag.serf mail.service.serf \
        _mail._tcp.service.serf critical.mail.db.role.tag.serf";
    without_addresses.split(' ').for_each(|name| agent.check(&[(name, A, EMPTY), (name, SRV, EMPTY)]));
    let unknown = "x.serf web-9.node.serf x.web-1.node.serf org.node.serf x.service.serf x.web.service.serf \
        _x._tcp.service.serf web._tcp.service.serf x.tag.serf x.role.tag.serf x.db.role.tag.serf x.leader.serf";
    unknown.split(' ').for_each(|name| agent.check(&[(name, A, NXDOMAIN)]));
    agent.check(&[
        ("db.role.tag.serf", SRV, EMPTY),
        ("1.0.0.10.in-addr.arpa", A, "empty, SOA 1.0.0.10.in-addr.arpa"),
        ("0.10.in-addr.arpa", PTR, "empty, SOA 0.10.in-addr.arpa"),
    ]);
}

#[test]
fn answers_follow_tags_failures_leaves_and_removals() {
    let mut agent = cluster();
    agent.check(&[("web.service.serf", A, "10.0.0.1 10.0.0.2")]);
    agent.announce("web-3 10.0.0.3 web=passing");
    agent.me.suspect("web-2", 2, "db-1");
    agent.check(&[
        ("web.service.serf", A, "10.0.0.1 10.0.0.2 10.0.0.3"),
        ("critical.mail.tag.serf", A, NXDOMAIN),
    ]);
    // A member that restarts lacks the tag of a check until the check has run.
    agent.check(&[("mail.service.serf", A, EMPTY), ("own.service.serf", A, EMPTY)]);
    agent.fail("web-1");
    agent.leave("web-2");
    agent.me.leave("web-3", 5);
    agent.check(&[
        ("web.service.serf", A, EMPTY),
        ("web.role.tag.serf", A, EMPTY),
        ("web-1.node.serf", A, "10.0.0.1"),
        ("web-2.node.serf", A, NXDOMAIN),
        ("web-3.node.serf", A, "10.0.0.3"),
        ("2.0.0.10.in-addr.arpa", PTR, "NXDOMAIN, SOA 0.0.10.in-addr.arpa"),
        ("1.0.0.10.in-addr.arpa", PTR, "web-1.node.serf"),
    ]);
    agent.announce("new 10.0.0.1");
    agent.check(&[("1.0.0.10.in-addr.arpa", PTR, "new.node.serf")]);
    agent.announce("web-2 10.0.0.22 web=passing");
    agent.me.advance_table(S(25 * 3600));
    agent.check(&[
        ("web.service.serf", A, "10.0.0.22"),
        ("22.0.0.10.in-addr.arpa", PTR, "web-2.node.serf"),
        ("web-1.node.serf", A, NXDOMAIN),
        ("web.role.tag.serf", A, NXDOMAIN),
    ]);
}

#[test]
fn first_acting_member_that_is_not_suspected_is_the_leader() {
    let mut agent =
        Agent::with(&["b 10.0.0.2 p=active port=2", "a fd00::1 p=active", "c 10.0.0.3 p=changing"]);
    agent.check(&[
        ("p.leader.serf", AAAA, "fd00::1"),
        ("p.leader.serf", A, EMPTY),
        ("p.leader.serf", SRV, EMPTY),
    ]);
    agent.me.suspect("a", 2, "c");
    agent.check(&[("p.leader.serf", A, "10.0.0.2"), ("p.leader.serf", AAAA, EMPTY)]);
    agent.fail("a");
    agent.check(&[("p.leader.serf", A, "10.0.0.2"), ("p.leader.serf", SRV, "b.node.serf:2")]);
    agent.fail("b");
    agent.check(&[("p.leader.serf", A, EMPTY)]);
}

#[test]
fn case_is_ignored_and_the_query_is_repeated_byte_by_byte() {
    let mut agent = Agent::with(&["Web-1 10.0.0.1 Web=passing Role=DB role=db port=80"]);
    agent.check(&[("wEB-1.NODE.Serf", A, "10.0.0.1"), ("dB.rOLE.TAG.serF", A, "10.0.0.1")]);
    let asked = query("_wEb._TCP.SerVice.SERF", SRV);
    let reply = agent.udp(&asked);
    assert_eq!((&reply[..2], &reply[12..asked.len()]), (&asked[..2], &asked[12..]));
    let packet = Packet::parse(&reply).unwrap();
    assert_eq!(packet.answers[0].name.to_string(), "_wEb._TCP.SerVice.SERF");
    assert_eq!(data(&packet.answers[0]), format!("{}:80", packet.additional_records[0].name));
    assert_eq!(data(&packet.additional_records[0]), "10.0.0.1");
}

#[test]
fn invalid_names_and_ports_are_left_out_without_spoiling_the_reply() {
    let too_long = ["x".repeat(64), vec!["x".repeat(61); 4].join(".")];
    let mut agent = Agent::with(&[
        "good 10.0.0.1 web=passing port=80 a/b=c empty= note=caf\u{e9}",
        "caf\u{e9} 10.0.0.2 web=passing port=80",
        "two..dots 10.0.0.3 web=passing port=80",
        &format!("{} 10.0.0.4 web=passing port=80", too_long[0]),
        &format!("{} 10.0.0.5 web=passing port=80", too_long[1]),
        "typo 10.0.0.6 web=passing web_port=eighty port=22",
        "large 10.0.0.7 web=passing port=65536",
        "same-host 10.0.0.1 web=passing port=81",
    ]);
    agent.check(&[
        ("web.service.serf", SRV, "good.node.serf:80 same-host.node.serf:81"),
        ("web.service.serf", A, "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4 10.0.0.5 10.0.0.6 10.0.0.7"),
        ("1.0.0.10.in-addr.arpa", PTR, "good.node.serf same-host.node.serf"),
        ("5.0.0.10.in-addr.arpa", PTR, "NXDOMAIN, SOA 0.0.10.in-addr.arpa"),
        ("dots.node.serf", A, NXDOMAIN),
        ("note.tag.serf", A, NXDOMAIN),
    ]);
}

#[test]
fn members_are_left_out_at_the_memory_limit_and_known_ones_can_still_change() {
    let mut agent = Agent::with_many(100);
    agent.responder.zone.max_memory = 20_000;
    agent.check(&[("web-0001.node.serf", A, "10.0.0.2"), ("web-0099.node.serf", A, NXDOMAIN)]);
    agent.announce("web-0001 10.0.0.2 web=critical port=80");
    agent.check(&[("critical.web.tag.serf", A, "10.0.0.2")]);
    (2..10).for_each(|number| agent.leave(&format!("web-{number:04}")));
    agent.announce("web-0099 10.0.0.100");
    agent.check(&[("web-0099.node.serf", A, "10.0.0.100")]);
}

#[test]
fn replies_are_authoritative_and_repeat_only_the_flag_rd() {
    let mut agent = cluster();
    for (name, flags) in [("web-1.node.serf", [0x85, 0]), ("x.serf", [0x85, 3]), ("example.com", [0x81, 5])] {
        let mut asked = query(name, A);
        // Set the flags AA, TC, RD, RA, Z, AD and CD and a response code in the query.
        asked[2..4].copy_from_slice(&[0x07, 0xff]);
        assert_eq!(agent.udp(&asked)[2..4], flags, "{name}");
        asked[2] = 0;
        assert_eq!(agent.udp(&asked)[2], flags[0] - 1, "{name}");
    }
}

#[test]
fn ttl_and_domain_are_configurable() {
    let mut agent = Agent::configured("Serf.Example.com.", false);
    agent.announce("a 10.0.0.1 port=1");
    agent.check(&[
        ("a.node.serf.example.com", SRV, "a.node.serf.example.com:1"),
        ("b.node.serf.example.com", A, "NXDOMAIN, SOA serf.example.com"),
        ("example.com", A, "REFUSED"),
        ("a.node.serf", A, "REFUSED"),
    ]);
    let [found, denied] =
        ["a", "b"].map(|node| agent.udp(&query(&format!("{node}.node.serf.example.com"), A)));
    assert_eq!(Packet::parse(&found).unwrap().answers[0].ttl, 7);
    let soa = &Packet::parse(&denied).unwrap().name_servers[0];
    assert!(soa.ttl == 7 && matches!(&soa.rdata, RData::SOA(soa) if soa.minimum == 7), "{soa:?}");
    for invalid in ["", ".", ".serf", "a..b", "a b", "*.serf", &"x".repeat(64), &"x.".repeat(65)] {
        assert!(invalid.parse::<Domain>().is_err(), "{invalid}");
    }
}

#[test]
fn edns_is_used_only_if_the_query_has_it_and_within_its_size() {
    let mut agent = Agent::with_many(600);
    let asked = query("web.service.serf", A);
    let plain = agent.udp(&asked);
    assert!(plain.len() <= 512 && plain.len() > 512 - 16 && Packet::parse(&plain).unwrap().opt().is_none());
    for (size, limit) in [(0, 512), (512, 512), (1232, 1232), (1233, 1233), (65_535, 8192)] {
        let reply = agent.udp(&with_edns(asked.clone(), size));
        assert!(reply.len() <= limit && reply.len() > limit - 16, "{size}: {}", reply.len());
        assert!(is_truncated(&reply) && Packet::parse(&reply).unwrap().opt().is_some(), "{size}");
    }
    let reply = agent.send_query(&with_edns(asked.clone(), 512), Transport::Tcp).unwrap();
    assert_eq!((answers(&reply).len(), is_truncated(&reply)), (600, false));
    // A query with EDNS version 1 and all EDNS flags set gets BADVERS. The reply has version 0 and only the DO flag.
    let mut future = with_edns(asked.clone(), 1232);
    future[asked.len() + 6..][..3].copy_from_slice(&[1, 0xff, 0xff]);
    let reply = agent.udp(&future);
    assert_eq!((reply[3], &reply[asked.len() + 5..]), (0, &[1, 0, 0x80, 0, 0, 0][..]));
}

#[test]
fn additional_records_are_dropped_before_answers_and_truncated_srv_replies_are_stable() {
    let mut agent = Agent::with_many(40);
    let asked = query("_web._tcp.service.serf", SRV);
    let all: Vec<String> = (0..40).map(|number| format!("web-{number:04}.node.serf:80")).collect();
    // The reply consists of the header, the question and the OPT record, plus 38 bytes for each answer and 16 bytes for
    // each address record.
    let for_answers = asked.len() + 11 + 40 * 38;
    for size in 512..for_answers + 41 * 16 {
        let reply = agent.udp(&with_edns(asked.clone(), size as u16));
        let additional = Packet::parse(&reply).unwrap().additional_records.len();
        assert_eq!(answers(&reply), all[..((size - asked.len() - 11) / 38).min(40)], "{size}");
        assert_eq!(additional, size.saturating_sub(for_answers) / 16, "{size}");
        assert!(is_truncated(&reply) == (size < for_answers) && reply.len() <= size, "{size}");
    }
    let before = agent.udp(&asked);
    agent.announce("web-0003 10.0.0.4 web=passing port=80 other=tag");
    agent.fail("web-0030");
    assert_eq!(agent.udp(&asked), before);
}

#[test]
fn large_tcp_replies_stay_valid() {
    let asked = query("web.service.serf", SRV);
    // This reply is so large that compression pointers (14 bits) can address only its first quarter.
    let reply = Agent::with_many(800).send_query(&asked, Transport::Tcp).unwrap();
    let packet = Packet::parse(&reply).unwrap();
    let owners: Vec<String> = packet.additional_records.iter().map(|r| format!("{}:80", r.name)).collect();
    assert_eq!((owners.len(), &owners), (800, &answers(&reply)));
    let reply = Agent::with_many(2000).send_query(&asked, Transport::Tcp).unwrap();
    assert_eq!((answers(&reply).len(), is_truncated(&reply)), ((65_535 - asked.len()) / 38, true));
}

#[test]
fn every_address_comes_first_at_times_also_in_truncated_replies() {
    for count in [3, 100] {
        let mut agent = Agent::with_many(count);
        let replies: Vec<_> = (0..1500).map(|_| answers(&agent.udp(&query("web.service.serf", A)))).collect();
        assert_eq!(replies.iter().map(|found| &found[0]).collect::<BTreeSet<_>>().len(), count as usize);
        assert!(
            replies.iter().collect::<BTreeSet<_>>().len() >= 6,
            "a rotation has only three orders of three"
        );
    }
}

#[test]
fn other_names_classes_and_operations_are_refused() {
    let mut agent = cluster();
    let others = "example.com . xserf serf.com x\u{4}serf arpa in-addr.arpa \
        01.0.0.10.in-addr.arpa +1.0.0.10.in-addr.arpa 1.1.0.0.10.in-addr.arpa 256.10.in-addr.arpa";
    others.split(' ').for_each(|name| agent.check(&[(name, PTR, "REFUSED"), (name, A, "REFUSED")]));
    agent.check(&[("serf", 251, "REFUSED"), ("serf", 252, "REFUSED")]);
    let mut chaos = query("web-1.node.serf", A);
    *chaos.last_mut().unwrap() = 3;
    assert_eq!(agent.udp(&chaos)[3], 5);
    let mut update = query("serf", SOA);
    update[2] = 5 << 3;
    assert_eq!(agent.udp(&update)[2..4], [0x80 | 5 << 3, 4]);
}

#[test]
fn replies_get_no_reply_and_invalid_queries_a_short_error() {
    let mut agent = cluster();
    let valid = with_edns(query("web-1.node.serf", A), 1232);
    let response = agent.udp(&valid);
    assert_eq!(agent.send_query(&response, Transport::Udp), None);
    assert!((0..12).all(|length| agent.send_query(&valid[..length], Transport::Udp).is_none()));
    let changed = |at: usize, byte| [&valid[..at], &[byte], &valid[at + 1..]].concat();
    let mut invalid: Vec<Vec<u8>> = (12..valid.len()).map(|length| valid[..length].to_vec()).collect();
    invalid.extend([changed(5, 0), changed(5, 2), changed(7, 1), changed(11, 2), changed(12, 0x45)]);
    invalid.push([&valid[..11], b"\0\xc0\x0c\0\x01\0\x01"].concat());
    invalid.extend([with_edns(valid.clone(), 512), query(&"x.".repeat(128), A)]);
    for message in invalid {
        let reply = agent.udp(&message);
        assert!(reply.starts_with(b"\x12\x34\x81\x01\0\0\0\0\0\0\0") && reply.len() <= 23, "{message:?}");
    }
    // An error reply includes an OPT record if the query has one. The two invalid queries here have a duplicate OPT
    // record and no question, respectively.
    for message in [with_edns(valid.clone(), 512), with_edns([&valid[..4], &[0; 8]].concat(), 512)] {
        assert!(Packet::parse(&agent.udp(&message)).unwrap().opt().is_some());
    }
    agent.check(&[(&format!("{}xx.serf", "x.".repeat(123)), A, NXDOMAIN)]);
}

#[test]
fn agent_with_seeds_denies_nothing_until_it_has_joined() {
    let mut agent = Agent::with(&[]);
    agent.set_own_tags(&["web=critical"]);
    for name in ["a.node.serf", "web.service.serf", "db.role.tag.serf", "role.tag.serf", "p.leader.serf"] {
        agent.check(&[(name, A, "SERVFAIL")]);
    }
    let own = agent.me.members.local_row().addr.ip().to_string();
    agent.check(&[("me.node.serf", A, &own), ("me.node.serf", AAAA, EMPTY), ("example.com", A, "REFUSED")]);
    // Resolvers with QNAME minimisation query this name before they query `me.node.serf`.
    agent.check(&[("node.serf", A, EMPTY)]);
    // Another member joins, leaves and is reaped before the next query.
    agent.announce("a 10.0.0.1");
    agent.leave("a");
    agent.me.advance_table(S(25 * 3600));
    agent.check(&[("a.node.serf", A, NXDOMAIN), ("web.service.serf", A, EMPTY)]);
    Agent::configured("serf", false).check(&[("a.node.serf", A, NXDOMAIN)]);
}

#[test]
fn isolated_agent_keeps_its_last_answers_but_names_no_leader() {
    // The answers must not depend on whether a client has asked in the meantime.
    for asks_meanwhile in [true, false] {
        let members = ["a 10.0.0.1 p=active", "b 10.0.0.2", "c 10.0.0.3", "d 10.0.0.4", "old 10.0.0.9"];
        let members = members.map(|member| format!("{member} web=passing"));
        let mut agent = Agent::with(&members.each_ref().map(String::as_str));
        let kept =
            [("web.service.serf", A, "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4"), ("p.leader.serf", A, EMPTY)];
        agent.fail("old");
        // No probe gets an ack.
        while agent.me.members.num_active() > 1 {
            agent.me.run(S(1));
            if asks_meanwhile {
                agent.check(&kept[..1]);
            }
        }
        agent.check(&kept);
        agent.me.advance_table(S(25 * 3600));
        agent.check(&kept);
        assert_eq!(agent.me.members.contact(), crate::membership::Contact::Isolated);

        agent.announce(&members[0]);
        while agent.me.members.awareness().score() > 0 {
            agent.me.clear_effects();
            agent.me.run(MS(100));
            for message in
                std::mem::take(&mut agent.me.effects.transmits).into_iter().flat_map(|sent| sent.messages)
            {
                if let Message::Probe(ProbeMessage::Ping(ping)) = message {
                    let from = agent.me.members.row(&ping.node).unwrap().addr;
                    let ack = Ack { seq_no: ping.seq_no, digest: None, payload: Vec::new() };
                    agent.me.receive_from(from, vec![ack.into()]);
                }
            }
        }
        agent.check(&[
            ("web.service.serf", A, "10.0.0.1"),
            ("p.leader.serf", A, "10.0.0.1"),
            ("b.node.serf", A, NXDOMAIN),
        ]);
    }
}

#[test]
fn silent_members_stay_only_in_replies_that_would_be_empty() {
    let mut agent = Agent::with(&["a 10.0.0.1 web=passing db=passing", "old 10.0.0.9 db=passing"]);
    agent.set_own_tags(&["web=passing"]);
    let own = agent.me.members.local_row().addr.ip().to_string();
    agent.fail("old");
    agent.me.run(S(10));
    assert_eq!(agent.me.members.contact(), crate::membership::Contact::LostOnlyPeer);
    agent.check(&[("web.service.serf", A, &own), ("db.service.serf", A, "10.0.0.1")]);
    agent.me.leave("a", 5);
    agent.check(&[("db.service.serf", A, EMPTY)]);
}

#[test]
fn voter_names_the_leader_that_its_votes_confirm() {
    let mut agent = Agent::with(&["a 10.0.0.1 Job=active", "b 10.0.0.2 Job=changing port=2"]);
    let role = Role::Standby;
    let reason = None;
    let reachable = 3;
    let voters = 3;
    let confirmed = None;
    let warnings = Vec::new();
    agent.elections = vec![ElectionStatus {
        configured_voters: crate::election::Voters::Unset,
        name: "Job".into(),
        leader: None,
        role,
        reason,
        reachable,
        voters,
        confirmed,
        warnings,
        has_intruder: false,
        lapses: Default::default(),
    }];
    agent.check(&[("job.leader.serf", A, EMPTY)]);
    agent.elections[0].leader = Some(name("b"));
    agent.me.run(S(60));
    agent.check(&[("job.leader.serf", A, "10.0.0.2"), ("_job._tcp.leader.serf", SRV, "b.node.serf:2")]);
}

#[test]
fn names_that_differ_only_in_case_share_their_records() {
    let members =
        ["WEB 10.0.0.1", "Web-2 10.0.0.2", "web 10.0.0.1"].map(|it| format!("{it} s=passing port=80"));
    Agent::with(&members.each_ref().map(String::as_str)).check(&[
        ("s.service.serf", SRV, "web-2.node.serf:80 web.node.serf:80"),
        ("1.0.0.10.in-addr.arpa", PTR, "web.node.serf"),
    ]);
}

#[test]
fn failed_member_resolves_only_without_an_alive_namesake() {
    let mut agent = Agent::with(&["WEB-1 10.0.0.1 port=81", "other 10.0.0.9"]);
    agent.fail("WEB-1");
    agent.check(&[("web-1.node.serf", A, "10.0.0.1")]);
    agent.announce("web-1 10.0.0.2 port=82");
    agent.check(&[("web-1.node.serf", A, "10.0.0.2"), ("web-1.node.serf", SRV, "web-1.node.serf:82")]);
    agent.fail("web-1");
    agent.check(&[("web-1.node.serf", A, "10.0.0.1 10.0.0.2")]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// Also checks that all ancestors of an existing name exist. Resolvers with QNAME minimisation rely on this.
    #[test]
    fn updated_zone_replies_like_a_new_one(steps in prop::collection::vec((0..4usize, 0..6usize, 0..6usize), 1..25)) {
        const NODES: [&str; 4] = ["a", "A", "a.b", "b"];
        const TAGS: [&str; 6] = ["a=b", "a=a.b", "b=passing", "a.b=a", "B=a", "port=1"];
        // A service name stays in the zone after its last member is gone. Add a permanent member with the service, so
        // that the name exists in both the updated and the new zone.
        let mut agent = Agent::with(&["other 10.0.1.1 b=passing"]);
        for (node, first, second) in steps {
            let known = agent.me.members.row(NODES[node]).is_some();
            match (first, second) {
                (0, 0..3) if known => agent.fail(NODES[node]),
                (1, 0..3) if known => agent.leave(NODES[node]),
                (2, 0) => agent.me.advance_table(S(25 * 3600)),
                _ => agent.announce(&format!("{} 10.0.0.{} {} {}", NODES[node], 1 + node / 2, TAGS[first], TAGS[second])),
            }
            agent.ask("serf", A);
        }
        let mut names = vec!["tag.serf".to_string(), "node.serf".into(), "service.serf".into()];
        for at in 0..3 * 31 {
            names.extend(["a", "b"].map(|label| format!("{label}.{}", names[at])));
        }
        let updated: Vec<String> = names.iter().map(|name| agent.ask(name, A)).collect();
        for at in 3..names.len() {
            prop_assert!(updated[at] == NXDOMAIN || updated[(at - 3) / 2] != NXDOMAIN, "{}", names[at]);
        }
        agent.me.members.enable_change_log();
        agent.responder = Agent::with(&[]).responder;
        prop_assert_eq!(updated, names.iter().map(|name| agent.ask(name, A)).collect::<Vec<_>>());
    }
}
