//! Links that lose, duplicate and delay datagrams. Each agent advertises the address of a relay in this test. The relay
//! forwards datagrams from the advertised address of their sender, so that agents see the same source addresses as
//! without relays.

use super::cluster::{Cluster, with_health};
use super::health;
use crate::harness::notes::{note, seed};
use crate::harness::{Network, Relay, check_throughout};
use fastrand::Rng;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const AGENTS: u8 = 5;
/// Difference between the host number of an agent and the one that it advertises.
const AGENT_HOST_OFFSET: u8 = AGENTS;

/// Share of datagrams that are lost, in percent.
const LOSS_PERCENT: u32 = 15;
/// Share of datagrams that are duplicated, in percent.
const DUPLICATE_PERCENT: u32 = 10;
/// Share of datagrams that are delayed, in percent.
const DELAY_PERCENT: u32 = 25;
/// Delay of these datagrams. Later datagrams overtake them.
const DELAY: Duration = Duration::from_millis(60);

/// Read timeout of a relay, after which it sends delayed datagrams and checks whether it has to stop.
const READ_TIMEOUT: Duration = Duration::from_millis(20);

/// Counts the datagrams by what the relays did to them.
#[derive(Default)]
struct Counts {
    lost: AtomicUsize,
    duplicated: AtomicUsize,
    delayed: AtomicUsize,
    all: AtomicUsize,
}

/// Runs the relays of all agents until it is dropped.
struct BadLinks {
    stop: Arc<AtomicBool>,
    counts: Arc<Counts>,
    _streams: Vec<Relay>,
}

impl BadLinks {
    fn start(net: &Network, seed: u64) -> BadLinks {
        let stop = Arc::<AtomicBool>::default();
        let counts = Arc::<Counts>::default();
        let bind = |host| UdpSocket::bind(net.gossip(host)).expect("no other test uses the address");
        let advertised: Arc<Vec<UdpSocket>> = Arc::new((1..=AGENTS).map(bind).collect());
        let agents: Arc<Vec<SocketAddr>> =
            Arc::new((1..=AGENTS).map(|host| net.gossip(host + AGENT_HOST_OFFSET)).collect());
        for socket in advertised.iter() {
            socket.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout can be set");
        }
        for at in 0..advertised.len() {
            let advertised = Arc::clone(&advertised);
            let agents = Arc::clone(&agents);
            let stop = Arc::clone(&stop);
            let counts = Arc::clone(&counts);
            let rng = Rng::with_seed(seed + at as u64);
            thread::spawn(move || relay_with_faults(at, &advertised, &agents, rng, &counts, &stop));
        }
        let streams =
            |host| Relay::start_without_datagrams(net.gossip(host), net.gossip(host + AGENT_HOST_OFFSET));
        BadLinks { stop, counts, _streams: (1..=AGENTS).map(streams).collect() }
    }
}

impl Drop for BadLinks {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Forwards the datagrams that are sent to one agent, and loses, duplicates or delays some of them.
fn relay_with_faults(
    at: usize,
    advertised: &[UdpSocket],
    agents: &[SocketAddr],
    mut rng: Rng,
    counts: &Counts,
    stop: &AtomicBool,
) {
    let mut buffer = vec![0; 65_536];
    let mut pending: Vec<(Instant, usize, Vec<u8>)> = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let received = advertised[at].recv_from(&mut buffer).ok();
        if let Some((length, from)) = received
            && let Some(sender) = agents.iter().position(|agent| *agent == from)
        {
            let mut happens = |percent: u32, count: &AtomicUsize| {
                let happens = rng.u32(..100) < percent;
                count.fetch_add(usize::from(happens), Ordering::Relaxed);
                happens
            };
            happens(100, &counts.all);
            let copies = if happens(LOSS_PERCENT, &counts.lost) {
                0
            } else {
                1 + usize::from(happens(DUPLICATE_PERCENT, &counts.duplicated))
            };
            for _ in 0..copies {
                let delay = if happens(DELAY_PERCENT, &counts.delayed) { DELAY } else { Duration::ZERO };
                pending.push((Instant::now() + delay, sender, buffer[..length].to_vec()));
            }
        }
        let now = Instant::now();
        pending.retain(|(due, sender, datagram)| {
            if *due <= now {
                // The agent may have exited.
                let _ = advertised[*sender].send_to(datagram, agents[at]);
            }
            *due > now
        });
    }
}

#[test]
fn cluster_works_over_links_that_lose_duplicate_and_reorder_datagrams() {
    let net = Network::claim();
    let links = BadLinks::start(&net, seed(fastrand::u64(..1 << 32)));
    let seed_addr = net.gossip(1);
    let agent = |host: u8| {
        let spec = with_health(net.agent(&format!("n{host}"), host + AGENT_HOST_OFFSET))
            .flag(format!("-advertise={}", net.gossip(host)));
        if host == 1 { spec.start() } else { spec.join(seed_addr).start() }
    };
    let mut cluster = Cluster { agents: (1..=AGENTS).map(agent).collect(), net };
    health::check(&mut cluster);
    check_throughout(Duration::from_secs(5), "all agents stay alive", || cluster.all_alive());
    let [all, lost, duplicated, delayed] =
        [&links.counts.all, &links.counts.lost, &links.counts.duplicated, &links.counts.delayed]
            .map(|count| count.load(Ordering::Relaxed));
    note(&format!("of {all} datagrams, {lost} were lost, {duplicated} duplicated and {delayed} delayed"));
    assert!(lost > 0 && duplicated > 0 && delayed > 0);
}
