//! Internal queries that list or change encryption keys.
//!
//! Changes to the keyring run on the `serf-lifecycle` thread, because each one first writes the keyring file, which can
//! block on a slow disk. The response to the query is sent once the change is complete.

use super::key_responses::KeyResponses;
use super::{EventContext, EventProtocol, EventReply, QueryOwner};
use crate::membership::Members;
use crate::messaging::QueryProgress;
use crate::messaging::keys::command::KeyCommand;
use crate::messaging::keys::{self, KeyChange, KeyOperation, NOTHING_TO_MODIFY};
use crate::messaging::queries::QueryError;
use crate::model::{Problem, QueryKey, Text};
use crate::node::inputs::RequestId;
use crate::wire::message::ResponseKind;
use crate::wire::payload::keys::{NodeKeyResponse, write_key_response};

/// Response to a key change that is addressed to only some members. The change is rejected, because members with
/// different keys could no longer communicate.
const PARTIAL_KEY_CHANGE_ERROR: &str =
    "keys can only be changed on all members at once, but this query is not addressed to all of them";
/// Response to a key change that has arrived out of order, and would undo a later change.
const OUTDATED_KEY_CHANGE_ERROR: &str =
    "a key change was refused because it would undo a later one; check the keys with 'serf keys -list'";

impl KeyResponses {
    fn into_reply(self, members: &Members) -> EventReply {
        match self {
            KeyResponses::Summary { mut report, expected } => {
                for name in &expected {
                    report.messages.insert(name.into(), "no response".into());
                }
                EventReply::Keys(Ok(Box::new(report)))
            }
            KeyResponses::Rotation(responses) => EventReply::Rotation(responses.into_report(members)),
        }
    }
}

impl EventProtocol {
    /// Sends a key command of an RPC client to all members.
    pub(super) fn send_key_query(
        &mut self,
        command: &KeyCommand,
        request_id: RequestId,
        ctx: &mut EventContext,
    ) {
        let query = command.query_params().and_then(|params| {
            let query = self.queries.create_query(params, ctx.members, ctx.now, ctx.rng);
            query.map_err(Problem::new)
        });
        match query {
            Ok(query) => {
                self.key_responses.insert(query.key(), KeyResponses::new(command, ctx.members));
                self.broadcast_query(query, QueryOwner::Keys(request_id), ctx);
            }
            Err(error) => ctx.output.replies.push((request_id, EventReply::Keys(Err(error)))),
        }
    }

    /// Adds the response of a member to the report for the RPC client. At the end of the query, sends the report.
    pub(super) fn handle_key_response(
        &mut self,
        key: QueryKey,
        progress: QueryProgress,
        request_id: RequestId,
        ctx: &mut EventContext,
    ) {
        match progress {
            QueryProgress::Ack { .. } => {}
            QueryProgress::Response { from, payload } => {
                if let Some(responses) = self.key_responses.get_mut(&key) {
                    responses.add(from, &payload);
                }
            }
            QueryProgress::Done => {
                if let Some(responses) = self.key_responses.remove(&key) {
                    ctx.output.replies.push((request_id, responses.into_reply(ctx.members)));
                }
            }
        }
    }

    /// Validates a received key change, and passes it to the `serf-lifecycle` thread to be applied. A change that is
    /// not addressed to all members is rejected, because members with different keys could no longer communicate.
    pub(super) fn handle_key_request(
        &mut self,
        change: Result<KeyChange, Problem>,
        key: QueryKey,
        is_for_all_members: bool,
        ctx: &mut EventContext,
    ) {
        let rejection = match (change, &self.keyring) {
            _ if !is_for_all_members => PARTIAL_KEY_CHANGE_ERROR.to_string(),
            (Err(error), _) => format!("Failed to decode key request: {error}"),
            (Ok(_), None) => NOTHING_TO_MODIFY.to_string(),
            (Ok(change), Some(_)) if !self.key_order.admit_change(key, &change) => {
                OUTDATED_KEY_CHANGE_ERROR.to_string()
            }
            (Ok(change), Some(_)) => {
                if let Some(permit) = self.warning_limit.allow((), change.step.query_name(), ctx.now) {
                    let name = change.step.query_name().trim_start_matches("_serf_");
                    log::info!(target: "serf", "Received {name} query{permit}");
                }
                return ctx.output.key_changes.push((change, key));
            }
        };
        self.log_key_error(&rejection, ctx);
        self.send_key_response(key, &NodeKeyResponse::failed(rejection), ctx);
    }

    /// Responds to a key change query after the change has been applied or has failed.
    pub(super) fn handle_key_change_result(
        &mut self,
        key: QueryKey,
        step: KeyOperation,
        result: Result<(), Problem>,
        ctx: &mut EventContext,
    ) {
        let primary = self.keyring.as_ref().map(|keyring| keyring.load().primary().fingerprint());
        self.events.set_primary_key(primary);
        self.runs.history.set_primary_key(primary);
        self.record_cluster(ctx);
        let response = match result {
            Ok(()) => NodeKeyResponse { done: true, ..NodeKeyResponse::default() },
            Err(error) => {
                self.log_key_error(&format!("Failed to {}: {error}", step.description()), ctx);
                NodeKeyResponse::failed(error)
            }
        };
        self.send_key_response(key, &response, ctx);
    }

    fn log_key_error(&mut self, error: &str, ctx: &EventContext) {
        if let Some(permit) = self.warning_limit.allow((), "keys", ctx.now) {
            log::error!(target: "serf", "{error}{permit}");
        }
    }

    fn send_key_response(&mut self, key: QueryKey, response: &NodeKeyResponse, ctx: &mut EventContext) {
        if let Err(error) = self.send_response(key, ResponseKind::Payload, write_key_response(response), ctx)
        {
            log::error!(target: "serf", "Failed to respond to key query: {error}");
        }
    }

    /// Responds with the list of keys. If the list exceeds the maximum size of a response, it is truncated.
    pub(super) fn respond_with_key_list(&mut self, key: QueryKey, ctx: &mut EventContext) {
        let keyring = self.keyring.as_ref().map(|shared| shared.load());
        if let Some(permit) = self.warning_limit.allow((), keys::LIST_KEYS_QUERY, ctx.now) {
            log::info!(target: "serf", "Received list-keys query{permit}");
        }
        let Some(keyring) = keyring else {
            let response = keys::list_keys(None, self.key_storage, 0);
            self.log_key_error(&response.message, ctx);
            return self.send_key_response(key, &response, ctx);
        };
        let reaped = ctx.members.reaped_members().next().map(Text::from).unwrap_or_default();
        for count in (0..=keyring.len()).rev() {
            let listing = keys::list_keys(Some(&keyring), self.key_storage, count);
            let response = NodeKeyResponse { reaped: reaped.clone(), ..listing };
            match self.send_response(key, ResponseKind::Payload, write_key_response(&response), ctx) {
                Err(QueryError::ResponseTooLarge(_)) => {}
                Ok(()) => {
                    if !response.message.is_empty() {
                        log::warn!(target: "serf", "{}", response.message);
                    }
                    return;
                }
                Err(error) => return log::error!(target: "serf", "Failed to respond to key query: {error}"),
            }
        }
        log::error!(target: "serf", "Failed to truncate response so that it fits into message");
    }
}
