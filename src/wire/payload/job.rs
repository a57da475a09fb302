//! Payloads of the query `_serf_run` and of its responses. `messaging/runs.rs` describes the protocol.

use super::read_payload;
use crate::model::{JobKind, JobOutcome, JobResult, MAX_JOB_OUTPUT, Moment, Text};
use crate::wire::msgpack::{DecodeError, Record, Writer};
use std::time::Duration;

// Type bytes of the payloads. They start at 64 to stay clear of HashiCorp's Serf, which uses 0 to 9.
const REQUEST: u8 = 64;
const READY: u8 = 65;
const RUNNING: u8 = 66;
const ENDED: u8 = 67;
const RESTARTED: u8 = 68;
const EXPIRED: u8 = 69;

/// Maximum size of the message text in a job's outcome, in bytes. The limit ensures that a response without the job's
/// output fits into a datagram.
const MAX_MESSAGE_BYTES: usize = 320;

/// Permission to start a job on a target member. The ticket is valid only for the agent process that issued it, and its
/// times refer to the clock of that process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// Random number that identifies the process.
    pub process: u64,
    pub issued: Moment,
    /// Time at which a running job is terminated. The job does not start after this time.
    pub deadline: Moment,
}

/// Asks a member to start a job, or to report the job's state if it has already started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRequest {
    pub ticket: Ticket,
    pub kind: JobKind,
    pub name: Text,
    /// Standard input of the script.
    pub payload: Vec<u8>,
}

/// State of a job, which a member sends in response to `_serf_run`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobState {
    /// Response to a query without a payload. Contains the random id of the agent process and the time on its clock,
    /// from which the caller builds a ticket.
    Ready {
        process: u64,
        now: Moment,
    },
    Running,
    /// The job has ended. If `output_follows` is set, `outcome` lacks the script's output, and the member sends the
    /// complete outcome separately over TCP.
    Ended {
        outcome: JobOutcome,
        output_follows: bool,
    },
    /// The agent has restarted since it issued the ticket.
    Restarted,
    /// The ticket is too old: either the job did not start in time, or the member no longer stores its state.
    Expired,
}

fn read_moment(record: &Record, field: &str) -> Result<Moment, DecodeError> {
    record.field(field).read_int().map(|nanos| Moment::from_start(Duration::from_nanos(nanos)))
}

impl JobRequest {
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::start_message(REQUEST, 7);
        w.field("Process").write_uint(self.ticket.process);
        w.field("Issued").write_uint(self.ticket.issued.as_nanos());
        w.field("Deadline").write_uint(self.ticket.deadline.as_nanos());
        w.field("IsCheck").write_bool(self.kind == JobKind::Check);
        w.field("Check").write_bytes_or_nil(match &self.kind {
            JobKind::Script { check: Some(check) } => check.as_bytes(),
            JobKind::Script { check: None } | JobKind::Check => &[],
        });
        w.field("Name").write_bytes(self.name.as_bytes());
        w.field("Payload").write_bytes(&self.payload);
        w.out
    }

    pub fn decode(bytes: &[u8]) -> Result<JobRequest, String> {
        read_payload(REQUEST, bytes, |r| {
            let (issued, deadline) = (read_moment(r, "Issued")?, read_moment(r, "Deadline")?);
            let check = Some(Text::from(r.field("Check").read_bytes()?)).filter(|check| !check.is_empty());
            Ok(JobRequest {
                ticket: Ticket { process: r.field("Process").read_int()?, issued, deadline },
                kind: if r.field("IsCheck").read_bool()? {
                    JobKind::Check
                } else {
                    JobKind::Script { check }
                },
                name: r.field("Name").read_bytes()?.into(),
                payload: r.field("Payload").read_bytes()?.to_vec(),
            })
        })
    }
}

impl JobState {
    pub fn encode(&self) -> Vec<u8> {
        match self {
            JobState::Ready { process, now } => {
                let mut w = Writer::start_message(READY, 2);
                w.field("Process").write_uint(*process);
                w.field("Now").write_uint(now.as_nanos());
                w.out
            }
            JobState::Ended { outcome, output_follows } => {
                let mut w = Writer::start_message(ENDED, 7);
                w.field("Result").write_bytes(outcome.result.as_str().as_bytes());
                for (name, number) in [("Status", outcome.exit_status), ("Signal", outcome.signal)] {
                    match number {
                        Some(number) => w.field(name).write_uint(number),
                        None => w.field(name).write_bytes_or_nil(&[]),
                    }
                }
                w.field("Message").write_bytes(truncate_bytes(outcome.message.as_bytes(), MAX_MESSAGE_BYTES));
                w.field("Output").write_bytes(&outcome.output);
                w.field("Cut").write_bool(outcome.is_truncated);
                w.field("Follows").write_bool(*output_follows);
                w.out
            }
            JobState::Running => Writer::start_message(RUNNING, 0).out,
            JobState::Restarted => Writer::start_message(RESTARTED, 0).out,
            JobState::Expired => Writer::start_message(EXPIRED, 0).out,
        }
    }

    /// Decodes the payload of a response. Returns `None` if the payload is invalid.
    pub fn decode(bytes: &[u8]) -> Option<JobState> {
        let kind = *bytes.first()?;
        let state = read_payload(kind, bytes, |r| {
            Ok(match kind {
                READY => Some(JobState::Ready {
                    process: r.field("Process").read_int()?,
                    now: read_moment(r, "Now")?,
                }),
                ENDED => {
                    let output_follows = r.field("Follows").read_bool()?;
                    read_outcome(r)?.map(|outcome| JobState::Ended { outcome, output_follows })
                }
                RUNNING => Some(JobState::Running),
                RESTARTED => Some(JobState::Restarted),
                EXPIRED => Some(JobState::Expired),
                _ => None,
            })
        });
        state.ok()?
    }
}

fn read_outcome(r: &Record) -> Result<Option<JobOutcome>, DecodeError> {
    let optional =
        |name| if r.field(name).skip_nil() { Ok(None) } else { r.field(name).read_int().map(Some) };
    let Some(result) = JobResult::from_name(r.field("Result").read_bytes()?) else { return Ok(None) };
    Ok(Some(JobOutcome {
        result,
        exit_status: optional("Status")?,
        signal: optional("Signal")?,
        message: truncate_bytes(r.field("Message").read_bytes()?, MAX_MESSAGE_BYTES).into(),
        output: truncate_bytes(r.field("Output").read_bytes()?, MAX_JOB_OUTPUT).to_vec(),
        is_truncated: r.field("Cut").read_bool()?,
    }))
}

fn truncate_bytes(bytes: &[u8], count: usize) -> &[u8] {
    bytes.get(..count).unwrap_or(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn damaged_payloads_never_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let outcome = JobOutcome { signal: Some(9), output: vec![7; 40], ..JobResult::Failed.with_message("why") };
            let state = JobState::Ended { outcome, output_follows: false };
            let ticket = Ticket { process: u64::MAX, issued: Moment::ZERO, deadline: Moment::NEVER };
            let kind = JobKind::Script { check: Some("web".into()) };
            let request = JobRequest { ticket, kind, name: "deploy".into(), payload: vec![0xff] };
            prop_assert_eq!(JobState::decode(&state.encode()), Some(state.clone()));
            prop_assert_eq!(JobRequest::decode(&request.encode()), Ok(request.clone()));
            for mut bytes in [state.encode(), request.encode()] {
                *at.get_mut(&mut bytes) = byte;
                let _ = (JobState::decode(&bytes), JobRequest::decode(&bytes));
            }
        }
    }
}
