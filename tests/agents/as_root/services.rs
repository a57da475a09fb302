//! The start of the listener on hosts without systemd.

use super::{Host, call_as};
use crate::harness::peers::tool;

#[test]
fn init_script_runs_the_listener_for_the_first_and_the_last_script() {
    let Some(host) = tool("start-stop-daemon").and_then(|_| Host::boot()) else { return };
    let script = include_str!("../../../scripts/packaging/serf.init").replace("@BIN@", "/usr/local/bin");
    host.machine.write("etc/service", &script);
    host.run("sed -i '/^_\\?serf:/d' /etc/group; sed -i '/^_serf:/d' /etc/passwd; echo serf:x:64990: >> /etc/group");
    host.run("rm -f /etc/default/serf");
    host.install("start", "touch /run/leading");
    host.install("stop", "rm -f /run/leading; touch /run/stopped");
    host.configure(
        "leader",
        r#"{"leader": {"one": {"voters": 1, "start": "serf as-root start", "stop": "serf as-root stop"}}}"#,
    );
    host.run("env --default-signal sh /etc/service start");
    host.wait_for("ls /run/stopped /run/leading");
    assert_eq!(host.outcome("serf as-root -listen"), "0||", "a second listener is no error");
    host.run("sh /etc/service stop; [ ! -e /run/leading ]");
    host.wait_for("! pgrep -f '^/usr/local/bin/serf as-root'");
}

mod release {
    use super::*;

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
