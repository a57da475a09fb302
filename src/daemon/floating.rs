//! Adds, renews, announces and removes the floating addresses of elections on this host's interfaces. `tasks/floating/`
//! decides which step to run and when.

mod address_list;
mod announcer;
#[cfg(target_os = "linux")]
mod frames;
mod listeners;
mod placement;
#[cfg(target_os = "linux")]
mod requester;
mod routes;
mod sweeper;

use super::launcher::{Launcher, Pending};
use crate::election::AddressObstacle;
use crate::model::{Moment, Network, Text};
use crate::system::clock::Clock;
use crate::system::connections::close_local_connections;
use crate::system::netlink::{InterfaceAddress, Netlink};
use crate::system::with_context;
use crate::tasks::floating::{
    AddressConfig, AddressResult, AddressStep, AddressTask, ArpResult, ArpTask, address_lifetime,
};
use crate::telemetry::RateLimit;
use address_list::{AddressList, Listing};
use announcer::Announcer;
pub(super) use listeners::check_listeners;
pub(crate) use placement::check_places;
use placement::{LinkLocalPlaces, Placement, Routing, place_addresses};
use routes::Routes;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use sweeper::Sweeper;
pub(super) use sweeper::{SWEEPER_FLAG, run_sweeper};

/// Minimum interval between two errors of the same kind in the log.
const ERROR_INTERVAL: Duration = Duration::from_secs(60);

/// Callback that returns whether an IP address belongs to a running member.
pub(crate) type IsMemberAddress = Box<dyn Fn(IpAddr) -> bool + Send>;

/// Sockets and state for managing floating addresses. The sockets are opened on first use and then kept open, so that
/// they still work if the process runs out of file descriptors.
pub(super) struct FloatingAddresses {
    netlink: Option<Netlink>,
    address_list: AddressList,
    announcer: Option<Announcer>,
    sweeper: Sweeper,
    link_local: LinkLocalPlaces,
    routes: Routes,
    /// For each election, the indexes of the interfaces that were last selected for its addresses.
    last_interfaces: BTreeMap<Text, Vec<u32>>,
    /// Pending tasks that close local connections to an election's former addresses. Each yields the number of
    /// connections that it has closed.
    disconnections: Vec<(Text, Pending<io::Result<usize>>)>,
    error_limit: RateLimit<usize>,
    clock: Clock,
    #[cfg(target_os = "linux")]
    requester: requester::ArpRequester,
}

impl FloatingAddresses {
    pub(super) fn new(clock: Clock) -> FloatingAddresses {
        FloatingAddresses {
            netlink: None,
            address_list: AddressList::default(),
            announcer: None,
            sweeper: Sweeper::default(),
            link_local: LinkLocalPlaces::default(),
            routes: Routes::default(),
            last_interfaces: BTreeMap::new(),
            disconnections: Vec::new(),
            error_limit: RateLimit::new(1, ERROR_INTERVAL),
            clock,
            #[cfg(target_os = "linux")]
            requester: requester::ArpRequester::default(),
        }
    }

    /// Sends an ARP request for a floating address, or collects the replies. Fails until an [`AddressStep::Inspect`]
    /// has opened the sockets.
    #[cfg(target_os = "linux")]
    pub(super) fn run_arp_step(&mut self, task: &ArpTask) -> ArpResult {
        let (Some(netlink), Some(announcer)) = (&mut self.netlink, &mut self.announcer) else {
            return ArpResult::Failed;
        };
        let listing = self.address_list.read(netlink, self.clock.now());
        listing.and_then(|listing| self.requester.execute(task, &listing, netlink, announcer)).unwrap_or_else(
            |why| {
                self.log_error(&task.election, "ask for", &why);
                ArpResult::Failed
            },
        )
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn run_arp_step(&mut self, _: &ArpTask) -> ArpResult {
        ArpResult::Failed
    }

    pub(super) fn execute(
        &mut self,
        task: &AddressTask,
        is_member_address: &IsMemberAddress,
        launcher: &mut Launcher,
    ) -> AddressResult {
        if task.step == AddressStep::Disconnect {
            if let Err(why) = self.disconnect(task, launcher) {
                self.log_disconnection(&task.election, Err(why));
            }
            return AddressResult::Done;
        }
        if let Err(why) = self.prepare_sweeper(task, launcher) {
            self.log_error(&task.election, "start the sweeper for", &why);
            return AddressResult::Unfit(AddressObstacle::NoSweeper);
        }
        self.try_execute(task, is_member_address).unwrap_or_else(|why| {
            self.log_error(&task.election, "change", &why);
            if task.step == AddressStep::Inspect {
                AddressResult::Unfit(AddressObstacle::NoSockets)
            } else {
                AddressResult::Refused
            }
        })
    }

    /// Starts a background task that closes this host's connections to floating addresses that are no longer on this
    /// host.
    fn disconnect(
        &mut self,
        AddressTask { election, config, .. }: &AddressTask,
        launcher: &mut Launcher,
    ) -> io::Result<()> {
        // The netlink socket is opened on first use. If it is not open, this agent has never added a floating address,
        // so there are no connections to close.
        let Some(netlink) = &mut self.netlink else { return Ok(()) };
        let all = netlink.addresses()?;
        let addresses = config.addresses.iter().map(|address| address.ip);
        let gone: Vec<_> = addresses.filter(|ip| all.iter().all(|own| own.network.ip != *ip)).collect();
        if !gone.is_empty() {
            // Run the request on the launcher thread, because it can block while the kernel loads a module from disk.
            let closed = launcher.submit(move || close_local_connections(&gone))?;
            self.disconnections.push((election.clone(), closed));
        }
        Ok(())
    }

    /// Logs the results of the `disconnect` tasks that have finished.
    pub(super) fn finish_disconnections(&mut self) {
        for (election, closed) in std::mem::take(&mut self.disconnections) {
            match closed.take() {
                Some(result) => self.log_disconnection(&election, result),
                None => self.disconnections.push((election, closed)),
            }
        }
    }

    fn log_disconnection(&mut self, election: &Text, closed: io::Result<usize>) {
        match closed {
            Ok(0) => {}
            Ok(_) => {
                log::info!(target: "agent", "Election '{election}': closed the connections of this host to its former address")
            }
            Err(why) => self.log_error(election, "close the local connections to", &why),
        }
    }

    /// Starts or activates the sweeper process if the task involves IPv6 addresses. The sweeper removes expired
    /// addresses on time even if the agent is killed or frozen.
    fn prepare_sweeper(&mut self, task: &AddressTask, launcher: &mut Launcher) -> io::Result<()> {
        match task.step {
            _ if task.config.addresses.iter().all(|address| address.ip.is_ipv4()) => Ok(()),
            AddressStep::Remove | AddressStep::Disconnect => Ok(()),
            AddressStep::Inspect => self.sweeper.start(launcher).map(drop),
            AddressStep::Hold { .. } => self.sweeper.activate(launcher),
        }
    }

    fn log_error(&mut self, election: &Text, verb: &'static str, why: &io::Error) {
        if let Some(passed) = self.error_limit.allow(0, verb, self.clock.now()) {
            log::error!(target: "agent", "Election '{election}': failed to {verb} the address: {why}{passed}");
        }
    }

    fn try_execute(
        &mut self,
        task: &AddressTask,
        is_member_address: &IsMemberAddress,
    ) -> io::Result<AddressResult> {
        let mut netlink = self.netlink.take().map_or_else(Netlink::open, Ok)?;
        let result = if task.step == AddressStep::Remove {
            self.remove(task, &mut netlink)
        } else {
            self.inspect_and_hold(task, is_member_address, &mut netlink)
        };
        self.netlink = Some(netlink);
        result
    }

    fn remove(
        &mut self,
        AddressTask { election, config, .. }: &AddressTask,
        netlink: &mut Netlink,
    ) -> io::Result<AddressResult> {
        self.address_list.discard();
        let all = self.address_list.read(netlink, self.clock.now())?.addresses;
        let present = find_configured(config, &all, &self.link_local, netlink);
        for found in present.iter().filter(|found| found.is_floating) {
            netlink.remove(found.interface, found.network)?;
        }
        self.link_local.remove(config);
        self.routes.remove(election, config, &all, netlink);
        Ok(AddressResult::Done)
    }

    /// Checks whether this host can have the addresses. For [`AddressStep::Hold`], then assigns and announces them.
    fn inspect_and_hold(
        &mut self,
        task: &AddressTask,
        is_member_address: &IsMemberAddress,
        netlink: &mut Netlink,
    ) -> io::Result<AddressResult> {
        let now = self.clock.now();
        let listing = self.address_list.read(netlink, now)?;
        let present = find_configured(&task.config, &listing.addresses, &self.link_local, netlink);
        // Check for address conflicts before checking privileges, because an unprivileged agent must detect conflicts
        // too. For example, another program may have put the address on this host. In a two-host election, this agent
        // must then not vote for its peer, or both hosts would have the address.
        if let Some(obstacle) = find_obstacle(&task.config, &present, is_member_address) {
            return Ok(AddressResult::Unfit(obstacle));
        }
        let placements = match self.prepare_interfaces(task, &listing, netlink)? {
            Ok(placements) => placements,
            Err(obstacle) => return Ok(AddressResult::Unfit(obstacle)),
        };
        let AddressStep::Hold { gone_by, renews, announces } = task.step else {
            return Ok(AddressResult::Done);
        };
        let was_missing = !placements.iter().all(|placement| is_assigned(placement, &present));
        if was_missing {
            // The address list is about to change, so discard the cache. If the list came from that cache, the address
            // may only seem to be missing. In that case, start over with a fresh list before adding anything.
            self.address_list.discard();
            if listing.listed < now {
                return self.inspect_and_hold(task, is_member_address, netlink);
            }
        }
        let renews = renews || was_missing;
        let lifetime = self.hold(task, &placements, &present, gone_by, renews, netlink)?;
        if lifetime.is_zero() {
            return Ok(AddressResult::Done);
        }
        if announces || was_missing {
            self.announce(&task.election, &placements, listing.listed);
        }
        Ok(if renews { AddressResult::Held { lifetime, was_missing } } else { AddressResult::Done })
    }

    /// Selects an interface for each address, and prepares the announcements on it. Returns the obstacle if this
    /// process lacks the rights, or an address has no working interface.
    fn prepare_interfaces(
        &mut self,
        AddressTask { election, config, .. }: &AddressTask,
        listing: &Listing,
        netlink: &mut Netlink,
    ) -> io::Result<Result<Vec<Placement>, AddressObstacle>> {
        let Some(announcer) = open_announcer(&mut self.announcer, netlink)? else {
            return Ok(Err(AddressObstacle::NoRights));
        };
        let placements = match place_addresses(config, &listing.addresses, netlink) {
            Ok(placements) => placements,
            Err(obstacle) => {
                // systemd-networkd removes an interface's addresses when its link goes down. The error is then
                // `NoNetwork`, which is misleading. Report `NoLink` instead if an interface that this election used
                // before is down.
                let mut last = self.last_interfaces.get(election).into_iter().flatten();
                let is_down = obstacle == AddressObstacle::NoNetwork
                    && last.any(|interface| matches!(netlink.has_link(*interface), Ok(false)));
                return Ok(Err(if is_down { AddressObstacle::NoLink } else { obstacle }));
            }
        };
        self.last_interfaces.insert(election.clone(), placements.iter().map(|it| it.interface).collect());
        for Placement { interface, .. } in &placements {
            if !netlink.has_link(*interface)? {
                return Ok(Err(AddressObstacle::NoLink));
            }
            announcer.prepare(*interface, listing.listed)?;
        }
        Ok(Ok(placements))
    }

    /// Updates the routes of the addresses, and with `renews` also adds or renews the addresses. Returns the lifetime
    /// of the last address, which is zero if it is too late to hold all of them.
    fn hold(
        &mut self,
        AddressTask { election, config, .. }: &AddressTask,
        placements: &[Placement],
        present: &[&InterfaceAddress],
        gone_by: Moment,
        renews: bool,
        netlink: &mut Netlink,
    ) -> io::Result<Duration> {
        let mut lifetime = Duration::ZERO;
        for placement @ Placement { address, interface, .. } in placements {
            if placement.routing == Routing::Prefix && netlink.enable_promote_secondaries(*interface)? {
                log::info!(target: "agent", "Election '{election}': turned on promote_secondaries on the interface of {address}");
            }
            // Read the clock as late as possible, because the kernel starts counting the lifetime when it gets the
            // request.
            lifetime = address_lifetime(gone_by, self.clock.now());
            if lifetime.is_zero() {
                break;
            }
            self.link_local.insert(*address, config, *interface);
            if renews {
                assign_address(placement, lifetime, present, netlink)
                    .map_err(with_context(&address.ip.to_string()))?;
            }
            self.routes.update(election, placement, netlink)?;
        }
        Ok(lifetime)
    }

    /// Announces the addresses. A failure is only logged, because announcements are repeated. The typical cause is a
    /// full transmit queue.
    fn announce(&mut self, election: &Text, placements: &[Placement], listed: Moment) {
        let places: Vec<_> = placements.iter().map(|it| (it.interface, it.address.ip)).collect();
        if let Some(announcer) = &mut self.announcer
            && let Err(why) = announcer.announce(&places, listed)
        {
            self.log_error(election, "announce", &why);
        }
    }
}

fn is_assigned(placement: &Placement, present: &[&InterfaceAddress]) -> bool {
    present.iter().any(|it| (it.interface, it.network) == (placement.interface, placement.assigned_address()))
}

/// Adds an address or renews its lifetime. If `present` has the same address with a different prefix length, the old
/// entry is removed only after the new one has been added, so that the host never loses the address.
fn assign_address(
    placement: &Placement,
    lifetime: Duration,
    present: &[&InterfaceAddress],
    netlink: &mut Netlink,
) -> io::Result<()> {
    let Placement { interface, .. } = *placement;
    let address = placement.assigned_address();
    netlink.add_floating(interface, address, lifetime.as_secs() as u32)?;
    let mut entries = present.iter().filter(|it| (it.interface, it.network.ip) == (interface, address.ip));
    if let Some(outdated) = entries.find(|it| it.network != address) {
        netlink.remove(interface, outdated.network)?;
    }
    Ok(())
}

/// Opens the socket for gratuitous ARP and neighbour advertisements, unless it is already open. Returns `None` if this
/// process lacks the rights for floating addresses.
fn open_announcer<'a>(
    slot: &'a mut Option<Announcer>,
    netlink: &mut Netlink,
) -> io::Result<Option<&'a mut Announcer>> {
    if slot.is_none() && netlink.may_change_addresses() {
        match Announcer::open() {
            Err(why) if why.kind() == io::ErrorKind::PermissionDenied => {}
            opened => *slot = Some(opened?),
        }
    }
    Ok(slot.as_mut())
}

/// Returns the entries of `all` (this host's addresses) that match a floating address in `config`, including those that
/// another program has added.
fn find_configured<'a>(
    config: &AddressConfig,
    all: &'a [InterfaceAddress],
    link_local: &LinkLocalPlaces,
    netlink: &Netlink,
) -> Vec<&'a InterfaceAddress> {
    // A link-local address is specific to its interface, so ignore the same address on other interfaces.
    let is_in_scope = |found: &&InterfaceAddress| {
        !found.network.is_ipv6_link_local()
            || config.named_interface(found.network.ip).and_then(|name| netlink.interface_index(name))
                == Some(found.interface)
            || link_local.contains(config, found.interface)
    };
    all.iter()
        .filter(|found| config.addresses.iter().any(|it| it.ip == found.network.ip))
        .filter(is_in_scope)
        .collect()
}

/// Returns the reason why the floating addresses must not be added, if any. Link state is checked elsewhere. `present`
/// lists the configured addresses that this host already has.
fn find_obstacle(
    config: &AddressConfig,
    present: &[&InterfaceAddress],
    is_member_address: &IsMemberAddress,
) -> Option<AddressObstacle> {
    // Refuse an address that this host has but that the agent did not add. The user may have configured the host's own
    // address as a floating address by mistake. The agent would give that address a limited lifetime, and the host
    // would lose its network connection when the lifetime expired.
    if present.iter().any(|found| !found.is_floating) {
        return Some(AddressObstacle::TakenByProgram);
    }
    let is_missing = |address: &&Network| present.iter().all(|found| found.network.ip != address.ip);
    if config.addresses.iter().filter(is_missing).any(|address| is_member_address(address.ip)) {
        return Some(AddressObstacle::TakenByMember);
    }
    // Check `disable_ipv6` only for explicitly configured interfaces. An automatically selected interface already has
    // an address in the same IPv6 network, so IPv6 must be enabled on it.
    let lacks_ipv6 = |name| {
        std::fs::read(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6")).is_ok_and(|it| it != b"0\n")
    };
    let ipv6 = config.addresses.iter().filter(|address| address.ip.is_ipv6());
    if ipv6.filter_map(|address| config.named_interface(address.ip)).any(lacks_ipv6) {
        return Some(AddressObstacle::NoIpv6);
    }
    None
}
