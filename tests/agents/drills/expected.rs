//! Reads the table in `expected.md`, and compares the result of a drill with it.

use super::drill::{Drill, Outage, Record, Victim};
use super::site::PAIR;
use std::time::Duration;

/// Row of the table.
struct Row {
    setup: &'static str,
    trouble: &'static str,
    on_leader: Vec<Outage>,
    on_standby: Vec<Outage>,
    reason: &'static str,
}

fn parse_cell(cell: &str) -> Vec<Outage> {
    let parse =
        |word| [Outage::None, Outage::Short, Outage::Lasting].into_iter().find(|it| it.as_str() == word);
    let words = cell.trim_matches('*').split(" or ");
    words.map(|word| parse(word).unwrap_or_else(|| panic!("expected.md: '{word}' is no result"))).collect()
}

fn read_rows() -> Vec<Row> {
    let lines = include_str!("expected.md").lines().filter(|line| line.starts_with('|'));
    let parse = |line: &'static str| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
        ["", setup, trouble, on_leader, on_standby, reason, ""] => Row {
            setup,
            trouble,
            on_leader: parse_cell(on_leader),
            on_standby: parse_cell(on_standby),
            reason,
        },
        _ => panic!("expected.md: a row needs five cells: {line}"),
    };
    // The first two lines are the head of the table.
    lines.skip(2).map(parse).collect()
}

/// Returns whether two hosts have had the address, although they could have noticed each other.
pub(super) fn has_forbidden_overlap(drill: &Drill, record: &Record) -> bool {
    let is_split_pair = drill.setup.servers == PAIR && drill.trouble.name == "vlan";
    record.time_with_two_holders > Duration::ZERO && !is_split_pair
}

/// Returns an error unless the cluster has recovered, has had no forbidden overlap, has had the expected outage, and
/// has reported its trouble.
pub(super) fn compare(drill: &Drill, record: &Record) -> Result<(), String> {
    let is_for_drill = |row: &Row| (row.setup, row.trouble) == (drill.setup.name, drill.trouble.name);
    let row = read_rows().into_iter().find(is_for_drill).ok_or("expected.md has no row for this drill")?;
    let allowed = match drill.victim {
        Victim::Leader => row.on_leader,
        Victim::Standby => row.on_standby,
    };
    let fault = match &record.recovery {
        Err(why) => format!("the cluster has not recovered: {why}"),
        Ok(_) if has_forbidden_overlap(drill, record) => "two hosts have had the address".into(),
        Ok(_) if allowed.contains(&record.outage) => match &record.status {
            Ok(()) => return Ok(()),
            Err(why) => format!("serf status is wrong: {why}"),
        },
        Ok(_) => format!("the outage is {:?}, but the table allows {allowed:?}", record.outage),
    };
    Err(format!("{fault}\n  logs: {}", record.logs.display()))
}

#[test]
fn table_has_one_row_for_each_drill_and_a_reason_for_each_outage() {
    let rows = read_rows();
    let mut drills: Vec<_> =
        Drill::all().iter().map(|drill| (drill.setup.name, drill.trouble.name)).collect();
    drills.dedup();
    assert_eq!(rows.iter().map(|row| (row.setup, row.trouble)).collect::<Vec<_>>(), drills);
    for Row { setup, trouble, on_leader, on_standby, reason } in rows {
        let is_harmless = on_leader == [Outage::None] && on_standby == [Outage::None];
        assert!(is_harmless || !reason.is_empty(), "{setup}/{trouble} has no reason");
        assert!(on_leader.len() <= 2 && on_standby.len() <= 2, "{setup}/{trouble} allows every result");
    }
}
