//! DNS names for members, healthy services, tags and leaders. This module turns a query into a reply and does no I/O;
//! the thread `serf-dns` owns the sockets.
//!
//! | file | contents |
//! | --- | --- |
//! | `name` | encoded names, the domain, and the names for reverse lookups |
//! | `query` | the parser for queries |
//! | `zone` | which names exist, and the members that each name resolves to |
//! | `reply` | encoding of replies within a size limit |
//! | `responder` | the choice of the response code and the records |
//!
//! The zone is a copy of the membership table that is updated member by member, so that a query needs neither the lock
//! of the table nor a search through all members. Messages are parsed and encoded here instead of by `simple-dns`,
//! because a reply has to repeat the bytes of the query, and must not exceed a given size.

mod name;
mod query;
mod reply;
mod responder;
#[cfg(test)]
mod tests;
mod zone;

pub use name::Domain;
pub use responder::{Responder, Transport, ZoneConfig};
