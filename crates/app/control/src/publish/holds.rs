//! Publishes on hold: delayed for a set time, during which an operator can cancel them.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::report::describe_held_publish;
use cresset_hub::publish::response::HoldResponse;
use cresset_hub::publish::{Publisher, hold};
use cresset_provenance::queues::QueueNumber;

use super::types::{CancelPublishRequest, HeldPublishList};

/// Lists and cancels held publishes.
#[derive(Clone)]
pub struct HeldPublishService {
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) action_log: OperatorActionLog,
}

pub(crate) fn build_router(service: HeldPublishService) -> Router {
    Router::new().route("/v1/holds", get(handle_list)).route("/v1/holds/undo", post(handle_cancel)).with_state(service)
}

async fn handle_list(State(control): State<HeldPublishService>) -> ApiResult<HeldPublishList> {
    Ok(Json(control.list_holds()?))
}

async fn handle_cancel(
    State(control): State<HeldPublishService>,
    caller: Caller,
    body: Body,
) -> ApiResult<HoldResponse> {
    Ok(Json(control.cancel_publish(caller, read_json(body, REQUEST_BYTES_MAX).await?)?))
}

/// Maximum number of objects listed in the record of an operator action.
const OBJECTS_NAMED: usize = 3;

impl HeldPublishService {
    /// Lists the delayed publishes.
    pub fn list_holds(&self) -> Result<HeldPublishList, ServiceError> {
        let holds = hold::list(&self.publisher)?;
        let holds = holds.iter().map(|(number, held)| describe_held_publish(&self.publisher, *number, held)).collect();
        Ok(HeldPublishList { holds })
    }

    pub fn cancel_publish(&self, caller: Caller, request: CancelPublishRequest) -> Result<HoldResponse, ServiceError> {
        let uid = caller.require_uid()?;
        let reason =
            if request.reason.trim().is_empty() { String::new() } else { validate_operator_reason(request.reason)? };
        let number = QueueNumber(request.id);
        let held = hold::cancel(&self.publisher, number)?;
        let answer = describe_held_publish(&self.publisher, number, &held);
        let objects: Vec<&str> = answer.objects.iter().map(|object| object.uuid.as_str()).take(OBJECTS_NAMED).collect();
        let action = format!("take back publish {} ({})", request.id, objects.join(", "));
        self.action_log.record_action(uid, action, reason);
        Ok(answer)
    }

    pub(crate) fn describe_unsent_publishes(&self) -> Option<String> {
        match hold::list(&self.publisher) {
            Ok(holds) => {
                let refused = holds.iter().filter(|(_, held)| held.refused.is_some()).count();
                (refused > 0)
                    .then(|| format!("{refused} publishes on hold did not go out; `cresset review waiting` says why"))
            }
            Err(error) => Some(error.to_string()),
        }
    }
}
