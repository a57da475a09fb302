//! `serf init -reset`.

use super::{LIST_FILES, install, join, wait_for_members};
use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::Machine;
use crate::harness::{soon, wait_until};

const RESET: &str = "serf init -reset < /dev/null 2>&1";
const IS_CLOSED: &str = "serf members | grep '127.0.0.1:7946 *alive'; serf info | grep 'encrypted = false'";

/// Replaces the program that disables an init script with one that records its calls.
fn record_disabling(machine: &Machine) {
    machine.write("bin/update-rc.d", "#!/bin/sh\necho \"$@\" >> /var/log/disabled\n");
    machine.run(&format!("chmod +x {}/bin/update-rc.d", machine.files.path().display()));
}

#[test]
fn retired_leader_hands_over_is_forgotten_and_can_join_again() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    let election = |priority: u8| {
        let stop = "touch /var/log/stopped";
        format!(
            r#"{{"leader": {{"db": {{"voters": 3, "priority": {priority}, "start": "", "stop": "{stop}"}}}}}}"#
        )
    };
    first.write("etc/serf/db.json", &election(1));
    first.write("etc/serf/run.json", r#"{"event_handlers": ["query:hello=true"]}"#);
    first.run("serf init");
    for machine in [second, third] {
        machine.write("etc/serf/db.json", &election(0));
        join(machine, &first.run("serf init -token")).unwrap();
    }
    wait_for_members(second, "-tag=db=active", "n1");
    first.run("serf tags -set rack=7; serf run -node=n1 hello; rm -f /var/log/stopped");
    // The service does not start this time, so that every file that is left shows.
    record_disabling(first);
    first.write("etc/serf/seeds.json", r#"{"retry_join": ["10.99.0.2"]}"#);

    let output = first.run(RESET);
    for expected in [
        "voter in the election 'db'",
        "Replace 10.99.0.1:7946 in their 'retry_join'",
        "has asked the other members to forget it",
        "join again, because of '/etc/serf/seeds.json', line 1",
        "stopped and disabled",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    first.run("test -e /var/log/stopped; ! serf info");
    assert_eq!(first.run("cat /var/log/disabled; ls -A /var/lib/serf"), "serf disable\n");
    assert_eq!(first.run("echo $(ls -A /etc/serf)"), "agent.json db.json run.json seeds.json web.json\n");
    for machine in [second, third] {
        wait_until(soon(), "the host is forgotten", || {
            let names = machine.try_run("serf members -format=names")?;
            if names == "n2\nn3\n" { Ok(()) } else { Err(names) }
        });
    }
    second.run("serf leader -wait=20s db");

    first.run("rm /etc/serf/seeds.json");
    first.run(RESET);
    first.run(IS_CLOSED);
    join(first, &second.run("serf init -token")).unwrap();
    wait_for_members(third, "", "n1 n2 n3");
}

#[test]
fn host_without_its_cluster_or_with_a_broken_file_is_reset() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    first.run("/etc/init.d/serf stop");
    wait_for_members(second, "", "n2");

    let output = second.run(RESET);
    assert!(output.contains("could not ask") && output.contains("serf force-leave -prune n2"), "{output}");
    assert!(!output.contains("Warning"), "{output}");
    second.run(IS_CLOSED);
    assert!(!second.run("cat /var/lib/serf/snapshot").contains("n1"));

    record_disabling(first);
    first.write("etc/serf/broken.json", "{");
    let output = first.run(RESET);
    assert!(output.contains("would not start. Error in '/etc/serf/broken.json'"), "{output}");
    assert_eq!(first.run("cat /var/log/disabled; ls -A /var/lib/serf"), "serf disable\n");
}

#[test]
fn user_at_a_terminal_is_asked_first() {
    let (Some(_), Some(hosts)) = (tool("script"), Hosts::claim(1)) else { return };
    let [machine] = &install(&hosts);
    machine.run("serf init");
    let before = machine.run(LIST_FILES);
    let answer = |text| machine.try_run(&format!("echo {text} | script -qec 'serf init -reset' /dev/null"));
    assert!(answer("").unwrap_err().contains("Nothing has been changed"));
    assert_eq!(machine.run(LIST_FILES), before);
    answer("y").unwrap();
    machine.run(IS_CLOSED);
}
