//! Withdrawals, and how fast the recipients honoured them.

use std::cmp::Reverse;

use askama::Template;
use cresset_protocol::log::leaf::WithdrawReason;

use super::activity::{SharingActivity, Withdrawal, WithdrawalCompliance};
use super::text::{self, within};
use crate::history::CopyState;
use crate::names::HubNameTable;
use crate::words::{count, list, thousands};

/// Maximum number of table rows. Unanswered withdrawals come first, then the latest.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "withdrawals.html")]
struct WithdrawalsSection<'a> {
    lead: String,
    rows: Vec<WithdrawalRow<'a>>,
    omitted: u64,
}

struct WithdrawalRow<'a> {
    withdrawal: &'a Withdrawal<'a>,
    owner: &'a str,
    ground: &'static str,
    must_destroy: bool,
    stopped: WithdrawalTiming,
    destroyed: WithdrawalTiming,
    /// Notes on recipients that have not confirmed compliance, each with its CSS class.
    open: Vec<(&'static str, String)>,
}

/// How many recipients complied with one stage of a withdrawal, and how long the slowest took.
struct WithdrawalTiming {
    hubs: usize,
    slowest: Option<String>,
}

pub(super) const fn ground(class: WithdrawReason) -> &'static str {
    match class {
        WithdrawReason::Error => "Error",
        WithdrawReason::PersonalData => "Personal data",
        WithdrawReason::SourceProtection => "Source protection",
        WithdrawReason::LegalOrder => "Legal order",
    }
}

pub(super) fn render(activity: &SharingActivity<'_>) -> String {
    let mut withdrawals: Vec<&Withdrawal<'_>> = activity.withdrawals.iter().collect();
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
    let unknown = responses().filter(|response| response.state == CopyState::Unknown).count() as u64;
    if unknown > 0 {
        lead += &format!(" In {} the recipient's records are not available.", count(unknown, "case"));
    }
    withdrawals.sort_by_key(|withdrawal| {
        (withdrawal.hubs_in(CopyState::Unanswered).next().is_none(), Reverse(withdrawal.time))
    });
    let rows = withdrawals.iter().take(ROWS_MAX).map(|withdrawal| row(&activity.history.names, withdrawal)).collect();
    WithdrawalsSection { lead, rows, omitted: withdrawals.len().saturating_sub(ROWS_MAX) as u64 }.to_string()
}

fn has_stopped(response: &WithdrawalCompliance<'_>) -> bool {
    matches!(response.state, CopyState::StoppedServing | CopyState::Kept | CopyState::Destroyed)
}

fn compliance(delays: &[Option<u64>]) -> WithdrawalTiming {
    WithdrawalTiming { hubs: delays.len(), slowest: delays.iter().flatten().max().copied().map(within) }
}

fn row<'a>(names: &'a HubNameTable, withdrawal: &'a Withdrawal<'a>) -> WithdrawalRow<'a> {
    let responses = || withdrawal.holders.values();
    let stopped = responses().filter(|response| has_stopped(response)).map(|response| response.stopped_after);
    let destroyed =
        responses().filter(|response| response.state == CopyState::Destroyed).map(|response| response.destroyed_after);
    let stopped = compliance(&Vec::from_iter(stopped));
    let destroyed = compliance(&Vec::from_iter(destroyed));
    let must_destroy = withdrawal.class != WithdrawReason::Error;
    let mut open = Vec::new();
    for (state, class, words) in
        [(CopyState::Unanswered, "alert", "No response"), (CopyState::Unknown, "", "No evidence")]
    {
        let hubs = list(withdrawal.hubs_in(state).map(|hub| names.short(hub)));
        open.extend((!hubs.is_empty()).then(|| (class, format!("{words}: {hubs}"))));
    }
    for (hub, response) in withdrawal.holders.iter().filter(|(_, response)| response.state == CopyState::Kept) {
        open.push(("", format!("{} keeps it: {}", names.short(hub), response.kept_on.unwrap_or_default())));
    }
    let waiting = list(withdrawal.hubs_in(CopyState::StoppedServing).map(|hub| names.short(hub)));
    if !waiting.is_empty() && must_destroy {
        open.push(("", format!("Not yet destroyed: {waiting}")));
    }
    let owner = names.long(&withdrawal.owner);
    WithdrawalRow { withdrawal, owner, ground: ground(withdrawal.class), must_destroy, stopped, destroyed, open }
}
