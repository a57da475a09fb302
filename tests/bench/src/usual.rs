//! The figures of a usual setup. Unlike in the other scenarios, each agent has a key, a snapshot and an event handler.

use crate::cluster::{Agent, Cluster, NAME_PLACEHOLDER, Outcome, Program, TIMEOUT, with_folder};
use crate::scenarios::{Figure, KEY_FLAG, median, median_megabytes, ms, start_and_settle, time_to_detect};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Size of the cluster for events. With more members, the handlers would mostly wait for the cores of this one machine.
const EVENT_MEMBERS: usize = 10;
const EVENTS: u64 = 9;

pub fn measure(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    let mut figures = with_usual_setup(program, |program, folder| {
        let cluster = start_and_settle(program, EVENT_MEMBERS)?;
        let time = |flag| time_events(program, &cluster, folder, flag);
        Ok(vec![
            (
                "usual setup: `serf event` has run the handlers of ten members after (ms)",
                time("-coalesce=true")?,
            ),
            ("usual setup: the same with `-coalesce=false` (ms)", time("-coalesce=false")?),
            ("usual setup: memory of each of these agents (MB)", median_megabytes(&cluster)?),
        ])
    })?;
    let detect = |end| with_usual_setup(program, |program, _| time_to_detect(program, members, 1, end));
    figures.push(("usual setup: killed agent listed as failed by all after (s)", detect(Agent::kill)?));
    figures.push(("usual setup: silent host listed as failed by all after (s)", detect(Agent::pause)?));
    Ok(figures)
}

/// Passes the flags and a new folder to `run`. The handler appends one byte to the file `handled` in that folder.
fn with_usual_setup<T>(program: &Program, run: impl FnOnce(&Program, &Path) -> Outcome<T>) -> Outcome<T> {
    with_folder(|folder| {
        let mut flags = program.flags.clone();
        flags.push(KEY_FLAG.into());
        flags.push(format!("-snapshot={}/{NAME_PLACEHOLDER}", folder.display()));
        flags.push(format!("-event-handler=user=echo >> '{}/handled'", folder.display()));
        run(&Program { path: program.path.clone(), flags }, folder)
    })
}

/// Returns the median time from the start of `serf event` until the last handler has run, in milliseconds.
fn time_events(program: &Program, cluster: &Cluster, folder: &Path, flag: &str) -> Outcome<f64> {
    let handled = folder.join("handled");
    let mut times = Vec::new();
    for number in 0..EVENTS {
        // The varying pause avoids synchronization with the gossip interval.
        thread::sleep(Duration::from_millis(1500 + 37 * number));
        fs::write(&handled, "")?;
        let mut command = Command::new(&program.path);
        command.args([
            "event",
            &format!("-rpc-addr={}", cluster.agents[0].rpc()),
            flag,
            &format!("event-{number}"),
        ]);
        let start = Instant::now();
        command.stdout(Stdio::null()).status()?;
        while fs::read(&handled)?.len() < EVENT_MEMBERS {
            if start.elapsed() > TIMEOUT {
                return Err("an event has not reached all handlers".into());
            }
            thread::sleep(Duration::from_micros(500));
        }
        times.push(ms(start.elapsed()));
    }
    Ok(median(times))
}
