//! The event handlers that may use `serf as-root`: those whose event has arrived at a protected agent.

use super::{Host, KEY, as_user, call_as};

const REFUSAL: &str = "not arrived at a protected agent";

fn boot_with_handler() -> Option<Host> {
    let host = Host::listening()?;
    host.install("id", "id -u");
    host.configure("handler", r#"{"event_handlers": ["query:id=serf as-root id"]}"#);
    Some(host)
}

#[track_caller]
fn expect_job(host: &Host, expected: &str) {
    let outcome = host.outcome("serf run id");
    assert!(outcome.contains(expected), "{outcome}");
}

#[test]
fn handlers_need_a_key_even_on_the_loopback_address() {
    let Some(host) = boot_with_handler() else { return };
    for (settings, expected) in [
        ("{}".to_string(), REFUSAL),
        (KEY.replace('}', r#", "encrypt_verify_incoming": false}"#), REFUSAL),
        (KEY.into(), "n1: ok"),
        (KEY.replace('}', r#", "rpc_users": []}"#), "n1: ok"),
    ] {
        host.configure("key", &settings);
        // A handler of another agent may have started this one.
        host.start_agent_with("SERF_PROTECTED=1", "");
        expect_job(&host, expected);
        host.stop_agent();
    }
}

#[test]
fn call_with_a_clean_environment_is_judged_by_the_script_that_has_begun_it() {
    let Some(host) = Host::listening() else { return };
    host.install("id", "echo user $(id -u), event ${SERF_EVENT-none}");
    // A shell may replace itself by its last command, so each call is followed by `exit`.
    let wrapper = "env -i /bin/sh -c '/usr/local/bin/serf as-root id; exit'; exit";
    host.configure(
        "handler",
        &format!(
            r#"{{"event_handlers": ["query:id={wrapper}"], "checks": {{"id": {{"script": "{wrapper}"}}}}}}"#
        ),
    );
    for (settings, expected) in [("{}", REFUSAL), (KEY, "user 0, event none")] {
        host.configure("key", settings);
        host.start_agent("");
        expect_job(&host, expected);
        host.wait_for("serf members | grep id=passing");
        host.stop_agent();
    }
}

#[test]
fn reload_can_end_the_protection_but_not_begin_it() {
    let Some(host) = boot_with_handler() else { return };
    let reload = |settings: &str, tag: &str| {
        host.configure("users", &format!(r#"{{{settings} "tags": {{"step": "{tag}"}}}}"#));
        host.run("kill -HUP $(cat /run/agent)");
        host.wait_for(&format!("serf members | grep step={tag}"));
    };
    host.configure("users", r#"{"rpc_users": []}"#);
    host.start_agent("-rpc-addr=0.0.0.0:7373");
    expect_job(&host, "n1: ok");
    reload("", "open");
    host.wait_for(&format!("serf run id 2>&1 | grep '{REFUSAL}'"));
    reload(r#""rpc_users": [],"#, "closed");
    expect_job(&host, REFUSAL);
}

#[test]
fn saved_events_and_running_jobs_keep_the_protection_with_which_they_have_arrived() {
    for (first_settings, expected) in [("{}", ""), (KEY, "job\nsaved\n")] {
        let Some(host) = Host::listening() else { return };
        host.install("note", "cat >> /run/noted");
        let script = "read name; touch $name; until [ -e /run/go ]; do sleep 0.05; done; \
                      [ $name = first ] || echo $name | serf as-root note; touch $name.done";
        let handlers =
            ["user:note", "query:note"].map(|filter| format!(r#""{filter}=cd /var/lib/serf; {script}""#));
        host.configure("handler", &format!(r#"{{"event_handlers": [{}]}}"#, handlers.join(",")));
        host.configure("key", first_settings);
        host.start_agent("");
        host.run(": > /run/noted; for name in first saved; do serf event -coalesce=false note $name; done");
        host.run("serf run note job > /dev/null 2>&1 &");
        host.wait_for("ls /var/lib/serf/job && grep -a '^# waiting' /var/lib/serf/snapshot");
        host.run("kill -KILL $(cat /run/agent)");
        host.configure("key", KEY);
        host.wait_for("! serf members");
        host.start_agent("");
        host.run("touch /run/go");
        host.wait_for("ls /var/lib/serf/job.done /var/lib/serf/saved.done");
        assert_eq!(host.run("sort /run/noted"), expected);
        host.run("serf event -coalesce=false note new");
        host.wait_for("grep new /run/noted");
    }
}

#[test]
fn other_agents_of_the_user_affect_only_their_own_handlers() {
    let Some(host) = Host::listening() else { return };
    host.install("id", "id -u");
    let trial = as_user("serf", "serf agent -node=trial -bind=0.0.0.0:8946 -rpc-addr=127.0.0.1:8373");
    host.run(&format!("{trial} > /dev/null 2>&1 &"));
    host.wait_for("serf members -rpc-addr=127.0.0.1:8373");
    let call = call_as("serf", "id");
    assert_eq!(host.outcome(&format!("SERF_EVENT=check {call}")), "0|0|");
    host.install("tags", "echo $SERF_SELF_ROLE $SERF_TAG_A");
    for (mark, expected) in [("SERF_PROTECTED=1", "0|r a|"), ("SERF_PROTECTED=0", "0||"), ("", "0|r a|")] {
        let variables = format!("{mark} SERF_EVENT=check SERF_SELF_ROLE=r SERF_TAG_A=a");
        assert_eq!(host.outcome(&format!("{variables} {}", call_as("serf", "tags"))), expected);
    }
    // HashiCorp's agent gives its handlers such an environment.
    host.expect_refusal(&format!("SERF_EVENT=user {call}"), "sudo serf init");
    assert_eq!(host.outcome("SERF_EVENT=user serf as-root id"), "0|0|");
}

#[test]
fn reset_outlives_the_handler_that_has_begun_it() {
    let Some(host) = Host::listening() else { return };
    host.install("reset", "/usr/local/bin/serf init -reset");
    host.run("rm /etc/serf/key.json");
    host.configure("init", KEY);
    // The reset waits for the `stop` script of the election, which waits for this test. That script also runs when the
    // agent starts, and then has to do nothing.
    host.configure(
        "handler",
        r#"{"event_handlers": ["query:reset=echo $$ > /run/serf/caller; exec serf as-root reset"],
            "leader": {"slow": {"voters": 1, "timeout": "60s", "start": "true",
                "stop": "cd /run/serf; while [ -e caller ] && [ ! -e go ]; do touch stopping; sleep 0.05; done"}}}"#,
    );
    host.run("install -d -o serf /run/serf");
    host.start_agent("");
    host.wait_for("serf leader -self slow");
    host.run("serf query reset > /dev/null 2>&1 &");
    host.wait_for("[ -e /run/serf/stopping ]");
    host.run("kill -KILL $(cat /run/serf/caller)");
    host.wait_for("! pgrep -f '[/]etc/serf/root/reset'");
    host.run("touch /run/serf/go");
    host.wait_for("[ ! -e /etc/serf/init.json ] && [ ! -e /var/lib/serf/snapshot ]");
}

#[test]
fn agent_on_the_loopback_address_does_not_reconnect_to_other_hosts() {
    let Some(hosts) = crate::harness::netns::Hosts::claim(2) else { return };
    let [machine] = crate::harness::virtual_host::boot(&hosts);
    let stranger = hosts.agent("stranger", 2).start();
    machine.run(&format!("echo {} stranger >> /etc/hosts", hosts.ip(2)));
    machine.write("etc/serf/seeds.json", r#"{"reconnect_interval": "100ms", "retry_interval": "100ms"}"#);
    let seed = format!("stranger:{}", stranger.gossip().port());
    machine.run(&format!(
        "serf agent -node=closed -bind=127.0.0.1 -config-dir=/etc/serf -retry-join={seed} > /run/log 2>&1 &"
    ));
    crate::harness::check_throughout(std::time::Duration::from_secs(4), "the agents stay apart", || {
        let members = stranger.ctl(&["members"]).stdout;
        if members.contains("closed") { Err(members) } else { Ok(()) }
    });
    assert!(
        !machine
            .run("serf members; grep 'cannot reach this agent' /run/log > /dev/null")
            .contains("stranger")
    );
}
