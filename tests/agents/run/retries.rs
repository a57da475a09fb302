//! `-max-failures`, `-retry`, and the advice after a failure.

use super::rollouts::Site;
use super::run;
use crate::harness::{self, CommandOutput, check_statuses, serf_ctl, soon, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;

fn run_id(stderr: &str) -> &str {
    &stderr.split_once("The run ").unwrap_or_else(|| panic!("no id in: {stderr}")).1[..8]
}

/// Runs the command that a failed run has advised, in a shell.
fn follow_advice(site: &Site, failed: &CommandOutput) -> CommandOutput {
    site.create("steps");
    let arguments = failed.stderr.lines().find_map(|line| line.strip_prefix("    serf "));
    let arguments = arguments.unwrap_or_else(|| panic!("no advice in: {failed}"));
    harness::run(Path::new("/bin/sh"), ["-c", &format!("'{}' {arguments}", serf_ctl().display())])
}

#[track_caller]
fn assert_advises_no_command(stderr: &str, words: &str) {
    assert!(stderr.contains(words) && !stderr.contains("serf run"), "{stderr}");
}

#[test]
fn no_command_is_advised_if_a_host_goes_down_in_its_turn() {
    let mut site = Site::start();
    site.create("hold-a");
    let child = site.spawn("-batch=1 step");
    site.stops_at("a");
    site.agents[0].kill();
    let stderr = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    site.remove("hold-a");
    assert_advises_no_command(&stderr, "A selected member is down");
}

#[test]
fn no_command_is_advised_if_a_role_has_selected_the_members() {
    let site = Site::start();
    site.create("fail-b");
    site.agents[0].ctl(&["tags", "-set=vip=active"]).expect_success();
    site.agents[1].ctl(&["tags", "-set=vip=standby"]).expect_success();
    wait_until(soon(), "b knows the leader", || {
        let members = site.agents[1].ctl(&["members"]).stdout;
        if members.contains("vip=active") { Ok(()) } else { Err(members) }
    });
    assert_advises_no_command(&run(&site.agents[1], "-tag=vip=standby step").stderr, "with -node");
}

#[test]
fn retry_takes_each_flag_from_its_run_unless_it_is_given() {
    let site = Site::start();
    site.create("fail-a");
    site.create("fail-c");
    for (first, second, begun) in [
        ("-batch=1 ", "", "a"),
        ("-batch=1 ", "-timeout=5m ", "a"),
        ("-batch=1 ", "-batch=100% ", "acd"),
        ("-batch=1 -max-failures=1 ", "", "ac"),
        ("", "", "ac"),
        ("", "-check=web ", "a"),
    ] {
        let failed = run(&site.agents[1], &format!("{first}step"));
        site.create("steps");
        run(&site.agents[1], &format!("{second}-retry={} step", run_id(&failed.stderr))).expect_failure();
        site.has_begun(begun).unwrap_or_else(|begun| panic!("{first}, then {second}: {begun}"));
    }
}

#[test]
fn repeated_retry_drains_and_leaves_out_the_members_that_have_succeeded_since() {
    let site = Site::start();
    ["a", "b", "c", "d"].iter().for_each(|name| site.wait_for_tag(name, "passing"));
    site.create("fail-a");
    let failed = run(&site.agents[1], "-node=a -node=c -check=web -drain=10ms -format=json step v2");
    let document: serde_json::Value = serde_json::from_str(&failed.stdout).unwrap();
    let id = document["id"].as_str().unwrap();
    let retry = |begun: &str| {
        site.create("steps");
        let output = run(&site.agents[3], &format!("-retry={id} step v2"));
        site.has_begun(begun).unwrap_or_else(|begun| panic!("{begun}: {output}"));
        output
    };
    site.remove("fail-a");
    site.create("fail-c");
    retry("ac").expect_failure();
    site.wait_for_tag("c", "drained");
    let second = retry("c");
    assert!(second.stderr.contains("leaves out a, because a later run has succeeded there"), "{second}");

    // Another version has replaced the one that had succeeded, and a run without the check proves too little.
    site.remove("fail-c");
    run(&site.agents[1], "-node=a -check=web step v3").expect_success();
    run(&site.agents[1], "-node=c step v2").expect_success();
    retry("ac").expect_success();
    assert!(retry("").expect_success().starts_with("Nothing has run"));
}

#[test]
fn advice_leads_past_a_host_that_is_down_and_one_that_fails() {
    let mut site = Site::start();
    site.create("fail-a");
    site.agents[3].kill();
    wait_until(soon(), "d has failed", || check_statuses(&[&site.agents[1]], &[("d", "failed")]));
    let deploy = |status: &str| {
        let flags = format!("run -batch=1 -check=web -drain=10ms -max-failures=1 -expect=3 {status} -- step");
        site.agents[1].ctl(&flags.split_whitespace().chain(["-it's $HOME"]).collect::<Vec<_>>())
    };
    assert_advises_no_command(&deploy("").stderr, "To leave it out, add -status=alive");
    site.has_begun("").unwrap();

    let failed = deploy("-status=alive");
    assert!(failed.expect_failure().starts_with("b, c: ok\na: failed with status 1\n2 of 3"), "{failed}");
    site.wait_for_tag("a", "drained");

    site.remove("fail-a");
    assert_eq!(follow_advice(&site, &failed).expect_success(), "a: ok\n1 of 1 member succeeded\n");
    site.has_begun("a").unwrap();
    site.wait_for_tag("a", "passing");
}

#[test]
fn retry_runs_nothing_if_it_is_in_doubt_or_nobody_is_left() {
    let mut site = Site::start();
    site.create("fail-a");
    site.create("fail-c");
    let failed = run(&site.agents[3], "-batch=1 -max-failures=1 -format=json step v7");
    site.has_begun("abc").unwrap();
    let id = run_id(&failed.stderr);
    site.create("steps");
    for (arguments, expected) in [
        ("-retry=ID other v7", "it had the handler 'step'"),
        ("-retry=ID step v70", "another payload"),
        ("-retry=ID step", "another payload"),
        ("-retry=ID -node=b step v7", "no member is left"),
        ("-retry=ID -node=a -node=x step v7", "there is no member 'x'"),
        ("-retry=ID -tag=role=db step v7", "no member matches"),
        ("-retry=00000001 step v7", "no record"),
        ("-max-failures=1 step", "needs -batch"),
        ("-batch=1 -max-failures=-1 step", "negative"),
    ] {
        let printed = run(&site.agents[1], &arguments.replace("ID", id)).expect_failure();
        assert!(printed.contains(expected), "{arguments}: {printed}");
    }
    site.has_begun("").unwrap();

    let partial = run(&site.agents[1], &format!("-retry={id} -node=b -node=d step v7"));
    assert!(
        partial.expect_success().starts_with("d: ok") && partial.stderr.contains("leaves out a, c"),
        "{partial}"
    );
    let successful = site.agents[1].ctl(&["jobs", "-last=1"]).stdout;
    let needless = run(&site.agents[1], &format!("-retry={} step v7", &successful[..8]));
    assert!(needless.expect_success().starts_with("Nothing has run"), "{needless}");

    // The caller has no snapshot, so its restart loses the list of the targets.
    site.restart(3);
    let printed = run(&site.agents[1], &format!("-retry={id} step v7")).expect_failure();
    assert!(printed.contains("the list of all targets"), "{printed}");
    site.has_begun("d").unwrap();
}

#[test]
fn retry_names_the_members_that_are_running_or_lost() {
    let mut site = Site::start();
    site.create("hold-a");
    site.create("hold-c");
    let child = site.spawn("-batch=2 step");
    site.stops_at("ac");
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let stderr = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    site.restart(2);
    let retried = run(&site.agents[1], &format!("-retry={} step", run_id(&stderr)));
    assert!(retried.expect_failure().starts_with("b, d: ok\n2 of 2 members succeeded\n"), "{retried}");
    assert!(retried.stderr.contains("still has no result on c, a."), "{retried}");
    for expected in ["out c, because the result is lost", "out a, because the earlier run is still running"] {
        assert!(retried.stderr.contains(expected), "{retried}");
    }
}

#[test]
fn retry_does_not_spread_a_version_that_crashes_late() {
    let site = Site::start();
    site.wait_for_tag("a", "passing");
    site.wait_for_tag("c", "passing");
    site.wait_for_tag("d", "passing");
    site.create("hold-c");
    let child = site.spawn("-node=a -node=c -node=d -batch=1 -check=web step");
    site.stops_at("ac");
    site.create("sick-a");
    site.wait_for_tag("a", "warning");
    site.remove("hold-c");
    let stderr = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    assert!(stderr.ends_with("that it has changed are healthy.\n"), "{stderr}");
    let printed = run(&site.agents[1], &format!("-retry={} step", run_id(&stderr))).expect_failure();
    assert!(printed.contains("it has stopped (check 'web' no longer passes on 'a'"), "{printed}");
    site.has_begun("ac").unwrap();
}

#[test]
fn advised_retry_begins_with_the_host_that_its_failure_has_drained() {
    let site = Site::start();
    site.wait_for_tag("a", "passing");
    site.wait_for_tag("c", "passing");
    site.create("fail-a");
    let failed = run(&site.agents[1], "-tag=web=passing -batch=1 -check=web -drain=10ms step");
    site.wait_for_tag("a", "drained");
    follow_advice(&site, &failed).expect_failure();
    site.has_begun("a").unwrap();
}

#[test]
fn no_retry_is_advised_after_the_local_agent_has_ended() {
    let mut site = Site::start();
    site.create("hold-c");
    let child = site.spawn("-batch=1 step");
    site.stops_at("ac");
    site.agents[1].kill();
    let stderr = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    site.remove("hold-c");
    assert!(stderr.ends_with("select the remaining members with -node.\n"), "{stderr}");
}
