//! `cresset object legal-hold`: keeping a copy that would otherwise be destroyed.

use std::sync::Arc;

use axum::Router;
use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::orders::validate_operator_reason;
use cresset_api::{Call, CommandResult, Operation, Output, Routes, Table};
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_hub::withdrawal::Withdrawals;
use serde::{Deserialize, Serialize};

use crate::withdrawals::parse_uuid;

/// Response: the holds in force.
const LIST: Operation<(), LegalHoldsResponse> = Operation::get("/v1/legal-holds");

/// Request: `{"order": "add", "object": UUID, "ground": "..."}`; `release` with `reason`.
/// Response: the holds in force.
const ORDER: Operation<LegalHoldRequest, LegalHoldsResponse> = Operation::post("/v1/legal-holds");

pub(crate) fn routes(withdrawals: Arc<Withdrawals>) -> Router {
    Routes::new(withdrawals)
        .blocking(LIST, |withdrawals, _, ()| list_holds(withdrawals))
        .blocking(ORDER, place_or_release_hold)
        .finish()
}

fn list_holds(withdrawals: &Withdrawals) -> Result<LegalHoldsResponse, ServiceError> {
    let holds = withdrawals.list_legal_holds()?.into_iter();
    let holds = holds.map(|hold| LegalHoldResponse {
        object: hold.uuid.hyphenated(),
        ground: hold.ground,
        since: hold.since.0,
    });
    Ok(LegalHoldsResponse { holds: holds.collect() })
}

fn place_or_release_hold(
    withdrawals: &Arc<Withdrawals>,
    call: &Call,
    request: LegalHoldRequest,
) -> Result<LegalHoldsResponse, ServiceError> {
    let uid = call.caller.require_uid()?;
    let (action, reason) = match request {
        LegalHoldRequest::Add { object, ground } => {
            let hold = withdrawals.place_hold(parse_uuid(&object)?, &ground)?;
            (format!("place a legal hold on {}", hold.uuid.hyphenated()), hold.ground)
        }
        LegalHoldRequest::Release { object, reason } => {
            let reason = validate_operator_reason(reason)?;
            let hold = withdrawals.release_hold(&parse_uuid(&object)?)?;
            (format!("release the legal hold on {}", hold.uuid.hyphenated()), reason)
        }
    };
    call.context.action_log.record_action(uid, action, reason);
    list_holds(withdrawals)
}

#[derive(Clone, Debug, Serialize, Deserialize, clap::Subcommand)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum LegalHoldRequest {
    /// Protect an object from destruction. If it is withdrawn, it is kept but no longer served.
    Add {
        /// UUID of the object.
        #[arg(id = "uuid", value_name = "UUID")]
        object: String,
        /// The law or order; the object's owner and your auditor see it.
        #[arg(long, value_name = "TEXT")]
        ground: String,
    },
    /// End a hold. If the object is due for destruction, it is destroyed.
    #[command(name = "remove")]
    Release {
        /// UUID of the object.
        #[arg(id = "uuid", value_name = "UUID")]
        object: String,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// The holds in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LegalHoldsResponse {
    pub holds: Vec<LegalHoldResponse>,
}

/// An active legal hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LegalHoldResponse {
    pub object: String,
    pub ground: String,
    /// When the legal hold was placed, in POSIX seconds.
    pub since: u64,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset object legal-hold add 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --ground \"court order 12/345\"",
    "cresset object legal-hold remove 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --reason \"case closed\"",
    "cresset object legal-hold list",
];

#[derive(Debug, Subcommand)]
pub enum LegalHoldCommand {
    #[command(flatten)]
    Order(LegalHoldRequest),
    /// List the holds.
    List,
}

pub fn run_legal_hold_command(client: &ControlClient, command: &LegalHoldCommand, output: Output) -> CommandResult {
    let answer = match command {
        LegalHoldCommand::Order(order) => client.call(ORDER, order)?,
        LegalHoldCommand::List => client.call(LIST, &())?,
    };
    output.print_success(&answer, |answer| match command {
        LegalHoldCommand::Order(LegalHoldRequest::Add { .. }) => {
            format!("{}\nMake a backup now: an older one does not have this hold.", render_holds(answer))
        }
        _ => render_holds(answer),
    })
}

fn render_holds(answer: &LegalHoldsResponse) -> String {
    let mut table = Table::with_heading(0, &["object", "held since", "ground"]);
    answer.holds.iter().for_each(|hold| table.add_row([&hold.object, &format_utc_time(hold.since), &hold.ground]));
    if answer.holds.is_empty() { "No object has a legal hold.".to_owned() } else { table.render() }
}
