//! Elections with real agents. The simulation tests splits and failures of many clusters
//! (`tests/simulation/leader.rs`), and `address` tests floating addresses.

use crate::harness::netns::Hosts;
use crate::harness::peers::{hashicorp_serf, tool};
use crate::harness::rpc::client;
use crate::harness::{Agent, Network, Scratch, Signal, check_throughout, run, serf, soon, wait_until};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use std::fs;
use std::time::Duration;

/// Returns the configuration of an election whose scripts list the leaders in a directory.
fn election(directory: &Scratch) -> String {
    let file = format!("{}/$SERF_SELF_NAME", directory.path().display());
    format!(
        r#"{{"leader": {{"job": {{"start": "touch {file}", "stop": "rm -f {file}", "interval": "1s"}}}}}}"#
    )
}

/// Checks which members lead, by the effect of their scripts and by the replies of all agents.
fn check_leader(directory: &Scratch, agents: &[&Agent], expected: &str) -> Result<(), String> {
    let mut leaders: Vec<String> = fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.contains('.'))
        .collect();
    leaders.sort();
    if leaders != [expected] {
        return Err(format!("{leaders:?} lead"));
    }
    for agent in agents {
        let shown = agent.ctl(&["leader", "job"]);
        let is_self = agent.ctl(&["leader", "-self", "job"]);
        if shown.stdout.trim() != expected || (is_self.code() == Some(0)) != (agent.name() == expected) {
            return Err(format!("{}: {shown}, {is_self}", agent.name()));
        }
        assert_eq!(is_self.all_output(), "", "cron sends all output by mail");
    }
    Ok(())
}

/// Waits until the description of the election in `serf info` begins with this text.
#[track_caller]
fn wait_for_state(agent: &Agent, expected: &str) {
    wait_until(soon(), &format!("{} is {expected}", agent.name()), || match agent.info("leader", "job")? {
        state if state.starts_with(expected) => Ok(()),
        state => Err(state),
    });
}

#[test]
fn task_moves_when_the_leader_stops_or_is_excluded() {
    let net = Network::claim();
    let directory = Scratch::new("election");
    let config = directory.file("election.json", &election(&directory));
    let spec = |name, host| net.agent(name, host).flag(format!("-config-file={config}"));
    let mut n1 = spec("n1", 1).start();
    let n2 = spec("n2", 2).join(net.gossip(1)).start();
    let witness = net.agent("n3", 3).tag("job", "witness").join(net.gossip(1)).start();
    let wait_for = |agents: &[&Agent], expected: &str| {
        wait_until(soon(), &format!("{expected} leads"), || check_leader(&directory, agents, expected));
    };
    wait_until(soon(), "a member leads", || {
        check_leader(&directory, &[&n1, &n2], "n1").or_else(|_| check_leader(&directory, &[&n1, &n2], "n2"))
    });
    // Either member can be first, because one has to wait until it knows the other.
    n2.ctl(&["tags", "-set=job=maintenance"]).expect_success();
    wait_for(&[&n1, &n2], "n1");
    wait_for_state(&n1, "active: 3 of 3 voters respond");
    wait_for_state(&n2, "maintenance: ");
    n2.ctl(&["tags", "-delete=job"]).expect_success();
    check_throughout(Duration::from_secs(2), "a member that returns does not take over", || {
        check_leader(&directory, &[&n1, &n2], "n1")
    });
    let refusal = n1.ctl(&["tags", "-set=job=active"]).expect_failure();
    assert!(refusal.contains("result of a check or election"), "{refusal}");

    // The agent repeats `start`, which creates the file again.
    fs::remove_file(directory.path().join("n1")).unwrap();
    wait_for(&[&n1, &n2], "n1");

    n1.signal(Signal::Terminate);
    n1.wait_exit(soon());
    wait_for(&[&n2], "n2");
    assert!(!directory.path().join("n1").exists(), "`stop` has run before the exit");
    let mut n1 = spec("n1", 1).join(net.gossip(2)).start();
    n2.ctl(&["leave"]).expect_success();
    wait_for(&[&n1], "n1");

    // Only n1 and the witness remain, and then the witness alone.
    assert!(witness.ctl(&["leader", "-self", "job"]).expect_failure().contains("takes no part"));
    n1.kill();
    wait_until(soon(), "no member leads", || match witness.ctl(&["leader", "job"]) {
        shown if shown.code() == Some(1) && shown.stderr.contains("has no leader") => Ok(()),
        shown => Err(shown.to_string()),
    });
}

/// Pings over TCP keep such a voter alive, as in a container whose host forwards UDP to its predecessor.
#[test]
fn voter_that_receives_no_datagrams_is_isolated() {
    let Some(nft) = tool("nft") else { return };
    let Some(hosts) = Hosts::claim(3) else { return };
    let firewall = |rules: &str| {
        let status = hosts.command(nft.to_str().unwrap(), 3).arg(rules).status().unwrap();
        assert!(status.success(), "{rules}");
    };
    firewall("table ip deaf { chain in { type filter hook input priority 0; udp dport 7946 drop; }; }");
    let directory = Scratch::new("election-deaf");
    let config = directory.file("job.json", r#"{"leader": {"job": {"voters": 3}}}"#);
    let spec = |name, host| hosts.agent(name, host).flag(format!("-config-file={config}"));
    let n1 = spec("n1", 1).start();
    let _n2 = spec("n2", 2).join(hosts.gossip(1)).start();
    let n3 = spec("n3", 3).join(hosts.gossip(1)).start();
    wait_for_state(&n3, "isolated: 1 of 3 voters respond: no quorum");
    wait_until(soon(), "the others see the role", || {
        match n1.ctl(&["members", "-status=alive", "-tag=job=isolated", "-format=names"]) {
            shown if shown.stdout == "n3\n" => Ok(()),
            shown => Err(shown.to_string()),
        }
    });
    assert_eq!(n3.log_count("Election 'job': standby"), 0, "{}", n3.log());

    firewall("delete table ip deaf");
    wait_for_state(&n3, "standby: 3 of 3 voters respond");
}

#[test]
fn reload_adds_changes_and_removes_elections() {
    let net = Network::claim();
    let directory = Scratch::new("election-reload");
    let config = directory.file("election.json", "{}");
    let _other = net.agent("n2", 2).start();
    let spec = net.agent("n1", 1).flag(format!("-config-file={config}"));
    let mut agent = spec.join(net.gossip(2)).start();
    fs::write(&config, election(&directory)).unwrap();
    agent.signal(Signal::Hangup);
    wait_until(soon(), "the only candidate leads", || check_leader(&directory, &[&agent], "n1"));
    fs::write(&config, election(&directory).replace("$SERF_SELF_NAME", "other")).unwrap();
    agent.signal(Signal::Hangup);
    wait_until(soon(), "the old script has been undone", || {
        match (directory.path().join("n1").exists(), directory.path().join("other").exists()) {
            (false, true) => Ok(()),
            found => Err(format!("{found:?}")),
        }
    });
    fs::write(&config, "{}").unwrap();
    agent.signal(Signal::Hangup);
    wait_until(soon(), "the election has ended", || match agent.members()?.remove(0).tags {
        tags if tags.is_empty() && !directory.path().join("other").exists() => Ok(()),
        tags => Err(format!("{tags:?}")),
    });
}

#[test]
fn task_moves_if_a_script_fails_or_hangs() {
    let net = Network::claim();
    let directory = Scratch::new("election-failure");
    let good = directory.file("good.json", &election(&directory));
    let hanging = r#"{"leader": {"job": {"start": "sleep 100", "stop": "", "timeout": "500ms"}}}"#;
    let hanging = directory.file("hanging.json", hanging);
    let n1 = net.agent("n1", 1).flag(format!("-config-file={hanging}")).start();
    let witness = net.agent("n2", 2).tag("job", "witness").join(net.gossip(1)).start();
    wait_until(soon(), "the script is ended", || {
        n1.logged("the script 'start' has failed: it takes too long; the election's \"timeout\" is")
    });
    let n3 = net.agent("n3", 3).flag(format!("-config-file={good}")).join(net.gossip(1)).start();
    wait_until(soon(), "the next member leads", || check_leader(&directory, &[&n3], "n3"));
    wait_until(soon(), "the witness lists the role of n1", || {
        let listed = witness.ctl(&["members", "-tag=job=failed", "-format=names"]);
        if listed.stdout == "n1\n" { Ok(()) } else { Err(listed.to_string()) }
    });
    let checked = run(&serf(), ["agent", "-check-config", &format!("-config-file={good}"), "-tag=job=x"]);
    assert!(checked.expect_failure().contains("Invalid election 'job'"), "{checked}");
}

#[test]
fn stop_undoes_a_start_that_is_still_running() {
    let net = Network::claim();
    let directory = Scratch::new("election-order");
    let file = directory.path().join("file");
    // This script ignores SIGTERM, and would otherwise continue after `stop`.
    let start = format!("trap '' TERM; touch {0}; sleep 2; touch {0}", file.display());
    let scripts = format!(r#"{{"start": "{start}", "stop": "rm -f {}"}}"#, file.display());
    let _other = net.agent("n2", 2).start();
    let spec = net.agent("n1", 1).settings(&directory, &format!(r#"{{"leader": {{"job": {scripts}}}}}"#));
    let agent = spec.join(net.gossip(2)).start();
    let exists = || if file.exists() { Ok(()) } else { Err("no file".to_string()) };
    wait_until(soon(), "the script runs", exists);
    agent.ctl(&["tags", "-set=job=maintenance"]).expect_success();
    wait_until(soon(), "the effect is undone", || exists().err().ok_or("the file exists".to_string()));
    check_throughout(Duration::from_secs(3), "the first script has ended", || {
        exists().err().map(drop).ok_or("the file exists again".to_string())
    });
}

/// Returns the configuration of [`election`] for a group of three, with further keys of the election.
fn group_of_three(directory: &Scratch, keys: &str) -> String {
    election(directory).replace(r#""interval""#, &format!(r#""voters": 3, {keys} "interval""#))
}

fn start_group(net: &Network, directory: &Scratch, config: impl Fn(u8) -> String) -> [Agent; 3] {
    [1, 2, 3].map(|host| {
        let file = directory.file(&format!("n{host}.json"), &config(host));
        let spec = net.agent(&format!("n{host}"), host).flag(format!("-config-file={file}"));
        if host == 1 { spec.start() } else { spec.join(net.gossip(1)).start() }
    })
}

/// Waits until one of the agents is the leader, and returns its index.
fn wait_for_leader(directory: &Scratch, agents: &[&Agent]) -> usize {
    wait_until(soon(), "there is one leader", || {
        let is_leader = |agent: &&Agent| check_leader(directory, agents, agent.name()).is_ok();
        agents.iter().position(is_leader).ok_or("none".to_string())
    })
}

#[test]
fn healthy_member_with_the_highest_priority_leads() {
    let net = Network::claim();
    let directory = Scratch::new("election-check");
    let at = directory.path().display().to_string();
    let agents = start_group(&net, &directory, |host| {
        let check =
            format!(r#"{{"script": "test ! -e {at}/n{host}.down", "interval": "1s", "failures": 1}}"#);
        let election = group_of_three(&directory, &format!(r#""check": "web", "priority": {host},"#));
        election.replacen('{', &format!(r#"{{"checks": {{"web": {check}}}, "#), 1)
    });
    let wait_for = |name| {
        wait_until(soon(), "the leader changes", || check_leader(&directory, &agents.each_ref(), name))
    };
    wait_for("n3");
    let down = directory.file("n3.down", "");
    wait_for("n2");
    assert!(agents[2].info("leader", "job").unwrap().ends_with("the check is not passing"));
    fs::remove_file(down).unwrap();
    wait_for("n3");
    assert!(!agents[0].log().contains("can have two leaders"));
}

#[test]
fn leader_stays_during_reloads_and_its_successor_waits_for_a_slow_stop() {
    let net = Network::claim();
    let directory = Scratch::new("election-in-place");
    let stops = directory.path().join("stops.log");
    let slow = format!(
        "[ ! -e {0}/$SERF_SELF_NAME ] || {{ echo >> {1}; sleep 7; }}; rm -f",
        directory.path().display(),
        stops.display()
    );
    let config = group_of_three(&directory, "").replace("rm -f", &slow);
    let mut agents = start_group(&net, &directory, |_| config.clone());
    let first = wait_for_leader(&directory, &agents.each_ref());
    for round in 1..=4 {
        for agent in &mut agents {
            let changed =
                config.replace("touch", &format!(": {round}; touch")).replace("1s", &format!("{round}s"));
            directory.file(&format!("{}.json", agent.name()), &changed);
            agent.signal(Signal::Hangup);
            agent.wait_logged(round, "Reloaded configuration; changed: leader");
        }
    }
    assert_eq!((wait_for_leader(&directory, &agents.each_ref()), stops.exists()), (first, false));
    directory.file(&format!("{}.json", agents[first].name()), "{}");
    agents[first].signal(Signal::Hangup);
    let has_effect = |at: usize| directory.path().join(format!("n{}", at + 1)).exists();
    wait_until(soon(), "another member takes over", || {
        let has_successor = (0..3).any(|at| at != first && has_effect(at));
        assert!(!(has_successor && has_effect(first)), "two leaders");
        if has_successor { Ok(()) } else { Err("not yet".to_string()) }
    });
}

#[test]
fn job_that_is_due_during_a_takeover_runs_once() {
    let net = Network::claim();
    let directory = Scratch::new("election-cron");
    let mut agents = Vec::from(start_group(&net, &directory, |_| group_of_three(&directory, "")));
    let statuses = |agents: &[Agent]| {
        let ask = |agent: &Agent| agent.ctl(&["leader", "-self", "-wait=20s", "job"]);
        let outputs = std::thread::scope(|scope| {
            let threads: Vec<_> = agents.iter().map(|agent| scope.spawn(move || ask(agent))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        });
        assert!(outputs.iter().all(|output| output.all_output().is_empty()), "cron sends all output by mail");
        outputs.iter().map(|output| output.code().unwrap()).collect::<Vec<_>>()
    };
    let first = statuses(&agents);
    assert_eq!(first.iter().sum::<i32>(), 2, "{first:?}");
    agents.remove(first.iter().position(|status| *status == 0).unwrap()).kill();
    let second = statuses(&agents);
    assert_eq!(second.iter().sum::<i32>(), 1, "{second:?}");
    agents.remove(second.iter().position(|status| *status == 0).unwrap()).kill();
    let refusal = agents[0].ctl(&["leader", "-self", "-wait=1s", "job"]).expect_failure();
    assert!(refusal.contains("The election 'job' has no leader after 1s"), "{refusal}");
}

#[test]
fn job_waits_for_an_agent_that_is_still_setting_up_its_election() {
    let net = Network::claim();
    let directory = Scratch::new("election-startup");
    // This configuration keeps the agent in the state in which it starts: it has the tag, but no election yet.
    let config = directory.file("election.json", r#"{"tags": {"job": "changing"}}"#);
    let agent = net.agent("n1", 1).flag(format!("-config-file={config}")).start();
    let refusal = agent.ctl(&["leader", "-self", "-wait=200ms", "job"]).expect_failure();
    assert!(refusal.contains("has no leader after 200ms"), "{refusal}");
    let refusal = agent.ctl(&["leader", "-self", "-wait=1h", "other"]).expect_failure();
    assert!(refusal.contains("takes no part"), "{refusal}");
}

#[test]
fn agent_of_hashicorp_is_a_witness() {
    let Some(theirs) = hashicorp_serf() else { return };
    let net = Network::claim();
    let directory = Scratch::new("election-hashicorp");
    let config = format!("-config-file={}", directory.file("election.json", &group_of_three(&directory, "")));
    let _witness = net.agent("w", 3).program(&theirs).tag("job", "witness").start();
    let mut agents = Vec::from(
        [1, 2].map(|host| net.agent(&format!("n{host}"), host).flag(&config).join(net.gossip(3)).start()),
    );
    let first = wait_for_leader(&directory, &[&agents[0], &agents[1]]);
    let mut leader = agents.remove(first);
    leader.kill();
    wait_for_state(&agents[0], "active: 2 of 3 voters respond");
}

#[test]
fn configuration_without_voters_causes_a_warning() {
    let directory = Scratch::new("election-warning");
    let check = |config: String| {
        let file = directory.file("election.json", &config);
        let output = run(&serf(), ["agent", "-check-config", &format!("-config-file={file}")]);
        output.expect_success();
        output.all_output().contains("election 'job' can have two leaders")
    };
    assert!(check(election(&directory)) && !check(group_of_three(&directory, "")));
}

#[test]
fn failure_of_the_leader_causes_one_notification() {
    let net = Network::claim();
    let directory = Scratch::new("election-notification");
    let mails = directory.file("mails.log", "");
    let agents = start_group(&net, &directory, |host| {
        let is_leader =
            format!("{} leader -rpc-addr={} -self -wait=30s job", serf().display(), net.rpc(host));
        let handler = format!("member-failed=if {is_leader}; then cut -f1 >> {mails}; fi");
        group_of_three(&directory, "").replacen('{', &format!(r#"{{"event_handlers": ["{handler}"], "#), 1)
    });
    let first = wait_for_leader(&directory, &agents.each_ref());
    let mut agents = Vec::from(agents);
    agents.remove(first).kill();
    let has_one_mail = || match fs::read_to_string(&mails).unwrap() {
        text if text == format!("n{}\n", first + 1) => Ok(()),
        text => Err(text),
    };
    wait_until(soon(), "the new leader reports the failure", has_one_mail);
    check_throughout(Duration::from_secs(2), "no other member reports it", has_one_mail);
}

/// Starts an agent that is the only voter of the election `job`, with further keys of the election and other settings.
fn start_alone(net: &Network, directory: &Scratch, keys: &str, settings: &str) -> Agent {
    let config = format!(r#"{{{settings} "leader": {{"job": {{"voters": 1, {keys}}}}}}}"#);
    net.agent("n1", 1)
        .settings(directory, &config.replace("DIR", &directory.path().display().to_string()))
        .start()
}

#[track_caller]
fn wait_for_file(directory: &Scratch, name: &str, exists: bool) {
    wait_until(soon(), &format!("{name} exists: {exists}"), || {
        if directory.path().join(name).exists() == exists { Ok(()) } else { Err("no".to_string()) }
    });
}

#[test]
fn stop_that_cannot_be_launched_is_repeated() {
    let net = Network::claim();
    let directory = Scratch::new("election-files");
    let agent = start_alone(
        &net,
        &directory,
        r#""start": "touch DIR/on", "stop": "rm -f DIR/on", "interval": "1s""#,
        "",
    );
    wait_for_state(&agent, "active");
    let pid = Pid::from_raw(agent.pid() as i32);
    let usual = getrlimit(Resource::Nofile);
    // With the low limit, the agent cannot accept a connection.
    let mut client = client(&agent);
    prlimit(pid, Resource::Nofile, Rlimit { current: Some(8), ..usual }).unwrap();
    wait_until(soon(), "`start` and `stop` fail", || agent.logged("the script 'stop' cannot start"));
    wait_until(soon(), "the blocked handover is shown", || {
        client.stats().unwrap().remove("blocked_stops").ok_or("no such section".to_string())
    });
    // If `start` ran again, it would not tell whether `stop` has run.
    fs::remove_file(directory.path().join("on")).unwrap();
    fs::hard_link(directory.file("marker.txt", ""), directory.path().join("on")).unwrap();
    prlimit(pid, Resource::Nofile, usual).unwrap();
    wait_for_state(&agent, "active");
    assert_eq!(
        std::os::unix::fs::MetadataExt::nlink(&fs::metadata(directory.path().join("marker.txt")).unwrap()),
        1
    );
}

#[test]
fn start_ends_with_its_agent_but_a_server_that_it_has_started_does_not() {
    let net = Network::claim();
    let directory = Scratch::new("election-orphan");
    let start = "(until test -e DIR/go; do sleep 0.1; done; touch DIR/$$) > /dev/null 2>&1 & \
                 if test -e DIR/first; then echo $$ > DIR/pid; mv DIR/pid DIR/second; wait; else echo $$ > DIR/first; fi";
    let keys = format!(r#""start": "{start}", "stop": "", "interval": "1s", "timeout": "10m""#);
    let mut agent = start_alone(&net, &directory, &keys, "");
    wait_for_file(&directory, "second", true);
    agent.kill();
    let [first, second] =
        ["first", "second"].map(|name| fs::read_to_string(directory.path().join(name)).unwrap());
    let ended = std::panic::catch_unwind(|| {
        wait_until(soon(), "the script has ended", || {
            match fs::read_to_string(format!("/proc/{}/stat", second.trim())) {
                Ok(state) if !state.contains(") Z ") => Err(state),
                _ => Ok(()),
            }
        })
    });
    directory.file("go", "");
    wait_for_file(&directory, first.trim(), true);
    assert!(ended.is_ok() && !directory.path().join(second.trim()).exists());
}

#[test]
fn file_that_hangs_does_not_delay_stop() {
    if crate::harness::peers::tool("python3").is_none() {
        return;
    }
    let net = Network::claim();
    let directory = Scratch::new("election-disk");
    let handler = r#""event_handlers": ["user:go=touch DIR/handled; exit 127; DIR/blocked.sh"],"#;
    let agent = start_alone(&net, &directory, r#""start": "touch DIR/on", "stop": "rm -f DIR/on""#, handler);
    wait_for_state(&agent, "active");
    // A write lease makes other processes wait when they open the file. The lease ends with the input of its holder.
    let lease = "import fcntl, os, signal, sys; signal.signal(signal.SIGIO, signal.SIG_IGN); file = os.open(sys.argv[1], 2)\n\
                 fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK); open(sys.argv[1] + '.held', 'w'); sys.stdin.read()\n\
                 sys.exit(fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK))";
    let mut python = std::process::Command::new("python3");
    python.args(["-c", lease, &directory.file("blocked.sh", "")]).stdin(std::process::Stdio::piped());
    let mut holder = python.spawn().unwrap();
    wait_for_file(&directory, "blocked.sh.held", true);
    agent.ctl(&["event", "-coalesce=false", "go"]).expect_success();
    wait_for_file(&directory, "handled", true);
    wait_until(soon(), "the handler has failed", || agent.logged("exit status 127"));
    agent.ctl(&["tags", "-set=job=maintenance"]).expect_success();
    wait_for_file(&directory, "on", false);
    assert!(
        holder.wait().unwrap().success(),
        "the kernel has broken the lease, so something has waited for it"
    );
}

#[test]
fn slow_start_causes_a_warning() {
    let net = Network::claim();
    let directory = Scratch::new("election-slow");
    let agent = start_alone(&net, &directory, r#""start": "sleep 1.7", "stop": "", "interval": "1s""#, "");
    wait_until(soon(), "the agent warns", || agent.logged("'start' takes longer than interval (1s)"));
}

#[test]
fn overdue_scripts_are_concerns_and_a_stopping_agent_waits_for_its_stop() {
    let net = Network::claim();
    let directory = Scratch::new("election-overdue");
    let scripts = r#""start": "until test -e DIR/go; do sleep 0.1; done; touch DIR/on",
        "stop": "test ! -e DIR/on || sleep 16; rm -f DIR/on""#;
    let mut agent = start_alone(&net, &directory, scripts, "");
    let wait_for_status = |agent: &Agent, text: &str| {
        wait_until(soon(), text, || match agent.ctl(&["status"]).stdout {
            report if report.contains(text) => Ok(()),
            report => Err(report),
        })
    };
    wait_for_status(&agent, "The script 'start' of job is overdue");
    directory.file("go", "");
    wait_for_status(&agent, "Nothing needs attention");

    agent.signal(Signal::Interrupt);
    wait_for_status(&agent, "The script 'stop' of job is overdue");
    agent.wait_exit(soon());
    assert!(!directory.path().join("on").exists(), "{}", agent.log());
}

#[test]
fn leaders_are_listed_and_mistakes_are_reported() {
    let net = Network::claim();
    let directory = Scratch::new("election-list");
    // The tag of this member sorts first among the active ones, but has no votes behind it.
    let foreign = net.agent("a", 4).tag("job", "active").start();
    let agents = start_group(&net, &directory, |host| {
        let keys = if host == 3 { r#""priority": 1, "stop_time": "2s","# } else { "" };
        group_of_three(&directory, keys).replacen(
            '{',
            &format!(r#"{{"http_addr": "{}:7374", "#, net.ip(host)),
            1,
        )
    });
    wait_until(soon(), "n3 leads", || check_leader(&directory, &agents.each_ref(), "n3"));
    assert_eq!(agents[0].ctl(&["leader"]).expect_success(), "job  n3\n");
    assert!(agents[0].ctl(&["leader", "-format=json"]).expect_success().contains(r#""job": "n3""#));
    assert!(agents[0].ctl(&["leader", "jbo"]).expect_failure().contains("There is no election 'jbo'"));
    foreign.ctl(&["join", &net.gossip(1).to_string()]).expect_success();
    wait_until(soon(), "the members warn", || {
        let warnings = agents[0].info("leader_warnings", "job")?;
        let has_all = warnings.contains("4 members vote")
            && warnings.contains(r#"'n3' has "voters" 3, "stop_time" 2s"#);
        if has_all { agents[2].logged("configure all of them alike") } else { Err(warnings) }
    });
    assert_eq!(agents[0].ctl(&["leader", "job"]).expect_success(), "n3\n");
    let mut stream = std::net::TcpStream::connect((net.ip(3), 7374)).unwrap();
    std::io::Write::write_all(&mut stream, b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let metrics = std::io::read_to_string(stream).unwrap();
    for line in [
        r#"role{name="job",role="active"} 1"#,
        r#"reachable_voters{name="job"} "#,
        r#"leader_changes_total{name="job"} "#,
    ] {
        assert!(metrics.contains(&format!("\nserf_election_{line}")), "{line}: {metrics}");
    }
}
