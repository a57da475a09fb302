//! Sends and receives the messages of `serf jobs` and `serf version -all`. `runs/history/survey.rs` describes the
//! protocol.

use super::{ClientSurvey, EventContext, EventProtocol, EventReply};
use crate::membership::Transmit;
use crate::messaging::QueryProgress;
use crate::model::{QueryKey, problem};
use crate::node::inputs::RequestId;
use crate::runs::{MAX_HISTORY_BYTES, Survey, SurveyParams};
use crate::wire::message::{Message, Query, QueryResponse};

/// Maximum number of concurrent `serf jobs` and `serf version -all` requests. Read-only clients are counted separately,
/// so that they cannot lock out the other clients.
const MAX_SURVEYS: usize = 8;
/// Maximum size of a member's response with its job history, in bytes. A history can temporarily exceed its size limit,
/// because its entries keep growing after it was trimmed. So twice that limit is accepted.
const MAX_RESPONSE_BYTES: usize = 2 * MAX_HISTORY_BYTES;

impl EventProtocol {
    pub(super) fn start_survey(
        &mut self,
        params: SurveyParams,
        request_id: RequestId,
        ctx: &mut EventContext,
    ) {
        let rivals = self.runs.surveys.iter().filter(|it| it.survey.recipients() == params.request.audience);
        if rivals.count() >= MAX_SURVEYS {
            let refusal = problem!(
                "too many 'serf jobs' or 'serf version -all' at a time (limit is {MAX_SURVEYS}); try again"
            );
            return ctx.output.replies.push((request_id, EventReply::SurveyStarted(Err(refusal))));
        }
        let key = QueryKey { ltime: self.queries.lamport_time(), id: ctx.rng.u32(..) };
        let (survey, plan) = Survey::new(params, key, ctx.members);
        ctx.output.replies.push((request_id, EventReply::SurveyStarted(Ok(plan))));
        self.runs.surveys.push(ClientSurvey { request_id, survey });
        self.tick_surveys(ctx);
    }

    /// Sends the due queries of all `serf jobs` and `serf version -all` requests, and ends the requests that are
    /// complete.
    pub(super) fn tick_surveys(&mut self, ctx: &mut EventContext) {
        let mut queries = Vec::new();
        self.runs.surveys.retain_mut(|ClientSurvey { request_id, survey }| {
            queries.extend(survey.tick(ctx.members, ctx.now));
            if survey.is_done() {
                ctx.output.replies.push((*request_id, EventReply::Progress(QueryProgress::Done)));
            }
            !survey.is_done()
        });
        for (to, query) in queries {
            if to == *ctx.members.local_name() {
                self.handle_history_request(&query, ctx);
            } else if let Some(row) = ctx.members.row(&to) {
                ctx.output.outgoing.transmits.push(Transmit::new(row.target(), vec![Message::from(query)]));
            }
        }
    }

    /// Returns the id of the RPC request (`serf jobs` or `serf version -all`) that sent this query.
    pub(super) fn request_id_for_survey(&self, key: QueryKey) -> Option<RequestId> {
        self.runs.surveys.iter().find(|it| it.survey.key() == key).map(|it| it.request_id)
    }

    /// Forwards a member's job history to the RPC client without decoding it.
    pub(super) fn handle_survey_response(&mut self, response: QueryResponse, ctx: &mut EventContext) {
        let key = response.key();
        let QueryResponse { from, payload, .. } = response;
        if let Some(open) = self.runs.surveys.iter_mut().find(|it| it.survey.key() == key)
            && payload.len() <= MAX_RESPONSE_BYTES
            && open.survey.accept_response(&from)
        {
            let progress = QueryProgress::Response { from, payload };
            ctx.output.replies.push((open.request_id, EventReply::Progress(progress)));
            self.tick_surveys(ctx);
        }
    }

    /// Handles the query `_serf_jobs`. It bypasses the usual checks for outdated and duplicate queries, because it
    /// changes nothing.
    pub(super) fn handle_history_request(&mut self, query: &Query, ctx: &mut EventContext) {
        if Self::is_direct_query_of_member(query, ctx)
            && let Some(response) = self.runs.history.handle_request(query, ctx.members.config(), ctx.now)
        {
            self.send_job_response(response, ctx);
        }
    }

    /// Outputs the new content of the history file, if the history has changed.
    pub(super) fn store_history(&mut self, ctx: &mut EventContext) {
        if let Some(content) = self.runs.history.flush() {
            ctx.output.history_file = Some(content);
        }
    }
}
