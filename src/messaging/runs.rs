//! Protocol of `serf run`. The calling agent ([`Rollout`]) sends a job to each target member, and each target keeps
//! track of the jobs that it has received ([`Jobs`]).
//!
//! The caller sends the query `_serf_run` directly to each target, and repeats it until the job's result arrives:
//!
//! 1. A query without a payload asks for a ticket: the id of the target's process, and the time on its clock.
//! 2. A query with the ticket starts the job. The target responds to each repetition with the job's current state.
//! 3. The target also sends the outcome as soon as the job has ended. A large output is sent over TCP.
//!
//! A job runs at most once. The process that issued the ticket recognizes repeated queries, and after a restart the new
//! process refuses the ticket. This refusal also proves to the caller that the target has restarted.

mod jobs;
mod params;
mod rollout;

pub use jobs::{JobReport, Jobs};
pub use params::{BatchSize, MAX_TIMEOUT, OUTPUT_GRACE, RUN_QUERY, RunParams, RunProgress};
pub use rollout::{Rollout, RolloutOutput};
