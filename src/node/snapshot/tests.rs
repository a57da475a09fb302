//! Tests of what a restarted agent reads about user events, after the buffer has written them.

mod missed_departures;
mod unhandled;

use super::line::{Description, MAX_LINE_BYTES};
use super::waiting::{MAX_STORED_BYTES, MAX_STORED_EVENTS};
use super::*;
use crate::membership::Completeness;
use crate::messaging::events::event_memory::{Belonging, ClusterRecord, EventMemory, MAX_HANDLED_EVENTS};
use crate::model::{
    Accuracy, ClockReading, ClusterId, ClusterTime, EventProgress, HandlerIdentity, HandlerKey, LamportTime,
    MAX_MAIN_CLOCKS, Moment, NodeName, Protection, UserEvent, Versions, WaitingEvent,
};
use proptest::prelude::*;
use std::time::Duration;

/// Simulated agent process with its snapshot file.
struct Process {
    buffer: SnapshotBuffer,
    file: Vec<u8>,
    now: Moment,
}

impl Process {
    fn start(file: &[u8], rejoin: bool) -> Process {
        Process {
            buffer: SnapshotBuffer::new(read(file, rejoin).state),
            file: file.to_vec(),
            now: Moment::ZERO,
        }
    }

    fn record(&mut self, line: Line) {
        self.buffer.record_change(&line, LamportTime(2), self.now);
    }

    fn queue(&mut self, waiting: WaitingEvent) {
        self.buffer.record_progress(EventProgress::Queued(waiting), self.now);
    }

    fn dequeue(&mut self, waiting: WaitingEvent) {
        self.buffer.record_progress(EventProgress::Dequeued(waiting), self.now);
    }

    /// Appends the waiting lines to the file, and returns them.
    fn write(&mut self) -> String {
        let lines = self.buffer.take_lines(self.now);
        self.file.extend(&lines);
        String::from_utf8(lines).unwrap()
    }

    fn compact(&mut self) {
        self.file = self.buffer.state_to_compact(self.now).to_bytes();
    }

    fn pass_seconds(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }

    /// Returns what the next process would read.
    fn stored(&self, rejoin: bool) -> SnapshotState {
        let replayed = read(&self.file, rejoin);
        assert_eq!(replayed.skipped, 0);
        replayed.state
    }
}

fn read(file: &[u8], rejoin: bool) -> ReplayedSnapshot {
    let mut reader = SnapshotReader::new(rejoin);
    reader.push(file);
    reader.finish()
}

fn dated(seconds: u64, min_time: u64) -> ClusterRecord {
    let reading = ClockReading {
        linked: ClusterTime::ZERO,
        accuracy: Accuracy::Running,
        cluster: ClusterId::new(0xabc).unwrap(),
        time: ClusterTime::ZERO.plus(Duration::from_secs(seconds)),
        joined: ClusterTime::from_micros(7),
    };
    ClusterRecord {
        belonging: Belonging::Dated(vec![reading]),
        min_time: LamportTime(min_time),
        primary_key: None,
    }
}

fn alive(name: &str) -> Line {
    Line::Alive(NodeName::new(name).unwrap(), "10.0.0.1:7946".parse().unwrap())
}

fn waiting(ltime: u64, handlers: &[u64]) -> WaitingEvent {
    let payload = b"v2\n\xff".to_vec();
    WaitingEvent {
        event: UserEvent {
            ltime: LamportTime(ltime),
            name: "de ploy".into(),
            payload,
            coalesce: false,
            stamp: None,
        },
        handlers: handlers.iter().copied().map(HandlerKey).collect(),
        protection: if ltime.is_multiple_of(2) { Protection::Protected } else { Protection::Unprotected },
    }
}

fn large(ltime: u64) -> WaitingEvent {
    let mut large = waiting(ltime, &[1]);
    large.event.payload = vec![0xff; 9 * 1024];
    large
}

fn handled(ltime: u64) -> Line {
    Line::Handled(waiting(ltime, &[]).event.key())
}

#[test]
fn memory_is_restored_and_determines_the_event_clock() {
    let mut process = Process::start(b"", false);
    process.record(Line::Cluster(dated(10, 3)));
    process.write();
    assert_eq!(process.stored(false).clocks().event, LamportTime(2));
    process.record(Line::HandledBefore(LamportTime(5)));
    assert_eq!(process.write(), "# handled-before: 5\nevent-clock: 4\n");
    process.record(handled(9));
    process.record(handled(7));
    assert!(process.write().ends_with("\nevent-clock: 9\n"));
    let memory = process.buffer.state().event_memory();
    assert_eq!(memory.cluster, dated(10, 3));
    assert_eq!(memory.handled.keys().count(), 2);
    assert_eq!(process.stored(false).event_memory(), memory);
    process.compact();
    assert_eq!(process.stored(false).event_memory(), memory);
}

#[test]
fn longest_cluster_line_fits() {
    let cluster = ClusterId::new((1 << 48) - 1).unwrap();
    let reading = ClockReading {
        cluster,
        time: ClusterTime::MAX,
        joined: ClusterTime::MAX,
        linked: ClusterTime::MAX,
        accuracy: Accuracy::Borrowed,
    };
    let belonging = Belonging::Dated(vec![reading; MAX_MAIN_CLOCKS]);
    let record =
        ClusterRecord { belonging, min_time: LamportTime(u64::MAX - 1), primary_key: Some(u32::MAX) };
    assert_eq!(read(&Line::Cluster(record.clone()).to_bytes(), false).state.event_memory().cluster, record);
}

#[test]
fn file_that_an_older_program_wrote_last_is_undated_for_good() {
    for (file, min_time) in [
        ("event-clock: 8\n", 9),
        ("alive: a 10.0.0.1:1\nalive: b 10.0.0.2:1\n", 0),
        (
            "# cluster: dated 0 abc:5:1:0:r\n# handled: 3 0000000000000001\nevent-clock: 3\nevent-clock: 8\n",
            9,
        ),
    ] {
        let mut process = Process::start(file.as_bytes(), false);
        let memory = process.buffer.state().event_memory();
        let min_time = LamportTime(min_time);
        assert_eq!(
            memory.cluster,
            ClusterRecord { belonging: Belonging::Undated, min_time, primary_key: None }
        );
        assert_eq!(memory.handled.floor(), min_time);
        process.record(Line::NotAlive(NodeName::new("b").unwrap()));
        process.write();
        assert_eq!(process.stored(false).event_memory(), memory, "{file}");
        process.compact();
        assert_eq!(process.stored(false).event_memory(), memory, "{file}");
    }
    assert_eq!(
        read(b"alive: a 10.0.0.1:1\nevent-clock: 0\n", false).state.event_memory(),
        EventMemory::default()
    );
}

#[test]
fn own_file_is_not_mistaken_for_that_of_an_older_program_wherever_it_is_torn() {
    let mut process = Process::start(b"", false);
    process.record(alive("a"));
    process.record(alive("b"));
    process.write();
    for min_time in [20, 0] {
        process.record(handled(3));
        process.record(Line::Cluster(dated(10, min_time)));
        process.write();
    }
    assert!(process.file.starts_with(b"query-clock: "), "this line shows that the file is a snapshot");
    for cut in 0..=process.file.len() {
        let replayed = read(&process.file[..cut], false);
        assert!(replayed.is_snapshot);
        assert_ne!(replayed.state.event_memory().cluster.belonging, Belonging::Undated, "{cut}");
    }
}

#[test]
fn time_of_the_cluster_is_written_only_with_a_reason() {
    let mut process = Process::start(b"", true);
    let stored_cluster = |process: &Process| process.stored(true).event_memory().cluster;
    process.record(Line::Cluster(dated(100, 0)));
    process.write();
    process.pass_seconds(59);
    process.record(handled(1));
    assert!(!process.write().contains("cluster"));
    process.pass_seconds(1);
    assert_eq!(process.write(), "");
    process.record(handled(2));
    process.write();
    assert_eq!(stored_cluster(&process), dated(160, 0));

    let reasons: [fn(&mut Process); 4] = [
        |process| process.record(alive("a")),
        Process::compact,
        |process| process.record(Line::Leave),
        |process| process.buffer.record_stop(),
    ];
    for (reason, seconds) in reasons.into_iter().zip(161..) {
        process.pass_seconds(1);
        reason(&mut process);
        process.write();
        assert_eq!(stored_cluster(&process), dated(seconds, 0));
    }
}

#[test]
fn frequent_changes_of_tags_are_combined_and_written_at_the_stop() {
    let tagged = |ltime, load: u32| {
        let description = Description { meta: load.to_le_bytes().into(), versions: Versions::OURS, ltime };
        Line::Active(NodeName::new("a").unwrap(), "10.0.0.1:7946".parse().unwrap(), description)
    };
    let is_current = |process: &Process| process.stored(false).members == process.buffer.state().members;
    let mut process = Process::start(b"", false);
    let mut writes = 0;
    for load in 0..150 {
        process.record(tagged(LamportTime(1), load));
        writes += process.write().matches("# details").count();
        process.pass_seconds(1);
    }
    assert_eq!((writes, is_current(&process)), (4, false));
    process.record(tagged(LamportTime(2), 0));
    process.write();
    assert!(is_current(&process), "a new life of the member does not wait");
    process.record(tagged(LamportTime(2), 1));
    process.buffer.record_stop();
    process.write();
    assert!(is_current(&process));
}

#[test]
fn minimum_fits_repeats_no_event_and_is_no_complete_list() {
    let mut process = Process::start(b"", true);
    process.record(Line::Completeness(Completeness::Complete));
    process.record(Line::Cluster(dated(10, 0)));
    ["a", "b", "c"].into_iter().for_each(|name| process.record(alive(name)));
    (1..=20).for_each(|ltime| process.queue(waiting(ltime, &[1])));
    process.record(Line::Leave);
    let size = process.buffer.state().reduce_to_fit(usize::MAX).to_bytes().len();
    for (room, members) in [(size, 3), (size - 1, 2)] {
        process.file = process.buffer.state().reduce_to_fit(room).to_bytes();
        assert!(process.file.len() <= room && process.file.ends_with(b"\nleave\n"));
        let stored = process.stored(true);
        let memory = stored.event_memory();
        assert_eq!((stored.alive_members().count(), memory.handled.floor()), (members, LamportTime(21)));
        assert_eq!(
            (memory.cluster, stored.previous_members().completeness),
            (dated(10, 0), Completeness::Unknown)
        );
    }
}

#[test]
fn burst_of_events_does_not_overflow_the_buffer() {
    let mut process = Process::start(b"", false);
    (1..=20_000).for_each(|ltime| process.record(handled(ltime)));
    assert!(!process.buffer.take_overflow_flag());
    assert_eq!(process.write().matches("# handled: ").count(), MAX_HANDLED_EVENTS);
    assert_eq!(process.stored(false).event_memory(), process.buffer.state().event_memory());
}

#[test]
fn leave_clears_the_memory_unless_the_agent_rejoins_and_always_keeps_waiting_events() {
    for rejoin in [false, true] {
        let mut process = Process::start(b"", rejoin);
        process.record(Line::Cluster(dated(10, 0)));
        process.queue(waiting(1, &[1, 2]));
        process.record(Line::Leave);
        assert!(process.write().ends_with("\nleave\n"));
        process.record(handled(2));
        process.queue(waiting(3, &[2]));
        process.dequeue(waiting(1, &[2]));
        assert!(process.write().ends_with("\nleave\n"));
        for _ in ["appended", "compacted"] {
            let stored = process.stored(rejoin);
            assert_eq!(stored.stored_events().events, [waiting(1, &[2]), waiting(3, &[2])]);
            assert_eq!(stored.event_memory().handled.keys().count(), if rejoin { 3 } else { 0 });
            assert_eq!(
                stored.event_memory().cluster,
                if rejoin { dated(10, 0) } else { ClusterRecord::default() }
            );
            process.compact();
        }
    }
}

#[test]
fn restored_event_does_not_enter_a_cleared_memory() {
    let mut process = Process::start(b"", false);
    process.queue(waiting(50, &[1]));
    process.record(Line::Leave);
    process.write();
    let mut process = Process::start(&process.file, false);
    process.dequeue(waiting(50, &[]));
    process.write();
    assert_eq!(process.stored(false).stored_events().events, []);
    assert_eq!(process.stored(false).event_memory(), EventMemory::default());
}

#[test]
fn event_is_written_once_and_only_if_it_still_waits() {
    let mut process = Process::start(b"", false);
    process.queue(waiting(1, &[1]));
    process.queue(waiting(2, &[1, 2]));
    process.dequeue(waiting(1, &[]));
    let lines = process.write();
    assert_eq!(lines.matches("# handled: ").count(), 2);
    assert!(
        lines.contains("# waiting: 2 ") && !lines.contains("# waiting: 1 ") && !lines.contains("dequeued")
    );
    process.dequeue(waiting(2, &[2]));
    assert!(!process.write().contains("# waiting"));
    assert_eq!(process.stored(false).stored_events().events, [waiting(2, &[2])]);
}

#[test]
fn waiting_events_follow_an_edited_handler_whenever_the_file_is_written() {
    let configure = |process: &mut Process, key| {
        let identity = HandlerIdentity { key: HandlerKey(key), filters: 7, command: key };
        process.buffer.record_progress(EventProgress::Configured(vec![identity]), process.now);
    };
    let steps: [&dyn Fn(&mut Process); 6] = [
        &|process| configure(process, 1),
        &|process| (1..=3).for_each(|ltime| process.queue(waiting(ltime, &[1]))),
        &|process| process.dequeue(waiting(1, &[])),
        &|process| configure(process, 2),
        &|process| process.dequeue(waiting(2, &[])),
        &|process| configure(process, 3),
    ];
    // Each step is followed by nothing, a write or a compaction.
    for plan in 0..3_usize.pow(6) {
        let mut process =
            Process::start(b"# handler: 0000000000000009 0000000000000007 0000000000000009\n", false);
        for (number, step) in (0..).zip(steps) {
            step(&mut process);
            match plan / 3_usize.pow(number) % 3 {
                0 => drop(process.write()),
                1 => process.compact(),
                _ => {}
            }
        }
        process.write();
        assert_eq!(process.stored(false).stored_events(), process.buffer.state().stored_events(), "{plan}");
        assert_eq!(process.stored(false).stored_events().events, [waiting(3, &[3])], "{plan}");
        configure(&mut process, 3);
        assert_eq!(process.write(), "");
    }
}

#[test]
fn events_that_differ_only_in_their_stamps_wait_separately() {
    let twin = |micros, handlers: &[u64]| {
        let mut twin = waiting(1, handlers);
        let cluster = ClusterId::new(1).unwrap();
        twin.event.stamp = Some(crate::model::Stamp { cluster, time: ClusterTime::from_micros(micros) });
        twin
    };
    let mut process = Process::start(b"", false);
    process.queue(twin(10, &[1]));
    process.queue(twin(20, &[1]));
    process.write();
    assert_eq!(process.stored(false).stored_events().events, [twin(10, &[1]), twin(20, &[1])]);
    let mut process = Process::start(&process.file, false);
    process.dequeue(twin(20, &[]));
    process.write();
    assert_eq!(process.stored(false).stored_events().events, [twin(10, &[1])]);
    let handled = process.stored(false).event_memory().handled;
    assert_eq!(
        [10, 20, 30].map(|micros| handled.contains(&twin(micros, &[]).event.key())),
        [true, true, false]
    );
}

#[test]
fn large_event_has_short_lines_and_is_never_lost_by_a_torn_write() {
    let mut process = Process::start(b"", false);
    process.queue(large(1));
    assert!(process.write().lines().all(|line| line.len() <= MAX_LINE_BYTES));
    assert_eq!(process.stored(false).stored_events().events, [large(1)]);
    for cut in (0..process.file.len()).filter(|at| process.file[*at] == b'\n') {
        let mut next = Process::start(&process.file[..=cut], false);
        let before = next.buffer.state().clone();
        let is_handled = before.event_memory().handled.contains(&large(1).event.key());
        assert!(!is_handled || before.stored_events().events == [large(1)]);
        // The truncated lines of the first event must not corrupt the second event.
        next.queue(large(2));
        next.write();
        assert_eq!(read(&next.file, false).state.stored_events().events.last(), Some(&large(2)));
    }
}

#[test]
fn damaged_comments_are_skipped_and_counted() {
    let mut process = Process::start(b"", false);
    process.queue(waiting(1, &[1]));
    let lines = process.write();
    let intact = lines.lines().find(|line| line.starts_with("# waiting")).unwrap();
    for line in [
        "# cluster: alone",
        "# cluster: alone 0 abc:1:1:1:r",
        "# cluster: dated 0",
        "# cluster: dated 0 0:1:1:1:r",
        "# cluster: dated 0 abc:1:1:1:x",
        "# cluster: dated 0 abc:1:1:r",
        "# cluster: dated 0 abc:1:99999999999999999:1:r",
        &format!("# cluster: dated 0{}", " abc:1:1:1:r".repeat(MAX_MAIN_CLOCKS + 1)),
        "# handled: 1 abc",
        "# handled-before: -1",
        "# dequeued: 1 0000000000000001",
        "# more: AAAA",
        "# waiting: 1 0000000000000001 99999999999 AAAA",
        &intact.replace("ZGUg", "ZGUh"),
        &intact[..intact.len() - 1],
    ] {
        let replayed = read(format!("{line}\n").as_bytes(), false);
        assert!(replayed.is_snapshot);
        assert_eq!(replayed.skipped, 1, "{line}");
        assert_eq!(replayed.state, SnapshotState::new(false), "{line}");
    }
}

#[test]
fn stored_events_are_limited_in_number_and_size() {
    let mut process = Process::start(b"", false);
    (0..=MAX_STORED_EVENTS as u64).for_each(|ltime| process.queue(waiting(ltime, &[1])));
    process.write();
    assert_eq!(process.buffer.state().stored_events().events.len(), MAX_STORED_EVENTS);

    let mut other = Process::start(b"", false);
    (1..500).for_each(|ltime| other.queue(large(ltime)));
    let count = other.buffer.state().stored_events().events.len();
    assert!((400..=MAX_STORED_BYTES / (9 * 1024)).contains(&count), "{count}");

    let mut other = Process::start(b"", false);
    other.queue(large(1));
    process.file.extend(other.write().bytes());
    let replayed = read(&process.file, false);
    assert_eq!(replayed.state.stored_events().events.len(), MAX_STORED_EVENTS);
    assert_eq!(replayed.skipped, 1);
}

#[derive(Clone, Debug)]
enum Step {
    Queue,
    /// Starts a handler for one of the waiting events.
    Start(proptest::sample::Index),
    Write,
    Compact,
    FailToCompact,
    Restart,
}

proptest! {
    #[test]
    fn file_has_the_waiting_events_after_each_write(
        steps in proptest::collection::vec(
            prop_oneof![
                3 => Just(Step::Queue),
                5 => any::<proptest::sample::Index>().prop_map(Step::Start),
                1 => Just(Step::Write),
                1 => Just(Step::Compact),
                1 => Just(Step::FailToCompact),
                1 => Just(Step::Restart),
            ],
            0..40,
        ),
    ) {
        let mut process = Process::start(b"", false);
        let mut expected: Vec<WaitingEvent> = Vec::new();
        // Use decreasing Lamport times, to verify that events are restored in queue order rather than in Lamport order.
        for (step, ltime) in steps.into_iter().chain([Step::Write]).zip((1..100).rev()) {
            match step {
                Step::Queue => {
                    expected.push(waiting(ltime, &[1, 2]));
                    process.queue(waiting(ltime, &[1, 2]));
                }
                Step::Start(_) if expected.is_empty() => {}
                Step::Start(index) => {
                    let waiting = index.get_mut(&mut expected);
                    waiting.handlers.pop();
                    process.dequeue(waiting.clone());
                    expected.retain(|waiting| !waiting.handlers.is_empty());
                }
                Step::Write => {
                    process.write();
                    prop_assert_eq!(&process.stored(false).stored_events().events, &expected);
                }
                Step::Compact => process.compact(),
                Step::FailToCompact => drop(process.buffer.state_to_compact(process.now).to_bytes()),
                Step::Restart => {
                    process.write();
                    process = Process::start(&process.file, false);
                }
            }
        }
    }
}
