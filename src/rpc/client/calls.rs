//! Connection to an agent. Sends one request at a time, and stores the records of streams that arrive before the reply.

use super::error::{ClientError, Refusal};
use super::socket::{dial, is_timeout};
use super::streamed::{QueryAnswer, Record, StreamKind};
use crate::model::Text;
use crate::rpc::codec::{decode, encode};
use crate::rpc::commands::{Call, Command, ReplyTimeout};
use crate::rpc::record::{
    AuthCall, ExtendedHandshakeCall, JobsReply, ReplyHeader, RequestHeader, RunRecord, VERSION,
};
use crate::wire::frame::FrameScanner;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Default timeout for connecting, for each write, and for replies that do not depend on other members.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum timeout for replies that depend on other members: joins, leaving, and changes of keys.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum size of a value from an agent, in bytes. The largest possible member list has about 90 MB. The client
/// rejects larger values.
const MAX_VALUE: usize = 128 * 1024 * 1024;
/// Maximum number of records that are stored while the client waits for a reply. If there are more, the oldest ones are
/// dropped.
const MAX_KEPT_RECORDS: usize = 4096;

const CHUNK: usize = 16 * 1024;

/// Settings for the connection to an agent. `Debug` does not show the auth key.
#[derive(Clone)]
pub struct ClientConfig {
    /// Address of the agent: `host:port` or `unix:/path`.
    pub addr: String,
    /// Value of the agent's setting `rpc_auth`, or empty if the agent requires no auth key.
    pub auth_key: Text,
    /// Timeout for connecting, for each write, and for replies that do not depend on other members.
    pub timeout: Duration,
}

impl ClientConfig {
    /// Creates settings without an auth key and with the default timeout.
    pub fn new(addr: impl Into<String>) -> ClientConfig {
        ClientConfig { addr: addr.into(), auth_key: Text::default(), timeout: DEFAULT_TIMEOUT }
    }
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientConfig")
            .field("addr", &self.addr)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Streamed record that has been received, with the number of its stream. `Err` if the agent sent an error instead.
type ReceivedRecord = (u64, Result<Record, ClientError>);

/// Connection to an agent.
#[derive(Debug)]
pub struct Client {
    /// TCP or Unix socket.
    socket: TcpStream,
    timeout: Duration,
    input: Vec<u8>,
    scanner: FrameScanner,
    /// Number of the latest request.
    pub(super) seq: u64,
    /// Record type of each stream, keyed by stream number. Entries of ended event streams are never removed, which is
    /// harmless because a client opens only a few event streams.
    streams: BTreeMap<u64, StreamKind>,
    /// Header of a record whose body has not been received yet: `Seq`, the type of the record, and the error.
    pending_header: Option<(u64, StreamKind, String)>,
    stored_records: VecDeque<ReceivedRecord>,
}

impl Client {
    /// Connects to the agent, and authenticates if an auth key is configured. If the host name has several addresses,
    /// they are tried in order.
    pub fn connect(config: &ClientConfig) -> Result<Client, ClientError> {
        log::debug!(target: "rpc", "Connecting to {}", config.addr);
        let socket = dial(&config.addr, config.timeout)?;
        let mut client = Client {
            socket,
            timeout: config.timeout,
            input: Vec::new(),
            scanner: FrameScanner::default(),
            seq: 0,
            streams: BTreeMap::new(),
            pending_header: None,
            stored_records: VecDeque::new(),
        };
        match client.call(&ExtendedHandshakeCall { in_order: true, version: VERSION }) {
            Err(ClientError::Header(_)) => return Err(ClientError::NoAgent { addr: config.addr.clone() }),
            result => result?,
        }
        if !config.auth_key.is_empty() {
            client.call(&AuthCall { auth_key: config.auth_key.clone() })?;
        }
        Ok(client)
    }

    /// Sends a request, waits for the reply, and returns the body of the reply.
    pub(crate) fn call<C: Call>(&mut self, call: &C) -> Result<C::ReplyBody, ClientError> {
        match self.call_with_partial_result(call)? {
            (reply, error) if error.is_empty() => Ok(reply),
            (_, error) => Err(ClientError::Server(error)),
        }
    }

    /// Like [`Client::call`], but also returns the body of the reply if the request was only partly successful. The
    /// error message is empty if no error occurred.
    pub(crate) fn call_with_partial_result<C: Call>(
        &mut self,
        call: &C,
    ) -> Result<(C::ReplyBody, String), ClientError> {
        let (value, error) = self.send_and_receive(C::COMMAND, &encode(call))?;
        let reply = match value {
            None => C::ReplyBody::default(),
            Some(value) => decode(&value)
                .map_err(|error| ClientError::Reply { command: C::COMMAND.to_public_command(), error })?,
        };
        Ok((reply, error))
    }

    /// Sends a request and waits for the reply. Returns the encoded body of the reply, if there is one, and the error
    /// from the header. This function is deliberately not generic, to keep the binary small.
    fn send_and_receive(
        &mut self,
        command: Command,
        body: &[u8],
    ) -> Result<(Option<Vec<u8>>, String), ClientError> {
        let seq = self.send(command, body)?;
        log::debug!(target: "rpc", "Request {seq}: {}, {} bytes", command.protocol_name(), body.len());
        let error = self.wait_for_reply_header(command.properties().timeout, seq)?;
        log::debug!(target: "rpc", "Reply to {seq}: {}", if error.is_empty() { "done" } else { error.as_str() });
        if Refusal::parse(&error).is_some() {
            return Err(ClientError::Server(error));
        }
        if !command.properties().has_reply_body {
            return Ok((None, error));
        }
        match self.read_value(Some(self.timeout)) {
            Err(ClientError::Closed) if !error.is_empty() => Err(ClientError::Server(error)),
            value => Ok((Some(value?), error)),
        }
    }

    /// Starts a stream, whose records are stored for [`Client::next_record`]. Returns the number of the stream.
    pub(super) fn subscribe<C: Call>(&mut self, call: &C, kind: StreamKind) -> Result<u64, ClientError> {
        self.call(call)?;
        self.streams.insert(self.seq, kind);
        Ok(self.seq)
    }

    /// Sends a `jobs` or `versions` request, which asks members for their run histories. The histories are streamed
    /// like query responses. Returns the stream number and the agent's reply.
    pub(crate) fn start_survey(
        &mut self,
        call: &impl Call<ReplyBody = JobsReply>,
    ) -> Result<(u64, JobsReply), ClientError> {
        let reply = self.call(call)?;
        self.streams.insert(self.seq, StreamKind::Responses);
        Ok((self.seq, reply))
    }

    /// Returns the next record of any stream together with its stream number, or `None` if the agent has closed the
    /// connection. Fails with [`ClientError::TimedOut`] if the agent sends nothing within `timeout`. If `timeout` is
    /// `None`, waits indefinitely.
    pub fn next_record(&mut self, timeout: Option<Duration>) -> Result<Option<(u64, Record)>, ClientError> {
        self.next_matching_record(|_| true, timeout)
    }

    /// Like [`Client::next_record`], but only for one stream. Records of other streams are stored for later. The
    /// timeout restarts whenever such a record arrives.
    pub fn next_record_of(
        &mut self,
        stream: u64,
        timeout: Option<Duration>,
    ) -> Result<Option<Record>, ClientError> {
        let next = self.next_matching_record(|seq| seq == stream, timeout)?;
        Ok(next.map(|(_, record)| record))
    }

    fn next_matching_record(
        &mut self,
        is_wanted: impl Fn(u64) -> bool,
        timeout: Option<Duration>,
    ) -> Result<Option<(u64, Record)>, ClientError> {
        loop {
            let at = self.stored_records.iter().position(|(seq, _)| is_wanted(*seq));
            if let Some((seq, record)) = at.and_then(|at| self.stored_records.remove(at)) {
                return record.map(|record| Some((seq, record)));
            }
            match self.read_header_or_record(timeout) {
                // A record has been stored, or the reply to an earlier request has been skipped. Check the stored
                // records again.
                Ok(_) => {}
                Err(ClientError::Closed) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Ends all streams and monitors.
    pub(super) fn stop_all_streams(&mut self) -> Result<(), ClientError> {
        self.streams.keys().copied().collect::<Vec<_>>().into_iter().try_for_each(|stream| self.stop(stream))
    }

    /// Returns the next record of the run `seq`, and skips all other replies and records. After
    /// [`ClientError::TimedOut`], it is safe to call again.
    pub(super) fn next_run_record(
        &mut self,
        seq: u64,
        timeout: Option<Duration>,
    ) -> Result<RunRecord, ClientError> {
        while self.pending_header.as_ref().is_none_or(|(pending, ..)| *pending != seq) {
            if let Some(header) = self.read_header_or_record(timeout)?.filter(|header| header.seq == seq) {
                self.pending_header = Some((seq, StreamKind::Discarded, header.error));
            }
        }
        let value = self.read_value(timeout)?;
        self.pending_header = None;
        decode(&value)
            .map_err(|error| ClientError::Reply { command: Command::Run.to_public_command(), error })
    }

    /// Encodes a request, and returns a closure that sends it, possibly from another thread. Nobody waits for the
    /// reply: the client skips its header while reading streamed records. The client would not skip a body, so the
    /// command's reply must not have one.
    pub(super) fn prepare_deferred_call<C: Call<ReplyBody = ()>>(
        &mut self,
        call: &C,
    ) -> io::Result<impl FnOnce() -> io::Result<()> + use<C>> {
        self.seq += 1;
        let header = encode(&RequestHeader { command: C::COMMAND.protocol_name().into(), seq: self.seq });
        let mut socket = self.socket.try_clone()?;
        let request = [header, encode(call)].concat();
        Ok(move || socket.write_all(&request))
    }

    /// Discards all stored and future records of a stream.
    pub(super) fn discard_stream(&mut self, stream: u64) {
        self.stored_records.retain(|(seq, _)| *seq != stream);
        if let Some(kind) = self.streams.get_mut(&stream) {
            *kind = StreamKind::Discarded;
        }
    }

    /// Sends a request and returns its number.
    fn send(&mut self, command: Command, body: &[u8]) -> Result<u64, ClientError> {
        self.seq += 1;
        let mut bytes = encode(&RequestHeader { command: command.protocol_name().into(), seq: self.seq });
        bytes.extend_from_slice(body);
        match self.socket.write_all(&bytes) {
            Ok(()) => Ok(self.seq),
            Err(e) if is_timeout(&e) => Err(ClientError::TimedOut(self.timeout)),
            // The write may have failed because the agent rejected the connection. In that case the agent has sent an
            // error message, which is more helpful than the I/O error, so try to read it.
            Err(e) => match self.read_header_or_record(Some(self.timeout)) {
                Ok(Some(header)) if !header.error.is_empty() => Err(ClientError::Server(header.error)),
                _ => Err(ClientError::Io(e)),
            },
        }
    }

    /// Waits for the reply to the request `seq`. Returns the error message from the header of the reply, or an empty
    /// text if the request was successful.
    fn wait_for_reply_header(&mut self, timeout: ReplyTimeout, seq: u64) -> Result<String, ClientError> {
        let timeout = Some(match timeout {
            ReplyTimeout::Usual => self.timeout,
            ReplyTimeout::Long => LONG_TIMEOUT.max(self.timeout),
        });
        loop {
            match self.read_header_or_record(timeout)? {
                Some(header) if header.seq == seq => return Ok(header.error),
                // Sequence number 0 belongs to no request. An error with this number means that the agent has rejected
                // the connection.
                Some(header) if header.seq == 0 && !header.error.is_empty() => {
                    return Err(ClientError::Server(header.error));
                }
                // This was a streamed record or the reply to an earlier request. Keep waiting.
                Some(_) | None => {}
            }
        }
    }

    /// Reads the next reply header or streamed record. A reply header is returned. A record is stored for later, and
    /// the result is `None`.
    fn read_header_or_record(
        &mut self,
        timeout: Option<Duration>,
    ) -> Result<Option<ReplyHeader>, ClientError> {
        if self.pending_header.is_none() {
            let value = self.read_value(timeout)?;
            let header: ReplyHeader = decode(&value).map_err(ClientError::Header)?;
            match self.streams.get(&header.seq) {
                None => return Ok(Some(header)),
                Some(kind) => self.pending_header = Some((header.seq, *kind, header.error)),
            }
        }
        let value = self.read_value(timeout)?;
        if let Some((seq, kind, error)) = self.pending_header.take() {
            let record = match kind {
                StreamKind::Discarded => return Ok(None),
                _ if !error.is_empty() => Err(ClientError::StreamEnded(error)),
                _ => Ok(kind.decode_record(&value)?),
            };
            let is_last = matches!(record, Ok(Record::Answer(QueryAnswer::Done)) | Err(_));
            if kind == StreamKind::Responses && is_last {
                // The query has ended. Forget its stream, so that `streams` does not grow with every query.
                self.streams.remove(&seq);
            }
            if self.stored_records.len() >= MAX_KEPT_RECORDS {
                self.stored_records.pop_front();
            }
            self.stored_records.push_back((seq, record));
        }
        Ok(None)
    }

    /// Receives the next MessagePack value and returns its bytes.
    fn read_value(&mut self, timeout: Option<Duration>) -> Result<Vec<u8>, ClientError> {
        // The OS rejects a read timeout of zero, so wait at least 1 ms.
        let timeout = timeout.map(|t| t.max(Duration::from_millis(1)));
        loop {
            if let Some(len) = self.scanner.scan(&self.input, MAX_VALUE).map_err(ClientError::Frame)? {
                let value = self.input.get(..len).unwrap_or_default().to_vec();
                self.input.drain(..len);
                return Ok(value);
            }
            self.socket.set_read_timeout(timeout).map_err(ClientError::Io)?;
            let mut chunk = [0; CHUNK];
            match self.socket.read(&mut chunk) {
                Ok(0) => return Err(ClientError::Closed),
                Ok(len) => self.input.extend_from_slice(chunk.get(..len).unwrap_or_default()),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if is_timeout(&e) => return Err(ClientError::TimedOut(timeout.unwrap_or_default())),
                Err(e) if e.kind() == io::ErrorKind::ConnectionReset => return Err(ClientError::Closed),
                Err(e) => return Err(ClientError::Io(e)),
            }
        }
    }
}
