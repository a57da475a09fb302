//! The everyday troubles of a server, of its network and of its service.

use super::setups::{START_WEB_SERVER, STOP_WEB_SERVER};
use super::site::{Lan, Site};
use super::web::{self, CHECK_PROGRAM, START_NGINX, START_PROGRAM, STOP_PROGRAM};
use crate::harness::{serf, soon, wait_until};
use crate::shortages::{END_DELAY, delay_launches, stop_scripts_thread};
use serde_json::json;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Host,
    /// A trouble of a host, for which all servers begin with the previous release.
    Upgrade,
    /// The agent, or one of its threads, stands still. The effect depends on the scripts of the setup.
    Stall,
    Network,
    /// A trouble of the network that the host does not show, so that an operator tries a restart of the leader's agent.
    HiddenInNetwork,
    /// A trouble of a real web server, of the scripts around it, or planned work on its host.
    Service,
}

pub(super) struct Trouble {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// Texts of which a new concern of `serf status` has to contain one. `HOST` stands for the victim. The list is
    /// empty if the trouble leaves the cluster able to lose another host, or is over at once.
    pub(super) signs: &'static [&'static str],
    pub(super) cause: fn(&Site, u8),
    pub(super) repair: fn(&Site, u8),
}

pub(super) const TROUBLES: &[Trouble] = &[
    Trouble { name: "power", kind: Kind::Host, signs: &["HOST failed"], cause: switch_off, repair: boot },
    Trouble {
        name: "stop",
        kind: Kind::Host,
        signs: &["HOST was shut down"],
        cause: |site, host| site.service(host, "stop"),
        repair: |site, host| site.service(host, "start"),
    },
    Trouble {
        name: "kill",
        kind: Kind::Host,
        signs: &["HOST failed"],
        cause: |site, host| site.signal(host, "KILL"),
        repair: |site, host| site.service(host, "start"),
    },
    // Unlike in a paused virtual machine, the clock of the kernel goes on.
    Trouble {
        name: "pause",
        kind: Kind::Host,
        signs: &["HOST failed"],
        cause: |site, host| {
            site.signal(host, "STOP");
            site.disconnect(host);
        },
        repair: |site, host| {
            site.connect(host);
            site.signal(host, "CONT");
        },
    },
    Trouble {
        name: "check",
        kind: Kind::Host,
        signs: &["web is critical on HOST"],
        cause: |site, host| drop(site.run(host, STOP_WEB_SERVER)),
        repair: |site, host| drop(site.run(host, START_WEB_SERVER)),
    },
    Trouble {
        name: "reload",
        kind: Kind::Host,
        signs: &["reload of this agent has failed"],
        cause: |site, host| {
            reload(site, host, r#"{"tags": {"role": "web",}"#);
            wait_for_log(site, host, "Error in .*tags.json");
        },
        repair: |site, host| reload(site, host, r#"{"tags": {"role": "web"}}"#),
    },
    Trouble {
        name: "disk",
        kind: Kind::Host,
        signs: &["cannot store the"],
        cause: fill_disk,
        repair: |site, host| drop(site.run(host, "rm /var/lib/serf/filler")),
    },
    Trouble {
        name: "upgrade",
        kind: Kind::Upgrade,
        signs: &[],
        cause: upgrade,
        repair: |site, first| {
            site.servers().filter(|host| *host != first).for_each(|host| upgrade(site, host))
        },
    },
    Trouble {
        name: "stall",
        kind: Kind::Stall,
        signs: &[],
        cause: |site, host| {
            drop(site.run(host, "read id < /run/serf.pid; kill -STOP $id; sleep 1.3; kill -CONT $id"))
        },
        repair: |_, _| (),
    },
    Trouble {
        name: "stuck",
        kind: Kind::Stall,
        signs: &["cannot be led on HOST", "vip has no leader"],
        cause: |site, host| drop(site.run(host, &stop_scripts_thread())),
        repair: |site, host| drop(site.run(host, END_DELAY)),
    },
    Trouble {
        name: "cable",
        kind: Kind::Network,
        signs: &["HOST failed", "cannot be led on HOST"],
        cause: |site, host| site.set_port(host, "down"),
        repair: |site, host| site.set_port(host, "up"),
    },
    Trouble {
        name: "vlan",
        kind: Kind::HiddenInNetwork,
        signs: &["HOST failed", "cannot be led on HOST", "'HOST' gets no answer"],
        cause: Site::disconnect,
        repair: Site::connect,
    },
    Trouble {
        name: "udp",
        kind: Kind::HiddenInNetwork,
        signs: &["HOST directly over UDP", "open the gossip port"],
        cause: |site, host| block(site, host, "udp"),
        repair: unblock,
    },
    Trouble {
        name: "tcp",
        kind: Kind::HiddenInNetwork,
        signs: &["HOST directly over TCP", "open the gossip port"],
        cause: |site, host| block(site, host, "tcp"),
        repair: unblock,
    },
    Trouble {
        name: "firewall",
        kind: Kind::HiddenInNetwork,
        signs: &["HOST failed", "HOST directly over"],
        cause: |site, host| block(site, host, "udp, tcp"),
        repair: unblock,
    },
    Trouble {
        name: "address",
        kind: Kind::Network,
        signs: &[],
        cause: apply_network_configuration,
        repair: |_, _| (),
    },
    Trouble {
        name: "crash",
        kind: Kind::Service,
        signs: &["web is critical on HOST"],
        cause: |site, host| drop(site.run(host, "pkill -KILL nginx")),
        repair: |site, host| drop(site.run(host, START_NGINX)),
    },
    Trouble {
        name: "hang",
        kind: Kind::Service,
        signs: &["web is critical on HOST"],
        cause: |site, host| drop(site.run(host, "pkill -STOP nginx")),
        repair: |site, host| drop(site.run(host, "pkill -CONT nginx")),
    },
    Trouble {
        name: "database",
        kind: Kind::Service,
        signs: &["web is critical on"],
        cause: web::stop_database,
        repair: |site, _| web::start_database(site),
    },
    Trouble {
        name: "database-last-resort",
        kind: Kind::Service,
        signs: &["web is critical on"],
        cause: |site, first| {
            site.servers().for_each(|host| web::configure(site, host, json!({"last_resort": true})));
            web::stop_database(site, first);
        },
        repair: |site, _| web::start_database(site),
    },
    Trouble {
        name: "no-check",
        kind: Kind::Service,
        signs: &["web is critical on HOST"],
        cause: |site, host| web::remove_program(site, host, CHECK_PROGRAM),
        repair: |site, host| web::restore_program(site, host, CHECK_PROGRAM),
    },
    Trouble {
        name: "no-start",
        kind: Kind::Service,
        signs: &["cannot be led on HOST"],
        cause: |site, host| {
            web::remove_program(site, host, START_PROGRAM);
            web::provoke_start(site, host);
        },
        repair: |site, host| web::restore_program(site, host, START_PROGRAM),
    },
    Trouble {
        name: "no-stop",
        kind: Kind::Service,
        signs: &["'stop' of vip has failed"],
        cause: |site, host| {
            web::remove_program(site, host, STOP_PROGRAM);
            site.service(host, "restart");
        },
        repair: |site, host| web::restore_program(site, host, STOP_PROGRAM),
    },
    Trouble {
        name: "slow-start",
        kind: Kind::Service,
        signs: &["'start' of vip is overdue"],
        cause: |site, host| {
            site.run(host, "touch /run/start-is-slow");
            web::provoke_start(site, host);
        },
        repair: |site, host| drop(site.run(host, "rm /run/start-is-slow")),
    },
    Trouble {
        name: "slow-launch",
        kind: Kind::Service,
        signs: &[],
        cause: |site, host| drop(site.run(host, &delay_launches("/bin/sh", "1500ms"))),
        repair: |site, host| drop(site.run(host, END_DELAY)),
    },
    Trouble {
        name: "no-process",
        kind: Kind::Service,
        signs: &["web is critical on HOST"],
        cause: |site, host| site.limit_processes(host, 1),
        repair: |site, host| site.limit_processes(host, 10_000),
    },
    Trouble {
        name: "no-process-crash",
        kind: Kind::Service,
        signs: &["web is critical on HOST"],
        cause: |site, host| {
            site.limit_processes(host, 1);
            site.run(host, "pkill -KILL nginx");
        },
        repair: |site, host| {
            site.limit_processes(host, 10_000);
            site.run(host, START_NGINX);
        },
    },
    Trouble {
        name: "maintenance",
        kind: Kind::Service,
        signs: &["HOST failed"],
        cause: |site, host| {
            site.run(host, "serf maintenance on");
            switch_off(site, host);
        },
        repair: |site, host| {
            boot(site, host);
            wait_until(soon(), "the maintenance has outlasted the boot", || {
                site.server(host)
                    .try_run(&format!("serf ready && serf status | grep 'n{host} is in maintenance'"))
            });
            site.run(host, "serf maintenance off");
        },
    },
];

pub(super) fn find_trouble(name: &str) -> &'static Trouble {
    TROUBLES.iter().find(|trouble| trouble.name == name).expect("the trouble exists")
}

fn switch_off(site: &Site, host: u8) {
    site.set_port(host, "down");
    site.signal(host, "KILL");
    site.run(host, &format!("ip addr flush to {}", site.lan.floating_address()));
}

fn boot(site: &Site, host: u8) {
    site.set_port(host, "up");
    site.service(host, "start");
}

/// Confirms that a trouble has reached the agent, for troubles that a client is not expected to notice.
fn wait_for_log(site: &Site, host: u8, pattern: &str) {
    wait_until(soon(), pattern, || site.server(host).try_run(&format!("grep '{pattern}' /var/log/serf")));
}

fn reload(site: &Site, host: u8, json: &str) {
    site.configure(host, "tags.json", json);
    site.signal(host, "HUP");
}

/// Fills the disk of the agent's files, and changes a tag, which the agent has to store.
fn fill_disk(site: &Site, host: u8) {
    site.run(
        host,
        "mount -o remount,size=256k /var/lib/serf; ! cat /dev/zero > /var/lib/serf/filler
        serf tags -set rack=7 || true",
    );
    wait_for_log(site, host, "No space left");
}

/// Upgrades a server by the steps in `serf help upgrades`.
fn upgrade(site: &Site, host: u8) {
    site.install(host, &serf());
    site.service(host, "restart");
    wait_until(soon(), "the upgraded agent is ready", || site.server(host).try_run("serf ready -wait=1m"));
}

/// Drops the packets of these protocols that arrive at the agent's port.
fn block(site: &Site, host: u8, protocols: &str) {
    let rules = format!(
        "add table inet drill; add chain inet drill input {{ type filter hook input priority 0; }}
        add rule inet drill input meta l4proto {{ {protocols} }} th dport 7946 drop"
    );
    site.run(host, &format!("nft '{rules}'"));
}

fn unblock(site: &Site, host: u8) {
    site.run(host, "nft delete table inet drill");
}

/// Removes the addresses of the interface for a second, as `netplan apply` does.
fn apply_network_configuration(site: &Site, host: u8) {
    let interface = site.lan.interface();
    let flush = format!("ip {} addr flush dev {interface} scope global", site.lan.family());
    let address = format!("{}/{}", site.lan.ip(host), site.lan.prefix_len());
    site.run(host, &format!("{flush}; sleep 1; ip addr add {address} dev {interface}"));
    if site.lan == Lan::First {
        site.run(host, "ip route replace default dev eth0");
    }
}
