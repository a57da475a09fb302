//! Polls the agent for changes, in a separate thread.
//!
//! The thread detects membership changes by reading the agent's log. It must not subscribe to queries: the agent
//! expects a subscriber to respond to them, and `serf top` never would.

use super::cluster::AgentUpdate;
use crate::model::{Coordinate, MemberEventKind, Text};
use crate::rpc::attention::is_running;
use crate::rpc::{Client, ClientConfig, ClientError, Record};
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// Time between two requests for the agent's statistics.
const STATS_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two updates of a member's round-trip time. In a large cluster, updates can be less frequent.
const RTT_INTERVAL: Duration = Duration::from_secs(5);
/// Intervals for polling the member list. `LIST_INTERVAL_AFTER_CHANGE` applies after the agent has logged a membership
/// change. `LIST_INTERVAL` catches changes that are not logged. Both are multiplied by `1 + members / 1000`.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
const LIST_INTERVAL_AFTER_CHANGE: Duration = Duration::from_millis(200);
/// Limits for fetching coordinates. A round of requests ends after `MAX_ROUND` requests or after `ROUND_TIME`. If
/// members remain, the next round starts after `NEXT_ROUND` and continues with them.
const MAX_ROUND: usize = 200;
const ROUND_TIME: Duration = Duration::from_millis(200);
const NEXT_ROUND: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Function that passes an update to the screen.
pub(super) type Deliver = dyn Fn(AgentUpdate);

/// Passes updates from the agent to the screen, and reconnects when the connection is lost. Runs until the process
/// exits.
pub(super) fn poll_agent(first: Client, config: &ClientConfig, deliver: &Deliver) -> ! {
    let mut client = Ok(first);
    loop {
        let Err(error) = client.and_then(|client| AgentPoller::new(client, deliver)?.run());
        deliver(AgentUpdate::Lost(match error {
            ClientError::Closed => "it has closed the connection".to_string(),
            error => error.to_string(),
        }));
        std::thread::sleep(RECONNECT_PAUSE);
        client = Client::connect(config);
    }
}

struct AgentPoller<'a> {
    client: Client,
    deliver: &'a Deliver,
    /// Name of the agent, once it has reported one.
    me: Option<Text>,
    /// Names of the live members, whose network coordinates are fetched round-robin. `next` is the index of the member
    /// that was fetched last.
    names: Vec<Text>,
    next: usize,
    list_due: Instant,
    /// Earliest time at which a logged membership change may trigger a refresh of the member list. Acts as a rate
    /// limit.
    changes_due: Instant,
    stats_due: Instant,
    trips_due: Instant,
}

impl AgentPoller<'_> {
    fn new(mut client: Client, deliver: &Deliver) -> Result<AgentPoller<'_>, ClientError> {
        match client.monitor("info") {
            // Fall back to member events if the agent refuses the log stream. Users who are not in `rpc_users` may not
            // read the log.
            Err(ClientError::Server(_)) => {
                let kinds: Vec<&str> = MemberEventKind::ALL.iter().map(|kind| kind.as_str()).collect();
                client.stream(&kinds.join(","))?
            }
            result => result?,
        };
        let now = Instant::now();
        Ok(AgentPoller {
            client,
            deliver,
            me: None,
            names: Vec::new(),
            next: 0,
            list_due: now,
            changes_due: now,
            stats_due: now,
            trips_due: now,
        })
    }

    /// Polls the agent until the connection fails.
    fn run(mut self) -> Result<Infallible, ClientError> {
        (self.deliver)(AgentUpdate::Connected);
        loop {
            let now = Instant::now();
            // Poll the statistics before the members. The statistics are needed to identify which member tags belong to
            // checks and elections.
            if now >= self.stats_due {
                self.poll_stats()?;
            }
            if now >= self.list_due {
                self.poll_members()?;
            }
            if now >= self.trips_due {
                self.poll_round_trips()?;
            }
            let due = self.list_due.min(self.stats_due).min(self.trips_due);
            match self.client.next_record(Some(due.saturating_duration_since(Instant::now()))) {
                Ok(Some((_, Record::Log(line)))) => {
                    if line.to_lossy().contains(" serf: EventMember") {
                        self.list_due = self.list_due.min(self.changes_due);
                    }
                    (self.deliver)(AgentUpdate::Log(line));
                }
                Ok(Some((_, Record::Members(_)))) => self.list_due = self.list_due.min(self.changes_due),
                Ok(Some(_)) | Err(ClientError::TimedOut(_)) => {}
                Ok(None) => return Err(ClientError::Closed),
                Err(error) => return Err(error),
            }
        }
    }

    fn poll_members(&mut self) -> Result<(), ClientError> {
        let members = self.client.members()?;
        self.names = members.iter().filter(|it| is_running(it)).map(|it| it.name.clone()).collect();
        let thousands = u32::try_from(1 + members.len() / 1000).unwrap_or(u32::MAX);
        let now = Instant::now();
        self.list_due = now + LIST_INTERVAL.saturating_mul(thousands);
        self.changes_due = now + LIST_INTERVAL_AFTER_CHANGE.saturating_mul(thousands);
        (self.deliver)(AgentUpdate::Members(members));
        Ok(())
    }

    fn poll_stats(&mut self) -> Result<(), ClientError> {
        let info = self.client.agent_info()?;
        self.me = info.name.clone();
        self.stats_due = Instant::now() + STATS_INTERVAL;
        (self.deliver)(AgentUpdate::Stats(Box::new(info)));
        Ok(())
    }

    /// Estimates the round-trip times of as many members as possible within the time limit. The next call continues
    /// with the other members.
    fn poll_round_trips(&mut self) -> Result<(), ClientError> {
        let started = Instant::now();
        self.trips_due = started + RTT_INTERVAL;
        let Some(me) = self.me.clone() else { return Ok(()) };
        let Some(here) = self.fetch_coordinate(&me)? else { return Ok(()) };
        let mut trips = Vec::new();
        for requested in 0..self.names.len() {
            if requested == MAX_ROUND || started.elapsed() >= ROUND_TIME {
                self.trips_due = started + NEXT_ROUND;
                break;
            }
            self.next = (self.next + 1) % self.names.len();
            let Some(name) = self.names.get(self.next).filter(|name| **name != me).cloned() else { continue };
            if let Some(there) = self.fetch_coordinate(&name)? {
                trips.push((name, here.distance_to(&there)));
            }
        }
        (self.deliver)(AgentUpdate::RoundTrips(trips));
        Ok(())
    }

    /// Returns the network coordinate of a member. Returns `None` if the coordinate is unknown or invalid, or if the
    /// agent has coordinates disabled.
    fn fetch_coordinate(&mut self, node: &Text) -> Result<Option<Coordinate>, ClientError> {
        match self.client.coordinate(node) {
            Ok(coordinate) => Ok(coordinate.and_then(|coordinate| coordinate.try_into().ok())),
            Err(ClientError::Server(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
