//! `cresset review`: the review queue.

mod answer;
pub mod cases;

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::orders::OperatorActionLog;
use cresset_api::output::publish::{self, PublishText};
use cresset_api::{CommandError, CommandResult, ExitCode, Operation, Output, Routes, Table, files};
use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::IngestService;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::response::{PublishResponse, UnitLabel};
use cresset_hub::review::{ReviewQueue, SourceBacklog};
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};

/// Response: what waits for a person, with its clock.
const LIST: Operation<(), ReviewListResponse> = Operation::get("/v1/review");

/// Response: one case with its units and document.
const SHOW: Operation<(), ReviewCaseResponse> = Operation::get("/v1/review/{id}");

/// Request: `{"order": "release", "id": 4, "reason": "..."}`, or `drop`.
/// Response: takes another hub's object, or destroys it; its owner is told.
const DECIDE: Operation<ReviewDecisionRequest, CaseSummary> = Operation::post("/v1/review");

/// Request: `{"id": 4, "label": "green", "reason": "..."}`, or `role` and `units`; `distribution`; `document`.
/// Response: the next version of an own object, published or given back.
const ANSWER: Operation<ReviewAnswerRequest, AnsweredCase> = Operation::post("/v1/review/answer");

/// Response: what is held only because it is unlabelled or unclear, by source, with the text of a request.
const HELD: Operation<(), HeldContentResponse> = Operation::get("/v1/held");

/// Lists and resolves review cases.
#[derive(Clone)]
pub struct ReviewService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) review: Arc<ReviewQueue>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) ingest: Arc<IngestService>,
    pub(super) action_log: OperatorActionLog,
}

pub(crate) fn routes(reviews: ReviewService) -> Router {
    Routes::new(reviews)
        .blocking(LIST, |reviews, _, ()| reviews.list_cases())
        .blocking(SHOW, |reviews, call, ()| reviews.load_case(call.number()?))
        .blocking(DECIDE, |reviews, call, request| reviews.decide_case(call.caller, request))
        .awaiting(ANSWER, async |reviews, call, request| Ok(reviews.answer_case(call.caller, request).await?))
        .blocking(HELD, |reviews, _, ()| reviews.summarise_held_content())
        .finish()
}

/// All open review cases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReviewListResponse {
    /// Oldest first.
    pub cases: Vec<CaseSummary>,
}

/// A summary of a review case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CaseSummary {
    /// The case number.
    pub id: u64,
    /// `received` from another hub, or an `own` object.
    pub kind: String,
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Title of the object.
    pub title: String,
    /// Country of the hub that it came from, or the organisation that made it.
    pub source: String,
    /// The reason code (`docs/reference/not-taken.md`), or the ids of the rules that require the review.
    pub reason: String,
    /// A description of the reason.
    pub words: String,
    /// Number of held units.
    pub units: u64,
    /// When the case was opened, in POSIX seconds.
    pub since: u64,
    /// The review deadline, in POSIX seconds.
    pub due: u64,
    /// Whether the deadline has passed.
    pub overdue: bool,
}

/// One case with all that a person needs to decide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReviewCaseResponse {
    pub summary: CaseSummary,
    /// The held units.
    pub units: Vec<CaseUnit>,
    /// The native document.
    pub native: serde_json::Value,
    /// Suggested actions.
    pub advice: Vec<String>,
}

/// A unit that is held for review.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CaseUnit {
    pub unit: UnitLabel,
    /// Its value, where it has one.
    pub value: String,
    /// The rule that requires the review.
    pub rule: String,
}

/// A reviewer's decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Subcommand)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ReviewDecisionRequest {
    /// Accept another hub's object unchanged.
    #[command(name = "approve")]
    Release {
        /// Its number in `cresset review list`.
        id: u64,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Erase another hub's object, or leave your own held content unsent.
    #[command(name = "reject")]
    Drop {
        /// Its number in `cresset review list`.
        id: u64,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// A reviewer's answer about one of this hub's objects. It becomes a tag in the next version, which is
/// published with the same addressing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct ReviewAnswerRequest {
    /// Its number in `cresset review list`.
    pub id: u64,
    /// TLP for content whose label is missing or unreadable, or whose text may restrict it: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Replace the MISP distribution that holds back your own event: connected, all.
    #[arg(long, value_name = "LEVEL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub distribution: Option<String>,
    /// Whom the identifiers belong to: attacker, victim, bystander.
    #[arg(long, conflicts_with = "label")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The text that looked like a restriction is not one. The content keeps its label.
    #[arg(long, conflicts_with_all = ["label", "role"])]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub false_alarm: bool,
    /// Numbers of the units that --role applies to [default: all that need a role].
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "role")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<u32>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// Return the corrected document instead of publishing it.
    #[arg(skip)]
    #[serde(default)]
    pub document: bool,
}

/// The result of answering a review case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnsweredCase {
    /// The correction to make at the source, so that later versions are not held again. Empty if the hub remembers the answer.
    pub at_the_source: String,
    /// The corrected document, if requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// The next version as it was published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub published: Option<PublishResponse>,
}

/// This hub's content that is held for a missing or unclear label.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldContentResponse {
    /// By organisation, the one with most units first.
    pub sources: Vec<SourceBacklog>,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset review list",
    "cresset review show 4",
    "cresset review approve 4 --reason \"confirmed by telephone\"",
    "cresset review reject 4 --reason \"sent by mistake\"",
    "cresset review answer 5 --label green --reason \"asked the source\"",
    "cresset review held",
];

#[derive(Debug, Subcommand)]
pub enum ReviewCommand {
    /// List the waiting items, oldest first.
    List,
    /// Show one item: why it waits, its content, and your options.
    Show {
        /// Its number in `cresset review list`.
        id: u64,
    },
    #[command(flatten)]
    Order(ReviewDecisionRequest),
    /// Supply a missing label or role for your own object, or dismiss a false alarm, and publish the new version.
    Answer(ReviewAnswerArguments),
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("answer").required(true).multiple(true).args(["label", "role", "distribution", "false_alarm"]))]
pub struct ReviewAnswerArguments {
    #[command(flatten)]
    pub(crate) request: ReviewAnswerRequest,
    /// Write the corrected document instead of publishing it.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

pub fn run_review_command(client: &ControlClient, command: &ReviewCommand, output: Output) -> CommandResult {
    let (request, consequence) = match command {
        ReviewCommand::List => return output.print_success(&client.call(LIST, &())?, render_list),
        ReviewCommand::Show { id } => {
            return output.print_success(&client.call(SHOW.at(id), &())?, render_case);
        }
        ReviewCommand::Answer(arguments) => return answer_case(client, arguments, output),
        ReviewCommand::Order(request @ ReviewDecisionRequest::Release { .. }) => {
            (request, "It is served from now on, and its owner is told.")
        }
        ReviewCommand::Order(request @ ReviewDecisionRequest::Drop { .. }) => {
            (request, "It is removed from the review queue.")
        }
    };
    let case = client.call(DECIDE, request)?;
    output.print_success(&case, |case| {
        format!("{} version {}: {consequence}\n", escape_untrusted(&case.uuid), case.version)
    })
}

pub fn show_held_content(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(HELD, &())?, render_held_content)
}

fn answer_case(client: &ControlClient, arguments: &ReviewAnswerArguments, output: Output) -> CommandResult {
    let request = ReviewAnswerRequest { document: arguments.out.is_some(), ..arguments.request.clone() };
    let answer = client.call(ANSWER, &request)?;
    if let Some(path) = &arguments.out {
        let document = answer.document.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write_private(path, document.as_bytes())?;
    }
    output.print(&answer, |answer| render_answered_case(answer, &PublishText::new(output)));
    Ok(answer.published.as_ref().map_or(ExitCode::Ok, publish::exit_code))
}

/// Renders the list of review cases.
pub fn render_list(answer: &ReviewListResponse) -> String {
    if answer.cases.is_empty() {
        return "Nothing waits for review.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "since", "due", "from", "units", "reason", "object"]);
    for case in &answer.cases {
        let due = if case.overdue { "OVERDUE".to_owned() } else { format_utc_time(case.due) };
        let id = case.id.to_string();
        let units = case.units.to_string();
        table.add_row([
            &id,
            &format_utc_time(case.since),
            &due,
            &format_source(case),
            &units,
            &case.reason,
            &case.title,
        ]);
    }
    format!("{}\n`cresset review show ID` shows the details.\n", table.render())
}

fn format_source(case: &CaseSummary) -> String {
    match (case.kind.as_str(), case.source.is_empty()) {
        ("own", true) => "own".to_owned(),
        ("own", false) => format!("own ({})", case.source),
        _ => case.source.clone(),
    }
}

fn render_case(answer: &ReviewCaseResponse) -> String {
    let summary = &answer.summary;
    let mut facts = Table::new(0);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    facts.add_row(["title", &summary.title]);
    facts.add_row(["from", &format_source(summary)]);
    facts.add_row(["reason", &summary.reason]);
    facts.add_row(["", &summary.words]);
    facts.add_row(["since", &format_utc_time(summary.since)]);
    let due = if summary.overdue {
        format!("{} OVERDUE", format_utc_time(summary.due))
    } else {
        format_utc_time(summary.due)
    };
    facts.add_row(["due", &due]);

    let mut units = Table::with_heading(0, &["unit", "tlp", "what", "rule", "value"]);
    for one in &answer.units {
        units.add_row([&format!("#{}", one.unit.position), &one.unit.tlp, &one.unit.label, &one.rule, &one.value]);
    }

    let advice: String = answer.advice.iter().map(|advice| format!("* {advice}\n")).collect();
    format!("{}\n{}\nWhat you can do\n{advice}", facts.render(), units.render())
}

fn render_answered_case(answer: &AnsweredCase, text: &PublishText) -> String {
    let reminder = match escape_untrusted(&answer.at_the_source) {
        change if change.is_empty() => {
            "This hub remembers the answer for as long as that content does not change.\n".to_owned()
        }
        change => format!("At the source, {change}; otherwise its next version is held again.\n"),
    };
    match &answer.published {
        Some(published) => format!("{}\n{reminder}", text.format_response(published)),
        None => format!("The corrected document is written and not published.\n{reminder}"),
    }
}

/// Renders the content that is held for a missing or unclear label.
pub fn render_held_content(answer: &HeldContentResponse) -> String {
    if answer.sources.is_empty() {
        return "Nothing is held only because it is unlabelled or unclear.\n".to_owned();
    }

    let now = jiff::Timestamp::now().as_second().unsigned_abs();
    let mut table = Table::with_heading(0, &["source", "objects", "units", "oldest", "rule", "why"]);
    for source in &answer.sources {
        let mut name = if source.source.is_empty() { "(unknown)".to_owned() } else { source.source.clone() };
        let mut age = format_time_span(now.saturating_sub(source.oldest));
        for rule in &source.rules {
            table.add_row([&name, &rule.objects.to_string(), &rule.units.to_string(), &age, &rule.rule, &rule.words]);
            // Only the first row of a source shows these.
            name.clear();
            age.clear();
        }
    }

    let requests = answer.sources.iter().map(|source| {
        let lines: Vec<String> = source.request.lines().map(escape_untrusted).collect();
        let name = if source.source.is_empty() { "its source" } else { &source.source };
        format!("\n---- to send to {} ----\n{}\n", escape_untrusted(name), lines.join("\n"))
    });
    format!("{}{}", table.render(), requests.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(overdue: bool) -> CaseSummary {
        CaseSummary {
            id: 4,
            kind: "own".into(),
            uuid: "5f1c2d8e".into(),
            version: 1,
            title: "Beacon\u{1b}[31m".into(),
            source: "CSIRT".into(),
            reason: "unknown-role-review".into(),
            words: "nobody said whose identifier this is".into(),
            units: 2,
            since: 1_790_000_000,
            due: 1_790_086_400,
            overdue,
        }
    }

    #[test]
    fn the_list_shows_the_clock_and_no_foreign_control_characters() {
        let text = render_list(&ReviewListResponse { cases: vec![summary(false), summary(true)] });
        assert!(
            text.contains("2026-09-22T14:13:20Z") && text.contains("OVERDUE") && text.contains("own (CSIRT)"),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'));
    }
}
