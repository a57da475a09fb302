//! A simulated process: a node, its socket buffer, its snapshot file and its RPC clients.

use crate::delivery_checks::DeliveryChecker;
use crate::forwarding_checks::ForwardingLog;
use crate::host::HostId;
use crate::membership_checks::Observer;
use crate::node::Node;
use crate::retry_join::SeedJoin;
use crate::script_checks::ProcessRecord;
use crate::streams::StreamEvent;
use serf::messaging::QueryProgress;
use serf::model::{Moment, NodeName};
use serf::node::inputs::RequestId;
use serf::node::snapshot::{SnapshotReader, SnapshotState};
use serf::node::stream_protocol::JoinId;
use serf::runs::RunProgress;
use serf::tasks::ScriptInput;
use serf::wire::seal::SharedKeyring;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Size of the receive buffer of a UDP socket, in bytes (Linux's default `rmem_default`). While a process is paused,
/// the kernel drops datagrams that do not fit. It also counts some overhead for each datagram.
const SOCKET_BUFFER: usize = 212_992;
const DATAGRAM_OVERHEAD: usize = 512;

/// Index of a process in `World::processes`. A restarted process gets a new index.
pub(crate) type Pid = usize;

/// Reaction of the event handlers of a process to queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueryBehaviour {
    /// The process has no handler for queries.
    Silent,
    /// The handlers respond after this delay.
    Responds(Duration),
    /// The handlers finish after this delay without a response.
    Declines(Duration),
}

/// Clock of a process. It can run faster or slower than the time of the world.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessClock {
    started: Moment,
    /// Time that the clock shows at the start of the process. In most tests, this is the time of the world.
    pub origin: Moment,
    /// Relative error of the clock, for example 0.01.
    pub drift: f64,
}

impl ProcessClock {
    /// Returns the time that the clock shows at a time of the world.
    pub(crate) fn local(self, global: Moment) -> Moment {
        let elapsed = global.since(self.started);
        if self.is_exact() {
            global
        } else if self.drift == 0.0 {
            self.origin + elapsed
        } else {
            self.origin + elapsed.mul_f64(1.0 + self.drift)
        }
    }

    /// Returns a time of the world at which the clock has just reached `local`.
    pub(crate) fn global(self, local: Moment) -> Moment {
        let elapsed = local.since(self.origin);
        if self.is_exact() || local == Moment::NEVER {
            local
        } else if self.drift == 0.0 {
            self.started + elapsed
        } else {
            self.started + elapsed.div_f64(1.0 + self.drift) + Duration::from_nanos(10)
        }
    }

    /// Returns the clock as it runs after it has stood still between two times of the world.
    pub(crate) fn stopped_between(self, from: Moment, until: Moment) -> ProcessClock {
        ProcessClock { started: until, origin: self.local(from), ..self }
    }

    /// Returns whether the clock shows the time of the world.
    fn is_exact(self) -> bool {
        self.drift == 0.0 && self.origin == self.started
    }
}

/// A process, from its start to its end.
#[derive(Debug)]
pub(crate) struct Process {
    pub name: NodeName,
    pub addr: SocketAddr,
    /// Node of the process, or `None` after the process has ended.
    pub node: Option<Node>,
    pub clock: ProcessClock,
    /// Whether the process is paused.
    pub paused: bool,
    /// Time of the start, or of the last resume after a pause.
    pub runs_since: Moment,
    /// Time at which another member first appears in the table of the process.
    pub meets_others_at: Moment,
    /// Whether the process has joined the cluster.
    pub joined: bool,
    /// Whether the process joins again after a graceful leave.
    pub returns: bool,
    /// Checker for the member events and the table of this process.
    pub observer: Observer,
    /// Checker for the user events and queries that are delivered to this process.
    pub listener: DeliveryChecker,
    /// Facts for the laws about scripts.
    pub record: ProcessRecord,
    /// Broadcasts that this process has forwarded, with their receivers.
    pub forwards: ForwardingLog,
    /// Whether joins replay earlier user events.
    pub replay: bool,
    /// Host of the process. `None` if the process has no scripts.
    pub host: Option<HostId>,
    /// Whether user events are passed to the scripts.
    pub has_user_event_handler: bool,
    /// Inputs that the scripts have not handled yet.
    pub script_inputs: Vec<ScriptInput>,
    /// Reports about the runs that this process has started.
    pub run_progress: Vec<(RequestId, RunProgress)>,
    /// Responses to the open requests of `serf jobs`.
    pub surveys: BTreeMap<RequestId, Vec<QueryProgress>>,
    /// Content of the snapshot file.
    pub snapshot: Vec<u8>,
    /// Keys for encryption, if enabled.
    pub keyring: Option<SharedKeyring>,
    /// Number of seeds that this process has resolved.
    pub lookups: u32,
    /// The current join, if any.
    pub(crate) joining: Option<JoinId>,
    /// Highest id of the joins that have ended.
    pub last_finished_join: Option<JoinId>,
    /// State of `retry_join`, until an attempt has succeeded.
    pub seed_join: Option<SeedJoin>,
    /// Time at which the agent has first reported a successful join.
    pub first_join: Moment,
    /// Beginning of the current second, and the number of datagrams that the process has sent in it.
    pub recent_datagrams: (Moment, u32),
    /// The setting `rejoin_after_leave`.
    pub rejoins_after_leave: bool,
    requests: u64,
    inbox: Vec<(SocketAddr, Vec<u8>)>,
    inbox_bytes: usize,
    pub(crate) stalled: Vec<StreamEvent>,
    pub(crate) wakes_at: Moment,
    pub(crate) wakes_at_once: u32,
    pub(crate) steps: usize,
    pub(crate) inspections: usize,
}

impl Process {
    /// Creates a process without a node.
    pub(crate) fn new(name: NodeName, addr: SocketAddr, now: Moment) -> Process {
        Process {
            name,
            addr,
            node: None,
            clock: ProcessClock { started: now, origin: now, drift: 0.0 },
            paused: false,
            runs_since: now,
            meets_others_at: Moment::NEVER,
            joined: false,
            returns: false,
            observer: Observer::default(),
            listener: DeliveryChecker::default(),
            record: ProcessRecord::new(now),
            forwards: ForwardingLog::default(),
            replay: false,
            host: None,
            has_user_event_handler: false,
            script_inputs: Vec::new(),
            run_progress: Vec::new(),
            surveys: BTreeMap::new(),
            snapshot: Vec::new(),
            keyring: None,
            lookups: 0,
            joining: None,
            last_finished_join: None,
            seed_join: None,
            first_join: Moment::NEVER,
            recent_datagrams: (now, 0),
            rejoins_after_leave: false,
            requests: 0,
            inbox: Vec::new(),
            inbox_bytes: 0,
            stalled: Vec::new(),
            wakes_at: Moment::NEVER,
            wakes_at_once: 0,
            steps: 0,
            inspections: 0,
        }
    }

    /// Returns whether the process is running and not leaving.
    pub(crate) fn is_active(&self) -> bool {
        self.node.as_ref().is_some_and(|n| !n.is_leaving())
    }

    /// Returns a new id for a request of an RPC client.
    pub(crate) fn next_request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// Reads the snapshot file.
    pub(crate) fn replay_snapshot(&self) -> SnapshotState {
        let mut reading = SnapshotReader::new(self.rejoins_after_leave);
        reading.push(&self.snapshot);
        let recalled = reading.finish();
        assert_eq!(recalled.skipped, 0, "a line of one's own was not understood");
        recalled.state
    }

    /// Adds a datagram to the socket buffer of a paused process. Returns false if the buffer is full.
    pub(crate) fn keep(&mut self, from: SocketAddr, bytes: Vec<u8>) -> bool {
        let cost = bytes.len() + DATAGRAM_OVERHEAD;
        let fits = self.inbox_bytes + cost <= SOCKET_BUFFER;
        if fits {
            self.inbox_bytes += cost;
            self.inbox.push((from, bytes));
        }
        fits
    }

    /// Removes and returns the datagrams and stream events that arrived while the process was paused.
    pub(crate) fn take_stalled(&mut self) -> (Vec<(SocketAddr, Vec<u8>)>, Vec<StreamEvent>) {
        self.inbox_bytes = 0;
        (std::mem::take(&mut self.inbox), std::mem::take(&mut self.stalled))
    }
}
