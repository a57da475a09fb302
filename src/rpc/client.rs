//! Blocking client for the RPC protocol, used by commands such as `serf members` and by other programs. It works with
//! this agent and with HashiCorp's agents.
//!
//! The client sends one request at a time. Records of streams that arrive before the reply are stored for
//! [`Client::next_record`].
//!
//! [`Client::call`] sends the request of any command and returns the body of the reply, as defined in `commands.rs`.
//! `shorthands` contains a method for each frequent command.

mod calls;
mod error;
mod keys;
mod runs;
mod shorthands;
mod socket;
mod streamed;

pub use calls::{Client, ClientConfig};
pub use error::ClientError;
pub(crate) use error::Refusal;
pub use keys::{KeyAction, KeyOutcome};
pub use runs::Run;
pub use shorthands::Answers;
pub use streamed::{QueryAnswer, Record};
