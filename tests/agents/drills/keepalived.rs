//! The section "Switch from keepalived" of the manual, followed as printed.

use super::client::Client;
use super::concerns::Concerns;
use super::setups::init_cluster;
use super::site::{CLIENT, Lan, PAIR, Site};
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
const SHELL_FUNCTIONS: &str = r#"sudo() { "$@"; }
systemctl() {
    case "$*" in
        'disable --now keepalived')
            read pid < /run/keepalived.pid; kill $pid
            timeout 30 sh -c "while [ -e /proc/$pid/exe ]; do sleep 0.05; done" ;;
        'reload serf') kill -HUP $(cat /run/serf.pid) ;;
        *) false ;;
    esac
}"#;

/// Two hosts on which keepalived and the agents run, while a client uses the address of keepalived.
struct Switch {
    site: Site,
    client: Client,
    holders: AddressHolders,
    config: String,
    commands: String,
}

impl Switch {
    fn prepare(name: &str) -> Option<Switch> {
        tool("ping").and(tool("keepalived"))?;
        let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("drills").join(name);
        let site = Site::build(&PAIR, Lan::First, &serf(), logs)?;
        let printed = examples("elections", "Switch from keepalived (VRRP)");
        let printed: Vec<_> = printed.iter().map(|text| text.replace("10.0.0.", "10.99.0.")).collect();
        let [old_config, config, commands] = printed.try_into().expect("the section has three examples");
        let holders = site.hosts.watch_address(site.lan.floating_address());
        let client = Client::start(&site.hosts, CLIENT, site.lan.floating_address());
        init_cluster(&site);
        let switch = Switch { site, client, holders, config, commands };
        for host in PAIR {
            switch.site.server(host).write("etc/keepalived.conf", &for_host(host, &old_config));
            switch.site.run(host, "keepalived -f /etc/keepalived.conf -p /run/keepalived.pid");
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

    fn await_concern(&self, host: u8, part: &str) {
        let command = format!("serf status | tr -s ' \n' ' ' | grep -F '{part}'");
        wait_until(soon(), part, || self.site.server(host).try_run(&command));
    }

    fn save_config(&self, host: u8) {
        self.site.configure(host, "vip.json", &for_host(host, &self.config));
    }

    fn run_commands(&self, host: u8) {
        self.site.run(host, &format!("{SHELL_FUNCTIONS}\n{}", self.commands));
    }

    /// Asserts that the former master gets the address back for its priority, and that it never was on two hosts.
    fn assert_is_complete(&self) {
        wait_until(soon(), "the master leads", || self.site.server(MASTER).try_run("serf leader -self vip"));
        self.await_service(MASTER);
        Concerns::await_healthy(&self.site);
        let history = self.holders.history();
        assert!(history.iter().all(|holders| holders.len() < 2), "{history:?}");
    }
}

fn for_host(host: u8, text: &str) -> String {
    if host == MASTER { text.into() } else { text.replace("101", "100") }
}

#[test]
fn steps_keep_the_address_on_one_host_and_the_client_served() {
    let Some(switch) = Switch::prepare("keepalived") else { return };
    let start = Instant::now();
    switch.save_config(BACKUP);
    switch.run_commands(BACKUP);
    switch.await_concern(BACKUP, "answers ARP requests for the address");
    switch.await_service(MASTER);
    switch.save_config(MASTER);
    switch.run_commands(MASTER);
    switch.assert_is_complete();
    note(&format!("switch from keepalived: outage of {:?}", switch.client.outage_since(start)));
}

#[test]
fn pair_that_is_configured_too_early_leaves_the_address_to_keepalived() {
    let Some(switch) = Switch::prepare("keepalived-early") else { return };
    for host in PAIR {
        switch.save_config(host);
        switch.site.signal(host, "HUP");
    }
    switch.await_concern(BACKUP, "vip cannot be led on n1");
    check_throughout(Duration::from_secs(5), "the backup does not lead", || {
        switch.site.server(BACKUP).try_run("! serf leader -self vip").map(drop)
    });
    [BACKUP, MASTER].into_iter().for_each(|host| switch.run_commands(host));
    switch.assert_is_complete();
}
