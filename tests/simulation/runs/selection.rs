//! Runs without filters, after hosts have stopped in different ways.
//!
//! **A run succeeds if and only if every host that will return has run the script.** A host that has left for good or
//! was pruned is not missed.

use super::trial::{Effect, MS, S, Script, Trial};
use super::{LONG, N, pick, random_world};
use crate::chaos::run;
use crate::daemon::Signal;
use crate::host::{CHECK, Host, HostId};
use crate::network::NetworkFaults;
use crate::node::Node;
use crate::seeds::runs;
use crate::setup::by_effort;
use fastrand::Rng;
use serf::model::JobResult::{Down, Skipped};
use serf::rpc::server::Selection;
use serf::runs::{BatchSize, RunParams};

const CALLER: HostId = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The service manager stops an agent with `rejoin_after_leave`.
    Shutdown,
    /// The service manager stops an agent without `rejoin_after_leave`.
    ShutdownOfTemporaryHost,
    PrunedShutdown,
    LeaveCommand,
    Terminate,
    Kill,
}

impl Stop {
    const ALL: [Stop; 6] = {
        use Stop::*;
        [Shutdown, ShutdownOfTemporaryHost, PrunedShutdown, LeaveCommand, Terminate, Kill]
    };

    fn will_return(self) -> bool {
        matches!(self, Stop::Shutdown | Stop::Terminate | Stop::Kill)
    }

    fn apply(self, trial: &mut Trial, at: HostId) {
        match self {
            Stop::Shutdown | Stop::ShutdownOfTemporaryHost | Stop::PrunedShutdown => {
                trial.apply(at, Effect::Signal(Signal::Interrupt))
            }
            Stop::LeaveCommand => _ = trial.world.with_node(trial.world.hosts[at].pid, Node::leave),
            Stop::Terminate => trial.apply(at, Effect::Signal(Signal::Terminate)),
            Stop::Kill => trial.apply(at, Effect::Signal(Signal::Kill)),
        }
    }
}

fn deploy(_: &mut Rng, _: &Host) -> Script {
    Script::succeeding(MS(200))
}

/// Starts a run on the members that the caller's agent selects without filters.
fn start_unfiltered(trial: &mut Trial, batch: Option<BatchSize>) -> usize {
    let members = trial.world.node(trial.world.hosts[CALLER].pid).members();
    let selected = members.rows().filter(|row| Selection::default().may_select(&row.to_member()));
    let targets = selected.map(|row| row.name.clone()).collect();
    trial.start_run(CALLER, RunParams { targets, batch, ..trial.params() })
}

#[test]
fn success_means_that_every_host_that_will_return_has_run_the_script() {
    let expected = ["ok", "down", "runs without the hosts that are gone", "restarts of the caller"];
    run("runs::selection::success_means", 0..runs(by_effort(40, 500)), &expected, |seed| {
        let mut rng = Rng::with_seed(seed);
        let stops: Vec<(HostId, Stop)> =
            (1..rng.usize(2..4)).map(|at| (at, pick(&mut rng, &Stop::ALL))).collect();
        let prepare = |at, host: &mut Host| {
            host.rejoins_after_leave = !stops.contains(&(at, Stop::ShutdownOfTemporaryHost));
        };
        let mut trial = Trial::in_world(random_world(seed), N, prepare, deploy);
        trial.max_downtime = S(1 << 20);
        let faults =
            NetworkFaults { loss: pick(&mut rng, &[0.0, 0.05]), duplicate: 0.1, ..NetworkFaults::default() };
        trial.world.inject_faults(faults, LONG);
        let began = trial.world.now;

        // A caller that restarts has to learn the stops from its snapshot, or from the other members.
        let restart = pick(&mut rng, &[None, None, Some(0), Some(stops.len())]);
        for step in 0..=stops.len() {
            if restart == Some(step) {
                trial.apply(CALLER, Effect::Signal(Signal::Interrupt));
                trial.run_for(S(10));
                trial.world.tally.count("restarts of the caller");
            }
            if let Some((at, stop)) = stops.get(step) {
                stop.apply(&mut trial, *at);
                trial.run_for(S(10));
            }
        }
        if restart.is_some() {
            trial.world.start_agent(CALLER);
        }
        trial.run_for(S(20));
        for (at, _) in stops.iter().filter(|(_, stop)| *stop == Stop::PrunedShutdown) {
            let name = trial.world.hosts[*at].name.clone();
            let pid = trial.world.hosts[N - 1].pid;
            trial.world.with_node(pid, |node, now, out| node.force_leave(&name, true, now, out));
            trial.run_for(S(20));
        }

        let index = start_unfiltered(&mut trial, pick(&mut rng, &[None, Some(BatchSize::Members(2))]));
        let run = trial.finish(index);
        let is_gone = |at| stops.iter().any(|(host, stop)| *host == at && !stop.will_return());
        let is_complete = (0..N).all(|at| is_gone(at) || run.truth[at].script.is_some());
        assert_eq!(run.has_succeeded(), is_complete, "{stops:?}: {:?}", run.results);
        assert_eq!(is_complete, stops.iter().all(|(_, stop)| !stop.will_return()), "{:?}", run.results);
        if is_complete {
            trial.world.tally.count("runs without the hosts that are gone");
        }
        (trial.world.tally, trial.world.now.since(began))
    });
}

/// The cut ends at each moment of the leave, so that the caller gets only some of its messages, or none.
#[test]
fn caller_that_was_cut_off_during_a_shutdown_learns_that_the_host_will_return() {
    for cut in [50, 200, 400, 600, 800, 1000, 1500, 2000, 5000, 30_000].map(MS) {
        let mut trial = Trial::new(4, 0, |_, host| host.rejoins_after_leave = true, deploy);
        trial.max_downtime = S(1 << 20);
        trial.split(&[CALLER], cut);
        Stop::Shutdown.apply(&mut trial, 1);
        trial.run_for(cut + S(90));
        let index = start_unfiltered(&mut trial, None);
        assert!(trial.finish(index).results().contains(&Down), "a cut of {cut:?}");
    }
}

#[test]
fn rollout_waits_briefly_for_a_host_that_has_just_stopped() {
    for (stopped_for, returns_after, has_waited, succeeds) in [
        (S(0), Some(S(10)), true, true),
        (S(5), Some(S(5)), true, true),
        (S(5), None, true, false),
        (S(60), None, false, false),
    ] {
        let mut trial = Trial::new(3, 0, |_, host| host.rejoins_after_leave = true, deploy);
        trial.max_downtime = S(1 << 20);
        Stop::Shutdown.apply(&mut trial, 1);
        trial.run_for(stopped_for);
        let params =
            RunParams { batch: Some(BatchSize::Members(1)), check: Some(CHECK.into()), ..trial.params() };
        let index = trial.start_run(CALLER, params);
        if let Some(time) = returns_after {
            trial.run_for(time);
            trial.world.start_agent(1);
        }
        let run = trial.finish(index);
        let case = format!("stopped for {stopped_for:?}: {:?}", run.results);
        assert_eq!(run.waits.contains(&"waiting for 'm1' to restart".into()), has_waited, "{case}");
        assert!(
            if succeeds { run.has_succeeded() } else { run.results() == [Skipped, Down, Skipped] },
            "{case}"
        );
    }
}
