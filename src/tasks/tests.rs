//! Tests of the schedules of scripts. `tests/simulation/leader.rs` runs them together with the votes.

mod addresses;
mod drops;
mod health;
mod instances;
mod jobs;
mod launches;
mod progress;
mod requests;
mod retries;
mod stops;
mod turns;

use super::*;
use crate::election::{ScriptTimeout, VotingRules};
use crate::membership::tests::{MS, S};
use crate::messaging::event_filter::EventFilter;
use crate::model::{JobOutcome, JobResult, LamportTime, MemberEventKind, UserEvent};
use crate::runs::JobNote;
use CheckState::{Critical, Passing, Warning};

/// Id of the process in the tickets of `serf run`.
const PROCESS: u64 = 7;

struct Bench {
    scripts: Scripts,
    config: ScriptConfig,
    election_result: ElectionResult,
    running: Vec<ScriptId>,
    now: Moment,
}

impl Bench {
    fn new(change: impl FnOnce(&mut ScriptConfig)) -> Bench {
        let config = ScriptConfig::default();
        let running = Default::default();
        let now = Default::default();
        let election_result = ElectionResult { name: "vip".into(), ..ElectionResult::default() };
        let mut bench = Bench {
            scripts: Scripts::new(None, HostFacts::default(), PROCESS, now),
            config,
            election_result,
            running,
            now,
        };
        bench.reload(change);
        bench
    }

    /// Creates a leader whose `start` has succeeded, and whose lease ends after a minute.
    fn leader() -> Bench {
        let mut bench = Bench::new(|config| config.elections.push(election_with_scripts()));
        assert_eq!((bench.tick(), bench.tags()), ("stop".into(), "vip=changing".into()));
        assert_eq!((bench.finish(Passing), bench.tags()), (String::new(), "vip=standby".into()));
        bench.election_result.term = 1;
        bench.election_result.lease_until = bench.now + S(60);
        bench.election_result.lease = S(2);
        bench.election_result.held_until = bench.now + S(61);
        assert_eq!(bench.tick(), "start");
        assert_eq!((bench.finish(Passing), bench.tags()), (String::new(), "vip=active".into()));
        bench
    }

    fn reload(&mut self, change: impl FnOnce(&mut ScriptConfig)) {
        change(&mut self.config);
        self.scripts.configure(&self.config, self.now);
    }

    /// Calls `Scripts::tick`, and returns the actions as text: the payload or the command for each started script, and
    /// `interrupt` for each interrupted script.
    fn tick(&mut self) -> String {
        let mut actions =
            self.scripts.tick(std::slice::from_ref(&self.election_result), self.now, &mut Rng::with_seed(1));
        // These tests have no voting protocol, so copy the role from the candidacy into the election result.
        if let Some(candidacy) =
            self.scripts.candidacies().pop().filter(|it| it.role != self.election_result.role)
        {
            self.election_result.role = candidacy.role;
            actions.extend(self.scripts.tick(
                std::slice::from_ref(&self.election_result),
                self.now,
                &mut Rng::with_seed(1),
            ));
        }
        let describe = |action| match action {
            Action::Start(Launch { id, command, event, .. }) => {
                self.running.push(id);
                Some(if let Some(Event::User(event)) = event.as_deref() {
                    event.name.to_string()
                } else {
                    command.to_string()
                })
            }
            Action::Interrupt(_) => Some("interrupt".to_string()),
            Action::Report(JobReport::Note(
                JobNote::ScriptEnded(id, outcome) | JobNote::CheckEnded(id, outcome),
            )) => Some(format!("{} {}", id.0, outcome.result.as_str())),
            Action::Respond(..)
            | Action::Report(_)
            | Action::Connect(_)
            | Action::Archive(_)
            | Action::Address(_)
            | Action::Arp(_) => None,
        };
        let text = actions.into_iter().filter_map(describe).collect::<Vec<_>>().join(",");
        self.scripts.take_progress(Moment::NEVER);
        text
    }

    /// Calls `Scripts::tick`, and returns the only launch that is due, after confirming it.
    fn next_launch(&mut self) -> Option<Launch> {
        let actions = self.scripts.tick(&[], self.now, &mut Rng::with_seed(1));
        let launch = actions
            .into_iter()
            .find_map(|it| if let Action::Start(launch) = it { Some(launch) } else { None })?;
        self.scripts.confirm_launch(&launch.id, Duration::ZERO);
        Some(launch)
    }

    /// Confirms the launch of the oldest running script.
    fn confirm_launch(&mut self) {
        self.scripts.confirm_launch(&self.running[0], Duration::ZERO);
    }

    /// Reports that the launch of the oldest running script has failed.
    fn fail_start(&mut self, kind: StartErrorKind) {
        let error = StartError { kind, message: "no process".into() };
        self.scripts.fail_start(&self.running.remove(0), error, self.now);
    }

    /// Ends the oldest running script with this check state, and returns the resulting actions.
    fn finish(&mut self, state: CheckState) -> String {
        self.exit(state as u8)
    }

    /// Ends the oldest running script with this exit status, and returns the resulting actions.
    fn exit(&mut self, status: u8) -> String {
        let result = if status == 0 { JobResult::Ok } else { JobResult::Failed };
        let outcome = JobOutcome { exit_status: Some(status), ..result.with_message("") };
        self.confirm_launch();
        self.scripts.finish_execution(
            &self.running.remove(0),
            ExecutionEnd { outcome, summary: "said".into(), ..ExecutionEnd::default() },
            self.now,
        );
        self.tick()
    }

    /// Advances the time to the next deadline, and returns the actions.
    fn wait(&mut self) -> String {
        self.now = self.scripts.next_deadline();
        self.tick()
    }

    fn tags(&self) -> String {
        let tags = self.scripts.tags().into_iter().map(|(name, result)| (name, result.as_str().into()));
        Tags(tags.chain(self.scripts.port_tags().0).collect()).to_string()
    }

    fn send(&mut self, name: &str, size: usize) -> usize {
        self.scripts.handle_input(ScriptInput::Event(Arc::new(user_event(name, size))), self.now);
        self.scripts.take_dropped_count()
    }
}

fn election_with_scripts() -> ElectionConfig {
    let rules = VotingRules {
        voters: crate::election::Voters::Unset,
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
        check: None,
        if_check_fails: IfCheckFails::Withdraw,
        is_witness: false,
        rules,
    }
}

fn user_event(name: &str, size: usize) -> Event {
    let payload = vec![0; size];
    Event::User(UserEvent { ltime: LamportTime(1), name: name.into(), payload, coalesce: false, stamp: None })
}

fn add_handler(config: &mut ScriptConfig) {
    config.handlers.push(EventScript { filters: vec![EventFilter::All], script: "true".into() });
}

fn add_check(config: &mut ScriptConfig) {
    let name = "web".into();
    let instances = vec![CheckInstance::from_script("check".into())];
    config.checks.push(Check { name, instances, interval: S(2), timeout: S(1), failures: 2, successes: 2 });
}

#[test]
fn oldest_events_are_dropped_if_queue_has_too_many() {
    let mut bench = Bench::new(add_handler);
    assert_eq!((0..MAX_QUEUED_EVENTS).map(|n| bench.send(&n.to_string(), 0)).sum::<usize>(), 0);
    assert_eq!(bench.send(&MAX_QUEUED_EVENTS.to_string(), 0), 1);
    assert_eq!(bench.tick(), "1");
    for n in 2..=MAX_QUEUED_EVENTS {
        assert_eq!(bench.finish(Passing), n.to_string());
    }
    assert_eq!(bench.finish(Passing), "");
}

#[test]
fn oldest_events_are_dropped_if_queue_is_too_large() {
    let mut bench = Bench::new(add_handler);
    assert_eq!([256 * 1024; 5].map(|size| bench.send("x", size)), [0, 0, 0, 1, 1]);
    // An event above the limit is accepted if it is the only one in the queue.
    assert_eq!((bench.send("x", MAX_QUEUED_BYTES), bench.send("y", 0)), (3, 1));
    bench.reload(|config| config.handlers.clear());
    assert_eq!((bench.scripts.take_dropped_count(), bench.tick()), (1, String::new()));
}

#[test]
fn full_queue_drops_queries_first_and_member_events_last() {
    use turns::{member_event, query};
    let leave = || member_event(MemberEventKind::Leave, "a", "web=1");
    let fill = |bench: &mut Bench, event: Event, count| {
        let event = Arc::new(event);
        (0..count)
            .for_each(|_| bench.scripts.handle_input(ScriptInput::Event(Arc::clone(&event)), bench.now));
    };
    let kinds = || [leave(), user_event("x", 0), Event::Query(query("q", Moment::NEVER))];
    for (flood, expected) in kinds().into_iter().zip([[1024, 0, 0], [1, 1023, 0], [1, 1, 1022]]) {
        let mut bench = Bench::new(add_handler);
        kinds().into_iter().for_each(|event| fill(&mut bench, event, 1));
        fill(&mut bench, flood, 2000);
        let mut counts = kinds().map(|event| (event.kind(), 0));
        while let Some(launch) = bench.next_launch() {
            counts.iter_mut().find(|(kind, _)| *kind == launch.event.as_ref().unwrap().kind()).unwrap().1 +=
                1;
            bench.scripts.finish_execution(&launch.id, ExecutionEnd::default(), bench.now);
        }
        assert_eq!(counts.map(|(_, count)| count), expected);
    }
}

#[test]
fn start_is_repeated_only_after_the_lease_was_renewed() {
    let mut bench = Bench::leader();
    bench.election_result.held_until = bench.now + S(4) + MS(2500);
    for _ in 0..10 {
        assert_eq!((bench.wait(), bench.tags()), (String::new(), "vip=active".into()));
    }
    bench.election_result.held_until = bench.now + S(1) + MS(2500);
    assert_eq!(bench.wait(), "start");
}

#[test]
fn check_changes_state_after_enough_equal_results() {
    let mut bench = Bench::new(add_check);
    assert_eq!(bench.tick(), "check");
    for (found, expected) in [
        (Critical, ""),
        (Passing, ""),
        (Passing, "web=passing"),
        (Critical, "web=passing"),
        (Passing, "web=passing"),
        (Warning, "web=passing"),
        (Critical, "web=critical"),
        (Warning, "web=warning"),
        (Passing, "web=warning"),
        (Passing, "web=passing"),
    ] {
        let before = bench.now;
        assert_eq!((bench.finish(found), bench.tags()), (String::new(), expected.into()));
        assert!(bench.wait() == "check" && bench.now <= before + S(2));
    }
    assert_eq!(bench.scripts.check_descriptions()[&b"web"[..]], "passing: said");
    bench.reload(|config| {
        config.checks[0].instances[0].method = CheckMethod::Script("new".into());
        config.checks[0].failures = 1;
    });
    assert_eq!((bench.tick(), bench.finish(Critical)), ("interrupt".into(), "new".into()));
    assert_eq!(bench.tags(), "web=passing", "the result of the old script does not count");
    bench.reload(|config| config.checks.clear());
    assert_eq!(
        (bench.tick(), bench.finish(Critical), bench.tags()),
        ("interrupt".into(), String::new(), String::new())
    );
    assert_eq!(bench.scripts.next_deadline(), Moment::NEVER);
}

#[test]
fn stop_runs_when_the_lease_ends_even_without_a_message() {
    let mut bench = Bench::leader();
    bench.election_result.lease_until = bench.now + MS(5500);
    assert_eq!((bench.wait(), bench.wait()), ("start".into(), "interrupt".into()));
    assert_eq!(bench.now, bench.election_result.lease_until);
    assert_eq!((bench.finish(Critical), bench.scripts.candidacies()[0].finished_term), ("stop".into(), 0));
    assert_eq!((bench.finish(Critical), bench.scripts.candidacies()[0].finished_term), (String::new(), 1));
    assert_eq!(bench.tags(), "vip=standby", "an interrupted `start` has not failed");
}

#[test]
fn reload_changes_the_scripts_of_a_leader_in_place() {
    let mut bench = Bench::leader();
    bench.reload(|config| config.elections[0].stop = "stop 2".into());
    assert_eq!(bench.tick(), "");
    bench.reload(|config| config.elections[0].start = "start 2".into());
    assert_eq!((bench.tick(), bench.finish(Passing)), ("start 2".into(), String::new()));
    bench.reload(|config| {
        config.elections[0].start = "start 3".into();
        config.elections[0].stop = "stop 3".into();
    });
    assert_eq!((bench.tick(), bench.finish(Passing)), ("stop 2".into(), "start 3".into()));
    assert_eq!((bench.finish(Passing), bench.tags()), (String::new(), "vip=active".into()));
    assert_eq!(bench.scripts.candidacies()[0].finished_term, 0, "the term continues");
    bench.reload(|config| config.elections.clear());
    assert_eq!((bench.tick(), bench.tags()), ("stop 3".into(), "vip=changing".into()));
    assert_eq!((bench.finish(Passing), bench.scripts.candidacies()), (String::new(), Vec::new()));
}

#[test]
fn leader_that_becomes_a_witness_runs_its_old_stop() {
    let mut bench = Bench::leader();
    bench.reload(|config| {
        config.elections[0].is_witness = true;
        config.elections[0].stop = Text::default();
    });
    assert_eq!(
        (bench.tick(), bench.finish(Passing), bench.tags()),
        ("stop".into(), String::new(), "vip=witness".into())
    );
}

#[test]
fn start_that_a_reload_has_interrupted_does_not_end_the_term() {
    let mut bench = Bench::leader();
    assert_eq!(bench.wait(), "start");
    bench.reload(|config| {
        config.elections[0].start = "start 2".into();
        config.elections[0].stop = "stop 2".into();
    });
    assert_eq!((bench.tick(), bench.finish(Critical)), ("interrupt".into(), "stop".into()));
    assert_eq!((bench.finish(Passing), bench.tags()), ("start 2".into(), "vip=active".into()));
}

/// Another program, or an earlier agent, may have left the effects of `start` on the host.
#[test]
fn witness_that_becomes_a_candidate_runs_stop_first() {
    let witness = ElectionConfig { is_witness: true, ..election_with_scripts() };
    let mut bench = Bench::new(|config| config.elections.push(witness));
    assert_eq!(bench.tick(), "");
    bench.reload(|config| config.elections[0].is_witness = false);
    assert_eq!(bench.tick(), "stop");
}

#[test]
fn leader_continues_until_its_new_check_has_a_bad_result_or_is_in_maintenance() {
    let with_check = || {
        let mut bench = Bench::leader();
        bench.reload(add_check);
        bench.reload(|config| config.elections[0].check = Some("web".into()));
        assert_eq!(
            (bench.tick(), bench.finish(Warning), bench.tags()),
            ("check".into(), String::new(), "vip=active".into())
        );
        bench
    };
    let mut bench = with_check();
    assert_eq!(
        (bench.wait(), bench.finish(Warning), bench.finish(Passing)),
        ("check".into(), "stop".into(), String::new())
    );
    assert_eq!(bench.tags(), "vip=failed,web=warning");
    let mut bench = with_check();
    bench.reload(|config| config.maintenance = ["web".into()].into());
    assert_eq!(bench.tick(), "stop");
}

#[test]
fn leader_with_late_votes_steps_down_once_and_then_starts_anyway() {
    let mut bench = Bench::leader();
    // Advances the clock by 0.1 s, and renews the lease as if the votes always arrived 0.7 s late.
    let step = |bench: &mut Bench| {
        bench.now += MS(100);
        bench.election_result.lease_until = bench.now + MS(1300);
        bench.election_result.held_until = bench.now + MS(2300);
        Some(bench.tick()).filter(|actions| !actions.is_empty())
    };
    assert_eq!((0..100).find_map(|_| step(&mut bench)).unwrap(), "stop");
    assert_eq!(bench.now, Moment::ZERO + S(7), "`start` has been due for one lease");
    assert_eq!((bench.finish(Passing), bench.tags()), (String::new(), "vip=failed".into()));
    assert_eq!((0..25).find_map(|_| step(&mut bench)), None);
    bench.election_result.term += 1;
    for _ in 0..3 {
        assert_eq!((0..50).find_map(|_| step(&mut bench)).unwrap(), "start");
        bench.finish(Passing);
    }
}
