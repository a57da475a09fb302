//! Tests of scripts whose processes are slow to launch.

use super::*;
use std::cell::Cell;
use std::rc::Rc;

const LIMIT: Duration = Duration::from_secs(5);

/// Handle of a fake launch. Setting the cell to true completes the launch.
type Handle = Rc<Cell<bool>>;

fn begin(launches: &mut Launches<Handle>, id: &ScriptId, now: Moment) -> Result<Handle, StartError> {
    let handle = Handle::default();
    let launch = Launch::new(id.clone(), "script".into(), now + LIMIT);
    launches.begin(&launch, now, || Ok(Rc::clone(&handle))).map(|()| handle)
}

fn poll(launches: &mut Launches<Handle>, second: u64) -> String {
    let describe = |report: LaunchReport<()>| match report.outcome {
        LaunchOutcome::Started { took, .. } => format!("started, {took:?} more"),
        LaunchOutcome::Failed(error) => format!("{:?}", error.kind),
        LaunchOutcome::Unwanted(()) => "unwanted".into(),
    };
    let reports = launches.poll(Moment::ZERO + S(second), |handle| handle.get().then_some(Ok(())));
    reports.into_iter().map(describe).collect()
}

#[test]
fn launch_that_outlasts_its_limit_is_abandoned_unless_nothing_would_repeat_the_script() {
    let election = |script| ScriptId::Election("vip".into(), script);
    for (id, expected) in [
        (ScriptId::Handler(1), ["", "started, 9s more"]),
        (election(ElectionScript::Stop), ["", "started, 9s more"]),
        (election(ElectionScript::Start), ["Temporary", "unwanted"]),
        (ScriptId::Check("web".into(), None), ["Temporary", "unwanted"]),
        (ScriptId::Job(JobId(1), 0), ["Temporary", "unwanted"]),
    ] {
        let mut launches = Launches::default();
        let handle = begin(&mut launches, &id, Moment::ZERO).unwrap();
        assert_eq!(poll(&mut launches, 4), "");
        let at_limit = poll(&mut launches, 5);
        handle.set(true);
        assert_eq!([at_limit, poll(&mut launches, 9)], expected, "{id:?}");
        assert!(launches.is_empty());
    }
}

#[test]
fn abandoned_launch_blocks_the_next_one_only_after_its_limit() {
    let (mut launches, id) = (Launches::default(), ScriptId::Check("web".into(), None));
    begin(&mut launches, &id, Moment::ZERO).unwrap();
    assert!(launches.abandon(&id) && !launches.abandon(&id));
    begin(&mut launches, &id, Moment::ZERO).unwrap().set(true);
    assert_eq!(poll(&mut launches, 2), "started, 2s more");
    assert!(begin(&mut launches, &id, Moment::ZERO + LIMIT).is_err());
}

#[test]
fn reload_lets_the_launch_and_the_script_of_a_removed_handler_finish() {
    for is_launched in [false, true] {
        let mut bench = Bench::new(add_handler);
        bench.send("a", 0);
        assert_eq!(bench.tick(), "a");
        if is_launched {
            bench.confirm_launch();
        }
        bench.reload(|config| config.handlers.clear());
        assert_eq!((bench.tick(), bench.scripts.take_dropped_count()), ("".into(), 0));
        assert_eq!(bench.exit(0), "");
    }
}

#[test]
fn failed_launch_is_repeated_unless_a_reload_has_removed_the_handler() {
    for (is_removed, expected) in [(false, "a"), (true, "")] {
        let mut bench = Bench::new(add_handler);
        bench.send("a", 0);
        assert_eq!(bench.tick(), "a");
        bench.reload(|config| config.handlers.retain(|_| !is_removed));
        bench.fail_start(StartErrorKind::Temporary);
        bench.now += S(10);
        assert_eq!(bench.tick(), expected);
    }
}
