//! Finds imports that go from a lower layer to a higher one.

use crate::modules::{Module, parse_crate};
use std::collections::BTreeSet;

/// The modules of the crate root, from the lowest layer to the highest. A layer may import all layers before it.
const LAYERS: &[&str] = &[
    "model",
    "telemetry",
    "wire",
    "membership",
    "messaging",
    "election",
    "runs",
    "node",
    "tasks",
    "dns",
    // Above the protocol rules, which must not communicate with other threads.
    "channel",
    "system",
    "config",
    "rpc",
    "newcomer",
    "agent",
    "embed",
    "daemon",
    "manual",
    "cli",
    "bin",
    "examples",
    "consistency_tests",
];

/// Imports of a higher layer that are allowed: the importing layer, and the imported one.
const EXCEPTIONS: &[(&str, &str)] = &[
    // The log has a thread of its own.
    ("telemetry", "channel"),
    // Unit tests compare private tables with the lists of released names.
    ("daemon", "consistency_tests"),
];

/// Returns a message for each file that belongs to no layer, and for each higher layer that a file imports. Imports of
/// tests count as well.
pub(crate) fn find_violations(modules: &[Module]) -> Vec<String> {
    let rank = |layer: &str| LAYERS.iter().position(|known| *known == layer);
    let mut violations = BTreeSet::new();
    for Module { file, path, imports, .. } in modules {
        let Some(layer) = path.first() else { continue };
        if rank(layer).is_none() {
            violations.insert(format!("{file}: add {layer} to LAYERS in tests/tidy/layers.rs"));
            continue;
        }
        for imported in imports.iter().filter_map(|import| import.path.first()) {
            if rank(imported) > rank(layer) && !EXCEPTIONS.contains(&(layer, imported)) {
                violations.insert(format!("{file}: {layer} must not import the higher layer {imported}"));
            }
        }
    }
    violations.into_iter().collect()
}

#[test]
fn imports_of_higher_layers_are_found() {
    for (file, text, violations) in [
        ("src/wire.rs", "use crate::membership::Members;", 1),
        ("src/wire/mod.rs", "use super::membership::Members;", 1),
        ("src/wire/a.rs", "use crate::{model::{Member, Tags}, agent::{self, Agent}, cli::*};", 2),
        ("src/model/a.rs", "fn f() { crate::wire::decode() }", 1),
        ("src/model/a.rs", "fn f() { assert!(g(1, crate::wire::decode())) }", 1),
        ("src/model/a.rs", "macro_rules! m { () => { $crate::wire::decode() } }", 1),
        ("src/model/a/b.rs", "use super::super::super::wire::decode;", 1),
        ("src/node/a.rs", "use crate::channel::bounded;", 1),
        ("src/node/a.rs", "#[cfg(test)] mod tests { use crate::agent::Agent; }", 1),
        ("src/cellar/a.rs", "", 1),
        ("src/wire/a.rs", "use crate::{model::Member, telemetry::counters, wire::Message};", 0),
        ("src/wire/a.rs", "/// See [`crate::agent`].\nuse other::agent::X; use super::cli::Y;", 0),
        ("src/telemetry/a.rs", "use crate::channel::bounded;", 0),
        ("src/lib.rs", "pub use crate::cli::run;", 0),
    ] {
        let found = find_violations(&parse_crate("src", &[(file, text)]));
        assert_eq!(found.len(), violations, "{file}: {text}: {found:?}");
    }
}
