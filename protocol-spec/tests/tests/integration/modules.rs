//! Neither files nor sibling modules form an import cycle, at any depth of any crate.
//!
//! - A module stands for its own file and all files below it, so two folders cannot import each other through different files.
//! - A file imports another if it names one of its items, in a `use` declaration or in a path. Method calls are not seen.
//! - Re-exports and `mod` declarations do not count. A file that uses a re-exported item imports the file that defines it.
//! - A parent and its child are two files like any others: only one of them may import the other.
//! - Code under `#[cfg(test)]` is exempt.

mod graph;
mod imports;
mod tokens;

use std::path::{Path, PathBuf};

use cresset_spec_tests::workspace;
use cresset_test_support::files_under;

use graph::{all_cycles, between_siblings};
use imports::{Sources, imports};

fn member_folders() -> Vec<PathBuf> {
    let manifest = cresset_spec_tests::text("Cargo.toml");
    let members = manifest.split("\nmembers = [").nth(1).unwrap().split(']').next().unwrap();
    let expand = |member: &str| match member.strip_suffix("/*") {
        Some(parent) => workspace().join(parent).read_dir().unwrap().map(|entry| entry.unwrap().path()).collect(),
        None => vec![workspace().join(member)],
    };
    members.split('"').skip(1).step_by(2).flat_map(expand).filter(|folder| folder.is_dir()).collect()
}

fn read_sources(member: &Path) -> Sources {
    let root = member.join("src");
    let read = |file: &PathBuf| {
        let name = file.strip_prefix(&root).unwrap().to_str().unwrap().strip_suffix(".rs")?;
        Some((name.trim_end_matches("/mod").to_owned(), std::fs::read_to_string(file).unwrap()))
    };
    files_under(&root).iter().filter_map(read).collect()
}

#[test]
fn no_crate_has_an_import_cycle() {
    let mut import_count = 0;
    let mut found = Vec::new();
    for member in member_folders() {
        let sources = read_sources(&member);
        for root in ["lib", "main"].into_iter().filter(|root| sources.contains_key(*root)) {
            let files = imports(&sources, root);
            import_count += files.len();
            found.extend(all_cycles(&files).iter().map(|import| format!("{}: {import}", member.display())));
        }
    }
    assert!(import_count > 2_000, "only {import_count} imports were read");
    assert!(found.is_empty(), "import cycles; move the shared items into a lower module:\n{}", found.join("\n"));
}

#[test]
fn modules_of_the_hub_import_only_those_listed_before_them() {
    assert_imports_follow_listed_order("crates/hub");
}

#[test]
fn parts_of_interop_import_only_those_listed_before_them() {
    assert_imports_follow_listed_order("crates/interop");
}

/// Checks the imports between a crate's top-level modules against their order in the table of its `lib.rs`.
fn assert_imports_follow_listed_order(member: &str) {
    let sources = read_sources(&workspace().join(member));
    let rows = sources["lib"].lines().filter(|line| line.starts_with("//! | "));
    let order: Vec<&str> = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    let rank = |module: &str| {
        order.iter().position(|listed| *listed == module).unwrap_or_else(|| panic!("`{module}` is not listed"))
    };
    for (from, to) in between_siblings(&imports(&sources, "lib")).keys().filter(|(from, _)| !from.contains('/')) {
        assert!(rank(to) < rank(from), "`{from}` must not import `{to}`");
    }
}

/// The cycles of a crate in which `top/c` imports `top/b`, which imports `top/a`, and `top/a` has the given source.
fn cycles_with(source: &str) -> Vec<String> {
    let files = [
        ("lib", "mod top; pub use top::B as Renamed;"),
        ("top", "mod a; mod b; mod c; pub use b::{B, b}; struct Parent(a::A);"),
        ("top/a", source),
        ("top/a/child", "use super::super::b::B;"),
        ("top/b", "use super::a::A; pub struct B; pub fn b() {}"),
        ("top/c", "use super::B; pub struct C;"),
    ];
    let sources = Sources::from(files.map(|(name, source)| (name.to_owned(), source.to_owned())));
    all_cycles(&imports(&sources, "lib"))
}

#[test]
fn a_cycle_is_found_through_every_form_of_import() {
    for (source, item) in [
        ("use super::b::B;", "B"),
        ("use crate::top::b::B as _;", "B"),
        ("use self::super::b::B;", "B"),
        ("use crate::{top::{c::{self}, b::{B,},}};", "B"),
        ("use super::b::{self as other}; type T = other::B;", "B"),
        ("use super::b::*;", "*"),
        ("use super::B;", "B"),
        ("use super::b;", "b"),
        ("use crate::Renamed;", "B"),
        ("pub use super::b::B; type T = B;", "B"),
        ("fn f() { S { ..super::b::b() } }", "b"),
        ("fn f<'a>(_: &'a u8) { g('\"', '\\'', \"//\", crate::top::b::B) }", "B"),
        ("fn f() { use super::b::B; }", "B"),
        ("mod inline { use super::super::b::B; }", "B"),
        ("mod child;", "B"),
        ("#[cfg(test)] mod tests {} use super::b::B;", "B"),
        ("struct S { #[cfg(test)] a: u8, b: super::B }", "B"),
    ] {
        let expected = format!("top/a -> top/b: {item}");
        assert_eq!(cycles_with(source), [expected.as_str(), "top/b -> top/a: A"], "{source}");
    }
}

#[test]
fn a_glob_imports_the_parent_and_what_it_reexports() {
    let expected = ["top -> top/a: A", "top/a -> top/b: B", "top/a -> top: *", "top/b -> top/a: A"];
    assert_eq!(cycles_with("use super::*; type T = B;"), expected);
}

#[test]
fn a_cycle_of_three_modules_is_found() {
    assert_eq!(cycles_with("use super::c::C;"), ["top/a -> top/c: C", "top/b -> top/a: A", "top/c -> top/b: B"]);
}

#[test]
fn a_cycle_between_a_parent_and_its_child_is_found() {
    assert_eq!(cycles_with("use super::Parent;"), ["top -> top/a: A", "top/a -> top: Parent"]);
}

#[test]
fn reexports_tests_and_text_form_no_cycle() {
    for source in [
        "pub use super::b::B;",
        "pub(crate) use super::b::B;",
        "#[cfg(test)] mod child;",
        "#[cfg(test)] mod tests { use super::super::b::B; }",
        "#[cfg(test)] fn f<T, U>() { super::b::b() }",
        "/// [`super::b::B`]\n/* super::b::B */",
        r##"const TEXTS: [&str; 2] = ["\" super::b::B", r#"" super::b::B"#];"##,
    ] {
        assert_eq!(cycles_with(source), Vec::<String>::new(), "{source}");
    }
}
