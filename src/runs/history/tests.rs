//! Tests of the history, of the survey that collects it, and of the summary that follows from it.

use super::*;
use crate::membership::tests::{MS, S, TestMember, name};
use crate::model::{JobOptions, LamportTime, MAX_LISTED_RUNS};
use crate::runs::history::file::{WrittenLines, decode_file, read_file};
use crate::runs::history::payload::decode_response;
use crate::runs::{
    ReceivedHistory, RunState, Survey, SurveyParams, TargetState, choose_runs, summarize_runs,
};

const RUN: JobId = JobId(4);
const CHECK_JOB: JobId = JobId(5);
const KEY: QueryKey = QueryKey { ltime: LamportTime(1), id: 7 };

fn request_for(runs: RunSelection) -> HistoryRequest {
    HistoryRequest { runs, audience: Audience::Operator }
}

/// Returns a request for all runs that these tests create.
fn all_runs() -> HistoryRequest {
    request_for(RunSelection::Listed((0..=500).map(|number| JobId(4 * number)).collect()))
}

fn receive(histories: &[(&str, &History)], request: &HistoryRequest) -> Vec<ReceivedHistory> {
    let receive = |(member, history): &(&str, &History)| ReceivedHistory {
        member: (*member).into(),
        history: decode_response(&history.encode_selection(request)).unwrap(),
    };
    histories.iter().map(receive).collect()
}

fn started(stored: MemberHistory, boot: u64) -> History {
    let mut history = History::default();
    history.restore(stored, &[]);
    history.set_host(HostFacts { boot: Some(boot), keeps_jobs: true });
    history
}

fn empty() -> History {
    started(MemberHistory { storage: HistoryStorage::File, ..MemberHistory::default() }, 1)
}

/// Simulates a restart of the agent, and returns the restored history. `boot` is the host's boot id after the restart.
fn restart(mut history: History, boot: u64) -> History {
    history.schedule_write(Moment::ZERO);
    started(decode_file(&history.flush().unwrap()).unwrap(), boot)
}

fn accept(history: &mut History, id: JobId, options: JobOptions) {
    let label = RunLabel { id, payload: "secret".into(), caller: "caller".into(), ..RunLabel::default() };
    history.record_job(JobNote::ScriptAccepted { label, options }, &name("a"), S(id.0.into()), Moment::ZERO);
}

fn end(history: &mut History, id: JobId, outcome: JobOutcome) {
    history.record_job(JobNote::ScriptEnded(id, outcome), &name("a"), Duration::ZERO, Moment::ZERO);
}

fn begin(history: &mut History, id: JobId, targets: Vec<NodeName>) {
    let params = RunParams { targets, payload: "secret".into(), ..RunParams::default() };
    history.begin_run(id, params, "caller".into(), S(1), Moment::ZERO);
}

fn report(history: &mut History, target: &str, outcome: JobOutcome) {
    history.record_progress(RUN, &RunProgress::Result(vec![name(target)], outcome), Moment::ZERO);
}

fn ids(history: &History, request: &HistoryRequest) -> Vec<u32> {
    let response = decode_response(&history.encode_selection(request)).unwrap();
    response.entries.iter().map(|entry| entry.label.id.0).collect()
}

/// Returns the state of the only run, and that of its target `a`, according to these histories.
fn summarize(histories: &[(&str, &History)]) -> (RunState, String) {
    let histories = receive(histories, &all_runs());
    let [run] = &summarize_runs(&histories, Some(&["a".into()].into()))[..] else { panic!("{histories:?}") };
    let state = match &run.targets[0].state {
        TargetState::Ended(outcome) => outcome.to_string(),
        TargetState::Running => "running".into(),
        TargetState::Waiting => "waiting".into(),
    };
    (run.state.clone(), state)
}

fn own_state(history: &History) -> String {
    summarize(&[("a", history)]).1
}

#[test]
fn target_alone_reports_a_success_only_after_its_reboot_and_its_check() {
    let mut a = empty();
    accept(&mut a, RUN, JobOptions { reboot: true, check: Some("web".into()), ..JobOptions::default() });
    assert_eq!(summarize(&[("a", &a)]), (RunState::Unknown, "running".into()));
    let mut a = restart(a, 1);
    assert_eq!(own_state(&a), "lost (the agent has stopped before the script had a result)");
    a.record_job(JobNote::Recovered(RUN), &name("a"), Duration::ZERO, Moment::ZERO);
    assert_eq!(own_state(&a), "running");
    let cut_off = JobOutcome { signal: Some(15), ..JobResult::Failed.with_message("") };
    end(&mut a, RUN, cut_off.clone());
    let a = restart(a, 1);
    assert_eq!(own_state(&a), "lost (the script has ended, but the host has not rebooted)");
    let mut a = restart(a, 2);
    assert_eq!(own_state(&a), "lost (the script has succeeded, but the check has no result)");
    a.record_job(JobNote::CheckAccepted(CHECK_JOB), &name("a"), Duration::ZERO, Moment::ZERO);
    assert_eq!(own_state(&a), "running");
    a.record_job(
        JobNote::CheckEnded(CHECK_JOB, JobOutcome::default()),
        &name("a"),
        Duration::ZERO,
        Moment::ZERO,
    );
    assert_eq!(own_state(&a), "ok");

    // The job is recovered from its files again after every further restart of the agent.
    let mut a = restart(a, 3);
    a.record_job(JobNote::Recovered(RUN), &name("a"), Duration::ZERO, Moment::ZERO);
    end(&mut a, RUN, cut_off);
    assert_eq!((own_state(&a), a.flush()), ("ok".into(), None));
}

#[test]
fn result_of_the_caller_counts_unless_the_caller_has_lost_the_target() {
    let mut a = empty();
    accept(&mut a, RUN, JobOptions::default());
    end(&mut a, RUN, JobOutcome::default());
    for (reported, with_target, alone) in
        [(JobResult::Timeout, "timeout", "timeout"), (JobResult::Lost, "ok", "lost")]
    {
        let mut caller = empty();
        begin(&mut caller, RUN, vec![name("a")]);
        assert_eq!(summarize(&[("caller", &caller)]), (RunState::Running, "waiting".into()));
        assert_eq!(summarize(&[("a", &a), ("caller", &caller)]).1, "running");
        report(&mut caller, "a", reported.with_message(""));
        caller.record_progress(RUN, &RunProgress::Done(None), Moment::ZERO);
        assert_eq!(summarize(&[("a", &a), ("caller", &caller)]), (RunState::Ended, with_target.into()));
        assert_eq!(summarize(&[("caller", &caller)]).1, alone);
    }
}

#[test]
fn later_state_of_the_target_replaces_the_reason_why_the_caller_has_lost_it() {
    let mut caller = empty();
    begin(&mut caller, RUN, vec![name("a")]);
    report(&mut caller, "a", JobResult::Lost.with_message("interrupted: the script is still running"));
    for (reboot, expected) in [
        (false, "lost (the script has succeeded, but the check has no result)"),
        (true, "lost (the script has ended, but the host has not rebooted)"),
    ] {
        let mut a = empty();
        accept(&mut a, RUN, JobOptions { reboot, check: Some("web".into()), ..JobOptions::default() });
        end(&mut a, RUN, JobOutcome::default());
        assert_eq!(summarize(&[("a", &a), ("caller", &caller)]).1, expected);
    }
}

/// The random histories cover overlapping runs, clock skew, equal dates, skipped targets, and members that are
/// unresponsive or renamed.
#[test]
fn any_list_equals_the_complete_list_filtered_and_cut_afterwards() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    let mut divided_lists = 0;
    for seed in 0..100 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut members = NAMES.map(|_| empty());
        for id in (0..rng.u32(..100)).map(|number| JobId(4 * number)) {
            let targets: Vec<usize> = (0..NAMES.len()).filter(|_| rng.bool()).collect();
            let names = targets.iter().map(|at| name(NAMES[*at])).collect();
            let caller = rng.usize(..NAMES.len());
            let params = RunParams { targets: names, ..RunParams::default() };
            members[caller].begin_run(id, params, NAMES[caller].into(), S(rng.u64(..50)), Moment::ZERO);
            for at in targets {
                let target = name(NAMES[at]);
                if rng.bool() {
                    let label = RunLabel { id, ..RunLabel::default() };
                    let note = JobNote::ScriptAccepted { label, options: JobOptions::default() };
                    members[at].record_job(note, &target, S(rng.u64(..50)), Moment::ZERO);
                }
                if rng.bool() {
                    let result = RunProgress::Result(vec![target], JobResult::Failed.with_message(""));
                    members[caller].record_progress(id, &result, Moment::ZERO);
                }
            }
        }
        let senders = ["a", "b", "c", "renamed"].into_iter().zip(&members);
        let senders: Vec<_> = senders.filter(|_| rng.u8(..4) > 0).collect();
        let complete = summarize_runs(&receive(&senders, &all_runs()), None);
        let outlines = receive(&senders, &request_for(RunSelection::Outline));
        for last in [1, rng.usize(1..100), usize::MAX] {
            let some = NAMES.into_iter().filter(|_| rng.bool()).map(Text::from).collect();
            for filter in [None, Some(&some)] {
                let requests = choose_runs(&outlines, filter, last);
                divided_lists += usize::from(requests.len() > 1);
                let mut listed = Vec::new();
                for ids in requests {
                    assert!(ids.len() <= MAX_LISTED_RUNS);
                    listed.extend(summarize_runs(
                        &receive(&senders, &request_for(RunSelection::Listed(ids))),
                        filter,
                    ));
                }
                let mut expected = complete.clone();
                for run in &mut expected {
                    run.targets.retain(|target| filter.is_none_or(|names| names.contains(&target.name)));
                }
                expected.retain(|run| !run.targets.is_empty());
                expected.truncate(last);
                assert_eq!(listed, expected, "seed {seed}, {filter:?}, -last={last}");
            }
        }
    }
    assert!(divided_lists > 0);
}

#[test]
fn renamed_host_and_copy_of_a_host_add_no_target() {
    let mut copy = empty();
    accept(&mut copy, RUN, JobOptions::default());
    let mut a = empty();
    accept(&mut a, RUN, JobOptions::default());
    end(&mut a, RUN, JobOutcome::default());
    for histories in [&[("renamed", &a)][..], &[("a", &a), ("copy", &copy)], &[("copy", &copy), ("a", &a)]] {
        assert_eq!(summarize_runs(&receive(histories, &all_runs()), None)[0].targets.len(), 1);
        assert_eq!(summarize(histories).1, "ok");
    }
}

#[test]
fn entries_are_kept_through_a_change_of_the_key_but_not_through_a_move() {
    let mut history = empty();
    history.set_primary_key(Some(1));
    accept(&mut history, RUN, JobOptions::default());
    history.flush();
    history.set_primary_key(Some(2));
    let file = history.flush().unwrap();
    for (keys, entries, storage) in [
        (&[2][..], 1, HistoryStorage::File),
        (&[3, 2], 1, HistoryStorage::File),
        (&[1], 0, HistoryStorage::OtherKey),
    ] {
        let mut next = History::default();
        next.restore(decode_file(&file).unwrap(), keys);
        let sent = receive(&[("a", &next)], &all_runs()).remove(0).history;
        assert_eq!((sent.entries.len(), sent.storage, sent.key), (entries, storage, None), "{keys:?}");
        let rewritten = next.flush().map(|file| decode_file(&file).unwrap().key);
        assert_eq!(rewritten, (keys[0] == 3).then_some(Some(3)), "{keys:?}");
    }
}

#[test]
fn entries_are_kept_if_a_full_disk_may_have_missed_a_change_of_the_key() {
    let mut history = empty();
    history.set_primary_key(Some(1));
    accept(&mut history, RUN, JobOptions::default());
    let stored = decode_file(&history.flush().unwrap()).unwrap();
    let mut next = History::default();
    next.restore(MemberHistory { storage: HistoryStorage::OutdatedFile, ..stored }, &[2]);
    assert_eq!(ids(&next, &all_runs()), [RUN.0]);
}

#[test]
fn later_reboot_does_not_turn_a_lost_target_into_a_success() {
    let mut a = empty();
    accept(&mut a, RUN, JobOptions { reboot: true, ..JobOptions::default() });
    end(&mut a, RUN, JobOutcome::default());
    let mut caller = empty();
    begin(&mut caller, RUN, vec![name("a")]);
    report(&mut caller, "a", JobResult::Lost.with_message(""));
    let state = summarize(&[("a", &restart(a, 2)), ("caller", &caller)]).1;
    assert!(state.starts_with("lost (the host has rebooted"), "{state}");
}

#[test]
fn run_stops_with_its_agent_unless_it_is_resumed() {
    let mut caller = empty();
    begin(&mut caller, RUN, vec![name("a"), name("caller")]);
    let mut caller = restart(caller, 1);
    let stopped = RunState::Stopped("the agent of the caller has stopped".into());
    assert_eq!(
        summarize(&[("caller", &caller)]),
        (stopped, "lost (no result is recorded; the script may not have started)".into())
    );
    begin(&mut caller, RUN, vec![name("caller")]);
    assert_eq!(summarize(&[("caller", &caller)]), (RunState::Running, "waiting".into()));
}

#[test]
fn reader_gets_no_payload_no_output_and_no_message() {
    let mut history = empty();
    let outcome = JobResult::Failed.with_message("secret");
    begin(&mut history, RUN, vec![name("a")]);
    report(&mut history, "a", outcome.clone());
    history.record_progress(RUN, &RunProgress::Done(Some("secret".into())), Moment::ZERO);
    accept(&mut history, RUN, JobOptions::default());
    end(&mut history, RUN, JobOutcome { output: "secret".into(), ..outcome });
    for (runs, audience, secrets) in [
        (RunSelection::One(RUN), Audience::Operator, 6),
        (RunSelection::Listed(vec![RUN]), Audience::Operator, 5),
        (RunSelection::One(RUN), Audience::Reader, 0),
        (RunSelection::Listed(vec![RUN]), Audience::Reader, 0),
    ] {
        let request = &HistoryRequest { runs, audience };
        let response = history.encode_selection(request);
        assert_eq!(response.windows(6).filter(|bytes| bytes == b"secret").count(), secrets, "{request:?}");
        assert_eq!(ids(&history, request), [4, 4]);
    }
}

#[test]
fn limits_evict_the_oldest_entries_that_are_not_running() {
    for output_size in [0, 100_000] {
        let mut history = empty();
        accept(&mut history, JobId(0), JobOptions::default());
        for id in (1..=300).map(|number| JobId(4 * number)) {
            accept(&mut history, id, JobOptions::default());
            let output = [vec![b'a'; output_size], b"end".to_vec()].concat();
            end(&mut history, id, JobOutcome { output, ..JobOutcome::default() });
        }
        // With this many targets, the caller's entry alone exceeds the size limit of the whole history.
        begin(&mut history, JobId(2000), (0..30_000).map(|number| name(format!("host-{number}"))).collect());
        let file = history.flush().unwrap();
        let kept = ids(&history, &all_runs());
        assert!(file.len() < MAX_HISTORY_BYTES * 3 / 2, "{}", file.len());
        assert!((100..=MAX_HISTORY_ENTRIES).contains(&kept.len()), "{}", kept.len());
        assert_eq!(kept.first(), Some(&0));
        assert!(kept.ends_with(&[1196, 1200]));
        let RunPart::Target(last) = decode_file(&file).unwrap().entries.pop().unwrap().part else { panic!() };
        assert!(last.outcome.output.ends_with(b"end") && last.outcome.is_truncated == (output_size > 0));
    }
}

#[test]
fn damage_to_the_file_is_noticed_and_loses_only_the_damaged_entry() {
    let mut history = empty();
    accept(&mut history, RUN, JobOptions::default());
    let first = history.flush().unwrap();
    accept(&mut history, JobId(8), JobOptions::default());
    let file = history.flush().unwrap();
    let intact = decode_file(&first).unwrap();
    for at in 0..file.len() {
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        assert!(!decode_file(&damaged).is_ok_and(|it| it.storage == HistoryStorage::File), "{at}");
        if at <= first.len() {
            continue;
        }
        // After a power failure, the end of a file can be missing or filled with zeros.
        let zeroed = [&file[..at], &vec![0; file.len() - at]].concat();
        for content in [&damaged, &file[..at], &zeroed] {
            let (read, mut lines) = read_file(content).unwrap();
            assert_eq!(read, MemberHistory { storage: HistoryStorage::OutdatedFile, ..intact.clone() });
            assert_eq!(lines.update(&first), None, "{at}");
        }
    }
}

#[test]
fn appended_lines_restore_the_same_history_as_a_rewritten_file() {
    for max_output in [1, 5000] {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut history = empty();
        let mut written = WrittenLines::default();
        let mut file = Vec::new();
        // This run outlasts the eviction of later ones.
        accept(&mut history, JobId(0), JobOptions::default());
        for id in (1..=300).map(|number| JobId(4 * number)) {
            if id.0 == 1200 {
                end(&mut history, JobId(0), JobOutcome::default());
            }
            for has_ended in [false, true] {
                if has_ended {
                    let output = vec![b'a'; rng.usize(..max_output)];
                    end(&mut history, id, JobOutcome { output, ..JobOutcome::default() });
                } else {
                    accept(&mut history, id, JobOptions::default());
                }
                let content = history.flush().unwrap();
                match written.update(&content) {
                    Some(lines) => {
                        assert!(lines.len() < 4096, "{}", lines.len());
                        file.extend(lines);
                    }
                    None => assert!(std::mem::replace(&mut file, content).is_empty()),
                }
            }
            if id.0 % 200 == 0 {
                let stored;
                (stored, written) = read_file(&file).unwrap();
                assert_eq!(stored, history.own);
            }
        }
        history.set_primary_key(Some(2));
        assert_eq!(written.update(&history.flush().unwrap()), None);
    }
}

#[test]
fn large_response_is_not_repeated_while_its_stream_may_be_under_way() {
    let member = TestMember::with(&["a"]);
    let params = SurveyParams { members: vec![name("a")], selected: Vec::new(), request: all_runs() };
    let (_, query) = Survey::new(params, KEY, &member.members).0.tick(&member.members, member.now).remove(0);
    let mut history = empty();
    for _ in 0..2 {
        assert_eq!(
            history.handle_request(&query, member.members.config(), member.now).unwrap().stream_deadline,
            None
        );
    }
    (0..20).for_each(|number| accept(&mut history, JobId(4 * number), JobOptions::default()));
    assert!(
        history
            .handle_request(&query, member.members.config(), member.now)
            .unwrap()
            .stream_deadline
            .is_some()
    );
    assert!(history.handle_request(&query, member.members.config(), member.now + MS(500)).is_none());
    assert!(history.handle_request(&query, member.members.config(), member.now + STREAM_PAUSE).is_some());
}

/// A tenth of the members never respond. For another tenth, the first query is lost.
#[test]
fn survey_of_1000_members_ends_within_five_seconds_and_stays_below_the_limit_of_streams() {
    const ROUND_TRIP: Duration = Duration::from_millis(20);
    let names: Vec<String> = (0..1000).map(|number| format!("m{number}")).collect();
    let mut member = TestMember::alone();
    names.iter().for_each(|node| member.alive(node, 1));
    let params = SurveyParams {
        members: names.iter().map(name).collect(),
        selected: Vec::new(),
        request: request_for(RunSelection::Outline),
    };
    let (mut survey, plan) = Survey::new(params, KEY, &member.members);
    assert_eq!(plan.asked.len(), 1000);
    let mut now = member.now;
    let mut asked = std::collections::BTreeSet::new();
    let mut responses = 0;
    while !survey.is_done() {
        let queries = survey.tick(&member.members, now);
        assert!(queries.len() < 128 && now < member.now + S(5), "{} queries at {now}", queries.len());
        now += ROUND_TRIP;
        for (to, _) in queries {
            let is_first = asked.insert(to.clone());
            let is_lost = to.as_bytes().ends_with(b"0") || is_first && to.as_bytes().ends_with(b"1");
            if !is_lost {
                assert!(survey.accept_response(&to) && !survey.accept_response(&to));
                responses += 1;
            }
        }
    }
    assert_eq!(responses, 900);
}

#[test]
fn short_job_is_written_only_at_its_end_unless_it_reboots() {
    let later = Moment::ZERO + STORE_DELAY;
    let mut target = empty();
    accept(&mut target, RUN, JobOptions { check: Some("web".into()), ..JobOptions::default() });
    end(&mut target, RUN, JobOutcome::default());
    target.record_job(JobNote::CheckAccepted(CHECK_JOB), &name("a"), S(0), Moment::ZERO);
    assert_eq!(target.next_deadline(), later);
    target.record_job(JobNote::CheckEnded(CHECK_JOB, JobOutcome::default()), &name("a"), S(0), Moment::ZERO);
    assert_eq!(target.next_deadline(), Moment::ZERO);

    let mut caller = empty();
    begin(&mut caller, RUN, vec![name("a")]);
    accept(&mut caller, RUN, JobOptions::default());
    end(&mut caller, RUN, JobOutcome::default());
    assert_eq!(caller.next_deadline(), later);
    // A stopping agent flushes the history without waiting for the write delay.
    assert_eq!(decode_file(&caller.flush().unwrap()).unwrap().entries.len(), 2);

    let mut rebooting = empty();
    accept(&mut rebooting, RUN, JobOptions { reboot: true, ..JobOptions::default() });
    assert_eq!(rebooting.next_deadline(), Moment::ZERO);
}
