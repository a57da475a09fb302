//! Actions that the membership rules request. A rule adds its actions to an [`Effects`], and the caller executes them.
//! In the agent, the caller is a thread, which unlocks the membership table first. In tests, the caller is the
//! simulator.

use super::config::Config;
use crate::model::{MemberEvent, Moment, NodeName, Versions};
use crate::wire::Dialect;
use crate::wire::datagram::DatagramOptions;
use crate::wire::message::{Message, Ping, QueryResponse};
use std::net::SocketAddr;

/// Minimum memberlist protocol version of members that support checksums in datagrams.
const CHECKSUM_PROTOCOL: u8 = 5;

/// Address of the receiver of a message, with the encoding that the receiver supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    pub addr: SocketAddr,
    pub dialect: Dialect,
    /// Whether the receiver supports checksums in datagrams.
    pub checksum: bool,
    /// Whether the receiver is suspected, has failed or has left, so that its host may be switched off.
    pub may_be_down: bool,
}

impl Target {
    /// Creates the target for a member with known protocol versions.
    pub fn for_member(addr: SocketAddr, versions: &Versions) -> Self {
        let checksum = versions.protocol_max >= CHECKSUM_PROTOCOL;
        Target { addr, dialect: Dialect::for_receiver(Some(versions)), checksum, may_be_down: false }
    }

    /// Returns the framing options for datagrams to this receiver.
    pub fn datagram_options(&self, config: &Config) -> DatagramOptions {
        let compress = config.compression && self.dialect == Dialect::Hashicorp;
        DatagramOptions { checksum: self.checksum, compress }
    }
}

/// Messages to one receiver that are sent together in one datagram.
#[derive(Clone, Debug, PartialEq)]
pub struct Transmit {
    pub to: Target,
    /// Messages in the order in which they are encoded.
    pub messages: Vec<Message>,
    /// Sequence number of the probe to which the datagram belongs. If the datagram cannot be sent, the prober starts
    /// the TCP ping and the indirect pings at once.
    pub probe_seq_no: Option<u32>,
    /// Whether queued broadcasts may be piggybacked on the datagram. False for unknown receivers, to prevent traffic
    /// amplification: an attacker could send small pings with a forged source address to make this agent send large
    /// datagrams to that address.
    pub allow_piggyback: bool,
}

impl Transmit {
    /// Creates a datagram to which no broadcasts are added.
    pub fn new(to: Target, messages: Vec<Message>) -> Transmit {
        Transmit { to, messages, probe_seq_no: None, allow_piggyback: false }
    }
}

/// TCP operation that a membership rule requests.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamRequest {
    /// Ping a member over TCP, because no ack has arrived over UDP. The result is reported to the prober with the
    /// sequence number of the ping.
    Ping { to: Target, ping: Ping },
    /// Start a push/pull with a member.
    PushPull {
        node: NodeName,
        to: Target,
        /// Whether the member supports delta sync.
        supports_delta_sync: bool,
    },
    /// Request the state of a member from the member itself, because a message about it is implausible.
    VerifyState {
        node: NodeName,
        to: Target,
        /// Time since which the member has been in its current state, as stored by this agent.
        since: Moment,
    },
    /// Start a push/pull with a failed member, after checking that the process at its address still has the same name.
    /// The address may now belong to an agent of another cluster. That agent would merge the state that it receives, so
    /// rejecting its reply would be too late to keep the clusters apart.
    Reconnect {
        to: Target,
        /// Ping that checks the name before the push/pull.
        ping: Ping,
        /// Whether the member is listed as left. It may then have joined another cluster, so the push/pull takes place
        /// only if the member still has this agent in its table.
        has_left: bool,
    },
    /// Start a push/pull with whichever process listens at an address, without checking its name. The address belongs
    /// to a seed, or to a failed member that does not support TCP pings.
    JoinAddress {
        /// The seed as it was configured, or the name of the member. Used in log messages.
        display_name: String,
        to: Target,
    },
    /// Contact the seeds and the failed members now, instead of at the end of the reconnect interval.
    Search,
    /// Send a query response over TCP, because it does not fit into a datagram.
    QueryResponse(LargeResponse),
}

/// Short fallback payload for a [`LargeResponse`]. It is sent in a datagram if no TCP connection can be opened.
#[derive(Clone, Debug, PartialEq)]
pub struct Substitute {
    pub payload: Vec<u8>,
    /// Earliest time at which the fallback payload may be sent. Until then, a failed TCP connection is only retried.
    pub not_before: Moment,
}

/// Query response that is too large for a datagram.
#[derive(Clone, Debug, PartialEq)]
pub struct LargeResponse {
    pub to: Target,
    pub response: QueryResponse,
    pub substitute: Option<Substitute>,
    /// Time at which the query ends.
    pub deadline: Moment,
}

/// Result of a TCP ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TcpPingResult {
    /// The member has responded with an ack.
    Acked,
    /// The host has refused the connection, so no process listens at the address.
    Refused,
    /// No ack arrived in time, or the response was invalid.
    Failed,
}

/// Whether to broadcast an accepted alive message to other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rebroadcast {
    /// Other members may not have the information yet.
    Yes,
    /// Other members already have the information, or receive it by a sync.
    No,
}

/// Actions that a membership rule requests from its caller. The entries of each list are executed in order.
#[derive(Debug, Default, PartialEq)]
pub struct Effects {
    /// Datagrams to send immediately.
    pub transmits: Vec<Transmit>,
    /// Messages to add to the broadcast queue.
    pub broadcasts: Vec<Message>,
    /// Member events to deliver to event handlers, RPC streams and the log.
    pub events: Vec<MemberEvent>,
    /// Members whose entry in the snapshot has to be rewritten, because it has changed without a member event.
    pub relisted: Vec<NodeName>,
    /// TCP operations to start.
    pub streams: Vec<StreamRequest>,
    /// Address of another process that claims the name of this agent.
    pub claimant: Option<SocketAddr>,
}

impl Effects {
    /// Queues a datagram with one message to a known member. Broadcasts may be piggybacked on the datagram.
    pub fn send(&mut self, to: Target, message: Message) {
        self.transmits.push(Transmit { allow_piggyback: true, ..Transmit::new(to, vec![message]) });
    }
}
