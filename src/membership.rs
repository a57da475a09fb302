//! The membership table and the rules that change it: failure detection, joins, leaves and syncs.
//!
//! | file | content |
//! | --- | --- |
//! | `receive` | dispatch of received messages, in the right order |
//! | `config` | timing parameters and limits of each profile |
//! | `table` | the membership table, with its indexes, queries and timers |
//! | `change_log` | changes of the table for the DNS server |
//! | `contact` | whether this agent may be cut off |
//! | `row`, `row_store` | the row of a member, and the container for all rows |
//! | `time_indexed_map` | a map with an additional index by time |
//! | `swim` | alive, suspect and dead messages, refutation |
//! | `versions` | compatibility of protocol versions |
//! | `probe` | the failure detector |
//! | `detection_time` | agreement of all members on the setting `detection_time` |
//! | `suspicion`, `awareness` | suspicion timeout and local health (Lifeguard) |
//! | `patience` | longer timeouts for a member that has refuted a suspicion |
//! | `name_reclaims`, `conflict` | names that move to another address, and two processes with the same name |
//! | `intent` | join and leave intents, graceful leave, `force-leave` |
//! | `push_pull`, `delta` | push/pull (whole table) and delta sync (differences) |
//! | `rings` | the order of members for tree broadcast and repair |
//! | `reconnect`, `seeds`, `retry_join` | attempts to contact missing members |
//! | `shutdown` | the last message before the agent stops without leaving |
//! | `removal`, `removed_members` | pruning and reaping of members, and the records kept afterwards |
//! | `departures` | failures, leaves and removals that this process did not observe itself |
//! | `restoration`, `previous_list` | the list of members from the snapshot, and whether it is complete |
//! | `missed_departures` | the events for members that have failed, left or moved while this agent was stopped |
//! | `first_join` | whether this member still has to find its cluster |
//! | `coordinates`, `vivaldi` | network coordinates |
//! | `effects` | the actions that rules request |
//!
//! Each rule receives a message, the current time and a random number generator. It changes the table, and adds the
//! resulting actions to [`Effects`]. The rules do no I/O, read no clocks and take no locks, so that the same code runs
//! in the threads of the agent and, with virtual time, in the simulator.

mod awareness;
mod change_log;
mod config;
mod conflict;
mod contact;
mod coordinates;
mod delta;
mod departures;
mod detection_time;
mod effects;
mod first_join;
mod intent;
mod missed_departures;
mod name_reclaims;
mod patience;
mod previous_list;
mod probe;
pub(crate) mod push_pull;
mod receive;
mod reconnect;
mod removal;
mod removed_members;
mod restoration;
mod retry_join;
mod rings;
mod row;
mod row_store;
mod seeds;
mod shutdown;
mod suspicion;
mod swim;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod time_indexed_map;
mod versions;
mod vivaldi;

pub use awareness::Awareness;
pub use change_log::{ChangeFlag, Changes, MemberChange};
pub use config::{Config, MAX_ACTIVE, Profile};
pub use contact::Contact;
pub(crate) use delta::{bucket_index, num_buckets, row_id};
pub use departures::MAX_DEPARTURES;
pub use effects::{Effects, LargeResponse, StreamRequest, Substitute, Target, TcpPingResult, Transmit};
pub(crate) use first_join::FirstJoin;
pub use missed_departures::{ActiveMember, UnreportedMembers};
pub use previous_list::{Completeness, DatedDeparture, PreviousMembers};
pub use probe::Prober;
pub use push_pull::{PARTIAL_PUSH_PULL_ROWS, PushPullSchedule, RebroadcastBudget};
pub use receive::{handle_batch, handle_ping};
pub use reconnect::{ReconnectCause, ReconnectSchedule};
#[cfg(any(test, feature = "internals"))]
pub use removed_members::{MAX_INTENTS, MAX_REMOVALS};
#[cfg(any(test, feature = "internals"))]
pub use restoration::RESTORATION_TIMEOUT;
pub use restoration::SnapshotEntry;
pub use retry_join::RetryJoin;
pub use rings::{Direction, REPAIR_RING, TREE_RING, members_between, neighbours, ring_position};
pub use row::{AliveCause, ProbeRecord, Row, State};
pub use seeds::{SeedOrigin, Seeds};
pub use table::{LocalStatus, MAX_TOMBSTONES, Members, SelfDescription};
