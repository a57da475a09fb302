//! The handle of an embedded member.

use super::config::Config;
use super::error::{Error, StopReason};
use super::member::Member;
use super::query::{QueryRequest, Responses, reply_channel};
use super::subscription::{Subscription, Subscriptions};
use crate::agent::{
    EndReason, Handle, Hooks, KeyringStore, PreparedMember, RunningMember, Sockets, SubmitError,
};
use crate::channel::Receiver;
use crate::config::KeySource;
use crate::messaging::keys::KeyOperation;
use crate::messaging::keys::command::KeyCommand;
use crate::model::{Lock, Meta, NodeName, Status, Tags};
use crate::node::inputs::EventRequest;
use crate::node::output::EventReply;
use crate::node::stream_protocol::{JoinError, JoinOrigin};
use crate::rpc::KeyAction;
use crate::rpc::record::KeyResponse;
use crate::system::thread;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A member of a cluster that runs in this process, in threads of its own. Share it between threads by reference or in
/// an [`Arc`].
///
/// Dropping the agent ends its threads and frees its ports. Other members then report it as failed, unless a member
/// with the same name starts within seconds. To remove the member permanently, call [`Agent::leave`] first. A drop
/// without `leave` does not wait for queued messages, so the last user event can be lost.
pub struct Agent {
    name: NodeName,
    handle: Handle,
    state: Arc<State>,
    broadcast_timeout: Duration,
}

/// State that the agent shares with the threads of the member.
struct State {
    /// Threads of the member, or `None` after they have ended. The mutex is held while they start or stop.
    threads: Lock<Option<RunningMember>>,
    stop_reason: OnceLock<StopReason>,
    subscriptions: Subscriptions,
}

impl Agent {
    /// Opens the sockets and starts the member. The member is alone until it joins a cluster, or another member joins
    /// it. Members from [`Config::seeds`] and [`Config::snapshot`] are joined in the background; see
    /// [`Agent::wait_until_joined`].
    pub fn start(config: Config) -> Result<Agent, Error> {
        Agent::start_with_subscriber(config, |_| ()).map(|(agent, ())| agent)
    }

    /// Like [`Agent::start`], but also returns a subscription that receives every event since startup. Use it with
    /// seeds or a snapshot, because events can then arrive before [`Agent::subscribe`] is called.
    pub fn start_and_subscribe(config: Config) -> Result<(Agent, Subscription), Error> {
        Agent::start_with_subscriber(config, Subscriptions::subscribe)
    }

    fn start_with_subscriber<T>(
        config: Config,
        subscribe: fn(&Subscriptions) -> T,
    ) -> Result<(Agent, T), Error> {
        let (config, first_keys) = config.validate()?;
        let sockets = Sockets::open(&config).map_err(Error::from_sockets)?;
        if let (KeySource::File(path), Some(keys)) = (&config.keys, &first_keys) {
            KeyringStore::create_missing_file(path, keys).map_err(Error::Start)?;
        }
        let warn = |warning| log::warn!(target: "agent", "{warning}");
        let keys = KeyringStore::load(&config.keys, warn).map_err(Error::Start)?;
        let tags = encode_tags(&config.tags)?;
        let prepared = PreparedMember::new(&config, tags, keys, sockets).map_err(Error::Start)?;
        let handle = prepared.handle().clone();
        let subscriptions = Subscriptions::new(handle.clone());
        let subscription = subscribe(&subscriptions);
        let state = Arc::new(State { threads: Lock::default(), stop_reason: OnceLock::new(), subscriptions });
        let for_events = Arc::clone(&state);
        let for_end = Arc::clone(&state);
        let hooks = Hooks::new(
            move |event| for_events.subscriptions.deliver(event),
            move |ending| for_end.handle_member_stop(ending),
        );
        {
            let mut threads = state.threads.lock();
            *threads = Some(prepared.start(hooks).map_err(Error::Start)?);
        }
        handle.start_retry_join();
        Ok((
            Agent { name: config.node_name, handle, state, broadcast_timeout: config.broadcast_timeout },
            subscription,
        ))
    }

    /// Joins the cluster of the members at these addresses, and returns how many of them have responded. The join
    /// succeeds if at least one responds. User events from before the join are not delivered.
    ///
    /// An address is a host name or an IP address, followed by `:` and the port. The default port is the port of this
    /// member. `srv:NAME` stands for the hosts in the DNS SRV records of this name.
    pub fn join(&self, addrs: impl IntoIterator<Item = impl ToString>) -> Result<usize, Error> {
        self.check_is_running()?;
        let (sender, result) = crossbeam_channel::bounded(1);
        let addrs = addrs.into_iter().map(|addr| addr.to_string()).collect();
        self.handle.join(addrs, false, JoinOrigin::Client, move |joined| drop(sender.send(joined)));
        match result.recv() {
            Ok(Err(JoinError::Cancelled)) | Err(_) => Err(self.stopped_error()),
            Ok(result) => result.map_err(Error::from_join),
        }
    }

    /// Waits until the member has joined its cluster through [`Config::seeds`] or [`Config::snapshot`]. Until then,
    /// user events and queries reach only this member, and log a warning.
    ///
    /// Returns immediately if the member has no other members to look for. On timeout, returns [`Error::Join`], and the
    /// join attempts continue in the background.
    pub fn wait_until_joined(&self, timeout: Duration) -> Result<(), Error> {
        let start = self.handle.now();
        loop {
            self.check_is_running()?;
            let join = self.handle.first_join();
            // During a join, the member list arrives slightly before the cluster's Lamport clocks. Wait for the clocks
            // too, because the member needs them to send events.
            let lacks_clocks = join.has_joined && !self.handle.has_cluster();
            if !join.is_pending() && !lacks_clocks {
                return Ok(());
            }
            if self.handle.now().since(start) >= timeout {
                return Err(Error::Join(vec![format!("no member was reached within {timeout:?}")]));
            }
            #[allow(clippy::disallowed_methods, reason = "this is a poll with a deadline")]
            std::thread::sleep(JOIN_POLL_INTERVAL);
        }
    }

    /// Subscribes to all future events. A member can have several subscriptions, and each of them receives all events.
    ///
    /// To follow the list of members, subscribe first and call [`Agent::members`] afterwards.
    #[must_use]
    pub fn subscribe(&self) -> Subscription {
        self.state.subscriptions.subscribe()
    }

    /// Returns all members ordered by name, including this one and those that have left or failed.
    pub fn members(&self) -> Vec<Member> {
        self.handle.matching_members(|_| true).iter().map(|(member, _)| Member::new(member)).collect()
    }

    /// Returns this member, as the others see it.
    pub fn local_member(&self) -> Member {
        Member::new(&self.handle.members().local_row().to_member())
    }

    /// Returns the estimated round-trip time to the member called `name`, or `None` if either member has stopped.
    ///
    /// The result is also `None` until that member has been probed. About one member is probed per second, so this can
    /// take a while in a large cluster.
    pub fn round_trip_time(&self, name: &str) -> Option<Duration> {
        let members = self.handle.members();
        members
            .row(name)
            .filter(|row| row.is_active() && row.name != self.name && self.stop_reason().is_none())?;
        Some(members.coordinate(&self.name)?.distance_to(members.coordinate(name)?))
    }

    /// Returns the address at which other members reach this one.
    pub fn local_addr(&self) -> SocketAddr {
        self.handle.members().local_row().addr
    }

    /// Replaces all tags of this member, and announces them to the cluster.
    pub fn set_tags(
        &self,
        tags: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<(), Error> {
        self.check_is_running()?;
        let tags = tags.into_iter().map(|(key, value)| (key.into().into(), value.into().into()));
        self.handle.set_tags(encode_tags(&Tags(tags.collect()))?);
        Ok(())
    }

    /// Sends a user event to all members, without waiting until they have received it. The whole event can have up to
    /// 512 bytes. Events are never coalesced, as with `serf event -coalesce=false`.
    pub fn user_event(&self, name: impl Into<String>, payload: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.warn_before_first_join("event");
        let request = EventRequest::SendUserEvent {
            name: name.into().into(),
            payload: payload.into(),
            coalesce: false,
        };
        match self.submit_request(request)?.recv(None) {
            Ok(EventReply::EventSent(result)) => result.map_err(Error::from_event),
            _ => Err(self.stopped_error()),
        }
    }

    /// Sends a query, and returns its responses as they arrive.
    ///
    /// This member also receives its own query, unless a filter excludes it. Answer queries on a different thread from
    /// the one that reads the responses. A single thread would wait for its own response until the query times out.
    pub fn query(&self, request: QueryRequest) -> Result<Responses, Error> {
        self.warn_before_first_join("query");
        let replies = self.submit_request(EventRequest::StartQuery(Box::new(request.validate()?)))?;
        match replies.recv(None) {
            Ok(EventReply::QueryStarted(result)) => {
                result.map(|_| Responses(replies)).map_err(Error::from_query)
            }
            _ => Err(self.stopped_error()),
        }
    }

    /// Leaves the cluster, so that other members list this one as left, and stops the member. Waits until others have
    /// received the message, or for about 11 seconds if none of them responds. The ports are free afterwards.
    pub fn leave(&self) -> Result<(), Error> {
        self.handle.leave(self.broadcast_timeout);
        let reason = self.state.stop_reason.wait();
        self.state.stop();
        if *reason == StopReason::Left { Ok(()) } else { Err(Error::Stopped(reason.clone())) }
    }

    /// Marks a failed member as left, so that other members stop trying to reconnect to it. With `prune`, they also
    /// remove it from their member lists. A member that is still running refutes the leave and stays in the cluster.
    /// Returns an error if the name is unknown.
    pub fn force_leave(&self, name: &str, prune: bool) -> Result<(), Error> {
        self.check_is_running()?;
        let known = self.handle.members().row(name).map(|row| row.name.clone());
        let name = known.ok_or_else(|| Error::Invalid(format!("No member is called '{name}'")))?;
        self.handle.force_leave(&name, prune);
        Ok(())
    }

    /// Changes or lists the encryption keys of all members, like `serf keys`, and waits for their responses. `key` is
    /// encoded in base64; [`KeyAction::List`] ignores it.
    ///
    /// To rotate a key, install the new key, use it, and then remove the old key. If a step fails, do not go on to the
    /// next one, because some members may not have applied the step. All steps are idempotent, so removing an unknown
    /// key succeeds.
    ///
    /// A member that is down misses the change, and cannot rejoin without the new key. Changes are therefore refused
    /// while this member is alone, or while [`Agent::members`] contains a failed member (see [`Agent::force_leave`]).
    /// Prefer to make changes on a long-running member. A recently started member may not list earlier failures.
    pub fn manage_keys(&self, action: KeyAction, key: &str) -> Result<KeyResponse, Error> {
        self.check_is_running()?;
        if action != KeyAction::List {
            self.check_cluster_is_complete()?;
        }
        let change = |operation| KeyCommand::Change(operation, key.to_string().into());
        let command = match action {
            KeyAction::Install => change(KeyOperation::Install),
            KeyAction::Use => change(KeyOperation::Use),
            KeyAction::Remove => change(KeyOperation::Remove),
            KeyAction::List => KeyCommand::List,
        };
        match self.submit_request(EventRequest::StartKeyQuery(command))?.recv(None) {
            Ok(EventReply::Keys(Ok(report))) => Error::from_keys(&report).map_or(Ok((*report).into()), Err),
            Ok(EventReply::Keys(Err(why))) => Err(Error::Invalid(format!("Invalid key: {why}"))),
            _ => Err(self.stopped_error()),
        }
    }

    /// Returns why the member has stopped, or `None` while it runs.
    pub fn stop_reason(&self) -> Option<StopReason> {
        self.state.stop_reason.get().cloned()
    }

    fn warn_before_first_join(&self, request: &str) {
        if let Some(warning) = self.handle.first_join().warning(request) {
            log::warn!(target: "agent", "{warning}; call wait_until_joined first");
        }
    }

    fn submit_request(&self, request: EventRequest) -> Result<Receiver<EventReply>, Error> {
        self.check_is_running()?;
        let (sender, replies) = reply_channel();
        match self.handle.submit_request(request, sender) {
            Ok(()) => Ok(replies),
            Err(SubmitError::Busy) => Err(Error::Busy),
            Err(SubmitError::Stopped) => Err(self.stopped_error()),
        }
    }

    /// Fails if a change of the keys would lock out a member.
    fn check_cluster_is_complete(&self) -> Result<(), Error> {
        let others = self.handle.matching_members(|it| it.name != self.name && it.status != Status::Left);
        match others.iter().find(|(member, _)| member.status == Status::Failed) {
            Some((failed, _)) => Err(Error::Keys(format!(
                "'{}' has failed, and would miss the change; wait, or call force_leave",
                failed.name
            ))),
            None if others.is_empty() => {
                Err(Error::Keys("This member is alone; join its cluster first".into()))
            }
            None => Ok(()),
        }
    }

    fn check_is_running(&self) -> Result<(), Error> {
        self.stop_reason().map_or(Ok(()), |reason| Err(Error::Stopped(reason)))
    }

    /// Returns the error for a request that was dropped without a reply. Normally the member has stopped and recorded
    /// the reason. If there is no reason yet, the thread that handled the request must have panicked.
    fn stopped_error(&self) -> Error {
        Error::Stopped(self.stop_reason().unwrap_or(StopReason::Panicked))
    }
}

impl State {
    /// Records why the member has stopped, and ends its threads. Runs on one of these threads.
    fn handle_member_stop(self: &Arc<State>, ending: EndReason) {
        let reason = match ending {
            EndReason::Left => StopReason::Left,
            EndReason::NameLost(how) => StopReason::NameTaken(how.theirs),
            EndReason::Panicked => StopReason::Panicked,
            // This cannot happen, because `Config` does not limit the number of attempts.
            EndReason::JoinAttemptsExhausted => return,
        };
        // Stop the threads, unless the member has left gracefully. In that case, `Agent::leave` stops them itself.
        if self.stop_reason.set(reason.clone()).is_ok() && reason != StopReason::Left {
            let state = Arc::clone(self);
            // This code runs on one of the member's threads, which cannot join itself. So stop the member from a new
            // thread. If spawning fails, the member's threads keep running until the `Agent` is dropped.
            if thread::spawn_named("serf-stop", move || state.stop()).is_err() {
                self.subscriptions.close_all();
            }
        }
    }

    fn stop(&self) {
        let mut threads = self.threads.lock();
        if let Some(mut running) = threads.take() {
            running.stop_event_delivery();
            if self.stop_reason.get().is_none() {
                running.announce_shutdown();
            }
            running.stop();
        }
        self.subscriptions.close_all();
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.state.stop();
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not lock the membership table here. That could deadlock: the caller may hold the logger's lock, while
        // another thread holds the table's lock and waits to log.
        f.debug_struct("Agent")
            .field("name", &self.name)
            .field("stop_reason", &self.stop_reason())
            .finish_non_exhaustive()
    }
}

/// Encodes the tags of an embedded member, which has neither checks nor elections.
fn encode_tags(tags: &Tags) -> Result<Meta, Error> {
    Meta::declare(tags, |_| false).map_err(Error::from_tags)
}
