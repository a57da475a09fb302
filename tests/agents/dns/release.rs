//! Floods of DNS queries, which need the machine for themselves.

use super::{
    TIMEOUT, dns_addr, framed, query, read_reply, summary, tcp_client, udp_client, wait_for, with_dns,
};
use crate::harness::hostile_packets::Mutator;
use crate::harness::notes::seed;
use crate::harness::rpc::counter;
use crate::harness::{Network, soon, wait_until};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

#[test]
fn floods_and_a_client_that_does_not_read_delay_neither_probes_nor_other_clients() {
    let net = Network::claim_exclusive();
    let a = with_dns(&net, "a", 1).start();
    let dns = dns_addr(&net, 1);
    let b = net.agent("b", 2).join(a.gossip()).start();
    wait_for(dns, "b.node.serf", "2");
    let resident = a.rss_kib();
    let is_over = AtomicBool::new(false);
    let samples = ["a.node.serf", "x.y.z.tag.serf", "1.0.0.127.in-addr.arpa"].map(|name| query(1, name));
    let mut mutator = Mutator::new(seed(1), samples.to_vec());
    let packets: Vec<Vec<u8>> = (0..2000).map(|_| mutator.next_packet()).chain(samples).collect();
    let mut deaf = tcp_client(dns);
    deaf.set_nonblocking(true).unwrap();
    let queries = framed(&query(1, "a.node.serf"));
    let mut sent = 0;
    thread::scope(|scope| {
        scope.spawn(|| {
            let socket = udp_client(dns);
            let end = std::time::Instant::now() + TIMEOUT;
            while !is_over.load(Ordering::Relaxed) && std::time::Instant::now() < end {
                for packet in &packets {
                    let _ = socket.send(packet);
                    sent += deaf.write(&queries[sent % queries.len()..]).unwrap_or_default();
                }
            }
        });
        let probes = counter(&b, "probes_sent");
        wait_until(soon(), "the flooded agent is probed four times", || {
            let mut client = tcp_client(dns);
            client.write_all(&framed(&query(1, "b.node.serf"))).unwrap();
            assert_eq!(summary(&read_reply(&mut client)), "2");
            (counter(&b, "probes_sent") >= probes + 4).then_some(()).ok_or("fewer".into())
        });
        is_over.store(true, Ordering::Relaxed);
    });
    assert!(counter(&a, "dns_malformed") > 1000);
    assert_eq!(
        [&a, &b].map(|agent| counter(agent, "probes_failed") + counter(agent, "probes_tcp_only")),
        [0, 0]
    );
    assert!(a.rss_kib() < resident + 4096, "{} KiB before, {} KiB after", resident, a.rss_kib());
    wait_for(dns, "b.node.serf", "2");
}
