//! Publishes on hold: delayed for a set time, during which an operator can cancel them.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::report::describe_held_publish;
use cresset_hub::publish::response::HoldResponse;
use cresset_hub::review::Numbered;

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
        let publishes = self.group_by_publish()?;
        let holds = publishes.values().filter_map(|entries| describe_held_publish(&self.publisher, entries));
        Ok(HeldPublishList { holds: holds.collect() })
    }

    fn group_by_publish(&self) -> Result<BTreeMap<u64, Vec<Numbered>>, ServiceError> {
        let mut publishes: BTreeMap<u64, Vec<Numbered>> = BTreeMap::new();
        for (number, waiting) in self.publisher.review().list_unsent()? {
            if waiting.held_until().is_some() || waiting.stop_reason().is_some() {
                publishes.entry(waiting.publish_id(number)).or_default().push((number, waiting));
            }
        }
        Ok(publishes)
    }

    pub fn cancel_publish(&self, caller: Caller, request: CancelPublishRequest) -> Result<HoldResponse, ServiceError> {
        let uid = caller.require_uid()?;
        let reason =
            if request.reason.trim().is_empty() { String::new() } else { validate_operator_reason(request.reason)? };
        let entries = self.group_by_publish()?.remove(&request.id).unwrap_or_default();
        let cancelled = self.publisher.reject_waiting(&Vec::from_iter(entries.iter().map(|(number, _)| *number)))?;
        let answer = describe_held_publish(&self.publisher, &cancelled).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no publish {} is on hold", request.id))
                .with_hint("`cresset review waiting` lists held publishes; a completed release cannot be cancelled")
        })?;

        let objects: Vec<&str> = answer.objects.iter().map(|object| object.uuid.as_str()).take(OBJECTS_NAMED).collect();
        let action = format!("take back publish {} ({})", request.id, objects.join(", "));
        self.action_log.record_action(uid, action, reason);
        Ok(answer)
    }

    pub(crate) fn describe_unsent_publishes(&self) -> Option<String> {
        match self.list_holds() {
            Ok(HeldPublishList { holds }) => {
                let refused = holds.iter().filter(|hold| hold.refused.is_some()).count();
                (refused > 0)
                    .then(|| format!("{refused} publishes on hold did not go out; `cresset review waiting` says why"))
            }
            Err(error) => Some(error.to_string()),
        }
    }
}
