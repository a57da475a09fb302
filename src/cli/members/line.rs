//! `-line`: prints one line for each member, made from a template with fields.
//!
//! Members choose their names and tags themselves, so these texts must not be able to add lines to the output. A member
//! is omitted if a text in its line contains a control character or does not match `-only`.

use super::plain::{FormattedMembers, format_matching_members};
use super::selection::fetch_members;
use crate::cli::console::Failure;
use crate::model::{Problem, Text, problem};
use crate::rpc::Client;
use crate::rpc::record::{MemberInfo, MembersFilteredCall};
use std::collections::BTreeSet;

const FIELDS: &str =
    "{name}, {addr}, {port}, {status}, {tag:NAME}, {tag:NAME|TEXT IF MISSING}; '{{' is a brace";

enum Piece {
    Text(Vec<u8>),
    Name,
    /// Address of the member. An IPv6 address is written in brackets if a port follows.
    Address {
        before_port: bool,
    },
    Port,
    Status,
    Tag {
        name: Text,
        if_missing: Text,
    },
}

pub(super) struct LineTemplate {
    pieces: Vec<Piece>,
    /// Regular expression of `-only`.
    only: Option<Text>,
    /// Text after each line except the last one.
    separator: Text,
    /// Names and tag values that match the regular expression given with `-only`.
    allowed: BTreeSet<Text>,
}

impl LineTemplate {
    pub(super) fn parse(text: &Text, only: Option<&Text>) -> Result<LineTemplate, Problem> {
        let mut pieces = Vec::new();
        let mut rest = text.as_bytes();
        while let Some(at) = rest.iter().position(|byte| *byte == b'{') {
            let (before, field) = rest.split_at(at);
            pieces.push(Piece::Text(before.to_vec()));
            if let Some(after) = field.strip_prefix(b"{{") {
                pieces.push(Piece::Text(b"{".to_vec()));
                rest = after;
                continue;
            }
            let end = field.iter().position(|byte| *byte == b'}');
            let (field, after) = field.split_at(end.map_or(field.len(), |end| end + 1));
            let unknown_field =
                || problem!("'{}' is no field; there are {FIELDS}", String::from_utf8_lossy(field));
            pieces.push(match field {
                b"{name}" => Piece::Name,
                b"{addr}" => Piece::Address {
                    before_port: matches!(after, [b':', b'0'..=b'9', ..] | [b':', b'{', ..]),
                },
                b"{port}" => Piece::Port,
                b"{status}" => Piece::Status,
                _ => {
                    let tag = field.strip_circumfix(b"{tag:", b"}");
                    let mut halves = tag.ok_or_else(unknown_field)?.splitn(2, |byte| *byte == b'|');
                    let mut half = || Text::from(halves.next().unwrap_or_default());
                    Piece::Tag { name: half(), if_missing: half() }
                }
            });
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_vec()));
        Ok(LineTemplate { pieces, only: only.cloned(), separator: Text::default(), allowed: BTreeSet::new() })
    }

    /// Sets the text that follows each line except the last one.
    pub(super) fn with_separator(self, separator: Option<&Text>) -> LineTemplate {
        LineTemplate { separator: separator.cloned().unwrap_or_default(), ..self }
    }

    /// Asks the agent which names and tag values match `-only`. The agent evaluates the regular expression, because the
    /// regex engine would increase the size of `serf-ctl` by a fifth.
    pub(super) fn fetch_allowed_values(&mut self, client: &mut Client) -> Result<(), Failure> {
        let Some(only) = &self.only else { return Ok(()) };
        // The agent wraps the expression in `^` and `$`. Add a group, so that `a|b` becomes `^(?:a|b)$`, not `^a|b$`.
        let whole = Text::from([&b"(?:"[..], only.as_bytes(), b")"].concat());
        self.allowed.clear();
        for piece in &self.pieces {
            let mut filter = MembersFilteredCall::default();
            match piece {
                Piece::Name => filter.name = whole.clone(),
                Piece::Tag { name, .. } => drop(filter.tags.insert(name.clone(), whole.clone())),
                Piece::Text(_) | Piece::Address { .. } | Piece::Port | Piece::Status => continue,
            }
            let matching = fetch_members(client, &filter)?;
            self.allowed
                .extend(matching.iter().filter_map(|member| name_or_tag_value(piece, member)).cloned());
        }
        Ok(())
    }

    /// Formats one line for each member, and lists the omitted members.
    pub(super) fn format_members<'a>(&self, members: &'a [MemberInfo]) -> FormattedMembers<'a> {
        let (mut lines, left_out) = format_matching_members(
            members,
            |member| self.is_safe_to_print(member),
            |member| self.render_member(member),
        );
        let last = lines.len().saturating_sub(1);
        lines.iter_mut().take(last).for_each(|line| line.extend_from_slice(self.separator.as_bytes()));
        (lines, left_out)
    }

    /// Returns whether the member's name and tag values, where the template uses them, are free of control characters
    /// and match `-only`.
    fn is_safe_to_print(&self, member: &MemberInfo) -> bool {
        self.pieces.iter().filter_map(|piece| name_or_tag_value(piece, member)).all(|text| {
            !text.to_lossy().contains(char::is_control)
                && (self.only.is_none() || self.allowed.contains(text))
        })
    }

    fn render_member(&self, member: &MemberInfo) -> Vec<u8> {
        let mut line = Vec::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => line.extend_from_slice(text),
                Piece::Name => line.extend_from_slice(member.name.as_bytes()),
                Piece::Address { before_port: true } if member.addr.0.is_ipv6() => {
                    line.extend_from_slice(format!("[{}]", member.addr.0).as_bytes());
                }
                Piece::Address { .. } => line.extend_from_slice(member.addr.0.to_string().as_bytes()),
                Piece::Port => line.extend_from_slice(member.port.to_string().as_bytes()),
                Piece::Status => line.extend_from_slice(member.status.as_bytes()),
                Piece::Tag { name, if_missing } => {
                    line.extend_from_slice(tag_value(member, name).unwrap_or(if_missing).as_bytes());
                }
            }
        }
        line
    }
}

/// Returns the member's name or tag value if `piece` is a name or tag field, and `None` for other fields. A member can
/// put arbitrary text only into these two kinds of field, so only they need a safety check.
fn name_or_tag_value<'a>(piece: &Piece, member: &'a MemberInfo) -> Option<&'a Text> {
    match piece {
        Piece::Name => Some(&member.name),
        Piece::Tag { name, .. } => tag_value(member, name),
        Piece::Text(_) | Piece::Address { .. } | Piece::Port | Piece::Status => None,
    }
}

/// Returns the value of a tag, unless it is empty.
fn tag_value<'a>(member: &'a MemberInfo, name: &Text) -> Option<&'a Text> {
    member.tags.get(name).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::record::WireAddr;

    fn member(name: &str, addr: &str, tags: &[(&str, &str)]) -> MemberInfo {
        MemberInfo {
            name: name.into(),
            addr: WireAddr(addr.parse().unwrap()),
            port: 7946,
            status: "alive".into(),
            tags: tags.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            ..MemberInfo::default()
        }
    }

    fn lines(line: &str, members: &[MemberInfo]) -> (String, usize) {
        listed(&LineTemplate::parse(&line.into(), None).unwrap(), members)
    }

    fn listed(line: &LineTemplate, members: &[MemberInfo]) -> (String, usize) {
        let (lines, left_out) = line.format_members(members);
        (String::from_utf8(lines.join(&b'\n')).unwrap(), left_out.len())
    }

    #[test]
    fn fields_are_filled_in() {
        let some = [member("a", "10.0.0.1", &[("port", "81")]), member("b", "fd00::2", &[("port", "")])];
        for (line, expected) in [
            ("server {name} {addr}:80 check", "server a 10.0.0.1:80 check\nserver b [fd00::2]:80 check"),
            ("{addr}:{tag:port|80};", "10.0.0.1:81;\n[fd00::2]:80;"),
            ("{addr}: {port} {status}", "10.0.0.1: 7946 alive\nfd00::2: 7946 alive"),
            ("[{addr}]:{port}", "[10.0.0.1]:7946\n[fd00::2]:7946"),
            ("{{\"{name}\": {tag:port|null}}", "{\"a\": 81}\n{\"b\": null}"),
            ("{tag:none}{tag:x|a|b} }", "a|b }\na|b }"),
            ("", "\n"),
        ] {
            assert_eq!(lines(line, &some), (expected.into(), 0), "{line}");
        }
    }

    #[test]
    fn separator_follows_all_lines_except_the_last() {
        let line = |separator: &Text| {
            LineTemplate::parse(&"\"{name}\"".into(), None).unwrap().with_separator(Some(separator))
        };
        let some = ["a", "b", "c"].map(|name| member(name, "10.0.0.1", &[]));
        for (count, expected) in [(0, ""), (1, "\"a\""), (3, "\"a\",\n\"b\",\n\"c\"")] {
            assert_eq!(listed(&line(&",".into()), &some[..count]), (expected.into(), 0));
        }
    }

    #[test]
    fn unknown_fields_are_rejected() {
        for (line, named) in
            [("x {Name}", "'{Name}'"), ("{tag}", "'{tag}'"), ("a {name", "'{name'"), ("{}", "'{}'")]
        {
            let Err(error) = LineTemplate::parse(&line.into(), None) else { panic!("{line}") };
            let error = error.to_string();
            assert!(error.starts_with(named) && error.contains("{tag:NAME}"), "{error}");
        }
    }

    #[test]
    fn names_and_tags_cannot_add_lines() {
        let hostile = [
            member("a\nserver x 6.6.6.6:80", "10.0.0.1", &[]),
            member("b", "10.0.0.2", &[("port", "80\r")]),
            member("c", "10.0.0.3", &[("port", "80 backup"), ("other", "\n")]),
        ];
        assert_eq!(lines("{name} {tag:port|1}", &hostile), ("c 80 backup".into(), 2));
        assert_eq!(lines("{addr}", &hostile).1, 0, "only texts in the line are checked");
        let mut line =
            LineTemplate::parse(&"{name} {tag:port|1}{tag:no|!}".into(), Some(&"[a-z]+".into())).unwrap();
        assert_eq!(listed(&line, &hostile), (String::new(), 3));
        line.allowed = ["c", "80 backup"].map(Text::from).into();
        assert_eq!(listed(&line, &hostile), ("c 80 backup!".into(), 2));
    }
}
