//! A blocking client for programs that control or query an agent through its RPC protocol.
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

// `commands` lists all commands and explains how to add one. `record` defines the request and reply types, and `codec`
// encodes them. Only `client` uses sockets.

#[cfg(feature = "programs")]
pub(crate) mod attention;
mod client;
pub(crate) mod codec;
mod commands;
pub mod record;
#[cfg(all(feature = "programs", not(any(test, feature = "internals"))))]
pub(crate) mod server;
#[cfg(any(test, feature = "internals"))]
#[doc(hidden)]
pub mod server;

pub use crate::model::Text;
#[doc(hidden)]
pub use crate::wire::frame;
pub(crate) use client::Refusal;
pub use client::{
    Answers, Client, ClientConfig, ClientError, KeyAction, KeyOutcome, QueryAnswer, Record, Run,
};
#[cfg(feature = "programs")]
pub(crate) use commands::Call;
pub use commands::RpcCommand;
#[cfg(test)]
pub(crate) use commands::{Command, markdown_table};
