//! The law of restarts for elections. An operator works through random steps, once undisturbed and once with a restart
//! after each step. After each step, both clusters have to show the same roles and sizes of the group. Only the choice
//! of the leader may differ, because a leader hands over when its agent stops.

use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::Host;
use crate::leader::contest::{Contest, election};
use crate::seeds::runs;
use crate::setup::{by_effort, lan};
use crate::tally::Tally;
use fastrand::Rng;
use serf::model::Role;
use std::time::Duration;

const SIZE: usize = 3;
const STEPS: usize = 3;
/// Time in which a failure is detected, and a restarted agent votes again.
const SETTLING_TIME: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
enum Step {
    ToggleMaintenance,
    ToggleService,
    /// The host fails. If another one has failed before, that one returns instead.
    Fail,
    /// The host fails, and a host with another name and address takes its place in the group.
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restarted {
    Nobody,
    One,
    All,
}

/// File that the hosts lose when their agents restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lost {
    Nothing,
    Tags,
    Snapshot,
}

/// State of the election, as `serf leader` and `serf info` show it.
#[derive(Debug, PartialEq, Eq)]
struct View {
    leaders: usize,
    /// Role and size of the group on each running host. The leader counts as `standby`.
    hosts: Vec<(Role, usize)>,
}

struct Trial {
    contest: Contest,
    voters: Option<usize>,
    running: Vec<usize>,
    failed: Option<usize>,
}

/// Gives a host the settings of `serf init`.
fn set_up(host: &mut Host) {
    host.has_snapshot = true;
    host.rejoins_after_leave = true;
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let voters = seed.is_multiple_of(2).then_some(SIZE);
        let mut contest = Contest::settled(SIZE, voters, seed, lan());
        for host in &mut contest.world.hosts {
            set_up(host);
            contest.world.processes[host.pid].rejoins_after_leave = true;
        }
        Trial { contest, voters, running: (0..SIZE).collect(), failed: None }
    }

    fn take(&mut self, step: Step, choice: usize) {
        let contest = &mut self.contest;
        let at = self.running[choice % self.running.len()];
        match (step, self.failed) {
            (Step::ToggleMaintenance, _) => {
                contest.reload(at, |host| host.maintenance = host.maintenance.xor(Some("vip")));
            }
            (Step::ToggleService, _) => contest.world.hosts[at].is_service_down ^= true,
            (Step::Fail | Step::Replace, Some(failed)) => {
                contest.boot(failed, true);
                self.running.push(failed);
                self.failed = None;
            }
            // Without `voters`, the agents cannot recognise a new host as a replacement.
            (Step::Replace, None) if self.voters.is_some() => {
                contest.switch_off(at);
                contest.run_for(SETTLING_TIME);
                let new = contest.world.hosts.len();
                contest.add_host(&format!("new{new}"), Some(election(self.voters)), set_up);
                self.running.retain(|other| *other != at);
                self.running.push(new);
            }
            (Step::Fail | Step::Replace, None) => {
                contest.switch_off(at);
                self.running.retain(|other| *other != at);
                self.failed = Some(at);
            }
        }
        contest.run_for(SETTLING_TIME);
    }

    fn restart(&mut self, hosts: &[usize], signal: Signal, lost: Lost) {
        let contest = &mut self.contest;
        hosts.iter().for_each(|at| contest.world.signal(*at, signal));
        while hosts.iter().any(|at| contest.world.has_agent(*at)) {
            contest.step();
        }
        for at in hosts {
            contest.world.hosts[*at].maintenance.take_if(|_| lost == Lost::Tags);
            contest.boot(*at, lost != Lost::Snapshot);
        }
        contest.run_for(SETTLING_TIME);
    }

    fn view(&self) -> View {
        let host = |at: &usize| {
            let status = self.contest.status(*at).expect("the agent runs");
            (if status.role == Role::Active { Role::Standby } else { status.role }, status.voters)
        };
        View { leaders: self.contest.leaders().len(), hosts: self.running.iter().map(host).collect() }
    }
}

/// Runs the steps of a seed, and returns the view after each of them.
fn observe(seed: u64, restarted: Restarted, lost: Lost, tally: &mut Tally) -> Vec<View> {
    let mut rng = Rng::with_seed(seed);
    let mut trial = Trial::new(seed);
    let mut views = Vec::new();
    for _ in 0..STEPS {
        let steps = [Step::ToggleMaintenance, Step::ToggleService, Step::Fail, Step::Replace];
        let step = steps[rng.usize(..steps.len())];
        trial.take(step, rng.usize(..SIZE));
        let signal = if rng.bool() { Signal::Interrupt } else { Signal::Terminate };
        let one = trial.running[rng.usize(..SIZE) % trial.running.len()];
        match restarted {
            Restarted::Nobody => {}
            Restarted::One => trial.restart(&[one], signal, lost),
            Restarted::All => trial.restart(&trial.running.clone(), signal, lost),
        }
        tally.add("restarts beside a failed voter", u64::from(trial.failed.is_some()));
        tally.add("restarts after a replacement", u64::from(trial.contest.world.hosts.len() > SIZE));
        views.push(trial.view());
    }
    views
}

#[test]
fn restart_changes_no_role_and_no_group() {
    let expected = ["restarts beside a failed voter", "restarts after a replacement"];
    run("restart_changes_no_role", 0..runs(by_effort(8, 100)), &expected, |seed| {
        let mut tally = Tally::default();
        let restarted = if seed % 4 < 2 { Restarted::One } else { Restarted::All };
        let undisturbed = observe(seed, Restarted::Nobody, Lost::Nothing, &mut Tally::default());
        assert_eq!(observe(seed, restarted, Lost::Nothing, &mut tally), undisturbed);
        (tally, Duration::ZERO)
    });
}

#[test]
fn law_of_elections_needs_the_tags_and_the_snapshot() {
    for lost in [Lost::Tags, Lost::Snapshot] {
        let tally = &mut Tally::default();
        let is_broken = |seed| {
            observe(seed, Restarted::All, lost, tally)
                != observe(seed, Restarted::Nobody, Lost::Nothing, tally)
        };
        assert!((0..20).any(is_broken), "the law holds without {lost:?}");
    }
}
