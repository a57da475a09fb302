//! Tests of the snapshot thread with real files.

use super::padded_file::{Extent, PaddedFile};
use super::*;
use crate::membership::{Config, Effects, Members, Profile, SelfDescription};
use crate::model::{
    EventKey, EventProgress, HandlerKey, LamportTime, MemberEvent, MemberEventKind, Moment, Status, Tags,
    UserEvent, Versions, WaitingEvent,
};
use crate::node::snapshot::{ClockKind, Clocks, Line};
use crate::system::thread::{Actor, StopFlag};
use crate::telemetry::counters;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// Temporary directory of a test, removed on drop.
struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Scratch {
        Scratch(tempfile::tempdir().unwrap())
    }

    fn snapshot(&self) -> PathBuf {
        self.0.path().join("snapshot")
    }
}

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 7946))
}

fn event(kind: MemberEventKind, who: &str, host: u8) -> MemberEvent {
    let name = name(who);
    let addr = addr(host);
    let meta = Tags::default().encode().unwrap().into();
    let member = crate::model::Member {
        name,
        addr,
        meta,
        status: Status::Alive,
        versions: Versions::OURS,
        incarnation: crate::model::Incarnation::FIRST,
    };
    MemberEvent::new(kind, member)
}

/// Returns a membership table that contains only this agent. Its Lamport clock is at `ltime`.
fn table(ltime: u64) -> SharedTable {
    let me = SelfDescription { name: name("me"), addr: addr(1), tags: Tags::default() };
    let mut members =
        Members::new(Config::for_profile(Profile::Lan), me, Moment::ZERO, &mut Effects::default()).unwrap();
    members.restore_lamport_clock(LamportTime(ltime), Moment::ZERO);
    SharedTable::new(members)
}

fn open(path: &Path, rejoin: bool) -> Snapshot {
    Snapshot::open(path, rejoin, "me").unwrap().expect("a file is kept")
}

/// Creates an actor without starting its thread.
fn actor(path: &Path, rejoin: bool) -> (SnapshotActor, SnapshotSender) {
    let Snapshot { file, state } = open(path, rejoin);
    let (sender, parked) = SnapshotSender::new(state, table(7), Clock::start());
    (SnapshotActor::new(file, sender.clone(), parked), sender)
}

/// Runs the actor until it has written all changes.
fn run(actor: SnapshotActor, sender: &SnapshotSender) {
    let stop = StopFlag::default();
    stop.raise();
    sender.wake();
    Box::new(actor).run(&stop);
}

#[test]
fn reported_changes_are_written_and_read_again() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let snapshot = open(&path, false);
    assert_eq!((snapshot.state.clocks(), snapshot.last_alive_members()), (Clocks::default(), Vec::new()));
    let Service { sender, mut thread } =
        snapshot.spawn_writer(table(7), Clock::start(), Box::new(|| ())).unwrap();
    sender.record_line(&Line::from_event(&event(MemberEventKind::Join, "a b", 2)));
    sender.record_line(&Line::from_event(&event(MemberEventKind::Join, "c", 3)));
    sender.record_line(&Line::from_event(&event(MemberEventKind::Failed, "c", 3)));
    sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(5)));
    sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(4)));
    sender.record_line(&Line::Clock(ClockKind::Query, LamportTime(9)));
    thread.stop();

    let text = fs::read_to_string(&path).unwrap();
    for line in ["alive: a b 10.0.0.2:7946", "not-alive: c", "event-clock: 5", "query-clock: 9", "clock: 7"] {
        assert!(text.lines().any(|l| l == line), "{line}\n{text}");
    }
    assert!(!text.contains("event-clock: 4"), "{text}");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

    let reopened = open(&path, false);
    assert_eq!(reopened.last_alive_members(), [(name("a b"), addr(2))]);
    let expected = Clocks { member: LamportTime(7), event: LamportTime(5), query: LamportTime(9) };
    assert_eq!(reopened.state.clocks(), expected);
}

#[test]
fn leave_is_written_and_later_changes_are_not() {
    for rejoin in [false, true] {
        let scratch = Scratch::new();
        let path = scratch.snapshot();
        let (actor, sender) = actor(&path, rejoin);
        sender.record_line(&Line::from_event(&event(MemberEventKind::Join, "a", 2)));
        sender.record_line(&Line::Leave);
        sender.record_line(&Line::from_event(&event(MemberEventKind::Leave, "a", 2)));
        sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(5)));
        run(actor, &sender);
        assert!(fs::read_to_string(&path).unwrap().ends_with("leave\n"));
        assert_eq!(open(&path, rejoin).last_alive_members().len(), usize::from(rejoin));
        assert_eq!(open(&path, false).last_alive_members(), []);
    }
}

#[test]
fn only_the_latest_time_of_frequent_events_is_written() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let (mut actor, sender) = actor(&path, false);
    for times in [1..2, 2..51] {
        times.for_each(|time| sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(time))));
        actor.write_changes();
    }
    assert!(
        fs::read_to_string(&path)
            .unwrap()
            .ends_with("event-clock: 1\n# handled-before: 51\nevent-clock: 50\n")
    );
}

#[test]
fn file_is_replaced_after_too_many_lines_were_waiting() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    fs::write(&path, "alive: gone 10.0.0.9:7946\n").unwrap();
    let (actor, sender) = actor(&path, true);
    let dropped = counters::SNAPSHOT_LINES_SUPERSEDED.value();
    sender.record_line(&Line::NotAlive(name("gone")));
    for n in 0..10_000 {
        sender.record_line(&Line::Alive(name("moving"), addr((n % 200) as u8)));
    }
    assert!(counters::SNAPSHOT_LINES_SUPERSEDED.value() > dropped);
    for time in [3, 8, 5] {
        sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(time)));
        sender.record_line(&Line::Clock(ClockKind::Query, LamportTime(time + 1)));
    }
    sender.record_line(&Line::Leave);
    run(actor, &sender);
    assert_eq!(
        fs::read_to_string(&path).unwrap(),
        "alive: moving 10.0.0.199:7946\n# forgot: undated\n# cluster: alone 0\n# handled-before: 9\n\
         clock: 7\nevent-clock: 8\nquery-clock: 9\nleave\n"
    );
}

#[test]
fn file_is_replaced_after_disk_error() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let (mut actor, sender) = actor(&path, false);
    // Simulate an incomplete write, and put a directory at the temporary file's path so that the rewrite fails.
    fs::write(&path, "alive: old 10.0.0.9:7946\nevent-clo").unwrap();
    actor.file.close();
    let obstacle = scratch.0.path().join("snapshot.serf-new");
    fs::create_dir(&obstacle).unwrap();
    sender.record_line(&Line::Alive(name("a"), addr(2)));
    let failed = counters::SNAPSHOT_WRITES_FAILED.value();
    actor.write_changes();
    assert!(!actor.file.is_open() && counters::SNAPSHOT_WRITES_FAILED.value() > failed);
    assert!(actor.next_deadline() <= actor.retry_at && actor.retry_at < Moment::NEVER);
    fs::remove_dir(&obstacle).unwrap();
    sender.record_line(&Line::Alive(name("b"), addr(3)));
    actor.write_changes();
    assert!(!actor.file.is_open(), "replaced before the retry interval has passed");

    actor.retry_at = Moment::ZERO;
    actor.write_changes();
    assert!(actor.file.is_open());
    run(actor, &sender);
    assert_eq!(open(&path, false).last_alive_members(), [(name("a"), addr(2)), (name("b"), addr(3))]);
}

#[test]
fn leave_takes_effect_even_if_file_cannot_be_replaced() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    fs::write(&path, "alive: a 10.0.0.9:7946\n").unwrap();
    let (mut actor, sender) = actor(&path, false);
    actor.file.close();
    fs::create_dir(scratch.0.path().join("snapshot.serf-new")).unwrap();
    sender.record_line(&Line::Leave);
    run(actor, &sender);
    assert_eq!(open(&path, false).last_alive_members(), []);
}

fn assert_is_small(path: &Path, sender: &SnapshotSender) {
    let limit = 2 * sender.lock().state().to_bytes().len() + 64 * 1024;
    assert!(fs::read(path).unwrap().len() < limit);
}

/// Records and writes 200 changes, which is enough to trigger a compaction every few calls.
fn record_many_changes(actor: &mut SnapshotActor, sender: &SnapshotSender) {
    (0..200).for_each(|host| sender.record_line(&Line::Alive(name("moving"), addr(host))));
    actor.write_changes();
}

#[test]
fn lines_are_appended_if_compaction_fails() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    fs::create_dir(scratch.0.path().join("snapshot.serf-new")).unwrap();
    let (mut actor, sender) = actor(&path, false);
    (0..40).for_each(|_| record_many_changes(&mut actor, &sender));
    assert!(actor.file.is_open());
    run(actor, &sender);
    assert!(fs::metadata(&path).unwrap().len() > 64 * 1024);
    assert_eq!(open(&path, false).last_alive_members(), [(name("moving"), addr(199))]);
}

#[test]
fn compaction_keeps_file_small_and_complete() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let (mut actor, sender) = actor(&path, false);
    for time in 1..=100 {
        sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(time)));
        sender.record_line(&Line::Alive(name(&time.to_string()), addr(1)));
        record_many_changes(&mut actor, &sender);
        assert_is_small(&path, &sender);
    }
    run(actor, &sender);
    let reopened = open(&path, false);
    assert_eq!((reopened.last_alive_members().len(), reopened.state.clocks().event), (101, LamportTime(100)));
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        fs::read_dir(scratch.0.path()).unwrap().count(),
        2,
        "the directory contains more than snapshot and lock"
    );
}

#[test]
fn file_follows_a_state_that_grows_and_shrinks() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let (mut actor, sender) = actor(&path, false);
    let progress = |ltime, handlers| {
        let payload = vec![0; 9000];
        let event =
            UserEvent { ltime: LamportTime(ltime), name: "e".into(), payload, coalesce: false, stamp: None };
        WaitingEvent { event, handlers, protection: Default::default() }
    };
    for ltime in 1..100 {
        sender.record_progress(vec![EventProgress::Queued(progress(ltime, vec![HandlerKey(1)]))]);
        actor.write_changes();
        assert_is_small(&path, &sender);
    }
    sender.record_progress(
        (1..100).map(|ltime| EventProgress::Dequeued(progress(ltime, Vec::new()))).collect(),
    );
    // Cancel the size measurement that the loop above has scheduled, because a slow test run could reach its deadline
    // here.
    actor.measure_at = Moment::NEVER;
    actor.write_changes();
    assert!(actor.next_deadline() <= actor.measure_at && actor.measure_at < Moment::NEVER);
    actor.measure_at = Moment::ZERO;
    actor.write_changes();
    assert_is_small(&path, &sender);
}

#[test]
fn overwritten_file_gives_space_back_and_repeats_no_event_wherever_it_is_torn() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let mut state = SnapshotState::new(false);
    state.record_change(&Line::Cluster(Default::default()));
    for time in 1..=20 {
        state.record_change(&Line::Handled(EventKey { ltime: LamportTime(time), hash: 0 }));
    }
    for (lines, extent, floor) in [(10_000, Extent::Everything, 0), (20, Extent::Minimum, 21)] {
        let old = b"query-clock: 0\n".repeat(lines);
        fs::write(&path, &old).unwrap();
        let mut file = PaddedFile::open(&path).unwrap();
        assert_eq!(file.overwrite(&state).unwrap(), extent);
        assert_eq!(file.append(b"clock: 1\n").is_ok(), extent == Extent::Everything);
        let mut new = fs::read(&path).unwrap();
        assert!(new.len() < 64 * 1024);
        assert_eq!(open(&path, false).state.event_memory().handled.floor(), LamportTime(floor));

        // Simulate a crash during the overwrite, with the first line (the crash guard) still active. A disk writes
        // whole sectors, so the first lines are never cut.
        new[..2].copy_from_slice(b"# ");
        for cut in 64..300 {
            fs::write(&path, [&new[..cut], &old[cut..300]].concat()).unwrap();
            assert!(open(&path, false).state.event_memory().handled.floor() > LamportTime(20), "{cut}");
        }
    }
}

#[test]
fn incomplete_last_line_is_removed_before_appending() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    fs::write(&path, "event-clock: 12\nevent-clock: 13").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let (actor, sender) = actor(&path, false);
    assert_eq!(fs::read_to_string(&path).unwrap(), "event-clock: 12\n");
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600,
        "permissions are restricted"
    );
    sender.record_line(&Line::Clock(ClockKind::Event, LamportTime(14)));
    run(actor, &sender);
    let text = fs::read_to_string(&path).unwrap();
    assert!(
        text.starts_with("event-clock: 12\nquery-clock: 0\n") && text.ends_with("\nevent-clock: 14\n"),
        "{text}"
    );
}

#[test]
fn paths_that_are_not_regular_files_are_rejected() {
    let scratch = Scratch::new();
    let open_error = |path: &Path| Snapshot::open(path, false, "me").unwrap_err().to_string();
    assert!(
        open_error(scratch.0.path()).ends_with("is a directory; expected a regular file"),
        "{}",
        open_error(scratch.0.path())
    );
    let socket = scratch.0.path().join("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    assert!(open_error(&socket).contains("a socket"));
    assert!(open_error(Path::new("/dev/zero")).contains("a device"));
    let nowhere = scratch.0.path().join("no/such/directory");
    assert!(open_error(&nowhere).contains("No such file or directory"), "{}", open_error(&nowhere));
    assert!(!scratch.snapshot().exists());
}

/// Regression test: if the snapshot path points to another program's file, the agent must not modify that file.
#[test]
fn file_of_another_program_is_rejected_and_unchanged() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let open_error = || Snapshot::open(&path, false, "me").unwrap_err().to_string();
    for text in ["{\n  \"bind\": \"127.0.0.1\"\n}\n", "a word without a line end"] {
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(open_error().ends_with("is not a snapshot, and was not changed. Choose another path"));
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o644);
        assert_eq!(fs::read_dir(scratch.0.path()).unwrap().count(), 1, "a lock file was created");
    }
    assert!(Snapshot::check_path(&scratch.0.path().join("no-folder/snapshot")).is_err());
    fs::write(&path, "").unwrap();
    fs::write(scratch.0.path().join("snapshot.lock"), "1234\n").unwrap();
    let first = open(&path, false);
    assert!(open_error().ends_with("is in use by another agent"));
    drop(first);
    assert_eq!(fs::read_to_string(scratch.0.path().join("snapshot.lock")).unwrap(), "1234\n");
}

#[test]
fn second_agent_is_rejected_with_name_of_lock_owner() {
    let scratch = Scratch::new();
    let path = scratch.snapshot();
    let first = open(&path, false);
    let why = Snapshot::open(&path, false, "other").unwrap_err().to_string();
    let expected = format!("{} is in use by the agent 'me' (process {})", path.display(), std::process::id());
    assert_eq!(why, format!("Failed to setup snapshot: {expected}"));
    drop(first);
    let second = Snapshot::open(&path, false, "other").unwrap();
    let text = fs::read_to_string(scratch.0.path().join("snapshot.lock")).unwrap();
    assert_eq!(text, format!("'other' (process {})\n", std::process::id()), "the previous owner is replaced");
    assert_eq!(
        fs::metadata(scratch.0.path().join("snapshot.lock")).unwrap().permissions().mode() & 0o777,
        0o600
    );
    drop(second);

    // If the lock file is a symbolic link, the agent starts without a lock and does not follow the link.
    let elsewhere = scratch.0.path().join("elsewhere");
    fs::write(&elsewhere, "precious").unwrap();
    fs::remove_file(scratch.0.path().join("snapshot.lock")).unwrap();
    std::os::unix::fs::symlink(&elsewhere, scratch.0.path().join("snapshot.lock")).unwrap();
    drop(open(&path, false));
    assert_eq!(fs::read_to_string(&elsewhere).unwrap(), "precious");
}

#[test]
fn dev_null_disables_snapshot() {
    assert!(Snapshot::open(Path::new("/dev/null"), false, "me").unwrap().is_none());
}

#[test]
fn room_for_a_new_file_is_known_before_it_is_written() {
    let scratch = Scratch::new();
    let Snapshot { file, .. } = open(&scratch.snapshot(), false);
    assert!(!file.lacks_room_for(1) && file.lacks_room_for(u64::MAX));
}
