//! Reads the table in `expected.md`, and compares the result of a drill with it.

use super::drill::{Drill, Outage, Record, Victim};
use super::site::PAIR;
use std::time::Duration;

const EXPECTED: &str = include_str!("expected.md");

/// Row of the table.
struct Row {
    setup: &'static str,
    trouble: &'static str,
    on_leader: Vec<Outage>,
    on_standby: Vec<Outage>,
    reasons: Vec<&'static str>,
}

impl Row {
    /// Returns the maximum length of a short outage, or `None` if the row allows no such outage.
    fn max_short_outage(&self) -> Option<Duration> {
        let is_allowed = self.on_leader.contains(&Outage::Short) || self.on_standby.contains(&Outage::Short);
        self.reasons.iter().filter(|_| is_allowed).map(|reason| max_outage(reason)).max()
    }
}

fn parse_cell(cell: &str) -> Vec<Outage> {
    let parse =
        |word| [Outage::None, Outage::Short, Outage::Lasting].into_iter().find(|it| it.as_str() == word);
    let words = cell.trim_matches('*').split(" or ");
    words.map(|word| parse(word).unwrap_or_else(|| panic!("expected.md: '{word}' is no result"))).collect()
}

/// Returns the maximum length of a short outage that has this reason.
pub(super) fn max_outage(reason: &str) -> Duration {
    let rest = EXPECTED.lines().find_map(|line| line.strip_prefix(&format!("* *{reason}*, ")));
    let seconds = rest.and_then(|rest| rest.split_once(" s: ")?.0.parse().ok());
    Duration::from_secs(
        seconds.unwrap_or_else(|| panic!("expected.md: the reason '{reason}' has no maximum")),
    )
}

fn read_rows() -> Vec<Row> {
    let lines = EXPECTED.lines().filter(|line| line.starts_with('|'));
    let parse = |line: &'static str| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
        ["", setup, trouble, on_leader, on_standby, reason, ""] => Row {
            setup,
            trouble,
            on_leader: parse_cell(on_leader),
            on_standby: parse_cell(on_standby),
            reasons: reason.split_terminator(", ").collect(),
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
    let limit = row.max_short_outage().unwrap_or(Duration::MAX);
    let allowed = match drill.victim {
        Victim::Leader => row.on_leader,
        Victim::Standby => row.on_standby,
    };
    let fault = match &record.recovery {
        Err(why) => format!("the cluster has not recovered: {why}"),
        Ok(_) if has_forbidden_overlap(drill, record) => "two hosts have had the address".into(),
        Ok(_) if record.outage == Outage::Short && record.longest_outage > limit => {
            format!("an outage has lasted {:.1?}, but its reason allows {limit:?}", record.longest_outage)
        }
        Ok(_) if allowed.contains(&record.outage) => match (&record.status, &record.story) {
            (Ok(()), Ok(())) => return Ok(()),
            (Err(why), _) => format!("serf status is wrong: {why}"),
            (_, Err(why)) => format!("the history is wrong: {why}"),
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
    for row in rows {
        assert_ne!(row.max_short_outage(), Some(Duration::ZERO));
        let Row { setup, trouble, on_leader, on_standby, reasons } = row;
        let is_harmless = on_leader == [Outage::None] && on_standby == [Outage::None];
        assert!(is_harmless || !reasons.is_empty(), "{setup}/{trouble} has no reason");
        assert!(on_leader.len() <= 2 && on_standby.len() <= 2, "{setup}/{trouble} allows every result");
    }
}

#[test]
fn short_outage_must_not_outlast_its_reason() {
    let drill = Drill::all().into_iter().find(|drill| drill.name() == "readme/power/leader").unwrap();
    let compare_outage = |seconds| {
        let record = Record {
            outage: Outage::Short,
            outage_time: Duration::from_secs(seconds),
            longest_outage: Duration::from_secs(seconds),
            time_with_two_holders: Duration::ZERO,
            recovery: Ok(Duration::ZERO),
            status: Ok(()),
            story: Ok(()),
            logs: Default::default(),
        };
        compare(&drill, &record)
    };
    assert_eq!(compare_outage(3), Ok(()));
    assert!(compare_outage(25).unwrap_err().contains("allows 6s"));
}
