//! The exact promises of elections. The leader has the highest priority, and the candidate the next one.
//!
//! * Each fault costs at most its own takeover time, which counts while a fit host has a majority. A single fault of
//!   the candidate costs nothing, and two faults in a pair cost at most ten seconds.
//! * A handover passes over no host with a higher priority, unless that host has a fault in the cell.
//! * There is never a second leader. A pair gets one only if neither votes nor ARP packets pass, and loses it soon.

use super::contest::{Contest, MS, S, STEP, add_address, election};
use crate::cells::{Cell, Distance, Edge, Strike, Table};
use crate::setup::lan;
use crate::shortage::Shortage;
use crate::switch::PortState;
use serf::election::Voters;
use serf::model::Moment;
use std::time::Duration;

const LEADER: usize = 0;
const CANDIDATE: usize = 1;
/// Time for which the cluster is watched after the last fault. The preferred host returns in it.
const AFTERMATH: Duration = Duration::from_secs(14);
/// Time after a separation in which a host of a pair can still become a second leader.
const LATE_TAKEOVER: Duration = Duration::from_millis(1100);
/// Time after a separation in which the two leaders of a pair find each other (`serf help unusual pairs`).
const MEETING_TIME: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The host loses its power.
    Off,
    /// The agent is killed, and starts again at once.
    Kill,
    /// The agent ends after SIGTERM.
    Stop,
    Pause,
    Stall,
    NoProcess,
    Check,
    Maintenance,
    /// The messages of the agents are blocked in both directions, as by a firewall.
    Cut,
    Deaf,
    /// Messages and ARP packets are blocked.
    Isolate,
    NoArp,
}

impl Fault {
    fn ends_agent(self) -> bool {
        matches!(self, Fault::Off | Fault::Kill | Fault::Stop | Fault::Pause)
    }

    fn blocks_messages(self) -> bool {
        matches!(self, Fault::Cut | Fault::Deaf | Fault::Isolate)
    }

    fn blocks_arp(self) -> bool {
        matches!(self, Fault::Isolate | Fault::NoArp)
    }

    fn costs_vote(self) -> bool {
        self.ends_agent() || self.blocks_messages()
    }

    fn lets_leader_hand_over(self) -> bool {
        matches!(self, Fault::Stop | Fault::Maintenance | Fault::Check | Fault::NoProcess)
    }

    /// Returns the time without a working leader that this fault may add to a handover (`serf help takeover time`).
    fn delay(self, is_pair: bool) -> Duration {
        match self {
            Fault::Stop | Fault::Maintenance | Fault::NoArp => Duration::ZERO,
            Fault::Check => MS(1100),
            // The other host waits until the address has expired (`serf help limits of a pair`).
            Fault::Kill | Fault::Pause if is_pair => S(4),
            Fault::Off | Fault::Kill | Fault::Pause | Fault::Cut | Fault::Deaf | Fault::Isolate => S(3),
            Fault::Stall | Fault::NoProcess => S(5),
        }
    }
}

const FAULTS: &[(Fault, u64)] = &[
    (Fault::Off, 12),
    (Fault::Kill, 0),
    (Fault::Stop, 12),
    (Fault::Pause, 4),
    (Fault::Stall, 5),
    (Fault::NoProcess, 20),
    (Fault::Check, 12),
    (Fault::Maintenance, 12),
    (Fault::Cut, 20),
    (Fault::Deaf, 12),
    (Fault::Isolate, 12),
    (Fault::NoArp, 6),
];

const PAIR: Table<Fault> = Table {
    name: "pair",
    faults: FAULTS,
    absences: &[Fault::Off, Fault::Stop, Fault::Pause],
    victims: [&["leader", "candidate"]; 2],
    offsets: &[50, 3000, 12_000],
};
/// The faults of ARP are left to `ports`.
const VOTERS: Table<Fault> = Table { name: "voters", faults: FAULTS.split_at(10).0, ..PAIR };

struct Trial<'a> {
    contest: Contest,
    cell: &'a Cell<Fault>,
    is_pair: bool,
    /// Faults that have begun, and have not ended.
    active: Vec<Strike<Fault>>,
    /// Last time at which neither messages nor ARP packets have passed between the hosts of a pair.
    separated_at: Option<Moment>,
    /// Time for which there should have been a working leader.
    gap: Duration,
    max_gap: Duration,
}

impl<'a> Trial<'a> {
    /// Starts a group with an address and both scripts.
    fn new(cell: &'a Cell<Fault>, voters: Voters) -> Trial<'a> {
        let mut contest = Contest::new(cell.seed(), lan());
        contest.world.set_sites(cell.distance.sites(&[0, 2, 0, 1, 1]));
        let is_pair = voters == Voters::Pair;
        // The time of `stop` shifts a handover against the renewals of the votes.
        let stop_takes = MS(50 + cell.seed() % 750);
        contest.has_late_stops = cell.strikes.iter().any(|strike| strike.fault.costs_vote());
        for at in 0..voters.count().expect("the size is configured") {
            let mut config = election(None);
            add_address(&mut config, true);
            config.rules.voters = voters;
            config.rules.priority = 2_u32.saturating_sub(at as u32);
            contest.add_host(&format!("m{at}"), Some(config), |host| host.stop_takes = stop_takes);
        }
        for at in contest.all_but(&[]) {
            let seeds =
                contest.all_but(&[at]).into_iter().map(|other| contest.world.hosts[other].addr).collect();
            contest.world.hosts[at].seeds = seeds;
        }
        contest.run_for(S(15) + MS(cell.seed() % 1000));
        assert_eq!(contest.leaders(), [LEADER]);
        let handover = stop_takes + MS(100) + 3 * contest.world.longest_round_trip();
        let max_gap = match cell.strikes[..] {
            [Strike { victim: CANDIDATE, .. }] => Duration::ZERO,
            [only] => handover + only.fault.delay(is_pair),
            _ if is_pair => S(10),
            // A stopped agent can now be needed again, and may not vote for three seconds after its start.
            _ => cell.strikes.iter().map(|it| handover + it.fault.delay(is_pair).max(S(3))).sum(),
        };
        Trial { contest, cell, is_pair, active: Vec::new(), separated_at: None, gap: Duration::ZERO, max_gap }
    }

    fn begin(&mut self, strike: Strike<Fault>) {
        let contest = &mut self.contest;
        let at = strike.victim;
        match strike.fault {
            Fault::Off => contest.switch_off(at),
            Fault::Kill => contest.kill(at),
            Fault::Stop => contest.shut_down(at, false),
            Fault::Pause => contest.pause(at, strike.length()),
            Fault::Stall => contest.world.set_shortage(at, Some(Shortage::Stall)),
            Fault::NoProcess => contest.world.set_shortage(at, Some(Shortage::NoProcess)),
            Fault::Check => contest.world.hosts[at].is_service_down = true,
            Fault::Maintenance => contest.reload(at, |host| host.maintenance = Some("vip")),
            Fault::Cut | Fault::Isolate => contest.split(&[at], strike.length()),
            Fault::Deaf => contest.cut(&contest.all_but(&[at]), &[at], strike.length()),
            Fault::NoArp => {}
        }
        if strike.fault.blocks_arp() {
            contest.world.hosts[at].port.state = PortState::Dead;
        }
        self.active.push(strike);
    }

    fn end(&mut self, strike: Strike<Fault>) {
        let contest = &mut self.contest;
        let at = strike.victim;
        match strike.fault {
            Fault::Off | Fault::Kill | Fault::Stop => {
                // A service manager kills an agent that has not ended in time.
                contest.kill(at);
                contest.boot(at, true);
            }
            Fault::Stall | Fault::NoProcess => contest.world.set_shortage(at, None),
            Fault::Check => contest.world.hosts[at].is_service_down = false,
            Fault::Maintenance => contest.reload(at, |host| host.maintenance = None),
            Fault::Isolate | Fault::NoArp => contest.world.hosts[at].port.state = PortState::Working,
            Fault::Pause | Fault::Cut | Fault::Deaf => {}
        }
        self.active.retain(|other| (other.fault, other.victim) != (strike.fault, at));
    }

    fn has_fault(&self, at: usize, is_selected: impl Fn(Fault) -> bool) -> bool {
        self.active.iter().any(|strike| strike.victim == at && is_selected(strike.fault))
    }

    /// Returns whether the faults leave a fit host that can be elected.
    fn must_have_leader(&self) -> bool {
        let hosts = self.contest.all_but(&[]);
        if self.is_pair {
            return hosts
                .iter()
                .any(|at| !self.has_fault(*at, |it| !it.blocks_messages() && !it.blocks_arp()));
        }
        let num_voters = hosts.iter().filter(|at| !self.has_fault(**at, Fault::costs_vote)).count();
        // Assumption: voters wait for a leader on which `stop` cannot run (`serf help cannot be launched`).
        let is_stop_late =
            self.contest.world.hosts.iter().any(|host| host.shortage.is_some() && host.has_effect);
        num_voters > hosts.len() / 2 && !is_stop_late
    }

    fn step(&mut self) -> Result<(), String> {
        let before = self.contest.holders();
        if self.is_pair {
            self.contest.world.run_for(STEP);
        } else {
            self.contest.step();
        }
        let now = self.contest.world.now;
        let holders = self.contest.holders();
        let is_blocked = |blocks: fn(Fault) -> bool| self.active.iter().any(|strike| blocks(strike.fault));
        if is_blocked(Fault::blocks_messages) && is_blocked(Fault::blocks_arp) {
            self.separated_at = Some(now);
        }
        let margin = if before.len() > 1 { MEETING_TIME } else { LATE_TAKEOVER };
        if holders.len() > 1 && self.separated_at.is_none_or(|time| now > time + margin) {
            return Err(format!("two hosts have the address at {now}"));
        }
        let is_victim = |at: usize| self.cell.strikes.iter().any(|strike| strike.victim == at);
        if let [holder] = holders[..]
            && self.cell.strikes.iter().all(|strike| strike.fault.lets_leader_hand_over())
            && !(0..holder.min(CANDIDATE + 1)).all(is_victim)
        {
            return Err(format!("m{holder} leads at {now}"));
        }
        let works =
            |at: &usize| self.contest.world.is_running(*at) && self.contest.world.hosts[*at].is_in_service();
        let is_missing = !holders.iter().any(works) && self.must_have_leader();
        self.gap = if is_missing { self.gap + STEP } else { Duration::ZERO };
        if self.gap > self.max_gap {
            return Err(format!("at {now}, no leader has worked for more than {:?}", self.max_gap));
        }
        Ok(())
    }

    fn run_for(&mut self, length: Duration) -> Result<(), String> {
        (0..length.as_millis() / STEP.as_millis()).try_for_each(|_| self.step())
    }

    fn run(mut self) -> Result<(), String> {
        for (wait, edge, strike) in self.cell.timeline() {
            self.run_for(wait)?;
            self.contest.world.trace(|| format!("FAULT {edge:?} {strike:?}{}", self.contest.describe()));
            match edge {
                Edge::Begin => self.begin(strike),
                Edge::End => self.end(strike),
            }
        }
        self.run_for(AFTERMATH)
    }
}

/// The distant group has five voters, so that its majority needs another site than that of the candidate.
#[test]
fn voters_keep_their_promises_in_all_cells() {
    VOTERS.run(|cell| {
        Trial::new(cell, Voters::Count(if cell.distance == Distance::Far { 5 } else { 3 })).run()
    });
}

#[test]
fn pair_keeps_its_promises_in_all_cells() {
    PAIR.run(|cell| Trial::new(cell, Voters::Pair).run());
}
