//! Blocking peers, the emergency stop, and the record of operator actions.

pub mod commands;

use axum::Router;
use cresset_api::orders::{EmergencyStopRequest, EmergencyStopResponse, OperatorActionList, OperatorActionLog};
use cresset_api::{Operation, Routes};

use crate::activity::types::SinceQuery;

/// Request: `{"order": "block", "hub": "EE", "reason": "..."}`; `unblock` likewise, `stop` and `start` with a reason.
/// Response: what is stopped now: blocked hubs, releases, and the domains that are `quarantined`; after `unblock` and
/// `start` also `missed`, as in the status.
const BRAKE: Operation<EmergencyStopRequest, EmergencyStopResponse> = Operation::post("/v1/brake");

/// Request: `since`.
/// Response: the `orders` of 11.5, with Unix user, time and reason: the newest 10,000, or the first since that time;
/// `truncated` if there are more.
const LIST: Operation<SinceQuery, OperatorActionList> = Operation::get("/v1/orders");

pub(crate) fn routes(actions: OperatorActionLog) -> Router {
    Routes::new(actions)
        .blocking(BRAKE, |actions, call, request| actions.apply_emergency_request(call.caller, request))
        .blocking(LIST, |actions, _, query| match query.since {
            Some(since) => actions.list_actions_since(since),
            None => actions.list_actions(),
        })
        .finish()
}
