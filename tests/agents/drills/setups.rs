//! The ways in which people set up a floating address.

use super::site::{Lan, PAIR, SERVERS, Site};
use super::web;
use serde_json::{Value, json};

/// Troubles that a setup gets.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Exposure {
    AllTroubles,
    /// All troubles except the upgrade, because the previous release does not support the setup.
    AllButUpgrade,
    /// Only the troubles of the network. The effect of a host's troubles depends little on the setup.
    NetworkTroubles,
    /// The troubles of a real service and of its scripts, a loss of power, and an agent that stops.
    ServiceTroubles,
}

pub(super) struct Setup {
    pub(super) name: &'static str,
    pub(super) servers: &'static [u8],
    pub(super) lan: Lan,
    pub(super) exposure: Exposure,
    /// Configures the servers, and starts their agents.
    pub(super) start: fn(&Site),
}

const fn setup(name: &'static str, lan: Lan, start: fn(&Site)) -> Setup {
    Setup { name, servers: &SERVERS, lan, exposure: Exposure::NetworkTroubles, start }
}

pub(super) const SETUPS: &[Setup] = &[
    Setup { exposure: Exposure::AllTroubles, ..setup("readme", Lan::First, follow_readme) },
    setup("docker", Lan::First, |site| {
        site.servers().for_each(|host| add_docker_and_ipv6(site, host));
        start_by_hand(site, |_| json!({"leader": {"vip": election(site)}}));
    }),
    setup("two-networks", Lan::Second, |site| start_bound(site, |_| election(site))),
    setup("priority", Lan::Second, |site| start_bound(site, |host| election_with_priority(site, host))),
    setup("filtered", Lan::Filtered, |site| start_bound(site, |_| election(site))),
    setup("filtered-priority", Lan::Filtered, |site| {
        start_bound(site, |host| election_with_priority(site, host))
    }),
    setup("witness", Lan::First, |site| {
        start_bound(
            site,
            |host| if host == 3 { json!({"voters": 3, "witness": true}) } else { election(site) },
        )
    }),
    Setup { servers: &PAIR, exposure: Exposure::AllButUpgrade, ..setup("pair", Lan::First, follow_readme) },
    Setup {
        servers: &PAIR,
        ..setup("pair-ipv6", Lan::FirstWithIpv6, |site| {
            start_bound(
                site,
                |_| json!({"pair": true, "address": format!("{}/64", site.lan.floating_address())}),
            )
        })
    },
    Setup { exposure: Exposure::ServiceTroubles, ..setup("web", Lan::First, web::start) },
    Setup {
        servers: &PAIR,
        exposure: Exposure::ServiceTroubles,
        ..setup("web-pair", Lan::First, web::start)
    },
];

/// Starts the web server to which the README's check connects. The client's pings stand for its requests.
pub(super) const START_WEB_SERVER: &str = "echo 0 > /proc/sys/net/ipv4/icmp_echo_ignore_all
    touch /run/index.html; busybox httpd -f -h /run > /dev/null 2>&1 & echo $! > /run/httpd.pid";
pub(super) const STOP_WEB_SERVER: &str = "echo 1 > /proc/sys/net/ipv4/icmp_echo_ignore_all
    kill $(cat /run/httpd.pid)";

pub(super) fn follow_readme(site: &Site) {
    let mut paragraphs = include_str!("../../../README.md").split("\n\n");
    let config = paragraphs.find(|text| text.starts_with("    {")).unwrap().replace("10.0.0.", "10.99.0.");
    let is_pair = site.servers().eq(PAIR);
    let config = if is_pair { config.replace(r#""voters": 3"#, r#""pair": true"#) } else { config };
    // An upgrade can begin with a release that has only scripts as checks.
    let config = match site.server(1).try_run("serf help checks | grep -w tcp") {
        Ok(_) => config,
        Err(_) => config.replace(r#""http": "http://localhost/""#, r#""script": "pidof busybox""#),
    };
    site.init_cluster();
    for host in site.servers() {
        site.run(host, START_WEB_SERVER);
        site.configure(host, "web.json", &config);
        site.service(host, "restart");
    }
}

/// Starts the agents with the settings of "Set up by hand" in `serf help cluster`, and with their own `settings`.
fn start_by_hand(site: &Site, settings: impl Fn(u8) -> Value) {
    let shared = json!({
        "retry_join": [site.hosts.ip(1), site.hosts.ip(2)],
        "keyring_file": "/var/lib/serf/keyring",
        "snapshot_path": "/var/lib/serf/snapshot",
        "rejoin_after_leave": true,
        "tags_file": "/var/lib/serf/tags",
    });
    let key = site.run(1, "serf keygen");
    for host in site.servers() {
        site.run(host, &format!("umask 077; echo '[\"{}\"]' > /var/lib/serf/keyring", key.trim()));
        site.configure(host, "agent.json", &shared.to_string());
        site.configure(host, "vip.json", &settings(host).to_string());
        site.service(host, "start");
    }
}

fn start_bound(site: &Site, election: impl Fn(u8) -> Value) {
    start_by_hand(site, |host| json!({"bind": site.hosts.ip(host), "leader": {"vip": election(host)}}));
}

fn election(site: &Site) -> Value {
    json!({"voters": 3, "address": format!("{}/24", site.lan.floating_address())})
}

/// Returns an election as users of keepalived write it, with an interface and a priority. The first host has the
/// highest.
fn election_with_priority(site: &Site, host: u8) -> Value {
    let mut election = election(site);
    election["interface"] = site.lan.interface().into();
    election["priority"] = (100 - host).into();
    election
}

fn add_docker_and_ipv6(site: &Site, host: u8) {
    site.hosts.add_ipv6(host);
    site.run(
        host,
        "ip link add docker0 up type bridge; ip addr add 172.17.0.1/16 dev docker0
        ip link add veth0 up master docker0 type veth peer name container; ip link set container up",
    );
}
