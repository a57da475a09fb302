//! Compatibility test for the file `SNAPSHOT.history`, and for the query `_serf_jobs`.

use super::promise_file_path;
use crate::consistency_tests::UPDATE;
use crate::model::{
    Audience, CallerPart, DatedRun, HistoryEntry, HistoryRequest, HistoryStorage, JobId, JobOutcome,
    JobResult, MemberHistory, OutlineGroup, ResultGroup, RunFlags, RunLabel, RunPart, RunRole, RunSelection,
    TargetPart, TargetStep,
};
use crate::runs::history::file::{decode_file, encode_file, read_file};
use crate::runs::history::payload::{
    decode_release, decode_request, decode_response, encode_entry, encode_request, encode_response,
};
use std::time::Duration;

fn sample_entries() -> Vec<HistoryEntry> {
    let label = RunLabel {
        id: JobId(0x3fa8_1c04),
        date: Duration::from_millis(1_795_362_094_007),
        handler: "deploy".into(),
        payload: (&b"v1.2\xff"[..]).into(),
        is_payload_cut: true,
        caller: "d\u{f6}rte".into(),
        user: Some("root".into()),
    };
    let failed =
        JobOutcome { exit_status: Some(3), signal: Some(9), ..JobResult::Failed.with_message("why") };
    let caller = CallerPart {
        flags: None,
        results: vec![ResultGroup { outcome: failed.clone(), members: vec!["a".into(), "b".into()] }],
        unfinished: ["c".into()].into(),
        stop_reason: Some("'a' has left".into()),
    };
    let mut entries =
        vec![HistoryEntry { label: label.clone(), is_running: true, part: RunPart::Caller(caller) }];
    for step in [TargetStep::Script, TargetStep::Reboot, TargetStep::Check, TargetStep::Done] {
        let part = RunPart::Target(TargetPart {
            name: "a".into(),
            step,
            outcome: JobOutcome { output: vec![0, 255, 10], is_truncated: true, ..failed.clone() },
            reboot: step == TargetStep::Reboot,
            has_check: step == TargetStep::Check,
            boot: Some(1 << 60),
        });
        entries.push(HistoryEntry { label: label.clone(), is_running: false, part });
    }
    entries
}

#[test]
fn history_of_a_released_version_is_read_completely() {
    check_sample("samples/snapshot.history", sample_entries());
}

#[test]
fn history_with_the_flags_of_runs_is_read_completely() {
    let all = RunFlags {
        batch: Some("25%".into()),
        check: Some("web".into()),
        drain: Duration::from_secs(5),
        pause: Duration::from_millis(1),
        max_failures: 2,
        reboot: true,
        timeout: Duration::from_hours(24),
    };
    let label = sample_entries().remove(0).label;
    let entries = [all, RunFlags::default()].map(|flags| {
        let part = RunPart::Caller(CallerPart { flags: Some(flags), ..CallerPart::default() });
        HistoryEntry { label: label.clone(), is_running: false, part }
    });
    check_sample("samples/snapshot-with-flags.history", entries.into());
}

#[test]
fn history_in_lines_is_read_completely() {
    let mut entries = sample_entries();
    entries.iter_mut().zip(1..).for_each(|(entry, number)| entry.label.id = JobId(4 * number));
    let path = promise_file_path("samples/snapshot-in-lines.history");
    let encode =
        |entries: &[HistoryEntry]| encode_file(&Vec::from_iter(entries.iter().map(encode_entry)), Some(7));
    let mut written = encode(&entries);
    // The appended lines change one entry, and evict another.
    entries[0].is_running = false;
    entries.remove(1);
    let (_, mut lines) = read_file(&written).unwrap();
    written.extend(lines.update(&encode(&entries)).unwrap());
    if std::env::var_os(UPDATE).is_some() && !path.exists() {
        std::fs::write(&path, &written).unwrap();
    }
    let stored = std::fs::read(&path).unwrap();
    assert_eq!(decode_file(&stored), Ok(sample_history(entries)));
    assert_eq!(written, stored);
}

fn sample_history(entries: Vec<HistoryEntry>) -> MemberHistory {
    MemberHistory { entries, key: Some(7), storage: HistoryStorage::File, ..MemberHistory::default() }
}

/// Checks a file that consists of one record. Lines must never be appended to such a file.
fn check_sample(name: &str, entries: Vec<HistoryEntry>) {
    let released = std::fs::read(promise_file_path(name)).unwrap();
    let (history, mut lines) = read_file(&released).unwrap();
    assert_eq!(history, sample_history(entries));
    assert_eq!(lines.update(&encode_file(&[], Some(7))), None);
}

#[test]
fn query_for_histories_keeps_its_released_form() {
    for (runs, audience, released) in [
        (RunSelection::Outline, Audience::Reader, &b"P\x81\xa7Outline\xc3"[..]),
        (RunSelection::Listed(vec![JobId(260)]), Audience::Reader, b"P\x81\xa4Runs\xa4\x00\x00\x01\x04"),
        (RunSelection::One(JobId(0)), Audience::Operator, b"P\x82\xa2ID\x00\xa4Full\xc3"),
    ] {
        let request = HistoryRequest { runs, audience };
        assert_eq!(encode_request(&request), released);
        assert_eq!(decode_request(released), Ok(request));
    }
    let released = b"Q\x83\xa7Outline\x91\xda\x00\x27U\x83\xa6Caller\xc3\xa7Targets\x91\xa1a\
        \xa4Runs\xac\x00\x00\x01\x04\x00\x00\x00\x00\x00\x00\x00\x09\xa6Drains\xa4\x00\x00\x01\x04\xa7Storage\x02";
    let history = MemberHistory {
        entries: Vec::new(),
        outline: vec![OutlineGroup {
            role: RunRole::Caller,
            targets: ["a".into()].into(),
            runs: vec![DatedRun { id: JobId(260), date: Duration::from_millis(9) }],
        }],
        key: None,
        drained_for: vec![JobId(260)],
        storage: HistoryStorage::DamagedFile,
    };
    // The current response has one additional field, `Release`, which earlier releases ignore.
    let number = env!("CARGO_PKG_VERSION").as_bytes();
    let current = [b"Q\x84", &released[2..], b"\xa7Release", &[0xa0 + number.len() as u8], number].concat();
    assert_eq!(encode_response(&history), current);
    assert_eq!(decode_response(released), Ok(history));
    assert_eq!([decode_release(released), decode_release(&current)], [Ok(None), Ok(Some(number.into()))]);
}
