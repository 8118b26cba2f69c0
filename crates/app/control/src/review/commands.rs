//! `cresset review` and `cresset review held`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::publish::{self, PublishText};
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table, files};
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};

use super::{
    AnsweredCase, CaseSummary, HeldContentResponse, ReviewAnswerRequest, ReviewCaseResponse, ReviewDecisionRequest,
    ReviewListResponse,
};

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
        ReviewCommand::List => return output.print_success(&client.call(super::LIST, &())?, render_list),
        ReviewCommand::Show { id } => {
            return output.print_success(&client.call(super::SHOW.at(id), &())?, render_case);
        }
        ReviewCommand::Answer(arguments) => return answer_case(client, arguments, output),
        ReviewCommand::Order(request @ ReviewDecisionRequest::Release { .. }) => {
            (request, "It is served from now on, and its owner is told.")
        }
        ReviewCommand::Order(request @ ReviewDecisionRequest::Drop { .. }) => {
            (request, "It is removed from the review queue.")
        }
    };
    let case = client.call(super::DECIDE, request)?;
    output.print_success(&case, |case| {
        format!("{} version {}: {consequence}\n", escape_untrusted(&case.uuid), case.version)
    })
}

pub fn show_held_content(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::HELD, &())?, render_held_content)
}

fn answer_case(client: &ControlClient, arguments: &ReviewAnswerArguments, output: Output) -> CommandResult {
    let request = ReviewAnswerRequest { document: arguments.out.is_some(), ..arguments.request.clone() };
    let answer = client.call(super::ANSWER, &request)?;
    if let Some(path) = &arguments.out {
        let document = answer.document.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write_private(path, document.as_bytes())?;
    }
    output.print(&answer, |answer| render_answered_case(answer, &PublishText::new(output)));
    Ok(answer.published.as_ref().map_or(ExitCode::Ok, cresset_api::output::publish::exit_code))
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

fn render_answered_case(answer: &AnsweredCase, text: &publish::PublishText) -> String {
    let reminder = match escape_untrusted(&answer.at_the_source).to_string() {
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
