//! The thread `serf-gossip`, which owns the broadcast queue and sends queued broadcasts to random members.

use crate::agent::channels::QueuedBroadcasts;
use crate::agent::shared_state::SharedState;
use crate::channel::{ParkedReceiver, Sender};
use crate::messaging::{BroadcastKind, Gossip, Piggyback};
use crate::system::thread::{Actor, StopFlag};
use crate::telemetry::metrics;
use fastrand::Rng;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of messages that are taken from the channel before datagrams are sent.
const MAX_BATCH_MESSAGES: usize = 256;

pub(crate) struct GossipActor {
    pub gossip: Gossip,
    pub shared: Arc<SharedState>,
    /// Broadcasts from other threads.
    pub messages: ParkedReceiver<QueuedBroadcasts>,
    /// Channel for broadcasts that `serf-probe` piggybacks on its probe messages.
    pub piggyback: Sender<Piggyback>,
    pub rng: Rng,
}

impl Actor for GossipActor {
    const NAME: &'static str = "serf-gossip";

    /// Runs until the thread is stopped. Before it ends, it sends the broadcasts that are still in the channel.
    fn run(mut self: Box<Self>, stop: &StopFlag) {
        loop {
            self.messages.wait(self.gossip.next_deadline(), |at| self.shared.clock.time_until(at));
            let stopping = stop.is_raised();
            let batch = if stopping { self.messages.len() } else { MAX_BATCH_MESSAGES };
            for _ in 0..batch {
                let Some(broadcasts) = self.messages.next() else { break };
                let table = self.shared.table.read();
                let now = self.shared.now();
                for (broadcast, notify_id) in broadcasts {
                    self.gossip.push(broadcast, notify_id, &table.members, now);
                }
            }
            self.send_due_gossip();
            if stopping {
                return;
            }
        }
    }
}

impl GossipActor {
    /// Sends the broadcasts that are due, and updates the gauges.
    fn send_due_gossip(&mut self) {
        let now = self.shared.now();
        let datagrams = {
            let table = self.shared.table.read();
            let datagrams = self.gossip.tick(&table.members, now, &mut self.rng);
            if self.piggyback.len() == 0
                && let Some(broadcasts) = self.gossip.select_piggyback_broadcasts(&table.members)
            {
                // The send cannot fail for lack of room: the channel was empty above, and only this thread adds to it.
                let _ = self.piggyback.try_send(broadcasts);
            }
            datagrams
        };
        self.shared.sender.send_all(&datagrams);
        for notify_id in self.gossip.queue.take_finished() {
            self.shared.channels.report_broadcast_finished(notify_id);
        }
        for (kind, gauge, sample) in [
            (BroadcastKind::Membership, &self.shared.gauges.membership, &metrics::MEMBERSHIP_QUEUE),
            (BroadcastKind::Intent, &self.shared.gauges.intents, &metrics::INTENT_QUEUE),
            (BroadcastKind::Query, &self.shared.gauges.queries, &metrics::QUERY_QUEUE),
            (BroadcastKind::Event, &self.shared.gauges.events, &metrics::EVENT_QUEUE),
        ] {
            let length = self.gossip.queue.len(kind);
            gauge.store(length, Ordering::Relaxed);
            sample.record_size(length);
        }
        metrics::GOSSIP_TIME.record_time(self.shared.now().since(now));
    }
}
