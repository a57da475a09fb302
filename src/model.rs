//! Basic types, such as members, tags, times and texts. They do not depend on wire formats, sockets, system clocks or
//! threads.

mod address;
mod clocks;
pub(crate) mod compact;
pub(crate) mod compressed;
mod coordinate;
mod duration;
mod event;
pub mod expression;
mod fnv;
mod footprint;
mod history;
mod instances;
mod job;
mod join_token;
mod label;
mod lock;
mod member;
mod moment;
mod name;
mod network;
mod number;
pub(crate) mod problem;
mod protection;
mod result_tag;
mod role;
mod short_list;
mod stamp;
mod tag_selector;
mod tags;
mod text;
mod waiting_event;

pub use address::{HostPort, SeedAddress, canonical_addr, is_unicast};
pub(crate) use address::{invalid_host_error, is_dns_name, is_valid_host};
pub use clocks::{Ceilings, Incarnation, LamportClock, LamportTime};
#[cfg(any(test, feature = "internals"))]
pub use coordinate::MAX_EXTENT;
pub use coordinate::{Coordinate, DIMENSIONS, MAX_ERROR, MIN_HEIGHT, Point};
pub use duration::{format_duration, parse_duration};
pub use event::{
    Event, EventKey, FormerState, MemberEvent, MemberEventKind, MemberEvents, QueryEvent, QueryKey, StampTag,
    UserEvent,
};
pub use fnv::{FNV_START, fnv1a};
pub use footprint::{ALLOC_OVERHEAD, Footprint};
pub use history::{
    Audience, CallerPart, DatedRun, HistoryEntry, HistoryRequest, HistoryStorage, MAX_LISTED_RUNS,
    MemberHistory, OutlineGroup, ResultGroup, RunFlags, RunLabel, RunPart, RunRole, RunSelection, TargetPart,
    TargetStep,
};
pub(crate) use instances::{
    Availability, DEFAULT_PORT_TAG, Instance, Instances, MAX_INSTANCES, parse_port, port_tag_name,
};
pub use job::{
    CheckFacts, HostFacts, JobId, JobOptions, JobOutcome, JobRecord, JobResult, MAX_JOB_OUTPUT,
    RebootEvidence, RebootVerdict, RecoveredJob, judge_reboot,
};
pub(crate) use join_token::hide_token;
#[cfg(feature = "programs")]
pub(crate) use join_token::{TOKEN_PREFIX, contains_token};
pub use label::Label;
pub(crate) use lock::Lock;
pub use member::{LeaveKind, Member, Status, Versions};
pub use moment::Moment;
pub use name::{MAX_STRICT_NAME_LEN, NodeName};
pub use network::{HardwareAddress, Network};
pub use number::parse_number;
pub(crate) use problem::problem;
pub use problem::{Context, Problem};
pub use protection::Protection;
pub use result_tag::{CheckState, ResultTag, TagKind, TagTally};
pub use role::{Role, VoterState, choose_leader};
pub(crate) use short_list::{describe_rest, shorten_list};
pub use stamp::{
    Accuracy, ClockReading, ClusterAttachment, ClusterId, ClusterTime, ClusterView, MAX_CLUSTER_CLOCKS,
    MAX_MAIN_CLOCKS, Stamp,
};
pub(crate) use tag_selector::TagSelector;
pub use tags::{MAX_META_LEN, Meta, Tags, TagsError};
pub(crate) use text::split_pair;
pub use text::{Text, describe_lookalike, is_unsafe_to_print, lookalike_hint};
pub use waiting_event::{
    EventProgress, HandlerIdentity, HandlerKey, StoredEvents, WaitingEvent, find_predecessors,
    pass_to_successors,
};
