//! `cresset account activity` and `cresset audit activity`: what an account did, and whether the record is as it was sealed.

pub mod report;
pub mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::{format_warning_lines, pluralise_count};
use cresset_api::{CommandResult, ExitCode, Operation, Output, Routes, Table};
use cresset_cli::period;
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_protocol::log::events::{HubEvent, read_events};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::membership::roster::LogEntry;

use self::types::{ActivityQuery, ActivityReport, Finding, FindingKind, SinceQuery, Verification};
use crate::log::LogQueryService;
use report::list_warnings;
use types::{ObjectActivity, Occurrences};

/// Request: `account` (name, id, or `uid:` and a Unix user), `since` (counts from that day's start), `after`, `limit`
/// (at most 20,000 objects).
/// Response: its `uses` by credential and address, `objects` by UUID with `next` (a page can end before `limit`; an
/// object has up to 5,000 `addresses`, and `has_more_addresses` beyond that), `bulk_reads` and `changes`; the hub's
/// `gaps`, and when its record begins; how many records are `unreadable`, or `omitted` from a list of 5,000 lines.
const REPORT: Operation<ActivityQuery, ActivityReport> = Operation::get("/v1/accounts/activity");

/// Request: `since`.
/// Response: how many `digests` and `records` match the log, are `expired` or `unsealed`; `findings`, each with `log`,
/// `leaf`, `at` and `kind`: `changed`, `deleted`, `rolled-back` or `digest-missing`.
const VERIFY: Operation<SinceQuery, Verification> = Operation::get("/v1/activity/verify");

const LEAVES_PER_READ: usize = 256;

pub(crate) const EXAMPLES: &[&str] = &["cresset audit activity verify"];

pub(crate) fn routes(context: GatewayContext, logs: LogQueryService) -> Router {
    Routes::new((context, logs))
        .blocking(REPORT, |(context, _), _, query| report::build_report(context, &query))
        .blocking(VERIFY, |(_, logs), _, query| verify_record(logs, UnixSeconds(query.since.unwrap_or(0))))
        .finish()
}

/// Checks the records whose digests were logged at `since` or later. This call blocks.
fn verify_record(logs: &LogQueryService, since: UnixSeconds) -> Result<Verification, ServiceError> {
    let snapshot = logs.log.membership.snapshot();
    let stored_logs = logs.store.logs.logs()?;
    let own_logs = snapshot.roster.hub(&logs.log.me).into_iter().flat_map(|hub| &hub.logs);

    let result = Verification::default();
    let mut check = RecordCheck { logs, since, result, sealed: 0..0, mismatches: Vec::new(), unopened: None };
    for log in own_logs.filter(|log| stored_logs.iter().any(|stored| stored.id == log.id)) {
        check.walk_log(log)?;
    }

    let mut result = check.result;
    result.unsealed = logs.log.activity.digest_range(check.sealed.end..u64::MAX)?.records;
    result.findings.extend(check.mismatches.into_iter().map(|(_, finding)| finding));
    result.findings.extend(check.unopened);
    result.findings.sort_by_key(|finding| finding.at);
    Ok(result)
}

struct RecordCheck<'a> {
    logs: &'a LogQueryService,
    since: UnixSeconds,
    result: Verification,
    /// The range of the last digest so far.
    sealed: Range<u64>,
    /// The ranges that do not match their digests, each by its end.
    mismatches: Vec<(u64, Finding)>,
    /// The first leaf since the last digest that may hold one, but cannot be opened.
    unopened: Option<Finding>,
}

impl RecordCheck<'_> {
    fn walk_log(&mut self, log: &LogEntry) -> Result<(), ServiceError> {
        let store = &self.logs.store;
        for start in (0..store.logs.log_size(&log.id)?.0).step_by(LEAVES_PER_READ) {
            let entries = store.logs.entries(&log.id, start..start + LEAVES_PER_READ as u64)?;
            for (index, entry) in (start..).zip(entries) {
                if entry.leaf.kind == LeafKind::Private {
                    self.check_leaf(log, LeafIndex(index), &entry.leaf)?;
                }
            }
        }
        Ok(())
    }

    fn check_leaf(&mut self, log: &LogEntry, index: LeafIndex, leaf: &Leaf) -> Result<(), ServiceError> {
        let place =
            Finding { kind: FindingKind::DigestMissing, log: log.origin.clone(), leaf: index.0, at: leaf.time.0 };
        let Some(audit) = self.load_slot_audit(log, index, leaf)? else {
            if leaf.time >= self.since && !self.has_expired(leaf.time) {
                self.unopened.get_or_insert(place);
            }
            return Ok(());
        };

        for dated in read_events(&audit).into_iter().flatten() {
            let HubEvent::Activity { first, end, digest, .. } = dated.event else { continue };
            // A crash can log a digest twice.
            if leaf.time >= self.since && self.sealed != (first..end) {
                self.check_continuity(first, &place);
                self.compare_range(first..end, digest, dated.at, &place)?;
            }
            self.sealed = first..end;
        }
        Ok(())
    }

    /// The audit part of a slot leaf, and nothing for another leaf. `None` if what the leaf commits to is not stored.
    fn load_slot_audit(&self, log: &LogEntry, index: LeafIndex, leaf: &Leaf) -> Result<Option<Vec<u8>>, ServiceError> {
        let stored = &self.logs.store.logs;
        let Some(opening) = stored.opening(&log.id, index)? else { return Ok(None) };
        if opening.check(&self.logs.log.consortium, &log.id, leaf).is_err() {
            return Ok(None);
        }
        if RecordKind::of_share(&opening.share) != Some(RecordKind::Slot) {
            return Ok(Some(Vec::new()));
        }

        let part = stored.audit_part(&log.id, index)?;
        Ok(part.filter(|part| part.check(&opening).is_ok()).map(|part| part.audit))
    }

    /// Each range begins where the one before ended, unless a digest is missing or the database went back.
    fn check_continuity(&mut self, first: u64, place: &Finding) {
        // Even an unbroken sequence does not excuse an unopened leaf: its records may have been changed and sealed again.
        if let Some(unopened) = self.unopened.take() {
            self.result.findings.push(unopened);
        } else if first > self.sealed.end && !self.has_expired(UnixSeconds(place.at)) {
            self.result.findings.push(place.clone());
        }

        for (_, finding) in self.mismatches.iter_mut().rev().take_while(|(end, _)| *end > first) {
            finding.kind = FindingKind::RolledBack;
        }
    }

    fn has_expired(&self, sealed_at: UnixSeconds) -> bool {
        let log = &self.logs.log;
        sealed_at.0.saturating_add(log.activity.keep_s()) <= log.confirmed_now().0
    }

    fn compare_range(
        &mut self,
        range: Range<u64>,
        digest: [u8; 32],
        sealed_at: UnixSeconds,
        place: &Finding,
    ) -> Result<(), ServiceError> {
        if self.has_expired(sealed_at) {
            self.result.expired += 1;
            return Ok(());
        }

        let stored = self.logs.log.activity.digest_range(range.clone())?;
        if stored.digest == digest && !stored.has_unlisted_record {
            self.result.digests += 1;
            self.result.records += stored.records;
            return Ok(());
        }

        let kind = if stored.records == 0 { FindingKind::Deleted } else { FindingKind::Changed };
        self.mismatches.push((range.end, Finding { kind, ..place.clone() }));
        Ok(())
    }
}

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
        client.call(REPORT, &ActivityQuery { account: arguments.account.clone(), since, after, limit: None })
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
    let result = client.call(VERIFY, &SinceQuery { since: since.map(|time| time.0) })?;

    output.print(&result, render_verification);
    Ok(if result.findings.is_empty() { ExitCode::Ok } else { ExitCode::Integrity })
}

fn render_report(report: &ActivityReport) -> String {
    let name = report.name.as_ref().map_or_default(|name| format!(" ({})", escape_untrusted(name)));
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
