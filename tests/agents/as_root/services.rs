//! The start of the listener on hosts without systemd.

use super::{Host, call_as};
use crate::harness::peers::tool;

/// Boots a host that has the init script of the packages as `/etc/service`.
fn boot_with_init_script() -> Option<Host> {
    let host = tool("start-stop-daemon").and_then(|_| Host::boot())?;
    let script = include_str!("../../../scripts/packaging/serf.init").replace("@BIN@", "/usr/local/bin");
    host.machine.write("etc/service", &script);
    host.run("echo serf:x:64990: >> /etc/group");
    Some(host)
}

#[test]
fn init_script_runs_the_listener_for_the_first_and_the_last_script() {
    let Some(host) = boot_with_init_script() else { return };
    host.install("start", "touch /run/leading");
    host.install("stop", "rm -f /run/leading; touch /run/stopped");
    host.configure(
        "leader",
        r#"{"leader": {"one": {"voters": 1, "start": "serf as-root start", "stop": "serf as-root stop"}}}"#,
    );
    host.run("env --default-signal sh /etc/service start");
    host.wait_for("ls /run/stopped /run/leading");
    // A second start replaces the listener, even a frozen one, and keeps no lock of its caller.
    host.run("old=$(pgrep -f '^/usr/local/bin/serf as-root -listen'); kill -STOP $old; echo $old > /run/old");
    host.run("flock /run/job sh /etc/service start");
    host.wait_for("flock -n /run/job true");
    host.wait_for(&format!("timeout 1 {}", call_as("serf", "start")));
    host.run("kill -CONT $(cat /run/old)");
    host.wait_for("! grep -q as-root /proc/$(cat /run/old)/cmdline");
    host.run("sh /etc/service stop; [ ! -e /run/leading ]");
    host.wait_for("! pgrep -f '^/usr/local/bin/serf as-root'");
}

mod release {
    use super::*;
    use crate::harness::check_throughout;
    use serf::election::DEFAULT_SCRIPT_LIMIT;

    #[test]
    fn init_script_finishes_a_restart_that_a_handler_has_begun() {
        let Some(host) = boot_with_init_script() else { return };
        host.install("restart", "env --default-signal sh /etc/service restart");
        host.configure("handler", r#"{"event_handlers": ["query:restart=serf as-root restart"]}"#);
        host.run("env --default-signal sh /etc/service start");
        host.wait_for("serf members");
        // The agent may stop before the query has ended.
        host.run("cp /run/serf.pid /run/old; serf query -timeout=1s restart || true");
        host.wait_for("[ -s /run/serf.pid ] && ! cmp /run/serf.pid /run/old && serf members");
    }

    #[test]
    fn init_script_waits_for_a_slow_stop() {
        let Some(host) = boot_with_init_script() else { return };
        host.install("start", "touch /run/leading");
        host.install("stop", "[ ! -e /run/leading ] || sleep 20; rm -f /run/leading");
        host.configure(
            "leader",
            r#"{"leader": {"one": {"voters": 1, "start": "serf as-root start", "stop": "serf as-root stop"}}}"#,
        );
        host.run("env --default-signal sh /etc/service start");
        host.wait_for("serf leader one");
        host.run("sh /etc/service stop; [ ! -e /run/leading ]");
    }

    #[test]
    fn listener_survives_a_lack_of_files_and_lingers_after_sigterm() {
        let Some(host) = tool("prlimit").and_then(|_| Host::listening()) else { return };
        host.install("id", "id -u");
        let call = call_as("serf", "id");
        let outcome = host.outcome(&format!(
            "listener=$(cat /run/listener); prlimit --pid $listener --nofile=3:
             {call} & caller=$!
             until grep -q 'Error accepting' /run/calls; do kill -0 $caller || exit; sleep 0.05; done
             prlimit --pid $listener --nofile=100:; wait $caller"
        ));
        assert_eq!(outcome, "0|0|");
        host.run("kill $(cat /run/listener)");
        let is_listening = "grep -q as-root /proc/$(cat /run/listener)/cmdline";
        // A `stop` script may call the listener at any time until its time limit.
        check_throughout(DEFAULT_SCRIPT_LIMIT, "the listener lingers", || {
            host.machine.try_run(is_listening).map(drop)
        });
        assert_eq!(host.outcome(&call), "0|0|");
        host.wait_for(&format!("! {is_listening}"));
    }

    #[test]
    fn caller_waits_for_the_listener_for_a_limited_time() {
        let Some(host) = Host::boot() else { return };
        host.install("id", "id -u");
        let call = call_as("serf", "id");
        host.expect_refusal(&call, "'serf as-root -listen -user=serf'");
        let late_listener = format!(
            "{call} & caller=$!
             until grep -q nanosleep /proc/$caller/wchan; do kill -0 $caller || exit; done
             serf as-root -listen > /dev/null 2>&1 &
             wait $caller"
        );
        assert_eq!(host.outcome(&late_listener), "0|0|");
    }
}
