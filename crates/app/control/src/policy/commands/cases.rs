//! `cresset policy test`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table};
use cresset_hub::text::escape_untrusted;
use cresset_policy::case::{ExpectedDecision, PolicyTestCase};
use cresset_policy::check::check;
use cresset_policy::explain::decisive_inputs;
use cresset_policy::{Decision, Engine, PolicySourceText};
use serde::Serialize;
use serde_json::Value;

use super::arguments::PolicyCheckArguments;
use super::case_file;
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
    for (file, file_cases) in case_file::read_case_directory(directory)? {
        for case in file_cases {
            let decision = engine.decide(&case.input);
            untested_rules.retain(|id| decision.rules.iter().all(|rule| rule.id != *id));
            cases.push(build_case_result(engine, &file, &case, &decision));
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

fn build_case_result(engine: &Engine, file: &Path, case: &PolicyTestCase, decision: &Decision) -> PolicyCaseResult {
    let rule = decision.rule().map(|rule| rule.id.clone());
    let found = ExpectedDecision {
        outcome: decision.outcome,
        obligations: if case.expected.obligations.is_some() { Some(decision.obligations.clone()) } else { None },
        rule,
    };
    PolicyCaseResult {
        file: file.display().to_string(),
        what: case.what.clone(),
        passed: case.expected.is_met_by(decision),
        expected: case.expected.to_string(),
        inputs: found.rule.as_ref().map(|rule| decisive_inputs(engine, &case.input, rule)).unwrap_or_default(),
        found: found.to_string(),
    }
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
