//! The law of pools: once the cluster is quiet, the pool of each balancer equals the web servers that are alive.
//!
//! The judge has no excuse. The schedules avoid what `serf help handler differences` and
//! `serf help unusual events` list:
//!
//! * Each script takes less than 30 s.
//! * No failed member is forced to leave after another one has taken its address. A server that leaves before its move to
//!   a new address is accepted would send the same message, so it is killed instead.
//! * A balancer that has stopped starts again when its last script has ended.
//! * Balancers restart briefly, outside partitions, and after the new servers have joined
//!   (`serf help missed departures`).

use crate::agreement::settling_bound;
use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::HostId;
use crate::node::Node;
use crate::pool::{Pool, Style, WEB_TAG};
use crate::process::{Pid, Process};
use crate::scenario::bridge;
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::shortage::Shortage;
use crate::sites::Sites;
use crate::tally::Tally;
use crate::world::{Event, World};
use fastrand::Rng;
use serf::messaging::coalesce::COALESCE_PERIOD;
use serf::model::{NodeName, ResultTag, Tags};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

const MS: fn(u64) -> Duration = Duration::from_millis;
const S: fn(u64) -> Duration = Duration::from_secs;

const NUM_ROUNDS: usize = 6;
const BALANCERS: Range<HostId> = 0..3;
const NUM_SERVERS: usize = 4;
/// Member that never stops, and that all others join.
const SEED: Pid = 0;
/// Maximum time for which the handlers of one round may run.
const MAX_BACKLOG: Duration = Duration::from_hours(1);

/// Way in which a server stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Leave,
    Kill,
}

/// Properties that a new server takes over from a server that has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heritage {
    NameAndAddress,
    /// The name, and the address of any server that has stopped at the same time.
    NameAndAnyAddress,
    Name,
    AnyAddress,
    Nothing,
}

struct Site {
    world: World,
    rng: Rng,
    has_drains: bool,
    /// Processes of the web servers that run.
    servers: Vec<Pid>,
    num_versions: usize,
}

impl Site {
    fn new(seed: u64) -> Site {
        let mut rng = Rng::with_seed(!seed);
        let mut world = World::new(seed, lan());
        world.set_sites(Sites::from_seed(seed, &lan()));
        world.expects_false_failures = true;
        world.start(&NodeName::new("seed").expect("a short name"), world.fresh_address(), Tags::default());
        let seeds = vec![world.processes[SEED].addr];
        let has_drains = rng.u8(..3) == 0;
        let styles = if has_drains { &Style::FOR_DRAINS[..] } else { &Style::ALL };
        for at in BALANCERS {
            let style = styles[rng.usize(..styles.len())];
            let [max_script_time, max_alert_time] =
                [(); 2].map(|()| [MS(50), S(3), MS(29_999)][rng.usize(..3)]);
            let mut pool = Pool::new(style, max_script_time, max_alert_time);
            pool.is_alert_first = rng.bool();
            world.add_host(&format!("balancer{at}"), |host| {
                host.pool = Some(pool);
                host.has_snapshot = true;
                host.rejoins_after_leave = true;
                host.seeds = seeds.clone();
            });
        }
        let mut site = Site { world, rng, has_drains, servers: Vec::new(), num_versions: 0 };
        (0..NUM_SERVERS).for_each(|_| site.start_server(None, None));
        site
    }

    // ---- servers ----

    fn next_version(&mut self) -> Tags {
        self.num_versions += 1;
        Tags::from_pairs([format!("{WEB_TAG}={}", self.num_versions).as_str()]).expect("a short tag")
    }

    /// Starts a server. It gets a new name or address unless one is given.
    fn start_server(&mut self, name: Option<NodeName>, addr: Option<SocketAddr>) {
        let tags = self.next_version();
        // Syncs and groups of events are sorted by name, so a successor has to sort before its predecessor at times.
        let new_name = NodeName::new(format!("{}{}", self.rng.lowercase(), self.num_versions));
        let name = name.unwrap_or(new_name.expect("a short name"));
        let pid = self.world.start(&name, addr.unwrap_or(self.world.fresh_address()), tags);
        self.world.start_retry_join(pid, vec![self.world.processes[SEED].addr]);
        self.servers.push(pid);
    }

    /// Returns whether the seed still lists a server at its previous address, which another server has taken.
    fn is_move_pending(&self, pid: Pid) -> bool {
        let Process { name, addr, .. } = &self.world.processes[pid];
        let is_taken = |addr| self.servers.iter().any(|other| self.world.processes[*other].addr == addr);
        let listed = self.world.node(SEED).members().row(name);
        listed.is_some_and(|row| row.addr != *addr && is_taken(row.addr))
    }

    /// Stops up to `count` servers at once, and returns them when they have exited.
    fn stop_servers(&mut self, count: usize, how: Stop) -> Vec<Pid> {
        self.rng.shuffle(&mut self.servers);
        let stopped = self.servers.split_off(self.servers.len().saturating_sub(count));
        for pid in &stopped {
            match how {
                Stop::Leave if !self.is_move_pending(*pid) => drop(self.world.with_node(*pid, Node::leave)),
                Stop::Leave | Stop::Kill => self.world.crash(*pid),
            }
        }
        while !self.world.no_member_is_leaving() {
            self.world.run_for(MS(20));
        }
        stopped
    }

    /// Stops some servers, and starts successors.
    fn replace_servers(&mut self, how: Stop, heritage: Heritage) {
        let mixes_addrs = matches!(heritage, Heritage::NameAndAnyAddress | Heritage::AnyAddress);
        let count = self.rng.usize(1..=NUM_SERVERS);
        let stopped = self.stop_servers(count, how);
        let mut addrs: Vec<SocketAddr> = stopped.iter().map(|pid| self.world.processes[*pid].addr).collect();
        if mixes_addrs {
            self.rng.shuffle(&mut addrs);
        }
        self.world.tally.count(match heritage {
            Heritage::NameAndAddress => "restarts",
            Heritage::NameAndAnyAddress => "swaps",
            Heritage::Name => "moves",
            Heritage::AnyAddress => "new names",
            Heritage::Nothing => "replacements",
        });
        for (pid, addr) in stopped.into_iter().zip(addrs) {
            self.wait_a_little();
            let name = self.world.processes[pid].name.clone();
            let keeps_name = !matches!(heritage, Heritage::AnyAddress | Heritage::Nothing);
            let keeps_addr = !matches!(heritage, Heritage::Name | Heritage::Nothing);
            self.start_server(keeps_name.then_some(name), keeps_addr.then_some(addr));
        }
    }

    fn change_tags(&mut self) {
        let Some(pid) = self.rng.choice(&self.servers).copied() else { return };
        let mut tags = self.next_version();
        if self.has_drains && self.rng.bool() {
            self.world.tally.count("drains");
            tags.0.insert(WEB_TAG.into(), ResultTag::Drained.as_str().into());
        }
        self.world.with_node(pid, |node, now, out| node.set_tags(tags, now, out));
    }

    /// Does something to the servers.
    fn operate(&mut self) {
        let how = if self.rng.bool() { Stop::Leave } else { Stop::Kill };
        let kind = self.rng.u8(..9);
        self.world.trace(|| format!("step: operation {kind}, {how:?}"));
        match kind {
            0 if self.servers.len() <= NUM_SERVERS => self.start_server(None, None),
            0 | 1 => drop(self.stop_servers(1, how)),
            2 => {
                for pid in self.stop_servers(1, how) {
                    let name = self.world.processes[pid].name.clone();
                    self.world.with_node(SEED, |node, now, out| node.force_leave(&name, true, now, out));
                    self.world.tally.count("prunes");
                }
            }
            3 => self.replace_servers(how, Heritage::NameAndAddress),
            4 => self.replace_servers(how, Heritage::Name),
            5 => self.replace_servers(how, Heritage::AnyAddress),
            6 => self.replace_servers(how, Heritage::NameAndAnyAddress),
            7 => self.replace_servers(how, Heritage::Nothing),
            _ => self.change_tags(),
        }
    }

    // ---- rounds ----

    fn wait_a_little(&mut self) {
        let limit = [MS(5), MS(500), S(2), S(6)][self.rng.usize(..4)];
        self.world.run_for(limit.mul_f64(self.rng.f64()));
    }

    fn operate_repeatedly(&mut self) {
        for _ in 0..self.rng.usize(1..=3) {
            self.operate();
            self.wait_a_little();
            if self.has_drains {
                self.change_tags();
            }
        }
    }

    fn stop_balancers(&mut self) {
        for at in BALANCERS {
            self.world.signal(at, [Signal::Interrupt, Signal::Terminate, Signal::Kill][self.rng.usize(..3)]);
        }
        let runs_script = |world: &World, at: HostId| world.hosts[at].runs.iter().any(|run| !run.has_ended);
        while BALANCERS.into_iter().any(|at| self.world.has_agent(at) || runs_script(&self.world, at)) {
            self.world.run_for(MS(20));
        }
    }

    fn wait_for_joins(&mut self) {
        let end = self.world.now + settling_bound(&lan(), self.world.names());
        let is_joining = |process: &Process| process.is_active() && process.seed_join.is_some();
        while self.servers.iter().any(|pid| is_joining(&self.world.processes[*pid])) {
            assert!(self.world.now < end, "a server does not join");
            self.world.run_for(MS(5));
        }
    }

    fn operate_without_balancers(&mut self) {
        self.world.tally.count("absences");
        if self.rng.bool() {
            // The handlers are still busy when the balancers stop.
            self.operate_repeatedly();
        }
        self.stop_balancers();
        self.operate_repeatedly();
        self.wait_for_joins();
        for at in BALANCERS {
            self.world.start_agent(at);
            self.wait_a_little();
        }
    }

    /// Cuts one balancer off from all members that run now.
    fn isolate_balancer(&mut self, length: Duration) {
        let inside = BTreeSet::from([self.world.hosts[self.rng.usize(BALANCERS)].addr]);
        self.world.isolate(&inside, length);
    }

    fn play_round(&mut self) {
        let length = S(self.rng.u64(1..60));
        let kind = self.rng.u8(..6);
        self.world.trace(|| format!("step: round {kind}"));
        match kind {
            0 | 1 => return self.operate_without_balancers(),
            2 => self.isolate_balancer(length),
            3 => {
                let at = self.rng.usize(BALANCERS);
                self.world.set_shortage(at, Some(Shortage::NoProcess));
                self.world.calendar.enter(self.world.now + length, Event::ShortageEnds(at));
            }
            _ => {}
        }
        self.operate_repeatedly();
    }

    // ---- judge ----

    /// Returns whether a balancer has had no member event for a while, and has no work left.
    fn is_idle(&self, at: HostId) -> bool {
        let host = &self.world.hosts[at];
        let last_event = self.world.processes[host.pid].record.last_member_event;
        self.world.now > last_event + COALESCE_PERIOD && host.runs.is_empty()
    }

    fn wait_for_agreement(&mut self) {
        while !self.world.network.cuts.is_empty() {
            self.world.run_for(S(1));
        }
        self.world.settle_with(settling_bound(&lan(), self.world.names()), bridge);
    }

    fn wait_until_quiet(&mut self) {
        let end = self.world.now + MAX_BACKLOG;
        while self.world.hosts.iter().any(|host| host.shortage.is_some()) {
            self.world.run_for(S(1));
        }
        self.wait_for_agreement();
        // The confirmation of a missed departure can take until the next regular sync.
        self.world.run_for(lan().push_pull_interval);
        while !BALANCERS.into_iter().all(|at| self.is_idle(at)) {
            assert!(self.world.now < end, "the handlers do not come to an end");
            self.world.run_for(S(2));
        }
    }

    fn judge(&mut self) {
        self.wait_until_quiet();
        // A server that has lost its name to its previous process has exited.
        self.servers.retain(|pid| self.world.processes[*pid].is_active());
        let alive: Vec<_> =
            self.servers.iter().map(|pid| self.world.node(*pid).members().local_row().to_member()).collect();
        for host in &self.world.hosts {
            let Pool { style, lines, .. } = host.pool.as_ref().expect("all hosts are balancers");
            let expected = style.lines(alive.clone());
            assert_eq!(*lines, expected, "at {}, {} ({style:?})", self.world.now, host.name);
        }
        self.world.tally.add("pools judged", BALANCERS.len() as u64);
    }
}

fn check_schedule(seed: u64) -> (Tally, Duration) {
    let mut site = Site::new(seed);
    site.judge();
    for _ in 0..NUM_ROUNDS {
        site.play_round();
        site.judge();
    }
    (site.world.tally, Duration::ZERO)
}

#[test]
fn pools_equal_the_alive_members_once_the_cluster_is_quiet() {
    let expected = [
        "absences",
        "cuts",
        "departures that have waited in a snapshot",
        "drains",
        "full process tables",
        "joins at the address of an active member",
        "member-failed",
        "member-update",
        "missed departures",
        "moves",
        "new names",
        "prunes",
        "replacements",
        "restarts",
        "swaps",
    ];
    run("pool_law::pools_equal", 0..runs(by_effort(20, 2000)), &expected, check_schedule);
}

/// `serf help unusual events` states this limit. The balancer concludes that it has been moved to another cluster,
/// and forgets the members of its snapshot.
#[test]
fn balancer_keeps_departed_servers_if_it_first_reaches_new_hosts_outside_its_cluster() {
    for is_outside in [false, true] {
        let mut site = Site::new(0);
        site.judge();
        site.stop_balancers();
        site.world.hosts[0].pool.as_mut().expect("all hosts are balancers").style = Style::ByName;
        let departed = site.stop_servers(NUM_SERVERS, Stop::Leave);
        site.world.run_for(S(5));
        if is_outside {
            site.world.pause(SEED, S(20));
        }
        for pid in &departed {
            site.start_server(None, Some(site.world.processes[*pid].addr));
        }
        for pid in &site.servers[1..] {
            site.world.join(*pid, site.world.processes[site.servers[0]].addr);
        }
        site.world.run_for(S(2));
        for at in BALANCERS {
            site.world.start_agent(at);
            site.world.run_for(S(2));
        }
        site.wait_until_quiet();
        let lines = &site.world.hosts[0].pool.as_ref().expect("all hosts are balancers").lines;
        let is_kept = |pid: &Pid| lines.contains_key(&site.world.processes[*pid].name.to_string());
        assert_eq!(departed.iter().any(is_kept), is_outside, "{lines:?}");
    }
}
