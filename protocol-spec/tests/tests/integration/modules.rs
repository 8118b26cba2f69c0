//! The modules of the node's crates import each other in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cresset_spec_tests::workspace;
use cresset_test_support::files_under;

/// For each top-level module, the others that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The top-level modules that a source file names. `depth` is how many modules lie between the crate root and the file's own.
fn imports(source: &str, depth: usize) -> BTreeSet<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).map(str::trim).collect();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let name = |path: &str| path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    let mut names = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let Some(group) = path.strip_prefix('{') else {
            names.insert(name(path));
            continue;
        };
        let mut nesting = 0;
        let items = group.split(';').next().unwrap_or_default().split(|c| {
            nesting += i32::from(c == '{') - i32::from(c == '}');
            c == ',' && nesting == 0
        });
        names.extend(items.map(name));
    }
    names
}

fn graph(member: &str) -> Graph {
    let root = workspace().join(member).join("src");
    let mut graph = Graph::new();
    for file in files_under(&root).iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
        let path = file.strip_prefix(&root).unwrap().with_extension("");
        let modules: Vec<&str> =
            Path::iter(&path).map(|part| part.to_str().unwrap()).filter(|part| *part != "mod").collect();
        let is_test = modules.iter().any(|module| module.ends_with("tests") || *module == "fixture");
        if !is_test && !["lib", "main"].contains(&modules[0]) {
            let named = imports(&std::fs::read_to_string(file).unwrap(), modules.len());
            graph.entry(modules[0].to_owned()).or_default().extend(named.into_iter().filter(|name| name != modules[0]));
        }
    }
    let modules: BTreeSet<String> = graph.keys().cloned().collect();
    graph.values_mut().for_each(|named| named.retain(|name| modules.contains(name)));
    graph
}

/// The modules that are in a cycle or import one.
fn cyclic(mut graph: Graph) -> Graph {
    while let Some(leaf) = graph.iter().find(|(_, named)| named.is_empty()).map(|(module, _)| module.clone()) {
        graph.remove(&leaf);
        graph.values_mut().for_each(|named| named.retain(|name| *name != leaf));
    }
    graph
}

#[test]
fn no_crate_of_the_node_has_an_import_cycle() {
    let crates = ["hub", "gateway", "misp", "taxii", "csaf", "console", "notify", "lake", "siem"];
    for member in crates.map(|name| format!("crates/{name}")).iter().map(String::as_str).chain(["node"]) {
        let graph = graph(member);
        assert!(graph.values().any(|named| !named.is_empty()), "the imports of `{member}` were not read");
        assert_eq!(cyclic(graph), Graph::new(), "in `{member}`");
    }
}

#[test]
fn modules_of_the_hub_import_only_those_listed_before_them() {
    let documentation = cresset_spec_tests::text("crates/hub/src/lib.rs");
    let rows = documentation.lines().filter(|line| line.starts_with("//! | "));
    let order: Vec<&str> = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    let rank = |module: &str| {
        order.iter().position(|listed| *listed == module).unwrap_or_else(|| panic!("`{module}` is not listed"))
    };
    for (module, named) in graph("crates/hub") {
        let own = rank(&module);
        for other in named {
            assert!(rank(&other) < own, "`{module}` must not import `{other}`");
        }
    }
}

#[test]
fn a_cycle_is_found_through_every_form_of_import() {
    let source = "use crate::a::X;\nuse crate::{b::{Y, Z}, c};\nuse super::super::d;\nuse super::own;\n// crate::comment\nfn f() { crate::e::g() }";
    assert_eq!(Vec::from_iter(imports(source, 2)), ["a", "b", "c", "d", "e"]);
    let edges = [("a", "b"), ("b", "a")].map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()])));
    assert_eq!(cyclic(Graph::from(edges)).len(), 2);
}
