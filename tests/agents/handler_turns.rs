//! Event handlers that wait for each other, and the departures that a restarted agent reports to them.
//! `drills/pool` judges the pools that result.

use crate::harness::peers::hashicorp_serf;
use crate::harness::{AgentSpec, Network, Scratch, Signal, check_statuses, serf, soon, wait_until, within};
use std::{fs, thread};

/// Adds a handler that appends the kind of each event and the names of its members to the file `log`.
fn with_recorder(spec: AgentSpec, filter: &str, files: &Scratch) -> AgentSpec {
    let log = files.file("log", "");
    spec.flag(format!(
        "-event-handler={filter}=while read -r name _; do echo $SERF_EVENT $name; done >> {log}"
    ))
}

fn check_recorded(files: &Scratch, expected: &str) -> Result<(), String> {
    let log = fs::read_to_string(files.path().join("log")).unwrap();
    if log == expected { Ok(()) } else { Err(log) }
}

/// Adds a handler for joins that creates the file `hangs`, and then does not end.
fn with_hanging_handler(spec: AgentSpec, files: &Scratch) -> AgentSpec {
    spec.flag(format!("-event-handler=member-join=: > {}/hangs; exec sleep 600", files.path().display()))
}

#[test]
fn hanging_script_holds_up_others_only_for_a_while_and_is_named_in_the_log() {
    let network = Network::claim();
    let files = Scratch::new("turns");
    let spec = with_hanging_handler(network.agent("a", 1), &files);
    let mut agent = with_recorder(spec, "member-join", &files).flag("-event-handler=query=echo here").start();
    wait_until(soon(), "the first handler runs", || {
        fs::read(files.path().join("hangs")).map_err(|it| it.to_string())
    });
    assert!(agent.ctl(&["query", "ping"]).expect_success().contains("Response from 'a': here"));
    assert_eq!(check_recorded(&files, ""), Ok(()));
    wait_until(within(60), "the second handler runs", || check_recorded(&files, "member-join a\n"));
    agent.wait_logged(1, "exec sleep 600', because it has been busy for more than 30 s");
    agent.stop(Signal::Terminate);
}

#[test]
fn own_leave_reaches_its_handler_beside_a_hanging_script() {
    let network = Network::claim();
    for (host, has_snapshot) in [(1, false), (2, true)] {
        let files = Scratch::new("turns");
        let mut spec = with_hanging_handler(network.agent("a", host), &files);
        if has_snapshot {
            spec = spec.flag(format!("-snapshot={}/snapshot", files.path().display()));
        }
        let mut agent = with_recorder(spec, "member-leave", &files).start();
        agent.stop(Signal::Interrupt);
        assert_eq!(check_recorded(&files, "member-leave a\n"), Ok(()), "{}", agent.log());
        assert_eq!(agent.logged("exec sleep 600', because the agent stops"), Ok(()));
    }
}

/// With a snapshot, the script of a run outlives the agent, so the agent does not wait for its end.
#[test]
fn own_leave_reaches_its_handler_beside_a_run() {
    let network = Network::claim();
    let files = Scratch::new("turns");
    let started = files.path().join("started");
    let busy_handler =
        format!("-event-handler=member-leave,query:backup=: > {}; exec sleep 8", started.display());
    let snapshot = format!("-snapshot={}/snapshot", files.path().display());
    let spec = network.agent("a", 1).flag(snapshot).flag(busy_handler);
    let mut agent = with_recorder(spec, "member-leave", &files).start();
    let operator = network.agent("b", 2).join(agent.gossip()).start();
    wait_until(soon(), "the operator lists the agent", || check_statuses(&[&operator], &[("a", "alive")]));
    thread::scope(|scope| {
        scope.spawn(|| operator.ctl(&["run", "-node=a", "-timeout=10s", "backup"]));
        wait_until(soon(), "the run starts", || fs::read(&started).map_err(|it| it.to_string()));
        agent.stop(Signal::Interrupt);
    });
    assert_eq!(check_recorded(&files, "member-leave a\n"), Ok(()), "{}", agent.log());
}

#[test]
fn rollout_waits_for_the_handlers_of_other_members_and_names_one_that_hangs() {
    let network = Network::claim();
    let files = Scratch::new("drain");
    let folder = files.path().display();
    let pool = format!("member-update=cd {folder}; grep -q drained || exit 0; sleep $(cat delay); : > out");
    let balancer = network.agent("lb", 1).flag(format!("-event-handler={pool}")).start();
    let config = format!(
        r#"{{"checks": {{"web": {{"script": "true"}}}}, "event_handlers": ["query:deploy=cd {folder}; rm out"]}}"#
    );
    let config = format!("-config-file={}", files.file("web.json", &config));
    let web = network.agent("web", 2).flag(config).join(balancer.gossip()).start();
    wait_until(soon(), "the balancer lists the server", || check_statuses(&[&balancer], &[("web", "alive")]));
    let deploy = |timeout| balancer.ctl(&["run", "-node=web", "-check=web", "-drain=2s", timeout, "deploy"]);

    files.file("delay", "4");
    let output = deploy("-timeout=30s");
    assert!(output.expect_success().starts_with("web: ok\n"), "{output}");
    assert_eq!(balancer.logged("waiting for the handlers of 'lb' to finish with the drain of 'web'"), Ok(()));

    files.file("delay", "20");
    files.file("out", "");
    let output = deploy("-timeout=5s");
    let expected = "web: ok (the handlers of 'lb' took too long with the drain";
    assert!(output.expect_success().starts_with(expected), "{output}");
    assert_eq!(web.logged("no longer waits for the handlers of 'lb'"), Ok(()));
}

/// The event about the drain waits in the same queue as the run, and behind it.
#[test]
fn drained_host_does_not_wait_for_its_own_handler() {
    let network = Network::claim();
    let files = Scratch::new("drain");
    let config =
        r#"{"checks": {"web": {"script": "true"}}, "event_handlers": ["member-update,query:deploy=true"]}"#;
    let web = network.agent("web", 1).settings(&files, config).start();
    let output = web.ctl(&["run", "-check=web", "-drain=2s", "-timeout=15s", "deploy"]);
    assert!(output.expect_success().starts_with("web: ok\n"), "{output}");
}

#[test]
fn missed_departures_are_reported_if_an_agent_of_either_program_has_witnessed_them() {
    let network = Network::claim();
    for (first, program) in [1, 11].into_iter().zip([serf()].into_iter().chain(hashicorp_serf())) {
        let files = Scratch::new("missed");
        let witness = network.agent("witness", first).program(&program).start();
        let spec = |name, number| network.agent(name, first + number).join(witness.gossip());
        let mut leaver = spec("leaver", 1).start();
        let mut victim = spec("victim", 2).start();
        let balancer = spec("balancer", 3).flag(format!("-snapshot={}/snapshot", files.path().display()));
        let balancer = with_recorder(balancer, "member-leave,member-failed", &files);
        let mut agent = balancer.start();
        wait_until(soon(), "all have joined", || {
            check_statuses(&[&agent], &[("leaver", "alive"), ("victim", "alive")])
        });
        agent.stop(Signal::Terminate);
        victim.kill();
        wait_until(within(90), "the failure is detected", || {
            check_statuses(&[&witness], &[("victim", "failed")])
        });
        leaver.stop(Signal::Interrupt);
        let _agent = balancer.start();
        wait_until(within(60), "the handler has both departures", || {
            check_recorded(&files, "member-failed victim\nmember-leave leaver\n")
        });
    }
}

#[test]
fn departure_that_waits_for_a_handler_outlasts_a_restart() {
    let network = Network::claim();
    for (first, signal) in [(1, Signal::Interrupt), (11, Signal::Terminate)] {
        let files = Scratch::new("unhandled");
        let folder = files.path().display();
        let balancer =
            network.agent("lb", first).flag(format!("-snapshot={folder}/snapshot")).flag("-rejoin");
        let busy = with_hanging_handler(balancer.clone(), &files);
        let mut agent = with_recorder(busy, "member-leave", &files).start();
        let mut web = network.agent("web", first + 1).join(agent.gossip()).start();
        wait_until(soon(), "the server has joined", || check_statuses(&[&agent], &[("web", "alive")]));
        web.stop(Signal::Interrupt);
        agent.wait_logged(1, "Received event: member-leave");
        agent.stop(signal);
        let log = fs::read_to_string(files.path().join("log")).unwrap();
        assert!(!log.contains("web"), "{log}");

        // No other member runs that could confirm the departure.
        let _agent = with_recorder(balancer, "member-leave", &files).start();
        wait_until(soon(), "the handler has the departure", || check_recorded(&files, "member-leave web\n"));
    }
}

#[test]
fn restart_of_all_hosts_causes_no_departures() {
    let network = Network::claim();
    let files = Scratch::new("missed");
    let with_snapshot = |name: &str, host| {
        network.agent(name, host).flag(format!("-snapshot={}/{name}.snapshot", files.path().display()))
    };
    let specs = [
        with_recorder(with_snapshot("a", 1), "member-leave,member-failed,member-update", &files),
        with_snapshot("b", 2).join(network.gossip(1)),
        with_snapshot("c", 3).join(network.gossip(1)),
    ];
    let mut agents = specs.each_ref().map(AgentSpec::start);
    wait_until(soon(), "all snapshots have the member c", || {
        let has_member = |name| fs::read_to_string(files.path().join(name)).unwrap().contains("alive: c ");
        ["a.snapshot", "b.snapshot"].into_iter().all(has_member).then_some(()).ok_or(String::new())
    });
    agents.iter_mut().for_each(|agent| agent.signal(Signal::Stop));
    agents.iter_mut().for_each(|agent| agent.kill());
    let [a, b] = [&specs[0], &specs[1]].map(AgentSpec::start);
    wait_until(soon(), "both list c as failed", || {
        check_statuses(&[&a, &b], &[("b", "alive"), ("c", "failed")])
    });
    let c = specs[2].start();
    c.ctl(&["tags", "-set", "last=event"]).expect_success();
    wait_until(soon(), "only the update is reported", || check_recorded(&files, "member-update c\n"));
}
