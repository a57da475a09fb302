//! Checks that the generator in `hostile` creates every kind of message, and each optional field with and without a
//! value.

use crate::hostile::{Liar, Scene};
use fastrand::Rng;
use serf::messaging::events::cluster_clocks::MAX_AGE;
use serf::model::{ClusterAttachment, ClusterTime, ClusterView, JobOutcome, JobResult, MAX_CLUSTER_CLOCKS};
use serf::runs::RUN_QUERY;
use serf::runs::payload::{Answer, JobKind, JobRequest, JobState, Purpose, RunMessage};
use serf::wire::ballot::{BallotKind, Precedence};
use serf::wire::coordinate;
use serf::wire::delta::{Compare, DeltaMessage, Ids, Rows};
use serf::wire::message::{
    Ack, Digests, DisseminationMessage, MembershipMessage, Message, PeerState, ProbeMessage, Query,
    QueryFilter, ResponseKind, SerfMessage,
};
use serf::wire::payload::keys::{read_key_request, read_key_response};
use serf::wire::payload::read_conflict_response;
use serf::wire::stream::StreamMessage;
use std::collections::BTreeMap;

/// The `match` expressions that have run: for each pair of a matched expression and a pattern, whether the pattern has
/// ever matched.
#[derive(Default)]
struct Coverage(BTreeMap<(&'static str, &'static str), bool>);

/// Works like `match`, and records in a [`Coverage`] which patterns exist and which one has matched. A new variant of a
/// message is a compile error until it has a pattern, and then fails the test until the generator creates it.
macro_rules! cover {
    ($coverage:expr, $value:expr, $($pattern:pat $(=> $then:expr)?),+ $(,)?) => {{
        $($coverage.0.entry((stringify!($value), stringify!($pattern))).or_default();)+
        match $value {
            $($pattern => {
                $coverage.0.insert((stringify!($value), stringify!($pattern)), true);
                $($then;)?
            })+
        }
    }};
}

impl Coverage {
    fn record_message(&mut self, message: &Message) {
        use {DisseminationMessage as D, MembershipMessage as M, ProbeMessage as P, SerfMessage as S};
        cover! { self, message,
            Message::Probe(P::Ping(_)),
            Message::Probe(P::IndirectPing(_)),
            Message::Probe(P::Ack(ack)) => self.record_ack(ack),
            Message::Probe(P::Nack(_)),
            Message::Probe(P::Ballot(ballot)) => self.record_ballot(&ballot.kind),
            Message::Membership(M::Alive(_)),
            Message::Membership(M::Suspect(_)),
            Message::Membership(M::Dead(dead)) => cover!(self, dead.from == dead.node, true, false),
            Message::Membership(M::JoinIntent(_)),
            Message::Membership(M::LeaveIntent(_)),
            Message::Serf(S::UserEvent(event)) => cover!(self, event.stamp, Some(_), None),
            Message::Serf(S::Query(query)) => self.record_query(query),
            Message::Serf(S::QueryResponse(response)) => self.record_response(response.kind, &response.payload),
            Message::Serf(S::Relay(_)),
            Message::Dissemination(D::Forward(_)),
            Message::Dissemination(D::IHave(_)),
            Message::Dissemination(D::IWant(_)),
            Message::Dissemination(D::IdRequest(_)),
            Message::Dissemination(D::QueryAge(_)),
            Message::Dissemination(D::ClusterClock(_)),
            Message::Dissemination(D::Digests(Digests { events, queries })) => {
                cover!(self, events, Some(_), None);
                cover!(self, queries, Some(_), None);
            },
        }
    }

    fn record_ack(&mut self, ack: &Ack) {
        cover!(self, ack.digest, Some(_), None);
        cover!(self, coordinate::decode(&ack.payload), Ok(Some(_)), Ok(None), Err(_));
    }

    fn record_ballot(&mut self, kind: &BallotKind) {
        cover! { self, kind,
            BallotKind::Request { confirmed_ms: Some(_), .. },
            BallotKind::Request { confirmed_ms: None, .. },
            BallotKind::Response { offer: Some(_), .. },
            BallotKind::Response { offer: None, .. },
            BallotKind::Release(precedence) => cover!(self, precedence, Precedence::ByName, Precedence::First, Precedence::Later),
            BallotKind::Settings { wants_response: true, .. },
            BallotKind::Settings { wants_response: false, .. },
            BallotKind::Inquiry { note, .. } => cover!(self, note, Some(_), None),
            BallotKind::ArpSummary { summary, .. } => cover!(self, summary.window_start, Some(_), None),
        }
    }

    fn record_query(&mut self, query: &Query) {
        cover!(self, query.filters.first(), None, Some(QueryFilter::Nodes(_)), Some(QueryFilter::Tag { .. }));
        cover!(self, read_key_request(&query.payload), Ok(_), Err(_));
        cover! { self, query.name == RUN_QUERY,
            false,
            true => cover! { self, RunMessage::decode(&query.payload),
                Some(RunMessage::TicketRequest) | None,
                Some(RunMessage::DrainNotice),
                Some(RunMessage::Job(request)) => self.record_job_request(&request),
                Some(RunMessage::Question(question)) => {
                    cover!(self, question.purpose, Purpose::Look, Purpose::Claim, Purpose::Watch, Purpose::Release);
                    cover!(self, question.check, Some(_), None);
                },
            },
        }
    }

    fn record_job_request(&mut self, request: &JobRequest) {
        cover!(self, request.kind, JobKind::Script(_), JobKind::Check(_));
        cover!(self, request.is_withdrawal, true, false);
        cover!(self, request.options.check, Some(_), None);
        cover!(self, request.options.drain.is_zero(), true, false);
        cover!(self, request.options.reboot, true, false);
        cover!(self, request.options.is_rollout, true, false);
    }

    fn record_answer(&mut self, answer: &Answer) {
        cover!(self, answer.has_handler, true, false);
        cover!(
            self,
            answer.check.map(|check| check.is_passing),
            None,
            Some(None),
            Some(Some(true)),
            Some(Some(false))
        );
        cover!(self, answer.rival, Some(_), None);
        cover!(self, answer.is_released, true, false);
    }

    fn record_response(&mut self, kind: ResponseKind, payload: &[u8]) {
        use ResponseKind::{Ack, AckOnly, Declined, Payload};
        cover!(self, kind, Ack, AckOnly, Declined, Payload);
        cover!(self, read_conflict_response(payload), Ok(Some(_)), Ok(None), Err(_));
        cover!(self, read_key_response(payload), Ok(_), Err(_));
        cover! { self, JobState::decode(payload),
            Some(JobState::Ready { host, .. }) => cover!(self, host.boot, None, Some(_)),
            Some(JobState::Running { has_started, .. }) => cover!(self, has_started, true, false),
            Some(JobState::Ended { outcome, successor, .. }) => {
                self.record_outcome(&outcome);
                cover!(self, successor, Some(_), None);
            },
            Some(JobState::Answer(answer)) => self.record_answer(&answer),
            Some(JobState::Restarted),
            Some(JobState::Expired),
            None,
        }
    }

    fn record_outcome(&mut self, outcome: &JobOutcome) {
        use JobResult::{Down, Failed, Lost, NoHandler, Ok, Skipped, Timeout};
        cover!(self, outcome.result, Ok, Skipped, NoHandler, Timeout, Failed, Lost, Down);
        cover!(self, outcome.exit_status, Some(_), None);
        cover!(self, outcome.signal, Some(_), None);
    }

    fn record_stream_message(&mut self, message: &StreamMessage) {
        use PeerState::{Alive, Dead, Left, Suspect};
        cover! { self, message,
            StreamMessage::PushPull(state) => {
                let first = state.rows.first().map(|row| row.state);
                cover!(self, first, None, Some(Alive), Some(Suspect), Some(Dead), Some(Left));
                cover!(self, state.intents.first(), Some(_), None);
                cover!(self, state.event_history.events.first(), Some(_), None);
                self.record_cluster_view(state.event_history.cluster.as_ref());
            },
            StreamMessage::Ping(_),
            StreamMessage::Ack(_),
            StreamMessage::Error(_),
            StreamMessage::User(_),
            StreamMessage::DepartureRequest(_),
            StreamMessage::DeparturePage(_),
            StreamMessage::Delta(delta) => self.record_delta(delta),
        }
    }

    fn record_cluster_view(&mut self, view: Option<&ClusterView>) {
        cover! { self, view,
            None,
            Some(ClusterView { attachment, clocks }) => {
                cover!(self, attachment, ClusterAttachment::Alone, ClusterAttachment::Undated, ClusterAttachment::Resumed, ClusterAttachment::Connected);
                cover!(self, clocks.len(), 0, MAX_CLUSTER_CLOCKS, _);
                let time = clocks.first().map(|clock| clock.time);
                cover!(self, time, Some(ClusterTime::ZERO), Some(MAX_AGE), Some(ClusterTime::MAX), _);
            },
        }
    }

    fn record_delta(&mut self, message: &DeltaMessage) {
        cover! { self, message,
            DeltaMessage::Hello(hello) => cover!(self, hello.cluster, Some(_), None),
            DeltaMessage::Compare(Compare { event_history: Some(_), .. }),
            DeltaMessage::Compare(Compare { event_history: None, .. }),
            DeltaMessage::Ids(Ids { event_history: Some(_), .. }),
            DeltaMessage::Ids(Ids { event_history: None, .. }),
            DeltaMessage::Rows(Rows { event_history: Some(_), .. }),
            DeltaMessage::Rows(Rows { event_history: None, .. }),
            DeltaMessage::Done,
        }
    }
}

#[test]
fn generator_creates_every_kind_of_message() {
    let names = ["a", "b"].map(|name| serf::model::NodeName::new(name).expect("a short name"));
    let scene = Scene { names: names.to_vec(), ..Scene::default() };
    let mut liar = Liar { choices: &mut Rng::with_seed(1), scene: &scene };
    let mut coverage = Coverage::default();
    for _ in 0..30_000 {
        coverage.record_message(&liar.message());
        coverage.record_stream_message(&liar.stream_message());
    }
    coverage.0.retain(|_, has_matched| !*has_matched);
    assert!(coverage.0.is_empty(), "never generated (value, pattern): {:?}", coverage.0.keys());
}
