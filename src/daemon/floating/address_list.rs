//! Caches the list of this host's addresses until the kernel reports a change. Every operation on a floating address
//! needs the list, and a host with containers can have hundreds of addresses.

use crate::model::Moment;
use crate::system::change_reports::{ChangeReports, Subject};
use crate::system::netlink::{InterfaceAddress, Netlink};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time between two uses of the cache. After a longer gap, the cache is discarded. It is normally used about
/// once a second, so such a gap means that the agent or the whole host was suspended.
const MAX_GAP: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Listing {
    pub(super) addresses: Arc<[InterfaceAddress]>,
    /// Time at which the list was read from the kernel. Callers also use it as a version number, because any change to
    /// the interfaces causes a new read.
    pub(super) listed: Moment,
}

#[derive(Default)]
pub(super) struct AddressList {
    /// Netlink socket for change notifications. `None` if it could not be opened, in which case the list is not cached.
    reports: Option<ChangeReports>,
    kept: Option<Listing>,
    last_use: Moment,
}

impl AddressList {
    /// Returns this host's addresses, from the cache if possible. The cache is not invalidated when a floating address
    /// is added, so the list may lack floating addresses that were added after [`Listing::listed`].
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

    /// Invalidates the cache, so that the next [`AddressList::read`] queries the kernel.
    pub(super) fn discard(&mut self) {
        self.kept = None;
    }
}
