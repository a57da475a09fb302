//! Finds the past events that a join leaves members unable to date, and marks them with their exceptions.

use super::{Contact, Duty, Exception, Listing, Observer, Readings, StayId};
use serf::messaging::events::event_rule::CLOCK_TOLERANCE;
use serf::model::Moment;

impl Observer {
    /// Finds the past events in the cluster of `contact` that members cannot recognise as past after the join.
    pub(super) fn excuse_past_events(&mut self, contact: StayId, joiner: StayId) {
        let joiners_clocks = self.cluster_clocks(joiner);
        let have_same_clock = self.cluster_clocks(contact).shares_clock_with(&joiners_clocks);
        let cluster = self.stays[contact].possible_cluster;
        let joining_cluster = self.stays[joiner].possible_cluster;
        let listed_since = self.first_listing(contact, joiner);
        for stay in self.stays.iter_mut().filter(|stay| stay.possible_cluster == joining_cluster) {
            stay.join_began = listed_since.min(self.now);
        }
        for event in self.events.iter_mut().filter(|event| self.stays[event.stay].possible_cluster == cluster)
        {
            let is_carried = event.readings.shares_clock_with(&joiners_clocks);
            for stay in self.stays.iter().filter(|stay| !stay.is_over) {
                let is_joining = stay.possible_cluster == joining_cluster;
                let exception = match is_joining {
                    _ if is_carried && (is_joining || stay.possible_cluster == cluster) => {
                        Exception::CarriedClock
                    }
                    true if have_same_clock => Exception::CarriedClock,
                    true if event.sent >= listed_since => Exception::ListedBeforeSync,
                    true if event.sent + CLOCK_TOLERANCE >= stay.join_began => Exception::CloseToJoin,
                    _ => continue,
                };
                event.excuse_run(stay.member, exception);
            }
        }
    }

    /// Returns the time from which a table in the cluster of one stay has listed a member in the cluster of the other.
    fn first_listing(&self, contact: StayId, joiner: StayId) -> Moment {
        // The events of a lone agent stay foreign in any case, because the agent gives up its clock.
        if self.stays[contact].contact == Contact::Never {
            return Moment::NEVER;
        }
        let cluster = |id: StayId| self.stays[id].possible_cluster;
        let lists = |listing: &Listing, owner, listed| {
            cluster(listing.owner) == cluster(owner) && cluster(listing.listed) == cluster(listed)
        };
        let counts = |listing: &&Listing| lists(listing, joiner, contact) || lists(listing, contact, joiner);
        self.listings.iter().filter(counts).map(|listing| listing.since).min().unwrap_or(Moment::NEVER)
    }

    /// Finds the events that the receiver of a state cannot date correctly with the clocks that are new to it.
    pub(super) fn excuse_unclear_dates(&mut self, receiver: StayId, stream: u64) {
        let state = &self.streams[&stream];
        let stay = &self.stays[receiver];
        let new_clocks = state.readings.without(&stay.readings).without(&stay.former_readings);
        let are_strangers = !state.readings.shares_clock_with(&stay.readings);
        let is_established = state.contact == Contact::SinceStart;
        let lists_sender = |listing: &&Listing| listing.owner == receiver && listing.listed == state.sender;
        let listing = self.listings.iter().find(lists_sender).filter(|_| is_established);
        for event in self.events.iter_mut().filter(|event| event.readings.shares_clock_with(&new_clocks)) {
            let sender = &self.stays[state.sender];
            if are_strangers
                || event.sent < sender.misdated_merge
                || event.duty(sender.member) != Duty::Run(None)
            {
                event.excuse_loss(stay.member, Exception::MissedMerge);
            }
            let exception = if event.sent + CLOCK_TOLERANCE >= stay.join_began {
                Exception::CloseToJoin
            } else if listing.is_some_and(|listing| listing.since <= event.sent) {
                Exception::ListedBeforeSync
            } else {
                continue;
            };
            // The other members of the receiver's part adopt its time of the join.
            for other in self.stays.iter().filter(|other| other.part == stay.part) {
                event.excuse_run(other.member, exception);
            }
        }
    }

    /// Finds the events that the receiver of a state cannot date correctly with a clock that it has taken from a
    /// restarted member. The first member that has the clock running determines the receiver's time of the merge.
    pub(super) fn excuse_late_confirmation(&mut self, receiver: StayId, stream: u64) {
        let state = &self.streams[&stream];
        let stay = &self.stays[receiver];
        let running = state.readings.except(&state.estimates);
        let confirmed = running.without(&running.except(&stay.borrowed));
        let sender = self.stays[state.sender].member;
        for event in self.events.iter_mut().filter(|event| event.readings.shares_clock_with(&confirmed)) {
            if matches!(event.duty(sender), Duty::Skip(_)) {
                event.excuse_loss(stay.member, Exception::MissedMerge);
            }
        }
    }

    /// Records whether the receiver of a state gets too late a time for a merge, which it will then pass on.
    pub(super) fn note_misdated_merge(&mut self, receiver: StayId, stream: u64) {
        let state = &self.streams[&stream];
        let sender = &self.stays[state.sender];
        let stay = &self.stays[receiver];
        let new_clocks = state.readings.without(&stay.readings);
        if new_clocks.is_empty() {
            return;
        }
        let are_strangers = !state.readings.shares_clock_with(&stay.readings);
        let is_late = are_strangers && stay.certain_cluster == sender.certain_cluster;
        let misdated = if is_late { self.now } else { sender.misdated_merge };
        // A member from a later merge dates the clocks of an earlier one by its own merge.
        let united = |other| self.united.get(&(receiver, other)).copied();
        let earliest_merge =
            new_clocks.clocks().filter_map(|founder| united(self.stay_of_process[&founder])).min();
        let later_merge =
            united(state.sender).filter(|at| earliest_merge.is_some_and(|earliest| earliest < *at));
        let stay = &mut self.stays[receiver];
        stay.misdated_merge = stay.misdated_merge.max(misdated).max(later_merge.unwrap_or_default());
    }

    /// Finds the events whose clocks a host can no longer pass on, because it has just changed sides.
    pub(super) fn excuse_given_up_clocks(&mut self, id: StayId) {
        let given_up = &self.stays[id].former_readings;
        // The host itself learns the clocks that it still lacks only as those of another cluster.
        for event in self.events.iter_mut().filter(|event| !event.readings.without(given_up).is_empty()) {
            if event.readings.shares_clock_with(given_up) {
                event.excuse_loss(self.stays[id].member, Exception::StrangerFirst);
            }
        }
        for stay in self.stays.iter().filter(|stay| !stay.is_over) {
            let unknown = given_up.without(&stay.readings).without(&stay.former_readings);
            for event in self.events.iter_mut().filter(|event| event.readings.shares_clock_with(&unknown)) {
                event.excuse_loss(stay.member, Exception::StrangerFirst);
            }
        }
    }

    /// Returns all clocks that the processes in the cluster of this stay have or have had.
    fn cluster_clocks(&self, id: StayId) -> Readings {
        let mut clocks = Readings::default();
        for stay in self.possible_members(id) {
            clocks.absorb(&stay.readings);
            clocks.absorb(&stay.former_readings);
        }
        clocks
    }
}
