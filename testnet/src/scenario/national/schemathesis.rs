//! Schemathesis generates valid and invalid requests from the OpenAPI description, and validates the responses.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::{Method, StatusCode};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::hub::Hub;
use crate::misp::client::Client;
use crate::process::capture_output_within;
use crate::story::StepReporter;

/// No server errors, and every response conforms to the description.
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance,\
                      response_schema_conformance";
/// Drawn at random for each operation and kind of data.
const EXAMPLES_MAX: &str = "4";
/// Several workers help because calls mostly wait out the deliberate delay of 404 responses.
const WORKERS: &str = "6";
const CASES_MIN: u64 = 1_000;
/// The default of 10 s would time the hub, whose test build shares its cores with other tests. Only a hang reaches this.
const REQUEST_TIMEOUT_SECONDS: &str = "120";
/// The coverage phase makes about 9,000 calls.
const RUN_DEADLINE: Duration = Duration::from_secs(3600);

/// Several kinds of account, so that requests pass authorisation. The first also runs the coverage phase.
const CALLERS: [(&str, &str, &str); 3] = [
    ("fuzz@hub.example", "--kind person --publishes", "coverage,fuzzing"),
    ("fuzz@grid.example", "--kind constituent --need-to-know --contributes --administers", "fuzzing"),
    ("fuzz@court.example", "--kind auditor", "fuzzing"),
];

/// Schemathesis reuses ids from responses, so these routes can revoke the caller's own key. They are called last.
const REVOKING_PATHS: &str = "^/accounts/.+/(key|disable)$";
/// Schemathesis cannot encode CBOR, so it sends those routes arbitrary bytes. Its workers call `ast.parse`, which is not
/// thread-safe in Python 3.11 ("AST constructor recursion depth mismatch").
const HOOKS: &str = "\
import ast, threading, schemathesis
schemathesis.serializer.alias('application/cbor', 'application/octet-stream')
parse, lock = ast.parse, threading.RLock()
def locked_parse(*args: object, **options: object) -> ast.AST:
    with lock:
        return parse(*args, **options)
ast.parse = locked_parse
";

/// Runs Schemathesis against the hub as each kind of account, and fails unless it passes with enough generated
/// calls.
pub(super) fn run_schemathesis(story: &StepReporter, python: &Path, hub: &Hub<'_>, directory: &Path) -> Result<()> {
    let runtime = Runtime::new()?;
    let report_file = directory.join("described.json");
    std::fs::write(directory.join("hooks.py"), HOOKS)?;

    let mut cases = 0;
    for (name, options, phases) in CALLERS {
        let client = Client::create_account(hub, name, options)?;

        // The routes that can revoke the caller's key get a run of their own, after the others.
        for filter in ["--exclude-path-regex", "--include-path-regex"] {
            check_key_is_valid(&runtime, &client, name)?;
            let mut command = build_command(python, hub, &client, filter, phases, &report_file);
            command.current_dir(directory).env("SCHEMATHESIS_HOOKS", "hooks");
            cases += run_and_count_cases(&mut command, name, &report_file)?;
        }
    }

    ensure!(cases >= CASES_MIN, "only {cases} calls");
    story.print_text(&format!("{cases} calls: no failure of the server, and every answer as described."));
    Ok(())
}

/// Checks that the hub still accepts the key of the account `name`.
fn check_key_is_valid(runtime: &Runtime, client: &Client, name: &str) -> Result<()> {
    let status = runtime
        .block_on(async { client.build_authenticated_request(Method::GET, "accounts/assets").send().await })?
        .status();
    let is_valid = status.is_success() || status == StatusCode::TOO_MANY_REQUESTS;
    ensure!(is_valid, "the key of {name} gets {status}, so the calls with it test little");
    Ok(())
}

/// Runs Schemathesis once as the account `name`, and returns the number of calls in its report.
fn run_and_count_cases(command: &mut Command, name: &str, report_file: &Path) -> Result<u64> {
    let output = capture_output_within(command, RUN_DEADLINE).context("cannot run Schemathesis")?;
    ensure!(
        output.status.success(),
        "Schemathesis failed with the key of {name}:\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );

    let report: Value = serde_json::from_slice(&std::fs::read(report_file)?)?;
    count_cases(&report).context("the report does not say how many calls there were")
}

/// Builds the command line of one run. `filter` is the option that includes or excludes [`REVOKING_PATHS`].
fn build_command(python: &Path, hub: &Hub<'_>, client: &Client, filter: &str, phases: &str, report: &Path) -> Command {
    let mut command = Command::new(python.with_file_name("schemathesis"));
    command.arg("run").arg(format!("{}/openapi.json", client.url)).args([filter, REVOKING_PATHS]);
    command.args(["--header", &format!("Authorization: {}", client.key), "--checks", CHECKS]);
    command.arg("--tls-verify").arg(hub.site.api_certificate_path());
    command.args(["--phases", phases, "--max-examples", EXAMPLES_MAX, "--workers", WORKERS]);
    command.args(["--no-shrink", "--generation-deterministic", "--warnings", "off"]);
    command.args(["--report", "json", "--report-json-path"]).arg(report);
    command.args(["--request-timeout", REQUEST_TIMEOUT_SECONDS]);
    command
}

fn count_cases(report: &Value) -> Option<u64> {
    report.pointer("/test_cases/generated")?.as_u64()
}
