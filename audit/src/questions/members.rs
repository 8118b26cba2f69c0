//! The `members` query: one row for each status that a hub, associate or officer had, and for each suspension.

use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use serde_json::Value;

use super::output::{QueryTable, Row, into_row_generator, to_time_cell};
use crate::formatting::{format_count, format_rfc3339, sanitise_for_terminal};
use crate::history::AuditHistory;
use crate::membership::{MembershipPeriod, list_membership_periods};
use crate::report::Report;
use crate::suspensions::SuspensionReport;

const COLUMNS: &[&str] = &["kind", "country", "name", "status", "since", "until", "roster", "note"];

/// Lists each status that a member had during `period`, followed by the suspensions of hubs.
pub(super) fn build_table<'h>(history: &AuditHistory, report: &Report, period: &Period) -> QueryTable<'h> {
    let roster = history.chain.current();
    let terms =
        list_membership_periods(&history.chain).into_iter().filter(|term| period.overlaps(term.since, term.until));
    let mut rows: Vec<Row> = terms.map(build_row).collect();

    let suspensions = report.rosters.iter().flat_map(|rosters| &rosters.suspensions);
    for suspension in suspensions.filter(|suspension| period.overlaps(suspension.from, Some(suspension.until))) {
        rows.push(build_suspension_row(suspension, &roster));
    }

    QueryTable {
        summary: summarise_roster(&roster),
        columns: COLUMNS,
        main_columns: COLUMNS,
        rows: into_row_generator(rows),
    }
}

/// Builds the row of a suspension. An officer suspends a hub without a new roster, so it has no roster version.
fn build_suspension_row(suspension: &SuspensionReport, roster: &VerifiedRoster) -> Row {
    let country = roster.hub_by_domain(&suspension.hub).map(|hub| hub.country.to_string());
    let name = suspension.hub.as_str();
    let note = format!("by {}: {}", suspension.officer, suspension.reason);
    let since = to_time_cell(suspension.from);
    let until = to_time_cell(suspension.until);
    let status = "suspended".into();
    vec!["hub".into(), country.into(), name.into(), status, since, until, Value::Null, note.into()]
}

/// Says how many members of each kind the newest roster has.
fn summarise_roster(roster: &VerifiedRoster) -> String {
    let body = roster.body();
    format!(
        "The newest roster of \"{}\" is version {} of {}: {}, {} and {}.",
        sanitise_for_terminal(&body.name),
        body.version,
        format_rfc3339(body.issued.0),
        format_count(roster.active_hubs().count() as u64, "active hub"),
        format_count(body.associates.len() as u64, "associate"),
        format_count(body.officers.len() as u64, "officer"),
    )
}

fn build_row(MembershipPeriod { listing: standing, roster, since, until }: MembershipPeriod) -> Row {
    vec![
        standing.kind.name().into(),
        standing.country.into(),
        standing.name.into(),
        standing.status.into(),
        to_time_cell(since),
        to_time_cell(until),
        roster.into(),
        standing.roles.into(),
    ]
}
