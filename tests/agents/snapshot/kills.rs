//! Agents that are killed at random moments.

use super::{Files, check_rejoined, check_snapshot};
use crate::harness::machine::{stall_since, start_stall_detector};
use crate::harness::notes::{note, note_skipped};
use crate::harness::rpc::{client, counter};
use crate::harness::{
    Agent, Network, Signal, check_statuses, is_long_run, poll_until, soon, wait_until, within,
};
use std::fs;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// An event that was delivered less than this time before the kill may be delivered again after the restart.
const REPEAT_WINDOW: Duration = Duration::from_millis(500);

/// Size in bytes above which the agent compacts its snapshot.
const COMPACTION_SIZE: usize = 160 * 1024;

/// Maximum time until the compaction starts.
const MAX_COMPACTION_DELAY: Duration = Duration::from_secs(20);

/// Sends events through an agent until the value is dropped.
struct Sender {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicUsize>,
    /// Number of events after which the thread waits.
    limit: Arc<AtomicUsize>,
    thread: Option<thread::JoinHandle<()>>,
}

impl Sender {
    fn new(agent: &Agent) -> Sender {
        let stop = Arc::<AtomicBool>::default();
        let sent = Arc::<AtomicUsize>::default();
        let limit = Arc::new(AtomicUsize::new(usize::MAX));
        let allowed = Arc::clone(&limit);
        let ended = Arc::clone(&stop);
        let count = Arc::clone(&sent);
        let mut client = client(agent);
        let thread = thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                if count.load(Ordering::Relaxed) < allowed.load(Ordering::Relaxed) {
                    let n = count.fetch_add(1, Ordering::Relaxed);
                    client
                        .event("talk", n.to_string().as_bytes(), false)
                        .expect("the agent accepts the event");
                }
                poll_until(Duration::from_millis(40), || ended.load(Ordering::Relaxed));
            }
        });
        Sender { stop, sent, limit, thread: Some(thread) }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[test]
fn agent_killed_at_random_rejoins_without_repeating_old_events() {
    let rounds = if is_long_run() { 200 } else { 20 };
    start_stall_detector();
    let seed = u64::from(std::process::id());
    let mut rng = fastrand::Rng::with_seed(seed);
    let net = Network::claim();
    let files = Files::new();
    let [n1, n2] = net.cluster(["n1", "n2"]);
    let spec = files.configure(net.agent("phoenix", 3));
    let visitor = net.agent("visitor", 4).join(net.gossip(1));
    let all = [("n1", "alive"), ("n2", "alive"), ("phoenix", "alive")];
    let mut phoenix = spec.clone().join(net.gossip(1)).start();
    wait_until(soon(), "the three agents agree", || check_statuses(&[&n1, &n2, &phoenix], &all));
    wait_until(soon(), "the snapshot contains the members", || {
        files.check_line(&format!("alive: n2 {}", net.gossip(2)))
    });
    let sender = Sender::new(&n2);

    let mut other_member = None::<Agent>;
    let mut in_window = 0;
    let mut stalled_rounds = 0;
    for round in 0..rounds {
        // In each round, another member joins, leaves or fails.
        match other_member.take() {
            None => other_member = Some(visitor.spawn()),
            Some(mut agent) => {
                if agent.is_running() && rng.bool() {
                    agent.signal(Signal::Interrupt);
                    other_member = Some(agent);
                } else {
                    agent.kill();
                }
            }
        }
        let start = Instant::now();
        let before = files.delivered_events();
        poll_until(REPEAT_WINDOW + Duration::from_millis(rng.u64(0..700)), || false);
        phoenix.kill();
        // During a stall of the machine, the agent could not write its snapshot, so repeated events are acceptable.
        let was_stalled = stall_since(start).is_some();
        stalled_rounds += usize::from(was_stalled);
        // Handlers may still be writing events that were delivered just before the kill.
        let at_kill = files.delivered_events();
        check_snapshot(&files.snapshot()).unwrap_or_else(|e| panic!("round {round} of seed {seed}: {e}"));

        phoenix = spec.start();
        let what = format!("the agent rejoins in round {round} with seed {seed}");
        wait_until(within(30), &what, || check_rejoined(&phoenix));
        wait_until(within(30), &what, || check_statuses(&[&n1, &n2, &phoenix], &all));
        let sent = sender.sent.load(Ordering::Relaxed);
        // On a busy machine, the handler is slower than the sender, so its backlog would grow with each round.
        sender.limit.store(sent + 5, Ordering::Relaxed);
        wait_until(within(30), "the agent receives new events", || {
            let latest =
                files.delivered_events().iter().filter_map(|l| l.rsplit(' ').next()?.parse().ok()).max();
            if latest >= Some(sent) { Ok(()) } else { Err(format!("{latest:?} of {sent}")) }
        });
        sender.limit.store(usize::MAX, Ordering::Relaxed);
        let since = files.delivered_events().split_off(at_kill.len());
        let repeated: Vec<&String> = since.iter().filter(|event| before.contains(event)).collect();
        assert!(
            repeated.is_empty() || was_stalled,
            "round {round} of seed {seed}: {repeated:?} were delivered again\n{}",
            phoenix.log()
        );
        in_window += since.iter().filter(|event| at_kill.contains(event)).count();
        assert_eq!(counter(&phoenix, "snapshot_news_superseded"), 0);
    }
    if stalled_rounds == rounds {
        note_skipped("the check for repeated events, because the machine stalled in every round");
    }
    let delivered_events = files.delivered_events();
    note(&format!(
        "{rounds} kills ({stalled_rounds} after a stall), {} delivered events, {in_window} of them repeated \
         within {REPEAT_WINDOW:?} of a kill",
        delivered_events.len()
    ));
    assert!(delivered_events.len() > rounds * 5, "only {} events were delivered", delivered_events.len());
}

/// Fills the snapshot up to the size at which the agent compacts it, and kills the agent during or shortly after the
/// compaction. The snapshot must be valid in both cases.
#[test]
fn agent_killed_during_snapshot_compaction_rejoins() {
    let rounds = if is_long_run() { 100 } else { 8 };
    let mut rng = fastrand::Rng::with_seed(u64::from(std::process::id()));
    let net = Network::claim();
    let files = Files::new();
    let [n1, n2] = net.cluster(["n1", "n2"]);
    let spec = files.configure(net.agent("phoenix", 3));
    let all = [("n1", "alive"), ("n2", "alive"), ("phoenix", "alive")];
    let mut phoenix = spec.clone().join(net.gossip(1)).start();
    wait_until(soon(), "the three agents agree", || check_statuses(&[&n1, &n2, &phoenix], &all));
    let line = format!("alive: n2 {}", net.gossip(2));
    wait_until(soon(), "the snapshot contains the members", || files.check_line(&line));
    let path = files.snapshot();
    let new = files.snapshot().with_extension("snapshot.serf-new");
    let mut compacted = 0;
    let mut interrupted = 0;
    for round in 0..rounds {
        phoenix.kill();
        let lines = format!("{line}\n").repeat(COMPACTION_SIZE / line.len());
        let mut file = fs::File::options().append(true).open(&path).expect("the file opens");
        file.write_all(lines.as_bytes()).expect("the disk has free space");
        let mut short_lived = spec.spawn();
        // This loop polls without a pause, because the temporary file only exists for as long as the disk needs to
        // write it.
        let is_short = || fs::metadata(&path).is_ok_and(|m| m.len() < COMPACTION_SIZE as u64 / 2);
        let start = Instant::now();
        while !new.exists() && !is_short() && start.elapsed() < MAX_COMPACTION_DELAY {}
        if rng.bool() {
            poll_until(Duration::from_millis(rng.u64(0..4)), || false);
        }
        short_lived.kill();
        compacted += usize::from(is_short());
        interrupted += usize::from(new.exists());
        check_snapshot(&path).unwrap_or_else(|e| panic!("round {round}: {e}"));

        phoenix = spec.start();
        let what = format!("the agent rejoins in round {round}");
        wait_until(within(30), &what, || check_rejoined(&phoenix));
        wait_until(within(30), &what, || check_statuses(&[&n1, &n2, &phoenix], &all));
    }
    note(&format!("{rounds} kills: {compacted} after and {interrupted} during a compaction"));
    assert!(compacted + interrupted > 0, "the snapshot was compacted in none of {rounds} rounds");
    client(&n2).event("last", b"1", false).expect("the agent accepts the event");
    wait_until(soon(), "the agent receives new events", || files.check_last_event("last 1"));
}
