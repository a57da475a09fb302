//! The networks of the floating addresses, in which candidates ask for them. The gossip has another network.
//!
//! Each host has a port in each of [`NETWORKS`] networks. The third byte of an address is the number of its network.

use crate::host::HostId;
use crate::world::World;
use serf::election::ArpAbility;
use serf::model::{HardwareAddress, Moment, Network};
use serf::tasks::floating::{ArpResult, ArpSender, ArpStep, ArpTask, Arrivals};
use std::net::IpAddr;

pub(crate) const NETWORKS: usize = 2;

/// Router in the wrong VLAN that answers every question, as with proxy ARP.
const PROXY: HardwareAddress = HardwareAddress([2, 0, 0, 0, 9, 9]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PortState {
    #[default]
    Working,
    /// The port exchanges frames only with other ports in this state.
    WrongVlan,
    CannotSend,
    CannotReceive,
    Dead,
}

/// The switch ports of a host. They keep their link in every state.
#[derive(Debug, Default)]
pub(crate) struct Port {
    pub state: PortState,
    /// Network whose port works whatever `state` is.
    pub spared_network: Option<usize>,
    /// Share of the frames for this host that are lost.
    pub loss: f64,
    /// Whether another program on the host answers for the floating addresses.
    pub is_intruder: bool,
    /// Whether the host ignores questions, as with the sysctl `arp_ignore`.
    pub is_mute: bool,
    /// Whether a router answers this host while its port is in the wrong VLAN.
    pub has_proxy: bool,
    /// Whether another interface of the host, which always works, also answers the questions in each network.
    pub has_twin: bool,
    /// Reason why the host cannot ask. Without ARP, it does not answer either.
    pub ability: Option<ArpAbility>,
    /// Whether a bridge replaces the hardware address in the frames of this host.
    pub is_behind_bridge: bool,
    /// Hosts whose frames do not arrive at this port.
    pub filtered: Vec<HostId>,
    /// Times at which this host has sent its packets.
    pub sent: Vec<Moment>,
    requesters: [Vec<HardwareAddress>; NETWORKS],
    /// Answers to this host, each with the time of its arrival.
    replies: [Vec<(Moment, HardwareAddress)>; NETWORKS],
}

impl Port {
    fn state_in(&self, network: usize) -> PortState {
        if self.spared_network == Some(network) { PortState::Working } else { self.state }
    }
}

/// Returns the hardware address of a host's ports. It is the same in all networks, as with tagged VLANs.
pub(crate) fn hardware_address(at: HostId) -> HardwareAddress {
    HardwareAddress([2, 0, 0, 0, 0, at as u8])
}

fn twin_address(at: HostId) -> HardwareAddress {
    HardwareAddress([2, 0, 0, 0, 1, at as u8])
}

fn network_of(address: &Network) -> usize {
    match address.ip {
        IpAddr::V4(ip) => ip.octets()[2].into(),
        IpAddr::V6(_) => 0,
    }
}

impl World {
    pub(crate) fn execute_watch_step(&mut self, at: HostId, task: &ArpTask) -> ArpResult {
        let network = network_of(&task.address);
        let port = &mut self.hosts[at].port;
        // A new ARP request discards the replies that have arrived. Replies that are still under way arrive later.
        let arrived = port.replies[network].extract_if(.., |(arrival, _)| *arrival <= self.now);
        let repliers = arrived.map(|(_, replier)| replier).collect();
        if task.step == ArpStep::Collect {
            let requesters = std::mem::take(&mut port.requesters[network]);
            return ArpResult::Collected(Arrivals { repliers, requesters });
        }
        let sender = ArpSender {
            ability: self.hosts[at].port.ability.unwrap_or(ArpAbility::Possible),
            hardware: hardware_address(at),
            own_hardware: vec![hardware_address(at), twin_address(at)],
            interfaces: task.config.addresses.iter().map(|address| network_of(address) as u32).collect(),
            misplaced: None,
        };
        if sender.ability == ArpAbility::Possible {
            let replies = self.ask(at, network);
            self.hosts[at].port.replies[network].extend(replies);
        }
        ArpResult::Requested(sender)
    }

    /// Delivers a question, and returns the time of arrival and the sender of each answer.
    fn ask(&mut self, at: HostId, network: usize) -> Vec<(Moment, HardwareAddress)> {
        let hardware = self.visible_address(at);
        self.hosts[at].port.sent.push(self.now);
        let state = self.hosts[at].port.state_in(network);
        let mut repliers = Vec::new();
        if state == PortState::WrongVlan && self.hosts[at].port.has_proxy {
            repliers.push((self.now, PROXY));
        }
        for other in (0..self.hosts.len()).filter(|other| *other != at) {
            let host = &self.hosts[other];
            let arrival = self.now + self.network.inner.sites.round_trip(self.hosts[at].addr, host.addr);
            let answers = self.now < host.address_until
                && !host.port.is_mute
                && host.port.ability != Some(ArpAbility::NoArp);
            if answers && host.port.has_twin && state == PortState::Working {
                repliers.push((arrival, twin_address(other)));
            }
            if !self.passes_frame(at, other, network) {
                continue;
            }
            let port = &mut self.hosts[other].port;
            if !port.requesters[network].contains(&hardware) {
                port.requesters[network].push(hardware);
            }
            port.sent.extend(answers.then_some(self.now));
            if (answers || port.is_intruder) && self.passes_frame(other, at, network) {
                repliers.push((arrival, self.visible_address(other)));
            }
        }
        repliers
    }

    fn visible_address(&self, at: HostId) -> HardwareAddress {
        if self.hosts[at].port.is_behind_bridge {
            HardwareAddress([2, 0, 0, 0, 2, at as u8])
        } else {
            hardware_address(at)
        }
    }

    fn passes_frame(&mut self, from: HostId, to: HostId, network: usize) -> bool {
        use PortState::{CannotReceive, CannotSend, Working, WrongVlan};
        let sender = &self.hosts[from];
        let receiver = &self.hosts[to];
        let is_connected = matches!(
            (sender.port.state_in(network), receiver.port.state_in(network)),
            (Working | CannotReceive, Working | CannotSend) | (WrongVlan, WrongVlan)
        );
        let is_lost = receiver.port.loss > 0.0 && self.rng.f64() < receiver.port.loss;
        is_connected
            && sender.has_link
            && receiver.has_link
            && !is_lost
            && !receiver.port.filtered.contains(&from)
    }
}
