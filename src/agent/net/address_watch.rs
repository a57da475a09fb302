//! Schedules the checks for changes to this host's IP addresses.
//!
//! Linux notifies the agent when addresses are added or removed, so the agent can announce a new address before other
//! members declare it failed. On other systems, and while the agent waits for an address or a route, it checks at
//! regular intervals.

use super::bind::Endpoints;
use crate::model::Moment;
use crate::system::change_reports::{ChangeReports, Subject};
use crate::system::sockets::{allows_nonlocal_bind, is_local_address};
use mio::{Registry, Token};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum interval between two checks without a notification.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Initial polling interval after the kernel reports an address change. It doubles with each check.
///
/// DHCP adds the routes shortly after the address, so the agent polls for them. It does not subscribe to route changes,
/// because a router can have thousands of them per second.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Result of an address check, which determines when the next check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressState {
    /// No check is needed until the addresses of this host change.
    Settled,
    /// The host has the address, but the agent may still switch to another address when a new route appears.
    Provisional,
    Missing,
}

#[derive(Debug)]
pub(crate) struct AddressWatch {
    /// Addresses that the agent binds to and advertises.
    pub(crate) endpoints: Endpoints,
    notifications: Option<ChangeReports>,
    next: Moment,
    /// Time of the latest notification.
    notified: Moment,
    state: AddressState,
}

impl AddressWatch {
    /// Starts watching whether the host still has the agent's address. Returns `None` if there is nothing to watch: a
    /// loopback address never disappears, and the public address of a NAT gateway was never on this host.
    pub(crate) fn start(
        endpoints: Endpoints,
        registry: &Registry,
        token: Token,
        now: Moment,
    ) -> Option<AddressWatch> {
        let addr = endpoints.host_address();
        if addr.ip().is_loopback() || !has_address(addr) {
            return None;
        }
        let notifications = ChangeReports::open(Subject::Addresses)
            .and_then(|reports| reports.register(registry, token).map(|()| reports))
            .inspect_err(|e| log::debug!(target: "agent", "Looking at addresses from time to time: {e}"))
            .ok();
        // Run the first check immediately, because the host's addresses may have changed since the agent chose its
        // address.
        Some(AddressWatch {
            endpoints,
            notifications,
            next: now,
            notified: now,
            state: AddressState::Settled,
        })
    }

    /// Returns the time at which [`AddressWatch::is_due`] has to be called next, unless a notification arrives earlier.
    pub(crate) fn next_deadline(&self) -> Moment {
        self.next
    }

    /// Returns whether the system has sent a notification, or the time for the next check has come.
    pub(crate) fn is_due(&mut self, now: Moment) -> bool {
        let is_notified = self.notifications.as_ref().is_some_and(ChangeReports::drain);
        if is_notified {
            self.notified = now;
        }
        is_notified || now >= self.next
    }

    /// Makes the next check due at once.
    pub(crate) fn check_now(&mut self) {
        self.next = Moment::ZERO;
    }

    /// Records the result of a check, and schedules the next one. Returns the result of the previous check.
    pub(crate) fn finish_check(&mut self, state: AddressState, now: Moment) -> AddressState {
        self.next = match state {
            AddressState::Settled if self.notifications.is_some() => Moment::NEVER,
            _ => now + now.since(self.notified).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL),
        };
        std::mem::replace(&mut self.state, state)
    }
}

/// Returns whether `addr` is assigned to this host. The test binds a socket, which is fast even with many interfaces.
/// With the sysctl `ip_nonlocal_bind`, every bind succeeds, so the interface list is checked as well.
pub(crate) fn has_address(addr: SocketAddr) -> bool {
    let is_listed = || if_addrs::get_if_addrs().map_or(true, |all| all.iter().any(|it| it.ip() == addr.ip()));
    is_local_address(addr) && (allows_nonlocal_bind(addr.ip()) != Some(true) || is_listed())
}
