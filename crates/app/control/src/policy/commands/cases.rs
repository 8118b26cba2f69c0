//! `cresset policy test`, and the TOML files of its cases. Top-level keys are shared by all cases of a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use cresset_api::command_error::{CASE_FILE_BYTES_MAX, CaseFileError, CaseSyntaxError};
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table};
use cresset_hub::text::escape_untrusted;
use cresset_policy::case::{ExpectedDecision, PolicyTestCase};
use cresset_policy::check::check;
use cresset_policy::explain::decisive_inputs;
use cresset_policy::source::{self, SourceError};
use cresset_policy::{Engine, PolicySourceText};
use serde::Serialize;
use serde_json::{Map, Value};

use super::arguments::PolicyCheckArguments;
use super::check::{load_baseline_and_consortium_policies, render_check_report};
use crate::explain;

#[derive(Debug, Serialize)]
struct PolicyTestReport {
    cases: Vec<PolicyCaseResult>,
    passed: usize,
    failed: usize,
    /// Rules that decided no case.
    untested: Vec<String>,
}

#[derive(Debug, Serialize)]
struct PolicyCaseResult {
    file: String,
    what: String,
    passed: bool,
    expected: String,
    found: String,
    /// The inputs that made the deciding rule apply.
    inputs: BTreeMap<String, Value>,
}

/// Checks the policies for mistakes, and runs the test cases beside them. Succeeds only if there are cases and all
/// pass.
pub(super) fn run_policy_tests(arguments: &PolicyCheckArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    let mut bundles = load_baseline_and_consortium_policies(arguments)?;
    let layer = arguments.layer.into();

    let checked = check(&source, layer, &bundles)?;
    if !checked.is_ok() {
        output.print(&checked, render_check_report);
        return Ok(ExitCode::Failure);
    }

    bundles.push(source.bundle("tested", 1, layer));
    let engine = Engine::with_bundles(&bundles)?;
    let rule_ids = checked.rules.iter().map(|rule| rule.id.as_str()).collect();
    let report = run_cases(&engine, find_case_directory(&arguments.policies), rule_ids)?;

    output.print(&report, render_test_report);
    let is_success = report.passed > 0 && report.failed == 0;
    Ok(if is_success { ExitCode::Ok } else { ExitCode::Failure })
}

/// Runs all cases in a directory. A rule counts as tested once it takes part in the decision of a case.
fn run_cases(
    engine: &Engine,
    directory: &Path,
    mut untested_rules: BTreeSet<&str>,
) -> Result<PolicyTestReport, CommandError> {
    let mut cases = Vec::new();
    for (file, file_cases) in read_case_directory(directory)? {
        for case in file_cases {
            let decision = engine.decide(&case.input);
            untested_rules.retain(|id| decision.rules.iter().all(|rule| rule.id != *id));

            let found = ExpectedDecision {
                outcome: decision.outcome,
                obligations: case.expected.obligations.is_some().then(|| decision.obligations.clone()),
                rule: decision.rule().map(|rule| rule.id.clone()),
            };
            cases.push(PolicyCaseResult {
                file: file.display().to_string(),
                what: case.what.clone(),
                passed: case.expected.is_met_by(&decision),
                expected: case.expected.to_string(),
                inputs: found.rule.as_ref().map(|rule| decisive_inputs(engine, &case.input, rule)).unwrap_or_default(),
                found: found.to_string(),
            });
        }
    }

    let passed = cases.iter().filter(|case| case.passed).count();
    let failed = cases.len() - passed;
    let untested = untested_rules.into_iter().map(str::to_owned).collect();
    Ok(PolicyTestReport { cases, passed, failed, untested })
}

/// The directory that contains a policy's test cases. The parent of a bare file name is empty, and means `.`.
fn find_case_directory(policies: &Path) -> &Path {
    let parent = policies.parent().filter(|parent| !parent.as_os_str().is_empty());
    if policies.is_dir() { policies } else { parent.unwrap_or(Path::new(".")) }
}

fn render_test_report(tested: &PolicyTestReport) -> String {
    let mut text: String = tested.cases.iter().filter(|case| !case.passed).map(render_failed_case).collect();
    if tested.cases.is_empty() {
        text.push_str(
            "hint: write cases into *.toml files beside the rules; the guide write-your-policy.md shows how\n",
        );
    }
    if !tested.untested.is_empty() {
        text.push_str(&format!("no case is decided by {}\n", tested.untested.join(", ")));
    }
    format!(
        "{text}{}: {} passed, {} failed\n",
        pluralise_count(tested.cases.len(), "case"),
        tested.passed,
        tested.failed
    )
}

/// Renders what a case expected, what was decided, and why.
fn render_failed_case(case: &PolicyCaseResult) -> String {
    let heading = format!("FAILED  {}: {}\n", escape_untrusted(&case.file), escape_untrusted(&case.what));
    let mut table = Table::new(8);
    table.add_row(["expected", &case.expected]);
    table.add_row(["was", &case.found]);
    table.add_row(["because", &explain::text::format_inputs(&case.inputs)]);
    heading + &table.render() + "\n"
}

/// The top-level keys that cases inherit and may extend.
const SHARED: [&str; 4] = ["question", "resource", "principal", "context"];

fn read_case_directory(directory: &Path) -> Result<Vec<(PathBuf, Vec<PolicyTestCase>)>, CaseFileError> {
    let mut files = source::files(directory, "toml")?;
    files.retain(|path| !source::is_sharing_file(path));
    files.into_iter().map(|path| read_case_file(&path).map(|cases| (path, cases))).collect()
}

fn read_case_file(path: &Path) -> Result<Vec<PolicyTestCase>, CaseFileError> {
    let read_error = |source| SourceError::Read { path: path.to_owned(), source };
    let mut text = String::new();
    let file = File::open(path).map_err(read_error)?;
    file.take(CASE_FILE_BYTES_MAX as u64 + 1).read_to_string(&mut text).map_err(read_error)?;
    parse_cases(&text).map_err(|fault| CaseFileError::Fault { path: path.to_owned(), fault: Box::new(fault) })
}

/// Parses the `[[case]]` tables of a TOML file. Each case inherits the file's top-level keys.
fn parse_cases(text: &str) -> Result<Vec<PolicyTestCase>, CaseSyntaxError> {
    if text.len() > CASE_FILE_BYTES_MAX {
        return Err(CaseSyntaxError::TooLong);
    }

    let Value::Object(mut shared) = toml_to_json(toml::Value::Table(text.parse::<toml::Table>()?)) else {
        return Err(CaseSyntaxError::Empty);
    };
    let Some(Value::Array(tables)) = shared.remove("case") else {
        return Err(CaseSyntaxError::Empty);
    };
    if let Some(key) = shared.keys().find(|key| !SHARED.contains(&key.as_str())) {
        return Err(CaseSyntaxError::Top(key.clone()));
    }

    tables.into_iter().zip(1..).map(|(table, number)| parse_case(&shared, table, number)).collect()
}

/// Parses one case on top of the file's shared keys. `number` identifies it in an error.
fn parse_case(shared: &Map<String, Value>, table: Value, number: usize) -> Result<PolicyTestCase, CaseSyntaxError> {
    let mut merged = shared.clone();
    if let Value::Object(own) = table {
        merge_tables(&mut merged, own);
    }

    PolicyTestCase::read(&merged).map_err(|source| {
        let what = merged.get("what").and_then(Value::as_str).unwrap_or_default().to_owned();
        CaseSyntaxError::Case { number, what, source: Box::new(source) }
    })
}

/// Recursively merges a case's keys over the shared keys.
fn merge_tables(shared: &mut Map<String, Value>, own: Map<String, Value>) {
    for (key, value) in own {
        match (shared.get_mut(&key), value) {
            (Some(Value::Object(table)), Value::Object(own)) => merge_tables(table, own),
            (_, value) => drop(shared.insert(key, value)),
        }
    }
}

/// Converts TOML to JSON, with dates as POSIX seconds. An invalid date stays a string, which validation then reports.
fn toml_to_json(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => number.into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(time) => cresset_cli::period::parse_start(&time.to_string())
            .map_or_else(|_| time.to_string().into(), |time| time.0.into()),
        toml::Value::Array(members) => members.into_iter().map(toml_to_json).collect(),
        toml::Value::Table(table) => {
            Value::Object(table.into_iter().map(|(key, value)| (key, toml_to_json(value))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::UnixSeconds;

    use super::*;

    #[test]
    fn a_case_adds_to_what_the_file_begins_with() {
        let cases = parse_cases(
            r#"
context = { ownCountry = "AT", now = 2026-09-21T14:13:20Z }
resource.tlp = "GREEN"

[[case]]
what = "green"
principal.country = "EE"
expect = "released"

[[case]]
what = "red"
principal = { country = "EE", named = true }
resource = { tlp = "RED", notBefore = 2026-12-24 }
expect = "held by embargo"
"#,
        );
        let cases = cases.unwrap();
        assert_eq!(cases.iter().map(|case| case.what.as_str()).collect::<Vec<_>>(), ["green", "red"]);
        let green = &cases[0].input;
        let red = &cases[1].input;
        assert_eq!(green.situation.now, UnixSeconds(1_790_000_000));
        assert_eq!((green.marking.not_before, red.marking.not_before), (None, Some(UnixSeconds(1_798_070_400))));
        assert_eq!(green.situation, red.situation);
    }

    #[test]
    fn a_mistake_names_its_case() {
        let check = |text: &str, expected: &str| {
            let error = parse_cases(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check("", "no [[case]]");
        check("expect = \"held\"\n[[case]]", "`expect` belongs in a [[case]]");
        check(
            "[[case]]\nwhat = \"x\"\nexpect = \"held\"\ncontext.ownCountry = \"AT\"",
            "case 1 (x): `resource.tlp` is missing",
        );
        check("[[case]", "expected");
        check(&" ".repeat(CASE_FILE_BYTES_MAX + 1), "longer than");
    }
}
