//! A simulated cluster whose hosts run the scripts of the election `vip`.

use crate::daemon::Signal;
use crate::host::{CHECK, Execution, Host, service_check};
use crate::network::LinkFault;
use crate::world::{Event, World};
use serf::election::{DEFAULT_SPARE_TIME, ElectionStatus, ScriptTimeout, Voters, VotingRules};
use serf::membership::Config;
use serf::model::{Network, Role, Status};
use serf::tasks::floating::AddressConfig;
use serf::tasks::{ElectionConfig, IfCheckFails};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const MS: fn(u64) -> Duration = Duration::from_millis;
pub(crate) const S: fn(u64) -> Duration = Duration::from_secs;

/// Resolution of the measurement.
pub(crate) const STEP: Duration = Duration::from_millis(10);

/// Longest time for which the scenarios delay a datagram.
const LONGEST_DELAY: Duration = Duration::from_secs(4);
/// Longest time for which votes are held in the scenarios with shortages: the lease plus `stop_time`.
const LONGEST_HOLD: Duration = Duration::from_millis(3500);

/// Time for which a takeover after a failure waits for `stop`, less the error of a fast clock.
pub(crate) const STOP_WAIT: Duration = Duration::from_millis(4940);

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
    /// Leader after the last step.
    last_leader: Option<usize>,
}

impl Contest {
    pub(crate) fn new(seed: u64, config: Config) -> Contest {
        let mut world = World::new(seed, config);
        world.expects_false_failures = true;
        Contest { world, vacant: Duration::ZERO, takeovers: 0, last_leader: None }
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

    /// Ends the hanging `stop` scripts of a host, as the repair of its service does. Each script still hangs for at
    /// least [`STOP_WAIT`].
    pub(crate) fn end_hanging_stops(&mut self, at: usize) {
        let world = &mut self.world;
        for run in world.hosts[at].runs.iter_mut().filter(|run| run.is_hanging_stop()) {
            run.ends = run.ends.min(world.now.max(run.started + STOP_WAIT));
            world.calendar.enter(run.ends, Event::Host(at));
        }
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

    /// Returns the priority of a healthy candidate. After a failed `start`, it is lower than the configured one.
    pub(crate) fn offered_priority(&self, at: usize) -> Option<u32> {
        let host = &self.world.hosts[at];
        let candidacy = host.daemon.as_ref()?.scripts.candidacies().pop()?;
        host.is_healthy().then_some(candidacy.rules.priority)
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

    /// Returns whether a host and a majority of its election's voters are running, and exchange packets without a
    /// fault.
    fn has_majority(&self, at: usize) -> bool {
        let world = &self.world;
        let own = &world.hosts[at];
        let can_vote = |other: &usize| {
            let voter = &world.hosts[*other];
            world.is_running(*other)
                && voter.election.is_some()
                && !voter.is_stopping()
                && self.status(*other).is_some_and(|status| status.role != Role::Starting)
                && self.lists_as_voter(at, *other)
                && self.lists_as_voter(*other, at)
                && (*other == at
                    || world.network.is_sound_since(world.now.minus(LONGEST_DELAY), own.addr, voter.addr))
        };
        world.is_running(at) && (0..world.hosts.len()).filter(can_vote).count() > world.hosts.len() / 2
    }

    /// Returns whether the agent of one host lists another host as a voter.
    pub(crate) fn lists_as_voter(&self, at: usize, other: usize) -> bool {
        let world = &self.world;
        let row = world.node(world.hosts[at].pid).members().row(&world.hosts[other].name);
        // A process has not joined a member that it knows only from its snapshot or from a list of failures.
        row.is_some_and(|row| {
            !row.is_secondhand && row.status() != Status::Left && row.meta.tags().value("vip").is_some()
        })
    }

    /// Lets the effect of `start` end with the votes in the two cases in which the manual permits a second leader:
    /// `stop` hangs (`serf help split brain`), or a host with a shortage has lost its majority
    /// (`serf help cannot be launched`). A hanging `stop` also stops counting when the wait for it has ended
    /// (`serf help slow start`); `slow_scripts` checks which handovers wait longer.
    fn excuse_late_stops(&mut self) {
        for at in 0..self.world.hosts.len() {
            let host = &self.world.hosts[at];
            if host.has_effect && !self.has_majority(at) {
                self.world.hosts[at].lacked_majority_at = Some(self.world.now);
            }
            let host = &mut self.world.hosts[at];
            let has_lost_majority =
                host.lacked_majority_at.is_some_and(|time| self.world.now < time + LONGEST_HOLD);
            host.is_unattended |= host.has_hanging_stop() || host.shortage.is_some() && has_lost_majority;
            let is_overdue =
                |run: &Execution| run.owner.is_some() && self.world.now >= run.started + STOP_WAIT;
            let has_overdue_stop = host.hanging_stops().any(is_overdue);
            host.has_effect &= !has_overdue_stop;
        }
    }

    /// Advances the time by one step, and checks that there is at most one leader.
    pub(crate) fn step(&mut self) {
        self.world.run_for(STEP);
        self.excuse_late_stops();
        // The effect of a killed or frozen agent has to expire by itself (`serf help split brain`).
        for host in &mut self.world.hosts {
            host.has_effect &= !host.is_unattended || self.world.now < host.effect_limit;
        }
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
