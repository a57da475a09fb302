//! The situations in which the law makes no promise. The observer recognises them by what has happened to the hosts and
//! to their syncs, and not by what the members have stored or decided.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exception {
    /// The member has run a later event of the same name instead, and both events permit coalescing.
    Coalesced,
    /// The event was sent so close to the join that the time for which a sync was in transit decides. That is
    /// milliseconds, unless TCP had to repeat a segment.
    TransitTime,
    /// The member may lose the event, because it cannot tell for how long it was stopped. It has restarted, and either
    /// the sender had been stopped since before the member joined, or the member has joined through such a host.
    UnknownDowntime,
    /// The member may run an event of another cluster, because a moved host has brought a clock of that cluster along:
    /// it has returned, has moved like the sender, or has first met an agent that had just started.
    CarriedClock,
    /// The member may lose the event, because a restarted member has first met a member of another cluster. It then
    /// assumes that it was moved, so the two clusters remain separate parts until two other members sync. If it restarts
    /// again before that, it also loses the events that it has missed in its own part.
    StrangerFirst,
    /// The member may lose an event that was sent after a merge, because it has learned of the merge from a member that
    /// did not know its time either, or that the event was not due for.
    MissedMerge,
    /// The member may run an event from before the first sync with the sender's cluster, because a table in one
    /// cluster already listed a host of the other. This happens if a host is reinstalled before it counts as failed.
    ListedBeforeSync,
}

impl Exception {
    /// Returns the name of the counter for the obligations to which the exception applies.
    pub(crate) fn excused_counter(self) -> &'static str {
        match self {
            Exception::Coalesced => "excused: Coalesced",
            Exception::TransitTime => "excused: TransitTime",
            Exception::UnknownDowntime => "excused: UnknownDowntime",
            Exception::CarriedClock => "excused: CarriedClock",
            Exception::ListedBeforeSync => "excused: ListedBeforeSync",
            Exception::MissedMerge => "excused: MissedMerge",
            Exception::StrangerFirst => "excused: StrangerFirst",
        }
    }

    /// Returns the name of the counter for the excused obligations that were in fact not met.
    pub(crate) fn needed_counter(self) -> &'static str {
        match self {
            Exception::Coalesced => "excused and not met: Coalesced",
            Exception::TransitTime => "excused and not met: TransitTime",
            Exception::UnknownDowntime => "excused and not met: UnknownDowntime",
            Exception::CarriedClock => "excused and not met: CarriedClock",
            Exception::ListedBeforeSync => "excused and not met: ListedBeforeSync",
            Exception::MissedMerge => "excused and not met: MissedMerge",
            Exception::StrangerFirst => "excused and not met: StrangerFirst",
        }
    }
}
