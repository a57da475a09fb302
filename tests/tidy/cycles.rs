//! Finds import cycles between files. Files in a cycle cannot be read, moved or tested separately.

use crate::modules::{Module, parse_crate};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The files that each file imports from.
type Graph<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Returns the shortest cycle of each file that imports itself through other files. Imports of tests do not count.
pub(crate) fn find_cycles(modules: &[Module]) -> Vec<String> {
    let graph = import_graph(modules);
    let cycles = graph.keys().filter_map(|file| shortest_cycle(&graph, file));
    cycles.map(|cycle| format!("import cycle: {}", cycle.join(" → "))).collect()
}

fn import_graph(modules: &[Module]) -> Graph<'_> {
    let test_modules: Vec<_> = modules.iter().flat_map(|module| &module.test_modules).collect();
    let is_test = |module: &Module| test_modules.iter().any(|tests| module.path.starts_with(tests));
    let defining_file = |path: &[String]| {
        let parents = modules.iter().filter(|module| path.starts_with(&module.path));
        parents.max_by_key(|module| module.path.len()).map(|module| module.file.as_str())
    };
    let edges = modules.iter().filter(|module| !is_test(module)).map(|module| {
        let imports = module.imports.iter().filter(|import| !import.is_in_test);
        let files = imports.filter_map(|import| defining_file(&import.path));
        (module.file.as_str(), files.filter(|file| *file != module.file).collect())
    });
    edges.collect()
}

/// Searches breadth first. The result has `start` at both ends.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut visited = BTreeSet::new();
    let mut routes = VecDeque::from([vec![start]]);
    while let Some(route) = routes.pop_front() {
        for &file in graph.get(route.last()?).into_iter().flatten().filter(|file| visited.insert(**file)) {
            let longer = [&route[..], &[file]].concat();
            if file == start {
                return Some(longer);
            }
            routes.push_back(longer);
        }
    }
    None
}

#[test]
fn import_cycles_are_found() {
    let files = [
        ("src/a.rs", "use crate::{b::{self, B}, d};"),
        ("src/b.rs", "fn f() { crate::c::g() }"),
        ("src/c.rs", "fn g() -> super::a::A { a() }"),
        ("src/d.rs", "fn alone() {}"),
    ];
    let found = find_cycles(&parse_crate("src", &files));
    assert_eq!(found.len(), 3, "{found:?}");
    assert_eq!(found[0], "import cycle: src/a.rs → src/b.rs → src/c.rs → src/a.rs");
}

#[test]
fn only_imports_of_production_code_form_a_cycle() {
    for (parent, child, is_cycle) in [
        ("pub use b::B; mod b;", "use super::A;", true),
        ("mod b; fn f() { b::g() }", "use crate::a as parent;", true),
        ("mod b; fn f() { b::g() }", "mod inner { use super::super::A; }", true),
        ("mod b;", "use super::A;", false),
        ("mod b; fn f(b: u8) -> u8 { b }", "use super::A;", false),
        ("mod b; use b::B;", "pub(in crate::a) struct B;", false),
        ("mod b; use b::B;", "#[cfg(test)] mod tests { use super::super::A; }", false),
        ("mod b; use b::B;", "impl B { #[cfg(test)] fn f(_: super::A) {} }", false),
        ("#[cfg(test)] mod b; use b::B;", "use super::A;", false),
    ] {
        for parent_file in ["src/a.rs", "src/a/mod.rs"] {
            let found = find_cycles(&parse_crate("src", &[(parent_file, parent), ("src/a/b.rs", child)]));
            assert_eq!(!found.is_empty(), is_cycle, "{parent_file}: {parent} and {child}");
        }
    }
}
