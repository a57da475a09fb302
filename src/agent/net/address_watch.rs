//! Checks whether this host still has the address that other members use to contact this agent.
//!
//! Linux notifies the agent when addresses are added or removed, so the agent can announce a new address before other
//! members declare it failed. On other systems, and while the address is missing, the agent checks at regular
//! intervals. It checks by binding a socket to the address, which takes the same time regardless of the number of
//! interfaces.

use super::bind::Endpoints;
use crate::model::Moment;
use crate::system::sockets::is_local_address;
use mio::{Registry, Token};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Interval between two checks if the system sends no notifications.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct AddressWatch {
    /// Addresses that the agent binds to and advertises.
    endpoints: Endpoints,
    notifications: Option<AddressNotifications>,
    next: Moment,
    is_missing: bool,
}

impl AddressWatch {
    /// Starts to watch the address. Returns `None` for a loopback address, because loopback addresses do not disappear,
    /// and for an address that does not belong to this host, for example the public address of a NAT gateway.
    pub(crate) fn start(
        endpoints: Endpoints,
        registry: &Registry,
        token: Token,
        now: Moment,
    ) -> Option<AddressWatch> {
        let addr = address_to_watch(&endpoints);
        if addr.ip().is_loopback() || !is_local_address(addr) {
            return None;
        }
        let notifications = AddressNotifications::open(registry, token)
            .inspect_err(|e| log::debug!(target: "agent", "Looking at addresses from time to time: {e}"))
            .ok();
        let mut watch = AddressWatch { endpoints, notifications, next: Moment::NEVER, is_missing: false };
        watch.schedule_check(now);
        Some(watch)
    }

    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// Returns the time at which [`AddressWatch::check_if_due`] has to be called next, unless a notification arrives
    /// earlier.
    pub(crate) fn next_deadline(&self) -> Moment {
        self.next
    }

    /// Checks the address if the system has sent a notification or the next regular check is due. Returns whether the
    /// address was missing before, and whether it is missing now.
    pub(crate) fn check_if_due(&mut self, now: Moment) -> Option<(bool, bool)> {
        let is_notified = self.notifications.as_ref().is_some_and(AddressNotifications::drain_notifications);
        if !is_notified && now < self.next {
            return None;
        }
        let is_missing = !is_local_address(address_to_watch(&self.endpoints));
        let was_missing = std::mem::replace(&mut self.is_missing, is_missing);
        self.schedule_check(now);
        Some((was_missing, is_missing))
    }

    /// Replaces the watched addresses after the agent has switched to a new address.
    pub(crate) fn set_endpoints(&mut self, endpoints: Endpoints, now: Moment) {
        self.endpoints = endpoints;
        self.is_missing = false;
        self.schedule_check(now);
    }

    fn schedule_check(&mut self, now: Moment) {
        let is_notified = self.notifications.is_some() && !self.is_missing;
        self.next = if is_notified { Moment::NEVER } else { now + CHECK_INTERVAL };
    }
}

/// Returns the address that the host must have: the bound address, or the advertised one if the agent binds to a
/// wildcard address.
fn address_to_watch(endpoints: &Endpoints) -> SocketAddr {
    if endpoints.bind.ip().is_unspecified() { endpoints.advertise } else { endpoints.bind }
}

/// Wakes a poll when the system adds or removes an address of this host.
#[derive(Debug)]
#[cfg(target_os = "linux")]
struct AddressNotifications(std::os::fd::OwnedFd);

#[cfg(target_os = "linux")]
impl AddressNotifications {
    /// Opens a netlink socket that receives notifications about addresses (rtnetlink(7)).
    fn open(registry: &Registry, token: Token) -> io::Result<AddressNotifications> {
        use rustix::net::netlink::SocketAddrNetlink;
        use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
        use std::os::fd::AsRawFd;
        /// The netlink multicast groups RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR.
        const ADDRESSES: u32 = 0x10 | 0x100;
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        // `None` selects protocol 0, which is NETLINK_ROUTE.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        bind(&socket, &SocketAddrNetlink::new(0, ADDRESSES))?;
        registry.register(&mut mio::unix::SourceFd(&socket.as_raw_fd()), token, mio::Interest::READABLE)?;
        Ok(AddressNotifications(socket))
    }

    /// Returns whether the system has sent notifications since the last call.
    fn drain_notifications(&self) -> bool {
        use rustix::io::Errno;
        let mut buffer = [0; 4096];
        let mut any = false;
        loop {
            match rustix::io::read(&self.0, &mut buffer) {
                // If notifications were lost because the socket's buffer was full, an address may have changed as well.
                Ok(1..) | Err(Errno::NOBUFS) => any = true,
                _ => return any,
            }
        }
    }
}

#[derive(Debug)]
#[cfg(not(target_os = "linux"))]
struct AddressNotifications;

#[cfg(not(target_os = "linux"))]
impl AddressNotifications {
    fn open(_: &Registry, _: Token) -> io::Result<AddressNotifications> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn drain_notifications(&self) -> bool {
        false
    }
}
