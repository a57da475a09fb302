//! `serf members -watch`: prints the members, and then each change.
//!
//! The command ends when its agent stops, and does not reconnect. An agent that has just restarted lists only itself,
//! so a script that reads the output would conclude that all other members were removed.

use super::selection::{Rows, Selection};
use crate::cli::connection::{connect, next_record};
use crate::cli::console::{Console, Failure, LastWarning};
use crate::cli::format::format_columns;
use crate::cli::interrupt;
use crate::config::Flags;
use crate::model::MemberEventKind;
use crate::rpc::Client;
use crate::rpc::record::MemberInfo;
use crate::telemetry::{format_rfc3339, wall_clock};
use serde::Serialize;
use std::cmp::Ordering;
use std::time::{Duration, Instant};

/// Time during which changes are collected and shown together. In a large cluster with many changes, this avoids
/// requesting the member list for each change.
pub(super) const CHANGE_WINDOW: Duration = Duration::from_millis(100);

/// A member that was added, changed or removed.
#[derive(Serialize)]
struct Change<'a> {
    r#type: &'static str,
    time: &'a str,
    member: &'a MemberInfo,
}

/// Order of the rows. Two rows that are equal in this order stand for the same member or instance.
type RowOrder = fn(&MemberInfo, &MemberInfo) -> Ordering;

const BY_MEMBER: RowOrder = |a, b| a.name.cmp(&b.name);
const BY_INSTANCE: RowOrder = |a, b| (&a.name, a.port).cmp(&(&b.name, b.port));

/// Prints the selected members or instances, and then all changes. Ends with success on SIGINT, and with an error if
/// the agent stops.
pub(super) fn run(flags: &Flags, selection: &Selection, console: &mut Console<'_>) -> Result<(), Failure> {
    let mut client = open_event_stream(flags)?;
    interrupt::exit_on_interrupt(0, None).map_err(|e| Failure::with_context("Error starting stream", e))?;
    console.begin_endless_output();
    let order = if selection.service.is_some() { BY_INSTANCE } else { BY_MEMBER };
    let mut omission_warning = LastWarning::default();
    let mut before = Vec::new();
    loop {
        let Rows { members: now, warning } = selection.fetch_rows(&mut client, console.error_reader)?;
        print_changes(&diff_members(&before, &now, order, &format_rfc3339(wall_clock::now())), console)?;
        omission_warning.print_if_changed(warning, console);
        before = now;
        next_record(&mut client)?;
        discard_events_for(&mut client, CHANGE_WINDOW);
    }
}

/// Connects to the agent and subscribes to all member events.
pub(super) fn open_event_stream(flags: &Flags) -> Result<Client, Failure> {
    let mut client = connect(flags)?;
    let kinds: Vec<&str> = MemberEventKind::ALL.iter().map(|kind| kind.as_str()).collect();
    client.stream(&kinds.join(",")).map_err(|error| Failure::from_request("Error starting stream", error))?;
    Ok(client)
}

/// Discards the events that arrive within this time. Connection errors are ignored here, because the next request
/// reports them.
pub(super) fn discard_events_for(client: &mut Client, time: Duration) {
    let end = Instant::now() + time;
    while let Some(left) = end.checked_duration_since(Instant::now())
        && let Ok(Some(_)) = client.next_record(Some(left))
    {}
}

/// Returns the differences between two lists that are sorted in this order.
fn diff_members<'a>(
    before: &'a [MemberInfo],
    now: &'a [MemberInfo],
    order: RowOrder,
    time: &'a str,
) -> Vec<Change<'a>> {
    let find = |list: &'a [MemberInfo], member: &MemberInfo| {
        list.binary_search_by(|m| order(m, member)).ok().and_then(|at| list.get(at))
    };
    let removed = before.iter().filter(|m| find(now, m).is_none()).map(|m| ("removed", m));
    let others = now.iter().filter_map(|m| match find(before, m) {
        None => Some(("added", m)),
        // `status_age` grows with time, so it is excluded from the comparison.
        Some(old) => {
            (*old != MemberInfo { status_age: old.status_age, ..m.clone() }).then_some(("changed", m))
        }
    });
    removed.chain(others).map(|(r#type, member)| Change { r#type, time, member }).collect()
}

fn print_changes(changes: &[Change<'_>], console: &mut Console<'_>) -> Result<(), Failure> {
    let reader = console.reader;
    let mut rows = Vec::new();
    for change in changes {
        console.print_json_line(change)?;
        let [name, addr, status, tags] = reader.member_cells(change.member);
        rows.push([change.time.into(), change.r#type.into(), name, addr, status, tags]);
    }
    if rows.is_empty() { Ok(()) } else { console.print_line(format_columns(&rows)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::format::OutputFormat;

    fn member(name: &str, status: &str) -> MemberInfo {
        MemberInfo { name: name.into(), status: status.into(), port: 7946, ..MemberInfo::default() }
    }

    fn printed(format: OutputFormat, before: &[MemberInfo], now: &[MemberInfo]) -> String {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut console = Console::new(&mut out, &mut err);
        console.format = format;
        print_changes(&diff_members(before, now, BY_MEMBER, "T"), &mut console).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn added_changed_and_removed_members_are_printed() {
        let since = |age| MemberInfo { status_age: Some(age), ..member("d", "failed") };
        let before = [member("a", "alive"), member("b", "alive"), since(7)];
        let now = [member("b", "failed"), member("c", "alive"), since(8)];
        let text = |before, now| printed(OutputFormat::Text, before, now);
        assert_eq!(
            text(&before, &now),
            "T  removed  a  0.0.0.0:7946  alive   \nT  changed  b  0.0.0.0:7946  failed  \n\
             T  added    c  0.0.0.0:7946  alive\n"
        );
        assert_eq!(text(&now, &now), "");
        let lines = printed(OutputFormat::JsonLines, &before, &now);
        let lines: Vec<serde_json::Value> = lines.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
        let kinds: Vec<_> = lines.iter().map(|line| [&line["type"], &line["member"]["name"]]).collect();
        assert_eq!(kinds, [["removed", "a"], ["changed", "b"], ["added", "c"]]);
    }
}
