//! Protocol version vectors in clusters of real agents: old and future versions, members whose versions change, and
//! invalid vectors. Members that no HashiCorp release can imitate are fake members (`harness::fake_member`).
//!
//! Each test ends with a check of all logs for signs of an incompatibility.

mod future;
mod invalid_vectors;
mod old_protocols;

use crate::harness::log_warnings::{self, ExpectedWarning};
use crate::harness::{Agent, AgentSpec, Network, check_exact_members, soon, wait_until};
use serde_json::Value;
use std::path::Path;

/// Version vector of HashiCorp's current agent.
pub(super) const HASHICORP_VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 5];

/// Creates the specification of an agent whose handlers log the events that they receive.
fn spec(net: &Network, name: &str, host: u8) -> AgentSpec {
    let spec = net.agent(name, host).flag("-log-level=debug").tag("role", name);
    let spec = spec.flag("-event-handler=query:load=cat >/dev/null; echo up");
    spec.flag("-event-handler=user:deploy=echo handled: `cat`")
}

/// Fails if an agent has logged an incompatibility that contains none of the texts in `expected`.
#[track_caller]
fn assert_compatible(agents: &[&Agent], expected: &[&str]) {
    let pattern = |text: &&str| ExpectedWarning::new("*", format!("*{text}*"));
    let expected: Vec<ExpectedWarning> = expected.iter().map(pattern).collect();
    log_warnings::assert_compatible(agents.iter().copied(), &expected);
}

/// Checks the Serf protocol versions that each viewer lists for a member: minimum, maximum and current version.
fn check_protocol(viewers: &[&Agent], name: &str, expected: [u64; 3]) -> Result<(), String> {
    for viewer in viewers {
        let json = viewer.ctl(&["members", "-format=json"]);
        let list: Value = serde_json::from_str(&json.stdout).map_err(|e| format!("{e}: {json}"))?;
        let members = list["members"].as_array().ok_or("no list")?;
        let member = members.iter().find(|m| m["name"] == name).ok_or(format!("{json} lacks {name}"))?;
        let protocol = ["min", "max", "version"].map(|key| member["protocol"][key].as_u64().unwrap_or(0));
        if protocol != expected {
            return Err(format!("{} has {name} at {protocol:?}", viewer.name()));
        }
    }
    Ok(())
}

/// Starts two Rust agents and one HashiCorp agent, and waits until they agree.
fn start_three_agents(hashicorp: &Path, net: &Network) -> [Agent; 3] {
    let o1 = spec(net, "o1", 1).start();
    let o2 = spec(net, "o2", 2).join(o1.gossip()).start();
    let h1 = spec(net, "h1", 3).program(hashicorp).join(o1.gossip()).start();
    let all = [o1, o2, h1];
    wait_until(soon(), "the three agents agree", || check_exact_members(&all.each_ref(), &THREE));
    all
}

const THREE: [(&str, &str); 3] = [("h1", "alive"), ("o1", "alive"), ("o2", "alive")];
const FOUR: [(&str, &str); 4] = [("h1", "alive"), ("o1", "alive"), ("o2", "alive"), ("s", "alive")];
