//! The measurements. Lower figures are better unless their name states otherwise.

use crate::cluster::{Agent, Cluster, Outcome, Program, TIMEOUT, loopback_bytes, time_to_start};
use serf::rpc::record::QueryCall;
use serf::rpc::{Client, ClientError, QueryAnswer, Record};
use std::collections::BTreeMap;
use std::io;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

/// The name and the value of a figure.
pub type Figure = (&'static str, f64);

/// A name for the command line, and the function that measures a program in a cluster of this size.
pub type Scenario = (&'static str, fn(&Program, usize) -> Outcome<Vec<Figure>>);

/// All measurements.
pub const SCENARIOS: &[Scenario] = &[
    ("usual", crate::usual::measure),
    ("size", size),
    ("start", start),
    ("join", join),
    ("idle", idle),
    ("traffic", traffic),
    ("event", event),
    ("burst", burst),
    ("rate", rate),
    ("query", query),
    ("fail", fail),
    ("leave", leave),
    ("rpc", rpc),
];

pub const KEY_FLAG: &str = "-encrypt=MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// Time after the start of a cluster before a measurement begins.
const SETTLE: Duration = Duration::from_secs(5);

pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

pub fn start_and_settle(program: &Program, members: usize) -> Outcome<Cluster> {
    let cluster = Cluster::start(program, members)?;
    thread::sleep(SETTLE);
    Ok(cluster)
}

/// Returns the median.
pub fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Returns the median of the resident memory of the agents.
pub fn median_megabytes(cluster: &Cluster) -> Outcome<f64> {
    let resident = cluster.agents.iter().map(Agent::resident).collect::<Outcome<Vec<_>>>()?;
    Ok(median(resident) / 1e6)
}

fn size(program: &Program, _: usize) -> Outcome<Vec<Figure>> {
    Ok(vec![("size of the program (MB)", std::fs::metadata(&program.path)?.len() as f64 / 1e6)])
}

fn start(program: &Program, _: usize) -> Outcome<Vec<Figure>> {
    let times = (0..10).map(|_| time_to_start(program).map(ms)).collect::<Outcome<Vec<_>>>()?;
    Ok(vec![("agent start: RPC replies after (ms)", median(times))])
}

/// A single time varies tenfold, depending on whether a member misses a broadcast and has to wait for gossip or a
/// sync. The median lies in the gap between these cases, and a few slow starts dominate the arithmetic mean. The result
/// is therefore the geometric mean of many starts.
fn join(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    const MEASURED: Duration = Duration::from_secs(30);
    let start = Instant::now();
    let mut logarithms = Vec::new();
    while start.elapsed() < MEASURED {
        logarithms.push(ms(Cluster::start(program, members)?.joined).ln());
    }
    let mean = (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp();
    Ok(vec![("all agents start together: every member lists all others after (ms)", mean)])
}

fn idle(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    const MEASURED: Duration = Duration::from_secs(30);
    let mut cluster = start_and_settle(program, members)?;
    cluster.clients.clear();
    let before = cluster.cpu()?;
    thread::sleep(MEASURED);
    let cpu = (cluster.cpu()? - before) / MEASURED.as_secs_f64() * 60.0 / members as f64;
    Ok(vec![
        ("idle agent: CPU time per minute (ms)", cpu * 1e3),
        ("idle agent: memory (MB)", median_megabytes(&cluster)?),
    ])
}

/// Measures the IP bytes of an idle member. The cluster has a key, because encryption makes each packet longer.
fn traffic(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    /// Time in which the gossip about the joins ends.
    const WARM_UP: Duration = Duration::from_secs(30);
    const MEASURED: Duration = Duration::from_secs(60);
    let flags = program.flags.iter().cloned().chain([KEY_FLAG.into()]).collect();
    let mut cluster = Cluster::start(&Program { path: program.path.clone(), flags }, members)?;
    cluster.clients.clear();
    thread::sleep(WARM_UP);
    let before = loopback_bytes()?;
    thread::sleep(MEASURED);
    // Each byte is sent by one member, and received by another.
    let rate = 2.0 * (loopback_bytes()? - before) / MEASURED.as_secs_f64() / members as f64;
    Ok(vec![("idle agent with a key: sent and received (bytes per second)", rate)])
}

/// Receives user events from all agents over RPC.
struct EventReceiver {
    delivered: Receiver<(String, Instant)>,
    by_name: BTreeMap<String, Vec<Instant>>,
}

impl EventReceiver {
    fn of(cluster: &Cluster) -> Outcome<EventReceiver> {
        let (sender, delivered) = channel();
        for agent in &cluster.agents {
            let mut client = agent.client()?;
            let sender = sender.clone();
            client.stream("user")?;
            thread::spawn(move || {
                // Ends when the agent exits or the receiver is dropped.
                while let Ok(Some((_, record))) = client.next_record(None) {
                    let Record::User(event) = record else { continue };
                    if sender.send((event.name.to_string(), Instant::now())).is_err() {
                        return;
                    }
                }
            });
        }
        Ok(EventReceiver { delivered, by_name: BTreeMap::new() })
    }

    /// Waits until an event has been delivered this number of times, or until the deadline.
    fn wait_for(&mut self, name: &str, times: usize, deadline: Instant) {
        while self.by_name.get(name).map_or(0, Vec::len) < times {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok((name, at)) = self.delivered.recv_timeout(left) else { return };
            self.by_name.entry(name).or_default().push(at);
        }
    }

    /// Returns the number of deliveries of events whose names have this prefix.
    fn deliveries(&self, prefix: &str) -> usize {
        self.by_name.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, at)| at.len()).sum()
    }
}

fn event(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    let mut cluster = start_and_settle(program, members)?;
    let mut receiver = EventReceiver::of(&cluster)?;
    let mut half = Vec::new();
    let mut p99 = Vec::new();
    let mut all = Vec::new();
    for number in 0..20 {
        // The varying pause avoids synchronization with the gossip interval.
        thread::sleep(Duration::from_millis(150 + 37 * number % 200));
        let name = format!("event-{number}");
        let sent = Instant::now();
        cluster.clients[0].event(&name, b"payload", false)?;
        receiver.wait_for(&name, members, sent + TIMEOUT / 6);
        let mut times: Vec<Duration> =
            receiver.by_name.get(&name).into_iter().flatten().map(|at| at.duration_since(sent)).collect();
        times.sort();
        let share = |of: usize| times.get((members * of).div_ceil(100) - 1).copied().map(ms);
        for (share, figures) in [(share(50), &mut half), (share(99), &mut p99), (share(100), &mut all)] {
            figures.push(share.unwrap_or(f64::INFINITY));
        }
    }
    Ok(vec![
        ("event: received by 50 % of the members after (ms)", median(half)),
        ("event: received by 99 % of the members after (ms)", median(p99)),
        ("event: received by all members after, worst of 20 (ms)", all.into_iter().fold(0.0, f64::max)),
    ])
}

fn burst(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    const EVENTS: usize = 2_000;
    let mut cluster = start_and_settle(program, members)?;
    let mut receiver = EventReceiver::of(&cluster)?;
    let start = Instant::now();
    for number in 0..EVENTS {
        cluster.clients[0].event(format!("burst-{number}"), b"payload", false)?;
    }
    let mut delivered = 0;
    let mut last = start;
    // Ends when all events are delivered, or after 10 seconds without a delivery.
    while delivered < EVENTS * members && last.elapsed() < Duration::from_secs(10) {
        receiver.wait_for("", 1, Instant::now() + Duration::from_millis(100));
        let now = receiver.deliveries("burst-");
        if now > delivered {
            delivered = now;
            last = Instant::now();
        }
    }
    let lost = (EVENTS * members - delivered) as f64 / (EVENTS * members) as f64;
    Ok(vec![
        ("2,000 events at once: lost deliveries (%)", lost * 100.0),
        ("2,000 events at once: last delivery after (s)", last.duration_since(start).as_secs_f64()),
        ("2,000 events at once: memory afterwards (MB)", median_megabytes(&cluster)?),
    ])
}

fn rate(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    const EVENTS_PER_SECOND: f64 = 100.0;
    const MEASURED: Duration = Duration::from_secs(8);
    let mut cluster = start_and_settle(program, members)?;
    let before = cluster.cpu()?;
    let start = Instant::now();
    let mut sent = 0_usize;
    while start.elapsed() < MEASURED {
        cluster.clients[0].event(format!("rate-{sent}"), b"payload", false)?;
        sent += 1;
        let next = start + Duration::from_secs_f64(sent as f64 / EVENTS_PER_SECOND);
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    thread::sleep(Duration::from_secs(1));
    let cpu = (cluster.cpu()? - before) * 1e6 / (sent * members) as f64;
    Ok(vec![("100 events per second: CPU time per delivery (µs)", cpu)])
}

fn query(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    let mut cluster = start_and_settle(program, members)?;
    let mut all = Vec::new();
    let mut missing = 0;
    for number in 0..10_u64 {
        thread::sleep(Duration::from_millis(150 + 37 * number % 200));
        let call = QueryCall { name: "bench".into(), request_ack: true, ..QueryCall::default() };
        let start = Instant::now();
        let mut acks = 0;
        let mut last = None;
        for answer in cluster.clients[0].ask(&call, Some(TIMEOUT))? {
            match answer? {
                QueryAnswer::Ack { .. } => (acks, last) = (acks + 1, Some(start.elapsed())),
                QueryAnswer::Response { .. } => {}
                QueryAnswer::Done => break,
            }
        }
        missing += members.saturating_sub(acks);
        all.extend(last.filter(|_| acks >= members).map(ms));
    }
    Ok(vec![
        ("query: confirmed by all members after (ms)", median(all)),
        ("ten queries: missing confirmations", missing as f64),
    ])
}

/// Returns the time until all other agents list `gone` agents as failed after `end` was called with them.
///
/// A single time varies by a second, depending on when the first probe happens to reach the agent. The result is
/// therefore the mean of several failures in a row, which together remove a tenth of a cluster of 50.
pub fn time_to_detect(
    program: &Program,
    members: usize,
    gone: usize,
    end: fn(&mut Agent) -> io::Result<()>,
) -> Outcome<f64> {
    let mut cluster = start_and_settle(program, members)?;
    let rounds = (members / 10 / gone).clamp(1, 10);
    let start = Instant::now();
    for failed in (1..=rounds).map(|round| round * gone) {
        let ended: Vec<usize> = (members - failed..members).collect();
        cluster.agents[members - failed..][..gone].iter_mut().try_for_each(end)?;
        cluster.wait(
            "all other agents list the failed ones",
            |count| count("failed") == Some(failed),
            &ended,
        )?;
    }
    Ok(start.elapsed().as_secs_f64() / rounds as f64)
}

fn fail(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    Ok(vec![
        (
            "killed agent: listed as failed by all members after (s)",
            time_to_detect(program, members, 1, Agent::kill)?,
        ),
        (
            "silent host: listed as failed by all members after (s)",
            time_to_detect(program, members, 1, Agent::pause)?,
        ),
        (
            "4 silent hosts of 6: listed as failed by the others after (s)",
            time_to_detect(program, 6, 4, Agent::pause)?,
        ),
    ])
}

fn leave(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    let mut cluster = start_and_settle(program, members)?;
    let last = members - 1;
    let mut command = Command::new(&program.path);
    command.args(["leave".to_string(), format!("-rpc-addr={}", cluster.agents[last].rpc())]);
    let start = Instant::now();
    let mut leaving = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let call = thread::spawn(move || leaving.wait().map(|_| start.elapsed()));
    cluster.wait("all other agents list the member as left", |count| count("left") == Some(1), &[last])?;
    let known = start.elapsed();
    let call = call.join().map_err(|_| "the thread of the leave command panicked")??;
    Ok(vec![
        ("leave: the command returns after (ms)", ms(call)),
        ("leave: listed as left by all members after (ms)", ms(known)),
    ])
}

fn rpc(program: &Program, members: usize) -> Outcome<Vec<Figure>> {
    let mut cluster = start_and_settle(program, members)?;
    let stats = cpu_per_call(&mut cluster, |client, _| client.stats().map(drop))?;
    let event = cpu_per_call(&mut cluster, |client, number| {
        client.event(format!("rpc-{number}"), b"payload", false)
    })?;
    Ok(vec![("`stats`: CPU a call (µs)", stats), ("`event`: CPU a call (µs)", event)])
}

/// Calls an agent repeatedly for 4 seconds, and returns the processor time for each call, in microseconds.
fn cpu_per_call(
    cluster: &mut Cluster,
    call: impl Fn(&mut Client, u32) -> Result<(), ClientError>,
) -> Outcome<f64> {
    let before = cluster.agents[0].cpu()?;
    let start = Instant::now();
    let mut calls = 0;
    while start.elapsed() < Duration::from_secs(4) {
        call(&mut cluster.clients[0], calls)?;
        calls += 1;
    }
    Ok((cluster.agents[0].cpu()? - before) * 1e6 / f64::from(calls))
}
