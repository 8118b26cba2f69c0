//! Repeats every test replay with the Python verifier, which must reach the same result.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{LazyLock, Mutex, PoisonError};

use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::source::InMemoryBundle;
use cresset_protocol::ids::ConsortiumId;
use serde_json::{Value, json};

/// Identifies the only finding that requires Cedar, which the Python verifier lacks.
const NEEDS_CEDAR: &str = "but evaluates to";

type Pipes = (ChildStdin, BufReader<ChildStdout>);

/// One Python process for all replays of this test process. It ends with its standard input.
static WORKER: LazyLock<Option<Mutex<Pipes>>> = LazyLock::new(|| {
    let mut command = python("tests.worker")?;
    #[expect(clippy::zombie_processes, reason = "it lives as long as the test process")]
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    Some(Mutex::new((child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()))))
});

fn python(module: &str) -> Option<Command> {
    let Some(python) = std::env::var_os("CRESSET_VERIFIER_PYTHON") else {
        cresset_test_support::report_skip_or_panic("verifier", "the Python verifier (CRESSET_VERIFIER_PYTHON)");
        return None;
    };
    // `make test` leaves the comparison to `make test-system`, which runs these tests again.
    if python.is_empty() {
        return None;
    }
    let mut command = Command::new(python);
    command.args(["-m", module]).env("PYTHONPATH", cresset_test_support::repository_root().join("audit/python"));
    Some(command)
}

/// Asserts that the Python verifier has the same exit code as `cresset-audit replay`, unless it lacks one of the options.
#[track_caller]
pub fn compare_command(directory: &Path, arguments: &str, exit_code: i32) {
    let is_comparable = arguments
        .split(' ')
        .all(|word| !["--html", "--report", "--require", "--policy", "--partner-bundle"].contains(&word));
    let Some(mut command) = python("cresset_verify") else { return };
    if !is_comparable {
        return;
    }
    let words = arguments.split(' ').filter(|word| *word != "--verbose");
    let output = command.current_dir(directory).args(words).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(exit_code), "the verifiers disagree on `{arguments}`:\n{said}");
}

/// Asserts that the Python verifier finds the same in a directory of bundles as `cresset-audit watch`.
#[track_caller]
pub fn compare_watch(directory: &Path, arguments: &str, ours: &Value) {
    let Some(mut command) = python("cresset_verify") else { return };
    let output = command.current_dir(directory).arg("--incremental").args(arguments.split(' ')).output().unwrap();
    assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    let second: Value = serde_json::from_slice(&output.stdout).unwrap();
    let summary = |status: &Value| {
        let findings = status["findings"].as_array().unwrap().iter();
        let findings: BTreeSet<String> = findings.map(|one| format!("{} {}", one["kind"], one["subject"])).collect();
        json!([status["verdict"], findings, status["logs"]])
    };
    assert_eq!(summary(&second), summary(ours), "the verifiers disagree:\n{second:#}\n{ours:#}");
}

/// Asserts that the Python verifier has the exit code of `cresset-audit verify --json`, and proves the same.
#[track_caller]
pub fn compare_exhibit_command(file: &Path, consortium: &ConsortiumId, exit_code: i32, ours: &str) {
    let Some(mut command) = python("cresset_verify") else { return };
    let output =
        command.arg(file).args(["--exhibit", "--json", "--consortium", &consortium.to_string()]).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(exit_code), "the verifiers disagree:\n{said}\n{ours}");
    if exit_code == 0 {
        assert_eq!(serde_json::from_str::<Value>(&said).unwrap(), serde_json::from_str::<Value>(ours).unwrap());
    }
}

/// What the Python verifier says about the bytes of an exhibit. `None` if it is not available.
pub fn verify_exhibit(file: &[u8], consortium: &ConsortiumId) -> Option<Value> {
    let header = json!({ "exhibit": file.len(), "consortium": consortium.to_string() });
    ask_worker(&[format!("{header}\n").as_bytes(), file].concat())
}

fn ask_worker(message: &[u8]) -> Option<Value> {
    let mut worker = WORKER.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
    worker.0.write_all(message).expect("the Python verifier runs");
    let mut line = String::new();
    worker.1.read_line(&mut line).unwrap();
    Some(serde_json::from_str(&line).expect("the Python verifier answers"))
}

/// Replays with both verifiers, and asserts that they agree on the verdict and on how far each log is confirmed.
#[track_caller]
pub fn replay(request: &ReplayRequest<'_>) -> Report {
    let report = cresset_audit::replay::replay(request);
    let Some(second) = second_result(request) else { return report };
    let verdict = report.verdict;
    let mut decisive = report.findings.iter().filter(|finding| finding.verdict == verdict).peekable();
    let needs_cedar = decisive.peek().is_some() && decisive.all(|finding| finding.what.contains(NEEDS_CEDAR));
    assert!(
        second["verdict"] == verdict.name() || needs_cedar,
        "the verifiers disagree:\n{second:#}\n{}",
        report.to_text()
    );
    if report.findings.is_empty() {
        let whole = serde_json::to_value(&report).unwrap();
        assert_eq!(second["notices"], whole.get("notices").cloned().unwrap_or(json!([])));
        assert_eq!(second["operations"], whole.get("operations").cloned().unwrap_or(json!([])));
        assert_eq!(second["suspensions"], whole["rosters"]["suspensions"]);
        let ours = serde_json::to_value(&report.logs).unwrap();
        let summary = |logs: &Value, confirmed: &str| {
            let row = |log: &Value| {
                json!([log["origin"], log["size"], log["in_scope"], log.pointer(confirmed), log["confirmed_until"]])
            };
            let mut rows: Vec<String> = logs.as_array().unwrap().iter().map(|log| row(log).to_string()).collect();
            rows.sort();
            rows
        };
        assert_eq!(summary(&second["logs"], "/confirmed_size"), summary(&ours, "/confirmations/confirmed_size"));
    }
    report
}

fn second_result(request: &ReplayRequest<'_>) -> Option<Value> {
    let demand = match request.demand {
        ConfirmationRequirement::Fraction(QuorumFraction::Any) => "any",
        ConfirmationRequirement::Fraction(QuorumFraction::Majority) => "majority",
        ConfirmationRequirement::Fraction(QuorumFraction::Full) => "full",
        // The Python verifier does not read witness policy files.
        ConfirmationRequirement::Policy(_) => return None,
    };
    WORKER.as_ref()?;
    let bundles: Vec<InMemoryBundle> =
        request.sources.iter().map(|source| InMemoryBundle::load(*source, 1 << 20, 1 << 30).unwrap()).collect();
    let lengths =
        |bundle: &InMemoryBundle| bundle.0.iter().map(|(path, content)| json!([path, content.len()])).collect();
    let header = json!({
        "bundles": bundles.iter().map(lengths).collect::<Vec<Vec<Value>>>(),
        "consortium": request.consortium.map(|id| id.to_string()),
        "demand": demand,
        "public_only": request.public_only,
        "until": request.until.map(|time| time.0),
        "hubs": request.hubs,
    });
    let mut message = format!("{header}\n").into_bytes();
    bundles.iter().flat_map(|bundle| bundle.0.values()).for_each(|content| message.extend(content));
    ask_worker(&message)
}
