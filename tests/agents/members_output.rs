//! Files that `serf members -output` updates for other programs, and health checks that determine which members the
//! files contain.

use crate::harness::machine::{stall_since, start_stall_detector};
use crate::harness::mixed_cluster::MixedCluster;
use crate::harness::notes::{note, note_skipped};
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, Network, RunningCommand, Scratch, Signal, check_statuses, check_throughout, poll_until, rpc,
    serf_ctl, soon, wait_until, within,
};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const LINE: &str = "-line=server {name} {addr}:{tag:port|80}";

/// File that `members -watch` keeps up to date, and a second file with one line for each run of the reload command.
struct WatchedFile {
    file: PathBuf,
    runs: PathBuf,
    _command: RunningCommand,
}

impl WatchedFile {
    fn start(agent: &Agent, directory: &Scratch, flags: &[&str]) -> WatchedFile {
        let [file, runs] =
            ["list", "runs"].map(|name| directory.path().join(format!("{}-{name}", agent.name())));
        let command = [
            "members".to_string(),
            format!("-rpc-addr={}", agent.rpc()),
            "-status=alive".into(),
            format!("-output={}", file.display()),
            format!("-run=echo >> {}", runs.display()),
            "-watch".into(),
        ];
        let is_replaced = |word: &&str| {
            let name = word.split('=').next();
            flags.iter().any(|flag| flag.split('=').next() == name)
        };
        let defaults = command.iter().map(String::as_str).filter(|word| !is_replaced(word));
        let command: Vec<&str> = defaults.chain(flags.iter().copied()).collect();
        WatchedFile { file, runs, _command: RunningCommand::watch(&serf_ctl(), &command) }
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.file).unwrap_or_default()
    }

    fn runs(&self) -> usize {
        fs::read_to_string(&self.runs).unwrap_or_default().len()
    }

    /// Checks that the command has run at least `times` times. It runs after the file has changed.
    fn has_run(&self, times: usize) -> Result<(), String> {
        let runs = self.runs();
        if runs >= times { Ok(()) } else { Err(format!("{runs} runs")) }
    }

    /// Checks that the file lists exactly these names, which are separated by spaces in `expected`.
    fn check_names(&self, expected: &str) -> Result<(), String> {
        let text = self.text();
        if text.replace('\n', " ").trim_end() == expected { Ok(()) } else { Err(text) }
    }
}

#[test]
fn new_file_is_as_private_as_its_head_or_tail() {
    let net = Network::claim();
    let directory = Scratch::new("output");
    let n1 = net.agent("n1", 1).start();
    let [public, secret] = [("public", 0o644), ("secret", 0o600)].map(|(name, mode)| {
        let path = directory.file(name, name);
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        path
    });
    for (head, tail) in [(&secret, &public), (&public, &secret)] {
        let file = directory.path().join("servers");
        let flags = [format!("-head={head}"), format!("-tail={tail}"), format!("-output={}", file.display())];
        n1.ctl(&["members", LINE, &flags[0], &flags[1], &flags[2]]).expect_success();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600, "{flags:?}");
        fs::remove_file(file).unwrap();
    }
}

#[test]
fn file_is_only_replaced_when_its_content_changes() {
    let net = Network::claim();
    let directory = Scratch::new("output");
    let n1 = net.agent("n1", 1).start();
    let hostile = net.agent("n2 6.6.6.6:80\nserver evil", 2).tag("port", "81").join(net.gossip(1)).start();
    wait_until(soon(), "n1 lists both", || match n1.members()?.len() {
        2 => Ok(()),
        count => Err(count.to_string()),
    });
    let only = |only: &str| n1.ctl(&["members", "-line={name}:{tag:port|none}", &format!("-only={only}")]);
    assert_eq!(only("[a-z]+|n1").expect_success(), "n1:none\n");
    assert!(only("[0-9]+").all_output().starts_with("left out: n1, n2"));
    let file = directory.file("servers", "old");
    fs::set_permissions(&file, Permissions::from_mode(0o604)).unwrap();
    let head = directory.file("head", "upstream {");
    let tail = directory.file("tail", "}\n");
    let runs = directory.path().join("runs");
    let update = |run: &str| {
        let around = [format!("-head={head}"), format!("-tail={tail}"), format!("-output={file}")];
        let run = format!("-run={run} >> {}", runs.display());
        n1.ctl(&[&["members", LINE, &run], &around.each_ref().map(String::as_str)[..]].concat())
    };
    let said = update("echo ran").all_output();
    assert!(said.contains("left out: ") && said.contains("control character"), "{said}");
    assert_eq!(fs::read_to_string(&file).unwrap(), format!("upstream {{\nserver n1 {}:80\n}}\n", net.ip(1)));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o604);
    update("echo ran").expect_success();
    assert_eq!(fs::read_to_string(&runs).unwrap(), "ran\n");
    fs::write(&tail, "} # new\n").unwrap();
    assert!(
        update("exit 3").expect_failure().contains("exit status: 3"),
        "the command reports the failure of the reload command"
    );
    for (flags, expected) in [
        (&["-line={nme}"][..], "'{nme}' is no field; there are {name}"),
        (&["-run=true"], "-run needs -output"),
        (&["-output=x"], "-output needs -line"),
        (&["-line=x", "-watch"], "add -output"),
        (&["-line=x", "-format=names"], "exclude each other"),
        (&["-line={name}", "-only=("], "Failed to compile regex"),
    ] {
        let said = n1.ctl(&[&["members"], flags].concat()).expect_failure();
        assert!(said.contains(expected), "{flags:?}: {said}");
    }
    drop(hostile);
}

#[test]
fn file_is_not_changed_while_the_agent_has_no_other_members() {
    let net = Network::claim();
    let directory = Scratch::new("kept");
    let n1 = net.agent("n1", 1).start();
    let second = net.agent("n2", 2).flag(format!("-retry-join={}", net.gossip(1)));
    let n2 = second.start();
    let watched = WatchedFile::start(&n2, &directory, &["-format=names"]);
    wait_until(soon(), "the file contains both members", || watched.check_names("n1 n2"));
    wait_until(soon(), "the command has run", || watched.has_run(1));
    let runs = watched.runs();
    drop(n2);
    // The restarted agent has no seed that is running, so it only lists itself.
    drop(n1);
    let restarted = second.start();
    check_throughout(
        Duration::from_secs(3),
        "the file does not change while the agent has no other members",
        || watched.check_names("n1 n2"),
    );
    let _n1 = net.agent("n1", 1).join(restarted.gossip()).start();
    let _n3 = net.agent("n3", 3).join(restarted.gossip()).start();
    wait_until(soon(), "the file contains the new member", || watched.check_names("n1 n2 n3"));
    wait_until(soon(), "the command has run again", || watched.has_run(runs + 1));
    assert!(watched.runs() <= runs + 2, "{}", watched.runs());
}

#[test]
fn json_file_is_kept_if_the_only_server_becomes_unreachable() {
    let net = Network::claim();
    let directory = Scratch::new("json");
    let [balancer, mut server] = net.cluster(["n1", "n2"]);
    wait_until(soon(), "n2 has joined", || check_statuses(&[&balancer], &[("n2", "alive")]));
    let watched = WatchedFile::start(&balancer, &directory, &["-format=json", "-name=n2"]);
    let print = |flags: &[&str]| balancer.ctl(&[&["members", "-format=json"], flags].concat()).stdout;
    wait_until(soon(), "the command has run", || watched.has_run(1));
    let expected = print(&["-name=n2"]);
    assert_eq!(watched.text(), expected);
    assert_eq!(print(&["-name=none", "-output=/dev/stdout"]), "{\n  \"members\": []\n}\n");
    // After a kill, refused connections would prove that the balancer is not cut off.
    server.signal(Signal::Stop);
    wait_until(soon(), "n2 has failed", || check_statuses(&[&balancer], &[("n2", "failed")]));
    let output = format!("-output={}", watched.file.display());
    let refused = balancer.ctl(&["members", "-format=json", "-name=n2", "-status=alive", &output]);
    assert!(refused.expect_failure().contains("stays as it is"), "{refused}");
    assert_eq!(watched.text(), expected);
}

#[test]
fn ten_hosts_reload_once_after_a_failure() {
    let net = Network::claim();
    let directory = Scratch::new("ten");
    let names = ["n0", "n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "victim"];
    let mut agents = net.cluster(names);
    agents.iter_mut().for_each(Agent::wait_ready);
    let (victim, others) = agents.split_last_mut().unwrap();
    let watched: Vec<WatchedFile> =
        others.iter().map(|agent| WatchedFile::start(agent, &directory, &["-format=names"])).collect();
    let all = |expected: &str| watched.iter().try_for_each(|watched| watched.check_names(expected));
    let alive = names[..10].join(" ");
    wait_until(soon(), "all files contain all members", || all(&format!("{alive} victim")));
    let reload_counts = || watched.iter().map(WatchedFile::runs).collect::<Vec<_>>();
    // Recently joined members may still cause updates.
    let mut before = reload_counts();
    while poll_until(Duration::from_secs(4), || reload_counts() != before) {
        before = reload_counts();
    }
    victim.kill();
    let viewers: Vec<&Agent> = others.iter().collect();
    wait_until(soon(), "all agents list the failure", || {
        crate::harness::check_statuses(&viewers, &[("victim", "failed")])
    });
    wait_until(soon(), "all files are updated after the failure", || all(&alive));
    check_throughout(Duration::from_secs(5), "each host reloads at most once", || {
        let runs: Vec<usize> =
            reload_counts().iter().zip(&before).map(|(now, before)| now - before).collect();
        if runs.iter().all(|runs| *runs <= 1) { Ok(()) } else { Err(format!("{runs:?}")) }
    });
    assert!(
        reload_counts().iter().zip(&before).all(|(now, before)| now - before == 1),
        "{:?} {before:?}",
        reload_counts()
    );
}

#[test]
fn hundred_changes_in_a_second_cause_at_most_two_reloads() {
    let net = Network::claim();
    let directory = Scratch::new("hundred");
    let [n1, mut n2] = net.cluster(["n1", "n2"]);
    n2.wait_ready();
    let watched = WatchedFile::start(&n1, &directory, &["-line={name} {tag:port|0}"]);
    wait_until(soon(), "the file contains both members", || watched.check_names("n1 0 n2 0"));
    // The command runs some time after the file has changed.
    let settled_runs = || loop {
        let runs = watched.runs();
        if !poll_until(Duration::from_secs(4), || watched.runs() != runs) {
            break runs;
        }
    };
    let before = settled_runs();
    start_stall_detector();
    let mut client = rpc::client(&n2);
    let start = Instant::now();
    for port in 1..=100_u32 {
        client.tags([("port", port.to_string())], [""; 0]).unwrap();
        poll_until((Duration::from_millis(10) * port).saturating_sub(start.elapsed()), || false);
    }
    let took = start.elapsed().as_secs_f64();
    wait_until(soon(), "the file contains the last change", || watched.check_names("n1 0 n2 100"));
    let reloads = settled_runs() - before;
    note(&format!("100 changes within {took:.2} s: {reloads} reloads"));
    // If the machine stalls, the changes arrive over more than a second and may cause more reloads.
    if reloads > 2 {
        assert!(took > 1.2 || stall_since(start).is_some(), "{reloads}");
        note_skipped("the number of reloads, because the machine has stalled");
    }
}

#[test]
fn check_results_are_visible_to_hashicorps_agents() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let directory = Scratch::new("mixed");
    let mut mixed = MixedCluster::new(&hashicorp, &[]);
    for name in ["o1", "h1", "o2", "h2", "o3", "h3"] {
        let code = directory.file(name, "0");
        mixed.start_and_join(name, |spec| {
            if !name.starts_with('o') {
                return spec;
            }
            let check = format!(r#"{{"script": "exit $(cat {code})", "interval": "1s", "failures": 2}}"#);
            let file =
                directory.file(&format!("{name}.json"), &format!(r#"{{"checks": {{"web": {check}}}}}"#));
            spec.flag(format!("-config-file={file}"))
        });
    }
    mixed.wait_for_agreement();
    let watched = ["h3", "o3"].map(|name| {
        WatchedFile::start(mixed.agent(name), &directory, &["-tag=web=passing", "-format=names"])
    });
    let all = |expected: &str| watched.iter().try_for_each(|watched| watched.check_names(expected));
    wait_until(soon(), "all checks pass", || all("o1 o2 o3"));
    fs::write(directory.path().join("o2"), "1").unwrap();
    wait_until(soon(), "the member with the failed check is removed", || all("o1 o3"));
    wait_until(soon(), "HashiCorp's command lists the member", || {
        let seen = mixed.agent("h1").ctl_with(&hashicorp, &["members", "-tag=web=warning"]);
        if seen.expect_success().starts_with("o2 ") { Ok(()) } else { Err(seen.to_string()) }
    });
    fs::write(directory.path().join("o2"), "0").unwrap();
    wait_until(soon(), "the member is added again", || all("o1 o2 o3"));
}

#[test]
fn event_handler_can_update_a_file() {
    let net = Network::claim();
    let directory = Scratch::new("handler");
    let file = directory.path().join("names");
    let update = format!(
        "-event-handler=member-join,member-leave,member-failed={} members -rpc-addr={} -status=alive -format=names \
         -output={}",
        serf_ctl().display(),
        net.rpc(1),
        file.display()
    );
    let _n1 = net.agent("n1", 1).flag(update).start();
    let n2 = net.agent("n2", 2).join(net.gossip(1)).start();
    let wait_for = |expected: &str| {
        wait_until(soon(), &format!("the file contains {expected:?}"), || match fs::read_to_string(&file) {
            Ok(text) if text == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    wait_for("n1\nn2\n");
    drop(n2);
    wait_for("n1\n");
}

#[test]
fn check_results_are_shown_and_checks_can_be_reloaded() {
    let net = Network::claim();
    let directory = Scratch::new("checks");
    let config = |checks: &str| directory.file("serf.json", &format!(r#"{{"checks": {{{checks}}}}}"#));
    let pids = directory.path().join("pids");
    let slow = format!(
        r#""slow": {{"script": "echo on; sleep 1000 & echo $! >> {}; wait", "interval": "1s", "timeout": "4s", "failures": 1}}"#,
        pids.display()
    );
    let file = config(&format!(r#""web": {{"script": "echo all; echo well"}}, {slow}"#));
    let mut agent = net.agent("n1", 1).flag(format!("-config-file={file}")).start();
    let tags = |agent: &Agent, expected: &[(&str, &str)]| {
        let tags = agent.members()?.remove(0).tags;
        let is_expected = tags.iter().map(|(key, value)| (&**key, &**value)).eq(expected.iter().copied());
        if is_expected { Ok(()) } else { Err(format!("{tags:?}")) }
    };
    wait_until(soon(), "both checks have results", || {
        tags(&agent, &[("slow", "critical"), ("web", "passing")])
    });
    assert_eq!(agent.info("checks", "web").unwrap(), "passing: all well");
    assert_eq!(agent.info("checks", "slow").unwrap(), "critical: on, it takes too long");
    agent.wait_logged(1, "[INFO] agent: Check 'web' is passing: all well");
    agent.wait_logged(1, "[WARN] agent: Check 'slow' is critical: on, it takes too long");
    wait_until(soon(), "a check that takes too long is terminated with its child process", || {
        let pids = fs::read_to_string(&pids).unwrap_or_default();
        let (first, _) = pids.split_once('\n').ok_or("the check has not started a process")?;
        let stat = fs::read_to_string(format!("/proc/{first}/stat")).unwrap_or_default();
        if stat.is_empty() || stat.contains(") Z") { Ok(()) } else { Err(stat) }
    });

    config(r#""web": {"script": "exit 2", "interval": "1s"}, "new": {"script": "exit 1", "failures": 1}"#);
    agent.signal(Signal::Hangup);
    wait_until(soon(), "the new checks have results", || {
        tags(&agent, &[("new", "warning"), ("web", "critical")])
    });

    config(&format!(r#""{}": {{"script": "true"}}"#, "x".repeat(600)));
    agent.signal(Signal::Hangup);
    wait_until(soon(), "checks whose names exceed the limit are rejected", || {
        match agent.log_count("exceeds limit of 512 bytes") {
            0 => Err(agent.log()),
            _ => tags(&agent, &[("new", "warning"), ("web", "critical")]),
        }
    });
}

#[test]
fn a_command_that_fails_is_run_again_until_it_succeeds() {
    let net = Network::claim();
    let directory = Scratch::new("retried");
    let n1 = net.agent("n1", 1).start();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let output = format!("-output={}", path("names"));
    let update = |run: &str| n1.ctl(&["members", "-format=names", &output, &format!("-run={run}")]);
    assert!(update("exit 3").expect_failure().contains("exit status: 3"));
    let count = format!("echo >> {}", path("runs"));
    let runs = || fs::read_to_string(path("runs")).unwrap_or_default().len();
    update(&count).expect_success();
    assert_eq!(runs(), 1, "the next call runs it, although the file is the same");
    update(&count).expect_success();
    assert_eq!(runs(), 1, "and then no call does");

    update("exit 3").expect_success();
    fs::remove_file(path("names")).unwrap();
    update("exit 3").expect_failure();
    let run = format!("test -e {} || {{ touch {}; exit 1; }}; {count}", path("repaired"), path("failed"));
    let kept = WatchedFile::start(&n1, &directory, &["-format=names", &output, &format!("-run={run}")]);
    wait_until(soon(), "it fails", || fs::metadata(path("failed")).map_err(|e| e.to_string()));
    directory.file("repaired", "");
    wait_until(soon(), "it is run until it succeeds", || match runs() {
        2 => Ok(()),
        runs => Err(runs.to_string()),
    });
    check_throughout(Duration::from_secs(3), "and not again", || {
        if runs() == 2 { Ok(()) } else { Err(runs().to_string()) }
    });
    drop(kept);
    let left: Vec<_> =
        fs::read_dir(directory.path()).unwrap().flatten().map(|file| file.file_name()).collect();
    assert_eq!(left.len(), 4, "{left:?}");
}

#[test]
fn a_command_that_hangs_is_ended() {
    let net = Network::claim();
    let directory = Scratch::new("hanging-command");
    let n1 = net.agent("n1", 1).start();
    let pids = directory.path().join("pids");
    let list = directory.path().join("list");
    let text = |path: &PathBuf| fs::read_to_string(path).unwrap_or_default();
    let start = |timeout: &str| {
        let mut command = crate::harness::command(&serf_ctl());
        command.args(["members", "-watch", "-line={name} {tag:port|0}", &format!("-rpc-addr={}", n1.rpc())]);
        command.arg(format!("-output={}", list.display())).arg(format!("-run-timeout={timeout}"));
        command.arg(format!("-run=sleep 1000 & echo $! >> {}; wait", pids.display()));
        command.spawn().unwrap()
    };
    let runs = |pid: &str| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.contains("(sleep)") && !stat.contains(") Z")
    };
    let last = |count: usize| {
        wait_until(soon(), "the command runs", || match text(&pids) {
            pids if pids.ends_with('\n') && pids.lines().count() >= count => {
                Ok(pids.lines().last().unwrap().to_string())
            }
            pids => Err(pids),
        })
    };
    let watcher = start("500ms");
    let first = last(1);
    n1.ctl(&["tags", "-set=port=81"]).expect_success();
    wait_until(soon(), "the next change is written", || match text(&list) {
        list if list == "n1 81\n" => Ok(()),
        list => Err(list),
    });
    last(2);
    wait_until(soon(), "the child of the first command ends", || {
        if runs(&first) { Err("it still runs".into()) } else { Ok(()) }
    });
    let end = |mut watcher: Child| {
        Command::new("kill").arg(watcher.id().to_string()).status().unwrap();
        assert_eq!(watcher.wait().unwrap().signal(), Some(15), "it ends as if it had no command");
    };
    end(watcher);

    let before = text(&pids).lines().count();
    let watcher = start("1h");
    let sleeper = last(before + 1);
    // The shell writes the process id before its child has become `sleep`.
    wait_until(soon(), "the child of the command runs", || {
        if runs(&sleeper) { Ok(()) } else { Err("it does not run".into()) }
    });
    end(watcher);
    wait_until(soon(), "the command ends with it", || {
        if runs(&sleeper) { Err("it still runs".into()) } else { Ok(()) }
    });
}

#[test]
fn an_isolated_agent_changes_no_file() {
    let net = Network::claim();
    let directory = Scratch::new("isolated");
    let balancer = net.agent("lb", 1).start();
    let mut servers = [2, 3, 4]
        .map(|host| net.agent(&format!("n{host}"), host).tag("role", "web").join(net.gossip(1)).start());
    let kept = WatchedFile::start(&balancer, &directory, &["-tag=role=web", "-format=names"]);
    wait_until(soon(), "all servers stand there", || kept.check_names("n2 n3 n4"));
    servers.iter_mut().for_each(|server| server.signal(Signal::Stop));
    wait_until(soon(), "the first server has failed", || balancer.logged("EventMemberFailed"));
    let once = ["members", "-status=alive", "-format=names", &format!("-output={}", kept.file.display())];
    assert!(balancer.ctl(&once).expect_failure().contains("isolated"));
    wait_until(soon(), "the agent is isolated", || match balancer.info("serf", "failed")?.as_str() {
        "3" => kept.check_names("n2 n3 n4"),
        failed => kept.check_names("n2 n3 n4").and(Err(format!("{failed} have failed"))),
    });
    check_throughout(Duration::from_secs(2), "the servers stay", || kept.check_names("n2 n3 n4"));
    let output = format!("-output={}", kept.file.display());
    let said = balancer
        .ctl(&["members", "-status=alive", "-tag=role=web", "-format=names", &output])
        .expect_failure();
    assert!(said.contains("stays as it is: the agent is isolated: it reaches none of 3 others"), "{said}");
    // The first server crashes, and the other servers resume.
    servers[0].signal(Signal::Continue);
    servers[0].kill();
    servers[1..].iter_mut().for_each(|server| server.signal(Signal::Continue));
    // A single call has to succeed as soon as a member is back, although the agent's health score is still bad.
    let output = format!("-output={}", directory.file("once", "outdated\n"));
    wait_until(soon(), "a server is back", || match balancer.info("serf", "failed")?.as_str() {
        "3" => Err("all have failed".into()),
        _ => Ok(()),
    });
    balancer.ctl(&["members", "-status=alive", "-format=names", &output]).expect_success();
    wait_until(soon(), "the file follows again", || kept.check_names("n3 n4"));
}

#[test]
fn an_agent_that_has_not_found_its_seeds_changes_no_file() {
    let net = Network::claim();
    let directory = Scratch::new("unjoined");
    let agent = net.agent("lb", 1).flag(format!("-retry-join={}", net.gossip(2))).start();
    let output = format!("-output={}", directory.file("servers", "n2\n"));
    for filter in ["-name=n2", "-status=alive"] {
        let said = agent.ctl(&["members", filter, "-format=names", &output]).expect_failure();
        assert!(said.contains("not found any other member"), "{said}");
    }
}

#[test]
fn an_agent_that_has_not_found_the_members_of_its_snapshot_changes_no_file() {
    let net = Network::claim();
    let directory = Scratch::new("unjoined-snapshot");
    let snapshot = directory.file("snapshot", &format!("alive: n2 {}\n", net.gossip(2)));
    let agent = net.agent("lb", 1).flag(format!("-snapshot={snapshot}")).start();
    let output = format!("-output={}", directory.file("servers", "n2\n"));
    let said = agent.ctl(&["members", "-name=n2", "-format=names", &output]).expect_failure();
    assert!(said.contains("not found any other member"), "{said}");
}

#[test]
fn agents_that_have_only_found_each_other_keep_a_file_for_a_while() {
    let net = Network::claim();
    let directory = Scratch::new("new-list");
    let [lb1, lb2] = net.cluster(["lb1", "lb2"]);
    let [pool, other] = [(&lb1, "-tag=role=web"), (&lb2, "-tag=role=db")].map(|(agent, filter)| {
        directory.file(&format!("{}-list", agent.name()), "old\n");
        WatchedFile::start(agent, &directory, &["-format=names", filter])
    });
    let has_text =
        |file: &WatchedFile, text: &str| if file.text() == text { Ok(()) } else { Err(file.text()) };
    check_throughout(Duration::from_secs(2), "the file stays", || has_text(&pool, "old\n"));
    let mut web = net.agent("web", 3).tag("role", "web").join(lb1.gossip()).start();
    wait_until(soon(), "the server is listed", || has_text(&pool, "web\n"));
    web.stop(Signal::Interrupt);
    wait_until(within(40), "the departure is written", || has_text(&pool, ""));
    assert_eq!(other.text(), "old\n");

    // The wait takes two intervals of reconnects.
    let spec = net.agent("lb3", 4).settings(&directory, r#"{"reconnect_interval": "1s"}"#);
    let lb3 = spec.join(lb1.gossip()).start();
    directory.file("lb3-list", "old\n");
    let empty = WatchedFile::start(&lb3, &directory, &["-format=names", "-tag=role=db"]);
    wait_until(soon(), "the empty list is written", || has_text(&empty, ""));
}

#[test]
fn a_kept_file_waits_for_its_agent() {
    let net = Network::claim();
    let directory = Scratch::new("boot");
    let spec = net.agent("n1", 1);
    let file = directory.path().join("names");
    let command = format!(
        "exec {} members -watch -format=names -rpc-addr={} -output={} 2>&1",
        serf_ctl().display(),
        net.rpc(1),
        file.display()
    );
    let watcher = RunningCommand::watch("sh".as_ref(), &["-c", &command]);
    wait_until(soon(), "the command finds no agent", || watcher.shows("Waiting for the agent"));
    assert!(!file.exists());
    let _n1 = spec.start();
    wait_until(soon(), "the file is written", || {
        fs::read_to_string(&file).map(drop).map_err(|e| e.to_string())
    });
}

#[test]
fn lines_can_go_to_a_stream() {
    let net = Network::claim();
    let directory = Scratch::new("stream");
    let n1 = net.agent("n1", 1).start();
    let print = |path: &str| n1.ctl(&["members", "-format=names", &format!("-output={path}")]);
    for stream in ["/dev/stdout", "/proc/self/fd/1"] {
        assert_eq!(print(stream).expect_success(), "n1\n", "{stream}");
    }
    print("/dev/null").expect_success();
    // The command appends to a log file, and keeps its earlier lines.
    let log = directory.file("log", "first\n");
    let script = format!(
        "exec {} members -rpc-addr={} -format=names -output=/dev/fd/1 >> {log}",
        serf_ctl().display(),
        n1.rpc()
    );
    assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
    assert_eq!(fs::read_to_string(log).unwrap(), "first\nn1\n");
}
