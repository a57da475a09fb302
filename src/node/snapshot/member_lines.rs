//! Lines of a snapshot file from which a restarted agent restores its list of members. Older programs take them for
//! comments.
//!
//! ```text
//! alive: web-1 10.0.0.7:7946
//! # tags: AUcCAgUF /4Gkcm9sZaN3ZWI=                        versions and tags of the member in the previous line
//! # failed: ZGItMQ== 1798459258000 12 3 10.0.0.8:7946      name, date, Lamport time, incarnation, address
//! # tags: AUcCAgUF /4Gkcm9sZaJkYg==
//! # left: …                                                like `failed`
//! # pruned: ZGItMg== 1798459260000 14                      name, date, Lamport time
//! # unlisted: ZGItMw==                                     the earlier comments about the member are outdated
//! # date: 1798459262000                                    the agent was running at this time
//! ```
//!
//! Dates are Unix times in milliseconds. Names, versions and tags are in base64. The tags have a line of their own,
//! because earlier releases warn about long lines. `member_parser` reads these lines.

use crate::membership::DatedDeparture;
use crate::model::{Meta, NodeName, Versions};
use crate::wire::base64_text;
use crate::wire::departures::{Fate, LastKnown};
use std::time::Duration;

pub(super) const TAGS: &str = "# tags: ";
pub(super) const FAILED: &str = "# failed: ";
pub(super) const LEFT: &str = "# left: ";
pub(super) const PRUNED: &str = "# pruned: ";
pub(super) const UNLISTED: &str = "# unlisted: ";
pub(super) const DATE: &str = "# date: ";
pub(super) const PREFIXES: [&[u8]; 6] = [
    TAGS.as_bytes(),
    FAILED.as_bytes(),
    LEFT.as_bytes(),
    PRUNED.as_bytes(),
    UNLISTED.as_bytes(),
    DATE.as_bytes(),
];

pub(super) fn encode_tags(meta: &Meta, versions: Versions) -> String {
    format!(
        "{TAGS}{} {}\n",
        *base64_text::encode(&versions.to_bytes()),
        *base64_text::encode(meta.as_bytes())
    )
}

pub(super) fn encode_departure(DatedDeparture { departure, date }: &DatedDeparture) -> String {
    let prefix = match departure.fate {
        Fate::Failed(_) => FAILED,
        Fate::Left(_) => LEFT,
        Fate::Pruned => PRUNED,
    };
    let name = base64_text::encode(departure.node.as_bytes());
    let start = format!("{prefix}{} {} {}", *name, to_millis(*date), departure.ltime);
    match departure.fate.last_known() {
        Some(LastKnown { addr, meta, versions, incarnation }) => {
            format!("{start} {incarnation} {addr}\n{}", encode_tags(meta, *versions))
        }
        None => start + "\n",
    }
}

pub(super) fn encode_unlisted(name: &NodeName) -> String {
    format!("{UNLISTED}{}\n", *base64_text::encode(name.as_bytes()))
}

pub(super) fn encode_date(date: Duration) -> String {
    format!("{DATE}{}\n", to_millis(date))
}

fn to_millis(date: Duration) -> u64 {
    u64::try_from(date.as_millis()).unwrap_or(u64::MAX)
}
