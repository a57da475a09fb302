//! Output formats that scripts rely on: JSON as Go writes it, and aligned columns. Also escapes text from other hosts
//! if a person reads the output.

use crate::config::options::{DefaultValue, Flag, SettingKind, option};
use crate::model::{Tags, Text, describe_rest, is_unsafe_to_print};
use crate::rpc::record::MemberInfo;
use serde::Serialize;

pub(super) const FORMAT: Flag<Text> = option(
    SettingKind::Choice(&["text", "json"]),
    "--format",
    "Print the output in this format: 'text' for people, or 'json' for programs.",
)
.default(DefaultValue::Text("text"))
.into_flag();

/// Output format selected with `-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputFormat {
    Text,
    Json,
    /// One JSON object per line, printed as soon as it is available.
    JsonLines,
    /// Names of the members, one per line.
    Names,
    /// IP addresses of the members, one per line.
    Addresses,
    /// Lines for `/etc/hosts`.
    Hosts,
}

impl OutputFormat {
    pub(super) fn from_name(word: &str) -> Option<OutputFormat> {
        Some(match word {
            "text" => OutputFormat::Text,
            "json" => OutputFormat::Json,
            "jsonl" => OutputFormat::JsonLines,
            "names" => OutputFormat::Names,
            "addresses" => OutputFormat::Addresses,
            "hosts" => OutputFormat::Hosts,
            _ => return None,
        })
    }

    /// Returns whether the format is JSON. Errors are then printed as JSON, too.
    pub(super) fn is_json(self) -> bool {
        matches!(self, OutputFormat::Json | OutputFormat::JsonLines)
    }
}

/// Formats rows as aligned columns with two spaces between them.
///
/// If the last cell of a row is empty, the two spaces before it remain at the end of the line, except on the last line.
/// HashiCorp's Serf does the same, and scripts may compare the output.
pub(super) fn format_columns<const N: usize>(rows: &[[Vec<u8>; N]]) -> Vec<u8> {
    // Widths are counted in characters. Each invalid UTF-8 sequence counts as one replacement character.
    let width_of = |cell: &[u8]| String::from_utf8_lossy(cell).chars().count();
    let mut widths = [0; N];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(width_of(cell));
        }
    }
    let mut out = Vec::new();
    for row in rows {
        for (i, (cell, width)) in row.iter().zip(widths).enumerate() {
            out.extend_from_slice(cell);
            if i + 1 < N {
                let blanks = width - width_of(cell) + 2;
                out.extend(std::iter::repeat_n(b' ', blanks));
            }
        }
        out.push(b'\n');
    }
    out.trim_ascii().to_vec()
}

/// Maximum number of member names that one warning or progress line lists.
const MAX_LISTED: usize = 20;

/// Whether a program or a person reads the output. Names, tags and responses from other hosts are escaped only for a
/// person.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputReader {
    /// A script that reads a pipe or a file. It receives the original bytes, because it may pass a name to another
    /// command.
    Program,
    /// A person at a terminal. Control characters are escaped, because they could change settings of the terminal or
    /// hide text.
    Person,
}

impl OutputReader {
    /// Escapes a text that must stay on one line. For a person, control characters are escaped, and invalid UTF-8
    /// becomes U+FFFD.
    pub(super) fn escape(self, text: impl AsRef<[u8]>) -> Vec<u8> {
        match self {
            OutputReader::Program => text.as_ref().to_vec(),
            OutputReader::Person => escape_unsafe_chars(&String::from_utf8_lossy(text.as_ref())).into_bytes(),
        }
    }

    /// Escapes a text like [`OutputReader::escape`], but keeps its line breaks.
    pub(super) fn escape_lines(self, text: impl AsRef<[u8]>) -> Vec<u8> {
        let lines: Vec<_> =
            text.as_ref().split(|byte| *byte == b'\n').map(|line| self.escape(line)).collect();
        lines.join(&b'\n')
    }

    /// Returns the name, address, status and tags of a member.
    pub(super) fn member_cells(self, member: &MemberInfo) -> [Vec<u8>; 4] {
        let tags = self.escape(Tags(member.tags.clone()).to_bytes());
        let addr = member.gossip_addr().to_string();
        [self.escape(&member.name), addr.into_bytes(), member.status.clone().into_bytes(), tags]
    }

    /// Formats a comma-separated list of member names for a cluster report. The list can have thousands of names, so it
    /// is truncated on a terminal. Names are escaped even in a pipe, so that a member cannot forge a line of output.
    pub(super) fn format_report_names(self, names: &[&Text]) -> String {
        if self == OutputReader::Person && names.len() > MAX_LISTED {
            return format!("{} (see -format=json)", String::from_utf8_lossy(&self.format_name_list(names)));
        }
        names.iter().map(|name| escape_unsafe_chars(&name.to_lossy())).collect::<Vec<_>>().join(", ")
    }

    /// Joins the names with commas. A long list is cut after `MAX_LISTED` names, and ends with "and N more".
    pub(super) fn format_name_list(self, names: &[&Text]) -> Vec<u8> {
        let shown: Vec<Vec<u8>> = names.iter().take(MAX_LISTED).map(|name| self.escape(name)).collect();
        [shown.join(&b", "[..]), describe_rest(names.len() - shown.len()).into_bytes()].concat()
    }
}

/// Escapes the characters that can end a line, control a terminal or reorder text.
pub(super) fn escape_unsafe_chars(text: &str) -> String {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe_to_print(c) { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}

/// Serializes a value as indented JSON, in the same form as Go's `MarshalIndent` with two spaces.
pub(super) fn to_json_pretty<T: Serialize>(value: &T) -> serde_json::Result<String> {
    serde_json::to_string_pretty(value).map(|plain| escape_html(&plain))
}

/// Serializes a value as one line of JSON, in the same form as Go's `Marshal`.
///
/// Like Go, this function escapes `<`, `>` and `&`. It can do so after serializing, because these characters occur only
/// inside JSON strings.
pub(super) fn to_json_line<T: Serialize>(value: &T) -> serde_json::Result<String> {
    serde_json::to_string(value).map(|plain| escape_html(&plain))
}

fn escape_html(plain: &str) -> String {
    let mut out = String::with_capacity(plain.len());
    let mut rest = plain;
    // Copying the text between the special characters as a whole is several times faster than decoding it.
    while let Some(at) = rest.bytes().position(|byte| matches!(byte, b'\\' | b'<' | b'>' | b'&' | 0x80..)) {
        out.push_str(&rest[..at]);
        let mut chars = rest[at..].chars();
        match chars.next() {
            // Go writes backspace and form feed as `\u` escapes instead of `\b` and `\f`.
            Some('\\') => match chars.next() {
                Some('b') => out.push_str("\\u0008"),
                Some('f') => out.push_str("\\u000c"),
                other => out.extend(['\\'].into_iter().chain(other)),
            },
            // Go escapes HTML characters, line separators, and the U+FFFD that replaces invalid UTF-8. Unlike Go, this
            // function also escapes U+0080 to U+009F, which a terminal may execute as control characters.
            Some(c @ ('<' | '>' | '&' | '\u{80}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{fffd}')) => {
                out.push_str(&format!("\\u{:04x}", u32::from(c)))
            }
            other => out.extend(other),
        }
        rest = chars.as_str();
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn long_list_of_members_is_shortened_only_for_a_person() {
        let names: Vec<Text> = (1..=3000).map(|number| format!("m{number}\n").into()).collect();
        let names: Vec<&Text> = names.iter().collect();
        assert!(
            OutputReader::Person
                .format_report_names(&names)
                .ends_with(r"m20\n, and 2980 more (see -format=json)")
        );
        assert!(OutputReader::Program.format_report_names(&names).ends_with(r"m2999\n, m3000\n"));
        assert_eq!(OutputReader::Person.format_report_names(&names[..2]), r"m1\n, m2\n");
    }

    #[test]
    fn characters_that_reorder_text_are_escaped_for_a_person() {
        assert_eq!(OutputReader::Person.escape("a\u{202e}b"), br"a\u{202e}b");
    }

    #[test]
    fn columns_match_the_output_of_hashicorp_serf() {
        // Output of HashiCorp's Serf 0.8.2, with the tags sorted.
        let rows = [
            ["a", "127.8.2.1:7946", "alive", "h=<a&b>,x=1"],
            ["a-longer", "127.8.2.2:7946", "alive", ""],
            ["éééééééééééé", "127.8.2.5:7946", "alive", ""],
        ]
        .map(|row| row.map(|cell| cell.as_bytes().to_vec()));
        assert_eq!(
            String::from_utf8(format_columns(&rows)).unwrap(),
            "a             127.8.2.1:7946  alive  h=<a&b>,x=1\n\
             a-longer      127.8.2.2:7946  alive  \n\
             éééééééééééé  127.8.2.5:7946  alive"
        );
        assert_eq!(format_columns::<3>(&[]), b"");
        let rows = [[&b"\xe9\xff"[..], b"x"], ["éa".as_bytes(), b"y"]].map(|row| row.map(<[u8]>::to_vec));
        assert_eq!(format_columns(&rows), b"\xe9\xff  x\n\xc3\xa9a  y");
    }

    #[test]
    fn text_is_escaped_for_people_and_unchanged_for_programs() {
        let odd = b"a\xff\x1b\xc3\xa9\nb";
        assert_eq!(OutputReader::Program.escape(odd), odd);
        assert_eq!(OutputReader::Program.escape_lines(odd), odd);
        assert_eq!(OutputReader::Person.escape(odd), "a\u{fffd}\\u{1b}é\\nb".as_bytes());
        assert_eq!(OutputReader::Person.escape_lines(odd), "a\u{fffd}\\u{1b}é\nb".as_bytes());
    }

    #[test]
    fn long_list_of_names_is_shortened() {
        let many: Vec<Text> = (0..23).map(|i| format!("n{i:02}").into()).collect();
        let many = OutputReader::Person.format_name_list(&many.iter().collect::<Vec<_>>());
        assert!(many.ends_with(b"n18, n19, and 3 more"));
        assert_eq!(OutputReader::Person.format_name_list(&[&"a\x1b".into()]), b"a\\u{1b}");
        assert_eq!(
            OutputReader::Program.format_name_list(&[&"a\x1b".into(), &b"\xff"[..].into()]),
            b"a\x1b, \xff"
        );
    }

    #[test]
    fn json_matches_the_output_of_go() {
        fn to_json_pretty<T: Serialize>(value: &T) -> String {
            super::to_json_pretty(value).unwrap()
        }
        let map = BTreeMap::from([("k", "<a>&\"\\\u{2028}\n\u{1}")]);
        assert_eq!(
            to_json_pretty(&map),
            "{\n  \"k\": \"\\u003ca\\u003e\\u0026\\\"\\\\\\u2028\\n\\u0001\"\n}"
        );
        assert_eq!(to_json_pretty(&"\u{8}\u{c}\\b\t"), "\"\\u0008\\u000c\\\\b\\t\"");
        assert_eq!(to_json_pretty(&BTreeMap::<String, String>::new()), "{}");
        assert_eq!(to_json_pretty(&None::<u8>), "null");
        assert_eq!(to_json_pretty(&[vec![1, 2], vec![]]), "[\n  [\n    1,\n    2\n  ],\n  []\n]");
    }
}
