//! Lines of a snapshot file that record what a member remembers about user events. They have the form of comments, so
//! that HashiCorp's Serf ignores them.
//!
//! ```text
//! # cluster: alone 0                   the number is `ClusterRecord::min_time`
//! # cluster: undated 41 key=7c1e       with encryption, the fingerprint of the primary key follows
//! # cluster: dated 41 9f3c:82:15:0:r   for each clock: id (hexadecimal), time, `joined` and `linked` (microseconds),
//!                                      and a letter for the accuracy
//! # handled: 42 5be0c1d2a7f3e964       Lamport time and hash of an event
//! # handled-before: 17                 any event before this Lamport time may have been handled
//! ```

use super::field::{InvalidLine, parse_time};
use crate::messaging::events::event_memory::{Belonging, ClusterRecord};
use crate::model::{Accuracy, ClockReading, ClusterId, ClusterTime, EventKey, LamportTime, MAX_MAIN_CLOCKS};

pub(super) const CLUSTER: &str = "# cluster: ";
const KEY: &str = "key=";
pub(super) const HANDLED: &str = "# handled: ";
pub(super) const HANDLED_BEFORE: &str = "# handled-before: ";
const ACCURACIES: [(Accuracy, &str); 3] =
    [(Accuracy::Running, "r"), (Accuracy::Resumed, "s"), (Accuracy::Borrowed, "b")];
pub(super) const PREFIXES: [&str; 3] = [CLUSTER, HANDLED, HANDLED_BEFORE];

pub(super) fn encode_cluster(record: &ClusterRecord) -> String {
    let (word, clocks) = match &record.belonging {
        Belonging::Alone => ("alone", &[][..]),
        Belonging::Undated => ("undated", &[][..]),
        Belonging::Dated(clocks) => ("dated", &clocks[..]),
    };
    let mut text = format!("{CLUSTER}{word} {}", record.min_time);
    if let Some(fingerprint) = record.primary_key {
        text += &format!(" {KEY}{fingerprint:x}");
    }
    for ClockReading { cluster, time, joined, linked, accuracy } in clocks {
        let [time, joined, linked] = [time, joined, linked].map(|time| time.as_micros());
        let letter = ACCURACIES.iter().find(|(known, _)| known == accuracy).map_or("", |(_, letter)| letter);
        text += &format!(" {:x}:{time}:{joined}:{linked}:{letter}", cluster.number());
    }
    text + "\n"
}

pub(super) fn encode_handled(key: EventKey) -> String {
    format!("{HANDLED}{} {:016x}\n", key.ltime, key.hash)
}

pub(super) fn encode_handled_before(floor: LamportTime) -> String {
    format!("{HANDLED_BEFORE}{floor}\n")
}

pub(super) fn parse_cluster(text: &str) -> Result<ClusterRecord, InvalidLine> {
    let mut words = text.split(' ');
    let kind = words.next().ok_or(InvalidLine)?;
    let min_time = parse_time(words.next().ok_or(InvalidLine)?.as_bytes())?;
    let mut clocks = Vec::new();
    let mut primary_key = None;
    for word in words {
        match word.strip_prefix(KEY) {
            Some(fingerprint) => {
                primary_key = Some(u32::try_from(parse_number(fingerprint, 16)?).map_err(|_| InvalidLine)?)
            }
            None => clocks.push(parse_reading(word)?),
        }
    }
    let belonging = match (kind, clocks.len()) {
        ("alone", 0) => Belonging::Alone,
        ("undated", 0) => Belonging::Undated,
        ("dated", 1..=MAX_MAIN_CLOCKS) => Belonging::Dated(clocks),
        _ => return Err(InvalidLine),
    };
    Ok(ClusterRecord { belonging, min_time, primary_key })
}

fn parse_reading(text: &str) -> Result<ClockReading, InvalidLine> {
    let fields: Vec<&str> = text.split(':').collect();
    let [id, time, joined, linked, letter] = fields[..] else { return Err(InvalidLine) };
    let (accuracy, _) = ACCURACIES.into_iter().find(|(_, known)| *known == letter).ok_or(InvalidLine)?;
    Ok(ClockReading {
        cluster: ClusterId::new(parse_number(id, 16)?).ok_or(InvalidLine)?,
        time: parse_cluster_time(time)?,
        joined: parse_cluster_time(joined)?,
        linked: parse_cluster_time(linked)?,
        accuracy,
    })
}

fn parse_cluster_time(text: &str) -> Result<ClusterTime, InvalidLine> {
    let micros = parse_number(text, 10)?;
    if micros > ClusterTime::MAX.as_micros() {
        Err(InvalidLine)
    } else {
        Ok(ClusterTime::from_micros(micros))
    }
}

pub(super) fn parse_key(text: &str) -> Result<EventKey, InvalidLine> {
    let (ltime, hash) = text.split_once(' ').ok_or(InvalidLine)?;
    Ok(EventKey { ltime: parse_time(ltime.as_bytes())?, hash: parse_hash(hash)? })
}

/// Parses a hash. A hash always has 16 digits, so a shorter one is damaged.
pub(super) fn parse_hash(text: &str) -> Result<u64, InvalidLine> {
    if text.len() == 16 { parse_number(text, 16) } else { Err(InvalidLine) }
}

/// Parses a number that consists of digits only.
fn parse_number(text: &str, radix: u32) -> Result<u64, InvalidLine> {
    if text.starts_with('+') {
        return Err(InvalidLine);
    }
    u64::from_str_radix(text, radix).map_err(|_| InvalidLine)
}
