//! The section "Switch from keepalived" of the manual, followed as printed.

use super::client::{Client, Traffic};
use super::concerns::Concerns;
use super::expected::max_outage;
use super::site::{CLIENT, Lan, PAIR, Site};
use super::web;
use crate::harness::machine::{stall_since, start_stall_detector};
use crate::harness::netns::AddressHolders;
use crate::harness::notes::note;
use crate::harness::peers::tool;
use crate::harness::virtual_host::examples;
use crate::harness::{check_throughout, serf, soon, wait_until};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

const MASTER: u8 = 1;
const BACKUP: u8 = 2;

/// Stand-ins for the commands of a host with systemd.
const SHELL_FUNCTIONS: &str = r#"sudo() {
    [ "$1" != -u ] || { user=$2; shift 2; set -- setpriv --reuid="$user" env PATH=/usr/local/bin "$@"; }
    "$@"
}
time() { "$@"; }
systemctl() {
    case "$*" in
        'enable --now keepalived') keepalived -f /etc/keepalived.conf -p /run/keepalived.pid ;;
        'disable --now keepalived')
            read pid < /run/keepalived.pid; kill $pid
            timeout 30 sh -c "while [ -e /proc/$pid/exe ]; do sleep 0.05; done" ;;
        *) false ;;
    esac
}"#;

/// Lines of `keepalived.conf` with which nginx serves the client only on the master.
const NOTIFY_LINES: &str =
    "notify_master /etc/keepalived/master.sh\nnotify_backup /etc/keepalived/backup.sh\n";

#[derive(Clone, Copy, PartialEq)]
enum Notify {
    Nothing,
    RootScripts,
}

/// Two hosts on which keepalived and the agents run, while a client uses the address of keepalived.
struct Switch {
    site: Site,
    client: Client,
    holders: AddressHolders,
    config: String,
    try_scripts: String,
    reload: String,
    list_standby: String,
    stop_keepalived: String,
    way_back: String,
}

impl Switch {
    fn prepare(name: &str, notify: Notify) -> Option<Switch> {
        web::require_programs().and(tool("keepalived"))?;
        start_stall_detector();
        let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drills").join(name);
        let site = Site::build(&PAIR, Lan::First, &serf(), logs)?;
        let printed = examples("addresses", "Switch from keepalived (VRRP)");
        let printed: Vec<_> = printed.iter().map(|text| text.replace("10.0.0.", "10.99.0.")).collect();
        let [
            mut old_config,
            mut config,
            try_scripts,
            script_lines,
            reload,
            list_standby,
            stop_keepalived,
            way_back,
        ] = printed.try_into().expect("the section has eight examples");
        if notify == Notify::RootScripts {
            old_config = old_config.replace("track_script", &format!("{NOTIFY_LINES}track_script"));
            config = config.replace(r#""pair""#, &format!(r#"{script_lines}"pair""#));
        }
        let holders = site.hosts.watch_address(site.lan.floating_address());
        let client = Client::start(&site.hosts, CLIENT, site.lan.floating_address(), Traffic::Requests);
        web::start_hosts(&site);
        let switch = Switch {
            site,
            client,
            holders,
            config,
            try_scripts,
            reload,
            list_standby,
            stop_keepalived,
            way_back,
        };
        for host in PAIR {
            web::install_script(&switch.site, host, "/etc/keepalived/master.sh", web::BECOME_PRIMARY);
            web::install_script(&switch.site, host, "/etc/keepalived/backup.sh", web::BECOME_STANDBY);
            switch.site.server(host).write("etc/keepalived.conf", &for_host(host, &old_config));
            switch.run(host, "systemctl enable --now keepalived");
            switch.await_service(MASTER);
        }
        Some(switch)
    }

    fn await_service(&self, host: u8) {
        wait_until(soon(), &format!("n{host} serves the client"), || match self.holders.history().pop() {
            Some(holders) if holders == BTreeSet::from([host]) && self.client.is_served() => Ok(()),
            holders => Err(format!("{holders:?}")),
        });
    }

    fn run(&self, host: u8, commands: &str) -> String {
        self.site.run(host, &format!("{SHELL_FUNCTIONS}\n{commands}"))
    }

    /// Runs each line of an example on the host that its prompt names. The master is the leader after the switch.
    fn follow(&self, example: &str) -> String {
        let run_line = |line: &str| match line.trim().split_once("$ ") {
            Some(("master" | "leader", command)) => self.run(MASTER, command),
            Some(("backup" | "standby", command)) => self.run(BACKUP, command),
            _ => panic!("'{line}' has no known prompt"),
        };
        example.lines().map(run_line).collect()
    }

    fn configure(&self, host: u8, config: &str) {
        self.site.configure(host, "vip.json", &for_host(host, config));
        self.run(host, &self.reload);
    }

    fn check_backup_is_listed(&self) -> Result<(), String> {
        let listed = self.run(BACKUP, &self.list_standby);
        if listed.contains(&format!("n{BACKUP} ")) { Ok(()) } else { Err(listed) }
    }

    fn assert_backup_waits(&self) {
        check_throughout(Duration::from_secs(5), "the backup does not lead", || {
            self.site.server(BACKUP).try_run("! serf leader -self vip").map(drop)
        });
    }

    /// Asserts that no outage since `start` was longer than `expected.md` allows, unless the machine has stalled
    /// (`serf help busy hosts`).
    fn assert_outages_are_short(&self, reason: &str, start: Instant) {
        let outages = self.client.outages_since(start);
        note(&format!("keepalived, {reason}: outages of {outages:.1?}"));
        let is_short = outages.iter().all(|outage| *outage <= max_outage(reason));
        assert!(is_short || stall_since(start).is_some(), "{reason}: {outages:?}");
    }

    /// Asserts that the former master gets the address back for its priority, and that two hosts never had it.
    fn assert_is_complete(&self) {
        wait_until(soon(), "the master leads", || self.site.server(MASTER).try_run("serf leader -self vip"));
        self.await_service(MASTER);
        Concerns::await_healthy(&self.site);
        self.check_single_holder().unwrap();
    }

    /// Checks that the address has never been on two hosts.
    fn check_single_holder(&self) -> Result<(), String> {
        let history = self.holders.history();
        if history.iter().all(|holders| holders.len() < 2) { Ok(()) } else { Err(format!("{history:?}")) }
    }
}

/// Gives the backup a lower priority.
fn for_host(host: u8, text: &str) -> String {
    if host == MASTER { text.into() } else { text.replace("101", "100") }
}

#[test]
fn switch_and_way_back_keep_the_address_on_one_host_and_the_client_served() {
    let Some(switch) = Switch::prepare("keepalived", Notify::RootScripts) else { return };
    let start = Instant::now();
    assert_eq!(switch.follow(&switch.try_scripts), "ok\nok\n");
    for host in [MASTER, BACKUP] {
        switch.configure(host, &switch.config);
    }
    wait_until(soon(), "the backup is listed", || switch.check_backup_is_listed());
    switch.assert_backup_waits();
    // The first `stop` must not have ended the service of keepalived.
    switch.run(MASTER, "test ! -e /run/standby");
    for host in [BACKUP, MASTER] {
        switch.run(host, &switch.stop_keepalived);
    }
    switch.assert_is_complete();
    wait_until(soon(), "only the leader serves", || {
        switch.site.server(BACKUP).try_run("test -e /run/standby")
    });
    switch.assert_outages_are_short("switch", start);

    let start = Instant::now();
    switch.follow(&switch.way_back);
    wait_until(soon(), "the agent has left the election", || {
        switch.site.server(MASTER).try_run("! serf members | grep vip=")
    });
    switch.run(MASTER, "/etc/keepalived/master.sh");
    switch.await_service(MASTER);
    check_throughout(Duration::from_secs(4), "the backup leaves the address to the master", || {
        switch.check_single_holder()
    });
    switch.await_service(MASTER);
    switch.assert_outages_are_short("way back", start);
}

#[test]
fn failing_check_stops_the_switch_before_keepalived_ends() {
    let Some(switch) = Switch::prepare("keepalived-check", Notify::Nothing) else { return };
    for host in [MASTER, BACKUP] {
        switch.configure(host, &switch.config.replace("pgrep nginx", "false"));
    }
    check_throughout(Duration::from_secs(6), "the backup is not listed", || {
        switch.check_backup_is_listed().map_or(Ok(()), |()| Err("it is listed".into()))
    });
    switch.await_service(MASTER);
}

#[test]
fn backup_that_is_switched_first_waits_for_the_master() {
    let Some(switch) = Switch::prepare("keepalived-backup", Notify::Nothing) else { return };
    switch.run(BACKUP, &switch.stop_keepalived);
    switch.configure(BACKUP, &switch.config);
    switch.assert_backup_waits();
    switch.run(MASTER, &switch.stop_keepalived);
    switch.configure(MASTER, &switch.config);
    switch.assert_is_complete();
}

#[test]
fn backup_that_cannot_send_arp_requests_waits_while_the_master_has_the_address() {
    const FOREIGN: &str = "192.0.2.100/24 dev eth0";
    let Some(switch) = Switch::prepare("keepalived-foreign", Notify::Nothing) else { return };
    switch.run(MASTER, &format!("ip addr add {FOREIGN}"));
    for host in [MASTER, BACKUP] {
        switch.configure(host, &switch.config.replace("10.99.0.100/24", FOREIGN));
    }
    wait_until(soon(), "the backup is listed", || switch.check_backup_is_listed());
    switch.assert_backup_waits();
    switch.run(MASTER, &format!("ip addr del {FOREIGN}"));
    wait_until(soon(), "a host leads", || switch.site.server(BACKUP).try_run("serf leader vip"));
}
