//! Records for the handshake, authentication and streams.

use crate::model::Text;
use crate::rpc::codec::record;

/// Version of the RPC protocol. No other version exists.
pub const VERSION: i32 = 1;

record! {
    /// Request of `handshake`.
    pub HandshakeCall {
        /// Protocol version. Must be [`VERSION`].
        "Version" version: i32,
    }
    listed "Version"
}

record! {
    /// Request of `handshake` with additional fields, which HashiCorp's agents ignore.
    pub(crate) ExtendedHandshakeCall {
        /// Whether the client processes records in the order of arrival. If false, the agent delays a query's final
        /// record, so that the client does not process it before the last responses.
        "InOrder" in_order: bool,
        "Version" version: i32,
    }
    listed "Version"
}

record! {
    /// Request of `auth`.
    pub AuthCall {
        /// Value of the setting `rpc_auth`.
        "AuthKey" auth_key: Text,
    }
    listed "AuthKey"
}

record! {
    /// Request of `stream`.
    pub StreamCall {
        /// Event filter, for example `*` or `member-join,user:deploy`. An empty filter stands for `*`.
        "Type" kind: Text,
    }
    listed "Type"
}

record! {
    /// Request of `monitor`.
    pub MonitorCall {
        /// Log level: `trace`, `debug`, `info`, `warn` or `err`, in upper or lower case.
        "LogLevel" log_level: String,
    }
    listed "LogLevel"
}

record! {
    /// Streamed record of a log line.
    pub(crate) LogRecord {
        /// Log line without the line feed.
        "Log" log: Text,
    }
}

record! {
    /// Request of `stop`.
    pub StopCall {
        /// Value of `Seq` in the request that started the stream, monitor or run.
        "Stop" stop: u64,
    }
    listed "Stop"
}

record! {
    /// Header of a request.
    pub(crate) RequestHeader {
        /// Name of the command.
        "Command" command: String,
        /// Number of the request, chosen by the client. All replies and records that belong to the request contain the
        /// same number.
        "Seq" seq: u64,
    }
    listed "Command" "Seq"
}

record! {
    /// Header of a reply or of a streamed record.
    pub(crate) ReplyHeader {
        /// Error message, or empty if the request was successful.
        "Error" error: String,
        /// Number of the request that the reply or record belongs to.
        "Seq" seq: u64,
    }
}
