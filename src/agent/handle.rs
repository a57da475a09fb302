//! The handle through which the daemon and the public API access a running member.

use super::channels::{JoinResult, ToEvents, ToLifecycle};
use super::hooks::Requester;
use super::shared_state::{SharedGauges, SharedState};
use crate::election::SharedElections;
use crate::membership::{ChangeFlag, Changes, FirstJoin, Members};
use crate::messaging::event_filter::EventFilter;
use crate::model::{
    ClusterAttachment, EventProgress, JobId, LamportTime, Member, MemberHistory, Meta, Moment, NodeName,
    QueryKey,
};
use crate::node::inputs::{DatagramInput, EventInput, EventRequest};
use crate::node::output::EventReply;
use crate::node::stream_protocol::JoinOrigin;
use crate::node::{EventProtocol, Table};
use crate::runs::JobReport;
use crate::system::clock::Clock;
use crate::wire::seal::Keyring;
use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, RwLockReadGuard};
use std::time::Duration;

/// Maximum interval between two outgoing user events that belong to the same burst.
const BURST_GAP: Duration = Duration::from_millis(2);

/// Handle to a member. It is cheap to clone, and its methods block only briefly, to take a lock. Requests that are made
/// before the member has started are queued until it starts.
#[derive(Clone)]
pub(crate) struct Handle(pub(super) Arc<SharedState>);

/// Reason why the member has not accepted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubmitError {
    Busy,
    Stopped,
}

/// Read lock on the membership table. While you hold this lock, do not block and do not call `Handle` methods that
/// change the member.
pub(crate) struct MembersGuard<'a>(RwLockReadGuard<'a, Table>);

impl Deref for MembersGuard<'_> {
    type Target = Members;

    fn deref(&self) -> &Members {
        &self.0.members
    }
}

// ---- state ----

impl Handle {
    /// Returns the monotonic clock from which the member takes all its timestamps.
    pub(crate) fn clock(&self) -> Clock {
        self.0.clock
    }

    pub(crate) fn now(&self) -> Moment {
        self.0.now()
    }

    pub(crate) fn members(&self) -> MembersGuard<'_> {
        MembersGuard(self.0.table.read())
    }

    /// Copies the members for which `wanted` returns true, ordered by name, each with the time of its last status
    /// change.
    pub(crate) fn matching_members(&self, wanted: impl Fn(&Member) -> bool) -> Vec<(Member, Moment)> {
        self.0.table.matching_members(wanted)
    }

    /// Starts recording membership changes, which [`Handle::take_member_changes`] returns.
    pub(crate) fn start_recording_changes(&self) -> ChangeFlag {
        self.0.table.write().members.enable_change_log()
    }

    pub(crate) fn take_member_changes(&self) -> Changes {
        self.0.table.write().members.take_changes()
    }

    /// Returns the Lamport times of user events and of queries.
    pub(crate) fn lamport_times(&self) -> [LamportTime; 2] {
        self.0.lamport_times()
    }

    /// Returns whether this member has ever synced with a cluster, either in this run or, according to its snapshot, in
    /// an earlier one.
    pub(crate) fn has_cluster(&self) -> bool {
        self.cluster_attachment() != ClusterAttachment::Alone
    }

    pub(crate) fn cluster_attachment(&self) -> ClusterAttachment {
        self.0.user_events.cluster_attachment()
    }

    /// Returns whether this member is configured to look for other members, either by multicast DNS or through a seed
    /// other than its own address.
    pub(crate) fn expects_members(&self) -> bool {
        self.0.discovers_members || self.0.has_other_seeds.load(Relaxed)
    }

    pub(crate) fn first_join(&self) -> FirstJoin {
        let members = self.members();
        FirstJoin {
            has_joined: members.has_joined,
            expects_peers: self.expects_members(),
            lists_failed_members: members.num_failed() > 0,
        }
    }

    /// Returns this member's keys, or `None` without encryption.
    pub(crate) fn keyring(&self) -> Option<Arc<Keyring>> {
        self.0.sender.keyring()
    }

    pub(crate) fn gauges(&self) -> &SharedGauges {
        &self.0.gauges
    }

    /// Returns the state of the leader elections. After changing this member's candidacies, call
    /// [`Handle::wake_election_thread`].
    pub(crate) fn elections(&self) -> &SharedElections {
        &self.0.elections
    }

    pub(crate) fn wake_election_thread(&self) {
        self.0.channels.probe.wake();
    }
}

// ---- membership ----

impl Handle {
    /// Replaces the tags of this member, and announces them to the cluster.
    pub(crate) fn set_tags(&self, tags: Meta) {
        self.0.change_members(|members, now, effects| members.set_meta(tags, now, effects));
    }

    pub(crate) fn force_leave(&self, name: &NodeName, prune: bool) {
        self.0.change_members(|members, now, effects| members.force_leave(name, prune, now, effects));
    }

    /// Joins the members at these addresses. `report` is called exactly once, and must not block.
    pub(crate) fn join(
        &self,
        addrs: Vec<String>,
        replay: bool,
        origin: JoinOrigin,
        report: impl FnOnce(JoinResult) + Send + 'static,
    ) {
        self.0.channels.send_join(addrs, replay, origin, Box::new(report));
    }

    /// Starts the attempts to join the addresses of `retry_join`, if there are any.
    pub(crate) fn start_retry_join(&self) {
        self.0.channels.lifecycle.force_send(ToLifecycle::StartRetryJoin);
    }

    /// Replaces the addresses of `retry_join`. An attempt that is already running still uses the old ones.
    pub(crate) fn set_retry_join(&self, addrs: Vec<String>) {
        self.0.channels.lifecycle.force_send(ToLifecycle::SetRetryJoin(addrs));
    }

    /// Marks the next graceful leave as permanent. Other members then remove this member from their lists, instead of
    /// listing it as left.
    pub(crate) fn make_leave_final(&self) {
        self.0.change_members(|members, _, _| members.make_leave_final());
    }

    /// Starts a graceful leave, unless one is in progress. When the leave is complete, the `on_end` hook receives
    /// [`EndReason::Left`](super::EndReason::Left).
    pub(crate) fn leave(&self, broadcast_timeout: Duration) {
        self.0.channels.lifecycle.force_send(ToLifecycle::Leave { broadcast_timeout });
    }
}

// ---- events and queries ----

impl Handle {
    /// Sends a user event, a query or a key command to the cluster.
    pub(crate) fn submit_request(
        &self,
        request: EventRequest,
        requester: impl Requester,
    ) -> Result<(), SubmitError> {
        match request {
            EventRequest::SendUserEvent { name, payload, coalesce } if self.can_send_event_directly() => {
                let created = self.0.user_events.create_event(name, payload, coalesce, self.now());
                requester.reply(EventReply::EventSent(created.map(|event| {
                    self.0.send_datagram_inputs(vec![DatagramInput::Broadcast(event.clone().into())]);
                    self.0.send_event_inputs(vec![EventInput::UserEvent(Arc::new(event), Ok(()))]);
                })));
                Ok(())
            }
            request => self.send_to_event_thread(ToEvents::Request(request, Box::new(requester))),
        }
    }

    /// Returns whether the calling thread may broadcast a user event itself, bypassing the `serf-events` thread. This
    /// fast path halves the CPU time during a burst of events.
    ///
    /// The fast path is off if local handlers or clients subscribe to user events. Going through `serf-events` slows
    /// the sender down, which keeps the subscribers' queues from overflowing. The fast path is also off if this member
    /// is alone.
    fn can_send_event_directly(&self) -> bool {
        let now = self.now();
        let mut burst_end = self.0.event_burst_end.lock();
        let is_in_burst = now < std::mem::replace(&mut burst_end, now + BURST_GAP);
        drop(burst_end);
        is_in_burst
            && !self.0.user_events.has_receivers()
            && !self.0.is_stopping.is_raised()
            && self.members().num_active() > 1
            && !EventProtocol::may_delay_requests(&self.members(), now)
    }

    /// Responds to a received query. `requester` receives the result.
    pub(crate) fn respond_to_query(
        &self,
        query: QueryKey,
        payload: Vec<u8>,
        requester: impl Requester,
    ) -> Result<(), SubmitError> {
        self.send_to_event_thread(ToEvents::Respond(query, payload, Box::new(requester)))
    }

    /// Reports that the event handlers have finished with a received query, and sends their response if there is one.
    /// The report is queued even if the channel is full, because it is sent only once. The queue still stays bounded,
    /// because each report belongs to a query that `serf-events` has delivered.
    pub(crate) fn finish_query(&self, query: QueryKey, response: Option<Vec<u8>>) {
        self.0.channels.events.force_send(EventInput::HandlerResponse { query, response }.into());
    }

    /// Passes the stored history for `serf jobs` to the member. Call this before [`Handle::report_jobs`].
    pub(crate) fn restore_history(&self, stored: MemberHistory) {
        self.0.channels.events.force_send(EventInput::StoredHistory(Box::new(stored)).into());
    }

    /// Records whether the last attempt to write the history has failed.
    pub(crate) fn set_history_unwritten(&self, is_unwritten: bool) {
        self.0.channels.events.force_send(EventInput::HistoryUnwritten(is_unwritten).into());
    }

    /// Passes a report of the scripts about `serf run` to the member. The report is queued even if the channel is full.
    /// The queue still stays bounded, because each report belongs to one of a limited number of jobs and drains, or to
    /// a query that `serf-events` has relayed.
    pub(crate) fn report_jobs(&self, report: JobReport) {
        self.0.channels.events.force_send(EventInput::JobReport(Box::new(report)).into());
    }

    /// Saves in the snapshot which handlers are still waiting to run for each user event, so that they can run after a
    /// restart.
    pub(crate) fn record_event_progress(&self, reports: Vec<EventProgress>) {
        if let Some(snapshot) = self.0.snapshot.get() {
            snapshot.record_progress(reports);
        }
    }

    /// Cancels a `serf run` command that this member is coordinating. The request bypasses the channel's limit, because
    /// it must not be lost.
    pub(crate) fn cancel_run(&self, id: JobId) {
        self.0.channels.events.force_send(EventInput::CancelRun(id).into());
    }

    /// Declares which events have event handlers. The sender of a query that matches a filter waits for this member, so
    /// the caller must call [`Handle::finish_query`] for every such query. User events that match a filter are
    /// delivered with less delay.
    ///
    /// The `on_event` hook still receives all events, whether they match or not.
    pub(crate) fn set_handler_filters(&self, filters: Vec<EventFilter>) {
        self.0.channels.events.force_send(EventInput::SetHandlerFilters(filters).into());
    }

    /// Sets the filters of the clients that stream events. Unlike event handlers, these clients do not report when they
    /// have finished with a query.
    pub(crate) fn set_stream_filters(&self, filters: Vec<EventFilter>) -> Result<(), SubmitError> {
        self.send_to_event_thread(EventInput::SetStreamFilters(filters).into())
    }

    fn send_to_event_thread(&self, message: ToEvents) -> Result<(), SubmitError> {
        let sent = self.0.channels.events.try_send(message);
        sent.map_err(|error| if error.is_full() { SubmitError::Busy } else { SubmitError::Stopped })
    }
}
