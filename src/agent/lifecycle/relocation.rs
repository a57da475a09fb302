//! Switches the agent to another address when the address of this host changes.

use super::LifecycleActor;
use crate::agent::addresses;
use crate::agent::channels::{ToProbe, ToSync};
use crate::agent::hooks::panic_callback;
use crate::agent::net::mdns;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum time that this thread waits for room in the channel of another thread.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

impl LifecycleActor {
    /// Checks whether this host still has the agent's address, if the check is due.
    pub(super) fn check_address(&mut self) {
        let Some(watch) = &mut self.address else { return };
        let Some((was_missing, is_missing)) = watch.check_if_due(self.shared.now()) else { return };
        let addr = watch.endpoints().advertise.ip();
        if !is_missing {
            if was_missing {
                log::info!(target: "agent", "This host has the address {addr} again");
            }
            return;
        }
        let what_now = if addresses::is_address_auto_detected(&self.config) {
            match self.change_address() {
                Ok(()) => return,
                Err(why) if why.kind() == io::ErrorKind::AddrNotAvailable => {
                    "it has no other one yet".to_string()
                }
                Err(why) => why.to_string(),
            }
        } else {
            "the configuration names it".to_string()
        };
        if !was_missing {
            log::warn!(
                target: "agent", "This host has lost the address {addr}, at which others reach this agent: {what_now}"
            );
        }
    }

    /// Chooses another address, binds new sockets if necessary, and announces the address to the cluster.
    fn change_address(&mut self) -> io::Result<()> {
        let Some(watch) = &mut self.address else { return Ok(()) };
        let before = watch.endpoints().clone();
        // Keep the current port, even if it was originally assigned by the system.
        let bind = SocketAddr::new(self.config.bind.ip(), before.bind.port());
        let mut endpoints = addresses::find_endpoints(&self.config, bind)?;
        let shared = &self.shared;
        if endpoints.bind != before.bind {
            let (tcp, udp) = addresses::bind_sockets(&mut endpoints)?;
            let taken = shared.channels.sync.send_timeout(ToSync::ReplaceListener(tcp), SEND_TIMEOUT)
                && shared.channels.probe.send_timeout(ToProbe::ReplaceSocket(udp), SEND_TIMEOUT);
            if !taken {
                log::error!(target: "agent", "The threads did not take the sockets of the new address");
            }
        }
        let from = before.advertise;
        let to = endpoints.advertise;
        log::info!(target: "agent", "This host has another address: bound to {}, advertising {to}", endpoints.bind);
        watch.set_endpoints(endpoints, shared.now());
        if to == from {
            return Ok(());
        }
        shared.change_members(|members, now, effects| members.change_advertise_addr(to, now, effects));
        // Restarts multicast DNS, if it is enabled, to announce the new address.
        if let Some(mut before) = self.mdns.take() {
            before.stop();
            match mdns::start_discovery(&self.config, to, shared, panic_callback(&self.on_end)) {
                Ok(thread) => self.mdns = thread,
                Err(why) => log::error!(target: "agent", "Error starting mDNS listener: {why}"),
            }
        }
        Ok(())
    }
}
