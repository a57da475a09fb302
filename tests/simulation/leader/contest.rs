//! A simulated cluster whose hosts run the scripts of the election `vip`, through the same state machine as the agent.

use crate::network::LinkFault;
use crate::node::Node;
use crate::process::Pid;
use crate::world::{Start, World};
use serf::membership::Config;
use serf::model::{Moment, NodeName, Tags};
use serf::node::leader::VotingRules;
use serf::scripts::{
    Action, Check, CheckState, ElectionConfig, ElectionScript, RunResult, ScriptConfig, ScriptId, Scripts,
    initial_tags,
};
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const MS: fn(u64) -> Duration = Duration::from_millis;
pub(super) const S: fn(u64) -> Duration = Duration::from_secs;

/// Delay of the messages between the votes and the scripts, and resolution of the measurement.
pub(super) const STEP: Duration = Duration::from_millis(10);
/// Time that an interrupted script needs to end.
pub(super) const INTERRUPT_TIME: Duration = Duration::from_millis(100);

/// Returns the election with its default settings.
pub(super) fn election(voters: Option<usize>) -> ElectionConfig {
    let rules = VotingRules { voters, priority: 0, stop_time: S(1), timeout: S(5) };
    let (name, start, stop) = ("vip".into(), "start".into(), "stop".into());
    ElectionConfig { name, start, stop, interval: S(5), check: Some("web".into()), is_witness: false, rules }
}

/// A host, which outlives its agents.
#[derive(Debug)]
pub(super) struct Host {
    pub name: NodeName,
    pub addr: SocketAddr,
    /// Latest process of the agent.
    pub pid: Pid,
    pub settings: Config,
    /// Relative error of the clock.
    pub drift: f64,
    /// Content of the configuration file. [`Contest::reload`] applies it.
    pub election: Option<ElectionConfig>,
    pub in_maintenance: bool,
    pub is_service_down: bool,
    pub start_fails: bool,
    pub start_takes: Duration,
    pub stop_takes: Duration,
    /// Whether `start` has begun and `stop` has not ended.
    pub has_effect: bool,
    /// Time of the world at which the effect of the last `start` expires.
    effect_limit: Moment,
    /// Whether the agent was killed or paused since the last `start`. The effect then ends by itself at `effect_limit`,
    /// which is a condition of the guarantee.
    is_unattended: bool,
    /// Whether the agent ends when its election has ended, and whether it then leaves the cluster.
    pub exit: Option<bool>,
    scripts: Scripts<()>,
    /// Running scripts, each with the time of its end.
    running: Vec<(ScriptId, Moment)>,
}

impl Host {
    /// Returns whether nothing on this host keeps it from being the leader.
    pub(super) fn is_healthy(&self) -> bool {
        let is_candidate = self.election.as_ref().is_some_and(|election| !election.is_witness);
        is_candidate
            && !self.in_maintenance
            && !self.is_service_down
            && !self.start_fails
            && self.exit.is_none()
    }
}

pub(super) struct Contest {
    pub world: World,
    pub hosts: Vec<Host>,
    /// Time without a leader.
    pub vacant: Duration,
    /// Number of times that a host has become the leader.
    pub terms: u64,
}

impl Contest {
    pub(super) fn new(seed: u64, config: Config) -> Contest {
        let mut world = World::new(seed, config);
        world.expects_false_failures = true;
        Contest { world, hosts: Vec::new(), vacant: Duration::ZERO, terms: 0 }
    }

    /// Creates a cluster of `n` members with a leader.
    pub(super) fn settled(n: usize, voters: Option<usize>, seed: u64, config: Config) -> Contest {
        let mut contest = Contest::new(seed, config);
        for number in 0..n {
            contest.add_host(&format!("m{number:02}"), Some(election(voters)), |_| ());
        }
        let time = S(7) + MS(contest.world.rng.u64(..1000));
        contest.run_for(time);
        assert_eq!((contest.leaders().len(), contest.terms), (1, 1), "n {n}, seed {seed}");
        contest.vacant = Duration::ZERO;
        contest
    }

    /// Adds a host, and starts its agent after `prepare` has adapted the host.
    pub(super) fn add_host(
        &mut self,
        name: &str,
        election: Option<ElectionConfig>,
        prepare: impl FnOnce(&mut Host),
    ) {
        let mut host = Host {
            name: NodeName::new(name).expect("a short name"),
            addr: self.world.fresh_address(),
            pid: Pid::MAX,
            settings: self.world.config.clone(),
            drift: 0.0,
            election,
            in_maintenance: false,
            is_service_down: false,
            start_fails: false,
            start_takes: MS(50),
            stop_takes: MS(50),
            has_effect: false,
            effect_limit: Moment::ZERO,
            is_unattended: false,
            exit: None,
            scripts: Scripts::new(None),
            running: Vec::new(),
        };
        prepare(&mut host);
        self.hosts.push(host);
        self.boot(self.hosts.len() - 1, false);
    }

    // ---- operations ----

    /// Starts the agent of a host, which joins any other member.
    pub(super) fn boot(&mut self, at: usize, has_snapshot: bool) {
        let host = &mut self.hosts[at];
        let last = self.world.processes.get(host.pid).filter(|_| has_snapshot);
        let snapshot = last.map(|process| process.snapshot.clone()).unwrap_or_default();
        let tags = Tags(initial_tags(host.election.as_slice()));
        let usual = std::mem::replace(&mut self.world.config, host.settings.clone());
        host.pid = self.world.start_with(&host.name, host.addr, Start { snapshot, tags, ..Start::default() });
        self.world.config = usual;
        self.world.processes[host.pid].clock.drift = host.drift;
        (host.scripts, host.running, host.exit) = (Scripts::new(None), Vec::new(), None);
        self.world.join_somewhere(host.pid);
        self.reload(at, |_| ());
    }

    /// Changes a host, and lets its agent apply the configuration and the maintenance.
    pub(super) fn reload(&mut self, at: usize, change: impl FnOnce(&mut Host)) {
        let host = &mut self.hosts[at];
        change(host);
        let (name, script) = ("web".into(), "check".into());
        let config = ScriptConfig {
            handlers: Vec::new(),
            checks: vec![Check { name, script, interval: S(1), timeout: S(1), failures: 1, successes: 1 }],
            elections: host.election.iter().filter(|_| host.exit.is_none()).cloned().collect(),
            maintenance: host.in_maintenance.then(|| "vip".into()).into_iter().collect(),
        };
        host.scripts.configure(&config, self.world.processes[host.pid].clock.local(self.world.now));
    }

    /// Ends the agent after its `stop` script, as a signal does.
    pub(super) fn shut_down(&mut self, at: usize, leaves: bool) {
        self.reload(at, |host| host.exit = Some(leaves));
    }

    /// Kills the agent, while its host continues to run.
    pub(super) fn kill(&mut self, at: usize) {
        self.hosts[at].is_unattended = true;
        self.world.crash(self.hosts[at].pid);
    }

    pub(super) fn switch_off(&mut self, at: usize) {
        self.kill(at);
        self.hosts[at].has_effect = false;
    }

    pub(super) fn pause(&mut self, at: usize, length: Duration) {
        self.hosts[at].is_unattended = true;
        self.world.pause(self.hosts[at].pid, length);
    }

    /// Blocks the links from some hosts to others.
    pub(super) fn cut(&mut self, from: &[usize], to: &[usize], length: Duration) {
        let addresses = |side: &[usize]| side.iter().map(|at| self.hosts[*at].addr).collect();
        self.world.cut(LinkFault { from: addresses(from), to: addresses(to), loss: 1.0 }, length);
    }

    /// Disconnects some hosts from the others.
    pub(super) fn split(&mut self, some: &[usize], length: Duration) {
        let others = self.all_but(some);
        self.cut(some, &others, length);
        self.cut(&others, some, length);
    }

    // ---- observations ----

    pub(super) fn all_but(&self, some: &[usize]) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| !some.contains(at)).collect()
    }

    pub(super) fn has_agent(&self, at: usize) -> bool {
        self.world.processes[self.hosts[at].pid].node.is_some()
    }

    /// Returns whether the agent of a host exists, and is not paused.
    pub(super) fn is_running(&self, at: usize) -> bool {
        self.has_agent(at) && !self.world.processes[self.hosts[at].pid].paused
    }

    /// Returns the hosts on which `start` has an effect.
    pub(super) fn leaders(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| self.hosts[*at].has_effect).collect()
    }

    pub(super) fn leader(&self) -> usize {
        self.leaders()[0]
    }

    /// Returns the description of the election on each host.
    pub(super) fn describe(&self) -> String {
        let describe = |host: &Host| {
            let process = &self.world.processes[host.pid];
            let now = process.clock.local(self.world.now);
            let state = process
                .node
                .as_ref()
                .map(|node| node.datagram_protocol.elections.lock().describe_elections(now));
            format!("\n{}: {state:?}, effect {}, paused {}", host.name, host.has_effect, process.paused)
        };
        self.hosts.iter().map(describe).collect()
    }

    // ---- time ----

    pub(super) fn run_for(&mut self, length: Duration) {
        let end = self.world.now + length;
        while self.world.now < end {
            self.step();
        }
    }

    /// Advances the time by one step, and checks that there is at most one leader.
    pub(super) fn step(&mut self) {
        self.world.run_for(STEP);
        for at in 0..self.hosts.len() {
            let host = &mut self.hosts[at];
            host.has_effect &= !host.is_unattended || self.world.now < host.effect_limit;
            if self.is_running(at) {
                self.finish_scripts(at);
                self.advance_scripts(at);
            }
        }
        let leaders = self.leaders();
        assert!(leaders.len() < 2, "two leaders at {}: {}", self.world.now, self.describe());
        if !leaders.iter().any(|at| self.is_running(*at)) {
            self.vacant += STEP;
        }
    }

    fn finish_scripts(&mut self, at: usize) {
        let (now, host) = (self.world.now, &mut self.hosts[at]);
        for (id, _) in host.running.extract_if(.., |(_, end)| *end <= now) {
            let has_failed = match id {
                ScriptId::Election(_, ElectionScript::Start) => host.start_fails,
                ScriptId::Election(_, ElectionScript::Stop) => {
                    host.has_effect = false;
                    false
                }
                ScriptId::Check(_) | ScriptId::Handler(_) => host.is_service_down,
            };
            let state = if has_failed { CheckState::Warning } else { CheckState::Passing };
            let local = self.world.processes[host.pid].clock.local(now);
            host.scripts.finish_run(&id, Some(RunResult { state, output: String::new() }), local);
        }
    }

    /// Exchanges the messages between the votes and the scripts, starts scripts, and publishes the tags.
    fn advance_scripts(&mut self, at: usize) {
        let (now, host) = (self.world.now, &mut self.hosts[at]);
        let (pid, clock) = (host.pid, self.world.processes[host.pid].clock);
        let elections = self.world.node(pid).datagram_protocol.elections.clone();
        let election_results = elections.lock().election_results();
        let mut has_started = false;
        for action in host.scripts.tick(&election_results, clock.local(now), &mut self.world.rng) {
            self.world.trace(|| format!("{}: {action:?}", host.name));
            match action {
                Action::Start(launch) => {
                    let takes = match launch.id {
                        ScriptId::Election(_, ElectionScript::Start) => {
                            self.terms += u64::from(!host.has_effect);
                            (host.has_effect, host.is_unattended) = (true, false);
                            has_started = true;
                            host.start_takes
                        }
                        ScriptId::Election(_, ElectionScript::Stop) => host.stop_takes,
                        ScriptId::Check(_) | ScriptId::Handler(_) => STEP,
                    };
                    host.running.push((launch.id, now + takes));
                }
                Action::Interrupt(id) => {
                    let runs = host.running.iter_mut().filter(|(known, _)| *known == id);
                    runs.for_each(|(_, end)| *end = (now + INTERRUPT_TIME).min(*end));
                }
            }
        }
        let candidacies = host.scripts.candidacies();
        if let Some((election_result, candidacy)) = election_results.first().zip(candidacies.first())
            && has_started
        {
            // The longest time that the manual permits: `stop_time` and three quarters of the lease.
            let lifetime =
                candidacy.rules.stop_time + election_result.lease_until.since(election_result.start_until);
            host.effect_limit = clock.global(clock.local(now) + lifetime);
        }
        let has_ended = election_results.is_empty() && candidacies.is_empty();
        if elections.lock().set_candidacies(candidacies) {
            self.world.with_node(pid, Node::tick);
        }
        let tags = Tags(host.scripts.tags());
        if self.world.node(pid).members().local_row().meta.as_bytes() != tags.encode().expect("small tags") {
            self.world.with_node(pid, |node, now, out| node.set_tags(tags, now, out));
        }
        match host.exit.filter(|_| has_ended) {
            Some(true) if self.world.processes[pid].is_active() => {
                self.world.with_node(pid, Node::leave);
            }
            Some(false) => self.world.crash(pid),
            _ => {}
        }
    }
}
