//! Tests a cluster under load for a long time. Members of an encrypted cluster crash, pause, leave and return while
//! events and queries are sent, tags and keys change, and configurations are reloaded. No running member may miss an
//! event or deliver one twice, and memory must not grow.
//!
//! The test consists of rounds of a minute. At the end of each round, all members have to be back and to have received
//! their events. It takes 10 seconds, or as many as `SERF_TEST_ATTACK_SECONDS` contains; 1800 is a good value for a
//! thorough test. `SERF_TEST_SEED` repeats the random choices of an earlier run.

use super::cluster::Cluster;
use super::{attack_time, health};
use crate::harness::notes::{note, seed};
use crate::harness::rpc::{Listener, client};
use crate::harness::{Agent, Network, Scratch, Signal, check_statuses, run, serf, soon, wait_until, within};
use fastrand::Rng;
use serde_json::json;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

const AGENTS: u8 = 10;
/// Number of agents that are paused, but never restarted. The test measures their memory.
const NEVER_RESTARTED: usize = 3;
/// Maximum number of members that are absent at the same time.
const MAX_ABSENT: usize = 3;
/// Maximum absence of a member. It is long enough for the others to declare the member failed; short runs use less.
const MAX_ABSENCE: Duration = Duration::from_secs(25);
const MIN_DURATION: Duration = Duration::from_secs(10);
const ROUND: Duration = Duration::from_secs(60);
/// Timeout of each check in seconds, on a machine that may be busy.
const TIMEOUT: u64 = 90;
/// Time in which a member receives the events that it has missed, and the current Lamport times.
const CATCH_UP: Duration = Duration::from_secs(3);
/// Maximum growth of resident memory, in KiB. The store of recent events fills up in the first half hour.
const GROWTH_KIB: u64 = 8 * 1024;

/// Actions of the test.
#[derive(Clone, Copy, Debug)]
enum Action {
    Event,
    Burst,
    Query,
    Tag,
    Reload,
    Keys,
    Pause,
    Kill,
    Leave,
}

/// How often each action occurs among 40.
const FREQUENCIES: [(Action, usize); 9] = [
    (Action::Event, 15),
    (Action::Burst, 3),
    (Action::Query, 6),
    (Action::Tag, 4),
    (Action::Reload, 3),
    (Action::Keys, 4),
    (Action::Pause, 2),
    (Action::Kill, 2),
    (Action::Leave, 1),
];

/// State of a member. `Paused` and `Stopped` contain the time of its return.
#[derive(Clone, Copy, Debug, PartialEq)]
enum MemberState {
    Running,
    Paused(Instant),
    Stopped(Instant),
    /// The agent runs, but not all members list it yet.
    Returning,
}

/// One run of an agent, from its start to its end.
struct Run {
    listener: Listener,
    /// Time at which all running members listed the agent.
    listed_since: Option<Instant>,
    /// End of its last pause.
    resumed: Option<Instant>,
    end: Option<Instant>,
}

/// An event that an agent has sent.
struct SentEvent {
    at: Instant,
    by: usize,
    /// Whether all running members have to receive the event. This is not the case if the sender was paused shortly
    /// before: its Lamport time may be outdated, so that agents which were started during the pause ignore the event.
    /// Nor if the sender was paused or killed shortly after: the event may then be broadcast late, or never.
    must_arrive: bool,
}

struct Soak {
    cluster: Cluster,
    scratch: Scratch,
    rng: Rng,
    max_absence: Duration,
    states: Vec<MemberState>,
    /// The next step of the key rotation, and the old and the new key.
    keys: (usize, [String; 2]),
    /// Start of this round.
    start: Instant,
    /// The runs of each agent in this round.
    runs: Vec<Vec<Run>>,
    /// Number of the first event in this round. The payload of each event is its number.
    first: usize,
    sent: Vec<SentEvent>,
    /// Log of this round: all actions except the sending of events.
    action_log: Vec<String>,
}

fn new_key() -> String {
    run(&serf(), ["keygen"]).expect_success().trim().to_string()
}

impl Soak {
    fn start(seed: u64, time: Duration) -> Soak {
        let net = Network::claim();
        let scratch = Scratch::new("soak");
        let key = new_key();
        let seeds: Vec<String> =
            (1..=MAX_ABSENT as u8 + 1).map(|host| net.gossip(host).to_string()).collect();
        let start = |host: u8| {
            let name = format!("n{host}");
            let path = |what: &str| scratch.path().join(format!("{name}.{what}")).display().to_string();
            fs::write(path("json"), config(0)).expect("the file can be written");
            fs::write(path("ring"), json!([key]).to_string()).expect("the file can be written");
            let others = seeds.iter().filter(|seed| **seed != net.gossip(host).to_string());
            let spec = net
                .agent(&name, host)
                .flag("-event-handler=query:health=echo well")
                .flag(format!("-config-file={}", path("json")))
                .flag(format!("-keyring-file={}", path("ring")))
                .flag(format!("-snapshot={}", path("snapshot")))
                .flag("-retry-interval=1s");
            others.fold(spec, |spec, seed| spec.flag(format!("-retry-join={seed}"))).start()
        };
        let cluster = Cluster { agents: (1..=AGENTS).map(start).collect(), net };
        wait_until(within(120), "all agents list each other", || cluster.all_alive());
        Soak {
            rng: Rng::with_seed(seed),
            max_absence: MAX_ABSENCE.min(time / 4),
            states: vec![MemberState::Running; cluster.agents.len()],
            keys: (0, [key, new_key()]),
            start: Instant::now(),
            runs: Vec::new(),
            first: 0,
            sent: Vec::new(),
            action_log: Vec::new(),
            cluster,
            scratch,
        }
    }

    fn round(&mut self, time: Duration) {
        self.start = Instant::now();
        self.runs = self.cluster.agents.iter().map(|agent| vec![Run::of(agent, Some(self.start))]).collect();
        self.first += self.sent.len();
        self.sent.clear();
        self.action_log.clear();
        let mut actions = Vec::new();
        while self.start.elapsed() < time {
            self.resume_absent_members();
            if actions.is_empty() {
                actions.extend(FREQUENCIES.iter().flat_map(|&(action, count)| vec![action; count]));
                self.rng.shuffle(&mut actions);
            }
            self.execute(actions.pop().expect("the list was just filled"));
            thread::sleep(Duration::from_millis(self.rng.u64(..250)));
        }
        for state in &mut self.states {
            if let MemberState::Paused(until) | MemberState::Stopped(until) = state {
                *until = Instant::now();
            }
        }
        wait_until(within(TIMEOUT), "all members are running", || {
            self.resume_absent_members();
            let all = self.running_indexes().len() == self.states.len();
            if all { Ok(()) } else { Err(format!("{:?}; {:#?}", self.states, self.action_log)) }
        });
        wait_until(within(TIMEOUT), "all events were delivered exactly once", || {
            let errors = self.delivery_errors();
            if errors.is_empty() { Ok(()) } else { Err(format!("{errors:#?}; {:#?}", self.action_log)) }
        });
    }

    fn log_action(&mut self, what: &str) {
        self.action_log.push(format!("{:.2} {what}", self.start.elapsed().as_secs_f64()));
    }

    /// Returns the indexes of the running members.
    fn running_indexes(&self) -> Vec<usize> {
        (0..self.states.len()).filter(|&at| self.states[at] == MemberState::Running).collect()
    }

    fn running_agents(&self) -> Vec<&Agent> {
        self.running_indexes().into_iter().map(|at| &self.cluster.agents[at]).collect()
    }

    /// Returns the index of a random running member, starting at `first`.
    fn random_running(&mut self, first: usize) -> Option<usize> {
        let mut running = self.running_indexes();
        running.retain(|at| *at >= first);
        self.rng.choice(running)
    }

    fn execute(&mut self, action: Action) {
        let needs_absence = matches!(action, Action::Pause | Action::Kill | Action::Leave);
        if needs_absence && self.running_indexes().len() <= self.states.len() - MAX_ABSENT {
            return;
        }
        let first = if matches!(action, Action::Kill | Action::Leave) { NEVER_RESTARTED } else { 0 };
        let Some(at) = self.random_running(first) else { return };
        let number = self.first + self.sent.len();
        let name = self.cluster.agents[at].name().to_string();
        if !matches!(action, Action::Event | Action::Burst) {
            self.log_action(&format!("{action:?} {name}"));
        }
        match action {
            Action::Event => self.send(at, 1),
            Action::Burst => self.send(at, 20),
            Action::Query => self.send_query(at),
            Action::Tag => {
                self.cluster.agents[at].ctl(&["tags", "-set", &format!("changed={number}")]).expect_success();
            }
            Action::Reload => {
                let file = self.scratch.path().join(format!("{name}.json"));
                fs::write(file, config(number)).expect("the file can be written");
                self.cluster.agents[at].signal(Signal::Hangup);
            }
            Action::Keys => self.change_key(at),
            Action::Pause => {
                self.interrupt(at);
                self.cluster.agents[at].signal(Signal::Stop);
                self.states[at] = MemberState::Paused(self.return_time());
            }
            Action::Kill => {
                self.interrupt(at);
                self.end_life(at);
                self.cluster.agents[at].kill();
                self.states[at] = MemberState::Stopped(self.return_time());
            }
            Action::Leave => {
                self.end_life(at);
                self.cluster.agents[at].ctl(&["leave"]).expect_success();
                self.cluster.agents[at].wait_exit(soon());
                self.states[at] = MemberState::Stopped(self.return_time());
            }
        }
    }

    /// Repeats an operation until it succeeds or the timeout is over. Logs failed attempts.
    fn retry(&self, what: &str, mut action: impl FnMut(&[Agent]) -> Result<(), String>) {
        wait_until(within(TIMEOUT), what, || {
            action(&self.cluster.agents).inspect_err(|why| note(&format!("failed attempt: {what}: {why}")))
        });
    }

    fn return_time(&mut self) -> Instant {
        Instant::now() + self.max_absence.mul_f64(self.rng.f64())
    }

    fn end_life(&mut self, at: usize) {
        self.runs[at].last_mut().expect("each agent has a run").end = Some(Instant::now());
    }

    /// Marks the latest events of an agent that is paused or killed: the agent may not have broadcast them yet.
    fn interrupt(&mut self, at: usize) {
        let now = Instant::now();
        for sent in self.sent.iter_mut().rev().take_while(|sent| sent.at + CATCH_UP > now) {
            sent.must_arrive &= sent.by != at;
        }
    }

    fn send(&mut self, at: usize, count: usize) {
        let mut client = client(&self.cluster.agents[at]);
        for _ in 0..count {
            let number = (self.first + self.sent.len()).to_string();
            let now = Instant::now();
            let must_arrive =
                self.runs[at].last().is_some_and(|run| run.resumed.is_none_or(|at| at + CATCH_UP < now));
            self.sent.push(SentEvent { at: now, by: at, must_arrive });
            client.event("soak", number.as_bytes(), false).expect("an event is sent");
        }
    }

    /// Sends a query, and checks that all running members respond.
    fn send_query(&self, at: usize) {
        let names = self.running_agents().iter().map(|agent| agent.name().to_string()).collect();
        self.retry("all running members respond to a query", |agents| {
            health::check_query(&agents[at], &names)
        });
    }

    /// Executes the next step of the key rotation, unless a member is absent: such a member would not get the new key.
    fn change_key(&mut self, at: usize) {
        if self.running_indexes().len() < self.states.len() {
            return;
        }
        let (step, [old, new]) = &self.keys;
        let flag =
            [format!("-install={new}"), format!("-use={new}"), format!("-remove={old}")][*step].clone();
        self.retry("all agents change a key", |agents| {
            let output = agents[at].ctl(&["keys", &flag]);
            if output.code() == Some(0) { Ok(()) } else { Err(output.to_string()) }
        });
        self.keys.0 = (self.keys.0 + 1) % 3;
        if self.keys.0 == 0 {
            self.keys.1 = [self.keys.1[1].clone(), new_key()];
        }
    }

    /// Resumes and restarts the absent members whose time has come.
    fn resume_absent_members(&mut self) {
        let now = Instant::now();
        for at in 0..self.states.len() {
            let name = self.cluster.agents[at].name().to_string();
            match self.states[at] {
                MemberState::Running => {}
                MemberState::Paused(until) if now >= until => {
                    self.cluster.agents[at].signal(Signal::Continue);
                    self.runs[at].last_mut().expect("each agent has a run").resumed = Some(now);
                    self.log_action(&format!("{name} is resumed"));
                    self.states[at] = MemberState::Returning;
                }
                MemberState::Stopped(until) if now >= until => {
                    self.cluster.agents[at] = self.cluster.agents[at].spec().clone().start();
                    self.runs[at].push(Run::of(&self.cluster.agents[at], None));
                    self.log_action(&format!("{name} is started"));
                    self.states[at] = MemberState::Returning;
                }
                MemberState::Returning if self.check_listed(at).is_ok() => {
                    self.log_action(&format!("{name} is listed by all"));
                    self.states[at] = MemberState::Running;
                    self.runs[at]
                        .last_mut()
                        .expect("each agent has a run")
                        .listed_since
                        .get_or_insert(Instant::now());
                }
                MemberState::Paused(_) | MemberState::Stopped(_) | MemberState::Returning => {}
            }
        }
    }

    /// Checks that the agent and all running members list each other.
    fn check_listed(&self, at: usize) -> Result<(), String> {
        let running = self.running_agents();
        let agent = &self.cluster.agents[at];
        check_statuses(&running, &[(agent.name(), "alive")])?;
        let others: Vec<_> = running.iter().map(|agent| (agent.name(), "alive")).collect();
        check_statuses(&[agent], &others)
    }

    /// Returns a description of each missing and each duplicate delivery in this round.
    fn delivery_errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        for (agent, runs) in self.cluster.agents.iter().zip(&self.runs) {
            let deliveries: Vec<Vec<usize>> =
                runs.iter().map(|run| run.delivery_counts(self.first, self.sent.len())).collect();
            for (number, SentEvent { at: sent, by, must_arrive }) in self.sent.iter().enumerate() {
                let counts = || deliveries.iter().map(|deliveries| deliveries[number]);
                let all: usize = counts().sum();
                let missed = all == 0 && *must_arrive && runs.iter().any(|run| run.must_deliver(*sent));
                let repeated = all > 1 && !runs.iter().any(|run| run.may_repeat(*sent));
                if missed || repeated || counts().any(|count| count > 1) {
                    let at = sent.duration_since(self.start).as_secs_f64();
                    let name = agent.name();
                    let by = by + 1;
                    let number = self.first + number;
                    errors.push(format!(
                        "{name} delivered event {number} of n{by}, sent at {at:.2}, {all} times"
                    ));
                }
            }
        }
        errors
    }

    fn memory_kib(&self) -> Vec<u64> {
        self.cluster.agents[..NEVER_RESTARTED].iter().map(Agent::rss_kib).collect()
    }
}

impl Run {
    fn of(agent: &Agent, listed_since: Option<Instant>) -> Run {
        Run { listener: Listener::new(agent, "user"), listed_since, resumed: None, end: None }
    }

    /// Returns how often this run delivered each event, from this number on.
    fn delivery_counts(&self, first: usize, count: usize) -> Vec<usize> {
        let mut deliveries = vec![0; count];
        for event in self.listener.user_events().into_iter().filter(|event| event.name == "soak") {
            let number =
                String::from_utf8(event.payload).ok().and_then(|number| number.parse::<usize>().ok());
            let number = number.expect("the payload is a number");
            // All events of earlier rounds have been delivered already.
            let at = number
                .checked_sub(first)
                .unwrap_or_else(|| panic!("event {number} of an earlier round was delivered again"));
            deliveries[at] += 1;
        }
        deliveries
    }

    /// Returns whether the agent was running when the event was sent, and had enough time to receive it. A paused agent
    /// first has to catch up.
    fn must_deliver(&self, sent: Instant) -> bool {
        self.listed_since.is_some_and(|listed_since| listed_since <= sent)
            && self.end.is_none_or(|end| self.resumed.unwrap_or(sent).max(sent) + CATCH_UP < end)
    }

    /// Returns whether the agent ended before its snapshot contained the event, so that its next run may deliver the
    /// event again.
    fn may_repeat(&self, sent: Instant) -> bool {
        self.end.is_some_and(|end| sent <= end && end <= sent + CATCH_UP)
    }
}

/// Returns a configuration that depends on this number.
fn config(number: usize) -> String {
    json!({"tags": {"read": number.to_string()}, "log_level": if number.is_multiple_of(2) { "info" } else { "debug" }})
        .to_string()
}

#[test]
fn events_are_delivered_exactly_once_despite_crashes_pauses_and_leaves() {
    let seed = seed(fastrand::u64(..));
    let time = attack_time().max(MIN_DURATION);
    let mut soak = Soak::start(seed, time);
    let start = Instant::now();
    let mut memory = Vec::new();
    while start.elapsed() < time {
        soak.round(ROUND.min(time));
        memory.push(soak.memory_kib());
        note(&format!(
            "{} events after {:?}; memory {:?} KiB",
            soak.first + soak.sent.len(),
            start.elapsed(),
            memory.last()
        ));
    }
    health::check_without_restarts(&mut soak.cluster);
    for (before, after) in memory[0].iter().zip(soak.memory_kib()) {
        assert!(after <= before + GROWTH_KIB, "memory grew: {memory:?}");
    }
}
