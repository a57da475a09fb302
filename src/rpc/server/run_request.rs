//! Validates a `run` request, and selects the members on which the script runs (the targets).

use super::filter::MemberFilter;
use crate::messaging::runs::{BatchSize, MAX_TIMEOUT, RunParams};
use crate::model::compact::CollectMap;
use crate::model::{JobId, Member, NodeName, Problem, Status, Text, format_duration, problem};
use crate::rpc::record::{MembersFilteredCall, RunCall};
use std::collections::BTreeSet;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Validated `run` request whose target members have not been selected yet.
#[derive(Clone, Debug)]
pub struct RunRequest {
    params: RunParams,
    nodes: BTreeSet<Text>,
    filter: MemberFilter,
    /// Names of the tags that a target must have. Without this check, a misspelled tag name could select every member,
    /// because the filter treats a missing tag as empty, and `.*` matches an empty value.
    required_tags: Vec<Text>,
    /// Whether to exclude members that are leaving or have left. Set if the request has no status filter.
    excludes_left: bool,
}

impl RunRequest {
    /// Validates a `run` request of this user.
    pub(super) fn new(call: RunCall, user: Option<Text>) -> Result<RunRequest, Problem> {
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
        if let Some((key, _)) = call.filter_tags.iter().find(|(_, expression)| expression.is_empty()) {
            return Err(problem!("the expression for the tag '{key}' is empty"));
        }
        // The filter adds `^` and `$` to each expression. Without parentheses, `web|db` would then mean "begins with
        // web, or ends with db".
        let whole = |text: &Text| Text::from([b"(?:", text.as_bytes(), b")"].concat());
        // Each expression also has to be valid alone, because `web)|(db` would escape from the parentheses.
        let status = call.filter_status.clone();
        let tags = call.filter_tags.clone();
        MemberFilter::compile(&MembersFilteredCall { status, tags, ..MembersFilteredCall::default() })?;
        let excludes_left = call.filter_status.is_empty();
        let filter = MemberFilter::compile(&MembersFilteredCall {
            status: if excludes_left { Text::default() } else { whole(&call.filter_status) },
            tags: call.filter_tags.iter().map(|(key, value)| (key.clone(), whole(value))).collect_map(),
            ..MembersFilteredCall::default()
        })?;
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
            is_dry: call.dry_run,
            resume: call.resume.map(JobId),
            finished: finished.iter().filter_map(|name| NodeName::new(name).ok()).collect(),
        };
        let nodes = call.filter_nodes.into_iter().collect();
        let required_tags = call.filter_tags.into_keys().collect();
        Ok(RunRequest { params, nodes, filter, required_tags, excludes_left })
    }

    fn matches(&self, member: &Member) -> bool {
        self.filter.matches(member)
            && self.required_tags.iter().all(|key| member.meta.tags().value(key).is_some())
    }

    /// Returns whether a member may be a target. If the request lists members by name, only the name is checked here,
    /// and `select_targets` applies the filters.
    pub(crate) fn may_target(&self, member: &Member) -> bool {
        if !self.nodes.is_empty() {
            return self.nodes.contains(member.name.as_bytes());
        }
        let has_left = matches!(member.status, Status::Leaving | Status::Left);
        !(has_left && self.excludes_left) && self.matches(member)
    }

    /// Selects the targets among the members for which [`RunRequest::may_target`] is true.
    pub(crate) fn select_targets(
        mut self,
        members: impl Iterator<Item = Member>,
    ) -> Result<RunParams, Problem> {
        for member in members {
            self.nodes.remove(member.name.as_bytes());
            if self.matches(&member) {
                self.params.targets.push(member.name);
            }
        }
        match self.nodes.first() {
            Some(unknown) => Err(problem!("there is no member '{unknown}'")),
            None => Ok(self.params),
        }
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
