//! Collects the responses of event handler scripts to a query and selects the one to send. If no script responds, that
//! is reported too, so that the query can be finished.

use crate::model::{Moment, QueryEvent, QueryKey};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// Time before a query's deadline at which the agent stops waiting for slower scripts and sends the responses it has. A
/// response sent at the deadline itself would arrive too late. The margin is at most half of the query's duration.
pub(super) const RESPONSE_MARGIN: Duration = Duration::from_millis(200);

/// Callback that receives the output of a successful script as a query response, or `None` if no script will respond.
/// It may be called several times for one query; the first response that can be sent is used. The callback runs on the
/// `serf-handlers` thread and must not block.
pub(crate) type ResponseFn = Arc<dyn Fn(QueryKey, Option<Vec<u8>>) + Send + Sync>;

/// Query that scripts may respond to.
///
/// Each script whose filter matches the query gets a [`ResponseSlot`]. Responses are delivered in the order in which
/// the scripts are configured, so an earlier script wins even if a later one finishes first. If all slots are dropped
/// without a response, this value is dropped too and reports that no script has responded.
pub(super) struct PendingResponse {
    key: QueryKey,
    pub(super) respond_by: Moment,
    state: Mutex<ResponseState>,
    deliver: ResponseFn,
}

#[derive(Debug, Default)]
struct ResponseState {
    num_slots: usize,
    /// Positions of the slots whose scripts may still respond.
    open: BTreeSet<usize>,
    /// Responses that are held back until all earlier scripts have responded or finished, keyed by slot position.
    responses: BTreeMap<usize, Vec<u8>>,
    has_responded: bool,
}

impl PendingResponse {
    /// Starts to collect the responses to a query. `deliver` is called for each response, or once with `None` if there
    /// is none.
    pub(super) fn new(query: &QueryEvent, deliver: ResponseFn, now: Moment) -> Arc<PendingResponse> {
        let time = query.deadline.since(now);
        let respond_by = now + time.saturating_sub(RESPONSE_MARGIN).max(time / 2);
        Arc::new(PendingResponse { key: query.key, respond_by, state: Mutex::default(), deliver })
    }

    fn lock_state(&self) -> MutexGuard<'_, ResponseState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delivers, in order, the responses of all slots whose position is less than `before`.
    fn send_responses_before(&self, before: usize) {
        let mut state = self.lock_state();
        let later = state.responses.split_off(&before);
        let due = std::mem::replace(&mut state.responses, later);
        state.has_responded |= !due.is_empty();
        drop(state);
        due.into_values().for_each(|payload| (self.deliver)(self.key, Some(payload)));
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        if !self.lock_state().has_responded {
            (self.deliver)(self.key, None);
        }
    }
}

impl fmt::Debug for PendingResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingResponse").field("key", &self.key).finish_non_exhaustive()
    }
}

/// Permission of a script to respond to a query. If the slot is dropped unused, the script does not respond.
#[derive(Debug)]
pub(super) struct ResponseSlot {
    pending: Arc<PendingResponse>,
    /// Position among the slots of the query.
    place: usize,
}

impl ResponseSlot {
    /// Creates the next slot. Its response is delivered after those of all existing slots.
    pub(super) fn new(pending: &Arc<PendingResponse>) -> ResponseSlot {
        let mut state = pending.lock_state();
        let place = state.num_slots;
        state.num_slots += 1;
        state.open.insert(place);
        ResponseSlot { pending: Arc::clone(pending), place }
    }

    pub(super) fn respond(self, payload: &[u8]) {
        self.pending.lock_state().responses.insert(self.place, payload.to_vec());
    }
}

impl Drop for ResponseSlot {
    fn drop(&mut self) {
        let first_open = {
            let mut state = self.pending.lock_state();
            state.open.remove(&self.place);
            state.open.first().copied()
        };
        self.pending.send_responses_before(first_open.unwrap_or(usize::MAX));
    }
}

/// Queries that scripts may still respond to.
#[derive(Debug, Default)]
pub(super) struct PendingResponses(pub(super) Vec<Weak<PendingResponse>>);

impl PendingResponses {
    /// Returns the time at which [`PendingResponses::tick`] has to be called.
    pub(super) fn next_deadline(&self) -> Moment {
        let open = self.0.iter().filter_map(Weak::upgrade);
        open.map(|pending| pending.respond_by).fold(Moment::NEVER, Moment::min)
    }

    /// Delivers the held-back responses of queries that are close to their deadline. Then stops tracking those queries,
    /// as well as queries that are already complete.
    pub(super) fn tick(&mut self, now: Moment) {
        self.0.retain(|pending| match pending.upgrade() {
            Some(pending) if pending.respond_by <= now => {
                // Stop waiting for scripts that are still running, and send the available responses.
                pending.lock_state().open.clear();
                pending.send_responses_before(usize::MAX);
                false
            }
            pending => pending.is_some(),
        });
    }
}
