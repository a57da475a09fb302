//! The network of the floating addresses, in which candidates ask for them. The gossip has another network.

use crate::host::HostId;
use crate::releases::Release;
use crate::world::World;
use serf::model::HardwareAddress;
use serf::tasks::{Arrivals, Asker, WatchResult, WatchStep};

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

/// The switch port of a host. It keeps its link in every state.
#[derive(Debug, Default)]
pub(crate) struct Port {
    pub state: PortState,
    /// Share of the frames for this host that are lost.
    pub loss: f64,
    /// Whether another program on the host answers for the floating addresses.
    pub is_intruder: bool,
    /// Whether the host ignores questions, as with the sysctl `arp_ignore`.
    pub is_mute: bool,
    arrivals: Arrivals,
}

pub(crate) fn hardware_address(at: HostId) -> HardwareAddress {
    HardwareAddress([2, 0, 0, 0, 0, at as u8])
}

impl World {
    pub(crate) fn execute_watch_step(&mut self, at: HostId, step: WatchStep) -> WatchResult {
        if self.hosts[at].release != Release::Current {
            return WatchResult::Unwatchable;
        }
        if step == WatchStep::Collect {
            return WatchResult::Collected(std::mem::take(&mut self.hosts[at].port.arrivals));
        }
        let hardware = hardware_address(at);
        self.hosts[at].port.arrivals.answerers.clear();
        for other in (0..self.hosts.len()).filter(|other| *other != at) {
            if !self.passes_frame(at, other) {
                continue;
            }
            let host = &mut self.hosts[other];
            if !host.port.arrivals.askers.contains(&hardware) {
                host.port.arrivals.askers.push(hardware);
            }
            let answers = self.now < host.address_until && !host.port.is_mute;
            if (answers || host.port.is_intruder) && self.passes_frame(other, at) {
                self.hosts[at].port.arrivals.answerers.push(hardware_address(other));
            }
        }
        WatchResult::Asked(Asker { hardware, own_hardware: vec![hardware] })
    }

    fn passes_frame(&mut self, from: HostId, to: HostId) -> bool {
        use PortState::{CannotReceive, CannotSend, Working, WrongVlan};
        let sender = &self.hosts[from];
        let receiver = &self.hosts[to];
        let is_connected = matches!(
            (sender.port.state, receiver.port.state),
            (Working | CannotReceive, Working | CannotSend) | (WrongVlan, WrongVlan)
        );
        let is_lost = receiver.port.loss > 0.0 && self.rng.f64() < receiver.port.loss;
        is_connected && sender.has_link && receiver.has_link && !is_lost
    }
}
