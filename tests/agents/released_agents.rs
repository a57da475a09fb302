//! A rollout, an election and an upgrade beside the real program of the previous release. `scripts/test released`
//! builds that program.

use crate::harness::event_records::EventRecords;
use crate::harness::peers::{earlier_release, installed_hashicorp_serf};
use crate::harness::rpc::client;
use crate::harness::{
    Agent, AgentSpec, Network, RunningCommand, Scratch, Signal, check_exact_members, check_statuses,
    check_throughout, is_long_run, last_logs, serf, soon, wait_until, within,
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
    assert!(drained.expect_success().contains("4 of 4 members succeeded"), "{drained}");
    assert_eq!(take_steps(&directory), NAMES);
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
    let releases = if version == ours {
        format!("new1, new2, old: {ours}")
    } else {
        format!("old: {version}\nnew1, new2: {ours}")
    };
    let expected = format!("{releases}\ntheirs: HashiCorp's Serf\nnew3: unknown (down)\n");
    wait_until(soon(), &expected, || match agents[0].ctl(&["version", "-all"]) {
        output if output.stdout == expected && output.code() == Some(1) => Ok(()),
        output => Err(output.to_string()),
    });
    assert!(agents[4].ctl(&["version", "-all"]).expect_failure().contains("does not support 'version -all'"));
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

/// Returns the setting for the election `job`, whose scripts write the file that [`leader`] reads.
fn election_setting(directory: &Scratch) -> String {
    let log = directory.file("leaders", "");
    format!(
        r#""leader": {{"job": {{"voters": 3, "start": "echo start $SERF_SELF_NAME >> {log}",
            "stop": "echo stop $SERF_SELF_NAME >> {log}"}}}}"#
    )
}

/// Checks that the script `start` is in effect on the member `expected`, and that all agents name it as the leader.
fn check_leader(directory: &Scratch, agents: &[Agent], expected: &str) -> Result<(), String> {
    let shown: Vec<String> = agents.iter().map(|agent| agent.ctl(&["leader", "job"]).stdout).collect();
    match leader(directory) {
        Some(name) if name == expected && shown.iter().all(|name| name.trim() == expected) => Ok(()),
        other => Err(format!("{other:?} leads, and the agents show {shown:?}")),
    }
}

#[test]
fn leadership_moves_between_the_releases() {
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let directory = Scratch::new("released-election");
    let election = format!("{{{}}}", election_setting(&directory));
    let start = |(name, host)| spec(&net, &earlier, name, host).settings(&directory, &election).start();
    let mut agents: Vec<Agent> = ["new1", "old1", "new2"].into_iter().zip(1..).map(start).collect();
    wait_for_all(&agents);
    let make_leader = |agents: &[Agent], name: &str| {
        let others = || agents.iter().filter(|agent| agent.name() != name);
        for agent in others() {
            agent.ctl(&["tags", "-set=job=maintenance"]).expect_success();
        }
        wait_until(soon(), &format!("{name} leads"), || check_leader(&directory, agents, name));
        for agent in others() {
            agent.ctl(&["tags", "-delete=job"]).expect_success();
        }
        check_throughout(Duration::from_secs(2), &format!("{name} stays"), || {
            check_leader(&directory, agents, name)
        });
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

/// Checks that an agent has run each of the first `count` events of the stream once.
#[track_caller]
fn expect_each_event_once(records: &EventRecords, agent: &Agent, count: usize) {
    let mut runs = BTreeMap::<String, usize>::new();
    for event in records.events(agent.name()) {
        *runs.entry(event).or_default() += 1;
    }
    let mut faults = Vec::new();
    for event in (0..count).map(|number| format!("tick {number}")) {
        let times = runs.get(&event).copied().unwrap_or_default();
        if times != 1 {
            faults.push(format!("{event}: {times} times"));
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
    for (index, spec) in specs.iter().enumerate() {
        let sender = &agents[(index + 1) % agents.len()];
        let stream = EventStream::start(client(sender), count);
        wait_for_more_events(&records, &agents);
        agents[index].stop(signal);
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
    for agent in &agents {
        // Events that a sync or a repair brings can arrive after later ones.
        wait_until(soon(), "all events have run", || {
            let events: BTreeSet<String> = records.events(agent.name()).into_iter().collect();
            let mut expected =
                (0..count).map(|number| format!("tick {number}")).chain(["last p".to_string()]);
            expected
                .find(|event| !events.contains(event))
                .map_or(Ok(()), |event| Err(format!("{event} is missing")))
        });
        expect_each_event_once(&records, agent, count);
    }
}

#[test]
fn rolling_upgrade_with_leaves_runs_each_event_once() {
    check_rolling_upgrade(Signal::Interrupt);
}

#[test]
fn rolling_upgrade_without_leaves_runs_each_event_once() {
    check_rolling_upgrade(Signal::Terminate);
}

/// Three agents of the previous release with an election, the check `web`, and two handlers that a test can hold up.
struct UpgradedCluster {
    agents: [Agent; 3],
    /// Settings of the agents, with the program of this release.
    specs: [AgentSpec; 3],
    directory: Scratch,
    /// Payloads of the user events that have been sent.
    payloads: Vec<String>,
}

impl UpgradedCluster {
    fn start(net: &Network, earlier: &Path) -> UpgradedCluster {
        let directory = Scratch::new("released-upgrade");
        let at = directory.path().display();
        let settings = format!("{{{}}}", election_setting(&directory));
        let hold = |file: &str| format!("while test -e {at}/{file}; do sleep 0.05; done");
        let handlers = [
            format!("query:upgrade=echo $SERF_SELF_NAME | tee -a {at}/steps > {at}/turn; {}", hold("turn")),
            format!("user=cat >> {at}/events-$SERF_SELF_NAME; {}", hold("busy-$SERF_SELF_NAME")),
        ];
        let specs = [1, 2, 3].map(|host| {
            let spec = net.agent(&format!("n{host}"), host).settings(&directory, &settings);
            let seeds = [1, 2, 3].into_iter().filter(|seed| *seed != host);
            let flags = seeds
                .map(|seed| format!("-retry-join={}", net.gossip(seed)))
                .chain(handlers.iter().map(|handler| format!("-event-handler={handler}")))
                .chain([format!("-snapshot={at}/snapshot-{host}"), "-check=web=true".into()]);
            flags.fold(spec.flag("-detection-time=5s"), AgentSpec::flag)
        });
        let agents = specs.clone().map(|spec| spec.program(earlier).start());
        wait_for_all(&agents);
        UpgradedCluster { agents, specs, directory, payloads: Vec::new() }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    /// Checks that each agent lists exactly the members `expected` with this value of the tag `web`.
    fn check_tagged(&self, value: &str, expected: &[&str]) -> Result<(), String> {
        for agent in &self.agents {
            let listed = agent.ctl(&["members", "-format=names", &format!("-tag=web={value}")]).stdout;
            if !listed.lines().eq(expected.iter().copied()) {
                return Err(format!("{} lists {listed:?} as {value}", agent.name()));
            }
        }
        Ok(())
    }

    /// Waits until all hosts are in service, and agree on a leader.
    fn wait_until_settled(&self) {
        wait_until(soon(), "all checks pass", || self.check_tagged("passing", &["n1", "n2", "n3"]));
        wait_until(soon(), "one member leads", || {
            let name = leader(&self.directory).ok_or("no start script is in effect")?;
            check_leader(&self.directory, &self.agents, &name)
        });
    }

    /// Replaces the agent whose script runs next, while it is drained and two user events wait for its handler.
    fn upgrade_next_host(&mut self) {
        let index = wait_until(within(60), "the script of the next host runs", || {
            let turn = self.read("turn");
            self.agents.iter().position(|agent| agent.name() == turn.trim()).ok_or(turn)
        });
        let name = self.agents[index].name().to_string();
        let busy = self.directory.file(&format!("busy-{name}"), "");
        let mut sender = client(&self.agents[(index + 1) % self.agents.len()]);
        for number in 0..3 {
            let payload = format!("{name}-{number}");
            sender.event("note", payload.as_bytes(), false).expect("the agent accepts the event");
            self.payloads.push(payload);
        }
        let old = &mut self.agents[index];
        old.wait_logged(self.payloads.len(), "Received event: user-event");
        old.signal(Signal::Terminate);
        old.wait_exit(within(30));
        old.wait_logged(1, "user events in the snapshot until the next start");
        fs::remove_file(busy).unwrap();

        self.agents[index] = self.specs[index].start();
        self.agents[index].wait_logged(1, "user events that waited for a handler before the restart");
        self.agents[index].wait_logged(1, "Check 'web' is passing");
        wait_for_all(&self.agents);
        wait_until(soon(), "the drain has survived", || self.check_tagged("drained", &[&name]));
        check_throughout(Duration::from_secs(1), "the drain lasts", || {
            self.check_tagged("drained", &[&name])
        });
        fs::remove_file(self.directory.path().join("turn")).unwrap();
    }
}

/// The command is that of the previous release too, and has to resume the rollout through its upgraded agent.
#[test]
fn upgrade_by_serf_run_keeps_the_election_the_drains_and_waiting_events() {
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let mut cluster = UpgradedCluster::start(&net, &earlier);
    cluster.wait_until_settled();

    let rpc_addr = format!("-rpc-addr={}", cluster.agents[0].rpc());
    let flags = ["run", &rpc_addr, "-batch=1", "-check=web", "-drain=200ms", "-pause=100ms", "upgrade"];
    let rollout = RunningCommand::watch(&earlier, &flags);
    for _ in 0..cluster.agents.len() {
        cluster.upgrade_next_host();
    }
    wait_until(within(60), "the rollout succeeds", || rollout.shows("3 of 3 members succeeded"));
    assert_eq!(take_steps(&cluster.directory), ["n1", "n2", "n3"]);

    cluster.wait_until_settled();
    cluster.payloads.sort();
    for agent in &cluster.agents {
        wait_until(soon(), "each event has run once", || {
            let text = cluster.read(&format!("events-{}", agent.name()));
            let mut payloads: Vec<&str> = text.lines().collect();
            payloads.sort();
            if payloads == cluster.payloads { Ok(()) } else { Err(format!("{}: {payloads:?}", agent.name())) }
        });
        agent.ctl(&["status"]).expect_success();
    }
}

/// A join with `native_only` carries the clocks of the cluster, except if the previous release sends it.
#[test]
fn releases_join_each_other_with_native_only() {
    let Some(earlier) = earlier_release() else { return };
    let net = Network::claim();
    let records = EventRecords::new();
    let mut agents: Vec<Agent> = Vec::new();
    for (name, host) in ["old1", "new", "old2"].into_iter().zip(1..) {
        let spec = records.configure(net.agent(name, host).flag("-native-only"));
        let spec = if name.starts_with("old") { spec.program(&earlier) } else { spec };
        let spec = if host == 1 { spec } else { spec.join(net.gossip(host - 1)) };
        agents.push(spec.start());
        wait_for_all(&agents);
    }
    for sender in &agents {
        client(sender).event("from", sender.name().as_bytes(), false).expect("the agent accepts the event");
        let event = format!("from {}", sender.name());
        wait_until(soon(), "all agents run the event", || records.check_last_event(&agents, &event));
    }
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
