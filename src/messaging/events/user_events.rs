//! The state of user events that several threads share: the Lamport clock, the recent events in `event_store`, and
//! `event_rule`, which decides which of the new events are delivered.

use super::cluster_clocks::ClockComparison;
use super::event_memory::{ClusterRecord, EventMemory};
use super::event_rule::{Arrival, EventRule, PastEvents, PeerClocks, SkipReason};
#[cfg(any(test, feature = "internals"))]
pub use super::event_store::MAX_BYTES;
pub use super::event_store::{EVENT_BUFFER_SIZE, MAX_EVENTS};
use super::event_store::{EventStore, Refusal};
use crate::model::{
    Ceilings, ClusterAttachment, LamportClock, LamportTime, Lock, Moment, Stamp, Text, UserEvent,
};
use crate::telemetry::counters;
use crate::wire::message::EventHistory;
use crate::wire::serf_encoded_size;
use fastrand::Rng;
use std::borrow::Cow;
use std::sync::Arc;

/// Hard limit on the combined size of an event's name and payload, in bytes. The configuration cannot raise it (Serf's
/// `UserEventSizeLimit`).
pub const EVENT_SIZE_CEILING: usize = 9 * 1024;

/// Error for a user event that is too large. Each variant holds the limit in bytes. The messages match Serf's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventTooLarge {
    /// The name and the payload exceed the limit.
    #[error("user event exceeds configured limit of {0} bytes before encoding")]
    Text(usize),
    /// The encoded event exceeds the limit.
    #[error("encoded user event exceeds configured limit of {0} bytes after encoding")]
    Encoded(usize),
}

/// Result of storing an event from a sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncedEvent {
    New(Arc<UserEvent>),
    /// The event is too old to tell whether it was received before. It has to be reported as skipped.
    TooOld,
    /// The event is a duplicate, is invalid, or has been reported before.
    Ignored,
}

/// Settings of [`UserEvents`].
#[derive(Clone, Debug)]
pub struct UserEventSettings {
    /// Maximum size of the events that this agent sends, in bytes (see [`serf_encoded_size`]).
    pub size_limit: usize,
    pub ceilings: Ceilings,
    pub past_events: PastEvents,
    /// Fingerprints of the keys, starting with the primary key. Empty without encryption.
    pub keys: Vec<u32>,
    /// State from the snapshot of the previous process.
    pub memory: EventMemory,
}

#[cfg(any(test, feature = "internals"))]
impl Default for UserEventSettings {
    /// Returns the settings of an agent that has no configuration, no encryption key and no snapshot.
    fn default() -> UserEventSettings {
        UserEventSettings {
            size_limit: 512,
            ceilings: Ceilings::default(),
            past_events: PastEvents::Skip,
            keys: Vec::new(),
            memory: EventMemory::default(),
        }
    }
}

/// User events that this agent has received or sent, and their Lamport clock. Three threads share this state through
/// clones: `serf-probe` adds events received in datagrams, `serf-events` adds local events and events received by
/// push/pull, and `serf-sync` compares the clocks of the cluster and sends the events to other members.
#[derive(Clone, Debug)]
pub struct UserEvents(Arc<Lock<State>>);

#[derive(Debug)]
struct State {
    clock: LamportClock,
    store: EventStore,
    /// Whether an event handler or an RPC stream receives user events.
    has_receivers: bool,
    /// Rule that decides which events are delivered locally. Events that it skips are still stored, because another
    /// member may need them, and this agent may have the only copy.
    rule: EventRule,
    size_limit: usize,
}

impl UserEvents {
    /// Creates an empty store.
    pub fn new(settings: UserEventSettings, now: Moment, rng: &mut Rng) -> Self {
        let UserEventSettings { size_limit, ceilings, past_events, keys, mut memory } = settings;
        let clock = LamportClock::new(ceilings);
        // Discard implausibly high Lamport times, so that a damaged snapshot cannot make the agent skip all future
        // events.
        if !clock.is_within_ceiling(memory.handled.floor().previous(), now) {
            memory.handled = Default::default();
        }
        if !clock.is_within_ceiling(memory.cluster.min_time.previous(), now) {
            memory.cluster.min_time = LamportTime::ZERO;
        }
        UserEvents(Arc::new(Lock::new(State {
            clock,
            store: EventStore::default(),
            has_receivers: false,
            rule: EventRule::new(memory, &keys, past_events, now, rng.fork()),
            size_limit: size_limit.min(EVENT_SIZE_CEILING),
        })))
    }

    /// Returns the Lamport time of the next event.
    pub fn lamport_time(&self) -> LamportTime {
        self.0.lock().clock.time()
    }

    /// Returns the stored events and all clocks, to send to another member. `query_ltime` is the query clock.
    pub fn history(&self, query_ltime: LamportTime, now: Moment) -> EventHistory {
        let state = &mut *self.0.lock();
        state.store.restore_stamps(|stamp| state.rule.clocks.has_running_clock_for(stamp));
        let events = state.store.to_vec();
        let cluster = Some(state.rule.view(&events, now));
        EventHistory { event_ltime: state.clock.time(), query_ltime, events, cluster }
    }

    /// Returns the memory used by the stored events, in bytes.
    pub fn memory_size(&self) -> usize {
        self.0.lock().store.memory_size()
    }

    /// Creates an event of this agent, which the caller delivers locally and broadcasts.
    pub fn create_event(
        &self,
        name: Text,
        payload: Vec<u8>,
        coalesce: bool,
        now: Moment,
    ) -> Result<UserEvent, EventTooLarge> {
        let mut state = self.0.lock();
        if name.len() + payload.len() > state.size_limit {
            return Err(EventTooLarge::Text(state.size_limit));
        }
        let stamp = state.rule.clocks.stamp_event(now);
        let event = UserEvent { ltime: state.clock.time(), name, payload, coalesce, stamp };
        if serf_encoded_size(&event.clone().into()) > state.size_limit {
            return Err(EventTooLarge::Encoded(state.size_limit));
        }
        state.clock.increment();
        // The Lamport time is later than that of all stored and evicted events, so the store accepts the event.
        let _ = state.insert(Cow::Borrowed(&event), now);
        Ok(event)
    }

    /// Stores an event from a broadcast. Returns the stored event if it is new.
    pub fn store_received(&self, event: Cow<'_, UserEvent>, now: Moment) -> Option<Arc<UserEvent>> {
        let mut state = self.0.lock();
        if !state.witness_event(&event, now) {
            return None;
        }
        state.insert(event, now).ok()
    }

    /// Remembers the timestamp of an event whose cluster clock is still unknown. The event is stored without the
    /// timestamp for now, and gets it back once this member has learned that clock.
    ///
    /// Restoring the timestamp matters for peers that later get the event in a sync. Without it, they would judge the
    /// event by its Lamport time alone, and might skip it as sent before their join.
    pub fn set_stamp_aside(&self, event: &UserEvent, stamp: Stamp) {
        self.0.lock().store.set_stamp_aside(event, stamp);
    }

    /// Stores an event from a sync.
    pub fn store_synced(&self, event: &UserEvent, now: Moment) -> SyncedEvent {
        let mut state = self.0.lock();
        if !state.witness_event(event, now) {
            return SyncedEvent::Ignored;
        }
        match state.insert(Cow::Borrowed(event), now) {
            Ok(event) => SyncedEvent::New(event),
            Err(Refusal::TooOld) if state.store.should_report(event) => SyncedEvent::TooOld,
            Err(_) => SyncedEvent::Ignored,
        }
    }

    /// Removes a new event that could not be delivered, so that a push/pull can deliver it later.
    pub fn remove_undelivered_event(&self, event: &Arc<UserEvent>) {
        self.0.lock().store.remove(event);
    }

    /// Decides whether a new event has to be delivered, or only stored for other members.
    pub fn check_deliverable(
        &self,
        event: &UserEvent,
        arrival: Arrival,
        now: Moment,
    ) -> Result<(), SkipReason> {
        self.0.lock().rule.check_deliverable(event, arrival, now)
    }

    /// Handles the clocks of another member at the start of a sync.
    pub fn merge_cluster_clocks(&self, mut peer_clocks: PeerClocks<'_>, now: Moment) -> ClockComparison {
        let mut state = self.0.lock();
        // If this sync is a join, this agent will from now on skip events with a lower Lamport time than the peer's
        // clock. Catch up with that clock first. Otherwise the agent would give its own new events low times, and skip
        // them.
        if !state.clock.witness(peer_clocks.event_ltime.previous(), now) {
            peer_clocks.event_ltime = LamportTime::ZERO;
        }
        state.rule.merge_cluster_clocks(peer_clocks, now)
    }

    pub fn cluster_attachment(&self) -> ClusterAttachment {
        self.0.lock().rule.clocks.cluster_attachment()
    }

    /// Records the fingerprint of the primary key after a change of the keyring.
    pub fn set_primary_key(&self, fingerprint: Option<u32>) {
        self.0.lock().rule.set_primary_key(fingerprint);
    }

    /// Returns the present time on the clock of the cluster, if this agent knows it.
    pub fn cluster_time(&self, now: Moment) -> Option<Stamp> {
        self.0.lock().rule.clocks.present(now)
    }

    /// Returns whether this agent knows the exact time of the cluster clock that `stamp` refers to. If not, the agent
    /// needs a sync before it can tell from the timestamp whether to run the event.
    pub fn has_running_clock_for(&self, stamp: Stamp) -> bool {
        self.0.lock().rule.clocks.has_running_clock_for(stamp)
    }

    /// Updates the clock of the cluster with the time of another member.
    pub fn witness_stamp(&self, stamp: Stamp, now: Moment) {
        self.0.lock().rule.witness(stamp, now);
    }

    /// Returns the state for the snapshot, if it has changed since the last call.
    pub fn take_cluster_record(&self, now: Moment) -> Option<ClusterRecord> {
        self.0.lock().rule.take_record(now)
    }

    pub fn set_has_receivers(&self, has_receivers: bool) {
        self.0.lock().has_receivers = has_receivers;
    }

    /// Returns whether any event handler or RPC stream is subscribed to user events. If none is, events can be
    /// processed in batches, which saves wake-ups.
    pub fn has_receivers(&self) -> bool {
        self.0.lock().has_receivers
    }

    /// Updates the Lamport clock with the clock of another member.
    pub fn witness_clock(&self, theirs: LamportTime, now: Moment) {
        // `theirs` is the Lamport time that the peer will give its next event, so the last time it has used is one
        // lower. `witness` rejects implausibly high times, and that error can be ignored.
        let _ = self.0.lock().clock.witness(theirs.previous(), now);
    }

    /// Returns when [`UserEvents::tick`] has to be called next.
    pub fn next_deadline(&self) -> Moment {
        self.0.lock().store.next_deadline()
    }

    /// Removes expired events.
    pub fn tick(&self, now: Moment) {
        self.0.lock().store.tick(now);
    }
}

impl State {
    /// Advances the Lamport clock past a received event. Returns false if the event's size or Lamport time is out of
    /// range.
    fn witness_event(&mut self, event: &UserEvent, now: Moment) -> bool {
        let is_valid = event.name.len() + event.payload.len() <= EVENT_SIZE_CEILING
            && self.clock.witness(event.ltime, now);
        if !is_valid {
            counters::REFUSED_OUT_OF_RANGE.inc();
        }
        is_valid
    }

    fn insert(&mut self, event: Cow<'_, UserEvent>, now: Moment) -> Result<Arc<UserEvent>, Refusal> {
        if let Some(stamp) = event.stamp {
            self.rule.witness(stamp, now);
        }
        let result = self.store.insert(event, now);
        if matches!(result, Err(Refusal::TooOld)) {
            counters::EVENTS_TOO_OLD.inc();
        }
        result
    }
}

#[cfg(test)]
impl UserEvents {
    /// Creates the store of an agent that starts without a snapshot.
    pub(crate) fn for_new_agent(size_limit: usize, rng: &mut Rng) -> UserEvents {
        let settings = UserEventSettings { size_limit, ..UserEventSettings::default() };
        UserEvents::new(settings, Moment::ZERO, rng)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messaging::events::event_rule::SyncReason;
    use crate::messaging::events::event_store::{EVENT_RETENTION, EXPIRY_DELAY, MAX_STALE_BYTES};
    use crate::model::Footprint;
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};
    use std::time::Duration;

    const NOW: Moment = Moment::ZERO;

    fn new_store(size_limit: usize) -> UserEvents {
        UserEvents::for_new_agent(size_limit, &mut Rng::with_seed(1))
    }

    fn event(ltime: u64, name: &str, payload: &str) -> UserEvent {
        UserEvent {
            ltime: LamportTime(ltime),
            name: name.into(),
            payload: payload.into(),
            coalesce: false,
            stamp: None,
        }
    }

    /// Receives an event, and returns whether it has to be delivered.
    fn is_delivered(events: &UserEvents, event: &UserEvent, now: Moment) -> bool {
        events
            .store_received(Cow::Borrowed(event), now)
            .is_some_and(|event| events.check_deliverable(&event, Arrival::Sync, now).is_ok())
    }

    /// Returns the number of stored events.
    fn stored(e: &UserEvents) -> usize {
        e.history(LamportTime::ZERO, NOW).events.len()
    }

    #[test]
    fn stamp_of_an_undated_event_is_passed_on_together_with_its_clock() {
        let sender = new_store(512);
        let receiver = UserEvents::for_new_agent(512, &mut Rng::with_seed(2));
        let mut event = sender.create_event("deploy".into(), Vec::new(), false, NOW).unwrap();
        let stamp = event.stamp.take().unwrap();
        assert!(is_delivered(&receiver, &event, NOW));
        receiver.set_stamp_aside(&event, stamp);
        let offered = || receiver.history(LamportTime::ZERO, NOW).events[0].stamp;
        assert_eq!(offered(), None);

        let theirs = sender.history(LamportTime::ZERO, NOW);
        let peer_clocks = PeerClocks {
            cluster: theirs.cluster.as_ref(),
            event_ltime: theirs.event_ltime,
            known_for: Duration::ZERO,
            sync_reason: SyncReason::Other,
            past_events: PastEvents::Skip,
        };
        receiver.merge_cluster_clocks(peer_clocks, NOW);
        assert_eq!(offered(), Some(stamp));
    }

    #[test]
    fn each_event_is_delivered_once() {
        let e = new_store(512);
        assert!(is_delivered(&e, &event(5, "deploy", "a"), NOW));
        assert!(!is_delivered(&e, &event(5, "deploy", "a"), NOW));
        assert!(
            is_delivered(&e, &event(5, "deploy", "b"), NOW),
            "another event with the same Lamport time was not delivered"
        );
        assert!(is_delivered(&e, &event(3, "deploy", "a"), NOW), "a late event was not delivered");
        assert_eq!(e.lamport_time(), LamportTime(6));
        let fired = e.create_event("x".into(), vec![], true, NOW).unwrap();
        assert_eq!(fired.ltime, LamportTime(6));
        assert!(!is_delivered(&e, &fired, NOW), "an event of this agent was delivered twice");
    }

    #[test]
    fn forgotten_event_is_new_again() {
        let e = new_store(512);
        let events = [(1, "a"), (2, "a"), (2, "b"), (3, "a")].map(|(time, name)| event(time, name, ""));
        let stored = events.each_ref().map(|event| e.store_received(Cow::Borrowed(event), NOW).unwrap());
        let bytes = e.memory_size();
        e.remove_undelivered_event(&stored[2]);
        e.remove_undelivered_event(&stored[2]);
        assert_eq!(e.memory_size(), bytes - stored[2].memory_size());
        assert_eq!(events.each_ref().map(|event| is_delivered(&e, event, NOW)), [false, false, true, false]);
        assert_eq!(e.memory_size(), bytes);
    }

    #[test]
    fn too_large_event_is_rejected_with_the_message_of_serf() {
        let e = new_store(512);
        let error = e.create_event("n".repeat(12).into(), vec![0; 501], true, NOW).unwrap_err();
        assert_eq!(error.to_string(), "user event exceeds configured limit of 512 bytes before encoding");
        // HashiCorp agents have the same limit.
        let error = e.create_event("big".into(), vec![0; 480], true, NOW).unwrap_err();
        assert_eq!(
            error.to_string(),
            "encoded user event exceeds configured limit of 512 bytes after encoding"
        );
        assert!(e.create_event("big".into(), vec![0; 479], true, NOW).is_ok());
        assert_eq!(stored(&e), 1);
    }

    #[test]
    fn burst_in_reverse_order_is_delivered_completely() {
        let e = new_store(512);
        let delivered = (1..=2000).rev().filter(|t| is_delivered(&e, &event(*t, "e", ""), NOW)).count();
        assert_eq!(delivered, 2000);
    }

    #[test]
    fn expired_events_are_removed_and_never_delivered_again() {
        let e = new_store(512);
        for t in 1..=2000 {
            is_delivered(&e, &event(t, "e", ""), NOW);
        }
        assert_eq!(e.next_deadline(), NOW + EVENT_RETENTION + EXPIRY_DELAY);
        let later = NOW + EVENT_RETENTION + Duration::from_secs(1);
        assert!(is_delivered(&e, &event(2001, "e", ""), later));
        assert_eq!(stored(&e), EVENT_BUFFER_SIZE);
        assert_eq!(e.next_deadline(), Moment::NEVER);
        assert!(!is_delivered(&e, &event(1000, "e", ""), later));
        assert!(!is_delivered(&e, &event(1999, "e", ""), later));
    }

    #[test]
    fn too_old_event_is_reported_by_the_first_sync_that_contains_it() {
        let e = new_store(512);
        for t in 1..=600 {
            is_delivered(&e, &event(t, "e", ""), NOW);
        }
        let later = NOW + EVENT_RETENTION + EXPIRY_DELAY;
        e.tick(later);
        let missed = event(1, "urgent", "");
        assert!(!is_delivered(&e, &missed, later));
        assert_eq!(e.store_synced(&missed, later), SyncedEvent::TooOld);
        assert_eq!(e.store_synced(&missed, later), SyncedEvent::Ignored);
        assert_eq!(e.store_synced(&event(1, "e", ""), later), SyncedEvent::Ignored);
    }

    #[test]
    fn memory_for_large_events_is_limited() {
        let e = new_store(9000);
        for t in 1..=2000 {
            is_delivered(&e, &event(t, "e", &"x".repeat(8000)), NOW);
        }
        assert!(e.memory_size() <= MAX_BYTES);
        assert!(!is_delivered(&e, &event(5000, "e", &"x".repeat(10_000)), NOW));
        assert!(
            !is_delivered(&e, &event(u64::MAX, "e", ""), NOW),
            "an implausible Lamport time was accepted"
        );
        assert_eq!(e.lamport_time(), LamportTime(2001));
    }

    #[test]
    fn expired_events_get_less_memory() {
        let e = new_store(9000);
        for t in 1..=150 {
            is_delivered(&e, &event(t, "e", &"x".repeat(8000)), NOW);
        }
        assert_eq!(stored(&e), 150);
        let later = e.next_deadline();
        assert_eq!(later, NOW + EVENT_RETENTION + EXPIRY_DELAY);
        e.tick(later);
        assert!(e.memory_size() <= MAX_STALE_BYTES && stored(&e) > 90, "{} bytes", e.memory_size());
        assert_eq!(e.next_deadline(), Moment::NEVER);
    }

    #[test]
    fn memory_for_tiny_events_is_limited() {
        let e = new_store(512);
        for i in 0..100_000 {
            is_delivered(&e, &event(1 + i / 500, &(i % 500).to_string(), ""), NOW);
        }
        let kept = stored(&e);
        assert!(kept < MAX_BYTES / size_of::<UserEvent>(), "{kept}");
        assert!(kept > 9_000, "{kept}");
    }

    fn join(events: &UserEvents, event_ltime: LamportTime) {
        let peer_clocks = PeerClocks {
            cluster: None,
            event_ltime,
            known_for: Duration::ZERO,
            sync_reason: SyncReason::JoinOfStranger,
            past_events: PastEvents::Skip,
        };
        events.merge_cluster_clocks(peer_clocks, NOW);
    }

    #[test]
    fn skipped_events_are_stored_for_other_members() {
        let e = new_store(512);
        join(&e, LamportTime(10));
        assert!(!is_delivered(&e, &event(9, "old", ""), NOW));
        assert!(is_delivered(&e, &event(10, "new", ""), NOW));
        assert_eq!(stored(&e), 2);
    }

    #[test]
    fn times_above_the_ceiling_exclude_no_events() {
        let mut memory = EventMemory::default();
        memory.cluster.min_time = LamportTime(u64::MAX);
        memory.handled.raise_floor(LamportTime(u64::MAX));
        let ceilings = Ceilings::default();
        let settings = UserEventSettings {
            size_limit: 512,
            ceilings,
            past_events: PastEvents::Skip,
            keys: Vec::new(),
            memory,
        };
        let e = UserEvents::new(settings, NOW, &mut Rng::with_seed(1));
        join(&e, LamportTime(u64::MAX));
        assert!(is_delivered(&e, &event(1, "new", ""), NOW));
        // Join a member whose Lamport clock has the highest valid value.
        join(&e, ceilings.max_lamport_time(NOW).next());
        assert!(!is_delivered(&e, &event(2, "old", ""), NOW));
    }

    proptest! {
        #[test]
        fn events_in_any_order_with_duplicates_are_delivered_once(times in proptest::collection::vec((1u64..60, 0u8..3), 1..200)) {
            let e = new_store(512);
            let mut delivered = std::collections::BTreeSet::new();
            for (t, which) in &times {
                if is_delivered(&e, &event(*t, &which.to_string(), ""), NOW) {
                    prop_assert!(delivered.insert((*t, *which)));
                }
            }
            prop_assert_eq!(delivered, times.into_iter().collect());
        }
    }
}
