//! `cresset account activity` and `cresset audit activity`.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::{format_warning_lines, pluralise_count};
use cresset_api::{CommandResult, ExitCode, Output, Table};
use cresset_cli::period;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::UnixSeconds;

use super::report::list_warnings;
use super::types::{ActivityQuery, ActivityReport, FindingKind, ObjectActivity, Occurrences, SinceQuery, Verification};

pub(crate) const EXAMPLES: &[&str] = &["cresset audit activity verify"];

#[derive(Debug, Args)]
pub struct AccountActivityArguments {
    /// Name or id of the account, or `uid:1000` for a Unix user.
    account: String,
    /// Only activity since that day: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "WHEN", value_parser = period::parse_start, default_value = "30d")]
    since: UnixSeconds,
}

#[derive(Debug, Subcommand)]
pub enum ActivityCommand {
    /// Compare the activity record with the digests in this hub's signed log. Exits with 9 if they differ.
    Verify {
        /// Only digests since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
        #[arg(long, value_name = "WHEN", value_parser = period::parse_start)]
        since: Option<UnixSeconds>,
    },
}

pub(crate) fn show_account_activity(
    client: &ControlClient,
    arguments: &AccountActivityArguments,
    output: Output,
) -> CommandResult {
    let fetch_page = |after: Option<String>| {
        let since = Some(arguments.since.0);
        client.call(super::REPORT, &ActivityQuery { account: arguments.account.clone(), since, after, limit: None })
    };

    let mut report = fetch_page(None)?;
    while report.next.is_some() {
        let page = fetch_page(report.next.take())?;
        report.objects.extend(page.objects);
        report.next = page.next;
    }
    output.print_success(&report, render_report)
}

pub fn run_activity_command(client: &ControlClient, command: &ActivityCommand, output: Output) -> CommandResult {
    let ActivityCommand::Verify { since } = command;
    let result = client.call(super::VERIFY, &SinceQuery { since: since.map(|time| time.0) })?;

    output.print(&result, render_verification);
    Ok(if result.findings.is_empty() { ExitCode::Ok } else { ExitCode::Integrity })
}

fn render_report(report: &ActivityReport) -> String {
    let name = report.name.as_ref().map(|name| format!(" ({})", escape_untrusted(name))).unwrap_or_default();
    let since = match report.record_begins {
        Some(begins) if begins > report.since => format!("{}, when the record begins", format_utc_time(begins)),
        _ => format_utc_time(report.since),
    };

    let mut text = format!("Activity of {}{name} since {since}\n", report.account);

    let mut table = Table::with_heading(2, &["address", "credential", "result", "first", "last", "requests"]);
    for line in &report.uses {
        let [first, last, times] = format_occurrences(line.when);
        let result = if line.refused { "refused" } else { "accepted" };
        table.add_row([&line.address, &line.credential, result, &first, &last, &times]);
    }
    text.push_str(&render_unless_empty("Addresses", &table, report.uses.len()));

    if report.objects.is_empty() && report.bulk_reads.is_empty() {
        text.push_str("\nNo write, and no read of an object that is TLP:AMBER or stricter, is on record.\n");
    }
    text.push_str(&render_objects(&report.objects));
    text.push_str(&render_bulk_reads(report));

    let mut table = Table::with_heading(2, &["first", "last", "times", "what"]);
    for line in &report.changes {
        let [first, last, times] = format_occurrences(line.when);
        table.add_row([&first, &last, &times, &line.what]);
    }
    text.push_str(&render_unless_empty("Orders and requests for changes", &table, report.changes.len()));

    text + &format_warning_lines(&list_warnings(report))
}

/// Lists the objects by origin, because each origin has to be told.
fn render_objects(objects: &[ObjectActivity]) -> String {
    let mut by_origin = BTreeMap::<&str, Vec<&ObjectActivity>>::new();
    for object in objects {
        by_origin.entry(&object.origin).or_default().push(object);
    }

    let join = |words: &BTreeSet<String>| Vec::from_iter(words.iter().map(String::as_str)).join(", ");
    let mut text = String::new();
    for (origin, mut objects) in by_origin {
        objects.sort_by_key(|object| object.first);
        let mut table = Table::with_heading(2, &["object", "label", "what", "first", "from"]);
        for object in &objects {
            let label = object.tlp.as_deref().unwrap_or("-");
            let first = format_utc_time(object.first);
            let addresses = join(&object.addresses) + if object.has_more_addresses { " and more" } else { "" };
            table.add_row([&object.uuid, label, &join(&object.actions), &first, &addresses]);
        }

        let origin = if origin.is_empty() { "an unknown hub" } else { origin };
        text.push_str(&format!("\n{} of {origin}:\n{}", pluralise_count(objects.len(), "object"), table.render()));
    }
    text
}

fn render_bulk_reads(report: &ActivityReport) -> String {
    let Some(until) = report.bulk_reads.iter().map(|line| line.when.last).max() else { return String::new() };

    let mut table = Table::with_heading(2, &["route", "from", "entries", "last", "times", "rights"]);
    for line in &report.bulk_reads {
        let [_, last, times] = format_occurrences(line.when);
        table.add_row([&line.route, &line.address, &line.count.to_string(), &last, &times, &line.rights]);
    }

    let mut text = format!("\nLists that are not recorded object by object:\n{}", table.render());
    if report.name.is_some() {
        let command = format!("cresset search --account {} --until {}", report.account, format_utc_time(until));
        text.push_str(&format!("To see what they can have drawn on, by today's rights and objects:\n  {command}\n"));
    }
    text
}

fn render_unless_empty(title: &str, table: &Table, rows: usize) -> String {
    if rows == 0 { String::new() } else { format!("\n{title}:\n{}", table.render()) }
}

fn format_occurrences(when: Occurrences) -> [String; 3] {
    [format_utc_time(when.first), format_utc_time(when.last), when.times.to_string()]
}

fn render_verification(result: &Verification) -> String {
    let verdict = match (result.findings.is_empty(), result.digests) {
        (false, _) => "The activity record does NOT match the signed log.",
        (true, 0) => "Nothing was checked: the log has no digest of these records yet. It gets one every ten minutes.",
        (true, _) => "The activity record matches the signed log.",
    };

    let mut figures = Table::new(2);
    figures.add_row(["records that match", &result.records.to_string()]);
    figures.add_row(["records not sealed yet", &result.unsealed.to_string()]);
    figures.add_row(["digests that match", &result.digests.to_string()]);
    figures.add_row(["digests expired", &result.expired.to_string()]);

    let mut findings = Table::with_heading(2, &["logged", "leaf", "finding"]);
    for finding in &result.findings {
        let text = match finding.kind {
            FindingKind::Changed => "its records were changed, or some are lost",
            FindingKind::Deleted => "its records are gone before the end of `[activity] keep`",
            FindingKind::RolledBack => "its records were lost when the database went back, as in a restore",
            FindingKind::DigestMissing => "a digest cannot be read: a private part of the log is lost or changed",
        };
        findings.add_row([&format_utc_time(finding.at), &finding.leaf.to_string(), text]);
    }
    format!("{verdict}\n{}{}", figures.render(), render_unless_empty("Findings", &findings, result.findings.len()))
}
