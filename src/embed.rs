//! The public API for programs that embed a cluster member. It wraps the non-blocking [`Handle`](crate::agent::Handle)
//! in blocking functions that return the result.
//!
//! Architecture invariant: public names in this module are never removed or renamed. Internal types are therefore
//! converted and not exported, and each public type has private fields or is `non_exhaustive`.

mod agent;
mod config;
mod error;
mod event;
mod member;
mod query;
mod subscription;

pub use agent::Agent;
pub use config::{Config, Profile};
pub use error::{Error, StopReason};
pub use event::{Event, MemberEvent, MemberEventKind, UserEvent};
pub use member::{Member, MemberStatus};
pub use query::{Query, QueryRequest, Response, Responses};
pub use subscription::Subscription;
