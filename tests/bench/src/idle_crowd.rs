//! Measures the memory and the traffic of an idle agent with a snapshot, in a large cluster in which members have failed.

use crate::cluster::{Outcome, Program, TIMEOUT, loopback_bytes, with_folder};
use crate::crowd::{Crowd, HOST, PORT};
use crate::scenarios::Figure;
use std::thread;
use std::time::{Duration, Instant};

/// Time after the failures until the measurement begins. The agent gossips to failed members for 30 seconds.
const SETTLING_TIME: Duration = Duration::from_secs(60);
/// Duration of the measurement. It covers ten syncs, whose sizes vary.
const MEASURED: Duration = Duration::from_secs(300);
/// Pause between two failures, so that no dead message is dropped.
const FAILURE_INTERVAL: Duration = Duration::from_millis(5);

pub fn measure(program: &Program, members: u32, failed: u32) -> Outcome<Vec<Figure>> {
    with_folder(|folder| {
        let flags = vec![format!("-snapshot={}", folder.join("snapshot").display())];
        measure_agent(&Program { path: program.path.clone(), flags }, members, failed)
    })
}

fn measure_agent(program: &Program, members: u32, failed: u32) -> Outcome<Vec<Figure>> {
    let crowd = Crowd::start(program, HOST, members, PORT, |_| vec!["role=web".into()])?;
    crowd.start_pinging();
    let agent_addr = format!("{HOST}:{}", PORT + 1).parse()?;
    for number in members - failed..members {
        crowd.fail(number, agent_addr)?;
        thread::sleep(FAILURE_INTERVAL);
    }
    let start = Instant::now();
    while count_failed(&crowd)? != failed {
        if start.elapsed() > 2 * TIMEOUT {
            return Err(format!("the agent lists {} members as failed", count_failed(&crowd)?).into());
        }
        thread::sleep(Duration::from_secs(1));
    }
    thread::sleep(SETTLING_TIME);
    let before = loopback_bytes()?;
    thread::sleep(MEASURED);
    let traffic = (loopback_bytes()? - before) / MEASURED.as_secs_f64();
    Ok(vec![("memory (MB)", crowd.agent.resident()? / 1e6), ("idle traffic (bytes per second)", traffic)])
}

fn count_failed(crowd: &Crowd) -> Outcome<u32> {
    let stats = crowd.agent.client()?.stats()?;
    let count =
        stats.get("serf").and_then(|serf| serf.get(&b"failed"[..])).ok_or("no count of failed members")?;
    Ok(count.to_lossy().parse()?)
}
