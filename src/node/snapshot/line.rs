//! Lines of a snapshot file, in the format of HashiCorp's Serf.
//!
//! ```text
//! alive: web 1 10.0.0.7:7946      the name ends at the last space
//! not-alive: web 1
//! clock: 12                       Lamport time of joins and leaves
//! event-clock: 40                 Lamport time of the last delivered user event
//! query-clock: 7                  Lamport time of the last query
//! leave                           all lines before this one are outdated
//! coordinate: {…}                 written by old versions, ignored
//! # a comment                     some have a meaning, see `comment`, `member_lines`, `waiting_lines`, `unhandled`
//! ```
//!
//! `reader` reads whole files, and `state` applies the lines.

use super::comment::{self, CLUSTER, HANDLED, HANDLED_BEFORE};
use super::field::{InvalidLine, parse_time, parse_utf8};
use super::member_lines;
use super::unhandled::DepartureEvent;
use crate::membership::{Completeness, DatedDeparture};
use crate::messaging::events::event_memory::ClusterRecord;
use crate::model::{
    EventKey, LamportTime, MemberEvent, Meta, NodeName, Versions, canonical_addr, is_unicast,
};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum length of a line, in bytes. Longer lines are skipped with a warning.
pub const MAX_LINE_BYTES: usize = 1024;

/// Data of an active member that HashiCorp's format does not store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub meta: Meta,
    pub versions: Versions,
    /// Lamport time of the member's last join or leave intent.
    pub ltime: LamportTime,
}

/// Parsed snapshot line. Some variants are written as two lines, the second of which has the tags of the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    /// The member is alive, and has this address.
    Alive(NodeName, SocketAddr),
    /// The member has failed or left.
    NotAlive(NodeName),
    /// The member is alive, and has this address and description.
    Active(NodeName, SocketAddr, Description),
    /// The member has failed or left, or was pruned or reaped from the member list.
    Departed(Box<DatedDeparture>),
    /// The member is no longer in the member list, but its address may still be used to rejoin.
    Unlisted(NodeName),
    /// An event handler has yet to start for this departure.
    Unhandled(Box<DepartureEvent>),
    /// No event handler has to start for this departure any more.
    Settled(Box<DepartureEvent>),
    /// Date at which the agent was known to be running.
    Date(Duration),
    Completeness(Completeness),
    /// Latest value of one of the Lamport clocks.
    Clock(ClockKind, LamportTime),
    /// This agent has left the cluster.
    Leave,
    /// Identity and clocks of the cluster to which this agent belongs.
    Cluster(ClusterRecord),
    /// The user event must not be delivered again.
    Handled(EventKey),
    /// All user events before this Lamport time are treated as handled, and are not delivered after a restart.
    HandledBefore(LamportTime),
}

impl Line {
    /// Creates the line that records a member event.
    pub fn from_event(event: &MemberEvent) -> Line {
        let member = &event.member;
        if event.kind.is_departure() {
            Line::NotAlive(member.name.clone())
        } else {
            Line::Alive(member.name.clone(), member.addr)
        }
    }

    /// Parses a line without its line feed. Returns `Ok(None)` for unknown comments and other lines that are
    /// deliberately ignored. Comment lines about members (see `member_lines`) are parsed by `MemberParser` instead.
    pub fn parse(line: &[u8]) -> Result<Option<Line>, InvalidLine> {
        if let Some(value) = line.strip_prefix(CLUSTER.as_bytes()) {
            return Ok(Some(Line::Cluster(comment::parse_cluster(parse_utf8(value)?)?)));
        }
        if let Some(value) = line.strip_prefix(HANDLED.as_bytes()) {
            return Ok(Some(Line::Handled(comment::parse_key(parse_utf8(value)?)?)));
        }
        if let Some(value) = line.strip_prefix(HANDLED_BEFORE.as_bytes()) {
            return Ok(Some(Line::HandledBefore(parse_time(value)?)));
        }
        if line.starts_with(b"#") || line.starts_with(b"coordinate: ") {
            return Ok(None);
        }
        if line == b"leave" {
            return Ok(Some(Line::Leave));
        }
        let separator = line.windows(2).position(|pair| pair == b": ").ok_or(InvalidLine)?;
        let key = line.get(..separator).unwrap_or_default();
        let value = line.get(separator + 2..).unwrap_or_default();
        let parsed = match key {
            b"alive" => {
                let mut parts = value.rsplitn(2, |byte| *byte == b' ');
                let (addr, name) = parts.next().zip(parts.next()).ok_or(InvalidLine)?;
                Line::Alive(parse_name(name)?, parse_address(addr)?)
            }
            b"not-alive" => Line::NotAlive(parse_name(value)?),
            _ => {
                let kind = ClockKind::ALL
                    .into_iter()
                    .find(|kind| kind.prefix().as_bytes() == key)
                    .ok_or(InvalidLine)?;
                Line::Clock(kind, parse_time(value)?)
            }
        };
        Ok(Some(parsed))
    }

    /// Encodes the line, including the line feed.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Line::Alive(name, addr) => {
                [b"alive: ", name.as_bytes(), format!(" {addr}\n").as_bytes()].concat()
            }
            Line::NotAlive(name) => [b"not-alive: ", name.as_bytes(), b"\n"].concat(),
            Line::Active(name, addr, Description { meta, versions, ltime }) => {
                let tags = member_lines::encode_details(*ltime, *versions, meta);
                [Line::Alive(name.clone(), *addr).to_bytes(), tags.into_bytes()].concat()
            }
            Line::Departed(departure) => member_lines::encode_departure(departure).into_bytes(),
            Line::Unlisted(name) => member_lines::encode_unlisted(name).into_bytes(),
            Line::Unhandled(departure) => departure.encode_unhandled().into_bytes(),
            Line::Settled(departure) => departure.encode_settled().into_bytes(),
            Line::Date(date) => member_lines::encode_date(*date).into_bytes(),
            Line::Completeness(completeness) => member_lines::encode_completeness(*completeness).into_bytes(),
            Line::Clock(kind, time) => format!("{}: {time}\n", kind.prefix()).into_bytes(),
            Line::Leave => b"leave\n".to_vec(),
            Line::Cluster(record) => comment::encode_cluster(record).into_bytes(),
            Line::Handled(key) => comment::encode_handled(*key).into_bytes(),
            Line::HandledBefore(floor) => comment::encode_handled_before(*floor).into_bytes(),
        }
    }

    /// Returns whether the line can be written. Names that contain a line feed or a null byte have no valid encoding.
    pub fn is_writable(&self) -> bool {
        match self {
            Line::Alive(name, _) | Line::Active(name, ..) | Line::NotAlive(name) => {
                !contains_newline_or_nul(name.as_bytes())
            }
            _ => true,
        }
    }
}

/// Returns whether the name contains a byte that would end the line early. Without this check, a member could use its
/// name to add false lines to the snapshot.
fn contains_newline_or_nul(name: &[u8]) -> bool {
    name.iter().any(|byte| matches!(byte, b'\n' | 0))
}

fn parse_name(text: &[u8]) -> Result<NodeName, InvalidLine> {
    if contains_newline_or_nul(text) {
        return Err(InvalidLine);
    }
    NodeName::new(text).map_err(|_| InvalidLine)
}

pub(super) fn parse_address(text: &[u8]) -> Result<SocketAddr, InvalidLine> {
    let addr: SocketAddr = parse_utf8(text)?.parse().map_err(|_| InvalidLine)?;
    let reachable = addr.port() != 0 && is_unicast(addr.ip());
    if reachable { Ok(canonical_addr(addr)) } else { Err(InvalidLine) }
}

/// Lamport clock that the snapshot stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockKind {
    /// Clock of joins and leaves.
    Member,
    Event,
    Query,
}

impl ClockKind {
    pub const ALL: [ClockKind; 3] = [ClockKind::Member, ClockKind::Event, ClockKind::Query];

    /// Returns the keyword that starts this clock's lines in the snapshot file.
    pub fn prefix(self) -> &'static str {
        match self {
            ClockKind::Member => "clock",
            ClockKind::Event => "event-clock",
            ClockKind::Query => "query-clock",
        }
    }
}

/// Latest Lamport times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    /// Time of the latest join or leave.
    pub member: LamportTime,
    /// Lamport time of the latest user event that is recorded as handled.
    pub event: LamportTime,
    /// Time of the latest received query.
    pub query: LamportTime,
}

impl Clocks {
    pub fn to_lines(self) -> [Line; 3] {
        let Clocks { member, event, query } = self;
        let lines = [(ClockKind::Member, member), (ClockKind::Event, event), (ClockKind::Query, query)];
        lines.map(|(kind, time)| Line::Clock(kind, time))
    }

    pub fn time_mut(&mut self, kind: ClockKind) -> &mut LamportTime {
        match kind {
            ClockKind::Member => &mut self.member,
            ClockKind::Event => &mut self.event,
            ClockKind::Query => &mut self.query,
        }
    }
}
