//! Finds the past events that a join leaves members unable to date, and marks them with their exceptions.

use super::{Contact, Duty, Exception, Listing, MAX_TRANSIT_TIME, Observer, Readings, StayId};
use serf::model::Moment;

impl Observer {
    /// Finds the past events in the cluster of `contact` that members cannot recognise as past after the join.
    pub(super) fn excuse_past_events(&mut self, contact: StayId, joiner: StayId) {
        let joiners_clocks = self.cluster_clocks(joiner);
        let have_same_clock = self.cluster_clocks(contact).shares_clock_with(&joiners_clocks);
        let cluster = self.stays[contact].possible_cluster;
        let joining_cluster = self.stays[joiner].possible_cluster;
        let is_merge = [contact, joiner].iter().all(|id| self.stays[*id].contact == Contact::SinceStart);
        let joiners_lag = self.stays[joiner].readings.lag_behind(&joiners_clocks).filter(|_| is_merge);
        let listed_since = self.first_listing(contact, joiner);
        for stay in self.stays.iter_mut().filter(|stay| stay.possible_cluster == joining_cluster) {
            stay.join_began = listed_since.min(self.now);
        }
        for event in self.events.iter_mut().filter(|event| self.stays[event.stay].possible_cluster == cluster)
        {
            let is_carried = event.readings.shares_clock_with(&joiners_clocks);
            let lag = self.stays[contact].readings.lag_behind(&event.readings);
            for stay in self.stays.iter().filter(|stay| !stay.is_over) {
                let is_joining = stay.possible_cluster == joining_cluster;
                let exception = match lag {
                    _ if is_carried && (is_joining || stay.possible_cluster == cluster) => {
                        Exception::CarriedClock
                    }
                    _ if !is_joining => continue,
                    _ if have_same_clock => Exception::CarriedClock,
                    _ if event.sent + MAX_TRANSIT_TIME >= listed_since => Exception::ListedBeforeSync,
                    Some(lag) if lag <= MAX_TRANSIT_TIME => Exception::TransitTime,
                    Some(_) => Exception::LateContact,
                    // The members compute from both clocks for how long they have been together.
                    None if joiners_lag.is_some_and(|lag| event.sent + lag >= self.now) => {
                        Exception::LateContact
                    }
                    None => continue,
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
        // A lone agent does not adopt the time at which the others believe it to have joined.
        let is_mutual = self.stays[joiner].contact != Contact::Never;
        let counts = |listing: &&Listing| {
            lists(listing, joiner, contact) || is_mutual && lists(listing, contact, joiner)
        };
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
        let transit = self.now.since(state.sent);
        for event in self.events.iter_mut().filter(|event| event.readings.shares_clock_with(&new_clocks)) {
            if are_strangers || event.duty(self.stays[state.sender].member) != Duty::Run(None) {
                event.excuse_loss(stay.member, Exception::MissedMerge);
            }
            let exception = match new_clocks.lag_behind(&event.readings) {
                _ if event.sent + transit >= stay.join_began => Exception::TransitTime,
                _ if listing.is_some_and(|listing| listing.since <= event.sent) => {
                    Exception::ListedBeforeSync
                }
                Some(lag) if lag > MAX_TRANSIT_TIME => Exception::LateContact,
                _ => continue,
            };
            // The other members of the receiver's part adopt its time of the join.
            for other in self.stays.iter().filter(|other| other.part == stay.part) {
                event.excuse_run(other.member, exception);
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
