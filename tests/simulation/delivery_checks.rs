//! Checks of the user events, queries and query responses that are delivered to a process.

use crate::process::Pid;
use crate::world::{Via, World};
use serf::messaging::QueryProgress;
use serf::messaging::coalesce::COALESCE_PERIOD;
use serf::messaging::events::user_events::{MAX_BYTES, MAX_EVENTS};
use serf::messaging::keys::KeyReport;
use serf::messaging::keys::rotation_query::RotationReport;
use serf::messaging::name_vote::MAX_VOTERS;
use serf::messaging::queries::MAX_OUTBOUND_QUERIES;
use serf::model::{LamportTime, Moment, NodeName, QueryKey, Stamp, Text, UserEvent};
use serf::node::event_protocol::StartedQuery;
use serf::node::inputs::RequestId;
use serf::node::snapshot::Clocks;
use serf::wire::decode_datagram;
use serf::wire::message::{Message, QueryResponse, SerfMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// A delivery to an event handler or an RPC client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeliveredEvent {
    /// A user event for the event handlers.
    Event(UserEvent, Via),
    /// A query for the event handlers.
    Query(QueryKey),
    /// Confirmation that a query of an RPC client has started. The query ends at `deadline` at the latest.
    QueryStarted { key: QueryKey, deadline: Moment, acks: bool },
    /// An ack, a response or the end of a query, for the RPC client that started it.
    Progress(QueryKey, QueryProgress),
}

/// Lamport time, name and payload of a user event.
type EventContent = (LamportTime, Text, Vec<u8>);

fn content_of(event: &UserEvent) -> EventContent {
    (event.ltime, event.name.clone(), event.payload.clone())
}

/// A request to send a user event.
#[derive(Debug)]
pub(crate) struct SentEvent {
    pub name: Text,
    pub payload: Vec<u8>,
    /// The event clock of the sender at the request and at its reply. After a stall, a member first catches up with the
    /// clocks of the others, so the event can get any time in between.
    pub ltimes: Range<LamportTime>,
}

impl SentEvent {
    fn may_have_created(&self, event: &UserEvent) -> bool {
        self.name == event.name && self.payload == event.payload && self.ltimes.contains(&event.ltime)
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryViolation {
    /// A user event was delivered twice.
    DuplicateEvent(UserEvent),
    /// Events that differ only in their stamps were delivered, one of them without its stamp. That one is a duplicate,
    /// unless at least as many such events were sent as were `delivered`.
    PossibleDuplicate { event: UserEvent, delivered: usize },
    /// A query was delivered twice.
    DuplicateQuery(QueryKey),
    /// A user event without a stamp was delivered although the clock in the snapshot had already reached its time. A
    /// stamp can prove such an event to be new.
    DeliveredBeforeRestart { event: UserEvent, recalled: LamportTime },
    /// A user event without a stamp from before a join without replay was delivered. `event_law` judges the others.
    SentBeforeJoin { event: UserEvent, floor: LamportTime },
    /// A user event has a Lamport time that the clock of the process has not reached.
    AheadOfClock { event: UserEvent, clock: LamportTime },
    /// A Lamport clock went backwards.
    ClockWentBack { before: LamportTime, now: LamportTime },
    /// A response belongs to a query that has ended or was never started.
    QueryNotOpen(QueryKey, QueryProgress),
    /// The same member sent a second ack or response.
    DuplicateResponse { key: QueryKey, from: NodeName },
    /// An ack was delivered for a query that did not request acks.
    UnrequestedAck { key: QueryKey, from: NodeName },
    /// A query is still open after its deadline.
    QueryOverdue { key: QueryKey, deadline: Moment, now: Moment },
    /// The number of open queries in the event protocol does not match the started and ended ones.
    OpenQueriesDiffer { open: usize, expected: usize },
    /// The event history exceeds its limits.
    HistoryTooLarge { times: usize, bytes: usize },
}

impl fmt::Display for DeliveryViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Debug)]
struct Open {
    deadline: Moment,
    acks: bool,
    acked: BTreeSet<NodeName>,
    responded: BTreeSet<NodeName>,
}

/// Checks all deliveries to one process.
#[derive(Debug, Default)]
pub(crate) struct DeliveryChecker {
    delivered: BTreeMap<EventContent, Vec<Option<Stamp>>>,
    queries: BTreeSet<QueryKey>,
    floor: LamportTime,
    /// Time of the last increase of `floor`. Coalesced events that were received earlier may still be delivered within
    /// the coalesce period.
    raised: Moment,
    /// Lamport time of the event clock in the snapshot with which the process started.
    recalled: LamportTime,
    clocks: [LamportTime; 2],
    open: BTreeMap<QueryKey, Open>,
    /// Queries started by RPC clients, by request id, with a flag for requested acks.
    requests: BTreeMap<RequestId, (QueryKey, bool)>,
    /// Number of key commands without a report.
    about_keys: usize,
    /// Reports of all finished key commands.
    pub key_reports: Vec<KeyReport>,
    /// Reports of finished queries of rotations that their commands have not read yet.
    pub rotation_reports: BTreeMap<RequestId, RotationReport>,
}

impl DeliveryChecker {
    /// Checks and records a delivery.
    pub(crate) fn check_delivery(
        &mut self,
        delivered: &DeliveredEvent,
        now: Moment,
    ) -> Result<(), DeliveryViolation> {
        match delivered {
            DeliveredEvent::Event(event, _) => {
                let held_back = event.coalesce && now <= self.raised + COALESCE_PERIOD;
                if event.stamp.is_none() && event.ltime < self.floor && !held_back {
                    return Err(DeliveryViolation::SentBeforeJoin {
                        event: event.clone(),
                        floor: self.floor,
                    });
                }
                if event.stamp.is_none() && event.ltime <= self.recalled && self.recalled > LamportTime::ZERO
                {
                    return Err(DeliveryViolation::DeliveredBeforeRestart {
                        event: event.clone(),
                        recalled: self.recalled,
                    });
                }
                // Two members can send events that differ only in their stamps.
                let stamps = self.delivered.entry(content_of(event)).or_default();
                if stamps.contains(&event.stamp) {
                    return Err(DeliveryViolation::DuplicateEvent(event.clone()));
                }
                stamps.push(event.stamp);
                if stamps.len() > 1 && stamps.contains(&None) {
                    let delivered = stamps.len();
                    return Err(DeliveryViolation::PossibleDuplicate { event: event.clone(), delivered });
                }
            }
            DeliveredEvent::Query(key) => {
                if !self.queries.insert(*key) {
                    return Err(DeliveryViolation::DuplicateQuery(*key));
                }
            }
            DeliveredEvent::QueryStarted { key, deadline, acks } => {
                self.open.insert(
                    *key,
                    Open {
                        deadline: *deadline,
                        acks: *acks,
                        acked: Default::default(),
                        responded: Default::default(),
                    },
                );
            }
            DeliveredEvent::Progress(key, progress) => self.progress(*key, progress)?,
        }
        Ok(())
    }

    pub(crate) fn has_delivered(&self, event: &UserEvent) -> bool {
        self.delivered.contains_key(&content_of(event))
    }

    /// Returns whether the snapshot may exclude the event. Without receivers, an agent stores only a Lamport time.
    pub(crate) fn may_have_had(&self, event: &UserEvent) -> bool {
        event.ltime <= self.recalled
    }

    /// Returns the number of delivered events with this name.
    pub(crate) fn num_delivered(&self, name: &str) -> usize {
        self.delivered
            .iter()
            .filter(|((_, delivered, _), _)| delivered == name)
            .map(|(_, stamps)| stamps.len())
            .sum()
    }

    /// Sets the clocks that the process has restored from its snapshot.
    pub(crate) fn resume(&mut self, recalled: Clocks) {
        self.recalled = recalled.event;
    }

    /// Sets the minimum Lamport time of the events that may still be delivered.
    pub(crate) fn set_min_time(&mut self, time: LamportTime, now: Moment) {
        if time > self.floor {
            self.floor = time;
            self.raised = now;
        }
    }

    /// Extends the period for delayed coalesced events by the length of a pause.
    pub(crate) fn is_paused(&mut self, length: Duration) {
        self.raised += length;
    }

    /// Records that an RPC client is starting a query.
    pub(crate) fn record_query(&mut self, request_id: RequestId, acks: bool) {
        self.requests.insert(request_id, (QueryKey { ltime: LamportTime::ZERO, id: 0 }, acks));
    }

    /// Records that an RPC client is starting a key command.
    pub(crate) fn record_key_query(&mut self) {
        self.about_keys += 1;
    }

    /// Records that a query has started, and returns the delivery for the client.
    pub(crate) fn record_query_started(
        &mut self,
        request_id: RequestId,
        started: StartedQuery,
    ) -> DeliveredEvent {
        let StartedQuery { key, deadline } = started;
        let request = self.requests.get_mut(&request_id).expect("a client asked");
        request.0 = key;
        DeliveredEvent::QueryStarted { key, deadline, acks: request.1 }
    }

    /// Returns the delivery for an ack, a response or the end of a query.
    pub(crate) fn progress_of(&self, request_id: RequestId, progress: QueryProgress) -> DeliveredEvent {
        DeliveredEvent::Progress(self.requests[&request_id].0, progress)
    }

    /// Records the report of a key command.
    pub(crate) fn record_key_report(&mut self, report: KeyReport) {
        self.about_keys -= 1;
        self.key_reports.push(report);
    }

    pub(crate) fn record_rotation_report(&mut self, request_id: RequestId, report: RotationReport) {
        self.about_keys -= 1;
        self.rotation_reports.insert(request_id, report);
    }

    fn progress(&mut self, key: QueryKey, progress: &QueryProgress) -> Result<(), DeliveryViolation> {
        let Some(open) = self.open.get_mut(&key) else {
            return Err(DeliveryViolation::QueryNotOpen(key, progress.clone()));
        };
        let (from, is_new) = match progress {
            QueryProgress::Ack { from } if !open.acks => {
                return Err(DeliveryViolation::UnrequestedAck { key, from: from.clone() });
            }
            QueryProgress::Ack { from } => (from, open.acked.insert(from.clone())),
            QueryProgress::Response { from, .. } => (from, open.responded.insert(from.clone())),
            QueryProgress::Done => {
                self.open.remove(&key);
                return Ok(());
            }
        };
        if is_new { Ok(()) } else { Err(DeliveryViolation::DuplicateResponse { key, from: from.clone() }) }
    }

    /// Checks the Lamport clocks and the number of open queries after a step of the process. Queries past their
    /// deadline must have ended.
    pub(crate) fn step(
        &mut self,
        clocks: [LamportTime; 2],
        open: usize,
        now: Moment,
    ) -> Result<(), DeliveryViolation> {
        for (before, now) in self.clocks.iter().zip(clocks) {
            if now < *before {
                return Err(DeliveryViolation::ClockWentBack { before: *before, now });
            }
        }
        self.clocks = clocks;
        let clock = clocks[0];
        if let Some((ltime, name, payload)) =
            self.delivered.keys().next_back().filter(|(ltime, ..)| *ltime >= clock)
        {
            let ltime = *ltime;
            let name = name.clone();
            let payload = payload.clone();
            return Err(DeliveryViolation::AheadOfClock {
                event: UserEvent { ltime, name, payload, coalesce: false, stamp: None },
                clock,
            });
        }
        // The agent itself can also have a name conflict vote open, with one query for each voter.
        let most = self.open.len() + self.about_keys + MAX_VOTERS;
        if open < self.open.len() + self.about_keys || open > most.min(MAX_OUTBOUND_QUERIES) {
            return Err(DeliveryViolation::OpenQueriesDiffer { open, expected: self.open.len() });
        }
        match self.open.iter().find(|(_, o)| o.deadline < now) {
            Some((key, o)) => Err(DeliveryViolation::QueryOverdue { key: *key, deadline: o.deadline, now }),
            None => Ok(()),
        }
    }
}

/// Checks the number of Lamport times and the total size of an event history.
pub(crate) fn check_event_history<'a>(
    events: impl Iterator<Item = &'a UserEvent>,
) -> Result<(), DeliveryViolation> {
    let mut times = 0;
    let mut bytes = 0;
    let mut last = None;
    for event in events {
        // The events are sorted by Lamport time.
        times += usize::from(last.replace(event.ltime) != Some(event.ltime));
        bytes += event.name.len() + event.payload.len();
    }
    if times <= MAX_EVENTS && bytes <= MAX_BYTES {
        return Ok(());
    }
    Err(DeliveryViolation::HistoryTooLarge { times, bytes })
}

/// Log of all deliveries and received query responses.
#[derive(Debug, Default)]
pub(crate) struct DeliveryLog {
    /// Deliveries with their time and process.
    pub delivered: Vec<(Moment, Pid, DeliveredEvent)>,
    /// Query responses that reached the process that started the query, directly or through a relay.
    pub arrived: Vec<(Moment, Pid, QueryResponse)>,
}

impl World {
    /// Records the query responses in a datagram.
    pub(crate) fn record_datagram(&mut self, pid: Pid, bytes: &[u8]) {
        let (Some(delivery_log), name) = (&mut self.delivery_log, &self.processes[pid].name) else { return };
        let mut messages = Vec::new();
        // Messages before an invalid one are handled as well.
        let _ = decode_datagram(bytes, None, |message, _| messages.push(message));
        for message in messages {
            match message {
                Message::Serf(SerfMessage::QueryResponse(response)) => {
                    delivery_log.arrived.push((self.now, pid, response));
                }
                Message::Serf(SerfMessage::Relay(relay)) if relay.to.node == *name => {
                    delivery_log.arrived.push((self.now, pid, relay.response));
                }
                _ => {}
            }
        }
    }

    /// Checks, counts and records a delivery.
    pub(crate) fn record_delivery(&mut self, pid: Pid, delivered: DeliveredEvent) {
        let now = self.now;
        let what = match &delivered {
            DeliveredEvent::Event(_, Via::Local) => "events sent",
            DeliveredEvent::Event(_, Via::Gossip) => "events delivered by gossip",
            DeliveredEvent::Event(_, Via::PushPull) => "events delivered by push/pull",
            DeliveredEvent::Query(_) => "queries delivered",
            DeliveredEvent::QueryStarted { .. } => "queries started",
            DeliveredEvent::Progress(_, QueryProgress::Ack { .. }) => "acks of queries",
            DeliveredEvent::Progress(_, QueryProgress::Response { .. }) => "query responses",
            DeliveredEvent::Progress(key, QueryProgress::Done) => {
                let open = self.processes[pid].listener.open.get(key);
                let early = open.is_some_and(|o| now < o.deadline);
                if early { "queries that ended early" } else { "queries that timed out" }
            }
        };
        self.tally.count(what);
        let mut verdict = self.processes[pid].listener.check_delivery(&delivered, now);
        // Insiders can flood a member with queries until it forgets the ids of earlier ones. They can also relay a
        // forged response, which the real one then follows (`serf help malicious member`).
        let may_be_attack = match verdict {
            Err(DeliveryViolation::DuplicateQuery(_)) => true,
            Err(DeliveryViolation::DuplicateResponse { .. }) => {
                matches!(delivered, DeliveredEvent::Progress(_, QueryProgress::Response { .. }))
            }
            _ => false,
        };
        if may_be_attack && self.insiders.have_attacked() {
            verdict = Ok(());
        }
        if let Err(DeliveryViolation::PossibleDuplicate { event, delivered }) = &verdict {
            let num_sent = self.sent_events.values().filter(|sent| sent.may_have_created(event)).count();
            if *delivered <= num_sent {
                verdict = Ok(());
            }
        }
        self.assert_valid(pid, verdict);
        if let Some(delivery_log) = &mut self.delivery_log {
            delivery_log.delivered.push((now, pid, delivered));
        }
    }

    /// Checks the clocks and open queries of a process after a step.
    pub(crate) fn check_deliveries(&mut self, pid: Pid) {
        let now = self.now;
        let process = &mut self.processes[pid];
        let Some(node) = &process.node else { return };
        let (events, queries) = node.event_protocol.lamport_times();
        let verdict =
            process.listener.step([events, queries], node.event_protocol.num_outbound_queries(), now);
        self.assert_valid(pid, verdict);
        self.record_step(pid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    const KEY: QueryKey = QueryKey { ltime: LamportTime(3), id: 7 };

    fn at(ms: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(ms)
    }

    fn event(ltime: u64, payload: &str) -> DeliveredEvent {
        let name = "deploy".into();
        let payload = payload.into();
        DeliveredEvent::Event(
            UserEvent { ltime: LamportTime(ltime), name, payload, coalesce: false, stamp: None },
            Via::Gossip,
        )
    }

    fn asked(acks: bool) -> DeliveredEvent {
        DeliveredEvent::QueryStarted { key: KEY, deadline: at(10), acks }
    }

    fn from() -> NodeName {
        NodeName::new("a").expect("a short name")
    }

    fn ack() -> DeliveredEvent {
        DeliveredEvent::Progress(KEY, QueryProgress::Ack { from: from() })
    }

    fn response() -> DeliveredEvent {
        DeliveredEvent::Progress(KEY, QueryProgress::Response { from: from(), payload: vec![1] })
    }

    fn done() -> DeliveredEvent {
        DeliveredEvent::Progress(KEY, QueryProgress::Done)
    }

    fn check_all(delivered: &[DeliveredEvent]) -> Result<DeliveryChecker, DeliveryViolation> {
        let mut listener = DeliveryChecker::default();
        delivered.iter().try_for_each(|delivered| listener.check_delivery(delivered, at(1)))?;
        Ok(listener)
    }

    #[test]
    fn duplicate_and_outdated_events_are_detected() {
        assert!(check_all(&[event(2, "x"), event(2, "y"), event(1, "x"), event(3, "x")]).is_ok());
        assert_matches!(
            check_all(&[event(2, "x"), event(2, "x")]),
            Err(DeliveryViolation::DuplicateEvent(_))
        );
        let mut listener = check_all(&[event(1, "x")]).unwrap();
        listener.set_min_time(LamportTime(5), at(1));
        assert_eq!(listener.check_delivery(&event(5, "x"), at(1)), Ok(()));
        assert_matches!(
            listener.check_delivery(&event(4, "x"), at(1)),
            Err(DeliveryViolation::SentBeforeJoin { .. })
        );
        // A coalesced event may have been received before the minimum time was raised. It can be delivered up to one
        // coalesce period later.
        let held_back = |payload: &str| match event(4, payload) {
            DeliveredEvent::Event(event, via) => {
                DeliveredEvent::Event(UserEvent { coalesce: true, ..event }, via)
            }
            other => other,
        };
        assert_eq!(listener.check_delivery(&held_back("y"), at(3001)), Ok(()));
        assert_matches!(
            listener.check_delivery(&held_back("z"), at(3002)),
            Err(DeliveryViolation::SentBeforeJoin { .. })
        );
        let mut listener = DeliveryChecker::default();
        listener.resume(Clocks { event: LamportTime(5), ..Clocks::default() });
        assert_eq!(listener.check_delivery(&event(6, "x"), at(1)), Ok(()));
        assert_matches!(
            listener.check_delivery(&event(5, "x"), at(1)),
            Err(DeliveryViolation::DeliveredBeforeRestart { .. })
        );
    }

    #[test]
    fn duplicate_query_is_detected() {
        let other = QueryKey { id: 8, ..KEY };
        assert!(check_all(&[DeliveredEvent::Query(KEY), DeliveredEvent::Query(other)]).is_ok());
        assert_matches!(
            check_all(&[DeliveredEvent::Query(KEY), DeliveredEvent::Query(KEY)]),
            Err(DeliveryViolation::DuplicateQuery(KEY))
        );
    }

    #[test]
    fn clock_that_goes_back_or_lags_is_detected() {
        let times = |a, b| [LamportTime(a), LamportTime(b)];
        let mut listener = check_all(&[event(4, "x")]).unwrap();
        assert_matches!(listener.step(times(4, 1), 0, at(1)), Err(DeliveryViolation::AheadOfClock { .. }));
        assert_eq!(listener.step(times(5, 2), 0, at(1)), Ok(()));
        assert_matches!(listener.step(times(5, 1), 0, at(1)), Err(DeliveryViolation::ClockWentBack { .. }));
        assert_matches!(listener.step(times(4, 2), 0, at(1)), Err(DeliveryViolation::ClockWentBack { .. }));
    }

    #[test]
    fn unexpected_query_responses_are_detected() {
        assert!(check_all(&[asked(true), ack(), response(), done()]).is_ok());
        assert!(check_all(&[asked(false), response(), done()]).is_ok());
        assert_matches!(
            check_all(&[asked(true), ack(), ack()]),
            Err(DeliveryViolation::DuplicateResponse { .. })
        );
        assert_matches!(
            check_all(&[asked(true), response(), response()]),
            Err(DeliveryViolation::DuplicateResponse { .. })
        );
        assert_matches!(check_all(&[asked(false), ack()]), Err(DeliveryViolation::UnrequestedAck { .. }));
        for late in [ack(), response(), done()] {
            assert_matches!(
                check_all(&[asked(true), done(), late.clone()]),
                Err(DeliveryViolation::QueryNotOpen(..))
            );
            assert_matches!(check_all(&[late]), Err(DeliveryViolation::QueryNotOpen(..)));
        }
    }

    #[test]
    fn overdue_and_leaked_queries_are_detected() {
        let times = [LamportTime(1); 2];
        let mut listener = check_all(&[asked(true)]).unwrap();
        assert_eq!(listener.step(times, 1, at(10)), Ok(()));
        assert_matches!(listener.step(times, 1, at(11)), Err(DeliveryViolation::QueryOverdue { .. }));
        assert_matches!(listener.step(times, 0, at(9)), Err(DeliveryViolation::OpenQueriesDiffer { .. }));
        let mut listener = check_all(&[asked(true), done()]).unwrap();
        assert_matches!(
            listener.step(times, 1 + MAX_VOTERS, at(9)),
            Err(DeliveryViolation::OpenQueriesDiffer { .. })
        );
        assert_eq!(listener.step(times, 0, at(11)), Ok(()));
    }

    #[test]
    fn oversized_event_history_is_detected() {
        let remembered = |times: usize, per_time: usize, len: usize| {
            let name = Text::default();
            let payload = vec![0; len];
            let one = UserEvent { ltime: LamportTime(0), name, payload, coalesce: false, stamp: None };
            let events: Vec<UserEvent> = (0..times * per_time)
                .map(|i| UserEvent { ltime: LamportTime((i / per_time) as u64), ..one.clone() })
                .collect();
            check_event_history(events.iter())
        };
        assert_eq!(remembered(MAX_EVENTS, 2, 1), Ok(()));
        assert_eq!(remembered(1, 1, MAX_BYTES), Ok(()));
        assert!(remembered(MAX_EVENTS + 1, 1, 1).is_err());
        assert!(remembered(1, 2, MAX_BYTES / 2 + 1).is_err());
    }
}
