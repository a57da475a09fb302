//! Executes the requests of RPC clients through the local member's handle, and passes the results back to the clients.

use super::messages::ToMain;
use super::readiness::ReadinessCheck;
use super::rpc::{RequestExecutor, RpcMessage, RpcSender};
use super::signals::Signal;
use super::stats::{ReportedSettings, StatsSource};
use super::timeline::Timeline;
use crate::agent::{Handle, Requester, SubmitError};
use crate::channel::Mailbox;
use crate::messaging::event_filter::EventFilter;
use crate::model::{JobId, NodeName, Problem, Text, hide_token};
use crate::node::inputs::EventRequest;
use crate::node::output::EventReply;
use crate::node::stream_protocol::JoinOrigin;
use crate::rpc::record::*;
use crate::rpc::server::{
    AgentRequest, CallId, JobsRequest, ListBudget, MemberList, RpcReply, RunRequest, Selection,
};
use crate::runs::{RunParams, SurveyParams};
use crate::telemetry::{LogLine, Logger};
use log::LevelFilter;
use std::collections::BTreeSet;
use std::sync::Arc;

const OVERLOADED: &str = "the agent has too much to do; try again";

pub(super) struct AgentExecutor {
    pub(super) handle: Handle,
    pub(super) main: Mailbox<ToMain>,
    pub(super) rpc: RpcSender,
    pub(super) logger: Logger,
    pub(super) stats_source: StatsSource,
    pub(super) readiness: ReadinessCheck,
    pub(super) lists: ListBudget,
    pub(super) timeline: Timeline,
}

impl AgentExecutor {
    fn leader_history(&self, election: &Text) -> RpcReply {
        let now = self.handle.now();
        let history = self.handle.elections().lock().history(election, now);
        match history {
            Some(history) => {
                RpcReply::from_body::<LeaderHistoryCall>(&LeaderHistoryReply::new(&history, now))
            }
            None => RpcReply::from_error("this agent takes no part in the election"),
        }
    }

    fn check_readiness(&self) -> ReadyReply {
        match self.readiness.check() {
            Ok(warning) => {
                ReadyReply { is_ready: true, reason: warning.map(|it| it.to_string()).unwrap_or_default() }
            }
            Err(why) => ReadyReply { is_ready: false, reason: why.to_string() },
        }
    }

    fn force_leave(&self, node: &Text, prune: bool) {
        log::info!(target: "agent", "Force leaving node: {node}");
        // An invalid name cannot belong to any member, so it is ignored like any other unknown name.
        let Ok(node) = NodeName::new(node) else { return };
        self.handle.force_leave(&node, prune);
    }

    fn join(&self, addrs: &[Text], replay: bool, call_id: CallId) {
        // Invalid UTF-8 is replaced with U+FFFD. Joining such an address then fails with an error that shows the
        // address.
        let addrs: Vec<String> = addrs.iter().map(Text::to_string).map(hide_token).collect();
        log::info!(target: "agent", "joining: {addrs:?}");
        let rpc = self.rpc.clone();
        if addrs.is_empty() {
            return rpc.reply(call_id, RpcReply::from_body::<JoinCall>(&JoinReply::default()));
        }
        self.handle.join(addrs, replay, JoinOrigin::Client, move |result| {
            let joined = |count| JoinReply { num: i32::try_from(count).unwrap_or(i32::MAX) };
            let result = result.map(joined).map_err(|why| why.format_as_list());
            rpc.reply(call_id, RpcReply::from_result::<JoinCall>(result));
        });
    }

    fn select_members(&self, selection: Selection) -> Result<Vec<NodeName>, Problem> {
        let members = self.handle.matching_members(|member| selection.may_select(member));
        selection.select(members.into_iter().map(|(member, _)| member))
    }

    fn plan_run(&self, RunRequest { params, selection }: RunRequest) -> Result<RunParams, Problem> {
        // Filters would select only this host, and its success would pass for that of the whole cluster.
        if !selection.has_names() && self.handle.first_join().is_pending() {
            let why = "this agent has not joined its cluster yet; to run the script on this host alone, select it \
                       with -node";
            return Err(why.into());
        }
        Ok(RunParams { targets: self.select_members(selection)?, ..params })
    }

    fn plan_survey(&self, jobs: JobsRequest) -> Result<SurveyParams, Problem> {
        let selected = self.select_members(jobs.selection)?;
        if selected.is_empty() {
            return Err("no member matches".into());
        }
        let mut skipped = BTreeSet::new();
        skipped.extend(jobs.skipped);
        let members = self.handle.matching_members(|member| !skipped.contains(member.name.as_bytes()));
        let members = members.into_iter().map(|(member, _)| member.name).collect();
        Ok(SurveyParams { members, selected, request: jobs.request })
    }

    fn requester_for(&self, call_id: CallId) -> RpcRequester {
        RpcRequester { rpc: self.rpc.clone(), call_id }
    }

    /// Passes a request to the local member. Returns an error reply if the request is refused.
    fn submit_to_member(&self, request: EventRequest, call_id: CallId) -> Option<RpcReply> {
        reply_if_refused(self.handle.submit_request(request, self.requester_for(call_id)))
    }

    /// Forwards a request to the main thread. If that thread's channel is full, returns an error reply with the text in
    /// `refusal`.
    fn send_to_main(&self, message: ToMain, refusal: &str) -> Option<RpcReply> {
        self.main.send(message).err().map(|_| RpcReply::from_error(refusal))
    }
}

impl RequestExecutor for AgentExecutor {
    /// Returns false while a restarted agent is still restoring its member list, because a command would silently omit
    /// the missing members.
    fn is_ready(&self) -> bool {
        !self.handle.members().is_restoring()
    }

    fn handle_request(&mut self, request: AgentRequest, call_id: CallId) -> Option<RpcReply> {
        match request {
            AgentRequest::Members(filter) => {
                let members = self.handle.matching_members(|member| filter.matches(member));
                Some(RpcReply::from_member_list(MemberList::new(members, self.handle.now(), &self.lists)))
            }
            AgentRequest::Stats { may_command } => {
                Some(self.stats_source.collect_stats(&self.handle, may_command).into())
            }
            AgentRequest::LeaderHistory(election) => Some(self.leader_history(&election)),
            AgentRequest::Timeline(call) => {
                Some(RpcReply::from_body::<TimelineCall>(&self.timeline.list(&call)))
            }
            AgentRequest::Ready => Some(RpcReply::from_body::<ReadyCall>(&self.check_readiness())),
            AgentRequest::Coordinate(node) => {
                let coordinate = self.handle.members().coordinate(&node).copied();
                Some(RpcReply::from_body::<CoordinateCall>(&coordinate.as_ref().into()))
            }
            AgentRequest::ForceLeave(call) => {
                self.force_leave(&call.node, call.prune);
                Some(RpcReply::default())
            }
            AgentRequest::Join(call) => {
                self.join(&call.existing, call.replay, call_id);
                None
            }
            AgentRequest::Leave => {
                self.send_to_main(ToMain::Leave(call_id), "the agent is too busy to leave; try again")
            }
            AgentRequest::Retire { skip_leave: true } => {
                self.send_to_main(ToMain::Signal(Signal::Quit), OVERLOADED)
            }
            AgentRequest::Retire { skip_leave: false } => {
                self.handle.make_leave_final();
                self.handle_request(AgentRequest::Leave, call_id)
            }
            AgentRequest::Reload => self.send_to_main(ToMain::Reload(call_id), OVERLOADED),
            AgentRequest::Tags(call) => self.send_to_main(ToMain::ChangeTags(call, call_id), OVERLOADED),
            AgentRequest::Event(EventCall { name, payload, coalesce }) => {
                log::debug!(
                    target: "agent",
                    "Requesting user event send: {name}. Coalesced: {coalesce}. Payload: {} bytes", payload.len()
                );
                let request = EventRequest::SendUserEvent { name, payload, coalesce };
                self.submit_to_member(request, call_id)
            }
            AgentRequest::Query(params) => {
                log::debug!(
                    target: "agent",
                    "Requesting query send: {}. Payload: {} bytes", params.name, params.payload.len()
                );
                let request = EventRequest::StartQuery(Box::new(params));
                self.submit_to_member(request, call_id)
            }
            AgentRequest::Respond(query, payload) => {
                reply_if_refused(self.handle.respond_to_query(query, payload, self.requester_for(call_id)))
            }
            AgentRequest::Run(request) => match self.plan_run(*request) {
                Ok(params) => self.submit_to_member(EventRequest::StartRun(Box::new(params)), call_id),
                Err(why) => Some(RpcReply::from_error(why)),
            },
            AgentRequest::Jobs(jobs) => match self.plan_survey(*jobs) {
                Ok(params) => self.submit_to_member(EventRequest::StartSurvey(Box::new(params)), call_id),
                Err(why) => Some(RpcReply::from_error(why)),
            },
            AgentRequest::Keys(command) => {
                self.submit_to_member(EventRequest::StartKeyQuery(command), call_id)
            }
        }
    }

    fn cancel_run(&mut self, id: JobId) {
        self.handle.cancel_run(id);
    }

    fn set_stream_filters(&mut self, filters: Vec<EventFilter>) {
        if self.handle.set_stream_filters(filters).is_err() {
            log::debug!(target: "agent", "serf-events is too busy to update the filters of event streams");
        }
    }

    fn report_settings(&mut self, settings: ReportedSettings) {
        self.stats_source.settings = settings;
    }

    fn set_monitor_level(&mut self, up_to: LevelFilter) {
        let rpc = self.rpc.clone();
        self.logger.set_monitor(up_to, move |line| {
            // Log lines that do not fit into the channel are dropped and counted.
            let _ = rpc.send(RpcMessage::Log(Arc::clone(line)));
        });
    }

    fn recent_log_lines(&self) -> Vec<Arc<LogLine>> {
        self.logger.recent_lines()
    }
}

fn reply_if_refused(result: Result<(), SubmitError>) -> Option<RpcReply> {
    match result.err()? {
        SubmitError::Busy => Some(RpcReply::from_error(OVERLOADED)),
        SubmitError::Stopped => Some(RpcReply::from_error("the agent is stopping")),
    }
}

/// Reply handle for an RPC request that the local member completes asynchronously.
struct RpcRequester {
    rpc: RpcSender,
    call_id: CallId,
}

impl Requester for RpcRequester {
    fn reply(&self, reply: EventReply) {
        let reply = match reply {
            EventReply::Progress(progress) => {
                self.rpc.send(RpcMessage::QueryProgress { call_id: self.call_id, progress });
                return;
            }
            EventReply::Run(progress) => {
                self.rpc.send(RpcMessage::RunProgress { call_id: self.call_id, progress });
                return;
            }
            EventReply::EventSent(result) => RpcReply::from_result::<EventCall>(result),
            EventReply::QueryStarted(result) => RpcReply::from_result::<QueryCall>(result.map(|_| ())),
            EventReply::SurveyStarted(result) => {
                RpcReply::from_result::<JobsCall>(result.map(JobsReply::new))
            }
            // HashiCorp's Serf uses this wording for all queries, not only for key queries.
            EventReply::Responded(result) => RpcReply::from_result::<RespondCall>(
                result.map_err(|why| format!("failed to respond to key query: {why}")),
            ),
            // The replies to all four key commands have the same type of body.
            EventReply::Keys(Ok(report)) => {
                let error = report.error_message();
                RpcReply::from_body::<ListKeysCall>(&(*report).into()).with_error(error)
            }
            EventReply::Keys(Err(why)) => RpcReply::from_error(why),
            EventReply::Rotation(report) => RpcReply::from_body::<RotateKeyCall>(&report.into()),
        };
        self.rpc.reply(self.call_id, reply);
    }

    fn has_room(&self, size: usize) -> bool {
        self.rpc.has_room_for_response(self.call_id.connection, size)
    }
}
