//! The server side of the RPC protocol. It uses no sockets and no clocks: `daemon/rpc.rs` contains the thread that serves
//! the connections.
//!
//! | file | content |
//! | --- | --- |
//! | `connection` | the state of a connection; `output` is its send buffer |
//! | `exchange` | requests to the agent, and its replies; `call_id` matches a reply to its call |
//! | `filter` | filters for members |
//! | `run_request` | validation of `run` |
//! | `selection` | the selection of members for `run` and `jobs` |
//! | `member_list`, `stats_writer` | encoding of the large replies |
//!
//! A client sends a *call*. The connection converts it into a *request* to the agent, or replies directly. A *reply*
//! consists of a header, which may contain an error, followed by a *body* for some commands.

mod call_id;
pub(crate) mod connection;
mod exchange;
pub(crate) mod filter;
pub(crate) mod member_list;
mod output;
mod run_request;
mod selection;
pub(crate) mod stats_writer;

pub use call_id::CallId;
pub use connection::Connection;
pub(crate) use connection::{ClientUser, ConnectionPhase};
pub(crate) use exchange::RpcReply;
pub use exchange::{AgentRequest, JobsRequest, Request};
pub(crate) use member_list::{ListBudget, MemberList};
pub(crate) use run_request::RunRequest;
pub use selection::Selection;
