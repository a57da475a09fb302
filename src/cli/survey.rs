//! Sends a request to all members through the local agent, and collects their responses. Used by `serf jobs`,
//! `serf run -retry` and `serf version -all`.

use super::console::Failure;
use crate::model::Text;
use crate::rpc::record::{JobsCall, JobsReply};
use crate::rpc::{Call, Client, ClientError, QueryAnswer, Record, Refusal};
use crate::runs::ReceivedHistory;
use crate::runs::history::payload::decode_response;
use std::time::Duration;

/// Maximum time to wait for the next record from the agent before the connection is considered broken.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// Length of the id of a run, in hexadecimal digits.
const ID_DIGITS: usize = 8;

/// Result of one `jobs` request.
pub(super) struct Responses {
    pub(super) reply: JobsReply,
    pub(super) histories: Vec<ReceivedHistory>,
    /// Members whose responses cannot be decoded.
    pub(super) unreadable: Vec<Text>,
}

pub(super) fn parse_run_id(word: &Text) -> Result<u32, Failure> {
    let id = u32::from_str_radix(&word.to_lossy(), 16).ok().filter(|_| word.as_bytes().len() == ID_DIGITS);
    id.ok_or_else(|| {
        Failure::Misuse(format!(
            "'{word:.64}' is not the id of a run, which has {ID_DIGITS} characters. 'serf jobs' lists the ids."
        ))
    })
}

/// Sends a request, and receives the responses of the members. The histories are ordered by the names of their members.
pub(super) fn ask_for_histories(client: &mut Client, call: &JobsCall) -> Result<Responses, Failure> {
    let mut histories: Vec<ReceivedHistory> = Vec::new();
    let mut unreadable = Vec::new();
    let reply = ask_members(client, call, |member, payload| match decode_response(payload) {
        Ok(history) => {
            let at = histories.partition_point(|known| known.member < member);
            histories.insert(at, ReceivedHistory { member, history });
        }
        Err(_) => unreadable.push(member),
    });
    let reply = reply.map_err(|why| describe_error("Error listing the jobs", "jobs", why))?;
    Ok(Responses { reply, histories, unreadable })
}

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

/// Converts an error of [`ask_members`] into a `Failure`. HashiCorp's agent does not support the request, and the
/// message then names `command`.
pub(super) fn describe_error(context: &str, command: &str, error: ClientError) -> Failure {
    match error.refusal() {
        Some(Refusal::UnsupportedCommand) => Failure::with_context(
            context,
            format!("HashiCorp's agent does not support '{command}'; run the command on another host"),
        ),
        _ => Failure::from_request(context, error),
    }
}
