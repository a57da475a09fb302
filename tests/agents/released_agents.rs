//! A rollout, an election and an upgrade beside the real program of an earlier release. `scripts/test released` builds
//! the programs, and runs these tests for the last two releases.

use crate::harness::event_records::EventRecords;
use crate::harness::notes::note;
use crate::harness::peers::{earlier_release, installed_hashicorp_serf};
use crate::harness::rpc::client;
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_exact_members, check_statuses, check_throughout,
    is_long_run, last_logs, serf, soon, wait_until,
};
use serf::rpc::Client;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Uses the earlier release if the name of the member begins with `old`.
fn spec(net: &Network, earlier: &Path, name: &str, host: u8) -> AgentSpec {
    let spec = net.agent(name, host).flag("-detection-time=5s");
    let spec = if name.starts_with("old") { spec.program(earlier) } else { spec };
    if host == 1 { spec } else { spec.join(net.gossip(1)) }
}

fn wait_for_all(agents: &[Agent]) {
    let expected: Vec<_> = agents.iter().map(|agent| (agent.name(), "alive")).collect();
    wait_until(soon(), "all are alive", || check_statuses(&agents.iter().collect::<Vec<_>>(), &expected));
}

/// Returns the members that have run the script since the last call, in alphabetical order.
fn take_steps(directory: &Scratch) -> Vec<String> {
    let path = directory.path().join("steps");
    let text = fs::read_to_string(&path).unwrap_or_default();
    fs::write(path, "").unwrap();
    let mut names: Vec<String> = text.lines().map(String::from).collect();
    names.sort();
    names
}

#[test]
fn rollout_runs_on_one_member_at_a_time_whichever_release_calls_it() {
    const NAMES: [&str; 4] = ["new1", "new2", "old1", "old2"];
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let directory = Scratch::new("released-rollout");
    let at = directory.path().display();
    // `mkdir` fails if another member is still in its turn.
    let step = format!(
        "-event-handler=query:step=cd {at}; echo $SERF_SELF_NAME >> steps; \
         mkdir turn && sleep 0.2 && rmdir turn && test ! -e fail-$SERF_SELF_NAME"
    );
    let settings = r#"{"checks": {"web": {"script": "true", "interval": "1s"}}}"#;
    let start =
        |(name, host)| spec(&net, &earlier, name, host).settings(&directory, settings).flag(&step).start();
    let agents: Vec<Agent> = NAMES.into_iter().zip(1..).map(start).collect();
    wait_for_all(&agents);
    for agent in &agents {
        wait_until(soon(), "all checks pass", || {
            let passing = agent.ctl(&["members", "-tag=web=passing"]).stdout;
            if passing.lines().count() == NAMES.len() { Ok(()) } else { Err(passing) }
        });
    }

    let rollout = ["run", "-batch=1", "-check=web", "step"];
    for (caller, command) in
        [(&agents[0], serf()), (&agents[0], earlier.clone()), (&agents[2], earlier.clone())]
    {
        let report = caller.ctl_with(&command, &rollout);
        assert!(report.expect_success().contains("4 of 4 members succeeded"), "{report}");
        assert_eq!(take_steps(&directory), NAMES);
    }

    // A failure on a member of one release stops a rollout that an agent of the other release has begun.
    for (caller, command, failing) in [(&agents[0], serf(), "old1"), (&agents[2], earlier.clone(), "new2")] {
        let marker = directory.file(&format!("fail-{failing}"), "");
        let report = caller.ctl_with(&command, &rollout).expect_failure();
        assert!(report.contains(&format!("{failing}: failed with status 1")), "{report}");
        let steps = take_steps(&directory);
        assert!(steps.iter().any(|name| name == failing) && steps.len() < NAMES.len(), "{steps:?}");
        fs::remove_file(marker).unwrap();
    }

    let drained = agents[0].ctl(&["run", "-batch=1", "-check=web", "-drain=200ms", "step"]);
    if agents[2].info("runtime", "version").unwrap() == "1.1.0" {
        assert!(drained.expect_failure().contains("runs release 1.1.0"), "{drained}");
        assert_eq!(take_steps(&directory), [""; 0]);
    } else {
        assert!(drained.expect_success().contains("4 of 4 members succeeded"), "{drained}");
        assert_eq!(take_steps(&directory), NAMES);
    }
}

#[test]
fn release_of_each_member_is_listed() {
    let (Some(earlier), Some(hashicorp)) = (earlier_release(), installed_hashicorp_serf()) else { return };
    let net = Network::claim();
    let start = |(name, host)| spec(&net, &earlier, name, host).start();
    let mut agents: Vec<Agent> = ["new1", "new2", "new3", "old"].into_iter().zip(1..).map(start).collect();
    agents.push(net.agent("theirs", 5).program(&hashicorp).join(net.gossip(1)).start());
    wait_for_all(&agents);
    agents[0].ctl(&["version", "-all"]).expect_success();
    agents[2].kill();
    let ours = env!("CARGO_PKG_VERSION");
    let version = agents[3].info("runtime", "version").unwrap();
    let reports_release = version.split('.').map(|part| part.parse::<u32>().unwrap()).ge([1, 6, 0]);
    let releases = if !reports_release {
        format!("new1, new2: {ours}\nold: before 1.6.0")
    } else if version == ours {
        format!("new1, new2, old: {ours}")
    } else {
        format!("old: {version}\nnew1, new2: {ours}")
    };
    let expected = format!("{releases}\ntheirs: HashiCorp's Serf\nnew3: unknown (down)\n");
    wait_until(soon(), &expected, || match agents[0].ctl(&["version", "-all"]) {
        output if output.stdout == expected && output.code() == Some(1) => Ok(()),
        output => Err(output.to_string()),
    });
    for older in &agents[if reports_release { 4 } else { 3 }..] {
        assert!(older.ctl(&["version", "-all"]).expect_failure().contains("does not support 'version -all'"));
    }
}

/// Returns the members whose script `start` is in effect. Panics if there are several.
fn leader(directory: &Scratch) -> Option<String> {
    let text = fs::read_to_string(directory.path().join("leaders")).unwrap_or_default();
    let mut leader = None;
    for line in text.lines() {
        match line.split_once(' ') {
            Some(("start", name)) => {
                assert!(leader.is_none_or(|leader| leader == name), "two leaders:\n{text}");
                leader = Some(name);
            }
            Some(("stop", name)) if leader == Some(name) => leader = None,
            _ => {}
        }
    }
    leader.map(String::from)
}

#[test]
fn leadership_moves_between_the_releases() {
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let directory = Scratch::new("released-election");
    let log = directory.file("leaders", "");
    let election = format!(
        r#"{{"leader": {{"job": {{"voters": 3, "start": "echo start $SERF_SELF_NAME >> {log}",
            "stop": "echo stop $SERF_SELF_NAME >> {log}"}}}}}}"#
    );
    let start = |(name, host)| spec(&net, &earlier, name, host).settings(&directory, &election).start();
    let mut agents: Vec<Agent> = ["new1", "old1", "new2"].into_iter().zip(1..).map(start).collect();
    wait_for_all(&agents);
    let check_leader = |agents: &[Agent], expected: &str| {
        let shown: Vec<String> = agents.iter().map(|agent| agent.ctl(&["leader", "job"]).stdout).collect();
        match leader(&directory) {
            Some(name) if name == expected && shown.iter().all(|name| name.trim() == expected) => Ok(()),
            other => Err(format!("{other:?} leads, and the agents show {shown:?}")),
        }
    };
    let make_leader = |agents: &[Agent], name: &str| {
        let others = || agents.iter().filter(|agent| agent.name() != name);
        for agent in others() {
            agent.ctl(&["tags", "-set=job=maintenance"]).expect_success();
        }
        wait_until(soon(), &format!("{name} leads"), || check_leader(agents, name));
        for agent in others() {
            agent.ctl(&["tags", "-delete=job"]).expect_success();
        }
        check_throughout(Duration::from_secs(2), &format!("{name} stays"), || check_leader(agents, name));
    };
    make_leader(&agents, "new1");
    make_leader(&agents, "old1");
    make_leader(&agents, "new2");

    // From here on, a majority needs the votes of both releases.
    let mut stopped = agents.remove(2);
    stopped.signal(Signal::Terminate);
    stopped.wait_exit(soon());
    make_leader(&agents, "old1");
    make_leader(&agents, "new1");
}

/// Thread that sends the events `tick 0`, `tick 1`, … through one agent at a steady rate.
struct EventStream {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<usize>,
}

impl EventStream {
    fn start(mut sender: Client, first_number: usize) -> EventStream {
        // Each event starts a shell on each agent. At a higher rate, the queues of the handlers overflow on a slow
        // machine.
        let interval = Duration::from_millis(if is_long_run() { 20 } else { 50 });
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut number = first_number;
            let mut due = Instant::now();
            while stopped.recv_timeout(due.saturating_duration_since(Instant::now()))
                == Err(RecvTimeoutError::Timeout)
            {
                sender
                    .event("tick", number.to_string().as_bytes(), false)
                    .expect("the agent accepts the event");
                number += 1;
                due += interval;
            }
            number
        });
        EventStream { stop, thread }
    }

    /// Ends the stream, and returns the number that the next event would have had.
    fn finish(self) -> usize {
        drop(self.stop);
        self.thread.join().expect("all events have been accepted")
    }
}

/// Waits until each agent has run ten more events, which shows that the stream reaches all of them.
fn wait_for_more_events(records: &EventRecords, agents: &[Agent]) {
    let count = |agent: &Agent| records.events(agent.name()).len();
    let goal = agents.iter().map(count).max().unwrap_or_default() + 10;
    wait_until(soon(), "the stream reaches all agents", || {
        let counts: Vec<usize> = agents.iter().map(count).collect();
        if counts.iter().all(|count| *count >= goal) { Ok(()) } else { Err(format!("{counts:?} of {goal}")) }
    });
}

/// Returns the events that a stopped agent of the earlier release has run after the last one in its snapshot.
fn find_unrecorded_events(records: &EventRecords, agent: &Agent) -> Vec<String> {
    let snapshot = fs::read_to_string(records.snapshot_path(agent.spec())).unwrap();
    let recorded = snapshot.lines().rev().find_map(|line| line.strip_prefix("event-clock: "));
    let recorded: u64 = recorded.expect("the snapshot has an event clock").parse().unwrap();
    let events = records.timed_events(agent.name()).into_iter();
    events.filter(|(time, _)| *time > recorded).map(|(_, event)| event).collect()
}

/// Checks that an agent has run each of the first `count` events of the stream once. It may have run those in
/// `may_repeat` twice.
#[track_caller]
fn expect_each_event_once(records: &EventRecords, agent: &Agent, count: usize, may_repeat: &[String]) {
    let mut runs = BTreeMap::<String, usize>::new();
    for event in records.events(agent.name()) {
        *runs.entry(event).or_default() += 1;
    }
    let mut faults = Vec::new();
    for event in (0..count).map(|number| format!("tick {number}")) {
        match runs.get(&event).copied().unwrap_or_default() {
            1 => {}
            2 if may_repeat.contains(&event) => note(&format!("{} has repeated {event}", agent.name())),
            times => faults.push(format!("{event}: {times} times")),
        }
    }
    assert!(faults.is_empty(), "{} has run {faults:?}\n{}", agent.name(), last_logs());
}

/// Upgrades three agents one after the other, while another agent sends events.
fn check_rolling_upgrade(signal: Signal) {
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let records = EventRecords::new();
    let specs = [1, 2, 3].map(|host| {
        let spec = records.configure_with_snapshot(net.agent(&format!("n{host}"), host));
        let seeds = [1, 2, 3].into_iter().filter(|seed| *seed != host);
        seeds.fold(spec, |spec, seed| spec.flag(format!("-retry-join={}", net.gossip(seed))))
    });
    let mut agents = specs.clone().map(|spec| spec.program(&earlier).start());
    wait_for_all(&agents);

    let mut count = 0;
    let mut may_repeat = [const { Vec::new() }; 3];
    for (index, spec) in specs.iter().enumerate() {
        let sender = &agents[(index + 1) % agents.len()];
        let stream = EventStream::start(client(sender), count);
        wait_for_more_events(&records, &agents);
        agents[index].stop(signal);
        // Releases up to 1.2.0 run events while they leave, but no longer record them. No successor can know of them.
        if signal == Signal::Interrupt {
            may_repeat[index] = find_unrecorded_events(&records, &agents[index]);
        }
        agents[index] = spec.start();
        wait_for_all(&agents);
        wait_for_more_events(&records, &agents);
        count = stream.finish();
    }

    // The syncs of these joins deliver whatever an agent would still repeat.
    for agent in &agents[1..] {
        agent.ctl(&["join", &net.gossip(1).to_string()]).expect_success();
    }
    client(&agents[0]).event("last", b"p", false).expect("the agent accepts the event");
    for (agent, may_repeat) in agents.iter().zip(&may_repeat) {
        // Events that a sync or a repair brings can arrive after later ones.
        wait_until(soon(), "all events have run", || {
            let events: BTreeSet<String> = records.events(agent.name()).into_iter().collect();
            let mut expected =
                (0..count).map(|number| format!("tick {number}")).chain(["last p".to_string()]);
            expected
                .find(|event| !events.contains(event))
                .map_or(Ok(()), |event| Err(format!("{event} is missing")))
        });
        expect_each_event_once(&records, agent, count, may_repeat);
    }
}

#[test]
fn rolling_upgrade_with_leaves_repeats_only_events_of_the_leave() {
    check_rolling_upgrade(Signal::Interrupt);
}

#[test]
fn rolling_upgrade_without_leaves_runs_each_event_once() {
    check_rolling_upgrade(Signal::Terminate);
}

#[test]
fn earlier_release_and_this_one_continue_from_each_others_snapshots() {
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let scratch = Scratch::new("versions");
    let spec = net.agent("n1", 1).flag(format!("-snapshot={}", scratch.path().join("n1").display()));
    let mut n1 = spec.start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    net.agent("n3", 3).join(net.gossip(1)).start().stop(Signal::Interrupt);
    n1.ctl(&["force-leave", "-prune", "n3"]).expect_success();
    for spec in [spec.clone().program(&earlier), spec] {
        n1.stop(Signal::Terminate);
        n1 = spec.start();
        wait_until(soon(), "the agent rejoins", || {
            check_exact_members(&[&n1, &n2], &[("n1", "alive"), ("n2", "alive")])
        });
        assert_eq!(n1.log_count("unknown lines"), 0, "{}", n1.log());
    }
}
