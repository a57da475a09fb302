//! `serf init` on virtual hosts, whose service is an init script.

mod faults;
mod links;
mod moves;
mod release;
mod reset;

use crate::harness::netns::Hosts;
use crate::harness::peers::tool;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{soon, wait_until};

const INIT_SCRIPT: &str = r#"#!/bin/sh
if serf leave > /dev/null 2>&1; then while serf info > /dev/null 2>&1; do sleep 0.1; done; fi
[ "$1" = stop ] || exec setsid -f serf agent -config-dir=/etc/serf >> /var/log/serf 2>&1
"#;
const LIST_FILES: &str = "grep -r . /etc/serf /var/lib/serf/keyring* 2> /dev/null || true";

/// Installs the service with the configuration of the packages, and starts it.
fn install<const N: usize>(hosts: &Hosts) -> [Machine; N] {
    let machines = boot(hosts);
    for machine in &machines {
        machine.run("rm -rf /etc/serf/*; mkdir -p /etc/init.d");
        machine.write("etc/serf/agent.json", include_str!("../../scripts/packaging/agent.json"));
        machine.write(
            "etc/serf/web.json",
            r#"{"tags": {"role": "web"}, "checks": {"web": {"script": "true"}}}"#,
        );
        machine.write("etc/init.d/serf", INIT_SCRIPT);
        machine.run("chmod +x /etc/init.d/serf; /etc/init.d/serf start");
        wait_for_members(machine, "", &machine.name);
    }
    machines
}

fn join(machine: &Machine, token: &str) -> Result<String, String> {
    machine.try_run(&format!("printf 'Welcome\\r\\n%s\\r\\n' '{}' | serf init -join", token.trim()))
}

#[track_caller]
fn wait_for_members(machine: &Machine, filter: &str, expected: &str) {
    wait_until(soon(), expected, || {
        let found = machine.try_run(&format!("echo $(serf members -status=alive -format=names {filter})"))?;
        if found.trim() == expected { Ok(()) } else { Err(found) }
    });
}

#[test]
fn three_commands_make_a_cluster_that_survives_restarts_and_its_first_host() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.write("etc/serf/label.json", r#"{"label": "blue"}"#);
    first.write("etc/serf/users.json", r#"{"rpc_users": ["daemon"]}"#);
    first.run("chown 1:2 /var/lib/serf");
    assert!(
        first
            .run("umask 077; serf init")
            .contains("ssh 10.99.0.1 sudo serf init -token | sudo serf init -join")
    );
    assert_eq!(
        first.run("stat -c '%a %u %g' /var/lib/serf/keyring /etc/serf/init.json"),
        "600 1 2\n644 0 0\n"
    );
    first.run("rm /etc/serf/users.json; /etc/init.d/serf restart");
    wait_until(soon(), "rpc_users", || first.try_run("serf info | grep 'has_rpc_users = true'"));
    let token = first.run("serf init -token");
    // The packages of 1.10.0 and earlier set no tags file.
    second.run("sed -i /tags_file/d /etc/serf/agent.json; /etc/init.d/serf restart; serf ready -wait=1m");
    second.run("serf tags -set web=maintenance -set rack=7");
    assert!(join(second, &token).unwrap_err().contains("would end the maintenance of 'web'"));
    let output = second.run(&format!("serf tags -delete web; echo {} | serf init -join 2>&1", token.trim()));
    assert!(
        output.contains("removed the tag 'rack'") && output.contains("Members that are alive: 2"),
        "{output}"
    );
    join(third, &token).unwrap();
    wait_for_members(third, "-tag=role=web", "n1 n2 n3");
    let before = third.run(LIST_FILES);
    join(third, &token).unwrap();
    third.run("serf init; serf info | grep 'encrypted = true'");
    assert_eq!(third.run(LIST_FILES), before);

    third.run("rm /var/lib/serf/keyring");
    assert!(third.try_run("serf init").unwrap_err().contains("/var/lib/serf/keyring is missing"));
    // The cluster still lists this host.
    third.run("/etc/init.d/serf stop; ip addr add 10.99.0.33/24 dev eth0");
    join(third, &token).unwrap();
    let moved = third.try_run(&format!("echo {} | serf init -join -bind=10.99.0.33", token.trim()));
    assert!(moved.unwrap_err().contains("leave out -join"));

    first.run("serf tags -set web=maintenance; /etc/init.d/serf restart");
    wait_for_members(first, "", "n1 n2 n3");
    wait_for_members(second, "-tag=web=maintenance -tag=role=web", "n1");
    [first, second, third].iter().for_each(|machine| drop(machine.run("/etc/init.d/serf stop")));
    [second, third].iter().for_each(|machine| drop(machine.run("/etc/init.d/serf start")));
    wait_for_members(second, "", "n2 n3");
}

#[test]
fn host_that_was_down_during_a_join_is_found_without_the_first_host() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    second.run("/etc/init.d/serf stop");
    join(third, &first.run("serf init -token")).unwrap();
    [first, third].iter().for_each(|machine| drop(machine.run("/etc/init.d/serf stop")));
    second.run("/etc/init.d/serf start");
    wait_for_members(second, "", "n2");
    third.run("/etc/init.d/serf start");
    wait_for_members(second, "", "n2 n3");
}

#[test]
fn host_that_has_missed_a_key_change_gives_no_token() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    second.run("/etc/init.d/serf stop");
    first.run(
        "serf keygen > /etc/new; serf keys -install=- < /etc/new; serf keys -expect=1 -use=- < /etc/new",
    );
    assert!(first.try_run("echo | serf keys -remove=-").unwrap_err().contains("contains no key"));
    second.run("/etc/init.d/serf start");
    wait_for_members(second, "", "n2");
    for command in ["serf init -token", "/etc/init.d/serf stop; serf init"] {
        assert!(second.try_run(command).unwrap_err().contains("This host is alone, because"));
    }
    // The same holds if the seed is a host name.
    second.run("echo 10.99.0.1 seed >> /etc/hosts; sed -i 's/10.99.0.1:7946/seed/' /etc/serf/init.json");
    second.run("grep seed /etc/serf/init.json");
    let why = second.try_run("serf init -token").unwrap_err();
    assert!(why.contains("run 'serf init -reset' and then 'serf init -join'"), "{why}");
    second.run("serf init -reset");
    join(second, &first.run("serf init -token")).unwrap();
    wait_for_members(first, "", "n1 n2");
}

#[test]
fn lone_host_whose_seeds_cannot_be_resolved_gives_no_token() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    machine.run("serf init");
    machine.write("etc/serf/seeds.json", r#"{"retry_join": ["seed.invalid"]}"#);
    assert!(machine.try_run("serf init -token").unwrap_err().contains("none of its seeds can be resolved"));
    // A first host may be its own seed.
    machine.run("echo 10.99.0.1 seed.invalid >> /etc/hosts; serf init -token");
}

#[test]
fn name_conflict_is_reported_as_such_whatever_the_name_is() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    for machine in [first, second] {
        machine.run("hostname decrypt-1");
    }
    first.run("serf init");
    let why = join(second, &first.run("serf init -token")).unwrap_err();
    assert!(why.contains("the name 'decrypt-1' belongs to the member at 10.99.0.1:7946"), "{why}");
}

#[test]
fn first_host_with_a_new_address_finds_the_others_after_a_restart_of_all() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    first.run("ip addr add 10.99.0.11/24 dev eth0; serf init -bind=10.99.0.11");
    [second, first]
        .iter()
        .for_each(|machine| drop(machine.run("/etc/init.d/serf stop; rm /var/lib/serf/snapshot")));
    [second, first].iter().for_each(|machine| drop(machine.run("/etc/init.d/serf start")));
    wait_for_members(second, "", "n1 n2");
}

#[test]
fn of_two_hosts_that_join_with_one_name_only_one_succeeds() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.run("serf init");
    let token = first.run("serf init -token");
    // The restart of the third host waits until the second one has passed its checks, and has joined.
    third.run("hostname n2; sed -i '1a touch /etc/waits; until [ -e /etc/goes ]; do sleep 0.1; done' /etc/init.d/serf");
    let before = third.run(LIST_FILES);
    let late = std::thread::scope(|scope| {
        let late = scope.spawn(|| join(third, &token));
        wait_until(soon(), "the checks", || third.try_run("test -e /etc/waits"));
        let early = join(second, &token);
        third.run("touch /etc/goes");
        early.unwrap();
        late.join().unwrap()
    });
    assert!(late.unwrap_err().contains("the name 'n2' belongs to the member at 10.99.0.2"));
    assert_eq!(third.run(LIST_FILES), before);
    wait_until(soon(), "the winner", || first.try_run("serf members | grep 'n2 *10.99.0.2:7946 *alive'"));
}

#[test]
fn failed_join_restores_the_snapshot() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, with_snapshot, without_snapshot] = &install(&hosts);
    first.run("serf init");
    with_snapshot.run("echo '# earlier content' >> /var/lib/serf/snapshot");
    without_snapshot.write("etc/serf/agent.json", r#"{"bind": "127.0.0.1"}"#);
    without_snapshot.run("/etc/init.d/serf restart; rm /var/lib/serf/snapshot");
    wait_for_members(without_snapshot, "", "n3");
    // The next restart fails, but only after the agent has joined.
    let failing_script = r#"#!/bin/sh
        /etc/init.d/working "$1"
        rm /etc/fails 2> /dev/null || exit 0
        until grep -qs 'alive: n1' /var/lib/serf/snapshot; do sleep 0.1; done
        exit 1"#;
    for machine in [with_snapshot, without_snapshot] {
        machine.run("cp -p /etc/init.d/serf /etc/init.d/working; touch /etc/fails");
        machine.write("etc/init.d/serf", failing_script);
        let why = join(machine, &first.run("serf init -token")).unwrap_err();
        assert!(why.contains("The previous files have been restored"), "{why}");
        wait_for_members(machine, "", &machine.name);
    }
    let snapshot = with_snapshot.run("cat /var/lib/serf/snapshot");
    assert!(snapshot.contains("# earlier content") && !snapshot.contains("n1"), "{snapshot}");
    without_snapshot.run("test ! -e /var/lib/serf/snapshot");
    assert!(with_snapshot.run("serf init").contains("Created a new cluster"));
}

#[test]
fn new_address_that_the_others_cannot_reach_is_taken_back() {
    let (Some(_), Some(hosts)) = (tool("nft"), Hosts::claim(2)) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    let before = second.run(LIST_FILES);
    second.run("nft 'table ip t { chain c { type filter hook input priority 0; th dport 8000 drop; }; }'");
    let why = second.try_run("serf init -bind=10.99.0.2:8000").unwrap_err();
    assert!(why.contains("No other member reaches") && why.contains("profile wan"), "{why}");
    assert_eq!(second.run(LIST_FILES), before);
}

#[test]
fn new_address_needs_the_confirmation_of_another_member() {
    let Some(hosts) = Hosts::claim(2) else { return };
    let [first, second] = &install(&hosts);
    first.run("serf init");
    join(second, &first.run("serf init -token")).unwrap();
    [first, second].iter().for_each(|machine| drop(machine.run("/etc/init.d/serf stop")));
    second.run("ip addr del 10.99.0.2/24 dev eth0; ip addr add 10.99.0.22/24 dev eth0");
    assert!(second.try_run("serf init").unwrap_err().contains("Pass the right one with -bind"));
    let before = second.run(LIST_FILES);
    second.run("serf init -bind=10.99.0.22 & until serf members; do sleep 0.1; done; kill $!; ! wait $!");
    assert_eq!(second.run(LIST_FILES), before);
    assert!(second.try_run("serf init -bind=10.99.0.22").unwrap_err().contains("finds no other member"));
}

#[test]
fn state_of_an_openwrt_host_is_not_read_as_configuration() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    machine.run(
        "touch /etc/openwrt_release; serf init; serf tags -set web=maintenance; /etc/init.d/serf restart",
    );
    wait_for_members(machine, "-tag=web=maintenance", "n1");
    machine.run("test -s /etc/serf/keyring");
}

#[test]
fn token_from_before_any_step_of_a_key_change_is_refused() {
    let Some(hosts) = Hosts::claim(3) else { return };
    let [first, second, third] = &install(&hosts);
    first.run("serf init");
    let old = first.run("tr -d '[]\" \\n' < /var/lib/serf/keyring");
    let new = first.run("serf keygen");
    let before = third.run(LIST_FILES);
    for step in [format!("-install={new}"), format!("-use={new}"), format!("-remove={old}")] {
        let old_token = first.run("serf init -token");
        first.run(&format!("serf keys {step}"));
        assert!(join(third, &old_token).unwrap_err().contains("get a new token.\nNothing has been changed"));
        join(second, &first.run("serf init -token")).unwrap();
    }
    assert_eq!(third.run(LIST_FILES), before);

    // A member of one group does not report that it has joined another one, which it cannot reach.
    let token = first.run("serf init -token");
    join(third, &token).unwrap();
    first.run("/etc/init.d/serf stop");
    assert!(join(second, &token).unwrap_err().contains("is refused"));

    second.write("etc/serf/nat.json", r#"{"advertise": "10.99.0.2"}"#);
    let moved = second.try_run("ip addr add 10.99.0.22/24 dev eth0; serf init -bind=10.99.0.22");
    assert!(moved.unwrap_err().contains("still announces 10.99.0.2:7946"));
    assert!(second.try_run("serf init -bind=10.99.0.2:8000").unwrap_err().contains("still announces"));
}

#[test]
fn refused_host_names_the_cause_and_changes_nothing() {
    let (Some(_), Some(hosts)) = (tool("nft"), Hosts::claim(2)) else { return };
    let [first, second] = &install(&hosts);
    first.run("ip addr add 10.7.0.1/24 dev eth0");
    assert!(first.try_run("serf init").unwrap_err().contains("serf init -bind=10.7.0.1"));
    assert!(
        first.try_run("serf init -bind=10.99.0.9").unwrap_err().contains("is not an address of this host")
    );
    assert!(first.try_run("serf init -token").unwrap_err().contains("has no key"));
    first.run("serf init -bind=10.99.0.1");
    let token = first.run("serf init -token");
    let before = second.run(LIST_FILES);
    let refuse = |token: &str, expected: &str| {
        let why = join(second, token).unwrap_err();
        assert!(why.contains(expected), "{why}");
        assert_eq!(second.run(LIST_FILES), before);
        why
    };
    refuse("", "contains no token");
    refuse(&token[..token.len() - 6], "incomplete or damaged");
    assert!(second.try_run("serf init -join serf1:AAAA").unwrap_err().contains("from standard input"));
    second.run("hostname n1");
    refuse(&token, "the name 'n1' belongs to the member at 10.99.0.1:7946");
    second.run("hostname n2");
    // ufw drops packets, and firewalld rejects them.
    let reject = "reject with icmp type admin-prohibited";
    for (machine, from, protocol, verdict) in [
        (first, 2, "tcp", "drop"),
        (first, 2, "tcp", reject),
        (first, 2, "udp", "drop"),
        (second, 1, "tcp", "drop"),
        (second, 1, "udp", "drop"),
    ] {
        machine.run(&format!("nft 'table ip t {{ chain c {{ type filter hook input priority 0; {protocol} dport 7946 {verdict}; }}; }}'"));
        let why = refuse(
            &token,
            &format!(
                "'ufw allow from 10.99.0.{from} to any port 7946 proto {protocol}', or for firewalld with \
                 'firewall-cmd --permanent --add-port=7946/tcp --add-port=7946/udp' and 'firewall-cmd --reload'"
            ),
        );
        assert!(verdict == reject || why.contains("too slow"), "{why}");
        machine.run("nft delete table ip t");
    }
    assert_eq!(first.run("serf members -format=names"), "n1\n");

    // A host that already has the key is checked as well.
    second.write(
        "etc/serf/key.json",
        &format!(r#"{{"encrypt_key": {}}}"#, first.run("tr -d '[] \\n' < /var/lib/serf/keyring")),
    );
    second.run("hostname n1; /etc/init.d/serf restart");
    // The service's script can stop the agent only after it has begun to listen.
    wait_for_members(second, "", "n1");
    assert!(join(second, &token).unwrap_err().contains("belongs to the member"));
    second.run("/etc/init.d/serf stop; hostname n2; rm /etc/serf/key.json /var/lib/serf/snapshot; serf init");
    let key = second.run("cat /var/lib/serf/keyring");
    let why = join(second, &token).unwrap_err();
    assert!(why.contains("never replaces a key") && why.contains("run 'serf init -reset'"), "{why}");
    assert_eq!(second.run("cat /var/lib/serf/keyring"), key);
    second.run("serf init -reset");
    join(second, &token).unwrap();
}

#[test]
fn agent_that_the_service_has_not_restarted_is_no_success() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    machine.run("serf init; until serf info | grep 'uptime = [2-9]'; do sleep 0.1; done");
    machine.write("etc/init.d/serf", "#!/bin/sh");
    machine.write("etc/serf/log.json", r#"{"log_level": "debug"}"#);
    assert!(machine.try_run("serf init").unwrap_err().contains("the service has not restarted"));
}

#[test]
fn existing_agent_is_neither_cut_off_nor_left_down() {
    let Some(hosts) = Hosts::claim(1) else { return };
    let [machine] = &install(&hosts);
    let refuse = |expected: &str| {
        let before = machine.run(LIST_FILES);
        let why = machine.try_run("serf init").unwrap_err();
        assert!(why.contains(expected), "{why}");
        assert_eq!(machine.run(LIST_FILES), before);
    };
    machine.run("SERF_ENCRYPT_KEY=$(serf keygen) /etc/init.d/serf restart");
    wait_for_members(machine, "", "n1");
    refuse("has a key that is not in /etc/serf");
    machine.run("/etc/init.d/serf stop");
    machine.write("etc/serf/cluster.json", r#"{"bind": "10.99.0.1", "retry_join": ["10.99.0.2"]}"#);
    refuse("belongs to a cluster without encryption");
    machine.write("etc/serf/cluster.json", r#"{"encrypt_verify_incoming": false}"#);
    refuse("would work without the key");
    machine.write("etc/serf/cluster.json", r#"{"keyring_file": "keyring"}"#);
    refuse("an absolute path");
    machine.run("rm /etc/serf/cluster.json");
    assert!(machine.try_run("SERF_ENCRYPT_KEY=$(serf keygen) serf init").unwrap_err().contains("Unset"));
    machine.write("etc/init.d/serf", "#!/bin/sh\nexit 1");
    refuse("The previous files have been restored");
    // The service reads only one of the files, which lacks `rpc_users`.
    machine.write(
        "etc/init.d/serf",
        &INIT_SCRIPT.replace("-config-dir=/etc/serf", "-config-file=/etc/serf/z.json"),
    );
    machine
        .run(r#"echo "{\"bind\": \"10.99.0.1\", \"encrypt_key\": \"$(serf keygen)\"}" > /etc/serf/z.json"#);
    refuse("does not use the settings");
    wait_for_members(machine, "", "n1");
    machine.run("/etc/init.d/serf stop; rm /etc/init.d/serf /etc/serf/z.json");
    for _ in 0..10 {
        machine.run("rm -f /etc/serf/init.json /var/lib/serf/keyring; serf init & serf init & wait; ls /etc/serf/init.json /var/lib/serf/keyring");
    }
}
