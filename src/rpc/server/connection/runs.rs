//! Handles a client's `run` requests (`serf run`), and streams their progress to the client. Also handles `jobs` and
//! `versions`.

use super::state::{Connection, ConnectionPhase};
use crate::model::{Audience, HistoryRequest, JobId, MAX_LISTED_RUNS, Problem, RunSelection, problem};
use crate::rpc::codec::encode;
use crate::rpc::record::{JobsCall, RunCall, RunRecord, RunReply};
use crate::rpc::server::call_id::CallId;
use crate::rpc::server::exchange::{AgentRequest, JobsRequest, RpcReply};
use crate::rpc::server::run_request::RunRequest;
use crate::rpc::server::selection::Selection;
use crate::runs::RunProgress;

impl Connection {
    pub(super) fn handle_run(&mut self, seq: u64, call: RunCall) -> Result<AgentRequest, Problem> {
        if self.runs.contains_key(&seq) {
            return Err("Run with given sequence exists".into());
        }
        let request = RunRequest::new(call, self.user.as_ref().and_then(|user| user.name.clone()))?;
        self.runs.insert(seq, true);
        Ok(AgentRequest::Run(Box::new(request)))
    }

    pub(super) fn handle_jobs(&self, seq: u64, call: JobsCall) -> Result<AgentRequest, Problem> {
        let runs = match call.id {
            Some(id) => RunSelection::One(JobId(id)),
            None if call.runs.is_empty() => RunSelection::Outline,
            None if call.runs.len() > MAX_LISTED_RUNS => {
                return Err(problem!("too many runs in one request (limit is {MAX_LISTED_RUNS})"));
            }
            None => RunSelection::Listed(call.runs.iter().copied().map(JobId).collect()),
        };
        self.request_survey(seq, call, runs)
    }

    /// Handles `versions` by asking all members for their run history, but for none of the runs in it. Each response
    /// then carries just the member's version.
    pub(super) fn handle_versions(&self, seq: u64) -> Result<AgentRequest, Problem> {
        self.request_survey(seq, JobsCall::default(), RunSelection::Listed(Vec::new()))
    }

    fn request_survey(&self, seq: u64, call: JobsCall, runs: RunSelection) -> Result<AgentRequest, Problem> {
        self.check_room_for_query(seq)?;
        // The status filter `.*` also selects members that have left. Their results are still available, because the
        // member that started a run stores the results too.
        let selection = Selection::new(call.filter_nodes, call.filter_tags, ".*".into())?;
        let audience = if self.may_command() { Audience::Operator } else { Audience::Reader };
        let request = HistoryRequest { runs, audience };
        Ok(AgentRequest::Jobs(Box::new(JobsRequest { selection, skipped: call.skip, request })))
    }

    /// Returns whether the client still waits for this run, and has not cancelled it.
    pub(crate) fn wants_run(&self, seq: u64) -> bool {
        self.phase == ConnectionPhase::Open && self.runs.get(&seq) == Some(&true)
    }

    /// Sends a progress record for a `run` request. Unlike other streamed records, these are never dropped for a slow
    /// client, because they cannot pile up without limit. The agent accepts large script output only as fast as the
    /// client reads it. The number of other records is limited by the number of targets and the timeout.
    pub(crate) fn deliver_run_progress(&mut self, call_id: CallId, progress: RunProgress) {
        self.large_response_bytes += progress.output_size();
        if let RunProgress::Started(targets) = &progress {
            self.reply(call_id, &RpcReply::from_result::<RunCall>(targets.as_ref().map(RunReply::new)));
        }
        let is_last = matches!(progress, RunProgress::Done(_));
        if let Some(record) = RunRecord::new(progress).filter(|_| self.runs.contains_key(&call_id.seq)) {
            self.output.push(call_id.seq, "", Some(&encode(&record)));
        }
        if is_last {
            self.runs.remove(&call_id.seq);
        }
    }
}
