//! Keeps the list of this host's addresses until the kernel reports a change. Each step for a floating address needs
//! the list, and a host with containers has hundreds of addresses.

use crate::model::Moment;
use crate::system::change_reports::{ChangeReports, Subject};
use crate::system::netlink::{InterfaceAddress, Netlink};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time between two uses of a list. Steps follow each other within about a second, so after a longer gap the
/// agent or the whole host has stood still.
const MAX_GAP: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Listing {
    pub(super) addresses: Arc<[InterfaceAddress]>,
    /// Time at which the kernel was asked. As long as it stays the same, the interfaces have not changed either.
    pub(super) listed: Moment,
}

#[derive(Default)]
pub(super) struct AddressList {
    /// `None` while the socket cannot be opened. No list is kept then.
    reports: Option<ChangeReports>,
    kept: Option<Listing>,
    last_use: Moment,
}

impl AddressList {
    /// Returns the current addresses. The list can lack floating addresses that have been added since
    /// [`Listing::listed`], because the kernel does not report these.
    pub(super) fn read(&mut self, netlink: &mut Netlink, now: Moment) -> io::Result<Listing> {
        let has_stalled = now.since(std::mem::replace(&mut self.last_use, now)) > MAX_GAP;
        if self.reports.as_ref().is_none_or(ChangeReports::drain) || has_stalled {
            self.discard();
        }
        if let Some(kept) = &self.kept {
            return Ok(kept.clone());
        }
        if self.reports.is_none() {
            self.reports = ChangeReports::open(Subject::AddressesAndInterfaces).ok();
        }
        Ok(self.kept.insert(Listing { addresses: netlink.addresses()?.into(), listed: now }).clone())
    }

    /// Makes the next [`AddressList::read`] ask the kernel.
    pub(super) fn discard(&mut self) {
        self.kept = None;
    }
}
