//! The jobs that this member has received.

use super::params::MAX_TIMEOUT;
use crate::model::{JobKind, JobOutcome, JobResult, Moment, QueryEvent, QueryKey};
use crate::wire::message::{Query, Source};
use crate::wire::payload::job::{JobRequest, JobState, Ticket};
use fastrand::Rng;
use std::collections::VecDeque;

/// Maximum number of recorded jobs. At the limit, a new job replaces the oldest finished job.
const MAX_JOBS: usize = 256;
/// Maximum size of an encoded job state that is sent in a datagram, in bytes. The rest of the datagram is reserved for
/// the longest possible member name and cluster label.
const MAX_DATAGRAM_STATE: usize = 480;

#[derive(Debug)]
struct Job {
    key: QueryKey,
    caller: Source,
    ticket: Ticket,
    /// Description for the log.
    label: String,
    state: JobState,
}

/// Outcome of a finished job, to be sent to the agent that requested the job.
#[derive(Debug)]
pub struct JobReport {
    pub caller: Source,
    /// Encoded [`JobState`].
    pub payload: Vec<u8>,
    /// The job's deadline if the payload is too large for a datagram and has to be sent over TCP. Otherwise `None`.
    pub stream_deadline: Option<Moment>,
}

#[derive(Debug, Default)]
pub struct Jobs {
    /// Random id of this process for job tickets, generated when the first job request arrives.
    process: Option<u64>,
    jobs: VecDeque<Job>,
    /// Issue time of the newest ticket whose job was evicted from `jobs`. Tickets issued up to this time are refused,
    /// because their jobs may have run already.
    forgotten: Option<Moment>,
}

impl Jobs {
    /// Handles a job request. Returns the job state to respond with, and for a new job also the event for the event
    /// handlers. Returns `None` if the request is invalid, or if there is no room for another job. The requesting agent
    /// then gets no response and retries.
    pub fn handle_request(
        &mut self,
        query: &Query,
        now: Moment,
        rng: &mut Rng,
    ) -> Option<(JobState, Option<QueryEvent>)> {
        let process = *self.process.get_or_insert_with(|| rng.u64(..));
        if query.payload.is_empty() {
            return Some((JobState::Ready { process, now }, None));
        }
        let JobRequest { ticket, kind, name, payload } = JobRequest::decode(&query.payload).ok()?;
        let (key, caller) = (query.key(), query.source.clone());
        if ticket.process != process {
            return Some((JobState::Restarted, None));
        }
        if let Some(job) = self.jobs.iter().find(|job| job.key == key) {
            return Some((job.state.clone(), None));
        }
        if !(ticket.issued..ticket.deadline).contains(&now) || Some(ticket.issued) <= self.forgotten {
            return Some((JobState::Expired, None));
        }
        if self.jobs.len() >= MAX_JOBS {
            let oldest = self.jobs.iter().position(|job| job.state != JobState::Running)?;
            self.forgotten = self.forgotten.max(self.jobs.remove(oldest).map(|job| job.ticket.issued));
        }
        let what = if kind == JobKind::Check { "Wait for check" } else { "Run" };
        let label = format!("{what} '{name:.128}' for {}", caller.node);
        log::info!(target: "agent", "{label} ({}) begins, with the text {:?}", caller.addr, crate::model::decode_utf8_lossy(&payload));
        let ticket = Ticket { deadline: ticket.deadline.min(now + MAX_TIMEOUT), ..ticket };
        self.jobs.push_back(Job { key, caller, ticket, label, state: JobState::Running });
        let event = QueryEvent { key, name, payload, deadline: ticket.deadline, job: Some(kind) };
        Some((JobState::Running, Some(event)))
    }

    /// Records the outcome of a job, and returns the report for the agent that requested it.
    pub fn finish_job(&mut self, key: QueryKey, outcome: JobOutcome) -> Option<JobReport> {
        let job = self.jobs.iter_mut().find(|job| job.key == key && job.state == JobState::Running)?;
        let level = if outcome.result == JobResult::Ok { log::Level::Info } else { log::Level::Warn };
        log::log!(target: "agent", level, "{} has ended: {outcome}", job.label);
        job.state = JobState::Ended { outcome, output_follows: false };
        let payload = job.state.encode();
        let is_large = payload.len() > MAX_DATAGRAM_STATE;
        if is_large && let JobState::Ended { outcome, output_follows } = &mut job.state {
            (outcome.output, *output_follows) = (Vec::new(), true);
        }
        let stream_deadline = is_large.then_some(job.ticket.deadline);
        Some(JobReport { caller: job.caller.clone(), payload, stream_deadline })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{S, addr, name};
    use crate::messaging::runs::RUN_QUERY;
    use crate::model::LamportTime;

    /// Returns a request whose ticket was issued in the second `id`, and is valid for an hour.
    fn request(id: u32, process: u64) -> Query {
        let issued = Moment::ZERO + S(id.into());
        let ticket = Ticket { process, issued, deadline: issued + S(3600) };
        let kind = JobKind::Script { check: None };
        Query {
            ltime: LamportTime(1),
            id,
            source: Source { node: name("a"), addr: addr("a") },
            filters: Vec::new(),
            ack: false,
            no_broadcast: true,
            relay_factor: 0,
            timeout_ms: 1,
            name: RUN_QUERY.into(),
            payload: JobRequest { ticket, kind, name: "x".into(), payload: Vec::new() }.encode(),
        }
    }

    #[test]
    fn copies_of_a_request_start_nothing_even_after_the_job_is_forgotten() {
        let (mut jobs, mut rng) = (Jobs { process: Some(7), ..Jobs::default() }, Rng::with_seed(1));
        let mut ask = |jobs: &mut Jobs, id: u32, process: u64, second: u64| {
            let response = jobs.handle_request(&request(id, process), Moment::ZERO + S(second), &mut rng);
            response.map(|(state, event)| (state, event.is_some()))
        };
        let full = MAX_JOBS as u32;
        for id in 0..full {
            assert_eq!(ask(&mut jobs, id, 7, 1000), Some((JobState::Running, true)));
            assert_eq!(ask(&mut jobs, id, 7, 1000), Some((JobState::Running, false)));
        }
        assert_eq!(ask(&mut jobs, full, 7, 1000), None, "running jobs are never forgotten");
        jobs.finish_job(request(5, 7).key(), JobOutcome::default()).unwrap();
        assert_eq!(ask(&mut jobs, full, 7, 1000), Some((JobState::Running, true)));
        assert_eq!(ask(&mut jobs, 5, 7, 1000), Some((JobState::Expired, false)));
        assert_eq!(ask(&mut jobs, 900, 7, 4500), Some((JobState::Expired, false)));
        assert_eq!(ask(&mut jobs, 900, 8, 1000), Some((JobState::Restarted, false)));
    }
}
