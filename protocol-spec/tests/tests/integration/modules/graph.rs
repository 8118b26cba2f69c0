//! Finds cycles among imports.

use std::collections::{BTreeMap, BTreeSet};

use super::imports::Imports;

/// The imports between modules with the same parent, where a module stands for all files below it.
pub(super) fn between_siblings(imports: &Imports) -> Imports {
    let mut siblings = Imports::new();
    for ((from, to), items) in imports {
        let has_root = [from, to].iter().any(|file| ["lib", "main"].contains(&file.as_str()));
        let fork = from.split('/').zip(to.split('/')).position(|(left, right)| left != right);
        let Some(depth) = fork.filter(|_| !has_root) else { continue };
        let ancestor = |file: &str| Vec::from_iter(file.split('/').take(depth + 1)).join("/");
        siblings.entry((ancestor(from), ancestor(to))).or_default().extend(items.iter().cloned());
    }
    siblings
}

/// The imports that are part of a cycle of files or of sibling modules, sorted.
pub(super) fn all_cycles(imports: &Imports) -> Vec<String> {
    let mut lines = [cycles(imports), cycles(&between_siblings(imports))].concat();
    lines.sort();
    lines.dedup();
    lines
}

/// One line for each import that is part of a cycle.
fn cycles(imports: &Imports) -> Vec<String> {
    let mut successors: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (from, to) in imports.keys() {
        successors.entry(from).or_default().push(to);
    }
    let mut lines = Vec::new();
    for ((from, to), items) in imports {
        let mut reached = BTreeSet::new();
        let mut pending = vec![to.as_str()];
        while let Some(file) = pending.pop() {
            if reached.insert(file) {
                pending.extend(successors.get(file).into_iter().flatten());
            }
        }
        if reached.contains(from.as_str()) {
            lines.push(format!("{from} -> {to}: {}", Vec::from_iter(items.iter().cloned()).join(", ")));
        }
    }
    lines
}
