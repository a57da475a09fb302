//! Slow tests of a repeated `serf init` and of `serf init -reset`, on hosts that have a cluster.

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::{soon, wait_until};
use crate::init::faults::count_starts;
use crate::init::reset::{IS_CLOSED, RESET, record_disabling};
use crate::init::{install, join, wait_for_members};

#[test]
fn former_name_of_a_host_is_no_seed() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    wait_until(soon(), "the snapshot", || first.try_run("grep 'alive: n1' /var/lib/serf/snapshot"));
    first.run("hostname web-1; serf init");
    assert!(!first.run("cat /etc/serf/init.json").contains("127.0.0.1"));
    first.run("serf info | grep 'has_seeds = false'");
    join(second, &first.run("serf init -token")).unwrap();
    assert_eq!(second.run("serf members -format=names"), "n2\nweb-1\n");

    // A seed that is the host itself must not hide that the host has missed a change of the key.
    wait_until(soon(), "the snapshot", || first.try_run("grep 'alive: n2' /var/lib/serf/snapshot"));
    first.write("etc/serf/seed.json", r#"{"retry_join": ["127.0.0.1:7946"]}"#);
    first.run("/etc/init.d/serf stop");
    second.run(
        "serf keygen > /etc/new; serf keys -install=- < /etc/new; serf keys -expect=1 -use=- < /etc/new",
    );
    first.run("/etc/init.d/serf start");
    wait_for_members(first, "", "web-1");
    assert!(first.try_run("serf init -token").unwrap_err().contains("This host is alone, because"));
}

#[test]
fn repeated_call_restarts_only_an_agent_with_other_settings_or_keys() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.run("serf init");
    let token = first.run("serf init -token");
    join(second, &token).unwrap();
    // The seeds of the second host lack this member.
    join(third, &token).unwrap();
    let starts = count_starts(second);
    second.run("serf init");
    assert!(join(second, &token).unwrap().contains("Nothing has been changed"));
    assert_eq!(count_starts(second), starts);

    let reload = |settings: &str, logged: &str| {
        second.write("etc/serf/more.json", settings);
        second.run("kill -HUP $(grep -o '[0-9]*)' /var/lib/serf/snapshot.lock | tr -d ')')");
        wait_until(soon(), logged, || second.try_run(&format!("grep '{logged}' /var/log/serf")));
    };
    reload(r#"{"tags": {"rack": "7"}}"#, "changed: tags");
    second.run("serf init");
    assert_eq!(count_starts(second), starts);
    reload(r#"{"tags": {"rack": "7"}, "reconnect_interval": "9s"}"#, "after a restart");
    second.run("serf init");
    assert_eq!(count_starts(second), starts + 1);
}

#[test]
fn reachability_names_the_silent_member_and_blames_no_address_translation() {
    let (Some(_), Some(hosts)) = (tool("nft"), Hosts::claim(2)) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    // This is a container whose port is published only for TCP.
    second.run("nft 'table ip t { chain c { type filter hook input priority 0; udp dport 7946 drop; }; }'");
    second.run("nft 'table ip t { chain o { type filter hook output priority 0; udp dport 7946 drop; }; }'");
    let why = first.try_run("serf reachability").unwrap_err();
    assert!(why.contains("'n2' announces 10.99.0.2:7946") && !why.contains("translation"), "{why}");
}

#[test]
fn temporary_ipv6_address_is_not_written() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("ip addr add fd99::1/64 dev eth0 nodad; serf init -bind=fd99::1");
    second.run(
        "cd /proc/sys/net/ipv6/conf/eth0; echo 0 > accept_dad; echo 2 > use_tempaddr
        ip addr add fd99::2/64 dev eth0 mngtmpaddr nodad",
    );
    wait_until(soon(), "the kernel prefers the temporary address", || {
        second.try_run("ip route get fd99::1 | grep 'src fd99::' | grep -v 'src fd99::2 '")
    });
    join(second, &first.run("serf init -token")).unwrap();
    let settings = second.run("cat /etc/serf/init.json");
    assert!(settings.contains("[fd99::2]:7946"), "{settings}");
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
    assert_eq!(first.run("cat /var/log/disabled; ls -A /var/lib/serf"), "serf disable\ndisabled-by-reset\n");
    assert_eq!(first.run("echo $(ls -A /etc/serf)"), "agent.json db.json run.json seeds.json web.json\n");
    for machine in [second, third] {
        wait_until(soon(), "the host is forgotten", || {
            let names = machine.try_run("serf members -format=names")?;
            if names == "n2\nn3\n" { Ok(()) } else { Err(names) }
        });
    }
    second.run("serf leader -wait=20s db");

    first.run("rm /etc/serf/seeds.json");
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
    second.run(IS_CLOSED);
    assert!(!second.run("cat /var/lib/serf/snapshot").contains("n1"));

    record_disabling(first);
    first.write("etc/serf/broken.json", "{");
    let output = first.try_run(RESET).unwrap_err();
    assert!(output.contains("Error in '/etc/serf/broken.json'"), "{output}");
    assert_eq!(first.run("cat /var/log/disabled; ls -A /var/lib/serf"), "serf disable\ndisabled-by-reset\n");
    // Only a running agent shows the flags of the service.
    let output = first.run(&format!("rm /etc/serf/broken.json; {RESET}"));
    assert!(output.contains("flags of the service are unknown"), "{output}");
    assert!(first.try_run("serf info").is_err());
}

#[test]
fn retired_host_with_a_cluster_of_its_own_blocks_no_command() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    join(third, &first.run("serf init -token")).unwrap();
    let token = first.run("serf init -token");
    first.run(&format!("{RESET}; serf init"));
    wait_for_members(second, "", "n2 n3");
    assert!(join(second, &token).unwrap().contains("Nothing has been changed"));

    // One of the two retired hosts is a seed of the remaining one.
    third.run(&format!("{RESET}; serf init"));
    wait_for_members(second, "", "n2");
    wait_until(soon(), "the snapshot", || second.try_run("grep 'pruned: bjM=' /var/lib/serf/snapshot"));
    second.run("serf init; serf init -token");
}

#[test]
fn member_is_not_restarted_with_a_name_or_a_label_that_its_cluster_refuses() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    let starts = count_starts(second);
    for settings in [r#"{"node_name": "n1"}"#, r#"{"label": "blue"}"#] {
        second.write("etc/serf/more.json", settings);
        let why = second.try_run("serf init").unwrap_err();
        assert!(why.contains("could not join again"), "{why}");
    }
    assert_eq!(count_starts(second), starts);
}

#[test]
fn reset_of_a_clone_leaves_the_original_in_its_cluster() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, original, clone] = &install(&hosts);
    first.run("serf init");
    join(original, &first.run("serf init -token")).unwrap();
    clone.run("/etc/init.d/serf stop; hostname n2; rm /var/lib/serf/snapshot");
    clone.write("etc/serf/init.json", &original.run("sed s/10.99.0.2:/10.99.0.3:/ /etc/serf/init.json"));
    clone.run(&format!("echo '{}' > /var/lib/serf/keyring", original.run("cat /var/lib/serf/keyring")));
    clone.run("/etc/init.d/serf start");
    wait_for_members(clone, "-name=n1", "n1");

    let output = clone.run(RESET);
    assert!(
        output.contains("belongs to the member at 10.99.0.2:7946") && !output.contains("force-leave"),
        "{output}"
    );
    clone.run(IS_CLOSED);
    assert!(!first.run("cat /var/log/serf").contains("EventMemberLeave: n2"));
}
