//! Loopback networks. Each test claims unused addresses, so that several tests and several test processes can run at
//! the same time.

use super::agent::Agent;
use super::kernel;
use super::machine::MachineLease;
use super::spec::AgentSpec;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Number of hosts for agents, relays and fake members: .1 to .20.
pub(super) const HOST_COUNT: u8 = 20;

/// Host whose UDP port marks the network as used.
const RESERVATION_HOST: u8 = 254;

/// Ports for gossip and RPC. Serf's default ports come first. The others are used if another program has bound the
/// default ports on all addresses.
const PORTS: [(u16, u16); 3] = [(7946, 7373), (17946, 17373), (27946, 27373)];

/// Ports for tests that create members with invented addresses. These ports differ from [`PORTS`] in many bits, so an
/// address with a few flipped bits never reaches an agent of another test.
const ISOLATED_PORTS: [(u16, u16); 2] = [(24_821, 24_373), (29_941, 29_373)];

/// Number of networks 127.A.B.0/24 with A from 64 to 191 and B from 1 to 254.
const NETWORK_COUNT: u32 = 128 * 254;

/// Loopback network 127.A.B.0/24, reserved for one test until the value is dropped.
pub(crate) struct Network {
    prefix: (u8, u8),
    gossip_port: u16,
    rpc_port: u16,
    lease: Option<MachineLease>,
    /// Bound socket that marks the network as used. Another test process cannot bind the same address and tries the
    /// next network.
    _reservation: UdpSocket,
}

impl Network {
    /// Reserves an unused network for a test that runs in parallel with others.
    pub(crate) fn claim() -> Network {
        Network::find(&PORTS, MachineLease::shared())
    }

    /// Reserves a network for a test that loads the machine so much that it would disturb other tests, or that needs a
    /// quiet machine. No other test runs at the same time.
    pub(crate) fn claim_exclusive() -> Network {
        Network::find(&PORTS, MachineLease::exclusive())
    }

    /// Reserves a network for a test that invents members. Their addresses may differ by one bit from those of
    /// another test, whose agents would accept the invented members if the ports were the same.
    pub(crate) fn claim_isolated() -> Network {
        Network::find(&ISOLATED_PORTS, MachineLease::shared())
    }

    /// Reserves a network like [`Network::claim_isolated`], and no other test runs at the same time.
    pub(crate) fn claim_isolated_exclusive() -> Network {
        Network::find(&ISOLATED_PORTS, MachineLease::exclusive())
    }

    /// Allows all other tests to start while this test continues.
    pub(crate) fn release_exclusive(&mut self) {
        drop(self.lease.take());
    }

    fn find(ports: &[(u16, u16)], lease: MachineLease) -> Network {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        // Multiplying the process id spreads the starting points, so that test processes rarely try the same network.
        let start = std::process::id().wrapping_mul(97) + COUNT.fetch_add(1, Ordering::Relaxed);
        for &(gossip_port, rpc_port) in ports {
            for step in 0..64 {
                let index = start.wrapping_add(step) % NETWORK_COUNT;
                let prefix = (64 + (index / 254) as u8, 1 + (index % 254) as u8);
                let reserved_ip = Ipv4Addr::new(127, prefix.0, prefix.1, RESERVATION_HOST);
                let Ok(reservation) = UdpSocket::bind((reserved_ip, gossip_port)) else { continue };
                if is_free(prefix, gossip_port, rpc_port) {
                    return Network {
                        prefix,
                        gossip_port,
                        rpc_port,
                        lease: Some(lease),
                        _reservation: reservation,
                    };
                }
            }
        }
        panic!("no free loopback network: are the ports {ports:?} held on all addresses of this machine?");
    }

    pub(crate) fn ip(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, self.prefix.0, self.prefix.1, host)
    }

    /// Returns the gossip address (UDP and TCP) of an agent on this host.
    pub(crate) fn gossip(&self, host: u8) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.ip(host)), self.gossip_port)
    }

    /// Returns the RPC address of an agent on this host.
    pub(crate) fn rpc(&self, host: u8) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.ip(host)), self.rpc_port)
    }

    /// Creates the specification of an agent on this host, without starting the agent.
    pub(crate) fn agent(&self, name: &str, host: u8) -> AgentSpec {
        AgentSpec::new(name, self.gossip(host), self.rpc(host))
    }

    /// Starts a cluster of agents with these names on the hosts .1, .2, … The first agent is the seed and is ready on
    /// return. The others may still be starting.
    pub(crate) fn cluster<const N: usize>(&self, names: [&str; N]) -> [Agent; N] {
        self.cluster_with(names, |spec| spec)
    }

    /// Starts a cluster like [`Network::cluster`] and adjusts the specification of each agent.
    pub(crate) fn cluster_with<const N: usize>(
        &self,
        names: [&str; N],
        adjust: impl Fn(AgentSpec) -> AgentSpec,
    ) -> [Agent; N] {
        let mut host = 0;
        names.map(|name| {
            host += 1;
            let spec = adjust(self.agent(name, host));
            if host == 1 { spec.start() } else { spec.join(self.gossip(1)).spawn() }
        })
    }
}

/// Checks that no program uses one of the ports on a host of the network. An agent that survived a killed test process
/// may still do so.
pub(super) fn is_free(prefix: (u8, u8), gossip_port: u16, rpc_port: u16) -> bool {
    let bound = kernel::bound_addresses();
    (1..=HOST_COUNT).all(|host| {
        let ip = IpAddr::from([127, prefix.0, prefix.1, host]);
        [gossip_port, rpc_port].into_iter().all(|port| !is_taken(SocketAddr::new(ip, port), &bound))
    })
}

pub(super) fn is_taken(address: SocketAddr, bound: &[SocketAddr]) -> bool {
    bound
        .iter()
        .any(|other| *other == address || (other.port() == address.port() && other.ip().is_unspecified()))
}

/// Returns unused gossip and RPC addresses on `[::1]`. IPv6 has a single loopback address, so the agents differ in
/// their ports.
pub(crate) fn free_ipv6_addresses() -> (SocketAddr, SocketAddr) {
    (free_ipv6_port(), free_ipv6_port())
}

fn free_ipv6_port() -> SocketAddr {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    // First port of a range below the ports that the kernel assigns to outgoing connections.
    const FIRST: u32 = 20_000;
    const PORT_COUNT: u32 = 7_000;
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).expect("the loopback interface has IPv6");
    let bound = kernel::bound_addresses();
    for _ in 0..PORT_COUNT {
        let offset = std::process::id().wrapping_mul(97) + COUNT.fetch_add(1, Ordering::Relaxed);
        let port = (FIRST + offset % PORT_COUNT) as u16;
        let address = SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), port);
        if !is_taken(address, &bound) {
            return address;
        }
    }
    panic!("no free port on [::1]");
}

#[test]
fn isolated_ports_differ_from_normal_ports_in_many_bits() {
    for (isolated, _) in ISOLATED_PORTS {
        for (port, _) in PORTS {
            assert!((isolated ^ port).count_ones() >= 8, "{isolated} and {port}");
        }
    }
}
