//! Event handlers: scripts receive the same environment and input as from HashiCorp's agent, and can finish when the
//! agent exits.

use crate::harness::machine::MachineLease;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, AgentSpec, Network, RunningCommand, Scratch, Signal, check_exact_members, check_statuses,
    free_ipv6_addresses, serf, soon, wait_until, within,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

/// Tag names and values that need escaping, or look as if they were escaped.
const SPECIAL_TAGS: [(&str, &str); 9] = [
    ("role", "we\tb"),
    ("sp", "a b  c"),
    ("tab\tkey", "x\ty"),
    ("nl", "l1\nl2\n"),
    ("eq", "a=b=c"),
    ("co,mma", "a,b"),
    ("ünï-ß.ı", "grüße"),
    ("back", "\\n\\\\"),
    ("empty", ""),
];

/// Event handler that saves its environment and standard input in a directory.
struct Recorder(Scratch);

/// Environment and input of one run of the handler.
#[derive(Debug, PartialEq, Eq)]
struct Run {
    /// Environment variables whose names begin with `SERF_`.
    variables: BTreeMap<String, String>,
    stdin: String,
}

impl Recorder {
    fn new(label: &str) -> Recorder {
        Recorder(Scratch::new(label))
    }

    /// Returns the value for `-event-handler`. Handlers run one after the other, so the script can number its runs.
    fn handler(&self) -> String {
        let dir = self.0.path().display();
        let script = format!(
            "d=$(mktemp -d {dir}/.XXXXXX) && cat > $d/stdin && env -0 > $d/env && mv $d {dir}/$(ls {dir} | wc -l)"
        );
        format!("*={script}")
    }

    /// Returns all runs so far, in order.
    fn runs(&self) -> Vec<Run> {
        let number = |n: &usize| self.0.path().join(n.to_string());
        (0..).map(|n| number(&n)).take_while(|dir| dir.exists()).map(|dir| Run::read(&dir)).collect()
    }

    /// Returns the runs for one kind of event.
    fn runs_for(&self, kind: &str) -> Vec<Run> {
        let mut runs = self.runs();
        runs.retain(|run| run.variables.get("SERF_EVENT").is_some_and(|event| event == kind));
        runs
    }

    /// Returns the lines about members that the handler received for one kind of event.
    fn member_lines(&self, kind: &str) -> BTreeSet<String> {
        let runs = self.runs_for(kind);
        runs.iter().flat_map(|run| run.stdin.split_inclusive('\n')).map(sort_tags).collect()
    }

    /// Returns the environment variables that the handler received for one kind of event.
    fn variables(&self, kind: &str) -> BTreeSet<BTreeMap<String, String>> {
        self.runs_for(kind).into_iter().map(|run| run.variables).collect()
    }
}

impl Run {
    fn read(dir: &Path) -> Run {
        let text = |name: &str| {
            let bytes = fs::read(dir.join(name)).expect("the directory of a run is complete");
            String::from_utf8(bytes).expect("the data is UTF-8")
        };
        let environment = text("env");
        let variables = environment.split_terminator('\0').filter_map(|pair| pair.split_once('='));
        // Only our agent sets `SERF_PROTECTED`.
        let variables = variables.filter(|(name, _)| name.starts_with("SERF_") && *name != "SERF_PROTECTED");
        let variables = variables.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Run { variables, stdin: text("stdin") }
    }
}

/// Sorts the tags in a line, because HashiCorp's agent prints them in random order. Tags whose values contain commas
/// are split, which is sufficient for a comparison.
fn sort_tags(line: &str) -> String {
    let Some((start, tags)) = line.strip_suffix('\n').and_then(|line| line.rsplit_once('\t')) else {
        return line.to_string();
    };
    let mut tags: Vec<&str> = tags.split(',').collect();
    tags.sort_unstable();
    format!("{start}\t{}\n", tags.join(","))
}

/// Step of the test: an action in the cluster and the event that the handler has to receive.
struct Step {
    kind: &'static str,
    action: fn(&mut Cluster),
    /// Beginnings of the lines that the handler has to receive.
    lines: &'static [&'static str],
}

/// Steps that run with both programs, so they may only use features that both have.
const STEPS: &[Step] = &[
    Step { kind: "member-join", action: |_| {}, lines: &["s1\t", "s2\t", "s3\t", "watcher\t"] },
    Step {
        kind: "member-update",
        action: |cluster| cluster.ctl("s2", &["tags", "-set", "changed=a\tb, c"]),
        lines: &["s2\t"],
    },
    Step { kind: "member-leave", action: |cluster| cluster.ctl("s2", &["leave"]), lines: &["s2\t"] },
    Step { kind: "member-failed", action: |cluster| cluster.kill("s3"), lines: &["s3\t"] },
    Step {
        kind: "member-reap",
        action: |cluster| cluster.ctl("watcher", &["force-leave", "-prune", "s3"]),
        lines: &["s3\t"],
    },
];

/// Events and queries that are sent: the command, and the name and payload.
const MESSAGES: &[(&str, &[&str])] = &[
    ("event", &["deploy", "abc"]),
    ("event", &["deploy"]),
    ("event", &["deploy", ""]),
    ("event", &["ends", "with a newline\n"]),
    ("event", &["lines", "l1\n\nl2"]),
    ("event", &["newline", "\n"]),
    ("event", &["sp ace", "a b  c\t"]),
    ("event", &["ünï-ß.ı=x", "grüße 日本"]),
    ("event", &["a.b-c", "\\n $HOME `id` ; 'q' \"q\""]),
    ("query", &["load", "1"]),
    ("query", &["load"]),
    ("query", &["ends", "with a newline\n"]),
    ("query", &["lines", "l1\n\nl2"]),
    ("query", &["ünï-ß.ı=x", "grüße 日本"]),
    ("event", &["deploy", "after the queries"]),
];

/// Three members, and a fourth one whose event handler saves what it receives.
struct Cluster {
    program: PathBuf,
    agents: Vec<Agent>,
}

impl Cluster {
    fn start(net: &Network, program: &Path, recorder: &Recorder) -> Cluster {
        let with_special_tags = |spec: AgentSpec| {
            let tagged = |spec: AgentSpec, (name, value): &(&str, &str)| spec.tag(name, value);
            SPECIAL_TAGS.iter().fold(spec, tagged)
        };
        let plain = |name, host| net.agent(name, host).program(program).flag("-profile=local");
        let s1 = with_special_tags(plain("s1", 1)).start();
        let s2 = with_special_tags(plain("s2", 2)).join(net.gossip(1)).start();
        let s3 = plain("s3", 3).join(net.gossip(1)).start();
        let all = [("s1", "alive"), ("s2", "alive"), ("s3", "alive")];
        wait_until(soon(), "all agents agree", || check_exact_members(&[&s1, &s2, &s3], &all));
        // The watcher starts last, so that it receives the other members in a single event.
        let watcher = with_special_tags(plain("watcher", 4)).join(net.gossip(1)).flag("-event-handler");
        let watcher = watcher.flag(recorder.handler()).start();
        Cluster { program: program.to_path_buf(), agents: vec![s1, s2, s3, watcher] }
    }

    fn agent(&mut self, name: &str) -> &mut Agent {
        self.agents.iter_mut().find(|agent| agent.name() == name).expect("the step names an existing member")
    }

    fn ctl(&mut self, name: &str, command: &[&str]) {
        let program = self.program.clone();
        self.agent(name).ctl_with(&program, command).expect_success();
    }

    /// Sends all of [`MESSAGES`], each after the handler has received the previous one. The watcher itself sends
    /// them, because gossip may miss a member.
    fn send_messages(&mut self, recorder: &Recorder) {
        // HashiCorp's `query` command only returns after the query's timeout. The timeout has to be long, because a
        // late handler would not run at all. The commands therefore run in the background and are stopped at the end.
        let mut asking = Vec::new();
        for (command, message) in MESSAGES {
            let kind = if *command == "event" { "user" } else { command };
            let received = recorder.runs_for(kind).len();
            if kind == "user" {
                self.ctl("watcher", &[&[*command, "-coalesce=false"], *message].concat());
            } else {
                let address = format!("-rpc-addr={}", self.agent("watcher").rpc());
                let options = [*command, &address, "-timeout=60s"];
                asking.push(RunningCommand::watch(&self.program, &[&options[..], *message].concat()));
            }
            wait_until(soon(), &format!("the handler receives {command} {message:?}"), || {
                let runs = recorder.runs_for(kind);
                if runs.len() > received { Ok(()) } else { Err(format!("{runs:#?}")) }
            });
        }
    }

    fn kill(&mut self, name: &str) {
        self.agent(name).kill();
        let watcher = &self.agents[3];
        wait_until(soon(), "the member is listed as failed", || {
            check_statuses(&[watcher], &[(name, "failed")])
        });
    }
}

/// Runs all steps with one program.
fn run_steps(net: &Network, program: &Path, recorder: &Recorder) {
    let mut cluster = Cluster::start(net, program, recorder);
    for step in STEPS {
        (step.action)(&mut cluster);
        wait_until(soon(), &format!("the handler receives {}", step.kind), || {
            let received = recorder.member_lines(step.kind);
            let is_received = |start: &&str| received.iter().any(|line| line.starts_with(*start));
            if step.lines.iter().all(is_received) { Ok(()) } else { Err(format!("{received:#?}")) }
        });
        if step.kind == "member-join" {
            cluster.send_messages(recorder);
        }
    }
}

#[test]
fn handlers_receive_the_same_data_as_from_hashicorps_agent() {
    let Some(program) = hashicorp_serf() else { return };
    // The two runs use the same names and addresses, so they cannot take place at the same time.
    let net = Network::claim();
    let hashicorp = Recorder::new("theirs");
    let rust = Recorder::new("ours");
    run_steps(&net, &program, &hashicorp);
    run_steps(&net, &serf(), &rust);
    for Step { kind, lines, .. } in STEPS {
        // On a busy machine, an agent may also have reported other members.
        let about = |recorder: &Recorder| {
            let mut received = recorder.member_lines(kind);
            received.retain(|line| lines.iter().any(|start| line.starts_with(start)));
            received
        };
        assert_eq!(about(&rust), about(&hashicorp), "{kind}");
        assert_eq!(rust.variables(kind), hashicorp.variables(kind), "{kind}");
    }
    for (kind, command) in [("user", "event"), ("query", "query")] {
        let sent = MESSAGES.iter().filter(|(name, _)| *name == command).count();
        assert_eq!(rust.runs_for(kind), hashicorp.runs_for(kind), "{kind}");
        assert_eq!(rust.runs_for(kind).len(), sent, "each {command} is received once");
    }
    for recorder in [&hashicorp, &rust] {
        let max_members =
            recorder.runs_for("member-join").iter().map(|run| run.stdin.matches('\n').count()).max();
        assert!(max_members > Some(1), "one event contains several members");
    }
}

#[test]
fn handlers_receive_addresses_in_the_same_format_as_from_hashicorps_agent() {
    let Some(program) = hashicorp_serf() else { return };
    let _lease = MachineLease::shared();
    let (gossip, rpc) = free_ipv6_addresses();
    let received = |label: &str, program: &Path| {
        let recorder = Recorder::new(label);
        let spec = AgentSpec::new("n", gossip, rpc).program(program);
        let _agent = spec.flag("-event-handler").flag(recorder.handler()).tag("k", "v").start();
        wait_until(soon(), "the handler receives the agent's own join", || {
            match recorder.runs_for("member-join").first() {
                Some(run) => Ok(run.stdin.clone()),
                None => Err("not yet".to_string()),
            }
        })
    };
    assert_eq!(received("ours", &serf()), received("theirs", &program));
}

#[test]
fn invalid_handlers_are_rejected_with_the_same_error() {
    let net = Network::claim();
    let refused = |spec: AgentSpec| {
        let message = spec.flag("-event-handler=member-join,foo=echo a=b").run().expect_failure();
        message.lines().find(|line| line.contains("event script")).unwrap_or_default().to_string()
    };
    let rust = refused(net.agent("n", 1));
    assert!(rust.contains("Invalid event script: Event 'foo' invoking 'echo a=b'"), "{rust}");
    let Some(program) = hashicorp_serf() else { return };
    let hashicorp = refused(net.agent("n", 1).program(&program));
    assert!(rust.starts_with(&hashicorp), "HashiCorp: {hashicorp}\nRust:      {rust}");
}

/// Handlers of `member-leave` often take a host out of service, so the agent must not exit before they finish.
#[test]
fn leaving_agent_waits_for_its_handlers() {
    let net = Network::claim();
    let scratch = Scratch::new("leaving");
    let go = scratch.path().join("go");
    let done = scratch.path().join("done");
    let wait = format!("while [ ! -e {} ]; do sleep 0.1; done", go.display());
    let script = format!("member-leave={wait}; echo $SERF_EVENT > {}", done.display());
    let mut agent = net.agent("n", 1).flag("-event-handler").flag(script).start();
    agent.ctl(&["leave"]).expect_success();
    wait_until(soon(), "the addresses are free while the handler runs", || {
        UdpSocket::bind(agent.gossip()).and(TcpListener::bind(agent.gossip())).map_err(|e| e.to_string())?;
        TcpListener::bind(agent.rpc()).map_err(|e| e.to_string())
    });
    assert!(agent.is_running());
    fs::write(&go, "").expect("the file can be created");
    agent.wait_exit(soon());
    assert_eq!(fs::read_to_string(&done).expect("the handler has finished"), "member-leave\n");
}

/// While handlers are still running, the stopping agent responds to probes. If it is restarted soon, the other members
/// do not report a failure.
#[test]
fn stopping_agent_responds_to_probes_while_handlers_run() {
    let net = Network::claim();
    let scratch = Scratch::new("busy");
    let n1 = net.agent("n1", 1).settings(&scratch, r#"{ "crash_patience": "1s" }"#).start();
    let begun = scratch.path().join("begun");
    let script = format!("user:work=echo > {}; sleep 20", begun.display());
    let mut busy = net.agent("busy", 2).join(net.gossip(1)).flag("-event-handler").flag(script).start();
    wait_until(soon(), "both agents agree", || {
        check_exact_members(&[&n1, &busy], &[("n1", "alive"), ("busy", "alive")])
    });
    busy.ctl(&["event", "work"]).expect_success();
    wait_until(soon(), "the handler runs", || begun.exists().then_some(()).ok_or(busy.log()));
    busy.ctl(&["event", "-coalesce=false", "work"]).expect_success();
    busy.signal(Signal::Terminate);
    wait_until(within(20), "the agent exits", || {
        // The log is read first, because it is correct to report a failure after the exit.
        let failures = n1.failures_reported("busy");
        if !busy.is_running() {
            return Ok(());
        }
        assert_eq!(failures, 0, "{}", n1.log());
        Err("the agent is still running".to_string())
    });
    busy.wait_logged(1, "Dropped 1 user event that waited for a handler, because the agent stops: work");
}

#[test]
fn log_contains_output_and_error_of_failed_handlers() {
    let net = Network::claim();
    let scratch = Scratch::new("failing");
    let windows = scratch.file("windows.sh", "#!/bin/sh\r\necho\r\n");
    let agent = net
        .agent("n", 1)
        .flag("-event-handler=user:fail=seq 1 9999; printf '\\033[31mthe end'; exit 3")
        .flag(format!("-event-handler=user:windows=chmod +x {windows}; {windows}"))
        .start();
    agent.ctl(&["event", "fail"]).expect_success();
    agent.ctl(&["event", "windows"]).expect_success();
    wait_until(soon(), "both failures are logged", || {
        let log = agent.log();
        let has = |parts: [&str; 2]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        let is_logged = has(["[ERR] agent: Event 'user' script output: …", r"\n9999\n\u{1b}[31mthe end"])
            && has(["exit status 127 (", "or its lines may end with CR LF"]);
        is_logged.then_some(()).ok_or(log)
    });
}

#[test]
fn stopped_agent_terminates_its_handlers() {
    let net = Network::claim();
    let scratch = Scratch::new("scripts");
    let pids = scratch.path().join("pids");
    let script = format!("sleep 300 & echo $! $$ > {p}.new; mv {p}.new {p}; wait", p = pids.display());
    let agent = net.agent("n", 1).settings(&scratch, r#"{ "handler_timeout": "5m" }"#);
    let mut agent = agent.flag("-event-handler").flag(format!("member-join={script}")).start();
    let running = wait_until(soon(), "the handler runs", || {
        fs::read_to_string(&pids).map_err(|e| format!("{}: {e}", pids.display()))
    });
    assert!(agent.thread_names().iter().any(|name| name == "serf-handlers"));
    check_replies_to_commands(&agent);
    agent.signal(Signal::Terminate);
    agent.wait_exit(soon());
    // After the agent has exited, the kernel may need a moment to end the killed processes.
    wait_until(soon(), "no process of the handler is still running", || {
        match running.split_whitespace().find(|pid| is_running(pid)) {
            None => Ok(()),
            Some(pid) => Err(format!("process {pid} is still running")),
        }
    });
    agent.wait_logged(1, "was ended because the agent stops");
}

/// Checks that a running script does not prevent the agent from replying to commands.
fn check_replies_to_commands(agent: &Agent) {
    check_exact_members(&[agent], &[("n", "alive")]).expect("the agent lists itself");
}

/// Checks whether a process is running. Zombies do not count.
fn is_running(pid: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}
