//! Reports flags that are repeated with different values, of which a command would use only the last.
//!
//! `serf run -check=a -check=b` would otherwise deploy a version that breaks `a` to all hosts, and `serf keys -remove A
//! -remove B` would report success while key A stays valid.

use super::console::{Console, Failure};
use crate::config::Flags;
use crate::config::options::CommandSpec;

/// Fails if a value of a flag would be dropped. Only warns if scripts may rely on overriding the flag.
pub(super) fn check(command: &CommandSpec, flags: &Flags, console: &mut Console<'_>) -> Result<(), Failure> {
    for option in command.options.iter().filter(|option| flags.has_overridden_value(option)) {
        let name = option.name();
        // The messages quote no value, because it can be a key.
        let (problem, advice) = if option.repeatable {
            (format!("-{name} has the same key twice"), "For either value, write 'key=one|two'.")
        } else {
            (format!("-{name} has two different values"), "Give only one of them.")
        };
        if !may_be_overridden(command.name, name) {
            return Err(Failure::Misuse(format!("{problem}. {advice}")));
        }
        console.warn(format!("{problem}, and only the last value counts").as_bytes());
    }
    Ok(())
}

/// Returns whether the flag exists in HashiCorp's Serf, which uses the last value. This is also assumed for all flags
/// of the agent, so that an additional flag in a service's options cannot keep the agent from starting.
fn may_be_overridden(command: &str, flag: &str) -> bool {
    matches!(
        (command, flag),
        ("agent", _)
            | (_, "format" | "rpc-addr" | "rpc-auth")
            | ("event", "coalesce")
            | ("force-leave", "prune")
            | ("join", "replay")
            | ("keys", "list")
            | ("members", "detailed" | "name" | "role" | "status" | "tag")
            | ("monitor", "log-level")
            | ("query", "no-ack" | "relay-factor" | "tag" | "timeout")
            | ("reachability", "verbose")
            | ("tags", "set")
    )
}
