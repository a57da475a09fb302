//! Members that disturb broadcasts: some do not forward them, another one repeats its messages endlessly.

use super::attack_time;
use super::cluster::Cluster;
use super::health;
use super::insider::{invented_name, member, name, pack_datagrams, repeat_at_rate};
use super::measurements::Watch;
use crate::harness::fake_member::FakeMember;
use crate::harness::notes::note;
use crate::harness::{Network, check_alive_at, wait_until, within};
use serf::model::Incarnation;
use serf::wire::datagram::{MAX_DATAGRAM, Packer};
use serf::wire::message::{Ack, DisseminationMessage, Forward, IHave, IdRequest, Message, PeerRow, Suspect};
use serf::wire::{Dialect, encode};
use std::net::SocketAddr;

/// Datagrams per second.
const RATE: u32 = 1_000;
/// Datagrams of the maximum size per second. They add up to 130 megabits per second; the decryption of four times as
/// many needs a whole processor core.
const LARGE_RATE: u32 = 250;
/// Maximum number of messages in a datagram.
const MESSAGES: usize = 250;
/// Number of suspicions about unknown members, which the agent refuses. It stores their ids for a while, so that it
/// does not process further copies.
const REFUSED: u32 = 2_000;

fn suspicion(number: u32) -> Message {
    let node = name(&invented_name(number));
    let from = name("insider");
    Suspect { incarnation: Incarnation(1), node, from }.into()
}

fn datagram(messages: impl IntoIterator<Item = Message>) -> Vec<u8> {
    let mut packer = Packer::new(MAX_DATAGRAM - 100);
    for message in messages {
        assert!(packer.push(&encode(Dialect::Native, &message)), "the messages fit into one datagram");
    }
    packer.finish()
}

/// Number of members on one host that do not forward broadcasts.
const SILENT: u16 = 100;

/// These members respond to pings, and confirm all broadcasts to their neighbours. Most members in the broadcast tree
/// and on the repair ring behave like this.
#[test]
fn queries_reach_all_agents_although_most_members_do_not_forward_them() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 4);
    let insider = cluster.insider();
    let host = cluster.insider_addr().ip();
    let silent_members: Vec<FakeMember> = (0..SILENT)
        .map(|number| {
            let addr = SocketAddr::new(host, 10_000 + number);
            let member = member(&format!("silent-{number}"), addr);
            member.set_handler(Box::new(|from, message| match message {
                Message::Dissemination(DisseminationMessage::IHave(have)) => {
                    vec![(from, IHave { wants_response: false, ..have.clone() }.into())]
                }
                _ => vec![],
            }));
            member
        })
        .collect();
    let rows: Vec<PeerRow> = silent_members.iter().map(FakeMember::row).collect();
    cluster.addrs().into_iter().for_each(|agent| insider.push_rows(agent, &rows));
    health::check_queries(&cluster);
    drop(silent_members);
    health::check(&mut cluster);
}

#[test]
fn endlessly_repeated_messages_use_limited_memory_and_time() {
    let mut cluster = Cluster::start(Network::claim_exclusive(), 3);
    let victim = cluster.agents[0].gossip();
    let insider = member("insider", cluster.insider_addr());
    insider.join(victim, Dialect::Native, vec![]);
    wait_until(within(60), "the insider is a member", || {
        check_alive_at(&cluster.refs(), "insider", &cluster.insider_addr().to_string())
    });
    for datagram in pack_datagrams(Dialect::Native, (0..REFUSED).map(suspicion)) {
        insider.send_as_member(victim, &datagram);
    }
    let suspicions = std::iter::repeat_n(suspicion(REFUSED - 1), MESSAGES);
    let payload = vec![0; MAX_DATAGRAM - 200];
    let id_requests = std::iter::repeat_n(Message::from(IdRequest { max_ids: u32::MAX }), MESSAGES);
    for (messages, rate, repeated) in [
        (
            "refused suspicions",
            RATE,
            datagram([Forward { ring: 0, end: 0 }.into()].into_iter().chain(suspicions)),
        ),
        ("id requests", RATE, datagram(id_requests)),
        ("large acks", LARGE_RATE, datagram([Ack { seq_no: 1, digest: None, payload }.into()])),
    ] {
        let watch = Watch::start(&format!("repeated {messages}"), &cluster, 1);
        let sent = repeat_at_rate(rate, attack_time(), |_| insider.send_as_member(victim, &repeated));
        note(&format!("{sent} datagrams"));
        watch.end_bounded();
    }
    health::check(&mut cluster);
}
