//! Asks all members through the local agent, for `serf jobs` and `serf version -all`.

use super::console::Failure;
use crate::model::Text;
use crate::rpc::record::JobsReply;
use crate::rpc::{Call, Client, ClientError, QueryAnswer, Record, Refusal};
use std::time::Duration;

/// Maximum time without a record from the agent. After that, the connection counts as broken.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Sends a request, and passes each member's name and encoded response to `on_response`. Returns the agent's reply.
pub(super) fn ask_members(
    client: &mut Client,
    call: &impl Call<ReplyBody = JobsReply>,
    mut on_response: impl FnMut(Text, &[u8]),
) -> Result<JobsReply, ClientError> {
    let (stream, reply) = client.start_survey(call)?;
    loop {
        match client.next_record_of(stream, Some(MAX_SILENCE))?.ok_or(ClientError::Closed)? {
            Record::Answer(QueryAnswer::Response { from, payload }) => on_response(from, &payload),
            Record::Answer(QueryAnswer::Done) => return Ok(reply),
            _ => {}
        }
    }
}

/// Returns the failure for an error of [`ask_members`]. `command` names what an older agent does not support.
pub(super) fn describe_error(context: &str, command: &str, error: ClientError) -> Failure {
    match error.refusal() {
        Some(Refusal::UnsupportedCommand) => {
            Failure::with_context(context, format!("this agent does not support '{command}'; upgrade it"))
        }
        _ => Failure::from_request(context, error),
    }
}
