//! Discovery of members by multicast DNS (`-discover`). Like HashiCorp's agents, this agent announces itself as an
//! instance of the service `_serf_<cluster>._tcp`, and joins the agents that others announce.
//!
//! Any host on the local network can send forged announcements. Therefore the number of stored addresses, the number of
//! addresses per join and the rate of joins are limited. An announcement can only cause a join attempt, which fails if
//! the other side has a different encryption key or protocol.

mod group;
mod message;
mod peers;

use crate::agent::channels::JoinResult;
use crate::agent::shared_state::SharedState;
use crate::config::AgentConfig;
use crate::model::Moment;
use crate::node::stream_protocol::JoinOrigin;
use crate::system::thread::{Actor, OnPanic, StopFlag, Thread, wait_for_events};
use group::MulticastGroup;
use message::{Instance, MAX_LABEL, MAX_SERVICE};
use mio::{Events, Poll, Token, Waker};
use peers::Peers;
use simple_dns::PacketFlag;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const WAKER: Token = Token(usize::MAX);
/// Maximum size of a received message, in bytes (RFC 6762, section 17).
const MAX_MESSAGE_BYTES: usize = 9000;
/// Maximum number of messages that are received before the thread checks its deadlines.
const MAX_MESSAGES_PER_READ: usize = 64;
/// Delay between the first query and its repetition, in case the first datagram was lost.
const SECOND_QUERY_DELAY: Duration = Duration::from_secs(1);
/// Interval between queries while the agent is the only member of its cluster (Serf's `mdnsPollInterval`).
const QUERY_INTERVAL_WHILE_ALONE: Duration = Duration::from_secs(60);
/// Interval between queries while the cluster has other live members. These queries find groups of agents that have
/// formed separate clusters.
const QUERY_INTERVAL: Duration = Duration::from_hours(1);
/// Minimum time between two multicast announcements (RFC 6762, section 6).
const MIN_ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that the cluster name, if configured, can be part of a DNS name.
pub(crate) fn check_cluster_name(cluster: Option<&str>) -> io::Result<()> {
    let Some(cluster) = cluster else { return Ok(()) };
    let service = format!("_serf_{cluster}");
    let fits = service.len() <= MAX_SERVICE
        && service.split('.').all(|label| (1..=MAX_LABEL).contains(&label.len()));
    if fits {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "Error starting mDNS listener: the cluster name '{cluster}' does not fit a DNS name (expected at most 57 bytes, \
         or parts of that length with dots between them)"
    )))
}

/// Starts the thread `serf-mdns`, which announces this agent at `addr` and searches for other agents. When the thread
/// stops, it withdraws the announcement. Returns `None` if discovery is disabled.
pub(crate) fn start_discovery(
    config: &AgentConfig,
    addr: SocketAddr,
    shared: &Arc<SharedState>,
    on_panic: OnPanic,
) -> io::Result<Option<Thread>> {
    let Some(cluster) = &config.discover else { return Ok(None) };
    let interface = config.mdns.interface.clone().or_else(|| config.interface.clone());
    if let Some(interface) = &interface {
        log::info!(target: "agent", "Starting mDNS listener on interface {interface}");
    }
    let poll = Poll::new()?;
    let waker = Waker::new(poll.registry(), WAKER)?;
    let actor = MdnsActor {
        groups: MulticastGroup::open(&config.mdns, poll.registry())?,
        poll,
        instance: Instance::new(cluster, &config.node_name.to_string(), addr),
        peers: Peers::new(addr),
        next_query: Moment::NEVER,
        next_announcement: Moment::NEVER,
        earliest_announcement: Moment::ZERO,
        ip: addr.ip(),
        interface,
        replay: config.replay_on_join,
        shared: shared.clone(),
    };
    // Waking fails only if the poll is closed. In this case the thread has already ended.
    Thread::spawn_with_panic_handler(move || actor, move || drop(waker.wake()), on_panic).map(Some)
}

struct MdnsActor {
    poll: Poll,
    groups: Vec<MulticastGroup>,
    instance: Instance,
    peers: Peers,
    next_query: Moment,
    next_announcement: Moment,
    /// Earliest time of the next announcement, according to [`MIN_ANNOUNCEMENT_INTERVAL`].
    earliest_announcement: Moment,
    /// Address that is announced.
    ip: IpAddr,
    /// Interface to use, or `None` for all suitable interfaces.
    interface: Option<String>,
    /// Whether the agent delivers the past user events that it receives when it joins.
    replay: bool,
    shared: Arc<SharedState>,
}

impl Actor for MdnsActor {
    const NAME: &'static str = "serf-mdns";

    fn run(mut self: Box<Self>, stop: &StopFlag) {
        let mut events = Events::with_capacity(4);
        self.send_query();
        self.next_query = self.shared.now() + SECOND_QUERY_DELAY;
        while !stop.is_raised() {
            let has_more = self.receive_messages();
            let now = self.shared.now();
            self.join_discovered_peers(now);
            if now >= self.next_query {
                self.send_query();
                let is_alone = !self.shared.table.read().members.has_alive_peers();
                self.next_query = now + if is_alone { QUERY_INTERVAL_WHILE_ALONE } else { QUERY_INTERVAL };
            }
            if now >= self.next_announcement {
                self.send_announcement(now);
            }
            let deadline = self.peers.next_deadline().min(self.next_query).min(self.next_announcement);
            let timeout =
                if has_more { Some(Duration::ZERO) } else { self.shared.clock.time_until(deadline) };
            if !wait_for_events(Self::NAME, &mut self.poll, &mut events, timeout) {
                break;
            }
        }
        let goodbye = self.instance.encode_goodbye();
        self.groups.iter().for_each(|group| group.send_announcement(&goodbye));
    }
}

impl MdnsActor {
    /// Sends a query for other agents and announces this agent. Before that, joins the multicast group on any new
    /// interfaces.
    fn send_query(&mut self) {
        let interfaces = group::multicast_interfaces(self.ip, self.interface.as_deref());
        let query = self.instance.encode_query();
        for group in &mut self.groups {
            group.join_on_interfaces(&interfaces);
            group.send_query(&query);
        }
        self.schedule_announcement();
    }

    /// Schedules the next announcement, as soon as [`MIN_ANNOUNCEMENT_INTERVAL`] has passed since the last one.
    fn schedule_announcement(&mut self) {
        self.next_announcement = self.earliest_announcement.max(self.shared.now());
    }

    fn send_announcement(&mut self, now: Moment) {
        let announcement = self.instance.encode_announcement();
        self.groups.iter().for_each(|group| group.send_announcement(&announcement));
        self.earliest_announcement = now + MIN_ANNOUNCEMENT_INTERVAL;
        self.next_announcement = Moment::NEVER;
    }

    /// Receives and processes messages of other hosts. Returns whether more may be available.
    fn receive_messages(&mut self) -> bool {
        let mut buffer = [0; MAX_MESSAGE_BYTES];
        for _ in 0..MAX_MESSAGES_PER_READ {
            let mut receive = |group| Some((group, MulticastGroup::receive(group, &mut buffer)?));
            let received = self.groups.iter().find_map(&mut receive);
            let Some((group, (len, sender))) = received else { return false };
            let Some(message) = message::parse(buffer.get(..len).unwrap_or_default()) else { continue };
            let now = self.shared.now();
            if message.has_flags(PacketFlag::RESPONSE) {
                for addr in self.instance.announced_addresses(&message) {
                    self.peers.add(addr, now);
                }
            } else if self.instance.has_new_answers(&message) {
                match group.is_in_own_network(sender.ip()).filter(|_| sender.port() != group::PORT) {
                    Some(true) => {
                        group.send_unicast_reply(&self.instance.encode_unicast_reply(message), sender)
                    }
                    Some(false) => {}
                    None => self.schedule_announcement(),
                }
            }
        }
        true
    }

    fn join_discovered_peers(&mut self, now: Moment) {
        let batch = {
            let table = self.shared.table.read();
            self.peers.take_due_addresses(now, |addr| table.members.has_active_member_at(addr))
        };
        if batch.is_empty() {
            return;
        }
        let addrs: Vec<String> = batch.iter().map(SocketAddr::to_string).collect();
        log::info!(target: "agent.mdns", "Discovered {} peers, joining: {}", addrs.len(), addrs.join(", "));
        let reply = Box::new(|result: JoinResult| match result {
            Ok(n) => log::info!(target: "agent.mdns", "Joined {n} hosts"),
            Err(why) => log::error!(target: "agent.mdns", "Failed to join: {why}"),
        });
        self.shared.channels.send_join(addrs, self.replay, JoinOrigin::Agent, reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_names_that_do_not_fit_into_dns_names_are_rejected() {
        for bad in ["a..b", ".", "a.", &"x".repeat(58), &"x.".repeat(120)] {
            let why = check_cluster_name(Some(bad)).unwrap_err().to_string();
            assert!(why.contains("does not fit a DNS name"), "{bad}");
        }
    }
}
