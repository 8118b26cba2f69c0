//! `cresset lookup --file`: the known values of a log, by report. The log stays in this process; the hub gets only its values.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::pluralise_count;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table};
use cresset_hub::text::escape_untrusted;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;

use super::related::format_reporter;
use crate::control::{LOOK_UP_VALUES, REPORT_SIGHTINGS};
use crate::logs::{LogReport, check_log};
use crate::lookup::{RED_NOT_SEARCHED, ReportGroup, group_by_report};
use crate::sightings::{SightingRequest, SightingResponse};

/// The text shows this many reports in each section, and values of each report. JSON has all.
const GROUPS_SHOWN: usize = 50;
const VALUES_SHOWN: usize = 20;

#[derive(Serialize)]
struct LogOutput {
    #[serde(flatten)]
    report: LogReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    sightings: Option<SightingResponse>,
}

pub(super) fn check_log_file(
    client: &ControlClient,
    path: &Path,
    account: Option<String>,
    reports_sightings: bool,
    output: Output,
) -> CommandResult {
    let mut failure: Option<ClientError> = None;
    let report = check_log(open_with_progress(path)?, &mut |request| {
        let response = client.call(LOOK_UP_VALUES, &AccountScopedRequest { account: account.clone(), request });
        response.map_err(|error| failure.insert(error).to_string())
    });

    let hits = Vec::from_iter(report.list_hits().map(|row| row.value.clone()));
    let has_hits = !hits.is_empty();
    let mut result = LogOutput { report, sightings: None };
    if reports_sightings && has_hits && result.report.error.is_none() {
        match client.call(REPORT_SIGHTINGS, &SightingRequest { values: hits }) {
            Ok(response) => result.sightings = Some(response),
            Err(error) => failure = Some(error),
        }
    }

    // The hits so far come before any error.
    if result.report.checked_values > 0 || result.report.error.is_none() {
        output.print(&result, format_result);
    }
    if let Some(error) = failure {
        let error = CommandError::from(error);
        // An unknown account must not exit as a log without hits does.
        return Err(if error.exit_code() == ExitCode::NotFound {
            CommandError::NoResult(Box::new(error))
        } else {
            error
        });
    }
    if let Some(cause) = result.report.error {
        let hint = "the log was not checked to its end, and no sighting was reported";
        return Err(CommandError::input_error(path, cause, hint));
    }

    Ok(match (has_hits, result.report.known.incomplete || result.report.unread_lines > 0) {
        (true, _) => ExitCode::Ok,
        (false, false) => ExitCode::NotFound,
        (false, true) => ExitCode::Integrity,
    })
}

/// Opens a file or standard input. The progress appears only on a terminal.
fn open_with_progress(path: &Path) -> Result<Box<dyn Read>, CommandError> {
    // A missing file must not exit as a log without hits does.
    let unreadable = |error| CommandError::NoResult(Box::new(CommandError::file_error(path, error)));
    let (input, size): (Box<dyn Read>, _) = if path == Path::new("-") {
        (Box::new(io::stdin()), 0)
    } else {
        let file = File::open(path).map_err(unreadable)?;
        let size = file.metadata().map_err(unreadable)?.len();
        (Box::new(file), size)
    };

    let template = if size == 0 { "{spinner} {bytes} read" } else { "{bar:40} {bytes} of {total_bytes}, {eta} left" };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(size).with_style(style).with_finish(ProgressFinish::AndClear);
    Ok(Box::new(bar.wrap_read(input)))
}

fn format_result(LogOutput { report, sightings }: &LogOutput) -> String {
    let groups = group_by_report(&report.known);
    let (hits, others) = groups.split_at(groups.partition_point(|group| group.is_hit));

    let hit_count = report.list_hits().count();
    let mut text = match hit_count {
        0 => format!("{}.", report.describe_absence()),
        _ => format!("{} from {}.", pluralise_count(hit_count, "hit"), pluralise_count(hits.len(), "report")),
    };
    text += &format!(" {}\n", report.describe_extent());
    if hit_count == 0 {
        text += &format!("{RED_NOT_SEARCHED}\n");
    }
    if let Some(unread) = report.describe_unread() {
        text += &format!("INCOMPLETE: {unread}\n");
    }
    if report.known.incomplete {
        text += "INCOMPLETE: this hub cannot read some of its objects; `cresset doctor` says what to do\n";
    }

    text += &format_groups(report, hits);
    if !others.is_empty() {
        let count = pluralise_count(report.known.values.len() - hit_count, "value");
        text += &format!("\nSet apart as stale, benign or only context: {count}.\n{}", format_groups(report, others));
    }

    if let Some(SightingResponse { reported, skipped }) = sightings {
        text += &format!("\nReported {}.\n", pluralise_count(*reported, "sighting"));
        if !skipped.is_empty() {
            let values = escape_untrusted(&cresset_api::output::join_abridged(skipped, VALUES_SHOWN));
            text += &format!("Not reported, because no attribute has exactly the value: {values}\n");
        }
    }
    text
}

fn format_groups(report: &LogReport, groups: &[ReportGroup<'_>]) -> String {
    let mut text = String::from_iter(groups.iter().take(GROUPS_SHOWN).map(|group| format_group(report, group)));
    if groups.len() > GROUPS_SHOWN {
        text += &format!("\nand {} more reports; `--json` shows all\n", groups.len() - GROUPS_SHOWN);
    }
    text
}

fn format_group(report: &LogReport, group: &ReportGroup<'_>) -> String {
    let object = group.object;
    let from =
        format_reporter(object.country.as_deref(), object.imported_from.as_deref(), object.organisation.as_deref());
    let facts = [group.names(), object.format_reported_day(), from, object.tlp.label().to_owned(), object.uuid.clone()];
    let facts = Vec::from_iter(facts.into_iter().filter(|fact| !fact.is_empty())).join("  ");
    let mut text = format!("\n{}\n  {}\n", escape_untrusted(group.title()), escape_untrusted(&facts));

    for value in group.values.iter().take(VALUES_SHOWN) {
        let Some(found) = report.occurrences.get(value.position) else { continue };
        let lines = pluralise_count(usize::try_from(found.lines).unwrap_or(usize::MAX), "line");
        let state = match &value.row.blocking {
            _ if !group.is_hit => value.row.verdict.label(),
            Some(blocking) if blocking.blocked => "blocked",
            _ => "not blocked",
        };

        let mut row = Table::new(2);
        row.add_row([&value.row.value, &lines, state, value.comment.unwrap_or_default()]);
        text += &row.render();
        text += &format!("    line {}: {}\n", found.first_line, escape_untrusted(&found.excerpt));
    }
    if group.values.len() > VALUES_SHOWN {
        text += &format!("  and {} more values; `--json` shows all\n", group.values.len() - VALUES_SHOWN);
    }
    text
}
