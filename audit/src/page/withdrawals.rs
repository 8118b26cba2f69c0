//! Withdrawals, and how fast the recipients honoured them.

use std::cmp::Reverse;

use cresset_protocol::log::leaf::WithdrawReason;

use super::activity::{Activity, Response, Withdrawal};
use super::html::{escape, minute, section, within};
use super::items::facts;
use crate::history::State;
use crate::words::{count, list, thousands};

/// Rows of the table: unanswered withdrawals first, then the latest.
const ROWS_MAX: usize = 20;
const COLUMNS: [&str; 5] = ["Withdrawn", "Ground", "Stopped serving", "Destroyed", "Open"];

pub(super) const fn ground(class: WithdrawReason) -> &'static str {
    match class {
        WithdrawReason::Error => "Error",
        WithdrawReason::PersonalData => "Personal data",
        WithdrawReason::SourceProtection => "Source protection",
        WithdrawReason::LegalOrder => "Legal order",
    }
}

pub(super) fn render(activity: &Activity<'_>) -> String {
    const TITLE: &str = "Withdrawals";
    let mut withdrawals: Vec<&Withdrawal<'_>> = activity.withdrawals.iter().collect();
    if withdrawals.is_empty() {
        return section(TITLE, "The records show no withdrawal of shared material in this period.", "");
    }
    let responses = || activity.withdrawals.iter().flat_map(|withdrawal| withdrawal.holders.values());
    let mut delays: Vec<u64> =
        responses().filter(|response| has_stopped(response)).filter_map(|response| response.stopped_after).collect();
    delays.sort_unstable();
    let mut lead = format!(
        "A sender can take an item back. Recipients confirmed in {} of {} that they stopped serving it",
        thousands(responses().filter(|response| has_stopped(response)).count() as u64),
        count(responses().count() as u64, "case"),
    );
    lead += &match (delays.get(delays.len().saturating_sub(1) / 2), delays.last()) {
        (Some(median), Some(slowest)) if within(*median) != within(*slowest) => {
            format!(": half of those within {}, the slowest within {}.", within(*median), within(*slowest))
        }
        (_, Some(slowest)) => format!(", each within {}.", within(*slowest)),
        _ => ".".to_owned(),
    };
    let unknown = responses().filter(|response| response.state == State::Unknown).count() as u64;
    if unknown > 0 {
        lead += &format!(" In {} the recipient's records are not at hand.", count(unknown, "case"));
    }
    withdrawals
        .sort_by_key(|withdrawal| (withdrawal.hubs_in(State::Unanswered).next().is_none(), Reverse(withdrawal.time)));
    let rows: String = withdrawals.iter().take(ROWS_MAX).map(|withdrawal| row(activity, withdrawal)).collect();
    let more = match withdrawals.len().saturating_sub(ROWS_MAX) {
        0 => String::new(),
        more => format!(
            "<p class=\"lead\">And {} more: <code>cresset-audit releases --csv</code> lists all.</p>",
            thousands(more as u64)
        ),
    };
    let headings = COLUMNS.map(|column| format!("<th scope=\"col\">{column}</th>")).concat();
    section(
        TITLE,
        &lead,
        &format!("<table class=\"list\">\n<thead><tr>{headings}</tr></thead>\n<tbody>\n{rows}</tbody></table>\n{more}"),
    )
}

fn has_stopped(response: &Response<'_>) -> bool {
    matches!(response.state, State::StoppedServing | State::Kept | State::Destroyed)
}

fn row(activity: &Activity<'_>, withdrawal: &Withdrawal<'_>) -> String {
    let names = &activity.history.names;
    let responses = || withdrawal.holders.values();
    let share = |delays: Vec<Option<u64>>| {
        let slowest = delays.iter().flatten().max().map(|delay| format!("<small>within {}</small>", within(*delay)));
        format!("<b>{} of {}</b>{}", delays.len(), withdrawal.holders.len(), slowest.unwrap_or_default())
    };
    let stopped = responses().filter(|response| has_stopped(response)).map(|response| response.stopped_after);
    let destroyed =
        responses().filter(|response| response.state == State::Destroyed).map(|response| response.destroyed_after);
    let destroyed = match destroyed.collect::<Vec<_>>() {
        none if none.is_empty() && withdrawal.class == WithdrawReason::Error => {
            "<small>not required</small>".to_owned()
        }
        some => share(some),
    };
    let mut open = Vec::new();
    for (state, class, words) in [(State::Unanswered, "alert", "No response"), (State::Unknown, "", "No evidence")] {
        let hubs = list(withdrawal.hubs_in(state).map(|hub| names.short(hub)));
        open.extend((!hubs.is_empty()).then(|| format!("<span class=\"{class}\">{words}: {}</span>", escape(&hubs))));
    }
    for (hub, response) in withdrawal.holders.iter().filter(|(_, response)| response.state == State::Kept) {
        open.push(escape(&format!("{} keeps it: {}", names.short(hub), response.kept_on.unwrap_or_default())));
    }
    let waiting = list(withdrawal.hubs_in(State::StoppedServing).map(|hub| names.short(hub)));
    if !waiting.is_empty() && withdrawal.class != WithdrawReason::Error {
        open.push(format!("Not yet destroyed: {}", escape(&waiting)));
    }
    let owner = escape(names.long(&withdrawal.owner));
    let object = withdrawal.release.object.hyphenated();
    let released = format!("{}, released {}", facts(withdrawal.release), minute(withdrawal.release.time));
    let cells = [
        format!(
            "<b>{owner}</b>, {}<small><code>{object}</code></small><small>{released}</small>",
            minute(withdrawal.time)
        ),
        ground(withdrawal.class).to_owned(),
        share(stopped.collect()),
        destroyed,
        if open.is_empty() { "Nothing".to_owned() } else { open.join("<br>") },
    ];
    let cells: String = COLUMNS
        .iter()
        .zip(cells)
        .map(|(column, cell)| format!("<td data-label=\"{column}\"><div>{cell}</div></td>"))
        .collect();
    format!("<tr>{cells}</tr>\n")
}
