//! `serf members`: lists the members of the cluster.

mod flags;
mod line;
mod list_format;
mod output;
mod plain;
mod selection;
mod watch;

use super::connection::connect;
use super::console::{Console, Failure};
use super::format::{OutputFormat, OutputReader, format_columns};
use crate::config::{Flags, sanitize_message};
use crate::model::{Problem, Status, Tags, problem};
use crate::rpc::record::{MemberInfo, MembersFilteredCall};
pub(super) use flags::COMMAND;
use flags::{DELAY, HEAD, LINE, ONLY, OUTPUT, RUN, RUN_TIMEOUT, SEPARATOR, SERVICE, TAIL, WATCH};
use line::LineTemplate;
use list_format::{FormattedList, ListFormat};
use output::{HOSTS_FILE, Output, check_output_file};
use selection::{Rows, Selection};
use std::collections::BTreeMap;

pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let mut filters = flags.text_values(&flags::TAG);
    if let Some(role) = flags.text_value(&flags::ROLE).filter(|role| !role.is_empty()) {
        // The warning goes to standard error, because it would break JSON on standard output.
        console.print_error_line("Deprecation warning: 'Role' has been replaced with 'Tags'");
        filters.push([b"role=", role.as_bytes()].concat().into());
    }
    let filter = MembersFilteredCall {
        tags: Tags::from_pairs(filters).map_err(|e| Failure::with_context("Error", e))?.0,
        status: flags.text_value(&flags::STATUS).cloned().unwrap_or_default(),
        name: flags.text_value(&flags::NAME).cloned().unwrap_or_default(),
    };
    warn_about_status(&filter.status.to_lossy(), console);
    let usage_error = |why: Problem| Failure::with_context("Error", why);
    for (flag, other) in [
        (&ONLY.spec, &LINE.spec),
        (&SEPARATOR.spec, &LINE.spec),
        (&HEAD.spec, &OUTPUT.spec),
        (&TAIL.spec, &OUTPUT.spec),
        (&RUN.spec, &OUTPUT.spec),
        (&RUN_TIMEOUT.spec, &RUN.spec),
        (&DELAY.spec, &WATCH.spec),
        (&DELAY.spec, &OUTPUT.spec),
    ] {
        if flags.is_given(flag) && !flags.is_given(other) {
            return Err(usage_error(problem!("-{} needs -{}", flag.name(), other.name())));
        }
    }
    let list_format = list_format(flags, console.format, !filter.name.is_empty()).map_err(usage_error)?;
    let service = flags.text_value(&SERVICE).cloned();
    if service.as_ref().is_some_and(|name| name.is_empty()) {
        return Err(usage_error("-service needs the name of a check, as in -service=web".into()));
    }
    let selection = Selection { filter, service };
    match (list_format, flags.text_value(&OUTPUT)) {
        (Some(list_format), Some(path)) => {
            check_output_file(path, flags, HOSTS_FILE).map_err(usage_error)?;
            Output::new(path, list_format, flags, &selection).update_file(console)
        }
        (None, Some(_)) => {
            Err(usage_error("-output needs -line, or -format=json, names, addresses or hosts".into()))
        }
        (Some(_), None) if flags.is_enabled(&WATCH) => Err(usage_error(
            "-watch cannot print this form; add -output, or use -format=text or -format=json".into(),
        )),
        (None, None) if flags.is_enabled(&WATCH) => watch::run(flags, &selection, console),
        (Some(list_format), None) => print_member_list(list_format, &selection, flags, console),
        (None, None) => print_table(&selection, flags, console),
    }
}

/// Warns if a word in the `-status` expression matches no member status. A typo would silently shorten the list.
///
/// Only simple expressions are checked: plain words separated by `|`, optionally surrounded by `.*`. Linking a full
/// regex engine would increase the size of `serf-ctl` by an eighth.
fn warn_about_status(expression: &str, console: &mut Console<'_>) {
    let expression = expression.trim_start_matches('^').trim_end_matches('$');
    let group = expression.strip_circumfix('(', ')');
    let words = group.unwrap_or(expression);
    if words.is_empty() || words.contains(['(', ')', '[', '{', '\\', '?', '+', '^', '$']) {
        return;
    }
    // The agent wraps the expression in `^` and `$`. With `a` or `(a|b)`, each word must then equal a whole status. But
    // `a|b` becomes `^a|b$`, where a word can also match just part of a status.
    let is_anchored = group.is_some() || !words.contains('|');
    let statuses = [Status::Alive, Status::Leaving, Status::Left, Status::Failed].map(Status::as_str);
    let can_match = |word: &str| {
        let text = word.trim_start_matches(".*").trim_end_matches(".*");
        let matches =
            |status: &&str| if is_anchored && text == word { *status == text } else { status.contains(text) };
        text.contains(['.', '*']) || statuses.iter().any(matches)
    };
    if let Some(word) = words.split('|').find(|word| !can_match(word)) {
        let word = sanitize_message(word);
        console
            .warn(format!("'{word}' in -status matches none of alive, leaving, left and failed").as_bytes());
    }
}

/// Returns the list format that `-line` or `-format` selects. Returns `None` for the text table and for JSON on
/// standard output, which the caller prints itself.
fn list_format(flags: &Flags, format: OutputFormat, is_named: bool) -> Result<Option<ListFormat>, Problem> {
    match (flags.text_value(&LINE), format) {
        (Some(line), OutputFormat::Text) => {
            let line = LineTemplate::parse(line, flags.text_value(&ONLY))?;
            Ok(Some(ListFormat::Line(line.with_separator(flags.text_value(&SEPARATOR)))))
        }
        (Some(_), _) => Err("-line and -format exclude each other".into()),
        (None, OutputFormat::Names) => Ok(Some(ListFormat::Names)),
        (None, OutputFormat::Addresses) => Ok(Some(ListFormat::Addresses)),
        (None, OutputFormat::Hosts) => Ok(Some(ListFormat::Hosts { dots: is_named })),
        (None, OutputFormat::Json) if flags.is_given(&OUTPUT.spec) => Ok(Some(ListFormat::Json)),
        (None, OutputFormat::Text | OutputFormat::Json | OutputFormat::JsonLines) => Ok(None),
    }
}

/// Prints the rows as a table, or as JSON.
fn print_table(selection: &Selection, flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let Rows { members, warning } = selection.fetch_rows(&mut connect(flags)?, console.error_reader)?;
    console.print_json(&json_output(&members))?;
    let detailed = flags.is_enabled(&flags::DETAILED);
    console.print_line(format_members(&members, detailed, console.reader, console.has_colour))?;
    if !warning.is_empty() {
        console.warn(&warning);
    }
    Ok(())
}

fn print_member_list(
    mut list_format: ListFormat,
    selection: &Selection,
    flags: &Flags,
    console: &mut Console<'_>,
) -> Result<(), Failure> {
    let FormattedList { lines, warning, .. } =
        list_format.fetch_and_format_members(&mut connect(flags)?, selection, console.error_reader)?;
    if !lines.is_empty() {
        let shown: Vec<_> = lines.into_iter().map(|line| console.reader.escape_lines(line)).collect();
        console.print_line(shown.join(&b'\n'))?;
    }
    if !warning.is_empty() {
        console.print_error_line(warning);
    }
    Ok(())
}

/// Returns the members for the JSON output. An empty list is written as `null`, as in HashiCorp's Serf.
fn json_output(members: &[MemberInfo]) -> BTreeMap<&str, Option<&[MemberInfo]>> {
    BTreeMap::from([("members", Some(members).filter(|members| !members.is_empty()))])
}

fn format_members(members: &[MemberInfo], detailed: bool, reader: OutputReader, has_colour: bool) -> Vec<u8> {
    let cells = |member: &MemberInfo| {
        let mut cells = reader.member_cells(member);
        if has_colour {
            cells[2] = colour_status(&member.status);
        }
        cells
    };
    if !detailed {
        return format_columns(&members.iter().map(cells).collect::<Vec<_>>());
    }
    let row = |member: &MemberInfo| {
        let [name, addr, status, tags] = cells(member);
        let version = format!("Protocol Version: {}", member.delegate_cur);
        let min = member.delegate_min;
        let max = member.delegate_max;
        let range = format!("Available Protocol Range: [{min}, {max}]");
        let dialect = format!("Dialect: {}", member.dialect());
        let [version, range, dialect] = [version, range, dialect].map(String::into_bytes);
        [name, addr, status, tags, version, range, dialect]
    };
    format_columns(&members.iter().map(row).collect::<Vec<_>>())
}

/// Colours the name of a status. The escape sequences of all colours have the same length, so that the columns stay
/// aligned.
fn colour_status(status: &str) -> Vec<u8> {
    let colour = match Status::from_name(status) {
        Some(Status::Alive) => 32,
        Some(Status::Leaving) => 33,
        Some(Status::Left) => 90,
        Some(Status::Failed) => 31,
        None => 39,
    };
    format!("\x1b[{colour}m{status}\x1b[0m").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::format::to_json_pretty;
    use crate::model::{Incarnation, Member, NodeName, Versions};

    fn member(name: &str, addr: &str, status: Status, tags: &[&str]) -> MemberInfo {
        MemberInfo::from(&Member {
            name: NodeName::new(name).unwrap(),
            addr: addr.parse().unwrap(),
            meta: Tags::from_pairs(tags).unwrap().encode().unwrap().into(),
            status,
            versions: Versions::OURS,
            incarnation: Incarnation::default(),
        })
    }

    fn two_members() -> [MemberInfo; 2] {
        [
            member("a", "127.8.2.1:7946", Status::Alive, &["x=1", "h=<a&b>"]),
            member("a-longer", "127.8.2.2:7946", Status::Alive, &[]),
        ]
    }

    fn as_text(members: &[MemberInfo], detailed: bool) -> String {
        String::from_utf8(super::format_members(members, detailed, OutputReader::Program, false)).unwrap()
    }

    // The expected texts are the output of HashiCorp's Serf 0.8.2 with sorted tags, plus the dialect.

    #[test]
    fn text_matches_the_output_of_hashicorp_serf() {
        assert_eq!(
            as_text(&two_members(), false),
            "a         127.8.2.1:7946  alive  h=<a&b>,x=1\n\
             a-longer  127.8.2.2:7946  alive"
        );
        assert_eq!(
            as_text(&two_members(), true),
            "a         127.8.2.1:7946  alive  h=<a&b>,x=1  Protocol Version: 5  Available Protocol Range: [2, 5]  Dialect: native\n\
             a-longer  127.8.2.2:7946  alive               Protocol Version: 5  Available Protocol Range: [2, 5]  Dialect: native"
        );
        let mut reversed = two_members();
        reversed.reverse();
        assert_eq!(
            as_text(&reversed, false),
            "a-longer  127.8.2.2:7946  alive  \n\
             a         127.8.2.1:7946  alive  h=<a&b>,x=1"
        );
        assert_eq!(as_text(&[], true), "");
    }

    #[test]
    fn json_matches_the_output_of_hashicorp_serf() {
        let expected = r#"{
  "members": [
    {
      "name": "a",
      "addr": "127.8.2.1:7946",
      "port": 7946,
      "tags": {
        "h": "\u003ca\u0026b\u003e",
        "x": "1"
      },
      "status": "alive",
      "protocol": {
        "max": 5,
        "min": 2,
        "version": 5
      }
    },
    {
      "name": "a-longer",
      "addr": "127.8.2.2:7946",
      "port": 7946,
      "tags": {},
      "status": "alive",
      "protocol": {
        "max": 5,
        "min": 2,
        "version": 5
      }
    }
  ]
}"#;
        assert_eq!(to_json_pretty(&json_output(&two_members())).unwrap(), expected);
        assert_eq!(to_json_pretty(&json_output(&[])).unwrap(), "{\n  \"members\": null\n}");
        let six = to_json_pretty(&json_output(&[member("n", "[::1]:7946", Status::Left, &[])])).unwrap();
        assert!(six.contains("\"addr\": \"[::1]:7946\""));
    }

    #[test]
    fn terminal_output_has_colours_and_escaped_control_characters() {
        let members = [
            member("é", "127.0.0.1:1", Status::Alive, &["k=\u{1b}[2Jx"]),
            member("long-name", "127.0.0.1:12", Status::Failed, &[]),
        ];
        let coloured =
            |members, detailed| super::format_members(members, detailed, OutputReader::Person, true);
        assert_eq!(
            String::from_utf8(coloured(&members, false)).unwrap(),
            "é          127.0.0.1:1   \u{1b}[32malive\u{1b}[0m   k=\\u{1b}[2Jx\n\
             long-name  127.0.0.1:12  \u{1b}[31mfailed\u{1b}[0m"
        );
        assert_eq!(
            super::format_members(&members, false, OutputReader::Person, false),
            "é          127.0.0.1:1   alive   k=\\u{1b}[2Jx\nlong-name  127.0.0.1:12  failed".as_bytes()
        );
        assert_eq!(coloured(&[], true), b"");
        let odd = [MemberInfo { name: b"n\xff".as_slice().into(), ..members[0].clone() }];
        assert_eq!(
            super::format_members(&odd, false, OutputReader::Program, false),
            b"n\xff  127.0.0.1:1  alive  k=\x1b[2Jx",
            "output for programs contains the original bytes"
        );
    }
}
