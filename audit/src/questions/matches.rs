//! The `matches` query: hubs, times and sizes of private-matching messages. The records contain no values or results.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;

use super::output::{AuditQueryError, QueryTable, Row, RowGenerator, into_row_generator, passes_filter, to_time_cell};
use crate::facts::{MatchKind, MatchSummary, ReleaseFacts};
use crate::formatting::{HubNameTable, format_count, format_list, format_rfc3339, format_thousands};
use crate::history::{AuditHistory, LogHistory};
use crate::report::Report;

const COLUMNS: &[&str] =
    &["time", "message", "asker", "holder", "size", "asker_domain", "holder_domain", "object", "leaf"];
const MAIN_COLUMNS: &[&str] = &["time", "message", "asker", "holder", "size"];
const DAILY_COLUMNS: &[&str] = &["day", "asker", "holder", "queries", "asked", "answers", "answered", "refusals"];

/// Selects private-matching messages. An empty list matches every hub.
#[derive(Clone, Debug, clap::Args)]
pub struct MatchFilter {
    /// The querying hub: country, domain or id. Repeatable.
    #[arg(long, value_name = "HUB", value_delimiter = ',')]
    pub asker: Vec<String>,
    /// The queried hub. Repeatable.
    #[arg(long, value_name = "HUB", value_delimiter = ',')]
    pub holder: Vec<String>,
    /// When the message was released.
    #[arg(skip)]
    pub period: Period,
    /// List totals per day (UTC), querying hub and queried hub.
    #[arg(long)]
    pub daily: bool,
}

/// A message between two hubs. An offer is a single row without `asker`, regardless of how many hubs receive it.
struct MatchRow<'h> {
    release: &'h ReleaseFacts,
    message: MatchSummary,
    asker: Option<HubId>,
    holder: HubId,
}

#[derive(Clone, Copy, Default)]
struct MatchCounts {
    queries: u64,
    asked: u64,
    answers: u64,
    answered: u64,
    refusals: u64,
}

/// Totals by day, querying hub and queried hub.
type DailyMatchCounts<'h> = BTreeMap<(u64, &'h str, &'h str), MatchCounts>;

/// Lists the private-matching messages that pass `filter`, one by one or as daily totals.
pub(super) fn build_table<'h>(
    history: &'h AuditHistory,
    filter: &MatchFilter,
    report: &Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let names = &history.names;
    let messages = select_messages(history, filter)?;
    let totals = sum_match_counts_by_day(names, &messages);
    let summary = format_summary(history, report, &messages, &totals);

    if filter.daily {
        let rows = into_row_generator(totals.iter().map(|(key, total)| build_daily_row(*key, total)).collect());
        return Ok(QueryTable { summary, columns: DAILY_COLUMNS, main_columns: DAILY_COLUMNS, rows });
    }

    let rows: RowGenerator<'h> =
        Box::new(move |sink| messages.iter().try_for_each(|message| sink(&build_row(names, message))));
    Ok(QueryTable { summary, columns: COLUMNS, main_columns: MAIN_COLUMNS, rows })
}

/// Returns the messages of the filter's period, askers and holders.
fn select_messages<'h>(history: &'h AuditHistory, filter: &MatchFilter) -> Result<Vec<MatchRow<'h>>, AuditQueryError> {
    let askers = history.names.resolve_names(&filter.asker).map_err(AuditQueryError::UnknownHub)?;
    let holders = history.names.resolve_names(&filter.holder).map_err(AuditQueryError::UnknownHub)?;

    let mut messages = Vec::new();
    for (log, release) in history.list_audited_releases() {
        if filter.period.contains(UnixSeconds(release.time)) {
            messages.extend(list_messages(log, release));
        }
    }

    // An offer has no asker, so any filter on askers excludes it.
    messages.retain(|message| message.asker.map_or(askers.is_empty(), |asker| passes_filter(&askers, &asker)));
    messages.retain(|message| passes_filter(&holders, &message.holder));
    Ok(messages)
}

fn list_messages<'h>(log: &LogHistory, release: &'h ReleaseFacts) -> Vec<MatchRow<'h>> {
    let Some(message) = release.message else { return Vec::new() };
    let line = |asker, holder| MatchRow { release, message, asker, holder };
    let recipients = release.portions.iter().flat_map(|portion| portion.hubs.iter().copied());
    match message.kind {
        MatchKind::Offer => vec![line(None, log.hub)],
        MatchKind::Query => recipients.map(|holder| line(Some(log.hub), holder)).collect(),
        MatchKind::Answer | MatchKind::Refusal => recipients.map(|asker| line(Some(asker), log.hub)).collect(),
    }
}

fn sum_match_counts_by_day<'h>(names: &'h HubNameTable, lines: &[MatchRow<'_>]) -> DailyMatchCounts<'h> {
    let mut totals = DailyMatchCounts::new();
    for line in lines {
        let Some(asker) = &line.asker else { continue };
        let key = (line.release.time / SECONDS_PER_DAY, names.short_name(asker), names.short_name(&line.holder));
        let total = totals.entry(key).or_default();
        let size = line.message.size;
        match line.message.kind {
            MatchKind::Query => {
                total.queries += 1;
                total.asked += size;
            }
            MatchKind::Answer => {
                total.answers += 1;
                total.answered += size;
            }
            MatchKind::Refusal => total.refusals += 1,
            MatchKind::Offer => {}
        }
    }
    totals
}

/// Says how many messages of each kind were sent, and on which day one hub answered the most for another.
fn format_summary(
    history: &AuditHistory,
    report: &Report,
    rows: &[MatchRow<'_>],
    totals: &DailyMatchCounts<'_>,
) -> String {
    let senders = history.audited_hub_names();
    if senders.is_empty() {
        return "Unknown: the bundles contain no hub's private records.".to_owned();
    }

    let scope = report.format_scope_suffix();
    let counts = format_list(MatchKind::ALL.map(|kind| format_count(count_messages(rows, kind), kind.name())));
    let mut text = format!("{} sent {counts}{scope}.", format_list(senders));

    let busiest = totals.iter().filter(|(_, total)| total.answered > 0).max_by_key(|(_, total)| total.answered);
    if let Some(((day, asker, holder), total)) = busiest {
        let elements = format_thousands(total.answered);
        let day = format_date(*day);
        text += &format!(" The most in one day: {holder} answered {elements} elements for {asker} on {day}.");
    }

    text + "\nSizes include padding. The records hold neither the values nor whether any matched."
}

/// Counts distinct messages. One that went to several hubs has several rows.
fn count_messages(rows: &[MatchRow<'_>], kind: MatchKind) -> u64 {
    let objects: BTreeSet<_> =
        rows.iter().filter(|row| row.message.kind == kind).map(|row| row.release.object).collect();
    objects.len() as u64
}

fn build_row(names: &HubNameTable, line: &MatchRow<'_>) -> Row {
    vec![
        to_time_cell(line.release.time),
        line.message.kind.name().into(),
        line.asker.map(|asker| names.short_name(&asker)).into(),
        names.short_name(&line.holder).into(),
        Some(line.message.size).filter(|size| *size > 0).into(),
        line.asker.map(|asker| names.domain(&asker)).into(),
        names.domain(&line.holder).into(),
        line.release.object.hyphenated().into(),
        line.release.leaf.into(),
    ]
}

fn build_daily_row((day, asker, holder): (u64, &str, &str), total: &MatchCounts) -> Row {
    let mut row: Row = vec![format_date(day).into(), asker.into(), holder.into()];
    row.extend(
        [total.queries, total.asked, total.answers, total.answered, total.refusals].map(serde_json::Value::from),
    );
    row
}

/// A day in UTC, as `2027-03-31`.
fn format_date(day: u64) -> String {
    format_rfc3339(day * SECONDS_PER_DAY).trim_end_matches("T00:00:00Z").to_owned()
}
