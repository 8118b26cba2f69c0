//! Publishes on hold: delayed for a set time, during which an operator can cancel them.

use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::report::describe_held_publish;
use cresset_hub::publish::response::HoldResponse;
use cresset_hub::publish::{Publisher, hold};
use cresset_provenance::queues::QueueNumber;

use super::{CancelPublishRequest, HeldPublishList};

/// Lists and cancels held publishes.
#[derive(Clone)]
pub struct HeldPublishService {
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) action_log: OperatorActionLog,
}

/// Response: publishes in their hold window.
pub(crate) const LIST: Operation<(), HeldPublishList> = Operation::get("/v1/holds");

/// Request: `{"id": 7, "reason": "..."}`.
/// Response: cancels a publish in its hold window.
pub(crate) const UNDO: Operation<CancelPublishRequest, HoldResponse> = Operation::post("/v1/holds/undo");

pub(crate) fn routes(holds: HeldPublishService) -> Router {
    Routes::new(holds)
        .blocking(LIST, |holds, _, ()| holds.list_holds())
        .blocking(UNDO, |holds, call, request| holds.cancel_publish(call.caller, request))
        .finish()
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
