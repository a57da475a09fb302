//! Push/pull in HashiCorp's dialect. memberlist's part contains a record for each member. Serf's part follows, with
//! Lamport times, the names of the members that have left, and recent user events.
//!
//! # Intents
//!
//! Serf's part contains the Lamport time T of each member's latest intent, and a list of the members that have left.
//! HashiCorp agents infer a leave intent at T + 1 for each listed member, and a join intent at T for all others.
//!
//! The dialect cannot express that a member is still in the process of leaving. This agent therefore adds leaving
//! members to the list too, with the time T - 1, so that HashiCorp agents infer the real leave intent at T. For members
//! that have already left, this agent sends T unchanged, as HashiCorp agents do.
//!
//! A member can be `left` although its latest intent is a join, for example while its name moves to another address.
//! Such a member is not added to the list. The inferred leave would be newer than the join, so HashiCorp agents would
//! list the running member as `leaving` for good.

use super::memberlist::read_alive;
use super::serf::{read_user_event, write_stamp};
use crate::model::{Footprint, LamportTime, NodeName, UserEvent};
use crate::telemetry::counters;
use crate::wire::bounded::{BoundedList, MAX_EVENT_BYTES, MAX_ROW_BYTES};
use crate::wire::message::{Alive, PeerIntent, PeerRow, PeerState, PushPull, SkippedEntries};
use crate::wire::msgpack::{DecodeError, Reader, Record, Writer};
use crate::wire::stamps::{decode_view, encode_view};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const PUSH_PULL: u8 = 6;
/// Member states, indexed by their numeric value in memberlist.
const STATES: [PeerState; 4] = [PeerState::Alive, PeerState::Suspect, PeerState::Dead, PeerState::Left];
/// Type byte of Serf's part of a push/pull (`messagePushPullType`).
const SERF_PART: u8 = 2;

/// Maximum number of members that appear in Serf's part of a push/pull but have no row in memberlist's part. Such
/// members exist because memberlist removes failed members before Serf does.
const MAX_EXTRA_NAMES: usize = 16_384;

/// Maximum age of the user events in a push/pull, in Lamport clock ticks. A HashiCorp agent rejects events that are
/// more than 512 ticks behind its own clock. That clock may be ahead of the sender's, so this limit leaves a margin.
const EVENT_WINDOW: u64 = 480;

/// Header of a push/pull, which precedes the rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// Number of rows.
    pub(crate) rows: u64,
    /// Size of Serf's part in bytes.
    pub(crate) serf_len: u64,
    /// Whether the sender is joining.
    pub(crate) join: bool,
}

impl Header {
    /// Decodes the header. The type byte has already been read.
    pub(crate) fn read(r: &mut Reader) -> Result<Header, DecodeError> {
        let r = r.read_record()?;
        Ok(Header {
            rows: r.field("Nodes").read_int()?,
            serf_len: r.field("UserStateLen").read_int()?,
            join: r.field("Join").read_bool()?,
        })
    }
}

/// Encodes a push/pull, including its type byte.
pub(crate) fn write(m: &PushPull) -> Vec<u8> {
    let serf = write_serf_state(m);
    let mut w = Writer::start_message(PUSH_PULL, 3);
    w.field("Join").write_bool(m.join);
    w.field("Nodes").write_uint(m.rows.len() as u64);
    w.field("UserStateLen").write_uint(serf.len() as u64);
    for row in &m.rows {
        write_row(&mut w, row);
    }
    w.out.extend_from_slice(&serf);
    w.out
}

fn write_row(w: &mut Writer, row: &PeerRow) {
    w.write_map_len(7);
    w.field("Addr").write_ip(row.addr.ip());
    w.field("Incarnation").write_uint(row.incarnation.0);
    w.field("Meta").write_bytes_or_nil(&row.meta);
    w.field("Name").write_bytes(row.node.as_bytes());
    w.field("Port").write_uint(row.addr.port());
    let state = STATES.iter().position(|state| *state == row.state).unwrap_or_default();
    w.field("State").write_uint(state as u64);
    w.field("Vsn").write_bytes(&row.versions.to_bytes());
}

fn is_leaving(row: &PeerRow) -> bool {
    row.leaving && matches!(row.state, PeerState::Alive | PeerState::Suspect)
}

fn write_serf_state(m: &PushPull) -> Vec<u8> {
    let cluster = m.event_history.cluster.as_ref();
    let mut w = Writer::start_message(SERF_PART, if cluster.is_some() { 7 } else { 6 });
    if let Some(cluster) = cluster {
        w.field("Cluster").write_bytes(&encode_view(cluster));
    }
    w.field("EventLTime").write_uint(m.event_history.event_ltime.0);
    // Leave out old events, because HashiCorp agents would log a warning for each of them.
    let is_recent =
        |event: &UserEvent| event.ltime.0.saturating_add(EVENT_WINDOW) > m.event_history.event_ltime.0;
    let events: Vec<&UserEvent> =
        m.event_history.events.iter().map(Arc::as_ref).filter(|event| is_recent(event)).collect();
    let times: Vec<&[&UserEvent]> = events.chunk_by(|a, b| a.ltime == b.ltime).collect();
    w.field("Events").write_list_len(times.len());
    for events in times {
        w.write_map_len(2);
        w.field("Events").write_list_len(events.len());
        for event in events {
            let stamp = event.stamp.filter(|_| cluster.is_some());
            w.write_map_len(if stamp.is_some() { 3 } else { 2 });
            w.field("Name").write_bytes(event.name.as_bytes());
            w.field("Payload").write_bytes(&event.payload);
            write_stamp(&mut w, stamp);
        }
        w.field("LTime").write_uint(events.first().map_or(0, |event| event.ltime.0));
    }
    w.field("LTime").write_uint(m.ltime.0);
    let rows_of_left_members = m.rows.iter().filter(|row| row.leaving && row.state != PeerState::Dead);
    let extra_intents = m.intents.iter().filter(|intent| intent.left);
    let left: Vec<&NodeName> =
        rows_of_left_members.map(|row| &row.node).chain(extra_intents.map(|intent| &intent.node)).collect();
    w.field("LeftMembers").write_list_len(left.len());
    for node in left {
        w.write_bytes(node.as_bytes());
    }
    w.field("QueryLTime").write_uint(m.event_history.query_ltime.0);
    w.field("StatusLTimes").write_map_len(m.rows.len() + m.intents.len());
    for row in &m.rows {
        let time = if is_leaving(row) { row.status_ltime.previous() } else { row.status_ltime };
        w.write_bytes(row.node.as_bytes());
        w.write_uint(time.0);
    }
    for intent in &m.intents {
        w.write_bytes(intent.node.as_bytes());
        w.write_uint(intent.ltime.0);
    }
    w.out
}

/// Decodes a push/pull without its type byte. Invalid entries (members, intents, events) are skipped and counted, so
/// that the valid ones can be used.
pub(crate) fn read(r: &mut Reader) -> Result<PushPull, DecodeError> {
    let header = Header::read(r)?;
    let mut m = PushPull { join: header.join, ..PushPull::default() };
    let mut rows = BoundedList::new(MAX_ROW_BYTES, PeerRow::memory_size);
    let mut names = 0;
    for _ in 0..header.rows {
        let row = r.next_value()?.read_record().and_then(|r| read_row(&r));
        if let Some(row) = skip_if_invalid("a member", row, &mut m.skipped) {
            names += 1;
            rows.push(row);
        }
    }
    m.rows = rows.into_items();
    let serf_len = usize::try_from(header.serf_len).map_err(|_| DecodeError::UnexpectedEnd)?;
    let serf = r.read_raw_bytes(serf_len)?;
    if !serf.is_empty() {
        read_serf_state(&mut Reader::new(serf), names, &mut m)?;
    }
    Ok(m)
}

/// Returns the entry if it is valid. Otherwise records the error in `skipped`.
fn skip_if_invalid<T>(what: &str, entry: Result<T, DecodeError>, skipped: &mut SkippedEntries) -> Option<T> {
    if let Err(error) = &entry {
        counters::REFUSED_MALFORMED.inc();
        if skipped.count == 0 {
            skipped.first = format!("{what}: {error}");
        }
        skipped.count += 1;
    }
    entry.ok()
}

fn read_row(r: &Record) -> Result<PeerRow, DecodeError> {
    let Alive { incarnation, node, addr, meta, versions } = read_alive(r, "Name")?;
    let state =
        STATES.get(r.field("State").read_int::<usize>()?).ok_or(DecodeError::OutOfRange("its state is"))?;
    Ok(PeerRow {
        node,
        addr,
        meta,
        incarnation,
        state: *state,
        leaving: false,
        status_ltime: LamportTime::ZERO,
        versions,
    })
}

/// Decodes Serf's part. `names` is the number of members in memberlist's part.
fn read_serf_state(r: &mut Reader, names: usize, m: &mut PushPull) -> Result<(), DecodeError> {
    if r.read_raw_byte()? != SERF_PART {
        return Err(DecodeError::UnexpectedType("Serf push/pull"));
    }
    let r = r.read_record()?;
    let max_names = names + MAX_EXTRA_NAMES;
    let check_count = |count| {
        if count > max_names { Err(DecodeError::OutOfRange("the number of names")) } else { Ok(count) }
    };
    m.ltime = LamportTime(r.field("LTime").read_int()?);
    m.event_history.event_ltime = LamportTime(r.field("EventLTime").read_int()?);
    m.event_history.query_ltime = LamportTime(r.field("QueryLTime").read_int()?);
    m.event_history.cluster = r.field("Cluster").read_bytes().ok().and_then(decode_view);
    m.event_history.events = read_events(r.field("Events"), &mut m.skipped)?;
    let mut times = BTreeMap::new();
    let mut list = r.field("StatusLTimes");
    for _ in 0..check_count(list.read_map_len()?)? {
        let mut node = list.next_value()?;
        let mut time = list.next_value()?;
        let entry = node.read_bytes().and_then(|node| Ok((node, LamportTime(time.read_int()?))));
        times.extend(skip_if_invalid("a Lamport time", entry, &mut m.skipped));
    }
    let mut left = BTreeSet::new();
    let mut list = r.field("LeftMembers");
    for _ in 0..check_count(list.read_list_len()?)? {
        left.extend(skip_if_invalid("a member that left", list.next_value()?.read_bytes(), &mut m.skipped));
    }
    for row in &mut m.rows {
        let node = row.node.as_bytes();
        let left = left.remove(node);
        row.status_ltime = times.remove(node).unwrap_or_default();
        row.leaving = left;
        match row.state {
            PeerState::Alive | PeerState::Suspect if left => row.status_ltime = row.status_ltime.next(),
            // Before 2020, memberlist had no separate state for members that have left.
            PeerState::Dead if left => row.state = PeerState::Left,
            _ => {}
        }
    }
    // The names left in `times` have a Lamport time in Serf's part of the message, but no row in memberlist's part.
    // Either the sender's memberlist has already removed the failed member, or its row was skipped during decoding.
    for (node, ltime) in times.into_iter().take(MAX_EXTRA_NAMES) {
        let name = NodeName::new(node).map_err(DecodeError::Name);
        if let Some(name) = skip_if_invalid("an intent", name, &mut m.skipped) {
            m.intents.push(PeerIntent { node: name, ltime, left: left.contains(node) });
        }
    }
    Ok(())
}

/// Decodes the user events, which are grouped by Lamport time. The list contains nil for times without events.
fn read_events(mut r: Reader, skipped: &mut SkippedEntries) -> Result<Vec<Arc<UserEvent>>, DecodeError> {
    let mut events = BoundedList::new(MAX_EVENT_BYTES, Arc::<UserEvent>::memory_size);
    for _ in 0..r.read_list_len()? {
        let result = r.next_value()?.read_record().and_then(|r| read_event_group(&r, &mut events, skipped));
        skip_if_invalid("events of one time", result, skipped);
    }
    let mut events = events.into_items();
    // The sender stores the events in a ring buffer, so the list can begin with any Lamport time.
    events.sort_by_key(|event| event.ltime);
    Ok(events)
}

fn read_event_group(
    r: &Record,
    events: &mut BoundedList<Arc<UserEvent>>,
    skipped: &mut SkippedEntries,
) -> Result<(), DecodeError> {
    let ltime = LamportTime(r.field("LTime").read_int()?);
    let mut list = r.field("Events");
    for _ in 0..list.read_list_len()? {
        let event = list.next_value()?.read_record().and_then(|r| read_user_event(&r));
        if let Some(event) = skip_if_invalid("an event", event, skipped) {
            events.push(Arc::new(UserEvent { ltime, ..event }));
        }
    }
    Ok(())
}
