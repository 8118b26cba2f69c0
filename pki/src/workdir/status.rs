//! `cresset-pki status`: members, expiry dates, pending tasks and the next command. Needs no PIN.

use std::path::Path;

use cresset_cli::deadlines::Deadline;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use serde_json::json;

use super::tasks::TaskOverview;
use super::{Workdir, expiry};
use crate::clock;
use crate::error::Result;
use crate::report::CommandReport;
use crate::roster::{self, SuspendedHubs};

/// Expiry dates shown in text output. Due dates are always shown, and `--json` lists all.
const DATES_SHOWN: usize = 12;

/// Runs `cresset-pki status`, which tells an officer or CA holder where the consortium stands: its members, what
/// expires when, and who must do what next. Builds the report as text and as JSON side by side. As a side effect,
/// it saves the newest verified version of the member list (roster) that it finds.
pub(crate) fn report_status_and_save_roster(workdir: &Workdir) -> Result<CommandReport> {
    let input = workdir.fetch_and_verify(&[], None)?;
    let now = clock::now();
    let overview = TaskOverview::from_input(workdir, &input)?;

    // Before the founding there is no roster, and only the tasks are shown.
    let mut lines = vec![format!("You are `{}`.", workdir.role)];
    let mut roster = None;
    let mut deadlines = Vec::new();
    let mut unknown_certificates = Vec::new();
    if let Some(state) = &input.state {
        super::save_chain(&state.chain)?;

        // Temporary suspensions are not in the roster. Look for their files in both folders.
        let suspended = SuspendedHubs::load_suspensions(&state.chain, &[], &[&workdir.exchange, Path::new(".")])?;
        lines.extend(roster::describe_current_roster(&state.chain, &suspended, now));
        roster = Some(roster::current_roster_to_json(&state.chain, &suspended, now));

        deadlines = expiry::collect_deadlines(workdir, state);
        unknown_certificates = expiry::list_unknown_certificates(state);
        lines.extend(format_expiry_dates(&deadlines, &unknown_certificates, now));
    }

    lines.extend(overview.format_lines());
    lines.push(overview.format_next_step());

    let expiry: Vec<_> = deadlines
        .iter()
        .map(|date| json!({ "what": date.describe_subject(), "at": date.at, "due": date.is_due(now) }))
        .collect();
    let json = json!({
        "role": workdir.role, "roster": roster, "expiry": expiry, "waiting": overview.waiting,
        "warnings": overview.warnings, "next": overview.next, "expiry_unknown": unknown_certificates,
    });
    Ok(CommandReport::new(lines, json).with_as_of(input.as_of))
}

/// Lists the earliest deadlines and all that are due, and then the certificates whose dates are `unknown`.
fn format_expiry_dates(deadlines: &[Deadline], unknown: &[String], now: UnixSeconds) -> Vec<String> {
    let mut lines = vec!["Expiry dates".to_owned()];
    let mut omitted = 0;
    for (index, deadline) in deadlines.iter().enumerate() {
        if index < DATES_SHOWN || deadline.is_due(now) {
            lines.push(format_deadline(deadline, now));
        } else {
            omitted += 1;
        }
    }
    if omitted > 0 {
        lines.push(format!("  and {omitted} later ones"));
    }

    if !unknown.is_empty() {
        lines.extend(unknown.iter().map(|name| format!("  {:<24}  {name}", "unknown")));
        lines.push("  The issuing CA's packet has the unknown dates.".to_owned());
    }
    lines
}

/// One row of the list of dates.
fn format_deadline(deadline: &Deadline, now: UnixSeconds) -> String {
    let when = match deadline.at.checked_sub(now.0) {
        Some(left) => format!("in {} days", left / SECONDS_PER_DAY),
        None => "OVERDUE".to_owned(),
    };
    format!("  {}  {when:<12}  {}", clock::format_date(UnixSeconds(deadline.at)), deadline.describe_subject())
}
