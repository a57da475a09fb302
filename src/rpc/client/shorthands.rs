//! Methods for the individual commands.

use super::calls::Client;
use super::error::ClientError;
use super::streamed::{QueryAnswer, Record, StreamKind};
use crate::model::Text;
use crate::rpc::record::{QueryCall, *};
use std::time::Duration;

impl Client {
    /// Returns all members.
    pub fn members(&mut self) -> Result<Vec<MemberInfo>, ClientError> {
        self.call(&MembersCall).map(|reply| reply.members)
    }

    /// Returns the members that match all expressions of the filter.
    pub fn members_filtered(&mut self, filter: &MembersFilteredCall) -> Result<Vec<MemberInfo>, ClientError> {
        self.call(filter).map(|reply| reply.members)
    }

    /// Joins a cluster through the given addresses. Returns the number of addresses that were joined successfully. If
    /// `replay` is set, the agent also delivers past user events.
    pub fn join(&mut self, addrs: &[impl AsRef<[u8]>], replay: bool) -> Result<usize, ClientError> {
        let existing = addrs.iter().map(|addr| addr.as_ref().into()).collect();
        let joined = self.call(&JoinCall { existing, replay })?;
        Ok(usize::try_from(joined.num).unwrap_or(0))
    }

    /// Makes the agent leave the cluster and stop.
    pub fn leave(&mut self) -> Result<(), ClientError> {
        self.call(&LeaveCall)
    }

    /// Marks a failed member as left. If `prune` is set, the member is removed from the list at once.
    pub fn force_leave(&mut self, node: impl AsRef<[u8]>, prune: bool) -> Result<(), ClientError> {
        self.call(&ForceLeaveCall { node: node.as_ref().into(), prune })
    }

    /// Changes the tags of the agent. The agent first deletes the tags in `delete`, and then sets the tags in `set`.
    pub fn tags(
        &mut self,
        set: impl IntoIterator<Item = (impl Into<Text>, impl Into<Text>)>,
        delete: impl IntoIterator<Item = impl Into<Text>>,
    ) -> Result<(), ClientError> {
        let tags = set.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self.call(&TagsCall { tags, delete_tags: delete.into_iter().map(Into::into).collect() })
    }

    /// Installs a key on all members, so that they can decrypt messages with this key. `key` is encoded in base64.
    pub fn install_key(&mut self, key: &str) -> Result<KeyResponse, ClientError> {
        self.call(&InstallKeyCall { key: key.into() })
    }

    /// Makes all members encrypt with a key that has been installed.
    pub fn use_key(&mut self, key: &str) -> Result<KeyResponse, ClientError> {
        self.call(&UseKeyCall { key: key.into() })
    }

    /// Removes a key from all members.
    pub fn remove_key(&mut self, key: &str) -> Result<KeyResponse, ClientError> {
        self.call(&RemoveKeyCall { key: key.into() })
    }

    /// Returns the keys of all members.
    pub fn list_keys(&mut self) -> Result<KeyResponse, ClientError> {
        self.call(&ListKeysCall)
    }

    /// Returns the network coordinate of a member, or `None` if the agent does not know the coordinate.
    pub fn coordinate(&mut self, node: impl AsRef<[u8]>) -> Result<Option<CoordinateRecord>, ClientError> {
        let reply = self.call(&CoordinateCall { node: node.as_ref().into() })?;
        Ok(reply.ok.then_some(reply.coord))
    }

    /// Returns the agent's status information and counters, grouped by section.
    pub fn stats(&mut self) -> Result<Stats, ClientError> {
        self.call(&StatsCall)
    }

    /// Calls [`Client::stats`] and parses the values that the CLI commands need.
    pub(crate) fn agent_info(&mut self) -> Result<AgentInfo, ClientError> {
        self.stats().map(AgentInfo::from)
    }

    /// Sends a user event to all members.
    pub fn event(
        &mut self,
        name: impl AsRef<[u8]>,
        payload: &[u8],
        coalesce: bool,
    ) -> Result<(), ClientError> {
        self.call(&EventCall { coalesce, name: Text::from(name.as_ref()), payload: payload.to_vec() })
    }

    /// Responds to a query that the client has received from an event stream. `id` is the `id` of the received query
    /// event.
    pub fn respond(&mut self, id: u64, payload: &[u8]) -> Result<(), ClientError> {
        self.call(&RespondCall { id, payload: payload.to_vec() })
    }

    /// Starts a stream of events that match the filter. Returns the number of the stream.
    pub fn stream(&mut self, filter: &str) -> Result<u64, ClientError> {
        self.subscribe(&StreamCall { kind: filter.into() }, StreamKind::Events)
    }

    /// Starts streaming the agent's log lines at `level` (`debug`, `info`, …) or above. Returns the number of the
    /// stream.
    pub fn monitor(&mut self, level: &str) -> Result<u64, ClientError> {
        self.subscribe(&MonitorCall { log_level: level.into() }, StreamKind::Log)
    }

    /// Ends a stream or a monitor.
    pub fn stop(&mut self, stream: u64) -> Result<(), ClientError> {
        self.call(&StopCall { stop: stream })?;
        // Discard further records, because HashiCorp's agent may send one more after its reply to `stop`.
        self.discard_stream(stream);
        Ok(())
    }

    /// Sends a query. Returns the number of the stream that delivers the query's acks, responses and final record. If
    /// you do not need to read other streams at the same time, [`Client::ask`] is simpler.
    pub fn query(&mut self, query: &QueryCall) -> Result<u64, ClientError> {
        self.subscribe(query, StreamKind::Responses)
    }

    /// Sends a query and returns an iterator over its acks and responses. `timeout` is the maximum time to wait for
    /// each ack or response, or `None` to wait indefinitely. It should exceed the duration of the query, which is
    /// usually several seconds.
    pub fn ask(&mut self, query: &QueryCall, timeout: Option<Duration>) -> Result<Answers<'_>, ClientError> {
        let query = self.query(query)?;
        Ok(Answers { client: self, query, timeout, ended: false })
    }
}

/// Iterator over the acks and responses of a query. It ends when the query has ended.
///
/// If an error occurs, it is the last item. Records of other streams that arrive in the meantime are stored for
/// [`Client::next_record`]. If the iterator is dropped early, the remaining records of the query are discarded.
#[derive(Debug)]
pub struct Answers<'a> {
    client: &'a mut Client,
    query: u64,
    timeout: Option<Duration>,
    ended: bool,
}

impl Iterator for Answers<'_> {
    type Item = Result<QueryAnswer, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let error = match self.client.next_record_of(self.query, self.timeout) {
            Ok(Some(Record::Answer(QueryAnswer::Done))) => None,
            Ok(Some(Record::Answer(answer))) => return Some(Ok(answer)),
            // The stream of a query contains no other types of records.
            Ok(_) => Some(ClientError::Closed),
            Err(error) => Some(error),
        };
        self.ended = true;
        self.client.discard_stream(self.query);
        error.map(Err)
    }
}

impl Drop for Answers<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.client.discard_stream(self.query);
        }
    }
}
