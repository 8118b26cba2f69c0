//! `cresset policy`: checks, tests and activates policies, and explains their decisions.
//!
//! The cases of `cresset policy test` are TOML files. Top-level keys are shared by all cases of a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use cresset_api::client::ControlClient;
use cresset_api::command_error::{CASE_FILE_BYTES_MAX, CaseFileError, CaseSyntaxError};
use cresset_api::output::pluralise_count;
use cresset_api::publish::LaneArgument;
use cresset_api::{CommandError, CommandResult, ExitCode, Operation, Output, Table};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_policy::case::{ExpectedDecision, PolicyTestCase};
use cresset_policy::check::{PolicyCheckReport, PolicyFinding, Severity, check};
use cresset_policy::explain::decisive_inputs;
use cresset_policy::source::{self, SourceError};
use cresset_policy::{Engine, Layer, PolicyBundle, PolicySourceText};
use cresset_protocol::ids::ObjectUuid;
use serde::Serialize;
use serde_json::{Map, Value};

use super::{AdoptPolicyRequest, BundleText, PolicyResponse, PreviewRequest, PreviewResponse, RollbackRequest, text};
use crate::documents::{FileOptions, ValidatedFiles};
use crate::explain::{self, ExplainQuery, ExplainResponse};
use crate::impact::{self, ImpactArguments, ImpactResponse};

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Check policy files for mistakes; works offline.
    Check(PolicyCheckArguments),
    /// Run the test cases (*.toml) next to the policy files; works offline.
    Test(PolicyCheckArguments),
    /// Activate national policies, replacing the current ones.
    Adopt(AdoptArguments),
    /// Show the active baseline, consortium and national policies.
    Show {
        /// Print the rules of this layer, as Cedar text.
        layer: Option<ActiveLayerArgument>,
    },
    /// Show which policies were active when, and who changed them.
    History,
    /// Return to the previous national policies.
    Rollback(RollbackRequest),
    /// Explain which rule lets a hub receive content, or holds it back.
    Explain(PolicyExplainArguments),
    /// Show what must change for a hub to receive the held content.
    WhyNot(PolicyExplainArguments),
    /// List the objects that a hub received from you.
    WhatGot(ImpactArguments),
}

#[derive(Debug, Args)]
pub struct PolicyCheckArguments {
    /// A directory with sharing.toml or *.cedar files, or one such file.
    policies: PathBuf,
    /// The layer that the policies belong to.
    #[arg(long, value_enum, default_value = "national")]
    layer: LayerArgument,
    /// Also apply these consortium policies: a file or directory with the output of `cresset policy show consortium`.
    #[arg(long, value_name = "POLICIES")]
    consortium: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LayerArgument {
    /// This hub's own.
    National,
    /// Agreed by the consortium.
    Consortium,
}

impl From<LayerArgument> for Layer {
    fn from(layer: LayerArgument) -> Self {
        match layer {
            LayerArgument::National => Self::National,
            LayerArgument::Consortium => Self::Consortium,
        }
    }
}

#[derive(Debug, Args)]
pub struct AdoptArguments {
    /// A directory with sharing.toml or *.cedar files, or one such file.
    pub(crate) policies: PathBuf,
    /// Display name of the policy bundle.
    #[arg(long, default_value = "national")]
    pub(crate) name: String,
    /// Its version number [default: the next].
    #[arg(long, value_name = "N")]
    pub(crate) version: Option<u64>,
    /// Only say which stored objects would be recalled or shared.
    #[arg(long)]
    dry_run: bool,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    pub(crate) reason: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ActiveLayerArgument {
    /// Shipped with the program.
    Baseline,
    /// Agreed by the consortium.
    Consortium,
    /// This hub's own.
    National,
}

impl From<ActiveLayerArgument> for Layer {
    fn from(layer: ActiveLayerArgument) -> Self {
        match layer {
            ActiveLayerArgument::Baseline => Self::Baseline,
            ActiveLayerArgument::Consortium => Self::Consortium,
            ActiveLayerArgument::National => Self::National,
        }
    }
}

#[derive(Debug, Args)]
pub struct PolicyExplainArguments {
    /// UUID of an object that this hub published, or a file that is not published yet.
    pub(crate) object: String,
    /// Country, domain or hub id.
    pub(crate) hub: String,
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// For a file: like `publish --group`.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// For a file: like `publish --to`.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// For a file: like the same option of `publish`.
    #[arg(long)]
    pub(crate) only: bool,
    /// For a file: like the same option of `publish`.
    #[arg(long, value_enum, default_value = "normal")]
    pub(crate) lane: LaneArgument,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset policy check policies/",
    "cresset policy test policies/",
    "cresset policy adopt policies/ --dry-run",
    "cresset policy adopt policies/ --reason \"new national rules\"",
    "cresset policy show national",
    "cresset policy history",
    "cresset policy rollback --reason \"held back the feed\"",
    "cresset policy explain event.json EE",
    "cresset policy why-not event.json EE",
    "cresset policy what-got EE --since 2026-12-01",
];

/// Calls `client` only for commands that contact the hub, so that the others work without a configuration.
pub fn run_policy_command<E: From<CommandError>>(
    command: &PolicyCommand,
    client: impl FnOnce() -> Result<ControlClient, E>,
    output: Output,
) -> Result<ExitCode, E> {
    let outcome = match command {
        PolicyCommand::Check(arguments) => check_policy_files(arguments, output),
        PolicyCommand::Test(arguments) => run_policy_tests(arguments, output),
        PolicyCommand::Adopt(arguments) => adopt_policy(&client()?, arguments, output),
        PolicyCommand::Show { layer } => show_policy(&client()?, layer.map(Into::into), output),
        PolicyCommand::History => {
            let history = client()?.call(super::HISTORY, &()).map_err(CommandError::from)?;
            output.print_success(&history, text::render_history)
        }
        PolicyCommand::Rollback(request) => submit_policy_change(&client()?, super::ROLL_BACK, request, output),
        PolicyCommand::Explain(arguments) => {
            let answer = fetch_explanation(&client()?, explain::EXPLAIN_OBJECT, explain::EXPLAIN_DOCUMENT, arguments)?;
            output.print_success(&answer, explain::text::render_decisions)
        }
        PolicyCommand::WhyNot(arguments) => {
            let answer = fetch_explanation(&client()?, explain::WHY_NOT_OBJECT, explain::WHY_NOT_DOCUMENT, arguments)?;
            output.print_success(&answer, explain::text::render_suggestions)
        }
        PolicyCommand::WhatGot(arguments) => {
            let releases = impact::fetch_releases_made_to_hub(&client()?, arguments)?;
            output.print_success(&releases, render_releases)
        }
    };
    Ok(outcome?)
}

fn adopt_policy(client: &ControlClient, arguments: &AdoptArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    print_unknown_names(client, &source);
    if arguments.dry_run {
        return preview_policy(client, &source, output);
    }

    let request = AdoptPolicyRequest {
        name: arguments.name.clone(),
        version: arguments.version,
        policies: source.text().to_owned(),
        reason: arguments.reason.clone().unwrap_or_default(),
    };
    submit_policy_change(client, super::ADOPT, &request, output)
        .inspect(|_| _ = print_policy_warnings(client, &source))
        .inspect_err(|_| print_policy_errors(client, &source))
}

/// Only warns, because a connector or a member may be added later.
fn print_unknown_names(client: &ControlClient, source: &PolicySourceText) {
    let request = PreviewRequest { policies: source.text().to_owned(), from: None };

    // The next call reports a policy that does not load, or a hub that does not answer.
    for (rule, name) in client.call(super::UNKNOWN_NAMES, &request).unwrap_or_default() {
        let _ = writeln!(
            io::stderr(),
            "warning: rule `{rule}` names `{name}`, which this hub does not know; is it misspelt?"
        );
    }
}

fn preview_policy(client: &ControlClient, source: &PolicySourceText, output: Output) -> CommandResult {
    if !print_policy_warnings(client, source) {
        return Ok(ExitCode::Failure);
    }

    let mut request = PreviewRequest { policies: source.text().to_owned(), from: None };
    let mut total = PreviewResponse::default();
    loop {
        let page = client.call(super::PREVIEW, &request)?;
        total.examined += page.examined;
        page.effects.0.into_iter().for_each(|(cause, group)| total.effects.add(cause, group));

        request.from = page.next;
        if request.from.is_none() {
            return output.print_success(&total, text::render_preview);
        }
        // If stderr is closed, there is nowhere to report that.
        let _ = writeln!(io::stderr(), "{} objects examined", total.examined);
    }
}

fn show_policy(client: &ControlClient, layer: Option<Layer>, output: Output) -> CommandResult {
    let answer = client.call(super::SHOW, &())?;
    let Some(layer) = layer else {
        return output.print_success(&answer, text::render_active_policy);
    };
    let is_of_layer = |one: &&BundleText| one.bundle.title.as_ref().is_some_and(|title| title.layer == layer);
    let bundle = answer.bundles.iter().find(is_of_layer).ok_or(CommandError::NoPolicy(layer.name()))?;
    output.print_success(bundle, text::render_rules)
}

fn submit_policy_change<Request: Serialize>(
    client: &ControlClient,
    operation: Operation<Request, PolicyResponse>,
    request: &Request,
    output: Output,
) -> CommandResult {
    let answer = client.call(operation, request)?;
    output.print(&answer, text::render_active_policy);
    Ok(if answer.second_word_until.is_some() { ExitCode::Pending } else { ExitCode::Ok })
}

fn fetch_explanation(
    client: &ControlClient,
    of_object: Operation<ExplainQuery, ExplainResponse>,
    of_document: Operation<ExplainQuery, ExplainResponse>,
    arguments: &PolicyExplainArguments,
) -> Result<ExplainResponse, CommandError> {
    let query = ExplainQuery {
        hub: arguments.hub.clone(),
        group: arguments.group.clone(),
        to: arguments.to.clone(),
        only: arguments.only,
        lane: arguments.lane.into(),
        ..ExplainQuery::default()
    };
    if ObjectUuid::parse_hyphenated(&arguments.object).is_ok() {
        return Ok(client.call(of_object, &ExplainQuery { object: Some(arguments.object.clone()), ..query })?);
    }

    let options = arguments.options.fetch_earlier_columns(client)?;
    let mut documents = ValidatedFiles::read_and_validate(&[PathBuf::from(&arguments.object)], &options)?;
    let all = documents.require_single_batch()?;
    let query = ExplainQuery { media_type: documents.media_type(0).map(String::from), ..query };
    Ok(client.upload(of_document, &query, documents.append_batch(Vec::new(), all)?)?)
}

/// Lists every release, newest first, because an older release may contain units that a newer one lacks.
fn render_releases(answer: &ImpactResponse) -> String {
    let mut releases: Vec<_> = answer.releases.iter().collect();
    releases.sort_by_key(|release| std::cmp::Reverse(release.at));

    let objects = releases.iter().map(|release| &release.uuid).collect::<BTreeSet<_>>().len();
    let country = &answer.country;
    let domain = &answer.domain;
    let since = format_utc_time(answer.since);
    let text = if releases.is_empty() {
        format!("{country} {domain} received nothing from this hub since {since}.\n")
    } else {
        let mut table = Table::with_heading(0, &["object", "version", "released", "units"]);
        for release in &releases {
            let markings: Vec<String> = release.markings.iter().map(|(tlp, units)| format!("{units} {tlp}")).collect();
            table.add_row([
                &release.uuid,
                &release.version.to_string(),
                &format_utc_time(release.at),
                &markings.join(", "),
            ]);
        }

        let what = format!("{} in {}", pluralise_count(objects, "object"), pluralise_count(releases.len(), "release"));
        format!("{country} {domain} received {what} from this hub since {since}.\n\n{}", table.render())
    };
    text + &impact::render_caveats(answer)
}

fn check_policy_files(arguments: &PolicyCheckArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    let checked = check(&source, arguments.layer.into(), &load_baseline_and_consortium_policies(arguments)?)?;
    output.print(&checked, render_check_report);
    Ok(if checked.is_ok() { ExitCode::Ok } else { ExitCode::Failure })
}

/// The lower policy layers: the baseline, and the consortium's policies if given.
fn load_baseline_and_consortium_policies(arguments: &PolicyCheckArguments) -> Result<Vec<PolicyBundle>, CommandError> {
    let agreed = arguments.consortium.as_deref().map(PolicySourceText::read).transpose()?;
    let agreed = agreed.map(|source| source.bundle("consortium", 1, Layer::Consortium));
    Ok(std::iter::once(PolicyBundle::baseline()).chain(agreed).collect())
}

/// Prints the file and line of each error in rejected national policies. The hub cannot, because it sees only their joined text.
pub(crate) fn print_policy_errors(client: &ControlClient, source: &PolicySourceText) {
    check_policy_and_print_findings(client, source, |checked| !checked.is_ok());
}

/// Prints all findings about national policies, and returns whether they are free of errors.
fn print_policy_warnings(client: &ControlClient, source: &PolicySourceText) -> bool {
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

fn render_check_report(checked: &PolicyCheckReport) -> String {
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
fn run_policy_tests(arguments: &PolicyCheckArguments, output: Output) -> CommandResult {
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
                inputs: found.rule.as_ref().map_or_default(|rule| decisive_inputs(engine, &case.input, rule)),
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
