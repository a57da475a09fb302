//! Reads the lines that `unhandled` writes.

use super::field::{InvalidLine, parse_utf8};
use super::line::parse_address;
use super::member_parser::{parse_description, parse_name};
use super::unhandled::{DepartureEvent, PREFIXES, SETTLED, UNHANDLED, UnhandledDepartures};
use crate::model::{Incarnation, Member, MemberEventKind, Meta, Status, Versions};

#[derive(Debug, Default)]
pub(super) struct UnhandledParser {
    /// Departure whose `last-seen` line has not been read yet.
    partial: Option<DepartureEvent>,
}

impl UnhandledParser {
    /// Applies a comment line about departures to `departures`. Other comment lines are ignored.
    pub(super) fn replay_comment(
        &mut self,
        line: &[u8],
        departures: &mut UnhandledDepartures,
    ) -> Result<(), InvalidLine> {
        let partial = self.partial.take();
        let Some(prefix) = PREFIXES.into_iter().find(|prefix| line.starts_with(prefix.as_bytes())) else {
            return Ok(());
        };
        let fields: Vec<&str> = parse_utf8(&line[prefix.len()..])?.split_ascii_whitespace().collect();
        match (prefix, &fields[..]) {
            (UNHANDLED, _) => self.partial = Some(parse_key(&fields)?),
            (SETTLED, _) => drop(departures.settle(&parse_key(&fields)?)),
            // A member without tags has no third field.
            (_, [status, versions, meta @ ..]) if meta.len() <= 1 => {
                let mut departure = partial.ok_or(InvalidLine)?;
                let description = parse_description("0", versions, meta.first().unwrap_or(&""))?;
                departure.member.status = Status::from_name(status).ok_or(InvalidLine)?;
                departure.member.versions = description.versions;
                departure.member.meta = description.meta;
                if !departures.insert(&departure) {
                    return Err(InvalidLine);
                }
            }
            _ => return Err(InvalidLine),
        }
        Ok(())
    }
}

/// Parses the fields of an `unhandled` or `settled` line. The other data of the member are placeholders.
fn parse_key(fields: &[&str]) -> Result<DepartureEvent, InvalidLine> {
    let [kind, name, incarnation, addr] = fields else { return Err(InvalidLine) };
    let member = Member {
        name: parse_name(name)?,
        addr: parse_address(addr.as_bytes())?,
        meta: Meta::from([]),
        status: Status::Failed,
        versions: Versions::default(),
        incarnation: Incarnation(incarnation.parse().map_err(|_| InvalidLine)?),
    };
    let kind =
        MemberEventKind::from_name(kind.as_bytes()).filter(|kind| kind.is_departure()).ok_or(InvalidLine)?;
    Ok(DepartureEvent { kind, member })
}
