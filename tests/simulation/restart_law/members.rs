//! The law of restarts for the list of members. Members fail, leave and are removed, one after the other. Whichever
//! agents restart during whichever step, all agents list the same members with the same tags and ages as without the
//! restart, reap them at the same time, and run no handler twice. Only the ages may lag, by the time for which agents
//! were stopped.

use crate::chaos::run;
use crate::node::Node;
use crate::process::Pid;
use crate::seeds::runs;
use crate::setup::lan;
use crate::world::{Start, World};
use serf::membership::{Config, RESTORATION_TIMEOUT};
use serf::model::{Ceilings, MemberEventKind, Moment, NodeName, Status, Tags};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

const S: fn(u64) -> Duration = Duration::from_secs;
const MS: fn(u64) -> Duration = Duration::from_millis;

/// Time for which failed and left members stay listed.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Time within which all members list a crashed one as failed.
const DETECTION_TIME: Duration = Duration::from_secs(8);
/// Maximum difference between the listed age of a departure and the true one.
const AGE_TOLERANCE: Duration = Duration::from_secs(10);

/// Indexes of the hosts. The first one is the seed, and runs the commands.
const SEED: usize = 0;
const STAYS: usize = 1;
const FAILS: usize = 2;
const LEAVES: usize = 3;
const IS_FORCED_OUT: usize = 4;
const IS_PRUNED: usize = 5;
const JOINS_LATE: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Crash(usize),
    Leave(usize),
    ForceLeave(usize),
    Prune(usize),
    Join(usize),
}

const STEPS: [Step; 7] = [
    Step::Crash(FAILS),
    Step::Crash(IS_PRUNED),
    Step::Leave(LEAVES),
    Step::Crash(IS_FORCED_OUT),
    Step::ForceLeave(IS_FORCED_OUT),
    Step::Prune(IS_PRUNED),
    Step::Join(JOINS_LATE),
];

#[derive(Clone, Copy, Debug)]
enum Restart {
    /// One host is off during the step.
    OneAcross,
    /// One host restarts while the news of the step spreads.
    OneAfter,
    AllAfter,
    /// One host is off during the step, and all others restart before it returns.
    OneAcrossThenAll,
}

const RESTARTS: [Restart; 4] =
    [Restart::OneAcross, Restart::OneAfter, Restart::AllAfter, Restart::OneAcrossThenAll];
/// Number of consecutive seeds that combine each step with each kind of restart.
const COMBINATIONS: u64 = (STEPS.len() * RESTARTS.len()) as u64;
/// Distance between the seeds that run until all members are reaped, which takes several times as long as the others.
/// It has no common divisor with [`COMBINATIONS`], so that each combination has such runs.
const LONG_RUN_INTERVAL: u64 = 15;

/// Lines that a host loses from its snapshot, given by their start and the start of the line before them.
#[derive(Clone, Copy, Debug)]
struct Loss {
    previous_line: &'static str,
    line: &'static str,
}

/// Part of the steps that a run performs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    UntilRestart,
    UntilReaped,
}

struct Host {
    name: NodeName,
    addr: SocketAddr,
    /// Latest process, which may have ended.
    pid: Option<Pid>,
}

/// Entry that the lists must have for a member that has departed.
#[derive(Clone, Copy)]
struct Expected {
    /// `None` if the member was pruned.
    status: Option<Status>,
    since: Moment,
}

struct Trial {
    world: World,
    hosts: Vec<Host>,
    departed: BTreeMap<usize, Expected>,
    losses: &'static [Loss],
    /// Time by which ages may lag: from the first stop of an agent until the last start.
    downtime: Duration,
    first_stop: Moment,
    /// Times at which processes began to leave for a restart.
    leaves: BTreeMap<Pid, Moment>,
}

fn tags(host: usize) -> Tags {
    Tags::from_pairs([format!("host={host}")]).expect("a small tag")
}

impl Trial {
    /// Starts a cluster of all hosts before `JOINS_LATE`.
    fn new(seed: u64, config: Config, losses: &'static [Loss]) -> Trial {
        let host = |at: usize| Host {
            name: NodeName::new(format!("m{at}")).expect("a short name"),
            addr: SocketAddr::from(([10, 1, 0, 1 + at as u8], 7946)),
            pid: None,
        };
        let hosts = (0..=JOINS_LATE).map(host).collect();
        let mut trial = Trial {
            world: World::new(seed, config),
            hosts,
            departed: BTreeMap::new(),
            losses,
            downtime: Duration::ZERO,
            first_stop: Moment::NEVER,
            leaves: BTreeMap::new(),
        };
        trial.world.log = Some(Vec::new());
        (0..JOINS_LATE).for_each(|at| trial.start(at));
        trial.world.run_for(S(4));
        trial
    }

    fn pid(&self, at: usize) -> Pid {
        self.hosts[at].pid.expect("the host has started")
    }

    fn running(&self) -> Vec<usize> {
        let is_running = |pid: Pid| self.world.processes[pid].is_active();
        (0..self.hosts.len()).filter(|at| self.hosts[*at].pid.is_some_and(is_running)).collect()
    }

    /// Starts an agent with the files and settings of `serf init`.
    fn start(&mut self, at: usize) {
        self.start_with_seed(at, SEED);
    }

    fn start_with_seed(&mut self, at: usize, seed: usize) {
        let Host { name, addr, pid } = &self.hosts[at];
        if pid.is_some() {
            self.downtime = self.world.now.since(self.first_stop);
        }
        let snapshot = pid.map(|pid| self.read_snapshot(pid)).unwrap_or_default();
        let start = Start { tags: tags(at), snapshot, rejoins_after_leave: true, ..Start::default() };
        // The wall clock is wrong in another way at each start.
        self.world.config.ceilings = Ceilings::new(S(self.world.rng.u64(..3_000_000_000)));
        let pid = self.world.start_with(name, *addr, start);
        self.hosts[at].pid = Some(pid);
        self.world.start_retry_join(pid, vec![self.hosts[seed].addr]);
    }

    fn read_snapshot(&self, pid: Pid) -> Vec<u8> {
        let text = String::from_utf8_lossy(&self.world.processes[pid].snapshot);
        let mut kept = String::new();
        let mut previous = "";
        for line in text.split_inclusive('\n') {
            let is_lost =
                |loss: &Loss| previous.starts_with(loss.previous_line) && line.starts_with(loss.line);
            if !self.losses.iter().any(is_lost) {
                kept += line;
            }
            previous = line;
        }
        kept.into_bytes()
    }

    /// Stops agents, either all with a leave or all without one.
    fn stop(&mut self, hosts: &[usize]) {
        self.first_stop = self.first_stop.min(self.world.now);
        let pids: Vec<Pid> = hosts.iter().map(|at| self.pid(*at)).collect();
        if self.world.rng.bool() {
            return pids.into_iter().for_each(|pid| self.world.terminate(pid));
        }
        for pid in &pids {
            self.leaves.insert(*pid, self.world.now);
            self.world.with_node(*pid, Node::leave);
        }
        while pids.iter().any(|pid| self.world.processes[*pid].node.is_some()) {
            self.world.run_for(MS(100));
        }
    }

    fn run_for_millis(&mut self, range: std::ops::Range<u64>) {
        let time = MS(self.world.rng.u64(range));
        self.world.run_for(time);
    }

    fn perform(&mut self, step: Step) {
        let since = self.world.now;
        let (at, status) = match step {
            Step::Join(at) => return self.start(at),
            Step::Crash(at) => {
                self.world.crash(self.pid(at));
                (at, Some(Status::Failed))
            }
            Step::Leave(at) => {
                self.world.with_node(self.pid(at), Node::leave);
                (at, Some(Status::Left))
            }
            Step::ForceLeave(at) | Step::Prune(at) => {
                let prunes = matches!(step, Step::Prune(_));
                let name = self.hosts[at].name.clone();
                self.world
                    .with_node(self.pid(SEED), |node, now, out| node.force_leave(&name, prunes, now, out));
                (at, (!prunes).then_some(Status::Left))
            }
        };
        self.departed.insert(at, Expected { status, since });
    }

    fn perform_with_restart(&mut self, step: Step, restart: Restart) -> Result<(), String> {
        match restart {
            Restart::OneAcross => {
                self.stop(&[STAYS]);
                self.perform(step);
                self.world.run_for(DETECTION_TIME);
                self.start(STAYS);
                self.wait_until_ready(STAYS)?;
                self.check_list(STAYS)
            }
            Restart::OneAfter => {
                self.perform(step);
                self.run_for_millis(20..4000);
                let at = [SEED, STAYS][self.world.rng.usize(..2)];
                self.stop(&[at]);
                self.run_for_millis(100..3000);
                self.start(at);
                self.wait_until_ready(at)
            }
            Restart::AllAfter => {
                self.perform(step);
                self.run_for_millis(1000..4000);
                self.restart_all(Vec::new());
                Ok(())
            }
            Restart::OneAcrossThenAll => {
                self.stop(&[STAYS]);
                self.perform(step);
                self.world.run_for(DETECTION_TIME);
                self.restart_all(vec![STAYS]);
                Ok(())
            }
        }
    }

    /// Restarts all running agents, and starts those of `stopped` with them.
    fn restart_all(&mut self, mut stopped: Vec<usize>) {
        let running = self.running();
        self.stop(&running);
        stopped.extend(running);
        self.world.rng.shuffle(&mut stopped);
        self.run_for_millis(100..15_000);
        for at in stopped {
            self.start(at);
            self.run_for_millis(0..1000);
        }
    }

    /// Runs until an agent would serve its first client.
    fn wait_until_ready(&mut self, at: usize) -> Result<(), String> {
        let deadline = self.world.now + RESTORATION_TIMEOUT;
        while self.world.node(self.pid(at)).members().is_restoring() {
            if self.world.now > deadline {
                return Err(format!("m{at} does not become ready"));
            }
            self.world.run_for(Duration::from_micros(200));
        }
        Ok(())
    }

    fn check_list(&self, viewer: usize) -> Result<(), String> {
        let now = self.world.now;
        let members = self.world.node(self.pid(viewer)).members();
        for (at, host) in self.hosts.iter().enumerate().filter(|(_, host)| host.pid.is_some()) {
            let row = members.row(&host.name);
            let status = row.map(|row| row.status());
            let is_right = match self.departed.get(&at) {
                None => status == Some(Status::Alive),
                Some(expected) if now > expected.since + TIMEOUT + self.downtime + AGE_TOLERANCE => {
                    row.is_none()
                }
                Some(expected) if row.is_none() && now + AGE_TOLERANCE > expected.since + TIMEOUT => true,
                Some(expected) => {
                    let error = |since: Moment| {
                        since.since(expected.since + self.downtime).max(expected.since.since(since))
                    };
                    status == expected.status && row.is_none_or(|row| error(row.state_since) <= AGE_TOLERANCE)
                }
            };
            if !is_right || row.is_some_and(|row| row.meta.tags() != tags(at) || row.addr != host.addr) {
                return Err(format!("at {now}, m{viewer} lists m{at} as {row:?}"));
            }
        }
        Ok(())
    }

    fn check_lists(&self) -> Result<(), String> {
        self.running().into_iter().try_for_each(|viewer| self.check_list(viewer))
    }

    /// Checks that no host has reported a departure twice, whichever of its processes was running.
    fn check_events(&self, first_departures: &BTreeMap<NodeName, Moment>) -> Result<(), String> {
        let mut reported = BTreeSet::new();
        for (time, pid, kind, subject) in self.world.log.iter().flatten() {
            let host = &self.world.processes[*pid].name;
            let has_departed = first_departures.get(subject).is_some_and(|since| time >= since);
            // A restarted agent reports the join of a crashed member that the others still list as alive.
            let is_undetected =
                first_departures.get(subject).is_some_and(|since| *time < *since + DETECTION_TIME);
            // The snapshot records no departures once its agent is leaving (`serf help missed departures`).
            let is_leaving = self.leaves.get(pid).is_some_and(|since| time >= since);
            let is_wrong = match kind {
                MemberEventKind::Join | MemberEventKind::Update => has_departed && !is_undetected,
                _ if is_leaving => reported.contains(&(host, *kind, subject)),
                _ => has_departed && !reported.insert((host, *kind, subject)),
            };
            if is_wrong {
                return Err(format!("at {time}, {host} reports {kind} for {subject} again"));
            }
        }
        Ok(())
    }

    /// Performs the steps, with a restart during the step with the index `restarts_at`.
    fn check_law(&mut self, restart: Restart, restarts_at: usize, extent: Extent) -> Result<(), String> {
        let num_steps = match extent {
            Extent::UntilRestart => restarts_at + 1,
            Extent::UntilReaped => STEPS.len(),
        };
        let mut first_departures = BTreeMap::new();
        for (number, step) in STEPS.into_iter().take(num_steps).enumerate() {
            if number == restarts_at {
                self.perform_with_restart(step, restart)?;
            } else {
                self.perform(step);
            }
            for (at, expected) in &self.departed {
                first_departures.entry(self.hosts[*at].name.clone()).or_insert(expected.since);
            }
            self.world.run_for(DETECTION_TIME);
            self.check_lists()
                .map_err(|why| format!("{restart:?} at step {restarts_at}, after {step:?}: {why}"))?;
        }
        let end = self.world.now + TIMEOUT + self.downtime;
        while extent == Extent::UntilReaped && self.world.now < end {
            self.world.run_for(AGE_TOLERANCE);
            self.check_lists()?;
        }
        self.check_events(&first_departures)
    }
}

fn with_short_timeouts() -> Config {
    Config { reconnect_timeout: TIMEOUT, tombstone_timeout: TIMEOUT, ..lan() }
}

#[test]
fn restarts_do_not_change_the_list_of_members() {
    run("restarts_do_not_change_the_list_of_members", 0..runs(COMBINATIONS), &[], |seed| {
        let mut trial = Trial::new(seed, with_short_timeouts(), &[]);
        let restart = RESTARTS[seed as usize / STEPS.len() % RESTARTS.len()];
        let extent = if seed % LONG_RUN_INTERVAL == 0 { Extent::UntilReaped } else { Extent::UntilRestart };
        assert_eq!(trial.check_law(restart, seed as usize % STEPS.len(), extent), Ok(()));
        (trial.world.tally, Duration::ZERO)
    });
}

#[test]
fn law_fails_without_any_of_the_stored_pieces() {
    const fn lines(line: &'static str) -> Loss {
        Loss { previous_line: "", line }
    }
    const fn tags_after(previous_line: &'static str) -> Loss {
        Loss { previous_line, line: "# details" }
    }
    // Each piece has a step that needs it. All hosts restart, because otherwise the others supply what is lost.
    const PIECES: [(&[Loss], Restart, Step); 5] = [
        (&[lines("# failed"), tags_after("# failed")], Restart::AllAfter, Step::Crash(IS_PRUNED)),
        (&[lines("# left"), tags_after("# left")], Restart::AllAfter, Step::Leave(LEAVES)),
        (&[lines("# pruned")], Restart::OneAcrossThenAll, Step::Prune(IS_PRUNED)),
        (&[tags_after("alive")], Restart::AllAfter, Step::Crash(FAILS)),
        (&[lines("# date")], Restart::AllAfter, Step::Join(JOINS_LATE)),
    ];
    for (losses, restart, step) in PIECES {
        let restarts_at = STEPS.iter().position(|other| *other == step).expect("one of the steps");
        let fails = |seed| {
            let mut trial = Trial::new(seed, with_short_timeouts(), losses);
            trial.check_law(restart, restarts_at, Extent::UntilRestart).is_err()
        };
        assert!((0..20).any(fails), "{losses:?}");
    }
}

/// The member has lost its files, so only a reconnect can find it. Its incarnation is lower than the stored one.
#[test]
fn restored_member_that_runs_again_is_found_and_never_accused() {
    for seed in 0..2 {
        let mut trial = Trial::new(seed, lan(), &[]);
        trial.world.with_node(trial.pid(FAILS), |node, now, out| node.set_tags(Tags::default(), now, out));
        trial.world.run_for(S(1));
        trial.perform(Step::Crash(FAILS));
        trial.world.run_for(DETECTION_TIME);
        trial.restart_all(Vec::new());
        trial.world.run_for(S(10));
        let Host { name, addr, .. } = &trial.hosts[FAILS];
        let pid = trial.world.start(name, *addr, tags(FAILS));
        trial.world.settle_within(lan().reconnect_interval * 10);
        assert_eq!(trial.world.node(pid).members().local_row().incarnation.0, 1, "seed {seed}");
    }
}

#[test]
fn host_that_moves_leaves_the_members_of_its_cluster_behind() {
    for seed in 0..runs(3).min(100) {
        let mut trial = Trial::new(seed, lan(), &[]);
        trial.perform(Step::Crash(FAILS));
        trial.world.run_for(DETECTION_TIME);
        trial.stop(&trial.running());
        trial.start_with_seed(JOINS_LATE, JOINS_LATE);
        let other =
            trial.world.start(&NodeName::new("other").unwrap(), trial.world.fresh_address(), Tags::default());
        trial.world.join(other, trial.hosts[JOINS_LATE].addr);
        trial.world.run_for(S(1));
        // The second start shows that the snapshot has forgotten the members as well.
        for _ in 0..2 {
            trial.start_with_seed(STAYS, JOINS_LATE);
            trial.world.run_for(S(40));
            for pid in [trial.pid(STAYS), trial.pid(JOINS_LATE), other] {
                assert_eq!(trial.world.node(pid).members().len(), 3, "seed {seed}, process {pid}");
            }
            trial.stop(&[STAYS]);
        }
    }
}
