//! The thread `serf-lifecycle`, which performs the infrequent tasks of a member: join retries, the graceful leave, and
//! changes of the keyring and of the address. This thread may block on disk I/O, because no other thread waits for it.

mod joins;
mod relocation;

use super::channels::ToLifecycle;
use super::hooks::{EndReason, OnEnd};
use super::keys::KeyringStore;
use super::net::address_watch::AddressWatch;
use super::net::home::Home;
use super::shared_state::SharedState;
use crate::channel::Receiver;
use crate::config::AgentConfig;
use crate::membership::RetryJoin;
use crate::messaging::keys::{KeyChange, NOTHING_TO_MODIFY};
use crate::model::{Moment, Problem, QueryKey};
use crate::node::inputs::EventInput;
use crate::node::snapshot::Line;
use crate::node::{GracefulLeave, Rejoin};
use crate::system::thread::{Actor, StopFlag, Thread, wait_for_events};
use mio::{Events, Poll, Token};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(super) const WAKER: Token = Token(0);
/// Poll token for notifications that the addresses of this host have changed.
pub(super) const ADDRESSES: Token = Token(1);

pub(super) struct LifecycleActor {
    pub(super) poll: Poll,
    pub(super) messages: Receiver<ToLifecycle>,
    pub(super) shared: Arc<SharedState>,
    pub(super) config: Box<AgentConfig>,
    pub(super) on_end: OnEnd,
    /// `None` if encryption is disabled.
    pub(super) keys: Option<KeyringStore>,
    /// The thread `serf-mdns`, if discovery is enabled. It is restarted when the agent's address changes.
    pub(super) mdns: Option<Thread>,
    /// Watches whether this host still has the advertised address. `None` if the address cannot change.
    pub(super) address: Option<AddressWatch>,
    /// State for choosing a new address when the host's addresses change. `None` if the address is set in the
    /// configuration.
    pub(super) home: Option<Home>,
    /// Address that the agent advertised when the latest ping of another member arrived.
    pub(super) pinged_at: Option<SocketAddr>,
    /// State of the attempts to rejoin the members from the snapshot. `None` once an attempt has succeeded or all
    /// attempts have failed.
    pub(super) rejoin: Option<Rejoin>,
    /// Schedule of the `retry_join` attempts. `None` once an attempt has succeeded.
    pub(super) retry_join: Option<RetryJoin>,
    pub(super) leave: Option<GracefulLeave>,
}

impl Actor for LifecycleActor {
    const NAME: &'static str = "serf-lifecycle";
    /// Maximum time to wait for this thread to stop. It includes the time to stop `serf-mdns`.
    const END_TIMEOUT: Duration = Duration::from_secs(2);

    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events = Events::with_capacity(2);
        self.continue_rejoin();
        loop {
            let timeout = self.shared.clock.time_until(self.next_deadline());
            let is_stopping =
                !wait_for_events(Self::NAME, &mut self.poll, &mut events, timeout) || stop.is_raised();
            while let Ok(message) = self.messages.try_recv() {
                self.handle_message(message);
            }
            if is_stopping {
                return;
            }
            self.advance_retry_join();
            self.check_address();
            self.advance_leave();
        }
    }
}

impl LifecycleActor {
    fn next_deadline(&self) -> Moment {
        let deadlines = [
            self.address.as_ref().map(AddressWatch::next_deadline),
            self.retry_join.as_ref().map(RetryJoin::next_deadline),
            self.leave.as_ref().map(GracefulLeave::deadline),
        ];
        deadlines.into_iter().flatten().min().unwrap_or(Moment::NEVER)
    }

    fn handle_message(&mut self, message: ToLifecycle) {
        match message {
            ToLifecycle::StartRetryJoin => self.start_retry_join(),
            ToLifecycle::SetRetryJoin(addrs) => self.set_retry_join(addrs),
            ToLifecycle::RetryJoinFinished(addrs, result) => self.handle_retry_join_result(&addrs, result),
            ToLifecycle::RejoinFinished(result) => self.handle_rejoin_result(result),
            ToLifecycle::Leave { broadcast_timeout } => self.begin_leave(broadcast_timeout),
            ToLifecycle::BroadcastFinished(notify_id) => {
                if let Some(leave) = &mut self.leave {
                    leave.handle_broadcast_finished(notify_id, self.shared.now());
                }
            }
            ToLifecycle::Reached(addr) => {
                self.pinged_at = Some(addr);
                self.address.iter_mut().for_each(AddressWatch::check_now);
            }
            ToLifecycle::ChangeKey { change, query } => self.change_key(&change, query),
        }
    }

    fn begin_leave(&mut self, broadcast_timeout: Duration) {
        if self.leave.is_some() {
            return;
        }
        self.rejoin = None;
        self.retry_join = None;
        log::info!(target: "agent", "requesting graceful leave from Serf");
        let (leave, outgoing) =
            GracefulLeave::begin(broadcast_timeout, &mut self.shared.table.write(), self.shared.now());
        self.shared.finish_table_change(outgoing);
        self.leave = Some(leave);
        if let Some(snapshot) = self.shared.snapshot.get() {
            snapshot.record_line(&Line::Leave);
        }
    }

    fn advance_leave(&mut self) {
        let now = self.shared.now();
        let Some(leave) = self.leave.as_mut().filter(|leave| now >= leave.deadline()) else { return };
        let outgoing = leave.advance(&mut self.shared.table.write(), now);
        self.shared.finish_table_change(outgoing);
        if leave.is_complete() {
            (self.on_end)(EndReason::Left);
        }
    }

    /// Changes the keyring and its file, as requested by a key query.
    fn change_key(&self, change: &KeyChange, query: QueryKey) {
        let result = match &self.keys {
            Some(keys) => keys.update_keyring(|ring| change.apply(ring)),
            None => Err(io::Error::other(NOTHING_TO_MODIFY)),
        };
        let result = result.map_err(Problem::new);
        let finished = EventInput::KeyChangeFinished { query, step: change.step, result };
        if self.shared.channels.events.send(finished.into()).is_err() {
            // The response is dropped. The operator who ran the key command sees that it is missing, and can try again.
            log::warn!(target: "agent", "serf-events is too busy to respond to a key query");
        }
    }
}
