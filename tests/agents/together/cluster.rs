//! The hosts, and what the operator and the faults have done to them.

use crate::harness::netns::Hosts;
use crate::harness::virtual_host::{Machine, boot};
use crate::harness::{soon, wait_until};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

pub(super) const SIZE: usize = 5;
pub(super) const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 200);

/// Starts the agent again whenever it ends, as a service manager does.
const SUPERVISOR: &str = r#"while :; do
    sh -c 'echo $$ > /run/agent; exec serf agent -config-dir=/etc/serf' >> /etc/agent.log 2>&1
    echo $? >> /etc/exits
done"#;
const INIT_SCRIPT: &str = r#"#!/bin/sh
agent=$(cat /run/agent)
kill -INT "$agent"
while kill -0 "$agent" 2> /dev/null; do sleep 0.1; done
"#;
/// The payload names the run, the host on which the new version fails, and whether it is an upgrade of the agent.
const DEPLOY: &str = r#"read -r run broken_on unit
echo "$run start $(date +%s%N) $SERF_TAG_WEB" >> /etc/deploys
if [ "$unit" = agent ]; then /etc/init.d/serf restart; else sleep 0.5; fi
status=0
[ "$broken_on" != "$SERF_SELF_NAME" ] || status=3
echo "$run end $(date +%s%N) $status" >> /etc/deploys
exit $status
"#;
const SITE: &str = r#"{
    "checks": {"web": {"script": "true", "interval": "1s"}},
    "leader": {"vip": {"voters": 5, "address": "10.99.0.200/24", "check": "web"}},
    "event_handlers": ["query:deploy=sh /etc/deploy.sh", "user=echo $SERF_USER_EVENT >> /etc/events"]
}"#;

pub(super) struct Host {
    pub(super) machine: Machine,
    /// Held during a restart or a fault of the host, so that they do not overlap.
    pub(super) disturbance: Mutex<()>,
    /// Whether the operator has excluded the host from the election. Held while that changes.
    pub(super) is_in_maintenance: Mutex<bool>,
    /// Whether the agent was killed or its disk was full in this round. Its handlers may then miss or repeat an event.
    pub(super) may_have_forgotten: AtomicBool,
}

impl Host {
    fn install(machine: Machine) -> Host {
        machine.run("rm -rf /etc/serf/*; mkdir -p /etc/init.d; mount -o remount,size=512k /var/lib/serf");
        machine.write("etc/serf/agent.json", include_str!("../../../scripts/packaging/agent.json"));
        machine.write("etc/serf/site.json", SITE);
        machine.write("etc/deploy.sh", DEPLOY);
        machine.write("etc/supervisor.sh", SUPERVISOR);
        machine.write("etc/init.d/serf", INIT_SCRIPT);
        machine.run("chmod +x /etc/init.d/serf; setsid -f sh /etc/supervisor.sh > /dev/null 2>&1");
        let host = Host {
            machine,
            disturbance: Mutex::default(),
            is_in_maintenance: Mutex::default(),
            may_have_forgotten: AtomicBool::default(),
        };
        host.wait_for_agent();
        host
    }

    pub(super) fn name(&self) -> &str {
        &self.machine.name
    }

    pub(super) fn wait_for_agent(&self) {
        wait_until(soon(), "the agent responds", || self.machine.try_run("serf info"));
    }

    /// Returns the lines of a file in `/etc` that the host's scripts write.
    pub(super) fn lines(&self, file: &str) -> Vec<String> {
        let text = fs::read_to_string(self.machine.path_of("etc").join(file)).unwrap_or_default();
        text.lines().map(str::to_string).collect()
    }

    /// Returns the status and the tags of each member that this host lists.
    pub(super) fn members(&self) -> Result<BTreeMap<String, Listed>, String> {
        let reply: Value = serde_json::from_str(&self.machine.try_run("serf members -format=json")?).unwrap();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
        let listed = |member: &Value| Listed {
            status: text(&member["status"]),
            web: text(&member["tags"]["web"]),
            vip: text(&member["tags"]["vip"]),
        };
        Ok(reply["members"].as_array().unwrap().iter().map(|it| (text(&it["name"]), listed(it))).collect())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) status: String,
    pub(super) web: String,
    pub(super) vip: String,
}

/// Results that `serf run` has printed, by member. Members are missing if the command has lost its agent.
pub(super) type Report = BTreeMap<String, String>;

pub(super) struct SentEvent {
    pub(super) name: String,
    /// For an event that was sent during a partition: how often the agent of each host had ended before.
    pub(super) exits_before: Option<[usize; SIZE]>,
}

pub(super) struct Cluster {
    pub(super) hosts: [Host; SIZE],
    pub(super) network: Hosts,
    /// Reports by the name of their run.
    pub(super) runs: Mutex<BTreeMap<String, Report>>,
    /// Events that an agent has accepted in this round.
    pub(super) events: Mutex<Vec<SentEvent>>,
    /// Whether the switches are disconnected from each other.
    pub(super) is_partitioned: AtomicBool,
    serial: AtomicU32,
}

impl Cluster {
    pub(super) fn form(network: Hosts) -> Cluster {
        let hosts: [Host; SIZE] = boot(&network).map(Host::install);
        hosts[0].machine.run("serf init");
        let token = hosts[0].machine.run("serf init -token");
        for host in &hosts[1..] {
            host.machine.run(&format!("echo {} | serf init -join", token.trim()));
        }
        Cluster {
            hosts,
            network,
            runs: Mutex::default(),
            events: Mutex::default(),
            is_partitioned: AtomicBool::default(),
            serial: AtomicU32::default(),
        }
    }

    /// Returns a name that no other run or event has.
    pub(super) fn new_name(&self, prefix: &str) -> String {
        format!("{prefix}{}", self.serial.fetch_add(1, Ordering::Relaxed))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for host in &self.hosts {
                eprintln!("--- {}\n{}", host.name(), host.lines("agent.log").join("\n"));
            }
        }
    }
}
