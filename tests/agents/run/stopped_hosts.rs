//! Hosts that are shut down, and an agent that has not found its cluster. Neither may pass for a success.

use super::{run, wait_for_all};
use crate::harness::{Agent, Network, RunningCommand, Scratch, check_statuses, serf, soon, wait_until};
use crate::http::send;
use std::net::SocketAddr;

#[test]
fn only_a_host_that_will_return_is_missed_by_runs_and_by_the_status() {
    for (settings, signal, is_missed) in [
        (r#"{"rejoin_after_leave": true}"#, Some("INT"), true),
        (r#"{"rejoin_after_leave": true, "leave_on_terminate": true}"#, Some("TERM"), true),
        (r#"{"rejoin_after_leave": true}"#, None, false),
        ("{}", Some("INT"), false),
    ] {
        let net = Network::claim();
        let scratch = Scratch::new("stopped-host");
        let handler = "-event-handler=query:deploy=true";
        let http_addr = SocketAddr::new(net.ip(1).into(), 7374);
        let web = net.agent("web", 1).flag(handler).flag(format!("-http-addr={http_addr}")).start();
        let snapshot = format!("-snapshot={}", scratch.path().join("snapshot").display());
        let db = net.agent("db", 2).flag(handler).flag("-check=postgres=true").flag(snapshot);
        let mut agents = [web, db.settings(&scratch, settings).join(net.gossip(1)).start()];
        let status = |agent: &Agent| agent.ctl(&["status"]);
        wait_until(soon(), "the check passes", || {
            Some(status(&agents[0]).stdout)
                .filter(|text| text.contains("passes on 1 of 1"))
                .ok_or(String::new())
        });
        match signal {
            Some(signal) => agents[1].send_signal(signal),
            None => _ = agents[1].ctl(&["leave"]).expect_success(),
        }
        agents[1].wait_exit(soon());
        wait_until(soon(), "db has left", || check_statuses(&[&agents[0]], &[("db", "left")]));

        let case = format!("{settings}, {signal:?}");
        let deploy = run(&agents[0], "deploy");
        let report = status(&agents[0]);
        assert_eq!([deploy.code(), report.code()], [Some(is_missed.into()); 2], "{case}: {deploy}{report}");
        if !is_missed {
            continue;
        }
        assert!(deploy.stdout.starts_with("web: ok\ndb: down\n"), "{deploy}");
        assert!(
            deploy.stderr.contains("force-leave -prune") && deploy.stderr.contains("-status=alive"),
            "{deploy}"
        );
        assert!(report.stdout.contains(" ago, and no member provides postgres. If it will not"), "{report}");
        run(&agents[0], "-status=alive deploy").expect_success();

        // Alerts allow time for a reboot.
        let watch =
            RunningCommand::watch(&serf(), &["status", "-watch", &format!("-rpc-addr={}", agents[0].rpc())]);
        wait_until(soon(), "the watch has no concern", || watch.shows("Nothing needs attention"));
        let metrics = send(http_addr, "GET /metrics HTTP/1.0\r\n\r\n");
        assert!(metrics.contains("serf_concerns{kind=\"stopped-member\"} 0\n"), "{metrics}");

        if signal == Some("INT") {
            agents[1] = agents[1].spec().clone().start();
            wait_for_all(&agents);
            // The mark of the earlier stop must not outlast the return.
            agents[1].ctl(&["leave"]).expect_success();
        } else {
            assert!(agents[0].ctl(&["force-leave", "db"]).stderr.contains("until you add -prune"));
            agents[0].ctl(&["force-leave", "-prune", "db"]).expect_success();
        }
        wait_until(soon(), "db is no longer missed", || {
            let deploy = run(&agents[0], "deploy");
            if deploy.code() == Some(0) { Ok(()) } else { Err(deploy.to_string()) }
        });
        status(&agents[0]).expect_success();
    }
}

#[test]
fn agent_that_awaits_its_first_join_runs_only_on_named_members() {
    let net = Network::claim();
    let lone = net.agent("lone", 1).flag(format!("-retry-join={}", net.gossip(9)));
    let lone = lone.flag("-event-handler=query:deploy=true").start();
    let refusal = run(&lone, "deploy").expect_failure();
    assert!(refusal.contains("has not joined its cluster yet") && refusal.contains("-node"), "{refusal}");
    run(&lone, "-node=lone deploy").expect_success();
}
