//! Callbacks from the member to its owner, which is the daemon or the embedding program. They run in the threads of the
//! member while the table is not locked, and must not block.

use crate::messaging::name_vote::NameLost;
use crate::model::{Event, MemberEvent, Moment};
use crate::node::output::EventReply;
use crate::runs::JobQuery;
use crate::system::thread::OnPanic;
use std::sync::Arc;

pub(super) type OnEvent = Box<dyn FnMut(&Arc<Event>) + Send>;
pub(super) type OnMemberChanges = Box<dyn Fn(&[MemberEvent]) + Send>;
pub(super) type OnJobQuery = Box<dyn Fn(JobQuery) + Send>;
pub(super) type OnHistory = Box<dyn Fn(Vec<u8>) + Send>;
pub(super) type OnEnd = Arc<dyn Fn(EndReason) + Send + Sync>;
/// Callback that receives the current time and returns the time at which it should be called next.
pub(crate) type Watchdog = Box<dyn FnMut(Moment) -> Moment + Send>;

pub(crate) struct Hooks {
    /// Receives all events, in order.
    pub(crate) on_event: OnEvent,
    /// Receives each change of a member at once. In contrast, `on_event` gets coalesced events, which can be late and
    /// omit short changes.
    pub(crate) on_member_changes: OnMemberChanges,
    /// Receives the queries of `serf run`, once the owner of the member has begun to call `Handle::report_jobs`.
    pub(crate) on_job_query: OnJobQuery,
    /// Receives the new content of the `serf jobs` history file whenever the history changes. Used only after
    /// `Handle::restore_history` has been called.
    pub(crate) on_history: OnHistory,
    /// Receives the reason why the member cannot continue. The owner then has to stop the member.
    pub(crate) on_end: OnEnd,
    /// Called when the state of this member in a leader election has changed.
    pub(crate) on_election_results: Box<dyn Fn() + Send>,
    /// Called regularly by the thread that responds to pings, to prove that this thread does not hang.
    pub(crate) watchdog: Option<Watchdog>,
}

impl Hooks {
    pub(crate) fn new(
        on_event: impl FnMut(&Arc<Event>) + Send + 'static,
        on_end: impl Fn(EndReason) + Send + Sync + 'static,
    ) -> Hooks {
        Hooks {
            on_event: Box::new(on_event),
            on_member_changes: Box::new(|_| ()),
            on_job_query: Box::new(drop),
            on_history: Box::new(drop),
            on_end: Arc::new(on_end),
            on_election_results: Box::new(|| ()),
            watchdog: None,
        }
    }
}

/// Returns a callback that reports the panic of a thread to `on_end`.
pub(super) fn panic_callback(on_end: &OnEnd) -> OnPanic {
    let on_end = Arc::clone(on_end);
    Box::new(move || on_end(EndReason::Panicked))
}

/// Reason why the member cannot continue.
#[derive(Debug)]
pub(crate) enum EndReason {
    /// The graceful leave is complete.
    Left,
    /// This member has lost a name conflict: the cluster has voted for another agent with the same name.
    NameLost(NameLost),
    /// The last attempt of `retry_join` has failed.
    JoinAttemptsExhausted,
    /// A thread has panicked.
    Panicked,
}

/// Receiver of the replies to one request. The receiver is dropped after the last reply, or when the member stops.
pub(crate) trait Requester: Send + 'static {
    fn reply(&self, reply: EventReply);

    /// Returns whether the receiver has buffer space for a large query response of `size` bytes. If not, the responding
    /// member sends the response again later.
    fn has_room(&self, size: usize) -> bool;
}
