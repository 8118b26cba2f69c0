//! `cresset sharing history`: the progress of history for new members, and the approval of a group's TLP:AMBER.

use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::orders::validate_operator_reason;
use cresset_api::{Call, CommandResult, Operation, Output, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::history::{HistoryProgress, HistoryService, HistoryState, IncomingHistory, OutgoingHistory};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use serde::{Deserialize, Serialize};

/// Response: `outgoing`: for each grant (22) and recipient its `state`, and the objects that are `sent`, `withheld` and
/// `awaiting_approval`; `incoming`: for each origin the objects `received`; whether the hub is `running`, and its
/// `obstacle`.
const PROGRESS: Operation<(), HistoryProgress> = Operation::get("/v1/history");

/// Request: `{"group": "...", "reason": "..."}`.
/// Response: as `GET /v1/history`; the group's TLP:AMBER is released in the background.
const APPROVE: Operation<HistoryApprovalRequest, HistoryProgress> = Operation::post("/v1/history/approve");

/// Request: `{"reason": "..."}`.
/// Response: as `GET /v1/history`; what was withheld is decided again.
const RETRY: Operation<HistoryRetryRequest, HistoryProgress> = Operation::post("/v1/history/retry");

pub(crate) fn routes(history: Arc<HistoryService>) -> Router {
    Routes::new(history)
        .blocking(PROGRESS, |history, _, ()| Ok(history.progress()?))
        .blocking(APPROVE, approve_amber_history)
        .blocking(RETRY, retry_withheld_history)
        .finish()
}

fn approve_amber_history(
    history: &Arc<HistoryService>,
    call: &Call,
    request: HistoryApprovalRequest,
) -> Result<HistoryProgress, ServiceError> {
    let user = call.caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    history.approve_amber_history(&request.group, user)?;
    call.context.action_log.record_action(
        user,
        format!("approve the TLP:AMBER history of group {}", request.group),
        reason,
    );
    Ok(history.progress()?)
}

fn retry_withheld_history(
    history: &Arc<HistoryService>,
    call: &Call,
    request: HistoryRetryRequest,
) -> Result<HistoryProgress, ServiceError> {
    let user = call.caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    history.restart_all_history_jobs()?;
    call.context.action_log.record_action(user, "decide again on withheld history".to_owned(), reason);
    Ok(history.progress()?)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryApprovalRequest {
    /// The sharing group, by name or id.
    pub group: String,
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryRetryRequest {
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset sharing history",
    "cresset sharing history approve energy --reason \"agreed in the group\"",
    "cresset sharing history retry --reason \"new policy\"",
];

#[derive(Debug, Args)]
pub struct HistoryArguments {
    #[command(subcommand)]
    command: Option<HistoryCommand>,
}

#[derive(Debug, Subcommand)]
enum HistoryCommand {
    /// Release this hub's earlier TLP:AMBER objects of a sharing group to the group's new members.
    Approve {
        /// The sharing group.
        group: String,
        /// Reason; recorded at this hub with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Decide again on the objects that were withheld, for example after a change of policy.
    Retry {
        /// Reason; recorded at this hub with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

pub fn run_history_command(client: &ControlClient, arguments: &HistoryArguments, output: Output) -> CommandResult {
    let (progress, result) = match &arguments.command {
        None => return output.print_success(&client.call(PROGRESS, &())?, render_progress),
        Some(HistoryCommand::Approve { group, reason }) => {
            let request = HistoryApprovalRequest { group: group.clone(), reason: reason.clone() };
            (client.call(APPROVE, &request)?, "Approved")
        }
        Some(HistoryCommand::Retry { reason }) => {
            (client.call(RETRY, &HistoryRetryRequest { reason: reason.clone() })?, "Started")
        }
    };
    output.print_success(&progress, |_| format!("{result}. `cresset sharing history` shows the progress.\n"))
}

/// Renders the output of `cresset sharing history`.
fn render_progress(progress: &HistoryProgress) -> String {
    let lines = format_progress_lines(progress);
    if lines.is_empty() {
        return "No history is due from this hub, and none has arrived.\n".to_owned();
    }
    lines.join("\n") + "\n"
}

/// One line for each recipient and origin.
pub(crate) fn format_progress_lines(progress: &HistoryProgress) -> Vec<String> {
    let mut lines = Vec::from_iter(progress.outgoing.iter().map(describe_outgoing_history_progress));
    match &progress.obstacle {
        Some(obstacle) => lines.push(format!("waiting: {}", escape_untrusted(obstacle))),
        None if progress.running => lines.push("this hub is examining its earlier objects".to_owned()),
        None => {}
    }
    lines.extend(progress.incoming.iter().map(describe_incoming_history_progress));
    lines
}

fn describe_outgoing_history_progress(history: &OutgoingHistory) -> String {
    let OutgoingHistory { to, sent, withheld, awaiting_approval, .. } = history;
    let group = history.group.as_deref().map(escape_untrusted);
    let scope = group.as_ref().map_or_else(|| "CLEAR and GREEN".to_owned(), |name| format!("group {name}"));
    let state = match (history.state, history.reached) {
        (HistoryState::Sending, Some(reached)) => format!("sending, now at {}", format_utc_time(reached)),
        (HistoryState::NeedsApproval, _) => format!(
            "{awaiting_approval} with TLP:AMBER waiting for `cresset sharing history approve {}`",
            group.unwrap_or_default()
        ),
        (state, _) => state.to_string(),
    };
    format!("to {to}, {scope} since {}: {sent} released, {withheld} withheld; {state}", format_utc_time(history.since))
}

fn describe_incoming_history_progress(history: &IncomingHistory) -> String {
    let IncomingHistory { from, received, .. } = history;
    match history.oldest.zip(history.last_arrival) {
        Some((oldest, last)) => {
            format!(
                "from {from}: {received} received, back to {}; last arrival {}",
                format_utc_time(oldest),
                format_utc_time(last)
            )
        }
        None => format!("from {from}: nothing received"),
    }
}
