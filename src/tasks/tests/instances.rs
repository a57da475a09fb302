//! Tests of checks with several instances.

use super::*;
use crate::model::JobOptions;

/// Gives the check `web` these ports. The script of each instance is its port.
fn set_ports(config: &mut ScriptConfig, ports: &[u16]) {
    let instance = |port: &u16| CheckInstance {
        port: Some(*port),
        method: CheckMethod::Script(port.to_string().into()),
    };
    config.checks[0].instances = ports.iter().map(instance).collect();
}

impl Bench {
    /// Returns a host whose check has these ports, and needs two results in a row for each change.
    fn with_ports(ports: &[u16]) -> Bench {
        let mut bench = Bench::with_deploy();
        bench.reload(|config| {
            add_check(config);
            set_ports(config, ports);
        });
        bench.tick();
        bench
    }

    /// Waits until the instance runs, ends the run with this state, and returns the tags.
    fn finish_port(&mut self, port: u16, state: CheckState) -> String {
        let id = ScriptId::Check("web".into(), Some(port));
        while !self.running.contains(&id) {
            assert_ne!(self.scripts.next_deadline(), Moment::NEVER, "port {port} never runs");
            self.wait();
        }
        self.finish_script(&id, state);
        self.tags()
    }

    /// Ends a running script, and returns the resulting actions.
    fn finish_script(&mut self, id: &ScriptId, state: CheckState) -> String {
        let at = self.running.iter().position(|running| running == id).unwrap();
        self.running.swap(0, at);
        self.finish(state)
    }

    /// Ends two runs of the instance, so that it has this state.
    fn settle_port(&mut self, port: u16, state: CheckState) -> String {
        self.finish_port(port, state);
        self.finish_port(port, state)
    }

    fn description(&self) -> String {
        self.scripts.check_descriptions()[&b"web"[..]].to_string()
    }
}

#[test]
fn each_instance_counts_its_own_results_and_the_tags_wait_for_all() {
    let mut bench = Bench::with_ports(&[82, 81]);
    assert_eq!(bench.settle_port(81, Passing), "");
    assert_eq!(bench.description(), "no result counts yet: port 82: no result yet");
    assert_eq!(bench.settle_port(82, Passing), "web=passing,web_port=81,82");
    assert_eq!(bench.description(), "passing: port 82: said; port 81: said");
    for (port, found, expected) in [
        (81, Critical, "web=passing,web_port=81,82"),
        (82, Warning, "web=passing,web_port=81,82"),
        (82, Warning, "web=warning,web_port=81,!82"),
        (81, Warning, "web=critical,web_port=!81,!82"),
        (82, Passing, "web=critical,web_port=!81,!82"),
        (82, Passing, "web=warning,web_port=!81,82"),
    ] {
        assert_eq!(bench.finish_port(port, found), expected);
    }
    assert_eq!(bench.description(), "warning: port 81: said");
    assert_eq!(bench.scripts.checks[&b"web"[..]].lapses(), 1);
}

#[test]
fn reload_affects_only_the_ports_that_it_adds_or_removes() {
    let mut bench = Bench::with_ports(&[81, 82]);
    bench.settle_port(81, Passing);
    bench.settle_port(82, Critical);
    let reload = |bench: &mut Bench, ports: &[u16]| {
        bench.reload(|config| set_ports(config, ports));
        (bench.tick(), bench.tags())
    };
    assert_eq!(reload(&mut bench, &[82, 81]), (String::new(), "web=warning,web_port=81,!82".into()));
    assert_eq!(reload(&mut bench, &[83, 82, 81]), ("83".into(), "web=warning,web_port=81,!82,!83".into()));
    assert_eq!(bench.settle_port(83, Passing), "web=warning,web_port=81,!82,83");
    // The instance at port 82 has begun its next run in the meantime.
    while !bench.running.contains(&ScriptId::Check("web".into(), Some(82))) {
        bench.wait();
    }
    assert_eq!(reload(&mut bench, &[81, 83]), ("interrupt".into(), "web=passing,web_port=81,83".into()));
    assert_eq!(reload(&mut bench, &[81, 82, 83]).0, "", "the interrupted script has not ended yet");
    bench.finish_port(82, Passing);
    assert_eq!(bench.finish_port(82, Passing), "web=passing,web_port=81,!82,83", "its result does not count");

    bench.reload(|config| config.checks.clear());
    bench.tick();
    assert_eq!(bench.tags(), "");
    while !bench.running.is_empty() {
        bench.finish(Passing);
    }
    assert!(bench.scripts.checks.is_empty());
}

#[test]
fn check_keeps_its_state_when_it_gets_or_loses_its_ports() {
    let mut bench = Bench::new(add_check);
    bench.tick();
    bench.finish(Passing);
    bench.wait();
    bench.finish(Passing);
    bench.reload(|config| set_ports(config, &[82, 81]));
    assert_eq!((bench.tick(), bench.tags()), ("82,81".into(), "web=passing,web_port=!81,82".into()));
    assert_eq!(bench.settle_port(81, Passing), "web=passing,web_port=81,82");
    bench.reload(|config| config.checks[0].instances = vec![CheckInstance::from_script("check".into())]);
    assert_eq!(bench.tags(), "web=passing");
}

#[test]
fn check_whose_ports_are_all_new_keeps_its_state_but_offers_no_untested_port() {
    let mut bench = Bench::with_ports(&[81]);
    bench.settle_port(81, Passing);
    bench.reload(|config| set_ports(config, &[91, 92]));
    bench.tick();
    assert_eq!(bench.finish_port(91, Critical), "web=passing,web_port=!91,!92");
    assert_eq!(bench.settle_port(92, Passing), "web=passing,web_port=!91,92");
    assert_eq!(bench.finish_port(91, Critical), "web=warning,web_port=!91,92");
}

/// Starts the job 4, which drains the check, and returns the id of its running script.
fn start_draining_job(bench: &mut Bench) -> ScriptId {
    bench.request(4, JobOptions { check: Some("web".into()), drain: S(1), ..JobOptions::default() });
    bench.write_drains(Ok(()));
    loop {
        if let Some(job) = bench.running.iter().find(|id| matches!(id, ScriptId::Job(..))) {
            return job.clone();
        }
        bench.wait();
    }
}

#[test]
fn wait_for_the_check_fails_if_one_instance_fails() {
    let mut bench = Bench::with_ports(&[81, 82]);
    let job = start_draining_job(&mut bench);
    bench.finish_script(&job, Passing);
    bench.await_check(S(30));
    for _ in 0..2 {
        bench.settle_port(81, Passing);
        bench.settle_port(82, Critical);
    }
    bench.now += S(60);
    assert!(bench.tick().starts_with("5 failed"));
    assert_eq!(bench.tags(), "web=drained,web_port=81,!82");
}

/// The runs of the instances end in random order and with random results. Some of them have begun before the end of the
/// script, and so have tested the old version.
#[test]
fn drain_ends_only_after_every_instance_has_passed_since_the_script_ended() {
    const PORTS: [u16; 3] = [81, 82, 83];
    for seed in 0..200 {
        let mut rng = Rng::with_seed(seed);
        let mut bench = Bench::with_ports(&PORTS);
        let successes = rng.u32(1..=3);
        bench.reload(|config| config.checks[0].successes = successes);
        let job = start_draining_job(&mut bench);
        for _ in 0..rng.u8(..12) {
            bench.finish_port(PORTS[rng.usize(..PORTS.len())], Passing);
        }
        bench.now += MS(1);
        let mut early_runs = bench.running.clone();
        bench.finish_script(&job, Passing);
        bench.await_check(S(86_400));
        // Number of the latest runs of each instance that have begun after the script, and have passed.
        let mut passes = [0; PORTS.len()];
        while passes.iter().any(|count| *count < successes) {
            assert!(bench.tags().starts_with("web=drained"), "seed {seed}: {passes:?}, {}", bench.tags());
            let at = rng.usize(..PORTS.len());
            let state = if rng.u8(..5) == 0 { Critical } else { Passing };
            let id = ScriptId::Check("web".into(), Some(PORTS[at]));
            let is_early = early_runs.contains(&id);
            early_runs.retain(|early| *early != id);
            bench.finish_port(PORTS[at], state);
            passes[at] = if state == Passing && !is_early { passes[at] + 1 } else { 0 };
        }
        assert_eq!(bench.tags(), "web=passing,web_port=81,82,83", "seed {seed}");
    }
}
