//! The routes of the control API: those of the hub, of the features and of the console.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::from_fn_with_state;
use axum::routing::post;
use axum::{Extension, Json, Router};
use cresset_api::caller::Caller;
use cresset_api::error::ErrorCode;
use cresset_api::http::{ApiError, ApiResult, REQUEST_BYTES_MAX, new_api_error, read_json};
use cresset_api::orders::OperatorActionLog;
use cresset_console::Console;
use cresset_control::activity::middleware::attribute_and_record_request;
use cresset_control::console::types::SignInLink;
use cresset_hub::error::ServiceError;
use cresset_hub::state::disk_reserve::DiskReserve;

use crate::features::Features;
use crate::startup::Node;

pub(crate) fn build_control_router(node: &Node, features: &Features, console: Option<Arc<Console>>) -> Router {
    let Node { control, services, .. } = node;
    let own = control.build_router(services, &features.context, &features.misp, features.data.clone());
    features
        .all
        .iter()
        .fold(own, |router, feature| router.merge(feature.clone().control_routes()))
        .merge(Router::new().route("/v1/console/link", post(issue_console_sign_in_link)).with_state(console))
        .fallback(|| async { ApiError::from(ServiceError::not_found("that route")) })
        .method_not_allowed_fallback(|| async {
            new_api_error(ErrorCode::Refused, 405, "this route does not support this method")
        })
        .layer(from_fn_with_state(services.log.activity.clone(), attribute_and_record_request))
        .layer(Extension(control.action_log.clone()))
        .layer(Extension(control.plans.clone()))
        .layer(axum::middleware::map_request_with_state(services.log.disk.clone(), refill_disk_reserve))
}

/// Makes room before each command, so that a restriction works even if the disk has filled up a moment ago.
async fn refill_disk_reserve(State(disk): State<Arc<DiskReserve>>, request: Request) -> Request {
    disk.refill();
    request
}

async fn issue_console_sign_in_link(
    State(console): State<Option<Arc<Console>>>,
    Extension(action_log): Extension<OperatorActionLog>,
    caller: Caller,
    body: Body,
) -> ApiResult<SignInLink> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    let user = caller.require_uid()?;
    let console = console.ok_or_else(|| {
        ServiceError::usage_error("the console is off")
            .with_hint("set `listen = \"127.0.0.1:8444\"` in [console], and reload or restart the hub")
    })?;
    let link = cresset_tasks::block_in_place(|| console.issue_sign_in_link(user, &request))?;
    tracing::info!(user, account = link.account, "made a sign-in link for the console");
    action_log.record_action(user, format!("console link {}", link.account), String::new());
    Ok(Json(link))
}
