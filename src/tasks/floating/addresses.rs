//! Decides when the floating addresses of an election are added, renewed, announced and removed.
//!
//! The leader adds the addresses with a lifetime that ends before its votes expire. The kernel therefore removes them
//! before another member can take over, even if the agent is killed or frozen. The lifetime can be longer only in a
//! two-host election (`pair`): see [`Safeguard`].
//!
//! The leader checks the addresses often, but renews them only as often as their lifetime requires. Other programs on
//! the host see each renewal as an address change, and some of them react only after the changes have stopped.

use super::budget::ArpBudget;
use super::window::Window;
use crate::election::{
    ADDRESS_EXPIRY_DELAY, AddressObstacle, ElectionResult, LapseCause, MIN_ADDRESS_LIFETIME, Reason,
};
use crate::model::{FNV_START, Moment, Network, Text, fnv1a};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the leader checks the addresses, in order to detect a lost link or a missing address.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the leader renews addresses with a long lifetime. ntpd sees each renewal as an address change, and
/// starts to use a new address only after two seconds without a change. The interval is therefore longer than two
/// seconds.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// Remaining lifetime below which the leader renews the addresses at every check, so that they survive a short stall of
/// the agent.
const LIFETIME_RESERVE: Duration = Duration::from_secs(2);
/// Maximum lifetime of an address. The longer a Linux timer runs, the later it can fire (by up to an eighth of its
/// duration). With a longer lifetime, the kernel could remove the address more than [`ADDRESS_EXPIRY_DELAY`] too late.
pub(crate) const MAX_ADDRESS_LIFETIME: Duration = Duration::from_secs(10);
/// Time that a renewal of the addresses may need to reach the kernel. The last renewal before the lease ends is
/// scheduled earlier by this margin.
const LAST_RENEWAL_MARGIN: Duration = Duration::from_millis(25);
/// Interval at which a member that is not the leader checks whether it could hold the addresses.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Delay between removing an address and checking whether another program has added it back. If keepalived manages the
/// address, it adds the address back only after almost a second. An earlier check would wrongly conclude that no other
/// program uses the address.
const OTHER_PROGRAM_DELAY: Duration = Duration::from_secs(2);
/// Maximum interval between two announcements (gratuitous ARP). After a takeover, the interval doubles until it reaches
/// this value.
const MAX_ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(30);

/// Minimum time by which a scheduled step must be late for the agent to be considered stalled.
const MIN_STALL: Duration = Duration::from_millis(500);
/// Time after a stall of the agent during which a loss of the addresses is attributed to that stall. The loss can come
/// later than the stall, because the `stop` script may run in between.
const STALL_AFTERMATH: Duration = Duration::from_secs(5);
/// Tolerance for an address that Linux expires earlier than the agent has calculated. An address that disappears within
/// this time before its expiry is treated as expired, not as removed by another program.
const EARLY_EXPIRY: Duration = Duration::from_millis(100);

/// Mechanism that prevents other members from taking the addresses while this host has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Safeguard {
    Votes,
    /// In a two-host election (`pair`), the peer does not take over while this host answers ARP requests for the
    /// addresses. It is therefore safe to keep the addresses slightly beyond the lease. If the lease allows a lifetime
    /// of only one second, they get two, so that they survive if the agent briefly freezes.
    VotesAndArp,
}

impl Safeguard {
    /// Returns the time by which the addresses must expire if they are renewed now. `held_until` is the end of the
    /// lease.
    fn gone_by(self, held_until: Moment, now: Moment) -> Moment {
        match self {
            Safeguard::VotesAndArp if address_lifetime(held_until, now) == MIN_ADDRESS_LIFETIME => {
                held_until + MIN_ADDRESS_LIFETIME
            }
            Safeguard::VotesAndArp | Safeguard::Votes => held_until,
        }
    }
}

/// Unintended loss of the addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss {
    /// Earliest time at which the addresses may have vanished.
    pub(crate) at: Moment,
    pub(crate) cause: LapseCause,
}

/// Floating addresses of an election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressConfig {
    pub addresses: Vec<Network>,
    /// Default network interface for addresses that do not specify their own. If `None`, each such address is added to
    /// the interface that is in the same subnet.
    pub interface: Option<String>,
    /// Addresses that specify their own interface, each with the name of that interface.
    pub own_interfaces: Vec<(IpAddr, String)>,
}

impl AddressConfig {
    /// Returns the interface that is specified for this particular address, ignoring the default `interface`.
    pub(crate) fn own_interface(&self, ip: IpAddr) -> Option<&str> {
        self.own_interfaces.iter().find(|(address, _)| *address == ip).map(|(_, name)| name.as_str())
    }

    /// Returns the name of the interface that is configured for an address.
    pub(crate) fn named_interface(&self, ip: IpAddr) -> Option<&str> {
        self.own_interface(ip).or(self.interface.as_deref())
    }

    /// Returns a checksum that is the same for the same addresses in any order.
    pub(crate) fn digest(&self) -> u32 {
        let hash = |address: &Network| fnv1a(FNV_START, address.ip.to_string().as_bytes()) as u32;
        self.addresses.iter().map(hash).fold(0, u32::wrapping_add)
    }

    /// Returns the addresses that are missing from `other`, or are on a different interface in `other`. Returns `None`
    /// if there are no such addresses.
    fn without(&self, other: &AddressConfig) -> Option<Arc<AddressConfig>> {
        let is_kept = |address: &Network| {
            self.named_interface(address.ip) == other.named_interface(address.ip)
                && other.addresses.iter().any(|it| it.ip == address.ip)
        };
        let addresses: Vec<Network> =
            self.addresses.iter().copied().filter(|address| !is_kept(address)).collect();
        (!addresses.is_empty()).then(|| Arc::new(AddressConfig { addresses, ..self.clone() }))
    }
}

/// Operation on the floating addresses that the caller has to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressStep {
    /// Check whether this host could hold the addresses.
    Inspect,
    /// Verify that this host still has the addresses. With `renews`, also renew them so that they expire by `gone_by`
    /// (see [`address_lifetime`]). With `announces`, also send gratuitous ARP. A missing address triggers both.
    Hold {
        gone_by: Moment,
        renews: bool,
        announces: bool,
    },
    Remove,
    /// Close the connections from this host to a floating address that it no longer has, if they also use that address
    /// as their source. Such a connection can no longer send, and the program that uses it would hang for about 15
    /// minutes.
    Disconnect,
}

/// Operation on the floating addresses of an election. The caller has to execute it immediately, and pass the result to
/// `Scripts::finish_address_step`.
#[derive(Debug)]
pub struct AddressTask {
    pub election: Text,
    pub config: Arc<AddressConfig>,
    pub step: AddressStep,
}

/// Result of an [`AddressTask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressResult {
    /// The step has succeeded without renewing the addresses. For [`AddressStep::Hold`], either no renewal was needed,
    /// or too little of the lease remained.
    Done,
    Held {
        lifetime: Duration,
        was_missing: bool,
    },
    /// This host cannot hold the addresses, for this reason.
    Unfit(AddressObstacle),
    /// The kernel has rejected the change, for a reason that `AddressStep::Inspect` cannot detect in advance.
    Refused,
}

/// Returns the longest lifetime that can be given to an address so that the kernel removes it by `gone_by`. The
/// lifetime is in whole seconds. If it is zero, the address must not be added.
pub fn address_lifetime(gone_by: Moment, now: Moment) -> Duration {
    MAX_ADDRESS_LIFETIME.min(Duration::from_secs(gone_by.since(now + ADDRESS_EXPIRY_DELAY).as_secs()))
}

/// Returns the latest time at which the addresses can be renewed, for a lease that ends at `held_until`. Renewing at
/// this time makes the best use of the lease. The kernel accepts only whole seconds, so at other times the lifetime has
/// to be rounded down.
fn last_renewal_time(held_until: Moment) -> Moment {
    let needed = MIN_ADDRESS_LIFETIME + ADDRESS_EXPIRY_DELAY + LAST_RENEWAL_MARGIN;
    Moment::from_start(held_until.since_start().saturating_sub(needed))
}

#[derive(Debug, Default)]
pub(crate) struct AddressSchedule {
    /// Addresses that may be on this host, and have to be removed before the votes are released.
    pub(crate) present: Option<Arc<AddressConfig>>,
    /// Addresses that were removed last. They are kept here until the local connections to them have been closed.
    pub(crate) removed: Option<Arc<AddressConfig>>,
    /// Time by which the kernel will have expired the addresses in `present`, even if the agent fails to remove them.
    gone_at: Moment,
    /// End of the lifetime of the addresses. `None` unless the last renewal has succeeded.
    pub(crate) expires: Option<Moment>,
    /// Time of the last renewal that has succeeded.
    renewed: Moment,
    /// Time of the leader's last check.
    checked: Moment,
    /// Time of the next regular check or inspection.
    due: Window,
    /// Earliest time of the next removal, after one has failed.
    removal_due: Moment,
    /// Start of the current series of announcements, and the time of the next one.
    announcements: (Moment, Moment),
    /// Time of the last announcement.
    announced: Option<Moment>,
    reunions: u32,
    /// Time at which [`AddressSchedule::tick`] must be called next. It is also called whenever the lease is renewed.
    pub(crate) deadline: Moment,
    /// Time of the last call of [`AddressSchedule::record_run`].
    last_run: Moment,
    /// Time at which the agent last resumed after a stall. Only stalls while this host had the addresses are recorded.
    stalled_until: Option<Moment>,
    /// Reason why this host cannot hold the addresses.
    pub(crate) obstacle: Option<AddressObstacle>,
}

impl AddressSchedule {
    /// Creates a schedule that begins by removing the addresses, which a killed agent may have left behind.
    pub(crate) fn new(config: Option<Arc<AddressConfig>>) -> AddressSchedule {
        AddressSchedule { present: config, ..AddressSchedule::default() }
    }

    /// Returns whether this host holds exactly the addresses in `config`. If `config` is `None`, returns whether it
    /// holds none.
    pub(crate) fn holds_addresses(&self, config: Option<&Arc<AddressConfig>>) -> bool {
        self.present.as_ref() == config && self.expires.is_some() == config.is_some()
    }

    pub(crate) fn has_no_addresses(&self) -> bool {
        self.present.is_none()
    }

    /// Returns whether another program has put one of the addresses on this host.
    pub(crate) fn is_taken_by_other_program(&self) -> bool {
        self.obstacle == Some(AddressObstacle::TakenByProgram)
    }

    /// Returns whether the agent is waiting to see if another program, such as keepalived, adds back the addresses that
    /// the agent has just removed.
    pub(crate) fn awaits_other_program(&self, now: Moment) -> bool {
        self.is_taken_by_other_program() && !self.due.is_open(now)
    }

    /// Begins a new series of announcements with the leader's next check.
    pub(crate) fn restart_announcements(&mut self, now: Moment) {
        self.announcements = (now, now);
    }

    /// Detects a stall of the agent by comparing `now` with the time at which this schedule was due to run. Call this
    /// before each tick, and before handling the result of a step.
    pub(crate) fn record_run(&mut self, now: Moment) {
        let expected = self.deadline.max(std::mem::replace(&mut self.last_run, now));
        if self.expires.is_some() && now >= expected + MIN_STALL {
            self.stalled_until = Some(now);
        }
    }

    pub(crate) fn has_just_stalled(&self, now: Moment) -> bool {
        self.stalled_until.is_some_and(|at| now < at + STALL_AFTERMATH)
    }

    /// Returns when and why an address was lost, after an [`AddressStep::Hold`] has found it missing. If the address
    /// had not expired yet, another program has removed it. If it had expired, the agent must have been frozen: a
    /// running agent renews or removes an address before it expires.
    pub(crate) fn explain_missing_address(&self, now: Moment) -> Loss {
        let expires = self.expires.unwrap_or(now);
        if now + EARLY_EXPIRY < expires {
            Loss { at: self.renewed.max(now.minus(CHECK_INTERVAL)), cause: LapseCause::OtherProgram }
        } else {
            Loss { at: expires.min(now), cause: LapseCause::Stall }
        }
    }

    /// Returns the time of the leader's next check.
    fn next_check_time(&self, held_until: Moment) -> Window {
        let last_renewal = last_renewal_time(held_until);
        if self.checked < last_renewal { self.due.not_after(last_renewal) } else { self.due }
    }

    fn needs_renewal(&self, gone_by: Moment, now: Moment) -> bool {
        let Some(expires) = self.expires else { return true };
        let gain = (now + address_lifetime(gone_by, now)).since(expires);
        let is_regular = now >= self.renewed + RENEWAL_INTERVAL && gain >= MIN_ADDRESS_LIFETIME;
        let is_urgent = expires.since(now) < LIFETIME_RESERVE && !gain.is_zero();
        is_regular || is_urgent
    }

    /// Returns the next operation on the addresses, if one is due. `safeguard` is `None` if this host should not have
    /// the addresses.
    pub(crate) fn tick(
        &mut self,
        config: Option<&Arc<AddressConfig>>,
        safeguard: Option<Safeguard>,
        votes: &ElectionResult,
        budget: &ArpBudget,
        now: Moment,
    ) -> Option<AddressTask> {
        let task = |config: &Arc<_>, step| {
            Some(AddressTask { election: votes.name.clone(), config: Arc::clone(config), step })
        };
        let is_wanted = safeguard.is_some();
        let has_expired = self.expires.is_none_or(|at| now >= at);
        // A leader that steps down keeps its addresses while `stop` runs, because its successor waits. If another member
        // leads already, adding expired addresses again would only take the clients away from that member.
        let is_replaced = votes.has_other_leader || votes.resignation == Some(Reason::AnotherLeader);
        let is_given_up = has_expired && is_replaced;
        let may_renew = is_wanted && !is_given_up && !address_lifetime(votes.held_until, now).is_zero();
        let has_lapsed = has_expired && !may_renew;
        if is_wanted && has_lapsed && self.expires.is_some() {
            let cause = if self.has_just_stalled(now) { LapseCause::Stall } else { LapseCause::LateVotes };
            log::warn!(target: "agent", "Election '{}': the address has expired, because {cause}", votes.name);
        }
        let unwanted =
            self.present.as_ref().and_then(|present| match config.filter(|_| is_wanted && !has_lapsed) {
                // After a reload, remove only the addresses that are no longer configured, so that the others stay up.
                Some(config) => present.without(config),
                None => {
                    self.expires = None;
                    Some(Arc::clone(present))
                }
            });
        if let Some(unwanted) = unwanted {
            self.deadline = self.removal_due;
            return task(&unwanted, AddressStep::Remove).filter(|_| now >= self.removal_due);
        }
        let Some(config) = config else {
            self.deadline = Moment::NEVER;
            self.obstacle = None;
            return None;
        };
        if std::mem::replace(&mut self.reunions, votes.reunions) != votes.reunions {
            // A voter is reachable again, so a partition may have healed. Announce the addresses again, because the
            // hosts on the other side have missed the earlier announcements.
            self.restart_announcements(now);
        }
        let held_until = votes.held_until;
        let is_new = self.present.as_ref() != Some(config);
        let gone_by = safeguard.map_or(held_until, |it| it.gone_by(held_until, now));
        // Shorten the lifetime of the addresses if they would outlive the lease. This can happen after a reload has
        // lowered `stop_time` or disabled `pair`.
        let is_too_long = gone_by < self.gone_at;
        if may_renew && (is_new || is_too_long || self.next_check_time(held_until).is_open(now)) {
            let renews = is_new || is_too_long || self.needs_renewal(gone_by, now);
            let (since, next) = &mut self.announcements;
            let announces =
                now >= *next && self.announced.is_none_or(|at| now >= at + budget.announcement_interval());
            if announces {
                self.announced = Some(now);
                *next = now + now.since(*since).min(MAX_ANNOUNCEMENT_INTERVAL);
            }
            self.present = Some(Arc::clone(config));
            self.gone_at = gone_by;
            self.checked = now;
            self.due = Window::around(now, CHECK_INTERVAL);
            return task(config, AddressStep::Hold { gone_by, renews, announces });
        } else if self.present.is_none() && self.due.is_open(now) {
            self.due = Window::around(now, INSPECTION_INTERVAL);
            return task(config, AddressStep::Inspect);
        }
        self.deadline = if may_renew {
            self.next_check_time(held_until).end
        } else {
            self.expires.unwrap_or(self.due.end)
        };
        None
    }

    pub(crate) fn finish_step(&mut self, task: &AddressTask, result: AddressResult, now: Moment) {
        match (task.step, result) {
            (AddressStep::Remove, _) if result == AddressResult::Done || now >= self.gone_at => {
                self.present = self.present.take().and_then(|all| all.without(&task.config));
                self.removed = Some(Arc::clone(&task.config));
                let delay =
                    if self.is_taken_by_other_program() { OTHER_PROGRAM_DELAY } else { Duration::ZERO };
                self.due = Window::at(now + delay);
                self.expires = self.expires.filter(|_| self.present.is_some());
            }
            (AddressStep::Remove, _) => self.removal_due = now + CHECK_INTERVAL,
            (_, AddressResult::Held { lifetime, was_missing }) => {
                if was_missing {
                    self.announced = Some(now);
                    self.restart_announcements(now);
                }
                self.renewed = now;
                self.expires = Some(now + lifetime);
                self.obstacle = None;
            }
            (_, AddressResult::Unfit(obstacle)) => {
                if self.obstacle.replace(obstacle) != Some(obstacle) {
                    log::warn!(target: "agent", "Election '{}': this member cannot lead, because {obstacle}", task.election);
                }
            }
            (AddressStep::Inspect, _) => self.obstacle = None,
            (AddressStep::Hold { .. } | AddressStep::Disconnect, _) => {}
        }
    }
}
