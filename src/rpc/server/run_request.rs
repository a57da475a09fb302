//! Validates a `run` request.

use super::selection::Selection;
use crate::model::{JobId, NodeName, Problem, Text, format_duration, problem};
use crate::rpc::record::RunCall;
use crate::runs::{BatchSize, MAX_TIMEOUT, RunParams};
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Validated `run` request whose target members have not been selected yet.
#[derive(Clone, Debug)]
pub struct RunRequest {
    pub(crate) params: RunParams,
    pub(crate) selection: Selection,
}

impl RunRequest {
    /// Validates a `run` request. `user` is the name of the client's local user, if known.
    pub(super) fn new(mut call: RunCall, user: Option<Text>) -> Result<RunRequest, Problem> {
        call.add_implied_batch();
        if call.name.is_empty() || call.name.starts_with("_serf_") || call.name.as_bytes().contains(&0) {
            return Err(problem!("{:?} cannot be the name of a handler", call.name));
        }
        let timeout = match parse_time("timeout", call.timeout)? {
            Duration::ZERO => DEFAULT_TIMEOUT,
            timeout => timeout,
        };
        if call.drain > 0 && call.check.is_empty() {
            return Err("-drain needs -check, which names the tag to take the hosts out of".into());
        }
        let drain = parse_time("drain time", call.drain)?;
        if call.pause > 0 && call.batch.is_empty() {
            return Err("-pause needs -batch, because it is the time between two batches".into());
        }
        let pause = parse_time("pause", call.pause)?;
        if call.max_failures > 0 && call.batch.is_empty() {
            return Err("-max-failures needs -batch, because it decides whether the next batch starts".into());
        }
        let selection = Selection::new(call.filter_nodes, call.filter_tags, call.filter_status)?;
        let finished = if call.resume.is_some() { call.finished } else { Vec::new() };
        let params = RunParams {
            user,
            name: call.name,
            payload: call.payload,
            targets: Vec::new(),
            batch: parse_batch_size(&call.batch)?,
            check: Some(call.check).filter(|check| !check.is_empty()),
            reboot: call.reboot,
            timeout,
            has_default_timeout: call.timeout == 0,
            pause,
            drain,
            expect: usize::try_from(call.expect).unwrap_or(usize::MAX),
            max_failures: usize::try_from(call.max_failures).unwrap_or(usize::MAX),
            is_dry: call.dry_run,
            resume: call.resume.map(JobId),
            finished: finished.iter().filter_map(|name| NodeName::new(name).ok()).collect(),
        };
        Ok(RunRequest { params, selection })
    }
}

/// Converts nanoseconds to a duration of at most [`MAX_TIMEOUT`]. `what` names the value in the error.
fn parse_time(what: &str, nanos: i64) -> Result<Duration, Problem> {
    let time = u64::try_from(nanos).ok().map(Duration::from_nanos).filter(|time| *time <= MAX_TIMEOUT);
    time.ok_or_else(|| problem!("the {what} must be between 0 and {}", format_duration(MAX_TIMEOUT)))
}

fn parse_batch_size(text: &str) -> Result<Option<BatchSize>, Problem> {
    if text.is_empty() {
        return Ok(None);
    }
    if let Ok(count @ 1..) = text.parse::<usize>() {
        return Ok(Some(BatchSize::Members(count)));
    }
    if let Some(Ok(percent @ 1..=100)) = text.strip_suffix('%').map(str::parse::<usize>) {
        return Ok(Some(BatchSize::Percent(percent)));
    }
    Err(problem!("invalid batch size '{text:.64}': use a number such as 2, or a part from 1% to 100%"))
}
