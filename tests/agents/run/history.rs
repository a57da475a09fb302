//! `serf jobs`: the list of runs, the members without a record, and the file of the record.

use super::{run, wait_for_all, with_handlers};
use crate::harness::disk::Disk;
use crate::harness::peers::hashicorp_serf;
use crate::harness::{
    Agent, Network, RunningCommand, Scratch, Signal, check_statuses, serf_ctl, soon, wait_until,
};
use serde_json::{Value, json};
use std::fs;

/// Returns the output of `serf jobs` without the ids, the times and the users of the runs.
fn without_ids(listing: &str) -> String {
    let lines = listing.lines().map(|line| line.split_once(" UTC  ").map_or(line, |(_, rest)| rest));
    let without_user = |line: &str| match line.split_once(" by ") {
        Some((before, after)) => format!("{before} {}\n", after.split_once(' ').unwrap().1),
        None => format!("{line}\n"),
    };
    lines.map(without_user).collect()
}

fn document(agent: &Agent, arguments: &[&str]) -> Value {
    let printed = agent.ctl(&[&["jobs", "-format=json"], arguments].concat());
    serde_json::from_str(&printed.stdout).unwrap_or_else(|why| panic!("{why}: {printed}"))
}

#[test]
fn any_member_lists_the_runs_after_restarts_and_names_what_is_missing() {
    let net = Network::claim();
    let directory = Scratch::new("history");
    let at = directory.path().display().to_string();
    let handlers = [
        "query:deploy=seq 2000; echo on $SERF_SELF_NAME; test $SERF_SELF_NAME != b || exit 3",
        &format!("query:hold=cd {at}; until test -e go; do sleep 0.05; done"),
    ];
    let mut agents = [("a", 1, 2), ("b", 2, 1), ("c", 3, 1)].map(|(name, host, seed)| {
        let spec = with_handlers(net.agent(name, host), &handlers).tag("id", name).flag("-check=web=true");
        spec.flag(format!("-snapshot={at}/{name}")).flag(format!("-retry-join={}", net.gossip(seed))).start()
    });
    wait_for_all(&agents);
    assert_eq!(agents[0].ctl(&["jobs"]).expect_success(), "No runs were found.\n");
    run(&agents[2], "-dry-run deploy v1").expect_success();
    run(&agents[2], "-batch=1 -check=web -drain=10ms deploy v1\n").expect_failure();

    // The run loses its client, and the script goes on.
    let rpc = format!("-rpc-addr={}", agents[0].rpc());
    let client = RunningCommand::watch(&serf_ctl(), &["run", &rpc, "-node=a", "-node=b", "-batch=1", "hold"]);
    let wait_for_newest = |agent: &Agent, expected: &str| {
        wait_until(soon(), expected, || match without_ids(&agent.ctl(&["jobs", "-last=1"]).stdout) {
            listing if listing == format!("hold  started on a\n{expected}\n\nStill drained: b\n") => Ok(()),
            listing => Err(listing),
        })
    };
    wait_for_newest(
        &agents[2],
        "  b: running\n  a: waiting\n  still running; 0 of 2 members succeeded so far",
    );
    agents[1].wait_logged(1, "Run 'hold' for a (");
    wait_until(soon(), "the script has started", || {
        let files = fs::read_dir(format!("{at}/b.jobs")).map_err(|why| why.to_string())?.flatten();
        let scripts = files.filter(|file| file.file_name().to_string_lossy().ends_with("-0")).count();
        if scripts == 2 { Ok(()) } else { Err(scripts.to_string()) }
    });
    drop(client);
    wait_for_newest(&agents[2], "  a: skipped\n  b: running\n  0 of 2 members succeeded");

    for at in 0..agents.len() {
        agents[at].stop(Signal::Terminate);
        agents[at] = agents[at].spec().start();
        wait_for_all(&agents);
    }
    wait_for_newest(&agents[2], "  a: skipped\n  b: running\n  0 of 2 members succeeded");
    directory.file("go", "");
    wait_for_newest(&agents[2], "  b: ok\n  a: skipped\n  1 of 2 members succeeded");
    let listing = without_ids(agents[0].ctl(&["jobs"]).expect_success());
    let deploy = "deploy \"v1\\n\"  started on c\n  a: ok\n  c: skipped\n  b: failed with status 3; still drained\n  \
                  1 of 3 members succeeded\n\nStill drained: b\n";
    assert_eq!(listing.split_once("\n\n").unwrap().1, deploy);
    assert_deploy_has_details(&agents[0]);
    let newest_on_c = document(&agents[0], &["-node=c", "-last=1"])["runs"].take();
    assert_eq!(newest_on_c[0]["members"][0]["result"], "skipped", "only the caller has this result");
    assert!(newest_on_c[0]["user"].is_string(), "the user is known without rpc_users: {newest_on_c}");

    // A failure must not disappear with its member.
    agents[1].stop(Signal::Interrupt);
    wait_until(soon(), "b has left", || check_statuses(&[&agents[0]], &[("b", "left")]));
    let listed = agents[0].ctl(&["jobs"]);
    let end = "  b: failed with status 3\n  1 of 3 members succeeded\n\nNo record (left): b\n";
    assert!(listed.expect_success().ends_with(end), "{listed}");
    let listed = agents[0].ctl(&["jobs", "-node=b"]);
    assert!(listed.expect_success().contains("  b: failed with status 3\n"), "{listed}");

    // Without the caller, the list must not pass for complete.
    agents[2].signal(Signal::Stop);
    let printed = agents[0].ctl(&["jobs"]).expect_failure();
    assert!(printed.contains("  a: ok\n  incomplete: without the record of c,"), "{printed}");
    assert!(printed.ends_with("No record (no response): c\n"), "{printed}");
    agents[2].kill();
    wait_until(soon(), "c has failed", || check_statuses(&[&agents[0]], &[("c", "failed")]));
    assert_eq!(document(&agents[0], &[])["missing"][0], json!({"name": "c", "reason": "down"}));
}

fn assert_deploy_has_details(agent: &Agent) {
    let id = document(agent, &[])["runs"][1]["id"].as_str().unwrap().to_string();
    let details = agent.ctl(&["jobs", &id]);
    let text = details.expect_success();
    assert!(text.contains("  a: ok\n    (the beginning of the output was cut)\n"), "{text}");
    assert!(text.contains("      2000\n      on b\n  1 of 3") && !text.contains("hold"), "{text}");
    for filter in ["-node=b", "-tag=id=b"] {
        let runs = document(agent, &[filter, &id])["runs"].take();
        assert_eq!(runs[0]["state"], "ended", "the caller is asked although it is not selected");
        let [b] = &runs[0]["members"].as_array().unwrap()[..] else { panic!("{runs}") };
        assert_eq!((&b["exit_status"], &b["drained"]), (&json!(3), &json!(true)));
        assert_eq!(b["output"].as_str().unwrap().len(), 2048);
    }
    for (argument, error) in [
        ("00000001", "No record of the run 00000001"),
        ("3b41", "which has 8 characters"),
        ("deploy", "is not the id of a run"),
        ("-node=d", "there is no member 'd'"),
        ("-tag=id=d", "no member matches"),
        ("-last=0", "greater than 0"),
    ] {
        let printed = agent.ctl(&["jobs", argument]).expect_failure();
        assert!(printed.contains(error), "{argument}: {printed}");
    }
}

#[test]
fn damaged_record_and_full_disk_affect_only_the_record() {
    let net = Network::claim();
    let directory = Scratch::new("history-disk");
    let Some(disk) = Disk::mount(directory.path(), "256k") else { return };
    let file = directory.file("snapshot.history", "damaged");
    let snapshot = format!("-snapshot={}/snapshot", directory.path().display());
    let mut agent = with_handlers(net.agent("a", 1), &["query:do=true"]).flag(snapshot).start();
    disk.fill();
    run(&agent, "do").expect_success();
    agent.wait_logged(1, "Failed to store the records for 'serf jobs'");
    let listed = document(&agent, &[]);
    assert_eq!(listed["runs"][0]["members"][0]["result"], "ok");
    assert_eq!(listed["missing"], json!([{"name": "a", "reason": "damaged"}]));
    assert_eq!(fs::read(&file).unwrap(), b"damaged");

    disk.free_space();
    agent.stop(Signal::Terminate);
    agent = agent.spec().start();
    assert_eq!(document(&agent, &[]), json!({"runs": listed["runs"], "drained": [], "missing": []}));

    // The member names the risk before a restart, and the loss after it.
    disk.fill();
    run(&agent, "do").expect_success();
    wait_until(soon(), "the failed write is listed", || match document(&agent, &[])["missing"].take() {
        missing if missing == json!([{"name": "a", "reason": "unwritten"}]) => Ok(()),
        missing => Err(missing.to_string()),
    });
    agent.stop(Signal::Terminate);
    disk.free_space();
    let after_loss = document(&agent.spec().start(), &[]);
    assert_eq!(after_loss["runs"], listed["runs"]);
    assert_eq!(after_loss["missing"], json!([{"name": "a", "reason": "outdated"}]));
}

#[test]
fn record_follows_a_new_name_and_a_rotation_but_not_a_move() {
    let net = Network::claim();
    let directory = Scratch::new("history-move");
    let keyring = directory.file("keyring", r#"["enjTwAFRe4IE71bOFhirzQ=="]"#);
    let start = |name| {
        let spec = with_handlers(net.agent(name, 1), &["query:do=true"]);
        let at = directory.path().display();
        let spec = spec.flag(format!("-snapshot={at}/snapshot")).flag(format!("-keyring-file={at}/keyring"));
        spec.flag(format!("-config-file={at}/limit.json")).start()
    };
    directory.file("limit.json", r#"{"query_size_limit": 1300}"#);
    let mut agent = start("a");
    run(&agent, &format!("do {}", "x".repeat(1025))).expect_success();
    agent.ctl(&["keys", "-rotate", "-expect=1"]).expect_success();
    agent.stop(Signal::Interrupt);

    let mut agent = start("renamed");
    let id = document(&agent, &[])["runs"][0]["id"].as_str().unwrap().to_string();
    let listing = without_ids(agent.ctl(&["jobs", &id]).expect_success());
    assert!(listing.contains("x\"...  started on a\n  a: ok\n  1 of 1 member succeeded\n"), "{listing}");
    agent.stop(Signal::Interrupt);

    fs::write(keyring, r#"["JY34uTPZyfUE+6tinMSEIjsdDPSMXzOtjmAsLIU9bgE="]"#).unwrap();
    let listed = document(&start("renamed"), &[]);
    assert_eq!(listed["runs"], json!([]));
    assert_eq!(listed["missing"][0], json!({"name": "renamed", "reason": "other-key"}));
}

#[test]
fn run_has_the_time_of_the_system_clock_even_if_the_snapshot_is_from_the_future() {
    let net = Network::claim();
    let directory = Scratch::new("history-future");
    let snapshot = directory.file("snapshot", "# date: 32503680000000\n");
    let agent =
        with_handlers(net.agent("a", 1), &["query:do=true"]).flag(format!("-snapshot={snapshot}")).start();
    run(&agent, "do").expect_success();
    let listing = agent.ctl(&["jobs"]).expect_success().to_string();
    assert!(listing.contains("  20") && !listing.contains("  3000-"), "{listing}");
}

#[test]
fn text_names_only_the_latest_departed_members_of_the_selection() {
    let net = Network::claim();
    let first = net.agent("a", 1).start();
    for (host, role) in (2..).zip(["web", "web", "web", "web", "web", "web", "web", "db"]) {
        let name = format!("m{host}");
        let mut agent = net.agent(&name, host).tag("role", role).join(net.gossip(1)).start();
        agent.ctl(&["leave"]).expect_success();
        agent.wait_exit(soon());
    }
    wait_until(soon(), "the latest members are named", || {
        let listing = first.ctl(&["jobs", "-tag=role=web"]).stdout;
        if listing.ends_with("No record (left): m8, m7, m6, m5, m4, and 2 more (see -format=json)\n") {
            Ok(())
        } else {
            Err(listing)
        }
    });
    let missing = document(&first, &["-tag=role=web"])["missing"].to_string();
    assert_eq!(missing.matches("left").count(), 8, "{missing}");
}

#[test]
fn member_of_another_program_is_named() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    let net = Network::claim();
    let ours = net.agent("ours", 1).start();
    let agents = [ours, net.agent("theirs", 2).program(&hashicorp).join(net.gossip(1)).start()];
    wait_for_all(&agents);
    assert_eq!(
        agents[0].ctl(&["jobs"]).expect_failure(),
        "No runs were found.\n\nNo record from before the agent's start (no snapshot): ours\n\
         No record (an agent of HashiCorp or of an earlier release): theirs\n"
    );
    assert!(agents[1].ctl(&["jobs"]).expect_failure().contains("does not support 'jobs'"));
}
