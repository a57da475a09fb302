//! The situations in which the law makes no promise. The observer recognises them by what has happened to the hosts and
//! to their syncs, and not by what the members have stored or decided.
//!
//! Each exception names its row in `serf help events are missed`. An exception can hide a flaw, so each has a ceiling
//! for the share of the obligations that it excuses.

use crate::tally::Tally;

/// Counter of all obligations, with or without an exception.
pub(crate) const OBLIGATIONS: &str = "obligations";
/// Number of obligations by which a counter may exceed its share, so that one unusual schedule does not fail a small
/// batch. A schedule has about 200.
const ALLOWANCE: f64 = 150.0;

/// Counter of all schedules.
pub(crate) const SCHEDULES: &str = "schedules";
/// Counter of the schedules with a merge and restarts in which an event was lost or ran early, although no [`Exception`]
/// applies. Restarted hosts can misdate a merge in more ways than the observer models. Row: *while a member is off*.
pub(crate) const MISDATED_MERGES: &str = "schedules with a misdated merge";
/// Maximum share of [`MISDATED_MERGES`] in percent. The usual share is 0.06 %, and a small batch may have none.
const MAX_MISDATED_MERGES: f64 = 0.3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exception {
    /// The member has run a later event of the same name instead, and both events permit coalescing
    /// (`serf help send a user event`).
    Coalesced,
    /// The event was sent while the member was joining, or the member has moved away since. Row: *a join or merge*.
    NoDuty,
    /// The member may lose the event, because all agents that have stored it have stopped. Row: *all agents*.
    Unstored,
    /// The event was sent so close to the join that the clocks cannot decide. Row: *a join or merge*.
    CloseToJoin,
    /// A member could not date the broadcast, so Lamport times have judged it, there and where its syncs took it.
    /// Row: *has just restarted*.
    InDoubt,
    /// The member may lose the event, because it cannot tell for how long it was stopped. It has restarted, and either
    /// the sender had been stopped since before the member joined, or the member has joined through such a host.
    /// Row: *has just restarted*.
    UnknownDowntime,
    /// The member may run an event of another cluster, because a moved host has brought a clock of that cluster along:
    /// it has returned, has moved like the sender, or has first met an agent that had just started. Row: *cloned, or
    /// moved*.
    CarriedClock,
    /// The member may lose the event, because a restarted member has first met a member of another cluster. It then
    /// assumes that it was moved, so the two clusters remain separate parts until two other members sync. If it restarts
    /// again before that, it also loses the events that it has missed in its own part. Row: *meets a new host
    /// first*.
    StrangerFirst,
    /// The member may lose an event that was sent after a merge, because it has learned of the merge from a member that
    /// did not know its time either, or that the event was not due for. Row: *while a member is off*.
    MissedMerge,
    /// The member may run an event from before the first sync with the sender's cluster, because a table in one
    /// cluster already listed a host of the other. This happens if a host is reinstalled before it counts as failed.
    /// Row: *reinstalled*.
    ListedBeforeSync,
    /// The member may run an event again, because it has run the event without a date, and has then restarted before
    /// its first sync. A delay of that sync makes the event seem newer than the restart. Row: *reinstalled*.
    RestartBeforeSync,
}

/// Counters of an exception, with their maximum shares of all obligations in percent.
pub(crate) struct Account {
    exception: Exception,
    /// The obligations to which the exception applies.
    pub excused: (&'static str, f64),
    /// The excused obligations that were in fact not met.
    pub unmet: (&'static str, f64),
}

macro_rules! account {
    ($exception:ident, $excused:literal, $unmet:literal) => {
        Account {
            exception: Exception::$exception,
            excused: (concat!("excused: ", stringify!($exception)), $excused),
            unmet: (concat!("excused and not met: ", stringify!($exception)), $unmet),
        }
    };
}

/// The ceilings are about a third above the shares in 2,000 schedules.
const ACCOUNTS: &[Account] = &[
    account!(Coalesced, 1.3, 1.3),
    account!(NoDuty, 4.3, 0.0),
    account!(Unstored, 4.2, 4.2),
    account!(CloseToJoin, 9.0, 0.22),
    account!(InDoubt, 0.03, 0.03),
    account!(UnknownDowntime, 0.5, 0.02),
    account!(CarriedClock, 1.7, 0.13),
    account!(StrangerFirst, 1.2, 0.25),
    account!(MissedMerge, 0.6, 0.03),
    account!(ListedBeforeSync, 0.55, 0.14),
    account!(RestartBeforeSync, 0.0, 0.0),
];

impl Exception {
    pub(crate) fn account(self) -> &'static Account {
        ACCOUNTS.iter().find(|account| account.exception == self).expect("each exception has an account")
    }
}

/// Returns the counters of a batch of schedules that exceed their ceilings.
pub(crate) fn above_ceiling(tally: &Tally) -> Vec<&'static str> {
    let total = tally.get(OBLIGATIONS);
    let counters = ACCOUNTS.iter().flat_map(|account| [account.excused, account.unmet]);
    let is_above =
        |(name, percent): &(&str, f64)| tally.get(name) as f64 > total as f64 * percent / 100.0 + ALLOWANCE;
    let has_many_misdated =
        tally.get(MISDATED_MERGES) as f64 > tally.get(SCHEDULES) as f64 * MAX_MISDATED_MERGES / 100.0;
    counters
        .filter(is_above)
        .map(|(name, _)| name)
        .chain(has_many_misdated.then_some(MISDATED_MERGES))
        .collect()
}

#[test]
fn ceiling_is_exceeded_by_an_exception_that_excuses_every_loss() {
    let mut tally = Tally::default();
    tally.add(OBLIGATIONS, 10_000);
    assert_eq!(above_ceiling(&tally), [""; 0]);
    let (name, _) = Exception::MissedMerge.account().unmet;
    tally.add(name, 200);
    assert_eq!(above_ceiling(&tally), [name]);
}

#[test]
fn one_misdated_merge_is_too_many_for_a_small_batch() {
    let mut tally = Tally::default();
    tally.add(SCHEDULES, 100);
    tally.count(MISDATED_MERGES);
    assert_eq!(above_ceiling(&tally), [MISDATED_MERGES]);
    tally.add(SCHEDULES, 1900);
    assert_eq!(above_ceiling(&tally), [""; 0]);
}
