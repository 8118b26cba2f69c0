//! Black-box tests of `cresset policy check` and `test`, including every policy in the guide.

use std::fs;
use std::path::Path;

use assert_cmd::Command;

/// Runs `cresset policy` without a hub or configuration. Returns stdout, or stderr if stdout is empty.
fn policy(arguments: &[&str], directory: &Path, code: i32) -> String {
    let mut command = Command::cargo_bin("cresset").unwrap();
    command.current_dir(directory).arg("--config").arg("none.toml").arg("policy").args(arguments);
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let stdout = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}\n{stdout}{stderr}");
    if stdout.is_empty() { stderr } else { stdout }
}

#[test]
fn every_policy_of_the_guide_is_without_fault_and_passes_its_cases() {
    let policies = cresset_test_support::repository_root().join("docs/guides/policies");
    let mut names: Vec<_> = fs::read_dir(&policies).unwrap().map(|one| one.unwrap().file_name()).collect();
    names.sort();
    let guide = fs::read_to_string(policies.join("../write-your-policy.md")).unwrap();
    for name in names {
        let name = name.to_str().unwrap();
        assert!(guide.contains(&format!("(policies/{name}/)")), "the guide does not name {name}");
        assert!(policy(&["check", name], &policies, 0).contains("no mistake found"), "{name}");
        let tested = policy(&["test", name], &policies, 0);
        assert!(tested.contains(" 0 failed") && !tested.contains("no case is decided by"), "{name}: {tested}");
    }
}

const RULE: &str = r#"@id("not-to-lu")
@words("nothing goes to LU")
forbid (principal, action == Action::"release", resource)
when { principal.country == "LU" };
"#;

#[test]
fn a_mistake_is_shown_where_it_stands() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.cedar"), RULE).unwrap();
    fs::write(directory.path().join("b.cedar"), RULE.replace("not-to-lu", "b").replace("\"LU\"", "\"Lu\"")).unwrap();
    let found = policy(&["check", "."], directory.path(), 1);
    let expected = r#"error: invalid value "Lu" for `principal.country`
 --> ./b.cedar:4:29
4 | when { principal.country == "Lu" };
  |                             ^^^^
"#;
    assert!(found.starts_with(expected), "{found}");
    let json = policy(&["check", ".", "--json"], directory.path(), 1);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let place = &json["findings"][0]["place"];
    assert_eq!((&place["line"], &place["column"]), (&4.into(), &29.into()));
    assert!(policy(&["test", "."], directory.path(), 1).contains("b.cedar:4:29"), "a broken policy answers no case");
    assert!(policy(&["check", "nowhere.cedar"], directory.path(), 5).contains("nowhere.cedar"));
}

#[test]
fn a_case_that_fails_says_what_was_and_why() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.cedar"), RULE).unwrap();
    let case = r#"
[[case]]
what = "Luxembourg"
context.ownCountry = "AT"
principal.country = "LU"
resource.tlp = "GREEN"
expect = "released"
"#;
    let untested = "hint: write cases into *.toml files beside the rules; the guide write-your-policy.md shows how\n\
                    no case is decided by not-to-lu\n0 cases: 0 passed, 0 failed\n";
    assert_eq!(policy(&["test", "a.cedar"], directory.path(), 1), untested);
    fs::write(directory.path().join("cases.toml"), case).unwrap();
    let expected = r#"FAILED  ./cases.toml: Luxembourg
        expected  released
        was       held by not-to-lu
        because   principal.country = "LU"

1 case: 0 passed, 1 failed
"#;
    assert_eq!(policy(&["test", "."], directory.path(), 1), expected);
    fs::write(directory.path().join("cases.toml"), case.replace("released", "held by not-to-lu")).unwrap();
    assert_eq!(policy(&["test", "."], directory.path(), 0), "1 case: 1 passed, 0 failed\n");
    fs::write(directory.path().join("cases.toml"), case.replace("principal.country", "principal.county")).unwrap();
    assert!(policy(&["test", "."], directory.path(), 1).contains("`principal.country` is missing"));
}
