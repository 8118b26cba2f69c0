//! `cresset policy check`.

use std::io::{self, Write};

use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, ExitCode, Output};
use cresset_hub::text::escape_untrusted;
use cresset_policy::check::{PolicyCheckReport, PolicyFinding, Severity, check};
use cresset_policy::{Layer, PolicyBundle, PolicySourceText};

use super::arguments::PolicyCheckArguments;

pub fn check_policy_files(arguments: &PolicyCheckArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    let checked = check(&source, arguments.layer.into(), &load_baseline_and_consortium_policies(arguments)?)?;
    output.print(&checked, render_check_report);
    Ok(if checked.is_ok() { ExitCode::Ok } else { ExitCode::Failure })
}

/// The lower policy layers: the baseline, and the consortium's policies if given.
pub(super) fn load_baseline_and_consortium_policies(
    arguments: &PolicyCheckArguments,
) -> Result<Vec<PolicyBundle>, CommandError> {
    let agreed = arguments.consortium.as_deref().map(PolicySourceText::read).transpose()?;
    let agreed = agreed.map(|source| source.bundle("consortium", 1, Layer::Consortium));
    Ok(std::iter::once(PolicyBundle::baseline()).chain(agreed).collect())
}

/// Prints the file and line of each error in rejected national policies. The hub cannot, because it sees only their joined text.
pub(crate) fn print_policy_errors(client: &ControlClient, source: &PolicySourceText) {
    check_policy_and_print_findings(client, source, |checked| !checked.is_ok());
}

/// Prints all findings about national policies, and returns whether they are free of errors.
pub(super) fn print_policy_warnings(client: &ControlClient, source: &PolicySourceText) -> bool {
    check_policy_and_print_findings(client, source, |checked| {
        !checked.findings.is_empty() || !checked.uncovered.is_empty()
    })
}

fn check_policy_and_print_findings(
    client: &ControlClient,
    source: &PolicySourceText,
    is_wanted: fn(&PolicyCheckReport) -> bool,
) -> bool {
    let below: Vec<PolicyBundle> =
        std::iter::once(PolicyBundle::baseline()).chain(fetch_consortium_bundle(client)).collect();
    let Ok(checked) = check(source, Layer::National, &below) else { return true };
    if is_wanted(&checked) {
        // If stderr is closed, there is nowhere to report that.
        let _ = io::stderr().lock().write_all(render_check_report(&checked).as_bytes());
    }
    checked.is_ok()
}

/// Fetches the consortium's policies from the hub.
fn fetch_consortium_bundle(client: &ControlClient) -> Option<PolicyBundle> {
    let answer = client.call(crate::policy::SHOW, &()).ok()?;
    answer.bundles.into_iter().find_map(|one| {
        let title = one.bundle.title.filter(|title| title.layer == Layer::Consortium)?;
        Some(PolicyBundle::overlay(&title.name, title.version, Layer::Consortium, &one.policies))
    })
}

pub(super) fn render_check_report(checked: &PolicyCheckReport) -> String {
    let mut text: String = checked.findings.iter().map(|finding| render_finding(finding) + "\n").collect();
    text.extend(checked.limits.iter().map(|limit| format!("{} closes: {}\n", limit.rule, limit.closes.join(", "))));
    text.extend(checked.uncovered.iter().map(|one| format!("{} is not fully checked: {}\n", one.rule, one.reason)));

    let count = |severity| checked.findings.iter().filter(|finding| finding.severity == severity).count();
    let summary = match (count(Severity::Error), count(Severity::Warning)) {
        (0, 0) => "no mistake found".to_owned(),
        (0, warnings) => pluralise_count(warnings, "warning"),
        (errors, 0) => pluralise_count(errors, "error"),
        (errors, warnings) => format!("{}, {}", pluralise_count(errors, "error"), pluralise_count(warnings, "warning")),
    };
    format!("{text}{}: {summary}\n", pluralise_count(checked.written, "rule"))
}

/// Renders a finding with its underlined source line, like a compiler.
fn render_finding(finding: &PolicyFinding) -> String {
    let place = &finding.place;
    let severity = match finding.severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
    };
    let number = place.line.to_string();
    let gutter = " ".repeat(number.len());
    let before: String = place.source.chars().take(place.column.saturating_sub(1)).collect();
    let mark = " ".repeat(escape_untrusted(&before).chars().count()) + &"^".repeat(place.length);
    format!(
        "{severity}: {}\n{gutter}--> {}:{number}:{}\n{number} | {}\n{gutter} | {mark}\nhint: {}\n",
        escape_untrusted(&finding.message),
        escape_untrusted(&place.file),
        place.column,
        escape_untrusted(&place.source),
        escape_untrusted(&finding.hint)
    )
}
