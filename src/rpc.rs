//! The RPC protocol: a blocking client for programs that control or query an agent, and the server side in the agent.
//!
//! ```no_run
//! use serf::rpc::{Client, ClientConfig, ClientError};
//!
//! fn main() -> Result<(), ClientError> {
//!     let mut agent = Client::connect(&ClientConfig::new("127.0.0.1:7373"))?;
//!     for member in agent.members()? {
//!         println!("{} is {}", member.name, member.status);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! | file | content |
//! | --- | --- |
//! | `commands` | table of all commands, instructions to add one, and the replies of the agent |
//! | `record` | requests, bodies of replies and streamed records; `codec` encodes them |
//! | `filter` | filters for members |
//! | `run_request` | validation of `run`, and the selection of its targets |
//! | `member_list` | lists of members, which are encoded while the client reads them |
//! | `connection` | server side of a connection; `output` is its send buffer |
//! | `client` | client side |
//!
//! A client sends a *call*. The connection converts it into a *request* to the agent, or replies directly. A *reply*
//! consists of a header, which may contain an error, and for some commands of a *body*.
//!
//! Architecture invariant: only `client` uses sockets, and no file reads a clock. `daemon/rpc.rs` contains the
//! thread that serves the connections.

mod call_id;
mod client;
pub(crate) mod codec;
mod commands;
pub(crate) mod connection;
pub(crate) mod filter;
pub(crate) mod member_list;
mod output;
pub mod record;
mod run_request;
pub(crate) mod stats_writer;

pub use crate::model::Text;
pub use client::{
    Answers, Client, ClientConfig, ClientError, KeyAction, KeyOutcome, QueryAnswer, Record, Run,
};
pub use commands::RpcCommand;
pub(crate) use commands::RpcReply;
#[cfg_attr(not(internals), doc(hidden))]
pub use commands::{AgentRequest, Request};
#[cfg(test)]
pub(crate) use commands::{Call, Command, markdown_table};
#[cfg_attr(not(internals), doc(hidden))]
pub use connection::Connection;
pub(crate) use connection::{ClientUser, Phase};
pub(crate) use member_list::{ListBudget, MemberList};
#[cfg_attr(not(internals), doc(hidden))]
pub use {crate::wire::frame, call_id::CallId};
