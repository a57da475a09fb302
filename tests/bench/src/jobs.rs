//! Measures `serf jobs` as a command, in clusters in which each real member has a record of as many runs as the list
//! shows, and each simulated member has the outline of a full record.

use crate::cluster::{Agent, Cluster, Outcome, Program};
use crate::crowd::{self, Crowd};
use crate::scenarios::{Figure, median};
use serf::model::{
    CallerPart, HistoryEntry, HistoryStorage, JobId, JobOutcome, MemberHistory, ResultGroup, RunLabel,
    RunPart, TargetPart, TargetStep, Text,
};
use serf::runs::history::payload::encode_response;
use serf::runs::outline_entries;
use std::process::Command;
use std::time::{Duration, Instant};

const MEMBERS: usize = 50;
const CROWD: u32 = 1000;
const RUNS: u32 = 20;
/// Number of runs in the record of a simulated member.
const RECORDED_RUNS: u32 = 256;
const ROUNDS: usize = 11;

/// Runs a command of the program, and returns its output if it succeeds.
fn ask(program: &Program, agent: &Agent, verb: &str, arguments: &[&str]) -> Outcome<String> {
    let rpc = format!("-rpc-addr={}", agent.rpc());
    let output = Command::new(&program.path).args([verb, &rpc]).args(arguments).output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        let last_line = printed.lines().last().unwrap_or_default();
        return Err(format!("`serf {verb}` has ended with {}: {error}{last_line:.300}", output.status).into());
    }
    Ok(printed)
}

/// Returns the median time of `serf jobs`, in milliseconds. It has to list all runs, each with all targets.
fn time_listing(program: &Program, agent: &Agent, targets: usize) -> Outcome<f64> {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let start = Instant::now();
        let printed = ask(program, agent, "jobs", &[])?;
        times.push(start.elapsed().as_secs_f64() * 1000.0);
        if printed.matches(&format!("{targets} of {targets} members succeeded")).count() != RUNS as usize {
            return Err(format!("the list is incomplete: {printed:.1000}").into());
        }
    }
    Ok(median(times))
}

/// Returns the response of a simulated member. The first member has started all runs, on all simulated members.
/// A member has only one response, so that serves both requests of the command.
fn simulated_history(number: u32) -> Vec<u8> {
    let mut entries = Vec::new();
    for run in 1..=RECORDED_RUNS {
        let label = RunLabel {
            id: JobId(4 * run),
            date: Duration::from_secs(1_800_000_000 + u64::from(run)),
            handler: "deploy".into(),
            payload: "v1.2.3".into(),
            is_payload_cut: false,
            caller: Text::from(&crowd::name(1)),
            user: Some("root".into()),
        };
        let mut add = |part| {
            entries.push(HistoryEntry { label: label.clone(), is_running: false, part });
        };
        if number == 1 {
            let members = (1..CROWD).map(|target| Text::from(&crowd::name(target))).collect();
            let results = vec![ResultGroup { outcome: JobOutcome::default(), members }];
            add(RunPart::Caller(CallerPart { results, ..CallerPart::default() }));
        }
        add(RunPart::Target(TargetPart {
            name: Text::from(&crowd::name(number)),
            step: TargetStep::Done,
            boot: Some(u64::MAX),
            ..TargetPart::default()
        }));
    }
    let outline = outline_entries(&entries);
    entries.retain(|entry| entry.label.id.0 > 4 * (RECORDED_RUNS - RUNS));
    encode_response(&MemberHistory {
        entries,
        outline,
        storage: HistoryStorage::File,
        ..MemberHistory::default()
    })
}

pub fn measure(program: &Program) -> Outcome<Vec<Figure>> {
    let flags = vec!["-event-handler=query:deploy=true".into()];
    let program = Program { path: program.path.clone(), flags };
    let cluster = Cluster::start(&program, MEMBERS)?;
    for _ in 0..RUNS {
        ask(&program, &cluster.agents[0], "run", &["deploy", "v1.2.3"])?;
    }
    let small = time_listing(&program, &cluster.agents[1], MEMBERS)?;
    drop(cluster);

    let crowd = Crowd::start(&program, crowd::HOST, CROWD, crowd::PORT, |_| Vec::new())?;
    crowd.set_histories(simulated_history);
    let large = time_listing(&program, &crowd.agent, CROWD as usize - 1)?;
    Ok(vec![
        ("`serf jobs` with 20 runs on 50 members (ms)", small),
        ("agent among 1000: `serf jobs` with 20 runs on all members (ms)", large),
    ])
}
