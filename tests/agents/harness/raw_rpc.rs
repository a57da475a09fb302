//! A minimal RPC client for requests that the library's client would not send.

use super::agent::Agent;
use serde::Serialize;
use serde_json::{Value, json};
use serf::rpc::frame::FrameScanner;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// RPC client that sends arbitrary MessagePack values and does not interpret the replies.
pub(crate) struct RawClient {
    socket: TcpStream,
    read: Vec<u8>,
}

impl RawClient {
    /// Connects to an agent and sends the handshake.
    pub(crate) fn connect(agent: &Agent) -> RawClient {
        let socket = TcpStream::connect(agent.rpc()).expect("the agent listens");
        socket.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout can be set");
        let mut client = RawClient { socket, read: Vec::new() };
        client.request(json!({"Command": "handshake", "Seq": 0}), &json!({"Version": 1}));
        client
    }

    /// Sends a header and a body. Returns the first value of the reply.
    pub(crate) fn request(&mut self, header: Value, body: &Value) -> Vec<u8> {
        let values = [&header, body].map(|value| rmp_serde::to_vec(value).expect("JSON can be encoded"));
        self.socket.write_all(&values.concat()).expect("the agent reads");
        self.next_value()
    }

    /// Returns the next MessagePack value that the agent sends.
    pub(crate) fn next_value(&mut self) -> Vec<u8> {
        loop {
            let end = FrameScanner::default().scan(&self.read, 1 << 20).expect("the reply is MessagePack");
            if let Some(end) = end {
                return self.read.drain(..end).collect();
            }
            let mut chunk = [0; 4096];
            let count = self.socket.read(&mut chunk).expect("the agent replies");
            assert!(count > 0, "the agent has closed the connection; before that: {:x?}", self.read);
            self.read.extend_from_slice(&chunk[..count]);
        }
    }
}

/// Encodes one RPC request.
pub(crate) fn rpc_request(sequence: u64, command: &str, body: Option<RpcBody>) -> Vec<u8> {
    let header = RpcHeader { command: command.to_string(), seq: sequence };
    let mut bytes = rmp_serde::to_vec_named(&header).expect("a header can be encoded");
    if let Some(body) = body {
        bytes.extend(rmp_serde::to_vec_named(&body).expect("a body can be encoded"));
    }
    bytes
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RpcHeader {
    command: String,
    seq: u64,
}

/// Request bodies that the tests send.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum RpcBody {
    Handshake {
        #[serde(rename = "Version")]
        version: i32,
    },
    Monitor {
        #[serde(rename = "LogLevel")]
        log_level: String,
    },
    Stream {
        #[serde(rename = "Type")]
        kind: String,
    },
    /// Body of both `event` and `query` requests.
    #[serde(rename_all = "PascalCase")]
    Event { name: String, payload: Option<Vec<u8>> },
    Respond {
        #[serde(rename = "ID")]
        id: u64,
        #[serde(rename = "Payload")]
        payload: Option<Vec<u8>>,
    },
}
