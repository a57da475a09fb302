//! Lines of a snapshot file from which a restarted agent restores its member list. They start with `#`, so HashiCorp's
//! Serf ignores them as comments.
//!
//! ```text
//! alive: web-1 10.0.0.7:7946
//! # details: 9 AUcCAgUF /4Gkcm9sZaN3ZWI=                   Lamport time, versions and tags of the previous line's member
//! # failed: ZGItMQ== 1798459258000 3 10.0.0.8:7946         name, date, incarnation, address
//! # details: 12 AUcCAgUF /4Gkcm9sZaJkYg==
//! # left: …                                                like `failed`
//! # pruned: ZGItMg== 1798459260000 14                      name, date, Lamport time
//! # reaped: …                                              like `pruned`
//! # unlisted: ZGItMw==                                     the earlier comments about the member are outdated
//! # date: 1798459262000                                    the agent was running at this time
//! # forgot: 1798459263000                                  the list is kept since this date, which can be `undated`
//! # complete: yes                                          the list is complete
//! ```
//!
//! Dates are in milliseconds, and only their differences have a meaning. Names, versions and tags are in base64. The
//! details have a line of their own, because the length of a line is limited. `member_parser` reads these lines.

use crate::membership::{Completeness, DatedDeparture};
use crate::model::{LamportTime, Meta, NodeName, Versions};
use crate::wire::base64_text;
use crate::wire::departures::{Fate, LastKnown};
use std::time::Duration;

pub(super) const DETAILS: &str = "# details: ";
pub(super) const FAILED: &str = "# failed: ";
pub(super) const LEFT: &str = "# left: ";
pub(super) const PRUNED: &str = "# pruned: ";
pub(super) const REAPED: &str = "# reaped: ";
pub(super) const UNLISTED: &str = "# unlisted: ";
pub(super) const DATE: &str = "# date: ";
pub(super) const FORGOT: &str = "# forgot: ";
pub(super) const COMPLETE: &str = "# complete: ";
pub(super) const UNDATED: &str = "undated";
pub(super) const PREFIXES: [&str; 9] =
    [DETAILS, FAILED, LEFT, PRUNED, REAPED, UNLISTED, DATE, FORGOT, COMPLETE];

pub(super) fn encode_details(ltime: LamportTime, versions: Versions, meta: &Meta) -> String {
    let versions = base64_text::encode(&versions.to_bytes());
    format!("{DETAILS}{ltime} {} {}\n", *versions, *base64_text::encode(meta.as_bytes()))
}

pub(super) fn encode_departure(DatedDeparture { departure, date }: &DatedDeparture) -> String {
    let prefix = match departure.fate {
        Fate::Failed(_) => FAILED,
        Fate::Left(_) => LEFT,
        Fate::Pruned => PRUNED,
        Fate::Reaped => REAPED,
    };
    let name = base64_text::encode(departure.node.as_bytes());
    let start = format!("{prefix}{} {}", *name, to_millis(*date));
    match departure.fate.last_known() {
        Some(LastKnown { addr, meta, versions, incarnation }) => {
            format!("{start} {incarnation} {addr}\n{}", encode_details(departure.ltime, *versions, meta))
        }
        None => format!("{start} {}\n", departure.ltime),
    }
}

pub(super) fn encode_unlisted(name: &NodeName) -> String {
    format!("{UNLISTED}{}\n", *base64_text::encode(name.as_bytes()))
}

pub(super) fn encode_date(date: Duration) -> String {
    format!("{DATE}{}\n", to_millis(date))
}

pub(super) fn encode_completeness(completeness: Completeness) -> String {
    match completeness {
        Completeness::Unknown => format!("{FORGOT}{UNDATED}\n"),
        Completeness::KeptSince(date) => format!("{FORGOT}{}\n", to_millis(date)),
        // Write two lines: `forgot` marks the member list as incomplete, and `complete` overrides that mark. If a
        // crash cuts off the second line, the list is read as incomplete, which is the safe assumption.
        Completeness::Complete => format!("{FORGOT}{UNDATED}\n{COMPLETE}yes\n"),
    }
}

fn to_millis(date: Duration) -> u64 {
    u64::try_from(date.as_millis()).unwrap_or(u64::MAX)
}
