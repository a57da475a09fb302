//! Query responses that do not fit into a datagram. They are sent over TCP.
//!
//! The sender of the query accepts as many responses at a time as fit into its queue, and closes the other streams. A
//! response is therefore sent again until it is acknowledged or the query ends. If no connection can be opened at all,
//! a shorter response, the *substitute*, is also sent in a datagram, so that the sender of the query stops waiting.

use super::effects::{LargeResponseId, StreamEffect, StreamPurpose};
use crate::membership::{LargeResponse, Transmit};
use crate::model::Moment;
use crate::telemetry::counters;
use crate::wire::message::{Ack, Message, QueryResponse};
use crate::wire::stream::StreamMessage;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum total size of the responses that are not acknowledged yet, in bytes. Above it, the oldest responses are
/// dropped.
pub(crate) const MAX_WAITING_BYTES: usize = 4 << 20;
/// Delay before the first retry. The delay doubles with each further retry, up to [`MAX_RETRY_DELAY`].
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(1600);

/// Responses that are not acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct LargeResponses {
    waiting: BTreeMap<LargeResponseId, PendingResponse>,
    next_id: u64,
}

#[derive(Debug)]
struct PendingResponse {
    large: LargeResponse,
    retry_delay: Duration,
    /// Time of the next retry, or [`Moment::NEVER`] while the response is being sent.
    retry_at: Moment,
}

impl LargeResponses {
    pub(super) fn send(&mut self, large: LargeResponse, effects: &mut Vec<StreamEffect>) {
        let size = large.response.payload.len();
        while self.waiting.values().map(|w| w.large.response.payload.len()).sum::<usize>() + size
            > MAX_WAITING_BYTES
            && self.waiting.pop_first().is_some()
        {
            counters::RESPONSES_LOST.inc();
        }
        let id = LargeResponseId(self.next_id);
        self.next_id += 1;
        effects.push(build_connect_effect(id, &large));
        let retry_delay = INITIAL_RETRY_DELAY;
        let retry_at = Moment::NEVER;
        self.waiting.insert(id, PendingResponse { large, retry_delay, retry_at });
    }

    /// Removes a response, because the sender of the query has acknowledged it.
    pub(super) fn handle_ack(&mut self, id: LargeResponseId) {
        self.waiting.remove(&id);
    }

    /// Schedules a retry, because the sender of the query was unreachable or had no room for the response.
    pub(super) fn schedule_retry(&mut self, id: LargeResponseId, now: Moment) {
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.retry_at = now + waiting.retry_delay;
            waiting.retry_delay = (waiting.retry_delay * 2).min(MAX_RETRY_DELAY);
        }
    }

    /// Returns a datagram with the shortened fallback version of a response, to be sent after a TCP connection has
    /// failed. Returns `None` if the response has no fallback, or if it is too early to use it.
    pub(super) fn due_fallback_datagram(&self, id: LargeResponseId, now: Moment) -> Option<Transmit> {
        let LargeResponse { to, response, substitute, .. } = &self.waiting.get(&id)?.large;
        let payload = substitute.as_ref().filter(|it| now >= it.not_before)?.payload.clone();
        Some(Transmit::new(*to, vec![Message::from(QueryResponse { payload, ..response.clone() })]))
    }

    /// Returns when [`LargeResponses::tick`] has to be called next.
    pub(super) fn next_deadline(&self) -> Moment {
        self.waiting.values().map(|w| w.retry_at).min().unwrap_or(Moment::NEVER)
    }

    /// Resends the responses that are due for a retry, and drops those whose queries have ended.
    pub(super) fn tick(&mut self, now: Moment, effects: &mut Vec<StreamEffect>) {
        self.waiting.retain(|id, waiting| {
            if waiting.retry_at > now {
                return true;
            }
            if waiting.large.deadline <= now {
                counters::RESPONSES_LOST.inc();
                log::debug!(target: "serf", "The response to {} was not acknowledged before the end of the query", waiting.large.to.addr);
                return false;
            }
            waiting.retry_at = Moment::NEVER;
            effects.push(build_connect_effect(*id, &waiting.large));
            true
        });
    }
}

fn build_connect_effect(id: LargeResponseId, large: &LargeResponse) -> StreamEffect {
    let message = StreamMessage::User(Message::from(large.response.clone()));
    StreamEffect::Connect { to: large.to, message, purpose: StreamPurpose::QueryResponse(id) }
}

/// Returns the message that acknowledges a query response.
pub fn response_ack() -> StreamMessage {
    StreamMessage::Ack(Ack { seq_no: 0, digest: None, payload: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Target;
    use crate::membership::tests::{MS, S, addr, name};
    use crate::model::{LamportTime, Versions};
    use crate::wire::message::ResponseKind;

    fn send(responses: &mut LargeResponses, size: usize, deadline: Moment) -> LargeResponseId {
        let to = Target::for_member(addr("a"), &Versions::OURS);
        let payload = vec![7; size];
        let ltime = LamportTime(1);
        let from = name("me");
        let response =
            QueryResponse { ltime, id: 1, from, kind: ResponseKind::Payload, payload, is_relayed: false };
        let mut effects = Vec::new();
        responses.send(LargeResponse { to, response, substitute: None, deadline }, &mut effects);
        assert_eq!(effects.len(), 1, "the response is sent immediately");
        LargeResponseId(responses.next_id - 1)
    }

    /// Executes all retries, and returns their times. The responses are acknowledged from the time `accepted_from` on.
    fn run(responses: &mut LargeResponses, accepted_from: Option<Moment>) -> Vec<Moment> {
        let mut retries = Vec::new();
        while responses.next_deadline() < Moment::NEVER {
            let now = responses.next_deadline();
            let mut effects = Vec::new();
            responses.tick(now, &mut effects);
            for effect in effects {
                let StreamEffect::Connect { purpose: StreamPurpose::QueryResponse(id), .. } = effect else {
                    panic!("{effect:?}")
                };
                retries.push(now);
                if accepted_from.is_some_and(|at| at <= now) {
                    responses.handle_ack(id);
                } else {
                    responses.schedule_retry(id, now);
                }
            }
        }
        retries
    }

    #[test]
    fn response_is_retried_until_it_is_acknowledged_or_the_query_ends() {
        let start = Moment::ZERO + S(100);
        let after = |ms: &[u64]| ms.iter().map(|ms| start + MS(*ms)).collect::<Vec<_>>();
        for (accepted_from, expected) in [
            (Some(start + MS(300)), after(&[50, 150, 350])),
            (None, after(&[50, 150, 350, 750, 1550, 3150, 4750])),
        ] {
            let mut responses = LargeResponses::default();
            let id = send(&mut responses, 5000, start + S(5));
            responses.schedule_retry(id, start);
            assert_eq!(run(&mut responses, accepted_from), expected);
            assert!(responses.waiting.is_empty());
        }
    }

    #[test]
    fn oldest_responses_are_dropped_above_the_size_limit() {
        let mut responses = LargeResponses::default();
        let ids: Vec<LargeResponseId> =
            (0..6).map(|_| send(&mut responses, 1 << 20, Moment::NEVER)).collect();
        assert!(responses.waiting.keys().eq(&ids[2..]));
    }
}
