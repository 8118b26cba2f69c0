//! Checks that each security requirement of chapter 12 names a test, and tests the two that are rules for the source.
//! Each fault that fuzzing has found must name a test too.

use std::collections::BTreeSet;
use std::process::Command;

use cresset_spec_tests::{cells, section, text, workspace};

const CHAPTER: &str = "protocol-spec/12-security.md";
const TESTS_HEADING: &str = "## 12.9";
const FUZZ_README: &str = "protocol-spec/fuzz/README.md";

/// The files that have a hub's keys sign something. Each is a use that S2 lists, or one of the TLS key.
const SIGNING_FILES: [&str; 10] = [
    "crates/hub/src/lifecycle/audit_bundle.rs",
    "crates/hub/src/lifecycle/new_token.rs",
    "crates/hub/src/lifecycle/renewal/request.rs",
    "crates/hub/src/lifecycle/succession.rs",
    "crates/hub/src/log/log_keys.rs",
    "crates/network/src/transport/handshake.rs",
    "crates/network/src/transport/tls.rs",
    "crates/provenance/src/log_writer/signer.rs",
    "crates/token/src/csr.rs",
    "node/src/cli/doctor/token.rs",
];

/// The rows of all tables in `part`, without their headers.
fn list_rows(part: &str) -> Vec<Vec<String>> {
    part.lines().filter_map(cells).filter(|row| !row[0].is_empty() && !row[0].starts_with('-')).collect()
}

/// Whether the file has a Rust test of this name that is not ignored, or a Python function that it also calls.
fn has_test(path: &str, name: &str) -> bool {
    let Ok(source) = std::fs::read_to_string(workspace().join(path)) else { return false };
    if path.ends_with(".py") {
        return source.contains(&format!("def {name}(")) && source.contains(&format!("    {name}("));
    }

    let Some((before, _)) = source.split_once(&format!("fn {name}(")) else { return false };
    let lines = before.trim_end_matches("async ").trim_end().lines().rev().map(str::trim);
    let attributes: String = lines.take_while(|line| line.starts_with("#[")).collect();
    (attributes.contains("#[test]") || attributes.contains("#[tokio::test")) && !attributes.contains("ignore")
}

fn find_tracing_faults(chapter: &str) -> Vec<String> {
    let (requirements, tests) = chapter.split_once(TESTS_HEADING).unwrap();
    let required: BTreeSet<String> = list_rows(requirements).into_iter().map(|row| row[0].clone()).collect();

    let mut faults = Vec::new();
    let mut tested = BTreeSet::new();
    for row in list_rows(tests) {
        let [id, name, path]: [String; 3] = row.try_into().unwrap();
        if !has_test(&path, &name) {
            faults.push(format!("{id}: no test `{name}`"));
        }
        tested.insert(id);
    }

    faults.extend(required.difference(&tested).map(|id| format!("{id} names no test")));
    faults.extend(tested.difference(&required).map(|id| format!("{id} is no requirement")));
    faults
}

/// Runs `git grep` over the sources of the hub, without its tests.
fn search_product(options: &str, pattern: &str) -> Vec<String> {
    let paths = ["crates/*.rs", "node/src", ":!*tests*", ":!*fixture*", ":!*fuzzing*", ":!*benches*", ":!*examples*"];
    let mut grep = Command::new("git");
    let output = grep.args(["grep", options, pattern, "--"]).args(paths).current_dir(workspace()).output().unwrap();
    assert!(output.status.success(), "nothing matches {pattern}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn every_security_requirement_names_a_test_that_exists() {
    assert_eq!(find_tracing_faults(&text(CHAPTER)), [""; 0], "correct section 12.9 of {CHAPTER}");
}

#[test]
fn a_requirement_without_a_real_test_is_reported() {
    let file = "protocol-spec/tests/tests/integration/requirements.rs";
    let tests = format!("| A1 | absent | {file} |\n| A3 | has_test | {file} |");
    let faults = find_tracing_faults(&format!("| A1 | one |\n| A2 | two |\n{TESTS_HEADING}\n{tests}"));
    assert_eq!(faults, ["A1: no test `absent`", "A3: no test `has_test`", "A2 names no test", "A3 is no requirement"]);
}

#[test]
fn every_fault_found_by_fuzzing_names_a_test_that_exists() {
    let readme = text(FUZZ_README);
    let rows = list_rows(section(&readme, "## Faults found"));
    assert!(rows.len() > 1, "the table has only its header");

    for row in rows.into_iter().skip(1) {
        let [_target, name, path]: [String; 3] = row.try_into().unwrap();
        assert!(has_test(&path, &name), "{path} has no test `{name}`: restore it, or correct {FUZZ_README}");
    }
}

#[test]
fn only_the_listed_files_sign_with_the_keys_of_a_hub() {
    let mut files = search_product("-lE", r"\.sign_(p384|ml_dsa_65)\(|\.sign\(.*KeyKind|log_keys::sign\b");
    // The rest of that crate implements the key stores.
    files.retain(|file| !file.starts_with("crates/token/") || file.ends_with("/csr.rs"));
    assert_eq!(files, SIGNING_FILES, "S2 of {CHAPTER} must list each use of a key");
}

#[test]
fn labels_outside_the_table_are_in_the_specification() {
    let chapter = text("protocol-spec/00-conventions.md");
    for literal in search_product("-ohE", r#""cresset/[a-z0-9-]+/[0-9]+\\n"#) {
        let label = literal.trim_start_matches('"').trim_end_matches("\\n");
        assert!(section(&chapter, "## 0.5").contains(&format!("`{label}`")), "0.5 lacks {label}");
    }
}
