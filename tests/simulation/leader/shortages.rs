//! Floating addresses on hosts that are short of processes, have a slow disk, or whose thread for scripts stands still.
//! `cells` crosses these shortages with other faults.

use super::config;
use super::contest::{Contest, MS, S, STEP, add_address, election};
use crate::setup::lan;
use crate::shortage::Shortage;
use serf::election::{ADDRESS_EXPIRY_DELAY, ArpAbility, Cause, LapseCause, Reason, Voters};
use serf::model::{Moment, Role};
use std::time::Duration;

const LEASE: Duration = Duration::from_secs(2);
/// Time for which votes are held, with the margin for the clocks.
const HOLD: Duration = Duration::from_millis(3100);
/// Time for which an election without `timeout` waits for a launch, or for `stop` after a failure.
const TIMEOUT: Duration = Duration::from_secs(5);

type Fault = fn(&mut Contest);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scripts {
    None,
    Start,
    Both,
}

struct Run {
    contest: Contest,
}

impl Run {
    /// Returns a cluster in which the first host leads. With `has_priorities`, it is also preferred.
    fn new(seed: u64, voters: Voters, scripts: Scripts, has_priorities: bool) -> Run {
        let mut contest = Contest::new(seed, lan());
        for at in 0..voters.count().expect("the size is configured") {
            let mut config = election(None);
            add_address(&mut config, scripts == Scripts::Both);
            if scripts == Scripts::Start {
                config.start = "start".into();
            }
            config.rules.voters = voters;
            config.rules.priority = if has_priorities { 9 - at as u32 } else { 0 };
            contest.add_host(&format!("m{at}"), Some(config), |_| ());
        }
        let mut run = Run { contest };
        run.run_for(S(12) + MS(seed * 37 % 1000));
        assert_eq!(run.holders(), [0]);
        run
    }

    fn holders(&self) -> Vec<usize> {
        self.contest.holders()
    }

    /// Returns whether the address of a host is within its lifetime. Only the simulated kernel keeps it for longer.
    fn has_valid_address(&self, at: usize) -> bool {
        self.contest.world.now + ADDRESS_EXPIRY_DELAY < self.contest.world.hosts[at].address_until
    }

    /// Advances the time, and checks that at most one host has the address. Returns the time in which no address was
    /// within its lifetime.
    fn run_for(&mut self, length: Duration) -> Duration {
        let mut vacant = Duration::ZERO;
        for _ in 0..length.as_millis() / STEP.as_millis() {
            self.contest.world.run_for(STEP);
            let world = &self.contest.world;
            let mut holders = self.holders();
            assert!(holders.len() < 2, "two holders at {}: {}", world.now, self.contest.describe());
            holders.retain(|at| self.has_valid_address(*at));
            if holders.is_empty() {
                vacant += STEP;
            }
        }
        vacant
    }

    fn set_shortage(&mut self, at: usize, shortage: Option<Shortage>) {
        self.contest.world.set_shortage(at, shortage);
    }

    fn role(&self, at: usize) -> Role {
        self.contest.status(at).expect("the agent runs").role
    }

    fn last_departure_cause(&self, at: usize) -> Option<Cause> {
        let node = self.contest.world.node(self.contest.world.hosts[at].pid);
        let elections = node.datagram_protocol.elections.lock();
        Some(elections.latest_change()?.1.kind.departure()?.cause.clone())
    }

    fn lapse_causes(&self, at: usize) -> Vec<LapseCause> {
        self.contest.status(at).expect("the agent runs").lapses.iter().map(|lapse| lapse.cause).collect()
    }
}

#[test]
fn leader_with_a_shortage_keeps_the_address_or_hands_it_over() {
    use Scripts::{Both, Start};
    use Shortage::{NoProcess, SlowLaunch, Stall};
    let (pair, three) = (Voters::Pair, Voters::Count(3));
    // The shortage and its length in seconds, and the holder at its end.
    for (voters, scripts, shortage, length, holder) in [
        (pair, Both, SlowLaunch(S(4)), 60, Some(0)),
        (three, Both, SlowLaunch(S(4)), 60, Some(0)),
        (pair, Both, SlowLaunch(S(100)), 30, Some(1)),
        (pair, Both, NoProcess, 9, Some(0)),
        (pair, Both, NoProcess, 22, Some(1)),
        (three, Start, NoProcess, 17, Some(1)),
        (three, Both, NoProcess, 60, Some(0)),
        (pair, Both, Stall, 8, Some(1)),
        (three, Start, Stall, 8, Some(1)),
        (three, Both, Stall, 60, None),
    ] {
        let case = format!("{voters:?}, {scripts:?}, {shortage:?} for {length} s");
        let mut run = Run::new(length, voters, scripts, true);
        run.set_shortage(0, Some(shortage));
        let vacant = run.run_for(S(length));
        assert_eq!(run.holders().pop(), holder, "{case}");
        assert!(shortage == Stall || vacant <= MS(100), "{case}: {vacant:?}");
        if shortage == Stall {
            let named = run.contest.status(1).unwrap().leader.map(|name| name.to_string());
            assert_eq!(named, holder.map(|at| format!("m{at}")), "{case}");
            let tags =
                run.contest.world.node(run.contest.world.hosts[0].pid).members().local_row().meta.tags();
            assert_ne!(*tags.value("vip").unwrap(), "active", "{case}");
        }
        run.set_shortage(0, None);
        run.run_for(S(45));
        assert_eq!((run.holders(), run.role(0)), (vec![0], Role::Active), "{case}: the priority stays on");
    }
}

#[test]
fn host_of_a_pair_hands_over_without_its_stop_only_to_a_ready_host_and_then_waits_for_the_stop() {
    let mut run = Run::new(0, Voters::Pair, Scripts::Both, true);
    run.contest.world.hosts[1].is_service_down = true;
    run.set_shortage(0, Some(Shortage::NoProcess));
    assert_eq!(run.run_for(S(60)), Duration::ZERO);
    run.contest.world.hosts[1].is_service_down = false;
    run.run_for(S(2));
    assert_eq!(run.holders(), [1]);
    run.contest.switch_off(1);
    run.run_for(S(60));
    let host = &run.contest.world.hosts[0];
    assert!(run.holders().is_empty() && host.has_effect);
    assert_eq!(host.daemon.as_ref().unwrap().scripts.failed_stops(), ["vip"]);
    run.set_shortage(0, None);
    run.run_for(S(5));
    assert_eq!(run.holders(), [0]);
    assert!(run.contest.world.hosts[0].daemon.as_ref().unwrap().scripts.failed_stops().is_empty());
}

#[test]
fn address_returns_as_soon_as_the_stall_of_the_scripts_ends() {
    let (pair, three) = (Voters::Pair, Voters::Count(3));
    // The `stop_time`, the length of the stall, and whether the term outlasts it.
    for (voters, scripts, stop_time, length, keeps_term) in [
        (three, Scripts::None, None, MS(4000), true),
        (three, Scripts::None, None, MS(5200), false),
        (three, Scripts::None, Some(S(8)), S(12), true),
        (pair, Scripts::Both, None, MS(4500), true),
        (pair, Scripts::Both, Some(S(8)), S(14), false),
    ] {
        let case = format!("{voters:?}, {scripts:?}, {stop_time:?}, {length:?}");
        let mut run = Run::new(0, voters, scripts, true);
        for (at, time) in run.contest.all_but(&[]).into_iter().filter_map(|at| Some((at, stop_time?))) {
            run.contest.reload(at, |host| config(host).rules.stop_time = time);
        }
        run.run_for(S(5));
        let term = |run: &Run| {
            let node = run.contest.world.node(run.contest.world.hosts[0].pid);
            node.datagram_protocol.elections.lock().election_results()[0].term
        };
        let before = term(&run);
        run.set_shortage(0, Some(Shortage::Stall));
        run.contest.world.run_for(length);
        run.set_shortage(0, None);
        assert!(run.run_for(S(3)) <= MS(500), "{case}");
        assert_eq!(run.holders() == [0] && term(&run) == before, keeps_term, "{case}");
        if keeps_term {
            assert_eq!(run.lapse_causes(0), [LapseCause::Stall], "{case}");
        } else {
            assert_eq!(run.last_departure_cause(0), Some(Cause::Other(Reason::Stalled)), "{case}");
        }
    }
}

#[test]
fn stop_that_cannot_be_launched_is_reported_until_it_runs() {
    for voters in [Voters::Pair, Voters::Count(3)] {
        for shortage in [Shortage::NoProcess, Shortage::SlowLaunch(S(100))] {
            let mut run = Run::new(0, voters, Scripts::Both, true);
            let blocked =
                |run: &Run| run.contest.world.hosts[0].daemon.as_ref().unwrap().scripts.blocked_stops();
            run.set_shortage(0, Some(shortage));
            run.contest.reload(0, |host| host.maintenance = Some("vip"));
            run.run_for(TIMEOUT + MS(100));
            assert_eq!(blocked(&run), ["vip"], "{voters:?}, {shortage:?}");
            run.set_shortage(0, None);
            run.run_for(S(1));
            assert!(blocked(&run).is_empty(), "{voters:?}, {shortage:?}");
        }
    }
}

/// The manual states both outcomes (`serf help cannot be launched`).
#[test]
fn leader_that_cannot_launch_its_stop_is_replaced_only_if_it_loses_its_majority() {
    for (cut, num_acting) in [(S(1), 1), (S(5), 2)] {
        let mut run = Run::new(0, Voters::Count(3), Scripts::Both, true);
        run.set_shortage(0, Some(Shortage::NoProcess));
        run.contest.reload(0, |host| host.maintenance = Some("vip"));
        run.contest.split(&[0], cut);
        run.run_for(S(30));
        let acting = run.contest.world.hosts.iter().filter(|host| host.has_effect);
        assert_eq!(acting.count(), num_acting, "cut for {cut:?}");
    }
}

#[test]
fn standby_whose_scripts_stand_still_gives_up_the_votes_that_it_wins() {
    for scripts in [Scripts::None, Scripts::Both] {
        let mut run = Run::new(0, Voters::Count(3), scripts, true);
        run.set_shortage(1, Some(Shortage::Stall));
        run.contest.reload(0, |host| host.maintenance = Some("vip"));
        run.run_for(S(1) + LEASE + HOLD);
        assert_eq!((run.holders(), run.role(1)), (vec![2], Role::Failed));
    }
}

/// Host 0 requests votes in vain, because host 2 has restarted and may not vote yet. Host 1 needs the vote of host 0.
#[test]
fn candidate_that_stalls_before_it_wins_releases_its_votes_at_once() {
    for scripts in [Scripts::None, Scripts::Both] {
        for seed in 0..8 {
            let mut contest = Run::new(seed, Voters::Count(4), scripts, true).contest;
            contest.switch_off(3);
            contest.switch_off(0);
            contest.run_for(S(10));
            contest.boot(0, true);
            contest.run_for(S(2));
            contest.world.set_shortage(0, Some(Shortage::Stall));
            contest.kill(2);
            contest.boot(2, true);
            contest.run_for(HOLD + S(1) + MS(500));
            assert_eq!(contest.leaders(), [1], "{scripts:?}, seed {seed}: {}", contest.describe());
        }
    }
}

#[test]
fn only_a_pair_that_arp_protects_outlasts_a_stall_of_one_and_a_half_seconds() {
    let situations: [(&str, bool, Fault); 5] = [
        ("pair", true, |_| ()),
        ("other host is off", true, |contest| contest.switch_off(1)),
        ("other host cannot ask", false, |contest| {
            contest.world.hosts[1].port.ability = Some(ArpAbility::NoSource)
        }),
        ("ARP is filtered", false, |contest| contest.world.hosts[0].port.filtered.push(1)),
        ("reload to voters", false, |contest| {
            contest.reload(0, |host| config(host).rules.voters = Voters::Count(2))
        }),
    ];
    for (name, outlasts, change) in situations {
        for seed in 0..8 {
            // With `stop`, the votes alone allow a lifetime of two seconds, because a simulated renewal takes no time.
            let scripts = if outlasts && seed % 2 == 1 { Scripts::Both } else { Scripts::None };
            let mut run = Run::new(seed, Voters::Pair, scripts, false);
            change(&mut run.contest);
            run.run_for(S(15));
            run.contest.pause(0, MS(1500));
            assert_eq!(run.run_for(S(3)).is_zero(), outlasts, "{name}, seed {seed}");
        }
    }
}

#[test]
fn reload_from_a_pair_to_voters_shortens_the_lifetime_at_once() {
    let mut run = Run::new(0, Voters::Pair, Scripts::None, false);
    run.contest.reload(0, |host| config(host).rules.voters = Voters::Count(2));
    let world = &run.contest.world;
    assert_eq!(world.hosts[0].address_until, world.now + S(1) + ADDRESS_EXPIRY_DELAY);
}

#[test]
fn lapse_is_recorded_with_its_cause_unless_another_host_has_led() {
    let situations: [(Option<LapseCause>, Fault); 6] = [
        (Some(LapseCause::Stall), |contest| contest.pause(0, MS(1500))),
        (Some(LapseCause::Stall), |contest| {
            contest.world.set_shortage(0, Some(Shortage::Stall));
            contest.world.run_for(MS(2500));
            contest.world.set_shortage(0, None);
        }),
        (Some(LapseCause::LateVotes), |contest| {
            [1, 2].into_iter().for_each(|at| contest.pause(at, MS(2200)))
        }),
        (Some(LapseCause::OtherProgram), |contest| contest.world.hosts[0].address_until = Moment::ZERO),
        (None, |contest| contest.pause(0, S(6))),
        (None, |contest| {
            contest.reload(0, |host| host.maintenance = Some("vip"));
            contest.reload(0, |host| host.maintenance = None);
        }),
    ];
    for (number, (cause, happen)) in situations.into_iter().enumerate() {
        let mut run = Run::new(0, Voters::Count(3), Scripts::None, true);
        happen(&mut run.contest);
        run.run_for(S(20));
        assert_eq!(
            (run.holders(), run.lapse_causes(0)),
            (vec![0], Vec::from_iter(cause)),
            "situation {number}"
        );
    }
}

/// An agent whose scripts stall at its start enters the election only afterwards. It sends no vote requests to the
/// voters that have failed by then, until it has reconnected to them.
#[test]
fn voter_that_enters_the_election_during_a_cut_leads_after_it_has_reconnected() {
    let mut longest = Duration::ZERO;
    for seed in 0..8 {
        let mut contest = Run::new(seed, Voters::Count(2), Scripts::Both, true).contest;
        contest.reload(0, |host| host.maintenance = Some("vip"));
        contest.world.set_shortage(1, Some(Shortage::Stall));
        contest.kill(1);
        contest.boot(1, true);
        contest.run_for(S(1));
        contest.split(&[1], S(40));
        contest.run_for(S(10));
        assert!(contest.status(1).is_none(), "{}", contest.describe());
        contest.world.set_shortage(1, None);
        contest.run_for(S(30));
        contest.vacant = Duration::ZERO;
        contest.run_for(lan().reconnect_interval + S(6));
        assert_eq!(contest.leaders(), [1], "{}", contest.describe());
        longest = longest.max(contest.vacant);
    }
    assert!(longest > S(6), "{longest:?}");
}
