//! Responses of event handlers to queries. They are sent in the order in which the handlers are configured, so an
//! earlier handler wins even if a later one finishes first. The first response that can be sent is used.

use super::execution::Action;
use crate::model::{Moment, QueryEvent, QueryKey};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time before a query's deadline at which the agent stops waiting for slower scripts and sends the responses it has. A
/// response sent at the deadline itself would arrive too late. The margin is at most half of the query's duration.
pub(crate) const RESPONSE_MARGIN: Duration = Duration::from_millis(200);

#[derive(Debug)]
struct PendingQuery {
    key: QueryKey,
    /// Time at which the available responses are sent, even if handlers listed earlier in the configuration are still
    /// running. `None` once that time has passed.
    respond_by: Option<Moment>,
    /// Queue id of each handler that may still respond, in the order of the configuration, with the handler's response
    /// if it has finished.
    handlers: Vec<(usize, Option<Vec<u8>>)>,
    has_responded: bool,
}

impl PendingQuery {
    /// Sends the responses that need not wait for an earlier handler. Returns whether a handler may still respond.
    fn send_due_responses(&mut self, actions: &mut Vec<Action>) -> bool {
        let mut is_held_back = false;
        self.handlers.retain_mut(|(_, response)| {
            is_held_back |= response.is_none() && self.respond_by.is_some();
            let Some(response) = response.take_if(|_| !is_held_back) else { return true };
            actions.push(Action::Respond(self.key, Some(response)));
            self.has_responded = true;
            false
        });
        if self.handlers.is_empty() && !self.has_responded {
            actions.push(Action::Respond(self.key, None));
        }
        !self.handlers.is_empty()
    }
}

/// Queries that handlers may still respond to, by their position among all events.
#[derive(Debug, Default)]
pub(super) struct Responses(BTreeMap<u64, PendingQuery>);

impl Responses {
    /// Starts to collect the responses of the handlers with these queues.
    pub(super) fn begin_collecting(
        &mut self,
        position: u64,
        query: &QueryEvent,
        queues: &[usize],
        now: Moment,
        actions: &mut Vec<Action>,
    ) {
        let time = query.deadline.since(now);
        let respond_by = Some(now + time.saturating_sub(RESPONSE_MARGIN).max(time / 2));
        let handlers = queues.iter().map(|queue| (*queue, None)).collect();
        let mut pending = PendingQuery { key: query.key, respond_by, handlers, has_responded: false };
        if pending.send_due_responses(actions) {
            self.0.insert(position, pending);
        }
    }

    /// Records the response of a handler, or that it has none. Does nothing if the event is not a query.
    pub(super) fn record(
        &mut self,
        position: u64,
        queue: usize,
        mut response: Option<Vec<u8>>,
        actions: &mut Vec<Action>,
    ) {
        let Some(pending) = self.0.get_mut(&position) else { return };
        pending.handlers.retain_mut(|(id, slot)| {
            if *id == queue {
                *slot = response.take();
            }
            *id != queue || slot.is_some()
        });
        if !pending.send_due_responses(actions) {
            self.0.remove(&position);
        }
    }

    /// Expects a response from the queue `to` instead of the queue `from`. Does nothing if the event is not a query.
    pub(super) fn reassign(&mut self, position: u64, from: usize, to: usize) {
        let handlers = self.0.get_mut(&position).into_iter().flat_map(|pending| &mut pending.handlers);
        handlers.filter(|(id, _)| *id == from).for_each(|(id, _)| *id = to);
    }

    pub(super) fn next_deadline(&self) -> Moment {
        self.0.values().filter_map(|pending| pending.respond_by).min().unwrap_or(Moment::NEVER)
    }

    /// Sends the held-back responses of queries that are close to their deadline.
    pub(super) fn tick(&mut self, now: Moment, actions: &mut Vec<Action>) {
        self.0.retain(|_, pending| {
            pending.respond_by.take_if(|at| *at <= now).is_none() || pending.send_due_responses(actions)
        });
    }
}
