//! The HTTP server of the agent, which runs on the thread `serf-http`. It serves a status page for people, and
//! members, health and metrics for programs. Clients can only read.
//!
//! | file | contents |
//! | --- | --- |
//! | `actor` | the thread |
//! | `server` | listeners and connections, with their deadlines |
//! | `request`, `response` | parsing of requests and formatting of responses |
//! | `router` | the paths, and the access rules |
//! | `lists` | lists of members as JSON |
//! | `page_data` | the data of the status page |
//! | `state` | state that other threads publish for HTTP clients |
//! | `page/` | the status page, whose parts the build script joins into one file |

mod actor;
mod lists;
mod page_data;
mod request;
mod response;
mod router;
mod server;
mod state;

pub(crate) use actor::spawn;
#[cfg(test)]
pub(crate) use router::PATHS;
#[cfg(test)]
pub(super) use server::MAX_BUFFERED_BYTES;
pub(crate) use state::HttpState;
