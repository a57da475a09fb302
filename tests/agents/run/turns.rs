//! A turn ends when the member is back as it was. `tests/simulation/runs/turns.rs` has the rules in detail.

use super::rollouts::assert_ends;
use super::{run, wait_for_all, with_handlers};
use crate::harness::{Agent, Network, Scratch, command, serf_ctl, soon, wait_until};
use std::process::Stdio;

/// Returns the value of the first tag of the first member.
fn first_tag(agent: &Agent) -> Result<String, String> {
    let tags = agent.members()?.swap_remove(0).tags;
    tags.into_iter().next().map(|(_, value)| value).ok_or_else(|| "no tag".into())
}

#[test]
fn turn_of_a_restarted_voter_ends_when_it_votes_again() {
    let net = Network::claim();
    let directory = Scratch::new("voter");
    let at = directory.path().display().to_string();
    let election = directory.file("election.json", r#"{"leader": {"job": {"start": "", "stop": ""}}}"#);
    let upgrade = format!("query:upgrade=kill $PPID; until test -e {at}/go; do sleep 0.05; done");
    let mut agents = net.cluster_with(["a", "b"], |spec| {
        with_handlers(spec, &[&upgrade]).flag(format!("-config-file={election}"))
    });
    let spec = agents[1].spec().clone().flag(format!("-snapshot={at}/b")).join(agents[0].gossip());
    agents[1].kill();
    agents[1] = spec.clone().start();
    wait_for_all(&agents);

    let mut command = command(&serf_ctl());
    command.args(["run", &format!("-rpc-addr={}", agents[0].rpc()), "-batch=1", "-node=b", "upgrade"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    agents[1].wait_exit(soon());
    agents[1] = spec.start();
    directory.file("go", "");
    assert_ends(child, 0, "b: ok\n");
    let state = agents[1].info("leader", "job").unwrap();
    assert!(!state.starts_with("starting"), "{state}");
}

#[test]
fn version_that_passes_fewer_times_than_successes_stays_drained() {
    let net = Network::claim();
    let directory = Scratch::new("successes");
    let at = directory.path().display();
    // The new version passes once.
    let check = format!("cd {at}; test ! -e broken && {{ mv new broken || true; }}");
    let settings =
        format!(r#"{{"checks": {{"web": {{"script": "{check}", "interval": "1s", "successes": 2}}}}}}"#);
    let settings = format!("-config-file={}", directory.file("settings.json", &settings));
    let agent =
        with_handlers(net.agent("a", 1), &[&format!("query:deploy=touch {at}/new")]).flag(settings).start();
    wait_until(soon(), "the check passes", || first_tag(&agent));
    let report = run(&agent, "-check=web -drain=10ms -timeout=3s deploy").expect_failure();
    assert!(report.starts_with("a: failed (check 'web' does not pass"), "{report}");
    assert_eq!(first_tag(&agent).as_deref(), Ok("drained"));
}

#[test]
fn rollout_stops_if_a_member_leaves_during_the_pause() {
    let net = Network::claim();
    let mut agents = net.cluster_with(["a", "b"], |spec| with_handlers(spec, &["query:deploy=true"]));
    wait_for_all(&agents);
    let refused = run(&agents[1], "-pause=1h deploy").expect_failure();
    assert!(refused.contains("-pause needs -batch"), "{refused}");

    let mut command = command(&serf_ctl());
    command.args(["run", &format!("-rpc-addr={}", agents[1].rpc()), "-batch=1", "-pause=1h", "deploy"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    agents[1].wait_logged(1, "is pausing for 1h");
    agents[0].send_signal("INT");
    assert_ends(child, 1, "a: ok\nb: skipped ('a' has left after its turn)\n");
}

#[test]
fn waiting_members_are_skipped_if_the_local_agent_stops_during_the_pause() {
    let net = Network::claim();
    let mut agents = net.cluster_with(["a", "b", "c"], |spec| with_handlers(spec, &["query:deploy=true"]));
    wait_for_all(&agents);
    let mut command = command(&serf_ctl());
    command.args(["run", &format!("-rpc-addr={}", agents[2].rpc()), "-batch=1", "-pause=1h", "deploy"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    agents[2].wait_logged(1, "is pausing for 1h");
    agents[2].send_signal("INT");
    assert_ends(child, 1, "a: ok\nb, c: skipped");
}
