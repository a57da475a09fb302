//! Tests of the rules of the timeline: which events get entries, the limits, and the file.

use super::changes::Observer;
use super::entries::{Entries, MAX_BYTES, MAX_ENTRIES, MAX_PER_SUBJECT};
use crate::membership::tests::{S, addr, name};
use crate::model::{
    FormerState, Incarnation, Member, MemberEvent, MemberEventKind, Meta, Moment, Status, Tags, Versions,
};
use crate::rpc::record::{EntryKind, TimelineEntry};

fn meta(pairs: &str) -> Meta {
    Tags::from_pairs(pairs.split_terminator(',')).unwrap().encode().unwrap().into()
}

/// Parses `KIND NAME [TAGS] [was-active:TAGS | was-departed:TAGS | was-stored]`.
fn parse_event(text: &str) -> MemberEvent {
    let words: Vec<&str> = text.split(' ').collect();
    let find = |prefix| words.iter().find_map(|word| word.strip_prefix(prefix)).map(meta);
    let former =
        find("was-active:").map(FormerState::Active).or(find("was-departed:").map(FormerState::Departed));
    let former = former.or(words.contains(&"was-stored").then_some(FormerState::ActiveBeforeRestart));
    let member = Member {
        name: name(words[1]),
        addr: addr(words[1]),
        meta: meta(words.get(2).filter(|word| !word.starts_with("was-")).unwrap_or(&"")),
        status: Status::Alive,
        versions: Versions::OURS,
        incarnation: Incarnation::FIRST,
    };
    let kind = MemberEventKind::from_name(format!("member-{}", words[0]).as_bytes()).unwrap();
    MemberEvent { former: former.unwrap_or(FormerState::Unknown), ..MemberEvent::new(kind, member) }
}

/// Returns the entries for batches of events, each of which has its time in seconds.
fn observe(batches: &[(u64, &str)]) -> String {
    let mut observer = Observer::new(name("me"));
    let mut lines = Vec::new();
    for (seconds, batch) in batches {
        let events: Vec<_> = batch.split("; ").map(parse_event).collect();
        let mut add = |entry: TimelineEntry| lines.push(format!("{} {}", entry.node, entry.describe()));
        observer.observe(&events, Moment::ZERO + S(*seconds), 0, &mut add);
    }
    lines.join("; ")
}

#[test]
fn members_that_the_first_join_finds_get_no_entries() {
    for (batches, expected) in [
        (&[(0, "join me"), (60, "join a; join b"), (61, "join c; join d")][..], "me agent started"),
        (&[(0, "join a; join b"), (5, "join c; join d")], "c joined; d joined"),
        // New hosts join the founder of a cluster.
        (&[(0, "join me"), (60, "join a"), (61, "join b")], "me agent started; a joined; b joined"),
        // After a restart, only the members that the snapshot does not list as active have joined.
        (&[(0, "join a x=1 was-stored")], ""),
        (&[(0, "join a was-stored; join b was-departed:; join c")], "b joined; c joined"),
        (&[(0, "join a was-stored"), (3600, "join b was-stored")], "b joined"),
    ] {
        assert_eq!(observe(batches), expected, "{batches:?}");
    }
}

#[test]
fn each_change_of_a_status_or_a_tag_gets_an_entry() {
    let long = "ä".repeat(40);
    let cut = format!("a x (none) -> x{}...", "ä".repeat(31));
    for (events, expected) in [
        ("failed a; leave a; reap a", "a failed; a left; a removed from the list"),
        ("update a b=2,c=,d=4 was-active:a=1,b=1,d=4", "a b 1 -> 2; a c (none) -> (empty); a a 1 -> (none)"),
        ("update a x=2 was-active:x=1; update a x=1 was-active:x=2", "a x 1 -> 2; a x 2 -> 1"),
        ("join a x=2 was-departed:x=1", "a joined; a x 1 -> 2"),
        ("join a disk=critical,role=web,web=passing", "a joined; a disk (none) -> critical"),
        ("leave me; join me was-departed:", "me left; me joined"),
        (&format!("update a x=x{long} was-active:"), &cut),
    ] {
        assert_eq!(observe(&[(0, events)]), expected);
    }
}

fn change(node: &str, tag: &str, time: u64) -> TimelineEntry {
    let to = Some(time.to_string());
    TimelineEntry { time, node: node.into(), name: Some(tag.into()), to, ..TimelineEntry::default() }
}

fn list(entries: &Entries) -> Vec<TimelineEntry> {
    entries.lines_since(0).map(|line| TimelineEntry::from_line(line).unwrap()).collect()
}

#[test]
fn no_sequence_of_changes_of_one_subject_takes_more_than_its_limit() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut entries = Entries::default();
        let failure = TimelineEntry { node: "a".into(), kind: EntryKind::Failed, ..TimelineEntry::default() };
        let mut file = entries.add(&failure).to_vec();
        let subjects = [("a", "b"), ("a", ""), ("ab", ""), ("b", "b")];
        let mut times = subjects.map(|_| Vec::new());
        for time in 1..rng.u64(2..400) {
            let at = rng.usize(..subjects.len()).min(rng.usize(..subjects.len()));
            times[at].push(time);
            file.extend(entries.add(&change(subjects[at].0, subjects[at].1, time)));
            if rng.u8(..50) == 0 {
                file = entries.to_file();
            }
        }
        let all = list(&entries);
        assert_eq!(all[0], failure);
        for ((node, tag), times) in subjects.into_iter().zip(times) {
            let num_dropped = times.len().saturating_sub(MAX_PER_SUBJECT.into());
            let mut expected: Vec<_> =
                times[num_dropped..].iter().map(|time| change(node, tag, *time)).collect();
            if num_dropped > 0 {
                expected[0].earlier = num_dropped as u64;
                expected[0].earlier_since = Some(times[0]);
            }
            let own = all.iter().filter(|entry| entry.node == node && entry.name.as_deref() == Some(tag));
            assert_eq!(own.cloned().collect::<Vec<_>>(), expected, "seed {seed}");
        }
        assert_eq!(list(&Entries::from_file(&file).0), all, "seed {seed}");
    }
}

#[test]
fn oldest_entries_are_dropped_beyond_the_total_limits() {
    for (name_length, num_kept) in [(4, MAX_ENTRIES..MAX_ENTRIES + 1), (500, 400..500)] {
        let mut entries = Entries::default();
        for time in 0..5000 {
            entries.add(&change(&format!("{:0name_length$}", time % 4500), "x", time));
        }
        let file = entries.to_file();
        for entries in [entries, Entries::from_file(&file).0] {
            let all = list(&entries);
            assert!(num_kept.contains(&all.len()) && file.len() < MAX_BYTES + 20, "{}", all.len());
            assert_eq!((entries.dropped_until, all[all.len() - 1].time), (Some(all[0].time - 1), 4999));
        }
    }
}

/// This is also the sample of the stored format, which all later releases have to read.
const FILE: &str = r#"1799464300000
[1799464317000,"app-3","tag","disk","passing","critical",212,1799460605000]
[1799464326000,"a \"b\"\n","failed",null,null,null,0,null]
"#;

#[test]
fn stored_file_is_read_completely() {
    let (entries, num_damaged) = Entries::from_file(FILE.as_bytes());
    let flapping = TimelineEntry {
        from: Some("passing".into()),
        to: Some("critical".into()),
        earlier: 212,
        earlier_since: Some(1_799_460_605_000),
        ..change("app-3", "disk", 1_799_464_317_000)
    };
    let node = "a \"b\"\n".into();
    let failure =
        TimelineEntry { time: 1_799_464_326_000, node, kind: EntryKind::Failed, ..Default::default() };
    assert_eq!(list(&entries), [flapping, failure]);
    assert_eq!((entries.dropped_until, num_damaged), (Some(1_799_464_300_000), 0));
    assert_eq!(entries.to_file(), FILE.as_bytes());
}

#[test]
fn file_that_was_cut_loses_only_its_last_entry() {
    let start_of_last = FILE.rfind('[').unwrap();
    let expected = list(&Entries::from_file(&FILE.as_bytes()[..start_of_last]).0);
    for at in start_of_last + 1..FILE.len() {
        let cut = &FILE.as_bytes()[..at];
        for content in [cut, &[cut, &[0; 100]].concat()] {
            let (entries, num_damaged) = Entries::from_file(content);
            assert_eq!((list(&entries), num_damaged), (expected.clone(), 1), "{at}");
        }
    }
}
