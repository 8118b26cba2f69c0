//! The modules of every crate import each other in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cresset_spec_tests::workspace;
use cresset_test_support::files_under;

/// For each top-level module, the others that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The first two segments of a path below the crate root; the second is empty if there is none.
type Import = (String, String);

fn name(path: &str) -> String {
    path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

/// The members of a group in braces, or the path itself.
fn members(path: &str) -> Vec<&str> {
    let Some(group) = path.strip_prefix('{') else { return vec![path] };
    let mut nesting = 0;
    let mut has_ended = false;
    let is_separator = |c: char| {
        nesting += i32::from(c == '{') - i32::from(c == '}');
        has_ended |= nesting < 0;
        c == ',' && nesting == 0 && !has_ended
    };
    group.split(is_separator).map(str::trim).collect()
}

fn expand(path: &str) -> Vec<Import> {
    let mut imports = Vec::new();
    for member in members(path).into_iter().filter(|member| !name(member).is_empty()) {
        let first = name(member);
        let rest = member[first.len()..].strip_prefix("::").unwrap_or_default();
        imports.extend(members(rest).into_iter().map(|second| (first.clone(), name(second))));
    }
    imports
}

/// What a source file uses, and what it only re-exports. `depth` is the number of modules between the crate root and the file's own.
fn imports(source: &str, depth: usize) -> (Vec<Import>, Vec<Import>) {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).map(str::trim).collect();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let parts: Vec<&str> = code.split("crate::").collect();
    let mut used = Vec::new();
    let mut exported = Vec::new();
    for pair in parts.windows(2) {
        let list = if pair[0].ends_with("pub use ") { &mut exported } else { &mut used };
        list.extend(expand(pair[1]));
    }
    (used, exported)
}

/// A public re-export keeps a path for other crates and is no dependency. Whoever uses it depends on the module of origin.
fn graph(member: &str) -> Graph {
    let root = workspace().join(member).join("src");
    let mut used: BTreeMap<String, Vec<Import>> = BTreeMap::new();
    let mut origins: BTreeMap<Import, String> = BTreeMap::new();
    for file in files_under(&root).iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
        let path = file.strip_prefix(&root).unwrap().with_extension("");
        let modules: Vec<&str> =
            Path::iter(&path).map(|part| part.to_str().unwrap()).filter(|part| *part != "mod").collect();
        let source = std::fs::read_to_string(file).unwrap();
        if ["lib", "main"].contains(&modules[0]) {
            let exported =
                source.split("\npub use ").skip(1).flat_map(|path| expand(path.trim_start_matches("crate::")));
            origins.extend(exported.map(|(origin, item)| ((String::new(), item), origin)));
        } else if !modules.iter().any(|module| module.ends_with("tests") || *module == "fixture") {
            let (own, exported) = imports(&source, modules.len());
            origins.extend(exported.into_iter().map(|(origin, item)| ((modules[0].to_owned(), item), origin)));
            used.entry(modules[0].to_owned()).or_default().extend(own);
        }
    }
    let mut graph = Graph::new();
    for (module, imports) in &used {
        let named = imports
            .iter()
            .flat_map(|import| [Some(&import.0), origins.get(import), origins.get(&(String::new(), import.0.clone()))]);
        let named = named.flatten().filter(|name| *name != module && used.contains_key(*name));
        graph.insert(module.clone(), named.cloned().collect());
    }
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
fn no_crate_has_an_import_cycle() {
    let manifest = cresset_spec_tests::text("Cargo.toml");
    let members = manifest.split("\nmembers = [").nth(1).unwrap().split(']').next().unwrap();
    let mut edges = 0;
    for member in members.split('"').skip(1).step_by(2) {
        let graph = graph(member);
        edges += graph.values().map(BTreeSet::len).sum::<usize>();
        assert_eq!(cyclic(graph), Graph::new(), "in `{member}`");
    }
    assert!(edges > 500, "the imports were not read");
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
    let source = "use crate::a::X;\nuse crate::{b::{Y, Z}, c};\nuse super::super::d;\nuse super::own;\n// crate::comment\nfn f() { crate::e::g() }\npub use crate::h::I;";
    let (used, exported) = imports(source, 2);
    let used = Vec::from_iter(used.iter().map(|(module, item)| format!("{module}:{item}")));
    assert_eq!(used, ["a:X", "b:Y", "b:Z", "c:", "d:", "e:g"]);
    assert_eq!(exported, [("h".to_owned(), "I".to_owned())]);
    let edges = [("a", "b"), ("b", "a")].map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()])));
    assert_eq!(cyclic(Graph::from(edges)).len(), 2);
}
