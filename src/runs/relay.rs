//! The messages between a target's member and its scripts. The scripts own the jobs (`tasks/jobs.rs`). The member only
//! relays the queries `_serf_run` to them, sends their responses, and keeps the history.

use super::payload::{Answer, JobState, Purpose, RunMessage};
use crate::model::{
    HostFacts, JobId, JobOptions, JobOutcome, JobResult, Moment, NodeName, QueryKey, RunLabel,
};
use crate::wire::message::{Query, Source};

/// Maximum size of a response that is sent in a datagram, in bytes. The rest of the datagram is reserved for the
/// longest possible member name and cluster label.
pub(crate) const MAX_DATAGRAM_STATE: usize = 480;

/// Query `_serf_run` that a member has sent to this one.
#[derive(Clone, Debug)]
pub struct JobQuery {
    pub query: Query,
    /// Time at which the query has arrived. The scripts can get it much later, if their thread has stalled.
    pub received: Moment,
}

/// Message from the scripts to the member.
#[derive(Debug)]
pub enum JobReport {
    /// The first report, from which on the member relays the queries.
    Host(HostFacts),
    Response(JobResponse),
    Note(JobNote),
    /// Members with whose drains the event handlers have not finished. Each of them gets a notice.
    UnhandledDrains(Vec<NodeName>),
}

/// Response to the caller of a run, or to a request for the history.
#[derive(Debug)]
pub struct JobResponse {
    pub key: QueryKey,
    pub to: Source,
    pub payload: Vec<u8>,
    /// Deadline for sending the payload over TCP. `None` if the payload fits into a datagram.
    pub stream_deadline: Option<Moment>,
    /// Fallback payload with truncated output, which is sent in a datagram if the TCP connection fails.
    pub substitute: Option<Vec<u8>>,
}

impl JobResponse {
    /// Creates the response to `query` for a state that fits into a datagram.
    pub(crate) fn new(query: &Query, state: &JobState) -> JobResponse {
        let to = query.source.clone();
        JobResponse { key: query.key(), to, payload: state.encode(), stream_deadline: None, substitute: None }
    }

    /// Returns the response of a member without scripts, such as an embedded one. Such a member never starts a job, so
    /// it needs no state, and its tickets mean nothing.
    pub(crate) fn without_scripts(query: &Query, now: Moment) -> Option<JobResponse> {
        let state = match RunMessage::decode(&query.payload)? {
            RunMessage::TicketRequest => JobState::Ready { process: 1, now, host: HostFacts::default() },
            RunMessage::Job(_) => JobState::ended(JobResult::NoHandler.with_message("")),
            RunMessage::Question(question) => JobState::Answer(Answer {
                sent: question.sent,
                is_released: question.purpose == Purpose::Release,
                ..Answer::default()
            }),
            RunMessage::DrainNotice => return None,
        };
        Some(JobResponse::new(query, &state))
    }
}

/// Progress of the jobs, for the history.
#[derive(Debug)]
pub enum JobNote {
    /// A job that runs a script was accepted. The history fills in the date of `label`.
    ScriptAccepted {
        label: RunLabel,
        options: JobOptions,
    },
    CheckAccepted(JobId),
    Recovered(JobId),
    ScriptEnded(JobId, JobOutcome),
    CheckEnded(JobId, JobOutcome),
    /// Runs that currently keep this host drained.
    Drains(Vec<JobId>),
}
