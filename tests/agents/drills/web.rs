//! A real web server on each host, with a check and with scripts that need root, beside agents that lack it.

use super::site::{PAIR, Site};
use crate::harness::peers::tool;
use crate::harness::{soon, wait_until};
use serde_json::json;

/// The page `/` needs the effect of `start`. The page `/health` needs a database, but works in both roles.
const NGINX_CONF: &str = "pid /run/nginx.pid;
events {}
http {
    access_log off;
    keepalive_requests 1000000;
    server {
        listen 80;
        location = / { if (-f /run/standby) { return 503; } return 200; }
        location = /health { if (-f /run/database-is-down) { return 500; } return 200; }
    }
}";

pub(super) const START_NGINX: &str = "nginx -c /etc/nginx.conf > /dev/null 2>&1";

pub(super) const CHECK_PROGRAM: &str = "/usr/local/bin/check-web";
pub(super) const START_PROGRAM: &str = "/etc/serf/root/become-primary";
pub(super) const STOP_PROGRAM: &str = "/etc/serf/root/become-standby";

/// Scripts that change the role of the web server. Only root can write to `/run`.
pub(super) const BECOME_PRIMARY: &str = "if [ -e /run/start-is-slow ]; then sleep 60; fi; rm -f /run/standby";
pub(super) const BECOME_STANDBY: &str = "touch /run/standby";

/// Returns `None` if this machine lacks a program for the web servers or their clients.
pub(super) fn require_programs() -> Option<()> {
    ["nginx", "curl", "python3", "pgrep"].into_iter().try_for_each(|name| tool(name).map(drop))
}

pub(super) fn install_script(site: &Site, host: u8, path: &str, text: &str) {
    site.server(host).write("etc/new-script", &format!("#!/bin/sh\n{text}\n"));
    site.run(host, &format!("install -D -m 755 /etc/new-script {path}"));
}

/// Starts nginx, and a cluster of agents without root that has no election yet.
pub(super) fn start_hosts(site: &Site) {
    for host in site.servers() {
        site.drop_root(host);
        site.server(host).write("etc/nginx.conf", NGINX_CONF);
        site.run(host, START_NGINX);
    }
    site.init_cluster();
}

/// Starts the hosts of a drill with a service.
pub(super) fn start(site: &Site) {
    start_hosts(site);
    for host in site.servers() {
        install_script(site, host, CHECK_PROGRAM, "curl -fs --noproxy '*' 127.0.0.1/health");
        install_script(site, host, START_PROGRAM, BECOME_PRIMARY);
        install_script(site, host, STOP_PROGRAM, BECOME_STANDBY);
        configure(site, host, json!({}));
    }
}

/// Writes the check and the election, which gets further `settings`, and reloads the agent.
pub(super) fn configure(site: &Site, host: u8, mut settings: serde_json::Value) {
    if site.servers().eq(PAIR) {
        settings["pair"] = true.into();
    } else {
        settings["voters"] = 3.into();
    }
    settings["address"] = format!("{}/24", site.lan.floating_address()).into();
    settings["check"] = "web".into();
    settings["start"] = "serf as-root become-primary".into();
    settings["stop"] = "serf as-root become-standby".into();
    let check = json!({"script": CHECK_PROGRAM, "interval": "2s", "timeout": "2s"});
    site.configure(
        host,
        "web.json",
        &json!({"checks": {"web": check}, "leader": {"vip": settings}}).to_string(),
    );
    site.signal(host, "HUP");
}

/// Makes the check fail on all hosts, first on this one, while the web servers still deliver their pages.
pub(super) fn stop_database(site: &Site, first: u8) {
    site.run(first, "touch /run/database-is-down");
    wait_until(soon(), "the first check fails", || {
        site.server(first).try_run("serf members -tag web=critical | grep critical")
    });
    site.servers().for_each(|host| drop(site.run(host, "touch /run/database-is-down")));
}

pub(super) fn start_database(site: &Site) {
    site.servers().for_each(|host| drop(site.run(host, "rm /run/database-is-down")));
}

pub(super) fn remove_program(site: &Site, host: u8, path: &str) {
    site.run(host, &format!("mv {path} {path}.away"));
}

/// Puts a program back, and reloads the agent as `serf status` advises.
pub(super) fn restore_program(site: &Site, host: u8, path: &str) {
    site.run(host, &format!("mv {path}.away {path}"));
    site.signal(host, "HUP");
}

/// Makes a standby that is next in line run `start`, by a restart of the leader's agent. A leader repeats it anyway.
pub(super) fn provoke_start(site: &Site, host: u8) {
    let leads = |host: &u8| site.server(*host).try_run("serf leader -self vip").is_ok();
    if let Some(leader) = site.servers().filter(|other| *other != host).find(leads) {
        site.service(leader, "restart");
    }
}
