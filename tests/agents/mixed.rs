//! Clusters of Rust and HashiCorp agents. Each test also checks the logs of all agents for signs of an incompatibility.

mod agreement;
mod arbitrary_bytes;
mod commands;
mod dialects;
mod everyday_operation;
mod keys;
mod name_conflicts;
mod release;
mod rolling_replacement;
mod versions;

use crate::harness::{Agent, wait_until, within};
use serde_json::Value;

const KEY: &str = "5wMT8rBJWKZrcnNoPzYVGQ==";

const THREE_OF_EACH: [&str; 6] = ["h1", "o1", "h2", "o2", "o3", "h3"];

/// Checks that each agent's event handler ran exactly once for this payload.
fn check_handled_once(agents: &[&Agent], payload: &str) -> Result<(), String> {
    let line = format!("handled: {payload}");
    match agents.iter().find(|agent| agent.log_count(&line) != 1) {
        Some(agent) => Err(format!("{} times at {}", agent.log_count(&line), agent.name())),
        None => Ok(()),
    }
}

/// Sends a query until exactly the expected members acknowledge it and respond. HashiCorp's gossip occasionally
/// misses a member, so one attempt may not be sufficient.
fn check_query_responses(agent: &Agent, arguments: &[&str], expected: &[&str]) {
    wait_until(within(60), "all expected members respond", || {
        let args = [&["query", "-timeout=2s", "-format=json"], arguments].concat();
        let json = agent.ctl(&args);
        let json: Value = serde_json::from_str(json.expect_success()).map_err(|e| e.to_string())?;
        let names = |value: &Value| {
            let mut names: Vec<String> = match value {
                Value::Object(map) => map.keys().cloned().collect(),
                Value::Array(list) => list.iter().filter_map(|v| v.as_str().map(str::to_string)).collect(),
                _ => Vec::new(),
            };
            names.sort();
            names
        };
        if names(&json["Acks"]) == expected && names(&json["Responses"]) == expected {
            Ok(())
        } else {
            Err(json.to_string())
        }
    });
}
