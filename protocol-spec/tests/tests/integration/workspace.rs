//! The workspace's own rules: which crate may depend on which, what must never be linked, which features are fixed.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use cresset_spec_tests::workspace;
use serde_json::Value;

/// What the members outside the layer folders may depend on; tests and benches too.
const DIRECTION: &[(&str, &[&str])] = &[
    ("crates/protocol", &[]),
    ("crates/crypto", &["protocol"]),
    ("crates/token", &["protocol", "crypto"]),
    ("crates/pinning", &[]),
    ("crates/sandbox", &[]),
    ("crates/tasks", &[]),
    ("crates/logscan", &[]),
    ("crates/messages", &[]),
    ("crates/provenance", &["pinning", "protocol", "crypto", "token"]),
    ("crates/policy", &["protocol"]),
    ("crates/suffixes", &[]),
    ("crates/interop", &["protocol", "suffixes"]),
    ("crates/cli", &["protocol"]),
    ("crates/timestamp", &["protocol"]),
    // Its tests send a policy bundle.
    ("crates/network", &["pinning", "protocol", "crypto", "token", "policy", "tasks"]),
    (
        "crates/hub",
        &["protocol", "crypto", "token", "policy", "interop", "provenance", "network", "federation", "tasks"],
    ),
    ("crates/federation", &["protocol", "crypto"]),
    // It reads bundles for an auditor, because the verifier must not link a token.
    ("pki", &["pinning", "protocol", "federation", "crypto", "token", "policy", "cli", "tasks", "audit"]),
    ("audit", &["protocol", "federation", "timestamp", "crypto", "policy", "cli"]),
    // Its tests also play the auditor.
    ("testnet", &["protocol", "federation", "crypto", "token", "policy", "interop", "provenance", "audit", "sim"]),
    ("testnet/sim", &["protocol"]),
    ("testnet/softtoken", &[]),
    ("testnet/support", &[]),
];

/// Third-party crates on which only one workspace member may depend.
const SOLE_USER: [(&str, &str); 3] =
    [("cryptoki", "crates/token"), ("rocksdb", "crates/provenance"), ("cedar-policy", "crates/policy")];

const BANNED: [&str; 8] =
    ["ring", "snow", "libp2p-noise", "libp2p-tls", "libp2p-quic", "pkcs11", "serde_cbor", "openssl-probe"];

const HEAVY: [&str; 4] = ["rocksdb", "openssl-sys", "aws-lc-sys", "libp2p"];

const ALL_EDGES: &str = "normal,build,dev";

/// The directories of the product's crates and of the test tools.
fn members() -> Vec<String> {
    let mut members = vec!["node".to_owned()];
    let arguments = ["ls-files", "crates/*Cargo.toml"];
    let output = Command::new("git").args(arguments).current_dir(workspace()).output().unwrap();
    members.extend(String::from_utf8(output.stdout).unwrap().lines().map(|path| path.replace("/Cargo.toml", "")));
    assert!(members.len() > DIRECTION.len(), "the crates were not found");
    members.extend(DIRECTION.iter().map(|(member, _)| (*member).to_owned()).filter(|it| !it.starts_with("crates/")));
    members
}

/// Whether the member in a directory may depend on `cresset-{name}`.
fn may_depend(member: &str, name: &str) -> bool {
    let is_in = |folder: &str| workspace().join(folder).join(name).join("Cargo.toml").exists();
    let up_to_platform = is_in("crates") || is_in("crates/platform");
    let up_to_features = up_to_platform || is_in("crates/features");
    match member.rsplit_once('/').unwrap_or(("", member)) {
        ("crates/platform", _) => is_in("crates") || name == "gateway",
        ("crates/features", "alerts" | "analysis") => up_to_platform,
        ("crates/features", "misp-events") => matches!(name, "protocol" | "interop"),
        ("crates/features", "misp") if name == "misp-events" => true,
        ("crates/features", "notify" | "report") if name == "constituents" => true,
        ("crates/features", _) => up_to_platform || matches!(name, "alerts" | "analysis"),
        ("crates/app", _) => up_to_features || name == "control",
        ("", "node") => up_to_features || is_in("crates/app"),
        _ => DIRECTION.iter().any(|(other, allowed)| *other == member && allowed.contains(&name)),
    }
}

fn manifest(member: &str) -> toml::Table {
    let path = workspace().join(member).join("Cargo.toml");
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display())).parse().unwrap()
}

fn dependencies(member: &str) -> BTreeSet<String> {
    let manifest = manifest(member);
    let tables = ["dependencies", "dev-dependencies", "build-dependencies"];
    tables.iter().filter_map(|table| manifest.get(*table)?.as_table()).flat_map(|table| table.keys().cloned()).collect()
}

/// Packages of the resolved graph for this platform, with their features.
fn resolved() -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked", "--filter-platform", "x86_64-unknown-linux-gnu"])
        .arg("--all-features")
        .current_dir(workspace())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let name_of: BTreeMap<&str, &str> = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|package| (package["id"].as_str().unwrap(), package["name"].as_str().unwrap()))
        .collect();
    let mut features: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for node in metadata["resolve"]["nodes"].as_array().unwrap() {
        let name = name_of[node["id"].as_str().unwrap()].to_owned();
        let enabled = node["features"].as_array().unwrap().iter().map(|f| f.as_str().unwrap().to_owned());
        features.entry(name).or_default().extend(enabled);
    }
    features
}

/// Packages that a build of the selected members compiles, each with its features. The resolved graph above also has what only an
/// inactive feature names.
fn compiled(edges: &str, selection: &[&str]) -> BTreeSet<(String, String)> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix", "none", "--edges", edges, "--format", "{p}|{f}|"])
        .args(["--target", "x86_64-unknown-linux-gnu"])
        .args(selection)
        .current_dir(workspace())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let listed = String::from_utf8(output.stdout).unwrap();
    let packages = listed.lines().filter_map(|line| line.rsplit_once('|')?.0.split_once('|'));
    packages.map(|(package, features)| (package.to_owned(), features.to_owned())).collect()
}

/// Fails if `make test` compiles one of these packages with other features.
fn assert_features_of_make_test(selected: &BTreeSet<(String, String)>) {
    let is_selected = |package: &String| selected.iter().any(|(other, _)| other == package);
    let mut missing = &compiled(ALL_EDGES, &[]) - selected;
    missing.retain(|(package, _)| is_selected(package));
    assert!(missing.is_empty(), "testnet/features/Cargo.toml must enable these features: {missing:?}");
}

#[test]
fn testing_one_crate_compiles_no_dependency_again() {
    assert_features_of_make_test(&compiled(ALL_EDGES, &["--package", "cresset-features"]));
}

#[test]
fn the_tests_reuse_everything_that_cargo_build_compiles() {
    let only_for_programs = &compiled("normal,build", &[]) - &compiled(ALL_EDGES, &[]);
    assert!(
        only_for_programs.is_empty(),
        "testnet/features/Cargo.toml must enable more features of {only_for_programs:?}"
    );
}

#[test]
fn an_editor_that_selects_the_whole_workspace_compiles_no_dependency_again() {
    assert_features_of_make_test(&compiled(ALL_EDGES, &["--workspace"]));
}

/// `.ci/cargo/build-script` does not compile these two for the quick profile.
#[test]
fn only_rocksdb_links_the_c_libraries_for_compression() {
    for library in ["lz4-sys", "zstd-sys"] {
        let users = compiled(ALL_EDGES, &["--invert", library, "--depth", "1"]);
        let names: Vec<&str> = users.iter().filter_map(|(package, _)| package.split(' ').next()).collect();
        assert_eq!(names, ["librocksdb-sys", library]);
    }
}

#[test]
fn dependencies_point_one_way() {
    for member in &members() {
        for dependency in dependencies(member) {
            let Some(name) = dependency.strip_prefix("cresset-") else { continue };
            assert!(may_depend(member, name) || name == "test-support", "`{member}` must not depend on cresset-{name}");
        }
    }
}

#[test]
fn each_engine_is_named_by_one_crate() {
    for (engine, owner) in SOLE_USER {
        for member in &members() {
            assert!(member == owner || !dependencies(member).contains(engine), "`{member}` names {engine}");
        }
    }
}

/// Store and catalog apply no policy. The hub's services keep them private; this closes the way through `Services`.
#[test]
fn no_feature_names_the_store_or_the_catalog() {
    let pattern = r"\.(store|catalog)\b([^(]|$)|(<|&|&'[a-z]+ )(Store|Catalog)\b";
    // Besides the engine and the operator's API: what builds the handles that features get, and the backup that the operator runs.
    let exempt = [
        "provenance",
        "token",
        "hub",
        "app/control",
        "platform/api/src/orders.rs",
        "platform/api/src/plans.rs",
        "platform/gateway/src/services.rs",
        "platform/gateway/src/storage.rs",
        "features/attachments/src/backup.rs",
    ];
    let mut grep = Command::new("git");
    grep.args(["grep", "-nE", pattern, "--", "crates/*.rs", ":!*tests*", ":!*fixture*"]);
    let output = grep.args(exempt.map(|path| format!(":!crates/{path}"))).current_dir(workspace()).output().unwrap();
    assert_eq!(
        String::from_utf8(output.stdout).unwrap(),
        "",
        "use a `Reader`, `Storage` or a narrow method of the hub"
    );
}

/// Otherwise a row could lack a declaration, and with it the journal or the search for personal data.
#[test]
fn rows_are_reached_only_through_tables() {
    let pattern = r"(\bcursors|^ +)\.(cursor[(_]|cursors_from|number\(|(set|remove|change)_cursor)";
    // Besides the store and the table type: what works through all declared tables by their keys.
    let exempt = ["provenance", "hub/src/tables", "hub/src/state/journal/mod.rs", "hub/src/subject/find.rs"];
    let mut grep = Command::new("git");
    grep.args(["grep", "-nE", pattern, "--", "crates/*.rs", "node/src/*.rs", ":!*tests*", ":!*fixture*"]);
    let output = grep.args(exempt.map(|path| format!(":!crates/{path}"))).current_dir(workspace()).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "", "declare a `Table` in crates/hub/src/tables/list.rs");
}

/// A test that looks for the data by itself would skip without being counted, or fail where there is none.
#[test]
fn tests_find_third_party_data_in_one_way() {
    let arguments =
        ["grep", "-l", concat!("\"CRESSET_", "TEST_DATA\""), "--", "*.rs", ":!testnet/support", ":!testnet/src"];
    let output = Command::new("git").args(arguments).current_dir(workspace()).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "", "use `cresset_test_support::find_test_data`");
}

#[test]
fn no_test_depends_on_the_path_where_it_was_built() {
    let arguments = ["grep", "-l", concat!("CARGO_", "MANIFEST_DIR"), "--", "*.rs", ":!protocol-spec/fuzz"];
    let output = Command::new("git").args(arguments).current_dir(workspace()).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "", "use `cresset_test_support::repository_root`");
}

#[test]
fn every_scenario_has_its_turn() {
    let cli = cresset_spec_tests::text("testnet/src/cli.rs");
    let (_, variants) = cli.split_once("enum Scenario {").unwrap();
    let variants = variants.lines().map(str::trim).take_while(|line| *line != "}");
    let names: Vec<&str> =
        variants.filter(|line| !line.starts_with("///")).filter_map(|line| line.strip_suffix(',')).collect();
    let script = cresset_spec_tests::text(".ci/scenarios").replace('-', "");
    assert!(names.len() > 10, "{names:?}");
    for name in names {
        assert!(script.contains(&format!("\"{}\"", name.to_lowercase())), "`.ci/scenarios` never runs {name}");
    }
}

#[test]
fn no_module_is_called_after_nothing() {
    let output = Command::new("git").args(["ls-files", "*.rs"]).current_dir(workspace()).output().unwrap();
    for path in String::from_utf8(output.stdout).unwrap().lines() {
        for part in path.trim_end_matches(".rs").split('/') {
            assert!(!["common", "core", "util", "utils", "helpers", "manager"].contains(&part), "{path}");
        }
    }
}

#[test]
fn nothing_classical_or_unmaintained_is_linked() {
    let compiled = compiled(ALL_EDGES, &["--workspace", "--all-features"]);
    let linked: BTreeSet<&str> = compiled.iter().filter_map(|(package, _)| package.split(' ').next()).collect();
    assert!(linked.contains("aws-lc-sys"), "the tree was not read");
    for banned in BANNED {
        assert!(!linked.contains(banned), "{banned} is in the dependency tree");
    }
}

#[test]
fn features_of_heavy_dependencies_are_as_checked_in() {
    let resolved = resolved();
    let path = workspace().join("protocol-spec/tests/heavy-features.txt");
    let lines: Vec<String> = HEAVY
        .iter()
        .map(|name| format!("{name}: {}\n", resolved[*name].iter().cloned().collect::<Vec<_>>().join(" ")))
        .collect();
    assert_eq!(lines.concat(), std::fs::read_to_string(path).unwrap(), "another feature set rebuilds for half an hour");
}
