//! Measures `serf run` and `serf query` as commands, beside the time that their scripts need without Serf.

use crate::cluster::{Cluster, Outcome, Program};
use crate::scenarios::{Figure, median};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const MEMBERS: usize = 50;
const ROUNDS: usize = 31;
const SCRIPT: &str = "uptime";

/// Starts the commands at once, and returns the milliseconds until all have succeeded.
fn time(commands: impl IntoIterator<Item = Command>) -> Outcome<f64> {
    let start = Instant::now();
    let spawn = |mut command: Command| command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    for child in commands.into_iter().map(spawn).collect::<Result<Vec<_>, _>>()? {
        let output = child.wait_with_output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() || !printed.contains("load average") {
            return Err(format!("a command has ended with {}: {printed}", output.status).into());
        }
    }
    Ok(start.elapsed().as_secs_f64() * 1000.0)
}

pub fn measure(program: &Program) -> Outcome<Vec<Figure>> {
    let flags = vec![format!("-event-handler=query:uptime={SCRIPT}")];
    let program = Program { path: program.path.clone(), flags };
    let start = |members| -> Outcome<Cluster> {
        let cluster = Cluster::start(&program, members)?;
        // The gossip about the joins ends in this time.
        std::thread::sleep(Duration::from_secs(3));
        Ok(cluster)
    };
    let ask = |cluster: &Cluster, verb: &str| {
        let mut command = Command::new(&program.path);
        command.args([verb, &format!("-rpc-addr={}", cluster.agents[0].rpc()), "uptime"]);
        time([command])
    };
    let shell = |_| {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT]);
        command
    };
    let cluster = start(MEMBERS)?;
    let mut times = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        times[0].push(time((0..MEMBERS).map(shell))?);
        times[1].push(ask(&cluster, "run")?);
        times[2].push(ask(&cluster, "query")?);
    }
    drop(cluster);
    let [local, run, query] = times.map(median);
    let cluster = start(4)?;
    // An agent spaces its broadcasts by 50 ms if they follow each other closely, which the first figure leaves out.
    let ask_after = |pause| {
        std::thread::sleep(Duration::from_millis(pause));
        ask(&cluster, "query")
    };
    let small = median((0..ROUNDS).map(|_| ask_after(100)).collect::<Outcome<_>>()?);
    let in_loop = median((0..ROUNDS).map(|_| ask_after(0)).collect::<Outcome<_>>()?);
    Ok(vec![
        ("`uptime` 50 times without Serf (ms)", local),
        ("`serf run uptime` on 50 members (ms)", run),
        ("`serf run uptime` on 50 members, relative to the time without Serf", run / local),
        ("`serf query uptime` on 50 members (ms)", query),
        ("`serf query uptime` on 4 members (ms)", small),
        ("the same in a loop without pauses (ms)", in_loop),
    ])
}
