//! Rules that decide which user events a member stores and runs.
//!
//! | file | content |
//! | --- | --- |
//! | `user_events` | the state that the threads share, which combines the other files |
//! | `event_store` | the recent events, for syncs and for the detection of duplicates |
//! | `event_rule` | the only place that decides whether an event runs or is skipped |
//! | `cluster_clocks` | the clocks that give events their timestamps (stamps), and this member's join time |
//! | `event_memory` | the state that is persisted across restarts |
//!
//! Each sync compares the cluster clocks before it merges anything (`node/stream_protocol/peer_clocks.rs`). Acks also
//! carry the current cluster time.
//!
//! # The path of a user event
//!
//! A user event that another member has broadcast passes through these files on its way to an event handler:
//!
//! 1. `agent/net/datagrams.rs` receives the datagram. `wire/envelope.rs` removes its framing, `wire/seal.rs` decrypts
//!    it, and `wire/datagram.rs` splits it into messages. `messaging/dissemination.rs` recognises repeated events by
//!    their bytes, and drops them. `wire/native.rs` or `wire/hashicorp/` decodes the others.
//! 2. `agent/net/probe.rs` passes the messages to `node/datagram_protocol.rs`. `messaging/dissemination.rs` forwards
//!    new broadcasts to other members; `messaging/dissemination/store.rs` stores their ids. `event_store.rs` stores the
//!    event for syncs, and drops duplicates and possible copies of evicted events. If the event's stamp refers to an
//!    unknown clock, `node/clock_lookup.rs` starts a sync, and the event either waits for that sync or loses its stamp.
//!    `event_rule.rs` decides whether the event runs or is skipped.
//! 3. `agent/shared_state.rs` sends the event to the thread of `agent/events.rs`, which passes it to
//!    `node/event_protocol.rs`. The thread is woken at once if an event handler or an RPC client receives user events,
//!    and otherwise twice per second. `messaging/coalesce.rs` merges events of the same name.
//! 4. `daemon/services.rs` receives the event from the member. `daemon/executor.rs` passes the event to `tasks.rs`,
//!    which queues it for each event handler whose filter (`messaging/event_filter.rs`) matches.
//!    `daemon/executor/invocation.rs` builds the command, and `daemon/executor/execution.rs` starts the script.
//! 5. `tasks/progress.rs` reports which handlers have not started for the event yet. The snapshot then lists the event
//!    as handled, and `node/snapshot/waiting.rs` keeps it for the handlers that still wait. `daemon/main_loop.rs`
//!    therefore closes the snapshot after the last start of a handler, and before the reply to `serf leave`.
//!    `tasks/drop_log.rs` logs the events that reach no handler.

pub mod cluster_clocks;
pub mod event_memory;
pub mod event_rule;
mod event_store;
pub mod user_events;
