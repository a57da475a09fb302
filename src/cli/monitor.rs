//! `serf monitor`: prints the agent's log messages and events as they happen.

use super::connection::{RPC_ADDR, RPC_AUTH, connect, next_record};
use super::console::{Console, Failure};
use super::format::{FORMAT, OutputReader};
use super::interrupt;
use crate::config::Flags;
use crate::config::options::{CommandSpec, DefaultValue, Flag, Operands, SettingKind, option};
use crate::model::Text;
use crate::rpc::Record;
use crate::rpc::record::{MemberInfo, QueryEventRecord, UserEventRecord};
use crate::telemetry::{level_name, parse_level};
use serde::Serialize;
use std::borrow::Cow;

pub(super) const COMMAND: CommandSpec = CommandSpec {
    name: "monitor",
    arguments: "[options]",
    operands: Operands::None,
    synopsis: "Streams the log of the agent",
    about: "Prints the latest log messages of a running agent, and then all new messages and events until \
            you press Ctrl-C. You can see more than the agent itself logs: with -log-level=debug, the \
            command also prints debug messages of an agent that logs at the level info.",
    options: &[LOG_LEVEL.spec, FORMAT.spec, RPC_ADDR.spec, RPC_AUTH.spec],
};

const LOG_LEVEL: Flag<Text> = option(
    SettingKind::Choice(&["trace", "debug", "info", "warn", "err"]),
    "--log-level",
    "Print only messages of this severity or higher. The levels are, from lowest to highest: trace, \
     debug, info, warn and err.",
)
.with_placeholder("level")
.default(DefaultValue::Text("info"))
.into_flag();

/// Prints records until SIGINT, which ends the command with success, or until the agent closes the connection.
pub(super) fn run(flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    let level = flags.text_value(&LOG_LEVEL).map_or("INFO".into(), Text::to_lossy);
    // HashiCorp's agent accepts only the short names of the levels.
    let level = parse_level(&level).and_then(|level| level.to_level()).map_or(&*level, |it| level_name(it));
    let mut client = connect(flags)?;
    client.stream("*").map_err(|e| Failure::from_request("Error starting stream", e))?;
    client.monitor(level).map_err(|e| Failure::from_request("Error starting monitor", e))?;
    interrupt::exit_on_interrupt(0, None).map_err(|e| Failure::with_context("Error starting monitor", e))?;
    console.begin_endless_output();
    loop {
        let record = next_record(&mut client)?;
        if let Some(line) = RecordLine::from_record(&record) {
            console.print_json_line(&line)?;
        }
        console.print_line(format_record(&record, console.reader))?;
    }
}

/// A record as one line of the JSON output.
#[derive(Serialize)]
#[serde(untagged)]
enum RecordLine<'a> {
    Log { r#type: &'a str, line: &'a Text },
    User { r#type: &'a str, name: &'a Text, payload: Cow<'a, str>, ltime: u64, coalesce: bool },
    Query { r#type: &'a str, name: &'a Text, payload: Cow<'a, str>, ltime: u64, id: u64 },
    Members { r#type: &'a str, members: &'a [MemberInfo] },
}

impl RecordLine<'_> {
    fn from_record(record: &Record) -> Option<RecordLine<'_>> {
        Some(match record {
            Record::Log(line) => RecordLine::Log { r#type: "log", line },
            Record::User(e) => RecordLine::User {
                r#type: &e.event,
                name: &e.name,
                payload: String::from_utf8_lossy(&e.payload),
                ltime: e.ltime,
                coalesce: e.coalesce,
            },
            Record::Query(e) => RecordLine::Query {
                r#type: &e.event,
                name: &e.name,
                payload: String::from_utf8_lossy(&e.payload),
                ltime: e.ltime,
                id: e.id,
            },
            Record::Members(e) => RecordLine::Members { r#type: &e.event, members: &e.members },
            Record::Answer(_) => return None,
        })
    }
}

/// Formats a log line unchanged, and an event as `Event Info:` followed by one line for each field. Strings are quoted,
/// and control characters in them are escaped.
///
/// HashiCorp's Serf prints the fields in random order and the members in Go's notation. Here the fields are sorted, and
/// members look like those of `serf members`.
fn format_record(record: &Record, reader: OutputReader) -> Vec<u8> {
    let mut members = Vec::new();
    let fields = match record {
        Record::Log(line) => return reader.escape_lines(line),
        Record::User(UserEventRecord { coalesce, event, ltime, name, payload }) => format!(
            "\n\tCoalesce: {coalesce}\n\tEvent: {event:?}\n\tLTime: {ltime}\n\tName: {name:?}\n\tPayload: {}",
            go_byte_literal(payload)
        ),
        Record::Query(QueryEventRecord { event, id, ltime, name, payload }) => format!(
            "\n\tEvent: {event:?}\n\tID: {id}\n\tLTime: {ltime}\n\tName: {name:?}\n\tPayload: {}",
            go_byte_literal(payload)
        ),
        Record::Members(e) => {
            for member in &e.members {
                members.extend_from_slice(b"\n\t\t");
                members.extend_from_slice(reader.member_cells(member).join(&b"  "[..]).trim_ascii_end());
            }
            format!("\n\tEvent: {:?}\n\tMembers: {}", e.event, e.members.len())
        }
        // Responses arrive only on connections that have sent a query.
        Record::Answer(_) => String::new(),
    };
    [b"Event Info:", fields.as_bytes(), &members].concat()
}

/// Formats bytes like Go's `%#v`. HashiCorp's Serf prints an empty payload as `<nil>`.
fn go_byte_literal(bytes: &[u8]) -> String {
    let hex: Vec<String> = bytes.iter().map(|b| format!("{b:#x}")).collect();
    if hex.is_empty() { "<nil>".to_string() } else { format!("[]byte{{{}}}", hex.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::record::{MemberEventRecord, WireAddr};

    fn describe(record: &Record) -> String {
        String::from_utf8(super::format_record(record, OutputReader::Program)).unwrap()
    }

    #[test]
    fn records_have_the_format_of_hashicorp_serf() {
        let user = UserEventRecord {
            coalesce: true,
            event: "user".into(),
            ltime: 1,
            name: "foo".into(),
            payload: b"bar".to_vec(),
        };
        assert_eq!(
            describe(&Record::User(user)),
            "Event Info:\n\tCoalesce: true\n\tEvent: \"user\"\n\tLTime: 1\n\tName: \"foo\"\n\
             \tPayload: []byte{0x62, 0x61, 0x72}"
        );
        let query =
            QueryEventRecord { event: "query".into(), id: 1, ltime: 2, name: "q".into(), payload: vec![] };
        assert_eq!(
            describe(&Record::Query(query)),
            "Event Info:\n\tEvent: \"query\"\n\tID: 1\n\tLTime: 2\n\tName: \"q\"\n\tPayload: <nil>"
        );
        let member = |name: &str, tag: Option<&str>| MemberInfo {
            name: name.into(),
            addr: WireAddr("::1".parse().unwrap()),
            port: 7946,
            status: "alive".into(),
            tags: tag.map(|v| ("k".into(), v.into())).into_iter().collect(),
            ..MemberInfo::default()
        };
        let joined = MemberEventRecord {
            event: "member-join".into(),
            members: vec![member("a", Some("v")), member("b", None)],
        };
        assert_eq!(
            describe(&Record::Members(joined)),
            "Event Info:\n\tEvent: \"member-join\"\n\tMembers: 2\n\
             \t\ta  [::1]:7946  alive  k=v\n\t\tb  [::1]:7946  alive"
        );
        assert_eq!(describe(&Record::Log("2013/10/22 [INFO] x".into())), "2013/10/22 [INFO] x");
    }
}
