//! Startup of a member, in two steps. [`PreparedMember::new`] creates the state, and reads the snapshot.
//! [`PreparedMember::start`] starts the threads. In between, the owner can set up everything that needs the handle, and
//! can still abort before any message is sent.

use super::addresses::Sockets;
use super::channels::{self, ChannelEnds, Wakers};
use super::events::EventActor;
use super::handle::Handle;
use super::hooks::{Hooks, OnEnd, panic_callback};
use super::keys::KeyringStore;
use super::lifecycle::{self, LifecycleActor};
use super::net::address_watch::AddressWatch;
use super::net::backlog::Backlog;
use super::net::datagrams::{DatagramReceiver, DatagramSender};
use super::net::gossip::GossipActor;
use super::net::home::Home;
use super::net::mdns;
use super::net::probe::{self, ProbeActor};
use super::net::stream::StreamOptions;
use super::net::sync::{self, SyncActor, SyncParts};
use super::running::RunningMember;
use super::shared_state::{SharedGauges, SharedState};
use super::snapshot::Snapshot;
use super::table::SharedTable;
use crate::channel::Mailbox;
use crate::config::AgentConfig;
use crate::membership::{Config, Effects, Members, SeedOrigin, SelfDescription};
use crate::messaging::Gossip;
use crate::messaging::events::event_rule::PastEvents;
use crate::messaging::events::user_events::{UserEventSettings, UserEvents};
use crate::messaging::queries::QueryLimits;
use crate::model::{Ceilings, Meta, Moment, StoredEvents};
use crate::node::choose_former_members;
use crate::node::datagram_protocol::DatagramProtocol;
use crate::node::event_protocol::EventSettings;
use crate::node::inputs::RequestId;
use crate::node::{EventProtocol, Rejoin};
use crate::system::clock::Clock;
use crate::system::thread::{Actor, StopFlag, Thread};
use crate::system::with_context;
use crate::telemetry::wall_clock;
use crate::wire::Dialect;
use crate::wire::envelope::Envelope;
use fastrand::Rng;
use mio::{Interest, Poll, Waker};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Member whose threads have not started yet.
pub(crate) struct PreparedMember<'a> {
    config: &'a AgentConfig,
    handle: Handle,
    sockets: Sockets,
    /// Polls of `serf-probe`, `serf-sync` and `serf-lifecycle`.
    polls: [Poll; 3],
    ends: ChannelEnds,
    keys: Option<KeyringStore>,
    snapshot: Option<Snapshot>,
    rejoin: Option<Rejoin>,
    datagram_protocol: DatagramProtocol,
    event_protocol: EventProtocol,
    rng: Rng,
}

impl<'a> PreparedMember<'a> {
    /// Creates a member with the given tags. At first, its membership table contains only the member itself, and
    /// the failed and left members of its snapshot.
    pub(crate) fn new(
        config: &'a AgentConfig,
        tags: Meta,
        keys: Option<KeyringStore>,
        mut sockets: Sockets,
    ) -> io::Result<PreparedMember<'a>> {
        let clock = Clock::start();
        let envelope = build_envelope(config, keys.as_ref());
        let mut rng = Rng::with_seed(getrandom::u64().map_err(with_context("Failed to read random data"))?);
        let (wakers, polls) =
            create_polls(&mut sockets).map_err(with_context("Failed to poll the sockets"))?;
        let open = |path| Snapshot::open(path, config.rejoin_after_leave, &config.node_name.to_lossy());
        let snapshot = config.snapshot_path.as_deref().map(open).transpose()?.flatten();
        let restored_clocks = snapshot.as_ref().map(|snapshot| snapshot.state.clocks()).unwrap_or_default();
        let me = SelfDescription {
            name: config.node_name.clone(),
            addr: sockets.endpoints.advertise,
            tags: tags.tags(),
        };

        let rules = protocol_config(config, &envelope);
        let now = clock.now();
        let mut effects = Effects::default();
        let user_events =
            UserEvents::new(user_event_settings(config, &rules, &envelope, snapshot.as_ref()), now, &mut rng);
        let mut members = Members::new(rules.clone(), me, now, &mut effects).map_err(io::Error::other)?;
        members.set_first_meta(tags);
        members.restore_lamport_clock(restored_clocks.member, now);
        let listed = snapshot.as_ref().map(Snapshot::previous_members).unwrap_or_default();
        members.restore(listed, user_events.cluster_attachment(), now, &mut effects);
        let alive = snapshot.as_ref().map(Snapshot::last_alive_members).unwrap_or_default();
        let former = choose_former_members(alive, &members, envelope.keyring.as_ref());
        let rejoin = Rejoin::begin(former, (&config.node_name, sockets.endpoints.advertise), &mut rng);
        let datagram_protocol = DatagramProtocol::new(&members, user_events.clone(), now, &mut rng);
        let settings = EventSettings {
            user_events: user_events.clone(),
            query_limits: QueryLimits {
                query: config.query_size_limit,
                response: config.query_response_size_limit,
            },
            resolve_names: !config.disable_name_resolution,
            keyring: envelope.keyring.clone(),
            key_storage: keys.as_ref().map(KeyringStore::storage).unwrap_or_default(),
            restored_clocks,
            unhandled_departures: snapshot
                .as_ref()
                .map(|it| it.state.unhandled_departures())
                .unwrap_or_default(),
            ceilings: rules.ceilings,
        };
        let event_protocol = EventProtocol::new(settings, now);

        let (channels, ends) = channels::create_channels(wakers);
        let shared = SharedState {
            table: SharedTable::new(members),
            channels,
            user_events,
            gauges: SharedGauges::default(),
            has_other_seeds: config.has_seeds().into(),
            discovers_members: config.discover.is_some(),
            elections: datagram_protocol.elections.clone(),
            sender: DatagramSender::new(rules, envelope, clock),
            clock,
            snapshot: Default::default(),
            event_burst_end: Default::default(),
            is_stopping: StopFlag::default(),
        };
        shared.change_members(|_, _, first_effects| *first_effects = effects);
        let seeds = config.start_join.iter().chain(&config.retry_join).cloned().collect();
        shared.channels.add_seeds(seeds, SeedOrigin::Configured);
        let handle = Handle(Arc::new(shared));
        Ok(PreparedMember {
            config,
            handle,
            sockets,
            polls,
            ends,
            keys,
            snapshot,
            rejoin,
            datagram_protocol,
            event_protocol,
            rng,
        })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Returns whether the member will join members from its snapshot.
    pub(crate) fn will_rejoin(&self) -> bool {
        self.rejoin.is_some()
    }

    /// Returns the user events that were still queued for event handlers when the previous agent process exited.
    /// Returns `None` if the member has no snapshot.
    pub(crate) fn stored_events(&self) -> Option<StoredEvents> {
        self.snapshot.as_ref().map(|snapshot| snapshot.state.stored_events())
    }

    /// Makes the caller responsible for saving user events and departures in the snapshot, if they have an event
    /// handler. By default, the member saves each event as handled when it delivers it. After this call, the caller
    /// reports the progress of the handlers with [`Handle::record_event_progress`].
    pub(crate) fn let_scripts_record_events(&mut self) {
        self.event_protocol.let_scripts_record_events();
    }

    /// Starts the threads, each consumer before its producers. If an error occurs, the threads that are already running
    /// stop.
    pub(crate) fn start(self, hooks: Hooks) -> io::Result<RunningMember> {
        let PreparedMember { config, handle: Handle(shared), sockets, ends, keys, rejoin, mut rng, .. } =
            self;
        let Sockets { endpoints, tcp, udp } = sockets;
        let [probe_poll, sync_poll, lifecycle_poll] = self.polls;
        let on_end = &hooks.on_end;
        let channels = &shared.channels;
        let udp = Arc::new(udp);
        let envelope = build_envelope(config, keys.as_ref());
        let required_dialect = config.native_only.then_some(Dialect::Native);
        let compress = config.enable_compression;
        shared.sender.replace_socket(Some(Arc::clone(&udp)));

        let snapshot = start_snapshot(self.snapshot, &shared, on_end)?;
        let actor = EventActor {
            event_protocol: self.event_protocol,
            shared: Arc::clone(&shared),
            messages: ends.events,
            on_event: hooks.on_event,
            on_member_changes: hooks.on_member_changes,
            on_job_query: hooks.on_job_query,
            on_history: hooks.on_history,
            on_end: Arc::clone(on_end),
            requesters: BTreeMap::new(),
            last_request: RequestId(0),
            next_event_fetch: Moment::NEVER,
            user_events_in_batch: 0,
            rng: rng.fork(),
        };
        let events = spawn_actor(&channels.events, on_end, actor)?;
        let actor = GossipActor {
            gossip: Gossip::default(),
            shared: Arc::clone(&shared),
            messages: ends.gossip,
            piggyback: ends.piggyback_sender,
            rng: rng.fork(),
        };
        let gossip = spawn_actor(&channels.gossip, on_end, actor)?;
        let actor = SyncActor::new(SyncParts {
            former_addrs: rejoin.as_ref().map(Rejoin::former_addrs).unwrap_or_default(),
            poll: sync_poll,
            listener: tcp,
            shared: Arc::clone(&shared),
            messages: ends.sync,
            options: StreamOptions { envelope: envelope.clone(), required_dialect, compress },
            rng: rng.fork(),
        });
        let sync = spawn_actor(&channels.sync, on_end, actor)?;
        let actor = ProbeActor {
            poll: probe_poll,
            receiver: DatagramReceiver::new(udp, envelope, required_dialect, shared.clock),
            shared: Arc::clone(&shared),
            datagram_protocol: self.datagram_protocol,
            messages: ends.probe,
            piggyback: ends.piggyback_receiver,
            on_election_results: hooks.on_election_results,
            rng: rng.fork(),
            backlog: Backlog::default(),
            watchdog: hooks.watchdog,
        };
        let probe = spawn_actor(&channels.probe, on_end, actor)?;
        let mdns = mdns::start_discovery(config, endpoints.advertise, &shared, panic_callback(on_end));
        let registry = lifecycle_poll.registry();
        let actor = LifecycleActor {
            mdns: mdns.map_err(with_context("Error starting mDNS listener"))?,
            home: endpoints.chosen.clone().map(Home::new),
            pinged_at: None,
            address: AddressWatch::start(endpoints, registry, lifecycle::ADDRESSES, shared.now()),
            poll: lifecycle_poll,
            messages: ends.lifecycle,
            shared: Arc::clone(&shared),
            config: Box::new(config.clone()),
            on_end: Arc::clone(on_end),
            keys,
            rejoin,
            retry_join: None,
            leave: None,
        };
        let lifecycle = spawn_actor(&channels.lifecycle, on_end, actor)?;
        Ok(RunningMember { shared, rng, lifecycle, probe, sync, gossip, events, snapshot })
    }
}

fn user_event_settings(
    config: &AgentConfig,
    rules: &Config,
    envelope: &Envelope,
    snapshot: Option<&Snapshot>,
) -> UserEventSettings {
    UserEventSettings {
        size_limit: config.user_event_size_limit,
        ceilings: rules.ceilings,
        past_events: PastEvents::from_replay_flag(config.replay_on_join),
        keys: envelope.keyring.as_ref().map(|keyring| keyring.load().fingerprints()).unwrap_or_default(),
        memory: snapshot.map(|snapshot| snapshot.state.event_memory()).unwrap_or_default(),
    }
}

fn start_snapshot(
    snapshot: Option<Snapshot>,
    shared: &SharedState,
    on_end: &OnEnd,
) -> io::Result<Option<Thread>> {
    let Some(snapshot) = snapshot else { return Ok(None) };
    let service = snapshot.spawn_writer(shared.table.clone(), shared.clock, panic_callback(on_end))?;
    shared.snapshot.get_or_init(|| service.sender);
    Ok(Some(service.thread))
}

/// Starts the thread of an actor that receives the messages of `mailbox`.
fn spawn_actor<M: Send + 'static>(
    mailbox: &Mailbox<M>,
    on_end: &OnEnd,
    actor: impl Actor + Send + 'static,
) -> io::Result<Thread> {
    let mailbox = mailbox.clone();
    Thread::spawn_with_panic_handler(move || actor, move || mailbox.wake(), panic_callback(on_end))
}

fn create_polls(sockets: &mut Sockets) -> io::Result<(Wakers, [Poll; 3])> {
    let probe = Poll::new()?;
    let sync = Poll::new()?;
    let lifecycle = Poll::new()?;
    let wakers = Wakers {
        probe: Waker::new(probe.registry(), probe::WAKER)?,
        sync: Waker::new(sync.registry(), sync::WAKER)?,
        lifecycle: Waker::new(lifecycle.registry(), lifecycle::WAKER)?,
    };
    probe.registry().register(&mut sockets.udp, probe::SOCKET, Interest::READABLE)?;
    sync.registry().register(&mut sockets.tcp, sync::LISTENER, Interest::READABLE)?;
    Ok((wakers, [probe, sync, lifecycle]))
}

/// Returns the settings for encryption and labels, which apply to all packets.
fn build_envelope(config: &AgentConfig, keys: Option<&KeyringStore>) -> Envelope {
    Envelope {
        label: config.label.clone(),
        keyring: keys.map(|keys| keys.keyring().clone()),
        verify_incoming: config.encrypt_verify_incoming,
        verify_outgoing: config.encrypt_verify_outgoing,
    }
}

fn protocol_config(config: &AgentConfig, envelope: &Envelope) -> Config {
    let defaults = Config::for_profile(config.profile);
    let defaults = match config.detection_time {
        Some(time) => defaults.with_detection_time(time),
        None => defaults,
    };
    Config {
        crash_patience: config.crash_patience.unwrap_or(defaults.crash_patience),
        reconnect_interval: config.reconnect_interval,
        reconnect_timeout: config.reconnect_timeout,
        tombstone_timeout: config.tombstone_timeout,
        validate_names: config.validate_node_names,
        coordinates: !config.disable_coordinates,
        compression: config.enable_compression,
        native_only: config.native_only,
        ceilings: Ceilings::new(wall_clock::unix_time()),
        // Reserve room in each datagram for the label and the encryption overhead, which are added when it is sent.
        datagram_budget: defaults.datagram_budget - envelope.datagram_overhead(),
        ..defaults
    }
}
