//! Legal holds.

pub mod commands;
pub mod types;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::validate_operator_reason;
use cresset_hub::error::ServiceError;
use cresset_tasks::block_in_place;

use self::types::{LegalHoldRequest, LegalHoldResponse, LegalHoldsResponse};
use crate::withdrawals::{WithdrawalService, parse_uuid};

pub(crate) fn build_router(recalls: WithdrawalService) -> Router {
    Router::new().route("/v1/legal-holds", get(handle_list).post(handle_change_hold)).with_state(recalls)
}

async fn handle_list(State(control): State<WithdrawalService>) -> ApiResult<LegalHoldsResponse> {
    Ok(Json(block_in_place(|| list_active_holds(&control))?))
}

async fn handle_change_hold(
    State(control): State<WithdrawalService>,
    caller: Caller,
    body: Body,
) -> ApiResult<LegalHoldsResponse> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(block_in_place(|| place_or_release_hold(&control, caller, request))?))
}

fn list_active_holds(control: &WithdrawalService) -> Result<LegalHoldsResponse, ServiceError> {
    let holds = control.withdrawals.list_legal_holds()?.into_iter();
    let holds = holds.map(|hold| LegalHoldResponse {
        object: hold.uuid.hyphenated(),
        ground: hold.ground,
        since: hold.since.0,
    });
    Ok(LegalHoldsResponse { holds: holds.collect() })
}

fn place_or_release_hold(
    control: &WithdrawalService,
    caller: Caller,
    request: LegalHoldRequest,
) -> Result<LegalHoldsResponse, ServiceError> {
    let uid = caller.require_uid()?;
    let (action, reason) = match request {
        LegalHoldRequest::Add { object, ground } => {
            let hold = control.withdrawals.place_hold(parse_uuid(&object)?, &ground)?;
            (format!("place a legal hold on {}", hold.uuid.hyphenated()), hold.ground)
        }
        LegalHoldRequest::Release { object, reason } => {
            let reason = validate_operator_reason(reason)?;
            let hold = control.withdrawals.release_hold(&parse_uuid(&object)?)?;
            (format!("release the legal hold on {}", hold.uuid.hyphenated()), reason)
        }
    };
    control.action_log.record_action(uid, action, reason);
    list_active_holds(control)
}
