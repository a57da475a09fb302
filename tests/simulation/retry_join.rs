//! The setting `retry_join` of a simulated process, as `agent/start.rs` and `agent/lifecycle/joins.rs` execute it.

use crate::process::Pid;
use crate::world::{Event, World};
use serf::membership::{RetryJoin, SeedOrigin};
use serf::node::stream_protocol::JoinId;
use std::net::SocketAddr;
use std::time::Duration;

/// Default of `retry_interval`.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Value of `retry_max_attempts` that sets no limit.
const UNLIMITED: u64 = 0;

/// Attempts of a process to join its seeds, until one of them succeeds.
#[derive(Debug)]
pub(crate) struct SeedJoin {
    seeds: Vec<SocketAddr>,
    schedule: RetryJoin,
    attempt: Option<JoinId>,
}

impl World {
    /// Gives a process that has just started its seeds, and starts the first attempt to join them.
    pub(crate) fn start_retry_join(&mut self, pid: Pid, seeds: Vec<SocketAddr>) {
        if seeds.is_empty() {
            return;
        }
        let texts: Vec<_> = seeds.iter().map(SocketAddr::to_string).collect();
        self.with_node(pid, |node, _, _| node.stream_protocol.seeds.add(texts, SeedOrigin::Configured));
        let process = &mut self.processes[pid];
        let schedule = RetryJoin::new(RETRY_INTERVAL, UNLIMITED, process.clock.local(self.now));
        process.seed_join = Some(SeedJoin { seeds, schedule, attempt: None });
        self.advance_retry_join(pid);
    }

    /// Starts the next attempt if it is due.
    pub(crate) fn advance_retry_join(&mut self, pid: Pid) {
        let process = &mut self.processes[pid];
        let Some(mut join) = process.seed_join.take().filter(|_| process.is_active()) else { return };
        if join.schedule.tick(process.clock.local(self.now)) {
            let replay = process.replay;
            join.attempt =
                self.with_node(pid, |node, now, out| node.join(join.seeds.clone(), replay, now, out));
        }
        self.processes[pid].seed_join = Some(join);
    }

    /// Handles the result of any join. Schedules the next attempt if the join was an attempt that has failed.
    pub(crate) fn handle_retry_join_result(&mut self, pid: Pid, id: JoinId, has_succeeded: bool) {
        let process = &mut self.processes[pid];
        let Some(mut join) = process.seed_join.take_if(|join| join.attempt == Some(id)) else { return };
        if has_succeeded {
            return;
        }
        join.schedule.handle_failure(process.clock.local(self.now));
        self.calendar.enter(process.clock.global(join.schedule.next_deadline()), Event::RetriesJoin(pid));
        process.seed_join = Some(join);
        self.tally.count("failed attempts of retry_join");
    }
}
