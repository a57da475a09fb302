//! Reads the lines that `member_lines` writes.

use super::field::{InvalidLine, parse_time, parse_utf8};
use super::line::{Description, Line, parse_address};
use super::member_lines::{
    COMPLETE, DATE, DETAILS, FAILED, FORGOT, LEFT, PREFIXES, PRUNED, REAPED, UNDATED, UNLISTED,
};
use crate::membership::{Completeness, DatedDeparture};
use crate::model::{Incarnation, LamportTime, MAX_META_LEN, Meta, NodeName, Versions};
use crate::wire::base64_text;
use crate::wire::departures::{Departure, Fate, LastKnown};
use std::net::SocketAddr;
use std::time::Duration;

/// Member whose details may follow in the next line.
#[derive(Debug)]
enum Subject {
    Active(NodeName, SocketAddr),
    /// A failed or left member. Its Lamport time, versions and tags are empty until the next line fills them in.
    Departed(Box<DatedDeparture>),
}

/// Parser for the lines about members.
#[derive(Debug, Default)]
pub struct MemberParser {
    subject: Option<Subject>,
}

impl MemberParser {
    /// Parses a line like [`Line::parse`], but also understands the comment lines about members. Call this for every
    /// line of the file. A `failed` or `left` line is ignored if its `details` line was lost in a crash.
    pub fn parse(&mut self, line: &[u8]) -> Result<Option<Line>, InvalidLine> {
        let subject = self.subject.take();
        let Some(prefix) = PREFIXES.into_iter().find(|prefix| line.starts_with(prefix.as_bytes())) else {
            // Text editors may have added trailing white space.
            let parsed = Line::parse(line).or_else(|InvalidLine| Line::parse(line.trim_ascii_end()))?;
            if let Some(Line::Alive(name, addr)) = &parsed {
                self.subject = Some(Subject::Active(name.clone(), *addr));
            }
            return Ok(parsed);
        };
        let fields: Vec<&str> = parse_utf8(&line[prefix.len()..])?.split_ascii_whitespace().collect();
        let parsed = match (prefix, &fields[..]) {
            (DETAILS, [ltime, versions]) => {
                add_description(subject, parse_description(ltime, versions, "")?)?
            }
            (DETAILS, [ltime, versions, meta]) => {
                add_description(subject, parse_description(ltime, versions, meta)?)?
            }
            (FAILED | LEFT, [name, date, incarnation, addr]) => {
                let member = LastKnown {
                    addr: parse_address(addr.as_bytes())?,
                    meta: Meta::from([]),
                    versions: Versions::default(),
                    incarnation: Incarnation(incarnation.parse().map_err(|_| InvalidLine)?),
                };
                let fate = if prefix == FAILED { Fate::Failed(member) } else { Fate::Left(member) };
                self.subject = Some(Subject::Departed(parse_departure(name, date, LamportTime::ZERO, fate)?));
                return Ok(None);
            }
            (PRUNED | REAPED, [name, date, ltime]) => {
                let fate = if prefix == PRUNED { Fate::Pruned } else { Fate::Reaped };
                Line::Departed(parse_departure(name, date, parse_time(ltime.as_bytes())?, fate)?)
            }
            (UNLISTED, [name]) => Line::Unlisted(parse_name(name)?),
            (DATE, [date]) => Line::Date(parse_date(date)?),
            (FORGOT, [UNDATED]) => Line::Completeness(Completeness::Unknown),
            (FORGOT, [date]) => Line::Completeness(Completeness::KeptSince(parse_date(date)?)),
            (COMPLETE, ["yes"]) => Line::Completeness(Completeness::Complete),
            _ => return Err(InvalidLine),
        };
        Ok(Some(parsed))
    }
}

fn add_description(subject: Option<Subject>, description: Description) -> Result<Line, InvalidLine> {
    Ok(match subject.ok_or(InvalidLine)? {
        Subject::Active(name, addr) => Line::Active(name, addr, description),
        Subject::Departed(mut dated) => {
            dated.departure.ltime = description.ltime;
            if let Fate::Failed(member) | Fate::Left(member) = &mut dated.departure.fate {
                member.meta = description.meta;
                member.versions = description.versions;
            }
            Line::Departed(dated)
        }
    })
}

pub(super) fn parse_description(ltime: &str, versions: &str, meta: &str) -> Result<Description, InvalidLine> {
    let versions = base64_text::decode(versions).map_err(|_| InvalidLine)?;
    let versions = Versions::from_bytes(versions[..].try_into().map_err(|_| InvalidLine)?);
    let meta = base64_text::decode(meta).ok().filter(|meta| meta.len() <= MAX_META_LEN).ok_or(InvalidLine)?;
    Ok(Description { meta: Meta::from(&meta[..]), versions, ltime: parse_time(ltime.as_bytes())? })
}

fn parse_departure(
    name: &str,
    date: &str,
    ltime: LamportTime,
    fate: Fate,
) -> Result<Box<DatedDeparture>, InvalidLine> {
    let departure = Departure { node: parse_name(name)?, ltime, fate };
    Ok(Box::new(DatedDeparture { departure, date: parse_date(date)? }))
}

pub(super) fn parse_name(text: &str) -> Result<NodeName, InvalidLine> {
    let name = base64_text::decode(text).map_err(|_| InvalidLine)?;
    NodeName::new(&name[..]).map_err(|_| InvalidLine)
}

fn parse_date(text: &str) -> Result<Duration, InvalidLine> {
    text.parse().map(Duration::from_millis).map_err(|_| InvalidLine)
}

#[cfg(test)]
mod tests {
    use super::super::line::MAX_LINE_BYTES;
    use super::super::{SnapshotReader, SnapshotState};
    use super::*;
    use crate::messaging::events::event_memory::ClusterRecord;

    fn name(text: impl AsRef<[u8]>) -> NodeName {
        NodeName::new(text).unwrap()
    }

    fn departed(node: NodeName, fate: fn(LastKnown) -> Fate, meta: &[u8]) -> Line {
        let addr = "[fd00:1111:2222:3333:4444:5555:6666:7777]:65535".parse().unwrap();
        let member =
            LastKnown { addr, meta: meta.into(), versions: Versions::OURS, incarnation: Incarnation::LAST };
        let departure = Departure { node, ltime: LamportTime(1 << 63), fate: fate(member) };
        Line::Departed(Box::new(DatedDeparture { departure, date: Duration::from_millis(1 << 41) }))
    }

    fn active(node: &str) -> Line {
        let description =
            Description { meta: b"tags".into(), versions: Versions::OURS, ltime: LamportTime(3) };
        Line::Active(name(node), ([10, 0, 0, 1], 7946).into(), description)
    }

    fn replay(text: &[u8]) -> SnapshotState {
        let mut reader = SnapshotReader::new(false);
        reader.push(text);
        reader.finish().state
    }

    fn summary(state: &SnapshotState) -> [usize; 2] {
        let previous = state.previous_members();
        [previous.active.len(), previous.departed.len()]
    }

    #[test]
    fn longest_entries_have_short_lines_and_are_read_again() {
        let lines = [
            departed(name([b'\n'; 512]), Fate::Failed, &[0xff; MAX_META_LEN]),
            departed(name("no tags"), Fate::Left, b""),
            departed(name("pruned"), |_| Fate::Pruned, b""),
            departed(name("reaped"), |_| Fate::Reaped, b""),
            active("active"),
            Line::Completeness(Completeness::Complete),
            Line::Date(Duration::from_millis(7)),
        ];
        let mut state = SnapshotState::new(false);
        lines.iter().for_each(|line| assert!(state.record_change(line)));
        assert_eq!(summary(&state), [1, 4]);
        for text in [lines.iter().flat_map(Line::to_bytes).collect(), state.to_bytes()] {
            assert!(text.split(|byte| *byte == b'\n').all(|line| line.len() <= MAX_LINE_BYTES));
            assert_eq!(replay(&text), state);
        }
    }

    #[test]
    fn latest_line_about_a_member_counts_also_if_an_older_program_wrote_it() {
        let failed = departed(name("a"), Fate::Failed, b"tags").to_bytes();
        let summarize = |parts: &[&[u8]]| summary(&replay(&parts.concat()));
        let active = active("a").to_bytes();
        assert_eq!(summarize(&[&active, &failed]), [0, 1]);
        assert_eq!(summarize(&[&failed, &active]), [1, 0]);
        assert_eq!(summarize(&[&failed, b"alive: a 10.0.0.1:7946\n"]), [0, 0]);
        assert_eq!(summarize(&[&active, b"not-alive: a\n"]), [0, 0]);
        assert_eq!(summarize(&[&failed, &Line::Unlisted(name("a")).to_bytes()]), [0, 0]);
        assert_eq!(summarize(&[&failed, b"leave\n"]), [0, 0]);
    }

    #[test]
    fn list_is_complete_only_if_a_line_says_so_or_release_1_3_has_noted_no_loss() {
        use Completeness::{Complete, KeptSince, Unknown};
        let cluster = Line::Cluster(ClusterRecord::default()).to_bytes();
        let own = &[&cluster[..], b"alive: me 10.0.0.9:7946\n# date: 5\n"].concat();
        let listed = &[&active("a").to_bytes()[..], b"# date: 7\n"].concat();
        let older = b"alive: me 10.0.0.9:7946\nalive: a 10.0.0.1:7946\n";
        let complete = &Line::Completeness(Complete).to_bytes();
        let without_last_line = complete.split_inclusive(|byte| *byte == b'\n').next().unwrap();
        let cases: [(&[&[u8]], _); 11] = [
            (&[], Unknown),
            (&[complete, own, listed], Complete),
            (&[without_last_line, own, listed], Unknown),
            (&[complete, own, b"leave\n"], Complete),
            (&[complete, own, listed, b"leave\n", own], Unknown),
            (&[complete, own, listed, b"not-alive: a\nalive: a 10.0.0.1:7946\n"], Unknown),
            (&[complete, own, b"# forgot: 6\n", listed], KeptSince(Duration::from_millis(6))),
            (&[own, listed], Complete),
            (&[&cluster, older], Unknown),
            (&[older, b"not-alive: a\n"], Unknown),
            (&[complete, older, b"leave\n"], Unknown),
        ];
        for (case, (parts, expected)) in cases.into_iter().enumerate() {
            let state = replay(&parts.concat());
            assert_eq!(state.previous_members().completeness, expected, "{case}");
            assert_eq!(replay(&state.to_bytes()).previous_members().completeness, expected, "{case}");
        }
    }

    #[test]
    fn tags_belong_only_to_the_line_before_them() {
        let text = departed(name("a"), Fate::Failed, b"tags").to_bytes();
        let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
        assert_eq!(summary(&replay(&[lines[0], b"clock: 1\n", lines[1]].concat())), [0, 0]);
    }
}
