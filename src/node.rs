//! Protocol state machines of one member. They combine the rules of `membership/`, `messaging/` and `election/`, and do
//! no I/O.
//!
//! Each state machine is a struct with a single owner: a thread of the agent, or a `Node` in the simulator
//! (`tests/simulation/node.rs`). It receives an input, the current time and a random number generator, and adds the
//! resulting actions to an output parameter. The owner executes these actions.
//!
//! | file | content | thread that owns it |
//! | --- | --- | --- |
//! | `table` | membership table with its outboxes | shared by all threads, protected by a lock |
//! | `datagram_protocol` | probes, broadcasts, and the order in which received datagrams are handled | `serf-probe` |
//! | `clock_lookup` | syncs that fetch an unknown clock of the cluster | `serf-probe` |
//! | `stream_protocol` | joins, push/pull, delta sync, reconnects to failed members and seeds, TCP pings | `serf-sync` |
//! | `event_protocol` | user events, queries, event coalescing, key management, name conflicts | `serf-events` |
//! | `leave`, `rejoin` | graceful leave; rejoin of the members in the snapshot | `serf-lifecycle` |
//! | `snapshot` | format and content of the snapshot file | `serf-snapshot` |
//! | `packing` | packing of messages and broadcasts into a datagram | all threads that send datagrams |
//! | `inputs`, `output` | messages between the state machines, and to the users of the agent | |
//!
//! Architecture invariant: all protocol decisions are made in this layer or a lower one. Examples are the response to a
//! push/pull, the order of the steps of a leave, and the responses to internal queries.

mod clock_lookup;
pub mod datagram_protocol;
pub mod event_protocol;
pub mod inputs;
pub mod leave;
pub mod output;
pub mod packing;
pub mod rejoin;
pub mod snapshot;
pub mod stream_protocol;
pub mod table;

pub use event_protocol::EventProtocol;
pub use leave::GracefulLeave;
pub use rejoin::{Rejoin, choose_former_members};
#[cfg(any(test, feature = "internals"))]
pub use stream_protocol::StreamProtocol;
pub use table::Table;
