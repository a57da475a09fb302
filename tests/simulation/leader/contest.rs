//! A simulated cluster whose hosts run the scripts of the election `vip`.

use crate::daemon::Signal;
use crate::host::{CHECK, Host, service_check};
use crate::limits::QUIET_DATAGRAM_RATE;
use crate::network::LinkFault;
use crate::world::World;
use serf::election::{DEFAULT_SPARE_TIME, ElectionStatus, ScriptTimeout, Voters, VotingRules};
use serf::membership::Config;
use serf::model::Network;
use serf::tasks::floating::AddressConfig;
use serf::tasks::{ElectionConfig, IfCheckFails};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const MS: fn(u64) -> Duration = Duration::from_millis;
pub(crate) const S: fn(u64) -> Duration = Duration::from_secs;

/// Resolution of the measurement.
pub(crate) const STEP: Duration = Duration::from_millis(10);

/// Time in which an agent launches and runs its `stop` script, once that is possible again.
const LATE_STOP_TIME: Duration = Duration::from_secs(3);

/// Returns the election with its default settings.
pub(crate) fn election(voters: Option<usize>) -> ElectionConfig {
    let voters = voters.map_or(Voters::Unset, Voters::Count);
    let rules = VotingRules {
        voters,
        priority: 0,
        stop_time: S(1),
        spare_time: S(0),
        timeout: ScriptTimeout::Default,
    };
    let name = "vip".into();
    let start = "start".into();
    let stop = "stop".into();
    ElectionConfig {
        name,
        start,
        stop,
        interval: S(5),
        address: None,
        check: Some(CHECK.into()),
        if_check_fails: IfCheckFails::Withdraw,
        is_witness: false,
        rules,
    }
}

/// Gives an election a floating address. Without scripts, the election has the settings that the address alone implies.
pub(crate) fn add_address(config: &mut ElectionConfig, has_scripts: bool) {
    let addresses = vec![Network::single([10, 0, 0, 100].into())];
    config.address = Some(Arc::new(AddressConfig { addresses, ..AddressConfig::default() }));
    if !has_scripts {
        config.start = Default::default();
        config.stop = Default::default();
        config.rules.stop_time = Duration::ZERO;
        config.rules.spare_time = DEFAULT_SPARE_TIME;
    }
}

/// Sets `stop_time` as a configuration file does.
pub(crate) fn set_stop_time(config: &mut ElectionConfig, stop_time: Duration) {
    config.rules.stop_time = stop_time;
    config.rules.spare_time = Duration::ZERO;
}

impl Host {
    /// Returns whether nothing on this host keeps it from being the leader.
    pub(crate) fn is_healthy(&self) -> bool {
        let may_lead = |election: &ElectionConfig| {
            !election.is_witness
                && (!self.is_service_down || election.if_check_fails == IfCheckFails::LeadAsLastResort)
        };
        self.election.as_ref().is_some_and(may_lead)
            && self.maintenance.is_none()
            && !self.start_fails
            && self.shortage.is_none()
            && self.has_link
            && !self.is_stopping()
    }

    pub(crate) fn is_in_service(&self) -> bool {
        !self.is_service_down && self.maintenance.is_none()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.daemon.as_ref().is_some_and(|daemon| daemon.exit.is_some())
    }
}

pub(crate) struct Contest {
    pub world: World,
    /// Time without a leader.
    pub vacant: Duration,
    /// Number of times that a host has begun to lead. Unlike [`Contest::terms`], it needs no `start` script.
    pub takeovers: u64,
    /// Whether the faults of the test can leave a leader without its majority while its `stop` script cannot run.
    pub has_late_stops: bool,
    /// Leader after the last step.
    last_leader: Option<usize>,
}

impl Contest {
    pub(crate) fn new(seed: u64, config: Config) -> Contest {
        let mut world = World::new(seed, config);
        world.expects_false_failures = true;
        world.limits.datagrams_per_second = QUIET_DATAGRAM_RATE;
        Contest { world, vacant: Duration::ZERO, takeovers: 0, has_late_stops: false, last_leader: None }
    }

    /// Creates a cluster of `n` members with a leader.
    pub(crate) fn settled(n: usize, voters: Option<usize>, seed: u64, config: Config) -> Contest {
        let mut contest = Contest::new(seed, config);
        for number in 0..n {
            contest.add_host(&format!("m{number:02}"), Some(election(voters)), |_| ());
        }
        let time = S(7) + MS(contest.world.rng.u64(..1000));
        contest.run_for(time);
        assert_eq!((contest.leaders().len(), contest.terms()), (1, 1), "n {n}, seed {seed}");
        contest.vacant = Duration::ZERO;
        contest
    }

    /// Adds a host, and starts its agent after `prepare` has adapted the host.
    pub(crate) fn add_host(
        &mut self,
        name: &str,
        election: Option<ElectionConfig>,
        prepare: impl FnOnce(&mut Host),
    ) {
        self.world.add_host(name, |host| {
            host.election = election;
            host.check = Some(service_check(S(1)));
            prepare(host);
        });
    }

    // ---- operations ----

    /// Starts the agent of a host, which joins any other member.
    pub(crate) fn boot(&mut self, at: usize, has_snapshot: bool) {
        self.world.hosts[at].has_snapshot = has_snapshot;
        self.world.start_agent(at);
    }

    pub(crate) fn reload(&mut self, at: usize, change: impl FnOnce(&mut Host)) {
        self.world.reload(at, change);
    }

    /// Ends the agent after its `stop` script, with SIGINT or SIGTERM.
    pub(crate) fn shut_down(&mut self, at: usize, leaves: bool) {
        self.world.signal(at, if leaves { Signal::Interrupt } else { Signal::Terminate });
    }

    /// Kills the agent, while its host continues to run.
    pub(crate) fn kill(&mut self, at: usize) {
        self.world.signal(at, Signal::Kill);
    }

    pub(crate) fn switch_off(&mut self, at: usize) {
        self.world.switch_off(at, false);
    }

    pub(crate) fn pause(&mut self, at: usize, length: Duration) {
        self.world.hosts[at].is_unattended = true;
        self.world.pause(self.world.hosts[at].pid, length);
    }

    /// Blocks the links from some hosts to others.
    pub(crate) fn cut(&mut self, from: &[usize], to: &[usize], length: Duration) {
        let addresses = |side: &[usize]| side.iter().map(|at| self.world.hosts[*at].addr).collect();
        self.world.cut(LinkFault { from: addresses(from), to: addresses(to), loss: 1.0 }, length);
    }

    /// Disconnects some hosts from the others.
    pub(crate) fn split(&mut self, some: &[usize], length: Duration) {
        let others = self.all_but(some);
        self.cut(some, &others, length);
        self.cut(&others, some, length);
    }

    // ---- observations ----

    pub(crate) fn all_but(&self, some: &[usize]) -> Vec<usize> {
        (0..self.world.hosts.len()).filter(|at| !some.contains(at)).collect()
    }

    /// Returns the number of times that a host has become the leader.
    pub(crate) fn terms(&self) -> u64 {
        self.world.tally.get("terms")
    }

    /// Returns the hosts on which `start` has an effect, or which have the address.
    pub(crate) fn leaders(&self) -> Vec<usize> {
        let leads = |host: &Host| host.has_effect || self.world.now < host.address_until;
        (0..self.world.hosts.len()).filter(|at| leads(&self.world.hosts[*at])).collect()
    }

    /// Returns the state of the election on a host, if it takes part.
    pub(crate) fn status(&self, at: usize) -> Option<ElectionStatus> {
        let process = &self.world.processes[self.world.hosts[at].pid];
        process
            .node
            .as_ref()?
            .datagram_protocol
            .elections
            .lock()
            .statuses(process.clock.local(self.world.now))
            .pop()
    }

    /// Returns the hosts that have the floating address.
    pub(crate) fn holders(&self) -> Vec<usize> {
        (0..self.world.hosts.len())
            .filter(|at| self.world.now < self.world.hosts[*at].address_until)
            .collect()
    }

    pub(crate) fn leader(&self) -> usize {
        self.leaders()[0]
    }

    /// Returns the description of the election on each host.
    pub(crate) fn describe(&self) -> String {
        let describe = |(at, host): (usize, &Host)| {
            let state = self.status(at).map(|it| (it.to_string(), it.warnings.clone()));
            let paused = self.world.processes[host.pid].paused;
            format!(
                "\n{}: {state:?}, effect {}, address {}, paused {paused}",
                host.name, host.has_effect, host.address_until
            )
        };
        self.world.hosts.iter().enumerate().map(describe).collect()
    }

    // ---- time ----

    pub(crate) fn run_for(&mut self, length: Duration) {
        let end = self.world.now + length;
        while self.world.now < end {
            self.step();
        }
    }

    /// Ends the effects of `start` that the guarantee against a split brain leaves out (`serf help split brain`).
    fn apply_assumptions(&mut self) {
        let now = self.world.now;
        for host in &mut self.world.hosts {
            // Assumption: the effect of a killed or frozen agent expires by itself.
            host.has_effect &= !host.is_unattended || now < host.effect_limit;
            if self.has_late_stops && (host.shortage.is_some() || host.has_hanging_stop()) {
                host.stop_is_late_until = now + LATE_STOP_TIME;
            }
        }
        if self.leaders().len() > 1 {
            // Assumption: a host on which `stop` cannot run does not count beside its successor.
            self.world.hosts.iter_mut().for_each(|host| host.has_effect &= host.stop_is_late_until <= now);
        }
    }

    /// Advances the time by one step, and checks that there is at most one leader.
    pub(crate) fn step(&mut self) {
        self.world.run_for(STEP);
        self.apply_assumptions();
        let leaders = self.leaders();
        assert!(leaders.len() < 2, "two leaders at {}: {}", self.world.now, self.describe());
        let leader = leaders.first().copied();
        self.takeovers += u64::from(leader.is_some() && leader != self.last_leader);
        self.last_leader = leader;
        if !leaders.iter().any(|at| self.world.is_running(*at)) {
            self.vacant += STEP;
        }
    }
}
