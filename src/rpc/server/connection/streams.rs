//! Records that are streamed to a client: events, query progress and log lines.
//!
//! Once [`MAX_STREAM_BACKLOG`] bytes are waiting for the client, the next record is dropped, and the stream, query or
//! monitor that it belongs to is ended. The client receives a final record with the reason. The dropped record is
//! counted, and so are later responses to a query that was ended this way.

use super::limits::{MAX_REPLY, MAX_STREAM_BACKLOG, OUTPUT_PAUSE};
use super::state::{Connection, ConnectionPhase, Monitor};
use crate::messaging::QueryProgress;
use crate::messaging::event_filter::{EventFilter, any_matches};
use crate::model::{Event, Moment};
use crate::rpc::codec::{Field, encode};
use crate::rpc::commands::Command;
use crate::rpc::record::{LogRecord, MemberEventRecord, QueryEventRecord, QueryRecord, UserEventRecord};
use crate::rpc::server::call_id::CallId;
use crate::rpc::server::exchange::RpcReply;
use crate::telemetry::LogLine;
use log::Level;
use std::sync::Arc;

pub(super) const STREAM_ENDED: &str = "Stream ended: client does not read fast enough";
pub(super) const MONITOR_ENDED: &str = "Monitor ended: client does not read fast enough";
pub(super) const QUERY_ENDED: &str = "Query ended: client does not read fast enough";

impl Connection {
    /// Starts streaming log lines at `level` or above. First sends as many recent lines as fit into half of
    /// [`MAX_STREAM_BACKLOG`], and then each new line.
    pub(crate) fn start_monitor(&mut self, call_id: CallId, level: Level, recent: &[Arc<LogLine>]) -> bool {
        if !self.reply(call_id, &RpcReply::default()) {
            return false;
        }
        let mut remaining = MAX_STREAM_BACKLOG / 2;
        let matching: Vec<_> = recent
            .iter()
            .rev()
            .filter(|line| line.level <= level)
            .take_while(|line| {
                let fits = line.text.len() <= remaining;
                remaining = remaining.saturating_sub(line.text.len() + 32);
                fits
            })
            .collect();
        for line in matching.into_iter().rev() {
            self.output.push(call_id.seq, "", Some(&encode_log_record(line)));
        }
        let first_line = recent.last().map_or(0, |line| line.number + 1);
        self.monitor = Some(Monitor { seq: call_id.seq, level, first_line });
        true
    }

    /// Sends an event to all streams of the client whose filters match.
    pub(crate) fn deliver_event(&mut self, event: &Event, now: Moment) {
        let matches_event = |(_, filters): &(&u64, &Vec<EventFilter>)| any_matches(*filters, event);
        let matching: Vec<u64> = self.streams.iter().filter(matches_event).map(|(seq, _)| *seq).collect();
        if matching.is_empty() {
            return;
        }
        let body = match event {
            Event::Query(query) => {
                let id = self.received_queries.add(query.key, query.deadline, now);
                encode(&QueryEventRecord::new(query, id))
            }
            Event::Members(events) => encode(&MemberEventRecord::new(events.kind, &events.members)),
            Event::User(user) => encode(&UserEventRecord::from(user)),
        };
        for seq in matching {
            let last_record = || MemberEventRecord { event: "stream-ended".into(), members: Vec::new() };
            if !self.push_record(seq, &body, STREAM_ENDED, last_record) {
                self.streams.remove(&seq);
            }
        }
    }

    /// Sends the progress of a query that the client has started with the request `seq`.
    pub(crate) fn deliver_query_progress(&mut self, seq: u64, progress: &QueryProgress, now: Moment) {
        if self.awaiting_reply == Some((seq, Command::Query)) {
            // A member's ack or response can arrive before the client has received the reply to its `query` request.
            // The query has evidently started, so send the success reply first.
            self.reply(CallId { connection: self.id, seq }, &RpcReply::default());
        }
        let last_record = || QueryRecord::new(&QueryProgress::Done);
        match self.queries.get_mut(&seq) {
            None | Some(Some(_)) => self.dropped_records += 1,
            Some(end_at) if *progress == QueryProgress::Done => *end_at = Some(now + self.query_end_delay),
            Some(None) => {
                if !self.push_record(seq, &encode(&QueryRecord::new(progress)), QUERY_ENDED, last_record) {
                    self.queries.remove(&seq);
                }
            }
        }
        self.large_response_bytes += progress.large_response_size();
    }

    /// Sends the final record of each ended query once its delay has passed. These records are sent even if the output
    /// limit is reached, because they are small and there is only one per query.
    pub(super) fn deliver_query_ends(&mut self, now: Moment) {
        if self.phase == ConnectionPhase::Open
            && self.query_end_deadline().is_some_and(|deadline| deadline <= now)
        {
            self.queries.retain(|seq, end_at| {
                let due = end_at.is_some_and(|at| at <= now);
                if due {
                    self.output.push(*seq, "", Some(&encode(&QueryRecord::new(&QueryProgress::Done))));
                }
                !due
            });
        }
    }

    /// Returns the earliest time at which the delayed last record of a query has to be sent.
    pub(super) fn query_end_deadline(&self) -> Option<Moment> {
        self.queries.values().copied().flatten().min()
    }

    /// Sends a log line to the monitor of the client, unless the line has been sent before.
    pub(crate) fn deliver_log_line(&mut self, line: &LogLine) {
        let Some(monitor) = &self.monitor else { return };
        if line.level > monitor.level || line.number < monitor.first_line {
            return;
        }
        let last_record = || LogRecord { log: MONITOR_ENDED.into() };
        if !self.push_record(monitor.seq, &encode_log_record(line), MONITOR_ENDED, last_record) {
            self.monitor = None;
        }
    }

    /// Returns the log level of the client's monitor, if there is one.
    pub(crate) fn monitor_level(&self) -> Option<Level> {
        self.monitor.as_ref().map(|m| m.level)
    }

    /// Returns the filters of all event streams of the client.
    pub(crate) fn stream_filters(&self) -> impl Iterator<Item = &EventFilter> {
        self.streams.values().flatten()
    }

    /// Sends a streamed record, and returns whether the stream continues. If too much output is waiting for the client,
    /// the record is dropped and the stream ends. The client then receives `last_record` with the error `reason`.
    fn push_record<T: Field>(
        &mut self,
        seq: u64,
        body: &[u8],
        reason: &str,
        last_record: impl FnOnce() -> T,
    ) -> bool {
        // Leave large query responses out of the backlog. They cannot pile up, because they have their own flow
        // control: the agent accepts more of them from other members only when the client has read the earlier ones.
        let backlog = self.output.num_unsent_bytes().saturating_sub(self.large_response_bytes);
        let has_capacity = backlog < MAX_STREAM_BACKLOG && body.len() <= MAX_REPLY;
        if has_capacity {
            self.output.push(seq, "", Some(body));
        } else {
            self.output.push(seq, reason, Some(&encode(&last_record())));
            self.dropped_records += 1;
            self.ended_streams += 1;
        }
        has_capacity
    }

    /// Returns the size of the large query responses that the client has read since the last call, in bytes.
    pub(crate) fn take_sent_response_bytes(&mut self) -> usize {
        if self.output.num_unsent_bytes() < OUTPUT_PAUSE {
            std::mem::take(&mut self.large_response_bytes)
        } else {
            0
        }
    }
}

fn encode_log_record(line: &LogLine) -> Vec<u8> {
    encode(&LogRecord { log: line.text.as_str().into() })
}
