//! Name conflicts between a Rust agent and a HashiCorp agent.

use super::THREE_OF_EACH;
use crate::harness::log_warnings::{ExpectedWarning, matches_pattern, parse_warning};
use crate::harness::mixed_cluster::{Kind, MixedCluster, run_in_parallel};
use crate::harness::peers::hashicorp_serf;
use crate::harness::{check_alive_at, soon, wait_until, within};

/// Starts an agent with a name that an agent of the other implementation already uses. The other members vote for the
/// existing agent, so the new agent quits and logs the reason.
#[test]
fn new_agent_with_a_used_name_loses_the_vote_and_quits() {
    let Some(hashicorp) = hashicorp_serf() else { return };
    run_in_parallel(&["h3", "o3"], |&name| {
        let mut mixed = MixedCluster::start(&hashicorp, &THREE_OF_EACH, &["-profile=local"]);
        let a = mixed.agent(name).gossip();
        let through = mixed.agent("h2").gossip();
        let other = if Kind::from_name(name) == Kind::Rust { Kind::Hashicorp } else { Kind::Rust };
        let newcomer = mixed.spec(name).program(&mixed.program(other)).join(through);
        let b = newcomer.gossip();
        // Warnings of the other members when they receive both addresses.
        mixed.expect_warnings([
            ExpectedWarning::new("h*", format!("[WARN] serf: Name conflict for '{name}' both {a} and {b} are claiming")),
            ExpectedWarning::new("h*", format!("[ERR] memberlist: Conflicting address for {name}. Mine: {a} Theirs: {b} *")),
            ExpectedWarning::new("o*", format!("[WARN] serf: Name conflict for '{name}': both {a} and {b} are claiming it; {a} had it first*")),
        ]);
        // Warning of the agent that already had the name.
        mixed.expect_warnings([match Kind::from_name(name) {
            Kind::Hashicorp => format!("[ERR] serf: Node name conflicts with another node at {b}. Names must be unique! *"),
            Kind::Rust => format!("[ERR] serf: Node name conflicts with another node: '{name}' is claimed by this agent at {a} and by another at {b}. *"),
        }].map(|line| ExpectedWarning::new(name, line)));

        let mut newcomer = newcomer.start();
        let status = newcomer.wait_exit(within(60));
        let log = newcomer.log();
        let warnings: Vec<&str> = log.lines().filter_map(parse_warning).collect();
        let expected = match other {
            Kind::Rust => vec![
                format!(
                    "[ERR] serf: Node name conflicts with another node: '{name}' is claimed by this agent at {b} and by another at {a}. If this agent ran there before, * Names must be unique! (Resolution enabled: true; a vote begins in * s)"
                ),
                format!(
                    "[ERR] serf: Name conflict for '{name}': this agent at {b} is in the minority [0 / *] against the one at {a} and quits. *"
                ),
            ],
            // HashiCorp's agent reports the conflict itself during its start, and can lose log lines of that time.
            Kind::Hashicorp => vec![
                "[WARN] serf: minority in name conflict resolution, quitting [0 / *]".to_string(),
                "[WARN] agent: Serf shutdown detected, quitting".to_string(),
            ],
        };
        for line in expected {
            assert!(
                warnings.iter().any(|warning| matches_pattern(&line, warning)),
                "{line} is not among {warnings:#?}"
            );
        }
        assert_eq!(status.code(), Some(if other == Kind::Rust { 1 } else { 0 }), "{log}");
        let all = mixed.running_agents();
        wait_until(soon(), "all members keep the existing agent", || {
            check_alive_at(&all, name, &a.to_string())
        });
        assert_eq!(mixed.check_no_failures(), Ok(()));
    });
}
