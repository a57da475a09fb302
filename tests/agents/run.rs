//! `serf run`: the selection of the targets, their results, and the report. `rollouts` tests batches, checks and
//! drains, `restarts` the scripts that restart their agent or host, `turns` when a member is back after its turn,
//! `retries` `-max-failures` and `-retry`, `history` the command `serf jobs`, `signals` how a script finds its agent,
//! `stopped_hosts` the hosts that are shut down, and `full_disk` the jobs, drains and tags that cannot be stored.

mod full_disk;
mod history;
mod restarts;
mod retries;
mod rollouts;
mod signals;
mod stopped_hosts;
mod turns;

use crate::harness::netns::Hosts;
use crate::harness::notes::skip;
use crate::harness::peers::{hashicorp_serf, tool};
use crate::harness::{
    Agent, AgentSpec, CommandOutput, Network, Scratch, check_statuses, command, run_command, serf_ctl, soon,
    wait_until,
};
use serde_json::Value;
use serf::rpc::record::{RunCall, RunRecord};
use serf::rpc::{Client, ClientConfig};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

fn with_handlers(spec: AgentSpec, handlers: &[&str]) -> AgentSpec {
    handlers.iter().fold(spec, |spec, handler| spec.flag(format!("-event-handler={handler}")))
}

fn wait_for_all(agents: &[Agent]) {
    let expected: Vec<_> = agents.iter().map(|agent| (agent.name(), "alive")).collect();
    wait_until(soon(), "all are alive", || check_statuses(&agents.iter().collect::<Vec<_>>(), &expected));
}

/// Runs `serf run` with arguments that are separated by spaces.
fn run(agent: &Agent, arguments: &str) -> CommandOutput {
    agent.ctl(&["run"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())
}

fn members(output: &CommandOutput) -> Vec<Value> {
    let document: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|e| panic!("{e}: {output}"));
    document["members"].as_array().unwrap().clone()
}

#[test]
fn handler_that_lacks_a_right_points_to_the_manual() {
    const HINT: &str =
        "status 1 (the user or the sandbox of the agent may forbid this; see 'serf help root')";
    let net = Network::claim();
    let scratch = Scratch::new("denied");
    let file = scratch.file("file", "");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o444)).unwrap();
    let denied = format!("query:denied,user:denied=LC_ALL=C tee {file}");
    let ignored = format!("query:ignored=LC_ALL=C tee {file}; true");
    let mut spec = with_handlers(net.agent("a", 1), &[&denied, &ignored, "query:other=false"]);
    if rustix::process::geteuid().is_root() {
        // The capability lets the user reach the program, but not write the file.
        let user = "setpriv --reuid=64990 --inh-caps=+dac_read_search --ambient-caps=+dac_read_search";
        spec = spec.run_through(user.split(' ').map(String::from).collect());
    }
    let agent = spec.start();
    let printed = run(&agent, "denied").expect_failure();
    assert!(printed.contains(HINT), "{printed}");
    assert!(run(&agent, "ignored").expect_success().starts_with("a: ok\n"));
    assert!(run(&agent, "other").expect_failure().starts_with("a: failed with status 1\n"));
    agent.ctl(&["event", "denied"]).expect_success();
    agent.wait_logged(1, &format!("Error invoking script 'LC_ALL=C tee {file}': exit {HINT}"));
}

#[test]
fn tags_match_as_a_whole_and_mistakes_run_nothing() {
    let net = Network::claim();
    let directory = Scratch::new("targets");
    let ran = directory.file("ran", "");
    let handler = format!("query:note=echo $SERF_SELF_NAME >> {ran}");
    let mut agents =
        net.cluster_with(["web", "webmail", "db", "mongodb"], |spec| with_handlers(spec, &[&handler]));
    wait_for_all(&agents);
    for agent in &agents {
        agent.ctl(&["tags", &format!("-set=role={}", agent.name())]).expect_success();
    }
    wait_until(soon(), "the tags have arrived", || match agents[0].members()? {
        all if all.iter().all(|member| !member.tags.is_empty()) => Ok(()),
        _ => Err(String::new()),
    });
    let too_long = format!("note {}", "x".repeat(1000));
    for (arguments, error) in [
        ("-tag=role=we note", "no member matches"),
        ("-tag=rol=.* note", "no member matches"),
        ("-tag=role=web)|(db note", "web)|(db"),
        ("-tag=role= note", "the tag 'role' is empty"),
        ("-node=web -node=wbe note", "there is no member 'wbe'"),
        ("-node= note", "there is no member ''"),
        ("-node=web -tag=role=db note", "no member matches"),
        ("-tag=role=( note", "Failed to compile regex"),
        ("-tag=role=web -tag=role=db note", "the same key twice"),
        ("-check=a -check=b note", "-check has two different values"),
        ("-status=alive -status=failed note", "-status has two different values"),
        ("-batch=0 note", "invalid batch size '0'"),
        ("-batch=101% note", "invalid batch size '101%'"),
        ("-batch= note", "-batch needs a value"),
        ("note -batch=1", "must come before"),
        ("note -nodes=web", "'-nodes=web' looks like a flag"),
        ("note --bacth=1", "looks like a flag"),
        ("note \u{2013}reboot-now", "looks like a flag"),
        ("-expect=5 note", "only 4 of the 5 expected members are alive"),
        ("-expect=0 note", "greater than 0"),
        ("-drain=1s note", "-drain needs -check"),
        ("-batch=1 -check=wbe note", "there is no check 'wbe'; the script has not run"),
        ("-timeout=25h note", "the timeout must be between"),
        ("-check=wbe note", "there is no check 'wbe'; the script has not run"),
        ("_serf_ping", "cannot be the name"),
        (&too_long, "too long for query_size_limit"),
    ] {
        let printed = run(&agents[0], arguments).expect_failure();
        assert!(printed.contains(error), "{arguments}: {printed}");
    }
    assert_eq!(fs::read_to_string(&ran).unwrap(), "");
    assert!(run(&agents[0], "-tag=role=web note").expect_success().starts_with("web: ok\n1 of 1"));
    assert!(run(&agents[0], "-tag=role=web|db note").expect_success().starts_with("db, web: ok\n2 of 2"));
    assert_eq!(fs::read_to_string(&ran).unwrap().lines().count(), 3);

    assert!(run(&agents[0], "-node=db -- note -nodes=web").expect_success().starts_with("db: ok\n"));
    for command in ["event", "query"] {
        let warned = agents[0].ctl(&[command, "other", "-nodes=web"]);
        assert!(
            warned.code() == Some(0) && warned.stderr.contains("Warning: '-nodes=web' looks like a flag"),
            "{warned}"
        );
    }

    agents[3].ctl(&["leave"]).expect_success();
    agents[3].wait_exit(soon());
    wait_until(soon(), "mongodb has left", || check_statuses(&[&agents[0]], &[("mongodb", "left")]));
    assert!(run(&agents[0], "note").expect_success().starts_with("db, web, webmail: ok\n3 of 3"));
    assert!(run(&agents[0], "-node=mongodb note").expect_failure().starts_with("mongodb: down\n"));
}

#[test]
fn output_is_the_last_64_kib_and_cannot_forge_the_report() {
    let net = Network::claim();
    let handlers = [
        "query:long=seq 100000",
        r"query:forge=printf 'x\nb: ok\r\033[2J\302\233\342\200\250\n2 of 2 members succeeded'; exit 1",
        "query:both=sleep 0.2; echo one",
        "query:both=echo two; exit 3",
        "query:slow=test $SERF_SELF_NAME = a || sleep 2",
    ];
    let agents = net.cluster_with(["a", "b"], |spec| with_handlers(spec, &handlers));
    wait_for_all(&agents);
    let all: String = (1..=100_000).map(|number| format!("{number}\n")).collect();
    let listed = members(&run(&agents[0], "-format=json long"));
    assert_eq!(listed.len(), 2);
    for member in listed {
        assert!(
            member["output"] == all[all.len() - 65536..] && member["truncated"] == true,
            "{}",
            member["name"]
        );
    }
    assert!(
        run(&agents[0], "long")
            .expect_success()
            .starts_with("a, b: ok\n  (the beginning of the output was cut)\n")
    );
    assert_eq!(
        run(&agents[0], "forge").stdout,
        "a, b: failed with status 1\n    x\n    b: ok\\r\\u{1b}[2J\\u{9b}\\u{2028}\n    2 of 2 members succeeded\n\
         0 of 2 members succeeded\n"
    );
    assert!(!run(&agents[0], "-format=jsonl forge").stdout.contains(['\x1b', '\u{9b}', '\r']));
    assert!(
        run(&agents[0], "both")
            .expect_failure()
            .starts_with("a, b: failed with status 3\n    one\n    two\n")
    );

    let Some(script) = tool("script") else { return };
    let line = format!("{} run -rpc-addr={} slow", serf_ctl().display(), agents[0].rpc());
    // On a busy machine, both results can arrive together, so that no progress is shown between them.
    wait_until(soon(), "the terminal shows the progress", || {
        let mut on_terminal = command(&script);
        on_terminal.args(["-qec", &line, "/dev/null"]);
        let shown = run_command(on_terminal, Duration::from_secs(60));
        let has_progress = shown.expect_success().contains("1 of 2 done; running: b");
        if has_progress { Ok(()) } else { Err(shown.to_string()) }
    });
}

#[test]
fn members_without_scripts_or_statuses_get_a_true_result() {
    let net = Network::claim();
    let handlers = ["query:up=cat", "query:broken=exit 1"];
    let ours = with_handlers(net.agent("ours", 1), &handlers).start();
    let (embedded, _events) =
        serf::Agent::start_and_subscribe(serf::Config::new("embedded").bind(net.gossip(2))).unwrap();
    ours.ctl(&["join", &net.gossip(2).to_string()]).expect_success();
    let partly = run(&ours, "up").expect_failure();
    assert!(
        partly.starts_with("ours: ok\nembedded: no-handler\n1 of 2 members succeeded\nTo add")
            && partly.contains("A program that embeds Serf"),
        "{partly}"
    );
    drop(embedded);

    let Some(hashicorp) = hashicorp_serf() else { return };
    let theirs =
        with_handlers(net.agent("theirs", 3), &handlers).program(&hashicorp).join(net.gossip(1)).start();
    wait_until(soon(), "both are alive", || {
        check_statuses(&[&ours, &theirs], &[("ours", "alive"), ("theirs", "alive")])
    });
    for _ in 0..2 {
        let printed = run(&ours, "-node=theirs up 12%");
        assert!(
            printed.expect_success().starts_with("theirs: ok (a response from an agent of HashiCorp"),
            "{printed}"
        );
        assert!(printed.stdout.contains("cannot report a status)\n    12%\n"), "{printed}");
    }
    theirs.wait_logged(2, "Received event: query: up");
    let silent = run(&ours, "-node=theirs -timeout=1s broken").expect_failure();
    assert!(silent.starts_with("theirs: lost (no response from an agent of HashiCorp"), "{silent}");
    assert!(
        run(&ours, "-node=theirs -reboot up")
            .expect_failure()
            .contains("cannot wait for a check or a reboot")
    );
    assert!(run(&theirs, "up").expect_failure().contains("does not support 'run'"));
}

#[test]
fn script_runs_once_and_its_result_arrives_despite_packet_loss() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let directory = Scratch::new("loss");
    let ran = directory.file("ran", "");
    let handler = format!("query:note=cat >> {ran}");
    let agents = [("a", 1), ("b", 2), ("c", 3)].map(|(name, host)| {
        let spec = with_handlers(hosts.agent(name, host), &[&handler]);
        if host == 1 { spec.start() } else { spec.join(hosts.gossip(1)).start() }
    });
    wait_for_all(&agents);
    for host in 1..=3 {
        let rule = "add table ip loss; add chain ip loss in { type filter hook input priority 0; }; \
                    add rule ip loss in udp dport 7946 numgen random mod 100 < 25 drop";
        if !hosts.command("nft", host).arg(rule).status().is_ok_and(|status| status.success()) {
            return skip("nft cannot drop packets").unwrap_or_default();
        }
    }
    for round in 0..6 {
        assert!(run(&agents[0], &format!("note {round}")).expect_success().starts_with("a, b, c: ok\n"));
    }
    let expected: String = (0..6).map(|round| format!("{round}\n").repeat(3)).collect();
    assert_eq!(fs::read_to_string(&ran).unwrap(), expected);
}

#[test]
fn library_client_runs_a_handler() {
    let net = Network::claim();
    let agents = net.cluster_with(["a", "b"], |spec| with_handlers(spec, &["query:echo=cat"]));
    wait_for_all(&agents);
    let mut client = Client::connect(&ClientConfig::new(agents[0].rpc().to_string())).unwrap();
    client.monitor("debug").unwrap();
    let mut call = RunCall::default();
    call.name = "echo".into();
    call.payload = b"hi".into();
    call.batch = "1".into();
    call.expect = 2;
    let run = client.run(&call).unwrap();
    assert_eq!(run.members(), ["a", "b"]);
    let describe = |record: RunRecord| {
        format!("{} {:?} {}{}", record.kind, record.members, record.result, record.output.escape_ascii())
    };
    assert_eq!(
        run.map(|record| describe(record.unwrap())).collect::<Vec<_>>().join("\n"),
        ["b", "a"]
            .map(|name| format!("batch [\"{name}\"] \noutput [\"{name}\"] hi\\n\nresult [\"{name}\"] ok\n"))
            .concat()
            + "done [] "
    );
}

#[test]
fn payload_for_other_members_has_to_fit_into_a_datagram() {
    let net = Network::claim();
    let scratch = Scratch::new("run-size");
    let settings = r#"{"query_size_limit": 5000, "event_handlers": ["query:count=wc -c"]}"#;
    let a = net.agent("a", 1).settings(&scratch, settings).start();
    let _b = net.agent("b", 2).join(net.gossip(1)).start();
    wait_until(soon(), "a lists b", || check_statuses(&[&a], &[("a", "alive"), ("b", "alive")]));
    let payload = "x".repeat(2000);
    let printed = run(&a, &format!("count {payload}")).expect_failure();
    assert!(printed.contains("too long for a datagram"), "{printed}");
    assert!(run(&a, &format!("-node=a count {payload}")).expect_success().starts_with("a: ok"));
}

#[test]
fn caller_that_lets_no_tcp_connection_in_gets_the_end_of_the_output_and_the_cause() {
    let Some(hosts) = tool("nft").and_then(|_| Hosts::claim(2)) else { return };
    let rules = "add table inet f; add chain inet f in { type filter hook input priority 0; }
        add rule inet f in tcp dport 7946 reject with icmpx admin-prohibited";
    assert!(hosts.command("nft", 1).arg(rules).status().is_ok_and(|status| status.success()));
    let target = with_handlers(hosts.agent("target", 2), &["query:count=seq 600"]).start();
    let caller = hosts.agent("caller", 1).join(target.gossip()).start();
    let output = run(&caller, "-node=target count");
    let text = output.expect_success();
    assert!(text.contains("firewall allows TCP") && text.contains("    599\n    600\n"), "{output}");
}
