//! State that the threads of a member share, and functions that pass the output of their state machines to other
//! threads.

use super::channels::{Channels, EVENT_FETCH_INTERVAL, ToEvents, ToProbe, ToSync};
use super::net::datagrams::DatagramSender;
use super::snapshot::SnapshotSender;
use super::table::SharedTable;
use crate::election::SharedElections;
use crate::membership::{Effects, Members, Transmit};
use crate::messaging::events::user_events::UserEvents;
use crate::model::{LamportTime, Lock, Moment};
use crate::node::inputs::{DatagramInput, EventInput};
use crate::node::output::{FetchUrgency, Outgoing};
use crate::system::clock::Clock;
use crate::system::thread::StopFlag;
use crate::telemetry::counters;
use crate::wire::message::{Message, SerfMessage};
#[cfg(not(target_has_atomic = "64"))]
use portable_atomic::AtomicU64;
use std::sync::OnceLock;
#[cfg(target_has_atomic = "64")]
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum number of broadcasts that may wait in the channel of `serf-probe` without waking the thread. The thread
/// reads only a limited batch per wake-up. If more broadcasts piled up, some would miss its next scheduled send.
const MAX_UNFETCHED_BROADCASTS: usize = 32;

pub(crate) struct SharedState {
    pub(crate) table: SharedTable,
    /// Senders to the threads.
    pub(crate) channels: Channels,
    pub(crate) user_events: UserEvents,
    /// Queue lengths, and the Lamport time of queries.
    pub(crate) gauges: SharedGauges,
    /// Whether any seed (join address) may point to another agent rather than to this one. Updated by `serf-sync`.
    pub(crate) has_other_seeds: AtomicBool,
    /// Whether this member looks for others by multicast DNS.
    pub(crate) discovers_members: bool,
    pub(crate) elections: SharedElections,
    pub(crate) sender: DatagramSender,
    /// Sender to `serf-snapshot`. It is set when the member starts, if there is a snapshot.
    pub(crate) snapshot: OnceLock<SnapshotSender>,
    pub(crate) clock: Clock,
    /// End of the current burst of user events. An event that this member sends before this time belongs to the burst.
    pub(crate) event_burst_end: Lock<Moment>,
    /// Flag that is set as soon as the member begins to stop.
    pub(crate) is_stopping: StopFlag,
}

impl SharedState {
    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Returns the Lamport times of user events and of queries.
    pub(crate) fn lamport_times(&self) -> [LamportTime; 2] {
        [self.user_events.lamport_time(), self.gauges.query_time()]
    }

    /// Changes the membership table, and executes the resulting actions.
    pub(crate) fn change_members(&self, change: impl FnOnce(&mut Members, Moment, &mut Effects)) {
        let outgoing =
            self.table.write().apply_change(|members, effects| change(members, self.now(), effects));
        self.finish_table_change(outgoing);
    }

    /// Executes the actions that result from a change of the membership table. Also wakes `serf-probe`, so that it
    /// sends the new broadcasts and updates its deadlines.
    pub(crate) fn finish_table_change(&self, outgoing: Outgoing) {
        self.send_outgoing(outgoing);
        self.channels.probe.wake();
    }

    pub(crate) fn send_outgoing(&self, outgoing: Outgoing) {
        // Errors are ignored, because `DatagramSender` counts them, and a datagram can get lost in any case.
        self.send_outgoing_with(outgoing, |transmit| drop(self.sender.pack_and_send(transmit, &[])));
    }

    /// Carries out the actions in `outgoing`: calls `transmit` for each datagram, asks `serf-sync` to open the
    /// requested TCP streams, and wakes `serf-events` if there are new events.
    #[deny(unused_variables)]
    pub(crate) fn send_outgoing_with(&self, outgoing: Outgoing, transmit: impl FnMut(&Transmit)) {
        let Outgoing { transmits, streams, fetch_events } = outgoing;
        transmits.iter().for_each(transmit);
        for request in streams {
            if self.channels.sync.send(ToSync::OpenStream(request)).is_err() {
                counters::STREAMS_SKIPPED.inc();
            }
        }
        match fetch_events {
            FetchUrgency::Nothing => {}
            FetchUrgency::Soon => self.channels.events.ensure_awake_within(EVENT_FETCH_INTERVAL),
            FetchUrgency::Now => self.channels.events.wake(),
        }
    }

    pub(crate) fn send_datagram_inputs(&self, inputs: Vec<DatagramInput>) {
        for input in inputs {
            let is_user_event =
                matches!(input, DatagramInput::Broadcast(Message::Serf(SerfMessage::UserEvent(_))));
            match self.channels.probe.send_without_waking(ToProbe::Input(input)) {
                Err(ToProbe::Input(DatagramInput::Broadcast(message))) => {
                    self.table.write().broadcasts.push(message, None);
                }
                Err(ToProbe::Input(DatagramInput::ReceivedOnStream(..))) => counters::MESSAGES_DROPPED.inc(),
                // If the channel is full, other inputs are dropped. A lost TCP ping result makes the ping time out. A
                // lost event reaches other members with their next push/pull.
                Ok(()) | Err(_) => {}
            }
            if !is_user_event || !self.can_broadcasts_wait() {
                self.channels.probe.wake();
            }
        }
    }

    /// Returns whether the caller can skip waking `serf-probe` after queueing a broadcast. If that thread has already
    /// scheduled its next send, it picks up the broadcast then. This saves CPU time during a burst of events.
    ///
    /// To avoid a lost wake-up, queue the broadcast before calling this function. `serf-probe` uses the opposite order:
    /// it clears `delays_broadcasts`, then checks its channel.
    fn can_broadcasts_wait(&self) -> bool {
        let probe = &self.channels.probe;
        self.gauges.delays_broadcasts.load(Ordering::SeqCst)
            && probe.len() < MAX_UNFETCHED_BROADCASTS
            && !probe.is_half_full()
    }

    pub(crate) fn send_event_inputs(&self, inputs: Vec<EventInput>) {
        if inputs.is_empty() {
            return;
        }
        let can_wait = |input: &EventInput| matches!(input, EventInput::UserEvent(..));
        let can_wait = inputs.iter().all(can_wait) && !self.user_events.has_receivers();
        let delay = if can_wait { EVENT_FETCH_INTERVAL } else { Duration::ZERO };
        for dropped in self.channels.events.send_all_within(inputs.into_iter().map(ToEvents::Input), delay) {
            counters::MESSAGES_DROPPED.inc();
            if let ToEvents::Input(EventInput::UserEvent(event, _)) = dropped {
                self.user_events.remove_undelivered_event(&event);
            }
        }
    }
}

/// Lengths of the queues, and the Lamport time of queries. The threads update them for `serf info`.
#[derive(Debug, Default)]
pub(crate) struct SharedGauges {
    pub membership: AtomicUsize,
    pub intents: AtomicUsize,
    pub queries: AtomicUsize,
    pub events: AtomicUsize,
    /// Number of broadcasts that are still unsent, or sent but not acknowledged yet. Updated by `serf-probe`.
    pub unconfirmed: AtomicUsize,
    /// Whether `serf-probe` has set a timer to send its next batch of broadcasts. While this is true, other threads can
    /// queue a broadcast without waking `serf-probe`.
    pub delays_broadcasts: AtomicBool,
    /// Whether the member has joined a cluster and received a ping since its start. Updated by `serf-probe`.
    pub has_been_reached: AtomicBool,
    /// Whether another process claims the name of this member, and the vote on the conflict is pending. Updated by
    /// `serf-events`.
    pub is_name_contested: AtomicBool,
    /// Lamport time of queries. Updated by `serf-events`.
    query_time: AtomicU64,
}

impl SharedGauges {
    pub(crate) fn query_time(&self) -> LamportTime {
        LamportTime(self.query_time.load(Ordering::Relaxed))
    }

    pub(crate) fn set_query_time(&self, time: LamportTime) {
        self.query_time.store(time.0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_time_has_64_bits_on_all_processors() {
        let gauges = SharedGauges::default();
        gauges.set_query_time(LamportTime(1 << 40));
        assert_eq!(gauges.query_time(), LamportTime(1 << 40));
    }
}
